//! Empties an existing volume for a restore, after making a *safety copy* of it, and undoes that.
//!
//! * The engine can neither rename a volume nor remove one that a stopped container mounts, so the volume stays, and its
//!   files are copied and deleted.
//! * A copy takes the way of a backup and a restore, through [`mount_data`]. It needs only the deployment's image, and keeps
//!   the attributes that a backup keeps.
//! * A volume is emptied only when no container runs on it, its copy is verified, and the journal names that copy.

use std::io::{self, Read};
use std::path::Path;

use super::archive::{self, Inventory, Progress};
use super::engine_state::{EngineState, ExistingContainer};
use super::journal::SafetyCopy;
use super::manifest::VolumeSpec;
use super::mount_data::{self, MountReader, Upload};
use super::plan::DataRestore;
use super::spec::MountSource;
use super::transaction::Transaction;
use super::{DeployError, Deployer, random_suffix};
use mcpp::base::telemetry::failpoint;

impl SafetyCopy {
    /// The copy that must precede this restore, if its target is an existing volume.
    pub(super) fn planned_for(data: &DataRestore) -> Option<SafetyCopy> {
        Some(SafetyCopy {
            volume: data.target.volume_name()?.to_owned(),
            copy: data.safety_copy.clone()?,
            image: data.image.clone()?,
        })
    }
}

impl Transaction<'_> {
    /// Copies a volume to a new one, and then empties it.
    pub(super) async fn empty_volume(&mut self, safety: &SafetyCopy) -> Result<(), DeployError> {
        let SafetyCopy { volume, copy, image } = safety;
        self.deployer.reporter.notice(&format!("copying the volume {volume} to {copy}"));
        self.create_safety_volume(copy).await?;
        self.copy_volume(image, volume, copy).await?;

        if let Some(user) = self.deployer.running_on(volume).await?.first() {
            return Err(DeployError::Failed(format!(
                "{} has started on the volume {volume} meanwhile; try again",
                user.name
            )));
        }
        self.announce_overwrite(safety)?;

        let target = MountSource::Volume(volume.clone());
        mount_data::delete_files(self, &target, image).await?;
        if self.read_inventory(image, &target).await?.summary.has_data() {
            return Err(DeployError::Failed(format!(
                "cannot empty the volume {volume}: the engine has left files in it; remove the volume, and try again"
            )));
        }
        failpoint::point("transaction-emptied");
        Ok(())
    }

    /// Copies the files of `from` to the empty volume `to`, and verifies that both have the same.
    async fn copy_volume(&mut self, image: &str, from: &str, to: &str) -> Result<(), DeployError> {
        let deployer = self.deployer;
        let source = MountSource::Volume(from.to_owned());
        let target = MountSource::Volume(to.to_owned());
        let action = format!("copy the volume {from} to {to}");

        let original = self.read_inventory(image, &source).await?;
        let filler =
            mount_data::plan_holes(deployer, &target, &target, Path::new("."), &original.sparse_files)
                .await?;

        let upload = Upload::new(deployer, &target, ".".into(), Some(image));
        let (input, receiver) = upload.open(filler.as_ref());
        let reader = MountReader::create(self, &source, image).await?;
        let reading = reader.read(deployer, move |tar, root, progress| {
            archive::unpack(tar, root, progress, input.into_sink().as_mut())
        });
        let (read, uploaded) = tokio::join!(reading, upload.run(self, &target, receiver));

        // A failure of either end also breaks off the stream between them, so that error comes last.
        let streamed = read?;
        uploaded?;
        streamed.map_err(|cause| DeployError::Failed(format!("cannot {action}: {cause}")))?;

        if let Some(mut filler) = filler {
            self.read_volume(image, &source, &action, move |tar, root, progress| {
                archive::unpack(tar, root, progress, &mut filler)
            })
            .await?;
        }

        if self.read_inventory(image, &target).await?.fingerprint != original.fingerprint {
            return Err(DeployError::Failed(format!(
                "cannot {action}: the copy differs; stop any program that writes to them, and try again"
            )));
        }
        Ok(())
    }

    async fn read_inventory(&mut self, image: &str, volume: &MountSource) -> Result<Inventory, DeployError> {
        let action = format!("read the {volume}");
        self.read_volume(image, volume, &action, |tar, root, progress| Inventory::read(tar, root, progress))
            .await
    }

    /// Passes a volume to `consume`, as a tar archive and the name of its root. `action` completes "cannot …".
    async fn read_volume<T: Send + 'static>(
        &mut self,
        image: &str,
        volume: &MountSource,
        action: &str,
        consume: impl FnOnce(&mut dyn Read, &Path, Progress<'_>) -> io::Result<T> + Send + 'static,
    ) -> Result<T, DeployError> {
        let reader = MountReader::create(self, volume, image).await?;
        let consumed = reader.read(self.deployer, consume).await?;
        consumed.map_err(|cause| DeployError::Failed(format!("cannot {action}: {cause}")))
    }
}

impl Deployer {
    async fn running_on(&self, volume: &str) -> Result<Vec<ExistingContainer>, DeployError> {
        let source = MountSource::Volume(volume.to_owned());
        let mut all = EngineState::read(&self.client).await?.containers;
        all.retain(|one| one.is_running && one.mounts.contains(&source));
        Ok(all)
    }

    /// Puts the data of a safety copy back. With `may_be_used`, the volume's present data is first kept in a new volume.
    pub(super) async fn refill_volume(
        &self,
        safety: &SafetyCopy,
        may_be_used: bool,
    ) -> Result<(), DeployError> {
        let SafetyCopy { volume, copy, image } = safety;
        let deployer = self.steady();
        let users = self.running_on(volume).await?;
        for user in &users {
            self.reporter.notice(&format!("stopping {}", user.name));
            self.client.stop(&user.id, None).await?;
        }

        if may_be_used {
            let kept = format!("{volume}-restored-{}", random_suffix());
            let keep = deployer.transaction(async |transaction| {
                transaction.create_volume(&kept, &VolumeSpec::default()).await?;
                transaction.copy_volume(image, volume, &kept).await
            });
            keep.await?;
            self.reporter.notice(&format!(
                "the restored volume {volume} is kept as {kept}, because a server may have written to it"
            ));
        }

        self.reporter.notice(&format!("putting back the data of the volume {volume}"));
        let put_back = deployer.transaction(async |transaction| {
            // Files that the engine cannot delete do no harm if they are the original ones, and the copy verifies that.
            mount_data::delete_files(transaction, &MountSource::Volume(volume.clone()), image).await?;
            transaction.copy_volume(image, copy, volume).await
        });
        put_back.await?;

        for user in &users {
            self.client.start(&user.id).await?;
        }
        Ok(())
    }
}
