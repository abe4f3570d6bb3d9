//! The `otlp` source: real exporters' requests count each call once, and every response follows the specification.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::Path;

use http_body_util::{BodyExt as _, Full};
use hyper::HeaderMap;
use hyper::body::Bytes;
use hyper_util::rt::{TokioExecutor, TokioIo};
use opentelemetry_proto::tonic::collector::trace::v1::ExportTraceServiceRequest;
use prost::Message as _;
use serde_json::{Value, json};

use crate::harness::mock_server::{HttpReply, MockServer};
use crate::harness::source_run::SourceRun;
use crate::harness::{Process, TestDir, export, mcpp, scrape, test_dir, wait_until, write_file};

const PROTOBUF: (&str, &str) = ("content-type", "application/x-protobuf");
const JSON: (&str, &str) = ("content-type", "application/json");
const GRPC: (&str, &str) = ("content-type", "application/grpc");
const GZIP: (&str, &str) = ("content-encoding", "gzip");
const GRPC_TRACES: &str = "/opentelemetry.proto.collector.trace.v1.TraceService/Export";

/// The calls of a FastMCP recording, sorted.
const FASTMCP_CALLS: [&str; 9] = [
    "add",
    "add",
    "add",
    "add invalid_params",
    "crash tool",
    "nope unknown_tool",
    "ship tool",
    "slow",
    "stock_count",
];

fn repository(path: &str) -> String {
    format!("{}/{path}", env!("CARGO_MANIFEST_DIR"))
}

/// A recorded body, decompressed.
fn recorded(name: &str) -> Vec<u8> {
    let (bytes, mut plain) =
        (std::fs::read(repository(&format!("fixtures/otlp/{name}"))).unwrap(), Vec::new());
    if !name.ends_with(".gz") {
        return bytes;
    }
    flate2::read::GzDecoder::new(&bytes[..]).read_to_end(&mut plain).unwrap();
    plain
}

fn gzip(bytes: &[u8]) -> Vec<u8> {
    let mut encoder = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
    encoder.write_all(bytes).unwrap();
    encoder.finish().unwrap()
}

fn grpc_frame(flag: u8, message: &[u8]) -> Vec<u8> {
    [&[flag][..], &(message.len() as u32).to_be_bytes(), message].concat()
}

#[derive(Debug)]
struct Reply {
    status: u16,
    headers: HeaderMap,
    body: Bytes,
    trailers: HeaderMap,
}

/// Posts a body: gRPC over HTTP/2, anything else over HTTP/1.1.
fn post(port: u16, path: &str, headers: &[(&str, &str)], body: &[u8]) -> Reply {
    let mut request = hyper::Request::post(format!("http://127.0.0.1:{port}{path}"));
    for (name, value) in headers {
        request = request.header(*name, *value);
    }
    let request = request.body(Full::new(Bytes::copy_from_slice(body))).unwrap();
    tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap().block_on(async {
        let stream = TokioIo::new(tokio::net::TcpStream::connect(("127.0.0.1", port)).await.unwrap());
        let response = if headers.contains(&GRPC) {
            let (mut sender, connection) =
                hyper::client::conn::http2::handshake(TokioExecutor::new(), stream).await.unwrap();
            tokio::spawn(connection);
            sender.send_request(request).await
        } else {
            let (mut sender, connection) = hyper::client::conn::http1::handshake(stream).await.unwrap();
            tokio::spawn(connection);
            sender.send_request(request).await
        };
        let (head, body) = response.unwrap().into_parts();
        let body = body.collect().await.unwrap();
        let trailers = body.trailers().cloned().unwrap_or_default();
        Reply { status: head.status.as_u16(), headers: head.headers, body: body.to_bytes(), trailers }
    })
}

/// `mcpp run` with this source, `extract` and a file sink.
struct Receiver {
    dir: TestDir,
    port: u16,
    process: Process,
}

impl Receiver {
    fn start(settings: &str) -> Receiver {
        let (dir, port) = (test_dir(), scrape::port());
        let text = format!(
            "sources: {{ in: {{ otlp: {{ listen: \"127.0.0.1:{port}\", {settings} }} }} }}\n\
             stages: [ {{ extract: tools }} ]\n\
             sinks: {{ out: {{ file: {{ path: out.ndjson, id: true }} }} }}\n"
        );
        write_file(dir.path(), "p.yaml", text);
        let process = mcpp(["run", "p.yaml", "--data-dir", "data"]).current_dir(dir.path()).start();
        wait_until("the server listens", || TcpStream::connect(("127.0.0.1", port)).is_ok());
        Receiver { dir, port, process }
    }

    /// Posts a request that must succeed.
    fn accept(&self, path: &str, headers: &[(&str, &str)], body: &[u8]) {
        let reply = post(self.port, path, headers, body);
        assert_eq!(
            (reply.status, reply.headers["content-type"].to_str().unwrap()),
            (200, headers[0].1),
            "{reply:?}"
        );
        match headers[0] {
            GRPC => assert!(reply.body[..] == [0; 5] && reply.trailers["grpc-status"] == "0", "{reply:?}"),
            JSON => assert_eq!(reply.body, "{}"),
            _ => assert_eq!(reply.body, ""),
        }
    }

    /// The events that were stored when the last response arrived.
    fn kill(self) -> Vec<Value> {
        self.process.kill();
        stored(self.dir.path())
    }
}

fn stored(dir: &Path) -> Vec<Value> {
    export::read(&dir.join("out.ndjson"))
}

/// Each call of a deployment as `TOOL` or `TOOL ERROR`, sorted. Failures and durations must be on the call's event.
fn calls(events: &[Value], deployment: &str) -> Vec<String> {
    let counts = |event: &&Value| {
        ["tool_call", "tool_error", "tool_duration_ms"].iter().any(|key| !event[key].is_null())
    };
    let describe = |event: &Value| {
        assert!(event["tool_call"] == true && event["tool_duration_ms"].is_number(), "{event}");
        ["tool", "tool_error"].iter().filter_map(|key| event[key].as_str()).collect::<Vec<_>>().join(" ")
    };
    let mut calls: Vec<String> = events
        .iter()
        .filter(|event| event["deployment"] == deployment)
        .filter(counts)
        .map(describe)
        .collect();
    calls.sort();
    calls
}

#[test]
fn acknowledged_calls_of_every_transport_survive_a_kill() {
    let receiver = Receiver::start("");
    receiver.accept("/v1/traces", &[PROTOBUF, GZIP], &gzip(&recorded("fastmcp3-traces.pb.gz")));
    let compressed = grpc_frame(1, &gzip(&recorded("fastmcp4-traces.pb.gz")));
    receiver.accept(GRPC_TRACES, &[GRPC, ("grpc-encoding", "gzip")], &compressed);
    receiver.accept("/v1/traces", &[JSON], &recorded("typescript-sdk2-traces.json"));
    receiver.accept("/v1/logs", &[PROTOBUF], &recorded("python-sdk2-logs.pb"));
    receiver.accept(GRPC_TRACES, &[GRPC], &grpc_frame(0, &recorded("python-sdk2-traces.pb")));
    let metrics = post(
        receiver.port,
        "/opentelemetry.proto.collector.metrics.v1.MetricsService/Export",
        &[GRPC],
        &[0; 5],
    );
    assert_eq!(metrics.headers["grpc-status"], "12");
    receiver.accept("/v1/traces", &[PROTOBUF], b"");
    let events = receiver.kill();
    export::assert_unique_ids(&events);
    assert_eq!(calls(&events, "fastmcp3"), FASTMCP_CALLS);
    assert_eq!(calls(&events, "fastmcp4"), FASTMCP_CALLS);
    let mut expected =
        ["add", "add", "add", "add tool", "crash tool", "nope unknown_tool", "ship tool", "slow"];
    assert_eq!(calls(&events, "typescript-sdk2"), expected);
    expected[5] = "nope tool";
    assert_eq!(calls(&events, "python-sdk2-logs"), expected);
    let warning = events.iter().find(|event| event["message"] == "the warehouse is empty").unwrap();
    assert_eq!([&warning["level"], &warning["logger"]], ["WARN", "shop"]);
    let span =
        events.iter().find(|event| event["span_id"] == warning["span_id"] && event["tool_call"] == true);
    assert_eq!(span.unwrap()["tool"], "ship");
}

#[test]
fn split_and_repeated_requests_count_once_and_keep_their_ids() {
    let receiver = Receiver::start("");
    let whole = ExportTraceServiceRequest::decode(&recorded("fastmcp3-traces.pb.gz")[..]).unwrap();
    let spans = &whole.resource_spans[0].scope_spans[0].spans;
    for span in spans {
        let mut single = whole.clone();
        single.resource_spans[0].scope_spans[0].spans = vec![span.clone()];
        receiver.accept("/v1/traces", &[PROTOBUF], &single.encode_to_vec());
    }
    receiver.accept("/v1/traces", &[JSON], &serde_json::to_vec(&whole).unwrap());
    let record = json!({ "timeUnixNano": 1, "body": { "stringValue": "Tool 'a' completed in 5ms" } });
    let logs = json!({ "resourceLogs": [{ "scopeLogs": [{ "logRecords": [record, record] }] }] }).to_string();
    receiver.accept("/v1/logs", &[JSON], logs.as_bytes());
    receiver.accept("/v1/logs", &[JSON], logs.as_bytes());
    let events = receiver.kill();
    assert_eq!(calls(&events, "fastmcp3"), FASTMCP_CALLS);
    assert_eq!(calls(&events, "unknown_service"), ["a", "a"]);
    let ids: std::collections::BTreeSet<&str> = events.iter().map(export::id).collect();
    assert_eq!((ids.len(), events.len()), (spans.len() + 2, 2 * spans.len() + 4));
}

#[test]
fn span_that_waits_for_its_parent_counts_at_shutdown() {
    let receiver = Receiver::start("");
    let span = json!({
        "name": "tools/call a", "spanId": "00000000000000a2", "parentSpanId": "00000000000000a1",
        "startTimeUnixNano": 1, "endTimeUnixNano": 2,
    });
    let request = json!({ "resourceSpans": [{ "scopeSpans": [{ "spans": [span] }] }] });
    receiver.accept("/v1/traces", &[JSON], request.to_string().as_bytes());
    receiver.process.stop().assert_code(0);
    assert_eq!(calls(&stored(receiver.dir.path()), "unknown_service"), ["a"]);
}

#[test]
fn bad_requests_get_a_status_in_their_own_encoding_and_store_nothing() {
    let receiver = Receiver::start("token: s3cret, max_body: 64KiB");
    let token = ("authorization", "Bearer s3cret");
    let (good, bomb) = (recorded("python-sdk2-traces.pb"), gzip(&vec![0; 8 << 20]));
    let cut = [&good[..], &good[..100]].concat();
    for (path, headers, body, status) in [
        ("/v1/traces", &[PROTOBUF][..], &good[..], 401),
        ("/v1/traces", &[PROTOBUF, token], &cut, 400),
        ("/v1/traces", &[PROTOBUF, token, GZIP], &good, 400),
        ("/v1/traces", &[PROTOBUF, token, GZIP], &bomb, 413),
        ("/v1/traces", &[PROTOBUF, token, ("content-encoding", "br")], &good, 415),
        ("/v1/traces", &[JSON, token], b"{\"resourceSpans\":[", 400),
        ("/v1/metrics", &[JSON, token], b"{}", 404),
        ("/v2/traces", &[JSON, token], b"{}", 404),
    ] {
        let reply = post(receiver.port, path, headers, body);
        assert_eq!((reply.status, reply.headers["content-type"].to_str().unwrap()), (status, headers[0].1));
        match headers[0] {
            JSON => assert!(serde_json::from_slice::<Value>(&reply.body).unwrap()["message"].is_string()),
            // The keys of the code and the message.
            _ => assert_eq!([reply.body[0], reply.body[2]], [0x08, 0x12]),
        }
    }
    assert_eq!(post(receiver.port, "/v1/logs", &[("content-type", "text/plain"), token], b"a").status, 415);
    for (path, headers, body, code) in [
        (GRPC_TRACES, &[GRPC][..], grpc_frame(0, &good), "16"),
        (GRPC_TRACES, &[GRPC, token], grpc_frame(0, &cut), "3"),
        (GRPC_TRACES, &[GRPC, token], grpc_frame(0, &good)[..50].to_vec(), "3"),
        (GRPC_TRACES, &[GRPC, token], grpc_frame(1, &gzip(&good)), "3"),
        (GRPC_TRACES, &[GRPC, token], grpc_frame(0, &[0; 100_000]), "8"),
        (GRPC_TRACES, &[GRPC, token, ("grpc-encoding", "gzip")], grpc_frame(1, &bomb), "8"),
        (GRPC_TRACES, &[GRPC, token, ("grpc-encoding", "snappy")], grpc_frame(1, &good), "12"),
        ("/v1/traces", &[GRPC, token], grpc_frame(0, &good), "12"),
    ] {
        let reply = post(receiver.port, path, headers, &body);
        assert!(reply.status == 200 && reply.headers["grpc-status"] == code, "{code}: {reply:?}");
        assert!(reply.body.is_empty() && !reply.headers["grpc-message"].is_empty());
    }
    receiver.accept("/v1/logs", &[PROTOBUF, token], &recorded("python-sdk2-logs.pb"));
    assert_eq!(receiver.kill().len(), 5);
}

#[test]
fn client_that_is_still_sending_reads_the_refusal() {
    let receiver = Receiver::start("max_body: 1KiB");
    let (mut stream, body) = (TcpStream::connect(("127.0.0.1", receiver.port)).unwrap(), vec![0; 32 << 20]);
    let head = format!(
        "POST /v1/logs HTTP/1.1\r\nContent-Type: {}\r\nContent-Length: {}\r\n\r\n",
        JSON.1,
        body.len()
    );
    stream.write_all(&[head.as_bytes(), &body].concat()).unwrap();
    let mut response = String::new();
    stream.read_to_string(&mut response).unwrap();
    assert!(response.starts_with("HTTP/1.1 413 "), "{response}");
}

#[test]
fn overload_is_retryable() {
    let receiver = Receiver::start("max_requests: 1, read_timeout: 5m");
    let mut stalled = TcpStream::connect(("127.0.0.1", receiver.port)).unwrap();
    let head = "POST /v1/logs HTTP/1.1\r\nContent-Type: application/json\r\nContent-Length: 2\r\nExpect: 100-continue";
    stalled.write_all(format!("{head}\r\n\r\n").as_bytes()).unwrap();
    // The interim response shows that the server has admitted the request.
    stalled.read_exact(&mut [0; 12]).unwrap();
    let reply = post(receiver.port, "/v1/logs", &[PROTOBUF], b"");
    assert!(reply.status == 503 && reply.headers["retry-after"] == "1", "{reply:?}");
    let reply = post(receiver.port, GRPC_TRACES, &[GRPC], &[0; 5]);
    assert!(reply.headers["grpc-status"] == "14" && reply.headers.contains_key("grpc-status-details-bin"));
}

#[test]
fn events_and_calls_of_the_sink_arrive_unchanged() {
    let log = "2026-01-05 10:00:00,000 INFO Tool 'search' completed in 250ms\n\
               2026-01-05 10:00:01,000 ERROR Tool 'search' failed after 500ms: timed out\n\
               2026-01-05 10:00:02,000 WARNING disk is \"full\"\n";
    let [certificate, key, ca] =
        ["server", "server-key", "ca"].map(|name| repository(&format!("fixtures/tls/{name}.pem")));
    let (server_tls, client_tls) =
        (format!("tls: {{ certificate: {certificate}, key: {key} }}"), format!("tls: {{ ca: {ca} }}"));
    for (protocol, is_encrypted) in
        [("http/protobuf", false), ("http/json", false), ("grpc", false), ("grpc", true)]
    {
        for signal in ["logs", "traces"] {
            let (scheme, server, client) =
                if is_encrypted { ("https", &*server_tls, &*client_tls) } else { ("http", "", "") };
            let (receiver, dir) = (Receiver::start(server), test_dir());
            write_file(dir.path(), "app.log", log);
            let text = format!(
                "sources: {{ in: {{ file: {{ paths: [app.log], deployment: shop }} }} }}\n\
                 stages: [ {{ parse: auto }}, {{ extract: tools }} ]\n\
                 sinks:\n  out: {{ file: {{ path: out.ndjson, id: true }} }}\n  \
                 next: {{ otlp: {{ url: \"{scheme}://127.0.0.1:{}\", protocol: {protocol}, signal: {signal}, {client} }} }}\n",
                receiver.port
            );
            write_file(dir.path(), "p.yaml", text);
            mcpp(["run", "p.yaml", "--once", "--data-dir", "data"])
                .current_dir(dir.path())
                .output()
                .assert_code(0);
            let mut received = receiver.kill();
            // The sink may have several requests in flight.
            received.sort_by_key(|event| event["timestamp"].to_string());
            assert_eq!(calls(&received, "shop"), ["search", "search timeout"], "{protocol} {signal}");
            if signal == "logs" {
                assert_eq!(received, stored(dir.path()), "{protocol}");
            }
        }
    }
}

#[test]
fn shipped_pipeline_exposes_the_calls() {
    let (dir, port, metrics) = (test_dir(), scrape::port(), scrape::port());
    let process = mcpp(["run", &repository("pipelines/otlp-metrics.yaml"), "--data-dir", "data"])
        .current_dir(dir.path())
        .env("OTLP_LISTEN", &format!("127.0.0.1:{port}"))
        .env("LISTEN", &format!("127.0.0.1:{metrics}"))
        .start();
    wait_until("the server listens", || TcpStream::connect(("127.0.0.1", port)).is_ok());
    assert_eq!(post(port, "/v1/traces", &[PROTOBUF], &recorded("fastmcp4-traces.pb.gz")).status, 200);
    let is_total = |line: &str| {
        line.starts_with("mcp_tool_calls_total{deployment=\"fastmcp4\"") && line.ends_with("tool=\"add\"} 4")
    };
    wait_until("the calls", || {
        scrape::get(metrics, "/metrics").is_some_and(|text| text.lines().any(is_total))
    });
    process.stop().assert_code(0);
}

#[test]
fn parse_for_another_source_leaves_the_events_unchanged() {
    let (dir, port) = (test_dir(), scrape::port());
    write_file(dir.path(), "app.log", "ERROR from the file\n");
    let text = format!(
        "sources: {{ in: {{ otlp: {{ listen: \"127.0.0.1:{port}\" }} }}, log: {{ file: {{ paths: [app.log] }} }} }}\n\
         stages: [ {{ parse: auto }} ]\n\
         sinks: {{ out: {{ file: {{ path: out.ndjson }} }} }}\n"
    );
    write_file(dir.path(), "p.yaml", text);
    let process = mcpp(["run", "p.yaml", "--data-dir", "data"]).current_dir(dir.path()).start();
    wait_until("the file is read", || {
        !stored(dir.path()).is_empty() && TcpStream::connect(("127.0.0.1", port)).is_ok()
    });
    let records = ["ERROR is quoted", "    at its own record"]
        .map(|text| json!({ "severityNumber": 9, "body": { "stringValue": text } }));
    let receiver = Receiver { dir, port, process };
    let request = json!({ "resourceLogs": [{ "scopeLogs": [{ "logRecords": records }] }] });
    receiver.accept("/v1/logs", &[JSON], request.to_string().as_bytes());
    let found: Vec<Value> =
        receiver.kill().iter().map(|event| json!([event["level"], event["message"]])).collect();
    let expected =
        [["ERROR", "from the file"], ["INFO", "ERROR is quoted"], ["INFO", "    at its own record"]];
    assert_eq!(json!(found), json!(expected));
}

#[test]
fn server_behind_a_gateway_counts_its_own_call() {
    let receiver = Receiver::start("");
    for (service, id, parent) in [("gateway", 1, 0), ("shop", 2, 1)] {
        let span = json!({
            "name": "tools/call ship", "kind": 2, "traceId": format!("{:032x}", 1),
            "spanId": format!("{id:016x}"), "parentSpanId": format!("{parent:016x}"),
            "startTimeUnixNano": "1700000000000000000", "endTimeUnixNano": "1700000000001000000",
        });
        let resource =
            json!({ "attributes": [{ "key": "service.name", "value": { "stringValue": service } }] });
        let request =
            json!({ "resourceSpans": [{ "resource": resource, "scopeSpans": [{ "spans": [span] }] }] });
        receiver.accept("/v1/traces", &[JSON], request.to_string().as_bytes());
    }
    let events = receiver.kill();
    assert_eq!([calls(&events, "gateway"), calls(&events, "shop")], [["ship"], ["ship"]]);
}

/// Sends one record through these stages to the sink `otlp`, and returns its resource's and its scope's members as they arrive.
fn relay(stages: Value, resource: &Value, scope: &Value) -> [Value; 2] {
    let (next, port) = (MockServer::start(|_| HttpReply::status(200)), scrape::port());
    let mut run =
        SourceRun::new(json!({ "otlp": { "listen": format!("127.0.0.1:{port}"), "timeout": "60s" } }));
    run.pipeline["stages"] = stages;
    run.pipeline["sinks"]["out"] = json!({ "otlp": { "url": next.url(), "protocol": "http/json" } });
    let _process = run.start();

    let record = json!({ "body": { "stringValue": r#"{"message":"stale cart"}"# } });
    let scopes = json!([{ "scope": scope, "logRecords": [record], "schemaUrl": "https://example.com/2" }]);
    let group = json!({ "resource": { "attributes": resource }, "scopeLogs": scopes, "schemaUrl": "https://example.com/1" });
    assert_eq!(
        post(port, "/v1/logs", &[JSON], json!({ "resourceLogs": [group] }).to_string().as_bytes()).status,
        200
    );

    wait_until("the record", || !next.requests().is_empty());
    let group = &serde_json::from_slice::<Value>(&next.requests()[0].body).unwrap()["resourceLogs"][0];
    let scoped = &group["scopeLogs"][0];
    assert_eq!(group["schemaUrl"], "https://example.com/1");
    assert!(!scoped["logRecords"].to_string().contains("otel.scope"), "{scoped}");
    let scope = json!([
        scoped["scope"]["name"],
        scoped["scope"]["version"],
        by_name(&scoped["scope"]["attributes"]),
        scoped["schemaUrl"]
    ]);
    [by_name(&group["resource"]["attributes"]), scope]
}

fn by_name(attributes: &Value) -> Value {
    let pairs = attributes.as_array().unwrap().iter();
    Value::Object(
        pairs.map(|pair| (pair["key"].as_str().unwrap().to_owned(), pair["value"].clone())).collect(),
    )
}

#[test]
fn resource_and_scope_arrive_unchanged_except_by_stages() {
    let text = |text: &str| json!({ "stringValue": text });
    let words = |last: &str| json!({ "arrayValue": { "values": [text("serve"), text(last)] } });
    let sent = json!({
        "service.name": text("mcp-shop-a1b2"), "deployment.environment.name": text("staging"), "host.name": text("web-1"),
        "container.id": text(&"a".repeat(64)), "process.pid": { "intValue": "7" }, "debug": { "boolValue": false },
        "process.command_args": words("--password=hunter2x"), "process.owner": text("ann@example.com"), "empty": text(""),
        "classpath": text(&"a b ".repeat(600)), "db.password": text("hunter2x"),
    });
    let pairs = |members: &Value| {
        Value::from_iter(
            members.as_object().unwrap().iter().map(|(key, value)| json!({ "key": key, "value": value })),
        )
    };
    let attributes = |token: &str| json!({ "team": text("web"), "api_token": text(token) });
    let scope = json!({ "name": "cart", "version": "1.2", "attributes": pairs(&attributes("hunter2y")) });
    let arrived_scope = |token| json!(["cart", "1.2", attributes(token), "https://example.com/2"]);

    for stages in [
        json!([]),
        json!([{ "parse": { "field": "message", "format": "json" } }, { "enrich": { "host": true } }]),
    ] {
        assert_eq!(relay(stages, &pairs(&sent), &scope), [sent.clone(), arrived_scope("hunter2y")]);
    }

    let mut changed = sent.clone();
    changed["process.command_args"] = words("--password=********");
    (changed["db.password"], changed["process.owner"]) = (text("********"), text("***************"));
    changed["deployment.environment.name"] = text("live");
    changed.as_object_mut().unwrap().remove("host.name");
    let stages = json!([
        { "redact": { "email": true } }, { "drop": "labels.host.name" }, { "set": { "labels.deployment.environment.name": "\"live\"" } },
    ]);
    assert_eq!(relay(stages, &pairs(&sent), &scope), [changed, arrived_scope("********")]);
}

#[test]
fn a_refused_call_has_its_code_under_either_name() {
    let receiver = Receiver::start("");
    for (n, name) in ["rpc.status_code", "rpc.response.status_code"].into_iter().enumerate() {
        let attributes = [("mcp.method.name", "tools/call"), ("gen_ai.tool.name", "quote"), (name, "-32602")]
            .map(|(key, value)| json!({ "key": key, "value": { "stringValue": value } }));
        let span = json!({
            "traceId": format!("{:032x}", n + 1), "spanId": "0000000000000001", "name": "tools/call quote", "kind": 2,
            "startTimeUnixNano": "1", "endTimeUnixNano": "2", "attributes": attributes,
        });
        let request = json!({ "resourceSpans": [{ "scopeSpans": [{ "spans": [span] }] }] });
        receiver.accept("/v1/traces", &[JSON], request.to_string().as_bytes());
    }
    assert_eq!(calls(&receiver.kill(), "unknown_service"), ["quote unknown_tool"; 2]);
}
