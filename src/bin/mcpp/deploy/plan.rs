//! The changes that a deployment or a restore will make, in the order of the fields.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use super::archive::SectionSummary;
use super::engine_state::ExistingContainer;
use super::host::Host;
use super::image::Pull;
use super::manifest::{NetworkSpec, VolumeSpec};
use super::spec::{ContainerSpec, MountSource};

/// A set of changes. Making one changes nothing.
#[derive(Clone, Default)]
pub struct Plan {
    /// Images to pull.
    pub pulls: Vec<Pull>,
    /// Networks to create.
    pub networks: BTreeMap<String, NetworkSpec>,
    /// Volumes to create.
    pub volumes: BTreeMap<String, VolumeSpec>,
    /// Containers to remove, once those of the same names are ready.
    pub replaced: Vec<ExistingContainer>,
    /// Other containers to stop if they run, and to start afterwards.
    pub restarted: Vec<ExistingContainer>,
    /// Sections of a backup to put in place.
    pub data: Vec<DataRestore>,
    /// Directories to create.
    pub directories: BTreeSet<PathBuf>,
    /// Containers to create.
    pub containers: Vec<ContainerSpec>,
    /// The names of the variables whose values must not be shown.
    pub secret_variables: BTreeSet<String>,
    /// Whether the containers' arguments may hold secrets that are not registered.
    pub hides_arguments: bool,
    /// Decisions that the user should know of.
    pub notes: Vec<String>,
}

/// A section of a backup and its destination.
#[derive(Clone, Debug)]
pub struct DataRestore {
    /// The section's index.
    pub section: usize,
    /// Its extent.
    pub summary: SectionSummary,
    /// A path or a volume.
    pub target: MountSource,
    /// For a volume that exists: the new one that gets its present data.
    pub safety_copy: Option<String>,
    /// Where the data that is at the path moves to.
    pub previous: Option<PathBuf>,
    /// Whether the path may have data. Otherwise it is missing or an empty directory.
    pub replaces_data: bool,
    /// The image of the container through which the engine writes. Without one, this process writes.
    pub image: Option<String>,
}

impl Plan {
    /// Adds the changes of another plan.
    pub fn extend(&mut self, other: Plan) {
        for pull in other.pulls {
            if !self.pulls.contains(&pull) {
                self.pulls.push(pull);
            }
        }
        self.networks.extend(other.networks);
        self.volumes.extend(other.volumes);
        self.replaced.extend(other.replaced);
        self.restarted.extend(other.restarted);
        self.restarted.retain(|container| !self.replaced.contains(container));
        self.data.extend(other.data);
        self.directories.extend(other.directories);
        self.containers.extend(other.containers);
        self.secret_variables.extend(other.secret_variables);
        self.hides_arguments |= other.hides_arguments;
        self.notes.extend(other.notes);
    }

    /// Hides the variables and arguments of a copied container, because no template says which are sensitive.
    pub(super) fn hide_settings_of(&mut self, spec: &ContainerSpec) {
        self.secret_variables.extend(spec.variables.keys().cloned());
        self.hides_arguments = true;
    }

    /// Plans the missing directories of a container, except those that `is_restored`. Returns a message for each other
    /// missing path: the engine would create a directory there, even in place of a file.
    pub(super) fn provide_paths(
        &mut self,
        spec: &ContainerSpec,
        host: &Host,
        is_restored: impl Fn(&MountSource) -> bool,
    ) -> Vec<String> {
        let mut problems = Vec::new();
        for mount in spec.mounts.iter().filter(|mount| host.is_local && !is_restored(&mount.source)) {
            // The engine may see a path that this user cannot.
            match &mount.source {
                MountSource::Path(path) if !matches!(path.try_exists(), Ok(false)) => {}
                MountSource::Path(path) if host.is_managed(path) => {
                    self.directories.insert(path.clone());
                }
                MountSource::Path(path) => problems.push(format!(
                    "cannot mount {} in {}: it does not exist; create it, or correct the path",
                    path.display(),
                    spec.name
                )),
                MountSource::Volume(_) => {}
            }
        }
        problems
    }
}
