//! `prometheus_remote_write`: pushes metrics to Prometheus and compatible servers, for setups without scraping.
//!
//! * Only checkpointed values are written, so counters never decrease after a kill and restart.
//! * During an outage, samples queue in order up to [`MAX_PENDING_BYTES`]; then the oldest are dropped with a warning.
//!   Counters lose only intermediate values.
//! * As the remote write specification requires, only 5xx, 429 and connection failures are retried. Samples rejected
//!   with another status are dropped and logged; later samples supersede them.
//! * A clean shutdown ends each series with a stale marker, as when Prometheus loses a target; otherwise queries would
//!   show the last value for five more minutes. A series first written at shutdown gets no marker, which would hide it
//!   from queries.

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Mutex, OnceLock, PoisonError};
use std::time::Duration;

use hyper::body::Bytes;
use reqwest::header::{CONTENT_ENCODING, CONTENT_TYPE};
use reqwest::{Method, StatusCode, Url};
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::{Instant, MissedTickBehavior};

use crate::base::config::renewal::Renewable;
use crate::base::config::units::Interval;
use crate::base::config::{Diags, Settings};
use crate::base::event::{BoxFuture, Nanos, unix_now};
use crate::base::metrics::{MetricLabel, MetricsSnapshot, is_label_name, remote_write};
use crate::base::net::tasks;
use crate::base::sorting::IntoMap as _;

use crate::base::telemetry::health::SinkHealth;
use crate::pipeline::sinks::shared::delivery::DeliveryOptions;
use crate::pipeline::sinks::shared::http_client::{
    ConnectionSettings, EndpointAddress, HttpClient, SHORT_RESPONSE_LIMIT,
};
use crate::pipeline::sinks::shared::metric_sink::MetricSink;
use crate::pipeline::sinks::shared::network_sink::RequestError;
use crate::pipeline::sinks::shared::{AnySink, SendError, SinkKind};

/// Registry entry for this sink.
pub const KIND: SinkKind = SinkKind {
    name: "prometheus_remote_write",
    summary: "writes metrics to Prometheus, Mimir, Thanos and others",
    schema: || schemars::schema_for!(RemoteWriteSettings),
    build,
};

/// Path of Prometheus' remote write endpoint.
const PATH: &str = "/api/v1/write";

/// Size limit for queued, compressed samples.
const MAX_PENDING_BYTES: usize = 16 << 20;

/// Caps the write interval at a year, so that the timer cannot overflow.
const MAX_INTERVAL: Duration = Duration::from_secs(365 * 24 * 3_600);

/// Time allowed for sending the final samples at shutdown.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(5);

/// Sends the metrics of its stages (`stages: [ { metrics: tools } ]`) to a Prometheus remote write receiver: Prometheus
/// with `--web.enable-remote-write-receiver`, Mimir, Thanos or VictoriaMetrics. While the server is unavailable, up to
/// 16 MiB of samples are buffered in memory; rejected samples (4xx except 429) are dropped. Only checkpointed values
/// are written, so counters never decrease after a kill and restart. A clean shutdown marks all series stale, except
/// those first written at shutdown.
#[derive(Clone, Debug, serde::Deserialize, schemars::JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct RemoteWriteSettings {
    /// Server URL: `http://prometheus:9090`. `/api/v1/write` is appended unless the URL has a path.
    pub url: String,
    /// Interval between writes.
    #[serde(default = "every")]
    #[schemars(default = "every")]
    pub every: Interval,
    /// Labels added to every series. By default `job` is `mcpp` and `instance` is the host name. An empty value removes
    /// a label.
    #[serde(default)]
    pub labels: BTreeMap<String, String>,
    /// Additional request headers, such as a gateway's key.
    #[serde(default)]
    pub headers: BTreeMap<String, String>,
    /// How to connect.
    #[serde(flatten)]
    pub connection: ConnectionSettings,
}

fn every() -> Interval {
    Interval(Duration::from_secs(15))
}

fn build(given: &Settings<'_>, diags: &mut Diags) -> Option<AnySink> {
    let settings: RemoteWriteSettings = given.read(diags)?;
    let server = Renewable::build(given, diags, RemoteServer::build);
    let mut valid = true;
    for name in settings.labels.keys().filter(|name| !is_label_name(name)) {
        let help = Some("use letters, digits and _; do not start with a digit or __".into());
        diags.error(
            given.range_at(&["labels", name]),
            format!("`{name}` is not a valid label name"),
            "here",
            help,
        );
        valid = false;
    }
    if settings.every.0 < Duration::from_secs(1) {
        let help = Some("use 1s or more: metrics change once a second".into());
        diags.error(given.range_at(&["every"]), "the write interval is too short".to_owned(), "this", help);
        valid = false;
    }
    let server = server.filter(|_| valid)?;
    let host = hostname::get().unwrap_or_default().to_string_lossy().into_owned();
    let mut labels = [("instance".to_owned(), host), ("job".to_owned(), "mcpp".to_owned())].into_map();
    labels.extend(settings.labels);
    let writer = SampleWriter {
        server,
        every: settings.every.0,
        labels: labels.iter().map(|(name, value)| MetricLabel::new(name, value)).collect(),
        last: Mutex::default(),
        health: OnceLock::new(),
    };
    Some(AnySink::Metrics(Box::new(RemoteWrite { writer: Arc::new(writer), task: Mutex::default() })))
}

struct RemoteWrite {
    writer: Arc<SampleWriter>,
    task: Mutex<Option<(watch::Sender<bool>, JoinHandle<()>)>>,
}

struct RemoteServer {
    url: Url,
    /// The URL as shown in messages.
    display_url: String,
    client: HttpClient,
}

impl RemoteServer {
    fn build(given: &Settings<'_>, diags: &mut Diags) -> Option<RemoteServer> {
        let settings: RemoteWriteSettings = given.read(diags)?;
        let endpoint = EndpointAddress::parse(&settings.url, given.range_at(&["url"]), diags);
        let client = HttpClient::from_settings(&settings.connection, given, diags)
            .map(|client| client.with_headers(&settings.headers, given, diags));
        let (mut endpoint, mut client) = (endpoint?, client?);
        client.use_endpoint(&endpoint);
        client.mask_path(&settings.url, given, &["url"]);
        if endpoint.url.path() == "/" {
            endpoint.url.set_path(PATH);
        }
        Some(RemoteServer { display_url: client.display_url(&endpoint.url), url: endpoint.url, client })
    }
}

struct SampleWriter {
    server: Renewable<RemoteServer>,
    every: Duration,
    labels: Vec<MetricLabel>,
    /// The newest metrics.
    last: Mutex<Option<Arc<MetricsSnapshot>>>,
    health: OnceLock<Arc<SinkHealth>>,
}

/// The queue of unsent write requests and its retry state.
#[derive(Default)]
struct PendingSamples {
    messages: VecDeque<Bytes>,
    bytes: usize,
    /// The most recently queued snapshot.
    newest: Arc<MetricsSnapshot>,
    /// Its sample timestamp.
    time: Nanos,
    /// Consecutive failures.
    failures: u32,
    /// Earliest time of the next attempt.
    retry_at: Option<Instant>,
    /// Messages dropped because the queue was full.
    dropped: u64,
    /// Number of rejected messages, and the last reason.
    rejected: (u64, String),
}

impl MetricSink for RemoteWrite {
    fn report_to(&self, health: &Arc<SinkHealth>) {
        self.writer.health.get_or_init(|| health.clone());
    }

    fn open(&self) -> Result<(), SendError> {
        let (stop, stopped) = watch::channel(false);
        let task = tasks::spawn(self.writer.clone().run(stopped));
        *self.task.lock().unwrap_or_else(PoisonError::into_inner) = Some((stop, task));
        Ok(())
    }

    fn publish(&self, metrics: Arc<MetricsSnapshot>) {
        *self.writer.last.lock().unwrap_or_else(PoisonError::into_inner) = Some(metrics);
    }

    fn close(&self) -> BoxFuture<'_, Result<(), SendError>> {
        let task = self.task.lock().unwrap_or_else(PoisonError::into_inner).take();
        Box::pin(async move {
            if let Some((stop, task)) = task {
                stop.send_replace(true);
                // The task exits on its own; a panic in it has already been logged.
                drop(task.await);
            }
            Ok(())
        })
    }
}

impl SampleWriter {
    async fn run(self: Arc<Self>, mut stopped: watch::Receiver<bool>) {
        // Delay the first tick, so that a short run writes only its final counts.
        let every = self.every.min(MAX_INTERVAL);
        let mut ticks = tokio::time::interval_at(Instant::now() + every, every);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut waiting = PendingSamples::default();
        loop {
            let retry_at = waiting.retry_at;
            let retry = async {
                match retry_at {
                    Some(at) => tokio::time::sleep_until(at).await,
                    None => std::future::pending().await,
                }
            };
            tokio::select! {
                // A dropped sender also means stop.
                _ = stopped.wait_for(|stop| *stop) => break,
                _ = ticks.tick() => self.enqueue_latest(&mut waiting),
                () = retry => {}
            }
            if waiting.retry_at.is_none_or(|at| at <= Instant::now()) {
                tokio::select! {
                    _ = stopped.wait_for(|stop| *stop) => break,
                    () = self.send(&mut waiting) => {}
                }
            }
        }
        let known = waiting.newest.clone();
        self.enqueue_latest(&mut waiting);
        waiting.newest = known;
        self.enqueue(&mut waiting, Arc::default());
        waiting.failures = 0;
        if tokio::time::timeout(SHUTDOWN_TIMEOUT, self.send(&mut waiting)).await.is_err()
            || !waiting.messages.is_empty()
        {
            let reason = format!("the last metrics did not reach {}", self.server.current().display_url);
            tracing::warn!("{reason}");
            self.health().record_failure(&reason);
        }
    }

    fn health(&self) -> &SinkHealth {
        self.health.get_or_init(Arc::default)
    }

    /// Queues samples for the latest snapshot.
    fn enqueue_latest(&self, waiting: &mut PendingSamples) {
        let last = self.last.lock().unwrap_or_else(PoisonError::into_inner).clone();
        if let Some(last) = last {
            self.enqueue(waiting, last);
        }
    }

    /// Queues samples for a snapshot, and stale markers for series that have disappeared from it.
    fn enqueue(&self, waiting: &mut PendingSamples, metrics: Arc<MetricsSnapshot>) {
        // A series accepts at most one sample per millisecond.
        waiting.time = unix_now().max(waiting.time.saturating_add(1_000_000));
        for message in remote_write::encode(&metrics, &waiting.newest, waiting.time, &self.labels) {
            match snap::raw::Encoder::new().compress_vec(&message) {
                Ok(compressed) => waiting.push(compressed.into()),
                Err(error) => tracing::error!("cannot compress metrics: {error}"),
            }
        }
        waiting.newest = metrics;
    }

    /// Sends queued messages until the queue is empty or a retry is needed.
    async fn send(&self, waiting: &mut PendingSamples) {
        while let Some(message) = waiting.messages.front() {
            let result = self.post(message.clone()).await;
            match &result {
                Ok(()) => _ = self.health().record_success(),
                Err(error) => _ = self.health().record_failure(&error.to_string()),
            }

            match result {
                Ok(()) => {
                    if std::mem::take(&mut waiting.failures) > 0 {
                        tracing::info!("{} accepts metrics again", self.server.current().display_url);
                    }
                }
                Err(RequestError::Retryable { reason, after }) => {
                    return self.schedule_retry(waiting, &reason, after);
                }
                Err(RequestError::ServerError { reason, .. }) => {
                    return self.schedule_retry(waiting, &reason, None);
                }
                // The token service may be down, and a refused token is replaced.
                Err(RequestError::Denied { reason }) if self.server.current().client.signs_in() => {
                    return self.schedule_retry(waiting, &reason, None);
                }
                Err(
                    RequestError::Rejected { reason, .. }
                    | RequestError::TooLarge { reason }
                    | RequestError::Denied { reason },
                ) => waiting.record_rejection(reason),
            }
            waiting.retry_at = None;
            waiting.pop();
        }
    }

    async fn post(&self, message: Bytes) -> Result<(), RequestError> {
        let server = self.server.current();
        let request = server
            .client
            .request(Method::POST, server.url.clone())
            .header(CONTENT_TYPE, "application/x-protobuf")
            .header(CONTENT_ENCODING, "snappy")
            .header("x-prometheus-remote-write-version", "0.1.0")
            .timeout(DeliveryOptions::default().timeout)
            .body(message);
        let reply = server.client.send(request, &server.display_url, SHORT_RESPONSE_LIMIT).await?;
        let status = reply.status;
        reply.check(&server.display_url).map_err(|error| match error {
            // Other sinks retry 408 and 425; remote write must not.
            RequestError::Retryable { reason, .. }
                if status.is_client_error() && status != StatusCode::TOO_MANY_REQUESTS =>
            {
                RequestError::Rejected { status: Some(status.as_u16()), reason }
            }
            other => other,
        })
    }

    fn schedule_retry(&self, waiting: &mut PendingSamples, reason: &str, after: Option<Duration>) {
        if waiting.failures == 0 {
            tracing::warn!("cannot send metrics, retrying: {reason}");
        }
        waiting.failures = waiting.failures.saturating_add(1);
        waiting.retry_at =
            Some(Instant::now() + DeliveryOptions::default().retry_delay(after, waiting.failures));
    }
}

impl PendingSamples {
    fn push(&mut self, message: Bytes) {
        self.bytes += message.len();
        self.messages.push_back(message);
        while self.bytes > MAX_PENDING_BYTES && self.messages.len() > 1 {
            self.pop();
            self.dropped += 1;
            if self.dropped.is_power_of_two() {
                tracing::warn!(
                    dropped = self.dropped,
                    "the metrics queue is full; dropping the oldest samples"
                );
            }
        }
    }

    /// Counts a rejected message. A repeated reason is logged at exponentially growing intervals.
    fn record_rejection(&mut self, reason: String) {
        self.rejected.0 += 1;
        if self.rejected.0.is_power_of_two() || self.rejected.1 != reason {
            tracing::warn!(requests = self.rejected.0, "dropping rejected metrics: {reason}");
            self.rejected.1 = reason;
        }
    }

    fn pop(&mut self) {
        self.bytes -= self.messages.pop_front().map_or(0, |message| message.len());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn full_queue_drops_the_oldest_messages() {
        let mut waiting = PendingSamples::default();
        for number in 0..5u8 {
            waiting.push(vec![number; MAX_PENDING_BYTES / 3].into());
        }
        let left: Vec<u8> = waiting.messages.iter().map(|message| message[0]).collect();
        assert_eq!((left, waiting.dropped), (vec![2, 3, 4], 2));
        waiting.push(vec![9; 2 * MAX_PENDING_BYTES].into());
        assert_eq!((waiting.messages.len(), waiting.bytes), (1, 2 * MAX_PENDING_BYTES));
    }
}
