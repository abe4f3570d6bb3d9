//! `otlp`: sends events as OpenTelemetry log records, or tool calls as spans, to a Collector or another OTLP receiver.
//!
//! * HTTP and gRPC carry the same request: resources, scopes and records, named as in `docs/fields.md`. [`trace_span`]
//!   maps calls to spans.
//! * A record resent after a failure may arrive twice; `log.record.uid` identifies the duplicates.

use std::collections::BTreeMap;
use std::time::Duration;

use opentelemetry_proto::tonic::collector::logs::v1::ExportLogsServiceRequest;
use reqwest::Method;
use reqwest::header::{CONTENT_ENCODING, CONTENT_TYPE, HeaderMap, HeaderName, HeaderValue, TE};

use crate::config::diagnostic::Severity;
use crate::config::units::Interval;
use crate::config::{Diags, Settings};
use crate::event::{BoxFuture, Field, Schema};

use crate::output::delivery::DeliveryOptions;
use crate::output::http_client::{
    self, AuthSettings, BoundedBody, Compression, ConnectionSettings, HttpClient, HttpResponse, HttpVersion,
    SHORT, TlsSettings,
};
use crate::output::network_sink::{NetworkSink, Request, RequestError, RequestFrame, SinkResponse};
use crate::output::template::Template;
use crate::output::{AnySink, Chunk, Event, EventInterest, SendError, SinkKind, settings};

mod endpoint;
mod record;
mod request;
mod response;
mod trace_span;

use endpoint::{EndpointUrl, ReceiverEndpoint};

/// Registry entry for this sink.
pub const KIND: SinkKind = SinkKind {
    name: "otlp",
    summary: "sends events as OpenTelemetry logs, or tool calls as traces",
    schema: || schemars::schema_for!(OtlpSettings),
    build,
};

/// The OpenTelemetry signal to send.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, serde::Deserialize, schemars::JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum OtlpSignal {
    /// Every event as a log record.
    #[default]
    Logs,
    /// Every finished tool call as a span.
    Traces,
}

impl OtlpSignal {
    /// The HTTP path.
    fn path(self) -> &'static str {
        match self {
            OtlpSignal::Logs => "/v1/logs",
            OtlpSignal::Traces => "/v1/traces",
        }
    }

    /// The gRPC method path.
    fn export(self) -> &'static str {
        match self {
            OtlpSignal::Logs => "/opentelemetry.proto.collector.logs.v1.LogsService/Export",
            OtlpSignal::Traces => "/opentelemetry.proto.collector.trace.v1.TraceService/Export",
        }
    }

    /// Plural name of the signal's items, for messages.
    fn words(self) -> &'static str {
        match self {
            OtlpSignal::Logs => "log records",
            OtlpSignal::Traces => "spans",
        }
    }
}

/// Sends events as OpenTelemetry log records to a Collector or another OTLP receiver. Errors that OTLP defines as
/// retryable, and any 5xx, are retried, honouring `Retry-After` or `RetryInfo`. A rejected request is halved until one
/// record remains, which becomes a dead letter. A partial success does not identify the rejected records and must not
/// be retried, so all records of that request become dead letters with that reason.
#[derive(Clone, Debug, serde::Deserialize, schemars::JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct OtlpSettings {
    /// Receiver URL: `http://collector:4318` for HTTP, `http://collector:4317` for gRPC. Over HTTP, `/v1/logs` or
    /// `/v1/traces` is appended unless already present, even after a path as in `http://loki:3100/otlp`. If the
    /// receiver does not have the resulting path, the URL is used unchanged.
    pub url: String,
    /// Signal to send. With `traces`, each finished tool call becomes one span, `tools/call NAME`, with the attributes
    /// of OpenTelemetry's MCP conventions; all other events are dropped as `filtered`. A span ends at the time of the
    /// line that logs the call's end and starts one duration earlier. A call without a duration gets a zero-length
    /// span; one without a time gets no span. Spans are grouped into traces by the line's `trace_id`, else by
    /// `session_id`, else one trace per call. Requires an earlier `extract` stage. In mcpp's own exports, every record
    /// with a duration becomes a span.
    #[serde(default)]
    pub signal: OtlpSignal,
    /// Transport protocol.
    #[serde(default)]
    pub protocol: OtlpProtocol,
    /// Request compression: `gzip` or `none`; over HTTP also `zstd`.
    #[serde(default = "gzip")]
    #[schemars(default = "gzip")]
    pub compression: Compression,
    /// Additional request headers, such as a vendor's API key.
    #[serde(default)]
    pub headers: BTreeMap<String, String>,
    /// Resource attributes to add or override: `deployment.environment.name: production`. Fields in braces are replaced
    /// by their values; empty attributes are omitted. By default the resource has `service.name` (the deployment),
    /// `container.id`, `container.name`, `mcp.template`, `host.name`, `container.image.name` and
    /// `container.label.NAME`, if known.
    #[serde(default)]
    pub resource: BTreeMap<String, String>,
    /// Add the raw record as `log.record.original`. Always added for records that are not valid UTF-8.
    #[serde(default)]
    pub original: bool,
    /// Authentication credentials.
    #[serde(default)]
    pub auth: Option<AuthSettings>,
    /// TLS settings.
    #[serde(default)]
    pub tls: TlsSettings,
    /// Proxy URL. If unset, `HTTPS_PROXY`, `HTTP_PROXY` and `NO_PROXY` apply.
    #[serde(default)]
    pub proxy: Option<String>,
    /// Timeout for opening a connection.
    #[serde(default = "connect_timeout")]
    #[schemars(default = "connect_timeout")]
    pub connect_timeout: Interval,
}

fn gzip() -> Compression {
    Compression::Gzip
}

fn connect_timeout() -> Interval {
    Interval(Duration::from_secs(10))
}

/// Transport protocol, named as in `OTEL_EXPORTER_OTLP_PROTOCOL`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, serde::Deserialize, schemars::JsonSchema)]
pub enum OtlpProtocol {
    /// Protobuf over HTTP/1.1.
    #[default]
    #[serde(rename = "http/protobuf")]
    Protobuf,
    /// JSON over HTTP/1.1.
    #[serde(rename = "http/json")]
    Json,
    /// gRPC, which is protobuf over HTTP/2.
    #[serde(rename = "grpc")]
    Grpc,
}

/// The `otlp` sink.
#[derive(Debug)]
pub struct Otlp {
    endpoint: ReceiverEndpoint,
    signal: OtlpSignal,
    protocol: OtlpProtocol,
    compression: Compression,
    headers: HeaderMap,
    resource: Vec<(String, Template)>,
    original: bool,
    wire: HttpClient,
}

fn build(given: &Settings<'_>, diags: &mut Diags) -> Option<AnySink> {
    let settings: OtlpSettings = settings::read(given, diags)?;
    let before = diags.findings.len();
    let endpoint = http_client::EndpointAddress::read(&settings.url, given.range_at(&["url"]), diags);
    let headers = read_headers(&settings.headers, given, diags);
    let mut resource = Vec::new();
    for (name, text) in &settings.resource {
        match Template::parse(text) {
            Ok(template) => resource.push((name.clone(), template)),
            Err((bytes, message)) => {
                diags.error(given.range_in(&["resource", name], bytes), message, "here", None)
            }
        }
    }
    let is_grpc = settings.protocol == OtlpProtocol::Grpc;
    if is_grpc && settings.compression == Compression::Zstd {
        let help = Some("use gzip".to_owned());
        diags.error(given.range_at(&["compression"]), "few receivers support Zstandard over gRPC", "here", help);
    }
    let connection = ConnectionSettings {
        tls: &settings.tls,
        proxy: settings.proxy.as_deref(),
        auth: settings.auth.as_ref(),
        connect_timeout: settings.connect_timeout.0,
    };
    let wire = HttpClient::read_as(
        if is_grpc { HttpVersion::Two } else { HttpVersion::One },
        &connection,
        given,
        diags,
    );
    if diags.findings[before..].iter().any(|finding| finding.severity == Severity::Error) {
        return None;
    }
    let (mut endpoint, mut wire) = (endpoint?, wire?);
    wire.adopt(&endpoint);
    wire.hide_path(&settings.url, given);
    for (name, value) in &settings.headers {
        wire.hide_header(name, value, given);
    }
    let endpoint = if is_grpc {
        let shown = wire.shown(&endpoint.url);
        // A configured path is a prefix for the gRPC method path.
        let path = format!("{}{}", endpoint.url.path().trim_end_matches('/'), settings.signal.export());
        endpoint.url.set_path(&path);
        ReceiverEndpoint::only(EndpointUrl { url: endpoint.url, shown })
    } else {
        ReceiverEndpoint::of(endpoint.url, settings.signal, &wire)
    };
    Some(AnySink::Remote(Box::new(Otlp {
        endpoint,
        signal: settings.signal,
        protocol: settings.protocol,
        compression: settings.compression,
        headers,
        resource,
        original: settings.original,
        wire,
    })))
}

fn read_headers(all: &BTreeMap<String, String>, given: &Settings<'_>, diags: &mut Diags) -> HeaderMap {
    const OURS: [&str; 5] = ["connection", "host", "te", "transfer-encoding", "user-agent"];
    let mut headers = HeaderMap::new();
    for (name, value) in all {
        let mut wrong =
            |message: String| diags.error(given.range_at(&["headers", name]), message, "here", None);
        match (HeaderName::from_bytes(name.as_bytes()), HeaderValue::from_str(value.trim())) {
            (Err(_), _) => wrong(format!("`{name}` is not a valid header name")),
            (_, Err(_)) => wrong(format!("the value of `{name}` must be a single line of plain text")),
            (Ok(known), _)
                if OURS.contains(&known.as_str())
                    || known.as_str().starts_with("content-")
                    || known.as_str().starts_with("grpc-") =>
            {
                wrong(format!("`{name}` is set by mcpp itself"));
            }
            (Ok(known), Ok(mut value)) => {
                value.set_sensitive(true);
                headers.insert(known, value);
            }
        }
    }
    headers
}

impl Otlp {
    /// Converts a protobuf message to JSON if the protocol requires it.
    fn form(&self, message: Vec<u8>) -> Result<Vec<u8>, String> {
        match (self.protocol, self.signal) {
            (OtlpProtocol::Json, OtlpSignal::Logs) => request::json::<ExportLogsServiceRequest>(&message),
            (OtlpProtocol::Json, OtlpSignal::Traces) => request::json::<trace_span::TraceExport>(&message),
            _ => Ok(message),
        }
    }

    /// Compresses a body and, for gRPC, adds the message prefix.
    fn pack(&self, body: Vec<u8>) -> Result<BoundedBody, String> {
        let packed = self.compression.pack(body)?;
        match self.protocol {
            OtlpProtocol::Grpc => {
                response::frame(self.compression != Compression::None, &packed.whole()).map(BoundedBody::from)
            }
            _ => Ok(packed),
        }
    }

    /// Sends a body of `count` records once; returns the response and the URL that gave it.
    async fn post(&self, body: BoundedBody, count: usize) -> Result<(SinkResponse, &str), RequestError> {
        let (target, other) = self.endpoint.targets();
        if self.protocol == OtlpProtocol::Grpc {
            return Ok((self.call(target, body, count).await?, &target.shown));
        }
        let reply = self.exchange(target, body.clone()).await?;
        let answer = self.read(&reply, count, target);
        if let Some(other) = other.filter(|_| endpoint::is_missing(&reply)) {
            // Use the fallback's response only if that URL exists.
            if let Ok(reply) = self.exchange(other, body).await
                && !endpoint::is_missing(&reply)
            {
                self.endpoint.prefer(other);
                return Ok((self.read(&reply, count, other)?, &other.shown));
            }
            let reason = match answer {
                Err(RequestError::Denied { reason }) => reason,
                answer => return Ok((answer?, &target.shown)),
            };
            return Err(RequestError::Denied {
                reason: format!("{reason}; {} does not accept {} either", other.shown, self.signal.words()),
            });
        }
        Ok((answer?, &target.shown))
    }

    /// Posts a body over HTTP.
    async fn exchange(&self, target: &EndpointUrl, body: BoundedBody) -> Result<HttpResponse, RequestError> {
        let kind =
            if self.protocol == OtlpProtocol::Json { "application/json" } else { "application/x-protobuf" };
        let asked = self.wire.request(Method::POST, target.url.clone()).headers(self.headers.clone());
        let mut asked = asked.header(CONTENT_TYPE, kind).body(body);
        if let Some(packed) = self.compression.name() {
            asked = asked.header(CONTENT_ENCODING, packed);
        }
        self.wire.exchange(asked, &target.shown, SHORT).await
    }

    /// Interprets an HTTP response.
    fn read(
        &self,
        reply: &HttpResponse,
        count: usize,
        target: &EndpointUrl,
    ) -> Result<SinkResponse, RequestError> {
        if endpoint::is_page(reply) {
            let reason = format!(
                "{} answered with a web page; change `url` to the address of an OTLP receiver",
                target.shown
            );
            return Err(RequestError::Denied { reason });
        }
        if reply.status.as_u16() == 415 {
            reply.check_form(&target.shown, self.compression, "protocol")?;
        }
        response::of_http(reply, count, &target.shown)
    }

    /// Sends a body over gRPC.
    async fn call(
        &self,
        target: &EndpointUrl,
        body: BoundedBody,
        count: usize,
    ) -> Result<SinkResponse, RequestError> {
        let asked = self.wire.request(Method::POST, target.url.clone()).headers(self.headers.clone());
        let mut asked = asked.header(CONTENT_TYPE, "application/grpc").header(TE, "trailers").body(body);
        if let Some(packed) = self.compression.name() {
            asked = asked.header("grpc-encoding", packed);
        }
        let (reply, trailers) = self.wire.call(asked, &target.shown, SHORT).await?;
        response::of_grpc(&reply, &trailers, count, &target.shown)
    }
}

impl NetworkSink for Otlp {
    fn check(&self, input: &Schema, given: &Settings<'_>, diags: &mut Diags) {
        for (name, template) in &self.resource {
            template.check_at(input, given, &["resource", name], diags);
        }
        if self.signal == OtlpSignal::Traces && input.get(Field::TOOL_END).is_none() {
            let help = Some("put the stage `extract: tools` before it".to_owned());
            diags.error(
                given.range_at(&["signal"]),
                "no event here has tool call fields",
                "sends nothing",
                help,
            );
        }
    }

    fn takes(&self, event: &Event<'_>) -> bool {
        self.signal == OtlpSignal::Logs || trace_span::went(event).is_some()
    }

    fn wants(&self) -> EventInterest {
        if self.signal == OtlpSignal::Logs { EventInterest::Everything } else { EventInterest::ToolEvents }
    }

    fn encode(&self, event: Event<'_>, chunk: &mut Chunk) {
        if chunk.groups.is_empty() {
            chunk.groups.push(String::new());
        }
        let (id, start) = (event.id(), chunk.bytes.len());
        let resource = record::resource(&event, &self.resource);
        let span = (self.signal == OtlpSignal::Traces).then(|| trace_span::of(&event).unwrap_or_default());
        let scope = if span.is_some() { Some(trace_span::scope()) } else { record::scope(&event) };
        request::write_head(&resource, scope.as_ref(), &mut chunk.bytes);
        let head = chunk.bytes.len() - start;
        match span {
            Some(span) => request::write_body(&span, &mut chunk.bytes),
            None => request::write_body(&record::record(&event, id, self.original), &mut chunk.bytes),
        }
        chunk.end_frame_with(&event, Some(id), head, 0);
    }

    fn delivery(&self) -> DeliveryOptions {
        // Well below gRPC's default limit of 4 MiB. Also bounds the dead letters from one partial success.
        DeliveryOptions { events: 2_000, bytes: 1 << 20, ..DeliveryOptions::default() }
    }

    fn open(&self) -> Result<(), SendError> {
        Ok(())
    }

    fn finish(&self, request: &Request) -> Result<BoundedBody, String> {
        self.pack(self.form(request::protobuf(request)?)?)
    }

    fn send<'a>(&'a self, request: &'a Request) -> BoxFuture<'a, Result<SinkResponse, RequestError>> {
        Box::pin(async move { Ok(self.post(request.body().clone(), request.len()).await?.0) })
    }

    fn probe(&self) -> BoxFuture<'_, Result<String, RequestError>> {
        Box::pin(async {
            // Every receiver accepts an empty request.
            let body = self.form(Vec::new()).and_then(|body| self.pack(body));
            let body = body.map_err(|reason| RequestError::Refused { status: None, reason })?;
            let (_, shown) = self.post(body, 0).await?;
            Ok(format!("{shown} accepts {}", self.signal.words()))
        })
    }

    fn letter<'a>(&self, piece: &RequestFrame<'a>) -> std::borrow::Cow<'a, [u8]> {
        match self.signal {
            OtlpSignal::Logs => request::letter(piece),
            OtlpSignal::Traces => request::letter_of_span(piece),
        }
    }
}

#[cfg(test)]
mod tests;
