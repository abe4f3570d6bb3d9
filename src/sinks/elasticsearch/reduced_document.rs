//! Reduces rejected documents to a form that their index accepts.
//!
//! * A document that may have lost a dynamic mapping race is retried once unchanged.
//! * Built-in fields stay in place. Fields whose names or types mcpp does not control (record fields, stage fields,
//!   labels) move into one JSON string, which cannot cause a mapping conflict and which the template does not index.
//! * An index that accepts no new fields gets only the time and the message, with everything else appended to the
//!   message.
//! * No value is lost.

use std::borrow::Cow;
use std::fmt;

use serde::de::{Deserialize, Deserializer, MapAccess, Visitor};
use serde_json::value::RawValue;

use super::document::{DocumentFormat, EcsField, FIELDS_JSON, RECORD_JSON, close, member_key, open, schema};
use crate::event::field::KNOWN;
use crate::event::{Field, FieldType};

/// Lucene's size limit for one term.
const LONGEST_TERM: usize = 32_766;

/// The namespace of mcpp's fields in the Elastic Common Schema.
const MCP: &str = "mcp";

/// Errors seen when two concurrent requests introduce a field with different types. The second is rejected, but on a
/// retry its values may fit the mapping that the first created.
const RACE: [&str; 2] = ["cannot be changed from type", "of different type, current_type"];

/// How much of a document stays unchanged.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ReductionLevel {
    /// Everything.
    Whole,
    /// All built-in fields.
    OurFields,
    /// Time and message.
    Message,
}

impl ReductionLevel {
    /// The levels tried for a rejected document, in order, until one is accepted.
    pub(super) const ALL: [ReductionLevel; 4] =
        [ReductionLevel::Whole, ReductionLevel::Whole, ReductionLevel::OurFields, ReductionLevel::Message];

    /// Whether this level may fix a rejection with this reason.
    pub(super) fn may_help(self, reason: &str) -> bool {
        match self {
            ReductionLevel::Whole => RACE.iter().any(|race| reason.contains(race)),
            ReductionLevel::OurFields => true,
            // "Limit of total fields [1000] has been exceeded": the JSON string would be a new field too.
            ReductionLevel::Message => reason.contains("Limit of total fields"),
        }
    }
}

/// The members of an object, in order and with unparsed values.
struct ObjectMembers<'a>(Vec<(String, &'a RawValue)>);

impl<'de: 'a, 'a> Deserialize<'de> for ObjectMembers<'a> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<ObjectMembers<'a>, D::Error> {
        struct Read;
        impl<'de> Visitor<'de> for Read {
            type Value = ObjectMembers<'de>;
            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("an object")
            }
            fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<ObjectMembers<'de>, A::Error> {
                let mut members = Vec::new();
                while let Some(member) = map.next_entry()? {
                    members.push(member);
                }
                Ok(ObjectMembers(members))
            }
        }
        deserializer.deserialize_map(Read)
    }
}

/// A document split into retained and moved members. Every member starts with a comma.
struct ReducedDocument {
    kept: Vec<u8>,
    /// Members moved into the JSON string, keyed by their full paths.
    left: Vec<u8>,
    /// The document was rejected for an oversized term.
    is_too_long: bool,
}

/// Reduces a rejected document; the result ends with a newline. Returns `None` if there is nothing to move out.
pub(super) fn reduce<'a>(
    document: &'a [u8],
    shape: DocumentFormat,
    form: ReductionLevel,
    reason: &str,
) -> Option<Cow<'a, [u8]>> {
    if form == ReductionLevel::Whole {
        return Some(Cow::Borrowed(document));
    }
    let ObjectMembers(members) = serde_json::from_slice(document).ok()?;
    let mut reduced = ReducedDocument {
        kept: Vec::with_capacity(document.len() + document.len() / 4),
        left: Vec::new(),
        is_too_long: reason.contains("immense term"),
    };
    match (form, shape) {
        (ReductionLevel::OurFields, DocumentFormat::Flat) => {
            for (key, value) in members {
                match KNOWN.iter().find(|known| known.json == key && !key.is_empty()) {
                    Some(known) => reduced.ours(&key, known.ty, &key, value),
                    None if matches!(&*key, "@timestamp" | "cut" | "raw_base64") => reduced.keep(&key, value),
                    None => reduced.leave(&key, value),
                }
            }
            let left = reduced.left_as_object()?;
            text(RECORD_JSON, &left, &mut reduced.kept);
        }
        (ReductionLevel::OurFields, DocumentFormat::Ecs) => {
            let (mcp, others): (Vec<_>, Vec<_>) = members.into_iter().partition(|(key, _)| key == MCP);
            reduced.nested(others, schema(), "");
            let begun = open(MCP, &mut reduced.kept);
            for (_, value) in mcp {
                let parts = schema().iter().find(|part| part.key == MCP).map_or(&[][..], |part| &part.parts);
                match serde_json::from_str(value.get()) {
                    Ok(ObjectMembers(members)) => reduced.nested(members, parts, "mcp."),
                    Err(_) => reduced.leave(MCP, value),
                }
            }
            let left = reduced.left_as_object()?;
            text(FIELDS_JSON, &left, &mut reduced.kept);
            close(begun, &mut reduced.kept);
        }
        _ => {
            let mut message = String::new();
            for (key, value) in members {
                match &*key {
                    "@timestamp" => reduced.keep(&key, value),
                    "message" => message = serde_json::from_str(value.get()).unwrap_or_default(),
                    _ => reduced.leave(&key, value),
                }
            }
            let mut whole = message.into_bytes();
            whole.push(b'\n');
            whole.extend_from_slice(&reduced.left_as_object()?);
            text("message", &whole, &mut reduced.kept);
        }
    }
    reduced.kept[0] = b'{';
    reduced.kept.extend_from_slice(b"}\n");
    Some(Cow::Owned(reduced.kept))
}

impl ReducedDocument {
    /// Splits the members of an ECS object whose schema children are `parts`.
    fn nested(&mut self, members: Vec<(String, &RawValue)>, parts: &[EcsField], path: &str) {
        for (key, value) in members {
            let whole = format!("{path}{key}");
            let Some(part) = parts.iter().find(|part| part.key == key) else {
                match &*whole {
                    "mcp.cut" | "mcp.raw_base64" => self.keep(&key, value),
                    _ => self.leave(&whole, value),
                }
                continue;
            };
            if let Some(known) = part.field.and_then(Field::known) {
                self.ours(&key, known.ty, &whole, value);
                continue;
            }
            match serde_json::from_str(value.get()) {
                Ok(ObjectMembers(members)) => {
                    let begun = open(&key, &mut self.kept);
                    self.nested(members, &part.parts, &format!("{whole}."));
                    close(begun, &mut self.kept);
                }
                Err(_) => self.leave(&whole, value),
            }
        }
    }

    /// Retains a built-in field, unless it holds JSON or an oversized term.
    fn ours(&mut self, key: &str, ty: FieldType, path: &str, value: &RawValue) {
        if ty == FieldType::Json {
            return self.leave(path, value);
        }
        if self.is_too_long
            && value.get().len() > LONGEST_TERM
            && let Ok(mut whole) = serde_json::from_str::<String>(value.get())
        {
            self.leave(path, value);
            whole.truncate(whole.floor_char_boundary(LONGEST_TERM));
            return text(key, whole.as_bytes(), &mut self.kept);
        }
        self.keep(key, value);
    }

    fn keep(&mut self, key: &str, value: &RawValue) {
        member_key(key, &mut self.kept);
        self.kept.extend_from_slice(value.get().as_bytes());
    }

    fn leave(&mut self, path: &str, value: &RawValue) {
        member_key(path, &mut self.left);
        self.left.extend_from_slice(value.get().as_bytes());
    }

    /// Takes the moved members as one JSON object.
    fn left_as_object(&mut self) -> Option<Vec<u8>> {
        *self.left.first_mut()? = b'{';
        self.left.push(b'}');
        Some(std::mem::take(&mut self.left))
    }
}

/// Appends a string member.
fn text(key: &str, value: &[u8], out: &mut Vec<u8>) {
    member_key(key, out);
    out.push(b'"');
    crate::event::escape::escape_into(value, out);
    out.push(b'"');
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn reduced(document: &Value, shape: DocumentFormat, form: ReductionLevel, reason: &str) -> Option<Value> {
        let document = format!("{document}\n");
        let text = reduce(document.as_bytes(), shape, form, reason)?;
        assert!(text.ends_with(b"}\n") && text.iter().filter(|byte| **byte == b'\n').count() == 1);
        Some(serde_json::from_slice(&text).unwrap())
    }

    /// Parses a string field of the document as JSON.
    fn inner(document: &Value, path: &str) -> Value {
        serde_json::from_str(document.pointer(path).and_then(Value::as_str).unwrap()).unwrap()
    }

    #[test]
    fn record_fields_move_into_one_string_and_builtin_fields_stay() {
        let document = json!({
            "@timestamp": "2026-01-27T16:47:30Z", "level": "WARN", "message": "slow \"x\"\n", "tool_call": true,
            "event.kind": "tool_call", "labels": { "a": "1" }, "user": { "": 1 }, "record": { "host": [1, "a"] },
            "raw_base64": "eA==", "id": "1",
        });
        let flat = reduced(&document, DocumentFormat::Flat, ReductionLevel::OurFields, "").unwrap();
        assert_eq!(
            inner(&flat, "/record_json"),
            json!({ "labels": { "a": "1" }, "user": { "": 1 }, "record": { "host": [1, "a"] } })
        );
        let mut want = document;
        for key in ["labels", "user", "record"] {
            want.as_object_mut().unwrap().remove(key);
        }
        want["record_json"] = flat["record_json"].clone();
        assert_eq!(flat, want);
    }

    #[test]
    fn ecs_format_keeps_its_objects() {
        let document = json!({
            "@timestamp": "2026-01-27T16:47:30Z", "message": "slow", "environment": "test",
            "container": { "id": "0", "labels": { "a": "1" } }, "service": { "name": "demo" },
            "mcp": { "tool": { "call": true }, "cut": true, "fields": { "a": 1 } },
        });
        let ecs = reduced(&document, DocumentFormat::Ecs, ReductionLevel::OurFields, "").unwrap();
        assert_eq!(
            inner(&ecs, "/mcp/fields_json"),
            json!({ "environment": "test", "container.labels": { "a": "1" }, "mcp.fields": { "a": 1 } })
        );
        let text = &ecs["mcp"]["fields_json"];
        assert_eq!(
            ecs,
            json!({
                "@timestamp": "2026-01-27T16:47:30Z", "message": "slow", "container": { "id": "0" },
                "service": { "name": "demo" }, "mcp": { "tool": { "call": true }, "cut": true, "fields_json": text },
            })
        );
        // The `mcp` object is created for the string if the document has none.
        let document = json!({ "message": "a", "environment": "test" });
        let ecs = reduced(&document, DocumentFormat::Ecs, ReductionLevel::OurFields, "").unwrap();
        assert_eq!(inner(&ecs, "/mcp/fields_json"), json!({ "environment": "test" }));
    }

    #[test]
    fn field_limit_reduces_the_document_to_its_message() {
        let document = json!({ "@timestamp": "2026-01-27T16:47:30Z", "message": "a\"", "tool": "t", "x": 1 });
        let want =
            json!({ "@timestamp": "2026-01-27T16:47:30Z", "message": "a\"\n{\"tool\":\"t\",\"x\":1}" });
        assert_eq!(reduced(&document, DocumentFormat::Flat, ReductionLevel::Message, ""), Some(want.clone()));
        assert_eq!(reduced(&document, DocumentFormat::Ecs, ReductionLevel::Message, ""), Some(want));
    }

    #[test]
    fn oversized_term_is_truncated_and_preserved_in_the_json_string() {
        let long = "é".repeat(40_000);
        let document = json!({ "message": long, "id": "1" });
        assert_eq!(reduced(&document, DocumentFormat::Flat, ReductionLevel::OurFields, "no date"), None);
        let cut =
            reduced(&document, DocumentFormat::Flat, ReductionLevel::OurFields, "at least one immense term")
                .unwrap();
        assert_eq!(cut["message"], "é".repeat(LONGEST_TERM / 2));
        assert_eq!(inner(&cut, "/record_json"), json!({ "message": long }));
    }

    #[test]
    fn mapping_race_is_retried_unchanged() {
        let race = "illegal_argument_exception: mapper [n] cannot be changed from type [long] to [text]";
        assert!(
            ReductionLevel::Whole.may_help(race)
                && !ReductionLevel::Whole.may_help("failed to parse field [n]")
        );
        let document = json!({ "message": "a", "n": 1 });
        assert_eq!(reduced(&document, DocumentFormat::Flat, ReductionLevel::Whole, race), Some(document));
    }

    #[test]
    fn document_with_only_builtin_fields_cannot_be_reduced() {
        let document = json!({ "@timestamp": "2026-01-27T16:47:30Z", "message": "a", "id": "1" });
        assert_eq!(reduced(&document, DocumentFormat::Flat, ReductionLevel::OurFields, ""), None);
        let document =
            json!({ "@timestamp": "2026-01-27T16:47:30Z", "message": "a", "event": { "id": "1" } });
        assert_eq!(reduced(&document, DocumentFormat::Ecs, ReductionLevel::OurFields, ""), None);
        assert_eq!(reduce(b"{", DocumentFormat::Flat, ReductionLevel::OurFields, ""), None);
    }
}
