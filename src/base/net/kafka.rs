//! Tracks why a Kafka client cannot connect, for the source and the sink.
//!
//! * librdkafka reports the failure of each connection and, separately, that all brokers are down. An outage begins with
//!   the second report, or with a failed authentication, and has the first as its reason.
//! * A connection that the broker closes is only logged, not reported.
//! * A broker's error for which librdkafka repeats a batch is only in its debug log.
//! * librdkafka does not report a recovery, so the client ends the outage when a broker responds.

use std::net::{TcpStream, ToSocketAddrs as _};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use rdkafka::ClientContext;
use rdkafka::client::{Client, OAuthToken};
use rdkafka::config::{ClientConfig, RDKafkaLogLevel};
use rdkafka::error::{KafkaError, RDKafkaErrorCode};

use crate::base::telemetry::librdkafka;

/// Timeout for each request of a connection check.
pub const PROBE_TIMEOUT: Duration = Duration::from_secs(10);

/// For how long a broker must refuse batches before that is reported. The election of a leader takes less.
const REFUSAL_PATIENCE: Duration = Duration::from_secs(2);

/// Empty settings for a client whose log reaches its [`BrokerOutage`].
pub fn client_config() -> ClientConfig {
    let mut config = ClientConfig::new();
    config.set_log_level(RDKafkaLogLevel::Info);
    config
}

/// Lets a producer's [`BrokerOutage`] see the errors of its batches. This log has no line for a request that succeeds.
pub fn log_refusals(config: &mut ClientConfig) {
    let contexts = config.get("debug").map_or_else(|| "broker".to_owned(), |own| format!("{own},broker"));
    config.set("debug", contexts).set_log_level(RDKafkaLogLevel::Debug);
}

/// Why no broker can be used.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConnectError {
    /// The broker, the cause and the remedy.
    pub reason: String,
    /// Whether a broker refused the credentials.
    pub is_denied: bool,
}

/// Issues the tokens for SASL OAUTHBEARER.
pub trait TokenSource: std::fmt::Debug + Send + Sync {
    /// A new token, or why there is none. Blocks.
    fn issue(&self) -> Result<OAuthToken, String>;
}

/// Receives librdkafka's callbacks for its log, its errors and its tokens. Clones share their state.
#[derive(Clone, Debug, Default)]
pub struct BrokerOutage {
    state: Arc<Mutex<OutageState>>,
    tokens: Option<Arc<dyn TokenSource>>,
}

#[derive(Debug, Default)]
struct OutageState {
    /// Why the last connection failed.
    cause: Option<String>,
    is_down: bool,
    is_denied: bool,
    refusals: Option<Refusals>,
}

/// A run of errors for which librdkafka repeats a batch.
#[derive(Debug)]
struct Refusals {
    first_at: Instant,
    latest_at: Instant,
    latest: String,
}

impl Refusals {
    /// librdkafka repeats a batch within a second.
    fn continues(&self) -> bool {
        self.latest_at.elapsed() < REFUSAL_PATIENCE
    }
}

impl BrokerOutage {
    /// Starts without an outage.
    pub fn new(tokens: Option<Arc<dyn TokenSource>>) -> BrokerOutage {
        BrokerOutage { state: Arc::default(), tokens }
    }

    fn lock(&self) -> MutexGuard<'_, OutageState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The error that blocks all requests, if any.
    pub fn current(&self) -> Option<ConnectError> {
        let state = self.lock();
        (state.is_down || state.is_denied).then(|| ConnectError {
            reason: match state.cause.as_deref() {
                None => "all brokers are down".to_owned(),
                Some(cause) if self.tokens.is_some() && cause.contains("SASL authentication error") => {
                    format!("{}; check that the broker accepts the tokens of `sasl`", simplify_reason(cause))
                }
                Some(cause) => diagnose(cause),
            },
            is_denied: state.is_denied,
        })
    }

    /// The error with which a broker keeps refusing batches, if any.
    pub fn lasting_refusal(&self) -> Option<String> {
        let state = self.lock();
        let run = state.refusals.as_ref().filter(|run| run.continues())?;
        (run.latest_at - run.first_at >= REFUSAL_PATIENCE).then(|| describe_refusal(&run.latest))
    }

    /// Whether any connection has failed. librdkafka may not report that it was the last one.
    pub fn is_suspected(&self) -> bool {
        let state = self.lock();
        state.is_down || state.cause.is_some()
    }

    /// The outage behind a failed request, or else the request's own error.
    pub fn explain(&self, error: &KafkaError) -> ConnectError {
        self.current().unwrap_or_else(|| ConnectError { reason: error.to_string(), is_denied: false })
    }

    /// Ends the outage after a broker has responded.
    pub fn clear(&self) {
        *self.lock() = OutageState::default();
    }
}

impl ClientContext for BrokerOutage {
    const ENABLE_REFRESH_OAUTH_TOKEN: bool = true;

    fn generate_oauth_token(&self, _: Option<&str>) -> Result<OAuthToken, Box<dyn std::error::Error>> {
        Ok(self.tokens.as_ref().ok_or("set `sasl.oauth2` or `sasl.aws`")?.issue()?)
    }

    fn log(&self, level: RDKafkaLogLevel, facility: &str, text: &str) {
        librdkafka::log(level, facility, text);
        let mut state = self.lock();
        if facility == "FAIL" && !matches!(level, RDKafkaLogLevel::Debug) && !state.is_denied {
            state.cause = Some(text.to_owned());
        }
        if facility == "REQERR" && text.contains(REFUSED_BATCH) {
            let latest_at = Instant::now();
            let first_at =
                state.refusals.take().filter(Refusals::continues).map_or(latest_at, |run| run.first_at);
            state.refusals = Some(Refusals { first_at, latest_at, latest: text.to_owned() });
        }
    }

    fn error(&self, error: KafkaError, reason: &str) {
        tracing::debug!("kafka: {error}: {reason}");
        let mut state = self.lock();
        match error.rdkafka_error_code() {
            Some(RDKafkaErrorCode::AllBrokersDown) => state.is_down = true,
            Some(RDKafkaErrorCode::Authentication | RDKafkaErrorCode::SaslAuthenticationFailed) => {
                (state.cause, state.is_denied) = (Some(reason.to_owned()), true);
            }
            // Keep an authentication error: it also closes connections, and is more specific.
            _ if state.is_denied => {}
            _ => state.cause = Some(reason.to_owned()),
        }
    }
}

/// Asks the cluster for its metadata, connects to each broker in it, and summarises it in one line. Blocks.
pub fn describe_cluster(
    client: &Client<impl ClientContext>,
    explain: impl Fn(&KafkaError) -> ConnectError,
) -> Result<String, ConnectError> {
    let metadata = client.fetch_metadata(None, PROBE_TIMEOUT).map_err(|error| explain(&error))?;
    for broker in metadata.brokers() {
        let (host, port) = (broker.host(), broker.port());
        connect(host, port).map_err(|error| ConnectError {
            reason: format!(
                "broker {} advertises {host}:{port}, which this machine cannot reach: {error}; correct its `advertised.listeners`",
                broker.id()
            ),
            is_denied: false,
        })?;
    }

    let id = client.fetch_cluster_id(PROBE_TIMEOUT).map(|id| format!(" {id}")).unwrap_or_default();
    let (brokers, topics) = (metadata.brokers().len(), metadata.topics().len());
    Ok(format!("Kafka cluster{id}, {brokers} brokers, {topics} topics"))
}

/// `TcpStream::connect` has no time limit.
fn connect(host: &str, port: i32) -> std::io::Result<()> {
    let mut result = Err(std::io::ErrorKind::AddrNotAvailable.into());
    for address in (host, u16::try_from(port).unwrap_or(0)).to_socket_addrs()? {
        result = result.or_else(|_| TcpStream::connect_timeout(&address, PROBE_TIMEOUT / 2).map(drop));
    }
    result
}

/// Precedes a broker's error in `BROKER: ProduceRequest failed: Broker: ERROR: explicit actions Retry`.
const REFUSED_BATCH: &str = "ProduceRequest failed: Broker: ";

/// Rewrites such a line as the broker, its error and, if known, the remedy.
fn describe_refusal(line: &str) -> String {
    let line = simplify_reason(line);
    let (broker, rest) = line.split_once(REFUSED_BATCH).unwrap_or_default();
    let error = rest.rsplit_once(": ").map_or(rest, |(error, _)| error);
    let remedy = if error.contains("in-sync replicas") {
        "; start the missing brokers, or lower the topic's `min.insync.replicas`"
    } else {
        ""
    };
    format!("{} refuses the records: {error}{remedy}", broker.split(['/', ' ']).next().unwrap_or_default())
}

/// Rewrites a librdkafka message as the broker, the cause and, if known, the remedy.
fn diagnose(message: &str) -> String {
    let reason = simplify_reason(message);
    let has = |part: &str| message.contains(part);
    // Either a read or a write finds the connection closed.
    let closed_in =
        |state: &str| (has("Disconnected") || has("Send failed")) && has(&format!("in state {state}"));
    let milliseconds =
        message.rsplit_once("(after ").and_then(|(_, rest)| rest.split_once("ms")?.0.parse().ok());
    // A coordinator's name does not show the protocol.
    let is_early = milliseconds.is_some_and(|age: u32| age < 2000) && !has("Coordinator");
    let cause = if has("certificate verify failed") {
        "the broker's certificate is not trusted; set `tls.ca` to the CA certificate that signed it, and check that it \
         names this host and has not expired"
    } else if has("SSL alert number") || has("ssl://") && closed_in("APIVERSION_QUERY") {
        // The latter is a reset that overtook the alert.
        "the broker ended the TLS session; if it requires a client certificate, set `tls.cert` and `tls.key` to one that \
         it trusts"
    } else if is_early && closed_in("APIVERSION_QUERY") {
        "the broker closed the connection at the first request; if this port serves TLS, set `tls`"
    } else if closed_in("SSL_HANDSHAKE") {
        "the broker closed the connection during the TLS handshake; if this port serves no TLS, remove `tls`"
    } else if is_early && !has("sasl_") && closed_in("UP") {
        "the broker closed the connection before answering; if this port requires authentication, set `sasl`"
    } else if has("not valid in current SASL state") {
        "this port has no SASL authentication; remove `sasl`"
    } else if has("Unsupported SASL mechanism") {
        return format!("{reason}; set `sasl.mechanism` to one of them");
    } else if has("SASL authentication error") {
        return format!("{reason}; check `sasl.user`, `sasl.password` and `sasl.mechanism`");
    } else {
        return reason;
    };
    let broker = reason.split(": ").next().unwrap_or_default();
    format!("{broker}: {cause}")
}

/// Strips internal names and timings from a librdkafka message such as
/// `sasl_plaintext://127.0.0.1:1/bootstrap: Connect to … failed: Connection refused (after 0ms in state CONNECT)`.
fn simplify_reason(reason: &str) -> String {
    let reason = reason.split(" (after ").next().unwrap_or(reason);
    let reason = reason
        .split_once("]: ")
        .map_or(reason, |(head, rest)| if head.starts_with('[') { rest } else { reason });
    let reason = match reason.split_once("://") {
        Some((protocol, rest)) if !protocol.contains(' ') => rest,
        _ => reason,
    };
    reason.replacen("/bootstrap: ", ": ", 1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_outage_has_the_connections_error_whichever_report_comes_first() {
        let refused = (RDKafkaErrorCode::BrokerTransportFailure, "a:1/bootstrap: Connection refused");
        let down = (RDKafkaErrorCode::AllBrokersDown, "1/1 brokers are down");
        for reports in [[refused, down], [down, refused]] {
            let outage = BrokerOutage::default();
            reports.into_iter().for_each(|(code, text)| outage.error(KafkaError::Global(code), text));
            assert_eq!(outage.current().unwrap().reason, "a:1: Connection refused");
            outage.clear();
            // One broker of several may fail.
            outage.error(KafkaError::Global(refused.0), refused.1);
            assert!(outage.current().is_none() && outage.is_suspected());
        }
    }

    #[test]
    fn a_refused_batch_is_described_by_the_brokers_error() {
        let line = "[thrd:a:1/bootstrap]: a:1/1: ProduceRequest failed: Broker: Not enough in-sync replicas: explicit actions Retry";
        assert!(
            describe_refusal(line).starts_with("a:1 refuses the records: Not enough in-sync replicas; start")
        );
    }

    #[test]
    fn failed_write_gets_the_remedy_of_a_closed_connection() {
        let failed = |protocol: &str, state: &str| {
            diagnose(&format!(
                "{protocol}://a:1/bootstrap: Send failed: SSL transport error: Broken pipe (after 1ms in state {state})"
            ))
        };
        assert!(failed("ssl", "UP").ends_with("set `sasl`"));
        assert!(failed("ssl", "APIVERSION_QUERY").contains("`tls.cert`"));
        assert!(failed("sasl_ssl", "UP").ends_with("Broken pipe"));
        assert!(diagnose("a:1/1: Disconnected (after 9000ms in state UP)").ends_with("Disconnected"));
    }

    #[test]
    fn librdkafka_messages_are_simplified() {
        for (reported, notices) in [
            (
                "127.0.0.1:1/bootstrap: Connect to ipv4#127.0.0.1:1 failed: Connection refused (after 0ms in state CONNECT)",
                "127.0.0.1:1: Connect to ipv4#127.0.0.1:1 failed: Connection refused",
            ),
            (
                "[thrd:sasl_plaintext://a:1/bootstrap]: sasl_plaintext://a:1/bootstrap: SASL authentication error (after 3ms in state AUTH_REQ)",
                "a:1: SASL authentication error",
            ),
            ("1/1 brokers are down", "1/1 brokers are down"),
        ] {
            assert_eq!(simplify_reason(reported), notices);
        }
    }
}
