//! Notices the logs that `parse` has not understood, the records that it may have misread, and the fields that no
//! record has. Each would look like health, and may keep a gate from judging its input.

mod banner;
mod doubt;
mod error_mark;
mod gate_calls;
mod gate_fields;
mod gate_fragments;
mod level_evidence;
mod name_likeness;
mod row_account;
mod tally;

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};

use crate::base::event::{Batch, Cell, Column, Field, Identity, NO_TIME, Row};
use crate::base::masking::mask_log_text;
use crate::base::telemetry::Progress;
use crate::base::text::human::blank_controls;
use crate::base::text::human::{bytes, clean};
use crate::base::wording::count;
use crate::pipeline::stages::watch::StepWatch;
use banner::BannerSigns;
use gate_calls::CallWatch;
pub use gate_calls::UnseenSignal;
use gate_fields::FieldWatch;
use gate_fragments::FragmentWatch;
pub use row_account::RowAccount;
use row_account::RowTotals;
pub use tally::Question;
use tally::Tally;

/// A log of one record that is longer than this is a document of an unknown layout.
const HUGE_RECORD: u64 = 64 << 10;

/// The length of a quoted first line, in characters.
const QUOTED_LEN: usize = 100;

/// Watches the batches of a run after the shared stages.
#[derive(Debug, Default)]
pub struct InputWatch {
    /// Judges the fields and the comparisons.
    steps: StepWatch,
    seen: Mutex<Seen>,
    tally: Tally,
    gate_fields: FieldWatch,
    gate_calls: CallWatch,
    gate_fragments: FragmentWatch,
}

#[derive(Debug, Default)]
struct Seen {
    /// By name. The entry of an understood log is `None`.
    logs: BTreeMap<String, Option<Box<LogSample>>>,
    /// Whether each log has a record that names no other deployment.
    has_own_records: BTreeMap<String, bool>,
    rows: BTreeMap<String, RowTotals>,
}

#[derive(Debug, Default)]
struct LogSample {
    first_line: String,
    bytes: u64,
    lines: u64,
    joined: u64,
    has_meaning: bool,
    is_table: bool,
    banner: BannerSigns,
}

impl InputWatch {
    /// Watches for all that could change the answer to a question.
    pub fn new(question: Question, steps: StepWatch) -> InputWatch {
        InputWatch {
            steps,
            seen: Mutex::default(),
            gate_fields: question.check.as_ref().map(FieldWatch::new).unwrap_or_default(),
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

        if batch.partition.identity == Identity::Container
            || batch.partition.origin.origin.container.is_some()
        {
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
        let entry = seen.logs.entry(batch.partition.name.clone()).or_insert_with(|| Some(Box::default()));
        let Some(log) = entry else { return };
        log.is_table |= log.bytes == 0 && is_header(batch.text.buf());
        log.bytes += batch.text.buf().len() as u64;
        log.lines += batch.counts.read;
        log.joined += batch.counts.joined;
        log.has_meaning |= batch.counts.with_level > 0
            || !batch.calls.is_empty()
            || batch.rows.iter().any(|row| row.timestamp != NO_TIME || row.engine_time != NO_TIME);
        if log.has_meaning && !log.is_table && log.lines > log.joined + 1 {
            *entry = None;
            return;
        }

        log.banner.add(batch.text.buf(), log.lines.saturating_sub(log.joined));
        if log.first_line.is_empty() {
            log.first_line = quote(batch.text.buf());
        }
    }

    /// The reasons why a result may say less than it seems to.
    pub fn to_notes(&self, progress: &Progress) -> Vec<String> {
        const SHOWN: usize = 5;
        let (logs, mut notes) = (self.unknown_logs(), Vec::new());
        for (name, reason) in logs.iter().take(SHOWN) {
            notes.push(format!("the format of {} was not understood: {reason}", blank_controls(name)));
        }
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
        let mut obstacles = self.gate_fields.obstacles();
        if self.doubts_check() {
            obstacles.push("a record that was not understood may match".to_owned());
        }
        obstacles.extend(self.gate_fragments.obstacles());
        obstacles
    }

    /// Whether the question's check reads the text of records.
    pub fn gate_reads_text(&self) -> bool {
        let names = self.tally.check().into_iter().flat_map(|check| check.field_names());
        names.map(|(name, _)| Field::named(name)).any(|field| field.is_pattern() || field == Field::MESSAGE)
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

    /// The logs that were not understood, each with the reason.
    pub fn unknown_logs(&self) -> Vec<(String, String)> {
        let describe = |(name, log): (&String, &Option<Box<LogSample>>)| {
            let log = log.as_ref().filter(|log| !log.first_line.is_empty())?;
            let reason = match log.lines <= log.joined + 1 && log.bytes > HUGE_RECORD {
                true => format!("it is one record of {}", bytes(log.bytes)),
                false if log.is_table => "it is a table without the columns `time` and `message`".to_owned(),
                false if log.has_meaning || log.banner == BannerSigns::Greeting => return None,
                false => "it has no times and no levels".to_owned(),
            };
            Some((name.clone(), format!("{reason}, and starts with: {}", log.first_line)))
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

/// Whether the first line is three or more names of columns.
fn is_header(text: &[u8]) -> bool {
    let line = text.split(|byte| *byte == b'\n').next().unwrap_or_default().trim_ascii_end();
    let is_name = |cell: &[u8]| {
        cell.first().is_some_and(|first| first.is_ascii_alphabetic() || b"\"@_".contains(first))
            && cell.iter().all(|byte| byte.is_ascii_alphanumeric() || b" \"@_.-[]()".contains(byte))
    };
    b",;".iter().any(|sign| {
        let mut cells = line.split(|byte| byte == sign);
        cells.clone().count() >= 3 && cells.all(is_name)
    })
}

/// The rows that have a value of their own for a field.
fn cells_of(batch: &Batch, field: Field) -> &[(u32, Cell)] {
    match batch.columns().iter().find(|(own, _)| *own == field) {
        Some((_, Column::Sparse(cells))) => cells,
        _ => &[],
    }
}

/// The start of the first line, without secrets. An indented document's is only a brace, so the next lines follow it.
fn quote(text: &[u8]) -> String {
    let text = text.trim_ascii_start();
    let text = mask_log_text(&clean(&text[..text.len().min(4096)], true));
    let lines = if text.lines().next().is_some_and(|first| first.trim().len() == 1) { 5 } else { 1 };
    mask_log_text(&Vec::from_iter(text.lines().take(lines).map(str::trim)).join(" "))
        .chars()
        .take(QUOTED_LEN)
        .collect()
}
