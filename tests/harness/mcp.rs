//! A mock MCP server over streamable HTTP that supports `initialize` and `tools/list`.

use serde_json::{Value, json};

use super::web::{Heard, Say};

/// Handles a request as a server that offers `tools`.
pub fn answer(heard: &Heard, tools: &Value) -> Say {
    let request = request(heard);
    let result = match request["method"].as_str() {
        Some("initialize") => hello(request["params"]["protocolVersion"].as_str().unwrap()),
        Some("tools/list") => json!({ "tools": tools }),
        _ => return Say::status(202),
    };
    Say::json(200, &respond(&request, result))
}

/// The JSON-RPC message of a request; null if there is none.
pub fn request(heard: &Heard) -> Value {
    serde_json::from_slice(&heard.body).unwrap_or_default()
}

/// The result of `initialize`.
pub fn hello(version: &str) -> Value {
    json!({ "protocolVersion": version, "capabilities": { "tools": {} },
        "serverInfo": { "name": "scripted", "version": "1.2" } })
}

/// Wraps `result` in a JSON-RPC response to `request`.
pub fn respond(request: &Value, result: Value) -> Value {
    json!({ "jsonrpc": "2.0", "id": request["id"], "result": result })
}
