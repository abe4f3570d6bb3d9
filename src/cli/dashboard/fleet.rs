//! A snapshot of all servers of all container engines, worst first.

use std::collections::HashMap;
use std::sync::Arc;

use super::activity::{ActivityReader, CallChart, DISPLAY_WINDOW, EngineActivity, service_of};
use super::findings::{Finding, ServerFacts, Severity, full_disk};
use super::log_excerpt::ExcerptRange;
use super::log_line::{LineKind, LogLine};
use super::monitors::FiringAlert;
use super::tool_stats::{CallCounts, MINUTE};
use crate::alerts::alert::{Alert, Labels};
use crate::alerts::config::AlertsConfig;
use crate::alerts::notify::{Silence, SilenceTarget};
use crate::event::{Level, Nanos, template_of};
use crate::fleet::watch::{EngineState, EngineWatch, WatchedContainer};
use crate::platform::discovery::EngineChoice;
use crate::platform::resource_usage::Machine;
use crate::platform::{Client, Deployment};
use crate::stages::redact::mask_text;

/// The background readers of one container engine.
pub(super) struct EngineFeeds {
    /// Its name, if it is one of several.
    pub(super) name: Option<String>,
    pub(super) choice: EngineChoice,
    pub(super) watch: EngineWatch,
    pub(super) activity: ActivityReader,
}

/// Identifies an entry: the engine's index and the container's name, which is empty for the engine itself.
pub(super) type EntryKey = (usize, String);

/// A server, a problem of a whole engine, or alerts without a listed server.
#[derive(Default)]
pub(super) struct FleetEntry {
    /// Index of the container engine.
    pub(super) engine: usize,
    /// The short name on display.
    pub(super) name: String,
    pub(super) team: String,
    /// Worst first.
    pub(super) findings: Vec<Finding>,
    /// Most urgent first.
    pub(super) alerts: Vec<FiringAlert>,
    /// Start of the current state.
    pub(super) since: Option<Nanos>,
    /// The silence that covers the worst finding, or else the first alert.
    pub(super) silence: Option<Silence>,
    pub(super) server: Option<ServerSummary>,
}

/// The figures of one server.
pub(super) struct ServerSummary {
    pub(super) container: WatchedContainer,
    pub(super) machine: Machine,
    pub(super) counts: CallCounts,
    pub(super) shows_calls: bool,
    /// Size of the writable layer and the log file.
    pub(super) disk: Option<u64>,
    last_logged: Option<Nanos>,
}

impl ServerSummary {
    pub(super) fn memory(&self) -> Option<u64> {
        self.container.run.usage.as_ref()?.memory
    }
}

impl FleetEntry {
    pub(super) fn deployment(&self) -> Option<&Deployment> {
        Some(&self.server.as_ref()?.container.deployment)
    }

    /// The container's id.
    pub(super) fn id(&self) -> Option<&str> {
        Some(&self.deployment()?.id)
    }

    pub(super) fn key(&self) -> EntryKey {
        let name = match self.deployment() {
            Some(one) => one.name.clone(),
            // No container's name has a space.
            None if self.findings.is_empty() => format!("alert {}", self.name),
            None => String::new(),
        };
        (self.engine, name)
    }

    pub(super) fn severity(&self) -> Severity {
        self.findings.first().map_or(Severity::Ok, |finding| finding.severity)
    }

    /// The severity, or that of the first alert if it is worse. It decides the entry's place in the list.
    pub(super) fn urgency(&self) -> Severity {
        self.severity().min(self.alerts.first().map_or(Severity::Ok, FiringAlert::urgency))
    }

    /// The alert that stands in for the worst finding if there is none.
    pub(super) fn leading_alert(&self) -> Option<&Alert> {
        self.alerts.first().filter(|_| self.findings.is_empty()).map(|one| &one.alert)
    }

    fn rule(&self) -> Option<&'static str> {
        Some(self.findings.first()?.rule)
    }

    fn tool(&self) -> Option<&str> {
        self.findings.first()?.tool.as_deref()
    }

    /// The log from a minute before the trouble. For a server that fell silent earlier, it includes the last lines.
    pub(super) fn excerpt_range(&self, now: Nanos) -> Option<ExcerptRange> {
        let trouble = self.since.filter(|_| self.urgency() != Severity::Ok);
        let last = self.server.as_ref()?.last_logged.unwrap_or(now);
        let since = trouble.map_or(last - DISPLAY_WINDOW, |trouble| trouble.min(last) - MINUTE);
        Some(ExcerptRange { id: self.id()?.to_owned(), since, trouble })
    }

    /// The target that silences the worst finding. Alerts about tools name the template, not the deployment.
    pub(super) fn silence_target(&self) -> SilenceTarget {
        if let Some(alert) = self.leading_alert() {
            return SilenceTarget::for_alert(&alert.labels);
        }
        let rule = self.rule().unwrap_or_default();
        match (self.deployment(), self.tool()) {
            (Some(one), Some(tool)) => SilenceTarget::Part(
                service_of(one).to_owned(),
                if tool.is_empty() { rule } else { tool }.to_owned(),
            ),
            (Some(one), None) => SilenceTarget::Name(one.name.clone()),
            (None, _) => SilenceTarget::Name(rule.to_owned()),
        }
    }

    /// The labels of the alert that corresponds to the worst finding.
    fn alert_labels(&self) -> Labels {
        let template = self.deployment().and_then(|one| one.template.as_deref());
        let name =
            self.deployment().filter(|_| template.is_none() || self.tool().is_none()).map(|one| &*one.name);
        let all = [
            ("alertname", self.rule()),
            ("deployment", name),
            ("template", template),
            ("tool", self.tool()),
            ("team", Some(&*self.team)),
        ];
        all.into_iter().filter_map(|(label, value)| Some((label.to_owned(), value?.to_owned()))).collect()
    }
}

/// A line of the live feed.
pub(super) struct FeedLine {
    /// The container's entry, unless it has been removed.
    pub(super) key: Option<EntryKey>,
    pub(super) name: String,
    pub(super) line: Arc<LogLine>,
    pub(super) repeats: u64,
}

/// The data on display.
#[derive(Default)]
pub(super) struct Fleet {
    /// The thresholds, and the label of teams.
    pub(super) config: Arc<AlertsConfig>,
    pub(super) entries: Vec<FleetEntry>,
    /// Errors, failed calls and exits, oldest first.
    pub(super) feed: Vec<FeedLine>,
    /// The calls of all servers.
    pub(super) chart: CallChart,
    /// The engines' names.
    pub(super) hosts: Vec<String>,
    /// The number of alerts on display.
    pub(super) alerts: usize,
    /// Notes about monitors whose alerts are unknown.
    pub(super) notes: Vec<String>,
    /// Time of the latest container list.
    pub(super) updated: Option<Nanos>,
    pub(super) now: Nanos,
}

impl Fleet {
    /// Starts the snapshot that follows this one. [`Fleet::finish`] completes it.
    pub(super) fn next(&self, engines: &[EngineFeeds], now: Nanos) -> Fleet {
        let mut next = Fleet { now, config: self.config.clone(), ..Fleet::default() };
        for engine in engines {
            next.add_engine(engine.name.as_deref(), &engine.watch.state(), &mut engine.activity.lock());
        }
        next
    }

    pub(super) fn add_engine(
        &mut self,
        name: Option<&str>,
        state: &EngineState,
        activity: &mut EngineActivity,
    ) {
        let (engine, host) = (self.hosts.len(), name.or(state.hostname.as_deref()).unwrap_or("engine"));
        self.hosts.push(host.to_owned());
        self.updated = self.updated.max(state.listed_at);
        if let Some(finding) = engine_finding(state) {
            self.entries.push(FleetEntry {
                engine,
                name: host.to_owned(),
                findings: vec![finding],
                ..FleetEntry::default()
            });
        }
        if state.outage.is_some() || state.listed_at.is_none() {
            return;
        }
        activity.sync(&state.containers);
        for (id, own) in &activity.containers {
            let entry = state.containers.get(id).map(|container| {
                let facts = ServerFacts {
                    container,
                    config: &self.config,
                    activity: own,
                    engine: activity,
                    product: state.client.as_ref().map(Client::product),
                    log_bytes: state.log_bytes.get(id).copied(),
                    now: self.now.saturating_add(state.clock_offset),
                };
                FleetEntry { engine, ..to_entry(&facts, state.machine) }
            });
            own.add_to_chart(&mut self.chart, self.now);
            // A stdio server has a container per call, whose clean exits would fill the feed.
            for (line, repeats) in
                own.problems.iter().filter(|(line, _)| entry.is_some() || !is_clean_exit(line))
            {
                let key = entry.as_ref().map(FleetEntry::key);
                self.feed.push(FeedLine {
                    key,
                    name: own.service.clone(),
                    line: line.clone(),
                    repeats: *repeats,
                });
            }
            self.entries.extend(entry);
        }
    }

    /// Adds an alert to the servers that it names; of a template, to the active ones if there are any. Otherwise the
    /// alert gets a row of its own, unless it is about a server that the user has not selected.
    pub(super) fn add_alert(&mut self, firing: FiringAlert, is_selected: bool) {
        let is_named = |one: &Deployment| match firing.alert.label("deployment") {
            Some(name) => one.name == name,
            None => firing.subject() == Some(service_of(one)),
        };
        let activity =
            |entry: &FleetEntry| Some(entry.deployment().filter(|one| is_named(one))?.state.is_active());
        let name = firing.subject().unwrap_or(firing.alert.name());
        let is_own_row =
            |entry: &FleetEntry| entry.server.is_none() && entry.findings.is_empty() && entry.name == name;
        let best = self.entries.iter().filter_map(activity).max();
        if best.is_none() && !is_selected && firing.subject().is_some() {
            return;
        }
        if best.is_none() && !self.entries.iter().any(is_own_row) {
            let team = firing.alert.label("team").unwrap_or_default().to_owned();
            self.entries.push(FleetEntry { name: name.to_owned(), team, ..FleetEntry::default() });
        }
        for entry in &mut self.entries {
            let is_shown_here = if best.is_some() { activity(entry) == best } else { is_own_row(entry) };
            entry.alerts.extend(is_shown_here.then(|| firing.clone()));
        }
        self.alerts += 1;
    }

    /// Masks, dates, names and sorts the entries. A problem that continues from `previous` keeps its start.
    pub(super) fn finish(&mut self, previous: &Fleet, silences: &[Silence]) {
        let before: HashMap<EntryKey, &FleetEntry> =
            previous.entries.iter().map(|one| (one.key(), one)).collect();
        for entry in &mut self.entries {
            // Reasons quote the container engine, such as the output of a health check.
            entry.findings.iter_mut().for_each(|finding| finding.why = mask_text(&finding.why));
            if let Some(finding) = entry.findings.first() {
                let same = before.get(&entry.key()).filter(|old| {
                    (old.id(), old.rule(), old.tool()) == (entry.id(), entry.rule(), entry.tool())
                });
                let since = finding.since.unwrap_or(self.now);
                entry.since = Some(same.and_then(|old| old.since).map_or(since, |old| old.min(since)));
            }
            entry.since = entry.leading_alert().map(|alert| alert.starts_at).or(entry.since);
            let silence = |labels: &Labels| silences.iter().find(|silence| silence.mutes(labels, self.now));
            let labels =
                entry.leading_alert().map_or_else(|| entry.alert_labels(), |alert| alert.labels.clone());
            entry.silence = silence(&labels).cloned();
            entry.alerts.iter_mut().for_each(|one| one.is_silenced = silence(&one.alert.labels).is_some());
        }
        self.disambiguate_names();
        self.entries.sort_by_cached_key(|one| {
            (one.urgency(), one.severity(), one.rule() != Some("tool_failing"), one.name.clone(), one.key())
        });
        let names: HashMap<EntryKey, &String> =
            self.entries.iter().map(|one| (one.key(), &one.name)).collect();
        for line in &mut self.feed {
            if let Some(name) = line.key.as_ref().and_then(|key| names.get(key)) {
                line.name.clone_from(name);
            }
        }
        self.feed.sort_by_key(|one| one.line.time);
    }

    /// Extends equal names with the end of the generated name, or else with the host.
    fn disambiguate_names(&mut self) {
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
    pub(super) fn full_name(&self, entry: &FleetEntry) -> String {
        match entry.deployment() {
            Some(one) if self.hosts.len() > 1 => format!("{}@{}", one.name, self.hosts[entry.engine]),
            Some(one) => one.name.clone(),
            None => entry.name.clone(),
        }
    }

    pub(super) fn servers(&self) -> impl Iterator<Item = (&FleetEntry, &ServerSummary)> {
        self.entries.iter().filter_map(|entry| Some((entry, entry.server.as_ref()?)))
    }
}

fn is_clean_exit(line: &LogLine) -> bool {
    line.kind == LineKind::Lifecycle && line.level == Some(Level::Info)
}

fn to_entry(facts: &ServerFacts<'_>, machine: Machine) -> FleetEntry {
    let one = &facts.container.deployment;
    let server = ServerSummary {
        container: facts.container.clone(),
        machine,
        counts: facts.activity.counts(facts.now),
        shows_calls: facts.activity.shows_calls,
        disk: facts.container.written.into_iter().chain(facts.log_bytes).reduce(u64::saturating_add),
        last_logged: facts.activity.last_line.as_ref().map(|line| line.time),
    };
    FleetEntry {
        name: if template_of(&one.name).is_some() { service_of(one) } else { &one.name }.to_owned(),
        team: one.label(&facts.config.team_label).unwrap_or_default().to_owned(),
        findings: facts.findings(),
        since: one.running_since(),
        server: Some(server),
        ..FleetEntry::default()
    }
}

fn engine_finding(state: &EngineState) -> Option<Finding> {
    if let Some(why) = &state.outage {
        let why = match state.containers.len() {
            0 => format!("engine unreachable: {why}"),
            hidden => format!("engine unreachable, {hidden} not shown: {why}"),
        };
        return Some(Finding::new(Severity::Lost, "mcpp_blind", None, why));
    }
    full_disk(state.disks.values().copied().reduce(f64::max)?)
}
