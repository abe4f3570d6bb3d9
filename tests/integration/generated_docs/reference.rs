//! Generates the component reference and the pipeline file's JSON Schema from the types' doc comments.

use std::collections::BTreeMap;
use std::fmt::Write as _;

use serde_json::{Map, Value, json};

use mcpp::base::config::pipeline_file::{ComponentKind, RunOptions};
use mcpp::base::sorting::IntoMap as _;
use mcpp::pipeline::plan::build::kinds;

use super::examples;

/// Ends the sentence that introduces the table of a map.
const HAS_SETTINGS: &str = "has these settings:";

/// The most words whose meaning a setting's own description gives.
const MAX_INLINE_CHOICES: usize = 5;

/// Returns the JSON Schema of a pipeline file, for completion and validation in editors.
pub fn json_schema() -> Value {
    let kinds = kinds();
    let mut definitions = Map::new();
    let mut stages = entries("stage", &kinds.stages, &Map::new(), &mut definitions);
    let list = json!({ "$ref": "#/$defs/stages" });
    for when in stages.iter_mut().filter(|stage| stage["required"][0] == "when") {
        when["properties"]["stages"] = list.clone();
        when["properties"]["else"] = list.clone();
    }
    let stages = json!({
        "description": "Stages applied to every event, in order.",
        "type": "array",
        "items": { "oneOf": stages },
    });
    definitions.insert("stages".to_owned(), stages);
    let mut own = [("stages".to_owned(), list.clone())].into_members();
    let sources = entries("source", &kinds.sources, &own, &mut definitions);
    for key in &kinds.sink_options {
        own.insert(key.name.to_owned(), common_sink_setting(key, &mut definitions));
    }
    let sinks = entries("sink", &kinds.sinks, &own, &mut definitions);
    let run = schemars::schema_for!(RunOptions).to_value();
    let mut properties = run["properties"].as_object().cloned().unwrap_or_default();
    hoist_definitions(&run, "run", &mut properties, &mut definitions);
    let named = |description: &str, entries: Vec<Value>| {
        json!({
            "description": description,
            "type": "object",
            "minProperties": 1,
            "propertyNames": { "pattern": "^[A-Za-z0-9_-][A-Za-z0-9_.-]{0,63}$" },
            "additionalProperties": { "oneOf": entries },
        })
    };
    properties.insert("sources".to_owned(), named("Sources, by name.", sources));
    properties.insert("stages".to_owned(), list);
    properties.insert("sinks".to_owned(), named("Sinks, by name.", sinks));
    json!({
        "$schema": "https://json-schema.org/draft/2020-12/schema",
        "title": "mcpp pipeline",
        "type": "object",
        "required": ["sources", "sinks"],
        "properties": properties,
        "patternProperties": { "^x-": true },
        "additionalProperties": false,
        "$defs": definitions,
    })
}

/// Registers the schema of a setting common to sinks, such as `spool`, and returns a reference to it.
fn common_sink_setting(key: &ComponentKind, definitions: &mut Map<String, Value>) -> Value {
    let schema = (key.schema)().to_value();
    let mut own = schema.as_object().cloned().unwrap_or_default();
    own.remove("$schema");
    own.remove("title");
    let name = format!("beside.{}", key.name);
    hoist_definitions(&schema, &name, &mut own, definitions);
    own.remove("$defs");
    definitions.insert(name.clone(), Value::Object(own));
    json!({ "$ref": format!("#/$defs/{name}") })
}

/// One schema for each kind: an object with the kind's key.
fn entries(
    category: &str,
    kinds: &[ComponentKind],
    common: &Map<String, Value>,
    definitions: &mut Map<String, Value>,
) -> Vec<Value> {
    let mut entries = Vec::new();
    for kind in kinds {
        let schema = (kind.schema)().to_value();
        let mut own = schema.as_object().cloned().unwrap_or_default();
        own.remove("$schema");
        own.remove("title");
        let name = format!("{category}.{}", kind.name);
        hoist_definitions(&schema, &name, &mut own, definitions);
        own.remove("$defs");
        definitions.insert(name.clone(), Value::Object(own));
        let mut properties = common.clone();
        properties.insert(kind.name.to_owned(), json!({ "$ref": format!("#/$defs/{name}") }));
        entries.push(json!({
            "description": kind.summary,
            "type": "object",
            "required": [kind.name],
            "properties": properties,
            "additionalProperties": false,
        }));
    }
    entries
}

/// Moves a subschema's definitions to the root, prefixing their names to avoid collisions.
fn hoist_definitions(
    schema: &Value,
    prefix: &str,
    part: &mut Map<String, Value>,
    definitions: &mut Map<String, Value>,
) {
    let own = schema["$defs"].as_object().cloned().unwrap_or_default();
    let mut whole = Value::Object(std::mem::take(part));
    prefix_refs(&mut whole, prefix);
    if let Value::Object(members) = whole {
        *part = members;
    }
    for (name, mut definition) in own {
        prefix_refs(&mut definition, prefix);
        definitions.insert(format!("{prefix}.{name}"), definition);
    }
}

fn prefix_refs(value: &mut Value, prefix: &str) {
    match value {
        Value::Object(members) => {
            for (key, value) in members.iter_mut() {
                match value {
                    Value::String(target) if key == "$ref" => {
                        if let Some(name) = target.strip_prefix("#/$defs/") {
                            *target = format!("#/$defs/{prefix}.{name}");
                        }
                    }
                    other => prefix_refs(other, prefix),
                }
            }
        }
        Value::Array(items) => items.iter_mut().for_each(|item| prefix_refs(item, prefix)),
        _ => {}
    }
}

/// The table of a map's settings, and those of its nested maps.
pub fn settings_table(schema: &Value) -> String {
    let mut out = String::new();
    write_settings(&mut out, schema, schema, &[]);
    out
}

/// The section about the keys that every sink takes beside its kind.
pub fn sink_options(options: &[ComponentKind]) -> String {
    let mut out =
        String::from("## Beside a sink's kind\n\n`stages:` lists stages that apply only to this sink.\n\n");
    for key in options {
        let schema = (key.schema)().to_value();
        let text = schema["description"].as_str().map_or_else(|| to_sentence(key.summary), one_line);
        let _ = writeln!(out, "### `{}`\n\n{text}\n", key.name);
        out += &settings_table(&schema);
    }
    out
}

/// The table of some kinds, a section for each, and once the nested settings that several of them have.
pub fn kind_sections(category: &str, kinds: &[ComponentKind]) -> String {
    let mut out = String::from(
        "## Kinds\n\nA setting without a default is off or unset.\n\n| kind | what it does |\n| --- | --- |\n",
    );
    let mut users: BTreeMap<String, Vec<String>> = BTreeMap::new();
    for kind in kinds {
        let anchor = format!("{}-{}", category.to_lowercase(), kind.name);
        let _ = writeln!(out, "| [`{}`](#{anchor}) | {} |", kind.name, cell(kind.summary));
        let schema = (kind.schema)().to_value();
        for (name, property) in schema["properties"].as_object().into_iter().flatten() {
            users.entry(nested(name, property, &schema)).or_default().push(format!("`{}`", kind.name));
        }
    }
    out.push('\n');
    users.retain(|text, kinds| !text.is_empty() && kinds.len() > 1);
    let shared: Vec<&String> = users.keys().collect();
    kinds.iter().for_each(|kind| write_kind(&mut out, category, kind, &shared));
    if !users.is_empty() {
        out.push_str("## Shared settings\n\n");
    }
    for (text, kinds) in &users {
        let mut own = text.replacen(HAS_SETTINGS, &format!("of {} {HAS_SETTINGS}", join_with_and(kinds)), 1);
        // A nested table that is also shared, such as `tls` in `oauth2`, appears once.
        for other in users.keys() {
            own = own.replace(other.as_str(), "");
        }
        out.push_str(&own);
    }
    out
}

fn write_kind(out: &mut String, category: &str, kind: &ComponentKind, shared: &[&String]) {
    let _ = writeln!(out, "## {category} `{}`\n", kind.name);
    out.push_str(&examples::render(&format!("{}s", category.to_lowercase()), kind.name));

    let schema = (kind.schema)().to_value();
    match schema["description"].as_str() {
        Some(text) => {
            // A last paragraph with a short example serves editors and error messages. This page has its own.
            let text = text.split_once("\n\nExample:").map_or(text, |(before, _)| before);
            let _ = writeln!(out, "{}\n", text.trim());
        }
        None => {
            let _ = writeln!(out, "{}\n", to_sentence(kind.summary));
        }
    }
    write_settings(out, &schema, &schema, shared);
}

/// Writes the table of a map's settings, or that of its alternatives. It links to the `shared` nested tables.
fn write_settings(out: &mut String, schema: &Value, root: &Value, shared: &[&String]) {
    let schema = resolve(schema, root);
    let alternatives = alternatives(schema);
    if !alternatives.is_empty() {
        write_forms(out, &alternatives, root, shared);
        return;
    }
    let Some(properties) = schema["properties"].as_object().filter(|properties| !properties.is_empty())
    else {
        if schema.get("properties").is_some() {
            out.push_str("It has no settings: `{}`.\n\n");
        }
        return;
    };
    let required: Vec<&str> =
        schema["required"].as_array().into_iter().flatten().filter_map(Value::as_str).collect();
    out.push_str("| setting | value | meaning |\n| --- | --- | --- |\n");
    let is_required = |name: &String| required.contains(&name.as_str());
    let first = properties.iter().filter(|(name, _)| is_required(name));
    for (name, property) in first.chain(properties.iter().filter(|(name, _)| !is_required(name))) {
        let own = resolve(property, root);
        let text = property["description"].as_str().or(own["description"].as_str()).unwrap_or("");
        let mut text = one_line(text);
        if is_required(name) {
            text = format!("**Required.** {text}");
        } else if let Some(default) = property.get("default")
            && !default.is_null()
            && !text.contains("efault")
        {
            text = format!("{text} Default: `{}`.", unquoted(default));
        }
        if shared.contains(&&nested(name, property, root)) {
            text += " See [shared settings](#shared-settings).";
        }
        let _ = writeln!(out, "| `{name}` | {} | {} |", cell(&describe(property, root)), cell(text.trim()));
    }
    out.push('\n');
    let tables = properties.iter().map(|(name, property)| nested(name, property, root));
    out.extend(tables.filter(|text| !shared.contains(&text)));
}

/// Writes a table of the forms that a value can take, and then the settings of its map form.
fn write_forms(out: &mut String, forms: &[&Value], root: &Value, shared: &[&String]) {
    out.push_str("The value takes one of these forms:\n\n| form | meaning |\n| --- | --- |\n");
    for form in forms {
        let own = resolve(form, root);
        let text = form["description"].as_str().or(own["description"].as_str()).unwrap_or("");
        let _ = writeln!(out, "| {} | {} |", cell(&describe(own, root)), cell(text));
    }
    out.push('\n');

    for map in forms.iter().filter(|form| resolve(form, root).get("properties").is_some()) {
        let _ = writeln!(out, "The map {HAS_SETTINGS}\n");
        write_settings(out, map, root, shared);
    }
}

/// The tables of a setting's nested maps, unless its description links to them.
fn nested(name: &str, property: &Value, root: &Value) -> String {
    let mut out = String::new();
    if property["description"].as_str().is_some_and(|text| text.contains("#shared-settings")) {
        return out;
    }

    let own = resolve(property, root);
    out += &explained_choices(name, own, root);

    let mut maps: Vec<(&Value, &str)> = Vec::new();
    // An optional choice has two levels of alternatives. Those with one key are in its description.
    let inner = alternatives(own).into_iter().flat_map(|choice| alternatives(resolve(choice, root)));
    let inner =
        inner.filter(|map| resolve(map, root)["properties"].as_object().is_some_and(|keys| keys.len() > 1));
    for candidate in std::iter::once(own).chain(alternatives(own)).chain(inner) {
        let candidate = resolve(candidate, root);
        let items = resolve(&candidate["items"], root);
        let values = resolve(&candidate["additionalProperties"], root);
        for (map, subject) in [(candidate, "The map"), (items, "Each item of"), (values, "Each value of")] {
            if map["properties"].as_object().is_some_and(|properties| !properties.is_empty()) {
                maps.push((map, subject));
            }
        }
    }
    // A setting that takes a map or a list of such maps needs one table.
    maps.dedup_by(|a, b| a.0 == b.0);
    for (map, subject) in maps {
        let _ = writeln!(out, "{subject} `{name}` {HAS_SETTINGS}\n");
        write_settings(&mut out, map, root, &[]);
        // A one-paragraph description would only repeat the setting's own.
        if let Some(text) = map["description"].as_str().filter(|text| text.contains("\n\n")) {
            let _ = writeln!(out, "{}\n", text.trim());
        }
    }
    out
}

/// The meaning of each word that a setting takes, if they are too many for its own description.
fn explained_choices(name: &str, schema: &Value, root: &Value) -> String {
    // An optional choice has two levels of alternatives.
    let inner = alternatives(schema).into_iter().flat_map(|choice| alternatives(resolve(choice, root)));
    let choices = alternatives(schema).into_iter().chain(inner);
    let explained = choices.filter_map(|one| Some((one["const"].as_str()?, one["description"].as_str()?)));
    let rows: Vec<String> =
        explained.map(|(word, text)| format!("| `{word}` | {} |\n", cell(text))).collect();

    if rows.len() <= MAX_INLINE_CHOICES {
        return String::new();
    }
    format!("| `{name}` | meaning |\n| --- | --- |\n{}\n", rows.concat())
}

fn alternatives(schema: &Value) -> Vec<&Value> {
    let list = |key: &str| schema[key].as_array().into_iter().flatten();
    list("anyOf").chain(list("oneOf")).filter(|a| a["type"] != "null").collect()
}

fn resolve<'a>(schema: &'a Value, root: &'a Value) -> &'a Value {
    let target = schema["$ref"].as_str().and_then(|target| target.strip_prefix('#'));
    match target.and_then(|pointer| root.pointer(pointer)) {
        Some(found) => resolve(found, root),
        None => schema,
    }
}

/// Describes the values that a setting accepts.
fn describe(schema: &Value, root: &Value) -> String {
    let schema = resolve(schema, root);
    if let Some(word) = schema["const"].as_str() {
        return format!("`{word}`");
    }
    if let Some(words) = schema["enum"].as_array() {
        let words: Vec<String> =
            words.iter().filter(|w| !w.is_null()).map(|w| format!("`{}`", unquoted(w))).collect();
        return words.join(", ");
    }
    let alternatives = alternatives(schema);
    if !alternatives.is_empty() {
        let mut all: Vec<String> = alternatives.into_iter().map(|a| describe(a, root)).collect();
        all.dedup();
        return all.join(", ");
    }
    match schema["format"].as_str() {
        Some("size") => return "size".to_owned(),
        Some("interval") => return "time".to_owned(),
        _ => {}
    }
    let types: Vec<&str> = match &schema["type"] {
        Value::String(one) => vec![one],
        Value::Array(several) => {
            several.iter().filter_map(Value::as_str).filter(|ty| *ty != "null").collect()
        }
        _ => Vec::new(),
    };
    let names: Vec<String> = types
        .iter()
        .map(|ty| match *ty {
            "string" => "text".to_owned(),
            "integer" => "whole number".to_owned(),
            "boolean" => "`true`, `false`".to_owned(),
            "array" => match describe(&schema["items"], root).as_str() {
                "any" => "list".to_owned(),
                item @ ("map" | "number" | "whole number") => format!("list of {item}s"),
                items => format!("list of {items}"),
            },
            "object" => "map".to_owned(),
            other => other.to_owned(),
        })
        .collect();
    if names.is_empty() { "any".to_owned() } else { names.join(", ") }
}

fn unquoted(value: &Value) -> String {
    match value {
        Value::String(text) => text.clone(),
        other => other.to_string(),
    }
}

fn to_sentence(text: &str) -> String {
    let mut letters = text.chars();
    letters.next().map_or(String::new(), |first| first.to_uppercase().chain(letters).chain(['.']).collect())
}

fn join_with_and(words: &[String]) -> String {
    match words {
        [others @ .., last] if !others.is_empty() => format!("{} and {last}", others.join(", ")),
        _ => words.concat(),
    }
}

fn one_line(text: &str) -> String {
    text.split_whitespace().collect::<Vec<_>>().join(" ")
}

/// Escapes text for a Markdown table cell.
fn cell(text: &str) -> String {
    one_line(text).replace('|', "\\|")
}
