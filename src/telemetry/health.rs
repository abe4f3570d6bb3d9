//! The health of sinks and sources, as reported by `/readyz`, `/metrics` and the log.

use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use super::Counter;

/// The health of one sink, updated by its delivery code.
#[derive(Debug, Default)]
pub struct SinkHealth {
    /// Requests that received any response.
    pub requests: Counter,
    /// Requests that failed and were sent again.
    pub retries: Counter,
    /// Request body bytes sent, after compression.
    pub bytes: Counter,
    /// Size of the spool on disk, in bytes.
    pub spool_bytes: Counter,
    /// Maximum spool size in bytes; 0 without a spool.
    pub spool_max: Counter,
    /// Events lost in corrupt spool entries.
    pub spool_lost: Counter,
    /// Events dropped by a full spool, as configured.
    pub spool_dropped: Counter,
    failure: Mutex<Option<Failing>>,
}

/// An ongoing sink failure.
#[derive(Clone, Debug)]
pub struct Failing {
    /// When the failure began.
    pub since: Instant,
    /// The latest error message.
    pub reason: String,
}

impl SinkHealth {
    /// Records a failure. Returns `true` if the sink was healthy before.
    pub fn record_failure(&self, reason: &str) -> bool {
        let mut failure = self.failure.lock().unwrap_or_else(|e| e.into_inner());
        match &mut *failure {
            Some(failing) => {
                if failing.reason != reason {
                    reason.clone_into(&mut failing.reason);
                }
                false
            }
            None => {
                *failure = Some(Failing { since: Instant::now(), reason: reason.to_owned() });
                true
            }
        }
    }

    /// Records a success. Returns the length of the outage, if the sink was failing.
    pub fn record_success(&self) -> Option<Duration> {
        let mut failure = self.failure.lock().unwrap_or_else(|e| e.into_inner());
        failure.take().map(|failing| failing.since.elapsed())
    }

    /// Returns the ongoing failure, if any.
    pub fn failing(&self) -> Option<Failing> {
        self.failure.lock().unwrap_or_else(|e| e.into_inner()).clone()
    }
}

/// The health of a source that reads from a server.
#[derive(Debug)]
pub struct SourceHealth {
    /// The kind of source.
    pub kind: &'static str,
    failure: Mutex<Option<String>>,
}

impl SourceHealth {
    /// Records why the source cannot reach its server; `None` once it can.
    pub fn set_failure(&self, reason: Option<String>) {
        *self.failure.lock().unwrap_or_else(|e| e.into_inner()) = reason;
    }

    /// Why the source cannot reach its server.
    pub fn failure(&self) -> Option<String> {
        self.failure.lock().unwrap_or_else(|e| e.into_inner()).clone()
    }
}

/// The sources of a run that report their health.
#[derive(Debug, Default)]
pub struct SourceHealthList(Mutex<Vec<Arc<SourceHealth>>>);

impl SourceHealthList {
    /// Adds a healthy source.
    pub fn add(&self, kind: &'static str) -> Arc<SourceHealth> {
        let health = Arc::new(SourceHealth { kind, failure: Mutex::default() });
        self.0.lock().unwrap_or_else(|e| e.into_inner()).push(health.clone());
        health
    }

    /// The kind of each failing source, with the reason.
    pub fn failures(&self) -> Vec<(&'static str, String)> {
        let all = self.0.lock().unwrap_or_else(|e| e.into_inner());
        all.iter().filter_map(|health| Some((health.kind, health.failure()?))).collect()
    }
}
