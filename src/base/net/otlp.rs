//! The parts of the OpenTelemetry protocol that the source and the sink `otlp` share.

use crate::base::event::{Field, Level};

/// The record fields with the parts of a received scope besides its name.
pub mod scope_fields {
    /// Its version.
    pub const VERSION: &str = "otel.scope.version";
    /// The object of its attributes.
    pub const ATTRIBUTES: &str = "otel.scope.attributes";
    /// The version of the conventions that its records follow.
    pub const SCHEMA_URL: &str = "otel.scope.schema_url";
}

/// A kind of telemetry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Signal {
    /// Log records.
    Logs,
    /// Spans.
    Traces,
}

impl Signal {
    /// Every signal.
    pub const ALL: [Signal; 2] = [Signal::Logs, Signal::Traces];

    /// The HTTP path.
    pub fn path(self) -> &'static str {
        match self {
            Signal::Logs => "/v1/logs",
            Signal::Traces => "/v1/traces",
        }
    }

    /// The gRPC method path.
    pub fn grpc_path(self) -> &'static str {
        match self {
            Signal::Logs => "/opentelemetry.proto.collector.logs.v1.LogsService/Export",
            Signal::Traces => "/opentelemetry.proto.collector.trace.v1.TraceService/Export",
        }
    }
}

/// `google.rpc.Status`, the body of error responses.
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct RpcStatus {
    #[prost(int32, tag = "1")]
    pub(crate) code: i32,
    #[prost(string, tag = "2")]
    pub(crate) message: String,
    #[prost(message, repeated, tag = "3")]
    pub(crate) details: Vec<StatusDetail>,
}

/// `google.protobuf.Any`.
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct StatusDetail {
    #[prost(string, tag = "1")]
    pub(crate) type_url: String,
    #[prost(bytes = "vec", tag = "2")]
    pub(crate) value: Vec<u8>,
}

/// `google.rpc.RetryInfo`.
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct RetryInfo {
    #[prost(message, optional, tag = "1")]
    pub(crate) delay: Option<RetryDelay>,
}

/// `google.protobuf.Duration`.
#[derive(Clone, Copy, PartialEq, prost::Message)]
pub(crate) struct RetryDelay {
    #[prost(int64, tag = "1")]
    pub(crate) seconds: i64,
    #[prost(int32, tag = "2")]
    pub(crate) nanos: i32,
}

/// The severity number of a level: the first of its range.
pub const fn severity(level: Level) -> i32 {
    level as i32 * 4 - 3
}

/// The level of a severity number.
pub fn level(severity: i32) -> Option<Level> {
    let at = usize::try_from(severity.checked_sub(1)?).ok()? / 4;
    Level::ALL.get(at).copied()
}

/// The OTLP name of a built-in field.
pub fn otlp_name(field: Field) -> &'static str {
    field.known().map_or("", |known| known.otlp)
}
