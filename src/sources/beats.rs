//! `beats`: a server for the protocol of Filebeat's output `logstash`.
//!
//! * Events are acknowledged once every branch has delivered, spooled or dead-lettered them.
//! * Until then the client gets keepalives, so that it waits instead of sending them again.

use std::time::Duration;

use schemars::JsonSchema;
use serde::Deserialize;

use crate::checkpoint::AckNotifier;
use crate::config::units::{Interval, Size};
use crate::config::{Diags, Settings};
use crate::event::BoxFuture;
use crate::input::path_patterns::{longest, validate_line_limit};
use crate::input::receiver::{
    Connection, KEEPALIVE_INTERVAL, Listener, Refusal, SMALL_MESSAGE, ServerTlsSettings, StreamProtocol,
    StreamServer,
};
use crate::input::{Source, SourceKind};
use crate::telemetry::receive_counters::RECEIVE;

mod frames;
#[cfg(any(test, feature = "faults"))]
pub mod testing;
mod window;

use frames::{Framer, ack};
use window::Window;

/// Entry in the list of source kinds.
pub const KIND: SourceKind = SourceKind {
    name: "beats",
    summary: "receives events from Filebeat and other Beats, as Logstash does",
    schema: || schemars::schema_for!(BeatsSettings),
    build,
};

/// Receives the events of a Beat that has `output.logstash: { hosts: ["127.0.0.1:5044"] }`.
///
/// An event's `message` becomes the line, `@timestamp` its `engine_time`, and the other members its fields. `deployment` is the
/// pod's workload, the container, the service, the file or the Beat, whichever the event names first. An event without a message, or
/// one that the Beat has decoded and that has a level, becomes a line of JSON.
///
/// The Beat gets its ack when the events are delivered or spooled, so it loses nothing if mcpp is killed. Each batch waits for the
/// sinks' `delivery.linger`, and lines are joined only within a batch. A batch of a file's lines that is sent again unchanged
/// has the same ids. A restarted Beat may divide them differently, and they then get new ones.
///
/// A batch that is unreadable or too large ends its connection, with a warning. At most 4,096 clients are served at once,
/// or half the limit on open files; further ones wait.
#[derive(Clone, Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct BeatsSettings {
    /// Address and port to listen on, such as `[::]:5044` for every interface.
    #[serde(default = "listen")]
    pub listen: String,
    /// Accept only TLS connections.
    pub tls: Option<ServerTlsSettings>,
    /// Maximum size of a batch, both before and after decompression.
    #[serde(default = "max_body")]
    pub max_body: Size,
    /// How long a batch may take to arrive. The connection then ends.
    #[serde(default = "timeout")]
    pub timeout: Interval,
    /// Maximum line length, from `128KiB` to `64MiB`. Longer lines are truncated, marked and counted.
    #[serde(default = "longest")]
    pub longest_line: Size,
}

fn listen() -> String {
    "127.0.0.1:5044".to_owned()
}

/// Filebeat's batches have 2,048 events.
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
    let protocol = Box::new(Beats { max_line_bytes: max_line_bytes? });
    Some(Box::new(StreamServer { kind: KIND.name, listener, timeout: timeout.0, protocol }))
}

/// The Beats protocol.
struct Beats {
    max_line_bytes: usize,
}

impl Beats {
    /// Converts a window. Only a large one waits for other clients.
    async fn read_window(&self, connection: &mut Connection<'_>, frames: &[u8]) -> Result<Window, Refusal> {
        let max_body = connection.server.max_body;
        if frames.len() <= SMALL_MESSAGE
            && let Ok(small) = Window::read(frames, SMALL_MESSAGE.min(max_body), self.max_line_bytes)
        {
            return Ok(small);
        }

        connection.acquire_permit().await?;
        Window::read(frames, max_body, self.max_line_bytes)
    }
}

impl StreamProtocol for Beats {
    fn receive<'a>(&'a self, connection: &'a mut Connection<'_>) -> BoxFuture<'a, Result<(), Refusal>> {
        Box::pin(async move {
            let server = connection.server;
            let client = connection.to_client();
            connection.keepalive = ack(0);

            while let Some(message) =
                connection.next_message(&mut Framer::new(server.max_body), server.max_body).await?
            {
                RECEIVE.requests.add(1);
                let window = self.read_window(connection, message.as_bytes()).await?;

                let (notifier, delivered) = AckNotifier::new();
                let key = window.is_unique.then_some(&client[..]);
                keep_alive(
                    connection,
                    server.intake.send_relayed(&client, key, window.lines, Some(notifier)),
                )
                .await??;
                connection.release(message).await?;

                if keep_alive(connection, delivered).await? != Ok(true) {
                    return Err(unconfirmed());
                }
                connection.write(&ack(window.last)).await?;
            }
            Ok(())
        })
    }
}

/// Sends keepalives until `work` is done, or the source stops.
async fn keep_alive<T>(connection: &mut Connection<'_>, work: impl Future<Output = T>) -> Result<T, Refusal> {
    let mut work = std::pin::pin!(work);
    loop {
        let is_last_wait = *connection.server.shutdown.borrow();
        match tokio::time::timeout(KEEPALIVE_INTERVAL, &mut work).await {
            Ok(result) => return Ok(result),
            Err(_) if is_last_wait => return Err(unconfirmed()),
            Err(_) => connection.write_keepalive().await?,
        }
    }
}

fn unconfirmed() -> Refusal {
    Refusal::unavailable("its batch was not delivered, so it has to send it again")
}

#[cfg(test)]
mod tests;
