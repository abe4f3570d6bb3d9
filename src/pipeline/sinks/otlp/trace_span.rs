//! Maps tool calls to spans, following OpenTelemetry's semantic conventions for MCP.
//!
//! * Each call becomes one span, built from the event that ends it; other events produce none.
//! * The span ends at that event's time and starts one duration earlier. An unknown duration counts as zero.
//! * All ids derive from the event, so a resent call is the same span.

use opentelemetry_proto::tonic::common::v1::InstrumentationScope;
use opentelemetry_proto::tonic::trace::v1::span::SpanKind;
use opentelemetry_proto::tonic::trace::v1::status::StatusCode;
use opentelemetry_proto::tonic::trace::v1::{Span, Status};
use xxhash_rust::xxh3::{xxh3_64, xxh3_128};

use crate::base::event::{Event, Field, NO_TIME, Nanos, RowFlags, Value, span_fields};
use crate::base::net::otlp::otlp_name;
use crate::base::text::event_fields;
use crate::base::text::template::write_value;

use super::record::{SPAN_ID, TRACE_ID, attribute, parse_hex, text, text_of};
use crate::base::event::tool_calls::SESSION_FIELDS;

/// Maximum characters of an error message.
const MAX_ERROR_CHARS: usize = 1000;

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
pub fn from_event(event: &Event<'_>) -> Option<Span> {
    let outcome = call_outcome(event)?;
    let id = event.id();
    let end = u64::try_from(time_of(event)).unwrap_or(0);
    let took = match event_fields::known(event, Field::TOOL_DURATION) {
        Value::Duration(nanos) => u64::try_from(nanos).unwrap_or(0),
        _ => 0,
    };
    let tool = text_of(event, Field::TOOL_NAME);
    let mut span = Span {
        span_id: xxh3_64(&id.0.to_be_bytes()).max(1).to_be_bytes().to_vec(),
        name: format!("tools/call {tool}").trim_end().to_owned(),
        kind: SpanKind::Server as i32,
        start_time_unix_nano: end.saturating_sub(took),
        end_time_unix_nano: end,
        ..Span::default()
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
    let session = String::from_utf8_lossy(&first_field(&SESSION_FIELDS)).into_owned();
    add("mcp.session.id", &session);
    if outcome != "ok" {
        // The conventions use `tool_error` for a result flagged as an error.
        add("error.type", if outcome == "tool" { "tool_error" } else { &outcome });
        let has_error = event_fields::known(event, Field::TOOL_ERROR) != Value::Missing;
        let message = if has_error { text_of(event, Field::MESSAGE) } else { String::new() };
        let message = message.chars().take(MAX_ERROR_CHARS).collect();
        span.status = Some(Status { message, code: StatusCode::Error as i32 });
    }
    span.attributes.push(attribute(otlp_name(Field::ID), text(id.to_string())));
    // A trace id in the line takes precedence.
    if let Some(trace) = parse_hex(&first_field(&TRACE_ID), 16) {
        span.trace_id = trace;
        // A relay has no span of its own, and names the client's.
        let parent = |names: &[&str]| parse_hex(&first_field(names), 8);
        span.parent_span_id =
            parent(&SPAN_ID).or_else(|| parent(&[span_fields::PARENT_ID])).unwrap_or_default();
        return Some(span);
    }
    let trace = match session.is_empty() {
        true => xxh3_128(&id.0.to_be_bytes()),
        false => xxh3_128(format!("{}\0{session}", text_of(event, Field::DEPLOYMENT)).as_bytes()),
    };
    span.trace_id = trace.max(1).to_be_bytes().to_vec();
    Some(span)
}
