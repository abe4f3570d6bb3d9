//! Splits a line of several JSON objects, as left by writers that share a stream.
//!
//! The first object keeps the line's key and id. The others count as events derived from the line.

use std::ops::Range;

use super::super::record::{RecordContext, finish_record};
use super::{ContinuationState, Multiline, MultilineBatch, ParseFormat};
use crate::base::event::{Levels, Row, RowFlags, json};

/// Maximum number of objects on a line. A line with more stays text.
const MAX_OBJECTS: usize = 1024;

/// Distance between the objects' key indexes, which leaves room for the events that later stages derive from each.
pub(super) const INDEX_STEP: u32 = 1 << 20;

impl MultilineBatch<'_> {
    /// Emits an event for each object. Returns `false` unless the line consists of two or more objects.
    #[inline(never)]
    pub(super) fn split_objects(&mut self, slot: usize, from: u32, line: Row) -> bool {
        let parse = self.parse;
        if !matches!(
            (&parse.format, &parse.multiline),
            (ParseFormat::Auto | ParseFormat::Json, Multiline::Auto)
        ) {
            return false;
        }
        let text = self.batch.text.make_plain(line.raw);
        let Some(objects) = object_ranges(self.batch.text.stored(text)) else { return false };
        for (number, range) in (0..).zip(objects) {
            self.emit_part(slot, from, Row { raw: text.slice(range.start, range.end), ..line }, number);
        }
        true
    }

    /// Parses and emits the part of a line that has the given number, from 0.
    pub(super) fn emit_part(&mut self, slot: usize, from: u32, mut row: Row, number: u32) {
        let (parse, dropped_levels) = (self.parse, Levels::default());
        let format = if row.flags.has(RowFlags::DAMAGED) { &ParseFormat::Text } else { &parse.format };
        let cx = RecordContext { format, ..self.context(slot, false, dropped_levels) };
        row.key.index = row.key.index.saturating_add(number * INDEX_STEP);
        let zone_state = &mut self.state.slots[slot].zone_state;
        let extra = self.scratch.parser.read_line(self.batch, &mut row, zone_state, cx);
        finish_record(self.batch, &mut row, &ContinuationState::complete());
        if number > 0 {
            self.batch.counts.emitted += 1;
            self.scratch.split_rows.push((from, self.batch.rows.len() as u32));
        }
        self.emit(slot, if number == 0 { from } else { u32::MAX }, row, extra, dropped_levels);
    }
}

fn object_ranges(line: &[u8]) -> Option<Vec<Range<usize>>> {
    let (mut objects, mut rest) = (Vec::new(), line);
    while rest.starts_with(b"{") && objects.len() < MAX_OBJECTS {
        let (start, length) = (line.len() - rest.len(), json::members(rest, |_| {})?);
        objects.push(start..start + length);
        rest = rest[length..].trim_ascii_start();
    }
    (rest.is_empty() && objects.len() > 1).then_some(objects)
}
