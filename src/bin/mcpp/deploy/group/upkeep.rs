//! The changes that a monitor makes: it finishes drains, replaces and scales replicas, and takes a canary out of traffic.

use std::collections::BTreeMap;
use std::time::Duration;

use super::succession::Succession;
use super::{Group, OnLoss, Rollout, RolloutOptions, Strategy, has_running_replica, split_colour};
use crate::deploy::{DeployError, Deployer};
use mcpp::base::config::Interval;
use mcpp::base::event::Nanos;
use mcpp::base::sorting::SharedSort as _;
use mcpp::base::wording::count;
use mcpp::containers::Deployment;
use mcpp::containers::deployment::ContainerState;
use mcpp::containers::group::{GroupStatus, Member, Role};

/// How long a new replica may take to answer. No user waits for it, and the machine may be overloaded.
const READY_TIMEOUT: Duration = Duration::from_secs(300);

/// What a monitor has concluded from usage and logs.
#[derive(Clone, Debug, Default)]
pub struct Upkeep {
    /// The number of live replicas that the load calls for, if it differs.
    pub instances: Option<u16>,
    /// The revision of a canary that is worse than the live version, and how.
    pub worse_canary: Option<(u32, String)>,
    /// How long each replica that does not answer probes has been silent, by its slot and revision.
    pub silent: BTreeMap<(u16, u32), Duration>,
}

/// The changes to the live replicas.
#[derive(Debug, Default, PartialEq)]
pub(super) struct Repairs {
    pub instances: u16,
    /// The replicas to remove at once.
    pub broken: Vec<Member>,
    /// The replicas to drain.
    pub surplus: Vec<Member>,
    /// The replicas that were draining as surplus, and are needed again.
    pub revived: Vec<Member>,
    /// The number of replicas to add.
    pub missing: usize,
    /// A line about each change.
    pub reasons: Vec<String>,
}

impl Group {
    /// Why a replica has to be replaced, if the policy allows that.
    fn defect(&self, member: &Member, upkeep: &Upkeep) -> Option<String> {
        let timeout = self.status.state.effective_policy().failover_after?.0;
        if !self.is_running(member) {
            return Some("does not run".to_owned());
        }
        if upkeep.silent.get(&(member.slot, member.revision)).is_some_and(|time| *time >= timeout) {
            return Some(format!("has not answered tools/list for {}", Interval(timeout)));
        }
        let slot = self.status.slots.get(&member.slot)?;
        (!slot.is_up && slot.unchanged_for >= timeout)
            .then(|| format!("has been out of rotation for {}", Interval(timeout)))
    }

    /// Why the canary has to leave the traffic.
    fn canary_failure(&self, upkeep: &Upkeep) -> Option<(&Member, String)> {
        let state = &self.status.state;
        let member = state.with_role(Role::Canary).next().filter(|_| state.canary_share() > 0.0)?;
        let worse = upkeep.worse_canary.clone().filter(|(revision, _)| *revision == member.revision);
        Some((
            member,
            worse.map(|(_, why)| why).or_else(|| Some(format!("it {}", self.defect(member, upkeep)?)))?,
        ))
    }

    /// Whether the group has a canary that keeps its traffic.
    pub fn canary_stays(&self, upkeep: &Upkeep) -> bool {
        self.status.state.canary_share() > 0.0 && self.canary_failure(upkeep).is_none()
    }

    pub(super) fn repairs(&self, upkeep: &Upkeep) -> Repairs {
        let (state, policy) = (&self.status.state, self.status.state.effective_policy());
        let instances =
            upkeep.instances.unwrap_or(state.instances).clamp(policy.min_replicas, policy.max_replicas);
        self.repairs_for(instances, upkeep)
    }

    fn repairs_for(&self, instances: u16, upkeep: &Upkeep) -> Repairs {
        let state = &self.status.state;
        let policy = state.effective_policy();
        let (mut repairs, mut healthy) = (Repairs { instances, ..Repairs::default() }, Vec::new());
        if state.live.is_none() {
            return repairs;
        }
        for member in state.with_role(Role::Live).cloned() {
            match self.defect(&member, upkeep) {
                Some(why) => {
                    repairs.reasons.push(format!("replacing {}, which {why}", member.name));
                    repairs.broken.push(member);
                }
                None => healthy.push(member),
            }
        }
        let present = if policy.failover_after.is_some() { healthy.len() } else { state.instances.into() };
        repairs.missing = usize::from(instances).saturating_sub(present);
        healthy.shared_sort_by_key(|one| {
            (self.status.is_up(one), self.status.slots.get(&one.slot).map(|slot| slot.sessions))
        });
        healthy.truncate(healthy.len().saturating_sub(instances.into()));
        repairs.surplus = healthy;
        if instances != state.instances {
            repairs.reasons.push(format!(
                "scaling from {} to {}",
                state.instances,
                count(instances.into(), "replica")
            ));
        } else if repairs.missing > repairs.broken.len() {
            let removed = (repairs.missing - repairs.broken.len()) as u64;
            repairs.reasons.push(format!("replacing {}", count(removed, "removed replica")));
        }
        let spare = state.with_role(Role::Draining { until: None });
        let spare = spare
            .filter(|one| Some(one.revision) == state.live && self.is_running(one) && self.status.is_up(one));
        repairs.revived = spare.take(repairs.missing).cloned().collect();
        repairs.missing -= repairs.revived.len();
        repairs
    }

    /// Describes what [`Deployer::keep_up`] would do.
    pub fn chores(&self, upkeep: &Upkeep, now: Nanos) -> Vec<String> {
        let canary = self
            .canary_failure(upkeep)
            .map(|(one, why)| format!("taking {} out of traffic: {why}", one.name));
        let untidy = (!self.is_tidy(now)).then(|| "finishing the last change".to_owned());
        canary.into_iter().chain(self.repairs(upkeep).reasons).chain(untidy).collect()
    }
}

impl Deployer {
    /// Whether a balancer hangs: it runs, has not answered probes for its group's failover time, and does not answer on its
    /// runtime API either. Hung replicas alone leave that API working.
    pub async fn is_hung(&self, group: &str, balancer: &Deployment, silent_for: Duration) -> bool {
        let Ok(state) = self.download_state(balancer).await else { return false };
        balancer.state == ContainerState::Running
            && state.effective_policy().failover_after.is_some_and(|timeout| silent_for >= timeout.0)
            && GroupStatus::read(&self.client, group).await.is_err()
            // A balancer that is being stopped does not answer either. Its replicas have stopped before it.
            && self.client.containers(false).await.is_ok_and(|all| has_running_replica(group, &all))
    }

    /// Restarts a balancer that [hangs](Deployer::is_hung). Sessions survive that.
    pub async fn restart_balancer(&self, balancer: &Deployment) -> Result<(), DeployError> {
        self.reporter.notice(&format!("restarting {}, which does not answer", balancer.name));
        let restarted = self.client.restart(&balancer.id, None).await;
        restarted.map_err(|error| DeployError::from_engine(&format!("restart {}", balancer.name), &error))
    }

    /// Plans another number of replicas of the live version. Those that work and are still needed stay.
    pub async fn plan_scaling(&self, group: &Group, instances: u16) -> Result<Rollout, DeployError> {
        let name = &group.status.name;
        let state = &group.status.state;
        let Some(revision) = state.live.filter(|_| group.balancer.has_processes()) else {
            return Err(DeployError::refused(format!("{name} does not run; run `mcpp start {name}` first")));
        };

        let instances = Strategy::Rolling { instances: Some(instances), policy: None }.instances(state)?;
        self.plan_repairs(group, revision, &group.repairs_for(instances, &Upkeep::default())).await
    }

    async fn plan_repairs(
        &self,
        group: &Group,
        revision: u32,
        repairs: &Repairs,
    ) -> Result<Rollout, DeployError> {
        let mut rollout = Rollout::of(group);
        rollout.after.instances = repairs.instances;
        rollout.drain(|one| repairs.surplus.contains(one));
        for member in &mut rollout.after.members {
            if repairs.broken.contains(member) {
                member.role = Role::Draining { until: Some(0) };
            } else if repairs.revived.contains(member) {
                member.role = Role::Live;
            }
        }
        if repairs.missing > 0 {
            let server = self.copy_of_revision(group, revision).await?;
            let mut colours =
                repairs.broken.iter().map(|one| &*one.name).filter(|name| split_colour(name).is_some());
            for _ in 0..repairs.missing {
                rollout.add(&server, revision, Role::Live, colours.next())?;
            }

            let broken = Vec::from_iter(repairs.broken.iter().filter_map(|member| group.container(member)));
            let succession = Succession {
                predecessors: self.predecessors(&broken).await?,
                server: &server,
                standby: group.standby_of(revision).filter(|_| broken.is_empty()),
                inherits: true,
                on_loss: OnLoss::StopFirst,
            };
            self.pass_on(&mut rollout, succession).await?;
        }
        Ok(rollout)
    }

    /// Makes the changes that a group needs. Returns [`DeployError::Busy`] at once if another command has it. The start of
    /// new replicas ends at [`Deployer::stop`], and when another command takes the lock.
    pub async fn keep_up(&self, name: &str, upkeep: &Upkeep) -> Result<(), DeployError> {
        let Some((mut group, Some(lock))) = self.open_group(name).await? else { return Ok(()) };
        if let Some((member, why)) = group.canary_failure(upkeep) {
            self.reporter.notice(&format!("taking {} out of traffic: {why}", member.name));
            let mut state = group.status.state.clone();
            state.canary.iter_mut().for_each(|canary| canary.failure = Some(why.clone()));
            group.status = self.save_state(&group.status, &state, &lock).await?;
        }
        let repairs = group.repairs(upkeep);
        let Some(revision) = group.status.state.live.filter(|_| !repairs.reasons.is_empty()) else {
            return Ok(());
        };
        repairs.reasons.iter().for_each(|reason| self.reporter.notice(reason));
        let rollout = self.plan_repairs(&group, revision, &repairs).await?;
        rollout.changes.notes.iter().for_each(|note| self.reporter.notice(note));
        let options = RolloutOptions { timeout: READY_TIMEOUT, drain: None, force: false };
        // The version stays the same, so no tools are compared.
        let no_calls = async |_: &str, _| Ok(Default::default());
        let mut is_lost = lock.is_lost.clone();
        let must_yield = async { drop(is_lost.wait_for(|is_lost| *is_lost).await) };
        let launched = self
            .until(must_yield, async |deployer| {
                deployer.roll_out(&rollout, Some(lock), options, no_calls).await
            })
            .await?;
        launched.iter().for_each(|one| self.reporter.notice(&format!("{} is live", one.name)));
        Ok(())
    }
}
