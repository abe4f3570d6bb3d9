//! Following files that grow, rotate, disappear and reappear.

use super::super::file_server::serve;
use super::super::tail::TailContext;
use super::*;
use crate::pipeline::sources::file::GlobPaths;
use crate::pipeline::sources::shared::Shutdown;
use crate::pipeline::sources::shared::path_patterns::PathPatterns;

/// Follows a pattern like the `file` source, with a clock that [`Running::skip_millis`] moves.
pub(super) fn follow(dir: &Path, pattern: &str, saved: HashMap<String, SavedPartition>) -> Running {
    follow_with(dir, pattern, saved, clock::TestClock::default(), |sender| sender)
}

/// Like [`follow`], with this clock and a changed sender.
pub(super) fn follow_with(
    dir: &Path,
    pattern: &str,
    saved: HashMap<String, SavedPartition>,
    clock: clock::TestClock,
    adapt: impl FnOnce(SourceSender) -> SourceSender + Send + 'static,
) -> Running {
    let (given, patterns) = (Settings { node: &node(&paths(&[pattern])), dir }, [pattern.to_owned()]);
    let paths = PathPatterns::from_settings(&given, &mut Diags::default(), &patterns, &[]);
    let provider = Box::new(GlobPaths {
        unwrapped: None,
        paths: paths.unwrap(),
        deployment: None,
        docker_metadata: false,
        options: Default::default(),
    });
    let clock = Arc::new(clock);
    let readers_clock = clock.clone();
    let read = move |sender: SourceSender, shutdown: Shutdown, handle: tokio::runtime::Handle| {
        let sender = adapt(sender);
        let cx = TailContext::new(&sender, &*readers_clock, RunMode::default(), 1 << 20);
        serve(provider, "", &cx, false, shutdown, &handle)
    };
    Running { clock, ..start(Box::new(Blocking(read)), RunMode::default(), saved) }
}

/// Resumes from another run's saved state and reads to EOF.
pub(super) fn resumed(dir: &Path, pattern: &str, seen: &Observed) -> Observed {
    let source = build("file", dir, paths(&[pattern])).unwrap();
    let mode = RunMode { once: true, from_now: false, live: false };
    let (seen, result) = start(source, mode, seen.saved.clone()).join();
    result.unwrap();
    seen
}

fn seqs(seen: &Observed) -> Vec<u64> {
    seen.records.iter().map(|r| r.seq).collect()
}

#[test]
fn incomplete_line_waits_for_its_newline() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("a.log");
    append(&path, "one\ntw");
    let run = follow(dir.path(), "a.log", HashMap::new());
    run.wait_for(&["one"]);
    append(&path, "o");
    run.skip_millis(1200);
    append(&path, "\nthree\n");
    run.wait_for(&["one", "two", "three"]);
    run.stop();
}

#[test]
fn data_after_the_first_eof_is_live() {
    let dir = tempfile::tempdir().unwrap();
    append(dir.path().join("a.log"), "one\ntwo\n");
    append(dir.path().join("b.log"), "");
    let run = follow(dir.path(), "*.log", HashMap::new());
    run.wait("the end of what there is", |seen| seen.backlogs == [2]);
    append(dir.path().join("a.log"), "three\n");
    run.wait_for(&["one", "two", "three"]);
    append(dir.path().join("b.log"), "four\n");
    run.wait_for(&["one", "two", "three", "four"]);
    append(dir.path().join("c.log"), "five\n");
    run.wait_for(&["one", "two", "three", "four", "five"]);
    assert_eq!(run.stop().backlogs, [2, 0, 0], "of files that were empty, or not there, everything is new");
}

#[test]
fn a_renamed_file_is_drained_before_its_successor() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("a.log");
    append(&path, "one\n");
    let run = follow(dir.path(), "a.log", HashMap::new());
    run.wait_for(&["one"]);
    fs::rename(&path, dir.path().join("a.log.1")).unwrap();
    append(dir.path().join("a.log.1"), "late\n");
    append(&path, "two\n");
    append(dir.path().join("a.log.1"), "later\n");
    run.wait_for(&["one", "late", "later", "two"]);
    append(&path, "three\n");
    run.wait_for(&["one", "late", "later", "two", "three"]);
    let seen = run.stop();
    assert_eq!(seqs(&seen), [1, 2, 3, 4, 5]);
    assert_eq!(seen.opened, 2, "the log, and at shutdown the renamed file");
}

#[test]
fn a_truncated_file_is_read_from_its_start_and_its_copy_to_its_end() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("a.log");
    append(&path, "one\n");
    let run = follow(dir.path(), "a.log", HashMap::new());
    run.wait_for(&["one"]);
    append(&path, "two\n");
    fs::copy(&path, dir.path().join("a.log.1")).unwrap();
    fs::File::create(&path).unwrap();
    append(&path, "three is longer than all before it\n");
    run.wait_for(&["one", "two", "three is longer than all before it"]);
    let seen = run.stop();
    let ids: std::collections::HashSet<_> = seen.records.iter().map(|r| r.id).collect();
    assert_eq!(ids.len(), 3);
}

#[test]
fn file_with_the_same_start_as_its_predecessor_gets_new_ids() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("a.log");
    append(&path, "banner\none\n");
    let run = follow(dir.path(), "a.log", HashMap::new());
    run.wait_for(&["banner", "one"]);
    fs::File::create(&path).unwrap();
    run.skip_millis(1500);
    append(&path, "banner\n");
    run.wait_for(&["banner", "one", "banner"]);
    let seen = run.stop();
    assert_ne!(seen.records[0].id, seen.records[2].id);
}

#[test]
fn replacement_with_the_same_start_is_read() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("a.log");
    append(&path, "banner\nready\n");
    let run = follow(dir.path(), "a.log", HashMap::new());
    run.wait_for(&["banner", "ready"]);
    fs::remove_file(&path).unwrap();
    append(&path, "banner\nready\n");
    run.wait_for(&["banner", "ready", "banner", "ready"]);
    append(&path, "one\n");
    run.wait_for(&["banner", "ready", "banner", "ready", "one"]);
    let seen = run.stop();
    assert_ne!(seen.records[0].id, seen.records[2].id);
}

#[test]
fn long_file_replaced_by_its_copy_is_resumed() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("a.log");
    let lines: Vec<String> = (0..200).map(|number| format!("line {number}")).collect();
    append(&path, &(lines.join("\n") + "\n"));
    let mut expected: Vec<&str> = lines.iter().map(String::as_str).collect();
    let run = follow(dir.path(), "a.log", HashMap::new());
    run.wait_for(&expected);
    let copy = dir.path().join("copy");
    fs::copy(&path, &copy).unwrap();
    append(&copy, "one\n");
    fs::rename(&copy, &path).unwrap();
    expected.push("one");
    run.wait_for(&expected);
    append(&path, "two\n");
    expected.push("two");
    run.wait_for(&expected);
    run.stop();
}

#[test]
fn rotated_files_whose_numbers_grow_are_read_once() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("a.log");
    append(&path, "line 0\n");
    let run = follow(dir.path(), "a.log", HashMap::new());
    let mut expected = vec!["line 0".to_owned()];
    for number in 1..5 {
        run.wait_for(&expected.iter().map(String::as_str).collect::<Vec<_>>());
        fs::rename(&path, dir.path().join(format!("a.log.{number}"))).unwrap();
        append(&path, &format!("line {number}\n"));
        expected.push(format!("line {number}"));
    }
    run.wait_for(&expected.iter().map(String::as_str).collect::<Vec<_>>());
    run.stop();
}

#[test]
fn new_and_reappearing_files_are_read() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("a.log");
    append(&path, "one\n");
    let run = follow(dir.path(), "*.log", HashMap::new());
    run.wait_for(&["one"]);
    append(dir.path().join("b.log"), "two\n");
    run.wait_for(&["one", "two"]);
    fs::remove_file(&path).unwrap();
    run.skip_millis(4000);
    run.wait("the end of a life", |seen| seen.ends.iter().any(|(_, end)| *end == FlushReason::ContainerExit));
    append(&path, "three\n");
    run.wait_for(&["one", "two", "three"]);
    let seen = run.stop();
    assert_eq!(seqs(&seen), [1, 1, 2]);
}

#[test]
fn log_ends_with_its_container() {
    let dir = tempfile::tempdir().unwrap();
    let id = "4f1c0f6c0a9a4d3db3c8f7a5d2e1b0c94f1c0f6c0a9a4d3db3c8f7a5d2e1b0c9";
    let path = dir.path().join(format!("{id}-json.log"));
    append(&path, "{\"log\":\"one\\n\",\"stream\":\"stdout\",\"time\":\"2025-01-27T16:47:30.1Z\"}\n");
    let source = build("container_files", dir.path(), paths(&["*-json.log"])).unwrap();
    let run = start(source, RunMode::default(), HashMap::new());
    run.wait_for(&["one"]);
    append(&path, "{\"log\":\"two\\n\",\"stream\":\"stdout\",\"time\":\"2025-01-27T16:47:30.1Z\"}\n");
    fs::remove_file(&path).unwrap();
    run.wait("the end", |seen| seen.ends.iter().any(|(_, end)| *end == FlushReason::EndOfInput));
    run.wait("closed", |seen| seen.gone.len() == 1);
    assert_eq!(run.texts(), ["one", "two"]);
    run.stop();
}

#[test]
fn reading_may_begin_at_the_end() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("a.log");
    append(&path, "old\nhal");
    let source = build("file", dir.path(), paths(&["*.log"])).unwrap();
    let run = start(source, RunMode { once: false, from_now: true, live: false }, HashMap::new());
    run.wait("open", |seen| seen.opened == 1 || !seen.ends.is_empty());
    append(&path, "f\nnew\n");
    append(dir.path().join("b.log"), "other\n");
    run.wait("both", |seen| seen.records.len() == 3);
    let mut texts = run.texts();
    texts.sort();
    assert_eq!(texts, ["half", "new", "other"]);
    run.stop();
}

#[test]
fn reading_may_begin_at_the_end_of_a_compressed_file() {
    for (lines, partial_len) in [(1, 0), (50_000, 0), (50_000, 3), (50_000, 200_000)] {
        let dir = tempfile::tempdir().unwrap();
        let text = "old\n".repeat(lines) + &"x".repeat(partial_len);
        fs::write(dir.path().join("a.gz"), gzip(text.as_bytes())).unwrap();
        let source = build("file", dir.path(), paths(&["a.gz"])).unwrap();
        let mode = RunMode { once: true, from_now: true, live: false };
        let (seen, result) = start(source, mode, HashMap::new()).join();
        result.unwrap();
        assert_eq!(seen.records.len(), usize::from(partial_len > 0), "{lines} lines, {partial_len} bytes");
    }
}

#[test]
fn reading_resumes_exactly_at_the_saved_position() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("a.log");
    append(&path, "one\ntwo\n");
    let first = once("file", dir.path(), paths(&["a.log"]));
    append(&path, "three\n");
    let second = resumed(dir.path(), "a.log", &first);
    assert_eq!(texts(&second), ["three"]);
    assert_eq!(seqs(&second), [3]);
    let third = resumed(dir.path(), "a.log", &second);
    assert!(third.records.is_empty());
    assert_eq!(third.ends.len(), 1, "buffered records are flushed");
}

#[test]
fn file_rotated_while_stopped_is_resumed() {
    for compressed in [false, true] {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("a.log");
        append(&path, "one\n");
        let first = once("file", dir.path(), paths(&["a.log"]));
        append(&path, "two\n");
        fs::rename(&path, dir.path().join("a.log.2")).unwrap();
        if compressed {
            fs::write(dir.path().join("a.log.2.gz"), gzip(b"one\ntwo\n")).unwrap();
            fs::remove_file(dir.path().join("a.log.2")).unwrap();
        }
        append(dir.path().join("a.log.1"), "three\n");
        append(&path, "four\n");
        let second = resumed(dir.path(), "a.log", &first);
        assert_eq!(texts(&second), ["two", "three", "four"], "packed: {compressed}");
        assert_eq!(seqs(&second), [2, 3, 4]);
    }
}

#[test]
fn compressed_file_is_resumed_even_if_its_successor_starts_the_same() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("a.log");
    fs::write(dir.path().join("a.log.2.gz"), gzip(b"banner\nold\n")).unwrap();
    let old = fs::File::options().write(true).open(dir.path().join("a.log.2.gz")).unwrap();
    old.set_modified(std::time::UNIX_EPOCH).unwrap();
    append(&path, "banner\n");
    let first = once("file", dir.path(), paths(&["a.log"]));
    fs::write(dir.path().join("a.log.1.gz"), gzip(b"banner\none\n")).unwrap();
    fs::remove_file(&path).unwrap();
    // The next file may reuse this inode. Only its creation time, with a resolution of a few milliseconds,
    // distinguishes it.
    std::thread::sleep(Duration::from_millis(50));
    append(&path, "banner\ntwo\n");
    let second = resumed(dir.path(), "a.log", &first);
    assert_eq!(texts(&second), ["one", "banner", "two"]);
}

#[test]
fn late_writes_to_a_renamed_file_are_read() {
    let dir = tempfile::tempdir().unwrap();
    let (path, renamed) = (dir.path().join("a.log"), dir.path().join("a.log.1"));
    append(&path, "one\n");
    let run = follow(dir.path(), "a.log", HashMap::new());
    run.wait_for(&["one"]);
    fs::rename(&path, &renamed).unwrap();
    append(&path, "new\n");
    run.wait_for(&["one", "new"]);
    append(&renamed, "late\n");
    run.wait_for(&["one", "new", "late"]);
    // Also after a second rename.
    fs::rename(&renamed, dir.path().join("a.log.2")).unwrap();
    append(dir.path().join("a.log.2"), "later\n");
    run.wait_for(&["one", "new", "late", "later"]);
    let first = run.stop();
    append(dir.path().join("a.log.2"), "last\n");
    append(&path, "newer\n");
    let second = resumed(dir.path(), "a.log", &first);
    let mut again = texts(&second);
    again.sort_unstable();
    assert_eq!(again, ["last", "newer"]);
    let records = first.records.iter().chain(&second.records);
    let ids: std::collections::HashSet<_> = records.map(|record| record.id).collect();
    assert_eq!(ids.len(), 6);
    // Removing it causes no gap.
    fs::remove_file(dir.path().join("a.log.2")).unwrap();
    assert!(resumed(dir.path(), "a.log", &second).records.is_empty());
}

#[test]
fn a_file_renamed_and_not_replaced_is_read_to_its_end() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("a.log");
    append(&path, "one\n");
    append(dir.path().join("b.log"), "other\n");
    let first = once("file", dir.path(), paths(&["*.log"]));
    append(&path, "two\n");
    fs::rename(&path, dir.path().join("a.log.1")).unwrap();
    let second = resumed(dir.path(), "*.log", &first);
    assert_eq!(texts(&second), ["two"]);
}

#[test]
fn copy_made_while_stopped_is_resumed() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("a.log");
    append(&path, "one\n");
    let first = once("file", dir.path(), paths(&["a.log"]));
    append(&path, "two\n");
    fs::copy(&path, dir.path().join("a.log.1")).unwrap();
    fs::File::create(&path).unwrap();
    append(&path, "three\n");
    let second = resumed(dir.path(), "a.log", &first);
    assert_eq!(texts(&second), ["two", "three"]);
    assert_eq!(seqs(&second), [2, 3]);
}

#[test]
fn lost_data_is_a_gap_and_the_rest_is_read() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("a.log");
    append(&path, "one\n");
    let first = once("file", dir.path(), paths(&["a.log"]));
    fs::remove_file(&path).unwrap();
    append(dir.path().join("unrelated"), "x\n");
    append(&path, "two\n");

    let second = resumed(dir.path(), "a.log", &first);
    assert_eq!(texts(&second), ["two"]);
    assert_eq!(second.skips, 1);
    assert_eq!(second.progress.read.gaps.get(), 1);
}

#[test]
fn rest_of_a_truncated_line_is_skipped_after_a_restart() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("a.log");
    append(&path, &"x".repeat(2 << 20));
    let run = follow(dir.path(), "a.log", HashMap::new());
    run.wait("cut", |seen| seen.records.len() == 1);
    let first = run.stop();
    assert!(first.records[0].cut);
    append(&path, "rest\nnext\n");
    let second = resumed(dir.path(), "a.log", &first);
    assert_eq!(texts(&second), ["next"]);
}

#[test]
fn rewriting_a_file_does_not_reread_its_predecessor() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("a.log");
    append(dir.path().join("a.log.1"), "old\n");
    std::thread::sleep(Duration::from_millis(50));
    append(&path, "one is long\n");
    let run = follow(dir.path(), "a.log", HashMap::new());
    run.wait_for(&["one is long"]);
    fs::write(&path, "two\n").unwrap();
    run.wait_for(&["one is long", "two"]);
    let seen = run.stop();
    fs::write(&path, "3\n").unwrap();
    let texts: Vec<String> =
        resumed(dir.path(), "a.log", &seen).records.into_iter().map(|r| r.text).collect();
    assert_eq!(texts, ["3"]);
}

#[test]
fn log_sharing_a_long_prefix_with_its_predecessor_is_read_from_the_start() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("a.log");
    let banner = "a line of a banner\n".repeat(200);
    let text = |from: usize, to: usize| (from..to).map(|n| format!("line {n}\n")).collect::<String>();
    append(&path, &(banner.clone() + &text(0, 10)));
    let seen = resumed(dir.path(), "a.log", &Observed::default());
    assert_eq!(seen.records.len(), 210);
    fs::write(&path, banner + &text(100, 200)).unwrap();
    let again = resumed(dir.path(), "a.log", &seen);
    assert_eq!(again.records.len(), 300);
    append(&path, "more\n");
    let texts: Vec<String> =
        resumed(dir.path(), "a.log", &again).records.into_iter().map(|r| r.text).collect();
    assert_eq!(texts, ["more"]);
}
