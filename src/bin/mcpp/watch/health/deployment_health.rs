//! Collects the findings about each deployment, as the views show them.

use std::collections::BTreeMap;

use super::containers::Container;
use super::{
    EnginePoll, Facts, Finding, Health, HealthLevel, HealthSettings, HealthState, Rule, conversation_rules,
    incidents, tool_rules, unserved, workload_rules,
};
use mcpp::base::event::ServerId;
use mcpp::base::sorting::SharedSort as _;
use mcpp::containers::Deployment;
use mcpp::containers::deployment::HealthCheck;
use mcpp::containers::resource_usage::Machine;
use mcpp::containers::status_collector::DeploymentStatus;
use mcpp::mcp::calls::access_log::AccessFailures;
use mcpp::mcp::calls::counts::Service;
use mcpp::mcp::calls::deployments::{DeploymentActivity, RecentCalls};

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
    /// The pods of a workload, each with its own findings.
    pub pods: Vec<(DeploymentStatus, Health)>,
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
            && !matches!(&self.probe, Some(Ok(probe)) if !probe.shows_only_route)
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
    /// The health of each polled container and workload. One of its pods represents a workload.
    pub fn health(&self) -> Vec<(Container<'a>, Health)> {
        workload_rules::fold(self.container_health())
    }

    /// The health of each container and pod. A finding about a tool applies to the deployments that contribute to it.
    fn container_health(&self) -> Vec<(Container<'a>, Health)> {
        let tools = self.call_findings();
        let assess = |container: Container<'a>| {
            let contributes = |finding: &&Finding| {
                let own = container.activity.filter(|_| container.is_running());
                let tool = own.zip(finding.tool()).and_then(|(own, tool)| own.totals.get(tool));
                let is_inherited = finding.rule == Rule::ToolFailing
                    && finding.since < container.status.deployment.created
                    && tool.is_some_and(|tool| container.is_blameless_for(tool));
                !is_inherited && own.is_some_and(|own| self.contributes(own, finding))
            };
            let mut findings = container.findings();
            findings.extend(container.group_finding());
            findings.extend(
                tools.get(&container.record.service).into_iter().flatten().filter(contributes).cloned(),
            );
            if let Some(broken) = unserved::broken_handshakes(self, &container) {
                findings.retain(|finding| finding.rule != Rule::RequestsRefused);
                findings.push(broken);
            }
            findings.shared_sort_by_key(|finding| finding.severity);
            incidents::fold(&mut findings);
            (container, Health(findings))
        };
        self.containers().map(assess).collect()
    }

    /// The findings about calls, by service.
    fn call_findings(&self) -> BTreeMap<Service, Vec<Finding>> {
        let mut tools: BTreeMap<Service, Vec<Finding>> = BTreeMap::new();
        let failing = tool_rules::failing(self);
        let mut unserved = unserved::find(self, || failing.clone());
        unserved.retain(|finding| !finding.is_marginal);

        for mut finding in
            [unserved, failing, tool_rules::slower(self), conversation_rules::start_failing(self)].concat()
        {
            let sharers = self.count_sharers(&finding);
            if sharers > 1 {
                finding.why += &format!(" ({sharers} deployments together)");
            }
            tools.entry(finding.service.clone()).or_default().push(finding);
        }
        tools
    }

    /// The number of deployments whose calls a finding adds up.
    fn count_sharers(&self, finding: &Finding) -> usize {
        let has_calls = |own: &&DeploymentActivity| {
            let mut tools =
                own.totals.iter().filter(|(name, _)| finding.tool().is_none_or(|tool| tool == *name));
            own.service == finding.service && tools.any(|(_, totals)| Some(totals.last_seen) >= finding.since)
        };
        self.state.activity.deployments.values().filter(has_calls).count()
    }

    /// Whether a deployment has a part in a finding about its service's calls.
    fn contributes(&self, own: &DeploymentActivity, finding: &Finding) -> bool {
        if finding.rule == Rule::StartFailing {
            return Some(own.last_problem) >= finding.since;
        }
        let Some(tool) = finding.tool() else {
            let errors = own.totals.values().map(|tool| tool.last_failure.max(tool.last_rejection));
            let last_request =
                AccessFailures::find(own.access.iter().map(|(end, counts)| (*end, *counts))).latest;
            let errors = errors.chain(last_request.map(|(time, _)| time));
            return errors.chain([own.last_failed_attempt, own.log.refused.current().last]).max()
                >= finding.since
                || own.log.in_flight.as_ref().is_some_and(|open| !open.is_empty());
        };
        let totals = own.totals.get(tool);
        let history = self.state.history.services.get(&finding.service).and_then(|all| all.tools.get(tool));
        if finding.rule == Rule::Slower {
            return totals.map(|one| one.last_seen) >= finding.since;
        }
        // A rejection or an open call is no part of an outage.
        let is_unserved = history.is_none_or(|tool| !tool.has_outage_since(finding.since));
        let is_open = own.log.in_flight.as_ref().is_some_and(|open| open.contains_key(tool));
        let has_unrelayed = || {
            let evidence = &own.log.evidence;
            evidence.may_have_unrelayed()
                && evidence
                    .to_tally(finding.since.unwrap_or(0)..=self.now)
                    .unrelayed()
                    .any(|(name, _)| name == tool)
        };
        totals.map(|one| one.last_failure) >= finding.since
            || has_unrelayed()
            || is_unserved && (is_open || totals.map(|one| one.last_rejection) >= finding.since)
    }

    /// The health of each deployment by its log alone, for those that no poll shows.
    pub fn logged_health(&self) -> Vec<(&'a ServerId, &'a DeploymentActivity, Health)> {
        let tools = self.call_findings();
        let assess = |(id, own): (&'a ServerId, &'a DeploymentActivity)| {
            let mut findings = tools.get(&own.service).cloned().unwrap_or_default();
            findings.retain(|finding| self.contributes(own, finding));
            findings.shared_sort_by_key(|finding| finding.severity);
            incidents::fold(&mut findings);
            (id, own, Health(findings))
        };
        self.state.activity.deployments.iter().map(assess).collect()
    }

    /// [`Facts::health`] as values of their own, with the calls of the deployment's window.
    pub fn deployments(&self) -> Vec<DeploymentHealth> {
        let start = self.now - self.settings.limits.tool_window;
        let all = self.container_health();
        let mut pods: BTreeMap<ServerId, Vec<_>> = BTreeMap::new();
        for (one, health) in
            all.iter().filter(|(one, _)| one.replica().is_some_and(|own| !own.pod.is_empty()))
        {
            pods.entry(one.record.id()).or_default().push((one.status.clone(), health.clone()));
        }
        let describe = |(container, health): (Container<'_>, Health)| DeploymentHealth {
            id: container.record.id(),
            team: container.record.service.team.clone(),
            status: container.to_row_status(),
            machine: container.poll.machine,
            health,
            recent_restarts: container.recent_restarts(),
            calls: container.calls_after(start),
            pods: pods.remove(&container.record.id()).unwrap_or_default(),
        };
        workload_rules::fold(all).into_iter().map(describe).collect()
    }
}

/// The containers and workloads of a list, with their levels by that list alone: without usage, events or calls.
pub fn listed_levels(listed: Vec<Deployment>) -> Vec<(Deployment, HealthLevel)> {
    let statuses =
        listed.into_iter().map(|deployment| DeploymentStatus { deployment, ..DeploymentStatus::default() });
    let engines = &[EnginePoll { statuses: statuses.collect(), ..EnginePoll::default() }];
    let (mut state, settings) = (HealthState::default(), &HealthSettings::default());
    state.observe(engines, 0, settings);
    let all = Facts { now: 0, settings, state: &state, engines }.health();
    all.into_iter().map(|(one, health)| (one.to_row_status().deployment, health.level())).collect()
}
