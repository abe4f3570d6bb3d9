//! A replay after a kill is deterministic: records are joined and flushed at the same points and keep their ids, and
//! each sink receives the events it is missing.

use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};

use crate::harness::{Process, append, export, mcpp, require_failpoints, wait_until, write_file};
use serde_json::Value;

/// An independent pipeline over a shared log.
struct Run {
    folder: PathBuf,
    pipeline: String,
}

impl Run {
    /// Creates a run with its own directory and the sinks `good` and `late`.
    fn new(folder: &Path, name: &str, log: &str, parse: &str) -> Run {
        let folder = folder.join(name);
        std::fs::create_dir(&folder).unwrap();
        let run = Run { pipeline: folder.join("pipeline.yaml").to_str().unwrap().to_owned(), folder };
        run.configure(name, log, parse);
        run
    }

    fn configure(&self, name: &str, log: &str, parse: &str) {
        let root = self.folder.display();
        let text = format!(
            "name: {name}\n\
             sources: {{ in: {{ file: {{ paths: ['{log}'] }} }} }}\n\
             stages:\n  - parse: {parse}\n\
             sinks:\n\
             \x20 good: {{ file: {{ path: '{root}/good.ndjson' }} }}\n\
             \x20 late: {{ file: {{ path: '{root}/late.ndjson' }} }}\n"
        );
        write_file(&self.folder, "pipeline.yaml", text);
    }

    fn command(&self) -> crate::harness::Mcpp {
        mcpp(["--log", "error", "run", &self.pipeline, "--data-dir"]).args([self.folder.join("data")])
    }

    fn start(&self) -> Process {
        self.command().start()
    }

    /// Runs until the failpoint kills the process.
    fn dies_at(&self, point: &str, count: u32) {
        self.command().failpoint(point, count).output().assert_aborted_at(point);
    }

    fn path(&self, sink: &str) -> PathBuf {
        self.folder.join(format!("{sink}.ndjson"))
    }

    fn events(&self, sink: &str) -> Vec<Value> {
        export::read(&self.path(sink))
    }

    fn wait_for(&self, sink: &str, text: &str) {
        let path = self.path(sink);
        wait_until(&format!("{text} in {}", path.display()), || {
            String::from_utf8_lossy(&export::bytes(&path)).contains(text)
        });
    }

    /// Makes `late` unwritable.
    fn break_late(&self) {
        let path = self.path("late");
        if path.exists() {
            std::fs::rename(&path, self.folder.join("late.kept")).unwrap();
        }
        symlink("/dev/full", path).unwrap();
    }

    /// Makes `late` writable again and restores its contents.
    fn repair_late(&self) {
        let path = self.path("late");
        std::fs::remove_file(&path).unwrap();
        if self.folder.join("late.kept").exists() {
            std::fs::rename(self.folder.join("late.kept"), path).unwrap();
        }
    }
}

fn line(number: u64) -> String {
    format!("2026-01-27T16:47:00Z INFO line <<a-{number}>>\n")
}

const HEAD: &str = "2026-01-27T16:47:00Z ERROR failed\nTraceback (most recent call last):\n";
const BODY: &str = "  File \"/app/server.py\", line 7, in call\n    return await handler(request)\n";
const FOOT: &str = "ValueError: quota exceeded\n";

#[track_caller]
fn assert_same_events(found: &[Value], expected: &[Value]) {
    for (at, (found, expected)) in found.iter().zip(expected).enumerate() {
        assert_eq!(found, expected, "event {at}");
    }
    assert_eq!(found.len(), expected.len());
}

/// Kills a run around the flushes of two records and compares it with an uninterrupted run. With `delivered_first`,
/// both sinks receive events before one fails.
fn check_flush_replay(delivered_first: bool) {
    require_failpoints();
    let dir = crate::harness::test_dir();
    let log = write_file(dir.path(), "app.log", line(0) + &line(1));
    let calm = Run::new(dir.path(), "calm", &log, "auto");
    let hurt = Run::new(dir.path(), "hurt", &log, "auto");
    let undisturbed = calm.start();
    if delivered_first {
        let process = hurt.start();
        hurt.wait_for("late", "<<a-0>>");
        process.stop().assert_code(0);
    }
    hurt.break_late();

    // An idle flush ends a record. Kill after it is journalled, before any event leaves the lane.
    append(&log, line(2) + HEAD + BODY);
    calm.wait_for("good", "return await");
    hurt.dies_at("after-cut", 1);
    append(&log, "    and so it goes on\n".to_owned() + &line(3) + HEAD);

    // The continuation must not be joined to the flushed record. Another record is open at the kill.
    hurt.dies_at("before-cut", 1);
    calm.wait_for("good", "<<a-3>>");
    let open = || String::from_utf8_lossy(&export::bytes(&calm.path("good"))).matches("Traceback").count();
    wait_until("the second cut", || open() == 2);

    // This run flushes it like the uninterrupted one, and is then killed.
    let process = hurt.start();
    let path = hurt.path("good");
    wait_until("the second cut", || {
        String::from_utf8_lossy(&export::bytes(&path)).matches("Traceback").count() == 2
    });
    process.kill();
    append(&log, BODY.to_owned() + FOOT + &line(4) + &line(5));

    hurt.repair_late();
    let process = hurt.start();
    for run in [&calm, &hurt] {
        for sink in ["good", "late"] {
            run.wait_for(sink, "<<a-5>>");
        }
    }
    process.stop().assert_code(0);
    undisturbed.stop().assert_code(0);
    let expected = calm.events("good");
    export::assert_all_numbers(&expected, "a", 6);
    assert_same_events(&hurt.events("good"), &expected);
    assert_same_events(&hurt.events("late"), &expected);
}

#[test]
fn flushes_are_replayed_for_a_sink_that_received_nothing() {
    check_flush_replay(false);
}

#[test]
fn flushes_are_replayed_for_sinks_at_different_positions() {
    check_flush_replay(true);
}

#[test]
fn record_open_at_a_kill_is_joined_with_its_continuation() {
    require_failpoints();
    let dir = crate::harness::test_dir();
    let log = write_file(dir.path(), "app.log", line(0) + &line(1));
    let hurt = Run::new(dir.path(), "hurt", &log, "auto");
    let process = hurt.start();
    hurt.wait_for("late", "<<a-0>>");
    process.stop().assert_code(0);
    hurt.break_late();
    for (number, part) in [HEAD, BODY, BODY].into_iter().enumerate() {
        append(&log, part);
        // Kill just before the idle flush is journalled.
        hurt.dies_at("before-cut", 1);
        assert!(
            !String::from_utf8_lossy(&export::bytes(&hurt.path("good"))).contains("Traceback"),
            "{number}"
        );
    }
    append(&log, FOOT.to_owned() + &line(2) + &line(3));
    hurt.repair_late();
    let process = hurt.start();
    hurt.wait_for("good", "<<a-3>>");
    hurt.wait_for("late", "<<a-3>>");
    process.stop().assert_code(0);

    let calm = Run::new(dir.path(), "calm", &log, "auto");
    calm.command().args(["--once"]).output().assert_code(0);
    let expected = calm.events("good");
    assert!(expected.iter().any(|event| export::message(event).ends_with("ValueError: quota exceeded")));
    assert_same_events(&hurt.events("good"), &expected);
    assert_same_events(&hurt.events("late"), &expected);
}

#[test]
fn changed_stage_settings_lose_nothing() {
    require_failpoints();
    let dir = crate::harness::test_dir();
    let log = write_file(dir.path(), "app.log", line(0) + &line(1));
    let run = Run::new(dir.path(), "run", &log, "auto");
    let process = run.start();
    run.wait_for("good", "<<a-0>>");
    process.stop().assert_code(0);
    append(&log, line(2) + &HEAD.replace("failed", "failed <<a-3>>") + &BODY.replace("7", "7 <<a-4>>"));
    // Lines are in flight and the record is buffered.
    run.dies_at("before-cut", 1);
    for (number, parse) in
        ["{ format: auto, multiline: off }", "{ format: auto, max_record: 64KiB }"].iter().enumerate()
    {
        run.configure("run", &log, parse);
        let next = 5 + number as u64 * 2;
        append(&log, format!("  still indented <<a-{next}>>\n") + &line(next + 1));
        let process = run.start();
        run.wait_for("good", &format!("<<a-{}>>", next + 1));
        process.kill();
    }
    run.configure("run", &log, "auto");
    run.command().args(["--once"]).output().assert_code(0);
    for sink in ["good", "late"] {
        let mut seen: Vec<u64> =
            run.events(sink).iter().flat_map(|event| export::numbers("a", export::message(event))).collect();
        seen.sort_unstable();
        seen.dedup();
        assert_eq!(seen, (0..9).collect::<Vec<_>>(), "{sink}");
    }
}

#[test]
fn flush_after_the_last_record_is_replayed_without_earlier_records() {
    require_failpoints();
    let dir = crate::harness::test_dir();
    let log = write_file(dir.path(), "app.log", (0..3).map(line).collect::<String>());
    let run = Run::new(dir.path(), "cut-at-the-end", &log, "auto");
    run.dies_at("after-cut", 1);
    let again = run.start();
    run.wait_for("good", "<<a-2>>");
    again.stop().assert_code(0);
    let events = run.events("good");
    export::assert_unique_ids(&events);
    assert_eq!(events.len(), 3);
}

#[test]
fn flushed_part_of_a_long_line_is_flushed_again_on_replay() {
    require_failpoints();
    let dir = crate::harness::test_dir();
    let part = |text: String, end: &str| {
        format!("{{\"log\":\"{text}{end}\",\"stream\":\"stdout\",\"time\":\"2026-01-27T16:47:00.5Z\"}}\n")
    };
    let log = write_file(
        dir.path(),
        "box-json.log",
        part("short".to_owned(), "\\n") + &part("a".repeat(16384), ""),
    );
    let run = Run::new(dir.path(), "parts", &log, "auto");
    run.dies_at("after-cut", 1);
    append(&log, part("the rest <<a-0>>".to_owned(), "\\n"));
    let again = run.start();
    run.wait_for("good", "<<a-0>>");
    again.stop().assert_code(0);
    let events = run.events("good");
    export::assert_unique_ids(&events);
    let lengths: Vec<usize> = events.iter().map(|event| export::message(event).len()).collect();
    assert_eq!(lengths, [5, 16384, 16]);
}
