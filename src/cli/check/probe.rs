//! `mcpp check --connect`: tests that network sinks are reachable and accept the credentials and the request format.
//!
//! Probes send no pipeline events and avoid storing anything; see `sinks/loki/probe.rs` for the exception.

use std::time::Duration;

use serde_json::{Value, json};

use crate::output::AnySink;
use crate::output::network_sink::NetworkSink;
use crate::plan::Branch;
use crate::telemetry::error_chain;

/// Timeout per sink.
const TIMEOUT: Duration = Duration::from_secs(15);

/// The result of probing one sink.
pub(super) struct ProbeResult {
    name: String,
    kind: &'static str,
    /// A description of the destination, or the error.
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
        let (description, error) = (self.result.as_ref().ok(), self.result.as_ref().err());
        let mut entry = json!({ "sink": self.name, "kind": self.kind, "ok": error.is_none() });
        if let Some(description) = description {
            entry["said"] = json!(description);
        }
        if let Some(error) = error {
            entry["error"] = json!(error);
        }
        entry
    }
}

/// Probes all network sinks concurrently. Results are in file order.
pub(super) fn probe(branches: &[Branch]) -> std::io::Result<Vec<ProbeResult>> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let probes = branches.iter().filter_map(|branch| match &branch.sink {
        AnySink::Network(remote) => Some(async move {
            let result = probe_sink(remote.as_ref()).await;
            ProbeResult { name: branch.name.clone(), kind: branch.kind, result }
        }),
        _ => None,
    });
    Ok(runtime.block_on(futures_util::future::join_all(probes)))
}

async fn probe_sink(sink: &dyn NetworkSink) -> Result<String, String> {
    sink.open().map_err(|error| error_chain(&error))?;
    let response = tokio::time::timeout(TIMEOUT, sink.probe()).await;
    let response = response.unwrap_or_else(|_| {
        let reason = format!("no response within {TIMEOUT:?}");
        Err(crate::output::network_sink::RequestError::Retryable { reason, after: None })
    });
    let result = response.map_err(|error| error.to_string());
    sink.close().await;
    result
}
