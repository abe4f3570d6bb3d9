//! librdkafka's mock cluster. Unlike a real broker, it fails on demand and has a retention of a few megabytes.

use std::path::Path;
use std::time::Duration;

use rdkafka::config::ClientConfig;
use rdkafka::consumer::{BaseConsumer, Consumer as _};
use rdkafka::mocking::MockCluster;
use rdkafka::producer::{BaseProducer, BaseRecord, DefaultProducerContext, Producer as _};
use rdkafka::types::{RDKafkaApiKey, RDKafkaRespErr};
use rdkafka::{Message as _, Offset, TopicPartitionList};
use serde_json::{Value, json};

use super::{Break, Rig};
use crate::harness::mock_server::{HttpReply, MockServer};
use crate::harness::{WAIT_TIMEOUT, mcpp, scrape, spooled, test_dir, wait_until, write_file};

const TOPIC: &str = "logs";

/// A broker that ends the connection at each of these requests is as good as down. `broker_down` is not safe beside
/// threads that start processes.
const APIS: [RDKafkaApiKey; 8] = {
    use RDKafkaApiKey::{
        Fetch, FindCoordinator, Heartbeat, InitProducerId, ListOffsets, Metadata, OffsetFetch, Produce,
    };
    [Fetch, FindCoordinator, Heartbeat, InitProducerId, ListOffsets, Metadata, OffsetFetch, Produce]
};

/// The side of the topic that the test takes.
enum Client {
    Producer(BaseProducer),
    /// With the text that it has read.
    Consumer(BaseConsumer, String),
}

pub(super) struct Brokers {
    client: Client,
    cluster: MockCluster<'static, DefaultProducerContext>,
}

impl Brokers {
    fn start(new_client: impl Fn(&mut ClientConfig) -> Client) -> Brokers {
        let cluster = MockCluster::new(1).unwrap();
        cluster.create_topic(TOPIC, 1, 1).unwrap();

        let mut config = ClientConfig::new();
        config.set("bootstrap.servers", cluster.bootstrap_servers()).set("reconnect.backoff.max.ms", "500");
        Brokers { client: new_client(&mut config), cluster }
    }

    pub(super) fn for_source() -> Brokers {
        Brokers::start(|config| Client::Producer(config.create().unwrap()))
    }

    pub(super) fn for_sink() -> Brokers {
        Brokers::start(|config| {
            let consumer: BaseConsumer = config.set("group.id", "test").create().unwrap();
            let mut partitions = TopicPartitionList::new();
            partitions.add_partition_offset(TOPIC, 0, Offset::Beginning).unwrap();
            consumer.assign(&partitions).unwrap();
            Client::Consumer(consumer, String::new())
        })
    }

    fn producer(&self) -> Option<&BaseProducer> {
        let Client::Producer(producer) = &self.client else { return None };
        Some(producer)
    }

    fn produce(&self, line: &str) {
        let producer = self.producer().unwrap();
        producer.send(BaseRecord::<(), _>::to(TOPIC).payload(line)).unwrap();
        producer.poll(Duration::ZERO);
    }

    /// The offset of the source's group.
    fn committed(&self) -> Offset {
        let mut config = ClientConfig::new();
        config.set("bootstrap.servers", self.cluster.bootstrap_servers()).set("group.id", "g");
        let observer: BaseConsumer = config.create().unwrap();

        let mut partitions = TopicPartitionList::new();
        partitions.add_partition(TOPIC, 0);
        observer.committed_offsets(partitions, WAIT_TIMEOUT).unwrap().elements()[0].offset()
    }

    /// The request with which mcpp moves records.
    fn api(&self) -> RDKafkaApiKey {
        if self.producer().is_some() { RDKafkaApiKey::Fetch } else { RDKafkaApiKey::Produce }
    }
}

impl Rig for Brokers {
    fn component(&self) -> Value {
        let brokers = [self.cluster.bootstrap_servers()];
        match self.client {
            Client::Producer(_) => {
                let options = json!({ "session.timeout.ms": 10_000 });
                json!({ "kafka": { "brokers": brokers, "topics": [TOPIC], "group": "g", "librdkafka": options } })
            }
            Client::Consumer(..) => {
                json!({ "kafka": { "brokers": brokers, "topic": TOPIC }, "delivery": { "retry_most": "2s" } })
            }
        }
    }

    fn apply(&mut self, kind: Break) {
        let refuse = |error| self.cluster.request_errors(self.api(), &[error; 10_000]);
        match kind {
            Break::Absent | Break::GoneLater => {
                let disconnect = [RDKafkaRespErr::RD_KAFKA_RESP_ERR__TRANSPORT; 10_000];
                APIS.iter().for_each(|api| self.cluster.request_errors(*api, &disconnect));
            }
            Break::Hanging => self.cluster.broker_round_trip_time(1, WAIT_TIMEOUT).unwrap(),
            Break::RefusingCredentials => {
                refuse(RDKafkaRespErr::RD_KAFKA_RESP_ERR_TOPIC_AUTHORIZATION_FAILED)
            }
            Break::RefusingEverything => refuse(RDKafkaRespErr::RD_KAFKA_RESP_ERR_INVALID_RECORD),
            Break::RemovedUnread => {}
        }
    }

    fn repair(&mut self, kind: Break) {
        if kind == Break::RemovedUnread {
            (0..100).for_each(|_| self.produce(&"x".repeat(80_000)));
            return self.producer().unwrap().flush(WAIT_TIMEOUT).unwrap();
        }

        APIS.iter().for_each(|api| self.cluster.clear_request_errors(*api));
        self.cluster.broker_round_trip_time(1, Duration::ZERO).unwrap();
    }

    fn feed(&mut self, dir: &Path, line: &str) {
        match self.client {
            Client::Producer(_) => self.produce(line),
            Client::Consumer(..) => crate::harness::append(dir.join("in.log"), format!("{line}\n")),
        }
    }

    fn received(&mut self, dir: &Path) -> String {
        let Client::Consumer(consumer, text) = &mut self.client else {
            return std::fs::read_to_string(dir.join("out.log")).unwrap_or_default();
        };

        while let Some(message) = consumer.poll(Duration::ZERO) {
            text.extend(message.iter().map(|message| String::from_utf8_lossy(message.payload().unwrap())));
        }
        text.clone()
    }
}

#[test]
fn offsets_are_committed_only_after_the_spool_is_delivered() {
    let dir = test_dir();
    let brokers = Brokers::for_source();
    let repaired = dir.path().join("repaired");
    let server = MockServer::start(move |_| HttpReply::status(if repaired.exists() { 200 } else { 503 }));
    let sinks = json!({
        "out": { "http": { "url": server.url() }, "delivery": { "retry_most": "100ms" } },
        "copy": { "file": { "path": "out.log" } },
    });
    write_file(
        dir.path(),
        "p.yaml",
        json!({ "sources": { "in": brokers.component() }, "sinks": sinks }).to_string(),
    );

    let port = scrape::port();
    let run = || {
        mcpp(["run", "p.yaml", "--data-dir=data", &format!("--api=127.0.0.1:{port}")]).current_dir(dir.path())
    };
    let first = run().start();
    (0..50).for_each(|number| brokers.produce(&format!("INFO {number}")));
    wait_until("the spool", || spooled(&dir.path().join("data")) == 50);
    wait_until("the lag", || {
        let metrics = scrape::get(port, "/metrics").unwrap_or_default();
        metrics.contains("mcpp_source_lag_records{pipeline=\"p\",source=\"in\"} 0")
    });
    first.stop().assert_code(0);
    assert_eq!(brokers.committed(), Offset::Offset(0));

    write_file(dir.path(), "repaired", "");
    let second = run().start();
    wait_until("the commit", || brokers.committed() == Offset::Offset(50));
    second.stop().assert_code(0);
    assert_eq!(std::fs::read_to_string(dir.path().join("out.log")).unwrap().lines().count(), 50);
}

#[test]
fn a_job_commits_its_offsets_although_its_sink_fills_objects() {
    let dir = test_dir();
    let brokers = Brokers::for_source();
    (0..5).for_each(|number| brokers.produce(&format!("INFO {number}")));
    brokers.producer().unwrap().flush(WAIT_TIMEOUT).unwrap();
    let store = MockServer::start(|_| HttpReply::Full(200, vec![("ETag", "\"1\"".to_owned())], Vec::new()));
    let aws = json!({ "region": "eu-west-1", "access_key_id": "id", "secret_access_key": "secret" });
    let sink =
        json!({ "s3": { "bucket": "logs", "endpoint": store.url(), "auth": { "aws": aws } }, "spool": true });
    write_file(
        dir.path(),
        "p.yaml",
        json!({ "sources": { "in": brokers.component() }, "sinks": { "out": sink } }).to_string(),
    );

    mcpp(["run", "p.yaml", "--once", "--data-dir=data"]).current_dir(dir.path()).output().assert_code(0);

    assert_eq!(brokers.committed(), Offset::Offset(5));
}

#[test]
fn a_line_from_the_future_gets_a_timestamp_that_kafka_4_accepts() {
    let dir = test_dir();
    let brokers = Brokers::for_sink();
    let ahead = chrono::Utc::now() + chrono::Duration::hours(2);
    write_file(dir.path(), "in.log", format!("{} INFO wrong zone\n", ahead.to_rfc3339()));
    let pipeline = json!({
        "sources": { "in": { "file": { "paths": ["in.log"] } } },
        "stages": [{ "parse": "auto" }],
        "sinks": { "out": brokers.component() },
    });
    write_file(dir.path(), "p.yaml", pipeline.to_string());

    mcpp(["run", "p.yaml", "--once", "--data-dir=data"]).current_dir(dir.path()).output().assert_code(0);

    let Client::Consumer(consumer, _) = &brokers.client else { unreachable!("the test reads the topic") };
    let record = consumer.poll(WAIT_TIMEOUT).unwrap().unwrap();
    assert!(record.timestamp().to_millis().unwrap() <= chrono::Utc::now().timestamp_millis());
    assert!(String::from_utf8_lossy(record.payload().unwrap()).contains(&ahead.format("%FT%T").to_string()));
}
