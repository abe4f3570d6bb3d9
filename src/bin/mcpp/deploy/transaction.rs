//! Changes to the container engine and its machine that are all undone unless the last one succeeds.

use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use serde_json::{Value, json};

use super::api_changes::adapt_to_api;
use super::engine_state::ExistingContainer;
use super::group_lock::GroupLock;
use super::journal::{Journal, SafetyCopy, TRANSACTION_LABEL, Undo, rename_to_new};
use super::manifest::{NetworkSpec, VolumeSpec};
use super::spec::{ContainerSpec, MountSource, PODMAN_BRIDGE};
use super::{DeployError, Deployer, subnets};

use mcpp::base::lexer::percent::percent_encode;
use mcpp::base::telemetry::failpoint;
use mcpp::containers::EngineProduct;

/// Makes changes, and records how to undo each.
pub(super) struct Transaction<'a> {
    pub deployer: &'a Deployer,
    journal: Journal,
    cleanup: Vec<Undo>,
    /// The locks of the groups that it changes, which keep monitors away until it has ended.
    pub locks: Vec<GroupLock>,
}

impl Deployer {
    /// Undoes or completes the changes of commands that were killed, as far as the intent allows.
    /// Call it before planning.
    pub async fn recover(&self) {
        for entry in fs::read_dir(self.host.pending_dir()).into_iter().flatten().flatten() {
            if let Some(journal) = Journal::open_abandoned(entry.path(), self) {
                journal.finish(self).await;
            }
        }
    }

    /// Runs `work`, and undoes its changes if it fails.
    pub(super) async fn transaction<T>(
        &self,
        work: impl AsyncFnOnce(&mut Transaction<'_>) -> Result<T, DeployError>,
    ) -> Result<T, DeployError> {
        let mut transaction = Transaction {
            deployer: self,
            journal: Journal::create(self)?,
            cleanup: Vec::new(),
            locks: Vec::new(),
        };
        let result = work(&mut transaction).await;
        let Transaction { mut journal, cleanup, locks: _locks, .. } = transaction;
        failpoint::point("transaction-worked");
        let result = result.and_then(|value| journal.commit(cleanup).map(|()| value));
        if result.is_err() {
            journal.abort();
        }
        journal.finish(self).await;
        result.map_err(|error| self.check_interrupted().err().unwrap_or(error))
    }
}

impl Transaction<'_> {
    fn record(&mut self, step: Undo) -> Result<(), DeployError> {
        self.deployer.check_interrupted()?;
        self.journal.record(step)?;
        failpoint::point("transaction-step");
        Ok(())
    }

    /// Creates a directory and its missing parents.
    pub fn create_directory(&mut self, path: &Path) -> Result<(), DeployError> {
        let missing: Vec<&Path> = path.ancestors().take_while(|dir| !dir.exists()).collect();
        for dir in missing.into_iter().rev() {
            self.record(Undo::RemoveEmptyDirectory { path: dir.to_owned() })?;
            fs::create_dir_all(dir).map_err(|cause| DeployError::from_file("create", dir, &cause))?;
        }
        Ok(())
    }

    /// Reserves a temporary name in the directory of `path`.
    pub fn temporary_beside(&mut self, path: &Path) -> Result<PathBuf, DeployError> {
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        let temporary = path.with_file_name(format!(".{name:.50}.{}.part", super::random_suffix()));
        self.record(Undo::RemoveTemporary { path: temporary.clone() })?;
        Ok(temporary)
    }

    /// Renames a file or directory within its directory.
    pub fn move_path(&mut self, from: &Path, to: &Path) -> Result<(), DeployError> {
        let failed = |cause| DeployError::from_file("move", from, &cause);
        let inode = from.symlink_metadata().map_err(failed)?.ino();
        self.record(Undo::Move { from: to.to_owned(), to: from.to_owned(), inode })?;
        rename_to_new(from, to)
            .map_err(|cause| DeployError::from_file(&format!("move {} to", from.display()), to, &cause))
    }

    /// Removes a directory after the commit, if it is empty.
    pub fn discard_if_empty(&mut self, path: PathBuf) {
        self.cleanup.push(Undo::RemoveEmptyDirectory { path });
    }

    /// Creates a network unless it exists.
    pub async fn create_network(&mut self, name: &str, spec: &NetworkSpec) -> Result<(), DeployError> {
        let client = &self.deployer.client;
        let candidates = spec.candidates(&subnets::candidates(&self.deployer.host, client.product()));
        let mut result = Ok(());
        for ranges in candidates {
            // Docker would create a second network of the name, so look again after each overlap.
            if client.describe(&format!("/networks/{}", percent_encode(name))).await?.is_some() {
                return Ok(());
            }
            if result.is_ok() {
                self.record(Undo::RemoveNetwork { name: name.to_owned() })?;
            }
            for _ in 0..3 {
                result = client.create_network(spec.to_create_body(name, &ranges)).await;
                // Podman fails if another container's interface is removed while it lists them.
                if !result
                    .as_ref()
                    .is_err_and(|error| error.to_string().contains("no such network interface"))
                {
                    break;
                }
            }
            if result.is_ok() {
                break;
            }
        }
        result.map_err(|error| DeployError::from_engine(&format!("create the network {name}"), &error))
    }

    /// Creates a volume. Fails if another program has done so since the plan was made.
    pub async fn create_volume(&mut self, name: &str, spec: &VolumeSpec) -> Result<(), DeployError> {
        let undo = Undo::RemoveVolume { name: name.to_owned(), transaction: self.journal.id.clone() };
        self.create_recorded_volume(name, spec, undo).await
    }

    /// Creates the volume for a safety copy. It has none of the original's labels, by which Compose would take it for its own.
    pub async fn create_safety_volume(&mut self, name: &str) -> Result<(), DeployError> {
        let undo = Undo::RemoveSafetyCopy { name: name.to_owned(), transaction: self.journal.id.clone() };
        self.create_recorded_volume(name, &VolumeSpec::default(), undo).await
    }

    /// Announces that a volume with a complete safety copy is about to change.
    pub fn announce_overwrite(&mut self, safety: &SafetyCopy) -> Result<(), DeployError> {
        self.record(Undo::RefillVolume { safety: safety.clone(), transaction: self.journal.id.clone() })
    }

    async fn create_recorded_volume(
        &mut self,
        name: &str,
        spec: &VolumeSpec,
        undo: Undo,
    ) -> Result<(), DeployError> {
        let client = &self.deployer.client;
        if client.describe(&format!("/volumes/{}", percent_encode(name))).await?.is_some() {
            return Err(DeployError::Failed(format!("the volume {name} has appeared meanwhile; try again")));
        }
        let mut spec = spec.clone();
        spec.labels.insert(TRANSACTION_LABEL.to_owned(), self.journal.id.clone());
        self.record(undo)?;
        let created = client.create_volume(spec.to_create_body(name)).await;
        created.map_err(|error| DeployError::from_engine(&format!("create the volume {name}"), &error))
    }

    /// Creates a container under a name that nothing else has, and returns its id. `name` is for messages.
    pub async fn create_unnamed(
        &mut self,
        name: &str,
        body: Value,
        with_volumes: bool,
    ) -> Result<String, DeployError> {
        let unique = format!("mcpp-temporary-{}", super::random_suffix());
        self.record(Undo::RemoveContainer { id: unique.clone(), with_volumes })?;
        let created = self.deployer.client.create(&unique, body).await;
        created.map_err(|error| DeployError::from_engine(&format!("create {name}"), &error))
    }

    /// Creates a container in all its networks, and returns its id.
    pub async fn create(&mut self, spec: &ContainerSpec) -> Result<String, DeployError> {
        let mut spec = spec.clone();
        if self.deployer.client.product() == EngineProduct::Podman {
            let default = spec.networks.iter_mut().filter(|network| !network.has_dns());
            default.for_each(|network| PODMAN_BRIDGE.clone_into(&mut network.name));
            // A balancer from Docker's backup names a resolver that only Docker's DNS stands in for.
            if spec.group_state.is_some() {
                spec.host_settings().retain(|key, _| !matches!(key.as_str(), "Dns" | "DnsOptions"));
            }
        }

        for setting in adapt_to_api(&mut spec, self.deployer.client.newest_api()) {
            self.deployer.reporter.notice(&format!("{} loses {setting}", spec.name));
        }

        // Podman would also remove an existing anonymous volume that is mounted by its name.
        let with_volumes = !spec.mounts.iter().any(|mount| matches!(mount.source, MountSource::Volume(_)));
        let id = self.create_unnamed(&spec.name, spec.to_create_body(), with_volumes).await?;
        self.record(Undo::RemoveContainer { id: id.clone(), with_volumes })?;
        if let Some((group, state)) = spec.group().zip(spec.group_state.as_ref()) {
            self.deployer.install_state(&id, group, state).await?;
        }
        let named = self.deployer.client.rename(&id, &spec.name).await;
        named.map_err(|error| DeployError::from_engine(&format!("create {}", spec.name), &error))?;
        for network in spec.networks.iter().skip(1) {
            let body = json!({ "Container": id, "EndpointConfig": network.to_endpoint() });
            let connected = self.deployer.client.connect_network(&network.name, body).await;
            connected.map_err(|error| {
                DeployError::from_engine(&format!("join the network {}", network.name), &error)
            })?;
        }
        Ok(id)
    }

    /// Announces that only these containers remain to be started.
    pub fn launch<'i>(&mut self, ids: impl Iterator<Item = &'i String>) -> Result<(), DeployError> {
        let mut starts = Vec::from_iter(ids.map(|id| Undo::Start { id: id.clone() }));
        // The steps are taken last first, and a container may need an earlier one.
        starts.reverse();
        self.journal.launch(self.cleanup.iter().cloned().chain(starts).collect())
    }

    /// Announces that only this balancer remains to be started. Its state names the new replicas, so a monitor may remove
    /// the old ones.
    pub fn hand_over(&mut self, id: &str) -> Result<(), DeployError> {
        self.journal
            .hand_over(self.cleanup.iter().cloned().chain([Undo::Start { id: id.to_owned() }]).collect())
    }

    pub async fn start(&mut self, id: &str, name: &str) -> Result<(), DeployError> {
        self.record(Undo::Stop { id: id.to_owned() })?;
        self.deployer
            .client
            .start(id)
            .await
            .map_err(|error| DeployError::from_engine(&format!("start {name}"), &error))
    }

    /// Stops a container gracefully, if it runs.
    pub async fn stop(&mut self, container: &ExistingContainer) -> Result<(), DeployError> {
        if !container.is_running {
            return Ok(());
        }
        self.deployer.reporter.notice(&format!("stopping {}", container.name));
        self.record(Undo::Start { id: container.id.clone() })?;
        let stopped = self.deployer.client.stop(&container.id, None).await;
        stopped.map_err(|error| DeployError::from_engine(&format!("stop {}", container.name), &error))
    }

    /// Stops a container and frees its name. The commit removes it.
    pub async fn set_aside(&mut self, container: &ExistingContainer) -> Result<(), DeployError> {
        let ExistingContainer { id, name, .. } = container;
        self.stop(container).await?;
        // The steps are taken last first, and Podman removes a container only after those that need it.
        self.cleanup.insert(0, Undo::RemoveContainer { id: id.clone(), with_volumes: false });
        self.rename(id, name, &format!("{name}.replaced-{}", self.journal.id)).await
    }

    /// Gives the container `name` another name.
    pub async fn rename(&mut self, id: &str, name: &str, to: &str) -> Result<(), DeployError> {
        self.record(Undo::Rename { id: id.to_owned(), name: name.to_owned() })?;
        let renamed = self.deployer.client.rename(id, to).await;
        renamed.map_err(|error| DeployError::from_engine(&format!("rename {name}"), &error))
    }

    /// Freezes a container until the transaction ends.
    pub async fn pause(&mut self, id: &str, name: &str) -> Result<(), DeployError> {
        self.record(Undo::Unpause { id: id.to_owned() })?;
        self.cleanup.push(Undo::Unpause { id: id.to_owned() });
        self.deployer
            .client
            .pause(id)
            .await
            .map_err(|error| DeployError::from_engine(&format!("pause {name}"), &error))
    }
}
