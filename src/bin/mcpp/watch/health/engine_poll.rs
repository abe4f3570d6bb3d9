//! The facts that a container engine gives about its containers at one moment.

use std::collections::{BTreeMap, HashMap};

use mcpp::base::event::pod::NAMESPACE_LABEL;
use mcpp::base::event::{Nanos, ServerId};
use mcpp::containers::Deployment;
use mcpp::containers::recent_events::RecentEvents;
use mcpp::containers::resource_usage::Machine;
use mcpp::containers::status_collector::DeploymentStatus;

/// The latest poll of one container engine.
#[derive(Clone, Debug, Default)]
pub struct EnginePoll {
    /// The engine's configured address; empty for the default engine.
    pub engine: String,
    /// The [host](ServerId::host) of its containers.
    pub host: String,
    /// When the poll began; `None` until the first has finished.
    pub began: Option<Nanos>,
    /// Why the engine is unreachable.
    pub error: Option<String>,
    /// Whether the backend is a Kubernetes cluster.
    pub is_cluster: bool,
    /// Whether a stop request may leave no event, as in Podman 4.
    pub omits_stops: bool,
    /// The monitored containers.
    pub statuses: Vec<DeploymentStatus>,
    /// The events of the monitored containers that were removed in the last 10 minutes, by id.
    pub removed: HashMap<String, RecentEvents>,
    /// The capacity of the host.
    pub machine: Machine,
    /// Log file sizes by container id, where the file is accessible.
    pub log_bytes: HashMap<String, u64>,
    /// Usage in percent of the file systems with logs, by mount point.
    pub disks: BTreeMap<String, f64>,
}

impl EnginePoll {
    /// The identity of one of its containers.
    pub fn id_of(&self, one: &Deployment) -> ServerId {
        let namespace = one.label(NAMESPACE_LABEL).unwrap_or_default().to_owned();
        ServerId { name: one.name.clone(), namespace, host: self.host.clone() }
    }

    /// Whether the poll has reached the engine.
    pub fn has_succeeded(&self) -> bool {
        self.began.is_some() && self.error.is_none()
    }
}
