//! Finds and verifies a backup, and restores it.
//!
//! * A restore is one plan, which is refused as a whole. A container that then fails to serve stays, and is reported,
//!   unless it replaces one that works.
//! * A disaster recovery applies the data, then each deployment on its own, and continues after any failure.
//! * Data is written under a temporary name, and renamed only after the second pass has verified the checksums again.

mod planner;

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use super::archive::Archive;
use super::manifest::{Consistency, Manifest};
use super::plan::Plan;
use super::readiness::Launched;
use super::spec::{MountSource, Readiness};
use super::{DeployError, Deployer};
use mcpp::base::sorting::SharedSort as _;
use mcpp::containers::group::{GroupState, Role};
pub use planner::{Decision, RestoreOptions, RestorePlan};

/// What became of a deployment in a disaster recovery.
pub struct Recovered {
    /// Its name.
    pub name: String,
    /// Its state in words, or why it does not serve.
    pub outcome: Result<String, DeployError>,
}

impl Deployer {
    /// Reads a backup to its end.
    pub async fn verify(&self, path: &Path) -> Result<Arc<Archive>, DeployError> {
        self.reporter.notice(&format!("verifying {}", path.display()));
        let (size, path) = (path.metadata().map_or(0, |metadata| metadata.len()), path.to_owned());
        let opened = self.in_thread(size, move |progress| Archive::open(&path, progress)).await;
        self.check_interrupted()?;
        let archive = opened.map_err(DeployError::refused)?;
        if archive.manifest.consistency == Some(Consistency::Changed) {
            self.reporter.notice(&format!(
                "{}: {}",
                archive.path.display(),
                archive.manifest.describe_data()
            ));
        }
        Ok(Arc::new(archive))
    }

    /// Like [`Deployer::verify`], but only reports a damaged backup.
    async fn verify_or_skip(&self, path: &Path) -> Result<Option<Arc<Archive>>, DeployError> {
        match self.verify(path).await {
            Err(DeployError::Refused(why)) => {
                self.reporter.notice(&format!("skipped: {}", why.join("; ")));
                Ok(None)
            }
            other => other.map(Some),
        }
    }

    /// Finds the newest intact backup of everything, in the default directory and as `./backup-*.tar.gz`. Also returns the
    /// other backups that have the newest data of any of its mounts, newest first.
    pub async fn find_newest(&self) -> Result<(Arc<Archive>, Vec<Arc<Archive>>), DeployError> {
        let (dir, mut all) = (self.host.backups_dir(), Vec::<(Manifest, PathBuf)>::new());
        for path in list(&dir, "").into_iter().chain(list(Path::new("."), "backup-")) {
            match Archive::peek(&path) {
                Ok(manifest) => all.push((manifest, path)),
                Err(why) => self.reporter.notice(&format!("skipped: {why}")),
            }
        }
        all.shared_sort_by(|a, b| (&b.0.created, &b.1).cmp(&(&a.0.created, &a.1)));
        let mut newest = None;
        for (_, path) in all.iter().filter(|(manifest, _)| manifest.is_of_everything) {
            newest = self.verify_or_skip(path).await?;
            if newest.is_some() {
                break;
            }
        }
        let Some(newest) = newest else {
            let partial = all.iter().find(|(manifest, _)| !manifest.is_of_everything);
            let example =
                partial.map(|(_, path)| format!(", such as {}", path.display())).unwrap_or_default();
            return Err(DeployError::refused(format!(
                "there is no intact backup of everything in {} or as ./backup-*.tar.gz; name a file{example}",
                dir.display()
            )));
        };
        let mounts = newest.manifest.containers.iter().flat_map(|spec| &spec.mounts);
        let (mut missing, mut others) = (Vec::from_iter(mounts.map(|mount| &mount.source)), Vec::new());
        // Consistent data is worth more than newer data.
        all.shared_sort_by_key(|(manifest, _)| manifest.consistency == Some(Consistency::Changed));
        for (manifest, path) in &all {
            let is_new = |name: &&String| newest.manifest.containers.iter().all(|spec| spec.name != **name);
            let mut names = manifest.containers.iter().map(|spec| &spec.name).filter(is_new);
            if let Some(name) = names.next().filter(|_| manifest.created > newest.manifest.created) {
                self.reporter
                    .notice(&format!("the newer {} also has {name}; restore that too", path.display()));
            }
            let has = |mount: &&MountSource| manifest.mounts().any(|source| source.contains(mount));
            if *path != newest.path && missing.iter().any(has) {
                let Some(other) = self.verify_or_skip(path).await? else { continue };
                others.push(other);
            }
            missing.retain(|mount| !has(mount));
        }
        Ok((newest, others))
    }

    /// Restores the data that `archive` lacks from `others`, or with a dry run only plans that. No existing data is
    /// replaced. Adds the places to `options`, and returns the plans.
    pub async fn fill_from(
        &self,
        archive: &Archive,
        others: &[Arc<Archive>],
        options: &mut RestoreOptions,
        is_dry_run: bool,
    ) -> Result<Plan, DeployError> {
        let (mounts, mut all) =
            (archive.manifest.containers.iter().flat_map(|spec| &spec.mounts), Plan::default());
        for other in others {
            let own = RestoreOptions { force: false, with_cluster_config: false, ..options.clone() };
            let mut planned = self.plan_restore(other, &own, &[]).await?;
            if !is_dry_run {
                planned = self.pull_and_plan(&planned.into_single().0, other, &own).await?;
            }
            let Plan { mut data, mut volumes, restarted, .. } = planned.data;
            data.retain(|data| {
                let source = other.manifest.mounts().nth(data.section);
                mounts.clone().any(|mount| source.is_some_and(|source| source.contains(&mount.source)))
            });
            volumes
                .retain(|name, _| data.iter().any(|data| data.target == MountSource::Volume(name.clone())));
            let (path, time) = (other.path.display(), &other.manifest.created);
            self.reporter.notice(&match data.is_empty() {
                true => format!("{path}, made at {time:.19}Z, has data that is not restored; see `mcpp restore {path} --dry-run`"),
                false => format!("taking data from {path}, made at {time:.19}Z"),
            });
            let plan = Plan { data, volumes, restarted, ..Plan::default() };
            if !is_dry_run && !plan.data.is_empty() {
                // The servers must not start without data that exists.
                self.apply(&plan, Some(other), Duration::ZERO).await.inspect_err(|_| {
                    self.reporter
                        .notice(&format!("to recover without that data, name {}", archive.path.display()));
                })?;
            }
            options.filled.extend(plan.data.iter().map(|data| data.target.clone()));
            all.extend(plan);
        }
        Ok(all)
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

    /// Restores all deployments, unless the plan of any is refused.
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
            if !plan.containers.is_empty() {
                problems.push(
                    "nothing was restored; --disaster-recovery restores the other deployments".to_owned(),
                );
            }
            return Err(DeployError::Refused(problems));
        }
        plan.notes.iter().for_each(|note| self.reporter.notice(note));
        let mut launched = self.apply(&plan, Some(archive), timeout).await?;
        self.retry_exited(&plan.containers, &mut launched, timeout).await?;
        self.wait_for_groups(archive, &launched, timeout).await;
        Ok(launched)
    }

    /// Waits until the balancers have put these restored containers in rotation, as far as they are live replicas.
    async fn wait_for_groups(&self, archive: &Archive, launched: &[Launched], timeout: Duration) {
        let specs = &archive.manifest.containers;
        let restored =
            Vec::from_iter(launched.iter().filter(|one| one.failure.is_none()).map(|one| &one.name));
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
        let (mut results, mut launched, mut specs) = (Vec::new(), Vec::new(), Vec::new());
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
                Some(plan) => apply(&plan).await.map(|own| {
                    launched.extend(own);
                    specs.extend(plan.containers);
                }),
                None => Ok(()),
            };
            results.extend(unit.iter().map(|(name, decision)| (name, decision, result.clone())));
        }
        self.retry_exited(&specs, &mut launched, timeout).await?;
        self.wait_for_groups(archive, &launched, timeout).await;
        let recovered = results.into_iter().map(|(name, decision, result)| {
            let outcome = match (decision, launched.iter().find(|one| one.name == *name)) {
                (Decision::Keep(state), _) => Ok((*state).to_owned()),
                (Decision::Refuse(problems), _) => Err(DeployError::Refused(problems.clone())),
                (Decision::Apply(_), Some(own)) => own.failure.clone().map_or(Ok(own.state.clone()), Err),
                (Decision::Apply(_), None) => result.map(|()| "is started again".to_owned()),
            };
            Recovered { name: name.clone(), outcome }
        });
        let all = recovered.collect();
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
