//! Each line is counted in exactly one window despite crashes, and re-reading a log gives the same windows.

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::fs::File;
use std::io::Write;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use crate::harness::mock_server::{HttpReply, MockServer};
use crate::harness::scrape::{get, port};
use crate::harness::{append, mcpp, require_failpoints, test_dir, wait_for, wait_until, write_file};
use serde_json::Value;

/// Number of times the process is killed.
const KILLS: usize = 40;

/// Failpoints that affect windows, their emitted events and both checkpoints.
const FAILPOINTS: &[&str] = &[
    "lane-encoded",
    "lane-marked",
    "sinks-saved",
    "before-checkpoint",
    "sinks-synced",
    "replacement-durable",
    "replacement-renamed",
    "after-checkpoint",
];

/// Generates lines for three users, 100 ms apart in event time.
fn line(number: u64) -> String {
    line_at(number, number)
}

/// Line `number` with the timestamp of line `time`.
fn line_at(number: u64, time: u64) -> String {
    let time = 1_769_500_000_000_000_000 + time as i64 * 100_000_000;
    let time =
        chrono::DateTime::from_timestamp_nanos(time).to_rfc3339_opts(chrono::SecondsFormat::Nanos, true);
    let user = ["ann", "bob", "eve"][number as usize % 3];
    format!(
        "{{\"timestamp\":\"{time}\",\"level\":\"INFO\",\"message\":\"m\",\"user\":\"{user}\",\"took\":{},\"number\":{number}}}\n",
        number % 50
    )
}

fn pipeline(dir: &Path, name: &str, aggregate: &str, sinks: &str) -> String {
    let log = dir.join("app.log").display().to_string();
    let text = format!(
        "name: windows
sources: {{ app: {{ file: {{ paths: ['{log}'] }} }} }}
stages: [ {{ parse: auto }} ]
sinks:
  rows:
    stages: [ {{ aggregate: {{ {aggregate} }} }} ]
{sinks}"
    );
    write_file(dir, name, text)
}

/// Whether the window sink has received `rows` rows.
fn has_emitted(metrics: &str, rows: usize) -> bool {
    metrics.contains(&format!(
        "mcpp_sink_events_in_total{{pipeline=\"windows\",sink=\"rows\",origin=\"made\"}} {rows}\n"
    ))
}

/// Indexes rows by window and user, and asserts that there are no duplicates.
fn rows(lines: &str) -> BTreeMap<(String, String), Value> {
    let (mut rows, mut ids) = (BTreeMap::new(), HashSet::new());
    for line in lines.lines() {
        let mut row: Value = serde_json::from_str(line).unwrap_or_else(|error| panic!("{error}: {line}"));
        let fields = row.as_object_mut().unwrap();
        if let Some(id) = fields.remove("id") {
            assert!(ids.insert(id.to_string()), "twice: {line}");
        }
        let text = |name: &str| fields[name].as_str().unwrap().to_owned();
        let key = (text("timestamp"), text("user"));
        assert!(rows.insert(key, row).is_none(), "a second row of one window: {line}");
    }
    rows
}

#[test]
fn windows_are_exact_and_reproducible_over_forty_kills() {
    require_failpoints();
    let dir = test_dir();
    let out = dir.path().join("rows.ndjson");
    let aggregate = "window: 5s, by: user, lateness: 0s, idle: 200ms, \
                     fields: { n: count, sum: sum(took), p95: p95(took), kinds: distinct(took) }";
    let sink = format!("    file: {{ path: '{}', id: true }}\n", out.display());
    // Another sink stalls occasionally, so restarts replay lines that were already counted.
    let begun = std::time::Instant::now();
    let web = MockServer::start(move |_| match begun.elapsed().as_millis() / 700 % 2 {
        0 => HttpReply::status(503),
        _ => HttpReply::status(200),
    });
    let slow = format!(
        "  slow:\n    http: {{ url: '{}/in' }}\n    delivery: {{ events: 500, retry_most: 50ms }}\n    spool: false\n",
        web.url()
    );
    let live = pipeline(dir.path(), "live.yaml", aggregate, &(sink + &slow));
    let mut log = File::options().append(true).create(true).open(dir.path().join("app.log")).unwrap();
    log.write_all(line(0).as_bytes()).unwrap();
    let stop = Arc::new(AtomicBool::new(false));
    let reported = stop.clone();
    let growing = std::thread::spawn(move || {
        let mut number = 1;
        while !reported.load(Ordering::Relaxed) {
            let lines: String = (number..number + 20).map(line).collect();
            log.write_all(lines.as_bytes()).unwrap();
            number += 20;
            std::thread::sleep(Duration::from_millis(10));
        }
        number
    });
    let run = || mcpp(["run", &live, "--data-dir"]).args([dir.path().join("data")]);
    for process in 0..KILLS {
        let (point, count) =
            (FAILPOINTS[process % FAILPOINTS.len()], 1 + (process / FAILPOINTS.len()) as u32);
        run().failpoint(point, count).start().wait().assert_aborted_at(&format!("{point}:{count}"));
    }
    stop.store(true, Ordering::Relaxed);
    let written = growing.join().unwrap();
    let process = run().start();
    let counted = || {
        let text = std::fs::read_to_string(&out).unwrap_or_default();
        let whole = &text[..text.rfind('\n').map_or(0, |at| at + 1)];
        let rows = rows(whole);
        let count: u64 = rows.values().map(|row| row["n"].as_u64().unwrap()).sum();
        assert!(count <= written, "{count} of {written}");
        (count == written).then_some(rows)
    };
    let rows_live = wait_for("the last window", || {
        std::thread::sleep(Duration::from_millis(100));
        counted()
    });
    process.stop().assert_code(0);
    assert_eq!(counted().unwrap(), rows_live);
    let offline = pipeline(dir.path(), "offline.yaml", aggregate, "    console: { format: json }\n");
    let again = mcpp(["run", &offline, "--once"]).output().assert_code(0);
    assert_eq!(rows(again.text()), rows_live);
    println!("{written} lines in {} windows", rows_live.len());
}

#[test]
fn rows_wait_for_an_unreachable_destination() {
    let dir = test_dir();
    append(dir.path().join("app.log"), (0..1_000).map(line).collect::<String>());
    let away = Arc::new(AtomicBool::new(true));
    let seen = away.clone();
    let web = MockServer::start(move |_| match seen.load(Ordering::Relaxed) {
        true => HttpReply::status(503),
        false => HttpReply::status(200),
    });
    let sink = format!("    http: {{ url: '{}/rows' }}\n    delivery: {{ retry_most: 50ms }}\n", web.url());
    let port = port();
    let pipeline =
        pipeline(dir.path(), "away.yaml", "window: 10s, by: user, lateness: 0s, idle: 200ms", &sink);
    let run = || {
        mcpp(["run", &pipeline, "--api", &format!("127.0.0.1:{port}"), "--data-dir"])
            .args([dir.path().join("data")])
    };
    let process = run().start();
    wait_until("rows of all windows", || get(port, "/metrics").is_some_and(|text| has_emitted(&text, 30)));
    process.kill();
    away.store(false, Ordering::Relaxed);
    let back = std::time::Instant::now();
    let process = run().start();
    // Rows in flight at the kill are resent unchanged.
    let taken = || {
        let requests = web.requests();
        let taken = requests.iter().filter(|request| request.at >= back);
        let text: String = taken.map(|request| String::from_utf8(request.body.clone()).unwrap()).collect();
        rows(
            &text
                .lines()
                .collect::<BTreeSet<_>>()
                .into_iter()
                .map(|line| format!("{line}\n"))
                .collect::<String>(),
        )
    };
    wait_until("all rows", || taken().len() >= 30);
    process.stop().assert_code(0);
    let counts: u64 = taken().values().map(|row| row["count"].as_u64().unwrap()).sum();
    assert_eq!((taken().len(), counts), (30, 1_000));
}

#[test]
fn shutdown_mid_log_closes_no_window() {
    let dir = test_dir();
    let lines = 100_000;
    append(dir.path().join("app.log"), (0..lines).map(line).collect::<String>());
    let away = Arc::new(AtomicBool::new(true));
    let seen = away.clone();
    let web = MockServer::start(move |_| match seen.load(Ordering::Relaxed) {
        true => HttpReply::status(503),
        false => HttpReply::status(200),
    });
    let out = dir.path().join("rows.ndjson");
    // This sink applies backpressure to the source.
    let sinks = format!(
        "    file: {{ path: '{}', id: true }}\n  slow:\n    http: {{ url: '{}/in' }}\n    delivery: {{ retry_most: 50ms }}\n    spool: false\n\
         memory: 1MiB\nshutdown: 2s\n",
        out.display(),
        web.url()
    );
    let pipeline =
        pipeline(dir.path(), "stop.yaml", "window: 10m, by: user, lateness: 0s, idle: 200ms", &sinks);
    let run = || mcpp(["run", &pipeline, "--data-dir"]).args([dir.path().join("data")]);
    let process = run().start();
    wait_until("a request", || !web.requests().is_empty());
    std::thread::sleep(Duration::from_secs(2));
    process.stop().assert_code(3);
    away.store(false, Ordering::Relaxed);
    let process = run().start();
    let count = || {
        let text = std::fs::read_to_string(&out).unwrap_or_default();
        let rows = rows(&text[..text.rfind('\n').map_or(0, |at| at + 1)]);
        rows.values().map(|row| row["count"].as_u64().unwrap()).sum::<u64>()
    };
    // The last window covers only 200 of its 600 seconds so far.
    let whole = lines - 2_000;
    wait_until("every window that is over", || count() >= whole);
    process.stop().assert_code(0);
    assert_eq!(count(), whole);
}

/// Numbered lines, one per second from 10:10. `time` overrides individual timestamps.
fn dated(numbers: std::ops::Range<u64>, time: impl Fn(u64) -> Option<&'static str>) -> String {
    let own = |n: u64| format!("2026-01-05T{:02}:{:02}:{:02}Z", 10 + n / 3_600, n / 60 % 60, n % 60);
    numbers.map(|n| format!("{} INFO request {n}\n", time(n).map_or_else(|| own(n), str::to_owned))).collect()
}

/// Counts the events in all windows, excluding those marked as late.
fn counted(events: &[Value]) -> u64 {
    events.iter().filter(|event| event["late"].is_null()).map(|event| event["count"].as_u64().unwrap()).sum()
}

#[test]
fn lines_with_a_wrong_date_make_no_other_line_late() {
    let years = ["2062-01-05T10:00:00Z", "2026-06-05T10:00:00Z"];
    for (log, lines) in [
        // A line from the future is emitted as a late one; one from another month gets its own.
        (dated(0..600, |n| (n == 100).then_some(years[0])), 599),
        (dated(0..600, |n| (n == 100).then_some(years[1])), 600),
        (dated(0..600, |n| (n == 0).then_some(years[0])), 599),
        (dated(0..600, |n| (n == 0).then_some(years[1])), 600),
        (dated(0..600, |n| (n == 599).then_some(years[1])), 600),
        (dated(0..600, |n| (n % 10 == 5).then_some(years[1])), 600),
        // A pause of a day, in the middle and before the last line.
        (dated(0..600, |n| (n > 300).then_some("2026-01-06T10:00:00Z")), 600),
        (dated(0..600, |n| (n > 598).then_some("2026-01-06T10:00:00Z")), 600),
    ] {
        let dir = test_dir();
        append(dir.path().join("app.log"), &log);
        let sink = "    console: { format: json }\n";
        let pipeline = pipeline(dir.path(), "dates.yaml", "window: 1m", sink);
        let done = mcpp(["run", &pipeline, "--once"]).output().assert_code(0);
        assert_eq!(counted(&done.json()), lines, "{}", done.text());
    }
}

#[test]
fn restart_after_a_misdated_line_makes_no_other_line_late() {
    let dir = test_dir();
    let out = dir.path().join("rows.ndjson");
    let sink = format!("    file: {{ path: '{}' }}\n", out.display());
    let pipeline = pipeline(dir.path(), "dates.yaml", "window: 1m, idle: 10m", &sink);
    let port = port();
    let run = || {
        mcpp(["run", &pipeline, "--api", &format!("127.0.0.1:{port}"), "--data-dir"])
            .args([dir.path().join("data")])
            .start()
    };
    let wrong = |n| (n == 100).then_some("2026-06-05T10:00:00Z");
    for part in [0..101, 101..103, 103..330] {
        append(dir.path().join("app.log"), dated(part.clone(), wrong));
        let process = run();
        let read =
            format!("mcpp_pipeline_read_records_total{{pipeline=\"windows\"}} {}", part.end - part.start);
        wait_until("the lines to be read", || get(port, "/metrics").is_some_and(|text| text.contains(&read)));
        process.stop().assert_code(0);
    }
    mcpp(["run", &pipeline, "--once", "--data-dir"]).args([dir.path().join("data")]).output().assert_code(0);
    let rows = std::fs::read_to_string(&out).unwrap();
    let rows: Vec<Value> = rows.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
    assert_eq!(counted(&rows), 330, "{rows:?}");
}

#[test]
fn a_restart_does_not_change_which_lines_are_late() {
    let dir = test_dir();
    let out = dir.path().join("rows.ndjson");
    let text = format!(
        "sources: {{ app: {{ file: {{ paths: ['{0}/app.log', '{0}/other.log'] }} }} }}
stages: [ {{ parse: auto }} ]
sinks:
  rows:
    stages: [ {{ aggregate: {{ window: 1m, idle: 10m, late: drop }} }} ]
    file: {{ path: '{1}' }}
",
        dir.path().display(),
        out.display()
    );
    let pipeline = write_file(dir.path(), "two.yaml", text);
    let data = dir.path().join("data");
    append(dir.path().join("app.log"), dated(0..330, |_| None));
    // This partition holds back the watermark.
    append(dir.path().join("other.log"), dated(0..1, |_| None));
    let port = port();
    let process =
        mcpp(["run", &pipeline, "--api", &format!("127.0.0.1:{port}"), "--data-dir"]).args([&data]).start();
    wait_until("the lines to be read", || {
        get(port, "/metrics").is_some_and(|text| {
            let read = text.lines().filter(|line| line.starts_with("mcpp_pipeline_read_records_total{"));
            read.filter_map(|line| line.rsplit(' ').next()?.parse::<u64>().ok()).sum::<u64>() == 331
        })
    });
    process.stop().assert_code(0);
    append(dir.path().join("app.log"), dated(7..8, |_| None));
    mcpp(["run", &pipeline, "--once", "--data-dir"]).args([&data]).output().assert_code(0);
    let rows = std::fs::read_to_string(&out).unwrap();
    let rows: Vec<Value> = rows.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
    assert_eq!(counted(&rows), 331, "{rows:?}");
}

#[test]
fn window_that_cannot_be_resumed_closes_at_shutdown() {
    let dir = test_dir();
    let text = "
sources: { in: { stdin: {} } }
stages: [ { parse: auto } ]
sinks:
  out:
    stages: [ { aggregate: { window: 1d } } ]
    console: { format: json }
  lines: { file: { path: lines } }
";
    let pipeline = write_file(dir.path(), "stdin.yaml", text);
    let mut process = mcpp(["run", &pipeline, "--once"]).current_dir(dir.path()).start_open(true);
    process.write_stdin((0..10).map(line).collect::<String>().as_bytes());
    wait_until("the lines", || crate::harness::export::read(&dir.path().join("lines")).len() == 10);
    let done = process.stop();
    assert_eq!(done.json()[0]["count"], 10, "{}", done.stderr);
}

#[test]
fn input_of_the_next_run_is_not_late_after_all_windows_closed() {
    let dir = test_dir();
    let out = dir.path().join("out.ndjson");
    let text = format!(
        "sources: {{ in: {{ stdin: {{}} }} }}
stages: [ {{ parse: auto }} ]
sinks:
  out:
    stages: [ {{ aggregate: {{ window: 1s, lateness: 0s, idle: 100ms }} }} ]
    file: {{ path: '{}' }}
",
        out.display()
    );
    let pipeline = write_file(dir.path(), "stdin.yaml", text);
    for rows in [2, 4] {
        let mut process =
            mcpp(["run", &pipeline, "--data-dir"]).args([dir.path().join("data")]).start_open(true);
        process.write_stdin((0..2).map(|number| line_at(number, number * 10)).collect::<String>().as_bytes());
        wait_until("all windows to be over", || {
            crate::harness::export::bytes(&out).iter().filter(|&&b| b == b'\n').count() == rows
        });
        process.close_stdin();
        process.wait().assert_code(0);
    }
}

#[test]
fn metrics_reach_event_sinks_and_downstream_stages_as_events() {
    let dir = test_dir();
    let calls = "2026-01-27T16:47:00Z INFO tool_call: read_file id=1\n2026-01-27T16:47:01Z INFO tool_duration: read_file 0.25s\n\
                 2026-01-27T16:47:02Z INFO tool_call: search id=2\n";
    let log = write_file(dir.path(), "app.log", calls);
    let text = format!(
        "sources: {{ app: {{ file: {{ paths: ['{log}'] }} }} }}
stages: [ {{ parse: auto }}, {{ extract: tools }} ]
sinks:
  out:
    stages: [ {{ metrics: tools }}, {{ filter: 'tool.name == \"read_file\"' }} ]
    console: {{ format: json }}
"
    );
    let pipeline = write_file(dir.path(), "metrics.yaml", text);
    let done = mcpp(["run", &pipeline, "--once"]).output().assert_code(0);
    let events = done.json();
    assert_eq!(events.len(), 1, "{}", done.text());
    assert_eq!(events[0]["tool"], "read_file");
    assert_eq!(events[0]["mcp_tool_calls_total"], 1.0);
    assert_eq!(events[0]["mcp_tool_duration_seconds_sum"], 0.25);
    assert_eq!(events[0]["event.kind"], "metric");
}

#[test]
fn every_line_is_in_one_window_or_the_late_sink_over_forty_kills() {
    require_failpoints();
    let dir = test_dir();
    let (out, late) = (dir.path().join("rows.ndjson"), dir.path().join("late.ndjson"));
    let aggregate = "window: 5s, by: user, lateness: 0s, idle: 200ms, fields: { n: count, sum: sum(number) }, late: { to: late }";
    let sinks = format!(
        "    file: {{ path: '{}', id: true }}\n  late:\n    file: {{ path: '{}', id: true }}\n",
        out.display(),
        late.display()
    );
    let live = pipeline(dir.path(), "live.yaml", aggregate, &sinks);
    let mut log = File::options().append(true).create(true).open(dir.path().join("app.log")).unwrap();
    log.write_all(line(0).as_bytes()).unwrap();
    let stop = Arc::new(AtomicBool::new(false));
    let reported = stop.clone();
    let growing = std::thread::spawn(move || {
        let mut number = 1;
        while !reported.load(Ordering::Relaxed) {
            // Every seventh line is up to 100 seconds old, so some of their windows are closed and some open.
            let time = |n: u64| if n.is_multiple_of(7) { n.saturating_sub(n % 1000) } else { n };
            let lines: String = (number..number + 20).map(|number| line_at(number, time(number))).collect();
            log.write_all(lines.as_bytes()).unwrap();
            number += 20;
            std::thread::sleep(Duration::from_millis(10));
        }
        number
    });
    let port = port();
    let run = || {
        mcpp(["run", &live, "--api", &format!("127.0.0.1:{port}"), "--data-dir"])
            .args([dir.path().join("data")])
    };
    for process in 0..KILLS {
        let (point, count) =
            (FAILPOINTS[process % FAILPOINTS.len()], 1 + (process / FAILPOINTS.len()) as u32);
        run().failpoint(point, count).start().wait().assert_aborted_at(&format!("{point}:{count}"));
    }
    let process = run().start();
    let whole = |path: &Path| {
        let text = std::fs::read_to_string(path).unwrap_or_default();
        text[..text.rfind('\n').map_or(0, |at| at + 1)].to_owned()
    };
    // The last run counts its backlog in one step, so possibly none of it is late.
    wait_until("a late line", || !whole(&late).is_empty());
    stop.store(true, Ordering::Relaxed);
    let written = growing.join().unwrap();
    let sum = |rows: &BTreeMap<(String, String), Value>, name: &str| -> u64 {
        rows.values().map(|row| row[name].as_u64().unwrap()).sum()
    };
    let (rows, came_late) = wait_for("every line", || {
        std::thread::sleep(Duration::from_millis(100));
        let (rows, late) = (rows(&whole(&out)), whole(&late));
        let came = sum(&rows, "n") + late.lines().count() as u64;
        assert!(came <= written, "{came} of {written}");
        (came == written).then_some((rows, late))
    });
    let metrics = get(port, "/metrics").unwrap();
    for line in metrics.lines().filter(|line| line.starts_with("mcpp_pipeline_unaccounted_events{")) {
        assert!(line.ends_with(" 0"), "{line}");
    }
    assert!(metrics.contains("sink=\"late\""), "{metrics}");
    process.stop().assert_code(0);
    // Exactly these lines are late.
    let numbers: BTreeSet<u64> = came_late
        .lines()
        .map(|line| serde_json::from_str::<Value>(line).unwrap()["number"].as_u64().unwrap())
        .collect();
    assert_eq!(numbers.len(), came_late.lines().count());
    assert_eq!(numbers.iter().sum::<u64>() + sum(&rows, "sum"), (0..written).sum::<u64>());
    // Late events have the same content and ids as in any other sink.
    let text = format!(
        "name: plain\nsources: {{ app: {{ file: {{ paths: ['{}'] }} }} }}\nstages: [ {{ parse: auto }} ]\n\
         sinks: {{ out: {{ console: {{ format: json, id: true }} }} }}\n",
        dir.path().join("app.log").display()
    );
    let plain = mcpp(["run", &write_file(dir.path(), "plain.yaml", text), "--once"]).output().assert_code(0);
    let plain: HashSet<&str> = plain.text().lines().collect();
    for line in came_late.lines() {
        assert!(plain.contains(line), "in the sink of late events, and nowhere else: {line}");
    }
    println!("{written} lines, {} of them late", numbers.len());
}

#[test]
fn unreachable_late_sink_applies_backpressure() {
    let dir = test_dir();
    let first: String = (100_000..100_100).map(line).collect();
    append(dir.path().join("app.log"), first);
    let away = Arc::new(AtomicBool::new(true));
    let seen = away.clone();
    let web = MockServer::start(move |_| match seen.load(Ordering::Relaxed) {
        true => HttpReply::status(503),
        false => HttpReply::status(200),
    });
    let out = dir.path().join("rows.ndjson");
    let sinks = format!(
        "    file: {{ path: '{}' }}\n  late:\n    http: {{ url: '{}/late' }}\n    delivery: {{ retry_most: 50ms }}\n    spool: false\n\
         memory: 1MiB\n",
        out.display(),
        web.url()
    );
    let aggregate = "window: 5s, by: user, lateness: 0s, idle: 200ms, late: { to: late }";
    let pipeline = pipeline(dir.path(), "away.yaml", aggregate, &sinks);
    let port = port();
    let process = mcpp(["run", &pipeline, "--api", &format!("127.0.0.1:{port}"), "--data-dir"])
        .args([dir.path().join("data")])
        .start();
    wait_until("the first windows", || {
        std::fs::read_to_string(&out).is_ok_and(|text| text.lines().count() >= 6)
    });
    let lines = 50_000;
    append(dir.path().join("app.log"), (0..lines).map(line).collect::<String>());
    wait_until("a request", || !web.requests().is_empty());
    std::thread::sleep(Duration::from_secs(3));
    let read = get(port, "/metrics").unwrap();
    let read =
        read.lines().find(|line| line.starts_with("mcpp_pipeline_read_records_total")).unwrap().to_owned();
    let read: u64 = read.rsplit(' ').next().unwrap().parse().unwrap();
    assert!(read < lines, "{read} lines were read, although the sink is blocked");
    away.store(false, Ordering::Relaxed);
    let taken = || {
        let requests = web.requests();
        let text: String =
            requests.iter().map(|request| String::from_utf8(request.body.clone()).unwrap()).collect();
        text.lines().map(str::to_owned).collect::<HashSet<_>>().len() as u64
    };
    wait_until("all late events", || taken() >= lines);
    process.stop().assert_code(0);
    assert_eq!(taken(), lines);
}

#[test]
fn rows_of_a_renamed_sink_are_reported_and_kept_until_it_returns() {
    let dir = test_dir();
    append(dir.path().join("app.log"), (0..1_000).map(line).collect::<String>());
    let web = MockServer::start(|_| HttpReply::status(503));
    let sink = |url: &str| {
        format!("    http: {{ url: '{url}/rows' }}\n    delivery: {{ retry_most: 50ms }}\n    spool: false\n")
    };
    let aggregate = "window: 10s, by: user, lateness: 0s, idle: 200ms";
    let first = pipeline(dir.path(), "app.yaml", aggregate, &(sink(&web.url()) + "shutdown: 1s\n"));
    let run = |pipeline: &str| mcpp(["run", pipeline, "--data-dir"]).args([dir.path().join("data")]);
    let port = port();
    let process = run(&first).args(["--api", &format!("127.0.0.1:{port}")]).start();
    wait_until("rows of all windows", || get(port, "/metrics").is_some_and(|text| has_emitted(&text, 30)));
    process.stop().assert_code(3);
    let renamed = pipeline(dir.path(), "app.yaml", aggregate, "    blackhole: {}\n");
    let text = std::fs::read_to_string(&renamed).unwrap().replace("  rows:\n", "  other:\n");
    let renamed = write_file(dir.path(), "app.yaml", text);
    for _ in 0..2 {
        let process = run(&renamed).start();
        wait_until("the warning", || process.stderr_so_far().contains("are queued for sink"));
        process
            .stop()
            .assert_code(0)
            .assert_stderr_contains("30 events from an aggregating stage are queued for sink `rows`");
    }
    let back = MockServer::start(|_| HttpReply::status(200));
    let again = pipeline(dir.path(), "app.yaml", aggregate, &sink(&back.url()));
    let process = run(&again).start();
    let taken = || {
        let requests = back.requests();
        rows(
            &requests
                .iter()
                .map(|request| String::from_utf8(request.body.clone()).unwrap())
                .collect::<String>(),
        )
    };
    wait_until("all rows", || taken().len() >= 30);
    process.stop().assert_code(0);
}

/// Runs a pipeline once with a data directory, and returns what its console sinks print.
fn run_once(dir: &Path, sink: &str, stages: &str) -> crate::harness::ProcessOutput {
    let text = format!(
        "{{ sources: {{ app: {{ file: {{ paths: [app.log] }} }} }}, stages: [ parse: auto ], \
         sinks: {{ {sink}: {{ stages: [ {stages} ], console: {{ format: json }} }} }} }}"
    );
    write_file(dir, "p.yaml", text);
    mcpp(["run", "p.yaml", "--once", "--data-dir", "data"]).current_dir(dir).output()
}

fn total(events: &[Value], field: &str) -> u64 {
    events.iter().filter_map(|event| event[field].as_u64()).sum()
}

#[test]
fn every_line_is_in_a_result_whatever_its_order() {
    for windows in ["window: 5s", "session: 2s", "window: 10s, every: 5s"] {
        let dir = test_dir();
        let mut results = Vec::new();
        for run in 0..3 {
            let lines: String = (0..200).map(|n| line_at(n, (n * 7919 + run * 31) % 3000)).collect();
            append(dir.path().join("app.log"), lines + "2062-01-05T10:00:00Z INFO ahead\n");
            let stage = format!("aggregate: {{ {windows}, by: user }}");
            results.extend(run_once(dir.path(), "rows", &stage).assert_code(0).json());
            // The first run has closed no window before it has read all lines.
            assert!(run > 0 || counted(&results) >= 200);
        }
        let overlap = if windows.contains("every") { 2 } else { 1 };
        assert_eq!(total(&results, "count"), 3 * 201 * overlap, "{windows}");
    }
}

#[test]
fn open_windows_outlive_a_change_of_the_pipeline() {
    // The window is open for as long as the test runs, because sessions end only after their pause.
    const OLD: &str = "aggregate: { session: 1d, by: user, fields: { n: count, took: sum(took) } }";
    let lines = format!(
        "{{\"timestamp\":\"{}\",\"msg\":\"m\",\"user\":\"ann\",\"took\":2}}\n",
        chrono::Utc::now().to_rfc3339()
    );
    let changed = ("rows", "aggregate: { window: 1h }");
    for steps in [
        vec![changed],
        vec![("renamed", OLD), ("renamed", "aggregate: { session: 2d }")],
        vec![("rows", ""), changed],
        vec![("other", ""), ("other", ""), ("rows", OLD)],
    ] {
        let dir = test_dir();
        append(dir.path().join("app.log"), lines.repeat(3));
        let mut results = run_once(dir.path(), "rows", OLD).assert_code(0).json();
        assert!(results.is_empty());

        for (sink, stages) in steps.iter().chain(steps.last()) {
            results.extend(run_once(dir.path(), sink, stages).json());
        }
        assert_eq!((results.len(), total(&results, "n"), total(&results, "took")), (1, 3, 6), "{steps:?}");
        assert_eq!(results[0]["user"], "ann");
    }
}
