//! Starts or restarts a whole group.

use std::time::Duration;

use futures_util::future::join_all;

use super::rollout::MIN_JOIN_TIME;
use crate::deploy::readiness::Launched;
use crate::deploy::{DeployError, Deployer};
use mcpp::containers::deployment::ContainerState;
use mcpp::containers::group::{Member, Role};

impl Deployer {
    /// Starts the balancer and the replicas. With `restarts`, the running replicas restart one at a time, until one fails.
    pub(in crate::deploy) async fn start_group(
        &self,
        name: &str,
        restarts: bool,
        timeout: Duration,
    ) -> Result<Vec<Launched>, DeployError> {
        let all = self.client.containers(false).await?;
        let removed =
            || DeployError::refused(format!("the balancer of {name} was removed; deploy the group again"));
        let balancer = Deployer::managed_balancer(name, &all)?.ok_or_else(removed)?;
        let started = match balancer.state {
            ContainerState::Paused => self.client.unpause(&balancer.id).await,
            _ => self.client.start(&balancer.id).await,
        };
        started.map_err(|error| DeployError::from_engine(&format!("start {}", balancer.name), &error))?;
        // The lock keeps a monitor from replacing the replicas.
        let lock = self.lock_group(name).await?;
        let group = self.tidy(name, &lock).await?;
        let members =
            group.status.state.members.iter().filter(|one| !matches!(one.role, Role::Draining { .. }));
        let (cycled, others): (Vec<_>, _) = members.partition(|one| restarts && group.is_running(one));
        let start = async |member: &Member, restarts| {
            let launched = self.start_one(group.container(member)?, restarts, timeout).await;
            if launched.failure.is_some() {
                return Some(launched);
            }
            let joined =
                self.wait_for_rotation(name, std::slice::from_ref(member), timeout.max(MIN_JOIN_TIME)).await;
            Some(match joined {
                Ok(()) => Launched { state: format!("is {} in {name}", member.role.as_str()), ..launched },
                Err(error) => Launched::failed(&member.name, error),
            })
        };
        let started = join_all(others.into_iter().map(|member| start(member, false))).await;
        let mut launched = Vec::from_iter(started.into_iter().flatten());
        for member in cycled {
            if launched.iter().any(|one| one.failure.is_some()) {
                self.reporter
                    .notice(&format!("{} is not restarted, because another replica has failed", member.name));
            } else {
                launched.extend(start(member, true).await);
            }
        }
        if launched.is_empty() {
            return Err(DeployError::refused(format!("the group {name} has no replica; deploy it again")));
        }
        Ok(launched)
    }
}
