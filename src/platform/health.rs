//! Deployment health, determined by the worst indicator.
//!
//! | health | indicators |
//! |---|---|
//! | `critical` | exited with an error or under the restart policy `always` or `unless-stopped`, out of memory, dead, restarted 3 times in 10 minutes, health check unhealthy, 3 unanswered probes in 2 minutes |
//! | `warning` | over 60 % of its CPU limit or 80 % of its memory limit for a minute; restarted in the last 10 minutes; health check still starting; over 10 % of tool calls failing in 5 minutes |
//! | `healthy` | running, and none of the above |
//! | `unknown` | paused, never started, finished (exit code 0 under another policy), or state not reported |
//!
//! * All figures are configurable in [`Thresholds`].
//! * "For a minute" means in every available sample of the last minute. A one-off check has a single one-second sample.
//! * Restarts are counted from the container engine's events (Docker retains the last 256 in total) and from the
//!   restart count and last restart time. A restart that appears in neither is missed.

use crate::event::{Nanos, SECOND};

use super::deployment::{ContainerState, Deployment, Details, HealthCheck};
use super::recent_events::RecentEvents;
use super::resource_usage::UsageSample;

/// A deployment's health level, from best to worst.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum HealthLevel {
    /// Running without problems.
    Healthy,
    /// Cannot be determined.
    Unknown,
    /// Needs attention.
    Warning,
    /// Down or about to go down.
    Critical,
}

impl HealthLevel {
    /// The name used in output.
    pub fn as_str(self) -> &'static str {
        match self {
            HealthLevel::Healthy => "healthy",
            HealthLevel::Unknown => "unknown",
            HealthLevel::Warning => "warning",
            HealthLevel::Critical => "critical",
        }
    }
}

/// A health level and its reasons.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Health {
    /// The level of the worst finding.
    pub level: HealthLevel,
    /// Descriptions of all findings at that level.
    pub reasons: Vec<String>,
}

/// Health thresholds. Each is a flag of `mcpp status`.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Thresholds {
    /// Percent of the CPU limit.
    pub cpu: f64,
    /// Percent of the memory limit.
    pub memory: f64,
    /// How long usage must stay above the threshold, in ns.
    pub sustained: Nanos,
    /// Number of restarts within the window that counts as critical.
    pub restarts: u32,
    /// The window for restarts, in ns.
    pub restart_window: Nanos,
    /// Percent of tool calls that fail.
    pub tool_errors: f64,
    /// The window for tool calls, in ns.
    pub tool_window: Nanos,
    /// Number of consecutive unanswered probes within the window that counts as critical.
    pub probes: u32,
    /// The window for probes, in ns.
    pub probe_window: Nanos,
}

impl Default for Thresholds {
    fn default() -> Self {
        Thresholds {
            cpu: 60.0,
            memory: 80.0,
            sustained: 60 * SECOND,
            restarts: 3,
            restart_window: 600 * SECOND,
            tool_errors: 10.0,
            tool_window: 300 * SECOND,
            probes: 3,
            probe_window: 120 * SECOND,
        }
    }
}

/// A deployment's logged tool calls within the tool call window.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ToolCalls {
    /// Calls.
    pub calls: u64,
    /// Failed calls.
    pub errors: u64,
    /// Whether the log shows all failures. Otherwise no errors means unknown.
    pub shows_errors: bool,
    /// Number of durations.
    pub timed: u64,
    /// Their sum.
    pub total_duration: Nanos,
    /// The longest one.
    pub max_duration: Nanos,
    /// The number of calls that are still open, and the start of the oldest.
    pub running: Option<(u64, Nanos)>,
}

impl ToolCalls {
    /// Counts without durations.
    pub fn new(calls: u64, errors: u64) -> ToolCalls {
        ToolCalls { calls, errors, ..ToolCalls::default() }
    }

    /// Adds other calls that have ended.
    pub fn add(&mut self, other: &ToolCalls) {
        self.calls += other.calls;
        self.errors += other.errors;
        self.shows_errors |= other.shows_errors;
        self.timed += other.timed;
        self.total_duration = self.total_duration.saturating_add(other.total_duration);
        self.max_duration = self.max_duration.max(other.max_duration);
    }

    /// The number of failures; `None` if it is unknown.
    pub fn known_errors(&self) -> Option<u64> {
        (self.shows_errors || self.errors > 0).then_some(self.errors)
    }

    /// The mean and the longest duration; `None` without durations.
    pub fn durations(&self) -> Option<(Nanos, Nanos)> {
        Some((self.total_duration.checked_div(self.timed.cast_signed())?, self.max_duration))
    }
}

/// The inputs of a health evaluation.
#[derive(Clone, Copy, Debug)]
pub struct HealthInputs<'a> {
    /// The deployment, with details if available.
    pub deployment: &'a Deployment,
    /// Usage samples, oldest first; may be empty.
    pub samples: &'a [UsageSample],
    /// Events within the restart window; `None` if unavailable.
    pub recent: Option<&'a RecentEvents>,
    /// Tool calls; `None` if the log was not read.
    pub tools: Option<ToolCalls>,
    /// Whether the unanswered probes have reached their threshold.
    pub unresponsive: bool,
    /// Now, in ns since the epoch.
    pub now: Nanos,
}

struct HealthFindings(Vec<(HealthLevel, String)>);

impl HealthFindings {
    fn add(&mut self, level: HealthLevel, reason: impl Into<String>) {
        self.0.push((level, reason.into()));
    }
}

/// Evaluates a deployment's health.
pub fn evaluate(inputs: &HealthInputs<'_>, limits: &Thresholds) -> Health {
    let deployment = inputs.deployment;
    let mut found = HealthFindings(Vec::new());
    check_state(inputs, &mut found);
    if is_alive(&deployment.state) {
        if inputs.unresponsive {
            found.add(HealthLevel::Critical, "runs but does not answer");
        }
        check_health_status(deployment, &mut found);
        check_usage(inputs, limits, &mut found);
        check_tool_calls(inputs, limits, &mut found);
    }
    check_history(inputs, limits, &mut found);
    let level = found.0.iter().map(|(level, _)| *level).max().unwrap_or(HealthLevel::Unknown);
    let reasons = found.0.into_iter().filter(|(own, reason)| *own == level && !reason.is_empty());
    Health { level, reasons: reasons.map(|(_, reason)| reason).collect() }
}

fn is_alive(state: &ContainerState) -> bool {
    matches!(state, ContainerState::Running | ContainerState::Restarting)
}

fn check_state(inputs: &HealthInputs<'_>, found: &mut HealthFindings) {
    let deployment = inputs.deployment;
    match &deployment.state {
        ContainerState::Running => found.add(HealthLevel::Healthy, ""),
        // The severity depends on the restart count, which is checked separately.
        ContainerState::Restarting => found.add(
            HealthLevel::Warning,
            match deployment.exit_code {
                Some(code) if code != 0 => format!("ended with {} and is restarting", describe_exit(code)),
                _ => "is restarting".to_owned(),
            },
        ),
        ContainerState::Dead => {
            found.add(HealthLevel::Critical, "dead: the engine can neither start nor remove it")
        }
        ContainerState::Exited => check_exit(inputs, found),
        ContainerState::Created => {
            match deployment.details.as_ref().and_then(|details| details.error.as_deref()) {
                Some(error) => found.add(HealthLevel::Critical, format!("could not be started: {error}")),
                None => found.add(HealthLevel::Unknown, "never started"),
            }
        }
        ContainerState::Paused => found.add(HealthLevel::Unknown, "paused"),
        ContainerState::Removing => found.add(HealthLevel::Unknown, "being removed"),
        ContainerState::Other(word) => {
            found.add(HealthLevel::Unknown, format!("the container engine reports '{word}'"))
        }
        ContainerState::Unknown => found.add(HealthLevel::Unknown, "the container engine reports no state"),
    }
}

fn check_exit(inputs: &HealthInputs<'_>, found: &mut HealthFindings) {
    let deployment = inputs.deployment;
    let is_down = deployment.should_run || deployment.has_failed();
    let reason = match deployment.exit_code {
        _ if inputs.recent.is_some_and(|events| events.stop_requested) => "stopped by request".to_owned(),
        Some(0) if is_down => "ended with exit code 0, but its restart policy expects it to run".to_owned(),
        Some(0) => "finished without an error".to_owned(),
        Some(code) => format!("ended with {}", describe_exit(code)),
        None => "ended; exit code unknown".to_owned(),
    };
    found.add(if is_down { HealthLevel::Critical } else { HealthLevel::Unknown }, reason);
}

/// Formats an exit code, with the corresponding signal.
fn describe_exit(code: i64) -> String {
    let signal = match code {
        129 => " (SIGHUP)",
        130 => " (SIGINT)",
        132 => " (SIGILL)",
        134 => " (SIGABRT)",
        135 => " (SIGBUS)",
        136 => " (SIGFPE)",
        137 => " (SIGKILL)",
        139 => " (SIGSEGV)",
        143 => " (SIGTERM)",
        _ => "",
    };
    format!("exit code {code}{signal}")
}

fn check_health_status(deployment: &Deployment, found: &mut HealthFindings) {
    match &deployment.health {
        Some(HealthCheck::Unhealthy) => {
            let last = deployment.details.as_ref().and_then(|details| details.checks.last());
            let output = last.and_then(|text| text.lines().map(str::trim).find(|line| !line.is_empty()));
            found.add(
                HealthLevel::Critical,
                match output {
                    Some(output) => format!("its health check fails: {output}"),
                    None => "its health check fails".to_owned(),
                },
            );
        }
        Some(HealthCheck::Starting) => found.add(HealthLevel::Warning, "its health check is still starting"),
        Some(HealthCheck::Healthy | HealthCheck::Other(_)) | None => {}
    }
}

fn check_usage(inputs: &HealthInputs<'_>, limits: &Thresholds, found: &mut HealthFindings) {
    let since = inputs.now.saturating_sub(limits.sustained);
    // Samples arrive irregularly, so they need not cover the whole window.
    let recent: Vec<&UsageSample> = inputs.samples.iter().filter(|sample| sample.time >= since).collect();
    let Some(last) = recent.last() else { return };
    let over = |read: fn(&UsageSample) -> Option<f64>, limit: f64| {
        recent.iter().all(|sample| read(sample).is_some_and(|value| value > limit))
    };
    if let Some(cpu) = last.cpu.filter(|_| over(|sample| sample.cpu, limits.cpu)) {
        found.add(HealthLevel::Warning, format!("uses {cpu:.0} % of its CPU limit"));
    }
    if let Some(memory) = last.memory.filter(|_| over(|sample| sample.memory, limits.memory)) {
        found.add(HealthLevel::Warning, format!("uses {memory:.0} % of its memory limit"));
    }
}

fn check_tool_calls(inputs: &HealthInputs<'_>, limits: &Thresholds, found: &mut HealthFindings) {
    let Some(ToolCalls { calls, errors, .. }) = inputs.tools.filter(|tools| tools.calls > 0) else { return };
    if errors as f64 * 100.0 > limits.tool_errors * calls as f64 {
        let minutes = limits.tool_window as f64 / (60 * SECOND) as f64;
        let text = format!("{errors} of {calls} tool calls failed in the last {minutes:.0} minutes");
        found.add(HealthLevel::Warning, text);
    }
}

fn check_history(inputs: &HealthInputs<'_>, limits: &Thresholds, found: &mut HealthFindings) {
    let deployment = inputs.deployment;
    let since = inputs.now.saturating_sub(limits.restart_window);
    let minutes = limits.restart_window / (60 * SECOND);
    let details = deployment.details.as_deref();
    let recent = inputs.recent;
    let oom_killed = recent.and_then(|lately| lately.out_of_memory).is_some_and(|time| time >= since);
    if details.is_some_and(|details| details.out_of_memory) || oom_killed {
        found.add(HealthLevel::Critical, "ran out of memory");
    }
    let restarts = restarts_since(inputs, since);
    if restarts == 0 || !is_alive(&deployment.state) {
        return;
    }
    let times = if restarts == 1 { "restarted".to_owned() } else { format!("restarted {restarts} times") };
    let level = if restarts >= limits.restarts.max(1) { HealthLevel::Critical } else { HealthLevel::Warning };
    found.add(level, format!("{times} in the last {minutes} minutes"));
}

/// Number of known restarts since `since`.
pub fn restarts_since(inputs: &HealthInputs<'_>, since: Nanos) -> u32 {
    let from_events =
        inputs.recent.map_or(0, |lately| lately.restarts.iter().filter(|time| **time >= since).count());
    let details = inputs.deployment.details.as_deref();
    let counted = details.and_then(|details| {
        let count = details.restarts?;
        if inputs.deployment.created.is_some_and(|created| created >= since) {
            // The container was created within the window, so all its restarts count.
            return Some(count);
        }
        Some(u64::from(count > 0 && details.started.is_some_and(|started| started >= since)))
    });
    let counted = counted.and_then(|count| u32::try_from(count).ok()).unwrap_or(0);
    // Even without events, the start and finish times reveal the last restart.
    let is_last =
        |details: &Details| details.last_run_boundary().is_some() && details.finished >= Some(since);
    let last = u32::from(details.is_some_and(is_last));
    u32::try_from(from_events).unwrap_or(u32::MAX).max(counted).max(last)
}

#[cfg(test)]
mod tests;
