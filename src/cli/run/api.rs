//! The HTTP API of a running mcpp: `/healthz`, `/readyz`, `/metrics`.
//!
//! * It runs on its own thread, so it responds even under load.
//! * `/readyz` reports each sink that has been failing for [`UNREADY_AFTER`], with the duration and reason.

use std::io;
use std::net::{SocketAddr, TcpListener};
use std::sync::{Arc, PoisonError, RwLock};
use std::time::Duration;

use axum::Router;
use axum::extract::State;
use axum::http::{HeaderMap, StatusCode, header};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use serde_json::json;

use crate::metrics::ExpositionFormat;
use crate::metrics::self_metrics::{self, ObservedPipeline};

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
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let routes = Router::new()
        .route("/healthz", get(|| async { "ok\n" }))
        .route("/readyz", get(ready))
        .route("/metrics", get(metrics))
        .with_state(running);
    std::thread::Builder::new().name("api".to_owned()).spawn(move || {
        runtime.block_on(async move {
            match tokio::net::TcpListener::from_std(listener) {
                Ok(listener) => {
                    if let Err(error) = axum::serve(listener, routes).await {
                        tracing::error!("the API server on {address} stopped: {error}");
                    }
                }
                Err(error) => tracing::error!("cannot serve the API on {address}: {error}"),
            }
        });
    })?;
    Ok(address)
}

async fn metrics(State(running): State<RunningPipelines>, headers: HeaderMap) -> Response {
    let accepted = headers.get(header::ACCEPT).and_then(|value| value.to_str().ok()).unwrap_or_default();
    let format = ExpositionFormat::negotiate(accepted);
    let all = self_metrics::snapshot(&running.read().unwrap_or_else(PoisonError::into_inner));
    ([(header::CONTENT_TYPE, format.content_type())], format.encode(&all)).into_response()
}

async fn ready(State(running): State<RunningPipelines>) -> Response {
    let running = running.read().unwrap_or_else(PoisonError::into_inner);
    let mut reasons = Vec::new();
    for one in running.iter() {
        if one.progress.branches.get().is_none() {
            reasons.push(json!({ "pipeline": one.pipeline, "reason": "not started yet" }));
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
    (status, [(header::CONTENT_TYPE, "application/json")], body).into_response()
}
