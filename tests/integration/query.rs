//! `mcpp query`, run on the shipped export and on small logs.

use std::collections::BTreeMap;
use std::io::{BufRead, BufReader, Read, Write};
use std::path::Path;
use std::process::Stdio;

use serde_json::{Value, json};

use crate::harness::mock_engine::MockEngine;
use crate::harness::{ProcessOutput, isolated, mcpp, services, test_dir, wait_until, write_file};

const EXPORT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/fixtures/incident.ndjson.gz");

fn export_text() -> String {
    let mut text = String::new();
    flate2::read::GzDecoder::new(std::fs::File::open(EXPORT).unwrap()).read_to_string(&mut text).unwrap();
    text
}

fn rows_of_file(query: &str, path: &str) -> Vec<Value> {
    mcpp(["query", query, path, "--format", "json"]).output().assert_code(0).json()
}

fn run(query: &str, format: &str, log: &str) -> ProcessOutput {
    mcpp(["query", query, "--format", format]).stdin(log).output().assert_code(0)
}

fn rows(query: &str, log: &str) -> Value {
    run(query, "json", log).json().into()
}

/// A JSON log with one record per value of the field `n`.
fn log_of(values: impl IntoIterator<Item = Value>) -> String {
    values.into_iter().map(|n| format!("{}\n", json!({ "level": "info", "msg": "m", "n": n }))).collect()
}

#[test]
fn figures_equal_an_independent_computation() {
    let mut groups: BTreeMap<[String; 3], (u64, u64, Vec<f64>)> = BTreeMap::new();
    for line in export_text().lines() {
        let record: Value = serde_json::from_str(line).unwrap();
        let (Some(template), Some(tool)) = (record["template"].as_str(), record["tool"].as_str()) else {
            continue;
        };
        let hour = format!("{}:00:00.000000000Z", &record["timestamp"].as_str().unwrap()[..13]);
        let (calls, errors, durations) = groups.entry([hour, template.into(), tool.into()]).or_default();
        *calls += u64::from(record["tool_call"] == true);
        *errors += u64::from(record["tool_error"].is_string());
        durations.extend(record["tool_duration_ms"].as_f64());
    }
    let found = rows_of_file(
        "where exists(tool.name) and exists(template) | stats count() as rows, count(tool.call) as calls, count(tool.error) as errors,
         rate(tool.call), p50(tool.duration), p95(tool.duration), max(tool.duration), sum(tool.duration)
         by template, tool.name, 1h | where rows > 0",
        EXPORT,
    );
    assert!(groups.len() > 10);
    assert_eq!(found.len(), groups.len());
    for (row, ([hour, template, tool], (calls, errors, mut durations))) in found.iter().zip(groups) {
        let exact = ["timestamp", "template", "tool.name", "calls", "errors"].map(|name| &row[name]);
        assert_eq!(json!(exact), json!([hour, template, tool, calls, errors]));
        durations.sort_by(f64::total_cmp);
        let rank =
            |percent: usize| durations.get((durations.len() * percent).div_ceil(100).max(1) - 1).copied();
        let sum = rank(100).map(|_| durations.iter().sum());
        let rate = Some(calls as f64 / 3600.0);
        for (name, right) in
            [("p50", rank(50)), ("p95", rank(95)), ("max", rank(100)), ("sum", sum), ("rate", rate)]
        {
            assert_eq!(row.get(name).is_some(), right.is_some(), "{name} in {row}");
            let error = row[name].as_f64().unwrap_or(0.0) - right.unwrap_or(0.0);
            assert!(error.abs() < 1e-4, "{name} in {row} is not {right:?}");
        }
    }
}

#[test]
fn every_example_of_the_manual_runs_and_ignores_the_order_of_records() {
    let manual =
        std::fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join("docs/reference/query.md"))
            .unwrap();
    let section = manual.split("\n## ").find(|section| section.starts_with("Examples")).unwrap();
    let examples = section.lines().filter_map(|line| line.strip_suffix("` |")?.split_once("| `"));
    let examples: Vec<String> = examples.map(|(_, query)| query.replace("\\|", "|")).collect();
    assert_eq!(examples.len(), 22);
    let (dir, text) = (test_dir(), export_text());
    let reversed =
        write_file(dir.path(), "reversed.ndjson", String::from_iter(text.split_inclusive('\n').rev()));
    let others = [
        "sort level desc | head 40",
        "stats first(message), last(message), top3(message), avg(tool.duration) by level",
    ];
    for query in examples.iter().map(String::as_str).chain(others) {
        let (mut forward, mut backward) = (rows_of_file(query, EXPORT), rows_of_file(query, &reversed));
        if !["stats ", "sort ", "top "].iter().any(|step| query.contains(step)) {
            forward.sort_by_key(Value::to_string);
            backward.sort_by_key(Value::to_string);
        }
        assert!(forward == backward, "{query}");
    }
}

#[test]
fn numbers_sort_as_numbers_before_text_and_missing_values() {
    let log = log_of([json!("10"), json!(null), json!("-"), json!(9), json!("100"), json!(-1.5)]);
    let sorted = |query| json!(Vec::from_iter(run(query, "json", &log).json().iter().map(|row| &row["n"])));
    assert_eq!(sorted("sort n | fields n"), json!([-1.5, 9, "10", "100", "-", null]));
    assert_eq!(sorted("sort n desc"), json!(["100", "10", 9, -1.5, "-", null]));
    assert_eq!(sorted("stats count() by n"), json!([-1.5, 9, "10", "100", "-", null]));
    let figures = run("stats sum(n), max(n), count(n)", "json", &log).assert_stderr_contains("not numbers");
    assert_eq!(figures.json(), [json!({ "sum": 117.5, "max": 100, "count": 5 })]);
}

#[test]
fn nothing_has_a_count_of_zero_and_no_other_figures() {
    let query = "where n > 5 | stats count(), p95(n), sum(n), avg(n), rate()";
    for log in [String::new(), log_of([json!(1)])] {
        assert_eq!(rows(query, &log), json!([{ "count": 0 }]));
        assert_eq!(rows(&format!("{query} by n"), &log), json!([]));
        assert_eq!(run(query, "csv", &log).text(), "count,p95,sum,avg,rate\n0,,,,\n");
    }
}

#[test]
fn a_rate_without_buckets_covers_the_rows_or_the_period() {
    let log = "2026-01-27T10:00:00Z INFO a\n2026-01-27T10:00:04Z INFO b\n";
    assert_eq!(rows("stats rate()", log), json!([{ "rate": 0.5 }]));
    let until = mcpp(["query", "stats rate()", "--format", "csv", "--until", "2026-01-27T10:00:20Z"]);
    assert_eq!(until.stdin(log).output().text(), "rate\n0.1\n");
}

#[test]
fn columns_take_any_name_and_hide_the_fields_of_the_record() {
    let log = r#"{"level":"warn","msg":"took 5 ms","a":1,"b":2,"user":{"id":7}}"#.to_owned() + "\n";
    for (query, row) in [
        ("fields a as b, b as a | where a == 2", json!({ "b": 1, "a": 2 })),
        ("fields a | set b = int('x') | fields b", json!({})),
        ("fields a | set a = int('x')", json!({ "a": 1 })),
        (
            "stats count() as level, sum(b) as id | where id == 2 | set level = level + id",
            json!({ "level": 3, "id": 2 }),
        ),
        (
            "stats count() by record.user as u, level | where level >= WARN | fields u.id",
            json!({ "u.id": 7 }),
        ),
        ("sort a | fields user.id, format('{b}/{level}') as text", json!({ "user.id": 7, "text": "2/WARN" })),
        ("fields message | head 1 | top 1 pattern", json!({ "pattern": "took <*>", "count": 1 })),
        (
            "set c = 3 | head 1 | set a = b + c, user = 0",
            json!({ "level": "WARN", "message": "took 5 ms", "a": 5, "b": 2, "c": 3, "user": 0 }),
        ),
    ] {
        assert_eq!(rows(query, &log), json!([row]), "{query}");
    }
}

#[test]
fn head_takes_the_earliest_records_and_else_the_first_lines() {
    let timed = "2026-01-27T10:00:02Z INFO c\n2026-01-27T10:00:01Z INFO b\n2026-01-27T10:00:01Z INFO a\n";
    assert_eq!(run("head 2", "json", timed).messages(), ["b", "a"]);
    assert_eq!(run("head 2", "json", "z\ny\nx\n").messages(), ["z", "y"]);
    assert_eq!(run("fields message", "json", timed).messages(), ["c", "b", "a"]);
    assert_eq!(run("head 0", "csv", timed).text(), "timestamp,level,deployment,message\n");
}

#[test]
fn many_groups_and_long_keys_stay_exact_beyond_the_memory() {
    let log = log_of((0..30_000).map(|n| json!(format!("{}{n}", "x".repeat(300)))));
    assert_eq!(
        rows("stats count() by n | stats count(), max(count)", &log),
        json!([{ "count": 30_000, "max": 1 }])
    );
    let wide = format!("n + '{}'", "y".repeat(3000));
    assert_eq!(
        rows(&format!("stats count() by {wide} as key | stats count(), first(length(key))"), &log),
        json!([{ "count": 30_000, "first": 3301 }])
    );
    assert_eq!(
        rows(&format!("sort {wide} desc | where true | head 1 | fields n"), &log),
        json!([{ "n": "x".repeat(300) + "9" }])
    );
    mcpp(["query", &format!("sort {wide}")])
        .env("TMPDIR", "/nonexistent")
        .stdin(log.clone())
        .output()
        .assert_code(1)
        .assert_stderr_contains("TMPDIR");

    let numbers = log_of((0..40_000).chain(0..40_000).chain([39_990]).map(|n| json!(n)));
    assert_eq!(rows("top 2 n", &numbers), json!([{ "n": 39_990, "count": 3 }, { "n": 0, "count": 2 }]));
    let read_only = mcpp(["query", "top 1 n", "--format=json"]).env("TMPDIR", "/nonexistent");
    let many = log_of((0..150_000).chain([7]).map(|n| json!(n)));
    assert_eq!(read_only.stdin(many).output().assert_code(0).json(), [json!({ "n": 7, "count": 2 })]);
    let functions = "stats count(), sum(n), min(n), last(n), distinct(n), p95(n), top2(n) by n";
    assert_eq!(
        rows(&format!("{functions} | where n > 39980"), &numbers),
        rows(&format!("where n > 39980 | {functions}"), &numbers)
    );
    assert_eq!(rows(&format!("sort {wide} | head 1 | fields length(n)"), &log), json!([{ "length": 301 }]));
}

#[test]
fn a_value_has_one_type_for_comparing_grouping_and_sorting() {
    let written =
        [json!(7), json!("7"), json!(7.0), json!("8"), json!("007"), json!("1.10"), json!("1.1"), json!(1.1)];
    let expected = [(json!(1.1), 2), (json!("1.10"), 1), (json!(7), 3), (json!("007"), 1), (json!("8"), 1)];
    let expected = Value::from_iter(expected.map(|(n, count)| json!({ "n": n, "count": count })));
    assert_eq!(rows("stats count() by n", &log_of(written.clone())), expected);
    assert_eq!(rows("stats distinct(n)", &log_of(written.clone())), json!([{ "distinct": 5 }]));
    let long = log_of([json!(u64::MAX), json!(u64::MAX.to_string())]);
    assert_eq!(rows("stats count() by n", &long), json!([{ "n": u64::MAX, "count": 2 }]));
    let spilled = log_of((100..40_000).map(|n| json!(n)).chain(written));
    assert_eq!(rows("stats count() by n | head 5", &spilled), expected);

    for ascending in
        [["9", "90", "100.5"], ["900ms", "1m2s", "1h"], ["900B", "2kB", "1MiB"], ["a10", "a9", "b"]]
    {
        let pairs = (0..3).flat_map(|a| (0..3).map(move |b| (a, b)));
        let log =
            log_of(pairs.map(|(a, b)| json!({ "a": ascending[a], "b": ascending[b], "is_less": a < b })));
        let agreeing = "stats count(n.a < (n.b) and n.is_less or n.a >= (n.b) and not n.is_less)";
        assert_eq!(rows(agreeing, &log), json!([{ "count": 9 }]), "{ascending:?}");
        let below = format!("where n.a < '{}' | stats count()", ascending[2]);
        assert_eq!(rows(&below, &log), json!([{ "count": 6 }]), "{ascending:?}");
    }
}

#[test]
fn distinct_is_exact_and_an_estimate_is_named() {
    let log = log_of((0..45_000).chain(0..1_500).map(|n| json!(n)));
    let exact = run("where n < 1500 | stats distinct(n), p50(n)", "csv", &log);
    assert_eq!((exact.text(), exact.stderr.as_str()), ("distinct,p50\n1500,749\n", ""));
    run("stats p50(n), max(n)", "csv", &log)
        .assert_stderr_contains("estimated within 1 %, from over 4,096 values: p50\n");

    // The last group is spilled in parts that share values.
    let spilled = "stats distinct(n % 5000) as a, distinct(n % 7) as b by min(n, 33000) as key | sort key desc | head 1";
    assert_eq!(rows(spilled, &log), json!([{ "key": 33000, "a": 5000, "b": 7 }]));
}

#[test]
fn a_table_shows_empty_buckets_and_top_values() {
    let record = |hour| {
        format!(
            "{}\n",
            json!({ "time": format!("2026-05-04T{hour:02}:30:00Z"), "level": "info", "msg": "m" })
        )
    };
    let log = String::from_iter([1, 1, 4, 20].map(record));
    let table = run("stats count(), top2(message) by 1h", "text", &log);
    let lines =
        Vec::from_iter(table.text().lines().map(|line| Vec::from_iter(line.split_whitespace()).join(" ")));
    assert_eq!(
        lines[1..],
        [
            "2026-05-04T01:00:00Z 2 m (2)",
            "2026-05-04T02:00:00Z 0 –",
            "2026-05-04T03:00:00Z 0 –",
            "2026-05-04T04:00:00Z 1 m (1)",
            "… 15 empty 0 –",
            "2026-05-04T20:00:00Z 1 m (1)",
        ]
    );
    assert_eq!(run("stats count() by 1h | where count > 0", "text", &log).text().lines().count(), 4);
    assert_eq!(run("stats count() by 1h", "json", &log).text().lines().count(), 20);
}

#[test]
fn a_misspelt_field_gets_a_name_that_works() {
    let log =
        log_of([json!({ "http": { "status": 1, "request": { "method": 1 } }, "items": [{ "sku": 1 }] })]);
    for misspelt in ["stauts", "n.method", "sku", "n.item.sku", "n.htp.status"] {
        let output = run(&format!("fields {misspelt}"), "json", &log);
        let name =
            output.stderr.split("did you mean `").nth(1).expect(&output.stderr).split('`').next().unwrap();
        assert_eq!(rows(&format!("fields {name} as found"), &log), json!([{ "found": 1 }]), "{misspelt}");
    }
}

#[test]
fn log_text_stays_text_in_every_format() {
    let log = log_of([json!("=1+2"), json!("=1+2"), json!("a,\u{1b}[2J\nb"), json!(-5), json!(null)]);
    let print = |format| run("stats count() by n", format, &log).text().to_owned();
    assert_eq!(print("csv"), "n,count\n-5,1\n'=1+2,2\n\"a,\u{1b}[2J\nb\",1\n,1\n");
    assert_eq!(
        print("table"),
        "n         count\n-5            1\n=1+2          2\na,␛[2J b      1\n–             1\n"
    );
    let bars = Vec::from_iter(print("bars").lines().map(|line| line.matches('█').count()));
    assert_eq!(bars, [0, 15, 30, 15, 15]);
}

#[test]
fn a_mistake_is_shown_before_the_engine_is_contacted() {
    let engine = MockEngine::start(|_| unreachable!("the query is invalid"));
    let output =
        mcpp(["query", "stats count() by level | sort message", "--all", "--host", &engine.host()]).output();
    let output = output.assert_code(2).assert_stderr_contains("there is no `message` after `stats`");
    assert_eq!(output.assert_stderr_contains(":1:31").text(), "");
    assert_eq!(engine.requests(), [""; 0]);
}

#[test]
fn damaged_input_gives_the_result_of_the_rest() {
    let (dir, text) = (test_dir(), export_text());
    let count = |path: &str| mcpp(["query", "stats count()", path, "--format", "json"]).output();
    let cut_line = count(&write_file(dir.path(), "cut.ndjson", &text[..text.len() - 9])).assert_code(0);
    let lines = text.lines().count() as u64;
    assert_eq!(
        cut_line.assert_stderr_contains("damaged lines left out: 1").json(),
        [json!({ "count": lines - 1 })]
    );
    let packed = std::fs::read(EXPORT).unwrap();
    let cut_archive = count(&write_file(dir.path(), "cut.gz", &packed[..packed.len() / 2])).assert_code(1);
    let read = cut_archive.assert_stderr_contains("partial").json()[0]["count"].as_u64().unwrap();
    assert!((lines / 3..lines * 2 / 3).contains(&read), "{read} of {lines}");
}

#[test]
fn a_period_outside_the_input_names_the_covered_one() {
    let log = "2026-01-27T10:00:00Z INFO a\n2026-01-27T11:00:00Z INFO b\n";
    let since =
        |time| mcpp(["query", "stats count()", "--format", "csv", "--since", time]).stdin(log).output();
    assert_eq!(since("2026-01-27T10:30Z").assert_no_stderr().text(), "count\n1\n");
    assert_eq!(since("2026-02-01").assert_stderr_contains("covers 2026-01-27 10:00").text(), "count\n0\n");
}

#[test]
fn ctrl_c_prints_the_partial_result() {
    let mut process = mcpp(["query", "stats count()", "--format", "json"]).start_open(true);
    // This is more than a pipe holds, so the query is running when the write returns.
    process.write_stdin(export_text().as_bytes());
    process.signal("INT");
    wait_until("the query to end", || !process.is_running());
    let output = process.wait().assert_code(130).assert_stderr_contains("partial");
    assert!(output.json()[0]["count"].as_u64().unwrap() > 0);
}

#[test]
fn rows_are_printed_while_reading_and_a_closed_pipe_ends_the_run() {
    let mut command = isolated(env!("CARGO_BIN_EXE_mcpp"));
    command.args(["query", "fields n", "--format", "json"]);
    let mut child =
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    let (mut input, mut first) = (child.stdin.take().unwrap(), String::new());
    input.write_all(log_of([json!(1), json!(2)]).as_bytes()).unwrap();
    BufReader::new(child.stdout.take().unwrap()).read_line(&mut first).unwrap();
    assert_eq!(first, "{\"n\":1}\n");
    // The input is still open.
    let output = child.wait_with_output().unwrap();
    assert_eq!((output.status.code(), &*String::from_utf8_lossy(&output.stderr)), (Some(0), ""));
}

#[test]
#[ignore = "needs docker"]
fn a_deployment_is_read_by_its_name() {
    let engine = services::docker();
    let script = "echo 'ERROR no file /a/1'; echo 'ERROR no file /b/2'; echo 'INFO done'";
    let container = engine.shell(services::deployment_name("query"), script).start();
    container.wait();
    let query = "where level >= ERROR | top 5 deployment, pattern";
    let output =
        mcpp(["query", query, container.name(), "--host", engine.host(), "--format", "json"]).output();
    let row = json!({ "deployment": container.name(), "pattern": "no file <*>", "count": 2 });
    assert_eq!(output.assert_code(0).json(), [row]);
}

#[test]
fn pipelines_read_the_pattern_in_settings_and_keep_a_field_of_that_name() {
    let dir = test_dir();
    let stages = "[parse: auto, filter: 'not pattern contains \"noise <*>\"', set: { shape: pattern }]";
    let pipeline = format!(
        "sources: {{ in: {{ stdin: {{}} }} }}\nstages: {stages}\nsinks: {{ out: {{ console: {{ format: json }} }} }}\n"
    );
    let log = "{\"msg\":\"noise 1\"}\n{\"msg\":\"try 2\"}\n{\"msg\":\"grep 3\",\"pattern\":\"*.rs\"}\n";
    let (file, data) = (write_file(dir.path(), "pattern.yaml", pipeline), dir.path().join("data"));
    let events =
        mcpp(["run", &file, "--data-dir", data.to_str().unwrap()]).stdin(log).output().assert_code(0).json();
    let found = Vec::from_iter(events.iter().map(|event| [&event["shape"], &event["pattern"]]));
    assert_eq!(json!(found), json!([["try <*>", null], ["*.rs", "*.rs"]]));
}

#[test]
fn percentile_ranks_have_no_rounding_error() {
    assert_eq!(
        rows("stats p99.9(n) as a, p55(n) as b", &log_of((1..=1000).map(Value::from))),
        json!([{ "a": 999, "b": 550 }])
    );
}

#[test]
fn lists_become_rows() {
    let log = log_of([
        json!([{ "k": "a", "v": [1, 2] }, { "k": "b", "v": 4 }]),
        json!([]),
        json!([{ "k": "a", "v": [8] }]),
    ]);
    for start in ["", "fields n |", "head 3 |"] {
        let query = format!("{start} unnest n | unnest n.v | where v > 1 | stats sum(v) by n.k as k");
        assert_eq!(run(&query, "csv", &log).assert_no_stderr().text(), "k,sum\na,10\nb,4\n", "{query}");
    }
    let long = log_of([Value::from_iter(0..5000)]);
    assert_eq!(
        rows("unnest n as m | stats count(), max(m) by level.text", &long),
        json!([{ "level.text": "info", "count": 5000, "max": 4999 }])
    );
}

#[test]
fn days_start_at_the_zones_midnight() {
    let log = "2026-03-28T22:30:00Z INFO a\n2026-03-28T23:30:00Z INFO b\n2026-03-29T21:30:00Z INFO c\n2026-03-29T22:30:00Z INFO d\n";
    let query =
        "stats count(), rate() by 1d | fields timestamp, count, int(round(count / rate / 3600)) as hours";
    let table = mcpp(["query", query, "--zone=Europe/Berlin"]).stdin(log).output().assert_code(0);
    assert_eq!(
        Vec::from_iter(table.text().split_whitespace().skip(3)).join(" "),
        "2026-03-28T00:00:00+01:00 1 24 2026-03-29T00:00:00+01:00 2 23 2026-03-30T00:00:00+02:00 1 24"
    );
    let report = mcpp(["analyze", "--zone=-05:00"]).stdin(log).output();
    assert!(report.text().contains("2026-03-28 17:30–2026-03-29 17:30 -05:00"), "{}", report.text());
}

#[test]
fn now_and_the_file_are_values() {
    let log = format!("2020-01-01T00:00:00Z INFO old\n{} INFO new\n", chrono::Utc::now().to_rfc3339());
    let query = "where timestamp > now() - 1d and @file == 'stdin' | fields message, @file";
    assert_eq!(rows(query, &log), json!([{ "message": "new", "@file": "stdin" }]));
}

#[test]
fn doubtful_answers_come_with_a_hint() {
    let log = "{\"level\":\"info\",\"msg\":\"m\",\"status\":\"open\",}\n".repeat(300);
    for query in ["where stauts == 'open'", "top 3 stauts", "sort timestamp | fields stauts"] {
        run(query, "json", &log).assert_stderr_contains("`stauts`; did you mean `status`?");
    }
    run("where status == 'closed' | set x = 1 | fields x", "json", &log).assert_no_stderr();
    mcpp(["query", "stats count()", "--since=1h"])
        .stdin(&*log)
        .output()
        .assert_stderr_contains("300 records without a time");
    for (query, hint) in [
        ("filter a > 1", "where level"),
        ("limit 5", "head 10"),
        ("stats count() by bin(1h)", "count() by 1h"),
    ] {
        mcpp(["query", query]).stdin("").output().assert_code(2).assert_stderr_contains(hint);
    }
}

#[test]
fn an_export_has_the_tool_fields_under_its_own_keys_too() {
    let log = mcpp(["logs", EXPORT, "--format", "json"]).output().assert_code(0);
    let own = r#"where tool == "search" and tool_duration_ms > 300 | stats count(tool_call), count(tool_error) by tool"#;
    let usual = r#"where tool.name == "search" and tool.duration > 300ms | stats count(tool.call), count(tool.error) by tool.name"#;
    let [own, usual] = [own, usual].map(|query| run(query, "csv", log.text()));
    assert_eq!(own.stderr, "");
    assert_eq!(own.text().lines().nth(1).unwrap(), usual.text().lines().nth(1).unwrap());
    let plain = run("stats count() by tool", "csv", "Tool 'a' completed in 1ms\n").assert_no_stderr();
    assert_eq!(plain.text(), "tool,count\na,1\n");
    run("stats count() by tool.status", "csv", log.text()).assert_stderr_contains("exists(tool.error)");
    run("stats count() by tool.nmae", "csv", log.text()).assert_stderr_contains("`tool.name`");
}
