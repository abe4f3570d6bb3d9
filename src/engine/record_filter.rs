//! Tests single records against a plan's stages, outside a pipeline run.

use std::sync::Arc;

use crate::event::stage_state::FlushReason;
use crate::event::{Batch, Buffer, Identity, NO_TIME, PartitionId, Row, Span, Text};
use crate::plan::{Plan, PlannedStage};

use super::stage_runner;
use super::stage_runner::BatchInput;

/// Stages used as a predicate on records.
pub struct RecordFilter {
    stages: Vec<PlannedStage>,
    partition: Arc<PartitionId>,
}

impl RecordFilter {
    /// Uses the plan's shared stages, those before the branches.
    pub fn new(plan: Plan) -> RecordFilter {
        let partition = Arc::new(PartitionId {
            key: String::new(),
            name: String::new(),
            path: None,
            identity: Identity::Stream,
            origin: Arc::default(),
        });
        RecordFilter { stages: plan.stages, partition }
    }

    /// Whether the stages output an event for this record.
    pub fn passes(&self, record: &[u8]) -> bool {
        let text = Text::new(Buffer { bytes: record.to_vec(), lease: None });
        let mut batch = Batch::new(self.partition.clone(), text);
        let all = Span::in_buf(0, record.len());
        batch.rows.push(Row { raw: all, message: all, records: 1, ..Row::default() });
        let mut states = stage_runner::new_states(&self.stages);
        let input = BatchInput::standalone(NO_TIME, FlushReason::EndOfInput);
        stage_runner::run(&self.stages, &mut states, &mut batch, input, None, None);
        batch.alive().next().is_some()
    }
}
