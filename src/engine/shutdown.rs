//! Supervises a run: records sink exits and enforces the shutdown deadline.

use crate::telemetry::error_chain;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use tokio::sync::watch;

use super::sink_worker::SinkEnd;
use super::{EngineState, RunOutcome};

/// Extra time after the deadline for sources to disconnect.
const DISCONNECT_GRACE: Duration = Duration::from_secs(5);

/// State of the supervising thread.
pub(super) struct ShutdownWatch<'a> {
    pub(super) shared: &'a EngineState,
    pub(super) stop: &'a watch::Sender<bool>,
    pub(super) deadline: Duration,
    pub(super) stopped: Option<Instant>,
    pub(super) outcome: RunOutcome,
    /// Whether the deadline applies to sources. False in a downstream run, whose source ends with the upstream run.
    pub(super) enforce_deadline: bool,
}

impl ShutdownWatch<'_> {
    pub(super) fn sink_ended(&mut self, at: usize, ended: SinkEnd) {
        match ended {
            SinkEnd::Done => {}
            SinkEnd::Closed => {
                self.outcome.closed = true;
                self.stop.send_replace(true);
            }
            SinkEnd::Failed(error) => {
                let name = &self.shared.branches[at].name;
                self.outcome.failed.push(format!("sink {name}: {}", error_chain(&error)));
                self.stop.send_replace(true);
            }
        }
    }

    /// Whether the sources have run out of time to stop.
    pub(super) fn sources_timed_out(&self) -> bool {
        self.enforce_deadline
            && self.stopped.is_some_and(|since| since.elapsed() >= self.deadline + DISCONNECT_GRACE)
    }

    /// Checks the stop signal. Sinks give up after three quarters of the deadline.
    pub(super) fn poll(&mut self) {
        if !*self.stop.borrow() {
            return;
        }
        self.shared.stopping.store(true, Ordering::Relaxed);
        let since = *self.stopped.get_or_insert_with(Instant::now);
        if since.elapsed() >= self.deadline * 3 / 4 {
            self.shared.giving_up.store(true, Ordering::Relaxed);
        }
    }
}
