//! `http`: sends events as JSON to any HTTP server.
//!
//! * A body is NDJSON, an array of the same objects, or a single object. Each object ends with an `id` key that is
//!   stable across retries, unless `body` gives it another shape.
//! * A request counts as stored only after a 2xx response has been read completely. Splunk's collector also
//!   stores a part of a request that it rejects: see [`splunk`].
//! * Events whose fields produce different URLs or headers form different groups.
//! * A retry keeps its `Idempotency-Key`. A 409 response to a retry means that the server is still processing an
//!   earlier attempt, so retries continue until a final response or for five minutes.
//! * 408, 425, 429 and 5xx are retried, honouring `Retry-After`. 401, 403, 404, 415 and redirects pause delivery.

use std::collections::VecDeque;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use reqwest::header::{CONTENT_ENCODING, CONTENT_TYPE, HeaderMap, HeaderName, HeaderValue};
use reqwest::{Method as Verb, Url};

use crate::base::config::{Diags, Settings};
use crate::base::event::{BoxFuture, Event, Field, FieldDemand, MINUTE, Nanos, Schema, unix_now};

use crate::base::masking::mask_text;
use crate::base::text::ndjson;
use crate::base::text::template::Template;
use crate::pipeline::sinks::shared::delivery::DeliveryOptions;
use crate::pipeline::sinks::shared::http_client::{
    Compression, ConnectionSettings, EndpointAddress, HttpClient, HttpResponse, RequestBody,
    SHORT_RESPONSE_LIMIT, path_start,
};
use crate::pipeline::sinks::shared::network_sink::{
    NetworkSink, Request, RequestError, RequestFrame, SinkResponse,
};
use crate::pipeline::sinks::shared::shared_parts::PartFields;
use crate::pipeline::sinks::shared::{AnySink, Chunk, SinkKind};

mod body;
mod discards;
mod probe;
mod splunk;
mod target;

use body::{BodyTemplate, RequestEnvelope};
use discards::Discards;
use target::{TargetValues, write_group};

/// How long a request may get 409 responses before the conflict counts as permanent.
const MAX_CONFLICT_WAIT: Nanos = 5 * MINUTE;

/// Phrases in a 409 response that refer to an unfinished request, in lower case and without separators.
const IN_PROGRESS_PHRASES: [&str; 11] = [
    "alreadyprocessing",
    "beingprocessed",
    "concurrent",
    "currentlyprocessing",
    "idempoten",
    "inflight",
    "inprogress",
    "outstanding",
    "retrylater",
    "stillprocessing",
    "tryagain",
];

/// Registry entry for this sink.
pub const KIND: SinkKind = SinkKind {
    name: "http",
    summary: "sends events to an HTTP server as JSON",
    schema: || schemars::schema_for!(HttpSettings),
    build,
};

/// Sends events as JSON to an HTTP server. A 2xx response means that they are stored.
/// [Delivery](../concepts/delivery.md#refusals) says what happens after another status.
#[derive(Clone, Debug, serde::Deserialize, schemars::JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct HttpSettings {
    /// Destination URL: `https://host/path`. Fields in braces are replaced by their values, except in the host name:
    /// `https://host/logs/{deployment}`. An empty path segment becomes `none`,
    /// and `..` becomes `__`.
    pub url: String,
    /// HTTP method.
    #[serde(default)]
    pub method: HttpMethod,
    /// Request body format. Default: `json_array` with an `envelope`, else `event` with a `body`, else `ndjson`.
    #[serde(default)]
    pub format: Option<BodyFormat>,
    /// The JSON to send for each event: `body: { text: "{deployment}: {message}" }`. See
    /// [Webhooks](../reference/destinations.md#webhooks). Default: the event.
    #[serde(default)]
    pub body: Option<serde_json::Value>,
    /// The JSON around the array of a request's events: `envelope: { source: mcpp, records: "{events:json}" }`. It counts
    /// towards `delivery.bytes`.
    #[serde(default)]
    pub envelope: Option<serde_json::Value>,
    /// Request headers. Fields in braces are replaced by their values: `X-Deployment: "{deployment}"`. Events with
    /// different values are sent in separate requests.
    #[serde(default)]
    pub headers: std::collections::BTreeMap<String, String>,
    /// Request body compression.
    #[serde(default)]
    pub compression: Compression,
    /// The events that the destination discards or truncates although it reports success: `{ older_than: 18h, larger_than: 1MB }`.
    /// They are sent, but become dead letters.
    pub discards: Option<Discards>,
    /// How to connect.
    #[serde(flatten)]
    pub connection: ConnectionSettings,
}

/// HTTP method.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize, schemars::JsonSchema,
)]
#[serde(rename_all = "UPPERCASE")]
pub enum HttpMethod {
    /// Send POST requests.
    #[default]
    Post,
    /// Send PUT requests.
    Put,
    /// Send PATCH requests.
    Patch,
}

/// Request body format.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, serde::Deserialize, schemars::JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum BodyFormat {
    /// One JSON object per line.
    #[default]
    Ndjson,
    /// One JSON array of objects.
    JsonArray,
    /// One JSON object, with one request per event.
    Event,
}

/// A request header whose value may depend on the event.
#[derive(Debug)]
struct Header {
    name: HeaderName,
    /// The name as spelled in the pipeline file.
    configured_name: String,
    value: Template,
    /// The value, if it references no fields.
    constant: Option<HeaderValue>,
}

/// The `http` sink.
#[derive(Debug)]
pub struct HttpSink {
    method: Verb,
    format: BodyFormat,
    body: Option<BodyTemplate>,
    envelope: Option<RequestEnvelope>,
    discards: Option<Discards>,
    compression: Compression,
    /// The URL, if it references no fields.
    url: Option<Url>,
    pattern: Template,
    headers: Vec<Header>,
    /// Fields referenced by the URL, the headers and the body's index. Their values form an event's group.
    fields: Vec<Field>,
    unanswered: UnansweredKeys,
    /// The URL as shown in messages.
    display_url: String,
    client: HttpClient,
}

fn build(given: &Settings<'_>, diags: &mut Diags) -> Option<AnySink> {
    let settings: HttpSettings = given.read(diags)?;
    let before = diags.findings.len();
    let template = Template::from_setting(&settings.url, given, &["url"], diags);
    let endpoint = template.as_ref().and_then(|template| read_url(&settings.url, template, given, diags));
    let headers: Vec<Header> =
        settings.headers.iter().filter_map(|(name, value)| read_header(name, value, given, diags)).collect();
    let body = settings.body.as_ref().and(given.node.get("body"));
    let body = body.map(|node| BodyTemplate::from_settings(&Settings { node, ..*given }, diags));
    let envelope = settings
        .envelope
        .as_ref()
        .and_then(|_| RequestEnvelope::from_settings(&given.at(&["envelope"]), diags));
    if envelope.is_some() && settings.format.is_some_and(|format| format != BodyFormat::JsonArray) {
        let help = Some("remove `format`".to_owned());
        diags.error(
            given.range_at(&["format"]),
            "an `envelope` needs the format `json_array`",
            "this format",
            help,
        );
    }
    let client = HttpClient::from_settings(&settings.connection, given, diags);
    if diags.has_errors_after(before) {
        return None;
    }
    let (pattern, endpoint, mut client) = (template?, endpoint?, client?);
    client.use_endpoint(&endpoint);
    client.mask_path(&settings.url, given, &["url"]);
    for (name, value) in &settings.headers {
        client.mask_header(name, value, given);
    }

    let url = pattern.as_constant().is_some().then_some(endpoint.url.clone());
    // A webhook's path is its secret, even if it looks like words. So a variable with the whole address hides it.
    let path = endpoint.url.path().trim_end_matches('/');
    let written = given.text_at(&["url"], &settings.url);
    let slash = path_start(&settings.url);
    let is_path_secret = !path.is_empty() && written.is_value(slash);
    if is_path_secret {
        client.mask_secret(path);
    }

    // If the path depends on the event, messages show only the host.
    let origin = endpoint.url.origin().ascii_serialization();
    let display_url = match &url {
        Some(_) if is_path_secret => format!("{origin}/***"),
        Some(url) => client.display_url(url),
        None => origin,
    };
    let mut fields = Vec::new();
    let values = headers.iter().map(|header| &header.value);
    let index = body.as_ref().and_then(BodyTemplate::index);
    for (field, _) in [&pattern].into_iter().chain(values).chain(index).flat_map(Template::fields) {
        if !fields.contains(&field) {
            fields.push(field);
        }
    }
    let method = match settings.method {
        HttpMethod::Post => Verb::POST,
        HttpMethod::Put => Verb::PUT,
        HttpMethod::Patch => Verb::PATCH,
    };
    Some(AnySink::Network(Box::new(HttpSink {
        method,
        format: settings.format.unwrap_or(if envelope.is_some() {
            BodyFormat::JsonArray
        } else if body.is_some() {
            BodyFormat::Event
        } else {
            BodyFormat::Ndjson
        }),
        body,
        envelope,
        discards: settings.discards,
        compression: settings.compression,
        display_url,
        url,
        pattern,
        headers,
        fields,
        unanswered: UnansweredKeys::default(),
        client,
    })))
}

/// Parses the URL with `x` substituted for each field. Fields are allowed only after the host.
fn read_url(
    text: &str,
    template: &Template,
    given: &Settings<'_>,
    diags: &mut Diags,
) -> Option<EndpointAddress> {
    let range = given.range_at(&["url"]);
    if let Some(constant) = template.as_constant() {
        return EndpointAddress::parse(constant, range, diags);
    }
    let (before, after) = text.split_at(path_start(text));
    if before.contains(['{', '}', '@']) {
        let message = "a URL template can have fields only after the host and cannot contain credentials";
        let help = Some("use auth: for user and password".to_owned());
        diags.error(range, message, "here", help);
        return None;
    }
    // Build a sample URL with every field substituted. Literal braces are rare enough to ignore.
    let mut sample = before.to_owned();
    let mut inside = false;
    for letter in after.chars() {
        match letter {
            '{' => inside = true,
            '}' => {
                inside = false;
                sample.push('x');
            }
            _ if !inside => sample.push(letter),
            _ => {}
        }
    }
    EndpointAddress::parse(&sample, range, diags)
}

fn read_header(name: &str, value: &str, given: &Settings<'_>, diags: &mut Diags) -> Option<Header> {
    let path = ["headers", name];
    let mut report = |message: &str| diags.error(given.range_at(&path), message, "here", None);
    let Ok(header_name) = HeaderName::from_bytes(name.as_bytes()) else {
        report(&format!("`{name}` is not a valid header name"));
        return None;
    };
    if matches!(
        header_name.as_str(),
        "content-length"
            | "content-encoding"
            | "transfer-encoding"
            | "connection"
            | "host"
            | "idempotency-key"
    ) {
        report(&format!("`{name}` is set by mcpp itself"));
        return None;
    }
    let template = Template::from_setting(value, given, &path, diags)?;
    let constant = match template.as_constant().map(|text| HeaderValue::from_str(text.trim())) {
        Some(Ok(mut value)) => {
            value.set_sensitive(true);
            Some(value)
        }
        Some(Err(_)) => {
            let message = format!("the value of `{name}` must be a single line of plain text");
            diags.error(given.range_at(&path), message, "here", None);
            return None;
        }
        None => None,
    };
    Some(Header { name: header_name, configured_name: name.to_owned(), value: template, constant })
}

/// Idempotency keys of requests that the server may still be processing, because they have had no final response.
/// Each has the time of its first 409 response.
#[derive(Debug, Default)]
struct UnansweredKeys(Mutex<VecDeque<(u128, Option<Nanos>)>>);

impl UnansweredKeys {
    /// Maximum keys remembered. The limit evicts keys of requests that are never retried because their events were
    /// regrouped.
    const MAX_KEYS: usize = 4096;

    /// Records an attempt; returns whether it is a retry.
    fn begin(&self, key: u128) -> bool {
        let mut keys = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let is_repeated = keys.iter().any(|(known, _)| *known == key);
        if !is_repeated {
            keys.push_back((key, None));
            if keys.len() > Self::MAX_KEYS {
                keys.pop_front();
            }
        }
        is_repeated
    }

    /// Records a conflict, which began at `since` unless it is already known. Returns whether it may still resolve.
    fn may_wait(&self, key: u128, since: Nanos, now: Nanos) -> bool {
        let mut keys = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let known = keys.iter_mut().find(|(known, _)| *known == key);
        now - known.map_or(since, |(_, first)| *first.get_or_insert(since)) < MAX_CONFLICT_WAIT
    }

    /// Removes a key after a final response.
    fn end(&self, key: u128) {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).retain(|(known, _)| *known != key);
    }
}

impl HttpSink {
    fn content_type(&self) -> HeaderValue {
        HeaderValue::from_static(if self.format == BodyFormat::Ndjson {
            "application/x-ndjson"
        } else {
            "application/json"
        })
    }

    /// Builds a request's URL and headers.
    fn url_and_headers(&self, request: &Request) -> Result<(Url, HeaderMap), RequestError> {
        let rejected = |what: &str| RequestError::Rejected {
            status: None,
            reason: format!("cannot build a request for this event: {what}"),
        };
        let mut values = TargetValues::from_request(request);
        let url = match &self.url {
            Some(url) => url.clone(),
            None => {
                let text = values.render_url(&self.pattern)?;
                Url::parse(&String::from_utf8_lossy(&text))
                    .map_err(|why| rejected(&format!("invalid URL: {why}")))?
            }
        };
        let mut headers = HeaderMap::new();
        headers.insert(CONTENT_TYPE, self.content_type());
        if let Some(encoding) = self.compression.name() {
            headers.insert(CONTENT_ENCODING, HeaderValue::from_static(encoding));
        }
        for header in &self.headers {
            let value = match &header.constant {
                Some(value) => value.clone(),
                None => {
                    let text = values.render_header(&header.value)?;
                    let mut value = HeaderValue::from_bytes(text.trim_ascii())
                        .map_err(|_| rejected(&format!("invalid value for header {}", header.name)))?;
                    value.set_sensitive(true);
                    value
                }
            };
            headers.insert(&header.name, value);
        }
        Ok((url, headers))
    }

    async fn send_once(&self, request: &Request) -> Result<SinkResponse, RequestError> {
        let (url, headers) = self.url_and_headers(request)?;
        let key = request.id();
        let is_repeated = self.unanswered.begin(key);
        let now = unix_now();
        // The halves of a split request have new keys, but must not restart the wait.
        let since = request.first_attempt_at.filter(|_| !is_repeated).unwrap_or(now);
        let outgoing = self
            .client
            .request(self.method.clone(), url)
            .headers(headers)
            .header("Idempotency-Key", format!("{key:032x}"))
            .body(request.body().clone());
        let reply = self.client.send(outgoing, &self.display_url, SHORT_RESPONSE_LIMIT).await?;
        let result = match in_progress(&reply, is_repeated) && self.unanswered.may_wait(key, since, now) {
            true => {
                let (to, status, excerpt) = (&self.display_url, reply.status, reply.body_excerpt());
                let reason = format!(
                    "{to} answered {status}: it is still working on an earlier attempt of this request, which is sent again with the \
                     same Idempotency-Key{}{excerpt}",
                    if excerpt.is_empty() { "" } else { ": " }
                );
                // A zero delay prevents splitting, which would change the idempotency key.
                Err(RequestError::Retryable { reason, after: reply.retry_after().or(Some(Duration::ZERO)) })
            }
            false => reply.check_with_format_hint(&self.display_url, self.compression, "format"),
        };
        if !matches!(result, Err(RequestError::Retryable { .. } | RequestError::ServerError { .. })) {
            self.unanswered.end(key);
        }

        if self.envelope.is_none()
            && let Some(stored) = splunk::stored_events(&reply, request)
        {
            return Ok(SinkResponse::Stopped { stored });
        }
        let has_index = self.body.as_ref().is_some_and(|body| body.index().is_some());
        match result {
            Ok(()) => Ok(self
                .discards
                .as_ref()
                .map_or(SinkResponse::AllStored, |limits| limits.judge(request, now))),
            Err(RequestError::Rejected { reason, .. })
                if let Some(remedy) = splunk::remedy(&reply, has_index) =>
            {
                Err(RequestError::Denied { reason: format!("{reason}; {remedy}") })
            }
            Err(error) => Err(error),
        }
    }
}

/// Whether the response means that an earlier attempt of this request is still being processed, per section 2.6 of the
/// draft "The Idempotency-Key HTTP Header Field". After a restart, only the response reveals the earlier attempt.
fn in_progress(reply: &HttpResponse, is_repeated: bool) -> bool {
    if reply.status.as_u16() != 409 {
        return false;
    }
    let text = reply.body_excerpt().to_ascii_lowercase().replace([' ', '-', '_'], "");
    is_repeated
        || reply.retry_after().is_some()
        || IN_PROGRESS_PHRASES.iter().any(|phrase| text.contains(phrase))
}

impl NetworkSink for HttpSink {
    fn check(&self, input: &Schema, given: &Settings<'_>, diags: &mut Diags) {
        self.pattern.check_at(input, given, &["url"], diags);
        if let Some(body) = &self.body {
            body.check(input, given, diags);
        }
        for header in &self.headers {
            header.value.check_at(input, given, &["headers", &header.configured_name], diags);
        }
    }

    fn demand(&self) -> FieldDemand {
        let Some(fields) = self.body.as_ref().and_then(BodyTemplate::fields) else {
            return FieldDemand::all();
        };
        FieldDemand::only(fields.chain(self.fields.iter().copied()))
    }

    fn encode(&self, event: Event<'_>, chunk: &mut Chunk) {
        let id = event.id();
        let mut group = 0;
        if !self.fields.is_empty() {
            let mut values = std::mem::take(&mut chunk.scratch);
            values.clear();
            let fields = PartFields { all: &self.fields, may_read_record: true };
            chunk.shared.write(&event, fields, &mut values, |out| {
                write_group(&event, &self.fields, out);
                0
            });
            group = chunk.group(&values);
            chunk.scratch = values;
        } else if chunk.groups.is_empty() {
            chunk.groups.push(String::new());
        }
        let mut header_len = 0;
        match &self.body {
            Some(body) => header_len = body.encode(&event, chunk),
            None => ndjson::encode_sent(&event, id, &mut chunk.bytes),
        }
        chunk.end_frame_with(&event, Some(id), header_len, group);
    }

    fn delivery(&self) -> DeliveryOptions {
        let options = DeliveryOptions {
            has_groups: !self.fields.is_empty(),
            // A table's key usually has the time beside the id.
            needs_stable_times: self.body.as_ref().is_none_or(BodyTemplate::has_time)
                || self.fields.contains(&Field::TIMESTAMP),
            ..DeliveryOptions::default()
        };
        match self.format {
            // Compensate for single-event requests with more concurrency.
            BodyFormat::Event => DeliveryOptions { events: 1, in_flight: 16, ..options },
            _ => DeliveryOptions {
                envelope_bytes: self.envelope.as_ref().map_or(0, RequestEnvelope::size),
                ..options
            },
        }
    }

    /// The values of the fields in the URL and the headers, as in `deployment=shop`.
    fn group_name(&self, group: &str, _frame: &RequestFrame<'_>) -> Option<String> {
        // The first release's groups are the rendered URL and headers.
        (!group.is_empty() && !group.contains('\n')).then(|| mask_text(&group.replace('&', " ")))
    }

    fn build_body(&self, request: &Request) -> Result<RequestBody, String> {
        let lines = || {
            request
                .iter_frames()
                .map(|frame| body::expand(&frame, self.body.as_ref()))
                .collect::<Result<Vec<_>, _>>()
        };
        let body = match self.format {
            BodyFormat::Ndjson if request.iter_frames().all(|frame| frame.header.is_empty()) => {
                request.frame_bytes()
            }
            BodyFormat::Ndjson => lines()?.concat().into(),
            BodyFormat::JsonArray => {
                let mut body = Vec::with_capacity(request.size() + 2);
                for piece in request.iter_frames() {
                    body.push(if body.is_empty() { b'[' } else { b',' });
                    body.extend_from_slice(body::expand(&piece, self.body.as_ref())?.trim_ascii_end());
                }
                body.push(b']');
                match &self.envelope {
                    Some(RequestEnvelope { before, after }) => [&before[..], &body, after].concat().into(),
                    None => RequestBody::from(body),
                }
            }
            // Occurs only with `delivery: {events: N}`; the error halves the request until it holds one event.
            BodyFormat::Event if request.len() > 1 => {
                return Err("a request can hold only one event".to_owned());
            }
            BodyFormat::Event => lines()?.concat().trim_ascii_end().to_vec().into(),
        };
        self.compression.compress(body)
    }

    fn send<'a>(&'a self, request: &'a Request) -> BoxFuture<'a, Result<SinkResponse, RequestError>> {
        Box::pin(self.send_once(request))
    }

    fn probe(&self) -> BoxFuture<'_, Result<String, RequestError>> {
        Box::pin(self.ask_without_events())
    }
}

#[cfg(test)]
mod tests;
