//! `http`: a server that accepts lines, NDJSON or a JSON array, and responds once the events are acknowledged.
//!
//! * A request gets 200 only when every branch has delivered, spooled or dead-lettered all its events. Until then the
//!   client is responsible for them, so a kill loses nothing acknowledged.
//! * Waits and memory are bounded. Headers, body, delivery, connections, requests, buffered bytes and request rate each
//!   have a limit and a matching response.
//! * Requests from one client keep their order. The end of a request ends its last record.
//! * Invalid lines in a body declared as JSON are kept as text and counted.
//!
//! [`server`] handles HTTP, [`body`] converts a body to lines, and [`decoder`] decodes them.

use std::hash::{BuildHasher, RandomState};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::{Duration, Instant};

use schemars::JsonSchema;
use serde::Deserialize;
use serde_json::Value;
use tokio::sync::{Mutex, Semaphore};
use xxhash_rust::xxh3::{xxh3_64, xxh3_128};

use crate::checkpoint::AckNotifier;
use crate::config::units::{self, Interval, Size};
use crate::config::{Diags, Settings};
use crate::event::unix_now;
use crate::event::{BoxFuture, FlushReason, Identity, Origin, PartitionId, Schema, SharedOrigin};
use crate::input::decode::template_of;
use crate::input::path_patterns::{longest, validate_line_limit};
use crate::input::sender::MAX_BATCH_BYTES;
use crate::input::{
    PartitionSender, PartitionStart, RunMode, Shutdown, Source, SourceError, SourceKind, SourceSender,
    text_schema,
};

mod body;
mod decoder;
mod rate_limit;
mod server;
mod tls;

use decoder::RequestDecoder;
use rate_limit::RateLimit;

/// Entry in the list of source kinds.
pub const KIND: SourceKind = SourceKind {
    name: "http",
    summary: "receives lines and JSON over HTTP",
    schema: || schemars::schema_for!(HttpSettings),
    build,
};

/// Receives events over HTTP: `POST` (or `PUT`) one event per line (NDJSON or text) or a JSON array of objects,
/// optionally compressed with gzip or zstd. The response is 200 once every event is delivered or spooled, so a client
/// that retries until it gets 200 loses nothing. With an `Idempotency-Key` header, a retried request gets the same
/// event ids, derived from the key and the position in the body; otherwise ids are random. A `file` sink still writes
/// the duplicates.
///
/// Counts in `metrics` and `aggregate` are saved up to two seconds after the response. If mcpp is killed in between,
/// they miss that request.
///
/// Other statuses: 503 if the events were not delivered in time (some may have been), 429 if too much is in flight, 413
/// if the body is too large, 401 without the token, and 400, 408 or 415 for unreadable requests.
#[derive(Clone, Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct HttpSettings {
    /// Address and port to listen on, such as `127.0.0.1:8686` or `[::]:8686`.
    pub listen: String,
    /// Path that events are sent to.
    #[serde(default = "root")]
    pub path: String,
    /// Token that clients must send as `Authorization: Bearer TOKEN`. Prefer `${file:/run/secrets/token}` to a literal
    /// value.
    pub token: Option<String>,
    /// Accept only TLS connections.
    pub tls: Option<ServerTlsSettings>,
    /// Maximum body size, both before and after decompression. Up to four times this amount may be buffered in total.
    #[serde(default = "max_body")]
    pub max_body: Size,
    /// Maximum number of concurrent requests; further requests get 429.
    #[serde(default = "max_requests")]
    #[schemars(range(min = 1, max = 10_000))]
    pub max_requests: usize,
    /// Maximum requests per second; further requests get 429. Unlimited by default.
    #[schemars(range(min = 1))]
    pub rate: Option<u32>,
    /// How long to wait for delivery before responding with 503.
    #[serde(default = "timeout")]
    pub timeout: Interval,
    /// Timeout for receiving the headers, and separately for the body.
    #[serde(default = "read_timeout")]
    pub read_timeout: Interval,
    /// Deployment name for lines that do not carry one.
    pub deployment: Option<String>,
    /// Maximum line length, from `128KiB` to `64MiB`. Longer lines are truncated, marked and counted.
    #[serde(default = "longest")]
    pub longest_line: Size,
}

/// The server's certificate and key.
#[derive(Clone, Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ServerTlsSettings {
    /// PEM file with the certificate chain.
    pub certificate: String,
    /// PEM file with the private key.
    pub key: String,
}

/// Clients are hashed over this many partitions, so that several lanes can serve one source.
const PARTITIONS: usize = 8;

fn root() -> String {
    "/".to_owned()
}
fn max_body() -> Size {
    Size(16 << 20)
}
fn max_requests() -> usize {
    64
}
fn timeout() -> Interval {
    Interval(Duration::from_secs(30))
}
fn read_timeout() -> Interval {
    Interval(Duration::from_secs(10))
}

fn build(given: &Settings<'_>, diags: &mut Diags) -> Option<Box<dyn Source>> {
    let settings: HttpSettings = match given.decode() {
        Ok(settings) => settings,
        Err(error) => {
            diags.error(given.range(), error, "these settings", None);
            return None;
        }
    };
    let longest = validate_line_limit(given, diags, "longest_line", settings.longest_line);
    let listen = units::parse_listen(&settings.listen);
    if listen.is_none() {
        let help = Some("write an address and a port, such as 127.0.0.1:8686".to_owned());
        let message = format!("`{}` is not a valid listen address", settings.listen);
        diags.error(given.range_at(&["listen"]), message, "this", help);
    }
    if !settings.path.starts_with('/') {
        diags.error(given.range_at(&["path"]), "the path must start with /", "this", None);
        return None;
    }
    if settings.token.as_deref() == Some("") {
        diags.error(given.range_at(&["token"]), "the token must not be empty", "empty", None);
        return None;
    }
    let max_body = usize::try_from(settings.max_body.0).unwrap_or(usize::MAX);
    if !(1..=256 << 20).contains(&max_body) {
        let help = Some("use a size up to 256MiB".to_owned());
        diags.error(given.range_at(&["max_body"]), "invalid maximum body size", "out of range", help);
        return None;
    }
    let tls = match &settings.tls {
        Some(tls) => Some(tls::load(tls, given, diags)?),
        None => None,
    };
    Some(Box::new(Http { listen: listen?, max_line_bytes: longest?, max_body, tls, settings }))
}

/// The `http` source.
struct Http {
    listen: SocketAddr,
    max_line_bytes: usize,
    max_body: usize,
    tls: Option<tokio_rustls::TlsAcceptor>,
    settings: HttpSettings,
}

impl Source for Http {
    fn schema(&self) -> Schema {
        text_schema("http")
    }

    fn acknowledges(&self) -> bool {
        true
    }

    fn resumes(&self) -> bool {
        false
    }

    fn run(
        self: Box<Self>,
        sender: SourceSender,
        mode: RunMode,
        shutdown: Shutdown,
    ) -> BoxFuture<'static, Result<(), SourceError>> {
        Box::pin(async move {
            if mode.once {
                tracing::warn!(
                    "not listening on {}: the http source has nothing to read in a one-off run",
                    self.settings.listen
                );
                return Ok(());
            }
            let failed = |cause| SourceError::Read { name: self.settings.listen.clone(), cause };
            let listener = tokio::net::TcpListener::bind(self.listen).await.map_err(failed)?;
            tracing::info!("listening on {}", listener.local_addr().map_err(failed)?);
            sender.ready();
            let tls = self.tls.clone();
            let server = Arc::new(ServerState::new(*self, sender));
            server::run(listener, tls, server, shutdown).await;
            Ok(())
        })
    }
}

/// State shared by all connections.
struct ServerState {
    settings: HttpSettings,
    max_line_bytes: usize,
    max_body: usize,
    /// Permits for concurrent requests.
    requests: Arc<Semaphore>,
    /// Budget for buffered bodies, one permit per KiB.
    body_budget: Arc<Semaphore>,
    rate: Option<RateLimit>,
    sender: SourceSender,
    partitions: [Mutex<Option<PartitionSender>>; PARTITIONS],
    random: RandomState,
}

/// The delivery result of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum RequestResult {
    /// Every event was acknowledged.
    Acked,
    /// The request timed out or a branch gave up; some events may have been delivered.
    Unconfirmed,
    /// The pipeline has ended.
    PipelineClosed,
}

impl ServerState {
    fn new(source: Http, sender: SourceSender) -> ServerState {
        let Http { max_line_bytes: longest, max_body, settings, .. } = source;
        ServerState {
            requests: Arc::new(Semaphore::new(settings.max_requests.max(1))),
            body_budget: Arc::new(Semaphore::new((4 * max_body).div_ceil(1024))),
            rate: settings.rate.map(|per_second| RateLimit::new(per_second, Instant::now())),
            max_line_bytes: longest,
            max_body,
            sender,
            partitions: Default::default(),
            random: RandomState::new(),
            settings,
        }
    }

    /// Sends a request's lines to the lanes and waits until every branch has acknowledged them.
    async fn send_and_wait(&self, from: IpAddr, key: Option<&[u8]>, lines: &[u8]) -> RequestResult {
        let deadline = tokio::time::Instant::now() + self.settings.timeout.0;
        let (notifier, acked) = AckNotifier::new();
        let sent = tokio::time::timeout_at(deadline, self.send_lines(from, key, lines, notifier)).await;
        match sent {
            Ok(true) => {}
            Ok(false) => return RequestResult::PipelineClosed,
            Err(_) => return RequestResult::Unconfirmed,
        }
        match tokio::time::timeout_at(deadline, acked).await {
            Ok(Ok(true)) => RequestResult::Acked,
            _ => RequestResult::Unconfirmed,
        }
    }

    /// Sends lines in batch-sized pieces. Returns `false` if the pipeline has closed. If cancelled, the last record
    /// sent is still flushed.
    async fn send_lines(
        &self,
        from: IpAddr,
        key: Option<&[u8]>,
        lines: &[u8],
        notifier: AckNotifier,
    ) -> bool {
        let slot = (xxh3_64(from.to_string().as_bytes()) as usize) % PARTITIONS;
        let mut guard = self.partitions[slot].lock().await;
        let sender = guard.get_or_insert_with(|| self.open(slot));
        let seed = self.seed(key);
        let read_at = unix_now();
        let mut pending = PendingRequest { sender, flush_on_drop: false };
        let (mut at, mut index) = (0, 0u64);
        while at < lines.len() {
            let piece = &lines
                [at..at + next_piece_len(&lines[at..], pending.sender.batch_size().max(MAX_BATCH_BYTES / 8))];
            let mut permit = pending.sender.acquire(piece.len()).await;
            permit.buffer.clear();
            permit.buffer.extend_from_slice(piece);
            at += piece.len();
            let end = (at == lines.len()).then_some(FlushReason::EndOfText);
            pending.flush_on_drop = end.is_none();
            if !pending.sender.send_with_ack(permit, seed, index, read_at, end, notifier.fork()) {
                return false;
            }
            index += memchr::memchr_iter(b'\n', piece).count() as u64;
        }
        notifier.ack();
        true
    }

    fn seed(&self, key: Option<&[u8]>) -> u128 {
        match key {
            Some(key) => xxh3_128(&[b"request1\0", key].concat()),
            None => {
                let half = |n: u64| u128::from(self.random.hash_one((n, unix_now(), Instant::now())));
                half(1) << 64 | half(2)
            }
        }
    }

    fn open(&self, slot: usize) -> PartitionSender {
        let deployment = self.settings.deployment.clone();
        let origin = Origin {
            template: deployment.as_deref().and_then(template_of).map(str::to_owned),
            deployment,
            ..Origin::default()
        };
        let partition = PartitionId {
            key: format!("http/{slot}"),
            name: format!("http {}", self.settings.listen),
            identity: Identity::Stream,
            origin: SharedOrigin::new(origin),
        };
        let decoder = Arc::new(RequestDecoder::new(self.max_line_bytes));
        self.sender.open(partition, PartitionStart { decoder, saved: None, seq: 0, start: Value::Null })
    }
}

/// Flushes a partly sent request when it is cancelled.
struct PendingRequest<'a> {
    sender: &'a mut PartitionSender,
    flush_on_drop: bool,
}

impl Drop for PendingRequest<'_> {
    fn drop(&mut self) {
        if self.flush_on_drop {
            self.sender.send_marker(unix_now(), Value::Null, FlushReason::EndOfText);
        }
    }
}

/// Length of the leading complete lines that fit in `limit` bytes, or of the first line if that is longer.
fn next_piece_len(lines: &[u8], limit: usize) -> usize {
    if lines.len() <= limit {
        return lines.len();
    }
    match memchr::memrchr(b'\n', &lines[..limit]) {
        Some(end) => end + 1,
        None => memchr::memchr(b'\n', &lines[limit..]).map_or(lines.len(), |end| limit + end + 1),
    }
}

#[cfg(test)]
mod tests;
