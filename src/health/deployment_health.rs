//! One deployment as the views show it.

use super::{EnginePoll, Facts, Health, HealthLevel, HealthSettings, HealthState};
use crate::activity::deployments::RecentCalls;
use crate::platform::Deployment;
use crate::platform::resource_usage::Machine;
use crate::platform::status_collector::DeploymentStatus;

/// A polled deployment with the results of the rules. It dereferences to its poll.
#[derive(Clone, Debug)]
pub struct DeploymentHealth {
    /// Its poll.
    pub status: DeploymentStatus,
    /// The capacity of its host.
    pub machine: Machine,
    /// Its findings.
    pub health: Health,
    /// Its restarts in the window of crash loops.
    pub recent_restarts: u32,
    /// Its recent calls.
    pub calls: RecentCalls,
}

impl std::ops::Deref for DeploymentHealth {
    type Target = DeploymentStatus;

    fn deref(&self) -> &DeploymentStatus {
        &self.status
    }
}

impl DeploymentHealth {
    /// Its recent calls, if its log shows any.
    pub fn logged_calls(&self) -> Option<&RecentCalls> {
        Some(&self.calls)
            .filter(|calls| calls.counts.calls + calls.counts.errors() > 0 || calls.running.is_some())
    }
}

/// The level of a deployment by the container list alone, without usage, events or calls.
pub fn listed_level(deployment: &Deployment) -> HealthLevel {
    let statuses = vec![DeploymentStatus { deployment: deployment.clone(), ..DeploymentStatus::default() }];
    let engines = &[EnginePoll { statuses, ..EnginePoll::default() }];
    let (mut state, settings) = (HealthState::default(), &HealthSettings::default());
    state.observe(engines, 0, settings);
    let all = Facts { now: 0, settings, state: &state, engines }.health();
    all.first().map_or(HealthLevel::Unknown, |(_, health)| health.level())
}
