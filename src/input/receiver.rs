//! The server of the sources that receive events over HTTP. A [`Protocol`] supplies the paths, bodies and responses.
//!
//! * A request succeeds only when every branch has delivered, spooled or dead-lettered all its events. Until then the
//!   client is responsible for them, so a kill loses nothing acknowledged.
//! * Waits and memory are bounded. Headers, body, delivery, connections, requests, buffered bytes and request rate each
//!   have a limit and a matching [`Refusal`].
//! * Requests from one client keep their order. The end of a request ends its last record.
//!
//! [`server`] reads and answers requests; this file sends their lines to the lanes.

use std::hash::{BuildHasher, RandomState};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::{Duration, Instant};

use hyper::http::request::Parts;
use serde_json::Value;
use tokio::sync::{Mutex, Semaphore};
use xxhash_rust::xxh3::{xxh3_64, xxh3_128};

use super::sender::MAX_BATCH_BYTES;
use super::{DynDecoder, PartitionSender, PartitionStart, RunMode, Shutdown, SourceError, SourceSender};
use crate::checkpoint::AckNotifier;
use crate::config::units::{self, Interval, Size};
use crate::config::{Diags, Settings};
use crate::event::{FlushReason, PartitionId, unix_now};
use crate::net::http_server::ServerResponse;

mod encoding;
mod rate_limit;
mod refusal;
mod server;
mod tls;

pub use encoding::ContentEncoding;
use rate_limit::RateLimit;
pub use refusal::Refusal;
pub use tls::ServerTlsSettings;

/// Number of bodies that are decompressed and converted at once. Their output is not yet charged to the body budget.
const MAX_CONVERSIONS: usize = 3;

/// Interval between idle markers.
const IDLE_INTERVAL: Duration = Duration::from_secs(1);

/// The part of a server that differs between sources.
pub trait Protocol: Send + Sync {
    /// Checks a request's path, method and headers before its body is read.
    fn check(&self, head: &Parts) -> Result<(), Refusal>;

    /// Converts a decompressed body of at most `limit` bytes to lines. Runs on a blocking thread.
    fn to_lines(&self, head: &Parts, body: &[u8], limit: usize) -> Result<BodyLines, Refusal>;

    /// The response to a request whose lines are acknowledged.
    fn accept(&self, head: &Parts, lines: &BodyLines) -> ServerResponse;

    /// The response to any other request.
    fn refuse(&self, head: &Parts, refusal: &Refusal) -> ServerResponse;

    /// Number of partitions that clients are hashed over.
    fn partitions(&self) -> usize;

    /// Describes the partition with this index, and creates the decoder of its lines.
    fn partition(&self, slot: usize) -> (PartitionId, Arc<dyn DynDecoder>);

    /// Whether stages may hold events beyond the end of a request. They then get idle markers and a final flush.
    fn outlasts_requests(&self) -> bool {
        false
    }
}

/// The lines of a request, each with its newline.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct BodyLines {
    /// The input of the partition's decoder.
    pub text: Vec<u8>,
    /// Number of events.
    pub count: u64,
    /// Invalid lines in a body declared as JSON.
    pub not_json: u64,
}

/// The settings that these sources share. Each source documents them under the same names.
#[derive(Debug)]
pub struct ReceiverSettings {
    /// Address and port.
    pub listen: String,
    /// The bearer token that clients must send.
    pub token: Option<String>,
    /// Certificate and key.
    pub tls: Option<ServerTlsSettings>,
    /// Maximum body size, before and after decompression.
    pub max_body: Size,
    /// Maximum number of concurrent requests.
    pub max_requests: usize,
    /// Maximum requests per second.
    pub rate: Option<u32>,
    /// Time allowed for delivery.
    pub timeout: Interval,
    /// Time allowed for the headers, and separately for the body.
    pub read_timeout: Interval,
}

/// The default of `max_requests`.
pub fn max_requests() -> usize {
    64
}

/// The default of `read_timeout`.
pub fn read_timeout() -> Interval {
    Interval(Duration::from_secs(10))
}

/// A server with valid settings, not yet listening.
pub struct Receiver {
    listen: SocketAddr,
    max_body: usize,
    tls: Option<tokio_rustls::TlsAcceptor>,
    settings: ReceiverSettings,
}

impl Receiver {
    /// Validates the settings and loads the certificate. Errors point to their location in `given`.
    pub fn build(settings: ReceiverSettings, given: &Settings<'_>, diags: &mut Diags) -> Option<Receiver> {
        let listen = units::parse_listen(&settings.listen);
        if listen.is_none() {
            let help = Some("write an address and a port, such as 127.0.0.1:8686".to_owned());
            let message = format!("`{}` is not a valid listen address", settings.listen);
            diags.error(given.range_at(&["listen"]), message, "this", help);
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

        Some(Receiver { listen: listen?, max_body, tls, settings })
    }

    /// Serves until shutdown, as the body of [`Source::run`](super::Source::run) for the source `kind`.
    pub async fn run(
        self,
        kind: &'static str,
        protocol: Arc<dyn Protocol>,
        sender: SourceSender,
        mode: RunMode,
        shutdown: Shutdown,
    ) -> Result<(), SourceError> {
        let name = self.settings.listen.clone();
        if mode.once {
            tracing::warn!("not listening on {name}: the {kind} source has nothing to read in a one-off run");
            return Ok(());
        }
        let failed = |cause| SourceError::Read { name: name.clone(), cause };
        let listener = tokio::net::TcpListener::bind(self.listen).await.map_err(failed)?;
        tracing::info!("listening on {}", listener.local_addr().map_err(failed)?);
        sender.ready();
        let tls = self.tls.clone();
        let server = Arc::new(ServerState::new(self, protocol, sender));
        let mut serving = std::pin::pin!(server::run(listener, tls, server.clone(), shutdown));
        if !server.protocol.outlasts_requests() {
            serving.await;
            return Ok(());
        }
        while tokio::time::timeout(IDLE_INTERVAL, &mut serving).await.is_err() {
            server.for_each_free_partition(|partition| {
                if !partition.is_drained() {
                    partition.send_idle(unix_now(), Value::Null.into());
                }
            });
        }
        server.for_each_free_partition(|partition| {
            partition.send_marker(unix_now(), Value::Null, FlushReason::EndOfInput);
        });
        Ok(())
    }
}

/// State shared by all connections.
struct ServerState {
    settings: ReceiverSettings,
    protocol: Arc<dyn Protocol>,
    max_body: usize,
    /// Permits for concurrent requests.
    requests: Semaphore,
    /// Permits for concurrent conversions.
    conversions: Arc<Semaphore>,
    /// Budget for buffered bodies, one permit per KiB.
    body_budget: Arc<Semaphore>,
    rate: Option<RateLimit>,
    sender: SourceSender,
    partitions: Vec<Mutex<Option<PartitionSender>>>,
    random: RandomState,
}

impl ServerState {
    fn new(receiver: Receiver, protocol: Arc<dyn Protocol>, sender: SourceSender) -> ServerState {
        let Receiver { max_body, settings, .. } = receiver;
        ServerState {
            requests: Semaphore::new(settings.max_requests.max(1)),
            conversions: Arc::new(Semaphore::new(MAX_CONVERSIONS)),
            body_budget: Arc::new(Semaphore::new(buffer_limit(max_body).div_ceil(1024))),
            rate: settings.rate.map(|per_second| RateLimit::new(per_second, Instant::now())),
            max_body,
            sender,
            partitions: (0..protocol.partitions()).map(|_| Mutex::default()).collect(),
            random: RandomState::new(),
            protocol,
            settings,
        }
    }

    /// Calls `f` with each open partition that no request is sending to.
    fn for_each_free_partition(&self, f: impl Fn(&mut PartitionSender)) {
        for mut partition in self.partitions.iter().filter_map(|partition| partition.try_lock().ok()) {
            partition.iter_mut().for_each(&f);
        }
    }

    /// Sends a request's lines to the lanes and waits until every branch has acknowledged them. After an error, some
    /// events may have been delivered.
    async fn send_and_wait(&self, from: IpAddr, key: Option<&[u8]>, lines: &[u8]) -> Result<(), Refusal> {
        let deadline = tokio::time::Instant::now() + self.settings.timeout.0;
        let (notifier, acked) = AckNotifier::new();
        let unconfirmed = || Refusal::unavailable("not delivered in time; send it again");
        match tokio::time::timeout_at(deadline, self.send_lines(from, key, lines, notifier)).await {
            Ok(true) => {}
            Ok(false) => return Err(Refusal::unavailable("the pipeline has ended")),
            Err(_) => return Err(unconfirmed()),
        }
        match tokio::time::timeout_at(deadline, acked).await {
            Ok(Ok(true)) => Ok(()),
            _ => Err(unconfirmed()),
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
        let slot = (xxh3_64(from.to_string().as_bytes()) as usize) % self.partitions.len();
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
        let (partition, decoder) = self.protocol.partition(slot);
        self.sender.open(partition, PartitionStart { decoder, saved: None, seq: 0, start: Value::Null })
    }
}

/// Total size of the bodies and lines that a server buffers.
pub fn buffer_limit(max_body: usize) -> usize {
    4 * max_body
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
