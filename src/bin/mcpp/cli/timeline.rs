//! Prints the timeline of a monitor or a backtest: alerts that fire and resolve, messages and restarts.

use std::sync::Arc;

use chrono::{Local, TimeZone as _};
use clap::ValueEnum;
use serde_json::{Value, json};

use super::{fail, print, print_notice};
use crate::watch::alerts::Transition;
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
#[derive(Clone, Copy)]
pub(super) struct Timeline {
    pub(super) format: TimelineFormat,
    /// The zone of the format `text`.
    pub(super) zone: DefaultZone,
}

impl Timeline {
    /// Formats a date and time.
    pub(super) fn show(self, time: Nanos) -> String {
        self.zone.show(time).format(TIME_FORMAT).to_string()
    }

    pub(super) fn print_transition(self, Transition { at, alert }: &Transition) {
        let (event, text) = match alert.ends_at {
            None => ("firing", None),
            Some(_) => ("resolved", alert.annotations.get("resolved").cloned()),
        };
        let fields =
            json!({ "rule": alert.name(), "labels": alert.labels, "annotations": alert.annotations });
        self.print_entry(*at, event, alert.name(), &text.unwrap_or_else(|| alert.summary()), fields);
    }

    pub(super) fn print_message(self, message: &Notification) {
        let fields = json!({ "receiver": message.receiver, "kind": message.kind });
        self.print_entry(message.at, "would_send", &message.receiver, &message.text(), fields);
    }

    /// Returns the printer of a monitor's timeline, in local time.
    pub(super) fn reporter(format: TimelineFormat) -> MonitorReporter {
        let timeline = Timeline { format, zone: DefaultZone::local() };
        Arc::new(move |event| match event {
            MonitorEvent::Started(config) => print_notice(&config.describe()),
            MonitorEvent::Transition(transition) => timeline.print_transition(transition),
            MonitorEvent::Details(alert) if format == TimelineFormat::Text => {
                print(
                    &details(alert).lines().skip(1).flat_map(|line| ["    ", line, "\n"]).collect::<String>(),
                );
            }
            MonitorEvent::Details(_) => {}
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

    fn print_entry(self, at: Nanos, event: &str, subject: &str, text: &str, mut fields: Value) {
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
