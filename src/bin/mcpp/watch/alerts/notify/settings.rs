//! Notification settings as they are written: the `notifications` object, or the whole of `alert-config.json`.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::Deserialize;

use mcpp::base::config::Interval;
use mcpp::pipeline::sinks::shared::http_client::settings::MaskedText;
use mcpp::pipeline::sinks::shared::http_client::{AuthChoice, TlsSettings};

/// Where and when alerts are sent.
#[derive(Clone, Debug, Default, Deserialize, JsonSchema)]
#[schemars(deny_unknown_fields)]
pub struct NotifySettings {
    /// URL of a Slack incoming webhook. Defines the receiver `slack`.
    pub slack_webhook: Option<MaskedText>,
    /// Mail addresses, or a mail server with addresses. Defines the receiver `email`.
    pub email: Option<EmailEntry>,
    /// Integration key for PagerDuty's Events API v2. Defines the receiver `pagerduty`.
    pub pagerduty_key: Option<MaskedText>,
    /// URL for `pagerduty_key`, such as that of the EU service region.
    pub pagerduty_url: Option<MaskedText>,
    /// Webhook URL of Slack, Discord, Teams or ntfy.sh, or one that accepts Alertmanager's format. Defines the receiver `webhook`.
    pub webhook: Option<MaskedText>,
    /// URL to request regularly while rules are being evaluated, so that another service notices when mcpp stops.
    pub heartbeat: Option<MaskedText>,
    /// Minimum time between heartbeats. Defaults to 1m.
    pub heartbeat_interval: Option<Interval>,
    /// Receivers by name. A receiver that no route names gets all alerts; PagerDuty then gets only critical ones.
    #[serde(default)]
    pub receivers: BTreeMap<String, ReceiverSettings>,
    /// Routes from alerts to receivers. The first match applies.
    #[serde(default)]
    pub routes: Vec<RouteSettings>,
    /// Defaults for all receivers.
    #[serde(flatten)]
    pub grouping: GroupingSettings,
}

/// How alerts are combined into messages.
#[derive(Clone, Debug, Default, PartialEq, Deserialize, JsonSchema)]
pub struct GroupingSettings {
    /// Labels whose values get separate messages. By default a receiver's alerts form one group.
    pub group_by: Option<Vec<String>>,
    /// Time to wait after a change for further changes. Defaults to 30s.
    pub group_wait: Option<Interval>,
    /// Minimum time between two messages about a group. Defaults to 1m.
    pub group_interval: Option<Interval>,
    /// Time until a reminder of alerts that still fire. Defaults to 4h; 0s disables reminders.
    pub repeat_interval: Option<Interval>,
    /// Send a message when alerts resolve. Defaults to true.
    pub send_resolved: Option<bool>,
}

impl GroupingSettings {
    /// These settings, with unset ones taken from `defaults`.
    pub fn or(&self, defaults: &GroupingSettings) -> GroupingSettings {
        GroupingSettings {
            group_by: self.group_by.clone().or_else(|| defaults.group_by.clone()),
            group_wait: self.group_wait.or(defaults.group_wait),
            group_interval: self.group_interval.or(defaults.group_interval),
            repeat_interval: self.repeat_interval.or(defaults.repeat_interval),
            send_resolved: self.send_resolved.or(defaults.send_resolved),
        }
    }
}

/// A destination for notifications, with exactly one channel.
#[derive(Clone, Debug, Deserialize, JsonSchema)]
#[schemars(deny_unknown_fields)]
pub struct ReceiverSettings {
    /// Post to a Slack incoming webhook.
    pub slack: Option<UrlSettings>,
    /// Send mail.
    pub email: Option<EmailEntry>,
    /// Trigger and resolve PagerDuty incidents.
    pub pagerduty: Option<PagerDutySettings>,
    /// Post to Discord, Teams, ntfy or any other URL.
    pub webhook: Option<WebhookSettings>,
    /// Forward alerts to an Alertmanager, which then groups and silences them.
    pub alertmanager: Option<UrlSettings>,
    /// Overrides for this receiver.
    #[serde(flatten)]
    pub grouping: GroupingSettings,
}

/// Sends the alerts with certain labels to certain receivers.
#[derive(Clone, Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct RouteSettings {
    /// Required labels, each with a value or a list of values: `{severity: critical}`. Omit it to match all alerts.
    #[serde(default, rename = "match")]
    pub labels: BTreeMap<String, TextOrList>,
    /// Receiver names. An empty list discards the alerts.
    pub to: TextOrList,
    /// Also try the following routes after a match.
    #[serde(default, rename = "continue")]
    pub continues: bool,
}

/// One value or several.
#[derive(Clone, Debug, Deserialize, JsonSchema)]
#[serde(untagged)]
#[schemars(inline)]
pub enum TextOrList {
    /// One value.
    Text(String),
    /// Any number of values.
    List(Vec<String>),
}

impl TextOrList {
    /// All values.
    pub fn as_slice(&self) -> &[String] {
        match self {
            TextOrList::Text(text) => std::slice::from_ref(text),
            TextOrList::List(list) => list,
        }
    }
}

/// Options of all HTTP channels.
#[derive(Clone, Debug, Default, Deserialize, JsonSchema)]
pub struct HttpOptions {
    /// Request headers.
    #[serde(default)]
    pub headers: BTreeMap<String, MaskedText>,
    /// Authentication credentials.
    pub auth: Option<AuthChoice>,
    /// TLS settings.
    #[serde(default)]
    pub tls: TlsSettings,
    /// Proxy URL. If unset, `HTTPS_PROXY`, `HTTP_PROXY` and `NO_PROXY` apply.
    pub proxy: Option<MaskedText>,
}

/// A channel that needs only a URL.
#[derive(Clone, Debug, Deserialize, JsonSchema)]
#[schemars(deny_unknown_fields)]
pub struct UrlSettings {
    /// The URL. Use `${NAME}` to read it from a variable.
    pub url: MaskedText,
    /// Connection options.
    #[serde(flatten)]
    pub http: HttpOptions,
}

/// A PagerDuty service.
#[derive(Clone, Debug, Deserialize, JsonSchema)]
#[schemars(deny_unknown_fields)]
pub struct PagerDutySettings {
    /// Integration key for the Events API v2.
    pub routing_key: MaskedText,
    /// Defaults to `https://events.pagerduty.com/v2/enqueue`.
    pub url: Option<MaskedText>,
    /// Connection options.
    #[serde(flatten)]
    pub http: HttpOptions,
}

/// A webhook.
#[derive(Clone, Debug, Deserialize, JsonSchema)]
#[schemars(deny_unknown_fields)]
pub struct WebhookSettings {
    /// The URL. Use `${NAME}` to read it from a variable.
    pub url: MaskedText,
    /// The format of requests. Defaults to that of the service that the URL belongs to, or else to `alertmanager`.
    pub format: Option<WebhookFormat>,
    /// Go template of a JSON body, instead of `format`: `{"content": "{{ .Message }}"}`.
    pub body: Option<MaskedText>,
    /// Connection options.
    #[serde(flatten)]
    pub http: HttpOptions,
}

/// The format of a webhook's requests.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum WebhookFormat {
    /// Alertmanager's webhook format.
    #[default]
    Alertmanager,
    /// A Slack incoming webhook.
    Slack,
    /// A Discord webhook.
    Discord,
    /// A workflow or connector of Microsoft Teams.
    Teams,
    /// An ntfy topic.
    Ntfy,
}

/// Mail recipients, with or without their mail server.
#[derive(Clone, Debug, Deserialize, JsonSchema)]
#[serde(untagged)]
#[schemars(inline)]
pub enum EmailEntry {
    /// Addresses separated by commas. They use the mail server of the top-level `email`.
    Address(String),
    /// A list of addresses.
    Addresses(Vec<String>),
    /// A mail server.
    Server(Box<EmailSettings>),
}

/// A mail server.
#[derive(Clone, Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct EmailSettings {
    /// Host name of the server.
    pub smtp_server: String,
    /// Defaults to 465 for `tls`, 587 for `starttls` and otherwise 25.
    #[schemars(range(min = 1))]
    pub smtp_port: Option<u16>,
    /// Sender address.
    pub from: String,
    /// Recipient addresses.
    pub to: Option<TextOrList>,
    /// User name for the login.
    pub username: Option<String>,
    /// Password for the login. Use `${NAME}` to read it from a variable.
    pub password: Option<MaskedText>,
    /// Defaults to `tls` on port 465, and to `starttls` with a `username` or `ca`. Otherwise STARTTLS is used if the
    /// server offers it, with any certificate.
    pub security: Option<SmtpSecurity>,
    /// PEM file with CA certificates to trust in addition to the system's.
    pub ca: Option<String>,
    /// Domain name or IP address to greet the server with. Defaults to the host's name if it has a domain, otherwise to
    /// the local address.
    pub hello: Option<String>,
}

/// Encryption of the connection to a mail server.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum SmtpSecurity {
    /// Require an upgrade to TLS before sending anything.
    Starttls,
    /// Connect with TLS.
    Tls,
    /// Do not encrypt.
    None,
}
