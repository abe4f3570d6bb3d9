//! More containers than fit an in-memory merge: `mcpp logs` without `--follow` sorts their output through a temporary
//! file, with a bounded number of open files and connections.

use std::io::Write;
use std::path::Path;
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use crate::harness::mock_engine::{MockEngine, Reply};
use crate::harness::{isolated, mcpp, wait_until};
use serde_json::{Value, json};

/// Number of containers; more than are read concurrently.
const MANY: usize = 700;

/// Lines per container.
const LINES: usize = 12;

fn id(number: usize) -> String {
    format!("{number:064x}")
}

/// The time of a line. Times are unique and interleave across containers.
fn time(container: usize, line: usize) -> String {
    let micros = line * MANY + container * 389 % MANY;
    let time = chrono::DateTime::from_timestamp_micros(1_769_500_000_000_000 + micros as i64).unwrap();
    time.to_rfc3339_opts(chrono::SecondsFormat::Nanos, true)
}

fn text(container: usize, line: usize, padding: usize) -> String {
    format!("ERROR <<{container}-{line}>> {}", "x".repeat(padding))
}

/// Expected output of `mcpp logs --format raw --timestamps`.
fn expected_output(padding: usize) -> String {
    let mut lines: Vec<(String, String)> = Vec::new();
    for container in 0..MANY {
        lines.extend((0..LINES).map(|line| (time(container, line), text(container, line, padding))));
    }
    lines.sort();
    lines.into_iter().map(|(time, text)| format!("{time} {text}\n")).collect()
}

fn json_file(container: usize, padding: usize) -> Vec<u8> {
    let mut out = Vec::new();
    for line in 0..LINES {
        let log = text(container, line, padding) + "\n";
        let record = json!({ "log": log, "stream": "stdout", "time": time(container, line) });
        writeln!(out, "{record}").unwrap();
    }
    out
}

fn frames(container: usize, padding: usize) -> Vec<u8> {
    let mut out = b"HTTP/1.1 200 OK\r\nConnection: close\r\n\r\n".to_vec();
    for line in 0..LINES {
        let record = format!("{} {}\n", time(container, line), text(container, line, padding));
        out.extend_from_slice(&[1, 0, 0, 0]);
        out.extend_from_slice(&(record.len() as u32).to_be_bytes());
        out.extend_from_slice(record.as_bytes());
    }
    out
}

/// A mock container engine with [`MANY`] containers and their log files in `dir`. `logs` serves the log requests.
fn engine(dir: &Path, logs: impl Fn(usize) -> Reply + Send + Sync + 'static) -> MockEngine {
    let dir = dir.to_owned();
    let list: Vec<Value> = (0..MANY)
        .map(|number| {
            json!({ "Id": id(number), "Names": [format!("/many-{number}")], "State": "exited", "Labels": { "mcpp.collect": "true" } })
        })
        .collect();
    MockEngine::with_containers(json!(list), move |path| {
        let (id, rest) = path.strip_prefix("/containers/")?.split_once('/')?;
        let number = usize::from_str_radix(id, 16).ok()?;
        if rest.starts_with("logs") {
            return Some(logs(number));
        }
        let path = dir.join(format!("{number}-json.log"));
        Some(Reply::Json(
            200,
            json!({ "Id": id, "Name": format!("/many-{number}"), "LogPath": path, "State": { "Status": "exited", "ExitCode": 0 },
                "Config": { "Labels": { "mcpp.collect": "true" } } }),
        ))
    })
}

fn write_files(dir: &Path, padding: usize) {
    for number in 0..MANY {
        std::fs::write(dir.join(format!("{number}-json.log")), json_file(number, padding)).unwrap();
    }
}

/// `mcpp logs --all`, run after a shell setup command.
fn logs_in_shell(shell: &str, engine: &MockEngine, tmp: &Path, args: &[&str]) -> Command {
    let mut command = isolated("sh");
    command.args(["-c", &format!("{shell}; exec \"$@\""), "sh", env!("CARGO_BIN_EXE_mcpp"), "logs", "--all"]);
    command.args(["--format", "raw", "--timestamps", "--host", &engine.host()]).args(args);
    command.env("TMPDIR", tmp);
    command
}

#[track_caller]
fn assert_output(output: &[u8], padding: usize) {
    let (ours, truth) = (String::from_utf8_lossy(output), expected_output(padding));
    let differ = ours.lines().zip(truth.lines()).find(|(a, b)| a != b);
    assert_eq!(differ, None, "{} of {} bytes", ours.len(), truth.len());
    assert_eq!(ours.len(), truth.len());
}

#[test]
fn files_of_many_containers_are_sorted_with_few_of_them_open() {
    let dir = crate::harness::test_dir();
    write_files(dir.path(), 10);
    let engine = engine(dir.path(), |_| Reply::Json(500, json!({ "message": "the files are there" })));
    let output = logs_in_shell("ulimit -n 640", &engine, dir.path(), &["--read", "file"]).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    assert_output(&output.stdout, 10);
}

#[test]
fn api_logs_of_many_containers_are_sorted_with_few_connections() {
    let dir = crate::harness::test_dir();
    let (open, most) = (Arc::new(AtomicUsize::new(0)), Arc::new(AtomicUsize::new(0)));
    let seen = most.clone();
    let engine = engine(dir.path(), move |number| {
        most.fetch_max(open.fetch_add(1, Ordering::SeqCst) + 1, Ordering::SeqCst);
        // The first responses are slow; the others must not overtake them.
        std::thread::sleep(Duration::from_millis(if number < 20 { 900 } else { 20 }));
        open.fetch_sub(1, Ordering::SeqCst);
        Reply::Bytes(frames(number, 10))
    });
    let output = logs_in_shell(":", &engine, dir.path(), &["--read", "api"]).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    assert_output(&output.stdout, 10);
    assert!(seen.load(Ordering::SeqCst) <= 512, "{seen:?}");
}

#[test]
fn tail_is_exact_with_a_slow_container_engine() {
    let dir = crate::harness::test_dir();
    let engine = engine(dir.path(), |number| {
        std::thread::sleep(Duration::from_millis(if number % 2 == 0 { 1600 } else { 0 }));
        Reply::Bytes(frames(number, 10))
    });
    // Few enough for a merge in memory.
    let some = ["many-1", "many-2", "many-3", "many-4", "--read", "api", "--format", "raw", "--tail", "5"];
    let output = mcpp(["logs", "--host", &engine.host()]).args(some).output().assert_code(0);
    let mut expected: Vec<(String, String)> = Vec::new();
    for container in 1..=4 {
        expected.extend((0..LINES).map(|line| (time(container, line), text(container, line, 10))));
    }
    expected.sort();
    let expected: Vec<&str> = expected[expected.len() - 5..].iter().map(|(_, text)| text.as_str()).collect();
    assert_eq!(output.text().lines().collect::<Vec<_>>(), expected);
    // Too many for a merge in memory.
    write_files(dir.path(), 10);
    let tail = logs_in_shell(":", &engine, dir.path(), &["--read", "file", "--tail", "7"]).output().unwrap();
    let truth = expected_output(10);
    let expected: Vec<&str> = truth.lines().collect();
    let tail = String::from_utf8_lossy(&tail.stdout).into_owned();
    assert_eq!(tail.lines().collect::<Vec<_>>(), expected[expected.len() - 7..]);
}

/// Enough padding to force a spill to a temporary file.
const SPILL_PADDING: usize = 4000;

#[test]
#[ignore = "needs root"]
fn full_temporary_directory_is_a_clear_error() {
    let dir = crate::harness::test_dir();
    write_files(dir.path(), SPILL_PADDING);
    let engine = engine(dir.path(), |_| Reply::Json(500, json!({})));
    let tmp = dir.path().join("tmp");
    std::fs::create_dir(&tmp).unwrap();
    let output = logs_in_shell(":", &engine, &tmp, &["--read", "file"]).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    assert_output(&output.stdout, SPILL_PADDING);
    assert_eq!(std::fs::read_dir(&tmp).unwrap().count(), 0, "nothing is left");
    let shell = "mount -t tmpfs -o size=4m tmpfs \"$TMPDIR\" || exit 99";
    let mut full = Command::new("unshare");
    let inner = logs_in_shell(shell, &engine, &tmp, &["--read", "file"]);
    full.args(["--map-root-user", "--mount"]).arg(inner.get_program()).args(inner.get_args());
    full.env("TMPDIR", &tmp).env("HOME", "/nonexistent");
    let output = full.output().unwrap();
    let reported = String::from_utf8_lossy(&output.stderr);
    assert_eq!(output.status.code(), Some(1), "{reported}");
    assert!(reported.contains(&format!("a temporary file in {}", tmp.display())), "{reported}");
    assert!(reported.contains("No space left") && reported.contains("TMPDIR"), "{reported}");
}

#[test]
fn ctrl_c_leaves_no_temporary_file() {
    let dir = crate::harness::test_dir();
    let tmp = dir.path().join("tmp");
    std::fs::create_dir(&tmp).unwrap();
    // The last requests never get a response.
    let engine = engine(dir.path(), |number| match number {
        690.. => Reply::Hang(b"HTTP/1.1 200 OK\r\nConnection: close\r\n\r\n".to_vec()),
        number => Reply::Bytes(frames(number, SPILL_PADDING)),
    });
    let process = mcpp(["logs", "--all", "--format", "raw", "--read", "api", "--host", &engine.host()])
        .env("TMPDIR", tmp.to_str().unwrap())
        .start();
    let fds = format!("/proc/{}/fd", process.pid());
    wait_until("a temporary file", || {
        let all = std::fs::read_dir(&fds).unwrap().filter_map(|fd| std::fs::read_link(fd.ok()?.path()).ok());
        all.filter(|path| path.starts_with(&tmp)).count() > 0
    });
    process.signal("INT");
    process.wait().assert_code(130);
    assert_eq!(std::fs::read_dir(&tmp).unwrap().count(), 0);
}
