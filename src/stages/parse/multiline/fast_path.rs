//! Fast path for prefiltered batches: classifies most lines by their first bytes.
//!
//! * Dates, JSON documents and tool lines start a record unless the open record can continue with them.
//! * A line without a prefilter hit is dropped unparsed as soon as the next line arrives.
//! * Uncertain lines take the normal path, which gives the same result.

use super::super::formats;
use super::super::line_shape::is_documented_tool_line;
use super::super::settings::ParseFormat;
use super::open_record::LineHint;
use super::{ContinuationState, Multiline, MultilineBatch, RecordClass, join_timeout};
use crate::event::{Levels, NO_TIME, Nanos, Row, RowFlags};

/// How a line begins.
#[derive(Clone, Copy, PartialEq, Eq)]
enum LineStart {
    /// A digit, as in a date.
    Date,
    /// A JSON document.
    Document,
    /// `tool_call: …`
    Call,
}

impl MultilineBatch<'_> {
    /// Whether the fast path applies to this batch. It requires automatic multiline rules and no level filter.
    pub(super) fn can_use_fast_path(&self) -> bool {
        let parse = self.parse;
        let by_lines = parse.start_pattern.is_none() && matches!(parse.multiline, Multiline::Auto);
        self.prefiltered && by_lines && parse.dropped_levels.is_empty() && !self.remap_rows && !self.has_ansi
    }

    /// Processes a row that definitely starts a record. Returns `false` if the normal path must handle it.
    pub(super) fn try_fast_path(&mut self, at: u32, row: &Row) -> bool {
        let is_unseen = row.flags == RowFlags::PREFILTER_MISS;
        if !is_unseen && row.flags != RowFlags::default() || row.origin != 0 || row.raw.is_side() {
            return false;
        }
        let slot = self.scratch.slots.first().map_or(u32::MAX, |slots| slots[row.stream as usize]) as usize;
        let Some(known) = self.state.slots.get(slot) else { return false };
        let stored = self.batch.text.stored(row.raw);
        let Some(line_start) = classify_start(stored) else { return false };
        let time = row.engine_time;
        if time != NO_TIME && time > self.deadline {
            return false;
        }
        // Every line must be parsed until a timestamp is known, or if timestamps are incomplete.
        let can_skip = known.zone_state.warm && !known.zone_state.partial;
        let open = &mut self.scratch.open[slot];
        if is_unseen && can_skip && line_start == LineStart::Date && open.live && open.hint == LineHint::NoHit
        {
            // The common case: neither this line nor the previous one has a hit.
            let before = open.replace_row(at, row);
            self.skip_row(&before);
            self.update_deadline(time);
            return true;
        }
        let is_over = !open.live
            || open.state.as_ref().is_some_and(|state| state.ends_before(line_start == LineStart::Call));
        let (from, to) = (row.raw.start(), row.raw.start() + row.raw.len());
        let hit = !is_unseen && self.batch.hits.any_within(from, to);
        if !is_over || !(hit || can_skip) {
            return false;
        }
        let hint = match line_start {
            _ if !hit => LineHint::NoHit,
            LineStart::Call if self.is_headerless(stored, row.raw.is_escaped()) => LineHint::Call,
            _ => LineHint::None,
        };
        if self.scratch.open[slot].live {
            self.close_with_hint(slot);
        }
        if line_start == LineStart::Document {
            // A JSON document has no continuation lines.
            match hit {
                true => self.parse_single(
                    slot,
                    at,
                    *row,
                    &ContinuationState::new(RecordClass::Complete),
                    Levels::default(),
                ),
                false => self.skip_row(row),
            }
            return true;
        }
        let open = &mut self.scratch.open[slot];
        open.begin(at, row, ContinuationState::new(RecordClass::Text), hit);
        open.hint = hint;
        self.update_deadline(time);
        true
    }

    /// Updates the deadline for an open record whose last line arrived at `time`.
    pub(super) fn update_deadline(&mut self, time: Nanos) {
        if time != NO_TIME {
            self.deadline = self.deadline.min(time + join_timeout(time));
        }
    }

    /// Closes a record, without parsing it if its hint is sufficient.
    #[inline]
    fn close_with_hint(&mut self, slot: usize) {
        let open = &mut self.scratch.open[slot];
        match open.hint {
            LineHint::None => self.close(slot),
            LineHint::NoHit if self.state.slots[slot].zone_state.partial => self.close(slot),
            LineHint::NoHit => {
                open.live = false;
                let row = open.row;
                self.skip_row(&row);
            }
            LineHint::Call => {
                open.live = false;
                self.batch.counts.unparsed += 1;
                self.batch.rows.push(open.row);
                if let Some(row) = self.batch.rows.last_mut() {
                    // Without a header, the whole line is the message.
                    row.message = row.raw;
                }
            }
        }
    }

    fn is_headerless(&self, line: &[u8], escaped: bool) -> bool {
        let is_literal = !escaped || !self.batch.unicode_escapes;
        matches!(self.parse.format, ParseFormat::Auto) && is_literal && formats::is_headerless_tool_line(line)
    }
}

/// Classifies the start of a line. Returns `None` for any other start, or if the line's end suggests a continuation.
fn classify_start(line: &[u8]) -> Option<LineStart> {
    let (first, [.., before, last]) = (line.first()?, line) else { return None };
    match first {
        b'{' => (*last == b'}').then_some(LineStart::Document),
        b'0'..=b'9' | b't' => {
            let opens = matches!(last, b'{' | b'[' | b'(' | b'-') || last.is_ascii_whitespace();
            // A trailing escape may encode whitespace. The very common escapes of `<`, `>` and `&` do not.
            let number = line[line.len().saturating_sub(6)..].strip_prefix(b"\\u");
            let escape =
                *before == b'\\' || number.is_some_and(|code| !matches!(code, b"003c" | b"003e" | b"0026"));
            let quote = *before == b'\\' && *last == b'"';
            let start = if *first == b't' { LineStart::Call } else { LineStart::Date };
            (!opens && (!escape || quote) && (start == LineStart::Date || is_documented_tool_line(line)))
                .then_some(start)
        }
        _ => None,
    }
}
