//! Passes the holdings of a live replica to its successor, or names those that would be lost.
//!
//! * They pass only from one container to one other, which starts after the first has stopped.
//! * A volume without files is no loss.
//! * Containers that share the old one's network or link to it cannot pass to any successor.

use super::replica::split;
use super::{Group, Rollout};
use crate::deploy::engine_state::EngineState;
use crate::deploy::holdings::Holdings;
use crate::deploy::spec::ContainerSpec;
use crate::deploy::{DeployError, Deployer, mount_data};
use mcpp::containers::Deployment;
use mcpp::containers::group::{Role, SLOT};

/// What a rollout does if its new replicas cannot have the holdings as it is planned.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OnLoss {
    /// It is refused.
    Refuse,
    /// It names them, because the user has accepted that.
    Accept,
    /// It stops the old replica first if that keeps them, and otherwise names them. A rollback or a repair is urgent.
    StopFirst,
}

/// The containers whose place a rollout takes.
pub(super) struct Succession<'a> {
    pub predecessors: Vec<Predecessor>,
    /// The new replicas' settings.
    pub server: &'a ContainerSpec,
    /// The standby of their revision, if that exists already. Its own files take precedence.
    pub standby: Option<&'a Deployment>,
    /// Whether the holdings may pass at all.
    pub inherits: bool,
    pub on_loss: OnLoss,
}

/// A container with its holdings.
pub(super) struct Predecessor {
    pub container: Deployment,
    pub holdings: Holdings,
}

impl Group {
    /// The containers of the live replicas, or else the standby that has their holdings.
    pub(super) fn live_sources(&self) -> Vec<&Deployment> {
        let state = &self.status.state;
        let replicas =
            Vec::from_iter(state.with_role(Role::Live).filter_map(|member| self.container(member)));
        if replicas.is_empty() {
            Vec::from_iter(state.live.and_then(|live| self.standby_of(live)))
        } else {
            replicas
        }
    }
}

impl Rollout {
    /// The new replica, if no other container of the group will serve beside it.
    fn single_successor(&mut self) -> Option<&mut ContainerSpec> {
        let serving = self.after.members.iter().filter(|one| !matches!(one.role, Role::Draining { .. }));
        let is_alone = serving.count() == 1 && self.after.effective_policy().max_replicas == 1;
        self.changes.containers.iter_mut().find(|spec| is_alone && spec.labels.contains_key(SLOT))
    }
}

impl Deployer {
    pub(super) async fn predecessors(
        &self,
        containers: &[&Deployment],
    ) -> Result<Vec<Predecessor>, DeployError> {
        let mut all = Vec::new();
        for container in containers {
            let (_, holdings) = split(self.spec_of(container).await?);
            all.push(Predecessor { container: (*container).clone(), holdings });
        }
        Ok(all)
    }

    /// The holdings without the volumes that have no files.
    async fn worth_keeping(&self, Predecessor { container, holdings }: &Predecessor) -> Holdings {
        let mut kept = holdings.clone();
        for volume in &holdings.volumes {
            if !mount_data::has_files(self, &container.id, &volume.target).await {
                kept.volumes.retain(|other| other != volume);
            }
        }
        kept
    }

    /// Refuses or names the containers that need one which the rollout removes.
    async fn check_dependants(
        &self,
        rollout: &mut Rollout,
        all: &[Predecessor],
        on_loss: OnLoss,
    ) -> Result<(), DeployError> {
        let stays = |one: &Deployment| {
            rollout.after.member(one).is_some_and(|member| !matches!(member.role, Role::Draining { .. }))
        };
        let leaving = Vec::from_iter(all.iter().map(|old| &old.container).filter(|one| !stays(one)));
        if leaving.is_empty() {
            return Ok(());
        }

        let state = EngineState::read_with_dependants(&self.client).await?;
        let mut broken = Vec::new();
        for old in leaving {
            let dependants = state.dependants_of(&old.id).into_iter();
            broken.extend(dependants.map(|(one, reason)| {
                format!("{} {reason} {}, and cannot start without it", one.name, old.name)
            }));
        }
        if on_loss == OnLoss::Refuse && !broken.is_empty() {
            broken.push("remove those containers, and connect them through a --network afterwards, or add --allow-loss".to_owned());
            return Err(DeployError::Refused(broken));
        }
        rollout.changes.notes.extend(broken);
        Ok(())
    }

    /// Completes a rollout whose replicas are planned.
    pub(super) async fn pass_on(
        &self,
        rollout: &mut Rollout,
        succession: Succession<'_>,
    ) -> Result<(), DeployError> {
        let Succession { predecessors, server, standby, inherits, on_loss } = succession;
        self.check_dependants(rollout, &predecessors, on_loss).await?;

        // The live copy of an adopted container starts beside it, and no rollback could bring its holdings back.
        let is_adopted_by_canary = rollout.adopted.is_some() && rollout.after.canary.is_some();
        let on_loss = if is_adopted_by_canary { OnLoss::Refuse } else { on_loss };
        let is_exclusive = rollout.after.is_exclusive;
        let may_pass = inherits && predecessors.len() <= 1 && (is_exclusive || on_loss == OnLoss::StopFirst);

        if let Some(successor) = rollout.single_successor().filter(|_| may_pass) {
            let planned = successor.clone();
            for own in self.predecessors(standby.as_slice()).await? {
                self.worth_keeping(&own).await.give(successor);
            }
            let mut left = Vec::new();
            for old in &predecessors {
                let kept = self.worth_keeping(old).await;
                (if is_exclusive { &old.holdings } else { &kept }).clone().give(successor);
                left = kept.volumes;
            }
            left.retain(|old| successor.mount_at(&old.target).is_some_and(|new| new.source != old.source));
            rollout.stops_first = *successor != planned;
            rollout.changes.notes.extend(Holdings::of_volumes(left).describe_loss("will"));
            return Ok(());
        }

        let mut losses = Vec::new();
        for old in &predecessors {
            let mut lost = self.worth_keeping(old).await;
            // Another mount in the place of a volume is a change that the user has named.
            let replaced = lost.volumes.extract_if(.., |volume| server.mount_at(&volume.target).is_some());
            rollout.changes.notes.extend(Holdings::of_volumes(replaced.collect()).describe_loss("will"));
            losses.extend(lost.describe_loss(if on_loss == OnLoss::Refuse { "would" } else { "will" }));
        }
        if on_loss != OnLoss::Refuse || losses.is_empty() {
            rollout.changes.notes.extend(losses);
            return Ok(());
        }

        let keeping = match &predecessors[..] {
            [_] if rollout.after.policy.as_ref().is_some_and(|policy| policy.max_replicas > 1) => {
                "deploy with --strategy recreate and `max_replicas: 1` in --ha-config"
            }
            [_] => "deploy with --strategy recreate --instances 1",
            _ => "copy the files to one volume, and mount that with --volumes NAME:/PATH",
        };
        let accepting = if is_adopted_by_canary {
            "first with --strategy rolling --allow-loss"
        } else {
            "add --allow-loss"
        };
        losses.push(format!(
            "replicas that run side by side cannot take that over; {keeping} to keep it, or {accepting}"
        ));
        Err(DeployError::Refused(losses))
    }
}
