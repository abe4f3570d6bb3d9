//! Turns the description of a server into that of a replica or a standby, and copies it from an existing container.

use crate::deploy::holdings::Holdings;
use crate::deploy::spec::{ContainerSpec, Readiness, platform_labels, text};
use crate::deploy::{DeployError, Deployer, image, secrets};
use mcpp::base::lexer::percent::percent_encode;
use mcpp::containers::group::{GROUP, Member, REVISION, SLOT, is_group_host, replica_host};
use mcpp::containers::{Deployment, probe};

/// The label of a standby whose anonymous volumes are those of its revision's replica. Other standbys have empty ones.
pub(super) const KEEPS_VOLUMES: &str = "mcpp.keeps-volumes";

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
    for network in spec.networks.iter_mut().filter(|network| network.has_dns()) {
        network.aliases.push(replica_host(group, member.revision, member.slot));
    }
    ContainerSpec { name: member.name.clone(), ..spec }
}

/// A standby lacks the platform's labels, so that no command takes it for a deployment that is down.
pub(super) fn into_standby(
    mut spec: ContainerSpec,
    holdings: Holdings,
    group: &str,
    revision: u32,
) -> ContainerSpec {
    unpublish(&mut spec);
    spec.labels.extend((!holdings.volumes.is_empty()).then(|| (KEEPS_VOLUMES.to_owned(), "true".to_owned())));
    holdings.give(&mut spec);

    spec.labels.retain(|key, _| key != SLOT && !platform_labels("").contains_key(key));
    spec.labels.extend([(GROUP.to_owned(), group.to_owned()), (REVISION.to_owned(), revision.to_string())]);
    ContainerSpec { name: format!("{group}-revision-{revision}"), readiness: Readiness::Created, ..spec }
}

/// Splits the description of a container into one of which any number can run, and its holdings.
pub(super) fn split(mut spec: ContainerSpec) -> (ContainerSpec, Holdings) {
    let mut holdings = Holdings::take(&mut spec);
    let is_standby = spec.labels.contains_key(REVISION) && !spec.labels.contains_key(SLOT);
    if spec.labels.remove(KEEPS_VOLUMES).is_none() && is_standby {
        holdings.volumes.clear();
    }
    for network in &mut spec.networks {
        network.aliases.retain(|alias| !is_group_host(alias));
    }
    (spec, holdings)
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
        let described = described.ok_or_else(removed)?;
        let image = image::describe(&self.client, &text(&described["Image"])).await?.unwrap_or_default();

        let spec = ContainerSpec::from_engine(&described, &image, Readiness::ListsTools);
        secrets::register_container(&spec);
        Ok(spec)
    }

    /// Describes a container like this one, with the same build of its image, but without its holdings.
    pub(in crate::deploy) async fn copy_of(
        &self,
        container: &Deployment,
    ) -> Result<ContainerSpec, DeployError> {
        self.with_same_build(split(self.spec_of(container).await?).0).await
    }

    /// Names the image of a copied container by its id, if its tag has moved.
    pub(super) async fn with_same_build(
        &self,
        mut spec: ContainerSpec,
    ) -> Result<ContainerSpec, DeployError> {
        let named =
            image::describe(&self.client, &spec.image.reference).await?.map(|image| text(&image["Id"]));
        if let Some(id) = spec.image.id.clone().filter(|id| named.as_ref() != Some(id)) {
            spec.image.reference = id;
        }
        Ok(spec)
    }
}
