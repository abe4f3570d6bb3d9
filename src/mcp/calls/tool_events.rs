//! Finds the events that count a call, an error or a duration.
//!
//! `extract: tools` puts each of these on exactly one event, so every count is a plain sum.

use crate::base::event::{Batch, Cell, Cursor, ErrorClass, Field, Nanos, Value};
use crate::base::lexer::short_text::is_short_and_plain;
use crate::base::text::template::write_value;

/// The contribution of one event to the counts of its tool.
#[derive(Clone, Copy, Debug)]
pub struct ToolEvent {
    /// The row's index in its batch.
    pub index: usize,
    /// The cell of `tool.name`. Stages write each name once per batch, so equal cells are a cheap cache key.
    pub name: Cell,
    /// Whether it counts a call.
    pub is_call: bool,
    /// The error that it counts.
    pub error: Option<ErrorClass>,
    /// The duration that it counts.
    pub duration: Option<Nanos>,
}

impl ToolEvent {
    /// The tool's name; empty if the log does not give it.
    pub fn tool<'a>(&self, batch: &'a Batch, scratch: &'a mut Vec<u8>) -> &'a [u8] {
        let value = match self.name {
            Cell::Missing => batch.value(self.index, Field::TOOL_NAME),
            cell => batch.cell_value(cell),
        };
        match value {
            Value::Text(name) => name,
            Value::Escaped(name) if is_short_and_plain(name) => name,
            _ => {
                scratch.clear();
                write_value(value, scratch);
                scratch
            }
        }
    }
}

/// Calls `f` for each tool event that no stage has dropped, in the order of the rows.
#[inline]
pub fn for_each_tool_event(batch: &Batch, mut f: impl FnMut(ToolEvent)) {
    for_each_tool_row(batch, |event| {
        if batch.rows[event.index].alive() {
            f(event);
        }
    });
}

/// Like [`for_each_tool_event`], but also for the rows that a filter has dropped.
#[inline(always)]
pub fn for_each_tool_row(batch: &Batch, mut f: impl FnMut(ToolEvent)) {
    let [mut names, mut calls, mut errors, mut durations] =
        [Field::TOOL_NAME, Field::TOOL_CALL, Field::TOOL_ERROR, Field::TOOL_DURATION]
            .map(|field| batch.cursor(field));
    loop {
        let row = calls.next_row().min(errors.next_row()).min(durations.next_row());
        if row == Cursor::END {
            return;
        }
        let is_call = matches!(calls.take(row), Cell::Bool(true));
        let error = match errors.take(row) {
            Cell::Missing => None,
            cell => Some(error_class(batch.cell_value(cell))),
        };
        let duration =
            if let Cell::Duration(nanos) = durations.take(row) { Some(nanos.max(0)) } else { None };
        if is_call || error.is_some() || duration.is_some() {
            f(ToolEvent { index: row as usize, name: names.at(row), is_call, error, duration });
        }
    }
}

/// An export or the `set` stage may give any value.
fn error_class(value: Value<'_>) -> ErrorClass {
    match value {
        Value::Text(word) | Value::Escaped(word) => ErrorClass::parse(word).unwrap_or(ErrorClass::Tool),
        _ => ErrorClass::Tool,
    }
}
