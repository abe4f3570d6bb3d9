//! The built-in rules about single containers.

use super::{CRITICAL, DefaultRule, Facts, WARNING};
use crate::activity::causes::top_causes;
use crate::alerts::alert::Labels;
use crate::alerts::instances::{Instance, Violation};
use crate::event::{MINUTE, nanos};
use crate::health::EnginePoll;
use crate::health::containers::{Container, ExitCause};
use crate::health::thresholds::{CrashLoop, Down, NotAnswering};
use crate::health::wording::{argument, count, logs_command, past_time, span};
use crate::platform::health::HealthLevel;
use crate::platform::select::Selection;

pub(super) fn evaluate(rule: DefaultRule, facts: &Facts<'_>) -> Vec<Violation> {
    let mut all: Vec<_> = facts.containers.values().filter_map(|one| check(rule, one, facts)).collect();
    if matches!(rule, DefaultRule::HealthCritical) {
        all.extend(facts.targets.iter().filter_map(|target| missing(target, facts)));
    }
    all
}

fn check(rule: DefaultRule, container: &Container<'_>, facts: &Facts<'_>) -> Option<Violation> {
    let mut violation = match rule {
        DefaultRule::RestartsExhausted => return restarts_exhausted(container, facts),
        DefaultRule::CrashLoop(limits) => crash_loop(limits, container, facts),
        DefaultRule::Down(limits) => down(limits, container, facts),
        DefaultRule::NotAnswering(limits) => not_answering(limits, container, facts),
        DefaultRule::HealthCritical => health_critical(container, facts),
        DefaultRule::HealthWarning => health_warning(container, facts),
        _ => None,
    }?;
    violation.only_sustains |= container.record.budget.is_exhausted;
    Some(violation)
}

/// Whether one of the selected rules is enabled and applies to the container.
fn is_reported_by(selected: fn(&DefaultRule) -> bool, container: &Container<'_>, facts: &Facts<'_>) -> bool {
    facts.rules.iter().any(|rule| selected(rule) && check(*rule, container, facts).is_some())
}

fn violation(container: &Container<'_>, severity: &str, problem: &str, facts: &Facts<'_>) -> Violation {
    let (name, service) = (&container.record.name, &container.record.service);
    let ended = container.details.finished.filter(|_| !container.is_running());
    Violation::new(service.to_labels(), severity, format!("{name}: {problem}"))
        .label("deployment", name)
        .annotate("before", facts.redeployment(service).unwrap_or_default())
        .annotate("see", logs_command(name, ended.unwrap_or(facts.now), facts.now) + " --events")
}

/// The last error before each of the latest `exits`, grouped.
fn exit_causes(container: &Container<'_>, exits: u32) -> String {
    let all = &container.record.exits;
    let latest = all.values().skip(all.len().saturating_sub(exits as usize));
    top_causes(latest.flatten().map(|line| (line.text.as_str(), 1)))
}

fn crash_loop(limits: CrashLoop, container: &Container<'_>, facts: &Facts<'_>) -> Option<Violation> {
    let restarts = container.recent_restarts();
    if restarts < limits.restarts || !container.status.deployment.state.is_active() {
        return None;
    }
    let times = count(restarts.into(), "restart");
    let mut problem = format!("crash loop, {times} in {}", span(nanos(limits.within.0)));
    if container.details.out_of_memory || container.status.events.out_of_memory.is_some() {
        problem += ", out of memory";
    }
    let found = violation(container, CRITICAL, &problem, facts);
    let only_sustains = restarts.saturating_sub(container.record.budget.used) < limits.restarts;
    Some(Violation { only_sustains, ..found.annotate("description", exit_causes(container, restarts)) })
}

fn down(limits: Down, container: &Container<'_>, facts: &Facts<'_>) -> Option<Violation> {
    if !container.is_down() {
        return None;
    }
    let since = container.details.finished.or(container.status.deployment.created);
    let problem =
        format!("down since {}, {}", past_time(since.unwrap_or(facts.now), facts.now), container.reasons());
    let description = match container.record.exit_cause {
        ExitCause::Unknown => "The engine's events do not show whether it was stopped by request.".to_owned(),
        _ => exit_causes(container, 1),
    };
    Some(Violation {
        since,
        pending_for: nanos(limits.pending_for.0),
        only_sustains: is_reported_by(|rule| matches!(rule, DefaultRule::CrashLoop(_)), container, facts),
        ..violation(container, CRITICAL, &problem, facts).annotate("description", description)
    })
}

fn not_answering(limits: NotAnswering, container: &Container<'_>, facts: &Facts<'_>) -> Option<Violation> {
    if !container.is_running() || container.status.unresponsive_since.is_none() {
        return None;
    }
    let problem = format!("runs but does not answer, {} failed", count(limits.probes.into(), "probe"));
    let see = argument(&container.record.name).map(|name| format!("mcpp tools {name}"));
    let found = violation(container, CRITICAL, &problem, facts).annotate("see", see.unwrap_or_default());
    let is_stopping = container.record.exit_cause == ExitCause::Requested;
    Some(Violation { only_sustains: container.may_be_busy() || is_stopping, ..found })
}

fn health_critical(container: &Container<'_>, facts: &Facts<'_>) -> Option<Violation> {
    if !container.is_in_use() {
        return None;
    }
    if container.is_stopped_by_request() {
        return Some(violation(container, WARNING, "stopped by request", facts));
    }
    if container.status.health.level != HealthLevel::Critical && !container.is_unconfirmed() {
        return None;
    }
    let is_specific = |rule: &DefaultRule| {
        matches!(rule, DefaultRule::CrashLoop(_) | DefaultRule::Down(_) | DefaultRule::NotAnswering(_))
    };
    let only_sustains = container.is_unconfirmed() || is_reported_by(is_specific, container, facts);
    Some(Violation { only_sustains, ..violation(container, CRITICAL, &container.reasons(), facts) })
}

fn health_warning(container: &Container<'_>, facts: &Facts<'_>) -> Option<Violation> {
    let level = container.status.health.level;
    (level >= HealthLevel::Warning && !container.is_stopped_by_request()).then(|| Violation {
        // A start is briefly busy.
        pending_for: if container.recent_restarts() > 0 { 0 } else { MINUTE },
        only_sustains: level == HealthLevel::Critical || container.is_unconfirmed(),
        ..violation(container, WARNING, &container.reasons(), facts)
            .annotate("description", exit_causes(container, container.recent_restarts()))
    })
}

fn restarts_exhausted(container: &Container<'_>, facts: &Facts<'_>) -> Option<Violation> {
    let (budget, is_failing) = (&container.record.budget, container.needs_restart());
    if !budget.is_exhausted || !is_failing && !container.is_unconfirmed() {
        return None;
    }
    let problem = format!("gave up after {}, {}", count(budget.used.into(), "restart"), container.reasons());
    let causes = exit_causes(container, budget.used + u32::from(!container.is_running()));
    let found = violation(container, CRITICAL, &problem, facts).annotate("description", causes);
    Some(Violation { only_sustains: !is_failing, ..found })
}

/// Reports an entry of `deployments` that matches no container.
fn missing(target: &str, facts: &Facts<'_>) -> Option<Violation> {
    let matcher = Selection { targets: vec![target.to_owned()], ..Selection::default() }.to_matcher();
    if facts.engines.iter().flat_map(|poll| &poll.statuses).any(|one| matcher.matches(&one.deployment)) {
        return None;
    }
    let found = Violation::new(Labels::new(), CRITICAL, format!("{target}: no such deployment"));
    Some(Violation {
        // A redeployment removes the container briefly.
        pending_for: 2 * MINUTE,
        only_sustains: facts.engines.is_empty() || !facts.engines.iter().all(EnginePoll::has_succeeded),
        ..found
            .label("target", target)
            .annotate("see", "mcpp list".to_owned())
            .annotate("resolved", format!("{target}: is deployed."))
    })
}

pub(super) fn resolution(rule: DefaultRule, instance: &Instance, facts: &Facts<'_>) -> Option<String> {
    let name = instance.alert.labels.get("deployment")?;
    let outcome = match (facts.containers.get(name.as_str()), rule) {
        (None, _) => "was removed",
        (Some(container), _) if container.is_stopped_by_request() => "was stopped by request",
        (Some(container), _) if !container.is_running() => "has stopped running",
        (_, DefaultRule::CrashLoop(_)) => "has stopped restarting",
        (_, DefaultRule::NotAnswering(_)) => "answers again",
        (_, DefaultRule::HealthCritical | DefaultRule::HealthWarning) => "has recovered",
        _ => "runs again",
    };
    Some(format!("{name}: {outcome} after {}.", span(facts.now - instance.alert.starts_at)))
}
