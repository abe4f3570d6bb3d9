//! `logstash`: sends events to the `beats` input of Logstash, or to another receiver of the Beats protocol.
//!
//! * A request is one window on one connection. Only acknowledged events count as stored.
//! * A connection returns to the pool only after its window is fully acknowledged, so no ack is read for another window.
//! * A host that fails is tried last for a while.

use std::io;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use rustls::pki_types::ServerName;
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;

use crate::base::config::{Diags, Interval, Settings, secret_masking};
use crate::base::event::{BoxFuture, Event, Schema};
use crate::base::net::tls::{TlsSettingNames, explain};
use crate::base::sorting::SharedSort as _;
use crate::base::text::event_fields::check_time_is_kept;
use crate::pipeline::sinks::shared::delivery::DeliveryOptions;
use crate::pipeline::sinks::shared::http_client::{HttpVersion, RequestBody, TlsSettings, tls};
use crate::pipeline::sinks::shared::network_sink::{NetworkSink, Request, RequestError, SinkResponse};
use crate::pipeline::sinks::shared::{AnySink, Chunk, FrameResult, SinkKind, beats};

mod protocol;

use protocol::BeatsConnection;

/// Registry entry for this sink.
pub const KIND: SinkKind = SinkKind {
    name: "logstash",
    summary: "sends events to Logstash over the Beats protocol",
    schema: || schemars::schema_for!(LogstashSettings),
    build,
};

/// The conventional port of the `beats` input.
const DEFAULT_PORT: u16 = 5044;

/// How long the other hosts are preferred after a failure.
const FAILED_HOST_DELAY: Duration = Duration::from_secs(30);

/// Sends events to the `beats` input of Logstash (Beats protocol, version 2), in [Filebeat's
/// layout](../reference/migrate.md#event-layout). Events count as delivered once Logstash acknowledges them; the others are resent.
/// To store a resent event once, set `document_id => "%{[@metadata][_id]}"` in Logstash's output.
#[derive(Clone, Debug, serde::Deserialize, schemars::JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct LogstashSettings {
    /// Receivers, such as `["logstash:5044"]`. The default port is 5044.
    #[schemars(length(min = 1))]
    pub hosts: Vec<String>,
    /// Distribute events over all hosts. Otherwise they go to the first host that works, in the order they were read.
    #[serde(default)]
    pub balance: bool,
    /// The value of `@metadata.beat`, which Logstash configurations often use as the index name.
    #[serde(default = "beat")]
    pub beat: String,
    /// zlib compression level, from 0 (none) to 9.
    #[serde(default = "compression_level")]
    #[schemars(range(max = 9))]
    pub compression_level: u32,
    /// Use TLS with these settings. `tls: {}` uses the system trust store.
    #[serde(default)]
    pub tls: Option<TlsSettings>,
    /// How long a host may be silent while mcpp connects, writes or waits for an ack. A busy Logstash sends keepalives.
    #[serde(default = "io_timeout")]
    pub io_timeout: Interval,
}

fn beat() -> String {
    beats::DEFAULT_BEAT.to_owned()
}

fn compression_level() -> u32 {
    3
}

fn io_timeout() -> Interval {
    Interval(Duration::from_secs(30))
}

fn build(given: &Settings<'_>, diags: &mut Diags) -> Option<AnySink> {
    let settings: LogstashSettings = given.read(diags)?;
    let before = diags.findings.len();
    let mut hosts = Vec::new();
    for (at, text) in settings.hosts.iter().enumerate() {
        let Some(host) = LogstashHost::parse(text) else {
            let help = "write HOST:PORT without a scheme, such as logstash:5044 or [::1]:5044".to_owned();
            diags.error(given.range_at(&["hosts", &at.to_string()]), "invalid host", "here", Some(help));
            continue;
        };
        hosts.push(host);
    }
    if settings.io_timeout.0.is_zero() {
        let help = Some("write 30s".to_owned());
        diags.error(given.range_at(&["io_timeout"]), "the timeout must be greater than zero", "here", help);
    }
    let config =
        settings.tls.as_ref().and_then(|tls| tls::client_config(tls, HttpVersion::Http1, given, diags));
    let tls = config.map(|mut config| {
        config.alpn_protocols.clear();
        TlsConnector::from(Arc::new(config))
    });
    let sink = Logstash { settings, hosts, tls, next: AtomicUsize::new(0) };
    (diags.findings.len() == before).then(|| AnySink::Network(Box::new(sink)))
}

struct LogstashHost {
    name: ServerName<'static>,
    port: u16,
    /// The address in messages.
    display: String,
    pool: Mutex<ConnectionPool>,
}

#[derive(Default)]
struct ConnectionPool {
    idle: Vec<BeatsConnection>,
    failed_at: Option<Instant>,
}

impl LogstashHost {
    fn parse(text: &str) -> Option<LogstashHost> {
        let (name, port) = match text.rsplit_once(':') {
            Some((name, port)) if !name.contains(':') || name.ends_with(']') => (name, port.parse().ok()?),
            _ => (text, DEFAULT_PORT),
        };
        let name = ServerName::try_from(name.trim_matches(['[', ']']).to_owned()).ok()?;
        (port != 0).then(|| LogstashHost {
            name,
            port,
            display: secret_masking::mask(text),
            pool: Mutex::default(),
        })
    }

    fn pool(&self) -> MutexGuard<'_, ConnectionPool> {
        self.pool.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Records a failure and describes it.
    fn fail(&self, error: &io::Error) -> String {
        *self.pool() = ConnectionPool { idle: Vec::new(), failed_at: Some(Instant::now()) };
        let names = TlsSettingNames { plaintext: "remove `tls` or use another port", ..tls::SETTING_NAMES };
        format!("{}: {}", self.display, explain(error, names).unwrap_or_else(|| error.to_string()))
    }
}

struct Logstash {
    settings: LogstashSettings,
    hosts: Vec<LogstashHost>,
    tls: Option<TlsConnector>,
    /// Round-robin counter.
    next: AtomicUsize,
}

impl Logstash {
    /// The hosts in the order to try them.
    fn candidates(&self) -> Vec<&LogstashHost> {
        let mut hosts: Vec<_> = self.hosts.iter().collect();
        if self.settings.balance {
            hosts.rotate_left(self.next.fetch_add(1, Ordering::Relaxed) % self.hosts.len());
        }
        hosts.shared_sort_by_key(|host| host.pool().failed_at.filter(|at| at.elapsed() < FAILED_HOST_DELAY));
        hosts
    }

    async fn connect(&self, host: &LogstashHost) -> io::Result<BeatsConnection> {
        let timeout = self.settings.io_timeout.0;
        protocol::within(timeout, async {
            let socket = TcpStream::connect((&*host.name.to_str(), host.port)).await?;
            socket.set_nodelay(true)?;
            Ok(match &self.tls {
                Some(tls) => BeatsConnection::new(tls.connect(host.name.clone(), socket).await?, timeout),
                None => BeatsConnection::new(socket, timeout),
            })
        })
        .await
    }

    /// Sends a window to one host. `acked` counts the acknowledged events, also after a failure.
    async fn send_to(&self, host: &LogstashHost, request: &Request, acked: &mut usize) -> io::Result<()> {
        let idle = host.pool().idle.pop().and_then(BeatsConnection::if_open);
        let mut connection = match idle {
            Some(connection) => connection,
            None => self.connect(host).await?,
        };
        connection.exchange(&request.body().to_bytes(), request.len(), acked).await?;
        host.pool().idle.push(connection);
        Ok(())
    }
}

impl NetworkSink for Logstash {
    fn check(&self, input: &Schema, settings: &Settings<'_>, diags: &mut Diags) {
        check_time_is_kept(input, settings, diags);
    }

    fn encode(&self, event: Event<'_>, chunk: &mut Chunk) {
        beats::encode(&event, Some(&self.settings.beat), &mut chunk.bytes);
        // Drop the trailing newline.
        chunk.bytes.pop();
        let group = chunk.group("");
        chunk.end_frame_with(&event, Some(event.id()), 0, group);
    }

    fn delivery(&self) -> DeliveryOptions {
        DeliveryOptions {
            // Filebeat's window size, for which receivers are tuned.
            events: 2048,
            in_flight: if self.settings.balance { self.hosts.len() } else { 1 },
            // `io_timeout` detects a dead host. Resending to a blocked one would only add duplicates.
            timeout: Duration::from_secs(3600),
            ..DeliveryOptions::default()
        }
    }

    fn build_body(&self, request: &Request) -> Result<RequestBody, String> {
        let events = request.iter_frames().map(|frame| frame.body);
        let window = protocol::encode_window(events, self.settings.compression_level);
        window.map(RequestBody::from).map_err(|error| error.to_string())
    }

    fn send<'a>(&'a self, request: &'a Request) -> BoxFuture<'a, Result<SinkResponse, RequestError>> {
        Box::pin(async move {
            let mut failures = Vec::new();
            for host in self.candidates() {
                let mut acked = 0;
                let Err(error) = self.send_to(host, request, &mut acked).await else {
                    return Ok(SinkResponse::AllStored);
                };
                failures.push(host.fail(&error));
                if acked > 0 {
                    let mut results = vec![FrameResult::Stored; acked];
                    results.resize(request.len(), FrameResult::Busy);
                    return Ok(SinkResponse::Each { results, after: None });
                }
            }
            Err(RequestError::Retryable { reason: failures.join("; "), after: None })
        })
    }

    fn probe(&self) -> BoxFuture<'_, Result<String, RequestError>> {
        Box::pin(async {
            for host in &self.hosts {
                if let Err(error) = self.connect(host).await {
                    return Err(RequestError::Retryable { reason: host.fail(&error), after: None });
                }
            }
            let hosts: Vec<&str> = self.hosts.iter().map(|host| host.display.as_str()).collect();
            Ok(format!("connected to {}", hosts.join(", ")))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hosts_have_a_default_port_and_no_scheme() {
        let parse =
            |text| LogstashHost::parse(text).map(|host| format!("{} {}", host.name.to_str(), host.port));
        for (text, parsed) in
            [("elk_ls", "elk_ls 5044"), ("a.b:1", "a.b 1"), ("[::1]:7", "::1 7"), ("[::1]", "::1 5044")]
        {
            assert_eq!(parse(text).as_deref(), Some(parsed));
        }
        for text in ["", "http://a:1", "a:0", "a:70000", "a b", ":5044"] {
            assert_eq!(parse(text), None, "{text}");
        }
    }
}
