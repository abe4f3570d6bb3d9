//! Keeps the standbys of a group equal to its replicas, which `docker network connect` and `docker update` may change.

use std::collections::BTreeSet;

use serde_json::{Map, Value, json};

use super::Group;
use super::replica::{into_standby, split};
use crate::deploy::engine_state::ExistingContainer;
use crate::deploy::holdings::Holdings;
use crate::deploy::spec::{ContainerSpec, object};
use crate::deploy::{DeployError, Deployer};

/// Whether two containers agree in all that can differ within a revision.
fn is_same((a, a_holdings): &(ContainerSpec, Holdings), (b, b_holdings): &(ContainerSpec, Holdings)) -> bool {
    let networks =
        |spec: &ContainerSpec| BTreeSet::from_iter(spec.networks.iter().map(|one| one.name.clone()));
    let volumes =
        |holdings: &Holdings| BTreeSet::from_iter(holdings.volumes.iter().map(|one| one.source.clone()));

    networks(a) == networks(b)
        && a.limits == b.limits
        && host_settings(a) == host_settings(b)
        && volumes(a_holdings) == volumes(b_holdings)
}

/// A container's `HostConfig`, without the empty values that an engine fills in at its first start.
fn host_settings(spec: &ContainerSpec) -> Map<String, Value> {
    let mut host = spec.settings.get("HostConfig").map(object).unwrap_or_default();
    host.retain(|_, value| *value != json!([]) && *value != json!({}) && *value != false);
    host
}

impl Deployer {
    /// Creates the standby of a revision, or replaces an outdated one of the live revision. Returns whether it has.
    pub(super) async fn provide_standby(&self, group: &Group, revision: u32) -> Result<bool, DeployError> {
        let state = &group.status.state;
        let standby = group.standby_of(revision);
        let Some(source) = group.source_of(revision).filter(|one| !one.is_standby()) else {
            return Ok(false);
        };
        if standby.is_some() && state.live != Some(revision) {
            return Ok(false);
        }

        let mut wanted = split(self.spec_of(source).await?);
        if state.members.iter().filter(|one| one.revision == revision).count() > 1 {
            wanted.1 = Holdings::default();
        }
        if let Some(standby) = standby
            && is_same(&wanted, &split(self.spec_of(standby).await?))
        {
            return Ok(false);
        }

        let spec =
            into_standby(self.with_same_build(wanted.0).await?, wanted.1, &group.status.name, revision);
        self.transaction(async |transaction| {
            if let Some(standby) = standby {
                transaction.set_aside(&ExistingContainer::of(standby)).await?;
            }
            transaction.create(&spec).await.map(|_| true)
        })
        .await
    }
}
