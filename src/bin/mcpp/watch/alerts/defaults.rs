//! The built-in rules: the defaults, and those that `actions` adds. They turn the findings of [`crate::watch::health`] into
//! alerts.
//!
//! A problem is reported by the most specific rule. A more general rule only sustains an alert that already fires.

use std::collections::BTreeMap;

use super::alert::{self, Alert};
use super::instances::{Instance, Violation};
use super::notify::ReceiverFailure;
use super::settings::{Actions, DefaultRules, FailureAction, WarningAction};
use crate::watch::health::containers::Container;
use crate::watch::health::forwarders::{ForwarderLosses, ForwarderPoll};
use crate::watch::health::phrases::{argument, logs_command, time_of_day};
use crate::watch::health::thresholds::{
    Blind, CoverageLost, CrashLoop, Down, NotAnswering, Silent, Slower, ToolFailing,
};
use crate::watch::health::{
    Facts, Finding, Health, Rule, Severity, Subject, conversation_rules, disk_rules, tool_rules,
};
use mcpp::base::event::{DAY, Nanos, nanos};
use mcpp::base::telemetry::account::Fault;
use mcpp::base::telemetry::read_counters::GapCause;
use mcpp::mcp::calls::counts::Service;

mod blind;
mod deployments;
mod tools;

pub(super) use blind::GAP_DURATION;

/// A built-in rule with its thresholds.
#[derive(Clone, Copy, Debug, strum::IntoStaticStr)]
#[strum(serialize_all = "snake_case")]
pub(super) enum DefaultRule {
    CrashLoop(CrashLoop),
    Down(Down),
    NotAnswering(NotAnswering),
    ToolFailing(ToolFailing),
    RequestsRefused,
    StartFailing,
    ToolsChanged,
    Slower(Slower),
    Silent(Silent),
    LogDisk,
    CoverageLost(CoverageLost),
    Blind(Blind),
    /// The part of `Blind` that applies with `defaults: false`.
    ReceiverFailing,
    OutOfMemory,
    ReplicasMissing,
    CanaryFailing,
    /// The part of `HealthCritical` that applies without `actions`.
    HealthCheck,
    HealthCritical,
    HealthWarning,
    RestartsExhausted,
}

/// The input of the built-in rules.
pub(super) struct RuleFacts<'a> {
    /// Its time is that of the rule's clock.
    pub health: Facts<'a>,
    pub rules: &'a [DefaultRule],
    /// The observed containers; empty for the rules on the log clock.
    pub containers: &'a [(Container<'a>, Health)],
    /// The containers that their engine lists, but does not inspect.
    pub uninspected: &'a [(Container<'a>, Health)],
    pub faults: &'a [Fault],
    pub receivers: &'a [ReceiverFailure],
    pub gaps: &'a BTreeMap<GapCause, (Nanos, String)>,
    pub forwarders: &'a ForwarderPoll,
    pub forwarder_losses: &'a ForwarderLosses,
    /// Whether reading the logs lags.
    pub is_lagging: bool,
}

impl DefaultRule {
    pub fn enabled(defaults: Option<DefaultRules>, actions: Option<Actions>) -> Vec<DefaultRule> {
        let defaults = defaults.into_iter().flat_map(|all| {
            [
                all.crash_loop.get().map(Self::CrashLoop),
                all.down.get().map(Self::Down),
                all.out_of_memory.unwrap_or(true).then_some(Self::OutOfMemory),
                // A failing health check has no switch of its own: it is one way of being down.
                (all.down.get().is_some() && actions.is_none()).then_some(Self::HealthCheck),
                all.replicas_missing.unwrap_or(true).then_some(Self::ReplicasMissing),
                all.canary_failing.unwrap_or(true).then_some(Self::CanaryFailing),
                all.not_answering.get().map(Self::NotAnswering),
                all.tool_failing.get().map(Self::ToolFailing),
                all.requests_refused.unwrap_or(true).then_some(Self::RequestsRefused),
                all.start_failing.unwrap_or(true).then_some(Self::StartFailing),
                all.tools_changed.then_some(Self::ToolsChanged),
                all.slower.get().map(Self::Slower),
                all.silent.get().map(Self::Silent),
                all.log_disk.get().map(|_| Self::LogDisk),
                all.coverage_lost.get().map(Self::CoverageLost),
                all.mcpp_blind.get().map(Self::Blind),
            ]
        });
        let actions = actions.into_iter().flat_map(|actions| {
            [
                (actions.on_failure != FailureAction::Ignore).then_some(Self::HealthCritical),
                (actions.on_warning == WarningAction::Alert).then_some(Self::HealthWarning),
                (actions.on_failure == FailureAction::Restart).then_some(Self::RestartsExhausted),
            ]
        });
        defaults.chain(actions).flatten().collect()
    }

    pub fn name(self) -> &'static str {
        match self {
            Self::Blind(_) | Self::ReceiverFailing => "mcpp_blind",
            Self::HealthCheck => "health_critical",
            other => other.into(),
        }
    }

    pub fn uses_log_clock(self) -> bool {
        matches!(
            self,
            Self::ToolFailing(_)
                | Self::RequestsRefused
                | Self::StartFailing
                | Self::ToolsChanged
                | Self::Slower(_)
                | Self::Silent(_)
        )
    }

    /// The time window that must be observed before an alert can resolve.
    pub fn window(self) -> Nanos {
        match self {
            Self::ToolFailing(ToolFailing { within, .. }) | Self::Slower(Slower { within, .. }) => {
                nanos(within.0)
            }
            _ => 0,
        }
    }

    /// Whether an alert may hold although the rule has not found it in the time `observed` since its state was lost.
    pub fn may_still_hold(self, alert: &Alert, observed: Nanos, facts: &Facts<'_>) -> bool {
        let limits = &facts.settings.limits;
        let hang = nanos(limits.not_answering.within.0) + nanos(limits.not_answering.pending_for.0);
        let needed = match self {
            Self::ToolFailing(_) | Self::Slower(_) => self.window(),
            Self::RequestsRefused | Self::StartFailing | Self::ToolsChanged => {
                nanos(limits.tool_failing.within.0)
            }
            Self::CrashLoop(_) | Self::OutOfMemory | Self::HealthWarning | Self::RestartsExhausted => {
                nanos(limits.crash_loop.within.0)
            }
            Self::NotAnswering(_) | Self::HealthCritical => hang,
            Self::Blind(_) | Self::ReceiverFailing => blind::detection_time(alert),
            Self::Down(_)
            | Self::HealthCheck
            | Self::LogDisk
            | Self::ReplicasMissing
            | Self::CanaryFailing => 0,
            // These compare with the lost history, so only a call ends them.
            Self::Silent(_) | Self::CoverageLost(_) => {
                let history = facts.state.history.services.get(&Service::from_labels(&alert.labels));
                if history.is_some_and(|own| own.last_call > 0) { 0 } else { DAY }
            }
        };
        let is_about_exit = matches!(self, Self::Down(_) | Self::HealthCritical | Self::RestartsExhausted);
        observed < needed || is_about_exit && deployments::is_still_down(alert, facts)
    }

    pub fn evaluate(self, facts: &RuleFacts<'_>) -> Vec<Violation> {
        let findings = match self {
            Self::ToolFailing(_) => return tools::failing(facts),
            Self::RequestsRefused => return tools::unserved(facts),
            Self::StartFailing => conversation_rules::start_failing(&facts.health),
            Self::ToolsChanged => conversation_rules::tools_changed(&facts.health),
            Self::Slower(_) => tool_rules::slower(&facts.health),
            Self::Silent(_) => tool_rules::silent(&facts.health),
            Self::CoverageLost(_) => tool_rules::coverage_lost(&facts.health),
            Self::LogDisk => disk_rules::log_disk(&facts.health),
            Self::Blind(limits) => return blind::evaluate(limits, facts),
            Self::ReceiverFailing => return blind::receivers(facts),
            _ => return deployments::evaluate(self, facts),
        };
        findings.iter().map(|finding| facts.to_violation(finding)).collect()
    }

    /// The first line of the message about a resolved alert, unless its annotation `resolved` has it.
    pub fn resolution(self, instance: &Instance, facts: &RuleFacts<'_>) -> Option<String> {
        match self {
            Self::ToolFailing(_) => tools::failing_resolution(instance, facts),
            Self::Silent(_) => tools::silent_resolution(instance, facts),
            Self::RequestsRefused => tools::unserved_resolution(instance, facts),
            Self::StartFailing => tools::start_resolution(instance, facts),
            Self::Slower(_)
            | Self::ToolsChanged
            | Self::CoverageLost(_)
            | Self::LogDisk
            | Self::ReplicasMissing
            | Self::CanaryFailing
            | Self::Blind(_)
            | Self::ReceiverFailing => None,
            _ => deployments::resolution(self, instance, facts),
        }
    }
}

impl RuleFacts<'_> {
    fn to_violation(&self, finding: &Finding) -> Violation {
        let (service, now) = (&finding.service, self.health.now);
        let summary = match &finding.subject {
            Subject::Deployment(name) => format!("{}: {}", service.id.with_name(name), finding.why),
            _ => tools::about(service, &finding.why),
        };
        let logs = |name: &str, flag: &str| {
            // A template is no target within a namespace.
            let is_deployment = !service.is_template || matches!(finding.subject, Subject::Deployment(_));
            let target =
                if is_deployment { service.id.with_name(name).scoped_name() } else { name.to_owned() };
            logs_command(&target, finding.since.unwrap_or(now), now) + flag
        };
        let found = Violation::new(service.to_labels(), finding.severity, summary)
            .annotate("description", finding.cause.clone())
            .annotate("before", self.redeployment(service).unwrap_or_default());
        let found = match &finding.subject {
            Subject::Deployment(name) if finding.rule == Rule::LogDisk => found.label("deployment", name),
            Subject::Deployment(name) => {
                found.label("deployment", name).annotate("see", logs(name, " --events"))
            }
            Subject::Service if finding.rule == Rule::CoverageLost => {
                let release =
                    self.health.state.history.services.get(service).and_then(|own| own.release.as_ref());
                let name = release.and_then(|release| argument(&release.deployment));
                found.annotate("see", format!("mcpp doctor {}", name.unwrap_or_default()))
            }
            Subject::Service if finding.rule == Rule::ToolsChanged => {
                let history = self.health.state.history.services.get(service);
                let latest = history
                    .and_then(|own| own.tool_changes.last())
                    .filter(|(time, _)| Some(*time) > finding.since);
                found
                    .annotate("see", logs(&service.id.name, ""))
                    .annotate(
                        "update",
                        latest
                            .map(|(time, _)| format!("They changed again at {}.", time_of_day(*time)))
                            .unwrap_or_default(),
                    )
                    .annotate("resolved", tools::about(service, "its tools have not changed for an hour."))
            }
            Subject::Service if matches!(finding.rule, Rule::RequestsRefused | Rule::StartFailing) => {
                found.annotate("see", logs(&service.id.name, ""))
            }
            Subject::Tool(_) | Subject::Service => found
                .label("tool", finding.tool().unwrap_or_default())
                .annotate("see", logs(&service.id.name, " --tools")),
            Subject::Disk(mount) => {
                let limits = self.health.settings.limits.log_disk;
                let limit = if finding.severity == Severity::Warning {
                    limits.percent
                } else {
                    limits.critical_percent
                };
                found
                    .label("mountpoint", mount)
                    .annotate("resolved", format!("log disk {mount} is below {limit} % again."))
            }
            Subject::Engine => found,
        };
        let found = match finding.incident.clone() {
            Some(incident) => {
                found.annotate(alert::INCIDENT, incident.id).annotate(alert::TOOLS, incident.tools)
            }
            None => found,
        };
        let only_sustains = finding.is_marginal || finding.rule == Rule::Silent && self.is_lagging;
        Violation { since: finding.since, only_sustains, ..found }
    }

    /// Describes a redeployment in the last day: `redeployed 03:01, 1.8 → 1.9.`
    fn redeployment(&self, service: &Service) -> Option<String> {
        let release = self.health.state.history.services.get(service)?.release.as_ref()?;
        let old = release.previous_image.as_ref().filter(|_| self.health.now - release.created < DAY)?;
        let change = match (old.rsplit_once(':'), release.image.rsplit_once(':')) {
            _ if *old == release.image => String::new(),
            (Some((name, from)), Some((other, to))) if name == other => format!(", {from} → {to}"),
            _ => format!(", {old} → {}", release.image),
        };
        Some(format!("redeployed {}{change}.", time_of_day(release.created)))
    }
}
