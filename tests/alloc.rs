//! The hot path's allocation budget: at most one allocation per ten events on a warmed-up lane.
//!
//! Unlike timings, this is independent of the machine.

#[path = "../benches/lane/mod.rs"]
mod lane;

use lane::{Lane, docker_log, split_batches};

/// Enough for a few batches after warm-up.
const LINES: usize = 12_000;

/// Allocations per event in the second half of the data, from decoding to encoding.
fn per_event(stages: &str, sink: &str) -> f64 {
    let log = docker_log(LINES);
    let pieces: Vec<Vec<u8>> = split_batches(&log).into_iter().map(<[u8]>::to_vec).collect();
    assert!(pieces.len() >= 6);
    let mut lane = Lane::new(stages, sink, &log[..1024]);
    let warm = pieces.len() / 2;
    let (mut allocations, mut records, mut encoded) = (0, 0, 0);
    for (at, piece) in pieces.into_iter().enumerate() {
        let counted = allocation_counter::measure(|| {
            drop(lane.snapshot());
            lane.decode(piece);
            records += if at < warm { 0 } else { lane.batch.rows.len() };
            lane.stages();
            lane.encode();
        });
        if at >= warm {
            allocations += counted.count_total;
            encoded += lane.encoded().len();
        }
    }
    assert!(records > 1_000 && lane.events > 100 && (encoded > 10_000 || sink.contains("summary")));
    allocations as f64 / records as f64
}

#[test]
fn the_hot_path_allocates_less_than_once_in_ten_events() {
    let file = r#"{"file":{"path":"/nonexistent/out.ndjson"}}"#;
    let summary = r#"{"summary":{}}"#;
    let set = r#"[{"parse":"auto"},{"set":{
        "class": "floor(elapsed_ms / 100)",
        "team": "labels.team ?? upper(split(message, ' ')[0])",
        "line": "format('{deployment} {level}: {message}')"}}]"#;
    let when = r#"[{"parse":"auto"},{"when":"level >= WARN","stages":[{"set":{"n":"length(message)"}}]}]"#;
    let forward = r#"[{"parse":"auto"},{"extract":"tools"},{"enrich":{"host":true}},{"redact":{}}]"#;
    let paths = [
        ("http", forward, r#"{"http":{"url":"http://localhost/{deployment}"}}"#),
        ("elasticsearch", forward, r#"{"elasticsearch":{"endpoints":["http://localhost"]}}"#),
        ("loki", forward, r#"{"loki":{"url":"http://localhost"}}"#),
        ("otlp", forward, r#"{"otlp":{"url":"http://localhost"}}"#),
        ("set", set, file),
        ("when", when, file),
        ("decode", "[]", file),
        ("parse json", r#"[{"parse":"json"},{"filter":"level in [ERROR, WARN]"}]"#, file),
        ("parse auto", r#"[{"parse":"auto"},{"filter":"level in [ERROR, WARN]"}]"#, file),
        ("extract", r#"[{"parse":"auto"},{"extract":"tools"}]"#, summary),
        ("redact", r#"[{"parse":"auto"},{"redact":{}},{"enrich":{"image":true,"fields":{"e":"x"}}}]"#, file),
        ("throttle", r#"[{"parse":"auto"},{"throttle":{"key":"logger","limit":5,"per":"1m"}}]"#, file),
    ];
    let mut over = Vec::new();
    for (name, stages, sink) in paths {
        let count = per_event(stages, sink);
        println!("{name}: {count:.4} allocations an event");
        if count > 0.1 {
            over.push(format!("{name}: {count:.3}"));
        }
    }
    assert_eq!(over, Vec::<String>::new());
}

#[test]
fn a_field_that_no_sink_writes_is_not_computed() {
    // `parse_query` allocates for every event, and so would an edit of the text.
    let set = r#"{"parse":{"keep_text":true}},{"set":{"a":"parse_query(message)","b":"length(a)"}}"#;
    for (after, format, is_computed) in [
        ("", "json", true),
        ("", "{message} {b}", true),
        (r#",{"drop":"a"}"#, "json", true),
        (r#",{"filter":"b > 0"}"#, "raw", true),
        // The text would show the new value of a parsed field.
        ("", "{message}", true),
        ("", "{level}", false),
        (r#",{"drop":["a","b"]}"#, "json", false),
        (r#",{"keep":"level"}"#, "json", false),
    ] {
        let sink = format!(r#"{{"file":{{"path":"/nonexistent/out","format":"{format}"}}}}"#);
        assert_eq!(per_event(&format!("[{set}{after}]"), &sink) > 0.5, is_computed, "{after} {format}");
    }
}
