use std::collections::BTreeMap;

use opentelemetry_proto::tonic::common::v1::AnyValue;
use opentelemetry_proto::tonic::logs::v1::LogRecord;
use opentelemetry_proto::tonic::trace::v1::{Span, Status};
use prost::Message as _;
use serde_json::{Value as Json, json};

use super::*;
use crate::base::config::document;
use crate::base::event::{Cell, Field, Level};
use crate::base::net::otlp;
use crate::pipeline::sinks::shared::test_batch::{TIME, TestBatch};

fn read(text: &str) -> Result<Box<dyn NetworkSink>, Vec<String>> {
    let mut diags = Diags::default();
    let node = document::parse(text, 0, &mut diags).unwrap();
    let given = Settings { node: &node, dir: std::path::Path::new(".") };
    match build(&given, &mut diags) {
        Some(AnySink::Network(remote)) => Ok(remote),
        _ => Err(diags.findings.iter().map(|finding| finding.message.clone()).collect()),
    }
}

fn request(otlp: &dyn NetworkSink, sample: &TestBatch) -> Request {
    let mut chunk = Chunk::default();
    for index in 0..sample.batch.rows.len() {
        otlp.encode(Event { batch: &sample.batch, index }, &mut chunk);
    }
    Request::from_chunk(chunk)
}

fn export(text: &str, sample: &TestBatch) -> ExportLogsServiceRequest {
    let otlp = read(&format!("{{ url: 'http://a', compression: none, {text} }}")).unwrap();
    let body = otlp.build_body(&request(&*otlp, sample)).unwrap().to_bytes();
    ExportLogsServiceRequest::decode(&body[..]).unwrap()
}

fn attributes(pairs: &[opentelemetry_proto::tonic::common::v1::KeyValue]) -> BTreeMap<String, Json> {
    let all: Vec<_> = record::members(pairs).collect();
    let map: BTreeMap<String, Json> = all.iter().cloned().collect();
    assert_eq!(map.len(), all.len(), "a name stands twice: {all:?}");
    map
}

fn record_attributes(record: &LogRecord) -> BTreeMap<String, Json> {
    attributes(&record.attributes)
}

fn body(record: &LogRecord) -> Json {
    record.body.as_ref().map_or(Json::Null, record::to_json)
}

/// An event with every field set.
fn full() -> TestBatch {
    let mut sample = TestBatch::for_deployment("demo", "tools");
    let (logger, host, image) = (sample.span("server.app"), sample.span("node1"), sample.span("demo:1"));
    let (labels, warned) = (sample.span(r#"{"team":"a","n":"1"}"#), sample.span("WARNING"));
    sample.log(Level::Warn, "slow").timestamp = TIME + 5;
    sample.tool("read_file", true, Some("timeout"), Some(1_500_001));
    for (field, cell) in [
        (Field::LOGGER, Cell::Text(logger)),
        (Field::HOST, Cell::Text(host)),
        (Field::IMAGE, Cell::Text(image)),
        (Field::LABELS, Cell::Json(labels)),
        (Field::LEVEL_TEXT, Cell::Text(warned)),
        (Field::named("environment"), Cell::Int(3)),
    ] {
        sample.set(field, cell);
    }
    sample.text_field("trace_id", "4BF92F3577B34DA6A3CE929D0E0E4736");
    sample.text_field("span_id", "00f067aa0ba902b7");
    sample.text_field("trace_flags", "01");
    sample.text_field("log.record.uid", "own");
    sample.json_field("nested", r#"{"a":[1,2.5,true,null,"x"],"b":null}"#);
    sample.json_field("count", "7");
    sample
}

#[test]
fn every_field_is_mapped_with_its_type() {
    let sample = full();
    let logs = export("resource: { deployment.environment.name: 'x-{template}' }", &sample).resource_logs;
    let resource = attributes(&logs[0].resource.as_ref().unwrap().attributes);
    let wanted = json!({
        "service.name": "demo", "container.name": "0123abc", "mcp.template": "tools", "host.name": "node1",
        "container.image.name": "demo:1", "container.label.team": "a", "container.label.n": "1",
        "deployment.environment.name": "x-tools",
    });
    assert_eq!(json!(resource), wanted);
    let scope = &logs[0].scope_logs[0];
    assert_eq!(scope.scope.as_ref().unwrap().name, "server.app");
    let record = &scope.log_records[0];
    assert_eq!((record.time_unix_nano, record.observed_time_unix_nano), (TIME as u64 + 5, TIME as u64));
    assert_eq!((record.severity_number, &record.severity_text[..]), (13, "WARNING"));
    assert_eq!(body(record), "slow");
    assert_eq!(record.trace_id, 0x4bf9_2f35_77b3_4da6_a3ce_929d_0e0e_4736_u128.to_be_bytes());
    assert_eq!((&record.span_id[..], record.flags), (&0x00f0_67aa_0ba9_02b7_u64.to_be_bytes()[..], 1));
    let id = Event { batch: &sample.batch, index: 0 }.id().to_string();
    let wanted = json!({
        "log.record.uid": id, "log.iostream": "stdout", "gen_ai.tool.name": "read_file", "mcp.tool.call": true,
        "error.type": "timeout", "mcp.tool.duration": 1_500_001, "environment": 3, "record.log.record.uid": "own",
        "nested": { "a": [1, 2.5, true, null, "x"] }, "count": 7,
    });
    assert_eq!(json!(record_attributes(record)), wanted);
}

#[test]
fn levels_are_the_first_of_their_range() {
    for (level, number) in Level::ALL.into_iter().zip([1, 5, 9, 13, 17, 21]) {
        assert_eq!(
            (otlp::severity(level), otlp::level(number), otlp::level(number + 3)),
            (number, Some(level), Some(level))
        );
    }
    assert_eq!((otlp::level(0), otlp::level(25), otlp::level(-5)), (None, None, None));
}

#[test]
fn records_are_grouped_by_resource_and_scope_in_order() {
    let mut sample = TestBatch::for_deployment("demo", "");
    for (message, logger) in [("1", "a"), ("2", "b"), ("3", "a"), ("4", "")] {
        sample.log(Level::Info, message);
        let logger = sample.span(logger);
        sample.set(Field::LOGGER, Cell::Text(logger));
    }
    let logs = export("", &sample).resource_logs;
    assert_eq!(logs.len(), 1);
    let scopes: Vec<(String, Vec<Json>)> = logs[0]
        .scope_logs
        .iter()
        .map(|scope| {
            let name = scope.scope.as_ref().map_or(String::new(), |scope| scope.name.clone());
            (name, scope.log_records.iter().map(body).collect())
        })
        .collect();
    let wanted = [("a", vec!["1".into(), "3".into()]), ("b", vec!["2".into()]), ("", vec!["4".into()])];
    assert_eq!(scopes, wanted.map(|(name, bodies)| (name.to_owned(), bodies)));
}

#[test]
fn event_without_deployment_gets_a_service_name_and_loses_no_bytes() {
    let mut sample = TestBatch::for_deployment("", "");
    sample.row(b"caf\xe9");
    sample.text_field("trace_id", "none");
    let logs = export("", &sample).resource_logs;
    let resource = attributes(&logs[0].resource.as_ref().unwrap().attributes);
    assert_eq!(json!(resource), json!({ "service.name": "unknown_service" }));
    let record = &logs[0].scope_logs[0].log_records[0];
    assert_eq!((body(record), record.severity_number), ("caf\u{fffd}".into(), 0));
    assert_eq!((&record_attributes(record)["trace_id"], record.trace_id.len()), (&"none".into(), 0));
    let raw = record.attributes.iter().find(|pair| pair.key == "log.record.original").unwrap();
    let bytes = opentelemetry_proto::tonic::common::v1::any_value::Value::BytesValue(b"caf\xe9".to_vec());
    assert_eq!(raw.value, Some(AnyValue { value: Some(bytes) }));
    let mut sample = TestBatch::for_deployment("", "");
    sample.row(b"plain");
    let logs = export("original: true", &sample).resource_logs;
    assert_eq!(record_attributes(&logs[0].scope_logs[0].log_records[0])["log.record.original"], "plain");
}

#[test]
fn container_is_identified_by_id_or_name() {
    let id = "3f4e5d6c7b8a90123f4e5d6c7b8a90123f4e5d6c7b8a90123f4e5d6c7b8a9012";
    let mut sample = TestBatch::from(crate::base::event::Origin {
        deployment: Some("demo".to_owned()),
        container: Some(id.to_owned()),
        ..crate::base::event::Origin::default()
    });
    sample.row(b"x");
    let logs = export("resource: { service.name: mine }", &sample).resource_logs;
    let resource = attributes(&logs[0].resource.as_ref().unwrap().attributes);
    assert_eq!(
        json!(resource),
        json!({ "service.name": "mine", "container.id": id, "container.name": "demo" })
    );
}

#[test]
fn json_encoding_follows_otlp() {
    let sample = full();
    let otlp = read("{ url: 'http://a', protocol: http/json, compression: none }").unwrap();
    let body: Json =
        serde_json::from_slice(&otlp.build_body(&request(&*otlp, &sample)).unwrap().to_bytes()).unwrap();
    let record = &body["resourceLogs"][0]["scopeLogs"][0]["logRecords"][0];
    assert_eq!(record["timeUnixNano"], (TIME + 5).to_string());
    assert_eq!(record["traceId"].as_str().unwrap().to_lowercase(), "4bf92f3577b34da6a3ce929d0e0e4736");
    assert_eq!((&record["severityNumber"], &record["body"]["stringValue"]), (&13.into(), &"slow".into()));
    let duration = record["attributes"].as_array().unwrap().iter().find(|a| a["key"] == "mcp.tool.duration");
    assert_eq!(duration.unwrap()["value"]["intValue"], "1500001");
}

#[test]
fn grpc_puts_five_bytes_before_a_message() {
    let otlp = read("{ url: 'http://a:4317', protocol: grpc, compression: none }").unwrap();
    let body = otlp.build_body(&request(&*otlp, &full())).unwrap().to_bytes();
    let (head, message) = body.split_at(5);
    assert_eq!(
        (head[0], u32::from_be_bytes([head[1], head[2], head[3], head[4]]) as usize),
        (0, message.len())
    );
    assert_eq!(ExportLogsServiceRequest::decode(message).unwrap().resource_logs.len(), 1);
}

#[test]
fn dead_letter_reconstructs_the_event() {
    let (sample, otlp) = (full(), read("url: http://a").unwrap());
    let request = request(&*otlp, &sample);
    let letter: Json =
        serde_json::from_slice(&otlp.dead_letter_body(&request.iter_frames().next().unwrap())).unwrap();
    for (name, value) in [
        ("timestamp", json!("2026-01-27T16:47:30.124550673Z")),
        ("level", json!("WARN")),
        ("message", json!("slow")),
        ("deployment", json!("demo")),
        ("template", json!("tools")),
        ("stream", json!("stdout")),
        ("tool", json!("read_file")),
        ("tool_call", json!(true)),
        ("tool_error", json!("timeout")),
        ("tool_duration_ms", json!(1.500001)),
        ("logger", json!("server.app")),
        ("host", json!("node1")),
        ("count", json!(7)),
        ("trace_id", json!("4bf92f3577b34da6a3ce929d0e0e4736")),
    ] {
        assert_eq!(letter[name], value, "{name}: {letter}");
    }
}

#[test]
fn invalid_settings_fail_validation() {
    for (text, part) in [
        ("url: collector:4318", "must start with http"),
        ("{ url: 'http://a', headers: { Content-Type: x } }", "set by mcpp itself"),
        ("{ url: 'http://a', headers: { 'a b': x } }", "not a valid header name"),
        ("{ url: 'http://a', headers: { a: \"b\\nc\" } }", "a single line"),
        ("{ url: 'http://a', resource: { a: '{' } }", "not closed"),
        ("{ url: 'http://a', protocol: grpc, compression: zstd }", "Zstandard"),
    ] {
        let Err(reported) = read(text) else { panic!("{text} is good") };
        assert!(reported[0].contains(part), "{reported:?}");
    }
}

/// The span of the only event.
fn span(sample: &TestBatch) -> Span {
    let otlp = read("{ url: 'http://a', compression: none, signal: traces }").unwrap();
    assert!(otlp.accepts(&Event { batch: &sample.batch, index: 0 }));
    let body = otlp.build_body(&request(&*otlp, sample)).unwrap().to_bytes();
    let mut export = ExportTraceServiceRequest::decode(&body[..]).unwrap();
    export.resource_spans[0].scope_spans[0].spans.remove(0)
}

#[test]
fn span_follows_the_semantic_conventions() {
    let mut sample = full();
    let went = sample.span("timeout");
    sample.set(Field::TOOL_END, Cell::Text(went));
    sample.text_field("session_id", "s1");
    let found = span(&sample);
    let id = Event { batch: &sample.batch, index: 0 }.id().to_string();
    let wanted = json!({
        "mcp.method.name": "tools/call", "gen_ai.operation.name": "execute_tool", "gen_ai.tool.name": "read_file",
        "mcp.session.id": "s1", "error.type": "timeout", "log.record.uid": id,
    });
    assert_eq!(json!(attributes(&found.attributes)), wanted);
    assert_eq!((found.name.as_str(), found.kind), ("tools/call read_file", 2));
    let end = TIME as u64 + 5;
    assert_eq!((found.start_time_unix_nano, found.end_time_unix_nano), (end - 1_500_001, end));
    assert_eq!(found.status, Some(Status { message: "slow".to_owned(), code: 2 }));
    // The line has its own trace id.
    assert_eq!(found.trace_id, 0x4bf9_2f35_77b3_4da6_a3ce_929d_0e0e_4736_u128.to_be_bytes());
    assert_eq!(found.parent_span_id, 0x00f0_67aa_0ba9_02b7_u64.to_be_bytes());
}

#[test]
fn only_finished_calls_with_a_time_become_spans() {
    let traces = read("{ url: 'http://a', signal: traces }").unwrap();
    let takes = |sample: &TestBatch| traces.accepts(&Event { batch: &sample.batch, index: 0 });
    let mut sample = TestBatch::for_deployment("demo", "");
    sample.log(Level::Info, "x");
    sample.tool("a", true, None, None);
    assert!(!takes(&sample), "it has begun");
    let ok = sample.span("ok");
    sample.set(Field::TOOL_END, Cell::Text(ok));
    assert!(takes(&sample));
    let found = span(&sample);
    assert_eq!((found.start_time_unix_nano, found.status), (found.end_time_unix_nano, None));
    sample.batch.rows[0].engine_time = crate::base::event::NO_TIME;
    assert!(!takes(&sample), "the time is unknown");
}
