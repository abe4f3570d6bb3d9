mod runtimes;
mod separated;

use std::path::Path;
use std::sync::Arc;

use super::*;
use crate::base::event::{
    BatchCounts, Buffer, EventKey, Identity, Level, NO_TIME, Origin, OutputStream, PartitionId, Row,
    RowFlags, SECOND, SharedOrigin, Span, StageState, Text, Value, escape,
};

/// An input line: engine time, stream, text.
type Line<'a> = (Nanos, OutputStream, &'a str);

#[derive(Clone, Debug, PartialEq)]
struct Event {
    seq: u64,
    records: u32,
    level: Option<Level>,
    flags: RowFlags,
    time: Nanos,
    message: String,
}

fn batch_of(lines: &[Line<'_>], seq: u64) -> Batch {
    let partition = Arc::new(PartitionId {
        key: "p".into(),
        name: "p".into(),
        path: None,
        identity: Identity::Container,
        origin: Arc::new(SharedOrigin::default()),
    });
    let mut bytes = Vec::new();
    let mut rows = Vec::new();
    for (at, (time, stream, text)) in lines.iter().enumerate() {
        let start = bytes.len();
        bytes.extend_from_slice(text.as_bytes());
        let raw = Span::in_buf(start, bytes.len());
        bytes.push(b'\n');
        let seq = seq + at as u64 + 1;
        rows.push(Row {
            raw,
            message: raw,
            engine_time: *time,
            timestamp: *time,
            key: EventKey { seq, index: 0 },
            records: 1,
            stream: *stream,
            ..Row::default()
        });
    }
    let mut batch = Batch::new(partition, Text::new(Buffer { bytes, lease: None }));
    batch.rows = rows;
    batch
}

fn plain(batch: &Batch, value: Value<'_>) -> String {
    let _ = batch;
    match value {
        Value::Text(text) | Value::Json(text) => String::from_utf8_lossy(text).into_owned(),
        Value::Escaped(text) => {
            let mut out = Vec::new();
            escape::unescape_into(text, &mut out);
            String::from_utf8_lossy(&out).into_owned()
        }
        Value::Missing => String::new(),
        other => format!("{other:?}"),
    }
}

fn events_of(batch: &Batch) -> Vec<Event> {
    batch
        .alive()
        .map(|at| {
            let row = &batch.rows[at];
            Event {
                seq: row.key.seq,
                records: row.records,
                level: row.level,
                flags: row.flags,
                time: row.timestamp,
                message: plain(batch, batch.value(at, Field::MESSAGE)),
            }
        })
        .collect()
}

/// Parses the lines as one batch, flushes, and returns all events.
fn parse_all(parse: &Parse, lines: &[Line<'_>]) -> Vec<Event> {
    let mut memory = parse.new_state();
    let mut batch = batch_of(lines, 0);
    parse.apply(&mut memory, &mut batch, 0);
    let mut events = events_of(&batch);
    let mut last = batch_of(&[], 0);
    parse.flush(&mut memory, &mut last, 0, FlushReason::EndOfInput);
    events.extend(events_of(&last));
    events
}

fn messages(text: &str) -> Vec<String> {
    let lines: Vec<Line<'_>> = text.lines().map(|line| (NO_TIME, OutputStream::None, line)).collect();
    parse_all(&Parse::default(), &lines).into_iter().map(|e| e.message).collect()
}

/// Parses one line and returns its event and fields.
fn parse_one(line: &str) -> (Event, Vec<(String, String)>, String) {
    let parse = Parse::default();
    let mut memory = parse.new_state();
    let mut batch = batch_of(&[(NO_TIME, OutputStream::None, line)], 0);
    parse.apply(&mut memory, &mut batch, 0);
    if batch.rows.is_empty() {
        parse.flush(&mut memory, &mut batch, 0, FlushReason::EndOfInput);
    }
    let mut scratch = Vec::new();
    let fields = batch
        .record_fields(&batch.rows[0])
        .iter()
        .map(|pair| {
            let key = String::from_utf8_lossy(batch.text.plain(pair.key, &mut scratch)).into_owned();
            (key, plain(&batch, batch.cell_value(pair.value)))
        })
        .collect();
    (events_of(&batch).remove(0), fields, plain(&batch, batch.value(0, Field::LOGGER)))
}

#[test]
fn lines_that_are_centuries_apart_are_not_joined() {
    let lines = [(Nanos::MIN + SECOND, OutputStream::None, "a"), (Nanos::MAX - 1, OutputStream::None, "  b")];
    assert_eq!(parse_all(&Parse::default(), &lines).len(), 2);
}

#[test]
fn parses_json_keys_of_common_libraries() {
    const NOON: Nanos = 1_795_348_800 * SECOND;
    for (line, level, message, logger, fields) in [
        (
            r#"{"timestamp":"2026-11-22T12:00:00Z","level":"info","message":"a","logger":"x"}"#,
            Level::Info,
            "a",
            "x",
            0,
        ),
        (
            r#"{"time":1795348800000,"level":50,"pid":1,"hostname":"h","name":"app","msg":"a","n":1}"#,
            Level::Error,
            "a",
            "app",
            3,
        ),
        (
            r#"{"ts":1795348800.0,"level":"warn","logger":"z","caller":"a.go:1","msg":"a"}"#,
            Level::Warn,
            "a",
            "z",
            1,
        ),
        (
            r#"{"version":"1.1","host":"h","short_message":"a","timestamp":1795348800,"level":3}"#,
            Level::Error,
            "a",
            "",
            2,
        ),
        (
            r#"{"@timestamp":"2026-11-22T12:00:00.000Z","log.level":"ERROR","log.logger":"l","message":"a"}"#,
            Level::Error,
            "a",
            "l",
            0,
        ),
        (
            r#"{"@timestamp":"2026-11-22T12:00:00Z","log":{"level":"WARN","logger":"l"},"message":"a"}"#,
            Level::Warn,
            "a",
            "l",
            1,
        ),
        (
            r#"{"@caller":"a.go:30","@level":"error","@message":"a","@module":"plug","@timestamp":"2026-11-22T12:00:00Z"}"#,
            Level::Error,
            "a",
            "plug",
            1,
        ),
        (r#"{"lvl":"info","msg":"a","t":"2026-11-22T12:00:00Z"}"#, Level::Info, "a", "", 0),
        (r#"{"timestamp":1795348800000,"level":"log","message":"a"}"#, Level::Info, "a", "", 0),
        (
            r#"{"@t":"2026-11-22T12:00:00Z","@l":"Warning","@m":"a","SourceContext":"s"}"#,
            Level::Warn,
            "a",
            "s",
            0,
        ),
        (
            r#"{"timestamp":"2026-11-22T12:00:00Z","level":"INFO","fields":{"message":"a","id":7},"target":"t"}"#,
            Level::Info,
            "a",
            "t",
            1,
        ),
        (r#"{"severity":"CRITICAL","time":"2026-11-22T12:00:00Z","message":"a"}"#, Level::Fatal, "a", "", 0),
        (
            r#"{"asctime":"2026-11-22 12:00:00,000","levelname":"DEBUG","name":"py","message":"a"}"#,
            Level::Debug,
            "a",
            "py",
            0,
        ),
        (
            r#"{"event":"a","level":"info","timestamp":"2026-11-22T12:00:00Z","k":null}"#,
            Level::Info,
            "a",
            "",
            0,
        ),
        (r#"{"time":"2026-11-22T14:00:00+02:00","level":"INFO+2","msg":"a"}"#, Level::Info, "a", "", 0),
        (
            r#"{"text":"t","record":{"level":{"name":"ERROR","no":40},"message":"a","name":"m","time":{"timestamp":1795348800.0}}}"#,
            Level::Error,
            "a",
            "m",
            2,
        ),
        (
            r#"{"instant":{"epochSecond":1795348800,"nanoOfSecond":0},"level":"INFO","loggerName":"l","message":"a"}"#,
            Level::Info,
            "a",
            "l",
            0,
        ),
        (r#"{"MESSAGE":"a","PRIORITY":"4","timestamp":"2026-11-22T12:00:00Z"}"#, Level::Warn, "a", "", 0),
        (
            r#"{"L":"ERROR","T":"2026-11-22T12:00:00.000Z","N":"x","C":"a.go:1","M":"a"}"#,
            Level::Error,
            "a",
            "",
            2,
        ),
        (r#"{"log":{"level":"warn","msg":"a","time":"2026-11-22T12:00:00Z"}}"#, Level::Warn, "a", "", 1),
        (
            r#"{"Timestamp":"2026-11-22T12:00:00Z","SeverityText":"ERROR","Body":"a"}"#,
            Level::Error,
            "a",
            "",
            0,
        ),
        (
            r#"{"time":"2026-11-22T12:00:00Z","level":{"name":"ERROR","no":40},"text":"a"}"#,
            Level::Error,
            "a",
            "",
            0,
        ),
    ] {
        let (event, found, found_logger) = parse_one(line);
        assert_eq!((event.level, &*event.message, event.time), (Some(level), message, NOON), "{line}");
        assert_eq!((&*found_logger, found.len()), (logger, fields), "{line}: {found:?}");
        assert!(event.flags.has(RowFlags::JSON), "{line}");
    }
}

#[test]
fn document_without_message_is_its_own_message() {
    let line = r#"{"jsonrpc":"2.0","id":1,"method":"tools/call","params":{"name":"x"}}"#;
    let (event, fields, _) = parse_one(line);
    assert_eq!(event.message, line);
    assert_eq!(fields[2], ("method".to_owned(), "tools/call".to_owned()));
    let (event, fields, _) = parse_one(r#"{"event":"request_start","method":"tools/call"}"#);
    assert!(event.message.starts_with('{'));
    assert_eq!(fields.len(), 2);
}

#[test]
fn a_key_has_its_role_however_it_is_escaped() {
    let read = |line: &str| {
        let (event, fields, logger) = parse_one(line);
        (event.time, event.level, event.message, fields, logger)
    };
    for line in [
        r#"{"@timestamp":"2026-05-04T15:00:01Z","level":"error","logger":"api","msg":"x","n":1}"#,
        r#"{"log":{"level":"error","logger":"api"},"message":"x"}"#,
        r#"{"level":{"name":"WARN"},"fields":{"message":"x","n":1}}"#,
        r#"{"@t":"2026-05-04T15:00:01Z","@mt":"x"}"#,
    ] {
        for (end, _) in line.match_indices("\":") {
            for at in line[..end].rfind('"').unwrap() + 1..end {
                let escaped = format!("{}\\u{:04x}{}", &line[..at], line.as_bytes()[at], &line[at + 1..]);
                assert_eq!(read(&escaped), read(line), "{escaped}");
            }
        }
    }
}

#[test]
fn ambiguous_keys_alone_have_no_role() {
    for line in
        [r#"{"T":21.5,"L":3,"M":"x"}"#, r#"{"text":"a","n":1}"#, r#"{"level":{"value":3},"event":"a"}"#]
    {
        let (event, fields, _) = parse_one(line);
        assert_eq!((event.level, event.time, &*event.message), (None, NO_TIME, line));
        assert!(fields.len() > 1, "{line}: {fields:?}");
    }
}

#[test]
fn parses_structlog_pairs() {
    let arguments = "{'path': '/etc hosts', 'n': [1, 2]}";
    for (line, message, fields) in [
        (
            format!(
                "timestamp='2026-11-22T12:00:00Z' level='error' event='tool \"x\" failed' arguments={arguments} n=3"
            ),
            "tool \"x\" failed",
            vec![("arguments", arguments), ("n", "3")],
        ),
        (
            "event=\"it's over\" level='error' timestamp='2026-11-22T12:00:00Z' ok=True".to_owned(),
            "it's over",
            vec![("ok", "True")],
        ),
        (
            r#"timestamp=2026-11-22T12:00:00Z level=error event="tool \"x\" failed" tool=x"#.to_owned(),
            "tool \"x\" failed",
            vec![("tool", "x")],
        ),
        (
            "time=2026-11-22T12:00:00Z level=ERROR msg=down event=stop addr=[::]:80".to_owned(),
            "down",
            vec![("event", "stop"), ("addr", "[::]:80")],
        ),
        (
            r"time=2026-11-22T12:00:00Z level=ERROR event='a\nb' dir='C:\x'".to_owned(),
            "a\nb",
            vec![("dir", r"C:\x")],
        ),
    ] {
        let (event, found, _) = parse_one(&line);
        assert_eq!((event.level, &*event.message), (Some(Level::Error), message), "{line}");
        assert_eq!(event.time, 1_795_348_800 * SECOND, "{line}");
        let found: Vec<(&str, &str)> = found.iter().map(|(key, value)| (&**key, &**value)).collect();
        assert_eq!(found, fields, "{line}");
    }
}

#[test]
fn an_export_keeps_its_origin_and_its_results() {
    let line = r#"{"timestamp":"2026-11-22T12:00:00Z","level":"INFO","message":"m","deployment":"d","template":"t","container":"c","stream":"stderr","tool":"x","tool_call":true,"tool_duration_ms":1.5,"k":1}"#;
    let parse = Parse::default();
    let mut batch = batch_of(&[(NO_TIME, OutputStream::None, line)], 0);
    parse.apply(&mut parse.new_state(), &mut batch, 0);
    let row = batch.rows[0];
    assert!(row.flags.has(RowFlags::EXTRACTED));
    assert_eq!(row.stream, OutputStream::Stderr);
    assert_eq!(batch.value(0, Field::DEPLOYMENT), Value::Text(b"d"));
    assert_eq!(batch.value(0, Field::TOOL_CALL), Value::Bool(true));
    assert_eq!(batch.value(0, Field::TOOL_DURATION), Value::Duration(1_500_000));
    assert_eq!(plain(&batch, batch.value(0, Field::TOOL_NAME)), "x");
    assert_eq!(batch.record_fields(&row).len(), 1);
    // In another program's output, the same key is an ordinary field.
    let (event, fields, _) = parse_one(r#"{"level":"info","msg":"done","tool":"x"}"#);
    assert!(!event.flags.has(RowFlags::EXTRACTED));
    assert_eq!(fields, [("tool".to_owned(), "x".to_owned())]);
}

#[test]
fn container_metadata_overrides_origin_in_the_line() {
    let origin = |container: Option<&str>| {
        SharedOrigin::new(Origin {
            deployment: Some("own".into()),
            container: container.map(str::to_owned),
            ..Origin::default()
        })
    };
    for line in [
        r#"{"time":"2026-11-22T12:00:00Z","level":"error","msg":"m","deployment":"other","tool":"x"}"#,
        r#"{"timestamp":"2026-11-22T12:00:00.000000001Z","level":"INFO","message":"m","deployment":"other"}"#,
    ] {
        // A file provides only its name.
        for (container, deployment, own) in [(Some("c0ffee"), "own", "other"), (None, "other", "")] {
            let mut batch = batch_of(&[(NO_TIME, OutputStream::None, line)], 0);
            batch.origins[0] = origin(container);
            let parse = Parse::default();
            parse.apply(&mut parse.new_state(), &mut batch, 0);
            assert_eq!(plain(&batch, batch.value(0, Field::DEPLOYMENT)), deployment, "{line}");
            assert_eq!(plain(&batch, batch.value(0, Field::named("record.deployment"))), own, "{line}");
        }
    }
}

#[test]
fn export_is_detected_by_its_format() {
    let is_export = |line: &str, identity: Identity| {
        let mut batch = batch_of(&[(NO_TIME, OutputStream::None, line)], 0);
        let (key, name, origin) = ("p".into(), "p".into(), Arc::default());
        batch.partition = Arc::new(PartitionId { key, name, path: None, identity, origin });
        let parse = Parse::default();
        parse.apply(&mut parse.new_state(), &mut batch, 0);
        let row = batch.rows[0];
        // Other records keep their fields, unless they have both a deployment and a time.
        let named = batch.assigned_value(0, Field::DEPLOYMENT) == Value::Text(b"d");
        assert!(!row.flags.has(RowFlags::EXTRACTED) || named || !line.contains("deployment"), "{line}");
        row.flags.has(RowFlags::EXTRACTED)
    };
    const TIME: &str = "2026-11-22T12:00:00.000000001Z";
    for (line, file, container) in [
        (r#"{"timestamp":"TIME","level":"INFO","message":"m","deployment":"d","tool":"x"}"#, true, true),
        (r#"{"timestamp":"TIME","message":"m","deployment":"d"}"#, true, true),
        (r#"{"timestamp":"TIME","message":"m","deployment":"d","ts":1}"#, true, true),
        // Read from a file.
        (r#"{"timestamp":"TIME","level":"INFO","message":"m","tool":"x"}"#, true, false),
        (
            r#"{"timestamp":"TIME","level":"INFO","message":"m","tool":"x","logger":"l","target":"a"}"#,
            true,
            false,
        ),
        (r#"{"message":"m","tool":"x","tool_error":"timeout"}"#, true, true),
        // Output of other programs.
        (r#"{"level":"INFO","message":"m","deployment":"d","k":1}"#, false, false),
        (r#"{"message":"m","deployment":"d","ts":1}"#, false, false),
        (r#"{"timestamp":"TIME","level":"INFO","message":"m","tool":"x","target":"a"}"#, false, false),
        (r#"{"timestamp":"2026-11-22T12:00:00.001Z","level":"INFO","message":"m","tool":"x"}"#, false, false),
        (
            r#"{"timestamp":"2026-11-22T12:00:00Z","level":"INFO","message":"m","deployment":"d"}"#,
            false,
            false,
        ),
        (r#"{"level":"info","message":"m","deployment":"d"}"#, false, false),
        (r#"{"level":"INFO","message":"m","k":1,"deployment":"d"}"#, false, false),
        (r#"{"level":"INFO","message":"m","tool":"x"}"#, false, false),
        (r#"{"message":"m","tool":"x","tool_error":"no such file"}"#, false, false),
    ] {
        let line = line.replace("TIME", TIME);
        assert_eq!(is_export(&line, Identity::File), file, "{line}");
        assert_eq!(is_export(&line, Identity::Container), container, "{line}, of a container");
    }
}

#[test]
fn whole_second_timestamp_is_refined_by_engine_time() {
    const NOON: Nanos = 1_795_348_800 * SECOND;
    let engine = NOON + 475_507_001;
    for (line, time) in [
        ("[11/22/26 12:00:00] INFO     Processing request                    server.py:1", engine),
        ("[11/22/26 14:00:00] INFO     In another zone                       server.py:1", engine),
        ("2026/11/22 12:00:00 INFO tool call", engine),
        ("2026-11-22 12:00:00 - a - INFO - hello", engine),
        // A different second, and more precise timestamps.
        ("2026/11/22 11:59:59 INFO tool call", NOON - SECOND),
        ("2026/11/22 12:00:01 INFO tool call", NOON + SECOND),
        ("2026-11-22 12:00:00,000 - a - INFO - hello", NOON),
        ("2026-11-22 12:00:00,475 - a - INFO - hello", NOON + 475_000_000),
        ("2026-11-22T12:00:00.000000Z INFO a: hello", NOON),
    ] {
        let events = parse_all(&Parse::default(), &[(engine, OutputStream::Stdout, line)]);
        assert!(events[0].flags.has(RowFlags::PARSED), "{line}");
        assert_eq!(events[0].time - NOON, time - NOON, "{line}");
    }
}

#[test]
fn line_arriving_just_after_its_second_keeps_its_order() {
    const NOON: Nanos = 1_795_348_800 * SECOND;
    let start = "[11/22/26 12:00:00] INFO     Calling tool                          server.py:1";
    let end = "[11/22/26 12:00:00] ERROR    Tool failed                           server.py:2";
    let comes = [906, 1050].map(|ms| NOON + ms * SECOND / 1000);
    let events = parse_all(
        &Parse::default(),
        &[(comes[0], OutputStream::Stdout, start), (comes[1], OutputStream::Stdout, end)],
    );
    assert_eq!([events[0].time, events[1].time], [comes[0], NOON + SECOND - 1]);
}

#[test]
fn continuation_lines_form_one_record() {
    for (text, records) in [
        ("a\nb\nc", 3),
        ("ERROR: tool failed: x\nsecond line\nINFO: next", 2),
        ("INFO: fine\nprinted", 2),
        ("ERROR: not fatal\nprinted", 2),
        ("tool_error: x failed\ntool_call: y", 2),
        (
            "INFO: before\nTraceback (most recent call last):\n  File \"a.py\", line 1, in f\n    x\nKeyError: 'z'\nINFO: after",
            3,
        ),
        (
            "ERROR: failed\nTraceback (most recent call last):\n  File \"a.py\", line 1\nKeyError: 'z'\n\nDuring handling of the above exception, another exception occurred:\n\nTraceback (most recent call last):\n  File \"b.py\", line 1\nValueError: y\nINFO: after",
            2,
        ),
        ("  File \"a.py\", line 1\n    def main(:\n             ^\nSyntaxError: invalid syntax", 1),
        (
            "  + Exception Group Traceback (most recent call last):\n  |   File \"a.py\", line 1\n  | ExceptionGroup: x (2 sub-exceptions)\n  +-+---------------- 1 ----------------\n    | ValueError: 1\n    +------------------------------------\nINFO: a",
            2,
        ),
        (
            "2026-11-22 10:00:00 ERROR x - failed\njava.lang.IllegalStateException: no\n\tat a.B.c(B.java:1)\nCaused by: java.io.IOException: x\n\t... 3 more\n\tSuppressed: y\n2026-11-22 10:00:01 INFO x - next",
            2,
        ),
        (
            "panic: assignment to entry in nil map\n\ngoroutine 1 [running]:\nmain.main()\n\t/a/main.go:10 +0x1d\nexit status 2",
            1,
        ),
        (
            "2026/11/22 19:46:23 http: panic serving 1.2.3.4:5: boom\ngoroutine 7 [running]:\nnet/http.(*conn).serve.func1()\n\t/a/server.go:1 +0x1\n2026/11/22 19:46:24 next",
            2,
        ),
        (
            "thread 'main' panicked at src/main.rs:1:2:\nboom\nnote: run with `RUST_BACKTRACE=1` environment variable to display a backtrace",
            1,
        ),
        (
            "thread 'main' panicked at src/main.rs:1:2:\nboom\nstack backtrace:\n   0: std::panicking\n             at ./x.rs:1:2",
            1,
        ),
        (
            "/a/b.js:3\n    throw new Error('x')\n    ^\n\nError: x\n    at Object.<anonymous> (/a/b.js:3:9) {\n  code: 'E'\n}\n\nNode.js v20.1.0\nnext",
            2,
        ),
        ("/a/b.js:3\nminified()\n\nTypeError: x\n    at f (/a/b.js:3:9)\n\nNode.js v20.1.0\nnext", 2),
        ("/a/b.js:3\nminified()\n{ a: 1 }\n\nNode.js v20.1.0\nnext", 2),
        ("/a/b.js:3\nminified()\n\nBoom [Error]: x\n    at f (/a/b.js:3:9)\nNode.js v20.1.0\nnext", 2),
        ("/a/b.js:3\nis a path\n2026-01-27 16:47:00 ERROR a\n{\"level\":\"info\"}\nnext", 4),
        ("/a/b.js:3\n/a/c.js:4\n{\"level\":\"error\"}\n{\"level\":\"info\"}", 3),
        ("Request body: {\n  a: 1,\n  b: {\n    c: 2\n  }\n}\nnext", 2),
        ("{\n  \"name\": \"x\",\n  \"level\": \"info\"\n}\n{\"a\":1}", 2),
        (
            "/a/b.py:38: RuntimeWarning: never awaited\n  work()\nRuntimeWarning: Enable tracemalloc\nWARNING: after",
            2,
        ),
        (
            "Nov 22, 2026 7:53:52 PM org.apache.A init\nINFO: Starting\nNov 22, 2026 7:53:53 PM org.apache.B init\nSEVERE: no",
            2,
        ),
        (
            "ERROR: 1 validation error for call[x]\npath\n  Missing required argument [type=missing]\n    For further information visit https://x\nINFO: n",
            2,
        ),
        ("\n\n╭───╮\n│ a │\n╰───╯\n\nINFO: x", 2),
        (" INFO a: one\n INFO a: two", 2),
        (
            "  2026-11-22T10:00:00.000000Z  INFO a: one, x: 1\n    at src/main.rs:1\n    in f with id: 1\n\n  2026-11-22T10:00:01.000000Z  INFO a: two\n    at src/main.rs:2\n",
            2,
        ),
        ("  item\n  item\n    more", 2),
    ] {
        let found = messages(text);
        assert_eq!(found.len(), records, "{text}\n→ {found:#?}");
    }
}

#[test]
fn sentences_after_a_failure_are_separate_records() {
    for (text, records) in [
        ("ERROR: upload failed\nServer ready\nClient connected", 3),
        (
            "2026-12-22 17:58:45,170 ERROR root: Upload failed\nProcessing file a.txt\nWarning: disk full\nDone",
            4,
        ),
        ("[Tool] fetch failed\nClient connected\nTool add called\nClient disconnected", 4),
        ("ERROR: upload failed:\nThe disk is full", 1),
        (
            "  + Exception Group Traceback (most recent call last):\n  |   File \"a.py\", line 3, in <module>\n  | ExceptionGroup: many (1 sub-exception)\n  +-+---------------- 1 ----------------\n    | ValueError: one\n    +------------------------------------\nServer restarting\nListening on port 80",
            3,
        ),
    ] {
        assert_eq!(messages(text).len(), records, "{text}");
    }
}

#[test]
fn trailing_space_does_not_hide_the_level() {
    for line in [
        "[2026-12-22 17:58:34,827] ERROR: Query took 5 ms ",
        "[2026-12-22 17:52:02] [ERROR] Query took 5 ms ",
        "[17:48:38.590] ERROR (app): Query took 5 ms ",
    ] {
        let (event, _, _) = parse_one(line);
        assert_eq!((event.level, event.message.as_str()), (Some(Level::Error), "Query took 5 ms"), "{line}");
    }
    let (event, _, _) = parse_one("[2026-12-22 17:52:02,123] ERROR in app: bad thing ");
    assert_eq!(event.level, Some(Level::Error));
}

#[test]
fn unrelated_lines_after_a_failure_are_not_joined() {
    let trace = "2026-01-27 10:00:00,123 ERROR app: boom\nTraceback (most recent call last):\n  File \"x.py\", line 3, in f\nValueError: bad\n";
    let found = messages(&(trace.to_owned() + &"a user has logged in\n".repeat(300)));
    assert!(found.len() > 275, "{}", found.len());
}

#[test]
fn stack_traces_end_at_their_final_line() {
    for (text, records) in [
        (
            "Exception in thread \"main\" java.lang.RuntimeException: x\n\tat a.B.main(B.java:5)\nCaused by: java.io.IOException: y\n\t... 1 more\nserver ready\nrequest served",
            3,
        ),
        (
            "[2026-01-27 16:47:30] production.ERROR: boom {\"exception\":\"[object] (Exception(code: 0): boom at /a.php:1)\n[stacktrace]\n#0 /a.php(1): x()\n#1 {main}\n\"} \n[2026-01-27 16:47:31] production.INFO: next  ",
            2,
        ),
        (
            "Traceback (most recent call last):\n  File \"a.py\", line 1, in x\nsqlalchemy.exc.IntegrityError: duplicate key\nDETAIL:  Key (id)=(5) already exists.\n\n[SQL: INSERT x]\n[parameters: {}]\n(Background on this error at: https://sqlalche.me/e/20/gkpj)\nINFO next",
            2,
        ),
        (
            "2026-01-27 16:47:30 error: Unhandled\nError: boom\n    at a (/app/a.js:1:2)\n2026-01-27 16:47:31 info: x",
            2,
        ),
        ("Error: failed to load config.yaml, using defaults\nServer running on port 3000\nReady", 3),
        (
            "PHP Fatal error:  Uncaught Exception: boom in /app/a.php:3\nStack trace:\n#0 {main}\n  thrown in /app/a.php on line 3\nServer restarted\nReady",
            3,
        ),
        ("PHP Fatal error:  Allowed memory size exhausted in /app/a.php on line 3\nServer restarted", 2),
        ("thread 'main' panicked at src/main.rs:2:5:\nboom\nserving\nready", 3),
        (
            "info: Microsoft.Hosting.Lifetime[14]\n      Now listening on: http://[::]:8080\nConsole output 1\nConsole output 2",
            3,
        ),
        (
            "System.Exception: boom\n   at A.B() in a.cs:line 3\n--- End of stack trace from previous location ---\n   at A.D()",
            1,
        ),
        ("2026-01-27 16:47:31 ERROR a.b: x\ncom.foo.bar.UserNotFound: no user\n\tat a.b.C.d(C.java:1)", 1),
    ] {
        assert_eq!(messages(text).len(), records, "{text}");
    }
}

#[test]
fn parses_database_and_journal_keys() {
    for (line, level, logger, message) in [
        (
            r#"{"t":{"$date":"2026-01-27T16:47:30.123+00:00"},"s":"E","c":"STORAGE","id":20557,"ctx":"x","msg":"bad"}"#,
            Level::Error,
            "STORAGE",
            "bad",
        ),
        (
            r#"{"__REALTIME_TIMESTAMP":"1769532450123000","PRIORITY":"3","SYSLOG_IDENTIFIER":"app","MESSAGE":"bad"}"#,
            Level::Error,
            "app",
            "bad",
        ),
        (
            r#"{"Timestamp":"2026-01-27T16:47:30.123+00:00","Level":"Error","MessageTemplate":"a {x}","RenderedMessage":"a 1","Properties":{"SourceContext":"Acme.T"}}"#,
            Level::Error,
            "Acme.T",
            "a 1",
        ),
    ] {
        let (event, _, found) = parse_one(line);
        assert_eq!((event.level, &*found, &*event.message), (Some(level), logger, message), "{line}");
        assert_eq!(event.time, 1_769_532_450_123_000_000, "{line}");
    }
    let (event, fields, _) = parse_one(r#"Jan 27 16:47:30 node app[1]: {"level":"error","msg":"js"}"#);
    assert_eq!(event.level, Some(Level::Error));
    assert!(
        fields.contains(&("msg".into(), "js".into()))
            && fields.contains(&("process.pid".into(), "Int(1)".into())),
        "{fields:?}"
    );
}

#[test]
fn headerless_line_gets_level_from_its_prefix() {
    for (line, level) in
        [("Error: x", Some(Level::Error)), ("Warning: y", Some(Level::Warn)), ("Errors: 0", None)]
    {
        let (event, ..) = parse_one(line);
        assert_eq!((event.level, &*event.message), (level, line));
    }
}

#[test]
fn blank_lines_between_records_are_dropped() {
    assert_eq!(messages("\n{\"msg\":\"a\"}\n\n \n{\"msg\":\"b\"}\n\n"), ["a", "b"]);
}

#[test]
fn parses_nonstandard_python_json() {
    let (event, fields, _) = parse_one(r#"{"level":"error","message":"caf\udce9.txt","score":NaN,"n":1}"#);
    assert_eq!((event.level, &*event.message), (Some(Level::Error), "caf\u{fffd}.txt"));
    assert_eq!(fields, [("n".to_owned(), "1".to_owned())]);
}

/// Real crash reports, with the first lines of the expected records.
#[test]
fn crash_reports_have_correct_boundaries() {
    for (text, heads) in [
        (
            "TypeError: x\n    at f (/app/a.js:1:2)\nTool 'read_file' completed in 12.5ms\nTool 'slow' completed in 3ms",
            &["TypeError: x", "Tool 'read_file' completed in 12.5ms", "Tool 'slow' completed in 3ms"][..],
        ),
        (
            "Traceback (most recent call last):\n  File \"a.py\", line 1, in f\nValueError: x\nready\nlistening",
            &["Traceback (most recent call last):", "ready", "listening"],
        ),
        (
            "Error calling tool 'b'\nTraceback (most recent call last):\n  File \"a.py\", line 1, in f\nValueError: x\nError calling tool 'b'\nTraceback (most recent call last):\n  File \"a.py\", line 1, in f\nValueError: x",
            &["Error calling tool 'b'", "Error calling tool 'b'"],
        ),
        (
            "ERROR:app:failed\nTraceback (most recent call last):\n  File \"a.py\", line 1, in f\nValueError: no such key\nsecond line\nTool 'a' completed in 1ms",
            &["failed", "Tool 'a' completed in 1ms"],
        ),
        (
            "thread 'main' panicked at src/main.rs:1:2:\nboom\nnote: run with `RUST_BACKTRACE=1` environment variable to display a backtrace\nready",
            &["thread 'main' panicked at src/main.rs:1:2:", "ready"],
        ),
        (
            "Traceback (most recent call last):\n  File \"a.py\", line 1, in f\npydantic_core._pydantic_core.ValidationError: 2 validation errors for call[x]\npath\n  Missing required argument [type=missing]\n    For further information visit https://x\nnested.name\n  Unexpected keyword argument\nserver is ready",
            &["Traceback (most recent call last):", "server is ready"],
        ),
        (
            "Traceback (most recent call last):\n  File \"a.py\", line 1, in f\nsqlalchemy.exc.OperationalError: (sqlite3.OperationalError) no such table: t\n[SQL: select a from t]\n(Background on this error at: https://sqlalche.me/e/20/e3q8)\nready",
            &["Traceback (most recent call last):", "ready"],
        ),
        (
            "node:events:497\n      throw er; // Unhandled 'error' event\n      ^\n\nError: listen EADDRINUSE: address already in use :::3000\n    at Server.setupListenHandle [as _listen2] (node:net:1817:16)\nEmitted 'error' event on Server instance at:\n    at emitErrorNT (node:net:1796:8) {\n  code: 'EADDRINUSE'\n}\nstarting again",
            &["node:events:497", "starting again"],
        ),
        (
            "2026/12/17 06:15:33 recovered: boom\ngoroutine 1 [running]:\nruntime/debug.Stack()\n\t/go/debug/stack.go:26 +0x5e\npanic({0x759d40?, 0xab1640?})\n\t/go/runtime/panic.go:860 +0x13a\nmain.(*T).do(...)\n\t/srv/main.go:4\n2026/12/17 06:15:33 after",
            &["recovered: boom", "after"],
        ),
        (
            "2026-12-17T06:15:33.450Z\tERROR\tz/main.go:9\tdatabase connection lost\t{\"n\": 1}\nmain.main\n\t/srv/main.go:9\nruntime.main\n\t/go/runtime/proc.go:290\n2026-12-17T06:15:33.450Z\tWARN\tz/main.go:10\tslow disk\nmain.main\n\t/srv/main.go:10\nready\n2026-12-17T06:15:33.450Z\tINFO\tz/main.go:12\tnext",
            &["database connection lost", "slow disk", "ready", "next"],
        ),
        (
            "2026-12-17 06:13:59 [error    ] failed                         tool=x\n╭──────── Traceback (most recent call last) ────────╮\n│ /srv/a.py:5 in <module>                           │\n│ ╭─────── locals ───────╮                          │\n╰───────────────────────────────────────────────────╯\nKeyError: 'a'\n\nThe above exception was the direct cause of the following exception:\n\n╭──────── Traceback (most recent call last) ────────╮\n│ /srv/a.py:9 in g                                  │\n╰───────────────────────────────────────────────────╯\nValueError: no such\nsecond line\n\n2026-12-17 06:13:59 [info     ] next",
            &["failed", "next"],
        ),
        (
            "ready\n╭──────── Traceback (most recent call last) ────────╮\n│ /srv/a.py:5 in <module>                           │\n╰───────────────────────────────────────────────────╯\nKeyError: 'a'\nready",
            &["ready", "╭──────── Traceback (most recent call last) ────────╮", "ready"],
        ),
    ] {
        let found = messages(text);
        let firsts: Vec<&str> =
            found.iter().map(|m| m.lines().next().unwrap_or_default().trim_end()).collect();
        assert_eq!(firsts, heads, "{text}\n→ {found:#?}");
    }
}

#[test]
fn pem_block_is_exactly_one_record() {
    let key = "-----BEGIN RSA PRIVATE KEY-----\nProc-Type: 4,ENCRYPTED\nDEK-Info: AES-128-CBC,00FF\n\nMIIEpAIBAAKCAQEA1234\nabcd+/==\n-----END RSA PRIVATE KEY-----";
    for (text, records) in [
        (format!("{key}\nready"), 2),
        (format!("2026-12-17 06:13:59,123 INFO app: using {key}\nready\nready"), 3),
        (format!("INFO:app:{key}\n{key}"), 2),
        ("-----BEGIN PRIVATE KEY-----\nserver is ready\nready".to_owned(), 3),
        (format!("-----BEGIN PRIVATE KEY-----\n{}", "word\n".repeat(1000)), 751),
        ("-----BEGIN A----- x -----END A-----\nready".to_owned(), 2),
    ] {
        assert_eq!(messages(&text).len(), records, "{text}");
    }
}

#[test]
fn bare_error_in_exception_column_is_a_separate_record() {
    let pad = |text: &str| format!("{:20}{text:60}", "");
    let drawn = pad("╭─────────── Traceback (most recent call last) ────────────╮");
    let text = [
        "INFO:mcp.server.lowlevel.server:Processing request of type CallToolRequest".to_owned(),
        pad("Error calling tool 'charge_card'"),
        drawn.clone(),
        pad("│ /srv/server.py:63 in charge_card                         │"),
        "INFO:     127.0.0.1:1 - \"POST /mcp HTTP/1.1\" 200 OK".to_owned(),
        pad("Error validating tool 'other'"),
        "INFO next".to_owned(),
    ]
    .join("\n");
    let messages = messages(&text);
    assert_eq!(messages.len(), 5, "{messages:?}");
    assert!(messages[1].starts_with("Error calling tool 'charge_card'\n╭──"), "{messages:?}");
    assert_eq!(messages[3], "Error validating tool 'other'");
}

#[test]
fn empty_header_leaves_no_leading_blank_line() {
    let text = "info: Mcp.Server[57]\n      Server (weather 1.0.0) handler called.\n      second\nfail: Kestrel[13]\n      boom";
    let expected = ["Server (weather 1.0.0) handler called.\n      second", "boom"];
    assert_eq!(messages(text), expected);
}

#[test]
fn crash_output_without_level_is_an_error() {
    for (text, level, crash) in [
        (
            "Traceback (most recent call last):\n  File \"a.py\", line 1\nKeyError: 'z'",
            Some(Level::Error),
            true,
        ),
        ("panic: boom\n\ngoroutine 1 [running]:", Some(Level::Error), true),
        ("Exception in thread \"main\" java.lang.X: y\n\tat a.B.c(B.java:1)", Some(Level::Error), true),
        ("thread 'main' panicked at a.rs:1:1:\nx", Some(Level::Error), true),
        ("just text", None, false),
        ("http://localhost:3000", None, false),
        ("/a/b.js:3", None, false),
    ] {
        let lines: Vec<Line<'_>> = text.lines().map(|line| (NO_TIME, OutputStream::None, line)).collect();
        let events = parse_all(&Parse::default(), &lines);
        assert_eq!(events.len(), 1, "{text}");
        assert_eq!((events[0].level, events[0].flags.has(RowFlags::CRASH)), (level, crash), "{text}");
    }
}

#[test]
fn engine_times_and_streams_separate_records() {
    const T: Nanos = 1_795_348_800 * SECOND + 1;
    use OutputStream::{Stderr, Stdout};
    let parse = Parse::default();
    // Lines more than a second apart are never joined.
    let apart = [
        (T, Stdout, "Traceback (most recent call last):"),
        (T + 1_100_000_000, Stdout, "  File \"a\", line 1"),
    ];
    assert_eq!(parse_all(&parse, &apart).len(), 2);
    // With whole-second times, the timeout is three seconds.
    let coarse = [(T - 1, Stdout, "ERROR: a failed"), (T - 1 + 2 * SECOND, Stdout, "  more")];
    assert_eq!(parse_all(&parse, &coarse).len(), 1);
    // Weak continuations must follow immediately.
    let late = [(T, Stdout, "ERROR: a failed"), (T + 500_000_000, Stdout, "printed")];
    assert_eq!(parse_all(&parse, &late).len(), 2);
    let mixed = [
        (T, Stderr, "Traceback (most recent call last):"),
        (T + 1, Stdout, "INFO: other"),
        (T + 2, Stderr, "  File \"a\", line 1"),
        (T + 3, Stdout, "INFO: other 2"),
        (T + 4, Stderr, "KeyError: 1"),
    ];
    let events = parse_all(&parse, &mixed);
    let records: Vec<(u64, u32)> = events.iter().map(|e| (e.seq, e.records)).collect();
    assert_eq!(records, [(2, 1), (1, 3), (4, 1)]);
}

#[test]
fn clock_flushes_only_timed_out_records() {
    const T: Nanos = 1_795_348_800 * SECOND + 1;
    let parse = Parse::default();
    let mut memory = parse.new_state();
    let mut batch = batch_of(&[(T, OutputStream::Stdout, "INFO: a")], 0);
    parse.apply(&mut memory, &mut batch, T);
    assert!(batch.rows.is_empty());
    assert_eq!(memory.pending_keys(), [EventKey { seq: 1, index: 0 }]);
    let mut out = batch_of(&[], 0);
    parse.flush(&mut memory, &mut out, T + SECOND, FlushReason::Idle);
    assert!(out.rows.is_empty());
    parse.flush(&mut memory, &mut out, T + SECOND + 1, FlushReason::Idle);
    assert_eq!(events_of(&out)[0].message, "a");
    assert!(memory.pending_keys().is_empty());
}

#[test]
fn pause_flushes_recent_records() {
    const T: Nanos = 1_795_348_800 * SECOND + 1;
    const MS: Nanos = 1_000_000;
    for (written, pause, out) in [(T, 100 * MS, 0), (T, 101 * MS, 1), (T - 9 * SECOND, 101 * MS, 0)] {
        let parse = Parse::default();
        let mut memory = parse.new_state();
        parse.apply(&mut memory, &mut batch_of(&[(written, OutputStream::Stdout, "INFO: a")], 0), T);
        let mut batch = batch_of(&[], 0);
        parse.flush(&mut memory, &mut batch, T + pause, FlushReason::LivePause);
        assert_eq!(batch.rows.len(), out, "{written} {pause}");
    }
}

#[test]
fn endless_record_is_split() {
    let parse = Parse { max_record: 4096, ..Parse::default() };
    let lines: Vec<String> = std::iter::once("ERROR: failed".to_owned())
        .chain((0..1000).map(|n| format!("    line {n:06}")))
        .collect();
    let lines: Vec<Line<'_>> = lines.iter().map(|l| (NO_TIME, OutputStream::None, &**l)).collect();
    let events = parse_all(&parse, &lines);
    assert!(events.len() > 3, "{}", events.len());
    assert_eq!(events.iter().map(|e| u64::from(e.records)).sum::<u64>(), 1001);
    assert!(events[0].flags.has(RowFlags::TRUNCATED));
    assert!(events.iter().all(|e| e.message.len() <= 4096));
    let many: Vec<Line<'_>> = std::iter::once("ERROR: failed")
        .chain(std::iter::repeat_n("  x", 25_000))
        .map(|l| (NO_TIME, OutputStream::None, l))
        .collect();
    let events = parse_all(&Parse::default(), &many);
    assert_eq!(events[0].records, 10_000);
}

#[test]
fn invalid_utf8_survives_save_and_restore() {
    let parse = Parse::default();
    let mut memory = parse.new_state();
    let mut batch = batch_of(&[(NO_TIME, OutputStream::None, "x")], 0);
    let bytes = b"ERROR: \xff\xfe failed\x00".to_vec();
    let raw = Span::in_buf(0, bytes.len());
    batch.text = Text::new(Buffer { bytes: bytes.clone(), lease: None });
    (batch.rows[0].raw, batch.rows[0].message) = (raw, raw);
    parse.apply(&mut memory, &mut batch, 0);
    let mut memory = ParseState::restore(&memory.save()).unwrap();
    let mut out = batch_of(&[], 0);
    parse.flush(&mut memory, &mut out, 0, FlushReason::ContainerExit);
    assert_eq!(out.text.stored(out.rows[0].raw), bytes);
    assert_eq!(out.rows[0].level, Some(Level::Error));
}

#[test]
fn incompatible_state_is_rejected() {
    for bad in [
        serde_json::json!(null),
        serde_json::json!({"version": 99}),
        serde_json::json!({"version": 1, "batches": 0, "slots": [{"origin": "zz"}]}),
    ] {
        assert!(ParseState::restore(&bad).is_err(), "{bad}");
    }
}

#[test]
fn origins_are_bounded_and_evicted_records_are_flushed() {
    let parse = Parse::default();
    let mut memory = parse.new_state();
    let mut records = 0;
    for round in 0..3 {
        let lines: Vec<Line<'_>> = (0..600).map(|_| (NO_TIME, OutputStream::Stdout, "INFO: x")).collect();
        let mut batch = batch_of(&lines, round * 600);
        for (at, row) in batch.rows.iter_mut().enumerate() {
            let container = Some(format!("c{round}-{at}"));
            batch.origins.push(SharedOrigin::new(Origin { container, ..Origin::default() }));
            row.origin = at as u16 + 1;
        }
        parse.apply(&mut memory, &mut batch, 0);
        records += batch.rows.len();
        for row in &batch.rows {
            assert!(batch.origin(row).origin.container.is_some());
        }
    }
    assert_eq!(memory.slots.len(), state::MAX_SLOTS);
    assert_eq!(records, 1800 - state::MAX_SLOTS);
}

/// Returns the events that pass a filter for warnings, the saved state and the counts.
fn warnings(parse: &Parse, text: &str, escaped: bool) -> (Vec<Event>, serde_json::Value, BatchCounts) {
    let lines: Vec<String> = text
        .lines()
        .map(|line| {
            let mut out = Vec::new();
            escape::escape_into(line.as_bytes(), &mut out);
            if escaped { String::from_utf8(out).unwrap() } else { line.to_owned() }
        })
        .collect();
    let time = |at: usize| 1_795_348_800 * SECOND + at as Nanos * SECOND / 20;
    let lines: Vec<Line<'_>> =
        lines.iter().enumerate().map(|(at, line)| (time(at), OutputStream::None, &**line)).collect();
    let (mut memory, mut tally, mut events) = (parse.new_state(), BatchCounts::default(), Vec::new());
    for (at, piece) in lines.chunks(50).enumerate() {
        let mut batch = batch_of(piece, at as u64 * 50);
        for row in &mut batch.rows {
            row.raw = row.raw.escaped(escaped);
            row.message = row.raw;
        }
        parse.apply(&mut memory, &mut batch, 0);
        for at in 0..batch.rows.len() {
            if batch.rows[at].level < Some(Level::Warn) {
                batch.drop_row(at);
            }
        }
        tally.add(&batch.counts);
        events.extend(events_of(&batch));
    }
    (events, memory.save(), tally)
}

#[test]
fn level_pushdown_preserves_state_and_counts() {
    let samples = Path::new(env!("CARGO_MANIFEST_DIR")).join("fixtures/samples");
    let cases: Vec<serde_json::Value> =
        serde_json::from_slice(&std::fs::read(samples.join("cases.json")).unwrap()).unwrap();
    let mut guarded = Parse::default();
    assert!(guarded.push_down(&RequiredLiterals::levels([Level::Warn, Level::Error, Level::Fatal])));
    assert!(!Parse::default().push_down(&RequiredLiterals::default()));
    let mut dropped = 0;
    for file in cases.iter().map(|case| case["file"].as_str().unwrap()) {
        let text = String::from_utf8_lossy(&std::fs::read(samples.join(file)).unwrap()).into_owned();
        for escaped in [false, true] {
            let (expected, mut found) =
                (warnings(&Parse::default(), &text, escaped), warnings(&guarded, &text, escaped));
            found.2.prefiltered = expected.2.prefiltered;
            assert_eq!(found, expected, "{file}");
            dropped += found.2.dropped;
        }
    }
    assert!(dropped > 1000);
}

#[test]
fn custom_rules_extract_typed_fields() {
    let node =
        |json: serde_json::Value| crate::base::config::document::Node { range: 0..1, value: to_node(&json) };
    fn to_node(json: &serde_json::Value) -> crate::base::config::document::NodeValue {
        use crate::base::config::document::{Node, NodeValue};
        match json {
            serde_json::Value::String(text) => NodeValue::text(text, (0..=text.len()).collect()),
            serde_json::Value::Object(map) => NodeValue::Map(
                map.iter().map(|(k, v)| (k.clone(), 0..1, Node { range: 0..1, value: to_node(v) })).collect(),
            ),
            _ => NodeValue::Null,
        }
    }
    for (settings, line, level, message, fields) in [
        (
            serde_json::json!({"pattern": "<timestamp> <level> [<logger>] <tool.name> took <took:duration>: <message>"}),
            "2026-11-22T12:00:00Z  WARN  [a.b] read_file took 1.5s: slow, very",
            Some(Level::Warn),
            "slow, very",
            "tool.name=read_file took=Duration(1500000000)",
        ),
        (
            serde_json::json!({"regex": r"^(?P<client>\S+) (?<status:int>\d+) (?P<size:bytes>\S+)$"}),
            "10.0.0.1 404 4KiB",
            None,
            "10.0.0.1 404 4KiB",
            "client=10.0.0.1 status=Int(404) size=Bytes(4096)",
        ),
    ] {
        let node = node(settings);
        let mut diags = Diags::default();
        let settings = Settings { node: &node, dir: Path::new(".") };
        let parse = Parse::from_settings(&settings, &mut diags).unwrap_or_else(|| panic!("{diags:?}"));
        let mut memory = parse.new_state();
        let mut batch = batch_of(&[(NO_TIME, OutputStream::None, line)], 0);
        parse.apply(&mut memory, &mut batch, 0);
        parse.flush(&mut memory, &mut batch, 0, FlushReason::EndOfInput);
        let event = events_of(&batch).remove(0);
        assert_eq!((event.level, &*event.message), (level, message), "{line}");
        let found: Vec<String> = batch
            .record_fields(&batch.rows[0])
            .iter()
            .map(|p| {
                let key = String::from_utf8_lossy(batch.text.stored(p.key)).into_owned();
                format!("{key}={}", plain(&batch, batch.cell_value(p.value)))
            })
            .collect();
        assert_eq!(found.join(" "), fields, "{line}");
    }
}

/// Runs lines through two `parse` stages, in batches of `size` lines.
fn parsed_twice(
    first: serde_json::Value,
    second: serde_json::Value,
    lines: &[&str],
    size: usize,
) -> Vec<String> {
    use crate::pipeline::stages::testing::{apply_with, show, show_own, stage_in, start};
    let directory = std::path::Path::new(".");
    let mut schema = Schema::default();
    schema.set_known(Field::MESSAGE, Presence::Always, "file");
    let (first, schema) = stage_in("parse", first, directory, &schema).unwrap();
    let (second, _) = stage_in("parse", second, directory, &schema).unwrap();
    let mut memories = (start(&first), start(&second));
    let mut shown = Vec::new();
    let mut seq = 0;
    for chunk in lines.chunks(size).map(Some).chain([None]) {
        let lines: Vec<Line<'_>> =
            chunk.unwrap_or_default().iter().map(|line| (NO_TIME, OutputStream::None, *line)).collect();
        let mut batch = batch_of(&lines, seq);
        seq += lines.len() as u64;
        apply_with(&first, &mut memories.0, &mut batch);
        if let (None, Stage::Scan(scan)) = (chunk, &first) {
            scan.flush(memories.0.as_mut().unwrap().as_mut(), &mut batch, 0, FlushReason::EndOfInput);
        }
        apply_with(&second, &mut memories.1, &mut batch);
        shown.extend(batch.alive().map(|row| {
            let known = ["level", "logger", "message"].map(|name| show(&batch, row, name));
            format!("{} | {}", known.join(" "), show_own(&batch, row))
        }));
    }
    assert!(memories.1.unwrap().pending_keys().is_empty(), "the second one holds nothing back");
    shown
}

#[test]
fn second_parse_extends_the_first() {
    use serde_json::json;
    let json_line = r#"{"level":"warn","logger":"app","msg":"user=ann took 12 ms","n":1}"#;
    let lines = [
        json_line,
        "plain text",
        "2026-01-27 16:47:30,123 ERROR app: user=bob failed",
        "  at frame one",
        json_line,
    ];
    let user = json!({"regex": r"user=(?P<user>\w+)(?: took (?P<took:ms>\d+))?"});
    let expected = [
        "WARN app user=ann took 12 ms | n=1 user=ann took=12000000",
        "- - plain text | ",
        "ERROR - app: user=bob failed\n  at frame one | user=bob",
        "WARN app user=ann took 12 ms | n=1 user=ann took=12000000",
    ];
    for size in 1..=lines.len() {
        assert_eq!(parsed_twice(json!("auto"), user.clone(), &lines, size), expected, "{size} lines a batch");
    }
    // If both find a value, the second wins.
    let level = json!({"regex": r#""n":(?P<n:int>\d+)(?P<level>)?"#});
    assert_eq!(
        parsed_twice(json!("auto"), level, &lines[..1], 1),
        ["WARN app user=ann took 12 ms | n=1 n=1"]
    );
    let message = json!({"pattern": "<_>took <message>"});
    let found = parsed_twice(json!("auto"), message, &lines[..1], 1);
    assert!(found[0].starts_with("WARN app 12 ms") && found[0].ends_with("| n=1"), "{found:?}");
    assert_eq!(parsed_twice(json!("auto"), json!("auto"), &lines[1..3], 1).len(), 2);
}

#[test]
fn an_unwrapped_record_keeps_its_shape_across_a_restart() {
    let parse = Parse {
        unwrap: Some(Unwrap {
            named: serde_json::from_value(serde_json::json!({ "message": "text" })).unwrap(),
            spared: None,
        }),
        ..Parse::default()
    };
    let lines = [
        r#"{"time":1773111600,"text":"ERROR cannot pay"}"#,
        r#"{"time":1773111600,"text":"    at pay (a.js:1:2)"}"#,
    ]
    .map(|line| (NO_TIME, OutputStream::None, line));
    let mut state = parse.new_state();
    parse.apply(&mut state, &mut batch_of(&lines[..1], 0), 0);

    let mut state = ParseState::restore(&state.save()).unwrap();
    let mut batch = batch_of(&lines[1..], 1);
    parse.apply(&mut state, &mut batch, 0);
    parse.flush(&mut state, &mut batch, 0, FlushReason::EndOfInput);
    assert_eq!(events_of(&batch), parse_all(&parse, &lines));
}

#[test]
fn several_fields_are_found_like_single_ones() {
    let batch = crate::pipeline::stages::testing::json_batch(&[
        r#"{"a":1,"b":{"c":2},"a":3}"#,
        r#"{"\u0061":1}"#,
        r#"{"":{"c":4}}"#,
        r#"{"er":{"c":5},"record":6}"#,
        r#"{"re\u0061son":7}"#,
        r#"{"rea\u0073on":8}"#,
    ]);
    let names = ["x", "b.c", "a", "", ".c", "er.c", "reason"].map(str::as_bytes);
    for row in &batch.rows {
        let mut single = names.map(|name| batch.own_value(row, name)).to_vec();
        single.retain(|value| *value != crate::base::event::Value::Missing);

        assert!(!single.is_empty());
        assert_eq!(Vec::from_iter(batch.own_values(row, names)), single);
    }
}
