//! The subset of container engine API responses that mcpp reads. Every field is optional.

use serde::de::DeserializeOwned;
use serde::{Deserialize, Deserializer};

use crate::base::net::lenient;

/// The type of a field, which decides how it is read.
trait Lenient: DeserializeOwned + Default {
    fn read<'de, D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        lenient::value(from)
    }
}

impl Lenient for bool {}
impl Lenient for String {}

impl Lenient for Option<String> {
    fn read<'de, D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        lenient::text(from)
    }
}

impl Lenient for Option<i64> {
    fn read<'de, D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        lenient::number(from)
    }
}

impl<T: Lenient> Lenient for Vec<T> {
    fn read<'de, D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        lenient::list(from)
    }
}

impl<T: Lenient> Lenient for Vec<(String, T)> {
    fn read<'de, D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        lenient::pairs(from)
    }
}

/// Declares structs in the API's spelling. Their fields are lenient, and as visible as the struct.
macro_rules! responses {
    ($($(#[$doc:meta])* $visibility:vis struct $name:ident { $($(#[$rule:meta])* $field:ident: $ty:ty,)* })*) => {$(
        $(#[$doc])*
        #[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
        #[serde(default, rename_all = "PascalCase")]
        $visibility struct $name {
            $($(#[$rule])* #[serde(deserialize_with = "Lenient::read")] $visibility $field: $ty,)*
        }

        impl Lenient for $name {}
    )*};
}

responses! {
    /// `/version`.
    pub(super) struct VersionInfo {
        version: Option<String>,
        api_version: Option<String>,
        #[serde(rename = "MinAPIVersion")]
        min_api_version: Option<String>,
        components: Vec<EngineComponent>,
    }

    /// A component listed by `/version`.
    pub(super) struct EngineComponent {
        name: Option<String>,
    }

    /// `/info`: the container engine's host.
    pub struct SystemInfo {
        /// Host name.
        name: Option<String>,
        /// Total memory in bytes.
        #[serde(rename = "MemTotal")]
        memory: Option<i64>,
        /// Number of CPUs.
        #[serde(rename = "NCPU")]
        cpus: Option<i64>,
        /// System time, as RFC 3339.
        #[serde(rename = "SystemTime")]
        time: Option<String>,
        /// The engine's data directory, which also holds container logs.
        #[serde(rename = "DockerRootDir")]
        folder: Option<String>,
        /// Default log driver.
        #[serde(rename = "LoggingDriver")]
        log_driver: Option<String>,
        /// Names and values that describe the image store.
        #[serde(rename = "DriverStatus")]
        storage: Vec<Vec<String>>,
    }

    /// An element of `/containers/json`.
    pub(super) struct ContainerSummary {
        id: Option<String>,
        names: Vec<String>,
        image: Option<String>,
        /// Podman omits the entry point.
        command: Option<String>,
        /// Seconds since the epoch; Podman's native API returns a string.
        created: Option<i64>,
        state: Option<String>,
        status: Option<String>,
        labels: Vec<(String, String)>,
        ports: Vec<PortSummary>,
        network_settings: NetworkSettings,
        host_config: HostConfigSummary,
        size_rw: Option<i64>,
    }

    /// `HostConfig` of [`ContainerSummary`].
    pub(super) struct HostConfigSummary {
        /// The name of a network, or `container:ID`.
        network_mode: Option<String>,
    }

    /// A port of [`ContainerSummary`].
    pub(super) struct PortSummary {
        #[serde(rename = "IP")]
        address: Option<String>,
        private_port: Option<i64>,
        public_port: Option<i64>,
        #[serde(rename = "Type")]
        protocol: Option<String>,
    }

    /// `/containers/ID/json`.
    pub(super) struct ContainerDetails {
        id: Option<String>,
        name: Option<String>,
        created: Option<String>,
        log_path: Option<String>,
        restart_count: Option<i64>,
        size_rw: Option<i64>,
        state: StateDetails,
        config: ContainerConfig,
        host_config: HostConfig,
        network_settings: NetworkSettings,
    }

    /// `State` of [`ContainerDetails`].
    pub(super) struct StateDetails {
        status: Option<String>,
        #[serde(rename = "OOMKilled")]
        oom_killed: bool,
        pid: Option<i64>,
        exit_code: Option<i64>,
        error: Option<String>,
        started_at: Option<String>,
        finished_at: Option<String>,
        health: HealthDetails,
    }

    /// `Health` of [`StateDetails`].
    pub(super) struct HealthDetails {
        status: Option<String>,
        failing_streak: Option<i64>,
        log: Vec<HealthEntry>,
    }

    /// One run of a health check.
    pub(super) struct HealthEntry {
        output: Option<String>,
    }

    /// `Config` of [`ContainerDetails`].
    pub(super) struct ContainerConfig {
        tty: bool,
        open_stdin: bool,
        image: Option<String>,
        labels: Vec<(String, String)>,
        env: Vec<String>,
        entrypoint: Vec<String>,
        cmd: Vec<String>,
        /// Keys such as `8000/tcp`, with empty objects.
        exposed_ports: Vec<(String, PortBinding)>,
    }

    /// `HostConfig` of [`ContainerDetails`].
    pub(super) struct HostConfig {
        log_config: LogConfig,
        memory: Option<i64>,
        nano_cpus: Option<i64>,
        cpu_quota: Option<i64>,
        cpu_period: Option<i64>,
        cpuset_cpus: Option<String>,
        auto_remove: bool,
        restart_policy: RestartPolicy,
        port_bindings: Vec<(String, Vec<PortBinding>)>,
    }

    /// The host's side of a published port.
    pub(super) struct PortBinding {
        host_ip: Option<String>,
        host_port: Option<String>,
    }

    /// `RestartPolicy` of [`HostConfig`].
    pub(super) struct RestartPolicy {
        name: Option<String>,
    }

    /// `LogConfig` of [`HostConfig`].
    pub(super) struct LogConfig {
        #[serde(rename = "Type")]
        driver: Option<String>,
        path: Option<String>,
        #[serde(rename = "Config")]
        options: Vec<(String, String)>,
    }

    /// `NetworkSettings` of [`ContainerSummary`] and [`ContainerDetails`].
    pub(super) struct NetworkSettings {
        networks: Vec<(String, Network)>,
    }

    /// A container's endpoint in a network.
    pub(super) struct Network {
        #[serde(rename = "IPAddress")]
        address: Option<String>,
    }

    /// A line of `/events`.
    pub(super) struct EventLine {
        #[serde(rename = "Type")]
        kind: Option<String>,
        action: Option<String>,
        #[serde(rename = "status")]
        status: Option<String>,
        #[serde(rename = "id")]
        id: Option<String>,
        actor: Actor,
        #[serde(rename = "time")]
        time: Option<i64>,
        #[serde(rename = "timeNano")]
        time_nano: Option<i64>,
        /// Podman's health check result. Docker appends it to the action.
        health_status: Option<String>,
    }

    /// `Actor` of [`EventLine`].
    pub(super) struct Actor {
        #[serde(rename = "ID")]
        id: Option<String>,
        attributes: Vec<(String, String)>,
    }

    /// An engine's error: Docker has `message`, Podman `message` and `cause`.
    pub(super) struct ApiError {
        #[serde(rename = "message")]
        message: Option<String>,
    }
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
        check::<ContainerDetails, models::ContainerInspectResponse>(r#"{"State":{"Status":"initialized"}}"#);
        check::<EventLine, models::EventMessage>(r#"{"Type":"pod","Action":"start"}"#);
    }
}
