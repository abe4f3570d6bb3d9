//! `mcpp sessions`, and the loops in a report.

use std::collections::{BTreeMap, BTreeSet};

use mcpp::base::event::time::to_rfc3339;
use mcpp::base::event::{MILLISECOND, MINUTE, Nanos, SECOND};
use serde_json::{Value, json};

use crate::harness::{ProcessOutput, mcpp, test_dir, write_file};

const KB: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/fixtures/kb.log");
/// 2026-03-10T00:00:00Z.
const START: Nanos = 1_773_100_800 * SECOND;

/// A relay's line about a call that ends at this time, after 100 ms.
fn call(end: Nanos, tool: &str, more: Value) -> String {
    let message = if more["error.type"].is_string() { "tool call failed" } else { "tool call finished" };
    let mut line = json!({
        "time": to_rfc3339(START + end), "level": "info", "logger": "mcpp.proxy", "message": message,
        "mcpp.call": format!("0000000a-{end}"), "mcp.method.name": "tools/call", "gen_ai.tool.name": tool, "duration_ms": 100.0,
    });
    line.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
    format!("{line}\n")
}

fn run(log: &str, arguments: &[&str]) -> ProcessOutput {
    let dir = test_dir();
    mcpp(arguments).args([&write_file(dir.path(), "shop.log", log), "--utc"]).output()
}

fn rows(log: &str, flags: &[&str]) -> Vec<Value> {
    run(log, &[&["sessions", "--format=json"], flags].concat()).assert_code(0).json()
}

#[test]
fn two_commands_lead_from_a_user_to_the_cause() {
    let flags = ["--utc", "--since=2026-03-10T14:00", "--user=Alice", "--failed"];
    let list = mcpp(["sessions", KB]).args(flags).output().assert_code(0);
    let row = Vec::from_iter(list.text().lines().nth(1).unwrap().split_whitespace());
    assert_eq!(row[2..], ["claude-ai", "alice", "14:05–14:06", "11", "6", "8", "1.513MiB"]);

    let log = std::fs::read(KB).unwrap();
    for command in [mcpp(["sessions", KB]), mcpp(["sessions"]).stdin(log)] {
        let shown = command.args(["--utc", "--id", row[0]]).output().assert_code(0);
        let lines =
            shown.text().lines().skip(2).map(|line| Vec::from_iter(line.split_whitespace()).join(" "));
        assert_eq!(
            Vec::from_iter(lines),
            [
                "14:05:01 ✓ whoami 4.1 ms 120B",
                "14:05:02 ✗ search 99 ms 131B ×6, same arguments search failed, try again",
                "WARN archive replica db:5433 unreachable",
                "14:05:40 ✓ get_article 16 ms 387KiB ×4, same arguments",
            ]
        );
    }
}

#[test]
fn a_report_names_loops_but_no_polling() {
    let report = mcpp(["analyze", KB, "--format=json"]).output().assert_code(0).json_document();
    let loops = report["loops"].as_array().unwrap().iter();
    assert_eq!(
        Vec::from_iter(loops.map(|row| json!([row["tool"], row["repeats"], row["tokens"], row["session"]]))),
        [json!(["get_article", 3, 297_300, "59ee1e7043ab"]), json!(["search", 5, 309, "59ee1e7043ab"])]
    );
}

#[test]
fn the_figures_do_not_depend_on_the_order_of_the_lines() {
    let mut state = 7_u64;
    let mut random = |limit: u64| {
        state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (state >> 33) % limit
    };
    let mut truth = BTreeMap::<String, (u64, u64, BTreeSet<(u64, u64)>)>::new();
    let mut lines = Vec::new();
    for second in 1..=3000 {
        let (id, tool, arguments, fails) =
            (format!("{:012x}", random(200)), random(3), random(5), random(4) == 0);
        let mut more = json!({ "mcp.session.id": id, "mcpp.arguments.hash": format!("{arguments:016x}") });
        if fails {
            more["error.type"] = json!("tool");
        }
        lines.push((random(1 << 30), call(second * SECOND, &format!("tool{tool}"), more)));

        let (calls, failed, different) = truth.entry(id).or_default();
        (*calls, *failed) = (*calls + 1, *failed + u64::from(fails));
        different.insert((tool, arguments));
    }
    lines.sort();

    let found = rows(&String::from_iter(lines.into_iter().map(|(_, line)| line)), &[]);
    assert!(found.is_sorted_by_key(|row| row["start"].as_str()));
    let figures = |row: &Value| {
        (row["id"].as_str().unwrap().to_owned(), json!([row["calls"], row["failed"], row["repeats"]]))
    };
    let expected = truth
        .into_iter()
        .map(|(id, (calls, failed, all))| (id, json!([calls, failed, calls - all.len() as u64])));
    assert_eq!(BTreeMap::from_iter(found.iter().map(figures)), BTreeMap::from_iter(expected));
}

#[test]
fn a_session_is_inferred_until_a_pause_and_keeps_its_id_in_another_period() {
    let of = |minute: Nanos, address: &str| {
        call(minute * MINUTE + SECOND, "pay", json!({ "client.address": address }))
    };
    let log = [of(0, "10.0.0.1"), of(1, "10.0.0.2"), of(29, "10.0.0.1"), of(60, "10.0.0.1")].concat();
    let figures = |row: &Value| json!([row["calls"], row["inferred"], row["repeats"]]);
    assert_eq!(
        Vec::from_iter(rows(&log, &[]).iter().map(figures)),
        [2, 1, 1].map(|calls| json!([calls, true, null]))
    );

    let dir = test_dir();
    let command = || mcpp(["sessions", &write_file(dir.path(), "shop.log", &log), "--format=json"]);
    let later = command().args(["--since=2026-03-10T00:20Z"]).output().json();
    assert_eq!(command().args(["--id", later[0]["id"].as_str().unwrap()]).output().json().len(), 2);
    let whole = command().output().json();
    let flags = ["--since=2026-03-10T00:20Z", "--id", whole[0]["id"].as_str().unwrap()];
    assert_eq!(command().args(flags).output().json().len(), 1);
}

#[test]
fn a_span_is_found_by_its_real_session_id_which_is_never_shown() {
    let span = |second: Nanos, id: &str| {
        let line = json!({
            "timestamp": to_rfc3339(START + second * SECOND), "message": "tools/call pay", "deployment": "shop", "tool": "pay",
            "tool_call": true, "tool_duration_ms": 5.0, "event.kind": "span", "mcp.session.id": id, "enduser.id": "bob",
        });
        format!("{line}\n")
    };
    let log = [span(1, "real-one"), span(2, "real-two"), span(3, "real-one")].concat();

    let list = rows(&log, &["--user=bob"]);
    assert!(list.len() == 2 && !json!(list).to_string().contains("real-"), "{list:?}");
    assert_eq!(rows(&log, &["--id=real-one"]).len(), 2);
    run(&log, &["sessions", "--id=real-three"])
        .assert_code(1)
        .assert_stderr_contains("no session in these logs");
}

#[test]
fn a_failed_call_has_the_lines_of_its_own_time_and_says_what_overlapped() {
    let [mine, other] = ["00000000000a", "00000000000b"].map(|id| json!({ "mcp.session.id": id }));
    let failed = json!({ "mcp.session.id": "00000000000a", "error.type": "tool" });
    let line = |time: Nanos, text: &str| format!("{}Z {text}\n", &to_rfc3339(START + time)[..23]);
    let log = [
        line(950 * MILLISECOND, "WARN before"),
        call(SECOND, "list", mine),
        "\u{1b}[31mno disk password=hunter2hunter2\n".to_owned(),
        call(2 * SECOND, "pay", failed.clone()),
        line(2500 * MILLISECOND, "WARN between"),
        line(2950 * MILLISECOND, "ERROR no bank"),
        call(3 * SECOND, "pay", failed),
        call(3020 * MILLISECOND, "list", other),
    ];

    let calls = rows(&log.concat(), &["--id=00000000000a"]);
    let facts = |call: &Value| {
        let texts = call["lines"].as_array().unwrap().iter().map(|line| line["text"].clone());
        json!([Value::from_iter(texts), call["overlapping_calls"]])
    };
    assert_eq!(
        Vec::from_iter(calls.iter().map(facts)),
        [json!([[], 0]), json!([["no disk password=**************"], 0]), json!([["no bank"], 1])]
    );
    run(&log.concat(), &["sessions", "--id=0000"]).assert_code(1).assert_stderr_contains("00000000000b");
}

#[test]
fn a_call_without_an_end_is_in_its_session_once() {
    let running = |second: Nanos, id: &str| {
        let more = json!({ "message": "tool call running", "mcpp.call": id, "mcpp.elapsed_ms": 10_000.0, "mcp.session.id": "00000000000a" });
        call(second * SECOND, "wait", more).replace(r#""duration_ms":100.0,"#, "")
    };
    let end = json!({ "mcpp.call": "a-1", "duration_ms": 20_000.0, "mcp.session.id": "00000000000a" });
    let log = [running(10, "a-1"), running(11, "a-2"), call(20 * SECOND, "wait", end)].concat();

    assert_eq!(Vec::from_iter(rows(&log, &[]).iter().map(|row| &row["calls"])), [2]);
    assert_eq!(
        Vec::from_iter(rows(&log, &["--id=00000000000a"]).iter().map(|call| &call["outcome"])),
        ["ok", "open"]
    );
}

#[test]
fn a_log_without_outcomes_shows_no_zero() {
    let log = "2026-03-10T00:00:01Z INFO tool_call: search\n2026-03-10T00:00:02Z INFO tool_call: search\n";
    let found = rows(log, &[]);
    assert_eq!(
        json!([found[0]["calls"], found[0]["failed"], found[0]["repeats"], found[0]["response_bytes"]]),
        json!([2, null, null, null])
    );
    run(log, &["sessions", "--failed"]).assert_stderr_contains("do not show the failures of 1 session");
}

#[test]
fn a_call_with_its_result_takes_one_line_in_logs() {
    let result = json!({ "content": [{ "type": "text", "text": "a long\nline ".repeat(50) }] }).to_string();
    let texts = json!({ "gen_ai.tool.call.arguments": r#"{"id":7}"#, "gen_ai.tool.call.result": result });
    let shown = run(&call(SECOND, "read", texts), &["logs", "--file"]);
    let line = shown.text().lines().last().unwrap();
    assert!(
        line.contains(r#"arguments={"id":7} result=a long line a"#) && line.chars().count() < 120,
        "{line}"
    );
}

#[test]
fn each_user_of_a_shared_session_has_their_own_calls() {
    let of = |second: Nanos, user: &str, error: Value| {
        let (id, hash) = ("00000000000a", "0000000000000001");
        let mut more = json!({ "mcp.session.id": id, "user.id": user, "mcpp.arguments.hash": hash, "mcpp.result.hash": hash });
        if !error.is_null() {
            more["error.type"] = error;
        }
        call(second * SECOND, "pay", more)
    };
    let log = [
        of(1, "ann", Value::Null),
        of(2, "cy", Value::Null),
        of(3, "di", Value::Null),
        of(4, "bob", json!("tool")),
    ]
    .concat();

    let users = |flags: &[&str]| Value::from_iter(rows(&log, flags).iter().map(|row| row["user"].clone()));
    assert_eq!(users(&["--failed"]), json!(["bob"]));
    assert_eq!(users(&["--id=00000000000a"]), json!(["ann", "cy", "di", "bob"]));
    assert_eq!(users(&["--id=00000000000a", "--user=Bob"]), json!(["bob"]));
    assert!(run(&log, &["sessions", "--id=00000000000a"]).text().contains("✗ bob: pay"));
    assert!(!run(&log, &["analyze"]).text().contains("LOOPS"));
}

#[test]
fn a_loop_is_found_across_sessions_and_after_a_result_has_changed() {
    let hash = |number: Nanos| format!("{number:016x}");
    let failures = (1..=4).map(|at| {
        let more = json!({ "mcp.session.id": format!("{at:012x}"), "user.id": "bob", "mcpp.arguments.hash": hash(1), "error.type": "tool" });
        call(at * SECOND, "pay", more)
    });
    let reads = [(1, 1), (2, 2), (60, 3), (61, 3), (62, 3)].map(|(minute, result)| {
        let more = json!({ "mcp.session.id": "00000000000a", "mcpp.arguments.hash": hash(1), "mcpp.result.hash": hash(result) });
        call(minute * MINUTE, "read", more)
    });

    let report =
        run(&String::from_iter(failures.chain(reads)), &["analyze", "--format=json"]).json_document();
    let figures = |row: &Value| json!([row["tool"], row["sessions"], row["repeats"], row["tokens"]]);
    assert_eq!(
        Value::from_iter(report["loops"].as_array().unwrap().iter().map(figures)),
        json!([["pay", 4, 3, null], ["read", 1, 2, null]])
    );
}

#[test]
fn a_refused_call_has_its_own_time_and_a_hung_call_overlaps_it() {
    let hung = json!({ "message": "tool call running", "mcpp.elapsed_ms": 10_000.0, "mcp.session.id": "00000000000b" });
    let refused =
        json!({ "mcp.session.id": "00000000000a", "error.type": "protocol", "mcpp.delay_ms": 10_000.0 });
    let log = [
        call(10 * SECOND, "wait", hung).replace(r#""duration_ms":100.0,"#, ""),
        "2026-03-10T00:00:19.950Z WARN unknown session\n".to_owned(),
        call(30 * SECOND, "pay", refused),
    ];

    let found = &rows(&log.concat(), &["--id=00000000000a"])[0];
    assert!(found["start"].as_str().unwrap().contains("00:00:19.9"), "{found}");
    assert_eq!(json!([found["lines"][0]["text"], found["overlapping_calls"]]), json!(["unknown session", 1]));
}
