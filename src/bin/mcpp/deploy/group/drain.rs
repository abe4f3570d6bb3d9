//! Waits until the old replicas of a group have no sessions. It holds no lock meanwhile, so a rollback stays possible.
//!
//! Just after its own restart, the balancer does not know which sessions a draining replica still has.

use std::time::Duration;

use super::Group;
use crate::deploy::{DeployError, Deployer};
use mcpp::base::event::unix_now;
use mcpp::base::wording::count;
use mcpp::containers::group::{Member, Role};

const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// The replicas whose drains end in any case.
fn draining(group: &Group) -> impl Iterator<Item = &Member> {
    group.status.state.members.iter().filter(|one| matches!(one.role, Role::Draining { until: Some(_) }))
}

impl Deployer {
    /// Removes each draining replica when it is due, and returns the group. After a signal, or if another command has the
    /// lock, the rest keep draining.
    pub async fn finish_drains(&self, name: &str) -> Result<Group, DeployError> {
        let mut group = self.existing_group(name).await?;
        let own: Vec<Member> = draining(&group).cloned().collect();
        if !own.is_empty() {
            let slots = own.iter().filter_map(|one| group.status.slots.get(&one.slot));
            let sessions = count(slots.map(|slot| slot.sessions).sum(), "open session");
            self.reporter
                .notice(&format!("draining {} with {sessions}", count(own.len() as u64, "old replica")));
        }
        while draining(&group).any(|one| own.contains(one)) {
            match self.continue_drains(name).await {
                Ok(next) => group = next,
                Err(DeployError::Interrupted | DeployError::Busy(_)) => {
                    self.reporter.notice(
                        "old replicas keep draining; `mcpp monitor` or the next command removes them",
                    );
                    break;
                }
                Err(error) => return Err(error),
            }
        }
        Ok(group)
    }

    async fn continue_drains(&self, name: &str) -> Result<Group, DeployError> {
        self.pause(POLL_INTERVAL).await?;
        let group = self.existing_group(name).await?;
        if group.settled(unix_now()).1.is_empty() {
            return Ok(group);
        }
        self.tidy(name, &self.lock_group(name).await?).await
    }
}
