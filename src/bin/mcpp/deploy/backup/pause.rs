//! Freezes the containers that use a backup's data, and keeps monitors and other backups away meanwhile.

use std::fs::{File, TryLockError};
use std::time::Duration;

use crate::deploy::engine_state::{EngineState, ExistingContainer};
use crate::deploy::group_lock::GroupLock;
use crate::deploy::manifest::Manifest;
use crate::deploy::transaction::Transaction;
use crate::deploy::{DeployError, Deployer};
use mcpp::base::self_container;
use mcpp::containers::deployment::ContainerState;
use mcpp::containers::group::{GroupStatus, managed_groups};
use mcpp::pipeline::checkpoint::data_dir::create_private_dir;

const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// How long a balancer gets to put thawed replicas in rotation again.
const REJOIN_TIME: Duration = Duration::from_secs(10);

impl Deployer {
    /// Returns a lock that this user's other backups wait for, if `locks` is set. Otherwise one would thaw the servers
    /// while another reads.
    pub(super) async fn wait_for_other_backups(&self, locks: bool) -> Result<Option<File>, DeployError> {
        if !locks {
            return Ok(None);
        }
        let (dir, mut has_waited) = (self.host.pending_dir(), false);
        let failed = |cause| DeployError::from_file("lock", &dir, &cause);
        let file = create_private_dir(&dir).and_then(|()| File::open(&dir)).map_err(failed)?;
        // A file system without locks does no harm, because the second reading finds any change.
        while let Err(TryLockError::WouldBlock) = file.try_lock() {
            if !std::mem::replace(&mut has_waited, true) {
                self.reporter.notice("waiting for another backup");
            }
            self.pause(POLL_INTERVAL).await?;
        }
        if has_waited {
            // It may have been killed.
            self.recover().await;
        }
        Ok(Some(file))
    }

    /// The running containers that mount any of the data, or a directory above it.
    async fn users_of(&self, manifest: &Manifest) -> Result<Vec<ExistingContainer>, DeployError> {
        let mut all = EngineState::read(&self.client).await?.containers;
        all.retain(|one| {
            one.is_running
                && !self_container::is_own(&one.id)
                && manifest.mounts().any(|data| one.uses(data, &self.host))
        });
        Ok(all)
    }

    /// Locks the groups that use the data, because a monitor would replace their frozen replicas.
    pub(super) async fn lock_groups_to_pause(
        &self,
        manifest: &Manifest,
    ) -> Result<Vec<(GroupStatus, GroupLock)>, DeployError> {
        let (users, all, mut locked) =
            (self.users_of(manifest).await?, self.client.containers(false).await?, Vec::new());
        for group in managed_groups(all.iter().filter(|one| one.is_balancer() && one.has_processes())) {
            if users.iter().any(|one| one.group.as_ref() == Some(&group)) {
                let lock = self.lock_group(&group).await?;
                locked.push((self.read_status(&group).await?, lock));
            }
        }
        Ok(locked)
    }

    /// Releases the locks once the thawed replicas are in rotation again.
    pub(super) async fn release_paused_groups(&self, locked: Vec<(GroupStatus, GroupLock)>) {
        for (before, _lock) in &locked {
            let members =
                Vec::from_iter(before.state.members.iter().filter(|one| before.is_up(one)).cloned());
            if let Err(DeployError::Failed(why)) =
                self.wait_for_rotation(&before.name, &members, REJOIN_TIME).await
            {
                self.reporter.notice(&why);
            }
        }
    }
}

impl Transaction<'_> {
    /// Freezes the containers that use the data, until the transaction ends.
    pub(super) async fn pause_users(&mut self, manifest: &Manifest) -> Result<(), DeployError> {
        let deployer = self.deployer;
        let runs = async |id: &str| {
            deployer.client.inspect(id).await.is_ok_and(|one| one.state == ContainerState::Running)
        };
        let users = deployer.users_of(manifest).await?;
        if !users.is_empty() {
            let names = Vec::from_iter(users.iter().map(|one| one.name.as_str()));
            deployer.reporter.notice(&format!("pausing {}", names.join(", ")));
        }
        for user in users {
            // A server in a crash loop may exit at any moment.
            if runs(&user.id).await
                && let Err(error) = self.pause(&user.id, &user.name).await
                && runs(&user.id).await
            {
                return Err(error);
            }
        }
        Ok(())
    }
}
