//! The settings and mappings of mcpp's index templates.
//!
//! * The message is full text, names are keywords and the duration is a number. Date detection is off.
//! * An older template gains its missing fields. The rest is preserved, because the user may have edited it.

use serde_json::{Map, Value, json};

use crate::base::event::field::KNOWN;
use crate::base::event::{Field, FieldType};
use crate::pipeline::sinks::elasticsearch::cluster::ServerProduct;
use crate::pipeline::sinks::elasticsearch::document::{DocumentFormat, FIELDS_JSON, RECORD, RECORD_JSON};

/// Template version; an installed template with a lower version is upgraded.
pub(super) const VERSION: u64 = 3;

/// Members of an installed template that can be written back; servers add others, such as dates.
const WRITABLE: [&str; 9] = [
    "index_patterns",
    "template",
    "composed_of",
    "ignore_missing_component_templates",
    "priority",
    "version",
    "_meta",
    "data_stream",
    "allow_auto_create",
];

/// Field types for objects with arbitrary keys, in OpenSearch and in Elasticsearch.
const FLATTENED: [&str; 2] = ["flat_object", "flattened"];

/// The server's type for objects with arbitrary keys, if it has one.
pub(super) fn flattened_type(product: &ServerProduct) -> Option<&'static str> {
    let [flat_object, flattened] = FLATTENED;
    match product.is_opensearch {
        true => ((product.major, product.minor) >= (2, 7)).then_some(flat_object),
        false => ((product.major, product.minor) >= (7, 8)).then_some(flattened),
    }
}

/// The fields for which a template sets `ignore_malformed`. Elasticsearch forbids it for a data stream's `@timestamp`.
#[derive(Clone, Copy, Debug)]
pub(super) enum IgnoreMalformed {
    /// OpenSearch allows this, and Elasticsearch exempts the timestamp by itself since 8.11.
    AllFields,
    /// Elasticsearch 7.13 to 8.10 need an explicit exemption.
    ExceptTimestamp,
    /// Earlier versions refuse the exemption too. A malformed value then makes the sink send the reduced document.
    NoField,
}

impl IgnoreMalformed {
    /// The next choice to try, if this one has caused the rejection.
    pub(super) fn after(self, rejection: &str) -> Option<IgnoreMalformed> {
        if !rejection.contains("timestamp field") || !rejection.contains("ignore_malformed") {
            return None;
        }

        match self {
            IgnoreMalformed::AllFields => Some(IgnoreMalformed::ExceptTimestamp),
            IgnoreMalformed::ExceptTimestamp => Some(IgnoreMalformed::NoField),
            IgnoreMalformed::NoField => None,
        }
    }

    /// Changes a composable template, which may derive from an installed one.
    pub(super) fn apply(self, body: &mut Value) {
        match self {
            IgnoreMalformed::AllFields => {}
            IgnoreMalformed::ExceptTimestamp => {
                if let Some(Value::Object(timestamp)) =
                    body.pointer_mut("/template/mappings/properties/@timestamp")
                {
                    timestamp.insert("ignore_malformed".to_owned(), json!(false));
                }
            }
            IgnoreMalformed::NoField => {
                // Servers return the settings nested.
                for name in ["index.mapping.ignore_malformed", "index/mapping/ignore_malformed"] {
                    if let Some(setting) = body.pointer_mut(&format!("/template/settings/{name}")) {
                        *setting = json!(false);
                    }
                }
            }
        }
    }
}

/// Removes the rejected settings or types from the template. Returns `false` if there is nothing left to remove.
pub(super) fn remove_unsupported(template: &mut Value, rejection: &str) -> bool {
    if let Some(settings) = template["template"]["settings"].as_object_mut() {
        // "expected max cap on auto expand to be a multiple of total awareness attributes [3]"
        let zones = rejection.split_once("awareness attributes [").and_then(|(_, rest)| rest.split_once(']'));
        if let Some(replicas) = zones.and_then(|(zones, _)| zones.parse::<u32>().ok()?.checked_sub(1)) {
            let range = json!(format!("0-{replicas}"));
            return settings.insert("index.auto_expand_replicas".to_owned(), range.clone()) != Some(range);
        }

        // "Settings [index.auto_expand_replicas] are not available when running in serverless mode"
        let all = settings.len();
        settings.retain(|name, _| !rejection.contains(name));
        if settings.len() < all {
            return true;
        }
    }
    // A server build that lacks the flattened type does not always name it in the error.
    replace_flattened(&mut template["template"]["mappings"]["properties"])
}

/// Converts flattened fields to ordinary objects; returns whether there were any.
fn replace_flattened(properties: &mut Value) -> bool {
    let mut any = false;
    for property in properties.as_object_mut().into_iter().flat_map(Map::values_mut) {
        if property["type"].as_str().is_some_and(|name| FLATTENED.contains(&name)) {
            *property = json!({ "type": "object" });
            any = true;
        } else if property.get("properties").is_some() {
            any |= replace_flattened(&mut property["properties"]);
        }
    }
    any
}

/// Whether an mcpp template was written for the other document format.
pub(super) fn is_for_other_format(template: &Value, format: DocumentFormat) -> bool {
    let has = |key: &str| template["template"]["mappings"]["properties"].get(key).is_some();
    let is_flat = has("deployment") || has(RECORD);
    match format {
        DocumentFormat::Flat => has("mcp") && !is_flat,
        DocumentFormat::Ecs | DocumentFormat::Beats => is_flat && !has("mcp"),
    }
}

/// Adds the missing parts of `desired` to an installed mcpp template.
pub(super) fn upgrade(mut installed: Value, desired: &Value, format: DocumentFormat) -> Value {
    if let Some(members) = installed.as_object_mut() {
        members.retain(|name, _| WRITABLE.contains(&name.as_str()));
    }
    if desired.get("data_stream").is_some() {
        ensure_object(&mut installed, "data_stream");
    }
    let is_other = is_for_other_format(&installed, format);
    let mappings = ensure_object(ensure_object(&mut installed, "template"), "mappings");
    if is_other {
        // Its field mappings do not apply to this format.
        mappings["properties"] = json!({});
    }
    add_missing(ensure_object(mappings, "properties"), &desired["template"]["mappings"]["properties"]);
    installed
}

/// Returns the member `key`, replacing it with an empty object if it is not an object.
fn ensure_object<'a>(object: &'a mut Value, key: &str) -> &'a mut Value {
    if !object.is_object() {
        *object = json!({});
    }
    let member = &mut object[key];
    if !member.is_object() {
        *member = json!({});
    }
    member
}

/// Adds missing fields, and missing parameters of fields whose type is unchanged.
fn add_missing(properties: &mut Value, ours: &Value) {
    for (key, ours) in ours.as_object().into_iter().flatten() {
        let Some(found) = properties.get_mut(key) else {
            properties[key] = ours.clone();
            continue;
        };
        if ours.get("properties").is_some() && found.get("properties").is_some() {
            add_missing(ensure_object(found, "properties"), &ours["properties"]);
        } else if ours["type"] == found["type"] {
            for (name, value) in ours.as_object().into_iter().flatten() {
                if found.get(name).is_none() {
                    found[name] = value.clone();
                }
            }
        }
    }
}

/// The template of the formats `flat` and `ecs`, without its patterns and rank.
pub(super) fn native(format: DocumentFormat, data_stream: bool, flattened: Option<&str>) -> Value {
    let mut properties = json!({});
    for known in KNOWN {
        let field = Field::named(known.name);
        let path: Vec<&str> = match format {
            DocumentFormat::Flat if known.json.is_empty() => continue,
            DocumentFormat::Flat if field == Field::TIMESTAMP => vec!["@timestamp"],
            DocumentFormat::Flat => known.json.split('.').collect(),
            DocumentFormat::Ecs if known.ecs.is_empty() || field == Field::RAW => continue,
            DocumentFormat::Ecs | DocumentFormat::Beats => known.ecs.split('.').collect(),
        };
        let ty = match known.ty {
            _ if field == Field::MESSAGE => json!({ "type": "text" }),
            FieldType::Time => json!({ "type": "date" }),
            FieldType::Bool => json!({ "type": "boolean" }),
            FieldType::Duration if format == DocumentFormat::Flat => json!({ "type": "double" }),
            FieldType::Duration | FieldType::Int | FieldType::Bytes => json!({ "type": "long" }),
            FieldType::Float => json!({ "type": "double" }),
            FieldType::Json => object_mapping(flattened),
            FieldType::Text | FieldType::Level => json!({ "type": "keyword", "ignore_above": 8191 }),
        };
        set_mapping(&mut properties, &path, ty);
    }
    let prefix: &[&str] = if format == DocumentFormat::Ecs { &["mcp"] } else { &[] };
    let (own, text) = match format {
        DocumentFormat::Flat => (RECORD, RECORD_JSON),
        DocumentFormat::Ecs | DocumentFormat::Beats => ("fields", FIELDS_JSON),
    };
    let unindexed = || json!({ "type": "text", "index": false });
    for (key, ty) in [
        (own, object_mapping(flattened)),
        (text, unindexed()),
        ("raw_base64", unindexed()),
        ("cut", json!({ "type": "boolean" })),
    ] {
        set_mapping(&mut properties, &[prefix, &[key]].concat(), ty);
    }
    let mut whole = json!({
        "template": {
            "settings": {
                "index.mapping.ignore_malformed": true,
                "index.mapping.total_fields.limit": 2000,
                // No replica on a single node, one replica otherwise.
                "index.auto_expand_replicas": "0-1",
            },
            "mappings": {
                "date_detection": false,
                "properties": properties,
                "dynamic_templates": [{ "strings": {
                    "match_mapping_type": "string",
                    "mapping": { "type": "keyword", "ignore_above": 8191 },
                } }],
            },
        },
    });
    if data_stream {
        whole["data_stream"] = json!({});
    }
    whole
}

/// The template of the `beats` format. It maps text as keywords, so that Filebeat's dashboards work.
pub(super) fn for_beats() -> Value {
    let text = json!({ "type": "text", "norms": false });
    json!({ "template": {
        "settings": { "index.mapping.total_fields.limit": 20_000 },
        "mappings": {
            "date_detection": false,
            "properties": { "@timestamp": { "type": "date" } },
            // Rules instead of properties leave a record free to use `message` as an object.
            "dynamic_templates": [
                { "message": { "match": "message", "match_mapping_type": "string", "mapping": text } },
                { "reduced": { "path_match": RECORD_JSON, "mapping": { "type": "text", "index": false } } },
                { "strings_as_keyword": {
                    "match_mapping_type": "string",
                    "mapping": { "type": "keyword", "ignore_above": 1024 },
                } },
            ],
        },
    } })
}

/// Mapping for an object with arbitrary keys.
fn object_mapping(flattened: Option<&str>) -> Value {
    match flattened {
        // Without `ignore_above`, a longer value gets the document rejected. OpenSearch has no such parameter.
        Some("flattened") => json!({ "type": "flattened", "ignore_above": 8191 }),
        Some(name) => json!({ "type": name }),
        None => json!({ "type": "object" }),
    }
}

/// Inserts a field mapping at a path.
fn set_mapping(properties: &mut Value, path: &[&str], ty: Value) {
    let Some((key, rest)) = path.split_first() else { return };
    if rest.is_empty() {
        properties[*key] = ty;
        return;
    }
    if !properties[*key].is_object() {
        properties[*key] = json!({ "properties": {} });
    }
    set_mapping(&mut properties[*key]["properties"], rest, ty);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn builtin_fields_have_their_types() {
        let flat = native(DocumentFormat::Flat, false, None);
        let properties = &flat["template"]["mappings"]["properties"];
        assert_eq!(properties["@timestamp"]["type"], "date");
        assert_eq!(properties["tool_duration_ms"]["type"], "double");
        assert_eq!(properties["event"]["properties"]["kind"]["type"], "keyword");
        assert_eq!(properties["record"], json!({ "type": "object" }));
        assert_eq!(properties["record_json"]["index"], false);
        assert_eq!(flat["data_stream"], Value::Null);
        let ecs = native(DocumentFormat::Ecs, true, Some("flattened"));
        let properties = &ecs["template"]["mappings"]["properties"];
        assert_eq!(properties["mcp"]["properties"]["fields"]["type"], "flattened");
        assert_eq!(properties["mcp"]["properties"]["tool"]["properties"]["call"]["type"], "boolean");
        assert_eq!(properties["event"]["properties"]["duration"]["type"], "long");
        assert_eq!(properties["event"]["properties"]["original"], Value::Null);
        assert!(ecs["data_stream"].is_object());
    }

    #[test]
    fn rejected_template_is_retried_without_unsupported_parts() {
        let mut ours = native(DocumentFormat::Ecs, false, Some("flattened"));
        let serverless = r#"{"error":{"reason":"Settings [index.auto_expand_replicas] are not available when running in serverless mode"}}"#;
        assert!(remove_unsupported(&mut ours, serverless));
        let settings = ours["template"]["settings"].as_object().unwrap();
        assert_eq!(
            settings.keys().collect::<Vec<_>>(),
            ["index.mapping.ignore_malformed", "index.mapping.total_fields.limit"]
        );
        assert_eq!(
            ours["template"]["mappings"]["properties"]["mcp"]["properties"]["fields"]["type"],
            "flattened"
        );
        assert!(remove_unsupported(&mut ours, "composable template after composition is invalid"));
        assert!(!ours.to_string().contains("flattened"));
        assert!(!remove_unsupported(&mut ours, serverless), "nothing is left to take out");
    }

    #[test]
    fn upgrade_adds_fields_and_preserves_user_changes() {
        let ours = native(DocumentFormat::Flat, false, Some("flattened"));
        // As Elasticsearch returns it: settings are nested and their values are strings.
        let found = json!({
            "index_patterns": ["a-*"], "priority": 300, "_meta": { "mcpp": 1, "team": "x" }, "created_date": 1,
            "template": {
                "settings": { "index": { "number_of_replicas": "2", "lifecycle": { "name": "month" } } },
                "mappings": { "properties": {
                    "deployment": { "type": "text" }, "record": { "type": "flattened" }, "mine": { "type": "ip" },
                } },
            },
        });
        let raised = upgrade(found.clone(), &ours, DocumentFormat::Flat);
        let properties = &raised["template"]["mappings"]["properties"];
        assert_eq!(properties["deployment"], json!({ "type": "text" }));
        assert_eq!(properties["record"], json!({ "type": "flattened", "ignore_above": 8191 }));
        assert_eq!(properties["record_json"], json!({ "type": "text", "index": false }));
        assert_eq!(properties["mine"]["type"], "ip");
        assert_eq!(raised["template"]["settings"], found["template"]["settings"]);
        assert_eq!(raised["_meta"], found["_meta"]);
        assert_eq!((&raised["priority"], raised.get("created_date")), (&json!(300), None));
        // Field mappings of one format do not apply to the other.
        let ecs = super::upgrade(found, &native(DocumentFormat::Ecs, true, None), DocumentFormat::Ecs);
        assert_eq!(ecs["template"]["mappings"]["properties"].get("deployment"), None);
        assert_eq!(ecs["data_stream"], json!({}));
        assert_eq!(ecs["template"]["settings"]["index"]["number_of_replicas"], "2");
    }
}
