//! A second `parse` stage: parses each record's text again and merges the results.
//!
//! * Records are already complete, so nothing is joined or buffered and row indexes do not change.
//! * New values override those of the first `parse`; all others are kept.

use memchr::memchr;

use super::super::ansi::{self, ESC};
use super::super::json::ExtraFields;
use super::super::line_shape::trim_end;
use super::super::record::RecordContext;
use super::super::settings::ParseFormat;
use super::plain_view::view_of;
use super::{ContinuationState, MultilineBatch, RecordClass, push_plain};
use crate::event::{Levels, NO_TIME, Row, RowFlags};

impl MultilineBatch<'_> {
    /// Parses every record in the batch again.
    pub fn read_again(mut self) {
        // Saved state may contain an open record from a run in which this stage joined lines.
        for slot in 0..self.memory.slots.len() {
            if self.desk.open[slot].live {
                self.close(slot);
            }
        }
        for at in 0..self.batch.rows.len() {
            let before = self.batch.rows[at];
            if !before.alive() || before.flags.has(RowFlags::MADE) {
                continue;
            }
            let mut row = Row { level: None, rest_len: 0, ..before };
            row.flags.clear(RowFlags::PARSED);
            let implausible = self.batch.tally.implausible_times;
            let extra = self.read_record(&mut row);
            if !row.flags.has(RowFlags::PARSED) {
                self.batch.tally.unparsed += 1;
                continue;
            }
            if row.timestamp == NO_TIME || self.batch.tally.implausible_times > implausible {
                row.timestamp = before.timestamp;
            }
            if self.is_whole(&row) {
                // This stage found no message.
                row.message = before.message;
            }
            row.level = row.level.or(before.level);
            row.flags.set(before.flags);
            self.add_own(&before, &mut row);
            self.batch.rows[at] = row;
            self.put_extra(at, extra);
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
        let mut scratch = std::mem::take(&mut self.desk.view);
        let state = ContinuationState::begin(&view_of(
            &stored[..first],
            row.raw.is_escaped(),
            self.codes,
            &mut scratch,
        ));
        self.desk.view = scratch;
        let is_rich = matches!(self.parse.format, ParseFormat::Auto)
            && matches!(state.kind, RecordClass::Rich | RecordClass::RichBare);
        if is_rich || first < row.raw.len() {
            return self.read_joined(slot, row, first, &state, Levels::default());
        }
        let cx = RecordContext {
            format: &self.parse.format,
            zone: self.parse.zone,
            codes: self.codes,
            dull: Levels::default(),
        };
        let clock = &mut self.memory.slots[slot].clock;
        self.desk.reader.read_line(self.batch, row, clock, cx)
    }

    /// Whether a record's message is its whole text.
    fn is_whole(&mut self, row: &Row) -> bool {
        let text = &self.batch.text;
        let (mut raw, mut message) = (std::mem::take(&mut self.desk.joined), Vec::new());
        raw.clear();
        push_plain(text, row.raw, &mut raw);
        if memchr(ESC, &raw).is_some() {
            let mut clean = Vec::with_capacity(raw.len());
            ansi::strip_into(&raw, &mut clean);
            raw = clean;
        }
        let is_whole = trim_end(&raw) == trim_end(text.plain(row.message, &mut message));
        self.desk.joined = raw;
        is_whole
    }

    /// Puts the record's existing fields before the new ones, because the last of equal names wins.
    fn add_own(&mut self, before: &Row, row: &mut Row) {
        if row.rest_len == 0 {
            (row.rest_at, row.rest_len) = (before.rest_at, before.rest_len);
            return;
        }
        if before.rest_len == 0 {
            return;
        }
        let range = |row: &Row| row.rest_at as usize..row.rest_at as usize + usize::from(row.rest_len);
        let at = self.batch.pairs.len();
        self.batch.pairs.extend_from_within(range(before));
        self.batch.pairs.extend_from_within(range(row));
        row.rest_at = at as u32;
        row.rest_len = row.rest_len.saturating_add(before.rest_len);
    }
}
