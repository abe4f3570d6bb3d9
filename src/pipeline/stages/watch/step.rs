//! What the events so far have shown about each step. The lanes share this state.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};

use super::name_likeness::NearestName;
use super::probe::{Need, Observation, Probe};
use super::{Moment, leaves};
use crate::base::event::{Batch, Field, Row, RowFlags, Value};
use crate::pipeline::expr::Expr;
use crate::pipeline::expr::field_count::{ENOUGH_ABSENCES, FieldCount};

/// A question that may stay open forever is put to this many events, and then to one in [`SAMPLE_INTERVAL`].
const FIRST_EVENTS: u64 = 1000;

/// A prime, so that no rhythm of a log avoids the sample.
const SAMPLE_INTERVAL: u64 = 1021;

/// One step of a stage.
#[derive(Debug)]
pub(super) struct Step {
    /// The stage's kind.
    pub stage: &'static str,
    /// The place in the pipeline's files.
    pub offset: usize,
    pub probe: Probe,
    /// A step that has applied counts as present.
    pub count: Arc<FieldCount>,
    /// An expression counts the absences that it gets to.
    pub is_in_expression: bool,
    /// A mistake that one event has shown.
    pub fault: OnceLock<String>,
    pub is_reported: AtomicBool,
    is_open: AtomicBool,
    sampled: AtomicU64,
    /// The number of further events whose names are looked at.
    names_left: AtomicU64,
    nearest: Mutex<NearestName>,
    reported_other_types: AtomicU64,
}

impl Step {
    pub(super) fn new(stage: &'static str, offset: usize, probe: Probe) -> Step {
        let (count, fault, is_reported, is_open, sampled, nearest, reported_other_types) = Default::default();
        let (is_in_expression, names_left) = (false, ENOUGH_ABSENCES.into());
        Step {
            stage,
            offset,
            probe,
            count,
            is_in_expression,
            fault,
            is_reported,
            is_open,
            sampled,
            names_left,
            nearest,
            reported_other_types,
        }
    }

    /// Looks at the names of all events. `reader` is the gate, if it reads the field's value.
    pub(super) fn of_gate(self, reader: Option<Expr>) -> Step {
        Step { names_left: u64::MAX.into(), nearest: NearestName::for_gate(reader).into(), ..self }
    }

    pub(super) fn nearest(&self) -> MutexGuard<'_, NearestName> {
        self.nearest.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn open(&self) {
        self.is_open.store(true, Relaxed);
    }

    #[inline]
    pub(super) fn is_open(&self) -> bool {
        !self.count.is_present() && self.is_open.load(Relaxed)
    }

    /// Ends the watch after its warning.
    pub(super) fn close(&self) {
        self.is_open.store(false, Relaxed);
        self.is_reported.store(true, Relaxed);
    }

    /// Whether the values of another type are due to be reported: at the first one, and with their number at the end.
    pub(super) fn report_other_types(&self, moment: Moment) -> bool {
        let (reported, counted) = (self.reported_other_types.load(Relaxed), self.count.other_type());
        let is_due = reported == 0 || moment == Moment::End && counted > reported;
        is_due && self.reported_other_types.compare_exchange(reported, counted, Relaxed, Relaxed).is_ok()
    }

    fn samples(&self, row: &Row) -> bool {
        if self.sampled.load(Relaxed) >= FIRST_EVENTS {
            return row.key.seq.is_multiple_of(SAMPLE_INTERVAL);
        }
        self.sampled.fetch_add(1, Relaxed);
        true
    }

    #[inline]
    pub(super) fn observe(&self, batch: &Batch, rows: impl Iterator<Item = usize>) {
        let mut missed = Vec::new();
        for row in rows {
            if !self.is_open() {
                return;
            }
            // After a miss, one overlooked hit would cause a false warning.
            if (self.count.absent() > 0 || self.samples(&batch.rows[row]))
                && self.is_missed(batch, row)
                && matches!(self.probe, Probe::Field { .. })
                && (missed.len() as u64) < self.names_left.load(Relaxed)
            {
                missed.push(row);
            }
        }
        if !missed.is_empty() {
            self.look_at_names(batch, &missed);
        }
    }

    fn is_missed(&self, batch: &Batch, row: usize) -> bool {
        match self.probe.judge(batch, row) {
            Observation::Irrelevant => {}
            Observation::Applied => self.count.note(true),
            Observation::Fault(text) => self.note_fault(text),
            Observation::Missed => {
                if let Probe::Computation { inputs, .. } = &self.probe {
                    inputs.first().inspect(|input| self.count.note_example(batch.value(row, **input)));
                }
                if !self.is_in_expression {
                    self.count.note(false);
                }
                return true;
            }
        }
        false
    }

    fn note_fault(&self, text: String) {
        self.fault.get_or_init(|| text);
        self.is_open.store(false, Relaxed);
    }

    fn look_at_names(&self, batch: &Batch, rows: &[usize]) {
        let Probe::Field { path, need, usage } = &self.probe else { return };
        let (bound, names) = (path.bind(batch), leaves::names_in(batch, rows));
        let mut nearest = self.nearest();
        nearest.is_compound |= rows.iter().any(|row| bound.resolve(batch, *row).covers_any());
        nearest.offer(path, *usage, &names, batch);

        let left = self.names_left.load(Relaxed).saturating_sub(rows.len() as u64);
        self.names_left.store(left, Relaxed);
        if left == 0 && *need == Need::Optional && !nearest.is_compound && !nearest.is_typo(path) {
            self.is_open.store(false, Relaxed);
        }
    }
}

/// Steps that a stage shows its events. The default has none, for a stage outside a plan.
#[derive(Clone, Debug, Default)]
pub struct Steps(pub(super) Vec<Arc<Step>>);

impl Steps {
    /// Adds further steps.
    pub fn add(&mut self, other: Steps) {
        self.0.extend(other.0);
    }

    /// Shows them a batch, before the stage changes it.
    pub fn observe(&self, batch: &Batch) {
        for step in self.0.iter().filter(|step| step.is_open()) {
            step.observe(batch, batch.alive());
        }
    }

    /// Shows them one event.
    #[inline]
    pub fn observe_row(&self, batch: &Batch, row: usize) {
        self.0.iter().for_each(|step| step.observe(batch, std::iter::once(row)));
    }

    /// For a [conversion](super::StepList::conversion): counts a value that is removed.
    pub fn count_removed(&self, value: Value<'_>) {
        self.0.iter().for_each(|step| step.count.note_other_type(value, false));
    }

    /// For a [fault](super::StepList::fault): reports it. The text follows the stage's kind.
    pub fn report_fault(&self, text: impl Fn() -> String) {
        self.0.iter().filter(|step| step.is_open()).for_each(|step| step.note_fault(text()));
    }

    /// For an [effect](super::StepList::effect): reports whether it has applied to any of the batch's events that have `input`.
    /// `has_applied` gets their number.
    pub fn report(&self, batch: &Batch, input: Field, has_applied: impl Fn(usize) -> bool) {
        for step in self.0.iter().filter(|step| step.is_open()) {
            let is_tried = |row: &usize| {
                !batch.rows[*row].flags.has(RowFlags::EMITTED) && batch.has_value(*row, input, input.name())
            };
            let tried = batch.alive().filter(is_tried).count();
            if has_applied(tried) {
                step.count.note(true);
            } else if let (Some(row), Probe::Effect { input: known, .. }) =
                (batch.alive().find(is_tried), &step.probe)
            {
                known.get_or_init(|| input);
                step.count.note_example(batch.value(row, input));
                step.count.add_absent(tried as u64);
            }
        }
    }
}
