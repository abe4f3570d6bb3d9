//! `forward`: a server for Fluentd's forward protocol, which Docker's `fluentd` log driver and Fluent Bit speak too.
//!
//! * A message that asks for an ack gets it once every branch has delivered, spooled or dead-lettered its events.
//! * Other messages are never refused for lack of room, because their sender would not repeat them. It waits instead.
//! * Lines with one tag from one address keep their order.
//!
//! [`protocol`] serves one client, [`handshake`] checks its key, and [`message`] converts what [`msgpack`] reads to lines.

use std::time::Duration;

use schemars::JsonSchema;
use serde::Deserialize;

use crate::base::config::renewal::Renewable;
use crate::base::config::units::{Interval, Size};
use crate::base::config::{Diags, ListenAddress, Settings};
use crate::pipeline::sources::shared::path_patterns::{longest, validate_line_limit};
use crate::pipeline::sources::shared::receiver::{Listener, ServerTlsSettings, StreamServer};
use crate::pipeline::sources::shared::{Source, SourceKind};

mod handshake;
mod members;
mod message;
mod msgpack;
mod protocol;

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
/// A message that is unreadable or too large ends its connection, with a warning. Fluentd's default chunks fit, but its `file` buffer
/// needs a `chunk_limit_size` below `max_body`. At most 4,096 clients are served at once,
/// or half the limit on open files; further ones wait.
#[derive(Clone, Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ForwardSettings {
    /// Where to listen: `24224` for loopback, `:24224` for every interface, or an address with a port.
    #[serde(default = "listen")]
    pub listen: ListenAddress,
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

fn listen() -> ListenAddress {
    "127.0.0.1:24224".into()
}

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
    let shared_key = Renewable::secret(given, "shared_key");
    let protocol = Box::new(protocol::Forward { shared_key, max_line_bytes: max_line_bytes? });
    Some(Box::new(StreamServer { kind: KIND.name, listener, timeout: timeout.0, protocol }))
}

#[cfg(test)]
mod tests;
