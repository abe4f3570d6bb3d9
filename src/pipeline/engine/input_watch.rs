//! Notices the logs that `parse` has not understood, the records that it may have misread, and the fields that no
//! record has. Each would look like health, and may keep a gate from judging its input.

mod doubt;
mod error_mark;
mod gate_calls;
mod gate_fragments;
mod level_evidence;
mod loss_marks;
mod row_account;
mod tally;

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};

use super::format_sample::{FormatSample, Objection};
use crate::base::event::{Batch, Cell, Column, Field, Row};
use crate::base::telemetry::Progress;
use crate::base::text::human::blank_controls;
use crate::base::wording::count;
use crate::pipeline::expr::Expr;
use crate::pipeline::stages::watch::StepWatch;
use gate_calls::CallWatch;
pub use gate_calls::UnseenSignal;
use gate_fragments::FragmentWatch;
pub use row_account::RowAccount;
use row_account::RowTotals;
pub use tally::Question;
use tally::Tally;

/// Watches the batches of a run after the shared stages.
#[derive(Debug, Default)]
pub struct InputWatch {
    /// Judges the fields and the comparisons.
    steps: StepWatch,
    seen: Mutex<Seen>,
    tally: Tally,
    gate_fields: StepWatch,
    gate_calls: CallWatch,
    gate_fragments: FragmentWatch,
}

#[derive(Debug, Default)]
struct Seen {
    /// By name. The entry of an understood log is `None`.
    logs: BTreeMap<String, Option<Box<FormatSample>>>,
    /// Whether each log has a record that names no other deployment.
    has_own_records: BTreeMap<String, bool>,
    rows: BTreeMap<String, RowTotals>,
}

impl InputWatch {
    /// Watches for all that could change the answer to a question.
    pub fn new(question: Question, steps: StepWatch) -> InputWatch {
        InputWatch {
            steps,
            seen: Mutex::default(),
            gate_fields: question.check.as_ref().map(StepWatch::for_gate).unwrap_or_default(),
            gate_calls: question.check.as_ref().map(CallWatch::new).unwrap_or_default(),
            gate_fragments: FragmentWatch::default(),
            tally: Tally::new(question),
        }
    }

    fn lock(&self) -> MutexGuard<'_, Seen> {
        self.seen.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn observe(&self, batch: &mut Batch, progress: &Progress) {
        if let Some(layout) = &batch.layout {
            progress.note_layout(&batch.partition.name, layout);
        }
        self.tally.observe(batch);
        if self.tally.depends_on_losses() {
            loss_marks::report(batch, &progress.coverage);
        }
        if let Some(gate) = self.tally.check() {
            self.gate_fields.observe(batch);
            self.gate_calls.observe(batch);
            self.gate_fragments.observe(batch, gate);
        }
        if !self.tally.is_live() {
            self.observe_format(batch);
        }
    }

    fn observe_format(&self, batch: &Batch) {
        let seen = &mut *self.lock();
        seen.rows.entry(batch.partition.name.clone()).or_default().add(batch);

        if !FormatSample::applies_to(&batch.partition) {
            return;
        }
        if !batch.rows.is_empty() {
            let is_own = |row: &Row| {
                let deployment = batch.origin(row).origin.deployment.as_ref();
                row.alive() && deployment.is_none_or(|name| *name == batch.partition.name)
            };
            *seen.has_own_records.entry(batch.partition.server_name().to_owned()).or_default() |=
                batch.rows.iter().any(is_own);
        }
        let new_sample = || Some(Box::new(FormatSample::new(self.steps.tests_level())));
        let entry = seen.logs.entry(batch.partition.name.clone()).or_insert_with(new_sample);
        let Some(log) = entry else { return };
        log.add(batch);
        if log.is_understood() {
            *entry = None;
        }
    }

    /// Whether the read has no end at which it could report.
    pub(super) fn is_live(&self) -> bool {
        self.tally.is_live()
    }

    /// The reasons why a result may say less than it seems to.
    pub fn to_notes(&self, progress: &Progress) -> Vec<String> {
        const SHOWN: usize = 5;
        let logs = self.unknown_logs();
        let mut notes = Vec::from_iter(logs.iter().take(SHOWN).map(|(_, note)| note.clone()));
        if logs.len() > SHOWN {
            notes.push(format!("the same applies to {}", count((logs.len() - SHOWN) as u64, "other file")));
        }
        let doubts = self.doubts();
        notes.extend(doubts.iter().take(SHOWN).map(|(_, doubt)| doubt.clone()));
        if doubts.len() > SHOWN {
            notes.push(format!(
                "there are {} like these",
                count((doubts.len() - SHOWN) as u64, "further doubt")
            ));
        }
        let caveat = if progress.read.ruled_out.get() > 0 {
            " (skipped text may have it; --no-seek reads that too)"
        } else {
            ""
        };
        notes.extend(self.unknown_fields().into_iter().map(|hint| hint + caveat));
        notes.extend(self.steps.other_warnings());
        if progress.untimed.get() > 0 {
            let records = count(progress.untimed.get(), "record");
            notes.push(format!(
                "the period includes {records} without a time; the condition `exists(timestamp)` excludes them"
            ));
        }
        notes
    }

    /// The doubts about records, each with the name of its log.
    pub fn doubts(&self) -> Vec<(String, String)> {
        self.tally.describe()
    }

    /// Whether a record that was not understood may meet the question's check.
    pub fn doubts_check(&self) -> bool {
        self.tally.affects_check()
    }

    /// The reasons in the records why the question's check may have missed one, each with its remedy.
    pub fn gate_obstacles(&self) -> Vec<String> {
        let mut obstacles = self.gate_fields.gate_obstacles();
        if self.doubts_check() {
            obstacles.push("a record that was not understood may match".to_owned());
        }
        if self.gate_reads(|field| field == Field::LEVEL) && self.has_log_without_levels() {
            obstacles.push("a log has no levels; --level-field names their field".to_owned());
        }
        obstacles.extend(self.gate_fragments.obstacles());
        obstacles
    }

    /// The question's check.
    pub fn gate(&self) -> Option<&Expr> {
        self.tally.check()
    }

    fn gate_reads(&self, is_wanted: fn(Field) -> bool) -> bool {
        let mut names = self.tally.check().into_iter().flat_map(|check| check.field_names());
        names.any(|(name, _)| is_wanted(Field::named(name)))
    }

    fn has_log_without_levels(&self) -> bool {
        self.lock().logs.values().flatten().any(|log| log.objection() == Some(Objection::NoLevels))
    }

    /// The signals of calls that the question's check needs and a server's log has not shown.
    pub fn unseen_signals(&self) -> Vec<UnseenSignal> {
        self.gate_calls.unseen()
    }

    /// Accepts the signals that the same servers have shown in another read.
    pub fn add_call_evidence(&self, other: &InputWatch) {
        self.gate_calls.add_evidence(&other.gate_calls);
    }

    /// The logs whose selected records all name their deployments, and which are therefore no servers themselves.
    pub fn carriers(&self) -> Vec<String> {
        let seen = self.lock();
        seen.has_own_records.iter().filter(|(_, has_own)| !**has_own).map(|(name, _)| name.clone()).collect()
    }

    /// The logs that were not understood, or lack the levels that a condition reads, each with a note that says so.
    pub fn unknown_logs(&self) -> Vec<(String, String)> {
        let describe = |(name, log): (&String, &Option<Box<FormatSample>>)| {
            let log = log.as_ref()?;
            let shown = blank_controls(name);
            let start = &log.first_line;
            let note = match log.objection()? {
                Objection::UnknownFormat(reason) => {
                    format!("the format of {shown} was not understood: {reason}, and starts with: {start}")
                }
                Objection::NoLevels => format!(
                    "{shown} has no levels, so a condition on `level` cannot judge its records; --level-field names their \
                     field. It starts with: {start}"
                ),
            };
            Some((name.clone(), note))
        };
        self.lock().logs.iter().filter_map(describe).collect()
    }

    /// What has become of a log's rows.
    pub fn row_account(&self, log: &str) -> Option<RowAccount> {
        self.lock().rows.get(log).map(RowTotals::to_account)
    }

    /// A hint for each field that no record has.
    pub fn unknown_fields(&self) -> Vec<String> {
        self.steps.unknown_fields()
    }
}

/// The rows that have a value of their own for a field.
fn cells_of(batch: &Batch, field: Field) -> &[(u32, Cell)] {
    match batch.columns().iter().find(|(own, _)| *own == field) {
        Some((_, Column::Sparse(cells))) => cells,
        _ => &[],
    }
}
