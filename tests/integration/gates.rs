//! `logs --fail-on` and `analyze --assert` on generated logs, whose generator knows whether they can be judged.

use std::path::Path;

use serde_json::{Value, json};

use crate::harness::choices::Choices;
use crate::harness::{ProcessOutput, mcpp, test_dir, write_file};

fn time(second: usize) -> String {
    format!("2026-03-10T{:02}:{:02}:{:02}Z", second / 3600, second / 60 % 60, second % 60)
}

/// A JSON record with a value under a dotted name, as nested objects or as one key.
fn record(second: usize, name: &str, value: Value, is_nested: bool) -> String {
    let mut record = json!({ "time": time(second), "level": "info", "message": "request served" });
    if is_nested {
        *name.split('.').fold(&mut record, |object, key| &mut object[key]) = value;
    } else {
        record[name] = value;
    }
    format!("{record}\n")
}

fn chatter(seconds: std::ops::Range<usize>) -> String {
    seconds.map(|second| record(second, "pool.size", json!(4), true)).collect()
}

/// Runs a command on one log, as a file or as standard input.
fn run_on(dir: &Path, log: &str, is_piped: bool, words: &[&str]) -> ProcessOutput {
    if is_piped {
        return mcpp(words).args(["-"]).stdin(log).output();
    }
    mcpp(words).args([write_file(dir, "shop.log", log)]).output()
}

#[test]
fn a_gate_fails_under_a_similar_name_and_passes_a_clean_log() {
    const NAMES: [(&str, &[&str]); 4] = [
        ("http.status", &["status", "http.stauts", "http_status", "httpStatus", "htp.status"]),
        ("response.statusCode", &["statusCode", "status_code", "response.status", "http.status"]),
        ("status", &["http.status", "Status", "statsu", "staus"]),
        ("queue.backlog_size", &["backlog", "queue.backlogSize", "backlog_size"]),
    ];
    let dir = test_dir();
    for seed in 0..16 {
        let mut choices = Choices(seed << 8);
        let (name, similar) = choices.pick(&NAMES);
        let (before, is_nested, is_piped) =
            (choices.pick(&[0, 3, 2500]), choices.pick(&[true, false]), seed % 2 == 0);
        let log = |value: u64| chatter(0..before) + &record(before, name, json!(value), is_nested);
        let start = choices.pick(&["", "message contains \"served\" and ", "level >= ERROR or "]);
        let quiet = choices.pick(&["--quiet", "--no-color"]);
        let gate = |log: &str, field: &str| {
            run_on(
                dir.path(),
                log,
                is_piped,
                &["logs", quiet, "--fail-on", &format!("{start}{field} >= 500")],
            )
        };

        gate(&log(503), name).assert_code(4);
        gate(&log(200), name).assert_code(0);
        gate(&log(503), choices.pick(similar))
            .assert_code(1)
            .assert_stderr_contains(&format!("some have `{name}`"));
        gate(&log(503), choices.pick(&["error.status", "exception.code", "retries"])).assert_code(0);
        gate(&chatter(0..before), name).assert_code(0);
    }
}

#[test]
fn a_field_that_only_failures_have_may_be_absent() {
    let dir = test_dir();
    let log = record(0, "code", json!(200), true) + &record(1, "user.message", json!("hello"), true);
    for condition in
        ["exists(error.message)", "error.message contains \"e\"", "exists(error)", "error.code > 0"]
    {
        run_on(dir.path(), &log, false, &["logs", "--fail-on", condition]).assert_code(0);
    }
}

#[test]
fn a_comparison_that_fits_no_value_fails_the_gate() {
    let dir = test_dir();
    for (value, condition, code) in [
        (json!(900), "waited > 500ms", 1),
        (json!("900ms"), "waited > 500ms", 4),
        (json!("9ms"), "waited > 500ms", 0),
        (json!("503 Service Unavailable"), "waited >= 500", 1),
        (json!("never"), "waited >= 500", 0),
    ] {
        let log = record(0, "waited", value, true);
        run_on(dir.path(), &log, false, &["logs", "--fail-on", condition]).assert_code(code);
    }
}

/// How a server logs its calls.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Logging {
    /// It has no record at all.
    Empty,
    /// Its lines say nothing about calls.
    Blind,
    /// It logs that a call has arrived.
    Arrivals,
    /// A relay watches it, and has seen no call.
    IdleRelay,
    Succeeding,
    Failing,
}

impl Logging {
    /// Its log. The lines about calls start at `second`.
    fn to_log(self, server: &str, second: usize) -> String {
        let at = time(second);
        let own = match self {
            Logging::Empty => return String::new(),
            Logging::Blind => String::new(),
            Logging::Arrivals => format!("{at} INFO Processing request of type CallToolRequest\n"),
            Logging::IdleRelay => {
                let line = json!({ "level": "INFO", "logger": "mcpp.wrap", "message": "watching tool calls", "service.name": server });
                format!("{{\"time\":\"{at}\",{}\n", &line.to_string()[1..])
            }
            Logging::Succeeding => format!("{at} INFO Tool 'ship' completed in 12.50ms\n"),
            Logging::Failing => format!("{at} INFO Tool 'ship' failed after 3000.00ms: no stock\n"),
        };
        own + &String::from_iter(
            (second..second + 20).map(|second| format!("{} INFO pool is ready\n", time(second))),
        )
    }
}

const CALL_GATES: [[&str; 3]; 4] = [
    ["logs", "--fail-on", "exists(tool.error)"],
    ["logs", "--fail-on", "level >= FATAL or tool.duration > 1s"],
    ["analyze", "--assert", "errors == 0"],
    ["analyze", "--assert", "p95 < 1s"],
];

#[test]
fn a_gate_about_calls_passes_only_if_every_log_with_records_shows_them() {
    use Logging::{Arrivals, Blind, Empty, Failing, IdleRelay, Succeeding};
    let kinds = [Empty, Blind, Arrivals, IdleRelay, Succeeding, Failing];
    let mut choices = Choices(0);
    for (at, first) in kinds.into_iter().enumerate() {
        for second in kinds.into_iter().skip(at) {
            let dir = test_dir();
            let servers = [("shop", first), ("pay", second)];
            let paths = servers
                .map(|(name, kind)| write_file(dir.path(), &format!("{name}.log"), kind.to_log(name, 0)));
            let unseen = servers.iter().find(|(_, kind)| matches!(kind, Blind | Arrivals));

            for gate in [choices.pick(&CALL_GATES[..2]), choices.pick(&CALL_GATES[2..])] {
                println!("{servers:?} {gate:?}");
                let done = mcpp(gate).args(&paths).output();
                match unseen {
                    _ if second == Failing => done.assert_code(4),
                    Some(_) => done
                        .assert_code(1)
                        .assert_stderr_contains(".log")
                        .assert_stderr_contains("cannot pass")
                        .assert_stderr_contains("mcpp doctor"),
                    None => done.assert_code(0),
                };
            }
        }
    }
}

#[test]
fn a_period_without_calls_passes_if_the_log_shows_them_at_other_times() {
    let dir = test_dir();
    let later =
        String::from_iter((100..30_000).map(|second| format!("{} INFO {:>90}\n", time(second), "idle")));
    let (quiet, empty) = (format!("--since={}", time(29_900)), format!("--since={}", time(40_000)));
    for (kind, code) in [(Logging::Failing, 0), (Logging::IdleRelay, 0), (Logging::Blind, 1)] {
        let log = kind.to_log("shop", 0) + &later;
        for (gate, is_piped) in [(CALL_GATES[0], false), (CALL_GATES[1], true), (CALL_GATES[2], false)] {
            run_on(dir.path(), &log, is_piped, &[&gate[..], &[&quiet]].concat()).assert_code(code);
            run_on(dir.path(), &log, is_piped, &[&gate[..], &[&empty]].concat()).assert_code(0);
        }
    }
}

#[test]
fn a_condition_may_exempt_a_server_whose_calls_are_unseen() {
    let dir = test_dir();
    let line = |server: &str, message: &str| {
        format!(
            "{}\n",
            json!({ "time": time(0), "kubernetes": { "container_name": server }, "stream": "stdout", "log": message })
        )
    };
    let log = line("shop", "INFO Tool 'ship' completed in 12.50ms") + &line("db", "INFO ready");
    for (words, code) in [
        (&["logs", "--fail-on", "exists(tool.error)"][..], 1),
        (&["logs", "--fail-on", "deployment != \"db\" and exists(tool.error)"], 0),
        (&["analyze", "--assert", "errors == 0"], 1),
        (&["analyze", "--assert", "errors == 0 or server == \"db\""], 0),
        (&["analyze", "--assert", "errors == 0", "--where", "deployment == \"shop\""], 0),
        (&["analyze", "--assert", "errors == 0", "--where", "deployment == \"shpo\""], 1),
    ] {
        run_on(dir.path(), &log, false, words).assert_code(code);
    }
}

#[test]
fn an_exemption_hides_no_record_that_lacks_its_field() {
    let dir = test_dir();
    let log = format!("{} INFO ready\n{} ERROR disk is full\n", time(0), time(1));
    for (condition, code) in [
        (r#"deployment != "db" and level >= ERROR"#, 4),
        (r#"level >= ERROR and lower(container) not in ["db", "cache"]"#, 4),
        (r#"stream != "stdout" and deployment != "db" and level >= ERROR"#, 4),
        (r#"not deployment == "db" and level >= ERROR"#, 4),
        (r#"deployment != "db" and level >= FATAL"#, 0),
        (r#"exists(deployment) and deployment != "db" and level >= ERROR"#, 0),
    ] {
        let done = run_on(dir.path(), &log, false, &["logs", "--fail-on", condition]);
        assert_eq!(done.status.code(), Some(code), "{condition}: {}", done.stderr);
    }
}

#[test]
fn one_page_of_an_export_passes_no_gate_and_all_pages_do() {
    let dir = test_dir();
    let message = "INFO Tool 'ship' completed in 12.50ms";
    let search = |page: usize| {
        let hit = |at: usize| json!({ "_index": "shop", "_id": at.to_string(), "_source": { "@timestamp": time(at), "message": message } });
        let hits = Vec::from_iter((page * 5..page * 5 + 5).map(hit));
        json!({ "took": 1, "timed_out": false, "hits": { "total": { "value": 10, "relation": "eq" }, "hits": hits } })
    };
    let cloudwatch = |page: usize| {
        let event = |at: usize| json!({ "logStreamName": "shop", "timestamp": 1_773_100_800_000 + at, "message": message, "ingestionTime": 1_773_100_800_000 + at, "eventId": at.to_string() });
        let mut answer = json!({ "events": Vec::from_iter((page * 5..page * 5 + 5).map(event)), "searchedLogStreams": [] });
        if page == 0 {
            answer["nextToken"] = json!("more");
        }
        answer
    };

    for pages in [[0, 1].map(search), [0, 1].map(cloudwatch)] {
        let [first, last] = pages.map(|page| format!("{page}\n"));
        for gate in [["logs", "--fail-on", "level >= ERROR"], CALL_GATES[2]] {
            for is_piped in [false, true] {
                run_on(dir.path(), &first, is_piped, &gate)
                    .assert_code(1)
                    .assert_stderr_contains("export all pages");
                run_on(dir.path(), &format!("{first}{last}"), is_piped, &gate).assert_code(0);
            }
        }
        run_on(dir.path(), &first, false, &["logs", "--fail-on", "level >= INFO"]).assert_code(4);
    }
}

#[test]
fn a_cut_line_of_an_export_passes_no_gate() {
    let dir = test_dir();
    let log = Logging::Succeeding.to_log("shop", 0);
    let export = run_on(dir.path(), &log, false, &["logs", "--format=json"]).text().to_owned();
    for gate in [["logs", "--fail-on", "level >= ERROR"], CALL_GATES[2]] {
        run_on(dir.path(), &export, false, &gate).assert_code(0);
        run_on(dir.path(), &export[..export.len() - 20], false, &gate)
            .assert_code(1)
            .assert_stderr_contains("1 cut line");
    }
}

#[test]
fn a_gate_fails_for_a_record_that_it_sees_only_in_part() {
    let dir = test_dir();
    let framed = |text: &str| {
        format!("{}\n", json!({ "log": format!("{text}\n"), "stream": "stdout", "time": time(0) }))
    };
    let engine_log = |damage: &str| framed("INFO ready").repeat(5) + damage + &framed("ERROR boom");
    let line_of = |length: usize| format!("{} INFO {} password=1\n", time(0), "x".repeat(length));

    for (log, condition, code) in [
        (engine_log(""), "level >= ERROR", 4),
        (engine_log(""), "level >= FATAL", 0),
        (engine_log(r#"{"log":"INFO cu"#), "level >= ERROR", 4),
        (engine_log(r#"{"log":"INFO cu"#), "level >= FATAL", 1),
        (engine_log(&"\0".repeat(700)), "level >= ERROR", 4),
        (line_of(1_200_000), "message contains \"password=\"", 4),
        (line_of(17 << 20), "message contains \"password=\"", 1),
    ] {
        run_on(dir.path(), &log, false, &["logs", "--quiet", "--fail-on", condition]).assert_code(code);
    }
}
