//! OpenTelemetry spans: one set of rules for the events of the source `otlp` and for spans printed in a log.
//!
//! * A `tools/call` span that is not a client's is a call. [`nesting`] drops it if it is repeated or inside another call.
//! * A received log record that was written inside a span counts nothing, because the span reports the call.
//!
//! Every span becomes an observation with a non-zero `parent`, since any span may link a call to an enclosing one. Its
//! phase is [`CallPhase::End`] only for a call, and its `wording` is a hash of the service's name.

pub mod nesting;
mod printed;

pub use printed::spans;

use super::observation::{
    CallFormat, CallPhase, Observation, Observations, RecognizerScratch, Wording, hash,
};
use super::span_history::NO_PARENT;
use crate::base::event::error_class::INVALID_PARAMS;
use crate::base::event::{Batch, ErrorClass, Field, Value, span_fields};
use crate::base::text::template::write_value;

/// The `id` of a span without one.
const NO_ID: u64 = 2;

/// A span in any encoding. Texts are empty if they are missing.
struct SpanView<'a> {
    service: &'a str,
    name: &'a str,
    trace_id: &'a str,
    span_id: &'a str,
    parent_id: &'a str,
    has_remote_parent: bool,
    is_client: bool,
    duration: Option<i64>,
    has_error_status: bool,
    description: &'a str,
    /// Returns the first of the named attributes that exists.
    attribute: &'a dyn Fn(&[&str]) -> String,
}

/// Reads an event of the source `otlp`. Returns `false` for a log record outside any span, which is an ordinary line.
#[inline(never)]
pub fn read_received(batch: &Batch, at: usize, scratch: &mut RecognizerScratch) -> bool {
    let row = &batch.rows[at];
    let own = |name: &str| batch.own_value(row, name.as_bytes());
    let field = |name: &str| to_text(own(name));
    if to_text(batch.assigned_value(at, Field::EVENT_KIND)) != span_fields::EVENT_KIND {
        return own(span_fields::SPAN_ID) != Value::Missing;
    }
    let span = SpanView {
        service: batch.origin(row).origin.deployment.as_deref().unwrap_or_default(),
        name: &to_text(batch.value(at, Field::MESSAGE)),
        trace_id: &field(span_fields::TRACE_ID),
        span_id: &field(span_fields::SPAN_ID),
        parent_id: &field(span_fields::PARENT_ID),
        has_remote_parent: own(span_fields::REMOTE_PARENT) == Value::Bool(true),
        is_client: field(span_fields::KIND) == "client",
        duration: field(span_fields::DURATION).parse().ok().map(|ms: f64| (ms * 1e6).round() as i64),
        has_error_status: field(span_fields::STATUS) == "error",
        description: &field(span_fields::STATUS_MESSAGE),
        attribute: &|names| {
            names.iter().map(|name| field(name)).find(|text| !text.is_empty()).unwrap_or_default()
        },
    };
    observe(&span, &mut Observations { names: &mut scratch.names, seen: &mut scratch.seen });
    true
}

fn to_text(value: Value<'_>) -> String {
    let mut text = Vec::new();
    write_value(value, &mut text);
    String::from_utf8_lossy(&text).into_owned()
}

/// Adds a span's observation.
fn observe(span: &SpanView<'_>, found: &mut Observations<'_>) {
    let tool = called_tool(span);
    let mut seen = match tool {
        // A span without length stands for a call whose duration was not measured.
        Some(_) => call_observation(error_class(span), span.duration.filter(|duration| *duration > 0)),
        None => Observation::new(CallFormat::Library, CallPhase::Middle),
    };
    seen.id = span_key(span.trace_id, span.span_id).unwrap_or(NO_ID);
    seen.parent =
        span_key(span.trace_id, span.parent_id).filter(|_| !span.has_remote_parent).unwrap_or(NO_PARENT);
    seen.wording = Wording::Service(hash(span.service.as_bytes()) as u32);
    found.add_verbatim(seen, tool.unwrap_or_default().as_bytes());
}

/// The observation of a call without ids.
fn call_observation(error: Option<ErrorClass>, duration: Option<i64>) -> Observation {
    let seen =
        Observation::new(CallFormat::Library, CallPhase::End).with_outcome(error).with_duration(duration);
    Observation { id: NO_ID, parent: NO_PARENT, ..seen }
}

/// The tool's name, possibly empty, if the span is a call on the server's side.
fn called_tool(span: &SpanView<'_>) -> Option<String> {
    let (operation, target) = span.name.split_once(' ').unwrap_or((span.name, ""));
    let is_named_call = operation.starts_with("tools/call") || operation.starts_with("execute_tool");
    let is_call = match (span.attribute)(&["mcp.method.name", "mcp.method", "rpc.method"]).as_str() {
        "" => is_named_call || (span.attribute)(&["gen_ai.operation.name"]) == "execute_tool",
        // FastMCP's step from a server to a mounted one has the method too.
        method => method == "tools/call" && operation != "delegate",
    };
    if !is_call || span.is_client {
        return None;
    }
    let tool = (span.attribute)(&["gen_ai.tool.name", "mcp.tool.name", "tool.name"]);
    Some(if tool.is_empty() && is_named_call { target.to_owned() } else { tool })
}

/// How a call failed, if it did.
fn error_class(span: &SpanView<'_>) -> Option<ErrorClass> {
    let kind = (span.attribute)(&["error.type", "exception.type"]);
    if let Some(class) = ErrorClass::parse(kind.as_bytes()) {
        return Some(class);
    }
    let status_code =
        (span.attribute)(&["rpc.status_code", "rpc.response.status_code", "rpc.jsonrpc.error_code"]);
    // JSON-RPC's predefined codes are negative, unlike those of HTTP and gRPC.
    let code =
        [&status_code, &kind].into_iter().find_map(|code| code.parse::<i64>().ok()).filter(|code| *code < 0);
    let is_marked = span.has_error_status || !kind.is_empty();
    let text = format!("{kind} {}", span.description);
    match code {
        // The TypeScript SDK marks a call with invalid arguments as an error, but not one of an unknown tool.
        Some(INVALID_PARAMS) if !is_marked => Some(ErrorClass::UnknownTool),
        Some(code) => ErrorClass::from_code(code, text.as_bytes()),
        None => is_marked.then(|| ErrorClass::from_text(text.as_bytes())),
    }
}

/// Hashes a span id, which is unique only within its trace. `None` if it is empty or zero.
fn span_key(trace_id: &str, span_id: &str) -> Option<u64> {
    let is_valid = !span_id.trim_start_matches("0x").trim_start_matches('0').is_empty();
    is_valid.then(|| hash(format!("{trace_id} {span_id}").to_ascii_lowercase().as_bytes()).max(NO_ID + 1))
}

#[cfg(test)]
mod tests;
