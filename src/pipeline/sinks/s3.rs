//! `s3`: archives events as compressed NDJSON objects.
//!
//! * A request is one object, written with one `PUT`, so no partial object is ever visible.
//! * An event's group is its rendered prefix, and its frame has the time that the prefix was rendered from.
//! * An object's [name](object_name) depends only on its events, so a retry replaces the first copy.
//!
//! `read/s3.rs` reads an archive back.
//!
//! Without a spool, the clients of a network source wait until their object is stored, so `delivery.linger` must be below the
//! source's `timeout`.

use std::collections::BTreeMap;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use reqwest::Method;
use reqwest::header::CONTENT_TYPE;
use ring::digest::{SHA256, digest};

use crate::base::config::{Diags, Settings};
use crate::base::event::{BoxFuture, Event, Schema};
use crate::base::text::dated_name::DatedName;
use crate::base::text::event_fields::time_or_fallback;
use crate::base::text::ndjson;
use crate::base::text::template::check_fields;
use crate::pipeline::sinks::shared::delivery::DeliveryOptions;
use crate::pipeline::sinks::shared::http_client::aws::CONTENT_SHA256;
use crate::pipeline::sinks::shared::http_client::{Compression, RequestBody};
use crate::pipeline::sinks::shared::network_sink::{
    NetworkSink, Request, RequestError, RequestFrame, SinkResponse,
};
use crate::pipeline::sinks::shared::{AnySink, Chunk, SendError, SinkKind};

use crate::pipeline::sinks::shared::s3::bucket::{Bucket, BucketSettings};
use crate::pipeline::sinks::shared::s3::object_name;

/// Registry entry for this sink.
pub const KIND: SinkKind = SinkKind {
    name: "s3",
    summary: "archives events in Amazon S3 or a compatible store",
    schema: || schemars::schema_for!(S3Settings),
    build,
};

/// Length limit of a field's value in a prefix. Stores on a file system allow 255 bytes between slashes.
const MAX_VALUE_BYTES: usize = 128;

/// Archives events as NDJSON objects in Amazon S3 or a compatible store. `auth` defaults to `aws`. See
/// [Archiving in S3](../reference/destinations.md#s3).
#[derive(Clone, Debug, serde::Deserialize, schemars::JsonSchema)]
// serde cannot deny unknown fields through two flattened levels.
#[schemars(deny_unknown_fields)]
pub struct S3Settings {
    /// The start of each key. Dates use the event's time in UTC, and fields in braces are replaced by their values:
    /// `logs/{template}/%Y/%m/%d/`. A missing value is `none`, and a slash in a value `_`.
    #[serde(default = "daily")]
    pub prefix: String,
    /// Compression of the objects.
    #[serde(default = "gzip")]
    #[schemars(default = "gzip")]
    pub compression: Compression,
    /// Store this checksum with each object. A bucket with Object Lock requires one.
    #[serde(default)]
    pub checksum: Option<ObjectChecksum>,
    /// Additional request headers, such as `x-amz-storage-class` or `x-amz-server-side-encryption`.
    #[serde(default)]
    pub headers: BTreeMap<String, String>,
    #[serde(flatten)]
    bucket: BucketSettings,
}

/// The algorithm of an object's checksum.
#[derive(Clone, Copy, Debug, serde::Deserialize, schemars::JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum ObjectChecksum {
    /// SHA-256.
    Sha256,
}

fn daily() -> String {
    "%Y/%m/%d/".to_owned()
}

fn gzip() -> Compression {
    Compression::Gzip
}

/// The `s3` sink.
struct S3 {
    bucket: Bucket,
    prefix: DatedName,
    compression: Compression,
    checksum: Option<ObjectChecksum>,
}

fn build(given: &Settings<'_>, diags: &mut Diags) -> Option<AnySink> {
    let S3Settings { prefix, compression, checksum, headers, bucket } = given.read(diags)?;
    if prefix.rsplit('/').skip(1).any(|folder| matches!(folder, "" | "." | "..")) {
        let help = Some("write it without a leading slash: logs/%Y/%m/%d/".to_owned());
        diags.error(
            given.range_at(&["prefix"]),
            "a folder of the prefix is empty, `.` or `..`",
            "here",
            help,
        );
    }
    let prefix =
        DatedName::parse(given.text_at(&["prefix"], &prefix), "a prefix", |letter| !letter.is_control())
            .map_err(|(bytes, message)| {
                diags.error(given.range_in(&["prefix"], bytes), message, "here", None)
            });
    let mut bucket = Bucket::new(bucket, given, diags)?;
    bucket.client = bucket.client.with_headers(&headers, given, diags);
    Some(AnySink::Network(Box::new(S3 { bucket, prefix: prefix.ok()?, compression, checksum })))
}

/// Appends a field's value so that it stays within its folder.
fn write_sanitized(value: &[u8], out: &mut Vec<u8>) {
    let text = String::from_utf8_lossy(value);
    let text = if text.is_empty() { "none" } else { &text[..text.floor_char_boundary(MAX_VALUE_BYTES)] };
    let is_dots = text.bytes().all(|byte| byte == b'.');
    let is_special = |byte: u8| is_dots || byte.is_ascii_control() || matches!(byte, b'/' | b'\\');
    out.extend(text.bytes().map(|byte| if is_special(byte) { b'_' } else { byte }));
}

impl S3 {
    async fn put(&self, request: &Request) -> Result<SinkResponse, RequestError> {
        let body = request.body().to_bytes();
        let hash = digest(&SHA256, &body);
        let digits = hex::encode(hash);
        let (extension, content_type) = match self.compression {
            Compression::None => ("", "application/x-ndjson"),
            Compression::Gzip => (".gz", "application/gzip"),
            Compression::Zstd => (".zst", "application/zstd"),
        };
        let name = object_name::new(request.iter_frames().map(|piece| piece.frame.time), &digits);
        // With `Content-Encoding`, clients would unpack a download and keep its name.
        let mut put = self
            .bucket
            .request(Method::PUT, &format!("{}{name}{extension}", request.group()))?
            .header(CONTENT_TYPE, content_type)
            .header(CONTENT_SHA256, digits)
            .body(body);
        if let Some(ObjectChecksum::Sha256) = self.checksum {
            put = put.header("x-amz-checksum-sha256", STANDARD.encode(hash));
        }
        let Some(reply) = self.bucket.put(put).await? else { return Ok(SinkResponse::AllStored) };
        // A store's web console answers any request with 200.
        if !reply.headers.contains_key(reqwest::header::ETAG) {
            return Err(self.bucket.not_a_store());
        }
        Ok(SinkResponse::AllStored)
    }
}

impl NetworkSink for S3 {
    fn check(&self, input: &Schema, given: &Settings<'_>, diags: &mut Diags) {
        check_fields(self.prefix.fields(), input, given, &["prefix"], diags);
    }

    fn encode(&self, event: Event<'_>, chunk: &mut Chunk) {
        let (id, time) = (event.id(), time_or_fallback(&event));
        let mut prefix = std::mem::take(&mut chunk.scratch);
        prefix.clear();
        self.prefix.write(&event, time, write_sanitized, &mut prefix);
        let group = chunk.group(&prefix);
        chunk.scratch = prefix;
        ndjson::encode_sent(&event, id, &mut chunk.bytes);
        chunk.end_frame_with(&event, Some(id), 0, group);
        chunk.frames.last_mut().expect("a frame was just added").time = time;
    }

    fn delivery(&self) -> DeliveryOptions {
        DeliveryOptions {
            events: 1_000_000,
            bytes: 8 << 20,
            linger: Duration::from_secs(60),
            timeout: Duration::from_secs(120),
            fills_requests: true,
            // A policy may deny some prefixes.
            has_groups: self.prefix.fields().next().is_some(),
            may_have_poison_events: false,
            rejects_only_content: true,
            // A resent event must be the same text, so that a reader counts it once.
            needs_stable_times: true,
            ..DeliveryOptions::default()
        }
    }

    fn group_name(&self, group: &str, _frame: &RequestFrame<'_>) -> Option<String> {
        Some(format!("prefix {group}"))
    }

    fn open(&self) -> Result<(), SendError> {
        // The environment may have chosen the address.
        tracing::info!(target: "mcpp::status", sink = "s3", "archiving in {}", self.bucket.display_url);
        Ok(())
    }

    fn preview(&self, group: &str, _frame: &RequestFrame<'_>) -> Result<Vec<(&'static str, String)>, String> {
        Ok(vec![("prefix", group.to_owned())])
    }

    fn build_body(&self, request: &Request) -> Result<RequestBody, String> {
        self.compression.compress(request.frame_bytes())
    }

    fn send<'a>(&'a self, request: &'a Request) -> BoxFuture<'a, Result<SinkResponse, RequestError>> {
        Box::pin(self.put(request))
    }

    fn probe(&self) -> BoxFuture<'_, Result<String, RequestError>> {
        Box::pin(self.bucket.probe())
    }
}
