//! The alerts of the monitors that share a view's data directory.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;

use crate::watch::alerts::alert::{Alert, TOOLS, fold_incidents};
use crate::watch::alerts::status::read_all;
use crate::watch::health::containers::EndedRun;
use crate::watch::health::{DeploymentHealth, Finding, Rule, Severity, Subject};
use mcpp::base::event::{MINUTE, Nanos, ServerId, is_container_id};
use mcpp::base::sorting::{IntoMap as _, SharedSort as _};
use mcpp::base::text::human::time_span;
use mcpp::containers::deployment::{ContainerState, Deployment};
use mcpp::mcp::calls::counts::Service;

/// A monitor evaluates at least once a minute. One that has not for this long is suspended or stuck.
const MAX_AGE: Nanos = 5 * MINUTE;

/// Alerts that change no deployment's health.
const NO_HEALTH: [&str; 4] = ["silent", "coverage_lost", "log_disk", "mcpp_blind"];

/// Alerts about facts of the container engine, which every view has from a later poll of its own.
const POLLED: [&str; 5] = ["down", "health_critical", "health_warning", "replicas_missing", "canary_failing"];

/// The default alerts that need only a log, and so may be about a pod.
const OF_LOGS: [&str; 7] = [
    "tool_failing",
    "requests_refused",
    "start_failing",
    "tools_changed",
    "slower",
    "silent",
    "coverage_lost",
];

/// A firing alert on display.
#[derive(Clone)]
pub(crate) struct FiringAlert {
    pub(crate) alert: Alert,
    /// The rule's name and the summary.
    pub(crate) text: String,
    pub(crate) is_silenced: bool,
    /// The pipeline whose monitor has raised it.
    pub(crate) pipeline: String,
    /// The ids of the containers that the monitor has polled on the alert's engine; `None` if it knows none.
    pub(crate) containers: Option<Arc<BTreeSet<String>>>,
}

impl FiringAlert {
    /// The state that the alert ranks with.
    pub(crate) fn urgency(&self) -> Severity {
        if self.alert.is_critical() { Severity::Down } else { Severity::Warning }
    }

    /// The deployment that it names, or else the template.
    pub(crate) fn subject(&self) -> Option<&str> {
        self.alert.label("deployment").or(self.alert.label("template"))
    }

    /// Whether a server is in its namespace, if that server has one.
    pub(crate) fn fits_namespace(&self, id: &ServerId) -> bool {
        id.namespace.is_empty() || self.alert.label("namespace") == Some(&id.namespace)
    }

    /// Whether it may concern the backend that has these deployments.
    pub(crate) fn concerns_backend<'a>(&self, all: impl Iterator<Item = &'a Deployment>) -> bool {
        let mut all = all.peekable();
        if all.peek().is_some_and(|first| first.replica.is_some()) {
            return self.containers.is_none();
        }
        let mut ids = all.map(|one| one.id.as_str()).filter(|id| is_container_id(id)).peekable();
        let is_comparable = ids.peek().is_some();
        // A user's rule may add this label to an alert about a polled container.
        let is_pod = self.alert.label("namespace").is_some()
            && (self.containers.is_none() || OF_LOGS.contains(&self.alert.name()));
        !is_pod && self.containers.as_ref().is_none_or(|own| !is_comparable || ids.any(|id| own.contains(id)))
    }

    /// Whether it is about a tool that began to fail before this container existed. The container's own log then decides.
    pub(crate) fn predates(&self, one: &Deployment) -> bool {
        self.alert.name() == Rule::ToolFailing.alert_name()
            && one.is_single_container()
            && Some(self.alert.starts_at) < one.created
    }

    fn fits_team(&self, one: &DeploymentHealth) -> bool {
        self.alert.label("team").is_none_or(|team| one.team.is_empty() || one.team == team)
    }

    /// The finding that it adds to a running server, if it names that server and tells the view something new.
    fn to_finding(&self, one: &DeploymentHealth) -> Option<Finding> {
        let (alert, deployment) = (&self.alert, &one.deployment);
        let is_named = match alert.label("deployment") {
            Some(name) => name == deployment.name,
            None => {
                alert.label("template").is_some_and(|name| deployment.template.as_deref() == Some(name))
                    && self.fits_team(one)
            }
        };
        let is_known = NO_HEALTH.contains(&alert.name()) || POLLED.contains(&alert.name());
        if !is_named
            || !self.fits_namespace(&one.id)
            || is_known
            || self.predates(deployment)
            || deployment.state != ContainerState::Running
        {
            return None;
        }
        let severity = match alert.name() {
            _ if !alert.is_critical() => Severity::Warning,
            "not_answering" if !matches!(one.probe, Some(Ok(_))) || one.probe_fault.is_some() => {
                Severity::Hung
            }
            _ => Severity::Failing,
        };
        let (service, subject) =
            (Service::from_labels(&alert.labels), Subject::Deployment(deployment.name.clone()));
        let found = Finding::new(Rule::Alert, severity, &service, subject, format!("alert {}", self.text));
        let cause = alert.annotation("description").unwrap_or_default().to_owned();
        Some(Finding { since: Some(alert.starts_at), cause, ..found })
    }

    /// Whether it is the default alert that reports `finding`.
    pub(crate) fn repeats(&self, finding: &Finding) -> bool {
        let (name, label) = (self.alert.name(), |name| self.alert.label(name));
        if finding.incident.as_ref().is_some_and(|own| self.alert.incident() == Some(&own.id)) {
            return true;
        }
        let tools = self.alert.annotation(TOOLS).or(label("tool")).unwrap_or_default();
        let has_subject = match &finding.subject {
            Subject::Deployment(name) => label("deployment") == Some(name),
            Subject::Tool(tool) => {
                self.subject() == Some(&finding.service.id.name)
                    && (tools == tool || tools.split(", ").any(|own| own == tool))
            }
            Subject::Service => self.subject() == Some(&finding.service.id.name),
            Subject::Disk(mount) => label("mountpoint") == Some(mount),
            Subject::Engine => label("cause") == Some("engine"),
        };
        // These alerts may also quote the findings of other rules.
        let may_quote = matches!(name, "health_critical" | "health_warning" | "crash_loop");
        has_subject && (name == finding.rule.alert_name() || may_quote && self.text.contains(&finding.why))
    }
}

impl From<Alert> for FiringAlert {
    fn from(alert: Alert) -> FiringAlert {
        let (name, summary) = (alert.name(), alert.summary());
        let text = if summary.ends_with(name) { summary } else { format!("{name}: {summary}") };
        FiringAlert { alert, text, is_silenced: false, pipeline: String::new(), containers: None }
    }
}

/// What the monitors of a data directory report.
#[derive(Default)]
pub(crate) struct Monitors {
    /// The current alerts, most urgent first.
    pub(crate) alerts: Vec<FiringAlert>,
    /// A note about each monitor whose alerts are unknown.
    pub(crate) notes: Vec<String>,
    /// See [`MonitorStatus::ended_runs`](crate::watch::alerts::status::MonitorStatus::ended_runs).
    pub(crate) ended_runs: BTreeMap<String, EndedRun>,
    /// The containers of each polled engine, with its label `engine` if its monitor has several.
    engines: Vec<(Option<String>, Arc<BTreeSet<String>>)>,
}

impl Monitors {
    /// The label `engine` of the alerts about the engine with these containers. It is `unpolled` if no monitor polls that.
    pub(crate) fn engine_label<'a>(
        &self,
        containers: impl Iterator<Item = &'a str> + Clone,
        unpolled: Option<String>,
    ) -> Option<String> {
        let polled = self.engines.iter().find(|(_, own)| containers.clone().any(|id| own.contains(id)));
        polled.map_or(unpolled, |(label, _)| label.clone())
    }
}

/// Reads the status files.
pub(crate) fn read(data_dir: &Path, now: Nanos) -> Monitors {
    let (mut alerts, mut notes) = (Vec::new(), Vec::new());
    let mut polled = Vec::new();
    let mut ended_runs = BTreeMap::new();
    for status in read_all(data_dir) {
        for (id, run) in status.iter().flat_map(|one| &one.ended_runs) {
            let latest = ended_runs.entry(id.clone()).or_insert(*run);
            *latest = *run.max(&*latest);
        }
        match status {
            Ok(one) if one.running && now.saturating_sub(one.updated_at) < MAX_AGE => {
                let engines = one.containers.into_iter().map(|(engine, ids)| (engine, Arc::new(ids)));
                let engines = engines.into_map();
                let label = |name: &String| (engines.len() > 1 || !name.is_empty()).then(|| name.clone());
                polled.extend(engines.iter().map(|(name, ids)| (label(name), ids.clone())));
                alerts.extend(one.firing.into_iter().map(|alert| {
                    let containers = engines.get(alert.label("engine").unwrap_or_default()).cloned();
                    FiringAlert { containers, pipeline: one.pipeline.clone(), ..FiringAlert::from(alert) }
                }));
            }
            Ok(one) => {
                let age = time_span(now.saturating_sub(one.updated_at));
                notes.push(format!("no alerts from {}, which stopped {age} ago", one.pipeline));
            }
            Err(why) => notes.push(why),
        }
    }
    alerts.shared_sort_by_key(|one| (one.urgency(), one.alert.starts_at));
    // A problem that has become critical sustains its warning, which says nothing more.
    let mut seen = BTreeSet::new();
    alerts.retain(|one| {
        let mut labels = one.alert.labels.clone();
        labels.remove("severity");
        let is_new = seen.insert((labels, one.containers.clone()));
        is_new || one.alert.is_critical()
    });
    fold_incidents(&mut alerts, |one| &one.alert);
    alerts.iter_mut().for_each(|one| one.alert.labels = one.alert.subject_labels());
    Monitors { alerts, notes, ended_runs, engines: polled }
}

/// Adds the firing alerts to the findings of one container engine's deployments, because a monitor repeats its probes
/// and looks further back.
pub(crate) fn add_findings(alerts: &[FiringAlert], all: &mut [DeploymentHealth]) {
    for alert in alerts {
        let mut of_team = all.iter().filter(|one| alert.fits_team(one) && alert.fits_namespace(&one.id));
        // A view's warning must not hide a page about the same thing.
        let shows = |finding: &Finding| {
            alert.repeats(finding) && (!alert.alert.is_critical() || finding.severity < Severity::Warning)
        };
        let is_shown = of_team.any(|one| one.health.0.iter().any(shows));
        if is_shown || !alert.concerns_backend(all.iter().map(|one| &one.deployment)) {
            continue;
        }
        for one in &mut *all {
            let found = alert.to_finding(one);
            one.health.0.extend(found);
            one.health.0.shared_sort_by_key(|finding| finding.severity);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::watch::health::testing::{NOW, running};
    use crate::watch::health::{EnginePoll, Facts, HealthSettings, HealthState};

    #[test]
    fn an_alert_is_a_finding_only_of_its_own_server() {
        let [own, other] = ["a", "b"].map(|digit| digit.repeat(64));
        for (labels, polled, expected) in [
            ("alertname=not_answering deployment=web severity=critical", &own, "critical"),
            ("alertname=not_answering deployment=web severity=critical", &other, "healthy"),
            ("alertname=tool_failing deployment=web namespace=prod", &own, "healthy"),
            ("alertname=quota deployment=web namespace=prod", &own, "warning"),
            ("alertname=quota template=github team=b", &own, "healthy"),
            ("alertname=not_answering deployment=db template=github", &own, "healthy"),
            ("alertname=quota template=github severity=critical", &own, "warning"),
            ("alertname=down deployment=web severity=critical", &own, "healthy"),
            ("alertname=log_disk deployment=web", &own, "healthy"),
        ] {
            let mut status = running("web", "github:1", NOW);
            status.deployment.id.clone_from(&own);
            let engines = &[EnginePoll { statuses: vec![status], ..EnginePoll::default() }];
            let (mut state, settings) = (HealthState::default(), &HealthSettings::default());
            state.update(engines, NOW, settings);
            let mut all = Facts { now: NOW, settings, state: &state, engines }.deployments();
            all[0].team = "a".to_owned();
            let pairs = labels.split(' ').filter_map(|pair| pair.split_once('='));
            let pairs = pairs.map(|(name, value)| (name.to_owned(), value.to_owned()));
            let alert = Alert {
                cause: None,
                labels: pairs.collect(),
                annotations: BTreeMap::new(),
                starts_at: NOW,
                ends_at: None,
            };
            let containers = Some(Arc::new([polled.clone()].into()));
            add_findings(&[FiringAlert { containers, ..alert.into() }], &mut all);
            assert_eq!(all[0].health.level().as_str(), expected, "{labels}");
        }
    }
}
