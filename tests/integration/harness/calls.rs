//! JSON-RPC messages for the relay's tests, and the calls that mcpp reads from the relay's log.

use serde_json::{Value, json};

use super::mcpp;

/// A `tools/call` request.
pub fn call(id: u64, tool: &str) -> String {
    json!({ "jsonrpc": "2.0", "id": id, "method": "tools/call", "params": { "name": tool } }).to_string()
}

/// Its result.
pub fn result(id: u64, text: &str, is_error: bool) -> String {
    let result = json!({ "content": [{ "type": "text", "text": text }], "isError": is_error });
    json!({ "jsonrpc": "2.0", "id": id, "result": result }).to_string()
}

/// The calls that `mcpp logs` counts in a log, each as `TOOL` or `TOOL ERROR`, in order.
pub fn counted_calls(log: &str) -> Vec<String> {
    let events = mcpp(["logs", "-", "--format", "json"]).stdin(log).output().assert_code(0).json();
    let counts = |event: &&Value| event["tool_call"] == true || event["tool_error"].is_string();
    let text = |event: &Value| {
        let words = [&event["tool"], &event["tool_error"]].into_iter().filter_map(Value::as_str);
        words.collect::<Vec<_>>().join(" ")
    };
    events.iter().filter(counts).map(text).collect()
}
