//! Encodes events in the JSON layout of Filebeat, which existing Logstash filters and dashboards expect.
//!
//! * Dotted names become nested objects, and objects of the same name merge.
//! * Built-in fields take precedence over stage fields, and those over the record's own. A different value for a name
//!   that is taken goes into the object `record`, so keys are unique and no value is lost.
//! * As an exception, a record keeps its own `ecs.version`, and a container's record its text in `log`.
//! * An empty message is omitted, as Filebeat does after decoding a JSON line.

use std::borrow::Cow;
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

use crate::base::event::escape::unescape_into;
use crate::base::event::field::RECORD_PREFIX;
use crate::base::event::{Event, Field, OutputStream, RowFlags, Value, json};

use crate::base::text::{event_fields, ndjson};

mod sorted_members;

use sorted_members::SortedMembers;

/// The version in `@metadata.version` and in the index names of a Filebeat file.
///
/// It does not follow mcpp's version. An event that is sent again after an upgrade must reach the index that already has
/// its id, and users' index patterns must keep matching.
pub const VERSION: &str = "0.1.0";

/// The default of `@metadata.beat`.
pub const DEFAULT_BEAT: &str = "filebeat";

/// The object with routing data, which is never indexed.
const METADATA: &str = "@metadata";

/// The object with the container's labels.
const LABELS: &str = "container.labels";

/// Maximum segments of a dotted name that become objects. Indices allow 20 levels.
const MAX_SEGMENTS: usize = 16;

/// Built-in fields that are copied unchanged, with their names in this layout.
const BUILT_IN: [(Field, &str); 14] = [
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
    (Field::TOOL_FAULT, "mcp.tool.fault"),
    (Field::TOOL_DURATION, "mcp.tool.duration_ms"),
];

/// Whether a name means a built-in field in settings, so that a custom field needs the prefix `record.`.
pub fn is_reserved(name: &str) -> bool {
    name.starts_with("labels.") || crate::base::event::field::KNOWN.iter().any(|known| known.name == name)
}

thread_local! {
    static MEMBERS: RefCell<SortedMembers> = RefCell::default();
}

/// Appends an event as one line. With `beat`, the line includes `@metadata` with that name and the event id.
pub fn encode(event: &Event<'_>, beat: Option<&str>, out: &mut Vec<u8>) {
    let (start, id) = (out.len(), beat.map(|_| ndjson::hex_digits(event.id())));
    let metadata = beat.zip(id.as_ref()).map(|(beat, id)| metadata(beat, id));
    let metadata = metadata.as_ref().map_or(&[][..], |members| members);
    if MEMBERS.with_borrow_mut(|members| members.write(event, metadata, out)).is_none() {
        out.truncate(start);
        BeatsObject::from_event(event, metadata).write(out);
    }
    out.push(b'\n');
}

/// The members of [`METADATA`].
fn metadata<'a>(beat: &'a str, id: &'a [u8]) -> [(&'static str, Value<'a>); 4] {
    [
        ("@metadata._id", Value::Text(id)),
        ("@metadata.beat", Value::Text(beat.as_bytes())),
        ("@metadata.type", Value::Text(b"_doc")),
        ("@metadata.version", Value::Text(VERSION.as_bytes())),
    ]
}

/// Visits the built-in members that the event has, except its labels, with their fields and names.
#[inline(always)]
fn for_each_built_in<'a>(event: &Event<'a>, mut visit: impl FnMut(Option<Field>, &'static str, Value<'a>)) {
    let row = event.row();
    visit(Some(Field::TIMESTAMP), "@timestamp", Value::Time(event_fields::time_or_fallback(event)));
    if !row.message.is_empty() {
        visit(Some(Field::MESSAGE), "message", event_fields::known(event, Field::MESSAGE));
    }
    for (field, name) in BUILT_IN {
        match event_fields::known(event, field) {
            Value::Missing => {}
            value => visit(Some(field), name, value),
        }
    }
    if row.flags.has(RowFlags::TRUNCATED) {
        visit(None, "log.flags", Value::Json(br#"["truncated"]"#));
    }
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
    fn from_event(event: &Event<'a>, metadata: &[(&'a str, Value<'a>)]) -> BeatsObject<'a> {
        let mut root = BeatsObject::default();
        for_each_built_in(event, |_, name, value| root.add(name.into(), value));
        if let Value::Json(labels) = event_fields::known(event, Field::LABELS) {
            root.add_labels(labels);
        }
        root.add_stage_fields(event);
        // Log text must not choose the index or the document id, so `@metadata` is complete before record fields are added.
        let mut routing = BeatsObject(root.0.remove_entry(METADATA).into_iter().collect());
        root.add_record_fields(event);
        if !metadata.is_empty() {
            metadata
                .iter()
                .for_each(|(name, value)| routing.insert((*name).into(), *value, 0, &mut Vec::new()));
            root.0.append(&mut routing.0);
        }
        root
    }

    fn add_labels(&mut self, labels: &'a [u8]) {
        for (name, value) in members(labels) {
            self.add(format!("{LABELS}.{}", name.replace('.', "_")).into(), value);
        }
    }

    /// The value of [`LABELS`], which is empty without labels. `None` if a label ends up elsewhere.
    fn write_labels(labels: &'a [u8]) -> Option<Vec<u8>> {
        let (mut root, mut out) = (BeatsObject::default(), Vec::new());
        root.add_labels(labels);
        if !root.0.is_empty() {
            let only_member = |object: &'_ mut BeatsObject<'a>, key| match object.0.remove(key) {
                Some(BeatsMember::Object(member)) if object.0.is_empty() => Some(member),
                _ => None,
            };
            LABELS
                .split('.')
                .try_fold(root, |mut object, key| only_member(&mut object, key))?
                .write(&mut out);
        }
        Some(out)
    }

    fn add_stage_fields(&mut self, event: &Event<'a>) {
        let own = |name: &[u8]| event.batch.own_value(event.row(), name);
        let is_displaced = |field: Field| match field.name() {
            // Docker's files have each line in `log`.
            "log.file.path" | "log.offset" => {
                event.row().stream != OutputStream::None
                    && matches!(own(b"log"), Value::Text(_) | Value::Escaped(_))
            }
            "ecs.version" => own(b"ecs.version") != Value::Missing,
            _ => false,
        };
        for (field, _) in
            event.batch.columns().iter().filter(|(field, _)| field.known().is_none() && !is_displaced(*field))
        {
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
            ndjson::value(Value::Text(key.as_bytes()), out);
            out.push(b':');
            match member {
                BeatsMember::Value(value) => ndjson::value(*value, out),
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

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use serde_json::json;

    use super::*;
    use crate::pipeline::sinks::shared::test_batch::{TestBatch, VARIED_CASES, varied_batch};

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

    #[test]
    fn ever_new_keys_stay_in_order_without_the_tree() {
        let mut members = SortedMembers::default();
        for number in 0..3_000 {
            let mut test = TestBatch::for_deployment("web", "");
            test.row(b"hello");
            test.json_field(&format!("k{}.x", number * 7919 % 3_001), "1");
            test.json_field("k5-", "2");
            let (event, mut sorted, mut tree) =
                (Event { batch: &test.batch, index: 0 }, Vec::new(), Vec::new());
            members.write(&event, &[], &mut sorted).unwrap();
            BeatsObject::from_event(&event, &[]).write(&mut tree);
            assert_eq!(String::from_utf8(sorted), String::from_utf8(tree));
        }
    }

    proptest! {
        #![proptest_config(VARIED_CASES())]

        #[test]
        fn sorted_members_give_the_bytes_of_the_tree(batch in varied_batch(), has_beat: bool) {
            for event in batch.alive().map(|index| Event { batch: &batch, index }) {
                let (id, mut line, mut tree) = (ndjson::hex_digits(event.id()), Vec::new(), Vec::new());
                encode(&event, has_beat.then_some("shop"), &mut line);
                BeatsObject::from_event(&event, &metadata("shop", &id)[..4 * usize::from(has_beat)]).write(&mut tree);
                tree.push(b'\n');
                prop_assert_eq!(String::from_utf8(line), String::from_utf8(tree));
            }
        }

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
