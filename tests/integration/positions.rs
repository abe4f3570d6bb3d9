//! A real process keeps its place in a log, and says what it may have missed.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;
use std::process::Command;

use serde_json::json;

use crate::harness::mock_server::{HttpReply, MockServer};
use crate::harness::{Mcpp, append, mcpp, scrape, test_dir, wait_until, write_file};

fn pipeline(dir: &Path, source: &serde_json::Value, sink: &serde_json::Value) -> Mcpp {
    write_file(
        dir,
        "app.yaml",
        json!({ "sources": { "app": source }, "sinks": { "out": sink } }).to_string(),
    );
    mcpp(["run", "app.yaml", "--data-dir=data"]).current_dir(dir)
}

fn to_console(dir: &Path) -> Mcpp {
    pipeline(dir, &json!({ "file": { "paths": ["app.log"] } }), &json!({ "console": {} }))
}

#[test]
fn a_file_that_a_killed_run_began_keeps_its_ids_once_it_is_copied_or_compressed() {
    for rotation in ["cp app.log app.log.$1; : >app.log", "mv app.log app.log.$1; gzip app.log.$1"] {
        let dir = test_dir();
        let rotate = |number| {
            let status =
                Command::new("sh").args(["-ec", rotation, "sh", number]).current_dir(dir.path()).status();
            assert!(status.unwrap().success());
        };
        let write = |text| append(dir.path().join("app.log"), format!("2026-05-04T15:00:00Z {text}\n"));
        // No answer arrives, so no position passes the first line.
        let (silent, working) =
            (MockServer::start(|_| HttpReply::Hang), MockServer::start(|_| HttpReply::status(200)));
        let run = |server: &MockServer| {
            let sink =
                json!({ "http": { "url": server.url() }, "spool": false, "delivery": { "events": 1 } });
            pipeline(dir.path(), &json!({ "file": { "paths": ["app.log"] } }), &sink)
        };
        let events = |server: &MockServer| {
            let events = server.requests().into_iter().flat_map(|request| request.lines());
            BTreeSet::from_iter(events.map(|event| format!("{} {}", event["message"], event["id"])))
        };

        write("one");
        let process = run(&silent).start();
        wait_until("the first line", || events(&silent).len() == 1);
        rotate("20260101");
        write("two");
        wait_until("the second line", || events(&silent).len() == 2);
        process.kill();
        rotate("20260102");
        append(dir.path().join("app.log"), "");

        let output = run(&working).args(["--once"]).output().assert_code(0);
        assert_eq!(events(&working), events(&silent), "{rotation}");
        assert!(!output.stderr.contains("gap"), "{}", output.stderr);
    }
}

#[test]
fn an_edited_log_is_read_again_with_a_warning() {
    for edit in
        ["sed -i s/one/first/ app.log", "sed -i.bak s/one/first/ app.log", "printf 'first\\ntwo\\n' >app.log"]
    {
        for is_stopped in [false, true] {
            let dir = test_dir();
            write_file(dir.path(), "app.log", "one\ntwo\n");
            let apply = || {
                assert!(
                    Command::new("sh").args(["-c", edit]).current_dir(dir.path()).status().unwrap().success()
                )
            };

            let mut process = to_console(dir.path()).start();
            wait_until("the lines", || process.stdout_so_far().contains("two"));
            if is_stopped {
                process.stop();
                apply();
                process = to_console(dir.path()).start();
            } else {
                apply();
            }

            wait_until("the edited line", || process.stdout_so_far().contains("first"));
            process.stop().assert_code(0).assert_stderr_contains("from its start");
        }
    }
}

#[test]
fn a_log_that_was_deleted_between_runs_is_a_possible_gap_once() {
    let dir = test_dir();
    let run = || {
        pipeline(dir.path(), &json!({ "file": { "paths": ["*.log"] } }), &json!({ "console": {} }))
            .args(["--once"])
            .output()
    };
    for name in ["a.log", "b.log", "c.log", "kept.log"] {
        write_file(dir.path(), name, "one\n");
    }
    run();
    for name in ["a.log", "b.log", "c.log"] {
        fs::remove_file(dir.path().join(name)).unwrap();
    }

    run()
        .assert_stderr_contains("possible gap: the file was deleted")
        .assert_stderr_contains("2 other files");
    assert!(!run().stderr.contains("gap"));
}

#[test]
fn only_a_kill_makes_the_input_of_a_pipe_a_possible_gap() {
    let dir = test_dir();
    let run = || pipeline(dir.path(), &json!({ "stdin": {} }), &json!({ "console": {} }));
    let mut process = run().start_open(true);
    process.write_stdin(b"one\n");
    wait_until("the line", || process.stdout_so_far().contains("one"));
    process.kill();

    run().stdin("two\n").output().assert_stderr_contains("the last run was killed");
    assert!(!run().stdin("three\n").output().stderr.contains("possible gap"));
}

#[test]
fn readyz_warns_while_the_checkpoint_cannot_be_written() {
    let (dir, port) = (test_dir(), scrape::port());
    write_file(dir.path(), "app.log", "");
    let process = to_console(dir.path()).args([format!("--api=127.0.0.1:{port}")]).start();
    let warns = || scrape::get(port, "/readyz").map(|body| body.contains("app.checkpoint"));
    wait_until("readiness", || warns() == Some(false));

    let obstacle = dir.path().join("data/app/app.checkpoint.part");
    wait_until("the obstacle", || fs::create_dir(&obstacle).is_ok());
    append(dir.path().join("app.log"), "one\n");
    wait_until("the warning", || warns() == Some(true));

    fs::remove_dir(&obstacle).unwrap();
    wait_until("its end", || warns() == Some(false));
    process.stop().assert_code(0);
}

#[test]
fn the_warning_about_a_failing_target_names_it_also_after_a_restart() {
    let dir = test_dir();
    let server =
        MockServer::start(|request| HttpReply::status(if request.path == "/billing" { 503 } else { 200 }));
    for _ in 0..2 {
        let source = json!({ "file": { "paths": ["app.log"] }, "stages": [{ "parse": "auto" }] });
        let process = pipeline(
            dir.path(),
            &source,
            &json!({ "http": { "url": format!("{}/{{team}}", server.url()) } }),
        )
        .start();

        wait_until("the warning", || {
            for team in ["billing", "shop"] {
                append(dir.path().join("app.log"), format!("{}\n", json!({ "msg": "paid", "team": team })));
            }
            process.stderr_so_far().contains("out (team=billing) fails")
        });
        assert!(!process.stop().stderr.contains("team=shop"));
    }
}

#[test]
fn a_log_that_was_empty_and_whose_first_rotated_file_is_gone_is_a_possible_gap() {
    for is_gone in [false, true] {
        let dir = test_dir();
        let (log, rotated) =
            (dir.path().join("app.log"), |number| dir.path().join(format!("app.log.{number}")));
        append(&log, "");
        let process = to_console(dir.path()).start();
        wait_until("the checkpoint", || {
            fs::read_to_string(dir.path().join("data/app/app.checkpoint"))
                .is_ok_and(|text| text.contains("app.log"))
        });
        process.stop();

        for number in [2, 1] {
            append(&log, format!("2026-05-04T15:00:00Z line {number}\n"));
            fs::rename(&log, rotated(number)).unwrap();
        }
        append(&log, "2026-05-04T15:00:00Z line 0\n");
        if is_gone {
            fs::remove_file(rotated(2)).unwrap();
        }

        let output = to_console(dir.path()).args(["--once"]).output();
        assert_eq!(output.text().lines().count(), 3 - usize::from(is_gone));
        assert_eq!(output.stderr.contains("possible gap"), is_gone, "{}", output.stderr);
    }
}
