//! The formats of chat and push services.
//!
//! * Each body fits the service's limit.
//! * Log text stays text: it cannot mention anyone, add markup, disguise a link or set a header.

use reqwest::header::CONTENT_TYPE;
use reqwest::{StatusCode, Url};
use serde_json::{Value, json};

use crate::watch::alerts::notify::message::MAX_TEXT;
use crate::watch::alerts::notify::notification::{Notification, NotificationKind};
use crate::watch::alerts::notify::settings::WebhookFormat;
use mcpp::pipeline::sinks::shared::network_sink::RequestError;

use super::http::HttpEndpoint;
use super::webhook;

/// Discord's limit on `content` is 2,000 characters, including the code fence.
const DISCORD_TEXT: usize = 1990;
/// Discord's message flag `SUPPRESS_EMBEDS`.
const NO_LINK_PREVIEWS: u8 = 1 << 2;
/// A Teams connector reports a failure with status 200 and this text, followed by the true status.
const TEAMS_FAILURE: &str = "Microsoft Teams endpoint returned HTTP error ";

impl WebhookFormat {
    /// The format of the service that a URL belongs to. Paths count too, so that a relay needs no setting.
    pub(in crate::watch::alerts::notify) fn of_url(url: &Url) -> Option<WebhookFormat> {
        let path: Vec<_> = url.path().trim_end_matches('/').split('/').collect();
        // With a template, ntfy itself converts Alertmanager's format.
        let has_template = url.query_pairs().any(|(name, _)| ["template", "tpl"].contains(&&*name));
        Some(match (url.host_str()?, &path[..]) {
            ("hooks.slack.com", _) => WebhookFormat::Slack,
            (_, ["", "services", team, bot, _]) if team.starts_with('T') && bot.starts_with('B') => {
                WebhookFormat::Slack
            }
            (_, ["", "api", .., "webhooks", id, _] | ["", "api", .., "webhooks", id, _, "slack"])
                if id.parse::<u128>().is_ok() =>
            {
                WebhookFormat::Discord
            }
            (_, ["", "webhookb2" | "webhook", _, "IncomingWebhook", ..])
            | (_, [.., "workflows", _, "triggers", "manual", "paths", "invoke"]) => WebhookFormat::Teams,
            (host, _) if host.ends_with(".webhook.office.com") => WebhookFormat::Teams,
            ("ntfy.sh", _) if !has_template => WebhookFormat::Ntfy,
            _ => return None,
        })
    }

    /// Limit on the text, in bytes. The usual one suits Teams (28 KB) and ntfy (under 4,096 bytes).
    pub(in crate::watch::alerts::notify) fn max_text(self) -> usize {
        if self == WebhookFormat::Discord { DISCORD_TEXT } else { MAX_TEXT }
    }
}

/// Sends a notification in a format.
pub fn send(
    endpoint: &HttpEndpoint,
    format: WebhookFormat,
    notification: &Notification,
) -> Result<(), RequestError> {
    let text = notification.text_within(format.max_text());
    match format {
        WebhookFormat::Alertmanager => endpoint.post(&webhook::body(notification), Some(notification.id())),
        WebhookFormat::Slack => {
            let text = text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;");
            endpoint.post(
                &json!({ "text": text, "mrkdwn": false, "unfurl_links": false, "unfurl_media": false }),
                None,
            )
        }
        WebhookFormat::Discord => {
            // A link inside the fence cannot be clicked.
            let link = notification.link().map(|link| format!("\n{link}")).unwrap_or_default();
            let text = notification.text_within(DISCORD_TEXT - link.len());
            let content = format!("```\n{}\n```{link}", text.replace("```", "'''"));
            // In Slack's format, `<` starts a link or a mention.
            let (key, content) = match endpoint.emulates_slack() {
                true => ("text", content.replace('<', "‹").replace('@', "＠")),
                false => ("content", content),
            };
            endpoint.post(
                &json!({ key: content, "allowed_mentions": { "parse": [] }, "flags": NO_LINK_PREVIEWS }),
                None,
            )
        }
        WebhookFormat::Teams => {
            // An Azure Logic App has the same kind of URL as a workflow, and may read Alertmanager's members.
            let is_logic_app = endpoint.url.host_str().is_some_and(|host| host.ends_with(".logic.azure.com"));
            let mut body = if is_logic_app { webhook::body(notification) } else { json!({}) };
            (body["type"], body["attachments"]) =
                (json!("message"), adaptive_card(&text, notification.link()));
            let mut response = endpoint.send(endpoint.json_request(&body))?;
            if let Some((_, rest)) = String::from_utf8_lossy(&response.body).split_once(TEAMS_FAILURE) {
                response.status =
                    rest.get(..3).and_then(|code| code.parse().ok()).unwrap_or(StatusCode::BAD_GATEWAY);
            }
            response.check(&endpoint.origin())
        }
        WebhookFormat::Ntfy => {
            let mut news = notification.alerts.iter().filter(|entry| entry.kind == notification.kind);
            let is_urgent = notification.kind != NotificationKind::Resolved
                && news.any(|entry| entry.alert.is_critical());
            let mut request = endpoint.post_request().header(CONTENT_TYPE, "text/plain; charset=utf-8");
            let priority = if is_urgent { "5" } else { "3" };
            // ntfy prefers a header to the URL's parameter, under any of its names.
            for (names, value) in [
                (&["title", "x-title", "t"][..], "mcpp"),
                (&["priority", "x-priority", "prio", "p"], priority),
                (&["click", "x-click"], notification.link().unwrap_or_default()),
            ] {
                if !value.is_empty() && !endpoint.url.query_pairs().any(|(name, _)| names.contains(&&*name)) {
                    request = request.header(names[0], value);
                }
            }
            endpoint.send(request.body(text))?.check(&endpoint.origin())
        }
    }
}

/// The attachments that both workflows and connectors of Teams accept. Unlike a `TextBlock`, a `TextRun` has no Markdown.
fn adaptive_card(text: &str, link: Option<&str>) -> Value {
    let lines = text.lines().filter(|line| !line.is_empty()).enumerate().map(|(index, line)| {
        // A workflow turns `<at>ADDRESS</at>` into a mention.
        let line = line.replace("<at>", "‹at>");
        let run = json!({ "type": "TextRun", "text": line, "weight": if index == 0 { "Bolder" } else { "Default" } });
        json!({ "type": "RichTextBlock", "inlines": [run] })
    });
    let mut card = json!({
        "$schema": "http://adaptivecards.io/schemas/adaptive-card.json",
        "type": "AdaptiveCard",
        "version": "1.2",
        "msteams": { "width": "Full" },
        "body": lines.collect::<Value>(),
    });
    if let Some(link) = link {
        card["actions"] = json!([{ "type": "Action.OpenUrl", "title": "Open in mcpp", "url": link }]);
    }
    json!([{ "contentType": "application/vnd.microsoft.card.adaptive", "content": card }])
}
