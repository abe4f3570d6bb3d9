//! A stop that may be the last: what mcpp still reads and delivers, and its last message.

use std::fs;
use std::sync::Arc;
use std::sync::atomic::{AtomicU16, Ordering};

use serde_json::{Value, json};

use crate::harness::mock_server::{HttpReply, MockServer};
use crate::harness::services::{docker, unique};
use crate::harness::{
    Mcpp, Process, TestDir, append, export, kafka, mcpp, spooled, test_dir, wait_until, write_file,
};

const CRASH: &str =
    "ERROR giving up\nTraceback (most recent call last):\n  File \"shop.py\", line 3\nKeyError: 'basket'\n";

/// A pipeline from `*.log` to `out.ndjson`, in its own directory.
struct Sidecar(TestDir);

impl Sidecar {
    /// `settings` replace top-level keys. No step of the stop runs out of time unless they set `shutdown`.
    fn new(settings: Value) -> Sidecar {
        let mut pipeline = json!({
            "shutdown": "10m",
            "sources": { "app": { "file": { "paths": ["*.log"] } } },
            "stages": [{ "parse": "auto" }],
            "sinks": { "out": { "file": { "path": "out.ndjson" } } },
        });
        pipeline.as_object_mut().unwrap().extend(settings.as_object().unwrap().clone());

        let dir = test_dir();
        write_file(dir.path(), "pipeline.yaml", pipeline.to_string());
        write_file(dir.path(), "app.log", "INFO ready\nINFO serving\n");
        Sidecar(dir)
    }

    fn command(&self) -> Mcpp {
        mcpp(["run", "pipeline.yaml", "--strict", "--data-dir", "data"]).current_dir(self.0.path())
    }

    fn start_delivering(&self) -> Process {
        let process = self.command().start();
        wait_until("the first event", || !self.output().is_empty());
        process
    }

    fn write(&self, name: &str, text: &str) {
        append(self.0.path().join(name), text);
    }

    fn output(&self) -> String {
        fs::read_to_string(self.0.path().join("out.ndjson")).unwrap_or_default()
    }

    fn events(&self) -> Vec<Value> {
        export::parse(self.output().as_bytes())
    }
}

/// A server that answers with the given status, and asks for a long pause after an error.
fn destination(status: u16) -> (MockServer, Arc<AtomicU16>) {
    let status = Arc::new(AtomicU16::new(status));
    let current = status.clone();
    let pause = || vec![("Retry-After", "300".to_owned())];
    (MockServer::start(move |_| HttpReply::Full(current.load(Ordering::SeqCst), pause(), Vec::new())), status)
}

fn last_line(stderr: &str) -> &str {
    stderr.lines().last().unwrap_or_default()
}

#[test]
fn everything_written_before_the_signal_is_delivered_once() {
    let sidecar = Sidecar::new(json!({}));
    let process = sidecar.start_delivering();
    process.signal("STOP");
    sidecar.write("app.log", &"INFO paid\n".repeat(5000));
    fs::rename(sidecar.0.path().join("app.log"), sidecar.0.path().join("app.log.1")).unwrap();
    sidecar.write("app.log", CRASH);
    sidecar.write("new.log", CRASH);
    process.signal("TERM");
    process.signal("CONT");

    let done = process.wait().assert_code(0);
    assert!(last_line(&done.stderr).contains("nothing left"), "{}", done.stderr);
    assert_eq!(sidecar.output().lines().filter(|line| line.contains("KeyError")).count(), 2);
    assert_eq!(sidecar.events().len(), 5004);

    sidecar.command().start().stop().assert_code(0);
    assert_eq!(sidecar.events().len(), 5004);
}

#[test]
fn half_a_line_waits_for_the_next_run_unless_the_stop_is_final() {
    for (final_stop, events, message) in [(false, 2, "1 line not read from"), (true, 3, "nothing left")] {
        let sidecar = Sidecar::new(json!({ "final_stop": final_stop }));
        sidecar.write("app.log", "INFO no line end");
        let done = sidecar.command().start().stop().assert_code(0);

        assert!(last_line(&done.stderr).contains(message), "{}", done.stderr);
        assert_eq!(sidecar.events().len(), events);
    }
}

#[test]
fn standard_input_is_read_to_its_present_end() {
    let sidecar = Sidecar::new(json!({ "sources": { "app": { "stdin": {} } } }));
    let mut process = sidecar.command().start_open(true);
    process.write_stdin(b"INFO ready\nINFO serving\n");
    wait_until("the first event", || !sidecar.output().is_empty());
    process.write_stdin(CRASH.as_bytes());
    process.signal("TERM");
    wait_until("the exit", || !process.is_running());

    process.wait().assert_code(0);
    assert!(sidecar.events()[2].to_string().contains("KeyError"));
}

#[test]
#[ignore = "needs docker"]
fn a_containers_held_record_is_delivered() {
    let engine = docker();
    for read in ["api", "file"] {
        let name = unique("crash");
        let container = engine.shell(&name, "echo INFO ready; exec sleep 600").start();
        let sidecar =
            Sidecar::new(json!({ "sources": { "app": { "docker": { "targets": [name], "read": read } } } }));
        let process = sidecar.command().env("DOCKER_HOST", engine.host()).start();
        wait_until("the first event", || !sidecar.output().is_empty());
        container.exec(["sh", "-c", "printf 'INFO paid\\n%s' \"$0\" >/proc/1/fd/1", CRASH]);
        wait_until("the line before the crash", || sidecar.output().contains("paid"));

        process.stop().assert_code(0);
        assert!(sidecar.output().contains("KeyError"), "{read}");
    }
}

#[test]
fn spool_is_tried_at_the_stop_and_named_if_that_fails() {
    for (last_status, left) in [(200, 0), (503, 2)] {
        let (server, status) = destination(503);
        let sidecar =
            Sidecar::new(json!({ "sinks": { "out": { "http": { "url": server.url() }, "spool": true } } }));
        let (process, data) = (sidecar.command().start(), sidecar.0.path().join("data"));
        wait_until("the spool", || spooled(&data) == 2);
        status.store(last_status, Ordering::SeqCst);

        let done = process.stop().assert_code(0);
        assert_eq!(spooled(&data), left);
        let is_named = last_line(&done.stderr)
            .contains("2 events of sink out in the spool data/pipeline/spool/pipeline/out");
        assert_eq!(is_named, left > 0, "{}", done.stderr);
    }
}

#[test]
fn last_message_counts_a_blocked_backlog_and_no_record_is_split() {
    const RECORDS: usize = 20_000;
    let (server, status) = destination(503);
    let sinks = json!({ "out": { "http": { "url": server.url() }, "spool": false } });
    let sidecar = Sidecar::new(json!({ "shutdown": "2s", "memory": "1MiB", "sinks": sinks }));
    write_file(sidecar.0.path(), "app.log", CRASH.repeat(RECORDS));
    let process = sidecar.command().start();
    wait_until("the first request", || !server.requests().is_empty());

    let done = process.stop().assert_code(3);
    let number = |phrase| number_before(&done.stderr, phrase);
    assert_eq!(number("unfinished record"), 1, "{}", done.stderr);
    assert_eq!(number("events not delivered") + 1 + number("lines not read") / 4, RECORDS, "{}", done.stderr);

    status.store(200, Ordering::SeqCst);
    sidecar.command().args(["--once"]).output().assert_code(0);
    let mut sent =
        server.requests().into_iter().flat_map(|request| request.lines()).map(|event| event.to_string());
    assert!(sent.all(|event| event.contains("giving up") && event.contains("KeyError")));
}

/// The number before a phrase of the last message; 0 without the phrase.
pub fn number_before(stderr: &str, phrase: &str) -> usize {
    let Some((before, _)) = last_line(stderr).split_once(&format!(" {phrase}")) else { return 0 };
    before.rsplit(' ').next().unwrap().parse().unwrap()
}

#[test]
fn final_stop_follows_the_log_until_a_second_signal() {
    let sidecar = Sidecar::new(json!({ "final_stop": { "quiet": "5m" } }));
    let process = sidecar.start_delivering();
    process.signal("TERM");
    for line in ["closing connections", "goodbye"] {
        sidecar.write("app.log", &format!("INFO {line}\n"));
        wait_until(line, || sidecar.output().contains(line));
    }

    process.signal("INT");
    process.wait().assert_code(3);
}

#[test]
fn final_stop_retries_until_the_destination_is_back() {
    let (server, status) = destination(503);
    let sinks = json!({ "out": { "http": { "url": server.url() }, "spool": true } });
    let sidecar = Sidecar::new(json!({ "final_stop": { "quiet": "0s" }, "sinks": sinks }));
    let process = sidecar.command().start();
    wait_until("the first request", || !server.requests().is_empty());
    process.signal("TERM");
    wait_until("several retries", || server.requests().len() > 6);
    status.store(200, Ordering::SeqCst);

    process.wait().assert_code(0).assert_stderr_contains("nothing left");
}

#[test]
fn final_stop_closes_windows_and_fails_for_dead_letters() {
    let (server, _) = destination(413);
    let count = json!([{ "aggregate": { "window": "1d", "fields": { "lines": "count(message)" } } }]);
    let sidecar = Sidecar::new(json!({
        "final_stop": { "quiet": "0s" },
        "sinks": { "out": { "stages": count, "file": { "path": "out.ndjson" } }, "web": { "http": { "url": server.url() } } },
    }));
    let done = sidecar.command().start().stop().assert_code(3);

    assert_eq!(number_before(&done.stderr, "dead letters"), 2, "{}", done.stderr);
    assert_eq!(sidecar.events()[0]["lines"], 2);
}

#[test]
fn quiet_time_must_leave_time_to_deliver() {
    let sidecar = Sidecar::new(json!({ "shutdown": "20s", "final_stop": { "quiet": "15s" } }));
    sidecar.command().output().assert_stderr_contains("write `shutdown: 30s`");
}

#[test]
fn final_stop_counts_a_growing_line_as_busy() {
    let sidecar = Sidecar::new(json!({ "shutdown": "16s", "final_stop": { "quiet": "8s" } }));
    let mut process = sidecar.start_delivering();
    process.signal("TERM");
    wait_until("the exit", || {
        sidecar.write("app.log", ".");
        !process.is_running()
    });

    process.wait().assert_code(3).assert_stderr_contains("still busy");
}

#[test]
fn final_stop_names_what_earlier_runs_have_left() {
    for (status, phrase) in [(413, "dead letters"), (503, "events of sink web in the spool")] {
        let (server, _) = destination(status);
        let earlier =
            Sidecar::new(json!({ "sinks": { "web": { "http": { "url": server.url() }, "spool": true } } }));
        earlier.command().start().stop();

        let edited = Sidecar::new(json!({ "final_stop": { "quiet": "0s" } }));
        fs::rename(edited.0.path().join("pipeline.yaml"), earlier.0.path().join("pipeline.yaml")).unwrap();
        let done = earlier.command().start().stop().assert_code(3);
        assert_eq!(number_before(&done.stderr, phrase), 2, "{}", done.stderr);
    }
}

#[test]
fn final_stop_counts_dropped_events_and_names_an_unreadable_log() {
    let (server, status) = destination(503);
    let spool = json!({ "max_size": "4MiB", "when_full": "drop_oldest" });
    let sinks = json!({ "out": { "http": { "url": server.url() }, "spool": spool } });
    let sidecar = Sidecar::new(json!({ "final_stop": { "quiet": "0s" }, "sinks": sinks }));
    sidecar.write("app.log", &format!("INFO {}\n", "paid ".repeat(200)).repeat(8000));
    write_file(sidecar.0.path(), "cut.log", b"\x1f\x8b\x08\0\0\0\0\0\0\x03\xff\xff\xff\xff");
    let process = sidecar.command().start();
    wait_until("the full spool", || process.stderr_so_far().contains("dropp"));
    status.store(200, Ordering::SeqCst);

    let done = process.stop().assert_code(3);
    assert!(number_before(&done.stderr, "events dropped") > 0, "{}", done.stderr);
    assert!(last_line(&done.stderr).contains("could not be read completely"), "{}", done.stderr);
}

#[test]
fn final_stop_repeats_a_request_that_hangs() {
    let requests = AtomicU16::new(0);
    let server = MockServer::start(move |_| match requests.fetch_add(1, Ordering::SeqCst) {
        0 => HttpReply::Hang,
        _ => HttpReply::status(200),
    });
    let sinks = json!({ "out": { "http": { "url": server.url() }, "delivery": { "timeout": "1h" } } });
    let sidecar = Sidecar::new(json!({ "final_stop": { "quiet": "0s" }, "sinks": sinks }));
    let process = sidecar.command().start();
    wait_until("the first request", || !server.requests().is_empty());

    process.stop().assert_code(0).assert_stderr_contains("nothing left");
}

#[test]
fn a_final_job_retries_after_its_input_has_ended() {
    let (server, status) = destination(503);
    let sinks = json!({ "out": { "http": { "url": server.url() }, "spool": true } });
    let sidecar = Sidecar::new(json!({ "final_stop": true, "sinks": sinks }));
    let process = sidecar.command().args(["--once"]).start();
    wait_until("several retries", || server.requests().len() > 4);
    status.store(200, Ordering::SeqCst);

    process.wait().assert_code(0);
}

#[test]
fn an_unfinished_first_line_of_standard_input_is_delivered() {
    let sidecar = Sidecar::new(json!({ "final_stop": true, "sources": { "app": { "stdin": {} } } }));
    let mut process = sidecar.command().start_open(true);
    process.write_stdin(b"FATAL no configuration");
    wait_until("the start", || sidecar.0.path().join("out.ndjson").exists());
    process.signal("TERM");
    wait_until("the exit", || !process.is_running());

    assert!(sidecar.output().contains("no configuration"));
}

#[test]
fn a_signal_during_a_reload_delivers_the_rest_too() {
    let sidecar = Sidecar::new(json!({}));
    let process = sidecar.start_delivering();
    process.signal("STOP");
    sidecar.write("new.log", CRASH);
    ["HUP", "TERM", "CONT"].into_iter().for_each(|signal| process.signal(signal));

    process.wait().assert_code(0);
    assert!(sidecar.output().contains("KeyError"));
}

#[test]
fn a_log_that_is_rewritten_just_before_the_stop_is_read_once() {
    let (sidecar, frame) = (Sidecar::new(json!({})), "INFO as in every run\n".repeat(70));
    let write =
        |run: &str| write_file(sidecar.0.path(), "app.log", format!("{frame}INFO run {run}\n{frame}"));
    write("one");
    let process = sidecar.start_delivering();
    wait_until("the first run", || sidecar.output().lines().count() == 141);
    process.signal("STOP");
    write("two");
    ["TERM", "CONT"].into_iter().for_each(|signal| process.signal(signal));

    let done = process.wait().assert_code(0);
    assert_eq!((sidecar.events().len(), done.stderr.matches("emptied").count()), (282, 1));
}

#[test]
#[ignore = "needs kafka"]
fn a_backlog_in_kafka_is_named() {
    let (broker, topic) = (kafka::shared(), unique("backlog"));
    kafka::create(&broker, &topic, 1);
    kafka::Writer::new(&broker, &topic).write(&"paid".repeat(100), 0..20_000);
    let (server, _) = destination(503);
    let sidecar = Sidecar::new(json!({
        "shutdown": "8s",
        "memory": "1MiB",
        "sources": { "app": { "kafka": { "brokers": [broker], "topics": [topic], "group": topic } } },
        "sinks": { "out": { "http": { "url": server.url() } } },
    }));
    let process = sidecar.command().start();
    wait_until("the first request", || !server.requests().is_empty());

    process.stop().assert_code(3).assert_stderr_contains("not read from Kafka");
}
