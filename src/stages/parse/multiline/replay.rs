//! A second `parse` stage: parses each record's text again and merges the results.
//!
//! * Records are already complete, so nothing is joined or buffered and row indexes do not change.
//! * New values override those of the first `parse`; all others are kept.

use memchr::memchr;

use super::super::json::ExtraFields;
use super::super::line_shape::trim_end;
use super::super::record::RecordContext;
use super::super::settings::ParseFormat;
use super::plain_view::multiline_view;
use super::{ContinuationState, MultilineBatch, RecordClass, push_plain};
use crate::event::{Levels, NO_TIME, Row, RowFlags};
use crate::lexer::ansi::{self, ESC};

impl MultilineBatch<'_> {
    /// Parses every record in the batch again.
    pub fn reparse(mut self) {
        // Saved state may contain an open record from a run in which this stage joined lines.
        for slot in 0..self.state.slots.len() {
            if self.scratch.open[slot].live {
                self.close(slot);
            }
        }
        for at in 0..self.batch.rows.len() {
            let before = self.batch.rows[at];
            if !before.alive() || before.flags.has(RowFlags::EMITTED) {
                continue;
            }
            let mut row = Row { level: None, fields_len: 0, ..before };
            row.flags.clear(RowFlags::PARSED);
            let implausible = self.batch.counts.implausible_times;
            let extra = self.read_record(&mut row);
            if !row.flags.has(RowFlags::PARSED) {
                self.batch.counts.unparsed += 1;
                continue;
            }
            if row.timestamp == NO_TIME || self.batch.counts.implausible_times > implausible {
                row.timestamp = before.timestamp;
            }
            if self.message_is_whole_text(&row) {
                // This stage found no message.
                row.message = before.message;
            }
            row.level = row.level.or(before.level);
            row.flags.set(before.flags);
            self.merge_fields(&before, &mut row);
            self.batch.rows[at] = row;
            self.set_extra_columns(at, extra);
        }
        self.evict();
    }

    fn read_record(&mut self, row: &mut Row) -> ExtraFields {
        let slot = self.slot(row);
        let stored = self.batch.text.stored(row.raw);
        // Joined lines are plain text.
        let first = match row.raw.is_escaped() {
            true => stored.len(),
            false => memchr(b'\n', stored).unwrap_or(stored.len()),
        };
        let mut scratch = std::mem::take(&mut self.scratch.view);
        let state = ContinuationState::begin(&multiline_view(
            &stored[..first],
            row.raw.is_escaped(),
            self.has_ansi,
            &mut scratch,
        ));
        self.scratch.view = scratch;
        let is_rich = matches!(self.parse.format, ParseFormat::Auto)
            && matches!(state.kind, RecordClass::Rich | RecordClass::RichBare);
        if is_rich || first < row.raw.len() {
            return self.parse_joined(slot, row, first, &state, Levels::default());
        }
        let cx = RecordContext {
            format: &self.parse.format,
            zone: self.parse.zone,
            has_ansi: self.has_ansi,
            dropped_levels: Levels::default(),
        };
        let zone_state = &mut self.state.slots[slot].zone_state;
        self.scratch.parser.read_line(self.batch, row, zone_state, cx)
    }

    /// Whether a record's message is its whole text.
    fn message_is_whole_text(&mut self, row: &Row) -> bool {
        let text = &self.batch.text;
        let (mut raw, mut message) = (std::mem::take(&mut self.scratch.joined), Vec::new());
        raw.clear();
        push_plain(text, row.raw, &mut raw);
        if memchr(ESC, &raw).is_some() {
            let mut clean = Vec::with_capacity(raw.len());
            ansi::strip_into(&raw, &mut clean);
            raw = clean;
        }
        let is_whole = trim_end(&raw) == trim_end(text.plain(row.message, &mut message));
        self.scratch.joined = raw;
        is_whole
    }

    /// Puts the record's existing fields before the new ones, because the last of equal names wins.
    fn merge_fields(&mut self, before: &Row, row: &mut Row) {
        if row.fields_len == 0 {
            (row.fields_start, row.fields_len) = (before.fields_start, before.fields_len);
            return;
        }
        if before.fields_len == 0 {
            return;
        }
        let range =
            |row: &Row| row.fields_start as usize..row.fields_start as usize + usize::from(row.fields_len);
        let at = self.batch.pairs.len();
        self.batch.pairs.extend_from_within(range(before));
        self.batch.pairs.extend_from_within(range(row));
        row.fields_start = at as u32;
        row.fields_len = row.fields_len.saturating_add(before.fields_len);
    }
}
