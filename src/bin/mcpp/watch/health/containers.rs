//! The facts about each container, including those that outlast the container engine's short event history.
//!
//! An exit is a crash only if the events show it without a request to stop. Without events its cause is unknown, unless
//! the restart policy proves a request.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use serde::{Deserialize, Serialize};

use super::restarts::RestartBudget;
use super::{EnginePoll, Finding, HealthSettings, Rule, Severity, Subject};
use mcpp::base::event::{DAY, MINUTE, Nanos, SECOND, ServerId, nanos};
use mcpp::containers::deployment::{ContainerState, Deployment, Details, HealthCheck};
use mcpp::containers::liveness::ProbeFault;
use mcpp::containers::probe::ProbeError;
use mcpp::containers::recent_events::{Crash, fits_a_stop, is_crash};
use mcpp::containers::select::Selection;
use mcpp::containers::status_collector::DeploymentStatus;
use mcpp::mcp::calls::causes::top_causes;
use mcpp::mcp::calls::counts::{ErrorLine, MAX_STDERR_AGE, Merge as _, Service};
use mcpp::mcp::calls::deployments::{DeploymentActivity, RecentCalls, ToolTotals};
use mcpp::mcp::client::McpError;

/// Exits and restarts remembered per container.
const MAX_EXITS: usize = 100;
/// An older exit was not witnessed: the container is a leftover, and is not restarted.
const MAX_EXIT_AGE: Nanos = 10 * MINUTE;
/// An engine that shuts down stops its containers within this time, and reports each stop as a request.
const SHUTDOWN_TIME: Nanos = 20 * SECOND;

/// The last words of Node, Java, Python, Go, Rust, .NET and C++ at their heap limit.
const HEAP_ERRORS: [&str; 9] = [
    "heap out of memory",
    "Reached heap limit",
    "<--- Last few GCs --->",
    "MemoryError",
    "runtime: out of memory",
    "fatal error: out of memory",
    "memory allocation of ",
    "OutOfMemoryException",
    "std::bad_alloc",
];

/// Why a container's latest run ended.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum ExitCause {
    /// It has ended as a stop would end it, and the engine has dropped the events of that time.
    Forgotten,
    /// The events do not show it.
    #[default]
    Unknown,
    /// The process ended without a request.
    Spontaneous,
    /// The container engine was asked to stop it.
    Requested,
}

/// A container's latest run, with the verdict on its end. Of two verdicts on one run, the greater knows more.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct EndedRun {
    pub(super) start: Nanos,
    end: Option<Nanos>,
    cause: ExitCause,
}

/// The remembered facts about one container.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct ContainerRecord {
    pub(super) engine: String,
    /// The container's name.
    pub name: String,
    /// Its template and team.
    pub service: Service,
    /// Why its latest run ended.
    pub exit_cause: ExitCause,
    /// The restarts by the monitor.
    pub budget: RestartBudget,
    /// The last error before each recent exit.
    exits: BTreeMap<Nanos, Option<ErrorLine>>,
    /// When the engine's restart count was seen to grow.
    restarts: Vec<Nanos>,
    /// Start of the run that `exit_cause` describes.
    run: Option<Nanos>,
    /// The latest end that a poll has shown.
    end: Option<Nanos>,
    /// The engine's restart count, and when it was polled.
    restart_count: Option<(u64, Nanos)>,
    has_run: bool,
    /// Whether the engine has shown the removal of another container with its name.
    has_predecessor: bool,
    /// When the latest poll that showed it active began.
    last_active: Nanos,
    /// Whether its engine has been unreachable since its latest poll.
    has_missed_polls: bool,
    /// Whether its latest poll was during its stop or within [`SHUTDOWN_TIME`] of it.
    has_just_ended: bool,
    /// Whether it has published a port, or has logged a call without being a stdio server.
    pub(super) has_served: bool,
    has_answered: bool,
    /// Start of the latest run that answered a probe.
    answered_run: Option<Nanos>,
    /// Whether it has failed its probes after it had listed tools, and has passed none since. A restart does not mend that.
    pub(super) is_broken: bool,
    /// The first of the consecutive polls in which it was unresponsive.
    pub(super) unresponsive_since: Option<Nanos>,
    /// The time of the latest OOM kill, or of the latest exit at the heap limit.
    pub(super) out_of_memory: Option<Nanos>,
    /// The first and the latest of its crashes that have followed each other within the window of crash loops.
    pub(super) crash_series: Option<(Nanos, Nanos)>,
    /// Whether it was started with `--rm`, and not for one client.
    is_removed_on_exit: bool,
    /// The time and description of the crash after which the engine removed it.
    removal: Option<(Nanos, String)>,
}

impl ContainerRecord {
    /// Its identity.
    pub fn id(&self) -> ServerId {
        self.service.id.with_name(&self.name)
    }

    /// Applies a poll, and the log read so far. Repeating it changes nothing. `window` is that of the restarts.
    pub(super) fn update(
        &mut self,
        status: &DeploymentStatus,
        details: &Details,
        poll: &EnginePoll,
        activity: Option<&DeploymentActivity>,
        window: Nanos,
    ) {
        self.classify_exit(status, details, poll.omits_stops);
        let is_failed_start =
            details.error.is_some() && status.deployment.created > Some(status.at - MAX_EXIT_AGE);
        // An engine that restarts ends its containers, and forgets their events.
        let has_ended_unseen = !self.has_run
            && !status.events.ended
            && self.exit_cause == ExitCause::Unknown
            && details.finished > Some(status.at - MAX_EXIT_AGE);
        if status.deployment.state.is_active() || is_failed_start || has_ended_unseen {
            (self.has_run, self.last_active) = (true, poll.began.unwrap_or(status.at));
        }
        self.has_predecessor |=
            poll.removed.values().any(|other| other.name.as_ref() == Some(&status.deployment.name));
        let has_calls = activity.is_some_and(|own| !own.totals.is_empty());
        self.has_served |= details.publishes_ports || has_calls && !details.uses_stdio();
        self.is_removed_on_exit = details.auto_remove && !details.serves_one_client();
        self.follow_probe(status, details);
        self.out_of_memory = self.out_of_memory.max(status.events.out_of_memory);
        if details.out_of_memory {
            // The flag lasts until the next start, so only these times are certain.
            let death = details.finished.filter(|_| status.has_died_of_memory());
            self.out_of_memory = self.out_of_memory.max(details.started).max(death);
        }
        self.has_missed_polls = false;
        self.has_just_ended =
            status.deployment.state.is_active() || details.finished > Some(status.at - SHUTDOWN_TIME);
        self.count_restarts(details.restarts.unwrap_or(0), status.at, window);
        self.follow_crashes(status, poll.omits_stops, window);
        // The engine may have forgotten the event of an exit. A recent one may still arrive.
        let is_forgotten = |end: &Nanos| {
            status.at - end > MAX_STDERR_AGE
                && !status.events.ended
                && self.exits.keys().last() < details.started.as_ref()
        };
        let forgotten =
            details.finished.filter(|end| !status.deployment.state.is_active() && is_forgotten(end));
        self.explain_exits(status.events.exits.iter().chain(&forgotten), activity);

        let lines = activity.map_or(&[][..], |own| &own.log.error_lines);
        let exits = self.exits.keys().copied().chain(details.finished);
        let at_heap_limit = exits.filter(|exit| heap_error(lines, *exit).is_some()).max();
        self.out_of_memory = self.out_of_memory.max(at_heap_limit);
    }

    fn follow_probe(&mut self, status: &DeploymentStatus, details: &Details) {
        if let Some(probe) = &status.probe {
            let fails = match probe {
                Ok(probe) => probe.tools == Some(0),
                Err(error) => !error.needs_credentials() && !error.exceeds_probe_limit(),
            };
            self.is_broken = self.is_broken && fails
                || status.probe_fault == Some(ProbeFault::Broken) && status.unresponsive_since.is_some();
            if probe.is_ok() && status.probe_fault.is_none() && !self.is_broken {
                (self.has_answered, self.answered_run) = (true, details.started);
            }
        }
        // A poll may come before the first probe of a new run.
        let is_probed = status.probe.is_some() || details.started > Some(status.at - MINUTE);
        let is_unresponsive = status.unresponsive_since.is_some() || self.is_broken && is_probed;
        self.unresponsive_since =
            is_unresponsive.then(|| self.unresponsive_since.unwrap_or(status.at).min(status.at));
    }

    /// Its latest run, if that has ended.
    pub(super) fn ended_run(&self) -> Option<EndedRun> {
        let start = self.run.filter(|_| self.end >= self.run || self.exit_cause == ExitCause::Requested)?;
        Some(EndedRun { start, end: self.end, cause: self.exit_cause })
    }

    /// Takes over another's verdict on its latest run, unless its own knows more.
    pub(super) fn adopt(&mut self, run: EndedRun) {
        if self.ended_run() < Some(run) {
            (self.run, self.end, self.exit_cause) = (Some(run.start), run.end, run.cause);
        }
    }

    /// Decides why the latest run ended; see [`EnginePoll::omits_stops`].
    ///
    /// Docker keeps 256 events, none across its own restart, and each `docker exec` or health check uses three. Podman 4
    /// omits some stops and reports no OOM kills. Without an event, the exit code and the restart policy decide.
    fn classify_exit(&mut self, status: &DeploymentStatus, details: &Details, omits_stops: bool) {
        let (one, events) = (&status.deployment, &status.events);
        if std::mem::replace(&mut self.run, details.started) != details.started || one.state.is_active() {
            self.exit_cause = ExitCause::Unknown;
        }
        let may_be_stop = fits_a_stop(one.exit_code) && !one.has_died_of_memory();
        // Only a request keeps the engine from applying the restart policy.
        let defies_policy = one.should_run && one.state == ContainerState::Exited && details.error.is_none();
        let is_recent = events.exits.last().is_none_or(|end| status.at - end < MAX_EXIT_AGE);
        // An end that was judged with the events at hand keeps its verdict.
        let is_new_end = std::mem::replace(&mut self.end, details.finished) != details.finished;
        let is_forgotten = is_new_end
            && !self.has_missed_polls
            && one.state == ContainerState::Exited
            && details.finished.is_some_and(|end| Some(end) < events.forgotten_before);
        self.exit_cause = match (self.exit_cause, events.ended) {
            // A restart has stopped the container and failed to start it. The monitor repeats only its own.
            _ if self.budget.used > 0 && !one.state.is_active() && details.error.is_some() => {
                ExitCause::Spontaneous
            }
            _ if !omits_stops && one.state == ContainerState::Exited && details.error.is_some() => {
                ExitCause::Unknown
            }
            _ if events.stop_requested => ExitCause::Requested,
            (ExitCause::Unknown, true) if omits_stops && may_be_stop => {
                if defies_policy {
                    ExitCause::Requested
                } else {
                    ExitCause::Unknown
                }
            }
            (ExitCause::Unknown, true) if is_recent => ExitCause::Spontaneous,
            // For Podman a reboot explains it too.
            (ExitCause::Unknown, false) if !omits_stops && may_be_stop && defies_policy => {
                ExitCause::Requested
            }
            // npm, for one, ends with 1 on a signal.
            (ExitCause::Unknown, false)
                if !omits_stops && is_forgotten && defies_policy && !one.has_died_of_memory() =>
            {
                ExitCause::Requested
            }
            (ExitCause::Unknown, false) if may_be_stop && is_forgotten && one.replica.is_none() => {
                ExitCause::Forgotten
            }
            (known, _) => known,
        };
    }

    /// Extends the series with the engine's events, which reach back further than the window but are soon forgotten.
    fn follow_crashes(&mut self, status: &DeploymentStatus, omits_stops: bool, window: Nanos) {
        let requested = (!omits_stops).then_some(false);
        let crashes = status.events.crashes.iter().filter(|crash| is_crash(requested, crash.exit_code));
        for Crash { exited, .. } in crashes {
            self.crash_series = match self.crash_series {
                Some((_, latest)) if *exited <= latest => continue,
                Some((first, latest)) if exited - latest <= window => Some((first, *exited)),
                _ => Some((*exited, *exited)),
            };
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

    fn explain_exits<'a>(
        &mut self,
        times: impl Iterator<Item = &'a Nanos>,
        activity: Option<&DeploymentActivity>,
    ) {
        for time in times {
            self.exits.entry(*time).or_default();
        }
        while self.exits.len() > MAX_EXITS {
            self.exits.pop_first();
        }
        let (lines, mut previous) = (activity.map_or(&[][..], |own| &own.log.error_lines), 0);
        for (time, cause) in &mut self.exits {
            let candidates = lines.iter().filter(|line| line.may_explain(previous, *time));
            *cause = candidates.chain(cause.as_ref()).max().cloned();
            previous = *time;
        }
    }

    /// The last error before each of the latest `exits`, grouped.
    pub fn exit_causes(&self, exits: u32) -> String {
        let latest = self.exits.values().skip(self.exits.len().saturating_sub(exits as usize));
        top_causes(latest.flatten().map(|line| (line.text.as_str(), 1)))
    }

    /// Doubts a stop request just before the engine became unreachable. If it was one, the events show it again.
    pub(super) fn note_outage(&mut self, poll: &EnginePoll) {
        self.has_missed_polls |= poll.error.is_some();
        if self.has_missed_polls && self.has_just_ended && self.exit_cause == ExitCause::Requested {
            self.exit_cause = ExitCause::Unknown;
        }
    }

    /// Applies a poll that lacks the container. Returns whether it was a server that crashed and was removed by the
    /// engine, which is remembered until it has a successor, for at most a day.
    pub(super) fn outlives_container(
        &mut self,
        id: &str,
        poll: &EnginePoll,
        activity: Option<&DeploymentActivity>,
        now: Nanos,
    ) -> bool {
        let events = poll.removed.get(id).filter(|events| events.ended);
        if std::mem::take(&mut self.is_removed_on_exit) && self.exit_cause != ExitCause::Requested {
            self.removal = match events {
                Some(events) if !is_crash(events.known_stop_request(poll.omits_stops), events.exit_code) => {
                    None
                }
                Some(events) => events.exit_code.filter(|code| *code != 0 || self.has_served).map(|code| {
                    let is_oom = code != 0 && events.out_of_memory >= Some(now - MAX_EXIT_AGE);
                    (*events.exits.last().unwrap_or(&now), describe_exit(code, is_oom) + " and was removed")
                }),
                // An engine that restarts removes such containers, and forgets its events.
                None => (self.has_served && self.has_missed_polls)
                    .then(|| (self.last_active, "was removed without a stop request".to_owned())),
            };
        }
        let Some((time, _)) = self.removal else { return false };
        self.explain_exits(events.iter().flat_map(|events| &events.exits), activity);
        let has_successor = poll
            .statuses
            .iter()
            .any(|one| is_successor(&one.deployment, &self.name, &self.service.id.name, time));
        !has_successor && now - time < DAY
    }

    pub(super) fn removal_finding(&self) -> Option<Finding> {
        let (time, why) = self.removal.clone()?;
        Some(Finding {
            since: Some(time),
            cause: self.exit_causes(1),
            ..self.finding(Rule::Down, Severity::Down, why)
        })
    }

    /// Creates a finding about the container.
    pub fn finding(&self, rule: Rule, severity: Severity, why: String) -> Finding {
        Finding::new(rule, severity, &self.service, Subject::Deployment(self.name.clone()), why)
    }
}

/// The line with which a runtime has reported its heap limit just before an exit. The engine timestamps a run's last
/// lines after its end.
pub(super) fn heap_error(lines: &[ErrorLine], exit: Nanos) -> Option<&ErrorLine> {
    let mut last_words =
        lines.iter().filter(|line| (exit - MAX_STDERR_AGE..=exit + SECOND).contains(&line.time));
    last_words.rfind(|line| HEAP_ERRORS.iter().any(|words| line.text.contains(words)))
}

/// Whether `one` replaces a server that was removed at `time`.
pub fn is_successor(one: &Deployment, name: &str, template: &str, time: Nanos) -> bool {
    one.state.is_active()
        && (one.name == name || one.template.as_deref() == Some(template) && one.created > Some(time))
}

/// The result of a container's inspection; empty if that has failed.
pub(super) fn details_of(status: &DeploymentStatus) -> &Details {
    static UNKNOWN: LazyLock<Details> = LazyLock::new(Details::default);
    status.deployment.details.as_deref().unwrap_or(&UNKNOWN)
}

/// Formats an exit, with the signal that its code stands for.
pub(super) fn describe_exit(code: i64, is_out_of_memory: bool) -> String {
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
    let memory = if is_out_of_memory { "ran out of memory and " } else { "" };
    format!("{memory}ended with exit code {code}{signal}")
}

/// A polled container with its record.
#[derive(Clone, Copy)]
pub struct Container<'a> {
    /// Its latest poll.
    pub status: &'a DeploymentStatus,
    /// The result of its inspection; empty if that has failed.
    pub details: &'a Details,
    /// The remembered facts.
    pub record: &'a ContainerRecord,
    /// The calls in its log.
    pub activity: Option<&'a DeploymentActivity>,
    /// The poll of its engine.
    pub poll: &'a EnginePoll,
    pub(super) settings: &'a HealthSettings,
    pub(super) now: Nanos,
}

impl Container<'_> {
    /// Whether it runs, and is neither paused nor restarting.
    pub fn is_running(&self) -> bool {
        self.status.deployment.state == ContainerState::Running
    }

    /// Whether it has ended by request.
    pub fn is_stopped_by_request(&self) -> bool {
        self.record.exit_cause == ExitCause::Requested && !self.status.deployment.state.is_active()
    }

    /// Whether it has ended by request, or nothing speaks against that any more.
    pub fn may_be_stopped_by_request(&self) -> bool {
        self.is_stopped_by_request() || self.has_forgotten_stop()
    }

    /// Whether it has replaced a container of its name in which a tool has failed, and has no such failure itself.
    pub(super) fn is_blameless_for(&self, tool: &ToolTotals) -> bool {
        let (one, restarts) = (&self.status.deployment, self.details.restarts.unwrap_or(0));
        // Compose creates a container while its predecessor still runs.
        let is_first_run = restarts == 0 && self.details.finished.is_none();
        let first_start = if is_first_run { self.details.started } else { one.created };
        // A line's own time may be coarse or slow, so an early failure alone shows no predecessor.
        self.record.has_predecessor
            && one.is_single_container()
            && tool.last_error_at.is_some()
            && tool.last_error_at < first_start
    }

    /// Whether the targets list it by name.
    pub(super) fn is_named(&self) -> bool {
        self.settings.targets.contains(&self.record.name)
            && self.replica().is_none_or(|own| !own.workload.is_job)
    }

    /// Whether a target matches it in any way.
    pub(super) fn is_targeted(&self) -> bool {
        let selection = Selection { targets: self.settings.targets.clone(), ..Selection::default() };
        !selection.is_empty() && selection.to_matcher().matches(&self.status.deployment)
    }

    /// Whether it is a server in use, as opposed to a one-off container or a leftover.
    pub fn is_in_use(&self) -> bool {
        // A saved record without `last_active` may be that of a job that has finished long ago.
        let is_known =
            self.record.last_active > 0 || self.status.events.ended || self.status.deployment.has_failed();
        let is_recent = is_known && (self.record.has_run || self.record.exit_cause == ExitCause::Spontaneous);
        self.is_named()
            || self.status.deployment.should_run
            || self.is_running()
            || is_recent && !self.details.serves_one_client()
    }

    /// Whether it has served, so that an exit without a request is a failure. Podman omits half of its stop events.
    pub(super) fn has_stopped_serving(&self) -> bool {
        let is_job = self.replica().is_some_and(|own| own.workload.is_job);
        self.record.has_served && !is_job && !(self.poll.omits_stops && self.status.events.ended)
    }

    /// The end of the latest window with a failure of its predecessor, if it has none of its own.
    pub fn inherited_failures_until(&self) -> Option<Nanos> {
        let mut failing = self.activity?.totals.values().filter(|tool| tool.errors > 0);
        let last = failing.clone().map(|tool| tool.last_failure.max(tool.last_rejection)).max();
        last.filter(|_| failing.all(|tool| self.is_blameless_for(tool)))
    }

    /// Its calls in the windows that end after `time`, without their durations, which are costly to merge.
    pub fn counts_after(&self, time: Nanos) -> RecentCalls {
        let calls = self.activity.map(|own| own.calls_after(time)).unwrap_or_default();
        // The log of a killed container has no end for its open calls.
        RecentCalls { running: calls.running.filter(|_| self.is_running()), ..calls }
    }

    /// The same with durations and clients, as far as a view retains their windows.
    pub fn calls_after(&self, time: Nanos) -> RecentCalls {
        let mut calls = self.counts_after(time);
        let tools = self.activity.into_iter().flat_map(|own| own.tools_after(time));
        tools.for_each(|(_, counts)| calls.counts.durations.merge(counts.durations));
        calls.relayed = self.activity.map(|own| own.relayed_after(time)).unwrap_or_default();
        calls.relayed.sessions.take_if(|_| !self.is_running());
        calls
    }

    /// The size of its log file, if that is accessible.
    pub fn log_bytes(&self) -> Option<u64> {
        self.poll.log_bytes.get(&self.status.deployment.id).copied()
    }

    /// Whether a start or a long call may explain its missing answers.
    pub fn may_be_busy(&self) -> bool {
        let wait = nanos(self.settings.limits.not_answering.pending_for.0);
        self.is_in_start_period()
            || self.record.unresponsive_since.is_some_and(|since| self.status.at - since < wait)
    }

    /// Whether it has started too recently to be expected to answer.
    pub fn is_in_start_period(&self) -> bool {
        let period = 0..nanos(self.settings.limits.not_answering.start_period.0);
        let has_answered_in_this_run =
            self.record.answered_run.is_some() && self.record.answered_run == self.details.started;
        !has_answered_in_this_run
            && self.details.started.is_some_and(|started| period.contains(&(self.status.at - started)))
    }

    /// The result of its health check. Docker says `unhealthy` from an exit or a pause until the next check.
    pub(super) fn health_check(&self) -> Option<&HealthCheck> {
        match self.status.deployment.health.as_ref().filter(|_| self.is_running())? {
            HealthCheck::Unhealthy if self.details.failed_checks == Some(0) => Some(&HealthCheck::Starting),
            check => Some(check),
        }
    }

    /// Whether it has yet to show that it works, after a start or a missed answer.
    pub fn is_unconfirmed(&self) -> bool {
        let is_unchecked = self.health_check() == Some(&HealthCheck::Starting);
        self.is_running() && (is_unchecked || self.record.unresponsive_since.is_some() && self.may_be_busy())
    }

    pub(super) fn restart_window_start(&self) -> Nanos {
        self.status.at - nanos(self.settings.limits.crash_loop.within.0)
    }

    /// The crashes that the events show in the restart window, oldest first.
    pub(super) fn crashes(&self) -> impl DoubleEndedIterator<Item = &Crash> {
        let requested = (!self.poll.omits_stops).then_some(false);
        self.status
            .events
            .crashes
            .iter()
            .filter(move |one| is_crash(requested, one.exit_code))
            .filter(|one| one.restarted >= self.restart_window_start())
    }

    /// The known restarts after a crash in the window. The engine's count omits restarts by request.
    pub fn recent_crashes(&self) -> u32 {
        let (start, total) = (Some(self.restart_window_start()), self.details.restarts.unwrap_or(0));
        let is_young = self.status.deployment.created >= start;
        let counted = match (is_young, self.has_started_with_engine()) {
            (true, _) => total,
            (false, true) => 0,
            (false, false) => total.min(u64::from(self.details.started >= start)),
        };
        let seen = self.crashes().count().max(self.record.restarts.len()).max(self.logged_crashes());
        u32::try_from(counted.max(seen as u64)).unwrap_or(u32::MAX)
    }

    /// The known restarts in the window, including those by request.
    pub fn recent_restarts(&self) -> u32 {
        let start = self.restart_window_start();
        let in_events = self.status.events.restarts.iter().filter(|time| **time >= start).count() as u32;
        // The start and finish times cannot tell a restart from that of the engine, which concerns no single server.
        self.recent_crashes().max(in_events)
    }

    /// Whether its run may have begun with a reboot: the events show its start, but no exit before it. Docker then resets
    /// the restart count, so there a count proves a crash.
    fn has_started_with_engine(&self) -> bool {
        !self.is_on_docker() && self.status.events.started.is_some() && self.status.events.exits.is_empty()
    }

    /// Whether it fails in a way that a restart may repair, and that no operator has asked for.
    pub fn needs_restart(&self) -> bool {
        let deployment = &self.status.deployment;
        match (&deployment.state, self.record.exit_cause) {
            // The kubelet restarts a pod's containers.
            _ if deployment.replica.is_some() => false,
            (_, ExitCause::Requested) => false,
            (ContainerState::Running, _) => {
                self.health_check() == Some(&HealthCheck::Unhealthy) || self.is_hung()
            }
            (ContainerState::Exited, ExitCause::Spontaneous) => {
                // A stdio server is useless without the client that started it.
                (deployment.has_failed() || self.has_stopped_serving() && self.is_in_use())
                    && !self.details.auto_remove
                    && !self.details.uses_stdio()
            }
            _ => false,
        }
    }

    /// A server that has never accepted a connection may only be out of mcpp's reach.
    fn is_hung(&self) -> bool {
        let timed_out = matches!(&self.status.probe, Some(Err(ProbeError::AllFailed(tried)))
            if tried.iter().any(|address| address.error == McpError::Timeout));
        self.hang().is_some_and(|found| found.severity != Severity::Warning)
            && !self.may_be_busy()
            && (self.record.has_answered || timed_out)
    }
}
