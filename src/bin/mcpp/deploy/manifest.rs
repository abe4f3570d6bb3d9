//! The manifest of a backup: what it holds, and where that came from. Its JSON form is part of the backup format.
//!
//! A new field needs a default, and one that a restore must not ignore also needs a new [`VERSION`].

use std::collections::BTreeMap;
use std::path::{Component, Path, PathBuf};

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::image::check_reference;
use super::spec::{ContainerSpec, MountSource, check_name, elements, text};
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
    /// Its address ranges, as in `IPAM.Config` of the engine's API. If there are none, a free subnet is chosen.
    pub ranges: Vec<Value>,
    /// The driver's options.
    pub options: BTreeMap<String, String>,
    /// Its labels.
    pub labels: BTreeMap<String, String>,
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

impl NetworkSpec {
    pub(super) fn from_engine(described: &Value) -> NetworkSpec {
        NetworkSpec {
            driver: text(&described["Driver"]),
            is_internal: described["Internal"] == true,
            ranges: elements(&described["IPAM"]["Config"]).to_vec(),
            options: text_map(&described["Options"]),
            labels: text_map(&described["Labels"]),
        }
    }

    pub(super) fn to_create_body(&self, name: &str, ranges: &[Value]) -> Value {
        json!({
            "Name": name,
            "Driver": if self.driver.is_empty() { "bridge" } else { &self.driver },
            "Internal": self.is_internal,
            "EnableIPv6": ranges.iter().any(|range| text(&range["Subnet"]).contains(':')),
            "IPAM": (!ranges.is_empty()).then(|| json!({ "Config": ranges })),
            "Options": self.options,
            "Labels": self.labels,
        })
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
