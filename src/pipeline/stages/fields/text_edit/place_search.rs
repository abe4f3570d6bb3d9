//! Finds the places of changed values in one text, through all its layers of escapes and colours.
//!
//! A place is, in this order:
//!
//! 1. the value after its name, as in `user=ann` or `"user":"ann"`;
//! 2. the bytes that it was parsed from;
//! 3. for a value without a name, such as an access log's address, the occurrence whose surroundings agree best. If none
//!    stands out, all are places: to remove too much is the smaller mistake.
//!
//! What only looks like a place inside another field is none, as `order.id` beside `id`, or `?page=1` in a URL.

use std::ops::Range;

use memchr::{memchr2_iter, memmem};

use super::field_change::{CONTEXT_LEN, Context, Evidence, FieldChange, Findings, Naming, name_before};
use super::splice::{Place, PlaceForm, SplicedText};
use crate::base::event::key_path::PathMatch;
use crate::base::event::{Batch, Cell, Field, Span, Value, json};
use crate::base::lexer::ansi::ESC;
use crate::base::masking::mask::{UnescapedLayers, is_whole_word, with_doubled_quotes};
use crate::base::sorting::SharedSort;
use crate::pipeline::stages::fields::field_path::FieldPath;

/// With this many agreeing bytes around it, an occurrence is no chance.
const MIN_AGREEMENT: usize = 4;

/// The most objects with a namesake of a changed field that are looked for in a copy of the record. Further ones lose
/// that member in the text.
const MAX_SEARCHED_OBJECTS: usize = 64;

/// The most changes of one name that are tried at each of its occurrences.
const MAX_NAMESAKES: usize = 64;

/// Limits on the values that are taken for a field's because of their name alone.
const MAX_GUESSES: usize = 256;
const MAX_GUESSED_LEN: usize = 4096;

/// Which of an event's texts is searched.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum TextRole {
    Raw,
    Message,
    Field,
}

/// Maps a range of a layer to the stored text.
type ToStored<'a> = &'a dyn Fn(&Range<usize>) -> Range<usize>;

/// An occurrence of a value without a name.
struct Occurrence {
    stored: Range<usize>,
    agreement: usize,
    is_word: bool,
    context: Context,
}

/// The search for the changes of one event.
#[derive(Default)]
pub(super) struct PlaceSearch {
    /// The line that the fields were parsed from, before any edit.
    pub line: Span,
    row: usize,
    /// The hash of each change's name, and its index; sorted.
    names: Vec<(u32, usize)>,
    /// The indexes of the changes that may have a place without their name.
    unnamed: Vec<usize>,
    layers: UnescapedLayers,
    places: Vec<Place>,
    /// The other values that follow a change's name.
    guesses: Vec<Place>,
}

fn hash(name: &[u8]) -> u32 {
    name.iter()
        .fold(0_u32, |hash, byte| hash.wrapping_mul(31).wrapping_add(u32::from(byte.to_ascii_lowercase())))
}

impl PlaceSearch {
    /// Starts the search in the texts of a row.
    pub fn prepare(&mut self, batch: &Batch, row: usize, changes: &mut [FieldChange]) {
        self.row = row;
        for change in changes.iter_mut() {
            (change.findings, change.context) = (Findings::default(), None);
        }

        self.names.clear();
        let named = changes.iter().enumerate().filter(|(_, change)| !change.name.is_empty());
        self.names.extend(named.map(|(at, change)| (hash(batch.text.stored(change.name)), at)));
        self.names.sort_unstable();

        self.unnamed.clear();
        self.unnamed.extend((0..changes.len()).filter(|at| changes[*at].evidence != Evidence::Name));
    }

    /// Writes a copy of a text with the changes, if it has any of their places.
    pub fn splice(
        &mut self,
        batch: &mut Batch,
        text: Span,
        role: TextRole,
        changes: &mut [FieldChange],
    ) -> Option<SplicedText> {
        self.places.clear();
        self.guesses.clear();
        self.find_named(batch, text, role, changes);
        self.spare_other_objects(batch, text, changes);
        self.spare_other_texts(batch, text, 0, changes);
        self.note_findings(0, role, changes);
        self.adopt_guesses(role, changes);

        let named = self.places.len();
        // A record may have many fields, and many changes. Few of those lack a name.
        let count = if role == TextRole::Field { self.unnamed.len() } else { changes.len() };
        for number in 0..count {
            let at = if role == TextRole::Field { self.unnamed[number] } else { number };
            let change = &changes[at];
            let is_found = match role {
                TextRole::Raw => change.findings.is_in_raw,
                TextRole::Message => change.findings.is_in_message,
                TextRole::Field => false,
            };
            if let Some(source) = change.source.filter(|source| !source.is_empty() && text.contains(*source))
            {
                let start = source.start() - text.start();
                if change.evidence != Evidence::Message || role == TextRole::Raw {
                    self.places.push(Place::bare(start..start + source.len(), at));
                }
            } else if !is_found && change.evidence != Evidence::Name {
                self.find_unnamed(batch, text, role, at, &mut changes[at]);
            }
        }
        self.spare_other_texts(batch, text, named, changes);
        self.note_findings(named, role, changes);

        if self.places.is_empty() {
            return None;
        }
        Some(SplicedText::new(batch, text, &mut self.places, changes))
    }

    fn note_findings(&self, first: usize, role: TextRole, changes: &mut [FieldChange]) {
        for place in &self.places[first..] {
            let findings = &mut changes[place.change].findings;
            findings.is_in_raw |= role == TextRole::Raw;
            findings.is_in_message |= role == TextRole::Message;
        }
    }

    fn find_named(&mut self, batch: &Batch, text: Span, role: TextRole, changes: &mut [FieldChange]) {
        let PlaceSearch { names, layers, places, guesses, .. } = self;
        let stored = batch.text.stored(text);
        if names.is_empty() || memchr2_iter(b'=', b':', stored).next().is_none() {
            return;
        }

        let is_unwrapped = batch.origin(&batch.rows[self.row]).is_unwrapped();
        layers.for_each_layer(stored, text.is_escaped(), |layer, to_stored| {
            visit_named(batch, layer, names, changes, |change, at, name, separator| {
                let is_searched = change.evidence != Evidence::Message || role == TextRole::Raw;
                if !is_searched || !is_named_alike(is_unwrapped, change.naming, layer, &name) {
                    return false;
                }

                let is_exact = unquoted(&layer[name.clone()]) == batch.text.stored(change.name);
                change.findings.has_name_in_raw |= is_exact && role == TextRole::Raw;
                let old = batch.cell_value(change.old);
                if is_exact && let Some(value) = value_after(layer, separator, old) {
                    places.push(named_place(layer, name, value, at, to_stored));
                    return true;
                }

                let is_single =
                    !change.is_of_object(batch) && !matches!(old, Value::Text(text) if text.contains(&b'\n'));
                let is_pair = matches!(change.naming, Naming::Pair { .. });
                if is_pair && is_single && role != TextRole::Field && guesses.len() < MAX_GUESSES {
                    guesses.extend(
                        word_after(layer, separator)
                            .map(|word| named_place(layer, name, word, at, to_stored)),
                    );
                }
                false
            });
        });
    }

    /// A stage may have changed the message's letters or cut it, and with them a value. Its name then shows the place.
    fn adopt_guesses(&mut self, role: TextRole, changes: &mut [FieldChange]) {
        let first = self.places.len();
        for guess in self.guesses.drain(..) {
            let change = &mut changes[guess.change];
            let is_missing = match role {
                TextRole::Raw => !change.findings.is_in_raw,
                _ => change.findings.is_guessed && !change.findings.is_in_message,
            };
            if is_missing && change.is_of_line && change.evidence == Evidence::Name {
                change.findings.is_guessed = true;
                self.places.push(guess);
            }
        }
        self.note_findings(first, role, changes);
    }

    /// Forgets the pairs and words from `first` on that are inside a field which is no copy of the line.
    fn spare_other_texts(&mut self, batch: &Batch, text: Span, first: usize, changes: &[FieldChange]) {
        let is_doubtful = |place: &Place| place.form != PlaceForm::Member && !is_own(text, place, changes);
        if !self.places[first..].iter().any(is_doubtful) {
            return;
        }

        let mut scratch = Vec::new();
        let line =
            batch.text.plain(self.line, &mut scratch).split(|byte| *byte == b'\n').next().unwrap_or_default();

        let mut spared = Vec::new();
        for pair in batch.record_fields(&batch.rows[self.row]) {
            let (Cell::Text(value) | Cell::Json(value)) = pair.value else { continue };
            if !text.contains(value) {
                continue;
            }

            let key = batch.text.stored(pair.key);
            let is_parsed =
                |field: &Field| FieldPath::literal(*field).in_record().match_key(key) != PathMatch::Unrelated;
            let mut is_holder = batch.parsed_fields.iter().any(is_parsed);
            if !is_holder && value.len() >= line.len() {
                self.layers.for_each_layer(batch.text.stored(value), value.is_escaped(), |layer, _| {
                    is_holder |= memmem::find(layer, line.trim_ascii()).is_some();
                });
            }
            if !is_holder {
                let start = value.start() - text.start();
                spared.push(start..start + value.len());
            }
        }

        spared.shared_sort_by_key(|range| range.start);
        let mut at = 0;
        self.places.retain(|place| {
            at += 1;
            at <= first || !is_doubtful(place) || !is_within(&spared, &place.whole)
        });
    }

    /// Forgets the places that are members of the objects in the event's other fields.
    fn spare_other_objects(&mut self, batch: &Batch, text: Span, changes: &mut [FieldChange]) {
        if self.places.iter().all(|place| place.form != PlaceForm::Member || is_own(text, place, changes)) {
            return;
        }

        let mut spared: Vec<Range<usize>> = Vec::new();
        let mut searches = 0;
        for pair in batch.record_fields(&batch.rows[self.row]) {
            let Cell::Json(object) = pair.value else { continue };
            let json = batch.text.stored(object);
            let mut has_namesake = false;
            visit_named(batch, json, &self.names, changes, |change, _, name, separator| {
                has_namesake |= json[name.start] == b'"'
                    && value_after(json, separator, batch.cell_value(change.old)).is_some();
                has_namesake
            });
            if !has_namesake {
                continue;
            }

            if text.contains(object) {
                let start = object.start() - text.start();
                spared.push(start..start + object.len());
            } else if searches < MAX_SEARCHED_OBJECTS {
                searches += 1;
                self.layers.for_each_layer(batch.text.stored(text), text.is_escaped(), |layer, to_stored| {
                    spared.extend(memmem::find_iter(layer, json).map(|at| to_stored(&(at..at + json.len()))));
                });
            }
        }

        spared.shared_sort_by_key(|range| range.start);
        self.places.retain(|place| !is_within(&spared, &place.whole));
    }

    fn find_unnamed(
        &mut self,
        batch: &Batch,
        text: Span,
        role: TextRole,
        at: usize,
        change: &mut FieldChange,
    ) {
        if change.evidence == Evidence::Message && role != TextRole::Raw {
            return;
        }
        match change.old {
            Cell::Text(value) | Cell::Json(value) if !value.is_empty() => {
                self.find_text(batch, text, role, at, change, batch.text.stored(value))
            }
            Cell::Int(_) | Cell::Float(_) if role != TextRole::Field => {
                self.find_number(batch, text, role, at, change)
            }
            _ => {}
        }
    }

    fn find_text(
        &mut self,
        batch: &Batch,
        text: Span,
        role: TextRole,
        at: usize,
        change: &mut FieldChange,
        value: &[u8],
    ) {
        let Some(source) = change.source else { return };
        let context = change.context.unwrap_or_else(|| {
            let before = batch.text.before(source, CONTEXT_LEN);
            Context::around(batch.text.view().onwards(before), &(before.len()..before.len() + source.len()))
        });

        let is_object = change.is_of_object(batch) && value.len() > "{}".len();
        let in_csv = with_doubled_quotes(value);
        let mut found = Vec::new();
        self.layers.for_each_layer(batch.text.stored(text), text.is_escaped(), |layer, to_stored| {
            for spelling in std::iter::once(value).chain(in_csv.as_deref()) {
                for start in memmem::find_iter(layer, spelling) {
                    let range = start..start + spelling.len();
                    let (before, after) = context.agreement(layer, &range);
                    // Another text has the place only if it is a copy of that part of the record.
                    let is_copy = before == CONTEXT_LEN.min(start)
                        && after == CONTEXT_LEN.min(layer.len() - range.end)
                        && (before + after > 0
                            || is_object
                            || role == TextRole::Message && value.len() >= CONTEXT_LEN);
                    // A message of several lines lacks the fields of its first.
                    let is_joined = role == TextRole::Message && before.max(after) == CONTEXT_LEN;
                    if role == TextRole::Raw || is_copy || is_joined {
                        found.push(Occurrence {
                            stored: to_stored(&range),
                            agreement: before + after,
                            is_word: is_whole_word(layer, &range),
                            context: Context::around(layer, &range),
                        });
                    }
                }
            }
        });

        if role == TextRole::Raw {
            let is_sure = change.evidence != Evidence::Context;
            found.retain(|one| one.agreement >= MIN_AGREEMENT || one.is_word && is_sure);
            let Some(best) = found.iter().max_by_key(|one| one.agreement) else { return };
            change.context = Some(best.context);
            // One byte may agree by chance with what precedes or follows a copied value.
            let least = if best.agreement < 2 { 0 } else { best.agreement };
            found.retain(|one| one.agreement >= least);
        }
        self.places.extend(found.into_iter().map(|one| Place::bare(one.stored, at)));
    }

    /// A number does not know its text. Equal numbers of one record are told apart by their order.
    fn find_number(&mut self, batch: &Batch, text: Span, role: TextRole, at: usize, change: &FieldChange) {
        let record = &batch.rows[self.row];
        let is_of_other_field = |range: &Range<usize>| {
            let word = text.slice(range.start, range.end);
            let mut values = batch.record_fields(record).iter().map(|pair| pair.value);
            values.any(|value| matches!(value, Cell::Text(other) | Cell::Json(other) if other.contains(word)))
        };

        // A part of a time or of another field counts only if the record has no better place.
        let mut likely = Vec::new();
        let mut unlikely = Vec::new();
        self.layers.for_each_layer(batch.text.stored(text), text.is_escaped(), |layer, to_stored| {
            let mut start = 0;
            while start < layer.len() {
                let is_inside =
                    matches!(layer[..start], [.., b'0'..=b'9', b'.'] | [.., b'\\'] | [.., ESC, b'[']);
                if !is_inside && let Some(len) = number_len(&layer[start..], batch.cell_value(change.old)) {
                    let range = start..start + len;
                    let stored = to_stored(&range);
                    if is_whole_word(layer, &range) && !is_of_other_field(&stored) {
                        likely.push(stored);
                    } else {
                        unlikely.push(stored);
                    }
                }
                start += layer[start..].iter().take_while(|byte| byte.is_ascii_alphanumeric()).count().max(1);
            }
        });

        let mut found = if likely.is_empty() && role == TextRole::Raw { unlikely } else { likely };
        found.shared_sort_by_key(|range| range.start);
        found.dedup();
        let (earlier, all) = change.equal_numbers;
        if found.len() == all {
            found = vec![found.swap_remove(earlier)];
        }
        self.places.extend(found.into_iter().map(|range| Place::bare(range, at)));
    }
}

/// Whether a place has the very bytes that its value or its name was parsed from.
fn is_own(text: Span, place: &Place, changes: &[FieldChange]) -> bool {
    let change = &changes[place.change];
    text.slice(place.whole.start, place.whole.end).contains(change.source.unwrap_or(change.name))
}

/// Whether a range is inside one of these, which are sorted.
fn is_within(ranges: &[Range<usize>], range: &Range<usize>) -> bool {
    let next = ranges.partition_point(|other| other.start <= range.start);
    next > 0 && range.end <= ranges[next - 1].end
}

/// Whether a text writes a name as the field's own text does.
fn is_named_alike(is_unwrapped: bool, naming: Naming, text: &[u8], name: &Range<usize>) -> bool {
    let is_member = matches!(text[name.start], b'"' | b'\'');
    let before = text[..name.start].last().copied();
    let is_in_query = matches!(before, Some(b'?' | b'&'));
    match naming {
        // A shipper's member stands for an equal pair of its line too.
        Naming::Member => is_member || is_unwrapped && !is_in_query,
        Naming::Pair { after } => !is_member && (!is_in_query || before == Some(after)),
        Naming::Unknown => !is_in_query,
    }
}

fn unquoted(name: &[u8]) -> &[u8] {
    match name {
        [b'"' | b'\'', name @ .., _] => name,
        name => name,
    }
}

/// Visits the names in a text that changes have in any letter case, with the change's index, the name's range and the
/// separator's offset. `visit` returns whether the change has its place there.
#[inline]
fn visit_named(
    batch: &Batch,
    text: &[u8],
    names: &[(u32, usize)],
    changes: &mut [FieldChange],
    mut visit: impl FnMut(&mut FieldChange, usize, Range<usize>, usize) -> bool,
) {
    // The changes of a repeated key are in the order of their places.
    let mut last_found = 0;
    for separator in memchr2_iter(b'=', b':', text) {
        let Some(quoted) = name_before(text, separator) else { continue };
        let name = unquoted(&text[quoted.clone()]);

        let wanted = hash(name);
        let first = names.partition_point(|(hash, _)| *hash < wanted);
        let end = first + names[first..].partition_point(|(hash, _)| *hash == wanted);
        let next = (first + names[first..end].partition_point(|(_, at)| *at <= last_found)).min(end);
        for (_, at) in names[next..end].iter().chain(&names[first..next]).take(MAX_NAMESAKES) {
            let change = &mut changes[*at];
            if batch.text.stored(change.name).eq_ignore_ascii_case(name)
                && visit(change, *at, quoted.clone(), separator)
            {
                last_found = *at;
                break;
            }
        }
    }
}

/// The range of the word or the quoted text after a separator.
fn word_after(text: &[u8], separator: usize) -> Option<Range<usize>> {
    let start = separator + 1;
    let word = text[start..]
        .iter()
        .take(MAX_GUESSED_LEN)
        .take_while(|byte| !byte.is_ascii_whitespace() && **byte != b'"');
    let end = if text.get(start) == Some(&b'"') {
        json::string(text, start).unwrap_or(text.len())
    } else {
        start + word.count()
    };
    (end > start).then_some(start..end)
}

/// The range of a value after a separator, with its quotes.
fn value_after(text: &[u8], separator: usize, value: Value<'_>) -> Option<Range<usize>> {
    let after = separator + 1;
    let start = after + text[after..].iter().take_while(|byte| byte.is_ascii_whitespace()).count();
    if let Some(quote @ (b'"' | b'\'')) = text.get(start)
        && let Some(len) = value_len(&text[start + 1..], value)
        && text.get(start + 1 + len) == Some(quote)
    {
        return Some(start..start + len + 2);
    }

    if value == Value::Text(b"") {
        return (start > after || start == text.len()).then_some(after..after);
    }
    let end = start + value_len(&text[start..], value)?;
    let continues = text[end - 1].is_ascii_alphanumeric()
        && matches!(text[end..], [next, ..] | [b'.' | b'-' | b'_' | b'@', next, ..] if next.is_ascii_alphanumeric());
    (!continues).then_some(start..end)
}

/// The length of a value at the start of a text.
fn value_len(text: &[u8], value: Value<'_>) -> Option<usize> {
    let spelling: &[u8] = match value {
        Value::Text(spelling) | Value::Json(spelling) => spelling,
        Value::Bool(true) => b"true",
        Value::Bool(false) => b"false",
        Value::Missing => b"null",
        _ => return number_len(text, value),
    };
    text.starts_with(spelling).then_some(spelling.len())
}

/// The length of a number at the start of a text, however it is spelt.
fn number_len(text: &[u8], value: Value<'_>) -> Option<usize> {
    let digits = |from: usize| from + text[from..].iter().take_while(|byte| byte.is_ascii_digit()).count();
    let mut len = digits(usize::from(text.starts_with(b"-")));
    if matches!(text[len..], [b'.', b'0'..=b'9', ..]) {
        len = digits(len + 1);
    }
    match text[len..] {
        [b'e' | b'E', b'0'..=b'9', ..] => len = digits(len + 1),
        [b'e' | b'E', b'+' | b'-', b'0'..=b'9', ..] => len = digits(len + 2),
        _ => {}
    }

    let number = str::from_utf8(&text[..len]).ok().filter(|number| !number.is_empty())?;
    let is_equal = match value {
        Value::Int(wanted) => number.parse() == Ok(wanted),
        Value::Float(wanted) => number.parse() == Ok(wanted),
        _ => false,
    };
    is_equal.then_some(len)
}

fn named_place(
    layer: &[u8],
    name: Range<usize>,
    value: Range<usize>,
    change: usize,
    to_stored: ToStored<'_>,
) -> Place {
    let form = match (layer[name.start], layer[value.clone()].first()) {
        (b'"' | b'\'', _) => PlaceForm::Member,
        (_, Some(b'"' | b'\'')) => PlaceForm::QuotedPair,
        _ => PlaceForm::Pair,
    };
    let whole = to_stored(&(name.start..value.end));
    let value_start = if value.is_empty() { whole.end } else { to_stored(&value).start };
    Place { whole, value_start, form, change }
}
