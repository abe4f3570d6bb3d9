//! The HTTP API of a running mcpp: `/healthz`, `/readyz`, `/metrics`.
//!
//! * It runs on its own thread, so it responds even under load.
//! * `/readyz` reports each sink that has been failing for [`UNREADY_AFTER`], with the duration and reason, and each
//!   source that cannot reach its server.

use std::io;
use std::net::{SocketAddr, TcpListener};
use std::sync::{Arc, PoisonError, RwLock};
use std::time::Duration;

use hyper::{HeaderMap, Method, StatusCode, header};
use serde_json::json;

use crate::event::BoxFuture;
use crate::metrics::ExpositionFormat;
use crate::metrics::self_metrics::{self, ObservedPipeline};
use crate::net::http_server::{
    Handler, HttpServer, ServerRequest, ServerResponse, get_only, response, text_response,
};

/// How long a sink may fail before mcpp reports not ready.
pub const UNREADY_AFTER: Duration = Duration::from_secs(30);

/// The currently running pipelines.
pub type RunningPipelines = Arc<RwLock<Vec<ObservedPipeline>>>;

/// Serves the API on `listen` until the process exits.
///
/// # Errors
///
/// Fails if the address cannot be bound.
pub fn serve(listen: SocketAddr, running: RunningPipelines) -> io::Result<SocketAddr> {
    let listener = TcpListener::bind(listen)?;
    listener.set_nonblocking(true)?;
    let address = listener.local_addr()?;
    let runtime = crate::net::local_runtime()?;
    let listener = runtime.block_on(async { tokio::net::TcpListener::from_std(listener) })?;
    let server = HttpServer::for_scrapers(Arc::new(Routes(running)));
    std::thread::Builder::new().name("api".to_owned()).spawn(move || {
        let (_never_sent, shutdown) = tokio::sync::watch::channel(false);
        runtime.block_on(server.serve(listener, shutdown));
    })?;
    Ok(address)
}

struct Routes(RunningPipelines);

impl Handler for Routes {
    fn call(&self, _: SocketAddr, request: ServerRequest) -> BoxFuture<'_, ServerResponse> {
        let is_read = matches!(*request.method(), Method::GET | Method::HEAD);
        Box::pin(std::future::ready(match request.uri().path() {
            "/healthz" | "/readyz" | "/metrics" if !is_read => get_only(),
            "/healthz" => text_response(StatusCode::OK, "ok\n"),
            "/readyz" => ready(&self.0),
            "/metrics" => metrics(&self.0, request.headers()),
            _ => text_response(StatusCode::NOT_FOUND, "the routes are /healthz, /readyz and /metrics\n"),
        }))
    }
}

fn metrics(running: &RunningPipelines, headers: &HeaderMap) -> ServerResponse {
    let accepted = headers.get(header::ACCEPT).and_then(|value| value.to_str().ok()).unwrap_or_default();
    let format = ExpositionFormat::negotiate(accepted);
    let all = self_metrics::snapshot(&running.read().unwrap_or_else(PoisonError::into_inner));
    response(StatusCode::OK, format.content_type(), format.encode(&all))
}

fn ready(running: &RunningPipelines) -> ServerResponse {
    let running = running.read().unwrap_or_else(PoisonError::into_inner);
    let mut reasons = Vec::new();
    for one in running.iter() {
        if one.progress.branches.get().is_none() {
            reasons.push(json!({ "pipeline": one.pipeline, "reason": "not started yet" }));
        }
        for (source, reason) in one.progress.sources.failures() {
            reasons.push(json!({ "pipeline": one.pipeline, "source": source, "reason": reason }));
        }
        for (sink, health) in one.progress.sinks.get().into_iter().flatten() {
            let Some(failing) = health.failing() else { continue };
            let lasted = failing.since.elapsed();
            if lasted >= UNREADY_AFTER {
                reasons.push(json!({
                    "pipeline": one.pipeline,
                    "sink": sink,
                    "failing_for_seconds": lasted.as_secs(),
                    "reason": failing.reason,
                    "spool_bytes": health.spool_bytes.get(),
                    "spool_max_bytes": health.spool_max.get(),
                }));
            }
        }
    }
    let ready = reasons.is_empty();
    let status = if ready { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE };
    let body = format!("{}\n", json!({ "ready": ready, "reasons": reasons }));
    response(status, "application/json", body)
}
