//! A planned change of a group, and its executor.
//!
//! The running version is not touched before every new replica is ready and in rotation, unless the group is exclusive
//! or the new replica takes over the old one's holdings.

use std::time::Duration;

use super::Group;
use super::replica::into_replica;
use super::tool_changes::{CallsByTool, ToolCheck};
use crate::deploy::engine_state::ExistingContainer;
use crate::deploy::group_lock::GroupLock;

use crate::deploy::new_deployment::generated_name;
use crate::deploy::plan::Plan;
use crate::deploy::readiness::{Launched, wait_until_ready};
use crate::deploy::spec::{ContainerSpec, PortSpec};
use crate::deploy::transaction::Transaction;
use crate::deploy::{DeployError, Deployer, random_suffix};
use mcpp::base::event::{Nanos, nanos, unix_now};
use mcpp::base::telemetry::failpoint;
use mcpp::containers::Deployment;
use mcpp::containers::group::{GroupState, Member, Role, balancer_name, is_group_host};

/// The least time that the balancer gets to put a ready replica in rotation.
pub(super) const MIN_JOIN_TIME: Duration = Duration::from_secs(15);

/// The time after a watch that the command has for its last probe and for taking the lock.
const WATCH_MARGIN: Duration = Duration::from_secs(20);

const LOCKED: &str = "a group that runs comes with its lock, and a new balancer's is taken";

/// A change of a group. Making one changes nothing.
#[derive(Default)]
pub struct Rollout {
    /// The group's name.
    pub name: String,
    /// The images, networks and directories that are missing, and the new replicas.
    pub changes: Plan,
    /// A balancer to create, for a new group or in place of the present one.
    pub balancer: Option<ContainerSpec>,
    /// The next state.
    pub after: GroupState,
    /// How long the new live version is watched before the old replicas may go.
    pub(super) watch: Duration,
    /// The group as it is.
    pub(super) group: Option<Group>,
    /// The plain deployment whose port the balancer takes over.
    pub(super) adopted: Option<Deployment>,
    /// Replicas whose names new ones take, each with its next name.
    pub(super) renamed: Vec<(Deployment, String)>,
    pub(super) tool_check: Option<ToolCheck>,
    /// Whether the old replica stops first although the group is not exclusive, because its successor takes its holdings.
    pub(super) stops_first: bool,
    /// Whether the replicas that get traffic must pass their health checks.
    pub(super) checks_health: bool,
    /// Plain containers of the same server, whose clients do not get the new version.
    pub left_behind: Vec<Deployment>,
}

/// How a rollout is carried out.
#[derive(Clone, Copy, Debug)]
pub struct RolloutOptions {
    /// The time in which each server has to become ready.
    pub timeout: Duration,
    /// The time after which the sessions of old replicas are cut, if they are.
    pub drain: Option<Duration>,
    /// Whether a tool that is in use may be removed.
    pub force: bool,
}

impl Rollout {
    /// Starts a plan that changes nothing yet.
    pub(super) fn of(group: &Group) -> Rollout {
        let (name, after) = (group.status.name.clone(), group.status.state.clone());
        Rollout { name, after, group: Some(group.clone()), ..Rollout::default() }
    }

    fn before(&self) -> &[Member] {
        self.group.as_ref().map_or(&[], |group| &group.status.state.members)
    }

    fn role_before(&self, member: &Member) -> Option<Role> {
        self.before().iter().find(|old| old.slot == member.slot).map(|old| old.role)
    }

    /// Drains the replicas that `selects` accepts.
    pub(super) fn drain(&mut self, selects: impl Fn(&Member) -> bool) {
        let serving = self.after.members.iter_mut().filter(|one| !matches!(one.role, Role::Draining { .. }));
        serving.filter(|one| selects(one)).for_each(|one| one.role = Role::Draining { until: None });
        if self.after.with_role(Role::Canary).next().is_none() {
            self.after.canary = None;
        }
    }

    /// Makes a revision the live one. Its replicas are added separately.
    pub(super) fn go_live(&mut self, revision: u32, instances: u16) {
        if self.after.live != Some(revision) {
            self.after.previous = self.after.live.replace(revision).or(self.after.previous);
            (self.after.watched_until, self.after.is_rolling_back) = (None, false);
        }
        self.after.instances = instances;
    }

    /// Adds a replica like `server`, and returns its name. An existing replica with the given `name` gets another one.
    pub(super) fn add(
        &mut self,
        server: &ContainerSpec,
        revision: u32,
        role: Role,
        name: Option<&str>,
    ) -> Result<String, DeployError> {
        // A slot is reused as late as possible, because the balancer remembers its sessions for minutes.
        let mut slots = (0..GroupState::SLOTS)
            .map(|step| (self.after.last_slot % GroupState::SLOTS + step) % GroupState::SLOTS + 1);
        let slot =
            slots.find(|slot| self.after.members.iter().all(|one| one.slot != *slot)).ok_or_else(|| {
                DeployError::refused(format!(
                    "the balancer of {} has no free slot; wait for old replicas to drain",
                    self.name
                ))
            })?;
        let no_port =
            || DeployError::refused(format!("the port of {} is unknown; deploy it again", server.name));
        let port = server.endpoint().ok_or_else(no_port)?.0;
        let name = name.map_or_else(|| generated_name(&self.after.template), str::to_owned);
        if let Some(group) = &self.group
            && let Some(holder) = group.containers.iter().find(|one| one.name == name)
        {
            let other = format!("{name}-{}", random_suffix());
            self.after
                .members
                .iter_mut()
                .filter(|one| one.is(holder))
                .for_each(|one| one.name.clone_from(&other));
            self.renamed.push((holder.clone(), other));
        }
        let member = Member { slot, revision, name: name.clone(), port, role };
        let mut spec = into_replica(server.clone(), &self.name, &self.after.template, &member);
        spec.checks_health = self.checks_health;
        if role == Role::Idle {
            let address = "127.0.0.1".to_owned();
            spec.ports.push(PortSpec { address, host_port: 0, container_port: port, protocol: "tcp".into() });
        }
        self.changes.containers.push(spec);
        self.after.members.push(member);
        self.after.last_slot = slot;
        Ok(name)
    }

    /// What the existing replica with this name has to reach.
    pub(super) fn to_checked(&self, name: &str) -> ContainerSpec {
        ContainerSpec { name: name.to_owned(), checks_health: self.checks_health, ..ContainerSpec::default() }
    }

    /// The containers that stop before the new ones start.
    fn stopped_first(&self) -> Vec<&Deployment> {
        if !(self.after.is_exclusive || self.stops_first) || self.changes.containers.is_empty() {
            return Vec::new();
        }
        let leaving = self.after.members.iter().filter(|one| one.role != Role::Live);
        let leaving = leaving.filter_map(|member| self.group.as_ref()?.container(member));
        leaving.chain(&self.adopted).filter(|one| one.state.is_active()).collect()
    }

    /// Describes what happens to the traffic, after the containers of [`Rollout::changes`] have started.
    pub fn steps(&self) -> Vec<String> {
        let mut steps =
            Vec::from_iter(self.stopped_first().iter().map(|one| format!("stop {} first", one.name)));
        steps.extend(self.adopted.iter().map(|one| format!("replace {}", one.name)));
        for member in &self.after.members {
            let name = &member.name;
            match (member.role, &self.after.canary) {
                (Role::Canary, Some(canary)) => {
                    steps.push(format!("give {name} {}% of the new sessions", canary.percent));
                }
                (role, _) if self.role_before(member) == Some(role) => {}
                (Role::Draining { .. }, _) => steps.push(format!("drain and remove {name}")),
                (role, _) => steps.push(format!("make {name} {}", role.as_str())),
            }
        }
        steps
    }

    /// The next state, in which every drain has a deadline if `until` is given.
    pub(super) fn state_to_save(&self, until: Option<Nanos>) -> GroupState {
        let mut state = self.after.clone();
        let unlimited = state.members.iter_mut().filter(|one| one.role == Role::Draining { until: None });
        unlimited.for_each(|member| member.role = Role::Draining { until });
        state
    }

    /// The state of a balancer that starts before the new replicas.
    fn first_state(&self) -> GroupState {
        let (template, policy) = (self.after.template.clone(), self.after.policy.clone());
        let empty = GroupState { template, policy, ..GroupState::default() };
        self.group.as_ref().map_or(empty, |group| group.status.state.clone())
    }
}

impl Deployer {
    /// Carries out a rollout, up to the start of its drains. `lock` is that of a group that runs. `calls` counts the tool
    /// calls in a container's log from a time on.
    pub async fn roll_out(
        &self,
        rollout: &Rollout,
        mut lock: Option<GroupLock>,
        options: RolloutOptions,
        calls: impl AsyncFn(&str, Nanos) -> Result<CallsByTool, String>,
    ) -> Result<Vec<Launched>, DeployError> {
        let (name, patience) = (&rollout.name, options.timeout.max(MIN_JOIN_TIME));
        let next_state = || {
            let after = |time| unix_now().saturating_add(nanos(time));
            let mut state = rollout.state_to_save(options.drain.map(after));
            if !rollout.watch.is_zero() {
                state.watched_until = Some(after(rollout.watch.saturating_add(WATCH_MARGIN)));
            }
            state
        };
        let joining = Vec::from_iter(
            rollout.after.members.iter().filter(|one| rollout.role_before(one).is_none()).cloned(),
        );
        self.pull_all(&rollout.changes).await?;
        let staged = self.transaction(async |transaction| {
            transaction.prepare(&rollout.changes).await?;
            let mut replacement = rollout.balancer.clone();
            if lock.is_none() {
                let stopped =
                    || DeployError::refused(format!("the group {name} is stopped; deploy it again"));
                let mut first = replacement.take().ok_or_else(stopped)?;
                if rollout.adopted.is_some() {
                    // The address is still the adopted deployment's, but the checks may need a way to the replicas.
                    replacement = Some(first.clone());
                    first.ports.clear();
                    first
                        .networks
                        .iter_mut()
                        .for_each(|network| network.aliases.retain(|name| is_group_host(name)));
                }
                if let Some(group) = &rollout.group {
                    transaction.set_aside(&ExistingContainer::of(&group.balancer)).await?;
                }
                let id = self.create_balancer(transaction, name, first, &rollout.first_state()).await?;
                lock = Some(self.start_balancer(transaction, name, &id).await?);
            }
            let live_tools = match &rollout.tool_check {
                Some(check) => self.interruptible(self.list_live_tools(check)).await?,
                None => None,
            };
            for container in rollout.stopped_first() {
                transaction.stop(&ExistingContainer::of(container)).await?;
            }
            let launched = self.start_replicas(transaction, rollout, options.timeout).await?;
            if let Some((check, old)) = rollout.tool_check.as_ref().zip(live_tools) {
                self.interruptible(self.check_tools(check, &old, &launched, options.force, &calls)).await?;
            }
            let status = self.read_status(name).await?;
            let mut state = status.state.clone();
            state.members.extend(joining.iter().map(|one| Member { role: Role::Idle, ..one.clone() }));
            self.apply_state(&status, &state, lock.as_ref().expect(LOCKED)).await?;
            self.wait_for_rotation(name, &joining, patience).await?;
            lock.as_ref().expect(LOCKED).check()?;
            if let Some(balancer) = replacement {
                for container in rollout.adopted.iter().chain([&self.client.inspect(&balancer.name).await?]) {
                    transaction.set_aside(&ExistingContainer::of(container)).await?;
                }
                let has_port = !balancer.ports.is_empty();
                let id = self.create_balancer(transaction, name, balancer, &next_state()).await?;
                transaction.hand_over(&id)?;
                lock = Some(self.start_balancer(transaction, name, &id).await?);
                if has_port && self.find_container(&id).await?.ports.iter().all(|port| port.published.is_none()) {
                    return Err(DeployError::Failed(format!(
                        "the engine does not publish the port of {name}; add a network that is not internal with --network"
                    )));
                }
                self.wait_for_rotation(name, &joining, patience).await?;
            }
            Ok(launched)
        });
        let staged = staged.await;
        // No signal interrupts the rest, which is short.
        let steady = self.steady();
        if let Some(lock) =
            lock.as_ref().filter(|lock| staged.is_err() && rollout.balancer.is_none() && lock.check().is_ok())
            && let Err(error) = steady.tidy(name, lock).await
        {
            tracing::debug!(%error, "cannot free the slots");
        }
        let (launched, lock) = (staged?, lock.expect(LOCKED));
        failpoint::point("transaction-committed");
        steady.save_state(&steady.read_status(name).await?, &next_state(), &lock).await?;
        steady.tidy(name, &lock).await?;
        Ok(launched)
    }

    async fn create_balancer(
        &self,
        transaction: &mut Transaction<'_>,
        group: &str,
        spec: ContainerSpec,
        state: &GroupState,
    ) -> Result<String, DeployError> {
        let spec = ContainerSpec { group_state: Some(state.to_line()), ..spec };
        match transaction.create(&spec).await {
            Err(DeployError::Failed(_))
                if self.client.inspect(&spec.name).await.is_ok_and(|one| one.is_balancer()) =>
            {
                Err(DeployError::Busy(group.to_owned()))
            }
            other => other,
        }
    }

    async fn start_balancer(
        &self,
        transaction: &mut Transaction<'_>,
        group: &str,
        id: &str,
    ) -> Result<GroupLock, DeployError> {
        let name = balancer_name(group);
        self.reporter.notice(&format!("starting {name}"));
        transaction.start(id, &name).await?;
        self.lock_group(group).await
    }

    /// Starts the new replicas, and checks them and the existing ones that become live.
    async fn start_replicas(
        &self,
        transaction: &mut Transaction<'_>,
        rollout: &Rollout,
        timeout: Duration,
    ) -> Result<Vec<Launched>, DeployError> {
        for (container, name) in &rollout.renamed {
            transaction.rename(&container.id, &container.name, name).await?;
        }
        let (specs, mut ids) = (&rollout.changes.containers, Vec::new());
        for spec in specs {
            ids.push(transaction.create(spec).await?);
        }
        let mut launched = transaction.start_all(specs, &ids, timeout).await?;
        let Some(group) = &rollout.group else { return Ok(launched) };
        for member in
            rollout.after.with_role(Role::Live).filter(|one| rollout.role_before(one) != Some(Role::Live))
        {
            let Some(mut container) = group.container(member).cloned() else { continue };
            self.client.inspect_into(&mut container, false).await?;
            let spec = rollout.to_checked(&container.name);
            launched.push(
                self.interruptible(wait_until_ready(&self.client, &spec, Some(&container), timeout)).await?,
            );
        }
        Ok(launched)
    }
}
