//! Kafka for tests: the shared broker, per-test brokers, and a plain client.

use std::collections::BTreeMap;
use std::io::{Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use rdkafka::admin::{AdminClient, AdminOptions, NewTopic, TopicReplication};
use rdkafka::client::DefaultClientContext;
use rdkafka::config::ClientConfig;
use rdkafka::consumer::{BaseConsumer, Consumer};
use rdkafka::message::{Headers, Message};
use rdkafka::producer::{BaseProducer, BaseRecord, Producer};
use rdkafka::{Offset, TopicPartitionList};

use crate::harness::{WAIT_TIMEOUT, export, services, wait_until};

/// Address of the broker started by `tests/services/up`.
pub fn shared() -> String {
    services::address("MCPP_TEST_KAFKA")
}

/// The directory with the shared broker's certificates and the addresses of its listeners; see `tests/services/kafka`.
pub fn secure_dir() -> String {
    services::address("MCPP_TEST_KAFKA_SECURE")
}

/// Address of the shared broker's listener `SSL`, `SASL_PLAINTEXT` or `SASL_SSL`.
pub fn listener(protocol: &str) -> String {
    let address = std::fs::read_to_string(format!("{}/{protocol}", secure_dir()));
    address.expect("the broker has listeners with TLS and SASL: run tests/services/up").trim().to_owned()
}

fn script() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/services/kafka")
}

/// A record read by a plain consumer.
pub struct ConsumedRecord {
    /// Its headers.
    pub headers: BTreeMap<String, String>,
    /// Its value.
    pub value: Vec<u8>,
}

impl ConsumedRecord {
    /// Its value as JSON.
    pub fn json(&self) -> serde_json::Value {
        serde_json::from_slice(&self.value).unwrap()
    }

    /// The value of a header; panics if it is missing.
    pub fn header(&self, name: &str) -> &str {
        &self.headers[name]
    }
}

/// The output of Kafka's console consumer for a topic's first records.
pub fn console(broker: &str, topic: &str, records: usize) -> String {
    let mut command = Command::new(script());
    command.args(["tool", "org.apache.kafka.tools.consumer.ConsoleConsumer", "--bootstrap-server", broker]);
    command.args(["--topic", topic, "--from-beginning", "--timeout-ms", "30000", "--max-messages"]);
    command.arg(records.to_string());
    for property in ["print.timestamp=true", "print.headers=true", "print.key=true"] {
        command.args(["--property", property]);
    }
    let output = command.stdin(Stdio::null()).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).unwrap()
}

/// Creates a topic.
pub fn create(broker: &str, topic: &str, partitions: i32) {
    let admin: AdminClient<DefaultClientContext> =
        ClientConfig::new().set("bootstrap.servers", broker).create().unwrap();
    let topic = NewTopic::new(topic, partitions, TopicReplication::Fixed(1));
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let results = runtime.block_on(admin.create_topics([&topic], &AdminOptions::new())).unwrap();
    results.into_iter().for_each(|one| drop(one.unwrap()));
}

/// Deletes a topic.
pub fn delete(broker: &str, topic: &str) {
    let admin: AdminClient<DefaultClientContext> =
        ClientConfig::new().set("bootstrap.servers", broker).create().unwrap();
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    runtime.block_on(admin.delete_topics(&[topic], &AdminOptions::new())).unwrap().remove(0).unwrap();
}

/// Reads a topic from the start until `records` records have arrived, then briefly waits for extra ones.
pub fn read(broker: &str, topic: &str, records: usize) -> Vec<ConsumedRecord> {
    collect(broker, topic, |found| found.len() >= records)
}

/// Reads a topic from the start until `enough` accepts the messages, then briefly waits for extra ones.
pub fn read_until(
    broker: &str,
    topic: &str,
    mut enough: impl FnMut(&std::collections::HashSet<String>) -> bool,
) -> Vec<ConsumedRecord> {
    let mut seen = std::collections::HashSet::new();
    let mut checked = 0;
    collect(broker, topic, |found| {
        for record in &found[checked..] {
            seen.insert(export::message(&record.json()).to_owned());
        }
        checked = found.len();
        enough(&seen)
    })
}

fn collect(
    broker: &str,
    topic: &str,
    mut enough: impl FnMut(&[ConsumedRecord]) -> bool,
) -> Vec<ConsumedRecord> {
    let consumer: BaseConsumer = ClientConfig::new()
        .set("bootstrap.servers", broker)
        .set("group.id", "a-plain-reader")
        .set("enable.auto.commit", "false")
        .set("topic.metadata.refresh.interval.ms", "500")
        .create()
        .unwrap();
    let since = Instant::now();
    let partitions = loop {
        let found = consumer.fetch_metadata(Some(topic), Duration::from_secs(5));
        match found.ok().and_then(|found| found.topics().first().map(|t| t.partitions().len())) {
            Some(partitions) if partitions > 0 => break partitions,
            _ => assert!(since.elapsed() < WAIT_TIMEOUT, "there is no topic {topic}"),
        }
        std::thread::sleep(Duration::from_millis(100));
    };
    let mut all = TopicPartitionList::new();
    for partition in 0..partitions {
        all.add_partition_offset(topic, partition as i32, Offset::Beginning).unwrap();
    }
    consumer.assign(&all).unwrap();
    let mut found = Vec::new();
    let mut last: Option<Instant> = None;
    loop {
        // A broker may be down.
        if let Some(Ok(message)) = consumer.poll(Duration::from_millis(100)) {
            let headers = message.headers().into_iter().flat_map(|headers| headers.iter());
            let text = |bytes: Option<&[u8]>| String::from_utf8(bytes.unwrap_or_default().to_vec()).unwrap();
            found.push(ConsumedRecord {
                headers: headers.map(|header| (header.key.to_owned(), text(header.value))).collect(),
                value: message.payload().unwrap_or_default().to_vec(),
            });
            continue;
        }
        match last {
            None if enough(&found) => last = Some(Instant::now()),
            // Unexpected extra records have had time to arrive.
            Some(at) if at.elapsed() > Duration::from_millis(700) => return found,
            _ => {
                assert!(since.elapsed() < WAIT_TIMEOUT, "timed out after {} records of {topic}", found.len())
            }
        }
    }
}

/// Writes lines to all partitions of a topic.
pub struct Writer {
    producer: BaseProducer,
    topic: String,
}

impl Writer {
    /// A plain producer.
    pub fn new(broker: &str, topic: &str) -> Writer {
        let producer = ClientConfig::new()
            .set("bootstrap.servers", broker)
            .set("enable.idempotence", "true")
            .create()
            .unwrap();
        Writer { producer, topic: topic.to_owned() }
    }

    /// Writes `INFO NAME-N` for each number, and waits until they are stored.
    pub fn write(&self, name: &str, numbers: std::ops::Range<usize>) {
        for n in numbers {
            let (key, line) = (n.to_string(), format!("INFO {name}-{n}"));
            self.producer
                .send(BaseRecord::to(&self.topic).key(&key).payload(&line))
                .map_err(|(e, _)| e)
                .unwrap();
        }
        self.producer.flush(Duration::from_secs(30)).unwrap();
    }
}

/// Runs the body of a test that takes a mock broker down, in a process of its own. librdkafka aborts if it cannot bind
/// the broker's port again, as when a child that another test is starting has inherited the socket.
pub fn in_own_process(body: impl FnOnce()) {
    const MARKER: &str = "IS_ONLY_TEST";
    if std::env::var_os(MARKER).is_some() {
        return body();
    }

    let thread = std::thread::current();
    let mut command = Command::new(std::env::current_exe().unwrap());
    let output = command.args(["--exact", thread.name().unwrap()]).env(MARKER, "1").output().unwrap();
    let text = String::from_utf8_lossy(&output.stdout) + String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success() && text.contains(" 1 passed"), "{text}");
}

/// A broker private to one test; killed on drop.
pub struct Broker {
    child: Child,
    home: PathBuf,
    port: u16,
    /// The port that clients connect to.
    advertised_port: u16,
}

impl Broker {
    /// Starts a broker with its data in `home` and waits until it is ready.
    pub fn start(home: &Path) -> Broker {
        let port = free_port();
        Broker::start_on(home, port, port)
    }

    /// Starts a broker with a proxy in front that can drop responses.
    pub fn start_with_proxy(home: &Path) -> (Broker, LossyProxy) {
        let port = free_port();
        let proxy = LossyProxy::start(port);
        (Broker::start_on(home, port, proxy.port), proxy)
    }

    fn start_on(home: &Path, port: u16, advertised_port: u16) -> Broker {
        let broker = Broker {
            child: spawn(home, port, advertised_port),
            home: home.to_owned(),
            port,
            advertised_port,
        };
        broker.wait();
        broker
    }

    /// The advertised address.
    pub fn address(&self) -> String {
        format!("127.0.0.1:{}", self.advertised_port)
    }

    /// `kill -9`.
    pub fn kill(&mut self) {
        self.child.kill().unwrap();
        self.child.wait().unwrap();
    }

    /// Restarts the broker with its existing data.
    pub fn restart(&mut self) {
        self.child = spawn(&self.home, self.port, self.advertised_port);
        self.wait();
    }

    fn wait(&self) {
        wait_until("the broker", || {
            let consumer: BaseConsumer =
                ClientConfig::new().set("bootstrap.servers", self.address()).create().unwrap();
            consumer.fetch_metadata(None, Duration::from_secs(1)).is_ok()
        });
    }
}

impl Drop for Broker {
    fn drop(&mut self) {
        drop(self.child.kill());
        drop(self.child.wait());
    }
}

fn free_port() -> u16 {
    TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap().port()
}

fn spawn(home: &Path, port: u16, advertised_port: u16) -> Child {
    let log = std::fs::File::options().create(true).append(true).open(home.join("said")).unwrap();
    let mut command = Command::new(script());
    command
        .arg("run")
        .arg(home)
        .args([port, advertised_port].map(|port| port.to_string()))
        .stdin(Stdio::null());
    command.stdout(log.try_clone().unwrap()).stderr(log).spawn().unwrap()
}

/// A TCP proxy to a broker that always forwards requests but can drop responses.
pub struct LossyProxy {
    port: u16,
    connections: Arc<AtomicUsize>,
    /// Responses are dropped on connections numbered below this.
    drop_below: Arc<AtomicUsize>,
}

impl LossyProxy {
    fn start(broker: u16) -> LossyProxy {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let proxy = LossyProxy {
            port: listener.local_addr().unwrap().port(),
            connections: Arc::default(),
            drop_below: Arc::default(),
        };
        let (connections, drop_below) = (proxy.connections.clone(), proxy.drop_below.clone());
        std::thread::spawn(move || {
            for client in listener.incoming().map_while(Result::ok) {
                // Close the connection if the broker is down.
                let Ok(server) = TcpStream::connect(("127.0.0.1", broker)) else { continue };
                let (number, drop_below) = (connections.fetch_add(1, Ordering::SeqCst), drop_below.clone());
                let (from_client, to_server) = (client.try_clone().unwrap(), server.try_clone().unwrap());
                std::thread::spawn(move || forward(from_client, to_server, || false));
                std::thread::spawn(move || {
                    forward(server, client, || number < drop_below.load(Ordering::SeqCst))
                });
            }
        });
        proxy
    }

    /// Drops all further responses on existing connections. New connections work normally.
    pub fn drop_responses(&self) {
        self.drop_below.store(self.connections.load(Ordering::SeqCst), Ordering::SeqCst);
    }
}

/// Forwards bytes until either end closes.
fn forward(mut from: TcpStream, mut to: TcpStream, is_lost: impl Fn() -> bool) {
    let mut piece = vec![0; 64 << 10];
    while let Ok(count @ 1..) = from.read(&mut piece) {
        if !is_lost() && to.write_all(&piece[..count]).is_err() {
            break;
        }
    }
    let _ = (from.shutdown(Shutdown::Both), to.shutdown(Shutdown::Both));
}
