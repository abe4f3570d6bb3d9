//! Changes groups: replicas behind a balancer, as [`mcpp::containers::group`] describes them.
//!
//! * A command holds the group's [lock](GroupLock), and plans a [`Rollout`]: the next state, and the replicas that it lacks.
//! * New replicas start and are checked in a transaction, without traffic. Saving the state is the one step that moves it.
//! * *Tidying* makes the engine match the saved state. Every command begins with it, and so finishes the work of one that
//!   was killed.

mod adoption;
mod balancer;
mod drain;
pub mod ha_config;
pub(super) mod haproxy;
pub(super) mod new_version;
pub(super) mod replica;
mod rollout;
mod standbys;
mod start;
mod succession;
mod switch;
mod tool_changes;
mod upkeep;
mod watch;

use futures_util::future::join_all;

pub use adoption::compose_command;
pub use haproxy::balancer_image;
pub use new_version::{GroupRequest, Strategy, split_colour};
pub use rollout::{Rollout, RolloutOptions};
pub use succession::OnLoss;
pub use tool_changes::CallsByTool;
pub use upkeep::Upkeep;

use super::group_lock::GroupLock;
use super::{DeployError, Deployer};
use mcpp::base::event::{Nanos, unix_now};
use mcpp::base::wording::count;
use mcpp::containers::deployment::ContainerState;
use mcpp::containers::group::{GroupState, GroupStatus, Member, Role, balancer_name};
use mcpp::containers::{ClientError, Deployment};

/// The greatest number of live replicas. Old and new ones together must fit the balancer's slots.
pub const MAX_REPLICAS: u16 = 50;

/// A group with its containers, at one moment.
#[derive(Clone, Debug)]
pub struct Group {
    /// Its state. A balancer that does not run has no slots.
    pub status: GroupStatus,
    /// Its balancer.
    pub balancer: Deployment,
    /// Its other containers.
    containers: Vec<Deployment>,
}

/// Returns the balancer of a group among all containers.
pub fn find_balancer<'a>(group: &str, all: &'a [Deployment]) -> Option<&'a Deployment> {
    let name = balancer_name(group);
    all.iter().find(|one| one.name == name && one.is_balancer())
}

/// Whether any replica of a group runs. A group without one is stopped, unless its balancer runs.
pub fn has_running_replica(group: &str, all: &[Deployment]) -> bool {
    all.iter().any(|one| one.group() == Some(group) && one.slot().is_some() && one.has_processes())
}

impl Group {
    /// Finds the group's containers among `all`; `None` if its balancer is missing.
    pub fn assemble(status: GroupStatus, all: &[Deployment]) -> Option<Group> {
        let balancer = find_balancer(&status.name, all)?.clone();
        let containers = all.iter().filter(|one| one.group() == Some(&status.name) && one.id != balancer.id);
        Some(Group { containers: containers.cloned().collect(), balancer, status })
    }

    /// The container of a replica.
    pub fn container(&self, member: &Member) -> Option<&Deployment> {
        self.containers.iter().find(|one| member.is(one))
    }

    fn is_running(&self, member: &Member) -> bool {
        self.container(member).is_some_and(|one| one.state.is_active())
    }

    /// The container that best has the settings and the image of a revision: a running replica may have been changed.
    fn source_of(&self, revision: u32) -> Option<&Deployment> {
        let own = self.containers.iter().filter(|one| one.revision() == Some(revision));
        own.max_by_key(|one| {
            (!one.is_standby(), self.status.state.member(one).is_some(), one.state.is_active())
        })
    }

    fn standby_of(&self, revision: u32) -> Option<&Deployment> {
        self.containers.iter().find(|one| one.is_standby() && one.revision() == Some(revision))
    }

    /// The state without the replicas that were removed or have drained, and a line about each of the latter.
    fn settled(&self, now: Nanos) -> (GroupState, Vec<String>) {
        let (mut state, mut notes) = (self.status.state.clone(), Vec::new());
        state.watched_until.take_if(|end| *end <= now);
        let is_watched = state.watched_until.is_some();
        state.members.retain(|member| {
            let Role::Draining { until } = member.role else { return self.container(member).is_some() };
            if is_watched && Some(member.revision) == state.previous && self.is_running(member) {
                return true;
            }
            let slot = self.status.slots.get(&member.slot).filter(|_| self.is_running(member));
            let (sessions, requests) = slot.map_or((0, 0), |slot| (slot.sessions, slot.requests));
            if sessions + requests == 0 {
                notes.push(format!("removing {}, which has no session", member.name));
            } else if until.is_some_and(|until| until <= now) {
                let (sessions, requests) = (count(sessions, "session"), count(requests, "request"));
                notes.push(format!("removing {}, which cuts {sessions} and {requests}", member.name));
            } else {
                return true;
            }
            false
        });
        if state.with_role(Role::Canary).next().is_none() {
            state.canary = None;
        }
        (state, notes)
    }

    /// The revisions that need a standby, for a replacement or a rollback after all their replicas are removed.
    fn kept_revisions(&self) -> impl Iterator<Item = u32> + use<> {
        self.status.state.live.into_iter().chain(self.status.state.previous)
    }

    /// The containers to copy, because their revisions lack a standby.
    fn missing_standbys(&self) -> impl Iterator<Item = &Deployment> {
        self.kept_revisions()
            .filter(|one| self.standby_of(*one).is_none())
            .filter_map(|one| self.source_of(one))
    }

    /// The containers that the state does not need.
    fn leftovers(&self) -> impl Iterator<Item = &Deployment> {
        self.containers.iter().filter(|one| match one.is_standby() {
            true => {
                self.status.state.watched_until.is_none()
                    && self.kept_revisions().all(|kept| one.revision() != Some(kept))
            }
            false => self.status.state.member(one).is_none(),
        })
    }

    /// Whether HAProxy should load other settings. That waits for drains, because it hides the old process's requests.
    fn needs_reload(&self) -> bool {
        let state = &self.status.state;
        !haproxy::has_settings(&self.status)
            && !state.members.iter().any(|one| matches!(one.role, Role::Draining { until: Some(_) }))
    }

    fn is_tidy(&self, now: Nanos) -> bool {
        self.settled(now).0 == self.status.state
            && haproxy::commands(&self.status, &self.status.state).is_empty()
            && self.missing_standbys().chain(self.leftovers()).next().is_none()
            && !self.needs_reload()
    }
}

impl Deployer {
    /// Reads a group, and changes nothing.
    pub async fn find_group(&self, name: &str) -> Result<Option<Group>, DeployError> {
        let all = self.client.containers(false).await?;
        let Some(balancer) = Deployer::managed_balancer(name, &all)? else { return Ok(None) };
        let status = match balancer.has_processes() {
            true => self.read_status(name).await?,
            false => {
                let state = self.download_state(balancer).await?;
                GroupStatus { name: name.to_owned(), state, ..GroupStatus::default() }
            }
        };
        Ok(Group::assemble(status, &all))
    }

    fn managed_balancer<'a>(
        name: &str,
        all: &'a [Deployment],
    ) -> Result<Option<&'a Deployment>, DeployError> {
        let balancer = find_balancer(name, all);
        match balancer.and_then(|one| one.project.as_ref()) {
            Some(project) => Err(DeployError::refused(format!(
                "the group {name} belongs to the Compose project {project}; change it with `docker compose`"
            ))),
            None => Ok(balancer),
        }
    }

    /// Takes a group's lock and tidies it. A balancer that does not run is started if any replica runs. Otherwise the group
    /// is stopped, and has no lock.
    pub async fn open_group(&self, name: &str) -> Result<Option<(Group, Option<GroupLock>)>, DeployError> {
        let all = self.client.containers(false).await?;
        let Some(balancer) = Deployer::managed_balancer(name, &all)? else { return Ok(None) };
        if !balancer.has_processes() {
            if !has_running_replica(name, &all) {
                return Ok(self.find_group(name).await?.map(|group| (group, None)));
            }
            self.reporter.notice(&format!("starting {}, which does not run", balancer.name));
            let started = self.client.start(&balancer.id).await;
            started.map_err(|error| DeployError::from_engine(&format!("start {}", balancer.name), &error))?;
        }
        let lock = self.lock_group(name).await?;
        Ok(Some((self.tidy(name, &lock).await?, Some(lock))))
    }

    async fn existing_group(&self, name: &str) -> Result<Group, DeployError> {
        let removed = || DeployError::Failed(format!("{} was removed; deploy again", balancer_name(name)));
        self.find_group(name).await?.ok_or_else(removed)
    }

    /// Changes the saved state and tidies the group, unless a signal has arrived or another command has the group.
    async fn amend(&self, name: &str, change: impl FnOnce(&mut GroupState)) -> Result<(), DeployError> {
        let amended = async {
            self.check_interrupted()?;
            let lock = self.lock_group(name).await?;
            let status = self.read_status(name).await?;
            let mut state = status.state.clone();
            change(&mut state);
            self.save_state(&status, &state, &lock).await?;
            self.tidy(name, &lock).await
        };
        match amended.await {
            Ok(_) | Err(DeployError::Interrupted | DeployError::Busy(_)) => Ok(()),
            Err(error) => Err(error),
        }
    }

    /// Makes the balancer and the containers match the saved state, and returns the result.
    async fn tidy(&self, name: &str, lock: &GroupLock) -> Result<Group, DeployError> {
        let mut group = self.existing_group(name).await?;
        // The weights come first: after a kill, a draining replica may still get new sessions.
        if !haproxy::commands(&group.status, &group.status.state).is_empty() {
            group.status = self.apply_state(&group.status, &group.status.state, lock).await?;
        }
        let (state, notes) = group.settled(unix_now());
        if state != group.status.state {
            notes.iter().for_each(|note| self.reporter.notice(note));
            group.status = self.save_state(&group.status, &state, lock).await?;
        }
        let mut is_changed = false;
        // These failures must not block the group's later changes.
        for revision in group.kept_revisions() {
            match self.provide_standby(&group, revision).await {
                Err(DeployError::Failed(why)) => {
                    self.reporter.notice(&format!("revision {revision} is not kept: {why}"))
                }
                other => is_changed |= other?,
            }
        }
        lock.check()?;
        let removals = group.leftovers().map(async |one| {
            let removal = async {
                if one.state.is_active() {
                    self.client.stop(&one.id, None).await?;
                }
                // A replica may have written to its anonymous volumes.
                let is_unused = one.is_standby() && one.state == ContainerState::Created;
                self.client.remove(&one.id, is_unused && one.label(replica::KEEPS_VOLUMES).is_none()).await
            };
            if let Some(error) =
                removal.await.err().filter(|error| !matches!(error, ClientError::NotFound { .. }))
            {
                self.reporter.notice(&format!("cannot remove {}: {error}", one.name));
            }
        });
        is_changed |= !join_all(removals).await.is_empty();
        // A command that was killed may have stopped the live version for a newer one.
        if group.leftovers().any(|one| one.revision() > Some(group.status.state.last_revision)) {
            let live = group.status.state.with_role(Role::Live).filter_map(|member| group.container(member));
            for one in live.filter(|one| !one.state.is_active()) {
                self.reporter.notice(&format!("starting {}, which does not run", one.name));
                if let Err(error) = self.client.start(&one.id).await {
                    self.reporter.notice(&format!("cannot start {}: {error}", one.name));
                }
            }
        }
        if group.needs_reload() {
            self.reload(&group.status, lock).await?;
            is_changed = true;
        }
        if is_changed { self.existing_group(name).await } else { Ok(group) }
    }
}

#[cfg(test)]
mod tests;
