//! Files with several names: rotated within the pattern, linked, copied and compressed. Each line arrives once.

use std::os::unix::fs::symlink;

use super::follow::{follow, resumed};
use super::*;

fn all(dir: &Path, pattern: &str) -> serde_json::Value {
    paths(&[&dir.join(pattern).to_string_lossy()])
}

/// The texts of two runs, sorted.
fn sorted(runs: &[&Observed]) -> Vec<String> {
    let mut texts: Vec<String> =
        runs.iter().flat_map(|seen| seen.records.iter().map(|record| record.text.clone())).collect();
    texts.sort();
    texts
}

fn line(number: usize) -> String {
    format!("10:00:{number:02} line {number:02}")
}

fn lines(range: std::ops::Range<usize>) -> String {
    range.map(|number| line(number) + "\n").collect()
}

fn expected(count: usize) -> Vec<String> {
    (0..count).map(line).collect()
}

#[test]
fn a_log_renamed_within_the_pattern_is_read_once() {
    for shifts in [false, true] {
        let dir = tempfile::tempdir().unwrap();
        let path = |name: &str| dir.path().join(name);
        append(path("conn.log"), &lines(0..10));
        let run = follow(dir.path(), "conn*.log", HashMap::new());
        run.wait("the first lines", |seen| seen.records.len() == 10);
        for turn in 1..4 {
            if shifts {
                for number in (1..turn).rev() {
                    fs::rename(
                        path(&format!("conn.{number}.log")),
                        path(&format!("conn.{}.log", number + 1)),
                    )
                    .unwrap();
                }
                fs::rename(path("conn.log"), path("conn.1.log")).unwrap();
            } else {
                fs::rename(path("conn.log"), path(&format!("conn.{turn}.log"))).unwrap();
            }
            append(path("conn.log"), &lines(turn * 10..turn * 10 + 10));
            run.wait("the next lines", |seen| seen.records.len() >= 10 * (turn + 1));
            // Longer than the discovery interval.
            run.skip_millis(1200);
        }
        let first = run.stop();
        assert_eq!(sorted(&[&first]), expected(40), "shifts: {shifts}");
        let second = resumed(dir.path(), "conn*.log", &first);
        assert_eq!(texts(&second), [""; 0], "shifts: {shifts}");
        // Also lines written while stopped, before and after another rotation.
        append(path("conn.log"), &lines(40..41));
        fs::rename(path("conn.log"), path("conn.9.log")).unwrap();
        append(path("conn.log"), &lines(41..42));
        let third = resumed(dir.path(), "conn*.log", &second);
        assert_eq!(sorted(&[&first, &third]), expected(42), "shifts: {shifts}");
    }
}

#[test]
fn a_renamed_log_that_is_still_written_to_is_followed() {
    let dir = tempfile::tempdir().unwrap();
    let (path, renamed) = (dir.path().join("a.log"), dir.path().join("yesterday.log"));
    append(&path, &lines(0..2));
    let run = follow(dir.path(), "*.log", HashMap::new());
    run.wait("the first lines", |seen| seen.records.len() == 2);
    fs::rename(&path, &renamed).unwrap();
    append(&renamed, &lines(2..3));
    run.skip_millis(2500);
    append(&renamed, &lines(3..4));
    run.wait("the renamed file's lines", |seen| seen.records.len() == 4);
    let first = run.stop();
    append(&renamed, &lines(4..5));
    let second = resumed(dir.path(), "*.log", &first);
    assert_eq!(sorted(&[&first, &second]), expected(5));
}

#[test]
fn a_file_with_several_names_is_read_once() {
    let dir = tempfile::tempdir().unwrap();
    let real = dir.path().join("logs");
    fs::create_dir(&real).unwrap();
    symlink("logs", dir.path().join("also")).unwrap();
    append(real.join("app-20260105.log"), &lines(0..3));
    symlink("app-20260105.log", real.join("a-link.log")).unwrap();
    fs::hard_link(real.join("app-20260105.log"), real.join("same.log")).unwrap();
    let seen = once("file", dir.path(), all(dir.path(), "*/*.log"));
    assert_eq!(texts(&seen), expected(3));
    assert!(seen.records.iter().all(|record| record.partition.ends_with("app-20260105.log")));
    // The next day, the link points to another file.
    let run = follow(dir.path(), "*/*.log", seen.saved);
    append(real.join("app-20260106.log"), &lines(3..4));
    fs::remove_file(real.join("a-link.log")).unwrap();
    symlink("app-20260106.log", real.join("a-link.log")).unwrap();
    run.wait("the next file", |seen| !seen.records.is_empty());
    run.skip_millis(1500);
    append(real.join("app-20260106.log"), &lines(4..5));
    run.wait("its next line", |seen| seen.records.len() >= 2);
    let second = run.stop();
    assert_eq!(texts(&second), expected(5)[3..]);
    assert_eq!(texts(&resumed(dir.path(), "*/*.log", &second)), [""; 0]);
}

#[test]
fn a_log_that_is_compressed_within_the_pattern_is_read_once() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("a.log");
    let pack = |name: &str| {
        fs::write(dir.path().join(name), gzip(&fs::read(&path).unwrap())).unwrap();
        fs::remove_file(&path).unwrap();
    };
    append(&path, &lines(0..2));
    let run = follow(dir.path(), "a*", HashMap::new());
    run.wait("the first lines", |seen| seen.records.len() == 2);
    append(&path, &lines(2..4));
    pack("a.log.gz");
    append(&path, &lines(4..6));
    run.wait("the next lines", |seen| seen.records.len() >= 6);
    run.skip_millis(1500);
    let first = run.stop();
    assert_eq!(sorted(&[&first]), expected(6));
    // The same while stopped.
    append(&path, &lines(6..7));
    pack("a.log.gz");
    append(&path, &lines(7..8));
    let second = resumed(dir.path(), "a*", &first);
    assert_eq!(sorted(&[&first, &second]), expected(8));
    // And under a name without a rotation suffix.
    let run = follow(dir.path(), "a*", second.saved.clone());
    append(&path, &lines(8..9));
    run.wait("the line", |seen| seen.records.len() == 1);
    pack("a-yesterday.gz");
    append(&path, &lines(9..10));
    run.wait("the last line", |seen| seen.records.len() >= 2);
    run.skip_millis(1500);
    let third = run.stop();
    assert_eq!(sorted(&[&first, &second, &third]), expected(10));
}

#[test]
fn a_copy_made_before_the_log_is_truncated_is_read_once() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("a.log");
    append(&path, &lines(0..5));
    let run = follow(dir.path(), "*.log", HashMap::new());
    run.wait("the first lines", |seen| seen.records.len() == 5);
    fs::copy(&path, dir.path().join("a.1.log")).unwrap();
    // Copying a large log takes time.
    run.skip_millis(1500);
    fs::File::create(&path).unwrap();
    append(&path, &lines(5..6));
    run.wait("the next line", |seen| seen.records.len() >= 6);
    run.skip_millis(1500);
    let first = run.stop();
    assert_eq!(sorted(&[&first]), expected(6));
    assert_eq!(texts(&resumed(dir.path(), "*.log", &first)), [""; 0]);
}

#[test]
fn logs_whose_names_differ_by_a_number_are_independent() {
    let dir = tempfile::tempdir().unwrap();
    for name in ["app.log", "app-1.log", "app-2.log"] {
        append(dir.path().join(name), "banner\n");
    }
    let run = follow(dir.path(), "*.log", HashMap::new());
    run.wait("three banners", |seen| seen.records.len() == 3);
    append(dir.path().join("app-3.log"), "banner\n");
    run.wait("the fourth", |seen| seen.records.len() == 4);
    for name in ["app.log", "app-1.log", "app-2.log", "app-3.log"] {
        append(dir.path().join(name), name);
        append(dir.path().join(name), "\n");
    }
    run.wait("a line of each", |seen| seen.records.len() == 8);
    run.stop();
}

#[test]
fn new_file_may_reuse_the_inode_of_a_removed_one() {
    let dir = tempfile::tempdir().unwrap();
    let run = follow(dir.path(), "*.log", HashMap::new());
    for number in 0..5 {
        let path = dir.path().join(format!("job-{number}.log"));
        append(&path, &lines(number..number + 1));
        run.wait("its line", |seen| seen.records.len() == number + 1);
        fs::remove_file(&path).unwrap();
    }
    assert_eq!(sorted(&[&run.stop()]), expected(5));
}

#[test]
fn rotated_files_of_a_symlinked_pod_log_are_found() {
    let dir = tempfile::tempdir().unwrap();
    let (links, pod) = (dir.path().join("containers"), dir.path().join("pods/mcp_demo_1/app"));
    fs::create_dir(&links).unwrap();
    fs::create_dir_all(&pod).unwrap();
    let path = pod.join("0.log");
    let link = links.join("demo_mcp_app-0123.log");
    symlink(&path, &link).unwrap();
    let record = |number: usize| format!("2026-01-05T10:00:{number:02}.5Z stdout F {}\n", line(number));
    append(&path, &record(0));
    let first = once("container_files", dir.path(), paths(&["containers/*.log"]));
    for number in 1..4 {
        append(&path, &record(number));
        let rotated = pod.join(format!("0.log.20260105-10000{number}"));
        fs::rename(&path, &rotated).unwrap();
        if number == 1 {
            fs::write(rotated.with_extension("20260105-100001.gz"), gzip(&fs::read(&rotated).unwrap()))
                .unwrap();
            fs::remove_file(&rotated).unwrap();
        }
        std::thread::sleep(Duration::from_millis(20));
    }
    append(&path, &record(4));
    let source = build("container_files", dir.path(), paths(&["containers/*.log"])).unwrap();
    let mode = RunMode { once: true, from_now: false, live: false };
    let (second, result) = start(source, mode, first.saved.clone()).join();
    result.unwrap();
    assert_eq!(texts(&second), expected(5)[1..]);
}

#[test]
fn lines_not_checkpointed_before_a_rename_are_reread_once() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("a.log");
    append(&path, &lines(0..3));
    let run = follow(dir.path(), "*.log", HashMap::new());
    run.wait("the first lines", |seen| seen.records.len() == 3);
    let before = run.seen.lock().unwrap().saved.clone();
    append(&path, &lines(3..6));
    run.wait("the next lines", |seen| seen.records.len() == 6);
    fs::rename(&path, dir.path().join("a.1.log")).unwrap();
    append(&path, &lines(6..7));
    run.wait("the new file", |seen| seen.records.len() == 7);
    append(dir.path().join("a.1.log"), &lines(7..8));
    run.wait("the old file", |seen| seen.records.len() == 8);
    let mut first = run.stop();
    // A sink was slow, and the process was killed.
    first.saved.extend(before);
    assert_eq!(first.saved.len(), 2);
    let second = resumed(dir.path(), "*.log", &first);
    assert_eq!(sorted(&[&second]), expected(7)[3..]);
    let ids = |seen: &Observed| seen.records.iter().map(|record| record.id).collect::<Vec<_>>();
    assert!(ids(&second).iter().all(|id| ids(&first).contains(id)), "made again they are the same");
}

#[test]
fn a_log_compressed_and_truncated_is_read_once_also_after_a_later_rotation() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("a.log");
    append(&path, &lines(0..5));
    let run = follow(dir.path(), "*", HashMap::new());
    run.wait("the first lines", |seen| seen.records.len() == 5);
    // Preserve the mtime, like `gzip -k`.
    let written = fs::metadata(&path).unwrap().modified().unwrap();
    let compressed = dir.path().join("a.log.gz");
    fs::write(&compressed, gzip(&fs::read(&path).unwrap())).unwrap();
    fs::File::options().write(true).open(&compressed).unwrap().set_modified(written).unwrap();
    fs::File::create(&path).unwrap();
    std::thread::sleep(Duration::from_millis(50));
    append(&path, &lines(5..10));
    run.wait("the next lines", |seen| seen.records.len() >= 10);
    let first = run.stop();
    fs::rename(&path, dir.path().join("a.log.1")).unwrap();
    append(&path, &lines(10..15));
    let second = resumed(dir.path(), "*", &first);
    assert_eq!(sorted(&[&first, &second]), expected(15));
}

#[test]
fn log_moved_to_another_matched_directory_is_read_once() {
    for (pattern, name) in [("**/*.log", "old/a.log"), ("**/*.log*", "old/a.log.1")] {
        let dir = tempfile::tempdir().unwrap();
        let (path, moved) = (dir.path().join("a.log"), dir.path().join(name));
        fs::create_dir(dir.path().join("old")).unwrap();
        append(&path, &lines(0..5));
        let run = follow(dir.path(), pattern, HashMap::new());
        run.wait("the first lines", |seen| seen.records.len() == 5);
        fs::rename(&path, &moved).unwrap();
        run.skip_millis(2000);
        append(&path, &lines(5..7));
        run.wait("the next lines", |seen| seen.records.len() >= 7);
        run.skip_millis(1500);
        append(&moved, &lines(7..8));
        run.wait("the moved file's line", |seen| seen.records.len() >= 8);
        let first = run.stop();
        append(&moved, &lines(8..9));
        let second = resumed(dir.path(), pattern, &first);
        assert_eq!(sorted(&[&first, &second]), expected(9), "{name}");
    }
}

#[test]
fn log_moved_to_another_directory_while_stopped_is_resumed() {
    for (pattern, name) in [("**/*.log", "old/a.log"), ("**/*.log*", "old/a.log.1")] {
        for is_linked in [false, true] {
            let dir = tempfile::tempdir().unwrap();
            let (path, moved) = (dir.path().join("a.log"), dir.path().join(name));
            fs::create_dir(dir.path().join("old")).unwrap();
            append(&path, &lines(0..5));
            if is_linked {
                fs::hard_link(&path, &moved).unwrap();
            }
            let first = once("file", dir.path(), all(dir.path(), pattern));
            if is_linked {
                fs::remove_file(&path).unwrap();
            } else {
                fs::rename(&path, &moved).unwrap();
            }
            append(&moved, &lines(5..6));
            let second = resumed(dir.path(), pattern, &first);
            append(&path, &lines(6..7));
            let third = resumed(dir.path(), pattern, &second);
            assert_eq!(sorted(&[&first, &second, &third]), expected(7), "{name} {is_linked}");
        }
    }
}

#[test]
fn a_log_moved_over_one_that_was_read_is_read_once() {
    for while_reading in [false, true] {
        let dir = tempfile::tempdir().unwrap();
        let (path, moved) = (dir.path().join("a.log"), dir.path().join("old/a.log"));
        fs::create_dir(dir.path().join("old")).unwrap();
        append(&moved, &lines(0..3));
        append(&path, &lines(3..6));
        let run = follow(dir.path(), "**/*.log", HashMap::new());
        run.wait("the first lines", |seen| seen.records.len() == 6);
        let mut runs = Vec::new();
        if while_reading {
            fs::rename(&path, &moved).unwrap();
            run.skip_millis(3500);
            runs.push(run.stop());
        } else {
            runs.push(run.stop());
            fs::rename(&path, &moved).unwrap();
        }
        append(&moved, &lines(6..7));
        runs.push(resumed(dir.path(), "**/*.log", &runs[0]));
        assert_eq!(sorted(&runs.iter().collect::<Vec<_>>()), expected(7), "{while_reading}");
    }
}

#[test]
fn a_log_that_is_renamed_and_later_compressed_is_read_once() {
    let names = [("old/a.log.1", "old/a.log.1.gz"), ("old/a.log", "old/a.log.gz"), ("o.log", "o.log.gz")];
    std::thread::scope(|scope| {
        for (moved, compressed) in names {
            for steps in 0..3 {
                scope.spawn(move || renamed_and_compressed(moved, compressed, steps));
            }
        }
    });
}

/// Renames the log, then compresses it. The first `steps` of these happen while the source runs.
fn renamed_and_compressed(moved: &str, compressed: &str, steps: usize) {
    let dir = tempfile::tempdir().unwrap();
    let (path, moved) = (dir.path().join("a.log"), dir.path().join(moved));
    fs::create_dir(dir.path().join("old")).unwrap();
    append(&path, &lines(0..5));
    let rename = || {
        fs::rename(&path, &moved).unwrap();
        append(&moved, &lines(5..6));
        append(&path, &lines(6..7));
    };
    let compress = || {
        fs::write(dir.path().join(compressed), gzip(&fs::read(&moved).unwrap())).unwrap();
        fs::remove_file(&moved).unwrap();
    };
    let run = follow(dir.path(), "**/*", HashMap::new());
    run.wait("the first lines", |seen| seen.records.len() == 5);
    if steps > 0 {
        rename();
        run.wait("the next lines", |seen| seen.records.len() >= 7);
        run.skip_millis(1500);
    }
    if steps > 1 {
        compress();
        // The renamed file's own position is dropped some time after its removal.
        run.wait("a position of the compressed file", |seen| {
            seen.saved
                .keys()
                .any(|key| !key.contains("/~") && !key.ends_with("/a.log") || key.contains("/old/"))
        });
    }
    let first = run.stop();
    if steps < 1 {
        rename();
    }
    if steps < 2 {
        compress();
    }
    let second = resumed(dir.path(), "**/*", &first);
    append(&path, &lines(7..8));
    let third = resumed(dir.path(), "**/*", &second);
    assert_eq!(sorted(&[&first, &second, &third]), expected(8), "{compressed} {steps}");
}

#[test]
fn log_renamed_back_is_resumed() {
    std::thread::scope(|scope| {
        for other in ["o.log", "a.log.1", "old/a.log"] {
            scope.spawn(move || renamed_and_back(other));
        }
    });
}

fn renamed_and_back(other: &str) {
    let dir = tempfile::tempdir().unwrap();
    let (path, moved) = (dir.path().join("a.log"), dir.path().join(other));
    fs::create_dir(dir.path().join("old")).unwrap();
    append(&path, &lines(0..2));
    let run = follow(dir.path(), "**/*", HashMap::new());
    run.wait("the first lines", |seen| seen.records.len() == 2);
    fs::rename(&path, &moved).unwrap();
    run.skip_millis(2500);
    append(&moved, &lines(2..4));
    run.wait("the renamed file's lines", |seen| seen.records.len() >= 4);
    fs::rename(&moved, &path).unwrap();
    run.skip_millis(1500);
    append(&path, &lines(4..6));
    run.wait("the last lines", |seen| seen.records.len() >= 6);
    run.skip_millis(1500);
    let first = run.stop();
    append(&path, &lines(6..7));
    let second = resumed(dir.path(), "**/*", &first);
    // It is rotated as usual after that.
    fs::rename(&path, dir.path().join("a.log.1")).unwrap();
    append(&path, &lines(7..8));
    let third = resumed(dir.path(), "**/*", &second);
    assert_eq!(sorted(&[&first, &second, &third]), expected(8), "{other}");
}

#[test]
fn a_log_whose_name_starts_with_a_tilde_resumes_in_its_rotated_file() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("~a.log");
    append(&path, "one\n");
    let first = once("file", dir.path(), paths(&["*.log"]));
    append(&path, "two\n");
    fs::rename(&path, dir.path().join("~a.log.1")).unwrap();
    assert_eq!(texts(&resumed(dir.path(), "*.log", &first)), ["two"]);
}

#[test]
fn a_log_renamed_between_single_runs_is_read_once() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("conn.log");
    let mut state = Observed::default();
    for turn in 0..4 {
        append(&path, &lines(turn..turn + 1));
        let seen = resumed(dir.path(), "conn*.log", &state);
        assert_eq!(texts(&seen), [line(turn)]);
        state.saved.extend(seen.saved);
        fs::rename(&path, dir.path().join(format!("conn.{turn}.log"))).unwrap();
    }
}

#[test]
fn replay_across_renames_within_the_pattern_repeats_the_same_records() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("conn.log");
    let rotate = |turn: usize| {
        append(dir.path().join("new"), &lines(turn + 1..turn + 2));
        fs::rename(&path, dir.path().join(format!("conn.{turn}.log"))).unwrap();
        fs::rename(dir.path().join("new"), &path).unwrap();
    };
    append(&path, &lines(0..1));
    let run = follow(dir.path(), "conn*.log", HashMap::new());
    run.wait("the first line", |seen| seen.records.len() == 1);
    let acked = run.seen.lock().unwrap().saved.clone();
    append(&path, &lines(1..2));
    for turn in 1..3 {
        rotate(turn);
        run.wait("the new file", |seen| seen.records.len() == turn + 2);
    }
    let mut first = run.stop();
    // Only the first line was acked. The renamed files' start positions are saved regardless.
    first.saved.extend(acked);
    add_journal(&mut first.saved, &first.file_starts);
    rotate(3);

    let run = follow(dir.path(), "conn*.log", first.saved.clone());
    run.wait("the replay", |seen| seen.records.len() >= 4);
    for replay in [run.stop(), resumed(dir.path(), "conn*.log", &first)] {
        assert_eq!(texts(&replay), expected(5)[1..]);
        assert_eq!(replay.records[..3], first.records[1..]);
    }
}

/// Rotates `conn.log` after the reader has queued its files, and before it reads them.
struct RotatingObserver(std::path::PathBuf);

impl PartitionObserver for RotatingObserver {
    fn opened(&self, _: usize, _: &str, _: &serde_json::Value) {}
    fn ready(&self) {
        fs::rename(&self.0, self.0.with_file_name("conn.2.log")).unwrap();
        append(&self.0, &lines(2..3));
    }
}

#[test]
fn a_queued_file_is_read_after_a_rename_within_the_pattern() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("conn.log");
    append(&path, &lines(0..1));
    let first = resumed(dir.path(), "conn*.log", &Observed::default());
    let saved = first.saved.into_values().map(|saved| (path.display().to_string(), saved)).collect();
    fs::rename(&path, dir.path().join("conn.1.log")).unwrap();
    append(&path, &lines(1..2));

    let ((stop, shutdown), (lane, batches)) = (watch::channel(false), channel());
    let sender = SourceSender::new(vec![lane], None, 1 << 20, saved, Arc::new(RotatingObserver(path)));
    let source = build("file", dir.path(), paths(&["conn*.log"])).unwrap();
    let runtime = tokio::runtime::Runtime::new().unwrap();
    runtime.spawn(async move { source.run(sender, RunMode::default(), shutdown).await });
    let read = batches.iter().map(|batch| batch.buffer.bytes.clone()).find(|bytes| !bytes.is_empty());
    stop.send_replace(true);
    assert_eq!(read, Some(lines(1..2).into_bytes()));
}
