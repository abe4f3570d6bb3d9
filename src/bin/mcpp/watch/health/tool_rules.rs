//! The rules about tool calls. They add up the deployments of a template and team.

use super::finding::about_tool;
use super::open_calls::{self, OverdueCalls};
use super::own_lines::Account;
use super::phrases::past_time;
use super::slowdown::Slowdown;
use super::thresholds::CORRECTION_TIME;
use super::{Facts, Finding, Rule, Severity, Subject, incidents, outages, own_lines};
use mcpp::base::event::{DAY, ErrorClass, nanos};
use mcpp::base::text::human::time_span;
use mcpp::base::wording::count;
use mcpp::mcp::calls::counts::{MAX_OPEN_STARTS, Service, ToolCounts};
use mcpp::mcp::calls::history::{ServiceHistory, ToolHistory};
use mcpp::mcp::calls::periods::WEEK;

fn tools<'a>(facts: &Facts<'a>) -> impl Iterator<Item = (&'a Service, &'a String, &'a ToolHistory)> {
    let services = facts.state.history.services.iter();
    services
        .flat_map(|(service, history)| history.tools.iter().map(move |(name, tool)| (service, name, tool)))
}

/// Finds the tools that keep failing, reject every call or do not answer. Each has one finding, the most severe.
pub fn failing(facts: &Facts<'_>) -> Vec<Finding> {
    let mut overdue = open_calls::overdue(facts);
    let mut all = Vec::new();
    for (service, name, tool) in tools(facts) {
        let calls = overdue.get_mut(service).and_then(|own| own.remove(name.as_str()));
        let found = [
            outage(facts, service, name, tool),
            rejecting(facts, service, name, tool),
            calls.and_then(|calls| unanswered(facts, service, name, tool, &calls)),
        ];
        all.extend(found.into_iter().flatten().min_by_key(|one| one.severity));
    }

    for (service, new_tools) in overdue {
        let no_history = ToolHistory::default();
        all.extend(
            new_tools.iter().filter_map(|(name, calls)| unanswered(facts, service, name, &no_history, calls)),
        );
    }

    for found in own_lines::unrelayed_failures(facts) {
        if !all.iter().any(|known| (&known.service, &known.subject) == (&found.service, &found.subject)) {
            all.push(found);
        }
    }
    incidents::assign(facts, &mut all);
    all
}

/// Reports a tool that has worked, and has since rejected twice the failures that start an outage.
fn rejecting(facts: &Facts<'_>, service: &Service, name: &str, tool: &ToolHistory) -> Option<Finding> {
    let limits = facts.settings.tool_limits(service, Some(name));
    let streak = tool.errors_in_a_row.filter(|streak| facts.now - streak.until < nanos(limits.within.0))?;
    let errors = streak.rejected + streak.failures;
    if tool.last_success == 0
        || errors < limits.failures.saturating_mul(2)
        || streak.until - streak.since < CORRECTION_TIME
    {
        return None;
    }

    let reason = match streak.rejected_as? {
        ErrorClass::UnknownTool => "as an unknown tool",
        _ => "for wrong arguments",
    };
    let problem =
        format!("rejects every call {reason}, {errors} since {}", past_time(streak.since, facts.now));
    let words = tool.last_rejection.iter().filter(|(time, _)| *time > tool.last_success);
    let said = words.map(|(_, text)| (text.as_str(), 1)).collect();
    let mut account = Account::of_failures(facts, service, [name], tool.last_success, said);
    account.text += &format!("\nIt worked until {}.", past_time(tool.last_success.min(facts.now), facts.now));
    let found = about_tool(Rule::ToolFailing, Severity::Failing, service, name, &problem);
    Some(account.explain(Finding { since: Some(streak.since), ..found }))
}

/// Reports a tool with many overdue calls, or with one that takes twice its longest success while no other succeeds.
fn unanswered(
    facts: &Facts<'_>,
    service: &Service,
    name: &str,
    tool: &ToolHistory,
    calls: &OverdueCalls,
) -> Option<Finding> {
    let many = facts.settings.tool_limits(service, Some(name)).failures.min(MAX_OPEN_STARTS as u64);
    let is_many = calls.starts.len() as u64 >= many;
    let is_stalled = |since: &_| facts.now - since >= tool.longest_success.0.saturating_mul(2);
    let since = match is_many {
        true => calls.starts.iter().copied().min(),
        false => calls.started_after(tool.last_answer).min().filter(is_stalled),
    }?;

    let problem = format!(
        "does not answer, {} open for up to {}",
        count(calls.open, "call"),
        time_span(facts.now - since)
    );
    let is_failing = is_many && facts.now - tool.last_answer >= calls.patience;
    let severity = if is_failing { Severity::Failing } else { Severity::Warning };
    Some(Finding { since: Some(since), ..about_tool(Rule::ToolFailing, severity, service, name, &problem) })
}

fn outage(facts: &Facts<'_>, service: &Service, name: &str, tool: &ToolHistory) -> Option<Finding> {
    let limits = facts.settings.tool_limits(service, Some(name));
    let outage = tool.outage.as_ref().filter(|outage| outages::lasts(outage, limits, facts.now))?;
    let start = outage.new_cause_since.unwrap_or(outage.since);
    let causes = ToolCounts::causes_of(tool.after(start - 1));
    let said = causes.map(|(_, cause)| (cause.latest.1.as_str(), cause.count)).collect();
    let mut account = Account::of_failures(facts, service, [name], start, said);
    let (since, before) = outage.start_of_cause();
    let own = tool.total() - before;
    let share = if own.accepted > 0 {
        format!("{} of {}", own.failures, own.calls())
    } else {
        account.text += "\nIts log shows failures but not calls, so their share is unknown.";
        count(own.failures.unsigned_abs(), "time")
    };
    let problem = format!("fails, {share} since {}", past_time(since, facts.now));

    // That a result's words mean a failure is a guess, which wakes nobody.
    let error_texts: u64 = tool.after(start - 1).map(|counts| counts.details.error_texts).sum();
    let failures: u64 = tool.after(start - 1).map(|counts| counts.failures).sum();
    let is_guess =
        10 * error_texts > 9 * failures && !facts.settings.tool_limits(service, Some(name)).is_custom();
    let severity = if outage.urgency.pages() && !is_guess { Severity::Failing } else { Severity::Warning };
    let found = about_tool(Rule::ToolFailing, severity, service, name, &problem);
    Some(account.explain(Finding { since: Some(outage.since), ..found }))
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
            cause: "It has traffic; compare its log level and format with those of the previous version."
                .to_owned(),
            is_marginal: is_early || release.requests() < limits.requests,
            ..Finding::new(Rule::CoverageLost, Severity::Warning, service, Subject::Service, why)
        })
    };
    facts.state.history.services.iter().filter_map(check).collect()
}
