//! The manifest of a backup: what it holds, and where that came from. Its JSON form is part of the backup format.
//!
//! A new field needs a default, and one that a restore must not ignore also needs a new [`VERSION`].

use std::collections::BTreeMap;
use std::path::{Component, Path, PathBuf};

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

use super::image::check_reference;
use super::spec::{ContainerSpec, MountSource, check_name, elements, object, text};
use mcpp::containers::group::GroupState;

/// The version of the backup format that this release writes.
pub const VERSION: u64 = 1;

/// The contents of a backup.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Manifest {
    /// The version of the format.
    pub version: u64,
    /// When the backup began, in RFC 3339 with UTC and nanoseconds.
    pub created: String,
    /// Whether it holds every deployment of its engine, rather than named ones.
    pub is_of_everything: bool,
    /// The home directory to which its paths refer.
    pub home: PathBuf,
    /// The deployments.
    pub containers: Vec<ContainerSpec>,
    /// Their networks, by name.
    pub networks: BTreeMap<String, NetworkSpec>,
    /// Their volumes, by name.
    pub volumes: BTreeMap<String, VolumeSpec>,
    /// What each section of the archive holds: the one at index N is `data/N`.
    pub sections: Vec<Section>,
    /// How its data was checked for changes during the copy; `None` if it has no data, or was not checked.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub consistency: Option<Consistency>,
}

/// Whether the data of a backup is that of one moment.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Consistency {
    /// A second reading found the same data.
    Unchanged,
    /// The same, while the containers that use it were frozen.
    Paused,
    /// It was changing.
    Changed,
}

/// The origin of a tree of files.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Section {
    /// The data of a mount, and of the mounts below it.
    Mount(MountSource),
    /// The directory of custom templates, on the machine that ran the backup.
    Templates(PathBuf),
}

/// A network.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NetworkSpec {
    /// Its driver; empty for a bridge.
    pub driver: String,
    /// Whether it has no route to other networks.
    pub is_internal: bool,
    /// Its address ranges, as in `IPAM.Config` of the engine's API. If none is for IPv4, a free subnet is chosen.
    pub ranges: Vec<Value>,
    /// The driver's options.
    pub options: BTreeMap<String, String>,
    /// Its labels.
    pub labels: BTreeMap<String, String>,
    /// Its other settings that are not the default, as in the body of the engine's request `/networks/create`.
    #[serde(default, skip_serializing_if = "Map::is_empty")]
    pub settings: Map<String, Value>,
}

/// A volume.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct VolumeSpec {
    /// Its driver; empty for the engine's own.
    pub driver: String,
    /// The driver's options.
    pub options: BTreeMap<String, String>,
    /// Its labels.
    pub labels: BTreeMap<String, String>,
}

fn text_map(value: &Value) -> BTreeMap<String, String> {
    serde_json::from_value(value.clone()).unwrap_or_default()
}

fn is_ipv6(range: &Value) -> bool {
    text(&range["Subnet"]).contains(':')
}

impl NetworkSpec {
    pub(super) fn from_engine(described: &Value) -> NetworkSpec {
        let addresses = &described["IPAM"];
        let ranges = elements(&addresses["Config"]).to_vec();
        let mut settings = object(described);
        settings.retain(|key, value| match key.as_str() {
            "EnableIPv6" | "Attachable" => *value == true,
            // Podman has the member, and never sets it.
            "EnableIPv4" => *value == false && !ranges.is_empty() && ranges.iter().all(is_ipv6),
            _ => false,
        });
        if !matches!(text(&addresses["Driver"]).as_str(), "" | "default" | "host-local") {
            settings.insert(
                "IPAM".into(),
                json!({ "Driver": addresses["Driver"], "Options": addresses["Options"] }),
            );
        }

        NetworkSpec {
            driver: text(&described["Driver"]),
            is_internal: described["Internal"] == true,
            ranges,
            options: text_map(&described["Options"]),
            labels: text_map(&described["Labels"]),
            settings,
        }
    }

    /// Whether any free subnet will do. The addresses of a macvlan, for one, are those of a physical network.
    fn is_relocatable(&self) -> bool {
        matches!(self.driver.as_str(), "" | "bridge") && !self.settings.contains_key("IPAM")
    }

    /// Leaves its IPv4 addresses to the engine that restores it. Docker before 27 chooses none for IPv6.
    pub(super) fn forget_subnet(&mut self) {
        if self.is_relocatable() {
            self.ranges.retain(is_ipv6);
        }
    }

    /// The ranges with which to try to create it, the best first. `subnets` may be free.
    pub(super) fn candidates(&self, subnets: &[&str]) -> Vec<Vec<Value>> {
        if !self.is_relocatable() || !self.ranges.iter().all(is_ipv6) {
            return vec![self.ranges.clone()];
        }

        let subnets = if self.settings.contains_key("EnableIPv4") { &[] } else { subnets };
        let ipv4 = subnets.iter().map(|subnet| vec![json!({ "Subnet": subnet })]).chain([Vec::new()]);
        let mut all = Vec::from_iter(ipv4.clone().map(|ranges| [ranges, self.ranges.clone()].concat()));
        if !self.ranges.is_empty() {
            all.extend(ipv4);
        }
        all
    }

    pub(super) fn to_create_body(&self, name: &str, ranges: &[Value]) -> Value {
        let mut body = json!({
            "Name": name,
            "Driver": if self.driver.is_empty() { "bridge" } else { &self.driver },
            "Internal": self.is_internal,
            "EnableIPv6": self.ranges.iter().any(is_ipv6),
            "Options": self.options,
            "Labels": self.labels,
        });
        for (key, value) in &self.settings {
            body[key] = value.clone();
        }
        if !ranges.is_empty() {
            let mut addresses = object(&body["IPAM"]);
            addresses.insert("Config".into(), json!(ranges));
            body["IPAM"] = Value::Object(addresses);
        }
        body
    }
}

impl VolumeSpec {
    pub(super) fn from_engine(described: &Value) -> VolumeSpec {
        let driver = Some(text(&described["Driver"])).filter(|driver| driver != "local").unwrap_or_default();
        VolumeSpec {
            driver,
            options: text_map(&described["Options"]),
            labels: text_map(&described["Labels"]),
        }
    }

    pub(super) fn to_create_body(&self, name: &str) -> Value {
        let driver = if self.driver.is_empty() { "local" } else { &self.driver };
        json!({ "Name": name, "Driver": driver, "DriverOpts": self.options, "Labels": self.labels })
    }

    /// Whether its data is stored outside the engine, as on NFS. A new volume with these settings has the same data.
    pub(super) fn is_external(&self) -> bool {
        !self.driver.is_empty() || !self.options.is_empty()
    }
}

impl Manifest {
    /// The mounts whose data it has.
    pub fn mounts(&self) -> impl Iterator<Item = &MountSource> {
        self.sections.iter().filter_map(|section| match section {
            Section::Mount(source) => Some(source),
            Section::Templates(_) => None,
        })
    }

    /// Says whether it has data, and whether that can be trusted.
    pub fn describe_data(&self) -> &'static str {
        match self.consistency {
            _ if self.mounts().next().is_none() => "it has no data",
            Some(Consistency::Unchanged) => "its data is consistent",
            Some(Consistency::Paused) => "its data is consistent, and was copied under a pause",
            Some(Consistency::Changed) => "its data changed during the copy, and may be inconsistent",
            None => "its data was not checked for changes during the copy",
        }
    }

    /// Parses and validates a manifest. The error completes "the backup …".
    pub(super) fn parse(bytes: &[u8]) -> Result<Manifest, String> {
        #[derive(Deserialize)]
        struct Versioned {
            version: u64,
        }
        // The parser's message may quote a secret.
        let invalid = |error: serde_json::Error| {
            format!("is damaged: its manifest is invalid at line {}", error.line())
        };
        let Versioned { version } = serde_json::from_slice(bytes).map_err(invalid)?;
        if version > VERSION {
            return Err(format!("has version {version}, and this mcpp reads up to {VERSION}; upgrade mcpp"));
        }
        let manifest: Manifest = serde_json::from_slice(bytes).map_err(invalid)?;
        manifest.check().map_err(|why| format!("is damaged: {why}"))?;
        Ok(manifest)
    }

    fn check(&self) -> Result<(), String> {
        let containers = self.containers.iter();
        let networks = containers.clone().flat_map(|spec| &spec.networks).map(|network| &network.name);
        for name in containers.clone().map(|spec| &spec.name).chain(networks) {
            check_name(name)?;
        }
        for state in containers.clone().filter_map(|spec| spec.group_state.as_ref()) {
            GroupState::from_line(state)?;
        }
        for image in containers.clone().map(|spec| &spec.image) {
            [&image.reference]
                .into_iter()
                .chain(&image.id)
                .chain(&image.digest)
                .try_for_each(|name| check_reference(name))?;
        }
        let mounted: Vec<_> = containers.flat_map(|spec| &spec.mounts).map(|mount| &mount.source).collect();
        for source in &mounted {
            match source {
                MountSource::Path(path) => check_path(path)?,
                MountSource::Volume(name) => drop(check_name(name)?),
            }
        }
        self.sections.iter().try_for_each(|section| match section {
            Section::Mount(source) if mounted.contains(&source) => Ok(()),
            Section::Mount(source) => Err(format!("it has data for {source}, which no deployment mounts")),
            Section::Templates(path) => check_path(path),
        })
    }
}

fn check_path(path: &Path) -> Result<(), String> {
    let is_valid = path.is_absolute() && !path.components().any(|part| part == Component::ParentDir);
    if is_valid { Ok(()) } else { Err(format!("the path {} is relative or has `..`", path.display())) }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The bodies with which a backup of the network is restored.
    fn restored(described: Value) -> Vec<Value> {
        let saved = serde_json::to_vec(&NetworkSpec::from_engine(&described)).unwrap();
        let mut spec: NetworkSpec = serde_json::from_slice(&saved).unwrap();
        spec.forget_subnet();
        spec.candidates(&["10.1.0.0/24"]).iter().map(|ranges| spec.to_create_body("front", ranges)).collect()
    }

    #[test]
    fn a_restored_network_keeps_its_address_families() {
        let (ipv4, ipv6) = (json!({ "Subnet": "172.18.0.0/16" }), json!({ "Subnet": "fd12::/64" }));

        let both =
            restored(json!({ "EnableIPv4": true, "EnableIPv6": true, "IPAM": { "Config": [ipv4, ipv6] } }));
        assert_eq!(both[0]["IPAM"]["Config"], json!([{ "Subnet": "10.1.0.0/24" }, ipv6]));
        assert!(both.iter().all(|body| body["EnableIPv6"] == true && body["EnableIPv4"].is_null()));
        assert!(both.last().unwrap()["IPAM"].is_null());

        let only_ipv6 =
            &restored(json!({ "EnableIPv4": false, "EnableIPv6": true, "IPAM": { "Config": [ipv6] } }))[0];
        assert_eq!(json!([only_ipv6["EnableIPv4"], only_ipv6["IPAM"]["Config"]]), json!([false, [ipv6]]));

        let unlisted =
            &restored(json!({ "EnableIPv6": true, "Attachable": true, "IPAM": { "Config": [ipv4] } }))[0];
        assert_eq!(json!([unlisted["EnableIPv6"], unlisted["Attachable"]]), json!([true, true]));
    }

    #[test]
    fn a_physical_network_keeps_its_addresses() {
        let addresses = json!({ "Config": [{ "Subnet": "192.168.1.0/24", "Gateway": "192.168.1.1" }] });
        let bodies = restored(json!({ "Driver": "macvlan", "IPAM": addresses }));
        assert_eq!(Vec::from_iter(bodies.iter().map(|body| &body["IPAM"])), [&addresses]);
    }
}
