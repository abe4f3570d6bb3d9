//! A lane runs the decoder, stages and encoders over one batch at a time.
//!
//! * A partition belongs to one lane, which keeps its [`PartitionState`].
//! * A batch is atomic: nothing is dispatched until every branch has encoded it.
//! * After a panic the lane rolls back the stage state and reruns the batch line by line. Only the line that panics
//!   becomes a dead letter.
//! * A lane has no timer; sources trigger time-based flushes with control messages. A flush that emits events is
//!   journalled before they leave the lane, and is repeated in a replay.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;

use rustc_hash::FxHashMap;

use crate::checkpoint::{AckNotifier, FlushRecord};
use crate::event::stage_state::FlushReason;
use crate::event::{
    Batch, BatchCounts, Buffer, DropReason, EventKey, Lease, NO_TIME, Nanos, PartitionId, RowFlags, Text,
};
use crate::input::SourceBatch;
use crate::output::{AnySink, AnyTotal, Chunk, ChunkOrigin, Event};
use crate::telemetry::failpoint;

use super::EngineState;
use super::lane_totals::LaneTotals;
use super::partition_state::{self, PartitionState};
use super::sink_worker::PendingChunk;
use super::stage_runner::{self, PoisonRecord};

mod poison;
mod runner;

pub(super) use runner::LaneRunner;

struct Lane {
    shared: Arc<EngineState>,
    slots: FxHashMap<usize, PartitionState>,
    /// Reused for every batch.
    batch: Batch,
    /// Per branch: its output for the current batch.
    outs: Vec<BranchOutput>,
    /// Per branch: this lane's total for a summary sink.
    totals: LaneTotals,
    /// During a rerun: the events on which a stage panics.
    culprits: Option<Vec<PoisonRecord>>,
}

/// A branch's output for the current batch.
struct BranchOutput {
    what: LaneMessage,
    /// Events skipped because the branch received them before the last restart.
    replayed: u64,
    /// Counts from the branch's own stages.
    own: BatchCounts,
}

enum LaneMessage {
    Sink {
        chunk: Chunk,
    },
    Fold {
        scratch: AnyTotal,
        absorbed: u64,
    },
    /// The delta of an aggregating stage before the sink.
    Part {
        scratch: AnyTotal,
        absorbed: u64,
        filled: bool,
    },
}

impl Lane {
    fn new(shared: Arc<EngineState>) -> Lane {
        let outs = shared
            .branches
            .iter()
            .map(|branch| {
                let what = match (branch.fold(), &branch.sink) {
                    (Some(fold), _) => LaneMessage::Part { scratch: fold.part(), absorbed: 0, filled: false },
                    (None, AnySink::Fold(fold)) => LaneMessage::Fold { scratch: fold.scratch(), absorbed: 0 },
                    (None, _) => LaneMessage::Sink { chunk: Chunk::default() },
                };
                BranchOutput { what, replayed: 0, own: BatchCounts::default() }
            })
            .collect();
        let totals = shared
            .branches
            .iter()
            .map(|branch| match &branch.sink {
                AnySink::Fold(fold) => Some(fold.total()),
                AnySink::Sink(_) | AnySink::Remote(_) | AnySink::Metrics(_) => None,
            })
            .collect();
        let nobody = Arc::new(PartitionId {
            key: String::new(),
            name: String::new(),
            identity: crate::event::Identity::Stream,
            origin: Arc::default(),
        });
        let batch = Batch::new(nobody, Text::default());
        Lane { shared, slots: FxHashMap::default(), batch, outs, totals, culprits: None }
    }

    fn take(&mut self, mut delivery: SourceBatch) {
        failpoint::point("lane-before");
        if let Some(opened) = delivery.opened.take() {
            self.shared.save_beginnings();
            let slot = PartitionState::new(&self.shared, &delivery, opened);
            self.slots.insert(delivery.number, slot);
        }
        let Some(mut slot) = self.slots.remove(&delivery.number) else {
            tracing::error!(partition = %delivery.partition.name, "received a batch for a partition that is not open");
            return;
        };
        // The partition may have been renamed.
        slot.partition = delivery.partition;
        let is_news = delivery.caught_up && slot.catch_up(&self.shared);
        if delivery.buffer.bytes.is_empty() && delivery.end.is_none() && !delivery.gone && !is_news {
            self.slots.insert(delivery.number, slot);
            return;
        }
        let bytes = delivery.buffer.bytes.len() as u64;
        let lease = delivery.buffer.lease.clone();
        let feed = BatchInput {
            seed: delivery.seed,
            offset: delivery.offset,
            read_at: delivery.read_at,
            end: delivery.end,
            came: delivery.read_at,
        };
        let (before, reading) = (slot.memory.snapshot(), slot.reading);
        let text = Text::new(delivery.buffer);
        // The extra reference forces an in-place stage (redact) to copy, so a rerun sees the original bytes.
        let kept = text.clone();
        let whole = catch_unwind(AssertUnwindSafe(|| self.run(&mut slot, text, feed)));
        if whole.is_err() {
            slot.reading = reading;
            self.rerun(&mut slot, before, kept.buf(), feed);
        }
        drop(kept);
        failpoint::point("lane-encoded");
        if delivery.gap {
            slot.skip_gap(&self.shared);
        } else if !delivery.gone {
            slot.position = delivery.position;
        }
        // More data may follow a gap immediately.
        let feed = BatchInput { end: feed.end.filter(|_| !delivery.gap), ..feed };
        slot.ended |= delivery.gone || matches!(feed.end, Some(FlushReason::Input));
        slot.gone = delivery.gone;
        match feed.end {
            Some(FlushReason::Clock | FlushReason::Text | FlushReason::Life) if bytes == 0 => {
                slot.reading.quiet.get_or_insert(feed.read_at);
            }
            Some(FlushReason::Clock | FlushReason::Text | FlushReason::Life) => {
                slot.reading.quiet = Some(feed.read_at)
            }
            _ if bytes > 0 => slot.reading.quiet = None,
            _ => {}
        }
        self.hand_on(&mut slot, feed, bytes, lease, delivery.ask);
        failpoint::point("lane-handed-on");
        self.batch.clear();
        let large = slot.is_large(&self.shared);
        let due = self.shared.is_due(slot.marked) || feed.end.is_some() || delivery.gone || large;
        if due && slot.unmarked {
            slot.mark(&self.shared);
        }
        // A full queue accepts no events, so an early checkpoint would not help.
        if large && !self.shared.kept.is_full() {
            self.shared.save();
        }
        if !delivery.gone {
            self.slots.insert(delivery.number, slot);
        } else if slot.elsewhere {
            self.shared.elsewhere.gone(delivery.number);
            for (counters, held) in self.shared.counters.iter().zip(&slot.held) {
                let _moving = counters.moving();
                counters.left_behind.add(*held);
                counters.held.sub(*held);
            }
        }
    }

    /// Processes the input, leaving the results in `self.outputs` and `self.batch.counts`.
    fn run(&mut self, slot: &mut PartitionState, text: Text, feed: BatchInput) {
        if slot.memory.repeat.is_empty() {
            self.run_batch(slot, text, feed);
        } else {
            self.run_with_cuts(slot, text, feed);
        }
    }

    /// Decodes one batch and runs it through the stages and branches.
    fn run_batch(&mut self, slot: &mut PartitionState, text: Text, feed: BatchInput) {
        let batch = &mut self.batch;
        batch.reset(slot.partition.clone(), text);
        batch.seeds[0] = feed.seed;
        (batch.offset, batch.read_at) = (feed.offset, feed.read_at);
        batch.before = slot.latest.max(slot.before);
        (batch.reached, batch.ahead) = (slot.reading.latest, slot.reading.ahead);
        batch.epoch = slot.numbering;
        let memory = &mut slot.memory;
        if !batch.text.buf().is_empty() {
            stage_runner::search(&self.shared.stages, batch);
            let before = memory.seq;
            memory.seq = slot.decoder.decode(memory.decoder.as_mut(), batch, before);
            batch.tally.read += (memory.seq - before).saturating_sub(batch.tally.unused);
        }
        if let Some(end) = feed.end {
            slot.decoder.release(memory.decoder.as_mut(), batch, feed.read_at, end);
        }
        self.through(slot, feed);
    }

    /// Runs record by record, replaying each journalled flush after the same record as in the earlier run.
    fn run_with_cuts(&mut self, slot: &mut PartitionState, text: Text, feed: BatchInput) {
        let mut tally = BatchCounts::default();
        let mut done = 0;
        while done < text.buf().len() {
            self.repeat_cuts(slot, feed, &mut tally);
            let rest = &text.buf()[done..];
            let (piece, came) = if slot.memory.repeat.is_empty() {
                (rest, feed.came)
            } else {
                (&rest[..slot.decoder.first_record(rest)], 0)
            };
            let own = BatchInput { offset: feed.offset + done as u64, came, end: None, ..feed };
            done += piece.len();
            self.run_batch(slot, Text::new(Buffer { bytes: piece.to_vec(), lease: None }), own);
            tally.add(&self.batch.tally);
        }
        self.repeat_cuts(slot, feed, &mut tally);
        if feed.end.is_some() {
            self.run_batch(slot, Text::default(), feed);
            tally.add(&self.batch.tally);
        }
        self.batch.tally = tally;
    }

    /// Replays the flushes that followed the last record, without journalling them again.
    fn repeat_cuts(&mut self, slot: &mut PartitionState, feed: BatchInput, tally: &mut BatchCounts) {
        let released = slot.released;
        while let Some(cut) = slot.memory.repeat.pop_front_if(|cut| cut.seq <= slot.memory.seq) {
            slot.memory.cut = cut.number;
            let again = BatchInput { read_at: cut.now, end: Some(end_of(cut)), came: 0, ..feed };
            self.run_batch(slot, Text::default(), again);
            tally.add(&self.batch.tally);
        }
        slot.released = released;
    }

    /// Runs the rows of the batch through stages and branches.
    fn through(&mut self, slot: &mut PartitionState, feed: BatchInput) {
        let rows = self.batch.rows.len();
        let released = stage_runner::run(
            &self.shared.stages,
            &mut slot.memory.stages[0],
            &mut self.batch,
            feed,
            self.culprits.as_mut(),
        );
        slot.released |= released || (feed.end.is_some() && rows > 0);
        for row in &self.batch.rows {
            let time = if row.engine_time == NO_TIME { row.timestamp } else { row.engine_time };
            slot.latest = slot.latest.max(time);
            slot.timed |= row.engine_time != NO_TIME;
            slot.reading.see(row, feed.read_at);
        }
        if slot.reading.latest == NO_TIME && !self.batch.rows.is_empty() {
            // Not the read time: the file may be old, and its first timestamp may follow shortly.
            slot.reading.timeless.get_or_insert_with(crate::event::unix_now);
        }
        if let Some(culprits) = &mut self.culprits {
            for culprit in culprits.iter_mut().filter(|culprit| culprit.branch.is_none()) {
                culprit.branch = Some(stage_runner::ALL);
            }
        }
        for at in 0..self.outs.len() {
            self.branch(slot, at, feed);
        }
    }

    /// Runs a branch's stages over its own view of the batch, then encodes the result.
    fn branch(&mut self, slot: &mut PartitionState, at: usize, feed: BatchInput) {
        let branch = &self.shared.branches[at];
        let skips = slot.skips[at].touches(&self.batch);
        let out = &mut self.outs[at];
        let mut view;
        let batch = if branch.stages.is_empty() && !skips {
            &self.batch
        } else {
            view = self.batch.clone();
            view.tally = BatchCounts::default();
            let memories = &mut slot.memory.stages[at + 1];
            slot.released |=
                stage_runner::run(&branch.stages, memories, &mut view, feed, self.culprits.as_mut());
            for culprit in self.culprits.iter_mut().flatten().filter(|culprit| culprit.branch.is_none()) {
                culprit.branch = Some(at);
            }
            out.own.add(&view.tally);
            if skips {
                for row in &mut view.rows {
                    if row.alive() && slot.skips[at].skips(row.key) {
                        row.flags.set(RowFlags::DEAD);
                        out.replayed += 1;
                    }
                }
            }
            &view
        };
        match (&branch.sink, &mut out.what) {
            (AnySink::Sink(sink), LaneMessage::Sink { chunk }) => {
                for index in batch.alive() {
                    sink.encode(Event { batch, index }, chunk);
                }
            }
            (AnySink::Remote(remote), LaneMessage::Sink { chunk }) => {
                for index in batch.alive() {
                    let event = Event { batch, index };
                    match remote.takes(&event) {
                        true => remote.encode(event, chunk),
                        false => out.own.dropped[DropReason::Filtered as usize] += 1,
                    }
                }
            }
            (AnySink::Fold(fold), LaneMessage::Fold { scratch, absorbed }) => {
                *absorbed += batch.alive().count() as u64;
                fold.absorb(scratch, batch);
            }
            (_, LaneMessage::Part { scratch, absorbed, filled }) => {
                let read = self.batch.tally.read > 0 || !batch.rows.is_empty() || !batch.calls.is_empty();
                if let Some(fold) = branch.fold().filter(|_| read) {
                    *absorbed += batch.alive().count() as u64;
                    *filled = true;
                    fold.absorb(scratch, batch);
                }
            }
            _ => unreachable!("outputs match their branches"),
        }
    }

    /// Finishes a batch: updates counters, journals its flush, opens its receipts and sends the chunks to the sinks.
    fn hand_on(
        &mut self,
        slot: &mut PartitionState,
        feed: BatchInput,
        bytes: u64,
        lease: Option<Arc<dyn Lease>>,
        ask: Option<AckNotifier>,
    ) {
        let shared = &self.shared;
        shared.count(&self.batch.tally, bytes);
        if std::mem::take(&mut slot.released) && slot.keeps {
            let end = feed.end.map_or(0, code_of);
            slot.cuts += 1;
            slot.memory.cut = slot.cuts;
            // Any flushes still to be replayed are either already passed or unreachable.
            slot.memory.repeat.clear();
            let cut = FlushRecord { number: slot.cuts, seq: slot.memory.seq, now: feed.read_at, end };
            shared.store_cuts(&slot.partition.key, &[cut]);
        }
        let receipts = slot.ledger.open_for(ask);
        slot.unmarked = true;
        for (at, (out, receipt)) in self.outs.iter_mut().zip(receipts).enumerate() {
            let counters = &shared.counters[at];
            let (tally, own) = (&self.batch.tally, std::mem::take(&mut out.own));
            let moving = counters.moving();
            counters.read.add(tally.read);
            counters.made.add(tally.made + own.made);
            counters.joined.add(tally.joined + own.joined);
            counters.dropped.add(tally.dropped.iter().chain(&own.dropped).sum());
            counters.replayed.add(std::mem::take(&mut out.replayed) + tally.replayed);
            let owed = slot.memory.owed(at);
            let held = partition_state::held(&owed);
            counters.held.add(held);
            counters.held.sub(std::mem::replace(&mut slot.held[at], held));
            match &mut out.what {
                LaneMessage::Fold { .. } | LaneMessage::Part { .. } => {
                    shared.commit(at, out, &mut self.totals[at], &mut slot.parts[at]);
                    drop(moving);
                    receipt.delivered();
                }
                LaneMessage::Sink { chunk } => {
                    let events = chunk.frames.len() as u64 + chunk.count;
                    let way = &shared.ways[at];
                    if events == 0 && !way.wants_frontiers {
                        receipt.delivered();
                        continue;
                    }
                    counters.in_flight.add(events);
                    if let AnySink::Remote(remote) = &shared.branches[at].sink {
                        let keys = owed.iter().map(|&(seq, index)| EventKey { seq, index });
                        remote.seal(chunk, keys.filter(|key| !key.is_late()).min());
                    }
                    drop(moving);
                    let (first, read) = (partition_state::first_held(&owed), slot.memory.seq);
                    let held = slot.timed.then_some(first);
                    let from = ChunkOrigin {
                        partition: slot.number,
                        frontier: slot.fronts[at].advance(held.unwrap_or(u64::MAX), read, slot.latest),
                        held,
                        ended: slot.ended,
                        caught_up: matches!(feed.end, Some(FlushReason::Clock | FlushReason::Text)),
                        backlog: slot.backlog(first),
                        lease: lease.clone(),
                    };
                    let chunk = std::mem::replace(chunk, way.empty_chunk());
                    way.send(PendingChunk { chunk, from, receipt, lease: lease.clone() });
                }
            }
        }
    }

    /// Runs after all sources have stopped. Flushes partitions that cannot resume; the others keep their buffered
    /// records in the saved state.
    fn finish(&mut self) {
        let numbers: Vec<usize> = self.slots.keys().copied().collect();
        for number in numbers {
            let Some(mut slot) = self.slots.remove(&number) else { continue };
            if !slot.ended && !slot.keeps && !slot.elsewhere {
                let feed = BatchInput {
                    seed: 0,
                    offset: 0,
                    read_at: NO_TIME,
                    end: Some(FlushReason::Input),
                    came: NO_TIME,
                };
                let before = slot.memory.snapshot();
                let done = catch_unwind(AssertUnwindSafe(|| self.run(&mut slot, Text::default(), feed)));
                if done.is_err() {
                    self.rerun(&mut slot, before, &[], feed);
                }
                slot.ended = true;
                self.hand_on(&mut slot, feed, 0, None, None);
                self.batch.clear();
            }
            if slot.unmarked && (slot.keeps || !slot.elsewhere) {
                slot.mark(&self.shared);
            }
        }
    }
}

/// Metadata that accompanies a batch's bytes.
#[derive(Clone, Copy)]
pub(super) struct BatchInput {
    seed: u128,
    offset: u64,
    pub(super) read_at: Nanos,
    pub(super) end: Option<FlushReason>,
    /// The arrival time passed to stages. It is 0 while flushes remain to be replayed, because the records must appear
    /// older than those flushes.
    pub(super) came: Nanos,
}

impl BatchInput {
    /// Metadata for a single record that has no source.
    pub(super) fn of_one(now: Nanos, end: FlushReason) -> BatchInput {
        BatchInput { seed: 0, offset: 0, read_at: now, end: Some(end), came: now }
    }
}

impl EngineState {
    /// Adds a branch's aggregate of the batch to the lane's total or the partition's delta.
    fn commit(
        &self,
        at: usize,
        out: &mut BranchOutput,
        total: &mut Option<AnyTotal>,
        part: &mut Option<AnyTotal>,
    ) {
        let branch = &self.branches[at];
        let absorbed = match &mut out.what {
            LaneMessage::Sink { .. } => return,
            LaneMessage::Fold { scratch, absorbed } => {
                if let (AnySink::Fold(fold), Some(total)) = (&branch.sink, total) {
                    fold.commit(total, scratch);
                }
                absorbed
            }
            LaneMessage::Part { scratch, absorbed, filled } => {
                if let Some(fold) = branch.fold().filter(|_| std::mem::take(filled)) {
                    fold.merge(part.get_or_insert_with(|| fold.part()), scratch);
                }
                absorbed
            }
        };
        self.counters[at].absorbed.add(std::mem::take(absorbed));
    }
}

fn end_of(cut: FlushRecord) -> FlushReason {
    match cut.end {
        1 => FlushReason::Life,
        2 => FlushReason::Input,
        3 => FlushReason::Text,
        4 => FlushReason::Pause,
        _ => FlushReason::Clock,
    }
}

fn code_of(end: FlushReason) -> u8 {
    match end {
        FlushReason::Clock => 0,
        FlushReason::Life => 1,
        FlushReason::Input => 2,
        FlushReason::Text => 3,
        FlushReason::Pause => 4,
    }
}
