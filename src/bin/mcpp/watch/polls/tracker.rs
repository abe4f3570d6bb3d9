//! The polls of a watch.
//!
//! * The poll that first shows a container as exited, or lacks it, has its die event.
//! * Events do not outlast their subscription. An engine that shuts down stops its containers with the same events as
//!   a user would, and only its own history forgets them.
//! * Without an event stream, each poll reads the history.
//! * One-call containers are neither measured nor remembered. Their template's stand-in is listed for a day after a call.

use std::collections::{HashMap, HashSet};
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use futures_util::stream::{self, BoxStream};
use futures_util::{FutureExt as _, StreamExt as _, TryStreamExt as _};
use tokio::sync::{Mutex, Semaphore};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until, timeout, timeout_at};

use super::event_log::EventLog;
use super::{WatchContext, WatchedContainer, log_disk};
use mcpp::base::event::{DAY, Nanos, unix_now};
use mcpp::containers::client::Shell;
use mcpp::containers::deployment::ContainerState;
use mcpp::containers::events::{ContainerAction, ContainerEvent};
use mcpp::containers::group::managed_groups;
use mcpp::containers::liveness::ProbeFault;
use mcpp::containers::probe::Prober;
use mcpp::containers::resource_usage::{UsageSample, UsageSampler};
use mcpp::containers::status_collector::{EVENT_HISTORY, MAX_CONCURRENCY, RunMeasurements, StatusCollector};
use mcpp::containers::{ClientError, Deployment, SharedBackend, backend};
use mcpp::mcp::client::ProbeMode;

/// Delay between an event and the next poll, so that a burst of events causes one.
const DEBOUNCE: Duration = Duration::from_millis(400);

/// Average time between two usage samples of a live watch.
const SAMPLE_SPACING: Duration = Duration::from_millis(600);

/// Longest time between two attempts to reach an engine.
const RECONNECT_INTERVAL: Duration = Duration::from_secs(5);

/// How long a poll waits for the die events of the containers that it finds exited.
const DIE_TIMEOUT: Duration = Duration::from_secs(2);

const MAX_CONCURRENT_INSPECTS: usize = 16;

pub(super) async fn reconnect_forever(shared: &Arc<WatchContext>) -> Infallible {
    loop {
        let (brief, error) = match backend::connect(&shared.engine).await {
            Ok(backend) => {
                let Err(error) = ContainerTracker::run(&backend, shared.clone()).await;
                (None, error.to_string())
            }
            Err(error) => (error.brief(), error.to_string()),
        };
        shared.report_outage(brief, error);
        let pause = shared.settings.refresh.min(RECONNECT_INTERVAL);
        let _ = timeout(pause, shared.refreshes.subscribe().changed()).await;
    }
}

/// Tracks the containers during one connection.
struct ContainerTracker {
    engine: StatusCollector,
    prober: Option<Prober>,
    shared: Arc<WatchContext>,
    /// `None` before the first poll, and after the stream has ended.
    subscription: Option<BoxStream<'static, Result<ContainerEvent, ClientError>>>,
    events: EventLog,
    /// A poll has taken an event from the stream that its list may not show.
    is_stale: bool,
    /// Containers without an event since their last inspection.
    inspected: HashSet<String>,
    measurements: HashMap<String, Measurements>,
    /// By group name.
    groups: HashMap<String, GroupReading>,
    /// By template, with the time of its latest call.
    stand_ins: HashMap<String, (Nanos, Deployment)>,
    sample_permits: Arc<Semaphore>,
    size_permits: Arc<Semaphore>,
}

/// The measurements of one run of a container.
#[derive(Default)]
struct Measurements {
    sampler: Arc<Mutex<UsageSampler>>,
    usage: Measurement,
    probe: Measurement,
    size: Measurement,
}

/// The reading of a group's status, and the shell in its balancer that readings share.
#[derive(Default)]
struct GroupReading {
    reading: Measurement,
    shell: Arc<Mutex<Option<Shell>>>,
}

/// A task that polls repeat, one at a time.
#[derive(Default)]
struct Measurement {
    started: Option<Instant>,
    task: JoinSet<()>,
}

impl Measurement {
    /// Starts `work` in the poll that began at `poll`, unless it is still running or was started within `interval`.
    fn start_if_due(
        &mut self,
        (shared, poll): (&WatchContext, Instant),
        interval: Duration,
        work: impl Future<Output = ()> + Send + 'static,
    ) {
        self.task.try_join_next();
        if self.task.is_empty() && self.started.is_none_or(|time| poll - time >= interval) {
            // This fails while a reader waits for an earlier poll, which the new work must not delay.
            let guard = shared.measuring.clone().try_read_owned();
            self.started = Some(poll);
            self.task.spawn(async move {
                work.await;
                drop(guard);
            });
        }
    }
}

impl ContainerTracker {
    /// Polls until the engine is unreachable.
    async fn run(
        backend: &SharedBackend,
        shared: Arc<WatchContext>,
    ) -> Result<Infallible, Box<dyn std::error::Error + Send + Sync>> {
        let (engine, settings) = (StatusCollector::start(backend).await, shared.settings.clone());
        shared.state.send_modify(|state| {
            (state.backend, state.hostname) = (Some(engine.backend.clone()), engine.hostname.clone());
            (state.machine, state.clock_offset) = (engine.machine, engine.clock_offset);
        });
        let mut refreshes = shared.refreshes.subscribe();
        let mut tracker = ContainerTracker {
            prober: settings
                .probes
                .map(|probes| {
                    probes.to_prober(&engine.backend).map(|prober| prober.limited_to(settings.probed.clone()))
                })
                .transpose()?,
            engine,
            shared,
            subscription: None,
            events: EventLog::default(),
            is_stale: false,
            inspected: HashSet::new(),
            measurements: HashMap::new(),
            groups: HashMap::new(),
            stand_ins: HashMap::new(),
            sample_permits: Arc::new(Semaphore::new(MAX_CONCURRENCY)),
            size_permits: Arc::new(Semaphore::new(if settings.is_live {
                1
            } else {
                MAX_CONCURRENT_INSPECTS
            })),
        };
        loop {
            let began = Instant::now();
            tracker.poll(began).await?;
            let mut due = began + settings.refresh.min(Duration::from_secs(u32::MAX.into()));
            if std::mem::take(&mut tracker.is_stale) && settings.is_live {
                due = due.min(Instant::now() + DEBOUNCE);
            }
            loop {
                let is_urgent = tokio::select! {
                    is_change = tracker.next_event() => is_change && settings.is_live,
                    _ = refreshes.changed() => {
                        tracker.inspected.clear();
                        for own in tracker.measurements.values_mut() {
                            (own.usage.started, own.probe.started) = (None, None);
                        }
                        true
                    }
                    () = sleep_until(due) => break,
                };
                if is_urgent {
                    due = due.min(Instant::now() + DEBOUNCE);
                }
            }
        }
    }

    /// Replaces the events with the engine's history, and subscribes to the later ones.
    async fn subscribe(&mut self) {
        self.events = EventLog::default();
        let (engine, mut last) = (self.engine.clone(), self.engine.now() - EVENT_HISTORY);
        let add = |event: &ContainerEvent| {
            last = last.max(event.time.unwrap_or(last));
            self.add_event(event);
        };
        self.events.forgotten_before = engine.read_events(EVENT_HISTORY, add).await;
        // An engine may withhold the response until its first event, which must not delay the poll.
        let events = stream::once(async move { engine.backend.events(Some(last), None).await }).try_flatten();
        let is_new =
            move |event: &ContainerEvent| std::future::ready(event.time.is_none_or(|time| time > last));
        self.subscription = Some(events.try_filter(is_new).boxed());
    }

    /// Records the next event, and returns whether it changes a selected container. Cancel safe.
    async fn next_event(&mut self) -> bool {
        let Some(subscription) = &mut self.subscription else { return std::future::pending().await };
        if let Some(Ok(event)) = subscription.next().await {
            return self.add_event(&event);
        }
        self.subscription = None;
        self.inspected.clear();
        false
    }

    fn add_event(&mut self, event: &ContainerEvent) -> bool {
        let unlisted =
            (!self.measurements.contains_key(&event.id)).then(|| self.engine.backend.subject_of(event));
        let is_selected = unlisted.as_ref().is_none_or(|one| (self.shared.settings.selects)(one));
        if !is_selected || matches!(&event.action, ContainerAction::Other(action) if action != "update") {
            return false;
        }
        self.inspected.remove(&event.id);
        let now = self.engine.now();
        self.events.add(event, now);
        let Some(stand_in) = unlisted.and_then(|one| one.to_stand_in()) else { return true };
        // Until it is removed, an inspection may show that it is a server.
        if event.action != ContainerAction::Destroy {
            return false;
        }
        self.events.forget(&event.id);
        self.stand_ins.insert(stand_in.name.clone(), (event.time.unwrap_or(now), stand_in)).is_none()
    }

    /// Lists the containers, inspects the changed ones, publishes the result and starts the measurements.
    async fn poll(&mut self, began: Instant) -> Result<(), ClientError> {
        let (began_at, shared) = (unix_now(), self.shared.clone());
        let mut listed = self.engine.backend.list().await?;
        listed.retain(|one| (shared.settings.selects)(one));
        let (listed, unchanged): (Vec<_>, Vec<_>) =
            listed.into_iter().partition(|one| !shared.settings.is_live || self.has_changed(one));
        // A live watch keeps a container that the inspection misses, because a removal causes the next poll at once.
        let (engine, is_live) = (&self.engine, shared.settings.is_live);
        let inspect = |one: Deployment| async move {
            engine.inspect(one.clone(), false).await.or(is_live.then_some(one))
        };
        let inspections: Vec<_> = listed.into_iter().map(inspect).collect();
        let inspected: Vec<_> =
            stream::iter(inspections).buffer_unordered(MAX_CONCURRENT_INSPECTS).collect().await;
        let (stand_ins, mut changed): (Vec<_>, Vec<_>) =
            inspected.into_iter().flatten().partition(Deployment::is_stand_in);
        let now = self.engine.now();
        self.stand_ins.extend(stand_ins.into_iter().map(|one| (one.name.clone(), (now, one))));
        let mut ids: HashSet<String> = changed.iter().chain(&unchanged).map(|one| one.id.clone()).collect();
        self.inspected.retain(|id| ids.contains(id));
        // After a failure the list's data is shown, and the next poll tries again.
        self.inspected.extend(changed.iter().filter(|one| one.details.is_some()).map(|one| one.id.clone()));
        self.wait_for_die_events(&changed, &ids).await;
        if self.subscription.is_none() {
            self.subscribe().await;
        }
        // A container keeps its name.
        let is_taken = |name: &String| changed.iter().chain(&unchanged).any(|one| one.name == *name);
        self.stand_ins.retain(|name, (last_call, _)| now - *last_call < DAY && !is_taken(name));
        ids.extend(self.stand_ins.values().map(|(_, one)| one.id.clone()));
        changed.extend(self.stand_ins.values().map(|(_, one)| one.clone()));
        self.measurements.retain(|id, _| ids.contains(id));
        shared.state.send_modify(|state| {
            state.containers.retain(|id, _| ids.contains(id));
            for one in changed {
                let known = state.containers.entry(one.id.clone()).or_default();
                if run_of(&known.deployment) != run_of(&one) {
                    self.measurements.remove(&one.id);
                    known.run =
                        RunMeasurements { liveness: known.run.liveness.for_next_run(), ..Default::default() };
                }
                known.deployment = Arc::new(one);
            }
            for (id, known) in &mut state.containers {
                known.events = self.events.get(id);
            }
            state.removed = self.events.removed(&ids, self.engine.now());
            if self.engine.backend.has_unix_socket() {
                log_disk::measure(state);
            }
            (state.began, state.listed_at) = (Some((began, began_at)), Some(unix_now()));
            (state.outage, state.error) = (None, None);
            // Inside the update, so that a reader of this poll waits for its measurements.
            for known in state.containers.values().filter(|known| !known.deployment.is_stand_in()) {
                self.measure(known, began, ids.len() as u32);
            }
            let groups = managed_groups(state.containers.values().map(|known| &*known.deployment));
            state.groups.retain(|name, _| groups.contains(name));
            self.groups.retain(|name, _| groups.contains(name));
            groups.into_iter().for_each(|name| self.read_group(name, began));
        });
        Ok(())
    }

    fn has_changed(&self, listed: &Deployment) -> bool {
        let state = self.shared.state.borrow();
        let known = state.containers.get(&listed.id).filter(|_| self.inspected.contains(&listed.id));
        known.is_none_or(|known| {
            // A pod's inspection costs no request, and its workload's counts change without an event of its own.
            listed.replica.is_some()
                || known.deployment.state != listed.state
                || known.deployment.dead_proxy != listed.dead_proxy
                || known.deployment.shared_network != listed.shared_network
        })
    }

    /// Reads the stream until it has the exits since the previous poll, because it can lag behind the list.
    async fn wait_for_die_events(&mut self, changed: &[Deployment], ids: &HashSet<String>) {
        let exited: Vec<(String, Option<Nanos>)> = {
            let known = &self.shared.state.borrow().containers;
            let before = |one: &Deployment| known.get(&one.id).map(|known| run_of(&known.deployment));
            let exited = changed
                .iter()
                .filter(|one| one.state == ContainerState::Exited && before(one) != Some(run_of(one)));
            let vanished = known
                .values()
                .map(|known| &*known.deployment)
                .filter(|one| one.has_processes() && !one.is_stand_in() && !ids.contains(&one.id));
            // A cluster's events come from the same cache as its list.
            exited
                .chain(vanished)
                .filter(|one| one.replica.is_none())
                .map(|one| (one.id.clone(), run_of(one).1))
                .collect()
        };
        while self.engine.backend.engine().is_none()
            && self.subscription.is_some()
            && self.next_event().now_or_never().is_some()
        {}
        let deadline = Instant::now() + DIE_TIMEOUT;
        for (id, started) in exited {
            while self.subscription.is_some() && self.events.get(&id).exits.last().copied() <= started {
                let Ok(is_change) = timeout_at(deadline, self.next_event()).await else { return };
                self.is_stale |= is_change;
            }
        }
    }

    /// Starts reading a group's status, if that is due.
    fn read_group(&mut self, name: String, began: Instant) {
        let (engine, shared) = (self.engine.clone(), self.shared.clone());
        let GroupReading { reading, shell } = self.groups.entry(name.clone()).or_default();
        let shell = shell.clone();
        reading.start_if_due((&self.shared, began), self.shared.settings.refresh, async move {
            let status = engine.read_group(&name, &mut *shell.lock().await).await;
            shared.state.send_modify(|state| match status {
                Some(status) => drop(state.groups.insert(name, status)),
                None => drop(state.groups.remove(&name)),
            });
        });
    }

    /// Starts the measurements of a container that are due. `count` is the number of containers.
    fn measure(&mut self, known: &WatchedContainer, began: Instant, count: u32) {
        let (settings, poll) = (&self.shared.settings, (&*self.shared, began));
        let own = self.measurements.entry(known.deployment.id.clone()).or_default();
        let context = || (self.engine.clone(), self.shared.clone(), known.deployment.clone());
        if let Some(interval) = settings.layer_sizes.filter(|_| known.deployment.replica.is_none()) {
            let ((engine, shared, one), permits) = (context(), self.size_permits.clone());
            own.size.start_if_due(poll, interval, async move {
                let (_permit, mut sized) = (permits.acquire().await, Deployment::clone(&one));
                if engine.backend.inspect(&mut sized, true).await.is_ok() {
                    shared.update(&one.id, |known| known.written = sized.written);
                }
            });
        }
        if !known.deployment.has_processes() {
            return;
        }
        let ((engine, shared, one), permits, sampler) =
            (context(), self.sample_permits.clone(), own.sampler.clone());
        let spacing =
            if settings.is_live && one.replica.is_none() { SAMPLE_SPACING * count } else { Duration::ZERO };
        own.usage.start_if_due(poll, settings.refresh.max(spacing), async move {
            let _permit = permits.acquire().await;
            let (usage, now) =
                (engine.backend.usage(&one.id, Some(&mut *sampler.lock().await)).await.ok(), engine.now());
            shared.update(&one.id, |WatchedContainer { deployment, run, .. }| {
                run.samples
                    .retain(|sample| sample.time >= now.saturating_sub(shared.settings.limits.sustained));
                run.samples.extend(
                    usage.as_ref().map(|usage| UsageSample::new(deployment, usage, engine.machine, now)),
                );
                run.usage = usage;
            });
        });
        let Some((prober, probes)) = self.prober.clone().zip(settings.probes) else { return };
        let has_passed = known.run.liveness.result.is_some() && known.run.liveness.fault.is_none();
        if probes.mode == ProbeMode::Sessionless
            && has_passed
            && self.shared.serving.borrow().contains(&known.deployment.id)
        {
            return;
        }

        let ((engine, shared, one), mut liveness) = (context(), known.run.liveness.clone());
        let has_answer = has_passed || liveness.fault == Some(ProbeFault::Limited);
        own.probe.start_if_due(
            poll,
            if has_answer { probes.interval } else { settings.refresh },
            async move {
                liveness.check(&prober, &one, shared.settings.limits.probe_limits(), engine.now()).await;
                shared.update(&one.id, |known| known.run.liveness = liveness);
            },
        );
    }
}

/// Identifies a run of a container, or the time after it.
fn run_of(one: &Deployment) -> (ContainerState, Option<Nanos>) {
    (one.state.clone(), one.details.as_ref().and_then(|details| details.started))
}
