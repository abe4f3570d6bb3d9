//! Compares a tool's recent durations with its usual ones.

use super::thresholds::Slower;
use mcpp::base::event::{Nanos, nanos};
use mcpp::base::text::human::duration;
use mcpp::mcp::calls::counts::{Durations, Merge as _};
use mcpp::mcp::calls::history::{SlowPeriod, ToolHistory};
use mcpp::mcp::calls::periods::WEEK;

/// The 95th percentile in seconds, if there are enough calls.
fn p95<'a>(parts: impl IntoIterator<Item = &'a Durations>, min_calls: u64) -> Option<f64> {
    let mut all = Durations::default();
    parts.into_iter().for_each(|part| all.merge(part.clone()));
    all.quantile(0.95).filter(|_| all.count() >= min_calls)
}

/// The 95th percentiles of a tool that is slower than usual, in seconds.
#[derive(Clone, Copy, Debug)]
pub struct Slowdown {
    /// On the previous days, or else in the earliest calls.
    pub usual: f64,
    /// In the rule's window.
    pub current: f64,
    /// The end of the first part of that window that is too slow.
    pub since: Nanos,
}

impl Slowdown {
    /// Compares the window that ends at `now` with the tool's history.
    pub fn find(tool: &ToolHistory, limits: Slower, now: Nanos) -> Option<Slowdown> {
        let (start, tolerated) = (now - nanos(limits.within.0), limits.p95.0.as_secs_f64());
        let mut recent = tool.windows.range(start + 1..);
        // Merging is costly, and the whole cannot be slower than its slowest part.
        recent.clone().find(|(_, part)| part.durations.quantile(0.95) > Some(tolerated))?;
        if let Some(SlowPeriod { since, usual }) = tool.slow_period {
            // Slow calls are fewer, which must not end the slowdown.
            let current = p95(tool.after(start).map(|part| &part.durations), 1)?;
            return (current > limits.tolerated(usual)).then_some(Slowdown { usual, current, since });
        }
        let usual = p95(tool.days.range(..=start).map(|(_, day)| day), limits.calls)
            .or_else(|| p95([&tool.earliest], limits.calls))?;
        let limit = limits.tolerated(usual);
        let current = p95(tool.after(start).map(|part| &part.durations), limits.calls)?;
        let (since, _) =
            recent.find(|(_, part)| current > limit && part.durations.quantile(0.95) > Some(limit))?;
        Some(Slowdown { usual, current, since: *since })
    }

    /// Keeps the usual durations from before a slowdown until calls are fast again. After a week the slow ones are usual.
    pub(super) fn track(tool: &mut ToolHistory, limits: Slower, now: Nanos) {
        let has_calls = tool.after(now - nanos(limits.within.0)).any(|part| part.durations.count() > 0);
        if tool.slow_period.take_if(|period| now - period.since > WEEK).is_some() {
            (tool.days, tool.earliest) = Default::default();
        } else if has_calls {
            let found = Slowdown::find(tool, limits, now);
            tool.slow_period = found.map(|Slowdown { since, usual, .. }| SlowPeriod { since, usual });
        }
    }

    /// Formats both percentiles.
    pub fn figures(&self) -> String {
        let [current, usual] = [self.current, self.usual].map(|seconds| duration((seconds * 1e9) as i64));
        format!("p95 {current}, usually {usual}")
    }
}
