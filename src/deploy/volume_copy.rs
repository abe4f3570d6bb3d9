//! Empties an existing volume for a restore, after making a *safety copy* of it, and undoes that.
//!
//! * The engine can neither rename a volume nor delete a file in one, so a shell in a copy container does the work.
//! * A volume is emptied only when no container runs on it, its copy is verified, and the journal names that copy.

use serde_json::Value;

use super::engine_state::{EngineState, ExistingContainer};
use super::group::balancer_image;
use super::image::{self, Pull};
use super::journal::SafetyCopy;
use super::manifest::VolumeSpec;
use super::spec::MountSource;
use super::transaction::Transaction;
use super::{DeployError, Deployer, mount_data, random_suffix};
use crate::telemetry::failpoint;

const SOURCE: &str = "/mcpp-from";
const TARGET: &str = "/mcpp-to";

/// Prepares a trial of the other scripts, in a container without volumes.
const SAMPLE: &str = "mkdir /mcpp-from /mcpp-to; echo new >/mcpp-from/a; echo old >/mcpp-to/b";

const EMPTY: &str = "find /mcpp-to -mindepth 1 -maxdepth 1 -exec rm -rf {} +";

/// Compares names, types, modes, owners, link targets and contents. A failure adds a line that the other side lacks.
const COPY: &str = r#"
summary() {
    cd "$1"
    { find . -exec stat -c '%N %A %u %g' {} + && find . -type f -exec md5sum {} + || echo "$1"; } | sort | md5sum
}
cp -a /mcpp-from/. /mcpp-to/
sync -f /mcpp-to 2>/dev/null || sync
[ "$(summary /mcpp-from)" = "$(summary /mcpp-to)" ] || { echo "the copy differs" >&2; exit 1; }"#;

impl Transaction<'_> {
    /// Finds an image that can copy volumes: one of `candidates`, or else the balancer's, which it pulls if need be.
    pub(super) async fn find_shell_image(&mut self, candidates: &[&String]) -> Result<String, DeployError> {
        let trial = format!("{SAMPLE}\n{EMPTY}{COPY}");
        for image in candidates {
            match self.run_script(image, Vec::new(), &trial, "find the tools").await {
                Err(DeployError::Failed(_)) => {}
                other => return other.map(|()| (*image).clone()),
            }
        }

        let fallback = balancer_image();
        let provided = async {
            if image::describe(&self.deployer.client, &fallback).await?.is_none() {
                self.deployer
                    .pull(&Pull { reference: image::with_tag(&fallback, "latest"), tag_as: None })
                    .await?;
            }
            self.run_script(&fallback, Vec::new(), &trial, &format!("use {fallback}")).await
        };
        match provided.await {
            Err(DeployError::Failed(why)) => Err(DeployError::Failed(format!(
                "replacing the data of a volume needs an image with sh, cp and find, and the deployment's has none: {why}; \
                 name such an image, as busybox, in MCPP_BALANCER_IMAGE"
            ))),
            other => other.map(|()| fallback),
        }
    }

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
        self.run_script(image, vec![mount(volume, TARGET)], EMPTY, &format!("empty the volume {volume}"))
            .await?;
        failpoint::point("transaction-emptied");
        Ok(())
    }

    /// Makes the volume `to` a verified copy of `from`.
    async fn copy_volume(&mut self, image: &str, from: &str, to: &str) -> Result<(), DeployError> {
        let mounts = vec![mount(from, SOURCE), mount(to, TARGET)];
        self.run_script(image, mounts, &format!("{EMPTY}{COPY}"), &format!("copy the volume {from} to {to}"))
            .await
    }

    /// Runs a script to its first failure. `action` completes "cannot …".
    async fn run_script(
        &mut self,
        image: &str,
        mounts: Vec<Value>,
        script: &str,
        action: &str,
    ) -> Result<(), DeployError> {
        let deployer = self.deployer;
        let id =
            mount_data::create_for_command(self, image, mounts, &["sh", "-e", "-c", &with_heartbeat(script)])
                .await?;

        let finished = async {
            match deployer.client.run_to_exit(&id).await {
                Ok((Some(0), _)) => Ok(()),
                Ok((_, errors)) => {
                    let cause = errors.lines().next().unwrap_or("its shell has failed");
                    Err(DeployError::Failed(format!("cannot {action}: {cause:.500}")))
                }
                Err(error) => Err(DeployError::from_engine(action, &error)),
            }
        };
        let result = deployer.interruptible(finished).await;
        deployer.client.remove(&id, false).await?;
        result
    }
}

/// A long copy is silent, and the client gives up on a silent container.
fn with_heartbeat(script: &str) -> String {
    format!("while sleep 60; do echo; done 2>/dev/null &\n{script}")
}

fn mount(volume: &str, target: &str) -> Value {
    MountSource::Volume(volume.to_owned()).to_engine(target, target == SOURCE)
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
        deployer.transaction(async |transaction| transaction.copy_volume(image, copy, volume).await).await?;
        for user in &users {
            self.client.start(&user.id).await?;
        }
        Ok(())
    }
}
