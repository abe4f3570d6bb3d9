//! Reads spans printed as JSON: Python's and JavaScript's console exporters, Go's `stdouttrace`, and OTLP requests.

use serde_json::Value;

use super::super::observation::Observations;
use super::super::record::RecordView;
use super::{SpanView, observe};
use crate::base::event::time::parse_rfc3339;
use crate::base::lexer::literals;

/// The bit of an OTLP span's flags that marks its parent as a span of another process.
const PARENT_IS_REMOTE: u64 = 0x200;

/// Looks for spans in a record that mentions a tool.
pub fn spans(record: &RecordView<'_>, found: &mut Observations<'_>) -> bool {
    let mut plain = Vec::new();
    let raw = record.batch.text.plain(record.row.raw, &mut plain);
    let is_span = |text: &[u8]| {
        literals::find(text, b"tart").is_some()
            && [
                "\"start_time\"",
                "\"StartTime\"",
                "\"startTimeUnixNano\"",
                "\"startTime\"",
                "\"start_time_unix_nano\"",
            ]
            .iter()
            .any(|key| literals::find(text, key.as_bytes()).is_some())
    };
    let text = if is_span(record.text) { record.text } else { raw };
    if !is_span(text) {
        return false;
    }
    let Some(at) = memchr::memchr(b'{', text) else { return false };
    let mut documents = serde_json::Deserializer::from_slice(&text[at..]).into_iter::<Value>();
    let Some(Ok(document)) = documents.next() else { return false };
    walk(&document, "", found);
    true
}

fn walk(value: &Value, service: &str, found: &mut Observations<'_>) {
    let own = attribute(member(value, &["resource"]), &["service.name"]);
    let service = if own.is_empty() { service } else { &own };
    match member(value, &["resourceSpans", "scopeSpans", "spans", "resource_spans", "scope_spans"]) {
        Value::Array(list) => list.iter().for_each(|value| walk(value, service, found)),
        _ => span(value, service, found),
    }
}

fn span(span: &Value, service: &str, found: &mut Observations<'_>) {
    let start =
        time(span, &["start_time", "StartTime", "startTimeUnixNano", "start_time_unix_nano", "startTime"]);
    let end = time(span, &["end_time", "EndTime", "endTimeUnixNano", "end_time_unix_nano", "endTime"]);
    let ids = ["context", "SpanContext"].iter().find_map(|key| span.get(key)).unwrap_or(span);
    let parent = member(span, &["Parent", "parent", "parentSpanContext"]);
    let parent_id = match text(parent, &["SpanID", "span_id", "spanId"]) {
        "" => text(span, &["parent_id", "parentSpanId", "parentId", "parent_span_id"]),
        id => id,
    };
    let status = member(span, &["status", "Status"]);
    // JavaScript's console exporter, which writes `id`, counts the kinds from 0.
    let client = if span.get("id").is_some() { 2 } else { 3 };
    let read = SpanView {
        service,
        name: text(span, &["name", "Name"]),
        trace_id: text(ids, &["trace_id", "TraceID", "traceId"]),
        span_id: text(ids, &["span_id", "SpanID", "spanId", "id"]),
        parent_id,
        has_remote_parent: member(parent, &["Remote", "isRemote"]) == true
            || span["flags"].as_u64().is_some_and(|flags| flags & PARENT_IS_REMOTE != 0),
        is_client: is_variant(member(span, &["kind", "SpanKind"]), client, "CLIENT"),
        duration: start.zip(end).and_then(|(start, end)| end.checked_sub(start)),
        has_error_status: is_variant(member(status, &["status_code", "Code", "code"]), 2, "ERROR"),
        description: text(status, &["description", "Description", "message"]),
        attribute: &|names| attribute(span, names),
    };
    observe(&read, found);
}

fn member<'a>(value: &'a Value, keys: &[&str]) -> &'a Value {
    keys.iter().find_map(|key| value.get(key)).unwrap_or(&Value::Null)
}

fn text<'a>(value: &'a Value, keys: &[&str]) -> &'a str {
    member(value, keys).as_str().unwrap_or_default()
}

/// Looks up an attribute in an object or in a list of `{key, value}`.
fn attribute(span: &Value, names: &[&str]) -> String {
    let Some(attributes) = ["attributes", "Attributes"].iter().find_map(|key| span.get(key)) else {
        return String::new();
    };
    let as_text = |value: &Value| {
        let keys = ["stringValue", "Value", "string_value", "intValue", "int_value"];
        match keys.iter().find_map(|key| value.get(key)).unwrap_or(value) {
            Value::String(text) => Some(text.clone()),
            Value::Number(number) => Some(number.to_string()),
            _ => None,
        }
    };
    for name in names {
        let found = match attributes {
            Value::Object(map) => map.get(*name).and_then(as_text),
            Value::Array(list) => list
                .iter()
                .find(|entry| text(entry, &["key", "Key"]) == *name)
                .and_then(|entry| entry.get("value").or_else(|| entry.get("Value")))
                .and_then(as_text),
            _ => None,
        };
        if let Some(found) = found {
            return found;
        }
    }
    String::new()
}

fn time(span: &Value, keys: &[&str]) -> Option<i64> {
    match keys.iter().find_map(|key| span.get(key))? {
        Value::String(text) => text.parse().ok().or_else(|| parse_rfc3339(text.as_bytes())),
        Value::Number(n) => n.as_i64().filter(|n| *n > 1_000_000_000_000_000_000),
        // JavaScript: [seconds, nanoseconds].
        Value::Array(parts) => {
            parts.first()?.as_i64()?.checked_mul(1_000_000_000)?.checked_add(parts.get(1)?.as_i64()?)
        }
        _ => None,
    }
}

/// Whether an enum has this OTLP number or ends with this name: `ERROR`, `Error`, `STATUS_CODE_ERROR`.
fn is_variant(value: &Value, number: i64, name: &str) -> bool {
    match value {
        Value::String(text) => text.to_ascii_uppercase().ends_with(name),
        other => other.as_i64() == Some(number),
    }
}
