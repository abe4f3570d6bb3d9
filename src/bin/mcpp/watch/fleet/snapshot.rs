//! The data of the dashboard: a snapshot of all servers of all container engines, worst first.

pub(crate) mod calls;
pub(crate) mod feed;
pub(crate) mod live;
pub(crate) mod log_excerpt;
pub(crate) mod log_line;
pub(crate) mod scope;

use std::collections::HashMap;
use std::sync::Arc;

use super::monitors::FiringAlert;
use crate::watch::alerts::alert::{Alert, Labels};
use crate::watch::alerts::notify::{Silence, SilenceTarget};
use crate::watch::health::{
    DeploymentHealth, EnginePoll, Facts, Finding, HealthSettings, HealthState, Rule, Severity, Subject,
    disk_rules,
};
use crate::watch::polls::EngineState;
use calls::{CallChart, DISPLAY_WINDOW, SHOWN};
use feed::EngineFeed;
use log_excerpt::ExcerptRange;
use log_line::{LineKind, LogLine};
use mcpp::base::event::{Level, MINUTE, Nanos, template_of};
use mcpp::base::masking::mask_text;
use mcpp::base::sorting::{IntoMap as _, SharedSort as _};
use mcpp::containers::Deployment;
use mcpp::containers::deployment::has_several_namespaces;
use mcpp::containers::row_names::RowNames;
use mcpp::mcp::calls::counts::Service;
use mcpp::mcp::calls::deployments::RecentCalls;

/// The host of the servers whose lines arrive through a source without containers.
pub(crate) const FORWARDED: &str = "forwarded";

/// The state of an entry, worst first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum EntryState {
    Found(Severity),
    Ok,
}

impl EntryState {
    /// The word on display.
    pub(crate) fn label(self) -> &'static str {
        if let EntryState::Found(severity) = self { severity.label() } else { "ok" }
    }
}

/// Identifies an entry: the engine's index and the container's name, which is empty for the engine itself.
pub(crate) type EntryKey = (usize, String);

/// A server, the problems of a whole engine, or alerts without a listed server.
#[derive(Default)]
pub(crate) struct FleetEntry {
    /// Index of the container engine.
    pub(crate) engine: usize,
    /// The label `engine` of its alerts, if they tell several engines apart. It is empty for the default one.
    pub(crate) engine_label: Option<String>,
    /// The short name on display.
    pub(crate) name: String,
    /// The container's name, if the entry is a server.
    pub(crate) container: Option<String>,
    pub(crate) service: Service,
    /// Its Compose project. A removed server keeps the one that it had.
    pub(crate) project: Option<String>,
    /// Worst first.
    pub(crate) findings: Vec<Finding>,
    /// Most urgent first.
    pub(crate) alerts: Vec<FiringAlert>,
    /// Start of the current state.
    pub(crate) since: Option<Nanos>,
    /// The silence that covers the worst finding, or else the first alert.
    pub(crate) silence: Option<Silence>,
    /// The figures of a server that has not been removed.
    pub(crate) server: Option<ServerSummary>,
    /// The figures of a server whose container is unknown.
    pub(crate) forwarded: Option<ForwardedSummary>,
}

/// The figures that forwarded lines show.
pub(crate) struct ForwardedSummary {
    pub(crate) calls: RecentCalls,
    pub(crate) last_seen: Nanos,
}

/// The figures of one server.
pub(crate) struct ServerSummary {
    /// Its calls are those of the window on display.
    pub(crate) status: DeploymentHealth,
    /// Size of the writable layer and the log file.
    pub(crate) disk: Option<u64>,
    last_logged: Option<Nanos>,
}

impl ServerSummary {
    pub(crate) fn cpu(&self) -> Option<f64> {
        self.status.usage.as_ref()?.cpu_percent
    }

    pub(crate) fn memory(&self) -> Option<u64> {
        self.status.usage.as_ref()?.memory
    }
}

impl FleetEntry {
    fn for_server(engine: usize, name: &str, service: &Service, findings: Vec<Finding>) -> FleetEntry {
        FleetEntry {
            engine,
            name: if template_of(name).is_some() { &service.id.name } else { name }.to_owned(),
            container: Some(name.to_owned()),
            service: service.clone(),
            findings,
            ..FleetEntry::default()
        }
    }

    pub(crate) fn deployment(&self) -> Option<&Deployment> {
        Some(&self.server.as_ref()?.status.deployment)
    }

    /// The container's id.
    pub(crate) fn id(&self) -> Option<&str> {
        Some(&self.deployment()?.id)
    }

    pub(crate) fn key(&self) -> EntryKey {
        let name = match &self.container {
            Some(name) => self.service.id.with_name(name).scoped_name(),
            // No container's name has a space.
            None if self.findings.is_empty() => {
                format!("alert {}", self.alert_subject().unwrap_or(&self.name))
            }
            None => String::new(),
        };
        (self.engine, name)
    }

    pub(crate) fn state(&self) -> EntryState {
        self.findings.first().map_or(EntryState::Ok, |finding| EntryState::Found(finding.severity))
    }

    /// See [`DeploymentHealth::only_runs`].
    pub(crate) fn only_runs(&self) -> bool {
        self.server.as_ref().is_some_and(|server| server.status.only_runs())
    }

    /// The calls of the window on display.
    pub(crate) fn calls(&self) -> Option<&RecentCalls> {
        self.server
            .as_ref()
            .map(|server| &server.status.calls)
            .or(self.forwarded.as_ref().map(|own| &own.calls))
    }

    /// Whether it is a server whose log shows no calls. Those of a proxy count for its server.
    pub(crate) fn hides_calls(&self) -> bool {
        self.calls().is_some_and(|calls| calls.calls().is_none())
            && self.deployment().is_none_or(|one| one.proxy_for.is_none())
    }

    /// The id by which it is restarted or stopped, or the reason why it cannot be.
    pub(crate) fn changeable_id(&self) -> Result<&str, &'static str> {
        match self.deployment() {
            None => Err("no container engine lists it"),
            Some(one) if one.is_stand_in() => Err("it has a container per call"),
            Some(one) if one.replica.is_some() => Err("mcpp only reads a cluster; use kubectl"),
            Some(one) => Ok(&one.id),
        }
    }

    /// The state, or that of the first alert if it is worse. It decides the entry's place in the list.
    pub(crate) fn urgency(&self) -> EntryState {
        self.state().min(self.alerts.first().map_or(EntryState::Ok, |one| EntryState::Found(one.urgency())))
    }

    /// The alert that stands in for the worst finding if there is none.
    pub(crate) fn leading_alert(&self) -> Option<&Alert> {
        self.alerts.first().filter(|_| self.findings.is_empty()).map(|one| &one.alert)
    }

    /// The deployment or template of an entry that has only alerts, such as a removed container's.
    pub(crate) fn alert_subject(&self) -> Option<&str> {
        self.alerts.first().filter(|_| self.container.is_none() && self.findings.is_empty())?.subject()
    }

    /// Whether it is, or has alerts about, this deployment or template.
    fn is_about(&self, name: &str) -> bool {
        self.container.as_deref().or(self.alert_subject()) == Some(name) || self.service.id.name == name
    }

    /// Identifies the worst finding.
    fn problem(&self) -> Option<(Rule, &Subject)> {
        self.findings.first().map(|finding| (finding.rule, &finding.subject))
    }

    /// The log from a minute before the trouble. For a server that fell silent earlier, it includes the last lines.
    pub(crate) fn excerpt_range(&self, now: Nanos) -> Option<ExcerptRange> {
        let trouble = self.since.filter(|_| self.urgency() != EntryState::Ok);
        let last = self.server.as_ref()?.last_logged.unwrap_or(now);
        let since = trouble.map_or(last - DISPLAY_WINDOW, |trouble| trouble.min(last) - MINUTE);
        Some(ExcerptRange { id: self.id()?.to_owned(), since, trouble })
    }

    /// The target that silences the worst finding. Alerts about tools name the template, not the deployment.
    pub(crate) fn silence_target(&self) -> SilenceTarget {
        if let Some(alert) = self.leading_alert() {
            return self.target_for(&alert.labels);
        }
        self.target_of_finding(self.findings.first())
    }

    /// The target that silences a finding, or without one the whole server.
    pub(crate) fn target_of_finding(&self, worst: Option<&Finding>) -> SilenceTarget {
        let rule = worst.map_or("", |finding| finding.rule.alert_name());
        let is_about_service = worst.is_some_and(|finding| finding.subject == Subject::Service);
        let is_teams =
            !self.service.team.is_empty() && (is_about_service || worst.and_then(Finding::tool).is_some());
        if is_teams
            || !self.service.id.namespace.is_empty()
            || self.engine_label.is_some() && self.container.is_some()
        {
            let mut labels = self.alert_labels(worst);
            labels.retain(|name, _| {
                ["engine", "namespace", "deployment", "template", "tool"].contains(&name.as_str())
                    || is_teams && name == "team"
            });
            return SilenceTarget::Labels(labels);
        }
        match worst.and_then(Finding::tool) {
            Some(tool) => SilenceTarget::Part(
                self.service.id.name.clone(),
                if tool.is_empty() { rule } else { tool }.to_owned(),
            ),
            None if is_about_service => SilenceTarget::Part(self.service.id.name.clone(), rule.to_owned()),
            None => SilenceTarget::Name(self.container.as_deref().unwrap_or(rule).to_owned()),
        }
    }

    /// The target that silences one of its alerts.
    pub(crate) fn target_for(&self, labels: &Labels) -> SilenceTarget {
        match self.engine_label {
            Some(_) => SilenceTarget::for_alert_among_engines(labels),
            None => SilenceTarget::for_alert(labels),
        }
    }

    /// The labels of the alert that corresponds to a finding.
    pub(crate) fn alert_labels(&self, finding: Option<&Finding>) -> Labels {
        let tool = finding.and_then(Finding::tool);
        let is_about_container =
            finding.is_none_or(|finding| !matches!(finding.subject, Subject::Tool(_) | Subject::Service));
        let own = [
            ("engine", self.engine_label.as_deref()),
            ("alertname", finding.map(|finding| finding.rule.alert_name())),
            ("deployment", self.container.as_deref().filter(|_| is_about_container)),
            ("tool", tool),
        ];
        let own = own.into_iter().filter_map(|(label, value)| Some((label.to_owned(), value?.to_owned())));
        self.service.to_labels().into_iter().chain(own).into_map()
    }
}

/// A line of the live feed.
pub(crate) struct FeedLine {
    /// The container's entry, unless it has been removed.
    pub(crate) key: Option<EntryKey>,
    pub(crate) name: String,
    pub(crate) line: Arc<LogLine>,
    pub(crate) repeats: u64,
}

/// The number of servers in each state.
#[derive(Default)]
pub(crate) struct ServerCounts {
    /// Down or hung.
    pub(crate) down: u64,
    pub(crate) warning: u64,
    pub(crate) healthy: u64,
    /// See [`DeploymentHealth::only_runs`].
    pub(crate) running: u64,
    pub(crate) stopped: u64,
}

/// The data on display.
#[derive(Default)]
pub(crate) struct Fleet {
    pub(crate) settings: Arc<HealthSettings>,
    pub(crate) entries: Vec<FleetEntry>,
    /// Errors, failed calls and exits, oldest first.
    pub(crate) feed: Vec<FeedLine>,
    /// The calls of all servers.
    pub(crate) chart: CallChart,
    /// The engines' names.
    pub(crate) hosts: Vec<String>,
    /// The labels of the alerts on display.
    pub(crate) alert_labels: Vec<Labels>,
    /// The number of those that notify.
    pub(crate) alerts: usize,
    /// The number of the others.
    pub(crate) silenced_alerts: usize,
    /// The active silences.
    pub(crate) silences: Vec<Silence>,
    /// Notes about monitors whose alerts are unknown.
    pub(crate) notes: Vec<String>,
    /// Says which containers are shown, if the user has not selected them.
    pub(crate) selection_notice: Option<String>,
    /// Time of the latest container list.
    pub(crate) updated: Option<Nanos>,
    pub(crate) now: Nanos,
}

impl Fleet {
    /// Creates the snapshot that precedes all data.
    pub(crate) fn new(settings: HealthSettings) -> Fleet {
        Fleet { settings: Arc::new(HealthSettings { shown: SHOWN, ..settings }), ..Fleet::default() }
    }

    /// Starts the snapshot that follows this one. [`Fleet::finish`] completes it.
    pub(crate) fn next(&self, now: Nanos) -> Fleet {
        Fleet { now, settings: self.settings.clone(), ..Fleet::default() }
    }

    /// Adds the servers that only their forwarded lines show, as those of a further engine.
    fn add_forwarded(&mut self, health: &mut HealthState) {
        let (engine, now) = (self.hosts.len(), self.now);
        self.hosts.push(FORWARDED.to_owned());
        health.update(&[], now, &self.settings);
        let facts = Facts { now, settings: &self.settings, state: health, engines: &[] };
        for (id, own, health) in facts.logged_health().into_iter().filter(|(id, ..)| !id.name.is_empty()) {
            let service = Service::new(id.clone(), own.service.template(), &own.service.team);
            let calls = own.calls_after(now - DISPLAY_WINDOW);
            self.entries.push(FleetEntry {
                forwarded: Some(ForwardedSummary { calls, last_seen: own.last_seen }),
                ..FleetEntry::for_server(engine, &id.name, &service, health.0)
            });
        }
    }

    /// Applies an engine's poll to `health` and `feed`, and adds the engine's entries.
    pub(crate) fn add_engine(
        &mut self,
        name: Option<&str>,
        state: &EngineState,
        poll: EnginePoll,
        health: &mut HealthState,
        feed: &mut EngineFeed,
    ) {
        let (engine, host) = (self.hosts.len(), name.or(state.hostname.as_deref()).unwrap_or("engine"));
        self.hosts.push(host.to_owned());
        self.updated = self.updated.max(state.listed_at);
        let (now, engines) = (self.now, std::slice::from_ref(&poll));
        health.update(engines, now, &self.settings);
        let facts = Facts { now, settings: &self.settings, state: health, engines };
        let findings = host_findings(state, &facts);
        if !findings.is_empty() {
            self.entries.push(FleetEntry {
                engine,
                name: host.to_owned(),
                findings,
                ..FleetEntry::default()
            });
        }
        if !poll.has_succeeded() {
            return;
        }
        feed.sync(&poll.statuses);
        health.activity.deployments.values().for_each(|own| self.chart.add(own, now));
        for finding in facts.removed_servers() {
            let Subject::Deployment(name) = &finding.subject else { continue };
            let entry = FleetEntry::for_server(engine, name, &finding.service, vec![finding.clone()]);
            // Keys must be unique.
            let is_listed = poll.statuses.iter().any(|one| one.deployment.name == *name);
            if !is_listed && self.entries.iter().all(|other| other.key() != entry.key()) {
                self.entries.push(entry);
            }
        }
        let assessed = Vec::from_iter(facts.health().into_iter().map(|(one, health)| {
            let entry =
                FleetEntry::for_server(engine, &one.record.name, &one.record.service, health.0.clone());
            let workload = one.replica().map(|_| one.to_row_status());
            (
                workload,
                entry,
                health,
                one.recent_restarts(),
                one.counts_after((now - DISPLAY_WINDOW).max(one.inherited_failures_until().unwrap_or(0))),
                one.log_bytes(),
            )
        }));
        // The statuses of containers are moved, because copying them would be the largest cost of a snapshot.
        let (mut keys, mut statuses) = (HashMap::new(), poll.statuses.into_iter());
        for (workload, entry, health, recent_restarts, calls, log_bytes) in assessed {
            let Some(status) = workload.or_else(|| statuses.next()) else { continue };
            let (one, machine) = (&status.deployment, poll.machine);
            let id = entry.service.id.with_name(&one.name);
            keys.insert(one.id.clone(), entry.key());
            let since = one.running_since();
            let server = ServerSummary {
                disk: one.written.into_iter().chain(log_bytes).reduce(u64::saturating_add),
                last_logged: feed.containers.get(&one.id).and_then(|own| own.last_logged),
                status: DeploymentHealth {
                    id,
                    team: entry.service.team.clone(),
                    status,
                    machine,
                    health,
                    recent_restarts,
                    calls,
                    pods: Vec::new(),
                },
            };
            self.entries.push(FleetEntry { since, server: Some(server), ..entry });
        }
        self.add_feed(feed, &keys);
    }

    /// Adds an engine's problem lines. `keys` has the listed containers by id.
    fn add_feed(&mut self, feed: &EngineFeed, keys: &HashMap<String, EntryKey>) {
        for (id, own) in &feed.containers {
            let key = keys.get(id);
            // The clean exits of short-lived containers would fill the feed.
            let is_listed = key.is_some() && !own.is_stand_in;
            let problems = own.problems.iter().filter(|(line, _)| is_listed || !is_clean_exit(line));
            self.feed.extend(problems.map(|(line, repeats)| FeedLine {
                key: key.cloned(),
                name: own.service.clone(),
                line: line.clone(),
                repeats: *repeats,
            }));
        }
    }

    /// Adds an alert to the entries whose findings it repeats, or else to the servers that it names; of a template, to
    /// the active ones if there are any. Otherwise the alert gets a row of its own, unless it is about a server that the
    /// user has not selected, or on another engine.
    pub(crate) fn add_alert(&mut self, firing: FiringAlert, is_selected: bool) {
        let is_concerned = |engine| {
            firing.concerns_backend(
                self.entries.iter().filter(|one| one.engine == engine).filter_map(FleetEntry::deployment),
            )
        };
        let concerned: Vec<bool> = (0..self.hosts.len()).map(is_concerned).collect();
        let rank = |entry: &FleetEntry| {
            concerned.get(entry.engine).filter(|is_concerned| {
                (**is_concerned || entry.forwarded.is_some()) && firing.fits_namespace(&entry.service.id)
            })?;
            let is_repeated = entry.findings.iter().any(|finding| firing.repeats(finding));
            let is_named = match firing.alert.label("deployment") {
                Some(name) => entry.container.as_deref() == Some(name),
                None => firing.subject() == Some(&entry.service.id.name),
            };
            let is_active = entry.deployment().is_some_and(|one| one.state.is_active());
            let is_newer = entry.deployment().is_some_and(|one| firing.predates(one));
            (is_repeated || is_named && !is_newer).then_some((is_repeated, is_active))
        };
        let name = firing.subject().unwrap_or(firing.alert.name());
        let is_own_row =
            |entry: &FleetEntry| entry.server.is_none() && entry.findings.is_empty() && entry.name == name;
        let best = self.entries.iter().filter_map(rank).max();
        let is_elsewhere = firing.containers.is_some() && !concerned.contains(&true);
        if best.is_none() && (!is_selected || is_elsewhere) && firing.subject().is_some() {
            return;
        }
        if best.is_none() && !self.entries.iter().any(is_own_row) {
            let service = Service::new("", "", firing.alert.label("team").unwrap_or_default());
            self.entries.push(FleetEntry { name: name.to_owned(), service, ..FleetEntry::default() });
        }
        for entry in &mut self.entries {
            let is_shown_here = if best.is_some() { rank(entry) == best } else { is_own_row(entry) };
            entry.alerts.extend(is_shown_here.then(|| firing.clone()));
        }
        self.alert_labels.push(firing.alert.labels);
    }

    /// Dates, names and sorts the entries. A problem that continues from `previous` keeps its start.
    pub(crate) fn finish(&mut self, previous: &Fleet, silences: &[Silence]) {
        let before: HashMap<EntryKey, &FleetEntry> =
            previous.entries.iter().map(|one| (one.key(), one)).collect();
        for entry in &mut self.entries {
            if let Some(finding) = entry.findings.first() {
                let same = before
                    .get(&entry.key())
                    .filter(|old| (old.id(), old.problem()) == (entry.id(), entry.problem()));
                // A monitor may have watched for longer.
                let alerts = entry.alerts.iter().filter(|one| one.repeats(finding));
                let since =
                    alerts.map(|one| one.alert.starts_at).chain(finding.since).min().unwrap_or(self.now);
                entry.since = Some(same.and_then(|old| old.since).map_or(since, |old| old.min(since)));
            }
            entry.project = match (entry.deployment(), entry.container.as_deref().or(entry.alert_subject())) {
                (Some(one), _) => one.project.clone(),
                (None, Some(name)) => {
                    previous.entries.iter().find(|old| old.is_about(name)).and_then(|old| old.project.clone())
                }
                (None, None) => None,
            };
            if entry.deployment().is_none() && entry.project.is_some() {
                let subject = entry.container.as_deref().or(entry.alert_subject());
                let old = previous
                    .entries
                    .iter()
                    .find(|old| old.container.as_deref().or(old.alert_subject()) == subject);
                if let Some(name) = old.and_then(|old| old.name.split('@').next()) {
                    entry.name = name.to_owned();
                }
            }
            entry.since = entry.leading_alert().map(|alert| alert.starts_at).or(entry.since);
            let silence = |labels: &Labels| silences.iter().find(|silence| silence.mutes(labels, self.now));
            let labels = entry
                .leading_alert()
                .map_or_else(|| entry.alert_labels(entry.findings.first()), |alert| alert.labels.clone());
            entry.silence = silence(&labels).cloned();
            entry.alerts.iter_mut().for_each(|one| one.is_silenced = silence(&one.alert.labels).is_some());
        }
        let is_silenced = |labels: &&Labels| silences.iter().any(|silence| silence.mutes(labels, self.now));
        self.silenced_alerts = self.alert_labels.iter().filter(is_silenced).count();
        self.alerts = self.alert_labels.len() - self.silenced_alerts;
        self.silences = silences.to_vec();
        self.disambiguate_names();
        self.entries.shared_sort_by_key(|one| (one.urgency(), one.state(), one.name.clone(), one.key()));
        let names: HashMap<EntryKey, &String> =
            self.entries.iter().map(|one| (one.key(), &one.name)).collect();
        for line in &mut self.feed {
            if let Some(name) = line.key.as_ref().and_then(|key| names.get(key)) {
                line.name.clone_from(name);
            }
        }
        self.feed.shared_sort_by_key(|one| one.line.time);
    }

    /// Names Compose's containers by their services, and adds the namespaces if there are several. Extends equal names with
    /// the end of the generated name, or else with the host.
    fn disambiguate_names(&mut self) {
        let names = RowNames::new(self.entries.iter().filter_map(FleetEntry::deployment));
        for entry in &mut self.entries {
            if let Some(service) = entry.deployment().and_then(|one| names.service(one)) {
                entry.name = service.to_owned();
            }
        }

        if has_several_namespaces(self.entries.iter().filter_map(FleetEntry::deployment)) {
            self.entries
                .iter_mut()
                .for_each(|entry| entry.name = entry.service.id.with_name(&entry.name).scoped_name());
        }
        let mut uses: HashMap<String, usize> = HashMap::new();
        self.entries.iter().for_each(|entry| *uses.entry(entry.name.clone()).or_default() += 1);
        for entry in self.entries.iter_mut().filter(|entry| uses[&entry.name] > 1) {
            let (_, full) = entry.key();
            if template_of(&full).is_some() {
                entry.name += &format!("-{}", &full[full.len() - 4..]);
            } else if self.hosts.len() > 1 {
                entry.name += &format!("@{}", self.hosts[entry.engine]);
            }
        }
    }

    /// The container's full name, with its host if there are several.
    pub(crate) fn full_name(&self, entry: &FleetEntry) -> String {
        match &entry.container {
            Some(name) if self.hosts.len() > 1 => format!("{name}@{}", self.hosts[entry.engine]),
            Some(_) => entry.key().1,
            None => entry.name.clone(),
        }
    }

    pub(crate) fn count_servers(&self) -> ServerCounts {
        let mut counts = ServerCounts::default();
        for entry in self.entries.iter().filter(|entry| entry.container.is_some()) {
            match entry.state() {
                EntryState::Found(Severity::Lost | Severity::Down | Severity::Hung) => counts.down += 1,
                EntryState::Found(Severity::Failing | Severity::Warning) => counts.warning += 1,
                EntryState::Ok if entry.forwarded.is_some() => {}
                EntryState::Ok if entry.only_runs() => counts.running += 1,
                EntryState::Ok => counts.healthy += 1,
                EntryState::Found(Severity::Halted | Severity::Idle) => counts.stopped += 1,
            }
        }
        counts
    }

    /// The servers that have not been removed.
    pub(crate) fn servers(&self) -> impl Iterator<Item = (&FleetEntry, &ServerSummary)> {
        self.entries.iter().filter_map(|entry| Some((entry, entry.server.as_ref()?)))
    }
}

fn is_clean_exit(line: &LogLine) -> bool {
    line.kind == LineKind::Lifecycle && line.level == Some(Level::Info)
}

/// The findings that change no deployment's health, worst first: an outage, full disks and large logs.
fn host_findings(state: &EngineState, facts: &Facts<'_>) -> Vec<Finding> {
    if let Some(why) = state.outage.as_deref().map(mask_text) {
        let why = match state.containers.len() {
            0 => format!("engine unreachable: {why}"),
            hidden => format!("engine unreachable, {hidden} not shown: {why}"),
        };
        return vec![Finding::new(Rule::Blind, Severity::Lost, &Service::default(), Subject::Engine, why)];
    }
    let mut all = disk_rules::log_disk(facts);
    all.retain(|finding| !finding.is_marginal);
    for finding in &mut all {
        if let Subject::Deployment(name) = &finding.subject {
            finding.why = format!("{name}: {}", finding.why);
        }
    }
    all.shared_sort_by_key(|finding| finding.severity);
    all
}
