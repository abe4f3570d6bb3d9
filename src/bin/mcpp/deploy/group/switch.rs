//! Plans `promote` and `rollback`, which make an existing revision the live one.

use super::succession::Succession;
use super::{Group, OnLoss, Rollout};
use crate::deploy::spec::ContainerSpec;
use crate::deploy::{DeployError, Deployer};
use mcpp::containers::group::{Member, Role};

impl Group {
    /// The canary or idle replica that `target` names. The group's name stands for its canary, or else its idle colour.
    pub fn promotable(&self, target: &str) -> Result<&Member, DeployError> {
        let (state, name) = (&self.status.state, &self.status.name);
        let mut candidates = state.with_role(Role::Canary).chain(state.with_role(Role::Idle));
        candidates.find(|one| target == name || one.name == target).ok_or_else(|| {
            DeployError::refused(match state.members.iter().find(|one| one.name == target) {
                Some(member) => format!("{target} is {} already", member.role.as_str()),
                None => format!(
                    "{name} has no canary and no idle colour; deploy one with --canary or --name {name}-green"
                ),
            })
        })
    }
}

impl Deployer {
    /// Plans to give all traffic to the revision of a canary or an idle replica. `force` accepts an unhealthy one.
    pub async fn plan_promotion(
        &self,
        group: &Group,
        revision: u32,
        force: bool,
        on_loss: OnLoss,
    ) -> Result<Rollout, DeployError> {
        let mut rollout = Rollout { checks_health: !force, ..Rollout::of(group) };
        let candidate = self.plan_switch(&mut rollout, group, revision, on_loss).await?;
        rollout.compare_tools(candidate, true, false);
        Ok(rollout)
    }

    /// Plans to return to the revision `target`. Without one, it ends the canary, or else returns to the previous revision,
    /// or only finishes a rollback that has not ended.
    pub async fn plan_rollback(&self, group: &Group, target: Option<u32>) -> Result<Rollout, DeployError> {
        let (name, state, mut rollout) = (&group.status.name, &group.status.state, Rollout::of(group));
        if target.is_none() && state.is_rolling_back && state.canary.is_none() {
            let note = "the last rollback had not ended, so this one only finishes it; another goes one step further";
            rollout.changes.notes.push(note.to_owned());
            return Ok(rollout);
        }
        if target.map_or(state.canary.is_some(), |target| state.live == Some(target)) {
            rollout.drain(|one| one.role == Role::Canary);
            rollout.after.is_rolling_back = true;
            let next = state
                .previous
                .map(|revision| format!("another rollback would return to revision {revision}"));
            rollout.changes.notes.extend(next.filter(|_| target.is_none()));
            return Ok(rollout);
        }
        let revision = state.previous.filter(|previous| target.is_none_or(|target| target == *previous));
        let revision = revision.ok_or_else(|| {
            let kept =
                Vec::from_iter(group.kept_revisions().map(|revision| revision.to_string())).join(" and ");
            DeployError::refused(match target {
                Some(target) => format!("{name} does not have revision {target}; it keeps {kept}"),
                None => format!("{name} has no canary and no previous version"),
            })
        })?;
        let candidate = self.plan_switch(&mut rollout, group, revision, OnLoss::StopFirst).await?;
        // A rollback is urgent, so it only reports removed tools.
        rollout.compare_tools(candidate, false, false);
        rollout.after.is_rolling_back = true;
        Ok(rollout)
    }

    /// Makes an existing revision the live one, with the holdings of the present one. Returns the name of a replica.
    pub(super) async fn plan_switch(
        &self,
        rollout: &mut Rollout,
        group: &Group,
        revision: u32,
        on_loss: OnLoss,
    ) -> Result<String, DeployError> {
        let server = self.copy_of_revision(group, revision).await?;
        let candidate = rollout.switch_to(group, revision, &server)?;

        let predecessors = self.predecessors(&group.live_sources()).await?;
        let standby = group.standby_of(revision);
        self.pass_on(rollout, Succession { predecessors, server: &server, standby, inherits: true, on_loss })
            .await?;
        Ok(candidate)
    }

    /// Records that a rollback has ended, unless a signal has arrived or another command has the group.
    pub async fn end_rollback(&self, name: &str) -> Result<(), DeployError> {
        self.amend(name, |state| state.is_rolling_back = false).await
    }

    pub(super) async fn copy_of_revision(
        &self,
        group: &Group,
        revision: u32,
    ) -> Result<ContainerSpec, DeployError> {
        let source = group.source_of(revision).ok_or_else(|| {
            let name = &group.status.name;
            DeployError::refused(format!(
                "every container of revision {revision} of {name} was removed; deploy it again"
            ))
        })?;
        self.copy_of(source).await
    }
}

impl Rollout {
    /// Makes a revision live, with those of its replicas that still serve and with copies of `server`. Returns the name of
    /// one. If it was idle, the live replicas become idle in turn.
    pub(super) fn switch_to(
        &mut self,
        group: &Group,
        revision: u32,
        server: &ContainerSpec,
    ) -> Result<String, DeployError> {
        let idle = self.after.with_role(Role::Idle).filter(|one| one.revision == revision).count() as u16;
        let mut instances = if idle > 0 { idle } else { self.after.instances.max(1) };
        if let Some(policy) = &self.after.policy {
            instances = instances.clamp(policy.min_replicas, policy.max_replicas).max(1);
        }
        let mut names = Vec::new();
        for member in &mut self.after.members {
            let serves =
                member.revision == revision && group.is_running(member) && group.status.is_up(member);
            if serves && names.len() < instances.into() {
                member.role = Role::Live;
                names.push(member.name.clone());
            } else if member.role == Role::Live && idle > 0 {
                member.role = Role::Idle;
            }
        }
        self.drain(|one| !names.contains(&one.name) && (one.role != Role::Idle || one.revision == revision));
        self.go_live(revision, instances);
        self.changes.hide_settings_of(server);
        while names.len() < instances.into() {
            names.push(self.add(server, revision, Role::Live, None)?);
        }
        Ok(names.remove(0))
    }
}
