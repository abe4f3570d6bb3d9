//! Reduces rejected documents to a form that their index accepts.
//!
//! * A document that may have lost a dynamic mapping race, or whose id was refused, is retried unchanged.
//! * Fields move into one JSON string, which cannot cause a mapping conflict and which the template does not index.
//! * First the built-in fields move that the rejection names. Then those whose names or types mcpp does not control follow
//!   (record fields, stage fields, labels), and at last all others.
//! * An index that accepts no new fields gets only the time and the message, with everything else appended to the
//!   message.
//! * No value is lost.

use std::borrow::Cow;

use serde::Deserialize;
use serde_json::value::RawValue;
use serde_with::{As, Map, Same};

use crate::base::text::ndjson::write_key;

use super::bulk::{ID_REFUSED, IN_FAILURE_STORE};
use super::document::{DocumentFormat, EcsField, FIELDS_JSON, RECORD_JSON, begin_object, end_object, schema};
use crate::base::event::field::KNOWN;
use crate::base::event::{Field, FieldType};

/// Lucene's size limit for one term.
const MAX_TERM_BYTES: usize = 32_766;

/// The namespace of mcpp's fields in the Elastic Common Schema.
const MCP: &str = "mcp";

/// Members of the `beats` format that stay in place unless the rejection names them.
const BEATS_KEYS: [&str; 7] = ["message", "stream", "container", "host", "input", "fields", MCP];

/// Errors seen when two concurrent requests introduce a field with different types. The second is rejected, but on a
/// retry its values may fit the mapping that the first created.
const MAPPING_RACE_ERRORS: [&str; 2] = ["cannot be changed from type", "of different type, current_type"];

/// Errors about a value that does not fit the mapping of its field.
const CONFLICT_ERRORS: [&str; 3] =
    ["failed to parse field [", "mapping for [", "cannot be changed from type"];

/// Precedes the reason for which a reduced document was rejected too.
pub(super) const NEXT_REASON: &str = "; with its fields as text: ";

/// Whether a rejection names a member of the document, or something inside it.
fn is_blamed(key: &str, reason: &str) -> bool {
    !key.is_empty()
        && key != "@timestamp"
        && ["]", "."].iter().any(|end| reason.contains(&format!("[{key}{end}")))
}

/// How much of a document stays unchanged.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ReductionLevel {
    /// Everything.
    Whole,
    /// All but the built-in fields that the rejection names.
    UnblamedFields,
    /// The other built-in fields.
    BuiltinFields,
    /// Time and message.
    Essentials,
    /// The same, without a field for the rest.
    Message,
}

impl ReductionLevel {
    /// The levels tried for a rejected document, in order, until one is accepted.
    pub(super) const ALL: [ReductionLevel; 6] = [
        ReductionLevel::Whole,
        ReductionLevel::Whole,
        ReductionLevel::UnblamedFields,
        ReductionLevel::BuiltinFields,
        ReductionLevel::Essentials,
        ReductionLevel::Message,
    ];

    /// Whether this level may fix a rejection with this reason.
    pub(super) fn may_help(self, reason: &str) -> bool {
        match self {
            ReductionLevel::Whole => {
                reason.starts_with(ID_REFUSED) || MAPPING_RACE_ERRORS.iter().any(|race| reason.contains(race))
            }
            ReductionLevel::UnblamedFields => KNOWN.iter().any(|known| is_blamed(known.json, reason)),
            ReductionLevel::BuiltinFields => true,
            ReductionLevel::Essentials => {
                let is_conflict =
                    |reason: &str| CONFLICT_ERRORS.iter().any(|conflict| reason.contains(conflict));
                // A failure store does not tell the client why it has taken a document.
                reason.ends_with(IN_FAILURE_STORE)
                    || reason.rsplit_once(NEXT_REASON).is_some_and(|(_, last)| is_conflict(last))
            }
            // "Limit of total fields [1000] has been exceeded": the JSON string would be a new field too.
            ReductionLevel::Message => reason.contains("Limit of total fields"),
        }
    }
}

/// The members of an object, in order and with unparsed values.
#[derive(Deserialize)]
#[serde(transparent)]
struct ObjectMembers<'a>(#[serde(borrow, with = "As::<Map<Same, Same>>")] Vec<(String, &'a RawValue)>);

/// A document split into retained and moved members. Every member starts with a comma.
struct ReducedDocument<'a> {
    /// Why it was rejected.
    reason: &'a str,
    retained: Vec<u8>,
    /// Members moved into the JSON string, keyed by their full paths.
    moved: Vec<u8>,
    /// The document was rejected for an oversized term.
    is_too_long: bool,
}

/// Reduces a rejected document; the result ends with a newline. Returns `None` if there is nothing to move out.
pub(super) fn reduce<'a>(
    document: &'a [u8],
    format: DocumentFormat,
    level: ReductionLevel,
    reason: &str,
) -> Option<Cow<'a, [u8]>> {
    if level == ReductionLevel::Whole {
        return Some(Cow::Borrowed(document));
    }
    let ObjectMembers(members) = serde_json::from_slice(document).ok()?;
    let mut reduced = ReducedDocument {
        reason,
        retained: Vec::with_capacity(document.len() + document.len() / 4),
        moved: Vec::new(),
        is_too_long: reason.contains("immense term"),
    };
    match (level, format) {
        (ReductionLevel::UnblamedFields, DocumentFormat::Ecs | DocumentFormat::Beats) => return None,
        (ReductionLevel::UnblamedFields | ReductionLevel::Essentials, _) => {
            let stays = |key: &str| match level {
                ReductionLevel::Essentials => {
                    matches!(key, "@timestamp" | "message") && !is_blamed(key, reason)
                }
                _ => {
                    key != RECORD_JSON
                        && !(KNOWN.iter().any(|known| known.json == key) && is_blamed(key, reason))
                }
            };
            for (key, value) in members {
                if stays(&key) { reduced.keep(&key, value) } else { reduced.move_out(&key, value) }
            }
            let moved = reduced.take_moved()?;
            write_string(RECORD_JSON, &moved, &mut reduced.retained);
        }
        (ReductionLevel::BuiltinFields, DocumentFormat::Flat) => {
            for (key, value) in members {
                match KNOWN.iter().find(|known| known.json == key && !key.is_empty()) {
                    Some(_) if is_blamed(&key, reason) => reduced.move_out(&key, value),
                    Some(known) => reduced.add_builtin(&key, known.ty, &key, value),
                    None if matches!(&*key, "@timestamp" | "cut" | "raw_base64") => reduced.keep(&key, value),
                    None => reduced.move_out(&key, value),
                }
            }
            let moved = reduced.take_moved()?;
            write_string(RECORD_JSON, &moved, &mut reduced.retained);
        }
        (ReductionLevel::BuiltinFields, DocumentFormat::Beats) => {
            for (key, value) in members {
                let is_kept = BEATS_KEYS.contains(&&*key) && !is_blamed(&key, reason) && !reduced.is_too_long;
                match key == "@timestamp" || is_kept {
                    true => reduced.keep(&key, value),
                    false => reduced.move_out(&key, value),
                }
            }
            let moved = reduced.take_moved()?;
            write_string(RECORD_JSON, &moved, &mut reduced.retained);
        }
        (ReductionLevel::BuiltinFields, DocumentFormat::Ecs) => {
            let (mcp, others): (Vec<_>, Vec<_>) = members.into_iter().partition(|(key, _)| key == MCP);
            reduced.split_object(others, schema(), "");
            let object = begin_object(MCP, &mut reduced.retained);
            for (_, value) in mcp {
                let parts =
                    schema().iter().find(|part| part.key == MCP).map_or(&[][..], |part| &part.children);
                match serde_json::from_str(value.get()) {
                    Ok(ObjectMembers(members)) => reduced.split_object(members, parts, "mcp."),
                    Err(_) => reduced.move_out(MCP, value),
                }
            }
            let moved = reduced.take_moved()?;
            write_string(FIELDS_JSON, &moved, &mut reduced.retained);
            end_object(object, &mut reduced.retained);
        }
        _ => {
            let mut message = String::new();
            for (key, value) in members {
                match &*key {
                    "@timestamp" => reduced.keep(&key, value),
                    "message" => message = serde_json::from_str(value.get()).unwrap_or_default(),
                    _ => reduced.move_out(&key, value),
                }
            }
            let mut whole = message.into_bytes();
            whole.push(b'\n');
            whole.extend_from_slice(&reduced.take_moved()?);
            write_string("message", &whole, &mut reduced.retained);
        }
    }
    reduced.retained[0] = b'{';
    reduced.retained.extend_from_slice(b"}\n");
    Some(Cow::Owned(reduced.retained))
}

impl ReducedDocument<'_> {
    /// Splits the members of an ECS object whose schema children are `parts`.
    fn split_object(&mut self, members: Vec<(String, &RawValue)>, parts: &[EcsField], path: &str) {
        for (key, value) in members {
            let full_path = format!("{path}{key}");
            let is_blamed = self.reason.contains(&format!("[{full_path}]")) && key != "@timestamp";
            let Some(part) = parts.iter().find(|part| part.key == key && !is_blamed) else {
                match &*full_path {
                    "mcp.cut" | "mcp.raw_base64" => self.keep(&key, value),
                    _ => self.move_out(&full_path, value),
                }
                continue;
            };
            if let Some(known) = part.field.and_then(Field::known) {
                self.add_builtin(&key, known.ty, &full_path, value);
                continue;
            }
            match serde_json::from_str(value.get()) {
                Ok(ObjectMembers(members)) => {
                    let object = begin_object(&key, &mut self.retained);
                    self.split_object(members, &part.children, &format!("{full_path}."));
                    end_object(object, &mut self.retained);
                }
                Err(_) => self.move_out(&full_path, value),
            }
        }
    }

    /// Retains a built-in field, unless it holds JSON or an oversized term.
    fn add_builtin(&mut self, key: &str, ty: FieldType, path: &str, value: &RawValue) {
        if ty == FieldType::Json {
            return self.move_out(path, value);
        }
        if self.is_too_long
            && value.get().len() > MAX_TERM_BYTES
            && let Ok(mut whole) = serde_json::from_str::<String>(value.get())
        {
            self.move_out(path, value);
            whole.truncate(whole.floor_char_boundary(MAX_TERM_BYTES));
            return write_string(key, whole.as_bytes(), &mut self.retained);
        }
        self.keep(key, value);
    }

    fn keep(&mut self, key: &str, value: &RawValue) {
        write_key(key, &mut self.retained);
        self.retained.extend_from_slice(value.get().as_bytes());
    }

    fn move_out(&mut self, path: &str, value: &RawValue) {
        write_key(path, &mut self.moved);
        self.moved.extend_from_slice(value.get().as_bytes());
    }

    /// Takes the moved members as one JSON object.
    fn take_moved(&mut self) -> Option<Vec<u8>> {
        *self.moved.first_mut()? = b'{';
        self.moved.push(b'}');
        Some(std::mem::take(&mut self.moved))
    }
}

/// Appends a string member.
fn write_string(key: &str, value: &[u8], out: &mut Vec<u8>) {
    write_key(key, out);
    out.push(b'"');
    crate::base::event::escape::escape_into(value, out);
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
        let flat = reduced(&document, DocumentFormat::Flat, ReductionLevel::BuiltinFields, "").unwrap();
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
    fn a_built_in_field_that_conflicts_moves_first_and_alone() {
        let reason =
            "object mapping for [host] tried to parse field [host] as object, but found a concrete value";
        let document = json!({ "@timestamp": "t", "message": "m", "host": "h", "level": "INFO", "items": 1 });
        assert!(ReductionLevel::UnblamedFields.may_help(reason));
        for (level, moved) in [
            (ReductionLevel::UnblamedFields, json!({ "host": "h" })),
            (ReductionLevel::BuiltinFields, json!({ "host": "h", "items": 1 })),
            (ReductionLevel::Essentials, json!({ "host": "h", "level": "INFO", "items": 1 })),
        ] {
            let flat = reduced(&document, DocumentFormat::Flat, level, reason).unwrap();
            assert_eq!(inner(&flat, "/record_json"), moved);
            assert_eq!(flat.as_object().unwrap().len() + moved.as_object().unwrap().len(), 6);
        }

        let document = json!({ "@timestamp": "t", "service": { "name": "demo" }, "host": { "name": "h" } });
        let reason = "failed to parse field [service] of type [keyword]";
        let ecs = reduced(&document, DocumentFormat::Ecs, ReductionLevel::BuiltinFields, reason).unwrap();
        assert_eq!(inner(&ecs, "/mcp/fields_json"), json!({ "service": { "name": "demo" } }));
    }

    #[test]
    fn ecs_format_keeps_its_objects() {
        let document = json!({
            "@timestamp": "2026-01-27T16:47:30Z", "message": "slow", "environment": "test",
            "container": { "id": "0", "labels": { "a": "1" } }, "service": { "name": "demo" },
            "mcp": { "tool": { "call": true }, "cut": true, "fields": { "a": 1 } },
        });
        let ecs = reduced(&document, DocumentFormat::Ecs, ReductionLevel::BuiltinFields, "").unwrap();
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
        let ecs = reduced(&document, DocumentFormat::Ecs, ReductionLevel::BuiltinFields, "").unwrap();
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
        assert_eq!(reduced(&document, DocumentFormat::Flat, ReductionLevel::BuiltinFields, "no date"), None);
        let cut = reduced(
            &document,
            DocumentFormat::Flat,
            ReductionLevel::BuiltinFields,
            "at least one immense term",
        )
        .unwrap();
        assert_eq!(cut["message"], "é".repeat(MAX_TERM_BYTES / 2));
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
        assert_eq!(reduced(&document, DocumentFormat::Flat, ReductionLevel::BuiltinFields, ""), None);
        let document =
            json!({ "@timestamp": "2026-01-27T16:47:30Z", "message": "a", "event": { "id": "1" } });
        assert_eq!(reduced(&document, DocumentFormat::Ecs, ReductionLevel::BuiltinFields, ""), None);
        assert_eq!(reduce(b"{", DocumentFormat::Flat, ReductionLevel::BuiltinFields, ""), None);
    }
}
