//! Tests every network sink against the same faults. Rejected events must become dead letters, throttled or unanswered
//! ones must be retried, and no others are affected.
//!
//! To add a sink, add an entry to [`KINDS`] with a mock server that expresses each [`MockResponse`] in its protocol. An
//! HTTP sink only needs its settings, a request parser, and a function that encodes per-event results.
#![allow(clippy::unwrap_used, reason = "a panic fails the test")]

mod harness;
#[cfg(feature = "kafka")]
#[allow(dead_code, reason = "other tests use the rest")]
#[path = "harness/kafka.rs"]
mod kafka;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use harness::otlp::{self, Grpc};
use harness::web::{Heard, Say, Web};
use harness::{export, folder, mcpp, put};
use serde_json::{Value, json};

/// The server's result for one event.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fate {
    Stored,
    Refused,
    Busy,
}

/// A protocol-independent response to a request.
#[derive(Clone, Debug)]
enum Word {
    /// One result per event.
    Fates(Vec<Fate>),
    /// A success response that is cut short.
    Cut,
    /// Retry after one second.
    Slowly,
    /// No response.
    Silence,
    /// A server error.
    Trouble,
    /// The connection is closed without a response.
    Gone,
    /// An authentication failure.
    Denied,
    /// The request is too large.
    TooLarge,
}

/// Returns the response to the N-th request that contains events.
type Plan = fn(usize, &[String]) -> Word;

/// Arrival time and messages of each request that contains events.
type Requests = Vec<(Instant, Vec<String>)>;

/// A running server.
struct Server {
    /// Configuration of a sink that sends to this server.
    sink: String,
    requests: Box<dyn Fn() -> Requests>,
}

/// A kind of sink.
#[derive(Clone, Copy)]
struct Kind {
    name: &'static str,
    /// Starts a server that follows a plan; `None` if the protocol cannot express its responses.
    start: fn(Plan) -> Option<Server>,
    /// Whether the server returns a result per event instead of rejecting the whole request.
    judges_each: bool,
    /// Status code of a rejection, if any.
    refusal: Option<u16>,
    /// Whether the client library retries internally without reporting it.
    is_quiet: bool,
}

/// The test messages, one second apart.
const MESSAGES: [&str; 5] = ["one", "two bad", "three", "four bad", "five"];

const HTTP: Kind = Kind {
    name: "http",
    start: |plan| web(plan, http, http_read, http_say),
    judges_each: false,
    refusal: Some(400),
    is_quiet: false,
};

#[rustfmt::skip]
const KINDS: &[Kind] = &[
    HTTP,
    Kind { name: "elasticsearch", start: |plan| web(plan, bulk, bulk_read, bulk_say), judges_each: true, ..HTTP },
    Kind { name: "loki", start: |plan| web(plan, loki, loki_read, loki_say), judges_each: true, ..HTTP },
    Kind { name: "otlp", start: |plan| web(plan, otlp, otlp_read, http_say), ..HTTP },
    Kind { name: "otlp json", start: |plan| web(plan, otlp_json, otlp_read, http_say), ..HTTP },
    Kind { name: "otlp grpc", start: grpc, refusal: Some(3), ..HTTP },
    #[cfg(feature = "kafka")]
    Kind { name: "kafka", start: brokers, judges_each: true, refusal: None, is_quiet: true },
];

/// Starts an HTTP server. The callbacks build the sink configuration from the URL, extract the messages of a request
/// (`None` if it has no events), and encode the results.
fn web(
    plan: Plan,
    sink: fn(&str) -> String,
    read: fn(&Heard) -> Option<Vec<String>>,
    say: fn(&[String], &[Fate]) -> Say,
) -> Option<Server> {
    let count = AtomicUsize::new(0);
    let web = Web::start(move |heard| {
        let Some(messages) = read(heard) else { return Say::status(200) };
        match plan(count.fetch_add(1, Ordering::SeqCst) + 1, &messages) {
            Word::Fates(fates) => say(&messages, &fates),
            Word::Cut => say(&messages, &vec![Fate::Stored; messages.len()]).cut(),
            Word::Slowly => Say::Answer(429, vec![("Retry-After", "1".to_owned())], b"slowly".to_vec()),
            Word::Silence => Say::Silence,
            Word::Trouble => Say::Answer(500, vec![], b"oh dear".to_vec()),
            Word::Gone => Say::Cut(Vec::new()),
            Word::Denied => Say::Answer(401, vec![], b"who are you".to_vec()),
            Word::TooLarge => Say::status(413),
        }
    });
    let sink = sink(&web.url());
    let requests = move || web.heard().iter().filter_map(|heard| Some((heard.at, read(heard)?))).collect();
    Some(Server { sink, requests: Box::new(requests) })
}

/// Starts a gRPC server.
fn grpc(plan: Plan) -> Option<Server> {
    let read = |call: &otlp::Call| -> Vec<String> {
        call.records.iter().map(|record| record.message().to_owned()).collect()
    };
    let status = |code, message| otlp::Say::Status(code, message, vec![]);
    let grpc = Grpc::start(None, move |number, call| match plan(number, &read(call)) {
        Word::Fates(fates) if fates.contains(&Fate::Refused) => status(3, "bad event"),
        Word::Fates(fates) if fates.contains(&Fate::Busy) => status(14, "busy"),
        Word::Fates(_) => otlp::Say::ok(),
        Word::Cut => otlp::Say::Cut,
        Word::Slowly => otlp::slowly(),
        Word::Silence => otlp::Say::Silence,
        Word::Trouble => status(14, "oh dear"),
        Word::Gone => otlp::Say::Http(502),
        Word::Denied => status(16, "who are you"),
        Word::TooLarge => status(8, "grpc: received message larger than max (5 vs. 1)"),
    });
    let sink = format!("otlp: {{ url: '{}', protocol: grpc }}", grpc.url());
    let requests = move || grpc.calls().iter().map(|call| (call.at, read(call))).collect();
    Some(Server { sink, requests: Box::new(requests) })
}

/// Starts mock brokers with responses scripted in advance. Each request has one event; the stored messages serve as the
/// request log.
#[cfg(feature = "kafka")]
fn brokers(plan: Plan) -> Option<Server> {
    use rdkafka::types::{RDKafkaApiKey, RDKafkaRespErr as Error};
    let verdict = |fate| match fate {
        Fate::Stored => Error::RD_KAFKA_RESP_ERR_NO_ERROR,
        Fate::Refused => Error::RD_KAFKA_RESP_ERR_INVALID_RECORD,
        Fate::Busy => Error::RD_KAFKA_RESP_ERR_NOT_ENOUGH_REPLICAS,
    };
    let errors: Vec<Error> = match plan(1, &MESSAGES.map(str::to_owned)) {
        Word::Fates(fates) => fates.into_iter().map(verdict).collect(),
        Word::Trouble => vec![Error::RD_KAFKA_RESP_ERR_REQUEST_TIMED_OUT],
        Word::Gone => vec![Error::RD_KAFKA_RESP_ERR__TRANSPORT],
        Word::Denied => vec![Error::RD_KAFKA_RESP_ERR_TOPIC_AUTHORIZATION_FAILED],
        Word::Cut | Word::Slowly | Word::Silence | Word::TooLarge => return None,
    };
    let cluster = rdkafka::mocking::MockCluster::new(1).unwrap();
    cluster.create_topic("all", 1, 1).unwrap();
    cluster.request_errors(RDKafkaApiKey::Produce, &errors);
    let address = cluster.bootstrap_servers();
    let alone = "librdkafka: { batch.num.messages: 1, max.in.flight: 1 }";
    let sink = format!("kafka: {{ brokers: ['{address}'], topic: all, {alone} }}");
    let requests = move || {
        let _lives = &cluster;
        let stored = kafka::read(&address, "all", 1);
        let message = |record: &kafka::Stored| export::message(&record.json()).to_owned();
        stored.iter().map(|record| (Instant::now(), vec![message(record)])).collect()
    };
    Some(Server { sink, requests: Box::new(requests) })
}

fn http(url: &str) -> String {
    format!("http: {{ url: '{url}/in' }}")
}

fn http_read(heard: &Heard) -> Option<Vec<String>> {
    Some(heard.lines().iter().map(|event| export::message(event).to_owned()).collect())
}

fn http_say(_: &[String], fates: &[Fate]) -> Say {
    let worst = |fate: Fate| fates.contains(&fate);
    match (worst(Fate::Refused), worst(Fate::Busy)) {
        (true, _) => Say::Answer(400, vec![], b"bad event".to_vec()),
        (_, true) => Say::status(503),
        _ => Say::Answer(200, vec![], b"thank you very much".to_vec()),
    }
}

fn bulk(url: &str) -> String {
    format!("elasticsearch: {{ endpoints: ['{url}'], index: all }}")
}

fn bulk_read(heard: &Heard) -> Option<Vec<String>> {
    if !heard.path.starts_with("/_bulk") {
        return None;
    }
    let lines = heard.lines();
    Some(lines.iter().skip(1).step_by(2).map(|event| export::message(event).to_owned()).collect())
}

fn bulk_say(_: &[String], fates: &[Fate]) -> Say {
    let item = |fate: &Fate| match fate {
        Fate::Stored => json!({ "create": { "status": 201 } }),
        Fate::Refused => {
            json!({ "create": { "status": 400, "error": { "type": "mapping", "reason": "bad event" } } })
        }
        Fate::Busy => json!({ "create": { "status": 429, "error": { "type": "queue", "reason": "full" } } }),
    };
    let items: Vec<Value> = fates.iter().map(item).collect();
    Say::json(200, &json!({ "errors": fates.iter().any(|fate| *fate != Fate::Stored), "items": items }))
}

fn loki(url: &str) -> String {
    format!("loki: {{ url: '{url}' }}")
}

fn loki_read(heard: &Heard) -> Option<Vec<String>> {
    let streams = harness::loki::streams(heard);
    Some(streams.iter().flat_map(|stream| &stream.entries).map(|entry| entry.line.clone()).collect())
}

/// Loki's response, which identifies the ignored events of a stream by timestamp.
fn loki_say(messages: &[String], fates: &[Fate]) -> Say {
    let mut ignored = 0;
    let mut text = String::new();
    for (message, fate) in messages.iter().zip(fates).filter(|(_, fate)| **fate != Fate::Stored) {
        let second = MESSAGES.iter().position(|known| known == message).unwrap();
        let reason = if *fate == Fate::Busy { "Per stream rate limit exceeded" } else { "bad event" };
        text += &format!(
            "entry with timestamp 2026-01-27 16:47:3{second} +0000 UTC ignored, reason: '{reason}',\n"
        );
        ignored += 1;
    }
    let status = match (ignored, fates.contains(&Fate::Busy)) {
        // Loki's 204 has no body to truncate, but a gateway in front of it may return 200.
        (0, _) => return Say::Answer(200, vec![], b"thank you".to_vec()),
        (_, false) => 400,
        (_, true) => 429,
    };
    text += &format!(
        "user 'fake', total ignored: {ignored} out of {} for stream: {{level=\"INFO\"}}",
        fates.len()
    );
    Say::Answer(status, vec![], text.into_bytes())
}

fn otlp(url: &str) -> String {
    format!("otlp: {{ url: '{url}' }}")
}

fn otlp_json(url: &str) -> String {
    format!("otlp: {{ url: '{url}', protocol: http/json }}")
}

fn otlp_read(heard: &Heard) -> Option<Vec<String>> {
    Some(harness::otlp::of_http(heard).iter().map(|record| record.message().to_owned()).collect())
}

/// Builds a response with one result per message.
fn fates(messages: &[String], fate: impl Fn(&str) -> Fate) -> Word {
    Word::Fates(messages.iter().map(|message| fate(message)).collect())
}

fn good(messages: &[String]) -> Word {
    fates(messages, |_| Fate::Stored)
}

/// Result of one run.
struct Came {
    /// How often each message was sent, regardless of the result.
    sent: BTreeMap<String, usize>,
    /// The dead letters.
    dead: Vec<Value>,
    requests: Requests,
    stderr: String,
}

impl Came {
    /// Whether a message was in the first request. On a busy machine the last line may be sent later.
    fn was_first(&self, message: &str) -> bool {
        self.requests[0].1.iter().any(|first| first == message)
    }

    /// The time between the first request and the next.
    fn pause(&self) -> Duration {
        self.requests[1].0 - self.requests[0].0
    }
}

/// Runs five events through a sink whose server follows `plan`; `None` if the server does not support it.
fn run(kind: Kind, plan: Plan) -> Option<Came> {
    let server = (kind.start)(plan)?;
    let dir = folder();
    let text: String = MESSAGES
        .iter()
        .enumerate()
        .map(|(n, message)| format!("2026-01-27T16:47:3{n}Z INFO {message}\n"))
        .collect();
    let input = put(dir.path(), "in.log", text);
    let pipeline = format!(
        "sources: {{ in: {{ file: {{ paths: ['{input}'] }} }} }}\nstages: [ {{ parse: auto }} ]\n\
         sinks:\n  out:\n    {}\n    delivery: {{ timeout: 700ms, retry_most: 200ms, in_flight: 1, linger: 200ms }}\n",
        server.sink
    );
    let pipeline = put(dir.path(), "pipeline.yaml", pipeline);
    let command = mcpp(["run", "--once", &pipeline, "--data-dir"]).args([dir.path().join("data")]);
    let done = command.done().exits(0);
    let requests = (server.requests)();
    let mut sent = BTreeMap::new();
    for message in requests.iter().flat_map(|(_, messages)| messages) {
        *sent.entry(message.clone()).or_insert(0) += 1;
    }
    let dead = harness::letters(&dir.path().join("data"), "out");
    let of_dead = dead.iter().map(|letter| export::message(&letter["event"]));
    let all: BTreeSet<&str> = sent.keys().map(String::as_str).chain(of_dead).collect();
    assert_eq!(all.len(), 5, "{}: {all:?}", kind.name);
    Some(Came { sent, dead, requests, stderr: done.stderr })
}

/// Asserts that after the first request fails as a whole, its events are resent exactly once.
fn all_again(name: &str, kind: Kind, plan: Plan) -> Option<Came> {
    let came = run(kind, plan)?;
    assert_eq!(came.dead, Vec::<Value>::new(), "{name}, {}", kind.name);
    for (message, times) in &came.sent {
        let again = !kind.is_quiet && came.was_first(message);
        assert_eq!(*times, 1 + usize::from(again), "{name}, {}: {:?}", kind.name, came.requests);
    }
    let told = came.stderr.contains("out fails") && came.stderr.contains("0 lost");
    assert!(told || kind.is_quiet, "{name}: {}", came.stderr);
    Some(came)
}

#[test]
fn only_rejected_events_become_dead_letters() {
    for kind in KINDS {
        let came = run(*kind, |_, messages| {
            fates(messages, |message| if message.contains("bad") { Fate::Refused } else { Fate::Stored })
        })
        .unwrap();
        let mut dead: Vec<&str> = came.dead.iter().map(|letter| export::message(&letter["event"])).collect();
        dead.sort_unstable();
        assert_eq!(dead, ["four bad", "two bad"], "{}", kind.name);
        for letter in &came.dead {
            assert_eq!(
                (letter.get("status"), &letter["sink"]),
                (kind.refusal.map(Value::from).as_ref(), &json!("out"))
            );
            let reason = letter["reason"].as_str().unwrap();
            assert!(reason.contains("bad event") || reason.contains("InvalidRecord"), "{letter}");
        }
        if kind.judges_each {
            assert!(came.sent.values().all(|times| *times == 1), "{}: {:?}", kind.name, came.sent);
        }
    }
}

#[test]
fn only_throttled_events_are_retried() {
    for kind in KINDS.iter().filter(|kind| kind.judges_each) {
        let came = run(*kind, |number, messages| {
            let busy = |message: &str| number == 1 && message.contains("bad");
            fates(messages, |message| if busy(message) { Fate::Busy } else { Fate::Stored })
        })
        .unwrap();
        assert_eq!(came.dead, Vec::<Value>::new());
        for (message, times) in &came.sent {
            let again = !kind.is_quiet && message.contains("bad") && came.was_first(message);
            assert_eq!(*times, 1 + usize::from(again), "{}: {message}", kind.name);
        }
        assert!(kind.is_quiet || came.was_first("two bad"));
    }
}

#[test]
fn truncated_response_is_retried() {
    for kind in KINDS {
        all_again("cut", *kind, |number, messages| if number == 1 { Word::Cut } else { good(messages) });
    }
}

#[test]
fn requested_retry_delay_is_respected() {
    for kind in KINDS {
        let came = all_again(
            "slowly",
            *kind,
            |number, messages| if number == 1 { Word::Slowly } else { good(messages) },
        );
        assert!(came.is_none_or(|came| came.pause() >= Duration::from_millis(990)), "{}", kind.name);
    }
}

#[test]
fn missing_response_times_out_as_configured() {
    for kind in KINDS {
        let came = all_again(
            "silence",
            *kind,
            |number, messages| if number == 1 { Word::Silence } else { good(messages) },
        );
        assert!(came.is_none_or(|came| came.pause() >= Duration::from_millis(690)), "{}", kind.name);
    }
}

#[test]
fn server_error_retries_the_same_events() {
    for kind in KINDS {
        all_again(
            "trouble",
            *kind,
            |number, messages| if number == 1 { Word::Trouble } else { good(messages) },
        )
        .unwrap();
        all_again(
            "connection",
            *kind,
            |number, messages| if number == 1 { Word::Gone } else { good(messages) },
        )
        .unwrap();
    }
}

#[test]
fn denied_sink_backs_off_and_logs_the_error() {
    for kind in KINDS {
        let came = all_again(
            "denied",
            *kind,
            |number, messages| if number == 1 { Word::Denied } else { good(messages) },
        )
        .unwrap();
        let told = ["401 Unauthorized: who are you", "UNAUTHENTICATED: who are you", "authorization failed"];
        assert!(told.iter().any(|told| came.stderr.contains(told)), "{}: {}", kind.name, came.stderr);
    }
}

#[test]
fn oversized_request_is_split() {
    for kind in KINDS {
        let plan: Plan = |_, messages| if messages.len() == 1 { good(messages) } else { Word::TooLarge };
        let Some(came) = run(*kind, plan) else { continue };
        assert_eq!(came.dead, Vec::<Value>::new(), "{}", kind.name);
        let mut alone: Vec<&String> =
            came.requests.iter().filter(|(_, messages)| messages.len() == 1).flat_map(|(_, m)| m).collect();
        alone.sort_unstable();
        assert_eq!(alone, ["five", "four bad", "one", "three", "two bad"], "{}", kind.name);
        assert!(came.requests[0].1.len() > 1, "{}: nothing was too large", kind.name);
    }
}
