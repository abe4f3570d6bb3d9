//! The subset of container engine API responses that mcpp reads. Every field is optional.

use serde::Deserialize;

use crate::base::net::lenient;

/// `/version`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(super) struct VersionInfo {
    #[serde(deserialize_with = "lenient::text")]
    pub(super) version: Option<String>,
    #[serde(deserialize_with = "lenient::text")]
    pub(super) api_version: Option<String>,
    #[serde(rename = "MinAPIVersion", deserialize_with = "lenient::text")]
    pub(super) min_api_version: Option<String>,
    #[serde(deserialize_with = "lenient::list")]
    pub(super) components: Vec<EngineComponent>,
}

/// A component listed by `/version`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(super) struct EngineComponent {
    #[serde(deserialize_with = "lenient::text")]
    pub(super) name: Option<String>,
}

/// `/info`: the container engine's host.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct SystemInfo {
    /// Host name.
    #[serde(deserialize_with = "lenient::text")]
    pub name: Option<String>,
    /// Total memory in bytes.
    #[serde(rename = "MemTotal", deserialize_with = "lenient::number")]
    pub memory: Option<i64>,
    /// Number of CPUs.
    #[serde(rename = "NCPU", deserialize_with = "lenient::number")]
    pub cpus: Option<i64>,
    /// System time, as RFC 3339.
    #[serde(rename = "SystemTime", deserialize_with = "lenient::text")]
    pub time: Option<String>,
    /// The engine's data directory, which also holds container logs.
    #[serde(rename = "DockerRootDir", deserialize_with = "lenient::text")]
    pub folder: Option<String>,
    /// Default log driver.
    #[serde(rename = "LoggingDriver", deserialize_with = "lenient::text")]
    pub log_driver: Option<String>,
}

/// An element of `/containers/json`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(super) struct ContainerSummary {
    #[serde(deserialize_with = "lenient::text")]
    pub(super) id: Option<String>,
    #[serde(deserialize_with = "lenient::texts")]
    pub(super) names: Vec<String>,
    #[serde(deserialize_with = "lenient::text")]
    pub(super) image: Option<String>,
    /// Podman omits the entry point.
    #[serde(deserialize_with = "lenient::text")]
    pub(super) command: Option<String>,
    /// Seconds since the epoch; Podman's native API returns a string.
    #[serde(deserialize_with = "lenient::number")]
    pub(super) created: Option<i64>,
    #[serde(deserialize_with = "lenient::text")]
    pub(super) state: Option<String>,
    #[serde(deserialize_with = "lenient::text")]
    pub(super) status: Option<String>,
    #[serde(deserialize_with = "lenient::pairs")]
    pub(super) labels: Vec<(String, String)>,
    #[serde(deserialize_with = "lenient::list")]
    pub(super) ports: Vec<PortSummary>,
    #[serde(deserialize_with = "lenient::value")]
    pub(super) network_settings: NetworkSettings,
    #[serde(deserialize_with = "lenient::number")]
    pub(super) size_rw: Option<i64>,
}

/// A port of [`ContainerSummary`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(super) struct PortSummary {
    #[serde(rename = "IP", deserialize_with = "lenient::text")]
    pub(super) address: Option<String>,
    #[serde(deserialize_with = "lenient::number")]
    pub(super) private_port: Option<i64>,
    #[serde(deserialize_with = "lenient::number")]
    pub(super) public_port: Option<i64>,
    #[serde(rename = "Type", deserialize_with = "lenient::text")]
    pub(super) protocol: Option<String>,
}

/// `/containers/ID/json`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(super) struct ContainerDetails {
    #[serde(deserialize_with = "lenient::text")]
    pub(super) id: Option<String>,
    #[serde(deserialize_with = "lenient::text")]
    pub(super) name: Option<String>,
    #[serde(deserialize_with = "lenient::text")]
    pub(super) created: Option<String>,
    #[serde(deserialize_with = "lenient::text")]
    pub(super) log_path: Option<String>,
    #[serde(deserialize_with = "lenient::number")]
    pub(super) restart_count: Option<i64>,
    #[serde(deserialize_with = "lenient::number")]
    pub(super) size_rw: Option<i64>,
    #[serde(deserialize_with = "lenient::value")]
    pub(super) state: StateDetails,
    #[serde(deserialize_with = "lenient::value")]
    pub(super) config: ContainerConfig,
    #[serde(deserialize_with = "lenient::value")]
    pub(super) host_config: HostConfig,
    #[serde(deserialize_with = "lenient::value")]
    pub(super) network_settings: NetworkSettings,
}

/// `State` of [`ContainerDetails`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(super) struct StateDetails {
    #[serde(deserialize_with = "lenient::text")]
    pub(super) status: Option<String>,
    #[serde(rename = "OOMKilled", deserialize_with = "lenient::value")]
    pub(super) oom_killed: Option<bool>,
    #[serde(deserialize_with = "lenient::number")]
    pub(super) pid: Option<i64>,
    #[serde(deserialize_with = "lenient::number")]
    pub(super) exit_code: Option<i64>,
    #[serde(deserialize_with = "lenient::text")]
    pub(super) error: Option<String>,
    #[serde(deserialize_with = "lenient::text")]
    pub(super) started_at: Option<String>,
    #[serde(deserialize_with = "lenient::text")]
    pub(super) finished_at: Option<String>,
    #[serde(deserialize_with = "lenient::value")]
    pub(super) health: HealthDetails,
}

/// `Health` of [`StateDetails`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(super) struct HealthDetails {
    #[serde(deserialize_with = "lenient::text")]
    pub(super) status: Option<String>,
    #[serde(deserialize_with = "lenient::number")]
    pub(super) failing_streak: Option<i64>,
    #[serde(deserialize_with = "lenient::list")]
    pub(super) log: Vec<HealthEntry>,
}

/// One run of a health check.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(super) struct HealthEntry {
    #[serde(deserialize_with = "lenient::number")]
    pub(super) exit_code: Option<i64>,
    #[serde(deserialize_with = "lenient::text")]
    pub(super) output: Option<String>,
}

/// `Config` of [`ContainerDetails`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(super) struct ContainerConfig {
    #[serde(deserialize_with = "lenient::value")]
    pub(super) tty: Option<bool>,
    #[serde(deserialize_with = "lenient::value")]
    pub(super) open_stdin: Option<bool>,
    #[serde(deserialize_with = "lenient::text")]
    pub(super) image: Option<String>,
    #[serde(deserialize_with = "lenient::pairs")]
    pub(super) labels: Vec<(String, String)>,
    #[serde(deserialize_with = "lenient::texts")]
    pub(super) env: Vec<String>,
    #[serde(deserialize_with = "lenient::list")]
    pub(super) entrypoint: Vec<String>,
    #[serde(deserialize_with = "lenient::list")]
    pub(super) cmd: Vec<String>,
    /// Keys such as `8000/tcp`, with empty objects.
    #[serde(deserialize_with = "lenient::pairs")]
    pub(super) exposed_ports: Vec<(String, PortBinding)>,
}

/// `HostConfig` of [`ContainerDetails`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(super) struct HostConfig {
    #[serde(deserialize_with = "lenient::value")]
    pub(super) log_config: LogConfig,
    #[serde(deserialize_with = "lenient::number")]
    pub(super) memory: Option<i64>,
    #[serde(deserialize_with = "lenient::number")]
    pub(super) nano_cpus: Option<i64>,
    #[serde(deserialize_with = "lenient::number")]
    pub(super) cpu_quota: Option<i64>,
    #[serde(deserialize_with = "lenient::number")]
    pub(super) cpu_period: Option<i64>,
    #[serde(deserialize_with = "lenient::text")]
    pub(super) cpuset_cpus: Option<String>,
    #[serde(deserialize_with = "lenient::value")]
    pub(super) auto_remove: Option<bool>,
    #[serde(deserialize_with = "lenient::value")]
    pub(super) restart_policy: RestartPolicy,
    #[serde(deserialize_with = "lenient::pairs")]
    pub(super) port_bindings: Vec<(String, Vec<PortBinding>)>,
}

/// The host's side of a published port.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(super) struct PortBinding {
    #[serde(deserialize_with = "lenient::text")]
    pub(super) host_ip: Option<String>,
    #[serde(deserialize_with = "lenient::text")]
    pub(super) host_port: Option<String>,
}

/// `RestartPolicy` of [`HostConfig`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(super) struct RestartPolicy {
    #[serde(deserialize_with = "lenient::text")]
    pub(super) name: Option<String>,
}

/// `LogConfig` of [`HostConfig`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(super) struct LogConfig {
    #[serde(rename = "Type", deserialize_with = "lenient::text")]
    pub(super) driver: Option<String>,
    #[serde(deserialize_with = "lenient::text")]
    pub(super) path: Option<String>,
    #[serde(rename = "Config", deserialize_with = "lenient::pairs")]
    pub(super) options: Vec<(String, String)>,
}

/// `NetworkSettings` of [`ContainerSummary`] and [`ContainerDetails`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(super) struct NetworkSettings {
    #[serde(deserialize_with = "lenient::pairs")]
    pub(super) networks: Vec<(String, Network)>,
}

/// A container's endpoint in a network.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default)]
pub(super) struct Network {
    #[serde(rename = "IPAddress", deserialize_with = "lenient::text")]
    pub(super) address: Option<String>,
}

/// A line of `/events`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default)]
pub(super) struct EventLine {
    #[serde(rename = "Type", deserialize_with = "lenient::text")]
    pub(super) kind: Option<String>,
    #[serde(rename = "Action", deserialize_with = "lenient::text")]
    pub(super) action: Option<String>,
    #[serde(deserialize_with = "lenient::text")]
    pub(super) status: Option<String>,
    #[serde(deserialize_with = "lenient::text")]
    pub(super) id: Option<String>,
    #[serde(rename = "Actor", deserialize_with = "lenient::value")]
    pub(super) actor: Actor,
    #[serde(deserialize_with = "lenient::number")]
    pub(super) time: Option<i64>,
    #[serde(rename = "timeNano", deserialize_with = "lenient::number")]
    pub(super) time_nano: Option<i64>,
    /// Podman's health check result. Docker appends it to the action.
    #[serde(rename = "HealthStatus", deserialize_with = "lenient::text")]
    pub(super) health_status: Option<String>,
}

/// `Actor` of [`EventLine`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default)]
pub(super) struct Actor {
    #[serde(rename = "ID", deserialize_with = "lenient::text")]
    pub(super) id: Option<String>,
    #[serde(rename = "Attributes", deserialize_with = "lenient::pairs")]
    pub(super) attributes: Vec<(String, String)>,
}

/// An engine's error: Docker has `message`, Podman `message` and `cause`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default)]
pub(super) struct ApiError {
    #[serde(deserialize_with = "lenient::text")]
    pub(super) message: Option<String>,
}

#[cfg(test)]
mod tests {
    use bollard::models;
    use serde::de::DeserializeOwned;

    use super::*;

    /// The reason for these types. Once bollard accepts one of these responses, its type can replace ours.
    #[test]
    fn responses_that_bollard_rejects_are_read() {
        fn check<Ours: DeserializeOwned + Default + PartialEq, Theirs: DeserializeOwned>(json: &str) {
            assert!(serde_json::from_str::<Ours>(json).unwrap() != Ours::default(), "{json}");
            assert!(serde_json::from_str::<Theirs>(json).is_err(), "{json}");
        }
        check::<VersionInfo, models::SystemVersion>(r#"{"Components":[{"Name":"Engine"}]}"#);
        check::<ContainerSummary, models::ContainerSummary>(r#"{"State":"initialized"}"#);
        check::<ContainerDetails, models::ContainerInspectResponse>(r#"{"State":{"Status":"stopped"}}"#);
        check::<EventLine, models::EventMessage>(r#"{"Type":"pod","Action":"start"}"#);
    }
}
