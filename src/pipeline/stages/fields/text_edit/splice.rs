//! Writes a text with its places removed or replaced, and maps the old text's spans to the new one.
//!
//! * A removed name takes one separator with it, so that JSON stays valid.
//! * A new value is quoted like the old one, and escaped once for each string around it.

use std::cmp::Reverse;
use std::ops::Range;

use memchr::memchr_iter;

use super::field_change::FieldChange;
use crate::base::event::escape::escape_into;
use crate::base::event::{Batch, Cell, Span, Value, json};
use crate::base::text::ndjson;
use crate::base::text::template::write_value;

/// Each level doubles the backslashes, and no real log has more.
const MAX_DEPTH: u32 = 4;

/// How a text has a value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum PlaceForm {
    /// `"name":value`
    Member,
    /// `name=value`
    Pair,
    /// `name="value"`
    QuotedPair,
    /// Without a name.
    Bare,
}

/// Where a stored text has a value.
#[derive(Clone, Debug)]
pub(super) struct Place {
    /// The name and the value.
    pub whole: Range<usize>,
    /// The start of the value, or of its quote.
    pub value_start: usize,
    pub form: PlaceForm,
    /// The index of its change.
    pub change: usize,
}

impl Place {
    pub fn bare(value: Range<usize>, change: usize) -> Place {
        Place { value_start: value.start, whole: value, form: PlaceForm::Bare, change }
    }
}

/// A range of the old text, and the range of the new text that stands for it.
struct Splice {
    old: Range<usize>,
    new: Range<usize>,
    /// It is a document without a name, such as the whole text of a field that `parse` has read.
    is_document: bool,
}

/// A text and its edited copy.
pub(super) struct SplicedText {
    old: Span,
    new: Span,
    /// In order.
    splices: Vec<Splice>,
}

impl SplicedText {
    pub fn new(
        batch: &mut Batch,
        text: Span,
        places: &mut Vec<Place>,
        changes: &[FieldChange],
    ) -> SplicedText {
        let stored = batch.text.stored(text);
        places.sort_unstable_by_key(|place| (place.whole.start, Reverse(place.whole.end)));
        let is_cut =
            |place: &Place| place.form != PlaceForm::Bare && changes[place.change].new == Cell::Missing;
        places.dedup_by(|next, last| {
            let overlaps = next.whole.start < last.whole.end;
            let is_neighbour = !overlaps
                && is_cut(last)
                && is_cut(next)
                && stored[last.whole.end..next.whole.start].iter().all(is_separator);
            if overlaps || is_neighbour {
                last.whole.end = last.whole.end.max(next.whole.end);
            }
            overlaps || is_neighbour
        });

        let mut out = Vec::with_capacity(stored.len());
        let mut splices = Vec::with_capacity(places.len());
        let mut strings = OpenStrings { at: 0, depth: u32::from(text.is_escaped()) };
        let mut copied = 0;
        for place in places.iter() {
            let old = if is_cut(place) {
                with_separator(stored, copied, &place.whole)
            } else {
                place.value_start..place.whole.end
            };
            out.extend_from_slice(&stored[copied..old.start]);
            copied = old.end;

            let start = out.len();
            let change = &changes[place.change];
            let new = batch.cell_value(change.new);
            let is_bare = place.form == PlaceForm::Bare;
            if new != Value::Missing {
                write_escaped(new, place.form, strings.depth_at(stored, place.whole.start), &mut out);
            } else if is_bare && out.trim_ascii_end().ends_with(b"\":") {
                out.extend_from_slice(b"null");
            }
            splices.push(Splice {
                old,
                new: start..out.len(),
                is_document: is_bare && change.is_of_object(batch),
            });
        }
        out.extend_from_slice(&stored[copied..]);
        SplicedText { old: text, new: batch.text.push(&out), splices }
    }

    fn range_of(&self, span: Span) -> Range<usize> {
        let start = span.start() - self.old.start();
        start..start + span.len()
    }

    /// The first splice that ends after an offset of the old text.
    fn next_splice(&self, offset: usize) -> usize {
        self.splices.partition_point(|splice| splice.old.end <= offset)
    }

    /// Whether a span of the old text is removed or replaced as a whole.
    pub fn covers(&self, span: Span) -> bool {
        if !self.old.contains(span) {
            return false;
        }
        let range = self.range_of(span);
        let next = self.splices.get(self.next_splice(range.start));
        next.is_some_and(|splice| {
            splice.old.start <= range.start
                && range.end <= splice.old.end
                && !(splice.is_document && splice.old == range)
        })
    }

    /// The new offset of an old one that no splice has inside.
    fn shift(&self, offset: usize, earlier_splices: usize) -> usize {
        match self.splices[..earlier_splices].last() {
            Some(last) => last.new.end + (offset - last.old.end),
            None => offset,
        }
    }

    /// The new span of an old one that has not changed.
    pub fn move_untouched(&self, span: Span) -> Option<Span> {
        if !self.old.contains(span) {
            return None;
        }
        let range = self.range_of(span);
        let next = self.next_splice(range.start);
        if self.splices.get(next).is_some_and(|splice| splice.old.start < range.end) {
            return None;
        }
        let start = self.shift(range.start, next);
        Some(self.new.slice(start, start + span.len()).escaped(span.is_escaped()))
    }

    /// What has become of a part of the old text, without its flags.
    fn move_changed(&self, span: Span) -> Span {
        let range = self.range_of(span);
        let first = self.next_splice(range.start);
        let start = match self.splices.get(first) {
            Some(splice) if splice.old.start <= range.start => splice.new.start,
            _ => self.shift(range.start, first),
        };
        let last = self.next_splice(range.end);
        let end = match self.splices.get(last) {
            Some(splice) if splice.old.start < range.end => splice.new.end,
            _ => self.shift(range.end, last),
        };
        self.new.slice(start, end.max(start))
    }

    /// The new span of a text inside the old one.
    pub fn move_text(&self, batch: &mut Batch, span: Span) -> Span {
        if let Some(moved) = self.move_untouched(span) {
            return moved;
        }
        let moved = self.move_changed(span);
        if span.is_escaped() || self.old.is_escaped() { batch.text.mark_escaped(moved) } else { moved }
    }

    /// The same for a field's value. JSON that is no longer valid becomes text.
    pub fn move_cell(&self, batch: &mut Batch, cell: Cell) -> Cell {
        match cell {
            Cell::Text(span) => Cell::Text(self.move_text(batch, span)),
            Cell::Json(span) => {
                if let Some(moved) = self.move_untouched(span) {
                    return Cell::Json(moved);
                }
                let moved = self.move_changed(span);
                if json::is_value(batch.text.stored(moved)) { Cell::Json(moved) } else { Cell::Text(moved) }
            }
            _ => cell,
        }
    }
}

fn is_separator(byte: &u8) -> bool {
    byte.is_ascii_whitespace() || b",;|&".contains(byte)
}

/// Widens a pair by the separator after it, or for the last one of a list or a line by that before it.
fn with_separator(text: &[u8], least: usize, pair: &Range<usize>) -> Range<usize> {
    let run_before = text[least..pair.start].iter().rev().take_while(|byte| is_separator(byte)).count();
    let run_after = text[pair.end..].iter().take_while(|byte| is_separator(byte)).count();
    let before = &text[pair.start - run_before..pair.start];
    let after = &text[pair.end..pair.end + run_after];

    let has_sign = |run: &[u8]| !run.trim_ascii().is_empty();
    let is_last = after.is_empty() || after.contains(&b'\n') || pair.end + run_after == text.len();
    if has_sign(after) || !has_sign(before) && (!is_last || before.is_empty() && !after.contains(&b'\n')) {
        return pair.start..pair.end + run_after;
    }
    pair.start - run_before..pair.end
}

/// Counts the quoted strings around rising offsets of a text.
struct OpenStrings {
    at: usize,
    depth: u32,
}

impl OpenStrings {
    fn depth_at(&mut self, text: &[u8], offset: usize) -> u32 {
        for quote in memchr_iter(b'"', &text[self.at..offset]) {
            // Each string around a quote doubles its backslashes, and adds one.
            let backslashes = text[..self.at + quote].iter().rev().take_while(|byte| **byte == b'\\').count();
            let level = backslashes.trailing_ones();
            self.depth = if level >= self.depth { level + 1 } else { level };
        }
        self.at = offset;
        self.depth.min(MAX_DEPTH)
    }
}

fn write_escaped(value: Value<'_>, form: PlaceForm, depth: u32, out: &mut Vec<u8>) {
    let start = out.len();
    if form == PlaceForm::Member {
        ndjson::value(value, out);
    } else {
        write_value(value, out);
        let is_text = matches!(value, Value::Text(_) | Value::Escaped(_));
        let is_word = out.len() > start && out[start..].iter().all(|byte| *byte > b' ' && *byte != b'"');
        if form == PlaceForm::QuotedPair || form == PlaceForm::Pair && is_text && !is_word {
            let text = out.split_off(start);
            ndjson::value(Value::Text(&text), out);
        }
    }

    for _ in 0..depth {
        let text = out.split_off(start);
        escape_into(&text, out);
    }
}
