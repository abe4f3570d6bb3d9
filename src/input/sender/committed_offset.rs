//! Offsets that are stored outside the checkpoint, such as in a Kafka consumer group.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

/// The offset that a source may commit externally: all earlier records are durably delivered, and none is still
/// buffered. The engine updates it about once a second.
#[derive(Debug)]
pub struct CommittedOffset {
    offset: AtomicU64,
    drained: AtomicBool,
}

impl CommittedOffset {
    /// Starts at `offset`.
    pub fn new(offset: u64) -> CommittedOffset {
        CommittedOffset { offset: AtomicU64::new(offset), drained: AtomicBool::new(false) }
    }

    /// The number of records that need not be read again.
    pub fn offset(&self) -> u64 {
        self.offset.load(Ordering::SeqCst)
    }

    /// Whether the partition is closed and all its batches are acknowledged.
    pub fn is_drained(&self) -> bool {
        self.drained.load(Ordering::SeqCst)
    }

    /// Advances the offset; it never decreases.
    pub fn publish(&self, offset: u64, drained: bool) {
        self.offset.fetch_max(offset, Ordering::SeqCst);
        self.drained.store(drained, Ordering::SeqCst);
    }
}
