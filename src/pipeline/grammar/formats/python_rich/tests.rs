use super::*;
use proptest::prelude::*;

/// Wraps like Rich: breaks at spaces, splits long words, pads columns and right-aligns the path.
fn wrap(message: &str, console: usize, path: &str) -> Vec<String> {
    let width = console - 29 - 1 - path.len();
    let mut rows: Vec<String> = Vec::new();
    for paragraph in message.split('\n') {
        let mut row = String::new();
        for word in paragraph.split(' ') {
            let mut word: String = word.to_owned();
            if word.chars().count() > width {
                if !row.is_empty() {
                    rows.push(std::mem::take(&mut row));
                }
                while word.chars().count() > width {
                    rows.push(word.chars().take(width).collect());
                    word = word.chars().skip(width).collect();
                }
                row = word;
            } else if row.is_empty() {
                row = word;
            } else if row.chars().count() + 1 + word.chars().count() <= width {
                row.push(' ');
                row.push_str(&word);
            } else {
                rows.push(std::mem::replace(&mut row, word));
            }
        }
        rows.push(row);
    }
    rows.iter()
        .enumerate()
        .map(|(at, row)| {
            let pad = " ".repeat(width - row.chars().count());
            match at {
                0 => format!("[11/22/26 14:39:43] INFO     {row}{pad} {path}"),
                _ => format!("{}{row}{pad}{}", " ".repeat(29), " ".repeat(path.len() + 1)),
            }
        })
        .collect()
}

fn undo(lines: &[String]) -> String {
    let lines: Vec<&[u8]> = lines.iter().map(|l| l.as_bytes()).collect();
    let head = parse_header(lines[0]).unwrap();
    let mut out = Vec::new();
    unwrap(&head, &lines, &mut out);
    String::from_utf8(out).unwrap()
}

#[test]
fn recognises_headers_but_not_other_brackets() {
    for (line, level, column) in [
        ("[11/22/26 14:39:43] INFO     Starting         server.py:1", Some(Level::Info), 20),
        ("[14:39:43] WARNING  careful                    a.py:1", Some(Level::Warn), 11),
        ("[2026-11-22 14:39:43] CRITICAL gone            a.py:1", Some(Level::Fatal), 22),
        ("                    DEBUG    more              a.py:1", Some(Level::Debug), 20),
        ("[11/22/26 14:39:43] Error calling tool 'broken'        ", None, 20),
    ] {
        let head = parse_header(line.as_bytes()).unwrap_or_else(|| panic!("{line}"));
        assert_eq!((head.level, head.column), (level, column), "{line}");
    }
    for line in [
        "[tool] x",
        "[11/22/26 14:39:43] plain",
        "[12:00] INFO     x",
        "    INFO     x",
        "[99/99/26 14:39:43] INFO     x",
    ] {
        assert_eq!(parse_header(line.as_bytes()), None, "{line}");
    }
}

#[test]
fn keeps_newlines_of_the_message() {
    let lines = wrap("first line\nsecond line", 80, "server.py:12");
    assert_eq!(undo(&lines), "first line\nsecond line");
}

#[test]
fn full_width_box_line_is_not_a_split_word() {
    // 29 cells before the message, a space and the path after it, and two corners.
    let message = format!("broken\n╰{}╯\nKeyError: 'zzz'", "─".repeat(80 - 29 - 1 - 11 - 2));
    assert_eq!(undo(&wrap(&message, 80, "server.py:1")), message);
}

#[test]
fn wide_letters_count_as_two_cells() {
    assert_eq!(cells("日本".as_bytes()), 4);
    assert_eq!(cells(b"\xff\xfe"), 2);
}

proptest! {
    #[test]
    fn documents_parse_again_at_any_width(
        words in proptest::collection::vec("[a-z0-9_:/.\\\\-]{1,90}", 1..12),
        console in 70usize..220,
    ) {
        let value: serde_json::Map<String, serde_json::Value> = words
            .iter()
            .enumerate()
            .map(|(at, word)| (format!("k{at}"), serde_json::Value::from(word.as_str())))
            .collect();
        // Python's style: a space after every colon and comma.
        let text = serde_json::to_string(&value).unwrap().replace("\",\"", "\", \"").replace("\":\"", "\": \"");
        let undone = undo(&wrap(&text, console, "logging.py:122"));
        prop_assert!(json::is_object(undone.as_bytes()), "{}\n{}", text, undone);
    }

    #[test]
    fn words_survive_wrapping(words in proptest::collection::vec("[a-zA-Z]{1,12}", 1..40), console in 70usize..160) {
        let text = words.join(" ");
        prop_assert_eq!(undo(&wrap(&text, console, "server.py:1")), text);
    }

    #[test]
    fn arbitrary_input_does_not_panic(lines in proptest::collection::vec("\\PC{0,60}", 1..6)) {
        let mut lines = lines;
        lines[0] = format!("[11/22/26 14:39:43] INFO     {}", lines[0]);
        let _ = undo(&lines);
    }
}

proptest::proptest! {
    #[test]
    fn the_lines_of_a_box_have_their_display_width(text in "[a │─╭]{0,90}[日é❱]?[a │]{0,40}") {
        assert_eq!(cells(text.as_bytes()), text.width());
    }
}
