//! `mcpp check --connect`: tests that the servers of sources and sinks are reachable and accept the credentials and the
//! request format.
//!
//! Probes send no pipeline events and avoid storing anything; see `pipeline/sinks/loki/probe.rs` for the exception.

use std::time::Duration;

use futures_util::future::{join, join_all};
use serde_json::{Value, json};

use mcpp::base::net::tasks;
use mcpp::base::telemetry::error_chain;
use mcpp::pipeline::plan::Plan;
use mcpp::pipeline::sinks::shared::AnySink;
use mcpp::pipeline::sinks::shared::network_sink::NetworkSink;

/// Timeout per sink.
const TIMEOUT: Duration = Duration::from_secs(15);

/// The result of probing one source or sink.
pub(super) struct ProbeResult {
    /// `source` or `sink`.
    pub(super) role: &'static str,
    name: String,
    kind: &'static str,
    /// A description of the server, or the error.
    result: Result<String, String>,
}

impl ProbeResult {
    pub(super) fn failed(&self) -> bool {
        self.result.is_err()
    }

    /// Formats the result as one line.
    pub(super) fn to_text(&self) -> String {
        let (name, kind) = (&self.name, self.kind);
        match &self.result {
            Ok(description) => format!("  {name} ({kind}): {description}\n"),
            Err(reason) => format!("  {name} ({kind}) fails: {reason}\n"),
        }
    }

    pub(super) fn to_json(&self) -> Value {
        let (Ok(text) | Err(text)) = &self.result;
        let key = if self.failed() { "error" } else { "said" };
        json!({ self.role: self.name, "kind": self.kind, "ok": !self.failed(), key: text })
    }
}

/// Probes all servers concurrently. Results are in file order, sources first.
pub(super) fn probe(plan: &Plan) -> std::io::Result<Vec<ProbeResult>> {
    let runtime = mcpp::base::net::local_runtime()?;
    let sources = plan.sources.iter().map(|planned| async move {
        let result = planned.source.probe()?.await;
        Some(ProbeResult { role: "source", name: planned.name.clone(), kind: planned.kind, result })
    });
    let sinks = plan.branches.iter().map(|branch| async move {
        let AnySink::Network(remote) = &branch.sink else { return None };
        let result = probe_sink(remote.as_ref()).await;
        Some(ProbeResult { role: "sink", name: branch.name.clone(), kind: branch.kind, result })
    });
    let (sources, sinks) = tasks::block_on(&runtime, join(join_all(sources), join_all(sinks)));
    Ok(sources.into_iter().chain(sinks).flatten().collect())
}

async fn probe_sink(sink: &dyn NetworkSink) -> Result<String, String> {
    sink.open().map_err(|error| error_chain(&error))?;
    let response = tokio::time::timeout(TIMEOUT, sink.probe()).await;
    let response = response.unwrap_or_else(|_| {
        let reason = format!("no response within {TIMEOUT:?}");
        Err(mcpp::pipeline::sinks::shared::network_sink::RequestError::Retryable { reason, after: None })
    });
    let result = response.map_err(|error| error.to_string());
    sink.close().await;
    result
}
