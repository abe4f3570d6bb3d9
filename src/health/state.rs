//! The memory of the rules: log counts and container records. Every view feeds one in the same way, and a monitor also
//! saves it.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::containers::{Container, ContainerRecord, serves_one_client};
use super::{DeploymentHealth, EnginePoll, Finding, Health, Rule, Thresholds, outages, tool_rules};
use crate::activity::counts::{LogCounts, Merge as _, Service};
use crate::activity::deployments::{Deployments, WindowRetention};
use crate::activity::history::{History, Release};
use crate::event::{Nanos, nanos};

/// The settings of the rules.
#[derive(Clone, Debug)]
pub struct HealthSettings {
    /// The thresholds.
    pub limits: Thresholds,
    /// Names, globs, ids or templates of the deployments that are expected to run.
    pub targets: Vec<String>,
    /// The container label that names a deployment's team.
    pub team_label: String,
    /// The windows that a view shows, beyond those that the rules need.
    pub shown: WindowRetention,
}

impl Default for HealthSettings {
    fn default() -> Self {
        let (limits, shown) = (Thresholds::default(), WindowRetention::default());
        HealthSettings { limits, targets: Vec::new(), team_label: "team".to_owned(), shown }
    }
}

/// The remembered facts about all deployments.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct HealthState {
    /// The calls by template.
    pub history: History,
    /// The calls by deployment.
    #[serde(rename = "series")]
    pub activity: Deployments,
    /// By container id.
    pub containers: BTreeMap<String, ContainerRecord>,
}

impl HealthState {
    /// Takes the latest state of each log out of `counts`, and learns the templates of new deployments.
    pub fn add_log_states(&mut self, counts: &mut LogCounts, now: Nanos) {
        for (deployment, log) in std::mem::take(&mut counts.states) {
            if let Some(own) = self.activity.touch(&deployment, now) {
                own.log.merge(log);
            }
        }
        for emitter in counts.traffic.keys().filter(|emitter| emitter.service.is_template) {
            if let Some(own) =
                self.activity.touch(&emitter.deployment, now).filter(|own| !own.service.is_template)
            {
                own.service = emitter.service.clone();
            }
        }
    }

    /// Takes the windows that end by `until` out of `counts`. Those that end by `late` stay out of the deployments'
    /// totals. Returns `false` if a limit has cost data.
    pub fn add_windows(&mut self, counts: &mut LogCounts, until: Nanos, late: Nanos) -> bool {
        let mut is_complete = std::mem::take(&mut counts.dropped) == 0;
        while let Some(((end, emitter), traffic)) = counts.traffic.pop_until(until) {
            self.history.add_traffic(end, &emitter, traffic);
            if let Some(own) = self.activity.touch(&emitter.deployment, end)
                && (emitter.service.is_template || !own.service.is_template)
            {
                own.service = emitter.service;
            }
        }
        while let Some(((end, (emitter, tool)), counts)) = counts.tools.pop_until(until) {
            is_complete &= end <= late || self.activity.add(end, &emitter, &tool, &counts);
            is_complete &= self.history.add_tool(end, emitter, tool, counts);
        }
        is_complete
    }

    /// Applies the added windows to the tools' outages, and drops the data that is too old at `now`.
    pub fn advance(&mut self, now: Nanos, settings: &HealthSettings) {
        let (limits, shown) = (&settings.limits, settings.shown);
        let tools = self.history.services.values_mut().flat_map(|service| service.tools.values_mut());
        tools.for_each(|tool| outages::track(tool, limits.tool_failing));
        self.history.expire(now, limits.tool_rule_window());
        self.activity.expire(now, WindowRetention { sums: shown.sums.max(limits.tool_window), ..shown });
    }

    /// Adds all windows at once, for a view that shows calls as they arrive.
    pub fn add_counts(&mut self, mut counts: LogCounts, now: Nanos) {
        self.add_log_states(&mut counts, now);
        self.add_windows(&mut counts, Nanos::MAX, Nanos::MIN);
    }

    /// Prepares a view's evaluation at `now`: applies the latest poll of each engine and the added counts.
    pub fn update(&mut self, polls: &[EnginePoll], now: Nanos, settings: &HealthSettings) {
        self.observe(polls, now, settings);
        self.advance(now, settings);
    }

    /// Updates the container records. Returns the names and templates of the containers that could not be polled.
    pub fn observe(
        &mut self,
        polls: &[EnginePoll],
        now: Nanos,
        settings: &HealthSettings,
    ) -> BTreeSet<String> {
        let (mut before, mut unobserved) = (std::mem::take(&mut self.containers), BTreeSet::new());
        for (poll, status) in polls.iter().flat_map(|poll| poll.statuses.iter().map(move |one| (poll, one))) {
            let one = &status.deployment;
            let record = self.containers.entry(one.id.clone());
            let record = record.or_insert_with(|| before.remove(&one.id).unwrap_or_default());
            let team = one.label(&settings.team_label).unwrap_or_default();
            record.service = Service::new(&one.name, one.template.as_deref().unwrap_or_default(), team);
            (record.engine, record.name) = (poll.engine.clone(), one.name.clone());
            let activity = self.activity.touch(&one.name, now).map(|own| {
                own.service = record.service.clone();
                &*own
            });
            match &one.details {
                Some(details) => {
                    record.update(status, details, poll, activity, nanos(settings.limits.crash_loop.within.0))
                }
                None => unobserved.extend([one.name.clone(), record.service.name.clone()]),
            }
        }
        before.retain(|id, record| match polls.iter().find(|poll| poll.engine == record.engine) {
            Some(poll) if poll.has_succeeded() => {
                record.outlives_container(id, poll, self.activity.deployments.get(&record.name), now)
            }
            Some(poll) => {
                record.note_outage(poll);
                unobserved.extend([record.name.clone(), record.service.name.clone()]);
                true
            }
            None => false,
        });
        self.containers.append(&mut before);
        self.observe_releases(polls, now, settings);
        unobserved
    }

    fn observe_releases(&mut self, polls: &[EnginePoll], now: Nanos, settings: &HealthSettings) {
        let facts = Facts { now, settings, state: self, engines: polls };
        // A stdio tool has a new container for each call.
        let mut all: Vec<_> = facts.containers().filter(|one| !serves_one_client(one.details)).collect();
        all.sort_by_key(|one| one.status.deployment.created);
        let newest: BTreeMap<_, _> = all.iter().map(|one| (one.record.service.clone(), one.status)).collect();
        let releases = newest.into_iter().map(|(service, status)| {
            let release = Release {
                deployment: status.deployment.name.clone(),
                created: status.deployment.created.unwrap_or(0),
                image: status.deployment.image.clone().unwrap_or_default(),
                is_probed: status.probe.is_some() || status.deployment.health.is_some(),
                ..Release::default()
            };
            (service, release)
        });
        for (service, release) in releases.collect::<Vec<_>>() {
            self.history.observe_release(service, release, now);
        }
    }
}

/// The input of the rules.
#[derive(Clone, Copy)]
pub struct Facts<'a> {
    /// The time of the evaluation. Rules about containers use the time of their poll, on the engine's clock.
    pub now: Nanos,
    /// The settings.
    pub settings: &'a HealthSettings,
    /// The state, which has observed `engines`.
    pub state: &'a HealthState,
    /// The latest poll of each container engine.
    pub engines: &'a [EnginePoll],
}

impl<'a> Facts<'a> {
    /// The polled containers, in the order of the polls.
    pub fn containers(&self) -> impl Iterator<Item = Container<'a>> + use<'a> {
        let facts = *self;
        let statuses = self.engines.iter().flat_map(|poll| poll.statuses.iter().map(move |one| (poll, one)));
        statuses.filter_map(move |(poll, status)| Container::new(&facts, poll, status))
    }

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

    /// The servers that have crashed and were removed by the engine.
    pub fn removed_servers(&self) -> impl Iterator<Item = Finding> + use<'a> {
        self.state.containers.values().filter_map(ContainerRecord::removal_finding)
    }
}
