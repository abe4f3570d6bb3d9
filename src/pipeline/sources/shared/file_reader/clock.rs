//! The file reader's source of time, which tests replace to reach a timeout without waiting for it.

use std::time::{Duration, Instant};

use super::file_events::{DirWatcher, WakeReason};
use crate::base::event::{Nanos, unix_now};

/// Reads the time and waits for it to pass.
pub(super) trait Clock {
    /// The monotonic time, for deadlines.
    fn now(&self) -> Instant;

    /// The wall-clock time, for positions and for comparing with file times.
    fn unix_now(&self) -> Nanos;

    /// Waits until `watcher` has an event or `timeout` has passed.
    fn wait(&self, watcher: &DirWatcher, timeout: Duration) -> WakeReason;
}

/// The operating system's clock.
pub(super) struct SystemClock;

impl Clock for SystemClock {
    fn now(&self) -> Instant {
        Instant::now()
    }

    fn unix_now(&self) -> Nanos {
        unix_now()
    }

    fn wait(&self, watcher: &DirWatcher, timeout: Duration) -> WakeReason {
        watcher.wait(timeout)
    }
}
