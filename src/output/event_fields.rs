//! Access to event fields by name, for sinks whose protocol has its own field names.
//!
//! * A re-read mcpp export has the built-in fields under their export names. They are resolved as built-in fields and
//!   not repeated as custom ones.
//! * If a record has duplicate keys, the last one wins. Fields without a value are omitted.
//! * A record field whose name collides with a field set by a stage becomes `record.NAME`.

use std::collections::HashSet;

use crate::event::field::{KNOWN, RECORD_PREFIX};
use crate::event::{Event, Field, MINUTE, NO_TIME, Nanos, RowFlags, SECOND, Value, unix_now};

/// Age up to which a replayed event keeps its fallback time. Loki rejects entries an hour behind their stream's newest,
/// and a duplicate is better than a dead letter.
const MAX_FALLBACK_AGE: Nanos = 50 * MINUTE;

/// The event's time, or else the time when it was first processed. The record's number is added to that, in nanoseconds,
/// so that equal lines of a batch stay distinct and in order wherever a replay's batches end.
pub fn time_or_fallback(event: &Event<'_>) -> Nanos {
    let (row, processed_at) = (event.row(), event.batch.processed_at);
    [row.timestamp, row.engine_time].into_iter().find(|time| *time != NO_TIME).unwrap_or_else(|| {
        let now = unix_now();
        match now.saturating_sub(processed_at) > MAX_FALLBACK_AGE {
            true => now,
            false => processed_at + row.key.seq.cast_signed() % SECOND,
        }
    })
}

/// The value of a built-in field: as set by a stage or the source, else from a re-read mcpp export.
pub fn known<'a>(event: &Event<'a>, field: Field) -> Value<'a> {
    let computed = event.batch.assigned_value(event.index, field);
    let Some(definition) = field.known() else { return computed };
    if computed != Value::Missing || definition.json.is_empty() || !event.row().flags.has(RowFlags::EXTRACTED)
    {
        return computed;
    }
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

/// Visits all fields that are not built in: user-defined fields set by stages, and the record's own fields.
pub fn for_each_custom<'a>(event: &Event<'a>, mut visit: impl FnMut(&str, Value<'a>)) {
    let (batch, row) = (event.batch, event.row());
    let mut stage_fields = Vec::new();
    for (field, _) in batch.columns() {
        let value = batch.assigned_value(event.index, *field);
        if field.known().is_none() && !is_absent(value) {
            visit(field.name(), value);
            stage_fields.push(field.name());
        }
    }
    let pairs = batch.record_fields(row);
    if pairs.is_empty() {
        return;
    }
    let exported = row.flags.has(RowFlags::EXTRACTED);
    let mut scratch = Vec::new();
    let names: Vec<String> = pairs
        .iter()
        .map(|pair| String::from_utf8_lossy(batch.text.plain(pair.key, &mut scratch)).into_owned())
        .collect();
    let mut seen: HashSet<&str> = HashSet::with_capacity(names.len());
    let last: Vec<bool> = names.iter().rev().map(|name| seen.insert(name)).collect();
    for (at, (name, pair)) in names.iter().zip(pairs).enumerate() {
        let value = batch.cell_value(pair.value);
        let is_built_in = || {
            KNOWN.iter().any(|table| table.json == name && known(event, Field::named(table.name)) == value)
        };
        if !last[names.len() - 1 - at] || is_absent(value) || exported && is_built_in() {
            continue;
        }
        match stage_fields.contains(&name.as_str()) {
            true => visit(&format!("{RECORD_PREFIX}{name}"), value),
            false => visit(name, value),
        }
    }
}

/// Whether a value is missing, null or not finite.
pub(super) fn is_absent(value: Value<'_>) -> bool {
    match value {
        Value::Missing | Value::Time(NO_TIME) | Value::Json(b"null" | b"") => true,
        Value::Float(number) => !number.is_finite(),
        _ => false,
    }
}
