//! Stops, starts and restarts existing containers. A group that is chosen by its balancer counts as a whole.

use std::collections::BTreeSet;
use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::future::join_all;

use super::engine_state::EngineState;
use super::group::find_balancer;
use super::readiness::{Launched, wait_until_ready};
use super::spec::{ContainerSpec, Readiness};
use super::{DeployError, Deployer};
use mcpp::base::config::units::Interval;
use mcpp::base::sorting::SharedSort as _;
use mcpp::containers::deployment::ContainerState;
use mcpp::containers::group::managed_groups;
use mcpp::containers::select::{Selection, is_mcp};
use mcpp::containers::{ClientError, Deployment};

/// The exit code of a process that received SIGKILL.
const KILLED: i64 = 137;

/// The number of containers that are stopped or started at once.
const CONCURRENCY: usize = 64;

/// The time between SIGTERM and SIGKILL at a restart.
const RESTART_GRACE: Duration = Duration::from_secs(30);

/// The deployments that a command names.
#[derive(Clone, Debug, Default)]
pub struct Chosen {
    /// The containers, with all of those groups, by name.
    pub containers: Vec<Deployment>,
    groups: BTreeSet<String>,
}

/// How to stop.
#[derive(Clone, Copy, Debug)]
pub struct StopOptions {
    /// The time between SIGTERM and SIGKILL.
    pub timeout: Duration,
    /// Whether the containers are removed too. Their volumes stay.
    pub removes: bool,
}

impl StopOptions {
    /// Whether there is anything to do for a container.
    pub fn affects(&self, container: &Deployment) -> bool {
        container.state.is_active() || self.removes
    }

    /// The action, in words.
    pub fn verb(&self) -> &'static str {
        if self.removes { "stop and remove" } else { "stop" }
    }
}

impl Chosen {
    /// Completes the groups among the containers that `selection` has `selected`.
    pub fn new(selection: &Selection, mut selected: Vec<Deployment>, all: Vec<Deployment>) -> Chosen {
        let mut groups = managed_groups(&all);
        groups.retain(|group| match find_balancer(group, &all) {
            Some(balancer) => selected.iter().any(|one| one.id == balancer.id),
            // No target selects a standby.
            None => {
                selection.labels.is_empty()
                    && selection.projects.is_empty()
                    && (selection.all || selection.targets.contains(group))
                    || selected.iter().any(|one| one.group() == Some(group) && !names(selection, one))
            }
        });
        let mut chosen = Chosen { containers: Vec::new(), groups };
        selected.retain(|one| chosen.group_of(one).is_none());
        selected.extend(all.into_iter().filter(|one| chosen.group_of(one).is_some()));
        selected.shared_sort_by(|a, b| a.name.cmp(&b.name));
        chosen.containers = selected;
        chosen
    }

    fn group_of<'a>(&self, container: &'a Deployment) -> Option<&'a str> {
        container.group().filter(|group| container.project.is_none() && self.groups.contains(*group))
    }

    /// Whether there are several deployments, of which a group is one.
    pub fn are_several(&self) -> bool {
        let units = self.containers.iter().map(|one| self.group_of(one).unwrap_or(&one.id));
        BTreeSet::from_iter(units).len() > 1
    }
}

/// Whether a target is this very container.
fn names(selection: &Selection, container: &Deployment) -> bool {
    let mut words = selection.targets.iter().map(|target| target.rsplit(':').next().unwrap_or(target));
    words.any(|word| word == container.name || container.id.starts_with(word))
}

impl Deployer {
    /// Stops the containers, and passes on the outcome of each in words.
    pub async fn stop_all(
        &self,
        chosen: &Chosen,
        options: StopOptions,
        mut report: impl FnMut(&str, Result<String, DeployError>),
    ) -> Result<(), DeployError> {
        // The locks keep a monitor from replacing the replicas. A stop is urgent, so it also works without them.
        let _locks = join_all(chosen.groups.iter().map(|group| self.lock_group(group))).await;
        let mut due = chosen.containers.clone();
        due.retain(|one| chosen.group_of(one).is_none());
        let mut failed = BTreeSet::new();
        // The second round finds what a monitor has started just as it lost its lock.
        for _ in 0..2 {
            let all = self.client.containers(false).await?.into_iter();
            due.extend(all.filter(|one| chosen.group_of(one).is_some() && !failed.contains(&one.id)));
            due.retain(|one| options.affects(one));
            // Balancers come last: they pass on the last responses, and a monitor starts one whose replicas run.
            due.shared_sort_by_key(|one| (one.is_balancer(), one.name.clone()));
            let (servers, balancers) = due.split_at(due.partition_point(|one| !one.is_balancer()));
            for part in [servers, balancers] {
                let stops = futures_util::stream::iter(part)
                    .map(async |one| (one, self.stop_one(one, options).await));
                let mut stops = stops.buffered(CONCURRENCY);
                while let Some((one, result)) = stops.next().await {
                    failed.extend(result.is_err().then(|| one.id.clone()));
                    let action = format!("{} {}", options.verb(), one.name);
                    report(&one.name, result.map_err(|error| DeployError::from_engine(&action, &error)));
                }
            }
            due.clear();
        }
        Ok(())
    }

    async fn stop_one(&self, one: &Deployment, options: StopOptions) -> Result<String, ClientError> {
        let stopped = async {
            self.client.stop(&one.id, Some(options.timeout)).await?;
            let was_killed =
                one.state.is_active() && self.client.inspect(&one.id).await?.exit_code == Some(KILLED);
            if options.removes {
                self.client.remove(&one.id, false).await?;
            }
            let how = format!("; it ignored SIGTERM for {}, and was killed", Interval(options.timeout));
            let state = if options.removes { "removed" } else { "stopped" };
            Ok(format!("is {state}{}", if was_killed { &how } else { "" }))
        };
        match stopped.await {
            // It was started with `--rm`.
            Err(ClientError::NotFound { .. }) => Ok("is removed".to_owned()),
            other => other,
        }
    }

    /// Starts the containers, and waits up to `timeout` for each. With `restarts`, running servers stop first.
    pub async fn start_chosen(
        &self,
        chosen: &Chosen,
        restarts: bool,
        timeout: Duration,
    ) -> Result<Vec<Launched>, DeployError> {
        let (state, mut all) = (EngineState::read(&self.client).await?, Vec::new());
        let renewed = chosen.containers.iter().filter(|one| restarts || !one.state.is_active());
        let sidecars = Vec::from_iter(renewed.flat_map(|one| state.sidecars_of(&one.id)));
        for sidecar in sidecars
            .iter()
            .filter(|one| one.is_running && chosen.containers.iter().all(|own| own.id != one.id))
        {
            let name = &sidecar.name;
            self.reporter
                .notice(&format!("{name} loses the network that it shares; run `mcpp restart {name}`"));
        }
        // A container that shares another's network has to start after it.
        let plain = chosen.containers.iter().filter(|one| chosen.group_of(one).is_none());
        let (later, first): (Vec<_>, Vec<_>) =
            plain.partition(|one| sidecars.iter().any(|other| other.id == one.id));
        for (part, restarts) in [(first, restarts), (later, true)] {
            let starts = futures_util::stream::iter(part).map(|one| self.start_one(one, restarts, timeout));
            all.extend(starts.buffered(CONCURRENCY).collect::<Vec<_>>().await);
        }
        for group in &chosen.groups {
            match self.start_group(group, restarts, timeout).await {
                Ok(launched) => all.extend(launched),
                Err(error) => all.push(Launched::failed(group, error)),
            }
        }
        self.check_interrupted().map(|()| all)
    }

    /// Starts or thaws a container, and waits until it is ready.
    pub(super) async fn start_one(&self, one: &Deployment, restarts: bool, timeout: Duration) -> Launched {
        let started = async {
            self.check_interrupted()?;
            let failed = |error| DeployError::from_engine(&format!("start {}", one.name), &error);
            if one.state == ContainerState::Paused {
                self.client.unpause(&one.id).await.map_err(failed)?;
            }
            // The engine completes a restart even if this process is killed.
            match restarts && one.state.is_active() {
                true => self.client.restart(&one.id, Some(RESTART_GRACE)).await.map_err(failed)?,
                false => self.client.start(&one.id).await.map_err(failed)?,
            }
            let container = self.find_container(&one.id).await?;
            let details = container.details.as_deref();
            let readiness = match details.and_then(|details| details.transport.as_deref()) {
                _ if !is_mcp(one) || details.is_some_and(|details| details.uses_stdio()) => Readiness::Runs,
                Some("sse") => Readiness::AnswersHttp,
                _ => Readiness::ListsTools,
            };
            let spec = ContainerSpec { name: one.name.clone(), readiness, ..self.copy_of(one).await? };
            self.interruptible(wait_until_ready(&self.client, &spec, Some(&container), timeout)).await
        };
        started.await.unwrap_or_else(|error| Launched::failed(&one.name, error))
    }
}
