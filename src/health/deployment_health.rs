//! Collects the findings about each deployment, as the views show them.

use std::collections::BTreeMap;

use super::containers::Container;
use super::{EnginePoll, Facts, Finding, Health, HealthLevel, HealthSettings, HealthState, Rule, tool_rules};
use crate::activity::counts::Service;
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

impl<'a> Facts<'a> {
    /// The health of each polled container. A finding about a tool applies to the deployments that contribute to it.
    pub fn health(&self) -> Vec<(Container<'a>, Health)> {
        let mut tools: BTreeMap<Service, Vec<Finding>> = BTreeMap::new();
        for finding in tool_rules::failing(self).into_iter().chain(tool_rules::slower(self)) {
            tools.entry(finding.service.clone()).or_default().push(finding);
        }
        let assess = |container: Container<'a>| {
            let contributes = |finding: &&Finding| {
                let totals =
                    container.activity.zip(finding.tool()).and_then(|(own, tool)| own.totals.get(tool));
                let last = totals
                    .map(|one| if finding.rule == Rule::Slower { one.last_seen } else { one.last_failure });
                container.is_running() && last >= finding.since
            };
            let mut findings = container.findings();
            findings.extend(container.group_finding());
            findings.extend(
                tools.get(&container.record.service).into_iter().flatten().filter(contributes).cloned(),
            );
            findings.sort_by_key(|finding| finding.severity);
            (container, Health(findings))
        };
        self.containers().map(assess).collect()
    }

    /// The same as values of their own, with the calls of the deployment's window.
    pub fn deployments(&self) -> Vec<DeploymentHealth> {
        let start = self.now - self.settings.limits.tool_window;
        let describe = |(container, health): (Container<'_>, Health)| DeploymentHealth {
            status: container.status.clone(),
            machine: container.poll.machine,
            health,
            recent_restarts: container.recent_restarts(),
            calls: container.calls_after(start),
        };
        self.health().into_iter().map(describe).collect()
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
