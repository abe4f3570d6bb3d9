//! Finds the events that count a call, an error or a duration.
//!
//! `extract: tools` puts each of these on exactly one event, so every count is a plain sum.

use super::relay_line::is_relay_logger;
use crate::base::event::{Batch, Cell, Cursor, ErrorClass, Fault, Field, Nanos, Value};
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
    /// The side that has caused that error.
    pub fault: Option<Fault>,
    /// The duration that it counts.
    pub duration: Option<Nanos>,
    /// Whether it is a relay's line.
    pub is_relayed: bool,
}

impl ToolEvent {
    /// The event of a row that counts nothing.
    pub fn uncounted(index: usize) -> ToolEvent {
        ToolEvent {
            index,
            name: Cell::Missing,
            is_call: false,
            error: None,
            fault: None,
            duration: None,
            is_relayed: false,
        }
    }

    /// Whether it counts a call whose end its relay has not seen, such as a task that no client has polled.
    #[inline]
    pub fn is_unknown(&self) -> bool {
        self.is_relayed && self.error.is_none() && self.duration.is_none()
    }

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
    let [mut names, mut calls, mut errors, mut faults, mut durations, mut loggers] = [
        Field::TOOL_NAME,
        Field::TOOL_CALL,
        Field::TOOL_ERROR,
        Field::TOOL_FAULT,
        Field::TOOL_DURATION,
        Field::LOGGER,
    ]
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
            let fault = error.map(|class| fault_of(class, batch.cell_value(faults.at(row))));
            let is_relayed = is_call && is_relay_logger(batch.cell_value(loggers.at(row)));
            f(ToolEvent {
                index: row as usize,
                name: names.at(row),
                is_call,
                error,
                fault,
                duration,
                is_relayed,
            });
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

/// An error that the `set` stage has given has no fault.
fn fault_of(class: ErrorClass, value: Value<'_>) -> Fault {
    match value {
        Value::Text(word) | Value::Escaped(word) if let Some(fault) = Fault::parse(word) => fault,
        _ if class.is_callers_fault() => Fault::Caller,
        _ => Fault::Server,
    }
}
