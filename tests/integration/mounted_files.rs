//! Log files that are mounted singly, as with `docker run -v /var/log/app.log:/logs/app.log`.

use std::fs;

use serde_json::json;

use crate::harness::source_run::SourceRun;
use crate::harness::{Process, append, scrape, wait_until, write_file};

/// Follows `inside/*.log`, where `app.log` is a mount of `outside.log`.
fn start() -> (SourceRun, Process) {
    let run = SourceRun::new(json!({ "file": { "paths": ["inside/*.log"] } }));
    fs::create_dir(run.dir.path().join("inside")).unwrap();
    write_file(run.dir.path(), "inside/app.log", "");
    write_file(run.dir.path(), "outside.log", "INFO first\n");

    let process = run.command().with_mount("outside.log", "inside/app.log").start();
    run.find("first", "id");
    (run, process)
}

#[test]
#[ignore = "needs root"]
fn a_replaced_file_is_a_fault_with_its_remedy() {
    for (from, to) in [("outside.log", "moved"), ("new", "outside.log")] {
        let (run, process) = start();
        write_file(run.dir.path(), "new", "INFO unseen\n");
        fs::rename(run.dir.path().join(from), run.dir.path().join(to)).unwrap();

        let has_remedy =
            |text: &str| text.contains("app.log is mounted") && text.contains("mount its folder");
        wait_until("the fault", || {
            scrape::get_with_status(run.api, "/readyz", 503).is_some_and(|body| has_remedy(&body))
        });
        let said = process.stop().stderr;
        assert!(has_remedy(&said) && !said.contains("nothing left"), "{said}");
    }
}

#[test]
#[ignore = "needs root"]
fn appending_truncating_and_deleting_another_file_are_healthy() {
    let (run, process) = start();
    append(run.dir.path().join("outside.log"), "INFO appended\n");
    run.find("appended", "id");
    write_file(run.dir.path(), "outside.log", "INFO new\n");
    run.find("new", "id");
    write_file(run.dir.path(), "inside/other.log", "INFO other\n");
    run.find("other", "id");
    fs::remove_file(run.dir.path().join("inside/other.log")).unwrap();

    // The stop checks the mounts too.
    let said = process.stop().stderr;
    assert!(!said.contains("is mounted") && !said.contains("unknown rest"), "{said}");
}
