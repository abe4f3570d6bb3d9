//! Tells the server's own words and fields from data, in a log and in its export.

use std::collections::BTreeMap;

use serde_json::Value as Json;

use crate::harness::mcpp;

/// Returns the export of a log.
fn export(log: &str) -> Vec<Json> {
    mcpp(["logs", "-", "--format", "json"]).stdin(log).output().assert_code(0).json()
}

/// Returns `TOOL CALLS/ERRORS/DURATIONS` for each tool of an export.
fn totals(events: &[Json]) -> String {
    let mut tools: BTreeMap<String, [u32; 3]> = BTreeMap::new();
    for event in events {
        for (at, key) in ["tool_call", "tool_error", "tool_duration_ms"].into_iter().enumerate() {
            if !matches!(event[key], Json::Null | Json::Bool(false)) {
                tools.entry(event["tool"].as_str().unwrap_or("?").to_owned()).or_default()[at] += 1;
            }
        }
    }
    let tools =
        tools.iter().map(|(tool, [calls, errors, durations])| format!("{tool} {calls}/{errors}/{durations}"));
    tools.collect::<Vec<_>>().join(", ")
}

/// Checks the totals of four repetitions of each line, with `TIME` replaced, and of their export.
fn assert_lines(expected: &str, lines: impl IntoIterator<Item = String>) {
    let mut wrong = Vec::new();
    for line in lines {
        let timed = |at: usize| line.replace("TIME", &format!("2026-03-02 10:0{at}:00,250")) + "\n";
        let first = export(&(0..4).map(timed).collect::<String>());
        let second = export(&first.iter().map(|event| event.to_string() + "\n").collect::<String>());
        let found = [totals(&first), totals(&second)];
        if found != [expected; 2] {
            wrong.push(format!("{line}: {found:?}"));
        }
    }
    assert!(wrong.is_empty(), "expected {expected:?}:\n{}", wrong.join("\n"));
}

fn assert_messages(expected: &str, messages: &[&str]) {
    assert_lines(expected, messages.iter().map(|message| format!("TIME - shop - INFO - {message}")));
}

fn assert_fields(expected: &str, message: &str, fields: &[&str]) {
    assert_lines(
        expected,
        fields.iter().map(|fields| format!(r#"{{"time":"TIME","msg":"{message}",{fields}}}"#)),
    );
}

const SUCCEEDED: &str = "ship 4/0/4";
const FAILED: &str = "ship 4/4/4";
const STARTED: &str = "ship 4/0/0";

#[test]
fn label_does_not_hide_the_servers_own_fields() {
    assert_messages(FAILED, &["Tool call tool=ship result: failed duration_ms=12"]);
    assert_messages(
        SUCCEEDED,
        &[
            "Tool call completed tool=ship rows: 3 duration_ms=12",
            "Tool call completed tool=ship query: timeout duration_ms=12",
            "Tool call result: success tool=ship duration_ms=12",
            "Tool result: ship completed tool=ship duration_ms=12",
            "MCP response: 200 tool=ship duration_ms=12",
            r#"Tool execution result: {"tool":"ship","success":true,"duration_ms":12}"#,
            "[shop] server output: Tool 'ship' completed in 12.00ms",
        ],
    );
    assert_lines(SUCCEEDED, ["TIME INFO query: Tool 'ship' completed in 12.00ms".to_owned()]);
    let request = r#"{"jsonrpc":"2.0","id":"TIME","method":"tools/call","params":{"name":"ship"}}"#;
    assert_messages(
        STARTED,
        &[
            r#"Received tool call params: {"tool":"ship"}"#,
            r#"Tool call with {"tool":"ship","args":{}}"#,
            r#"Calling tool with params {"toolName":"ship"}"#,
            &format!("POST /mcp User-Agent: node Body: {request}"),
            &format!("Request content: {request}"),
        ],
    );
    assert_messages(
        "",
        &[
            &format!("POST /mcp User-Agent: {request}"),
            &format!("File content: INFO received: {request}"),
            r#"Query execution result: {"tool":"drill","success":true,"duration_ms":12}"#,
            "Tool call arguments: order=7 tool=drill",
            "Command output: Tool 'ship' completed in 12.00ms",
        ],
    );
}

#[test]
fn other_tools_and_components_are_no_calls() {
    assert_fields("", "scan finished", &[r#""scanner.tool.name":"trivy","status":"ok""#]);
    assert_messages(
        "",
        &[
            "build finished build.tool=maven status=failed",
            "Tool Service started",
            "Tool Executor started in 12ms",
            "Starting Tool Proxy",
            "Tool Authorization failed",
        ],
    );
    assert_messages("Ship 4/0/4", &["Tool Ship completed in 12ms"]);
    assert_messages("Ship 4/0/0", &["Tool Ship called", "Running tool Ship"]);
}

#[test]
fn status_of_data_is_no_outcome() {
    let fields = [
        r#""success":true,"result":"not_found""#,
        r#""result":{"status":"failed"},"outcome":"ok""#,
        r#""result":{"order":7,"status":"failed"}"#,
        r#""result":"fixed the error""#,
        r#""request":{"status":"failed"}"#,
        r#""target":{"state":"failed"}"#,
    ]
    .map(|fields| format!(r#""tool":"ship","duration_ms":12,{fields}"#));
    assert_fields(SUCCEEDED, "tool call completed", &fields.each_ref().map(String::as_str));
}

#[test]
fn outcomes_are_found_in_any_spelling_and_place() {
    let words = ["tool error", "tool.error", "err", "bad_request", "DEADLINE_EXCEEDED", "blocked", "panic"]
        .map(|word| format!(r#""tool":"ship","duration_ms":12,"Outcome":"{word}""#));
    assert_fields(FAILED, "tool call", &words.each_ref().map(String::as_str));
    assert_fields(
        FAILED,
        "tool call completed",
        &[
            r#""acme.tool.name":"ship","acme.outcome":"tool_error","acme.duration_ms":12"#,
            r#""tool":"ship","duration_ms":12,"result":{"status":"tool_error"}"#,
            r#""tool":"ship","duration_ms":12,"result":{"success":false}"#,
            r#""tool":"ship","duration_ms":12,"status":"completed","result":"tool_error""#,
            r#""tool":"ship","response":{"status":"error","duration_ms":12}"#,
            r#""request":{"tool":"ship","status":"failed"},"duration_ms":12"#,
        ],
    );
    assert_messages(
        FAILED,
        &["Tool ship finished in 12ms: tool_error", "Tool ship finished with status tool_error in 12ms"],
    );
    assert_lines(
        FAILED,
        [r#"TIME - ERROR [Thread-1 (worker)] - {"tool":"ship","duration_ms":12}"#.to_owned()],
    );
}

#[test]
fn names_are_found_beside_the_method_and_in_params() {
    assert_fields(
        SUCCEEDED,
        "tool call completed",
        &[
            r#""mcp":{"method":"tools/call","name":"ship"},"duration_ms":12"#,
            r#""request":{"method":"tools/call","name":"ship"},"duration_ms":12"#,
            r#""mcp.name":"ship","mcp.method.name":"tools/call","duration_ms":12"#,
            r#""params":{"tool":"ship"},"duration_ms":12"#,
            r#""body":{"method":"tools/call","params":{"name":"ship"}},"duration_ms":12"#,
        ],
    );
    assert_fields(STARTED, "Calling tool ship", &[r#""params":{"tool":"drill"}"#]);
}
