//! Networking shared by sources, sinks and commands.

pub mod backoff;
pub mod http_server;
#[cfg(feature = "kafka")]
pub mod kafka;
pub mod otlp;
pub mod tls;
