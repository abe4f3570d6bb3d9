//! State belongs to one pipeline file.

use std::fs;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU16, Ordering};

use serde_json::{Value, json};

use crate::harness::mock_server::{HttpReply, MockServer};
use crate::harness::{Mcpp, ProcessOutput, TestDir, append, mcpp, test_dir, wait_until, write_file};

/// A folder with `mcpp.yaml`, `app.log` and a destination of its own.
struct Project {
    folder: PathBuf,
    data: PathBuf,
    status: Arc<AtomicU16>,
    server: MockServer,
}

impl Project {
    fn new(dir: &TestDir, name: &str) -> Project {
        let status = Arc::new(AtomicU16::new(200));
        let answer = status.clone();
        let server = MockServer::start(move |_| HttpReply::status(answer.load(Ordering::SeqCst)));
        let project =
            Project { folder: dir.path().join(name), data: dir.path().join("data"), status, server };
        write_file(&project.folder, "app.log", format!("INFO a line of {name}\n"));
        project.write_pipeline(Path::new("app.log"), json!({}));
        project
    }

    fn write_pipeline(&self, log: &Path, mut pipeline: Value) {
        pipeline["sources"] = json!({ "app": { "file": { "paths": [log] } } });
        pipeline["sinks"] = json!({ "logs": { "http": { "url": self.server.url() } } });
        write_file(&self.folder, "mcpp.yaml", pipeline.to_string());
    }

    fn command(&self, args: &[&str]) -> Mcpp {
        mcpp(args).args(["--data-dir"]).args([&self.data]).current_dir(&self.folder)
    }

    /// Leaves the log's line in the spool.
    fn spool(&self) {
        self.status.store(503, Ordering::SeqCst);
        let process = self.command(&["run"]).start();
        wait_until("a request", || !self.server.requests().is_empty());
        process.stop().assert_code(0).assert_stderr_contains("1 event of sink logs in the spool");
        self.status.store(200, Ordering::SeqCst);
    }

    /// Runs a job, and returns its output and the messages that it has sent.
    fn deliver(&self) -> (ProcessOutput, Vec<String>) {
        self.deliver_with(self.command(&["run", "--once"]))
    }

    fn deliver_with(&self, command: Mcpp) -> (ProcessOutput, Vec<String>) {
        let before = self.server.requests().len();
        let output = command.output().assert_code(0);
        let events = self.server.requests().split_off(before).into_iter().flat_map(|request| request.lines());
        (output, events.map(|event| event["message"].as_str().unwrap().to_owned()).collect())
    }
}

/// What has become of the record of the first project, when the second starts.
#[derive(Clone, Copy, Debug, PartialEq)]
enum FirstOwner {
    Present,
    Gone,
    Unrecorded,
}

impl FirstOwner {
    fn apply(self, first: &Project) {
        match self {
            FirstOwner::Present => {}
            FirstOwner::Gone => fs::remove_file(first.folder.join("mcpp.yaml")).unwrap(),
            FirstOwner::Unrecorded => fs::remove_file(first.data.join("mcpp/owner.json")).unwrap(),
        }
    }
}

#[test]
fn a_file_gets_another_files_state_only_if_that_has_no_owner_and_the_same_sources() {
    for owner in [FirstOwner::Present, FirstOwner::Gone, FirstOwner::Unrecorded] {
        for reads_same_log in [false, true] {
            let row = format!("{owner:?}, same log: {reads_same_log}");
            let dir = test_dir();
            let (hospital, shop) = (Project::new(&dir, "hospital"), Project::new(&dir, "shop"));
            hospital.spool();
            owner.apply(&hospital);
            // The spool now has the only copy of the first line.
            write_file(&hospital.folder, "app.log", "INFO later\n");
            if reads_same_log {
                shop.write_pipeline(&hospital.folder.join("app.log"), json!({}));
            }

            let (output, sent) = shop.deliver();

            let adopts = reads_same_log && owner != FirstOwner::Present;
            assert_eq!(sent.contains(&"INFO a line of hospital".to_owned()), adopts, "{row}");
            assert_eq!(sent.len(), 1 + usize::from(adopts), "{row}");
            let has_advice = output.stderr.contains("write `name: mcpp` in");
            assert_eq!(has_advice, !adopts && owner != FirstOwner::Present, "{row}: {}", output.stderr);
            assert_eq!(shop.deliver().1, [""; 0], "{row}");

            if !adopts {
                hospital.write_pipeline(Path::new("app.log"), json!({}));
                assert!(hospital.deliver().1.contains(&"INFO a line of hospital".to_owned()), "{row}");
            }
        }
    }
}

#[test]
fn a_name_adopts_a_state_unless_another_pipeline_owns_it() {
    for owner in [FirstOwner::Present, FirstOwner::Gone, FirstOwner::Unrecorded] {
        let dir = test_dir();
        let (old, new) = (Project::new(&dir, "old"), Project::new(&dir, "new"));
        old.spool();
        owner.apply(&old);
        new.write_pipeline(Path::new("app.log"), json!({ "name": "mcpp" }));

        if owner == FirstOwner::Present {
            for log in [Path::new("app.log"), &old.folder.join("app.log")] {
                new.write_pipeline(log, json!({ "name": "mcpp" }));
                let refused = new.command(&["run", "--once"]).output().assert_code(1);
                refused.assert_stderr_contains("old/mcpp.yaml; choose another `name:`");
            }
            assert!(new.server.requests().is_empty());

            fs::remove_file(old.data.join("mcpp/owner.json")).unwrap();
        }
        assert!(new.deliver().1.contains(&"INFO a line of old".to_owned()), "{owner:?}");
    }
}

#[test]
fn a_file_keeps_its_state_through_edits_and_by_any_path() {
    let dir = test_dir();
    let shop = Project::new(&dir, "shop");
    shop.spool();
    write_file(&shop.folder, "other.log", "");
    shop.write_pipeline(Path::new("other.log"), json!({}));
    symlink(&shop.folder, dir.path().join("link")).unwrap();

    let (_, sent) = shop.deliver_with(shop.command(&["run", "--once", "../link/./mcpp.yaml"]));

    assert_eq!(sent, ["INFO a line of shop"]);
}

#[test]
fn a_link_stays_the_owner_when_its_target_is_replaced() {
    let dir = test_dir();
    let (first, mut second) = (Project::new(&dir, "release-1"), Project::new(&dir, "release-2"));
    let current = dir.path().join("current");
    symlink(&first.folder, &current).unwrap();
    write_file(dir.path(), "app.log", "INFO once\n");
    first.write_pipeline(&dir.path().join("app.log"), json!({}));
    second.write_pipeline(&dir.path().join("app.log"), json!({}));
    let in_shell =
        |project: &Project| project.command(&["run", "--once"]).env("PWD", current.to_str().unwrap());
    assert_eq!(first.deliver_with(in_shell(&first)).1, ["INFO once"]);

    fs::remove_file(&current).unwrap();
    symlink(&second.folder, &current).unwrap();
    second.folder = current.clone();

    assert_eq!(second.deliver_with(in_shell(&second)).1, [""; 0]);
}

#[test]
fn two_links_to_one_file_are_two_pipelines() {
    let dir = test_dir();
    let (hospital, shop) = (Project::new(&dir, "hospital"), Project::new(&dir, "shop"));
    fs::remove_file(shop.folder.join("mcpp.yaml")).unwrap();
    symlink(hospital.folder.join("mcpp.yaml"), shop.folder.join("mcpp.yaml")).unwrap();
    hospital.spool();

    assert_eq!(hospital.deliver_with(shop.command(&["run", "--once"])).1, ["INFO a line of shop"]);
}

#[test]
fn commands_that_take_a_file_find_its_own_state() {
    let dir = test_dir();
    let (hospital, shop) = (Project::new(&dir, "hospital"), Project::new(&dir, "shop"));
    for project in [&hospital, &shop] {
        project.status.store(400, Ordering::SeqCst);
        project.command(&["run", "--once"]).output().assert_stderr_contains("dead letter");
        project.status.store(200, Ordering::SeqCst);
    }

    let (_, sent) = shop.deliver_with(shop.command(&["dlq", "replay", "logs", "--pipeline", "mcpp.yaml"]));
    assert_eq!(sent, ["INFO a line of shop"]);

    let _running = shop.command(&["run"]).start();
    let is_tapped =
        |project: &Project| project.command(&["tap", "mcpp.yaml", "--list"]).output().status.success();
    wait_until("the tap", || is_tapped(&shop));
    assert!(!is_tapped(&hospital));
}

#[test]
fn unrecorded_events_without_a_position_go_only_to_a_source_that_keeps_none() {
    let dir = test_dir();
    let (piped, shop) = (Project::new(&dir, "piped"), Project::new(&dir, "shop"));
    let sinks = json!({ "logs": { "http": { "url": piped.server.url() } } });
    write_file(
        &piped.folder,
        "mcpp.yaml",
        json!({ "sources": { "app": { "stdin": {} } }, "sinks": sinks }).to_string(),
    );
    piped.status.store(503, Ordering::SeqCst);
    piped.command(&["run"]).stdin("INFO from a pipe\n").output().assert_code(3);
    piped.status.store(200, Ordering::SeqCst);
    FirstOwner::Unrecorded.apply(&piped);

    assert_eq!(shop.deliver().1, ["INFO a line of shop"]);
    assert_eq!(piped.deliver().1, ["INFO from a pipe"]);
}

#[test]
fn a_renamed_file_keeps_its_state_unless_its_destination_is_another() {
    for has_same_sink in [true, false] {
        let dir = test_dir();
        let (shop, other) = (Project::new(&dir, "shop"), Project::new(&dir, "other"));
        shop.spool();
        append(shop.folder.join("app.log"), "INFO later\n");

        let receiver = if has_same_sink { &shop } else { &other };
        let text = fs::read_to_string(shop.folder.join("mcpp.yaml")).unwrap();
        let text = text.replace(&shop.server.url(), &receiver.server.url()).replace("\"app\"", "\"orders\"");
        fs::remove_file(shop.folder.join("mcpp.yaml")).unwrap();
        write_file(&shop.folder, "orders.yaml", text);
        let deliver = || receiver.deliver_with(shop.command(&["run", "--once", "orders.yaml"]));

        // The first line comes from the spool, or else from the log, but never from both.
        let (output, sent) = deliver();
        assert_eq!(sent, ["INFO a line of shop", "INFO later"]);
        assert_eq!(output.stderr.contains("write `name: mcpp` in"), !has_same_sink, "{}", output.stderr);
        assert_eq!(deliver().1, [""; 0]);
    }
}

#[test]
fn positions_stay_with_their_logs_however_the_sources_are_named_and_divided() {
    let dir = test_dir();
    let shop = Project::new(&dir, "shop");
    let source = |paths: &[&str]| json!({ "file": { "paths": paths }, "stages": [{ "parse": "auto" }] });
    let layouts = [
        json!({ "app": source(&["a.log", "b.log"]) }),
        json!({ "orders": source(&["a.log", "b.log"]) }),
        json!({ "all": source(&["?.log"]) }),
        json!({ "one": source(&["a.log"]), "two": source(&["b.log"]) }),
        json!({ "one": source(&["b.log"]), "two": source(&["a.log"]) }),
        json!({ "two": source(&["a.log", "b.log"]) }),
    ];

    for (turn, sources) in layouts.iter().enumerate() {
        let sinks = json!({ "logs": { "http": { "url": shop.server.url() } } });
        write_file(&shop.folder, "mcpp.yaml", json!({ "sources": sources, "sinks": sinks }).to_string());
        for name in ["a", "b"] {
            append(
                shop.folder.join(format!("{name}.log")),
                format!("2026-05-04T15:00:00Z INFO {name} {turn}\n"),
            );
        }

        let (output, mut sent) = shop.deliver();
        sent.sort();
        assert_eq!(sent, [format!("a {turn}"), format!("b {turn}")], "{sources}: {}", output.stderr);
    }
}
