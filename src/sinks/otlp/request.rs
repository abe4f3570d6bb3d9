//! Assembles requests by copying encoded frames, and decodes frames for dead letters.
//!
//! * A frame's header is the length-prefixed resource followed by the scope; its body is one encoded `LogRecord` or
//!   `Span`. `ExportLogsServiceRequest` and `ExportTraceServiceRequest` use the same tags for them.
//! * Records with the same resource and scope are grouped, in arrival order.

use std::borrow::Cow;
use std::collections::HashMap;

use opentelemetry_proto::tonic::common::v1::InstrumentationScope;
use opentelemetry_proto::tonic::logs::v1::LogRecord;
use opentelemetry_proto::tonic::resource::v1::Resource;
use prost::Message as _;
use serde_json::{Map, Value as Json};

use crate::event::field::KNOWN;
use crate::event::{Field, time};
use crate::net::otlp::{self, to_hex};
use crate::output::network_sink::{Request, RequestFrame};

use super::record;
use super::trace_span::TraceSpan;

/// Appends a frame header.
pub fn write_header(resource: &Resource, scope: Option<&InstrumentationScope>, out: &mut Vec<u8>) {
    out.extend_from_slice(&(resource.encoded_len() as u32).to_le_bytes());
    append(resource, out);
    if let Some(scope) = scope {
        append(scope, out);
    }
}

/// Appends a message.
fn append(message: &impl prost::Message, out: &mut Vec<u8>) {
    message.encode(out).expect("writing to a Vec cannot fail");
}

/// Appends a frame body.
pub fn write_body(body: &impl prost::Message, out: &mut Vec<u8>) {
    append(body, out);
}

/// Splits a frame header into resource and scope.
fn split_header(header: &[u8]) -> Option<(&[u8], &[u8])> {
    let (length, rest) = header.split_first_chunk()?;
    rest.split_at_checked(u32::from_le_bytes(*length) as usize)
}

/// A scope and its records.
type ScopeLogs<'a> = (&'a [u8], Vec<&'a [u8]>);

/// A resource and its scopes.
type ResourceLogs<'a> = (&'a [u8], Vec<ScopeLogs<'a>>);

/// The records of a request by resource and scope, in order of first appearance.
fn group_records(request: &Request) -> Result<Vec<ResourceLogs<'_>>, String> {
    let mut found: Vec<ResourceLogs<'_>> = Vec::new();
    let mut index_by_header: HashMap<&[u8], (usize, usize)> = HashMap::new();
    let mut resources: HashMap<&[u8], usize> = HashMap::new();
    for piece in request.iter_frames() {
        if let Some(&(resource, scope)) = index_by_header.get(piece.header) {
            found[resource].1[scope].1.push(piece.body);
            continue;
        }
        let (resource, scope) = split_header(piece.header).ok_or("cannot decode the frame header")?;
        let at = *resources.entry(resource).or_insert_with(|| {
            found.push((resource, Vec::new()));
            found.len() - 1
        });
        found[at].1.push((scope, vec![piece.body]));
        index_by_header.insert(piece.header, (at, found[at].1.len() - 1));
    }
    Ok(found)
}

/// Encodes a request as uncompressed protobuf.
pub fn protobuf(request: &Request) -> Result<Vec<u8>, String> {
    let mut out = Vec::with_capacity(request.size() + 64);
    let (mut logs, mut records) = (Vec::new(), Vec::new());
    for (resource, scopes) in group_records(request)? {
        logs.clear();
        write_bytes_field(0x0a, resource, &mut logs);
        for (scope, bodies) in scopes {
            records.clear();
            if !scope.is_empty() {
                write_bytes_field(0x0a, scope, &mut records);
            }
            for body in bodies {
                write_bytes_field(0x12, body, &mut records);
            }
            write_bytes_field(0x12, &records, &mut logs);
        }
        write_bytes_field(0x0a, &logs, &mut out);
    }
    Ok(out)
}

/// Appends a length-delimited protobuf field.
fn write_bytes_field(tag: u8, bytes: &[u8], out: &mut Vec<u8>) {
    out.push(tag);
    prost::encoding::encode_varint(bytes.len() as u64, out);
    out.extend_from_slice(bytes);
}

/// Converts a protobuf message to OTLP JSON.
pub fn json<M: prost::Message + Default + serde::Serialize>(message: &[u8]) -> Result<Vec<u8>, String> {
    let read = M::decode(message).map_err(|error| error.to_string())?;
    serde_json::to_vec(&read).map_err(|error| error.to_string())
}

/// Maps an OpenTelemetry name to its key in the `mcpp logs` export.
fn export_key(name: &str) -> &str {
    let known = KNOWN.iter().find(|known| known.otlp == name && !known.json.is_empty());
    known.map_or(name, |known| known.json)
}

/// Renders a span frame as JSON for a dead letter, using the export's keys.
pub fn span_dead_letter_json<'a>(piece: &RequestFrame<'a>) -> Cow<'a, [u8]> {
    let resource = split_header(piece.header).and_then(|(resource, _)| Resource::decode(resource).ok());
    let Some((resource, span)) = resource.zip(TraceSpan::decode(piece.body).ok()) else {
        return Cow::Borrowed(b"{}");
    };
    let mut event = Map::new();
    let at = i64::try_from(span.end_time_unix_nano).unwrap_or(0);
    event.insert("timestamp".to_owned(), time::to_rfc3339(at).into());
    event.insert("message".to_owned(), span.status.map_or(span.name, |status| status.message).into());
    for (name, value) in record::members(&resource.attributes).chain(record::members(&span.attributes)) {
        event.entry(export_key(&name)).or_insert(value);
    }
    let took = span.end_time_unix_nano.saturating_sub(span.start_time_unix_nano);
    event.insert("tool_duration_ms".to_owned(), (took as f64 / 1e6).into());
    event.insert("trace_id".to_owned(), to_hex(&span.trace_id).into());
    event.insert("span_id".to_owned(), to_hex(&span.span_id).into());
    Cow::Owned(Json::Object(event).to_string().into_bytes())
}

/// Renders a log record frame as JSON for a dead letter, using the export's keys.
pub fn log_dead_letter_json<'a>(piece: &RequestFrame<'a>) -> Cow<'a, [u8]> {
    let parts = split_header(piece.header).and_then(|(resource, scope)| {
        let resource = Resource::decode(resource).ok()?;
        Some((resource, InstrumentationScope::decode(scope).ok()?, LogRecord::decode(piece.body).ok()?))
    });
    let Some((resource, scope, record)) = parts else { return Cow::Borrowed(b"{}") };
    let mut event = Map::new();
    let mut set = |name: &str, value: Json| {
        event.entry(export_key(name)).or_insert(value);
    };
    if let Ok(at @ 1..) = i64::try_from(record.time_unix_nano) {
        set("time_unix_nano", time::to_rfc3339(at).into());
    }
    if let Some(level) = otlp::level(record.severity_number) {
        set("severity_number", level.as_str().into());
    }
    set("body", record.body.as_ref().map_or_else(|| "".into(), record::to_json));
    for (name, value) in record::members(&resource.attributes) {
        // Skip the placeholder service name.
        if value != "unknown_service" {
            set(&name, value);
        }
    }
    if !scope.name.is_empty() {
        set("scope.name", scope.name.into());
    }
    let duration = Field::TOOL_DURATION.known().map_or("", |known| known.otlp);
    for (name, value) in record::members(&record.attributes) {
        match value.as_i64().filter(|_| name == duration) {
            // The export uses milliseconds.
            Some(nanos) => set(&name, (nanos as f64 / 1e6).into()),
            None => set(&name, value),
        }
    }
    for (name, bytes) in [("trace_id", &record.trace_id), ("span_id", &record.span_id)] {
        if !bytes.is_empty() {
            set(name, to_hex(bytes).into());
        }
    }
    Cow::Owned(Json::Object(event).to_string().into_bytes())
}
