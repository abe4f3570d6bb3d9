use super::*;
use crate::pipeline::sources::shared::decode::testing::decode;
use proptest::prelude::*;

fn run(layout: PrefixLayout, input: &[u8]) -> (Vec<(String, Option<String>, Nanos)>, u64) {
    let (rows, tallies) = decode(&LineDecoder::new(layout, 1 << 20), Identity::File, input, 1 << 20);
    let rows = rows
        .into_iter()
        .map(|r| (String::from_utf8_lossy(&r.text).into_owned(), r.deployment, r.time))
        .collect();
    (rows, tallies.iter().map(|t| t.misframed).sum())
}

#[test]
fn plain_lines_have_no_time() {
    let (rows, misframed) = run(PrefixLayout::default(), b"one\r\ntwo\n\nlast");
    let texts: Vec<_> = rows.iter().map(|r| r.0.as_str()).collect();
    assert_eq!(texts, ["one", "two", "", "last"]);
    assert!(rows.iter().all(|r| r.2 == NO_TIME && r.1.is_none()));
    assert_eq!(misframed, 0);
}

#[test]
fn prefixes_give_name_and_time() {
    let ns = 1_737_996_450_124_550_668;
    let layout = |naming, timed| PrefixLayout { naming, timed };
    for (layout, line, text, name, time) in [
        (layout(PrefixNaming::None, true), "2025-01-27T16:47:30.124550668Z hello you", "hello you", None, ns),
        (layout(PrefixNaming::Compose, false), "web-1  | hello", "hello", Some("web-1"), NO_TIME),
        (
            layout(PrefixNaming::Compose, false),
            "\x1b[36mweb-1  |\x1b[0m hello",
            "hello",
            Some("web-1"),
            NO_TIME,
        ),
        (
            layout(PrefixNaming::Compose, true),
            "web-1  | 2025-01-27T16:47:30.124550668Z hello",
            "hello",
            Some("web-1"),
            ns,
        ),
        (
            layout(PrefixNaming::Kubectl, true),
            "[pod/demo-7d4b9c6f88-x7k2p/app] 2025-01-27T16:47:30.124550668Z hello",
            "hello",
            Some("demo"),
            ns,
        ),
        (
            layout(PrefixNaming::Kubectl, false),
            "[pod/demo-0/app] [x] hello",
            "[x] hello",
            Some("demo"),
            NO_TIME,
        ),
        (
            layout(PrefixNaming::Stern, false),
            "demo-7d4b9c6f88-x7k2p app hello",
            "hello",
            Some("demo"),
            NO_TIME,
        ),
    ] {
        let (rows, misframed) = run(layout, line.as_bytes());
        assert_eq!(rows, [(text.to_owned(), name.map(str::to_owned), time)], "{line}");
        assert_eq!(misframed, 0, "{line}");
    }
}

#[test]
fn a_line_without_the_prefix_is_kept_whole() {
    let layout = PrefixLayout { naming: PrefixNaming::None, timed: true };
    let (rows, misframed) = run(layout, b"2025-01-27T16:47:30.124550668Z a\nno time\n");
    assert_eq!(rows[1], ("no time".to_owned(), None, 1_737_996_450_124_550_668));
    assert_eq!(misframed, 1);
}

#[test]
fn prefix_applies_from_the_line_where_it_is_detected() {
    for (input, names) in [
        ("Attaching to web-1, db-1\nweb-1  | a\ndb-1   | b\n", [None, Some("web-1"), Some("db-1")]),
        ("Attaching to web\nweb  | a\nweb  | b\n", [None, None, Some("web")]),
        ("Port  | 80\nHost  | x\nPath  | /\n", [None, None, None]),
        ("demo-0 app a\ndemo-0 app b\ndemo-1 app c\n", [None, Some("demo"), Some("demo")]),
    ] {
        for step in [1, 1000] {
            let (rows, tallies) = decode(
                &LineDecoder::new(PrefixLayout::default(), 1 << 20),
                Identity::File,
                input.as_bytes(),
                step,
            );
            let found: Vec<_> = rows.iter().map(|row| row.deployment.as_deref()).collect();
            assert_eq!(found, names, "{input}");
            assert_eq!(tallies.iter().map(|t| t.misframed).sum::<u64>(), 0, "{input}");
        }
    }
    let late = format!("{}web-1  | a\n", "x\n".repeat(DETECT_LINES as usize));
    let (rows, _) = run(PrefixLayout::default(), late.as_bytes());
    assert_eq!(rows.last().unwrap().0, "web-1  | a");
}

#[test]
fn name_cache_is_bounded() {
    let input: String = (0..3000).map(|n| format!("web-{n}  | x\n")).collect();
    let (rows, _) = run(PrefixLayout { naming: PrefixNaming::Compose, timed: false }, input.as_bytes());
    assert_eq!(rows[2999].1.as_deref(), Some("web-2999"));
}

#[test]
fn leading_hole_is_stripped_and_lone_bom_is_an_empty_line() {
    let holed = [vec![0; 64], b"first\n".to_vec(), b"\0\0few\n".to_vec()].concat();
    for (input, expected) in [("\u{feff}".as_bytes(), &[&b""[..]][..]), (&holed, &[b"first", b"\0\0few"])] {
        let (rows, _) =
            decode(&LineDecoder::new(PrefixLayout::default(), 1000), Identity::File, input, 1 << 20);
        assert_eq!(rows.iter().map(|row| row.text.as_slice()).collect::<Vec<_>>(), expected);
    }
}

#[test]
fn long_line_is_truncated_and_counted() {
    let input = [vec![b'x'; 5000], b"\nshort\n".to_vec()].concat();
    let (rows, tallies) =
        decode(&LineDecoder::new(PrefixLayout::default(), 1000), Identity::File, &input, 1 << 20);
    assert_eq!((rows[0].text.len(), rows[0].cut), (1000, true));
    assert_eq!((rows[1].text.as_slice(), rows[1].cut, rows[1].place), (&b"short"[..], false, 5001));
    assert_eq!(tallies[0].truncated, 1);
}

proptest! {
    #[test]
    fn no_byte_is_lost(lines in proptest::collection::vec(
        proptest::collection::vec(any::<u8>().prop_filter("framing", |b| !b"\n\r".contains(b)), 0..30), 1..20),
        step in 1..100usize) {
        let mut input = lines.join(&b'\n');
        input.push(b'\n');
        let (rows, _) = decode(&LineDecoder::new(PrefixLayout::default(), 1 << 20), Identity::File, &input, step);
        let texts: Vec<_> = rows.iter().map(|r| r.text.clone()).collect();
        prop_assert_eq!(texts, lines);
    }

    #[test]
    fn prefix_parsing_stays_in_bounds(line in "(\x1b\\[3?|\\[pod/|[a-z]-?[0-9]?|\\||\\]|/| |2025-01-27T16:47:30.1Z){0,12}") {
        for naming in [PrefixNaming::None, PrefixNaming::Compose, PrefixNaming::Kubectl, PrefixNaming::Stern] {
            for timed in [false, true] {
                run(PrefixLayout { naming, timed }, line.as_bytes());
            }
        }
    }
}

#[test]
fn lines_keep_their_servers_beyond_the_cache_of_names() {
    let servers = 2 * MAX_CACHED_NAMES;
    let names = Vec::from_iter((0..6 * servers).map(|line| format!("web-{}", 1 + line / 2 % servers)));
    let input = names.iter().map(|name| format!("{name}  | a\n")).collect::<Vec<_>>().concat();

    let (rows, _) = run(PrefixLayout::default(), input.as_bytes());
    assert_eq!(Vec::from_iter(rows.into_iter().filter_map(|row| row.1)), names);
}
