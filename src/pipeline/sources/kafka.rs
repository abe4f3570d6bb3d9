//! `kafka`: reads topics as a member of a consumer group.
//!
//! * Any number of processes can share a group. Each partition has one consumer and is reassigned on rebalance.
//! * Positions are the group's offsets. They follow the ack tracker: everything before them is delivered.
//! * Records written by mcpp's own sink keep their ids, and [repeats](seen_records) from a restarted producer are dropped.
//!
//! [`consumer`] reads and handles rebalances; [`record_codec`] turns records into rows; [`connection`] reports
//! outages.
//!
//! A killed member's partitions move after librdkafka's `session.timeout.ms`, or with `group.protocol: consumer` after the
//! broker's timeout.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use rdkafka::config::ClientConfig;
use rdkafka::consumer::{BaseConsumer, Consumer as _};
use rdkafka::error::KafkaError;
use rdkafka::types::RDKafkaType;
use schemars::JsonSchema;
use serde::Deserialize;

use crate::base::config::renewal::Renewable;
use crate::base::config::units::Size;
use crate::base::config::{Diags, Settings};
use crate::base::event::{BoxFuture, Origin, Schema, SharedOrigin};
use crate::base::net::kafka::client_config;
use crate::base::net::tasks;
use crate::pipeline::sinks::shared::kafka_cluster::{ClusterSettings, ReservedOptions};
use crate::pipeline::sources::shared::path_patterns::{longest, validate_line_limit};
use crate::pipeline::sources::shared::{
    RunMode, Shutdown, Source, SourceError, SourceKind, SourceSender, stream_schema,
};
use connection::ConsumerConfig;

mod connection;
mod consumer;
mod context;
mod offset_history;
mod record_codec;
mod seen_records;
mod skipped_offsets;

use connection::ConnectionStatus;
use consumer::GroupMember;
use context::ConsumerCallbacks;

/// Timeout for each attempt to fetch the cluster id.
const CLUSTER_ID_TIMEOUT: Duration = Duration::from_secs(5);

/// librdkafka's default for `socket.timeout.ms`.
const SOCKET_TIMEOUT: Duration = Duration::from_secs(60);

/// Entry in the list of source kinds.
pub const KIND: SourceKind = SourceKind {
    name: "kafka",
    summary: "reads Kafka topics as a member of a consumer group",
    schema: || schemars::schema_for!(KafkaSettings),
    build,
};

/// Reads Kafka topics. Any number of `mcpp run` processes may share a group; each partition is read by one of them.
#[derive(Clone, Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct KafkaSettings {
    /// How to connect.
    #[serde(flatten)]
    pub cluster: ClusterSettings,
    /// Topics to read. A name starting with `^` is a regular expression, such as `"^mcp-.*"`.
    #[schemars(length(min = 1))]
    pub topics: Vec<String>,
    /// Consumer group. Its committed offsets are the read positions.
    pub group: String,
    /// Static membership id: unique per member and stable across restarts. A member that returns within the session
    /// timeout gets its partitions back without a rebalance.
    pub group_instance_id: Option<String>,
    /// Deployment name for records that do not carry one.
    pub deployment: Option<String>,
    /// Maximum record size, from `128KiB` to `64MiB`. Longer records are truncated, marked and counted.
    #[serde(default = "longest")]
    pub longest_record: Size,
}

const RESERVED_OPTIONS: ReservedOptions = ReservedOptions {
    names: &[
        "enable.auto.commit",
        "auto.commit.enable",
        "enable.auto.offset.store",
        "auto.offset.reset",
        "enable.partition.eof",
        "partition.assignment.strategy",
    ],
    reason: "changing it could lose events",
};

fn build(given: &Settings<'_>, diags: &mut Diags) -> Option<Box<dyn Source>> {
    let settings: KafkaSettings = given.read(diags)?;
    let longest = validate_line_limit(given, diags, "longest_record", settings.longest_record)?;
    for (key, list) in [("brokers", &settings.cluster.brokers), ("topics", &settings.topics)] {
        if list.is_empty() || list.iter().any(|name| name.trim().is_empty()) {
            diags.error(given.range_at(&[key]), format!("{key}: a name is missing"), "no name", None);
            return None;
        }
    }
    if settings.group.is_empty() {
        diags.error(given.range_at(&["group"]), "the group must not be empty", "no name", None);
        return None;
    }
    let config = Renewable::build(given, diags, |given, diags| {
        let settings = given.read(diags)?;
        let options = configure(&settings, given, diags)?;
        let tokens = settings.cluster.token_source(given, diags);
        settings.cluster.check_client(&options, RDKafkaType::RD_KAFKA_CONSUMER, given, diags)?;
        Some(ConsumerConfig { options, tokens })
    })?;
    Some(Box::new(Kafka { settings, config, max_record_bytes: longest }))
}

fn configure(settings: &KafkaSettings, given: &Settings<'_>, diags: &mut Diags) -> Option<ClientConfig> {
    let mut config = client_config();
    for (key, value) in settings.cluster.options(|path| given.dir.join(path).display().to_string()) {
        config.set(key, value);
    }
    config.set("group.id", &settings.group);
    if let Some(id) = &settings.group_instance_id {
        config.set("group.instance.id", id);
    }
    // With Kafka 4's protocol, the broker assigns the partitions, and always cooperatively.
    let protocol = settings.cluster.raw_option("group.protocol").unwrap_or_default();
    if !protocol.eq_ignore_ascii_case("consumer") {
        config.set("partition.assignment.strategy", "cooperative-sticky");
    }
    config.set("enable.auto.commit", "false").set("enable.auto.offset.store", "false");
    // Start offsets are set per partition; this covers offsets that expire while being read.
    config.set("auto.offset.reset", "earliest");
    // Interval for discovering new topics and partitions.
    config.set("topic.metadata.refresh.interval.ms", "30000");
    // Limit prefetching, which is outside the memory budget.
    config.set("queued.max.messages.kbytes", "8192").set("fetch.queue.backoff.ms", "20");
    settings.cluster.with_overrides(config, &RESERVED_OPTIONS, given, diags)
}

/// The `kafka` source.
pub struct Kafka {
    settings: KafkaSettings,
    config: Renewable<ConsumerConfig>,
    max_record_bytes: usize,
}

impl Source for Kafka {
    fn schema(&self) -> Schema {
        stream_schema("kafka")
    }

    fn resumes(&self) -> bool {
        true
    }

    fn is_durable_queue(&self) -> bool {
        true
    }

    fn probe(&self) -> Option<BoxFuture<'static, Result<String, String>>> {
        let (config, topic) = (self.config.current(), self.settings.topics[0].clone());
        Some(Box::pin(async move {
            let task = tasks::spawn_blocking(move || connection::probe(&config, &topic));
            task.await.map_err(|error| error.to_string())?
        }))
    }

    fn run(
        self: Box<Self>,
        sender: SourceSender,
        mode: RunMode,
        shutdown: Shutdown,
    ) -> BoxFuture<'static, Result<(), SourceError>> {
        Box::pin(tasks::run_blocking(move || self.read(sender, mode, shutdown)))
    }
}

impl Kafka {
    fn read(self, sender: SourceSender, mode: RunMode, shutdown: Shutdown) -> Result<(), SourceError> {
        let to_error = |error: KafkaError| SourceError::Nothing(format!("kafka: {error}"));
        let mut connection = ConnectionStatus::new(&self.settings, sender.health().clone());
        let mut in_use = self.config.current();
        let mut config = ConsumerConfig::clone(&in_use);
        // librdkafka reads its credentials only when a client is created.
        let mut renewed = || {
            let newest =
                Some(self.config.current()).filter(|newest| !mode.once && !Arc::ptr_eq(newest, &in_use))?;
            in_use = newest;
            let created = in_use.create();
            created
                .inspect_err(|error| {
                    tracing::warn!(source = "kafka", "cannot use the renewed credentials: {error}")
                })
                .ok()
        };
        if mode.once {
            // Only statistics reveal that a partition ends with a transaction marker rather than a record.
            config.options.set("statistics.interval.ms", "250");
        }
        let mut consumer: BaseConsumer<ConsumerCallbacks> = config.create().map_err(to_error)?;
        let socket_timeout =
            config.options.get("socket.timeout.ms").and_then(|ms| ms.parse().ok()).map(Duration::from_millis);
        // Long enough for a broker to restart.
        let stall_timeout = 5 * socket_timeout.unwrap_or(SOCKET_TIMEOUT);
        let began = Instant::now();
        let cluster = loop {
            if *shutdown.borrow() {
                return Ok(());
            }
            consumer = renewed().unwrap_or(consumer);
            if let Some(cluster) = consumer.client().fetch_cluster_id(CLUSTER_ID_TIMEOUT) {
                break cluster;
            }
            connection::poll_errors(&consumer);
            let failure = connection.record_failure(&consumer, "no response");
            if mode.once && began.elapsed() >= stall_timeout {
                return Err(SourceError::Nothing(format!(
                    "kafka: {failure}; check `brokers`, `tls` and `sasl`"
                )));
            }
        };
        let topics: Vec<&str> = self.settings.topics.iter().map(String::as_str).collect();
        consumer.subscribe(&topics).map_err(to_error)?;
        let origin = Origin::of_deployment(self.settings.deployment);
        let member = GroupMember {
            access: sender.progress().sources.add_reader(sender.health()),
            refused_at: None,
            topic_missing_at: None,
            consumer,
            connection,
            sender,
            mode,
            shutdown,
            cluster,
            origin: SharedOrigin::new(origin),
            max_record_bytes: self.max_record_bytes,
            assigned: HashMap::new(),
            released: HashMap::new(),
            change: None,
            warned_at: HashMap::new(),
            committed_at: Instant::now(),
            verified_at: Instant::now(),
            skips_checked_at: Instant::now(),
            lag_measured_at: Instant::now(),
            is_standby: false,
            joined: false,
            began: Instant::now(),
            active_at: Instant::now(),
            stall_timeout,
        };
        member.run(&topics, renewed)
    }
}

#[cfg(test)]
mod tests;
