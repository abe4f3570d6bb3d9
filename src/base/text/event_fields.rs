//! Access to event fields by name, for sinks whose protocol has its own field names.
//!
//! * A re-read mcpp export has the built-in fields under their export names. They are resolved as built-in fields and
//!   not repeated as custom ones.
//! * If a record has duplicate keys, the last one wins. Fields without a value are omitted.
//! * A record field whose name collides with a field set by a stage becomes `record.NAME`.

use crate::base::config::{Diags, Settings};
use crate::base::event::field::RECORD_PREFIX;
use crate::base::event::{
    Cell, Event, Field, NO_TIME, Nanos, RowFlags, SECOND, Schema, TextView, Value, unix_now,
};
use crate::base::lexer::short_text::{BLOCK, leading_plain_bytes};

use super::field_names::{NameId, NameInfo, NameTable};

#[cfg(test)]
pub mod reference;

/// The event's time, or else the time when it was first processed. The record's number is added to that, in nanoseconds,
/// so that equal lines of a batch stay distinct and in order wherever a replay's batches end.
pub fn time_or_fallback(event: &Event<'_>) -> Nanos {
    let (row, processed_at) = (event.row(), event.batch.processed_at);
    let read_at = || {
        if processed_at == NO_TIME { unix_now() } else { processed_at + row.key.seq.cast_signed() % SECOND }
    };
    [row.timestamp, row.engine_time].into_iter().find(|time| *time != NO_TIME).unwrap_or_else(read_at)
}

/// The value of `timestamp` in a network sink's templates and JSON. Only a time that a stage has removed is [`NO_TIME`].
pub fn sent_time(event: &Event<'_>) -> Nanos {
    let row = event.row();
    if row.flags.has(RowFlags::TIMESTAMP_REMOVED) { row.written_time() } else { time_or_fallback(event) }
}

/// Warns that a sink writes a time although a stage has removed `timestamp`.
pub fn check_time_is_kept(input: &Schema, settings: &Settings<'_>, diags: &mut Diags) {
    if let Some(stage) = input.removed_by(Field::TIMESTAMP.name()) {
        let message = format!("this sink writes a time although `{stage}` has removed `timestamp`");
        let help = format!("move `{stage}` to the `stages:` of the sinks with `format: json`");
        diags.warning(settings.range(), message, "uses the time of arrival", Some(help));
    }
}

/// The value of a built-in field: as set by a stage or the source, else from a re-read mcpp export.
#[inline(always)]
pub fn known<'a>(event: &Event<'a>, field: Field) -> Value<'a> {
    match event.batch.assigned_value(event.index, field) {
        Value::Missing if event.row().flags.has(RowFlags::EXTRACTED) => exported(event, field),
        assigned => assigned,
    }
}

/// The value that an exported record has for a built-in field.
fn exported<'a>(event: &Event<'a>, field: Field) -> Value<'a> {
    let Some(definition) = field.known().filter(|known| !known.json.is_empty()) else {
        return Value::Missing;
    };
    let own = event.batch.own_value(event.row(), definition.json.as_bytes());
    if field != Field::TOOL_DURATION {
        return own;
    }
    // Exported durations are in milliseconds.
    let milliseconds = match own {
        Value::Int(n) => Some(n as f64),
        Value::Float(n) => Some(n),
        Value::Json(text) => std::str::from_utf8(text).ok().and_then(|text| text.parse().ok()),
        _ => None,
    };
    milliseconds.map_or(Value::Missing, |ms: f64| Value::Duration((ms * 1e6).round() as i64))
}

/// The most common kind of value: plain ASCII text or a number without a sign, at the start of a block.
#[derive(Clone, Copy)]
pub struct ShortValue<'a> {
    /// The value and the bytes after it.
    pub block: &'a [u8; BLOCK],
    /// At least 1.
    pub length: usize,
    /// It is no number.
    pub is_text: bool,
}

impl<'a> ShortValue<'a> {
    #[inline(always)]
    fn new(text: TextView<'a>, cell: Cell) -> Option<ShortValue<'a>> {
        let (Cell::Text(span) | Cell::Json(span)) = cell else { return None };
        let block = text.onwards(span).first_chunk()?;
        let is_text = matches!(cell, Cell::Text(_));
        let is_plain = span.len().wrapping_sub(1) < leading_plain_bytes(block);
        (is_plain & (is_text | block[0].is_ascii_digit())).then_some(ShortValue {
            block,
            length: span.len(),
            is_text,
        })
    }
}

/// Writes the fields that are not built in.
pub trait CustomFieldWriter<T> {
    /// Writes any field.
    fn write(&mut self, names: &mut NameTable<T>, name: NameId, value: Value<'_>);

    /// Writes the same bytes faster, or else changes nothing and returns `false`.
    fn write_short(&mut self, names: &mut NameTable<T>, name: NameId, value: ShortValue<'_>) -> bool;
}

/// Visits all fields that are not built in: user-defined fields set by stages, and the record's own fields. The caller
/// has read the record's keys into `names`.
#[inline(always)]
pub fn for_each_custom<T: NameInfo>(
    event: &Event<'_>,
    names: &mut NameTable<T>,
    writer: &mut impl CustomFieldWriter<T>,
) {
    let (batch, row) = (event.batch, event.row());
    let assigned =
        |field: Field| Some(batch.assigned_value(event.index, field)).filter(|value| !is_absent(*value));
    for (field, column) in batch.columns().iter().filter(|(field, _)| field.known().is_none()) {
        let value = batch.value_in(column, event.index as u32);
        if !is_absent(value) {
            let name = names.field(*field, || field.name().into());
            writer.write(names, name, value);
        }
    }
    let text = batch.text.view();
    let is_exported = row.flags.has(RowFlags::EXTRACTED);
    for (at, pair) in batch.record_fields(row).iter().enumerate() {
        let Some(mut name) = names.last_key(at) else { continue };
        if !is_exported
            && names[name].field.is_none()
            && let Some(short) = ShortValue::new(text, pair.value)
            && writer.write_short(names, name, short)
        {
            continue;
        }

        let value = batch.cell_value(pair.value);
        let is_built_in = || {
            Field::built_in()
                .any(|(field, entry)| entry.json == &*names[name].name && known(event, field) == value)
        };
        if is_absent(value) || is_exported && is_built_in() {
            continue;
        }
        if names[name].field.filter(|field| field.known().is_none()).and_then(assigned).is_some() {
            name = names.intern(&format!("{RECORD_PREFIX}{}", names[name].name));
        }
        writer.write(names, name, value);
    }
}

/// Whether a value is missing, null or not finite.
#[inline(always)]
pub fn is_absent(value: Value<'_>) -> bool {
    match value {
        Value::Missing | Value::Time(NO_TIME) | Value::Json(b"null" | b"") => true,
        Value::Float(number) => !number.is_finite(),
        _ => false,
    }
}
