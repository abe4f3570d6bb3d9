//! Deployments: containers, normalised from the container engine's list and inspect responses.
//!
//! * A deployment is a container and has the container's name. The one-call containers of a template together are one
//!   deployment, with the template's name.
//! * In Kubernetes, each pod is one, with the name of its workload and with a [`Replica`].
//! * A missing or malformed field is `None` and does not affect other fields.
//! * Listing fills the basic fields; [`Client::inspect`] adds the details.

use std::collections::HashMap;
use std::fmt;
use std::net::IpAddr;

use crate::base::event::pod::scoped_name;
use crate::base::event::{MINUTE, Nanos, Origin, SECOND, compose, template_of, time};
use crate::base::lexer::percent::percent_encode;

use super::api_types::{ContainerDetails, ContainerSummary, PortBinding, PortSummary};
use super::client::{Client, ClientError, MAX_LIST_BYTES};
use super::events::ContainerEvent;
use super::replica::Replica;
pub use log_rotation::LogRotation;
pub use shared_network::SharedNetwork;

mod log_rotation;
pub(super) mod shared_network;

/// Size limit for an inspect response.
pub const MAX_INSPECT_BYTES: usize = 8 << 20;

/// Allowlist for [`Details::variables`].
const ALLOWED_VARIABLES: [&str; 11] = [
    "COLUMNS",
    "GOLANG_VERSION",
    "JAVA_HOME",
    "JAVA_VERSION",
    "LOGGING_LEVEL_IO_MODELCONTEXTPROTOCOL",
    AS_VARIABLE,
    "NODE_VERSION",
    "PYTHONUNBUFFERED",
    "PYTHON_VERSION",
    "RUST_LOG",
    "RUST_VERSION",
];

/// Whether an environment variable describes logging or the language runtime, and so holds no secret.
pub(super) fn is_harmless_variable(name: &str) -> bool {
    ALLOWED_VARIABLES.contains(&name)
}

/// The variable of the flag `--as` of `mcpp wrap` and `mcpp proxy`.
const AS_VARIABLE: &str = "MCPP_AS";

/// Label that sets [`Deployment::proxy_for`].
const AS_LABEL: &str = "mcpp.as";

/// Label that holds the template.
pub const TEMPLATE: &str = "template";

/// Starts the id of a [stand-in](Deployment::stand_in), which is also the target that selects its logs.
const STAND_IN_PREFIX: &str = "template:";

/// The remedy for a server that [may lack its stdin](Deployment::may_lack_stdin).
pub const STDIN_ADVICE: &str = "A stdio server ends like this without an open stdin; set `stdin_open: true` or `-i`, or use its HTTP transport.";

/// A container and its metadata.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Deployment {
    /// Full id of the container, or the uid of a pod. A whole workload has its [scoped name](Deployment::scoped_name).
    pub id: String,
    /// Container name without the leading slash, or the short id if it has none.
    pub name: String,
    /// Name of its container engine, if a command combines several.
    pub host: Option<String>,
    /// The `template` label, or else the template derived from a platform-style name.
    pub template: Option<String>,
    /// The image the container was created from.
    pub image: Option<String>,
    /// The command line in the container list, split at white space. [`Details`] has the exact words.
    pub command: CommandLine,
    /// The other deployment whose tool calls this container reports: the `--as NAME` of its `mcpp proxy` or
    /// `mcpp wrap` (or `MCPP_AS`, once it is inspected), or else its label `mcpp.as`. For a balancer, its group.
    pub proxy_for: Option<String>,
    /// The name of its proxy's container, if it has such proxies and none of them runs. Only a list has it.
    pub dead_proxy: Option<String>,
    /// Labels in the engine's order.
    pub labels: Vec<(String, String)>,
    /// Compose project.
    pub project: Option<String>,
    /// Compose service.
    pub service: Option<String>,
    /// Lifecycle state.
    pub state: ContainerState,
    /// The engine's status text, such as `Up 5 minutes (healthy)`.
    pub status: Option<String>,
    /// Health check status; `None` if unknown or if there is no check.
    pub health: Option<HealthCheck>,
    /// Creation time, in ns since the epoch.
    pub created: Option<Nanos>,
    /// Ports.
    pub ports: Vec<Port>,
    /// IP addresses in the engine's networks.
    pub addresses: Vec<IpAddr>,
    /// The id or name of the container whose network it uses. Only a list has it.
    pub network_owner: Option<String>,
    /// Its network, if it uses another container's or another uses its own. Only a list has it.
    pub shared_network: Option<Box<SharedNetwork>>,
    /// Size of the writable layer in bytes, if requested.
    pub written: Option<u64>,
    /// Exit code of the last run; also 0 while running.
    pub exit_code: Option<i64>,
    /// Whether its restart policy is `always` or `unless-stopped`; `false` until it is inspected.
    pub should_run: bool,
    /// Fields that only [`Client::inspect`] provides.
    pub details: Option<Box<Details>>,
    /// Its pod and workload, in Kubernetes.
    pub replica: Option<Box<Replica>>,
}

/// Container fields that require an inspect request.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Details {
    /// Number of restarts by the restart policy.
    pub restarts: Option<u64>,
    /// The id of its main process on the engine's host, while it runs.
    pub process: Option<i64>,
    /// Whether the last run was OOM-killed.
    pub out_of_memory: bool,
    /// Why it could not be started.
    pub error: Option<String>,
    /// When its last run began, in ns since the epoch.
    pub started: Option<Nanos>,
    /// When its last run ended, in ns since the epoch.
    pub finished: Option<Nanos>,
    /// Whether it has a TTY, which makes its log a single unframed stream.
    pub tty: bool,
    /// Whether stdin is open, which indicates a stdio server.
    pub open_stdin: bool,
    /// Whether it is removed on exit, along with its log.
    pub auto_remove: bool,
    /// Log driver, such as `json-file`.
    pub log_driver: Option<String>,
    /// Path of the log file on the engine's host.
    pub log_path: Option<String>,
    /// How the engine rotates the log; `None` if it does not.
    pub log_rotation: Option<LogRotation>,
    /// Memory limit in bytes; `None` if unlimited.
    pub memory_limit: Option<u64>,
    /// CPU limit in billionths of a CPU; `None` if unlimited.
    pub nano_cpus: Option<u64>,
    /// Environment variable `MCP_TRANSPORT`.
    pub transport: Option<String>,
    /// Environment variables that describe logging and the language runtime. Others are omitted because they may hold
    /// secrets.
    pub variables: Vec<(String, String)>,
    /// The entry point; empty if the container has none.
    pub entry_point: CommandLine,
    /// The words after the entry point (`CMD`).
    pub arguments: CommandLine,
    /// The published and exposed ports in its configuration, which a stopped container has too.
    pub ports: Vec<Port>,
    /// Whether its configuration publishes a port, even one that the engine chooses at each start.
    pub publishes_ports: bool,
    /// Attached networks.
    pub networks: Vec<String>,
    /// Output of recent health checks, oldest first.
    pub checks: Vec<String>,
    /// The number of health checks that have failed in a row.
    pub failed_checks: Option<u64>,
    /// Whether it is a stdio server. It is examined only if it [may lack its stdin](Deployment::may_lack_stdin).
    pub stdio_sign: StdioSign,
}

/// The evidence that a container without an open stdin is a stdio server.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum StdioSign {
    /// There is none; it may be any job.
    #[default]
    Absent,
    /// It looks like an MCP server, and its log shows no other work. Most SDKs log nothing about their transport.
    Plausible,
    /// Its log, its command or its environment names that transport.
    Stated,
}

/// The words of a command. They may hold secrets, so `Debug` omits them.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct CommandLine(pub Vec<String>);

impl fmt::Debug for CommandLine {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "CommandLine({} words)", self.0.len())
    }
}

impl Details {
    /// The entry point, followed by its arguments.
    pub fn command(&self) -> impl Iterator<Item = &str> {
        self.entry_point.0.iter().chain(&self.arguments.0).map(String::as_str)
    }

    /// Whether it is a stdio server. A terminal would corrupt the protocol, so a container with one serves in another way.
    pub fn uses_stdio(&self) -> bool {
        self.open_stdin && !self.tty
    }

    /// Whether it is a stdio server that exists only for the client that started it.
    pub fn serves_one_client(&self) -> bool {
        self.auto_remove && self.uses_stdio() && !self.publishes_ports
    }
}

/// A container's lifecycle state.
#[derive(Clone, Debug, Default, PartialEq, Eq, strum::IntoStaticStr)]
#[strum(serialize_all = "lowercase")]
pub enum ContainerState {
    /// Created but never started.
    Created,
    /// A pod whose server has not started, or cannot.
    Waiting,
    /// Running.
    Running,
    /// Paused.
    Paused,
    /// Exited and being restarted.
    Restarting,
    /// Being removed.
    Removing,
    /// Exited.
    Exited,
    /// Removal failed; cannot be started.
    Dead,
    /// Any other state, verbatim.
    Other(String),
    /// Not reported.
    #[default]
    Unknown,
}

impl ContainerState {
    /// Whether the container has running processes or is about to restart.
    pub fn is_active(&self) -> bool {
        !matches!(
            self,
            ContainerState::Created
                | ContainerState::Exited
                | ContainerState::Dead
                | ContainerState::Removing
        )
    }

    /// Parses a Docker or Podman state name.
    pub fn parse(text: &str) -> ContainerState {
        match text {
            "created" | "configured" | "initialized" => ContainerState::Created,
            "running" => ContainerState::Running,
            "paused" => ContainerState::Paused,
            "restarting" => ContainerState::Restarting,
            "removing" => ContainerState::Removing,
            "exited" | "stopped" => ContainerState::Exited,
            "dead" => ContainerState::Dead,
            "" => ContainerState::Unknown,
            other => ContainerState::Other(other.to_owned()),
        }
    }

    /// Docker's name for the state.
    pub fn as_str(&self) -> &str {
        match self {
            ContainerState::Other(word) => word,
            known => known.into(),
        }
    }
}

impl fmt::Display for ContainerState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

/// Health check status.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum HealthCheck {
    /// Too few checks have run for a result.
    Starting,
    /// The check passes.
    Healthy,
    /// The check fails.
    Unhealthy,
    /// Any other status, verbatim.
    Other(String),
}

impl HealthCheck {
    /// Parses a health status; `None` if there is no check.
    pub fn parse(text: &str) -> Option<HealthCheck> {
        match text {
            "" | "none" => None,
            "starting" => Some(HealthCheck::Starting),
            "healthy" => Some(HealthCheck::Healthy),
            "unhealthy" => Some(HealthCheck::Unhealthy),
            other => Some(HealthCheck::Other(other.to_owned())),
        }
    }

    /// The engine's name for the status.
    pub fn as_str(&self) -> &str {
        match self {
            HealthCheck::Starting => "starting",
            HealthCheck::Healthy => "healthy",
            HealthCheck::Unhealthy => "unhealthy",
            HealthCheck::Other(word) => word,
        }
    }

    /// Parses a status such as `Up 5 minutes (health: starting)`.
    fn from_status(status: &str) -> Option<HealthCheck> {
        let inside = status.strip_suffix(')')?.rsplit_once('(')?.1;
        let word = inside.strip_prefix("health: ").unwrap_or(inside);
        matches!(word, "starting" | "healthy" | "unhealthy").then(|| HealthCheck::parse(word)).flatten()
    }
}

/// A port of a container.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Port {
    /// Port inside the container.
    pub container_port: u16,
    /// `tcp` or `udp`.
    pub protocol: String,
    /// Host address and port, if published.
    pub published: Option<(String, u16)>,
}

impl Port {
    /// Converts a key such as `8000/tcp` and its binding.
    fn from_binding(key: &str, binding: &PortBinding) -> Option<Port> {
        let (port, protocol) = key.split_once('/').unwrap_or((key, "tcp"));
        let public = binding.host_port.as_deref().and_then(|port| port.parse().ok()).filter(|port| *port > 0);
        Some(Port {
            container_port: port.parse().ok()?,
            protocol: protocol.to_owned(),
            published: public.map(|port| (binding.host_ip.clone().unwrap_or_default(), port)),
        })
    }

    fn from_summary(port: &PortSummary) -> Option<Port> {
        let number = |n: Option<i64>| n.and_then(|n| u16::try_from(n).ok()).filter(|n| *n > 0);
        Some(Port {
            container_port: number(port.private_port)?,
            protocol: port.protocol.clone().unwrap_or_else(|| "tcp".to_owned()),
            published: number(port.public_port).map(|n| (port.address.clone().unwrap_or_default(), n)),
        })
    }
}

impl Deployment {
    /// The deployment that represents all one-call containers of a template. It always runs, and has no measurements.
    pub fn stand_in(template: &str, labels: Vec<(String, String)>) -> Deployment {
        Deployment {
            id: format!("{STAND_IN_PREFIX}{template}"),
            name: template.to_owned(),
            template: Some(template.to_owned()),
            labels,
            state: ContainerState::Running,
            status: Some("a container per call".to_owned()),
            details: Some(Box::default()),
            ..Deployment::default()
        }
    }

    /// Returns its template's stand-in, if it is a one-call container.
    pub fn to_stand_in(&self) -> Option<Deployment> {
        let template = self.template.as_ref().filter(|_| self.is_one_call())?;
        let (host, image) = (self.host.clone(), self.image.clone());
        Some(Deployment { host, image, ..Deployment::stand_in(template, self.labels.clone()) })
    }

    /// Whether it is a [stand-in](Deployment::stand_in), which the container engine does not know.
    pub fn is_stand_in(&self) -> bool {
        self.id.starts_with(STAND_IN_PREFIX)
    }

    /// See [`is_one_call`].
    pub fn is_one_call(&self) -> bool {
        self.replica.is_none() && is_one_call(&self.name, &self.labels, self.details.as_deref())
    }

    /// The first twelve digits of the id.
    pub fn short_id(&self) -> &str {
        self.id.get(..12).filter(|_| !self.is_stand_in() && !self.id.contains('/')).unwrap_or(&self.id)
    }

    /// Its Kubernetes namespace.
    pub fn namespace(&self) -> Option<&str> {
        Some(&self.replica.as_ref()?.workload.namespace)
    }

    /// The name, as `NAMESPACE/NAME` in Kubernetes. It is unique within a backend.
    pub fn scoped_name(&self) -> String {
        scoped_name(self.namespace(), &self.name)
    }

    /// The arguments that select it in a suggested command.
    pub fn to_arguments(&self) -> String {
        self.name.clone() + &self.namespace().map(|name| format!(" --namespace {name}")).unwrap_or_default()
    }

    /// The id of its row in a view: the container's, or that of a pod's workload.
    pub fn row_id(&self) -> String {
        if self.replica.is_some() { self.scoped_name() } else { self.id.clone() }
    }

    /// Whether all lines under its name since its start are its own, unlike those of a workload or a stand-in.
    pub fn is_single_container(&self) -> bool {
        self.replica.is_none() && !self.is_stand_in()
    }

    /// See [`compose::short_name`].
    pub fn service_name(&self) -> Option<&str> {
        compose::short_name(&self.name, &self.labels)
    }

    /// `name`, as `NAME@HOST` if a command combines several container engines.
    pub fn with_host(&self, name: String) -> String {
        self.host.as_ref().map_or_else(|| name.clone(), |host| format!("{name}@{host}"))
    }

    /// A label by its name.
    pub fn label(&self, key: &str) -> Option<&str> {
        self.labels.iter().find(|(k, _)| k == key).map(|(_, value)| value.as_str())
    }

    /// Whether the container is dead, or exited with an error and is not restarting.
    pub fn has_failed(&self) -> bool {
        let with_error = self.exit_code.is_some_and(|code| code != 0);
        self.state == ContainerState::Exited && with_error || self.state == ContainerState::Dead
    }

    /// The engine's state name, or `failed` for a failed container.
    pub fn state_name(&self) -> &str {
        if self.has_failed() { "failed" } else { self.state.as_str() }
    }

    /// Start time, if the container is running and the time is known.
    pub fn running_since(&self) -> Option<Nanos> {
        self.details.as_ref()?.started.filter(|_| self.has_processes())
    }

    /// The number of CPUs that its own limit allows; `None` without one, or before it is inspected.
    pub fn own_cpu_limit(&self) -> Option<f64> {
        Some(self.details.as_ref()?.nano_cpus? as f64 / 1e9)
    }

    /// Its own memory limit in bytes, likewise.
    pub fn own_memory_limit(&self) -> Option<u64> {
        self.details.as_ref()?.memory_limit
    }

    /// Whether its log driver stores nothing; `false` until it is inspected.
    pub fn keeps_no_log(&self) -> bool {
        self.details
            .as_ref()
            .is_some_and(|details| matches!(details.log_driver.as_deref(), Some("none" | "passthrough")))
    }

    /// Whether it has ended without an error within a minute of its start, and has no open stdin. `npx` and `uvx` may
    /// take most of that time to install the server.
    pub fn may_lack_stdin(&self) -> bool {
        let Some(details) = self.details.as_ref().filter(|_| self.replica.is_none()) else { return false };
        let is_short = details.finished.zip(details.started).is_some_and(|(end, start)| end - start < MINUTE);
        !self.has_processes() && self.exit_code == Some(0) && is_short && !details.open_stdin
    }

    /// Whether it is running or paused.
    pub fn has_processes(&self) -> bool {
        matches!(self.state, ContainerState::Running | ContainerState::Paused)
    }

    /// Whether a lack of memory has ended its latest run. The engine's flag alone does not say so: Docker sets it when any process is
    /// killed, and keeps it while the others run on, until a stop ends them cleanly.
    pub fn has_died_of_memory(&self) -> bool {
        let is_flagged = self.details.as_ref().is_some_and(|details| details.out_of_memory);
        is_flagged && !self.has_processes() && !matches!(self.exit_code, Some(0 | 130 | 143))
    }

    /// The midpoint between the previous run and the present one, if the container was restarted. The engine timestamps
    /// a run's first lines before its start time and its last lines after its finish time.
    pub fn last_run_boundary(&self) -> Option<Nanos> {
        // After an exit, both times are those of one run. A busy engine records a short run's start after its end.
        if !self.has_processes() {
            return None;
        }

        let details = self.details.as_ref()?;
        let ended = details.finished?;
        let began = details.started?;
        (0 < ended && ended < began).then_some(ended + (began - ended) / 2)
    }

    /// The metadata attached to this container's events.
    pub fn to_origin(&self) -> Origin {
        Origin {
            deployment: Some(self.name.clone()),
            template: self.template.clone(),
            container: Some(match &self.replica {
                Some(replica) => format!("{}/{}", replica.pod, replica.container),
                None => self.id.clone(),
            }),
            image: self.image.clone(),
            labels: self.labels.clone(),
            is_one_call: self.is_one_call(),
            host: None,
            resource: None,
        }
    }

    /// Converts a list entry. Returns `None` without an id, since all further requests need it.
    fn from_summary(summary: ContainerSummary) -> Option<Deployment> {
        let id = summary.id?;
        let status = summary.status;
        let networks = summary.network_settings.networks;
        let mut deployment = Deployment {
            // Legacy links give a container additional names, such as `/other/alias`.
            name: primary_name(&summary.names, &id),
            image: summary.image,
            command: CommandLine(
                summary.command.iter().flat_map(|line| line.split_whitespace()).map(str::to_owned).collect(),
            ),
            state: ContainerState::parse(summary.state.as_deref().unwrap_or_default()),
            health: status.as_deref().and_then(HealthCheck::from_status),
            exit_code: status.as_deref().and_then(parse_exit_code),
            status,
            created: summary.created.and_then(|seconds| seconds.checked_mul(SECOND)),
            ports: summary.ports.iter().filter_map(Port::from_summary).collect(),
            addresses: networks
                .iter()
                .filter_map(|(_, network)| network.address.as_ref()?.parse().ok())
                .collect(),
            network_owner: summary
                .host_config
                .network_mode
                .and_then(|mode| mode.strip_prefix("container:").map(str::to_owned)),
            written: summary.size_rw.and_then(|bytes| u64::try_from(bytes).ok()),
            id,
            ..Deployment::default()
        };
        deployment.set_labels(summary.labels);
        Some(deployment)
    }

    /// Builds a deployment from the name, image and labels in a container event.
    pub fn from_event(event: &ContainerEvent) -> Deployment {
        let mut deployment = Deployment {
            name: primary_name(event.name.as_slice(), &event.id),
            image: event.get("image").map(str::to_owned),
            id: event.id.clone(),
            ..Deployment::default()
        };
        // The attributes mix labels with the event's own fields.
        let is_event_field =
            |key: &str| matches!(key, "name" | "image" | "exitCode" | "containerExitCode" | "signal");
        let labels = event.attributes.iter().filter(|(key, _)| !is_event_field(key)).cloned();
        deployment.set_labels(labels.collect());
        deployment
    }

    /// Applies a rename reported by the engine.
    pub fn rename(&mut self, name: &str) {
        self.name = primary_name(&[name.to_owned()], &self.id);
        // The template may be derived from the name.
        let labels = std::mem::take(&mut self.labels);
        self.set_labels(labels);
    }

    fn set_labels(&mut self, labels: Vec<(String, String)>) {
        self.labels = labels;
        let template = self.label(TEMPLATE).filter(|template| !template.is_empty());
        self.template = template.or_else(|| template_of(&self.name)).map(str::to_owned);
        self.project = compose::project_of(&self.labels).map(str::to_owned);
        self.service = compose::service_of(&self.labels).map(str::to_owned);
        self.proxy_for = self.find_proxy_for();
    }

    /// Whether the container's command is `mcpp wrap` or `mcpp proxy`.
    pub fn runs_relay(&self) -> bool {
        self.relay_flags().is_some()
    }

    /// The port on which the container's `mcpp proxy` listens.
    pub fn proxy_port(&self) -> Option<u16> {
        self.relay_flag("--listen")?.rsplit(':').next()?.parse().ok()
    }

    /// The value of a flag of the container's relay.
    pub fn relay_flag(&self, name: &str) -> Option<&str> {
        let flags = self.relay_flags()?;
        flags.iter().enumerate().find_map(|(at, word)| match word.strip_prefix(name)? {
            "" => flags.get(at + 1).copied(),
            rest => rest.strip_prefix('='),
        })
    }

    fn relay_flags(&self) -> Option<Vec<&str>> {
        let mut words: Vec<&str> = self.details.iter().flat_map(|details| details.command()).collect();
        if words.is_empty() {
            words.extend(self.command.0.iter().map(String::as_str));
        }
        // Podman's list omits the entry point.
        relay_flags(words, self.details.is_none())
    }

    pub(super) fn find_proxy_for(&self) -> Option<String> {
        let mut variables = self.details.iter().flat_map(|details| &details.variables);
        let from_variable = variables.find(|(key, _)| key == AS_VARIABLE).map(|(_, name)| name.as_str());
        let from_relay = self.relay_flag("--as").or(from_variable.filter(|_| self.runs_relay()));
        let name =
            from_relay.or_else(|| self.label(AS_LABEL)).or(self.group().filter(|_| self.is_balancer()))?;
        (!name.is_empty() && name != self.name).then(|| name.to_owned())
    }

    /// Merges an inspect response; missing fields keep their values.
    fn merge_details(&mut self, inspected: ContainerDetails) {
        if let Some(name) = &inspected.name {
            self.name = primary_name(std::slice::from_ref(name), &self.id);
        }
        if let Some(state) = &inspected.state.status {
            self.state = ContainerState::parse(state);
        }
        let listed = std::mem::take(&mut self.labels);
        self.set_labels(if inspected.config.labels.is_empty() { listed } else { inspected.config.labels });
        self.image = inspected.config.image.or_else(|| self.image.take());
        self.exit_code = inspected.state.exit_code.or(self.exit_code);
        self.created = inspected.created.as_deref().and_then(parse_time).or(self.created);
        let written = inspected.size_rw.and_then(|bytes| u64::try_from(bytes).ok());
        self.written = written.or(self.written);
        if let Some(word) = &inspected.state.health.status {
            self.health = HealthCheck::parse(word);
        }
        let host = inspected.host_config;
        self.should_run = matches!(host.restart_policy.name.as_deref(), Some("always" | "unless-stopped"));
        let positive = |n: Option<i64>| n.and_then(|n| u64::try_from(n).ok()).filter(|n| *n > 0);
        let quota = || {
            let period = positive(host.cpu_period).unwrap_or(100_000);
            Some((u128::from(positive(host.cpu_quota)?) * 1_000_000_000 / u128::from(period)) as u64)
        };
        let set = || host.cpuset_cpus.as_deref().and_then(count_cpus).map(|n| n * 1_000_000_000);
        let transport = inspected.config.env.iter().find_map(|line| line.strip_prefix("MCP_TRANSPORT="));
        let variables = inspected.config.env.iter().filter_map(|line| line.split_once('='));
        let variables = variables.filter(|(name, _)| is_harmless_variable(name));
        let published =
            host.port_bindings.iter().flat_map(|(key, all)| all.iter().map(move |one| (key, one)));
        let ports = published.chain(inspected.config.exposed_ports.iter().map(|(key, none)| (key, none)));
        self.details = Some(Box::new(Details {
            ports: ports.filter_map(|(key, binding)| Port::from_binding(key, binding)).collect(),
            publishes_ports: !host.port_bindings.is_empty(),
            restarts: inspected.restart_count.and_then(|n| u64::try_from(n).ok()),
            out_of_memory: inspected.state.oom_killed,
            error: inspected.state.error,
            started: inspected.state.started_at.as_deref().and_then(parse_time),
            finished: inspected.state.finished_at.as_deref().and_then(parse_time),
            tty: inspected.config.tty,
            open_stdin: inspected.config.open_stdin,
            auto_remove: host.auto_remove,
            log_rotation: LogRotation::find(host.log_config.driver.as_deref(), &host.log_config.options),
            log_driver: host.log_config.driver,
            // Podman does not report its log file in `LogPath`.
            log_path: inspected.log_path.or(host.log_config.path),
            memory_limit: positive(host.memory),
            nano_cpus: positive(host.nano_cpus).or_else(quota).or_else(set),
            transport: transport.map(str::to_owned),
            networks: inspected.network_settings.networks.into_iter().map(|(name, _)| name).collect(),
            variables: variables.map(|(name, value)| (name.to_owned(), value.to_owned())).collect(),
            entry_point: CommandLine(inspected.config.entrypoint),
            arguments: CommandLine(inspected.config.cmd),
            process: inspected.state.pid.filter(|pid| *pid > 0),
            failed_checks: inspected.state.health.failing_streak.and_then(|n| u64::try_from(n).ok()),
            checks: inspected.state.health.log.into_iter().filter_map(|run| run.output).collect(),
            stdio_sign: StdioSign::Absent,
        }));
        self.proxy_for = self.find_proxy_for();
    }
}

/// The flags of the `mcpp wrap` or `mcpp proxy` in a command, also inside a shell's `-c`. With `may_omit_program`, the
/// command may begin with `wrap` or `proxy`.
pub(super) fn relay_flags(words: Vec<&str>, may_omit_program: bool) -> Option<Vec<&str>> {
    let words = words.into_iter().flat_map(str::split_whitespace);
    let words: Vec<&str> = words.map(|word| word.trim_matches(['\'', '"'])).collect();
    let at = words.iter().position(|word| matches!(*word, "wrap" | "proxy"))?;
    let is_mcpp = |word: &&str| word.rsplit('/').next().is_some_and(|file| file.starts_with("mcpp"));
    let is_relay = words[..at].iter().any(is_mcpp) || at == 0 && may_omit_program;
    is_relay.then(|| words[at + 1..].iter().copied().take_while(|word| *word != "--").collect())
}

/// Whether a container serves one call: the platform runs `docker run -i --rm --label template=…` for each call of a
/// stdio tool, and labels its servers `managed-by` too.
///
/// Such a container is often removed before it can be inspected. Without `details`, a name in the style that container
/// engines generate decides: `quirky_darwin`.
pub fn is_one_call(name: &str, labels: &[(String, String)], details: Option<&Details>) -> bool {
    let has_label = |wanted: &str| labels.iter().any(|(key, value)| key == wanted && !value.is_empty());
    let is_word =
        |word: &str| !word.is_empty() && word.bytes().all(|b| b.is_ascii_lowercase() || b.is_ascii_digit());
    let is_generated = || name.split_once('_').is_some_and(|(first, last)| is_word(first) && is_word(last));
    has_label(TEMPLATE)
        && !has_label("managed-by")
        && details.map_or_else(is_generated, Details::serves_one_client)
}

/// The containers behind a proxy: a balancer's replicas, the Compose service in its project that it names, or else the
/// container of that name.
pub fn proxied_by<'a>(
    proxy: &Deployment,
    all: impl Iterator<Item = &'a Deployment> + Clone,
) -> Vec<&'a Deployment> {
    let Some(name) = &proxy.proxy_for else { return Vec::new() };
    if proxy.replica.is_some() {
        return all.filter(|one| one.name == *name && one.namespace() == proxy.namespace()).collect();
    }
    if proxy.is_balancer() {
        return all.filter(|one| one.group() == Some(name) && one.slot().is_some()).collect();
    }
    let is_replica = |one: &&Deployment| one.project == proxy.project && one.service.as_ref() == Some(name);
    let replicas: Vec<&Deployment> = all.clone().filter(is_replica).collect();
    if replicas.is_empty() { all.filter(|one| one.name == *name).collect() } else { replicas }
}

/// Sets [`Deployment::dead_proxy`]. A balancer has findings of its own, and a `wrap` ends with its client.
fn mark_dead_proxies(all: &mut [Deployment]) {
    let is_proxy = |one: &&Deployment| {
        !one.is_balancer() && (one.relay_flag("--upstream").is_some() || !one.runs_relay())
    };
    let mut dead = HashMap::new();
    for proxy in all.iter().filter(|one| one.proxy_for.is_some()).filter(is_proxy) {
        for target in proxied_by(proxy, all.iter()).into_iter().filter(|target| target.id != proxy.id) {
            let name = dead.entry(target.id.clone()).or_insert_with(|| Some(proxy.name.clone()));
            name.take_if(|_| proxy.state == ContainerState::Running);
        }
    }
    all.iter_mut().for_each(|one| one.dead_proxy = dead.remove(&one.id).flatten());
}

/// Whether a table of these deployments must show their namespaces.
pub fn has_several_namespaces<'a>(all: impl IntoIterator<Item = &'a Deployment>) -> bool {
    let mut namespaces = all.into_iter().filter_map(Deployment::namespace);
    namespaces.next().is_some_and(|first| namespaces.any(|other| other != first))
}

/// The target that selects the logs of the deployment with this id.
pub fn log_target(id: &str) -> String {
    match id {
        _ if id.starts_with(STAND_IN_PREFIX) => id.to_owned(),
        _ if id.contains('/') => format!("name:{id}"),
        _ => format!("id:{id}"),
    }
}

fn primary_name(names: &[String], id: &str) -> String {
    let plain = |name: &String| {
        let name = name.strip_prefix('/').unwrap_or(name);
        (!name.is_empty() && !name.contains('/')).then(|| name.to_owned())
    };
    names.iter().find_map(plain).unwrap_or_else(|| id.get(..12).unwrap_or(id).to_owned())
}

/// Parses a status such as `Exited (137) 5 minutes ago`. A restarting container has an exit code too.
fn parse_exit_code(status: &str) -> Option<i64> {
    let rest = status.strip_prefix("Exited (").or_else(|| status.strip_prefix("Restarting ("))?;
    rest.split_once(')')?.0.parse().ok()
}

/// Parses an API timestamp; year 1 means unset.
fn parse_time(text: &str) -> Option<Nanos> {
    if text.starts_with("0001-") {
        return None;
    }
    time::parse_rfc3339(text.as_bytes())
}

/// Parses a Docker size: `1048576`, `10m`, `1.5g`, `20MB`. Its `k` is `base`: 1000 for logs, and 1024 for memory.
pub fn parse_size(text: &str, base: u16) -> Option<u64> {
    let text = text.trim().to_ascii_lowercase();
    let digits = text.trim_end_matches(|c: char| c.is_ascii_alphabetic());
    let power = match text[digits.len()..].trim_end_matches('b').trim_end_matches('i') {
        "" => 0,
        "k" => 1,
        "m" => 2,
        "g" => 3,
        "t" => 4,
        _ => return None,
    };
    let number: f64 = digits.trim_end().parse().ok()?;
    let size = number * f64::from(base).powi(power);
    (size >= 1.0).then_some(size as u64)
}

/// Counts the CPUs in a cpuset such as `0-3,7`.
fn count_cpus(set: &str) -> Option<u64> {
    let mut count = 0u64;
    for part in set.split(',') {
        let (first, last) = part.split_once('-').unwrap_or((part, part));
        let (first, last): (u64, u64) = (first.trim().parse().ok()?, last.trim().parse().ok()?);
        count = count.saturating_add(last.checked_sub(first)?.saturating_add(1));
    }
    (1..=1 << 16).contains(&count).then_some(count)
}

impl Client {
    /// Lists all containers, running or not. `sizes` includes writable layer sizes, which is slow.
    pub async fn containers(&self, sizes: bool) -> Result<Vec<Deployment>, ClientError> {
        // Lenient per element, so that only one container at a time is buffered.
        #[derive(serde::Deserialize)]
        struct Entry(#[serde(deserialize_with = "crate::base::net::lenient::value")] ContainerSummary);
        let path = if sizes { "/containers/json?all=1&size=1" } else { "/containers/json?all=1" };
        let listed: Option<Vec<Entry>> = self.get_json(path, MAX_LIST_BYTES).await?;
        let summaries = listed.into_iter().flatten().map(|entry| entry.0);
        let mut all: Vec<_> = summaries.filter_map(Deployment::from_summary).collect();
        mark_dead_proxies(&mut all);
        shared_network::link(&mut all);
        Ok(all)
    }

    /// Inspects a container by id or name. A removed container yields [`ClientError::NotFound`].
    pub async fn inspect(&self, id: &str) -> Result<Deployment, ClientError> {
        let inspected: ContainerDetails =
            self.get_json(&format!("/containers/{}/json", percent_encode(id)), MAX_INSPECT_BYTES).await?;
        let id = inspected.id.clone().unwrap_or_else(|| id.to_owned());
        let mut deployment = Deployment { id, ..Deployment::default() };
        deployment.merge_details(inspected);
        Ok(deployment)
    }

    /// Fills in the details of a listed container. `size` includes the writable layer size, which is slow.
    pub async fn inspect_into(&self, deployment: &mut Deployment, size: bool) -> Result<(), ClientError> {
        let size = if size { "?size=1" } else { "" };
        let path = format!("/containers/{}/json{size}", percent_encode(&deployment.id));
        let inspected = self.get_json(&path, MAX_INSPECT_BYTES).await?;
        deployment.merge_details(inspected);
        Ok(())
    }
}

#[cfg(test)]
mod tests;
