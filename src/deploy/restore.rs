//! Finds and verifies a backup, and restores it.
//!
//! * A restore is one plan, so it succeeds or changes nothing.
//! * A disaster recovery applies the data, then each deployment on its own, and continues after a failure.

mod planner;

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use super::archive::Archive;
use super::executor::Launched;
use super::plan::Plan;
use super::{DeployError, Deployer};
pub use planner::{Decision, RestoreOptions, RestorePlan};

/// What became of a deployment in a disaster recovery.
pub struct Recovered {
    /// Its name.
    pub name: String,
    /// Its state in words, or why it is missing.
    pub outcome: Result<String, DeployError>,
}

impl Deployer {
    /// Reads a backup to its end.
    pub async fn verify(&self, path: &Path) -> Result<Arc<Archive>, DeployError> {
        self.reporter.notice(&format!("verifying {}", path.display()));
        let (size, path) = (path.metadata().map_or(0, |metadata| metadata.len()), path.to_owned());
        let opened = self.in_thread(size, move |progress| Archive::open(&path, progress)).await;
        self.check_interrupted()?;
        opened.map(Arc::new).map_err(DeployError::refused)
    }

    /// Finds the newest intact backup of everything, in the default directory and as `./backup-*.tar.gz`.
    pub async fn find_newest(&self) -> Result<Arc<Archive>, DeployError> {
        let (dir, mut candidates) = (self.host.backups_dir(), Vec::new());
        for path in list(&dir, "").into_iter().chain(list(Path::new("."), "backup-")) {
            match Archive::peek(&path) {
                Ok(manifest) if manifest.is_of_everything => candidates.push((manifest.created, path)),
                Ok(_) => {}
                Err(why) => self.reporter.notice(&format!("skipped: {why}")),
            }
        }
        candidates.sort();
        for (_, path) in candidates.iter().rev() {
            match self.verify(path).await {
                Err(DeployError::Refused(why)) => {
                    self.reporter.notice(&format!("skipped: {}", why.join("; ")))
                }
                other => return other,
            }
        }
        Err(DeployError::refused(format!(
            "there is no intact backup of everything in {} or as ./backup-*.tar.gz; name a file",
            dir.display()
        )))
    }

    /// Pulls the missing images, and plans again with those that are there.
    async fn pull_and_plan(
        &self,
        plan: &Plan,
        archive: &Archive,
        options: &RestoreOptions,
    ) -> Result<RestorePlan, DeployError> {
        let mut failed_pulls = Vec::new();
        for pull in &plan.pulls {
            match self.pull(pull).await {
                Err(DeployError::Failed(why)) => failed_pulls.push((pull.reference.clone(), why)),
                other => other?,
            }
        }
        self.plan_restore(archive, options, &failed_pulls).await
    }

    /// Restores all deployments or none.
    pub async fn restore(
        &self,
        archive: &Arc<Archive>,
        options: &RestoreOptions,
        timeout: Duration,
    ) -> Result<Vec<Launched>, DeployError> {
        let (mut plan, mut problems) = self.plan_restore(archive, options, &[]).await?.into_single();
        if problems.is_empty() && !plan.pulls.is_empty() {
            (plan, problems) = self.pull_and_plan(&plan, archive, options).await?.into_single();
        }
        if !problems.is_empty() {
            return Err(DeployError::Refused(problems));
        }
        plan.notes.iter().for_each(|note| self.reporter.notice(note));
        self.apply(&plan, Some(archive), timeout).await
    }

    /// Restores as many deployments as possible. Also returns the error of the data, if any.
    pub async fn recover_disaster(
        &self,
        archive: &Arc<Archive>,
        options: &RestoreOptions,
        timeout: Duration,
    ) -> Result<(Vec<Recovered>, Option<DeployError>), DeployError> {
        let (first, _) = self.plan_restore(archive, options, &[]).await?.into_single();
        let RestorePlan { data, data_problems, deployments } =
            self.pull_and_plan(&first, archive, options).await?;
        let apply = async |plan: &Plan| {
            plan.notes.iter().for_each(|note| self.reporter.notice(note));
            self.apply(plan, Some(archive), timeout).await
        };
        let data_error = apply(&data).await.err();
        let mut all = Vec::new();
        for (name, decision) in deployments {
            self.check_interrupted()?;
            let lacks_data = |plan: &Plan| {
                let mut mounts = plan.containers.iter().flat_map(|spec| &spec.mounts);
                data_error.is_some()
                    && mounts.any(|mount| data.data.iter().any(|one| one.target.contains(&mount.source)))
            };
            let outcome = match decision {
                Decision::Keep(state) => Ok(state.to_owned()),
                Decision::Refuse(problems) => Err(DeployError::Refused(problems)),
                Decision::Apply(plan) if lacks_data(&plan) => {
                    Err(DeployError::refused("its data is not restored"))
                }
                Decision::Apply(plan) => apply(&plan)
                    .await
                    .map(|mut launched| launched.pop().map_or("is started again".into(), |one| one.state)),
            };
            all.push(Recovered { name, outcome });
        }
        self.check_interrupted()?;
        Ok((all, data_error.or((!data_problems.is_empty()).then_some(DeployError::Refused(data_problems)))))
    }
}

fn list(dir: &Path, prefix: &str) -> Vec<PathBuf> {
    let is_backup = |name: &str| name.starts_with(prefix) && name.ends_with(".tar.gz");
    let entries = std::fs::read_dir(dir).into_iter().flatten().flatten();
    let paths =
        entries.filter(|entry| is_backup(&entry.file_name().to_string_lossy())).map(|entry| entry.path());
    paths.filter(|path| path.is_file()).collect()
}
