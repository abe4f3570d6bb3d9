//! A queue that passes container starts and exits from the source to the file reader.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, MutexGuard};

use crate::event::Nanos;

/// Queue capacity; the oldest entries are dropped on overflow.
const MOST: usize = 256;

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
    waiting: AtomicBool,
    turns: Mutex<VecDeque<RunBoundary>>,
}

impl RunBoundaries {
    fn lock(&self) -> MutexGuard<'_, VecDeque<RunBoundary>> {
        self.turns.lock().unwrap_or_else(|e| e.into_inner())
    }

    /// Queues a boundary.
    pub(crate) fn tell(&self, turn: RunBoundary) {
        let mut turns = self.lock();
        if turns.len() == MOST {
            turns.pop_front();
        }
        turns.push_back(turn);
        self.waiting.store(true, Ordering::Release);
    }

    /// Whether any boundary is queued.
    pub(super) fn is_waiting(&self) -> bool {
        self.waiting.load(Ordering::Acquire)
    }

    /// Number of queued boundaries.
    pub(super) fn count(&self) -> usize {
        if self.is_waiting() { self.lock().len() } else { 0 }
    }

    /// Peeks at the oldest boundary.
    pub(super) fn first(&self) -> Option<RunBoundary> {
        if self.is_waiting() { self.lock().front().copied() } else { None }
    }

    /// Removes the oldest boundary.
    pub(super) fn take(&self) -> Option<RunBoundary> {
        let mut turns = self.lock();
        let first = turns.pop_front();
        self.waiting.store(!turns.is_empty(), Ordering::Release);
        first
    }
}
