//! Networking shared by sources, sinks and commands.

pub mod backoff;
pub mod host;
pub mod http_server;
#[cfg(feature = "kafka")]
pub mod kafka;
pub mod otlp;
pub mod server_tls;
pub mod tls;
pub mod web_config;
pub mod worker;

/// Builds a runtime that runs its tasks on the calling thread.
pub fn local_runtime() -> std::io::Result<tokio::runtime::Runtime> {
    tokio::runtime::Builder::new_current_thread().enable_all().build()
}
