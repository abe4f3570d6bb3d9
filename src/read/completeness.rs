//! Judges from the inputs' reports and the period asked whether an answer is whole.
//!
//! * Headers, gates and exit codes all follow from this one judgement.
//! * An answer is whole only if every input has vouched for the period. An input without a report leaves that unknown.
//! * A period without a start begins where each log does.

use super::period::Period;
use crate::base::event::Field;
use crate::base::event::field::is_about_calls;
use crate::base::telemetry::coverage::{Hole, HoleCause, InputCoverage, Page, PageMark};
use crate::pipeline::expr::Expr;

/// What a hole means for an answer, least first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Effect {
    /// It precedes the answer, which only says where the log starts.
    Mention,
    /// The answer is partial, and a gate that could match the missing records fails.
    Doubt,
    /// The command fails too, because records that it was asked for are missing.
    Loss,
}

/// How much of the period a read has covered.
#[derive(Clone, Debug, Default)]
pub struct Completeness {
    /// The holes in the period.
    pub holes: Vec<(Hole, Effect)>,
    /// Whether an input has not said what it covers.
    pub has_silent_input: bool,
}

impl Completeness {
    /// Judges a read with this many sources that must confirm their reports.
    pub(super) fn judge(coverage: &InputCoverage, backends: u64, period: Period) -> Completeness {
        let judge = |hole: Hole| {
            let effect = effect_of(&hole, period, coverage);
            (hole, effect)
        };
        Completeness {
            holes: coverage.holes().into_iter().map(judge).collect(),
            has_silent_input: coverage.confirmed.get() < backends,
        }
    }

    /// Adds the judgement of another read of the same command.
    pub fn merge(&mut self, other: &Completeness) {
        self.has_silent_input |= other.has_silent_input;
        for found in &other.holes {
            if !self.holes.contains(found) {
                self.holes.push(found.clone());
            }
        }
    }

    /// The holes that have at least this effect.
    pub fn holes_from(&self, least: Effect) -> impl Iterator<Item = &Hole> {
        self.holes.iter().filter(move |(_, effect)| *effect >= least).map(|(hole, _)| hole)
    }

    /// Whether the inputs vouch for all of the period.
    pub fn is_whole(&self) -> bool {
        !self.has_silent_input && self.holes.is_empty()
    }

    /// Whether the answer may lack records that it was asked for.
    pub fn is_partial(&self) -> bool {
        self.holes_from(Effect::Doubt).next().is_some()
    }

    /// The number of holes in which records are known to be missing.
    pub fn gaps(&self) -> u64 {
        self.holes_from(Effect::Loss).count() as u64
    }

    /// Whether a record that `gate` seeks may be in a hole.
    pub(super) fn may_hide_match(&self, gate: &Expr) -> bool {
        let names = Vec::from_iter(gate.field_names().into_iter().map(|(name, _)| name));
        let is_text = |field: Field| field.is_pattern() || field == Field::MESSAGE || field == Field::RAW;

        self.holes_from(Effect::Doubt).any(|hole| match hole.cause {
            HoleCause::ForgottenExits(_) | HoleCause::PossibleExits => {
                !names.iter().all(|name| is_about_calls(name))
            }
            HoleCause::NoLines | HoleCause::CutRecords(_) => {
                names.iter().any(|name| is_text(Field::named(name)))
            }
            _ => true,
        })
    }
}

fn effect_of(hole: &Hole, period: Period, coverage: &InputCoverage) -> Effect {
    let ends_within = period.until.is_some_and(|until| hole.times.contains(&until));
    let is_asked_for = period.since.is_some() || ends_within;

    match &hole.cause {
        HoleCause::Rotation | HoleCause::PossibleRotation if !is_asked_for => Effect::Mention,
        HoleCause::ForgottenExits(_) if !is_asked_for => Effect::Doubt,
        HoleCause::Page(page) if may_have_other_pages(page, coverage) => Effect::Doubt,
        HoleCause::PossibleRotation
        | HoleCause::PossibleExits
        | HoleCause::RecordedGaps(_)
        | HoleCause::CutRecords(_)
        | HoleCause::NoLines => Effect::Doubt,
        HoleCause::Rotation
        | HoleCause::ForgottenExits(_)
        | HoleCause::NoLog
        | HoleCause::DroppedLines(_)
        | HoleCause::Page(_)
        | HoleCause::UnfinishedSearch(_) => Effect::Loss,
    }
}

/// Whether the read's other files may be the rest of a page's answer. Nothing in them proves that.
fn may_have_other_pages(page: &Page, coverage: &InputCoverage) -> bool {
    let exports = coverage.exports_of(&page.service);
    match page.mark {
        PageMark::Total { found, .. } => exports.records >= found,
        PageMark::Field(_) => exports.has_last_page,
    }
}
