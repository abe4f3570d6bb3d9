//! The rules about tool calls. They add up the deployments of a template and team.

use super::thresholds::Slower;
use super::wording::{count, past_time};
use super::{Facts, Finding, Rule, Severity, Subject, outages};
use crate::activity::causes::top_causes;
use crate::activity::counts::{Durations, Merge as _, Service};
use crate::activity::history::{ServiceHistory, ToolHistory};
use crate::activity::periods::WEEK;
use crate::event::{DAY, Nanos, nanos};
use crate::output::human::{duration, time_span};

/// The name of a tool in a message.
pub fn tool_name(tool: &str) -> &str {
    if tool.is_empty() { "a tool" } else { tool }
}

fn tools<'a>(facts: &Facts<'a>) -> impl Iterator<Item = (&'a Service, &'a String, &'a ToolHistory)> {
    let services = facts.state.history.services.iter();
    services
        .flat_map(|(service, history)| history.tools.iter().map(move |(name, tool)| (service, name, tool)))
}

fn about_tool(rule: Rule, severity: Severity, service: &Service, name: &str, problem: &str) -> Finding {
    let why = format!("{} {problem}", tool_name(name));
    Finding::new(rule, severity, service, Subject::Tool(name.to_owned()), why)
}

/// Finds the tools that keep failing.
pub fn failing(facts: &Facts<'_>) -> Vec<Finding> {
    let limits = facts.settings.limits.tool_failing;
    let check = |(service, name, tool): (&Service, &String, &ToolHistory)| {
        let outage = tool.outage.as_ref().filter(|outage| outages::lasts(outage, limits, facts.now))?;
        let windows = tool.after(outage.new_cause_since.unwrap_or(outage.since) - 1);
        let causes = windows.flat_map(|window| window.causes.values());
        let mut cause = top_causes(causes.map(|cause| (cause.latest.1.as_str(), cause.count)));
        let own = tool.total() - outage.start;
        let share = if own.accepted > 0 {
            format!("{} of {}", own.failures, own.calls())
        } else {
            cause += "\nIts log shows failures but not calls, so their share is unknown.";
            count(own.failures.unsigned_abs(), "time")
        };
        let problem = format!("fails, {share} since {}", past_time(outage.since, facts.now));
        let found = about_tool(Rule::ToolFailing, Severity::Failing, service, name, &problem);
        Some(Finding { since: Some(outage.since), cause: cause.trim_start().to_owned(), ..found })
    };
    tools(facts).filter_map(check).collect()
}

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
        let usual = p95(tool.days.range(..=start).map(|(_, day)| day), limits.calls)
            .or_else(|| p95([&tool.earliest], limits.calls))?;
        let limit = limits.tolerated(usual);
        let current = p95(tool.after(start).map(|part| &part.durations), limits.calls)?;
        let (since, _) =
            recent.find(|(_, part)| current > limit && part.durations.quantile(0.95) > Some(limit))?;
        Some(Slowdown { usual, current, since: *since })
    }

    /// Formats both percentiles.
    pub fn figures(&self) -> String {
        let [current, usual] = [self.current, self.usual].map(|seconds| duration((seconds * 1e9) as i64));
        format!("p95 {current}, usually {usual}")
    }
}

/// Finds the tools that are slower than on the previous days, or else than in their earliest calls.
pub fn slower(facts: &Facts<'_>) -> Vec<Finding> {
    let check = |(service, name, tool): (&Service, &String, &ToolHistory)| {
        let found = Slowdown::find(tool, facts.settings.limits.slower, facts.now)?;
        Some(Finding {
            since: Some(found.since),
            ..about_tool(
                Rule::Slower,
                Severity::Warning,
                service,
                name,
                &format!("is slower, {}", found.figures()),
            )
        })
    };
    tools(facts).filter_map(check).collect()
}

/// Finds the templates without calls at a time at which they had calls the day before.
pub fn silent(facts: &Facts<'_>) -> Vec<Finding> {
    let limits = facts.settings.limits.silent;
    let (now, within) = (facts.now, nanos(limits.within.0));
    let check = |(service, history): (&Service, &ServiceHistory)| {
        if !(within..DAY + within).contains(&(now - history.last_call)) {
            return None;
        }
        let usual: u64 =
            history.calls.range(now - DAY - within + 1..=now - DAY).map(|(_, calls)| calls).sum();
        let has_other_cause = history.release.as_ref().is_some_and(|release| {
            let runs = facts.containers().any(|one| one.record.service == *service && one.is_running());
            !runs || release.missing[0] && release.requests() >= limits.calls
        });
        let since = past_time(history.last_call, now);
        let why = format!("no calls since {since}; yesterday it had {usual} in these {}", time_span(within));
        Some(Finding {
            since: Some(history.last_call),
            is_marginal: usual < limits.calls || has_other_cause,
            ..Finding::new(Rule::Silent, Severity::Warning, service, Subject::Service, why)
        })
    };
    facts.state.history.services.iter().filter_map(check).collect()
}

/// Finds the redeployed templates that have traffic, but have stopped logging calls or durations.
pub fn coverage_lost(facts: &Facts<'_>) -> Vec<Finding> {
    let limits = facts.settings.limits.coverage_lost;
    let check = |(service, history): (&Service, &ServiceHistory)| {
        let release = history.release.as_ref().filter(|release| facts.now - release.created < WEEK)?;
        let signals = match release.missing {
            [true, _] => "tool calls",
            [false, true] => "call durations",
            [false, false] => return None,
        };
        facts.containers().find(|one| one.record.name == release.deployment)?;
        let why = format!("its log has shown no {signals} since the redeployment");
        let is_early = facts.now - release.created < nanos(limits.after.0);
        Some(Finding {
            since: Some(release.created),
            cause: "It has traffic, so its log level or format has probably changed.".to_owned(),
            is_marginal: is_early || release.requests() < limits.requests,
            ..Finding::new(Rule::CoverageLost, Severity::Warning, service, Subject::Service, why)
        })
    };
    facts.state.history.services.iter().filter_map(check).collect()
}
