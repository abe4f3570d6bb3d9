//! Counts the records that could change a command's answer although it does not show them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};

use super::cells_of;
use super::doubt::{Doubt, Suspicion};
use super::level_evidence::LevelEvidence;
use crate::base::event::field::is_about_calls;
use crate::base::event::level::LevelScales;
use crate::base::event::{Batch, Field, NO_TIME, Nanos, Row, RowFlags, Value};
use crate::base::text::human::blank_controls;
use crate::pipeline::engine::format_sample::quote;
use crate::pipeline::expr::{EvalScratch, Expr};

/// Limit on the facts about logs that a read without an end keeps.
const MAX_LIVE_ENTRIES: usize = 50_000;

/// What a command asks of the records.
#[derive(Clone, Debug, Default)]
pub struct Question {
    /// The names of the fields that its answer depends on.
    pub fields: Vec<String>,
    /// The start of its period.
    pub since: Option<Nanos>,
    /// The end of its period.
    pub until: Option<Nanos>,
    /// A condition that decides its exit code.
    pub check: Option<Expr>,
    /// Whether its answer summarises the records, and so does not show those that report a loss.
    pub is_summary: bool,
    /// Whether the read has no end, so that each doubt is logged when it first arises.
    pub is_live: bool,
}

/// The doubts of a run.
#[derive(Debug, Default)]
pub(super) struct Tally {
    question: Question,
    /// The doubts that matter to the question.
    watched: Vec<Doubt>,
    logs: Mutex<DoubtsByLog>,
    /// Whether a record meets the check if it was misread, whatever its log shows later.
    affects_check: AtomicBool,
}

#[derive(Debug, Default)]
struct DoubtsByLog {
    /// The number of records, and the first one.
    found: BTreeMap<(String, Doubt), (u64, String)>,
    /// These logs have shown a duration, so one that a record merely repeats is no doubt.
    timed: BTreeSet<String>,
    /// The logs with a record that meets the check if it was misread.
    suspects: BTreeSet<(String, Suspicion)>,
    /// Kept only for a check.
    evidence: BTreeMap<String, LevelEvidence>,
    /// For each log in envelopes, the lines with a level of their own, less the others.
    own_levels: BTreeMap<String, i64>,
}

impl DoubtsByLog {
    /// Bounds the memory of a read whose logs come and go. A doubt may then be logged again.
    fn forget_if_full(&mut self) {
        let of_levels = self.own_levels.len() + self.evidence.len();
        if self.found.len() + self.timed.len() + of_levels > MAX_LIVE_ENTRIES {
            *self = DoubtsByLog::default();
        }
    }
}

impl Tally {
    pub(super) fn new(question: Question) -> Tally {
        let fields = BTreeSet::from_iter(question.fields.iter().map(|name| field_of(name)));
        let has_period = question.since.or(question.until).is_some();
        let matters = |doubt: &Doubt| match doubt {
            // The decoder warns every command of such a file.
            Doubt::Unsplit => question.check.is_some(),
            Doubt::UnusableTime if has_period => true,
            _ => fields.contains(&doubt.field()),
        };
        Tally { watched: Doubt::ALL.into_iter().filter(matters).collect(), question, ..Tally::default() }
    }

    fn lock(&self) -> MutexGuard<'_, DoubtsByLog> {
        self.logs.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Also looks at the rows that a filter has dropped. The batch is left as it was.
    pub(super) fn observe(&self, batch: &mut Batch) {
        if self.question.is_live {
            self.lock().forget_if_full();
        }

        self.withdraw_guesses(batch);
        if self.question.check.is_some() && self.watched.contains(&Doubt::UnmarkedError) {
            self.lock().evidence.entry(batch.partition.name.clone()).or_default().add(batch);
        }

        for &doubt in &self.watched {
            let rows = self.doubtful_rows(doubt, batch);
            let Some(&first) = rows.first() else { continue };

            self.note_suspects(doubt, batch, &rows);
            let example = || (0, quote(batch.text.plain(batch.rows[first].raw, &mut Vec::new())));
            let name = &batch.partition.name;
            let mut logs = self.lock();
            let (records, example) = logs.found.entry((name.clone(), doubt)).or_insert_with(example);
            if self.question.is_live && *records == 0 {
                tracing::warn!("{}", doubt.describe(name, rows.len() as u64, example));
            }
            *records += rows.len() as u64;
        }
    }

    fn doubtful_rows(&self, doubt: Doubt, batch: &Batch) -> Vec<usize> {
        let applies = |at: &usize| doubt.applies(batch, *at) && self.is_record(&batch.rows[*at]);
        let rows = batch.rows.iter().enumerate();
        match doubt {
            Doubt::UnmarkedError | Doubt::UnusableLevel => {
                rows.filter(|(_, row)| row.level.is_none()).map(|(at, _)| at).filter(applies).collect()
            }
            Doubt::UnusableTime => {
                rows.filter(|(_, row)| row.timestamp == NO_TIME).map(|(at, _)| at).filter(applies).collect()
            }
            Doubt::EnvelopedError if self.has_doubtful_envelopes(batch) => {
                (0..batch.rows.len()).filter(applies).collect()
            }
            Doubt::AmbiguousScale if batch.level_scales != LevelScales::default() => {
                (0..batch.rows.len()).filter(applies).collect()
            }
            Doubt::GuessedScale if batch.level_scales.has_guessed => {
                (0..batch.rows.len()).filter(applies).collect()
            }
            Doubt::Unsplit => (0..batch.rows.len()).filter(applies).collect(),
            Doubt::UnusableDuration | Doubt::OddDuration
                if self.has_durations(batch) == (doubt == Doubt::OddDuration) =>
            {
                let named = cells_of(batch, Field::TOOL_NAME).iter().map(|(at, _)| *at as usize);
                named.filter(|at| !batch.rows[*at].flags.has(RowFlags::EXTRACTED)).filter(applies).collect()
            }
            _ => Vec::new(),
        }
    }

    /// Whether a row stands for a line within the period.
    fn is_record(&self, row: &Row) -> bool {
        let period = self.question.since.unwrap_or(Nanos::MIN)..=self.question.until.unwrap_or(Nanos::MAX);
        let is_line = !row.flags.has(RowFlags::EMITTED) && !row.flags.has(RowFlags::DAMAGED);
        is_line && (row.written_time() == NO_TIME || period.contains(&row.written_time()))
    }

    /// Whether a row has its envelope's level, although most lines of the batch or of its log have their own.
    fn has_doubtful_envelopes(&self, batch: &Batch) -> bool {
        let borrowed = batch.rows.iter().filter(|row| row.flags.has(RowFlags::LEVEL_OF_ENVELOPE)).count();
        let is_wrapped = batch.layout.is_some()
            || batch.rows.first().is_some_and(|row| batch.origin(row).wrapping.is_some());
        if borrowed == 0 && !is_wrapped {
            return false;
        }

        let surplus = batch.rows.len() as i64 - 2 * borrowed as i64;
        let mut logs = self.lock();
        let total = logs.own_levels.entry(batch.partition.name.clone()).or_default();
        *total += surplus;
        borrowed > 0 && surplus.max(*total) >= 0
    }

    /// Withdraws the guesses that a log has since confirmed.
    fn withdraw_guesses(&self, batch: &Batch) {
        if batch.level_scales.has_syslog && !batch.level_scales.has_guessed {
            let mut logs = self.lock();
            logs.found.remove(&(batch.partition.name.clone(), Doubt::GuessedScale));
            logs.suspects.remove(&(batch.partition.name.clone(), Suspicion::UnlessSyslog));
        }
    }

    /// Notes the doubtful rows that could be records which the check seeks.
    fn note_suspects(&self, doubt: Doubt, batch: &mut Batch, rows: &[usize]) {
        let Some(check) = &self.question.check else { return };
        for &at in rows {
            if self.affects_check.load(Ordering::Relaxed) {
                return;
            }
            let Some(suspicion) = doubt.suspicion(batch, at) else { continue };
            if could_meet(check, doubt, batch, at) {
                self.affects_check.fetch_or(suspicion == Suspicion::Always, Ordering::Relaxed);
                self.lock().suspects.insert((batch.partition.name.clone(), suspicion));
            }
        }
    }

    pub(super) fn check(&self) -> Option<&Expr> {
        self.question.check.as_ref()
    }

    /// Whether the losses that a log itself reports can change the answer.
    pub(super) fn depends_on_losses(&self) -> bool {
        self.question.is_summary || self.question.check.is_some()
    }

    pub(super) fn is_live(&self) -> bool {
        self.question.is_live
    }

    fn has_durations(&self, batch: &Batch) -> bool {
        let name = &batch.partition.name;
        if self.lock().timed.contains(name) {
            return true;
        }
        let is_timed =
            (0..batch.rows.len()).any(|at| batch.assigned_value(at, Field::TOOL_DURATION) != Value::Missing);
        if is_timed {
            let mut logs = self.lock();
            logs.timed.insert(name.clone());
            logs.found.remove(&(name.clone(), Doubt::UnusableDuration));
        }
        is_timed
    }

    pub(super) fn affects_check(&self) -> bool {
        let logs = self.lock();
        self.affects_check.load(Ordering::Relaxed)
            || logs.suspects.iter().any(|(log, suspicion)| match suspicion {
                Suspicion::Always | Suspicion::UnlessSyslog => true,
                Suspicion::IfLevelsAreUnread => {
                    logs.evidence.get(log).is_some_and(LevelEvidence::has_unread_levels)
                }
            })
    }

    /// Each doubt with the name of its log.
    pub(super) fn describe(&self) -> Vec<(String, String)> {
        let describe = |((log, doubt), (records, example)): (&(String, Doubt), &(u64, String))| {
            (log.clone(), doubt.describe(&blank_controls(log), *records, example))
        };
        self.lock().found.iter().map(describe).collect()
    }
}

/// Whether a check could be true for a row whose doubt was resolved.
fn could_meet(check: &Expr, doubt: Doubt, batch: &mut Batch, at: usize) -> bool {
    let names = check.field_names();
    // `extract` has not seen the records within the row either.
    if doubt == Doubt::Unsplit && names.iter().any(|(name, _)| is_about_calls(name)) {
        return true;
    }
    if !names.iter().any(|(name, _)| field_of(name) == doubt.field()) {
        return false;
    }

    let mut scratch = EvalScratch::default();
    let levels = doubt.possible_levels(batch, at);
    let own = batch.rows[at].level;
    let could_match = levels.iter().any(|level| {
        batch.rows[at].level = Some(*level);
        check.eval(batch, at, &mut scratch)
    });
    batch.rows[at].level = own;
    could_match || levels.is_empty()
}

fn field_of(name: &str) -> Field {
    crate::base::event::field::exported_as(name).unwrap_or_else(|| Field::named(name))
}
