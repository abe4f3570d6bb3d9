//! Decides why a server needs attention, with the thresholds of the default alert rules.
//!
//! An alert waits until a container has been down for a while; a finding does not.

use std::time::Duration;

use super::activity::{ContainerActivity, EngineActivity};
use super::tool_stats::{DurationCounts, ToolStats};
use crate::alerts::config::AlertsConfig;
use crate::event::{Nanos, SECOND};
use crate::fleet::watch::WatchedContainer;
use crate::health::thresholds::{LogDisk, NotAnswering, Slower, ToolFailing};
use crate::output::human::{self, duration};
use crate::platform::EngineProduct;
use crate::platform::deployment::{ContainerState, Details};
use crate::platform::health::{HealthLevel, Thresholds, evaluate, restarts_since};

/// A shorter run has failed to start.
const SHORT_RUN: Nanos = 10 * SECOND;

/// Windows for which a slowdown stays out of the usual durations.
const BASELINE_WINDOWS: i64 = 4;

/// The state of a row, worst first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) enum Severity {
    /// The container engine is unreachable.
    Lost,
    Down,
    Hung,
    Warning,
    Stopped,
    Ok,
}

impl Severity {
    /// The word on display. Upper case asks for attention, with or without colour.
    pub(super) fn label(self) -> &'static str {
        match self {
            Severity::Lost => "LOST",
            Severity::Down => "DOWN",
            Severity::Hung => "HANG",
            Severity::Warning => "WARN",
            Severity::Stopped => "stop",
            Severity::Ok => "ok",
        }
    }
}

/// One reason for a state.
#[derive(Clone, Debug)]
pub(super) struct Finding {
    pub(super) severity: Severity,
    /// Name of the corresponding alert rule.
    pub(super) rule: &'static str,
    pub(super) tool: Option<String>,
    /// Its start, if the data shows it.
    pub(super) since: Option<Nanos>,
    pub(super) why: String,
}

impl Finding {
    pub(super) fn new(severity: Severity, rule: &'static str, since: Option<Nanos>, why: String) -> Finding {
        Finding { severity, rule, tool: None, since, why }
    }
}

pub(super) fn nanos(time: Duration) -> Nanos {
    Nanos::try_from(time.as_nanos()).unwrap_or(Nanos::MAX)
}

/// How long a started server may take to answer.
pub(super) fn start_period() -> Nanos {
    nanos(NotAnswering::default().start_period.0)
}

/// Reports a file system of logs that is `percent` full.
pub(super) fn full_disk(percent: f64) -> Option<Finding> {
    let why = format!("the disk of the logs is {percent:.0} % full");
    (percent > LogDisk::default().percent).then(|| Finding::new(Severity::Warning, "log_disk", None, why))
}

fn with_cause(text: String, cause: Option<&str>) -> String {
    match cause {
        None | Some("") => text,
        Some(cause) => format!("{text}: {cause}"),
    }
}

fn tool_finding(rule: &'static str, tool: &str, since: Option<Nanos>, problem: &str) -> Finding {
    let why = format!("{} {problem}", if tool.is_empty() { "a tool" } else { tool });
    Finding { tool: Some(tool.to_owned()), ..Finding::new(Severity::Warning, rule, since, why) }
}

/// The data about one server.
pub(super) struct ServerFacts<'a> {
    pub(super) container: &'a WatchedContainer,
    pub(super) config: &'a AlertsConfig,
    pub(super) activity: &'a ContainerActivity,
    pub(super) engine: &'a EngineActivity,
    pub(super) product: Option<EngineProduct>,
    /// Size of its log file, if that is readable.
    pub(super) log_bytes: Option<u64>,
    pub(super) now: Nanos,
}

impl ServerFacts<'_> {
    /// All findings, worst first.
    pub(super) fn findings(&self) -> Vec<Finding> {
        if self.is_stopped_by_hand() {
            return vec![Finding::new(
                Severity::Stopped,
                "down",
                self.exited(),
                "stopped by hand".to_owned(),
            )];
        }
        let mut all = Vec::from_iter(self.hang());
        if self.container.deployment.state == ContainerState::Running {
            let tools = || self.activity.tools.iter();
            all.extend(tools().filter_map(|(name, stats)| self.failing(name, stats)));
            all.extend(tools().filter_map(|(name, stats)| self.slower(name, stats)));
        }
        all.extend(self.crash_loop().or_else(|| self.health()));
        all.extend(self.large_log());
        all.sort_by_key(|finding| finding.severity);
        all
    }

    fn details(&self) -> Option<&Details> {
        self.container.deployment.details.as_deref()
    }

    fn exited(&self) -> Option<Nanos> {
        self.details()?.finished
    }

    fn exit_cause(&self) -> Option<&str> {
        // SIGKILL and SIGTERM come from outside, so the log does not explain them.
        let was_killed = matches!(self.container.deployment.exit_code, Some(137 | 143));
        self.activity.exit_cause(self.exited()?).filter(|_| !was_killed)
    }

    fn is_stopped_by_hand(&self) -> bool {
        let one = &self.container.deployment;
        // Docker soon forgets events, but under such a policy it restarts after every other exit.
        let is_implied = one.should_run && self.product == Some(EngineProduct::Docker);
        one.state == ContainerState::Exited
            && self.details().is_none_or(|details| details.error.is_none())
            && (self.container.is_stop_requested() || is_implied)
    }

    /// The engine's restart count, if the latest run failed at once. This reveals a loop whose events have expired.
    fn restarts_if_failing_at_start(&self) -> u64 {
        let is_restarting = self.container.deployment.state == ContainerState::Restarting;
        let count = |run: &Details| {
            let lasted = run.finished?.saturating_sub(run.started?);
            run.restarts.filter(|_| is_restarting && lasted < SHORT_RUN)
        };
        self.details().and_then(count).unwrap_or(0)
    }

    fn crash_loop(&self) -> Option<Finding> {
        let (one, events, limits) =
            (&self.container.deployment, &self.container.events, self.config.thresholds());
        let start = self.now - limits.restart_window;
        let restarts = restarts_since(&self.container.health_inputs(self.now), start);
        let total = self.restarts_if_failing_at_start().max(u64::from(restarts));
        if total < u64::from(limits.restarts) || !one.state.is_active() {
            return None;
        }
        let series =
            events.restarts.chunk_by(|a, b| b - a <= limits.restart_window).next_back().unwrap_or_default();
        let since = one.created.filter(|time| *time >= start && series.len() < restarts as usize);
        let since = since.or(series.first().copied()).or(self.exited());
        let is_oom = events.out_of_memory >= Some(start)
            || self.details().is_some_and(|details| details.out_of_memory);
        let cause = if is_oom { Some("out of memory") } else { self.exit_cause() };
        let why = with_cause(format!("crash loop, {}×", total.max(series.len() as u64)), cause);
        Some(Finding::new(Severity::Down, "crash_loop", since, why))
    }

    fn hang(&self) -> Option<Finding> {
        let (liveness, started) = (&self.container.run.liveness, self.container.deployment.running_since()?);
        let is_starting = !liveness.has_answered && self.now < started.saturating_add(start_period());
        let since = liveness.unresponsive_since.filter(|_| !is_starting)?;
        let why = format!("runs, but {} probes got no answer", self.config.thresholds().probes);
        Some(Finding::new(Severity::Hung, "not_answering", Some(since), why))
    }

    /// The reasons that `mcpp status` gives, except for probes and tool calls.
    fn health(&self) -> Option<Finding> {
        let inputs = self.container.health_inputs(self.now);
        // With many containers, the latest usage sample can be older than the window.
        let limits = Thresholds { sustained: Nanos::MAX, ..self.config.thresholds() };
        let (health, state) = (evaluate(&inputs, &limits), &self.container.deployment.state);
        let (severity, rule) = match health.level {
            HealthLevel::Healthy => return None,
            HealthLevel::Unknown => (Severity::Stopped, "down"),
            HealthLevel::Warning => (Severity::Warning, "health_warning"),
            HealthLevel::Critical if state.is_active() => (Severity::Down, "health_critical"),
            HealthLevel::Critical => (Severity::Down, "down"),
        };
        let since =
            self.exited().filter(|time| !state.is_active() || *time >= self.now - limits.restart_window);
        let has_crashed = severity != Severity::Stopped
            && matches!(state, ContainerState::Exited | ContainerState::Restarting);
        let cause = self.details().and_then(|details| details.error.as_deref()).or_else(|| self.exit_cause());
        Some(Finding::new(
            severity,
            rule,
            since,
            with_cause(health.reasons.join("; "), cause.filter(|_| has_crashed)),
        ))
    }

    fn failing(&self, tool: &str, stats: &ToolStats) -> Option<Finding> {
        let limits = ToolFailing::default();
        let window = nanos(limits.within.0);
        let (_, reason) = stats.last_error.as_ref()?;
        let counts = stats.counts(self.now - window);
        if counts.failures < limits.failures || !counts.fails_over(limits.percent) {
            return None;
        }
        let problem = match counts.calls {
            0 => format!("fails, {}× (calls not logged)", counts.failures),
            _ => format!("fails, {} of {}", counts.failures, counts.accepted().max(counts.failures)),
        };
        let since = stats.failing_since(limits.percent, window);
        Some(tool_finding("tool_failing", tool, since, &with_cause(problem, Some(reason))))
    }

    fn slower(&self, tool: &str, stats: &ToolStats) -> Option<Finding> {
        let limits = Slower::default();
        let (start, tolerated) = (self.now - nanos(limits.within.0), nanos(limits.p95.0));
        // This check is much cheaper than merging, and rules out most tools.
        stats.slow_since(start, tolerated)?;
        let p95 = |all: DurationCounts| all.percentile(95).filter(|_| all.count() >= limits.calls);
        let current = p95(stats.durations(start))?;
        let p95_before = |end: Nanos| {
            let mut before = DurationCounts::default();
            for stats in self.engine.lineage(self.activity).filter_map(|container| container.tools.get(tool))
            {
                stats.add_durations_before(end, &mut before);
            }
            p95(before)
        };
        // In a short history, a lasting slowdown would soon count as usual, so earlier ends are tried too.
        let ends = (0..BASELINE_WINDOWS).map(|windows| start - windows * nanos(limits.within.0));
        let usual = ends.filter_map(p95_before).min()?;
        let limit = tolerated.max((usual as f64 * limits.factor) as Nanos);
        let problem = format!("p95 {}, usually {}", duration(current), duration(usual));
        (current > limit).then(|| tool_finding("slower", tool, stats.slow_since(start, limit), &problem))
    }

    fn large_log(&self) -> Option<Finding> {
        let bytes = self.log_bytes.filter(|bytes| *bytes > LogDisk::default().log_size.0)?;
        let why = format!("its log has {}; set the log option max-size", human::bytes(bytes));
        Some(Finding::new(Severity::Warning, "log_disk", None, why))
    }
}
