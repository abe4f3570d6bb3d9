//! Tests of scraping and remote write with a real Prometheus: metrics match the log, even across kills.

use std::path::Path;
use std::time::Duration;

use crate::harness::mock_server::{HttpReply, MockServer};
use crate::harness::prometheus::Prometheus;
use crate::harness::scrape::port;
use crate::harness::services::{self, BUSYBOX};
use crate::harness::{append, mcpp, test_dir, wait_until, write_file};
use serde_json::Value;

/// Tool calls with durations; every tenth fails.
fn calls(numbers: std::ops::Range<u64>) -> String {
    let mut text = String::new();
    for number in numbers {
        let record = |message: &str| {
            format!("{{\"level\":\"INFO\",\"message\":\"{message}\",\"request_id\":\"r{number}\"}}\n")
        };
        text += &record("tool_call: search");
        text += &record("tool_duration: search 0.04s");
        if number % 10 == 0 {
            text += &record("tool_error: search no such index");
        }
    }
    text
}

#[test]
#[ignore = "needs prometheus"]
fn metrics_match_the_log_across_kills() {
    let dir = test_dir();
    let root = dir.path().display();
    let target = port();
    let prometheus = Prometheus::start(dir.path(), &[target]);
    let pipeline = write_file(
        dir.path(),
        "pipeline.yaml",
        format!(
            "sources: {{ app: {{ file: {{ paths: ['{root}/app.log'] }} }} }}
stages: [ {{ parse: auto }}, {{ extract: tools }} ]
sinks:
  scrape:
    stages: [ {{ metrics: tools }} ]
    prometheus: {{ listen: '127.0.0.1:{target}' }}
  write:
    stages: [ {{ metrics: tools }} ]
    prometheus_remote_write: {{ url: 'http://127.0.0.1:{}', every: 1s, labels: {{ job: written }} }}
",
            prometheus.port
        ),
    );
    let run = || mcpp(["run", &pipeline, "--data-dir"]).args([dir.path().join("data")]).start();
    let log = dir.path().join("app.log");
    append(&log, calls(0..1));
    let mut written = 1;
    for _ in 0..4 {
        let life = run();
        for _ in 0..20 {
            append(&log, calls(written..written + 5));
            written += 5;
            std::thread::sleep(Duration::from_millis(100));
        }
        life.kill();
    }
    let life = run();
    for job in ["scraped", "written"] {
        let only = format!("{{job='{job}',tool='search'}}");
        // The log's last line is an error, which `parse` may hold after its call.
        wait_until("every call and error", || {
            std::thread::sleep(Duration::from_millis(200));
            let total = |kind: &str| prometheus.value(&format!("mcp_tool_{kind}_total{only}"));
            total("calls") == Some(written as f64) && total("errors") == Some(written.div_ceil(10) as f64)
        });
        // Prometheus treats a decrease as a counter reset, which would make `rate` jump.
        assert_eq!(prometheus.value(&format!("resets(mcp_tool_calls_total{only}[5m])")), Some(0.0), "{job}");
        let grown = prometheus.value(&format!("max_over_time(mcp_tool_calls_total{only}[5m])"));
        assert_eq!(grown, Some(written as f64), "{job}");
    }
    // Scraping yields a native histogram, with buckets 9% wide.
    let median =
        prometheus.value("histogram_quantile(0.5, mcp_tool_duration_seconds{job='scraped'})").unwrap();
    assert!((0.036..0.044).contains(&median), "{median}");
    assert_eq!(
        prometheus.value("histogram_count(mcp_tool_duration_seconds{job='scraped'})"),
        Some(written as f64)
    );
    // Remote write yields classic buckets.
    let classic =
        prometheus.value("histogram_quantile(0.5, mcp_tool_duration_seconds_bucket{job='written'})").unwrap();
    assert!((0.025..=0.05).contains(&classic), "{classic}");
    let known = prometheus.value("mcpp_extract_coverage{job='written',signal='calls'}");
    assert_eq!(known, Some(1.0));
    life.stop().assert_code(0);
}

/// A pipeline that counts the calls in `app.log` and writes them to a server.
fn writes_to(dir: &Path, url: &str, every: &str) -> String {
    let text = format!(
        "sources: {{ app: {{ file: {{ paths: ['{}/app.log'] }} }} }}
stages: [ {{ parse: auto }}, {{ extract: tools }} ]
sinks:
  write:
    stages: [ {{ metrics: tools }} ]
    prometheus_remote_write: {{ url: '{url}', every: {every} }}
",
        dir.display()
    );
    write_file(dir, "write.yaml", text)
}

#[test]
#[ignore = "needs prometheus"]
fn a_clean_stop_ends_the_series_and_the_next_run_continues_them() {
    let dir = test_dir();
    let prometheus = Prometheus::start(dir.path(), &[]);
    let url = format!("http://127.0.0.1:{}", prometheus.port);
    let log = dir.path().join("app.log");
    append(&log, calls(0..7));
    let counter = "mcp_tool_calls_total{tool='search'}";
    // A run that finishes before its first periodic write leaves its counts queryable.
    let once = writes_to(dir.path(), &url, "1m");
    mcpp(["run", &once, "--once"]).output().assert_code(0);
    assert_eq!(prometheus.value(counter), Some(7.0));
    let pipeline = writes_to(dir.path(), &url, "1s");
    for written in [7, 8] {
        append(&log, calls(written..written + 1));
        let life = mcpp(["run", &pipeline, "--data-dir"]).args([dir.path().join("data")]).start();
        wait_until("the counter", || prometheus.value(counter) == Some(written as f64 + 1.0));
        life.stop().assert_code(0);
        // Without a stale marker the series would remain for five minutes.
        std::thread::sleep(Duration::from_millis(10));
        assert_eq!(prometheus.value("count({job='mcpp'})"), None);
    }
    assert_eq!(prometheus.value(&format!("resets({counter}[5m])")), Some(0.0));
}

#[test]
fn only_retryable_statuses_are_retried() {
    for (status, again) in [
        (400, false),
        (401, false),
        (404, false),
        (408, false),
        (413, false),
        (429, true),
        (500, true),
        (503, true),
    ] {
        let dir = test_dir();
        append(dir.path().join("app.log"), calls(0..7));
        let first = std::sync::atomic::AtomicBool::new(true);
        let web = MockServer::start(move |_| match first.swap(false, std::sync::atomic::Ordering::SeqCst) {
            true => HttpReply::status(status),
            false => HttpReply::status(200),
        });
        let pipeline = writes_to(dir.path(), &web.url(), "1s");
        let life = mcpp(["run", &pipeline, "--data-dir"]).args([dir.path().join("data")]).start();
        wait_until("the next request", || web.requests().len() > 1);
        life.stop().assert_code(0).assert_stderr_contains(&format!("answered {status}"));
        let requests = web.requests();
        assert_eq!(requests[1].body == requests[0].body, again, "{status}");
    }
}

#[test]
fn samples_wait_while_the_token_service_is_down() {
    let dir = test_dir();
    append(dir.path().join("app.log"), calls(0..7));
    let (tokens, web) =
        (MockServer::start(|_| HttpReply::status(503)), MockServer::start(|_| HttpReply::status(200)));
    let auth =
        format!("auth: {{ oauth2: {{ token_url: '{}', client_id: a, client_secret: b }} }}", tokens.url());
    let pipeline = writes_to(dir.path(), &web.url(), &format!("1s, {auth}"));
    let life = mcpp(["run", &pipeline, "--data-dir"]).args([dir.path().join("data")]).start();
    wait_until("the refusal", || life.stderr_so_far().contains("503"));
    assert!(!life.stderr_so_far().contains("dropping"), "{}", life.stderr_so_far());
    life.kill();
}

/// The dashboard's queries, with all deployments selected and a shorter range.
fn queries() -> Vec<String> {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("dashboards/mcpp.json");
    let dashboard: Value = serde_json::from_slice(&std::fs::read(path).unwrap()).unwrap();
    let panels = dashboard["panels"].as_array().unwrap().iter();
    let targets = panels.filter_map(|panel| panel["targets"].as_array()).flatten();
    let text = |target: &Value| target["expr"].as_str().unwrap().to_owned();
    targets.map(text).map(|text| text.replace("$deployment", ".*").replace("[5m]", "[20s]")).collect()
}

#[test]
#[ignore = "needs docker, prometheus"]
fn every_dashboard_query_returns_data() {
    let dir = test_dir();
    let root = dir.path().display();
    let [tools, api, containers] = [port(), port(), port()];
    let prometheus = Prometheus::start(dir.path(), &[tools, api, containers]);
    let web = MockServer::start(|_| HttpReply::status(200));
    let pipeline = write_file(
        dir.path(),
        "pipeline.yaml",
        format!(
            "sources: {{ app: {{ file: {{ paths: ['{root}/app.log', '{root}/waits.log'] }} }} }}
stages: [ {{ parse: auto }}, {{ extract: tools }} ]
api: {{ listen: '127.0.0.1:{api}' }}
sinks:
  scrape:
    stages: [ {{ metrics: tools }} ]
    prometheus: {{ listen: '127.0.0.1:{tools}' }}
  forward: {{ http: {{ url: '{}' }} }}
",
            web.url()
        ),
    );
    let engine = services::docker();
    let container = engine.deployment("dashboard", BUSYBOX).command(["sleep", "600"]).start();
    let run = mcpp(["run", &pipeline, "--data-dir"]).args([dir.path().join("data")]).start();
    let serve = format!("127.0.0.1:{containers}");
    let exporter = mcpp(["metrics", "--host", engine.host(), container.name(), "--serve", &serve]).start();
    let mut left = queries();
    assert!(left.len() > 12, "{left:?}");
    let log = dir.path().join("app.log");
    let mut written = 0;
    wait_until("an answer to every query", || {
        append(&log, calls(written..written + 20));
        // Another server: two calls begin, and one of them ends.
        let start = r#"{"event":"request_start","method":"tools/call","payload":"{\"name\":\"wait\"}"}"#;
        let end = r#"{"event":"request_success","method":"tools/call","duration_ms":2}"#;
        append(dir.path().join("waits.log"), format!("{start}\n{start}\n{end}\n"));
        written += 20;
        std::thread::sleep(Duration::from_millis(500));
        left.retain(|query| {
            let answer = prometheus.api_query("/api/v1/query", query);
            assert_eq!(answer["status"], "success", "{query}: {answer}");
            answer["data"]["result"].as_array().unwrap().is_empty()
        });
        if !left.is_empty() {
            println!("{written}: {left:?}");
        }
        left.is_empty()
    });
    run.stop().assert_code(0);
    exporter.stop();
}

#[test]
#[ignore = "needs prometheus"]
fn exported_rules_fire_on_scraped_series() {
    let (dir, target) = (test_dir(), port());
    let rules = r#"
evaluation_interval: 1s
alerts:
  - name: all_fast
    condition: |
      sum(mcp_tool_duration_seconds_bucket{le="1"}) == sum({le = '5', __name__="mcp_tool_duration_seconds_bucket"})
defaults: { tool_failing: { percent: 5 } }"#;
    write_file(dir.path(), "alerts.yaml", rules);
    mcpp(["alerts", "export", "alerts.yaml"]).current_dir(dir.path()).output().assert_code(0);
    let pipeline = format!(
        "sources: {{ app: {{ file: {{ paths: [app.log] }} }} }}
stages: [ {{ parse: auto }}, {{ extract: tools }} ]
sinks: {{ scrape: {{ stages: [ {{ metrics: tools }} ], prometheus: {{ listen: '127.0.0.1:{target}' }} }} }}"
    );
    write_file(dir.path(), "pipeline.yaml", pipeline);
    let log = write_file(dir.path(), "app.log", "");

    let prometheus = Prometheus::with_features(dir.path(), &[target], "");
    let run = mcpp(["run", "pipeline.yaml", "--data-dir", "data"]).current_dir(dir.path()).start();
    let mut written = 0;
    wait_until("both alerts", || {
        append(&log, calls(written..written + 20));
        written += 20;
        prometheus.value(r#"count(ALERTS{alertname=~"all_fast|tool_failing", alertstate="firing"})"#)
            == Some(2.0)
    });
    run.stop().assert_code(0);
}
