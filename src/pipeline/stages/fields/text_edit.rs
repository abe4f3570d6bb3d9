//! Carries the removal or replacement of a parsed field over to the event's text.
//!
//! * A stage brackets its work on an event with [`TextEditor::begin`] and [`TextEditor::finish`]. The editor compares the
//!   record's fields, and changes the [places](place_search) of those that are gone or have another value.
//! * The texts are `raw`, `message`, and the fields that hold the line or that `parse` has read. Other fields stay as they are.
//! * Spans inside a changed text move to its copy, so the remaining fields keep their places.
//! * What a stage has [computed](Span::is_computed) has no place, and is no text of the record.
//!
//! Times and levels stay in the text. `redact` masks equal words too.

mod field_change;
mod place_search;
mod splice;
#[cfg(test)]
mod tests;

use super::field_path::store_member;
use super::record_fields;
use crate::base::event::{Batch, Cell, Field, RecordField, RowFlags, Span, Value, json};
use field_change::{Evidence, FieldChange, has_envelope};
use place_search::{PlaceSearch, TextRole};
use splice::SplicedText;

/// What a stage does to the message, if it gives the event another one.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum NewMessage {
    /// It is made from the old one, and so is still the record's text.
    Updated,
    /// It is made from other values.
    Composed,
    /// It is empty, or a value that has its own place.
    Moved,
}

/// Edits the texts of one event at a time. Its buffers serve a whole batch.
#[derive(Default)]
pub struct TextEditor {
    /// The event before the stage's work.
    pairs: Vec<RecordField>,
    message: Span,
    /// The name that the stage has written, and its value.
    written: Option<(&'static str, Cell)>,
    changes: Vec<FieldChange>,
    search: PlaceSearch,
}

impl TextEditor {
    /// Notes an event's fields before a stage changes them.
    #[inline]
    pub fn begin(&mut self, batch: &Batch, row: usize) {
        self.pairs.clear();
        self.pairs.extend_from_slice(batch.record_fields(&batch.rows[row]));
        self.message = batch.rows[row].message;
        self.written = None;
        self.changes.clear();
    }

    /// Notes that the stage writes a value, which takes the place of the record's field of this name.
    pub fn note_write(&mut self, name: &'static str, value: Cell) {
        self.written = Some((name, value));
    }

    /// Notes that the stage is about to replace the logger, or with [`Cell::Missing`] to remove it.
    pub fn note_logger(&mut self, batch: &mut Batch, row: usize, new: Cell) {
        if let Some(old @ Cell::Text(_)) = batch.cell_of(batch.assigned_value(row, Field::LOGGER)) {
            // A source may have named the logger, which is then in no text.
            let evidence = if has_envelope(batch, row) { Evidence::Context } else { Evidence::Position };
            self.changes.push(FieldChange::new(batch, Span::EMPTY, old, new, evidence));
        }
    }

    /// Changes the texts as the event has changed since [`TextEditor::begin`].
    pub fn finish(&mut self, batch: &mut Batch, row: usize, new_message: NewMessage) {
        if batch.keeps_text {
            return;
        }
        self.compare_pairs(batch, row);
        self.compare_message(batch, row, new_message);
        if self.changes.is_empty() {
            return;
        }

        self.search.line = batch.rows[row].raw;
        self.edit_texts(batch, row);
    }

    /// The stages keep the order of the pairs, and append new ones.
    fn compare_pairs(&mut self, batch: &mut Batch, row: usize) {
        let mut rest = record_fields::range(batch, row);
        let mut is_written_in_text = false;
        for (at, old) in self.pairs.iter().enumerate() {
            let stays = !rest.is_empty() && batch.pairs[rest.start].key == old.key;
            let mut new = Cell::Missing;
            if stays {
                new = batch.pairs[rest.start].value;
                rest.start += 1;
            }
            if new == old.value && stays || old.key.is_computed() {
                continue;
            }

            if let Some((name, value)) = self.written
                && !stays
                && batch.text.view().equals(old.key, name.as_bytes())
            {
                new = value;
                is_written_in_text = true;
            }
            if batch.cell_value(new) == batch.cell_value(old.value) && (stays || !is_null_member(batch, *old))
            {
                continue;
            }

            // After a `rename` of the message's key, the field and the message are one value.
            if new == Cell::Missing && old.value == Cell::Text(self.message) {
                batch.rows[row].message = Span::EMPTY;
            }

            let mut change = FieldChange::of_pair(batch, row, *old, new);
            if change.source.is_none() && change.evidence == Evidence::Position {
                let count =
                    |pairs: &[RecordField]| pairs.iter().filter(|pair| pair.value == old.value).count();
                change.equal_numbers = (count(&self.pairs[..at]), count(&self.pairs));
            }
            self.changes.push(change);
            if stays {
                keep_key_with_value(batch, row, rest.start - 1);
            }
        }

        if is_written_in_text {
            batch.pairs[rest].iter_mut().for_each(|pair| pair.key = pair.key.computed(false));
        }
    }

    fn compare_message(&mut self, batch: &mut Batch, row: usize, new_message: NewMessage) {
        let record = batch.rows[row];
        if record.message == self.message {
            return;
        }
        let is_text = new_message != NewMessage::Composed && !self.message.is_computed();
        batch.rows[row].message = record.message.computed(!is_text);

        // A document without a message only stands in for one.
        let is_document =
            record.flags.has(RowFlags::JSON) && batch.text.stored(self.message).starts_with(b"{");
        if is_document && new_message != NewMessage::Updated || record.raw.is_empty() {
            return;
        }
        let new = if new_message == NewMessage::Moved { Cell::Missing } else { Cell::Text(record.message) };
        let evidence = if self.message.is_computed() { Evidence::Context } else { Evidence::Message };
        let old = Cell::Text(self.message.computed(false));
        self.changes.push(FieldChange::new(batch, Span::EMPTY, old, new, evidence));
    }

    fn edit_texts(&mut self, batch: &mut Batch, row: usize) {
        self.edit_places(batch, row);

        // The parser has read a text that differs from `raw` by more than escapes, such as one that a logger has wrapped.
        if self.changes.iter().any(|change| change.is_hidden_in_raw() && !change.is_in_parts(batch)) {
            batch.rows[row].raw = batch.rows[row].message.computed(false);
        }

        if self.changes.iter().any(|change| change.is_in_parts(batch)) {
            let parts = Vec::from_iter(self.changes.iter().flat_map(|change| change.split(batch, row)));
            let whole = std::mem::replace(&mut self.changes, parts);
            self.edit_texts(batch, row);
            self.changes = whole;
        }
    }

    fn edit_places(&mut self, batch: &mut Batch, row: usize) {
        self.search.prepare(batch, row, &mut self.changes);

        // This comes first, because it is the only text that is sure to have the places.
        let raw = batch.rows[row].raw;
        self.edit_text(batch, row, raw, TextRole::Raw);

        let record = batch.rows[row];
        if !record.raw.contains(record.message) && !record.message.is_computed() {
            self.edit_text(batch, row, record.message, TextRole::Message);
        }

        let record = batch.rows[row];
        for at in record_fields::range(batch, row) {
            let RecordField { key, value } = batch.pairs[at];
            if let Cell::Text(text) | Cell::Json(text) = value
                && !key.is_computed()
                && !record.raw.contains(text)
                && !record.message.contains(text)
                && let Some(spliced) = self.search.splice(batch, text, TextRole::Field, &mut self.changes)
            {
                batch.pairs[at].value = spliced.move_cell(batch, value);
            }
        }
    }

    /// Edits `raw` or the message, and moves the spans inside it.
    fn edit_text(&mut self, batch: &mut Batch, row: usize, text: Span, role: TextRole) {
        let Some(spliced) = self.search.splice(batch, text, role, &mut self.changes) else { return };

        let record = batch.rows[row];
        if role == TextRole::Raw {
            batch.rows[row].raw = spliced.move_text(batch, text);
        }
        let is_replaced = record.message != self.message && spliced.covers(record.message);
        if text.contains(record.message) && !record.message.is_computed() && !is_replaced {
            batch.rows[row].message = spliced.move_text(batch, record.message);
        }
        move_pairs(batch, row, text, &spliced);
    }
}

/// The built-in field that `parse` has read from the key of this name, if it is the message or the logger.
pub fn field_of_key(batch: &Batch, row: usize, name: &str, alias_of: Option<Field>) -> Option<Field> {
    let record = &batch.rows[row];
    let key = name.strip_prefix("fields.").unwrap_or(name);
    let written_name = |value: Span| field_change::written_name(&batch.text, value);
    let is_key = |written: Span| batch.text.view().equals(written, key.as_bytes());

    // The key before a whole line is that of its framing.
    let of_message = if record.message.contains(record.raw) { None } else { written_name(record.message) };
    if of_message.is_some_and(is_key) {
        return Some(Field::MESSAGE);
    }
    if let Some(Cell::Text(logger)) = batch.cell_of(batch.assigned_value(row, Field::LOGGER))
        && written_name(logger).is_some_and(is_key)
    {
        return Some(Field::LOGGER);
    }

    // A value that is a copy, such as a message with joined lines, does not show its key.
    let has_key = || batch.has_raw_key(record, key);
    match alias_of? {
        Field::LOGGER if has_key() => Some(Field::LOGGER),
        Field::MESSAGE if of_message.is_none() && has_key() => {
            let mut scratch = Vec::new();
            let raw = batch.text.plain(record.raw, &mut scratch);
            let is_member = !raw.starts_with(b"{") || json::get_path(raw, name.as_bytes()) != Value::Missing;
            let is_copy = !record.raw.contains(record.message) && !record.message.is_computed();
            (is_member && is_copy).then_some(Field::MESSAGE)
        }
        _ => None,
    }
}

/// Whether the text has this pair as `"key": null`.
fn is_null_member(batch: &Batch, pair: RecordField) -> bool {
    let after_key = &batch.text.view().onwards(pair.key)[pair.key.len()..];
    let signs = after_key.iter().take_while(|byte| matches!(byte, b'\\' | b'"' | b':' | b' ')).count();
    pair.value == Cell::Missing && after_key[signs..].starts_with(b"null")
}

/// Gives an edited object a key that stands before its new text, if the old key is in no text that is edited.
fn keep_key_with_value(batch: &mut Batch, row: usize, at: usize) {
    let record = batch.rows[row];
    let RecordField { key, value: Cell::Json(value) } = batch.pairs[at] else { return };
    if key.is_escaped() && !record.raw.contains(key) && !record.message.contains(key) {
        let [key, json] = [key, value].map(|span| batch.text.stored(span).to_vec());
        batch.pairs[at] = store_member(batch, &key, &json);
    }
}

/// A field inside a removed one keeps its old text.
fn move_pairs(batch: &mut Batch, row: usize, text: Span, spliced: &SplicedText) {
    for at in record_fields::range(batch, row) {
        let RecordField { key, value } = batch.pairs[at];
        if let Some(moved) = spliced.move_untouched(key) {
            batch.pairs[at].key = moved;
        }
        if let Cell::Text(span) | Cell::Json(span) = value
            && text.contains(span)
            && !spliced.covers(span)
            && !key.is_computed()
        {
            batch.pairs[at].value = spliced.move_cell(batch, value);
        }
    }
}
