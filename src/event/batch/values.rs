//! Values of a batch's fields, by name.

use memchr::memmem;

use super::{Batch, Row, is_core};
use crate::event::field::{Field, LABEL_PREFIX, RECORD_PREFIX};
use crate::event::flags::RowFlags;
use crate::event::json;
use crate::event::span::Span;
use crate::event::time::{NO_TIME, Nanos};
use crate::event::value::{Cell, Column, Value};

impl Batch {
    /// The value of a row's field: the one set by a stage, else the container's label, else the record's own field.
    /// `record.NAME` always means the record's own field.
    ///
    /// Resolves all field references: in conditions, templates and settings.
    pub fn value(&self, row: usize, field: Field) -> Value<'_> {
        self.value_named(row, field, field.name())
    }

    /// [`Batch::value`] for per-row callers that already have the field's name.
    pub fn value_named(&self, row: usize, field: Field, name: &str) -> Value<'_> {
        let assigned = self.assigned_value(row, field);
        if assigned != Value::Missing || is_core(field) {
            return assigned;
        }
        let r = &self.rows[row];
        if field.is_label() {
            let label = self.label(row, name);
            if label != Value::Missing {
                return label;
            }
        }
        if r.fields_len > 0 {
            let own = match (self.own_value(r, name.as_bytes()), name.strip_prefix(RECORD_PREFIX)) {
                (Value::Missing, Some(name)) => self.own_value(r, name.as_bytes()),
                (own, _) => own,
            };
            if own != Value::Missing {
                return own;
            }
        }
        match field.alias_target() {
            Some(field) if self.has_raw_key(r, name.strip_prefix(RECORD_PREFIX).unwrap_or(name)) => {
                self.assigned_value(row, field)
            }
            _ => Value::Missing,
        }
    }

    /// A label of the row's container; `name` is the full field name, `labels.NAME`.
    ///
    /// A `labels` field set by a stage takes precedence.
    pub fn label(&self, row: usize, name: &str) -> Value<'_> {
        let Some(name) = name.strip_prefix(LABEL_PREFIX) else { return Value::Missing };
        match self.column_value(row as u32, Field::LABELS) {
            Value::Json(labels) => json::get_path(labels, name.as_bytes()),
            _ => {
                let labels = &self.origin(&self.rows[row]).origin.labels;
                text_or_missing(labels.iter().find(|(key, _)| key == name).map(|(_, value)| value.as_str()))
            }
        }
    }

    /// Whether a parsed record's raw text contains this key: `"NAME":`, escaped or not, or `NAME=`.
    pub fn has_raw_key(&self, row: &Row, name: &str) -> bool {
        let raw = self.text.stored(row.raw);
        row.flags.has(RowFlags::PARSED)
            && memmem::find_iter(raw, name).any(|at| {
                let after = &raw[at + name.len()..];
                match at.checked_sub(1).map_or(b' ', |at| raw[at]) {
                    b'"' => {
                        let quote = after.strip_prefix(b"\\").unwrap_or(after).strip_prefix(b"\"");
                        quote.is_some_and(|rest| rest.trim_ascii_start().starts_with(b":"))
                    }
                    b' ' => after.starts_with(b"="),
                    _ => false,
                }
            })
    }

    /// The value that a stage or the source assigned to a field. Ignores the record's own field of that name.
    pub fn assigned_value(&self, row: usize, field: Field) -> Value<'_> {
        let r = &self.rows[row];
        let assigned = match field {
            Field::MESSAGE => return self.text_value(r.message),
            Field::RAW => return self.text_value(r.raw),
            Field::LEVEL => return r.level.map_or(Value::Missing, Value::Level),
            Field::TIMESTAMP => return time_value(r.timestamp),
            Field::ENGINE_TIME => return time_value(r.engine_time),
            Field::STREAM => return text_or_missing(r.stream.as_str()),
            _ => self.column_value(row as u32, field),
        };
        if assigned != Value::Missing {
            return assigned;
        }
        let origin = &self.origin(r).origin;
        match field {
            Field::DEPLOYMENT => text_or_missing(origin.deployment.as_deref()),
            Field::TEMPLATE => text_or_missing(origin.template.as_deref()),
            Field::CONTAINER => text_or_missing(origin.container.as_deref()),
            _ => Value::Missing,
        }
    }

    /// The value of one of the record's own fields, by name; `a.b` also finds `b` inside an object `a`.
    pub fn own_value(&self, row: &Row, name: &[u8]) -> Value<'_> {
        let mut scratch = Vec::new();
        // The last duplicate key wins, as in other JSON parsers.
        for pair in self.record_fields(row).iter().rev() {
            if self.text.plain(pair.key, &mut scratch) == name {
                return self.cell_value(pair.value);
            }
        }
        for (dot, _) in name.iter().enumerate().filter(|(_, c)| **c == b'.') {
            for pair in self.record_fields(row).iter().rev() {
                if let Cell::Json(object) = pair.value
                    && self.text.plain(pair.key, &mut scratch) == &name[..dot]
                {
                    return json::get_path(self.text.stored(object), &name[dot + 1..]);
                }
            }
        }
        Value::Missing
    }

    fn column_value(&self, row: u32, field: Field) -> Value<'_> {
        match self.column_of(field).map(|at| &self.columns[at].1) {
            None => Value::Missing,
            Some(Column::All(constant)) => constant.as_value(),
            Some(Column::Sparse(cells)) => match cells.binary_search_by_key(&row, |(r, _)| *r) {
                Ok(at) => self.cell_value(cells[at].1),
                Err(_) => Value::Missing,
            },
        }
    }

    /// Resolves a cell to its value.
    pub fn cell_value(&self, cell: Cell) -> Value<'_> {
        match cell {
            Cell::Missing => Value::Missing,
            Cell::Text(span) => self.text_value(span),
            Cell::Json(span) => Value::Json(self.text.stored(span)),
            Cell::Int(n) => Value::Int(n),
            Cell::Float(n) => Value::Float(n),
            Cell::Bool(b) => Value::Bool(b),
            Cell::Level(level) => Value::Level(level),
            Cell::Time(t) => Value::Time(t),
            Cell::Duration(d) => Value::Duration(d),
            Cell::Bytes(n) => Value::Bytes(n),
        }
    }

    fn text_value(&self, span: Span) -> Value<'_> {
        if span.is_escaped() {
            Value::Escaped(self.text.stored(span))
        } else {
            Value::Text(self.text.stored(span))
        }
    }
}

fn time_value(t: Nanos) -> Value<'static> {
    if t == NO_TIME { Value::Missing } else { Value::Time(t) }
}

fn text_or_missing(text: Option<&str>) -> Value<'_> {
    text.map_or(Value::Missing, |text| Value::Text(text.as_bytes()))
}
