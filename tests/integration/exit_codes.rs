//! A command that ends by itself exits with 0 only if its answer or its delivery is whole.

use std::io::Write;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU16, Ordering};

use serde_json::{Value, json};

use crate::harness::mock_engine::{MockEngine, Reply};
use crate::harness::mock_server::{HttpReply, MockServer};
use crate::harness::{Mcpp, isolated, mcpp, test_dir, wait_until, write_file};

const LINE: &str = "2026-03-10T10:00:00Z INFO Tool 'ship' completed in 12.50ms\n";

/// Writes `whole.log`, and returns the names of inputs that cannot be read to their end.
fn write_inputs(dir: &Path) -> [&'static str; 4] {
    let mut packer = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::none());
    packer.write_all(LINE.replace("ship", "pack").repeat(100).as_bytes()).unwrap();
    write_file(dir, "cut.log.gz", &packer.finish().unwrap()[..3000]);
    write_file(dir, "other.log.lz4", b"\x04\x22\x4d\x18 is no format that mcpp reads");
    write_file(dir, "whole.log", LINE);
    ["./cut.log.gz", "./other.log.lz4", "./missing.log", "./*.none"]
}

fn job(dir: &Path, source: &Value, sinks: &Value) -> Mcpp {
    write_file(dir, "job.yaml", json!({ "sources": { "in": source }, "sinks": sinks }).to_string());
    mcpp(["run", "job.yaml", "--data-dir=data"]).current_dir(dir)
}

#[test]
fn every_reading_command_prints_its_result_and_fails_after_an_unreadable_input() {
    let dir = test_dir();
    let commands: [&[&str]; 6] = [
        &["logs"],
        &["analyze"],
        &["query", "stats count()"],
        &["metrics"],
        &["doctor"],
        &["alerts", "test"],
    ];
    let unreadable = write_inputs(dir.path());
    for command in commands {
        let read = || mcpp(command).args(["./whole.log"]).current_dir(dir.path());
        let prints = !read().output().assert_code(0).text().is_empty();
        for input in unreadable {
            let done = read().args([input]).output().assert_code(1).assert_stderr_contains(&input[2..]);
            assert!(!prints || !done.text().is_empty(), "{command:?} {input}");
        }
    }
}

#[test]
fn a_job_fails_as_long_as_an_input_is_unreadable() {
    let sinks = json!({ "out": { "file": { "path": "out.ndjson" } } });
    for input in write_inputs(test_dir().path()) {
        for (follow, flags) in [(true, &["--once"][..]), (false, &[])] {
            let dir = test_dir();
            write_inputs(dir.path());
            let run = |paths: &[&str]| {
                job(dir.path(), &json!({ "file": { "paths": paths, "follow": follow } }), &sinks)
                    .args(flags)
                    .output()
            };

            run(&["whole.log"]).assert_code(0);
            run(&["whole.log", input]).assert_code(1).assert_stderr_contains("could not be read completely");
            run(&["whole.log", input]).assert_code(1);
        }
    }
}

#[test]
fn a_job_succeeds_only_once_its_destination_has_the_events() {
    for (first_status, first_code) in [(200, 0), (413, 1), (503, 3)] {
        let dir = test_dir();
        write_inputs(dir.path());
        let status = Arc::new(AtomicU16::new(first_status));
        let answer = status.clone();
        let server = MockServer::start(move |_| HttpReply::status(answer.load(Ordering::SeqCst)));
        let sinks = json!({ "out": { "http": { "url": server.url() }, "spool": true } });
        let run = || {
            job(dir.path(), &json!({ "file": { "paths": ["whole.log"] } }), &sinks).args(["--once"]).output()
        };

        run().assert_code(first_code);
        let attempts = server.requests().len();
        status.store(200, Ordering::SeqCst);
        run().assert_code(0);
        assert_eq!(server.requests().len() - attempts, usize::from(first_code == 3));
    }
}

#[test]
fn a_signal_fails_a_job_but_not_a_service() {
    let dir = test_dir();
    let sinks = json!({ "out": { "console": { "format": "raw" } } });
    let run = || job(dir.path(), &json!({ "stdin": {} }), &sinks);
    let logs = || mcpp(["logs", "-", "--format=raw"]);
    for (command, code) in
        [(run(), 0), (run().args(["--once"]), 130), (logs().args(["--follow"]), 0), (logs(), 130)]
    {
        let mut process = command.start_open(true);
        wait_until("a line", || {
            process.write_stdin(LINE.as_bytes());
            !process.stdout_so_far().is_empty()
        });
        process.signal("TERM");
        wait_until("the exit", || !process.is_running());
        process.wait().assert_code(code);
    }
}

#[test]
fn a_closed_pipe_fails_only_a_job_with_a_sink_that_stores() {
    let dir = test_dir();
    write_file(dir.path(), "long.log", LINE.repeat(100_000));
    let code_of = |words: &[&str]| {
        let (reader, writer) = std::io::pipe().unwrap();
        drop(reader);
        let mut command = isolated(env!("CARGO_BIN_EXE_mcpp"));
        command.args(words).current_dir(dir.path()).stdout(writer).status().unwrap().code()
    };
    assert_eq!(code_of(&["logs", "./long.log"]), Some(0));
    assert_eq!(code_of(&["query", "where level >= INFO", "./long.log"]), Some(0));

    let source = json!({ "file": { "paths": ["long.log"] } });
    for (other, code) in [(json!({ "blackhole": {} }), 0), (json!({ "file": { "path": "out.ndjson" } }), 1)] {
        job(dir.path(), &source, &json!({ "screen": { "console": {} }, "other": other }));
        assert_eq!(code_of(&["run", "job.yaml", "--once"]), Some(code));
    }
}

/// An engine with the containers `shop`, whose log has one line, and `pay`, whose log is answered with `status`.
fn engine(status: u16) -> MockEngine {
    let ids = ["a".repeat(64), "b".repeat(64)];
    let labels = json!({ "mcpp.collect": "true" });
    let named = || ids.iter().zip(["/shop", "/pay"]);
    let listed =
        named().map(|(id, name)| json!({ "Id": id, "Names": [name], "State": "exited", "Labels": labels }));
    let inspected = Vec::from_iter(named().map(|(id, name)| {
        json!({ "Id": id, "Name": name, "State": { "Status": "exited" }, "Config": { "Tty": true, "Labels": labels } })
    }));

    MockEngine::with_containers(listed.collect(), move |path| {
        let at = ["/containers/aaa", "/containers/bbb"].iter().position(|start| path.starts_with(start))?;
        Some(match (path.contains("/logs"), at) {
            (false, _) => Reply::Json(200, inspected[at].clone()),
            (true, 0) => {
                let body = format!("{} {LINE}", chrono::Utc::now().format("%FT%T%.9fZ"));
                Reply::Bytes(
                    format!("HTTP/1.1 200 OK\r\nContent-Length: {}\r\n\r\n{body}", body.len()).into(),
                )
            }
            (true, _) => Reply::Json(status, json!({ "message": "as the test wishes" })),
        })
    })
}

#[test]
fn a_container_without_a_log_fails_an_answer_that_does_not_show_it_as_unknown() {
    // 501 is the answer for a log driver that cannot be read, and 404 that for a removed container.
    for (status, code) in [(501, 0), (404, 0), (403, 1)] {
        let (engine, dir) = (engine(status), test_dir());
        let host = format!("--host={}", engine.host());
        let commands: [&[&str]; 5] =
            [&["logs"], &["analyze"], &["query", "stats count()"], &["metrics"], &["doctor"]];
        for command in commands {
            println!("{status} {command:?}");
            let lacks_log = status == 501 && !matches!(command, ["metrics" | "doctor"]);
            let done =
                mcpp(command).args(["--all", &host]).output().assert_code(if lacks_log { 1 } else { code });
            assert!(!done.text().contains("no gaps"));
            assert!(!done.text().is_empty() && format!("{}{}", done.text(), done.stderr).contains("pay"));
        }

        let source = json!({ "docker": { "host": engine.host(), "all": true } });
        job(dir.path(), &source, &json!({ "out": { "blackhole": {} } }))
            .args(["--once"])
            .output()
            .assert_code(code);
    }

    let engine = engine(501);
    for check in ["--strict", "--fail-on=level >= ERROR"] {
        mcpp(["logs", "--all", "--host", &engine.host(), check]).output().assert_code(1);
    }
}

#[test]
fn a_follower_with_an_end_fails_if_an_engine_is_unreachable_by_then() {
    let (engine, dir) = (engine(501), test_dir());
    let end = (chrono::Utc::now() + chrono::Duration::seconds(15)).to_rfc3339();
    let hosts = [dir.host_flag("here", &engine.host()), format!("--host={}/gone.sock", dir.path().display())];
    let done = mcpp(["logs", "shop", "--follow", "--until", &end]).args(hosts).output();
    done.assert_code(1).assert_stderr_contains("could not read at the end of the period");
}

#[test]
fn a_job_fails_if_a_container_is_missing() {
    let (engine, dir) = (engine(501), test_dir());
    for (targets, code) in [(&["shop"][..], 0), (&["shop", "shpo"], 1)] {
        let source = json!({ "docker": { "host": engine.host(), "targets": targets } });
        job(dir.path(), &source, &json!({ "out": { "blackhole": {} } }))
            .args(["--once"])
            .output()
            .assert_code(code);
    }
}

#[test]
fn a_job_succeeds_with_a_new_file_in_place_of_the_one_that_it_has_read() {
    let dir = test_dir();
    let source = json!({ "file": { "paths": ["nightly.log"] } });
    for night in 0..3 {
        let next = write_file(dir.path(), "next", format!("INFO night {night}\n"));
        std::fs::rename(next, dir.path().join("nightly.log")).unwrap();

        let done = job(dir.path(), &source, &json!({ "out": { "console": {} } })).args(["--once"]).output();
        assert_eq!(done.assert_code(0).text().lines().count(), 1);
    }
}
