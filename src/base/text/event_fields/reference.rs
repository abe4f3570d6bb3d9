//! The plain implementation of [`for_each_custom`](super::for_each_custom), for tests to compare with.

use std::collections::HashSet;

use super::{is_absent, known};
use crate::base::event::field::{KNOWN, RECORD_PREFIX};
use crate::base::event::{Event, Field, RowFlags, Value};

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
