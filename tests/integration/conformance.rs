//! Tests every network sink against the same faults. Rejected events must become dead letters, throttled or unanswered
//! ones must be retried, and no others are affected.
//!
//! Every network sink needs an entry in [`KINDS`], with a mock server that expresses each [`MockResponse`] in its protocol.
//! An HTTP sink only needs its settings, a request parser, and a function that encodes per-event results.

#[cfg(feature = "kafka")]
use crate::harness::kafka;

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, Read, Write as _};
use std::net::{TcpListener, TcpStream};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use crate::harness::mock_server::{HttpReply, MockServer, RecordedRequest};
use crate::harness::otlp::{self, GrpcServer};
use crate::harness::{export, mcpp, test_dir, write_file};
use serde_json::{Value, json};

/// The server's result for one event.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum EventResult {
    Stored,
    Refused,
    Busy,
}

/// A protocol-independent response to a request.
#[derive(Clone, Debug)]
enum MockResponse {
    /// One result per event.
    PerEvent(Vec<EventResult>),
    /// A success response that is cut short.
    Truncated,
    /// Retry after one second.
    Throttled,
    /// No response.
    Silence,
    /// A server error.
    ServerError,
    /// The connection is closed without a response.
    Disconnect,
    /// An authentication failure.
    Denied,
    /// The request is too large.
    TooLarge,
}

/// Returns the response to the N-th request that contains events.
type Plan = fn(usize, &[String]) -> MockResponse;

/// Arrival time and messages of each request that contains events.
type Requests = Vec<(Instant, Vec<String>)>;

/// A running server.
struct Server {
    /// Configuration of a sink that sends to this server.
    sink: String,
    requests: Box<dyn Fn() -> Requests>,
    /// The server, if it speaks plain HTTP.
    web: Option<Arc<MockServer>>,
}

/// A kind of sink.
#[derive(Clone, Copy)]
struct Kind {
    /// The kind's name in a pipeline file, and after a space the variant.
    name: &'static str,
    /// Starts a server that follows a plan; `None` if the protocol cannot express its responses.
    start: fn(Plan) -> Option<Server>,
    /// Whether the server returns a result per event instead of rejecting the whole request.
    has_per_event_results: bool,
    /// Whether the protocol can refuse an event or a client.
    can_refuse: bool,
    /// Status code of a rejection, if any.
    rejection_status: Option<u16>,
    /// Whether the client library retries internally without reporting it.
    retries_internally: bool,
}

/// The test messages, one second apart.
const MESSAGES: [&str; 5] = ["one", "two bad", "three", "four bad", "five"];

const HTTP: Kind = Kind {
    name: "http",
    start: |plan| web(plan, http, http_messages, http_response),
    has_per_event_results: false,
    can_refuse: true,
    rejection_status: Some(400),
    retries_internally: false,
};

#[rustfmt::skip]
const KINDS: &[Kind] = &[
    HTTP,
    Kind { name: "elasticsearch", start: |plan| web(plan, bulk, bulk_messages, bulk_response), has_per_event_results: true, ..HTTP },
    Kind { name: "loki", start: |plan| web(plan, loki, loki_messages, loki_response), has_per_event_results: true, ..HTTP },
    Kind { name: "otlp", start: |plan| web(plan, otlp, otlp_messages, http_response), ..HTTP },
    Kind { name: "otlp json", start: |plan| web(plan, otlp_json, otlp_messages, http_response), ..HTTP },
    Kind { name: "otlp grpc", start: grpc, rejection_status: Some(3), ..HTTP },
    #[cfg(feature = "kafka")]
    Kind { name: "kafka", start: brokers, has_per_event_results: true, rejection_status: None, retries_internally: true, ..HTTP },
    Kind { name: "logstash", start: beats, can_refuse: false, ..HTTP },
    Kind { name: "s3", start: |plan| web(plan, s3, http_messages, s3_response), ..HTTP },
];

/// The kinds that send no events over a network.
const OTHER_KINDS: [&str; 6] =
    ["blackhole", "console", "file", "prometheus", "prometheus_remote_write", "summary"];

/// The entries for all of mcpp's network sinks.
fn kinds() -> impl Iterator<Item = &'static Kind> {
    let names =
        mcpp::pipeline::sinks::KINDS.iter().map(|kind| kind.name).filter(|name| !OTHER_KINDS.contains(name));
    names.flat_map(|name| {
        let entries = Vec::from_iter(KINDS.iter().filter(|kind| kind.name.split(' ').next() == Some(name)));
        assert!(!entries.is_empty(), "the sink `{name}` needs an entry in KINDS");
        entries
    })
}

/// Starts an HTTP server. The callbacks build the sink configuration from the URL, extract the messages of a request
/// (`None` if it has no events), and encode the results.
fn web(
    plan: Plan,
    sink: fn(&str) -> String,
    read: fn(&RecordedRequest) -> Option<Vec<String>>,
    say: fn(&[String], &[EventResult]) -> HttpReply,
) -> Option<Server> {
    let count = AtomicUsize::new(0);
    let web = MockServer::start(move |received| {
        let Some(messages) = read(received) else { return HttpReply::status(200) };
        match plan(count.fetch_add(1, Ordering::SeqCst) + 1, &messages) {
            MockResponse::PerEvent(fates) => say(&messages, &fates),
            MockResponse::Truncated => say(&messages, &vec![EventResult::Stored; messages.len()]).truncated(),
            MockResponse::Throttled => {
                HttpReply::Full(429, vec![("Retry-After", "1".to_owned())], b"slowly".to_vec())
            }
            MockResponse::Silence => HttpReply::Hang,
            MockResponse::ServerError => HttpReply::Full(500, vec![], b"oh dear".to_vec()),
            MockResponse::Disconnect => HttpReply::Raw(Vec::new()),
            MockResponse::Denied => HttpReply::Full(401, vec![], b"who are you".to_vec()),
            MockResponse::TooLarge => HttpReply::status(413),
        }
    });
    let (sink, web) = (sink(&web.url()), Arc::new(web));
    let own = web.clone();
    let requests =
        move || own.requests().iter().filter_map(|received| Some((received.at, read(received)?))).collect();
    Some(Server { sink, requests: Box::new(requests), web: Some(web) })
}

/// Starts a gRPC server.
fn grpc(plan: Plan) -> Option<Server> {
    let read = |call: &otlp::Call| -> Vec<String> {
        call.records.iter().map(|record| record.message().to_owned()).collect()
    };
    let status = |code, message| otlp::GrpcResponse::Status(code, message, vec![]);
    let grpc = GrpcServer::start(None, move |number, call| match plan(number, &read(call)) {
        MockResponse::PerEvent(fates) if fates.contains(&EventResult::Refused) => status(3, "bad event"),
        MockResponse::PerEvent(fates) if fates.contains(&EventResult::Busy) => status(14, "busy"),
        MockResponse::PerEvent(_) => otlp::GrpcResponse::ok(),
        MockResponse::Truncated => otlp::GrpcResponse::NoTrailers,
        MockResponse::Throttled => otlp::throttled(),
        MockResponse::Silence => otlp::GrpcResponse::Hang,
        MockResponse::ServerError => status(14, "oh dear"),
        MockResponse::Disconnect => otlp::GrpcResponse::Http(502),
        MockResponse::Denied => status(16, "who are you"),
        MockResponse::TooLarge => status(8, "grpc: received message larger than max (5 vs. 1)"),
    });
    let sink = format!("otlp: {{ url: '{}', protocol: grpc }}", grpc.url());
    let requests = move || grpc.calls().iter().map(|call| (call.at, read(call))).collect();
    Some(Server { sink, requests: Box::new(requests), web: None })
}

/// Starts mock brokers with responses scripted in advance. Each request has one event; the stored messages serve as the
/// request log.
#[cfg(feature = "kafka")]
fn brokers(plan: Plan) -> Option<Server> {
    use rdkafka::types::{RDKafkaApiKey, RDKafkaRespErr as Error};
    let verdict = |fate| match fate {
        EventResult::Stored => Error::RD_KAFKA_RESP_ERR_NO_ERROR,
        EventResult::Refused => Error::RD_KAFKA_RESP_ERR_INVALID_RECORD,
        EventResult::Busy => Error::RD_KAFKA_RESP_ERR_NOT_ENOUGH_REPLICAS,
    };
    let errors: Vec<Error> = match plan(1, &MESSAGES.map(str::to_owned)) {
        MockResponse::PerEvent(fates) => fates.into_iter().map(verdict).collect(),
        MockResponse::ServerError => vec![Error::RD_KAFKA_RESP_ERR_REQUEST_TIMED_OUT],
        MockResponse::Disconnect => vec![Error::RD_KAFKA_RESP_ERR__TRANSPORT],
        MockResponse::Denied => vec![Error::RD_KAFKA_RESP_ERR_TOPIC_AUTHORIZATION_FAILED],
        MockResponse::Truncated
        | MockResponse::Throttled
        | MockResponse::Silence
        | MockResponse::TooLarge => return None,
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
        let message = |record: &kafka::ConsumedRecord| export::message(&record.json()).to_owned();
        stored.iter().map(|record| (Instant::now(), vec![message(record)])).collect()
    };
    Some(Server { sink, requests: Box::new(requests), web: None })
}

/// Starts a receiver of the Beats protocol, which can only acknowledge events or close the connection.
fn beats(plan: Plan) -> Option<Server> {
    if matches!(plan(1, &MESSAGES.map(str::to_owned)), MockResponse::Throttled | MockResponse::TooLarge) {
        return None;
    }

    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let sink = format!("logstash: {{ hosts: ['{}'], compression_level: 0 }}", listener.local_addr().unwrap());
    let requests = Arc::new(Mutex::new(Requests::new()));
    let recorded = requests.clone();
    std::thread::spawn(move || {
        for stream in listener.incoming().flatten() {
            drop(answer_windows(stream, plan, &recorded));
        }
    });
    Some(Server { sink, requests: Box::new(move || requests.lock().unwrap().clone()), web: None })
}

fn answer_windows(mut stream: TcpStream, plan: Plan, requests: &Mutex<Requests>) -> io::Result<()> {
    loop {
        let messages = read_window(&mut stream)?;
        requests.lock().unwrap().push((Instant::now(), messages.clone()));
        let number = requests.lock().unwrap().len();

        let ack = [b"2A".as_slice(), &u32::try_from(messages.len()).unwrap().to_be_bytes()].concat();
        match plan(number, &messages) {
            MockResponse::PerEvent(_) => stream.write_all(&ack)?,
            MockResponse::Truncated => return stream.write_all(&ack[..4]),
            MockResponse::Silence => {}
            _ => return Ok(()),
        }
    }
}

/// The messages of an uncompressed window.
fn read_window(stream: &mut impl Read) -> io::Result<Vec<String>> {
    let mut messages = Vec::new();
    for _ in 0..read_number(stream, b"2W")? {
        let _sequence = read_number(stream, b"2J")?;
        let length = read_number(stream, b"")?;
        let event: Value = serde_json::from_reader(stream.by_ref().take(length.into()))?;
        messages.push(export::message(&event).to_owned());
    }
    Ok(messages)
}

fn read_number(stream: &mut impl Read, prefix: &[u8]) -> io::Result<u32> {
    let mut bytes = vec![0; prefix.len() + size_of::<u32>()];
    stream.read_exact(&mut bytes)?;
    Ok(u32::from_be_bytes(bytes.strip_prefix(prefix).unwrap().try_into().unwrap()))
}

fn s3(url: &str) -> String {
    let auth = "{ aws: { access_key_id: key, secret_access_key: key-secret } }";
    format!("s3: {{ bucket: logs, endpoint: '{url}', compression: none, auth: {auth} }}")
}

/// A store rejects events only for the key that their fields produce.
fn s3_response(_: &[String], results: &[EventResult]) -> HttpReply {
    if results.contains(&EventResult::Refused) {
        let error = "<Error><Code>KeyTooLongError</Code><Message>bad event</Message></Error>";
        return HttpReply::Full(400, vec![], error.into());
    }
    HttpReply::Full(200, vec![("ETag", "\"1\"".to_owned())], Vec::new())
}

fn http(url: &str) -> String {
    format!("http: {{ url: '{url}/in' }}")
}

fn http_messages(request: &RecordedRequest) -> Option<Vec<String>> {
    Some(request.lines().iter().map(|event| export::message(event).to_owned()).collect())
}

fn http_response(_: &[String], results: &[EventResult]) -> HttpReply {
    let worst = |fate: EventResult| results.contains(&fate);
    match (worst(EventResult::Refused), worst(EventResult::Busy)) {
        (true, _) => HttpReply::Full(400, vec![], b"bad event".to_vec()),
        (_, true) => HttpReply::status(503),
        _ => HttpReply::Full(200, vec![], b"thank you very much".to_vec()),
    }
}

fn bulk(url: &str) -> String {
    format!("elasticsearch: {{ endpoints: ['{url}'], index: all }}")
}

fn bulk_messages(request: &RecordedRequest) -> Option<Vec<String>> {
    if !request.path.starts_with("/_bulk") {
        return None;
    }
    let lines = request.lines();
    Some(lines.iter().skip(1).step_by(2).map(|event| export::message(event).to_owned()).collect())
}

fn bulk_response(_: &[String], results: &[EventResult]) -> HttpReply {
    let item = |fate: &EventResult| match fate {
        EventResult::Stored => json!({ "create": { "status": 201 } }),
        EventResult::Refused => {
            json!({ "create": { "status": 400, "error": { "type": "mapping", "reason": "bad event" } } })
        }
        EventResult::Busy => {
            json!({ "create": { "status": 429, "error": { "type": "queue", "reason": "full" } } })
        }
    };
    let items: Vec<Value> = results.iter().map(item).collect();
    HttpReply::json(
        200,
        &json!({ "errors": results.iter().any(|fate| *fate != EventResult::Stored), "items": items }),
    )
}

fn loki(url: &str) -> String {
    format!("loki: {{ url: '{url}' }}")
}

fn loki_messages(request: &RecordedRequest) -> Option<Vec<String>> {
    let streams = crate::harness::loki::streams(request);
    Some(streams.iter().flat_map(|stream| &stream.entries).map(|entry| entry.line.clone()).collect())
}

/// Loki's response, which identifies the ignored events of a stream by timestamp.
fn loki_response(messages: &[String], results: &[EventResult]) -> HttpReply {
    let mut ignored = 0;
    let mut text = String::new();
    for (message, fate) in messages.iter().zip(results).filter(|(_, fate)| **fate != EventResult::Stored) {
        let second = MESSAGES.iter().position(|known| known == message).unwrap();
        let reason = if *fate == EventResult::Busy { "Per stream rate limit exceeded" } else { "bad event" };
        text += &format!(
            "entry with timestamp 2026-01-27 16:47:3{second} +0000 UTC ignored, reason: '{reason}',\n"
        );
        ignored += 1;
    }
    let status = match (ignored, results.contains(&EventResult::Busy)) {
        // Loki's 204 has no body to truncate, but a gateway in front of it may return 200.
        (0, _) => return HttpReply::Full(200, vec![], b"thank you".to_vec()),
        (_, false) => 400,
        (_, true) => 429,
    };
    text += &format!(
        "user 'fake', total ignored: {ignored} out of {} for stream: {{level=\"INFO\"}}",
        results.len()
    );
    HttpReply::Full(status, vec![], text.into_bytes())
}

fn otlp(url: &str) -> String {
    format!("otlp: {{ url: '{url}' }}")
}

fn otlp_json(url: &str) -> String {
    format!("otlp: {{ url: '{url}', protocol: http/json }}")
}

fn otlp_messages(request: &RecordedRequest) -> Option<Vec<String>> {
    Some(
        crate::harness::otlp::http_records(request)
            .iter()
            .map(|record| record.message().to_owned())
            .collect(),
    )
}

/// Builds a response with one result per message.
fn per_event(messages: &[String], result_for: impl Fn(&str) -> EventResult) -> MockResponse {
    MockResponse::PerEvent(messages.iter().map(|message| result_for(message)).collect())
}

fn all_stored(messages: &[String]) -> MockResponse {
    per_event(messages, |_| EventResult::Stored)
}

/// Result of one run.
struct RunOutcome {
    /// How often each message was sent, regardless of the result.
    sent: BTreeMap<String, usize>,
    /// The dead letters.
    dead: Vec<Value>,
    requests: Requests,
    stderr: String,
}

impl RunOutcome {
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
fn run(kind: Kind, plan: Plan) -> Option<RunOutcome> {
    let server = (kind.start)(plan)?;
    let dir = test_dir();
    let text: String = MESSAGES
        .iter()
        .enumerate()
        .map(|(n, message)| format!("2026-01-27T16:47:3{n}Z INFO {message}\n"))
        .collect();
    let input = write_file(dir.path(), "in.log", text);
    // On a busy machine, a short timeout would also repeat requests that are answered.
    let is_silent = matches!(plan(1, &MESSAGES.map(str::to_owned)), MockResponse::Silence);
    let timeout = if is_silent { "700ms" } else { "2m" };
    let pipeline = format!(
        "sources: {{ in: {{ file: {{ paths: ['{input}'] }} }} }}\nstages: [ {{ parse: auto }} ]\n\
         sinks:\n  out:\n    {}\n    delivery: {{ timeout: {timeout}, retry_most: 200ms, in_flight: 1, linger: 200ms }}\n",
        server.sink
    );
    let pipeline = write_file(dir.path(), "pipeline.yaml", pipeline);
    let command = mcpp(["run", "--once", &pipeline, "--data-dir"]).args([dir.path().join("data")]);
    let done = command.output();
    let requests = (server.requests)();
    let mut sent = BTreeMap::new();
    for message in requests.iter().flat_map(|(_, messages)| messages) {
        *sent.entry(message.clone()).or_insert(0) += 1;
    }
    let dead = crate::harness::read_dead_letters(&dir.path().join("data"), "out");
    let done = done.assert_code(i32::from(!dead.is_empty()));
    let of_dead = dead.iter().map(|letter| export::message(&letter["event"]));
    let all: BTreeSet<&str> = sent.keys().map(String::as_str).chain(of_dead).collect();
    assert_eq!(all.len(), 5, "{}: {all:?}", kind.name);
    Some(RunOutcome { sent, dead, requests, stderr: done.stderr })
}

/// Asserts that after the first request fails as a whole, its events are resent exactly once.
fn assert_resent_once(name: &str, kind: Kind, plan: Plan) -> Option<RunOutcome> {
    let came = run(kind, plan)?;
    assert_eq!(came.dead, Vec::<Value>::new(), "{name}, {}", kind.name);
    for (message, times) in &came.sent {
        let again = !kind.retries_internally && came.was_first(message);
        assert_eq!(*times, 1 + usize::from(again), "{name}, {}: {:?}", kind.name, came.requests);
    }
    let is_logged = came.stderr.contains("out fails") && came.stderr.contains("0 lost");
    assert!(is_logged || kind.retries_internally, "{name}: {}", came.stderr);
    Some(came)
}

#[test]
fn only_rejected_events_become_dead_letters() {
    for kind in kinds().filter(|kind| kind.can_refuse) {
        let came = run(*kind, |_, messages| {
            per_event(messages, |message| {
                if message.contains("bad") { EventResult::Refused } else { EventResult::Stored }
            })
        })
        .unwrap();
        let mut dead: Vec<&str> = came.dead.iter().map(|letter| export::message(&letter["event"])).collect();
        dead.sort_unstable();
        assert_eq!(dead, ["four bad", "two bad"], "{}", kind.name);
        for letter in &came.dead {
            assert_eq!(
                (letter.get("status"), &letter["sink"]),
                (kind.rejection_status.map(Value::from).as_ref(), &json!("out"))
            );
            let reason = letter["reason"].as_str().unwrap();
            assert!(reason.contains("bad event") || reason.contains("InvalidRecord"), "{letter}");
        }
        if kind.has_per_event_results {
            assert!(came.sent.values().all(|times| *times == 1), "{}: {:?}", kind.name, came.sent);
        }
    }
}

#[test]
fn dead_letter_is_replayed_unchanged() {
    for kind in kinds().filter(|kind| kind.can_refuse) {
        let dir = test_dir();
        let line =
            r#"{"time":"2026-01-27T16:47:31.000005Z","level":"info","msg":"two bad","trace_id":"4bf9"}"#;
        let input = write_file(dir.path(), "in.log", format!("{line}\n"));
        let send = |command: &[&str], plan: Plan| {
            let server = (kind.start)(plan).unwrap();
            let pipeline = format!(
                "sources: {{ in: {{ file: {{ paths: ['{input}'] }} }} }}\nstages: [ {{ parse: auto }} ]\n\
                 sinks: {{ out: {{ {} }} }}\n",
                server.sink
            );
            let pipeline = write_file(dir.path(), "pipeline.yaml", pipeline);
            let code = i32::from(command[0] == "run");
            let command = mcpp(command).args([&pipeline, "--data-dir"]).args([dir.path().join("data")]);
            command.output().assert_code(code);
            server
        };
        let refusing = send(&["run", "--once"], |_, messages| per_event(messages, |_| EventResult::Refused));
        assert_eq!(
            crate::harness::read_dead_letters(&dir.path().join("data"), "out").len(),
            1,
            "{}",
            kind.name
        );
        let storing = send(&["dlq", "replay", "out", "--pipeline"], |_, messages| all_stored(messages));
        let stored: Vec<String> =
            (storing.requests)().into_iter().flat_map(|(_, messages)| messages).collect();
        assert_eq!(stored, ["two bad"], "{}", kind.name);
        let first_body = |server: Server| {
            let requests = server.web?.requests();
            requests.into_iter().map(|request| request.body).find(|body| !body.is_empty())
        };
        assert_eq!(first_body(storing), first_body(refusing), "{}", kind.name);
    }
}

#[test]
fn only_throttled_events_are_retried() {
    for kind in kinds().filter(|kind| kind.has_per_event_results) {
        let came = run(*kind, |number, messages| {
            let busy = |message: &str| number == 1 && message.contains("bad");
            per_event(messages, |message| if busy(message) { EventResult::Busy } else { EventResult::Stored })
        })
        .unwrap();
        assert_eq!(came.dead, Vec::<Value>::new());
        for (message, times) in &came.sent {
            let again = !kind.retries_internally && message.contains("bad") && came.was_first(message);
            assert_eq!(*times, 1 + usize::from(again), "{}: {message}", kind.name);
        }
        assert!(kind.retries_internally || came.was_first("two bad"));
    }
}

#[test]
fn truncated_response_is_retried() {
    for kind in kinds() {
        assert_resent_once("cut", *kind, |number, messages| {
            if number == 1 { MockResponse::Truncated } else { all_stored(messages) }
        });
    }
}

#[test]
fn requested_retry_delay_is_respected() {
    for kind in kinds() {
        let came = assert_resent_once("slowly", *kind, |number, messages| {
            if number == 1 { MockResponse::Throttled } else { all_stored(messages) }
        });
        assert!(came.is_none_or(|came| came.pause() >= Duration::from_millis(990)), "{}", kind.name);
    }
}

#[test]
fn missing_response_times_out_as_configured() {
    for kind in kinds() {
        let plan: Plan =
            |number, messages| if number == 1 { MockResponse::Silence } else { all_stored(messages) };
        let Some(came) = run(*kind, plan) else { continue };
        assert_eq!(came.dead, Vec::<Value>::new(), "{}", kind.name);
        assert!(came.requests[0].1.iter().all(|message| came.sent[message] > 1), "{:?}", came.requests);
        assert!(came.stderr.contains("out fails") && came.stderr.contains("0 lost"), "{}", came.stderr);
    }
}

#[test]
fn server_error_retries_the_same_events() {
    for kind in kinds() {
        assert_resent_once("trouble", *kind, |number, messages| {
            if number == 1 { MockResponse::ServerError } else { all_stored(messages) }
        })
        .unwrap();
        assert_resent_once("connection", *kind, |number, messages| {
            if number == 1 { MockResponse::Disconnect } else { all_stored(messages) }
        })
        .unwrap();
    }
}

#[test]
fn denied_sink_backs_off_and_logs_the_error() {
    for kind in kinds().filter(|kind| kind.can_refuse) {
        let came = assert_resent_once("denied", *kind, |number, messages| {
            if number == 1 { MockResponse::Denied } else { all_stored(messages) }
        })
        .unwrap();
        let reported =
            ["401 Unauthorized: who are you", "UNAUTHENTICATED: who are you", "authorization failed"];
        assert!(
            reported.iter().any(|reported| came.stderr.contains(reported)),
            "{}: {}",
            kind.name,
            came.stderr
        );
    }
}

#[test]
fn oversized_request_is_split() {
    for kind in kinds() {
        let plan: Plan =
            |_, messages| if messages.len() == 1 { all_stored(messages) } else { MockResponse::TooLarge };
        let Some(came) = run(*kind, plan) else { continue };
        assert_eq!(came.dead, Vec::<Value>::new(), "{}", kind.name);
        let mut alone: Vec<&String> =
            came.requests.iter().filter(|(_, messages)| messages.len() == 1).flat_map(|(_, m)| m).collect();
        alone.sort_unstable();
        assert_eq!(alone, ["five", "four bad", "one", "three", "two bad"], "{}", kind.name);
        assert!(came.requests[0].1.len() > 1, "{}: nothing was too large", kind.name);
    }
}
