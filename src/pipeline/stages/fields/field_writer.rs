//! Stores values in fields. A write replaces all that the field's path held.
//!
//! A name that is not built in becomes one of the record's own fields. Its members can then be read, removed and
//! redacted like those of logged fields.

use super::field_path::{BoundPath, FieldPath, edit_column};
use super::record_fields;
use crate::base::event::key_path::KeyPath;
use crate::base::event::{Batch, Cell, Field, FieldType, Level, Nanos, RecordField, Span, Value, time};
use crate::base::text::ndjson;
use crate::base::text::template::write_value;
use crate::pipeline::expr::json_builder::MAX_COMPUTED_LEN;
use crate::pipeline::expr::json_edit::JsonEdit;

/// Returns the reason why stages cannot write a field, if any.
pub fn read_only_reason(name: &str) -> Option<&'static str> {
    match name {
        "" => Some("the name is empty"),
        "stream" | "engine_time" | "id" | "raw" => Some("the source sets it"),
        "deployment" | "template" | "container" | "labels" => {
            Some("it identifies the line's container; see `enrich`")
        }
        _ => None,
    }
}

/// Writes one field in the rows of one batch.
pub struct FieldWriter {
    field: Field,
    /// The field's path.
    pub target: BoundPath,
    /// The key, for a record field.
    key: Option<Span>,
    /// A column whose value a write makes obsolete.
    obsolete: Option<Field>,
}

impl FieldWriter {
    /// A writer that replaces only the value of exactly this name.
    pub fn new(batch: &mut Batch, field: Field) -> FieldWriter {
        FieldWriter::at(batch, FieldPath::literal(field))
    }

    /// Prepares the batch for values that differ by row.
    pub fn at(batch: &mut Batch, path: FieldPath) -> FieldWriter {
        let field = path.field;
        // The Beats layout takes `@metadata` only from columns, which log text cannot create.
        let is_column = field.known().is_some() || field.is_label() || path.name.starts_with("@metadata.");
        let key = (!is_column).then(|| batch.text.push(path.own_name().as_bytes()).computed(true));

        let column = if field == Field::LEVEL { Field::LEVEL_TEXT } else { field };
        batch.spread_column(column);
        let is_obsolete = (key.is_some() || column != field) && batch.column(column).is_some();

        FieldWriter { field, target: path.bind(batch), key, obsolete: is_obsolete.then_some(column) }
    }

    /// Declares that the values are parsed from the record's text, and so have places in it.
    pub fn for_parsed_values(self) -> FieldWriter {
        FieldWriter { key: self.key.map(|key| key.computed(false)), ..self }
    }

    /// Replaces the field's value. One that does not fit changes nothing and is counted as a type miss.
    pub fn write(&self, batch: &mut Batch, row: usize, value: Cell) {
        if self.try_write(batch, row, value).is_none() {
            batch.counts.type_misses += 1;
        } else if let Some(column) = self.obsolete {
            batch.set(row, column, Cell::Missing);
        }
    }

    fn write_own(&self, batch: &mut Batch, row: usize, pair: RecordField) -> Option<()> {
        let path = &self.target.path;
        path.remove_joined(batch, row);

        let found = self.target.resolve_as(batch, row, path.in_record());
        if found.is_only_listed() {
            return self.write_elements(batch, row, found.path, pair.value);
        }

        if found.covers_any() {
            self.target.remove(batch, row, &found);
        }
        if path.is_of_record() {
            record_fields::retain(batch, row, |batch, other| {
                !record_fields::has_key(batch, other, path.name)
            });
        }
        record_fields::push_nested(batch, row, path.own_name(), pair.value)
            .or_else(|| record_fields::push(batch, row, pair).then_some(()))
    }

    /// Replaces the value in each element that has one.
    fn write_elements(&self, batch: &mut Batch, row: usize, path: KeyPath<'_>, value: Cell) -> Option<()> {
        let json = to_json(batch, value);
        let mut len = 0;
        self.target.visit(batch, row, path, &mut |_| len += json.len());
        (len <= MAX_COMPUTED_LEN).then(|| self.target.edit(batch, row, path, JsonEdit::Replace(&json)))
    }

    /// A label that a stage sets has a column of its own. No object `labels` may keep the old value.
    fn replace_label(&self, batch: &mut Batch, row: usize, value: Cell) {
        let path = KeyPath::to_value(self.target.path.name.as_bytes());
        if batch.column(Field::LABELS).is_some() {
            edit_column(batch, row, Field::LABELS, path, JsonEdit::Replace(&to_json(batch, value)));
        }
        record_fields::edit(batch, row, path, JsonEdit::Remove);
    }

    fn try_write(&self, batch: &mut Batch, row: usize, value: Cell) -> Option<()> {
        if let Some(key) = self.key {
            return self.write_own(batch, row, RecordField { key, value });
        }
        if self.field.is_label() && !self.target.path.is_literal() {
            self.replace_label(batch, row, value);
        }

        match (self.field.known().map(|known| known.ty), value) {
            (Some(FieldType::Level), _) => batch.rows[row].level = Some(as_level(batch.cell_value(value))?),
            (Some(FieldType::Time), _) => batch.rows[row].timestamp = as_time(batch.cell_value(value))?,
            (Some(FieldType::Text), _) => match to_text(batch, value) {
                text if self.field == Field::MESSAGE => batch.rows[row].message = text,
                text => batch.set(row, self.field, Cell::Text(text)),
            },
            (None, _)
            | (Some(FieldType::Bool), Cell::Bool(_))
            | (Some(FieldType::Duration), Cell::Duration(0..)) => {
                batch.set(row, self.field, value);
            }
            _ => return None,
        }
        Some(())
    }
}

fn to_json(batch: &Batch, value: Cell) -> Vec<u8> {
    let mut json = Vec::new();
    ndjson::value(batch.cell_value(value), &mut json);
    json
}

fn to_text(batch: &mut Batch, value: Cell) -> Span {
    if let Cell::Text(span) | Cell::Json(span) = value {
        return span;
    }
    let mut text = Vec::new();
    write_value(batch.cell_value(value), &mut text);
    batch.text.push(&text)
}

/// The level that a value is or names.
pub fn as_level(value: Value<'_>) -> Option<Level> {
    match value {
        Value::Level(level) => Some(level),
        Value::Text(word) | Value::Escaped(word) => Level::parse(word),
        _ => None,
    }
}

/// The time that a value is, or gives in RFC 3339.
pub fn as_time(value: Value<'_>) -> Option<Nanos> {
    match value {
        Value::Time(time) => Some(time),
        Value::Text(text) | Value::Escaped(text) => time::parse_rfc3339(text),
        _ => None,
    }
}
