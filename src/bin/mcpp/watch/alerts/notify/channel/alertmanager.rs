//! Alertmanager's API v2. It identifies alerts by their labels, so repeats have no effect.

use serde_json::{Value, json};

use crate::watch::alerts::alert::Alert;
use crate::watch::alerts::notify::notification::Notification;
use mcpp::base::event::time::to_rfc3339;
use mcpp::base::event::{Nanos, SECOND, unix_now};
use mcpp::pipeline::sinks::shared::network_sink::RequestError;

use super::http::HttpEndpoint;

const PATH: &str = "/api/v2/alerts";

/// Alerts per request.
const BATCH: usize = 500;

/// Time after which Alertmanager resolves an alert that is not refreshed. It covers a restart of mcpp's host.
const LEASE: Nanos = 15 * 60 * SECOND;

/// Appends the API's path to a base URL.
pub fn with_api_path(mut endpoint: HttpEndpoint) -> HttpEndpoint {
    let path = format!("{}{PATH}", endpoint.url.path().trim_end_matches('/').trim_end_matches(PATH));
    endpoint.url.set_path(&path);
    endpoint
}

/// Posts all alerts of a notification.
pub fn send(endpoint: &HttpEndpoint, notification: &Notification) -> Result<(), RequestError> {
    for batch in notification.alerts.chunks(BATCH) {
        endpoint.post(&batch.iter().map(|entry| postable(&entry.alert, unix_now())).collect(), None)?;
    }
    Ok(())
}

fn postable(alert: &Alert, now: Nanos) -> Value {
    let ends_at = alert.ends_at.unwrap_or(now + LEASE);
    let mut body = json!({
        "labels": alert.labels,
        "annotations": alert.annotations,
        // Alertmanager rejects a start after the end, which a clock that is set back can cause.
        "startsAt": to_rfc3339(alert.starts_at.min(ends_at)),
        "endsAt": to_rfc3339(ends_at),
    });
    if let Some(link) = alert.link() {
        body["generatorURL"] = json!(link);
    }
    body
}
