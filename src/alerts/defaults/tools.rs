//! The default rules about tool calls.

use super::{CRITICAL, Facts, WARNING};
use crate::activity::causes::top_causes;
use crate::activity::counts::{Durations, Merge as _, Service, ToolCounts};
use crate::activity::history::{ServiceHistory, ToolHistory};
use crate::activity::periods::WEEK;
use crate::alerts::instances::{Instance, Violation};
use crate::event::{DAY, Nanos, nanos};
use crate::health::thresholds::{CoverageLost, Silent, Slower, ToolFailing};
use crate::health::wording::{argument, count, logs_command, past_time, span, time_of_day};
use crate::output::human::duration;

/// Prefixes a text with the service, which a plain log file does not have.
fn about(service: &Service, text: &str) -> String {
    if service.name.is_empty() { text.to_owned() } else { format!("{}: {text}", service.name) }
}

fn tool_name(tool: &str) -> &str {
    if tool.is_empty() { "a tool" } else { tool }
}

fn violation(service: &Service, severity: &str, problem: &str, since: Nanos, facts: &Facts<'_>) -> Violation {
    let found = Violation::new(service.to_labels(), severity, about(service, problem));
    found
        .annotate("before", facts.redeployment(service).unwrap_or_default())
        .annotate("see", logs_command(&service.name, since, facts.now) + " --tools")
}

/// Sums the failures, and the calls that were not the caller's mistake.
fn failures_and_calls<'a>(windows: impl Iterator<Item = &'a ToolCounts>) -> (u64, u64) {
    let (failures, calls, rejected) =
        windows.fold((0, 0, 0), |sum, one| (sum.0 + one.failures, sum.1 + one.calls, sum.2 + one.rejected));
    (failures, u64::saturating_sub(calls, rejected))
}

pub(super) fn failing(limits: ToolFailing, facts: &Facts<'_>) -> Vec<Violation> {
    let start = facts.now - nanos(limits.within.0);
    let mut all = Vec::new();
    for (service, history) in &facts.history.services {
        let (suspects, others): (Vec<_>, Vec<_>) =
            history.tools.iter().partition(|(_, tool)| tool.last_failure > start);
        let named = others.iter().filter(|(name, _)| !name.is_empty());
        let other_success = named.map(|(_, tool)| tool.last_success).max();
        for (name, tool) in &suspects {
            let (failures, calls) = failures_and_calls(tool.after(start));
            if failures < limits.failures || failures as f64 * 100.0 <= limits.percent * calls as f64 {
                continue;
            }
            let found = describe_failures(service, name, tool, start, facts);
            let others_work = suspects.len() == 1 && other_success >= found.since;
            let before = [facts.redeployment(service), others_work.then(|| "Other tools work.".to_owned())];
            all.push(found.annotate("before", before.into_iter().flatten().collect::<Vec<_>>().join(" ")));
        }
    }
    all
}

fn describe_failures(
    service: &Service,
    name: &str,
    tool: &ToolHistory,
    start: Nanos,
    facts: &Facts<'_>,
) -> Violation {
    let windows = tool.after(start).skip_while(|window| window.failures == 0);
    let since = windows.clone().find_map(|window| window.first_failure).unwrap_or(start);
    let (failures, calls) = failures_and_calls(windows.clone());
    let causes = windows.flat_map(|window| window.causes.values());
    let mut description = top_causes(causes.map(|cause| (cause.latest.1.as_str(), cause.count)));
    let share = if tool.after(start).all(|window| window.calls == 0) {
        description += "\nIts log shows failures but not calls, so their share is unknown.";
        count(failures, "time")
    } else {
        format!("{failures} of {}", calls.max(failures))
    };
    let problem = format!("{} fails, {share} since {}", tool_name(name), time_of_day(since));
    let found = violation(service, CRITICAL, &problem, since, facts).label("tool", name);
    Violation {
        since: Some(since),
        baseline: tool.total_failures.saturating_sub(failures),
        ..found.annotate("description", description.trim_start().to_owned())
    }
}

pub(super) fn failing_resolution(instance: &Instance, facts: &Facts<'_>) -> Option<String> {
    let service = Service::from_labels(&instance.alert.labels);
    let name = instance.alert.labels.get("tool").map_or("", String::as_str);
    let tool = facts.history.services.get(&service)?.tools.get(name)?;
    let outcome = match tool.last_success >= tool.last_failure {
        true => "works again".to_owned(),
        false => format!("has not failed since {}", past_time(tool.last_failure, facts.now)),
    };
    let time = span(tool.last_failure - instance.alert.starts_at);
    let calls = count(tool.total_failures.saturating_sub(instance.baseline), "call");
    Some(about(&service, &format!("{} {outcome}. Failed for {time}, {calls}.", tool_name(name))))
}

/// The 95th percentile in seconds, if there are enough calls.
fn p95<'a>(parts: impl Iterator<Item = &'a Durations>, min_calls: u64) -> Option<f64> {
    let mut all = Durations::default();
    parts.for_each(|part| all.merge(part.clone()));
    all.quantile(0.95).filter(|_| all.count() >= min_calls)
}

pub(super) fn slower(limits: Slower, facts: &Facts<'_>) -> Vec<Violation> {
    let (start, tolerated) = (facts.now - nanos(limits.within.0), limits.p95.0.as_secs_f64());
    let check = |service: &Service, name: &str, tool: &ToolHistory| {
        let recent = tool.after(start).map(|window| &window.durations);
        // Merging is costly, and the whole cannot be slower than its slowest part.
        recent.clone().find(|part| part.quantile(0.95) > Some(tolerated))?;
        let usual = p95(tool.days.range(..=start).map(|(_, day)| day), limits.calls)?;
        let current = p95(recent, limits.calls).filter(|p95| *p95 > tolerated.max(limits.factor * usual))?;
        let [current, usual] = [current, usual].map(|seconds| duration((seconds * 1e9) as i64));
        let problem = format!("{} is slower, p95 {current} against {usual} the week before", tool_name(name));
        Some(violation(service, WARNING, &problem, start, facts).label("tool", name))
    };
    let services = facts.history.services.iter();
    let tools = services.flat_map(|(service, history)| history.tools.iter().map(move |tool| (service, tool)));
    tools.filter_map(|(service, (name, tool))| check(service, name, tool)).collect()
}

pub(super) fn silent(limits: Silent, facts: &Facts<'_>) -> Vec<Violation> {
    let (now, within) = (facts.now, nanos(limits.within.0));
    let check = |(service, history): (&Service, &ServiceHistory)| {
        if !(within..DAY + within).contains(&(now - history.last_call)) {
            return None;
        }
        let usual: u64 =
            history.calls.range(now - DAY - within + 1..=now - DAY).map(|(_, calls)| calls).sum();
        let has_other_cause = history.release.as_ref().is_some_and(|release| {
            let runs =
                facts.containers.values().any(|one| one.record.service == *service && one.is_running());
            !runs || release.missing[0] && release.requests() >= limits.calls
        });
        let since = past_time(history.last_call, now);
        let problem = format!("no calls since {since}; yesterday it had {usual} in these {}", span(within));
        Some(Violation {
            since: Some(history.last_call),
            only_sustains: usual < limits.calls || has_other_cause || facts.is_lagging,
            ..violation(service, WARNING, &problem, history.last_call, facts)
        })
    };
    facts.history.services.iter().filter_map(check).collect()
}

pub(super) fn silent_resolution(instance: &Instance, facts: &Facts<'_>) -> Option<String> {
    let service = Service::from_labels(&instance.alert.labels);
    let text = match facts.history.services.get(&service)?.last_call - instance.alert.starts_at {
        ..=0 => "has had no calls for a day, so none are expected.".to_owned(),
        pause => format!("has calls again after {}.", span(pause)),
    };
    Some(about(&service, &text))
}

pub(super) fn coverage_lost(limits: CoverageLost, facts: &Facts<'_>) -> Vec<Violation> {
    let check = |(service, history): (&Service, &ServiceHistory)| {
        let release = history.release.as_ref().filter(|release| facts.now - release.created < WEEK)?;
        let signals = match release.missing {
            [true, _] => "tool calls",
            [false, true] => "call durations",
            [false, false] => return None,
        };
        facts.containers.get(release.deployment.as_str())?;
        let problem = format!("its log has shown no {signals} since the redeployment");
        let description = "It has traffic, so its log level or format has probably changed.";
        let see = format!("mcpp doctor {}", argument(&release.deployment).unwrap_or_default());
        let is_early = facts.now - release.created < nanos(limits.after.0);
        Some(Violation {
            since: Some(release.created),
            only_sustains: is_early || release.requests() < limits.requests,
            ..violation(service, WARNING, &problem, release.created, facts)
                .annotate("description", description.to_owned())
                .annotate("see", see)
        })
    };
    facts.history.services.iter().filter_map(check).collect()
}
