//! The memory of the rules: log counts and container records. Every view feeds one in the same way, and a monitor also
//! saves it.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::containers::{ContainerRecord, EndedRun, details_of};
use super::slowdown::Slowdown;
use super::{EnginePoll, HealthSettings, outages};
use mcpp::base::event::{Nanos, SECOND, ServerId, nanos};
use mcpp::base::sorting::{IntoMap as _, SharedSort as _};
use mcpp::containers::Deployment;
use mcpp::containers::probe::Probe;
use mcpp::mcp::calls::counts::{Merge as _, Service};
use mcpp::mcp::calls::deployments::{Deployments, WindowRetention};
use mcpp::mcp::calls::history::{History, Release};
use mcpp::mcp::calls::log_counts::LogCounts;
use mcpp::mcp::client::ProbeMode;

/// How long a successful call shows that a server works, as a probe would.
const RECENT_SUCCESS: Nanos = 30 * SECOND;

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
                own.log.replicas.retain(|_, calls| !calls.is_empty());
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
        self.apply_windows(counts, until, late, false)
    }

    fn apply_windows(&mut self, counts: &mut LogCounts, until: Nanos, late: Nanos, is_shown: bool) -> bool {
        let mut is_complete = std::mem::take(&mut counts.dropped) == 0;
        while let Some(((end, emitter), traffic)) = counts.traffic.pop_until(until) {
            self.history.add_traffic(end, &emitter, traffic);
            let Some(own) = self.activity.touch(&emitter.deployment, end) else { continue };
            if !traffic.access.is_empty() {
                own.access.entry(end).or_default().merge(traffic.access);
            }
            if emitter.service.is_template || !own.service.is_template {
                own.service = emitter.service;
            }
        }
        while let Some(((end, emitter), conversation)) = counts.conversations.pop_until(until) {
            if let Some(own) = self.activity.touch(&emitter.deployment, end) {
                own.add_conversation(end, &conversation, is_shown);
            }
            self.history.add_conversation(end, emitter.service, conversation);
        }
        while let Some(((end, (emitter, tool)), counts)) = counts.tools.pop_until(until) {
            is_complete &= end <= late || self.activity.add(end, &emitter, &tool, &counts, is_shown);
            is_complete &= self.history.add_tool(end, emitter, tool, counts);
        }
        is_complete
    }

    /// Applies the added windows to the tools' outages, and drops the data that is too old at `now`.
    pub fn advance(&mut self, now: Nanos, settings: &HealthSettings) {
        let (limits, shown) = (&settings.limits, settings.shown);
        for (service, history) in &mut self.history.services {
            for (name, tool) in &mut history.tools {
                tool.count_stored_error_texts();
                outages::track(tool, settings.tool_limits(service, Some(name)));
            }
            outages::join_incidents(history, settings.tool_limits(service, None));
        }
        self.history.expire(now, limits.tool_rule_window());
        let tools = self.history.services.values_mut().flat_map(|service| service.tools.values_mut());
        tools.for_each(|tool| Slowdown::track(tool, limits.slower, now));
        let sums = shown.sums.max(limits.tool_window);
        self.activity.expire(now, WindowRetention { sums, access: limits.tool_rule_window(), ..shown });
    }

    /// Adds all windows at once, for a view that shows calls as they arrive.
    pub fn add_counts(&mut self, mut counts: LogCounts, now: Nanos) {
        self.add_log_states(&mut counts, now);
        self.apply_windows(&mut counts, Nanos::MAX, Nanos::MIN, true);
    }

    /// Each latest run that has ended, by container id.
    pub fn ended_runs(&self) -> BTreeMap<String, EndedRun> {
        self.containers.iter().filter_map(|(id, record)| Some((id.clone(), record.ended_run()?))).into_map()
    }

    /// Takes over a monitor's [`HealthState::ended_runs`], because the engine soon forgets its events.
    pub fn adopt_ended_runs(&mut self, runs: &BTreeMap<String, EndedRun>, poll: &EnginePoll) {
        for status in &poll.statuses {
            let id = &status.deployment.id;
            if let Some(&run) = runs.get(id).filter(|run| details_of(status).started == Some(run.start)) {
                self.containers.entry(id.clone()).or_default().adopt(run);
            }
        }
    }

    /// Prepares a view's evaluation at `now`: applies the latest poll of each engine and the added counts.
    pub fn update(&mut self, polls: &[EnginePoll], now: Nanos, settings: &HealthSettings) {
        self.observe(polls, now, settings);
        self.advance(now, settings);
    }

    /// Updates the container records. Returns the deployments and templates of the containers that could not be polled.
    pub fn observe(
        &mut self,
        polls: &[EnginePoll],
        now: Nanos,
        settings: &HealthSettings,
    ) -> BTreeSet<ServerId> {
        let (mut before, mut unobserved) = (std::mem::take(&mut self.containers), BTreeSet::new());
        for poll in polls {
            // A rule reports a target that is missing, and needs to know that it was a container's name.
            let names = poll.removed.values().filter_map(|one| one.name.clone());
            for name in names.filter(|name| !settings.targets.contains(name)) {
                let id = ServerId { name, host: poll.host.clone(), ..ServerId::default() };
                self.activity.deployments.get_mut(&id).into_iter().for_each(|own| own.is_removed = true);
            }
        }
        for (poll, status) in polls.iter().flat_map(|poll| poll.statuses.iter().map(move |one| (poll, one))) {
            let one = &status.deployment;
            let record = self.containers.entry(one.id.clone());
            let record = record.or_insert_with(|| before.remove(&one.id).unwrap_or_default());
            let team = one.label(&settings.team_label).unwrap_or_default();
            record.service = Service::new(poll.id_of(one), one.template.as_deref().unwrap_or_default(), team);
            (record.engine, record.name) = (poll.engine.clone(), one.name.clone());
            let activity = self.activity.touch(&record.id(), now).map(|own| {
                (own.service, own.is_stand_in) = (record.service.clone(), one.is_stand_in());
                own.is_removed = false;
                &*own
            });
            match &one.details {
                Some(details) => {
                    record.update(status, details, poll, activity, nanos(settings.limits.crash_loop.within.0))
                }
                None => unobserved.extend([record.id(), record.service.id.clone()]),
            }
        }
        before.retain(|id, record| match polls.iter().find(|poll| poll.engine == record.engine) {
            Some(poll) if poll.has_succeeded() => {
                record.outlives_container(id, poll, self.activity.deployments.get(&record.id()), now)
            }
            Some(poll) => {
                record.note_outage(poll);
                unobserved.extend([record.id(), record.service.id.clone()]);
                true
            }
            None => false,
        });
        self.containers.append(&mut before);
        self.observe_releases(polls, now);
        unobserved
    }

    /// The ids of the containers that have just served a call. The pods of a workload share their calls, so none has.
    pub fn serving_containers(&self, polls: &[EnginePoll], now: Nanos) -> BTreeSet<String> {
        let serves = |poll: &EnginePoll, one: &Deployment| {
            let activity = self.activity.deployments.get(&poll.id_of(one));
            one.replica.is_none() && activity.is_some_and(|own| own.has_success_after(now - RECENT_SUCCESS))
        };
        let all = polls.iter().flat_map(|poll| poll.statuses.iter().map(move |one| (poll, &one.deployment)));
        all.filter(|(poll, one)| serves(poll, one)).map(|(_, one)| one.id.clone()).collect()
    }

    fn observe_releases(&mut self, polls: &[EnginePoll], now: Nanos) {
        // A stdio tool has a new container for each call.
        let all = polls.iter().flat_map(|poll| &poll.statuses);
        let all = all.filter(|one| !one.deployment.is_stand_in() && !details_of(one).serves_one_client());
        let is_server = |one: &Deployment| one.replica.as_ref().is_none_or(|own| own.revised.is_some());
        let all = all.filter(|one| !one.deployment.is_balancer() && is_server(&one.deployment));
        let mut all: Vec<_> =
            all.filter_map(|one| Some((&self.containers.get(&one.deployment.id)?.service, one))).collect();
        all.shared_sort_by_key(|(_, one)| one.deployment.created);
        for (service, status) in all.into_map() {
            let release = Release {
                deployment: status.deployment.name.clone(),
                // A further replica is no release.
                created: status
                    .deployment
                    .replica
                    .as_ref()
                    .map_or(status.deployment.created, |own| own.revised)
                    .unwrap_or(0),
                image: status.deployment.image.clone().unwrap_or_default(),
                is_probed: status.probe.is_some() || status.deployment.health.is_some(),
                has_probe_requests: matches!(
                    status.probe,
                    Some(Ok(Probe { mode: ProbeMode::Sessionless, tools: Some(_), .. }))
                ),
                ..Release::default()
            };
            self.history.observe_release(service.clone(), release, now);
        }
    }
}
