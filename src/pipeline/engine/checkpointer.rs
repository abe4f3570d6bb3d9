//! Writes the checkpoint about once a second, from the positions that the ack trackers have committed.
//!
//! * A sink's saved state predates everything that a replay would resend. Sink states are polled once a second, each
//!   resume point records the last poll before it, and the oldest such poll is saved. (The `file` sink finds already
//!   written events after its saved length.)
//! * Sinks sync acked data before positions are written.
//! * Stage state comes from the slowest branch's resume point. Each branch also saves its own seq and pending keys.
//! * A branch never moves backwards: during a replay it keeps its old position until a resume point passes it.
//! * Partitions not opened in this run keep their saved state.
//! * A retired partition leaves the checkpoint once it is closed and every branch has acked it. Its last deltas are
//!   committed in that same checkpoint.
//! * Aggregator deltas are committed as their branches' saved positions advance; see
//!   [`aggregate_state`](super::aggregate_state).
//!
//! A save polls the sinks' state (`Sink::save`), reads the ack trackers, syncs the sinks and replaces the file, in that
//! order. Positions and stage state are shared JSON text (`RawJson`). A save updates only the partitions that moved,
//! but writes all, so its interval grows above 5,000 partitions.

use std::collections::{HashMap, HashSet, VecDeque};
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use crate::base::event::Nanos;
use crate::pipeline::checkpoint::data_dir::{DataDir, DataDirError};
use crate::pipeline::checkpoint::snapshot::new_epoch;
use crate::pipeline::checkpoint::snapshot::{Checkpoint, SavedBranch, SavedPartition};
use crate::pipeline::checkpoint::{AckTracker, FlushRecord, RawJson, ResumePoint};
use serde_json::Value;

use crate::base::telemetry::failpoint;
use crate::pipeline::plan::{Branch, PlannedStage};
use crate::pipeline::sinks::shared::{AnySink, SendError};
use crate::pipeline::stages::Stage;

use super::aggregate_state::{AggregateStore, PartitionDelta};

/// Why a checkpoint was not written. The previous one remains valid.
#[derive(Debug, thiserror::Error)]
pub(super) enum CheckpointError {
    #[error(transparent)]
    Store(#[from] DataDirError),
    #[error(transparent)]
    Sink(#[from] SendError),
}

/// Maximum polled states kept per sink. Beyond that a middle one is dropped, which is always safe.
const MAX_SINK_STATES: usize = 64;

/// Time between checkpoints per partition. Each checkpoint rewrites all partitions, so this bounds the write rate.
const INTERVAL_PER_PARTITION: Duration = Duration::from_micros(200);

/// The saved state of a running pipeline.
pub(super) struct Checkpointer {
    state: Mutex<CheckpointState>,
    /// Serialises checkpoint writes.
    saving: Mutex<()>,
    /// Number of sink state polls so far.
    sink_polls: AtomicU64,
    branches: Vec<String>,
}

struct CheckpointState {
    store: DataDir,
    /// The next checkpoint, updated in place so that an idle partition costs no work.
    checkpoint: Checkpoint,
    /// `checkpoint` differs from the file.
    changed: bool,
    /// Keys of open partitions whose first batch has not reached a lane.
    opening: HashSet<String>,
    /// Every source has opened its initial partitions.
    ready: bool,
    /// A new partition's start position is not saved yet.
    has_unsaved: bool,
    open: HashMap<String, OpenPartition>,
    /// Deltas of partitions that have since been reopened.
    superseded: Vec<Arc<PartitionDelta>>,
    /// Deltas of partitions that another consumer has taken over, kept until they are closed here.
    forgotten: Vec<Arc<PartitionDelta>>,
    /// Partitions whose input is gone, by key, until they are delivered.
    retired: HashMap<String, Option<SourceTime>>,
    /// Per branch: sink states by poll number, starting with the one that the previous run saved.
    sinks: Vec<VecDeque<(u64, Value)>>,
}

/// A source's name, and the time that it has read up to in a partition.
type SourceTime = (String, Nanos);

struct OpenPartition {
    tracker: Arc<AckTracker>,
    delta: Arc<PartitionDelta>,
    /// The [`AckTracker::settled_serial`] that the checkpoint reflects.
    settled: Option<u64>,
}

impl Checkpointer {
    /// Opens the data directory and returns the saved checkpoint.
    pub(super) fn open(
        dir: &Path,
        name: &str,
        branches: &[Branch],
    ) -> Result<(Checkpointer, Checkpoint), DataDirError> {
        let (store, saved) = DataDir::open(dir, name)?;
        let initial_states =
            |b: &Branch| saved.sinks.get(&b.name).map(|state| (0, state.clone())).into_iter().collect();
        let state = CheckpointState {
            store,
            checkpoint: Checkpoint {
                partitions: saved.partitions.clone(),
                started: saved.started.clone(),
                retired_until: saved.retired_until.clone(),
                ..Checkpoint::default()
            },
            changed: true,
            opening: HashSet::new(),
            ready: false,
            has_unsaved: false,
            open: HashMap::new(),
            superseded: Vec::new(),
            forgotten: Vec::new(),
            retired: HashMap::new(),
            sinks: branches.iter().map(initial_states).collect(),
        };
        let branches = branches.iter().map(|b| b.name.clone()).collect();
        let (state, saving) = (Mutex::new(state), Mutex::new(()));
        Ok((Checkpointer { state, saving, sink_polls: AtomicU64::new(0), branches }, saved))
    }

    fn lock(&self) -> MutexGuard<'_, CheckpointState> {
        self.state.lock().unwrap_or_else(|e| e.into_inner())
    }

    /// Number of sink state polls so far.
    pub(super) fn sink_polls(&self) -> u64 {
        self.sink_polls.load(Ordering::SeqCst)
    }

    /// The shortest time between periodic checkpoints.
    ///
    /// A checkpoint takes about 1.5 KB per file, so the interval exceeds a second beyond 5,000 files, and is 4 seconds for
    /// 20,000.
    pub(super) fn min_interval(&self) -> Duration {
        INTERVAL_PER_PARTITION * u32::try_from(self.lock().checkpoint.partitions.len()).unwrap_or(u32::MAX)
    }

    /// Notes that a source opened a partition, before its lane registers it. A new partition is saved with position
    /// `start`.
    pub(super) fn opening(&self, key: &str, start: &Value) {
        let mut state = self.lock();
        state.retired.remove(key);
        let is_new = !state.checkpoint.partitions.contains_key(key);
        if state.open.contains_key(key) || is_new && start.is_null() {
            return;
        }
        state.opening.insert(key.to_owned());
        if is_new {
            let initial = SavedPartition {
                position: RawJson::new(start),
                epoch: new_epoch(),
                ..SavedPartition::default()
            };
            state.checkpoint.partitions.insert(key.to_owned(), initial);
            (state.has_unsaved, state.changed) = (true, true);
        }
    }

    /// The saved start time of a source or a partition.
    pub(super) fn start_time(&self, key: &str) -> Option<Nanos> {
        self.lock().checkpoint.started.get(key).copied()
    }

    /// Saves the start time of a source or a partition, and returns the previous one.
    pub(super) fn save_start_time(&self, key: String, time: Nanos) -> Option<Nanos> {
        let mut state = self.lock();
        state.changed = true;
        state.checkpoint.started.insert(key, time)
    }

    /// Removes and returns the start times whose keys have this prefix, by the rest of the key.
    pub(super) fn take_start_times(&self, prefix: &str) -> HashMap<String, Nanos> {
        let mut state = self.lock();
        let taken = state.checkpoint.started.extract_if(|key, _| key.starts_with(prefix));
        taken.map(|(key, time)| (key[prefix.len()..].to_owned(), time)).collect()
    }

    /// Whether a new partition's start position is not saved yet.
    pub(super) fn has_unsaved(&self) -> bool {
        // Wait for a checkpoint in progress: it has cleared the flag but is not durable yet.
        let _guard = self.saving.lock().unwrap_or_else(|e| e.into_inner());
        self.lock().has_unsaved
    }

    /// Signals that every source has opened its initial partitions.
    pub(super) fn ready(&self) {
        self.lock().ready = true;
    }

    /// Makes `tracker` the source of the partition's saved state. Returns that state as it is so far.
    pub(super) fn register(
        &self,
        key: &str,
        tracker: &Arc<AckTracker>,
        delta: &Arc<PartitionDelta>,
        previous: Option<SavedPartition>,
    ) -> Option<SavedPartition> {
        let mut state = self.lock();
        state.opening.remove(key);
        let open = OpenPartition { tracker: tracker.clone(), delta: delta.clone(), settled: None };
        if let Some(last) = state.open.insert(key.to_owned(), open) {
            // The old positions are obsolete, so these events will not be counted again.
            state.superseded.push(last.delta);
            state.checkpoint.partitions.remove(key);
        }
        state.changed = true;
        let partitions = &mut state.checkpoint.partitions;
        partitions.extend(previous.map(|previous| (key.to_owned(), previous)));
        partitions.get(key).cloned()
    }

    /// Unlocks the data directory after the last checkpoint.
    pub(super) fn release(&self) {
        self.lock().store.release();
    }

    /// Appends flush records to the journal.
    pub(super) fn journal_flushes(&self, key: &str, flushes: &[FlushRecord]) -> Result<(), DataDirError> {
        failpoint::point("before-cut");
        self.lock().store.append_flushes(key, flushes)
    }

    /// Makes the flush records durable. Call it before the flushed events leave the lane.
    pub(super) fn sync_journal(&self) -> Result<(), DataDirError> {
        let result = self.lock().store.sync_journal();
        failpoint::point("after-cut");
        result
    }

    /// Discards a partition's saved state: its flush records immediately, its position with the next checkpoint.
    pub(super) fn forget(&self, key: &str) -> Result<(), DataDirError> {
        let mut state = self.lock();
        state.changed |= state.checkpoint.partitions.remove(key).is_some();
        state.opening.remove(key);
        if let Some(last) = state.open.remove(key) {
            state.forgotten.push(last.delta);
        }
        state.store.remove_flushes(|other| other == key)
    }

    /// Discards a partition's saved state once it is closed and delivered. `read_until` then remains of it.
    pub(super) fn retire(&self, key: &str, read_until: Option<SourceTime>) {
        let mut state = self.lock();
        let known = state.retired.entry(key.to_owned()).or_default();
        *known = known.take().max(read_until);
    }

    /// The latest time that a source has read up to in the partitions that have left the checkpoint.
    pub(super) fn retired_until(&self, source: &str) -> Option<Nanos> {
        self.lock().checkpoint.retired_until.get(source).copied()
    }

    /// See [`DataDir::created_at`].
    pub(super) fn state_created_at(&self) -> Option<Nanos> {
        self.lock().store.created_at()
    }

    /// Records the current state of every sink.
    fn poll_sinks(&self, branches: &[Branch]) {
        let number = self.sink_polls() + 1;
        for (at, branch) in branches.iter().enumerate() {
            let AnySink::Sink(sink) = &branch.sink else { continue };
            let Some(state) = sink.save() else { continue };
            let states = &mut self.lock().sinks[at];
            states.push_back((number, state));
            if states.len() > MAX_SINK_STATES {
                states.remove(MAX_SINK_STATES / 2);
            }
        }
        // Store the number last, so that a resume point that has it was taken after the poll.
        self.sink_polls.store(number, Ordering::SeqCst);
    }

    /// Writes the checkpoint if it has changed, then publishes the aggregator totals.
    pub(super) fn save(
        &self,
        branches: &[Branch],
        aggregates: &AggregateStore,
    ) -> Result<(), CheckpointError> {
        // The main loop and a lane with a new partition may call this concurrently.
        let _guard = self.saving.lock().unwrap_or_else(|e| e.into_inner());
        self.poll_sinks(branches);
        failpoint::point("sinks-saved");
        let state = &mut *self.lock();
        state.has_unsaved = false;
        // Delivery progress is unknown for partitions that are not open yet.
        let all_open = state.ready && state.opening.is_empty();
        let mut oldest_poll = vec![if all_open { u64::MAX } else { 0 }; branches.len()];
        for delta in state.superseded.drain(..) {
            aggregates.commit(branches, &mut delta.lock(), |_| true);
        }
        state.forgotten.retain(|delta| !aggregates.forget(&delta.lock()) && Arc::strong_count(delta) > 1);
        // Before the loop, so that it commits their last deltas.
        let delivered = state.take_delivered();
        for (key, open) in &mut state.open {
            let settled = open.tracker.settled_serial();
            if std::mem::replace(&mut open.settled, settled) == settled && settled.is_some() {
                continue;
            }
            let previous = state.checkpoint.partitions.get(key);
            // Order matters: read the poll numbers first, so that the sink state is not newer than the positions.
            let polls = open.tracker.sink_polls();
            let mut delta = open.delta.lock();
            let passed = open.tracker.passed();
            let saved = merge_offsets(&self.branches, &passed, previous);
            if saved.is_some() {
                let advanced = |at: usize| {
                    let old = previous.and_then(|before| before.branches.get(&self.branches[at]));
                    passed[at].as_ref().is_some_and(|m| m.serial == delta.serial && advances(old, m))
                };
                let advanced: Vec<bool> = (0..branches.len()).map(advanced).collect();
                aggregates.commit(branches, &mut delta, |at| advanced[at]);
            }
            drop(delta);
            let full_replay = saved.is_none() && polls.iter().any(|poll| *poll < u64::MAX);
            for (oldest, poll) in oldest_poll.iter_mut().zip(polls) {
                *oldest = if full_replay { 0 } else { poll.min(*oldest) };
            }
            if let Some(saved) = saved {
                state.changed |= previous != Some(&saved);
                state.checkpoint.partitions.insert(key.clone(), saved);
            }
        }
        state.remove_partitions(delivered)?;
        let mut sinks = HashMap::new();
        for ((name, states), oldest) in self.branches.iter().zip(&mut state.sinks).zip(oldest_poll) {
            while states.len() > 1 && states[1].0 <= oldest {
                states.pop_front();
            }
            if let Some((_, sink_state)) = states.front() {
                sinks.insert(name.clone(), sink_state.clone());
            }
        }
        let (started, retired_until) =
            (state.checkpoint.started.clone(), state.checkpoint.retired_until.clone());
        let mut next = Checkpoint { sinks, started, retired_until, ..Checkpoint::default() };
        let unpublished = aggregates.snapshot(branches, Some(&mut next));
        // Compare everything but the partitions, whose changes are known.
        let partitions = std::mem::take(&mut state.checkpoint.partitions);
        state.changed |= state.checkpoint != next;
        state.checkpoint = Checkpoint { partitions, ..next };
        if !state.changed {
            return Ok(());
        }
        failpoint::point("before-checkpoint");
        sync(branches)?;
        failpoint::point("sinks-synced");
        state.store.write(&state.checkpoint)?;
        failpoint::point("after-checkpoint");
        state.changed = false;
        unpublished.publish(branches);
        Ok(())
    }
}

impl CheckpointState {
    /// Takes the retired partitions that have no events in flight and will send none.
    fn take_delivered(&mut self) -> HashMap<String, Option<SourceTime>> {
        let is_delivered = |key: &String| match self.open.get(key) {
            Some(open) => open.delta.lock().is_closed() && open.tracker.is_fully_acked(),
            None => !self.opening.contains(key),
        };
        self.retired.extract_if(|key, _| is_delivered(key)).collect()
    }

    /// Removes retired partitions from the next checkpoint, and from the journal.
    fn remove_partitions(
        &mut self,
        retired: HashMap<String, Option<SourceTime>>,
    ) -> Result<(), DataDirError> {
        let mut has_removed = false;
        for (key, read_until) in &retired {
            self.open.remove(key);
            self.changed |= self.checkpoint.started.remove(key).is_some();
            if self.checkpoint.partitions.remove(key).is_none() {
                continue;
            }
            (has_removed, self.changed) = (true, true);
            if let Some((source, time)) = read_until {
                let latest = self.checkpoint.retired_until.entry(source.clone()).or_insert(*time);
                *latest = (*latest).max(*time);
            }
        }
        if has_removed { self.store.remove_flushes(|key| retired.contains_key(key)) } else { Ok(()) }
    }
}

/// Makes the data that sinks have acked durable.
pub(super) fn sync(branches: &[Branch]) -> Result<(), SendError> {
    for branch in branches {
        if let AnySink::Sink(sink) = &branch.sink {
            sink.sync()?;
        }
    }
    Ok(())
}

/// Checks the saved stage state against the current plan.
///
/// If a stage was added, removed or reconfigured, or cannot read its state, the partition rewinds to before all
/// buffered records and starts with empty state. Branches then skip nothing: records may be grouped differently, so one
/// that starts before a branch's position may contain lines that the branch never received. Only the `aggregating`
/// branches keep their positions, to avoid double counting.
pub(super) fn validate_saved(saved: &mut Checkpoint, stages: &[&PlannedStage], aggregating: &[&str]) {
    for (key, partition) in &mut saved.partitions {
        if partition.is_beginning() {
            continue;
        }
        let Err(why) = check_restorable(partition, stages) else { continue };
        let (position, seq) = partition.fallback.clone().unwrap_or_default();
        tracing::warn!(partition = %key, records = partition.seq - seq.min(partition.seq), "discarding saved stage state and re-reading records: {why}");
        partition.memory = RawJson::default();
        partition.cut = partition.cuts.drain(..).fold(partition.cut, |highest, cut| highest.max(cut.number));
        partition.branches.retain(|name, _| aggregating.contains(&name.as_str()));
        // The same sequence numbers may mean different events after the rewind.
        partition.epoch = 0;
        (partition.position, partition.seq) = (position, seq);
    }
}

fn check_restorable(partition: &SavedPartition, stages: &[&PlannedStage]) -> Result<(), String> {
    let memory = partition.memory.get();
    let mut keys: Vec<&str> = vec!["decoder", "latest", "reading"];
    for planned in stages {
        let Stage::Scan(stage) = &planned.stage else { continue };
        keys.push(&planned.key);
        let Some((_, saved)) = memory.iter().find(|(key, _)| *key == planned.key) else {
            if stage.may_have_no_state() {
                continue;
            }
            return Err(format!("stage {} is new or has new settings", planned.kind));
        };
        stage.restore(saved).map_err(|why| format!("stage {}: {why}", planned.kind))?;
    }
    match memory.iter().find(|(key, _)| !keys.contains(&key.as_str())) {
        Some((key, _)) => Err(format!("stage {key} was removed")),
        None => Ok(()),
    }
}

/// Whether a branch's saved position advances to this resume point. It stays put while it is ahead of a replay.
fn advances(old: Option<&SavedBranch>, new: &ResumePoint) -> bool {
    old.is_none_or(|old| new.seq >= old.seq)
}

/// Builds a partition's saved state from each branch's newest resume point and the previously saved state.
fn merge_offsets(
    names: &[String],
    passed: &[Option<Arc<ResumePoint>>],
    previous: Option<&SavedPartition>,
) -> Option<SavedPartition> {
    let oldest = passed.iter().flatten().min_by_key(|point| point.serial);
    let all_passed = passed.iter().all(Option::is_some);
    let mut saved = match (all_passed, oldest, previous) {
        (true, Some(oldest), _) => SavedPartition {
            position: oldest.position.clone(),
            seq: oldest.seq,
            furthest: Value::Null,
            memory: oldest.states.clone(),
            branches: HashMap::new(),
            fallback: oldest.fallback.clone(),
            cut: oldest.last_flush,
            epoch: oldest.epoch,
            cuts: Vec::new(),
        },
        (_, _, Some(previous)) => SavedPartition { branches: HashMap::new(), ..previous.clone() },
        // A branch has no resume point yet and nothing was saved, so the partition restarts from the beginning.
        _ => return None,
    };
    for (at, (name, point)) in names.iter().zip(passed).enumerate() {
        let old = previous.and_then(|b| b.branches.get(name));
        let branch = match (old, point) {
            (_, Some(new)) if advances(old, new) => {
                SavedBranch { seq: new.seq, owed: new.pending_keys[at].clone() }
            }
            (Some(old), _) => old.clone(),
            (None, _) => continue,
        };
        saved.branches.insert(name.clone(), branch);
    }
    let furthest = passed.iter().flatten().max_by_key(|point| point.seq);
    if let Some(mark) = furthest.filter(|mark| saved.seq == 0 && mark.seq > 0) {
        saved.furthest = mark.position.get();
    }
    Some(saved)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn resume_point(seq: u64) -> Option<Arc<ResumePoint>> {
        Some(Arc::new(ResumePoint {
            batch: 0,
            serial: seq,
            position: seq.into(),
            seq,
            states: Default::default(),
            pending_keys: vec![vec![(seq, 0)]; 2],
            fallback: Some((seq.into(), seq)),
            last_flush: seq,
            epoch: 0,
            sink_poll: 0,
        }))
    }

    fn names() -> Vec<String> {
        vec!["a".into(), "b".into()]
    }

    #[test]
    fn source_resumes_at_the_slowest_branch() {
        let saved = merge_offsets(&names(), &[resume_point(20), resume_point(10)], None).unwrap();
        assert_eq!((saved.seq, &saved.position), (10, &10.into()));
        assert_eq!((saved.branches["a"].seq, saved.branches["b"].seq), (20, 10));
        assert_eq!(saved.cut, 10);
    }

    #[test]
    fn branch_without_a_resume_point_holds_the_partition_position() {
        assert_eq!(merge_offsets(&names(), &[resume_point(20), None], None), None);
        let before = merge_offsets(&names(), &[resume_point(5), resume_point(3)], None).unwrap();
        let saved = merge_offsets(&names(), &[resume_point(20), None], Some(&before)).unwrap();
        assert_eq!((saved.seq, saved.branches["a"].seq, saved.branches["b"].seq), (3, 20, 3));
        assert!(saved.furthest.is_null());
        let saved =
            merge_offsets(&names(), &[resume_point(20), None], Some(&SavedPartition::default())).unwrap();
        assert_eq!((saved.seq, &saved.furthest), (0, &20.into()));
    }

    #[test]
    fn unusable_state_rewinds_and_skips_nothing() {
        let mut partition = merge_offsets(&names(), &[resume_point(20), resume_point(10)], None).unwrap();
        partition.memory = RawJson::new(&vec![("a stage that is gone".into(), Value::Null)]);
        partition.fallback = Some((7.into(), 7));
        let mut saved =
            Checkpoint { partitions: [("p".to_owned(), partition)].into(), ..Checkpoint::default() };
        validate_saved(&mut saved, &[], &["b"]);
        let partition = &saved.partitions["p"];
        assert_eq!((partition.seq, &partition.position), (7, &7.into()));
        assert!(partition.memory.get().is_empty() && partition.cuts.is_empty());
        // Except in the aggregating branch.
        assert_eq!(partition.branches.keys().collect::<Vec<_>>(), ["b"]);
        assert_eq!(partition.branches["b"].seq, 10);
    }

    #[test]
    fn a_branch_ahead_of_the_replay_does_not_go_back() {
        let before = merge_offsets(&names(), &[resume_point(100), resume_point(3)], None).unwrap();
        let saved = merge_offsets(&names(), &[resume_point(50), resume_point(50)], Some(&before)).unwrap();
        assert_eq!((saved.seq, saved.branches["a"].seq, saved.branches["b"].seq), (50, 100, 50));
        assert_eq!(saved.branches["a"].owed, [(100, 0)]);
    }
}
