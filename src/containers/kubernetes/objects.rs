//! The parts of Kubernetes objects that mcpp reads. A missing member has its default, and unknown ones are ignored.

use std::collections::BTreeMap;

use serde::{Deserialize, Deserializer};

use crate::base::event::Nanos;
use crate::base::event::time::parse_rfc3339;
use crate::containers::deployment::is_harmless_variable;

/// Longer annotations, such as the last applied manifest, are not kept.
const MAX_ANNOTATION_BYTES: usize = 4096;

/// An annotation that repeats the whole manifest, with any secrets in it.
const LAST_APPLIED: &str = "kubectl.kubernetes.io/last-applied-configuration";

fn time<'de, D: Deserializer<'de>>(from: D) -> Result<Option<Nanos>, D::Error> {
    let text = Option::<String>::deserialize(from)?;
    Ok(text.and_then(|text| parse_rfc3339(text.as_bytes())).filter(|time| *time > 0))
}

fn annotations<'de, D: Deserializer<'de>>(from: D) -> Result<BTreeMap<String, String>, D::Error> {
    let mut all = BTreeMap::<String, String>::deserialize(from)?;
    all.retain(|key, value| key != LAST_APPLIED && value.len() <= MAX_ANNOTATION_BYTES);
    Ok(all)
}

fn variables<'de, D: Deserializer<'de>>(from: D) -> Result<Vec<Variable>, D::Error> {
    let mut all = Vec::<Variable>::deserialize(from)?;
    all.retain(|variable| variable.name == "MCP_TRANSPORT" || is_harmless_variable(&variable.name));
    all.shrink_to_fit();
    Ok(all)
}

/// Declares structs in the API's spelling.
macro_rules! objects {
    ($($(#[$doc:meta])* $visibility:vis struct $name:ident { $($(#[$rule:meta])* $field:ident: $ty:ty,)* })*) => {$(
        $(#[$doc])*
        #[derive(Clone, Default, PartialEq, Deserialize)]
        #[serde(default, rename_all = "camelCase")]
        $visibility struct $name { $($(#[$rule])* pub(super) $field: $ty,)* }
    )*};
}

objects! {
    /// A pod, or the template of one.
    pub struct Pod { metadata: Metadata, spec: PodSpec, status: PodStatus, }

    pub(super) struct Metadata {
        name: String,
        namespace: String,
        uid: String,
        resource_version: String,
        generation: i64,
        labels: BTreeMap<String, String>,
        #[serde(deserialize_with = "annotations")] annotations: BTreeMap<String, String>,
        owner_references: Vec<OwnerReference>,
        #[serde(deserialize_with = "time")] creation_timestamp: Option<Nanos>,
        #[serde(deserialize_with = "time")] deletion_timestamp: Option<Nanos>,
        #[serde(rename = "continue")] next_page: String,
    }

    pub(super) struct OwnerReference { kind: String, name: String, controller: bool, }

    pub(super) struct PodSpec {
        node_name: String,
        restart_policy: String,
        init_containers: Vec<ContainerSpec>,
        containers: Vec<ContainerSpec>,
        ephemeral_containers: Vec<ContainerSpec>,
    }

    pub(super) struct ContainerSpec {
        name: String,
        image: String,
        command: Vec<String>,
        args: Vec<String>,
        #[serde(deserialize_with = "variables")] env: Vec<Variable>,
        ports: Vec<ContainerPort>,
        resources: Resources,
        restart_policy: String,
        readiness_probe: Option<Present>,
        stdin: bool,
        tty: bool,
    }

    /// An object of which only the presence matters.
    pub(super) struct Present {}

    pub(super) struct Variable { name: String, value: String, }

    pub(super) struct ContainerPort { container_port: u16, protocol: String, }

    pub(super) struct Resources { limits: Quantities, }

    pub(super) struct Quantities { cpu: String, memory: String, }

    pub(super) struct PodStatus {
        phase: String,
        reason: String,
        message: String,
        conditions: Vec<Condition>,
        #[serde(rename = "podIP")] pod_ip: String,
        init_container_statuses: Vec<ContainerStatus>,
        container_statuses: Vec<ContainerStatus>,
        ephemeral_container_statuses: Vec<ContainerStatus>,
    }

    pub(super) struct Condition {
        #[serde(rename = "type")] kind: String,
        status: String,
        reason: String,
        message: String,
        #[serde(deserialize_with = "time")] last_transition_time: Option<Nanos>,
    }

    pub(super) struct ContainerStatus {
        name: String,
        #[serde(rename = "containerID")] container_id: String,
        ready: bool,
        started: Option<bool>,
        restart_count: u32,
        state: RunState,
        last_state: RunState,
    }

    pub(super) struct RunState { waiting: Option<RunFacts>, running: Option<RunFacts>, terminated: Option<RunFacts>, }

    /// The members of all three states.
    pub(super) struct RunFacts {
        reason: String,
        message: String,
        exit_code: i64,
        #[serde(rename = "containerID")] container_id: String,
        #[serde(deserialize_with = "time")] started_at: Option<Nanos>,
        #[serde(deserialize_with = "time")] finished_at: Option<Nanos>,
    }

    /// A Deployment, StatefulSet or DaemonSet.
    pub(super) struct Controller { metadata: Metadata, spec: ControllerSpec, status: ControllerStatus, }

    pub(super) struct ControllerSpec { replicas: Option<u32>, template: Pod, update_strategy: UpdateStrategy, }

    pub(super) struct UpdateStrategy { #[serde(rename = "type")] kind: String, rolling_update: RollingUpdate, }

    pub(super) struct RollingUpdate { partition: u32, }

    pub(super) struct ControllerStatus {
        observed_generation: i64,
        desired_number_scheduled: Option<u32>,
        updated_number_scheduled: u32,
        current_revision: String,
        update_revision: String,
        conditions: Vec<Condition>,
    }

    /// An event of the type `Warning`.
    pub(super) struct Warning {
        metadata: Metadata,
        involved_object: InvolvedObject,
        reason: String,
        message: String,
        #[serde(deserialize_with = "time")] last_timestamp: Option<Nanos>,
    }

    pub(super) struct InvolvedObject { uid: String, field_path: String, }

    /// Any object.
    pub(super) struct Named { metadata: Metadata, }
}

/// The condition of this type, if its status is `status`.
pub(super) fn condition<'a>(all: &'a [Condition], kind: &str, status: &str) -> Option<&'a Condition> {
    all.iter().find(|one| one.kind == kind && one.status == status)
}

/// Parses a quantity such as `250m`, `128Mi` or `1e9`.
pub(super) fn parse_quantity(text: &str) -> Option<f64> {
    const UNITS: [(&str, f64); 13] = [
        ("Ki", 1024.0),
        ("Mi", (1u64 << 20) as f64),
        ("Gi", (1u64 << 30) as f64),
        ("Ti", (1u64 << 40) as f64),
        ("Pi", (1u64 << 50) as f64),
        ("n", 1e-9),
        ("u", 1e-6),
        ("m", 1e-3),
        ("k", 1e3),
        ("M", 1e6),
        ("G", 1e9),
        ("T", 1e12),
        ("P", 1e15),
    ];
    let with_unit = UNITS.iter().find_map(|(unit, factor)| Some((text.strip_suffix(unit)?, *factor)));
    let (digits, factor) = with_unit.unwrap_or((text, 1.0));
    Some(digits.parse::<f64>().ok()? * factor).filter(|value| value.is_finite() && *value >= 0.0)
}
