//! The facts in one pod's object: its workload, its server, the runs of its containers and the origins of their logs.

use super::objects::{ContainerSpec, ContainerStatus, Pod, RunFacts, condition};
use crate::base::event::pod::{
    CONTAINER_LABEL, NAMESPACE_LABEL, NODE_LABEL, OWNER_LABEL, POD_LABEL, UID_LABEL, is_scheduled_time,
};
use crate::base::event::{Nanos, Origin, template_of};
use crate::containers::deployment::{TEMPLATE, relay_flags};

/// The label that holds the template on the platform's Deployments.
const PLATFORM_TEMPLATE: &str = "mcp-template.io/template-name";

/// The label with which the platform and kmcp mark their workloads.
const MANAGED_BY: &str = "app.kubernetes.io/managed-by";

/// The server's container in the pods of the platform and of kmcp.
const PLATFORM_CONTAINER: &str = "mcp-server";

/// The container of ToolHive's proxy, whose workload has the name of its server's.
const TOOLHIVE_PROXY: &str = "toolhive";

/// The last words of the names that meshes and operators give the containers they add.
const SIDECAR_ROLES: [&str; 8] =
    ["proxy", "sidecar", "envoy", "dataplane", "daprd", "vault-agent", "exporter", "collector"];

/// Annotations that have the effect of a container's label, because a label's value cannot hold a URL.
const LABEL_ANNOTATIONS: [&str; 2] = ["mcpp.url", "mcpp.as"];

/// One run of a container: the life of one process, with one log.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ContainerRun {
    /// The container's name in the pod.
    pub container: String,
    /// The container runtime's id, without its scheme.
    pub id: String,
    /// The restarts before it.
    pub number: u32,
    /// How the log API addresses it.
    pub slot: RunSlot,
    /// Its start, in whole seconds.
    pub started: Option<Nanos>,
    /// Its end, in whole seconds, and its exit code.
    pub exit: Option<(Option<Nanos>, i64)>,
    /// Whether it was killed for lack of memory.
    pub is_out_of_memory: bool,
}

impl ContainerRun {
    /// Its end, in whole seconds.
    pub fn finished(&self) -> Option<Nanos> {
        self.exit?.0
    }
}

/// The two runs of a container whose logs the API serves.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum RunSlot {
    /// The run of the container's state.
    #[default]
    Latest,
    /// The run of its last state.
    Previous,
}

impl ContainerStatus {
    /// The known runs, oldest first.
    pub(super) fn runs(&self) -> impl Iterator<Item = ContainerRun> {
        let run = |facts: &RunFacts, id: &str, number, slot, has_ended: bool| ContainerRun {
            container: self.name.clone(),
            id: id.rsplit('/').next().unwrap_or_default().to_owned(),
            number,
            slot,
            started: facts.started_at,
            exit: has_ended.then_some((facts.finished_at, facts.exit_code)),
            is_out_of_memory: facts.reason == "OOMKilled",
        };
        let (running, ended) = (self.state.running.as_ref(), self.state.terminated.as_ref());
        let latest = running.or(ended).map(|facts| {
            let id = if facts.container_id.is_empty() { &self.container_id } else { &facts.container_id };
            run(facts, id, self.restart_count, RunSlot::Latest, running.is_none())
        });
        // A waiting container has not counted its next run yet.
        let number = self.restart_count.saturating_sub(latest.is_some().into());
        let previous = self.last_state.terminated.as_ref();
        let previous = previous.map(|facts| run(facts, &facts.container_id, number, RunSlot::Previous, true));
        let previous = previous.filter(|one| latest.as_ref().is_none_or(|latest| latest.id != one.id));
        previous.into_iter().chain(latest).filter(|one| !one.id.is_empty())
    }
}

impl ContainerSpec {
    /// Whether its name is that of a sidecar, and nothing ties it to MCP or to its workload.
    fn has_sidecar_name(&self, workload: &str) -> bool {
        let image = self.image.rsplit('/').next().unwrap_or_default();
        let is_own = workload.ends_with(&self.name) || self.name.contains("mcp") || image.contains("mcp");
        !is_own && SIDECAR_ROLES.iter().any(|role| self.name.ends_with(role))
    }

    fn runs_relay(&self) -> bool {
        let words = Vec::from_iter(self.command.iter().chain(&self.args).map(String::as_str));
        relay_flags(words, self.command.is_empty() && self.image.contains("mcpp")).is_some()
    }
}

impl Pod {
    /// Its uid.
    pub fn uid(&self) -> &str {
        &self.metadata.uid
    }

    /// Its name.
    pub fn name(&self) -> &str {
        &self.metadata.name
    }

    /// Its namespace.
    pub fn namespace(&self) -> &str {
        &self.metadata.namespace
    }

    /// `NAMESPACE/POD`
    pub fn scoped_name(&self) -> String {
        format!("{}/{}", self.namespace(), self.name())
    }

    /// The uid in the name of its log directory. A static pod's differs from that of its mirror in the API.
    pub fn log_uid(&self) -> &str {
        self.annotation("kubernetes.io/config.mirror").unwrap_or(self.uid())
    }

    /// Its annotations, without very long ones.
    pub fn annotations(&self) -> impl Iterator<Item = (&String, &String)> {
        self.metadata.annotations.iter()
    }

    fn annotation(&self, key: &str) -> Option<&str> {
        self.metadata.annotations.get(key).map(String::as_str)
    }

    pub(super) fn label(&self, key: &str) -> Option<&str> {
        self.metadata.labels.get(key).map(String::as_str)
    }

    /// Identifies the pod template that it was created from.
    pub(super) fn revision(&self) -> Option<&str> {
        ["pod-template-hash", "rollouts-pod-template-hash", "controller-revision-hash"]
            .iter()
            .find_map(|key| self.label(key))
    }

    /// The kind and name of its workload.
    pub(super) fn owner(&self) -> (&str, &str) {
        let controller =
            self.metadata.owner_references.iter().find(|owner| owner.controller && owner.kind != "Node");
        let Some(owner) = controller else { return ("Pod", self.name()) };
        let (parent, suffix) = owner.name.rsplit_once('-').unwrap_or_default();
        match owner.kind.as_str() {
            "ReplicaSet" if self.label("pod-template-hash") == Some(suffix) => ("Deployment", parent),
            "ReplicaSet" if self.revision() == Some(suffix) => ("Rollout", parent),
            "Job" if is_scheduled_time(suffix) => ("CronJob", parent),
            kind => (kind, &owner.name),
        }
    }

    /// The workload whose proxy it is, if ToolHive has created it as one.
    pub(super) fn proxied_workload(&self) -> Option<&str> {
        let is_proxy = self.spec.containers.first().is_some_and(|first| first.name == TOOLHIVE_PROXY);
        (is_proxy && self.label("toolhive") == Some("true")).then(|| self.owner().1)
    }

    /// The name of its deployment.
    pub fn deployment(&self) -> String {
        self.proxied_workload().map_or_else(|| self.owner().1.to_owned(), |server| format!("{server}-proxy"))
    }

    pub(super) fn containers(&self) -> impl Iterator<Item = &ContainerSpec> + Clone {
        self.spec.containers.iter().chain(&self.spec.init_containers).chain(&self.spec.ephemeral_containers)
    }

    pub(super) fn status_of(&self, container: &str) -> Option<&ContainerStatus> {
        self.statuses().find(|status| status.name == container)
    }

    pub(super) fn statuses(&self) -> impl Iterator<Item = &ContainerStatus> {
        self.status
            .init_container_statuses
            .iter()
            .chain(&self.status.container_statuses)
            .chain(&self.status.ephemeral_container_statuses)
    }

    /// The known runs of all its containers.
    pub fn runs(&self) -> impl Iterator<Item = ContainerRun> {
        self.statuses().flat_map(ContainerStatus::runs)
    }

    /// Whether a container must end before the others start, unlike a sidecar among the init containers.
    fn is_init_step(&self, container: &str) -> bool {
        self.spec.init_containers.iter().any(|one| one.name == container && one.restart_policy != "Always")
    }

    /// Whether a container has done its work, and will not run again.
    pub(super) fn has_completed(&self, status: &ContainerStatus) -> bool {
        let may_end = self.is_init_step(&status.name) || self.spec.restart_policy != "Always";
        may_end && status.state.terminated.as_ref().is_some_and(|facts| facts.exit_code == 0)
    }

    /// The running init container that the others wait for.
    pub(super) fn blocking_init_container(&self) -> Option<&str> {
        let mut running =
            self.status.init_container_statuses.iter().filter(|one| one.state.running.is_some());
        running
            .find(|one| self.is_init_step(&one.name) || one.started == Some(false))
            .map(|one| one.name.as_str())
    }

    /// The restarts of its containers. As in kubectl, those of a finished initialisation do not count.
    pub(super) fn restarts(&self) -> u64 {
        let counted =
            self.statuses().filter(|one| !(self.is_init_step(&one.name) && self.has_completed(one)));
        counted.map(|status| u64::from(status.restart_count)).sum()
    }

    /// Since when it is not ready only because its node is not. The rest of its status is then out of date.
    pub(super) fn node_lost_at(&self) -> Option<Nanos> {
        condition(&self.status.conditions, "ContainersReady", "True")?;
        let unready = condition(&self.status.conditions, "Ready", "False");
        unready.filter(|one| one.reason != "ReadinessGatesNotReady")?.last_transition_time
    }

    /// The name of its node, if that has stopped reporting.
    pub fn lost_node(&self) -> Option<&str> {
        self.node_lost_at().map(|_| self.spec.node_name.as_str())
    }

    /// Whether it has a container of this name.
    pub fn has_container(&self, name: &str) -> bool {
        self.containers().any(|one| one.name == name)
    }

    /// The container that runs the server. `chosen` is the user's choice.
    pub(super) fn server(&self, chosen: Option<&str>) -> Option<&ContainerSpec> {
        let default = self.annotation("kubectl.kubernetes.io/default-container");
        let mut names = [chosen, default, Some(PLATFORM_CONTAINER), Some("mcp")].into_iter().flatten();
        let named = names.find_map(|name| self.containers().find(|one| one.name == name));
        // A patch puts a relay's container first, and a mesh its proxy.
        let rank = |one: &&ContainerSpec| {
            let is_relay = one.runs_relay();
            (!is_relay && one.has_sidecar_name(self.owner().1), is_relay)
        };
        named.or_else(|| self.spec.containers.iter().min_by_key(rank))
    }

    /// The container whose command shows how calls are logged, if not the server's: the user's choice, or else a relay.
    pub(super) fn counted(&self, chosen: Option<&str>) -> Option<&ContainerSpec> {
        self.containers().find(|one| chosen.map_or_else(|| one.runs_relay(), |name| one.name == name))
    }

    /// Whether a relay in another container reports this one's calls.
    pub(super) fn is_relayed(&self, container: &str) -> bool {
        let mut relays = self.containers().filter(|one| one.runs_relay()).peekable();
        relays.peek().is_some() && relays.all(|relay| relay.name != container)
    }

    /// Whether several of its containers run at a time.
    pub(super) fn has_sidecars(&self) -> bool {
        self.containers().filter(|one| !self.is_init_step(&one.name)).count() > 1
    }

    /// The template of a workload that the platform has named `TEMPLATE-8HEX`. Only its Deployment has the label.
    fn template_from_name(&self) -> Option<&str> {
        let ("Deployment", name) = self.owner() else { return None };
        let (template, hash) = name.rsplit_once('-')?;
        let is_hash = hash.len() == 8 && hash.bytes().all(|byte| byte.is_ascii_hexdigit());
        (is_hash && self.has_container(PLATFORM_CONTAINER) && self.label(MANAGED_BY) != Some("kmcp"))
            .then_some(template)
    }

    /// The origin of a container's log. The labels of its `workload` count as the pod's.
    pub fn to_origin<'a>(
        &'a self,
        container: &str,
        workload: impl IntoIterator<Item = (&'a String, &'a String)>,
    ) -> Origin {
        let ((kind, owner), name) = (self.owner(), self.deployment());
        let names = [
            (NAMESPACE_LABEL, self.namespace()),
            (POD_LABEL, self.name()),
            (UID_LABEL, self.uid()),
            (CONTAINER_LABEL, container),
            (NODE_LABEL, &self.spec.node_name),
            (OWNER_LABEL, &format!("{kind}/{owner}")),
        ];
        let annotations = self.annotations().filter(|(key, _)| LABEL_ANNOTATIONS.contains(&key.as_str()));
        let others = annotations.chain(&self.metadata.labels).chain(workload);
        let mut origin = Origin::default();
        // The first value wins, so that no label of the pod can change its namespace.
        let names = names.into_iter().filter(|(_, value)| !value.is_empty());
        for (key, value) in names.chain(others.map(|(key, value)| (key.as_str(), value.as_str()))) {
            if origin.label(key).is_none() {
                origin.labels.push((key.to_owned(), value.to_owned()));
            }
        }
        let labelled = [TEMPLATE, PLATFORM_TEMPLATE]
            .iter()
            .find_map(|key| origin.label(key).filter(|one| !one.is_empty()));
        let template =
            labelled.or_else(|| self.template_from_name()).or_else(|| template_of(&name)).map(str::to_owned);
        Origin {
            template,
            deployment: Some(name),
            container: Some(format!("{}/{container}", self.name())),
            image: self.containers().find(|one| one.name == container).map(|one| one.image.clone()),
            ..origin
        }
    }
}
