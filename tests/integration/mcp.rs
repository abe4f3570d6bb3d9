//! `mcpp tools` and `mcpp status --probe` against real FastMCP servers and servers that respond oddly or not at all.

use std::path::Path;
use std::time::{Duration, Instant};

use crate::harness::mock_engine::{MockEngine, Reply};
use crate::harness::mock_server::{HttpReply, MockServer, RecordedRequest};
use crate::harness::services::{self, Container, ContainerBuilder, Engine};
use crate::harness::{ProcessOutput, mcp, mcpp, test_dir, wait_for, write_file};
use serde_json::{Value, json};

/// A mock engine with one deployment, `mcp-files`, whose port 8000 is published at the address of `server`.
fn engine(server: &MockServer) -> MockEngine {
    let port = json!({ "IP": "0.0.0.0", "PrivatePort": 8000, "PublicPort": server.port(), "Type": "tcp" });
    let mut files = container("mcp-files", "running");
    files["Ports"] = json!([port]);
    MockEngine::with_containers(
        json!([files, container("mcp-stdio", "running"), container("mcp-old", "exited")]),
        |_| None,
    )
}

fn container(name: &str, state: &str) -> Value {
    json!({ "Id": format!("{name}-id"), "Names": [format!("/{name}")], "State": state,
        "Labels": { "template": &name[4..] } })
}

/// Runs `mcpp tools files MORE…` against a server that responds with `respond`.
fn tools(
    respond: impl Fn(&RecordedRequest) -> HttpReply + Send + Sync + 'static,
    more: &[&str],
) -> ProcessOutput {
    let server = MockServer::start(respond);
    let engine = engine(&server);
    mcpp(["tools", "files", "--host", &engine.host()]).args(more).output()
}

fn json_of(done: &ProcessOutput) -> Value {
    serde_json::from_slice(&done.stdout).unwrap_or_else(|e| panic!("{e}: {}", done.text()))
}

fn names(offer: &Value) -> Vec<&str> {
    offer["tools"].as_array().unwrap().iter().map(|tool| tool["name"].as_str().unwrap()).collect()
}

/// A server that uses an older protocol version, responds over SSE among other messages, requires its session id, and
/// lists tools in two pages.
fn strict(requests: &RecordedRequest) -> HttpReply {
    let request = mcp::request(requests);
    let method = request["method"].as_str().unwrap_or_default();
    let session = [("Mcp-Session-Id", "s-1".to_owned()), ("Content-Type", "text/event-stream".to_owned())];
    let agreed = (requests.header("mcp-session-id"), requests.header("mcp-protocol-version"));
    if method != "initialize" && agreed != (Some("s-1"), Some("2025-03-26")) {
        let error =
            json!({ "jsonrpc": "2.0", "id": null, "error": { "code": -32600, "message": "no session" } });
        return HttpReply::json(400, &error);
    }
    let tool = |name: &str| json!({ "name": name, "inputSchema": { "type": "object" } });
    let result = match (method, request["params"]["cursor"].as_str()) {
        ("initialize", _) => mcp::initialize_result("2025-03-26"),
        ("tools/list", None) => json!({ "tools": [tool("a"), tool("b")], "nextCursor": "2" }),
        ("tools/list", Some("2")) => json!({ "tools": [tool("c")] }),
        _ => return HttpReply::status(if requests.method == "DELETE" { 200 } else { 202 }),
    };
    let note = json!({ "jsonrpc": "2.0", "method": "notifications/message", "params": { "data": "x" } });
    let ping = json!({ "jsonrpc": "2.0", "id": 1, "method": "ping" });
    let answer = mcp::respond(&request, result);
    let body = format!(
        ": hello\r\n\r\ndata: {note}\r\n\r\nevent: message\r\ndata: {ping}\r\n\r\ndata: {answer}\r\n\r\n"
    );
    HttpReply::Full(200, session.to_vec(), body.into_bytes())
}

#[test]
fn a_closed_event_stream_is_resumed_after_its_last_event() {
    let serve = |http: &RecordedRequest| {
        let tools = json!({ "tools": [{ "name": "pay", "inputSchema": { "type": "object" } }] });
        let body = match http.header("last-event-id") {
            None if mcp::request(http)["method"] != "tools/list" => return strict(http),
            None => "id: a\nretry: 10\ndata:\n\nid: lost\ndata: {".to_owned(),
            Some("a") if http.header("mcp-session-id") == Some("s-1") => "id: b\ndata:\n\n".to_owned(),
            Some("b") => format!("id: c\ndata: {}\n\n", mcp::respond(&json!({ "id": 2 }), tools)),
            Some(_) => return HttpReply::status(400),
        };
        HttpReply::Full(200, vec![("Content-Type", "text/event-stream".to_owned())], body.into_bytes())
    };
    assert_eq!(names(&json_of(&tools(serve, &["--format=json"]).assert_code(0))), ["pay"]);
}

#[test]
fn works_with_a_strict_server() {
    let server = MockServer::start(strict);
    let engine = engine(&server);
    let done = mcpp(["tools", "files", "--format", "json", "--host", &engine.host()]).output();
    let offer = json_of(&done.assert_code(0).assert_no_stderr());
    assert_eq!(names(&offer), ["a", "b", "c"]);
    assert_eq!((&offer["deployment"], &offer["protocol"]), (&json!("mcp-files"), &json!("2025-03-26")));
    assert_eq!(offer["server"], json!({ "name": "scripted", "version": "1.2" }));
    let requests = server.requests();
    let last = requests.last().unwrap();
    assert_eq!(
        (requests.len(), last.method.as_str(), last.header("mcp-session-id")),
        (5, "DELETE", Some("s-1"))
    );
}

#[test]
#[ignore = "needs docker"]
fn a_monitor_opens_a_session_only_if_it_is_asked_to() {
    for (settings, has_handshake) in [
        ("{}", false),
        ("{ not_answering: { probes: 2 } }", false),
        ("{ not_answering: { probes: 2, handshake: true } }", true),
    ] {
        let (server, dir) = (MockServer::start(strict), test_dir());
        let engine = services::docker();
        let container = engine.shell(services::unique("probed"), "exec sleep 900").option("--stop-timeout=0");
        let container = container.label("mcpp.url", &format!("{}/mcp", server.url())).start();
        write_file(dir.path(), "alerts.yaml", format!("evaluation_interval: 1s\ndefaults: {settings}"));
        let monitor = mcpp([
            "monitor",
            container.name(),
            "--alerts=alerts.yaml",
            "--data-dir=data",
            "--host",
            engine.host(),
        ])
        .current_dir(dir.path())
        .start();

        let count =
            |method| server.requests().iter().filter(|one| mcp::request(one)["method"] == method).count();
        wait_for("three probes", || (count("tools/list") >= 3).then_some(()));
        let timeline = monitor.stop().text().to_owned();
        assert_eq!(count("initialize") > 0, has_handshake, "{settings}");
        assert!(!timeline.contains("its probe"), "{timeline}");
    }
}

#[test]
fn doctor_names_a_tool_list_that_clients_reject() {
    let tools = json!([{ "name": "add", "inputSchema": { "type": "object", "required": null } }]);
    let server = MockServer::start(move |http| mcp::handle_request(http, &tools));
    let engine = engine(&server);

    let report =
        mcpp(["doctor", "files", "--format=json", "--host", &engine.host()]).output().json_document();
    let clients = &report["deployments"][0]["clients"];
    assert_eq!(clients["get_through"], false, "{report}");
    assert!(clients["why"].as_str().unwrap().contains("required"), "{clients}");
    assert!(server.requests().iter().all(|one| mcp::request(one)["method"] != "initialize"));
}

#[test]
fn unresponsive_server_times_out() {
    let begun = Instant::now();
    let done = tools(|_| HttpReply::Hang, &["--timeout", "300ms"]).assert_code(1);
    done.assert_stderr_contains("mcp-files: http://127.0.0.1:")
        .assert_stderr_contains("/mcp timed out")
        .assert_stderr_contains("--timeout");
    // The timeout also covers later messages, including the last one.
    let later = |requests: &RecordedRequest| match mcp::request(requests)["method"].as_str() {
        Some("initialize" | "notifications/initialized") => strict(requests),
        _ => HttpReply::Hang,
    };
    tools(later, &["--timeout", "300ms"]).assert_code(1).assert_stderr_contains("timed out");
    assert!(begun.elapsed() < Duration::from_secs(30));
}

#[test]
fn invalid_responses_are_reported() {
    let text = |status: u16, text: &str| HttpReply::Full(status, Vec::new(), text.as_bytes().to_vec());
    let error = json!({ "jsonrpc": "2.0", "id": 1, "error": { "code": -32000, "message": "out\nof order" } });
    let elsewhere = HttpReply::Full(307, vec![("Location", "http://127.0.0.1:1/".to_owned())], Vec::new());
    let events =
        HttpReply::Full(200, vec![("Content-Type", "text/event-stream".to_owned())], b"data: 1\n\n".to_vec());
    for (say, parts) in [
        (text(200, &"x".repeat(10_000_000)), ["returned more than 4 MiB", "--url"]),
        (HttpReply::json(200, &error), ["returned an error: out of order", "--url"]),
        (HttpReply::json(400, &error), ["returned 400 Bad Request: out of order", "--url"]),
        (text(401, "who?"), ["/mcp returned 401 Unauthorized: who?", "credentials"]),
        (text(404, "Not Found"), ["/mcp returned 404 Not Found; http", "/sse returned 404 Not Found\n"]),
        (elsewhere, ["/mcp returned 307 Temporary Redirect; http", "--url"]),
        (text(200, "<html>"), ["returned an invalid MCP response", "--url"]),
        (events, ["the event stream ended without a response", "--url"]),
        (HttpReply::Raw(Vec::new()), ["cannot be reached", "--url"]),
    ] {
        let done = tools(move |_| say.clone(), &[]).assert_code(1);
        assert!(done.stdout.is_empty());
        for part in parts {
            assert!(done.stderr.contains(part), "{part} is not in {}", done.stderr);
        }
    }
    let endless = |requests: &RecordedRequest| {
        let request = mcp::request(requests);
        if request["method"] != "tools/list" {
            return mcp::handle_request(requests, &json!([]));
        }
        HttpReply::json(200, &mcp::respond(&request, json!({ "tools": [], "nextCursor": "again" })))
    };
    tools(endless, &[]).assert_code(1).assert_stderr_contains("more than 100 pages of tools");
}

#[test]
fn tools_are_shown_as_reported() {
    let schema = json!({ "type": "object", "required": ["path"],
        "properties": { "path": { "type": "string" }, "most": { "default": null, "maximum": 0.125 } } });
    let long = format!("\"a\"\n{}", "x".repeat(1_000_000));
    let offered = json!([
        { "name": "read", "title": null, "description": "Reads\u{1b}[31m.\n\nAt length.", "inputSchema": schema },
        { "description": "nameless" },
        { "name": long },
    ]);
    let expected = offered.clone();
    let server = MockServer::start(move |requests| mcp::handle_request(requests, &offered));
    let engine = engine(&server);
    let ask = |more: &[&str]| {
        mcpp(["tools", "files", "--host", &engine.host()])
            .args(more)
            .output()
            .assert_code(0)
            .assert_stderr_contains(
                "an official client rejects its tool list: in the tool read, `title` is null",
            )
    };
    let offer = json_of(&ask(&["--format", "json"]));
    assert_eq!(names(&offer), ["read", &long]);
    assert_eq!(offer["tools"][0]["inputSchema"], expected[0]["inputSchema"]);
    assert!(offer["tools"][0].get("title").is_none());
    let table = ask(&[]);
    let text = table.text();
    assert!(text.contains("│ read ") && text.contains(" Reads [31m. ") && text.contains("path"), "{text}");
    assert!(text.contains("[most]") && text.contains("2 tools of mcp-files (scripted 1.2)"), "{text}");
    assert!(!text.contains('\u{1b}') && text.len() < 5_000);
    let none =
        tools(|requests| mcp::handle_request(requests, &json!([])), &["--format", "json"]).assert_code(0);
    assert_eq!(json_of(&none)["tools"], json!([]));
}

#[test]
fn unprobeable_deployment_reports_the_reason() {
    let server = MockServer::start(|requests| {
        if requests.path == "/x" { mcp::handle_request(requests, &json!([])) } else { HttpReply::status(404) }
    });
    let engine = engine(&server);
    let ask = |args: &[&str]| mcpp(["tools", "--host", &engine.host()]).args(args).output();
    ask(&["mcp-stdio"])
        .assert_code(1)
        .assert_stderr_contains("mcp-stdio: it has no port")
        .assert_stderr_contains("stdio servers")
        .assert_stderr_contains("--url http")
        .assert_stderr_contains("--url :PORT, such as :8000");
    ask(&["old"]).assert_code(1).assert_stderr_contains("mcp-old: it is not running: exited");
    ask(&["mcp-filse"])
        .assert_code(1)
        .assert_stderr_contains("no deployment 'mcp-filse'; did you mean 'mcp-files' (running)?");
    ask(&["files", "--url", "x"])
        .assert_code(2)
        .assert_stderr_contains("--url")
        .assert_stderr_contains("invalid endpoint in --url or the label mcpp.url: use http");
    ask(&["files"]).assert_code(1).assert_stderr_contains("404");
    ask(&["files", "--url", "/x"]).assert_code(0).assert_no_stderr();
    ask(&["files", "--url", ":8000/x"]).assert_code(0).assert_no_stderr();
    ask(&["mcp-stdio", "--url", &format!("{}/x", server.url())]).assert_code(0).assert_no_stderr();
    ask(&[]).assert_code(2);
}

/// `mcpp ARGS… --format json` on a real engine.
fn run_json(engine: &Engine, args: &[&str]) -> Value {
    json_of(&mcpp(args).args(["--format", "json", "--host", engine.host()]).output().assert_code(0))
}

/// A FastMCP server reachable from outside its container.
fn fastmcp(generation: u32, set: impl Fn(ContainerBuilder) -> ContainerBuilder) -> Container {
    let server = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/services/server.py");
    let new = services::docker().deployment("orders", services::FASTMCP).network("bridge");
    set(new)
        .file(server, "/srv/server.py")
        .env("LOGGING", "default")
        .env("HOST", "0.0.0.0")
        .env("PORT", "8000")
        .env("FASTMCP_CHECK_FOR_UPDATES", "off")
        .command([format!("/opt/fastmcp{generation}/bin/python"), "/srv/server.py".to_owned()])
        .start()
}

#[test]
#[ignore = "needs docker"]
fn lists_tools_of_real_servers() {
    let docker = services::docker();
    let servers = [
        fastmcp(2, |new| new.option("--publish=127.0.0.1::8000")),
        fastmcp(3, |new| new.option("--expose=8000")),
        fastmcp(4, |new| new.label("mcpp.url", ":8000")),
    ];
    for server in &servers {
        let offer = wait_for("a server that answers", || {
            let done = mcpp(["tools", server.name(), "--format", "json", "--host", docker.host()]).output();
            done.stderr.is_empty().then(|| json_of(&done))
        });
        assert_eq!(names(&offer), ["search_orders", "charge_card", "build_report"]);
        let search = &offer["tools"][0];
        assert_eq!(search["description"], "Succeeds.");
        assert_eq!(search["inputSchema"]["required"], json!(["query"]));
        assert_eq!(offer["server"]["name"], "server-of-a-test");
    }
    let silent = MockServer::start(|_| HttpReply::Hang);
    let busybox = |name: &str| docker.deployment(name, services::BUSYBOX).command(["sleep", "600"]);
    let (stuck, mute) = (busybox("stuck").label("mcpp.url", &silent.url()).start(), busybox("mute").start());
    let endless = MockServer::start(|_| HttpReply::Full(200, Vec::new(), vec![b'x'; 10_000_000]));
    let endless = busybox("endless").label("mcpp.url", &endless.url()).start();
    let all: Vec<&str> = servers.iter().chain([&stuck, &mute, &endless]).map(Container::name).collect();
    let args =
        [&["status", "--probe", "--probe-timeout", "10s", "--probes-critical", "1"], &all[..]].concat();
    let status = run_json(&docker, &args);
    let probe = |name: &str| {
        let all = status["deployments"].as_array().unwrap();
        all.iter().find(|one| one["deployment_id"] == name).unwrap().get("probe")
    };
    for server in &servers {
        let probe = probe(server.name()).unwrap();
        assert_eq!(probe["tools"], 3, "{probe}");
        assert!(probe["duration_ms"].as_f64().unwrap() > 0.0);
    }
    let error = probe(stuck.name()).unwrap();
    assert!(error.get("tools").is_none() && error["error"].as_str().unwrap().ends_with("timed out"));
    assert!(probe(endless.name()).unwrap()["error"].as_str().unwrap().ends_with("returned more than 4 MiB"));
    assert_eq!(probe(mute.name()), None);
    let table = mcpp(args).args(["--host", docker.host()]).output().assert_code(0);
    let row = |name: &str| table.text().lines().find(|line| line.contains(name)).unwrap().to_owned();
    assert!(
        row(servers[0].name()).contains("│ 3 in ") && row(mute.name()).contains("│ – "),
        "{}",
        table.text()
    );
    assert!(table.text().contains(&format!("– {}: {}", stuck.name(), silent.url())), "{}", table.text());
    assert!(run_json(&docker, &["status", mute.name()]).get("probe").is_none());
}

#[test]
fn refused_handshake_falls_back_to_the_stateless_protocol() {
    for (status, code) in [(400, -32022), (404, -32601), (200, -32601)] {
        let refusal = HttpReply::json(status, &json!({ "error": { "code": code, "message": "refused" } }));
        let always = refusal.clone();
        tools(move |_| always.clone(), &[]).assert_code(1).assert_stderr_contains("refused");
        let stateless = move |http: &RecordedRequest| {
            let request = mcp::request(http);
            let meta = &request["params"]["_meta"];
            if http.header("mcp-method") != request["method"].as_str()
                || http.header("mcp-protocol-version") != Some("2026-07-28")
                || meta["io.modelcontextprotocol/protocolVersion"] != "2026-07-28"
                || !meta["io.modelcontextprotocol/clientCapabilities"].is_object()
            {
                return refusal.clone();
            }
            let result = match (request["method"].as_str(), request["params"]["cursor"].as_str()) {
                (Some("tools/list"), None) => json!({ "tools": [{ "name": "a" }], "nextCursor": "2" }),
                (Some("tools/list"), _) => {
                    json!({ "tools": [{ "name": "b" }, { "name": "c", "inputSchema": { "x-mcp-header": "Shard" } }] })
                }
                _ => json!({ "_meta": { "io.modelcontextprotocol/serverInfo": { "name": "atlas" } } }),
            };
            HttpReply::json(200, &mcp::respond(&request, result))
        };
        let offer = json_of(
            &tools(stateless, &["--format", "json"])
                .assert_code(0)
                .assert_stderr_contains("leave out the tool \"c\""),
        );
        assert_eq!(names(&offer), ["a", "b"]);
        assert_eq!((&offer["protocol"], &offer["server"]["name"]), (&json!("2026-07-28"), &json!("atlas")));
    }
}

#[test]
fn refused_host_header_is_replaced_by_localhost() {
    for (status, allowed) in [(421, "localhost:*"), (403, "localhost:8000"), (400, "localhost")] {
        let local = move |http: &RecordedRequest| {
            if glob::Pattern::new(allowed).unwrap().matches(http.header("host").unwrap()) {
                return strict(http);
            }
            HttpReply::Full(status, Vec::new(), b"Host is not allowed".to_vec())
        };
        assert_eq!(names(&json_of(&tools(local, &["--format", "json"]).assert_code(0))), ["a", "b", "c"]);
    }
    tools(|_| HttpReply::status(421), &[]).assert_code(1).assert_stderr_contains("421");
}

/// A server with only the old SSE transport, whose stream has the answers of one listing. It names an address that only
/// it reaches, and refuses other methods like Starlette, or else like Express.
fn old_sse(http: &RecordedRequest, is_express: bool) -> HttpReply {
    match (http.method.as_str(), http.path.as_str()) {
        ("GET", "/sse") => {
            let tools = json!({ "tools": [{ "name": "pay", "inputSchema": { "type": "object" } }] });
            let hello = mcp::respond(&json!({ "id": 1 }), mcp::initialize_result("2024-11-05"));
            let ping = json!({ "jsonrpc": "2.0", "id": 2, "method": "ping" });
            let list = mcp::respond(&json!({ "id": 2 }), tools);
            let body = format!(
                ": hi\n\nevent: endpoint\ndata: http://inside.invalid/messages?s=7\n\n\
                 data: {hello}\n\ndata: {ping}\n\nevent: message\ndata: {list}\n\n"
            );
            HttpReply::Full(200, vec![("Content-Type", "text/event-stream".to_owned())], body.into_bytes())
        }
        ("POST", "/messages?s=7") => HttpReply::status(202),
        ("OPTIONS", "/sse") if is_express => {
            HttpReply::Full(200, vec![("Allow", "GET,HEAD".to_owned())], Vec::new())
        }
        (_, "/sse") if !is_express => HttpReply::status(405),
        _ => HttpReply::status(404),
    }
}

#[test]
fn a_server_with_only_the_old_sse_transport_is_listed() {
    for is_express in [false, true] {
        let offer = json_of(&tools(move |http| old_sse(http, is_express), &["--format=json"]).assert_code(0));
        assert_eq!(names(&offer), ["pay"]);
        assert!(offer["url"].as_str().unwrap().ends_with("/sse"), "{offer}");
    }
}

/// The JSON of `mcpp status` for a server, and the requests that it has received.
fn status_of(
    respond: impl Fn(&RecordedRequest) -> HttpReply + Send + Sync + 'static,
) -> (Value, Vec<RecordedRequest>) {
    let server = MockServer::start(respond);
    let mut files = container("mcp-files", "running");
    files["Ports"] =
        json!([{ "IP": "0.0.0.0", "PrivatePort": 8000, "PublicPort": server.port(), "Type": "tcp" }]);
    let engine = MockEngine::with_containers(json!([files]), |path| {
        (path == "/containers/mcp-files-id/json")
            .then(|| Reply::Json(200, json!({ "State": { "Status": "running" } })))
    });

    let status = mcpp(["status", "files", "--format=json", "--host", &engine.host()]).output().assert_code(0);
    (json_of(&status)["status"].clone(), server.requests())
}

#[test]
fn status_probes_a_server_without_opening_a_session_or_a_stream() {
    let servers: [fn(&RecordedRequest) -> HttpReply; 3] =
        [strict, |http| old_sse(http, false), |http| old_sse(http, true)];
    for (server, unverified) in servers.into_iter().zip([json!(null), json!(true), json!(true)]) {
        let (status, requests) = status_of(server);
        assert_eq!((&status["health"], &status["unverified"]), (&json!("healthy"), &unverified), "{status}");
        for request in requests {
            assert!(request.method != "GET" && !request.path.starts_with("/messages"), "{}", request.path);
            assert_ne!(mcp::request(&request)["method"], "initialize");
        }
    }
}

#[test]
fn no_command_that_only_looks_opens_a_session_or_a_stream() {
    let servers: [fn(&RecordedRequest) -> HttpReply; 3] =
        [strict, |http| old_sse(http, false), |http| old_sse(http, true)];
    let commands =
        ["status", "status files --detailed", "list --status", "doctor", "doctor files", "metrics"];
    for (respond, is_behind_proxy) in
        servers.into_iter().flat_map(|respond| [(respond, false), (respond, true)])
    {
        let server = MockServer::start(respond);
        let mut files = container("mcp-files", "running");
        files["Ports"] =
            json!([{ "IP": "0.0.0.0", "PrivatePort": 8000, "PublicPort": server.port(), "Type": "tcp" }]);
        let proxy = "mcpp proxy --listen 0.0.0.0:8000 --upstream http://0.0.0.0:18000 -- server";
        let words = Vec::from_iter(if is_behind_proxy { proxy } else { "server" }.split(' '));
        files["Command"] = json!(words.join(" "));
        let details = json!({ "State": { "Status": "running" }, "Config": { "Cmd": words } });
        let engine = MockEngine::with_containers(json!([files]), move |path| {
            path.starts_with("/containers/mcp-files-id/json").then(|| Reply::Json(200, details.clone()))
        });
        let run = |command: &str| {
            let earlier = server.requests().len();
            let output = mcpp(command.split(' ')).args(["--host", &engine.host()]).output();
            let requests = server.requests().split_off(earlier);
            assert!(!requests.is_empty(), "{command} has not asked the server: {}", output.stderr);
            requests.iter().any(|one| one.method == "GET" || mcp::request(one)["method"] == "initialize")
        };

        for command in commands {
            assert!(!run(command), "{command}");
        }
        assert!(run("status --probe") && run("tools files"));
        assert!(run("doctor files --probe"));
    }
}

#[test]
fn a_web_server_that_refuses_every_post_stays_unverified() {
    for code in [401, 404, 405] {
        let (status, _) = status_of(move |_| HttpReply::status(code));
        assert_eq!((&status["health"], &status["unverified"]), (&json!("healthy"), &json!(true)), "{code}");
    }
}

#[test]
fn an_error_page_is_quoted_by_its_masked_words() {
    let page = "<!DOCTYPE html><title>Error</title><pre>no postgres://bob:Hunt3rPw91@db/x</pre>";
    let said = tools(move |_| HttpReply::Full(500, Vec::new(), page.into()), &[]).assert_code(1).stderr;
    assert!(said.contains("Error: no postgres://bob:") && !said.contains("Hunt3r"), "{said}");
}

#[test]
fn a_500_is_an_answer_although_the_next_connection_breaks() {
    let (status, _) = status_of(|http| match http.header("mcp-session-id") {
        Some(_) => HttpReply::status(500),
        None => HttpReply::Raw(Vec::new()),
    });
    assert_ne!(status["health"], "healthy");
    assert!(
        status["reasons"][0].as_str().unwrap().ends_with("/mcp returned 500 Internal Server Error"),
        "{status}"
    );
}

#[test]
#[ignore = "needs docker"]
fn a_real_server_with_only_sse_is_probed_in_the_network_of_another_container() {
    let docker = services::docker();
    let vpn =
        docker.deployment("vpn", services::BUSYBOX).network("bridge").option("--publish=127.0.0.1::8000");
    let vpn = vpn.option("--stop-timeout=0").command(["sleep", "600"]).start();
    let script = "from fastmcp import FastMCP\nserver = FastMCP('old')\nserver.tool(lambda: 1, name='pay')\n\
                  server.run('sse', host='0.0.0.0', port=int(__import__('sys').argv[1]))";
    let server = docker.deployment("search", services::FASTMCP).network(format!("container:{}", vpn.id()));
    let server = server.env("FASTMCP_CHECK_FOR_UPDATES", "off");
    let server = server.command(["/opt/fastmcp3/bin/python", "-c", script, "8000"]).start();
    let status =
        |one: &Container, flags: &[&str]| run_json(&docker, &[&["status", one.name()], flags].concat());

    wait_for("a passed probe", || status(&server, &[])["probe"].get("duration_ms").cloned());
    assert!(!server.text([""; 0]).contains("GET /sse"));
    assert_eq!(names(&run_json(&docker, &["tools", server.name()])), ["pay"]);

    vpn.restart();
    let cut_off = status(&server, &["--probe"])["status"].clone();
    assert_eq!(cut_off["health"], "critical", "{cut_off}");
    assert!(cut_off["causes"].to_string().contains(&format!("network of {}", vpn.name())), "{cut_off}");
    assert_eq!(status(&vpn, &["--probe"]).get("probe"), None);

    vpn.kill();
    vpn.wait();
    let reason = format!("uses the network of {}, which does not run", vpn.name());
    assert_eq!(status(&server, &[])["status"]["reasons"][0], reason);
}

#[test]
fn an_empty_cursor_is_followed_unless_the_list_starts_again() {
    for (second, expected) in [("b", &["a", "b"][..]), ("a", &["a"])] {
        let server = move |http: &RecordedRequest| {
            let request = mcp::request(http);
            let name = if request["params"]["cursor"] == "" { second } else { "a" };
            if request["method"] != "tools/list" {
                return mcp::handle_request(http, &json!([]));
            }
            HttpReply::json(
                200,
                &mcp::respond(&request, json!({ "tools": [{ "name": name }], "nextCursor": "" })),
            )
        };
        let output = tools(server, &["--format", "json"]).assert_code(0);
        assert_eq!(names(&json_of(&output)), expected);
        output.assert_stderr_contains(
            "the official clients reject its tool list: in the tool a, `inputSchema` is missing",
        );
    }
}
