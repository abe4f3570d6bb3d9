//! Finds and verifies a backup, and restores it.
//!
//! * A restore is one plan, so it succeeds or changes nothing.
//! * A disaster recovery applies the data, then each deployment on its own, and continues after a failure.
//! * Data is written under a temporary name, and renamed only after the second pass has verified the checksums again.

mod planner;

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use super::archive::Archive;
use super::plan::Plan;
use super::readiness::Launched;
use super::spec::Readiness;
use super::{DeployError, Deployer};
use crate::platform::group::{GroupState, Role};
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
        let launched = self.apply(&plan, Some(archive), timeout).await?;
        self.wait_for_groups(archive, launched.iter().map(|one| &one.name).collect(), timeout).await;
        Ok(launched)
    }

    /// Waits until the balancers have put these restored containers in rotation, as far as they are live replicas.
    async fn wait_for_groups(&self, archive: &Archive, restored: Vec<&String>, timeout: Duration) {
        let specs = &archive.manifest.containers;
        let runs = |name: &String| {
            specs.iter().any(|one| one.name == *name && one.readiness == Readiness::ListsTools)
        };
        for spec in specs.iter().filter(|spec| spec.readiness != Readiness::Created) {
            let state = spec.group_state.as_deref().and_then(|line| GroupState::from_line(line).ok());
            let Some((group, state)) = spec.group().zip(state) else { continue };
            let live =
                state.with_role(Role::Live).filter(|one| restored.contains(&&one.name) && runs(&one.name));
            let live: Vec<_> = live.cloned().collect();
            if !live.is_empty()
                && let Err(error) = self.wait_for_rotation(group, &live, timeout).await
            {
                self.reporter.notice(&error.to_string());
            }
        }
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
        let lacks_data = |plan: &Plan| {
            let mut mounts = plan.containers.iter().flat_map(|spec| &spec.mounts);
            data_error.is_some()
                && mounts.any(|mount| data.data.iter().any(|one| one.target.contains(&mount.source)))
        };
        let group_of =
            |name: &str| archive.manifest.containers.iter().find(|spec| spec.name == name)?.group();
        let mut all = Vec::new();
        // A group returns as a whole, or a monitor would take its missing replicas for removed.
        for unit in deployments.chunk_by(|(a, _), (b, _)| group_of(a).is_some() && group_of(a) == group_of(b))
        {
            self.check_interrupted()?;
            let plans = unit.iter().filter_map(|(_, decision)| match decision {
                Decision::Apply(plan) => Some(Plan::clone(plan)),
                _ => None,
            });
            let whole = plans.reduce(|mut whole, plan| {
                whole.extend(plan);
                whole
            });
            let result = match whole {
                Some(plan) if lacks_data(&plan) => Err(DeployError::refused("its data is not restored")),
                Some(plan) => apply(&plan).await,
                None => Ok(Vec::new()),
            };
            self.wait_for_groups(archive, result.iter().flatten().map(|one| &one.name).collect(), timeout)
                .await;
            for (name, decision) in unit {
                let outcome = match decision {
                    Decision::Keep(state) => Ok((*state).to_owned()),
                    Decision::Refuse(problems) => Err(DeployError::Refused(problems.clone())),
                    Decision::Apply(_) => result.as_ref().map_err(DeployError::clone).map(|launched| {
                        let own = launched.iter().find(|one| one.name == *name);
                        own.map_or("is started again".into(), |one| one.state.clone())
                    }),
                };
                all.push(Recovered { name: name.clone(), outcome });
            }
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
