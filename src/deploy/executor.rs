//! Applies a plan.
//!
//! Pulls and data, which take long, come before anything that runs is touched.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::try_join_all;

use super::archive::Archive;
use super::plan::Plan;
use super::readiness::{Launched, wait_until_ready};
use super::spec::{ContainerSpec, Readiness};
use super::transaction::Transaction;
use super::{DeployError, Deployer, mount_data};
use crate::platform::group::balancer_name;

impl Transaction<'_> {
    /// Creates the networks and directories of a plan.
    pub(super) async fn prepare(&mut self, plan: &Plan) -> Result<(), DeployError> {
        for (name, network) in &plan.networks {
            self.create_network(name, network).await?;
        }
        plan.directories.iter().try_for_each(|path| self.create_directory(path))
    }

    /// Starts the created containers with these `ids`, and waits until all have reached their planned state.
    pub(super) async fn start_all(
        &mut self,
        specs: &[ContainerSpec],
        ids: &[String],
        timeout: Duration,
    ) -> Result<Vec<Launched>, DeployError> {
        let (deployer, created) = (self.deployer, specs.iter().zip(ids));
        for (spec, id) in created.clone().filter(|(spec, _)| spec.readiness != Readiness::Created) {
            deployer.reporter.notice(&format!("starting {}", spec.name));
            self.start(id, &spec.name).await?;
            if let Some(group) = spec.group().filter(|_| spec.group_state.is_some()) {
                self.locks.push(deployer.lock_group(group).await?);
            }
        }
        let listed = deployer.client.containers(false).await?;
        let ready = created.map(|(spec, id)| {
            wait_until_ready(
                &deployer.client,
                spec,
                listed.iter().find(|container| container.id == *id),
                timeout,
            )
        });
        deployer.interruptible(try_join_all(ready)).await
    }
}

impl Deployer {
    /// Pulls the images of a plan.
    pub async fn pull_all(&self, plan: &Plan) -> Result<(), DeployError> {
        for pull in &plan.pulls {
            self.pull(pull).await?;
        }
        Ok(())
    }

    /// Makes all changes of a plan or none, except that pulled images stay. Each server has `timeout` to become ready.
    /// A plan with data needs its `archive`.
    pub async fn apply(
        &self,
        plan: &Plan,
        archive: Option<&Arc<Archive>>,
        timeout: Duration,
    ) -> Result<Vec<Launched>, DeployError> {
        self.pull_all(plan).await?;
        self.transaction(async |transaction| {
            for (name, network) in &plan.networks {
                transaction.create_network(name, network).await?;
            }
            for (name, volume) in &plan.volumes {
                transaction.create_volume(name, volume).await?;
            }
            let staged = match archive.filter(|_| !plan.data.is_empty()) {
                Some(archive) => mount_data::stage(transaction, archive, &plan.data).await?,
                None => Vec::new(),
            };
            let touched = plan.replaced.iter().chain(&plan.restarted).filter_map(|one| one.group.as_deref());
            for group in BTreeSet::from_iter(touched) {
                if self.client.inspect(&balancer_name(group)).await.is_ok_and(|one| one.has_processes()) {
                    transaction.locks.push(self.lock_group(group).await?);
                }
            }
            for container in &plan.replaced {
                transaction.set_aside(container).await?;
            }
            for container in &plan.restarted {
                transaction.stop(container).await?;
            }
            staged.iter().try_for_each(|data| data.put_in_place(transaction))?;
            plan.directories.iter().try_for_each(|path| transaction.create_directory(path))?;
            let mut ids = Vec::new();
            for spec in &plan.containers {
                ids.push(transaction.create(spec).await?);
            }
            let started =
                plan.containers.iter().zip(&ids).filter(|(spec, _)| spec.readiness != Readiness::Created);
            transaction.launch(started.map(|(_, id)| id).chain(plan.restarted.iter().map(|one| &one.id)))?;
            let launched = transaction.start_all(&plan.containers, &ids, timeout).await?;
            // Last, because undoing would discard what they write.
            for container in &plan.restarted {
                transaction.start(&container.id, &container.name).await?;
            }
            Ok(launched)
        })
        .await
    }
}
