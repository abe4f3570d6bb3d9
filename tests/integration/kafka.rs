//! Tests of the `kafka` source and sink against real brokers. Topics are read back with Kafka's own tools or with a
//! plain consumer independent of mcpp.

use crate::harness::kafka;

use std::collections::{BTreeMap, BTreeSet};
use std::io::Write;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use crate::harness::scrape::Scraper;
use crate::harness::services::unique;
use crate::harness::{Mcpp, Process, append, export, mcpp, test_dir, wait_until, write_file};
use kafka::{Broker, ConsumedRecord};
use rdkafka::admin::{AdminClient, AdminOptions, NewTopic, TopicReplication};
use rdkafka::client::DefaultClientContext;
use rdkafka::config::ClientConfig;
use rdkafka::consumer::{BaseConsumer, CommitMode, Consumer};
use rdkafka::message::Message;
use rdkafka::mocking::MockCluster;
use rdkafka::types::{RDKafkaApiKey, RDKafkaRespErr};
use rdkafka::{Offset, TopicPartitionList};

/// The options with which a group quickly notices a killed member.
const SHORT_SESSION: &str = "session.timeout.ms: 6000, heartbeat.interval.ms: 500";

/// Lines `NAME-0`, `NAME-1`, …
fn lines(name: &str, numbers: std::ops::Range<usize>) -> String {
    numbers.map(|n| format!("2026-01-27T16:47:30Z INFO {name}-{n}\n")).collect()
}

/// The same lines with current timestamps. A restarted broker drops the state of producers whose last record timestamp
/// is more than a day old.
fn fresh(name: &str, numbers: std::ops::Range<usize>) -> String {
    let now = chrono::Utc::now().to_rfc3339_opts(chrono::SecondsFormat::Millis, true);
    lines(name, numbers).replace("2026-01-27T16:47:30Z", &now)
}

fn wanted(name: &str, numbers: std::ops::Range<usize>) -> BTreeSet<String> {
    numbers.map(|n| format!("{name}-{n}")).collect()
}

/// A pipeline from `app.log` in `dir` to a topic.
fn to_kafka(dir: &Path, brokers: &str, topic: &str, more: &str) -> String {
    let text = format!(
        "name: agent\n\
         sources: {{ app: {{ file: {{ paths: ['{root}/app.log'] }} }} }}\n\
         stages: [ {{ parse: auto }} ]\n\
         sinks: {{ out: {{ kafka: {{ brokers: ['{brokers}'], topic: {topic}{more} }} }} }}\n",
        root = dir.display()
    );
    write_file(dir, "agent.yaml", text)
}

/// A pipeline from a topic to `out.ndjson` in `dir`.
fn from_kafka(dir: &Path, brokers: &str, topic: &str, group: &str) -> String {
    let text = format!(
        "name: aggregator\n\
         sources: {{ in: {{ kafka: {{ brokers: ['{brokers}'], topics: [{topic}], group: {group}, \
         librdkafka: {{ {SHORT_SESSION} }} }} }} }}\n\
         stages: [ {{ parse: auto }} ]\n\
         sinks: {{ out: {{ file: {{ path: '{}/out.ndjson' }} }} }}\n",
        dir.display()
    );
    write_file(dir, "aggregator.yaml", text)
}

fn run(dir: &Path, pipeline: &str) -> Mcpp {
    mcpp(["run", pipeline, "--data-dir"]).args([dir.join("data")])
}

/// Like `run`, with its metrics scraped continuously.
fn run_scraped(dir: &Path, pipeline: &str, scraper: &Scraper) -> Mcpp {
    run(dir, pipeline).args(["--api", &scraper.address()])
}

fn messages(stored: &[ConsumedRecord]) -> Vec<String> {
    stored.iter().map(|record| export::message(&record.json()).to_owned()).collect()
}

/// Asserts that no event id was stored twice.
#[track_caller]
fn assert_unique_ids(stored: &[ConsumedRecord]) {
    let mut seen = BTreeSet::new();
    let twice: Vec<_> = stored.iter().filter(|record| !seen.insert(record.header("mcpp-id"))).collect();
    let first = twice.first().map(|record| record.json());
    assert!(twice.is_empty(), "{} of {} are stored twice: {first:?}", twice.len(), stored.len());
}

/// Asserts that every expected message occurs exactly once.
#[track_caller]
fn assert_exactly_once(found: &[String], wanted: &BTreeSet<String>) {
    let set: BTreeSet<String> = found.iter().cloned().collect();
    let missing: Vec<_> = wanted.difference(&set).take(5).collect();
    let strange: Vec<_> = set.difference(wanted).take(5).collect();
    assert!(missing.is_empty() && strange.is_empty(), "missing {missing:?}, strange {strange:?}");
    let mut counts = BTreeMap::new();
    found.iter().for_each(|message| *counts.entry(message).or_insert(0) += 1);
    let twice: Vec<_> = counts.into_iter().filter(|(_, count)| *count > 1).take(5).collect();
    assert!(twice.is_empty(), "twice: {twice:?}");
}

fn exported(dir: &Path) -> Vec<String> {
    export::read(&dir.join("out.ndjson")).iter().map(|event| export::message(event).to_owned()).collect()
}

#[test]
#[ignore = "needs kafka"]
fn kafkas_own_consumer_reads_the_documented_record_format() {
    let (broker, dir, topic) = (kafka::shared(), test_dir(), unique("mcpp-plain"));
    write_file(dir.path(), "app.log", lines("line", 0..3));
    let pipeline = to_kafka(dir.path(), &broker, &topic, ", key: '{level}', headers: { team: search }");
    run(dir.path(), &pipeline).args(["--once"]).output().assert_code(0);
    let output = kafka::console(&broker, &topic, 3);
    let rows: Vec<Vec<&str>> = output.lines().map(|line| line.split('\t').collect()).collect();
    assert_eq!(rows.len(), 3, "{output}");
    for (at, row) in rows.iter().enumerate() {
        // Timestamp, headers, key, value.
        assert_eq!(row[0], "CreateTime:1769532450000", "{output}");
        let headers: BTreeMap<&str, &str> =
            row[1].split(',').filter_map(|pair| pair.split_once(':')).collect();
        assert_eq!((headers["team"], headers["mcpp-seq"]), ("search", &*format!("{}.0", at + 1)));
        assert_eq!(
            (headers["mcpp-id"].len(), headers["mcpp-origin"].len(), headers["mcpp-epoch"].len()),
            (32, 32, 16)
        );
        assert_eq!(row[2], "INFO");
        let event: serde_json::Value = serde_json::from_str(row[3]).unwrap();
        assert_eq!(export::message(&event), format!("line-{at}"));
    }
}

/// Covers templated topic names, transactions and compression.
#[test]
#[ignore = "needs kafka"]
fn topic_templates_and_transactions_work() {
    let (broker, dir, topic) = (kafka::shared(), test_dir(), unique("mcpp-ways"));
    write_file(dir.path(), "app.log", "INFO one\nERROR two\nINFO three\n");
    for (at, more) in
        [", transactional_id: ID", ", compression: gzip", ", compression: lz4", ", compression: snappy"]
            .iter()
            .enumerate()
    {
        let topic = format!("{topic}-{at}");
        let more = more.replace("ID", &topic);
        let pipeline = to_kafka(dir.path(), &broker, &format!("'{topic}-{{level}}'"), &more);
        mcpp(["run", &pipeline, "--once"]).output().assert_code(0);
        let both = [("INFO", 2), ("ERROR", 1)].map(|(level, count)| {
            let found = kafka::read(&broker, &format!("{topic}-{level}"), count);
            assert_eq!(found.len(), count);
            messages(&found)
        });
        assert_eq!(both, [vec!["one".to_owned(), "three".into()], vec!["two".into()]], "{more}");
        // A transaction ends with a control marker, not a record; a `--once` reader must still finish.
        let reader = test_dir();
        let pipeline = from_kafka(reader.path(), &broker, &format!("{topic}-INFO"), &unique("group"));
        run(reader.path(), &pipeline).args(["--once"]).output().assert_code(0);
        assert_eq!(exported(reader.path()), ["one", "three"], "{more}");
    }
}

#[test]
#[ignore = "needs kafka"]
fn an_event_too_large_is_a_dead_letter_and_the_others_are_stored() {
    let (broker, dir, topic) = (kafka::shared(), test_dir(), unique("mcpp-large"));
    let large = "x".repeat(200_000);
    write_file(dir.path(), "app.log", format!("INFO one\nINFO {large}\nINFO two\n"));
    for (at, more) in
        [", largest: 100kB, compression: none", ", largest: 100kB, transactional_id: ID"].iter().enumerate()
    {
        let topic = format!("{topic}-{at}");
        let pipeline = to_kafka(dir.path(), &broker, &topic, &more.replace("ID", &topic));
        let data = dir.path().join(format!("data-{at}"));
        mcpp(["run", &pipeline, "--once", "--data-dir"]).args([&data]).output();
        assert_eq!(messages(&kafka::read(&broker, &topic, 2)), ["one", "two"]);
        let letters = mcpp(["dlq", "show", "--data-dir"]).args([&data]).output().assert_code(0);
        let letters: String = letters.text().lines().filter(|line| line.contains("xxxx")).collect();
        assert!(letters.contains("TooLarge"), "{}", &letters[..letters.len().min(300)]);
    }
}

#[test]
#[ignore = "needs kafka"]
fn oversized_batch_is_resent_in_smaller_ones() {
    let (broker, dir) = (kafka::shared(), test_dir());
    // All lines but one fit individually.
    let large = "x".repeat(30_000);
    let text = lines("line", 0..2_000)
        + &format!("2026-01-27T16:47:30Z INFO {large}\n")
        + &lines("line", 2_000..4_000);
    write_file(dir.path(), "app.log", text);
    for (at, more) in [", compression: none", ", compression: none, transactional_id: ID"].iter().enumerate()
    {
        let topic = unique("mcpp-batches");
        create_with(&broker, &topic, 1, &[("max.message.bytes", "20000")]);
        let pipeline = to_kafka(dir.path(), &broker, &topic, &more.replace("ID", &topic));
        let data = dir.path().join(format!("data-{at}"));
        mcpp(["run", &pipeline, "--once", "--log", "info", "--data-dir"])
            .args([&data])
            .output()
            .assert_stderr_contains("sending smaller ones");
        let stored = kafka::read(&broker, &topic, 4_000);
        assert_exactly_once(&messages(&stored), &wanted("line", 0..4_000));
        let letters = mcpp(["dlq", "show", "--data-dir"]).args([&data]).output().assert_code(0);
        let letters = letters.text();
        assert!(
            letters.contains("xxxx") && !letters.contains("\"line-"),
            "{}",
            &letters[..letters.len().min(500)]
        );
        // The source drops out-of-order sequence numbers, but must not drop the resent records.
        let reader = test_dir();
        let pipeline = from_kafka(reader.path(), &broker, &topic, &unique("group"));
        run(reader.path(), &pipeline).args(["--once"]).output().assert_code(0);
        assert_exactly_once(&exported(reader.path()), &wanted("line", 0..4_000));
    }
}

#[test]
#[ignore = "needs kafka"]
fn failed_transaction_does_not_wait_for_its_unsent_records() {
    let (broker, dir, topic) = (kafka::shared(), test_dir(), unique("mcpp-unsent"));
    create_with(&broker, &topic, 3, &[("max.message.bytes", "20000")]);
    let large = lines(&"x".repeat(30_000), 0..1);
    write_file(dir.path(), "app.log", lines("line", 0..20) + &large + &lines("line", 20..200));
    // Many batches are in flight or queued when the broker rejects one.
    let more = format!(
        ", key: '{{message}}', compression: none, transactional_id: {topic}, librdkafka: {{ batch.num.messages: 2 }}"
    );
    let pipeline = to_kafka(dir.path(), &broker, &topic, &more);
    let done = run(dir.path(), &pipeline).args(["--once"]).output().assert_code(1);
    assert!(!done.stderr.contains("no response"), "{}", done.stderr);
    assert_exactly_once(&messages(&kafka::read(&broker, &topic, 200)), &wanted("line", 0..200));
}

#[test]
#[ignore = "needs kafka"]
fn a_job_fails_if_one_of_its_topics_is_missing() {
    let (broker, dir, topic) = (kafka::shared(), test_dir(), unique("mcpp-job"));
    create_with(&broker, &topic, 1, &[]);
    let run = |topics: &str| {
        mcpp(["run", "--once", &from_kafka(dir.path(), &broker, topics, &unique("group"))]).output()
    };

    run(&topic).assert_code(0);
    run(&format!("{topic}, {topic}-none")).assert_code(1).assert_stderr_contains("check `topics`");
}

/// Creates a topic with custom settings.
fn create_with(broker: &str, topic: &str, partitions: i32, settings: &[(&str, &str)]) {
    let admin: AdminClient<DefaultClientContext> =
        ClientConfig::new().set("bootstrap.servers", broker).create().unwrap();
    let new = NewTopic::new(topic, partitions, TopicReplication::Fixed(1));
    let new = settings.iter().fold(new, |new, (key, value)| new.set(key, value));
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let made = runtime.block_on(admin.create_topics([&new], &AdminOptions::new())).unwrap();
    made.into_iter().for_each(|one| drop(one.unwrap()));
}

/// The partition of each key in a topic.
fn partitions(broker: &str, topic: &str, records: usize) -> BTreeMap<String, i32> {
    let consumer: BaseConsumer = ClientConfig::new()
        .set("bootstrap.servers", broker)
        .set("group.id", unique("keys"))
        .set("auto.offset.reset", "earliest")
        .create()
        .unwrap();
    consumer.subscribe(&[topic]).unwrap();
    let (mut found, mut count, since) = (BTreeMap::new(), 0, Instant::now());
    while count < records {
        assert!(since.elapsed() < crate::harness::WAIT_TIMEOUT, "{count} of {records} records");
        let Some(Ok(record)) = consumer.poll(Duration::from_millis(100)) else { continue };
        let key = String::from_utf8(record.key().unwrap().to_vec()).unwrap();
        let known = found.insert(key, record.partition());
        assert!(known.is_none_or(|known| known == record.partition()));
        count += 1;
    }
    found
}

#[test]
#[ignore = "needs kafka"]
fn murmur2_partitioner_matches_the_java_producer() {
    let (broker, dir) = (kafka::shared(), test_dir());
    let keys: Vec<String> = (0..40).map(|n| format!("käy-{n}")).collect();
    let log = keys.iter().map(|key| format!("{{\"message\":\"m\",\"user\":\"{key}\"}}\n"));
    write_file(dir.path(), "app.log", log.collect::<String>());
    let written = |more: &str| {
        let topic = unique("mcpp-keys");
        kafka::create(&broker, &topic, 12);
        let pipeline = to_kafka(dir.path(), &broker, &topic, &format!(", key: '{{user}}'{more}"));
        mcpp(["run", &pipeline, "--once"]).output().assert_code(0);
        partitions(&broker, &topic, keys.len())
    };
    let topic = unique("mcpp-java");
    kafka::create(&broker, &topic, 12);
    let mut java = Command::new(Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/services/kafka"))
        .args([
            "tool",
            "org.apache.kafka.tools.ConsoleProducer",
            "--bootstrap-server",
            &broker,
            "--topic",
            &topic,
        ])
        .args(["--property", "parse.key=true", "--property", "key.separator=:"])
        .stdin(Stdio::piped())
        .stdout(Stdio::null())
        .spawn()
        .unwrap();
    let records: String = keys.iter().map(|key| format!("{key}:m\n")).collect();
    java.stdin.take().unwrap().write_all(records.as_bytes()).unwrap();
    assert!(java.wait().unwrap().success());
    let java = partitions(&broker, &topic, keys.len());
    assert_eq!(written(", partitioner: murmur2_random"), java);
    assert_ne!(written(""), java);
}

/// Failpoints on the delivery path, each with the hit count at which to kill.
const FAILPOINTS: &[(&str, u32)] = &[
    ("lane-encoded", 2),
    ("lane-handed-on", 3),
    ("deliver-before-send", 2),
    ("deliver-answered", 1),
    ("deliver-answered", 2),
    ("deliver-settled", 1),
    ("deliver-settled", 3),
    ("lane-marked", 2),
    ("before-checkpoint", 2),
    ("after-checkpoint", 2),
];

#[test]
#[ignore = "needs kafka"]
fn killed_sink_loses_nothing_and_the_source_drops_duplicates() {
    let (broker, dir, topic) = (kafka::shared(), test_dir(), unique("mcpp-killed"));
    let pipeline = to_kafka(dir.path(), &broker, &topic, "");
    let (log, mut written, scraper) = (dir.path().join("app.log"), 0, Scraper::start());
    let mut write = |count: usize| {
        append(&log, lines("line", written..written + count));
        written += count;
    };
    for (point, count) in FAILPOINTS {
        write(200);
        let mut life = run_scraped(dir.path(), &pipeline, &scraper).failpoint(point, *count).start();
        while life.is_running() {
            write(20);
            std::thread::sleep(Duration::from_millis(20));
        }
        life.wait().assert_aborted_at(point);
    }
    write(1);
    run(dir.path(), &pipeline).args(["--once"]).output().assert_code(0);
    let all = wanted("line", 0..written);
    let stored = kafka::read_until(&broker, &topic, |found| {
        found.len() >= all.len() && all.iter().all(|m| found.contains(m))
    });
    // Duplicates share an id and come from different processes.
    let mut by_id: BTreeMap<&str, BTreeSet<String>> = BTreeMap::new();
    for record in &stored {
        by_id.entry(record.header("mcpp-id")).or_default().insert(export::message(&record.json()).to_owned());
    }
    assert_eq!(by_id.len(), all.len());
    assert!(by_id.values().all(|messages| messages.len() == 1));
    println!("{} events, {} repeats", all.len(), stored.len() - all.len());
    // The `kafka` source removes the duplicates and keeps the records' ids.
    let reader = test_dir();
    let pipeline = from_kafka(reader.path(), &broker, &topic, &unique("group"));
    run(reader.path(), &pipeline).args(["--once"]).output().assert_code(0);
    assert_exactly_once(&exported(reader.path()), &all);
    for event in export::read(&reader.path().join("out.ndjson")) {
        assert!(by_id.contains_key(event["id"].as_str().unwrap()));
    }
    scraper.assert_balanced();
}

#[test]
fn only_a_record_that_was_seen_is_dropped() {
    use rdkafka::message::{Header, OwnedHeaders};
    use rdkafka::producer::{BaseProducer, BaseRecord, Producer as _};

    let cluster = MockCluster::new(1).unwrap();
    cluster.create_topic("logs", 1, 1).unwrap();
    let producer: BaseProducer =
        ClientConfig::new().set("bootstrap.servers", cluster.bootstrap_servers()).create().unwrap();
    // Two are late, three are repeats, and the last is another event with a used number.
    for (seq, id) in [(1, 1), (4, 4), (2, 2), (4, 4), (3, 3), (1, 1), (2, 2), (4, 5)] {
        let mut headers = OwnedHeaders::new();
        let values = [format!("{id:032x}"), format!("{:032x}", 7), format!("{:016x}", 9), format!("{seq}.0")];
        for (key, value) in ["mcpp-id", "mcpp-origin", "mcpp-epoch", "mcpp-seq"].into_iter().zip(&values) {
            headers = headers.insert(Header { key, value: Some(value) });
        }
        let line = format!("INFO line-{id}");
        producer.send(BaseRecord::<(), _>::to("logs").payload(&line).headers(headers)).unwrap();
    }
    producer.flush(Duration::from_secs(30)).unwrap();

    let dir = test_dir();
    let pipeline = from_kafka(dir.path(), &cluster.bootstrap_servers(), "logs", "group");
    run(dir.path(), &pipeline).args(["--once"]).output().assert_code(0);
    assert_exactly_once(&exported(dir.path()), &wanted("line", 1..6));
}

/// Kills and restarts a consumer at failpoints in the source and the engine.
#[test]
#[ignore = "needs kafka"]
fn killed_source_resumes_at_its_position() {
    let (broker, dir, topic) = (kafka::shared(), test_dir(), unique("mcpp-reader"));
    kafka::create(&broker, &topic, 2);
    let pipeline = from_kafka(dir.path(), &broker, &topic, &unique("group"));
    let producer = kafka::Writer::new(&broker, &topic);
    let (mut written, scraper) = (0, Scraper::start());
    for (point, count) in [
        ("kafka-handed-over", 1),
        ("kafka-handed-over", 3),
        ("lane-encoded", 2),
        ("after-send", 2),
        ("lane-marked", 2),
        ("sinks-synced", 2),
        ("after-checkpoint", 2),
    ] {
        let mut life = run_scraped(dir.path(), &pipeline, &scraper).failpoint(point, count).start();
        let since = Instant::now();
        while life.is_running() {
            assert!(since.elapsed() < crate::harness::WAIT_TIMEOUT, "{point} is never passed");
            producer.write("line", written..written + 10);
            written += 10;
            std::thread::sleep(Duration::from_millis(50));
        }
        life.wait().assert_aborted_at(point);
    }
    let life = run_scraped(dir.path(), &pipeline, &scraper).start();
    let all = wanted("line", 0..written);
    wait_until("the last records", || exported_now(dir.path()).len() >= all.len());
    life.stop().assert_code(0);
    assert_exactly_once(&exported(dir.path()), &all);
    // After a clean stop nothing is re-read, even by a member without saved state.
    let other = test_dir();
    let text = std::fs::read_to_string(&pipeline).unwrap();
    let text = text.replace(dir.path().to_str().unwrap(), other.path().to_str().unwrap());
    let pipeline = write_file(other.path(), "aggregator.yaml", text);
    run(other.path(), &pipeline).args(["--once"]).output().assert_code(0);
    assert_eq!(exported(other.path()), Vec::<String>::new());
    scraper.assert_balanced();
}

/// The messages in the complete lines of a growing export.
fn exported_now(dir: &Path) -> BTreeSet<String> {
    let bytes = export::bytes(&dir.join("out.ndjson"));
    let lines = bytes.split_inclusive(|byte| *byte == b'\n').filter(|line| line.ends_with(b"\n"));
    lines
        .filter_map(|line| serde_json::from_slice(line).ok())
        .map(|event| export::message(&event).to_owned())
        .collect()
}

#[test]
#[ignore = "slow; needs kafka"]
fn broker_kill_and_restart_loses_nothing() {
    let (home, dir, topic) = (test_dir(), test_dir(), unique("mcpp-bounced"));
    let (mut broker, scraper) = (Broker::start(home.path()), Scraper::start());
    write_file(dir.path(), "app.log", fresh("line", 0..500));
    let pipeline = to_kafka(dir.path(), &broker.address(), &topic, "");
    let life = run_scraped(dir.path(), &pipeline, &scraper).start();
    kafka::read_until(&broker.address(), &topic, |found| found.len() >= 500);
    let mut written = 500;
    let mut write = |count: usize| {
        append(dir.path().join("app.log"), fresh("line", written..written + count));
        written += count;
    };
    for _ in 0..2 {
        // Kill it with requests in flight.
        for _ in 0..40 {
            write(50);
            std::thread::sleep(Duration::from_millis(5));
        }
        broker.kill();
        write(300);
        broker.restart();
    }
    write(100);
    let all = wanted("line", 0..written);
    let stored = kafka::read_until(&broker.address(), &topic, |found| found.len() >= all.len());
    life.stop().assert_code(0);
    assert_exactly_once(&messages(&stored), &all);
    assert_unique_ids(&stored);
    scraper.assert_balanced();
}

#[test]
#[ignore = "needs kafka"]
fn records_stored_but_unacknowledged_before_a_broker_crash_are_not_duplicated() {
    let (home, dir, topic) = (test_dir(), test_dir(), unique("mcpp-unsaid"));
    let (mut broker, way) = Broker::start_with_proxy(home.path());
    let (scraper, address) = (Scraper::start(), broker.address());
    let write = |numbers: std::ops::Range<usize>| {
        append(dir.path().join("app.log"), fresh("new", numbers));
    };
    write(0..100);
    let pipeline = to_kafka(dir.path(), &address, &topic, "");
    let life = run_scraped(dir.path(), &pipeline, &scraper).start();
    let read = |count: usize| kafka::read_until(&address, &topic, |found| found.len() >= count);
    read(100);
    way.drop_responses();
    write(100..200);
    // Consumers see the records, but the producer has no acknowledgement.
    read(101);
    broker.kill();
    broker.restart();
    write(200..300);
    let stored = read(300);
    life.stop().assert_code(0);
    assert_exactly_once(&messages(&stored), &wanted("new", 0..300));
    assert_unique_ids(&stored);
    scraper.assert_balanced();
}

#[test]
fn rolling_broker_failures_are_retried() {
    kafka::in_own_process(|| {
        let (dir, topic) = (test_dir(), "mocked");
        let (cluster, scraper) = (MockCluster::new(3).unwrap(), Scraper::start());
        cluster.create_topic(topic, 3, 3).unwrap();
        let brokers = cluster.bootstrap_servers();
        let first = brokers.split(',').next().unwrap().to_owned();
        write_file(dir.path(), "app.log", lines("line", 0..300));
        let pipeline = to_kafka(dir.path(), &first, topic, ", key: '{message}'");
        cluster.request_errors(
            RDKafkaApiKey::Produce,
            &[
                RDKafkaRespErr::RD_KAFKA_RESP_ERR_NOT_LEADER_FOR_PARTITION,
                RDKafkaRespErr::RD_KAFKA_RESP_ERR_NOT_ENOUGH_REPLICAS,
                RDKafkaRespErr::RD_KAFKA_RESP_ERR_REQUEST_TIMED_OUT,
                RDKafkaRespErr::RD_KAFKA_RESP_ERR__TRANSPORT,
            ],
        );
        let life = run_scraped(dir.path(), &pipeline, &scraper).start();
        let mut written = 300;
        for turn in 0..6 {
            let partition = turn % 3;
            cluster.partition_leader(topic, partition, Some((turn + 1) % 3 + 1)).unwrap();
            cluster.broker_down(turn % 3 + 1).unwrap();
            append(dir.path().join("app.log"), lines("line", written..written + 50));
            written += 50;
            std::thread::sleep(Duration::from_millis(300));
            cluster.broker_up(turn % 3 + 1).unwrap();
        }
        let all = wanted("line", 0..written);
        let stored =
            kafka::read_until(&brokers, topic, |found| all.iter().all(|message| found.contains(message)));
        life.stop().assert_code(0);
        // Unlike a broker, the mock stores a repeated request again unless it is part of a transaction.
        let by_id =
            BTreeMap::from_iter(stored.iter().map(|record| record.header("mcpp-id")).zip(messages(&stored)));
        assert_exactly_once(&Vec::from_iter(by_id.into_values()), &all);
        scraper.assert_balanced();
    });
}

#[test]
fn slow_commit_is_awaited_without_duplicates() {
    let (dir, topic) = (test_dir(), "slow");
    let (cluster, scraper) = (MockCluster::new(1).unwrap(), Scraper::start());
    cluster.create_topic(topic, 1, 1).unwrap();
    write_file(dir.path(), "app.log", lines("line", 0..5));
    let brokers = cluster.bootstrap_servers();
    let pipeline = to_kafka(dir.path(), &brokers, topic, ", transactional_id: slow");
    let life = run_scraped(dir.path(), &pipeline, &scraper).start();
    kafka::read_until(&brokers, topic, |found| found.len() >= 5);
    // Longer than the timeout of one librdkafka call.
    cluster.broker_round_trip_time(1, Duration::from_millis(2500)).unwrap();
    append(dir.path().join("app.log"), lines("line", 5..10));
    std::thread::sleep(Duration::from_secs(9));
    cluster.broker_round_trip_time(1, Duration::ZERO).unwrap();
    append(dir.path().join("app.log"), lines("line", 10..15));
    let stored = kafka::read_until(&brokers, topic, |found| found.len() >= 15);
    life.stop().assert_code(0);
    assert_exactly_once(&messages(&stored), &wanted("line", 0..15));
    scraper.assert_balanced();
}

#[test]
fn unauthorized_topic_pauses_delivery_and_is_reported() {
    assert_pauses_delivery(
        RDKafkaRespErr::RD_KAFKA_RESP_ERR_TOPIC_AUTHORIZATION_FAILED,
        "authorization failed",
    );
}

#[test]
fn refused_compression_pauses_delivery_and_names_the_setting() {
    assert_pauses_delivery(
        RDKafkaRespErr::RD_KAFKA_RESP_ERR_UNSUPPORTED_COMPRESSION_TYPE,
        "set `compression`",
    );
    assert_pauses_delivery(
        RDKafkaRespErr::RD_KAFKA_RESP_ERR_UNSUPPORTED_FOR_MESSAGE_FORMAT,
        "set `compression`",
    );
}

fn assert_pauses_delivery(error: RDKafkaRespErr, message: &str) {
    let dir = test_dir();
    let (cluster, scraper) = (MockCluster::new(1).unwrap(), Scraper::start());
    cluster.create_topic("denied", 1, 1).unwrap();
    cluster.request_errors(RDKafkaApiKey::Produce, &[error; 2]);
    write_file(dir.path(), "app.log", lines("line", 0..10));
    let pipeline = to_kafka(dir.path(), &cluster.bootstrap_servers(), "denied", "");
    let text = std::fs::read_to_string(&pipeline)
        .unwrap()
        .replace("sinks: { out: {", "sinks: { out: { delivery: { retry_most: 300ms },");
    let pipeline = write_file(dir.path(), "agent.yaml", text);
    let life = run_scraped(dir.path(), &pipeline, &scraper).start();
    let brokers = cluster.bootstrap_servers();
    let stored = kafka::read_until(&brokers, "denied", |found| found.len() >= 10);
    assert_exactly_once(&messages(&stored), &wanted("line", 0..10));
    life.stop().assert_code(0).assert_stderr_contains(message);
    scraper.assert_balanced();
}

#[test]
#[ignore = "needs kafka"]
fn missing_topic_blocks_no_other_and_is_delivered_in_order_once_it_exists() {
    for more in ["", ", transactional_id: ID"] {
        let (broker, dir, prefix) = (kafka::shared(), test_dir(), unique("mcpp-groups"));
        let (present, missing) = (format!("{prefix}-INFO"), format!("{prefix}-WARN"));
        kafka::create(&broker, &present, 1);
        let more = more.replace("ID", &prefix) + ", librdkafka: { allow.auto.create.topics: false }";
        let pipeline = to_kafka(dir.path(), &broker, &format!("'{prefix}-{{level}}'"), &more);
        edit(&pipeline, "sinks: { out: {", "sinks: { out: { delivery: { retry_most: 300ms },");
        let log = write_file(dir.path(), "app.log", "");
        let write = |numbers: std::ops::Range<usize>| {
            let text = lines("line", numbers.clone());
            append(&log, text.replace("INFO", "WARN") + &text);
            kafka::read(&broker, &present, numbers.end);
        };
        let agent = run(dir.path(), &pipeline).start();
        write(0..10);
        write(10..20);
        agent.stop().assert_stderr_contains(&format!("cannot write to topic {missing}"));
        let agent = run(dir.path(), &pipeline).start();
        write(20..30);
        kafka::create(&broker, &missing, 1);
        write(30..40);
        let expected: Vec<String> = (0..40).map(|n| format!("line-{n}")).collect();
        for topic in [&present, &missing] {
            assert_eq!(messages(&kafka::read(&broker, topic, 40)), expected, "{topic}{more}");
        }
        agent.stop().assert_code(0);
        // The source must not take the delayed records for duplicates.
        let pipeline = from_kafka(dir.path(), &broker, &format!("{present}, {missing}"), &unique("group"));
        run(dir.path(), &pipeline).args(["--once"]).output().assert_code(0);
        assert_eq!(exported(dir.path()).len(), 80, "{more}");
    }
}

#[test]
fn unauthorized_topic_blocks_no_other() {
    use RDKafkaRespErr::{RD_KAFKA_RESP_ERR_NO_ERROR, RD_KAFKA_RESP_ERR_TOPIC_AUTHORIZATION_FAILED};
    let (dir, cluster) = (test_dir(), MockCluster::new(1).unwrap());
    cluster.create_topic("INFO", 1, 1).unwrap();
    cluster.create_topic("WARN", 1, 1).unwrap();
    cluster.topic_error("WARN", RD_KAFKA_RESP_ERR_TOPIC_AUTHORIZATION_FAILED).unwrap();
    let brokers = cluster.bootstrap_servers();
    let log = write_file(dir.path(), "app.log", "WARN one\nINFO two\n");
    let agent = run(dir.path(), &to_kafka(dir.path(), &brokers, "'{level}'", "")).start();
    kafka::read(&brokers, "INFO", 1);
    append(&log, "WARN three\nINFO four\n");
    assert_eq!(messages(&kafka::read(&brokers, "INFO", 2)), ["two", "four"]);
    cluster.topic_error("WARN", RD_KAFKA_RESP_ERR_NO_ERROR).unwrap();
    assert_eq!(messages(&kafka::read(&brokers, "WARN", 2)), ["one", "three"]);
    agent.stop().assert_code(0).assert_stderr_contains("cannot write to topic WARN");
}

#[test]
fn topic_refused_by_the_transaction_coordinator_is_named() {
    let (dir, cluster) = (test_dir(), MockCluster::new(1).unwrap());
    cluster.create_topic("INFO", 1, 1).unwrap();
    let errors = [RDKafkaRespErr::RD_KAFKA_RESP_ERR_TOPIC_AUTHORIZATION_FAILED];
    cluster.request_errors(RDKafkaApiKey::AddPartitionsToTxn, &errors);
    let brokers = cluster.bootstrap_servers();
    write_file(dir.path(), "app.log", "INFO one\n");
    let agent =
        run(dir.path(), &to_kafka(dir.path(), &brokers, "'{level}'", ", transactional_id: a")).start();
    assert_eq!(messages(&kafka::read(&brokers, "INFO", 1)), ["one"]);
    agent.stop().assert_code(0).assert_stderr_contains("cannot write to topic INFO");
}

#[test]
#[ignore = "slow; needs kafka"]
fn run_starts_without_a_reachable_broker() {
    let (home, dir, topic) = (test_dir(), test_dir(), unique("mcpp-late"));
    let (mut broker, scraper) = (Broker::start(home.path()), Scraper::start());
    broker.kill();
    write_file(dir.path(), "app.log", lines("line", 0..10));
    let pipeline = to_kafka(dir.path(), &broker.address(), &topic, "");
    let life = run_scraped(dir.path(), &pipeline, &scraper).start();
    wait_until("the warning", || life.stderr_so_far().contains("refused"));
    broker.restart();
    let stored = kafka::read_until(&broker.address(), &topic, |found| found.len() >= 10);
    assert_exactly_once(&messages(&stored), &wanted("line", 0..10));
    life.stop().assert_code(0).assert_stderr_contains("refused");
    scraper.assert_balanced();
}

/// A consumer group member with its own data directory, running or stopped.
struct GroupMember {
    dir: crate::harness::TestDir,
    process: Option<Process>,
    scraper: Scraper,
    /// Its librdkafka options.
    options: &'static str,
}

impl GroupMember {
    fn new() -> GroupMember {
        GroupMember { dir: test_dir(), process: None, scraper: Scraper::start(), options: SHORT_SESSION }
    }

    fn start(&mut self, broker: &str, topic: &str, group: &str) {
        let pipeline = from_kafka(self.dir.path(), broker, topic, group);
        edit(&pipeline, SHORT_SESSION, self.options);
        self.process = Some(run_scraped(self.dir.path(), &pipeline, &self.scraper).start());
    }
}

#[test]
#[ignore = "needs kafka"]
fn members_join_and_leave_and_nothing_is_missing() {
    let (broker, topic, group) = (kafka::shared(), unique("mcpp-members"), unique("group"));
    kafka::create(&broker, &topic, 6);
    let producer = kafka::Writer::new(&broker, &topic);
    let mut members: Vec<GroupMember> = (0..3).map(|_| GroupMember::new()).collect();
    members[0].start(&broker, &topic, &group);
    let mut written = 0;
    let (mut kills, mut leaves) = (0, 0);
    for change in 0..20 {
        let member = &mut members[[1, 2, 0][change % 3]];
        match member.process.take() {
            None => member.start(&broker, &topic, &group),
            Some(life) => {
                // Members usually stop cleanly and are sometimes killed.
                leaves += 1;
                if leaves % 4 == 2 {
                    kills += 1;
                    drop(life.kill());
                } else {
                    drop(life.stop().assert_code(0));
                }
            }
        }
        for _ in 0..10 {
            producer.write("line", written..written + 5);
            written += 5;
            std::thread::sleep(Duration::from_millis(80));
        }
    }
    assert!(kills > 0);
    let all = wanted("line", 0..written);
    for member in members.iter_mut().filter(|member| member.process.is_none()) {
        member.start(&broker, &topic, &group);
    }
    wait_until("the last records", || {
        let found: BTreeSet<String> =
            members.iter().flat_map(|member| exported_now(member.dir.path())).collect();
        all.is_subset(&found)
    });
    let mut found = Vec::new();
    for mut member in members {
        member.process.take().unwrap().stop().assert_code(0);
        found.extend(exported(member.dir.path()));
        member.scraper.assert_balanced();
    }
    let set: BTreeSet<String> = found.iter().cloned().collect();
    assert_eq!(set, all);
    // At least once: only events in flight at a kill are repeated.
    println!("{} events, {} repeats after {kills} kills", all.len(), found.len() - all.len());
    assert!(found.len() - all.len() <= kills * 600, "{} repeats", found.len() - all.len());
}

#[test]
#[ignore = "needs kafka"]
fn revoked_partitions_are_not_read_twice() {
    assert_partitions_move_without_repeats(SHORT_SESSION);
}

#[test]
#[ignore = "needs kafka"]
fn members_share_partitions_with_the_consumer_group_protocol() {
    assert_partitions_move_without_repeats("group.protocol: consumer");
}

fn assert_partitions_move_without_repeats(options: &'static str) {
    let (broker, topic, group) = (kafka::shared(), unique("mcpp-back"), unique("group"));
    kafka::create(&broker, &topic, 4);
    let producer = kafka::Writer::new(&broker, &topic);
    producer.write("line", 0..200);
    let mut members: Vec<GroupMember> =
        (0..2).map(|_| GroupMember { options, ..GroupMember::new() }).collect();
    members[0].start(&broker, &topic, &group);
    wait_until("the first records", || exported_now(members[0].dir.path()).len() >= 200);
    members[1].start(&broker, &topic, &group);
    let mut written = 200;
    wait_until("both to read", || {
        producer.write("line", written..written + 20);
        written += 20;
        std::thread::sleep(Duration::from_millis(100));
        !exported_now(members[1].dir.path()).is_empty()
    });
    // It leaves cleanly, and the other member takes over.
    members[1].process.take().unwrap().stop().assert_code(0);
    producer.write("line", written..written + 100);
    written += 100;
    let all = wanted("line", 0..written);
    wait_until("the last records", || {
        members.iter().map(|member| exported_now(member.dir.path()).len()).sum::<usize>() >= all.len()
    });
    members[0].process.take().unwrap().stop().assert_code(0);
    let found: Vec<String> = members.iter().flat_map(|member| exported(member.dir.path())).collect();
    assert_exactly_once(&found, &all);
    members.into_iter().for_each(|member| member.scraper.assert_balanced());
}

/// A client that reads and writes a group's offsets without joining it.
fn group_client(broker: &str, group: &str) -> BaseConsumer {
    ClientConfig::new().set("bootstrap.servers", broker).set("group.id", group).create().unwrap()
}

/// The group's offset in partition 0.
fn group_offset(client: &BaseConsumer, topic: &str) -> Offset {
    let mut list = TopicPartitionList::new();
    list.add_partition(topic, 0);
    client.committed_offsets(list, crate::harness::WAIT_TIMEOUT).unwrap().elements()[0].offset()
}

#[test]
#[ignore = "needs kafka"]
fn a_group_offset_past_the_end_restarts_at_the_first_record() {
    let (broker, dir, topic, group) = (kafka::shared(), test_dir(), unique("mcpp-reset"), unique("group"));
    kafka::create(&broker, &topic, 1);
    write_file(dir.path(), "app.log", fresh("line", 0..5));
    mcpp(["run", &to_kafka(dir.path(), &broker, &topic, ""), "--once"]).output().assert_code(0);
    let (client, mut stale) = (group_client(&broker, &group), TopicPartitionList::new());
    stale.add_partition_offset(&topic, 0, Offset::Offset(1000)).unwrap();
    wait_until("the stale offset", || client.commit(&stale, CommitMode::Sync).is_ok());
    let pipeline = from_kafka(dir.path(), &broker, &topic, &group);
    run(dir.path(), &pipeline).args(["--once"]).output().assert_code(0);
    assert_exactly_once(&exported(dir.path()), &wanted("line", 0..5));
    assert_eq!(group_offset(&client, &topic), Offset::Offset(5));
}

#[test]
fn a_failed_commit_of_an_idle_partition_is_repeated() {
    let (cluster, dir, topic) = (MockCluster::new(1).unwrap(), test_dir(), "idle");
    cluster.create_topic(topic, 1, 1).unwrap();
    let brokers = cluster.bootstrap_servers();
    write_file(dir.path(), "app.log", lines("line", 0..5));
    mcpp(["run", &to_kafka(dir.path(), &brokers, topic, ""), "--once"]).output().assert_code(0);
    let error = RDKafkaRespErr::RD_KAFKA_RESP_ERR_INVALID_COMMIT_OFFSET_SIZE;
    cluster.request_errors(RDKafkaApiKey::OffsetCommit, &[error; 100]);
    let process = run(dir.path(), &from_kafka(dir.path(), &brokers, topic, "group")).start();
    wait_until("all records", || exported_now(dir.path()).len() == 5);
    // Long enough for the last acknowledgement and its commit.
    std::thread::sleep(Duration::from_secs(4));
    cluster.clear_request_errors(RDKafkaApiKey::OffsetCommit);
    process.stop().assert_code(0);
    assert_eq!(group_offset(&group_client(&brokers, "group"), topic), Offset::Offset(5));
}

/// Replaces a topic with one that has `records` lines.
fn recreate(broker: &str, topic: &str, name: &str, records: usize) {
    kafka::delete(broker, topic);
    kafka::create(broker, topic, 1);
    kafka::Writer::new(broker, topic).write(name, 0..records);
}

fn exported_ids(dir: &Path) -> BTreeSet<String> {
    export::read(&dir.join("out.ndjson")).iter().map(|event| event["id"].to_string()).collect()
}

fn edit(path: &str, from: &str, to: &str) {
    std::fs::write(path, std::fs::read_to_string(path).unwrap().replace(from, to)).unwrap();
}

#[test]
#[ignore = "needs kafka"]
fn a_topic_recreated_during_a_run_is_read_from_its_start_with_new_ids() {
    let (broker, dir, topic, group) = (kafka::shared(), test_dir(), unique("mcpp-again"), unique("group"));
    kafka::create(&broker, &topic, 1);
    kafka::Writer::new(&broker, &topic).write("a", 0..30);
    let process = run(dir.path(), &from_kafka(dir.path(), &broker, &topic, &group)).start();
    wait_until("the first topic", || exported_now(dir.path()).len() == 30);
    // A suspended member misses the deletion, so no rebalance follows.
    process.signal("STOP");
    recreate(&broker, &topic, "b", 20);
    process.signal("CONT");
    wait_until("the second topic", || exported_now(dir.path()).len() == 50);
    recreate(&broker, &topic, "c", 10);
    wait_until("the third topic", || exported_now(dir.path()).len() == 60);
    process.stop().assert_code(0);
    assert_eq!((exported(dir.path()).len(), exported_ids(dir.path()).len()), (60, 60));
    assert_eq!(group_offset(&group_client(&broker, &group), &topic), Offset::Offset(10));
}

#[test]
#[ignore = "needs kafka"]
fn a_topic_recreated_between_runs_has_new_ids_for_every_member() {
    let (broker, topic, group) = (kafka::shared(), unique("mcpp-between"), unique("group"));
    let (first, second) = (test_dir(), test_dir());
    let read = |dir: &Path, group: &str| {
        run(dir, &from_kafka(dir, &broker, &topic, group)).args(["--once"]).output().assert_code(0);
        exported_ids(dir)
    };
    kafka::create(&broker, &topic, 1);
    kafka::Writer::new(&broker, &topic).write("a", 0..10);
    let ids = read(first.path(), &unique("other"));
    assert_eq!(read(first.path(), &group), ids, "a record that is read again keeps its id");
    recreate(&broker, &topic, "b", 4);
    let mut ids = read(first.path(), &group);
    kafka::Writer::new(&broker, &topic).write("b", 4..12);
    ids.extend(read(second.path(), &group));
    assert_eq!(ids.len(), 22);
}

#[test]
#[ignore = "needs kafka"]
fn start_now_reads_a_later_topic_from_its_start() {
    let (broker, dir, topic, group) = (kafka::shared(), test_dir(), unique("mcpp-now"), unique("group"));
    let later = format!("{topic}-later");
    kafka::create(&broker, &topic, 1);
    kafka::Writer::new(&broker, &topic).write("old", 0..3);
    let pipeline = from_kafka(dir.path(), &broker, &format!("'^{topic}.*'"), &group);
    edit(&pipeline, "stages:", "start: now\nstages:");
    edit(&pipeline, "session.", "topic.metadata.refresh.interval.ms: 1000, session.");
    let (process, client) = (run(dir.path(), &pipeline).start(), group_client(&broker, &group));
    wait_until("the first commit", || group_offset(&client, &topic) == Offset::Offset(3));
    process.signal("STOP");
    kafka::create(&broker, &later, 1);
    kafka::Writer::new(&broker, &later).write("new", 0..5);
    process.signal("CONT");
    wait_until("the later topic", || group_offset(&client, &later) == Offset::Offset(5));
    process.stop().assert_code(0);
    assert_exactly_once(&exported(dir.path()), &wanted("new", 0..5));
}

#[test]
fn once_ends_when_the_brokers_send_nothing() {
    kafka::in_own_process(|| {
        let (cluster, dir, topic) = (MockCluster::new(1).unwrap(), test_dir(), "stalled");
        cluster.create_topic(topic, 1, 1).unwrap();
        let brokers = cluster.bootstrap_servers();
        kafka::Writer::new(&brokers, topic).write("line", 0..5);
        let pipeline = from_kafka(dir.path(), &brokers, topic, "group");
        edit(&pipeline, "session.", "socket.timeout.ms: 1500, session.");
        let fail = || run(dir.path(), &pipeline).args(["--once"]).output().assert_code(1);
        let error = RDKafkaRespErr::RD_KAFKA_RESP_ERR_NOT_LEADER_FOR_PARTITION;
        cluster.request_errors(RDKafkaApiKey::Fetch, &[error; 10_000]);
        fail().assert_stderr_contains("the remaining records did not arrive");
        cluster.broker_down(1).unwrap();
        fail().assert_stderr_contains("check `brokers`");
    });
}
