//! The URL and client of an HTTP channel. The path of a webhook is its secret, so messages name only the host.

use std::fmt;
use std::ops::Range;
use std::time::Duration;

use reqwest::header::{CONTENT_TYPE, HeaderMap, HeaderName, HeaderValue};
use reqwest::{Method, RequestBuilder, Url};
use serde_json::Value;

use crate::watch::alerts::notify::settings::HttpOptions;
use mcpp::base::config::units::Interval;
use mcpp::base::config::{Diags, Settings, secret_masking};
use mcpp::pipeline::sinks::shared::http_client::{
    ConnectionSettings, EndpointAddress, HttpClient, HttpResponse, SHORT_RESPONSE_LIMIT,
};
use mcpp::pipeline::sinks::shared::network_sink::RequestError;

use super::blocking;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);

/// A URL with the means to request it.
pub struct HttpEndpoint {
    /// The URL without credentials.
    pub url: Url,
    /// The client.
    pub client: HttpClient,
    /// Whether requests need more than the URL: headers, credentials, TLS settings or a proxy.
    pub has_options: bool,
    headers: HeaderMap,
}

impl HttpEndpoint {
    /// Checks `url`, which is the value of `key` in `settings`, and the options beside it.
    pub fn build(
        url: &str,
        key: &str,
        options: &HttpOptions,
        settings: &Settings<'_>,
        diags: &mut Diags,
    ) -> Option<HttpEndpoint> {
        let address = parse_url(url.trim(), settings.range_at(&[key]), diags)?;
        let connection = ConnectionSettings {
            tls: options.tls.clone(),
            proxy: options.proxy.as_ref().map(|proxy| proxy.0.clone()),
            auth: options.auth.clone(),
            connect_timeout: Interval(CONNECT_TIMEOUT),
        };
        let mut client = HttpClient::from_settings(&connection, settings, diags)?;
        client.use_endpoint(&address);
        path_tokens(&address.url).for_each(|token| client.mask_secret(token));
        let mut headers = HeaderMap::new();
        for (name, text) in &options.headers {
            client.mask_header(name, &text.0, settings);
            let (name, value) = parse_header(name, &text.0, settings, diags)?;
            headers.insert(name, value);
        }
        let has_options = address.credentials.is_some()
            || ["headers", "auth", "tls", "proxy"].iter().any(|key| settings.node.get(key).is_some());
        Some(HttpEndpoint { url: address.url, client, has_options, headers })
    }

    /// Scheme, host and port.
    pub fn origin(&self) -> String {
        self.url.origin().ascii_serialization()
    }

    /// The URL, unless a part of it may be secret.
    pub fn public_url(&self) -> Option<&str> {
        let text = self.url.as_str();
        let has_token = self.url.query().is_some() || path_tokens(&self.url).next().is_some();
        (!has_token && secret_masking::mask(text) == text).then_some(text)
    }

    /// Whether a URL of Discord is the one that takes Slack's format.
    pub fn emulates_slack(&self) -> bool {
        self.url.path().trim_end_matches('/').ends_with("/slack")
    }

    /// Sends a GET request.
    pub fn get(&self) -> Result<(), RequestError> {
        self.send(self.client.request(Method::GET, self.url.clone()))?.check(&self.origin())
    }

    /// Posts JSON. The key lets the server recognise a repeat.
    pub fn post(&self, body: &Value, idempotency_key: Option<String>) -> Result<(), RequestError> {
        let mut request = self.json_request(body);
        if let Some(key) = idempotency_key {
            request = request.header("idempotency-key", format!("\"{key}\""));
        }
        self.send(request)?.check(&self.origin())
    }

    /// A POST request without a body.
    pub fn post_request(&self) -> RequestBuilder {
        self.client.request(Method::POST, self.url.clone())
    }

    /// A POST request with JSON.
    pub fn json_request(&self, body: &Value) -> RequestBuilder {
        self.post_request().header(CONTENT_TYPE, "application/json").body(body.to_string())
    }

    /// Sends a request with the configured headers. Any status is a response.
    pub fn send(&self, request: RequestBuilder) -> Result<HttpResponse, RequestError> {
        let (target, request) = (self.origin(), request.headers(self.headers.clone()));
        blocking::wait(&target, self.client.send(request, &target, SHORT_RESPONSE_LIMIT))?
    }
}

impl fmt::Debug for HttpEndpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.origin())
    }
}

fn parse_url(url: &str, range: Range<usize>, diags: &mut Diags) -> Option<EndpointAddress> {
    if url.is_empty() {
        diags.error(
            range,
            "the URL is empty",
            "empty",
            Some("write the URL, or set its variable".to_owned()),
        );
        return None;
    }
    if url.ends_with("/...") {
        let help = Some("replace `...` with the rest of the URL".to_owned());
        diags.warning(range, "the URL is a placeholder, so nothing is sent to it", "incomplete", help);
        return None;
    }
    EndpointAddress::parse(url, range, diags)
}

fn parse_header(
    name: &str,
    text: &str,
    settings: &Settings<'_>,
    diags: &mut Diags,
) -> Option<(HeaderName, HeaderValue)> {
    let reserved = ["connection", "content-length", "host", "idempotency-key", "transfer-encoding"];
    let problem = match (HeaderName::try_from(name), HeaderValue::try_from(text.trim())) {
        (Err(_), _) => "is not a valid header name",
        (_, Err(_)) => "must be a single line of plain text",
        (Ok(name), _) if reserved.contains(&name.as_str()) => "is set by mcpp itself",
        (Ok(name), Ok(mut value)) => {
            value.set_sensitive(true);
            return Some((name, value));
        }
    };
    diags.error(settings.key_at(&["headers", name]), format!("`{name}` {problem}"), "here", None);
    None
}

/// The path segments that are neither short nor an ordinary word.
fn path_tokens(url: &Url) -> impl Iterator<Item = &str> {
    let is_word = |part: &str| part.len() <= 13 && part.bytes().all(|byte| byte.is_ascii_lowercase());
    url.path().split('/').filter(move |part| part.len() > 3 && !is_word(part))
}
