//! Encodes events as index documents.
//!
//! * `flat`: mcpp's NDJSON keys, with `@timestamp` for `timestamp`. A record field whose first path segment matches a
//!   built-in field's always goes into the `record` object, so that a name has the same meaning in every document.
//! * `ecs`: nested per the Elastic Common Schema, using the names in the field table. Record fields go under
//!   `mcp.fields`.
//! * In both, an [`EcsName`] is written under its name instead.
//! * Keys are unique, keys that an index would reject are rewritten, and dots in label names become `_`.
//! * A built-in field has the same type in all documents.

use std::borrow::Cow;
use std::cell::RefCell;
use std::collections::HashSet;
use std::sync::{LazyLock, OnceLock};

use crate::base::event::field::KNOWN;
use crate::base::event::key_path::{KeyPath, PathMatch};
use crate::base::event::time::TimeWriter;
use crate::base::event::{
    Batch, Cell, Event, EventId, Field, FieldType, NO_TIME, Nanos, RecordField, Row, RowFlags, Value,
};
use crate::base::lexer::short_text::PaddedText;
use crate::base::sorting::IntoMap as _;
use crate::base::text::event_fields::is_absent;
use crate::base::text::field_names::{NameId, NameInfo, NameTable};
use crate::base::text::ndjson;
use crate::base::text::ndjson::write_key;
use crate::pipeline::expr::json_edit::{JsonEdit, json_of, write_edited};
use crate::pipeline::sinks::shared::beats;
use crate::pipeline::sinks::shared::memo::Memo;

/// Document layout.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize, schemars::JsonSchema,
)]
#[serde(rename_all = "snake_case")]
pub enum DocumentFormat {
    /// The keys of the NDJSON export, and `@timestamp`.
    #[default]
    Flat,
    /// Nested Elastic Common Schema fields, with the record's own fields under `mcp.fields`.
    Ecs,
    /// Filebeat's layout, with the record's own fields at the top level.
    Beats,
}

/// Object in the flat format that holds record fields with reserved names.
pub(super) const RECORD: &str = "record";

/// String field that holds the members removed from a reduced document, in the flat format.
pub(super) const RECORD_JSON: &str = "record_json";
/// The ECS counterpart of [`RECORD_JSON`], under `mcp`.
pub(super) const FIELDS_JSON: &str = "fields_json";

/// Reserved names of the flat format that are not in the field table.
const EXTRA_FLAT_KEYS: [&str; 5] = ["@timestamp", "cut", "raw_base64", RECORD, RECORD_JSON];

/// A node of the Elastic Common Schema: a field, or an object with children.
#[derive(Debug, Default)]
pub(super) struct EcsField {
    pub(super) key: &'static str,
    pub(super) field: Option<Field>,
    pub(super) children: Vec<EcsField>,
}

/// A field that a stage has given a name from the schema.
#[derive(Debug)]
pub(super) struct EcsName {
    pub(super) field: Field,
    pub(super) name: &'static str,
    /// The built-in field that has this name in the document, and whose value it replaces.
    pub(super) replaces: Option<Field>,
}

/// The schema as a tree, built from the field table.
pub(super) fn schema() -> &'static [EcsField] {
    static SCHEMA: OnceLock<Vec<EcsField>> = OnceLock::new();
    SCHEMA.get_or_init(|| {
        let mut root = EcsField::default();
        for (field, known) in Field::built_in() {
            // Including the raw record would double the size of every document.
            if known.ecs.is_empty() || field == Field::RAW {
                continue;
            }
            let mut node = &mut root;
            for key in known.ecs.split('.') {
                let index = node.children.iter().position(|part| part.key == key).unwrap_or_else(|| {
                    node.children.push(EcsField { key, ..EcsField::default() });
                    node.children.len() - 1
                });
                node = &mut node.children[index];
            }
            node.field = Some(field);
        }
        root.children
    })
}

thread_local! {
    static CACHES: RefCell<DocumentCaches> = RefCell::default();
}

/// Per-thread caches.
#[derive(Default)]
struct DocumentCaches {
    times: TimeWriter,
    names: NameTable<DocumentKey>,
    /// The stage fields that the current document has beside its record's fields.
    taken: Vec<(Field, NameId)>,
    /// The labels with rewritten names, unless they are no object.
    labels: Memo<Option<String>>,
}

/// How a record's key is written if it clashes with no other name.
struct DocumentKey {
    /// `,"KEY":`
    text: PaddedText,
    is_path: bool,
    is_dotted: bool,
    /// In the flat format, it goes into [`RECORD`].
    in_record: bool,
    /// The bit in [`DocumentWriter::used`] of the built-in field that an export has under this key, or 0.
    built_in: u64,
}

impl NameInfo for DocumentKey {
    fn new(name: &str) -> DocumentKey {
        DocumentKey {
            text: ndjson::padded_key(name),
            is_path: is_path(name),
            is_dotted: name.contains('.'),
            in_record: DocumentField::new(name.into(), DocumentFormat::Flat).in_record,
            built_in: KNOWN.iter().position(|known| known.json == name).map_or(0, |at| 1 << at),
        }
    }
}

/// Appends an event as a document line. An event without a time gets `now`.
pub(super) fn encode(
    event: &Event<'_>,
    id: EventId,
    format: DocumentFormat,
    ecs_names: &[EcsName],
    now: impl Fn() -> Nanos,
    out: &mut Vec<u8>,
) {
    if format == DocumentFormat::Beats {
        return beats::encode(event, None, out);
    }
    let row = event.row();
    let time = [row.timestamp, row.engine_time].into_iter().find(|time| *time != NO_TIME).unwrap_or_else(now);
    let start = out.len();
    CACHES.with_borrow_mut(|caches| {
        caches.names.begin();
        caches.taken.clear();
        let mut writer = DocumentWriter {
            event,
            batch: event.batch,
            row,
            id,
            time,
            ecs_names,
            caches,
            lossy: false,
            used: 0,
        };
        if format == DocumentFormat::Flat { writer.write_flat(out) } else { writer.write_ecs(out) }
    });
    // Every member starts with a comma; replace the first one with the opening brace.
    out[start] = b'{';
    out.extend_from_slice(b"}\n");
}

struct DocumentWriter<'a> {
    event: &'a Event<'a>,
    batch: &'a Batch,
    row: &'a Row,
    id: EventId,
    time: Nanos,
    ecs_names: &'a [EcsName],
    caches: &'a mut DocumentCaches,
    /// Some text was not UTF-8.
    lossy: bool,
    /// Bit set of the built-in fields that were filled from record fields.
    used: u64,
}

impl<'a> DocumentWriter<'a> {
    fn write_flat(&mut self, out: &mut Vec<u8>) {
        static MEMBERS: LazyLock<Vec<(Field, PaddedText)>> = LazyLock::new(|| {
            let fields =
                Field::built_in().filter(|(field, known)| !known.json.is_empty() && *field != Field::ID);
            let key =
                |field, name| ndjson::padded_key(if field == Field::TIMESTAMP { "@timestamp" } else { name });
            fields.map(|(field, known)| (field, key(field, known.json))).collect()
        });
        // Unless a column or an export overrides them, the first members are those of NDJSON.
        let is_usual = !self.row.flags.has(RowFlags::EXTRACTED)
            && [Field::DEPLOYMENT, Field::TEMPLATE, Field::CONTAINER]
                .iter()
                .all(|field| self.batch.column(*field).is_none());
        if is_usual {
            self.write_value(|out| MEMBERS[0].1.append_to(out), Value::Time(self.time), out);
            self.lossy |= ndjson::write_head(self.batch, self.row, out);
        }
        for (field, key) in &MEMBERS[if is_usual { Field::STREAM.number() + 1 } else { 0 }..] {
            if !is_usual || self.batch.column(*field).is_some() {
                self.write_builtin(*field, |out| key.append_to(out), true, out);
            }
        }
        if self.row.flags.has(RowFlags::TRUNCATED) {
            out.extend_from_slice(b",\"cut\":true");
        }
        self.write_ecs_names(out);
        let mut record = Vec::new();
        for (field, value) in self.stage_values() {
            let is_ecs_name = self.is_ecs_name(field);
            let name = self.take_name(field);
            let DocumentCaches { times, names, .. } = &mut *self.caches;
            let key = &names[name].info;
            let out = if key.in_record || is_ecs_name { &mut record } else { &mut *out };
            self.lossy |= write_value(|out| key.text.append_to(out), value, times, out);
        }
        self.write_record_fields(DocumentFormat::Flat, out, &mut record);
        if !record.is_empty() {
            write_key(RECORD, out);
            record[0] = b'{';
            out.extend_from_slice(&record);
            out.push(b'}');
        }
        if self.lossy {
            ndjson::raw_base64(self.batch, self.row, out);
        }
        out.extend_from_slice(b",\"id\":\"");
        ndjson::hex(self.id, out);
        out.push(b'"');
    }

    fn write_ecs(&mut self, out: &mut Vec<u8>) {
        for part in schema() {
            if part.key == "mcp" {
                continue;
            }
            self.write_ecs_node(part, out);
        }
        self.write_ecs_names(out);
        for (field, value) in self.stage_values().filter(|(field, _)| is_allowed_at_top_level(field.name())) {
            if !self.is_ecs_name(field) {
                self.write_member(field.name(), value, out);
            }
        }
        let object = begin_object("mcp", out);
        for part in schema().iter().filter(|part| part.key == "mcp").flat_map(|part| &part.children) {
            self.write_ecs_node(part, out);
        }
        if self.row.flags.has(RowFlags::TRUNCATED) {
            out.extend_from_slice(b",\"cut\":true");
        }
        let fields = begin_object("fields", out);
        for (field, value) in self.stage_values().filter(|(field, _)| !is_allowed_at_top_level(field.name()))
        {
            self.write_member(&sanitize_key(field.name()), value, out);
            self.take_name(field);
        }
        self.write_record_fields(DocumentFormat::Ecs, out, &mut Vec::new());
        end_object(fields, out);
        if self.lossy {
            ndjson::raw_base64(self.batch, self.row, out);
        }
        end_object(object, out);
    }

    /// The event's values in the columns that are not built in, and not written as an [`EcsName`].
    #[inline(always)]
    fn stage_values(&self) -> impl Iterator<Item = (Field, Value<'a>)> + use<'a> {
        let Event { batch, index } = *self.event;
        let ecs_names = self.ecs_names;
        let columns = batch.columns().iter().filter(move |(field, _)| {
            field.known().is_none() && ecs_names.iter().all(|named| named.field != *field)
        });
        let values = columns.map(move |(field, column)| (*field, batch.value_in(column, index as u32)));
        values.filter(|(_, value)| !matches!(value, Value::Missing))
    }

    /// Reserves the name of a stage's field against the record's keys.
    #[inline(always)]
    fn take_name(&mut self, field: Field) -> NameId {
        let name = self.caches.names.field(field, || sanitize_key(field.name()));
        self.caches.taken.push((field, name));
        name
    }

    fn is_ecs_name(&self, field: Field) -> bool {
        self.ecs_names.iter().any(|named| named.field == field)
    }

    fn write_ecs_names(&mut self, out: &mut Vec<u8>) {
        for named in self.ecs_names.iter().filter(|named| named.replaces.is_none()) {
            self.write_member(named.name, self.ecs_value(named), out);
        }
    }

    fn ecs_value(&self, named: &EcsName) -> Value<'a> {
        match self.batch.value_named(self.event.index, named.field, named.name) {
            Value::Duration(nanos) if named.name == "event.duration" => Value::Int(nanos),
            value => value,
        }
    }

    fn write_ecs_node(&mut self, part: &EcsField, out: &mut Vec<u8>) {
        if let Some(field) = part.field {
            let named = self.ecs_names.iter().find(|named| named.replaces == Some(field));
            match named.map(|named| self.ecs_value(named)).filter(|value| !is_absent(*value)) {
                Some(value) => self.write_member(part.key, value, out),
                None => self.write_builtin(field, |out| write_key(part.key, out), false, out),
            }
            return;
        }
        let object = begin_object(part.key, out);
        for part in &part.children {
            self.write_ecs_node(part, out);
        }
        end_object(object, out);
    }

    /// Writes a built-in field; `key` writes `,"KEY":`.
    #[inline(always)]
    fn write_builtin(&mut self, field: Field, key: impl Fn(&mut Vec<u8>), flat: bool, out: &mut Vec<u8>) {
        let (batch, at) = (self.batch, field.number());
        let mut value = match field {
            Field::ID => {
                key(out);
                out.push(b'"');
                ndjson::hex(self.id, out);
                out.push(b'"');
                return;
            }
            Field::TIMESTAMP => Value::Time(self.time),
            field => batch.assigned_value(self.event.index, field),
        };
        // When mcpp's own export is read back, built-in fields appear as record fields under their export names.
        if matches!(value, Value::Missing)
            && self.row.flags.has(RowFlags::EXTRACTED)
            && !KNOWN[at].json.is_empty()
        {
            let own = batch.own_value(self.row, KNOWN[at].json.as_bytes());
            if has_type(KNOWN[at].ty, own) {
                value = own;
                self.used |= 1 << at;
            }
        }
        match (field, value) {
            (_, Value::Missing) => {}
            (Field::TOOL_DURATION, value) => {
                write_duration(value, key, flat, self.used & (1 << at) != 0, out)
            }
            (Field::LABELS, Value::Json(labels)) => {
                if let Some(labels) = self.caches.labels.get(labels, || without_dots(labels)) {
                    key(out);
                    out.extend_from_slice(labels.as_bytes());
                }
            }
            (_, value) => self.write_value(key, value, out),
        }
    }

    /// Writes the record's own fields; for duplicate keys the last wins. Members of [`RECORD`] are appended to `record`.
    fn write_record_fields(&mut self, format: DocumentFormat, out: &mut Vec<u8>, record: &mut Vec<u8>) {
        if !self.ecs_names.is_empty() || !self.keeps_all_keys() {
            let taken = Vec::from_iter(self.caches.taken.iter().map(|(field, _)| {
                let mut name = DocumentField::new(sanitize_key(field.name()), format);
                name.in_record |= format == DocumentFormat::Flat && self.is_ecs_name(*field);
                name
            }));
            return self.write_renamed_fields(format, &taken, out, record);
        }
        let (DocumentCaches { times, names, .. }, text) = (&mut *self.caches, self.batch.text.view());
        for (at, pair) in self.batch.record_fields(self.row).iter().enumerate() {
            let key = names.last_key(at).map(|id| &names[id].info);
            let Some(key) = key.filter(|key| self.used & key.built_in == 0) else { continue };
            let out = if key.in_record && format == DocumentFormat::Flat { &mut *record } else { &mut *out };
            if let Cell::Duration(nanos) = pair.value {
                key.text.append_to(out);
                write_milliseconds(nanos, out);
            } else if !ndjson::write_short_member(text, &key.text, pair.value, out) {
                ndjson::write_member(self.batch, pair.value, times, &mut self.lossy, out, |out, _| {
                    key.text.append_to(out)
                });
            }
        }
    }

    /// Whether an index accepts the record's keys as they are, beside each other and the taken names.
    fn keeps_all_keys(&mut self) -> bool {
        let DocumentCaches { names, taken, .. } = &mut *self.caches;
        let has_dotted = taken.iter().any(|(_, name)| names[*name].info.is_dotted);
        names.read_keys(self.event)
            && names.keys().iter().map(|key| &names[*key]).all(|key| {
                let is_below_other =
                    || key.name.match_indices('.').any(|(at, _)| names.has_key(&key.name[..at]));
                let may_overlap = has_dotted | key.info.is_dotted | key.field.is_some();
                key.info.is_path
                    && !(key.info.is_dotted && is_below_other())
                    && !(may_overlap
                        && taken.iter().any(|(_, other)| overlap(&key.name, &names[*other].name)))
            })
    }

    /// Like [`DocumentWriter::write_record_fields`], for any keys.
    fn write_renamed_fields(
        &mut self,
        format: DocumentFormat,
        taken: &[DocumentField<'_>],
        out: &mut Vec<u8>,
        record: &mut Vec<u8>,
    ) {
        let pairs = self.batch.record_fields(self.row);
        let mut scratch = Vec::new();
        let mut keys: Vec<String> = Vec::with_capacity(pairs.len());
        for pair in pairs {
            let plain = self.batch.text.plain(pair.key, &mut scratch);
            self.lossy |= std::str::from_utf8(plain).is_err();
            keys.push(String::from_utf8_lossy(plain).into_owned());
        }
        let mut seen: HashSet<&str> = HashSet::with_capacity(keys.len());
        let mut own = Vec::with_capacity(keys.len());
        // Names that are valid unchanged; no rewritten key may collide with them.
        let mut names: HashSet<DocumentField<'_>> = HashSet::with_capacity(keys.len());
        for (pair, key) in pairs.iter().zip(&keys).rev() {
            let at = KNOWN.iter().position(|known| known.json == key);
            if !seen.insert(key) || at.is_some_and(|at| self.used & (1 << at) != 0) {
                continue;
            }
            let plain = sanitize_key(key);
            let is_rewritten = matches!(plain, Cow::Owned(_));
            let mut name = DocumentField::new(plain, format);
            name.in_record |= format == DocumentFormat::Flat && taken.iter().any(|other| name.clashes(other));
            if !is_rewritten {
                names.insert(name.clone());
            }
            own.push((pair, name, is_rewritten));
        }
        for (at, (pair, name, is_rewritten)) in own.into_iter().rev().enumerate() {
            let is_taken = taken.iter().any(|other| name.clashes(other));
            let name = if is_taken || name.is_below(&names) || is_rewritten && names.contains(&name) {
                // An index rejects a name that is both a value and an object, so rename it in this document.
                let mut other = DocumentField::new(name.key.replace('.', "_").into(), format);
                other.in_record |= name.in_record;
                if names.contains(&other) || taken.contains(&other) {
                    other.key.to_mut().push('_');
                }
                while names.contains(&other) || taken.contains(&other) {
                    // Each field uses a different suffix, which keeps the number of attempts low.
                    other.key.to_mut().push_str(&at.to_string());
                }
                names.insert(other.clone());
                other
            } else {
                names.insert(name.clone());
                name
            };
            let out = if name.in_record { &mut *record } else { &mut *out };
            let mut buffer = Vec::new();
            let value = self.without_ecs_names(pair, &mut buffer);
            self.write_member(&name.key, value, out);
        }
    }

    /// A pair's value without the parts that are written as an [`EcsName`].
    fn without_ecs_names<'v>(&self, pair: &RecordField, buffer: &'v mut Vec<u8>) -> Value<'v>
    where
        'a: 'v,
    {
        let value = self.batch.cell_value(pair.value);
        // If a column has the name, the record's value is another field.
        let is_moved =
            |named: &&EcsName| self.batch.assigned_value(self.event.index, named.field) == Value::Missing;
        for named in self.ecs_names.iter().filter(is_moved) {
            let json = if buffer.is_empty() { json_of(value) } else { buffer.as_slice() };
            match KeyPath::to_value(named.name.as_bytes())
                .match_member(self.batch.text.plain(pair.key, &mut Vec::new()), json)
            {
                PathMatch::Unrelated => {}
                PathMatch::Covers { .. } => return Value::Missing,
                PathMatch::Enters(rest) => {
                    let mut edited = Vec::new();
                    write_edited(json, rest, JsonEdit::Remove, &mut edited);
                    *buffer = edited;
                }
            }
        }
        if buffer.is_empty() { value } else { Value::Json(buffer) }
    }

    /// Writes a member unless it has no value.
    fn write_member(&mut self, key: &str, value: Value<'_>, out: &mut Vec<u8>) {
        self.write_value(|out| write_key(key, out), value, out);
    }

    #[inline(always)]
    fn write_value(&mut self, key: impl Fn(&mut Vec<u8>), value: Value<'_>, out: &mut Vec<u8>) {
        self.lossy |= write_value(key, value, &mut self.caches.times, out);
    }
}

/// Writes a member unless it has no value. Returns whether invalid bytes were replaced.
#[inline(always)]
fn write_value(
    key: impl Fn(&mut Vec<u8>),
    value: Value<'_>,
    times: &mut TimeWriter,
    out: &mut Vec<u8>,
) -> bool {
    if is_absent(value) {
        return false;
    }
    key(out);
    let Value::Duration(nanos) = value else { return ndjson::write_value(value, times, out) };
    write_milliseconds(nanos, out);
    false
}

/// Replaces the dots in the keys of a JSON object.
fn without_dots(object: &[u8]) -> Option<String> {
    let members: serde_json::Map<_, _> = serde_json::from_slice(object).ok()?;
    let members = members.into_iter().map(|(key, value)| (key.replace('.', "_"), value));
    Some(serde_json::Value::Object(members.into_members()).to_string())
}

/// Writes `tool.duration`: fractional milliseconds in the flat format, else integer nanoseconds. With `exported`, a
/// numeric input is in milliseconds.
fn write_duration(
    value: Value<'_>,
    key: impl Fn(&mut Vec<u8>),
    flat: bool,
    exported: bool,
    out: &mut Vec<u8>,
) {
    let nanos = match value {
        Value::Duration(nanos) => nanos,
        Value::Int(ms) if exported => ms.saturating_mul(1_000_000),
        Value::Float(ms) if exported => (ms * 1e6).round() as i64,
        Value::Json(json) if exported => {
            match std::str::from_utf8(json).ok().and_then(|t| t.parse::<f64>().ok()) {
                Some(ms) => (ms * 1e6).round() as i64,
                None => return,
            }
        }
        _ => return,
    };
    key(out);
    if flat {
        write_milliseconds(nanos, out);
    } else {
        out.extend_from_slice(nanos.to_string().as_bytes());
    }
}

/// Writes milliseconds, always with a fraction: if the first value were an integer, the index would map the field as
/// one.
fn write_milliseconds(nanos: i64, out: &mut Vec<u8>) {
    let start = out.len();
    ndjson::milliseconds(nanos, out);
    if !out[start..].contains(&b'.') {
        out.extend_from_slice(b".0");
    }
}

/// Begins an object; returns the offsets of its key and its contents.
pub(super) fn begin_object(key: &str, out: &mut Vec<u8>) -> (usize, usize) {
    let start = out.len();
    write_key(key, out);
    (start, out.len())
}

/// Ends an object, or removes it if it is empty.
pub(super) fn end_object((start, inside): (usize, usize), out: &mut Vec<u8>) {
    if out.len() == inside {
        out.truncate(start);
        return;
    }
    out[inside] = b'{';
    out.push(b'}');
}

/// Whether a value from mcpp's own export matches a field's type.
fn has_type(ty: FieldType, value: Value<'_>) -> bool {
    match ty {
        FieldType::Text | FieldType::Level | FieldType::Time => {
            matches!(value, Value::Text(_) | Value::Escaped(_))
        }
        FieldType::Bool => matches!(value, Value::Bool(_) | Value::Json(b"true" | b"false")),
        FieldType::Json => matches!(value, Value::Json(_)),
        _ => matches!(value, Value::Int(_) | Value::Float(_) | Value::Json([b'0'..=b'9' | b'-', ..])),
    }
}

/// Whether a user-named stage field can be at the top level of an ECS document.
fn is_allowed_at_top_level(name: &str) -> bool {
    let clashes = schema().iter().any(|part| part.key == name);
    let taken =
        KNOWN.iter().any(|known| known.ecs == name || is_below(name, known.ecs) || is_below(known.ecs, name));
    !clashes
        && !taken
        && !name.starts_with(['_', '@'])
        && !name.starts_with("mcp.")
        && name != "mcp"
        && is_path(name)
}

/// Whether `path` is nested under `parent`, as `a.b` is under `a`.
fn is_below(path: &str, parent: &str) -> bool {
    path.strip_prefix(parent).is_some_and(|rest| rest.starts_with('.'))
}

/// Whether two names are equal, or one is nested under the other.
pub(super) fn overlap(a: &str, b: &str) -> bool {
    a.as_bytes().first() == b.as_bytes().first() && (a == b || is_below(a, b) || is_below(b, a))
}

/// Maximum segments in a dotted key. By default an index allows 20 levels of objects.
const MAX_PATH_SEGMENTS: usize = 16;

/// Whether an index accepts the key as a path.
pub(super) fn is_path(key: &str) -> bool {
    key.split('.').all(|part| !part.trim().is_empty()) && key.split('.').nth(MAX_PATH_SEGMENTS).is_none()
}

/// Rewrites a record key, if necessary, so that an index accepts it.
fn sanitize_key(key: &str) -> Cow<'_, str> {
    if is_path(key) {
        return Cow::Borrowed(key);
    }
    let key = key.replace('.', "_");
    Cow::Owned(if key.trim().is_empty() { "_".to_owned() } else { key })
}

/// Location of a custom (not built-in) field in a document.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct DocumentField<'a> {
    key: Cow<'a, str>,
    /// Inside [`RECORD`].
    in_record: bool,
}

impl<'a> DocumentField<'a> {
    /// Determines the location for a sanitized key.
    fn new(key: Cow<'a, str>, format: DocumentFormat) -> DocumentField<'a> {
        static RESERVED_HEADS: LazyLock<Vec<&str>> = LazyLock::new(|| {
            let built_in = KNOWN.iter().filter_map(|known| known.json.split('.').next());
            built_in.filter(|head| !head.is_empty()).chain(EXTRA_FLAT_KEYS).collect()
        });
        let head = key.split('.').next().unwrap_or_default();
        let in_record =
            format == DocumentFormat::Flat && (head.starts_with('_') || RESERVED_HEADS.contains(&head));
        DocumentField { key, in_record }
    }

    /// Whether the two cannot share a document: they are equal, or one is nested under the other.
    fn clashes(&self, other: &DocumentField<'_>) -> bool {
        self.in_record == other.in_record && overlap(&self.key, &other.key)
    }

    /// Whether it is nested under one of `names`, as `a.b` is under `a`.
    fn is_below(&self, names: &HashSet<DocumentField<'_>>) -> bool {
        let above =
            |at: usize| DocumentField { key: Cow::Borrowed(&self.key[..at]), in_record: self.in_record };
        self.key.match_indices('.').any(|(at, _)| names.contains(&above(at)))
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::pipeline::sinks::shared::test_batch::{VARIED_CASES, varied_batch};

    proptest! {
        #![proptest_config(VARIED_CASES())]

        #[test]
        fn cached_names_give_the_bytes_of_the_plain_implementation(
            batch in varied_batch(),
            format in prop::sample::select(&[DocumentFormat::Flat, DocumentFormat::Ecs][..]),
            taken in prop::sample::subsequence(&["a", "a.b", "http", "host", "_id"][..], 0..2),
            used: u64,
        ) {
            let names: Vec<_> = taken.iter().map(|name| DocumentField::new((*name).into(), format)).collect();
            let used = Field::built_in().filter(|(_, known)| !known.json.is_empty()).map(|(field, _)| used & 1 << field.number()).sum();
            let mut caches = DocumentCaches::default();
            for event in batch.alive().map(|index| Event { batch: &batch, index }) {
                let [cached, plain] = [true, false].map(|is_cached| {
                    let (row, id, caches) = (event.row(), event.id(), &mut caches);
                    let mut writer = DocumentWriter { event: &event, batch: &batch, row, id, time: 0, ecs_names: &[], caches, lossy: false, used };
                    writer.caches.names.begin();
                    writer.caches.taken.clear();
                    taken.iter().for_each(|name| _ = writer.take_name(Field::named(name)));
                    let (mut out, mut record) = (Vec::new(), Vec::new());
                    match is_cached {
                        true => writer.write_record_fields(format, &mut out, &mut record),
                        false => writer.write_renamed_fields(format, &names, &mut out, &mut record),
                    }
                    (String::from_utf8(out), String::from_utf8(record), writer.lossy)
                });
                prop_assert_eq!(cached, plain);
            }
        }
    }
}
