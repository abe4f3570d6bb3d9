//! Runs a plan's stages over a part of a log, for a source that searches for the parts that it needs.

use std::any::Any;
use std::collections::BTreeMap;
use std::fmt;
use std::hash::BuildHasher;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;

use tracing::subscriber::{NoSubscriber, with_default};
use xxhash_rust::xxh3::xxh3_64;

use crate::base::event::{
    Batch, Buffer, DynStageState, Event, EventKey, FlushReason, Identity, NO_TIME, Nanos, PartitionId, Row,
    RowFlags, Text,
};
use crate::base::sorting::SharedSort as _;
use crate::base::text::ndjson;
use crate::pipeline::grammar::level_scale::low_digit;
use crate::pipeline::plan::{Plan, PlannedStage};
use crate::pipeline::skipping::Dependence;
use crate::pipeline::sources::shared::DynDecoder;
use crate::pipeline::sources::shared::backlog_limit::{
    Outline, OutlinedRecord, SKIPPED_RECORDS, Trial, TrialEvent, TrialParser, TrialStages,
};
use crate::pipeline::stages::extract;
use crate::pipeline::stages::parse::ParseState;

use super::stage_runner::{self, BatchInput};

/// The shared stages of a plan, for trials.
pub struct TrialPlan {
    stages: Vec<PlannedStage>,
    new_from: Nanos,
    dependence: Dependence,
}

impl TrialPlan {
    /// Trials ignore events with an engine time from `new_from` on, because those follow the backlog.
    pub fn new(plan: Plan, new_from: Nanos, dependence: Dependence) -> TrialPlan {
        TrialPlan { stages: plan.stages, new_from, dependence }
    }
}

impl fmt::Debug for TrialPlan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.stages.iter().map(|stage| stage.kind)).finish()
    }
}

impl TrialStages for TrialPlan {
    fn start(&self, decoder: Arc<dyn DynDecoder>, identity: Identity, keep: usize) -> Box<dyn Trial + '_> {
        Box::new(self.new_run(decoder, identity, keep))
    }
}

impl TrialParser for TrialPlan {
    fn outline(
        &self,
        decoder: Arc<dyn DynDecoder>,
        lines: Vec<u8>,
        offset: u64,
        read_at: Nanos,
    ) -> Option<Outline> {
        let mut run = self.new_run(decoder, Identity::File, 0);
        let mut outline = Outline::default();
        run.push(lines, offset, read_at)?;
        add_records(&run.batch, false, &mut outline);
        run.run_quietly(Text::default(), BatchInput::standalone(read_at, FlushReason::EndOfInput))?;
        add_records(&run.batch, true, &mut outline);

        let state = run.states.first()?.as_deref()?;
        let state = (state as &dyn Any).downcast_ref::<ParseState>()?;
        outline.layout = state.unwrap.forms_hash();
        Some(outline)
    }
}

/// Whether any earlier line may decide a record's call, or the meaning of the digit that it has for a level.
fn is_dependent(batch: &Batch, row: &Row) -> bool {
    let needs_scale = row.flags.has(RowFlags::JSON)
        && !row.flags.has(RowFlags::EXTRACTED)
        && low_digit(batch.text.stored(row.raw)).is_some();
    needs_scale || row.flags.has(RowFlags::CALL_TEXT)
}

fn add_records(batch: &Batch, is_open: bool, outline: &mut Outline) {
    outline.has_partial_times |= batch.counts.partial_times > 0;
    outline.has_inherited_dates |= batch.counts.inherited_dates > 0;
    let rows = batch.rows.iter().filter(|row| row.alive() && !row.flags.has(RowFlags::EMITTED));
    outline.records.extend(rows.map(|row| {
        let origin = &batch.origin(row).origin;
        let has_own_format = row.flags.has(RowFlags::PARSED)
            && !row.flags.has(RowFlags::CRASH)
            && !row.flags.has(RowFlags::LEVEL_OF_ENVELOPE);
        let has_parts =
            row.level.is_some() || row.flags.has(RowFlags::JSON) || row.timestamp != row.engine_time;
        OutlinedRecord {
            position: row.position,
            lines: row.records,
            time: if row.engine_time == NO_TIME { row.timestamp } else { row.engine_time },
            engine_time: row.engine_time,
            writer: rustc_hash::FxBuildHasher.hash_one((
                &origin.deployment,
                &origin.container,
                row.stream as u8,
            )),
            // Rich indents the header of a record that has the previous one's time.
            has_header: has_own_format && has_parts && !batch.text.stored(row.raw).starts_with(b" "),
            is_open,
            is_dependent: is_dependent(batch, row),
        }
    }));
}

impl TrialPlan {
    fn new_run(&self, decoder: Arc<dyn DynDecoder>, identity: Identity, keep: usize) -> TrialRun<'_> {
        TrialRun {
            plan: self,
            decoder_state: decoder.start(),
            decoder,
            states: stage_runner::new_states(&self.stages),
            batch: Batch::new(PartitionId::unnamed(identity), Text::default()),
            seq: SKIPPED_RECORDS,
            keep,
            last: BTreeMap::new(),
            last_dependent: None,
            has_partial_times: false,
        }
    }
}

struct TrialRun<'a> {
    plan: &'a TrialPlan,
    decoder: Arc<dyn DynDecoder>,
    decoder_state: Box<dyn DynStageState>,
    states: Vec<Option<Box<dyn DynStageState>>>,
    batch: Batch,
    seq: u64,
    keep: usize,
    last: BTreeMap<EventKey, TrialEvent>,
    /// The last dependent record, whether or not it is selected. With the earlier lines, it might be.
    last_dependent: Option<EventKey>,
    /// Whether a time takes a part of its date from earlier lines, if those have one.
    has_partial_times: bool,
}

impl TrialRun<'_> {
    /// Runs a batch. Warnings and poison records are left to the lane, which would otherwise report them again.
    fn run_quietly(&mut self, text: Text, input: BatchInput) -> Option<()> {
        with_default(NoSubscriber::new(), || catch_unwind(AssertUnwindSafe(|| self.run(text, input))).ok())
    }

    fn run(&mut self, text: Text, input: BatchInput) {
        let batch = &mut self.batch;
        batch.reset(batch.partition.clone(), text);
        batch.add_origin_fields();
        (batch.offset, batch.read_at) = (input.offset, input.read_at);
        if !batch.text.buf().is_empty() {
            stage_runner::search(&self.plan.stages, batch);
            self.seq = self.decoder.decode(self.decoder_state.as_mut(), batch, self.seq);
        }
        if let Some(reason) = input.flush {
            self.decoder.flush(self.decoder_state.as_mut(), batch, input.read_at, reason);
        }

        // The stages after `extract` may remove rows.
        let stages = &self.plan.stages;
        let split = stages
            .iter()
            .position(|stage| stage.kind == extract::KIND.name)
            .map_or(stages.len(), |at| at + 1);
        stage_runner::run(&stages[..split], &mut self.states[..split], batch, input, None, None);
        if self.keep == 0 {
            return;
        }

        self.has_partial_times |= batch.counts.partial_times > 0;
        if self.plan.dependence > Dependence::Text {
            let dependent = batch.rows.iter().filter(|row| is_dependent(batch, row)).map(|row| row.key);
            self.last_dependent = dependent.max().max(self.last_dependent);
        }
        stage_runner::run(&stages[split..], &mut self.states[split..], batch, input, None, None);
        self.keep_last_events();
    }

    fn keep_last_events(&mut self) {
        let batch = &self.batch;
        let mut rows: Vec<usize> =
            batch.alive().filter(|row| batch.rows[*row].engine_time < self.plan.new_from).collect();
        rows.shared_sort_by_key(|row| batch.rows[*row].key);
        let mut json = Vec::new();
        for &index in rows.iter().rev().take(self.keep) {
            let (event, row) = (Event { batch, index }, &batch.rows[index]);
            json.clear();
            ndjson::encode(&event, Some(event.id()), &mut json);
            let time = if row.engine_time == NO_TIME { row.timestamp } else { row.engine_time };
            self.last.insert(row.key, TrialEvent { digest: xxh3_64(&json), time });
            if self.last.len() > self.keep {
                self.last.pop_first();
            }
        }
    }
}

impl Trial for TrialRun<'_> {
    fn push(&mut self, bytes: Vec<u8>, offset: u64, read_at: Nanos) -> Option<()> {
        let input = BatchInput { seed: 0, offset, lead: None, read_at, flush: None, arrived_at: read_at };
        self.run_quietly(Text::new(Buffer { bytes, lease: None }), input)
    }

    fn finish(mut self: Box<Self>) -> Option<Vec<TrialEvent>> {
        let input = BatchInput::standalone(self.batch.read_at, FlushReason::EndOfInput);
        self.run_quietly(Text::default(), input)?;

        // Too few events have their first one before the trial.
        let first = self.last.keys().next().filter(|_| self.last.len() == self.keep);
        let has_dependent =
            self.last_dependent.is_some_and(|last| first.is_none_or(|first| last.seq >= first.seq));
        (!has_dependent && !self.has_partial_times).then(|| self.last.into_values().collect())
    }
}
