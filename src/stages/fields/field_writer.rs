//! Stores computed values in fields.
//!
//! A name that is not built in becomes one of the record's own fields. Its members can then be read, removed and
//! redacted like those of logged fields.

use super::record_fields;
use crate::event::field::RECORD_PREFIX;
use crate::event::{Batch, Cell, Column, Field, FieldType, Level, Nanos, RecordField, Span, Value, time};
use crate::text::template::write_value;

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
    /// The name and key, for a record field.
    own: Option<(&'static str, Span)>,
    /// A column whose value a write makes obsolete.
    obsolete: Option<Field>,
}

impl FieldWriter {
    /// Prepares the batch for values that differ by row.
    pub fn new(batch: &mut Batch, field: Field) -> FieldWriter {
        // The Beats layout takes `@metadata` only from columns, which log text cannot create.
        let is_column = field.known().is_some() || field.is_label() || field.name().starts_with("@metadata.");
        let own = (!is_column).then(|| {
            let name = field.name().strip_prefix(RECORD_PREFIX).unwrap_or(field.name());
            (name, batch.text.push(name.as_bytes()))
        });
        let column = if field == Field::LEVEL { Field::LEVEL_TEXT } else { field };
        if let Some(Column::All(constant)) = batch.column(column) {
            let cells = batch.spread(&constant.clone());
            batch.set_column(column, Column::Sparse(cells));
        }
        let is_obsolete = (own.is_some() || column != field) && batch.column(column).is_some();
        FieldWriter { field, own, obsolete: is_obsolete.then_some(column) }
    }

    /// Replaces the field's value. One that does not fit changes nothing and is counted as a type miss.
    pub fn write(&self, batch: &mut Batch, row: usize, value: Cell) {
        if self.try_write(batch, row, value).is_none() {
            batch.counts.type_misses += 1;
        } else if let Some(column) = self.obsolete {
            batch.set(row, column, Cell::Missing);
        }
    }

    fn try_write(&self, batch: &mut Batch, row: usize, value: Cell) -> Option<()> {
        if let Some((name, key)) = self.own {
            record_fields::remove(batch, row, name);
            return record_fields::push_nested(batch, row, name, value)
                .or_else(|| record_fields::push(batch, row, RecordField { key, value }).then_some(()));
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
