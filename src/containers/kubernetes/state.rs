//! The watch cache: pods, their controllers and their warnings, and the container events that their changes amount to.
//!
//! * A pod is identified by its uid. A deleted one stays for a while, because its log files and streams outlive it.
//! * The API has times in whole seconds. Events get distinct, increasing times, and an exit the end of its second, so
//!   that it follows the last lines of its run.
//!
//! It performs no I/O and has no clock.

use std::collections::{BTreeMap, HashMap, HashSet, VecDeque};
use std::sync::Arc;

use super::error::ClusterError;
use super::objects::{Controller, Pod, Warning, condition};
use crate::base::event::{MINUTE, Nanos, SECOND};
use crate::base::sorting::SharedSort as _;
use crate::containers::discovery::PodExclusions;
use crate::containers::events::{ContainerAction, ContainerEvent};

/// How long a deleted pod is kept, and how many.
const DELETED_RETENTION: Nanos = 10 * MINUTE;
const MAX_DELETED: usize = 4096;

/// Events kept per pod, and restarts per workload.
const MAX_HISTORY: usize = 100;

/// The kinds of workloads whose own objects are watched.
pub(super) const CONTROLLERS: [&str; 3] = ["Deployment", "StatefulSet", "DaemonSet"];

/// Identifies a controller: namespace, kind and name.
pub(super) type ControllerKey = (String, &'static str, String);

/// A pod in the cache.
#[derive(Clone, Default)]
pub struct PodEntry {
    /// Its latest object.
    pub pod: Arc<Pod>,
    /// Whether it has been deleted.
    pub is_deleted: bool,
    /// The [version](ClusterState::version) of its latest change.
    pub version: u64,
    /// The version that added it.
    pub first_version: u64,
    /// The events of its server, each with the version that added it.
    events: VecDeque<(u64, ContainerEvent)>,
    /// The runs whose start is in `events`, and whether their exit is.
    reported: Vec<(String, bool)>,
    is_stopping: bool,
}

impl PodEntry {
    /// The events of its server that were added after a [version](ClusterState::version).
    pub fn events_after(&self, version: u64) -> impl Iterator<Item = &ContainerEvent> {
        self.events.iter().filter(move |(added, _)| *added > version).map(|(_, event)| event)
    }
}

/// A controller in the cache.
#[derive(Default)]
pub(super) struct ControllerEntry {
    pub object: Controller,
    /// The restarts of its deleted pods, and the latest of their times.
    pub restarts: u64,
    pub past_restarts: Vec<Nanos>,
}

/// The watched objects of a cluster.
#[derive(Default)]
pub struct ClusterState {
    /// The user's choice of the server's container.
    pub(super) chosen: Option<String>,
    pub(super) exclusions: PodExclusions,
    pods: HashMap<String, PodEntry>,
    /// The uids of the deleted pods with the times of their deletion, oldest first.
    deleted: VecDeque<(Nanos, String)>,
    pub(super) controllers: BTreeMap<ControllerKey, ControllerEntry>,
    /// The labels of the deleted controllers whose pods are still known, so that these stay selected to their last line.
    last_labels: BTreeMap<ControllerKey, BTreeMap<String, String>>,
    /// By the uids of the pod and of the event.
    warnings: BTreeMap<(String, String), Warning>,
    /// The failing watches of pods and controllers, by path.
    failures: BTreeMap<String, ClusterError>,
    version: u64,
    /// The version of the latest change to a controller.
    controllers_version: u64,
    /// The time of the latest event.
    clock: Nanos,
}

impl ClusterState {
    pub(crate) fn new(chosen: Option<String>) -> ClusterState {
        ClusterState { chosen, version: 1, ..ClusterState::default() }
    }

    /// Grows with every change to a pod or controller. It is never 0.
    pub fn version(&self) -> u64 {
        self.version
    }

    /// Why the cache is out of date.
    pub fn failure(&self) -> Option<&ClusterError> {
        self.failures.values().next()
    }

    pub(super) fn set_failure(&mut self, watch: &str, failure: Option<ClusterError>) -> bool {
        let before = self.failures.remove(watch);
        self.failures.extend(failure.clone().map(|error| (watch.to_owned(), error)));
        before != failure
    }

    /// The pod with this uid, even if it was deleted recently.
    pub fn pod(&self, uid: &str) -> Option<&PodEntry> {
        self.pods.get(uid)
    }

    /// All pods, including the recently deleted ones.
    pub fn pods(&self) -> impl Iterator<Item = &PodEntry> {
        self.pods.values()
    }

    /// Whether a namespace has a pod or a controller.
    pub(super) fn has_namespace(&self, name: &str) -> bool {
        self.pods().any(|entry| entry.pod.namespace() == name)
            || self.controllers.keys().any(|(own, ..)| own == name)
    }

    /// The warnings about a pod.
    pub(super) fn warnings_of<'a>(&'a self, uid: &'a str) -> impl Iterator<Item = &'a Warning> {
        let later = self.warnings.range((uid.to_owned(), String::new())..);
        later.take_while(move |((pod, _), _)| pod == uid).map(|(_, warning)| warning)
    }

    pub(super) fn controller_key(pod: &Pod) -> Option<ControllerKey> {
        let (kind, name) = pod.owner();
        let kind = CONTROLLERS.into_iter().find(|known| *known == kind)?;
        Some((pod.namespace().to_owned(), kind, name.to_owned()))
    }

    pub(super) fn controller_of(&self, pod: &Pod) -> Option<&ControllerEntry> {
        self.controllers.get(&ClusterState::controller_key(pod)?)
    }

    /// The labels of a pod's workload.
    pub(super) fn workload_labels(&self, pod: &Pod) -> Option<&BTreeMap<String, String>> {
        let key = ClusterState::controller_key(pod)?;
        self.controllers
            .get(&key)
            .map(|entry| &entry.object.metadata.labels)
            .or_else(|| self.last_labels.get(&key))
    }

    /// Whether a pod's workload is unknown because of an outage, or because it was deleted before the pod.
    pub fn has_missed_workload(&self, entry: &PodEntry) -> bool {
        let is_ending = entry.is_deleted || entry.pod.metadata.deletion_timestamp.is_some();
        let is_unknown =
            ClusterState::controller_key(&entry.pod).is_some() && self.workload_labels(&entry.pod).is_none();
        is_unknown && (is_ending || self.failure().is_some())
    }

    fn remove_controller(&mut self, key: ControllerKey) {
        let Some(entry) = self.controllers.remove(&key) else { return };
        self.last_labels.insert(key, entry.object.metadata.labels);

        if self.last_labels.len() > 2 * self.pods.len() {
            let used: HashSet<_> =
                self.pods().filter_map(|entry| ClusterState::controller_key(&entry.pod)).collect();
            self.last_labels.retain(|key, _| used.contains(key));
        }
    }

    /// The events that were added after a version, oldest first. After the first call, a change without an event of its
    /// own, such as to a pod's readiness, gives an `update` without a time.
    pub(super) fn events_after(&self, version: u64) -> Vec<ContainerEvent> {
        let changed = || self.pods.values().filter(|entry| entry.version > version);
        let mut all = Vec::from_iter(changed().flat_map(|entry| entry.events_after(version)).cloned());
        all.shared_sort_by_key(|event| event.time);
        let update = |entry: &PodEntry| event(&entry.pod, ContainerAction::Other("update".to_owned()), None);
        all.extend(changed().filter(|_| version > 0).map(update));
        all
    }

    /// Applies a list of the pods in `namespace`, or in all. The pods that it lacks were deleted.
    pub(crate) fn replace_pods(&mut self, namespace: Option<&str>, listed: Vec<Pod>, now: Nanos) {
        let uids: HashSet<&str> = listed.iter().map(Pod::uid).collect();
        let known = || self.pods().filter(|entry| namespace.is_none_or(|own| entry.pod.namespace() == own));
        let is_first = known().next().is_none();
        let unlisted = known().filter(|entry| !entry.is_deleted && !uids.contains(entry.pod.uid()));
        let deleted = Vec::from_iter(unlisted.map(|entry| Pod::clone(&entry.pod)));
        deleted.into_iter().for_each(|pod| self.delete_pod(pod, now));
        listed.into_iter().for_each(|pod| self.store_pod(pod, !is_first));
    }

    /// Adds or updates a pod.
    pub(crate) fn apply_pod(&mut self, pod: Pod) {
        self.store_pod(pod, true);
    }

    /// `is_news`: the events follow all known ones, as opposed to being the history in a first list.
    fn store_pod(&mut self, pod: Pod, is_news: bool) {
        let new = || PodEntry { first_version: self.version + 1, ..PodEntry::default() };
        let entry = self.pods.entry(pod.uid().to_owned()).or_insert_with(new);
        if *entry.pod == pod {
            return;
        }
        self.version += 1;
        (entry.pod, entry.version) = (Arc::new(pod), self.version);
        let mut clock = if is_news { self.clock } else { 0 };
        for mut event in new_events(entry, self.chosen.as_deref()) {
            clock = event.time.unwrap_or(0).max(clock + 1);
            event.time = Some(clock);
            entry.events.push_back((self.version, event));
        }
        entry.events.drain(..entry.events.len().saturating_sub(MAX_HISTORY));
        self.clock = self.clock.max(clock);
    }

    /// Applies a pod's last object and marks it as deleted.
    pub(crate) fn delete_pod(&mut self, pod: Pod, now: Nanos) {
        let (uid, key) = (pod.uid().to_owned(), ClusterState::controller_key(&pod));
        self.store_pod(pod, true);
        let Some(entry) = self.pods.get_mut(&uid).filter(|entry| !entry.is_deleted) else { return };
        self.version += 1;
        (entry.is_deleted, entry.version) = (true, self.version);
        // A forced deletion shows no exit.
        let is_running = entry.reported.last().is_some_and(|(_, has_ended)| !has_ended);
        let end = [ContainerAction::Stop, ContainerAction::Die].into_iter().filter(|_| is_running);
        for action in end.chain([ContainerAction::Destroy]) {
            self.clock = now.max(self.clock + 1);
            entry.events.push_back((self.version, event(&entry.pod, action, Some(self.clock))));
        }
        if let Some(controller) = key.and_then(|key| self.controllers.get_mut(&key)) {
            controller.restarts += entry.pod.restarts();
            let starts = entry.events_after(0).filter(|event| event.action == ContainerAction::Start);
            let past = &mut controller.past_restarts;
            past.extend(starts.skip(1).filter_map(|event| event.time));
            past.drain(..past.len().saturating_sub(MAX_HISTORY));
        }
        self.deleted.push_back((now, uid));
        while let Some((time, uid)) = self.deleted.front()
            && (self.deleted.len() > MAX_DELETED || now - time > DELETED_RETENTION)
        {
            self.pods.remove(uid);
            self.deleted.pop_front();
        }
    }

    /// Applies a list of the controllers of one kind in `namespace`, or in all.
    pub(super) fn replace_controllers(
        &mut self,
        kind: &'static str,
        namespace: Option<&str>,
        listed: Vec<Controller>,
    ) {
        let keys: HashSet<_> =
            listed.iter().map(|one| (&one.metadata.namespace, &one.metadata.name)).collect();
        let unlisted = self.controllers.keys().filter(|(own, own_kind, name)| {
            *own_kind == kind && namespace.is_none_or(|listed| listed == own) && !keys.contains(&(own, name))
        });
        Vec::from_iter(unlisted.cloned()).into_iter().for_each(|key| self.remove_controller(key));
        listed.into_iter().for_each(|one| self.apply_controller(kind, one, false));
    }

    /// Adds, updates or removes a controller.
    pub(super) fn apply_controller(&mut self, kind: &'static str, object: Controller, is_deleted: bool) {
        let key = (object.metadata.namespace.clone(), kind, object.metadata.name.clone());
        self.version += 1;
        if is_deleted {
            return self.remove_controller(key);
        }
        let entry = self.controllers.entry(key).or_default();
        if entry.object.metadata.labels != object.metadata.labels {
            self.controllers_version = self.version;
        }
        entry.object = object;
    }

    /// The pods whose object or whose workload's labels may have changed after a version.
    pub fn changed_after(&self, version: u64) -> impl Iterator<Item = &PodEntry> {
        let are_all_changed = self.controllers_version > version;
        self.pods().filter(move |entry| entry.version > version || are_all_changed && !entry.is_deleted)
    }

    /// Applies a list of the warnings in `namespace`, or in all.
    pub(super) fn replace_warnings(&mut self, namespace: Option<&str>, listed: Vec<Warning>) {
        self.warnings.retain(|_, one| namespace.is_some_and(|listed| listed != one.metadata.namespace));
        listed.into_iter().for_each(|one| self.apply_warning(one, false));
    }

    /// Adds, updates or removes a warning. The API server deletes each after an hour.
    pub(super) fn apply_warning(&mut self, warning: Warning, is_deleted: bool) {
        let key = (warning.involved_object.uid.clone(), warning.metadata.uid.clone());
        // Remarks on a pod's DNS settings recur at every start, and keep none from succeeding.
        if is_deleted || warning.reason.contains("DNS") {
            self.warnings.remove(&key);
        } else {
            self.warnings.insert(key, warning);
        }
    }
}

fn event(pod: &Pod, action: ContainerAction, time: Option<Nanos>) -> ContainerEvent {
    ContainerEvent { id: pod.uid().to_owned(), name: None, action, time, attributes: Vec::new() }
}

/// The events that the entry's object shows and its history lacks.
fn new_events(entry: &mut PodEntry, chosen: Option<&str>) -> Vec<ContainerEvent> {
    let (pod, mut all) = (entry.pod.clone(), Vec::new());
    let is_stopping = pod.metadata.deletion_timestamp.is_some()
        || condition(&pod.status.conditions, "DisruptionTarget", "True").is_some();
    let status = pod.server(chosen).and_then(|server| pod.status_of(&server.name));
    let runs = Vec::from_iter(status.into_iter().flat_map(|status| status.runs()));
    for (at, run) in runs.iter().enumerate() {
        if !entry.reported.iter().any(|(id, _)| *id == run.id) {
            entry.reported.drain(..entry.reported.len().saturating_sub(2));
            entry.reported.push((run.id.clone(), false));
            all.push(event(&pod, ContainerAction::Start, run.started));
        }
        let Some((_, has_ended)) = entry.reported.iter_mut().find(|(id, _)| *id == run.id) else { continue };
        if is_stopping
            && at + 1 == runs.len()
            && !*has_ended
            && !std::mem::replace(&mut entry.is_stopping, true)
        {
            all.push(event(&pod, ContainerAction::Stop, None));
        }
        let Some((finished, code)) = run.exit.filter(|_| !*has_ended) else { continue };
        *has_ended = true;
        let time = finished.map(|second| second + SECOND - 1000);
        all.extend(run.is_out_of_memory.then(|| event(&pod, ContainerAction::OutOfMemory, time)));
        let attributes = vec![("exitCode".to_owned(), code.to_string())];
        all.push(ContainerEvent { attributes, ..event(&pod, ContainerAction::Die, time) });
    }
    all
}
