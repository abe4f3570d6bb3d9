//! Checks a tool against the protocol's schema. The official clients reject a whole list for one violation.

use serde_json::Value;

/// What the schema demands of a member.
#[derive(Clone, Copy)]
enum Shape {
    Text,
    Boolean,
    /// The text `object`.
    ObjectType,
    /// An object with these members, of which those marked `true` are required.
    Object(&'static [(&'static str, bool, Shape)]),
    /// An object whose members all have one shape.
    Map(&'static Shape),
    List(&'static Shape),
}

const ANY_OBJECT: Shape = Shape::Object(&[]);

const JSON_SCHEMA: Shape = Shape::Object(&[
    ("type", true, Shape::ObjectType),
    ("properties", false, Shape::Map(&ANY_OBJECT)),
    ("required", false, Shape::List(&Shape::Text)),
]);

const ANNOTATIONS: Shape = Shape::Object(&[
    ("title", false, Shape::Text),
    ("readOnlyHint", false, Shape::Boolean),
    ("destructiveHint", false, Shape::Boolean),
    ("idempotentHint", false, Shape::Boolean),
    ("openWorldHint", false, Shape::Boolean),
]);

const ICON: Shape = Shape::Object(&[
    ("src", true, Shape::Text),
    ("mimeType", false, Shape::Text),
    ("sizes", false, Shape::List(&Shape::Text)),
]);

const TOOL: Shape = Shape::Object(&[
    ("name", true, Shape::Text),
    ("title", false, Shape::Text),
    ("description", false, Shape::Text),
    ("inputSchema", true, JSON_SCHEMA),
    ("outputSchema", false, JSON_SCHEMA),
    ("annotations", false, ANNOTATIONS),
    ("icons", false, Shape::List(&ICON)),
    ("execution", false, Shape::Object(&[("taskSupport", false, Shape::Text)])),
    ("_meta", false, ANY_OBJECT),
]);

/// Describes the first violation, with its place.
pub(super) fn find_violation(tool: &Value) -> Option<String> {
    check(tool, TOOL, "")
}

fn check(value: &Value, shape: Shape, path: &str) -> Option<String> {
    let member = |key: &str| if path.is_empty() { key.to_owned() } else { format!("{path}.{key}") };
    let expected = match (shape, value) {
        (Shape::Text, Value::String(_)) | (Shape::Boolean, Value::Bool(_)) => return None,
        (Shape::ObjectType, Value::String(text)) if text == "object" => return None,
        (Shape::Object(members), Value::Object(object)) => {
            return members.iter().find_map(|(key, is_required, shape)| match object.get(*key) {
                Some(value) => check(value, *shape, &member(key)),
                None => is_required.then(|| format!("`{}` is missing", member(key))),
            });
        }
        (Shape::Map(shape), Value::Object(object)) => {
            return object.iter().find_map(|(key, value)| check(value, *shape, &member(key)));
        }
        (Shape::List(shape), Value::Array(items)) => {
            return items
                .iter()
                .enumerate()
                .find_map(|(at, item)| check(item, *shape, &format!("{path}[{at}]")));
        }
        (Shape::Text, _) => "a text",
        (Shape::Boolean, _) => "true or false",
        (Shape::ObjectType, _) => "\"object\"",
        (Shape::Object(_) | Shape::Map(_), _) => "an object",
        (Shape::List(_), _) => "a list",
    };

    let found = match value {
        Value::Array(_) => "a list".to_owned(),
        Value::Object(_) => "an object".to_owned(),
        other => other.to_string(),
    };
    Some(format!("`{path}` is {found}, not {expected}"))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_violation_is_named_with_its_place() {
        let object = json!({ "type": "object" });
        for (members, expected) in [
            (json!({ "inputSchema": object, "other": null }), None),
            (json!({}), Some("`inputSchema` is missing")),
            (
                json!({ "inputSchema": object, "description": null }),
                Some("`description` is null, not a text"),
            ),
            (json!({ "inputSchema": {} }), Some("`inputSchema.type` is missing")),
            (
                json!({ "inputSchema": { "type": "object", "required": null } }),
                Some("`inputSchema.required` is null, not a list"),
            ),
            (
                json!({ "inputSchema": { "type": "object", "properties": { "a": true } } }),
                Some("`inputSchema.properties.a` is true, not an object"),
            ),
            (
                json!({ "inputSchema": object, "outputSchema": { "type": "array" } }),
                Some("`outputSchema.type` is \"array\", not \"object\""),
            ),
            (json!({ "inputSchema": object, "icons": [{}] }), Some("`icons[0].src` is missing")),
        ] {
            let mut tool = members;
            tool["name"] = json!("search");

            assert_eq!(find_violation(&tool).as_deref(), expected);
        }
    }
}
