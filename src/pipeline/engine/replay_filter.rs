//! Skips the events that a branch received before the last restart.
//!
//! * The source resumes at the saved position, so stages see the same input again. A branch skips an event if its `seq`
//!   is at most the branch's and its key is not pending. A slow sink thus causes no duplicates in another.
//! * A *late* key (`EventKey::LATE`) is pending, but blocks neither the position nor later records. It stands for a
//!   counted tool call that hangs, and may end as lost at any time or never.
//! * A flush caused by the clock or a container exit cannot be derived from the input, so the lane journals a
//!   `FlushRecord`. A replay repeats it after the same record with the same time. Records are therefore grouped
//!   identically, and stages need no replay logic.
//! * Loki recognises a resent event by its time. For events without one, a replay therefore reuses the journalled time
//!   at which the lane processed their batch.
//! * After a gap, old sequence numbers would refer to different records. `PartitionSender::skip_gap` flushes stage
//!   state and starts a new epoch, numbered above every branch. The API reader detects a missing start from the first
//!   record's time.
//! * If saved state is unusable because a stage's settings changed, the partition rewinds to the newest resume point
//!   before all buffered records, and branches skip nothing: duplicates are preferred to loss. Only an aggregating
//!   branch keeps its position, because grouping a record differently is better than counting it twice.

use rustc_hash::FxHashSet;

use crate::base::event::{Batch, EventKey};
use crate::pipeline::checkpoint::snapshot::SavedBranch;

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
        key.seq <= self.seq && !self.pending.contains(&key) && !self.pending.contains(&key.to_list())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_elements_of_a_pending_record_are_pending() {
        let record = |seq| EventKey { seq, index: 0 };
        let filter = ReplayFilter { seq: 9, pending: FxHashSet::from_iter([record(5)]) };
        assert!(!filter.skips(record(5).to_element(3999)));
        assert!(filter.skips(record(6).to_element(1)));
    }
}
