use opentelemetry_proto::tonic::collector::logs::v1::ExportLogsServiceRequest;
use opentelemetry_proto::tonic::collector::trace::v1::ExportTraceServiceRequest;
use proptest::prelude::*;
use prost::Message as _;
use serde_json::{Value as Json, json};

use super::*;
use crate::base::event::{Batch, Buffer, Text};
use crate::pipeline::sources::shared::Decoder;

const TRACES: &[u8] = include_bytes!("../../../../fixtures/otlp/python-sdk2-traces.pb");
const LOGS: &[u8] = include_bytes!("../../../../fixtures/otlp/python-sdk2-logs.pb");
const JSON_TRACES: &[u8] = include_bytes!("../../../../fixtures/otlp/typescript-sdk2-traces.json");

fn from_protobuf(body: &[u8], signal: Signal) -> Result<BodyLines, RequestError> {
    request::to_lines(WireValue::from_protobuf(body), signal, 1 << 20)
}

fn from_json(body: &[u8], signal: Signal) -> Result<BodyLines, RequestError> {
    request::to_lines(WireValue::from_json(body)?, signal, 1 << 20)
}

/// Decodes each piece of text as a batch of one partition.
fn decode<'a>(pieces: impl IntoIterator<Item = &'a [u8]>) -> Vec<Batch> {
    let (partition, _) = ExportProtocol { listen: String::new() }.partition(0, &Arc::default());
    let (partition, mut state) = (Arc::new(partition), Decoder::start(&decoder::OtlpDecoder::default()));
    let to_batch = |piece: &[u8]| {
        let mut batch =
            Batch::new(partition.clone(), Text::new(Buffer { bytes: piece.to_vec(), lease: None }));
        batch.read_at = 7;
        Decoder::decode(&decoder::OtlpDecoder::default(), &mut state, &mut batch, 0);
        batch
    };
    pieces.into_iter().map(to_batch).collect()
}

/// The events of a request, as NDJSON has them.
fn events(lines: &BodyLines) -> Vec<Json> {
    let batch = &decode([&lines.text[..]])[0];
    let to_json = |index| {
        let mut line = Vec::new();
        crate::base::text::ndjson::encode(&crate::base::event::Event { batch, index }, None, &mut line);
        serde_json::from_slice(&line).unwrap()
    };
    batch.alive().map(to_json).collect()
}

fn span_request(span: &Json) -> Vec<u8> {
    json!({ "resourceSpans": [{ "scopeSpans": [{ "spans": [span] }] }] }).to_string().into_bytes()
}

fn log_request(record: &Json) -> Vec<u8> {
    json!({ "resourceLogs": [{ "scopeLogs": [{ "logRecords": [record] }] }] }).to_string().into_bytes()
}

#[test]
fn both_encodings_of_a_request_give_the_same_lines() {
    let json = serde_json::to_vec_pretty(&ExportTraceServiceRequest::decode(TRACES).unwrap()).unwrap();
    assert_eq!(from_json(&json, Signal::Traces), from_protobuf(TRACES, Signal::Traces));
    let json = serde_json::to_vec(&ExportLogsServiceRequest::decode(LOGS).unwrap()).unwrap();
    assert_eq!(from_json(&json, Signal::Logs), from_protobuf(LOGS, Signal::Logs));
    assert_eq!(from_json(&json, Signal::Logs).unwrap().count, 5);
}

#[test]
fn span_becomes_an_event_in_every_json_spelling() {
    let canonical = json!({
        "traceId": "5b8efff798038103d269b633813fc60c", "spanId": "eee19b7ec3c1b174", "parentSpanId": "00000000000000ff",
        "name": "a \"b\"", "kind": 2, "flags": 768, "startTimeUnixNano": "1000000000", "endTimeUnixNano": "1001500000",
        "status": { "code": 2, "message": "no stock" },
        "attributes": [{ "key": "n", "value": { "intValue": "-7" } }],
        "events": [{ "name": "exception" }],
    });
    let other = json!({
        "trace_id": "5B8EFFF798038103D269B633813FC60C", "span_id": "7uGbfsPBsXQ=", "parent_span_id": "AAAAAAAAAP8",
        "name": "a \"b\"", "kind": "SPAN_KIND_SERVER", "flags": "768", "start_time_unix_nano": 1e9,
        "end_time_unix_nano": 1_001_500_000, "status": { "code": "STATUS_CODE_ERROR", "message": "no stock" },
        "attributes": [{ "key": "n", "value": { "later": [1], "stringValue": null, "int_value": -7 } }],
        "events": [{ "name": "exception", "attributes": null }], "links": null, "later": { "name": 1 },
    });
    let lines = from_json(&span_request(&canonical), Signal::Traces).unwrap();
    assert_eq!(from_json(&span_request(&other), Signal::Traces).unwrap(), lines);
    let event = json!({
        "timestamp": "1970-01-01T00:00:01.001500000Z", "level": "ERROR", "message": "a \"b\"",
        "deployment": "unknown_service", "event.kind": "span", "n": -7,
        "trace_id": "5b8efff798038103d269b633813fc60c", "span_id": "eee19b7ec3c1b174",
        "parent_span_id": "00000000000000ff", "span.remote_parent": true, "span.kind": "server", "duration_ms": 1.5,
        "span.status": "error", "span.status_message": "no stock", "span.events": [{ "name": "exception" }],
    });
    assert_eq!(events(&lines), [event]);
}

#[test]
fn log_record_keeps_its_level_time_and_types() {
    let pair = |key: &str, value: Json| json!({ "key": key, "value": value });
    let list =
        json!({ "values": [{ "boolValue": true }, {}, { "doubleValue": "NaN" }, { "bytesValue": "/w==" }] });
    let record = json!({
        "observedTimeUnixNano": "2000000000", "severityNumber": "SEVERITY_NUMBER_WARN3", "spanId": "0000000000000000",
        "body": { "kvlistValue": { "values": [pair("a\n", json!({ "doubleValue": 0.5 }))] } },
        "attributes": [pair("list", json!({ "arrayValue": list })), pair("none", json!({}))],
    });
    let event = json!({
        "timestamp": "1970-01-01T00:00:02.000000000Z", "level": "WARN", "message": "{\"a\\n\":0.5}",
        "deployment": "unknown_service", "list": [true, null, "NaN", "/w=="],
    });
    assert_eq!(events(&from_json(&log_request(&record), Signal::Logs).unwrap()), [event]);
    let bare =
        &events(&from_json(&log_request(&json!({ "severityText": "fatal" })), Signal::Logs).unwrap())[0];
    assert_eq!([&bare["timestamp"], &bare["level"]], ["1970-01-01T00:00:00.000000007Z", "FATAL"]);
}

#[test]
fn resource_is_the_origin_in_later_batches_too() {
    let group = |attributes: &[(&str, &str)]| {
        let pair = |(key, value): &(&str, &str)| json!({ "key": key, "value": { "stringValue": value } });
        let attributes: Vec<Json> = attributes.iter().map(pair).collect();
        json!({ "scopeLogs": [{ "logRecords": [{}, {}] }], "resource": { "attributes": attributes } })
    };
    let long = "x".repeat(2000);
    let groups = [
        group(&[("service.name", "shop"), ("container.id", "c0ffee"), ("host.name", "h"), ("long", &long)]),
        group(&[("service.name", "stock")]),
    ];
    let lines = from_json(json!({ "resourceLogs": groups }).to_string().as_bytes(), Signal::Logs).unwrap();
    let batches = decode(lines.text.split_inclusive(|byte| *byte == b'\n'));
    let rows = || batches.iter().flat_map(|batch| batch.rows.iter().map(move |row| (batch, row)));
    let origins: Vec<_> = rows().map(|(batch, row)| &batch.origin(row).origin).collect();
    let names: Vec<_> = origins.iter().flat_map(|origin| &origin.deployment).collect();
    assert_eq!(names, ["shop", "shop", "stock", "stock"]);
    assert_eq!(origins[1].container.as_deref(), Some("c0ffee"));
    assert_eq!(origins[1].labels, [("host.name".to_owned(), "h".to_owned()), ("long".to_owned(), long)]);
    let ids: std::collections::BTreeSet<_> =
        rows().map(|(batch, row)| crate::base::event::EventId::from_row(batch, row)).collect();
    assert_eq!(ids.len(), 4, "equal records have different ids");
}

#[test]
fn oversized_resource_keeps_its_records_and_counts_what_it_loses() {
    let pair = |n: usize| json!({ "key": format!("k{n}"), "value": { "stringValue": "v" } });
    let resource = json!({ "attributes": Vec::from_iter((0..1030).map(pair)) });
    let request =
        json!({ "resourceLogs": [{ "scopeLogs": [{ "logRecords": [{}] }], "resource": resource }] });
    let lines = from_json(request.to_string().as_bytes(), Signal::Logs).unwrap();

    let batch = &decode([&lines.text[..]])[0];
    let labels = &batch.origin(&batch.rows[batch.alive().next().unwrap()]).origin.labels;
    assert_eq!(labels.len(), 1025);
    assert!(labels.contains(&("mcpp.dropped_attributes".to_owned(), "6".to_owned())), "{labels:?}");
}

#[test]
fn errors_name_the_field() {
    let error = |body: &[u8]| from_json(body, Signal::Traces).unwrap_err().to_string();
    assert_eq!(error(b"{\"resourceSpans\":["), "the body is not a complete JSON object");
    assert_eq!(error(b"{\"resourceSpans\":{}}"), "resourceSpans is not a list");
    assert_eq!(error(b"{\"resourceSpans\":[{},1]}"), "resourceSpans[1] is not an object");
    for (span, text) in [
        (json!({ "spanId": "abcd" }), "spanId is not an id of 8 bytes"),
        (json!({ "name": 1 }), "name is not a string"),
        (json!({ "endTimeUnixNano": "soon" }), "endTimeUnixNano is not an integer"),
    ] {
        assert_eq!(error(&span_request(&span)), format!("resourceSpans[0].scopeSpans[0].spans[0].{text}"));
    }
    let deep = (0..30).fold(json!({}), |inner, _| json!({ "arrayValue": { "values": [inner] } }));
    let error = from_json(&log_request(&json!({ "body": deep })), Signal::Logs).unwrap_err();
    assert!(error.to_string().ends_with("at most 24 levels"), "{error}");
}

#[test]
fn small_request_cannot_expand_beyond_the_limit() {
    // 16,000 empty records of two bytes each.
    let body = [&[0x0a, 0x84, 0xfa, 0x01, 0x12, 0x80, 0xfa, 0x01][..], &[0x12, 0].repeat(16_000)].concat();
    assert_eq!(from_protobuf(&body, Signal::Logs).unwrap().count, 16_000);
    let limited = request::to_lines(WireValue::from_protobuf(&body), Signal::Logs, 4 * body.len());
    assert_eq!(limited, Err(RequestError::TooLarge));
}

proptest! {
    #![proptest_config(crate::base::lexer::seeded())]

    #[test]
    fn damaged_request_is_refused_or_gives_valid_events(
        sample in 0..3usize,
        changes in prop::collection::vec(any::<(prop::sample::Index, u8)>(), 1..4),
    ) {
        let mut body = [TRACES, LOGS, JSON_TRACES][sample].to_vec();
        for (at, byte) in changes {
            *at.get_mut(&mut body) = byte;
        }
        let lines = match sample {
            0 => from_protobuf(&body, Signal::Traces),
            1 => from_protobuf(&body, Signal::Logs),
            _ => from_json(&body, Signal::Traces),
        };
        prop_assert!(lines.is_ok() || sample != 0 || ExportTraceServiceRequest::decode(&body[..]).is_err() || is_id_error(&lines));
        if let Ok(lines) = lines {
            prop_assert_eq!(events(&lines).len() as u64, lines.count);
        }
    }
}

/// Whether an id has the wrong length, which the generated types do not check.
fn is_id_error(result: &Result<BodyLines, RequestError>) -> bool {
    matches!(result, Err(RequestError::Malformed { expected, .. }) if expected.starts_with("an id"))
}
