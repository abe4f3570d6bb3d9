//! `otlp`: a server that accepts OpenTelemetry logs and spans, and responds once the events are acknowledged.
//!
//! * All clients share one partition, so that `extract` sees a span's parent and its repetitions from any client.
//! * Events are already parsed. The source counts no calls; `extract` does.
//!
//! The shared receiver in `pipeline/sources/shared/` handles limits and delivery, and [`transport`] the responses. [`request`] converts a
//! body, which it reads through [`wire`], to lines, and [`decoder`] decodes them.
//!
//! `extract: tools` counts each `tools/call` span that is neither a client's nor inside another one of its service. Log
//! records with a span id count nothing, and those from the sink `otlp` keep their ids and counts. A repeated request counts
//! nothing, unless mcpp has restarted or received over 28,000 spans since. A span whose parent may be in the same process
//! waits up to 30 seconds for that parent, and then counts as an event with `event.kind: tool_call`. A kill loses the counts
//! of waiting spans.

use std::borrow::Cow;
use std::sync::Arc;
use std::time::Duration;

use hyper::http::request::Parts;
use hyper::{Method, StatusCode};
use schemars::JsonSchema;
use serde::Deserialize;

use crate::base::config::units::{Interval, Size};
use crate::base::config::{Diags, Settings};
use crate::base::event::{Field, Identity, PartitionId, Presence, Schema};
use crate::base::net::http_server::ServerResponse;
use crate::base::net::otlp::Signal;
use crate::pipeline::sources::shared::receiver::{
    BodyLines, Protocol, ReceiverSettings, Refusal, buffer_limit,
};
use crate::pipeline::sources::shared::sender::PartitionOrigins;
use crate::pipeline::sources::shared::{DynDecoder, Source, SourceKind, text_schema};

mod decoder;
mod request;
#[cfg(any(test, feature = "faults"))]
pub mod testing;
mod transport;
mod wire;

use transport::Transport;
use wire::{RequestError, WireValue};

/// Entry in the list of source kinds.
pub const KIND: SourceKind = SourceKind {
    name: "otlp",
    summary: "receives OpenTelemetry logs and spans over gRPC and HTTP",
    schema: || schemars::schema_for!(OtlpSourceSettings),
    build,
};

/// Receives OpenTelemetry log records and spans over gRPC and HTTP, on one port. Metrics are refused.
/// [Receiving logs](../reference/receiving.md#opentelemetry) sets up a server that sends its tool calls.
///
/// These events need no `parse`. `deployment` is the resource's `service.name`, `container` its `container.id`, and `logger`
/// the scope. The resource's other attributes are labels, such as `labels.host.name`. A record's attributes, `trace_id`,
/// `span_id`, `otel.scope.version` and `otel.scope.attributes` are its fields. A resource keeps up to 1,024 attributes and 128 KiB,
/// and counts the others in the attribute `mcpp.dropped_attributes`.
///
/// A span has `event.kind: span`, its name as the message, and its end as the time. It also has the fields `parent_span_id`,
/// `duration_ms`, `span.kind`, `span.remote_parent`, `span.status`, `span.status_message` and `span.events`, but no links.
#[derive(Clone, Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct OtlpSourceSettings {
    #[serde(flatten)]
    receiver: ReceiverSettings,
    /// Maximum body size, both before and after decompression. The events of one request, and of all requests in
    /// flight, may take four times this amount.
    #[serde(default = "max_body")]
    pub max_body: Size,
    /// How long to wait for delivery before responding with 503. Most exporters give up after 10 seconds.
    #[serde(default = "timeout")]
    pub timeout: Interval,
}

/// Maximum size of a request's lines, whatever `max_body` is: span lengths have 29 bits.
const MAX_LINES_BYTES: usize = 256 << 20;

/// The limit that OTLP recommends.
fn max_body() -> Size {
    Size(20 << 20)
}
fn timeout() -> Interval {
    Interval(Duration::from_secs(5))
}

fn build(given: &Settings<'_>, diags: &mut Diags) -> Option<Box<dyn Source>> {
    let OtlpSourceSettings { receiver, max_body, timeout } = given.read(diags)?;
    let protocol = ExportProtocol { listen: receiver.listen.to_string() };
    receiver.build(Arc::new(protocol), max_body, timeout, given, diags)
}

/// Export requests in, export responses out.
struct ExportProtocol {
    listen: String,
}

/// The transport and signal of a request.
fn route(head: &Parts) -> Result<(Transport, Signal), Refusal> {
    let transport = Transport::of(head);
    let path_of = if transport == Some(Transport::Grpc) { Signal::grpc_path } else { Signal::path };
    let Some(signal) = Signal::ALL.into_iter().find(|signal| path_of(*signal) == head.uri.path()) else {
        let (traces, logs) = (path_of(Signal::Traces), path_of(Signal::Logs));
        return Err(Refusal::new(
            StatusCode::NOT_FOUND,
            format!(
                "send spans to {traces} and logs to {logs}; mcpp takes no metrics, so set OTEL_METRICS_EXPORTER=none"
            ),
        ));
    };
    if head.method != Method::POST {
        return Err(Refusal::new(StatusCode::METHOD_NOT_ALLOWED, "send events with POST"));
    }
    let types = "Content-Type may be application/x-protobuf, application/json or application/grpc";
    Ok((transport.ok_or_else(|| Refusal::new(StatusCode::UNSUPPORTED_MEDIA_TYPE, types))?, signal))
}

impl Protocol for ExportProtocol {
    fn kind(&self) -> &'static str {
        KIND.name
    }

    fn schema(&self) -> Schema {
        let mut schema = text_schema(KIND.name);
        for field in [Field::LEVEL, Field::LEVEL_TEXT, Field::LOGGER, Field::EVENT_KIND] {
            schema.set_known(field, Presence::Maybe, KIND.name);
        }
        schema.set_labels(KIND.name);
        schema.mark_parsed();
        schema.parsed_by_source = true;
        (schema.open, schema.without_files) = (true, true);
        schema
    }

    fn check(&self, head: &Parts) -> Result<(), Refusal> {
        route(head).map(|_| ())
    }

    fn to_lines(&self, head: &Parts, body: &[u8], limit: usize) -> Result<BodyLines, Refusal> {
        let (transport, signal) = route(head)?;
        let message = match transport {
            Transport::Grpc => transport::grpc_message(head, body, limit)?,
            Transport::Protobuf | Transport::Json => Cow::Borrowed(body),
        };
        let request = match transport {
            Transport::Json => WireValue::from_json(&message),
            Transport::Protobuf | Transport::Grpc => Ok(WireValue::from_protobuf(&message)),
        };
        let limit = buffer_limit(limit).min(MAX_LINES_BYTES);
        request.and_then(|request| request::to_lines(request, signal, limit)).map_err(|error| match error {
            RequestError::TooLarge => Refusal::new(StatusCode::PAYLOAD_TOO_LARGE, error.to_string()),
            RequestError::Malformed { .. } => Refusal::unreadable(error.to_string()),
        })
    }

    fn accept(&self, head: &Parts, _lines: &BodyLines) -> ServerResponse {
        Transport::of(head).unwrap_or(Transport::Json).accept()
    }

    fn refuse(&self, head: &Parts, refusal: &Refusal) -> ServerResponse {
        Transport::of(head).unwrap_or(Transport::Json).refuse(refusal)
    }

    fn partitions(&self) -> usize {
        1
    }

    fn partition(&self, _slot: usize, origins: &Arc<PartitionOrigins>) -> (PartitionId, Arc<dyn DynDecoder>) {
        let (key, name) = (KIND.name.to_owned(), format!("otlp {}", self.listen));
        (
            PartitionId { key, name, path: None, identity: Identity::Record, origin: Arc::default() },
            Arc::new(decoder::OtlpDecoder { containers: origins.clone() }),
        )
    }

    fn outlasts_requests(&self) -> bool {
        true
    }
}

#[cfg(test)]
mod tests;
