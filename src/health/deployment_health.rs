//! Collects the findings about each deployment, as the views show them.

use std::collections::BTreeMap;

use super::containers::Container;
use super::{
    EnginePoll, Facts, Finding, Health, HealthLevel, HealthSettings, HealthState, Rule, conversation_rules,
    tool_rules, unserved,
};
use crate::activity::counts::Service;
use crate::activity::deployments::RecentCalls;
use crate::event::ServerId;
use crate::platform::Deployment;
use crate::platform::deployment::HealthCheck;
use crate::platform::resource_usage::Machine;
use crate::platform::status_collector::DeploymentStatus;

/// A polled deployment with the results of the rules. It dereferences to its poll.
#[derive(Clone, Debug)]
pub struct DeploymentHealth {
    /// Its identity.
    pub id: ServerId,
    /// Its team; empty if unknown.
    pub team: String,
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
    /// Whether it has no finding, but neither a probe, a health check nor a recent call shows that it works.
    pub fn only_runs(&self) -> bool {
        self.health.0.is_empty()
            && !matches!(self.probe, Some(Ok(_)))
            && self.deployment.health != Some(HealthCheck::Healthy)
            && !self.calls.counts.has_success()
    }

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
        for finding in [
            tool_rules::failing(self),
            tool_rules::slower(self),
            unserved::refusing(self),
            conversation_rules::start_failing(self),
        ]
        .concat()
        {
            tools.entry(finding.service.clone()).or_default().push(finding);
        }
        let assess = |container: Container<'a>| {
            let contributes = |finding: &&Finding| {
                let Some(own) = container.activity.filter(|_| container.is_running()) else { return false };
                if finding.rule == Rule::StartFailing {
                    return Some(own.last_problem) >= finding.since;
                }
                let Some(tool) = finding.tool() else { return Some(own.last_refusal) >= finding.since };
                let totals = own.totals.get(tool);
                if finding.rule == Rule::Slower {
                    return totals.map(|one| one.last_seen) >= finding.since;
                }
                let history =
                    self.state.history.services.get(&finding.service).and_then(|all| all.tools.get(tool));
                // A rejection or an open call is no part of an outage.
                let is_unserved = history.is_none_or(|tool| !tool.has_outage_since(finding.since));
                let is_open = own.log.in_flight.as_ref().is_some_and(|open| open.contains_key(tool));
                totals.map(|one| one.last_failure) >= finding.since
                    || is_unserved && (is_open || totals.map(|one| one.last_rejection) >= finding.since)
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
            id: container.record.id(),
            team: container.record.service.team.clone(),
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
