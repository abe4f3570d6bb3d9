//! The settings that an update carries over from the running version, and the differences that remain.

use std::collections::{BTreeMap, BTreeSet};

use super::limits::format_cpus;
use super::spec::{ContainerSpec, text, texts};
use super::{DeployError, Deployer, image};
use crate::platform::Deployment;
use crate::text::human::bytes;

/// The label that lists what was given, rather than the template's default: variables, [`COMMAND`] and [`IMAGE`].
pub(super) const GIVEN_LABEL: &str = "mcpp.given";

/// Stands for the words after `--`.
pub(super) const COMMAND: &str = "--";

/// Stands for an image in place of the template's.
pub(super) const IMAGE: &str = "--image";

/// The variables that mcpp sets for every server.
pub(super) const OWN_VARIABLES: [&str; 3] = ["MCP_HOST", "MCP_TRANSPORT", "MCP_PORT"];

/// The variables that Podman adds to a container.
const ENGINE_VARIABLES: [&str; 5] = ["HOME", "HOSTNAME", "PATH", "TERM", "container"];

/// The version that an update replaces.
#[derive(Clone)]
pub struct PreviousVersion {
    /// Its settings, without the variables and the command that come from its image or the engine.
    pub(super) spec: ContainerSpec,
    /// The paths of its anonymous volumes, which no other container gets.
    pub(super) own_volumes: Vec<String>,
}

impl Deployer {
    /// Reads the settings of a container.
    pub(super) async fn previous_version(
        &self,
        container: &Deployment,
    ) -> Result<PreviousVersion, DeployError> {
        let mut spec = self.copy_of(container).await?;
        let image = image::describe(&self.client, &spec.image.reference).await?.unwrap_or_default();
        let of_image = texts(&image["Config"]["Env"]);
        let given = spec.labels.get(GIVEN_LABEL).cloned().unwrap_or_default();
        spec.variables.retain(|name, value| {
            given.split(',').any(|one| one == name)
                || !ENGINE_VARIABLES.contains(&name.as_str())
                    && !of_image.contains(&format!("{name}={value}"))
        });
        if spec.arguments == texts(&image["Config"]["Cmd"]) {
            spec.arguments.clear();
        }
        spec.image.id = Some(text(&image["Id"]));
        let exact = self.spec_of(container).await?;
        spec.image.reference = exact.image.reference;
        let own = exact.mounts.into_iter().filter(|mount| !spec.mounts.contains(mount));
        Ok(PreviousVersion { own_volumes: own.map(|mount| mount.target).collect(), spec })
    }
}

impl PreviousVersion {
    /// Whether an entry of [`GIVEN_LABEL`] was given; `None` if the container does not list them.
    pub(super) fn was_given(&self, entry: &str) -> Option<bool> {
        self.spec.labels.get(GIVEN_LABEL).map(|all| all.split(',').any(|one| one == entry))
    }

    /// The variables to carry over: those that were given, or all of a container that does not list them.
    pub(super) fn variables(&self) -> BTreeMap<String, String> {
        let mut variables = self.spec.variables.clone();
        variables
            .retain(|name, _| !OWN_VARIABLES.contains(&name.as_str()) && self.was_given(name) != Some(false));
        variables
    }

    /// Describes what `new` keeps and what it changes. No line has the value of a variable or an argument.
    pub(super) fn compare(&self, new: &ContainerSpec) -> Vec<String> {
        let (old, mut changes) = (&self.spec, Vec::new());
        let mut kept = Vec::from_iter(self.variables().into_keys());
        kept.retain(|name| new.variables.get(name) == old.variables.get(name));
        let (from, to) = (&old.image.reference, &new.image.reference);
        match (from == to, old.image.id == new.image.id) {
            (_, true) => {}
            (true, false) => changes.push(format!("the image is another build of {to}")),
            (false, false) => changes.push(format!("the image is {to} instead of {from}")),
        }
        changes.extend(
            self.own_volumes.iter().map(|path| format!("the files in {path} stay behind in an old volume")),
        );
        for name in BTreeSet::from_iter(old.variables.keys().chain(new.variables.keys())) {
            match (old.variables.get(name), new.variables.get(name)) {
                (Some(_), None) => changes.push(format!("{name} is dropped")),
                (None, Some(_)) => changes.push(format!("{name} is added")),
                (before, after) => {
                    changes.extend((before != after).then(|| format!("{name} has another value")))
                }
            }
        }
        let [before, after] = [old, new].map(|spec| {
            let mounts = spec.mounts.iter().map(|mount| {
                let access = if mount.options.iter().any(|one| one == "ro") { " (read-only)" } else { "" };
                (format!("the mount {}", mount.target), format!("{}{access}", mount.source))
            });
            let limits =
                [("memory", spec.limits.memory.map(bytes)), ("CPU", spec.limits.nano_cpus.map(format_cpus))];
            let limits =
                limits.into_iter().filter_map(|(name, value)| Some((format!("the {name} limit"), value?)));
            BTreeMap::from_iter(mounts.chain(limits))
        });
        for name in BTreeSet::from_iter(before.keys().chain(after.keys())) {
            match (before.get(name), after.get(name)) {
                (Some(value), None) => changes.push(format!("{name} ({value}) is dropped")),
                (None, Some(value)) => changes.push(format!("{name} ({value}) is added")),
                (Some(from), Some(to)) if from != to => {
                    changes.push(format!("{name} is {to} instead of {from}"))
                }
                _ => kept.push(name.clone()),
            }
        }
        match old.arguments == new.arguments {
            true => kept.extend((!old.arguments.is_empty()).then(|| "the command".to_owned())),
            false => changes.push("the command differs".to_owned()),
        }
        let kept = (!kept.is_empty()).then(|| format!("the new version keeps {}", kept.join(", ")));
        let changes = match changes.is_empty() {
            true => "the new version has the same image and settings; --pull fetches a tag that has moved"
                .to_owned(),
            false => format!("in the new version, {}", changes.join("; ")),
        };
        kept.into_iter().chain([changes]).collect()
    }
}
