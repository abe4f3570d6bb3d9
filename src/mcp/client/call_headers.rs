//! The headers that repeat parts of a stateless call, so that a gateway can route it.

use std::collections::HashSet;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use reqwest::header::{HeaderMap, HeaderName, HeaderValue};
use serde_json::Value;

const MARK: &str = "x-mcp-header";

/// `Mcp-Name`, and an `Mcp-Param-*` for each argument that the tool's input schema marks.
pub(super) fn of_call(tool: &str, input_schema: &Value, arguments: &Value) -> HeaderMap {
    let mut headers = HeaderMap::from_iter([(HeaderName::from_static("mcp-name"), encode(tool))]);
    add_marked(input_schema, arguments, &mut headers);
    headers
}

fn add_marked(schema: &Value, object: &Value, headers: &mut HeaderMap) {
    for (key, property) in schema["properties"].as_object().into_iter().flatten() {
        let name =
            property[MARK].as_str().and_then(|name| HeaderName::try_from(format!("mcp-param-{name}")).ok());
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

/// Checks the marks in an input schema. Over HTTP, a client leaves out a tool that fails.
pub(super) fn check_marks(input_schema: &Value) -> Result<(), String> {
    check_schema(input_schema, Place::Root, &mut HashSet::new())
        .map_err(|fault| format!("its `{MARK}` {fault}"))
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Place {
    Root,
    /// Reached from the root through `properties` alone.
    Property,
    Elsewhere,
}

fn check_schema(schema: &Value, place: Place, names: &mut HashSet<HeaderName>) -> Result<(), &'static str> {
    if let Some(mark) = schema.get(MARK) {
        let name = mark
            .as_str()
            .and_then(|name| HeaderName::try_from(name).ok())
            .ok_or("is no valid name of a header")?;
        if place != Place::Property {
            return Err("is not on a property that only `properties` lead to");
        }
        if !matches!(schema["type"].as_str(), Some("string" | "integer" | "boolean")) {
            return Err("is on a property that is no string, integer or boolean");
        }
        if !names.insert(name) {
            return Err("names a header twice");
        }
    }

    for (keyword, value) in schema.as_object().into_iter().flatten() {
        let inner = if keyword == "properties" && place != Place::Elsewhere {
            Place::Property
        } else {
            Place::Elsewhere
        };
        let mut check = |schema| check_schema(schema, inner, names);
        match (keyword.as_str(), value) {
            // These hold data.
            ("const" | "default" | "enum" | "examples", _) => {}
            (
                "properties" | "patternProperties" | "dependentSchemas" | "$defs" | "definitions",
                Value::Object(named),
            ) => {
                named.values().try_for_each(check)?;
            }
            (_, Value::Array(listed)) => listed.iter().try_for_each(check)?,
            _ => check(value)?,
        }
    }
    Ok(())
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
    fn a_mark_is_valid_only_as_the_specification_says() {
        let marked = |kind: &str, name: Value| json!({ "type": kind, MARK: name });
        let shard = marked("integer", json!("Shard"));
        for (property, is_valid) in [
            (marked("boolean", json!("Gift")), true),
            (json!({ "properties": { "inner": shard, MARK: { "type": "string" } } }), true),
            (json!({ "default": { MARK: "" } }), true),
            (marked("number", json!("Price")), false),
            (marked("string", json!("")), false),
            (marked("string", json!("Two Words")), false),
            (marked("string", json!(7)), false),
            (marked("string", json!("CITY")), false),
            (json!({ "items": { "properties": { "inner": shard } } }), false),
            (json!({ "anyOf": [shard] }), false),
        ] {
            let schema = json!({ "properties": { "a": marked("string", json!("City")), "b": property } });
            assert_eq!(check_marks(&schema).is_ok(), is_valid, "{property}");
        }
    }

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
