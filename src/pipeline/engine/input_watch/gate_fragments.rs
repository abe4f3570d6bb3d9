//! Counts the records of which a gate sees only a part, so that the rest may hold its match.

use std::collections::BTreeSet;
use std::sync::{Mutex, PoisonError};

use crate::base::event::{Batch, Field, Identity, OutputStream, Row, RowFlags};
use crate::base::telemetry::Counter;
use crate::base::wording::count;
use crate::pipeline::expr::Expr;

/// The selected records that are not whole.
#[derive(Debug, Default)]
pub(super) struct FragmentWatch {
    /// Lines of an export that are no valid JSON.
    cut: Counter,
    /// Lines of a container's log that lack the engine's framing, as after a torn write.
    misframed: Counter,
    /// The keys of the logs that have any. `parse` may hold such a line until a later batch.
    misframed_logs: Mutex<BTreeSet<String>>,
    /// Records beyond the size limit, whose lost end may have something that the gate reads.
    truncated: Counter,
}

impl FragmentWatch {
    pub(super) fn observe(&self, batch: &Batch, gate: &Expr) {
        let has_misframed = self.has_misframed_lines(batch);
        for at in batch.alive() {
            let row = &batch.rows[at];
            if row.flags.has(RowFlags::DAMAGED) {
                self.cut.add(1);
            } else if has_misframed && is_damaged(row) {
                self.misframed.add(1);
            } else if row.flags.has(RowFlags::TRUNCATED) && needs_whole_record(gate, batch, at) {
                self.truncated.add(1);
            }
        }
    }

    fn has_misframed_lines(&self, batch: &Batch) -> bool {
        // In other logs, a line without the usual prefix is ordinary text.
        let has_engine_framing = || {
            batch.partition.identity == Identity::Container
                || batch.rows.iter().any(|row| row.stream != OutputStream::None)
        };
        let mut logs = self.misframed_logs.lock().unwrap_or_else(PoisonError::into_inner);
        if batch.counts.misframed > 0 && has_engine_framing() {
            logs.insert(batch.partition.key.clone());
        }
        logs.contains(&batch.partition.key)
    }

    /// The reasons why the gate may have missed a match, each with its remedy.
    pub(super) fn obstacles(&self) -> Vec<String> {
        let mut obstacles = Vec::new();
        if self.cut.get() > 0 {
            obstacles.push(format!("an export has {}; export it again", count(self.cut.get(), "cut line")));
        }
        if self.misframed.get() > 0 {
            let lines = count(self.misframed.get(), "damaged line");
            obstacles.push(format!("a container's log has {lines}; check a period without them"));
        }
        if self.truncated.get() > 0 {
            let records = count(self.truncated.get(), "record");
            obstacles
                .push(format!("the end of {records} is beyond the size limit; check a period without them"));
        }
        obstacles
    }
}

/// Whether a row of a log with misframed lines is one of them.
fn is_damaged(row: &Row) -> bool {
    let is_torn = row.stream == OutputStream::None || row.flags.has(RowFlags::PARTIAL);
    is_torn && !row.flags.has(RowFlags::EMITTED)
}

/// Whether the gate reads the record's text, or a field that its start lacks.
fn needs_whole_record(gate: &Expr, batch: &Batch, at: usize) -> bool {
    gate.field_names().into_iter().any(|(name, _)| {
        let field = Field::named(name);
        let is_text = field == Field::MESSAGE || field == Field::RAW || field.is_pattern();
        is_text || !batch.has_value(at, field, name)
    })
}
