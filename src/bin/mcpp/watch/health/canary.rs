//! Judges a canary by each of its tools, against the live version in the same period.

use std::collections::BTreeMap;

use super::phrases::tool_name;
use mcpp::base::event::Nanos;
use mcpp::base::text::human::duration;
use mcpp::mcp::calls::counts::{Merge as _, ToolCounts};

/// Fewer failures may be chance.
const MIN_FAILURES: u64 = 5;

/// Fewer calls give no 95th percentile, and no reason for trust.
const MIN_CALLS: u64 = 20;

/// A worse canary exceeds the live version's rate of failures or its p95 by this factor.
const FACTOR: f64 = 2.0;

/// A p95 up to this many seconds is never too slow.
const FAST: f64 = 1.0;

/// The result for one tool.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// The canary is not worse.
    Good,
    /// It has had too few calls whose outcome is known.
    Unknown,
    /// It fails more often.
    Fails,
    /// It is slower.
    Slower,
}

/// The calls of one tool in both versions.
#[derive(Clone, Debug, Default)]
pub struct ToolTrial {
    /// The canary's.
    pub canary: ToolCounts,
    /// Those of all live replicas.
    pub live: ToolCounts,
}

/// The calls of all tools since a canary began.
#[derive(Clone, Debug, Default)]
pub struct CanaryTrial {
    /// By name.
    pub tools: BTreeMap<String, ToolTrial>,
}

/// The 95th percentile of the durations.
pub fn p95(counts: &ToolCounts) -> Option<Nanos> {
    Some((counts.durations.quantile(0.95)? * 1e9) as Nanos)
}

impl ToolTrial {
    /// Applies the rules.
    pub fn verdict(&self) -> Verdict {
        let ToolTrial { canary, live } = self;
        let has_more = |errors: fn(&ToolCounts) -> u64| {
            // An answer that one official client accepts withdraws no canary.
            let errors = |counts: &ToolCounts| errors(counts).saturating_sub(counts.details.tolerated);
            let rate = |counts: &ToolCounts| errors(counts) as f64 / counts.ended().max(1) as f64;
            // A new tool has nothing to compare with, so most of its calls have to fail.
            errors(canary) >= MIN_FAILURES
                && rate(canary) > if live.accepted() > 0 { FACTOR * rate(live) } else { 0.5 }
        };
        let [own, usual] = [canary, live]
            .map(|counts| counts.durations.quantile(0.95).filter(|_| counts.ended() >= MIN_CALLS));
        // Callers make the same mistakes with both versions, so more rejected calls mean that the canary demands more.
        if has_more(|counts| counts.failures) || has_more(ToolCounts::errors) {
            Verdict::Fails
        } else if own.zip(usual).is_some_and(|(own, usual)| own > FAST && own > FACTOR * usual) {
            Verdict::Slower
        } else if canary.ended() >= MIN_CALLS {
            Verdict::Good
        } else {
            Verdict::Unknown
        }
    }
}

impl CanaryTrial {
    /// Adds calls of the canary, or else of a live replica.
    pub fn add(&mut self, tool: &str, counts: ToolCounts, is_canary: bool) {
        if self.tools.contains_key(tool) || counts.is_admitted(self.tools.len(), self.tools.len()) {
            let trial = self.tools.entry(tool.to_owned()).or_default();
            if is_canary { &mut trial.canary } else { &mut trial.live }.merge(counts);
        }
    }

    /// Describes the first tools in which the canary is worse; `None` if there is none.
    pub fn failure(&self) -> Option<String> {
        let lines = self.tools.iter().filter_map(|(tool, trial @ ToolTrial { canary, live })| {
            let (tool, time) = (tool_name(tool), |counts| p95(counts).map(duration).unwrap_or_default());
            match trial.verdict() {
                Verdict::Fails => Some(format!(
                    "{tool} fails in {} of {} calls (live: {} of {})",
                    canary.errors(),
                    canary.ended(),
                    live.errors(),
                    live.ended()
                )),
                Verdict::Slower => {
                    Some(format!("{tool} has a p95 of {} (live: {})", time(canary), time(live)))
                }
                Verdict::Good | Verdict::Unknown => None,
            }
        });
        lines.take(3).reduce(|all, line| format!("{all}; {line}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use mcpp::mcp::calls::counts::DurationSummary as _;

    fn counts((calls, failures, millis): (u64, u64, Nanos)) -> ToolCounts {
        let mut counts: ToolCounts = ToolCounts { calls, failures, ..ToolCounts::default() };
        (0..calls).for_each(|_| counts.durations.add(millis * 1_000_000));
        counts
    }

    #[test]
    fn a_canary_is_worse_only_with_enough_evidence() {
        for (canary, live, expected) in [
            ((5, 5, 10), (50, 0, 10), Verdict::Fails),
            ((4, 4, 10), (50, 0, 10), Verdict::Unknown),
            ((50, 10, 10), (500, 50, 10), Verdict::Good),
            ((50, 11, 10), (500, 50, 10), Verdict::Fails),
            ((1_000, 10, 10), (0, 0, 0), Verdict::Good),
            ((8, 5, 10), (0, 0, 0), Verdict::Fails),
            ((20, 0, 1_500), (20, 0, 600), Verdict::Slower),
            ((20, 0, 1_500), (20, 0, 900), Verdict::Good),
            ((20, 0, 900), (20, 0, 10), Verdict::Good),
            ((20, 0, 1_500), (19, 0, 10), Verdict::Good),
            ((19, 0, 1_500), (20, 0, 10), Verdict::Unknown),
        ] {
            let trial = ToolTrial { canary: counts(canary), live: counts(live) };
            assert_eq!(trial.verdict(), expected, "{canary:?} against {live:?}");
        }
    }

    #[test]
    fn a_canary_that_rejects_what_the_live_version_accepts_is_worse() {
        let rejecting = |rejected| ToolCounts { rejected, ..counts((20, 0, 10)) };
        let verdict = |live| ToolTrial { canary: rejecting(8), live: rejecting(live) }.verdict();
        assert_eq!([verdict(0), verdict(5)], [Verdict::Fails, Verdict::Good]);
    }

    #[test]
    fn one_failing_tool_is_not_hidden_by_the_others() {
        let mut trial = CanaryTrial::default();
        trial.add("search", counts((1_000, 0, 10)), true);
        trial.add("search", counts((9_000, 90, 10)), false);
        trial.add("ship", counts((60, 0, 10)), false);
        assert_eq!(trial.failure(), None);
        trial.add("ship", counts((6, 6, 10)), true);
        assert_eq!(trial.failure().unwrap(), "ship fails in 6 of 6 calls (live: 0 of 60)");
    }

    #[test]
    fn answers_that_one_client_accepts_withdraw_no_canary() {
        let mut trial = ToolTrial { canary: counts((40, 40, 10)), live: counts((40, 0, 10)) };
        assert_eq!(trial.verdict(), Verdict::Fails);
        trial.canary.details.tolerated = 40;
        assert_eq!(trial.verdict(), Verdict::Good);
    }
}
