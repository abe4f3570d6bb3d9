//! Tails, periods and words on logs and archives that are long enough for parts to be skipped.

use std::os::unix::fs::PermissionsExt;
use std::process::Command;
use std::sync::Once;
use std::time::Duration;

use serde_json::json;

use crate::harness::choices::Choices;
use crate::harness::mock_engine::{MockEngine, Reply};
use crate::harness::services::{self, Container, Engine};
use crate::harness::{Mcpp, append, mcpp, test_dir, wait_until, write_file};

const SKIPPING: &str = "skipping the start of the log";

fn logs(args: &[&str]) -> Mcpp {
    mcpp(["--log", "debug", "logs", "--format", "json"]).args(args)
}

/// Asserts that the command skips text and still prints the `count` records of a full read.
#[track_caller]
fn assert_equals_full_read(command: impl Fn() -> Mcpp, count: usize) {
    let full = command().args(["--no-seek"]).output().assert_code(0);
    assert!(!full.stderr.contains(SKIPPING));
    let limited = command().output().assert_code(0).assert_stderr_contains(SKIPPING);
    assert_eq!(limited.json().len(), count);
    assert!(limited.text() == full.text());
}

/// 10 MB with a line every 10 seconds. Every 50th line is an error.
fn long_log(name: &str) -> String {
    let padding = "x".repeat(1200);
    let line = |n: u32| {
        let level = if n.is_multiple_of(50) { "ERROR" } else { "INFO" };
        format!("2025-03-01T{:02}:{:02}:{}0Z {level} {name}-{n} {padding}\n", n / 360, n / 6 % 60, n % 6)
    };
    (0..8640).map(line).collect()
}

#[test]
fn period_that_selects_nothing_gets_the_period_of_the_whole_input() {
    let (dir, log) = (test_dir(), long_log("a"));
    let path = write_file(dir.path(), "a", &log);
    let covers = "the input covers 2025-03-01 00:00:00 to 2025-03-01 23:59:50 UTC";
    let skipped = logs(&["--file", &path, "--since", "03:00"]).output().assert_stderr_contains(SKIPPING);
    for (done, example) in [
        (skipped, "such as --since 2025-03-01T00:00Z\n"),
        (logs(&["-", "--until", "2025-01-01"]).stdin(log).output(), "such as --until 2025-03-02T00:00Z\n"),
    ] {
        let done = done.assert_code(0).assert_stderr_contains(covers).assert_stderr_contains(example);
        assert_eq!(done.text(), "");
    }
    // Here the filter selects nothing, not the period.
    let filtered = ["logs", "--file", &path, "--since", "2025-03-01T23:50Z", "--level", "fatal"];
    mcpp(filtered).output().assert_code(0).assert_no_stderr();
}

#[test]
fn merged_files_equal_a_full_read() {
    let dir = test_dir();
    let [a, b] = ["a", "b"].map(|name| write_file(dir.path(), name, long_log(name)));
    for (flags, count) in
        [("--tail 100", 100), ("--tail 5 --level error -B 2 -A 1", 20), ("--since 2025-03-01T23:50Z", 120)]
    {
        assert_equals_full_read(|| logs(&["--file", &a, &b]).args(flags.split(' ')), count);
    }
    logs(&["--file", &a, "--tail", "1", "--fail-on", "message contains \"a-7 \"", "--level", "info"])
        .output()
        .assert_code(4);
}

/// The hours of a day that have the errors of [`joined_log`].
const EARLY_PERIOD: [&str; 2] = ["--since=2025-03-01T02:00Z", "--until=2025-03-01T03:00Z"];
const LATE_PERIOD: [&str; 2] = ["--since=2025-03-01T21:00Z", "--until=2025-03-01T22:00Z"];

/// A busy server's day, with 20 failed calls of another server from the given hour at the given line.
fn joined_log(hour: usize, place: usize, is_json_file: bool) -> String {
    let mut lines = Vec::from_iter(long_log("a").replace("ERROR", "INFO").lines().map(str::to_owned));
    let failed =
        |n| format!("2025-03-01T{hour:02}:{}:00Z ERROR tool_error: pay{n} - the bank is down", 10 + n);
    lines.splice(place..place, (0..20).map(failed));

    if is_json_file {
        for line in &mut lines {
            *line = json!({ "log": format!("{line}\n"), "stream": "stdout", "time": line[..20] }).to_string();
        }
    }
    lines.join("\n") + "\n"
}

#[test]
fn no_command_assumes_the_order_of_a_named_file() {
    let choices = &mut Choices(1);
    for is_json_file in [false, true] {
        let dir = test_dir();
        let early = write_file(dir.path(), "early", joined_log(2, 6000 + choices.below(2000), is_json_file));
        let late = write_file(dir.path(), "late", joined_log(21, 500 + choices.below(2000), is_json_file));

        for (path, period) in [(&early, EARLY_PERIOD), (&late, LATE_PERIOD)] {
            let run = |words: &[&str]| mcpp(words).args([path]).args(period).output();
            let counted = run(&["query", "where level >= ERROR | stats count()", "--format=json"]);
            assert_eq!(counted.json_document()["count"], 20, "{path}");
            let report = run(&["analyze", "--assert", "errors == 0", "--format=json"]).assert_code(4);
            assert_eq!(report.json_document()["levels"]["ERROR"], 20, "{path}");
            run(&["logs", "--fail-on", "level >= ERROR"]).assert_code(4);
            for filter in ["--level=error", "--filter=bank"] {
                assert_eq!(logs(&[path, filter]).args(period).output().json().len(), 20, "{path}");
            }
        }
    }
}

#[test]
fn the_tail_of_merged_logs_has_a_joined_log_at_its_latest_time() {
    let dir = test_dir();
    let joined =
        write_file(dir.path(), "a", "2025-03-03T00:00:00Z INFO latest\n".to_owned() + &long_log("a"));
    let other = write_file(dir.path(), "b", "2025-03-02T00:00:00Z INFO other\n");

    let tail = || logs(&[&joined, &other, "--tail=1"]);
    assert!(tail().output().messages()[0].starts_with("a-8639 "));
    assert_eq!(tail().output().json(), tail().args(["--no-seek"]).output().json());
}

#[test]
fn a_compressed_copy_in_a_rotated_log_is_read_once() {
    let text = long_log("a");
    let export = logs(&["-"]).stdin(text.clone()).output().assert_code(0).text().to_owned();
    for log in [text, export] {
        let dir = test_dir();
        for name in ["a.log.1", "a.log.2"] {
            assert!(Command::new("gzip").arg(write_file(dir.path(), name, &log)).status().unwrap().success());
        }

        let found = mcpp(["logs", dir.path().to_str().unwrap(), "--filter=a-1234 "]).output().assert_code(0);
        assert_eq!(found.text().matches("a-1234 ").count(), 1);
    }
}

#[test]
fn a_search_reads_a_server_by_the_layout_of_its_first_lines() {
    let other = String::from_iter(long_log("a").lines().take(4000).map(|line| format!("web-1  | {line}\n")));
    let first = "api-1  | INFO started\n".repeat(300);
    let later = "api-1  | 2026-11-22T19:48:36.702271Z stderr 2026-11-22T19:48:36.702166Z  INFO app::air: zeppelin lost\n".repeat(50);
    let dir = test_dir();
    let path = write_file(dir.path(), "a", format!("{other}{first}{other}{later}"));

    let search = || logs(&[&path, "--filter=zeppelin"]);
    let found = search().output().assert_code(0).json();
    assert_eq!(found.len(), 50);
    assert_eq!(found, search().args(["--no-seek"]).output().json());
}

#[test]
fn skipping_passes_no_check_and_hides_no_hint() {
    let dir = test_dir();
    let path = write_file(dir.path(), "late", long_log("a") + "2025-03-01T00:10:00Z FATAL late\n");
    mcpp(["logs", &path, "--until=2025-03-01T00:30Z", "--fail-on=level == FATAL"]).output().assert_code(4);
    mcpp(["logs", &path, "--since=2025-04-01", "--filter=zeppelin"])
        .output()
        .assert_stderr_contains("selects no record");

    // A sink without `extract` leaves the calls to the reader.
    let line = |minute: u32, message: &str| {
        let members = message.strip_prefix('{').and_then(|rest| rest.strip_suffix('}'));
        let fields = members.map(|text| text.replace("\"id", "\"record.id") + ",").unwrap_or_default();
        let message = serde_json::json!(message);
        format!(
            "{{\"timestamp\":\"2025-03-01T00:{minute}:00.000000000Z\",\"message\":{message},{fields}\"id\":\"{minute:032}\"}}\n"
        )
    };
    let request = line(10, r#"{"jsonrpc":"2.0","id":7,"method":"tools/call","params":{"name":"pay"}}"#);
    let answer = line(11, r#"{"jsonrpc":"2.0","id":7,"error":{"code":-32603,"message":"broke"}}"#);
    let path =
        write_file(dir.path(), "b.ndjson", request + &line(10, &"x".repeat(1000)).repeat(2500) + &answer);
    mcpp(["logs", &path, "--since=2025-03-01T00:11Z", "--fail-on=exists(tool.error)"])
        .output()
        .assert_code(4);
    mcpp(["logs", &path, "--since=2025-03-01T00:11Z", "--where=custmer == 'acme'"])
        .output()
        .assert_stderr_contains("`custmer`");
}

#[test]
fn an_archive_is_ordinary_gzip_and_only_an_older_one_needs_the_cache() {
    let dir = test_dir();
    let home = dir.path().to_str().unwrap();
    let shell = |script: &str| {
        let output =
            Command::new("bash").args(["-eo", "pipefail", "-c", script]).current_dir(home).output().unwrap();
        assert!(output.status.success(), "{script}");
        String::from_utf8(output.stdout).unwrap().trim().to_owned()
    };
    write_file(dir.path(), "a.log", long_log("a"));
    let pipeline = "sources: { in: { file: { paths: [a.log], deployment: shop } } }\nstages: [ { parse: auto } ]\n\
                    sinks: { out: { file: { path: archive/logs.ndjson, rotate: { size: 3MiB, gzip: true } } } }\n";
    mcpp(["run", "--once", &write_file(dir.path(), "a.yaml", pipeline)]).output().assert_code(0);
    assert_eq!(shell("rm archive/logs.ndjson; zcat archive/* | grep -c 'a-1999 '"), "1");

    let count = |condition: &str| {
        let query = mcpp(["query", "stats count()", "archive/", "--format=json", "--where", condition]);
        query
            .env("HOME", home)
            .current_dir(dir.path())
            .output()
            .assert_code(0)
            .assert_no_stderr()
            .json_document()["count"]
            .clone()
    };
    let word = "message contains 'a-1999 ' and deployment == 'shop'";
    assert_eq!([count(word), count("deployment == 'till'")], [1, 0]);
    let cache = dir.path().join(".cache/mcpp/index");
    assert!(!cache.exists());

    let files = shell("gunzip archive/*; gzip archive/*; ls -A archive");
    let entries = || shell("find .cache -type f ! -name source | wc -l");
    wait_until("the indexes", || {
        assert_eq!(count(word), 1);
        cache.exists() && entries() == "3"
    });
    assert_eq!(cache.metadata().unwrap().permissions().mode() & 0o77, 0);
    assert_eq!(shell("ls -A archive"), files);

    shell(
        "zcat archive/*.2.gz | sed s/a-3000/a-1999/ | gzip >new; cat new >archive/logs.ndjson.2.gz; rm archive/*.3.gz",
    );
    wait_until("the removal of the old indexes", || {
        assert_eq!(count(word), 2);
        entries() == "2"
    });
}

#[test]
fn following_continues_after_the_tail_and_through_a_rotation() {
    let dir = test_dir();
    write_file(dir.path(), "a.log.2", "INFO oldest\n");
    write_file(dir.path(), "a.log.1", long_log("old"));
    let path = write_file(dir.path(), "a.log", "INFO current\n");
    let process = logs(&["--file", &format!("{path}*"), "--tail", "2", "--follow"]).start();
    wait_until("the tail", || process.stdout_so_far().contains("current"));
    append(&path, "INFO appended\n");
    for (from, to) in [(".2", ".3"), (".1", ".2"), ("", ".1")] {
        std::fs::rename(format!("{path}{from}"), format!("{path}{to}")).unwrap();
    }
    write_file(dir.path(), "a.log", "INFO rotated\n");
    wait_until("the new file", || process.stdout_so_far().contains("rotated"));
    let messages = process.stop().assert_stderr_contains(SKIPPING).messages();
    let words: Vec<&str> = messages.iter().filter_map(|message| message.split(' ').next()).collect();
    assert_eq!(words, ["old-8639", "current", "appended", "rotated"]);
}

#[test]
fn a_followed_tail_outlasts_the_pauses_of_a_busy_engine() {
    const HEAD: &str = "HTTP/1.1 200 OK\r\nConnection: close\r\n\r\n";
    // As with Podman, all lines have the same time.
    let lines = |first: u32, last: u32| {
        String::from_iter((first..=last).map(|n| format!("2026-01-01T00:00:00Z INFO n{n}\r\n")))
    };
    let listed = json!([{ "Id": "ab", "Names": ["/git"], "State": "running" }]);
    let details =
        json!({ "Id": "ab", "Name": "/git", "State": { "Status": "running" }, "Config": { "Tty": true } });
    let is_followed = Once::new();
    let engine = MockEngine::with_containers(listed, move |path| match path.split('?').next()? {
        "/events" if !path.contains("until") => Some(Reply::Hang(HEAD.into())),
        "/containers/ab/json" => Some(Reply::Json(200, details.clone())),
        "/containers/ab/logs" if path.contains("follow=1") => {
            is_followed.call_once(|| ());
            let parts = vec![HEAD.into(), lines(1, 4).into(), lines(5, 9).into()];
            Some(Reply::Paced(parts, Duration::from_millis(1500)))
        }
        "/containers/ab/logs" if path.ends_with("tail=1") => {
            // The read must not wait for this answer.
            is_followed.wait();
            Some(Reply::Bytes(format!("{HEAD}{}", lines(9, 9)).into()))
        }
        "/containers/ab/logs" => Some(Reply::Bytes(format!("{HEAD}{}", lines(1, 9)).into())),
        _ => None,
    });

    let process = logs(&["--host", &engine.host(), "git", "--read=api", "--tail=2", "--follow"]).start();
    wait_until("the last line", || process.stdout_so_far().contains("n9"));
    assert_eq!(process.stop().messages(), ["n8", "n9"]);
}

/// Prints 9 MB in 9,000 lines, over several seconds because Podman's API reports whole ones.
fn start_container(engine: &Engine) -> Container {
    let script = "p=$(printf %01000d 0); seq 7000 | sed \"s/.*/INFO n& x$p/\"; sleep 3; \
        seq 7001 8990 | sed \"s/.*/INFO n& x$p/\"; sleep 3; seq 8991 9000 | sed 's/^/INFO n/'; \
        until [ -e /tmp/go ]; do sleep 0.2; done; echo INFO live; sleep 1000";
    let container = engine.shell(services::unique("seek"), script).start();
    wait_until("the last line", || container.text(["--tail", "1"]).contains("n9000"));
    container
}

#[test]
fn a_clock_that_was_set_back_hides_no_record_of_a_container() {
    let dir = test_dir();
    let stepped = |hour, place| joined_log(hour, place, true);
    for (log, period) in [(stepped(2, 7000), EARLY_PERIOD), (stepped(21, 1000), LATE_PERIOD)] {
        let path = write_file(dir.path(), "ab-json.log", log);
        let details = json!({
            "Id": "ab", "Name": "/git", "State": { "Status": "exited" }, "Config": {}, "LogPath": path,
            "HostConfig": { "LogConfig": { "Type": "json-file" } },
        });
        let listed = json!([{ "Id": "ab", "Names": ["/git"], "State": "exited" }]);
        let engine = MockEngine::with_containers(listed, move |path| {
            path.starts_with("/containers/ab/json").then(|| Reply::Json(200, details.clone()))
        });

        let found =
            logs(&["--host", &engine.host(), "git", "--read=file", "--level=error"]).args(period).output();
        assert_eq!(found.assert_code(0).json().len(), 20, "{period:?}");
    }
}

#[test]
#[ignore = "needs docker, podman"]
fn containers_equal_a_full_read_and_can_be_followed() {
    for engine in [services::docker(), services::podman()] {
        let container = start_container(&engine);
        let tail = |read| logs(&["--host", engine.host(), container.name(), "--read", read, "--tail", "3"]);
        let followers = ["file", "api"].map(|read| {
            assert_equals_full_read(|| tail(read), 3);
            let process = tail(read).args(["--follow"]).start();
            wait_until("the tail", || process.stdout_so_far().contains("n9000"));
            process
        });
        container.exec(["touch", "/tmp/go"]);
        for process in followers {
            wait_until("the new line", || process.stdout_so_far().contains("live"));
            assert_eq!(process.stop().messages(), ["n8998", "n8999", "n9000", "live"]);
        }
    }
}
