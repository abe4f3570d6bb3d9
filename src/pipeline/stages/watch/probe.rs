//! Judges what one event says about a step.

use std::sync::OnceLock;

use crate::base::event::field::{FILE, RECORD_PREFIX};
use crate::base::event::{Batch, Field, RowFlags, Value};
use crate::pipeline::expr::{EvalScratch, ValueExpr};
use crate::pipeline::stages::fields::field_path::FieldPath;
use crate::pipeline::stages::fields::labels;
use crate::pipeline::stages::fields::text_edit::field_of_key;

/// Whether events are expected to have a field.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Need {
    Required,
    /// Its absence is reported only if events have a name that differs by one letter.
    Optional,
}

/// How a step uses a name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum NameUse {
    /// It reads the one value.
    Value,
    /// It takes all that the path covers.
    Path,
    /// The same, and the message or the logger if `parse` has read it from that key.
    Removal,
    /// The same for the whole expression of `set`, which may be text that lacks its quotes.
    Copy,
}

/// The question that the watch has about a step.
#[derive(Debug)]
pub(super) enum Probe {
    /// Does an event have the field?
    Field { path: FieldPath, need: Need, usage: NameUse },
    /// Does the expression have a result, once an event has the inputs?
    Computation { value: ValueExpr, inputs: Vec<Field> },
    /// The stage itself counts the values of a field that it removes, because it cannot convert them.
    Conversion { field: Field },
    /// The stage itself reports whether it has applied.
    Effect { failure: String, remedy: &'static str, input: OnceLock<Field> },
    /// The stage itself reports a mistake.
    Reported,
    /// Does a record have its own `id`, which the step does not read?
    OwnId,
    /// Does an event have the name both in its record and from a stage?
    Namesake { path: FieldPath },
}

/// What one event says about a step.
pub(super) enum Observation {
    Irrelevant,
    Applied,
    Missed,
    /// One event suffices for this warning.
    Fault(String),
}

impl Probe {
    /// The probe for a field that an expression or a setting reads; `None` if mcpp itself provides it.
    pub(super) fn of_read(field: Field, need: Need) -> Option<Probe> {
        if field == Field::ID {
            return Some(Probe::OwnId);
        }

        let is_provided =
            field.known().is_some() || field.is_pattern() || field.is_export_key() || field.name() == FILE;
        (!is_provided).then(|| Probe::Field {
            path: FieldPath::new(field.name()),
            need,
            usage: NameUse::Value,
        })
    }

    /// The name that events must have.
    pub(super) fn required_name(&self) -> Option<&'static str> {
        match self {
            Probe::Field { path, need: Need::Required, .. } => Some(path.name),
            _ => None,
        }
    }

    /// Whether it asks about the contents of fields, and not about their names.
    pub(super) fn is_about_values(&self) -> bool {
        matches!(self, Probe::Computation { .. } | Probe::Effect { .. })
    }

    /// Whether a prefilter could hide the events that show the mistake.
    pub(super) fn is_about_reading(&self) -> bool {
        matches!(self, Probe::Field { usage: NameUse::Value, .. } | Probe::OwnId | Probe::Effect { .. })
    }

    pub(super) fn judge(&self, batch: &Batch, row: usize) -> Observation {
        let has_applied = match self {
            Probe::Field { path, usage, .. } => has_field(batch, row, path, *usage),
            Probe::Computation { value, inputs } => {
                let has_result = value.eval(batch, row, &mut EvalScratch::default()).is_some();
                let lacks =
                    |field: &Field| matches!(batch.value(row, *field), Value::Missing | Value::Json(b"null"));
                if !has_result && inputs.iter().any(lacks) {
                    return Observation::Irrelevant;
                }
                has_result
            }
            Probe::OwnId => return judge_id(batch, row),
            Probe::Namesake { path } => return judge_namesake(batch, row, path),
            Probe::Conversion { .. } | Probe::Effect { .. } | Probe::Reported => {
                return Observation::Irrelevant;
            }
        };
        if has_applied { Observation::Applied } else { Observation::Missed }
    }
}

fn has_field(batch: &Batch, row: usize, path: &FieldPath, usage: NameUse) -> bool {
    if batch.has_value(row, path.field, path.name) {
        return true;
    }
    if usage == NameUse::Value {
        return false;
    }

    let own_labels = &batch.origin(&batch.rows[row]).origin.labels;
    path.bind(batch).resolve(batch, row).covers_any()
        || usage == NameUse::Removal && field_of_key(batch, row, path.own_name(), None).is_some()
        || labels::path_of(path)
            .is_some_and(|path| own_labels.iter().any(|(label, _)| path.covers(label.as_bytes())))
}

fn judge_id(batch: &Batch, row: usize) -> Observation {
    let row = &batch.rows[row];
    if row.flags.has(RowFlags::EXTRACTED) || batch.own_value(row, b"id") == Value::Missing {
        return Observation::Irrelevant;
    }
    Observation::Fault(
        "reads `id`, which is mcpp's id of the event; write `record.id` for the record's own".to_owned(),
    )
}

fn judge_namesake(batch: &Batch, row: usize, path: &FieldPath) -> Observation {
    let name = path.name;
    let found = path.bind(batch).resolve(batch, row);
    let is_exported = batch.rows[row].flags.has(RowFlags::EXTRACTED);
    if found.is_assigned && found.has_exact && !path.is_reserved && !is_exported {
        return Observation::Fault(format!(
            "finds two fields `{name}`, of which the output shows the record's own as `{RECORD_PREFIX}{name}`; rename or drop that first"
        ));
    }
    Observation::Irrelevant
}
