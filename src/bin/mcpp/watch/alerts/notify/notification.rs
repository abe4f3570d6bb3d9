//! A notification: one message to one receiver, before it is put in a channel's format.

use serde::{Deserialize, Serialize};

use crate::watch::alerts::alert::{Alert, Labels};
use mcpp::base::event::Nanos;

/// The reason for a message, or for an alert's place in it. The most urgent sorts first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum NotificationKind {
    /// An alert has begun, or has an update.
    Firing,
    /// An alert has ended.
    Resolved,
    /// An announced alert still fires.
    Reminder,
}

/// One message about a group of alerts.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Notification {
    /// The receiver's name.
    pub receiver: String,
    /// When the message was composed.
    pub at: Nanos,
    /// The most urgent kind among its alerts.
    pub kind: NotificationKind,
    /// The values of the `group_by` labels.
    pub(super) group: Labels,
    /// The group's alerts, most urgent first.
    pub(super) alerts: Vec<NotifiedAlert>,
    /// Keys of the incidents that this message resolves or replaces.
    pub(super) closed_incidents: Vec<String>,
}

/// An alert in a notification.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct NotifiedAlert {
    /// Has an end only if `kind` is `Resolved`.
    pub alert: Alert,
    /// The news about it.
    pub kind: NotificationKind,
    /// The key of its incident.
    pub incident: String,
}

impl NotifiedAlert {
    /// Whether the alert is reported as firing.
    pub fn is_firing(&self) -> bool {
        self.kind != NotificationKind::Resolved
    }

    /// Whether the incident is named after this alert.
    pub fn names_incident(&self) -> bool {
        self.incident.starts_with(&fingerprint(&self.alert.labels))
    }
}

impl Notification {
    /// Identifies the message. A resend has the same id.
    pub(super) fn id(&self) -> String {
        fingerprint(self)
    }

    /// A message about one alert that is an incident of its own.
    pub(super) fn of_alert(receiver: &str, alert: Alert) -> Notification {
        let incident = incident_key(&alert);
        let kind =
            if alert.ends_at.is_some() { NotificationKind::Resolved } else { NotificationKind::Firing };
        Notification {
            receiver: receiver.to_owned(),
            at: alert.ends_at.unwrap_or(alert.starts_at),
            kind,
            group: Labels::new(),
            closed_incidents: Vec::from_iter(alert.ends_at.map(|_| incident.clone())),
            alerts: vec![NotifiedAlert { alert, kind, incident }],
        }
    }
}

/// The key of an incident that is named after this alert.
pub fn incident_key(alert: &Alert) -> String {
    format!("{}-{}", fingerprint(&alert.labels), fingerprint(&(alert.starts_at, alert.annotation("update"))))
}

/// Sixteen hexadecimal digits that are stable across runs.
pub fn fingerprint(value: &impl Serialize) -> String {
    let json = serde_json::to_vec(value).expect("all map keys are strings");
    format!("{:016x}", xxhash_rust::xxh3::xxh3_64(&json))
}

/// The pairs that all maps share.
pub fn common_pairs<'a>(mut maps: impl Iterator<Item = &'a Labels>) -> Labels {
    let mut common = maps.next().cloned().unwrap_or_default();
    for map in maps {
        common.retain(|name, value| map.get(name) == Some(value));
    }
    common
}
