//! The life of a rule's alerts: pending, firing, resolved. `for` and `keep_firing_for` work as in Prometheus.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::alert::{Alert, AlertCause, Labels};
use crate::watch::health::Severity;
use mcpp::base::event::Nanos;
use mcpp::mcp::calls::counts::Pairs;

/// A label set for which a rule's condition holds.
#[derive(Debug, Default)]
pub(super) struct Violation {
    /// Identifies the alert within its rule.
    pub labels: Labels,
    pub annotations: BTreeMap<String, String>,
    /// How long the condition must hold before the alert fires.
    pub pending_for: Nanos,
    /// When the problem began, if the rule knows better than the evaluation time.
    pub since: Option<Nanos>,
    /// Keeps a firing alert from resolving, but starts none.
    pub only_sustains: bool,
    pub cause: AlertCause,
}

impl Violation {
    pub fn new(labels: Labels, severity: Severity, summary: String) -> Violation {
        Violation { labels, ..Violation::default() }
            .label("severity", severity.alert_severity())
            .annotate("summary", summary)
    }

    /// Adds a violation that sustains the alert with the other severity, so that a problem which changes its severity is
    /// not announced as resolved.
    pub fn with_other_severity(self) -> [Violation; 2] {
        let is_warning =
            self.labels.get("severity").is_some_and(|word| word == Severity::Warning.alert_severity());
        let other = Violation { labels: self.labels.clone(), only_sustains: true, ..Violation::default() };
        let severity = if is_warning { Severity::Down } else { Severity::Warning };
        [self, other.label("severity", severity.alert_severity())]
    }

    /// Sets a label, unless the value is empty.
    pub fn label(mut self, name: &str, value: &str) -> Violation {
        self.labels.extend((!value.is_empty()).then(|| (name.to_owned(), value.to_owned())));
        self
    }

    /// Sets an annotation, unless the text is empty.
    pub fn annotate(mut self, name: &str, text: String) -> Violation {
        self.annotations.extend((!text.is_empty()).then(|| (name.to_owned(), text)));
        self
    }
}

/// A pending or firing alert.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Instance {
    pub alert: Alert,
    pub is_firing: bool,
    pub active_since: Nanos,
    /// The first evaluation without the condition.
    clear_since: Option<Nanos>,
}

/// An alert has started to fire or has resolved.
#[derive(Clone, Debug, PartialEq)]
pub struct Transition {
    /// The evaluation time, on the rule's clock.
    pub at: Nanos,
    /// The alert; it has an end if it has resolved.
    pub alert: Alert,
}

/// The circumstances of one evaluation of a rule.
pub(super) struct Round<'a> {
    pub rule: &'a str,
    pub time: Nanos,
    pub keep_firing_for: Nanos,
    /// `false` while the past is replayed.
    pub may_fire: bool,
    /// `false` while the rule's window lacks data.
    pub may_resolve: bool,
    /// Whether the condition is unknown for an alert.
    pub is_unknown: &'a dyn Fn(&Labels) -> bool,
    /// Adds the labels that describe a new alert's deployment and host.
    pub enrich: &'a dyn Fn(&Labels) -> Labels,
    /// The first line of the message about a resolved alert.
    pub resolution: &'a dyn Fn(&Instance) -> Option<String>,
}

/// The alerts of one rule.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct Instances(#[serde(with = "Pairs")] BTreeMap<Labels, Instance>);

impl Instances {
    /// Applies the result of an evaluation.
    pub fn update(&mut self, violations: Vec<Violation>, round: &Round<'_>, out: &mut Vec<Transition>) {
        let mut before = std::mem::take(&mut self.0);
        for violation in violations {
            let known = before.remove(&violation.labels).or_else(|| self.0.remove(&violation.labels));
            if violation.only_sustains {
                self.0.extend(known.filter(|known| known.is_firing).map(|known| (violation.labels, known)));
                continue;
            }
            let mut instance = known.unwrap_or_else(|| Instance::new(&violation, round));
            instance.alert.annotations = violation.annotations;
            instance.alert.cause = Some(violation.cause);
            instance.clear_since = None;
            let is_due = round.may_fire && round.time - instance.active_since >= violation.pending_for;
            if is_due && !instance.is_firing && !(round.is_unknown)(&violation.labels) {
                instance.is_firing = true;
                out.push(Transition { at: round.time, alert: instance.alert.clone() });
            }
            self.0.insert(violation.labels, instance);
        }
        for (labels, mut instance) in before {
            if (round.is_unknown)(&labels) || instance.is_firing && instance.keeps_firing(round) {
                self.0.insert(labels, instance);
            } else if instance.is_firing {
                let text = (round.resolution)(&instance);
                instance.alert.annotations.extend(text.map(|text| ("resolved".to_owned(), text)));
                out.push(instance.resolve(round.time));
            }
        }
    }

    pub fn iter(&self) -> impl Iterator<Item = &Instance> {
        self.0.values()
    }

    /// Adds a firing alert that no rule has found yet.
    pub fn insert_recovered(&mut self, alert: Alert, now: Nanos) {
        let labels = alert.labels.clone();
        self.0.insert(labels, Instance { alert, is_firing: true, active_since: now, clear_since: None });
    }

    /// Continues the `recovered` alerts that this rule has found again: they fire at once, keep their start, and are no
    /// news in `out`.
    pub fn take_over(&mut self, recovered: &mut Instances, out: &mut Vec<Transition>) {
        for instance in self.0.values_mut() {
            if let Some(earlier) = recovered.0.remove(&instance.alert.labels) {
                (instance.is_firing, instance.alert.starts_at) = (true, earlier.alert.starts_at);
                out.retain(|one| one.alert.labels != earlier.alert.labels);
            }
        }
    }

    /// Resolves the alerts that fail `keep`.
    pub fn resolve_unless(
        &mut self,
        keep: impl Fn(&Instance) -> bool,
        time: Nanos,
        out: &mut Vec<Transition>,
    ) {
        for (labels, instance) in std::mem::take(&mut self.0) {
            match keep(&instance) {
                true => drop(self.0.insert(labels, instance)),
                false => out.push(instance.resolve(time)),
            }
        }
    }

    /// Forgets the pending alerts, whose condition may not have held during an absence.
    pub fn drop_pending(&mut self) {
        self.0.retain(|_, instance| instance.is_firing);
    }

    pub fn rewind(&mut self, by: Nanos) {
        for instance in self.0.values_mut() {
            instance.active_since -= by;
            instance.alert.starts_at -= by;
            instance.clear_since = instance.clear_since.map(|time| time - by);
        }
    }
}

impl Instance {
    fn new(violation: &Violation, round: &Round<'_>) -> Instance {
        let mut labels = (round.enrich)(&violation.labels);
        labels.insert("alertname".to_owned(), round.rule.to_owned());
        let starts_at = violation.since.map_or(round.time, |since| since.min(round.time));
        Instance {
            alert: Alert { labels, annotations: BTreeMap::new(), starts_at, ends_at: None, cause: None },
            is_firing: false,
            active_since: round.time,
            clear_since: None,
        }
    }

    fn resolve(mut self, time: Nanos) -> Transition {
        self.alert.ends_at = Some(time.max(self.alert.starts_at));
        Transition { at: time, alert: self.alert }
    }

    fn keeps_firing(&mut self, round: &Round<'_>) -> bool {
        !round.may_resolve || round.time - *self.clear_since.get_or_insert(round.time) < round.keep_firing_for
    }
}
