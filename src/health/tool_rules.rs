//! The rules about tool calls. They add up the deployments of a template and team.

use super::finding::about_tool;
use super::phrases::past_time;
use super::slowdown::Slowdown;
use super::{Facts, Finding, Rule, Severity, Subject, outages, unserved};
use crate::activity::causes::top_causes;
use crate::activity::counts::{Service, ToolCounts};
use crate::activity::history::{ServiceHistory, ToolHistory};
use crate::activity::periods::WEEK;
use crate::event::{DAY, nanos};
use crate::text::human::time_span;
use crate::wording::count;

fn tools<'a>(facts: &Facts<'a>) -> impl Iterator<Item = (&'a Service, &'a String, &'a ToolHistory)> {
    let services = facts.state.history.services.iter();
    services
        .flat_map(|(service, history)| history.tools.iter().map(move |(name, tool)| (service, name, tool)))
}

/// Finds the tools that keep failing, reject every call or do not answer. Each has one finding.
pub fn failing(facts: &Facts<'_>) -> Vec<Finding> {
    let (mut open, mut all) = (unserved::open_calls(facts), Vec::new());
    for (service, name, tool) in tools(facts) {
        let open = open.remove(&(service, name.as_str())).unwrap_or_default();
        let found = outage(facts, service, name, tool)
            .or_else(|| unserved::rejecting(facts, service, name, tool))
            .or_else(|| unserved::unanswered(facts, service, name, Some(tool), &open));
        all.extend(found);
    }
    let new_tools = open.iter();
    all.extend(
        new_tools
            .filter_map(|((service, name), open)| unserved::unanswered(facts, service, name, None, open)),
    );
    all
}

fn outage(facts: &Facts<'_>, service: &Service, name: &str, tool: &ToolHistory) -> Option<Finding> {
    let limits = facts.settings.limits.tool_failing;
    let outage = tool.outage.as_ref().filter(|outage| outages::lasts(outage, limits, facts.now))?;
    let causes = ToolCounts::causes_of(tool.after(outage.new_cause_since.unwrap_or(outage.since) - 1));
    let mut cause = top_causes(causes.map(|(_, cause)| (cause.latest.1.as_str(), cause.count)));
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
        facts.containers().find(|one| one.record.id() == service.id.with_name(&release.deployment))?;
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
