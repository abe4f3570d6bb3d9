//! Networking shared by sources, sinks and commands.

pub mod backoff;
pub mod http_server;
pub mod otlp;
pub mod tls;
