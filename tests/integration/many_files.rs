//! More files than stay open: every line arrives once, and no work is repeated for each file.

use std::fs;
use std::ops::Range;
use std::path::PathBuf;

use serde_json::json;

use crate::harness::{Mcpp, TestDir, append, export, mcpp, test_dir, wait_until, write_file};

const FILES: u64 = 1200;

/// A pipeline that reads `logs/*.log` into `out.ndjson`.
struct LogFolder(TestDir);

impl LogFolder {
    fn new(lanes: usize, start: &str) -> LogFolder {
        let dir = test_dir();
        let pipeline = json!({
            "name": "many",
            "lanes": lanes,
            "start": start,
            "sources": { "in": { "file": { "paths": ["logs/*.log"] } } },
            "stages": [ { "parse": "auto" } ],
            "sinks": { "out": { "file": { "path": "out.ndjson" } } },
        });
        write_file(dir.path(), "pipeline.yaml", pipeline.to_string());
        LogFolder(dir)
    }

    fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    fn run(&self) -> Mcpp {
        mcpp(["run", "pipeline.yaml", "--data-dir", "data"]).current_dir(self.0.path())
    }

    /// Deals numbered lines to the files of `dir`.
    fn write(&self, dir: &str, numbers: Range<u64>) {
        fs::create_dir_all(self.path(dir)).unwrap();
        for n in numbers {
            append(self.path(&format!("{dir}/{}.log", n % FILES)), format!("INFO line <<n-{n}>>\n"));
        }
    }

    fn numbers(&self) -> Vec<u64> {
        let text = fs::read_to_string(self.path("out.ndjson")).unwrap_or_default();
        let mut numbers = export::numbers("n", &text[..text.rfind('\n').unwrap_or(0)]);
        numbers.sort_unstable();
        numbers
    }

    fn wait_for(&self, expected: Range<u64>) {
        let expected: Vec<u64> = expected.collect();
        wait_until("all lines", || self.numbers().len() >= expected.len());
        assert_eq!(self.numbers(), expected);
    }
}

#[test]
fn lines_arrive_once_across_a_rotation_of_all_files_and_a_kill() {
    let folder = LogFolder::new(2, "oldest");
    folder.write("logs", 0..FILES);
    let process = folder.run().start();
    folder.wait_for(0..FILES);
    folder.write("logs", FILES..2 * FILES);
    for path in (0..FILES).map(|n| folder.path(&format!("logs/{n}.log"))) {
        fs::rename(&path, path.with_extension("log.1")).unwrap();
    }
    folder.write("logs", 2 * FILES..3 * FILES);
    folder.wait_for(0..3 * FILES);
    process.kill();
    folder.write("logs", 3 * FILES..4 * FILES);
    folder.run().args(["--once"]).output().assert_code(0);
    folder.wait_for(0..4 * FILES);
}

#[test]
fn files_that_appear_together_share_a_checkpoint() {
    let folder = LogFolder::new(1, "oldest");
    let process = folder.run().failpoint("after-checkpoint", 200).start();
    folder.write("logs", 0..1);
    folder.wait_for(0..1);
    folder.write("new", 1..300);
    fs::rename(folder.path("logs"), folder.path("old")).unwrap();
    fs::rename(folder.path("new"), folder.path("logs")).unwrap();
    folder.wait_for(0..300);
    process.stop().assert_code(0);
}

#[test]
fn stop_before_the_first_read_keeps_the_start_positions() {
    let folder = LogFolder::new(2, "now");
    folder.write("logs", 0..10);
    let process = folder.run().start();
    wait_until("the start positions", || {
        fs::read_to_string(folder.path("data/many/many.checkpoint")).is_ok_and(|text| text.contains("9.log"))
    });
    process.stop().assert_code(0);
    folder.write("logs", FILES..FILES + 10);
    folder.run().args(["--once"]).output().assert_code(0);
    folder.wait_for(FILES..FILES + 10);
}

#[test]
fn files_with_large_windows_take_turns_but_still_merge_in_time_order() {
    let dir = test_dir();
    for server in 0..5 {
        let line =
            |n| format!("2026-05-04T10:{:02}:{:02}.{server}Z INFO {}\n", n / 60, n % 60, 5 * n + server);
        let text = String::from_iter((0..3000).map(line));
        write_file(
            dir.path(),
            &format!("server{server}.log.zst"),
            zstd::encode_all(text.as_bytes(), 1).unwrap(),
        );
    }
    let read = |args: &[&str]| mcpp(args).args([dir.path()]).args(["--format=json"]).output().assert_code(0);

    assert_eq!(read(&["query", "stats count()"]).json(), [json!({ "count": 15_000 })]);
    assert!(read(&["logs"]).messages().into_iter().eq((0..15_000).map(|n| n.to_string())));
}
