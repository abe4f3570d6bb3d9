//! Decides when a tool starts and stops failing.
//!
//! * An outage starts when the failures of the window exceed the threshold, or sooner when the latest calls fail so
//!   often that chance cannot explain it.
//! * It ends when the calls since some moment fail at most half as often as is tolerated, and chance cannot explain the
//!   improvement. A steady share near the threshold is therefore one outage, and a repair shows after a few calls.
//! * It expires after one window without a failure, because a log may show no successes. If it then returns, the calls
//!   come in sessions or the pause was chance, and only a much longer pause ends it.
//! * It begins with the first failure that has its cause, not with earlier background failures.
//! * When the share of failures doubles, a new outage replaces the old one, so that a lasting problem hides no worse one.

mod urgency;

use std::collections::btree_map::Range;
use std::collections::{BTreeMap, BTreeSet};

use super::thresholds::{CORRECTION_TIME, ToolFailing};
use mcpp::base::event::{Nanos, nanos};
use mcpp::mcp::calls::call_details::Users;
use mcpp::mcp::calls::causes::is_class;
use mcpp::mcp::calls::counts::ToolCounts;
use mcpp::mcp::calls::history::{Outage, ServiceHistory, Tally, ToolHistory, Urgency};
use mcpp::mcp::calls::outcome::surprise;

/// Chance is ruled out below a probability of e^-16, about one in ten million.
const CONVINCING: f64 = 16.0;
/// The pause that ends an outage which has returned, in windows.
const MAX_PAUSE_WINDOWS: i64 = 8;
/// Causes remembered per outage. Further ones are not announced.
const MAX_KNOWN_CAUSES: usize = 32;

/// Whether calls that fail with the probability `expected` cannot plausibly give these counts (Chernoff bound).
fn is_unlike(seen: Tally, expected: f64) -> bool {
    seen.calls() as f64 * surprise(seen.share(), expected) > CONVINCING
}

/// Whether an outage lasts at `now`.
pub(super) fn lasts(outage: &Outage, limits: ToolFailing, now: Nanos) -> bool {
    let windows = if outage.is_relapse { MAX_PAUSE_WINDOWS } else { 1 };
    !outage.is_over && now - outage.last_failure < nanos(limits.within.0).saturating_mul(windows)
}

/// Applies the windows that were added since the last call.
pub(super) fn track(tool: &mut ToolHistory, limits: ToolFailing) {
    let (mut outage, mut streak) = (tool.outage.take(), tool.streak);
    let mut unusual = tool.unusual;
    let new = tool.windows.range(tool.tracked_until + 1..);
    let mut total = new.clone().fold(tool.total(), |total, (_, counts)| total - Tally::from(counts));
    for (&end, counts) in new {
        if counts.has_success() {
            streak = None;
        } else if counts.failures > 0 && counts.calls > 0 {
            streak.get_or_insert((counts.first_failure.unwrap_or(end), total));
        }
        total = total + Tally::from(counts);
        let window = TrackedWindow { tool, end, counts, total, limits };
        match outage.as_mut().filter(|outage| lasts(outage, limits, end)) {
            Some(outage) if end < outage.calm_since => {}
            Some(outage) => window.follow(outage),
            None if counts.failures > 0 => {
                if let Some(next) = window.begin(outage.as_ref(), streak)
                    && let Some(previous) = outage.replace(next)
                {
                    unusual = unusual + urgency::unusual_calls(&previous, unusual);
                }
            }
            None => {}
        }

        if let Some(outage) = outage.as_mut().filter(|outage| lasts(outage, limits, end)) {
            window.judge(outage, &mut unusual, streak);
        }
    }
    (tool.outage, tool.streak) = (outage, streak);
    tool.unusual = unusual;
    tool.tracked_until = tool.windows.last_key_value().map_or(0, |(end, _)| *end);
}

/// The key of the cause of most failures in some windows. It is empty if they have no text, and `None` if no cause leads.
pub(super) fn main_cause<'a>(windows: impl Iterator<Item = &'a ToolCounts>) -> Option<String> {
    let windows = Vec::from_iter(windows);
    let mut counts = BTreeMap::<_, u64>::new();
    for (key, cause) in ToolCounts::causes_of(windows.iter().copied()) {
        *counts.entry((!is_class(&cause.latest.1), key)).or_default() += cause.count;
    }
    if counts.is_empty() {
        return Some(String::new());
    }

    let failures: u64 = windows.iter().map(|counts| counts.failures).sum();
    let leading = counts.into_iter().filter(|(_, count)| 2 * count > failures);
    leading.max_by_key(|((has_words, _), count)| (*has_words, *count)).map(|((_, key), _)| key.clone())
}

/// Gives an incident to each outage whose cause is new. It joins a lasting one of that cause, unless its tool has worked meanwhile.
pub(super) fn join_incidents(history: &mut ServiceHistory, limits: ToolFailing) {
    let mut new = BTreeSet::new();
    for (name, tool) in &history.tools {
        if let Some(outage) = &tool.outage
            && let Some(cause) = &outage.main_cause
            && outage.incident.as_ref().is_none_or(|(known, _)| known != cause)
        {
            new.insert((outage.start_of_cause().0, name.clone(), cause.clone()));
        }
    }

    for (start, name, cause) in new {
        let others = history.tools.values().filter_map(|tool| tool.outage.as_ref());
        let incidents =
            others.filter(|other| lasts(other, limits, start)).filter_map(|other| other.incident.as_ref());
        let latest = incidents.filter(|(known, _)| *known == cause).map(|(_, since)| *since).max();

        let Some(tool) = history.tools.get_mut(&name) else { continue };
        let shared = latest.filter(|since| !has_worked(tool, *since..start, limits));
        if let Some(outage) = &mut tool.outage {
            outage.incident = Some((cause, shared.unwrap_or(start)));
        }
    }
}

/// Whether a tool's successes show that an incident, which began with the period, did not concern it.
pub(super) fn has_worked(tool: &ToolHistory, period: std::ops::Range<Nanos>, limits: ToolFailing) -> bool {
    let windows =
        tool.windows.range(period.start + CORRECTION_TIME..).take_while(|(end, _)| **end < period.end);
    windows.map(|(_, counts)| counts.ended().saturating_sub(counts.errors())).sum::<u64>() >= limits.failures
}

/// One window of a tool.
struct TrackedWindow<'a> {
    tool: &'a ToolHistory,
    end: Nanos,
    counts: &'a ToolCounts,
    /// The tool's totals at its end.
    total: Tally,
    limits: ToolFailing,
}

impl TrackedWindow<'_> {
    /// This window and the preceding ones within the rule's time that end after `after`.
    fn recent(&self, after: Nanos) -> Range<'_, Nanos, ToolCounts> {
        let after = after.clamp(self.end - nanos(self.limits.within.0), self.end);
        self.tool.windows.range(after + 1..self.end + 1)
    }

    fn exceeds(&self, sum: Tally, share: f64) -> bool {
        sum.failures >= self.limits.failures.cast_signed() && sum.share() > share
    }

    /// Whether chance cannot explain a run of failures, even one that is much shorter than a window.
    fn has_long_run(&self, counts: &ToolCounts) -> bool {
        let odds = (100.0 - self.limits.percent) / self.limits.percent;
        counts.failures >= self.limits.failures && counts.runs.best as f64 * odds.ln() > CONVINCING
    }

    /// Starts an outage if the calls after the `previous` one show it. A rare tool needs its `streak` for that.
    fn begin(&self, previous: Option<&Outage>, streak: Option<(Nanos, Tally)>) -> Option<Outage> {
        let (tolerated, after) = (self.limits.percent / 100.0, previous.map_or(0, |one| one.last_failure));
        let mut recent = ToolCounts::default();
        self.recent(after).for_each(|(_, counts)| recent.append(counts));
        let (onset, _, is_sudden) = self.find_onset(after, tolerated, (tolerated + 1.0) / 3.0);
        let streak =
            streak.filter(|(since, _)| *since > after).map(|(since, start)| (since, self.total - start));
        let onset = if is_sudden || self.has_long_run(&recent) {
            onset
        } else if self.exceeds(Tally::from(&recent), tolerated) {
            self.find_onset(after, tolerated, tolerated / 2.0).0
        } else {
            streak.filter(|(_, own)| self.exceeds(*own, tolerated) && is_unlike(*own, tolerated))
        };

        let outage = self.new_outage(onset?);
        let Some(expired) = previous.filter(|one| !one.is_over && recent.calls > 0) else {
            return Some(outage);
        };

        let is_near = self.end - after < nanos(self.limits.within.0).saturating_mul(MAX_PAUSE_WINDOWS);
        let steady_share = self.steady_share(outage.start - expired.calm);
        Some(Outage { is_relapse: is_near || steady_share.is_some(), steady_share, ..outage })
    }

    /// The share that a repair must improve on, if the calls between two outages kept failing.
    fn steady_share(&self, between: Tally) -> Option<f64> {
        let tolerated = self.limits.percent / 100.0;
        let was_repaired = between.share() <= tolerated / 2.0 && is_unlike(between, tolerated);
        (self.exceeds(between, 0.0) && !was_repaired).then(|| between.share().max(tolerated))
    }

    /// Returns the time and the calls since more than `share` began to fail, all recent calls, and whether chance cannot
    /// explain the latest failures. The onset reaches back as long as that adds a greater share than `background`.
    fn find_onset(&self, after: Nanos, share: f64, background: f64) -> (Option<(Nanos, Tally)>, Tally, bool) {
        let excess = |sum: Tally| sum.failures as f64 - sum.calls() as f64 * background;
        let (mut onset, mut sum, mut is_sudden) = (None::<(Nanos, Tally)>, Tally::default(), false);
        for (&time, counts) in self.recent(after).rev() {
            sum = sum + Tally::from(counts);
            is_sudden |= self.exceeds(sum, share) && is_unlike(sum, share);
            let own = Tally { accepted: sum.accepted - counts.runs.calls_before, ..sum };
            if counts.failures > 0 && onset.is_none_or(|(_, later)| excess(own) >= excess(later)) {
                onset = Some((counts.first_failure.unwrap_or(time), own));
            }
        }
        (onset, sum, is_sudden)
    }

    /// The cause of the latest failures after a time.
    fn latest_cause(&self, after: Nanos) -> Option<String> {
        let mut failures = 0;
        let is_needed = |counts: &&ToolCounts| {
            failures += counts.failures;
            failures - counts.failures < self.limits.failures
        };
        main_cause(self.recent(after).rev().map(|(_, counts)| counts).take_while(is_needed))
    }

    /// Moves an onset past the windows that lack its cause.
    fn skip_other_causes(&self, (since, own): (Nanos, Tally), cause: &str) -> (Nanos, Tally) {
        let Some((&end, first)) = self.recent(since - 1).find(|(_, counts)| counts.has_cause(cause)) else {
            return (since, own);
        };
        let Some(later) = first.first_failure.filter(|time| *time > since) else { return (since, own) };
        let sum = self.recent(end - 1).fold(Tally::default(), |sum, (_, counts)| sum + Tally::from(counts));
        (later, Tally { accepted: sum.accepted - first.runs.calls_before, ..sum })
    }

    fn new_outage(&self, onset: (Nanos, Tally)) -> Outage {
        let main_cause = self.latest_cause(onset.0 - 1);
        // Among several lasting causes, any may lead for a while.
        let is_new = |cause: &&str| {
            let (later, own) = self.skip_other_causes(onset, cause);
            let count = self.recent(later - 1).map(|(_, counts)| counts.failures_of(cause)).sum::<u64>();
            4 * count >= 3 * own.failures.unsigned_abs()
        };
        let (since, own) =
            main_cause.as_deref().filter(is_new).map_or(onset, |cause| self.skip_other_causes(onset, cause));

        let mut users = Users::default();
        self.recent(since - 1).for_each(|(_, counts)| users.add(&counts.details.users));
        let causes: BTreeSet<_> =
            self.recent(since - 1).flat_map(|(_, counts)| counts.all_causes().map(|(key, _)| key)).collect();
        let causes = causes.into_iter().take(MAX_KNOWN_CAUSES).cloned().collect();
        let (start, calm) = (self.total - own, self.total);
        Outage {
            since,
            last_failure: self.end,
            start,
            calm,
            calm_since: self.end,
            causes,
            main_cause,
            users,
            urgency: Urgency::Explained,
            ..Outage::default()
        }
    }

    /// Whether a later outage has a cause that the failures of an `earlier` one have lacked.
    fn has_other_cause(&self, later: &Outage, earlier: &Outage) -> bool {
        let Some(cause) = later.main_cause.as_deref().filter(|cause| !cause.is_empty()) else { return false };
        let first = self.recent(earlier.since - 1).find(|(_, counts)| counts.has_cause(cause));
        later.since > earlier.since && first.is_some_and(|(end, _)| *end >= later.since)
    }

    /// Applies the window to a lasting outage.
    fn follow(&self, outage: &mut Outage) {
        let (limits, within) = (self.limits, nanos(self.limits.within.0));
        let (before, after) = (outage.calm - outage.start, self.total - outage.calm);
        // Even a tool that has failed every time might succeed now and then.
        let usual = before.failures as f64 / (before.calls() + 1) as f64;
        if self.counts.failures > 0 {
            let (onset, recent, is_worse) = self.find_onset(0, 2.0 * usual, 2.0 * usual);
            let worse = onset.filter(|_| is_worse).map(|onset| self.new_outage(onset));
            if let Some(worse) =
                worse.filter(|worse| self.end - outage.since > within || self.has_other_cause(worse, outage))
            {
                // A new cause has already announced it.
                let new_cause_since = outage.new_cause_since.filter(|since| self.end - since < within);
                let (milder_share, is_relapse) = (outage.milder_share.or(Some(usual)), outage.is_relapse);
                *outage = Outage {
                    new_cause_since,
                    milder_share,
                    is_relapse,
                    urgency: outage.urgency,
                    end_of_past: outage.end_of_past,
                    ..worse
                };
                return;
            }
            // Without calls in the log, only the number of failures can fall below a lower threshold.
            if before.accepted > 0 || recent.failures * 2 > limits.failures.cast_signed() {
                outage.last_failure = outage.last_failure.max(self.end);
            }
            self.note_causes(outage, usual);
            outage.users.add(&self.counts.details.users);
            outage.main_cause =
                main_cause(self.recent(outage.start_of_cause().0 - 1).map(|(_, counts)| counts));
        }
        if after.share() > limits.percent / 200.0 || self.has_long_run(self.counts) {
            (outage.calm, outage.calm_since) = (self.total, self.end);
            return;
        }
        // The return to a milder outage is no repair.
        let usual = outage.milder_share.or(outage.steady_share).unwrap_or(usual);
        outage.is_over = after.calls() >= limits.failures.cast_signed()
            && self.end - outage.calm_since >= within / 15
            && after.share() < usual
            && is_unlike(after, usual);
    }

    /// Records the causes that have become frequent. One is new if it has displaced the others, and is more than the
    /// background errors that return after a repair. `usual` is the outage's share of failures.
    fn note_causes(&self, outage: &mut Outage, usual: f64) {
        for (key, _) in self.counts.all_causes() {
            if outage.causes.contains(key) || outage.causes.len() >= MAX_KNOWN_CAUSES {
                continue;
            }
            let windows = self.recent(outage.since - 1).map(|(_, counts)| {
                (counts.all_causes().find_map(|(own, cause)| (own == key).then_some(cause)), counts)
            });
            let mut windows = windows.skip_while(|(cause, _)| cause.is_none());
            // The first window may still have failures of the old cause.
            let Some((Some(first), _)) = windows.next() else { continue };
            let (own, all) = windows.fold((0, Tally::default()), |(own, all), (cause, counts)| {
                (own + cause.map_or(0, |one| one.count), all + Tally::from(counts))
            });
            if own >= self.limits.failures {
                outage.causes.insert(key.clone());
                let is_new = own * 10 >= all.failures.unsigned_abs() * 9 && all.share() >= usual * 0.75;
                if is_new {
                    let of_first = Tally {
                        accepted: first.count.cast_signed(),
                        failures: first.count.cast_signed(),
                        ..Tally::default()
                    };
                    outage.new_cause_since = Some(first.latest.0);
                    outage.new_cause_start = Some(self.total - all - of_first);
                    outage.users = self.counts.details.users.clone();
                }
            }
        }
    }
}

#[cfg(test)]
mod tests;
