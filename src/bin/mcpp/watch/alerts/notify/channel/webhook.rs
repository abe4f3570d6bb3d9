//! Version 4 of Alertmanager's webhook format, with the text of the message in `title` and `message`.

use serde_json::{Value, json};

use crate::watch::alerts::alert::Alert;
use crate::watch::alerts::notify::notification::{Notification, common_pairs, fingerprint};
use mcpp::base::event::time::to_rfc3339;

/// Alerts in one body. `truncatedAlerts` counts the rest.
const MAX_ALERTS: usize = 1000;

/// Go's zero time, which marks an alert that has not ended.
const NO_END: &str = "0001-01-01T00:00:00Z";

/// The request body for a notification.
pub fn body(notification: &Notification) -> Value {
    let alerts = || notification.alerts.iter().map(|entry| &entry.alert);
    let group: Vec<_> = notification.group.iter().map(|(name, value)| format!("{name}={value:?}")).collect();
    json!({
        "version": "4",
        "groupKey": format!("{{}}:{{{}}}", group.join(", ")),
        "truncatedAlerts": notification.alerts.len().saturating_sub(MAX_ALERTS),
        "status": status(alerts().any(|alert| alert.ends_at.is_none())),
        "receiver": notification.receiver,
        "groupLabels": notification.group,
        "commonLabels": common_pairs(alerts().map(|alert| &alert.labels)),
        "commonAnnotations": common_pairs(alerts().map(|alert| &alert.annotations)),
        "externalURL": "",
        "alerts": alerts().take(MAX_ALERTS).map(alert_body).collect::<Value>(),
        "title": notification.title(),
        "message": notification.text(),
    })
}

fn alert_body(alert: &Alert) -> Value {
    json!({
        "status": status(alert.ends_at.is_none()),
        "labels": alert.labels,
        "annotations": alert.annotations,
        "startsAt": to_rfc3339(alert.starts_at),
        "endsAt": alert.ends_at.map_or_else(|| NO_END.to_owned(), to_rfc3339),
        "generatorURL": alert.link().unwrap_or_default(),
        "fingerprint": fingerprint(&alert.labels),
    })
}

fn status(is_firing: bool) -> &'static str {
    if is_firing { "firing" } else { "resolved" }
}
