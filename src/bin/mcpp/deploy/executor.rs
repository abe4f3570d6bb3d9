//! Applies a plan.
//!
//! Pulls and data, which take long, come before anything that runs is touched. Only an existing volume is filled while its
//! containers are stopped.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{join_all, try_join_all};
use tokio::time::Instant;

use super::archive::Archive;
use super::engine_state::ExistingContainer;
use super::journal::SafetyCopy;
use super::plan::Plan;
use super::readiness::{Launched, wait_until_ready};
use super::spec::{ContainerSpec, Readiness};
use super::transaction::Transaction;
use super::{DeployError, Deployer, mount_data};
use mcpp::base::config::Interval;
use mcpp::containers::deployment::ContainerState;
use mcpp::containers::group::balancer_name;

/// The pause before a container that has exited is started again.
const RETRY_INTERVAL: Duration = Duration::from_secs(2);

/// Whether the container takes the place of one that `is_so`.
fn replaces(plan: &Plan, spec: &ContainerSpec, is_so: impl Fn(&ExistingContainer) -> bool) -> bool {
    plan.replaced.iter().any(|old| old.is_deployment_of(spec) && is_so(old))
}

impl Transaction<'_> {
    /// Creates the networks and directories of a plan.
    pub(super) async fn prepare(&mut self, plan: &Plan) -> Result<(), DeployError> {
        self.create_networks(plan).await?;
        plan.directories.iter().try_for_each(|path| self.create_directory(path))
    }

    async fn create_networks(&mut self, plan: &Plan) -> Result<(), DeployError> {
        for (name, network) in &plan.networks {
            self.create_network(name, network).await?;
        }
        Ok(())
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
            self.start_planned(spec, id).await?;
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

    async fn start_planned(&mut self, spec: &ContainerSpec, id: &str) -> Result<(), DeployError> {
        self.deployer.reporter.notice(&format!("starting {}", spec.name));
        self.start(id, &spec.name).await?;
        if let Some(group) = spec.group().filter(|_| spec.group_state.is_some()) {
            self.locks.push(self.deployer.lock_group(group).await?);
        }
        Ok(())
    }

    /// Like [`Transaction::start_all`], but fails only if a running container would give way to one that does not serve,
    /// although it was not crashing during its backup. Other failures are part of the result.
    async fn start_each(
        &mut self,
        plan: &Plan,
        mut ids: Vec<Result<String, DeployError>>,
        timeout: Duration,
    ) -> Result<Vec<Launched>, DeployError> {
        let (deployer, specs) = (self.deployer, &plan.containers);
        for (spec, created) in
            specs.iter().zip(&mut ids).filter(|(spec, _)| spec.readiness != Readiness::Created)
        {
            if let Ok(id) = created
                && let Err(error) = self.start_planned(spec, id).await
            {
                *created = Err(error);
            }
        }
        let listed = deployer.client.containers(false).await?;
        let ready = specs.iter().zip(ids).map(async |(spec, id)| {
            let id = id?;
            wait_until_ready(&deployer.client, spec, listed.iter().find(|one| one.id == id), timeout).await
        });
        let results =
            deployer.interruptible(async { Ok(join_all(ready).await) }).await?.into_iter().zip(specs);
        let mut launched = Vec::from_iter(
            results.map(|(result, spec)| result.unwrap_or_else(|error| Launched::failed(&spec.name, error))),
        );
        let is_required =
            |spec: &ContainerSpec| !spec.was_crashing && replaces(plan, spec, |old| old.is_running);
        let first_failure = |all: &[Launched]| {
            specs.iter().zip(all).find_map(|(spec, one)| one.failure.clone().filter(|_| is_required(spec)))
        };
        if first_failure(&launched).is_some() {
            deployer.retry_exited(specs, &mut launched, timeout).await?;
        }
        first_failure(&launched).map_or(Ok(launched), Err)
    }
}

impl Deployer {
    /// Starts failed containers again for up to `timeout`, because they may have needed another one that was not up yet.
    pub(super) async fn retry_exited(
        &self,
        specs: &[ContainerSpec],
        launched: &mut [Launched],
        timeout: Duration,
    ) -> Result<(), DeployError> {
        let began = Instant::now();
        let retries = launched.iter_mut().filter(|one| one.failure.is_some()).map(async |one| {
            let Some(spec) = specs.iter().find(|spec| spec.name == one.name) else { return };
            let mut is_first = true;
            while one.failure.is_some() && (is_first || began.elapsed() < timeout) {
                let Ok(container) = self.client.inspect(&spec.name).await else { return };
                if std::mem::take(&mut is_first) {
                    let time = Interval(timeout);
                    self.reporter
                        .notice(&format!("{} does not serve yet; trying for up to {time}", spec.name));
                }
                // A restart skips the pause of the restart policy.
                let started = match container.state {
                    ContainerState::Running => Ok(()),
                    ContainerState::Restarting => self.client.restart(&container.id, None).await,
                    _ => self.client.start(&container.id).await,
                };
                if started.is_ok()
                    && let Ok(container) = self.find_container(&container.id).await
                {
                    let ready = wait_until_ready(
                        &self.client,
                        spec,
                        Some(&container),
                        timeout.saturating_sub(began.elapsed()),
                    );
                    if let Ok(ready) = ready.await {
                        return *one = ready;
                    }
                }
                tokio::time::sleep(RETRY_INTERVAL).await;
            }
        });
        self.interruptible(async { Ok(join_all(retries).await) }).await.map(drop)
    }

    /// Pulls the images of a plan.
    pub async fn pull_all(&self, plan: &Plan) -> Result<(), DeployError> {
        for pull in &plan.pulls {
            self.pull(pull).await?;
        }
        Ok(())
    }

    /// Makes all changes of a plan or none, except that pulled images stay. Each server has `timeout` to become ready.
    /// A restore passes its `archive`, and keeps the containers that fail, unless they replace working ones.
    pub async fn apply(
        &self,
        plan: &Plan,
        archive: Option<&Arc<Archive>>,
        timeout: Duration,
    ) -> Result<Vec<Launched>, DeployError> {
        self.pull_all(plan).await?;
        self.transaction(async |transaction| {
            transaction.create_networks(plan).await?;
            for (name, volume) in &plan.volumes {
                transaction.create_volume(name, volume).await?;
            }
            let (in_place, beside): (Vec<_>, Vec<_>) =
                plan.data.iter().partition(|data| data.safety_copy.is_some());
            let staged = match archive {
                Some(archive) => mount_data::stage(transaction, archive, &beside).await?,
                None => Vec::new(),
            };
            let touched = plan.replaced.iter().chain(&plan.restarted).filter_map(|one| one.group.as_deref());
            for group in BTreeSet::from_iter(touched) {
                if self.client.inspect(&balancer_name(group)).await.is_ok_and(|one| one.has_processes()) {
                    transaction.locks.push(self.lock_group(group).await?);
                }
            }
            // Undoing then starts a container before those that need it.
            for container in plan.replaced.iter().rev() {
                transaction.set_aside(container).await?;
            }
            for container in &plan.restarted {
                transaction.stop(container).await?;
            }
            for safety in plan.data.iter().filter_map(SafetyCopy::planned_for) {
                transaction.empty_volume(&safety).await?;
            }
            if let Some(archive) = archive {
                mount_data::stage(transaction, archive, &in_place).await?;
            }
            staged.iter().try_for_each(|data| data.put_in_place(transaction))?;
            plan.directories.iter().try_for_each(|path| transaction.create_directory(path))?;
            let mut ids = Vec::new();
            for spec in &plan.containers {
                ids.push(match transaction.create(spec).await {
                    Err(error)
                        if archive.is_none() || spec.group().is_some() || replaces(plan, spec, |_| true) =>
                    {
                        return Err(error);
                    }
                    created => created,
                });
            }
            let started =
                plan.containers.iter().zip(&ids).filter(|(spec, _)| spec.readiness != Readiness::Created);
            transaction
                .launch(started.flat_map(|(_, id)| id).chain(plan.restarted.iter().map(|one| &one.id)))?;
            let launched = match archive {
                Some(_) => transaction.start_each(plan, ids, timeout).await?,
                None => {
                    transaction
                        .start_all(&plan.containers, &Vec::from_iter(ids.into_iter().flatten()), timeout)
                        .await?
                }
            };
            // Last, because undoing would discard what they write.
            for container in &plan.restarted {
                transaction.start(&container.id, &container.name).await?;
            }
            Ok(launched)
        })
        .await
    }
}
