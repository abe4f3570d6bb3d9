//! Created and removed files, and their saved positions.

use super::follow::resumed;
use super::*;

fn from_now(dir: &Path, saved: HashMap<String, SavedPartition>) -> Running {
    let mode = RunMode { once: false, from_now: true, live: false };
    start(build("file", dir, paths(&["*.log"])).unwrap(), mode, saved)
}

#[test]
fn files_that_were_read_to_their_end_and_removed_are_forgotten() {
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
    assert_eq!(second.progress.read.gaps.get(), 0);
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
