//! `forward`: a server for Fluentd's forward protocol, which Docker's `fluentd` log driver and Fluent Bit speak too.
//!
//! * A message that asks for an ack gets it once every branch has delivered, spooled or dead-lettered its events.
//! * Other messages are never refused for lack of room, because their sender would not repeat them. It waits instead.
//! * Lines with one tag from one address keep their order.
//!
//! [`protocol`] serves one client, [`handshake`] checks its key, and [`message`] converts what [`msgpack`] reads to lines.
//!
//! The line is in `log`, with its `stream` and `time`. It is in `message` if that is the only member, or if the record has
//! `stream` or `tailed_path`. A record that has `log` and a level or message, but no `stream`, is an application's own and
//! becomes a line of JSON. A field of the line with the name of a member gets the prefix `log_`. Docker's labels are the
//! members that the log options `labels` and `env` add, and `engine_time` is the entry's time.
//!
//! With acks, lines are joined only within a chunk, and the parts of a split line are acked before the last one arrives. When
//! mcpp ends, it resets its connections, so that a sender without acks repeats its next line.
//!
//! Docker's `fluentd-request-ack` needs `fluentd-async`, or else the driver mixes up the acks of the two streams and repeats
//! lines.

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

/// Receives events in Fluentd's forward protocol, from Docker's `fluentd` log driver, Fluent Bit and Fluentd. [Receiving
/// logs](../reference/receiving.md) sets up the senders.
///
/// A record of Docker's driver becomes the container's line, with its name, id, stream and labels. Split lines are joined.
///
/// From Fluent Bit and Fluentd, mcpp takes the line in `log` or `message`, and the other members as its fields. A record
/// without such a line becomes a line of JSON. `deployment` is the pod's workload or the container, and otherwise the tag,
/// which is also in `labels.fluent.tag`. Fluent Bit's metrics, traces and metadata are discarded.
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
