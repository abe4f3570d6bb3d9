use std::collections::BTreeMap;
use std::sync::Arc;

use super::*;
use crate::base::event::{
    EventKey, Identity, Origin, PartitionId, SECOND, SharedOrigin, StageState, Text, Value,
};

/// Rows built by hand: a line of text each, with a time in milliseconds.
struct Lines {
    rows: Vec<(Option<i64>, String)>,
    engine: bool,
}

impl Lines {
    fn untimed(text: &str) -> Lines {
        Lines { rows: text.lines().map(|line| (None, line.to_owned())).collect(), engine: false }
    }

    /// Lines that start with their timestamp in milliseconds.
    fn timed(text: &str) -> Lines {
        let row = |line: &str| {
            let (time, line) = line.trim_start().split_once(' ').unwrap();
            (Some(time.parse().unwrap()), line.to_owned())
        };
        Lines { rows: text.lines().filter(|l| !l.trim().is_empty()).map(row).collect(), engine: false }
    }

    /// Like `timed`, but with the container engine's time.
    fn clocked(text: &str) -> Lines {
        Lines { engine: true, ..Lines::timed(text) }
    }

    fn batch(&self, from: usize, to: usize) -> Batch {
        let origin = SharedOrigin::new(Origin { deployment: Some("demo".into()), ..Origin::default() });
        let partition = PartitionId {
            key: "t/p".into(),
            name: "p".into(),
            path: None,
            identity: Identity::Stream,
            origin,
        };
        let mut batch = Batch::new(Arc::new(partition), Text::default());
        for (at, (time, line)) in self.rows.iter().enumerate().take(to).skip(from) {
            let raw = batch.text.push(line.as_bytes());
            let time = time.map_or(NO_TIME, |ms| 1_700_000_000 * SECOND + ms * 1_000_000 + 7);
            batch.rows.push(Row {
                raw,
                message: raw,
                engine_time: if self.engine { time } else { NO_TIME },
                timestamp: time,
                key: EventKey { seq: at as u64 + 1, index: 0 },
                position: at as u64,
                records: 1,
                ..Row::default()
            });
        }
        batch
    }
}

/// Summarizes each event's counts: `3 call read_file`, or `5+1 …` for a synthetic event.
fn summarize(batch: &Batch) -> Vec<String> {
    let mut out = Vec::new();
    for at in 0..batch.rows.len() {
        let text = |field| match batch.value(at, field) {
            Value::Text(text) => String::from_utf8_lossy(text).into_owned(),
            _ => String::new(),
        };
        let mut what = Vec::new();
        if batch.value(at, Field::TOOL_CALL) == Value::Bool(true) {
            what.push("call".to_owned());
        }
        let error = text(Field::TOOL_ERROR);
        if !error.is_empty() {
            what.push(error);
        }
        if let Value::Duration(ns) = batch.value(at, Field::TOOL_DURATION) {
            what.push(format!("{}us", ns / 1000));
        }
        if what.is_empty() {
            continue;
        }
        let key = batch.rows[at].key;
        let made = match batch.rows[at].flags.has(RowFlags::EMITTED) {
            true if key.is_late() => format!("+late {}", key.index - EventKey::LATE),
            true => format!("+{}", key.index),
            false => String::new(),
        };
        let name = text(Field::TOOL_NAME);
        out.push(format!("{}{made} {} {name}", key.seq, what.join(" ")).trim_end().to_owned());
    }
    out
}

fn run_with(stage: &Extract, lines: &Lines, cuts: &[usize]) -> Vec<String> {
    run_until(stage, lines, cuts, FlushReason::EndOfInput)
}

fn run_until(stage: &Extract, lines: &Lines, cuts: &[usize], end: FlushReason) -> Vec<String> {
    let mut state = stage.new_state();
    let mut out = Vec::new();
    let mut from = 0;
    for to in cuts.iter().copied().chain([lines.rows.len()]) {
        let mut batch = lines.batch(from, to);
        stage.apply(&mut state, &mut batch, 0);
        out.extend(summarize(&batch));
        let saved = serde_json::from_str(state.save_text().get()).unwrap();
        state = ExtractState::restore(&saved).expect("what was saved is restored");
        from = to;
    }
    let mut batch = lines.batch(from, from);
    stage.flush(&mut state, &mut batch, 0, end);
    out.extend(summarize(&batch));
    out
}

fn run(lines: &Lines) -> Vec<String> {
    let whole = run_with(&Extract::tools(), lines, &[]);
    for cut in 1..lines.rows.len() {
        assert_eq!(run_with(&Extract::tools(), lines, &[cut]), whole, "cut behind {cut}");
    }
    let each: Vec<usize> = (1..lines.rows.len()).collect();
    assert_eq!(run_with(&Extract::tools(), lines, &each), whole, "cut behind each");
    whole
}

#[test]
fn first_call_is_named_even_if_an_unnamed_line_comes_first() {
    let both = |at: i64, more: &str| {
        let [end, last] = [at + 5000, at + 5001];
        format!(
            "{at} {{\"event\": \"request_start\", \"method\": \"tools/call\"}}\n\
             {end} {{\"event\": \"request_success\", \"method\": \"tools/call\", \"duration_ms\": 4990.5}}\n\
             {last} {more}\n"
        )
    };
    let text =
        both(0, "Tool 'add' completed in 5000.5ms") + &both(10_000, "Tool 'add' completed in 5000.5ms");
    assert_eq!(run(&Lines::clocked(&text)), ["3 call 5000500us add", "6 call 5000500us add"]);
    // If no name follows, only the first call waits.
    let text = both(0, "ready") + &both(10_000, "ready") + &both(20_000, "ready");
    assert_eq!(run(&Lines::clocked(&text)), ["1+1 call 4990500us", "5 call 4990500us", "8 call 4990500us"]);
}

#[test]
fn phrases_inside_an_error_text_are_ignored() {
    let text = r#"{"event": "request_start", "method": "tools/call"}
{"event": "request_success", "method": "tools/call", "duration_ms": 5.0}
{"event": "request_start", "method": "tools/call"}
{"event": "request_error", "method": "tools/call", "duration_ms": 195.63, "error": "Invalid params: Error calling tool 'fail': bad q"}"#;
    let found = run(&Lines::untimed(text));
    assert!(found.contains(&"4 call tool 195630us fail".to_owned()), "{found:?}");
}

#[test]
fn documented_format_counts_every_line() {
    let lines = Lines::untimed(
        "tool_call: read_file {\"path\":\"/x\"}\n\
         x - tool_call: read_file\n\
         tool_error: read_file ENOENT\n\
         tool_error: read_file ENOENT\n\
         tool_duration: read_file 0.123s\n\
         tool_duration: read_file=3ms\n\
         tool_duration: 'read_file' 5\n\
         tool_duration: read_file soon\n\
         my_tool_call: read_file\n\
         tool_call:",
    );
    assert_eq!(
        run(&lines),
        [
            "1 call read_file",
            "2 call read_file",
            "3 tool read_file",
            "4 tool read_file",
            "5 123000us read_file",
            "6 3000us read_file",
            "7 5000000us read_file",
        ]
    );
}

#[test]
fn a_timing_line_is_a_call() {
    let lines = Lines::untimed(
        "Tool 'read_file' completed in 1201.57ms\n\
         Tool 'broken' failed after 66.21ms: Unknown tool: 'broken'",
    );
    assert_eq!(run(&lines), ["1 call 1201570us read_file", "2 call unknown_tool 66210us broken"]);
}

#[test]
fn first_call_counts_once_if_the_best_format_comes_last() {
    let lines = Lines::timed(
        "0 Processing request of type CallToolRequest
         1 {\"event\": \"request_start\", \"method\": \"tools/call\", \"payload\": \"{\\\"name\\\":\\\"a\\\"}\"}
         5 Error calling tool 'a'
         6 {\"event\": \"request_error\", \"method\": \"tools/call\", \"duration_ms\": 5.5, \"error\": \"Error calling tool 'a': x\"}
         7 Tool 'a' failed after 6.5ms: Error calling tool 'a': x
         100 Processing request of type CallToolRequest
         101 {\"event\": \"request_start\", \"method\": \"tools/call\", \"payload\": \"{\\\"name\\\":\\\"a\\\"}\"}
         105 Error calling tool 'a'
         106 {\"event\": \"request_error\", \"method\": \"tools/call\", \"duration_ms\": 5.5, \"error\": \"Error calling tool 'a': x\"}
         107 Tool 'a' failed after 6.5ms: Error calling tool 'a': x",
    );
    assert_eq!(run(&lines), ["2 call a", "3 tool a", "4 5500us a", "10 call tool 6500us a"]);
}

#[test]
fn unnamed_end_takes_the_name_of_the_preceding_error() {
    let start = r#"{"event": "request_start", "method": "tools/call"}"#;
    let error = |text: &str| {
        format!(
            r#"{{"event": "request_error", "method": "tools/call", "duration_ms": 5.5, "error": "{text}"}}"#
        )
    };
    let text = format!(
        "0 {start}\n5 Error calling tool 'a'\n5 {}\n10 {start}\n15 Error calling tool 'b'\n15 {}\n20 {start}\n25 {}",
        error("Error calling tool 'a': x"),
        error("quota"),
        error("quota"),
    );
    assert_eq!(
        run(&Lines::timed(&text)),
        ["2 tool a", "3 call 5500us a", "5 tool b", "6 call 5500us b", "7+1 call tool 5500us"]
    );
}

#[test]
fn ends_without_names_find_the_start_whose_time_fits() {
    let start = |name: &str| {
        format!(
            "event=request_start method=tools/call source=client payload={{\"name\":\"{name}\"}} payload_type=X"
        )
    };
    let text = format!(
        "0 {}\n10 {}\n20 {}\n24 event=request_success method=tools/call duration_ms=3.81\n\
         215 event=request_success method=tools/call duration_ms=203\n\
         403 event=request_success method=tools/call duration_ms=402",
        start("slow"),
        start("middling"),
        start("fast")
    );
    assert_eq!(
        run(&Lines::timed(&text)),
        ["4 call 3810us fast", "5 call 203000us middling", "6 call 402000us slow"]
    );
}

#[test]
fn start_without_an_end_counts_on_timeout() {
    let lines = Lines::clocked(
        "0 [demo] Handler called: call_tool a with {}
         10000 [demo] Handler called: call_tool b with {}
         29999 nothing
         30000 nothing
         35000 nothing",
    );
    assert_eq!(run(&lines), ["1+1 call a", "2+1 call b"]);
    let stage = Extract::tools();
    let mut state = stage.new_state();
    let mut batch = lines.batch(0, 4);
    stage.apply(&mut state, &mut batch, 0);
    assert_eq!(
        batch.rows[3].key,
        EventKey { seq: 1, index: 1 },
        "before the row whose time is past the limit"
    );
    assert_eq!(batch.rows[3].engine_time, batch.rows[0].engine_time);
    assert_eq!(state.pending_keys(), [EventKey { seq: 2, index: 1 }]);
    let mut made = lines.batch(0, 0);
    let late = batch.rows[1].engine_time + tool_call::START_TIMEOUT;
    stage.flush(&mut state, &mut made, late - 1, FlushReason::Idle);
    assert!(made.rows.is_empty());
    stage.flush(&mut state, &mut made, late, FlushReason::Idle);
    assert_eq!(summarize(&made), ["2+1 call b"]);
    assert!(state.pending_keys().is_empty());
}

#[test]
fn requests_and_responses_pair_by_id() {
    let call = |id: u32, name: &str| {
        format!(r#"POST {{"jsonrpc":"2.0","id":{id},"method":"tools/call","params":{{"name":"{name}"}}}}"#)
    };
    let text = format!(
        "1000 {}\n1010 {}\n1200 write: {}\n1300 write: {}\n1400 write: {}",
        call(1, "a"),
        call(2, "b"),
        r#"{"jsonrpc":"2.0","id":2,"result":{"isError":true,"content":[]}}"#,
        r#"{"jsonrpc":"2.0","id":1,"result":{"content":[]}}"#,
        r#"{"jsonrpc":"2.0","id":9,"error":{"code":-1,"message":"no call"}}"#,
    );
    assert_eq!(run(&Lines::timed(&text)), ["1 call a", "2 call b", "3 tool 190000us b", "4 300000us a"]);
    assert_eq!(
        run(&Lines::clocked(&text)),
        ["1 call a", "2 call b", "3 tool b"],
        "the engine's times measure nothing"
    );
}

#[test]
fn prose_and_unrelated_errors_are_ignored() {
    let lines = Lines::untimed(
        "processing request of type CallToolRequest id=1\n\
         Error in standalone SSE writer\n\
         Cancel 0 running task(s), timeout graceful shutdown exceeded\n\
         Invalid HTTP request received.\n\
         Sending ERROR to client: tool 'x' not fatal\n\
         fastmcp.exceptions.ToolError: Error calling tool 'broken': no such key\n\
         the Tool 'x' completed in 3ms they said\n\
         Request tools/list completed in 3ms\n\
         Registered tools: 4",
    );
    assert_eq!(run(&lines), [] as [&str; 0]);
}

#[test]
fn single_lines_are_recognised() {
    // Each line is alone in its container. Start lines count at the end of the input.
    for (line, found) in [
        // Frameworks.
        ("INFO: Tool 'a.b' completed in 1.5ms", "1 call 1500us a.b"),
        ("Tool 'a' failed after 66.21ms: Request timed out", "1 call timeout 66210us a"),
        ("Tool 'a' raised an unexpected exception", "1 tool a"),
        ("Tool 'a' failed: 'Error executing tool a: x'", "1 tool a"),
        ("INFO:mcp.server:Tool 'a' rejected arguments: ['url']", "1 invalid_params a"),
        ("Tool 'a' not listed, no validation will be performed", "1 unknown_tool a"),
        ("Error calling tool 'a'", "1 tool a"),
        ("Error calling tool 'a': no such key", "1 tool a"),
        ("Invalid arguments for tool 'a': {'error_count': 2}", "1 invalid_params a"),
        ("Error in tools/call: NotFoundError: Unknown tool: 'a'", "1 unknown_tool a"),
        ("Error in tools/call: ToolError: quota exceeded", "1 tool"),
        ("[demo] Handler called: call_tool a with {'b': 1}", "1+1 call a"),
        ("Processing request of type CallToolRequest", "1+1 call"),
        ("Processing request of type CallToolRequestParams", ""),
        ("Request tools/call completed in 1.42ms", "1+1 call 1420us"),
        (
            "Request tools/call failed after 3ms: 2 validation errors for call[a]",
            "1 call invalid_params 3000us a",
        ),
        // Gateways.
        ("- Calling tool a with arguments: {}", "1+1 call a"),
        ("> Calling tool a took: 1.2s", "1 call 1200000us a"),
        ("we were Calling tool a with arguments: {}", ""),
        ("Starting execution of tool: a", "1+1 call a"),
        // Libraries.
        (r#"{"level":"INFO","msg":"x","tool.name":"a","durationMs":5}"#, "1 call 5000us a"),
        // Structured records.
        ("tool call finished tool=a duration=75.8µs", "1 call 75us a"),
        ("tool call finished tool=a duration=75", "1 call a"),
        ("tool call failed tool=a duration_ms=3 error=\"deadline exceeded\"", "1 call timeout 3000us a"),
        ("done tool=a outcome=error", "1 call tool a"),
        ("done tool=a success=false", "1 call tool a"),
        ("done tool=a isError=true", "1 call tool a"),
        ("done tool=a error= err=nil outcome=ok", "1 call a"),
        ("tool call started tool=a", "1+1 call a"),
        ("tool call failed tool=a", "1 call tool a"),
        (r#"Tool call finished {"tool":"a","latency_us":12}"#, "1 call 12us a"),
        ("tool call finished {'tool': 'a', 'duration_ms': 2.5, 'args': {'tool': 'b'}}", "1 call 2500us a"),
        (r#"{"msg":"x","mcp":{"tool":{"name":"a"}},"elapsed_seconds":0.5}"#, "1 call 500000us a"),
        (r#"{"fields":{"message":"x","tool":"a","took":"3ms"}}"#, "1 call 3000us a"),
        (r#"{"msg":"x","args":{"tool":"hammer"},"n":1,"tools/call":1}"#, ""),
        (r#"{"msg":"x","tool":"two words","duration_ms":1}"#, ""),
        (r#"{"tools":[1,2],"msg":"listed"}"#, ""),
        // Logging libraries.
        (
            r#"{"level":30,"time":1,"pid":1,"hostname":"h","tool":"a","responseTime":7,"msg":"end"}"#,
            "1 call 7000us a",
        ),
        (
            r#"{"level":"info","ts":1.5,"caller":"x","msg":"end","tool":"a","duration":0.25}"#,
            "1 call 250000us a",
        ),
        (r#"{"time":"t","level":"INFO","msg":"end","tool":"a","duration":250000}"#, "1 call 250us a"),
        (r#"{"level":"info","elapsed":0.5,"time":"t","message":"end","tool":"a"}"#, "1 call 500us a"),
        (r#"{"duration":3,"level":"info","message":"end","timestamp":"t","tool":"a"}"#, "1 call 3000us a"),
        (r#"{"duration":3,"level":"info","event":"end","timestamp":"t","tool":"a"}"#, "1 call a"),
        (r#"{"duration":3,"levelname":"INFO","message":"end","asctime":"t","tool":"a"}"#, "1 call a"),
    ] {
        assert_eq!(run(&Lines::untimed(line)).join("; "), found, "{line}");
    }
}

#[test]
fn call_logged_twice_by_mcp_go_counts_once() {
    for [tool, request] in [
        [
            "mcp.tool mcp.tool.name=a duration_s=0.25 outcome=",
            "mcp.request mcp.method=tools/call duration_s=0.3 outcome=",
        ],
        [
            "mcp.tool tool.name=x mcp.tool.name=a duration_s=0.25 outcome=",
            "mcp.request mcp.method=tools/call duration_s=0.3 outcome=",
        ],
    ] {
        let text = format!(
            "{tool}ok\n{request}ok\n{tool}error_result\n{request}ok\n{tool}error error=\"x\"\n{request}error error=\"x\"\n\
             {request}error error=\"tool 'b' not found: tool not found\"\nmcp.request mcp.method=ping duration_s=1 outcome=error"
        );
        let name = if tool.contains(" tool.name") { "x" } else { "a" };
        let expected = [
            format!("1 call 250000us {name}"),
            format!("3 call tool 250000us {name}"),
            format!("5 call tool 250000us {name}"),
            "7 call unknown_tool b".to_owned(),
        ];
        assert_eq!(run(&Lines::untimed(&text)), expected);
    }
}

#[test]
fn opentelemetry_spans_are_calls() {
    let python = r#"{"name": "tools/call a", "context": {"trace_id": "0x1", "span_id": "0x2"}, "kind": "SpanKind.SERVER", "parent_id": null, "start_time": "2026-01-01T00:00:00.000000Z", "end_time": "2026-01-01T00:00:00.250000Z", "status": {"status_code": "ERROR", "description": "boom"}, "attributes": {"mcp.method.name": "tools/call", "gen_ai.tool.name": "a"}}"#;
    let inner = r#"{"name": "tools/call a", "context": {"trace_id": "0x1", "span_id": "0x3"}, "parent_id": "0x2", "start_time": "2026-01-01T00:00:00.010000Z", "end_time": "2026-01-01T00:00:00.240000Z", "status": {"status_code": "UNSET"}, "attributes": {"mcp.method.name": "tools/call", "gen_ai.tool.name": "a"}}"#;
    let other = r#"{"name": "tools/list", "context": {"span_id": "0x4"}, "parent_id": null, "start_time": "2026-01-01T00:00:00Z", "end_time": "2026-01-01T00:00:01Z", "status": {"status_code": "UNSET"}, "attributes": {"mcp.method.name": "tools/list", "gen_ai.tool.name": ""}}"#;
    assert_eq!(run(&Lines::untimed(python)), ["1 call tool 250000us a"]);
    assert_eq!(run(&Lines::untimed(other)), [] as [&str; 0]);
    assert_eq!(run(&Lines::untimed(&format!("{inner}\n{python}"))), ["2 call tool 250000us a"]);
    let go = r#"{"Name":"tools/call a","SpanContext":{"TraceID":"1","SpanID":"2"},"Parent":{"SpanID":"0000000000000000"},"SpanKind":2,"StartTime":"2026-01-01T00:00:00Z","EndTime":"2026-01-01T00:00:00.5Z","Attributes":[{"Key":"mcp.method.name","Value":{"Type":"STRING","Value":"tools/call"}}],"Status":{"Code":"Unset","Description":""}}"#;
    assert_eq!(run(&Lines::untimed(go)), ["1 call 500000us a"]);
    let span = |id: u32| {
        format!(
            r#"{{"name":"tools/call","spanId":"{id}","startTimeUnixNano":"1700000000000000000","endTimeUnixNano":"1700000000100000000","attributes":[{{"key":"mcp.method.name","value":{{"stringValue":"tools/call"}}}},{{"key":"gen_ai.tool.name","value":{{"stringValue":"t{id}"}}}}],"status":{{"code":2}}}}"#
        )
    };
    let otlp = format!(r#"{{"resourceSpans":[{{"scopeSpans":[{{"spans":[{},{}]}}]}}]}}"#, span(1), span(2));
    assert_eq!(run(&Lines::untimed(&otlp)), ["1 call tool 100000us t1", "1+2 call tool 100000us t2"]);
}

#[test]
fn spans_that_close_are_calls() {
    let lines = Lines::untimed(
        "2026-01-01T00:00:00Z  INFO tools/call{tool=a}:a{x=\"}\"}: srv: close time.busy=1.00ms time.idle=2.00ms\n\
         2026-01-01T00:00:00Z  INFO tools/call{tool=a status=\"ok\"}: srv: close time.busy=164µs time.idle=31.4µs\n\
         2026-01-01T00:00:00Z  INFO tools/call{tool=\"b\" status=\"error\"}: srv: close time.busy=1s time.idle=1s\n\
         2026-01-01T00:00:00Z  INFO serve_inner: rmcp::service: close time.busy=1s time.idle=1s\n\
         2026-01-01T00:00:00Z  INFO serve_inner:c{k=Some(\"z\")}: srv: close time.busy=1s time.idle=1s\n\
         2026-01-01T00:00:00Z  INFO serve_inner:list_tools: srv: close time.busy=1s time.idle=1s",
    );
    // Without `parse` the header is part of the message; only the text after it matters.
    let mut state = ExtractState::default();
    let mut batch = lines.batch(0, lines.rows.len());
    for row in &mut batch.rows {
        let text = batch.text.stored(row.raw);
        let at = memchr::memmem::find(text, b"close").unwrap();
        row.message = row.raw.slice(at, text.len());
    }
    Extract::tools().apply(&mut state, &mut batch, 0);
    assert_eq!(summarize(&batch), ["2 call 195us a", "3 call tool 2000000us b", "5 call 2000000us c"]);
}

#[test]
fn structured_starts_and_ends_pair_by_id_else_by_name() {
    let lines = Lines::untimed(
        "tool call started tool=a request_id=1\n\
         tool call started tool=a request_id=2\n\
         cache missed tool=a request_id=2\n\
         tool call finished tool=a request_id=2 duration_ms=5\n\
         tool call failed tool=a request_id=1 error=x\n\
         tool call started tool=b\n\
         Error calling tool 'b'\n\
         tool call failed tool=b error=x duration_ms=1\n\
         tool call started tool=c",
    );
    assert_eq!(
        run(&lines),
        ["4 call 5000us a", "5 call tool a", "7 tool b", "8 call 1000us b", "9+1 call c"],
        "an error counts once, whichever line reports it first"
    );
}

#[test]
fn custom_rules_take_precedence() {
    let rule = |regex: &str, kind| custom_rule::RuleSettings {
        regex: Some(regex.into()),
        kind,
        ..Default::default()
    };
    let rules = [
        rule(r"(?P<tool>\w+) finished in (?P<duration:ms>\d+)", None),
        rule(r"(?<tool>\w+) went wrong: (?<error>.*)", Some(custom_rule::RuleKind::End)),
        rule(r"run (?<tool>\w+) (?<id>#\d+)", Some(custom_rule::RuleKind::Start)),
    ];
    let rules = rules.iter().map(|r| ExtractRule::new(r).unwrap()).collect();
    let stage = Extract::new(true, rules);
    let lines = Lines::untimed(
        "a finished in 12\n\
         run b #1\n\
         b went wrong: Request timed out\n\
         Tool 'a' completed in 5ms\n\
         run c #2",
    );
    assert_eq!(run_with(&stage, &lines, &[]), ["1 call 12000us a", "3 call timeout b", "5+1 call c"]);
}

#[test]
fn rule_errors_are_reported_with_their_location() {
    for (regex, place, message) in [
        ("(?<tol>x)", 3..6, "unknown group `tol`"),
        ("(?<tool:int>x)", 3..11, "a group `tool` cannot be of type `int`"),
        ("(?<duration:x>x)", 3..13, "a group `duration` cannot be of type `x`"),
        ("(?<tool", 0..7, "a group's name is not closed"),
        ("(", 0..1, "not a regular expression: unclosed group"),
    ] {
        let (range, text, _) =
            ExtractRule::new(&custom_rule::RuleSettings { regex: Some(regex.into()), ..Default::default() })
                .unwrap_err()
                .cause;
        assert_eq!((range, text.as_str()), (place, message), "{regex}");
    }
}

#[test]
fn open_calls_are_lost_when_the_container_exits() {
    let lines = Lines::untimed(
        "tool call started tool=a\n\
         tool call finished tool=a duration_ms=5\n\
         tool call started tool=b\n\
         [demo] Handler called: call_tool c with {}",
    );
    let stage = Extract::tools();
    let mut state = stage.new_state();
    let mut batch = lines.batch(0, 4);
    stage.apply(&mut state, &mut batch, 0);
    let mut end = lines.batch(0, 0);
    stage.flush(&mut state, &mut end, 0, FlushReason::ContainerExit);
    assert_eq!(summarize(&end), ["3+1 call lost b", "4+1 call c"]);
    assert_eq!(end.counts.emitted, 2);
    assert_eq!(state.coverage(&batch.origins[0].origin), [false; 3].into(), "a restart resets the coverage");
}

#[test]
fn losing_a_counted_call_emits_a_separate_event() {
    let structured = |name: &str| {
        format!(r#"{{"event":"request_start","method":"tools/call","payload":"{{\"name\":\"{name}\"}}"}}"#)
    };
    // The first call of a run is counted on timeout, long before the container exits.
    let lines = Lines::clocked(&format!("0 {}\n40000 noise", structured("a")));
    assert_eq!(
        run_until(&Extract::tools(), &lines, &[1], FlushReason::ContainerExit),
        ["1+1 call a", "1+late 1 lost a"]
    );
    assert_eq!(run_until(&Extract::tools(), &lines, &[], FlushReason::EndOfInput), ["1+1 call a"]);
    // A request is counted immediately. This server logs its responses, so a missing one means a lost call.
    let rpc = r#"read: {"jsonrpc":"2.0","id":2,"method":"tools/call","params":{"name":"a"}}"#;
    let answer = r#"{"jsonrpc":"2.0","id":1,"result":{}}"#;
    for (before, found) in [
        (format!("write: {answer}"), &["2 call a", "2+late 1 lost a"][..]),
        (format!("read: {answer}"), &["2 call a"]),
        ("no answer is ever printed".to_owned(), &["2 call a"]),
    ] {
        let lines = Lines::untimed(&format!("{before}\n{rpc}"));
        for cuts in [&[][..], &[1], &[1, 2]] {
            assert_eq!(
                run_until(&Extract::tools(), &lines, cuts, FlushReason::ContainerExit),
                found,
                "{before}"
            );
        }
    }
}

#[test]
fn call_that_may_be_lost_is_pending_but_does_not_block() {
    let lines = Lines::untimed(
        "write: {\"jsonrpc\":\"2.0\",\"id\":1,\"result\":{}}\n\
         read: {\"jsonrpc\":\"2.0\",\"id\":2,\"method\":\"tools/call\",\"params\":{\"name\":\"a\"}}\n\
         write: {\"jsonrpc\":\"2.0\",\"id\":2,\"result\":{}}",
    );
    let stage = Extract::tools();
    let mut state = stage.new_state();
    stage.apply(&mut state, &mut lines.batch(0, 2), 0);
    assert_eq!(state.pending_keys(), [EventKey { seq: 2, index: 1 }.to_late()]);
    stage.apply(&mut state, &mut lines.batch(2, 3), 0);
    assert_eq!(state.pending_keys(), []);
}

#[test]
fn exited_container_has_no_calls_in_flight() {
    let lines = Lines::untimed("tool call finished tool=a duration_ms=5\ntool call started tool=b");
    let stage = Extract::tools();
    let mut state = stage.new_state();
    let mut batch = lines.batch(0, 2);
    stage.apply(&mut state, &mut batch, 0);
    let running = |batch: &Batch| batch.calls.last().unwrap().running.as_ref().map(Vec::len);
    assert_eq!(running(&batch), Some(1));
    let mut end = lines.batch(0, 0);
    stage.flush(&mut state, &mut end, 0, FlushReason::ContainerExit);
    assert_eq!(running(&end), Some(0));
    assert_eq!(
        (summarize(&end), end.rows[0].level),
        (vec!["2+1 call lost b".to_owned()], Some(Level::Error))
    );
}

#[test]
fn python_repr_messages_are_correlated() {
    let text = "Received message: root=JSONRPCRequest(method='tools/call', params={'name': 'a'}, jsonrpc='2.0', id=4)\n\
                Sending message: root=JSONRPCResponse(jsonrpc='2.0', id=4, result={'isError': True})";
    assert_eq!(run(&Lines::untimed(text)), ["1 call a", "2 tool a"]);
}

/// Returns the records that finish calls, with their outcomes.
fn finished_calls(lines: &Lines, end: FlushReason) -> Vec<String> {
    let stage = Extract::tools();
    let (mut memory, mut out) = (stage.new_state(), Vec::new());
    for at in 0..=lines.rows.len() {
        let mut batch = lines.batch(at, (at + 1).min(lines.rows.len()));
        match at == lines.rows.len() {
            true => stage.flush(&mut memory, &mut batch, 0, end),
            false => stage.apply(&mut memory, &mut batch, 0),
        }
        for row in 0..batch.rows.len() {
            if let Value::Text(went) = batch.value(row, Field::TOOL_END) {
                out.push(format!("{} {}", batch.rows[row].key.seq, String::from_utf8_lossy(went)));
            }
        }
    }
    out
}

#[test]
fn call_finishes_once_on_its_most_complete_end_line() {
    let rpc = |id: u32| {
        format!(
            "{id}000 read: {{\"jsonrpc\":\"2.0\",\"id\":{id},\"method\":\"tools/call\",\"params\":{{\"name\":\"a\"}}}}\n\
             {id}001 write: {{\"jsonrpc\":\"2.0\",\"id\":{id},\"result\":{{\"isError\":true}}}}\n"
        )
    };
    for (text, end, found) in [
        ("1 Tool 'a' completed in 5ms\n2 Tool 'a' failed after 5ms: x".to_owned(), FlushReason::EndOfInput, "1 ok, 2 tool"),
        // The first response shows that the server logs responses.
        (rpc(1) + &rpc(2), FlushReason::EndOfInput, "1 ok, 4 tool"),
        (rpc(1) + rpc(2).lines().next().unwrap(), FlushReason::ContainerExit, "1 ok, 3 lost"),
        (rpc(1) + rpc(2).lines().next().unwrap(), FlushReason::EndOfInput, "1 ok"),
        // The same applies to durations.
        (
            "1 tool_call: a\n2 tool_duration: a 3ms\n3 tool_call: a\n4 tool_error: a x\n5 tool_duration: a 3ms".to_owned(),
            FlushReason::EndOfInput,
            "1 ok, 5 tool",
        ),
        ("1 Handler called: call_tool a with {}".to_owned(), FlushReason::EndOfInput, "1 ok"),
        ("1 Error calling tool 'a'".to_owned(), FlushReason::EndOfInput, ""),
    ] {
        assert_eq!(finished_calls(&Lines::timed(&text), end).join(", "), found, "{text}");
    }
}

#[test]
fn oldest_open_call_is_evicted_at_the_limit() {
    let mut text = String::new();
    for n in 0..MAX_OPEN_CALLS + 2 {
        text.push_str(&format!("5 [demo] Handler called: call_tool t{n} with {{}}\n"));
    }
    let lines = Lines::clocked(&text);
    let stage = Extract::tools();
    let mut state = stage.new_state();
    let mut batch = lines.batch(0, lines.rows.len());
    stage.apply(&mut state, &mut batch, 0);
    assert_eq!(batch.counts.evicted, 2);
    assert_eq!(state.open, MAX_OPEN_CALLS);
    let found = summarize(&batch);
    assert_eq!(found[..2], ["1+1 call t0", "2+1 call t1"]);
}

#[test]
fn unused_names_are_removed() {
    let stage = Extract::tools();
    let mut state = stage.new_state();
    for round in 0..4 {
        let text: Vec<String> = (0..state::MAX_NAMES).map(|n| format!("tool_call: t{round}x{n}")).collect();
        let lines = Lines::untimed(&text.join("\n"));
        let mut batch = lines.batch(0, lines.rows.len());
        stage.apply(&mut state, &mut batch, 0);
        assert_eq!(
            summarize(&batch).last(),
            Some(&format!("{0} call t{round}x{1}", state::MAX_NAMES, state::MAX_NAMES - 1))
        );
    }
    let saved = state.save();
    assert!(saved["names"].as_array().unwrap().len() <= 2 * state::MAX_NAMES);
}

#[test]
fn calls_correlate_across_streams_but_not_containers() {
    let stage = Extract::tools();
    let mut state = stage.new_state();
    let lines = Lines::untimed(
        "Handler called: call_tool a with {}\nTool 'a' completed in 5ms\nTool 'a' completed in 5ms",
    );
    let mut batch = lines.batch(0, 3);
    let other = SharedOrigin::new(Origin { deployment: Some("other".into()), ..Origin::default() });
    batch.origins.push(other);
    batch.rows[0].stream = crate::base::event::OutputStream::Stderr;
    batch.rows[1].origin = 1;
    stage.apply(&mut state, &mut batch, 0);
    assert_eq!(summarize(&batch), ["2 call 5000us a", "3 call 5000us a"]);
    assert_eq!(state.containers.len(), 2);
    assert_eq!(state.containers[1].open.len() + state.containers[0].open.len(), 0);
    assert_eq!(state.coverage(&batch.origins[1].origin), [true; 3].into());
}

#[test]
fn exported_records_are_left_unchanged() {
    let lines = Lines::untimed("tool_call: a");
    let stage = Extract::tools();
    let mut batch = lines.batch(0, 1);
    batch.rows[0].flags.set(RowFlags::EXTRACTED);
    stage.apply(&mut stage.new_state(), &mut batch, 0);
    assert_eq!(summarize(&batch), [] as [&str; 0]);
}

#[test]
fn errors_without_a_level_get_level_error() {
    let lines = Lines::untimed("Error calling tool 'a'\ntool_error: a x\nTool 'a' completed in 1ms");
    let stage = Extract::tools();
    let mut batch = lines.batch(0, 3);
    batch.rows[1].level = Some(Level::Info);
    stage.apply(&mut stage.new_state(), &mut batch, 0);
    let levels: Vec<_> = batch.rows.iter().map(|row| row.level).collect();
    assert_eq!(levels, [Some(Level::Error), Some(Level::Info), None]);
}

#[test]
fn state_of_another_version_is_rejected() {
    assert!(ExtractState::restore(&serde_json::json!({ "version": 99 })).is_err());
    assert!(ExtractState::restore(&serde_json::json!({ "version": 1 })).is_err());
}

#[test]
fn lines_that_are_centuries_apart_count_like_other_distant_ones() {
    for (first, second) in [
        ("Error calling tool 'a'", "tool_error: a x"),
        ("tool call started tool=a", "tool call finished tool=a duration_ms=5"),
    ] {
        let [distant, centuries] = [0, -9_000_000_000_000_i64].map(|time| {
            let lines = Lines::clocked(&format!("7000000000000 {first}\n{time} {second}"));
            run_with(&Extract::tools(), &lines, &[])
        });
        assert_eq!(centuries, distant);
    }
}

proptest::proptest! {
    #[test]
    fn nothing_panics_and_batch_boundaries_do_not_matter(
        picks in proptest::collection::vec((0usize..24, 0i64..50_000), 1..40), cut in 0usize..40
    ) {
        let pieces = [
            "tool_call: a", "tool_error: a x", "tool_duration: a 3ms", "Tool 'a' completed in 5ms",
            "Tool 'b' failed after 5ms: x", "Error calling tool 'a'", "Handler called: call_tool a with {}",
            "Processing request of type CallToolRequest", "Request tools/call completed in 5ms",
            "tool call started tool=a", "tool call finished tool=a duration_ms=5", "tool failed tool=a error=x",
            "event=request_start method=tools/call payload={\"name\":\"a\"}",
            "event=request_success method=tools/call duration_ms=5",
            r#"{"jsonrpc":"2.0","id":1,"method":"tools/call","params":{"name":"a"}}"#,
            r#"{"jsonrpc":"2.0","id":1,"result":{}}"#, "noise", "- Calling tool a with arguments: {}",
            "> Calling tool a took: 5ms", "{\"tool\":\"\\u0061",
            "Running tool a", "tool a done (3ms)", "a failed: x", "Child stderr: tool b done (3ms)",
        ];
        let mut time = 0;
        let text: Vec<String> = picks.iter().map(|(pick, step)| {
            time += step;
            format!("{time} {}", pieces[*pick])
        }).collect();
        let lines = Lines::clocked(&text.join("\n"));
        let stage = Extract::tools();
        let cut = cut.min(lines.rows.len());
        for end in [FlushReason::EndOfInput, FlushReason::ContainerExit] {
            let whole = run_until(&stage, &lines, &[], end);
            proptest::prop_assert_eq!(run_until(&stage, &lines, &[cut], end), whole);
        }
    }

    #[test]
    fn arbitrary_input_does_not_panic(line in "\\PC*tool.{0,9}[{}\"'=:]\\PC*|.*jsonrpc.*|\\PC*CallTool\\PC*") {
        for prefix in ["", "tool_call:", "tool_duration: a ", "Tool '", "{\"tool\":", "{\"jsonrpc\":", "{'tool': "] {
            run_with(&Extract::tools(), &Lines::untimed(&format!("{prefix}{line}").replace('\n', " ")), &[]);
        }
    }
}

#[test]
fn a_line_about_one_tool_does_not_silence_the_others() {
    let search = r#"{"level":"info","msg":"done","tool":"search","duration_ms":5,"isError":false}"#;
    for other in [
        "INFO user asks: what does tool_call: foo mean",
        "Tool 'foo' completed in 3.00ms",
        r#"{"jsonrpc":"2.0","id":1,"method":"tools/call","params":{"name":"foo"}}"#,
    ] {
        let text = [&[search; 5][..], &[other], &[search; 20]].concat().join("\n");
        let mut calls = BTreeMap::new();
        for line in run(&Lines::untimed(&text)).iter().filter(|line| line.contains("call")) {
            *calls.entry(line.rsplit(' ').next().unwrap().to_owned()).or_insert(0) += 1;
        }
        assert_eq!(calls, BTreeMap::from([("foo".to_owned(), 1), ("search".to_owned(), 25)]), "{other}");
    }
}

#[test]
fn source_code_in_a_stack_trace_is_not_a_call() {
    let lines = Lines {
        rows: vec![
            (None, "tool_call: calc".to_owned()),
            (None, "Error calling tool 'calc'\nTraceback (most recent call last):\n  File \"/srv/x.py\", line 3, in calc\n    audit(\"tool_call: calc\")\nValueError: bad".to_owned()),
        ],
        engine: false,
    };
    assert_eq!(run(&lines), ["1 call calc", "2 tool calc"]);
}

#[test]
fn each_sentence_counts_on_its_own_line() {
    let lines = Lines::untimed("tool a done (1ms)\ntool b threw: x\ntool b done (2ms)");
    assert_eq!(run(&lines), ["1 call 1000us a", "2 call tool b", "3 call 2000us b"]);
}

#[test]
fn call_of_a_failure_counts_once_successes_are_logged() {
    let lines = Lines::untimed("tool a threw: x\ntool b threw: x\ntool b done (2ms)");
    assert_eq!(
        run(&lines),
        ["1 tool a", "2 tool b", "1+late 1 call a", "2+late 1 call b", "3 call 2000us b"]
    );

    let (stage, mut state) = (Extract::tools(), ExtractState::default());
    stage.apply(&mut state, &mut lines.batch(0, 2), 0);
    assert_eq!(state.pending_keys(), [1, 2].map(|seq| EventKey { seq, index: 1 }.to_late()));
    stage.apply(&mut state, &mut lines.batch(2, 3), 0);
    assert_eq!(state.pending_keys(), []);
}

#[test]
fn failure_ends_the_newest_call_and_leaves_other_failures_to_the_framework() {
    let text = "Running tool a\nRunning tool a\nError in tool a: x\nRunning tool a\nError calling tool 'a'";
    assert_eq!(run(&Lines::untimed(text)), ["3 call tool a", "5 tool a", "1+1 call a", "4+1 call a"]);
}

#[test]
fn sentence_and_framework_report_one_failure() {
    let (own, framework) = ("Error in tool a: x", "Error calling tool 'a'");
    let started = ["Running tool a", "Running tool a", own, framework].join("\n");
    assert_eq!(run(&Lines::untimed(&started)), ["3 call tool a", "1+1 call a"]);
    let rejected = ["Invalid arguments for tool 'a'", own, framework].join("\n");
    assert_eq!(run(&Lines::untimed(&rejected)), ["1 invalid_params a", "2 tool a"]);
}

#[test]
fn uncounted_sentences_of_a_checkpoint_count() {
    let sentence = |seq: u64, is_start: bool, error: Option<&str>| {
        let record = RecordRef {
            key: EventKey { seq, index: 1 }.to_late(),
            engine_time: NO_TIME,
            timestamp: NO_TIME,
            ..RecordRef::default()
        };
        serde_json::json!({
            "record": record, "name": 0, "shape": seq, "is_start": is_start, "error": error,
            "has_outcome": error.is_some(), "duration": null,
        })
    };
    let saved = serde_json::json!({ "version": 1, "names": ["a"], "containers": [{
        "key": "demo", "origin": { "deployment": "demo", "labels": [] }, "used": 0, "changes": 0,
        "authority": [255, 255, 255], "told": 0, "ended": 0, "worded": false, "done": [], "open": [],
        "sentences": {
            "candidates": [sentence(1, true, None), sentence(2, false, Some("timeout"))],
            "confirmed": false, "has_starts": true, "has_successes": false,
        },
    }]});
    let lines = Lines::untimed("read\nread\ntool b done (1ms)");
    let restored = || ExtractState::restore(&ExtractState::restore(&saved).unwrap().save()).unwrap();
    assert_eq!(restored().pending_keys().len(), 2);

    let (mut next, mut end) = (lines.batch(2, 3), lines.batch(0, 0));
    Extract::tools().apply(&mut restored(), &mut next, 0);
    Extract::tools().flush(&mut restored(), &mut end, 0, FlushReason::EndOfInput);
    assert_eq!(summarize(&next), ["2+late 1 call timeout a", "3 call 1000us b"]);
    assert_eq!(summarize(&end), ["2+late 1 call timeout a"]);
}

#[test]
fn fastmcp_reports_each_failure_once_with_its_class() {
    let traceback =
        "Error validating tool 'a'\nTraceback (most recent call last):\n  File \"a.py\", line 1, in a\n";
    let limit = "Tool 'a' timed out after 5.0s. Consider using task=True for long-running operations.";
    for (records, expected) in [
        (vec!["Error validating tool 'a'".to_owned()], "1 invalid_params a"),
        (vec!["Error validating tool 'a': 2 validation errors for call[a]".to_owned()], "1 invalid_params a"),
        (
            vec![format!("{traceback}ValidationError: 1 validation error for\n  call[a]")],
            "1 invalid_params a",
        ),
        (vec![format!("{traceback}ValidationError: 1 validation error for Order")], "1 tool a"),
        (vec![limit.to_owned(), "Error calling tool 'a'".to_owned()], "1 timeout a"),
        (vec!["Tool 'a' requires a client capability the client did not declare".to_owned()], "1 protocol a"),
        (vec!["Error calling sampling tool 'a'".to_owned()], ""),
    ] {
        let rows = records.iter().map(|record| (None, record.clone())).collect();
        assert_eq!(run(&Lines { rows, engine: false }).join(", "), expected, "{records:?}");
    }
}

#[test]
fn sentence_without_a_recognised_end_is_not_lost() {
    let lines = Lines::untimed(&("Running tool a\ntool a done\n".repeat(3) + "Running tool a\nall is well"));
    let found = run_until(&Extract::tools(), &lines, &[], FlushReason::ContainerExit);
    assert_eq!(found[3..], ["7+1 call a"]);
}

#[test]
fn csharp_sdk_lines_count_each_call_once() {
    let text = r#"@ called.
"add" completed. IsError = False.
@ completed in 2.5ms.
"add" completed. IsError = True.
@ completed in 3ms.
"add" threw an unhandled exception.
@ completed in 4ms.
GetPrompt "greet" threw an unhandled exception.
@ failed in 5ms.
"add" completed. IsError = False."#
        .replace('@', "Server (Sums 2.0) method 'tools/call' request handler");
    assert_eq!(
        run(&Lines::untimed(&text)),
        [
            "2 call add",
            "3 2500us add",
            "4 call tool add",
            "5 3000us add",
            "7 call tool 4000us add",
            "10 call add",
            "9+1 call protocol 5000us"
        ]
    );
}

#[test]
fn label_names_the_tool_of_a_heading() {
    let call =
        "Tool started - User: ann, ToolName: ship\nTool done - User: ann, ToolName: ship, Duration: 3ms\n";
    let counts = run(&Lines::untimed(&call.repeat(3)));
    assert_eq!(counts.len(), 3, "{counts:?}");
    assert!(counts.iter().all(|count| count.ends_with("call 3000us ship")), "{counts:?}");
    assert!(run(&Lines::untimed(&"Tool call permitted - User: ann, ToolName: ship\n".repeat(3))).is_empty());
}

#[test]
fn label_is_no_tool() {
    for line in [
        "Tool call completed - name: ship, output: done",
        "Tool call completed, name: 'ship'",
        "Tool call completed - id: 7, name: ship",
        "[shop] Tool call completed | tool_name: ship",
        "Tool call completed: ship, name: Ann",
    ] {
        let counts = run(&Lines::untimed(&format!("{line}\n").repeat(3)));
        assert_eq!(counts.len(), 3, "{line}: {counts:?}");
        assert!(counts.iter().all(|count| count.ends_with("call ship")), "{line}: {counts:?}");
    }
}

#[test]
fn printed_proposal_is_no_call() {
    let calls = |document: serde_json::Value| {
        run(&Lines { rows: vec![(None, format!("{document:#}"))], engine: false }).len()
    };
    assert_eq!(calls(serde_json::json!({"tool": "erase", "args": {"row": 1}})), 0);
    assert_eq!(calls(serde_json::json!({"action": "call_tool", "tool": "erase"})), 0);
    assert_eq!(calls(serde_json::json!({"tool": "erase", "duration_ms": 3})), 1);
    assert_eq!(calls(serde_json::json!({"event": "tool_call", "tool": "erase"})), 1);
}

#[test]
fn audit_sentence_has_its_outcome_after_the_caller() {
    let text = ["ok", "failed (trace 7)", "ok"]
        .map(|end| format!("Tool 'ship' (write) invoked by user ann: {end}\n"));
    let counts = run(&Lines::untimed(&text.concat()));
    assert_eq!(counts.iter().filter(|count| count.contains("call")).count(), 3, "{counts:?}");
    assert_eq!(counts.iter().filter(|count| count.ends_with("tool ship")).count(), 1, "{counts:?}");
}

/// A line of `mcpp wrap` about call `id` of `tool`, with further members.
fn call_line(message: &str, id: u32, tool: &str, more: &str) -> String {
    format!(
        r#"{{"time":"t","level":"info","logger":"mcpp.wrap","message":"tool call {message}","mcpp.call":"p-{id}","gen_ai.tool.name":"{tool}"{more}}}"#
    )
}

const START_LINE: &str =
    r#"{"time":"t","level":"info","logger":"mcpp.proxy","message":"watching tool calls"}"#;

/// What servers log for a failing call of `a`, before and after it runs.
const OWN_LINES: [[&str; 2]; 5] = [
    ["tool_call: a", "tool_error: a no stock"],
    ["Processing request of type CallToolRequest", "Error calling tool 'a'"],
    ["noise", r#"{"msg":"tool call failed","tool":"a","duration_ms":1,"error":"no stock"}"#],
    [
        r#"received {"jsonrpc":"2.0","id":1,"method":"tools/call","params":{"name":"a"}}"#,
        r#"sent {"jsonrpc":"2.0","id":1,"result":{"isError":true}}"#,
    ],
    ["Calling tool: a", "Error in tool a: no stock"],
];

#[test]
fn own_lines_count_nothing_after_the_start_line() {
    for [begin, end] in OWN_LINES {
        let failed = |id| call_line("failed", id, "a", r#","duration_ms":2.5,"error.type":"cancelled""#);
        let text = [START_LINE, begin, end, &failed(1), begin, &failed(2), end, begin, end].join("\n");
        let found = run_until(&Extract::tools(), &Lines::untimed(&text), &[1, 5], FlushReason::ContainerExit);
        assert_eq!(found, ["4 call cancelled 2500us a", "6 call cancelled 2500us a"], "{begin}");
    }
}

#[test]
fn first_call_counts_once_without_the_start_line() {
    for [begin, end] in OWN_LINES {
        for service in ["", r#","service.name":"shop""#] {
            let failed = |id| call_line("failed", id, "a", &format!(r#","duration_ms":2{service}"#));
            let running = call_line("running", 1, "a", service);
            for first in [[begin, end, &failed(1)], [begin, &failed(1), end], [begin, &running, &failed(1)]] {
                let lines = Lines::untimed(&[first, [begin, end, &failed(2)]].concat().join("\n"));
                let (stage, mut batch) = (Extract::tools(), lines.batch(0, 6));
                batch.origins[0] = SharedOrigin::new(Origin::default());
                let mut state = stage.new_state();
                stage.apply(&mut state, &mut batch, 0);
                stage.flush(&mut state, &mut batch, 0, FlushReason::ContainerExit);
                let found = summarize(&batch).join(" ");
                assert_eq!(
                    ["call", "tool", "us", "lost"].map(|word| found.matches(word).count()),
                    [2, 2, 2, 0],
                    "{first:?}: {found}"
                );
            }
        }
    }
}

#[test]
fn start_line_counts_earlier_calls_and_covers_all_signals() {
    let text =
        ["Handler called: call_tool a with {}", START_LINE, &call_line("finished", 1, "a", "")].join("\n");
    assert_eq!(run(&Lines::untimed(&text)), ["1+1 call a", "3 call a"]);
    let mut batch = Lines::untimed(START_LINE).batch(0, 1);
    Extract::tools().apply(&mut ExtractState::default(), &mut batch, 0);
    assert_eq!(
        (batch.calls[0].shows.into(), batch.calls[0].running.as_ref().map(Vec::len)),
        ([true; 3], Some(0))
    );
}

#[test]
fn text_in_a_call_line_counts_nothing() {
    let quoted = r#","gen_ai.tool.call.result":"tool_error: b x Tool 'c' completed in 1ms","tool":"d""#;
    let text = [
        call_line("finished", 1, "a", quoted),
        call_line("finished", 2, r"x\ntool_call: forged", ""),
        call_line("refused", 3, "a", quoted),
    ];
    assert_eq!(run(&Lines::untimed(&text.join("\n"))), ["1 call a", "2 call"]);
}

#[test]
fn running_call_counts_at_its_end_unless_withdrawn() {
    let running =
        |id, tool| format!("10000 {}\n", call_line("running", id, tool, r#","mcpp.elapsed_ms":10000"#));
    let text = [running(1, "a"), running(2, "b"), running(3, "c")].concat()
        + &format!("90000 {}\n", call_line("withdrawn", 2, "", ""))
        + &format!("95000 {}\n", call_line("finished", 1, "a", r#","duration_ms":95000"#));
    let lines = Lines::clocked(&text);
    assert_eq!(run(&lines), ["5 call 95000000us a", "3+late 1 call c"]);
    assert_eq!(
        run_until(&Extract::tools(), &lines, &[4], FlushReason::ContainerExit),
        ["5 call 95000000us a", "3+late 1 call lost c"]
    );
    let (mut state, mut batch) = (ExtractState::default(), lines.batch(0, 5));
    Extract::tools().apply(&mut state, &mut batch, 0);
    let [call] = &batch.calls[0].running.as_ref().unwrap()[..] else { panic!("{:?}", batch.calls) };
    assert_eq!((call.tool.as_deref(), call.since), (Some("c"), batch.rows[0].timestamp - 10 * SECOND));
    assert!(
        state.pending_keys().iter().all(|key| key.is_late()),
        "a hung call must not hold back the checkpoint"
    );
}

#[test]
fn rule_takes_precedence_over_call_lines() {
    let rule =
        custom_rule::RuleSettings { regex: Some(r"(?<tool>\w+) finished".into()), ..Default::default() };
    let stage = Extract::new(true, vec![ExtractRule::new(&rule).unwrap()]);
    let text =
        [START_LINE, "a finished", &call_line("finished", 1, "a", ""), &call_line("finished", 2, "b", "")];
    assert_eq!(run_with(&stage, &Lines::untimed(&text.join("\n")), &[]), ["2 call a", "4 call b"]);
}

#[test]
fn service_name_applies_only_without_a_known_deployment() {
    let lines = Lines::untimed(&call_line("finished", 1, "a", r#","service.name":"shop""#));
    let file = "mcp-demo-0101-120000-0123abcd";
    for (deployment, container, expected) in [
        (None, None, Some("shop")),
        (Some(file), None, Some("shop")),
        (Some("given"), None, Some("given")),
        (None, Some("c0ffee"), None),
    ] {
        let mut batch = lines.batch(0, 1);
        let (deployment, container) = (deployment.map(str::to_owned), container.map(str::to_owned));
        let origin = SharedOrigin::new(Origin { deployment, container, ..Origin::default() });
        batch.origins[0] = origin.clone();
        batch.partition = Arc::new(PartitionId {
            key: "t/p".into(),
            name: format!("/logs/{file}.log"),
            path: None,
            identity: Identity::File,
            origin,
        });
        Extract::tools().apply(&mut ExtractState::default(), &mut batch, 0);
        assert_eq!(batch.origin(&batch.rows[0]).origin.deployment.as_deref(), expected);
        assert!(batch.calls.iter().all(|calls| calls.shows.calls == (calls.origin == batch.rows[0].origin)));
    }
}

#[test]
fn saved_formats_keep_their_meaning() {
    // As a release saved it: `a` is counted from timing lines, and its handler line has opened a call.
    let place = serde_json::json!({
        "key": { "seq": 0, "index": 1 }, "engine_time": NO_TIME, "timestamp": NO_TIME, "place": 0, "records": 1,
        "seed": "0", "stream": crate::base::event::OutputStream::None,
    });
    let saved = serde_json::json!({ "version": 1, "names": ["a"], "containers": [{
        "key": "demo", "origin": { "deployment": "demo", "labels": [] }, "used": 0, "changes": 0,
        "authority": [2, 2, 2], "nameless": [255, 255, 255], "tools": { "0": [2, 2, 2] },
        "told": 516, "ended": 4, "worded": false, "done": [],
        "open": [{
            "place": place, "last": NO_TIME, "last_seq": 0, "name": 0, "id": 0, "parent": 0, "starts": 512, "ends": 0,
            "errors": 0, "durations": 0, "views": [9, 0], "counted": false, "failed": false, "measured": false,
            "stub": false,
        }],
    }]});
    let mut state = ExtractState::restore(&saved).unwrap();
    assert_eq!(state.containers[0].best_rank, [CallFormat::Timing.rank(); 3].into());
    assert_eq!(state.containers[0].open[0].best_rank(), CallFormat::Handler.rank());
    let mut batch = Lines::untimed("tool_error: a x\nTool 'a' failed after 5ms: x").batch(0, 2);
    Extract::tools().apply(&mut state, &mut batch, 0);
    assert_eq!(summarize(&batch), ["2 call tool 5000us a"]);
    assert_eq!(state.save()["containers"][0]["tools"], saved["containers"][0]["tools"]);
}
