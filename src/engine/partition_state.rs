//! A lane's per-partition state: position, stage state and branch progress.

use std::collections::VecDeque;
use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;
use std::time::Instant;

use crate::checkpoint::{AckTracker, FlushRecord, ResumePoint};
use crate::event::stage_state::DynStageState;
use crate::event::{EventKey, Identity, NO_TIME, Nanos, PartitionId};
use crate::input::sender::Position;
use crate::input::{DynDecoder, PartitionStart, SourceBatch};
use crate::output::Backlog;
use crate::plan::{Branch, PlannedStage};
use crate::stages::Stage;
use crate::stages::aggregator::{AnyAggregate, PartitionWatermark};
use crate::telemetry::failpoint;

use super::EngineState;
use super::aggregate_state::{AggregateParts, PartitionDelta};
use super::replay_filter::ReplayFilter;

/// Maximum fallback positions kept while a stage buffers a record: over a minute of resume points.
const ANCHORS: usize = 100;

/// One partition.
pub(super) struct PartitionState {
    pub(super) number: usize,
    pub(super) partition: Arc<PartitionId>,
    pub(super) decoder: Arc<dyn DynDecoder>,
    pub(super) memory: PartitionStages,
    pub(super) skips: Vec<ReplayFilter>,
    pub(super) ledger: Arc<AckTracker>,
    pub(super) position: Position,
    /// Epoch of the sequence numbers; 0 if the partition cannot be replayed.
    pub(super) epoch: u64,
    /// The epoch that sinks see. It includes the stages, because different stages produce different events from the
    /// same records.
    pub(super) numbering: u64,
    /// Latest event time that has passed the stages.
    pub(super) latest: Nanos,
    /// The value of `latest` from earlier runs.
    pub(super) before: Nanos,
    /// The event-time watermark.
    pub(super) reading: PartitionWatermark,
    /// The records have container engine times, which decide when a buffered record is flushed.
    pub(super) timed: bool,
    /// Seq of the last record when the source first caught up.
    pub(super) backlog: Option<u64>,
    /// Highest flush record number so far.
    pub(super) cuts: u64,
    /// Seq and position of earlier resume points that may be needed as a fallback.
    pub(super) anchors: VecDeque<(u64, serde_json::Value)>,
    /// Per-branch watermarks, for sinks that merge in time order.
    pub(super) fronts: Vec<BranchWatermark>,
    pub(super) marked: Instant,
    /// Whether the position is checkpointed. False if the partition cannot be replayed.
    pub(super) keeps: bool,
    pub(super) unmarked: bool,
    /// A flush in the current batch emitted events.
    pub(super) released: bool,
    /// Per branch: records buffered after the last batch.
    pub(super) held: Vec<u64>,
    pub(super) ended: bool,
    /// The source has closed the partition.
    pub(super) gone: bool,
    /// Offsets are stored outside the checkpoint.
    pub(super) elsewhere: bool,
    /// Aggregator deltas since the last resume point.
    pub(super) parts: AggregateParts,
    /// Uncommitted deltas up to the last resume point.
    counted: Arc<PartitionDelta>,
}

/// A partition's decoder and stage state, with its sequence number.
pub(super) struct PartitionStages {
    /// Records read so far.
    pub(super) seq: u64,
    /// Number of the last flush record.
    pub(super) cut: u64,
    /// Flush records of an earlier run that remain to be replayed.
    pub(super) repeat: VecDeque<FlushRecord>,
    pub(super) decoder: Box<dyn DynStageState>,
    /// The shared stages, then each branch's; `None` for stateless stages.
    pub(super) stages: Vec<Vec<Option<Box<dyn DynStageState>>>>,
}

impl PartitionStages {
    pub(super) fn snapshot(&self) -> PartitionStages {
        PartitionStages {
            seq: self.seq,
            cut: self.cut,
            repeat: self.repeat.clone(),
            decoder: self.decoder.snapshot(),
            stages: self
                .stages
                .iter()
                .map(|path| path.iter().map(|m| m.as_ref().map(|m| m.snapshot())).collect())
                .collect(),
        }
    }

    /// Keys pending in the decoder and the stages on a branch's path.
    pub(super) fn owed(&self, branch: usize) -> Vec<(u64, u32)> {
        let paths = self.stages[0].iter().chain(&self.stages[branch + 1]).flatten();
        let all = std::iter::once(&self.decoder).chain(paths);
        all.flat_map(|m| m.owed()).map(|key| (key.seq, key.index)).collect()
    }

    /// Number of records buffered on a branch's path. Derived events are counted only when emitted.
    pub(super) fn held(&self, branch: usize) -> u64 {
        held(&self.owed(branch))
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
    pub(super) fn advance(&mut self, held: u64, read: u64, latest: Nanos) -> Nanos {
        if held > self.next.0 {
            self.time = self.next.1;
            self.next = (read, latest);
        }
        if held > read {
            self.time = latest;
        }
        self.time
    }
}

/// The number of pending keys that are records rather than derived events.
pub(super) fn held(owed: &[(u64, u32)]) -> u64 {
    owed.iter().filter(|(_, index)| *index == 0).count() as u64
}

/// Seq of the first buffered record; [`u64::MAX`] if there is none.
pub(super) fn first_held(owed: &[(u64, u32)]) -> u64 {
    owed.iter().filter(|(_, index)| *index == 0).map(|(seq, _)| *seq).min().unwrap_or(u64::MAX)
}

/// Seq of the first pending key, ignoring late keys, which may never be emitted.
pub(super) fn first_awaited(owed: &[(u64, u32)]) -> Option<u64> {
    owed.iter().filter(|(_, index)| *index < EventKey::LATE).map(|(seq, _)| *seq).min()
}

/// Hashes the epoch with the stage keys; 0 stays 0.
fn numbering(shared: &EngineState, epoch: u64) -> u64 {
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

/// Generates a random, non-zero epoch.
pub(super) fn draw() -> u64 {
    RandomState::new().hash_one(std::process::id()) | 1
}

impl PartitionState {
    pub(super) fn new(
        shared: &EngineState,
        delivery: &SourceBatch,
        opened: PartitionStart,
    ) -> PartitionState {
        let saved = opened.saved.as_ref();
        let find = |key: &str| saved.and_then(|s| s.memory.iter().find(|(k, _)| k == key).map(|(_, v)| v));
        let warn = |key: &str, why: String| {
            tracing::warn!(partition = %delivery.partition.name, stage = key, "discarding saved stage state: {why}");
        };
        let decoder = match find("decoder").map(|saved| opened.decoder.restore(saved)) {
            Some(Ok(memory)) => memory,
            Some(Err(why)) => {
                warn("decoder", why);
                opened.decoder.start()
            }
            None => opened.decoder.start(),
        };
        let start = |planned: &PlannedStage| match &planned.stage {
            Stage::Map(_) | Stage::Fold(_) => None,
            Stage::Scan(stage) => Some(match find(&planned.key).map(|saved| stage.restore(saved)) {
                Some(Ok(memory)) => memory,
                Some(Err(why)) => {
                    warn(&planned.key, why);
                    stage.start()
                }
                None => {
                    if saved.is_some_and(|s| !s.is_beginning()) {
                        warn(&planned.key, "the stage is new or has new settings".to_owned());
                    }
                    stage.start()
                }
            }),
        };
        let mut stages = vec![shared.stages.iter().map(start).collect()];
        for branch in &shared.branches {
            stages.push(branch.stages.iter().map(start).collect());
        }
        let anchors = saved
            .map(|s| {
                let before = s.fallback.iter().map(|(position, seq)| (*seq, position.clone()));
                before.chain([(s.seq, s.position.clone())]).collect()
            })
            .unwrap_or_default();
        let position = saved.map_or(serde_json::Value::Null, |s| s.position.clone());
        let repeat: VecDeque<FlushRecord> =
            saved.map(|s| s.cuts.iter().copied().collect()).unwrap_or_default();
        let cut = saved.map_or(0, |s| s.cut);
        let cuts = repeat.iter().fold(cut, |highest, cut| highest.max(cut.number));
        let memory = PartitionStages { seq: opened.seq, cut, repeat, decoder, stages };
        // Count restored records as read, because this run will emit them.
        let held: Vec<u64> = (0..shared.branches.len()).map(|at| memory.held(at)).collect();
        for (counters, held) in shared.counters.iter().zip(&held) {
            counters.read.add(*held);
            counters.held.add(*held);
        }
        let names = shared.branches.iter().map(|b| b.name.as_str());
        let skips = names.map(|name| ReplayFilter::new(saved.and_then(|s| s.branches.get(name)))).collect();
        let ledger = AckTracker::new(shared.branches.len());
        if let Some(safe) = &delivery.safe {
            shared.elsewhere.open(delivery.number, &ledger, safe.clone());
        }
        let before = find("latest").and_then(serde_json::Value::as_i64).unwrap_or(NO_TIME);
        let reading = find("reading").map(PartitionWatermark::restore).unwrap_or_default();
        let mut epoch = 0;
        let is_stream = matches!(delivery.partition.identity, Identity::Stream);
        let nobody_can_go_back = is_stream && opened.saved.is_none() && opened.start.is_null();
        let keeps = shared.keeps_positions && !nobody_can_go_back;
        let counted = Arc::<PartitionDelta>::default();
        if keeps {
            epoch = shared.register(&delivery.partition.key, &ledger, &counted, opened.saved);
            if epoch == 0 {
                epoch = draw();
            }
        }
        PartitionState {
            number: delivery.number,
            partition: delivery.partition.clone(),
            decoder: opened.decoder,
            memory,
            skips,
            ledger,
            position: position.into(),
            epoch,
            numbering: numbering(shared, epoch),
            latest: NO_TIME,
            before,
            reading,
            timed: false,
            backlog: None,
            cuts,
            anchors,
            fronts: vec![BranchWatermark::default(); shared.branches.len()],
            marked: Instant::now(),
            keeps,
            unmarked: false,
            released: false,
            held,
            ended: false,
            gone: false,
            elsewhere: delivery.safe.is_some(),
            parts: shared.branches.iter().map(|_| None).collect(),
            counted,
        }
    }

    /// Records that the source has caught up. Returns whether any sink needs to know, since notifying costs a state
    /// snapshot.
    pub(super) fn catch_up(&mut self, shared: &EngineState) -> bool {
        self.backlog.get_or_insert(self.memory.seq);
        shared.ways.iter().any(|way| way.wants_frontiers)
    }

    /// The backlog status of a branch whose first buffered record is `first_buffered`.
    pub(super) fn backlog(&self, held: u64) -> Option<Backlog> {
        let last = self.backlog.unwrap_or(u64::MAX);
        // For containers, timestamps identify the backlog.
        let is_file = matches!(self.partition.identity, Identity::File);
        is_file.then_some(Backlog { last, sent: self.backlog.is_some() && held > last })
    }

    /// Skips a gap of records that at least one sink never received. Later records get sequence numbers that no sink
    /// has seen.
    pub(super) fn skip_gap(&mut self, shared: &EngineState) {
        self.memory.repeat.clear();
        self.memory.seq = self.skips.iter().map(ReplayFilter::seq).fold(self.memory.seq, u64::max);
        // Sent but unacked events may have used these numbers.
        if self.epoch != 0 {
            self.epoch = draw();
            self.numbering = numbering(shared, self.epoch);
        }
    }

    /// Takes a resume point and hands over the aggregator deltas. Called about once a second.
    pub(super) fn mark(&mut self, shared: &EngineState) {
        self.marked = Instant::now();
        self.unmarked = false;
        let reading = (self.number, (!self.gone).then_some(self.reading));
        if !self.keeps {
            // This input is never replayed, or only by a consumer that does not share these totals.
            shared.kept.add(&shared.branches, &mut self.parts, reading);
        }
        if self.keeps || self.elsewhere {
            let mark = self.make_mark(shared);
            let mut counted = self.counted.lock();
            counted.take(&shared.branches, &mut self.parts, reading);
            counted.serial = self.ledger.mark(mark);
            drop(counted);
            failpoint::point("lane-marked");
        }
    }

    /// Whether a delta is large enough to be committed early.
    pub(super) fn is_large(&self, shared: &EngineState) -> bool {
        let is_large = |(branch, part): (&Branch, &Option<AnyAggregate>)| {
            branch.fold().zip(part.as_ref()).is_some_and(|(fold, part)| fold.is_large(part))
        };
        shared.branches.iter().zip(&self.parts).any(is_large)
    }

    fn make_mark(&mut self, shared: &EngineState) -> ResumePoint {
        let latest = self.latest.max(self.before);
        let mut memory = vec![
            ("decoder".to_owned(), self.memory.decoder.save()),
            ("latest".to_owned(), latest.into()),
            ("reading".to_owned(), self.reading.save()),
        ];
        let paths = std::iter::once(&shared.stages).chain(shared.branches.iter().map(|b| &b.stages));
        for (stages, memories) in paths.zip(&self.memory.stages) {
            for (planned, kept) in stages.iter().zip(memories) {
                if let Some(kept) = kept {
                    memory.push((planned.key.clone(), kept.save()));
                }
            }
        }
        let owed: Vec<_> = (0..shared.branches.len()).map(|at| self.memory.owed(at)).collect();
        let least = owed.iter().filter_map(|owed| first_awaited(owed)).min().unwrap_or(u64::MAX);
        let position = self.position.to_json();
        self.anchors.push_back((self.memory.seq, position.clone()));
        while self.anchors.len() > 1 && (self.anchors[1].0 < least || self.anchors.len() > ANCHORS) {
            self.anchors.pop_front();
        }
        let fallback =
            self.anchors.front().filter(|(seq, _)| *seq < least).map(|(seq, at)| (at.clone(), *seq));
        ResumePoint {
            batch: 0,
            serial: 0,
            position,
            seq: self.memory.seq,
            memory,
            owed,
            fallback,
            cut: self.memory.cut,
            epoch: self.epoch,
            look: shared.looks(),
        }
    }
}
