//! `mcpp benchmark` and `mcpp analyze-performance` against real containers, and mock servers for faults.

use std::path::Path;

use serde_json::{Value, json};

use crate::harness::mock_server::{HttpReply, MockServer, RecordedRequest};
use crate::harness::services::{self, BUSYBOX, Container, FASTMCP};
use crate::harness::{Mcpp, mcp, mcpp, test_dir, wait_for, wait_until};

/// Long enough for any call on a busy machine.
const PATIENT: [&str; 2] = ["--timeout", "120s"];

fn command(name: &str, target: &str) -> Mcpp {
    mcpp([name, target, "--host", services::docker().host()])
}

fn benchmark(target: &Container, flags: &[&str]) -> Mcpp {
    command("benchmark", target.name()).args(["--format", "json"]).args(flags)
}

/// A FastMCP server with read-only and writing tools, once it answers.
fn orders() -> Container {
    let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/services/benchmarked.py");
    let new = services::docker().deployment("orders", FASTMCP).network("bridge").option("--expose=8000");
    let new = new.file(script, "/srv/server.py").env("FASTMCP_CHECK_FOR_UPDATES", "off");
    let server = new.command(["/opt/fastmcp3/bin/python", "/srv/server.py"]).start();
    wait_until("a server that answers", || command("tools", server.name()).output().stderr.is_empty());
    server
}

/// How often the server has run a tool.
fn runs(server: &Container, tool: &str) -> u64 {
    server.logs::<&str>([]).0.matches(&format!("<<{tool}>>")).count() as u64
}

/// A deployment whose endpoint is a mock server with `tools`, and `answer` for calls.
fn mocked(
    tools: Value,
    answer: impl Fn(&Value) -> HttpReply + Send + Sync + 'static,
) -> (MockServer, Container) {
    let server = MockServer::start(move |http: &RecordedRequest| {
        let request = mcp::request(http);
        match mcp::handle_request(http, &tools) {
            _ if request["method"] == "tools/call" => answer(&request),
            HttpReply::Full(status, mut headers, body) => {
                headers.push(("Mcp-Session-Id", "s-1".to_owned()));
                HttpReply::Full(status, headers, body)
            }
            other => other,
        }
    });
    let new = services::docker().deployment("mocked", BUSYBOX).label("mcpp.url", &server.url());
    (server, new.command(["sleep", "600"]).start())
}

fn requests(server: &MockServer, method: &str) -> usize {
    server
        .requests()
        .iter()
        .filter(|http| http.method == method || mcp::request(http)["method"] == method)
        .count()
}

#[test]
#[ignore = "needs docker"]
fn only_read_only_or_named_tools_are_called_and_every_call_is_counted() {
    let server = orders();
    let run = |flags: &[&str]| benchmark(&server, flags).args(["--duration", "1s"]).args(PATIENT);
    // This variable filters `mcpp logs`, and must not allow a call.
    let report = run(&[]).env("MCPP_TOOL", "delete_orders").output().assert_code(0).json_document();
    let [list, stock] = &report["tools"].as_array().unwrap()[..] else { panic!("{report}") };
    assert_eq!((&list["tool"], &list["failures"]), (&json!("list_orders"), &json!(0)), "{report}");
    assert!(list["median_ms"].as_f64() > Some(0.0) && list["median_ms"].as_f64() <= list["p95_ms"].as_f64());
    assert_eq!(stock["failures_by_kind"], json!({ "transport": 0, "protocol": 0, "tool": stock["calls"] }));
    assert_eq!(stock["top_failure"], json!({ "reason": "the warehouse is closed", "count": stock["calls"] }));
    assert!(stock.get("p95_ms").is_none() && report["partial"] == false, "{report}");
    assert!(report["container"]["memory_peak"].as_u64() > Some(10 << 20), "{report}");

    let named = run(&["--tool", "get_order", "--args", "{\n\"number\": 7\n}"])
        .output()
        .assert_code(0)
        .json_document();
    let last = &named["tools"][0]["calls"];
    wait_until("the last call in the log", || *last == runs(&server, "get_order 7"));
    let counted = ["list_orders", "check_stock", "delete_orders"].map(|tool| json!(runs(&server, tool)));
    assert_eq!(counted, [list["calls"].clone(), stock["calls"].clone(), json!(0)]);
    run(&["--tool", "check_stock"]).output().assert_code(1).assert_stderr_contains("no call succeeded");
}

#[test]
#[ignore = "needs docker"]
fn benchmark_ends_when_its_server_dies() {
    let server = orders();
    let process = benchmark(&server, &["--duration", "1h", "--tool", "list_orders"]).start();
    wait_until("a call", || runs(&server, "list_orders") > 0);
    server.kill();
    let report =
        process.wait().assert_code(1).assert_stderr_contains("5 of 5 sessions ended early").json_document();
    let failures = report["tools"][0]["failures_by_kind"]["transport"].as_u64().unwrap();
    assert!((1..=20).contains(&failures) && report["partial"] == true, "{report}");
}

#[test]
#[ignore = "needs docker"]
fn server_that_takes_over_the_address_is_not_called() {
    // The mock outlives the container, and every call makes mcpp open a new session.
    let (server, one) = mocked(json!([{ "name": "delete" }]), |_| HttpReply::status(500));
    let process = benchmark(&one, &["--duration", "1h", "--tool", "delete"]).start();
    wait_until("a second session", || requests(&server, "tools/call") > 5);
    one.kill();
    process.wait().assert_code(1).assert_stderr_contains("sessions ended early");
}

#[test]
#[ignore = "needs docker"]
fn nothing_is_called_without_a_safe_or_known_tool() {
    let schema = json!({ "required": ["path"], "properties": { "path": {} } });
    let read = json!({ "name": "read", "annotations": { "readOnlyHint": true }, "inputSchema": schema });
    let (server, one) = mocked(json!([read, { "name": "delete" }]), |_| HttpReply::status(500));
    for (flags, code, text) in [
        (&[][..], 1, "--tool read --args '{\"path\": …}'  # read-only\n"),
        (&[], 1, "--tool delete  # may write\n"),
        (&["--tool", "raed"], 1, "did you mean `read`?"),
        (&["--tool", "read", "--args", "[1]"], 2, "write a JSON object"),
        (&["--args", "{}"], 2, "one --args for each --tool"),
        (&["--concurrency", "0"], 2, "--concurrency"),
    ] {
        assert_eq!(benchmark(&one, flags).output().assert_code(code).assert_stderr_contains(text).text(), "");
    }
    assert_eq!(requests(&server, "tools/call"), 0);
    let stdio =
        services::docker().deployment("stdio", BUSYBOX).option("--interactive").command(["cat"]).start();
    benchmark(&stdio, &[])
        .output()
        .assert_code(1)
        .assert_stderr_contains("for a stdio server, give its command");
}

#[test]
#[ignore = "needs docker"]
fn ctrl_c_reports_the_failures_so_far_and_closes_every_session() {
    let tools = ["refused", "cut", "hangs"];
    let (server, one) = mocked(json!(tools.map(|name| json!({ "name": name }))), |request| {
        match request["params"]["name"].as_str() {
            Some("refused") => {
                HttpReply::json(200, &json!({ "error": { "code": -32602, "message": "no\u{1b}way" } }))
            }
            Some("cut") => HttpReply::Raw(Vec::new()),
            _ => HttpReply::Hang,
        }
    });
    let flags = tools.map(|name| ["--tool", name]).concat();
    let process = benchmark(&one, &flags).args(["--concurrency", "1", "--timeout", "1h"]).start();
    wait_until("the call that hangs", || requests(&server, "tools/call") == 3);
    process.signal("INT");
    let report = process.wait().assert_code(130).json_document();
    let kinds = |at: usize| &report["tools"][at]["failures_by_kind"];
    assert_eq!((&kinds(0)["protocol"], &kinds(1)["transport"]), (&json!(1), &json!(1)), "{report}");
    assert_eq!(report["tools"][0]["top_failure"]["reason"], "no way");
    assert_eq!((&report["tools"][2]["calls"], &report["partial"]), (&json!(0), &json!(true)));
    wait_until("the listing's and both other sessions' ends", || requests(&server, "DELETE") == 3);

    let timed = ["--tool", "hangs", "--duration", "1ms", "--timeout", "5s", "--concurrency", "1"];
    let report = benchmark(&one, &timed).output().assert_code(1).json_document();
    assert_eq!(report["tools"][0]["top_failure"], json!({ "reason": "the server timed out", "count": 1 }));
}

#[test]
#[ignore = "needs docker"]
fn stateless_server_gets_its_headers_with_every_call() {
    let server = MockServer::start(|http| {
        let request = mcp::request(http);
        let headers = ["mcp-protocol-version", "mcp-method", "mcp-name"].map(|name| http.header(name));
        let result = match headers {
            [Some("2026-07-28"), Some("tools/list"), None] => json!({ "resultType": "complete", "ttlMs": 0,
                "cacheScope": "public", "tools": [{ "name": "a", "inputSchema": { "type": "object" } }] }),
            [Some("2026-07-28"), Some("tools/call"), Some("a")] => {
                json!({ "resultType": "complete", "content": [] })
            }
            _ => return HttpReply::status(400),
        };
        HttpReply::json(200, &mcp::respond(&request, result))
    });
    let one = services::docker().shell(services::unique("stateless"), "sleep 600").start();
    let flags = ["--tool", "a", "--duration", "1ms", "--url", &server.url()];
    let report = benchmark(&one, &flags).args(PATIENT).output().assert_code(0).json_document();
    assert_eq!(report["tools"][0]["failures"], 0, "{report}");
}

fn analyze(target: &str, format: &str) -> crate::harness::ProcessOutput {
    let dir = test_dir();
    command("analyze-performance", target)
        .args(["--format", format, "--data-dir"])
        .args([dir.path()])
        .output()
}

/// Waits until the analysis has a warning of this kind, and returns the analysis and that finding.
fn wait_for_warning(one: &Container, kind: &str) -> (Value, Value) {
    wait_for(kind, || {
        let report = analyze(one.name(), "json").assert_code(0).json_document();
        let findings = report["findings"].as_array().unwrap();
        let found = findings.iter().find(|found| found["kind"] == kind && found["warning"] == true)?.clone();
        Some((report, found))
    })
}

/// Runs the suggested `docker update`.
fn follow_advice(found: &Value) {
    services::docker().cli(found["advice"].as_str().unwrap().strip_prefix("docker ").unwrap().split(' '));
}

#[test]
#[ignore = "needs docker"]
fn throttled_container_gets_a_command_that_raises_its_limit() {
    let one = services::docker()
        .shell(services::unique("busy"), "while :; do :; done")
        .option("--cpus=0.02")
        .start();
    let (report, found) = wait_for_warning(&one, "cpu_throttled");
    assert_eq!(report["deployments"][0]["health"], "warning");
    assert!(report["unknown"].to_string().contains(&format!("mcpp doctor {}", one.name())), "{report}");
    follow_advice(&found);
    assert_eq!(one.inspect("{{.HostConfig.NanoCpus}}").trim(), "40000000");
}

#[test]
#[ignore = "needs docker"]
fn memory_near_its_limit_and_an_oom_kill_are_recognised() {
    let shell =
        |name, script| services::docker().shell(services::unique(name), script).option("--memory=64m");
    let full = shell("full", "dd if=/dev/zero of=/dev/shm/x bs=1M count=55; sleep 600").start();
    let (report, found) = wait_for_warning(&full, "memory_near_limit");
    assert_eq!(report["deployments"][0]["memory_limit"], 64 << 20);
    follow_advice(&found);
    let text = analyze(full.name(), "table").assert_code(0).text().to_owned();
    assert!(text.contains("limit 128MiB") && text.contains("No bottleneck found"), "{text}");

    let killed = shell("killed", "tail /dev/zero; exit 137").option("--memory-swap=64m").start();
    killed.wait();
    let (report, _) = wait_for_warning(&killed, "out_of_memory");
    assert!(report["unknown"].to_string().contains("it is not running"), "{report}");
}

#[test]
#[ignore = "needs docker"]
fn slowdown_after_a_redeployment_is_found_through_the_template() {
    let template = services::unique("shop");
    let deploy = |millis: u32| {
        let line = format!(
            "echo \"INFO Tool 'search' completed in {millis}ms\"; echo \"INFO Tool 'ping' completed in 2ms\""
        );
        // The pause keeps the two deployments' calls in separate windows.
        let script = format!("for i in $(seq 25); do {line}; done; sleep 3");
        let one = services::docker().deployment(&template, BUSYBOX).command(["sh", "-c", &script]).start();
        one.wait();
        one
    };
    let (_old, _new) = (deploy(400), deploy(2500));
    let report = analyze(&template, "json").assert_code(0).json_document();
    let [found] = &report["findings"].as_array().unwrap()[..] else { panic!("{report}") };
    assert_eq!(
        (&found["kind"], &found["subject"]),
        (&json!("slower_tool"), &json!(format!("{template}/search")))
    );
    assert!(found["summary"].as_str().unwrap().ends_with("p95 2.5 s, usually 400 ms"), "{report}");
    assert_eq!(
        (&report["tools"][0]["measured_calls"], &report["tools"][1]["tool"]),
        (&json!(50), &json!("ping"))
    );
    analyze(&format!("{template}x"), "json").assert_code(1).assert_stderr_contains("no deployment");
}
