use super::*;
use crate::base::event::{EventKey, Identity, StageState};
use crate::pipeline::sources::shared::decode::testing::{batch, decode, decoded_rows};
use proptest::prelude::*;
use serde_json::Value;

/// Oracle for the slow path: parses a line with `serde_json` and chrono.
fn reference(line: &[u8]) -> Option<(Vec<u8>, OutputStream, Nanos)> {
    let value: serde_json::Map<String, Value> = serde_json::from_slice(line).ok()?;
    if value.keys().any(|key| !matches!(key.as_str(), "log" | "stream" | "time" | "attrs")) {
        return None;
    }
    let text = |key: &str| match value.get(key) {
        None | Some(Value::Null) => Some(None),
        Some(Value::String(text)) => Some(Some(text.clone())),
        Some(_) => None,
    };
    let stream = match text("stream")?.as_deref() {
        None => OutputStream::None,
        Some("stdout") => OutputStream::Stdout,
        Some("stderr") => OutputStream::Stderr,
        Some(_) => return None,
    };
    let time = parse_rfc3339(text("time")??.as_bytes())?;
    Some((text("log")?.unwrap_or_default().into_bytes(), stream, time))
}

fn decoded_fields(line: &[u8], found: JsonFileLine) -> (Vec<u8>, OutputStream, Nanos) {
    let mut text = Vec::new();
    escape::unescape_into(&line[found.log.0..found.log.1], &mut text);
    (text, found.stream, found.time)
}

fn assert_parsers_agree(line: &[u8]) {
    let shown = String::from_utf8_lossy(line);
    let slow = parse_slow(line);
    assert_eq!(slow.map(|l| decoded_fields(line, l)), reference(line), "{shown}");
    if let Some(fast) = parse_fast(line, &mut TimeReader::default(), true) {
        assert_eq!(Some(fast), slow, "{shown}");
    }
}

#[test]
fn docker_output_takes_the_fast_path() {
    for line in [
        r#"{"log":"hello\n","stream":"stdout","time":"2025-01-27T16:47:30.124550668Z"}"#,
        r#"{"log":"","stream":"stderr","time":"2025-01-27T16:47:30Z"}"#,
        r#"{"log":"a \"b\" \\ \u003c\u0009 é 文 🚀\n","stream":"stdout","time":"2025-01-27T16:47:30.1Z"}"#,
    ] {
        assert!(parse_fast(line.as_bytes(), &mut TimeReader::default(), true).is_some(), "{line}");
        assert_parsers_agree(line.as_bytes());
    }
}

#[test]
fn lines_without_a_prefilter_hit_are_not_validated() {
    let line = |text: &str| {
        format!(r#"{{"log":"{text}\n","stream":"stdout","time":"2025-01-27T16:47:30.1Z"}}"#) + "\n"
    };
    let input = [line("a"), line("sought"), line(r"no \escape"), line(r"sought \escape")].concat();
    for (searched, seen) in [(false, [true, true, true, true]), (true, [false, true, false, true])] {
        let mut batch = batch(Identity::Container, input.as_bytes(), 0);
        if searched {
            batch.hits.search(|at| {
                at.extend(memchr::memmem::find_iter(input.as_bytes(), "sought").map(|at| at as u32));
            });
        }
        JsonFile::new(1 << 20).decode(&mut ContainerLogState::default(), &mut batch, 0);
        let rows = batch.rows.iter().map(|row| !row.flags.has(RowFlags::PREFILTER_MISS));
        assert_eq!(rows.collect::<Vec<_>>(), seen);
        // The invalid escape is detected only in lines that are validated.
        assert_eq!(batch.counts.misframed, if searched { 1 } else { 2 });
    }
}

#[test]
fn other_forms_take_the_slow_path() {
    let time = 1_737_996_450_100_000_000;
    for (line, text, stream) in [
        (r#"{"stream":"stdout","time":"2025-01-27T16:47:30.1Z"}"#, "", OutputStream::Stdout),
        (r#"{"time":"2025-01-27T16:47:30.1Z","log":"x\n","stream":"stderr"}"#, "x\n", OutputStream::Stderr),
        (
            r#"{"log":"x","stream":"stdout","attrs":{"tag":"a\"b"},"time":"2025-01-27T16:47:30.1Z"}"#,
            "x",
            OutputStream::Stdout,
        ),
        (
            r#" {"log":"x","stream":"std\u006fut","time":"2025-01-27T17:47:30.1+01:00"} "#,
            "x",
            OutputStream::Stdout,
        ),
        (
            r#"{"log":"x","log":"y","stream":"stdout","time":"2025-01-27T16:47:30.1Z"}"#,
            "y",
            OutputStream::Stdout,
        ),
        (r#"{"log":null,"stream":null,"time":"2025-01-27T16:47:30.1Z"}"#, "", OutputStream::None),
    ] {
        let found = parse_fast(line.as_bytes(), &mut TimeReader::default(), true)
            .or_else(|| parse_slow(line.as_bytes()));
        let found = found.unwrap_or_else(|| panic!("{line}"));
        assert_eq!(
            decoded_fields(line.as_bytes(), found),
            (text.as_bytes().to_vec(), stream, time),
            "{line}"
        );
        assert_parsers_agree(line.as_bytes());
    }
}

#[test]
fn invalid_json_is_rejected() {
    let tail = br#"","stream":"stdout","time":"2025-01-27T16:47:30.1Z"}"#;
    for text in [
        &b"bad \\q"[..],
        b"bad \\u12",
        b"lone \\ud800 half",
        b"lone \\udc00 half",
        b"raw \t tab",
        b"raw \x00",
        b"not \xff UTF-8",
        b"cut \xe2\x82",
        b"a \" quote",
        b"\" first",
        b"a quote last\"",
        b"a backslash last\\",
        b"three \\\\\\",
    ] {
        let line = [br#"{"log":""#, text, tail].concat();
        assert_eq!(
            parse_fast(&line, &mut TimeReader::default(), true),
            None,
            "{}",
            String::from_utf8_lossy(text)
        );
        assert_eq!(parse_slow(&line), None, "{}", String::from_utf8_lossy(text));
        assert_parsers_agree(&line);
    }
}

#[test]
fn malformed_line_is_kept_as_text() {
    let input = concat!(
        "{\"log\":\"a\\n\",\"stream\":\"stdout\",\"time\":\"2025-01-27T16:47:30.1Z\"}\n",
        "{\"log\":\"b\\n\",\"stream\":\"std\n",
        "{\"log\":5,\"time\":\"2025-01-27T16:47:30.1Z\"}\n",
        "{\"log\":\"c\\\\n\",\"stream\":\"stdout\",\"time\":\"2025-01-27T16:47:30.1Z\"}\n",
    );
    let (rows, tallies) =
        decode(&JsonFile::new(1 << 20), Identity::Container, input.as_bytes(), usize::MAX / 2);
    assert_eq!(tallies[0].misframed, 2);
    let texts: Vec<_> = rows.iter().map(|r| String::from_utf8_lossy(&r.text).into_owned()).collect();
    assert_eq!(
        texts,
        [
            "a",
            "{\"log\":\"b\\n\",\"stream\":\"std",
            "{\"log\":5,\"time\":\"2025-01-27T16:47:30.1Z\"}",
            "c\\n"
        ]
    );
    assert_eq!(rows.iter().map(|r| r.place).collect::<Vec<_>>(), [0, 0, 1, 1]);
    assert_eq!(rows.iter().map(|r| r.seq).collect::<Vec<_>>(), [1, 2, 3, 4]);
}

#[test]
fn line_ending_is_stripped() {
    for (log, text) in [
        (r"a\n", "a"),
        (r"a\r\n", "a"),
        (r"a\u000a", "a"),
        (r"a\u000D\u000A", "a"),
        (r"a\\n", "a\\n"),
        (r"a\\\n", "a\\"),
        (r"a\r", "a\r"),
        (r"\n\n", "\n"),
        (r"\n", ""),
        ("", ""),
    ] {
        let line =
            format!("{{\"log\":\"{log}\",\"stream\":\"stdout\",\"time\":\"2025-01-27T16:47:30.1Z\"}}\n");
        let (rows, _) = decode(&JsonFile::new(1 << 20), Identity::Container, line.as_bytes(), 1 << 20);
        assert_eq!(String::from_utf8_lossy(&rows[0].text), text, "{log}");
    }
}

fn line(text: &str, stream: &str, second: u32) -> String {
    let log = serde_json::to_string(text).unwrap();
    format!("{{\"log\":{log},\"stream\":\"{stream}\",\"time\":\"2025-01-27T16:47:{second:02}.5Z\"}}\n")
}

#[test]
fn only_lines_split_by_docker_are_joined() {
    let part = "x".repeat(SPLIT_LEN);
    let short = "y".repeat(SPLIT_LEN - 1);
    let wide = "é".repeat(SPLIT_LEN / 2);
    // Name, input lines, and the length and part count of each joined record.
    type Case = (&'static str, Vec<String>, Vec<(usize, u32)>);
    let cases: [Case; 7] = [
        ("two", vec![line(&part, "stdout", 1), line("end\n", "stdout", 1)], vec![(SPLIT_LEN + 3, 2)]),
        (
            "three with another stream between",
            vec![
                line(&part, "stdout", 1),
                line("other\n", "stderr", 1),
                line(&part, "stdout", 1),
                line("\n", "stdout", 1),
            ],
            vec![(5, 1), (2 * SPLIT_LEN, 3)],
        ),
        (
            "another time: a restarted container",
            vec![line(&part, "stdout", 1), line("new\n", "stdout", 2)],
            vec![(SPLIT_LEN, 1), (3, 1)],
        ),
        (
            "too short: a last write",
            vec![line(&short, "stdout", 1), line("new\n", "stdout", 1)],
            vec![(SPLIT_LEN - 1, 1), (3, 1)],
        ),
        (
            "whole",
            vec![line(&format!("{part}\n"), "stdout", 1), line("new\n", "stdout", 1)],
            vec![(SPLIT_LEN, 1), (3, 1)],
        ),
        (
            "bytes, not characters",
            vec![line(&wide, "stdout", 1), line("end\n", "stdout", 1)],
            vec![(SPLIT_LEN + 3, 2)],
        ),
        (
            "escapes do not count",
            vec![line(&"\"".repeat(SPLIT_LEN / 2), "stdout", 1), line("new\n", "stdout", 1)],
            vec![(SPLIT_LEN / 2, 1), (3, 1)],
        ),
    ];
    for (name, lines, expected) in cases {
        for step in [1, 1 << 20] {
            let (rows, tallies) =
                decode(&JsonFile::new(1 << 20), Identity::Container, lines.concat().as_bytes(), step);
            let got: Vec<_> = rows.iter().map(|r| (r.text.len(), r.records)).collect();
            assert_eq!(got, expected, "{name}, step {step}");
            let joined: u64 = tallies.iter().map(|t| t.joined).sum();
            assert_eq!(joined + rows.len() as u64, lines.len() as u64, "{name}");
        }
    }
}

#[test]
fn joined_record_has_key_and_position_of_its_first_part() {
    let part = "x".repeat(SPLIT_LEN);
    let input = [
        line("a\n", "stdout", 1),
        line(&part, "stdout", 1),
        line("o\n", "stderr", 1),
        line("z\n", "stdout", 1),
    ];
    let (rows, _) = decode(&JsonFile::new(1 << 20), Identity::Container, input.concat().as_bytes(), 1);
    assert_eq!(rows.iter().map(|r| (r.seq, r.place)).collect::<Vec<_>>(), [(1, 0), (3, 0), (2, 1)]);
}

#[test]
fn joined_record_is_truncated_at_the_length_limit() {
    let part = "x".repeat(SPLIT_LEN);
    let mut input: Vec<String> = (0..12).map(|_| line(&part, "stdout", 1)).collect();
    input.push(line("end\n", "stdout", 1));
    let (rows, tallies) =
        decode(&JsonFile::new(128 << 10), Identity::Container, input.concat().as_bytes(), 1);
    assert_eq!(rows.len(), 1);
    assert_eq!((rows[0].text.len(), rows[0].records, rows[0].cut), (128 << 10, 13, true));
    assert_eq!(tallies.iter().map(|t| t.truncated).sum::<u64>(), 1);
}

#[test]
fn partial_line_is_flushed_after_a_timeout() {
    let decoder = JsonFile::new(1 << 20);
    let part = line(&"x".repeat(SPLIT_LEN), "stdout", 1);
    let mut state = decoder.start();
    let mut first = batch(Identity::Container, part.as_bytes(), 0);
    decoder.decode(&mut state, &mut first, 0);
    assert!(first.rows.is_empty());
    assert_eq!(StageState::pending_keys(&state), [EventKey { seq: 1, index: 0 }]);
    let time = reference(part.trim_end().as_bytes()).unwrap().2;
    decoder.flush(&mut state, &mut first, time + 900_000_000, FlushReason::Idle);
    assert!(first.rows.is_empty(), "not yet");
    decoder.flush(&mut state, &mut first, time + 1_100_000_000, FlushReason::Idle);
    assert!(first.rows[0].flags.has(RowFlags::PARTIAL));
    assert_eq!(StageState::pending_keys(&state), []);
    let mut second = batch(Identity::Container, line("end\n", "stdout", 1).as_bytes(), 0);
    decoder.decode(&mut state, &mut second, 1);
    assert_eq!(decoded_rows(&second)[0].text, b"end");
}

#[test]
fn file_records_are_identified_by_offset() {
    let input = [line("a\n", "stdout", 1), line("b\n", "stdout", 1)];
    let (rows, _) = decode(&JsonFile::new(1 << 20), Identity::File, input.concat().as_bytes(), 1 << 20);
    assert_eq!(rows[1].place, input[0].len() as u64);
}

fn log_text() -> impl Strategy<Value = String> {
    prop_oneof![
        "[ -~]{0,40}",
        "[\\x00-\\x7f]{0,40}",
        "\\PC{0,20}",
        "([a-z\"\\\\/<>&\n\r\t]|é|🚀){0,40}",
        Just("\\\\\\\"\\n".to_owned()),
    ]
}

fn whole_line() -> impl Strategy<Value = Vec<u8>> {
    (log_text(), any::<bool>(), "(\\.[0-9]{1,9})?", 0u32..70, 0usize..4).prop_map(
        |(text, err, fraction, second, order)| {
            let log = serde_json::to_string(&text).unwrap();
            let stream = if err { "stderr" } else { "stdout" };
            let time = format!("2025-01-27T16:47:{second:02}{fraction}Z");
            match order {
                0 => format!("{{\"stream\":\"{stream}\",\"log\":{log},\"time\":\"{time}\"}}"),
                1 => format!(
                    "{{\"log\":{log},\"stream\":\"{stream}\",\"attrs\":{{\"a\":{log}}},\"time\":\"{time}\"}}"
                ),
                _ => format!("{{\"log\":{log},\"stream\":\"{stream}\",\"time\":\"{time}\"}}"),
            }
            .into_bytes()
        },
    )
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(2000))]

    #[test]
    fn fast_and_slow_agree_on_lines(line in whole_line()) {
        assert_parsers_agree(&line);
    }

    #[test]
    fn fast_and_slow_agree_on_mutated_lines(
        mut line in whole_line(),
        changes in proptest::collection::vec((any::<prop::sample::Index>(), 0..4u8, prop_oneof![
            proptest::sample::select(b"\"\\u{}n:,\x00\x1f\xff\xc3ZTd8".to_vec()), any::<u8>()]), 1..4),
    ) {
        for (at, kind, byte) in changes {
            let at = at.index(line.len());
            match kind {
                0 => line[at] = byte,
                1 => line.insert(at, byte),
                2 if line.len() > 1 => { line.remove(at); }
                _ => line.insert(at, b'\\'),
            }
        }
        assert_parsers_agree(&line);
    }
}

proptest! {
    // Each case has up to a megabyte of input.
    #![proptest_config(ProptestConfig::with_cases(48))]

    #[test]
    fn batch_boundaries_do_not_affect_the_result(
        lines in proptest::collection::vec((0..4usize, any::<bool>(), 0..2u32), 1..12),
        step in 1..60_000usize,
    ) {
        let input: String = lines
            .iter()
            .map(|&(kind, err, second)| {
                let text = ["short\n".to_owned(), "x".repeat(SPLIT_LEN), "end".to_owned(), "\u{1}".repeat(SPLIT_LEN)];
                line(&text[kind], if err { "stderr" } else { "stdout" }, second)
            })
            .collect();
        let decoder = JsonFile::new(1 << 20);
        let (whole, _) = decode(&decoder, Identity::File, input.as_bytes(), usize::MAX / 2);
        let (cut, _) = decode(&decoder, Identity::File, input.as_bytes(), step);
        prop_assert_eq!(whole, cut);
    }
}

#[test]
fn the_limit_of_a_joined_record_counts_no_escapes() {
    let part = "\"".repeat(SPLIT_LEN);
    let mut input = vec![line(&part, "stdout", 1); 7];
    input.push(line("end\n", "stdout", 1));

    let (rows, _) = decode(&JsonFile::new(128 << 10), Identity::Container, input.concat().as_bytes(), 1);
    assert!(!rows[0].cut && rows[0].text == (part.repeat(7) + "end").as_bytes());
}

#[test]
fn a_line_beyond_the_limit_keeps_the_start_of_its_text() {
    let text = "a\"é\u{1}".repeat(40);
    for limit in 100..120 {
        let (rows, _) = decode(&JsonFile::new(limit), Identity::File, line(&text, "stdout", 1).as_bytes(), 1);
        assert!(
            rows[0].cut && rows[0].text.len() > 30 && text.as_bytes().starts_with(&rows[0].text),
            "{rows:?}"
        );
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 64, ..crate::base::lexer::seeded() })]

    #[test]
    fn a_line_that_is_torn_at_any_byte_leaves_the_next_record_whole(
        torn in r#"([a-z "\\]|\{"log":"){0,20}"#,
        next in r#"([a-z "\\]|\{"log":"){0,20}"#,
    ) {
        let first = line(&format!("{torn}\n"), "stdout", 1);
        let second = line(&format!("{next}\n"), "stderr", 2);
        for length in 1..first.len() {
            let input = format!("{}{second}", &first[..length]);
            let (rows, _) = decode(&JsonFile::new(1 << 20), Identity::File, input.as_bytes(), 1);

            let kept = if length == first.len() - 1 { &torn } else { &first[..length] };
            let found = Vec::from_iter(rows.iter().map(|row| (&*row.text, row.seq)));
            prop_assert_eq!(found, [(kept.as_bytes(), 1), (next.as_bytes(), 2)], "{}", input);
            prop_assert_eq!(rows[1].stream, OutputStream::Stderr);

            let mut without_hits = batch(Identity::File, input.as_bytes(), 0);
            without_hits.hits.search(|_| {});
            JsonFile::new(1 << 20).decode(&mut ContainerLogState::default(), &mut without_hits, 0);
            prop_assert_eq!(decoded_rows(&without_hits), rows, "{}", input);
        }
    }
}
