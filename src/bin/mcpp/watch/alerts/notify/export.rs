//! Translates receivers and routes into a configuration file for Alertmanager.
//!
//! Secrets are never written: the file refers to other files, and the notes list them.

use std::collections::BTreeSet;
use std::time::Duration;

use serde_json::{Value, json};

use mcpp::base::config::Interval;
use mcpp::base::event::{Nanos, SECOND};

use super::channel::Channel;
use super::channel::email::{Email, TLS_PORT};
use super::channel::http::HttpEndpoint;
use super::config::{HEARTBEAT, NotifyConfig};
use super::dispatcher::Grouping;
use super::settings::{RouteSettings, SmtpSecurity, WebhookFormat};

const SECRETS_DIR: &str = "/etc/alertmanager/secrets";

const SLACK_TEXT: &str = r#"{{ range .Alerts }}{{ .Status }}: {{ print .Annotations.summary "\n" .Annotations.description "\n" | reReplaceAll "<" "&lt;" }}{{ end }}"#;

/// A receiver without a channel. The space keeps its name apart from those of mcpp's receivers.
const DISCARD: &str = "not sent";

/// Alertmanager cannot disable reminders, and forgets sent notifications after five days by default.
const LONGEST_REPEAT: Nanos = 5 * 24 * 3600 * SECOND;

/// A configuration for Alertmanager.
#[derive(Clone, Debug)]
pub struct AlertmanagerExport {
    /// The contents of `alertmanager.yml`.
    pub yaml: String,
    /// Steps that are left to the user.
    pub notes: Vec<String>,
    /// Whether the heartbeat needs a Prometheus rule `Watchdog` that always fires.
    pub needs_watchdog: bool,
}

impl NotifyConfig {
    /// The receivers, routes and heartbeat for Alertmanager.
    pub fn to_alertmanager(&self) -> AlertmanagerExport {
        let (mut notes, mut routes, mut receivers) =
            (Vec::new(), Vec::new(), vec![json!({ "name": DISCARD })]);
        if let Some(endpoint) = &self.heartbeat {
            let mut export = ReceiverExport { name: HEARTBEAT, notes: &mut notes };
            let config = export.webhook(endpoint);
            receivers.push(export.receiver("webhook_configs", config, false));
            routes
                .push(heartbeat_route(self.heartbeat_interval().as_nanos().try_into().unwrap_or(Nanos::MAX)));
        }
        for receiver in &self.receivers {
            let mut export = ReceiverExport { name: &receiver.name, notes: &mut notes };
            receivers.push(export.channel(&receiver.channel, self.grouping(receiver).send_resolved));
        }
        routes.extend(self.routes().0.iter().flat_map(|route| self.export_route(route)));
        let file = json!({ "route": { "receiver": DISCARD, "routes": routes }, "receivers": receivers });
        let yaml = serde_saphyr::to_string(&file).expect("JSON values can be written as YAML");
        AlertmanagerExport { yaml, notes, needs_watchdog: self.heartbeat.is_some() }
    }

    /// A route of Alertmanager has one receiver, so a route with several becomes a chain.
    fn export_route(&self, route: &RouteSettings) -> Vec<Value> {
        let receivers = self.receivers.iter().filter(|receiver| route.to.as_slice().contains(&receiver.name));
        let mut chain: Vec<_> =
            receivers.map(|receiver| route_to(&receiver.name, &self.grouping(receiver))).collect();
        if chain.is_empty() {
            chain.push(json!({ "receiver": DISCARD }));
        }
        for (from_end, link) in chain.iter_mut().rev().enumerate() {
            link["matchers"] =
                route.labels.iter().map(|(label, values)| matcher(label, values.as_slice())).collect();
            link["continue"] = json!(route.continues || from_end > 0);
        }
        chain
    }
}

fn route_to(receiver: &str, grouping: &Grouping) -> Value {
    let server = ["deployment", "template", "team"].into_iter().filter(|_| grouping.pages);
    json!({
        "receiver": receiver,
        "group_by": BTreeSet::from_iter(grouping.by.iter().map(String::as_str).chain(server)),
        "group_wait": duration(grouping.wait),
        "group_interval": duration(grouping.interval),
        "repeat_interval": duration(grouping.repeat.unwrap_or(LONGEST_REPEAT)),
    })
}

/// Alertmanager checks for a due repeat once per group interval, so the repeat interval must be the shorter one.
fn heartbeat_route(interval: Nanos) -> Value {
    let mut route =
        route_to(HEARTBEAT, &Grouping { interval, repeat: Some(interval / 2), ..Grouping::FORWARD });
    route["matchers"] = json!([r#"alertname="Watchdog""#]);
    route
}

/// Whole seconds and at least one, because Alertmanager rejects an interval of zero.
fn duration(time: Nanos) -> String {
    Interval(Duration::from_secs((time / SECOND).max(1).unsigned_abs())).to_string()
}

fn matcher(label: &str, values: &[String]) -> String {
    match values {
        [value] => format!("{label}={}", json!(value)),
        _ => format!(
            "{label}=~{}",
            json!(values.iter().map(|value| regex::escape(value)).collect::<Vec<_>>().join("|"))
        ),
    }
}

/// Translates one receiver.
struct ReceiverExport<'a> {
    name: &'a str,
    notes: &'a mut Vec<String>,
}

impl ReceiverExport<'_> {
    fn channel(&mut self, channel: &Channel, send_resolved: bool) -> Value {
        let (key, config) = match channel {
            Channel::Email(email) => ("email_configs", self.email(email)),
            Channel::PagerDuty(service) => ("pagerduty_configs", self.pagerduty(&service.endpoint)),
            Channel::Webhook(endpoint, format) => self.formatted(endpoint, *format),
            Channel::Templated(..) => return self.omit("its body template cannot be translated"),
            Channel::Alertmanager(_) => {
                return self.omit("list it under `alerting` in prometheus.yml instead");
            }
        };
        self.receiver(key, config, send_resolved)
    }

    fn receiver(&self, key: &str, mut config: Value, send_resolved: bool) -> Value {
        config["send_resolved"] = json!(send_resolved);
        json!({ "name": self.name, key: [config] })
    }

    fn omit(&mut self, reason: &str) -> Value {
        self.note(&format!("exported without a channel: {reason}"));
        json!({ "name": self.name })
    }

    fn formatted(&mut self, endpoint: &HttpEndpoint, format: WebhookFormat) -> (&'static str, Value) {
        const RECENT: &str = "the webhook URL (for Alertmanager 0.28 or later)";
        let is_slack = format == WebhookFormat::Discord && endpoint.emulates_slack();
        let format = if is_slack { WebhookFormat::Slack } else { format };
        let (key, setting, contents) = match format {
            WebhookFormat::Alertmanager => return ("webhook_configs", self.webhook(endpoint)),
            WebhookFormat::Slack => ("slack_configs", "api_url_file", "the webhook URL"),
            WebhookFormat::Discord => ("discord_configs", "webhook_url_file", RECENT),
            WebhookFormat::Teams => ("msteamsv2_configs", "webhook_url_file", RECENT),
            WebhookFormat::Ntfy => (
                "webhook_configs",
                "url_file",
                "the URL with `?template=alertmanager` (for Alertmanager 0.26 or later)",
            ),
        };
        self.note_options(endpoint);
        let mut config = json!({ setting: self.secret_file(contents) });
        if format == WebhookFormat::Slack {
            config["text"] = json!(SLACK_TEXT);
        }
        (key, config)
    }

    fn pagerduty(&mut self, endpoint: &HttpEndpoint) -> Value {
        self.note_options(endpoint);
        if endpoint.public_url().is_none() {
            self.note("complete its `url`");
        }
        json!({
            "routing_key_file": self.secret_file("the integration key"),
            "url": endpoint.public_url().map_or_else(|| endpoint.origin(), str::to_owned),
            "description": "{{ range .Alerts.Firing }}{{ or .Annotations.summary .Labels.alertname }}. {{ end }}",
            "severity": r#"{{ if eq .CommonLabels.severity "warning" "info" }}{{ .CommonLabels.severity }}{{ else }}critical{{ end }}"#,
        })
    }

    fn webhook(&mut self, endpoint: &HttpEndpoint) -> Value {
        self.note_options(endpoint);
        match endpoint.public_url() {
            Some(url) => json!({ "url": url }),
            None => json!({ "url_file": self.secret_file("the URL (for Alertmanager 0.26 or later)") }),
        }
    }

    fn email(&mut self, email: &Email) -> Value {
        let server = &email.server;
        let mut config = json!({
            "to": email.to.iter().map(ToString::to_string).collect::<Vec<_>>().join(", "),
            "from": server.settings.from,
            "smarthost": server.address,
            "require_tls": server.security == Some(SmtpSecurity::Starttls),
        });
        if let Some(name) = &server.settings.username {
            config["auth_username"] = json!(name);
            config["auth_password_file"] = json!(self.secret_file("the password"));
        }
        if let Some(name) = &server.settings.hello {
            config["hello"] = json!(name);
        }
        if let Some(ca) = &server.settings.ca {
            config["tls_config"] = json!({ "ca_file": ca });
        }
        if server.security == Some(SmtpSecurity::Tls)
            && server.settings.smtp_port.is_some_and(|port| port != TLS_PORT)
        {
            self.note("by default Alertmanager connects with TLS only on port 465");
        }
        config
    }

    fn secret_file(&mut self, contents: &str) -> String {
        let path = format!("{SECRETS_DIR}/{}", self.name);
        self.note(&format!("write {contents} to {path}"));
        path
    }

    fn note_options(&mut self, endpoint: &HttpEndpoint) {
        if endpoint.has_options {
            self.note("add its credentials, headers, TLS and proxy settings as `http_config`");
        }
    }

    fn note(&mut self, text: &str) {
        self.notes.push(format!("receiver {}: {text}", self.name));
    }
}
