//! `beats`: a server for the protocol of Filebeat's output `logstash`.
//!
//! * Events are acknowledged once every branch has delivered, spooled or dead-lettered them.
//! * Until then the client gets keepalives, so that it waits instead of sending them again. Its next windows are read meanwhile.
//! * A Beat limits a window by its number of events, and repeats a refused one for ever. So no size is refused: a large window is
//!   delivered in parts, each with a partial ack.
//! * A Beat has 30 seconds to write a window, and otherwise repeats all of it. The parts that are known to be delivered are then
//!   skipped, so that each attempt gets further.
//!
//! An event without a message, or one that the Beat has decoded and that has a level, becomes a line of JSON. A Beat may send
//! 16 windows ahead, and each waits for the sinks' `delivery.linger`. Lines are joined only within a window or a part of one.
//! A restarted Beat may divide its lines into other windows, and they then get new ids.

use std::collections::VecDeque;
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use schemars::JsonSchema;
use serde::Deserialize;
use tokio::sync::oneshot;
use xxhash_rust::xxh3::{xxh3_64, xxh3_128_with_seed};

use crate::base::config::units::{Interval, Size};
use crate::base::config::{Diags, ListenAddress, Settings};
use crate::base::event::BoxFuture;
use crate::base::telemetry::receive_counters::RECEIVE;
use crate::pipeline::checkpoint::AckNotifier;
use crate::pipeline::sources::shared::path_patterns::{longest, validate_line_limit};
use crate::pipeline::sources::shared::receiver::{
    Connection, KEEPALIVE_INTERVAL, Listener, Refusal, ServerTlsSettings, StreamProtocol, StreamServer,
};
use crate::pipeline::sources::shared::{Source, SourceKind};

mod event_text;
mod frames;
mod part;
#[cfg(any(test, feature = "faults"))]
pub mod testing;
mod window;

use frames::{Framer, ack};
use part::WindowPart;
use window::Window;

/// The number of delivered parts that are remembered.
const REMEMBERED_PARTS: usize = 4096;

/// Entry in the list of source kinds.
pub const KIND: SourceKind = SourceKind {
    name: "beats",
    summary: "receives events from Filebeat and other Beats, as Logstash does",
    schema: || schemars::schema_for!(BeatsSettings),
    build,
};

/// Receives the events of Filebeat and other Beats, as Logstash does. [Receiving logs](../reference/receiving.md) sets up the
/// senders.
///
/// An event's `message` becomes the line, `@timestamp` its `engine_time`, and the other members its fields. `deployment` is
/// the pod's workload, the container, the service, the file or the Beat, whichever the event names first.
#[derive(Clone, Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct BeatsSettings {
    /// Where to listen: `5044` for loopback, `:5044` for every interface, or an address with a port.
    #[serde(default = "listen")]
    pub listen: ListenAddress,
    /// Accept only TLS connections.
    pub tls: Option<ServerTlsSettings>,
    /// How much of a batch is held at once, both before and after decompression. A larger event is truncated, marked and counted.
    #[serde(default = "max_body")]
    pub max_body: Size,
    /// How long a batch, or `max_body` of it, may take to arrive. The connection then ends.
    #[serde(default = "timeout")]
    pub timeout: Interval,
    /// Maximum line length, from `128KiB` to `64MiB`. Longer lines are truncated, marked and counted.
    #[serde(default = "longest")]
    pub longest_line: Size,
}

fn listen() -> ListenAddress {
    "127.0.0.1:5044".into()
}

/// The ids of a larger batch depend on it.
fn max_body() -> Size {
    Size(32 << 20)
}

fn timeout() -> Interval {
    Interval(Duration::from_secs(60))
}

fn build(given: &Settings<'_>, diags: &mut Diags) -> Option<Box<dyn Source>> {
    let BeatsSettings { listen, tls, max_body, timeout, longest_line } = given.read(diags)?;
    let max_line_bytes = validate_line_limit(given, diags, "longest_line", longest_line);
    let listener = Listener::build(&listen, tls.as_ref(), max_body, given, diags)?;
    let protocol = Box::new(Beats { max_line_bytes: max_line_bytes?, delivered_parts: Mutex::default() });
    Some(Box::new(StreamServer { kind: KIND.name, listener, timeout: timeout.0, protocol }))
}

/// The Beats protocol.
struct Beats {
    max_line_bytes: usize,
    /// The hashes of the latest parts that were not the last of their window.
    delivered_parts: Mutex<VecDeque<u128>>,
}

impl Beats {
    /// Receives a window, which is acknowledged once it is delivered. Returns `false` if the client has left.
    async fn receive_window(&self, connection: &mut Connection<'_>) -> Result<bool, Refusal> {
        let max_body = connection.server.max_body;
        let mut framer = Framer::new(max_body);
        let mut window = Window::new(max_body, self.max_line_bytes);
        connection.keepalive = ack(0);

        let last_piece = loop {
            let Some(piece) = connection.next_message(&mut framer, max_body).await? else {
                if framer.is_at_end() {
                    return Ok(false);
                }
                connection.settle_acks(0).await?;
                return Err(Refusal::unfinished());
            };
            self.decode(connection, &mut window, piece.as_bytes()).await?;
            if framer.is_at_end() {
                break piece;
            }
            connection.take_buffer(piece);
        };
        RECEIVE.requests.add(1);

        let part = window.into_last_part();
        let answer = ack(part.last);
        let delivered = send(connection, part).await?;
        connection.release(last_piece).await?;
        connection.queue_ack(answer, delivered).await?;
        // The next window's keepalive would take a partial ack back.
        if connection.keepalive != ack(0) {
            connection.settle_acks(0).await?;
        }
        Ok(true)
    }

    /// Decodes a piece of a window, and delivers the parts that become full.
    async fn decode(
        &self,
        connection: &mut Connection<'_>,
        window: &mut Window,
        mut piece: &[u8],
    ) -> Result<(), Refusal> {
        let mut answered_at = Instant::now();
        let received = piece.len();
        while window.step(&mut piece)? {
            if let Some(part) = window.take_full_part() {
                self.deliver_full_part(connection, part).await?;
            }
            connection.reserve(received + window.held_bytes()).await?;
            if answered_at.elapsed() >= KEEPALIVE_INTERVAL {
                connection.write_keepalive().await?;
                answered_at = Instant::now();
            }
            tokio::task::coop::consume_budget().await;
        }
        Ok(())
    }

    async fn deliver_full_part(
        &self,
        connection: &mut Connection<'_>,
        part: WindowPart,
    ) -> Result<(), Refusal> {
        let answer = ack(part.last);
        let hash =
            part.is_unique.then(|| xxh3_128_with_seed(&part.lines.bytes, xxh3_64(&connection.to_client())));
        let delivered_parts = || self.delivered_parts.lock().unwrap_or_else(PoisonError::into_inner);

        connection.settle_acks(0).await?;
        if !hash.is_some_and(|hash| delivered_parts().contains(&hash)) {
            let delivered = send(connection, part).await?;
            // Its ack follows below: the part must be remembered even if the client has given up.
            connection.queue_ack(Vec::new(), delivered).await?;
            connection.settle_acks(0).await?;

            let mut parts = delivered_parts();
            parts.extend(hash);
            if parts.len() > REMEMBERED_PARTS {
                parts.pop_front();
            }
        }

        // A Beat believes the latest ack, so a keepalive must not take this one back.
        connection.keepalive = answer;
        connection.write_keepalive().await
    }
}

impl StreamProtocol for Beats {
    fn is_shipper(&self) -> bool {
        true
    }

    fn receive<'a>(&'a self, connection: &'a mut Connection<'_>) -> BoxFuture<'a, Result<(), Refusal>> {
        Box::pin(async move {
            connection.expects_acks = true;
            while self.receive_window(connection).await? {}
            connection.settle_acks(0).await
        })
    }
}

/// Sends a part to the lanes. The result says whether it has been delivered.
async fn send(connection: &mut Connection<'_>, part: WindowPart) -> Result<oneshot::Receiver<bool>, Refusal> {
    let server = connection.server;
    let client = connection.to_client();
    let key = part.is_unique.then_some(&client[..]);

    let (notifier, delivered) = AckNotifier::new();
    connection.keep_alive(server.intake.send_relayed(&client, key, part.lines, Some(notifier))).await??;
    Ok(delivered)
}

#[cfg(test)]
mod tests;
