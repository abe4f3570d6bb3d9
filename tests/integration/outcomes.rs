//! A call has one outcome in every view, and the failures of one cause are one incident.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use crate::alerts::backtest;
use crate::assistant::Client;
use crate::causes::{PROGRAMS, start, with_node};
use crate::harness::choices::Choices;
use crate::harness::peers::{self, succeed};
use crate::harness::receivers::Inbox;
use crate::harness::scrape;
use crate::harness::services::{self, docker, unique};
use crate::harness::web::Dashboard;
use crate::harness::{mcpp, test_dir, wait_for, wait_until, write_file};

/// By tool: the calls, the failed ones, and those that the caller has caused.
type Counts = BTreeMap<String, [u64; 3]>;

fn counts_of_events(events: &[Value]) -> Counts {
    let mut all = Counts::new();
    for event in events {
        let own = all.entry(event["tool"].as_str().unwrap_or_default().to_owned()).or_default();
        own[0] += u64::from(event["tool_call"] == true);
        own[1] += u64::from(event["tool_error"].is_string());
        own[2] += u64::from(event["tool_fault"] == "caller");
    }
    all.retain(|_, counts| *counts != [0; 3]);
    all
}

fn counts_of_report(report: &Value) -> Counts {
    let row = |row: &Value| {
        let counts = ["calls", "errors", "caller_errors"].map(|key| row[key].as_u64().unwrap_or_default());
        (row["tool"].as_str().unwrap().to_owned(), counts)
    };
    report["tools"].as_array().unwrap().iter().map(row).collect()
}

fn counts_of_metrics(text: &str) -> Counts {
    let mut all = Counts::new();
    for (at, name) in ["calls", "errors", "caller_errors"].iter().enumerate() {
        for line in text.lines().filter(|line| line.starts_with(&format!("mcp_tool_{name}_total{{"))) {
            let tool = line.split_once("tool=\"").unwrap().1.split('"').next().unwrap();
            all.entry(tool.to_owned()).or_default()[at] = line.rsplit(' ').next().unwrap().parse().unwrap();
        }
    }
    all
}

#[test]
#[ignore = "needs docker, peers, curl"]
fn every_view_has_the_clients_own_counts_for_each_kind_of_ending() {
    let (dir, engine) = (test_dir(), docker());
    let bundle = dir.path().join("bundle");
    mcpp(["bundle"]).args([&bundle]).output().assert_code(0);
    let python = engine.container(unique("desk"), services::FASTMCP).env("FASTMCP_CHECK_FOR_UPDATES", "off");
    let (typescript, node) = with_node(engine.container(unique("desk"), services::FASTMCP));

    for (builder, program) in [
        (typescript, format!("{node} /srv/endings_server.cjs")),
        (python, "/opt/fastmcp4/bin/python /srv/endings_server.py".to_owned()),
    ] {
        let (container, url) = start(builder, &bundle, &program);
        let name = container.name();
        let data = dir.path().join(name).display().to_string();
        let any = |args: &[&str]| mcpp(args).env("DOCKER_HOST", engine.host()).env("MCPP_DATA_DIR", &data);
        let command = |args: &[&str]| any(args).args([name]).env("COLUMNS", "400");

        let client = succeed(peers::program("node").arg(format!("{PROGRAMS}/endings_client.cjs")).arg(url));
        let truth: Counts = serde_json::from_str(&client).unwrap();
        let [calls, failed] = [0, 1].map(|at| truth.values().map(|counts| counts[at]).sum::<u64>());
        assert_eq!([truth["reads"], truth["waits"], truth["says"]], [[6, 6, 0], [3, 2, 1], [1, 1, 0]]);

        let events = || counts_of_events(&command(&["logs", "--tools", "--format=json"]).output().json());
        wait_until("the calls", || events().values().map(|counts| counts[0]).sum::<u64>() >= calls);
        assert_eq!(events(), truth);

        let report = command(&["analyze", "--format=json"]).output().json_document();
        assert_eq!(counts_of_report(&report), truth);
        let groups = report["error_groups"].as_array().unwrap();
        assert_eq!(
            groups.iter().map(|group| group["count"].as_u64().unwrap()).sum::<u64>(),
            failed,
            "{groups:?}"
        );
        assert_eq!(json!([groups[0]["count"], groups[0]["tools"]]), json!([12, ["reads", "writes"]]));

        let export = command(&["logs", "--format=json"]).output().stdout;
        assert_eq!(counts_of_metrics(any(&["metrics", "-"]).stdin(export).output().text()), truth);

        let session = &command(&["sessions", "--failed", "--format=json"]).output().json()[0];
        assert_eq!(json!([session["calls"], session["failed"]]), json!([calls, failed]));

        let status = command(&["status", "--format=json"]).output().json_document();
        assert_eq!(
            json!([status["tool_calls"]["calls"], status["tool_calls"]["errors"]]),
            json!([calls, failed])
        );
        let assert_one_incident = |text: &str| {
            let lines = Vec::from_iter(text.lines().filter(|line| line.contains("Unauthorized (401)")));
            assert!(
                matches!(lines[..], [line] if line.contains("2 tools fail since") && line.contains("12 calls")),
                "{text}"
            );
        };
        assert_one_incident(command(&["status"]).output().text());

        let page = Dashboard::start(command(&["dashboard", &format!("--web=127.0.0.1:{}", scrape::port())]));
        let shown = wait_for("the dashboard's report", || {
            Some(page.get("report?since=1h")["data"]["report"].take()).filter(Value::is_object)
        });
        assert_eq!(counts_of_report(&shown), truth);

        let mut assistant = Client::start(command(&["mcp"]));
        let (_, told) = assistant.call("report", json!({ "since": "1h" }));
        let told = Vec::from_iter(told.split_whitespace()).join(" ");
        for (tool, [calls, failed, _]) in &truth {
            assert!(told.contains(&format!("/{tool} {calls} {failed} ")), "{tool}: {told}");
        }

        let inbox = Inbox::slack();
        let rules = json!({ "evaluation_interval": "1s", "notifications": { "slack_webhook": inbox.url(), "group_wait": "2s" } });
        let _monitor =
            command(&["monitor", "--alerts", &write_file(dir.path(), "alerts.yaml", rules.to_string())])
                .start();
        assert!(inbox.message(0)["text"].as_str().unwrap().contains("Unauthorized (401)"));
        wait_until("the incident", || {
            let past = any(&["alerts", "--since=1h", "--format=json"]).output().json_document();
            matches!(&past["incidents"].as_array().unwrap()[..], [one] if one["summary"].as_str().unwrap().contains("12 calls"))
        });
        assert_eq!(inbox.messages().len(), 1);
    }
}

/// A proxy's line about a call, `second` seconds after 10:00.
fn call_line(second: usize, tool: &str, error: Option<&str>) -> String {
    let time = format!("2026-03-02T{}:{:02}:{:02}Z", 10 + second / 3600, second / 60 % 60, second % 60);
    let mut line = json!({
        "time": time, "level": "info", "logger": "mcpp.proxy", "message": "tool call finished", "service.name": "jira",
        "mcpp.call": format!("a-{second}"), "mcp.method.name": "tools/call", "gen_ai.tool.name": tool, "duration_ms": 200,
    });
    if let Some(text) = error {
        let failure = json!({ "level": "warn", "message": "tool call failed", "error.type": "tool", "error.message": text });
        line.as_object_mut().unwrap().extend(failure.as_object().unwrap().clone());
    }
    format!("{line}\n")
}

#[test]
fn one_cause_is_one_notification_and_one_recovery_from_its_own_start() {
    for seed in 1..9 {
        let mut choices = Choices(seed);
        let (tools, start) = (2 + choices.below(4), 1200 + 60 * choices.below(10));
        let log = String::from_iter((0..5400).step_by(4).map(|second| {
            // The first tools are called far more often than the last.
            let tool = format!("tool{}", choices.below(tools).min(choices.below(tools)));
            let background = (choices.below(30) == 0).then_some("the index is being rebuilt");
            let own_words = format!("Failed to run {tool}: Unauthorized (401)");
            let words = if seed % 2 == 0 { &own_words } else { "Unauthorized (401)" };
            call_line(second, &tool, (start..start + 900).contains(&second).then_some(words).or(background))
        }));

        let entries = backtest(test_dir().path(), "defaults: true", log);
        let messages = Vec::from_iter(
            entries
                .iter()
                .filter(|entry| entry["event"] == "would_send")
                .filter_map(|entry| entry["text"].as_str()),
        );
        let [alarm, recovery] = messages[..] else { panic!("seed {seed}: {messages:#?}") };
        assert!(
            alarm.contains(&format!("since 10:{}", start / 60)) && alarm.contains("Unauthorized (401)"),
            "{alarm}"
        );
        assert!(recovery.contains(&format!("{tools} tools work again")), "seed {seed}: {recovery}");
    }
}

#[test]
fn a_rules_file_assigns_errors_to_either_side_and_exempts_a_tool() {
    let page = std::fs::read_to_string("docs/reference/tool-calls.md").unwrap();
    let example = page[page.find("faults:\n").unwrap()..].split("```").next().unwrap();
    let dir = test_dir();
    let rules = write_file(dir.path(), "rules.yaml", example);

    let error_text = call_line(3, "compile", None).replace("}\n", ",\"mcpp.result.error_mark\":true}\n");
    let log = call_line(1, "run_sql", Some("quota not found"))
        + &call_line(2, "run_sql", Some("table not found"))
        + &error_text;
    let faults = |flags: &[&str], log: &str| {
        let events =
            mcpp(["logs", "-", "--format=json"]).args(flags).stdin(log).output().assert_code(0).json();
        Value::from_iter(events.iter().map(|event| event["tool_fault"].clone()))
    };
    let export = mcpp(["logs", "-", "--format=json"]).stdin(&*log).output();
    for log in [&log, export.text()] {
        assert_eq!(faults(&[], log), json!(["caller", "caller", "server"]));
        assert_eq!(faults(&["--rules", &rules], log), json!(["server", "caller", null]));
    }

    let wrong = write_file(dir.path(), "wrong.yaml", "faults: [{ error: '(', fault: caller }]\n");
    mcpp(["check", &wrong]).output().assert_code(78).assert_stderr_contains("invalid regular expression");
}

#[test]
fn an_access_log_shows_failed_requests_but_not_the_normal_refusals() {
    for (statuses, failed) in [
        (&[200, 504, 200, 504, 429][..], Some(3)),
        (&[200, 404, 404, 404], Some(3)),
        (&[401, 200, 202, 200, 404, 200, 202, 400, 405], None),
    ] {
        let line = |(second, status)| {
            format!("2026-03-02 10:00:0{second} INFO 172.20.0.3:50302 - \"POST /mcp HTTP/1.1\" {status}\n")
        };
        let log = String::from_iter(statuses.iter().enumerate().map(line));
        let report =
            mcpp(["analyze", "-", "--format=json", "--timezone=UTC"]).stdin(&*log).output().json_document();
        assert_eq!(report["requests"][0]["errors"].as_u64(), failed, "{statuses:?}");
    }
}

/// The notifications about three hours in which the tools are called in turn, one every five seconds.
fn notifications(
    tools: usize,
    outcome: impl Fn(usize, usize) -> Option<Option<&'static str>>,
) -> Vec<String> {
    let line = |second| {
        Some(call_line(second, &format!("tool{}", second / 5 % tools), outcome(second, second / 5 % tools)?))
    };
    let entries = backtest(
        test_dir().path(),
        "defaults: true",
        String::from_iter((0..10_800).step_by(5).filter_map(line)),
    );
    let sent = entries.iter().filter(|entry| entry["event"] == "would_send");
    sent.map(|entry| entry["text"].as_str().unwrap().to_owned()).collect()
}

#[test]
fn a_lasting_incident_hides_no_later_one_with_the_same_words() {
    for (words, later_tools) in [("", 1), ("", 5), ("Internal Server Error", 1), ("Internal Server Error", 5)]
    {
        let fails = |second, tool| tool == 0 && second >= 600 || tool <= later_tools && second >= 7200;
        let sent = notifications(6, |second, tool| Some(fails(second, tool).then_some(words)));
        assert!(
            matches!(&sent[..], [_, later] if later.starts_with('🔴') && later.contains("since 12:00")),
            "{sent:#?}"
        );
    }
}

#[test]
fn one_tools_repair_is_no_recovery_of_another_that_keeps_failing() {
    let sent = notifications(3, |second, tool| {
        let fails = tool == 0 && (600..1200).contains(&second) || tool == 1 && second >= 600;
        let is_called = tool != 1 || second < 1200 || second % 240 < 15;
        is_called.then_some(fails.then_some("Internal Server Error"))
    });
    assert!(matches!(&sent[..], [alarm] if alarm.contains("2 tools fail")), "{sent:#?}");
}
