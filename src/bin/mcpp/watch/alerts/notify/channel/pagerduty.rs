//! PagerDuty's Events API v2.
//!
//! Alerts announced together form an incident, whose key is the `dedup_key`. An incident keeps the title of its first
//! event. The title therefore names one alert, and the dispatcher replaces the incident when that alert ends before the
//! others.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use crate::watch::alerts::alert::{Labels, one_line};
use crate::watch::alerts::notify::notification::{Notification, NotifiedAlert, common_pairs};
use crate::watch::alerts::notify::settings::PagerDutySettings;
use mcpp::base::config::{Diags, Settings};
use mcpp::base::event::time::to_rfc3339;
use mcpp::pipeline::sinks::shared::network_sink::RequestError;

use super::http::HttpEndpoint;

const DEFAULT_URL: &str = "https://events.pagerduty.com/v2/enqueue";

/// Length of an integration key.
const KEY_LENGTH: usize = 32;
/// Limit on `summary`.
const MAX_SUMMARY_BYTES: usize = 1024;
/// Characters of a label value.
const MAX_LABEL: usize = 250;

/// A PagerDuty service.
pub struct PagerDuty {
    /// The Events API.
    pub endpoint: HttpEndpoint,
    /// The service's integration key.
    pub routing_key: String,
}

impl PagerDuty {
    /// Checks a service. `keys` are the names of its routing key and URL in `settings`.
    pub fn build(
        service: &PagerDutySettings,
        keys: [&str; 2],
        settings: &Settings<'_>,
        diags: &mut Diags,
    ) -> Option<PagerDuty> {
        let (routing_key, range) = (service.routing_key.0.trim().to_owned(), settings.key_at(&[keys[0]]));
        let help = Some("use the key of the service's Events API v2 integration".to_owned());
        if routing_key.is_empty() {
            diags.error(range, "the PagerDuty key is empty", "empty", help);
            return None;
        }
        if routing_key.len() != KEY_LENGTH {
            let message =
                format!("the PagerDuty key has {} characters instead of {KEY_LENGTH}", routing_key.len());
            diags.warning(range, message, "not an integration key", help);
        }
        let url = service.url.as_ref().map_or(DEFAULT_URL, |url| &url.0);
        let mut endpoint = HttpEndpoint::build(url, keys[1], &service.http, settings, diags)?;
        endpoint.client.mask_secret(&routing_key);
        Some(PagerDuty { endpoint, routing_key })
    }

    /// Triggers or updates the open incidents, and then resolves the closed ones.
    pub fn send(&self, notification: &Notification) -> Result<(), RequestError> {
        let mut incidents: BTreeMap<&str, Vec<NotifiedAlert>> = BTreeMap::new();
        for entry in notification.alerts.iter().filter(|entry| entry.is_firing()) {
            incidents.entry(&entry.incident).or_default().push(entry.clone());
        }
        for (key, alerts) in incidents {
            let mut event = self.event("trigger", key);
            if let Some(link) = alerts[0].alert.link() {
                event["links"] = json!([{ "href": link, "text": "Open in mcpp" }]);
            }
            event["payload"] = payload(&Notification {
                receiver: notification.receiver.clone(),
                group: Labels::new(),
                kind: alerts[0].kind,
                alerts,
                closed_incidents: Vec::new(),
                ..*notification
            });
            self.endpoint.post(&event, None)?;
        }
        notification
            .closed_incidents
            .iter()
            .try_for_each(|key| self.endpoint.post(&self.event("resolve", key), None))
    }

    fn event(&self, action: &str, incident: &str) -> Value {
        json!({ "routing_key": self.routing_key, "event_action": action, "dedup_key": format!("mcpp-{incident}") })
    }
}

fn payload(incident: &Notification) -> Value {
    let alerts = || incident.alerts.iter().map(|entry| &entry.alert);
    let mut labels = common_pairs(alerts().map(|alert| &alert.labels));
    labels.values_mut().for_each(|value| *value = one_line(value, MAX_LABEL));
    let occurs = |severity: &&str| alerts().any(|alert| alert.label("severity") == Some(severity));
    let lead = incident.alerts.iter().find(|entry| entry.names_incident()).unwrap_or(&incident.alerts[0]);
    let title = Notification::of_alert(&incident.receiver, lead.alert.clone()).title();
    let mut payload = json!({
        "summary": title[..title.floor_char_boundary(MAX_SUMMARY_BYTES)],
        "source": labels.get("host").map_or("mcpp", String::as_str),
        "severity": (["critical", "error", "warning", "info"].into_iter().find(occurs).unwrap_or("error")),
        "timestamp": to_rfc3339(alerts().map(|alert| alert.starts_at).min().unwrap_or(incident.at)),
        "custom_details": { "message": incident.text(), "labels": labels },
    });
    for (field, label) in [("component", "deployment"), ("group", "template"), ("class", "alertname")] {
        if let Some(value) = labels.get(label) {
            payload[field] = json!(value);
        }
    }
    payload
}
