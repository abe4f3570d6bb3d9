//! Replaces the values of `fields`, and with `with: hash` those of `patterns`, `email` and `ip`, wherever an event has them.
//!
//! * A hash has another length than its value, so each changed text is copied. New texts are never searched again.
//! * A value counts only as a whole word: the id 42 changes neither `1420` nor `10:42:07`.
//! * The secrets are masked before, because a value may be a part of one, or of its name.

use std::cmp::Reverse;
use std::collections::HashSet;
use std::ops::Range;

use aho_corasick::AhoCorasick;
use ring::hmac;

use crate::base::event::{Batch, Cell, RecordField, Span, Value};
use crate::base::lexer::literals;
use crate::base::masking::json_layout::{JsonLayout, JsonPlace, JsonScalar, ScalarKind};
use crate::base::masking::mask::{self, COPY_MIN, SecretSpan, UnescapedLayers, is_whole_word};
use crate::base::masking::secret_values::Mask;
use crate::base::masking::value_patterns::{AddressKinds, CustomPattern};
use crate::pipeline::stages::fields::field_path::{BoundPath, FieldPath};
use crate::pipeline::stages::watch::{StepList, Steps};

use super::{is_number, text_if_invalid_json};

/// For more values in one event, building an automaton costs less than a search for each.
const MAX_SINGLE_SEARCHES: usize = 16;

/// What takes the place of a value.
pub(super) enum Replacement {
    Stars,
    /// The first 64 bits of its HMAC-SHA-256, in hexadecimal digits.
    Hash(hmac::Key),
}

/// The values that the user has chosen.
pub(super) struct ChosenValues {
    fields: Vec<FieldPath>,
    steps: Steps,
    addresses: AddressKinds,
    patterns: Vec<CustomPattern>,
    replacement: Replacement,
}

impl ChosenValues {
    pub(super) fn new(
        fields: &[String],
        addresses: AddressKinds,
        patterns: Vec<CustomPattern>,
        replacement: Replacement,
    ) -> ChosenValues {
        let fields = fields.iter().map(|name| FieldPath::with_wildcards(name)).collect();
        ChosenValues { fields, steps: Steps::default(), addresses, patterns, replacement }
    }

    pub(super) fn watch(&mut self, list: &mut StepList<'_>) {
        for (at, path) in self.fields.iter().enumerate() {
            self.steps.add(list.source(*path, list.settings.range_at(&["fields", &at.to_string()])));
        }
    }

    /// The values of each row.
    pub(super) fn find(&self, batch: &Batch) -> BatchValues {
        let mut rewriter = Rewriter::new(self, batch);
        let rows = Vec::from_iter((0..batch.rows.len()).map(|row| rewriter.find_values(batch, row)));
        BatchValues { count: rows.iter().map(|values| values.len() as u64).sum(), rows }
    }

    /// Replaces the values that were found in this batch.
    pub(super) fn replace(&self, batch: &mut Batch, values: &BatchValues) {
        self.steps.observe(batch);
        for path in &self.fields {
            for field in path.bind(batch).columns.into_iter().chain([path.field]) {
                batch.spread_column(field);
            }
        }
        batch.counts.redacted += values.count;

        Rewriter::new(self, batch).rewrite_rows(batch, &values.rows);
    }
}

/// The chosen values of a batch, by row.
#[derive(Default)]
pub(super) struct BatchValues {
    rows: Vec<Vec<ChosenValue>>,
    /// The number that the last search has found. A value that masking has changed is in `rows` twice.
    count: u64,
}

impl BatchValues {
    /// Adds the values of an earlier search of the same batch.
    pub(super) fn with_earlier(mut self, earlier: BatchValues) -> BatchValues {
        for (values, earlier) in self.rows.iter_mut().zip(earlier.rows) {
            values.extend(earlier);
            sort_values(values);
        }
        self
    }

    /// Whether an event has any.
    pub(super) fn has_any(&self, row: usize) -> bool {
        self.rows.get(row).is_some_and(|values| !values.is_empty())
    }

    /// Whether a row has this value.
    pub(super) fn contains(&self, row: usize, text: &[u8]) -> bool {
        self.rows.get(row).is_some_and(|values| EventValues { values, automaton: None }.contains(text))
    }
}

/// A value of one event, without escapes.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct ChosenValue {
    text: Vec<u8>,
    copies: Copies,
}

/// The copies of a value that are replaced, from the most to the fewest.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Copies {
    /// Also those inside a word.
    All,
    WholeWords,
    /// Only those that are a field's whole value.
    WholeValues,
}

impl Copies {
    /// A pattern without anchors finds the copies that fit it by itself.
    fn of_match(text: &[u8], is_anchored: bool) -> Copies {
        let is_short = text.len() < COPY_MIN;
        if is_anchored && !is_short {
            Copies::All
        } else if is_anchored || !is_short {
            Copies::WholeWords
        } else {
            Copies::WholeValues
        }
    }
}

impl AsRef<[u8]> for ChosenValue {
    fn as_ref(&self) -> &[u8] {
        &self.text
    }
}

/// Sorts the values of one event, and keeps one of each text.
fn sort_values(values: &mut Vec<ChosenValue>) {
    values.sort_unstable();
    values.dedup_by(|a, b| a.text == b.text);
}

/// The sorted values of one event.
struct EventValues<'a> {
    values: &'a [ChosenValue],
    automaton: Option<AhoCorasick>,
}

impl EventValues<'_> {
    fn contains(&self, text: &[u8]) -> bool {
        self.values.binary_search_by(|value| value.text.as_slice().cmp(text)).is_ok()
    }

    fn find(&self, text: &[u8], report: &mut dyn FnMut(Range<usize>, Mask)) {
        let mut offer = |value: &ChosenValue, start: usize| {
            let range = start..start + value.text.len();
            let is_copy = match value.copies {
                Copies::All => true,
                Copies::WholeWords => range.len() == text.len() || is_whole_word(text, &range),
                Copies::WholeValues => range.len() == text.len(),
            };
            if is_copy {
                report(range, Mask::Stars);
            }
        };

        if let Some(automaton) = &self.automaton {
            return automaton
                .find_overlapping_iter(text)
                .for_each(|hit| offer(&self.values[hit.pattern()], hit.start()));
        }
        for value in self.values {
            let mut from = 0;
            while let Some(found) = text.get(from..).and_then(|rest| literals::find(rest, &value.text)) {
                offer(value, from + found);
                from += found + value.text.len().max(1);
            }
        }
    }
}

/// Rewrites the texts of one batch.
struct Rewriter<'a> {
    chosen: &'a ChosenValues,
    fields: Vec<BoundPath>,
    layers: UnescapedLayers,
    /// The offset of the first new text in the side buffer.
    new_from: usize,
}

/// Adds a value's strings and numbers.
fn add_scalars(value: Value<'_>, found: &mut Vec<SecretSpan>) {
    match value {
        Value::Text(text) => mask::all(text, false, found),
        Value::Escaped(text) => mask::all(text, true, found),
        Value::Int(number) => mask::all(number.to_string().as_bytes(), false, found),
        Value::Float(number) => mask::all(number.to_string().as_bytes(), false, found),
        Value::Json(json) => {
            let mut members = Vec::new();
            mask::all_values(json, &mut members);
            members.iter().for_each(|member| mask::all(&member.plain, true, found));
        }
        _ => {}
    }
}

impl<'a> Rewriter<'a> {
    fn new(chosen: &'a ChosenValues, batch: &Batch) -> Rewriter<'a> {
        Rewriter {
            chosen,
            fields: chosen.fields.iter().map(|path| path.bind(batch)).collect(),
            layers: UnescapedLayers::default(),
            new_from: batch.text.side.len(),
        }
    }

    fn find_values(&mut self, batch: &Batch, row: usize) -> Vec<ChosenValue> {
        let r = &batch.rows[row];
        if !r.alive() {
            return Vec::new();
        }

        let mut found = Vec::new();
        for bound in &self.fields {
            let path = &bound.path;
            add_scalars(batch.value_named(row, path.field, path.name), &mut found);

            let covered = bound.resolve(batch, row).path;
            bound.visit(batch, row, covered, &mut |covered| add_scalars(covered.value, &mut found));
            path.visit_joined(batch, row, &mut |covered| add_scalars(covered.value, &mut found));
        }
        // nginx writes `-` for no user.
        found.retain(|span| !span.plain.iter().all(|byte| byte.is_ascii_punctuation() || *byte == b' '));
        let mut values = Vec::from_iter(
            found.drain(..).map(|span| ChosenValue { text: span.plain, copies: Copies::WholeWords }),
        );

        let in_csv = Vec::from_iter(values.iter().filter_map(|value| mask::with_doubled_quotes(&value.text)));
        values.extend(in_csv.into_iter().map(|text| ChosenValue { text, copies: Copies::WholeWords }));

        if !self.chosen.patterns.is_empty() || !self.chosen.addresses.is_empty() {
            let own = batch.record_fields(r).iter().filter(|pair| !self.is_lookalike(batch, **pair));
            let own = Vec::from_iter(own.map(|pair| pair.value));
            let others = batch.column_cells(row).into_iter().map(|(_, cell)| cell);
            for cell in [r.raw, r.message].map(Cell::Text).into_iter().chain(own).chain(others) {
                match cell {
                    Cell::Text(span) | Cell::Json(span) => {
                        self.add_matches(batch.text.stored(span), span.is_escaped(), &mut values)
                    }
                    Cell::Int(number) => self.add_matches(number.to_string().as_bytes(), false, &mut values),
                    Cell::Float(number) => {
                        self.add_matches(number.to_string().as_bytes(), false, &mut values)
                    }
                    _ => {}
                }
            }
        }

        sort_values(&mut values);
        values
    }

    /// Whether only the name of a field shows that its value is no address.
    fn is_lookalike(&self, batch: &Batch, field: RecordField) -> bool {
        let Cell::Text(value) = field.value else { return false };
        let value = batch.text.stored(value);
        self.chosen.addresses.is_lookalike(batch.text.stored(field.key), value)
            && !self.chosen.patterns.iter().any(|pattern| pattern.is_match(value))
    }

    fn add_matches(&mut self, stored: &[u8], is_escaped: bool, values: &mut Vec<ChosenValue>) {
        self.for_each_match(stored, is_escaped, &mut |span, is_anchored| {
            values.push(ChosenValue { copies: Copies::of_match(&span.plain, is_anchored), text: span.plain });
        });
    }

    /// Calls `f` with each address and each match, and with whether its pattern is anchored.
    fn for_each_match(&mut self, stored: &[u8], is_escaped: bool, f: &mut dyn FnMut(SecretSpan, bool)) {
        let ChosenValues { addresses, patterns, .. } = self.chosen;
        let mut found = Vec::new();
        if !addresses.is_empty() {
            mask::search_with(
                &|text, report| addresses.find(text, report),
                stored,
                is_escaped,
                &mut self.layers,
                &mut found,
            );
            found.drain(..).for_each(|span| f(span, false));
        }
        for pattern in patterns {
            pattern.search(stored, is_escaped, &mut self.layers, &mut found);
            found.drain(..).for_each(|span| f(span, pattern.is_anchored()));
        }
    }

    fn rewrite_rows(&mut self, batch: &mut Batch, values: &[Vec<ChosenValue>]) {
        for (row, values) in values.iter().enumerate().filter(|(_, values)| !values.is_empty()) {
            let automaton =
                (values.len() > MAX_SINGLE_SEARCHES).then(|| AhoCorasick::new(values).ok()).flatten();
            self.rewrite_row(batch, row, &EventValues { values, automaton });
        }
    }

    fn rewrite_row(&mut self, batch: &mut Batch, row: usize, values: &EventValues<'_>) {
        let r = batch.rows[row];
        let raw = self.rewrite(batch, r.raw, values);
        let message = if r.message == r.raw { raw } else { self.rewrite(batch, r.message, values) };
        (batch.rows[row].raw, batch.rows[row].message) = (raw, message);
        if r.records > 1 && !r.raw.contains(r.message) {
            self.mask_wrapped(batch, raw, values);
        }

        let first = r.fields_start as usize;
        for pair in first..first + usize::from(r.fields_len) {
            let key = batch.pairs[pair].key;
            if !is_ordinary_key(batch.text.stored(key), values) {
                batch.pairs[pair].key = self.rewrite(batch, key, values);
            }

            let field = batch.pairs[pair];
            let is_chosen =
                matches!(field.value, Cell::Text(span) if values.contains(batch.text.stored(span)));
            if is_chosen || !self.is_lookalike(batch, field) {
                batch.pairs[pair].value = self.rewrite_cell(batch, field.value, values);
            }
        }
        for (field, cell) in batch.column_cells(row) {
            // A built-in number keeps its type, and only happens to be equal.
            if field.known().is_none() || matches!(cell, Cell::Text(_) | Cell::Json(_)) {
                let new = self.rewrite_cell(batch, cell, values);
                batch.set(row, field, new);
            }
        }
        super::masked_keys::number_equal_keys(batch, row);
        batch.update_envelope(row);
    }

    /// Writes stars over a value that a logger has wrapped, and that only the message has in one piece.
    fn mask_wrapped(&mut self, batch: &mut Batch, raw: Span, values: &EventValues<'_>) {
        let texts =
            Vec::from_iter(values.values.iter().take(MAX_SINGLE_SEARCHES).map(|value| value.text.clone()));
        let mut found = Vec::new();
        mask::find_copies(
            batch.text.stored(raw),
            raw.is_escaped(),
            &texts,
            false,
            &mut self.layers,
            &mut found,
        );
        for part in found {
            mask::overwrite(&mut batch.text.stored_mut(raw)[part.stored], part.mask);
        }
    }

    fn rewrite_cell(&mut self, batch: &mut Batch, cell: Cell, values: &EventValues<'_>) -> Cell {
        let number = match cell {
            Cell::Text(span) => return Cell::Text(self.rewrite(batch, span, values)),
            Cell::Json(span) if is_number(batch.text.stored(span)) => batch.text.stored(span).to_vec(),
            Cell::Json(span) => {
                let new = self.rewrite(batch, span, values);
                return text_if_invalid_json(batch, Cell::Json(new));
            }
            Cell::Int(number) => number.to_string().into_bytes(),
            Cell::Float(number) => number.to_string().into_bytes(),
            _ => return cell,
        };

        match &self.chosen.replacement {
            _ if !self.is_chosen_number(&number, values) => cell,
            Replacement::Stars => Cell::Int(0),
            Replacement::Hash(key) => Cell::Text(batch.text.push(hash(key, &number).as_bytes())),
        }
    }

    /// Returns the text with its values replaced, or the same span if it has none.
    fn rewrite(&mut self, batch: &mut Batch, span: Span, values: &EventValues<'_>) -> Span {
        if span.is_side() && span.start() >= self.new_from {
            return span;
        }
        let stored = batch.text.stored(span);
        let places = self.find_places(stored, span.is_escaped(), values);
        if places.is_empty() {
            return span;
        }

        let mut new = Vec::with_capacity(stored.len());
        let mut copied = 0;
        for place in places {
            // Of two that overlap, the first or the longer one stands for both.
            if place.stored.start >= copied {
                new.extend_from_slice(&stored[copied..place.stored.start]);
                self.write_replacement(&place, span.is_escaped(), &mut new);
            }
            copied = copied.max(place.stored.end);
        }
        new.extend_from_slice(&stored[copied..]);
        batch.text.push(&new).escaped(span.is_escaped())
    }

    /// The places to replace in a text, in order.
    fn find_places(&mut self, stored: &[u8], is_escaped: bool, values: &EventValues<'_>) -> Vec<SecretSpan> {
        let mut places = Vec::new();
        mask::search_with(
            &|text, report| values.find(text, report),
            stored,
            is_escaped,
            &mut self.layers,
            &mut places,
        );
        self.for_each_match(stored, is_escaped, &mut |span, _| places.push(span));
        if places.is_empty() {
            return places;
        }

        // In `x\nbob`, a pattern finds both `nbob` and, one layer further, the real `bob`.
        let real_ends: HashSet<usize> = places
            .iter()
            .filter(|place| !starts_in_escape(stored, place))
            .map(|place| place.stored.end)
            .collect();
        places.retain(|place| !starts_in_escape(stored, place) || !real_ends.contains(&place.stored.end));

        let layout = mask::layout_of(stored, is_escaped, &mut self.layers);
        let mut places =
            Vec::from_iter(places.into_iter().filter_map(|place| self.fit(place, stored, &layout, values)));
        places.sort_by_key(|place| (place.stored.start, Reverse(place.stored.end), place.plain.len()));
        places
    }

    /// Fits a place to the JSON around it. Afterwards, exactly the numbers have [`Mask::Zero`].
    fn fit(
        &self,
        place: SecretSpan,
        stored: &[u8],
        layout: &JsonLayout,
        values: &EventValues<'_>,
    ) -> Option<SecretSpan> {
        match layout.place_of(place.stored.start) {
            JsonPlace::In(JsonScalar { range, kind: ScalarKind::Number }) => {
                let number = &stored[range.clone()];
                self.is_chosen_number(number, values).then(|| SecretSpan {
                    stored: range.clone(),
                    plain: number.to_vec(),
                    mask: Mask::Zero,
                })
            }
            JsonPlace::In(JsonScalar { range, kind: ScalarKind::Key })
                if is_ordinary_key(&stored[range.clone()], values) =>
            {
                None
            }
            _ => SecretSpan { mask: Mask::Stars, ..place }.within(layout),
        }
    }

    fn is_chosen_number(&self, number: &[u8], values: &EventValues<'_>) -> bool {
        values.contains(number) || self.chosen.patterns.iter().any(|pattern| pattern.is_match(number))
    }

    fn write_replacement(&self, place: &SecretSpan, is_escaped: bool, out: &mut Vec<u8>) {
        let Replacement::Hash(key) = &self.chosen.replacement else {
            let start = out.len();
            out.resize(start + place.stored.len(), 0);
            return mask::overwrite(&mut out[start..], place.mask);
        };

        // A JSON number becomes a string.
        let quote = match place.mask {
            Mask::Stars => "",
            Mask::Zero if is_escaped => "\\\"",
            Mask::Zero => "\"",
        };
        out.extend(format!("{quote}{}{quote}", hash(key, &place.plain)).bytes());
    }
}

fn hash(key: &hmac::Key, value: &[u8]) -> String {
    let start = *hmac::sign(key, value).as_ref().first_chunk().expect("SHA-256 has 32 bytes");
    format!("{:016x}", u64::from_be_bytes(start))
}

/// Whether a key is a name, and not data such as an address or an id.
fn is_ordinary_key(key: &[u8], values: &EventValues<'_>) -> bool {
    let is_value = key.len() > COPY_MIN && values.contains(key);
    !is_value && key.iter().all(|byte| byte.is_ascii_alphabetic() || matches!(byte, b'_' | b'.'))
}

/// Whether a value starts with the letter of `\n` or the digits of `%20`.
fn starts_in_escape(stored: &[u8], place: &SecretSpan) -> bool {
    let (before, from) = stored.split_at(place.stored.start);
    let letter = from.iter().find(|byte| **byte != b'\\');
    before.ends_with(b"%") || from.starts_with(b"\\") && letter == place.plain.first()
}
