//! `drop: { empty: true }`: removes the empty values among a record's fields, and among those that stages have set.

use crate::base::config::{Diags, Settings};
use crate::base::event::{Batch, Cell, FieldDemand, Schema, Value};
use crate::pipeline::expr::json_edit::write_without_empty;
use crate::pipeline::stages::fields::record_fields;
use crate::pipeline::stages::fields::text_edit::{NewMessage, TextEditor};
use crate::pipeline::stages::{Concealment, Map};

pub(super) struct DropEmpty;

impl Map for DropEmpty {
    fn check(&self, input: &Schema, _settings: &Settings<'_>, _diags: &mut Diags) -> Schema {
        input.clone()
    }

    fn prune(&mut self, _demand: &mut FieldDemand) {}

    fn concealment(&self) -> Option<Concealment> {
        Some(Concealment::EditsFields)
    }

    fn apply(&self, batch: &mut Batch) {
        let (mut editor, mut buffer) = (TextEditor::default(), Vec::new());
        let columns = Vec::from_iter(batch.columns().iter().map(|(field, _)| *field));
        for row in 0..batch.rows.len() {
            if !batch.rows[row].alive() {
                continue;
            }

            editor.begin(batch, row);
            record_fields::retain(batch, row, |batch, pair| {
                match strip(batch.cell_value(batch.pairs[pair].value), &mut buffer) {
                    Remainder::All => {}
                    Remainder::Part => batch.pairs[pair].value = Cell::Json(batch.text.push(&buffer)),
                    Remainder::Nothing => return false,
                }
                true
            });
            editor.finish(batch, row, NewMessage::Moved);

            for &field in &columns {
                let cell = match batch.assigned_value(row, field) {
                    Value::Missing => continue,
                    value => match strip(value, &mut buffer) {
                        Remainder::All => continue,
                        Remainder::Part => Cell::Json(batch.text.push(&buffer)),
                        Remainder::Nothing => Cell::Missing,
                    },
                };
                batch.spread_column(field);
                batch.set(row, field, cell);
            }
        }
    }
}

/// What is left of a value without its empty parts.
enum Remainder {
    All,
    /// The JSON in the buffer.
    Part,
    Nothing,
}

fn strip(value: Value<'_>, buffer: &mut Vec<u8>) -> Remainder {
    buffer.clear();
    match value {
        Value::Missing => Remainder::Nothing,
        Value::Text([]) | Value::Escaped([]) => Remainder::Nothing,
        Value::Json(json) => match write_without_empty(json, buffer) {
            _ if buffer.is_empty() => Remainder::Nothing,
            true => Remainder::Part,
            false => Remainder::All,
        },
        _ => Remainder::All,
    }
}
