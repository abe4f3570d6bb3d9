//! Keeps the status of one container engine's deployments current: the poll loop of every command that has one.
//!
//! * A poll lists and inspects the containers, takes their events from a stream, and starts their measurements.
//! * Usage samples and probes run in a task per container, so a hung server delays no other.
//! * An unreachable engine is retried indefinitely.
//!
//! [`StatusCollector`] instead queries everything once.

mod event_log;
pub mod log_disk;
mod tracker;

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt as _;
use tokio::sync::{RwLock, watch};
use tokio::task::JoinSet;
use tokio::time::Instant;

use crate::watch::health::{EnginePoll, Thresholds};
use crate::watch::with_defaults::with_defaults;
use mcpp::base::event::{BoxFuture, Nanos, nanos, unix_now};
use mcpp::base::sorting::SharedSort as _;
use mcpp::containers::discovery::EngineChoice;
use mcpp::containers::group::GroupStatus;
use mcpp::containers::probe::{ProbePace, Prober};
use mcpp::containers::recent_events::RecentEvents;
use mcpp::containers::resource_usage::Machine;
use mcpp::containers::select::ResolvedSelection;
use mcpp::containers::status_collector::{DeploymentStatus, RunMeasurements, StatusCollector};
use mcpp::containers::{Client, ClientError, Deployment, SharedBackend};
use mcpp::mcp::client::{McpError, ProbeMode};

/// Settings of an [`EngineWatch`].
#[derive(Clone)]
pub struct WatchSettings {
    /// Whether to watch a container.
    pub selects: Arc<dyn Fn(&Deployment) -> bool + Send + Sync>,
    /// Time between two polls.
    pub refresh: Duration,
    /// Health thresholds.
    pub limits: Thresholds,
    /// `None` disables probes.
    pub probes: Option<ProbeSettings>,
    /// The only containers that are probed, if not all.
    pub probed: Option<ResolvedSelection>,
    /// Time between two measurements of a writable layer, for which the engine walks its files. `None` disables them.
    pub layer_sizes: Option<Duration>,
    /// Also poll right after an event. To limit the load, such a watch inspects only the changed containers, and with
    /// more containers it samples each less often.
    pub is_live: bool,
}

impl WatchSettings {
    /// Settings with default thresholds, and without probes and layer sizes.
    pub fn new(
        refresh: Duration,
        selects: impl Fn(&Deployment) -> bool + Send + Sync + 'static,
    ) -> WatchSettings {
        let (selects, limits) = (Arc::new(selects), Thresholds::default());
        WatchSettings {
            selects,
            refresh,
            limits,
            probes: None,
            probed: None,
            layer_sizes: None,
            is_live: false,
        }
    }
}

with_defaults! {
    /// How servers are probed.
    #[derive(Clone, Copy, Debug)]
    pub struct ProbeSettings {
        /// Timeout for listing a server's tools.
        pub timeout: Duration = Duration::from_secs(5),
        /// Minimum time between the probes of a server that answers. Each probe adds lines to its log.
        pub interval: Duration = Duration::from_secs(30),
        /// Whether they open sessions.
        pub mode: ProbeMode = ProbeMode::Sessionless,
        /// Whether a check waits for their threshold.
        pub pace: ProbePace,
    }
}

impl ProbeSettings {
    /// The probes that `--probe` asks for.
    pub fn with_sessions() -> ProbeSettings {
        ProbeSettings { mode: ProbeMode::Handshake, ..ProbeSettings::default() }
    }

    /// The probes that a command sends by default. They open no session, and a poll waits for at most one timeout.
    pub fn harmless() -> ProbeSettings {
        ProbeSettings { pace: ProbePace::Quick, ..ProbeSettings::default() }
    }

    /// The same for a command that polls only once, so that it answers promptly.
    pub fn harmless_once() -> ProbeSettings {
        ProbeSettings { timeout: Duration::from_secs(2), ..ProbeSettings::harmless() }
    }

    /// Creates the prober of a backend.
    pub fn to_prober(self, backend: &SharedBackend) -> Result<Prober, McpError> {
        Ok(Prober::new(backend, self.timeout)?.with_mode(self.mode).with_pace(self.pace))
    }

    /// The thresholds of a command with these probes. A user who asks for the handshake gets its result even for a server
    /// that has just started.
    pub fn adapt(self, mut limits: Thresholds) -> Thresholds {
        if self.mode == ProbeMode::Handshake {
            limits.not_answering.start_period.0 = Duration::ZERO;
        }
        limits
    }
}

/// The latest state of a container engine.
#[derive(Debug, Default)]
pub struct EngineState {
    /// The latest connection.
    pub backend: Option<SharedBackend>,
    /// Name of the engine's machine.
    pub hostname: Option<String>,
    /// Capacity of the engine's machine.
    pub machine: Machine,
    /// The engine's clock minus the local clock, in ns.
    pub clock_offset: Nanos,
    /// Local time of the latest container list.
    pub listed_at: Option<Nanos>,
    /// Why the engine is unreachable, in one line. The containers are then out of date.
    pub outage: Option<String>,
    /// The same with every address that was tried, and advice.
    pub error: Option<String>,
    /// The selected containers by id.
    pub containers: BTreeMap<String, WatchedContainer>,
    /// Their groups whose balancers answer, by name.
    pub groups: BTreeMap<String, Arc<GroupStatus>>,
    /// See [`EnginePoll::log_bytes`].
    pub log_bytes: HashMap<String, u64>,
    /// See [`EnginePoll::disks`].
    pub disks: BTreeMap<String, f64>,
    /// See [`EnginePoll::removed`].
    pub removed: HashMap<String, RecentEvents>,
    /// When the latest finished or failed poll began, by the monotonic and by the local clock.
    pub began: Option<(Instant, Nanos)>,
}

impl EngineState {
    /// The latest connection, if it is to a container engine. Only that can be changed.
    pub fn client(&self) -> Option<Client> {
        self.backend.as_ref()?.engine().cloned()
    }

    /// The selected containers by name; none during an outage.
    pub fn deployments(&self) -> Vec<Deployment> {
        self.current().map(|known| Deployment::clone(&known.deployment)).collect()
    }

    fn current(&self) -> impl Iterator<Item = &WatchedContainer> {
        let mut all: Vec<_> = self.containers.values().filter(|_| self.error.is_none()).collect();
        all.shared_sort_by_key(|known| {
            (&known.deployment.name, known.deployment.namespace(), known.deployment.created)
        });
        all.into_iter()
    }
}

/// The latest state of a container.
#[derive(Clone, Debug, Default)]
pub struct WatchedContainer {
    /// The inspected container.
    pub deployment: Arc<Deployment>,
    /// Its lifecycle events.
    pub events: RecentEvents,
    /// Measurements of the current run.
    pub run: RunMeasurements,
    /// Size of the writable layer in bytes.
    pub written: Option<u64>,
    /// When [`EngineWatch::stop`] last stopped it.
    pub stopped_at: Option<Nanos>,
}

impl WatchedContainer {
    /// Converts to a status at the engine's time `now`.
    fn to_status(&self, now: Nanos) -> DeploymentStatus {
        let written = self.written.or(self.deployment.written);
        let deployment = Deployment { written, ..Deployment::clone(&self.deployment) };
        let mut events = self.events.clone();
        events.stop_requested |=
            self.stopped_at > deployment.details.as_ref().and_then(|details| details.started);
        DeploymentStatus::new(deployment, self.run.clone(), events, now)
    }
}

/// Watches a container engine until dropped.
pub struct EngineWatch {
    shared: Arc<WatchContext>,
    _task: JoinSet<()>,
}

/// Shared by the tasks of one watch.
struct WatchContext {
    engine: EngineChoice,
    settings: WatchSettings,
    state: watch::Sender<EngineState>,
    refreshes: watch::Sender<()>,
    /// See [`EngineWatch::set_serving`].
    serving: watch::Sender<BTreeSet<String>>,
    /// Every running measurement holds a read lock, so the write lock waits for them.
    measuring: Arc<RwLock<()>>,
}

impl WatchContext {
    /// The time on the engine's clock.
    fn now(&self) -> Nanos {
        unix_now().saturating_add(self.state.borrow().clock_offset)
    }

    fn report_outage(&self, brief: Option<String>, error: String) {
        self.state.send_modify(|state| {
            (state.outage, state.error) = (brief.or_else(|| Some(error.clone())), Some(error));
            state.began = Some((Instant::now(), unix_now()));
        });
    }

    fn update(&self, id: &str, change: impl FnOnce(&mut WatchedContainer)) {
        self.state.send_modify(|state| state.containers.get_mut(id).map_or((), change));
    }
}

impl EngineWatch {
    /// Starts watching on the current tokio runtime.
    pub fn start(engine: EngineChoice, settings: WatchSettings) -> EngineWatch {
        let (state, refreshes, serving, measuring) = Default::default();
        let shared = Arc::new(WatchContext { engine, settings, state, refreshes, serving, measuring });
        let own = shared.clone();
        let task = async move {
            let Err(_) = AssertUnwindSafe(tracker::reconnect_forever(&own)).catch_unwind().await;
            own.report_outage(None, "the watch has panicked; restart mcpp".to_owned());
        };
        EngineWatch { _task: JoinSet::from_iter([task]), shared }
    }

    /// Borrows the latest state, which blocks updates meanwhile.
    pub fn state(&self) -> watch::Ref<'_, EngineState> {
        self.shared.state.borrow()
    }

    /// Waits for a poll that began later than `after`, and for its usage samples and probes. Returns its start, for
    /// the next call. Cancel safe.
    pub async fn wait_for_poll(&self, after: Option<Instant>) -> Option<Instant> {
        let began = |state: &EngineState| state.began.map(|(instant, _)| instant);
        let mut states = self.shared.state.subscribe();
        let found = began(&*states.wait_for(|state| began(state) > after).await.ok()?);
        drop(self.shared.measuring.write().await);
        found
    }

    /// Returns the latest state.
    pub fn to_poll(&self) -> EnginePoll {
        let engine = &self.shared.engine;
        let (now, state) = (self.shared.now(), self.state());
        // Only a live watch knows that no container has ended since its poll.
        let listed_at = state.listed_at.filter(|_| !self.shared.settings.is_live);
        let now = listed_at.map_or(now, |time| time.saturating_add(state.clock_offset));
        let poll = EnginePoll {
            engine: engine
                .host
                .clone()
                .or(engine.cluster.context.clone())
                .or(engine.product.map(|product| product.to_string()))
                .unwrap_or_default(),
            is_cluster: engine.is_cluster(),
            began: state.began.map(|(_, time)| time),
            error: state.error.clone(),
            ..EnginePoll::default()
        };
        if !poll.has_succeeded() {
            return poll;
        }
        let with_group = |known: &WatchedContainer| {
            let group = known.deployment.group().and_then(|name| state.groups.get(name)).cloned();
            DeploymentStatus { group, ..known.to_status(now) }
        };
        let statuses: Vec<_> = state.current().map(with_group).collect();
        EnginePoll {
            omits_stops: state.backend.as_ref().is_some_and(|backend| backend.omits_stops()),
            machine: state.machine,
            statuses,
            removed: state.removed.clone(),
            log_bytes: state.log_bytes.clone(),
            disks: state.disks.clone(),
            ..poll
        }
    }

    /// Stops a container and records the request, because Podman does not always report it as an event.
    pub fn stop(&self, client: Client, id: String) -> BoxFuture<'static, Result<(), ClientError>> {
        let shared = self.shared.clone();
        Box::pin(async move {
            client.stop(&id, None).await?;
            let now = shared.now();
            shared.update(&id, |known| known.stopped_at = Some(now));
            Ok(())
        })
    }

    /// Restarts a container, unless it was started or stopped after its poll. Returns whether it did.
    pub async fn restart_if_unchanged(
        &self,
        client: &Client,
        status: &DeploymentStatus,
    ) -> Result<bool, ClientError> {
        let (polled, mut events) = (&status.deployment, RecentEvents::default());
        let backend: SharedBackend = Arc::new(client.clone());
        let (engine, window) =
            (StatusCollector::start(&backend).await, nanos(self.shared.settings.limits.crash_loop.within.0));
        engine
            .read_events(window, |event| {
                if event.id == polled.id {
                    events.add(event)
                }
            })
            .await;
        let run = |one: &Deployment| (one.state.clone(), one.details.as_ref().map(|details| details.started));
        // A stop that the poll has shown is that of a restart whose start has failed.
        let is_stopped = events.stop_requested && !status.events.stop_requested;
        if is_stopped || run(&client.inspect(&polled.id).await?) != run(polled) {
            return Ok(false);
        }
        client.restart(&polled.id, None).await.map(|()| true)
    }

    /// Names the containers that serve their clients, by id. Their calls take the place of sessionless probes.
    pub fn set_serving(&self, containers: BTreeSet<String>) {
        self.shared.serving.send_replace(containers);
    }

    /// Polls at once, and samples and probes all containers.
    pub fn refresh(&self) {
        self.shared.refreshes.send_replace(());
    }
}

#[cfg(test)]
mod tests;
