//! The facts that a Kubernetes pod has beyond those of a container.

use std::ops::Range;
use std::sync::Arc;

use serde_json::{Value, json};

use crate::base::event::Nanos;

/// The user of the containers that mcpp describes. It is the first one that `useradd` creates.
pub const POD_USER: u32 = 1000;

/// A container's `securityContext` that Pod Security `restricted` admits. The kubelet accepts only a numeric user as not root.
pub fn restricted_security_context() -> Value {
    json!({
        "runAsNonRoot": true, "runAsUser": POD_USER, "allowPrivilegeEscalation": false,
        "capabilities": { "drop": ["ALL"] }, "seccompProfile": { "type": "RuntimeDefault" },
    })
}

/// The controller of pods, such as a Deployment. A pod without one is its own workload.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Workload {
    /// Its namespace.
    pub namespace: String,
    /// `Deployment`, `StatefulSet`, `CronJob`, `Pod` and so on.
    pub kind: String,
    /// The name of its object.
    pub name: String,
    /// The replicas that it should have. Without access to its object, the pods that have not ended.
    pub desired: u32,
    /// Its ready pods.
    pub ready: u32,
    /// Whether its object asks for no replicas.
    pub is_scaled_to_zero: bool,
    /// Whether its pods are expected to end.
    pub is_job: bool,
    /// Whether it is replacing its pods with those of a new revision.
    pub is_rolling_out: bool,
    /// Why it cannot create pods or finish a rollout.
    pub failure: Option<String>,
    /// The restarts of its pods, including those that were deleted during the watch.
    pub restarts: u64,
    /// The times of the latest restarts of the deleted pods.
    pub past_restarts: Vec<Nanos>,
}

impl Workload {
    /// Whether kubectl accepts `resource` as its kind, as in `deploy` or `deployments.apps`.
    pub fn is_resource(&self, resource: &str) -> bool {
        let resource = resource.split('.').next().unwrap_or_default().to_ascii_lowercase();
        self.kind.eq_ignore_ascii_case(match resource.as_str() {
            "deploy" => "Deployment",
            "sts" => "StatefulSet",
            "ds" => "DaemonSet",
            "cj" => "CronJob",
            full => full.strip_suffix('s').unwrap_or(full),
        })
    }
}

/// Why a pod's server has no process.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Wait {
    /// The kubelet is preparing it; with the reason.
    Starting(String),
    /// No node takes it; with the scheduler's message.
    Pending(String),
    /// Its image, settings or init container keep it from starting; with the cause.
    CannotStart(String),
    /// Its node, which has this name, has stopped reporting.
    NodeLost(String),
    /// It has crashed repeatedly, and the kubelet delays the next run.
    BackOff,
}

/// A pod as a replica of its workload.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Replica {
    /// Its workload.
    pub workload: Arc<Workload>,
    /// The pod's name; empty in the placeholder of a workload without pods.
    pub pod: String,
    /// The name of the server's container.
    pub container: String,
    /// Whether the user has excluded its namespace, or all its containers.
    pub is_excluded: bool,
    /// Whether the user's choice of containers leaves a log to read.
    pub logs: PodLogs,
    /// Whether Services send requests to it.
    pub is_ready: bool,
    /// Why the server does not run.
    pub wait: Option<Wait>,
    /// Why the kubelet evicted it.
    pub eviction: Option<String>,
    /// The time and message of the latest failure of its liveness or startup probe.
    pub failed_liveness: Option<(Nanos, String)>,
    /// The creation time of the oldest pod of its revision.
    pub revised: Option<Nanos>,
    /// Its other containers that have restarted.
    pub restarted_sidecars: Vec<RestartedSidecar>,
}

/// Whether a pod has logs to read.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum PodLogs {
    /// A chosen container has run.
    #[default]
    Present,
    /// None has started.
    NotStarted,
    /// It has none of the chosen containers.
    NotChosen,
}

/// A container beside a pod's server that has restarted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RestartedSidecar {
    /// Its name in the pod.
    pub name: String,
    /// Its restarts since the pod's creation.
    pub restarts: u32,
    /// The period of the last run that has ended.
    pub last_run: Range<Nanos>,
    /// The exit code of that run.
    pub exit_code: i64,
    /// Whether that run was killed for lack of memory.
    pub is_out_of_memory: bool,
    /// The start of the current run.
    pub running_since: Option<Nanos>,
}
