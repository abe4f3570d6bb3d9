//! The checked notification settings of one or more files.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use crate::watch::alerts::alert::Alert;
use mcpp::base::config::document::NodeValue;
use mcpp::base::config::renewal::{OwnedSettings, Renewable};
use mcpp::base::config::{Diags, Interval, Settings, suggest};
use mcpp::base::event::unix_now;
use mcpp::base::sorting::{IntoMap as _, SharedSort as _};
use mcpp::pipeline::sinks::shared::network_sink::RequestError;

use super::channel::body_template::BodyTemplate;
use super::channel::email::{Email, MailServer};
use super::channel::http::HttpEndpoint;
use super::channel::pagerduty::PagerDuty;
use super::channel::{Channel, alertmanager};
use super::dispatcher::Grouping;
use super::notification::Notification;
use super::routes::Routes;
use super::settings::{
    EmailEntry, GroupingSettings, HttpOptions, NotifySettings, PagerDutySettings, ReceiverSettings,
    RouteSettings, TextOrList, WebhookFormat,
};

/// The heartbeat's name among the receivers.
pub const HEARTBEAT: &str = "heartbeat";

/// Limit on the receivers of a file. Each has a thread.
const MAX_RECEIVERS: usize = 100;

const MAIL_SERVER_HELP: &str =
    r#"add "email": {"smtp_server": …, "smtp_port": …, "from": …} to alert-config.json"#;

const CHANNELS: [&str; 5] = ["slack", "email", "pagerduty", "webhook", "alertmanager"];

/// Receivers, routes and the heartbeat, ready to use.
#[derive(Clone, Debug, Default)]
pub struct NotifyConfig {
    pub(super) receivers: Vec<AlertReceiver>,
    pub(super) grouping: GroupingSettings,
    pub(super) heartbeat: Option<Arc<HttpEndpoint>>,
    /// How long a receiver may be unreachable before it counts as failing for good.
    pub(in crate::watch::alerts) patience: Duration,
    heartbeat_interval: Option<Interval>,
    routes: Vec<RouteSettings>,
    /// The server for addresses that have none of their own.
    mail_server: Option<Arc<MailServer>>,
    /// The settings of each added file.
    files: Vec<OwnedSettings>,
}

/// A named channel.
#[derive(Clone, Debug)]
pub struct AlertReceiver {
    /// Unique, and usable as a file name.
    pub name: String,
    /// The way to reach it.
    pub channel: Arc<Channel>,
    grouping: GroupingSettings,
}

impl NotifyConfig {
    /// Checks and combines the [`NotifySettings`] of files. Each may use the receivers of earlier files, and the mail
    /// server of any file.
    pub fn build(files: &[Settings<'_>], diags: &mut Diags) -> NotifyConfig {
        let files: Vec<(NotifySettings, _)> =
            files.iter().filter_map(|settings| Some((settings.read(diags)?, settings))).collect();
        // `add` reports the server's mistakes.
        let mail_server = files.iter().find_map(|(given, settings)| {
            let Some(EmailEntry::Server(server)) = &given.email else { return None };
            MailServer::build(server, &settings.at(&["email"]), &mut Diags::default()).map(Arc::new)
        });
        let has_other_channel = files.iter().any(|(given, _)| {
            given.slack_webhook.is_some()
                || given.webhook.is_some()
                || given.receivers.values().any(|receiver| receiver.pagerduty.is_none())
        });
        let mut config = NotifyConfig { mail_server, ..NotifyConfig::default() };
        for (given, settings) in &files {
            config.add(given, settings, has_other_channel, diags);
        }
        config
    }

    /// Adds one file. With `has_other_channel`, an address without a mail server is only a warning.
    fn add(
        &mut self,
        given: &NotifySettings,
        settings: &Settings<'_>,
        has_other_channel: bool,
        diags: &mut Diags,
    ) {
        if given.receivers.len() > MAX_RECEIVERS {
            let help = Some("forward the alerts to an Alertmanager instead".to_owned());
            return diags.error(
                settings.key_at(&["receivers"]),
                format!("more than {MAX_RECEIVERS} receivers"),
                "too many",
                help,
            );
        }
        check_short_forms(settings, diags);
        check_grouping(&given.grouping, settings, diags);
        self.grouping = given.grouping.or(&self.grouping);
        self.heartbeat_interval = given.heartbeat_interval.or(self.heartbeat_interval);
        self.add_short_urls(given, settings, diags);
        if let Some(entry) = &given.email {
            let email = settings.at(&["email"]);
            if has_other_channel && self.mail_server.is_none() && !matches!(entry, EmailEntry::Server(_)) {
                let message = "no mail is sent, because there is no mail server";
                diags.warning(email.range(), message, "gets no alerts", Some(MAIL_SERVER_HELP.to_owned()));
            } else {
                self.add_short_email(entry, &email, diags);
            }
        }
        for (name, receiver) in &given.receivers {
            self.add_receiver(name, receiver, &settings.at(&["receivers"]), diags);
        }
        self.add_routes(given, settings, diags);
        self.files.push(settings.into());
    }

    /// A copy whose channels follow their certificate and secret files.
    pub(super) fn to_renewable(&self) -> Renewable<NotifyConfig> {
        Renewable::new(self.clone(), self.files.clone(), |files, diags| {
            Some(NotifyConfig::build(files, diags))
        })
    }

    /// The names of the receivers.
    pub fn receiver_names(&self) -> Vec<&str> {
        self.receivers.iter().map(|receiver| receiver.name.as_str()).collect()
    }

    /// The names of the receivers, and `heartbeat` if there is one.
    pub fn destination_names(&self) -> Vec<&str> {
        self.receiver_names().into_iter().chain(self.heartbeat.as_ref().map(|_| HEARTBEAT)).collect()
    }

    /// Sends a test alert and its resolution, or a heartbeat, without retries. `None` if the name is unknown.
    pub fn send_test(&self, name: &str) -> Option<Result<(), RequestError>> {
        if name == HEARTBEAT {
            return Some(self.heartbeat.as_ref()?.get());
        }
        let receiver = self.receivers.iter().find(|receiver| receiver.name == name)?;
        let alert = test_alert();
        let send = |ends_at| {
            receiver.channel.send(&Notification::of_alert(name, Alert { ends_at, ..alert.clone() }))
        };
        Some(send(None).and_then(|()| match *receiver.channel {
            // These would drop an alert that is resolved at once before it reaches anyone.
            Channel::PagerDuty(_) | Channel::Alertmanager(_) => Ok(()),
            _ if !self.grouping(receiver).send_resolved => Ok(()),
            _ => send(Some(unix_now())),
        }))
    }

    pub(super) fn routes(&self) -> Routes {
        let mut routes = Routes(self.routes.clone());
        for receiver in self.receivers.iter().rev() {
            routes.add_default(&receiver.name, matches!(*receiver.channel, Channel::PagerDuty(_)));
        }
        routes
    }

    pub(super) fn grouping(&self, receiver: &AlertReceiver) -> Grouping {
        let grouping = Grouping::new(&receiver.grouping.or(&self.grouping));
        match *receiver.channel {
            Channel::Alertmanager(_) => Grouping::FORWARD,
            Channel::PagerDuty(_) => Grouping { pages: true, ..grouping },
            _ => grouping,
        }
    }

    pub(super) fn heartbeat_interval(&self) -> Duration {
        self.heartbeat_interval.map_or(Duration::from_secs(60), |interval| interval.0)
    }

    fn add_short_urls(&mut self, given: &NotifySettings, settings: &Settings<'_>, diags: &mut Diags) {
        let http = HttpOptions::default();
        let urls = [
            ("slack_webhook", &given.slack_webhook),
            ("webhook", &given.webhook),
            (HEARTBEAT, &given.heartbeat),
        ];
        let [chat, webhook, heartbeat] =
            urls.map(|(key, url)| HttpEndpoint::build(&url.as_ref()?.0, key, &http, settings, diags));
        self.heartbeat = heartbeat.map(Arc::new).or(self.heartbeat.take());
        self.add_short_form("slack", chat.map(|endpoint| webhook_channel(endpoint, WebhookFormat::Slack)));
        self.add_short_form(
            "webhook",
            webhook.map(|endpoint| webhook_channel(endpoint, WebhookFormat::Alertmanager)),
        );
        if let Some(routing_key) = given.pagerduty_key.clone() {
            let service = PagerDutySettings { routing_key, url: given.pagerduty_url.clone(), http };
            let service = PagerDuty::build(&service, ["pagerduty_key", "pagerduty_url"], settings, diags);
            self.add_short_form("pagerduty", service.map(Channel::PagerDuty));
        } else if given.pagerduty_url.is_some() {
            let help = Some("write the integration key beside the URL".to_owned());
            diags.error(
                settings.key_at(&["pagerduty_url"]),
                "`pagerduty_key` is missing",
                "needs a key",
                help,
            );
        }
    }

    /// The top-level `email` also provides the default mail server, for which it needs no recipients.
    fn add_short_email(&mut self, entry: &EmailEntry, settings: &Settings<'_>, diags: &mut Diags) {
        let Some(server) = self.mail_server(entry, settings, diags) else { return };
        self.mail_server = Some(server.clone());
        if !matches!(entry, EmailEntry::Server(server) if server.to.is_none()) {
            self.add_short_form("email", email_channel(server, entry, settings, diags));
        }
    }

    /// Adds a receiver named `kind`, or `kind-2` if an earlier file has one. A repeated destination is skipped.
    fn add_short_form(&mut self, kind: &str, channel: Option<Channel>) {
        let Some(channel) = channel else { return };
        if self.receivers.iter().any(|receiver| receiver.channel.duplicates(&channel)) {
            return;
        }
        let (mut name, mut number) = (kind.to_owned(), 1);
        while self.receiver_names().contains(&name.as_str()) {
            number += 1;
            name = format!("{kind}-{number}");
        }
        self.receivers.push(AlertReceiver {
            name,
            channel: Arc::new(channel),
            grouping: GroupingSettings::default(),
        });
    }

    fn add_receiver(
        &mut self,
        name: &str,
        given: &ReceiverSettings,
        receivers: &Settings<'_>,
        diags: &mut Diags,
    ) {
        let settings = receivers.at(&[name]);
        let mut report = |problem: &str, help: &str| {
            diags.error(
                receivers.key_at(&[name]),
                format!("the receiver `{name}` {problem}"),
                "here",
                Some(help.to_owned()),
            );
        };
        if !(1..=64).contains(&name.len())
            || !name.chars().all(|c| c.is_ascii_alphanumeric() || "-_".contains(c))
        {
            return report("has an invalid name", "use up to 64 letters, digits, - and _");
        }
        if name == HEARTBEAT || self.receiver_names().contains(&name) {
            return report("has a name that is already in use", "choose another name");
        }
        let is_set = |key: &&str| settings.node.get(key).is_some_and(|node| node.value != NodeValue::Null);
        let [kind] = CHANNELS.into_iter().filter(is_set).collect::<Vec<_>>()[..] else {
            return report("needs exactly one channel", &format!("write one of: {}", CHANNELS.join(", ")));
        };
        if given.alertmanager.is_some() && given.grouping != GroupingSettings::default() {
            return report("cannot have grouping settings", "set them in Alertmanager");
        }
        check_grouping(&given.grouping, &settings, diags);
        if let Some(channel) = self.channel(given, &settings.at(&[kind]), diags) {
            self.receivers.push(AlertReceiver {
                name: name.to_owned(),
                channel: Arc::new(channel),
                grouping: given.grouping.clone(),
            });
        }
    }

    fn channel(
        &self,
        given: &ReceiverSettings,
        settings: &Settings<'_>,
        diags: &mut Diags,
    ) -> Option<Channel> {
        if let Some(entry) = &given.email {
            return email_channel(self.mail_server(entry, settings, diags)?, entry, settings, diags);
        }
        if let Some(service) = &given.pagerduty {
            return PagerDuty::build(service, ["routing_key", "url"], settings, diags)
                .map(Channel::PagerDuty);
        }
        if let Some(webhook) = &given.webhook {
            let endpoint = HttpEndpoint::build(&webhook.url.0, "url", &webhook.http, settings, diags)?;
            let format = webhook.format.or(WebhookFormat::of_url(&endpoint.url)).unwrap_or_default();
            let Some(body) = &webhook.body else { return Some(Channel::Webhook(endpoint, format)) };
            if webhook.format.is_some() {
                let help = Some("remove one of them".to_owned());
                diags.error(settings.key_at(&["format"]), "`body` replaces `format`", "not used", help);
            }
            return Some(Channel::Templated(
                endpoint,
                BodyTemplate::build(&body.0, format.max_text(), settings, diags)?,
            ));
        }
        let server = given.slack.as_ref().or(given.alertmanager.as_ref())?;
        let endpoint = HttpEndpoint::build(&server.url.0, "url", &server.http, settings, diags)?;
        Some(match given.slack {
            Some(_) => webhook_channel(endpoint, WebhookFormat::Slack),
            None => Channel::Alertmanager(alertmanager::with_api_path(endpoint)),
        })
    }

    fn mail_server(
        &self,
        entry: &EmailEntry,
        settings: &Settings<'_>,
        diags: &mut Diags,
    ) -> Option<Arc<MailServer>> {
        if let EmailEntry::Server(server) = entry {
            return MailServer::build(server, settings, diags).map(Arc::new);
        }
        if self.mail_server.is_none() {
            diags.error(
                settings.range(),
                "a mail address needs a mail server",
                "cannot be reached",
                Some(MAIL_SERVER_HELP.to_owned()),
            );
        }
        self.mail_server.clone()
    }

    fn add_routes(&mut self, given: &NotifySettings, settings: &Settings<'_>, diags: &mut Diags) {
        let mut is_unreachable = self.routes.iter().any(takes_all_alerts);
        // A receiver with an error of its own still counts as defined.
        let mut names = self.receiver_names();
        names.extend(given.receivers.keys().map(String::as_str));
        names.shared_sort();
        names.dedup();
        for (index, route) in given.routes.iter().enumerate() {
            let index = index.to_string();
            check_route(route, &index, &names, &settings.at(&["routes"]), diags);
            if is_unreachable {
                let help = Some("move it before the route without `match`".to_owned());
                diags.warning(
                    settings.range_at(&["routes", &index]),
                    "no alert reaches this route",
                    "unreachable",
                    help,
                );
            }
            is_unreachable |= takes_all_alerts(route);
        }
        self.routes.extend_from_slice(&given.routes);
        if !given.routes.is_empty() && !self.routes().0.iter().any(|route| route.labels.is_empty()) {
            let help =
                Some("add a last route without `match`; `to: []` discards alerts on purpose".to_owned());
            diags.warning(
                settings.key_at(&["routes"]),
                "alerts that match no route are not sent",
                "here",
                help,
            );
        }
    }
}

/// A webhook in the format of the URL's service, or else in `fallback`.
fn webhook_channel(endpoint: HttpEndpoint, fallback: WebhookFormat) -> Channel {
    let format = WebhookFormat::of_url(&endpoint.url).unwrap_or(fallback);
    Channel::Webhook(endpoint, format)
}

fn email_channel(
    server: Arc<MailServer>,
    entry: &EmailEntry,
    settings: &Settings<'_>,
    diags: &mut Diags,
) -> Option<Channel> {
    let to = match entry {
        EmailEntry::Address(address) => std::slice::from_ref(address),
        EmailEntry::Addresses(addresses) => addresses,
        EmailEntry::Server(server) => server.to.as_ref().map(TextOrList::as_slice).unwrap_or_default(),
    };
    if to.is_empty() {
        diags.error(
            settings.range_at(&["to"]),
            "the mail has no recipient",
            "here",
            Some("write an address in `to`".to_owned()),
        );
        return None;
    }
    Email::build(server, to, settings.range_at(&["to"]), diags).map(Channel::Email)
}

fn check_short_forms(settings: &Settings<'_>, diags: &mut Diags) {
    for key in ["slack_webhook", "email", "pagerduty_key", "webhook", HEARTBEAT] {
        if settings.node.get(key).is_some_and(|node| node.value == NodeValue::Null) {
            let help = Some("write a value, or remove the key".to_owned());
            diags.warning(settings.key_at(&[key]), format!("`{key}` has no value"), "ignored", help);
        }
    }
}

fn takes_all_alerts(route: &RouteSettings) -> bool {
    route.labels.is_empty() && !route.continues
}

fn check_route(
    route: &RouteSettings,
    index: &str,
    receivers: &[&str],
    routes: &Settings<'_>,
    diags: &mut Diags,
) {
    for (position, name) in route.to.as_slice().iter().enumerate() {
        if !receivers.contains(&name.as_str()) {
            let range = routes.range_at(&[index, "to", &position.to_string()]);
            diags.error(
                range,
                format!("unknown receiver `{name}`"),
                "not defined",
                suggest::help(name, receivers.iter().copied()),
            );
        }
    }
    for (label, values) in &route.labels {
        let path = [index, "match", label];
        check_label(label, routes.key_at(&path), diags);
        if values.as_slice().is_empty() {
            diags.error(
                routes.range_at(&path),
                "an empty list matches no alert",
                "empty",
                Some("write a value".to_owned()),
            );
        }
        for value in values.as_slice().iter().filter(|_| label == "severity") {
            check_spelling(
                "severity",
                value,
                &["critical", "warning", "info"],
                routes.range_at(&path),
                diags,
            );
        }
    }
}

fn check_grouping(grouping: &GroupingSettings, settings: &Settings<'_>, diags: &mut Diags) {
    for (index, label) in grouping.group_by.iter().flatten().enumerate() {
        check_label(label, settings.range_at(&["group_by", &index.to_string()]), diags);
    }
    if grouping.repeat_interval.is_some_and(|time| !time.0.is_zero() && time.0.as_secs() == 0) {
        let help = Some("write at least 1s, or 0s for no reminders".to_owned());
        diags.error(settings.range_at(&["repeat_interval"]), "the interval is too short", "here", help);
    }
}

fn check_label(label: &str, range: Range<usize>, diags: &mut Diags) {
    let is_letter = |c: char| c.is_ascii_alphabetic() || c == '_';
    if !label.starts_with(is_letter) || !label.chars().all(|c| is_letter(c) || c.is_ascii_digit()) {
        return diags.error(
            range,
            format!("`{label}` is not a label name"),
            "here",
            Some("use letters, digits and _".to_owned()),
        );
    }
    check_spelling(
        "label",
        label,
        &["alertname", "severity", "deployment", "template", "tool", "team", "host"],
        range,
        diags,
    );
}

/// Rules may define any label and severity, so only a near miss of a usual one is reported.
fn check_spelling(noun: &str, word: &str, usual: &[&str], range: Range<usize>, diags: &mut Diags) {
    if let Some(near) = suggest::near_miss(word, usual.iter().copied()).filter(|near| *near != word) {
        diags.warning(
            range,
            format!("unusual {noun} `{word}`"),
            "here",
            Some(format!("did you mean `{near}`?")),
        );
    }
}

fn test_alert() -> Alert {
    let pairs =
        |pairs: [(&str, &str); 3]| pairs.map(|(name, value)| (name.to_owned(), value.to_owned())).into_map();
    let host =
        hostname::get().map_or_else(|_| "unknown".to_owned(), |name| name.to_string_lossy().into_owned());
    Alert {
        labels: pairs([("alertname", "mcpp_test"), ("severity", "critical"), ("host", &host)]),
        annotations: pairs([
            ("summary", "Test alert from mcpp; nothing is wrong"),
            ("description", "Sent by `mcpp alerts send-test`."),
            ("resolved", "The test alert from mcpp has ended."),
        ]),
        starts_at: unix_now(),
        cause: None,
        ends_at: None,
    }
}

#[cfg(test)]
mod tests;
