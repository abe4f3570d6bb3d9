//! The built-in rules: the defaults, and those that `actions` adds.
//!
//! A problem is reported by the most specific rule. A more general rule only sustains an alert that already fires.

use std::collections::BTreeMap;

use super::instances::{Instance, Violation};
use super::settings::{Actions, DefaultRules, FailureAction, WarningAction};
use crate::activity::counts::Service;
use crate::activity::history::History;
use crate::event::{DAY, Nanos, nanos};
use crate::health::EnginePoll;
use crate::health::containers::Container;
use crate::health::thresholds::{
    Blind, CoverageLost, CrashLoop, Down, LogDisk, NotAnswering, Silent, Slower, ToolFailing,
};
use crate::health::wording::time_of_day;
use crate::telemetry::read_counters::GapCause;

mod deployments;
mod host;
mod tools;

const CRITICAL: &str = "critical";
const WARNING: &str = "warning";

/// A built-in rule with its thresholds.
#[derive(Clone, Copy, Debug)]
pub(super) enum DefaultRule {
    CrashLoop(CrashLoop),
    Down(Down),
    NotAnswering(NotAnswering),
    ToolFailing(ToolFailing),
    Slower(Slower),
    Silent(Silent),
    LogDisk(LogDisk),
    CoverageLost(CoverageLost),
    Blind(Blind),
    HealthCritical,
    HealthWarning,
    RestartsExhausted,
}

/// The input of the built-in rules.
pub(super) struct Facts<'a> {
    /// The evaluation time, on the rule's clock.
    pub now: Nanos,
    pub rules: &'a [DefaultRule],
    pub history: &'a History,
    pub engines: &'a [EnginePoll],
    /// The observed containers, by name.
    pub containers: BTreeMap<&'a str, Container<'a>>,
    /// The entries of `deployments`.
    pub targets: &'a [String],
    pub sink_errors: &'a BTreeMap<String, String>,
    pub gaps: &'a BTreeMap<GapCause, (Nanos, String)>,
    /// Whether reading the logs lags.
    pub is_lagging: bool,
}

impl DefaultRule {
    pub fn enabled(defaults: Option<DefaultRules>, actions: Option<Actions>) -> Vec<DefaultRule> {
        let defaults = defaults.into_iter().flat_map(|all| {
            [
                all.crash_loop.get().map(Self::CrashLoop),
                all.down.get().map(Self::Down),
                all.not_answering.get().map(Self::NotAnswering),
                all.tool_failing.get().map(Self::ToolFailing),
                all.slower.get().map(Self::Slower),
                all.silent.get().map(Self::Silent),
                all.log_disk.get().map(Self::LogDisk),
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
            Self::CrashLoop(_) => "crash_loop",
            Self::Down(_) => "down",
            Self::NotAnswering(_) => "not_answering",
            Self::ToolFailing(_) => "tool_failing",
            Self::Slower(_) => "slower",
            Self::Silent(_) => "silent",
            Self::LogDisk(_) => "log_disk",
            Self::CoverageLost(_) => "coverage_lost",
            Self::Blind(_) => "mcpp_blind",
            Self::HealthCritical => "health_critical",
            Self::HealthWarning => "health_warning",
            Self::RestartsExhausted => "restarts_exhausted",
        }
    }

    pub fn uses_log_clock(self) -> bool {
        matches!(self, Self::ToolFailing(_) | Self::Slower(_) | Self::Silent(_))
    }

    /// The time window that must be observed before an alert can resolve.
    pub fn window(self) -> Nanos {
        match self {
            Self::CrashLoop(CrashLoop { within, .. })
            | Self::ToolFailing(ToolFailing { within, .. })
            | Self::Slower(Slower { within, .. }) => nanos(within.0),
            _ => 0,
        }
    }

    pub fn evaluate(self, facts: &Facts<'_>) -> Vec<Violation> {
        match self {
            Self::ToolFailing(limits) => tools::failing(limits, facts),
            Self::Slower(limits) => tools::slower(limits, facts),
            Self::Silent(limits) => tools::silent(limits, facts),
            Self::CoverageLost(limits) => tools::coverage_lost(limits, facts),
            Self::LogDisk(limits) => host::log_disk(limits, facts),
            Self::Blind(limits) => host::blind(limits, facts),
            _ => deployments::evaluate(self, facts),
        }
    }

    /// The first line of the message about a resolved alert, unless its annotation `resolved` has it.
    pub fn resolution(self, instance: &Instance, facts: &Facts<'_>) -> Option<String> {
        match self {
            Self::ToolFailing(_) => tools::failing_resolution(instance, facts),
            Self::Silent(_) => tools::silent_resolution(instance, facts),
            Self::Slower(_) | Self::CoverageLost(_) | Self::LogDisk(_) | Self::Blind(_) => None,
            _ => deployments::resolution(self, instance, facts),
        }
    }
}

impl Facts<'_> {
    /// Describes a redeployment in the last day: `redeployed 03:01, 1.8 → 1.9.`
    fn redeployment(&self, service: &Service) -> Option<String> {
        let release = self.history.services.get(service)?.release.as_ref()?;
        let old = release.previous_image.as_ref().filter(|_| self.now - release.created < DAY)?;
        let change = match (old.rsplit_once(':'), release.image.rsplit_once(':')) {
            _ if *old == release.image => String::new(),
            (Some((name, from)), Some((other, to))) if name == other => format!(", {from} → {to}"),
            _ => format!(", {old} → {}", release.image),
        };
        Some(format!("redeployed {}{change}.", time_of_day(release.created)))
    }
}
