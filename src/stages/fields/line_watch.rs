//! Reports a removed or masked field whose value stays in the message.
//!
//! A record without a message key has its whole line as the message, and a stage that edits fields does not change it.

use std::sync::OnceLock;

use super::record_fields;
use crate::event::Batch;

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
        if self.applies(batch, row)
            && batch.has_raw_key(&batch.rows[row], name.rsplit('.').next().unwrap_or(name))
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
