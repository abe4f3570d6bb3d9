//! Encodes events in the JSON layout of Filebeat, which existing Logstash filters and dashboards expect.
//!
//! * Dotted names become nested objects, and objects of the same name merge.
//! * Built-in fields take precedence over stage fields, and those over the record's own. A different value for a name
//!   that is taken goes into the object `record`, so keys are unique and no value is lost.
//! * An empty message is omitted, as Filebeat does after decoding a JSON line.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

use crate::event::escape::{escape_into, unescape_into};
use crate::event::field::RECORD_PREFIX;
use crate::event::time::TimeWriter;
use crate::event::{Event, Field, RowFlags, Value, json};

use super::{event_fields, ndjson};

/// The version in `@metadata.version`, which Logstash configurations put in index names.
pub const VERSION: &str = env!("CARGO_PKG_VERSION");

/// The default of `@metadata.beat`.
pub const DEFAULT_BEAT: &str = "filebeat";

/// The object with routing data, which is never indexed.
const METADATA: &str = "@metadata";

/// Maximum segments of a dotted name that become objects. Indices allow 20 levels.
const MAX_SEGMENTS: usize = 16;

/// Built-in fields that are copied unchanged, with their names in this layout.
const BUILT_IN: [(Field, &str); 13] = [
    (Field::STREAM, "stream"),
    (Field::HOST, "host.name"),
    (Field::CONTAINER, "container.id"),
    (Field::DEPLOYMENT, "container.name"),
    (Field::IMAGE, "container.image.name"),
    (Field::LEVEL, "log.level"),
    (Field::LOGGER, "log.logger"),
    (Field::EVENT_KIND, "mcp.kind"),
    (Field::TEMPLATE, "mcp.template"),
    (Field::TOOL_NAME, "mcp.tool.name"),
    (Field::TOOL_CALL, "mcp.tool.call"),
    (Field::TOOL_ERROR, "mcp.tool.error"),
    (Field::TOOL_DURATION, "mcp.tool.duration_ms"),
];

/// Whether a name means a built-in field in settings, so that a custom field needs the prefix `record.`.
pub fn is_reserved(name: &str) -> bool {
    name.starts_with("labels.") || crate::event::field::KNOWN.iter().any(|known| known.name == name)
}

/// Appends an event as one line. With `beat`, the line includes `@metadata` with that name and the event id.
pub fn encode(event: &Event<'_>, beat: Option<&str>, out: &mut Vec<u8>) {
    let mut id = Vec::new();
    let mut root = BeatsObject::default();
    root.add_built_in(event);
    root.add_stage_fields(event);
    // Log text must not choose the index or the document id, so `@metadata` is complete before record fields are added.
    let mut metadata = BeatsObject(root.0.remove_entry(METADATA).into_iter().collect());
    root.add_record_fields(event);
    if let Some(beat) = beat {
        ndjson::hex(event.id(), &mut id);
        metadata.insert("@metadata._id".into(), Value::Text(&id), 0, &mut Vec::new());
        for (name, text) in
            [("@metadata.beat", beat), ("@metadata.type", "_doc"), ("@metadata.version", VERSION)]
        {
            metadata.insert(name.into(), Value::Text(text.as_bytes()), 0, &mut Vec::new());
        }
        root.0.append(&mut metadata.0);
    }
    root.write(out);
    out.push(b'\n');
}

#[derive(Default)]
struct BeatsObject<'a>(BTreeMap<Cow<'a, str>, BeatsMember<'a>>);

enum BeatsMember<'a> {
    Value(Value<'a>),
    Object(BeatsObject<'a>),
}

/// Values whose names were taken, by dotted name.
type Conflicts<'a> = Vec<(String, Value<'a>)>;

impl<'a> BeatsObject<'a> {
    fn add_built_in(&mut self, event: &Event<'a>) {
        let row = event.row();
        self.add("@timestamp".into(), Value::Time(event_fields::time_or_fallback(event)));
        if !row.message.is_empty() {
            self.add("message".into(), event_fields::known(event, Field::MESSAGE));
        }
        for (field, name) in BUILT_IN {
            self.add(name.into(), event_fields::known(event, field));
        }
        if let Value::Json(labels) = event_fields::known(event, Field::LABELS) {
            for (name, value) in members(labels) {
                self.add(format!("container.labels.{}", name.replace('.', "_")).into(), value);
            }
        }
        if row.flags.has(RowFlags::TRUNCATED) {
            self.add("log.flags".into(), Value::Json(br#"["truncated"]"#));
        }
    }

    fn add_stage_fields(&mut self, event: &Event<'a>) {
        for (field, _) in event.batch.columns().iter().filter(|(field, _)| field.known().is_none()) {
            self.add(unprefixed(field.name().into()), event.batch.assigned_value(event.index, *field));
        }
    }

    fn add_record_fields(&mut self, event: &Event<'a>) {
        // In reverse, because the last of two equal keys wins.
        for pair in event.batch.record_fields(event.row()).iter().rev() {
            let mut name = unprefixed(key_text(event.batch.text.stored(pair.key), pair.key.is_escaped()));
            if name.starts_with(METADATA) {
                name = format!("{RECORD_PREFIX}{name}").into();
            }
            self.add(name, event.batch.cell_value(pair.value));
        }
    }

    /// Adds a value under its name, else under `record.NAME`, else under a numbered name.
    fn add(&mut self, name: Cow<'a, str>, value: Value<'a>) {
        let (mut conflicts, mut remaining) = (Vec::new(), Vec::new());
        self.insert(name, value, 0, &mut conflicts);
        for (name, value) in conflicts {
            self.insert(format!("{RECORD_PREFIX}{name}").into(), value, 0, &mut remaining);
        }
        for (name, value) in remaining {
            let mut name = format!("{}_{}", name.replace('.', "_"), self.0.len());
            while self.0.contains_key(name.as_str()) {
                name.push('_');
            }
            self.0.insert(name.into(), BeatsMember::Value(value));
        }
    }

    fn insert(&mut self, name: Cow<'a, str>, value: Value<'a>, depth: usize, conflicts: &mut Conflicts<'a>) {
        if event_fields::is_absent(value) {
            return;
        }
        let (key, rest) = if depth < MAX_SEGMENTS { split_name(name) } else { (name, None) };
        let member = match (self.0.entry(key.clone()), &rest) {
            (Entry::Vacant(entry), None) => {
                entry.insert(BeatsMember::Value(value));
                return;
            }
            (entry, _) => entry.or_insert_with(|| BeatsMember::Object(BeatsObject::default())),
        };
        if rest.is_none() && matches!(member, BeatsMember::Value(taken) if is_same(*taken, value)) {
            return;
        }
        let before = conflicts.len();
        match (member.as_object(), rest, value) {
            (Some(object), Some(rest), _) => object.insert(rest, value, depth + 1, conflicts),
            (Some(object), None, Value::Json(json @ [b'{', ..])) if depth < MAX_SEGMENTS => {
                for (name, value) in members(json) {
                    object.insert(name, value, depth + 1, conflicts);
                }
            }
            (None, Some(rest), _) => conflicts.push((rest.into_owned(), value)),
            _ => return conflicts.push((key.into_owned(), value)),
        }
        conflicts[before..].iter_mut().for_each(|(name, _)| *name = format!("{key}.{name}"));
    }

    fn write(&self, out: &mut Vec<u8>) {
        out.push(b'{');
        for (at, (key, member)) in self.0.iter().enumerate() {
            if at > 0 {
                out.push(b',');
            }
            write_value(Value::Text(key.as_bytes()), out);
            out.push(b':');
            match member {
                BeatsMember::Value(value) => write_value(*value, out),
                BeatsMember::Object(object) => object.write(out),
            }
        }
        out.push(b'}');
    }
}

impl<'a> BeatsMember<'a> {
    /// The member as an object. JSON text is split into its members on first use.
    fn as_object(&mut self) -> Option<&mut BeatsObject<'a>> {
        if let BeatsMember::Value(Value::Json(json @ [b'{', ..])) = *self {
            let members = members(json).into_iter().map(|(key, value)| (key, BeatsMember::Value(value)));
            *self = BeatsMember::Object(BeatsObject(members.collect()));
        }
        match self {
            BeatsMember::Object(object) => Some(object),
            BeatsMember::Value(_) => None,
        }
    }
}

/// Splits a name at its first dot, unless that leaves an empty key.
fn split_name(name: Cow<'_, str>) -> (Cow<'_, str>, Option<Cow<'_, str>>) {
    let Some(dot) = name.find('.').filter(|dot| (1..name.len() - 1).contains(dot)) else {
        return (name, None);
    };
    match name {
        Cow::Borrowed(name) => (name[..dot].into(), Some(name[dot + 1..].into())),
        Cow::Owned(name) => (name[..dot].to_owned().into(), Some(name[dot + 1..].to_owned().into())),
    }
}

/// Removes the prefix of a name such as `record.level`: built-in fields have other names in this layout.
fn unprefixed(name: Cow<'_, str>) -> Cow<'_, str> {
    match name.strip_prefix(RECORD_PREFIX) {
        Some(own) if is_reserved(own) => own.to_owned().into(),
        _ => name,
    }
}

fn key_text(key: &[u8], is_escaped: bool) -> Cow<'_, str> {
    if !is_escaped || !key.contains(&b'\\') {
        return String::from_utf8_lossy(key);
    }
    let mut plain = Vec::new();
    unescape_into(key, &mut plain);
    String::from_utf8_lossy(&plain).into_owned().into()
}

fn members(object: &[u8]) -> Vec<(Cow<'_, str>, Value<'_>)> {
    let mut all = Vec::new();
    json::members(object, |member| {
        let value = Value::Json(&object[member.value.0..member.value.1]);
        all.push((key_text(&object[member.key.0..member.key.1], true), value));
    });
    all
}

fn is_same(a: Value<'_>, b: Value<'_>) -> bool {
    match (a, b) {
        (Value::Text(a), Value::Escaped(b)) | (Value::Escaped(a), Value::Text(b)) => a == b,
        _ => a == b,
    }
}

fn write_value(value: Value<'_>, out: &mut Vec<u8>) {
    match value {
        Value::Text(text) => {
            out.push(b'"');
            escape_into(text, out);
            out.push(b'"');
        }
        Value::Escaped(text) => {
            out.push(b'"');
            out.extend_from_slice(String::from_utf8_lossy(text).as_bytes());
            out.push(b'"');
        }
        Value::Json(json) => {
            ndjson::json(json, out);
        }
        other => ndjson::scalar(other, &mut TimeWriter::default(), out),
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use serde_json::json;

    use super::*;
    use crate::output::test_batch::TestBatch;

    fn encoded(fields: &[(&str, &str)], beat: Option<&str>) -> serde_json::Value {
        let mut test = TestBatch::for_deployment("web", "");
        test.row(b"hello");
        fields.iter().for_each(|(key, value)| test.json_field(key, value));
        let mut out = Vec::new();
        encode(&Event { batch: &test.batch, index: 0 }, beat, &mut out);
        serde_json::from_slice(&out).unwrap()
    }

    #[test]
    fn objects_merge_and_conflicts_move_to_record() {
        let fields =
            [("a.b", "1"), ("a", r#"{"c":2}"#), ("container", r#"{"id":3,"x":4}"#), ("record.level", "5")];
        let expected = json!({
            "@timestamp": "2026-01-27T16:47:30.124550668Z", "message": "hello", "stream": "stdout", "level": 5,
            "a": { "b": 1, "c": 2 }, "container": { "id": "0123abc", "name": "web", "x": 4 },
            "record": { "container": { "id": 3 } },
        });
        assert_eq!(encoded(&fields, None), expected);
    }

    #[test]
    fn log_text_cannot_set_metadata() {
        let event = encoded(&[("@metadata", r#"{"beat":1,"pipeline":2}"#)], Some("shop"));
        assert_eq!(event["@metadata"]["beat"], "shop");
        assert_eq!(event["@metadata"].get("pipeline"), None);
        assert_eq!(event["record"]["@metadata"]["pipeline"], 2);
    }

    proptest! {
        #[test]
        fn colliding_names_lose_no_value(keys in prop::collection::vec(("(a|record|message|\\.){0,4}", any::<bool>()), 0..8)) {
            let value = |at, nested| if nested { format!(r#"{{"a":"v{at}"}}"#) } else { format!(r#""v{at}""#) };
            let values: Vec<String> = keys.iter().enumerate().map(|(at, key)| value(at, key.1)).collect();
            let fields: Vec<_> = keys.iter().zip(&values).map(|(key, value)| (&*key.0, &**value)).collect();
            let text = encoded(&fields, None).to_string();
            for at in 0..keys.len() {
                assert!(text.contains(&format!("v{at}")), "{text}");
            }
        }
    }
}
