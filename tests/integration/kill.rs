//! Kills `mcpp run` at failpoints and at random, and checks that nothing is lost or duplicated.

use std::path::Path;

use crate::harness::writer::{Framing, Log, grow};
use crate::harness::{export, mcpp, require_failpoints, wait_until};

/// Number of kills at failpoints.
const KILLS: usize = 50;

/// Failpoints that are reached only at shutdown.
const SHUTDOWN_FAILPOINTS: &[&str] = &["lanes-done", "sinks-done"];

/// All failpoints, collected from the source code so that none is missed.
fn failpoints() -> Vec<String> {
    let found = crate::harness::failpoints();
    // Container engine, Kafka and network sink failpoints are covered by tests/integration/docker_kill.rs, tests/integration/kafka.rs and
    // tests/integration/delivery_kill.rs; those of notifications by tests/integration/notify_incidents.rs, and
    // those of transactions by tests/integration/deploy.rs.
    let elsewhere = ["docker-", "kafka-", "deliver-", "spool-", "notify-", "transaction-"];
    found.into_iter().filter(|point| !elsewhere.iter().any(|prefix| point.starts_with(prefix))).collect()
}

/// A pipeline from a file and a container's log into one rotated file.
fn pipeline(dir: &Path) -> String {
    let root = dir.display();
    crate::harness::write_file(
        dir,
        "pipeline.yaml",
        format!(
            "name: kill\n\
             lanes: ${{LANES:-2}}\n\
             sources:\n\
             \x20 app: {{ file: {{ paths: ['{root}/app.log'] }} }}\n\
             \x20 boxes: {{ container_files: {{ paths: ['{root}/containers/*/*-json.log'] }} }}\n\
             stages:\n\
             \x20 - parse: auto\n\
             sinks:\n\
             \x20 out: {{ file: {{ path: '{root}/out.ndjson', rotate: {{ size: 256KiB, gzip: true }} }} }}\n"
        ),
    )
}

fn logs(dir: &Path, per_file: u64) -> Vec<Log> {
    let id = "3f4e5d6c7b8a90123f4e5d6c7b8a90123f4e5d6c7b8a90123f4e5d6c7b8a9012";
    let boxed = dir.join(format!("containers/{id}/{id}-json.log"));
    vec![
        Log::new(&dir.join("app.log"), "app", Framing::Text, per_file, true),
        Log::new(&boxed, "box", Framing::JsonFile, per_file, true),
    ]
}

fn run(dir: &Path, pipeline: &str) -> crate::harness::Mcpp {
    mcpp(["run", pipeline, "--data-dir"]).args([dir.join("data")])
}

/// Reads the rest in a final, uninterrupted run, then asserts that every line is present once and in order.
fn finish_and_verify(dir: &Path, pipeline: &str, logs: &[Log]) {
    let out = dir.join("out.ndjson");
    let process = run(dir, pipeline).start();
    let last: Vec<(String, u64)> =
        logs.iter().flat_map(Log::counts).filter(|(_, count)| *count > 0).collect();
    wait_until("the last lines", || {
        let text = String::from_utf8(export::bytes(&out)).unwrap();
        last.iter().all(|(name, count)| text.contains(&format!("<<{name}-{}>>", count - 1)))
    });
    process.stop().assert_code(0);
    let events = export::read(&out);
    export::assert_unique_ids(&events);
    for (name, count) in last {
        export::assert_all_numbers(&events, &name, count);
    }
}

/// Runs once to open every log. Lines rotated away before the first run would not be read.
fn open_logs_once(dir: &Path, pipeline: &str, mut logs: Vec<Log>) -> Vec<Log> {
    logs.iter_mut().for_each(|log| log.write(20));
    let process = run(dir, pipeline).start();
    let out = dir.join("out.ndjson");
    wait_until("the first lines", || {
        let text = String::from_utf8(export::bytes(&out)).unwrap();
        logs.iter()
            .flat_map(Log::counts)
            .all(|(name, count)| count == 0 || text.contains(&format!("<<{name}-0>>")))
    });
    process.stop().assert_code(0);
    logs
}

#[test]
fn reads_every_line_across_rotations() {
    let dir = crate::harness::test_dir();
    let pipeline = pipeline(dir.path());
    let writer = grow(open_logs_once(dir.path(), &pipeline, logs(dir.path(), 500)), 20);
    let process = run(dir.path(), &pipeline).start();
    wait_until("rotations", || writer.rotations() >= 8);
    let logs = writer.finish();
    println!("{}", process.stop().assert_code(0).stderr);
    finish_and_verify(dir.path(), &pipeline, &logs);
}

#[test]
fn kill_at_each_failpoint_loses_and_duplicates_nothing() {
    require_failpoints();
    let dir = crate::harness::test_dir();
    let pipeline = pipeline(dir.path());
    let writer = grow(open_logs_once(dir.path(), &pipeline, logs(dir.path(), 3000)), 20);
    let points = failpoints();
    assert!(points.len() >= 20, "{points:?}");
    for process in 0..KILLS.max(points.len()) {
        let point = &points[process % points.len()];
        let count = 1 + (process / points.len()) as u32;
        if process % 10 == 5 {
            // Stay down for more than two rotations.
            let before = writer.rotations();
            wait_until("two rotations", || writer.rotations() >= before + 2);
        }
        // Only idle input triggers a timed flush.
        let silent = point.contains("cut");
        writer.pause(silent);
        let count = if silent { 1 } else { count };
        // A single lane runs on the reader's thread; several have their own threads.
        let lanes = if (process / points.len()).is_multiple_of(2) { "2" } else { "1" };
        let started = run(dir.path(), &pipeline).env("LANES", lanes).failpoint(point, count).start();
        let done = if SHUTDOWN_FAILPOINTS.contains(&point.as_str()) {
            let before = writer.rotations();
            wait_until("a rotation", || writer.rotations() > before);
            started.stop()
        } else {
            started.wait()
        };
        print!("{}", done.stderr);
        done.assert_aborted_at(&format!("{point}:{count}"));
        writer.pause(false);
    }
    finish_and_verify(dir.path(), &pipeline, &writer.finish());
}

#[test]
fn kill_at_any_time_loses_and_duplicates_nothing() {
    let dir = crate::harness::test_dir();
    let pipeline = pipeline(dir.path());
    let writer = grow(open_logs_once(dir.path(), &pipeline, logs(dir.path(), 1500)), 20);
    let mut random = crate::harness::SEED;
    for _ in 0..12 {
        random ^= random << 13;
        random ^= random >> 7;
        random ^= random << 17;
        let lanes = if random.is_multiple_of(2) { "2" } else { "1" };
        let process = run(dir.path(), &pipeline).env("LANES", lanes).start();
        std::thread::sleep(std::time::Duration::from_millis(random / 2 % 2000));
        print!("{}", process.kill().stderr);
    }
    finish_and_verify(dir.path(), &pipeline, &writer.finish());
}

#[test]
fn logs_renamed_within_the_pattern_are_read_once_despite_kills() {
    let dir = crate::harness::test_dir();
    let root = dir.path().display();
    let pipeline = crate::harness::write_file(
        dir.path(),
        "pipeline.yaml",
        format!(
            "name: renamed\n\
             sources:\n\
             \x20 conn: {{ file: {{ paths: ['{root}/conn*.log'] }} }}\n\
             stages:\n\
             \x20 - parse: auto\n\
             sinks:\n\
             \x20 out: {{ file: {{ path: '{root}/out.ndjson' }} }}\n"
        ),
    );
    let path = dir.path().join("conn.log");
    let mut written = 0;
    let mut write = |lines: u64| {
        let line = |number| format!("2026-01-27T16:47:00Z INFO request <<conn-{number}>>\n");
        crate::harness::append(&path, (written..written + lines).map(line).collect::<String>());
        written += lines;
        written
    };
    let out = dir.path().join("out.ndjson");
    let has = |number: u64| {
        String::from_utf8_lossy(&export::bytes(&out)).contains(&format!("<<conn-{}>>", number - 1))
    };
    for turn in 1..=12u64 {
        let process = run(dir.path(), &pipeline).start();
        let last = write(20);
        if turn % 3 > 0 {
            wait_until("the last line", || has(last));
        }
        std::fs::rename(&path, dir.path().join(format!("conn.{turn}.log"))).unwrap();
        let last = write(20);
        if turn % 2 > 0 {
            wait_until("the new file's last line", || has(last));
        }
        std::thread::sleep(std::time::Duration::from_millis(turn * 137 % 1100));
        process.kill();
    }
    let last = write(1);
    let process = run(dir.path(), &pipeline).start();
    // Each file's last line may be buffered for a second, awaiting a continuation.
    wait_until("every line", || (1..=last).all(&has));
    // Longer than the scan interval for new files.
    std::thread::sleep(std::time::Duration::from_millis(1500));
    process.stop().assert_code(0);
    let events = export::read(&out);
    export::assert_unique_ids(&events);
    // All lines are present, so the count rules out duplicates. Each file is a partition, so order is not checked.
    assert_eq!(events.len() as u64, last);
}
