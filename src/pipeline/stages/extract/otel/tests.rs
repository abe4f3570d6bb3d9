use std::sync::LazyLock;

use proptest::prelude::*;
use serde_json::{Value as Json, json};

use super::super::state::ExtractState;
use super::super::{Extract, Scan};
use crate::base::event::{Batch, Field, FlushReason, SECOND, StageState};
use crate::pipeline::stages::testing::{self, show};

const SERVER: u8 = 2;
const CLIENT: u8 = 3;

/// A span of one millisecond in OTLP's JSON. Parent 0 is none.
fn span(name: &str, kind: u8, id: u64, parent: u64) -> Json {
    json!({
        "name": name, "kind": kind, "traceId": "1", "spanId": format!("{id:016x}"),
        "parentSpanId": format!("{parent:016x}"),
        "startTimeUnixNano": "1700000000000000000", "endTimeUnixNano": "1700000000001000000",
        "attributes": [attribute("mcp.method.name", if name.starts_with("POST") { "" } else { "tools/call" })],
    })
}

fn attribute(key: &str, value: &str) -> Json {
    json!({ "key": key, "value": { "stringValue": value } })
}

fn request(service: &str, spans: &[Json]) -> String {
    let resource = json!({ "attributes": [attribute("service.name", service)] });
    json!({ "resourceSpans": [{ "resource": resource, "scopeSpans": [{ "spans": spans }] }] }).to_string()
}

/// The stage, with its state saved and restored after every line.
#[derive(Default)]
struct Run {
    state: ExtractState,
    seq: u64,
}

impl Run {
    /// Reads a line with engine time 0 and returns the calls that it counts.
    fn read(&mut self, line: &str) -> Vec<String> {
        static STAGE: LazyLock<Extract> = LazyLock::new(Extract::tools);
        let mut batch = testing::batch(&[line]);
        self.seq += 1;
        (batch.rows[0].key.seq, batch.rows[0].engine_time) = (self.seq, 0);
        STAGE.apply(&mut self.state, &mut batch, 0);
        self.state = ExtractState::restore(&self.state.save()).unwrap();
        calls(&batch)
    }

    fn flush(&mut self, seconds: i64, reason: FlushReason) -> Vec<String> {
        let mut batch = testing::batch::<&str>(&[]);
        Extract::tools().flush(&mut self.state, &mut batch, seconds * SECOND, reason);
        calls(&batch)
    }
}

/// Each counted call as `TOOL` or `TOOL ERROR`.
fn calls(batch: &Batch) -> Vec<String> {
    let describe = |at| match batch.value(at, Field::TOOL_ERROR) {
        crate::base::event::Value::Missing => show(batch, at, "tool.name"),
        _ => format!("{} {}", show(batch, at, "tool.name"), show(batch, at, "tool.error")),
    };
    batch.alive().filter(|at| show(batch, *at, "tool.call") == "true").map(describe).collect()
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 200, ..crate::base::lexer::seeded() })]

    #[test]
    fn call_counts_once_in_any_order_and_with_repetitions(order in Just((0..12).collect::<Vec<usize>>()).prop_shuffle()) {
        let requests = [
            request("agent", &[span("tools/call stock_count", CLIENT, 1, 0)]),
            request("agent", &[span("MCP send tools/call stock_count", CLIENT, 2, 1)]),
            request("shop", &[span("POST /mcp tools/call", SERVER, 3, 2)]),
            request("shop", &[span("tools/call stock_count", SERVER, 4, 3)]),
            request("shop", &[span("delegate count", 1, 5, 4)]),
            request("shop", &[span("tools/call count", SERVER, 6, 5)]),
        ];
        let mut run = Run::default();
        let counted: Vec<String> = order.iter().flat_map(|at| run.read(&requests[at / 2])).collect();
        prop_assert_eq!(counted, ["stock_count"]);
        prop_assert!(run.state.pending_keys().is_empty());
    }
}

#[test]
fn call_below_another_services_call_counts_too() {
    let mut run = Run::default();
    assert!(run.read(&request("shop", &[span("tools/call ship", SERVER, 2, 1)])).is_empty());
    let mut counted = run.read(&request("gateway", &[span("tools/call shop_ship", SERVER, 1, 0)]));
    counted.sort();
    assert_eq!(counted, ["ship", "shop_ship"]);
}

#[test]
fn only_a_call_whose_parent_may_be_local_waits() {
    let (mut run, mut remote) = (Run::default(), span("tools/call a", SERVER, 2, 1));
    remote["flags"] = 0x300.into();
    assert_eq!(run.read(&request("shop", &[remote, span("tools/call b", SERVER, 3, 1)])), ["a"]);
    assert_eq!(run.state.pending_keys().len(), 1);
    assert!(run.flush(29, FlushReason::Idle).is_empty());
    assert_eq!(run.flush(30, FlushReason::Idle), ["b"]);
    assert!(run.read(&request("shop", &[span("tools/call c", SERVER, 4, 1)])).is_empty());
    assert_eq!(run.flush(0, FlushReason::EndOfInput), ["c"]);
}

#[test]
fn every_span_of_a_long_line_counts_even_if_too_many_wait() {
    let spans: Vec<Json> = (2..1502).map(|id| span("tools/call a", SERVER, id, 1)).collect();
    let mut run = Run::default();
    assert_eq!(run.read(&request("shop", &spans)).len(), 1500 - 1024);
    let keys: std::collections::BTreeSet<_> = run.state.pending_keys().into_iter().collect();
    assert_eq!(keys.len(), 1024);
    assert_eq!(run.flush(0, FlushReason::EndOfInput).len(), 1024);
}

#[test]
fn cycle_of_parents_ends() {
    let spans =
        [span("POST /", SERVER, 1, 2), span("POST /", SERVER, 2, 1), span("tools/call a", SERVER, 3, 1)];
    assert_eq!(Run::default().read(&request("shop", &spans)), ["a"]);
}

#[test]
fn failures_are_classified() {
    for (kind, code, status, expected) in [
        ("", "", json!({ "code": 1 }), "a"),
        ("", "200", json!({}), "a"),
        ("", "", json!({ "code": "STATUS_CODE_ERROR" }), "a tool"),
        ("tool_error", "", json!({ "code": 2 }), "a tool"),
        ("NotFoundError", "", json!({ "code": 2, "message": "Unknown tool: 'a'" }), "a unknown_tool"),
        ("", "-32602", json!({}), "a unknown_tool"),
        ("-32602", "-32602", json!({ "code": 2 }), "a invalid_params"),
        ("-32603", "", json!({ "code": 2 }), "a protocol"),
        ("lost", "", json!({ "code": 2 }), "a lost"),
    ] {
        let mut span = span("tools/call a", SERVER, 1, 0);
        span["attributes"] =
            json!([attribute("error.type", kind), attribute("rpc.response.status_code", code)]);
        span["status"] = status;
        assert_eq!(Run::default().read(&request("shop", &[span])), [expected], "{kind} {code}");
    }
}
