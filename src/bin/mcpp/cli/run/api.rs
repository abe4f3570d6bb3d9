//! The HTTP API of a running mcpp: `/healthz`, `/readyz`, `/metrics`.
//!
//! * It runs on its own thread, so it responds even under load.
//! * `/readyz` shows each pipeline's [account](mcpp::base::telemetry::account): the faults that make it unready as `reasons`,
//!   the others as `warnings`, and the `losses`. An agent adds the uids of the `pods` that it reads.

use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, PoisonError, RwLock};

use hyper::{HeaderMap, Method, StatusCode, header};
use serde_json::{Value, json};

use mcpp::base::event::BoxFuture;
use mcpp::base::metrics::ExpositionFormat;
use mcpp::base::metrics::self_metrics::{self, ObservedPipeline};
use mcpp::base::net::http_server::{
    Handler, HttpServer, ServerRequest, ServerResponse, get_only, response, text_response,
};
use mcpp::base::net::tasks;
use mcpp::base::telemetry::account::{Component, Fault};

/// The currently running pipelines.
pub type RunningPipelines = Arc<RwLock<Vec<ObservedPipeline>>>;

/// Serves the API on `listen` until the process exits.
///
/// # Errors
///
/// Fails if the address cannot be bound.
pub fn serve(listen: SocketAddr, running: RunningPipelines) -> io::Result<SocketAddr> {
    let listener = mcpp::base::net::listen(listen)?;
    listener.set_nonblocking(true)?;
    let address = listener.local_addr()?;
    let runtime = mcpp::base::net::local_runtime()?;
    let listener = tasks::block_on(&runtime, async { tokio::net::TcpListener::from_std(listener) })?;
    let server = HttpServer::for_scrapers(Arc::new(Routes(running)));
    std::thread::Builder::new().name("api".to_owned()).spawn(move || {
        let (_never_sent, shutdown) = tokio::sync::watch::channel(false);
        tasks::block_on(&runtime, server.serve(listener, shutdown));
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
    let mut warnings = Vec::new();
    let mut losses = Vec::new();
    for one in running.iter() {
        let account = one.progress.to_account();
        for fault in &account.faults {
            let list = if fault.blocks_readiness() { &mut reasons } else { &mut warnings };
            list.push(fault_to_json(one, fault));
        }
        for loss in &account.losses {
            let mut entry = json!(loss.cause);
            entry["pipeline"] = json!(one.pipeline);
            entry["reason"] = json!(loss.to_string());
            losses.push(entry);
        }
    }

    let ready = reasons.is_empty();
    let status = if ready { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE };
    let mut body = json!({ "ready": ready, "reasons": reasons });
    for (key, list) in [("warnings", warnings), ("losses", losses)] {
        if !list.is_empty() {
            body[key] = list.into();
        }
    }
    let pods = Vec::from_iter(running.iter().flat_map(|one| one.progress.follow.pods()));
    if !pods.is_empty() {
        body["pods"] = pods.into_iter().flatten().collect();
    }
    response(status, "application/json", format!("{body}\n"))
}

fn fault_to_json(one: &ObservedPipeline, fault: &Fault) -> Value {
    let mut entry = json!({ "pipeline": one.pipeline, "reason": fault.reason });
    match &fault.component {
        Component::Pipeline => return entry,
        Component::Source { name, kind } => {
            entry["source"] = json!(kind);
            entry["source_name"] = json!(name);
        }
        Component::Sink(name) => {
            let sink = one.progress.sinks.get().into_iter().flatten().find(|(sink, _)| sink == name);
            entry["sink"] = json!(name);
            entry["spool_bytes"] = json!(sink.map(|(_, health)| health.spool_bytes.get()));
            entry["spool_max_bytes"] = json!(sink.map(|(_, health)| health.spool_max.get()));
        }
    }
    entry["failing_for_seconds"] = json!(fault.lasted.as_secs());
    entry
}
