//! The data directory: per-pipeline state, and files of newer versions.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use crate::harness::mock_server::{HttpReply, MockServer};
use crate::harness::{Mcpp, append, export, isolated, mcpp, test_dir, wait_until, write_file};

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

#[test]
fn files_of_a_newer_version_are_left_unchanged() {
    let dir = test_dir();
    let server = MockServer::start(|_| HttpReply::status(200));
    write_file(dir.path(), "app.log", "INFO one\n");
    let sinks = format!("sinks: {{ out: {{ http: {{ url: '{}' }}, spool: true }} }}", server.url());
    write_file(
        dir.path(),
        "app.yaml",
        format!("sources: {{ log: {{ file: {{ paths: [app.log] }} }} }}\n{sinks}\n"),
    );
    let run_once = || run(dir.path(), &["app.yaml", "--once"]).output();
    run_once().assert_code(0);
    let data = dir.path().join("data");
    let spool = data.join("app/spool/app/out");
    for (path, newer) in [
        (data.join("app/app.checkpoint"), &br#"{"format":"mcpp checkpoint","version":9,"saved":{}}"#[..]),
        (data.join("app/app.cuts"), b"mcpp cuts 9\nin a future format"),
        (spool.join("cursor"), b"mcpp spool cursor 9 with more words\n"),
        (spool.join("00000000000000000900.spool"), b"mcpp spool 9\n\0\0\0and what comes then"),
    ] {
        let known = fs::read(&path).ok();
        fs::write(&path, newer).unwrap();
        let before = files(&data);
        let output = run_once().assert_code(1).stderr;
        assert!(output.contains("has version 9"), "{}: {output}", path.display());
        assert!(output.contains(path.to_str().unwrap().split_once("/data/").unwrap().1), "{output}");
        assert!(files(&data) == before, "{} was there, and something has changed", path.display());
        match known {
            Some(known) => fs::write(&path, known).unwrap(),
            None => fs::remove_file(&path).unwrap(),
        }
    }
    run_once().assert_code(0);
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
    let requests = web.requests().len();
    dlq(&["replay", "elastic", "--pipeline", "one.yaml"]).assert_code(0);
    let requests: Vec<String> =
        web.requests()[requests..].iter().map(|requests| requests.path.clone()).collect();
    assert_eq!((requests, left()), (vec!["/one".to_owned()], vec!["two".to_owned()]));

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
fn a_last_line_without_its_end_is_no_backlog() {
    let dir = test_dir();
    write_file(dir.path(), "app.log", "one\ntwo\nthe last words");
    let pipeline = "sources: { app: { file: { paths: [app.log] } } }\nsinks: { out: { blackhole: {} } }\n";
    let process = mcpp(["run", &write_file(dir.path(), "app.yaml", pipeline), "--data-dir=data"])
        .current_dir(dir.path())
        .start();

    wait_until("the notice", || {
        process.stderr_so_far().contains("waiting for the line feed of 1 unfinished last line")
    });
    assert!(!process.stop().stderr.contains("backlog"));
}

#[test]
fn a_full_spool_says_that_reading_is_paused() {
    let dir = test_dir();
    let server = MockServer::start(|_| HttpReply::status(503));
    write_file(dir.path(), "app.log", format!("INFO {}\n", "is paid ".repeat(500)).repeat(4000));
    let pipeline = serde_json::json!({
        "sources": { "app": { "file": { "paths": ["app.log"] } } },
        "sinks": { "out": { "http": { "url": server.url() }, "spool": { "max_size": "4MiB" } } },
    });
    let file = write_file(dir.path(), "app.yaml", pipeline.to_string());
    let process = mcpp(["run", &file, "--data-dir=data"]).current_dir(dir.path()).start();

    wait_until("the notice", || process.stderr_so_far().contains("the spool is full, so reading is paused"));
}

#[test]
fn first_start_reports_the_backlog_size() {
    let (dir, web) = (test_dir(), MockServer::start(|_| HttpReply::status(503)));
    let line = format!("INFO {}\n", "x".repeat(200));
    write_file(dir.path(), "in.log", line.repeat(30_000));
    let text = format!(
        "memory: 1MiB\nsources: {{ in: {{ file: {{ paths: [in.log] }} }} }}\n\
         sinks: {{ out: {{ http: {{ url: '{}' }}, spool: false }} }}\n",
        web.url()
    );
    write_file(dir.path(), "p.yaml", text);
    for first in [true, false] {
        let err = dir.path().join(format!("first-{first}"));
        let mut life = isolated(env!("CARGO_BIN_EXE_mcpp"))
            .args(["run", "p.yaml", "--data-dir", "data"])
            .current_dir(dir.path())
            .stderr(fs::File::create(&err).unwrap())
            .spawn()
            .unwrap();
        let output = || fs::read_to_string(&err).unwrap();
        wait_until("the backlog", || output().contains("backlog"));
        life.kill().unwrap();
        life.wait().unwrap();
        assert!(output().contains("mcpp: backlog 5.894MiB in 1 log, about "), "{}", output());
        assert_eq!(output().contains("; start: now skips it"), first, "{}", output());
    }
}

#[test]
fn a_corrupt_checkpoint_is_set_aside_and_nothing_is_skipped() {
    let damages: [fn(&mut Vec<u8>); 4] = [
        |bytes| bytes.fill(0),
        Vec::clear,
        |bytes| bytes.truncate(60),
        |bytes| *bytes = b"7 stale \xff".to_vec(),
    ];
    for damage in damages {
        let dir = test_dir();
        let text = "start: now\nsources: { in: { file: { paths: ['*.log'] } } }\nsinks: { out: { file: { path: out, append: false } } }";
        write_file(dir.path(), "p.yaml", text);
        let run_once = || run(dir.path(), &["p.yaml", "--once"]).output().assert_code(0);
        let log = write_file(dir.path(), "a.log", "old\n");
        run_once();
        append(&log, "before\n");
        run_once();

        let checkpoint = dir.path().join("data/p/p.checkpoint");
        let mut bytes = fs::read(&checkpoint).unwrap();
        damage(&mut bytes);
        fs::write(&checkpoint, &bytes).unwrap();
        write_file(dir.path(), "a.log", "after\n");
        let unseen = write_file(dir.path(), "unseen", "late\n");
        run_once().assert_stderr_contains("p.checkpoint is corrupt");
        assert_eq!(fs::read(dir.path().join("data/p/p.checkpoint.corrupt")).unwrap(), bytes);

        // The first run after the damage has not opened this log.
        fs::rename(unseen, dir.path().join("b.log")).unwrap();
        run_once().assert_stderr_contains("`start: now` skips nothing");
        let events = export::read(&dir.path().join("out"));
        assert_eq!(Vec::from_iter(events.iter().map(export::message)), ["before", "after", "late"]);
    }
}
