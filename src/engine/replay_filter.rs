//! Skips the events that a branch received before the last restart.

use rustc_hash::FxHashSet;

use crate::checkpoint::snapshot::SavedBranch;
use crate::event::{Batch, EventKey};

/// Skips keys up to the saved `seq`, except those that were pending.
pub(super) struct ReplayFilter {
    seq: u64,
    pending: FxHashSet<EventKey>,
}

impl ReplayFilter {
    pub(super) fn new(saved: Option<&SavedBranch>) -> ReplayFilter {
        let Some(saved) = saved else { return ReplayFilter { seq: 0, pending: FxHashSet::default() } };
        let pending = saved.owed.iter().map(|&(seq, index)| EventKey { seq, index }).collect();
        ReplayFilter { seq: saved.seq, pending }
    }

    /// The highest `seq` that may be skipped.
    pub(super) fn seq(&self) -> u64 {
        self.seq
    }

    /// Whether any row of a batch may be skipped; cheap once the saved position is passed.
    pub(super) fn may_skip(&self, batch: &Batch) -> bool {
        self.seq > 0 && batch.rows.iter().any(|row| row.key.seq <= self.seq)
    }

    pub(super) fn skips(&self, key: EventKey) -> bool {
        key.seq <= self.seq && !self.pending.contains(&key)
    }
}
