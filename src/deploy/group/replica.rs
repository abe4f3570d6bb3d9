//! Turns the description of a server into that of a replica or a standby, and copies it from an existing container.

use crate::deploy::spec::{ContainerSpec, MountSource, Readiness, platform_labels, text};
use crate::deploy::{DeployError, Deployer, image, secrets};
use crate::event::is_container_id;
use crate::lexer::percent::percent_encode;

use crate::platform::group::{GROUP, Member, REVISION, SLOT, replica_host};
use crate::platform::{Deployment, probe};

/// Moves the server's port into a label, because the container publishes none.
fn unpublish(spec: &mut ContainerSpec) {
    if let Some(endpoint) = spec.endpoint().map(|(port, path)| format!(":{port}{path}")) {
        spec.labels.insert(probe::LABEL.to_owned(), endpoint);
    }
    spec.ports.clear();
}

pub(in crate::deploy) fn into_replica(
    mut spec: ContainerSpec,
    group: &str,
    template: &str,
    member: &Member,
) -> ContainerSpec {
    unpublish(&mut spec);
    spec.labels.extend(platform_labels(template));
    let own =
        [(GROUP, group.to_owned()), (REVISION, member.revision.to_string()), (SLOT, member.slot.to_string())];
    spec.labels.extend(own.map(|(key, value)| (key.to_owned(), value)));
    if let Some(network) = spec.networks.first_mut() {
        network.aliases = vec![replica_host(group, member.revision, member.slot)];
    }
    ContainerSpec { name: member.name.clone(), ..spec }
}

/// A standby lacks the platform's labels, so that no command takes it for a deployment that is down.
pub(super) fn into_standby(mut spec: ContainerSpec, group: &str, revision: u32) -> ContainerSpec {
    unpublish(&mut spec);
    spec.labels.retain(|key, _| key != SLOT && !platform_labels("").contains_key(key));
    spec.labels.extend([(GROUP.to_owned(), group.to_owned()), (REVISION.to_owned(), revision.to_string())]);
    ContainerSpec { name: format!("{group}-revision-{revision}"), readiness: Readiness::Created, ..spec }
}

impl Deployer {
    /// Describes an existing container.
    pub(in crate::deploy) async fn spec_of(
        &self,
        container: &Deployment,
    ) -> Result<ContainerSpec, DeployError> {
        let described =
            self.client.describe(&format!("/containers/{}/json", percent_encode(&container.id))).await?;
        let removed = || DeployError::Failed(format!("{} was removed meanwhile; try again", container.name));
        Ok(ContainerSpec::from_engine(&described.ok_or_else(removed)?, Readiness::ListsTools))
    }

    /// Describes a container like this one, with the same build of its image, but with addresses and anonymous volumes of
    /// its own.
    pub(in crate::deploy) async fn copy_of(
        &self,
        container: &Deployment,
    ) -> Result<ContainerSpec, DeployError> {
        let mut spec = self.spec_of(container).await?;
        let named =
            image::describe(&self.client, &spec.image.reference).await?.map(|image| text(&image["Id"]));
        if let Some(id) = spec.image.id.clone().filter(|id| named.as_ref() != Some(id)) {
            spec.image.reference = id;
        }
        for network in &mut spec.networks {
            network.aliases.clear();
            network.addresses.clear();
        }
        spec.settings.remove("MacAddress");
        spec.mounts
            .retain(|mount| !matches!(&mount.source, MountSource::Volume(name) if is_container_id(name)));
        secrets::register_container(&spec);
        Ok(spec)
    }
}
