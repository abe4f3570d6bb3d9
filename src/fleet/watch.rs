//! Keeps the status of one container engine's deployments current, at a low cost for the engine.
//!
//! * A container is inspected only when an event or the list shows a change.
//! * Usage samples and probes run in a task per container, so a hung server delays no other.
//! * Samples have a rate limit: with more containers, each is sampled less often.
//! * An unreachable engine is retried indefinitely.
//!
//! [`StatusCollector`] instead queries everything at once, for output that describes one moment.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use tokio::sync::{Semaphore, watch};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};

use super::deployment::ContainerState;
use super::discovery::{self, EngineChoice, Environment};
use super::events::{ContainerAction, ContainerEvent};
use super::health::{HealthInputs, Thresholds, evaluate, restarts_since};
use super::liveness::Liveness;
use super::probe::{Probe, ProbeError, Prober};
use super::recent_events::RecentEvents;
use super::resource_usage::{Machine, Usage, UsageSample, UsageSampler};
use super::select::ResolvedSelection;
use super::status_collector::{DeploymentStatus, StatusCollector, TIMEOUTS};
use super::{Client, ClientError, Deployment};
use crate::event::{BoxFuture, Nanos, SECOND, unix_now};

/// Age of the oldest requested event. Old events show whether a container was stopped by request.
const EVENT_HISTORY: Nanos = 7 * 86_400 * SECOND;

/// Delay between an event and the next list, so that a burst of events causes one request.
const DEBOUNCE: Duration = Duration::from_millis(400);

/// Average time between two usage samples of an engine.
const SAMPLE_SPACING: Duration = Duration::from_millis(600);

const PROBE_INTERVAL: Duration = Duration::from_secs(30);
const PROBE_TIMEOUT: Duration = Duration::from_secs(5);

/// Long, because the engine walks a layer's files to measure it.
const DISK_INTERVAL: Duration = Duration::from_secs(600);

const MAX_CONCURRENT_INSPECTS: usize = 16;
const MAX_CONCURRENT_SAMPLES: usize = 64;

/// Restart and exit times retained per container.
const MAX_RESTARTS: usize = 256;

/// Settings of an [`EngineWatch`].
#[derive(Clone, Debug)]
pub struct WatchSettings {
    /// The deployments to watch.
    pub selection: ResolvedSelection,
    /// Time between two container lists.
    pub refresh: Duration,
    /// Health thresholds.
    pub limits: Thresholds,
    /// How long a started server may take to give its first answer, in ns. `None` disables probes.
    pub start_period: Option<Nanos>,
}

/// The latest state of a container engine.
#[derive(Debug, Default)]
pub struct EngineState {
    /// The latest connection.
    pub client: Option<Client>,
    /// Name of the engine's machine.
    pub hostname: Option<String>,
    /// Capacity of the engine's machine.
    pub machine: Machine,
    /// The engine's clock minus the local clock, in ns.
    pub clock_offset: Nanos,
    /// Local time of the latest container list.
    pub listed_at: Option<Nanos>,
    /// Why the engine is unreachable. The containers are then out of date.
    pub outage: Option<String>,
    /// The selected containers by id.
    pub containers: BTreeMap<String, WatchedContainer>,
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

/// Resource usage and probe results of a running container.
#[derive(Clone, Debug, Default)]
pub struct RunMeasurements {
    /// The latest usage.
    pub usage: Option<Usage>,
    /// Start of the first unanswered probe, once their number has reached the threshold.
    pub unresponsive_since: Option<Nanos>,
    samples: Vec<UsageSample>,
    probe: Option<Result<Probe, ProbeError>>,
}

impl WatchedContainer {
    /// Whether the latest run is known to have ended by request.
    pub fn is_stop_requested(&self) -> bool {
        let started = self.deployment.details.as_ref().and_then(|details| details.started);
        self.events.stop_requested || self.stopped_at > started
    }

    /// The inputs of a health evaluation, without tool calls.
    pub fn health_inputs(&self, now: Nanos) -> HealthInputs<'_> {
        HealthInputs {
            deployment: &self.deployment,
            samples: &self.run.samples,
            recent: Some(&self.events),
            tools: None,
            unresponsive: self.run.unresponsive_since.is_some(),
            now,
        }
    }

    /// Converts to the status that `mcpp status` shows.
    pub fn to_status(&self, limits: &Thresholds, now: Nanos) -> DeploymentStatus {
        let inputs = self.health_inputs(now);
        DeploymentStatus {
            tool_calls: None,
            deployment: Deployment { written: self.written, ..(*self.deployment).clone() },
            usage: self.run.usage.clone(),
            sample: self.run.samples.last().copied(),
            health: evaluate(&inputs, limits),
            probe: self.run.probe.clone(),
            probe_time: None,
            recent_restarts: restarts_since(&inputs, now - limits.restart_window),
            events: self.events.clone(),
            unresponsive: inputs.unresponsive,
            at: now,
        }
    }
}

/// Watches a container engine until dropped.
pub struct EngineWatch {
    shared: Arc<WatchContext>,
    _task: JoinSet<()>,
}

impl EngineWatch {
    /// Starts watching on the current tokio runtime.
    pub fn start(engine: EngineChoice, settings: WatchSettings) -> EngineWatch {
        let shared = Arc::new(WatchContext {
            settings,
            state: watch::Sender::default(),
            refreshes: watch::Sender::default(),
            sample_permits: Semaphore::new(MAX_CONCURRENT_SAMPLES),
            disk_permit: Semaphore::new(1),
        });
        EngineWatch { _task: JoinSet::from_iter([reconnect_forever(engine, shared.clone())]), shared }
    }

    /// Borrows the latest state, which blocks updates meanwhile.
    pub fn state(&self) -> watch::Ref<'_, EngineState> {
        self.shared.state.borrow()
    }

    /// Stops a container and records the request, because Podman does not always report it as an event.
    pub fn stop(&self, client: Client, id: String) -> BoxFuture<'static, Result<(), ClientError>> {
        let shared = self.shared.clone();
        Box::pin(async move {
            client.stop(&id).await?;
            let now = shared.now();
            shared.update(&id, |known| known.stopped_at = Some(now));
            Ok(())
        })
    }

    /// Lists, samples and probes all containers at once.
    pub fn refresh(&self) {
        self.shared.refreshes.send_replace(());
    }
}

/// Shared by the tasks of one watch.
struct WatchContext {
    settings: WatchSettings,
    state: watch::Sender<EngineState>,
    refreshes: watch::Sender<()>,
    sample_permits: Semaphore,
    disk_permit: Semaphore,
}

impl WatchContext {
    /// The time on the engine's clock.
    fn now(&self) -> Nanos {
        unix_now().saturating_add(self.state.borrow().clock_offset)
    }

    /// Waits for `time`, or until a refresh is requested.
    async fn pause(&self, time: Duration) {
        let _ = timeout(time, self.refreshes.subscribe().changed()).await;
    }

    fn update(&self, id: &str, change: impl FnOnce(&mut WatchedContainer)) {
        self.state.send_modify(|state| state.containers.get_mut(id).map_or((), change));
    }
}

async fn reconnect_forever(engine: EngineChoice, shared: Arc<WatchContext>) {
    loop {
        let why = match discovery::find(&engine, &Environment::current()).await {
            Ok(client) => match ContainerTracker::start(client, shared.clone()).await.follow().await {
                Ok(()) => "it has closed the connection".to_owned(),
                Err(error) => error.to_string(),
            },
            Err(error) => error.tried.first().map_or_else(|| error.to_string(), |first| first.why.clone()),
        };
        shared.state.send_modify(|state| state.outage = Some(why));
        shared.pause(shared.settings.refresh).await;
    }
}

/// Tracks the containers during one connection.
struct ContainerTracker {
    client: Client,
    prober: Option<Prober>,
    shared: Arc<WatchContext>,
    events: HashMap<String, RecentEvents>,
    /// Containers without an event since their last inspection.
    inspected: HashSet<String>,
    /// The measuring tasks by container, and the start of the run that they measure.
    tasks: HashMap<String, (Option<Nanos>, JoinSet<()>)>,
}

impl ContainerTracker {
    async fn start(client: Client, shared: Arc<WatchContext>) -> ContainerTracker {
        let client = client.with_timeouts(TIMEOUTS);
        let host = StatusCollector::start(&client, shared.settings.limits).await;
        let hostname = client.info().await.ok().and_then(|info| info.name);
        shared.state.send_modify(|state| {
            (state.client, state.hostname) = (Some(client.clone()), hostname);
            (state.machine, state.clock_offset) = (host.machine(), host.clock_offset());
        });
        let prober = shared.settings.start_period.and_then(|_| Prober::new(&client, PROBE_TIMEOUT).ok());
        ContainerTracker {
            client,
            prober,
            shared,
            events: HashMap::new(),
            inspected: HashSet::new(),
            tasks: HashMap::new(),
        }
    }

    /// Runs until the connection is lost.
    async fn follow(mut self) -> Result<(), ClientError> {
        let (client, since) = (self.client.clone(), self.shared.now() - EVENT_HISTORY);
        // An engine may withhold the response until its first event, which must not delay the list.
        let subscription = stream::once(client.events(Some(since), None));
        let mut events = std::pin::pin!(subscription.try_flatten());
        let mut refreshes = self.shared.refreshes.subscribe();
        let mut due = std::pin::pin!(sleep(DEBOUNCE));
        loop {
            tokio::select! {
                event = events.next() => {
                    let Some(event) = event else { return Ok(()) };
                    if !self.add_event(&event?) {
                        continue;
                    }
                }
                _ = refreshes.changed() => self.inspected.clear(),
                () = &mut due => {
                    self.list().await?;
                    due.set(sleep(self.shared.settings.refresh));
                    continue;
                }
            }
            let soon = due.deadline().min(Instant::now() + DEBOUNCE);
            due.as_mut().reset(soon);
        }
    }

    /// Records an event, and returns whether it changes a selected container.
    fn add_event(&mut self, event: &ContainerEvent) -> bool {
        let is_selected = self.tasks.contains_key(&event.id)
            || self.shared.settings.selection.matches(&Deployment::from_event(event));
        if !is_selected || matches!(&event.action, ContainerAction::Other(action) if action != "update") {
            return false;
        }
        self.inspected.remove(&event.id);
        let own = self.events.entry(event.id.clone()).or_default();
        own.add(event);
        for times in [&mut own.restarts, &mut own.exits] {
            times.drain(..times.len().saturating_sub(MAX_RESTARTS));
        }
        true
    }

    /// Lists the containers, inspects the changed ones and publishes the result.
    async fn list(&mut self) -> Result<(), ClientError> {
        let mut listed = self.client.containers(false).await?;
        listed.retain(|one| self.shared.settings.selection.matches(one));
        let ids: HashSet<String> = listed.iter().map(|one| one.id.clone()).collect();
        self.events.retain(|id, _| ids.contains(id));
        self.tasks.retain(|id, _| ids.contains(id));
        self.inspected.retain(|id| ids.contains(id));
        listed.retain(|one| self.has_changed(one));
        let inspections = stream::iter(listed).map(|mut one| {
            let client = self.client.clone();
            async move { (client.inspect_into(&mut one, false).await, one) }
        });
        let results: Vec<_> = inspections.buffer_unordered(MAX_CONCURRENT_INSPECTS).collect().await;
        for (result, one) in results {
            // After a failure the list's data is shown, and the next list tries again.
            self.inspected.extend(result.is_ok().then(|| one.id.clone()));
            self.publish(Arc::new(one));
        }
        self.shared.state.send_modify(|state| {
            state.containers.retain(|id, _| ids.contains(id));
            (state.listed_at, state.outage) = (Some(unix_now()), None);
        });
        Ok(())
    }

    fn has_changed(&self, listed: &Deployment) -> bool {
        let state = self.shared.state.borrow();
        let known = state.containers.get(&listed.id).filter(|_| self.inspected.contains(&listed.id));
        known.is_none_or(|known| known.deployment.state != listed.state)
    }

    /// Stores an inspected container, and starts measuring it if it has a new run.
    fn publish(&mut self, one: Arc<Deployment>) {
        let run = one.running_since().filter(|_| one.state == ContainerState::Running);
        let is_new_run = self.tasks.get(&one.id).is_none_or(|(measured, _)| *measured != run);
        self.shared.state.send_modify(|state| {
            let known = state.containers.entry(one.id.clone()).or_default();
            known.deployment = one.clone();
            if let Some(events) = self.events.get(&one.id) {
                known.events = events.clone();
            }
            if is_new_run {
                known.run = RunMeasurements::default();
            }
        });
        if !is_new_run {
            return;
        }
        let mut tasks = JoinSet::new();
        tasks.spawn(measure_disk(self.client.clone(), self.shared.clone(), one.id.clone()));
        if let Some(started) = run {
            tasks.spawn(sample_usage(self.client.clone(), self.shared.clone(), one.id.clone()));
            if let Some((prober, period)) = self.prober.clone().zip(self.shared.settings.start_period) {
                tasks.spawn(probe(
                    prober,
                    self.shared.clone(),
                    one.id.clone(),
                    started.saturating_add(period),
                ));
            }
        }
        self.tasks.insert(one.id.clone(), (run, tasks));
    }
}

async fn measure_disk(client: Client, shared: Arc<WatchContext>, id: String) {
    let mut sized = Deployment { id, ..Deployment::default() };
    loop {
        let permit = shared.disk_permit.acquire().await;
        if client.inspect_into(&mut sized, true).await.is_ok() {
            shared.update(&sized.id, |known| known.written = sized.written);
        }
        drop(permit);
        sleep(DISK_INTERVAL).await;
    }
}

async fn sample_usage(client: Client, shared: Arc<WatchContext>, id: String) {
    let mut sampler = UsageSampler::default();
    loop {
        let permit = shared.sample_permits.acquire().await;
        let usage = sampler.sample(&client, &id).await.ok();
        drop(permit);
        let (now, machine) = (shared.now(), shared.state.borrow().machine);
        shared.update(&id, |WatchedContainer { deployment, run, .. }| {
            run.samples.retain(|sample| sample.time >= now - shared.settings.limits.sustained);
            run.samples.extend(usage.as_ref().map(|usage| UsageSample::new(deployment, usage, machine, now)));
            run.usage = usage;
        });
        let containers = shared.state.borrow().containers.len() as u32;
        shared.pause(shared.settings.refresh.max(SAMPLE_SPACING * containers)).await;
    }
}

/// Probes a server. Until `ready_at`, missing answers count only if it has answered before.
async fn probe(prober: Prober, shared: Arc<WatchContext>, id: String, mut ready_at: Nanos) {
    let mut liveness = Liveness::default();
    loop {
        let latest = shared.state.borrow().containers.get(&id).map(|known| known.deployment.clone());
        let (Some(deployment), begun) = (latest, shared.now()) else { return };
        liveness.check(&prober, &deployment, Duration::ZERO, &shared.settings.limits).await;
        if matches!(liveness.result, Some(Ok(_))) {
            ready_at = begun;
        }
        shared.update(&id, |WatchedContainer { run, .. }| {
            let since = run.unresponsive_since.unwrap_or(begun);
            run.unresponsive_since = (liveness.is_unresponsive() && begun >= ready_at).then_some(since);
            run.probe.clone_from(&liveness.result);
        });
        shared.pause(if liveness.is_unresponsive() { PROBE_TIMEOUT } else { PROBE_INTERVAL }).await;
    }
}
