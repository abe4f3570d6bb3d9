//! Reruns a batch after a panic, line by line, to isolate poison records.

use std::panic::{AssertUnwindSafe, catch_unwind};

use super::{BatchInput, BranchOutput, BranchPayload, Lane};
use crate::base::event::{BatchCounts, Buffer, Text};
use crate::pipeline::engine::partition_state::{PartitionStages, PartitionState};
use crate::pipeline::engine::stage_runner;

impl Lane {
    /// Reruns a batch line by line. Lines that still panic become dead letters.
    pub(super) fn rerun(
        &mut self,
        state: &mut PartitionState,
        snapshot: PartitionStages,
        bytes: &[u8],
        input: BatchInput,
    ) {
        self.shared.options.progress.panics.add(1);
        tracing::error!(partition = %state.partition.name, offset = input.offset, "a stage panicked; running the batch again line by line");
        state.stages = snapshot;
        self.reset_outputs();
        let mut done = 0;
        let mut line_input = BatchInput { flush: None, ..input };
        let mut counts = BatchCounts::default();
        while done < bytes.len() {
            let end = done + state.decoder.first_record_len(&bytes[done..]);
            let line = &bytes[done..end];
            self.run_isolated(state, line, line_input, &mut counts);
            line_input = line_input.after(line);
            done = end;
        }
        if input.flush.is_some() {
            self.run_isolated(state, &[], input, &mut counts);
        }
        self.batch.counts = counts;
    }

    fn run_isolated(
        &mut self,
        state: &mut PartitionState,
        line: &[u8],
        input: BatchInput,
        counts: &mut BatchCounts,
    ) {
        let snapshot = state.stages.snapshot();
        let savepoints: Vec<OutputSavepoint> =
            self.outputs.iter().map(OutputSavepoint::from_output).collect();
        let text = Text::new(Buffer { bytes: line.to_vec(), lease: None });
        self.poisoned = Some(Vec::new());
        let result = catch_unwind(AssertUnwindSafe(|| self.run(state, text, input)));
        let poisoned = self.poisoned.take().unwrap_or_default();
        if result.is_ok() {
            for record in poisoned {
                self.shared.dead_letter_poison(
                    &state.partition,
                    &record.text,
                    record.records,
                    record.branch.filter(|at| *at != stage_runner::ALL_BRANCHES),
                );
            }
            counts.add(&self.batch.counts);
            for (at, out) in self.outputs.iter_mut().enumerate() {
                // Commit per line, because a rollback clears an aggregator's whole scratch.
                self.shared.commit(at, out, &mut self.totals[at], &mut state.deltas[at]);
            }
            return;
        }
        state.stages = snapshot;
        for (at, savepoint) in savepoints.into_iter().enumerate() {
            self.roll_back(at, savepoint);
        }
        if !line.is_empty() {
            state.stages.seq += 1;
            counts.read += 1;
            self.shared.dead_letter_poison(&state.partition, line, 1, None);
        }
    }

    fn reset_outputs(&mut self) {
        for at in 0..self.outputs.len() {
            self.roll_back(at, OutputSavepoint::default());
        }
    }

    /// Rolls a branch's output back to `savepoint`. An aggregator's scratch holds nothing older, so it is reset.
    fn roll_back(&mut self, at: usize, savepoint: OutputSavepoint) {
        let out = &mut self.outputs[at];
        match &mut out.payload {
            BranchPayload::Sink { chunk } => {
                chunk.bytes.truncate(savepoint.bytes);
                chunk.frames.truncate(savepoint.frames);
                chunk.count = savepoint.count;
                chunk.sums = savepoint.sums;
            }
            BranchPayload::Delta { scratch, absorbed, .. } => {
                if let Some(reducer) = self.shared.branches[at].reducer() {
                    (*scratch, *absorbed) = (reducer.new_delta(), 0);
                }
            }
        }
        out.replayed = savepoint.replayed;
        out.counts = savepoint.counts;
    }
}

/// The state of a branch's output before a line that may panic.
#[derive(Default)]
struct OutputSavepoint {
    bytes: usize,
    frames: usize,
    count: u64,
    sums: [u64; 4],
    replayed: u64,
    counts: BatchCounts,
}

impl OutputSavepoint {
    fn from_output(out: &BranchOutput) -> OutputSavepoint {
        let savepoint = OutputSavepoint {
            replayed: out.replayed,
            counts: out.counts.clone(),
            ..OutputSavepoint::default()
        };
        match &out.payload {
            BranchPayload::Sink { chunk } => OutputSavepoint {
                bytes: chunk.bytes.len(),
                frames: chunk.frames.len(),
                count: chunk.count,
                sums: chunk.sums,
                ..savepoint
            },
            BranchPayload::Delta { .. } => savepoint,
        }
    }
}
