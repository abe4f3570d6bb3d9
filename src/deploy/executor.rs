//! Applies a plan.
//!
//! Pulls and data, which take long, come before anything that runs is touched.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::try_join_all;

use super::archive::Archive;
use super::plan::Plan;
use super::readiness::wait_until_ready;
use super::spec::Readiness;
use super::{DeployError, Deployer, mount_data};

/// A container that has reached its planned state.
#[derive(Clone, Debug)]
pub struct Launched {
    /// Its name.
    pub name: String,
    /// That state, in words: `serves 3 tools at http://…`.
    pub state: String,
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
            let created = plan.containers.iter().zip(&ids);
            let started = created.clone().filter(|(spec, _)| spec.readiness != Readiness::Created);
            transaction
                .launch(started.clone().map(|(_, id)| id).chain(plan.restarted.iter().map(|one| &one.id)))?;
            for (spec, id) in started {
                self.reporter.notice(&format!("starting {}", spec.name));
                transaction.start(id, &spec.name).await?;
            }
            let listed = self.client.containers(false).await?;
            let ready = created.map(async |(spec, id)| {
                let container = listed.iter().find(|container| container.id == *id);
                let state = wait_until_ready(&self.client, spec, container, timeout).await?;
                Ok(Launched { name: spec.name.clone(), state })
            });
            let launched = self.interruptible(try_join_all(ready)).await?;
            // Last, because undoing would discard what they write.
            for container in &plan.restarted {
                transaction.start(&container.id, &container.name).await?;
            }
            Ok(launched)
        })
        .await
    }
}
