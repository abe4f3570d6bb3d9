//! Reruns a batch after a panic, line by line, to isolate poison records.

use std::panic::{AssertUnwindSafe, catch_unwind};

use super::{BatchInput, BranchOutput, Lane, LaneMessage};
use crate::engine::partition_state::{PartitionStages, PartitionState};
use crate::engine::stage_runner;
use crate::event::{BatchCounts, Buffer, Text};
use crate::output::AnySink;

impl Lane {
    /// Reruns a batch line by line. Lines that still panic become dead letters.
    pub(super) fn rerun(
        &mut self,
        slot: &mut PartitionState,
        before: PartitionStages,
        bytes: &[u8],
        feed: BatchInput,
    ) {
        self.shared.progress.panics.add(1);
        tracing::error!(partition = %slot.partition.name, offset = feed.offset, "a stage panicked; running the batch again line by line");
        slot.memory = before;
        self.reset_outs();
        let mut done = 0;
        let mut tally = BatchCounts::default();
        while done < bytes.len() {
            let end = done + slot.decoder.first_record(&bytes[done..]);
            let line = &bytes[done..end];
            let feed = BatchInput { offset: feed.offset + done as u64, end: None, ..feed };
            self.guarded(slot, line, feed, &mut tally);
            done = end;
        }
        if feed.end.is_some() {
            self.guarded(slot, &[], feed, &mut tally);
        }
        self.batch.tally = tally;
    }

    fn guarded(&mut self, slot: &mut PartitionState, line: &[u8], feed: BatchInput, tally: &mut BatchCounts) {
        let before = slot.memory.snapshot();
        let marks: Vec<OutputMark> = self.outs.iter().map(OutputMark::of).collect();
        let text = Text::new(Buffer { bytes: line.to_vec(), lease: None });
        self.culprits = Some(Vec::new());
        let own = catch_unwind(AssertUnwindSafe(|| self.run(slot, text, feed)));
        let culprits = self.culprits.take().unwrap_or_default();
        if own.is_ok() {
            for culprit in culprits {
                self.shared.panicked(
                    &slot.partition,
                    &culprit.text,
                    culprit.records,
                    culprit.branch.filter(|at| *at != stage_runner::ALL),
                );
            }
            tally.add(&self.batch.tally);
            for (at, out) in self.outs.iter_mut().enumerate() {
                // Commit per line, because a rollback clears an aggregator's whole scratch.
                self.shared.commit(at, out, &mut self.totals[at], &mut slot.parts[at]);
            }
            return;
        }
        slot.memory = before;
        for (at, mark) in marks.into_iter().enumerate() {
            self.restore(at, mark);
        }
        if !line.is_empty() {
            slot.memory.seq += 1;
            tally.read += 1;
            self.shared.panicked(&slot.partition, line, 1, None);
        }
    }

    fn reset_outs(&mut self) {
        for at in 0..self.outs.len() {
            self.restore(at, OutputMark::default());
        }
    }

    /// Rolls a branch's output back to `savepoint`. An aggregator's scratch holds nothing older, so it is reset.
    fn restore(&mut self, at: usize, mark: OutputMark) {
        let out = &mut self.outs[at];
        match (&mut out.what, &self.shared.branches[at].sink) {
            (LaneMessage::Sink { chunk }, _) => {
                chunk.bytes.truncate(mark.bytes);
                chunk.frames.truncate(mark.frames);
                chunk.count = mark.count;
                chunk.sums = mark.sums;
            }
            (LaneMessage::Fold { scratch, absorbed }, AnySink::Fold(fold)) => {
                *scratch = fold.scratch();
                *absorbed = 0;
            }
            (LaneMessage::Fold { .. }, _) => unreachable!("outputs match their branches"),
            (LaneMessage::Part { scratch, absorbed, .. }, _) => {
                if let Some(fold) = self.shared.branches[at].fold() {
                    (*scratch, *absorbed) = (fold.part(), 0);
                }
            }
        }
        out.replayed = mark.replayed;
        out.own = mark.own;
    }
}

/// The state of a branch's output before a line that may panic.
#[derive(Default)]
struct OutputMark {
    bytes: usize,
    frames: usize,
    count: u64,
    sums: [u64; 4],
    replayed: u64,
    own: BatchCounts,
}

impl OutputMark {
    fn of(out: &BranchOutput) -> OutputMark {
        let mark = OutputMark { replayed: out.replayed, own: out.own.clone(), ..OutputMark::default() };
        match &out.what {
            LaneMessage::Sink { chunk } => OutputMark {
                bytes: chunk.bytes.len(),
                frames: chunk.frames.len(),
                count: chunk.count,
                sums: chunk.sums,
                ..mark
            },
            LaneMessage::Fold { .. } | LaneMessage::Part { .. } => mark,
        }
    }
}
