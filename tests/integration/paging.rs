//! A page means that something got worse. Each test is up to two hours of a proxy's lines, one every ten seconds.

use serde_json::{Value, json};

use crate::alerts::backtest;
use crate::harness::choices::Choices;
use crate::harness::test_dir;

fn with(mut line: Value, more: Value) -> Value {
    line.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
    line
}

fn success() -> Value {
    json!({ "message": "tool call finished", "mcp.method.name": "tools/call", "gen_ai.tool.name": "read", "duration_ms": 600 })
}

fn failure() -> Value {
    with(success(), json!({ "level": "warn", "message": "tool call failed", "error.type": "tool" }))
}

fn miss() -> Value {
    with(failure(), json!({ "mcpp.about_input": true }))
}

fn served(method: &str) -> Value {
    json!({ "message": "request finished", "mcp.method.name": method })
}

/// The changes of the alerts, each as `EVENT SEVERITY NAME`.
fn changes(rules: &str, length: usize, mut line: impl FnMut(usize) -> Value) -> Vec<String> {
    let log = String::from_iter((0..length).map(|step| {
        let usual = json!({
            "time": format!("2026-03-02T1{}:{:02}:{}1Z", step / 360, step / 6 % 60, step % 6), "level": "info", "logger": "mcpp.proxy",
            "service.name": "shop", "mcpp.call": format!("a-{step}"), "jsonrpc.request.id": "1", "network.transport": "tcp",
            "mcpp.client": "desk", "mcp.protocol.version": "2025-11-25",
        });
format!("{}\n", with(usual, line(step)))
}));
    let describe = |entry: &Value| {
        Some(
            [
                entry["event"].as_str()?,
                entry["labels"]["severity"].as_str()?,
                entry["labels"]["alertname"].as_str()?,
            ]
            .join(" "),
        )
    };
    backtest(test_dir().path(), rules, log).iter().filter_map(describe).collect()
}

const WARNING: &str = "firing warning tool_failing";
const PAGE: &str = "firing critical tool_failing";

#[test]
fn wrong_inputs_only_warn_until_the_tool_gets_worse() {
    for seed in 1..6 {
        let mut choices = Choices(seed);
        let mut usual = |_| if choices.below(3) == 0 { miss() } else { success() };
        assert_eq!(changes("{}", 720, &mut usual), [WARNING], "{seed}");

        let found =
            changes("{}", 720, |step| if (300..340).contains(&step) { failure() } else { usual(step) });
        let pages = Vec::from_iter(found.iter().filter(|change| {
            change.starts_with("firing critical") || change.starts_with("resolved critical")
        }));
        assert_eq!(pages, [PAGE, "resolved critical tool_failing"], "{seed}");
    }
}

#[test]
fn a_tool_pages_without_a_past_or_when_it_fails_every_call() {
    assert_eq!(changes("{}", 60, |step| if step % 3 == 1 { failure() } else { success() }), [PAGE]);
    assert_eq!(changes("{}", 8, |_| miss()), [PAGE]);
}

#[test]
fn a_little_more_than_in_the_past_is_a_warning_and_much_more_pages() {
    let rising = |later: usize| {
        move |step: usize| {
            if (step + 1).is_multiple_of(if step < 360 { 6 } else { later }) { failure() } else { success() }
        }
    };
    assert_eq!(changes("{}", 720, rising(4)), [WARNING]);
    assert!(changes("{}", 720, rising(2)).contains(&PAGE.to_owned()));
}

#[test]
fn thresholds_that_differ_from_the_defaults_decide_alone() {
    for (rules, expected) in [
        ("defaults: { tool_failing: { percent: 15 } }", &[PAGE][..]),
        ("defaults: { tool_failing: { failures: 5, percent: 20 } }", &[WARNING]),
        ("tool_thresholds: [ { server: 'sh*', tool: read, percent: 15 } ]", &[PAGE]),
        ("tool_thresholds: [ { percent: 15 }, { tool: read, percent: 60 } ]", &[]),
        ("tool_thresholds: [ { server: till, percent: 15 }, { tool: write, percent: 15 } ]", &[WARNING]),
    ] {
        assert_eq!(
            changes(rules, 90, |step| if step % 3 == 1 { miss() } else { success() }),
            expected,
            "{rules}"
        );
    }
}

#[test]
fn a_cancellation_pages_only_after_the_usual_duration() {
    for (details, expected) in [
        (json!({ "duration_ms": 50 }), WARNING),
        (json!({ "duration_ms": 60_000 }), PAGE),
        (json!({ "duration_ms": 50, "mcpp.timed_out": true }), PAGE),
    ] {
        let cancelled = with(failure(), with(json!({ "error.type": "cancelled" }), details));
        assert_eq!(
            changes("{}", 60, |step| if step < 10 { success() } else { cancelled.clone() }),
            [expected]
        );
    }
}

#[test]
fn error_texts_warn_unless_the_tool_is_named_for_them() {
    let marked = || with(success(), json!({ "mcpp.result.error_mark": true }));
    assert_eq!(changes("{}", 60, |step| if step < 10 { success() } else { marked() }), [WARNING]);
    assert_eq!(changes("{}", 60, |_| marked()), [WARNING]);
    assert_eq!(changes("{}", 60, |_| with(marked(), json!({ "gen_ai.tool.name": "getLastError" }))), [""; 0]);
}

#[test]
fn a_kind_of_client_that_is_locked_out_warns_and_pages_if_it_is_the_only_one() {
    for (refused, working, expected) in [
        ("desk", "cron", &["firing warning requests_refused"][..]),
        ("desk", "desk", &["firing critical requests_refused"]),
        ("stranger", "desk", &[]),
    ] {
        let refusal = json!({ "message": "request failed", "error.type": "protocol", "mcpp.problem": "refused", "mcpp.client": refused });
        let line = |step: usize| match step {
            0..3 => served("initialize"),
            _ if step.is_multiple_of(3) => with(success(), json!({ "mcpp.client": working })),
            _ => with(served("initialize"), refusal.clone()),
        };
        assert_eq!(changes("{}", 90, line), expected, "{refused} {working}");
    }
}

#[test]
fn handshakes_that_keep_failing_between_successes_warn_unless_they_are_a_strangers() {
    for (status, period, expected) in [
        (404, 2, &["firing warning requests_refused"][..]),
        (503, 3, &["firing warning requests_refused"]),
        (401, 2, &[]),
    ] {
        let failure = json!({
            "message": "request failed",
            "error.type": "protocol",
            "mcpp.problem": "refused",
            "http.response.status_code": status,
        });
        let line = |step: usize| {
            if step % period == 1 {
                with(served("tools/list"), failure.clone())
            } else {
                served("tools/list")
            }
        };
        assert_eq!(changes("{}", 60, line), expected, "{status}");
    }
}

#[test]
fn an_empty_list_pages_only_where_there_were_tools() {
    let listing = |before: usize| {
        move |step: usize| {
            with(served("tools/list"), json!({ "mcpp.response.tools": if step < 5 { before } else { 0 } }))
        }
    };
    assert_eq!(changes("{}", 60, listing(3)), ["firing critical requests_refused"]);
    assert_eq!(changes("{}", 60, listing(0)), [""; 0]);
}

#[test]
fn a_list_that_only_some_cannot_use_does_not_page_while_calls_succeed() {
    let tolerated = json!({ "message": "request failed", "error.type": "protocol", "mcpp.problem": "handshake", "mcpp.tolerated": true });
    for (list, expected) in [
        (tolerated, "firing warning start_failing"),
        (json!({ "mcpp.response.tools": 0 }), "firing warning requests_refused"),
    ] {
        let line = |step: usize| match step {
            0 => with(served("tools/list"), json!({ "mcpp.response.tools": 3 })),
            _ if step.is_multiple_of(2) => success(),
            _ => with(served("tools/list"), list.clone()),
        };
        assert_eq!(changes("{}", 90, line), [expected]);
    }
}

#[test]
fn a_past_of_wrong_inputs_excuses_no_other_failures() {
    let line = |step: usize| match step {
        0..360 if step % 7 == 6 => miss(),
        360.. if step % 4 == 3 => failure(),
        _ => success(),
    };
    assert!(changes("{}", 500, line).contains(&PAGE.to_owned()));
}

#[test]
fn a_few_wrong_inputs_after_a_pause_do_not_page() {
    let line = |step: usize| match step {
        10..200 => served("ping"),
        200..206 => miss(),
        _ => success(),
    };
    assert_eq!(changes("{}", 208, line), [WARNING]);
}

#[test]
fn a_steady_share_of_failures_below_the_threshold_never_pages() {
    // Every twelfth call fails, and by chance a few more for a while.
    let line = |step: usize| {
        let period = if (500..590).contains(&step) { 4 } else { 12 };
        if step % period == 3 { failure() } else { success() }
    };
    assert_eq!(changes("{}", 600, line), [WARNING]);
}

#[test]
fn exits_on_discovery_page_only_if_no_start_follows_them() {
    let exit = json!({
        "message": "the server exited after `server/discover`, as older ones may",
        "process.exit.code": 1,
        "mcpp.stderr": "KeyError: TOKEN",
    });
    assert_eq!(
        changes("{}", 60, |step| if step % 3 == 2 { served("tools/list") } else { exit.clone() }),
        [""; 0]
    );
    assert_eq!(changes("{}", 60, |_| exit.clone()), ["firing critical start_failing"]);
}

#[test]
fn a_newer_revision_than_before_pages_unless_the_client_continues() {
    for (next, expected) in [("ping", &["firing critical requests_refused"][..]), ("tools/list", &[])] {
        let line = |step: usize| match step {
            0..3 => with(served("initialize"), json!({ "mcp.protocol.version": "2025-03-26" })),
            _ if step % 2 == 1 => with(
                served("initialize"),
                json!({ "mcp.protocol.version": "2025-03-26", "mcpp.response.revision": "2025-11-25" }),
            ),
            _ => served(next),
        };
        assert_eq!(changes("{}", 60, line), expected, "{next}");
    }
}

#[test]
fn a_client_that_has_never_had_tools_causes_no_page() {
    let listing = |client: &str, tools: usize| {
        with(served("tools/list"), json!({ "mcpp.client": client, "mcpp.response.tools": tools }))
    };
    let line = |step: usize| match step {
        _ if step % 46 == 3 => listing("desk", 3),
        _ if step.is_multiple_of(2) => with(served("initialize"), json!({ "mcpp.client": "uptime" })),
        _ => listing("uptime", 0),
    };
    let found = changes("{}", 180, line);
    assert!(found.iter().all(|change| !change.contains("critical")), "{found:?}");
}

#[test]
fn an_early_call_of_another_client_does_not_hold_back_the_page() {
    let refusal = json!({ "message": "request failed", "error.type": "protocol", "mcpp.problem": "refused" });
    let line = |step: usize| match step {
        0..3 => served("initialize"),
        10 => with(success(), json!({ "mcpp.client": "cron" })),
        _ if step.is_multiple_of(3) => success(),
        _ => with(served("initialize"), refusal.clone()),
    };
    assert!(changes("{}", 180, line).contains(&"firing critical requests_refused".to_owned()));
}

#[test]
fn refusals_page_only_if_they_are_new_or_hit_a_known_client() {
    let refusal = |client: &str| {
        let details = json!({ "message": "request failed", "mcpp.problem": "refused", "http.response.status_code": 400, "mcpp.client": client });
        with(served("initialize"), details)
    };
    for (early, later, pages) in
        [("checker", "checker", false), ("checker", "desk", true), ("", "checker", true)]
    {
        let line = |step: usize| match step {
            0 if !early.is_empty() => refusal(early),
            0..6 => served("initialize"),
            _ => refusal(later),
        };
        let found = changes("{}", 60, line);
        assert_eq!(
            found.contains(&"firing critical requests_refused".to_owned()),
            pages,
            "{early} {later}: {found:?}"
        );
    }
}
