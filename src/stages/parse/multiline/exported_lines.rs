//! The lines of an export, which are records of one line each.
//!
//! * Such a line neither continues a record nor starts one of several lines.
//! * If it is not valid JSON, it is flagged [`RowFlags::DAMAGED`] and stays text. A whole record after the cut, as `cat`
//!   leaves it, becomes an event of its own.
//! * A container's own output is never taken for an export here, even if it is read from a file.

use super::{ContinuationState, MultilineBatch, Parse, ParseFormat, RecordClass};
use crate::event::{Batch, Identity, NO_TIME, Row, RowFlags};
use crate::stages::fields::export_keys::{find_appended_record, starts_like_export};

/// Whether the settings and the kind of partition allow lines of an export.
pub(super) fn reads_exports(parse: &Parse, batch: &Batch) -> bool {
    matches!(batch.partition.identity, Identity::File | Identity::Stream | Identity::Content)
        && matches!(parse.format, ParseFormat::Auto | ParseFormat::Json)
        && parse.line_pattern.is_none()
}

/// Whether the line has no framing of a container's log: no engine time, and no prefix with a name.
#[inline(always)]
fn is_unframed(row: &Row) -> bool {
    row.engine_time == NO_TIME && row.origin == 0 && !row.raw.is_escaped()
}

/// Whether a row, whose raw text is `line`, is a whole or damaged line of an export.
#[inline(always)]
pub(super) fn is_export_line(row: &Row, line: &[u8]) -> bool {
    is_unframed(row) && starts_like_export(line)
}

impl MultilineBatch<'_> {
    /// Emits a line that is not valid JSON as damaged. Returns `false` unless it belongs to an export.
    #[inline(never)]
    pub(super) fn split_damaged(&mut self, slot: usize, from: u32, mut line: Row) -> bool {
        let text = self.batch.text.stored(line.raw);
        if !is_export_line(&line, text) {
            return false;
        }
        let (appended, length) = (find_appended_record(text), text.len());
        // A text format may have matched.
        (line.timestamp, line.level, line.fields_len) = (NO_TIME, None, 0);
        line.flags.clear(RowFlags::PARSED);
        let mut damaged = Row { raw: line.raw.slice(0, appended.unwrap_or(length)), ..line };
        damaged.flags.set(RowFlags::DAMAGED);
        self.emit_part(slot, from, damaged, 0);
        if let Some(start) = appended {
            self.emit_part(slot, from, Row { raw: line.raw.slice(start, length), ..line }, 1);
        }
        true
    }

    /// Flags a line that was cut after its first byte. Only the next line shows that it opens no document.
    #[inline(always)]
    pub(super) fn mark_lone_brace(&self, row: &mut Row, state: &ContinuationState) {
        if state.kind == RecordClass::Json
            && self.reads_exports
            && is_unframed(row)
            && self.batch.text.stored(row.raw) == b"{"
        {
            row.flags.set(RowFlags::DAMAGED);
        }
    }
}

#[cfg(test)]
mod tests;
