//! Converts the cache's pods to [`Deployment`]s, in the terms that the health rules have for containers.
//!
//! * A pod's state is that of its server's container. Its readiness is the health check.
//! * A workload without pods has a placeholder, built from its pod template.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use super::objects::{
    ContainerSpec, ContainerStatus, Controller, OwnerReference, Pod, RunFacts, Warning, condition,
    parse_quantity,
};
use super::state::{ClusterState, ControllerEntry, ControllerKey, PodEntry};
use crate::base::event::pod_calls::PodCalls;
use crate::base::event::{MINUTE, Nanos, ObservedElsewhere, Origin, SharedOrigin};
use crate::base::sorting::SharedSort as _;
use crate::containers::deployment::{CommandLine, ContainerState, Deployment, Details, HealthCheck, Port};
use crate::containers::replica::{Replica, RestartedSidecar, Wait, Workload};

/// A container that has not been ready yet is starting for this long, whatever its readiness probe says.
const START_PERIOD: Nanos = MINUTE;

/// The reasons for waiting that are part of every start.
const ROUTINE_WAITS: [&str; 3] = ["", "ContainerCreating", "PodInitializing"];

/// Lists the pods and placeholders, by namespace, name and age.
pub(super) fn list(state: &ClusterState, now: Nanos) -> Vec<Deployment> {
    let mut by_owner: BTreeMap<_, Vec<&Pod>> = BTreeMap::new();
    for entry in state.pods().filter(|entry| !entry.is_deleted) {
        by_owner.entry((entry.pod.namespace(), entry.pod.owner())).or_default().push(&entry.pod);
    }
    let mut all = Vec::new();
    for pods in by_owner.values() {
        let workload = Arc::new(summarise(state, pods[0], pods));
        let mut revised = HashMap::new();
        for pod in pods {
            let created = pod.metadata.creation_timestamp;
            revised.entry(pod.revision()).and_modify(|first| *first = created.min(*first)).or_insert(created);
        }
        all.extend(
            pods.iter().map(|pod| describe(state, pod, workload.clone(), revised[&pod.revision()], now)),
        );
    }
    for (key, entry) in &state.controllers {
        let (namespace, kind, name) = key;
        if !by_owner.contains_key(&(namespace.as_str(), (*kind, name.as_str()))) {
            let template = to_template(key, &entry.object);
            all.push(describe(state, &template, Arc::new(summarise(state, &template, &[])), None, now));
        }
    }
    mark_dead_proxies(&mut all);
    // As for a container engine, a level that rests on the list alone must not judge the age of restarts.
    all.iter_mut().for_each(|one| one.details = None);
    all.shared_sort_by_key(|one| (one.scoped_name(), one.created, one.id.clone()));
    all
}

/// The listed pod with its current status and details; `None` once it is deleted.
pub(super) fn inspect(state: &ClusterState, listed: &Deployment, now: Nanos) -> Option<Deployment> {
    let replica = listed.replica.as_deref()?;
    if replica.pod.is_empty() {
        return Some(Deployment { details: Some(Box::default()), ..listed.clone() });
    }
    let entry = state.pod(&listed.id).filter(|entry| !entry.is_deleted)?;
    let current = describe(state, &entry.pod, replica.workload.clone(), replica.revised, now);
    Some(Deployment { host: listed.host.clone(), dead_proxy: listed.dead_proxy.clone(), ..current })
}

impl ClusterState {
    /// A pod as a selection needs it. Its workload's counts are those of the pod alone.
    pub fn to_deployment(&self, entry: &PodEntry) -> Deployment {
        describe(self, &entry.pod, Arc::new(summarise(self, &entry.pod, &[&entry.pod])), None, 0)
    }

    /// The origin of the log of a pod's container.
    pub fn to_origin(&self, pod: &Pod, container: &str) -> Origin {
        pod.to_origin(container, self.workload_labels(pod).into_iter().flatten())
    }

    /// Adds to such an origin how its calls count beside those of the pod's other containers.
    pub fn to_log_origin(
        &self,
        pod: &Pod,
        container: &str,
        origin: Origin,
        calls: &PodCalls,
    ) -> Arc<SharedOrigin> {
        if pod.is_relayed(container) && self.chosen.is_none() {
            return SharedOrigin::with_observed(origin, ObservedElsewhere::sidecar());
        }

        let mut shared = SharedOrigin::new(origin);
        Arc::make_mut(&mut shared).pod_member = pod.has_sidecars().then(|| calls.join(container));
        shared
    }
}

/// A controller's pod template as a pod without a name.
fn to_template((namespace, kind, name): &ControllerKey, controller: &Controller) -> Pod {
    let mut pod = controller.spec.template.clone();
    let owner = OwnerReference { kind: (*kind).to_owned(), name: name.clone(), controller: true };
    (pod.metadata.name, pod.metadata.namespace) = (String::new(), namespace.clone());
    pod.metadata.owner_references = vec![owner];
    pod.metadata.creation_timestamp = controller.metadata.creation_timestamp;
    pod
}

fn has_ended(pod: &Pod) -> bool {
    matches!(pod.status.phase.as_str(), "Succeeded" | "Failed")
}

/// Whether a pod counts towards its workload's replicas.
fn is_current(pod: &Pod) -> bool {
    !has_ended(pod) && pod.metadata.deletion_timestamp.is_none()
}

fn is_ready(pod: &Pod) -> bool {
    is_current(pod) && condition(&pod.status.conditions, "Ready", "True").is_some()
}

/// A container's restarts, if it has any and its last exit is known.
fn to_restarted_sidecar(status: &ContainerStatus) -> Option<RestartedSidecar> {
    let run = status.runs().filter(|run| run.exit.is_some()).last().filter(|_| status.restart_count > 0)?;
    let (end, exit_code) = run.exit?;
    Some(RestartedSidecar {
        name: status.name.clone(),
        restarts: status.restart_count,
        last_run: run.started.or(end)?..end?,
        exit_code,
        is_out_of_memory: run.is_out_of_memory,
        running_since: status.state.running.as_ref().and_then(|facts| facts.started_at),
    })
}

/// Describes the workload of `example`, which has these pods.
fn summarise(state: &ClusterState, example: &Pod, pods: &[&Pod]) -> Workload {
    let count = |test: fn(&Pod) -> bool| pods.iter().filter(|pod| test(pod)).count() as u32;
    let (kind, name) = example.owner();
    let mut revisions = pods.iter().filter(|pod| !has_ended(pod)).map(|pod| pod.revision());
    let first_revision = revisions.next();
    let mut workload = Workload {
        namespace: example.namespace().to_owned(),
        kind: kind.to_owned(),
        name: name.to_owned(),
        desired: count(is_current),
        ready: count(is_ready),
        is_job: matches!(example.spec.restart_policy.as_str(), "Never" | "OnFailure") && kind != "Pod",
        is_rolling_out: revisions.any(|revision| Some(revision) != first_revision),
        restarts: pods.iter().map(|pod| pod.restarts()).sum(),
        ..Workload::default()
    };
    let Some(ControllerEntry { object, restarts, past_restarts }) = state.controller_of(example) else {
        return workload;
    };
    let (status, conditions) = (&object.status, &object.status.conditions);
    let stuck = condition(conditions, "Progressing", "False");
    let is_progressing = condition(conditions, "Progressing", "True")
        .is_some_and(|one| one.reason != "NewReplicaSetAvailable");
    workload.desired = object.spec.replicas.or(status.desired_number_scheduled).unwrap_or(1);
    // With these strategies, old pods stay for any time.
    let strategy = &object.spec.update_strategy;
    let has_old_pods = strategy.kind != "OnDelete"
        && strategy.rolling_update.partition == 0
        && (status.current_revision != status.update_revision
            || workload.is_rolling_out
                && status.desired_number_scheduled > Some(status.updated_number_scheduled));
    workload.is_scaled_to_zero = workload.desired == 0;
    workload.is_rolling_out = stuck.is_none()
        && (is_progressing || object.metadata.generation > status.observed_generation || has_old_pods);
    workload.failure =
        condition(conditions, "ReplicaFailure", "True").or(stuck).map(|one| one.message.clone());
    workload.restarts += restarts;
    workload.past_restarts.clone_from(past_restarts);
    workload
}

/// Marks the servers whose proxy has no ready pod.
fn mark_dead_proxies(all: &mut [Deployment]) {
    let mut dead = HashMap::new();
    for (proxy, replica) in all.iter().filter_map(|one| Some((one, one.replica.as_deref()?))) {
        let is_down = replica.workload.ready == 0;
        let target = proxy.proxy_for.clone().filter(|_| is_down);
        dead.extend(target.map(|target| ((replica.workload.namespace.clone(), target), proxy.name.clone())));
    }
    for one in all.iter_mut().filter(|_| !dead.is_empty()) {
        one.dead_proxy =
            dead.get(&(one.namespace().unwrap_or_default().to_owned(), one.name.clone())).cloned();
    }
}

/// `REASON: MESSAGE`, as far as there is either.
fn explain(facts: &RunFacts) -> String {
    let parts = [facts.reason.as_str(), facts.message.trim()];
    Vec::from_iter(parts.into_iter().filter(|part| !part.is_empty())).join(": ")
}

/// Why a container has no process, if that is no routine of a start and no exit of its process.
fn start_failure(status: &ContainerStatus) -> Option<String> {
    let last = status.state.terminated.as_ref().or(status.last_state.terminated.as_ref());
    let never_ran = last.filter(|facts| matches!(facts.reason.as_str(), "StartError" | "ContainerCannotRun"));
    let is_fault = |facts: &&RunFacts| {
        !ROUTINE_WAITS.contains(&facts.reason.as_str()) && facts.reason != "CrashLoopBackOff"
    };
    never_ran
        .or(status.state.waiting.as_ref().filter(is_fault))
        .filter(|_| status.state.running.is_none())
        .map(explain)
}

/// Why a server that has never run waits.
fn first_wait(pod: &Pod, server: Option<&ContainerStatus>, warning: Option<&Warning>) -> Wait {
    if let Some(unscheduled) = condition(&pod.status.conditions, "PodScheduled", "False") {
        let why = if unscheduled.message.is_empty() { &unscheduled.reason } else { &unscheduled.message };
        return Wait::Pending(why.clone());
    }
    for init in pod.status.init_container_statuses.iter().filter(|init| init.state.running.is_none()) {
        let exit = init.runs().last().and_then(|run| run.exit).filter(|(_, code)| *code != 0);
        let exit = exit.map(|(_, code)| format!("ended with exit code {code}"));
        if let Some(why) = start_failure(init).or(exit) {
            return Wait::CannotStart(format!("init container {}: {why}", init.name));
        }
    }
    if let Some(init) = pod.blocking_init_container() {
        return Wait::Starting(format!("waits for its init container {init}"));
    }
    let reason =
        server.and_then(|status| status.state.waiting.as_ref()).map_or("Pending", |facts| &facts.reason);
    // A missing volume or network shows only in an event.
    match warning.filter(|warning| warning.reason != "FailedScheduling" && reason == "ContainerCreating") {
        Some(warning) => Wait::CannotStart(format!("{}: {}", warning.reason, warning.message)),
        None => Wait::Starting(reason.to_owned()),
    }
}

/// The state of a pod's server, and why it waits.
fn lifecycle(
    pod: &Pod,
    server: Option<&ContainerStatus>,
    warning: Option<&Warning>,
) -> (ContainerState, Option<Wait>) {
    if pod.metadata.deletion_timestamp.is_some() {
        return (ContainerState::Removing, None);
    }
    if has_ended(pod) {
        return (ContainerState::Exited, None);
    }
    let Some(status) = server else { return (ContainerState::Waiting, Some(first_wait(pod, None, warning))) };
    if pod.node_lost_at().is_some() {
        return (ContainerState::Waiting, Some(Wait::NodeLost(pod.spec.node_name.clone())));
    }
    if status.state.running.is_some() {
        return (ContainerState::Running, None);
    }
    if let Some(why) = start_failure(status) {
        return (ContainerState::Waiting, Some(Wait::CannotStart(why)));
    }
    let Some((_, code)) = status.runs().last().and_then(|run| run.exit) else {
        return (ContainerState::Waiting, Some(first_wait(pod, server, warning)));
    };
    let is_final = pod.spec.restart_policy == "Never" || pod.spec.restart_policy == "OnFailure" && code == 0;
    let is_delayed = status.state.waiting.as_ref().is_some_and(|facts| facts.reason == "CrashLoopBackOff");
    (
        if is_final { ContainerState::Exited } else { ContainerState::Restarting },
        is_delayed.then_some(Wait::BackOff),
    )
}

/// Whether a container is between an exit and the readiness of its next run.
fn is_restarting(status: &ContainerStatus, now: Nanos) -> bool {
    let is_young = status.state.running.as_ref().is_none_or(|run| run.started_at > Some(now - START_PERIOD));
    !status.ready
        && is_young
        && status.runs().any(|run| run.exit.is_some())
        && start_failure(status).is_none()
}

/// The readiness of a running pod as a health check, with the cause of a failure.
fn readiness(
    pod: &Pod,
    server: &ContainerSpec,
    started: Option<Nanos>,
    probe: Option<&Warning>,
    now: Nanos,
) -> (Option<HealthCheck>, Option<String>) {
    let conditions = &pod.status.conditions;
    if condition(conditions, "Ready", "True").is_some() {
        return (server.readiness_probe.is_some().then_some(HealthCheck::Healthy), None);
    }
    // A sidecar's restart is no failed check, just as the server's is none.
    let sidecars = pod.status.container_statuses.iter().chain(&pod.status.init_container_statuses);
    let returns = |one: &&ContainerStatus| {
        one.name != server.name && pod.spec.restart_policy == "Always" && !pod.has_completed(one)
    };
    if sidecars.filter(returns).any(|one| is_restarting(one, now)) {
        return (None, None);
    }

    let unready = conditions.iter().find(|one| one.kind == "Ready");
    let was_ready = unready.and_then(|one| one.last_transition_time) > started;
    let is_young = started.is_some_and(|started| now - started < START_PERIOD);
    let own = pod.status_of(&server.name);
    if !was_ready && is_young || own.is_some_and(|status| status.started == Some(false)) {
        return (Some(HealthCheck::Starting), None);
    }
    let other =
        pod.status.container_statuses.iter().find(|status| !status.ready && status.name != server.name);
    let other = other.filter(|_| own.is_some_and(|status| status.ready)).map(|status| {
        let why =
            status.state.waiting.as_ref().map(|facts| format!(": {}", facts.reason)).unwrap_or_default();
        format!("its container {} is not ready{why}", status.name)
    });
    let reported = || {
        unready.map(|one| {
            if one.message.is_empty() { "the pod is not ready".to_owned() } else { one.message.clone() }
        })
    };
    (Some(HealthCheck::Unhealthy), other.or_else(|| probe.map(|one| one.message.clone())).or_else(reported))
}

fn describe(
    state: &ClusterState,
    pod: &Pod,
    workload: Arc<Workload>,
    revised: Option<Nanos>,
    now: Nanos,
) -> Deployment {
    let (chosen, none) = (state.chosen.as_deref(), ContainerSpec::default());
    let server = pod.server(chosen).unwrap_or(&none);
    let counted = pod.counted(chosen).unwrap_or(server);
    let (status, origin) = (pod.status_of(&server.name), state.to_origin(pod, &server.name));
    let latest_warning = |starts: &[&str]| {
        let matching = state
            .warnings_of(pod.uid())
            .filter(|one| starts.iter().any(|start| one.message.starts_with(start)));
        matching.max_by_key(|one| one.last_timestamp)
    };
    let (lifecycle, wait) = match (pod.name(), workload.is_scaled_to_zero) {
        ("", true) => (ContainerState::Exited, None),
        ("", false) => (ContainerState::Waiting, None),
        _ => lifecycle(pod, status, latest_warning(&[""])),
    };
    let runs = Vec::from_iter(status.into_iter().flat_map(ContainerStatus::runs));
    let (latest, is_running) = (runs.last(), lifecycle == ContainerState::Running);
    let started = latest.and_then(|run| run.started);
    let (health, check) = if is_running {
        readiness(pod, server, started, latest_warning(&["Readiness probe"]), now)
    } else {
        (None, None)
    };
    let liveness = latest_warning(&["Liveness probe", "Startup probe"]);
    let liveness =
        liveness.filter(|one| one.involved_object.field_path.ends_with(&format!("{{{}}}", server.name)));
    let ports = Vec::from_iter(
        std::iter::once(server)
            .chain(pod.containers().filter(|one| one.name != server.name))
            .flat_map(|one| &one.ports)
            .map(|port| Port {
                container_port: port.container_port,
                protocol: port.protocol.to_ascii_lowercase(),
                published: None,
            }),
    );
    let limit = |text: &str, scale: f64| {
        parse_quantity(text).map(|value| (value * scale).round() as u64).filter(|value| *value > 0)
    };
    let (transport, variables): (Vec<_>, Vec<_>) =
        server.env.iter().partition(|variable| variable.name == "MCP_TRANSPORT");
    // A relay's image has mcpp as its entry point.
    let entry_point = if counted.command.is_empty() && counted.name != server.name {
        vec!["mcpp".to_owned()]
    } else {
        counted.command.clone()
    };
    let details = Details {
        restarts: status.map(|status| status.restart_count.into()),
        out_of_memory: latest.is_some_and(|run| run.is_out_of_memory),
        started,
        finished: pod
            .node_lost_at()
            .filter(|_| is_current(pod))
            .or_else(|| runs.iter().rev().find_map(|run| run.exit?.0)),
        tty: server.tty,
        open_stdin: server.stdin,
        memory_limit: limit(&server.resources.limits.memory, 1.0),
        nano_cpus: limit(&server.resources.limits.cpu, 1e9),
        transport: transport.first().map(|variable| variable.value.clone()),
        variables: variables.iter().map(|variable| (variable.name.clone(), variable.value.clone())).collect(),
        entry_point: CommandLine(entry_point),
        arguments: CommandLine(counted.args.clone()),
        ports: ports.clone(),
        checks: Vec::from_iter(check),
        ..Details::default()
    };
    let sidecars = pod.statuses().filter(|one| one.name != server.name && !pod.has_completed(one));
    let mut deployment = Deployment {
        id: pod.uid().to_owned(),
        name: pod.deployment(),
        template: origin.template,
        image: origin.image,
        command: CommandLine(details.command().map(str::to_owned).collect()),
        labels: origin.labels,
        state: lifecycle,
        status: Some(format!("{}/{} ready", workload.ready, workload.desired)),
        health,
        created: pod.metadata.creation_timestamp,
        ports,
        addresses: Vec::from_iter(pod.status.pod_ip.parse().ok()),
        exit_code: latest.and_then(|run| Some(run.exit?.1)),
        should_run: !matches!(pod.spec.restart_policy.as_str(), "Never" | "OnFailure")
            && !workload.is_scaled_to_zero,
        details: Some(Box::new(details)),
        replica: Some(Box::new(Replica {
            workload,
            pod: pod.name().to_owned(),
            container: server.name.clone(),
            is_excluded: state.excludes(pod),
            logs: state.logs_of(pod),
            is_ready: is_ready(pod),
            wait,
            eviction: (pod.status.reason == "Evicted").then(|| pod.status.message.trim().to_owned()),
            failed_liveness: liveness.and_then(|one| Some((one.last_timestamp?, one.message.clone()))),
            revised,
            restarted_sidecars: sidecars.filter_map(to_restarted_sidecar).collect(),
        })),
        ..Deployment::default()
    };
    deployment.proxy_for = pod.proxied_workload().map(str::to_owned).or_else(|| deployment.find_proxy_for());
    if pod.name().is_empty() {
        deployment.id = deployment.scoped_name();
    }
    deployment
}
