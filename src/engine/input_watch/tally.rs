//! Counts the records that could change a command's answer although it does not show them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};

use super::doubt::Doubt;
use super::quote;
use crate::event::{Batch, Field, NO_TIME, Nanos, RowFlags, Value};
use crate::expr::{EvalScratch, Expr};
use crate::stages::filter::{Filter, FilterScratch};
use crate::text::human::blank_controls;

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
    /// A filter whose pattern may have been meant for the other fields too.
    pub filter: Option<Filter>,
}

/// The doubts of a run.
#[derive(Debug, Default)]
pub(super) struct Tally {
    question: Question,
    /// The doubts that matter to the question.
    watched: Vec<Doubt>,
    logs: Mutex<DoubtsByLog>,
    affects_check: AtomicBool,
    field_matches: AtomicU64,
}

#[derive(Debug, Default)]
struct DoubtsByLog {
    /// The number of records, and the first one.
    found: BTreeMap<(String, Doubt), (u64, String)>,
    /// These logs have shown a duration, so one that a record merely repeats is no doubt.
    timed: BTreeSet<String>,
}

impl Tally {
    pub(super) fn new(question: Question) -> Tally {
        let fields = BTreeSet::from_iter(question.fields.iter().map(|name| field_of(name)));
        let has_period = question.since.or(question.until).is_some();
        let matters =
            |doubt: &Doubt| fields.contains(&doubt.field()) || has_period && *doubt == Doubt::UnusableTime;
        Tally { watched: Doubt::ALL.into_iter().filter(matters).collect(), question, ..Tally::default() }
    }

    fn lock(&self) -> MutexGuard<'_, DoubtsByLog> {
        self.logs.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Also looks at the rows that a filter has dropped. The batch is left as it was.
    pub(super) fn observe(&self, batch: &mut Batch) {
        for &doubt in &self.watched {
            if doubt == Doubt::UnusableDuration && self.has_durations(batch) {
                continue;
            }
            let rows = Vec::from_iter(self.records(batch).filter(|at| doubt.applies(batch, *at)));
            let Some(&first) = rows.first() else { continue };

            if !self.affects_check() && rows.iter().any(|at| self.could_change_check(doubt, batch, *at)) {
                self.affects_check.store(true, Ordering::Relaxed);
            }
            let example = || (0, quote(batch.text.plain(batch.rows[first].raw, &mut Vec::new())));
            self.lock().found.entry((batch.partition.name.clone(), doubt)).or_insert_with(example).0 +=
                rows.len() as u64;
        }

        if let Some(filter) = &self.question.filter {
            let mut scratch = FilterScratch::default();
            let rows =
                self.records(batch).filter(|at| filter.matches_only_in_fields(batch, *at, &mut scratch));
            self.field_matches.fetch_add(rows.count() as u64, Ordering::Relaxed);
        }
    }

    /// The rows that stand for lines within the period.
    fn records<'a>(&'a self, batch: &'a Batch) -> impl Iterator<Item = usize> + 'a {
        let period = self.question.since.unwrap_or(Nanos::MIN)..=self.question.until.unwrap_or(Nanos::MAX);
        (0..batch.rows.len()).filter(move |at| {
            let row = &batch.rows[*at];
            let is_record = !row.flags.has(RowFlags::EMITTED) && !row.flags.has(RowFlags::DAMAGED);
            is_record && (row.written_time() == NO_TIME || period.contains(&row.written_time()))
        })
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

    /// Whether the check could be true for a row whose doubt was resolved.
    fn could_change_check(&self, doubt: Doubt, batch: &mut Batch, at: usize) -> bool {
        let Some(check) = &self.question.check else { return false };
        if !check.field_names().iter().any(|(name, _)| field_of(name) == doubt.field()) {
            return false;
        }

        let mut scratch = EvalScratch::default();
        let levels = doubt.possible_levels();
        let own = batch.rows[at].level;
        let could_match = levels.iter().any(|level| {
            batch.rows[at].level = Some(*level);
            check.eval(batch, at, &mut scratch)
        });
        batch.rows[at].level = own;
        could_match || levels.is_empty()
    }

    pub(super) fn affects_check(&self) -> bool {
        self.affects_check.load(Ordering::Relaxed)
    }

    pub(super) fn field_matches(&self) -> u64 {
        self.field_matches.load(Ordering::Relaxed)
    }

    /// Each doubt with the name of its log.
    pub(super) fn describe(&self) -> Vec<(String, String)> {
        let describe = |((log, doubt), (records, example)): (&(String, Doubt), &(u64, String))| {
            (log.clone(), doubt.describe(&blank_controls(log), *records, example))
        };
        self.lock().found.iter().map(describe).collect()
    }
}

fn field_of(name: &str) -> Field {
    crate::event::field::exported_as(name).unwrap_or_else(|| Field::named(name))
}
