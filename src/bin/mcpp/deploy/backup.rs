//! Writes a backup of deployments.
//!
//! * The file has a temporary name until it is complete, and only its owner may read it.
//! * Data that several deployments mount is stored once.
//! * All data is read a second time. If both readings agree, the copy is the data of the moment between them. Otherwise the
//!   file is discarded, so the [`Consistency`] in the manifest of a finished one is true.

mod pause;

use std::collections::BTreeSet;
use std::fs::File;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use futures_util::StreamExt as _;

use super::archive::{self, ArchiveWriter};
use super::engine_state::EngineState;
use super::image::{self, split_reference};
use super::manifest::{Consistency, Manifest, NetworkSpec, Section, VERSION, VolumeSpec};
use super::mount_data::{self, SectionInput};
use super::spec::{ContainerSpec, DEFAULT_BRIDGE, MountSource, Readiness, text, texts};
use super::{DeployError, Deployer};
use mcpp::base::config::canonical_path::resolve_path;
use mcpp::base::event::time::{to_rfc3339, unix_now};
use mcpp::base::lexer::percent::percent_encode;
use mcpp::base::sorting::SharedSort as _;
use mcpp::containers::Deployment;
use mcpp::containers::probe::Prober;
use mcpp::pipeline::checkpoint::data_dir::sync_parent_dir;

const PROBE_TIMEOUT: Duration = Duration::from_secs(3);

/// A container that its restart policy has started again within this time counts as crashing.
const CRASH_LOOP_RUN: Duration = Duration::from_secs(120);

/// The number of containers that are described at once.
const CONCURRENCY: usize = 16;

/// What to back up.
pub struct BackupRequest {
    /// The deployments.
    pub deployments: Vec<Deployment>,
    /// Whether they are all that the engine has.
    pub is_of_everything: bool,
    /// The directory of custom templates, if it belongs in the backup.
    pub templates: Option<PathBuf>,
    /// Whether to store the data of mounts.
    pub includes_data: bool,
    /// Whether to freeze the containers that use the data meanwhile.
    pub pauses: bool,
    /// Whether data that changes is stored as it is, instead of being copied again under a pause.
    pub allows_changes: bool,
    /// The file to write or replace.
    pub output: PathBuf,
}

/// A finished backup.
pub struct BackupSummary {
    /// The number of deployments.
    pub deployments: usize,
    /// The total size of the mounts' files.
    pub data_bytes: u64,
    /// The size of the file.
    pub size: u64,
}

/// The result of one copy of the data.
enum Attempt {
    /// The backup is complete.
    Written(BackupSummary),
    /// This section has changed meanwhile.
    Changed(String),
}

impl Deployer {
    /// Writes a backup, or leaves nothing behind.
    pub async fn backup(&self, request: &BackupRequest) -> Result<BackupSummary, DeployError> {
        let output = &resolve_path(&self.host.to_absolute(&request.output.to_string_lossy()));
        if output.metadata().is_ok_and(|metadata| !metadata.is_file()) {
            return Err(DeployError::refused(format!(
                "{} is not a file; name one with --output",
                output.display()
            )));
        }
        // Another backup's pause would make the servers look as if they did not answer.
        let _turn = self.wait_for_other_backups(request.includes_data).await?;
        let manifest = self.interruptible(self.describe_all(request)).await?;
        let (state, mut inputs) = (EngineState::read(&self.client).await?, Vec::new());
        for section in &manifest.sections {
            let (input, source) = match section {
                Section::Templates(path) => (SectionInput::Directory(path), &MountSource::Path(path.clone())),
                Section::Mount(source) => (SectionInput::Mount(source, image_for(source, &manifest)), source),
            };
            if matches!(source, MountSource::Path(dir) if output.starts_with(resolve_path(dir))) {
                return Err(DeployError::refused(format!(
                    "the backup cannot be inside {source}; choose another --output"
                )));
            }
            let sharing =
                state.containers.iter().filter(|one| one.mounts.iter().any(|mount| source.contains(mount)));
            let others = sharing.filter(|one| manifest.containers.iter().all(|spec| spec.name != one.name));
            let others: Vec<&str> = others.map(|one| one.name.as_str()).collect();
            if !others.is_empty() {
                self.reporter.notice(&format!("{source} also holds the data of {}", others.join(", ")));
            }
            inputs.push(input);
        }
        let mut consistency = if request.pauses { Consistency::Paused } else { Consistency::Unchanged };
        loop {
            let manifest =
                Manifest { consistency: (!inputs.is_empty()).then_some(consistency), ..manifest.clone() };
            let pauses = request.pauses || consistency == Consistency::Paused;
            let groups = if pauses { self.lock_groups_to_pause(&manifest).await? } else { Vec::new() };
            let attempt = self.write_archive(&manifest, &inputs, output, pauses).await;
            self.release_paused_groups(groups).await;
            let changed = match attempt? {
                Attempt::Written(summary) => return Ok(summary),
                Attempt::Changed(name) => format!("{name} changed during the copy"),
            };
            let next;
            (consistency, next) = match consistency {
                Consistency::Changed => {
                    return Err(DeployError::Failed(format!(
                        "{changed}, which broke it off; try again, or add --pause"
                    )));
                }
                _ if request.allows_changes => (Consistency::Changed, "the backup may be inconsistent"),
                Consistency::Unchanged => {
                    (Consistency::Paused, "repeating it while the containers that use the data are paused")
                }
                Consistency::Paused => {
                    return Err(DeployError::Failed(format!(
                        "{changed}, although its containers were paused; stop the program that writes there, or add \
                         --allow-changes"
                    )));
                }
            };
            self.reporter.notice(&format!("{changed}; {next}"));
        }
    }

    /// Writes the file, unless the data is less consistent than the manifest says.
    async fn write_archive(
        &self,
        manifest: &Manifest,
        inputs: &[SectionInput<'_>],
        output: &Path,
        pauses: bool,
    ) -> Result<Attempt, DeployError> {
        self.transaction(async |transaction| {
            let failed = |cause| DeployError::from_file("write", output, &cause);
            transaction.create_directory(output.parent().unwrap_or(Path::new("/")))?;
            let temporary = transaction.temporary_beside(output)?;
            let file = File::options().write(true).create_new(true).mode(0o600).open(&temporary);
            let mut writer = file.and_then(|file| ArchiveWriter::new(file, manifest)).map_err(failed)?;
            let changed = |input: &SectionInput<'_>| {
                std::fs::remove_file(&temporary).map(|()| Attempt::Changed(input.to_string())).map_err(failed)
            };
            if pauses {
                transaction.pause_users(manifest).await?;
            }
            let mut data_bytes = 0;
            for input in inputs {
                self.reporter.notice(&format!("saving {input}"));
                let appended = mount_data::read(transaction, *input, output, move |tar, root, progress| {
                    writer.append(tar, root, progress).map(|summary| (writer, summary))
                });
                let Some((next, summary)) = appended.await? else { return changed(input) };
                writer = next;
                data_bytes += if matches!(input, SectionInput::Mount(..)) { summary.bytes } else { 0 };
            }
            let is_checked = manifest.consistency != Some(Consistency::Changed);
            for (index, input) in inputs.iter().enumerate().filter(|_| is_checked) {
                let again = mount_data::read(transaction, *input, output, |tar, root, progress| {
                    archive::checksum(tar, root, progress)
                });
                if again.await?.as_ref() != writer.checksum_of(index) {
                    return changed(input);
                }
            }
            let size = writer.finish().map_err(failed)?;
            std::fs::rename(&temporary, output).and_then(|()| sync_parent_dir(output)).map_err(failed)?;
            Ok(Attempt::Written(BackupSummary { deployments: manifest.containers.len(), data_bytes, size }))
        })
        .await
    }

    async fn describe_all(&self, request: &BackupRequest) -> Result<Manifest, DeployError> {
        let mut manifest = Manifest {
            version: VERSION,
            created: to_rfc3339(unix_now()),
            is_of_everything: request.is_of_everything,
            home: self.host.home.clone(),
            ..Manifest::default()
        };
        let prober = Prober::for_engine(&self.client, PROBE_TIMEOUT)
            .map_err(|error| DeployError::Failed(error.to_string()))?;
        let deployments = self.with_whole_groups(&request.deployments).await?;
        let specs = futures_util::stream::iter(&deployments).map(|one| self.describe_container(one, &prober));
        for spec in specs.buffered(CONCURRENCY).collect::<Vec<_>>().await {
            manifest.containers.extend(spec?);
        }
        if manifest.containers.is_empty() {
            return Err(DeployError::refused("there is no deployment to back up; see `mcpp list`"));
        }
        if self.host.is_local {
            resolve_inner_links(&mut manifest.containers);
        }
        let describe = async |kind: &str, name: &str| {
            self.client
                .describe(&format!("/{kind}/{}", percent_encode(name)))
                .await
                .map(Option::unwrap_or_default)
        };
        let mut sources = BTreeSet::new();
        for spec in &manifest.containers {
            for name in spec.networks.iter().map(|network| &network.name) {
                if name != DEFAULT_BRIDGE && !manifest.networks.contains_key(name) {
                    manifest
                        .networks
                        .insert(name.clone(), NetworkSpec::from_engine(&describe("networks", name).await?));
                }
            }
            sources.extend(spec.mounts.iter().map(|mount| &mount.source));
        }
        // A path sorts directly before those below it.
        for source in sources {
            let is_foreign = match source {
                MountSource::Path(path) => {
                    self.host.is_system_path(path) || self.host.is_local && is_special(path)
                }
                MountSource::Volume(name) => {
                    let volume = VolumeSpec::from_engine(&describe("volumes", name).await?);
                    manifest.volumes.entry(name.clone()).or_insert(volume).is_external()
                }
            };
            let is_covered =
                matches!(manifest.sections.last(), Some(Section::Mount(last)) if last.contains(source));
            match (request.includes_data && !is_covered, is_foreign) {
                (true, true) => self
                    .reporter
                    .notice(&format!("{source} is not included, because it is not only a deployment's data")),
                (true, false) => manifest.sections.push(Section::Mount(source.clone())),
                (false, _) => {}
            }
        }
        let templates = request.templates.iter().filter(|dir| dir.is_dir());
        manifest
            .sections
            .extend(templates.map(|dir| Section::Templates(self.host.to_absolute(&dir.to_string_lossy()))));
        self.report_unpullable_images(&manifest.containers).await;
        Ok(manifest)
    }

    /// Completes the groups of `chosen`. Each follows its balancer, through which a restore may have to reach the replicas.
    async fn with_whole_groups(&self, chosen: &[Deployment]) -> Result<Vec<Deployment>, DeployError> {
        let groups: BTreeSet<&str> = chosen.iter().filter_map(Deployment::group).collect();
        let mut all = self.client.containers(false).await?;
        all.retain(|one| one.group().is_some_and(|group| groups.contains(group)));
        all.shared_sort_by_key(|one| (one.group().map(str::to_owned), !one.is_balancer(), one.name.clone()));
        // Compose has written the files of its groups' balancers, and creates them again.
        for group in
            all.iter().filter(|one| one.is_balancer() && one.project.is_some()).filter_map(Deployment::group)
        {
            self.reporter.notice(&format!("the group {group} is not included, because Compose manages it"));
        }
        all.retain(|one| one.project.is_none());
        Ok(chosen.iter().filter(|one| one.group().is_none()).cloned().chain(all).collect())
    }

    /// Returns `None` for a container that exists only until it exits.
    async fn describe_container(
        &self,
        one: &Deployment,
        prober: &Prober,
    ) -> Result<Option<ContainerSpec>, DeployError> {
        let described =
            self.client.describe(&format!("/containers/{}/json", percent_encode(&one.id))).await?;
        let Some(described) = described.filter(|found| found["HostConfig"]["AutoRemove"] != true) else {
            if !one.is_one_call() {
                self.reporter
                    .notice(&format!("{} is not included, because it is removed when it exits", one.name));
            }
            return Ok(None);
        };
        // A restore demands no more of a server than it does today.
        let readiness = match one.state.is_active() {
            true if one.is_balancer() => Readiness::Runs,
            true => match prober.list_tools(one, None).await {
                Ok(_) => Readiness::ListsTools,
                Err(error) if error.needs_session() => Readiness::ListsTools,
                Err(error) if error.needs_credentials() => Readiness::AnswersHttp,
                Err(_) => Readiness::Runs,
            },
            false => Readiness::Created,
        };
        let image = image::describe(&self.client, &text(&described["Image"])).await?.unwrap_or_default();
        let mut spec = ContainerSpec::from_engine(&described, &image, readiness);
        let is_recent = |time: &str| {
            chrono::DateTime::parse_from_rfc3339(time)
                .is_ok_and(|time| time > chrono::Utc::now() - CRASH_LOOP_RUN)
        };
        spec.was_crashing = readiness == Readiness::Runs
            && described["RestartCount"].as_u64() > Some(0)
            && described["State"]["FinishedAt"].as_str().is_some_and(is_recent);
        // The other container gets a new id at a restore.
        for (key, id) in spec.shared_namespaces() {
            if let Ok(other) = self.client.inspect(&id).await {
                spec.settings["HostConfig"][key] = format!("container:{}", other.name).into();
            }
        }
        if one.is_balancer() {
            spec.group_state = Some(self.download_state(one).await?.to_line());
        }
        let mut digests = texts(&image["RepoDigests"]);
        // Podman gives an image that it has built a digest too.
        digests.retain(|digest| !digest.starts_with("localhost/"));
        let repository = split_reference(&spec.image.reference).0;
        let own = digests.iter().find(|digest| split_reference(digest).0 == repository);
        spec.image.digest = own.or(digests.first()).cloned();
        Ok(Some(spec))
    }
}

/// Replaces a mounted link inside another mount with its target, because the outer mount has only the link.
fn resolve_inner_links(specs: &mut [ContainerSpec]) {
    let all: BTreeSet<MountSource> =
        specs.iter().flat_map(|spec| &spec.mounts).map(|mount| mount.source.clone()).collect();
    for mount in specs.iter_mut().flat_map(|spec| &mut spec.mounts) {
        let MountSource::Path(path) = &mut mount.source else { continue };
        let target = resolve_path(path);
        let mut outer =
            path.ancestors().skip(1).filter(|dir| all.contains(&MountSource::Path(dir.to_path_buf())));
        if outer.any(|dir| !target.starts_with(resolve_path(dir))) {
            *path = target;
        }
    }
}

/// Whether a path is a socket, a device or a pipe.
fn is_special(path: &Path) -> bool {
    path.metadata().is_ok_and(|metadata| !metadata.is_dir() && !metadata.is_file())
}

/// The image of a container that mounts `source`.
fn image_for<'a>(source: &MountSource, manifest: &'a Manifest) -> &'a str {
    let user =
        manifest.containers.iter().find(|spec| spec.mounts.iter().any(|mount| mount.source == *source));
    user.and_then(|spec| spec.image.id.as_deref())
        .expect("a section belongs to a container, whose image has an id")
}
