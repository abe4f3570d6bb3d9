use proptest::prelude::*;

use super::*;
use crate::base::event::{Identity, NO_TIME};
use crate::pipeline::sources::shared::decode::testing::decode;

#[test]
fn parses_time_stream_tags_and_text() {
    let ns = 1_475_799_429_669_794_202;
    for (line, text, time, stream, misframed) in [
        ("2016-10-07T00:17:09.669794202Z stdout F hello  you", "hello  you", ns, OutputStream::Stdout, 0),
        ("2016-10-07T00:17:09.669794202Z stderr F ", "", ns, OutputStream::Stderr, 0),
        ("2016-10-07T00:17:09.669794202Z stderr F", "", ns, OutputStream::Stderr, 0),
        (
            "2016-10-07T02:17:09.669794202+02:00 stdout F:x tab\there\r",
            "tab\there",
            ns,
            OutputStream::Stdout,
            0,
        ),
        ("2016-10-07T00:17:09.669794202Z stdout X hello", "", NO_TIME, OutputStream::None, 1),
        ("just text", "", NO_TIME, OutputStream::None, 1),
        ("", "", NO_TIME, OutputStream::None, 1),
    ] {
        let (rows, tallies) =
            decode(&Cri::new(1 << 20), Identity::Container, format!("{line}\n").as_bytes(), 1 << 20);
        let expected = if misframed == 1 { line } else { text };
        assert_eq!(String::from_utf8_lossy(&rows[0].text), expected, "{line}");
        assert_eq!((rows[0].time, rows[0].stream, tallies[0].misframed), (time, stream, misframed), "{line}");
    }
}

#[test]
fn parts_are_joined_by_their_tag() {
    let input = "\
2016-10-06T00:17:09.000000001Z stdout P one 
2016-10-06T00:17:09.000000002Z stderr F other
2016-10-06T00:17:10.000000001Z stdout P two 
2016-10-06T00:17:10.000000002Z stdout F three
2016-10-06T00:17:10.000000003Z stdout F next
2016-10-06T00:17:10.000000003Z stdout P open";
    for step in [1, 1 << 20] {
        let (rows, _) = decode(&Cri::new(1 << 20), Identity::Container, input.as_bytes(), step);
        let got: Vec<_> =
            rows.iter().map(|r| (String::from_utf8_lossy(&r.text).into_owned(), r.records, r.seq)).collect();
        let expected: Vec<(String, u32, u64)> =
            [("other", 1, 2), ("one two three", 3, 1), ("next", 1, 5), ("open", 1, 6)]
                .map(|(text, records, seq)| (text.to_owned(), records, seq))
                .to_vec();
        assert_eq!(got, expected);
    }
}

#[test]
fn text_may_contain_any_bytes() {
    let input = b"2016-10-06T00:17:09.1Z stdout F a\xff\x00\xfe\"\\\n";
    let (rows, _) = decode(&Cri::new(1 << 20), Identity::Container, input, 1 << 20);
    assert_eq!(rows[0].text, b"a\xff\x00\xfe\"\\");
}

#[test]
fn long_line_is_truncated() {
    let input = format!("2016-10-06T00:17:09.1Z stdout F {}\n", "x".repeat(300));
    let (rows, tallies) = decode(&Cri::new(100), Identity::Container, input.as_bytes(), 1 << 20);
    assert_eq!((rows[0].text.len(), rows[0].cut, tallies[0].truncated), (68, true, 1));
}

/// The first line of a record, as a server may write it.
const RECORD: &str = r#"\{"level":"(info|error)","msg":"[a-z T]{0,30}"\}|2026-05-04 10:00:0[0-9],000 (INFO|ERROR) [a-z T]{1,30}|time=2026-05-04T10:00:00Z level=warn msg=[a-z]{1,9}"#;

fn header(millis: i64, zone: &str, tag: char) -> String {
    let time = chrono::DateTime::from_timestamp_millis(1_777_888_800_000 + millis).unwrap();
    format!("{}{zone} stderr {tag} ", time.format("%FT%T%.9f"))
}

fn texts_of(input: &str, step: usize) -> Vec<String> {
    let (rows, _) = decode(&Cri::new(1 << 20), Identity::File, input.as_bytes(), step);
    assert!(rows.is_sorted_by(|row, next| row.seq < next.seq && row.place < next.place), "{rows:?}");
    rows.into_iter().map(|row| String::from_utf8(row.text).unwrap()).collect()
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 64, ..crate::base::lexer::seeded() })]

    #[test]
    fn a_line_that_is_torn_at_any_byte_leaves_the_next_record_whole(
        torn in RECORD,
        next in "[a-z {\"T]{0,40}",
        tag in prop::sample::select(vec!['F', 'P']),
        zone in "Z|\\+00:00",
        pause in 0i64..5000,
    ) {
        let head = header(0, &zone, tag);
        let line = format!("{head}{torn}");
        for length in 1..=line.len() {
            let input = format!("{}{}{next}\n", &line[..length], header(pause, &zone, 'F'));
            let kept = line.get(head.len()..length).unwrap_or(&line[..length]);
            prop_assert_eq!(texts_of(&input, 1), [kept, &*next], "{}", input);
        }
    }

    #[test]
    fn a_record_of_the_other_stream_may_be_a_little_older_than_a_torn_line(torn in RECORD, lag in 1i64..100) {
        let input = format!("{}{torn}{}next\n", header(lag, "Z", 'F').replace("stderr", "stdout"), header(0, "Z", 'F'));
        prop_assert_eq!(texts_of(&input, 1), [&*torn, "next"]);
    }

    #[test]
    fn a_part_without_an_end_leaves_the_next_record_whole(
        (torn, next) in (RECORD, RECORD),
        (length, pause, step) in (1usize..20, 0i64..100_000, 1usize..300),
    ) {
        let input = format!("{}{}\n{}{next}\n", header(0, "Z", 'P'), &torn[..length], header(pause, "Z", 'F'));
        prop_assert_eq!(texts_of(&input, step), [&torn[..length], &*next]);
    }

    #[test]
    fn the_parts_of_a_slow_line_are_joined(text in "[a-z .]{1,30}", inner in RECORD, pause in 0i64..100_000) {
        let inner = if inner.starts_with('{') { inner } else { serde_json::json!(inner).to_string() };
        for line in [format!("loading {text}"), format!(r#"{{"msg":"{text}","inner":{inner}}}"#)] {
            for length in 1..line.len() {
                let (start, end) = line.split_at(length);
                let input = format!("{}{start}\n{}{end}\n", header(0, "Z", 'P'), header(pause, "Z", 'F'));
                prop_assert_eq!(texts_of(&input, 1), [&*line]);
            }
        }
    }

    #[test]
    fn a_quoted_line_is_text(before in "[a-z :]{0,20}", quoted in RECORD, age in 1i64..100_000) {
        let text = format!("{before}{}{quoted}", header(0, "Z", 'F'));
        prop_assert_eq!(texts_of(&format!("{}{text}\n", header(age, "Z", 'F')), 1), [text]);
    }
}
