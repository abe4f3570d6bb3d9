//! What exists in the container engine when a plan is made.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::StreamExt as _;
use serde_json::Value;

use super::host::Host;
use super::spec::{
    ContainerSpec, DEFAULT_BRIDGE, MountSource, NAMESPACE_MODES, PortSpec, elements, text, texts,
};
use mcpp::base::config::canonical_path::resolve_path;
use mcpp::base::sorting::IntoMap as _;
use mcpp::containers::deployment::ContainerState;
use mcpp::containers::group::{GROUP, SLOT};
use mcpp::containers::{Client, ClientError, Deployment, EngineProduct};

/// The number of containers that are inspected at once.
const CONCURRENCY: usize = 8;

/// Docker does not describe a container while it is copied from.
const INSPECT_TIMEOUT: Duration = Duration::from_secs(10);

/// The containers, networks and volumes of an engine, and its defaults.
#[derive(Clone, Debug, Default)]
pub struct EngineState {
    pub(super) containers: Vec<ExistingContainer>,
    pub(super) networks: BTreeSet<String>,
    pub(super) volumes: BTreeSet<String>,
    pub(super) cpus: Option<u64>,
    pub(super) log_driver: String,
    /// Whether its description of a container lacks the limits of the log, as Podman's does.
    pub(super) hides_log_limits: bool,
}

/// A container of the engine.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ExistingContainer {
    /// Its id.
    pub id: String,
    /// Its name.
    pub name: String,
    /// Whether it has processes, or is about to restart.
    pub is_running: bool,
    pub(super) group: Option<String>,
    pub(super) is_replica: bool,
    pub(super) image_id: String,
    /// The id of the container whose network it shares.
    pub(super) network_owner: Option<String>,
    /// The ids of the containers whose other namespaces it shares.
    namespace_owners: Vec<String>,
    /// The names of the containers that have a `--link` to it.
    linked_by: Vec<String>,
    ports: Vec<PortSpec>,
    /// Its mounts, also under their other names: a volume may bind a directory, and a directory may be a volume's.
    pub(super) mounts: Vec<MountSource>,
    /// The names of its volumes, by their paths inside.
    pub(super) volumes: BTreeMap<String, String>,
}

impl EngineState {
    /// Asks the engine.
    pub async fn read(client: &Client) -> Result<EngineState, ClientError> {
        let list = async |path| client.describe(path).await.map(Option::unwrap_or_default);
        let (containers, networks, volumes, info) = tokio::try_join!(
            list("/containers/json?all=1"),
            list("/networks"),
            list("/volumes"),
            client.info()
        )?;
        let names = |all: &Value| elements(all).iter().map(|one| text(&one["Name"])).collect::<BTreeSet<_>>();
        let mut containers = Vec::from_iter(elements(&containers).iter().map(ExistingContainer::from_engine));
        for container in &mut containers {
            let others = elements(&volumes["Volumes"])
                .iter()
                .filter_map(|volume| other_name(&container.mounts, volume));
            container.mounts.extend(Vec::from_iter(others));
        }

        Ok(EngineState {
            containers,
            networks: names(&networks).into_iter().chain([DEFAULT_BRIDGE.to_owned()]).collect(),
            volumes: names(&volumes["Volumes"]),
            cpus: info.cpus.and_then(|count| u64::try_from(count).ok()).filter(|count| *count > 0),
            log_driver: info.log_driver.unwrap_or_default(),
            hides_log_limits: client.product() == EngineProduct::Podman,
        })
    }

    /// Like [`EngineState::read`], and also finds the shared namespaces that the engine's list does not show.
    pub(super) async fn read_with_dependants(client: &Client) -> Result<EngineState, ClientError> {
        let mut state = EngineState::read(client).await?;
        let inspect = async |container: &mut ExistingContainer| {
            let path = format!("/containers/{}/json", container.id);
            // It fails for a container that is being removed.
            if let Ok(Ok(Some(described))) =
                tokio::time::timeout(INSPECT_TIMEOUT, client.describe(&path)).await
            {
                container.network_owner = owner(&described, "NetworkMode");
                container.namespace_owners =
                    NAMESPACE_MODES.iter().filter_map(|mode| owner(&described, mode)).collect();
            }
        };
        futures_util::stream::iter(&mut state.containers).for_each_concurrent(CONCURRENCY, inspect).await;
        Ok(state)
    }

    /// The containers that cannot start without the one with this id, each with the reason, which completes "NAME … OTHER".
    pub(super) fn dependants_of(&self, id: &str) -> Vec<(&ExistingContainer, &'static str)> {
        let linked = self.containers.iter().filter(|one| one.id == id).flat_map(|one| &one.linked_by);
        let linked = linked.filter_map(|name| Some((self.container(name)?, "has a --link to")));
        let sharing =
            self.containers.iter().filter_map(|one| match one.network_owner.as_deref() == Some(id) {
                true => Some((one, "shares the network of")),
                false => one
                    .namespace_owners
                    .iter()
                    .any(|owner| owner == id)
                    .then_some((one, "shares a namespace of")),
            });
        sharing.chain(linked).collect()
    }

    pub(super) fn container(&self, name: &str) -> Option<&ExistingContainer> {
        self.containers.iter().find(|container| container.name == name)
    }

    /// The containers that share the network of the one with this id.
    pub(super) fn sidecars_of(&self, id: &str) -> impl Iterator<Item = &ExistingContainer> {
        self.containers.iter().filter(move |one| one.network_owner.as_deref() == Some(id))
    }

    /// Names what occupies a port: a container, or "another program". The containers in `leaving` do not count.
    pub(super) fn port_holder(&self, port: &PortSpec, host: &Host, leaving: &[&str]) -> Option<String> {
        let is_all = |address: &str| matches!(address, "" | "0.0.0.0" | "::");
        let overlaps = |other: &PortSpec| {
            (other.host_port, &other.protocol) == (port.host_port, &port.protocol)
                && (other.address == port.address || is_all(&other.address) || is_all(&port.address))
        };
        if port.host_port == 0 {
            return None;
        }
        // Podman lists a port for every container that shares the network.
        let holders = self.containers.iter().filter(|one| one.is_running && one.ports.iter().any(overlaps));
        match holders.max_by_key(|one| leaving.contains(&one.name.as_str())) {
            Some(container) => (!leaving.contains(&container.name.as_str())).then(|| container.name.clone()),
            None => (port.protocol == "tcp" && host.is_listening(&port.address, port.host_port))
                .then(|| "another program".to_owned()),
        }
    }
}

impl ExistingContainer {
    /// The same container, without its ports and mounts.
    pub(super) fn of(container: &Deployment) -> ExistingContainer {
        let (id, name, is_running) =
            (container.id.clone(), container.name.clone(), container.state.is_active());
        ExistingContainer { id, name, is_running, ..ExistingContainer::default() }
    }

    /// Whether it mounts any of `data`, or a directory above it that is not the system's.
    pub(super) fn uses(&self, data: &MountSource, host: &Host) -> bool {
        let resolved = |source: &MountSource| match source {
            MountSource::Path(path) if host.is_local => MountSource::Path(resolve_path(path)),
            other => other.clone(),
        };
        let data = resolved(data);
        self.mounts.iter().any(|mount| {
            let is_system = matches!(mount, MountSource::Path(path) if host.is_system_path(path));
            let mount = resolved(mount);
            data.contains(&mount) || !is_system && mount.contains(&data)
        })
    }

    /// Whether it has the name of `spec`, or is in its group.
    pub(super) fn is_deployment_of(&self, spec: &ContainerSpec) -> bool {
        self.name == spec.name || self.group.is_some() && self.group.as_deref() == spec.group()
    }

    /// The name of its group, or else its own.
    pub(super) fn deployment(&self) -> &str {
        self.group.as_deref().unwrap_or(&self.name)
    }

    fn from_engine(listed: &Value) -> ExistingContainer {
        let number = |value: &Value| u16::try_from(value.as_u64()?).ok();
        let port = |port: &Value| {
            Some(PortSpec {
                address: text(&port["IP"]),
                host_port: number(&port["PublicPort"])?,
                container_port: number(&port["PrivatePort"])?,
                protocol: text(&port["Type"]),
            })
        };
        let names = texts(&listed["Names"]);
        // Legacy links add names such as `/other/alias`.
        let name = names.iter().map(|name| name.trim_start_matches('/')).find(|name| !name.contains('/'));
        ExistingContainer {
            id: text(&listed["Id"]),
            name: name.unwrap_or_default().to_owned(),
            is_running: ContainerState::parse(&text(&listed["State"])).is_active(),
            group: listed["Labels"][GROUP].as_str().map(str::to_owned),
            is_replica: listed["Labels"][SLOT].is_string(),
            image_id: text(&listed["ImageID"]),
            network_owner: owner(listed, "NetworkMode"),
            namespace_owners: Vec::new(),
            volumes: elements(&listed["Mounts"])
                .iter()
                .filter(|mount| mount["Type"] == "volume")
                .map(|mount| (text(&mount["Destination"]), text(&mount["Name"])))
                .into_map(),
            linked_by: names
                .iter()
                .filter_map(|name| Some(name.trim_start_matches('/').split_once('/')?.0.to_owned()))
                .collect(),
            ports: elements(&listed["Ports"]).iter().filter_map(port).collect(),
            mounts: elements(&listed["Mounts"]).iter().filter_map(MountSource::from_engine).collect(),
        }
    }
}

/// The id of the container whose namespace this setting of `HostConfig` joins.
fn owner(container: &Value, mode: &str) -> Option<String> {
    text(&container["HostConfig"][mode]).strip_prefix("container:").map(str::to_owned)
}

/// The directory that a volume among `mounts` binds, or the volume if a part of its own directory is among them.
fn other_name(mounts: &[MountSource], volume: &Value) -> Option<MountSource> {
    let source = MountSource::Volume(text(&volume["Name"]));
    if mounts.contains(&source) {
        let options = &volume["Options"];
        let binds = text(&options["o"]).split(',').any(|option| matches!(option, "bind" | "rbind"));
        return binds.then(|| MountSource::Path(text(&options["device"]).into()));
    }
    let directory = MountSource::Path(volume["Mountpoint"].as_str().filter(|path| !path.is_empty())?.into());
    mounts.iter().any(|mount| directory.contains(mount)).then_some(source)
}
