//! `syslog`: a server for syslog over UDP, TCP and TLS.
//!
//! Syslog has no acks, and a sender repeats nothing. So no message is refused: a long one is truncated, and one without a header
//! is kept as text.
//!
//! * Structured data is also kept whole if it has an element without parameters. Without a text, it becomes a line
//!   of JSON.
//! * A tag that ends in a container's id is Docker's: `ID`, `NAME/ID` or `IMAGE/NAME/ID`. It gives the container, and the
//!   severity then only gives the stream.
//! * On TCP, a message starts with its length, or ends with a line break or a zero byte. One that ends with a zero byte, as
//!   those of Python's `SysLogHandler` do, may have several lines.
//! * A message without a time, or with one in the future, has the time of its arrival.

use std::time::Duration;

use schemars::JsonSchema;
use serde::Deserialize;

use crate::base::config::units::{Interval, Size};
use crate::base::config::{Diags, ListenAddress, Settings};
use crate::base::event::time_resolution::DefaultZone;
use crate::base::event::{BoxFuture, Schema};
use crate::pipeline::sources::shared::path_patterns::{longest, validate_line_limit};
use crate::pipeline::sources::shared::receiver::{Listener, ServerTlsSettings, StreamServer};
use crate::pipeline::sources::shared::{RunMode, Shutdown, Source, SourceError, SourceKind, SourceSender};

mod control_escapes;
mod datagrams;
mod framing;
mod message;
#[cfg(any(test, feature = "faults"))]
pub mod testing;

use datagrams::Datagrams;
use message::MessageOptions;

/// Entry in the list of source kinds.
pub const KIND: SourceKind = SourceKind {
    name: "syslog",
    summary: "receives syslog from Docker's `syslog` log driver, rsyslog and devices",
    schema: || schemars::schema_for!(SyslogSettings),
    build,
};

/// Receives messages of RFC 3164 and RFC 5424, over UDP and TCP on one port. [Receiving logs](../reference/receiving.md) sets
/// up the senders.
///
/// The text after the header becomes the line, and the tag its `deployment`. The header gives the fields `syslog.host`,
/// `syslog.appname`, `process.pid`, `syslog.msgid`, `syslog.facility`, `syslog.priority` and `severity`, and `syslog.peer` is
/// the sender's address. Each parameter of the structured data is a field too. If there are over 64,
/// `syslog.structured_data` has the whole text. `parse` takes the level from `severity` if the line has none.
#[derive(Clone, Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct SyslogSettings {
    /// Where to listen: `514` for loopback, `:514` for every interface, or an address with a port.
    #[serde(default = "listen")]
    pub listen: ListenAddress,
    /// Listen for only this protocol. Default: both.
    pub protocol: Option<Transport>,
    /// Accept only TLS connections, and no UDP.
    pub tls: Option<ServerTlsSettings>,
    /// The zone of RFC 3164's times, such as `Europe/Berlin` or `Local`. Default: inferred from the time of arrival, else UTC.
    pub timezone: Option<String>,
    /// How long a message may take to arrive. Its beginning is then kept, and the connection ends.
    #[serde(default = "timeout")]
    pub timeout: Interval,
    /// Maximum message length, from `128KiB` to `64MiB`. Longer messages are truncated, marked and counted.
    #[serde(default = "longest")]
    pub longest_line: Size,
}

/// A protocol below syslog.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum Transport {
    /// One message per datagram.
    Udp,
    /// Connections.
    Tcp,
}

fn listen() -> ListenAddress {
    "127.0.0.1:5514".into()
}

fn timeout() -> Interval {
    Interval(Duration::from_secs(60))
}

fn build(given: &Settings<'_>, diags: &mut Diags) -> Option<Box<dyn Source>> {
    let SyslogSettings { listen, protocol, tls, timezone, timeout, longest_line } = given.read(diags)?;
    let max_len = validate_line_limit(given, diags, "longest_line", longest_line)?;
    let zone = timezone.as_deref().and_then(DefaultZone::parse);
    if let (Some(name), None) = (timezone, zone) {
        let help = Some("write UTC, +02:00 or a name such as Europe/Berlin".to_owned());
        diags.error(given.range_at(&["timezone"]), format!("unknown time zone '{name}'"), "this zone", help);
        return None;
    }
    if tls.is_some() && protocol == Some(Transport::Udp) {
        diags.error(
            given.range_at(&["protocol"]),
            "TLS needs TCP",
            "this",
            Some("remove `protocol` or `tls`".to_owned()),
        );
        return None;
    }

    let options = MessageOptions { zone, max_len };
    let listener = Listener::build(&listen, tls.as_ref(), longest_line, given, diags)?;
    Some(Box::new(Syslog {
        server: StreamServer { kind: KIND.name, listener, timeout: timeout.0, protocol: Box::new(options) },
        only: if tls.is_some() { Some(Transport::Tcp) } else { protocol },
        options,
    }))
}

/// The `syslog` source.
struct Syslog {
    server: StreamServer,
    only: Option<Transport>,
    options: MessageOptions,
}

impl Source for Syslog {
    fn schema(&self) -> Schema {
        self.server.schema()
    }

    fn has_envelopes(&self) -> bool {
        true
    }

    fn run(
        self: Box<Self>,
        sender: SourceSender,
        mode: RunMode,
        shutdown: Shutdown,
    ) -> BoxFuture<'static, Result<(), SourceError>> {
        let Syslog { server, only, options } = *self;
        if mode.once || only == Some(Transport::Tcp) {
            return Box::new(server).run(sender, mode, shutdown);
        }

        Box::pin(async move {
            let datagrams = Datagrams::bind(&server.listener, sender.progress().clone())?;
            let socket =
                if only.is_none() { server.listener.bind(KIND.name, &sender, mode).await? } else { None };
            sender.ready();

            let shared = server.to_shared(sender, shutdown);
            let connections = async {
                if let Some(socket) = socket {
                    server.accept(socket, &shared).await;
                }
            };
            let serving = async {
                tokio::join!(connections, datagrams.serve(&shared, options));
            };
            shared.intake.flush_during(serving).await;
            shared.intake.confirm_last_read();
            Ok(())
        })
    }
}

#[cfg(test)]
mod tests;
