//! The snapshot's entries as rows of the page, and their keys.

use std::sync::Arc;

use hyper::StatusCode;
use serde_json::value::{RawValue, to_raw_value};

use super::problem::Problem;
use super::protocol::{ActiveSilence, AlertState, FleetCounts, FleetSummary, Reason, Row, Tone};
use crate::analyze::report::Timestamp;
use crate::watch::alerts::alert::Labels;
use crate::watch::alerts::notify::{Silence, SilenceTarget};
use crate::watch::fleet::monitors::FiringAlert;
use crate::watch::fleet::snapshot::live::LiveFleet;
use crate::watch::fleet::snapshot::{EntryState, FORWARDED, Fleet, FleetEntry, ServerCounts};
use crate::watch::health::Severity;
use crate::watch::health::status_text;
use mcpp::base::event::Nanos;
use mcpp::base::masking::mask_text;
use mcpp::base::text::human::{self, UNKNOWN};

/// A snapshot, encoded once for all streams.
#[derive(Clone, Default)]
pub(super) struct RowSet {
    pub(super) now: Nanos,
    /// Keys and rows, worst first.
    pub(super) rows: Arc<[(String, Box<RawValue>)]>,
    /// `None` before the first snapshot.
    pub(super) summary: Option<FleetSummary>,
}

impl RowSet {
    pub(super) fn new(live: &LiveFleet) -> RowSet {
        let fleet = &live.fleet;
        let encode =
            |entry| (key(live, entry), to_raw_value(&to_row(live, entry)).expect("all map keys are text"));
        let count = |is_counted: fn(&FleetEntry) -> bool| {
            fleet.entries.iter().filter(|entry| is_counted(entry)).count()
        };
        let ServerCounts { down, warning, healthy, running, stopped } = fleet.count_servers();
        let counts = FleetCounts {
            down,
            warning,
            ok: healthy + running,
            running,
            stopped,
            alerts: fleet.alerts,
            silenced_alerts: fleet.silenced_alerts,
            forwarded: count(|entry| entry.forwarded.is_some() && entry.findings.is_empty()),
            lost_hosts: count(|entry| {
                entry.container.is_none() && entry.state() == EntryState::Found(Severity::Lost)
            }),
            calls_unknown: count(|entry| {
                entry.hides_calls() && entry.deployment().is_none_or(|one| one.state.is_active())
            }),
        };
        let is_loading = live.engines.iter().any(|engine| engine.watch.state().began.is_none());
        let utc_offset = chrono::Local::now().offset().local_minus_utc() / 60;
        RowSet {
            now: fleet.now,
            rows: fleet.entries.iter().map(encode).collect(),
            summary: Some(FleetSummary {
                is_loading,
                counts,
                silences: fleet.silences.iter().map(to_active_silence).collect(),
                notes: fleet.notes.clone(),
                selection_notice: fleet.selection_notice.clone(),
                utc_offset,
            }),
        }
    }
}

fn to_active_silence(Silence { target, ends_at, comment }: &Silence) -> ActiveSilence {
    ActiveSilence {
        target: target.to_string(),
        until: Timestamp(*ends_at),
        comment: comment.as_deref().map(mask_text),
    }
}

/// The part of an engine's keys after `@`, if they have one.
fn key_host(live: &LiveFleet, engine: usize) -> Option<&str> {
    match live.scope.engines.get(engine) {
        Some(engine) => engine.name.as_deref(),
        None => (engine > 0).then_some(FORWARDED),
    }
}

/// Identifies a row in URLs, as the labels of its alerts do.
pub(super) fn key(live: &LiveFleet, entry: &FleetEntry) -> String {
    // No container's name has a space.
    let name = Some(entry.key().1).filter(|name| !name.is_empty()).unwrap_or_else(|| "the engine".to_owned());
    key_host(live, entry.engine).map_or_else(|| name.clone(), |host| format!("{name}@{host}"))
}

/// A key, and the rows that it names.
pub(super) struct KeyMatch<'a> {
    /// The key without its host.
    pub(super) name: String,
    pub(super) engine: Option<usize>,
    /// As with the targets of commands, a deployment's name takes precedence over a template's.
    pub(super) is_deployment: bool,
    /// Worst first.
    pub(super) entries: Vec<&'a FleetEntry>,
}

/// Whether `wanted` is a name, alone or with its namespace.
pub(super) fn is_named(wanted: &str, namespace: &str, name: Option<&str>) -> bool {
    let within = wanted.strip_prefix(namespace).and_then(|rest| rest.strip_prefix('/'));
    name.is_some_and(|name| name == wanted || Some(name) == within)
}

/// Finds the rows of a key, whose host and namespace are optional.
pub(super) fn look_up<'a>(live: &'a LiveFleet, wanted: &str) -> KeyMatch<'a> {
    let on = |engine| Some((wanted.strip_suffix(key_host(live, engine)?)?.strip_suffix('@')?, Some(engine)));
    let (name, engine) = (0..live.fleet.hosts.len()).find_map(on).unwrap_or((wanted, None));
    if let Ok(entry) = find_exact(live, wanted) {
        // An alert's row belongs to no engine, and may be about a template.
        let subject = entry.alert_subject();
        return KeyMatch {
            name: subject.unwrap_or(name).to_owned(),
            engine: subject.is_none().then_some(entry.engine),
            is_deployment: subject.is_none(),
            entries: vec![entry],
        };
    }
    let named = |name_of: fn(&FleetEntry) -> Option<&str>| {
        let of_engine =
            live.fleet.entries.iter().filter(|entry| engine.is_none_or(|engine| entry.engine == engine));
        Vec::from_iter(of_engine.filter(|entry| is_named(name, &entry.service.id.namespace, name_of(entry))))
    };
    let deployments = named(|entry| entry.container.as_deref());
    let is_deployment = !deployments.is_empty();
    let entries = if is_deployment {
        deployments
    } else {
        named(|entry| entry.service.is_template.then_some(&entry.service.id.name))
    };
    KeyMatch { name: name.to_owned(), engine, is_deployment, entries }
}

/// The worst row of a key.
pub(super) fn find<'a>(live: &'a LiveFleet, wanted: &str) -> Result<&'a FleetEntry, Problem> {
    look_up(live, wanted).entries.first().copied().ok_or_else(not_listed)
}

/// The row with exactly this key. A change must not reach a namesake.
pub(super) fn find_exact<'a>(live: &'a LiveFleet, wanted: &str) -> Result<&'a FleetEntry, Problem> {
    live.fleet.entries.iter().find(|entry| key(live, entry) == wanted).ok_or_else(not_listed)
}

fn not_listed() -> Problem {
    Problem::new(StatusCode::NOT_FOUND, "no listed server has this name")
        .with_help("it was removed, is not selected, or its engine is unreachable")
}

fn tone(state: EntryState) -> Tone {
    match state {
        EntryState::Found(Severity::Lost | Severity::Down | Severity::Hung) => Tone::Down,
        EntryState::Found(Severity::Failing | Severity::Warning) => Tone::Warning,
        EntryState::Found(Severity::Halted | Severity::Idle) => Tone::Idle,
        EntryState::Ok => Tone::Ok,
    }
}

/// The target of a row that is written like this. The row's worst problem may have changed since the page has shown it.
pub(super) fn find_target(fleet: &Fleet, entry: &FleetEntry, written: &str) -> Option<SilenceTarget> {
    let of_findings =
        entry.findings.iter().map(Some).chain([None]).map(|finding| entry.target_of_finding(finding));
    let of_reasons = reasons(fleet, entry).into_iter().map(|(_, target)| target);
    of_findings.chain(of_reasons).find(|target| target.to_string() == written)
}

/// The findings, then the other alerts, each with the target of a new silence.
fn reasons(fleet: &Fleet, entry: &FleetEntry) -> Vec<(Reason, SilenceTarget)> {
    let reason = |state, severity, text: &str, cause: &str, alert: Option<&FiringAlert>, labels: &Labels| {
        let target = entry.target_for(labels);
        let active = fleet.silences.iter().find(|silence| silence.mutes(labels, fleet.now));
        let reason = Reason {
            state,
            tone: tone(EntryState::Found(severity)),
            text: text.to_owned(),
            cause: (!cause.is_empty()).then(|| cause.to_owned()),
            alert: alert.map(|one| if one.is_silenced { AlertState::Silenced } else { AlertState::Firing }),
            silenced_until: active.map(|silence| Timestamp(silence.ends_at)),
            silence_target: active.map_or(&target, |silence| &silence.target).to_string(),
        };
        (reason, target)
    };

    let mut all = Vec::new();
    let mut others = Vec::from_iter(&entry.alerts);
    for finding in &entry.findings {
        // Of several alerts about one finding, the reader must see the one that still notifies.
        let alert = entry.alerts.iter().filter(|one| one.repeats(finding)).min_by_key(|one| one.is_silenced);
        let labels = alert.map_or_else(|| entry.alert_labels(Some(finding)), |one| one.alert.labels.clone());
        all.push(reason(
            finding.severity.label(),
            finding.severity,
            &finding.why,
            &finding.cause,
            alert,
            &labels,
        ));
        others.retain(|one| !one.repeats(finding));
    }
    for one in others {
        let cause = one.alert.annotation("description").unwrap_or_default();
        all.push(reason("ALERT", one.urgency(), &one.text, cause, Some(one), &one.alert.labels));
    }
    all
}

pub(super) fn to_row(live: &LiveFleet, entry: &FleetEntry) -> Row {
    let (fleet, server) = (&live.fleet, entry.server.as_ref());
    let (state, tone) = match entry.state() {
        _ if entry.leading_alert().is_some() => ("ALERT", tone(entry.urgency())),
        EntryState::Ok if entry.forwarded.is_some() => (UNKNOWN, Tone::Idle),
        EntryState::Ok if entry.only_runs() => ("up", Tone::Idle),
        state => (state.label(), tone(state)),
    };
    let age = entry.forwarded.as_ref().map(|own| human::time_span((fleet.now - own.last_seen).max(0)));
    Row {
        key: key(live, entry),
        name: entry.name.clone(),
        state,
        tone,
        is_server: entry.container.is_some(),
        has_log: entry.container.is_some() || entry.alert_subject().is_some(),
        container: entry.id().map(str::to_owned),
        template: entry.service.is_template.then(|| entry.service.id.name.clone()),
        project: entry.project.clone(),
        team: Some(&entry.service.team).filter(|team| !team.is_empty()).cloned(),
        host: fleet
            .hosts
            .get(entry.engine)
            .filter(|_| entry.container.is_some() || !entry.findings.is_empty())
            .cloned(),
        since: entry.since.map(Timestamp),
        reasons: reasons(fleet, entry).into_iter().map(|(reason, _)| reason).collect(),
        remark: match age {
            Some(age) => Some(format!("last line {age} ago")),
            None if entry.alert_subject().is_some() && entry.project.is_some() => {
                Some("its container was removed".to_owned())
            }
            None => server.and_then(|server| status_text::group(&server.status)),
        },
        cpu: server.and_then(|server| server.cpu()).map(human::percent),
        memory: server.and_then(|server| server.memory()).map(human::bytes),
        calls: entry.calls().and_then(|calls| calls.calls()),
        failures: entry.calls().and_then(|calls| calls.failures()),
        silenced_until: entry.silence.as_ref().map(|silence| Timestamp(silence.ends_at)),
        silence_target: entry
            .silence
            .as_ref()
            .map_or_else(|| entry.silence_target(), |silence| silence.target.clone())
            .to_string(),
        is_running: entry.deployment().is_some_and(|one| one.state.is_active()),
        can_restart: entry.changeable_id().is_ok(),
    }
}
