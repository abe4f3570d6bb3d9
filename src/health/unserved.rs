//! Finds the tools and servers that serve no client, although few or none of their calls count as failures.
//!
//! * A tool that has worked and then rejects every call is broken, even if its errors blame the caller.
//! * A tool does not answer if clients wait for it, in open calls or in calls that time out one after another.
//! * A server refuses its clients if its proxy says so, and no call succeeds.

use std::collections::BTreeMap;

use super::finding::about_tool;
use super::phrases::past_time;
use super::thresholds::ToolFailing;
use super::{Facts, Finding, Rule, Severity, Subject};
use crate::activity::counts::{Durations, MAX_OPEN_STARTS, Merge as _, OpenCalls, Refusals, Service};
use crate::activity::history::{ErrorStreak, ServiceHistory, ToolHistory};
use crate::event::{DAY, ErrorClass, MINUTE, Nanos, SECOND, nanos};
use crate::text::human::time_span;
use crate::wording::count;

/// A client corrects its own mistake within this time.
const CORRECTION_TIME: Nanos = MINUTE;

/// A call that ends this soon after another has started says nothing about that one. Times are the ends of windows.
const OVERLAP: Nanos = 30 * SECOND;

/// The errors of a tool since its latest success, unless they have paused.
fn recent_errors(tool: &ToolHistory, limits: ToolFailing, now: Nanos) -> Option<ErrorStreak> {
    tool.errors_in_a_row.filter(|streak| now - streak.until < nanos(limits.within.0))
}

/// Reports a tool that has worked, and has since rejected twice the failures that start an outage.
pub(super) fn rejecting(
    facts: &Facts<'_>,
    service: &Service,
    name: &str,
    tool: &ToolHistory,
) -> Option<Finding> {
    let limits = facts.settings.limits.tool_failing;
    let streak = recent_errors(tool, limits, facts.now).filter(|_| tool.last_success > 0)?;
    let errors = streak.rejected + streak.failures;
    if errors < limits.failures.saturating_mul(2) || streak.until - streak.since < CORRECTION_TIME {
        return None;
    }
    let (reason, cause) = match streak.rejected_as? {
        ErrorClass::UnknownTool => ("as an unknown tool", "the server has probably lost or renamed it"),
        _ => ("for wrong arguments", "its schema has probably changed"),
    };
    let problem =
        format!("rejects every call {reason}, {errors} since {}", past_time(streak.since, facts.now));
    Some(Finding {
        since: Some(streak.since),
        cause: format!(
            "It worked until {}, so {cause}.",
            past_time(tool.last_success.min(facts.now), facts.now)
        ),
        ..about_tool(Rule::ToolFailing, Severity::Failing, service, name, &problem)
    })
}

/// The open calls of each tool. The log of a container that does not run has no end for them.
pub(super) fn open_calls<'a>(facts: &Facts<'a>) -> BTreeMap<(&'a Service, &'a str), Vec<&'a OpenCalls>> {
    // The pods of a workload share their activity.
    let running = facts
        .containers()
        .filter(|one| one.is_running())
        .filter_map(|one| Some((one.record.id(), one.activity?)));
    let running = BTreeMap::from_iter(running).into_values();
    let unpolled = facts.state.activity.deployments.values().filter(|_| facts.engines.is_empty());
    let mut all = BTreeMap::<_, Vec<_>>::new();
    for own in running.chain(unpolled) {
        for (tool, calls) in own.log.in_flight.iter().flatten() {
            all.entry((&own.service, tool.as_str())).or_default().push(calls);
        }
    }
    all
}

/// The median duration. It includes timeouts, so a known longest success limits it.
fn usual_duration(tool: &ToolHistory) -> Nanos {
    let mut all = Durations::default();
    tool.days.values().for_each(|day| all.merge(day.clone()));
    let median = all.quantile(0.5).map_or(0, |seconds| (seconds * 1e9) as Nanos);
    if tool.longest_success.0 > 0 { median.min(tool.longest_success.0) } else { median }
}

/// Reports a tool that keeps its clients waiting. One slow call may be no fault, so only many are more than a warning.
pub(super) fn unanswered(
    facts: &Facts<'_>,
    service: &Service,
    name: &str,
    tool: Option<&ToolHistory>,
    open: &[&OpenCalls],
) -> Option<Finding> {
    let (limits, now) = (facts.settings.limits.tool_failing, facts.now);
    let (longest, last_success) = tool.map_or((0, 0), |tool| (tool.longest_success.0, tool.last_answer));
    let patience_for = |usual: Nanos| nanos(limits.unanswered_for.0).max(usual.saturating_mul(2));
    // The longest success may be the end of an earlier hang, so it excuses only single calls.
    let patience = patience_for(tool.filter(|_| !open.is_empty()).map_or(0, usual_duration));
    // A relay gives up a call after a day, so an older one has outlived its relay.
    let starts = || open.iter().flat_map(|calls| &calls.starts).copied().filter(|start| now - start < DAY);
    let is_many = starts().filter(|start| now - start >= patience).count() as u64
        >= limits.failures.min(MAX_OPEN_STARTS as u64);
    let waiting_since = starts().filter(|start| last_success - start < OVERLAP).min();
    let failed = tool.and_then(|tool| recent_errors(tool, limits, now)).filter(|streak| streak.waited > 0);
    let waited =
        failed.map_or(0, |streak| streak.waited).saturating_add(waiting_since.map_or(0, |since| now - since));
    let is_repeated = failed.is_some_and(|streak| {
        streak.failures > 1 && streak.waited / streak.failures.cast_signed() > OVERLAP / 2
    });
    let is_stalled =
        waited >= patience.max(patience_for(longest)) && (waiting_since.is_some() || is_repeated);
    if !is_many && !is_stalled {
        return None;
    }
    let oldest = if is_many { starts().min() } else { waiting_since };
    let still_open = oldest.map(|since| {
        let calls = count(open.iter().map(|calls| calls.count).sum(), "call");
        format!("{calls} open for up to {}", time_span(now - since))
    });
    let ended = failed.map(|streak| {
        format!("{} failed after {} in all", count(streak.failures, "call"), time_span(streak.waited))
    });
    let problem =
        format!("does not answer, {}", Vec::from_iter(still_open.into_iter().chain(ended)).join(", "));
    let severity =
        if is_many && now - last_success >= patience { Severity::Failing } else { Severity::Warning };
    let since = oldest.into_iter().chain(failed.map(|streak| streak.since)).min();
    Some(Finding { since, ..about_tool(Rule::ToolFailing, severity, service, name, &problem) })
}

/// Finds the servers whose clients are refused. Without an earlier success, they may all be strangers.
pub fn refusing(facts: &Facts<'_>) -> Vec<Finding> {
    let limits = &facts.settings.limits;
    let check = |(service, history): (&Service, &ServiceHistory)| {
        let mut windows = history.refusals.range(history.last_success + 1..);
        let mut all = Refusals::default();
        windows.clone().for_each(|(_, refusals)| all.merge(*refusals));
        let (since, until) = (*windows.next()?.0, *windows.next_back()?.0);
        let lasts = until - since >= CORRECTION_TIME && facts.now - until < limits.tool_window;
        (lasts && all.count >= limits.tool_failing.failures).then(|| {
            let status = hyper::StatusCode::from_u16(all.status)
                .map_or("an error".to_owned(), |code| code.to_string());
            let (requests, start) = (count(all.count, "request"), past_time(since, facts.now));
            let why = format!("refuses its clients with {status}, {requests} since {start}");
            let severity = if history.last_success > 0 { Severity::Failing } else { Severity::Warning };
            Finding {
                since: Some(since),
                cause: likely_cause(all.status).to_owned(),
                ..Finding::new(Rule::RequestsRefused, severity, service, Subject::Service, why)
            }
        })
    };
    facts.state.history.services.iter().filter_map(check).collect()
}

fn likely_cause(status: u16) -> &'static str {
    match status {
        400 | 404 => "It has probably lost their sessions, as at a restart; reconnect the clients.",
        401 => "Their credentials have probably expired or changed.",
        403 | 421 => "It refuses their credentials, or the host name that they use.",
        429 => "It limits their rate.",
        _ => "",
    }
}
