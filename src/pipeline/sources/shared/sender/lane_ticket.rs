//! Feedback from a lane to the source of a batch.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

/// Bytes that a queued batch counts for on top of its text, which limits the number of markers.
const BATCH_COST: usize = 16 << 10;

/// Travels with a batch until its lane has processed it.
pub struct LaneTicket {
    /// The cost of all queued batches, and that of this one.
    queued: Arc<AtomicUsize>,
    cost: usize,
    /// Present if the source asks whether this batch leaves anything buffered.
    pub(super) drained: Option<Arc<AtomicBool>>,
}

impl LaneTicket {
    pub(super) fn new(queued: Arc<AtomicUsize>) -> LaneTicket {
        LaneTicket { queued, cost: 0, drained: None }
    }

    /// Counts a batch of `bytes` bytes as queued until the ticket is dropped.
    pub(super) fn enqueue(&mut self, bytes: usize) {
        self.cost = BATCH_COST + bytes;
        self.queued.fetch_add(self.cost, Ordering::Relaxed);
    }

    /// Reports, if the source asked, whether the stages have nothing left to flush after this batch.
    pub fn report_drained(&self, is_drained: impl FnOnce() -> bool) {
        if let Some(drained) = &self.drained {
            drained.store(is_drained(), Ordering::Relaxed);
        }
    }
}

impl Drop for LaneTicket {
    fn drop(&mut self) {
        self.queued.fetch_sub(self.cost, Ordering::Relaxed);
    }
}
