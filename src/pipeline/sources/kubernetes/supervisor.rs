//! Starts a reader for each run of the selected pods' containers, as the watch cache shows them.
//!
//! * A pod whose labels change gets new origins, and its readers pause while it is not selected.
//! * A finished run's position is kept while the API still serves the run, so that a restart does not read it again.

use std::collections::{HashMap, HashSet};
use std::sync::atomic::Ordering;
use std::sync::{Arc, PoisonError};
use std::time::Duration;

use tokio::sync::{Semaphore, watch};
use tokio::task::JoinSet;
use tokio::time::{Instant, MissedTickBehavior, interval, sleep};

use super::Kubernetes;
use super::reader::{ReaderEnd, RunReader};
use super::reader_context::{ReaderContext, RunName, RunPosition};
use super::run_plan::{Expectation, RunPlanner, Sighting};
use crate::base::event::pod_calls::PodCalls;
use crate::base::event::{NO_TIME, Nanos, Origin, SharedOrigin, nanos, unix_now};
use crate::base::net::backoff::Backoff;
use crate::base::sorting::{IntoMap as _, SharedSort as _};
use crate::base::telemetry::coverage::{Hole, HoleCause};
use crate::base::telemetry::follow_status::FollowNotice;
use crate::base::telemetry::health::SourceHealth;
use crate::base::telemetry::read_counters::GapCause;
use crate::base::wording::count;
use crate::containers::Deployment;
use crate::containers::backend::Backend as _;
use crate::containers::events::{ContainerAction, ContainerEvent};
use crate::containers::kubernetes::{Cluster, ClusterState, ContainerRun, Pod, PodEntry};
use crate::containers::recent_events::RecentEvents;
use crate::containers::replica::PodLogs;
use crate::containers::select::ResolvedSelection;
use crate::pipeline::sources::container_files::pod_origin;
use crate::pipeline::sources::shared::lifecycle::{LifecycleSender, lifecycle_container, saved_event_time};
use crate::pipeline::sources::shared::start_times::{SelectionKey, SelectionStart, StartTimes};
use crate::pipeline::sources::shared::{RunMode, Shutdown, SourceError, SourceSender};

/// Requests that wait for their response at one time.
const MAX_CONCURRENT_REQUESTS: usize = 32;

/// After an outage of the API server, a kubelet takes up to ten seconds to report the runs that it has started meanwhile.
const STATUS_SYNC: Duration = Duration::from_secs(12);

/// The least time between two polls of any logs.
const POLL_SPACING: Duration = Duration::from_millis(50);

/// How often the logs without a stream are reported, and how many by name.
const REPORT_INTERVAL: Duration = Duration::from_secs(1);
const MAX_NAMED: usize = 20;

/// A pod that is or was selected.
#[derive(Default)]
struct KnownPod {
    name: String,
    /// Its runs by partition key, and whether each is still being read.
    runs: HashMap<String, bool>,
    planner: RunPlanner,
    is_selected: watch::Sender<bool>,
    /// The labels in the origins of its runs.
    labels: Vec<(String, String)>,
    calls: PodCalls,
    /// The version of the cache up to which its events were sent.
    version: u64,
    history: RecentEvents,
}

impl KnownPod {
    fn to_origin(&self, state: &ClusterState, pod: &Pod, run: &RunName) -> Arc<SharedOrigin> {
        state.to_log_origin(pod, &run.container, state.to_origin(pod, &run.container), &self.calls)
    }
}

struct Supervisor {
    source: Kubernetes,
    selection: ResolvedSelection,
    shared: Arc<ReaderContext>,
    /// By uid.
    pods: HashMap<String, KnownPod>,
    /// Each reader yields its pod's uid and its key.
    readers: JoinSet<(String, String, ReaderEnd)>,
    /// The version of the cache that has been applied; 0 before the start.
    version: u64,
    /// The time from which lifecycle events are wanted.
    events_since: Option<Nanos>,
    /// The lifecycle events of a single read, which must not wait in a queue.
    past_events: Vec<(Deployment, Vec<ContainerEvent>)>,
    /// The name of this process's pod.
    own_pod: Option<String>,
    has_outage: bool,
    /// The time of the latest line that an earlier process has delivered.
    read_until: Option<Nanos>,
    /// Set for `start: now`.
    start_times: Option<StartTimes>,
}

/// Reads until the end (`once`) or the shutdown.
pub(super) async fn run(
    source: Kubernetes,
    sender: SourceSender,
    mode: RunMode,
    mut shutdown: Shutdown,
) -> Result<(), SourceError> {
    let (sender, stop, started_at) = (Arc::new(sender), shutdown.clone(), unix_now());
    let key = SelectionKey::new(&source.engine, &source.selection, Some(source.logs));
    let selection_start = mode.from_now.then(|| SelectionStart::record(&sender, key, started_at));
    let health = sender.health().clone();
    let cluster = tokio::select! {
        connected = connect(&source, &sender, &health, mode) => connected?,
        _ = shutdown.wait_for(|stop| *stop) => return Ok(()),
    };
    let mut poll_turns = interval(POLL_SPACING);
    poll_turns.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let (polled, poll_delay, failing, denial) = Default::default();
    let mut supervisor = Supervisor {
        selection: source.selection.to_matcher(),
        pods: HashMap::new(),
        readers: JoinSet::new(),
        version: 0,
        events_since: source.since.max(saved_event_time(&sender)).max(mode.from_now.then_some(started_at)),
        past_events: Vec::new(),
        own_pod: hostname::get()
            .ok()
            .filter(|_| cluster.is_local())
            .map(|name| name.to_string_lossy().into_owned()),
        has_outage: false,
        read_until: None,
        start_times: None,
        shared: Arc::new(ReaderContext {
            lifecycle: source.events.then(|| LifecycleSender::new(sender.clone())),
            max_line_bytes: source.max_line_bytes,
            streams: Semaphore::new(source.max_streams),
            requests: Semaphore::new(MAX_CONCURRENT_REQUESTS),
            poll_turns: poll_turns.into(),
            current_from: watch::Sender::new(Some(Instant::now())),
            shutdown: stop,
            cluster,
            sender,
            health,
            mode,
            polled,
            poll_delay,
            failing,
            denial,
        }),
        source,
    };
    let mut changes = supervisor.shared.cluster.subscribe();
    supervisor.start(&changes.borrow_and_update(), selection_start);
    if mode.once {
        return supervisor.read_once().await;
    }
    supervisor.shared.sender.ready();
    let mut reports = interval(REPORT_INTERVAL);
    loop {
        tokio::select! {
            _ = shutdown.changed() => break,
            Ok(()) = changes.changed() => supervisor.apply(&changes.borrow_and_update()),
            Some(ended) = supervisor.readers.join_next() => {
                let (uid, key, end) = ended.unwrap_or_else(|error| std::panic::resume_unwind(error.into_panic()));
                if matches!(end, ReaderEnd::Stopped) {
                    break;
                }
                supervisor.pods.get_mut(&uid).and_then(|pod| pod.runs.insert(key, false));
                supervisor.retire(&changes.borrow(), &uid);
            }
            _ = reports.tick() => supervisor.report_polled(),
        }
    }

    if supervisor.shared.sender.last_read().has_begun() {
        supervisor.apply(&changes.borrow_and_update());
        supervisor.readers.join_all().await;
        supervisor.shared.sender.confirm_last_read();
    }
    Ok(())
}

/// Connects; without `once`, until it succeeds.
async fn connect(
    source: &Kubernetes,
    sender: &SourceSender,
    health: &SourceHealth,
    mode: RunMode,
) -> Result<Arc<Cluster>, SourceError> {
    let mut backoff = Backoff::default();
    loop {
        let connected = Cluster::connect(&source.engine.cluster).await;
        let failure = connected.as_ref().map_or_else(
            |error| Some(error.clone()),
            |cluster| cluster.subscribe().borrow().failure().cloned(),
        );
        let Some(error) = failure else {
            health.set_failure(None);
            return connected.map_err(|error| SourceError::Nothing(error.to_string()));
        };
        if mode.once {
            return Err(SourceError::Nothing(error.to_string()));
        }
        if health.failure().is_none() {
            tracing::warn!("{error}\n  waiting for it");
        }
        health.set_failure(Some(error.to_string()));
        sender.ready();
        sleep(backoff.next_delay()).await;
    }
}

impl Supervisor {
    /// Opens the runs that exist, and ends the saved ones that are gone.
    fn start(&mut self, state: &ClusterState, selection_start: Option<SelectionStart>) {
        let sender = self.shared.sender.clone();
        // The source's other partitions, such as the start times, have no run.
        let saved = |key: &String| {
            RunPosition::decode(key, sender.peek(key).filter(|saved| saved.get("run").is_some())?)
        };
        let saved = Vec::from_iter(sender.unclaimed().iter().filter_map(saved));
        self.read_until = saved.iter().filter_map(|position| position.cursor.latest).max();
        self.start_times = selection_start.map(|start| StartTimes::take(&sender, start, self.read_until));
        for RunPosition { run, .. } in &saved {
            self.pods.entry(run.uid.clone()).or_default().planner.note(&run.container, run.number);
        }
        self.warn_of_unused_names(state);
        self.apply(state);
        for RunPosition { run, is_done, .. } in saved {
            let (key, uid) = (run.key(), run.uid.clone());
            let is_listed = state.pod(&uid).is_some_and(|entry| entry.pod.runs().any(|one| one.id == run.id));
            let pod = self.pods.entry(uid.clone()).or_default();
            if pod.runs.contains_key(&key) {
                continue;
            }
            // A listed run is no longer selected, or not wanted.
            if is_done || is_listed {
                pod.runs.insert(key, false);
                self.retire(state, &uid);
            } else {
                let origin = pod_origin(&run.namespace, &run.pod, &run.uid, &run.container);
                let origin = SharedOrigin::new(Origin { deployment: Some(run.deployment.clone()), ..origin });
                // The reader reports the loss, unless the pod exists and is not selected.
                if state.pod(&uid).is_none_or(|entry| entry.is_deleted) {
                    pod.is_selected.send_replace(true);
                }
                self.spawn(run, origin, self.source.since, Expectation::Rest);
            }
        }
        let keys = sender.unclaimed();
        let unselected = keys
            .iter()
            .filter_map(|key| lifecycle_container(key))
            .filter(|uid| !self.pods.contains_key(*uid));
        unselected.for_each(|uid| self.shared.lifecycle.iter().for_each(|lifecycle| lifecycle.retire(uid)));
    }

    fn warn_of_unused_names(&self, state: &ClusterState) {
        let selection = &self.source.selection;
        let all = Vec::from_iter(state.changed_after(0).map(|entry| state.to_deployment(entry)));
        let resolved = selection.resolve(&all);
        let has_match = resolved.as_ref().is_ok_and(|choice| all.iter().any(|one| choice.matches(one)));
        self.shared.sender.progress().read.unmatched.add((self.shared.mode.once && !has_match).into());

        let warnings = match resolved {
            Ok(_) => Vec::from_iter(selection.describe_unused_names(&all)),
            Err(misses) => Vec::from_iter(misses.iter().map(ToString::to_string)),
        };

        for text in warnings {
            // Commands turn off this tracing target, because they say it themselves.
            tracing::warn!(target: "crate::pipeline::sources::docker::unmatched", "{text}");
        }
    }

    async fn read_once(mut self) -> Result<(), SourceError> {
        let shared = self.shared.clone();
        for (pod, events) in std::mem::take(&mut self.past_events) {
            let Some(lifecycle) = &shared.lifecycle else { break };
            lifecycle.send_past(&pod, &events, false, true).await;
        }
        shared.sender.ready();
        let (all, mut unreadable) = (self.readers.len(), Vec::new());
        for (.., end) in self.readers.join_all().await {
            if let ReaderEnd::Unreadable(why) = end {
                shared.sender.progress().read.failed.add(1);
                unreadable.push(why);
            }
        }
        shared.sender.confirm_last_read();
        match unreadable.pop().filter(|_| unreadable.len() + 1 == all) {
            Some(why) => Err(SourceError::Nothing(why)),
            None => Ok(()),
        }
    }

    /// Applies the changes of the cache.
    fn apply(&mut self, state: &ClusterState) {
        let follow = &self.shared.sender.progress().follow;
        if std::mem::replace(&mut self.has_outage, state.failure().is_some()) != self.has_outage {
            let why = state.failure().map(ToString::to_string);
            why.iter().for_each(|why| tracing::warn!("{why}\n  waiting for it"));
            follow.reconnects.add(why.is_none().into());
            if why.is_none() {
                follow.push_notice(FollowNotice::ClusterBack);
            }
            self.shared.current_from.send_replace(why.is_none().then(|| Instant::now() + STATUS_SYNC));
            self.shared.health.set_failure(why);
        }
        // Sorted, so that the order of partitions does not depend on a hash.
        let changed = state
            .changed_after(self.version)
            .map(|entry| ((entry.pod.name(), entry.pod.uid()), entry))
            .into_map();
        for entry in changed.into_values() {
            self.apply_pod(state, entry);
        }
        self.version = state.version();
        let selected = self.pods.values().filter(|pod| *pod.is_selected.borrow());
        let names: HashSet<&String> = selected.map(|pod| &pod.name).collect();
        self.shared.sender.progress().follow.deployments.set(names.len() as u64);
    }

    fn apply_pod(&mut self, state: &ClusterState, entry: &PodEntry) {
        let pod = &entry.pod;
        let is_start = self.version == 0;
        let deployment = state.to_deployment(entry);

        let is_selected = self.selection.matches(&deployment)
            && self.own_pod.as_deref() != Some(pod.name())
            && state.logs_of(pod) != PodLogs::NotChosen
            && !(is_start && entry.is_deleted);
        if !is_selected {
            return self.deselect(state, pod);
        }

        let known = self.pods.entry(pod.uid().to_owned()).or_default();
        let was_selected = known.is_selected.send_replace(true);
        if !was_selected && !is_start {
            self.shared.sender.progress().follow.push_notice(FollowNotice::Joined(pod.scoped_name()));
        }
        known.name = deployment.scoped_name();
        if known.labels != deployment.labels {
            known.labels.clone_from(&deployment.labels);
            for name in pod
                .runs()
                .map(|run| RunName::new(pod, &run))
                .filter(|name| known.runs.get(&name.key()) == Some(&true))
            {
                self.shared.sender.rename(&name.key(), &name.shown(), known.to_origin(state, pod, &name));
            }
        }
        self.send_events(state, entry, deployment);

        // A pod that is selected later has a past as well.
        let is_old = is_start || !was_selected && entry.first_version <= self.version;
        let runs = pod.runs().take(if self.source.logs { usize::MAX } else { 0 });
        for run in runs.filter(|run| state.reads(&run.container)) {
            self.open_run(state, pod, &run, is_old);
        }
        self.retire(state, pod.uid());
    }

    /// Pauses the readers of a pod that was selected. Its further runs and events are no loss.
    fn deselect(&mut self, state: &ClusterState, pod: &Pod) {
        let Some(known) = self.pods.get_mut(pod.uid()).filter(|_| self.version > 0) else { return };
        if known.is_selected.send_replace(false) {
            self.shared.sender.progress().follow.push_notice(FollowNotice::Left(pod.scoped_name()));
        }
        known.planner = RunPlanner::default();
        known.version = state.version();
        self.retire(state, pod.uid());
    }

    fn send_events(&mut self, state: &ClusterState, entry: &PodEntry, deployment: Deployment) {
        let Some(known) = self.pods.get_mut(entry.pod.uid()) else { return };
        let shared = &self.shared;
        let shown = entry.pod.scoped_name();
        let notice = |notice| shared.sender.progress().follow.push_notice(notice);

        let is_start = self.version == 0;
        let is_new = |event: &&ContainerEvent| !is_start || event.time >= self.events_since;
        let events = Vec::from_iter(entry.events_after(known.version).filter(is_new).cloned());
        known.version = state.version();
        for event in events.iter().filter(|_| !shared.mode.once) {
            shared
                .lifecycle
                .iter()
                .for_each(|lifecycle| lifecycle.send(event, &deployment, &mut known.history, false));
            match event.action {
                _ if is_start => {}
                ContainerAction::Die => notice(FollowNotice::Exited(shown.clone(), event.exit_code())),
                ContainerAction::Destroy => notice(FollowNotice::Removed(shown.clone())),
                _ => {}
            }
        }
        if shared.mode.once {
            self.past_events.push((deployment, events));
        }
    }

    /// Starts a run's reader, unless it has had one. `is_old`: the run is from before its pod was selected.
    fn open_run(&mut self, state: &ClusterState, pod: &Pod, run: &ContainerRun, is_old: bool) {
        let name = RunName::new(pod, run);
        let key = name.key();
        let known = self.pods.entry(name.uid.clone()).or_default();
        let saved = self.shared.sender.peek(&key).and_then(|position| RunPosition::decode(&key, position));
        if known.runs.contains_key(&key) && saved.as_ref().is_none_or(|saved| saved.is_done) {
            known.planner.note(&run.container, run.number);
            return;
        }
        known.runs.insert(key.clone(), false);

        let reached = saved.as_ref().map(|saved| saved.cursor.latest.unwrap_or(NO_TIME));
        let start_time = self.start_times.as_ref().filter(|_| is_old).and_then(|times| match self.version {
            0 => times.assign(&self.shared.sender, &key, reached, run.started),
            _ => saved.is_none().then(unix_now),
        });
        let since = self.source.since.max(start_time);
        let read_until = self.read_until.filter(|_| self.version == 0);
        let sighting = match saved {
            Some(RunPosition { is_done: true, .. }) => Sighting::Finished,
            Some(_) => Sighting::Resumed,
            None if is_old => {
                Sighting::Existing { wanted_from: start_time.into_iter().chain(read_until).min() }
            }
            None => Sighting::New,
        };

        let coverage = &self.shared.sender.progress().coverage;
        if self.version == 0 && coverage.is_asked() {
            deleted_runs(pod, run, &name).into_iter().for_each(|hole| coverage.add(hole));
        }

        let plan = known.planner.plan(run, sighting, since);
        let origin = known.to_origin(state, pod, &name);
        if plan.missed > 0 {
            let text =
                format!("{} before run {} left no log", count(plan.missed.into(), "run"), run.number + 1);
            self.shared.report_gap(GapCause::Removal, &name, &origin, &text);
        }
        if let Some(expectation) = plan.expectation {
            self.spawn(name, origin, since, expectation);
        }
    }

    fn spawn(
        &mut self,
        name: RunName,
        origin: Arc<SharedOrigin>,
        since: Option<Nanos>,
        expectation: Expectation,
    ) {
        let uid = name.uid.clone();
        let key = name.key();
        let known = self.pods.entry(uid.clone()).or_default();
        known.runs.insert(key.clone(), true);

        self.shared.sender.progress().follow.starts.add(1);
        let is_selected = known.is_selected.subscribe();
        let reader = RunReader::open(self.shared.clone(), name, origin, since, expectation, is_selected);
        self.readers.spawn(async move { (uid, key, reader.run().await) });
    }

    /// Discards the finished runs that the API has stopped serving, and a deleted pod once it has none.
    fn retire(&mut self, state: &ClusterState, uid: &str) {
        let Some(known) = self.pods.get_mut(uid) else { return };
        let entry = state.pod(uid).filter(|entry| !entry.is_deleted);
        // A deleted pod's last object still names its runs, and may be applied again.
        let is_pending =
            state.pod(uid).is_some_and(|entry| entry.version > known.version && known.version > 0);
        if is_pending || entry.is_none() && known.runs.values().any(|is_read| *is_read) {
            return;
        }
        known.runs.retain(|key, is_read| {
            let is_served = entry.is_some_and(|entry| entry.pod.runs().any(|run| key.starts_with(&run.id)));
            if !*is_read && !is_served {
                self.shared.sender.retire(key, None);
            }
            *is_read || is_served
        });
        if entry.is_none() {
            self.pods.remove(uid);
            self.shared.lifecycle.iter().for_each(|lifecycle| lifecycle.retire(uid));
        }
    }

    fn report_polled(&self) {
        self.shared.poll_delay.store(nanos(POLL_SPACING) * self.readers.len() as Nanos, Ordering::Relaxed);
        let mut names =
            std::mem::take(&mut *self.shared.polled.lock().unwrap_or_else(PoisonError::into_inner));
        if names.is_empty() {
            return;
        }
        names.shared_sort();
        let more = names.split_off(names.len().min(MAX_NAMED)).len();
        let more = if more > 0 { format!(" and {more} more") } else { String::new() };
        tracing::warn!(
            "all {} streams are in use, so these logs are read only every few seconds: {}{more}; select fewer pods, or raise \
             --max-streams or `max_streams`",
            self.source.max_streams,
            names.join(", ")
        );
    }
}

/// The runs before this one, if the API serves none of them. It does not show a rotation within a run, so the source never
/// confirms its report.
fn deleted_runs(pod: &Pod, run: &ContainerRun, name: &RunName) -> Option<Hole> {
    let is_oldest = !pod.runs().any(|other| other.container == run.container && other.number < run.number);
    let started = run.started.filter(|_| is_oldest && run.number > 0)?;
    Some(Hole::before(&name.shown(), HoleCause::Rotation, None, started))
}
