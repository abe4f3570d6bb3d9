//! Whether the source can reach its brokers, for `check --connect`, `/readyz` and the log.
//!
//! * The test is a request for the group's offsets. Unlike metadata, it needs the coordinator's advertised address and
//!   the permission to use the group.
//! * A running source tests only at its start, after a connection or a request has failed, and during an outage.

use std::sync::Arc;
use std::time::{Duration, Instant};

use rdkafka::config::ClientConfig;
use rdkafka::consumer::{BaseConsumer, Consumer as _};
use rdkafka::error::{KafkaError, KafkaResult, RDKafkaErrorCode};

use super::KafkaSettings;
use super::context::{ConsumerCallbacks, partition_list};
use crate::base::net::kafka::{BrokerOutage, PROBE_TIMEOUT, TokenSource, describe_cluster};
use crate::base::telemetry::health::SourceHealth;

/// How long a test may block polling, and the pause before the next one.
const TEST_INTERVAL: Duration = Duration::from_secs(1);

/// How long the first connection may take before a warning, unless librdkafka reports an outage.
const START_TIMEOUT: Duration = Duration::from_secs(10);

/// Minimum interval between identical warnings.
pub const WARN_INTERVAL: Duration = Duration::from_secs(60);

type KafkaConsumer = BaseConsumer<ConsumerCallbacks>;

/// The settings of a consumer.
#[derive(Clone)]
pub struct ConsumerConfig {
    /// librdkafka's options.
    pub options: ClientConfig,
    /// Set for SASL OAUTHBEARER.
    pub tokens: Option<Arc<dyn TokenSource>>,
}

impl ConsumerConfig {
    /// Creates a consumer. Blocks while it gets its first token, for which librdkafka asks only during a poll.
    pub fn create(&self) -> KafkaResult<KafkaConsumer> {
        let callbacks = ConsumerCallbacks::new(BrokerOutage::new(self.tokens.clone()));
        let consumer = self.options.create_with_context(callbacks)?;
        if self.tokens.is_some() {
            poll_errors(&consumer);
        }
        Ok(consumer)
    }
}

fn request_offset(consumer: &KafkaConsumer, topic: &str, timeout: Duration) -> KafkaResult<()> {
    use RDKafkaErrorCode::{CoordinatorLoadInProgress, NotCoordinator};
    match consumer.committed_offsets(partition_list(&[(topic.to_owned(), 0)]), timeout) {
        // A broker answers like this while it takes the group over, as for a new cluster's first group.
        Ok(_) | Err(KafkaError::MetadataFetch(NotCoordinator | CoordinatorLoadInProgress)) => Ok(()),
        Err(error) => Err(error),
    }
}

/// Runs the error callback of a consumer that has not subscribed.
pub fn poll_errors(consumer: &KafkaConsumer) {
    std::iter::from_fn(|| consumer.poll(Duration::from_millis(20))).take(100).for_each(drop);
}

/// Connects without joining the group, and describes the cluster or the failure. Blocks.
pub fn probe(config: &ConsumerConfig, topic: &str) -> Result<String, String> {
    let consumer = config.create().map_err(|error| error.to_string())?;
    let explain = |error: &_| {
        poll_errors(&consumer);
        consumer.context().outage.explain(error)
    };
    let cluster = describe_cluster(consumer.client(), explain).map_err(|error| error.reason)?;
    request_offset(&consumer, topic, PROBE_TIMEOUT).map_err(|error| explain(&error).reason)?;
    Ok(cluster)
}

/// Publishes the state of a running source's connection.
pub struct ConnectionStatus {
    brokers: String,
    topic: String,
    health: Arc<SourceHealth>,
    began: Instant,
    next_test: Instant,
    /// The last warning of the current outage.
    warned_at: Option<Instant>,
    /// Another request has failed since the last test.
    is_in_doubt: bool,
}

impl ConnectionStatus {
    /// Starts as not connected.
    pub fn new(settings: &KafkaSettings, health: Arc<SourceHealth>) -> ConnectionStatus {
        let (brokers, topic) = (settings.cluster.brokers.join(","), settings.topics[0].clone());
        health.set_failure(Some(format!("connecting to {brokers}")));
        let now = Instant::now();
        ConnectionStatus {
            brokers,
            topic,
            health,
            began: now,
            next_test: now,
            warned_at: None,
            is_in_doubt: false,
        }
    }

    /// Records a failed request, and returns the message. `error` applies if librdkafka knows no cause.
    pub fn record_failure(&mut self, consumer: &KafkaConsumer, error: &str) -> String {
        let outage = consumer.context().outage.current();
        let why = outage.as_ref().map_or(error, |outage| &outage.reason);
        let message = format!("cannot reach {}: {why}", self.brokers);
        if (outage.is_some() || self.began.elapsed() >= START_TIMEOUT)
            && self.warned_at.is_none_or(|at| at.elapsed() >= WARN_INTERVAL)
        {
            tracing::warn!(source = "kafka", "{message}");
            self.warned_at = Some(Instant::now());
        }
        self.health.set_failure(Some(message.clone()));
        message
    }

    /// Makes the next update test the connection.
    pub fn doubt(&mut self) {
        self.is_in_doubt = true;
    }

    /// Tests the connection if it is in doubt. `has_records`: records have just arrived, which proves it.
    pub fn update(&mut self, consumer: &KafkaConsumer, has_records: bool) {
        let outage = &consumer.context().outage;
        let is_in_doubt = self.is_in_doubt || self.health.failure().is_some() || outage.is_suspected();
        if Instant::now() < self.next_test || !is_in_doubt {
            return;
        }
        self.is_in_doubt = false;
        if !has_records && let Err(error) = request_offset(consumer, &self.topic, TEST_INTERVAL) {
            self.record_failure(consumer, &error.to_string());
            self.next_test = Instant::now() + TEST_INTERVAL;
            return;
        }
        outage.clear();
        self.health.set_failure(None);
        if self.warned_at.take().is_some() {
            tracing::info!(source = "kafka", "{} is reachable again", self.brokers);
        }
    }
}
