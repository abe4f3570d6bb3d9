//! Lets the precedence of a format lapse when a weaker one goes on alone, as after one stray line.
//!
//! * A report that only precedence keeps from counting is remembered, until the stronger format reports that tool again.
//! * Precedence lapses after `MIN_UNCLAIMED` such reports if the weaker format has reported more than the stronger
//!   one. That excludes a burst of concurrent calls. Otherwise it takes `LONG_RUN` reports.
//! * One report suffices if the weaker format has `MIN_UNCLAIMED` times as many lines.
//! * The reports must span [`START_TIMEOUT`], unless the input ends. They are then counted, as late events.
//! * A rule's precedence never lapses.

use crate::base::event::{CallSignal, NO_FORMAT, Signals};

use std::collections::VecDeque;
use std::sync::Arc;

use super::super::observation::{CallFormat, CallPhase, Observation};
use super::super::tool_call::{NAMELESS, RecordRef, START_TIMEOUT, SignalState, ToolCall, elapsed};
use super::{ContainerCalls, RecordOutcome};

const MIN_UNCLAIMED: usize = 3;

const LONG_RUN: usize = 8;

/// Maximum number of remembered reports per container. At the limit, their span does not matter.
pub const MAX_UNCLAIMED: usize = 256;

/// The counts of a record that a more complete format was expected to report.
#[derive(Clone, Copy, Debug, serde::Serialize, serde::Deserialize)]
pub struct UnclaimedReport {
    /// Its record. The key is late, because the event may never be emitted.
    pub record: RecordRef,
    /// What it would have counted.
    pub outcome: RecordOutcome,
    format: CallFormat,
    /// Whether correlation has forgotten the call, which a later end must find.
    is_start: bool,
}

impl UnclaimedReport {
    fn has(&self, signal: CallSignal) -> bool {
        match signal {
            CallSignal::Calls => self.outcome.call,
            CallSignal::Errors => self.outcome.error.is_some(),
            CallSignal::Durations => self.outcome.duration.is_some(),
        }
    }

    fn remove(&mut self, signal: CallSignal) {
        match signal {
            CallSignal::Calls => (self.outcome.call, self.outcome.finished) = (false, None),
            CallSignal::Errors => self.outcome.error = None,
            CallSignal::Durations => self.outcome.duration = None,
        }
    }
}

/// The unclaimed reports of one container.
#[derive(Clone, Debug, Default, serde::Serialize, serde::Deserialize)]
pub struct Unclaimed {
    /// Oldest first.
    pub reports: VecDeque<UnclaimedReport>,
    /// By format number: how many starts, ends, errors and durations it has reported.
    totals: [[u64; 4]; u16::BITS as usize],
}

impl Unclaimed {
    /// Adds a line to its format's totals.
    #[inline(always)]
    pub fn tally(&mut self, seen: &Observation) {
        let [starts, ends, errors, durations] = &mut self.totals[seen.format as usize];
        *starts += u64::from(matches!(seen.phase, CallPhase::Call | CallPhase::Start | CallPhase::Middle));
        *ends += u64::from(seen.phase == CallPhase::End);
        *errors += u64::from(seen.error.is_some());
        *durations += u64::from(seen.duration.is_some());
    }

    fn total(&self, format: CallFormat, signal: CallSignal) -> u64 {
        let [starts, ends, errors, durations] = self.totals[format as usize];
        Signals { calls: starts.max(ends), errors, durations }[signal]
    }

    /// Whether a format has only stray lines among those of a weaker one.
    fn is_stray(&self, format: CallFormat, weaker: CallFormat) -> bool {
        let most = |format: CallFormat| self.totals[format as usize].into_iter().fold(1, u64::max);
        most(weaker) / most(format) >= MIN_UNCLAIMED as u64
    }

    /// Forgets the weaker reports of a signal that `format` reports too. A stray line accounts for only one of them.
    #[cold]
    pub fn claim(&mut self, format: CallFormat, signal: CallSignal, name: u32) {
        for at in (0..self.reports.len()).rev() {
            let report = self.reports[at];
            let is_same_tool =
                report.outcome.name == name || report.outcome.name == NAMELESS || name == NAMELESS;
            if is_same_tool && report.has(signal) && report.format.rank() > format.rank() {
                self.reports[at].remove(signal);
                if self.is_stray(format, report.format) {
                    break;
                }
            }
        }
        self.reports.retain(|report| report.outcome.counts());
    }
}

impl ContainerCalls {
    /// Remembers what a record would have counted if its format had the precedence.
    #[inline(never)]
    pub(super) fn pass_over(
        &mut self,
        format: CallFormat,
        record: &RecordRef,
        outcome: RecordOutcome,
        is_start: bool,
    ) {
        let record = RecordRef { key: record.lost_key(), ..*record };
        let mut report = UnclaimedReport { record, outcome, format, is_start };
        for signal in CallSignal::ALL {
            if self.preferred_to(&report, signal).is_none() {
                report.remove(signal);
            }
        }
        if report.outcome.counts() {
            if self.unclaimed.reports.len() == MAX_UNCLAIMED {
                self.unclaimed.reports.pop_front();
            }
            self.unclaimed.reports.push_back(report);
        }
    }

    /// The format that keeps a report's signal from counting, if its precedence can lapse.
    fn preferred_to(&self, report: &UnclaimedReport, signal: CallSignal) -> Option<CallFormat> {
        let best = CallFormat::from_rank(self.best_rank_for(signal, report.outcome.name))?;
        (report.has(signal) && best.rank() < report.format.rank() && best.is_servers_own()).then_some(best)
    }

    /// Returns the format that `weaker` has outlasted, if any.
    fn outlasted_by(&self, weaker: CallFormat, is_ending: bool) -> Option<CallFormat> {
        let Unclaimed { reports, .. } = &self.unclaimed;
        CallSignal::ALL.into_iter().find_map(|signal| {
            let own = || reports.iter().filter(|report| report.format == weaker && report.has(signal));
            let (first, last, count) = (own().next()?, own().next_back()?, own().count());
            let stronger = self.preferred_to(last, signal)?;
            let is_long = elapsed(first.record.clock(), last.record.clock()) >= Some(START_TIMEOUT);
            let has_more = self.unclaimed.total(weaker, signal) > self.unclaimed.total(stronger, signal) + 1;
            let is_final = is_long || is_ending || reports.len() == MAX_UNCLAIMED;
            let goes_on = count >= MIN_UNCLAIMED && has_more || self.unclaimed.is_stray(stronger, weaker);
            (goes_on && is_final || count >= LONG_RUN && is_long).then_some(stronger)
        })
    }

    /// Ends the precedence of a format that `weaker` has outlasted. `f` receives the reports that count as a result.
    #[inline(never)]
    pub fn lapse(
        &mut self,
        weaker: CallFormat,
        is_ending: bool,
        f: &mut dyn FnMut(&ToolCall, RecordOutcome),
    ) {
        let Some(lapsed) = self.outlasted_by(weaker, is_ending) else { return };
        let is_freed = |report: &UnclaimedReport| {
            CallSignal::ALL.iter().any(|signal| self.preferred_to(report, *signal) == Some(lapsed))
        };
        let (mut freed, kept): (Vec<_>, Vec<_>) = self.unclaimed.reports.iter().copied().partition(is_freed);
        self.unclaimed.reports.clear();
        self.forget_precedence(lapsed);
        // Several weaker formats may have reported the same calls, and the best of them takes the precedence.
        freed.sort_by_key(|report| report.format.rank());
        for mut report in freed {
            for signal in CallSignal::ALL {
                if report.has(signal) && !self.claim_signal(report.format, signal, report.outcome.name) {
                    report.remove(signal);
                }
            }
            let call = ToolCall::new(report.record, report.outcome.name);
            if report.outcome.counts() {
                f(&call, report.outcome);
            }
            if report.outcome.call && report.is_start {
                let start = SignalState { formats: report.format.bit(), counted: true };
                self.finish(ToolCall { start, over: true, ..call });
            }
        }
        self.unclaimed.reports = kept.into();
    }

    fn forget_precedence(&mut self, format: CallFormat) {
        // The saved position may already have passed the open calls that were not going to count.
        for at in 0..self.open.len() {
            if !self.open[at].start.counted && !self.has_precedence(&self.open[at]) {
                self.open[at].place.key = self.open[at].place.key.to_late();
            }
        }
        self.best_rank = Signals::all(NO_FORMAT);
        for ranks in Arc::make_mut(&mut self.tools).values_mut().chain([&mut self.nameless]) {
            for signal in CallSignal::ALL {
                let (rank, best) = (&mut ranks[signal], &mut self.best_rank[signal]);
                if *rank == format.rank() {
                    *rank = NO_FORMAT;
                }
                *best = (*best).min(*rank);
            }
        }
    }
}
