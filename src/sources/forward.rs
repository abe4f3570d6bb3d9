//! `forward`: a server for Fluentd's forward protocol, which Docker's `fluentd` log driver and Fluent Bit speak too.
//!
//! * A message that asks for an ack gets it once every branch has delivered, spooled or dead-lettered its events.
//! * Other messages are never refused for lack of room, because their sender would not repeat them. It waits instead.
//! * Lines with one tag from one address keep their order.
//!
//! [`connection`] serves one client, [`handshake`] checks its key, and [`message`] converts what [`msgpack`] reads to the
//! lines of [`decoder`].

use std::sync::Arc;
use std::time::Duration;

use schemars::JsonSchema;
use serde::Deserialize;
use tokio::net::TcpListener;
use tokio::task::JoinSet;

use crate::config::renewal::Renewable;
use crate::config::units::{Interval, Size};
use crate::config::{Diags, Settings};
use crate::event::{BoxFuture, Field, Identity, PartitionId, Presence, Schema};
use crate::input::path_patterns::{longest, validate_line_limit};
use crate::input::receiver::{Intake, Listener, ServerTlsSettings};
use crate::input::{
    DynDecoder, RunMode, Shutdown, Source, SourceError, SourceKind, SourceSender, text_schema,
};
use crate::net::http_server::{ACCEPT_RETRY_DELAY, connection_limit, stopped};

mod connection;
mod decoder;
mod handshake;
mod members;
mod message;
mod msgpack;

use connection::{ConnectionSettings, Server};

/// Entry in the list of source kinds.
pub const KIND: SourceKind = SourceKind {
    name: "forward",
    summary: "receives events from Docker's `fluentd` log driver, Fluent Bit and Fluentd",
    schema: || schemars::schema_for!(ForwardSettings),
    build,
};

/// Receives events in Fluentd's forward protocol, plain or compressed with gzip or zstd:
///
/// ```console
/// docker run --log-driver fluentd --log-opt fluentd-address=127.0.0.1:24224 --log-opt fluentd-async=true IMAGE
/// fluent-bit -i tail -p path=app.log -o forward://127.0.0.1:24224 -p require_ack_response=true
/// ```
///
/// A record of Docker's driver becomes the container's line, with its name, id and stream. Split lines are joined, and
/// the members that the log options `labels` and `env` add become labels.
///
/// From Fluent Bit and Fluentd, mcpp takes the line in `log` with its `stream` and `time`. The line may also be in
/// `message`, if the record has `stream` or `tailed_path`. The other members become record fields, and a field of the
/// line with the same name gets the prefix `log_`. `kubernetes` also gives it the pod's workload, namespace, container,
/// image and labels.
///
/// A record with only `message` becomes that line. Any other record becomes a line of JSON. So does one that has `log`
/// and a level or message, but no `stream`. Without a container, `deployment` is the tag. `labels.fluent.tag` has the
/// tag, and `engine_time` the entry's time. Fluent Bit's metrics, traces and metadata are discarded.
///
/// A sender that asks for acks gets one when the events are delivered or spooled, so it loses nothing if mcpp is killed,
/// and a repeated chunk has the same event ids. Lines are then joined only within a chunk. Without acks, a kill loses the
/// events in flight. When mcpp ends, it resets its connections, so that such a sender repeats its next line.
///
/// Leave Docker's `fluentd-request-ack` off for a busy container: its chunks have one line each, and every line waits for
/// the sink's `delivery.linger`. It also needs `fluentd-async`, or else the driver mixes up the acks of the two streams and
/// repeats lines. The parts of a split line are acked before the last one arrives.
///
/// A message that is unreadable or too large ends its connection, with a warning. At most 4,096 clients are served at once.
#[derive(Clone, Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ForwardSettings {
    /// Address and port to listen on, such as `127.0.0.1:24224` or `[::]:24224`.
    pub listen: String,
    /// Key that authenticates clients. Docker's driver does not support it. Prefer `${file:/run/secrets/key}` to a
    /// literal value.
    pub shared_key: Option<String>,
    /// Accept only TLS connections.
    pub tls: Option<ServerTlsSettings>,
    /// Maximum size of a message, both before and after decompression. Its events may take four times this amount.
    #[serde(default = "max_body")]
    pub max_body: Size,
    /// How long a message may take to arrive, and to be delivered if it asks for an ack. The connection then ends.
    #[serde(default = "timeout")]
    pub timeout: Interval,
    /// Maximum line length, from `128KiB` to `64MiB`. Longer lines are truncated, marked and counted.
    #[serde(default = "longest")]
    pub longest_line: Size,
}

/// Tags are hashed over this many partitions, so that several lanes can serve one source.
const PARTITIONS: usize = 8;

/// Docker has one connection per container.
const MAX_CONNECTIONS: usize = 4096;

/// Fluentd's chunks in memory have up to 8 MiB, and Fluent Bit's about 2.
fn max_body() -> Size {
    Size(32 << 20)
}
fn timeout() -> Interval {
    Interval(Duration::from_secs(60))
}

fn build(given: &Settings<'_>, diags: &mut Diags) -> Option<Box<dyn Source>> {
    let ForwardSettings { listen, shared_key, tls, max_body, timeout, longest_line } = given.read(diags)?;
    let max_line_bytes = validate_line_limit(given, diags, "longest_line", longest_line);
    let listener = Listener::build(&listen, tls.as_ref(), max_body, given, diags)?;
    if shared_key.as_deref() == Some("") {
        diags.error(given.range_at(&["shared_key"]), "the key must not be empty", "empty", None);
        return None;
    }
    let settings = ConnectionSettings {
        tls: listener.tls.clone(),
        shared_key: Renewable::secret(given, "shared_key"),
        max_body: listener.max_body,
        max_line_bytes: max_line_bytes?,
        timeout: timeout.0,
    };
    Some(Box::new(Forward { listener, settings }))
}

/// The `forward` source.
struct Forward {
    listener: Listener,
    settings: ConnectionSettings,
}

impl Source for Forward {
    fn schema(&self) -> Schema {
        let mut schema = text_schema(KIND.name);
        schema.set_known(Field::ENGINE_TIME, Presence::Always, KIND.name);
        (schema.open, schema.without_files) = (true, true);
        schema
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
            let Some(listener) = self.listener.bind(KIND.name, &sender, mode).await? else { return Ok(()) };
            let name = format!("forward {}", self.listener.name);
            let describe = move |slot| -> (_, Arc<dyn DynDecoder>) {
                let (key, name) = (format!("forward/{slot}"), name.clone());
                let partition =
                    PartitionId { key, name, path: None, identity: Identity::Stream, origin: Arc::default() };
                (partition, Arc::new(decoder::ForwardDecoder))
            };
            let server =
                Arc::new(Server::new(self.settings, Intake::new(sender, PARTITIONS, Box::new(describe))));
            server.intake.flush_during(accept(listener, &server, shutdown)).await;
            Ok(())
        })
    }
}

/// Serves until shutdown, and then until every connection has passed on the messages that it has received.
async fn accept(listener: TcpListener, server: &Arc<Server>, mut shutdown: Shutdown) {
    let (mut connections, limit) = (JoinSet::new(), connection_limit(MAX_CONNECTIONS));
    loop {
        let accepted = tokio::select! {
            biased;
            Some(_) = connections.join_next() => continue,
            // A client that has connected may have sent its lines already.
            accepted = listener.accept(), if connections.len() < limit => accepted,
            () = stopped(&mut shutdown) => break,
        };
        match accepted {
            Ok((stream, peer)) => {
                drop(connections.spawn(server.clone().serve(stream, peer, shutdown.clone())))
            }
            Err(error) => {
                tracing::warn!("cannot accept a connection: {error}");
                tokio::time::sleep(ACCEPT_RETRY_DELAY).await;
            }
        }
        if *shutdown.borrow() {
            break;
        }
    }
    drop(listener);
    while connections.join_next().await.is_some() {}
}

#[cfg(test)]
mod tests;
