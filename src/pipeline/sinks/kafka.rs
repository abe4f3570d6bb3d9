//! `kafka`: writes events as records to Kafka topics.
//!
//! * Within a producer session, each record is stored once, in the order its source partition was read; retries create
//!   no duplicates. This needs the broker's producer state: a killed broker forgets producers whose last record
//!   timestamp is older than `producer.id.expiration.ms` (one day).
//! * Headers let consumers deduplicate. `mcpp-id` is the event id. `mcpp-origin`, `mcpp-epoch` and `mcpp-seq` give its
//!   sequence number in the source log, so that the `kafka` source can drop records resent after a kill. A sequence
//!   number is attached only if no lower one can still follow.
//! * Each topic is a retry group, so a missing or unauthorized one blocks no other. Order holds within a topic, which is
//!   enough for consumers: they compare sequence numbers per topic partition.
//! * A full queue or a partition reassignment causes backpressure, never loss.
//! * A broker accepts or rejects whole batches, comparing their compressed size with `message.max.bytes` or the topic's
//!   `max.message.bytes`. A rejected batch is resent in smaller ones; only a record rejected on its own becomes a dead
//!   letter. Later batches may already be stored by then, so resent records carry no sequence number.

use std::collections::{BTreeMap, BTreeSet};
use std::io::Write as _;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use rdkafka::config::ClientConfig;
use rdkafka::error::KafkaError;
use rdkafka::message::{Header, OwnedHeaders};
use rdkafka::producer::{BaseRecord, Producer as _};
use rdkafka::types::RDKafkaType;
use schemars::JsonSchema;
use serde::Deserialize;
use xxhash_rust::xxh3::xxh3_128;

use crate::base::config::units::Size;
use crate::base::config::{Diags, Settings, secret_masking};
use crate::base::event::{BoxFuture, Event, EventId, EventKey, NO_TIME, Nanos, Schema, unix_now};
use crate::base::net::kafka::{BrokerOutage, TokenSource, client_config, describe_cluster, log_refusals};
use crate::base::net::tasks;
use crate::base::text::event_fields::time_or_fallback;
use crate::base::text::ndjson::hex_digits;
use crate::base::text::template::Template;
use crate::pipeline::checkpoint::machine_id::machine_id;
use crate::pipeline::sinks::shared::delivery::DeliveryOptions;
use crate::pipeline::sinks::shared::http_client::RequestBody;
use crate::pipeline::sinks::shared::kafka_cluster::{ClusterSettings, ReservedOptions};
use crate::pipeline::sinks::shared::line_format::LineFormat;
use crate::pipeline::sinks::shared::network_sink::{
    NetworkSink, Request, RequestError, RequestFrame, SinkResponse,
};
use crate::pipeline::sinks::shared::{AnySink, Chunk, FrameResult, Rejection, SendError, SinkKind};

mod delivery_reports;
mod producer;
mod record_header;
mod transaction;

use producer::{MessageResult, ProducerSession};
use record_header::SequenceSource;

/// Size of librdkafka's queue, large enough for any request.
const QUEUE_BYTES: u64 = 64 << 20;

/// Default uncompressed batch size, the same as librdkafka's.
const DEFAULT_BATCH_BYTES: usize = 1_000_000;

/// Lower limit when shrinking batches: the Java producer's default, which every topic should accept.
const MIN_BATCH_BYTES: usize = 16 << 10;

/// How long a request waits for one of several topics to be created. librdkafka's 30 s would stall the other topics.
const TOPIC_CREATION_WAIT_MS: &str = "5000";

/// A record whose time is further ahead gets the present as its timestamp, because Kafka 4 rejects one that is over an
/// hour ahead of the broker. Its value keeps the event's own time.
const MAX_TIME_AHEAD: Nanos = 30 * crate::base::event::MINUTE;

const RESERVED_OPTIONS: ReservedOptions = ReservedOptions {
    names: &[
        "enable.idempotence",
        "acks",
        "request.required.acks",
        "message.timeout.ms",
        "delivery.timeout.ms",
    ],
    reason: "changing it could lose or duplicate events",
};

/// Registry entry for this sink.
pub const KIND: SinkKind = SinkKind {
    name: "kafka",
    summary: "writes events to Kafka topics",
    schema: || schemars::schema_for!(KafkaSettings),
    build,
};

/// Writes events to Kafka as JSON, one record per event. The `mcpp-id` header holds the event id.
#[derive(Clone, Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct KafkaSettings {
    /// How to connect.
    #[serde(flatten)]
    pub cluster: ClusterSettings,
    /// Topic name, with optional fields in braces: `mcp-{deployment}`. Invalid characters become `_`.
    pub topic: String,
    /// Record key, with optional fields in braces. Events with the same key stay in order; an empty key lets Kafka
    /// choose the partition.
    #[serde(default = "deployment")]
    pub key: String,
    /// Record format: `json`, `beats` (JSON in Filebeat's layout), `raw` (the record as it was read), or a template such
    /// as `"{level} {message}"`. Default: `json`.
    pub format: Option<String>,
    /// How keys map to partitions. Use `murmur2_random` if Java programs write or join the same keys.
    #[serde(default)]
    pub partitioner: Partitioner,
    /// Additional record headers. Values may contain fields in braces.
    #[serde(default)]
    pub headers: BTreeMap<String, String>,
    /// Compression codec. Unless it is set, Azure Event Hubs gets `none`: its Standard tier accepts no compression, and
    /// the higher tiers only `gzip`.
    #[serde(default)]
    pub compression: KafkaCompression,
    /// Maximum uncompressed record size; a larger event becomes a dead letter. A compressed batch over the brokers'
    /// limit (`message.max.bytes` or a topic's `max.message.bytes`, usually 1 MiB) is resent in smaller ones.
    #[serde(default = "largest")]
    pub largest: Size,
    /// Send each request in a transaction with this id, which must be unique among running sinks. `read_committed`
    /// consumers then see all of a request's records for a topic or none. Slows delivery.
    pub transactional_id: Option<String>,
}

/// How the partition of a record is computed from its key. Records without a key are spread over all partitions.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, serde::Serialize, Deserialize, JsonSchema, strum::Display,
)]
#[serde(rename_all = "snake_case")]
#[strum(serialize_all = "snake_case")]
pub enum Partitioner {
    /// CRC-32 of the key, the default of librdkafka, and so of Vector, Fluent Bit and Confluent's clients for Go, Python and .NET.
    #[default]
    ConsistentRandom,
    /// Murmur2 of the key, as Java's producer does, and so Kafka Connect and Kafka Streams.
    Murmur2Random,
}

/// Compression codec.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, serde::Serialize, Deserialize, JsonSchema, strum::Display,
)]
#[serde(rename_all = "lowercase")]
#[strum(serialize_all = "lowercase")]
pub enum KafkaCompression {
    /// No compression.
    None,
    /// Supported by all clients.
    Gzip,
    /// Low CPU cost.
    Snappy,
    /// Low CPU cost.
    Lz4,
    /// Good ratio at low CPU cost; requires Kafka 2.1 or later.
    #[default]
    Zstd,
}

fn deployment() -> String {
    "{deployment}".to_owned()
}

fn largest() -> Size {
    Size(1 << 20)
}

/// A librdkafka record and the id that tracks it.
type TrackedRecord<'p> = (EventId, BaseRecord<'p, [u8], [u8]>);

type RequestResult = Result<SinkResponse, RequestError>;

/// The `kafka` sink.
pub struct KafkaSink {
    topic: Template,
    key: Template,
    format: LineFormat,
    headers: Vec<(String, Template)>,
    config: ClientConfig,
    tokens: Option<Arc<dyn TokenSource>>,
    transactional: bool,
    address: String,
    /// Identifies this sink by machine and location in the pipeline file; hashed into `mcpp-origin`.
    sink_id: u128,
    session: Mutex<Option<Arc<SinkSession>>>,
    /// Current limit on the uncompressed batch size.
    batch_bytes: AtomicUsize,
}

/// A producer and its transaction, which are replaced together.
struct SinkSession {
    producer: Arc<ProducerSession>,
    transaction: tokio::sync::Mutex<transaction::TransactionState>,
}

fn build(given: &Settings<'_>, diags: &mut Diags) -> Option<AnySink> {
    let settings: KafkaSettings = given.read(diags)?;
    let format = LineFormat::parse(settings.format.as_deref().unwrap_or("json"), given, "", diags);
    let mut template = |path: &[&str], text: &str| Template::from_setting(text, given, path, diags);
    let topic = template(&["topic"], &settings.topic);
    let key = template(&["key"], &settings.key);
    let headers: Option<Vec<_>> = settings
        .headers
        .iter()
        .map(|(name, text)| Some((name.clone(), template(&["headers", name], text)?)))
        .collect();
    if settings.topic.is_empty() {
        diags.error(given.range_at(&["topic"]), "the topic name is empty", "no name", None);
        return None;
    }
    if settings.cluster.brokers.iter().any(|broker| broker.trim().is_empty())
        || settings.cluster.brokers.is_empty()
    {
        diags.error(given.range_at(&["brokers"]), "a broker address is missing", "no address", None);
        return None;
    }
    let mut config = configure(&settings, given, diags)?;
    let topic = topic?;
    if topic.as_constant().is_none() && config.get("topic.metadata.propagation.max.ms").is_none() {
        config.set("topic.metadata.propagation.max.ms", TOPIC_CREATION_WAIT_MS);
    }
    let tokens = settings.cluster.token_source(given, diags);
    settings.cluster.check_client(&config, RDKafkaType::RD_KAFKA_PRODUCER, given, diags)?;

    let batch = config.get("batch.size").and_then(|size| size.parse().ok()).unwrap_or(DEFAULT_BATCH_BYTES);
    let id = format!("kafka1\0{}\0{}", machine_id(), given.range().start);
    Some(AnySink::Network(Box::new(KafkaSink {
        topic,
        key: key?,
        format: format?,
        headers: headers?,
        config,
        tokens,
        transactional: settings.transactional_id.is_some(),
        address: settings.cluster.brokers.join(","),
        sink_id: xxh3_128(id.as_bytes()),
        session: Mutex::default(),
        batch_bytes: AtomicUsize::new(batch),
    })))
}

/// Builds and validates the librdkafka configuration.
fn configure(settings: &KafkaSettings, given: &Settings<'_>, diags: &mut Diags) -> Option<ClientConfig> {
    let mut config = client_config();
    for (key, value) in settings.cluster.options(|path| given.dir.join(path).display().to_string()) {
        config.set(key, value);
    }
    let is_default = given.node.get("compression").is_none();
    let codec = if is_default && settings.cluster.is_event_hubs() {
        KafkaCompression::None
    } else {
        settings.compression
    };
    config.set("compression.type", codec.to_string());
    if codec == KafkaCompression::Zstd {
        // As for HTTP, because mcpp shares the CPU with the monitored servers.
        config.set("compression.level", "1");
    }
    config.set("partitioner", settings.partitioner.to_string());
    config.set("enable.idempotence", "true").set("acks", "all");
    config.set("message.max.bytes", settings.largest.0.to_string());
    config.set("queue.buffering.max.kbytes", (QUEUE_BYTES >> 10).to_string());
    config.set("linger.ms", "5");
    match &settings.transactional_id {
        Some(id) => config.set("transactional.id", id).set("transaction.timeout.ms", "60000"),
        // No timeout: a message that timed out and was resent could be duplicated or reordered.
        None => config.set("message.timeout.ms", "0"),
    };
    settings.cluster.with_overrides(config, &RESERVED_OPTIONS, given, diags)
}

impl KafkaSink {
    /// Returns the producer session, creating it if necessary.
    fn session(&self) -> Result<Arc<SinkSession>, RequestError> {
        let mut session = self.session.lock().unwrap_or_else(|e| e.into_inner());
        if let Some(session) = &*session {
            return Ok(session.clone());
        }
        let created =
            self.new_session().map_err(|error| RequestError::Denied { reason: error.to_string() })?;
        *session = Some(created.clone());
        Ok(created)
    }

    fn new_session(&self) -> Result<Arc<SinkSession>, KafkaError> {
        raise_allocator_thresholds();
        let mut config = self.config.clone();
        log_refusals(&mut config);
        config.set("batch.size", self.batch_bytes.load(Ordering::Relaxed).to_string());
        let producer = Arc::new(ProducerSession::new(&config, BrokerOutage::new(self.tokens.clone()))?);
        Ok(Arc::new(SinkSession { producer, transaction: tokio::sync::Mutex::default() }))
    }

    /// Replaces a producer session that has failed or whose batches are too large. It must have no messages in flight.
    fn replace_session(&self, old: Arc<SinkSession>) {
        let mut session = self.session.lock().unwrap_or_else(|e| e.into_inner());
        if session.as_ref().is_some_and(|session| Arc::ptr_eq(session, &old)) {
            // If none can be opened, the next request tries again.
            *session = self.new_session().ok();
            if let Some(next) = session.as_ref().filter(|_| !self.transactional) {
                next.producer.inherit(&old.producer);
            }
        }
        drop(session);
        // Dropping blocks until librdkafka's threads exit.
        tasks::spawn_blocking(move || drop(old));
    }

    /// Reduces the batch size if a broker rejected batches as too large. Returns whether it changed.
    fn shrink_batches(&self, request: &Request, results: &[MessageResult]) -> bool {
        let is_too_large =
            |result: &MessageResult| matches!(result, MessageResult::BatchRejected { too_large: true, .. });
        let rejected = request.iter_frames().zip(results).filter(|(_, result)| is_too_large(result));
        let sizes: Vec<usize> = rejected.map(|(frame, _)| frame.header.len() + frame.body.len()).collect();
        let current = self.batch_bytes.load(Ordering::Relaxed);
        let next = (sizes.iter().sum::<usize>().min(current) / 2).max(MIN_BATCH_BYTES);
        if sizes.len() < 2 || next >= current {
            return false;
        }
        self.batch_bytes.store(next, Ordering::Relaxed);
        tracing::info!(
            sink = "kafka",
            bytes = next,
            "batches are too large for the topic; sending smaller ones"
        );
        true
    }

    /// Sends a request. Returns the result of each message, and the response that follows from them.
    async fn send_once(
        &self,
        session: &SinkSession,
        request: &Request,
    ) -> Result<(Vec<MessageResult>, RequestResult), RequestError> {
        let producer = &session.producer;
        let records = records(request.iter_frames(), |id| producer.is_overtaken(id))?;
        if !self.transactional {
            let results = producer.send(records).await?;
            let response =
                KafkaSink::combine_results(producer, request, &results, self.delivery().has_groups);
            return Ok((results, response));
        }
        let mut state = session.transaction.lock().await;
        let results = transaction::send(producer, &mut state, records).await?;
        let response = match transaction::root_cause(&results) {
            None => Ok(SinkResponse::AllStored),
            Some(cause) if self.delivery().has_groups && topic_failure(producer, cause).is_some() => {
                send_by_topic(producer, &mut state, request, cause).await
            }
            Some(cause) => {
                Err(denied_topic(request, &results).unwrap_or_else(|| transaction::request_error(cause)))
            }
        };
        if response.is_ok() {
            state.acknowledge(request.iter_frames().map(|frame| message_id(&frame)));
        }
        Ok((results, response))
    }

    /// Combines per-message results into the response for a request. With `has_groups`, a denied topic fails alone.
    fn combine_results(
        session: &ProducerSession,
        request: &Request,
        results: &[MessageResult],
        has_groups: bool,
    ) -> RequestResult {
        let ids: Vec<EventId> = request.iter_frames().map(|frame| message_id(&frame)).collect();
        let topics: Vec<&[u8]> =
            request.iter_frames().map(|frame| record_header::topic(frame.header)).collect();
        session.track_overtaken(&ids, &topics, results);
        if results.iter().all(|result| *result == MessageResult::Stored) {
            return Ok(SinkResponse::AllStored);
        }
        let is_final = |result: &MessageResult| {
            matches!(
                result,
                MessageResult::Stored | MessageResult::Rejected(_) | MessageResult::BatchRejected { .. }
            )
        };
        let working: BTreeSet<_> = topics
            .iter()
            .zip(results)
            .filter(|(_, result)| is_final(result))
            .map(|(topic, _)| topic)
            .collect();
        let denied = results.iter().find_map(|result| match result {
            MessageResult::Denied(reason) => Some(RequestError::Denied { reason: reason.clone() }),
            _ => None,
        });
        let denied = denied.or_else(|| denied_topic(request, results).filter(|_| !has_groups));
        let busy = results.iter().find_map(|result| match result {
            MessageResult::Busy(reason) | MessageResult::Fatal(reason) => {
                Some(RequestError::Retryable { reason: reason.clone(), after: None })
            }
            _ => None,
        });
        let mut in_batches = results.iter().filter_map(|result| match result {
            MessageResult::BatchRejected { rejection: refusal, .. } => Some(refusal),
            _ => None,
        });
        // A single rejected message was alone in its batch. With several, splitting the request finds the bad one.
        let several = in_batches.next().and(in_batches.next()).map(|rejection| RequestError::Rejected {
            status: rejection.status,
            reason: rejection.reason.clone(),
        });
        let error = denied.or(several).or(busy.filter(|_| working.is_empty()));
        if let Some(error) = error {
            let stored = ids.iter().zip(results).filter(|(_, result)| **result == MessageResult::Stored);
            session.remember_stored(stored.map(|(id, _)| *id));
            return Err(error);
        }
        let results = topics.iter().zip(results).map(|(topic, result)| match result {
            // If a topic failed only in part, its other records count as busy, which keeps them in order.
            MessageResult::TopicDenied(reason) if !working.contains(topic) => {
                FrameResult::Retry(topic_rejection(topic, reason))
            }
            result => result.to_frame_result(),
        });
        Ok(SinkResponse::Each { results: results.collect(), after: None })
    }
}

/// Resends a request whose transaction failed for `cause`, with one transaction per topic.
async fn send_by_topic(
    producer: &Arc<ProducerSession>,
    state: &mut transaction::TransactionState,
    request: &Request,
    cause: &MessageResult,
) -> RequestResult {
    let mut topics: BTreeMap<&[u8], Vec<RequestFrame<'_>>> = BTreeMap::new();
    for frame in request.iter_frames() {
        topics.entry(record_header::topic(frame.header)).or_default().push(frame);
    }
    let mut failed = BTreeMap::new();
    for (topic, frames) in &topics {
        let results = if topics.len() == 1 {
            vec![cause.clone()]
        } else {
            let records = records(frames.iter().copied(), |_| false)?;
            transaction::send(producer, state, records).await?
        };
        if let Some(cause) = transaction::root_cause(&results) {
            let reason = topic_failure(producer, cause).ok_or_else(|| transaction::request_error(cause))?;
            failed.insert(*topic, FrameResult::Retry(topic_rejection(topic, reason)));
        }
    }
    let result = |frame: RequestFrame<'_>| {
        failed.get(record_header::topic(frame.header)).cloned().unwrap_or(FrameResult::Stored)
    };
    Ok(SinkResponse::Each { results: request.iter_frames().map(result).collect(), after: None })
}

/// The reason for a failed transaction, if a single topic may have caused it.
fn topic_failure<'c>(producer: &ProducerSession, cause: &'c MessageResult) -> Option<&'c str> {
    match cause {
        MessageResult::TopicDenied(reason) => Some(reason),
        // If the coordinator refuses a topic, librdkafka purges the records of all topics without giving the reason.
        MessageResult::Fatal(_) if producer.fatal_error().is_none() => {
            Some("the transaction was aborted; check the permission to write to the topic")
        }
        _ => None,
    }
}

/// The error for a request's first denied topic, if any.
fn denied_topic(request: &Request, results: &[MessageResult]) -> Option<RequestError> {
    request.iter_frames().zip(results).find_map(|(frame, result)| {
        let MessageResult::TopicDenied(reason) = result else { return None };
        Some(RequestError::Denied {
            reason: topic_rejection(record_header::topic(frame.header), reason).reason,
        })
    })
}

fn topic_rejection(topic: &[u8], reason: &str) -> Rejection {
    Rejection::from_reason(format!("cannot write to {}: {reason}", display_topic(topic)))
}

fn display_topic(topic: &[u8]) -> String {
    format!("topic {}", secret_masking::mask(&String::from_utf8_lossy(topic)))
}

/// Makes glibc keep freed memory, by freeing one large block: see the dynamic mmap threshold in mallopt(3). Otherwise it
/// returns librdkafka's buffers to the kernel after each batch, and the page faults take a sixth of an agent's CPU time.
fn raise_allocator_thresholds() {
    drop(std::hint::black_box(Vec::<u8>::with_capacity(16 << 20)));
}

/// The id that tracks a message until its request completes.
fn message_id(frame: &RequestFrame<'_>) -> EventId {
    frame.frame.id.unwrap_or_else(|| EventId(xxh3_128(frame.body)))
}

/// Converts frames to records.
fn records<'p>(
    frames: impl Iterator<Item = RequestFrame<'p>>,
    is_overtaken: impl Fn(EventId) -> bool,
) -> Result<std::vec::IntoIter<TrackedRecord<'p>>, RequestError> {
    let now = unix_now();
    let mut records = Vec::new();
    for frame in frames {
        let id = message_id(&frame);
        let Some(record) = record(&frame, is_overtaken(id), now) else {
            return Err(RequestError::Rejected {
                status: None,
                reason: "cannot decode the record's topic".to_owned(),
            });
        };
        records.push((id, record));
    }
    Ok(records.into_iter())
}

/// Converts a frame to a librdkafka record, without its sequence number if later ones are already stored. Returns
/// `None` if the frame header is corrupt.
fn record<'p>(
    frame: &RequestFrame<'p>,
    is_overtaken: bool,
    now: Nanos,
) -> Option<BaseRecord<'p, [u8], [u8]>> {
    let head = record_header::read(frame.header)?;
    let mut headers = OwnedHeaders::new_with_capacity(head.headers.len() + 4);
    if let Some(id) = frame.frame.id {
        headers = headers.insert(Header { key: "mcpp-id", value: Some(&hex_digits(id)) });
    }
    let key = frame.frame.key;
    // Events without a position in a replayable log have no sequence number.
    if let Some(SequenceSource { origin, epoch }) = head.numbering.filter(|_| key.seq > 0 && !is_overtaken) {
        let mut seq = std::io::Cursor::new([0; 32]);
        write!(seq, "{}.{}", key.seq, key.index).expect("the two numbers have at most 30 digits");
        headers = headers
            .insert(Header { key: "mcpp-origin", value: Some(&hex_digits(EventId(origin))) })
            .insert(Header { key: "mcpp-epoch", value: Some(&hex_digits(EventId(epoch.into()))[16..]) })
            .insert(Header { key: "mcpp-seq", value: Some(&seq.get_ref()[..seq.position() as usize]) });
    }
    for (key, value) in &head.headers {
        headers = headers.insert(Header { key, value: Some(*value) });
    }
    let mut record = BaseRecord::to(head.topic).payload(frame.body).headers(headers);
    if !head.key.is_empty() {
        record = record.key(head.key);
    }
    if frame.frame.time != NO_TIME && frame.frame.time > 0 {
        let time = if frame.frame.time - now > MAX_TIME_AHEAD { now } else { frame.frame.time };
        record = record.timestamp(time / 1_000_000);
    }
    Some(record)
}

impl NetworkSink for KafkaSink {
    fn group_name(&self, _group: &str, frame: &RequestFrame<'_>) -> Option<String> {
        Some(display_topic(self.retry_group(frame)))
    }

    fn retry_group<'a>(&self, frame: &RequestFrame<'a>) -> &'a [u8] {
        record_header::topic(frame.header)
    }

    fn check(&self, input: &Schema, given: &Settings<'_>, diags: &mut Diags) {
        self.format.check(input, given, diags);
        self.topic.check(input, given, "topic", diags);
        self.key.check(input, given, "key", diags);
        for (name, value) in &self.headers {
            value.check_at(input, given, &["headers", name], diags);
        }
    }

    fn encode(&self, event: Event<'_>, chunk: &mut Chunk) {
        let start = chunk.bytes.len();
        let batch = event.batch;
        chunk.scratch.clear();
        chunk.scratch.extend_from_slice(&self.sink_id.to_le_bytes());
        chunk.scratch.extend_from_slice(batch.partition.key.as_bytes());
        let numbering = SequenceSource { origin: xxh3_128(&chunk.scratch), epoch: batch.epoch };
        let mut head = record_header::HeaderWriter::new(numbering, &mut chunk.bytes);
        head.topic(|out| self.topic.write(&event, out));
        head.field(|out| self.key.write_sent(&event, out));
        for (name, value) in &self.headers {
            head.field(|out| out.extend_from_slice(name.as_bytes()));
            head.field(|out| value.write_sent(&event, out));
        }
        let length = chunk.bytes.len() - start;
        self.format.write_sent(&event, &mut chunk.bytes);
        // Drop the trailing newline, unless the line is empty and has none.
        chunk.bytes.truncate((chunk.bytes.len() - 1).max(start + length));
        let group = chunk.group("");
        chunk.end_frame_with(&event, Some(event.id()), length, group);
        // Otherwise the producer would date the record when it is sent, which may be after an outage.
        chunk.frames.last_mut().expect("a frame was just added").time = time_or_fallback(&event);
    }

    fn seal(&self, chunk: &mut Chunk, first_pending: Option<EventKey>) {
        let heads: Vec<_> =
            (0..chunk.frames.len()).map(|at| (chunk.frames[at].key, chunk.start(at))).collect();
        record_header::clear_unordered_sequences(&heads, first_pending, &mut chunk.bytes);
    }

    fn delivery(&self) -> DeliveryOptions {
        DeliveryOptions {
            // One request at a time keeps each partition in order across failures.
            in_flight: 1,
            timeout: Duration::from_secs(60),
            // librdkafka takes up to a second to get its producer id and to find a new topic. That is no slow broker.
            spill_after: Duration::from_secs(4),
            has_groups: self.topic.as_constant().is_none(),
            // librdkafka reports a result for each record.
            may_have_poison_events: false,
            // librdkafka's error codes tell a record's faults from a topic's.
            rejects_only_content: true,
            needs_strict_order: true,
            ..DeliveryOptions::default()
        }
    }

    fn open(&self) -> Result<(), SendError> {
        self.session().map(drop).map_err(|error| SendError::Refused {
            destination: self.address.clone(),
            reason: error.to_string(),
        })
    }

    fn preview(&self, _group: &str, frame: &RequestFrame<'_>) -> Result<Vec<(&'static str, String)>, String> {
        let head = record_header::read(frame.header).ok_or("cannot decode the record's topic")?;
        let largest = self.config.get("message.max.bytes").and_then(|size| size.parse::<usize>().ok());
        if largest.is_some_and(|largest| head.key.len() + frame.body.len() > largest) {
            return Err("the record is too large".to_owned());
        }
        Ok(vec![("topic", head.topic.to_owned()), ("key", String::from_utf8_lossy(head.key).into_owned())])
    }

    fn build_body(&self, _request: &Request) -> Result<RequestBody, String> {
        Ok(RequestBody::default())
    }

    fn send<'a>(&'a self, request: &'a Request) -> BoxFuture<'a, Result<SinkResponse, RequestError>> {
        Box::pin(async move {
            let session = self.session()?;
            let mut needs_new_session = false;
            let response = self.send_once(&session, request).await.and_then(|(results, response)| {
                // Keep a producer that other requests still use; the next rejection shrinks the batches.
                let is_exclusive = Arc::strong_count(&session) <= 2
                    && session.transaction.try_lock().is_ok_and(|state| state.is_settled());
                needs_new_session = is_exclusive && self.shrink_batches(request, &results);
                response
            });
            if let Some(reason) = session.producer.fatal_error() {
                tracing::warn!(sink = "kafka", "restarting the producer: {reason}");
                needs_new_session = true;
            }
            if needs_new_session {
                self.replace_session(session);
            }
            response
        })
    }

    fn probe(&self) -> BoxFuture<'_, Result<String, RequestError>> {
        Box::pin(async move {
            let producer = self.session()?.producer.clone();
            let task = tasks::spawn_blocking(move || {
                describe_cluster(producer.handle.client(), |error| producer.outage.explain(error))
            });
            Ok(task.await.map_err(|error| RequestError::unreachable(&error))??)
        })
    }

    fn close(&self) -> BoxFuture<'_, ()> {
        let session = self.session.lock().unwrap_or_else(|e| e.into_inner()).take();
        Box::pin(async move {
            // Dropping blocks until librdkafka's threads exit.
            drop(tasks::spawn_blocking(move || drop(session)).await);
        })
    }
}

#[cfg(test)]
mod tests;
