//! A queue that passes container starts and exits from the source to the file reader.
//!
//! * The reader ends its batch at the exit time and sends `FlushReason::ContainerExit`, as the API reader does. Records
//!   of two runs are therefore not joined, however late they are read.
//! * For a log read afterwards, the container engine knows only the boundary before the latest run. Both readers flush
//!   there, so unfinished tool calls of the earlier run end as lost instead of running forever.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, MutexGuard};

use crate::base::event::Nanos;

/// Queue capacity; the oldest entries are dropped on overflow.
const CAPACITY: usize = 256;

/// The start or end of a container run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RunBoundary {
    /// The run started.
    Start,
    /// The run ended at this time. All its output is in the log, with timestamps up to this one.
    End(Nanos),
}

/// Boundaries that the reader has not processed yet.
#[derive(Debug, Default)]
pub(crate) struct RunBoundaries {
    pending: AtomicBool,
    queue: Mutex<VecDeque<RunBoundary>>,
}

impl RunBoundaries {
    fn lock(&self) -> MutexGuard<'_, VecDeque<RunBoundary>> {
        self.queue.lock().unwrap_or_else(|e| e.into_inner())
    }

    /// Queues a boundary.
    pub(crate) fn push(&self, boundary: RunBoundary) {
        let mut queue = self.lock();
        if queue.len() == CAPACITY {
            queue.pop_front();
        }
        queue.push_back(boundary);
        self.pending.store(true, Ordering::Release);
    }

    /// Whether any boundary is queued.
    pub(super) fn has_pending(&self) -> bool {
        self.pending.load(Ordering::Acquire)
    }

    /// Number of queued boundaries.
    pub(super) fn count(&self) -> usize {
        if self.has_pending() { self.lock().len() } else { 0 }
    }

    /// Peeks at the oldest boundary.
    pub(super) fn first(&self) -> Option<RunBoundary> {
        if self.has_pending() { self.lock().front().copied() } else { None }
    }

    /// Removes the oldest boundary.
    pub(super) fn pop(&self) -> Option<RunBoundary> {
        let mut queue = self.lock();
        let first = queue.pop_front();
        self.pending.store(!queue.is_empty(), Ordering::Release);
        first
    }
}
