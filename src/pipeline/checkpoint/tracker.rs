//! Tracks acks to find the positions that are safe to resume from.
//!
//! * A batch is committed for a branch once the branch has acked it and all earlier batches.
//! * A receipt dropped without an ack is lost: the branch never advances past its batch.
//! * Resume points are queued in order. A branch's position is the newest one it has passed.
//! * At most [`MAX_PENDING_POINTS`] are queued. Beyond that a middle one is dropped, which is always safe.
//!
//! Each partition has one tracker. It does no I/O; the [`checkpoint`](super::snapshot) persists its results.

use crate::base::event::FlushReason;

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, MutexGuard};

use serde_json::Value;

use super::{AckNotifier, RawJson};

/// Maximum resume points per partition that wait for acks.
pub const MAX_PENDING_POINTS: usize = 4;

/// Position and stage state captured together after a batch, from which a partition can resume exactly.
#[derive(Debug, Clone)]
pub struct ResumePoint {
    /// Number of the preceding batch; set by the tracker.
    pub batch: u64,
    /// Orders the partition's resume points, which may share a `seq`; set by the tracker.
    pub serial: u64,
    /// The source's position.
    pub position: RawJson,
    /// Records read so far in the partition.
    pub seq: u64,
    /// Serialised decoder and stage state, by key.
    pub states: RawJson<Vec<(String, Value)>>,
    /// Per branch: the keys pending in the stages on its path, as `(seq, index)`.
    pub pending_keys: Vec<Vec<(u64, u32)>>,
    /// Where to resume if the state is unusable: position and seq of the newest resume point before all buffered
    /// records. `None` means the start of the partition.
    pub fallback: Option<(RawJson, u64)>,
    /// Number of the last flush record reflected in the state. Later ones must be replayed.
    pub last_flush: u64,
    /// Epoch of the sequence numbers.
    pub epoch: u64,
    /// Number of the last sink state poll before this point.
    pub sink_poll: u64,
}

/// Records a flush that the input bytes did not trigger: its position, time and reason.
///
/// Sinks may have seen the flushed events, so a replay must repeat the flush to produce the same events. A record
/// without a reason flushes nothing, and only keeps `processed_at` or `file_start`.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct FlushRecord {
    /// Number within the partition, from 1.
    pub number: u64,
    /// Records read before it.
    pub seq: u64,
    /// The time passed to the stages, in ns since the Unix epoch.
    pub now: i64,
    /// Why the stages were flushed.
    #[serde(rename = "end")]
    pub reason: Option<FlushReason>,
    /// [`Batch::processed_at`](crate::base::event::Batch::processed_at) of the flush and of the records since the previous one.
    #[serde(default)]
    pub processed_at: Option<i64>,
    /// If the batch is the first of a log's next file: the position after it, which has the seed of that file's ids.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub file_start: Option<serde_json::Value>,
}

/// The ack tracker of one partition.
#[derive(Debug)]
pub struct AckTracker {
    state: Mutex<TrackerState>,
}

#[derive(Debug)]
struct TrackerState {
    /// Number of the oldest batch in `open`.
    first: u64,
    /// Per batch: bitmask of the branches that have acked it.
    open: VecDeque<u64>,
    branches: Box<[BranchAcks]>,
    points: VecDeque<Arc<ResumePoint>>,
    serial: u64,
    in_flight: u64,
}

#[derive(Clone, Debug, Default)]
struct BranchAcks {
    /// Every batch below this number is acked.
    committed: u64,
    /// A receipt was lost.
    lost: bool,
    /// The newest resume point that the branch has passed.
    passed: Option<Arc<ResumePoint>>,
}

impl AckTracker {
    /// Creates a tracker for `branches` branches (at most 64).
    pub fn new(branches: usize) -> Arc<AckTracker> {
        Arc::new(AckTracker {
            state: Mutex::new(TrackerState {
                first: 0,
                open: VecDeque::new(),
                branches: vec![BranchAcks::default(); branches].into(),
                points: VecDeque::new(),
                serial: 0,
                in_flight: 0,
            }),
        })
    }

    fn lock(&self) -> MutexGuard<'_, TrackerState> {
        self.state.lock().unwrap_or_else(|e| e.into_inner())
    }

    /// Opens the next batch: one receipt per branch.
    pub fn open(self: &Arc<Self>) -> Vec<AckReceipt> {
        self.open_with_notifier(None)
    }

    /// Opens the next batch. `notifier` is acked once every branch has acked the batch.
    pub fn open_with_notifier(self: &Arc<Self>, notifier: Option<AckNotifier>) -> Vec<AckReceipt> {
        let mut state = self.lock();
        let batch = state.first + state.open.len() as u64;
        state.open.push_back(0);
        let branches = state.branches.len();
        state.in_flight += branches as u64;
        drop(state);
        let receipt = |branch| {
            let notifier = notifier.as_ref().map(AckNotifier::fork);
            AckReceipt { tracker: self.clone(), batch, branch, acked: false, notifier }
        };
        let receipts = (0..branches).map(receipt).collect();
        if let Some(notifier) = notifier {
            // Each receipt holds its own handle.
            notifier.ack();
        }
        receipts
    }

    /// Adds a resume point after the last opened batch and returns its serial.
    pub fn add_resume_point(&self, mut mark: ResumePoint) -> u64 {
        let mut state = self.lock();
        mark.batch = (state.first + state.open.len() as u64).saturating_sub(1);
        state.serial += 1;
        mark.serial = state.serial;
        state.points.push_back(Arc::new(mark));
        if state.points.len() > MAX_PENDING_POINTS {
            state.points.remove(MAX_PENDING_POINTS / 2);
        }
        state.advance();
        state.serial
    }

    /// The newest resume point that each branch has passed.
    pub fn passed(&self) -> Vec<Option<Arc<ResumePoint>>> {
        self.lock().branches.iter().map(|branch| branch.passed.clone()).collect()
    }

    /// Per branch: number of the newest sink state poll that precedes all events a replay would resend; `u64::MAX` if
    /// it would resend none.
    pub fn sink_polls(&self) -> Vec<u64> {
        let state = self.lock();
        let opened = state.first + state.open.len() as u64;
        let sink_poll = |branch: &BranchAcks| match &branch.passed {
            Some(point) if point.batch + 1 == opened => u64::MAX,
            Some(point) => point.sink_poll,
            None => 0,
        };
        state.branches.iter().map(sink_poll).collect()
    }

    /// The serial of the newest resume point, if no batch follows it and every branch has passed it.
    pub fn settled_serial(&self) -> Option<u64> {
        let state = self.lock();
        let newest = state.points.back()?;
        (state.open.is_empty() && newest.batch + 1 == state.first).then_some(newest.serial)
    }

    /// Whether any receipt of the branch was lost.
    pub fn is_lost(&self, branch: usize) -> bool {
        self.lock().branches[branch].lost
    }

    /// Whether every branch has passed the newest resume point and no receipt is outstanding.
    pub fn is_fully_acked(&self) -> bool {
        let state = self.lock();
        let passed =
            |branch: &BranchAcks| branch.passed.as_ref().map_or(0, |mark| mark.serial) == state.serial;
        state.in_flight == 0 && state.branches.iter().all(passed)
    }

    /// Number of outstanding receipts.
    pub fn in_flight(&self) -> u64 {
        self.lock().in_flight
    }
}

impl TrackerState {
    fn ack(&mut self, batch: u64, branch: usize) {
        let Some(bits) = self.open.get_mut((batch - self.first) as usize) else {
            return;
        };
        *bits |= 1 << branch;
        self.advance();
    }

    fn advance(&mut self) {
        for (at, branch) in self.branches.iter_mut().enumerate() {
            while let Some(bits) = self.open.get((branch.committed - self.first) as usize)
                && bits & (1 << at) != 0
            {
                branch.committed += 1;
            }
            let newest = self.points.iter().rev().find(|mark| mark.batch < branch.committed);
            if let Some(point) = newest
                && branch.passed.as_ref().is_none_or(|old| old.serial < point.serial)
            {
                branch.passed = Some(point.clone());
            }
        }
        let min_committed = self.branches.iter().map(|branch| branch.committed).min().unwrap_or(u64::MAX);
        while self.first < min_committed && self.open.pop_front().is_some() {
            self.first += 1;
        }
        // Keep only the newest of the resume points that every branch has passed.
        while let [first, second, ..] = self.points.make_contiguous()
            && first.batch < min_committed
            && second.batch < min_committed
        {
            self.points.pop_front();
        }
    }
}

/// Acknowledges one batch for one branch.
///
/// If it is dropped without [`ack`](AckReceipt::ack), the batch counts as lost and is read again after a restart.
#[derive(Debug)]
#[must_use]
pub struct AckReceipt {
    tracker: Arc<AckTracker>,
    batch: u64,
    branch: usize,
    acked: bool,
    notifier: Option<AckNotifier>,
}

impl AckReceipt {
    /// Acknowledges that the destination has durably stored the whole batch, or that there was nothing to send.
    pub fn ack(mut self) {
        self.acked = true;
        let mut state = self.tracker.lock();
        state.in_flight -= 1;
        state.ack(self.batch, self.branch);
        drop(state);
        if let Some(notifier) = self.notifier.take() {
            notifier.ack();
        }
    }
}

impl Drop for AckReceipt {
    fn drop(&mut self) {
        if !self.acked {
            let mut state = self.tracker.lock();
            state.in_flight -= 1;
            state.branches[self.branch].lost = true;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn resume_point(seq: u64) -> ResumePoint {
        ResumePoint {
            batch: 0,
            serial: 0,
            position: seq.into(),
            seq,
            states: Default::default(),
            pending_keys: Vec::new(),
            fallback: None,
            last_flush: 0,
            epoch: 0,
            sink_poll: seq,
        }
    }

    fn seqs(tracker: &AckTracker) -> Vec<Option<u64>> {
        tracker.passed().iter().map(|m| m.as_ref().map(|m| m.seq)).collect()
    }

    #[test]
    fn tracker_is_settled_only_at_an_acked_resume_point() {
        let tracker = AckTracker::new(2);
        let receipts = tracker.open();
        let serial = tracker.add_resume_point(resume_point(1));
        for receipt in receipts {
            assert_eq!(tracker.settled_serial(), None);
            receipt.ack();
        }
        assert_eq!(tracker.settled_serial(), Some(serial));
        tracker.open().into_iter().for_each(AckReceipt::ack);
        assert_eq!(tracker.settled_serial(), None);
    }

    #[test]
    fn lost_batch_blocks_the_position() {
        let ledger = AckTracker::new(1);
        let mut receipts: Vec<_> = (0..3)
            .map(|n| {
                let receipt = ledger.open().remove(0);
                ledger.add_resume_point(resume_point(n + 1));
                receipt
            })
            .collect();
        let last = receipts.pop().unwrap();
        drop(receipts.pop());
        receipts.pop().unwrap().ack();
        last.ack();
        assert_eq!(seqs(&ledger), [Some(1)]);
        assert!(ledger.is_lost(0));
        assert_eq!(ledger.in_flight(), 0);
    }

    #[test]
    fn slow_branch_does_not_block_another() {
        let ledger = AckTracker::new(2);
        let mut first = ledger.open();
        ledger.add_resume_point(resume_point(1));
        first.remove(1).ack();
        assert_eq!(seqs(&ledger), [None, Some(1)]);
        first.remove(0).ack();
        assert_eq!(seqs(&ledger), [Some(1), Some(1)]);
    }

    #[test]
    fn sink_poll_precedes_all_replayed_batches() {
        let ledger = AckTracker::new(1);
        assert_eq!(ledger.sink_polls(), [0], "the progress of an earlier run is unknown");
        let first = ledger.open().remove(0);
        assert_eq!(ledger.sink_polls(), [0], "everything would be sent again");
        ledger.add_resume_point(resume_point(7));
        first.ack();
        assert_eq!(ledger.sink_polls(), [u64::MAX], "nothing lies behind the mark");
        ledger.open().remove(0).ack();
        assert_eq!(ledger.sink_polls(), [7]);
    }

    #[test]
    fn newer_resume_point_after_the_same_batch_wins() {
        let ledger = AckTracker::new(1);
        ledger.open().remove(0).ack();
        ledger.add_resume_point(resume_point(7));
        ledger.add_resume_point(ResumePoint { position: "elsewhere".into(), ..resume_point(7) });
        assert_eq!(ledger.passed()[0].as_ref().unwrap().position.get(), "elsewhere");
    }

    #[test]
    fn acked_batches_without_resume_points_are_pruned() {
        let ledger = AckTracker::new(1);
        for _ in 0..1000 {
            ledger.open().remove(0).ack();
        }
        assert!(ledger.lock().open.is_empty());
    }

    proptest! {
        #[test]
        fn no_branch_passes_an_unacked_batch(
            schedule in proptest::collection::vec((0usize..3, any::<prop::sample::Index>(), any::<bool>()), 1..80)
        ) {
            let ledger = AckTracker::new(2);
            let mut out: Vec<(u64, AckReceipt)> = Vec::new();
            let mut unsettled = [std::collections::BTreeSet::new(), std::collections::BTreeSet::new()];
            let mut opened = 0u64;
            for (what, which, lose) in schedule {
                match what {
                    0 => {
                        opened += 1;
                        for (branch, receipt) in ledger.open().into_iter().enumerate() {
                            unsettled[branch].insert(opened);
                            out.push((opened, receipt));
                        }
                    }
                    1 if opened > 0 => assert!(ledger.add_resume_point(resume_point(opened)) > 0),
                    _ if !out.is_empty() => {
                        let (batch, receipt) = out.swap_remove(which.index(out.len()));
                        let branch = receipt.branch;
                        if lose {
                            drop(receipt);
                        } else {
                            unsettled[branch].remove(&batch);
                            receipt.ack();
                        }
                    }
                    _ => {}
                }
                for (branch, passed) in seqs(&ledger).into_iter().enumerate() {
                    if let (Some(passed), Some(least)) = (passed, unsettled[branch].first()) {
                        prop_assert!(passed < *least);
                    }
                }
                prop_assert!(ledger.lock().points.len() <= MAX_PENDING_POINTS);
            }
        }
    }
}
