//! Black-box tests of a running mcpp: endpoint, signals, locks, dead letters and spool.

use std::fs;
use std::io::{Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

use serde_json::Value;

use crate::harness::{Process, isolated, scrape, wait_for, wait_until};

fn mcpp() -> Command {
    let mut command = isolated(env!("CARGO_BIN_EXE_mcpp"));
    command.stdin(Stdio::null());
    command
}

fn get(port: u16, path: &str) -> Option<(u16, String)> {
    let mut stream = TcpStream::connect(("127.0.0.1", port)).ok()?;
    stream.set_read_timeout(Some(crate::harness::WAIT_TIMEOUT)).unwrap();
    write!(stream, "GET {path} HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n").ok()?;
    let mut answer = String::new();
    stream.read_to_string(&mut answer).ok()?;
    let status = answer.get(9..12)?.parse().ok()?;
    Some((status, answer.split_once("\r\n\r\n")?.1.to_owned()))
}

fn wait_for_exit(child: Process) -> (i32, String) {
    let done = child.stop();
    (done.status.code().unwrap(), done.stderr)
}

fn start(dir: &Path, pipeline: &str) -> Process {
    fs::write(dir.join("p.yaml"), pipeline).unwrap();
    crate::harness::mcpp(["run", "p.yaml", "--data-dir", "data", "--log", "info"]).current_dir(dir).start()
}

/// Sends SIGHUP, and waits until `outcome` is reported once more.
fn reload(child: &Process, outcome: &str) {
    let before = child.stderr_so_far().matches(outcome).count();
    child.signal("HUP");
    wait_until(outcome, || child.stderr_so_far().matches(outcome).count() > before);
}

fn pipeline(port: u16, condition: &str) -> String {
    format!(
        "api: {{ listen: \"127.0.0.1:{port}\" }}\nsources: {{ in: {{ file: {{ paths: [in.log] }} }} }}\n\
         stages: [ {{ parse: auto }}, {{ filter: '{condition}' }} ]\nsinks: {{ out: {{ file: {{ path: out.ndjson }} }} }}\n"
    )
}

/// The value of a metric's line.
fn value(metrics: &str, line: &str) -> Option<f64> {
    metrics.lines().find_map(|text| text.strip_prefix(line)?.trim().parse().ok())
}

#[test]
fn endpoint_responds_and_counters_balance_at_every_scrape() {
    let dir = tempfile::tempdir().unwrap();
    let port = scrape::port();
    let mut log = fs::File::create(dir.path().join("in.log")).unwrap();
    let child = start(dir.path(), &pipeline(port, "level >= WARN"));
    wait_for("the endpoint", || get(port, "/healthz").filter(|(status, _)| *status == 200));
    wait_for("the pipeline", || get(port, "/readyz").filter(|(status, _)| *status == 200));
    let sink = "{pipeline=\"p\",sink=\"out\"";
    let mut scrapes = 0;
    for n in 0..200 {
        let level = if n % 2 == 0 { "INFO" } else { "ERROR" };
        for m in 0..50 {
            writeln!(log, "2026-01-27T16:00:00Z {level} line {n}-{m}").unwrap();
        }
        let (status, text) = get(port, "/metrics").unwrap();
        assert_eq!(status, 200);
        let unaccounted = value(&text, &format!("mcpp_pipeline_unaccounted_events{sink}}}"));
        assert_eq!(unaccounted, Some(0.0), "{text}");
        scrapes += 1;
    }
    assert_eq!(scrapes, 200);
    let text = wait_for("all delivered", || {
        let (_, text) = get(port, "/metrics")?;
        let line = format!("mcpp_sink_events_out_total{sink},outcome=\"delivered\"}}");
        (value(&text, &line) == Some(5000.0)).then_some(text)
    });
    let dropped = format!("mcpp_sink_events_out_total{sink},outcome=\"dropped\"}}");
    assert_eq!(value(&text, &dropped), Some(5000.0));
    assert_eq!(value(&text, "mcpp_pipeline_read_records_total{pipeline=\"p\"}"), Some(10_000.0));
    let (status, body) = get(port, "/readyz").unwrap();
    let body: Value = serde_json::from_str(&body).unwrap();
    assert_eq!((status, &body["ready"]), (200, &Value::Bool(true)));
    let api = format!("127.0.0.1:{port}");
    for more in [&[][..], &["--ready"]] {
        let requested = mcpp().args(["healthcheck", "--api", &api]).args(more).output().unwrap();
        assert_eq!(requested.status.code(), Some(0), "{requested:?}");
    }
    let (code, reported) = wait_for_exit(child);
    assert_eq!(code, 0, "{reported}");
    let requested = mcpp().args(["healthcheck", "--api", &api]).output().unwrap();
    assert_eq!(requested.status.code(), Some(1));
    assert!(String::from_utf8_lossy(&requested.stderr).contains(&api), "{requested:?}");
}

#[test]
fn sighup_loads_a_valid_file_and_ignores_an_invalid_one() {
    let dir = tempfile::tempdir().unwrap();
    let port = scrape::port();
    let path = dir.path().join("in.log");
    fs::write(&path, "2026-01-27T16:00:00Z INFO one\n2026-01-27T16:00:00Z ERROR two\n").unwrap();
    let out = dir.path().join("out.ndjson");
    let lines = || fs::read_to_string(&out).unwrap_or_default().lines().count();
    let child = start(dir.path(), &pipeline(port, "level >= WARN"));
    wait_for("the first line", || (lines() == 1).then_some(()));
    fs::write(dir.path().join("p.yaml"), "sources: {}\nsinks: { out: { blackhol: {} } }\n").unwrap();
    reload(&child, "the new file is invalid");
    let more = |text: &str| {
        fs::File::options().append(true).open(&path).unwrap().write_all(text.as_bytes()).unwrap()
    };
    more("2026-01-27T16:00:01Z ERROR three\n");
    wait_for("the old pipeline to continue", || (lines() == 2).then_some(()));
    fs::write(dir.path().join("p.yaml"), pipeline(port, "level >= INFO")).unwrap();
    child.signal("HUP");
    more("2026-01-27T16:00:02Z INFO four\n");
    // "four" may be read before or after the filter changes. No other line may be lost or duplicated.
    wait_for("the new file", || {
        more("2026-01-27T16:00:03Z INFO more\n");
        std::thread::sleep(Duration::from_millis(200));
        fs::read_to_string(&out).unwrap().contains("more").then_some(())
    });
    let (code, reported) = wait_for_exit(child);
    assert_eq!(code, 0, "{reported}");
    assert!(reported.contains("the new file is invalid") && reported.contains("did you mean"), "{reported}");
    assert!(reported.contains("the new file is valid"), "{reported}");
    let text = fs::read_to_string(&out).unwrap();
    for once in ["two", "three"] {
        assert_eq!(text.matches(&format!("\"{once}\"")).count(), 1, "{text}");
    }
}

#[test]
fn sighup_rolls_back_if_the_new_file_cannot_start() {
    let dir = tempfile::tempdir().unwrap();
    let port = scrape::port();
    let (path, out) = (dir.path().join("in.log"), dir.path().join("out.ndjson"));
    fs::write(&path, "2026-01-27T16:00:00Z ERROR line-0\n").unwrap();
    let lines = || fs::read_to_string(&out).unwrap_or_default().lines().count();
    let good = pipeline(port, "level >= WARN");
    let child = start(dir.path(), &good);
    wait_for("the first line", || (lines() == 1).then_some(()));
    let other = TcpListener::bind("127.0.0.1:0").unwrap();
    let taken = other.local_addr().unwrap().port();
    let nowhere = good.replace("out.ndjson", "/dev/null/out.ndjson");
    let source =
        good.replace("file: { paths: [in.log] }", &format!("http: {{ listen: \"127.0.0.1:{port}\" }}"));
    let bad = [pipeline(taken, "level >= WARN"), nowhere, source];
    for (at, text) in bad.iter().enumerate() {
        fs::write(dir.path().join("p.yaml"), text).unwrap();
        reload(&child, "restoring the old one");
        let line = format!("2026-01-27T16:00:0{at}Z ERROR line-{}\n", at + 1);
        fs::File::options().append(true).open(&path).unwrap().write_all(line.as_bytes()).unwrap();
        wait_for("the old pipeline to continue", || (lines() == at + 2).then_some(()));
    }
    let (code, reported) = wait_for_exit(child);
    assert_eq!(code, 0, "{reported}");
    assert_eq!(reported.matches("cannot be started; restoring the old one").count(), bad.len(), "{reported}");
    assert!(reported.contains(&format!("cannot listen on 127.0.0.1:{taken}")), "{reported}");
    assert!(reported.contains("/dev/null/out.ndjson"), "{reported}");
}

#[test]
fn last_sighup_wins_and_none_applies_after_a_stop() {
    let dir = tempfile::tempdir().unwrap();
    fs::write(dir.path().join("in.log"), "2026-01-27T16:00:00Z ERROR one\n").unwrap();
    // The destination accepts nothing, so shutdown is slow.
    let text = |name: &str| {
        format!(
            "sources: {{ in: {{ file: {{ paths: [in.log] }} }} }}\nshutdown: 2s\nsinks:\n  out: {{ file: {{ path: {name}.ndjson }} }}\n\
             \x20 away: {{ http: {{ url: 'http://127.0.0.1:{}' }}, spool: false }}\n",
            scrape::port()
        )
    };
    let there = |name: &str| fs::read_to_string(dir.path().join(name)).is_ok_and(|text| !text.is_empty());
    let child = start(dir.path(), &text("first"));
    wait_for("the first file", || there("first.ndjson").then_some(()));
    fs::write(dir.path().join("p.yaml"), text("second")).unwrap();
    reload(&child, "draining the running pipelines");
    fs::write(dir.path().join("p.yaml"), text("third")).unwrap();
    child.signal("HUP");
    wait_until("the newest pipeline", || dir.path().join("third.ndjson").exists());
    fs::File::options()
        .append(true)
        .open(dir.path().join("in.log"))
        .unwrap()
        .write_all(b"2026-01-27T16:00:01Z ERROR two\n")
        .unwrap();
    wait_for("the newest file", || there("third.ndjson").then_some(()));
    assert!(!there("second.ndjson"));
    child.signal("TERM");
    std::thread::sleep(Duration::from_millis(300));
    child.signal("HUP");
    child.wait().assert_code(3);
}

#[test]
fn undelivered_events_reach_the_corrected_url_after_sighup() {
    let messages = |web: &crate::harness::mock_server::MockServer| -> Vec<String> {
        let lines = web.requests().into_iter().flat_map(|requests| requests.lines());
        lines.map(|event| event["message"].as_str().unwrap().to_owned()).collect()
    };
    let expected: Vec<String> = (0..50).map(|number| format!("event {number}")).collect();
    // The new run re-reads them from the source, or from the spool if there is one.
    for spool in ["false", "true"] {
        let dir = tempfile::tempdir().unwrap();
        fs::write(dir.path().join("in.log"), expected.join("\n") + "\n").unwrap();
        let web = crate::harness::mock_server::MockServer::start(|_| {
            crate::harness::mock_server::HttpReply::status(204)
        });
        let text = |port: u16| {
            format!(
                "shutdown: 2s\nsources: {{ in: {{ file: {{ paths: [in.log] }} }} }}\n\
                 sinks: {{ out: {{ http: {{ url: 'http://127.0.0.1:{port}' }}, spool: {spool} }} }}\n"
            )
        };
        let child = start(dir.path(), &text(scrape::port()));
        wait_until("the failure", || child.stderr_so_far().contains("out fails"));
        fs::write(dir.path().join("p.yaml"), text(web.port())).unwrap();
        child.signal("HUP");
        wait_for("all events", || (messages(&web).len() >= expected.len()).then_some(()));
        assert_eq!(wait_for_exit(child).0, 0);
        assert_eq!(messages(&web), expected, "spool: {spool}");
    }
}

#[test]
fn windows_of_unreplayable_events_survive_sighup() {
    let dir = tempfile::tempdir().unwrap();
    let port = scrape::port();
    let text = |more: &str| {
        format!(
            "sources: {{ in: {{ http: {{ listen: '127.0.0.1:{port}' }} }} }}\nstages: [ {{ parse: auto }} ]\nsinks:\n  rows:\n    \
             stages: [ {{ aggregate: {{ window: 1s, lateness: 6s, idle: 200ms{more} }} }} ]\n    file: {{ path: rows.ndjson }}\n"
        )
    };
    let now = chrono::Utc::now().to_rfc3339();
    let post = || {
        let mut stream = TcpStream::connect(("127.0.0.1", port)).ok()?;
        let body = format!("{{\"timestamp\":\"{now}\",\"message\":\"m\"}}\n").repeat(5);
        let length = body.len();
        write!(
            stream,
            "POST / HTTP/1.1\r\nHost: x\r\nConnection: close\r\nContent-Length: {length}\r\n\r\n{body}"
        )
        .ok()?;
        let mut answer = String::new();
        stream.read_to_string(&mut answer).ok()?;
        answer.starts_with("HTTP/1.1 20").then_some(())
    };
    let child = start(dir.path(), &text(""));
    wait_for("the source", post);
    // This sink cannot be opened, so the downstream run started before it must release its files.
    let late = text(", late: { to: late }") + "  late: { file: { path: /dev/null/late.ndjson } }\n";
    fs::write(dir.path().join("p.yaml"), late).unwrap();
    reload(&child, "restoring the old one");
    wait_for("the old file", post);
    let rows = wait_for("the window", || {
        fs::read_to_string(dir.path().join("rows.ndjson")).ok().filter(|text| text.ends_with('\n'))
    });
    let (code, reported) = wait_for_exit(child);
    assert_eq!(code, 0, "{reported}");
    assert!(reported.contains("cannot be started; restoring the old one"), "{reported}");
    assert!(rows.lines().count() == 1 && rows.contains("\"count\":10"), "{rows}");
}

#[test]
fn source_rejections_are_counted() {
    let dir = tempfile::tempdir().unwrap();
    let (port, takes) = (scrape::port(), scrape::port());
    let text = format!(
        "api: {{ listen: \"127.0.0.1:{port}\" }}\n\
         sources: {{ in: {{ http: {{ listen: \"127.0.0.1:{takes}\", token: s3cret-s3cret }} }} }}\n\
         sinks: {{ out: {{ file: {{ path: out.ndjson }} }} }}\n"
    );
    let child = start(dir.path(), &text);
    wait_for("the source", || get(takes, "/").filter(|(status, _)| *status == 401));
    let (_, text) = get(port, "/metrics").unwrap();
    let refused = "mcpp_source_http_refused_requests_total{reason=\"unauthorized\"}";
    assert_eq!(value(&text, refused), Some(1.0), "{text}");
    assert_eq!(value(&text, "mcpp_source_http_requests_total"), Some(1.0));
    assert_eq!(value(&text, "mcpp_source_reader_changes_total"), Some(0.0));
    wait_for_exit(child);
}

#[test]
fn second_process_reports_the_data_directory_lock_holder() {
    let dir = tempfile::tempdir().unwrap();
    fs::write(dir.path().join("in.log"), "").unwrap();
    let (one, two) = (scrape::port(), scrape::port());
    let child = start(dir.path(), &pipeline(one, "level >= WARN"));
    wait_for("the endpoint", || get(one, "/healthz"));
    wait_for("the lock", || dir.path().join("data/p/p.lock").exists().then_some(()));
    let other = start(dir.path(), &pipeline(two, "level >= WARN"));
    let refused = other.wait();
    let (code, reported) = (refused.status.code(), refused.stderr);
    assert_eq!(code, Some(1), "{reported}");
    assert!(reported.contains(&format!("process {}", child.pid())), "{reported}");
    wait_for_exit(child);
}

#[test]
fn address_in_use_fails_at_startup() {
    let dir = tempfile::tempdir().unwrap();
    fs::write(dir.path().join("in.log"), "").unwrap();
    let taken = TcpListener::bind("127.0.0.1:0").unwrap();
    let port = taken.local_addr().unwrap().port();
    let reported = start(dir.path(), &pipeline(port, "level >= WARN")).wait().assert_code(1).stderr;
    assert!(reported.contains(&format!("cannot listen on 127.0.0.1:{port}")), "{reported}");
}

#[test]
fn dead_letters_are_listed_filtered_and_purged() {
    let dir = tempfile::tempdir().unwrap();
    let home = dir.path().join("app");
    let letters = mcpp::pipeline::sinks::shared::dead_letter::DeadLetters::new(Some(&home));
    for (level, n) in [("ERROR", 1), ("INFO", 2), ("ERROR", 3)] {
        let body = format!(
            "{{\"timestamp\":\"2026-01-27T16:00:00Z\",\"level\":\"{level}\",\"message\":\"m{n}\"}}\n"
        );
        letters
            .write_letter(&mcpp::pipeline::sinks::shared::dead_letter::DeadLetter::new(
                "elastic",
                body.as_bytes(),
                "mapping conflict",
            ))
            .unwrap();
    }
    let run = |args: &[&str]| {
        let done = mcpp().args(["dlq"]).args(args).args(["--data-dir"]).arg(dir.path()).output().unwrap();
        (
            done.status.code().unwrap(),
            String::from_utf8(done.stdout).unwrap(),
            String::from_utf8(done.stderr).unwrap(),
        )
    };
    let (code, text, _) = run(&["list"]);
    assert!(
        code == 0 && text.contains("elastic: 3 dead letters") && text.contains("3  mapping conflict"),
        "{text}"
    );
    let (_, text, _) = run(&["list", "--format", "json"]);
    let all: Value = serde_json::from_str(&text).unwrap();
    assert_eq!((&all[0]["letters"], &all[0]["reasons"]["mapping conflict"]), (&3.into(), &3.into()));
    let (code, text, _) = run(&["show", "elastic", "--where", "level >= ERROR", "--limit", "5"]);
    let shown: Vec<Value> = text.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
    let messages: Vec<_> = shown.iter().map(|letter| letter["event"]["message"].as_str().unwrap()).collect();
    assert_eq!((code, messages), (0, vec!["m1", "m3"]));
    let (code, _, reported) = run(&["show", "--where", "level >="]);
    assert!(code == 2 && reported.contains("--where"), "{reported}");
    let (_, text, _) = run(&["purge", "elastic", "--where", "level < WARN"]);
    assert!(text.contains("1 dead letters would be removed"), "{text}");
    let (_, text, _) = run(&["purge", "elastic", "--older-than", "1h", "--yes"]);
    assert!(text.contains("0 dead letters removed"), "{text}");
    let (_, text, _) = run(&["purge", "elastic", "--where", "level < WARN", "--yes"]);
    assert!(text.contains("1 dead letters removed"), "{text}");
    let (_, text, _) = run(&["list"]);
    assert!(text.contains("elastic: 2 dead letters"), "{text}");
    let (code, text, _) = run(&["purge", "elastic", "--yes"]);
    assert!(code == 0 && text.contains("2 dead letters removed"), "{text}");
    assert_eq!(run(&["list"]).1, "no dead letters\n");
}

#[test]
fn source_counters_survive_a_reload() {
    let (dir, port) = (tempfile::tempdir().unwrap(), scrape::port());
    let scrape = |line: &str| value(&get(port, "/metrics")?.1, line);
    let path = dir.path().join("in.log");
    fs::write(&path, "ERROR one\n").unwrap();
    let child = start(dir.path(), &pipeline(port, "true"));
    wait_for("the record", || {
        scrape("mcpp_pipeline_read_records_total{pipeline=\"p\"}").filter(|n| *n == 1.0)
    });
    fs::rename(&path, dir.path().join("in.log.1")).unwrap();
    fs::write(&path, "ERROR two\n").unwrap();
    wait_for("the rotation", || scrape("mcpp_source_rotations_total").filter(|count| *count == 1.0));
    fs::write(dir.path().join("p.yaml"), format!("name: q\n{}", pipeline(port, "true"))).unwrap();
    child.signal("HUP");
    wait_for("the new pipeline", || scrape("mcpp_pipeline_read_records_total{pipeline=\"q\"}"));
    assert_eq!(scrape("mcpp_source_rotations_total"), Some(1.0));
    assert_eq!(wait_for_exit(child).0, 0);
}
