//! Runs every shipped pipeline file and checks the behaviour that its header comment describes.

use std::path::{Path, PathBuf};

use mcpp::base::config::diagnostic::Severity;
use mcpp::pipeline::plan::{CheckOptions, PipelineText, Plan};

use crate::harness::lumberjack::Lumberjack;
use crate::harness::mock_server::{HttpReply, MockServer};
use crate::harness::scrape;
use crate::harness::search::{both, opensearch};
use crate::harness::services::{Container, Engine, deployment_name, docker, unique};
use crate::harness::{ProcessOutput, export, mcpp, test_dir, wait_for, wait_until, write_file};

/// The pipeline files that the tests below, `log_services.rs` and `pod_lives.rs` cover.
const COVERED: &[&str] = &[
    "access-log",
    "audit",
    "clickhouse",
    "cloudwatch",
    "container-files",
    "datadog",
    "elasticsearch",
    "errors-and-archive",
    "host",
    "http-forward",
    "kafka-agent",
    "kafka-aggregator",
    "kafka-alerts",
    "kafka-metrics",
    "logstash",
    "loki",
    "offline-export",
    "opensearch",
    "otlp",
    "otlp-metrics",
    "pod-sidecar",
    "quickstart",
    "quickstart-docker",
    "redact",
    "s3",
    "sidecar",
    "splunk",
    "tail-all-errors",
    "tail-all-errors-docker",
    "team-indices",
    "team-metrics",
    "tool-metrics",
    "tool-windows",
    "victorialogs",
    "web",
    "webhook",
];

fn file(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join(format!("pipelines/{name}.yaml"))
}

fn stdout_text(done: &ProcessOutput) -> String {
    String::from_utf8(done.stdout.clone()).unwrap()
}

fn run(name: &str, dir: &Path, variables: &[(&str, &str)]) -> ProcessOutput {
    let mut command = mcpp(["run"]).args([file(name)]).args(["--once"]).current_dir(dir);
    for (key, value) in variables {
        command = command.env(key, value);
    }
    command.output()
}

/// Writes a log in the container engine's format and returns a glob that matches it.
fn containers(dir: &Path, lines: &[&str]) -> String {
    let id = "3f4e5d6c7b8a90123f4e5d6c7b8a90123f4e5d6c7b8a90123f4e5d6c7b8a9012";
    let text: String = lines
        .iter()
        .enumerate()
        .map(|(at, line)| {
            let time = format!("2026-01-27T16:47:{at:02}.000000001Z");
            serde_json::json!({ "log": format!("{line}\n"), "stream": "stderr", "time": time }).to_string()
                + "\n"
        })
        .collect();
    std::fs::create_dir_all(dir.join(id)).unwrap();
    write_file(dir, &format!("{id}/{id}-json.log"), text);
    let config = serde_json::json!({ "ID": id, "Name": "/mcp-demo-0127-164700-0a1b2c3d", "Config": {
        "Image": "demo:1", "Labels": { "template": "demo", "managed-by": "mcp-template",
            "com.docker.compose.service": "api" } } });
    write_file(dir, &format!("{id}/config.v2.json"), config.to_string());
    format!("{}/*/*-json.log", dir.display())
}

const LINES: &[&str] = &[
    "INFO ready",
    "INFO tool_call: read_file path=/tmp/a",
    "ERROR disk is full",
    "ERROR disk is full",
    "INFO idle",
    "WARNING slow",
];

/// Asserts that each message of `LINES` occurs `times` times, in any order.
#[track_caller]
fn assert_all_messages<'a>(messages: impl Iterator<Item = &'a str>, times: usize) {
    let mut messages: Vec<&str> = messages.collect();
    messages.sort_unstable();
    let wanted = LINES.iter().map(|line| line.split_once(' ').unwrap().1);
    let mut wanted: Vec<&str> = wanted.flat_map(|message| std::iter::repeat_n(message, times)).collect();
    wanted.sort_unstable();
    assert_eq!(messages, wanted);
}

#[test]
fn every_pipeline_file_is_run_here() {
    let directory = std::fs::read_dir(file("x").parent().unwrap()).unwrap();
    let mut names: Vec<String> = directory
        .map(|entry| entry.unwrap().path())
        .filter(|path| path.extension().is_some_and(|ending| ending == "yaml"))
        .map(|path| path.file_stem().unwrap().to_str().unwrap().to_owned())
        .collect();
    names.sort();
    assert_eq!(names, COVERED);
}

#[test]
fn container_labels_are_usable_as_fields() {
    let dir = test_dir();
    let logs = containers(dir.path(), LINES);
    let run = |stages: &str, sink: &str| {
        let text = format!(
            "sources: {{ in: {{ container_files: {{ paths: ['{logs}'] }} }} }}
stages: [ {{ parse: auto }}, {stages} ]\nsinks: {{ out: {{ {sink} }} }}\n"
        );
        let pipeline = write_file(dir.path(), "labels.yaml", text);
        let done = mcpp(["run", &pipeline, "--once"]).output().assert_code(0);
        assert!(!done.stderr.contains("`labels."), "no warning: {}", done.stderr);
        stdout_text(&done)
    };
    const SERVICE: &str = "labels.com.docker.compose.service";
    let template = format!("console: {{ format: '{{{SERVICE}}}/{{labels.managed-by}} {{message}}' }}");
    for (stages, lines) in [
        (format!("{{ filter: \"{SERVICE} == 'api'\" }}"), LINES.len()),
        (format!("{{ filter: \"not {SERVICE} == 'api'\" }}"), 0),
    ] {
        let shown = run(&stages, &template);
        assert_eq!(shown.matches("api/mcp-template ").count(), lines, "{stages}: {shown}");
    }
    let json = "console: { format: json }";
    for (stages, member) in [
        (format!("{{ rename: {{ {SERVICE}: service }} }}"), "\"service\":\"api\"".to_owned()),
        (format!("{{ keep: [{SERVICE}] }}"), format!("\"{SERVICE}\":\"api\"")),
        (
            format!("{{ enrich: {{ labels: true }} }}, {{ drop: [{SERVICE}, labels.template] }}"),
            "\"labels\":{\"managed-by\":\"mcp-template\"}".to_owned(),
        ),
    ] {
        let shown = run(&stages, json);
        assert_eq!(shown.matches(&member).count(), LINES.len(), "{stages}: {shown}");
    }
    let windows = format!("stages: [ {{ aggregate: {{ window: 1h, by: {SERVICE} }} }} ], {json}");
    let shown = run("{ filter: exists(message) }", &windows);
    assert!(shown.contains("\"count\":6") && shown.contains(&format!("\"{SERVICE}\":\"api\"")), "{shown}");
    let metrics = format!(
        "stages: [ {{ metrics: {{ tools: false, own: [ {{ counter: lines_total, labels: [{SERVICE}] }} ] }} }} ], {json}"
    );
    let shown = run("{ filter: exists(message) }", &metrics);
    assert!(shown.contains("\"labels_com_docker_compose_service\":\"api\""), "{shown}");
}

#[test]
fn quickstart_shows_servers_and_their_tools() {
    let dir = test_dir();
    let done = run("quickstart", dir.path(), &[]).assert_code(0);
    let shown = stdout_text(&done);
    assert!(shown.contains("read_file") && shown.contains("p95"), "{shown}");
}

#[test]
fn tail_all_errors_shows_each_error_once_with_context() {
    let dir = test_dir();
    let logs = containers(dir.path(), LINES);
    // The pipeline follows only new records; remove that setting to read existing ones.
    let text =
        std::fs::read_to_string(file("tail-all-errors")).unwrap().replace("start: now", "start: oldest");
    let pipeline = write_file(dir.path(), "tail-all-errors.yaml", text);
    let done = mcpp(["run", &pipeline, "--once"]).env("LOGS", &logs).output().assert_code(0);
    let shown = stdout_text(&done);
    assert_eq!(shown.matches("disk is full").count(), 1, "{shown}");
    assert!(shown.contains("ready") && shown.contains("read_file") && shown.contains("demo"), "{shown}");
    assert!(!shown.contains("idle") && !shown.contains("slow"), "{shown}");
}

/// Returns a real container that has printed `LINES`, and a label unique to it. It also has the label common to all
/// platform deployments.
fn server(engine: &Engine) -> (Container, String) {
    let (mark, text) = (unique("mark"), LINES.join("\n"));
    let server = engine.shell(deployment_name("demo"), &format!("echo '{text}'"));
    let server = server.label("template", "demo").label("only", &mark).start();
    server.wait();
    (server, format!("only={mark}"))
}

#[test]
#[ignore = "needs docker"]
fn quickstart_docker_shows_deployments_and_their_tools() {
    let engine = docker();
    let (_server, mark) = server(&engine);
    let pipeline = file("quickstart-docker");
    let command = mcpp(["run"]).args([pipeline]).args(["--once"]);
    let done = command.env("DOCKER_HOST", engine.host()).env("LABEL", &mark).output().assert_code(0);
    let shown = stdout_text(&done);
    assert!(shown.contains("read_file") && shown.contains("p95"), "{shown}");
    assert!(shown.contains("disk is full") && shown.contains("demo"), "{shown}");
}

#[test]
#[ignore = "needs docker"]
fn web_archives_lines_and_lifecycle_events() {
    let (dir, engine) = (test_dir(), docker());
    let (_container, label) = server(&engine);
    let out = dir.path().to_str().unwrap();
    run("web", dir.path(), &[("DOCKER_HOST", engine.host()), ("LABEL", &label), ("OUT", out)]);
    let archive = std::fs::read_to_string(dir.path().join("logs.ndjson")).unwrap();
    assert!(archive.contains("container_start") && archive.contains("tool_call"), "{archive}");
}

#[test]
#[ignore = "needs docker"]
fn tail_all_errors_docker_shows_each_error_once_with_context() {
    let (engine, dir) = (docker(), test_dir());
    let (_server, mark) = server(&engine);
    let text = std::fs::read_to_string(file("tail-all-errors-docker"))
        .unwrap()
        .replace("start: now", "start: oldest");
    let pipeline = write_file(dir.path(), "tail-all-errors-docker.yaml", text);
    let command = mcpp(["run", &pipeline, "--once"]);
    let done = command.env("DOCKER_HOST", engine.host()).env("LABEL", &mark).output().assert_code(0);
    let shown = stdout_text(&done);
    assert_eq!(shown.matches("disk is full").count(), 1, "{shown}");
    assert!(shown.contains("ready") && shown.contains("read_file"), "{shown}");
    assert!(!shown.contains("idle") && !shown.contains("slow"), "{shown}");
}

#[test]
#[ignore = "needs docker, search"]
fn elasticsearch_stores_every_record_in_its_daily_index() {
    let engine = docker();
    let (server, mark) = server(&engine);
    for search in both() {
        let (dir, indices) = (test_dir(), search.indices("mcp-platform"));
        let run = || {
            let command = mcpp(["run"]).args([file("elasticsearch")]).args(["--once", "--data-dir"]);
            let command = command.args([dir.path()]).env("DOCKER_HOST", engine.host()).env("LABEL", &mark);
            command.env("ELASTICSEARCH", search.url()).env("INDEX", &indices.name).output().assert_code(0);
        };
        run();
        // A second run reads nothing again. Without the checkpoint it re-reads but stores no duplicates.
        run();
        let positions = dir.path().join("elasticsearch/elasticsearch.checkpoint");
        std::fs::remove_file(positions).unwrap();
        run();
        let day = chrono::Utc::now().format("%Y.%m");
        let documents = search.documents(&format!("{}-*", indices.name));
        assert_all_messages(documents.iter().map(|document| export::message(&document["_source"])), 1);
        for document in &documents {
            assert!(document["_index"].as_str().unwrap().starts_with(&format!("{}-{day}", indices.name)));
            assert_eq!(document["_source"]["deployment"], server.name());
            assert_eq!(document["_version"], 1);
        }
    }
}

#[test]
#[ignore = "needs docker, search"]
fn sidecar_keeps_all_in_elasticsearch_and_errors_in_a_file() {
    let (engine, search, dir) = (docker(), opensearch(), test_dir());
    let (_server, mark) = server(&engine);
    let (indices, errors) = (search.indices("sidecar"), dir.path().join("errors.ndjson"));
    let port = scrape::port();
    let command = mcpp(["run"]).args([file("sidecar")]).args(["--once", "--data-dir"]).args([dir.path()]);
    let command = command.env("DOCKER_HOST", engine.host()).env("LABEL", &mark);
    let command = command.env("ELASTIC_URL", search.url()).env("INDEX", &indices.name);
    let command = command.env("ERRORS", errors.to_str().unwrap()).env("API", &format!("127.0.0.1:{port}"));
    command.output().assert_code(0);
    let documents = search.documents(&format!("{}-*", indices.name));
    assert_all_messages(documents.iter().map(|document| export::message(&document["_source"])), 1);
    let errors = export::read(&errors);
    assert!(errors.len() == 2 && errors.iter().all(|event| event["level"] == "ERROR"), "{errors:?}");
}

#[test]
#[ignore = "needs docker"]
fn http_forward_sends_every_record_with_its_deployment() {
    let (engine, web) = (docker(), MockServer::start(|_| HttpReply::status(200)));
    let (server, mark) = server(&engine);
    let command = mcpp(["run"]).args([file("http-forward")]).args(["--once"]);
    let command = command.env("DOCKER_HOST", engine.host()).env("LABEL", &mark);
    command.env("URL", &web.url()).output().assert_code(0);
    let requests = web.requests();
    assert!(
        requests.iter().all(|requests| requests.header("x-deployment") == Some(server.name())),
        "{requests:?}"
    );
    let events: Vec<_> = requests.iter().flat_map(|requests| requests.lines()).collect();
    assert_all_messages(events.iter().map(export::message), 1);
    export::assert_unique_ids(&events);
}

#[test]
#[ignore = "needs docker, beats"]
fn logstash_gets_every_record() {
    let (engine, logstash) = (docker(), Lumberjack::start(&[]));
    let ((_server, mark), dir) = (server(&engine), test_dir());
    let variables = [("DOCKER_HOST", engine.host()), ("LABEL", &mark), ("LOGSTASH", &logstash.address)];
    run("logstash", dir.path(), &variables).assert_code(0);
    assert_all_messages(logstash.messages().iter().map(String::as_str), 1);
}

#[test]
#[ignore = "needs docker"]
fn loki_gets_every_record_with_its_labels() {
    let (engine, web) = (docker(), MockServer::start(|_| HttpReply::status(204)));
    let (server, mark) = server(&engine);
    let command = mcpp(["run"]).args([file("loki")]).args(["--once"]);
    let command = command.env("DOCKER_HOST", engine.host()).env("LABEL", &mark);
    command.env("LOKI", &web.url()).output().assert_code(0);
    let streams: Vec<_> = web.requests().iter().flat_map(crate::harness::loki::streams).collect();
    let deployment = format!("deployment={:?}", server.name());
    assert!(
        streams.iter().all(|s| s.labels.contains(&deployment) && s.labels.contains("template=\"demo\"")),
        "{streams:?}"
    );
    let entries: Vec<_> = streams.iter().flat_map(|stream| &stream.entries).collect();
    assert_all_messages(entries.iter().map(|entry| entry.line.as_str()), 1);
    let tools = entries.iter().filter(|entry| entry.metadata("tool") == Some("read_file"));
    assert_eq!(tools.filter(|entry| entry.metadata("tool_call") == Some("true")).count(), 1);
}

#[test]
#[ignore = "needs docker, peers"]
fn s3_archives_every_record() {
    let (engine, store) = (docker(), crate::harness::peers::ObjectStore::start());
    let (_server, mark) = server(&engine);
    let command = store.sign_in(mcpp(["run"]).args([file("s3")]).args(["--once"]), "writer");
    command
        .env("DOCKER_HOST", engine.host())
        .env("LABEL", &mark)
        .env("BUCKET", "logs")
        .output()
        .assert_code(0);
    let read = store.sign_in(mcpp(["logs", "s3://logs/mcp", "--format", "json"]), "key").output();
    assert_all_messages(read.assert_code(0).messages().iter().map(String::as_str), 1);
}

#[test]
#[ignore = "needs docker"]
fn otlp_sends_every_record_with_its_resource() {
    use opentelemetry_proto::tonic::common::v1::any_value::Value as Any;
    let engine = docker();
    let (server, mark) = server(&engine);
    let (web, grpc) = (
        MockServer::start(|_| HttpReply::status(200)),
        crate::harness::otlp::GrpcServer::start(None, |_, _| crate::harness::otlp::GrpcResponse::ok()),
    );
    for (url, protocol) in [(web.url(), "http/protobuf"), (web.url(), "http/json"), (grpc.url(), "grpc")] {
        let command = mcpp(["run"]).args([file("otlp")]).args(["--once"]);
        let command = command.env("DOCKER_HOST", engine.host()).env("LABEL", &mark);
        command
            .env("OTLP", &url)
            .env("OTLP_PROTOCOL", protocol)
            .env("ENVIRONMENT", "test")
            .output()
            .assert_code(0);
    }
    let mut records: Vec<_> = web.requests().iter().flat_map(crate::harness::otlp::http_records).collect();
    records.extend(grpc.calls().into_iter().flat_map(|call| call.records));
    assert_all_messages(records.iter().map(|record| record.message()), 3);
    let text = |text: &str| Some(Any::StringValue(text.to_owned()));
    for record in &records {
        assert_eq!(record.resource.get("service.name").cloned(), text(server.name()));
        assert_eq!(record.resource.get("container.label.template").cloned(), text("demo"));
        assert_eq!(record.resource.get("deployment.environment.name").cloned(), text("test"));
        assert!(record.resource.contains_key("container.id") && record.resource.contains_key("host.name"));
    }
    let calls = records
        .iter()
        .filter(|record| record.attributes().get("mcp.tool.call") == Some(&Any::BoolValue(true)));
    assert_eq!(calls.count(), 3);
}

#[test]
fn container_files_writes_all_and_noteworthy_events() {
    let dir = test_dir();
    let logs = containers(dir.path(), LINES);
    let out = dir.path().to_str().unwrap().to_owned();
    run("container-files", dir.path(), &[("LOGS", &logs), ("OUT", &out), ("ENVIRONMENT", "test")])
        .assert_code(0);
    let all = export::read(&dir.path().join("all.ndjson"));
    let messages: Vec<&str> = all.iter().map(export::message).collect();
    assert_eq!(messages.len(), LINES.len(), "{messages:?}");
    for event in &all {
        assert_eq!(event["deployment"], "mcp-demo-0127-164700-0a1b2c3d");
        assert_eq!((&event["template"], &event["environment"]), (&"demo".into(), &"test".into()));
    }
    let noteworthy = export::read(&dir.path().join("noteworthy.ndjson"));
    assert_eq!(noteworthy.len(), 4, "{noteworthy:?}");
}

/// Two aggregators in one consumer group read the events of two agents once, with all extracted fields.
#[test]
#[ignore = "needs kafka"]
fn kafka_agent_and_kafka_aggregator_are_a_chain() {
    let (agents, aggregators) = ([test_dir(), test_dir()], [test_dir(), test_dir()]);
    let broker = crate::harness::services::address("MCPP_TEST_KAFKA");
    let (topic, group) = (unique("mcpp-chain"), unique("group"));
    let mut expected = Vec::new();
    for agent in &agents {
        let logs = containers(agent.path(), LINES);
        run("kafka-agent", agent.path(), &[("LOGS", &logs), ("KAFKA", &broker), ("TOPIC", &topic)])
            .assert_code(0);
        let out = agent.path().to_str().unwrap().to_owned();
        // The same without Kafka.
        let text = std::fs::read_to_string(file("kafka-agent")).unwrap();
        let sinks = text.find("sinks:").unwrap();
        let direct =
            format!("{}sinks: {{ all: {{ file: {{ path: '{out}/direct.ndjson' }} }} }}", &text[..sinks]);
        let direct = write_file(agent.path(), "direct.yaml", direct);
        mcpp(["run", &direct, "--once"]).env("LOGS", &logs).output().assert_code(0);
        expected.extend(export::read(&agent.path().join("direct.ndjson")));
    }
    for aggregator in &aggregators {
        let out = aggregator.path().to_str().unwrap().to_owned();
        let variables = [("KAFKA", &broker[..]), ("TOPIC", &topic), ("GROUP", &group), ("OUT", &out)];
        run("kafka-aggregator", aggregator.path(), &variables).assert_code(0);
    }
    let mut found: Vec<_> = aggregators
        .iter()
        .flat_map(|aggregator| export::read(&aggregator.path().join("all.ndjson")))
        .collect();
    let id = |event: &serde_json::Value| event["id"].as_str().unwrap().to_owned();
    expected.sort_by_key(id);
    // Both simulated hosts have the same container.
    expected.dedup_by_key(|event| id(event));
    found.sort_by_key(id);
    assert_eq!(found.len(), 2 * LINES.len());
    found.dedup_by_key(|event| id(event));
    assert_eq!(found, expected, "fields, times, levels, tools and origins are as the agent had them");
    assert!(expected.iter().any(|event| event["tool"] == "read_file" && event["tool_call"] == true));
}

/// No agent sees enough failures for an alert. `tests/slow/test_fleet.py` adds kills and rebalances.
#[test]
#[ignore = "needs kafka"]
fn aggregators_count_and_alert_per_workload() {
    let (dir, pager, port) = (test_dir(), MockServer::start(|_| HttpReply::status(200)), scrape::port());
    let (broker, topic) = (crate::harness::services::address("MCPP_TEST_KAFKA"), unique("mcpp-fleet"));
    let now = mcpp::base::event::time::to_rfc3339(mcpp::base::event::unix_now());
    for node in 0..4 {
        for (namespace, line) in [
            ("prod", "ERROR Tool 'query' failed after 9ms: no index"),
            ("test", "INFO Tool 'query' completed in 9ms"),
        ] {
            let path = format!("{node}/{namespace}_github-{node}_{namespace}{node}/server/0.log");
            write_file(dir.path(), &path, format!("{now} stderr F {line}\n").repeat(3));
        }
        let logs = format!("{}/{node}/*/*/*.log", dir.path().display());
        run("kafka-agent", dir.path(), &[("LOGS", &logs), ("KAFKA", &broker), ("TOPIC", &topic)])
            .assert_code(0);
    }
    let _aggregators = ["kafka-metrics", "kafka-alerts"].map(|name| {
        let command = mcpp(["run"]).args([file(name), "--data-dir".into(), dir.path().join(name)]);
        let command = command.env("KAFKA", &broker).env("TOPIC", &topic).env("GROUP", &unique(name));
        command.env("LISTEN", &format!("127.0.0.1:{port}")).env("WEBHOOK", &pager.url()).start()
    });
    let series = ["prod", "test"].map(|name| {
        format!(r#"mcp_tool_calls_total{{deployment="github",tool="query",namespace="{name}"}} 12"#)
    });
    let metrics = wait_for("the calls", || {
        scrape::get(port, "/metrics").filter(|text| series.iter().all(|one| text.contains(one)))
    });
    assert!(!metrics.contains(&topic), "a partition is no deployment: {metrics}");
    let alerts =
        serde_json::from_slice::<serde_json::Value>(&wait_for("the page", || pager.requests().pop()).body)
            .unwrap()["alerts"]
            .take();
    assert_eq!(
        (alerts.as_array().unwrap().len(), alerts[0]["labels"]["namespace"].as_str()),
        (1, Some("prod")),
        "{alerts}"
    );
}

#[test]
fn offline_export_writes_each_event_once_with_its_tool() {
    let dir = test_dir();
    let input = write_file(dir.path(), "in.log", LINES.join("\n") + "\n");
    let out = dir.path().join("out.ndjson");
    let variables = [("INPUT", input.as_str()), ("OUTPUT", out.to_str().unwrap())];
    for _ in 0..2 {
        let done = run("offline-export", dir.path(), &variables).assert_code(0);
        assert!(done.stderr.contains("ERROR"), "the table of levels: {}", done.stderr);
        let events = export::read(&out);
        export::assert_unique_ids(&events);
        assert_eq!(events.len(), LINES.len());
        assert_eq!(events.iter().filter(|event| event["tool"] == "read_file").count(), 1);
    }
}

#[test]
fn redact_shows_no_secret() {
    let dir = test_dir();
    let line = "INFO login of ann@example.com password=hunter2hunter2 for CUST-12345\n";
    let input = write_file(dir.path(), "in.log", line);
    let done = run("redact", dir.path(), &[("INPUT", &input)]).assert_code(0);
    let shown = stdout_text(&done);
    assert!(shown.contains("login of"), "{shown}");
    for secret in ["ann@", "hunter2", "CUST-12345"] {
        assert!(!shown.contains(secret), "{shown}");
    }
}

#[test]
fn redact_shows_no_key_that_was_printed_over_several_lines() {
    let body = ["MIIEpAIBAAKCAQEA1234abcd", "q83Kx+/0Zz9vWw3yT5u7", "Qx7=="];
    let key =
        format!("-----BEGIN RSA PRIVATE KEY-----\n{}\n-----END RSA PRIVATE KEY-----\n", body.join("\n"));
    let text = format!("ready\n{key}2026-01-27 16:47:00,123 INFO app: using {key}done\n");
    let as_container: String = text
        .lines()
        .enumerate()
        .map(|(at, line)| {
            let time = format!("2026-01-27T16:47:00.{at:09}Z");
            let line = format!("{line}\n");
            serde_json::json!({ "log": line, "stream": "stderr", "time": time }).to_string() + "\n"
        })
        .collect();
    for input in [text, as_container] {
        let dir = test_dir();
        let input = write_file(dir.path(), "in.log", input);
        let done = run("redact", dir.path(), &[("INPUT", &input)]).assert_code(0);
        let shown = stdout_text(&done);
        assert_eq!(shown.lines().count(), 4, "{shown}");
        for secret in body {
            assert!(!shown.contains(secret), "{shown}");
        }
    }
}

#[test]
fn tool_windows_emits_one_event_per_minute_and_tool() {
    let dir = test_dir();
    let done = run("tool-windows", dir.path(), &[]).assert_code(0);
    let events = done.json();
    let calls = |tool: &str| {
        events
            .iter()
            .filter(|event| event["tool"] == tool)
            .map(|event| event["calls"].as_u64().unwrap())
            .sum::<u64>()
    };
    assert_eq!((calls("read_file"), calls("slow_query"), calls("broken")), (3, 3, 2), "{events:?}");
    assert!(events.iter().all(|event| event["deployment"] == "mcp-files" && event["slowest"].is_number()));
}

#[test]
#[ignore = "needs docker"]
fn tool_metrics_exposes_calls_to_scrapers() {
    let (engine, dir) = (docker(), test_dir());
    let (server, mark) = server(&engine);
    let port = scrape::port();
    let command = mcpp(["run"]).args([file("tool-metrics")]).args(["--data-dir"]).args([dir.path()]);
    let command = command.env("DOCKER_HOST", engine.host()).env("LABEL", &mark);
    let process = command.env("LISTEN", &format!("127.0.0.1:{port}")).start();
    let calls = format!(
        "mcp_tool_calls_total{{deployment=\"{}\",template=\"demo\",tool=\"read_file\"}} 1\n",
        server.name()
    );
    wait_until("the call", || scrape::get(port, "/metrics").is_some_and(|text| text.contains(&calls)));
    process.stop().assert_code(0);
}

#[test]
fn every_pipeline_file_has_a_passing_test() {
    let names = COVERED.iter().filter(|name| cfg!(feature = "kafka") || !name.starts_with("kafka"));
    let done = mcpp(["test"]).args(names.map(|name| file(name))).output().assert_no_stderr();
    assert!(done.status.success(), "{}", done.text());
}

#[test]
fn no_pipeline_file_has_a_warning() {
    for name in COVERED.iter().filter(|name| cfg!(feature = "kafka") || !name.starts_with("kafka")) {
        let text = std::fs::read_to_string(file(name)).unwrap();
        let document =
            PipelineText { name: name.to_string(), folder: file(name).parent().unwrap().into(), text };
        let report =
            Plan::build(&document, &CheckOptions { variables: &|_| None, ..CheckOptions::default() }).report;
        let findings = report.findings.iter().filter(|finding| finding.severity == Severity::Warning);
        assert_eq!(findings.map(|finding| &finding.message).collect::<Vec<_>>(), [""; 0], "{name}");
    }
}

#[test]
fn init_prints_pipelines_that_need_no_checkout() {
    let (dir, list) = (test_dir(), mcpp(["init", "--list"]).output().assert_code(0));
    assert!(list.text().contains("\nopensearch "));
    for line in list.text().lines() {
        let name = line.split(' ').next().unwrap();
        assert!(
            line.ends_with('.')
                && include_str!("../../docs/reference/pipeline.md").contains(&format!("`{name}`")),
            "{line}"
        );
        let printed = mcpp(["init", name]).output().assert_code(0);
        assert!(!printed.text().contains("pipelines/") && !printed.text().contains("fixtures/"), "{name}");
        write_file(dir.path(), "mcpp.yaml", &printed.stdout);
        mcpp(["test"]).current_dir(dir.path()).output().assert_code(0);
    }
    mcpp(["init", "opensarch"]).output().assert_code(2).assert_stderr_contains("did you mean `opensearch`");
}

#[test]
#[ignore = "needs docker, search"]
fn opensearch_pipelines_fill_their_indices() {
    let (engine, search) = (docker(), opensearch());
    let (_server, mark) = server(&engine);
    let script =
        r#"echo 'INFO:     10.0.0.7:1 - "GET /healthz HTTP/1.1" 200 OK'; echo INFO password=hunter2"#;
    let team =
        engine.shell(deployment_name("demo"), script).label("template", "demo").label("team", "Web Shop");
    let team = team.label("only", mark.trim_start_matches("only=")).start();
    team.wait();
    for (name, counts, is_archived) in [
        ("host", vec![("logs", 8)], true),
        ("opensearch", vec![("logs", 7)], false),
        ("team-indices", vec![("team-web", 2), ("shared", 6)], false),
        ("errors-and-archive", vec![("errors", 2)], true),
    ] {
        let (dir, indices) = (test_dir(), search.indices(name));
        let variables = [
            ("DOCKER_HOST", engine.host()),
            ("LABEL", mark.as_str()),
            ("OPENSEARCH", search.url()),
            ("INDEX", indices.name.as_str()),
            ("OUT", dir.path().to_str().unwrap()),
            ("LISTEN", "127.0.0.1:0"),
        ];
        run(name, dir.path(), &variables).assert_code(0);
        for (index, count) in counts {
            let documents = search.documents(&format!("{}-{index}*", indices.name));
            assert_eq!(documents.len(), count, "{name}: {documents:?}");
            assert!(!format!("{documents:?}").contains("hunter2"), "{name}");
        }
        if is_archived {
            assert_eq!(export::read(&dir.path().join("all.ndjson")).len(), 8, "{name}");
        }
    }
}

#[test]
#[ignore = "needs docker"]
fn audit_records_the_call_and_webhook_posts_the_errors() {
    let (engine, dir, web) = (docker(), test_dir(), MockServer::start(|_| HttpReply::status(200)));
    let (server, mark) = server(&engine);
    let variables =
        [("DOCKER_HOST", engine.host()), ("LABEL", mark.as_str()), ("OUT", dir.path().to_str().unwrap())];
    run("audit", dir.path(), &variables).assert_code(0);
    let trail = export::read(&dir.path().join("audit.ndjson"));
    assert_eq!(export::message(&trail[0]), "unknown called read_file (started)");
    assert!(!format!("{trail:?}").contains("/tmp/a"), "{trail:?}");

    let text = std::fs::read_to_string(file("webhook")).unwrap().replace("start: now", "start: oldest");
    let command = mcpp(["run", "-", "--once"]).stdin(text).env("DOCKER_HOST", engine.host());
    command.env("LABEL", &mark).env("WEBHOOK", &web.url()).output().assert_code(0);
    let posts: Vec<serde_json::Value> =
        web.requests().iter().map(|request| serde_json::from_slice(&request.body).unwrap()).collect();
    assert_eq!(posts.len(), 2);
    assert_eq!(posts[0]["blocks"][0]["text"]["text"], format!("{}: disk is full", server.name()));
}
