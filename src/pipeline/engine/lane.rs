//! A lane runs the decoder, stages and encoders over one batch at a time.
//!
//! * A partition belongs to one lane, which keeps its [`PartitionState`].
//! * The batches of a single busy partition overlap on several threads; see [`runner`].
//! * A batch is atomic: nothing is dispatched until every branch has encoded it.
//! * After a panic the lane rolls back the stage state and reruns the batch line by line. Only the line that panics
//!   becomes a dead letter.
//! * A lane has no timer; sources trigger time-based flushes with control messages. A flush that emits events is
//!   journalled before they leave the lane, and is repeated in a replay. So is the time of a batch, if a sink gives it
//!   to events without one, and the start of a log's next file, whose ids a later rotation would otherwise change.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;

use rustc_hash::FxHashMap;

use crate::base::event::reducer::AnyAggregate;
use crate::base::event::stage_state::FlushReason;
use crate::base::event::{
    Batch, BatchCounts, Buffer, DynStageState, Event, EventKey, Identity, Lease, NO_TIME, Nanos, PartitionId,
    Row, RowFlags, Text,
};
use crate::base::telemetry::failpoint;
use crate::pipeline::checkpoint::{AckNotifier, AckTracker, FlushRecord};
use crate::pipeline::sinks::shared::{AnySink, Chunk, ChunkOrigin};
use crate::pipeline::sources::shared::SourceBatch;

use super::EngineState;
use super::lane_totals::LaneTotals;
use super::partition_state::{self, PartitionState};
use super::sink_worker::PendingChunk;
use super::stage_runner::{self, BatchInput, PoisonRecord};

mod group_commit;
mod poison;
mod runner;

use group_commit::CommitGroup;
pub(super) use runner::LaneRunner;

struct Lane {
    shared: Arc<EngineState>,
    partitions: FxHashMap<usize, Box<PartitionState>>,
    /// Reused for every batch.
    batch: Batch,
    /// Per branch: its output for the current batch.
    outputs: Vec<BranchOutput>,
    /// Per branch: this lane's total for a summary sink.
    totals: LaneTotals,
    /// During a rerun: the events on which a stage panics.
    poisoned: Option<Vec<PoisonRecord>>,
    /// Set while a flush record is not synced.
    group: Option<CommitGroup>,
    /// When the current batch reached the lane.
    received_at: Nanos,
    /// See [`Chunk::may_wait`].
    may_wait: bool,
}

/// A batch after the shared stages, with the partition's state at that point.
struct StagedBatch {
    batch: Batch,
    seq: u64,
    /// The state of the decoder, then of each stage.
    states: Vec<Option<Box<dyn DynStageState>>>,
}

/// A branch's output for the current batch.
struct BranchOutput {
    payload: BranchPayload,
    /// Events skipped because the branch received them before the last restart.
    replayed: u64,
    /// Counts from the branch's own stages.
    counts: BatchCounts,
}

enum BranchPayload {
    Sink {
        chunk: Chunk,
    },
    /// The delta of an aggregating stage or a summary sink.
    Delta {
        scratch: AnyAggregate,
        absorbed: u64,
        filled: bool,
    },
}

/// A batch to reuse for any partition.
fn empty_batch() -> Batch {
    Batch::new(PartitionId::unnamed(Identity::Stream), Text::default())
}

impl Lane {
    fn new(shared: Arc<EngineState>) -> Lane {
        let outputs = shared
            .branches
            .iter()
            .map(|branch| {
                let payload = match branch.reducer() {
                    Some(reducer) => {
                        BranchPayload::Delta { scratch: reducer.new_delta(), absorbed: 0, filled: false }
                    }
                    None => BranchPayload::Sink { chunk: Chunk::default() },
                };
                BranchOutput { payload, replayed: 0, counts: BatchCounts::default() }
            })
            .collect();
        let totals = shared
            .branches
            .iter()
            .map(|branch| match &branch.sink {
                AnySink::Summary(summary) => Some(summary.new_delta()),
                AnySink::Sink(_) | AnySink::Network(_) | AnySink::Metrics(_) => None,
            })
            .collect();
        Lane {
            shared,
            partitions: FxHashMap::default(),
            batch: empty_batch(),
            outputs,
            totals,
            poisoned: None,
            group: None,
            received_at: NO_TIME,
            may_wait: false,
        }
    }

    fn process(&mut self, mut incoming: SourceBatch) {
        let text = Text::new(std::mem::take(&mut incoming.buffer));
        self.process_text(incoming, text, None);
    }

    /// Processes a batch whose buffer was moved to `text`, and which may have passed the shared stages already. Returns
    /// whether the partition's state is then that of `staged`.
    fn process_text(
        &mut self,
        mut incoming: SourceBatch,
        text: Text,
        staged: Option<&mut StagedBatch>,
    ) -> bool {
        let (input, is_staged) = (BatchInput::from_source(&incoming), staged.is_some());
        failpoint::point("lane-before");
        self.received_at = crate::base::event::unix_now();
        if let Some(opened) = incoming.opened.take() {
            self.shared.save_start_positions();
            let state = Box::new(PartitionState::new(&self.shared, &incoming, *opened));
            self.partitions.insert(incoming.number, state);
        }
        let Some(mut state) = self.partitions.remove(&incoming.number) else {
            tracing::error!(partition = %incoming.partition.name, "received a batch for a partition that is not open");
            return false;
        };
        // The partition may have been renamed.
        state.partition = incoming.partition;
        let notify_sinks = incoming.caught_up && state.catch_up(&self.shared);
        if text.buf().is_empty() && incoming.end.is_none() && !incoming.closed && !notify_sinks {
            self.partitions.insert(incoming.number, state);
            return false;
        }
        let bytes = text.buf().len() as u64;
        // Until a position in it is saved, a rotated file is found only by a recognised name.
        let starts_next_file = incoming.starts_next_file;
        if starts_next_file {
            state.file_start = state.stages.to_replay.is_empty().then(|| incoming.position.clone());
        }
        let lease = text.lease();
        let (snapshot, watermark) = (state.stages.snapshot(), state.watermark);
        // The extra reference forces an in-place stage (redact) to copy, so a rerun sees the original bytes.
        let original = text.clone();
        let result = catch_unwind(AssertUnwindSafe(|| match staged {
            Some(staged) => self.run_staged(&mut state, staged, input),
            None => self.run(&mut state, text, input),
        }));
        if result.is_err() {
            state.watermark = watermark;
            self.rerun(&mut state, snapshot, original.buf(), input);
        }
        drop(original);
        failpoint::point("lane-encoded");
        // A broker keeps its records for the next reader.
        if bytes > 0 && !state.commits_externally {
            self.shared.stopping.arrivals.record(&state.partition, state.latest);
        }
        if incoming.gap {
            state.skip_gap(&self.shared);
        } else if !incoming.closed && (state.checkpointed || state.commits_externally) {
            state.position = incoming.position;
        }
        // More data may follow a gap immediately.
        let input = BatchInput { flush: input.flush.filter(|_| !incoming.gap), ..input };
        state.ended |= incoming.closed || matches!(input.flush, Some(FlushReason::EndOfInput));
        state.closed = incoming.closed;
        match input.flush {
            Some(FlushReason::Idle | FlushReason::EndOfText | FlushReason::ContainerExit) if bytes == 0 => {
                state.watermark.idle_since.get_or_insert(input.read_at);
            }
            Some(FlushReason::Idle | FlushReason::EndOfText | FlushReason::ContainerExit) => {
                state.watermark.idle_since = Some(input.read_at)
            }
            _ if bytes > 0 => state.watermark.idle_since = None,
            _ => {}
        }
        self.may_wait = incoming.ack_notifier.is_none()
            && !incoming.is_short_of_room
            && !self.shared.options.has_waiting_user();
        self.dispatch(&mut state, input, bytes, lease, incoming.ack_notifier);
        failpoint::point("lane-handed-on");
        incoming
            .ticket
            .report_drained(|| (0..self.outputs.len()).all(|at| state.stages.pending_keys(at).is_empty()));
        self.batch.clear();
        let large = state.has_large_delta(&self.shared);
        let due = self.shared.is_checkpoint_due(state.resume_point_at)
            || input.flush.is_some()
            || incoming.closed
            || starts_next_file
            || large;
        if due && state.needs_resume_point {
            state.take_resume_point(&self.shared);
        }
        // A full queue accepts no events, so an early checkpoint would not help.
        if large && !self.shared.aggregates.is_full() {
            self.shared.save();
        }
        if !incoming.closed {
            self.partitions.insert(incoming.number, state);
        } else if state.commits_externally {
            self.shared.external_commits.close(incoming.number);
            for (counters, branch) in self.shared.counters.iter().zip(&state.branches) {
                let _moving = counters.update_guard();
                counters.left_behind.add(branch.buffered);
                counters.held.sub(branch.buffered);
            }
        }
        is_staged && result.is_ok()
    }

    /// Processes the input, leaving the results in `self.outputs` and `self.batch.counts`.
    fn run(&mut self, state: &mut PartitionState, text: Text, input: BatchInput) {
        if state.stages.to_replay.is_empty() {
            self.run_batch(state, text, input);
        } else {
            self.run_replaying_flushes(state, text, input);
        }
    }

    /// Decodes one batch and runs it through the stages and branches.
    fn run_batch(&mut self, state: &mut PartitionState, text: Text, input: BatchInput) {
        input.start(&mut self.batch, state.partition.clone(), text);
        self.describe_progress(state);
        let (batch, stages) = (&mut self.batch, &mut state.stages);
        batch.is_tapped = self.shared.tap.is_watched() || self.shared.step_watch.needs_all_records();
        if !batch.text.buf().is_empty() {
            stages.seq = stage_runner::decode(
                &self.shared.stages,
                &*state.decoder,
                stages.decoder.as_mut(),
                batch,
                stages.seq,
            );
        }
        if let Some(reason) = input.flush {
            state.decoder.flush(stages.decoder.as_mut(), batch, input.read_at, reason);
        }
        self.run_stages(state, input);
        self.run_branches(state, input);
    }

    /// Takes over a batch and the state that the shared stages have left, and runs it through the branches.
    fn run_staged(&mut self, state: &mut PartitionState, staged: &mut StagedBatch, input: BatchInput) {
        std::mem::swap(&mut self.batch, &mut staged.batch);
        self.describe_progress(state);
        let mut states = staged.states.drain(..);
        state.stages.decoder = states.next().flatten().expect("a decoder has a state");
        (state.stages.seq, state.stages.states[0]) = (staged.seq, states.collect());
        self.run_branches(state, input);
    }

    /// Gives the batch what its branches need to know about the partition's earlier batches.
    fn describe_progress(&mut self, state: &PartitionState) {
        let batch = &mut self.batch;
        let replayed_at = state.stages.to_replay.front().and_then(|record| record.processed_at);
        batch.processed_at = replayed_at.unwrap_or(self.received_at);
        batch.previous_time = state.latest.max(state.restored_latest);
        (batch.watermark, batch.unconfirmed_times) = (state.watermark.latest, state.watermark.ahead);
        batch.epoch = state.pipeline_epoch;
    }

    /// Runs record by record, replaying each journalled flush after the same record as in the earlier run.
    fn run_replaying_flushes(&mut self, state: &mut PartitionState, text: Text, input: BatchInput) {
        let mut counts = BatchCounts::default();
        let mut done = 0;
        let mut rest_input = input;
        while done < text.buf().len() {
            self.replay_flushes(state, input, &mut counts);
            let rest = &text.buf()[done..];
            let (piece, arrived_at) = if state.stages.to_replay.is_empty() {
                (rest, input.arrived_at)
            } else {
                (&rest[..state.decoder.first_record_len(rest)], 0)
            };
            let piece_input = BatchInput { arrived_at, flush: None, ..rest_input };
            rest_input = rest_input.after(piece);
            done += piece.len();
            self.run_batch(state, Text::new(Buffer { bytes: piece.to_vec(), lease: None }), piece_input);
            counts.add(&self.batch.counts);
        }
        self.replay_flushes(state, input, &mut counts);
        if input.flush.is_some() {
            self.run_batch(state, Text::default(), input);
            counts.add(&self.batch.counts);
        }
        self.batch.counts = counts;
    }

    /// Replays the flushes that followed the last record, without journalling them again.
    fn replay_flushes(&mut self, state: &mut PartitionState, input: BatchInput, counts: &mut BatchCounts) {
        let flushed = state.flushed;
        while let Some(&FlushRecord { number, seq, now, reason, .. }) = state.stages.to_replay.front()
            && seq <= state.stages.seq
        {
            state.stages.last_flush = number;
            if reason.is_some() {
                let replayed = BatchInput { read_at: now, flush: reason, arrived_at: 0, ..input };
                self.run_batch(state, Text::default(), replayed);
                counts.add(&self.batch.counts);
            }
            state.stages.to_replay.pop_front();
        }
        state.flushed = flushed;
    }

    /// Runs the rows of the batch through the shared stages.
    fn run_stages(&mut self, state: &mut PartitionState, input: BatchInput) {
        let rows = self.batch.rows.len();
        if !self.shared.is_downstream {
            self.shared.tap.offer(super::tap::INPUT, &self.batch);
        }
        let flushed = stage_runner::run(
            &self.shared.stages,
            &mut state.stages.states[0],
            &mut self.batch,
            input,
            self.poisoned.as_mut(),
            Some(&*self.shared.tap),
        );
        state.flushed |= flushed || (input.flush.is_some() && rows > 0);
    }

    /// Notes the times of the events that have passed the shared stages, and runs them through each branch.
    fn run_branches(&mut self, state: &mut PartitionState, input: BatchInput) {
        self.shared.step_watch.observe(&self.batch);
        if let Some(watch) = self.shared.options.reading().and_then(|reading| reading.input_watch.as_ref()) {
            watch.observe(&mut self.batch, &self.shared.options.progress);
        }
        state.judge_format(&self.batch, input.flush == Some(FlushReason::EndOfInput));
        for row in &self.batch.rows {
            let time = if row.engine_time == NO_TIME { row.timestamp } else { row.engine_time };
            state.latest = state.latest.max(time);
            state.has_engine_time |= row.engine_time != NO_TIME;
            state.watermark.observe(row, input.read_at);
        }
        if state.watermark.latest == NO_TIME && !self.batch.rows.is_empty() {
            // Not the read time: the file may be old, and its first timestamp may follow shortly.
            state.watermark.untimed_since.get_or_insert_with(crate::base::event::unix_now);
        }
        if let Some(poisoned) = &mut self.poisoned {
            for culprit in poisoned.iter_mut().filter(|culprit| culprit.branch.is_none()) {
                culprit.branch = Some(stage_runner::ALL_BRANCHES);
            }
        }
        for at in 0..self.outputs.len() {
            self.run_branch(state, at, input);
        }
    }

    /// Runs a branch's stages over its own view of the batch, then encodes the result.
    fn run_branch(&mut self, state: &mut PartitionState, at: usize, input: BatchInput) {
        let branch = &self.shared.branches[at];
        let skips = state.branches[at].replay_filter.may_skip(&self.batch);
        let out = &mut self.outputs[at];
        let mut view;
        let batch = if branch.stages.is_empty() && !skips {
            &self.batch
        } else {
            view = self.batch.clone();
            view.counts = BatchCounts::default();
            let states = &mut state.stages.states[at + 1];
            state.flushed |= stage_runner::run(
                &branch.stages,
                states,
                &mut view,
                input,
                self.poisoned.as_mut(),
                Some(&*self.shared.tap),
            );
            for culprit in self.poisoned.iter_mut().flatten().filter(|culprit| culprit.branch.is_none()) {
                culprit.branch = Some(at);
            }
            out.counts.add(&view.counts);
            if skips {
                for row in &mut view.rows {
                    if row.alive() && state.branches[at].replay_filter.skips(row.key) {
                        row.flags.set(RowFlags::DEAD);
                        out.replayed += 1;
                    }
                }
            }
            &view
        };
        if branch.aggregator.is_none() {
            self.shared.tap.offer(&branch.name, batch);
        }
        match (&branch.sink, &mut out.payload) {
            (AnySink::Sink(sink), BranchPayload::Sink { chunk }) => {
                for index in batch.alive() {
                    sink.encode(Event { batch, index }, chunk);
                }
            }
            (AnySink::Network(remote), BranchPayload::Sink { chunk }) => {
                chunk.shared.begin();
                for index in batch.alive() {
                    let event = Event { batch, index };
                    match remote.accepts(&event) {
                        true => remote.encode(event, chunk),
                        false => out.counts.dropped += 1,
                    }
                }
                chunk.shared.end();
            }
            (_, BranchPayload::Delta { scratch, absorbed, filled }) => {
                let read = self.batch.counts.read > 0 || !batch.rows.is_empty() || !batch.calls.is_empty();
                if let Some(reducer) = branch.reducer().filter(|_| read) {
                    *absorbed += batch.alive().count() as u64;
                    *filled = true;
                    reducer.absorb(scratch, batch);
                }
            }
            _ => unreachable!("outputs match their branches"),
        }
    }

    /// Whether a sink that needs stable times has encoded an event without one.
    fn uses_processed_at(&self) -> bool {
        self.shared.branches.iter().zip(&self.outputs).any(|(branch, out)| {
            match (&branch.sink, &out.payload) {
                (AnySink::Network(remote), BranchPayload::Sink { chunk }) => {
                    remote.delivery().needs_stable_times
                        && chunk.frames.iter().any(|frame| frame.order == NO_TIME)
                }
                _ => false,
            }
        })
    }

    /// Finishes a batch: updates counters, journals its flush, opens its receipts and sends the chunks to the sinks.
    fn dispatch(
        &mut self,
        state: &mut PartitionState,
        input: BatchInput,
        bytes: u64,
        lease: Option<Arc<dyn Lease>>,
        notifier: Option<AckNotifier>,
    ) {
        let shared = &self.shared;
        shared.record_counts(&self.batch.counts, bytes);
        if let Some(lease) = &lease {
            let chunks = self.outputs.iter().map(|out| match &out.payload {
                BranchPayload::Sink { chunk } => chunk.memory(),
                BranchPayload::Delta { .. } => 0,
            });
            // A line has had a row even if a stage has joined or dropped it.
            let rows = self.batch.rows.len().max(self.batch.counts.read as usize) * size_of::<Row>();
            lease.charge(bytes as usize, chunks.sum::<usize>().max(rows));
        }
        let reason = std::mem::take(&mut state.flushed).then(|| input.flush.unwrap_or(FlushReason::Idle));
        // While records remain to be replayed, the journal has the time already.
        let has_new_time = || state.stages.to_replay.is_empty() && self.uses_processed_at();
        let needs_sync = state.checkpointed && (reason.is_some() || has_new_time());
        let file_start = state.file_start.take().filter(|_| state.checkpointed);
        if needs_sync || file_start.is_some() {
            state.max_flush += 1;
            state.stages.last_flush = state.max_flush;
            // Any flushes still to be replayed are either already passed or unreachable.
            state.stages.to_replay.clear();
            let (number, seq, processed_at) =
                (state.max_flush, state.stages.seq, Some(self.batch.processed_at));
            let file_start = file_start.map(|position| position.to_json());
            let flush = FlushRecord { number, seq, now: input.read_at, reason, processed_at, file_start };
            shared.journal_flushes(&state.partition.key, &[flush]);
        }
        // A file's start survives a kill without a sync, and many logs may be rotated at once.
        if needs_sync {
            self.group.get_or_insert_default();
        }
        let tracker = state.tracker.clone().unwrap_or_else(|| AckTracker::new(self.outputs.len()));
        let receipts = tracker.open_with_notifier(notifier);
        state.needs_resume_point = true;
        for (at, (out, receipt)) in self.outputs.iter_mut().zip(receipts).enumerate() {
            let counters = &shared.counters[at];
            let (counts, branch_counts) = (&self.batch.counts, std::mem::take(&mut out.counts));
            shared.options.progress.untimed.add(if at == 0 { branch_counts.untimed } else { 0 });
            shared.options.progress.record_period(branch_counts.in_period, branch_counts.outside_period);
            let moving = counters.update_guard();
            counters.read.add(counts.read);
            counters.made.add(counts.emitted + branch_counts.emitted);
            counters.joined.add(counts.joined + branch_counts.joined);
            let unrouted = counts.unrouted + branch_counts.unrouted;
            counters.dropped.add(counts.dropped + branch_counts.dropped - unrouted);
            counters.unrouted.add(unrouted);
            counters.replayed.add(std::mem::take(&mut out.replayed) + counts.replayed);
            let pending = state.stages.pending_keys(at);
            let buffered = partition_state::count_buffered(&pending);
            counters.held.add(buffered);
            counters.held.sub(std::mem::replace(&mut state.branches[at].buffered, buffered));
            match &mut out.payload {
                BranchPayload::Delta { .. } => {
                    shared.commit(at, out, &mut self.totals[at], &mut state.deltas[at]);
                    drop(moving);
                    receipt.ack();
                }
                BranchPayload::Sink { chunk } => {
                    let events = chunk.frames.len() as u64 + chunk.count;
                    let sink = &shared.sinks[at];
                    if events == 0 && !sink.wants_watermarks {
                        receipt.ack();
                        continue;
                    }
                    counters.in_flight.add(events);
                    if let AnySink::Network(remote) = &shared.branches[at].sink {
                        let keys = pending.iter().map(|&(seq, index)| EventKey { seq, index });
                        remote.seal(chunk, keys.filter(|key| !key.is_late()).min());
                    }
                    drop(moving);
                    let (first, read) = (partition_state::first_buffered(&pending), state.stages.seq);
                    let held = state.has_engine_time.then_some(first);
                    let from = ChunkOrigin {
                        partition: state.number,
                        watermark: state.branches[at].watermark.advance(
                            held.unwrap_or(u64::MAX),
                            read,
                            state.latest,
                        ),
                        first_buffered: held,
                        ended: state.ended,
                        caught_up: matches!(input.flush, Some(FlushReason::Idle | FlushReason::EndOfText)),
                        backlog: state.backlog(first),
                        lease: lease.clone(),
                    };
                    let chunk = Chunk { may_wait: self.may_wait, ..chunk.take(|| sink.empty_chunk()) };
                    let pending = PendingChunk { chunk, from, receipt, lease: lease.clone() };
                    match &mut self.group {
                        Some(group) => group.hold(at, pending),
                        None => sink.send(pending),
                    }
                }
            }
        }
        if self.group.as_mut().is_some_and(|group| group.count_batch(bytes)) {
            self.commit_group();
        }
    }

    /// Sends the chunks that wait for a sync of the journal.
    fn commit_group(&mut self) {
        if let Some(group) = self.group.take() {
            group.commit(&self.shared);
        }
    }

    /// Runs after all sources have stopped. Flushes partitions that cannot resume; the others keep their buffered
    /// records in the saved state.
    fn finish(&mut self) {
        self.commit_group();
        let numbers: Vec<usize> = self.partitions.keys().copied().collect();
        for number in numbers {
            let Some(mut state) = self.partitions.remove(&number) else { continue };
            if !state.ended && !state.checkpointed && !state.commits_externally {
                let input = BatchInput::standalone(NO_TIME, FlushReason::EndOfInput);
                let snapshot = state.stages.snapshot();
                let result = catch_unwind(AssertUnwindSafe(|| self.run(&mut state, Text::default(), input)));
                if result.is_err() {
                    self.rerun(&mut state, snapshot, &[], input);
                }
                state.ended = true;
                self.dispatch(&mut state, input, 0, None, None);
                self.batch.clear();
            }
            if state.needs_resume_point && (state.checkpointed || !state.commits_externally) {
                state.take_resume_point(&self.shared);
            }
        }
    }
}

impl BatchInput {
    fn from_source(batch: &SourceBatch) -> BatchInput {
        let SourceBatch { seed, offset, lead, read_at, end, .. } = *batch;
        BatchInput { seed, offset, lead, read_at, flush: end, arrived_at: read_at }
    }

    /// The metadata of the bytes that follow the batch's first ones, `start`.
    fn after(self, start: &[u8]) -> BatchInput {
        let lead = self.lead.map(|lead| lead.after(self.offset, start));
        BatchInput { offset: self.offset + start.len() as u64, lead, ..self }
    }

    /// Prepares a batch for decoding `text`.
    fn start(self, batch: &mut Batch, partition: Arc<PartitionId>, text: Text) {
        batch.reset(partition, text);
        batch.add_origin_fields();
        (batch.seeds[0], batch.offset, batch.read_at, batch.is_tapped) =
            (self.seed, self.offset, self.read_at, false);
        batch.lead = self.lead;
    }

    /// Metadata for a single record that has no source.
    pub(super) fn standalone(now: Nanos, reason: FlushReason) -> BatchInput {
        BatchInput { seed: 0, offset: 0, lead: None, read_at: now, flush: Some(reason), arrived_at: now }
    }
}

impl EngineState {
    /// Adds a branch's aggregate of the batch to the lane's total or the partition's delta.
    fn commit(
        &self,
        at: usize,
        out: &mut BranchOutput,
        total: &mut Option<AnyAggregate>,
        delta: &mut Option<AnyAggregate>,
    ) {
        let BranchPayload::Delta { scratch, absorbed, filled } = &mut out.payload else { return };
        if let Some(reducer) = self.branches[at].reducer().filter(|_| std::mem::take(filled)) {
            let into = total.as_mut().unwrap_or_else(|| delta.get_or_insert_with(|| reducer.new_delta()));
            reducer.merge(into, scratch);
        }
        self.counters[at].absorbed.add(std::mem::take(absorbed));
    }
}
