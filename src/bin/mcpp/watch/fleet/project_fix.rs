//! Plans and writes the override file of `mcpp doctor --fix`.
//!
//! The command that applies the file changes nothing else: it has the files and the replicas with which the servers were
//! started, and starts no service that has ended.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use serde_json::Value;

use crate::watch::doctor::compose_override::{self, Obstacle, RelayKeys, ServiceSources};
use crate::watch::doctor::{Evidence, Installation, MountedKind};
use mcpp::base::lexer::percent::percent_encode;
use mcpp::base::wording::shell_word;
use mcpp::containers::compose::{ProjectFiles, ProjectFilesError, files_of, folder_of, is_one_off};
use mcpp::containers::deployment::{ContainerState, MAX_INSPECT_BYTES};
use mcpp::containers::probe::Prober;
use mcpp::containers::select::is_mcp;
use mcpp::containers::{Client, Deployment};
use mcpp::mcp::bundle::{self, BundleError};

/// A container that is an MCP server, or fails too early to show whether it is one.
pub(crate) struct Candidate<'a> {
    pub(crate) deployment: &'a Deployment,
    pub(crate) evidence: &'a Evidence,
    pub(crate) lacks_signals: bool,
    /// Whether it runs, and is in no crash loop.
    pub(crate) is_stable: bool,
}

/// Whether a service gets a relay.
pub(crate) enum RelayChoice {
    Needless,
    Added(RelayKeys),
    Impossible(Obstacle),
}

/// The plan for one service.
pub(crate) struct ServiceFix {
    pub(crate) adds_label: bool,
    pub(crate) relay: RelayChoice,
}

impl ServiceFix {
    fn relay_keys(&self) -> Option<&RelayKeys> {
        if let RelayChoice::Added(keys) = &self.relay { Some(keys) } else { None }
    }
}

/// Why no override file was written.
#[derive(Debug, thiserror::Error)]
pub(crate) enum FixError {
    #[error("{0}; `mcpp doctor --detailed` prints the changes instead")]
    Files(#[from] ProjectFilesError),
    #[error(transparent)]
    Bundle(#[from] BundleError),
}

/// The plan for a project.
pub(crate) struct ProjectFix {
    pub(crate) files: ProjectFiles,
    pub(crate) services: BTreeMap<String, ServiceFix>,
    /// The active services that need new containers, each with the number of its replicas.
    recreated: BTreeMap<String, usize>,
    /// The containers outside the project that share a namespace with one of those.
    pub(crate) stranded: Vec<String>,
}

/// Plans the fixes on one container engine.
pub(crate) struct FixPlanner<'a> {
    pub(crate) client: &'a Client,
    pub(crate) prober: &'a Prober,
    pub(crate) installation: &'a Installation,
}

/// Whether Compose maintains a container, unlike one of `docker compose run`, or one that only has its image's labels.
pub(crate) fn is_service(one: &Deployment) -> bool {
    one.project.is_some()
        && one.service.is_some()
        && one.label("com.docker.compose.container-number").is_some()
        && !is_one_off(one)
}

impl FixPlanner<'_> {
    /// Plans a file for each project of the candidates, and returns it with the project's name.
    pub(crate) async fn plan_all(
        &self,
        all: &[Deployment],
        candidates: &[Candidate<'_>],
    ) -> Vec<(String, Result<ProjectFix, FixError>)> {
        let mut plans = Vec::new();
        for project in BTreeSet::from_iter(candidates.iter().filter_map(|one| one.deployment.project.clone()))
        {
            let own = Vec::from_iter(
                candidates.iter().filter(|one| one.deployment.project.as_ref() == Some(&project)),
            );
            plans.push((project, self.plan(all, &own).await));
        }
        plans
    }

    async fn plan(&self, all: &[Deployment], candidates: &[&Candidate<'_>]) -> Result<ProjectFix, FixError> {
        // Two folders of the same name give one project.
        let here = std::env::current_dir().unwrap_or_default();
        let is_here = |one: &Deployment| folder_of(one).is_some_and(|folder| here.starts_with(folder));

        // Compose leaves the labels of an unchanged service as they are when a file is added.
        let servers = candidates.iter().map(|one| one.deployment);
        let model = servers
            .max_by_key(|one| (is_here(one), one.state.is_active(), files_of(one).count(), one.created))
            .expect("a planned project has a candidate");
        let files = ProjectFiles::read(model, all)?;

        let mut services = BTreeMap::new();
        for candidate in candidates {
            let Some(name) =
                candidate.deployment.service.as_ref().filter(|name| !services.contains_key(*name))
            else {
                continue;
            };
            // A key for a service that was removed from the files would make the project invalid.
            if files.definitions(name).is_empty() {
                services.insert(
                    name.clone(),
                    ServiceFix { adds_label: false, relay: RelayChoice::Impossible(Obstacle::Undefined) },
                );
                continue;
            }

            let has_label = files.definitions(name).iter().any(|own| own["labels"]["mcpp.collect"] == "true");
            let relay = if candidate.lacks_signals {
                self.plan_relay(candidate, name, &files)
                    .await
                    .map_or_else(RelayChoice::Impossible, RelayChoice::Added)
            } else {
                RelayChoice::Needless
            };
            services.insert(
                name.clone(),
                ServiceFix { adds_label: !is_mcp(candidate.deployment) && !has_label, relay },
            );
        }

        let mut fix = ProjectFix { files, services, recreated: BTreeMap::new(), stranded: Vec::new() };
        self.plan_recreation(&mut fix, model, all).await?;
        Ok(fix)
    }

    /// Finds the active containers of the changed services, and those that share a namespace which ends with one of them.
    async fn plan_recreation(
        &self,
        fix: &mut ProjectFix,
        model: &Deployment,
        all: &[Deployment],
    ) -> Result<(), FixError> {
        let service_of = |one: &Deployment| {
            one.service.clone().filter(|_| is_service(one) && one.project == model.project)
        };
        let active = all.iter().filter(|one| one.state.is_active());
        let (changed, others): (Vec<_>, Vec<_>) =
            active.partition(|one| fix.changed().any(|(name, _)| service_of(one).as_deref() == Some(name)));
        if changed.is_empty() {
            return Ok(());
        }

        let mut affected = changed.clone();
        for one in others {
            let inspected = self.inspect("containers", &one.id).await.unwrap_or_default();
            let modes = ["NetworkMode", "PidMode", "IpcMode"].map(|key| &inspected["HostConfig"][key]);
            let mut owners = modes.iter().filter_map(|mode| mode.as_str()?.strip_prefix("container:"));
            if owners.any(|owner| changed.iter().any(|server| server.id == owner || server.name == owner)) {
                affected.push(one);
            }
        }

        for one in affected {
            match service_of(one).filter(|name| !fix.files.definitions(name).is_empty()) {
                Some(service) if fix.files.define(one) => {
                    let started = all.iter().filter(|other| other.state != ContainerState::Created);
                    let replicas =
                        started.filter(|other| service_of(other).as_ref() == Some(&service)).count();
                    fix.recreated.insert(service, replicas);
                }
                Some(_) => return Err(ProjectFilesError::Mixed(model.name.clone(), one.name.clone()).into()),
                None => fix.stranded.push(one.name.clone()),
            }
        }
        Ok(())
    }

    async fn plan_relay(
        &self,
        candidate: &Candidate<'_>,
        service: &str,
        files: &ProjectFiles,
    ) -> Result<RelayKeys, Obstacle> {
        let one = candidate.deployment;
        if !candidate.is_stable {
            return Err(Obstacle::NotRunning);
        }
        if one.keeps_no_log() {
            return Err(Obstacle::NoLog);
        }

        let container = self.inspect("containers", &one.id).await?;
        let sources = ServiceSources {
            image: self.inspect("images", container["Image"].as_str().unwrap_or_default()).await?,
            container,
            definitions: files.definitions(service),
        };
        let keys = RelayKeys::new(one, candidate.evidence, self.installation, &sources)?;

        // The proxy would cut off the clients of any other protocol, TLS included.
        if let Some(port) = keys.moved_port {
            let endpoint = format!(":{port}");
            if self.prober.list_tools(one, Some(&endpoint)).await.is_err_and(|error| !error.has_http_answer())
            {
                return Err(Obstacle::NoHttp(port));
            }
        }
        Ok(keys)
    }

    async fn inspect(&self, kind: &str, id: &str) -> Result<Value, Obstacle> {
        let path = format!("/{kind}/{}/json", percent_encode(id));
        self.client.get_json(&path, MAX_INSPECT_BYTES).await.map_err(|_| Obstacle::Uninspected)
    }
}

impl ProjectFix {
    /// The services that the file changes.
    pub(crate) fn changed(&self) -> impl Iterator<Item = (&str, Option<&RelayKeys>)> {
        let changed = self.services.iter().filter(|(_, fix)| fix.adds_label || fix.relay_keys().is_some());
        changed.map(|(name, fix)| (name.as_str(), fix.relay_keys()))
    }

    pub(crate) fn has_changes(&self) -> bool {
        self.changed().next().is_some()
    }

    /// The command that applies the file at `path`; `None` if none of its services is active.
    pub(crate) fn to_command(&self, path: &Path) -> Option<String> {
        if self.recreated.is_empty() {
            return None;
        }

        let mut command = self.files.command_with(path) + " up -d --no-deps";
        if self.recreated.keys().any(|service| self.changed().all(|(name, _)| name != service)) {
            command += " --force-recreate";
        }
        for (service, replicas) in self
            .recreated
            .iter()
            .filter(|(service, replicas)| **replicas > 1 || self.files.may_scale(service))
        {
            command += &format!(" --scale {}={replicas}", shell_word(service));
        }
        command.extend(self.recreated.keys().map(|service| format!(" {}", shell_word(service))));
        Some(command)
    }

    /// The variables that the command may lack.
    pub(crate) fn unset_variables(&self) -> BTreeSet<String> {
        self.recreated.keys().flat_map(|service| self.files.unset_variables(service)).collect()
    }

    /// Writes the bundle if a service mounts it, and then the file. Returns the file's path.
    pub(crate) fn write(&self, installation: &Installation) -> Result<PathBuf, FixError> {
        if installation.mounted_kind == MountedKind::MissingBundle
            && self.changed().any(|(_, relay)| relay.is_some())
        {
            bundle::write(Path::new(&installation.mounted))?;
        }
        Ok(self.files.write_override(&compose_override::to_text(self.changed()))?)
    }
}
