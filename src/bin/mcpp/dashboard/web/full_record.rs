//! A record in full: its text, and the members of its export as a tree whose values lead to filters.

use super::line::to_marks;
use super::protocol::{FieldNode, FullRecord, ValueKind};
use super::search::{Search, quoted};
use crate::analyze::sessions::session_of;
use crate::watch::fleet::snapshot::log_line::text_of;
use mcpp::base::event::field::RECORD_PREFIX;
use mcpp::base::event::{Event, Field, Value, json};
use mcpp::base::text::human::clean;
use mcpp::base::text::ndjson;
use mcpp::base::text::template::write_value;
use mcpp::pipeline::expr::elements;

/// An object or a list beyond these limits stays text.
const MAX_NODES: usize = 5000;
const MAX_DEPTH: usize = 16;

/// A condition is a part of the page's address.
const MAX_CONDITION_BYTES: usize = 500;

pub(super) fn to_full_record(event: &Event<'_>, search: &Search) -> FullRecord {
    let mut export = Vec::new();
    ndjson::encode(event, None, &mut export);

    let mut fields = Vec::new();
    json::members(&export, |member| {
        let mut value = Vec::new();
        write_value(json::as_value(&export, member), &mut value);
        fields.push([&*json::key_of(&export, member), &value].map(|text| clean(text, false).into_owned()));
    });

    let mut builder = TreeBuilder { nodes_left: MAX_NODES };
    let to_node = |(key, value): (String, &[u8])| builder.node(&key, value, field_of(&key).as_deref(), 0);
    let tree = members(&export).into_iter().map(to_node).collect();
    let text = text_of(event);
    FullRecord {
        marks: to_marks(&text, &search.find_in(&text)),
        text,
        fields,
        tree,
        session: session_of(*event),
    }
}

/// The keys of an object, and its values as JSON.
fn members(object: &[u8]) -> Vec<(String, &[u8])> {
    let mut all = Vec::new();
    json::members(object, |member| {
        let key = String::from_utf8_lossy(&json::key_of(object, member)).into_owned();
        all.push((key, &object[member.value.0..member.value.1]));
    });
    all
}

/// The expression for a member of an export, if a filter by its value is of use.
fn field_of(key: &str) -> Option<String> {
    if matches!(key, "" | "timestamp" | "cut" | "raw_base64") || key.contains('`') {
        return None;
    }

    let known = Field::built_in().find(|(_, known)| known.json == key || known.name == key);
    Some(match known {
        Some((field, known)) if known.json != key || field == Field::ID => format!("{RECORD_PREFIX}{key}"),
        Some((field, known)) if field != Field::TOOL_DURATION => known.name.to_owned(),
        _ => format!("`{key}`"),
    })
}

struct TreeBuilder {
    nodes_left: usize,
}

impl TreeBuilder {
    /// `path` is the expression that gives the value.
    fn node(&mut self, name: &str, json: &[u8], path: Option<&str>, depth: usize) -> FieldNode {
        let path = path.filter(|path| path.len() < MAX_CONDITION_BYTES);
        let text =
            serde_json::from_slice(json).unwrap_or_else(|_| String::from_utf8_lossy(json).into_owned());
        let kind = match json.first() {
            Some(b'"') => ValueKind::Text,
            Some(b'{') => ValueKind::Object,
            Some(b'[') => ValueKind::List,
            Some(b't' | b'f' | b'n') => ValueKind::Keyword,
            _ => ValueKind::Number,
        };

        let children = match kind {
            ValueKind::Text => self.embedded_children(&text, path, depth),
            _ => self.children(json, path, depth),
        };
        FieldNode {
            name: clean(name.as_bytes(), false).into_owned(),
            kind,
            value: (kind == ValueKind::Text || children.is_empty())
                .then(|| clean(text.as_bytes(), false).into_owned()),
            condition: path.and_then(|path| to_condition(path, kind, &text)),
            children,
        }
    }

    fn children(&mut self, json: &[u8], path: Option<&str>, depth: usize) -> Vec<FieldNode> {
        let items = elements(Value::Json(json)).map(|all| all.take(MAX_NODES + 1));
        let is_list = items.is_some();
        let parts = match items {
            Some(items) => items.enumerate().map(|(at, item)| (at.to_string(), item)).collect(),
            None => members(json),
        };
        if depth == MAX_DEPTH || parts.len() > self.nodes_left {
            return Vec::new();
        }

        self.nodes_left -= parts.len();
        let to_node = |(name, value): (String, &[u8])| {
            let path =
                path.map(|path| format!("{path}[{}]", if is_list { name.clone() } else { quoted(&name) }));
            self.node(&name, value, path.as_deref(), depth + 1)
        };
        parts.into_iter().map(to_node).collect()
    }

    /// The parts of the JSON with which a text ends.
    fn embedded_children(&mut self, text: &str, path: Option<&str>, depth: usize) -> Vec<FieldNode> {
        let mut starts = [text.find('['), text.find('{')].into_iter().flatten();
        let Some(start) = starts.find(|start| json::is_value(text[*start..].trim_end().as_bytes())) else {
            return Vec::new();
        };

        let path = path.map(|path| match start {
            0 => format!("parse_json({path})"),
            _ => format!(r#"parse_json(capture({path}, "(?s)(\{}.*)"))"#, &text[start..=start]),
        });
        self.children(text[start..].trim_end().as_bytes(), path.as_deref(), depth)
    }
}

fn to_condition(path: &str, kind: ValueKind, value: &str) -> Option<String> {
    match kind {
        _ if value.len() > MAX_CONDITION_BYTES || value.contains(char::REPLACEMENT_CHARACTER) => None,
        // A missing field equals the empty text.
        ValueKind::Text if value.is_empty() => Some(format!("(exists({path}) and {path} == \"\")")),
        ValueKind::Text => Some(format!("{path} == {}", quoted(value))),
        ValueKind::Number | ValueKind::Keyword if value != "null" => Some(format!("{path} == {value}")),
        _ => None,
    }
}
