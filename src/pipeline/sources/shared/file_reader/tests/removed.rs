//! Created and removed files, and their saved positions.

use super::follow::{follow, resumed};
use super::*;

fn from_now(dir: &Path, saved: HashMap<String, SavedPartition>) -> Running {
    let mode = RunMode { once: false, from_now: true, live: false };
    start(build("file", dir, paths(&["*.log"])).unwrap(), mode, saved)
}

#[test]
fn files_that_were_removed_between_runs_are_possible_gaps_and_are_forgotten() {
    let dir = tempfile::tempdir().unwrap();
    let path = |number: usize| dir.path().join(format!("job-{number}.log"));
    (0..300).for_each(|number| append(path(number), "10:00:00 done\n"));
    let first = once("file", dir.path(), paths(&["*.log"]));
    assert_eq!(first.saved.len(), 300);
    (1..300).for_each(|number| fs::remove_file(path(number)).unwrap());
    append(path(0), "10:00:01 more\n");
    let second = resumed(dir.path(), "*.log", &first);
    assert_eq!(texts(&second), ["10:00:01 more"]);
    assert_eq!((second.forgotten.len(), second.opened), (299, 1));
    assert_eq!(second.progress.read.count_gaps(), (0, 299));
}

#[test]
fn only_a_removal_that_the_reader_has_seen_is_no_gap() {
    for (is_seen, is_moved, is_replaced) in (0..8).map(|bits| (bits & 1 > 0, bits & 2 > 0, bits & 4 > 0)) {
        let (dir, elsewhere) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let path = dir.path().join("a.log");
        let remove = || match is_moved {
            true => fs::rename(&path, elsewhere.path().join("a.log")).unwrap(),
            false => fs::remove_file(&path).unwrap(),
        };
        append(&path, "10:00:00 one\n");
        append(dir.path().join("b.log"), "10:00:00 other\n");

        let run = follow(dir.path(), "*.log", HashMap::new());
        run.wait("the lines", |seen| seen.records.len() == 2);
        if is_seen {
            remove();
            run.skip_millis(5000);
        }
        let first = run.stop();
        if !is_seen {
            append(&path, "10:00:01 unread\n");
            remove();
        }
        if is_replaced {
            append(&path, "10:00:02 new\n");
        }

        let second = resumed(dir.path(), "*.log", &first);
        let row = format!("seen: {is_seen}, moved: {is_moved}, replaced: {is_replaced}");
        assert_eq!(second.progress.read.count_gaps(), (0, u64::from(!is_seen)), "{row}");
        assert_eq!(second.records.len(), usize::from(is_replaced), "{row}");
    }
}

#[test]
fn positions_wait_for_a_folder_that_is_missing_or_not_mounted() {
    for (pattern, has_mount_point) in [("logs/a.log", false), ("logs/*.log", false), ("*/*.log", true)] {
        let (dir, volume) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let (folder, away) = (dir.path().join("logs"), volume.path().join("logs"));
        fs::create_dir(&folder).unwrap();
        append(folder.join("a.log"), "one\n");
        let first = once("file", dir.path(), paths(&[pattern]));

        fs::rename(&folder, &away).unwrap();
        append(away.join("a.log"), "two\n");
        fs::rename(away.join("a.log"), away.join("a.log.1")).unwrap();
        append(away.join("a.log"), "three\n");
        if has_mount_point {
            fs::create_dir(&folder).unwrap();
            append(folder.join(".gitkeep"), "");
            fs::File::open(&folder).unwrap().set_modified(std::time::UNIX_EPOCH).unwrap();
        }
        let run = follow(dir.path(), pattern, first.saved);
        run.skip_millis(200_000);
        if has_mount_point {
            fs::remove_dir_all(&folder).unwrap();
        }
        fs::rename(&away, &folder).unwrap();

        run.wait_for(&["two", "three"]);
        let second = run.stop();
        assert_eq!((second.forgotten.len(), second.progress.read.gaps.get()), (0, 0), "{pattern}");
    }
}

#[test]
fn a_log_that_has_left_the_patterns_is_not_read() {
    let dir = tempfile::tempdir().unwrap();
    let write = |text| ["a.log", "private.log"].map(|name| append(dir.path().join(name), text));
    write("one\n");
    let first = once("file", dir.path(), paths(&["*.log"]));
    write("two\n");

    let second = resumed(dir.path(), "a.log", &first);
    assert_eq!((texts(&second), second.forgotten.len()), (vec!["two"], 0));
}

#[test]
fn unread_end_of_a_removed_file_is_a_gap() {
    let dir = tempfile::tempdir().unwrap();
    append(dir.path().join("a.log"), "one\ntwo\n");
    append(dir.path().join("b.log"), "other\n");
    let mut first = once("file", dir.path(), paths(&["*.log"]));
    let saved = first
        .saved
        .values_mut()
        .find(|saved| saved.position.get()["path"].as_str().unwrap().ends_with("a.log"));
    let saved = saved.unwrap();
    let mut position = saved.position.get();
    position["offset"] = 4.into();
    saved.position = position.into();
    fs::remove_file(dir.path().join("a.log")).unwrap();
    let second = resumed(dir.path(), "*.log", &first);
    assert_eq!(second.forgotten.len(), 1);
    assert_eq!(second.progress.read.gap_bytes.get(), 4);
}

#[test]
fn from_now_reads_data_written_since_the_last_run() {
    let dir = tempfile::tempdir().unwrap();
    let path = |name: &str| dir.path().join(name);
    append(path("old.log"), "old\n");
    append(path("empty.log"), "");
    let run = from_now(dir.path(), HashMap::new());
    run.wait("its beginning", |seen| seen.opened == 2);
    append(path("old.log"), "new\n");
    run.wait_for(&["new"]);
    let first = run.stop();
    std::thread::sleep(Duration::from_millis(20));
    append(path("old.log"), "newer\n");
    append(path("empty.log"), "first\n");
    append(path("appeared.log"), "appeared\n");
    let run = from_now(dir.path(), first.saved);
    run.wait("all lines", |seen| seen.records.len() >= 3);
    std::thread::sleep(Duration::from_millis(100));
    let mut texts = run.texts();
    texts.sort();
    assert_eq!(texts, ["appeared", "first", "newer"]);
    run.stop();
}

#[test]
fn from_now_skips_a_newly_matched_file_older_than_the_last_run() {
    let dir = tempfile::tempdir().unwrap();
    append(dir.path().join("a.txt"), "old\n");
    std::thread::sleep(Duration::from_millis(20));
    append(dir.path().join("b.log"), "old\n");
    let run = from_now(dir.path(), HashMap::new());
    run.wait("its beginning", |seen| seen.opened == 1);
    append(dir.path().join("b.log"), "new\n");
    run.wait_for(&["new"]);
    let first = run.stop();
    fs::rename(dir.path().join("a.txt"), dir.path().join("a.log")).unwrap();
    let run = from_now(dir.path(), first.saved);
    run.wait("both", |seen| seen.opened == 2);
    append(dir.path().join("a.log"), "next\n");
    run.wait_for(&["next"]);
    run.stop();
}
