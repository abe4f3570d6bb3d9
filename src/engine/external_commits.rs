//! Offset commits for partitions whose offsets are stored outside the checkpoint.
//!
//! * An offset may be committed once every branch has passed it and no earlier record is buffered, because the consumer
//!   that resumes there has no stage state.
//! * It is published only after dead letters and acked sink data are durable.

use std::sync::{Arc, Mutex, MutexGuard};

use crate::checkpoint::{AckTracker, ResumePoint};
use crate::input::sender::CommittedOffset;

use super::partition_state::first_awaited;

/// The partitions whose offsets are stored externally.
#[derive(Debug, Default)]
pub(super) struct ExternalCommits {
    all: Mutex<Vec<ExternalPartition>>,
}

#[derive(Debug)]
struct ExternalPartition {
    number: usize,
    ledger: Arc<AckTracker>,
    safe: Arc<CommittedOffset>,
    gone: bool,
}

/// Offsets to publish once the data before them is durable.
pub(super) struct PendingCommits(Vec<(Arc<CommittedOffset>, u64, bool)>);

impl ExternalCommits {
    fn lock(&self) -> MutexGuard<'_, Vec<ExternalPartition>> {
        self.all.lock().unwrap_or_else(|e| e.into_inner())
    }

    /// Registers a partition.
    pub(super) fn open(&self, number: usize, ledger: &Arc<AckTracker>, safe: Arc<CommittedOffset>) {
        self.lock().push(ExternalPartition { number, ledger: ledger.clone(), safe, gone: false });
    }

    /// Marks a partition as closed, after its last resume point.
    pub(super) fn gone(&self, number: usize) {
        for entry in self.lock().iter_mut().filter(|entry| entry.number == number) {
            entry.gone = true;
        }
    }

    /// Whether a source waits for the final commit of a closed partition.
    pub(super) fn waits(&self) -> bool {
        self.lock().iter().any(|entry| entry.gone)
    }

    /// Collects the offsets that have advanced in the ack trackers.
    pub(super) fn look(&self) -> PendingCommits {
        let mut looks = Vec::new();
        self.lock().retain(|entry| {
            // The source stopped waiting and dropped its handle.
            if entry.gone && Arc::strong_count(&entry.safe) == 1 {
                return false;
            }
            if entry.safe.is_settled() {
                return false;
            }
            let settled = entry.gone && entry.ledger.is_settled();
            let offset = safe_offset(&entry.ledger.passed());
            if offset > entry.safe.offset() || settled {
                looks.push((entry.safe.clone(), offset, settled));
            }
            // Keep polling the entry until its final offset is published.
            true
        });
        PendingCommits(looks)
    }
}

impl PendingCommits {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Publishes the offsets to the sources. The data before them must be durable.
    pub(super) fn publish(self) {
        for (safe, offset, settled) in self.0 {
            safe.publish(offset, settled);
        }
    }
}

/// The number of records before the first one that any branch has not acked or still buffers.
fn safe_offset(passed: &[Option<Arc<ResumePoint>>]) -> u64 {
    let of = |(branch, mark): (usize, &Option<Arc<ResumePoint>>)| {
        let Some(mark) = mark else { return 0 };
        let first = mark.owed.get(branch).and_then(|owed| first_awaited(owed));
        first.map_or(mark.seq, |first| first.saturating_sub(1).min(mark.seq))
    };
    passed.iter().enumerate().map(of).min().unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::event::EventKey;

    fn mark(seq: u64, owed: Vec<Vec<(u64, u32)>>) -> Option<Arc<ResumePoint>> {
        Some(Arc::new(ResumePoint {
            batch: 0,
            serial: 0,
            position: seq.into(),
            seq,
            memory: Vec::new(),
            owed,
            fallback: None,
            cut: 0,
            epoch: 0,
            look: 0,
        }))
    }

    #[test]
    fn offset_waits_for_every_branch_and_for_buffered_records() {
        for (passed, safe) in [
            (vec![mark(20, vec![vec![]])], 20),
            (vec![mark(20, vec![vec![(15, 0), (18, 1)]])], 14),
            (vec![mark(20, vec![vec![(2, EventKey::LATE + 1), (18, 1)]])], 17),
            (vec![mark(20, vec![vec![], vec![]]), mark(12, vec![vec![], vec![]])], 12),
            (vec![mark(20, vec![vec![], vec![(3, 0)]]), mark(20, vec![vec![], vec![(4, 0)]])], 3),
            (vec![mark(20, vec![vec![], vec![]]), None], 0),
        ] {
            assert_eq!(safe_offset(&passed), safe);
        }
    }

    #[test]
    fn closed_partition_finishes_with_its_last_ack() {
        let (elsewhere, ledger) = (ExternalCommits::default(), AckTracker::new(1));
        let safe = Arc::new(CommittedOffset::new(5));
        elsewhere.open(1, &ledger, safe.clone());
        let receipt = ledger.open().remove(0);
        ledger.mark(ResumePoint::clone(&mark(9, vec![vec![]]).unwrap()));
        elsewhere.gone(1);
        elsewhere.look().publish();
        assert_eq!((safe.offset(), safe.is_settled()), (5, false));
        receipt.delivered();
        elsewhere.look().publish();
        assert_eq!((safe.offset(), safe.is_settled()), (9, true));
        elsewhere.look();
        assert!(!elsewhere.waits());
    }
}
