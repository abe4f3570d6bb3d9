//! Channels: the formats and protocols of receivers. A channel makes one blocking attempt; the notifier retries.

use std::fmt;

use mcpp::pipeline::sinks::shared::network_sink::RequestError;

use super::notification::{Notification, NotificationKind};
use super::settings::WebhookFormat;

pub mod alertmanager;
mod blocking;
pub mod body_template;
mod chat;
pub mod email;
pub mod http;
pub mod pagerduty;
pub mod webhook;

use body_template::BodyTemplate;
use email::Email;
use http::HttpEndpoint;
use pagerduty::PagerDuty;

/// The way to one receiver.
pub enum Channel {
    /// Mail.
    Email(Email),
    /// PagerDuty's Events API v2.
    PagerDuty(PagerDuty),
    /// A webhook in a known format.
    Webhook(HttpEndpoint, WebhookFormat),
    /// A webhook with the user's own body.
    Templated(HttpEndpoint, BodyTemplate),
    /// Alertmanager's API.
    Alertmanager(HttpEndpoint),
}

impl Channel {
    /// Sends a notification once. Errors contain no secrets.
    pub fn send(&self, notification: &Notification) -> Result<(), RequestError> {
        match self {
            Channel::Email(email) => email.send(notification),
            Channel::PagerDuty(service) => service.send(notification),
            Channel::Webhook(endpoint, format) => chat::send(endpoint, *format, notification),
            Channel::Templated(endpoint, template) => {
                let body = template
                    .render(notification)
                    .map_err(|reason| RequestError::Rejected { status: None, reason })?;
                endpoint.post(&body, Some(notification.id()))
            }
            Channel::Alertmanager(endpoint) => alertmanager::send(endpoint, notification),
        }
    }

    /// Whether a notification has a visible effect at the receiver.
    pub fn shows(&self, notification: &Notification) -> bool {
        match (self, notification.kind) {
            (Channel::Alertmanager(_), NotificationKind::Reminder) => false,
            (Channel::PagerDuty(_), NotificationKind::Resolved) => !notification.closed_incidents.is_empty(),
            _ => true,
        }
    }

    /// Whether both channels deliver the same messages to the same place.
    pub fn duplicates(&self, other: &Channel) -> bool {
        match (self, other) {
            (Channel::Webhook(a, own), Channel::Webhook(b, other)) => a.url == b.url && own == other,
            (Channel::Email(a), Channel::Email(b)) => a.to == b.to,
            (Channel::PagerDuty(a), Channel::PagerDuty(b)) => a.routing_key == b.routing_key,
            _ => false,
        }
    }
}

impl fmt::Debug for Channel {
    /// Omits the contents, which include secrets.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Channel").finish_non_exhaustive()
    }
}
