use prost::Message as _;

use super::*;
use crate::base::config::document;
use crate::base::event::Level;
use crate::pipeline::sinks::shared::test_batch::{TIME, TestBatch};

pub(super) fn read(text: &str) -> Result<Box<dyn NetworkSink>, Vec<String>> {
    let mut diags = Diags::default();
    let node = document::parse(text, 0, &mut diags).unwrap();
    let given = Settings { node: &node, dir: std::path::Path::new(".") };
    match build(&given, &mut diags) {
        Some(AnySink::Network(remote)) => Ok(remote),
        _ => Err(diags.findings.iter().map(|finding| finding.message.clone()).collect()),
    }
}

fn request(loki: &dyn NetworkSink, sample: &TestBatch) -> Request {
    let mut chunk = Chunk::default();
    for index in 0..sample.batch.rows.len() {
        loki.encode(Event { batch: &sample.batch, index }, &mut chunk);
    }
    Request::from_chunk(chunk)
}

fn push(loki: &dyn NetworkSink, sample: &TestBatch) -> entry::PushRequest {
    let body = loki.build_body(&request(loki, sample)).unwrap().to_bytes();
    let plain = snap::raw::Decoder::new().decompress_vec(&body).unwrap();
    entry::PushRequest::decode(&plain[..]).unwrap()
}

fn metadata(entry: &entry::LokiEntry) -> Vec<(&str, &str)> {
    entry.metadata.iter().map(|pair| (pair.name.as_str(), pair.value.as_str())).collect()
}

#[test]
fn events_are_grouped_into_streams_in_order() {
    let loki = read("url: http://loki:3100").unwrap();
    let mut sample = TestBatch::for_deployment("demo", "tools \"x\"");
    sample.log(Level::Info, "one").timestamp = TIME;
    sample.log(Level::Error, "two");
    sample.tool("read_file", true, Some("tool"), Some(1_500_000));
    sample.log(Level::Info, "three").timestamp = TIME + 1;
    sample.text_field("trace.id", "4bf92f35");
    sample.text_field("level", "own");
    sample.json_field("1st", "{\"a\":1}");
    let streams = push(&*loki, &sample).streams;
    let labels = |level| {
        format!(
            "{{deployment=\"demo\", level=\"{level}\", service_name=\"demo\", stream=\"stdout\", template=\"tools \\\"x\\\"\"}}"
        )
    };
    assert_eq!(
        streams.iter().map(|stream| &stream.labels[..]).collect::<Vec<_>>(),
        [labels("ERROR"), labels("INFO")]
    );
    let [error, info] = &streams[..] else { panic!() };
    assert_eq!(info.entries.iter().map(|entry| &entry.line[..]).collect::<Vec<_>>(), ["one", "three"]);
    assert_eq!(
        (info.entries[0].time(), info.entries[1].time(), error.entries[0].time()),
        (TIME, TIME + 1, TIME)
    );
    let id = |index| Event { batch: &sample.batch, index }.id().to_string();
    assert_eq!(metadata(&info.entries[0]), [("id", &id(0)[..]), ("container", "0123abc")]);
    let tool = [
        ("id", &id(1)[..]),
        ("container", "0123abc"),
        ("tool", "read_file"),
        ("tool_call", "true"),
        ("tool_error", "tool"),
        ("tool_duration_ms", "1.5"),
    ];
    assert_eq!(metadata(&error.entries[0]), tool);
    let own = [("trace_id", "4bf92f35"), ("record_level", "own"), ("_1st", "{\"a\":1}")];
    assert_eq!(metadata(&info.entries[1])[2..], own);
}

#[test]
fn entry_writer_matches_the_protobuf_type() {
    for (at, line) in [(TIME, "line"), (0, ""), (-1, "é"), (i64::MAX, &"x".repeat(300)[..])] {
        let mut out = Vec::new();
        entry::EntryWriter::new(at, line.as_bytes(), &mut out)
            .metadata(&PaddedText::new(*b"name"), line.as_bytes());
        let entry = entry::LokiEntry::decode(&out[..]).unwrap();
        assert_eq!((entry.time(), &entry.line[..], metadata(&entry)), (at, line, vec![("name", line)]));
    }
}

#[test]
fn requests_can_be_encoded_as_json() {
    let loki = read(
        "{ url: 'http://loki:3100/', encoding: json, labels: { app: '{deployment}-x' }, metadata: {}, format: json }",
    );
    let loki = loki.unwrap();
    let mut sample = TestBatch::for_deployment("demo", "");
    sample.log(Level::Info, "one").timestamp = TIME;
    sample.text_field("user", "7");
    let body: serde_json::Value =
        serde_json::from_slice(&loki.build_body(&request(&*loki, &sample)).unwrap().to_bytes()).unwrap();
    assert_eq!(body["streams"][0]["stream"], serde_json::json!({ "app": "demo-x" }));
    let value = &body["streams"][0]["values"][0];
    assert_eq!((&value[0], value.as_array().unwrap().len()), (&TIME.to_string().into(), 2));
    let line: serde_json::Value = serde_json::from_str(value[1].as_str().unwrap()).unwrap();
    assert_eq!((&line["message"], &line["user"]), (&"one".into(), &"7".into()));
}

#[test]
fn unlabelled_event_gets_a_fallback_label_and_loses_no_bytes() {
    let loki = read("url: http://loki:3100").unwrap();
    let mut sample = TestBatch::for_deployment("", "");
    sample.row(b"caf\xe9").stream = crate::base::event::OutputStream::None;
    let streams = push(&*loki, &sample).streams;
    assert_eq!(streams[0].labels, "{service_name=\"unknown_service\"}");
    assert_eq!(streams[0].entries[0].line, "caf\u{fffd}");
    assert_eq!(metadata(&streams[0].entries[0]).last(), Some(&("raw_base64", "Y2Fm6Q==")));
}

#[test]
fn dead_letter_reconstructs_the_event() {
    let loki = read("url: http://loki:3100").unwrap();
    let mut sample = TestBatch::for_deployment("demo", "");
    sample.log(Level::Warn, "one").timestamp = TIME;
    let request = request(&*loki, &sample);
    let letter = loki.dead_letter_body(&request.iter_frames().next().unwrap());
    let event: serde_json::Value = serde_json::from_slice(&letter).unwrap();
    assert_eq!(
        (&event["message"], &event["level"], &event["deployment"]),
        (&"one".into(), &"WARN".into(), &"demo".into())
    );
    assert_eq!(event["timestamp"], "2026-01-27T16:47:30.124550668Z");
}

#[test]
fn settings_that_loki_would_reject_fail_validation() {
    for (text, part) in [
        ("url: loki:3100", "must start with http"),
        ("{ url: 'http://a', labels: { a-b: x } }", "label name 'a-b'"),
        ("{ url: 'http://a', metadata: { __x: x } }", "label name '__x'"),
        ("{ url: 'http://a', labels: { a: '{id}' } }", "a new stream"),
        ("{ url: 'http://a', labels: { a: '{level' } }", "not closed"),
        ("{ url: 'http://a', tenant: a, headers: { X-Scope-OrgID: b } }", "`tenant` sets"),
        ("{ url: 'http://a', format: text }", "unknown format"),
        ("{ url: 'http://a', tenant: '{' }", "not closed"),
    ] {
        let Err(reported) = read(text) else { panic!("{text} is good") };
        assert!(reported[0].contains(part), "{reported:?}");
    }
}

#[test]
fn an_untimed_event_has_the_time_of_its_batch_unless_loki_could_reject_that() {
    let (loki, now) = (read("url: http://loki:3100").unwrap(), crate::base::event::unix_now());
    let mut sample = TestBatch::for_deployment("demo", "");
    let row = sample.log(Level::Info, "one");
    (row.timestamp, row.engine_time, row.key.seq) =
        (crate::base::event::NO_TIME, crate::base::event::NO_TIME, 7);
    let mut time = |processed_at| {
        sample.batch.processed_at = processed_at;
        push(&*loki, &sample).streams[0].entries[0].time()
    };
    assert_eq!(time(now - crate::base::event::MINUTE), now - crate::base::event::MINUTE + 7);
    assert!(time(now - crate::base::event::HOUR) >= now);
}
