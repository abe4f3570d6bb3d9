//! Breaks every kind of source and sink, and checks that the views of a pipeline say what is wrong.

mod interrupted;
#[cfg(feature = "kafka")]
mod kafka;
mod sinks;
mod sources;

use std::path::Path;
use std::time::{Duration, Instant};

use serde_json::{Value, json};

use crate::harness::mock_server::{HttpReply, MockServer};
use crate::harness::{
    Mcpp, Process, WAIT_TIMEOUT, append, mcpp, read_dead_letters, scrape, spooled, test_dir, wait_until,
    write_file,
};

/// A way in which the other side of a source or sink fails.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Break {
    /// It is missing from the start.
    Absent,
    GoneLater,
    Hanging,
    RefusingCredentials,
    RefusingEverything,
    /// It deletes records that mcpp has not read.
    RemovedUnread,
}

/// The other side of one source or sink.
trait Rig {
    /// The component's entry in the pipeline file.
    fn component(&self) -> Value;

    /// Starts the break.
    fn apply(&mut self, kind: Break);

    /// Ends the break.
    fn repair(&mut self, kind: Break);

    /// Offers a line to the source. By default, that is the file `in.log`.
    fn feed(&mut self, dir: &Path, line: &str) {
        append(dir.join("in.log"), format!("{line}\n"));
    }

    /// The text that has arrived. By default, that is the file `out.log`.
    fn received(&mut self, dir: &Path) -> String {
        std::fs::read_to_string(dir.join("out.log")).unwrap_or_default()
    }

    /// Prepares the command that runs the pipeline.
    fn command(&self, command: Mcpp) -> Mcpp {
        command
    }
}

/// Creates a rig in a directory.
type NewRig = fn(&'static str, &Path) -> Box<dyn Rig>;

/// The breaks that apply to a kind.
type Breaks = (&'static [Break], NewRig);

/// One kind with one break.
#[derive(Clone, Copy, Debug)]
struct Row {
    /// `source` or `sink`.
    role: &'static str,
    kind: &'static str,
    broken: Break,
}

/// A running row.
struct Trial<'a> {
    row: Row,
    rig: Box<dyn Rig>,
    dir: &'a Path,
    port: u16,
    process: Process,
    fed: usize,
}

impl Trial<'_> {
    fn feed(&mut self) {
        self.rig.feed(self.dir, &format!("INFO <<{}>> {}", self.fed, "x".repeat(400)));
        self.fed += 1;
    }

    /// Feeds lines until the condition holds.
    fn wait(&mut self, what: &str, condition: impl Fn(&mut Self) -> bool) {
        let start = Instant::now();
        while !condition(self) {
            let is_alive = self.process.is_running() && start.elapsed() < WAIT_TIMEOUT;
            assert!(
                is_alive,
                "{:?}: no {what}: {}\n{}",
                self.row,
                self.readiness(),
                self.process.stderr_so_far()
            );
            self.feed();
            std::thread::sleep(Duration::from_millis(500));
        }
    }

    fn readiness(&self) -> Value {
        let body =
            [503, 200].into_iter().find_map(|status| scrape::get_with_status(self.port, "/readyz", status));
        body.map_or(Value::Null, |body| serde_json::from_str(&body).unwrap())
    }

    fn has_metric(&self, series: &str, value: u8) -> bool {
        let metrics = scrape::get(self.port, "/metrics").unwrap_or_default();
        metrics.lines().any(|line| line.starts_with(series) && line.ends_with(&format!(" {value}")))
    }

    fn is_ready(&self) -> bool {
        self.readiness()["ready"] == true && self.has_metric("mcpp_pipeline_ready", 1)
    }

    /// Whether all views blame the row's component for more than its start.
    fn is_blamed(&self) -> bool {
        let reason = &self.readiness()["reasons"][0];
        let has_lasted = reason["failing_for_seconds"].as_u64() > Some(2);
        let series = format!("mcpp_{0}_failing{{pipeline=\"p\",{0}=\"tested\"}}", self.row.role);

        (reason["sink"] == "tested" || reason["source_name"] == "tested")
            && has_lasted
            && self.has_metric(&series, 1)
            && self.has_metric("mcpp_pipeline_ready", 0)
    }

    fn has_losses(&self) -> bool {
        self.readiness()["losses"].is_array()
    }

    /// The numbers of the lines that have not arrived, among the first `count`.
    fn missing(&mut self, count: usize) -> Vec<usize> {
        let received = self.rig.received(self.dir);
        (0..count).filter(|number| !received.contains(&format!("<<{number}>>"))).collect()
    }

    /// Waits until a line that is fed from here on has arrived, and the pipeline is ready.
    fn wait_for_flow(&mut self) {
        let first = self.fed;
        self.wait("flow", |trial| {
            let missing = trial.missing(trial.fed);
            (first..trial.fed).any(|number| !missing.contains(&number)) && trial.is_ready()
        });
    }
}

fn run_row(row: Row, new_rig: NewRig) {
    let dir = test_dir();
    write_file(dir.path(), "in.log", "");
    let mut rig = new_rig(row.kind, dir.path());
    let mut pipeline = json!({
        "sources": { "in": { "file": { "paths": ["in.log"] } } },
        "sinks": { "out": { "file": { "path": "out.log" } } },
    });
    pipeline[format!("{}s", row.role)] = json!({ "tested": rig.component() });
    write_file(dir.path(), "p.yaml", pipeline.to_string());

    if row.broken == Break::Absent {
        rig.apply(row.broken);
    }
    let port = scrape::port();
    let command = mcpp(["run", "p.yaml", "--data-dir=data", "--strict", &format!("--api=127.0.0.1:{port}")]);
    let process = rig.command(command.current_dir(dir.path())).start();
    if row.broken == Break::Absent && LISTENERS.contains(&(row.role, row.kind)) {
        // It cannot recover, so it ends the process.
        process.wait().assert_code(1).assert_stderr_contains("in use");
        return;
    }

    let mut trial = Trial { row, rig, dir: dir.path(), port, process, fed: 0 };
    if row.broken != Break::Absent {
        trial.wait_for_flow();
        trial.rig.apply(row.broken);
    }
    if row.broken == Break::RemovedUnread {
        trial.process.signal("STOP");
        trial.feed();
        trial.rig.repair(row.broken);
        trial.process.signal("CONT");
        trial.wait("loss", |trial| trial.has_losses());
    } else {
        trial.wait("blame", |trial| trial.is_blamed());
        trial.rig.repair(row.broken);
    }

    trial.wait_for_flow();
    let fed = trial.fed;
    let may_lose = matches!(row.broken, Break::RefusingEverything | Break::RemovedUnread);
    trial.wait("complete record", |trial| trial.missing(fed).is_empty() || may_lose && trial.has_losses());
}

/// The kinds that listen. For them, an absent other side is an address that another program has.
const LISTENERS: [(&str, &str); 6] = [
    ("source", "http"),
    ("source", "otlp"),
    ("source", "forward"),
    ("source", "syslog"),
    ("source", "beats"),
    ("sink", "prometheus"),
];

#[test]
#[ignore = "needs docker, beats, journal"]
fn every_break_of_every_kind_is_shown_and_ends_with_its_repair() {
    let sources =
        mcpp::pipeline::sources::KINDS.iter().map(|kind| ("source", kind.name, sources::breaks(kind.name)));
    let sinks = mcpp::pipeline::sinks::KINDS.iter().map(|kind| ("sink", kind.name, sinks::breaks(kind.name)));

    std::thread::scope(|scope| {
        for (role, kind, (breaks, new_rig)) in sources.chain(sinks) {
            for &broken in breaks {
                scope.spawn(move || run_row(Row { role, kind, broken }, new_rig));
            }
        }
    });
}

fn run_once(dir: &Path, sink: &Value) -> Mcpp {
    let pipeline =
        json!({ "sources": { "in": { "file": { "paths": ["in.log"] } } }, "sinks": { "out": sink } });
    write_file(dir, "p.yaml", pipeline.to_string());
    mcpp(["run", "p.yaml", "--data-dir=data", "--once"]).current_dir(dir)
}

#[test]
fn a_destination_that_rejects_everything_is_paused_at_the_limit_of_dead_letters() {
    let dir = test_dir();
    write_file(dir.path(), "in.log", (0..2000).map(|n| format!("INFO {n}\n")).collect::<String>());
    let repaired = dir.path().join("repaired");
    let server = MockServer::start(move |_| HttpReply::status(if repaired.exists() { 200 } else { 413 }));
    let delivery = json!({ "events": 10, "dead_letter_limit": "1KiB", "retry_most": "100ms" });
    let sink = json!({ "http": { "url": server.url() }, "delivery": delivery, "spool": true });
    let data = dir.path().join("data");
    // The limit has been reached before, so the result does not depend on when mcpp measures.
    write_file(&data, "p/dead-letters/out.ndjson.1", "\n".repeat(2000));

    let paused = run_once(dir.path(), &sink).output().assert_code(3);
    paused.assert_stderr_contains("every event is rejected, and the dead letters have reached 1");
    let letters = read_dead_letters(&data, "out").len();
    assert!((1..=100).contains(&letters), "{letters}");
    assert_eq!(spooled(&data), 2000 - letters as u64);

    write_file(dir.path(), "repaired", "");
    run_once(dir.path(), &sink).output().assert_code(0);
    assert_eq!((spooled(&data), read_dead_letters(&data, "out").len()), (0, letters));
}

#[test]
fn a_source_without_input_is_ready() {
    let dir = test_dir();
    let listen = || json!({ "listen": format!("127.0.0.1:{}", scrape::port()) });
    let missing = json!({ "paths": ["missing/*.log"] });
    let sources = json!({
        "a": { "stdin": {} }, "b": { "file": missing }, "c": { "container_files": missing },
        "d": { "http": listen() }, "e": { "otlp": listen() }, "f": { "forward": listen() },
        "g": { "syslog": listen() }, "h": { "beats": listen() },
    });
    write_file(
        dir.path(),
        "p.yaml",
        json!({ "sources": sources, "sinks": { "out": { "blackhole": {} } } }).to_string(),
    );

    let port = scrape::port();
    let run = mcpp(["run", "p.yaml", "--data-dir=data", &format!("--api=127.0.0.1:{port}")]);
    let process = run.current_dir(dir.path()).start_open(true);
    wait_until("readiness", || scrape::get(port, "/readyz").is_some());
    process.stop().assert_code(0);
}

#[test]
fn an_unreadable_directory_or_file_is_a_fault_only_while_it_lasts() {
    use std::os::unix::fs::PermissionsExt as _;
    for (pattern, locked) in [("logs/*", "logs"), ("logs/app.log", "logs"), ("logs/*", "logs/app.log")] {
        let dir = test_dir();
        write_file(dir.path(), "logs/app.log", "INFO one\n");
        write_file(dir.path(), "logs/.out.log.mcpp-rotated", "not a log\n");
        let pipeline = json!({ "sources": { "in": { "file": { "paths": [pattern] } } }, "sinks": { "out": { "console": {} } } });
        write_file(dir.path(), "p.yaml", pipeline.to_string());
        let chmod = |mode| {
            std::fs::set_permissions(dir.path().join(locked), std::fs::Permissions::from_mode(mode)).unwrap()
        };
        chmod(0o000);

        let port = scrape::port();
        let run = mcpp(["run", "p.yaml", "--data-dir=data", "--strict", &format!("--api=127.0.0.1:{port}")]);
        let process = run.current_dir(dir.path()).without_privileges().start();
        wait_until("the fault", || {
            scrape::get_with_status(port, "/readyz", 503)
                .is_some_and(|body| body.contains("Permission denied"))
        });

        chmod(0o700);
        wait_until("readiness", || {
            scrape::get(port, "/readyz").is_some() && process.stdout_so_far().contains("one")
        });
        assert_eq!(process.stop().assert_code(0).text().lines().count(), 1, "{pattern} with {locked}");
    }
}

#[test]
fn a_source_that_fails_ends_the_process_although_another_runs() {
    let dir = test_dir();
    write_file(dir.path(), "in.log", "");
    let taken = MockServer::start(|_| HttpReply::status(200));
    let sources = json!({
        "in": { "file": { "paths": ["in.log"] } },
        "web": { "http": { "listen": format!("127.0.0.1:{}", taken.port()) } },
    });
    let pipeline = json!({ "sources": sources, "sinks": { "out": { "blackhole": {} } } });
    write_file(dir.path(), "p.yaml", pipeline.to_string());

    let run = mcpp(["run", "p.yaml", "--data-dir=data"]).current_dir(dir.path());
    run.output().assert_code(1).assert_stderr_contains("source web: ");
}

#[test]
fn a_finite_source_without_files_is_a_loss_and_stops_no_other() {
    let dir = test_dir();
    write_file(dir.path(), "in.log", "");
    let sources = json!({ "in": { "file": { "paths": ["in.log"] } }, "old": { "file": { "paths": ["*.gz"], "follow": false } } });
    write_file(
        dir.path(),
        "p.yaml",
        json!({ "sources": sources, "sinks": { "out": { "console": {} } } }).to_string(),
    );

    let port = scrape::port();
    let process = mcpp(["run", "p.yaml", "--data-dir=data", &format!("--api=127.0.0.1:{port}")])
        .current_dir(dir.path())
        .start();
    wait_until("the loss", || scrape::get(port, "/readyz").is_some_and(|body| body.contains("losses")));
    append(dir.path().join("in.log"), "INFO later\n");
    wait_until("the line", || process.stdout_so_far().contains("later"));

    process.stop().assert_code(1).assert_stderr_contains("source old: ");
}

#[test]
fn files_that_are_rotated_away_during_backpressure_are_a_gap() {
    let dir = test_dir();
    let log = dir.path().join("in.log");
    append(&log, format!("INFO {}\n", "x".repeat(1000)).repeat(20_000));
    let repaired = dir.path().join("repaired");
    let server = MockServer::start(move |_| HttpReply::status(if repaired.exists() { 200 } else { 503 }));
    let sink =
        json!({ "http": { "url": server.url() }, "spool": false, "delivery": { "retry_most": "100ms" } });
    let pipeline = json!({ "memory": "4MiB", "sources": { "in": { "file": { "paths": ["in.log"] } } }, "sinks": { "out": sink } });
    write_file(dir.path(), "p.yaml", pipeline.to_string());

    let port = scrape::port();
    let process = mcpp(["run", "p.yaml", "--data-dir=data", &format!("--api=127.0.0.1:{port}")])
        .current_dir(dir.path())
        .start();
    wait_until("the outage", || !server.requests().is_empty());
    for generation in 0..5 {
        std::fs::rename(&log, dir.path().join("in.log.1")).unwrap();
        append(&log, format!("INFO generation {generation}\n"));
        // The reader checks the path once a second.
        std::thread::sleep(Duration::from_millis(1500));
    }
    write_file(dir.path(), "repaired", "");

    wait_until("the gap", || {
        scrape::get(port, "/readyz").is_some_and(|body| body.contains(r#""cause":"gaps""#))
    });
    process.stop().assert_code(0);
}

#[test]
#[ignore = "needs docker"]
fn a_source_whose_only_container_has_no_log_is_not_ready() {
    use crate::harness::services::{docker, unique};
    let dir = test_dir();
    let name = unique("no-log");
    let _container = docker().shell(name.clone(), "exec sleep 600").option("--log-driver=none").start();
    let pipeline = json!({ "sources": { "in": { "docker": { "targets": [name] } } }, "sinks": { "out": { "blackhole": {} } } });
    write_file(dir.path(), "p.yaml", pipeline.to_string());

    let port = scrape::port();
    let run = mcpp(["run", "p.yaml", "--data-dir=data", &format!("--api=127.0.0.1:{port}")]);
    let _process = run.env("DOCKER_HOST", docker().host()).current_dir(dir.path()).start();

    wait_until("the fault", || {
        scrape::get_with_status(port, "/readyz", 503).is_some_and(|body| body.contains("log driver"))
    });
}

#[test]
fn a_new_pipeline_does_not_call_its_running_sibling_stopped() {
    let dir = test_dir();
    write_file(dir.path(), "in.log", "INFO one\n");
    let down = MockServer::start(|_| HttpReply::status(503));
    run_once(dir.path(), &json!({ "http": { "url": down.url() }, "spool": true })).output().assert_code(3);
    let other = json!({ "sources": { "in": { "file": { "paths": ["in.log"] } } }, "sinks": { "out": { "console": {} } } });
    write_file(dir.path(), "q.yaml", other.to_string());

    let both = mcpp(["run", "p.yaml", "q.yaml", "--data-dir=data"]).current_dir(dir.path()).start();
    wait_until("the line", || both.stdout_so_far().contains("one"));
    assert!(!both.stop().stderr.contains("adopted"));
}
