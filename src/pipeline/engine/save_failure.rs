//! Tracks whether the run's state can be saved.
//!
//! A failed write of the checkpoint, the journal or a dead letter is repaired by the next checkpoint that succeeds. It
//! therefore fails the run only if it lasts until the end.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Instant;

use crate::base::telemetry::CheckpointCounters;
use crate::base::telemetry::health::Failing;

/// The latest error since the last successful checkpoint.
pub(super) struct SaveFailure {
    error: Mutex<Option<String>>,
    counters: Arc<CheckpointCounters>,
}

impl SaveFailure {
    pub(super) fn new(counters: Arc<CheckpointCounters>) -> SaveFailure {
        SaveFailure { error: Mutex::default(), counters }
    }

    fn lock(&self) -> MutexGuard<'_, Option<String>> {
        self.error.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Counts a failed write, and logs the first of a series.
    pub(super) fn report(&self, text: String) {
        let mut error = self.lock();
        self.counters.failures.add(1);
        let mut latest = self.counters.latest.lock().unwrap_or_else(PoisonError::into_inner);
        let since =
            latest.as_ref().filter(|_| error.is_some()).map_or_else(Instant::now, |failing| failing.since);
        *latest = Some(Failing { since, reason: text.clone() });
        if error.is_none() {
            tracing::error!("{text}");
            self.counters.failing.add(1);
        }
        *error = Some(text);
    }

    /// Records a successful checkpoint.
    pub(super) fn clear(&self) {
        if self.take().is_some() {
            tracing::warn!("the checkpoint can be written again");
        }
    }

    /// Takes the error that no checkpoint has repaired.
    pub(super) fn take(&self) -> Option<String> {
        self.lock().take().inspect(|_| self.counters.failing.sub(1))
    }
}
