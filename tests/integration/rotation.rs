//! Rotations that coincide with restarts, closed files and scarce descriptors: every line arrives once.

use std::cell::Cell;
use std::fs;
use std::time::Duration;

use serde_json::json;

use crate::harness::{Process, TestDir, append, export, mcpp, test_dir, wait_until, write_file};

/// A directory of logs with numbered lines, and a pipeline that reads it.
struct Logs {
    dir: TestDir,
    written: Cell<u64>,
}

impl Logs {
    fn new(kind: &str, pattern: &str, start: &str) -> Logs {
        let dir = test_dir();
        let pipeline = json!({
            "start": start,
            "sources": { "in": { kind: { "paths": [format!("logs/{pattern}")] } } },
            "sinks": { "out": { "file": { "path": "out" } } },
        });
        write_file(dir.path(), "p.yaml", pipeline.to_string());
        fs::create_dir(dir.path().join("logs")).unwrap();
        Logs { dir, written: Cell::new(0) }
    }

    fn matching(pattern: &str) -> Logs {
        Logs::new("file", pattern, "oldest")
    }

    fn write(&self, name: &str) {
        let n = self.written.replace(self.written.get() + 1);
        append(self.dir.path().join("logs").join(name), format!("2026-01-27T16:47:30Z stdout F <<n-{n}>>\n"));
    }

    /// Runs shell commands in the directory. Later files get later modification times.
    fn shell(&self, script: &str) {
        let script = format!("cd logs; {script}; sleep 0.05");
        assert!(
            crate::harness::isolated("sh")
                .args(["-ec", &script])
                .current_dir(self.dir.path())
                .status()
                .unwrap()
                .success()
        );
    }

    /// Starts the pipeline with few descriptors, and waits for the lines written so far.
    fn start(&self) -> Process {
        let process = mcpp(["run", "p.yaml", "--data-dir", "data"])
            .current_dir(self.dir.path())
            .max_open_files(64)
            .start();
        wait_until("a checkpoint", || self.dir.path().join("data/p/p.checkpoint").exists());
        self.wait();
        process
    }

    fn wait(&self) {
        wait_until("all lines", || {
            let text = fs::read_to_string(self.dir.path().join("out")).unwrap_or_default();
            (0..self.written.get()).all(|n| text.contains(&format!("<<n-{n}>>")))
        });
    }

    /// Stops the pipeline once a scan could have repeated lines, and checks the output.
    fn stop(&self, process: Process) {
        self.wait();
        pause(2);
        let output = process.stop().assert_code(0);
        assert!(!output.stderr.contains("Too many open files"), "{}", output.stderr);
        let events = export::read(&self.dir.path().join("out"));
        assert_eq!(events.len() as u64, self.written.get(), "{events:?}");
        assert!(events.iter().all(|event| export::message(event).starts_with("<<")), "{events:?}");
    }
}

fn pause(seconds: u64) {
    std::thread::sleep(Duration::from_secs(seconds));
}

#[test]
fn closed_files_continue_in_their_copies() {
    for (pattern, rotate) in [
        ("*.log", "cp $f $f.1; : > $f"),
        ("*.log", "mv $f $f.1; gzip $f.1"),
        ("**/*", "mkdir -p old; mv $f old/$f.1"),
        ("*", "mv $f ${f%log}1.log; gzip ${f%log}1.log"),
    ] {
        let logs = Logs::matching(pattern);
        let write_all = || (0..100).for_each(|n| logs.write(&format!("app{n}x.log")));
        write_all();
        let process = logs.start();
        process.signal("STOP");
        write_all();
        logs.shell(&format!("for f in *.log; do {rotate}; done"));
        write_all();
        process.signal("CONT");
        logs.stop(process);
        logs.stop(logs.start());
    }
}

#[test]
fn a_stop_right_after_a_rotation_does_not_repeat_the_compressed_file() {
    let logs = Logs::matching("*");
    logs.write("app.log");
    let process = logs.start();
    process.signal("STOP");
    logs.write("app.log");
    logs.shell("mv app.log app.1.log; gzip app.1.log");
    logs.write("app.log");
    process.signal("CONT");
    logs.wait();
    process.stop().assert_code(0);
    logs.stop(logs.start());
}

#[test]
fn a_late_successor_does_not_repeat_the_rotated_file() {
    let logs = Logs::new("container_files", "*.log", "oldest");
    logs.write("0.log");
    let process = logs.start();
    logs.shell("mv 0.log 0.log.20260127-164730; sleep 5");
    logs.write("0.log");
    logs.stop(process);
}

#[test]
fn compressed_rotations_within_the_pattern_are_read_once() {
    let logs = Logs::matching("*");
    logs.write("app.log");
    let process = logs.start();
    for _ in 0..3 {
        logs.shell("for n in 2 1; do [ ! -e app.$n.log.gz ] || mv app.$n.log.gz app.$((n + 1)).log.gz; done");
        logs.shell(
            "mv app.log app.1.log; : > app.log; (sleep 0.3; gzip) < app.1.log > app.1.log.gz; rm app.1.log",
        );
        // The reader stays on the old file until the new one has text.
        pause(2);
        logs.write("app.log");
        logs.wait();
        pause(3);
    }
    logs.stop(process);
    logs.stop(logs.start());
}

#[test]
fn start_now_reads_a_file_created_after_a_run_without_files() {
    let logs = Logs::new("file", "*.log", "now");
    logs.stop(logs.start());
    logs.write("app.log");
    logs.stop(logs.start());
}

#[test]
fn an_empty_log_that_is_written_and_rotated_between_runs_is_read() {
    for rotate in
        ["mv app.log app.log.1", "cp app.log app.log.1; : > app.log", "mv app.log app.log.1; gzip app.log.1"]
    {
        let logs = Logs::matching("*.log");
        logs.shell(": > app.log");
        logs.stop(logs.start());
        logs.write("app.log");
        logs.shell(rotate);
        logs.write("app.log");
        logs.stop(logs.start());
    }
}

#[test]
fn a_log_that_is_still_empty_at_a_restart_gets_its_framing_later() {
    let logs = Logs::new("file", "*.log", "now");
    logs.shell(": > app.log");
    logs.stop(logs.start());
    logs.write("other.log");
    let process = logs.start();
    logs.write("app.log");
    logs.stop(process);
}

#[test]
fn late_writes_to_a_quiet_renamed_file_are_read_across_a_restart() {
    let logs = Logs::matching("*.log");
    logs.write("app.log");
    let process = logs.start();
    logs.shell("touch -d '1 hour ago' app.log; mv app.log app.log.1");
    logs.write("app.log");
    logs.stop(process);
    logs.write("app.log.1");
    logs.stop(logs.start());
}

#[test]
fn every_rotation_between_runs_is_read_if_the_date_precedes_the_extension() {
    let logs = Logs::matching("*.log");
    logs.write("app.log");
    logs.stop(logs.start());
    for day in 1..4 {
        logs.shell(&format!("mv app.log app-2026-01-0{day}.log; gzip app-*.log"));
        logs.write("app.log");
    }
    logs.shell("echo 'another log' | gzip > app-1-2-3.log.gz");
    logs.stop(logs.start());
}
