//! A lane's per-partition state: position, stage state and branch progress.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Instant;

use crate::base::event::reducer::AnyAggregate;
use crate::base::event::stage_state::{DynStageState, state_text};
use crate::base::event::{Batch, EventKey, Identity, NO_TIME, Nanos, PartitionId};
use crate::base::telemetry::failpoint;
use crate::pipeline::checkpoint::snapshot::new_epoch;
use crate::pipeline::checkpoint::{AckTracker, FlushRecord, RawJson, ResumePoint};
use crate::pipeline::plan::{Branch, PlannedStage};
use crate::pipeline::sinks::shared::Backlog;
use crate::pipeline::sources::shared::sender::Position;
use crate::pipeline::sources::shared::{DynDecoder, PartitionStart, SourceBatch};
use crate::pipeline::stages::Stage;
use crate::pipeline::stages::aggregator::PartitionWatermark;

use super::EngineState;
use super::aggregate_state::{AggregateDeltas, PartitionDelta};
use super::format_sample::{FormatSample, Objection};
use super::replay_filter::ReplayFilter;

/// Maximum fallback positions kept while a stage buffers a record: over a minute of resume points.
const MAX_FALLBACKS: usize = 100;

/// One partition.
pub(super) struct PartitionState {
    pub(super) number: usize,
    pub(super) partition: Arc<PartitionId>,
    pub(super) decoder: Arc<dyn DynDecoder>,
    pub(super) stages: PartitionStages,
    pub(super) branches: Box<[BranchProgress]>,
    /// `None` if no position is saved or committed, so that acks matter only to each batch's notifier.
    pub(super) tracker: Option<Arc<AckTracker>>,
    pub(super) position: Position,
    /// Epoch of the sequence numbers; 0 if the partition cannot be replayed.
    pub(super) epoch: u64,
    /// The epoch that sinks see. It includes the stages, because different stages produce different events from the
    /// same records.
    pub(super) pipeline_epoch: u64,
    /// Latest event time that has passed the stages.
    pub(super) latest: Nanos,
    /// The value of `latest` from earlier runs.
    pub(super) restored_latest: Nanos,
    /// The event-time watermark.
    pub(super) watermark: PartitionWatermark,
    /// The records have container engine times, which decide when a buffered record is flushed.
    pub(super) has_engine_time: bool,
    /// Seq of the last record when the source first caught up.
    pub(super) backlog: Option<u64>,
    /// Highest flush record number so far.
    pub(super) max_flush: u64,
    /// Seq and position of earlier resume points that may be needed as a fallback.
    pub(super) fallbacks: VecDeque<(u64, RawJson)>,
    /// The stage state of the last resume point, or of the earlier run.
    saved_states: Option<RawJson<Vec<(String, serde_json::Value)>>>,
    pub(super) resume_point_at: Instant,
    /// Whether the position is checkpointed. False if the partition cannot be replayed.
    pub(super) checkpointed: bool,
    pub(super) needs_resume_point: bool,
    /// A flush in the current batch emitted events.
    pub(super) flushed: bool,
    /// Set if the current batch begins a file that the journal does not have yet.
    pub(super) file_start: Option<Position>,
    pub(super) ended: bool,
    /// The source has closed the partition.
    pub(super) closed: bool,
    /// Offsets are stored outside the checkpoint.
    pub(super) commits_externally: bool,
    /// Set until the log's format is judged.
    format: Option<Box<FormatSample>>,
    /// Aggregator deltas since the last resume point.
    pub(super) deltas: AggregateDeltas,
    /// Uncommitted deltas up to the last resume point. Allocated only for a partition that takes resume points.
    pending_delta: Option<Arc<PartitionDelta>>,
}

/// A branch's progress in a partition.
pub(super) struct BranchProgress {
    pub(super) replay_filter: ReplayFilter,
    /// For a sink that merges in time order.
    pub(super) watermark: BranchWatermark,
    /// Records buffered after the last batch.
    pub(super) buffered: u64,
}

/// A partition's decoder and stage state, with its sequence number.
pub(super) struct PartitionStages {
    /// Records read so far.
    pub(super) seq: u64,
    /// Number of the last flush record.
    pub(super) last_flush: u64,
    /// Flush records of an earlier run that remain to be replayed.
    pub(super) to_replay: VecDeque<FlushRecord>,
    pub(super) decoder: Box<dyn DynStageState>,
    /// The shared stages, then each branch's; `None` for stateless stages.
    pub(super) states: Vec<Vec<Option<Box<dyn DynStageState>>>>,
}

impl PartitionStages {
    pub(super) fn snapshot(&self) -> PartitionStages {
        PartitionStages {
            seq: self.seq,
            last_flush: self.last_flush,
            to_replay: self.to_replay.clone(),
            decoder: self.decoder.snapshot(),
            states: self
                .states
                .iter()
                .map(|path| path.iter().map(|m| m.as_ref().map(|m| m.snapshot())).collect())
                .collect(),
        }
    }

    /// Keys pending in the decoder and the stages on a branch's path.
    pub(super) fn pending_keys(&self, branch: usize) -> Vec<(u64, u32)> {
        let paths = self.states[0].iter().chain(&self.states[branch + 1]).flatten();
        let all = std::iter::once(&self.decoder).chain(paths);
        all.flat_map(|m| m.pending_keys()).map(|key| (key.seq, key.index)).collect()
    }

    /// Number of records buffered on a branch's path. Derived events are counted only when emitted.
    pub(super) fn buffered(&self, branch: usize) -> u64 {
        count_buffered(&self.pending_keys(branch))
    }
}

/// The time up to which all events have left a branch's stages.
#[derive(Clone, Copy)]
pub(super) struct BranchWatermark {
    time: Nanos,
    /// Candidate `(seq, time)`: the time becomes the watermark once all records up to that seq have left.
    next: (u64, Nanos),
}

impl Default for BranchWatermark {
    fn default() -> BranchWatermark {
        BranchWatermark { time: NO_TIME, next: (0, NO_TIME) }
    }
}

impl BranchWatermark {
    /// Advances and returns the watermark, given the first buffered seq, the number of records read and the latest
    /// emitted time.
    pub(super) fn advance(&mut self, first_buffered: u64, read: u64, latest: Nanos) -> Nanos {
        if first_buffered > self.next.0 {
            self.time = self.next.1;
            self.next = (read, latest);
        }
        if first_buffered > read {
            self.time = latest;
        }
        self.time
    }
}

/// The number of pending keys that are records rather than derived events.
pub(super) fn count_buffered(pending: &[(u64, u32)]) -> u64 {
    pending.iter().filter(|(_, index)| *index == 0).count() as u64
}

/// Seq of the first buffered record; [`u64::MAX`] if there is none.
pub(super) fn first_buffered(pending: &[(u64, u32)]) -> u64 {
    pending.iter().filter(|(_, index)| *index == 0).map(|(seq, _)| *seq).min().unwrap_or(u64::MAX)
}

/// Seq of the first pending key, ignoring late keys, which may never be emitted.
pub(super) fn first_awaited(pending: &[(u64, u32)]) -> Option<u64> {
    pending.iter().filter(|(_, index)| *index < EventKey::LATE).map(|(seq, _)| *seq).min()
}

/// Hashes the epoch with the stage keys; 0 stays 0.
fn pipeline_epoch(shared: &EngineState, epoch: u64) -> u64 {
    if epoch == 0 {
        return 0;
    }
    let mut text = epoch.to_le_bytes().to_vec();
    for stage in shared.stages.iter().chain(shared.branches.iter().flat_map(|branch| &branch.stages)) {
        text.extend_from_slice(stage.key.as_bytes());
        text.push(0);
    }
    xxhash_rust::xxh3::xxh3_64(&text) | 1
}

impl PartitionState {
    pub(super) fn new(shared: &EngineState, batch: &SourceBatch, opened: PartitionStart) -> PartitionState {
        let saved = opened.saved.as_deref();
        let memory = saved.map(|s| s.memory.get()).unwrap_or_default();
        let find = |key: &str| memory.iter().find(|(k, _)| k == key).map(|(_, v)| v);
        let warn = |key: &str, why: String| {
            tracing::warn!(partition = %batch.partition.name, stage = key, "discarding saved stage state: {why}");
        };
        let decoder = match find("decoder").map(|saved| opened.decoder.restore(saved)) {
            Some(Ok(state)) => state,
            Some(Err(why)) => {
                warn("decoder", why);
                opened.decoder.start()
            }
            None => opened.decoder.start(),
        };
        let start = |planned: &PlannedStage| match &planned.stage {
            Stage::Map(_) | Stage::Aggregator(_) => None,
            Stage::Scan(stage) => Some(match find(&planned.key).map(|saved| stage.restore(saved)) {
                Some(Ok(state)) => state,
                Some(Err(why)) => {
                    warn(&planned.key, why);
                    stage.new_state()
                }
                None => {
                    if saved.is_some_and(|s| !s.is_beginning()) && !stage.may_have_no_state() {
                        warn(&planned.key, "the stage is new or has new settings".to_owned());
                    }
                    stage.new_state()
                }
            }),
        };
        let paths = std::iter::once(&shared.stages).chain(shared.branches.iter().map(|b| &b.stages));
        let states = paths.map(|stages| stages.iter().map(start).collect()).collect();
        let fallbacks = saved
            .map(|s| {
                let before = s.fallback.iter().map(|(position, seq)| (*seq, position.clone()));
                before.chain([(s.seq, s.position.clone())]).collect()
            })
            .unwrap_or_default();
        let mut position = saved.map(|s| s.position.clone());
        let to_replay: VecDeque<FlushRecord> =
            saved.map(|s| s.cuts.iter().cloned().collect()).unwrap_or_default();
        let last_flush = saved.map_or(0, |s| s.cut);
        let max_flush = to_replay.iter().fold(last_flush, |highest, cut| highest.max(cut.number));
        let restored = PartitionStages { seq: opened.seq, last_flush, to_replay, decoder, states };
        let progress = |(at, branch): (usize, &Branch)| BranchProgress {
            replay_filter: ReplayFilter::new(saved.and_then(|s| s.branches.get(&branch.name))),
            watermark: BranchWatermark::default(),
            buffered: restored.buffered(at),
        };
        let branches: Box<[BranchProgress]> = shared.branches.iter().enumerate().map(progress).collect();
        // Count restored records as read, because this run will emit them.
        for (counters, branch) in shared.counters.iter().zip(&branches) {
            counters.read.add(branch.buffered);
            counters.held.add(branch.buffered);
        }
        let saved_states = saved.map(|s| s.memory.clone());
        let tracker = AckTracker::new(shared.branches.len());
        if let Some(committed) = &batch.committed_offset {
            shared.external_commits.open(batch.number, &tracker, committed.clone());
        }
        let restored_latest = find("latest").and_then(serde_json::Value::as_i64).unwrap_or(NO_TIME);
        let watermark = find("reading").map(PartitionWatermark::restore).unwrap_or_default();
        let mut epoch = 0;
        let is_stream = matches!(batch.partition.identity, Identity::Stream | Identity::Content);
        let unreplayable = is_stream && opened.saved.is_none() && opened.start.is_null();
        let checkpointed = shared.saves_positions && !unreplayable;
        let mut pending_delta = None::<Arc<PartitionDelta>>;
        if checkpointed {
            let registered = shared
                .register(
                    &batch.partition.key,
                    &tracker,
                    pending_delta.get_or_insert_default(),
                    opened.saved.map(|saved| *saved),
                )
                .unwrap_or_default();
            epoch = if registered.epoch == 0 { new_epoch() } else { registered.epoch };
            // A partition that closes before its first read keeps its start position.
            if opened.seq == 0 && registered.is_beginning() {
                position = Some(registered.position);
            }
        }
        // A resumed log has been judged by its start.
        let judges_format = shared.options.warns_of_formats()
            && opened.seq == 0
            && FormatSample::applies_to(&batch.partition);
        PartitionState {
            number: batch.number,
            partition: batch.partition.clone(),
            decoder: opened.decoder,
            stages: restored,
            branches,
            tracker: (checkpointed || batch.committed_offset.is_some()).then_some(tracker),
            position: position.map_or_else(Position::none, Position::from),
            epoch,
            pipeline_epoch: pipeline_epoch(shared, epoch),
            latest: NO_TIME,
            restored_latest,
            watermark,
            has_engine_time: false,
            backlog: None,
            max_flush,
            fallbacks,
            saved_states,
            resume_point_at: Instant::now(),
            checkpointed,
            needs_resume_point: false,
            flushed: false,
            file_start: None,
            ended: false,
            closed: false,
            commits_externally: batch.committed_offset.is_some(),
            format: judges_format.then(|| Box::new(FormatSample::new(shared.step_watch.tests_level()))),
            deltas: shared.branches.iter().map(|_| None).collect(),
            pending_delta,
        }
    }

    /// Warns once if `parse` has found no format in the log's first records. It quotes none, because a stage may have to mask them.
    pub(super) fn judge_format(&mut self, batch: &Batch, has_ended: bool) {
        let Some(sample) = self.format.as_mut().filter(|_| batch.has_detected_format) else { return };
        sample.add(batch);
        if !sample.is_understood() && !sample.is_enough() && !has_ended {
            return;
        }

        match sample.objection() {
            Some(Objection::UnknownFormat(reason)) => tracing::warn!(
                log = %self.partition.name,
                "the format was not understood: {reason}; describe it with `parse: {{ pattern: … }}`, or name its fields with \
                 `unwrap:` or `--time-field`"
            ),
            Some(Objection::NoLevels) => tracing::warn!(
                log = %self.partition.name,
                "the log has no levels, so a condition on `level` cannot judge its records; name their field with `unwrap:` or \
                 `--level-field`"
            ),
            None => {}
        }
        self.format = None;
    }

    /// Records that the source has caught up. Returns whether any sink needs to know, since notifying costs a state
    /// snapshot.
    pub(super) fn catch_up(&mut self, shared: &EngineState) -> bool {
        self.backlog.get_or_insert(self.stages.seq);
        shared.sinks.iter().any(|way| way.wants_watermarks)
    }

    /// The backlog status of a branch whose first buffered record is `first_buffered`.
    pub(super) fn backlog(&self, first_buffered: u64) -> Option<Backlog> {
        let last = self.backlog.unwrap_or(u64::MAX);
        // For containers, timestamps identify the backlog.
        let is_file = matches!(self.partition.identity, Identity::File);
        is_file.then_some(Backlog { last, sent: self.backlog.is_some() && first_buffered > last })
    }

    /// Skips a gap of records that at least one sink never received. Later records get sequence numbers that no sink
    /// has seen.
    pub(super) fn skip_gap(&mut self, shared: &EngineState) {
        self.stages.to_replay.clear();
        self.stages.last_flush = self.max_flush;
        self.stages.seq =
            self.branches.iter().map(|branch| branch.replay_filter.seq()).fold(self.stages.seq, u64::max);
        // Sent but unacked events may have used these numbers.
        if self.epoch != 0 {
            self.epoch = new_epoch();
            self.pipeline_epoch = pipeline_epoch(shared, self.epoch);
        }
    }

    /// Takes a resume point and hands over the aggregator deltas. Called about once a second.
    pub(super) fn take_resume_point(&mut self, shared: &EngineState) {
        self.resume_point_at = Instant::now();
        self.needs_resume_point = false;
        let progress = (self.number, (!self.closed).then_some(self.watermark));
        if !self.checkpointed {
            // This input is never replayed, or only by a consumer that does not share these totals.
            shared.aggregates.commit_now(&shared.branches, &mut self.deltas, progress);
        }
        if let Some(tracker) = self.tracker.clone() {
            let point = self.build_resume_point(shared);
            let mut pending = self.pending_delta.get_or_insert_default().lock();
            pending.merge(&shared.branches, &mut self.deltas, progress);
            pending.serial = tracker.add_resume_point(point);
            drop(pending);
            failpoint::point("lane-marked");
        }
    }

    /// Whether a delta is large enough to be committed early.
    pub(super) fn has_large_delta(&self, shared: &EngineState) -> bool {
        let is_large = |(branch, part): (&Branch, &Option<AnyAggregate>)| {
            branch.aggregator().zip(part.as_ref()).is_some_and(|(fold, part)| fold.is_large(part))
        };
        shared.branches.iter().zip(&self.deltas).any(is_large)
    }

    fn build_resume_point(&mut self, shared: &EngineState) -> ResumePoint {
        let latest = self.latest.max(self.restored_latest);
        let mut states = vec![
            ("decoder", self.stages.decoder.save_text()),
            ("latest", state_text(&latest)),
            ("reading", state_text(&self.watermark.save())),
        ];
        let paths = std::iter::once(&shared.stages).chain(shared.branches.iter().map(|b| &b.stages));
        for (stages, path_states) in paths.zip(&self.stages.states) {
            for (planned, state) in stages.iter().zip(path_states) {
                if let Some(text) = state.as_ref().map(|state| state.save_text())
                    && text.get() != "null"
                {
                    states.push((&planned.key, text));
                }
            }
        }
        let pending_keys: Vec<_> =
            (0..shared.branches.len()).map(|at| self.stages.pending_keys(at)).collect();
        let first_pending =
            pending_keys.iter().filter_map(|owed| first_awaited(owed)).min().unwrap_or(u64::MAX);
        let position =
            RawJson::new(&self.position.to_json()).shared_with(self.fallbacks.back().map(|(_, last)| last));
        let states = RawJson::from_entries(&states).shared_with(self.saved_states.as_ref());
        self.saved_states = Some(states.clone());
        // Share the text instead of keeping the position twice.
        self.position = position.clone().into();
        self.fallbacks.push_back((self.stages.seq, position.clone()));
        while self.fallbacks.len() > 1
            && (self.fallbacks[1].0 < first_pending || self.fallbacks.len() > MAX_FALLBACKS)
        {
            self.fallbacks.pop_front();
        }
        let fallback = self
            .fallbacks
            .front()
            .filter(|(seq, _)| *seq < first_pending)
            .map(|(seq, at)| (at.clone(), *seq));
        ResumePoint {
            batch: 0,
            serial: 0,
            position,
            seq: self.stages.seq,
            states,
            pending_keys,
            fallback,
            last_flush: self.stages.last_flush,
            epoch: self.epoch,
            sink_poll: shared.sink_polls(),
        }
    }
}
