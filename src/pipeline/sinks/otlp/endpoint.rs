//! URL resolution for OTLP over HTTP.
//!
//! * As with `OTEL_EXPORTER_OTLP_ENDPOINT`, `/v1/logs` or `/v1/traces` is appended to the URL's path. A URL that
//!   already ends in it is used unchanged, as with `OTEL_EXPORTER_OTLP_LOGS_ENDPOINT`.
//! * A receiver may instead have a custom path, such as `/ingest`. The URL alone cannot show this, so the configured
//!   URL is the fallback if the extended one does not exist. The one that works is used from then on.

use std::sync::atomic::{AtomicBool, Ordering};

use reqwest::Url;
use reqwest::header::CONTENT_TYPE;

use crate::pipeline::sinks::shared::http_client::{HttpClient, HttpResponse};

use super::OtlpSignal;

/// A candidate URL.
#[derive(Debug)]
pub(super) struct EndpointUrl {
    pub(super) url: Url,
    /// The URL as shown in messages.
    pub(super) display_url: String,
}

/// A receiver's primary URL and an optional fallback.
#[derive(Debug)]
pub(super) struct ReceiverEndpoint {
    primary: EndpointUrl,
    fallback: Option<EndpointUrl>,
    uses_fallback: AtomicBool,
}

impl ReceiverEndpoint {
    /// An endpoint without a fallback.
    pub(super) fn single(target: EndpointUrl) -> ReceiverEndpoint {
        ReceiverEndpoint { primary: target, fallback: None, uses_fallback: AtomicBool::new(false) }
    }

    /// Resolves the configured URL for a signal.
    pub(super) fn resolve(configured: Url, signal: OtlpSignal, client: &HttpClient) -> ReceiverEndpoint {
        let target = |url: Url| EndpointUrl { display_url: client.display_url(&url), url };
        let path = configured.path().trim_end_matches('/').to_owned();
        if path.ends_with(signal.to_signal().path()) {
            return ReceiverEndpoint::single(target(configured));
        }
        // Another signal's URL has the same base.
        let others = ["/v1/logs", "/v1/traces", "/v1/metrics"];
        let base = others.iter().find_map(|other| path.strip_suffix(other)).unwrap_or(&path);
        let mut appended = configured.clone();
        appended.set_path(&format!("{base}{}", signal.to_signal().path()));
        let fallback = (!path.is_empty()).then(|| target(configured));
        ReceiverEndpoint { fallback, ..ReceiverEndpoint::single(target(appended)) }
    }

    /// The address to use, and the one to try if it does not exist.
    pub(super) fn targets(&self) -> (&EndpointUrl, Option<&EndpointUrl>) {
        match &self.fallback {
            Some(other) if self.uses_fallback.load(Ordering::Relaxed) => (other, Some(&self.primary)),
            other => (&self.primary, other.as_ref()),
        }
    }

    /// Uses `target` for subsequent requests.
    pub(super) fn prefer(&self, target: &EndpointUrl) {
        self.uses_fallback.store(!std::ptr::eq(target, &self.primary), Ordering::Relaxed);
    }
}

/// Whether the response means that no receiver is at this URL. Some gateways return 403 for unknown paths.
pub(super) fn is_missing(reply: &HttpResponse) -> bool {
    matches!(reply.status.as_u16(), 403 | 404 | 405 | 410) || is_html_page(reply)
}

/// Whether the response is an HTML page. Web applications return one for any path, without storing anything.
pub(super) fn is_html_page(reply: &HttpResponse) -> bool {
    let kind = reply.headers.get(CONTENT_TYPE).and_then(|value| value.to_str().ok()).unwrap_or_default();
    reply.status.is_success()
        && kind.starts_with("text/html")
        && reply.body.trim_ascii_start().starts_with(b"<")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::config::{Diags, Settings, document};

    #[test]
    fn signal_path_is_appended_to_the_url() {
        let node = document::parse("{}", 0, &mut Diags::default()).unwrap();
        let given = Settings { node: &node, dir: std::path::Path::new(".") };
        let wire =
            HttpClient::from_settings(&given.decode().unwrap(), &given, &mut Diags::default()).unwrap();
        for (written, signal, first, other) in [
            ("http://a:4318", OtlpSignal::Logs, "http://a:4318/v1/logs", None),
            ("http://a:4318/", OtlpSignal::Traces, "http://a:4318/v1/traces", None),
            (
                "http://loki:3100/otlp",
                OtlpSignal::Logs,
                "http://loki:3100/otlp/v1/logs",
                Some("http://loki:3100/otlp"),
            ),
            ("http://a/otlp/?x=1", OtlpSignal::Logs, "http://a/otlp/v1/logs?x=1", Some("http://a/otlp/?x=1")),
            ("http://a/otlp/v1/logs", OtlpSignal::Logs, "http://a/otlp/v1/logs", None),
            ("http://a/v1/logs/", OtlpSignal::Logs, "http://a/v1/logs/", None),
            ("http://a/v1/logs", OtlpSignal::Traces, "http://a/v1/traces", Some("http://a/v1/logs")),
        ] {
            let endpoint = ReceiverEndpoint::resolve(Url::parse(written).unwrap(), signal, &wire);
            let found = endpoint.targets();
            assert_eq!(
                (found.0.url.as_str(), found.1.map(|other| other.url.as_str())),
                (first, other),
                "{written}"
            );
        }
    }
}
