//! `otlp`: sends events as OpenTelemetry log records, or tool calls as spans, to a Collector or another OTLP receiver.
//!
//! * HTTP and gRPC carry the same request: resources, scopes and records, named as in `docs/tables/fields.md`. [`trace_span`]
//!   maps calls to spans.
//! * Loki gets its requests, and its answers are read, as by the sink `loki`.
//! * A record resent after a failure may arrive twice; `log.record.uid` identifies the duplicates.

use std::collections::BTreeMap;

use opentelemetry_proto::tonic::collector::logs::v1::ExportLogsServiceRequest;
use opentelemetry_proto::tonic::collector::trace::v1::ExportTraceServiceRequest;
use reqwest::Method;
use reqwest::header::{CONTENT_ENCODING, CONTENT_TYPE, TE};

use crate::base::config::{Diags, Settings};
use crate::base::event::{BoxFuture, Event, Field, RowFlags, Schema, unix_now};
use crate::base::net::otlp::Signal;

use crate::base::text::event_fields;
use crate::base::text::event_fields::check_time_is_kept;
use crate::base::text::template::{Template, to_utf8};
use crate::pipeline::sinks::loki::push_streams::Push;
use crate::pipeline::sinks::loki::response::{self as loki_response, RESPONSE_LIMIT};
use crate::pipeline::sinks::loki::stream_states::StreamStates;
use crate::pipeline::sinks::shared::delivery::DeliveryOptions;
use crate::pipeline::sinks::shared::http_client::{
    self, Compression, ConnectionSettings, HttpClient, HttpResponse, HttpVersion, RequestBody,
};
use crate::pipeline::sinks::shared::network_sink::{
    NetworkSink, Request, RequestError, RequestFrame, SinkResponse,
};
use crate::pipeline::sinks::shared::shared_parts::PartFields;
use crate::pipeline::sinks::shared::{AnySink, Chunk, EventInterest, SinkKind};

mod endpoint;
mod log_record;
mod loki_format;
mod received;
mod record;
mod request;
mod response;
mod trace_span;

use endpoint::{EndpointUrl, ReceiverEndpoint};
use loki_format::LokiFormat;

/// Registry entry for this sink.
pub const KIND: SinkKind = SinkKind {
    name: "otlp",
    summary: "sends events as OpenTelemetry logs, or tool calls as traces",
    schema: || schemars::schema_for!(OtlpSettings),
    build,
};

/// The OpenTelemetry signal to send.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize, schemars::JsonSchema,
)]
#[serde(rename_all = "snake_case")]
pub enum OtlpSignal {
    /// Every event as a log record.
    #[default]
    Logs,
    /// Every finished tool call as a span.
    Traces,
}

impl OtlpSignal {
    /// The signal in the protocol.
    fn to_signal(self) -> Signal {
        match self {
            OtlpSignal::Logs => Signal::Logs,
            OtlpSignal::Traces => Signal::Traces,
        }
    }

    /// Plural name of the signal's items, for messages.
    fn item_name(self) -> &'static str {
        match self {
            OtlpSignal::Logs => "log records",
            OtlpSignal::Traces => "spans",
        }
    }
}

/// Sends events as OpenTelemetry log records to a Collector or another OTLP receiver. If the receiver rejects a part of a
/// request without saying which, all records of that request become dead letters.
///
/// With `signal: traces`, it sends one span for each finished tool call instead, named `tools/call NAME`, and no other
/// events. Calls form one trace if their lines have the same `trace_id`, or else the same `session_id`.
#[derive(Clone, Debug, serde::Deserialize, schemars::JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct OtlpSettings {
    /// Receiver URL: `http://collector:4318` for HTTP, `http://collector:4317` for gRPC. Over HTTP, `/v1/logs` or
    /// `/v1/traces` is appended unless already present, even after a path as in `http://loki:3100/otlp`. If the
    /// receiver does not have the resulting path, the URL is used unchanged.
    pub url: String,
    /// Signal to send. `traces` requires an earlier `extract` stage.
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
    /// `container.label.NAME`, if known. An event from the source `otlp` keeps its resource and its scope.
    #[serde(default)]
    pub resource: BTreeMap<String, String>,
    /// Add the raw record as `log.record.original`. Always added for records that are not valid UTF-8.
    #[serde(default)]
    pub original: bool,
    /// How to connect.
    #[serde(flatten)]
    pub connection: ConnectionSettings,
}

fn gzip() -> Compression {
    Compression::Gzip
}

/// Transport protocol, named as in `OTEL_EXPORTER_OTLP_PROTOCOL`.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize, schemars::JsonSchema,
)]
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
    resource: Vec<(String, Template)>,
    /// Whether those templates have fields.
    has_resource_fields: bool,
    /// All fields that the resource depends on.
    resource_fields: Vec<Field>,
    original: bool,
    /// Set if the receiver is Loki.
    loki_streams: Option<StreamStates>,
    client: HttpClient,
}

/// The records of a request, for reading its response.
#[derive(Clone, Copy)]
enum Sent<'a> {
    Count(usize),
    ToLoki(&'a Push<'a>, &'a StreamStates),
}

fn build(given: &Settings<'_>, diags: &mut Diags) -> Option<AnySink> {
    let settings: OtlpSettings = given.read(diags)?;
    let before = diags.findings.len();
    let endpoint = http_client::EndpointAddress::parse(&settings.url, given.range_at(&["url"]), diags);
    let mut resource = Vec::new();
    for (name, text) in &settings.resource {
        let template = Template::from_setting(text, given, &["resource", name], diags);
        resource.extend(template.map(|template| (name.clone(), template)));
    }
    let is_grpc = settings.protocol == OtlpProtocol::Grpc;
    if is_grpc && settings.compression == Compression::Zstd {
        let help = Some("use gzip".to_owned());
        diags.error(
            given.range_at(&["compression"]),
            "few receivers support Zstandard over gRPC",
            "here",
            help,
        );
    }
    let client = HttpClient::with_version(
        if is_grpc { HttpVersion::Http2 } else { HttpVersion::Http1 },
        &settings.connection,
        given,
        diags,
    )
    .map(|client| client.with_headers(&settings.headers, given, diags));
    if diags.has_errors_after(before) {
        return None;
    }
    let (mut endpoint, mut client) = (endpoint?, client?);
    client.use_endpoint(&endpoint);
    client.mask_path(&settings.url, given, &["url"]);
    let endpoint = if is_grpc {
        let display_url = client.display_url(&endpoint.url);
        // A configured path is a prefix for the gRPC method path.
        let path = format!(
            "{}{}",
            endpoint.url.path().trim_end_matches('/'),
            settings.signal.to_signal().grpc_path()
        );
        endpoint.url.set_path(&path);
        ReceiverEndpoint::single(EndpointUrl { url: endpoint.url, display_url })
    } else {
        ReceiverEndpoint::resolve(endpoint.url, settings.signal, &client)
    };
    Some(AnySink::Network(Box::new(Otlp {
        loki_streams: loki_format::is_loki(&endpoint.targets().0.url).then(StreamStates::default),
        endpoint,
        signal: settings.signal,
        protocol: settings.protocol,
        compression: settings.compression,
        has_resource_fields: resource.iter().any(|(_, template)| template.as_constant().is_none()),
        resource_fields: record::resource_fields(&resource),
        resource,
        original: settings.original,
        client,
    })))
}

impl Otlp {
    /// Converts a protobuf message to JSON if the protocol requires it.
    fn transcode(&self, message: Vec<u8>) -> Result<Vec<u8>, String> {
        match (self.protocol, self.signal) {
            (OtlpProtocol::Json, OtlpSignal::Logs) => request::json::<ExportLogsServiceRequest>(&message),
            (OtlpProtocol::Json, OtlpSignal::Traces) => request::json::<ExportTraceServiceRequest>(&message),
            _ => Ok(message),
        }
    }

    /// Compresses a body and, for gRPC, adds the message prefix.
    fn compress_and_frame(&self, body: Vec<u8>) -> Result<RequestBody, String> {
        let compressed = self.compression.compress(body)?;
        match self.protocol {
            OtlpProtocol::Grpc => {
                response::frame(self.compression != Compression::None, &compressed.to_bytes())
                    .map(RequestBody::from)
            }
            _ => Ok(compressed),
        }
    }

    /// The request as Loki's streams, if it goes there.
    fn as_push<'a>(&'a self, request: &'a Request) -> Option<(Push<'a>, &'a StreamStates)> {
        self.loki_streams.as_ref().map(|states| (Push::new(request, &LokiFormat), states))
    }

    /// Sends a body once; returns the response and the URL that gave it.
    async fn post(&self, body: RequestBody, sent: Sent<'_>) -> Result<(SinkResponse, &str), RequestError> {
        let (target, other) = self.endpoint.targets();
        if let (OtlpProtocol::Grpc, Sent::Count(count)) = (self.protocol, sent) {
            return Ok((self.call_grpc(target, body, count).await?, &target.display_url));
        }
        let reply = self.exchange(target, body.clone()).await?;
        let result = self.interpret_response(&reply, sent, target);
        if let Some(other) = other.filter(|_| endpoint::is_missing(&reply)) {
            // Use the fallback's response only if that URL exists.
            if let Ok(reply) = self.exchange(other, body).await
                && !endpoint::is_missing(&reply)
            {
                self.endpoint.prefer(other);
                return Ok((self.interpret_response(&reply, sent, other)?, &other.display_url));
            }
            let reason = match result {
                Err(RequestError::Denied { reason }) => reason,
                result => return Ok((result?, &target.display_url)),
            };
            return Err(RequestError::Denied {
                reason: format!(
                    "{reason}; {} does not accept {} either",
                    other.display_url,
                    self.signal.item_name()
                ),
            });
        }
        Ok((result?, &target.display_url))
    }

    /// Posts a body over HTTP.
    async fn exchange(&self, target: &EndpointUrl, body: RequestBody) -> Result<HttpResponse, RequestError> {
        let content_type =
            if self.protocol == OtlpProtocol::Json { "application/json" } else { "application/x-protobuf" };
        let builder = self.client.request(Method::POST, target.url.clone());
        let mut builder = builder.header(CONTENT_TYPE, content_type).body(body);
        if let Some(encoding) = self.compression.name() {
            builder = builder.header(CONTENT_ENCODING, encoding);
        }
        self.client.send(builder, &target.display_url, RESPONSE_LIMIT).await
    }

    /// Interprets an HTTP response.
    fn interpret_response(
        &self,
        reply: &HttpResponse,
        sent: Sent<'_>,
        target: &EndpointUrl,
    ) -> Result<SinkResponse, RequestError> {
        if endpoint::is_html_page(reply) {
            let reason = format!(
                "{} answered with a web page; change `url` to the address of an OTLP receiver",
                target.display_url
            );
            return Err(RequestError::Denied { reason });
        }
        if reply.status.as_u16() == 415 {
            reply.check_with_format_hint(&target.display_url, self.compression, "protocol")?;
        }

        let to = &target.display_url;
        match sent {
            // Loki refuses a request without records.
            Sent::Count(0) if reply.status.as_u16() == 422 => Ok(SinkResponse::AllStored),
            Sent::Count(count) => response::from_http(reply, count, to),
            // Other receivers have the same path, and may report a partial success. Loki's 260 means blocked.
            Sent::ToLoki(push, states) if matches!(reply.status.as_u16(), 200..=204) => {
                states.record_success(push, unix_now());
                response::from_http(reply, push.len, to)
            }
            Sent::ToLoki(push, states) => {
                loki_response::interpret(&response::with_plain_message(reply, to)?, push, states, to)
            }
        }
    }

    /// Sends a body over gRPC.
    async fn call_grpc(
        &self,
        target: &EndpointUrl,
        body: RequestBody,
        count: usize,
    ) -> Result<SinkResponse, RequestError> {
        let builder = self.client.request(Method::POST, target.url.clone());
        let mut builder = builder.header(CONTENT_TYPE, "application/grpc").header(TE, "trailers").body(body);
        if let Some(encoding) = self.compression.name() {
            builder = builder.header("grpc-encoding", encoding).header("grpc-accept-encoding", encoding);
        }
        let (reply, trailers) =
            self.client.send_with_trailers(builder, &target.display_url, RESPONSE_LIMIT).await?;
        response::from_grpc(&reply, &trailers, count, &target.display_url)
    }
}

impl NetworkSink for Otlp {
    fn check(&self, input: &Schema, given: &Settings<'_>, diags: &mut Diags) {
        check_time_is_kept(input, given, diags);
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

    fn accepts(&self, event: &Event<'_>) -> bool {
        self.signal == OtlpSignal::Logs || trace_span::call_outcome(event).is_some()
    }

    fn wants(&self) -> EventInterest {
        if self.signal == OtlpSignal::Logs { EventInterest::Everything } else { EventInterest::ToolEvents }
    }

    fn encode(&self, event: Event<'_>, chunk: &mut Chunk) {
        if chunk.groups.is_empty() {
            chunk.groups.push(String::new());
        }
        let (id, start) = (event.id(), chunk.bytes.len());
        let Chunk { bytes, scratch, shared, .. } = chunk;
        let may_read_record = event.row().flags.has(RowFlags::EXTRACTED) || self.has_resource_fields;
        let received = event.batch.origin(event.row()).origin.resource.as_deref();
        let mut write_resource = |out: &mut Vec<u8>| {
            request::write_resource(out, |out| match received {
                Some(received) => received::write_resource(&event, received, &self.resource, out),
                None => record::write_resource(&event, &self.resource, scratch, out),
            });
            0
        };
        if received.is_some() && event.batch.columns().iter().any(|(field, _)| field.is_label()) {
            write_resource(bytes);
        } else {
            shared.write(
                &event,
                PartFields { all: &self.resource_fields, may_read_record },
                bytes,
                write_resource,
            );
        }
        match self.signal {
            OtlpSignal::Logs if event.row().flags.has(RowFlags::OTLP) => {
                received::write_scope(&event, scratch, bytes)
            }
            OtlpSignal::Logs => {
                request::write_scope(&to_utf8(event_fields::known(&event, Field::LOGGER), scratch), bytes)
            }
            OtlpSignal::Traces => request::append(&trace_span::scope(), bytes),
        }
        let header_len = bytes.len() - start;
        match self.signal {
            OtlpSignal::Logs => log_record::write(&event, id, self.original, scratch, bytes),
            OtlpSignal::Traces => request::append(&trace_span::from_event(&event).unwrap_or_default(), bytes),
        }
        chunk.end_frame_with(&event, Some(id), header_len, 0);
    }

    fn delivery(&self) -> DeliveryOptions {
        // Well below gRPC's default limit of 4 MiB. Also bounds the dead letters from one partial success.
        let options = DeliveryOptions { events: 2_000, bytes: 1 << 20, ..DeliveryOptions::default() };
        // A request that overtakes another may make Loki refuse that.
        if self.loki_streams.is_some() { DeliveryOptions { in_flight: 1, ..options } } else { options }
    }

    fn first_part(&self, request: &Request) -> Option<Vec<usize>> {
        let (push, states) = self.as_push(request)?;
        states.first_part(&push, unix_now())
    }

    fn build_body(&self, request: &Request) -> Result<RequestBody, String> {
        let push = self.as_push(request).map(|(push, _)| push);
        self.compress_and_frame(self.transcode(request::protobuf(request, push.as_ref())?)?)
    }

    fn send<'a>(&'a self, request: &'a Request) -> BoxFuture<'a, Result<SinkResponse, RequestError>> {
        Box::pin(async move {
            let push = self.as_push(request);
            let sent = match &push {
                Some((push, states)) => {
                    states.record_attempt(push, unix_now());
                    Sent::ToLoki(push, states)
                }
                None => Sent::Count(request.len()),
            };
            let error = match self.post(request.body().clone(), sent).await {
                Ok((response, _)) => return Ok(response),
                Err(error) => error,
            };
            // No record causes the answer that a request without records gets too.
            if matches!(error, RequestError::Rejected { .. })
                && self.probe().await.is_err_and(|empty| empty == error)
            {
                return Err(RequestError::Denied { reason: error.to_string() });
            }
            Err(error)
        })
    }

    fn probe(&self) -> BoxFuture<'_, Result<String, RequestError>> {
        Box::pin(async {
            let body = self.transcode(Vec::new()).and_then(|body| self.compress_and_frame(body));
            let body = body.map_err(|reason| RequestError::Rejected { status: None, reason })?;
            let (_, display_url) = self.post(body, Sent::Count(0)).await?;
            Ok(format!("{display_url} accepts {}", self.signal.item_name()))
        })
    }

    fn dead_letter_body<'a>(&self, piece: &RequestFrame<'a>) -> std::borrow::Cow<'a, [u8]> {
        match self.signal {
            OtlpSignal::Logs => request::log_dead_letter_json(piece),
            OtlpSignal::Traces => request::span_dead_letter_json(piece),
        }
    }
}

#[cfg(test)]
mod tests;
