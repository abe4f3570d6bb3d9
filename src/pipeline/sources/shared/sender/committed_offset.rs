//! Offsets that are stored outside the checkpoint, such as in a Kafka consumer group.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

/// How far a record must have come before its offset is committed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CommitPoint {
    /// It may be in a spool, because only this data directory's pipeline resumes from the offset.
    Spooled,
    /// It has left the spools, because another process may resume from the offset while this one never returns.
    Delivered,
}

/// The offset that a source may commit externally: all earlier records have reached the [`CommitPoint`], and none is
/// still buffered. The engine updates it about once a second.
#[derive(Debug)]
pub struct CommittedOffset {
    offset: AtomicU64,
    drained: AtomicBool,
    point: CommitPoint,
}

impl CommittedOffset {
    /// Starts at `offset`.
    pub fn new(offset: u64, point: CommitPoint) -> CommittedOffset {
        CommittedOffset { offset: AtomicU64::new(offset), drained: AtomicBool::new(false), point }
    }

    /// How far the records before the offset have come.
    pub fn point(&self) -> CommitPoint {
        self.point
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
