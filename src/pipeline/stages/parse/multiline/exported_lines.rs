//! The lines of an export, which are records of one line each.
//!
//! * Such a line neither continues a record nor starts one of several lines.
//! * If it is not valid JSON, it is flagged [`RowFlags::DAMAGED`] and stays text. A whole record after the cut, as `cat`
//!   leaves it, becomes an event of its own.
//! * A run of valid lines bypasses the multiline rules.
//! * A container's own output is never taken for an export here, even if it is read from a file.

use fearless_simd::{Level, Simd, dispatch};
use xxhash_rust::xxh3::xxh3_64;

use super::super::record::finish_record;
use super::{ContinuationState, MultilineBatch, Parse, ParseFormat, RecordClass};
use crate::base::event::{Batch, Identity, Levels, NO_TIME, OutputStream, Row, RowFlags};
use crate::base::lexer::export_line::{exported_deployment, find_appended_record, starts_like_export};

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

/// Whether the row is an ordinary line in the source's buffer, as the fast path requires.
#[inline(always)]
fn is_candidate(row: &Row) -> bool {
    is_unframed(row)
        && row.flags == RowFlags::default()
        && row.stream == OutputStream::None
        && !row.raw.is_side()
}

/// Whether a row, whose raw text is `line`, is a whole or damaged line of an export.
#[inline(always)]
pub(super) fn is_export_line(row: &Row, line: &[u8]) -> bool {
    is_unframed(row) && starts_like_export(line)
}

impl MultilineBatch<'_> {
    /// Emits the rows from index `from` on for as long as they have the export's format. Returns the index of the first
    /// row that needs the normal path, which gives the same result for the others.
    #[inline(always)]
    pub(super) fn read_exported(&mut self, rows: &[Row], from: usize) -> usize {
        let is_run = rows.get(from).is_some_and(|row| self.may_be_exported(row));
        if is_run { self.read_exported_run(rows, from) } else { from }
    }

    #[inline(always)]
    pub(super) fn may_be_exported(&self, row: &Row) -> bool {
        self.reads_exports
            && is_unframed(row)
            && self.batch.text.stored(row.raw).starts_with(b"{\"timestamp\":\"")
    }

    #[inline(never)]
    fn read_exported_run(&mut self, rows: &[Row], from: usize) -> usize {
        // In a known container's log, the keys of an origin are record fields.
        if !is_candidate(&rows[from]) || self.batch.origins[0].origin.container.is_some() {
            return from;
        }
        let slot = self.slot(&rows[from]);
        if self.scratch.open[slot].live {
            return from;
        }
        dispatch!(Level::new(), simd => self.read_exported_with(simd, slot, rows, from))
    }

    #[inline(always)]
    fn read_exported_with<S: Simd>(&mut self, simd: S, slot: usize, rows: &[Row], from: usize) -> usize {
        let parse = self.parse;
        // The normal path drops a line without a prefilter hit unparsed.
        let needs_hit = self.prefiltered && parse.dropped_levels.is_empty();
        let keeps_all = self.batch.is_tapped || parse.prefilter.is_some();
        let dropped_levels = if keeps_all { Levels::default() } else { parse.dropped_levels };
        for (at, line) in rows.iter().enumerate().skip(from) {
            let is_miss = needs_hit && !self.batch.hits.any_in(line.raw);
            // The last line of a run shows `extract` that the untimed lines after it are exported too.
            let may_skip = is_miss && rows.get(at + 1).is_some_and(|next| self.may_be_exported(next));
            if !is_candidate(line) || may_skip && !self.introduces_deployment(line) {
                return at;
            }
            let (mut row, zone_state) = (*line, &mut self.state.slots[slot].zone_state);
            let Some(extra) = self.scratch.parser.read_exported(simd, self.batch, &mut row, zone_state)
            else {
                return at;
            };
            finish_record(self.batch, &mut row, &ContinuationState::complete());
            self.emit(slot, at as u32, row, extra, dropped_levels);
        }
        rows.len()
    }

    /// Whether a line is the batch's first without a hit to name its deployment. Later stages must see that one, or a
    /// deployment without calls would be missing from their results.
    fn introduces_deployment(&mut self, line: &Row) -> bool {
        let Some(name) = exported_deployment(self.batch.text.stored(line.raw)) else { return false };
        self.scratch.seen_deployments.insert(xxh3_64(name))
    }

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
