//! Reports a removed or masked field whose value stays in the message.
//!
//! A record without a message key has its whole line as the message, and a stage that edits fields does not change it.

use std::sync::OnceLock;

use super::record_fields;
use crate::event::Batch;
use crate::text::template::to_utf8;

/// Logs a warning once.
pub struct LineWatch {
    stage: &'static str,
    warned: OnceLock<()>,
}

impl LineWatch {
    /// Watches for the stage of this name.
    pub fn new(stage: &'static str) -> LineWatch {
        LineWatch { stage, warned: OnceLock::new() }
    }

    /// Whether the row's message is its whole line, and no warning was logged yet.
    pub fn applies(&self, batch: &Batch, row: usize) -> bool {
        let row = &batch.rows[row];
        row.fields_len > 0 && row.message == row.raw && self.warned.get().is_none()
    }

    /// Looks at a row before the stage edits its field `name`.
    pub fn observe(&self, batch: &Batch, row: usize, name: &str) {
        let line = &batch.rows[row];
        // After `unnest`, the element is the line.
        let is_line = || {
            *to_utf8(batch.own_value(line, name.as_bytes()), &mut Vec::new()) == *batch.text.stored(line.raw)
        };
        if self.applies(batch, row)
            && (batch.has_raw_key(line, name.rsplit('.').next().unwrap_or(name)) || is_line())
            && record_fields::find(batch, row, name).is_some()
            && self.warned.set(()).is_ok()
        {
            tracing::warn!(
                "`{}` leaves `{}` in `message`, which is the whole line of a record without a message key; \
                 replace the message first, as with `set: {{ message: '\"-\"' }}`",
                self.stage,
                name.escape_debug()
            );
        }
    }
}
