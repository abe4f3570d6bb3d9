//! A `file` sink that cannot write spools its events, and stops neither another sink nor its own other files.

use std::fs::{self, Permissions};
use std::os::unix::fs::{PermissionsExt as _, symlink};
use std::path::Path;

use serde_json::json;

use crate::harness::{Mcpp, export, mcpp, spooled, test_dir, wait_until, write_file};

/// Many times the pipeline's memory.
const LINES: usize = 20_000;

/// Writes the log, and a pipeline that copies it to `path` and to `healthy.ndjson`.
fn prepare(dir: &Path, path: &str) {
    let line = |number: usize| {
        format!("{}\n", json!({ "number": number, "team": (["red", "blue"][number % 2]), "msg": "paid" }))
    };
    write_file(dir, "app.log", String::from_iter((0..LINES).map(line)));
    let pipeline = json!({
        "memory": "1MiB",
        "sources": { "app": { "file": { "paths": ["app.log"] } } },
        "stages": [{ "parse": "auto" }],
        "sinks": { "copy": { "file": { "path": path } }, "healthy": { "file": { "path": "healthy.ndjson" } } },
    });
    write_file(dir, "pipeline.yaml", pipeline.to_string());
}

fn run(dir: &Path) -> Mcpp {
    mcpp(["run", "pipeline.yaml", "--data-dir", "data"]).current_dir(dir).without_privileges()
}

fn wait_for_lines(path: &Path, lines: usize) {
    wait_until(path.to_str().unwrap(), || {
        fs::read_to_string(path).is_ok_and(|text| text.lines().count() >= lines)
    });
}

fn numbers(path: &Path) -> Vec<usize> {
    export::parse(&fs::read(path).unwrap())
        .iter()
        .map(|event| event["number"].as_u64().unwrap() as usize)
        .collect()
}

#[test]
fn full_disk_gets_each_line_once_after_a_stop_or_a_replay() {
    for is_replayed in [false, true] {
        let dir = test_dir();
        let (dir, copy) = (dir.path(), dir.path().join("copy.ndjson"));
        prepare(dir, "copy.ndjson");
        symlink("/dev/full", &copy).unwrap();
        let process = run(dir).start();
        wait_for_lines(&dir.join("healthy.ndjson"), LINES);
        process.stop().assert_code(3).assert_stderr_contains("20000 events of sink copy in the spool");

        if is_replayed {
            // The most that a kill can leave in both the spool and the replay.
            fs::remove_file(dir.join("data/pipeline/pipeline.checkpoint")).unwrap();
        }
        fs::remove_file(&copy).unwrap();
        run(dir).args(["--once"]).output().assert_code(0);
        assert!(numbers(&copy).into_iter().eq(0..LINES));
        assert_eq!(spooled(&dir.join("data")), 0);
    }
}

#[test]
fn a_replay_into_the_spool_is_written_once_although_a_kill_separates_the_copies() {
    let dir = test_dir();
    let (dir, copy) = (dir.path(), dir.path().join("copy.ndjson"));
    prepare(dir, "copy.ndjson");
    symlink("/dev/full", &copy).unwrap();
    for run_number in 1..=2 {
        // Each run reads the log from its start, as after a kill before its first checkpoint.
        let _ = fs::remove_file(dir.join("data/pipeline/pipeline.checkpoint"));
        let process = run(dir).start();
        wait_for_lines(&dir.join("healthy.ndjson"), run_number * LINES);
        process.stop().assert_code(3).assert_stderr_contains("20000 events of sink copy in the spool");
    }

    fs::remove_file(&copy).unwrap();
    run(dir).args(["--once"]).failpoint("file-written", 3).output().assert_aborted_at("file-written");
    run(dir).args(["--once"]).output().assert_code(0);

    assert!(numbers(&copy).into_iter().eq(0..LINES));
}

#[test]
fn unwritable_folder_catches_up_in_order_and_a_job_waits_for_it() {
    let dir = test_dir();
    let (dir, red) = (dir.path(), dir.path().join("teams/red"));
    prepare(dir, "teams/{team}/log.ndjson");
    fs::create_dir_all(&red).unwrap();
    fs::set_permissions(&red, Permissions::from_mode(0o555)).unwrap();

    let process = run(dir).args(["--once"]).start();
    wait_for_lines(&dir.join("healthy.ndjson"), LINES);
    wait_for_lines(&dir.join("teams/blue/log.ndjson"), LINES / 2);
    fs::set_permissions(&red, Permissions::from_mode(0o755)).unwrap();

    process.wait().assert_code(0).assert_stderr_contains("Permission denied");
    assert!(numbers(&red.join("log.ndjson")).into_iter().eq((0..LINES).step_by(2)));
    assert!(numbers(&dir.join("teams/blue/log.ndjson")).into_iter().eq((1..LINES).step_by(2)));
}

#[test]
fn a_console_beside_another_sink_keeps_the_order_of_time() {
    let dir = test_dir();
    for (name, seconds) in [("a.log", [1, 3]), ("b.log", [2, 4])] {
        write_file(
            dir.path(),
            name,
            seconds.map(|second| format!("2026-01-27T10:00:0{second}Z INFO step{second}\n")).concat(),
        );
    }
    let pipeline = json!({
        "sources": { "app": { "file": { "paths": ["*.log"] } } },
        "stages": [{ "parse": "auto" }],
        "sinks": { "copy": { "file": { "path": "copy" } }, "view": { "console": { "path": "view", "order": "time" } } },
    });
    write_file(dir.path(), "pipeline.yaml", pipeline.to_string());
    run(dir.path()).args(["--once"]).output().assert_code(0);

    let view = fs::read_to_string(dir.path().join("view")).unwrap();
    assert!([1, 2, 3, 4].map(|second| view.find(&format!("step{second}")).unwrap()).is_sorted(), "{view}");
}
