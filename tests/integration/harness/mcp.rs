//! A mock MCP server over streamable HTTP that supports `initialize` and `tools/list`.

use serde_json::{Value, json};

use super::mock_server::{HttpReply, RecordedRequest};

/// Handles a request as a server that offers `tools`.
pub fn handle_request(http: &RecordedRequest, tools: &Value) -> HttpReply {
    let request = request(http);
    let result = match request["method"].as_str() {
        Some("initialize") => initialize_result(request["params"]["protocolVersion"].as_str().unwrap()),
        Some("tools/list") => json!({ "tools": tools }),
        _ => return HttpReply::status(202),
    };
    HttpReply::json(200, &respond(&request, result))
}

/// The JSON-RPC message of a request; null if there is none.
pub fn request(http: &RecordedRequest) -> Value {
    serde_json::from_slice(&http.body).unwrap_or_default()
}

/// The result of `initialize`.
pub fn initialize_result(version: &str) -> Value {
    json!({ "protocolVersion": version, "capabilities": { "tools": {} },
        "serverInfo": { "name": "scripted", "version": "1.2" } })
}

/// Wraps `result` in a JSON-RPC response to `request`.
pub fn respond(request: &Value, result: Value) -> Value {
    json!({ "jsonrpc": "2.0", "id": request["id"], "result": result })
}
