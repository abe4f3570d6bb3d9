//! Runs a plan's stages over a part of a log, for a source that searches for its start.

use std::collections::BTreeMap;
use std::fmt;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;

use tracing::subscriber::{NoSubscriber, with_default};
use xxhash_rust::xxh3::xxh3_64;

use crate::event::{
    Batch, Buffer, DynStageState, Event, EventKey, FlushReason, Identity, NO_TIME, Nanos, PartitionId, Text,
};
use crate::input::DynDecoder;
use crate::input::backlog_limit::{SKIPPED_RECORDS, Trial, TrialEvent, TrialStages};
use crate::plan::{Plan, PlannedStage};
use crate::text::ndjson;

use super::stage_runner::{self, BatchInput};

/// The shared stages of a plan, for trials.
pub struct TrialPlan {
    stages: Vec<PlannedStage>,
    new_from: Nanos,
}

impl TrialPlan {
    /// Trials ignore events with an engine time from `new_from` on, because those follow the backlog.
    pub fn new(plan: Plan, new_from: Nanos) -> TrialPlan {
        TrialPlan { stages: plan.stages, new_from }
    }
}

impl fmt::Debug for TrialPlan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.stages.iter().map(|stage| stage.kind)).finish()
    }
}

impl TrialStages for TrialPlan {
    fn start(&self, decoder: Arc<dyn DynDecoder>, identity: Identity, keep: usize) -> Box<dyn Trial + '_> {
        let partition = PartitionId {
            key: String::new(),
            name: String::new(),
            path: None,
            identity,
            origin: Arc::default(),
        };
        Box::new(TrialRun {
            plan: self,
            decoder_state: decoder.start(),
            decoder,
            states: stage_runner::new_states(&self.stages),
            batch: Batch::new(Arc::new(partition), Text::default()),
            seq: SKIPPED_RECORDS,
            keep,
            last: BTreeMap::new(),
        })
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
}

impl TrialRun<'_> {
    /// Runs a batch. Warnings and poison records are left to the lane, which would otherwise report them again.
    fn run_quietly(&mut self, text: Text, input: BatchInput) -> Option<()> {
        with_default(NoSubscriber::new(), || catch_unwind(AssertUnwindSafe(|| self.run(text, input))).ok())
    }

    fn run(&mut self, text: Text, input: BatchInput) {
        let batch = &mut self.batch;
        batch.reset(batch.partition.clone(), text);
        batch.add_pod_fields();
        (batch.offset, batch.read_at) = (input.offset, input.read_at);
        if !batch.text.buf().is_empty() {
            stage_runner::search(&self.plan.stages, batch);
            self.seq = self.decoder.decode(self.decoder_state.as_mut(), batch, self.seq);
        }
        if let Some(reason) = input.flush {
            self.decoder.flush(self.decoder_state.as_mut(), batch, input.read_at, reason);
        }
        stage_runner::run(&self.plan.stages, &mut self.states, batch, input, None, None);
        self.keep_last_events();
    }

    fn keep_last_events(&mut self) {
        let batch = &self.batch;
        let mut rows: Vec<usize> =
            batch.alive().filter(|row| batch.rows[*row].engine_time < self.plan.new_from).collect();
        rows.sort_by_key(|row| batch.rows[*row].key);
        let mut json = Vec::new();
        for &index in rows.iter().rev().take(self.keep) {
            let (event, row) = (Event { batch, index }, &batch.rows[index]);
            json.clear();
            ndjson::encode(&event, Some(event.id()), &mut json);
            let time = if row.engine_time == NO_TIME { row.timestamp } else { row.engine_time };
            self.last.insert(row.key, TrialEvent { digest: xxh3_64(&json), time, position: row.position });
            if self.last.len() > self.keep {
                self.last.pop_first();
            }
        }
    }
}

impl Trial for TrialRun<'_> {
    fn push(&mut self, bytes: Vec<u8>, offset: u64, read_at: Nanos) -> Option<()> {
        let input = BatchInput { seed: 0, offset, read_at, flush: None, arrived_at: read_at };
        self.run_quietly(Text::new(Buffer { bytes, lease: None }), input)
    }

    fn finish(mut self: Box<Self>) -> Option<Vec<TrialEvent>> {
        let input = BatchInput::standalone(self.batch.read_at, FlushReason::EndOfInput);
        self.run_quietly(Text::default(), input)?;
        Some(self.last.into_values().collect())
    }
}
