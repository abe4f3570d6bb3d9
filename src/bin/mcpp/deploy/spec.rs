//! Everything that is needed to create a container. Plans and backups share this description.
//!
//! Its JSON form is part of the backup format.

use std::collections::BTreeMap;
use std::fmt;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

use mcpp::base::event::is_container_id;
use mcpp::base::sorting::{IntoMap as _, SharedSort as _};
use mcpp::containers::deployment::TEMPLATE;
use mcpp::containers::group::GROUP;
use mcpp::containers::probe;

/// The container engine's own network, which always exists.
pub(super) const DEFAULT_BRIDGE: &str = "bridge";

/// Podman's name for it.
pub(super) const PODMAN_BRIDGE: &str = "podman";

/// The settings of `HostConfig` that may be `container:ID`.
pub(super) const NAMESPACE_MODES: [&str; 4] = ["NetworkMode", "PidMode", "IpcMode", "UTSMode"];

/// A container.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct ContainerSpec {
    /// Its name.
    pub name: String,
    /// Its image.
    pub image: ImageSpec,
    /// Environment variables, which may be secret.
    pub variables: BTreeMap<String, String>,
    /// The words after the entry point. If there are none, the image's apply.
    pub arguments: Vec<String>,
    /// Its labels.
    pub labels: BTreeMap<String, String>,
    /// Published ports.
    pub ports: Vec<PortSpec>,
    /// Host paths and volumes.
    pub mounts: Vec<MountSpec>,
    /// Its networks, the primary one first. Empty for a network mode such as `host`.
    pub networks: Vec<NetworkAttachment>,
    /// Memory and CPU limits.
    pub limits: Limits,
    /// The state in which it counts as deployed.
    pub readiness: Readiness,
    /// All other settings, as in the body of the engine's request `/containers/create`.
    pub settings: Map<String, Value>,
    /// For a balancer: the first line of its configuration, which has the group's state and that format's version.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub group_state: Option<String>,
    /// Whether it was in a crash loop during its backup.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub was_crashing: bool,
    /// Whether it is ready only while `mcpp status` would not call it critical.
    #[serde(skip)]
    pub checks_health: bool,
}

/// An image.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ImageSpec {
    /// The name that the container is created from, with a tag or digest.
    pub reference: String,
    /// The id that a backed-up container ran.
    pub id: Option<String>,
    /// `REPOSITORY@sha256:…`, if that image came from a registry.
    pub digest: Option<String>,
}

/// A published port.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PortSpec {
    /// The host's address; empty for all of them.
    pub address: String,
    /// The host's port; 0 lets the engine choose at each start.
    pub host_port: u16,
    /// The port inside the container.
    pub container_port: u16,
    /// `tcp` or `udp`.
    pub protocol: String,
}

/// A host path or volume in a container.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MountSpec {
    /// What is mounted.
    pub source: MountSource,
    /// The path inside the container.
    pub target: String,
    /// The options of `--volume`, such as `ro`, SELinux's `z` or a propagation.
    pub options: Vec<String>,
    /// The part of a volume that is mounted, if not all.
    pub subpath: Option<String>,
    /// Its element of `HostConfig.Mounts`, if it was made with `--mount`, which has further options.
    #[serde(default, skip_serializing_if = "Map::is_empty")]
    pub requested: Map<String, Value>,
}

/// Where a mount's data is stored.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum MountSource {
    /// A directory or file of the engine's machine.
    Path(PathBuf),
    /// A volume of the engine.
    Volume(String),
}

/// A container's place in a network.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NetworkAttachment {
    /// The network's name.
    pub name: String,
    /// The container's further host names in it.
    pub aliases: Vec<String>,
    /// Its fixed addresses, as in `IPAMConfig` of the engine's API.
    pub addresses: Map<String, Value>,
    /// Its other settings, as in the engine's `EndpointSettings`.
    #[serde(default, skip_serializing_if = "Map::is_empty")]
    pub settings: Map<String, Value>,
}

/// Resource limits; `None` is unlimited.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Limits {
    /// Memory in bytes.
    pub memory: Option<u64>,
    /// Billionths of a CPU.
    pub nano_cpus: Option<u64>,
}

/// The state in which a container counts as deployed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Readiness {
    /// It exists, and is not started.
    Created,
    /// It has run for a moment.
    Runs,
    /// Its port answers HTTP.
    AnswersHttp,
    /// It answers `tools/list`.
    #[default]
    ListsTools,
}

impl MountSource {
    /// Converts an element of `Mounts` in the engine's description of a container.
    pub(super) fn from_engine(mount: &Value) -> Option<MountSource> {
        match mount["Type"].as_str()? {
            "bind" => Some(MountSource::Path(mount["Source"].as_str()?.into())),
            "volume" => Some(MountSource::Volume(mount["Name"].as_str()?.to_owned())),
            _ => None,
        }
    }

    pub(super) fn volume_name(&self) -> Option<&str> {
        match self {
            MountSource::Path(_) => None,
            MountSource::Volume(name) => Some(name),
        }
    }

    /// Whether `other` is this source or a path below it.
    pub(super) fn contains(&self, other: &MountSource) -> bool {
        match (self, other) {
            (MountSource::Path(own), MountSource::Path(other)) => other.starts_with(own),
            _ => self == other,
        }
    }

    /// An element of `HostConfig.Mounts`.
    pub(super) fn to_engine(&self, target: &str, is_read_only: bool) -> Value {
        let kind = if matches!(self, MountSource::Path(_)) { "bind" } else { "volume" };
        json!({ "Type": kind, "Source": self.to_name(), "Target": target, "ReadOnly": is_read_only })
    }

    fn to_name(&self) -> String {
        match self {
            MountSource::Path(path) => path.display().to_string(),
            MountSource::Volume(name) => name.clone(),
        }
    }
}

impl fmt::Display for MountSource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let kind = if matches!(self, MountSource::Volume(_)) { "volume " } else { "" };
        write!(f, "{kind}{}", self.to_name())
    }
}

impl MountSpec {
    pub(super) fn new(source: MountSource, target: &str, options: Vec<String>) -> MountSpec {
        MountSpec { source, target: target.to_owned(), options, subpath: None, requested: Map::new() }
    }

    pub(super) fn is_read_only(&self) -> bool {
        self.options.iter().any(|option| option == "ro")
    }

    /// Whether the engine has made and named its volume for one container.
    pub(super) fn is_anonymous(&self) -> bool {
        matches!(&self.source, MountSource::Volume(name) if is_container_id(name))
    }

    /// Its element of `HostConfig.Binds`, which alone has SELinux's options; `None` if it needs `HostConfig.Mounts`.
    fn to_bind(&self) -> Option<String> {
        let source = self.source.to_name();
        let has_colon = source.contains(':') || self.target.contains(':');
        let bind = format!("{source}:{}:{}", self.target, self.options.join(","));
        (!has_colon && self.subpath.is_none() && self.requested.is_empty())
            .then(|| bind.trim_end_matches(':').to_owned())
    }

    /// Its element of `HostConfig.Mounts`.
    fn to_engine(&self) -> Value {
        let mut mount = self.requested.clone();
        mount.extend(object(&self.source.to_engine(&self.target, self.is_read_only())));
        if let Some(path) = &self.subpath {
            mount.entry("VolumeOptions").or_insert_with(|| json!({ "Subpath": path }));
        }
        Value::Object(mount)
    }
}

impl NetworkAttachment {
    pub(super) fn new(name: &str) -> NetworkAttachment {
        NetworkAttachment { name: name.to_owned(), ..NetworkAttachment::default() }
    }

    /// Whether containers find each other by name in it.
    pub(super) fn has_dns(&self) -> bool {
        self.name != DEFAULT_BRIDGE
    }

    pub(super) fn to_endpoint(&self) -> Value {
        let mut endpoint = Value::Object(self.settings.clone());
        endpoint["Aliases"] = json!((!self.aliases.is_empty()).then_some(&self.aliases));
        endpoint["IPAMConfig"] = json!((!self.addresses.is_empty()).then_some(&self.addresses));
        endpoint
    }
}

/// The labels by which the platform and mcpp recognise a deployment.
pub(super) fn platform_labels(template: &str) -> BTreeMap<String, String> {
    [(TEMPLATE, template), ("managed-by", "mcp-template")]
        .map(|(key, value)| (key.into(), value.into()))
        .into()
}

impl ContainerSpec {
    /// The name of its group.
    pub(super) fn group(&self) -> Option<&str> {
        self.labels.get(GROUP).map(String::as_str)
    }

    /// Its `HostConfig`, apart from what has fields of its own.
    pub(super) fn host_settings(&mut self) -> &mut Map<String, Value> {
        let host = self.settings.entry("HostConfig").or_insert(Value::Null);
        if !host.is_object() {
            *host = json!({});
        }
        host.as_object_mut().expect("it was made an object")
    }

    pub(super) fn mount_at(&self, target: &str) -> Option<&MountSpec> {
        self.mounts.iter().find(|mount| Path::new(&mount.target) == Path::new(target))
    }

    /// Joins a network, unless it is in it.
    pub(super) fn join(&mut self, network: &str) {
        if self.networks.iter().all(|own| own.name != network) {
            self.networks.push(NetworkAttachment::new(network));
        }
    }

    /// The settings of `HostConfig` by which it joins another container's namespaces, each with that one's id or name.
    pub(super) fn shared_namespaces(&self) -> Vec<(&'static str, String)> {
        let other = |key: &'static str| {
            Some((
                key,
                self.settings.get("HostConfig")?[key].as_str()?.strip_prefix("container:")?.to_owned(),
            ))
        };
        NAMESPACE_MODES.into_iter().filter_map(other).collect()
    }

    /// The names or ids of the containers that must run before it: those whose namespaces it joins, or that it links to.
    pub(super) fn dependencies(&self) -> Vec<String> {
        let links = self.settings.get("HostConfig").map(|host| texts(&host["Links"])).unwrap_or_default();
        let linked = links.iter().map(|link| link_target(link).to_owned());
        self.shared_namespaces().into_iter().map(|(_, other)| other).chain(linked).collect()
    }

    /// Removes the links to containers that do not `exist`, and returns their names.
    pub(super) fn drop_dead_links(&mut self, exists: impl Fn(&str) -> bool) -> Vec<String> {
        let Some(Value::Array(links)) = self.host_settings().get_mut("Links") else { return Vec::new() };
        let dead = links.extract_if(.., |link| !exists(link_target(&text(link))));
        dead.map(|link| link_target(&text(&link)).to_owned()).collect()
    }

    /// The port on which its server listens, and its path if that is not the default.
    pub(super) fn endpoint(&self) -> Option<(u16, &str)> {
        let label = self.labels.get(probe::LABEL).map_or("", String::as_str);
        let (port, path) = probe::split_endpoint(label).unwrap_or_default();
        let published = |port: &u16| self.ports.iter().any(|one| one.container_port == *port);
        let configured = self.variables.get("MCP_PORT").and_then(|port| port.parse().ok()).filter(published);
        Some((port.or(configured).or(self.ports.first().map(|one| one.container_port))?, path))
    }

    /// The body of the request that creates it in its primary network.
    pub(super) fn to_create_body(&self) -> Value {
        let mut body = Value::Object(self.settings.clone());
        let mut host = Value::Object(object(&body["HostConfig"]));
        let (mut exposed, mut bindings) = (object(&body["ExposedPorts"]), BTreeMap::<_, Vec<Value>>::new());
        for port in &self.ports {
            let key = format!("{}/{}", port.container_port, port.protocol);
            let number = if port.host_port == 0 { String::new() } else { port.host_port.to_string() };
            exposed.insert(key.clone(), json!({}));
            bindings.entry(key).or_default().push(json!({ "HostIp": port.address, "HostPort": number }));
        }
        let (mut binds, mut mounts) = (Vec::new(), elements(&host["Mounts"]).to_vec());
        for mount in &self.mounts {
            match mount.to_bind() {
                Some(bind) => binds.push(bind),
                None => mounts.push(mount.to_engine()),
            }
        }
        (host["Binds"], host["Mounts"], host["PortBindings"]) =
            (json!(binds), json!(mounts), json!(bindings));
        (host["Memory"], host["NanoCpus"]) = (json!(self.limits.memory), json!(self.limits.nano_cpus));
        if host["MemorySwap"].is_null() {
            // Docker would allow as much again in swap.
            host["MemorySwap"] = json!(self.limits.memory);
        }
        let shares_network = text(&host["NetworkMode"]).starts_with("container:");
        if shares_network {
            // The engine reports these for such a container, but refuses them.
            (body["Hostname"], host["PortBindings"]) = (Value::Null, Value::Null);
            exposed.clear();
        } else if let Some(network) = self.networks.first() {
            host["NetworkMode"] = json!(network.name);
            body["NetworkingConfig"] = json!({ "EndpointsConfig": { &network.name: network.to_endpoint() } });
        }
        if !self.arguments.is_empty() {
            body["Cmd"] = json!(self.arguments);
        }
        body["Env"] = self.variables.iter().map(|(name, value)| format!("{name}={value}")).collect();
        (body["Image"], body["Labels"]) = (json!(self.image.reference), json!(self.labels));
        (body["ExposedPorts"], body["HostConfig"]) = (Value::Object(exposed), host);
        body
    }

    /// Limits the size of the log, unless its driver or its options do. `driver` is the engine's default.
    pub(super) fn rotate_log(&mut self, driver: &str) {
        let host = self.host_settings();
        let log = host.get("LogConfig").unwrap_or(&Value::Null);
        let (driver, mut options) = (log["Type"].as_str().unwrap_or(driver), object(&log["Config"]));
        if matches!(driver, "json-file" | "k8s-file") && !options.contains_key("max-size") {
            options.extend([("max-size".into(), json!("50m")), ("max-file".into(), json!("5"))]);
            host.insert("LogConfig".into(), json!({ "Type": "json-file", "Config": options }));
        }
    }

    /// Converts the engine's descriptions of a container and its image, without what belongs only to that instance.
    pub(super) fn from_engine(described: &Value, image: &Value, readiness: Readiness) -> ContainerSpec {
        let (mut config, mut host) = (object(&described["Config"]), object(&described["HostConfig"]));
        let id = text(&described["Id"]);
        let is_own_id = |name: &str| name.len() == 12 && id.starts_with(name);
        let take = |from: &mut Map<String, Value>, key: &str| from.remove(key).unwrap_or_default();
        let variables = texts(&take(&mut config, "Env"));
        let variables = variables.iter().filter_map(|line| line.split_once('='));
        let mut spec = ContainerSpec {
            name: text(&described["Name"]).trim_start_matches('/').to_owned(),
            image: ImageSpec {
                reference: text(&take(&mut config, "Image")),
                id: Some(text(&described["Image"])),
                digest: None,
            },
            variables: variables
                .filter(|(name, value)| *name != "HOSTNAME" || !is_own_id(value))
                .map(|(name, value)| (name.to_owned(), value.to_owned()))
                .into_map(),
            arguments: texts(&take(&mut config, "Cmd")),
            labels: serde_json::from_value(take(&mut config, "Labels")).unwrap_or_default(),
            ports: ports_from_engine(&take(&mut host, "PortBindings")),
            mounts: elements(&described["Mounts"])
                .iter()
                .filter_map(|mount| mount_from_engine(mount, described))
                .collect(),
            limits: Limits {
                memory: take(&mut host, "Memory").as_u64().filter(|bytes| *bytes > 0),
                nano_cpus: take(&mut host, "NanoCpus").as_u64().filter(|cpus| *cpus > 0),
            },
            readiness,
            ..ContainerSpec::default()
        };
        spec.mounts.shared_sort_by(|a, b| a.target.cmp(&b.target));
        let mode = text(&described["HostConfig"]["NetworkMode"]);
        if !matches!(mode.as_str(), "host" | "none") && !mode.starts_with("container:") {
            for (name, endpoint) in object(&described["NetworkSettings"]["Networks"]) {
                let name = if name == PODMAN_BRIDGE { DEFAULT_BRIDGE.to_owned() } else { name };
                let mut aliases = texts(&endpoint["Aliases"]);
                aliases.retain(|alias| !is_own_id(alias) && name != DEFAULT_BRIDGE);
                let mut addresses = object(&endpoint["IPAMConfig"]);
                addresses.retain(|_, address| is_set(address));
                // The other members are the results of a start.
                let mut settings = object(&endpoint);
                settings.retain(|key, value| {
                    matches!(key.as_str(), "Links" | "DriverOpts" | "GwPriority") && is_set(value)
                });
                spec.networks.push(NetworkAttachment { name, aliases, addresses, settings });
            }
            let primary = if mode == "default" { DEFAULT_BRIDGE } else { &mode };
            spec.networks.shared_sort_by_key(|network| network.name != primary);
        }
        // Docker reports `--entrypoint ""` like an entry point that was not given.
        if elements(&described["Config"]["Entrypoint"]).is_empty()
            && !elements(&image["Config"]["Entrypoint"]).is_empty()
        {
            config.insert("Entrypoint".into(), json!([""]));
        }
        config.retain(|key, value| is_set(value) && (key != "Hostname" || !is_own_id(&text(value))));
        config.insert("HostConfig".into(), portable_host_settings(host, spec.limits));
        ContainerSpec { settings: config, ..spec }
    }
}

/// The container in `CONTAINER:ALIAS`.
fn link_target(link: &str) -> &str {
    link.split(':').next().unwrap_or(link)
}

fn ports_from_engine(bindings: &Value) -> Vec<PortSpec> {
    let mut ports = Vec::new();
    for (key, all) in object(bindings) {
        let (port, protocol) = key.split_once('/').unwrap_or((&key, "tcp"));
        let Ok(container_port) = port.parse() else { continue };
        ports.extend(elements(&all).iter().map(|binding| PortSpec {
            address: text(&binding["HostIp"]),
            host_port: text(&binding["HostPort"]).parse().unwrap_or(0),
            container_port,
            protocol: protocol.to_owned(),
        }));
    }
    ports
}

fn mount_from_engine(mount: &Value, container: &Value) -> Option<MountSpec> {
    let source = MountSource::from_engine(mount)?;
    let target = text(&mount["Destination"]);
    let host = &container["HostConfig"];
    let is_target = |path: &str| Path::new(path) == Path::new(&target);

    // The description of a mount has only some of the options that were asked for.
    let binds = texts(&host["Binds"]);
    let bound = binds
        .iter()
        .find_map(|bind| bind.split_once(':')?.1.split_once(':').filter(|(path, _)| is_target(path)));
    let mut options = Vec::from_iter(bound.iter().flat_map(|(_, all)| all.split(',')).map(str::to_owned));
    let mut described = Vec::from_iter((mount["RW"] == false).then(|| "ro".to_owned()));
    if matches!(source, MountSource::Path(_)) {
        described.extend(
            text(&mount["Mode"]).split(',').filter(|one| matches!(*one, "z" | "Z")).map(str::to_owned),
        );
        described.push(text(&mount["Propagation"]));
    }
    described.retain(|option| !options.contains(option));
    options.extend(described);
    options.retain(|option| !matches!(option.as_str(), "" | "rw" | "rprivate" | "rbind"));

    let requested = elements(&host["Mounts"]).iter().find(|one| is_target(&text(&one["Target"])));
    let subpath = requested.map(|one| text(&one["VolumeOptions"]["Subpath"])).filter(|path| !path.is_empty());
    Some(MountSpec { source, target, options, subpath, requested: requested.map(object).unwrap_or_default() })
}

/// Removes what the spec has elsewhere, and what an engine reports but does not accept.
fn portable_host_settings(mut host: Map<String, Value>, limits: Limits) -> Value {
    // Without a memory limit, Podman reports a swappiness of 0, and has no statistics for a container that is given one.
    let has_swappiness =
        limits.memory.is_some() || host.get("Runtime").is_none_or(|runtime| runtime != "oci");
    host.retain(|key, value| match key.as_str() {
        "Binds" | "VolumesFrom" | "ContainerIDFile" | "ConsoleSize" => false,
        // They are the engine's defaults, unless `systempaths=unconfined` has emptied them.
        "MaskedPaths" | "ReadonlyPaths" => *value == json!([]),
        "CpuPeriod" | "CpuQuota" => limits.nano_cpus.is_none(),
        "Runtime" => *value != "oci" && *value != "runc",
        "PidMode" | "UTSMode" => *value != "private" && is_set(value),
        "MemorySwappiness" => value.as_u64().is_some_and(|value| value > 0 || has_swappiness),
        _ => is_set(value),
    });
    if let Some(Value::Array(mounts)) = host.get_mut("Mounts") {
        mounts.retain(|mount| mount["Type"] != "bind" && mount["Type"] != "volume");
    }
    // Podman reports no permissions, and refuses a device without them.
    for device in host.get_mut("Devices").and_then(Value::as_array_mut).into_iter().flatten() {
        if device["CgroupPermissions"] == "" {
            device["CgroupPermissions"] = json!("rwm");
        }
    }
    // The engine reports `--link db:alias` as `/db:/NAME/alias`.
    for link in host.get_mut("Links").and_then(Value::as_array_mut).into_iter().flatten() {
        if let Some((other, alias)) = text(link).split_once(':') {
            *link = json!(format!(
                "{}:{}",
                other.trim_start_matches('/'),
                alias.rsplit('/').next().unwrap_or(alias)
            ));
        }
    }
    for limit in host.get_mut("Ulimits").and_then(Value::as_array_mut).into_iter().flatten() {
        if let Some(name) = limit.get_mut("Name") {
            *name = json!(text(name).trim_start_matches("RLIMIT_").to_lowercase());
        }
    }
    Value::Object(host)
}

fn is_set(value: &Value) -> bool {
    !value.is_null() && *value != ""
}

/// A string of the engine's JSON; empty if it is missing.
pub(super) fn text(value: &Value) -> String {
    value.as_str().unwrap_or_default().to_owned()
}

/// A list of the engine's JSON, which writes `null` for an empty one.
pub(super) fn elements(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}

pub(super) fn texts(value: &Value) -> Vec<String> {
    elements(value).iter().map(text).collect()
}

pub(super) fn object(value: &Value) -> Map<String, Value> {
    value.as_object().cloned().unwrap_or_default()
}

/// Checks the name of a container, network or volume.
pub fn check_name(name: &str) -> Result<String, String> {
    let is_valid = name.starts_with(|c: char| c.is_ascii_alphanumeric())
        && name.len() <= 200
        && name.chars().all(|c| c.is_ascii_alphanumeric() || "_.-".contains(c));
    let rule = "use up to 200 letters, digits, `_`, `.` and `-`, and start with a letter or digit";
    if is_valid { Ok(name.to_owned()) } else { Err(format!("'{name:.200}' is not a valid name; {rule}")) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reported_settings_are_sent_as_the_engines_accept_them() {
        let host = json!({
            "Devices": [{ "PathOnHost": "/dev/null", "CgroupPermissions": "" }],
            "Links": ["/db:/web/store"],
            "MaskedPaths": [],
            "ReadonlyPaths": ["/proc/sys"],
        });
        let described = json!({ "Config": { "MacAddress": "02:42:00:00:00:01" }, "HostConfig": host });
        let body = ContainerSpec::from_engine(&described, &Value::Null, Readiness::Runs).to_create_body();

        let host = &body["HostConfig"];
        assert_eq!(
            json!([
                host["Devices"][0]["CgroupPermissions"],
                host["Links"],
                host["MaskedPaths"],
                host["ReadonlyPaths"]
            ]),
            json!(["rwm", ["db:store"], [], null])
        );
        assert_eq!(body["MacAddress"], "02:42:00:00:00:01");
    }
}
