//! Container polls, and the facts about each container that outlast the container engine's short event history.
//!
//! * An exit is a crash only if the events show it without a request to stop. Without events its cause is unknown,
//!   unless the restart policy proves a request.
//! * A container that could not be polled is *unobserved*: its alerts neither start nor resolve.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::restarts::RestartBudget;
use super::thresholds::NotAnswering;
use crate::activity::counts::{ErrorLine, Labels, Service};
use crate::event::{Nanos, SECOND, nanos};
use crate::platform::deployment::{ContainerState, Details, HealthCheck};
use crate::platform::mcp::McpError;
use crate::platform::probe::ProbeError;
use crate::platform::status_collector::DeploymentStatus;
use crate::stages::redact::mask_text;

/// Exits and restarts remembered per container.
const MAX_EXITS: usize = 100;
/// An older line without a level is ordinary output, such as a banner, and does not explain an exit.
const MAX_STDERR_AGE: Nanos = 10 * SECOND;

/// Why a container's latest run ended.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum ExitCause {
    #[default]
    Unknown,
    /// The process ended without a request.
    Spontaneous,
    Requested,
}

/// The remembered facts about one container.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct ContainerRecord {
    pub engine: String,
    pub name: String,
    pub service: Service,
    pub exit_cause: ExitCause,
    /// The last error before each recent exit.
    pub exits: BTreeMap<Nanos, Option<ErrorLine>>,
    /// When the engine's restart count was seen to grow.
    pub restarts: Vec<Nanos>,
    pub budget: RestartBudget,
    /// Start of the run that `exit_cause` describes.
    run: Option<Nanos>,
    /// The engine's restart count, and when it was polled.
    restart_count: Option<(u64, Nanos)>,
    has_run: bool,
    has_answered: bool,
    /// The first of the consecutive polls in which it was unresponsive.
    unresponsive_since: Option<Nanos>,
}

impl ContainerRecord {
    /// Applies a poll, and the error lines read so far. Repeating it changes nothing.
    pub fn update(
        &mut self,
        status: &DeploymentStatus,
        details: &Details,
        lines: &[ErrorLine],
        window: Nanos,
    ) {
        self.has_run |= status.deployment.state.is_active();
        self.has_answered |= matches!(status.probe, Some(Ok(_)));
        self.unresponsive_since = status
            .unresponsive_since
            .is_some()
            .then(|| self.unresponsive_since.unwrap_or(status.at).min(status.at));
        self.count_restarts(details.restarts.unwrap_or(0), status.at, window);
        self.explain_exits(&status.events.exits, lines);
    }

    /// Decides why the latest run ended; see [`EnginePoll::omits_stops`].
    pub fn classify_exit(&mut self, status: &DeploymentStatus, details: &Details, omits_stops: bool) {
        let is_active = status.deployment.state.is_active();
        if std::mem::replace(&mut self.run, details.started) != details.started || is_active {
            self.exit_cause = ExitCause::Unknown;
        }
        if self.budget.used > 0 && !is_active && details.error.is_some() {
            // The monitor's own restart has stopped the container and failed to start it.
            self.exit_cause = ExitCause::Spontaneous;
        } else if status.events.stop_requested {
            self.exit_cause = ExitCause::Requested;
        } else if status.events.ended && self.exit_cause == ExitCause::Unknown {
            self.exit_cause =
                if omits_stops { infer_exit_cause(status, details) } else { ExitCause::Spontaneous };
        } else if !omits_stops && self.exit_cause == ExitCause::Unknown && defies_policy(status, details) {
            self.exit_cause = ExitCause::Requested;
        }
    }

    fn count_restarts(&mut self, count: u64, at: Nanos, window: Nanos) {
        if let Some((before, _)) =
            self.restart_count.replace((count, at)).filter(|(_, then)| at - then < window)
        {
            self.restarts.extend((before..count).take(MAX_EXITS).map(|_| at));
        }
        self.restarts.retain(|time| (0..window).contains(&(at - time)));
    }

    fn explain_exits(&mut self, times: &[Nanos], lines: &[ErrorLine]) {
        for time in times {
            self.exits.entry(*time).or_default();
        }
        while self.exits.len() > MAX_EXITS {
            self.exits.pop_first();
        }
        let mut previous = 0;
        for (time, cause) in &mut self.exits {
            let in_run = lines.iter().filter(|line| previous < line.time && line.time <= *time);
            let candidates = in_run.filter(|line| line.has_level || *time - line.time <= MAX_STDERR_AGE);
            *cause = candidates.chain(cause.as_ref()).max().cloned();
            previous = *time;
        }
    }
}

/// Whether only a request explains that Docker has not restarted a container. For Podman a reboot does too.
fn defies_policy(status: &DeploymentStatus, details: &Details) -> bool {
    details.error.is_none() && infer_exit_cause(status, details) == ExitCause::Requested
}

/// Judges an exit by its code and the restart policy, which only a request keeps the engine from applying.
fn infer_exit_cause(status: &DeploymentStatus, details: &Details) -> ExitCause {
    let fits_a_stop =
        matches!(status.deployment.exit_code, Some(0 | 130 | 137 | 143)) && !details.out_of_memory;
    match (fits_a_stop, status.deployment.should_run) {
        _ if status.deployment.state.is_active() => ExitCause::Unknown,
        (true, true) => ExitCause::Requested,
        (false, false) => ExitCause::Spontaneous,
        _ => ExitCause::Unknown,
    }
}

/// A polled container with its record.
#[derive(Clone, Copy)]
pub struct Container<'a> {
    pub status: &'a DeploymentStatus,
    pub details: &'a Details,
    pub record: &'a ContainerRecord,
    /// Whether `deployments` lists it by name.
    pub is_named: bool,
    pub probe_limits: NotAnswering,
}

impl Container<'_> {
    pub fn is_running(&self) -> bool {
        self.status.deployment.state == ContainerState::Running
    }

    pub fn is_stopped_by_request(&self) -> bool {
        self.record.exit_cause == ExitCause::Requested && !self.status.deployment.state.is_active()
    }

    /// Whether it is a server in use, as opposed to a one-off container or a leftover.
    pub fn is_in_use(&self) -> bool {
        let is_recent = self.record.has_run || self.record.exit_cause == ExitCause::Spontaneous;
        let deployment = &self.status.deployment;
        self.is_named || deployment.should_run || self.is_running() || is_recent && !self.details.auto_remove
    }

    /// Whether it should run and does not.
    pub fn is_down(&self) -> bool {
        let deployment = &self.status.deployment;
        let has_ended = match deployment.state {
            ContainerState::Exited => deployment.should_run || deployment.has_failed() || self.is_named,
            ContainerState::Created => self.details.error.is_some(),
            ContainerState::Dead | ContainerState::Restarting => true,
            _ => false,
        };
        has_ended && self.is_in_use() && !self.is_stopped_by_request()
    }

    /// Whether a start or a long call may explain its missing answers.
    pub fn may_be_busy(&self) -> bool {
        let is_recent = |since: Nanos| self.status.at - since < nanos(self.probe_limits.pending_for.0);
        self.is_in_start_period() || self.record.unresponsive_since.is_some_and(is_recent)
    }

    fn is_in_start_period(&self) -> bool {
        self.details.started.is_some_and(|started| {
            (0..nanos(self.probe_limits.start_period.0)).contains(&(self.status.at - started))
        })
    }

    /// Whether it has yet to show that it works, after a start or a missed answer.
    pub fn is_unconfirmed(&self) -> bool {
        let is_unchecked = self.status.deployment.health == Some(HealthCheck::Starting);
        self.is_running() && (is_unchecked || self.status.unresponsive_since.is_some() && self.may_be_busy())
    }

    pub fn recent_restarts(&self) -> u32 {
        self.status.recent_restarts.max(self.record.restarts.len() as u32)
    }

    /// Whether it fails in a way that a restart may repair, and that no operator has asked for.
    pub fn needs_restart(&self) -> bool {
        let deployment = &self.status.deployment;
        match (&deployment.state, self.record.exit_cause) {
            (_, ExitCause::Requested) => false,
            (ContainerState::Running, _) => {
                deployment.health == Some(HealthCheck::Unhealthy) || self.is_hung()
            }
            (ContainerState::Exited, ExitCause::Spontaneous) => {
                // A stdio server is useless without the client that started it.
                deployment.has_failed() && !self.details.auto_remove && !self.details.open_stdin
            }
            _ => false,
        }
    }

    /// A server that has never accepted a connection may only be out of mcpp's reach.
    fn is_hung(&self) -> bool {
        let timed_out = matches!(&self.status.probe, Some(Err(ProbeError::AllFailed(tried)))
            if tried.iter().any(|address| address.error == McpError::Timeout));
        self.status.unresponsive_since.is_some()
            && !self.may_be_busy()
            && (self.record.has_answered || timed_out)
    }

    /// The reasons for its health, or else its state. They may quote a health check's output.
    pub fn reasons(&self) -> String {
        match self.status.health.reasons.as_slice() {
            [] => self.status.deployment.state_name().to_owned(),
            reasons => mask_text(&reasons.join("; ")),
        }
    }
}

/// The deployments and templates whose state is unknown.
#[derive(Debug, Default)]
pub struct Unobserved {
    pub names: BTreeSet<String>,
    /// Whether a container engine has no successful poll.
    pub any_engine: bool,
    pub every_engine: bool,
    /// Whether a poll has failed, as opposed to the first one not having finished.
    pub is_outage: bool,
}

impl Unobserved {
    /// Whether an alert with these labels may depend on an unobserved container.
    pub fn affects(&self, labels: &Labels) -> bool {
        let name = labels.get("deployment").or_else(|| labels.get("template"));
        name.map_or(self.any_engine, |name| self.names.contains(name))
    }
}
