//! Decides which findings about containers become alerts.

use super::{DefaultRule, RuleFacts};
use crate::watch::alerts::alert::{Alert, AlertCause, Labels};
use crate::watch::alerts::instances::{Instance, Violation};
use crate::watch::health::containers::{Container, ExitCause, is_successor};
use crate::watch::health::phrases::{argument, past_time};
use crate::watch::health::{EnginePoll, Facts, Finding, Health, HealthLevel, Rule, Severity};
use mcpp::base::event::{DAY, MINUTE, Nanos, nanos};
use mcpp::base::text::human::time_span;
use mcpp::base::wording::count;
use mcpp::containers::deployment::ContainerState;
use mcpp::containers::select::Selection;
use mcpp::mcp::calls::counts::labelled_server;

/// How long a group may lack a replica, because the monitor usually replaces it sooner.
const REPLACEMENT_TIME: Nanos = MINUTE;

pub(super) fn evaluate(rule: DefaultRule, facts: &RuleFacts<'_>) -> Vec<Violation> {
    let checks =
        facts.containers.iter().map(|(container, health)| ContainerCheck { container, health, facts });
    let mut all: Vec<_> = checks.filter_map(|check| check.apply(rule)).collect();
    match rule {
        DefaultRule::NotAnswering(_) => {
            all = all.into_iter().flat_map(Violation::with_other_severity).collect()
        }
        DefaultRule::Down(limits) => all.extend(facts.health.removed_servers().map(|finding| Violation {
            pending_for: nanos(limits.pending_for.0),
            cause: AlertCause::RemovedAfterCrash,
            ..down(&finding, facts)
        })),
        DefaultRule::HealthCritical | DefaultRule::HealthCheck => {
            // A template or a pattern may stand for stdio tools, which have containers only during a call.
            let is_expected = |target: &&String| match facts.health.state.activity.by_name(target) {
                Some(own) => !own.is_stand_in,
                None => matches!(rule, DefaultRule::HealthCritical),
            };
            let targets = facts.health.settings.targets.iter().filter(is_expected);
            all.extend(targets.filter_map(|target| missing(target, facts)));
        }
        _ => {}
    }
    all
}

fn down(finding: &Finding, facts: &RuleFacts<'_>) -> Violation {
    let since = finding.since.map(|since| format!(" since {}", past_time(since, facts.health.now)));
    let why = format!("down{}, {}", since.unwrap_or_default(), finding.why);
    facts.to_violation(&Finding { severity: Severity::Down, why, ..finding.clone() })
}

/// The rules, applied to one container.
struct ContainerCheck<'a> {
    container: &'a Container<'a>,
    health: &'a Health,
    facts: &'a RuleFacts<'a>,
}

impl ContainerCheck<'_> {
    fn apply(&self, rule: DefaultRule) -> Option<Violation> {
        let (container, facts) = (self.container, self.facts);
        let (found, only_sustains) = match rule {
            DefaultRule::RestartsExhausted => return self.restarts_exhausted(),
            DefaultRule::CrashLoop(limits) => {
                let by_monitor = container.record.budget.used;
                let is_own = by_monitor > 0 && container.recent_crashes() < by_monitor + limits.restarts;
                // One longer run must not end the alert about a server that crashes at random.
                let may_return =
                    container.recent_crashes() >= limits.restarts && !container.has_outlasted_crashes();
                let over = self.health.of(Rule::Restarted).filter(|_| may_return);
                let finding =
                    Finding { severity: Severity::Down, ..self.health.of(Rule::CrashLoop).or(over)?.clone() };
                (facts.to_violation(&finding), is_own || over.is_some())
            }
            DefaultRule::Down(limits) => {
                let finding = self.health.of(Rule::Down).or(self.health.of(Rule::Restarting));
                let found = down(finding.filter(|_| container.is_in_use())?, facts);
                (
                    Violation { pending_for: nanos(limits.pending_for.0), ..found },
                    self.is_reported(Rule::CrashLoop),
                )
            }
            DefaultRule::OutOfMemory => {
                (facts.to_violation(self.health.of(Rule::OutOfMemory)?), self.is_reported(Rule::CrashLoop))
            }
            DefaultRule::NotAnswering(_) => {
                let finding = self.health.of(Rule::NotAnswering)?;
                // The start period of a restart must not end the alert.
                let severity = if container.is_in_start_period() { Severity::Hung } else { finding.severity };
                let finding = Finding { severity, ..finding.clone() };
                let see =
                    argument(&container.record.id().scoped_name()).map(|name| format!("mcpp tools {name}"));
                let is_stopping = container.record.exit_cause == ExitCause::Requested;
                let found = facts.to_violation(&finding).annotate("see", see.unwrap_or_default());
                // A balancer without replicas answers 503.
                let is_empty = self.is_reported(Rule::ReplicasMissing)
                    && container.status.group.as_ref().is_some_and(|group| group.serving() == 0);
                (found, container.may_be_busy() || is_stopping || is_empty)
            }
            DefaultRule::HealthCheck => {
                let finding = self.health.of(Rule::HealthCheck)?;
                let is_hung = self.is_reported(Rule::NotAnswering)
                    && container.hang().is_some()
                    && !container.may_be_busy();
                let is_stopping = container.record.exit_cause == ExitCause::Requested;
                let found = facts.to_violation(&Finding { severity: Severity::Down, ..finding.clone() });
                // A pod is not ready after each crash of any of its containers.
                let is_crashing = container.replica().is_some() && self.is_reported(Rule::CrashLoop);
                (found, finding.severity != Severity::Down || is_hung || is_stopping || is_crashing)
            }
            DefaultRule::ReplicasMissing => {
                let found = facts.to_violation(self.health.of(Rule::ReplicasMissing)?);
                let resolved = match container.replica() {
                    Some(_) => format!("{}: all replicas are ready, or none is.", container.record.id()),
                    None => format!(
                        "{}: all live replicas are in rotation, or the group is stopped.",
                        container.record.name
                    ),
                };
                (Violation { pending_for: REPLACEMENT_TIME, ..found.annotate("resolved", resolved) }, false)
            }
            DefaultRule::CanaryFailing => {
                let group = argument(container.status.deployment.group()?).unwrap_or("GROUP");
                let found = facts.to_violation(self.health.of(Rule::CanaryFailing)?);
                let found = found.annotate("see", format!("mcpp promote {group} --dry-run"));
                (found.annotate("resolved", format!("{group}: the canary has ended.")), false)
            }
            DefaultRule::HealthCritical => self.health_critical()?,
            DefaultRule::HealthWarning => self.health_warning()?,
            _ => return None,
        };
        // `restarts_exhausted` covers the failure that it has announced, but not a later exit.
        let has_exited_since =
            container.record.budget.exhausted_at.is_some_and(|time| container.details.finished > Some(time));
        let has_given_up =
            !has_exited_since && self.restarts_exhausted().is_some_and(|found| !found.only_sustains);
        Some(Violation { only_sustains: only_sustains || has_given_up, ..found })
    }

    /// Whether the container has a finding of `rule`, whose default alert is enabled.
    fn is_reported(&self, rule: Rule) -> bool {
        self.health.of(rule).is_some() && self.facts.rules.iter().any(|one| one.name() == rule.alert_name())
    }

    /// A violation about the container as a whole.
    fn summarise(&self, severity: Severity, why: String) -> Violation {
        let worst = self.health.0.first();
        let (rule, cause) = worst.map_or((Rule::Down, String::new()), |one| (one.rule, one.cause.clone()));
        self.facts.to_violation(&Finding { cause, ..self.container.record.finding(rule, severity, why) })
    }

    fn health_critical(&self) -> Option<(Violation, bool)> {
        let container = Some(self.container).filter(|one| one.is_in_use())?;
        if container.may_be_stopped_by_request() {
            return Some((self.summarise(Severity::Halted, self.health.reasons().join("; ")), false));
        }
        let specific = [Rule::CrashLoop, Rule::Down, Rule::NotAnswering];
        // The alert about clients that are not served waits for a minute of failures.
        let is_critical = |one: &Finding| {
            one.severity.level() == HealthLevel::Critical && one.rule != Rule::RequestsRefused
        };
        (self.health.0.iter().any(is_critical) || container.is_unconfirmed()).then(|| {
            let found = self.summarise(Severity::Down, self.health.reasons().join("; "));
            (found, container.is_unconfirmed() || specific.into_iter().any(|rule| self.is_reported(rule)))
        })
    }

    /// Reports the warnings that have no rule of their own.
    fn health_warning(&self) -> Option<(Violation, bool)> {
        let container = Some(self.container).filter(|one| !one.may_be_stopped_by_request())?;
        let has_own_rule = |one: &Finding| {
            matches!(
                one.rule,
                Rule::ToolFailing
                    | Rule::RequestsRefused
                    | Rule::StartFailing
                    | Rule::Slower
                    | Rule::OutOfMemory
            )
        };
        let rest = Health(self.health.0.iter().filter(|one| !has_own_rule(one)).cloned().collect());
        (rest.level() >= HealthLevel::Warning).then(|| {
            // A start is briefly busy.
            let pending_for = if container.recent_restarts() > 0 { 0 } else { MINUTE };
            let found =
                Violation { pending_for, ..self.summarise(Severity::Warning, rest.reasons().join("; ")) };
            (found, rest.level() == HealthLevel::Critical || container.is_unconfirmed())
        })
    }

    fn restarts_exhausted(&self) -> Option<Violation> {
        let (container, record) = (self.container, self.container.record);
        let (used, is_failing) = (record.budget.used, container.needs_restart());
        if !record.budget.is_exhausted || !is_failing && !container.is_unconfirmed() {
            return None;
        }
        let why =
            format!("gave up after {}, {}", count(used.into(), "restart"), self.health.reasons().join("; "));
        let causes = record.exit_causes(used + u32::from(!container.is_running()));
        let found = self.summarise(Severity::Down, why).annotate("description", causes);
        Some(Violation { only_sustains: !is_failing, ..found })
    }
}

/// Reports an entry of `deployments` that matches no container.
fn missing(target: &str, facts: &RuleFacts<'_>) -> Option<Violation> {
    let matcher = Selection { targets: vec![target.to_owned()], ..Selection::default() }.to_matcher();
    let engines = facts.health.engines;
    if engines.iter().flat_map(|poll| &poll.statuses).any(|one| matcher.matches(&one.deployment)) {
        return None;
    }
    let found = Violation::new(Labels::new(), Severity::Down, format!("{target}: no such deployment"));
    Some(Violation {
        // A redeployment removes the container briefly.
        pending_for: 2 * MINUTE,
        only_sustains: engines.is_empty() || !engines.iter().all(EnginePoll::has_succeeded),
        ..found
            .label("target", target)
            .annotate("see", "mcpp list".to_owned())
            .annotate("resolved", format!("{target}: is deployed."))
    })
}

/// Whether the server of an alert has not run again. Without its record it would pass for a leftover, or be unknown.
pub(super) fn is_still_down(alert: &Alert, facts: &Facts<'_>) -> bool {
    let Some(name) = alert.label("deployment") else { return false };
    let id = labelled_server(name, &alert.labels);
    let mut own = facts.containers().filter(|one| one.record.id() == id).peekable();
    if own.peek().is_some() {
        return own.all(|container| !container.is_running() && !container.is_stopped_by_request());
    }
    let template = alert.label("template").unwrap_or(name);
    alert.cause() == AlertCause::RemovedAfterCrash
        && facts.now - alert.starts_at < DAY
        && !facts
            .containers()
            .filter(|one| one.poll.host == id.host)
            .any(|one| is_successor(&one.status.deployment, name, template, alert.starts_at))
}

pub(super) fn resolution(rule: DefaultRule, instance: &Instance, facts: &RuleFacts<'_>) -> Option<String> {
    let name = labelled_server(instance.alert.label("deployment")?, &instance.alert.labels);
    let mut containers = facts.containers.iter().map(|(container, _)| container);
    // A poll may meet a container in the middle of its removal.
    let container = containers
        .find(|one| one.record.id() == name)
        .filter(|one| one.status.deployment.state != ContainerState::Removing);
    let outcome = match (container, rule) {
        (None, _) => "was removed",
        (Some(container), _) if container.is_stopped_by_request() => "was stopped by request",
        (Some(container), _) if !container.is_running() => "has stopped running",
        (_, DefaultRule::CrashLoop(_)) => "has stopped restarting",
        (_, DefaultRule::NotAnswering(_)) => "answers again",
        (_, DefaultRule::Down(_) | DefaultRule::RestartsExhausted) => "runs again",
        _ => "has recovered",
    };
    Some(format!("{name}: {outcome} after {}.", time_span(facts.health.now - instance.alert.starts_at)))
}
