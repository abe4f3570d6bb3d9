//! Assembles requests by copying encoded frames, and decodes frames for dead letters.
//!
//! * A frame's header is the length-prefixed resource followed by the scope; its body is one encoded `LogRecord` or
//!   `Span`. `ExportLogsServiceRequest` and `ExportTraceServiceRequest` use the same tags for them. Resource and scope
//!   may each begin with a `schema_url`, which OTLP has beside them.
//! * Records with the same resource and scope are grouped, in arrival order. For Loki, the order comes first.

use std::borrow::Cow;

use opentelemetry_proto::tonic::common::v1::InstrumentationScope;
use opentelemetry_proto::tonic::logs::v1::LogRecord;
use opentelemetry_proto::tonic::resource::v1::Resource;
use opentelemetry_proto::tonic::trace::v1::Span;
use prost::Message as _;
use rustc_hash::FxHashMap;
use serde_json::{Map, Value as Json};

use crate::base::event::field::KNOWN;
use crate::base::event::{Field, time};
use crate::base::net::otlp;
use crate::base::sorting::SharedSort as _;
use crate::pipeline::sinks::loki::push_streams::Push;
use crate::pipeline::sinks::shared::network_sink::{Request, RequestFrame};
use crate::pipeline::sinks::shared::protobuf::{begin_field, field_len, write_field};

use super::record;

/// Appends the first part of a frame header: the resource that `write` encodes, after its length.
pub fn write_resource(out: &mut Vec<u8>, write: impl FnOnce(&mut Vec<u8>)) {
    out.extend_from_slice(&[0; 4]);
    let start = out.len();
    write(out);
    let length = (out.len() - start) as u32;
    out[start - 4..start].copy_from_slice(&length.to_le_bytes());
}

/// Appends the second part: an `InstrumentationScope` with this name, unless it is empty.
pub fn write_scope(name: &[u8], out: &mut Vec<u8>) {
    if !name.is_empty() {
        write_field(0x0a, name, out);
    }
}

/// A field that neither `Resource` nor `InstrumentationScope` has, so that their decoders skip it.
const SCHEMA_URL_TAG: u8 = 0x7a;

/// Begins a resource or a scope with its `schema_url`, unless that is empty.
pub fn write_schema_url(url: &[u8], out: &mut Vec<u8>) {
    if !url.is_empty() {
        write_field(SCHEMA_URL_TAG, url, out);
    }
}

/// Splits a resource or a scope into its `schema_url` and its message.
fn split_schema_url(part: &[u8]) -> (&[u8], &[u8]) {
    let split = |mut rest| {
        let length = prost::encoding::decode_varint(&mut rest).ok()?;
        <[u8]>::split_at_checked(rest, usize::try_from(length).ok()?)
    };
    part.strip_prefix(&[SCHEMA_URL_TAG]).and_then(split).unwrap_or((&[], part))
}

/// Appends a message.
pub fn append(message: &impl prost::Message, out: &mut Vec<u8>) {
    message.encode(out).expect("writing to a Vec cannot fail");
}

/// Splits a frame header into resource and scope.
pub(super) fn split_header(header: &[u8]) -> Option<(&[u8], &[u8])> {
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
    let mut index_by_header: FxHashMap<&[u8], (usize, usize)> = FxHashMap::default();
    let mut resources: FxHashMap<&[u8], usize> = FxHashMap::default();
    // Consecutive frames usually have the same header, which is faster to compare than to hash.
    let mut last: Option<(&[u8], (usize, usize))> = None;
    for piece in request.iter_frames() {
        last = last.filter(|(header, _)| *header == piece.header);
        last = last.or_else(|| Some((piece.header, *index_by_header.get(piece.header)?)));
        if let Some((_, (resource, scope))) = last {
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

/// The records in the order of a push to Loki. Only neighbours share a resource or a scope.
fn group_neighbours<'a>(request: &'a Request, push: &Push<'_>) -> Result<Vec<ResourceLogs<'a>>, String> {
    let (frames, mut entries) = (Vec::from_iter(request.iter_frames()), Vec::from_iter(push.entries()));
    if push.is_wide {
        entries.shared_sort_by_key(|entry| entry.time);
    }

    let mut found: Vec<ResourceLogs<'_>> = Vec::new();
    for frame in entries.into_iter().map(|entry| frames[entry.index]) {
        let (resource, scope) = split_header(frame.header).ok_or("cannot decode the frame header")?;
        match found.last_mut().filter(|(last, _)| *last == resource) {
            None => found.push((resource, vec![(scope, vec![frame.body])])),
            Some((_, scopes)) => match scopes.last_mut().filter(|(last, _)| *last == scope) {
                None => scopes.push((scope, vec![frame.body])),
                Some((_, bodies)) => bodies.push(frame.body),
            },
        }
    }
    Ok(found)
}

/// Encodes a request as uncompressed protobuf. `push` is set for Loki.
pub fn protobuf(request: &Request, push: Option<&Push<'_>>) -> Result<Vec<u8>, String> {
    let groups = push.map_or_else(|| group_records(request), |push| group_neighbours(request, push))?;
    let optional_len = |field: &[u8]| if field.is_empty() { 0 } else { field_len(field.len()) };
    let write_optional = |tag, field: &[u8], out: &mut Vec<u8>| {
        if !field.is_empty() {
            write_field(tag, field, out);
        }
    };
    let scope_len = |(scope, bodies): &ScopeLogs<'_>| {
        let (schema_url, scope) = split_schema_url(scope);
        bodies.iter().map(|body| field_len(body.len())).sum::<usize>()
            + optional_len(scope)
            + optional_len(schema_url)
    };

    let mut out = Vec::with_capacity(request.size() + 64);
    for (resource, scopes) in groups {
        let (schema_url, resource) = split_schema_url(resource);
        let length: usize = scopes.iter().map(|logs| field_len(scope_len(logs))).sum();
        begin_field(0x0a, field_len(resource.len()) + length + optional_len(schema_url), &mut out);
        write_field(0x0a, resource, &mut out);
        for logs @ (scope, bodies) in &scopes {
            let (schema_url, scope) = split_schema_url(scope);
            begin_field(0x12, scope_len(logs), &mut out);
            write_optional(0x0a, scope, &mut out);
            bodies.iter().for_each(|body| write_field(0x12, body, &mut out));
            write_optional(0x1a, schema_url, &mut out);
        }
        write_optional(0x1a, schema_url, &mut out);
    }
    Ok(out)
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
    let Some((resource, span)) = resource.zip(Span::decode(piece.body).ok()) else {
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
    event.insert("trace_id".to_owned(), hex::encode(&span.trace_id).into());
    event.insert("span_id".to_owned(), hex::encode(&span.span_id).into());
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
            set(name, hex::encode(bytes).into());
        }
    }
    Cow::Owned(Json::Object(event).to_string().into_bytes())
}
