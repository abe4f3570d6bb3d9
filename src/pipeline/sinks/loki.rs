//! `loki`: sends events to Grafana Loki through its push API.
//!
//! * A stream is identified by a few low-cardinality labels. All other fields are structured metadata.
//! * By default one request is in flight, so a stream's entries arrive in read order, or by time if they are an hour apart.
//! * Entries that Loki reports as ignored become dead letters with its reason; [`stream_states`] sees to it that Loki reports
//!   them. Entries with an unknown outcome are resent; Loki deduplicates them.
//! * Structured metadata that Loki does not accept moves into the line; see [`limits`].
//!
//! Entries have no sequence numbers: Loki stores two events with the same stream, time and line as one.
//!
//! Loki before version 3, or with a schema before v13, accepts no structured metadata.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use reqwest::Url;
use reqwest::header::HeaderName;

use crate::base::config::{Diags, Settings};
use crate::base::event::{BoxFuture, Event, Field, Schema, unix_now};
use crate::base::lexer::short_text::PaddedText;

use crate::base::text::event_fields::check_time_is_kept;
use crate::base::text::template::Template;
use crate::pipeline::sinks::shared::delivery::DeliveryOptions;
use crate::pipeline::sinks::shared::http_client::{
    Compression, ConnectionSettings, EndpointAddress, GzipOrNone, HttpClient, RequestBody,
};
use crate::pipeline::sinks::shared::line_format::LineFormat;
use crate::pipeline::sinks::shared::network_sink::{
    NetworkSink, Request, RequestError, RequestFrame, SinkResponse,
};
use crate::pipeline::sinks::shared::{AnySink, Chunk, SinkKind};

pub mod entry;
mod frame;
mod limits;
mod names;
mod probe;
mod push;
pub(super) mod push_streams;
pub(super) mod response;
pub(super) mod stream_states;

pub(super) use limits::DISALLOWED;
use limits::TenantLimits;
use push_streams::Push;
use stream_states::StreamStates;

/// Registry entry for this sink.
pub const KIND: SinkKind = SinkKind {
    name: "loki",
    summary: "pushes events to Grafana Loki",
    schema: || schemars::schema_for!(LokiSettings),
    build,
};

/// Path of the push API.
const PUSH_PATH: &str = "/loki/api/v1/push";

/// The header that names the tenant.
const TENANT: HeaderName = HeaderName::from_static("x-scope-orgid");

/// Default stream labels.
const DEFAULT_LABELS: &[(&str, &str)] = &[
    ("deployment", "{deployment}"),
    ("level", "{level}"),
    ("service_name", "{deployment}"),
    ("stream", "{stream}"),
    ("template", "{template}"),
];

/// Default structured metadata.
const DEFAULT_METADATA: &[(&str, &str)] = &[
    ("id", "{id}"),
    ("container", "{container}"),
    ("tool", "{tool.name}"),
    ("tool_call", "{tool.call}"),
    ("tool_error", "{tool.error}"),
    ("tool_fault", "{tool.fault}"),
    ("tool_duration_ms", "{tool.duration}"),
    ("event_kind", "{event.kind}"),
    ("logger", "{logger}"),
    ("host", "{host}"),
    ("image", "{image}"),
];

/// Label for events that have no other, because Loki requires at least one. The value is Loki's own default service
/// name.
const FALLBACK_LABEL: (&str, &str) = ("service_name", "unknown_service");

/// Fields whose value is unique, or nearly, per event.
const HIGH_CARDINALITY_FIELDS: [Field; 6] =
    [Field::ID, Field::MESSAGE, Field::RAW, Field::TIMESTAMP, Field::ENGINE_TIME, Field::TOOL_DURATION];

/// Pushes events to [Grafana Loki](../reference/destinations.md#loki). An entry that Loki ignores, such as one that is too
/// old or too long, becomes a dead letter with Loki's reason. Loki stores identical lines with the same labels and time once.
///
/// Fields become structured metadata, with `_` for the characters that Loki forbids in a name. If Loki does not accept them,
/// as before version 3 or beyond 128 fields, mcpp appends them to the line instead, unless that is `raw`.
#[derive(Clone, Debug, serde::Deserialize, schemars::JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct LokiSettings {
    /// Loki URL: `http://loki:3100`. `/loki/api/v1/push` is appended unless the URL has a path.
    pub url: String,
    /// Tenant, sent as `X-Scope-OrgID`. Fields in braces are replaced by their values: `"{template}"`. Each tenant gets
    /// separate requests.
    #[serde(default)]
    pub tenant: Option<String>,
    /// Stream labels. Values may contain fields in braces; empty labels are omitted. Each combination of values creates
    /// a stream, so use only low-cardinality fields. Default: `deployment`, `level`, `service_name` (the deployment),
    /// `stream` and `template`.
    #[serde(default)]
    pub labels: Option<BTreeMap<String, String>>,
    /// Structured metadata, in the same syntax as `labels`; high cardinality is fine here. Default: `id`, `container`,
    /// `tool`, `tool_call`, `tool_error`, `tool_fault`, `tool_duration_ms`, `event_kind`, `logger`, `host` and `image`, if the event
    /// has them.
    #[serde(default)]
    pub metadata: Option<BTreeMap<String, String>>,
    /// Also add the record's own fields, such as `trace_id`, and fields set by stages to the structured metadata.
    /// Default: `true`, unless `format` is `json` or `raw`, which already contain them.
    #[serde(default)]
    pub fields: Option<bool>,
    /// Line format: a template such as `"{message}"`, `json` (the event as `mcpp logs --format json` shows it) or `raw`
    /// (the record as it was read).
    #[serde(default = "message")]
    pub format: String,
    /// Request encoding.
    #[serde(default)]
    pub encoding: PushEncoding,
    /// Request compression. Without it, protobuf is compressed with Snappy, which sends 50 % more bytes. Servers that
    /// only imitate Loki may accept `gzip` only with JSON.
    #[serde(default)]
    #[schemars(with = "GzipOrNone")]
    pub compression: Compression,
    /// Additional request headers, such as a gateway's key.
    #[serde(default)]
    pub headers: BTreeMap<String, String>,
    /// How to connect.
    #[serde(flatten)]
    pub connection: ConnectionSettings,
}

fn message() -> String {
    "{message}".to_owned()
}

/// Request encoding.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize, schemars::JsonSchema,
)]
#[serde(rename_all = "snake_case")]
pub enum PushEncoding {
    /// Protobuf: the cheapest for both sides.
    #[default]
    Protobuf,
    /// JSON, for proxies that inspect requests.
    Json,
}

/// A label or structured metadata pair with a templated value.
#[derive(Debug)]
struct LabelTemplate {
    name: String,
    padded_name: PaddedText,
    template: Template,
}

impl LabelTemplate {
    fn new(name: &str, template: Template) -> LabelTemplate {
        LabelTemplate { name: name.to_owned(), padded_name: PaddedText::new(name.as_bytes()), template }
    }
}

/// The fields that the labels depend on.
#[derive(Debug)]
struct LabelFields {
    all: Vec<Field>,
    /// Each label is a constant or a single built-in field.
    are_built_in: bool,
}

impl LabelFields {
    fn of(labels: &[LabelTemplate]) -> LabelFields {
        let is_built_in = |LabelTemplate { template, .. }: &LabelTemplate| {
            template.as_constant().is_some()
                || template.as_field().is_some_and(|field| field.known().is_some())
        };
        LabelFields {
            all: labels.iter().flat_map(|label| label.template.fields()).map(|(field, _)| field).collect(),
            are_built_in: labels.iter().all(is_built_in),
        }
    }
}

/// The `loki` sink.
#[derive(Debug)]
pub struct Loki {
    url: Url,
    /// The URL as shown in messages.
    display_url: String,
    tenant: Option<Template>,
    /// Sorted by name.
    labels: Vec<LabelTemplate>,
    label_fields: LabelFields,
    metadata: Vec<LabelTemplate>,
    fields: bool,
    line: LineFormat,
    encoding: PushEncoding,
    compression: Compression,
    /// Whether `labels` and `metadata`, respectively, were set explicitly; only then are their fields checked.
    configured: [bool; 2],
    /// Limits learned from Loki's responses.
    tenants: TenantLimits,
    streams: StreamStates,
    /// Whether each warning was logged: structured metadata is disabled; an event has too much of it.
    logged: [AtomicBool; 2],
    client: HttpClient,
}

fn build(given: &Settings<'_>, diags: &mut Diags) -> Option<AnySink> {
    let settings: LokiSettings = given.read(diags)?;
    let before = diags.findings.len();
    let endpoint = EndpointAddress::parse(&settings.url, given.range_at(&["url"]), diags);
    let tenant = settings.tenant.as_ref().map(|text| Template::from_setting(text, given, &["tenant"], diags));
    let labels = named_templates(settings.labels.as_ref(), DEFAULT_LABELS, "labels", given, diags);
    let metadata = named_templates(settings.metadata.as_ref(), DEFAULT_METADATA, "metadata", given, diags);
    let line = LineFormat::parse(&settings.format, given, "", diags);
    let tenant_header = settings.headers.keys().find(|name| TENANT == name.as_str());
    if let Some(name) = tenant_header.filter(|_| tenant.is_some()) {
        let help = Some("remove one of them".to_owned());
        diags.error(given.key_at(&["headers", name]), "`tenant` sets this header too", "here", help);
    }
    let client = HttpClient::from_settings(&settings.connection, given, diags)
        .map(|client| client.with_headers(&settings.headers, given, diags));
    if diags.has_errors_after(before) {
        return None;
    }
    let (mut endpoint, mut client, line) = (endpoint?, client?, line?);
    client.use_endpoint(&endpoint);
    client.mask_path(&settings.url, given, &["url"]);
    if endpoint.url.path() == "/" {
        endpoint.url.set_path(PUSH_PATH);
    }
    let holds_all = matches!(line, LineFormat::Json | LineFormat::Beats | LineFormat::Raw);
    Some(AnySink::Network(Box::new(Loki {
        display_url: client.display_url(&endpoint.url),
        url: endpoint.url,
        tenant: tenant.flatten(),
        label_fields: LabelFields::of(labels.as_ref()?),
        labels: labels?,
        metadata: metadata?,
        fields: settings.fields.unwrap_or(!holds_all),
        line,
        encoding: settings.encoding,
        compression: settings.compression,
        configured: [settings.labels.is_some(), settings.metadata.is_some()],
        tenants: TenantLimits::default(),
        streams: StreamStates::default(),
        logged: Default::default(),
        client,
    })))
}

/// Parses name-template pairs, sorted by name, and reports errors.
fn named_templates(
    configured: Option<&BTreeMap<String, String>>,
    default: &[(&str, &str)],
    key: &str,
    given: &Settings<'_>,
    diags: &mut Diags,
) -> Option<Vec<LabelTemplate>> {
    let Some(configured) = configured else {
        let named = |(name, text): &(&str, &str)| Some(LabelTemplate::new(name, Template::parse(text).ok()?));
        return default.iter().map(named).collect();
    };
    let mut found = Vec::new();
    for (name, text) in configured {
        let path = [key, name.as_str()];
        if !names::is_valid(name) || name.starts_with("__") {
            let message = format!("invalid Loki label name '{name}'");
            let help = Some("use letters, digits and _; do not start with a digit or __".to_owned());
            diags.error(given.range_at(&path), message, "here", help);
            continue;
        }
        let Some(template) = Template::from_setting(text, given, &path, diags) else { continue };
        if key == "labels" {
            for (field, bytes) in
                template.fields().filter(|(field, _)| HIGH_CARDINALITY_FIELDS.contains(field))
            {
                let message = format!(
                    "'{}' has too many values for a label: each event would create a new stream",
                    field.name()
                );
                let help = Some("move it under metadata:".to_owned());
                diags.error(given.range_in(&path, bytes), message, "here", help);
            }
        }
        found.push(LabelTemplate::new(name, template));
    }
    Some(found)
}

impl NetworkSink for Loki {
    fn check(&self, input: &Schema, given: &Settings<'_>, diags: &mut Diags) {
        if let Some(tenant) = &self.tenant {
            tenant.check(input, given, "tenant", diags);
        }
        for (all, key, configured) in
            [(&self.labels, "labels", self.configured[0]), (&self.metadata, "metadata", self.configured[1])]
        {
            for named in all.iter().filter(|_| configured) {
                named.template.check_at(input, given, &[key, &named.name], diags);
            }
        }
        self.line.check(input, given, diags);
        if self.line != LineFormat::Json {
            check_time_is_kept(input, given, diags);
        }
    }

    fn encode(&self, event: Event<'_>, chunk: &mut Chunk) {
        frame::encode(self, &event, chunk);
    }

    fn delivery(&self) -> DeliveryOptions {
        // One request at a time, because a stream rejects entries an hour behind its newest. Loki's own agents also
        // send 1 MiB.
        DeliveryOptions {
            bytes: 1 << 20,
            in_flight: 1,
            linger: Duration::from_millis(100),
            has_groups: self.tenant.as_ref().is_some_and(|tenant| tenant.as_constant().is_none()),
            needs_stable_times: true,
            ..DeliveryOptions::default()
        }
    }

    fn group_name(&self, group: &str, _piece: &RequestFrame<'_>) -> Option<String> {
        Some(format!("tenant {group}"))
    }

    fn preview(&self, group: &str, _frame: &RequestFrame<'_>) -> Result<Vec<(&'static str, String)>, String> {
        Ok(vec![("tenant", group.to_owned())])
    }

    fn first_part(&self, request: &Request) -> Option<Vec<usize>> {
        self.streams.first_part(&Push::new(request, &entry::LokiFormat), unix_now())
    }

    fn build_body(&self, request: &Request) -> Result<RequestBody, String> {
        self.to_body(request)
    }

    fn send<'a>(&'a self, request: &'a Request) -> BoxFuture<'a, Result<SinkResponse, RequestError>> {
        Box::pin(self.send_once(request))
    }

    fn probe(&self) -> BoxFuture<'_, Result<String, RequestError>> {
        Box::pin(probe::probe(self))
    }

    fn dead_letter_body<'a>(&self, piece: &RequestFrame<'a>) -> Cow<'a, [u8]> {
        entry::dead_letter_json(piece)
    }
}

#[cfg(test)]
mod tests;
