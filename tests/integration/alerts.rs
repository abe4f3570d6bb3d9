//! `mcpp alerts check`, `test` and `export`, and `alerts:` in a pipeline file.

use std::collections::BTreeSet;
use std::path::Path;
use std::process::Command;

use mcpp::base::event::{Nanos, SECOND, time, unix_now};
use serde_json::{Value, json};

use crate::harness::{append, mcpp, test_dir, wait_until, write_file};

pub const DOCUMENTED: &str = include_str!("../../fixtures/alerts/alerts.yaml");
/// 2024-10-04 03:00 UTC.
const START: Nanos = (20_000 * 24 + 3) * 3_600 * SECOND;

fn record(time: Nanos, deployment: &str, level: &str, message: &str) -> String {
    let (time, message) = (time::to_rfc3339(time), json!(message));
    format!(
        "{{\"timestamp\":\"{time}\",\"level\":\"{level}\",\"message\":{message},\"deployment\":\"{deployment}\"}}\n"
    )
}

fn call(time: Nanos, tool: &str, error: Option<&str>) -> String {
    let class = if error.is_some() { ",\"tool_error\":\"tool\"" } else { "" };
    let fields = format!(",\"template\":\"github\",\"tool\":\"{tool}\",\"tool_call\":true{class}}}\n");
    record(time, "web", "INFO", error.unwrap_or("done")).replace("}\n", &fields)
}

/// The timeline of a backtest.
pub fn backtest(dir: &Path, rules: &str, export: impl AsRef<[u8]>) -> Vec<Value> {
    let (rules, export) = (write_file(dir, "tested.yaml", rules), write_file(dir, "export.ndjson", export));
    mcpp(["alerts", "test", &rules, "--on", &export, "--format", "json"]).output().assert_code(0).json()
}

/// The summaries of the alerts that fire in the data directory `data`.
pub fn firing(dir: &Path) -> Vec<String> {
    let out = mcpp(["alerts", "--data-dir", "data", "--format", "json"]).current_dir(dir).output();
    let listed: Value = serde_json::from_slice(&out.stdout).unwrap_or_default();
    let alerts = listed["alerts"].as_array().into_iter().flatten().filter(|alert| alert["state"] == "firing");
    alerts.map(|alert| alert["annotations"]["summary"].as_str().unwrap().to_owned()).collect()
}

#[test]
fn the_documented_files_are_valid_once_there_is_a_mail_server() {
    let dir = test_dir();
    write_file(dir.path(), "alerts.yaml", DOCUMENTED);
    write_file(dir.path(), "health-check.json", include_str!("../../fixtures/alerts/health-check.json"));
    let check =
        || mcpp(["alerts", "check", "alerts.yaml", "health-check.json"]).current_dir(dir.path()).output();
    check().assert_stderr_contains("alert-config.json");
    let email = json!({ "smtp_server": "mail.invalid", "smtp_port": "25", "from": "a@b.invalid", "to": "c@b.invalid" });
    write_file(dir.path(), "alert-config.json", json!({ "email": email }).to_string());
    assert!(check().assert_code(0).text().contains("alert-config.json: good\n20 alert rules; receivers: "));
}

#[test]
fn both_checks_report_each_mistake_with_its_place_and_a_remedy() {
    let cases = [
        ("condition: mcp_deployment_stats == 0", "mcp_", "`mcp_deployment_status`"),
        ("condition: mcp_deployment_status == 2", "mcp_", "can never fire"),
        (
            "condition: mcp_deployment_status, annotations: { a: '{{ $labels.deploymnt }}' }",
            "$",
            "`deployment`",
        ),
        ("logs: level >= ERROR, within: 9d", "9d", "use 15s to 1d"),
        ("logs: level >= ERROR, more_then: 3", "more", "`more_than`"),
        ("condition: mcpp_engine_up, within: 5m", "within", "only to `logs`"),
        ("for: 5m", "x", "exactly one of"),
        ("logs: level >= ERROR }, { name: down, logs: level >= ERROR", "down", "built-in rule"),
    ];
    let dir = test_dir();
    let pipeline =
        "sources: { in: { docker: {} } }\nstages: [parse: auto, extract: tools]\nalerts: rules.yaml";
    write_file(dir.path(), "pipeline.yaml", pipeline);
    for (rule, place, remedy) in cases {
        let line = format!("  [{{ name: x, {rule} }}]");
        write_file(dir.path(), "rules.yaml", format!("alerts:\n{line}\n"));
        let check = |args: &[&str]| {
            mcpp(args)
                .args(["--format", "json"])
                .current_dir(dir.path())
                .output()
                .assert_code(78)
                .json_document()
        };
        let finding = &check(&["alerts", "check", "rules.yaml"])["findings"][0];
        assert_eq!((&finding["file"], &finding["line"]), (&json!("rules.yaml"), &json!(2)), "{finding}");
        assert!(finding["column"].as_u64().unwrap() as usize > line.find(place).unwrap(), "{finding}");
        assert!(finding.to_string().contains(remedy), "{finding}");
        assert_eq!(&check(&["check", "pipeline.yaml"])["files"][0]["findings"][0], finding);
    }
}

#[test]
fn check_warns_about_rules_whose_input_the_pipeline_lacks() {
    let dir = test_dir();
    let pipeline =
        write_file(dir.path(), "p.yaml", format!("sources: {{ in: {{ stdin: {{}} }} }}\n{DOCUMENTED}"));
    let out = mcpp(["check", &pipeline]).output().assert_code(0);
    out.assert_stderr_contains("add a `docker` source").assert_stderr_contains("extract: tools");
}

#[test]
fn a_backtest_shows_the_messages_of_an_incident_without_secrets() {
    let export = (0..720).map(|at| {
        let error = format!("API 403: reset in {} s, password=hunter2hunter2", 2_000 - at);
        let time = START + (5 * at + 1) * SECOND;
        let create = call(time, "create_issue", (60..180).contains(&at).then_some(error.as_str()));
        call(time, "search", None) + if at >= 60 { create.as_str() } else { "" }
    });
    let timeline = backtest(test_dir().path(), DOCUMENTED, export.collect::<String>());
    let texts = |event: &str| -> Vec<&str> {
        timeline.iter().filter(|one| one["event"] == event).map(|one| one["text"].as_str().unwrap()).collect()
    };
    assert_eq!(
        texts("firing"),
        ["github: create_issue fails, 6 of 6 since 03:05", "High error rate for web"]
    );
    assert_eq!(texts("resolved")[0], "github: create_issue works again. Failed for 9 min, 120 calls.");
    let first = texts("would_send")[0];
    for part in ["password=************** (×", "Other tools work.", "mcpp logs github --since 03:00 --tools"]
    {
        assert!(first.contains(part), "{first}");
    }
}

#[test]
fn a_day_at_a_steady_share_of_failures_pages_at_most_twice() {
    for percent in [15, 20, 25] {
        let fails = |at: i64| xxhash_rust::xxh3::xxh3_64(&at.to_le_bytes()) % 100 < percent;
        let export =
            (0..8_640).map(|at| call(START + at * 10 * SECOND, "search", fails(at).then_some("timeout")));
        let rules = "notifications: { webhook: 'http://127.0.0.1:9/unused' }";
        let timeline = backtest(test_dir().path(), rules, export.collect::<String>());
        let sent = |kind: &'static str| timeline.iter().filter(move |one| one["kind"] == kind);
        assert!((1..=2).contains(&sent("firing").count()), "{percent}: {timeline:?}");
        let since =
            |one: &Value| one["text"].as_str().unwrap().split(" since ").nth(1).unwrap()[..5].to_owned();
        assert_eq!(sent("reminder").next_back().map(since), sent("firing").next_back().map(since));
    }
}

#[test]
fn a_rule_of_the_user_may_have_the_name_of_one_that_is_turned_off() {
    let rules = "defaults: { out_of_memory: false }\nalerts: [{ name: out_of_memory, logs: 'message contains \"OOM\"' }]";
    let timeline = backtest(test_dir().path(), rules, record(START, "web", "ERROR", "OOM"));
    assert_eq!(timeline[0]["rule"], "out_of_memory");
}

#[test]
fn ten_thousand_alerts_are_one_message() {
    let export = (0..10_000).map(|at| record(START, &format!("d{at}"), "ERROR", "over quota"));
    let rules = "alerts: [{ name: quota, logs: level >= ERROR, by: [deployment] }]";
    let timeline = backtest(test_dir().path(), rules, export.collect::<String>());
    let count = |event: &str| timeline.iter().filter(|one| one["event"] == event).count();
    assert_eq!((count("firing"), count("would_send")), (10_000, 1));
}

#[test]
#[ignore = "needs prometheus"]
fn prometheus_accepts_the_export_and_fires_its_default_rule() {
    let dir = test_dir();
    write_file(dir.path(), "alerts.yaml", format!("{DOCUMENTED}\nactions: {{ on_warning: alert }}"));
    let export = || mcpp(["alerts", "export", "alerts.yaml"]).current_dir(dir.path()).output();
    export().assert_code(0).assert_stderr_contains("log_disk: omitted");
    export().assert_code(1).assert_stderr_contains("--force");
    let series = [("errors", "bad", 1), ("calls", "bad", 2), ("errors", "good", 1), ("calls", "good", 9)];
    let series = series.map(|(name, tool, step)| {
        json!({ "series": format!("mcp_tool_{name}_total{{template='t',tool='{tool}'}}"), "values": format!("0+{step}x20") })
    });
    let labels = json!({ "template": "t", "tool": "bad", "severity": "critical" });
    let alert = json!({ "exp_labels": labels, "exp_annotations": { "summary": "t: bad fails" } });
    let expected = json!({ "eval_time": "15m", "alertname": "tool_failing", "exp_alerts": [alert] });
    let test = json!({ "interval": "1m", "input_series": series, "alert_rule_test": [expected] });
    write_file(
        dir.path(),
        "test.yml",
        json!({ "rule_files": ["mcpp.rules.yml"], "tests": [test] }).to_string(),
    );
    for args in [["check", "rules", "mcpp.rules.yml"], ["test", "rules", "test.yml"]] {
        let out = Command::new("promtool").args(args).current_dir(dir.path()).output().unwrap();
        assert!(out.status.success(), "{out:?}");
    }
}

#[test]
fn a_pipeline_counts_each_event_once_across_kills_and_ignores_old_errors() {
    let dir = test_dir();
    let pipeline = "
sources: { in: { file: { paths: [in.log] } } }
stages: [parse: auto, extract: tools]
alerts:
  evaluation_interval: 1s
  alerts:
    - { name: quota, logs: 'message contains \"quota\"', within: 20m, annotations: { summary: '{{ $value }}' } }
    - { name: errors, condition: 'rate(mcp_tool_errors_total[1m]) > 0' }";
    write_file(dir.path(), "p.yaml", pipeline);
    let log = write_file(dir.path(), "in.log", "");
    let run = || mcpp(["run", "p.yaml", "--data-dir", "data"]).current_dir(dir.path());
    // The checkpoint and the monitor's files are replaced in turn, so the kills hit each phase of the handoff.
    for count in 1..=12 {
        append(&log, call(unix_now() - 1_800 * SECOND, "search", Some("over quota")).repeat(50));
        append(&log, record(unix_now(), "web", "ERROR", "over quota"));
        run().failpoint("replaced", count).output().assert_aborted_at("replaced");
    }
    append(&log, record(unix_now(), "web", "ERROR", "over quota").repeat(100));
    let process = run().start();
    wait_until("the last events", || firing(dir.path()).iter().any(|count| count.len() >= 3));
    assert_eq!(firing(dir.path()), ["112"]);
    process.stop().assert_code(0);
    let listed = mcpp(["alerts", "--data-dir", "data"]).current_dir(dir.path()).output();
    assert!(listed.assert_code(1).assert_stderr_contains("p: not running").text().contains("stale"));
}

#[test]
fn a_backtest_reports_damaged_lines() {
    let (dir, line) = (test_dir(), call(START, "search", None));
    let export = write_file(dir.path(), "export.ndjson", format!("{line}{}\n{line}", &line[..20]));
    let out = mcpp(["alerts", "test", "--on", &export]).output();
    out.assert_code(0).assert_stderr_contains("damaged lines of an export: 1;");
}

#[test]
fn rules_read_the_metrics_that_the_pipeline_derives() {
    let dir = test_dir();
    let pipeline = "
sources: { in: { file: { paths: [in.log] } } }
stages: [parse: auto, extract: tools]
sinks:
  out:
    stages:
      - metrics:
          own:
            - { counter: tokens_total, field: tokens, labels: [deployment] }
            - { gauge: depth, field: tokens }
            - { histogram: size, field: tokens, buckets: [10, 1000] }
    blackhole: {}
alerts:
  evaluation_interval: 1s
  alerts:
    - { name: up, condition: 'absent(depth) and mcpp_start_time_seconds < time() - 3' }
    - { name: tokens, condition: 'sum by (template) (increase(tokens_total[1m])) > 400' }
    - { name: deep, condition: 'depth == 500 and histogram_quantile(0.5, size_bucket) > 10' }";
    for (right, wrong, remedy) in [
        ("(depth)", "(dept)", "`depth`"),
        ("by (template)", "by (tool)", "deployment, namespace, team, template"),
    ] {
        write_file(dir.path(), "p.yaml", pipeline.replace(right, wrong));
        mcpp(["check", "p.yaml"])
            .current_dir(dir.path())
            .output()
            .assert_code(78)
            .assert_stderr_contains(remedy);
    }
    write_file(dir.path(), "p.yaml", pipeline);
    let log = write_file(dir.path(), "in.log", "");
    let _process = mcpp(["run", "p.yaml", "--data-dir", "data"]).current_dir(dir.path()).start();
    wait_until("the first samples", || firing(dir.path()) == ["up"]);
    wait_until("both rules", || {
        append(&log, call(unix_now(), "search", None).replace("}\n", ",\"tokens\":500}\n"));
        BTreeSet::from_iter(firing(dir.path())) == ["deep", "github: tokens"].map(String::from).into()
    });
}

#[test]
fn a_prometheus_rule_file_is_read_as_it_is() {
    let rules = r#"
groups:
  - name: alerts
    interval: 5s
    labels: { priority: 1 }
    rules:
      - { alert: Errors, expr: 'min_over_time(tool:errors:scaled[1m]) > 0', for: 0, labels: { severity: warning } }
      - alert: Errors
        expr: label_replace(tool:errors:scaled, "short", "${1}", "tool", "(.{1,3}).*") > 0
        for: 3m
        keep_firing_for: 1m
        labels: { severity: critical }
        annotations: { summary: "{{ $labels.short }} of {{ $labels.template }}" }
      - { alert: NodeDown, expr: absent(up) }
  - name: records
    rules:
      - { record: "tool:errors:scaled", expr: "tool:errors:rate1m * scalar(seconds:minute)" }
      - { record: "seconds:minute", expr: 60, labels: { unit: } }
      - { record: "tool:errors:rate1m", expr: 'rate(mcp_tool_errors_total{tool="a"}[1m])' }
      - { record: "tool:errors:rate1m", expr: 'rate(mcp_tool_errors_total{tool!="a"}[1m])' }
      - { record: "unused:calls", expr: mcp_tool_calls_total }
"#;
    let dir = test_dir();
    let export =
        (0..60).flat_map(|at| ["a", "search"].map(|tool| call(START + 5 * at * SECOND, tool, Some("no"))));
    let timeline = backtest(dir.path(), rules, export.collect::<String>());
    let fired = timeline.iter().filter(|one| one["event"] == "firing" && one["labels"]["priority"] == "1");
    assert_eq!(
        Vec::from_iter(fired.map(|one| one["text"].as_str().unwrap())),
        ["web/a: Errors", "web/search: Errors", "a of github", "sea of github"]
    );
    let run = |args: &[&str]| mcpp(["alerts"]).args(args).current_dir(dir.path()).output();
    let out = run(&["export", "tested.yaml"]).assert_code(0);
    out.assert_stderr_contains("`up`, so the rule is skipped")
        .assert_stderr_contains("no rule reads this series");
    run(&["check", "mcpp.rules.yml"])
        .assert_code(0)
        .assert_stderr_contains("replaces the built-in rule `down`");
    for (right, wrong, place, remedy) in [
        ("mcp_tool_calls_total", "mcp_tool_call_total", ":21:", "`mcp_tool_calls_total`"),
        ("keep_firing_for", "keep_firing", ":11:", "`keep_firing_for`"),
        ("alert: NodeDown, ", "", ":14:", "either alert or record"),
    ] {
        write_file(dir.path(), "bad.yml", rules.replace(right, wrong));
        run(&["check", "bad.yml"])
            .assert_code(78)
            .assert_stderr_contains(place)
            .assert_stderr_contains(remedy);
    }
}

#[test]
fn what_only_prometheus_has_keeps_no_rule_from_firing() {
    let rules = r#"
groups:
  - name: shared
    rules:
      - { alert: Subquery, expr: 'max_over_time(rate(node_cpu{job="mcpp"}[5m])[1h:]) > 1' }
      - { alert: Similar, expr: tcp_tool_calls_total > 1 }
      - alert: Calls
        expr: sum by (instance) (mcp_tool_calls_total{job="mcpp"}) > 0
        for: '0'
        labels:
          empty:
        annotations:
          __panelId__: 2
          summary: 'calls{{ $externalLabels.cluster }}{{ $externalURL }}'
          description: '{{ query "up" }}'
      - { alert: Fast, expr: 'mcp_tool_duration_seconds_bucket{le="1", instance=~".+"} > 0' }
"#;
    let dir = test_dir();
    let line = call(START, "search", None).replace("}\n", ",\"tool_duration_ms\":5}\n");
    let timeline = backtest(dir.path(), rules, line);
    assert_eq!((&timeline[0]["text"], &timeline[1]["rule"]), (&json!("calls"), &json!("Fast")));
    write_file(dir.path(), "empty.yml", "# No rules yet.\n");
    let out = mcpp(["alerts", "check", "tested.yaml", "empty.yml", "--format", "json"])
        .current_dir(dir.path())
        .output();
    assert_eq!(out.assert_code(0).text().matches("its only target").count(), 1);
}

#[test]
fn export_names_the_rules_that_need_added_labels_and_check_recognises_a_pipeline() {
    let dir = test_dir();
    let run = |command, text: &str| {
        write_file(dir.path(), "a.yaml", text);
        mcpp(["alerts", command, "a.yaml"]).current_dir(dir.path()).output()
    };
    let out = run(
        "export",
        "alerts: [{ name: big, condition: 'sum by (team, job) (mcp_deployment_memory_bytes)' }]",
    );
    out.assert_code(0)
        .assert_stderr_contains("big: behaves differently")
        .assert_stderr_contains("label `job`");
    run("check", "sources: { in: { stdin: {} } }").assert_code(78).assert_stderr_contains("`mcpp check`");
}

#[test]
fn the_servers_own_line_is_the_cause_behind_a_relay_also_in_an_export() {
    let dir = test_dir();
    let relay =
        |rest: &str| format!(r#"{{"time":"2026-01-05T10:00:01Z","logger":"mcpp.wrap",{rest}}}"#) + "\n";
    let mut log = relay(r#""message":"watching tool calls""#);
    for number in 0..6 {
        log += "2026-01-05T10:00:01Z ERROR Error calling tool 'ship': the warehouse is closed\n";
        log += &relay(&format!(
            r#""message":"tool call failed","mcpp.call":"a-{number}","gen_ai.tool.name":"ship","error.type":"tool""#
        ));
    }
    let log = write_file(dir.path(), "shop.log", log + "2026-01-05T10:03:00Z INFO idle\n");
    let export = write_file(
        dir.path(),
        "export.ndjson",
        mcpp(["logs", "--file", &log, "--format=json"]).output().stdout,
    );
    for file in [log, export] {
        let output = mcpp(["alerts", "test", "--on", &file]).output().assert_code(0);
        let text = output.text();
        assert!(text.contains("6 of 6") && text.contains("the warehouse is closed (×6)"), "{text}");
    }
}
