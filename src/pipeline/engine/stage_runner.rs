//! Runs a batch through stages and isolates the events on which a stage panics.
//!
//! * An event that causes a panic on its own is removed before that stage; the others continue.
//! * If the stage state is the cause, it is dead-lettered and reset, because every later event would panic too.
//! * Probing uses copies, so it does not affect the stage state.
//! * A poison record is masked before it is written. If the pipeline edits fields, only its size and log are written.

use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};

use std::sync::Arc;

use crate::base::event::stage_state::DynStageState;
use crate::base::event::stage_state::FlushReason;
use crate::base::event::{Batch, Buffer, FileLead, Nanos, PartitionId, Row, RowFlags, Span, Text};
use crate::pipeline::plan::PlannedStage;
use crate::pipeline::sources::shared::DynDecoder;
use crate::pipeline::stages::{Concealment, Stage};

use super::tap::Tap;

/// Metadata that accompanies a batch's bytes.
#[derive(Clone, Copy)]
pub(super) struct BatchInput {
    pub(super) seed: u128,
    pub(super) offset: u64,
    pub(super) lead: Option<FileLead>,
    pub(super) read_at: Nanos,
    pub(super) flush: Option<FlushReason>,
    /// The arrival time passed to stages. It is 0 while flushes remain to be replayed, because the records must appear
    /// older than those flushes.
    pub(super) arrived_at: Nanos,
}

/// Branch index for a panic in a shared stage, which affects all branches.
pub(super) const ALL_BRANCHES: usize = usize::MAX;

/// An event, or a stage's whole state, that causes a panic.
pub(super) struct PoisonRecord {
    /// The raw record or the serialised state.
    pub(super) text: Vec<u8>,
    /// Number of records it contains.
    pub(super) records: u64,
    /// The branch that panicked, [`ALL_BRANCHES`], or `None` if not yet assigned.
    pub(super) branch: Option<usize>,
}

/// Returns an empty state for each stateful stage.
pub(super) fn new_states(stages: &[PlannedStage]) -> Vec<Option<Box<dyn DynStageState>>> {
    let new_state = |planned: &PlannedStage| match &planned.stage {
        Stage::Scan(stage) => Some(stage.new_state()),
        Stage::Map(_) | Stage::Aggregator(_) => None,
    };
    stages.iter().map(new_state).collect()
}

/// Runs the first stage's prefilter on the input. Later stages cannot prefilter, because earlier ones may change the
/// text.
pub(super) fn search(stages: &[PlannedStage], batch: &mut Batch) {
    if let Some(Stage::Scan(stage)) = stages.first().map(|planned| &planned.stage) {
        stage.search(batch);
    }
}

/// Decodes the batch's text, whose first record follows number `seq`. Returns the number of its last record.
pub(super) fn decode(
    stages: &[PlannedStage],
    decoder: &dyn DynDecoder,
    state: &mut dyn DynStageState,
    batch: &mut Batch,
    seq: u64,
) -> u64 {
    search(stages, batch);
    let last = decoder.decode(state, batch, seq);
    batch.counts.read += (last - seq).saturating_sub(batch.counts.unused);
    last
}

/// Runs a batch through stages and returns whether a flush emitted events. If `poisoned` is given, events on which a
/// stage panics are moved there.
pub(super) fn run(
    stages: &[PlannedStage],
    states: &mut [Option<Box<dyn DynStageState>>],
    batch: &mut Batch,
    input: BatchInput,
    mut poisoned: Option<&mut Vec<PoisonRecord>>,
    tap: Option<&Tap>,
) -> bool {
    let mut flushed = false;
    for (planned, state) in stages.iter().zip(states) {
        match &mut poisoned {
            Some(poisoned) => apply_isolating_panics(&planned.stage, state, batch, input, poisoned),
            None => apply(&planned.stage, state, batch, input),
        }
        if let (Stage::Scan(stage), Some(state), Some(reason)) = (&planned.stage, state, input.flush) {
            let before = batch.rows.len();
            match &mut poisoned {
                None => stage.flush(state.as_mut(), batch, input.read_at, reason),
                Some(poisoned) => {
                    let (state_before, batch_before) = (state.snapshot(), batch.clone());
                    let flush = || stage.flush(state.as_mut(), batch, input.read_at, reason);
                    if catch_unwind(AssertUnwindSafe(flush)).is_err() {
                        *batch = batch_before;
                        poisoned.push(poisoned_state(state_before.as_ref()));
                        *state = stage.new_state();
                    }
                }
            }
            flushed |= batch.rows.len() > before;
        }
        if let Some(tap) = tap {
            tap.offer(&planned.key, batch);
        }
    }
    flushed
}

/// Runs a batch through one stage.
pub(super) fn apply(
    stage: &Stage,
    state: &mut Option<Box<dyn DynStageState>>,
    batch: &mut Batch,
    input: BatchInput,
) {
    // Records that a later stage flushes into an empty batch still need the constants of `enrich`.
    if batch.rows.is_empty() && !(input.flush.is_some() && matches!(stage, Stage::Map(_))) {
        return;
    }
    match (stage, state) {
        (Stage::Map(stage), _) => stage.apply(batch),
        (Stage::Scan(stage), Some(state)) => stage.apply(state.as_mut(), batch, input.arrived_at),
        (Stage::Scan(_), None) => unreachable!("every stateful stage has state"),
        (Stage::Aggregator(_), _) => unreachable!("aggregators are not in the stage list"),
    }
}

fn apply_isolating_panics(
    stage: &Stage,
    state: &mut Option<Box<dyn DynStageState>>,
    batch: &mut Batch,
    input: BatchInput,
    poisoned: &mut Vec<PoisonRecord>,
) {
    let snapshot = |memory: &Option<Box<dyn DynStageState>>| memory.as_ref().map(|memory| memory.snapshot());
    let (state_before, batch_before) = (snapshot(state), batch.clone());
    let Err(panic) = catch_unwind(AssertUnwindSafe(|| apply(stage, state, batch, input))) else { return };
    let alive: Vec<usize> = batch_before.alive().collect();
    let panics_alone = |at: &usize| {
        let mut alone = batch_before.clone();
        for other in alive.iter().filter(|other| *other != at) {
            alone.rows[*other].flags.set(RowFlags::DEAD);
        }
        let mut state = snapshot(&state_before);
        catch_unwind(AssertUnwindSafe(|| apply(stage, &mut state, &mut alone, input))).is_err()
    };
    let bad: Vec<usize> = alive.iter().copied().filter(|at| panics_alone(at)).collect();
    // If all events or none panic on their own, the state may be the cause.
    if (bad.is_empty() || bad.len() == alive.len())
        && let (Stage::Scan(scan), Some(suspect)) = (stage, &state_before)
    {
        let (mut fresh_state, mut retried) = (Some(scan.new_state()), batch_before.clone());
        if catch_unwind(AssertUnwindSafe(|| apply(stage, &mut fresh_state, &mut retried, input))).is_ok() {
            poisoned.push(poisoned_state(suspect.as_ref()));
            (*state, *batch) = (fresh_state, retried);
            return;
        }
    }
    if bad.is_empty() {
        // No single event is the cause, so the caller dead-letters the input line.
        resume_unwind(panic);
    }
    let mut cleared = batch_before.clone();
    for at in bad {
        cleared.rows[at].flags.set(RowFlags::DEAD);
        let mut scratch = Vec::new();
        let text = batch_before.text.plain(batch_before.rows[at].raw, &mut scratch).to_vec();
        poisoned.push(PoisonRecord { text, records: 1, branch: None });
    }
    (*state, *batch) = (state_before, cleared);
    apply(stage, state, batch, input);
}

/// Serialises a stage's state for a dead letter.
fn poisoned_state(state: &dyn DynStageState) -> PoisonRecord {
    let records = state.pending_keys().iter().filter(|key| key.index == 0).count() as u64;
    PoisonRecord { text: state.save().to_string().into_bytes(), records, branch: None }
}

/// Applies the redacting stages to a poison record, for its dead letter.
pub(super) fn redact<'a>(
    partition: &Arc<PartitionId>,
    record: &[u8],
    stages: impl Iterator<Item = &'a PlannedStage>,
) -> Vec<u8> {
    let mut batch = Batch::new(partition.clone(), Text::new(Buffer { bytes: record.to_vec(), lease: None }));
    let all = Span::in_buf(0, record.len());
    batch.rows.push(Row { raw: all, message: all, records: 1, ..Row::default() });
    for planned in stages {
        if !planned.stage.concealing(Concealment::EditsFields).is_empty() {
            let (size, log, kind) = (record.len(), &partition.name, planned.kind);
            return format!("[{size} bytes of {log}, not kept because `{kind}` has not edited them]")
                .into_bytes();
        }

        // The record is not parsed, so the `fields` of `redact` select nothing, and their values stay readable.
        let maskers = planned.stage.concealing(Concealment::MasksText);
        let redact = || maskers.iter().for_each(|stage| stage.apply(&mut batch));
        if catch_unwind(AssertUnwindSafe(redact)).is_err() {
            return format!("[{} bytes on which {} panics]", record.len(), planned.kind).into_bytes();
        }
    }
    batch.text.plain(batch.rows[0].raw, &mut Vec::new()).to_vec()
}
