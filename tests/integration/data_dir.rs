//! The data directory: per-pipeline state, migration from older versions, and files of newer ones.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};

use crate::harness::web::{HttpReply, MockServer};
use crate::harness::{Mcpp, append, export, mcpp, test_dir, wait_until, write_file};
use serde_json::Value;

/// Line counts: in the recorded log, after the recorded checkpoint, and appended later.
const RECORDED: u64 = 98;
const BEHIND: u64 = 50;
const ALL: u64 = 120;

fn run(dir: &Path, files: &[&str]) -> Mcpp {
    mcpp(["run"]).args(files).args(["--data-dir", "data"]).current_dir(dir)
}

/// The contents of all files under a directory, except lock files, which hold a pid.
fn files(dir: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let mut found = BTreeMap::new();
    for entry in fs::read_dir(dir).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            found.extend(files(&path));
        } else if path.extension().is_none_or(|ending| ending != "lock") {
            found.insert(path.clone(), fs::read(path).unwrap());
        }
    }
    found
}

#[test]
fn positions_are_independent_of_other_pipelines() {
    let dir = test_dir();
    let lines: String = (0..100).map(|n| format!("INFO line <<a-{n}>>\n")).collect();
    write_file(dir.path(), "in.log", lines);
    for name in ["a", "b"] {
        let text = format!(
            "sources: {{ in: {{ file: {{ paths: [in.log] }} }} }}\nsinks: {{ out: {{ file: {{ path: {name}.ndjson }} }} }}\n"
        );
        write_file(dir.path(), &format!("{name}.yaml"), text);
    }
    for files in [&["a.yaml"][..], &["a.yaml", "b.yaml"], &["b.yaml"], &["b.yaml", "a.yaml"]] {
        run(dir.path(), files).args(["--once"]).output().assert_code(0);
        assert_eq!(export::read(&dir.path().join("a.ndjson")).len(), 100, "after {files:?}");
    }
    assert_eq!(export::read(&dir.path().join("b.ndjson")).len(), 100);
}

/// The state of a killed version 1: half of its log after the checkpoint, all events spooled, one dead letter.
struct V1State {
    dir: crate::harness::TestDir,
    _web: MockServer,
    stored: Arc<Mutex<Vec<Value>>>,
    log: PathBuf,
}

/// Copies a recorded directory, adapting its file positions to this machine.
fn copy(from: &Path, to: &Path, log: &Path, root: &str) {
    fs::create_dir_all(to).unwrap();
    let there = fs::metadata(log).unwrap();
    for entry in fs::read_dir(from).unwrap() {
        let path = entry.unwrap().path();
        let to = to.join(path.file_name().unwrap());
        if path.is_dir() {
            copy(&path, &to, log, root);
            continue;
        }
        let mut bytes = fs::read(&path).unwrap();
        if path.extension().is_some_and(|ending| ending == "checkpoint") {
            let text = String::from_utf8(bytes).unwrap().replace("@ROOT@", root);
            let text = text.replace("@DEV@", &there.dev().to_string());
            bytes = text.replace("@INODE@", &there.ino().to_string()).into_bytes();
        }
        fs::write(to, bytes).unwrap();
    }
}

impl V1State {
    fn new() -> V1State {
        let dir = test_dir();
        let recorded = Path::new(env!("CARGO_MANIFEST_DIR")).join("fixtures/data");
        let id = "3f4e5d6c7b8a90123f4e5d6c7b8a90123f4e5d6c7b8a90123f4e5d6c7b8a9012";
        let root = dir.path().to_str().unwrap().to_owned();
        let log = write_file(
            dir.path(),
            &format!("containers/{id}/{id}-json.log"),
            fs::read(recorded.join("box.log")).unwrap(),
        );
        write_file(dir.path(), "other.ndjson", fs::read(recorded.join("other.ndjson")).unwrap());
        let stored = Arc::new(Mutex::new(Vec::new()));
        let takes = stored.clone();
        let web = MockServer::start(move |heard| {
            takes.lock().unwrap().extend(heard.lines());
            HttpReply::status(200)
        });
        let pipeline = format!(
            "sources: {{ boxes: {{ container_files: {{ paths: ['{root}/containers/*/*-json.log'] }} }} }}\n\
             stages: [ {{ parse: auto }} ]\n\
             sinks:\n\
             \x20 out:\n\
             \x20   http: {{ url: '{}/in' }}\n\
             \x20   spool: {{ max_size: 16MiB }}\n\
             \x20 other: {{ file: {{ path: '{root}/other.ndjson' }} }}\n",
            web.url()
        );
        write_file(dir.path(), "app.yaml", pipeline);
        let log = PathBuf::from(log);
        let old = V1State { dir, _web: web, stored, log };
        old.install("data");
        // Lines written while mcpp was stopped.
        for n in RECORDED..ALL {
            let time = format!("2026-01-27T16:05:{:02}.000000001Z", n - RECORDED);
            let line = format!("{time} INFO request <<box-{n}>> done\n");
            let line = serde_json::json!({ "log": line, "stream": "stdout", "time": time });
            append(&old.log, format!("{line}\n"));
        }
        old
    }

    fn path(&self) -> &Path {
        self.dir.path()
    }

    /// Installs the recorded data directory.
    fn install(&self, folder: &str) {
        let recorded = Path::new(env!("CARGO_MANIFEST_DIR")).join("fixtures/data/1");
        copy(&recorded, &self.path().join(folder), &self.log, self.path().to_str().unwrap());
    }

    /// Runs to completion and verifies the result. Returns the lines that were resent to the server.
    fn run_and_verify(&self) -> Vec<u64> {
        run(self.path(), &["app.yaml"]).args(["--once"]).output().assert_code(0);
        let spool = mcpp(["spool", "inspect", "--json", "--data-dir", "data"])
            .current_dir(self.path())
            .output()
            .assert_code(0);
        assert_eq!(spool.json_document()[0]["events"], 0);
        let numbers = |events: &[Value]| {
            let all = events.iter().flat_map(|event| export::numbers("box", export::message(event)));
            let mut all: Vec<u64> = all.collect();
            all.sort_unstable();
            all
        };
        let other = export::read(&self.path().join("other.ndjson"));
        export::assert_unique_ids(&other);
        assert_eq!(numbers(&other), (0..ALL).collect::<Vec<_>>());
        let mut seen = BTreeSet::new();
        let (first, again): (Vec<Value>, Vec<Value>) = self
            .stored
            .lock()
            .unwrap()
            .iter()
            .cloned()
            .partition(|event| seen.insert(export::id(event).to_owned()));
        assert_eq!(numbers(&first), (0..ALL).collect::<Vec<_>>());
        numbers(&again)
    }
}

/// A kill repeats only the events after the last checkpoint, with the same ids.
#[track_caller]
fn assert_after_checkpoint(again: &[u64]) {
    assert!(again.iter().all(|number| *number >= BEHIND), "{again:?}");
}

#[test]
fn version_1_state_is_fully_migrated() {
    let old = V1State::new();
    let before = fs::read(old.path().join("data/app.checkpoint")).unwrap();
    assert_after_checkpoint(&old.run_and_verify());
    assert_eq!(fs::read(old.path().join("data/app.checkpoint.v1")).unwrap(), before, "a copy is kept");
    let list = mcpp(["dlq", "list", "--pipeline", "app", "--data-dir", "data"])
        .current_dir(old.path())
        .output()
        .assert_code(0);
    assert!(list.text().starts_with("app/out: 1 dead letters"), "{}", list.text());
    let replay = mcpp(["dlq", "replay", "out", "--pipeline", "app.yaml", "--data-dir", "data"])
        .current_dir(old.path())
        .output()
        .assert_code(0);
    assert!(replay.text().starts_with("1 delivered"), "{}", replay.text());
    // The migration runs only once.
    assert_after_checkpoint(&old.run_and_verify());
}

#[test]
fn version_1_state_in_two_directories_is_merged() {
    for last in ["data/app", "data"] {
        let old = V1State::new();
        old.install("data/app");
        old.install(last);
        // Both directories have a spool with the same events.
        old.run_and_verify();
        assert!(!old.path().join("data/spool").exists());
    }
}

#[test]
fn kill_during_migration_loses_nothing() {
    crate::harness::require_failpoints();
    for point in ["replacement-durable", "replacement-renamed"] {
        for count in 1..=5 {
            let old = V1State::new();
            let done = run(old.path(), &["app.yaml"]).failpoint(point, count).output();
            done.assert_aborted_at(&format!("{point}:{count}"));
            assert_after_checkpoint(&old.run_and_verify());
        }
    }
}

#[test]
fn files_of_a_newer_version_are_left_unchanged() {
    let old = V1State::new();
    old.run_and_verify();
    let data = old.path().join("data");
    let spool = data.join("app/spool/app/out");
    for (path, newer) in [
        (
            data.join("app.checkpoint"),
            &br#"{"format":"mcpp checkpoint","version":9,"saved":"elsewhere"}"#[..],
        ),
        (data.join("app/app.checkpoint"), br#"{"format":"mcpp checkpoint","version":9,"saved":{}}"#),
        (data.join("app/app.cuts"), b"mcpp cuts 9\nin a way that nobody knows yet"),
        (spool.join("cursor"), b"mcpp spool cursor 9 with more words\n"),
        (spool.join("00000000000000000900.spool"), b"mcpp spool 9\n\0\0\0and what comes then"),
    ] {
        let known = fs::read(&path).ok();
        fs::write(&path, newer).unwrap();
        let before = files(&data);
        let said = run(old.path(), &["app.yaml"]).output().assert_code(1).stderr;
        assert!(said.contains("has version 9"), "{}: {said}", path.display());
        assert!(said.contains(path.to_str().unwrap().split_once("/data/").unwrap().1), "{said}");
        assert!(files(&data) == before, "{} was there, and something has changed", path.display());
        match known {
            Some(known) => fs::write(&path, known).unwrap(),
            None => fs::remove_file(&path).unwrap(),
        }
    }
    old.run_and_verify();
}

#[test]
fn dead_letters_are_replayed_and_purged_per_pipeline() {
    let dir = test_dir();
    let refuses = Arc::new(std::sync::atomic::AtomicBool::new(true));
    let says = refuses.clone();
    let web = MockServer::start(move |_| {
        HttpReply::status(if says.load(std::sync::atomic::Ordering::SeqCst) { 400 } else { 200 })
    });
    for name in ["one", "two"] {
        write_file(dir.path(), &format!("{name}.log"), format!("INFO of {name}\n"));
        let text = format!(
            "sources: {{ in: {{ file: {{ paths: [{name}.log] }} }} }}\n\
             sinks: {{ elastic: {{ http: {{ url: '{}/{name}' }} }} }}\n",
            web.url()
        );
        write_file(dir.path(), &format!("{name}.yaml"), text);
    }
    run(dir.path(), &["one.yaml", "two.yaml"]).args(["--once"]).output();
    let dlq = |args: &[&str]| {
        mcpp(["dlq"]).args(args).args(["--data-dir", "data"]).current_dir(dir.path()).output()
    };
    let left = || -> Vec<String> {
        let list = dlq(&["list", "--format", "json"]).assert_code(0).json_document();
        list.as_array().unwrap().iter().map(|row| row["pipeline"].as_str().unwrap().to_owned()).collect()
    };
    assert_eq!(left(), ["one", "two"]);
    refuses.store(false, std::sync::atomic::Ordering::SeqCst);
    let heard = web.requests().len();
    dlq(&["replay", "elastic", "--pipeline", "one.yaml"]).assert_code(0);
    let heard: Vec<String> = web.requests()[heard..].iter().map(|heard| heard.path.clone()).collect();
    assert_eq!((heard, left()), (vec!["/one".to_owned()], vec!["two".to_owned()]));

    refuses.store(true, std::sync::atomic::Ordering::SeqCst);
    append(dir.path().join("one.log"), "INFO more\n");
    run(dir.path(), &["one.yaml"]).args(["--once"]).output();
    dlq(&["purge", "elastic", "--yes"]).assert_code(1).assert_stderr_contains("one/elastic and two/elastic");
    let shown = dlq(&["show", "elastic", "--pipeline", "two"]).assert_code(0).json();
    assert_eq!((shown.len(), &shown[0]["event"]["message"]), (1, &"INFO of two".into()));
    dlq(&["purge", "elastic", "--pipeline", "tow", "--yes"])
        .assert_code(1)
        .assert_stderr_contains("no saved data for pipeline `tow`");
    let none = "no dead letters for sink `elastc`; sinks with dead letters: `elastic`";
    dlq(&["show", "elastc"]).assert_code(0).assert_stderr_contains(none);
    dlq(&["purge", "elastc"]).assert_code(0).assert_stderr_contains(none);
    // A pipeline can also be selected by its file.
    dlq(&["purge", "elastic", "--pipeline", "two.yaml", "--yes"]).assert_code(0);
    assert_eq!(left(), ["one"]);
}

#[test]
fn first_start_reports_the_backlog_size() {
    let (dir, web) = (test_dir(), MockServer::start(|_| HttpReply::status(503)));
    let line = format!("INFO {}\n", "x".repeat(200));
    write_file(dir.path(), "in.log", line.repeat(30_000));
    let text = format!(
        "memory: 1MiB\nsources: {{ in: {{ file: {{ paths: [in.log] }} }} }}\n\
         sinks: {{ out: {{ http: {{ url: '{}' }} }} }}\n",
        web.url()
    );
    write_file(dir.path(), "p.yaml", text);
    for first in [true, false] {
        let err = dir.path().join(format!("first-{first}"));
        let mut life = std::process::Command::new(env!("CARGO_BIN_EXE_mcpp"))
            .args(["run", "p.yaml", "--data-dir", "data"])
            .current_dir(dir.path())
            .stderr(fs::File::create(&err).unwrap())
            .spawn()
            .unwrap();
        let said = || fs::read_to_string(&err).unwrap();
        wait_until("the backlog", || said().contains("backlog"));
        life.kill().unwrap();
        life.wait().unwrap();
        assert!(said().contains("mcpp: backlog 6.18 MB in 1 log, about "), "{}", said());
        assert_eq!(said().contains("; start: now skips it"), first, "{}", said());
    }
}
