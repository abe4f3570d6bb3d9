//! Fast path for prefiltered batches: classifies most lines by their first bytes.
//!
//! * Dates, JSON documents and tool lines start a record unless the open record can continue with them.
//! * A line without a prefilter hit is dropped unparsed as soon as the next line arrives.
//! * Uncertain lines take the normal path, which gives the same result.

use super::super::formats;
use super::super::line_shape::is_document_line;
use super::super::settings::ParseFormat;
use super::open_record::LineHint;
use super::{ContinuationState, Multiline, MultilineBatch, RecordClass, gap_after};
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
    pub(super) fn may_pass(&self) -> bool {
        let parse = self.parse;
        let by_lines = parse.starts.is_none() && matches!(parse.multiline, Multiline::Auto);
        self.guarded && by_lines && parse.dull.is_empty() && !self.tracked && !self.codes
    }

    /// Processes a row that definitely starts a record. Returns `false` if the normal path must handle it.
    pub(super) fn pass(&mut self, at: u32, row: &Row) -> bool {
        let is_unseen = row.flags == RowFlags::UNSEEN;
        if !is_unseen && row.flags != RowFlags::default() || row.origin != 0 || row.raw.is_side() {
            return false;
        }
        let slot = self.desk.slots.first().map_or(u32::MAX, |slots| slots[row.stream as usize]) as usize;
        let Some(known) = self.memory.slots.get(slot) else { return false };
        let stored = self.batch.text.stored(row.raw);
        let Some(head) = head_of(stored) else { return false };
        let time = row.engine_time;
        if time != NO_TIME && time > self.deadline {
            return false;
        }
        // Every line must be parsed until a timestamp is known, or if timestamps are incomplete.
        let is_told = known.clock.warm && !known.clock.partial;
        let open = &mut self.desk.open[slot];
        if is_unseen && is_told && head == LineStart::Date && open.live && open.glance == LineHint::Idle {
            // The common case: neither this line nor the previous one has a hit.
            let before = open.give_way(at, row);
            self.pass_over(&before);
            self.begun(time);
            return true;
        }
        let is_over =
            !open.live || open.state.as_ref().is_some_and(|state| state.ends_before(head == LineStart::Call));
        let (from, to) = (row.raw.start(), row.raw.start() + row.raw.len());
        let hit = !is_unseen && self.batch.hits.within(from, to);
        if !is_over || !(hit || is_told) {
            return false;
        }
        let glance = match head {
            _ if !hit => LineHint::Idle,
            LineStart::Call if self.is_headless(stored, row.raw.is_escaped()) => LineHint::Call,
            _ => LineHint::None,
        };
        if self.desk.open[slot].live {
            self.end(slot);
        }
        if head == LineStart::Document {
            // A JSON document has no continuation lines.
            match hit {
                true => self.read_alone(
                    slot,
                    at,
                    *row,
                    &ContinuationState::of(RecordClass::Complete),
                    Levels::default(),
                ),
                false => self.pass_over(row),
            }
            return true;
        }
        let open = &mut self.desk.open[slot];
        open.begin(at, row, ContinuationState::of(RecordClass::Text), hit);
        open.glance = glance;
        self.begun(time);
        true
    }

    /// Updates the deadline for an open record whose last line arrived at `time`.
    pub(super) fn begun(&mut self, time: Nanos) {
        if time != NO_TIME {
            self.deadline = self.deadline.min(time + gap_after(time));
        }
    }

    /// Closes a record, without parsing it if its hint is sufficient.
    #[inline]
    fn end(&mut self, slot: usize) {
        let open = &mut self.desk.open[slot];
        match open.glance {
            LineHint::None => self.close(slot),
            LineHint::Idle if self.memory.slots[slot].clock.partial => self.close(slot),
            LineHint::Idle => {
                open.live = false;
                let row = open.row;
                self.pass_over(&row);
            }
            LineHint::Call => {
                open.live = false;
                self.batch.tally.unparsed += 1;
                self.batch.rows.push(open.row);
                if let Some(row) = self.batch.rows.last_mut() {
                    // Without a header, the whole line is the message.
                    row.message = row.raw;
                }
            }
        }
    }

    fn is_headless(&self, line: &[u8], escaped: bool) -> bool {
        let is_literal = !escaped || !self.batch.unicode_escapes;
        matches!(self.parse.format, ParseFormat::Auto) && is_literal && formats::is_headless(line)
    }
}

/// Classifies the start of a line. Returns `None` for any other start, or if the line's end suggests a continuation.
fn head_of(line: &[u8]) -> Option<LineStart> {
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
            let head = if *first == b't' { LineStart::Call } else { LineStart::Date };
            (!opens && (!escape || quote) && (head == LineStart::Date || is_document_line(line)))
                .then_some(head)
        }
        _ => None,
    }
}
