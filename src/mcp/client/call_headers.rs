//! The headers that repeat parts of a stateless call, so that a gateway can route it.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use reqwest::header::{HeaderMap, HeaderName, HeaderValue};
use serde_json::Value;

/// `Mcp-Name`, and an `Mcp-Param-*` for each argument that the tool's input schema marks.
pub(super) fn of_call(tool: &str, input_schema: &Value, arguments: &Value) -> HeaderMap {
    let mut headers = HeaderMap::from_iter([(HeaderName::from_static("mcp-name"), encode(tool))]);
    add_marked(input_schema, arguments, &mut headers);
    headers
}

fn add_marked(schema: &Value, object: &Value, headers: &mut HeaderMap) {
    for (key, property) in schema["properties"].as_object().into_iter().flatten() {
        let name = property["x-mcp-header"]
            .as_str()
            .and_then(|name| HeaderName::try_from(format!("mcp-param-{name}")).ok());
        match (&object[key], name) {
            (inner @ Value::Object(_), _) => add_marked(property, inner, headers),
            (Value::String(text), Some(name)) => _ = headers.insert(name, encode(text)),
            (scalar @ (Value::Number(_) | Value::Bool(_)), Some(name)) => {
                _ = headers.insert(name, encode(&scalar.to_string()))
            }
            _ => {}
        }
    }
}

/// A text that a header cannot carry as it is becomes `=?base64?…?=`.
fn encode(text: &str) -> HeaderValue {
    let looks_encoded = text.starts_with("=?base64?") && text.ends_with("?=");
    let is_plain =
        text.bytes().all(|byte| matches!(byte, b' '..=b'~')) && text.trim() == text && !looks_encoded;
    let value = if is_plain { text.to_owned() } else { format!("=?base64?{}?=", STANDARD.encode(text)) };
    HeaderValue::try_from(value).expect("the value is printable ASCII")
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn marked_arguments_become_headers() {
        let marked = |name: &str| json!({ "x-mcp-header": name });
        let inner = json!({ "properties": { "c": marked("Shard") } });
        let schema =
            json!({ "properties": { "a": marked("City"), "b": inner, "d": marked("Absent"), "e": {} } });
        let headers = of_call("ship", &schema, &json!({ "a": "Zürich", "b": { "c": 7 }, "e": "x" }));

        let found = Vec::from_iter(
            headers.iter().map(|(name, value)| format!("{name}: {}", value.to_str().unwrap())),
        );
        assert_eq!(
            found,
            ["mcp-name: ship", "mcp-param-city: =?base64?WsO8cmljaA==?=", "mcp-param-shard: 7"]
        );
    }
}
