//! Feeds the health rules for a command that keeps no state: it reads the recent logs, and applies each poll.
//!
//! * One pipeline reads the logs up to the start, and another may follow them from there.
//! * The first assessment waits a few seconds for the first pipeline. Calls are unknown until it has finished.
//! * The log around a crash or a failed probe is read again, because its errors may be older than the calls that count.
//! * The firing alerts of the monitors in the data directory are findings too.

use std::collections::{BTreeSet, HashSet};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use futures_util::{StreamExt as _, stream};
use serde_json::{Value, json};

use super::monitors;
use crate::watch::health::probe_rules::CAUSE_LEAD;
use crate::watch::health::{DeploymentHealth, EnginePoll, Facts, HealthSettings, HealthState, Thresholds};
use mcpp::base::event::reducer::Reducer;
use mcpp::base::event::{Batch, HOUR, Nanos, SECOND, nanos, unix_now};
use mcpp::base::sorting::SharedSort as _;
use mcpp::containers::Deployment;
use mcpp::containers::deployment::{ContainerState, StdioSign, log_target};
use mcpp::containers::discovery::EngineChoice;
use mcpp::containers::liveness::{LOG_DELAY, ProbeFault};
use mcpp::containers::probe::Prober;
use mcpp::containers::status_collector::{DeploymentStatus, StatusCollector};
use mcpp::mcp::calls::counter::ActivityCounter;
use mcpp::mcp::calls::counts::{ERROR_LINE_RETENTION, LogState};
use mcpp::mcp::calls::deployments::WindowRetention;
use mcpp::mcp::calls::log_counts::LogCounts;
use mcpp::pipeline::checkpoint::locations;
use mcpp::pipeline::sinks::shared::{EventInterest, SummarySink};
use mcpp::read::{LogReader, LogRequest, backend_source};

/// How long a command waits for the logs to be read.
pub const READ_TIMEOUT: Duration = Duration::from_secs(4);

/// How far back the logs are searched for any tool call, as in `mcpp doctor`.
pub const LOOKBACK: Nanos = 6 * HOUR;

/// How long `status` waits for that search.
const LOOKBACK_TIMEOUT: Duration = Duration::from_secs(2);

const MAX_CONCURRENT_READS: usize = 4;

/// The length of windows. It is the monitor's default, so that both give the same figures.
const STEP: Nanos = 15 * SECOND;

/// A sink whose counts can be taken while its pipeline runs.
#[derive(Clone)]
pub struct SharedCounts {
    counter: Arc<ActivityCounter>,
    counts: Arc<Mutex<LogCounts>>,
    interest: EventInterest,
}

impl SharedCounts {
    /// Creates a sink that counts the events of the last `period` in short windows. With `end`, it omits the records
    /// that the container engine has received from then on.
    pub fn new(settings: &HealthSettings, period: Nanos, end: Option<Nanos>) -> SharedCounts {
        let step = (settings.limits.tool_window / 20).clamp(SECOND, STEP);
        let counter = ActivityCounter::new(step, Some(period), &settings.team_label).until(end);
        SharedCounts {
            counter: Arc::new(counter),
            counts: Arc::default(),
            interest: EventInterest::ToolEvents,
        }
    }

    /// Creates a sink that counts events of any age in windows of length `step`. `end` is as in [`SharedCounts::new`].
    pub fn recording(settings: &HealthSettings, step: Nanos, end: Option<Nanos>) -> SharedCounts {
        let counter = ActivityCounter::new(step, None, &settings.team_label).until(end);
        SharedCounts {
            counter: Arc::new(counter),
            counts: Arc::default(),
            interest: EventInterest::ToolEvents,
        }
    }

    /// Takes the counts since the last call.
    pub fn take(&self) -> LogCounts {
        std::mem::take(&mut self.counts.lock().unwrap_or_else(PoisonError::into_inner))
    }
}

impl Reducer for SharedCounts {
    type Delta = LogCounts;

    fn absorb(&self, delta: &mut LogCounts, batch: &Batch) {
        self.counter.absorb(delta, batch);
    }

    fn merge(&self, _: &mut LogCounts, from: &mut LogCounts) {
        self.counter.merge(&mut self.counts.lock().unwrap_or_else(PoisonError::into_inner), from);
    }
}

impl SummarySink for SharedCounts {
    fn wants(&self) -> EventInterest {
        self.interest
    }
}

/// Tracks the health of one container engine's deployments.
pub struct HealthTracker {
    engine: EngineChoice,
    /// The end of the existing logs.
    end: Option<Nanos>,
    has_requested_again: bool,
    /// The failures whose errors have been requested.
    explained: HashSet<Failure>,
    has_warned: bool,
    settings: HealthSettings,
    state: HealthState,
    /// The pipeline that reads the existing logs, until it has ended.
    reader: Option<(LogReader, SharedCounts)>,
    /// How long the next assessment waits for `reader`.
    patience: Duration,
    following: SharedCounts,
    _follower: Option<LogReader>,
    /// Whether the existing logs were read to their end.
    has_read: bool,
    /// The data directory of the monitors.
    data_dir: Option<PathBuf>,
}

impl HealthTracker {
    /// Starts reading the recent logs of `chosen`, up to the engine's time `end` if given.
    pub fn read(
        engine: &EngineChoice,
        chosen: &[Deployment],
        limits: Thresholds,
        end: Option<Nanos>,
    ) -> Self {
        // A slowdown shows only beside the window before it.
        let period = limits.tool_window.max(2 * limits.tool_rule_window());
        HealthTracker::read_period(engine, chosen, limits, period, end, EventInterest::Everything)
    }

    fn read_period(
        engine: &EngineChoice,
        chosen: &[Deployment],
        limits: Thresholds,
        period: Nanos,
        end: Option<Nanos>,
        interest: EventInterest,
    ) -> HealthTracker {
        let shown = WindowRetention { tools: limits.tool_window, ..WindowRetention::default() };
        let settings = HealthSettings { limits, shown, ..HealthSettings::default() };
        // Calls also tell whether a container that has exited with 0 was a server.
        let is_relevant = |one: &&Deployment| match one.state {
            ContainerState::Exited => !one.has_failed(),
            ref state => *state == ContainerState::Running,
        };
        let containers = chosen.iter().filter(|one| !one.is_stand_in());
        let targets: Vec<_> = containers.filter(is_relevant).map(|one| format!("id:{}", one.id)).collect();
        let source = backend_source(engine, Some(unix_now() - period), json!({ "targets": targets }));
        let counts = SharedCounts { interest, ..SharedCounts::new(&settings, period, end) };
        let reader =
            (!targets.is_empty()).then(|| LogRequest::new("status", source).reduce(counts.clone()).read());
        HealthTracker {
            engine: engine.clone(),
            end,
            has_requested_again: false,
            explained: HashSet::new(),
            has_warned: false,
            reader: reader.and_then(Result::ok).map(|reader| (reader, counts)),
            following: SharedCounts { interest, ..SharedCounts::new(&settings, period, None) },
            settings,
            state: HealthState::default(),
            patience: READ_TIMEOUT,
            _follower: None,
            has_read: false,
            data_dir: locations::data_dir(std::env::var_os("MCPP_DATA_DIR").as_deref().map(Path::new)),
        }
    }

    /// Reads the recent logs of `chosen`, and follows the logs that the settings `selection` of a `docker` source choose.
    pub fn follow(
        engine: &EngineChoice,
        chosen: &[Deployment],
        limits: Thresholds,
        selection: Value,
    ) -> Self {
        let now = Some(unix_now());
        let tracker = HealthTracker::read(engine, chosen, limits, now);
        let request =
            LogRequest::new("status", backend_source(engine, now, selection)).reduce(tracker.sink());
        HealthTracker { _follower: request.follow().ok(), ..tracker }
    }

    /// Reads the monitors' alerts in this data directory, if any, instead of the default one.
    pub fn with_data_dir(self, dir: Option<&Path>) -> HealthTracker {
        HealthTracker { data_dir: dir.map(Path::to_owned).or(self.data_dir), ..self }
    }

    /// The sink for a pipeline that follows the logs from the end of those that the tracker reads.
    pub fn sink(&self) -> SharedCounts {
        self.following.clone()
    }

    /// Applies the counts that have arrived. Only the first call waits.
    pub async fn catch_up(&mut self) {
        if let Some((reader, counts)) = &mut self.reader {
            let patience = std::mem::take(&mut self.patience);
            let Ok(ended) = tokio::time::timeout(patience, reader.wait()).await else { return };
            if ended.is_ok() {
                self.state.add_counts(counts.take(), unix_now());
            }
            (self.reader, self.has_read) = (None, ended.is_ok());
        }
        self.state.add_counts(self.following.take(), unix_now());
    }

    /// The ids of the polled containers that have just served a call.
    pub fn serving_containers(&self, poll: &EnginePoll) -> BTreeSet<String> {
        self.state.serving_containers(std::slice::from_ref(poll), unix_now())
    }

    /// Reads the errors of the crashes and failed probes that are new in a poll, the latest first, for a few seconds at most.
    pub async fn explain_failures(&mut self, statuses: &[DeploymentStatus]) {
        let window = nanos(self.settings.limits.crash_loop.within.0);
        let failures = statuses.iter().filter_map(|one| Failure::find(one, window));
        let known = std::mem::replace(&mut self.explained, failures.collect());
        let mut new = Vec::from_iter(self.explained.difference(&known));
        new.shared_sort_by_key(|failure| -failure.time);

        // A server may log an error after its response.
        let has_error_response =
            |one: &DeploymentStatus| one.probe_fault.is_some_and(|fault| fault != ProbeFault::Silent);
        if !new.is_empty() && statuses.iter().any(has_error_response) {
            tokio::time::sleep(LOG_DELAY).await;
        }

        let sink = SharedCounts {
            interest: EventInterest::Everything,
            ..SharedCounts::recording(&self.settings, HOUR, None)
        };
        let reads = stream::iter(new).for_each_concurrent(MAX_CONCURRENT_READS, async |failure| {
            let source = backend_source(
                &self.engine,
                Some(failure.log_start),
                json!({ "targets": [log_target(&failure.id)] }),
            );
            if let Ok(mut reader) = LogRequest::new("status", source).reduce(sink.clone()).read() {
                // Without the log, the finding only lacks its cause.
                drop(reader.wait().await);
            }
        });
        drop(tokio::time::timeout(READ_TIMEOUT, reads).await);

        // The other pipelines count the calls.
        let mut counts = sink.take();
        for log in counts.states.values_mut() {
            *log = LogState { error_lines: std::mem::take(&mut log.error_lines), ..LogState::default() };
        }
        self.state.add_log_states(&mut counts, unix_now());
    }

    /// Applies a poll, and returns the health of its containers.
    pub fn assess(&mut self, poll: &EnginePoll) -> Vec<DeploymentHealth> {
        let (now, engines) = (unix_now(), std::slice::from_ref(poll));
        if !self.skip_stuck(&poll.statuses)
            && self.reader.is_some()
            && !std::mem::replace(&mut self.has_warned, true)
        {
            tracing::warn!("health omits tool calls: the logs take too long to read; name fewer deployments");
        }
        let monitors = self.data_dir.as_ref().map(|dir| monitors::read(dir, now)).unwrap_or_default();
        self.state.adopt_ended_runs(&monitors.ended_runs, poll);
        self.state.update(engines, now, &self.settings);
        let mut all = Facts { now, settings: &self.settings, state: &self.state, engines }.deployments();
        monitors::add_findings(&monitors.alerts, &mut all);
        all
    }

    /// Polls `chosen` once, and returns their health. `sizes` includes the sizes of writable layers.
    pub async fn assess_once(
        &mut self,
        collector: &StatusCollector,
        chosen: Vec<Deployment>,
        prober: Option<&Prober>,
        sizes: bool,
    ) -> Vec<DeploymentHealth> {
        // No later poll would show the result for a server that has just started.
        self.settings.limits.not_answering.start_period.0 = Duration::ZERO;
        let probes = prober.map(|prober| (prober, self.settings.limits.probe_limits()));
        let (statuses, ()) = tokio::join!(collector.collect(chosen, probes, sizes), self.catch_up());
        if self.skip_stuck(&statuses) {
            self.catch_up().await;
        }
        self.explain_failures(&statuses).await;
        let (machine, omits_stops) = (collector.machine, collector.backend.omits_stops());
        self.assess(&EnginePoll {
            began: Some(unix_now()),
            machine,
            omits_stops,
            statuses,
            ..EnginePoll::default()
        })
    }

    /// Starts reading again, once, without the containers that the engine does not answer for, because they would keep
    /// the pipeline from ending. Returns whether it did.
    fn skip_stuck(&mut self, statuses: &[DeploymentStatus]) -> bool {
        let inspected = || statuses.iter().map(|one| &one.deployment).filter(|one| one.details.is_some());
        let is_stuck = !self.has_read && inspected().count() < statuses.len();
        if !is_stuck || std::mem::replace(&mut self.has_requested_again, true) {
            return false;
        }
        let chosen = Vec::from_iter(inspected().cloned());
        self.reader = HealthTracker::read(&self.engine, &chosen, self.settings.limits, self.end).reader;
        self.patience = READ_TIMEOUT;
        true
    }

    fn lacks_calls(&self, name: &str) -> bool {
        let own = self.state.activity.by_name(name);
        own.is_none_or(|own| own.totals.values().all(|tool| tool.calls == 0))
    }
}

/// A crash or a failed probe, which the container's log may explain.
#[derive(PartialEq, Eq, Hash)]
struct Failure {
    /// The container's id.
    id: String,
    time: Nanos,
    /// The time from which the log is needed.
    log_start: Nanos,
}

impl Failure {
    /// The latest failure of a container. `window` is that of its restarts.
    fn find(status: &DeploymentStatus, window: Nanos) -> Option<Failure> {
        let crash = last_crash(status, window);
        let probe = status.failed_probes.last().map(|period| period.start);

        // The lines before an outage show which errors are usual.
        let starts =
            [crash.map(|exit| exit - ERROR_LINE_RETENTION), probe.map(|start| start - 2 * CAUSE_LEAD)];
        Some(Failure {
            id: status.deployment.id.clone(),
            time: crash.max(probe)?,
            log_start: starts.into_iter().flatten().min()?,
        })
    }
}

/// The end of a container's latest run, if it has failed or the engine has restarted it within `window`.
fn last_crash(status: &DeploymentStatus, window: Nanos) -> Option<Nanos> {
    let one = &status.deployment;
    let details = one.details.as_ref()?;
    let exit = details.finished?;

    let has_crashed = match one.state {
        ContainerState::Running => details.restarts > Some(0) && status.uptime() < Some(window),
        ContainerState::Restarting => true,
        _ => (one.has_failed() || details.stdio_sign != StdioSign::Absent) && !status.events.stop_requested,
    };
    has_crashed.then_some(exit)
}

/// Finds the running deployments whose logs show no tool calls.
#[derive(Default)]
pub struct CallVisibility {
    /// Ids of the containers that were running at the last update.
    checked: HashSet<String>,
    /// The [row ids](Deployment::row_id) of those without a logged call.
    pub invisible: HashSet<String>,
}

impl CallVisibility {
    /// Applies the `recent` counts. Searches the older log of a container without calls once, because it may be idle.
    pub async fn update(&mut self, engine: &EngineChoice, chosen: &[Deployment], recent: &HealthTracker) {
        if recent.reader.is_some() {
            return;
        }
        // The logs of a template's earlier calls were removed with their containers.
        let servers = chosen.iter().filter(|one| !one.is_stand_in() && !one.is_one_call());
        let running = servers.filter(|one| one.state == ContainerState::Running);
        let idle: Vec<_> = running.clone().filter(|one| recent.lacks_calls(&one.scoped_name())).collect();
        let new: Vec<_> =
            idle.iter().copied().filter(|one| !self.checked.contains(&one.id)).cloned().collect();
        self.checked = running.map(|one| one.id.clone()).collect();
        self.invisible = idle.iter().filter_map(|one| self.invisible.take(&one.row_id())).collect();
        let mut search = HealthTracker::read_period(
            engine,
            &new,
            recent.settings.limits,
            LOOKBACK,
            None,
            EventInterest::ToolEvents,
        );
        search.patience = LOOKBACK_TIMEOUT;
        search.catch_up().await;
        let silent = new.into_iter().filter(|one| search.has_read && search.lacks_calls(&one.scoped_name()));
        self.invisible.extend(silent.map(|one| one.row_id()));
    }
}
