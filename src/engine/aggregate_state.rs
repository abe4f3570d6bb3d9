//! Durable aggregator totals across all lanes.
//!
//! * A lane adds each batch to its partition's *delta*, and hands the delta over with each resume point.
//! * The delta is committed to the *total* when its branch's saved position advances to that point, and one file holds
//!   both. After a kill, exactly the events missing from the total are counted again.
//! * One pending delta per partition and aggregator suffices: an aggregator acks a batch as soon as it is opened, so
//!   its branch is always at the newest resume point. If a receipt is lost, neither delta nor position advances again.
//! * A total is published to sinks only once it is durable. Without a data directory, and for partitions that cannot be
//!   replayed, deltas are committed immediately.

use std::collections::HashMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};

use tokio::runtime::Handle;
use tokio::sync::watch;

use crate::checkpoint::snapshot::{Checkpoint, SavedAggregate};
use crate::event::unix_now;
use crate::metrics::MetricsSnapshot;
use crate::output::{AnySink, SendError};
use crate::plan::Branch;
use crate::stages::aggregator::{AggregationProblems, AnyAggregate, PartitionWatermark, Watermark};
use crate::telemetry::BranchCounters;

use super::aggregate_queue::{AggregateQueues, OrphanedEvents};

/// A partition's delta per branch; `None` if it is empty or the branch has no aggregator.
pub(super) type AggregateParts = Vec<Option<AnyAggregate>>;

/// Drains the deltas of `from` into `into`.
fn merge(branches: &[Branch], into: &mut AggregateParts, from: &mut AggregateParts) {
    into.resize_with(branches.len(), || None);
    for ((branch, into), from) in branches.iter().zip(into).zip(from) {
        let (Some(fold), Some(mut part)) = (branch.fold(), from.take()) else { continue };
        match into {
            Some(into) => fold.merge(into, &mut part),
            None => *into = Some(part),
        }
    }
}

/// A partition's uncommitted deltas up to its newest resume point.
#[derive(Default)]
pub(super) struct PartitionDelta(Mutex<PendingDelta>);

#[derive(Default)]
pub(super) struct PendingDelta {
    /// Serial of the newest resume point.
    pub(super) serial: u64,
    parts: AggregateParts,
    reading: Option<ReadProgress>,
}

/// A partition's number in this run and its watermark, which is `None` once it is closed.
pub(super) type ReadProgress = (usize, Option<PartitionWatermark>);

impl PartitionDelta {
    /// Hold this lock while reading the tracker's resume points, so that they match the deltas.
    pub(super) fn lock(&self) -> MutexGuard<'_, PendingDelta> {
        self.0.lock().unwrap_or_else(|e| e.into_inner())
    }
}

impl PendingDelta {
    /// Merges in the deltas since the last resume point.
    pub(super) fn take(&mut self, branches: &[Branch], parts: &mut AggregateParts, reading: ReadProgress) {
        merge(branches, &mut self.parts, parts);
        self.reading = Some(reading);
    }
}

/// The totals of all aggregators.
pub(super) struct AggregateStore {
    /// Per branch; `None` if it has no aggregator.
    totals: Mutex<Vec<Option<AggregateTotal>>>,
    /// Whether the next run resumes from this state.
    goes_on: bool,
    /// Every source has opened its initial partitions.
    ready: AtomicBool,
    /// The shutdown signal.
    stop: watch::Receiver<bool>,
    /// All input has ended.
    ended: AtomicBool,
    /// A queue is full.
    full: AtomicBool,
    /// Events queued for removed sinks.
    left: OrphanedEvents,
}

struct AggregateTotal {
    state: AnyAggregate,
    /// Watermark of each open partition.
    readings: HashMap<usize, PartitionWatermark>,
    /// Queues for emitted and late events.
    queues: AggregateQueues,
    counters: Arc<BranchCounters>,
    /// Whether `saved` and `snapshot` are out of date.
    changed: bool,
    saved: Option<SavedAggregate>,
    shown: Arc<MetricsSnapshot>,
}

/// Per-branch metrics, to be published once their checkpoint is written.
pub(super) struct UnpublishedTotals(Vec<Option<Arc<MetricsSnapshot>>>);

impl AggregateStore {
    /// Restores the totals from a checkpoint.
    pub(super) fn new(
        branches: &[Branch],
        saved: &Checkpoint,
        queues: Vec<AggregateQueues>,
        counters: &[Arc<BranchCounters>],
        goes_on: bool,
        stop: watch::Receiver<bool>,
    ) -> AggregateStore {
        let folds: Vec<&str> =
            branches.iter().filter(|b| b.fold.is_some()).map(|b| b.name.as_str()).collect();
        let names: Vec<&str> = branches.iter().map(|b| b.name.as_str()).collect();
        let left = OrphanedEvents::find(saved, &queues, &folds, &names);
        let start = |((branch, queues), counters): ((&Branch, AggregateQueues), &Arc<BranchCounters>)| {
            let state = branch.fold()?.start(saved.folds.get(&branch.name).map(SavedAggregate::get).as_ref());
            let (readings, counters) = (HashMap::new(), counters.clone());
            Some(AggregateTotal {
                state,
                readings,
                queues,
                counters,
                changed: true,
                saved: None,
                shown: Arc::default(),
            })
        };
        AggregateStore {
            totals: Mutex::new(branches.iter().zip(queues).zip(counters).map(start).collect()),
            goes_on,
            stop,
            ready: AtomicBool::new(false),
            ended: AtomicBool::new(false),
            full: AtomicBool::new(false),
            left,
        }
    }

    /// Registers a partition. No window closes until its watermark is known.
    pub(super) fn opened(&self, number: usize) {
        self.move_fronts((number, Some(PartitionWatermark::default())), |_| true);
    }

    /// Signals that every source has opened its initial partitions.
    pub(super) fn ready(&self) {
        self.ready.store(true, Ordering::Relaxed);
    }

    /// Signals that this run's input is fully committed. `more`: a later run continues it.
    pub(super) fn input_ended(&self, more: bool) {
        self.ended.store(!more, Ordering::Relaxed);
    }

    /// Number of queued events that are neither delivered nor saved.
    pub(super) fn lost(&self) -> u64 {
        let totals = self.lock();
        let queues = totals.iter().flatten().flat_map(|total| total.queues.all());
        if self.goes_on { 0 } else { queues.map(|queue| queue.len()).sum() }
    }

    /// Whether sources must pause because a queue is full. Always false during shutdown.
    pub(super) fn is_full(&self) -> bool {
        self.full.load(Ordering::Relaxed) && !*self.stop.borrow()
    }

    fn move_fronts(&self, (number, reading): ReadProgress, chosen: impl Fn(usize) -> bool) {
        let mut totals = self.lock();
        for (_, total) in totals.iter_mut().enumerate().filter(|(at, _)| chosen(*at)) {
            let Some(total) = total else { continue };
            match reading {
                Some(reading) => drop(total.readings.insert(number, reading)),
                None => drop(total.readings.remove(&number)),
            }
        }
    }

    fn lock(&self) -> MutexGuard<'_, Vec<Option<AggregateTotal>>> {
        self.totals.lock().unwrap_or_else(|e| e.into_inner())
    }

    /// Whether there is no aggregator.
    pub(super) fn is_empty(&self) -> bool {
        self.lock().iter().all(Option::is_none)
    }

    /// Commits deltas immediately, for input that will not be replayed.
    pub(super) fn add(&self, branches: &[Branch], parts: &mut AggregateParts, reading: ReadProgress) {
        self.add_where(branches, parts, |_| true);
        self.move_fronts(reading, |_| true);
    }

    /// Commits the deltas of the branches whose saved position has advanced to the deltas' resume point.
    pub(super) fn add_moved(
        &self,
        branches: &[Branch],
        handed: &mut PendingDelta,
        moved: impl Fn(usize) -> bool,
    ) {
        self.add_where(branches, &mut handed.parts, &moved);
        if let Some(reading) = handed.reading {
            // A closed partition never holds back the watermark.
            self.move_fronts(reading, |at| reading.1.is_none() || moved(at));
        }
    }

    /// Drops a partition that another consumer has taken over, discarding its uncommitted deltas. Returns `false` if it
    /// is still being read.
    pub(super) fn forget(&self, handed: &PendingDelta) -> bool {
        let Some(gone @ (_, None)) = handed.reading else { return false };
        self.move_fronts(gone, |_| true);
        true
    }

    fn add_where(&self, branches: &[Branch], parts: &mut AggregateParts, chosen: impl Fn(usize) -> bool) {
        if parts.iter().all(Option::is_none) {
            return;
        }
        let mut totals = self.lock();
        for (at, part) in parts.iter_mut().enumerate().filter(|(at, _)| chosen(*at)) {
            if let (Some(total), Some(fold), Some(part)) = (&mut totals[at], branches[at].fold(), part.take())
            {
                fold.add(&mut total.state, part);
                total.changed = true;
            }
        }
    }

    /// Closes due windows and adds totals and queues to the checkpoint, if any. Publish the result once that is
    /// written.
    pub(super) fn compose(
        &self,
        branches: &[Branch],
        mut saved: Option<&mut Checkpoint>,
    ) -> UnpublishedTotals {
        let now = unix_now();
        let (mut unshown, mut full) = (Vec::new(), false);
        let was_full = self.full.load(Ordering::Relaxed);
        for (branch, total) in branches.iter().zip(self.lock().iter_mut()) {
            let (Some(fold), Some(total)) = (branch.fold(), total) else {
                unshown.push(None);
                continue;
            };
            total.changed |= fold.tidy(&mut total.state, now);
            total.queues.all().for_each(|queue| queue.settle());
            if was_full {
                // Sources were paused by backpressure, so restart their idle timers.
                let quiet = total.readings.values_mut().filter_map(|reading| reading.quiet.as_mut());
                quiet.for_each(|since| *since = now);
            }
            if let Some(queue) = &total.queues.made {
                // At shutdown sources close partitions that still have unread data, which must not close windows.
                let ended = self.ended.load(Ordering::Relaxed);
                if ended || !queue.is_full() && !*self.stop.borrow() {
                    let clock = Watermark {
                        now,
                        readings: &total.readings,
                        ready: self.ready.load(Ordering::Relaxed),
                        ended,
                        goes_on: self.goes_on,
                    };
                    let made = fold.take_due(&mut total.state, &clock);
                    // The end of input may reset the windows.
                    total.changed |= ended || !made.is_empty();
                    queue.add(made);
                }
            }
            if let Some(queue) = &total.queues.late {
                queue.add_whole(fold.take_late(&mut total.state));
            }
            for queue in total.queues.all() {
                full |= queue.is_full();
                if let Some(saved) = &mut saved {
                    queue.save(saved);
                }
            }
            let AggregationProblems { late, over, refused } = fold.troubles(&total.state);
            total.counters.late.set(late);
            total.counters.over.set(over);
            total.counters.refused.set(refused);
            if std::mem::take(&mut total.changed) {
                if saved.is_some() {
                    total.saved = Some(SavedAggregate::new(&fold.save(&total.state)));
                }
                total.shown = Arc::new(fold.snapshot(&total.state));
            }
            if let (Some(saved), Some(own)) = (&mut saved, &total.saved) {
                saved.folds.insert(branch.name.clone(), own.clone());
            }
            unshown.push(Some(total.shown.clone()));
        }
        if let Some(saved) = saved {
            self.left.save(saved);
        }
        self.full.store(full, Ordering::Relaxed);
        UnpublishedTotals(unshown)
    }
}

impl UnpublishedTotals {
    /// Publishes the totals to the metric sinks. Call it once they are saved, or if there is no checkpoint.
    pub(super) fn show(self, branches: &[Branch]) {
        for (branch, snapshot) in branches.iter().zip(self.0) {
            if let (AnySink::Metrics(sink), Some(snapshot)) = (&branch.sink, snapshot) {
                sink.show(snapshot);
            }
        }
    }
}

/// Closes the metric sinks after the final publish. Returns the errors by sink name.
pub(super) fn close(branches: &[Branch], runtime: &Handle) -> Vec<(String, SendError)> {
    let mut failed = Vec::new();
    for branch in branches {
        if let AnySink::Metrics(sink) = &branch.sink
            && let Err(error) = runtime.block_on(sink.close())
        {
            failed.push((branch.name.clone(), error));
        }
    }
    failed
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::event::{Batch, Identity, PartitionId, Row, Text};
    use crate::metrics::ExpositionFormat;
    use crate::plan::{self, Plan};

    fn branches() -> Vec<Branch> {
        let text = "
sources: { a: { file: { paths: [a.log] } } }
sinks:
  log: { blackhole: {} }
  scrape:
    stages: [ { metrics: { tools: false, own: [ { counter: events_total } ] } } ]
    prometheus: {}
";
        Plan::from_text("test.yaml", text, &plan::CheckOptions::default()).plan.unwrap().branches
    }

    /// A lane's deltas after `events` events.
    fn parts(branches: &[Branch], events: usize) -> AggregateParts {
        let partition = PartitionId {
            key: "a/p".into(),
            name: "p".into(),
            identity: Identity::File,
            origin: Arc::default(),
        };
        let mut batch = Batch::new(Arc::new(partition), Text::default());
        batch.rows.resize(events, Row::default());
        let fold = branches[1].fold().unwrap();
        let mut part = fold.part();
        fold.absorb(&mut part, &batch);
        vec![None, Some(part)]
    }

    fn shown(unshown: &UnpublishedTotals) -> String {
        let text = ExpositionFormat::Text.encode(unshown.0[1].as_ref().unwrap());
        let text = String::from_utf8(text).unwrap();
        text.lines().find(|line| line.starts_with("events_total")).unwrap_or("nothing").to_owned()
    }

    fn kept(branches: &[Branch], saved: &Checkpoint) -> AggregateStore {
        let counters: Vec<_> = branches.iter().map(|_| Arc::default()).collect();
        AggregateStore::new(
            branches,
            saved,
            vec![AggregateQueues::default(); branches.len()],
            &counters,
            true,
            watch::channel(false).1,
        )
    }

    #[test]
    fn delta_is_committed_when_the_saved_position_advances() {
        let branches = branches();
        let (kept, counted) = (kept(&branches, &Checkpoint::default()), PartitionDelta::default());
        for events in [2, 3] {
            counted.lock().take(&branches, &mut parts(&branches, events), (1, None));
            kept.add_moved(&branches, &mut counted.lock(), |_| false);
            assert_eq!(shown(&kept.compose(&branches, None)), "nothing");
        }
        kept.add_moved(&branches, &mut counted.lock(), |at| at == 1);
        // A second commit adds nothing.
        kept.add_moved(&branches, &mut counted.lock(), |at| at == 1);
        let mut saved = Checkpoint::default();
        assert_eq!(shown(&kept.compose(&branches, Some(&mut saved))), "events_total 5");
        let next = self::kept(&branches, &saved);
        next.add(&branches, &mut parts(&branches, 1), (1, None));
        assert_eq!(shown(&next.compose(&branches, Some(&mut saved))), "events_total 6");
        assert_eq!(saved.folds.keys().collect::<Vec<_>>(), ["scrape"]);
    }
}
