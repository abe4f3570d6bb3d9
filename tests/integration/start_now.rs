//! `start: now` with a container engine that fails, so that a log file is opened late.

use crate::harness::mock_engine::{MockEngine, Reply};
use crate::harness::{Process, TestDir, append, mcpp, test_dir, wait_until, write_file};
use mcpp::base::event::time::{HOUR, to_rfc3339, unix_now};
use serde_json::json;

/// A pipeline for the container `late`, whose log has an old line.
struct Host(TestDir);

impl Host {
    fn new() -> Host {
        let host = Host(test_dir());
        host.select(&["late"]);
        write_file(host.0.path(), "log", "");
        host.log(HOUR, "before the start");
        host
    }

    fn select(&self, targets: &[&str]) {
        let socket = format!("unix://{}/socket", self.0.path().display());
        let pipeline = json!({
            "sources": { "in": { "docker": { "targets": targets, "host": socket } } },
            "start": "now",
            "sinks": { "out": { "console": {} } },
        });
        write_file(self.0.path(), "p.yaml", pipeline.to_string());
    }

    fn log(&self, age: i64, text: &str) {
        let line =
            json!({ "log": format!("{text}\n"), "stream": "stderr", "time": to_rfc3339(unix_now() - age) });
        append(self.0.path().join("log"), format!("{line}\n"));
    }

    /// Starts an engine that fails inspections until `repair`. An unlisted container appears with an event.
    fn start_engine(&self, is_listed: bool) -> MockEngine {
        self.start_engine_with(is_listed, (!is_listed).then_some("start"))
    }

    fn start_engine_with(&self, is_listed: bool, action: Option<&str>) -> MockEngine {
        let dir = self.0.path();
        let inspected = json!({ "Id": "late", "Name": "late", "State": { "Status": "running" }, "LogPath": dir.join("log") });
        let event = json!({ "Type": "container", "Action": action, "Actor": { "ID": "late", "Attributes": { "name": "late" } } });
        let events =
            action.map(|_| format!("{:x}\r\n{event}\n\r\n", event.to_string().len() + 1)).unwrap_or_default();
        let listed = json!(
            is_listed.then(|| json!({ "Id": "late", "Names": ["late"], "State": "running" })).as_slice()
        );
        let repaired = dir.join("repaired");
        let engine = MockEngine::with_containers(listed, move |path| {
            if path.starts_with("/events") && !path.contains("until") {
                return Some(Reply::Hang(
                    format!("HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n{events}").into(),
                ));
            }
            let status = if repaired.exists() { 200 } else { 500 };
            path.starts_with("/containers/late/json").then(|| Reply::Json(status, inspected.clone()))
        });
        std::os::unix::fs::symlink(engine.socket(), dir.join("link")).unwrap();
        std::fs::rename(dir.join("link"), dir.join("socket")).unwrap();
        engine
    }

    fn repair(&self) {
        write_file(self.0.path(), "repaired", "");
    }

    fn run(&self) -> Process {
        mcpp(["run", "p.yaml", "--data-dir=data"]).current_dir(self.0.path()).start()
    }

    fn run_until(&self, warning: &str) -> Process {
        let run = self.run();
        wait_until(warning, || run.stderr_so_far().contains(warning));
        run
    }
}

fn assert_reads_only_the_new_line(run: &Process) {
    wait_until("its log", || run.stdout_so_far().contains("during the wait"));
    assert!(!run.stdout_so_far().contains("before the start"));
}

#[test]
fn a_file_that_is_found_late_is_read_from_the_first_start_even_after_a_restart() {
    for restarts in [false, true] {
        let host = Host::new();
        let _engine = host.start_engine(true);
        let mut run = host.run_until("cannot inspect late");
        host.log(0, "during the wait");
        if restarts {
            run.stop().assert_code(0);
            run = host.run();
        }
        host.repair();
        assert_reads_only_the_new_line(&run);
    }
}

#[test]
fn the_wait_for_the_engine_loses_no_line() {
    let host = Host::new();
    host.repair();
    let run = host.run_until("waiting for it");
    host.log(0, "during the wait");
    // A prompt start skips to the end of the file.
    std::thread::sleep(std::time::Duration::from_secs(2));
    let _engine = host.start_engine(true);
    assert_reads_only_the_new_line(&run);
}

#[test]
fn a_restart_within_the_backlog_skips_its_rest() {
    let host = Host::new();
    let _engine = host.start_engine(true);
    host.run_until("cannot inspect late").stop().assert_code(0);
    host.repair();
    mcpp(["run", "p.yaml", "--data-dir=data", "--once"]).current_dir(host.0.path()).output().assert_code(0);
    host.log(HOUR, "before the start");
    host.log(0, "during the wait");
    assert_reads_only_the_new_line(&host.run());
}

#[test]
fn a_new_container_that_was_never_inspected_is_read_whole_after_the_selection_changes() {
    let host = Host::new();
    let _first = host.start_engine(false);
    host.run_until("cannot inspect late").stop().assert_code(0);
    let _second = host.start_engine(true);
    host.repair();
    host.select(&["late", "other"]);
    let run = host.run();
    wait_until("its first line", || run.stdout_so_far().contains("before the start"));
}

#[test]
fn restarts_during_the_wait_for_the_engine_lose_no_line() {
    let host = Host::new();
    host.repair();
    host.run_until("waiting for it").stop().assert_code(0);
    host.log(0, "during the wait");
    host.run_until("waiting for it").stop().assert_code(0);
    let _engine = host.start_engine(true);
    assert_reads_only_the_new_line(&host.run());
}

#[test]
fn a_changed_selection_skips_the_past_of_its_new_containers() {
    let host = Host::new();
    let _engine = host.start_engine(true);
    host.select(&["other"]);
    host.run_until("no container matches").stop().assert_code(0);
    host.log(0, "before the start");
    host.select(&["late"]);
    let run = host.run_until("cannot inspect late");
    host.log(0, "during the wait");
    host.repair();
    assert_reads_only_the_new_line(&run);
}

#[test]
fn the_start_time_of_a_removed_container_leaves_the_checkpoint() {
    let host = Host::new();
    let has_time = || {
        let checkpoint = std::fs::read_to_string(host.0.path().join("data/p/p.checkpoint")).unwrap();
        checkpoint.contains("in/late")
    };
    let _first = host.start_engine(true);
    host.run_until("cannot inspect late").stop().assert_code(0);
    assert!(has_time());
    let _second = host.start_engine_with(true, Some("destroy"));
    let _run = host.run();
    wait_until("its removal", || !has_time());
}
