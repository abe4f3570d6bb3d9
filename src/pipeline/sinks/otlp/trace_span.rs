//! Maps tool calls to spans, following OpenTelemetry's semantic conventions for MCP.
//!
//! * Each call becomes one span, built from the event that ends it; other events produce none.
//! * The span ends at that event's time and starts one duration earlier. An unknown duration counts as zero.
//! * All ids derive from the event, so a resent call is the same span.

use opentelemetry_proto::tonic::common::v1::{InstrumentationScope, KeyValue};
use opentelemetry_proto::tonic::resource::v1::Resource;
use serde::{Serialize, Serializer};
use xxhash_rust::xxh3::{xxh3_64, xxh3_128};

use crate::base::event::{Event, Field, NO_TIME, Nanos, RowFlags, Value};
use crate::base::net::otlp::otlp_name;
use crate::base::text::event_fields;
use crate::base::text::template::write_value;

use super::record::{SPAN_ID, TRACE_ID, attribute, parse_hex, text, text_of};

/// Record fields that hold a call's MCP session id.
const SESSION: [&str; 7] = [
    "mcp.session.id",
    "mcp_session_id",
    "mcp-session-id",
    "mcpSessionId",
    "session.id",
    "session_id",
    "sessionId",
];

/// `SPAN_KIND_SERVER`
const SERVER: i32 = 2;

/// `STATUS_CODE_ERROR`
const ERROR: i32 = 2;

/// Maximum characters of an error message.
const MAX_ERROR_CHARS: usize = 1000;

/// The subset of `opentelemetry.proto.trace.v1.Span` used here. The generated type would write every unset field
/// to JSON.
#[derive(Clone, PartialEq, prost::Message, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct TraceSpan {
    /// Sixteen bytes.
    #[prost(bytes = "vec", tag = "1")]
    #[serde(serialize_with = "digits")]
    pub trace_id: Vec<u8>,
    /// Eight bytes.
    #[prost(bytes = "vec", tag = "2")]
    #[serde(serialize_with = "digits")]
    pub span_id: Vec<u8>,
    /// Eight bytes, or empty.
    #[prost(bytes = "vec", tag = "4")]
    #[serde(serialize_with = "digits", skip_serializing_if = "Vec::is_empty")]
    pub parent_span_id: Vec<u8>,
    /// `tools/call NAME`
    #[prost(string, tag = "5")]
    pub name: String,
    /// The span kind.
    #[prost(int32, tag = "6")]
    pub kind: i32,
    /// Start time.
    #[prost(fixed64, tag = "7")]
    #[serde(serialize_with = "decimal")]
    pub start_time_unix_nano: u64,
    /// End time.
    #[prost(fixed64, tag = "8")]
    #[serde(serialize_with = "decimal")]
    pub end_time_unix_nano: u64,
    /// Span attributes.
    #[prost(message, repeated, tag = "9")]
    pub attributes: Vec<KeyValue>,
    /// Set only if the call is known to have failed.
    #[prost(message, optional, tag = "15")]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub status: Option<SpanStatus>,
}

/// `opentelemetry.proto.trace.v1.Status`
#[derive(Clone, PartialEq, prost::Message, Serialize)]
pub struct SpanStatus {
    /// The error message.
    #[prost(string, tag = "2")]
    pub message: String,
    /// [`ERROR`]
    #[prost(int32, tag = "3")]
    pub code: i32,
}

/// `opentelemetry.proto.collector.trace.v1.ExportTraceServiceRequest`
#[derive(Clone, PartialEq, prost::Message, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct TraceExport {
    /// Spans grouped by resource.
    #[prost(message, repeated, tag = "1")]
    pub resource_spans: Vec<ResourceSpans>,
}

/// `opentelemetry.proto.trace.v1.ResourceSpans`
#[derive(Clone, PartialEq, prost::Message, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct ResourceSpans {
    /// The resource that the spans belong to.
    #[prost(message, optional, tag = "1")]
    pub resource: Option<Resource>,
    /// Spans grouped by scope.
    #[prost(message, repeated, tag = "2")]
    pub scope_spans: Vec<ScopeSpans>,
}

/// `opentelemetry.proto.trace.v1.ScopeSpans`
#[derive(Clone, PartialEq, prost::Message, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct ScopeSpans {
    /// The instrumentation scope.
    #[prost(message, optional, tag = "1")]
    pub scope: Option<InstrumentationScope>,
    /// The spans.
    #[prost(message, repeated, tag = "2")]
    pub spans: Vec<TraceSpan>,
}

fn digits<S: Serializer>(bytes: &[u8], to: S) -> Result<S::Ok, S::Error> {
    to.serialize_str(&hex::encode(bytes))
}

fn decimal<S: Serializer>(number: &u64, to: S) -> Result<S::Ok, S::Error> {
    to.serialize_str(&number.to_string())
}

/// The instrumentation scope of all spans: mcpp itself.
pub fn scope() -> InstrumentationScope {
    let version = env!("CARGO_PKG_VERSION").to_owned();
    InstrumentationScope { name: "mcpp".to_owned(), version, ..InstrumentationScope::default() }
}

/// The event's time, or `NO_TIME`.
fn time_of(event: &Event<'_>) -> Nanos {
    let row = event.row();
    if row.timestamp == NO_TIME { row.engine_time } else { row.timestamp }
}

/// The outcome of the call that this event ends; `None` if it ends no call or has no time.
pub fn call_outcome(event: &Event<'_>) -> Option<String> {
    if time_of(event) == NO_TIME {
        return None;
    }
    let outcome = text_of(event, Field::TOOL_END);
    if !outcome.is_empty() {
        return Some(outcome);
    }
    // An export has only the counted fields; the record with the duration describes a call best.
    let has_duration = event.row().flags.has(RowFlags::EXTRACTED)
        && event_fields::known(event, Field::TOOL_DURATION) != Value::Missing;
    let error = text_of(event, Field::TOOL_ERROR);
    has_duration.then(|| if error.is_empty() { "ok".to_owned() } else { error })
}

/// Builds the span for the call that this event ends.
pub fn from_event(event: &Event<'_>) -> Option<TraceSpan> {
    let outcome = call_outcome(event)?;
    let id = event.id();
    let end = u64::try_from(time_of(event)).unwrap_or(0);
    let took = match event_fields::known(event, Field::TOOL_DURATION) {
        Value::Duration(nanos) => u64::try_from(nanos).unwrap_or(0),
        _ => 0,
    };
    let tool = text_of(event, Field::TOOL_NAME);
    let mut span = TraceSpan {
        span_id: xxh3_64(&id.0.to_be_bytes()).max(1).to_be_bytes().to_vec(),
        name: format!("tools/call {tool}").trim_end().to_owned(),
        kind: SERVER,
        start_time_unix_nano: end.saturating_sub(took),
        end_time_unix_nano: end,
        ..TraceSpan::default()
    };
    let mut add = |name: &str, value: &str| {
        if !value.is_empty() {
            span.attributes.push(attribute(name, text(value)));
        }
    };
    add("mcp.method.name", "tools/call");
    add("gen_ai.operation.name", "execute_tool");
    add(otlp_name(Field::TOOL_NAME), &tool);
    let first_field = |names: &[&str]| {
        let mut found = Vec::new();
        for name in names {
            write_value(event.batch.own_value(event.row(), name.as_bytes()), &mut found);
            if !found.is_empty() {
                break;
            }
        }
        found
    };
    let session = String::from_utf8_lossy(&first_field(&SESSION)).into_owned();
    add("mcp.session.id", &session);
    if outcome != "ok" {
        // The conventions use `tool_error` for a result flagged as an error.
        add("error.type", if outcome == "tool" { "tool_error" } else { &outcome });
        let has_error = event_fields::known(event, Field::TOOL_ERROR) != Value::Missing;
        let message = if has_error { text_of(event, Field::MESSAGE) } else { String::new() };
        span.status =
            Some(SpanStatus { message: message.chars().take(MAX_ERROR_CHARS).collect(), code: ERROR });
    }
    span.attributes.push(attribute(otlp_name(Field::ID), text(id.to_string())));
    // A trace id in the line takes precedence.
    if let Some(trace) = parse_hex(&first_field(&TRACE_ID), 16) {
        span.trace_id = trace;
        span.parent_span_id = parse_hex(&first_field(&SPAN_ID), 8).unwrap_or_default();
        return Some(span);
    }
    let trace = match session.is_empty() {
        true => xxh3_128(&id.0.to_be_bytes()),
        false => xxh3_128(format!("{}\0{session}", text_of(event, Field::DEPLOYMENT)).as_bytes()),
    };
    span.trace_id = trace.max(1).to_be_bytes().to_vec();
    Some(span)
}
