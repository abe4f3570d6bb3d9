//! The record fields of an event that stands for an OpenTelemetry span. The source `otlp` writes them, and `extract`
//! reads them. The event's message is the span's name, and its time is the span's end.

/// The value of `event.kind`.
pub const EVENT_KIND: &str = "span";
/// The trace id in hex. Log records have it too.
pub const TRACE_ID: &str = "trace_id";
/// The span id in hex. A log record has that of the span in which it was written.
pub const SPAN_ID: &str = "span_id";
/// The parent's span id in hex.
pub const PARENT_ID: &str = "parent_span_id";
/// true if the parent is known to belong to another process.
pub const REMOTE_PARENT: &str = "span.remote_parent";
/// `internal`, `server`, `client`, `producer` or `consumer`.
pub const KIND: &str = "span.kind";
/// The duration in milliseconds.
pub const DURATION: &str = "duration_ms";
/// `ok` or `error`.
pub const STATUS: &str = "span.status";
/// The description of an error.
pub const STATUS_MESSAGE: &str = "span.status_message";
/// The span's events, such as exceptions: a list of objects with `name` and the attributes.
pub const EVENTS: &str = "span.events";
