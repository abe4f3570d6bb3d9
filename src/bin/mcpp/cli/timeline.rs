//! Prints the timeline of a monitor or a backtest: alerts that fire and resolve, messages and restarts.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};

use chrono::{Local, TimeZone as _};
use clap::ValueEnum;
use serde_json::{Value, json};

use super::{fail, print, print_notice};
use crate::watch::alerts::Transition;
use crate::watch::alerts::alert::{Alert, Labels};
use crate::watch::alerts::notify::{Notification, details};
use crate::watch::monitor::{MonitorEvent, MonitorReporter};
use mcpp::base::event::time_resolution::DefaultZone;
use mcpp::base::event::{Nanos, time};

const TIME_FORMAT: &str = "%Y-%m-%d %H:%M:%S";

/// The format of a timeline.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
pub enum TimelineFormat {
    /// Local time, event and text.
    #[default]
    #[value(alias = "table")]
    Text,
    /// One JSON object per line.
    #[value(aliases = ["ndjson", "jsonl"])]
    Json,
    /// Entries in mcpp's own log, because stdout belongs to the sinks.
    #[value(skip)]
    Log,
}

/// Formats a local date and time.
pub(super) fn local_time(time: Nanos) -> String {
    Local.timestamp_nanos(time).format(TIME_FORMAT).to_string()
}

/// Prints the entries of a timeline.
pub(super) struct Timeline {
    format: TimelineFormat,
    /// The zone of the format `text`.
    zone: DefaultZone,
    /// The firing alerts that have an incident, with its id.
    incidents: Mutex<BTreeMap<Labels, String>>,
}

impl Timeline {
    pub(super) fn new(format: TimelineFormat, zone: DefaultZone) -> Timeline {
        Timeline { format, zone, incidents: Mutex::default() }
    }

    /// Notes a transition. Text has only the first and the last one of an incident, and its rise to critical.
    fn is_shown(&self, alert: &Alert) -> bool {
        let mut firing = self.incidents.lock().unwrap_or_else(PoisonError::into_inner);
        let Some(id) = firing.remove(&alert.labels).or(alert.incident().map(str::to_owned)) else {
            return true;
        };
        let is_as_severe =
            |labels: &Labels| !alert.is_critical() || labels.get("severity") == alert.labels.get("severity");
        let has_other = firing.iter().any(|(labels, other)| *other == id && is_as_severe(labels));
        if alert.ends_at.is_none() {
            firing.insert(alert.labels.clone(), id);
        }
        !has_other || self.format != TimelineFormat::Text
    }

    /// Formats a date and time.
    pub(super) fn show(&self, time: Nanos) -> String {
        self.zone.show(time).format(TIME_FORMAT).to_string()
    }

    /// Returns whether the transition is shown.
    pub(super) fn print_transition(&self, Transition { at, alert }: &Transition) -> bool {
        if !self.is_shown(alert) {
            return false;
        }
        let (event, text) = match alert.ends_at {
            None => ("firing", None),
            Some(_) => ("resolved", alert.annotations.get("resolved").cloned()),
        };
        let fields =
            json!({ "rule": alert.name(), "labels": alert.labels, "annotations": alert.annotations });
        self.print_entry(*at, event, alert.name(), &text.unwrap_or_else(|| alert.summary()), fields);
        true
    }

    pub(super) fn print_message(&self, message: &Notification) {
        let fields = json!({ "receiver": message.receiver, "kind": message.kind });
        self.print_entry(message.at, "would_send", &message.receiver, &message.text(), fields);
    }

    /// Returns the printer of a monitor's timeline, in local time.
    pub(super) fn reporter(format: TimelineFormat) -> MonitorReporter {
        let timeline = Timeline::new(format, DefaultZone::local());
        Arc::new(move |event| match event {
            MonitorEvent::Started(config) => print_notice(&config.describe()),
            MonitorEvent::Transition(transition, described) => {
                if timeline.print_transition(transition) && format == TimelineFormat::Text {
                    let details = described.map(details).unwrap_or_default();
                    print(&details.lines().skip(1).flat_map(|line| ["    ", line, "\n"]).collect::<String>());
                }
            }
            MonitorEvent::Message(message) => timeline.print_message(message),
            MonitorEvent::Restart { at, event, deployment, text } => {
                timeline.print_entry(at, event, "on_failure", text, json!({ "deployment": deployment }));
            }
            MonitorEvent::Group { at, event, group, text } => {
                timeline.print_entry(at, event, group, text, json!({ "group": group }));
            }
            // A process that seems to monitor and does not is worse than one that its supervisor restarts.
            MonitorEvent::Panicked => std::process::exit(fail("the monitor panicked").print().into()),
        })
    }

    fn print_entry(&self, at: Nanos, event: &str, subject: &str, text: &str, mut fields: Value) {
        let indented = text.trim_end().replace('\n', "\n    ");
        let line = match self.format {
            TimelineFormat::Text => {
                format!("{}  {:<10} [{subject}] {indented}\n", self.show(at), event.replace('_', " "))
            }
            TimelineFormat::Json => {
                fields["time"] = time::to_rfc3339(at).into();
                fields["event"] = event.into();
                fields["text"] = text.into();
                format!("{fields}\n")
            }
            TimelineFormat::Log => {
                return tracing::info!(target: "mcpp::status", "{event} [{subject}] {indented}");
            }
        };
        print(&line);
    }
}
