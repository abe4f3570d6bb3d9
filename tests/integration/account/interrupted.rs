//! Stops, reloads and kills a pipeline with default settings while its destination is down, for every kind of source.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};

use serde_json::{Value, json};

use super::{Break, LISTENERS, Rig, sources};
use crate::harness::mock_server::{HttpReply, MockServer};
use crate::harness::services::docker;
use crate::harness::{Process, WAIT_TIMEOUT, mcpp, scrape, test_dir, wait_until, write_file};

const LINES: usize = 3;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Interruption {
    Stop,
    Reload,
    Kill,
}

/// How lines reach a source.
enum Input {
    /// mcpp fetches them, and can do so again.
    Log(Box<dyn Rig>),
    Client {
        kind: &'static str,
        port: u16,
    },
    Pipe,
}

impl Input {
    fn new(kind: &'static str, dir: &Path) -> Input {
        if kind == "stdin" {
            return Input::Pipe;
        }
        if LISTENERS.contains(&("source", kind)) {
            return Input::Client { kind, port: scrape::port() };
        }

        let (_, new_rig) = sources::breaks(kind);
        let mut rig = new_rig(kind, dir);
        rig.repair(Break::Absent);
        Input::Log(rig)
    }

    fn source(&self) -> Value {
        match self {
            Input::Log(rig) => {
                let mut source = rig.component();
                if let Some(settings) = source.get_mut("docker") {
                    *settings = json!({ "host": docker().host(), "labels": settings["labels"] });
                }
                source
            }
            Input::Client { kind, port } => json!({ *kind: { "listen": format!("127.0.0.1:{port}") } }),
            Input::Pipe => json!({ "stdin": {} }),
        }
    }

    /// Returns once the line is acknowledged, if the protocol has that.
    fn feed(&mut self, process: &mut Process, dir: &Path, line: &str) {
        match self {
            Input::Log(rig) => rig.feed(dir, line),
            Input::Client { kind, port } => send(kind, *port, line),
            Input::Pipe => process.write_stdin(format!("{line}\n").as_bytes()),
        }
    }
}

fn send(kind: &str, port: u16, line: &str) {
    let post = |path: &str, body: Value| {
        let body = body.to_string();
        let head =
            format!("Host: localhost\r\nContent-Type: application/json\r\nContent-Length: {}", body.len());
        format!("POST {path} HTTP/1.1\r\n{head}\r\n\r\n{body}").into_bytes()
    };
    let (request, ack): (Vec<u8>, &[u8]) = match kind {
        "http" => (post("/", json!({ "message": line })), b"HTTP/1.1 200"),
        "otlp" => {
            let scope = json!({ "logRecords": [{ "body": { "stringValue": line } }] });
            (post("/v1/logs", json!({ "resourceLogs": [{ "scopeLogs": [scope] }] })), b"HTTP/1.1 200")
        }
        "forward" => {
            let text = [&[0xd9, line.len() as u8], line.as_bytes()].concat();
            ([b"\x94\xa3app\x01\x81\xa3log", &text[..], b"\x81\xa5chunk", &text[..]].concat(), b"\x81\xa3ack")
        }
        "beats" => {
            let event = json!({ "message": line }).to_string();
            let length = (event.len() as u32).to_be_bytes();
            ([b"2W\0\0\0\x012J\0\0\0\x01", &length[..], event.as_bytes()].concat(), b"2A\0\0\0\x01")
        }
        "syslog" => (format!("<14>1 - host shop 1 - - {line}\n").into_bytes(), b""),
        _ => panic!("say how a client sends to the source {kind}"),
    };

    let mut stream = TcpStream::connect(("127.0.0.1", port)).unwrap();
    stream.set_read_timeout(Some(WAIT_TIMEOUT)).unwrap();
    stream.write_all(&request).unwrap();
    let mut answer = Vec::new();
    while !answer.ends_with(ack) {
        let mut byte = [0];
        stream.read_exact(&mut byte).unwrap_or_else(|error| panic!("{kind} gives no ack: {error}"));
        answer.extend(byte);
    }
}

/// A destination that is down until it is repaired.
struct Destination {
    server: MockServer,
    is_up: Arc<AtomicBool>,
    stored: Arc<Mutex<String>>,
}

impl Destination {
    fn start() -> Destination {
        let is_up = Arc::<AtomicBool>::default();
        let stored = Arc::<Mutex<String>>::default();
        let (answers, text) = (is_up.clone(), stored.clone());
        let server = MockServer::start(move |request| {
            if !answers.load(Ordering::SeqCst) {
                return HttpReply::status(503);
            }
            text.lock().unwrap().extend(request.lines().iter().map(Value::to_string));
            HttpReply::status(200)
        });
        Destination { server, is_up, stored }
    }

    fn has_all_lines(&self) -> bool {
        let stored = self.stored.lock().unwrap();
        (0..LINES).all(|number| stored.contains(&format!("<<{number}>>")))
    }
}

/// The events of the sink in these states.
fn waiting(api: u16, states: &[&str]) -> usize {
    let metrics = scrape::get(api, "/metrics").unwrap_or_default();
    let gauges = metrics.lines().filter(|line| line.starts_with("mcpp_sink_events{"));
    let selected = gauges.filter(|line| states.iter().any(|state| line.contains(&format!("\"{state}\""))));
    selected.map(|line| line.rsplit(' ').next().unwrap().parse::<usize>().unwrap()).sum()
}

fn run_row(kind: &'static str, interruption: Interruption) {
    let row = format!("{kind} with {interruption:?}");
    let dir = test_dir();
    let mut input = Input::new(kind, dir.path());
    let destination = Destination::start();
    let pipeline = json!({
        "sources": { "in": input.source() },
        "stages": [{ "filter": "message contains \"<<\"" }],
        "sinks": { "out": { "http": { "url": destination.server.url() } } },
    });
    write_file(dir.path(), "p.yaml", pipeline.to_string());

    let api = scrape::port();
    let start = |input: &Input| {
        let command = mcpp(["run", "p.yaml", "--data-dir=data", &format!("--api=127.0.0.1:{api}")]);
        let command = command.current_dir(dir.path());
        if let Input::Log(rig) = input { rig.command(command) } else { command }.start_open(true)
    };
    let mut process = start(&input);
    if let Input::Client { .. } = input {
        wait_until(&format!("the start of {row}"), || scrape::get(api, "/readyz").is_some());
    }
    for number in 0..LINES {
        input.feed(&mut process, dir.path(), &format!("INFO <<{number}>>"));
    }

    // Without acks or a second reading, only what is in the spool can survive a kill.
    let is_volatile = interruption == Interruption::Kill && matches!(kind, "syslog" | "stdin");
    let states: &[&str] = if is_volatile { &["spooled"] } else { &["spooled", "in_flight"] };
    wait_until(&format!("the events of {row}"), || waiting(api, states) == LINES);

    let process = match interruption {
        Interruption::Stop => {
            let stopped = process.stop();
            let last_message = stopped.stderr.lines().last().unwrap();
            assert!(last_message.contains(&format!("stopped with {LINES} events")), "{row}: {last_message}");

            // Kafka keeps the records itself. Any other log may be gone by the next start.
            stopped.assert_code(if kind == "kafka" { 3 } else { 0 });
            if let Input::Log(rig) = &mut input
                && kind != "kafka"
                && sources::breaks(kind).0.contains(&Break::RemovedUnread)
            {
                rig.repair(Break::RemovedUnread);
            }
            start(&input)
        }
        Interruption::Reload => {
            process.signal("HUP");
            wait_until(&format!("the reload of {row}"), || process.stderr_so_far().contains("stopped with"));
            process
        }
        Interruption::Kill => {
            process.kill();
            start(&input)
        }
    };

    destination.is_up.store(true, Ordering::SeqCst);
    wait_until(&format!("the delivery of {row}"), || destination.has_all_lines());
    process.stop().assert_code(0);
}

#[test]
#[ignore = "needs docker, journal"]
fn every_kind_of_source_loses_nothing_to_a_stop_a_reload_or_a_kill_in_an_outage() {
    std::thread::scope(|scope| {
        for kind in mcpp::pipeline::sources::KINDS {
            for interruption in [Interruption::Stop, Interruption::Reload, Interruption::Kill] {
                scope.spawn(move || run_row(kind.name, interruption));
            }
        }
    });
}

#[test]
fn events_that_a_reload_has_lost_are_in_the_exit_code_and_the_last_message() {
    let dir = test_dir();
    let (port, api) = (scrape::port(), scrape::port());
    let destination = Destination::start();
    let pipeline = json!({
        "shutdown": "1s",
        "sources": { "in": { "syslog": { "listen": format!("127.0.0.1:{port}") } } },
        "sinks": { "out": { "http": { "url": destination.server.url() }, "spool": false } },
    });
    write_file(dir.path(), "p.yaml", pipeline.to_string());
    let command = mcpp(["run", "p.yaml", "--data-dir=data", &format!("--api=127.0.0.1:{api}")]);
    let process = command.current_dir(dir.path()).start();
    wait_until("the start", || scrape::get(api, "/readyz").is_some());
    send("syslog", port, "INFO <<0>>");
    wait_until("the event", || waiting(api, &["in_flight"]) == 1);

    process.signal("HUP");
    wait_until("the reload", || process.stderr_so_far().contains("starting the new file"));

    let stopped = process.stop().assert_code(3);
    let last_message = stopped.stderr.lines().last().unwrap();
    assert!(last_message.contains("1 event not delivered to sink out, before a reload"), "{last_message}");
}

#[test]
fn a_spool_that_a_reload_has_left_behind_is_in_the_last_message() {
    for (name, sink) in [("shop", "renamed"), ("renamed", "out")] {
        let dir = test_dir();
        let (port, api) = (scrape::port(), scrape::port());
        let destination = Destination::start();
        let write_pipeline = |name: &str, sink: &str| {
            let pipeline = json!({
                "name": name,
                "sources": { "in": { "syslog": { "listen": format!("127.0.0.1:{port}") } } },
                "sinks": { sink: { "http": { "url": destination.server.url() } } },
            });
            write_file(dir.path(), "p.yaml", pipeline.to_string());
        };
        write_pipeline("shop", "out");
        let command = mcpp(["run", "p.yaml", "--data-dir=data", &format!("--api=127.0.0.1:{api}")]);
        let process = command.current_dir(dir.path()).start();
        wait_until("the start", || scrape::get(api, "/readyz").is_some());
        send("syslog", port, "INFO <<0>>");
        wait_until("the event", || waiting(api, &["spooled"]) == 1);

        write_pipeline(name, sink);
        process.signal("HUP");
        wait_until("the reload", || process.stderr_so_far().contains("stopped with"));

        let stopped = process.stop().assert_code(0);
        let last_message = stopped.stderr.lines().last().unwrap();
        assert!(last_message.contains("stopped with 1 event of sink out in the spool"), "{last_message}");
    }
}
