//! Validates settings against their type's JSON Schema and reports every error with its location.
//!
//! * Valid settings always deserialise, because the schema is derived from the same type. Serde alone would stop at the
//!   first error and has no locations.
//! * An unknown key is always an error, with a suggestion.
//! * Two coercions apply: an empty value counts as an empty map, and a value that is a single variable (`${PORT}`)
//!   becomes the number or boolean that the setting expects.

use std::ops::Range;

use serde_json::{Map, Value};

use super::document::{Node, NodeValue, resolve_plain};
use super::expand::Secrets;
use super::source_files::SourceFiles;
use super::{Diags, suggest, units};

/// Validates the settings of one pipeline.
#[derive(Clone, Copy)]
pub struct Validator<'a> {
    /// The source files.
    pub files: &'a SourceFiles,
    /// The substituted variable values.
    pub secrets: &'a Secrets,
}

/// One JSON Schema with its definitions, which checks values against its parts.
#[derive(Clone, Copy)]
struct RootSchema<'a> {
    root: &'a Value,
    validator: Validator<'a>,
}

impl Validator<'_> {
    /// Validates settings. `name` is the location of their key, which is underlined if something is missing.
    pub fn validate(&self, schema: &Value, node: &mut Node, name: &Range<usize>, diags: &mut Diags) {
        RootSchema { root: schema, validator: *self }.check_value(schema, node, name, diags);
    }
}

impl<'a> RootSchema<'a> {
    fn check_value(&self, schema: &Value, node: &mut Node, name: &Range<usize>, diags: &mut Diags) {
        let schema = self.resolve(schema);
        let Some(rules) = schema.as_object() else { return };
        for part in list(rules, "allOf") {
            self.check_value(part, node, name, diags);
        }
        let alternatives: Vec<&Value> = list(rules, "anyOf").iter().chain(list(rules, "oneOf")).collect();
        if !alternatives.is_empty() {
            self.check_alternatives(&alternatives, node, name, diags);
            return;
        }
        self.coerce(rules, node);
        let location = if node.range.is_empty() { name.clone() } else { node.range.clone() };
        if !self.accepts_type(schema, node) {
            let expected = self.describe(schema);
            let message = format!("expected {expected}, found {}", node.describe());
            diags.error(location, message, format!("not {expected}"), self.help_for_type(schema, node));
            return;
        }
        match &mut node.value {
            NodeValue::Text { .. } => check_text(rules, node, &location, diags),
            NodeValue::Int(n) => check_number(rules, *n as f64, location, diags),
            NodeValue::Float(n) => check_number(rules, *n, location, diags),
            NodeValue::List(items) => {
                check_length(rules, items.len(), &location, diags);
                if let Some(schema) = rules.get("items") {
                    for item in items {
                        let range = item.range.clone();
                        self.check_value(schema, item, &range, diags);
                    }
                }
            }
            NodeValue::Map(_) => self.check_map(rules, node, name, diags),
            NodeValue::Null | NodeValue::Bool(_) => {}
        }
    }

    /// Coerces an empty value to an empty map, and a single variable to the expected scalar type.
    fn coerce(&self, rules: &Map<String, Value>, node: &mut Node) {
        let wanted = self.types(rules);
        match &node.value {
            NodeValue::Null if wanted == ["object"] && list(rules, "required").is_empty() => {
                node.value = NodeValue::Map(Vec::new());
            }
            NodeValue::Text { text, .. }
                if !wanted.is_empty()
                    && !wanted.contains(&"string")
                    && self.validator.secrets.is_expanded(&node.range) =>
            {
                if let Some(value) = resolve_plain(text.trim()) {
                    node.value = value;
                }
            }
            _ => {}
        }
    }

    fn help_for_type(&self, schema: &Value, node: &Node) -> Option<String> {
        let rules = schema.as_object()?;
        let wanted = self.types(rules);
        let source = self.validator.files.source(&node.range);
        let format = rules.get("format").and_then(Value::as_str);
        match &node.value {
            NodeValue::Int(_) | NodeValue::Float(_) if format == Some("size") => {
                Some(format!("write the unit: {source}B, {source}KiB, {source}MiB"))
            }
            NodeValue::Int(_) | NodeValue::Float(_) if format == Some("interval") => {
                Some(format!("write the unit: {source}ms, {source}s, {source}m"))
            }
            NodeValue::Bool(_) | NodeValue::Int(_) | NodeValue::Float(_) if wanted.contains(&"string") => {
                Some(format!("quote it: \"{source}\""))
            }
            NodeValue::Text { text, .. } if wanted.contains(&"boolean") => match text.to_lowercase().as_str()
            {
                "yes" | "on" => Some("write true".into()),
                "no" | "off" => Some("write false".into()),
                _ => Some("write true or false".into()),
            },
            NodeValue::Text { text, .. } if resolve_plain(text).is_some() => {
                Some("leave out the quotes".into())
            }
            NodeValue::Text { .. } if wanted.contains(&"array") => Some(format!("write a list: [{source}]")),
            NodeValue::Null => Some("write a value".into()),
            _ => None,
        }
    }

    fn check_map(&self, rules: &Map<String, Value>, node: &mut Node, name: &Range<usize>, diags: &mut Diags) {
        let NodeValue::Map(entries) = &mut node.value else { return };
        let empty = Map::new();
        let properties = rules.get("properties").and_then(Value::as_object).unwrap_or(&empty);
        let others = rules.get("additionalProperties").or_else(|| rules.get("unevaluatedProperties"));
        // YAML splits `{ a: min(b, c) }` at the comma.
        if let Some((key, range, value)) = entries.iter().find(|(key, _, value)| {
            key.contains(')') && value.range.is_empty() && value.value == NodeValue::Null
        }) {
            return unknown_key(key, range, value, std::iter::empty(), diags);
        }
        for (key, range, value) in entries.iter_mut() {
            match (properties.get(key), others) {
                (Some(schema), _) => self.check_value(schema, value, range, diags),
                (None, Some(Value::Bool(false))) => {
                    unknown_key(key, range, value, properties.keys().map(String::as_str), diags);
                }
                (None, Some(schema)) => self.check_value(schema, value, range, diags),
                (None, None) => {}
            }
        }
        for required in list(rules, "required").iter().filter_map(Value::as_str) {
            // A misspelling was reported above, with this name as its help.
            let is_misspelt = |key: &str| {
                others == Some(&Value::Bool(false))
                    && !properties.contains_key(key)
                    && suggest::near_miss(key, properties.keys().map(String::as_str)) == Some(required)
            };
            if !entries.iter().any(|(key, _, _)| key == required || is_misspelt(key)) {
                let schema = properties.get(required).map(|schema| self.describe(self.resolve(schema)));
                let help = schema.map(|what| format!("write {required}: and {what}"));
                diags.error(name.clone(), format!("`{required}` is missing"), "required here", help);
            }
        }
    }

    fn check_alternatives(
        &self,
        alternatives: &[&Value],
        node: &mut Node,
        name: &Range<usize>,
        diags: &mut Diags,
    ) {
        let mut best: Option<(usize, Diags)> = None;
        for alternative in alternatives {
            let (mut copy, mut found) = (node.clone(), Diags::default());
            self.check_value(alternative, &mut copy, name, &mut found);
            if found.findings.is_empty() {
                *node = copy;
                return;
            }
            let fit = self.match_score(self.resolve(alternative), node);
            if fit > 0 && best.as_ref().is_none_or(|(old, _)| fit > *old) {
                best = Some((fit, found));
            }
        }
        let location = if node.range.is_empty() { name.clone() } else { node.range.clone() };
        if let NodeValue::Text { text, .. } = &node.value {
            if alternatives.iter().any(|a| self.resolve(a)["properties"].get(text).is_some()) {
                let help = Some(format!("write {{ {text}: … }}"));
                return diags.error(location, format!("`{text}` needs a value of its own"), "no value", help);
            }
            let values: Vec<&str> =
                alternatives.iter().filter_map(|a| allowed(self.resolve(a).as_object()?)).flatten().collect();
            if !values.is_empty() {
                let message = format!("`{text}` is not a valid value for this setting");
                diags.error(location, message, "unknown", suggest::help(text, values));
                return;
            }
        }
        if let (NodeValue::Map(entries), Some(keys)) = (&node.value, self.tags(alternatives))
            && let Some((key, range, value)) =
                entries.iter().find(|(key, _, _)| !keys.contains(&key.as_str()))
        {
            unknown_key(key, range, value, keys.into_iter(), diags);
            return;
        }
        if let Some((_, found)) = best {
            diags.findings.extend(found.findings);
            return;
        }
        let mut expected: Vec<String> =
            alternatives.iter().map(|a| self.describe(self.resolve(a))).filter(|d| d != "nothing").collect();
        expected.dedup();
        let expected = expected.join(" or ");
        let message = format!("expected {expected}, found {}", node.describe());
        let help = match alternatives {
            [one, ..] => self.help_for_type(self.resolve(one), node),
            [] => None,
        };
        diags.error(location, message, format!("not {expected}"), help);
    }

    fn resolve(self, schema: &'a Value) -> &'a Value {
        let mut schema = schema;
        // `$ref` chains are short; the limit guards against a cycle.
        for _ in 0..16 {
            let Some(target) = schema.get("$ref").and_then(Value::as_str) else { break };
            let Some(found) = target.strip_prefix('#').and_then(|pointer| self.root.pointer(pointer)) else {
                break;
            };
            schema = found;
        }
        schema
    }

    /// The JSON types that a schema allows; empty if it allows any.
    fn types(self, rules: &'a Map<String, Value>) -> Vec<&'a str> {
        match rules.get("type") {
            Some(Value::String(one)) => vec![one],
            Some(Value::Array(several)) => several.iter().filter_map(Value::as_str).collect(),
            _ => match rules.get("const").or_else(|| list(rules, "enum").first()) {
                Some(Value::String(_)) => vec!["string"],
                _ => Vec::new(),
            },
        }
    }

    /// Whether the schema accepts the node's type.
    fn accepts_type(self, schema: &'a Value, node: &Node) -> bool {
        let Some(rules) = schema.as_object() else { return true };
        let types = self.types(rules);
        let format = rules.get("format").and_then(Value::as_str);
        types.is_empty()
            || match &node.value {
                NodeValue::Null => types.contains(&"null"),
                NodeValue::Bool(_) => types.contains(&"boolean"),
                NodeValue::Int(_) => types.contains(&"integer") || types.contains(&"number"),
                NodeValue::Float(_) => types.contains(&"number"),
                NodeValue::Text { .. } => types.contains(&"string") || format == Some("any"),
                NodeValue::List(_) => types.contains(&"array"),
                NodeValue::Map(_) => types.contains(&"object"),
            }
    }

    /// Scores a failed alternative: 0 for the wrong type, else 1 plus the number of known keys.
    fn match_score(self, schema: &'a Value, node: &Node) -> usize {
        if !self.accepts_type(schema, node) {
            return 0;
        }
        let NodeValue::Map(entries) = &node.value else { return 1 };
        let properties = schema.get("properties").and_then(Value::as_object);
        1 + entries.iter().filter(|(key, _, _)| properties.is_some_and(|p| p.contains_key(key))).count()
    }

    /// The tag keys, if each object alternative has exactly one key and requires it.
    fn tags(self, alternatives: &[&'a Value]) -> Option<Vec<&'a str>> {
        let mut keys = Vec::new();
        for alternative in alternatives {
            let rules = self.resolve(alternative).as_object()?;
            if !self.types(rules).contains(&"object") {
                continue;
            }
            let [Value::String(key)] = list(rules, "required") else { return None };
            if rules.get("properties")?.as_object()?.len() != 1 {
                return None;
            }
            keys.push(key.as_str());
        }
        (!keys.is_empty()).then_some(keys)
    }

    /// Describes the expected value, for messages.
    fn describe(self, schema: &'a Value) -> String {
        let Some(rules) = schema.as_object() else { return "any value".into() };
        if let Some(values) = allowed(rules) {
            return values.iter().map(|v| format!("`{v}`")).collect::<Vec<_>>().join(" or ");
        }
        let alternatives: Vec<String> = list(rules, "anyOf")
            .iter()
            .chain(list(rules, "oneOf"))
            .map(|a| self.describe(self.resolve(a)))
            .filter(|d| d != "nothing")
            .collect();
        if !alternatives.is_empty() {
            return alternatives.join(" or ");
        }
        match rules.get("format").and_then(Value::as_str) {
            Some("size") => return "a size such as 4MiB".into(),
            Some("interval") => return "a duration such as 30s".into(),
            _ => {}
        }
        let names: Vec<&str> = self
            .types(rules)
            .into_iter()
            .filter(|ty| *ty != "null")
            .map(|ty| match ty {
                "string" => "text",
                "integer" => "a whole number",
                "number" => "a number",
                "boolean" => "true or false",
                "array" => "a list",
                "object" => "a map",
                _ => "a value",
            })
            .collect();
        match names.as_slice() {
            [] if self.types(rules) == ["null"] => "nothing".into(),
            [] => "any value".into(),
            names => names.join(" or "),
        }
    }
}

/// Reports an unknown key.
pub(super) fn unknown_key<'k>(
    key: &str,
    range: &Range<usize>,
    value: &Node,
    known: impl Iterator<Item = &'k str> + Clone,
    diags: &mut Diags,
) {
    let is_word = key.bytes().all(|b| b.is_ascii_alphanumeric() || matches!(b, b'_' | b'-' | b'.'));
    if !is_word && value.value == NodeValue::Null && value.range.is_empty() {
        let help = Some("quote the whole value".into());
        diags.error(range.clone(), "`,` ends an unquoted value here", "read as a separate key", help);
        return;
    }
    diags.error(range.clone(), format!("unknown key `{key}`"), "not allowed here", suggest::help(key, known));
}

fn list<'a>(rules: &'a Map<String, Value>, key: &str) -> &'a [Value] {
    rules.get(key).and_then(Value::as_array).map_or(&[], Vec::as_slice)
}

/// The schema's `const` or `enum` strings, if any.
fn allowed(rules: &Map<String, Value>) -> Option<Vec<&str>> {
    if let Some(one) = rules.get("const").and_then(Value::as_str) {
        return Some(vec![one]);
    }
    let values = list(rules, "enum");
    (!values.is_empty()).then(|| values.iter().filter_map(Value::as_str).collect())
}

fn check_text(rules: &Map<String, Value>, node: &Node, location: &Range<usize>, diags: &mut Diags) {
    let NodeValue::Text { text, .. } = &node.value else { return };
    if let Some(values) = allowed(rules) {
        if !values.contains(&text.as_str()) {
            let message = format!("`{text}` is not a valid value for this setting");
            diags.error(location.clone(), message, "unknown", suggest::help(text, values.iter().copied()));
        }
        return;
    }
    let parse_error = match rules.get("format").and_then(Value::as_str) {
        Some("size") => units::Size::parse(text).err(),
        Some("interval") => units::Interval::parse(text).err(),
        _ => None,
    };
    if let Some(error) = parse_error {
        let (message, help) = error.split_once("; ").unwrap_or((&error, ""));
        diags.error(location.clone(), message, "here", (!help.is_empty()).then(|| help.to_owned()));
        return;
    }
    if text.is_empty() && rules.get("minLength").and_then(Value::as_u64).is_some_and(|min| min > 0) {
        diags.error(location.clone(), "this must not be empty", "empty", Some("write a value".into()));
        return;
    }
    let formatted = rules.contains_key("format");
    if let Some(pattern) = rules.get("pattern").and_then(Value::as_str)
        && !formatted
        && let Ok(regex) = regex::Regex::new(pattern)
        && !regex.is_match(text)
    {
        let help = Some(format!("it must match {pattern}"));
        diags.error(location.clone(), format!("`{text}` has an invalid format"), "invalid format", help);
    }
}

fn check_number(rules: &Map<String, Value>, n: f64, location: Range<usize>, diags: &mut Diags) {
    let bound = |key: &str| rules.get(key).and_then(Value::as_f64);
    let least = bound("minimum").filter(|least| n < *least);
    let above = bound("exclusiveMinimum").filter(|above| n <= *above);
    let most = bound("maximum").filter(|most| n > *most);
    let below = bound("exclusiveMaximum").filter(|below| n >= *below);
    let help = match (least, above, most, below) {
        (Some(least), ..) => format!("write at least {least}"),
        (_, Some(above), ..) => format!("write more than {above}"),
        (_, _, Some(most), _) => format!("write at most {most}"),
        (_, _, _, Some(below)) => format!("write less than {below}"),
        _ => return,
    };
    diags.error(location, format!("{n} is out of range"), "out of range", Some(help));
}

fn check_length(rules: &Map<String, Value>, length: usize, location: &Range<usize>, diags: &mut Diags) {
    let bound = |key: &str| rules.get(key).and_then(Value::as_u64).map(|n| n as usize);
    if bound("minItems").is_some_and(|least| length < least) {
        diags.error(location.clone(), "the list is too short", "too few", Some("write at least one".into()));
    }
    if let Some(most) = bound("maxItems").filter(|most| length > *most) {
        diags.error(
            location.clone(),
            "the list is too long",
            "too many",
            Some(format!("write at most {most}")),
        );
    }
}

#[cfg(test)]
mod tests;
