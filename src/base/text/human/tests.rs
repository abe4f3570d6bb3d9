use super::*;
use crate::base::event::{Cell, NO_TIME, RowFlags};
use crate::pipeline::sinks::shared::test_batch::{TIME, TestBatch};

fn lines(sample: &TestBatch, human: &Human, colour: bool, width: Option<usize>) -> String {
    let mut printer = Printer::new(
        DisplayZone::Other(crate::base::event::time_resolution::DefaultZone::Fixed(3600)),
        colour,
    );
    let mut out = Vec::new();
    for index in 0..sample.batch.rows.len() {
        let mut draft = Vec::new();
        human.encode(&Event { batch: &sample.batch, index }, &mut draft);
        let row = &sample.batch.rows[index];
        let time = if row.timestamp == NO_TIME { row.engine_time } else { row.timestamp };
        printer.print(&draft, time, width, &mut out);
    }
    String::from_utf8(out).unwrap()
}

/// Renders as for a pipe, without colours or the date line.
fn plain(sample: &TestBatch) -> String {
    let all = lines(sample, &Human::default(), false, None);
    let (date, rest) = all.split_once('\n').unwrap();
    assert_eq!(date, "── 2026-01-27 Tue +01:00 ──");
    rest.to_owned()
}

#[test]
fn an_event_is_a_line_of_time_name_level_message() {
    let mut sample = TestBatch::for_deployment("mcp-demo-0127-164730-0a1b2c3d", "demo");
    sample.log(Level::Info, "started");
    sample.log(Level::Error, "Traceback (most recent call last):\n  File \"x\"\n\nValueError: no\n");
    sample.row(b"no level");
    sample.log(Level::Warn, "");
    assert_eq!(
        plain(&sample),
        "17:47:30.124 demo INFO  started\n\
         17:47:30.124 demo ERROR Traceback (most recent call last):\n\
         \u{20}                         File \"x\"\n\
         \n\
         \u{20}                       ValueError: no\n\
         17:47:30.124 demo       no level\n\
         17:47:30.124 demo WARN\n"
    );
}

#[test]
fn call_is_shown_as_failed_if_another_line_counted_its_error() {
    let mut sample = TestBatch::for_deployment("", "");
    for (message, end) in [
        ("Tool 'search' failed after 330ms: search index missing", "tool"),
        ("list is empty", "ok"),
        ("list completed in 330ms", "ok"),
    ] {
        sample.log(Level::Info, message);
        let name = message.trim_start_matches("Tool '").split(['\'', ' ']).next().unwrap();
        sample.tool(name, true, None, Some(330_000_000));
        let end = sample.batch.text.push(end.as_bytes());
        sample.batch.set(sample.batch.rows.len() - 1, Field::TOOL_END, Cell::Text(end));
    }
    assert_eq!(
        plain(&sample),
        "17:47:30.124 INFO  ✗ search 330 ms search index missing\n\
         17:47:30.124 INFO  ✓ list 330 ms list is empty\n\
         17:47:30.124 INFO  ✓ list 330 ms\n"
    );
}

#[test]
fn date_is_printed_when_the_day_changes() {
    let mut sample = TestBatch::for_deployment("", "");
    const HOUR: i64 = 3600 * crate::base::event::SECOND;
    for hours in [0, 6, 7] {
        sample.row(b"m").timestamp = TIME + hours * HOUR;
    }
    sample.row(b"time unknown").engine_time = NO_TIME;
    assert_eq!(
        lines(&sample, &Human::default(), false, None),
        "── 2026-01-27 Tue +01:00 ──\n\
         17:47:30.124       m\n\
         23:47:30.124       m\n\
         ── 2026-01-28 Wed +01:00 ──\n\
         00:47:30.124       m\n\
         \u{20}                  time unknown\n"
    );
}

#[test]
fn tool_event_is_highlighted() {
    const MS: i64 = 1_000_000;
    for (message, name, call, error, duration, line) in [
        (
            "Tool 'read_file' failed after 66.21ms: quota exceeded",
            "read_file",
            true,
            Some("tool"),
            Some(66_210_000),
            "✗ read_file 66 ms quota exceeded",
        ),
        (
            "Tool 'read_file' completed in 1201.57ms",
            "read_file",
            true,
            None,
            Some(1201 * MS),
            "✓ read_file 1.2 s",
        ),
        ("tool_error: find no such place", "find", false, Some("tool"), None, "✗ find no such place"),
        ("tool_call: find {\"q\": 1}", "find", true, None, None, "→ find {\"q\": 1}"),
        ("tool_duration: find 0.123s", "find", false, None, Some(123 * MS), "· find 123 ms"),
        ("tool_duration: find=941ns", "find", false, None, Some(941), "· find 941 ns"),
        ("Error calling tool 'find'", "find", false, Some("tool"), None, "✗ find"),
        (
            "Tool 'find' raised an unexpected exception",
            "find",
            false,
            Some("tool"),
            None,
            "✗ find raised an unexpected exception",
        ),
        ("- Calling tool find with arguments: {}", "find", true, None, None, "→ find with arguments: {}"),
        ("unknown: find", "find", false, Some("unknown_tool"), None, "✗ find unknown_tool unknown: find"),
        ("", "find", true, None, Some(54_900), "✓ find 55 µs"),
        ("took 17 s: find", "find", false, None, None, "took 17 s: find"),
        ("Tool 'find' failed after 3s: no", "find", false, Some("tool"), None, "✗ find after 3s: no"),
        (
            "Request tools/call completed in 1.42ms",
            "",
            true,
            None,
            Some(1_420_000),
            "✓ 1.4 ms Request tools/call completed in 1.42ms",
        ),
    ] {
        let mut sample = TestBatch::for_deployment("demo", "");
        sample.row(message.as_bytes());
        sample.tool(name, call, error, duration);
        let text = plain(&sample);
        assert_eq!(text.strip_prefix("17:47:30.124 demo       ").unwrap(), format!("{line}\n"), "{message}");
    }
}

#[test]
fn error_is_extracted_from_a_json_message() {
    let document = |fields: &[(&str, &str)]| {
        let mut sample = TestBatch::for_deployment("", "");
        let text =
            serde_json::json!(std::collections::BTreeMap::from_iter(fields.iter().copied())).to_string();
        sample.row(text.as_bytes()).flags.set(RowFlags::JSON);
        for (key, value) in fields {
            sample.text_field(key, value);
        }
        sample.tool("broken", true, Some("tool"), Some(2_950_000));
        plain(&sample).split_off("17:47:30.124       ".len())
    };
    let error = ("error", "Error calling tool 'broken': no such key");
    assert_eq!(document(&[("event", "request_error"), error]), "✗ broken 3 ms no such key\n");
    assert_eq!(document(&[("event", "gone")]), "✗ broken 3 ms {\"event\":\"gone\"}\n");
}

#[test]
fn message_content_is_not_repeated() {
    for (message, tool, expected) in [
        ("tool_call: find path=/a/1 n=2", "find", "→ find path=/a/1 n=2"),
        ("tool_call: find path=\"/a/1\"", "find", "→ find path=\"/a/1\" n=2"),
        ("looks in (path=/a/1, n=2)", "", "looks in (path=/a/1, n=2)"),
        // These only resemble the fields.
        ("tool_call: find path=/a/12 n=2.5", "find", "→ find path=/a/12 n=2.5 path=/a/1 n=2"),
        ("tool_call: find xpath=/a/1 n = 2", "find", "→ find xpath=/a/1 n = 2 path=/a/1 n=2"),
    ] {
        let mut sample = TestBatch::for_deployment("", "");
        let raw = sample.span(&format!("INFO {message}"));
        sample.log(Level::Info, message).raw = raw;
        sample.text_field("path", "/a/1");
        sample.json_field("n", "2");
        if !tool.is_empty() {
            sample.tool(tool, true, None, None);
        }
        assert_eq!(plain(&sample), format!("17:47:30.124 INFO  {expected}\n"), "{message}");
    }
}

#[test]
fn durations_are_formatted_compactly() {
    for (ns, text) in [
        (0, "0 ms"),
        (999, "999 ns"),
        (54_949, "55 µs"),
        (1_000, "1 µs"),
        (1_420_000, "1.4 ms"),
        (9_949_999, "9.9 ms"),
        (9_960_000, "10 ms"),
        (999_600_000, "1 s"),
        (1_201_570_000, "1.2 s"),
        (99_000_000_000, "99 s"),
        (600_000_000_000, "10 min"),
        (9_000_000_000_000, "2.5 h"),
    ] {
        assert_eq!(duration(ns), text);
    }
}

#[test]
fn record_fields_follow_the_message_unless_it_contains_them() {
    let mut sample = TestBatch::for_deployment("", "");
    let row = sample.row(b"{\"msg\":\"took 17 s\"}");
    row.message = row.message.slice(8, 17);
    sample.text_field("user", "7");
    sample.text_field("path", "/a b");
    sample.json_field("ids", "[1,2]");
    sample.json_field("gone", "null");
    sample.row(b"GET /x 200");
    sample.text_field("path", "/x");
    assert_eq!(
        plain(&sample),
        "17:47:30.124       took 17 s user=7 path=\"/a b\" ids=[1,2]\n17:47:30.124       GET /x 200\n"
    );
}

#[test]
fn fields_extracted_from_the_message_are_not_repeated() {
    let mut sample = TestBatch::for_deployment("", "");
    let row = sample.row(b"INFO: 10.0.0.1:470 - \"POST /mcp\" 200");
    row.message = row.message.slice(6, row.message.len());
    let (message, raw) = (row.message, row.raw);
    for (name, value) in [
        ("client.ip", Cell::Text(message.slice(0, 8))),
        ("client.port", Cell::Int(470)),
        ("http.status", Cell::Int(200)),
        ("http.bytes", Cell::Int(20)),
        ("level.text", Cell::Text(raw.slice(0, 4))),
    ] {
        let key = sample.span(name);
        sample.pair(key, value);
    }
    assert_eq!(
        plain(&sample),
        "17:47:30.124       10.0.0.1:470 - \"POST /mcp\" 200 http.bytes=20 level.text=INFO\n"
    );
    // A number with its own key in a JSON document is separate information.
    let mut sample = TestBatch::for_deployment("", "");
    let row = sample.row(b"{\"msg\":\"took 17 s\",\"n\":17}");
    row.message = row.message.slice(8, 17);
    let key = row.raw.slice(20, 21);
    sample.pair(key, Cell::Int(17));
    assert_eq!(plain(&sample), "17:47:30.124       took 17 s n=17\n");
}

#[test]
fn control_characters_never_reach_the_terminal() {
    for (text, shown) in [
        (&b"a\x1b[31mred\x1b[0m"[..], "ared"),
        (b"\x1b]0;title\x07", "␛]0;title␇"),
        (b"\x1b[2J", "␛[2J"),
        (b"a\rb\r\nc\r", "a␍b\nc"),
        (b"nul\0 del\x7f", "nul␀ del␡"),
        (b"\xc2\x9b31m", "\\x9b31m"),
        ("\u{202e}evil".as_bytes(), "\\u202eevil"),
        (b"caf\xe9\x1b", "caf\u{fffd}␛"),
        ("tab\té".as_bytes(), "tab    é"),
    ] {
        assert_eq!(clean(text, true), shown);
    }
    assert_eq!(clean(b"tab\t", false), "tab\t");
    let every: Vec<u8> = (0..=255).collect();
    let all = clean(&every, true).into_owned();
    assert!(all.chars().all(|c| c == '\n' || !c.is_control()), "{all:?}");
}

#[test]
fn names_and_keys_are_sanitized() {
    let mut sample = TestBatch::for_deployment("a\x1b[2J\nb", "");
    sample.row(b"m");
    assert_eq!(plain(&sample), "17:47:30.124 a␛[2J␤b       m\n");
    let mut sample = TestBatch::for_deployment("", "");
    sample.row(b"m").message = crate::base::event::Span::EMPTY;
    sample.text_field("k\x1b[2J", "v\x07\n");
    sample.tool("t\x1b", true, Some("e\x07"), None);
    assert_eq!(plain(&sample), "17:47:30.124       ✗ t␛ e␇  k␛[2J=\"v␇\\n\"\n");
}

#[test]
fn red_is_used_only_for_errors() {
    let human = Human {
        hides_export: false,
        is_unstyled: false,
        highlight: vec![Regex::new("quota").unwrap()],
        terminal: true,
    };
    let mut sample = TestBatch::for_deployment("demo", "");
    for level in [Level::Trace, Level::Debug, Level::Info, Level::Warn] {
        sample.log(level, "quota");
        sample.text_field("k", "v");
    }
    sample.log(Level::Info, "done");
    sample.tool("find", true, None, Some(5));
    let calm = lines(&sample, &human, true, Some(80));
    assert!(!calm.contains("31m") && !calm.contains("91m"), "{calm:?}");

    let mut sample = TestBatch::for_deployment("demo", "");
    sample.log(Level::Error, "Tool 'find' failed: quota exceeded");
    sample.tool("find", true, Some("tool"), None);
    let text = lines(&sample, &human, true, None);
    let (_, line) = text.split_once('\n').unwrap();
    let (head, rest) = line.split_once("demo").unwrap();
    assert_eq!(head.matches("\x1b[2m17:47:30.124\x1b[0m ").count(), 1, "{head:?}");
    assert_eq!(
        rest,
        "\x1b[0m \x1b[1;31mERROR\x1b[0m \x1b[0;1;31m✗\x1b[0m \x1b[0;1mfind\x1b[0m \x1b[0;30;43mquota\x1b[0m exceeded\n"
    );
}

#[test]
fn wrapping_fits_the_terminal_and_loses_no_text() {
    let message = "a rather long message that must be wrapped somewhere, with ein_wort_das_in_keine_zeile_passt_weil_es_so_lang_ist and 日本語の長い文章がここにあります end";
    for width in [30, 40, 60, 80] {
        let mut sample = TestBatch::for_deployment("demo", "");
        sample.log(Level::Info, message);
        let text = lines(&sample, &Human { terminal: true, ..Human::default() }, false, Some(width));
        let (_, text) = text.split_once('\n').unwrap();
        for line in text.lines() {
            assert!(unicode_width::UnicodeWidthStr::width(line) <= width, "{width}: {line:?}");
        }
        let squeeze = |text: &str| text.chars().filter(|c| !c.is_whitespace()).collect::<String>();
        assert!(squeeze(text).ends_with(&squeeze(message)), "{text}");
    }
    let mut sample = TestBatch::for_deployment("demo", "");
    sample.log(Level::Info, message);
    assert_eq!(plain(&sample).lines().count(), 1, "a pipe is not wrapped");
}

#[test]
fn a_wrapped_line_stays_in_its_column_and_keeps_its_style() {
    let human = Human {
        hides_export: false,
        is_unstyled: false,
        highlight: vec![Regex::new("five six").unwrap()],
        terminal: true,
    };
    let mut sample = TestBatch::for_deployment("demo", "");
    sample.log(Level::Info, "one two three four five six seven");
    let text = lines(&sample, &human, true, Some(50));
    assert!(
        text.ends_with(
            "one two three four \x1b[0;30;43mfive\x1b[0m\n                        \x1b[0;30;43msix\x1b[0m seven\n"
        ),
        "{text:?}"
    );
}

#[test]
fn matches_of_several_patterns_are_marked_once() {
    let human = Human {
        hides_export: false,
        is_unstyled: false,
        highlight: vec![Regex::new("abc").unwrap(), Regex::new("bcd|x").unwrap(), Regex::new("").unwrap()],
        terminal: false,
    };
    let mut out = Vec::new();
    human.write_highlighted("abcde x", &mut out);
    assert_eq!(out, b"\x01abc\x06\x01d\x06e \x01x\x06");
}

#[test]
fn truncated_json_record_is_still_shown() {
    let mut sample = TestBatch::for_deployment("", "");
    sample.row(b"{\"half\":").flags.set(RowFlags::TRUNCATED);
    assert_eq!(plain(&sample), "17:47:30.124       {\"half\":\n");
}

proptest::proptest! {
    #![proptest_config(crate::base::lexer::seeded())]

    #[test]
    fn ordinary_events_are_written_like_any_other(
        message in r#"(a|b=1| |é|\\n|\\t|\\u001b){0,3}"#,
        fields in proptest::collection::vec(
            ("b|c{30,34}|tool|tool.call|mcpp.call|d e|", r#"1|true|\{"call":true\}|"(null|x{31}|y| |=|é|\\"){0,2}""#),
            0..4,
        ),
        is_unstyled: bool,
    ) {
        let fields: String = fields.iter().map(|(key, value)| format!(r#","{key}":{value}"#)).collect();
        let line = format!(r#"{{"msg":"{message}"{fields}}}"#);
        let mut batch = TestBatch::for_deployment("a", "b").batch;
        let raw = batch.text.push(line.as_bytes());
        batch.text.push(&[b'z'; BLOCK]);
        crate::base::event::json::members(line.as_bytes(), |member| {
            let value = match (member.value, line.as_bytes()[member.value.0]) {
                ((start, end), b'"') => Cell::Text(raw.slice(start + 1, end - 1).escaped(true)),
                (_, b't') => Cell::Bool(true),
                ((start, end), _) => Cell::Json(raw.slice(start, end)),
            };
            batch.pairs.push(RecordField { key: raw.slice(member.key.0, member.key.1).escaped(true), value });
        });
        let Cell::Text(message) = batch.pairs.remove(0).value else { unreachable!() };
        batch.rows.push(Row { raw, message, fields_len: batch.pairs.len() as u16, ..Row::default() });
        batch.set(0, Field::LOGGER, Cell::Text(message));
        let (human, event) = (Human { is_unstyled, ..Human::default() }, Event { batch: &batch, index: 0 });
        let (mut fast, mut plain) = (Vec::new(), Vec::new());
        human.encode(&event, &mut fast);
        human.write_any(&event, &mut plain);
        proptest::prop_assert_eq!(Draft::decode(&fast).unwrap().text, plain);
    }
}
