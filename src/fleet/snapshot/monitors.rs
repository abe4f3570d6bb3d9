//! The alerts of the monitors that share the dashboard's data directory.

use std::path::Path;

use crate::alerts::alert::Alert;
use crate::alerts::status::read_all;
use crate::event::{MINUTE, Nanos};
use crate::health::{Finding, Severity, Subject};
use crate::output::human::time_span;

/// A monitor evaluates at least once a minute. One that has not for this long is suspended or stuck.
const MAX_AGE: Nanos = 5 * MINUTE;

/// A firing alert on display.
#[derive(Clone)]
pub(crate) struct FiringAlert {
    pub(crate) alert: Alert,
    /// The rule's name and the summary.
    pub(crate) text: String,
    pub(crate) is_silenced: bool,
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

    /// Whether it is the default alert that reports `finding`.
    pub(crate) fn repeats(&self, finding: &Finding) -> bool {
        let (name, label) = (self.alert.name(), |name| self.alert.label(name));
        let has_subject = match &finding.subject {
            Subject::Deployment(name) => label("deployment") == Some(name),
            Subject::Tool(tool) => {
                self.subject() == Some(&finding.service.name) && label("tool").unwrap_or_default() == tool
            }
            Subject::Service => self.subject() == Some(&finding.service.name),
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
        FiringAlert { alert, text, is_silenced: false }
    }
}

/// Returns the current alerts, most urgent first, and a note about each monitor whose alerts are unknown.
pub(crate) fn read(data_dir: &Path, now: Nanos) -> (Vec<FiringAlert>, Vec<String>) {
    let (mut alerts, mut notes) = (Vec::new(), Vec::new());
    for status in read_all(data_dir) {
        match status {
            Ok(one) if one.running && now.saturating_sub(one.updated_at) < MAX_AGE => {
                alerts.extend(one.firing.into_iter().map(FiringAlert::from))
            }
            Ok(one) => {
                let age = time_span(now.saturating_sub(one.updated_at));
                notes.push(format!("no alerts from {}, which stopped {age} ago", one.pipeline));
            }
            Err(why) => notes.push(why),
        }
    }
    alerts.sort_by_key(|one| (one.urgency(), one.alert.starts_at));
    (alerts, notes)
}
