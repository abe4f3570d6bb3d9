//! The server of the sources that receive events over HTTP. A [`Protocol`] supplies the paths, bodies and responses.
//!
//! * A request succeeds only when every branch has delivered, spooled or dead-lettered all its events. Until then the
//!   client is responsible for them, so a kill loses nothing acknowledged.
//! * Waits and memory are bounded. Headers, body, delivery, connections, requests, buffered bytes and request rate each
//!   have a limit and a matching [`Refusal`].
//! * Requests from one client keep their order. The end of a request ends its last record.
//!
//! [`server`] reads and answers requests, and [`intake`] sends their lines to the lanes. The protocols that run directly on
//! TCP have the [`stream_server`].

use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use hyper::http::request::Parts;
use schemars::JsonSchema;
use serde::Deserialize;
use tokio::sync::Semaphore;

use super::sender::PartitionOrigins;
use super::{DynDecoder, RunMode, Shutdown, Source, SourceError, SourceSender};
use crate::base::config::renewal::Renewable;
use crate::base::config::units::{Interval, Size};
use crate::base::config::{Diags, ListenAddress, Settings};
use crate::base::event::{BoxFuture, PartitionId, Schema};
use crate::base::net::http_server::ServerResponse;
use crate::pipeline::checkpoint::AckNotifier;

mod connection;
mod encoding;
mod intake;
mod listener;
mod rate_limit;
mod refusal;
pub(crate) mod relayed_lines;
mod server;
mod stream_server;

pub use crate::base::config::server_tls::ServerTlsSettings;
pub(crate) use connection::{Connection, DRAIN_TIME, Framing, KEEPALIVE_INTERVAL, SMALL_MESSAGE, Shared};
pub use encoding::ContentEncoding;
pub use intake::Intake;
pub use listener::{Listener, has_queue};
use rate_limit::RateLimit;
pub use refusal::Refusal;
pub use server::is_same_secret;
pub(crate) use stream_server::{StreamProtocol, StreamServer};

/// Number of bodies that are decompressed and converted at once. Their output is not yet charged to the body budget.
const MAX_CONVERSIONS: usize = 3;

/// The part of a server that differs between sources.
pub trait Protocol: Send + Sync {
    /// The name of the source kind.
    fn kind(&self) -> &'static str;

    /// The fields of its events.
    fn schema(&self) -> Schema;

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

    /// Describes the partition with this index, and creates the decoder of its lines. `origins` has the containers
    /// that the pipeline's other sources read.
    fn partition(&self, slot: usize, origins: &Arc<PartitionOrigins>) -> (PartitionId, Arc<dyn DynDecoder>);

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

/// The settings that these sources share.
#[derive(Clone, Debug, Deserialize, JsonSchema)]
pub struct ReceiverSettings {
    /// Where to listen: `8686` for loopback, `:8686` for every interface, or an address with a port.
    pub listen: ListenAddress,
    /// Token that clients must send as `Authorization: Bearer TOKEN`. Prefer `${file:/run/secrets/token}` to a literal
    /// value.
    pub token: Option<String>,
    /// Accept only TLS connections.
    pub tls: Option<ServerTlsSettings>,
    /// Maximum number of concurrent requests; further ones are told to try again.
    #[serde(default = "max_requests")]
    #[schemars(range(min = 1, max = 10_000))]
    pub max_requests: usize,
    /// Maximum requests per second; further ones are told to try again. Unlimited by default.
    #[schemars(range(min = 1))]
    pub rate: Option<u32>,
    /// Timeout for receiving the headers, and separately for the body.
    #[serde(default = "read_timeout")]
    pub read_timeout: Interval,
}

fn max_requests() -> usize {
    64
}
fn read_timeout() -> Interval {
    Interval(Duration::from_secs(10))
}

/// A server with valid settings, not yet listening.
struct Receiver {
    listener: Listener,
    settings: ReceiverSettings,
    token: Renewable<Option<String>>,
    timeout: Duration,
    protocol: Arc<dyn Protocol>,
}

impl ReceiverSettings {
    /// Validates the settings, loads the certificate and creates the source. The defaults of `max_body` and of `timeout`,
    /// the time allowed for delivery, depend on the protocol. Errors point to their location in `given`.
    pub fn build(
        self,
        protocol: Arc<dyn Protocol>,
        max_body: Size,
        timeout: Interval,
        given: &Settings<'_>,
        diags: &mut Diags,
    ) -> Option<Box<dyn Source>> {
        let listener = Listener::build(&self.listen, self.tls.as_ref(), max_body, given, diags);
        if self.token.as_deref() == Some("") {
            diags.error(given.range_at(&["token"]), "the token must not be empty", "empty", None);
            return None;
        }
        let token = Renewable::secret(given, "token");
        Some(Box::new(Receiver { listener: listener?, settings: self, token, timeout: timeout.0, protocol }))
    }
}

impl Source for Receiver {
    fn schema(&self) -> Schema {
        self.protocol.schema()
    }

    fn acknowledges(&self) -> bool {
        true
    }

    fn run(
        self: Box<Self>,
        sender: SourceSender,
        mode: RunMode,
        shutdown: Shutdown,
    ) -> BoxFuture<'static, Result<(), SourceError>> {
        Box::pin(async move {
            let Some(listener) = self.listener.bind(self.protocol.kind(), &sender, mode).await? else {
                return Ok(());
            };
            let tls = self.listener.tls.clone();
            let server = Arc::new(ServerState::new(*self, sender));
            let serving = server::run(listener, tls, server.clone(), shutdown);
            match server.protocol.outlasts_requests() {
                true => server.intake.flush_during(serving).await,
                false => serving.await,
            }
            Ok(())
        })
    }
}

/// State shared by all connections.
struct ServerState {
    settings: ReceiverSettings,
    token: Renewable<Option<String>>,
    protocol: Arc<dyn Protocol>,
    max_body: usize,
    /// Time allowed for delivery.
    timeout: Duration,
    /// Permits for concurrent requests.
    requests: Semaphore,
    /// Permits for concurrent conversions.
    conversions: Arc<Semaphore>,
    /// Budget for buffered bodies, one permit per KiB.
    body_budget: Arc<Semaphore>,
    rate: Option<RateLimit>,
    intake: Intake,
}

impl ServerState {
    fn new(receiver: Receiver, sender: SourceSender) -> ServerState {
        let Receiver { listener: Listener { max_body, .. }, settings, token, timeout, protocol } = receiver;
        let (shared, origins) = (protocol.clone(), sender.origins());
        let describe = Box::new(move |slot| shared.partition(slot, &origins));
        ServerState {
            token,
            requests: Semaphore::new(settings.max_requests.max(1)),
            conversions: Arc::new(Semaphore::new(MAX_CONVERSIONS)),
            body_budget: Arc::new(Semaphore::new(buffer_limit(max_body).div_ceil(1024))),
            rate: settings.rate.map(|per_second| RateLimit::new(per_second, Instant::now())),
            max_body,
            timeout,
            intake: Intake::new(sender, protocol.partitions(), describe),
            protocol,
            settings,
        }
    }

    /// Sends a request's lines to the lanes and waits until every branch has acknowledged them. After an error, some
    /// events may have been delivered.
    async fn send_and_wait(&self, from: IpAddr, key: Option<&[u8]>, lines: &[u8]) -> Result<(), Refusal> {
        let deadline = tokio::time::Instant::now() + self.timeout;
        let ((notifier, acked), client) = (AckNotifier::new(), from.to_string());
        let unconfirmed = || Refusal::unavailable("not delivered in time; send it again");
        match tokio::time::timeout_at(
            deadline,
            self.intake.send(client.as_bytes(), key, lines, Some(notifier)),
        )
        .await
        {
            Ok(true) => {}
            Ok(false) => return Err(Refusal::unavailable("the pipeline has ended")),
            Err(_) => return Err(unconfirmed()),
        }
        match tokio::time::timeout_at(deadline, acked).await {
            Ok(Ok(true)) => Ok(()),
            _ => Err(unconfirmed()),
        }
    }
}

/// Total size of the bodies and lines that a server buffers.
pub fn buffer_limit(max_body: usize) -> usize {
    4 * max_body
}
