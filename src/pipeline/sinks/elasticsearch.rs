//! `elasticsearch`: indexes events through `_bulk` in Elasticsearch 7 to 9 and OpenSearch 1 to 3.
//!
//! * Documents use the event id as `_id` and the `create` operation, so retries are idempotent: a conflict (409) counts
//!   as stored.
//! * Each document has its own result. One rejected because of its fields is resent in a form that any mapping accepts
//!   ([`reduced_document`]); if that is rejected too, it becomes a dead letter.
//! * Rejections not caused by the document (permissions, full disk, closed index, shard limit) are retried until they
//!   clear.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, OnceLock, PoisonError};
use std::time::{Duration, Instant};

use reqwest::Method;
use reqwest::header::{CONTENT_ENCODING, CONTENT_TYPE};

use crate::base::config::{Diags, Settings, suggest};
use crate::base::event::{BoxFuture, Event, Field, Schema};
use crate::base::lexer::percent::percent_encode;
use crate::base::text::event_fields::time_or_fallback;

use crate::base::text::event_fields::check_time_is_kept;
use crate::pipeline::sinks::shared::delivery::DeliveryOptions;
use crate::pipeline::sinks::shared::http_client::{
    Compression, ConnectionSettings, EndpointAddress, GzipOrNone, HttpClient, RequestBody,
};
use crate::pipeline::sinks::shared::network_sink::{
    NetworkSink, Request, RequestError, RequestFrame, SinkResponse,
};
use crate::pipeline::sinks::shared::{AnySink, Chunk, ChunkResult, FrameResult, Rejection, SinkKind};

mod bulk;
mod cluster;
mod document;
mod ecs_names;
mod index_name;
mod index_setup;
mod reduced_document;
mod template;

use cluster::Cluster;
use document::{DocumentFormat, EcsName};
use index_name::IndexName;
use index_setup::IndexSetup;
use reduced_document::ReductionLevel;
use template::IndexTemplate;

/// Registry entry for this sink.
pub const KIND: SinkKind = SinkKind {
    name: "elasticsearch",
    summary: "indexes events in Elasticsearch or OpenSearch",
    schema: || schemars::schema_for!(ElasticsearchSettings),
    build,
};

/// The query parameter that selects the parts of a bulk response. Another value could hide rejected documents.
pub const RESERVED_PARAMETER: &str = "filter_path";

/// Response size allowed per document.
const MAX_RESPONSE_BYTES_PER_ITEM: usize = 8 << 10;

/// Upper bound on how many times an error repeats a document's key or value, counting causes and escaping.
const MAX_QUOTE_FACTOR: usize = 8;

/// Minimum interval between warnings about reduced documents.
const REPORT_INTERVAL: Duration = Duration::from_secs(60);

/// Indexes events in [Elasticsearch or OpenSearch](../reference/destinations.md#elasticsearch-and-opensearch), of the versions
/// 7 to 9 and 1 to 3. The event id is the document's `_id`, so a resent event is stored once,
/// unless a data stream has rolled over in between.
///
/// If the index rejects a document, as for a mapping conflict, mcpp sends it again with the record's own fields in one
/// string, `record_json` (`mcp.fields_json` in the `ecs` format). If that is rejected too, the event becomes a dead letter.
/// While an index is closed, full or read-only, its events wait.
#[derive(Clone, Debug, serde::Deserialize, schemars::JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ElasticsearchSettings {
    /// Node URLs: `[http://host:9200]`. Requests are distributed round-robin; a node that does not respond is skipped
    /// for a while.
    #[schemars(length(min = 1))]
    pub endpoints: Vec<String>,
    /// Name of the index, alias or data stream. Dates use the event's own time in UTC: `mcp-platform-%Y.%m.%d`, or in
    /// Filebeat syntax `mcp-platform-%{+yyyy.MM.dd}`. Fields in braces are replaced by their values:
    /// `mcp-{deployment}`.
    #[serde(default = "index_name")]
    pub index: String,
    /// Treat `index` as the name of a data stream. Its events wait until a template makes it one.
    #[serde(default)]
    pub data_stream: bool,
    /// `create` stores an event once; `index` replaces a document with the same id.
    #[serde(default)]
    pub operation: Operation,
    /// Use the event id as the document id. Otherwise the index generates ids, and resent events are duplicated.
    #[serde(default = "crate::base::config::yes")]
    pub id: bool,
    /// Document layout. In each, a field that `set`, `rename` or `enrich` gives a name from the Elastic Common Schema,
    /// such as `event.dataset`, is stored under that name.
    #[serde(default)]
    pub format: DocumentFormat,
    /// Ingest pipeline to apply to documents.
    #[serde(default)]
    pub pipeline: Option<String>,
    /// Query parameters of each bulk request, such as `{ _msg_field: message }` for VictoriaLogs. The setting `pipeline`
    /// takes precedence over a parameter of that name.
    #[serde(default)]
    pub parameters: BTreeMap<String, String>,
    /// Install an index template for `index` with the types of mcpp's fields.
    #[serde(default)]
    pub template: bool,
    /// Discover the cluster's other nodes and send to them too.
    #[serde(default)]
    pub sniff: bool,
    /// Request body compression.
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

fn index_name() -> String {
    "mcp-platform-%Y.%m.%d".to_owned()
}

/// The bulk operation used for documents.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize, schemars::JsonSchema,
)]
#[serde(rename_all = "snake_case")]
pub enum Operation {
    /// Store the document unless its id already exists.
    #[default]
    Create,
    /// Replace any document with the same id.
    Index,
}

/// The `elasticsearch` sink.
#[derive(Debug)]
pub struct Elasticsearch {
    index: IndexName,
    operation: Operation,
    /// Cleared if the server refuses ids.
    with_id: AtomicBool,
    format: DocumentFormat,
    /// Set by the check, which knows the fields of the stages.
    ecs_names: OnceLock<Vec<EcsName>>,
    setup: IndexSetup,
    compression: Compression,
    /// `_bulk` with its query.
    path: String,
    cluster: Cluster,
    reduced: Mutex<ReducedReport>,
}

/// Rate-limiting state for the warning about reduced documents.
#[derive(Debug, Default)]
struct ReducedReport {
    logged: Option<Instant>,
    /// Documents reduced since the last warning.
    documents: usize,
}

fn build(given: &Settings<'_>, diags: &mut Diags) -> Option<AnySink> {
    let settings: ElasticsearchSettings = given.read(diags)?;
    let before = diags.findings.len();
    let mut endpoints = Vec::new();
    for (at, text) in settings.endpoints.iter().enumerate() {
        endpoints.extend(EndpointAddress::parse(
            text,
            given.range_at(&["endpoints", &at.to_string()]),
            diags,
        ));
    }
    let index = IndexName::parse(given.text_at(&["index"], &settings.index))
        .map_err(|(bytes, message)| diags.error(given.range_in(&["index"], bytes), message, "here", None))
        .ok();
    let mut report = |key: &str, message: &str, help: &str| {
        diags.error(given.range_at(&[key]), message, "here", Some(help.to_owned()));
    };

    if settings.operation == Operation::Index && settings.data_stream {
        report("operation", "data streams support only the create operation", "use create");
    }
    if settings.operation == Operation::Index && !settings.id {
        report("operation", "the index operation requires document ids", "remove id: false");
    }
    if settings.template && settings.data_stream && settings.format == DocumentFormat::Beats {
        report(
            "template",
            "the template of the `beats` format cannot create a data stream",
            "use Filebeat's template",
        );
    }
    if settings.parameters.contains_key(RESERVED_PARAMETER) {
        report("parameters", &format!("`{RESERVED_PARAMETER}` is set by mcpp itself"), "remove it");
    }
    if let Some(index) = &index {
        if settings.data_stream && index.template.has_dates() {
            report(
                "index",
                "a data stream name cannot contain a date: it rolls over automatically",
                "remove the date",
            );
        }
        if settings.template && index.template.pattern().starts_with('*') {
            let help = "start the name with a fixed prefix: mcp-{deployment}";
            report("index", "a template for this name would match every index", help);
        }
    }
    let client = HttpClient::from_settings(&settings.connection, given, diags)
        .map(|client| client.with_headers(&settings.headers, given, diags));
    if diags.has_errors_after(before) {
        return None;
    }
    let (index, mut client) = (index?, client?);
    client.set_usual_aws_service("es");
    endpoints.iter().for_each(|endpoint| client.use_endpoint(endpoint));
    for (at, url) in settings.endpoints.iter().enumerate() {
        client.mask_path(url, given, &["endpoints", &at.to_string()]);
    }
    Some(AnySink::Network(Box::new(Elasticsearch {
        index,
        operation: settings.operation,
        with_id: AtomicBool::new(settings.id),
        format: settings.format,
        ecs_names: OnceLock::new(),
        setup: IndexSetup::new(settings.template, settings.data_stream),
        compression: settings.compression,
        path: bulk_path(&settings),
        cluster: Cluster::new(client, endpoints, settings.sniff),
        reduced: Mutex::default(),
    })))
}

/// `_bulk` with its query.
fn bulk_path(settings: &ElasticsearchSettings) -> String {
    let mut parameters = settings.parameters.clone();
    if let Some(pipeline) = &settings.pipeline {
        parameters.insert("pipeline".to_owned(), pipeline.clone());
    }

    let mut path = format!("_bulk?{RESERVED_PARAMETER}={}", bulk::FILTER_PATH);
    for (name, value) in &parameters {
        path += &format!("&{}={}", percent_encode(name), percent_encode(value));
    }
    path
}

impl Elasticsearch {
    async fn send_once(&self, request: &Request) -> Result<SinkResponse, RequestError> {
        let template = || {
            IndexTemplate::new(&self.cluster, &self.index.template, self.format, self.setup.is_data_stream)
        };
        let refused = self.setup.prepare(&self.cluster, template, request).await?;
        self.cluster.sniff_if_due().await;

        let bulk = match refused.is_empty() {
            true => self.bulk(request.body(), request.len(), request.size()).await?,
            false => self.bulk_except(request, &refused).await?,
        };
        let ChunkResult::Each(mut results) = bulk.results else { return Ok(SinkResponse::AllStored) };
        if results.iter().any(bulk::refuses_id) && self.with_id.swap(false, Ordering::Relaxed) {
            tracing::warn!(
                "{} refuses document ids, so resent events are stored twice; set `id: false`",
                bulk.node
            );
        }

        let mut retry_after = bulk.retry_after;
        for level in ReductionLevel::ALL {
            retry_after = retry_after.max(self.resend_rejected(request, level, &mut results).await?);
        }
        bulk::retry_refusals_of_indices(request.iter_frames().map(|frame| frame.header), &mut results);
        bulk::combine_results(results, retry_after, self.delivery().has_groups, &bulk.node)
    }

    fn with_id(&self) -> bool {
        self.with_id.load(Ordering::Relaxed)
    }

    /// Sends the documents of a request, except for those of the `refused` indices, which are to be retried.
    async fn bulk_except(
        &self,
        request: &Request,
        refused: &BTreeMap<&[u8], String>,
    ) -> Result<BulkResult, RequestError> {
        let allowed = || request.iter_frames().filter(|piece| !refused.contains_key(piece.header));
        let count = allowed().count();
        if count == 0 && !self.delivery().has_groups {
            return Err(RequestError::Denied { reason: refused.values().cloned().collect() });
        }

        let mut bulk = BulkResult { results: ChunkResult::AllStored, retry_after: None, node: String::new() };
        if count > 0 {
            let documents = allowed().map(|piece| (piece, Cow::Borrowed(piece.body)));
            let body = bulk::body(documents, (count, request.size()), self.operation, self.with_id());
            let body = self.compression.compress(body).map_err(|reason| RequestError::Denied { reason })?;
            bulk = self.bulk(&body, count, request.size()).await?;
        }

        let mut sent = match bulk.results {
            ChunkResult::AllStored => Vec::new().into_iter(),
            ChunkResult::Each(results) => results.into_iter(),
        };
        let results = request.iter_frames().map(|piece| match refused.get(piece.header) {
            Some(reason) => FrameResult::Retry(Rejection { status: Some(404), reason: reason.clone() }),
            None => sent.next().unwrap_or(FrameResult::Stored),
        });
        Ok(BulkResult { results: ChunkResult::Each(results.collect()), ..bulk })
    }

    /// Sends a bulk body of `documents` documents and `size` uncompressed bytes.
    async fn bulk(
        &self,
        body: &RequestBody,
        documents: usize,
        size: usize,
    ) -> Result<BulkResult, RequestError> {
        let build = |builder: reqwest::RequestBuilder| {
            let builder = builder.header(CONTENT_TYPE, "application/x-ndjson").body(body.clone());
            match self.compression.name() {
                Some(name) => builder.header(CONTENT_ENCODING, name),
                None => builder,
            }
        };
        let max_bytes = MAX_RESPONSE_BYTES_PER_ITEM * (documents + 8) + MAX_QUOTE_FACTOR * size;
        let (reply, to) = self.cluster.request(Method::POST, &self.path, build, max_bytes).await?;
        reply.check(&to)?;
        let retry_after = reply.retry_after();
        match bulk::parse_response(&reply.body, documents, self.with_id(), &to) {
            Ok(results) => Ok(BulkResult { results, retry_after, node: to }),
            Err(RequestError::Retryable { reason, .. }) => {
                Err(RequestError::Retryable { reason, after: retry_after })
            }
            Err(other) => Err(other),
        }
    }

    /// Resends rejected documents at this reduction level and updates their results. Returns the server's
    /// `Retry-After`.
    async fn resend_rejected(
        &self,
        request: &Request,
        level: ReductionLevel,
        results: &mut [FrameResult],
    ) -> Result<Option<Duration>, RequestError> {
        let mut rejected = Vec::new();
        let mut documents: Vec<(RequestFrame<'_>, Cow<'_, [u8]>)> = Vec::new();
        for (at, (piece, result)) in request.iter_frames().zip(&*results).enumerate() {
            if let FrameResult::Rejected(rejection) = result
                && level.may_help(&rejection.reason)
                && let Some(document) =
                    reduced_document::reduce(piece.body, self.format, level, &rejection.reason)
            {
                rejected.push(at);
                documents.push((piece, document));
            }
        }
        if rejected.is_empty() {
            return Ok(None);
        }
        let amount = (documents.len(), documents.iter().map(|(_, document)| document.len()).sum());
        let body = bulk::body(documents.into_iter(), amount, self.operation, self.with_id());
        let size = body.len();
        let Ok(body) = self.compression.compress(body) else { return Ok(None) };
        let all = |result: FrameResult| vec![result; rejected.len()];
        let retry = |reason| all(FrameResult::Retry(Rejection::from_reason(reason)));
        let (again, after) = match self.bulk(&body, rejected.len(), size).await {
            Ok(BulkResult { results: ChunkResult::AllStored, retry_after: after, .. }) => {
                (all(FrameResult::Stored), after)
            }
            Ok(BulkResult { results: ChunkResult::Each(again), retry_after: after, .. }) => (again, after),
            Err(RequestError::Retryable { reason, after }) => (retry(reason), after),
            // The retry will be smaller, because it omits the documents already stored.
            Err(RequestError::TooLarge { reason }) if results.contains(&FrameResult::Stored) => {
                (retry(reason), None)
            }
            Err(RequestError::TooLarge { reason }) if request.len() > 1 => {
                return Err(RequestError::TooLarge { reason });
            }
            Err(RequestError::TooLarge { reason }) => {
                (all(FrameResult::Rejected(Rejection { status: Some(413), reason })), None)
            }
            Err(RequestError::Rejected { status, reason }) => {
                (all(FrameResult::Rejected(Rejection { status, reason })), None)
            }
            Err(other) => (retry(other.to_string()), None),
        };
        let mut stored = 0;
        let mut example = None;
        for (at, again) in rejected.into_iter().zip(again) {
            let FrameResult::Rejected(first) = &results[at] else { continue };
            results[at] = match again {
                FrameResult::Rejected(second) if level == ReductionLevel::Whole => {
                    FrameResult::Rejected(second)
                }
                FrameResult::Rejected(second) if first.reason != second.reason => {
                    let reason = [&*first.reason, reduced_document::NEXT_REASON, &second.reason].concat();
                    FrameResult::Rejected(Rejection { status: first.status, reason })
                }
                FrameResult::Rejected(_) => continue,
                FrameResult::Stored => {
                    stored += 1;
                    example.get_or_insert_with(|| first.reason.clone());
                    FrameResult::Stored
                }
                other => other,
            };
        }
        if let Some(reason) = example.filter(|_| level != ReductionLevel::Whole) {
            self.report_reduced(stored, &reason);
        }
        Ok(after)
    }

    /// Logs a rate-limited warning that documents were stored in reduced form.
    fn report_reduced(&self, documents: usize, reason: &str) {
        let mut report = self.reduced.lock().unwrap_or_else(PoisonError::into_inner);
        report.documents += documents;
        if report.logged.is_some_and(|logged| logged.elapsed() < REPORT_INTERVAL) {
            return;
        }
        let text = match self.format {
            DocumentFormat::Flat | DocumentFormat::Beats => document::RECORD_JSON,
            DocumentFormat::Ecs => "mcp.fields_json",
        };
        let count = std::mem::take(&mut report.documents);
        report.logged = Some(Instant::now());
        tracing::warn!(
            "rejected documents stored with some fields in one string, `{text}`: {count}; for example: {reason}"
        );
    }
}

/// The response to one bulk request.
struct BulkResult {
    results: ChunkResult,
    /// The server's `Retry-After`.
    retry_after: Option<Duration>,
    /// The node's display address.
    node: String,
}

impl NetworkSink for Elasticsearch {
    fn check(&self, input: &Schema, given: &Settings<'_>, diags: &mut Diags) {
        check_time_is_kept(input, given, diags);
        self.ecs_names.get_or_init(|| ecs_names::find(input, self.format, given, diags));
        for (field, bytes) in self.index.template.fields() {
            if field == Field::ID || input.open || input.get(field).is_some() {
                continue;
            }
            let names: Vec<&str> = input.iter().map(|known| known.field.name()).collect();
            let help = suggest::help(field.name(), names.iter().copied());
            let message = format!("no event has a field '{}' here", field.name());
            diags.error(given.range_in(&["index"], bytes), message, "unknown field", help);
        }
    }

    fn encode(&self, event: Event<'_>, chunk: &mut Chunk) {
        if chunk.groups.is_empty() {
            chunk.groups.push(String::new());
        }
        let id = event.id();
        let start = chunk.bytes.len();
        let read_at = || time_or_fallback(&event);
        self.index.write(&event, read_at, &mut chunk.bytes);
        let head = chunk.bytes.len() - start;
        let ecs_names = self.ecs_names.get().map_or(&[][..], Vec::as_slice);
        document::encode(&event, id, self.format, ecs_names, read_at, &mut chunk.bytes);
        chunk.end_frame_with(&event, Some(id), head, 0);
    }

    fn delivery(&self) -> DeliveryOptions {
        // Larger requests are slower on the server and no more efficient.
        DeliveryOptions {
            events: 5_000,
            bytes: 5 << 20,
            timeout: Duration::from_secs(60),
            has_groups: self.index.template.has_dates() || self.index.template.fields().next().is_some(),
            // An id is unique only within an index, whose name may have the date.
            needs_stable_times: true,
            ..DeliveryOptions::default()
        }
    }

    fn group_name(&self, _group: &str, piece: &RequestFrame<'_>) -> Option<String> {
        Some(format!("index {}", String::from_utf8_lossy(piece.header)))
    }

    /// Groups by index: a closed, read-only or full index does not affect the others.
    fn retry_group<'a>(&self, piece: &RequestFrame<'a>) -> &'a [u8] {
        piece.header
    }

    fn preview(&self, _group: &str, frame: &RequestFrame<'_>) -> Result<Vec<(&'static str, String)>, String> {
        Ok(vec![("index", String::from_utf8_lossy(frame.header).into_owned())])
    }

    fn build_body(&self, request: &Request) -> Result<RequestBody, String> {
        let documents = request.iter_frames().map(|piece| (piece, Cow::Borrowed(piece.body)));
        let amount = (request.len(), request.size());
        self.compression.compress(bulk::body(documents, amount, self.operation, self.with_id()))
    }

    fn send<'a>(&'a self, request: &'a Request) -> BoxFuture<'a, Result<SinkResponse, RequestError>> {
        Box::pin(self.send_once(request))
    }

    fn probe(&self) -> BoxFuture<'_, Result<String, RequestError>> {
        Box::pin(async {
            match self.cluster.product().await {
                Ok((product, to)) => Ok(format!("{} at {to}", product.name)),
                Err(RequestError::Denied { reason }) if cluster::is_unprivileged(&reason) => {
                    Ok("the cluster knows the credentials, which may not read its version; writing was not tried".to_owned())
                }
                Err(error) => Err(error),
            }
        })
    }
}

const _: () =
    assert!(crate::base::event::field::KNOWN.len() <= 64, "document.rs tracks fields in a u64 bit set");

#[cfg(test)]
mod tests;
