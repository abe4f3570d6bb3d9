//! Decides what a restore does with each deployment and each section of a backup.

use std::collections::{BTreeMap, BTreeSet};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use rustix::fs::{Access, access};

use crate::deploy::archive::Archive;
use crate::deploy::engine_state::{EngineState, ExistingContainer};
use crate::deploy::host::{Host, has_data};
use crate::deploy::image::{self, Pull};
use crate::deploy::manifest::Section;
use crate::deploy::plan::{DataRestore, Plan};
use crate::deploy::spec::{ContainerSpec, MountSource, Readiness, text};
use crate::deploy::{DeployError, Deployer, secrets};
use mcpp::base::config::canonical_path::resolve_path;
use mcpp::base::config::suggest;
use mcpp::base::self_container;
use mcpp::base::sorting::IntoMap as _;
use mcpp::containers::group::{SLOT, balancer_name};

/// The time in the names of replaced data.
const STAMP_FORMAT: &str = "%Y%m%d-%H%M%S";

/// How to restore.
#[derive(Clone, Debug, Default, clap::Args)]
pub struct RestoreOptions {
    /// Restore only these deployments. Naming another that shares their data allows its data to change too.
    #[arg(value_name = "NAME")]
    pub names: Vec<String>,
    /// Replace containers of the same names, and existing data. That data is kept under another name.
    #[arg(long)]
    pub force: bool,
    /// Also replace data that containers outside the restore use, and restart those.
    #[arg(long = "allow-shared")]
    pub allows_shared: bool,
    /// Use existing data instead of the backup's.
    #[arg(long = "keep-data")]
    pub keeps_data: bool,
    /// Keep what runs, restore the rest, and continue after a failure.
    #[arg(long = "disaster-recovery")]
    pub is_disaster_recovery: bool,
    /// Also restore the custom templates and the subnets of networks.
    #[arg(long = "cluster-config")]
    pub with_cluster_config: bool,
    /// The directory for custom templates, if it differs from the backup's.
    #[arg(skip)]
    pub templates_dir: Option<PathBuf>,
    /// The places that get their data from another backup.
    #[arg(skip)]
    pub filled: Vec<MountSource>,
}

/// What happens to a deployment.
pub enum Decision {
    /// It is created or started.
    Apply(Box<Plan>),
    /// It stays in this state.
    Keep(&'static str),
    /// It cannot be restored, for these reasons.
    Refuse(Vec<String>),
}

/// The decisions for a whole backup.
pub struct RestorePlan {
    /// Restores the data and the templates.
    pub data: Plan,
    /// Why sections cannot be restored.
    pub data_problems: Vec<String>,
    /// The decision for each deployment, by name.
    pub deployments: Vec<(String, Decision)>,
}

impl RestorePlan {
    /// Returns one plan with all possible changes, and the reasons against the others.
    pub fn into_single(self) -> (Plan, Vec<String>) {
        let (mut all, mut problems) = (self.data, Vec::new());
        for (name, decision) in self.deployments {
            match decision {
                Decision::Apply(plan) => all.extend(*plan),
                Decision::Keep(state) => all.notes.push(format!("{name} {state}")),
                Decision::Refuse(reasons) => problems.extend(reasons),
            }
        }
        for problem in self.data_problems {
            if !problems.contains(&problem) {
                problems.push(problem);
            }
        }
        (all, problems)
    }
}

struct Planner<'a> {
    archive: &'a Archive,
    options: &'a RestoreOptions,
    host: &'a Host,
    state: EngineState,
    /// The local time, which names replaced data.
    stamp: String,
    /// For volumes of the backup: the one that is in its place. That is the anonymous volume of a container that was created
    /// again, or the volume `NAME-TIME` that an earlier release has restored.
    successors: BTreeMap<String, String>,
}

impl Deployer {
    /// Plans a restore. `failed_pulls` has the references that cannot be pulled, each with the reason.
    pub async fn plan_restore(
        &self,
        archive: &Archive,
        options: &RestoreOptions,
        failed_pulls: &[(String, String)],
    ) -> Result<RestorePlan, DeployError> {
        let state = EngineState::read_with_dependants(&self.client).await?;
        let stamp = chrono::Local::now().format(STAMP_FORMAT).to_string();
        let mut planner =
            Planner { archive, options, host: &self.host, state, stamp, successors: BTreeMap::new() };
        let (specs, mut deployments) = (planner.selected()?, Vec::new());
        let names: Vec<&str> = specs.iter().map(|spec| spec.name.as_str()).collect();
        for spec in &specs {
            let mut decision = planner.decide(spec, &names);
            if let Decision::Apply(plan) = &mut decision
                && let Some(problem) = self.provide_image(plan, failed_pulls).await?
            {
                decision = Decision::Refuse(vec![problem]);
            }
            deployments.push((spec.name.clone(), decision));
        }
        let mut plan = RestorePlan { data: Plan::default(), data_problems: Vec::new(), deployments };
        planner.add_data(&specs, &mut plan);
        for container in std::mem::take(&mut plan.data.restarted) {
            let overwritten = plan
                .data
                .data
                .iter()
                .find(|data| data.safety_copy.is_some() && container.mounts.contains(&data.target));
            // Stopping would remove it.
            if self
                .client
                .inspect(&container.id)
                .await
                .is_ok_and(|one| one.details.is_some_and(|details| !details.auto_remove))
            {
                plan.data.restarted.push(container);
            } else if let Some(data) = overwritten {
                plan.data_problems.push(format!(
                    "{} uses the {}, and has --rm, so it could not start again; stop it first",
                    container.name, data.target
                ));
            } else {
                plan.data.notes.push(format!("{} sees the previous data until it exits", container.name));
            }
        }
        let is_restored = |source: &MountSource| {
            let mut targets = plan.data.data.iter().map(|data| &data.target).chain(&options.filled);
            targets.any(|target| target.contains(&resolved(source)))
        };
        let mut planned_volumes = BTreeSet::from_iter(plan.data.volumes.keys().cloned());
        for (_, decision) in &mut plan.deployments {
            let Decision::Apply(own) = decision else { continue };
            let specs = own.containers.clone();
            let problems: Vec<_> =
                specs.iter().flat_map(|spec| own.provide_paths(spec, &self.host, is_restored)).collect();
            if !problems.is_empty() {
                *decision = Decision::Refuse(problems);
                continue;
            }
            // The data's plan comes first, so it creates what several deployments may share.
            let volumes = std::mem::take(&mut own.volumes);
            let volumes =
                volumes.into_iter().filter(|(name, _)| !is_restored(&MountSource::Volume(name.clone())));
            for (name, volume) in volumes.filter(|(name, _)| planned_volumes.insert(name.clone())) {
                if !volume.is_external() {
                    plan.data
                        .notes
                        .push(format!("the backup has no data for the volume {name}, so it starts empty"));
                }
                plan.data.volumes.insert(name, volume);
            }
            for path in std::mem::take(&mut own.directories) {
                if plan.data.directories.insert(path.clone()) {
                    plan.data
                        .notes
                        .push(format!("the backup has no data for {}, so it starts empty", path.display()));
                }
            }
        }
        Ok(plan)
    }

    /// Chooses the image of the plan's container: the one that it ran, else the one that has its name. Returns why there
    /// is none.
    async fn provide_image(
        &self,
        plan: &mut Plan,
        failed_pulls: &[(String, String)],
    ) -> Result<Option<String>, DeployError> {
        let Some(ContainerSpec { name, image, .. }) = plan.containers.first_mut() else { return Ok(None) };
        let find = async |reference: &str| {
            image::describe(&self.client, reference).await.map(|found| found.map(|image| text(&image["Id"])))
        };
        let named = find(&image.reference).await?;
        if named.is_some() && named == image.id {
            return Ok(None);
        }
        for exact in image.digest.iter().chain(&image.id) {
            if find(exact).await?.is_some() {
                image.reference = exact.clone();
                return Ok(None);
            }
        }
        let failure = failed_pulls.iter().find(|(reference, _)| Some(reference) == image.digest.as_ref());
        match (image.digest.clone().filter(|_| failure.is_none()), named) {
            (Some(digest), named) => {
                let is_tag = !image.reference.contains('@') && !image.reference.starts_with("sha256:");
                let tag_as = (named.is_none() && is_tag).then(|| image::with_tag(&image.reference, "latest"));
                image.reference = tag_as.clone().unwrap_or_else(|| digest.clone());
                plan.pulls.push(Pull { reference: digest, tag_as });
            }
            (None, Some(_)) => {
                plan.notes.push(format!("{name} gets another build of {} than it had", image.reference))
            }
            (None, None) => {
                let missing = format!(
                    "the image {} of {name} is missing, and no registry had it; build or load it",
                    image.reference
                );
                return Ok(Some(failure.map_or(missing, |(_, why)| why.clone())));
            }
        }
        Ok(None)
    }
}

/// Puts each container after those that must run before it, and otherwise keeps the order.
fn in_starting_order(mut pending: Vec<ContainerSpec>) -> Vec<ContainerSpec> {
    let mut ordered = Vec::new();
    while !pending.is_empty() {
        let names = BTreeSet::from_iter(pending.iter().map(|spec| spec.name.clone()));
        let before = ordered.len();
        ordered.extend(
            pending.extract_if(.., |spec| spec.dependencies().iter().all(|other| !names.contains(other))),
        );
        if ordered.len() == before {
            ordered.append(&mut pending);
        }
    }
    ordered
}

/// Follows links, so that data lands where a link points to.
fn resolved(source: &MountSource) -> MountSource {
    match source {
        MountSource::Path(path) => MountSource::Path(resolve_path(path)),
        volume => volume.clone(),
    }
}

impl Planner<'_> {
    /// Moves a path of the backup's home directory into `home`.
    fn map_path(&self, path: &Path, home: &Path) -> PathBuf {
        let old = &self.archive.manifest.home;
        let rest = path.strip_prefix(old).ok().filter(|_| old.parent().is_some());
        rest.map_or_else(|| path.to_owned(), |rest| home.iter().chain(rest).collect())
    }

    fn map_source(&self, source: &MountSource) -> MountSource {
        match source {
            MountSource::Path(path) => MountSource::Path(self.map_path(path, &self.host.home)),
            MountSource::Volume(name) => {
                MountSource::Volume(self.successors.get(name).unwrap_or(name).clone())
            }
        }
    }

    /// Finds the volumes that the present containers use in place of those in `specs`. They have the present data.
    fn find_successors(&self, specs: &[ContainerSpec]) -> BTreeMap<String, String> {
        let volume = |source: &MountSource| source.volume_name().map(str::to_owned);
        let present =
            self.state.containers.iter().filter(|one| specs.iter().any(|spec| one.is_deployment_of(spec)));
        let in_use: BTreeSet<String> =
            present.clone().flat_map(|one| &one.mounts).filter_map(volume).collect();
        let saved = specs.iter().flat_map(|spec| &spec.mounts).filter_map(|mount| volume(&mount.source));
        let successor = |name: &String| {
            let is_stamped = |other: &&String| {
                let stamp = other.strip_prefix(name).and_then(|rest| rest.strip_prefix('-'));
                stamp.is_some_and(|stamp| {
                    chrono::NaiveDateTime::parse_and_remainder(stamp, STAMP_FORMAT).is_ok()
                })
            };
            Some((name.clone(), in_use.iter().rfind(is_stamped)?.clone()))
        };
        let mut all =
            saved.filter(|name| !in_use.contains(name)).filter_map(|name| successor(&name)).into_map();

        for spec in specs.iter().filter(|spec| spec.group().is_none() || spec.labels.contains_key(SLOT)) {
            let own = present.clone().filter(|one| {
                one.name == spec.name || one.is_replica && one.group.as_deref() == spec.group()
            });
            for mount in spec.mounts.iter().filter(|mount| mount.is_anonymous()) {
                let Some(saved) = volume(&mount.source).filter(|name| !in_use.contains(name)) else {
                    continue;
                };
                let mut candidates = own.clone().filter_map(|one| one.volumes.get(&mount.target));
                if let Some(name) = candidates.find(|name| all.values().all(|taken| taken != *name)) {
                    all.insert(saved, name.clone());
                }
            }
        }
        all
    }

    /// The containers to restore, adapted to this machine.
    fn selected(&mut self) -> Result<Vec<ContainerSpec>, DeployError> {
        let (mut specs, names) = (self.archive.manifest.containers.clone(), &self.options.names);
        let is_named = |spec: &ContainerSpec, name: &String| spec.name == *name || spec.group() == Some(name);
        let chosen = specs.iter().filter(|spec| names.iter().any(|name| is_named(spec, name)));
        let data =
            Vec::from_iter(chosen.flat_map(|spec| &spec.mounts).map(|mount| self.map_source(&mount.source)));
        let shares_data = |name: &String| {
            let mut own =
                self.state.containers.iter().filter(|one| one.name == *name || one.deployment() == name);
            own.any(|one| data.iter().any(|source| one.uses(source, self.host)))
        };
        if let Some(name) =
            names.iter().find(|name| !specs.iter().any(|spec| is_named(spec, name)) && !shares_data(name))
        {
            let help = suggest::help(name, specs.iter().map(|spec| spec.name.as_str())).unwrap_or_default();
            return Err(DeployError::refused(format!("the backup has no deployment '{name}'; {help}")));
        }
        let named = specs.iter().filter(|spec| names.iter().any(|name| is_named(spec, name)));
        let groups: BTreeSet<String> = named.filter_map(ContainerSpec::group).map(str::to_owned).collect();
        let is_in_group = |spec: &ContainerSpec| spec.group().is_some_and(|group| groups.contains(group));
        specs.retain(|spec| names.is_empty() || names.contains(&spec.name) || is_in_group(spec));
        let mut specs = in_starting_order(specs);
        self.successors = self.find_successors(&specs);
        for spec in &mut specs {
            spec.mounts.iter_mut().for_each(|mount| mount.source = self.map_source(&mount.source));
            if self.state.hides_log_limits {
                spec.rotate_log(&self.state.log_driver);
            }
            secrets::register_container(spec);
        }
        Ok(specs)
    }

    /// The existing containers of a container's group, unless they are those of the backup. The group's state names its
    /// replicas, so old and new ones cannot be mixed.
    fn changed_group(&self, spec: &ContainerSpec, all: &[&str]) -> Vec<&ExistingContainer> {
        let Some(group) = spec.group() else { return Vec::new() };
        let present: Vec<_> =
            self.state.containers.iter().filter(|one| one.group.as_deref() == Some(group)).collect();
        let saved = self.archive.manifest.containers.iter().filter(|one| one.group() == Some(group)).count();
        let is_same = present.len() == saved && present.iter().all(|one| all.contains(&one.name.as_str()));
        if is_same { Vec::new() } else { present }
    }

    /// Decides on a container, apart from its image and data. `all` names every container of the restore.
    fn decide(&self, spec: &ContainerSpec, all: &[&str]) -> Decision {
        let RestoreOptions { force, is_disaster_recovery, with_cluster_config, .. } = *self.options;
        let (name, manifest, mut plan, mut problems) =
            (&spec.name, &self.archive.manifest, Plan::default(), Vec::new());
        let (is_balancer, present) = (spec.group_state.is_some(), self.changed_group(spec, all));
        let can_serve = present.iter().any(|one| one.is_replica)
            && spec.group().is_some_and(|group| self.state.container(&balancer_name(group)).is_some());
        if is_disaster_recovery && can_serve && (!force || present.iter().any(|one| one.is_running)) {
            let stopped =
                present.into_iter().filter(|one| !one.is_running && (one.is_replica || one.name == *name));
            plan.restarted
                .extend(stopped.filter(|_| is_balancer && spec.readiness != Readiness::Created).cloned());
            return match plan.restarted.is_empty() {
                true => Decision::Keep("is left out, because its group has changed since the backup"),
                false => Decision::Apply(Box::new(plan)),
            };
        }
        let replaces_group = !present.is_empty() && (force || is_disaster_recovery);
        if is_balancer && replaces_group {
            plan.replaced.extend(present.iter().copied().cloned());
        } else if let Some(one) = present.iter().find(|one| is_balancer && !all.contains(&one.name.as_str()))
        {
            problems.push(format!(
                "the group of {name} has the container {}; add --force to replace it",
                one.name
            ));
        }
        match self.state.container(name).filter(|one| !(replaces_group && present.contains(one))) {
            Some(existing) if is_disaster_recovery && existing.is_running => {
                return Decision::Keep("runs, and is kept");
            }
            Some(existing) if force => plan.replaced.push(existing.clone()),
            Some(_) if is_disaster_recovery && spec.readiness == Readiness::Created => {
                return Decision::Keep("is stopped, as it was");
            }
            Some(existing) if is_disaster_recovery => {
                return Decision::Apply(Box::new(Plan { restarted: vec![existing.clone()], ..plan }));
            }
            Some(_) => problems.push(format!("a container {name} exists; add --force to replace it")),
            None if self.state.container(&balancer_name(name)).is_some()
                && !all.contains(&&*balancer_name(name)) =>
            {
                let remedy = format!("run `mcpp stop --remove {name}` first");
                return Decision::Refuse(vec![format!(
                    "{name} has become a group since the backup; {remedy}"
                )]);
            }
            None => {}
        }
        let dependants = plan.replaced.iter().flat_map(|old| self.state.dependants_of(&old.id));
        problems.extend(dependants.filter(|(one, _)| !all.contains(&one.name.as_str())).map(
            |(one, reason)| {
                format!(
                    "{} {reason} {name}, and could not start again; restore it too, or remove it",
                    one.name
                )
            },
        ));
        let mut leaving = if is_disaster_recovery { Vec::new() } else { all.to_vec() };
        leaving.extend(present.iter().filter(|_| replaces_group).map(|one| one.name.as_str()));
        for port in spec.ports.iter().filter(|_| spec.readiness != Readiness::Created) {
            if let Some(holder) = self.state.port_holder(port, self.host, &leaving) {
                problems.push(format!(
                    "{name} needs port {}, which {holder} uses; stop that first",
                    port.host_port
                ));
            }
        }
        for network in spec.networks.iter().filter(|network| !self.state.networks.contains(&network.name)) {
            let mut saved = manifest.networks.get(&network.name).cloned().unwrap_or_default();
            // A fixed address needs its subnet.
            let mut attachments = manifest.containers.iter().flat_map(|other| &other.networks);
            let keeps_ranges = with_cluster_config
                || attachments.any(|one| one.name == network.name && !one.addresses.is_empty());
            if !keeps_ranges {
                saved.forget_subnet();
            }
            plan.networks.insert(network.name.clone(), saved);
        }
        for mount in &spec.mounts {
            if let MountSource::Volume(volume) = &mount.source
                && !self.state.volumes.contains(volume)
            {
                plan.volumes
                    .insert(volume.clone(), manifest.volumes.get(volume).cloned().unwrap_or_default());
            }
        }
        let mut spec = spec.clone();
        let dead =
            spec.drop_dead_links(|other| all.contains(&other) || self.state.container(other).is_some());
        plan.notes.extend(
            dead.iter().map(|other| format!("{name} loses its --link to {other}, which does not exist")),
        );
        plan.hide_settings_of(&spec);
        plan.containers.push(spec);
        if problems.is_empty() { Decision::Apply(Box::new(plan)) } else { Decision::Refuse(problems) }
    }

    /// Plans the sections of the containers that do not run yet, and refuses the containers whose data cannot be restored.
    fn add_data(&self, specs: &[ContainerSpec], plan: &mut RestorePlan) {
        for (index, (section, summary)) in
            self.archive.manifest.sections.iter().zip(&self.archive.sections).enumerate()
        {
            let source = match section {
                _ if summary.entries == 0 => continue,
                Section::Mount(source) => self.map_source(source),
                Section::Templates(_) if !self.options.with_cluster_config => continue,
                Section::Templates(path) => MountSource::Path(match &self.options.templates_dir {
                    Some(dir) => self.host.to_absolute(&dir.to_string_lossy()),
                    None => self.map_path(path, &self.host.own_home),
                }),
            };
            let is_mount = matches!(section, Section::Mount(_));
            let (mut users, mut image) = (Vec::new(), None);
            for (spec, (_, decision)) in specs.iter().zip(&mut plan.deployments) {
                let own_image = match (&*decision, self.state.container(&spec.name)) {
                    _ if !is_mount || !spec.mounts.iter().any(|mount| source.contains(&mount.source)) => {
                        continue;
                    }
                    (Decision::Apply(own), _) if !own.containers.is_empty() => {
                        &own.containers[0].image.reference
                    }
                    (Decision::Apply(_) | Decision::Keep(_), Some(existing)) if !existing.is_running => {
                        &existing.image_id
                    }
                    // Its data's problems are reported together with its own.
                    (Decision::Refuse(_), _) if !self.options.is_disaster_recovery => &spec.image.reference,
                    _ => continue,
                };
                image.get_or_insert_with(|| own_image.clone());
                users.push(decision);
            }
            let target = resolved(&source);
            if is_mount && users.is_empty()
                || plan.data.data.iter().any(|other| other.target.contains(&target))
                || self.options.filled.iter().any(|other| other.contains(&target))
            {
                continue;
            }
            if let Some(inner) = plan.data.data.iter().find(|other| target.contains(&other.target)) {
                plan.data_problems
                    .push(format!("cannot restore both {target} and {}, which is inside it", inner.target));
                continue;
            }
            let data = DataRestore {
                section: index,
                summary: *summary,
                target,
                safety_copy: None,
                previous: None,
                replaces_data: false,
                image,
            };
            match self.decide_data(data, specs, &mut plan.data) {
                Ok(None) => {}
                Ok(Some(volume)) => {
                    let specs = users.into_iter().flat_map(|decision| match decision {
                        Decision::Apply(own) => own.containers.as_mut_slice(),
                        _ => &mut [],
                    });
                    let mounts =
                        specs.flat_map(|spec| &mut spec.mounts).filter(|mount| mount.source == source);
                    mounts.for_each(|mount| mount.source = MountSource::Volume(volume.clone()));
                }
                Err(problem) if !is_mount || !self.options.is_disaster_recovery => {
                    plan.data_problems.push(problem)
                }
                Err(problem) => {
                    users.into_iter().for_each(|decision| *decision = Decision::Refuse(vec![problem.clone()]))
                }
            }
        }
    }

    /// The names of the deployments that use `data`, and that the user has neither chosen nor allowed to change.
    fn bystanders(&self, data: &MountSource, specs: &[ContainerSpec]) -> Vec<&str> {
        let is_chosen = |one: &ExistingContainer| {
            self.options.names.iter().any(|name| *name == one.name || name == one.deployment())
                || specs.iter().any(|spec| one.is_deployment_of(spec))
        };
        let users = self
            .state
            .containers
            .iter()
            .filter(|one| one.uses(data, self.host) && !self_container::is_own(&one.id));
        let others = users.filter(|one| !self.options.allows_shared && !is_chosen(one));
        Vec::from_iter(BTreeSet::from_iter(others.map(ExistingContainer::deployment)))
    }

    /// The running containers that mount `data` or a part of it.
    fn running_on(&self, data: &MountSource) -> Vec<ExistingContainer> {
        let mounts = |one: &ExistingContainer| one.mounts.iter().any(|mount| data.contains(&resolved(mount)));
        self.state.containers.iter().filter(|one| one.is_running && mounts(one)).cloned().collect()
    }

    /// Adds a section to `plan`, unless existing data stays. Returns the volume that receives it, if any.
    fn decide_data(
        &self,
        mut data: DataRestore,
        specs: &[ContainerSpec],
        plan: &mut Plan,
    ) -> Result<Option<String>, String> {
        let RestoreOptions { force, keeps_data, is_disaster_recovery, .. } = *self.options;
        let target = data.target.clone();
        let (exists, is_occupied) = match &target {
            MountSource::Path(_) if data.image.is_some() && !self.host.is_local => {
                return match keeps_data {
                    true => Ok(None),
                    false => Err(format!(
                        "cannot restore {target} from here; run this on the engine's machine, or add --keep-data"
                    )),
                };
            }
            MountSource::Path(path) => (path.exists(), has_data(path)),
            MountSource::Volume(name) => {
                (self.state.volumes.contains(name), self.state.volumes.contains(name))
            }
        };
        let is_in_use = !self.running_on(&target).is_empty();
        if exists && !data.summary.has_data() && !(force && is_occupied) {
            return Ok(None);
        }
        let is_shared = || !self.bystanders(&target, specs).is_empty();
        if keeps_data && exists && is_shared()
            || is_occupied && (keeps_data || is_disaster_recovery && (is_in_use || !force))
        {
            plan.notes.push(format!("{target} keeps its present data"));
            return Ok(None);
        }
        if is_occupied && !force {
            return Err(format!("{target} has data; add --force to replace it, or --keep-data to use it"));
        }

        let saved =
            self.successors.iter().find(|(_, present)| Some(present.as_str()) == target.volume_name());
        if let Some((saved, _)) = saved {
            plan.notes.push(format!(
                "{target} stays as it is, and the restored deployments use the volume {saved}"
            ));
            data.target = MountSource::Volume(saved.clone());
        }
        let others = self.bystanders(&data.target, specs).join(", ");
        // A recovery may fill an empty directory, which loses nothing.
        if (is_occupied || exists && !is_disaster_recovery) && !others.is_empty() {
            // The platform mounts it in every deployment of a template, and it has no state.
            if data.target == resolved(&MountSource::Path(self.host.logs_dir())) {
                plan.notes.push(format!("{target} keeps its present data, which {others} shares"));
                return Ok(None);
            }
            return Err(format!(
                "restoring {} would also change the data of {others}; to allow that, name them too or add --allow-shared, \
                 or leave the data with --keep-data",
                data.target
            ));
        }

        match &data.target {
            MountSource::Path(path) => {
                self.check_replaceable(path)?;
                let mut previous = path.clone().into_os_string();
                previous.push(format!(".before-restore-{}", self.stamp));
                (data.previous, data.replaces_data) = (exists.then(|| previous.into()), is_occupied);
                if let Some(previous) = data.previous.as_ref().filter(|_| is_occupied) {
                    plan.notes.push(format!("the present data of {target} moves to {}", previous.display()));
                }
            }
            MountSource::Volume(name) if self.state.volumes.contains(name) => {
                let copy = format!("{name}-before-restore-{}", self.stamp);
                plan.notes
                    .push(format!("the present data of the volume {name} is kept in the volume {copy}"));
                data.safety_copy = Some(copy);
            }
            MountSource::Volume(name) => {
                plan.volumes.insert(
                    name.clone(),
                    self.archive.manifest.volumes.get(name).cloned().unwrap_or_default(),
                );
            }
        }
        // A running container would keep the old directory, or see its volume change.
        let mut users = self.running_on(&data.target);
        users.retain(|container| !plan.restarted.contains(container));
        plan.restarted.extend(users);

        let volume = data.target.volume_name().map(str::to_owned);
        if data.image.is_none() && self.options.templates_dir.is_none() {
            plan.notes.push(format!("set MCP_CUSTOM_TEMPLATES_DIR={target} to use the templates"));
        }
        plan.data.push(data);
        Ok(volume)
    }

    /// Checks that a new directory or file can be renamed to `path`.
    fn check_replaceable(&self, path: &Path) -> Result<(), String> {
        let (name, parent) =
            (path.display(), path.ancestors().skip(1).find(|dir| dir.exists()).unwrap_or(path));
        let device = |path: &Path| path.metadata().ok().map(|metadata| metadata.dev());
        if self.host.is_system_path(path) {
            return Err(format!(
                "cannot restore {name}: it is not only a deployment's data; add --keep-data"
            ));
        }
        if path.is_dir() && device(path) != device(parent) {
            return Err(format!(
                "cannot replace {name}, which is a mount point; make it a link to a directory on that disk"
            ));
        }
        access(parent, Access::WRITE_OK).map_err(|_| {
            format!("cannot restore {name}: run this as a user who may write to {}", parent.display())
        })
    }
}
