//! Decides whether an outage pages. A page means that something got worse.
//!
//! A tool's *past* is its calls before the outage, without those of earlier incidents. The outage's own calls join the past only
//! while they are like it, or after a day, so that a slow decline is compared with the time before it.

use super::{TrackedWindow, is_unlike};
use mcpp::base::event::{DAY, Nanos, nanos};
use mcpp::mcp::calls::history::{Outage, Tally, Urgency};

/// A tool has a past after this many calls.
const MIN_PAST_CALLS: i64 = 50;
/// The share of calls with a wrong input that is assumed for a tool without a past.
const ASSUMED_SHARE: f64 = 1.0 / 3.0;

/// The share from which a tool fails clearly more than `usual`: it has twice the failures, or half the successes.
fn clearly_above(usual: f64) -> f64 {
    (2.0 * usual).min((1.0 + usual) / 2.0)
}

/// The share below which a tool fails about as often as `usual`.
fn about(usual: f64) -> f64 {
    usual.midpoint(clearly_above(usual))
}

/// The share of failures in a past, if that is long enough. Even a tool that has never failed might.
fn usual_share(past: Tally) -> Option<f64> {
    let past = past.awaited();
    (past.accepted >= MIN_PAST_CALLS)
        .then(|| (past.failures.clamp(0, past.accepted) + 1) as f64 / (past.accepted + 2) as f64)
}

/// The calls of an ended outage, if it was an incident: worse than the past before it, repaired, or nearly total.
pub(super) fn unusual_calls(outage: &Outage, unusual: Tally) -> Tally {
    let calls = outage.calm - outage.start;
    let has_had_past = usual_share(outage.start - unusual).is_some();
    if outage.urgency.pages() && (has_had_past || outage.is_over || calls.share() > 0.9) {
        calls
    } else {
        Tally::default()
    }
}

impl TrackedWindow<'_> {
    /// Applies the window to the urgency of a lasting outage. `streak` has the totals before the failures in a row.
    pub(super) fn judge(&self, outage: &mut Outage, unusual: &mut Tally, streak: Option<(Nanos, Tally)>) {
        if self.limits.is_custom() || outage.urgency == Urgency::Unexplained && self.end - outage.since < DAY
        {
            return outage.urgency = Urgency::Unexplained;
        }

        let recent = self
            .recent(outage.since - 1)
            .fold(Tally::default(), |sum, (_, counts)| sum + Tally::from(counts));
        let end_of_past = self.extend_past(outage, *unusual, recent);
        let since_past = self.total - end_of_past;
        let past = end_of_past - *unusual;
        let is_explained = self.is_explained(recent, past);

        if let Urgency::Worse { usual } = outage.urgency {
            if is_explained
                && self.counts.has_success()
                && recent.awaited().share() < about(usual)
                && !self.has_worsened(recent, usual)
            {
                outage.urgency = Urgency::Eased;
                outage.end_of_past = Some((self.end, self.total));
                *unusual = *unusual + since_past;
            }
            return;
        }
        if self.counts.failures == self.counts.details.early {
            return;
        }

        let usual = usual_share(past);
        let in_a_row =
            streak.map_or(0, |(_, before)| (self.total - before).awaited().failures.unsigned_abs());
        let has_lasted = streak.is_some_and(|(since, _)| self.end - since >= nanos(self.limits.within.0));
        let has_never_worked = self.total.failures >= self.total.accepted;
        let fails_every_call = in_a_row >= self.limits.failures && (has_lasted || has_never_worked);
        let is_worse = match usual {
            Some(usual) => self.has_worsened(since_past, usual),
            None => in_a_row / 2 >= self.limits.failures,
        };

        // The outage of a tool with many usual failures does not end with a repair, so its page must be able to ease.
        let can_end = usual.is_none_or(|usual| usual <= self.limits.percent / 200.0);
        if !is_explained && can_end {
            outage.urgency = Urgency::Unexplained;
        } else if !is_explained || is_worse || fails_every_call {
            outage.urgency = Urgency::Worse { usual: usual.unwrap_or(ASSUMED_SHARE) };
        } else if outage.urgency == Urgency::Unexplained {
            outage.urgency = Urgency::Explained;
        }
    }

    /// Adds the outage's calls before the `recent` ones to the past, if they belong there. Returns the totals at its end.
    fn extend_past(&self, outage: &mut Outage, unusual: Tally, recent: Tally) -> Tally {
        let (time, totals) = outage.end_of_past.get_or_insert((outage.since, outage.start));
        let before_recent = self.total - recent;
        let is_alike = usual_share(*totals - unusual)
            .is_none_or(|usual| (self.total - *totals).awaited().share() < about(usual));
        if before_recent.accepted > totals.accepted && (is_alike || self.end - *time >= DAY) {
            *time = self.end;
            *totals = before_recent;
        }
        *totals
    }

    /// Whether the threshold is exceeded for a reason that is no news. A log without calls shows no share to compare.
    fn is_explained(&self, recent: Tally, past: Tally) -> bool {
        let tolerated = self.limits.percent / 100.0;
        let unexcused = recent.unexcused();
        let is_excused = unexcused.failures < recent.failures && !self.exceeds(unexcused, tolerated);
        // From this share on, chance alone exceeds the threshold now and then.
        let has_always_failed = past.unexcused().failures >= self.limits.failures.cast_signed()
            && usual_share(past.unexcused()).is_some_and(|usual| usual > tolerated / 10.0);
        recent.accepted > 0 && (is_excused || has_always_failed)
    }

    /// Whether these calls, or those since some recent moment, fail clearly more than `usual`, and chance cannot explain that.
    fn has_worsened(&self, calls: Tally, usual: f64) -> bool {
        let is_worse = |calls: Tally| {
            self.exceeds(calls.awaited(), clearly_above(usual)) && is_unlike(calls.awaited(), usual)
        };
        let mut latest = Tally::default();
        is_worse(calls)
            || self.recent(0).rev().any(|(_, counts)| {
                latest = latest + Tally::from(counts);
                is_worse(latest)
            })
    }
}
