//! librdkafka consumer callbacks: rebalances, statistics and broker errors.
//!
//! Rebalances are only queued here. The consumer completes them once in-flight batches have drained, and keeps polling
//! meanwhile so that a slow sink does not get it evicted from the group.

use std::collections::{HashMap, VecDeque};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, MutexGuard};

use rdkafka::client::OAuthToken;
use rdkafka::config::RDKafkaLogLevel;
use rdkafka::consumer::{BaseConsumer, Consumer as _, ConsumerContext, RebalanceProtocol};
use rdkafka::error::{KafkaError, KafkaResult};
use rdkafka::types::RDKafkaRespErr;
use rdkafka::{ClientContext, Statistics, TopicPartitionList};

use crate::base::net::kafka::BrokerOutage;

/// A topic and one of its partitions.
pub type TopicPartition = (String, i32);

/// A change to this member's assignment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AssignmentChange {
    /// Partitions assigned.
    Assign(Vec<TopicPartition>),
    /// Partitions revoked.
    Revoke(Vec<TopicPartition>),
}

/// Collects callback results for the poll loop.
#[derive(Debug, Default)]
pub struct ConsumerCallbacks {
    changes: Mutex<VecDeque<AssignmentChange>>,
    /// Why the consumer cannot connect.
    pub outage: BrokerOutage,
    /// Per partition: the next fetch offset, and how many consecutive reports showed it unchanged with an empty queue.
    fetched: Mutex<HashMap<TopicPartition, (i64, u32)>>,
    /// The consumer is closing, so rebalances complete immediately.
    pub closing: AtomicBool,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(|e| e.into_inner())
}

impl ConsumerCallbacks {
    /// Starts without changes.
    pub fn new(outage: BrokerOutage) -> ConsumerCallbacks {
        ConsumerCallbacks { outage, ..ConsumerCallbacks::default() }
    }

    /// The next change, in order.
    pub fn next_change(&self) -> Option<AssignmentChange> {
        lock(&self.changes).pop_front()
    }

    /// Whether everything before `end` was consumed, including transaction markers.
    pub fn has_read(&self, part: &TopicPartition, end: u64) -> bool {
        // One report is not enough: a record may be moving between two queues.
        lock(&self.fetched)
            .get(part)
            .is_some_and(|(next, times)| *times >= 2 && i128::from(*next) >= end.into())
    }
}

/// Converts partitions to a librdkafka list.
pub fn partition_list(parts: &[TopicPartition]) -> TopicPartitionList {
    let mut list = TopicPartitionList::with_capacity(parts.len());
    for (topic, partition) in parts {
        list.add_partition(topic, *partition);
    }
    list
}

/// Unassigns partitions according to the group's rebalance protocol.
pub fn unassign(consumer: &BaseConsumer<ConsumerCallbacks>, parts: &TopicPartitionList) -> KafkaResult<()> {
    match consumer.rebalance_protocol() {
        RebalanceProtocol::Cooperative => consumer.incremental_unassign(parts),
        _ => consumer.unassign(),
    }
}

/// Assigns partitions according to the group's rebalance protocol.
pub fn assign(consumer: &BaseConsumer<ConsumerCallbacks>, parts: &TopicPartitionList) -> KafkaResult<()> {
    match consumer.rebalance_protocol() {
        RebalanceProtocol::Cooperative => consumer.incremental_assign(parts),
        _ => consumer.assign(parts),
    }
}

impl ClientContext for ConsumerCallbacks {
    const ENABLE_REFRESH_OAUTH_TOKEN: bool = true;

    fn generate_oauth_token(&self, config: Option<&str>) -> Result<OAuthToken, Box<dyn std::error::Error>> {
        self.outage.generate_oauth_token(config)
    }

    fn stats(&self, statistics: Statistics) {
        let mut fetched = lock(&self.fetched);
        for topic in statistics.topics.into_values() {
            for found in topic.partitions.into_values() {
                let known = fetched.entry((topic.topic.clone(), found.partition)).or_default();
                let is_quiet = found.fetchq_cnt == 0 && known.0 == found.next_offset;
                *known = (found.next_offset, if is_quiet { known.1 + 1 } else { 0 });
            }
        }
    }

    fn log(&self, level: RDKafkaLogLevel, facility: &str, text: &str) {
        self.outage.log(level, facility, text);
    }

    fn error(&self, error: KafkaError, reason: &str) {
        self.outage.error(error, reason);
    }
}

impl ConsumerContext for ConsumerCallbacks {
    fn rebalance(&self, consumer: &BaseConsumer<Self>, err: RDKafkaRespErr, tpl: &mut TopicPartitionList) {
        let parts: Vec<TopicPartition> =
            tpl.elements().iter().map(|part| (part.topic().to_owned(), part.partition())).collect();
        let is_assign = err == RDKafkaRespErr::RD_KAFKA_RESP_ERR__ASSIGN_PARTITIONS;
        if self.closing.load(Ordering::Relaxed) {
            // Reading has stopped, so accept no partitions.
            let result = if is_assign {
                assign(consumer, &TopicPartitionList::new())
            } else {
                unassign(consumer, tpl)
            };
            if let Err(error) = result {
                tracing::debug!("kafka: leaving the group: {error}");
            }
            return;
        }
        let change =
            if is_assign { AssignmentChange::Assign(parts) } else { AssignmentChange::Revoke(parts) };
        lock(&self.changes).push_back(change);
    }
}
