//! Tests of the `otlp` sink against mock servers built from OpenTelemetry's protobuf definitions. None uses a real
//! Collector.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use crate::harness::mock_server::{HttpReply as Web1, MockServer};
use crate::harness::otlp::{Call, GrpcResponse, GrpcServer, Record, http_records, partial, read_http};
use crate::harness::{ProcessOutput, export, mcpp, test_dir, write_file};
use opentelemetry_proto::tonic::common::v1::any_value::Value as Any;
use prost::Message as _;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use serde_json::Value;

const LINES: &str = "2026-01-27T16:47:30.001Z INFO one\n2026-01-27T16:47:30.002Z ERROR tool_error: read_file no such file\n\
                     2026-01-27T16:47:30.003Z INFO tool_duration: read_file 12.5ms\n\
                     {\"time\":\"2026-01-27T16:47:30.004000005Z\",\"level\":\"warning\",\"msg\":\"four\",\"n\":1,\
                     \"trace_id\":\"4bf92f3577b34da6a3ce929d0e0e4736\",\"span_id\":\"00f067aa0ba902b7\",\"logger\":\"app\"}\n";

/// 2026-01-27T16:47:30Z.
const START: u64 = 1_769_532_450_000_000_000;

/// Five events, two of them bad.
const FIVE: &str = "2026-01-27T16:47:30Z INFO one\n2026-01-27T16:47:31Z INFO two bad\n2026-01-27T16:47:32Z INFO three\n\
                    2026-01-27T16:47:33Z INFO four bad\n2026-01-27T16:47:34Z INFO five\n";

/// Runs a pipeline of these lines into a sink with these settings.
fn run(dir: &Path, lines: &str, settings: &str) -> ProcessOutput {
    let input = write_file(dir, "in.log", lines);
    let pipeline = format!(
        "sources: {{ in: {{ file: {{ paths: ['{input}'], deployment: demo }} }} }}\n\
         stages: [ {{ parse: auto }}, {{ extract: tools }}, {{ enrich: {{ host: true }} }} ]\nsinks:\n  out:\n    otlp: {{ {settings} }}\n    \
         delivery: {{ timeout: 700ms, retry_most: 200ms, in_flight: 1, linger: 200ms }}\n"
    );
    let pipeline = write_file(dir, "pipeline.yaml", pipeline);
    mcpp(["run", "--once", &pipeline, "--data-dir"]).args([dir.join("data")]).output()
}

fn dead_letters(dir: &Path) -> Vec<Value> {
    crate::harness::read_dead_letters(&dir.join("data"), "out")
}

fn dead_letter_messages(dir: &Path) -> Vec<String> {
    let mut dead: Vec<String> =
        dead_letters(dir).iter().map(|letter| export::message(&letter["event"]).to_owned()).collect();
    dead.sort();
    dead
}

fn text(text: &str) -> Any {
    Any::StringValue(text.to_owned())
}

fn messages(records: &[Record]) -> Vec<&str> {
    records.iter().map(Record::message).collect()
}

/// Checks every field of the records of [`LINES`].
fn check(mut records: Vec<Record>) {
    records.sort_by_key(|record| record.log.time_unix_nano);
    assert_eq!(
        messages(&records),
        ["one", "tool_error: read_file no such file", "tool_duration: read_file 12.5ms", "four"]
    );
    let mut ids = Vec::new();
    for record in &records {
        assert_eq!(record.resource["service.name"], text("demo"));
        assert_eq!(record.resource["deployment.environment.name"], text("demo-test"));
        assert!(matches!(&record.resource["host.name"], Any::StringValue(host) if !host.is_empty()));
        assert_eq!(record.resource.len(), 3, "{:?}", record.resource);
        assert!(record.log.observed_time_unix_nano > START);
        let Any::StringValue(id) = &record.attributes()["log.record.uid"] else { panic!() };
        assert_eq!(id.len(), 32);
        ids.push(id.clone());
    }
    ids.sort();
    ids.dedup();
    assert_eq!(ids.len(), 4);
    let times: Vec<u64> = records.iter().map(|record| record.log.time_unix_nano - START).collect();
    assert_eq!(times, [1_000_000, 2_000_000, 3_000_000, 4_000_005]);
    let severities: Vec<(i32, &str)> =
        records.iter().map(|record| (record.log.severity_number, &record.log.severity_text[..])).collect();
    assert_eq!(severities.iter().map(|(number, _)| *number).collect::<Vec<_>>(), [9, 17, 9, 13]);
    assert!(
        severities[1].1.eq_ignore_ascii_case("error")
            && severities[3].1.to_ascii_lowercase().starts_with("warn")
    );
    let error = records[1].attributes();
    assert_eq!((&error["gen_ai.tool.name"], &error["error.type"]), (&text("read_file"), &text("tool")));
    assert_eq!(records[2].attributes()["mcp.tool.duration"], Any::IntValue(12_500_000));
    let four = &records[3];
    assert_eq!((&four.scope[..], &four.attributes()["n"]), ("app", &Any::IntValue(1)));
    assert_eq!(four.log.trace_id, 0x4bf9_2f35_77b3_4da6_a3ce_929d_0e0e_4736_u128.to_be_bytes());
    assert_eq!(four.log.span_id, 0x00f0_67aa_0ba9_02b7_u64.to_be_bytes());
    assert_eq!(four.attributes().len(), 2, "{:?}", four.attributes());
}

const MORE: &str = "headers: { x-key: k }, auth: { bearer: geheim }, resource: { deployment.environment.name: '{deployment}-test' }";

#[test]
fn every_field_arrives_over_http() {
    for (protocol, kind) in [("http/protobuf", "application/x-protobuf"), ("http/json", "application/json")] {
        for compression in ["gzip", "none", "zstd"] {
            let (web, dir) = (MockServer::start(|_| Web1::status(200)), test_dir());
            let settings =
                format!("url: '{}', protocol: {protocol}, compression: {compression}, {MORE}", web.url());
            run(dir.path(), LINES, &settings).assert_code(0);
            for received in web.requests() {
                assert_eq!(
                    (received.header("content-type"), received.header("x-key")),
                    (Some(kind), Some("k"))
                );
                assert_eq!(received.header("authorization"), Some("Bearer geheim"));
                assert_eq!(
                    received.header("content-encoding"),
                    Some(compression).filter(|name| *name != "none")
                );
            }
            check(web.requests().iter().flat_map(http_records).collect());
        }
    }
}

/// TLS server configuration with the test certificate.
fn server_tls_config() -> rustls::ServerConfig {
    let pem = |name: &str| Path::new(env!("CARGO_MANIFEST_DIR")).join("fixtures/tls").join(name);
    let provider = Arc::new(mcpp::base::config::http_defaults::crypto_provider());
    let builder =
        rustls::ServerConfig::builder_with_provider(provider).with_safe_default_protocol_versions().unwrap();
    let chain =
        CertificateDer::pem_file_iter(pem("server.pem")).unwrap().map(|found| found.unwrap()).collect();
    let key = PrivateKeyDer::from_pem_file(pem("server-key.pem")).unwrap();
    builder.with_no_client_auth().with_single_cert(chain, key).unwrap()
}

#[test]
fn every_field_arrives_over_grpc() {
    let ca = Path::new(env!("CARGO_MANIFEST_DIR")).join("fixtures/tls/ca.pem").display().to_string();
    for tls in [None, Some(server_tls_config())] {
        for compression in ["gzip", "none"] {
            let (grpc, dir) = (GrpcServer::start(tls.clone(), |_, _| GrpcResponse::ok()), test_dir());
            let url = grpc.url().replace("127.0.0.1", "localhost");
            let settings = format!(
                "url: '{url}', protocol: grpc, compression: {compression}, tls: {{ ca: '{ca}' }}, {MORE}"
            );
            run(dir.path(), LINES, &settings).assert_code(0);
            for call in grpc.calls() {
                assert_eq!(call.headers["x-key"], "k");
                assert_eq!(call.headers["authorization"], "Bearer geheim");
            }
            check(grpc.calls().into_iter().flat_map(|call| call.records).collect());
        }
    }
}

/// The outcome of a run against a gRPC server.
struct GrpcOutcome {
    calls: Vec<Call>,
    dead: Vec<String>,
    stderr: String,
}

/// Sends five events to a gRPC server.
fn send_five(respond: impl Fn(usize, &Call) -> GrpcResponse + Send + Sync + 'static) -> GrpcOutcome {
    let (grpc, dir) = (GrpcServer::start(None, respond), test_dir());
    let done = run(dir.path(), FIVE, &format!("url: '{}', protocol: grpc", grpc.url()));
    let dead = dead_letter_messages(dir.path());
    let done = done.assert_code(i32::from(!dead.is_empty()));
    GrpcOutcome { calls: grpc.calls(), dead, stderr: done.stderr }
}

/// Fails the first request and asserts that all events are resent, with none lost or rejected.
fn assert_all_retried(name: &str, first: GrpcResponse) -> GrpcOutcome {
    let came = send_five(move |number, _| if number == 1 { first.clone() } else { GrpcResponse::ok() });
    assert_eq!(came.dead, Vec::<String>::new(), "{name}");
    let mut sent: BTreeMap<&str, usize> = BTreeMap::new();
    for message in came.calls.iter().flat_map(|call| messages(&call.records)) {
        *sent.entry(message).or_default() += 1;
    }
    let first = messages(&came.calls[0].records);
    assert_eq!(sent.len(), 5, "{name}: {sent:?}");
    for (message, times) in sent {
        assert_eq!(times, 1 + usize::from(first.contains(&message)), "{name}: {message}");
    }
    assert!(came.stderr.contains("out fails") && came.stderr.contains("0 lost"), "{name}: {}", came.stderr);
    came
}

#[test]
fn grpc_errors_lose_nothing() {
    for (name, say, reported) in [
        ("unavailable", GrpcResponse::Status(14, "down", vec![]), "UNAVAILABLE: down"),
        ("no status", GrpcResponse::NoTrailers, "without a status"),
        ("gateway", GrpcResponse::Http(503), "503"),
        ("no way in", GrpcResponse::Status(16, "who are you", vec![]), "UNAUTHENTICATED: who are you"),
        ("not there", GrpcResponse::Status(12, "", vec![]), "UNIMPLEMENTED"),
        ("silence", GrpcResponse::Hang, "no response within"),
    ] {
        let came = assert_all_retried(name, say);
        assert!(came.stderr.contains(reported), "{name}: {}", came.stderr);
    }
}

#[test]
fn partial_success_is_reported_and_never_retried() {
    let refuses = |count: usize| partial(i64::from(count > 1) * 2, "attribute too long");
    let check = |dir: &Path, done: ProcessOutput, requests: usize, events: usize| {
        assert_eq!((requests > 0, events), (true, 5), "nothing was sent twice");
        let letters = dead_letters(dir);
        assert!(letters.len() > 1 && letters.len() <= 5, "{letters:?}");
        let reason = letters[0]["reason"].as_str().unwrap();
        assert!(
            reason.starts_with("2 of ") && reason.ends_with("did not identify them: attribute too long"),
            "{reason}"
        );
        assert!(done.stderr.contains("dead letters"), "{}", done.stderr);
    };
    let dir = test_dir();
    let web = MockServer::start(move |received| {
        let answer = refuses(http_records(received).len()).encode_to_vec();
        Web1::Full(200, vec![("Content-Type", "application/x-protobuf".to_owned())], answer)
    });
    let done = run(dir.path(), FIVE, &format!("url: '{}'", web.url())).assert_code(1);
    let received = web.requests();
    check(
        dir.path(),
        done,
        received.len(),
        received.iter().map(|received| http_records(received).len()).sum(),
    );
    let dir = test_dir();
    let grpc = GrpcServer::start(None, move |_, call| GrpcResponse::Message(refuses(call.records.len())));
    let done = run(dir.path(), FIVE, &format!("url: '{}', protocol: grpc", grpc.url())).assert_code(1);
    let calls = grpc.calls();
    check(dir.path(), done, calls.len(), calls.iter().map(|call| call.records.len()).sum());
}

#[test]
fn dead_letter_of_http_is_replayed_over_grpc() {
    let (refuses, dir) = (MockServer::start(|_| Web1::Full(413, vec![], b"no".to_vec())), test_dir());
    run(dir.path(), LINES, &format!("url: '{}', {MORE}", refuses.url())).assert_code(1);
    assert_eq!(dead_letters(dir.path()).len(), 4);
    let takes = GrpcServer::start(None, |_, _| GrpcResponse::ok());
    let pipeline = std::fs::read_to_string(dir.path().join("pipeline.yaml")).unwrap();
    let pipeline =
        pipeline.replace(&format!("'{}'", refuses.url()), &format!("'{}', protocol: grpc", takes.url()));
    let pipeline = write_file(dir.path(), "pipeline.yaml", pipeline);
    let replay =
        mcpp(["dlq", "replay", "out", "--pipeline", &pipeline, "--data-dir"]).args([dir.path().join("data")]);
    replay.output().assert_code(0);
    check(takes.calls().into_iter().flat_map(|call| call.records).collect());
}

#[test]
fn check_connect_verifies_that_records_are_accepted() {
    let dir = test_dir();
    let try_out = |url: &str, protocol: &str, code: i32, part: &str| {
        let text = format!(
            "sources: {{ in: {{ stdin: {{}} }} }}\nsinks: {{ out: {{ otlp: {{ url: '{url}', protocol: {protocol} }} }} }}\n"
        );
        let file = write_file(dir.path(), "pipeline.yaml", text);
        let done = mcpp(["check", "--connect", &file]).output().assert_code(code);
        assert!(done.text().contains(part), "{url} {protocol}: {}", done.text());
    };
    for (status, code, part) in
        [(200, 0, "accepts log records"), (401, 1, "401"), (404, 1, "404"), (500, 1, "500")]
    {
        let web = MockServer::start(move |received| {
            assert!(http_records(received).is_empty());
            Web1::status(status)
        });
        try_out(&web.url(), "http/protobuf", code, part);
        try_out(&web.url(), "http/json", code, part);
    }
    for (say, code, part) in [
        (GrpcResponse::ok(), 0, "accepts log records"),
        (GrpcResponse::Status(16, "who are you", vec![]), 1, "UNAUTHENTICATED"),
        (GrpcResponse::Http(404), 1, "404"),
    ] {
        let grpc = GrpcServer::start(None, move |_, _| say.clone());
        try_out(&grpc.url(), "grpc", code, part);
    }
    // A server that speaks HTTP/1.1 only.
    let web = MockServer::start(|_| Web1::status(200));
    try_out(&web.url(), "grpc", 1, "");
}

#[test]
fn an_address_may_have_a_path() {
    for (path, receiver) in [
        ("/otlp", "/otlp/v1/logs"),
        ("/otlp/", "/otlp/v1/logs"),
        ("/otlp/v1/logs", "/otlp/v1/logs"),
        // A custom path, used unchanged.
        ("/api/ingest", "/api/ingest"),
    ] {
        for unknown in [404, 405, 403, 200] {
            let web = MockServer::start(move |received| match received.path == receiver {
                true => Web1::status(200),
                // A web application returns its HTML page for any path.
                false => {
                    Web1::Full(unknown, vec![("Content-Type", "text/html".to_owned())], b"<html>".to_vec())
                }
            });
            let dir = test_dir();
            let done = run(dir.path(), LINES, &format!("url: '{}{path}'", web.url())).assert_code(0);
            assert!(!done.stderr.contains("fails"), "{path}: {}", done.stderr);
            let found: Vec<Record> = web
                .requests()
                .iter()
                .filter(|received| received.path == receiver)
                .flat_map(read_http)
                .collect();
            assert_eq!((found.len(), dead_letters(dir.path()).len()), (4, 0), "{path} {unknown}");
        }
    }
    // If neither URL exists, the error names both.
    let (web, dir) = (MockServer::start(|_| Web1::status(404)), test_dir());
    let text = format!(
        "sources: {{ in: {{ stdin: {{}} }} }}\nsinks: {{ out: {{ otlp: {{ url: '{}/a' }} }} }}\n",
        web.url()
    );
    let file = write_file(dir.path(), "pipeline.yaml", text);
    let done = mcpp(["check", "--connect", &file]).output().assert_code(1);
    let (first, other) =
        (format!("{}/a/v1/logs answered 404", web.url()), format!("{}/a does not accept", web.url()));
    assert!(done.text().contains(&first) && done.text().contains(&other), "{}", done.text());
}

#[test]
fn errors_not_caused_by_a_record_drop_nothing() {
    // Like Loki: a protobuf status without the protobuf content type.
    let disallowed = "stream '{service_name=\"demo\"}' includes structured metadata, but this feature is disallowed. Please see \
        `limits_config.allow_structured_metadata` or contact your Loki administrator to enable it.";
    let length = [0x80 | (disallowed.len() & 0x7f) as u8, (disallowed.len() >> 7) as u8];
    let status = [&[0x12][..], &length, disallowed.as_bytes()].concat();
    for (answer, part) in [
        (
            Web1::Full(400, vec![("Content-Type", "application/octet-stream".to_owned())], status),
            "use the sink `loki`",
        ),
        (Web1::status(415), "set `compression: none`, or change the setting `protocol`"),
    ] {
        let tries = std::sync::atomic::AtomicUsize::new(0);
        let web = MockServer::start(move |_| match tries.fetch_add(1, std::sync::atomic::Ordering::SeqCst) {
            0 => answer.clone(),
            _ => Web1::status(200),
        });
        let dir = test_dir();
        run(dir.path(), LINES, &format!("url: '{}'", web.url())).assert_code(0).assert_stderr_contains(part);
        assert_eq!(dead_letters(dir.path()).len(), 0);
    }
}

/// Four tool calls and one unrelated line.
const CALLS: &str = "{\"time\":\"2026-01-27T16:47:31Z\",\"level\":\"info\",\"msg\":\"nothing\"}\n\
    {\"time\":\"2026-01-27T16:47:31Z\",\"level\":\"info\",\"msg\":\"tool finished\",\"tool\":\"read_file\",\"duration_ms\":250}\n\
    {\"time\":\"2026-01-27T16:47:32Z\",\"level\":\"error\",\"msg\":\"disk is full\",\"tool\":\"write_file\",\"duration_ms\":2.5}\n\
    {\"time\":\"2026-01-27T16:47:33Z\",\"level\":\"info\",\"msg\":\"tool finished\",\"tool\":\"search\",\"duration_ms\":5,\"session_id\":\"s1\"}\n\
    {\"time\":\"2026-01-27T16:47:34Z\",\"level\":\"info\",\"msg\":\"tool finished\",\"tool\":\"search\",\"duration_ms\":7,\"session_id\":\"s1\"}\n";

/// The spans received as JSON over HTTP, sorted by end time.
fn spans(dir: &Path, web: &MockServer) -> Vec<Value> {
    let settings = format!("url: '{}', signal: traces, protocol: http/json, {MORE}", web.url());
    run(dir, CALLS, &settings).assert_code(0);
    let mut all = Vec::new();
    for received in web.requests() {
        assert_eq!((received.method.as_str(), received.path.as_str()), ("POST", "/v1/traces"));
        let request: Value = serde_json::from_slice(&received.body).unwrap();
        for resource in request["resourceSpans"].as_array().unwrap() {
            let service = &resource["resource"]["attributes"].as_array().unwrap()[1];
            assert_eq!(
                (&service["key"], &service["value"]["stringValue"]),
                (&"service.name".into(), &"demo".into())
            );
            for scope in resource["scopeSpans"].as_array().unwrap() {
                assert_eq!(scope["scope"]["name"], "mcpp");
                all.extend(scope["spans"].as_array().unwrap().clone());
            }
        }
    }
    all.sort_by_key(|span| span["endTimeUnixNano"].as_str().unwrap().to_owned());
    all
}

#[test]
fn tool_call_becomes_a_span_with_stable_ids() {
    let dir = test_dir();
    let read = |_| {
        let found = spans(dir.path(), &MockServer::start(|_| Web1::status(200)));
        std::fs::remove_dir_all(dir.path().join("data")).unwrap();
        found
    };
    let all: Vec<Vec<Value>> = (0..2).map(read).collect();
    let shown = |span: &Value| {
        let time = |key: &str| span[key].as_str().unwrap().parse::<u64>().unwrap();
        let (start, end) = (time("startTimeUnixNano"), time("endTimeUnixNano"));
        let name = span["name"].as_str().unwrap();
        format!(
            "{name} {} {} {}",
            end - START,
            end - start,
            span["status"]["message"].as_str().unwrap_or("ok")
        )
    };
    assert_eq!(
        all[0].iter().map(shown).collect::<Vec<_>>(),
        [
            "tools/call read_file 1000000000 250000000 ok",
            "tools/call write_file 2000000000 2500000 disk is full",
            "tools/call search 3000000000 5000000 ok",
            "tools/call search 4000000000 7000000 ok",
        ]
    );
    let ids = |key: &str| all[0].iter().map(|span| span[key].as_str().unwrap()).collect::<Vec<_>>();
    let (traces, own) = (ids("traceId"), ids("spanId"));
    assert!(traces.iter().all(|id| id.len() == 32) && own.iter().all(|id| id.len() == 16));
    assert!(traces[2] == traces[3] && traces[0] != traces[1] && traces[1] != traces[2] && own[2] != own[3]);
    assert_eq!(all[0], all[1], "read again it is the same");
}

#[test]
fn rejected_spans_are_dead_letters_and_other_events_are_not() {
    let (web, dir) = (MockServer::start(|_| Web1::status(413)), test_dir());
    run(dir.path(), CALLS, &format!("url: '{}', signal: traces", web.url())).assert_code(1);
    let mut dead = dead_letters(dir.path());
    dead.sort_by_key(|letter| letter["event"]["timestamp"].as_str().unwrap().to_owned());
    assert_eq!(dead.len(), 4);
    let event = &dead[1]["event"];
    assert_eq!((&event["tool"], &event["tool_error"]), (&"write_file".into(), &"tool_error".into()));
    assert_eq!((&event["deployment"], &event["tool_duration_ms"]), (&"demo".into(), &2.5.into()));
    let pipeline = std::fs::read_to_string(dir.path().join("pipeline.yaml")).unwrap();
    let file = write_file(dir.path(), "none.yaml", pipeline.replace("{ extract: tools }, ", ""));
    mcpp(["check", &file])
        .output()
        .assert_code(78)
        .assert_stderr_contains("no event here has tool call fields");
}

#[test]
fn a_relayed_call_hangs_below_the_clients_span() {
    let parent = "00-7c1d09aa54e2436b8f30d1c25e6b9a47-51b2e0c7d4a38f96-01";
    let parameters = serde_json::json!({ "name": "ship", "_meta": { "traceparent": parent } });
    let call = serde_json::json!({ "jsonrpc": "2.0", "id": 1, "method": "tools/call", "params": parameters });
    let server = r#"read -r call; echo '{"jsonrpc":"2.0","id":1,"result":{"content":[]}}'"#;
    let log =
        mcpp(["wrap", "--", "sh", "-c", server]).stdin(format!("{call}\n")).output().assert_code(0).stderr;

    let web = MockServer::start(|_| Web1::status(200));
    run(test_dir().path(), &log, &format!("url: '{}', signal: traces, protocol: http/json", web.url()))
        .assert_code(0);
    let request: Value = serde_json::from_slice(&web.requests()[0].body).unwrap();
    let span = &request["resourceSpans"][0]["scopeSpans"][0]["spans"][0];
    assert_eq!([&span["traceId"], &span["parentSpanId"]], [&parent[3..35], &parent[36..52]]);
}
