//! One value that a stage has removed or replaced, with what is known about its place.

use std::collections::HashSet;
use std::ops::Range;

use memchr::{memmem, memrchr_iter};

use crate::base::event::{Batch, Cell, RecordField, RowFlags, Span, Text, Value, json};
use crate::base::text::template::write_value;
use crate::pipeline::expr::elements;

/// The envelope's field with the words of a guessed prefix.
const PREFIX_KEY: &[u8] = b"prefix";

/// A longer key is not looked for.
const MAX_NAME_LEN: usize = 256;

/// A larger object is not made of a pattern's groups, so its members have names in the text.
const MAX_UNNAMED_PARTS: usize = 256;

/// The bytes on each side of a value that identify its place.
pub(super) const CONTEXT_LEN: usize = 8;

/// What identifies a value's place in a text other than the one that it was parsed from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Evidence {
    /// Its name before it. A shipper may have sent it beside the line, which then has no place for it.
    Name,
    /// The record has it: after its name, or else where the bytes around it agree best.
    Position,
    /// Only the bytes around it.
    Context,
    /// Like `Position`, but only in `raw`.
    Message,
}

/// How a field's own text names it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Naming {
    /// `"name":`
    Member,
    /// `name=`, after this byte.
    Pair {
        after: u8,
    },
    Unknown,
}

impl Naming {
    fn of(text: &Text, name: Span) -> Naming {
        match text.view().onwards(name).get(name.len()) {
            Some(b'"' | b'\'' | b'\\') => Naming::Member,
            _ => Naming::Pair { after: text.stored(text.before(name, 1)).first().copied().unwrap_or(b' ') },
        }
    }
}

/// What the search has found of a change.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Findings {
    pub is_in_raw: bool,
    pub is_in_message: bool,
    /// `raw` has its name with another value.
    pub has_name_in_raw: bool,
    /// That other value is taken for it.
    pub is_guessed: bool,
}

/// The bytes around a value.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Context {
    /// Backwards from the value.
    pub before: [u8; CONTEXT_LEN],
    pub after: [u8; CONTEXT_LEN],
}

impl Context {
    pub fn around(text: &[u8], value: &Range<usize>) -> Context {
        let mut context = Context::default();
        context.before.iter_mut().zip(text[..value.start].iter().rev()).for_each(|(to, from)| *to = *from);
        context.after.iter_mut().zip(&text[value.end..]).for_each(|(to, from)| *to = *from);
        context
    }

    /// The number of bytes before and after a range that agree with this context.
    pub fn agreement(&self, text: &[u8], value: &Range<usize>) -> (usize, usize) {
        let before = self.before.iter().zip(text[..value.start].iter().rev()).take_while(|(a, b)| a == b);
        let after = self.after.iter().zip(&text[value.end..]).take_while(|(a, b)| a == b);
        (before.count(), after.count())
    }
}

/// A value that is gone, or that has a successor.
#[derive(Clone, Copy, Debug)]
pub(super) struct FieldChange {
    /// The key in the text, without escapes; empty if there is none.
    pub name: Span,
    /// The old value, without escapes.
    pub old: Cell,
    /// The text that the old value was read from.
    pub source: Option<Span>,
    /// [`Cell::Missing`] for a removal.
    pub new: Cell,
    pub evidence: Evidence,
    pub naming: Naming,
    /// Whether the record's own text must have it, and not only an envelope.
    pub is_of_line: bool,
    /// It has the words of a guessed prefix, which `raw` may separate otherwise.
    pub is_prefix: bool,
    /// The bytes around its place in `raw`, if they are known and are not those around `source`.
    pub context: Option<Context>,
    /// For a number without a name: how many equal ones precede it in the record, and how many the record has.
    pub equal_numbers: (usize, usize),
    pub findings: Findings,
}

impl FieldChange {
    /// `evidence` applies unless the value's own text has a name before it.
    pub fn new(batch: &mut Batch, key: Span, value: Cell, new: Cell, evidence: Evidence) -> FieldChange {
        let source = match value {
            Cell::Text(span) | Cell::Json(span) => Some(span),
            _ => None,
        };
        let written = source.and_then(|span| written_name(&batch.text, span));
        let is_named = written.is_some() || source.is_none() && has_separator(&batch.text, key);
        FieldChange {
            name: batch.text.make_plain(written.unwrap_or(key)),
            old: if let Cell::Text(span) = value { Cell::Text(batch.text.make_plain(span)) } else { value },
            source,
            new,
            evidence: if is_named && evidence != Evidence::Message { Evidence::Name } else { evidence },
            naming: if is_named { Naming::of(&batch.text, written.unwrap_or(key)) } else { Naming::Unknown },
            is_of_line: evidence != Evidence::Context,
            is_prefix: false,
            context: None,
            equal_numbers: (0, 1),
            findings: Findings::default(),
        }
    }

    /// The change of one of a record's own fields.
    pub fn of_pair(batch: &mut Batch, row: usize, pair: RecordField, new: Cell) -> FieldChange {
        let converted = batch.converted_text(pair.key).map(Cell::Text);
        let value = converted.or_else(|| written_object(&batch.text, pair)).unwrap_or(pair.value);
        let mut change = FieldChange::new(batch, pair.key, value, new, Evidence::Position);
        if !has_envelope(batch, row) {
            return change;
        }

        let record = &batch.rows[row];
        let envelope = batch.origin(record).envelope.as_bytes();
        let is_member = json::get_path(envelope, batch.text.stored(change.name)) != Value::Missing;
        change.is_of_line = !is_member && batch.origin(record).is_unwrapped();
        // An object of the envelope no longer shows its name once a stage has edited it.
        if is_member && change.evidence == Evidence::Position {
            change.evidence = Evidence::Name;
        }
        // The values of a guessed prefix are in `raw`, and most have no name there.
        if is_member && json::get_path(envelope, PREFIX_KEY) != Value::Missing {
            change.evidence = Evidence::Position;
            change.is_prefix = batch.text.stored(change.name) == PREFIX_KEY;
        }
        change
    }

    /// Whether the old value is an object or a list.
    pub fn is_of_object(&self, batch: &Batch) -> bool {
        matches!(batch.cell_value(self.old), Value::Json([b'{' | b'[', ..]))
    }

    /// Whether `raw` has the value in a spelling that the search does not know.
    pub fn is_hidden_in_raw(&self) -> bool {
        let Findings { is_in_raw, is_in_message, has_name_in_raw, .. } = self.findings;
        let is_expected = match self.evidence {
            Evidence::Message => self.source.is_some_and(|message| !message.is_empty()),
            Evidence::Name => self.is_of_line && (is_in_message || has_name_in_raw),
            Evidence::Position => is_in_message || self.is_prefix,
            Evidence::Context => false,
        };
        is_expected && !is_in_raw
    }

    /// Whether the text has this value only in parts: the members of an object that a stage has built or the parser has
    /// repaired, or lines that a logger has indented.
    pub fn is_in_parts(&self, batch: &Batch) -> bool {
        let is_missed = match self.evidence {
            Evidence::Position => !self.findings.is_in_raw,
            Evidence::Name => self.is_hidden_in_raw(),
            Evidence::Context | Evidence::Message => false,
        };
        let has_lines = matches!(batch.cell_value(self.old), Value::Text(text) if text.contains(&b'\n'));
        is_missed && !self.findings.is_in_message && (has_lines || self.is_of_object(batch))
    }

    /// The changes of those parts.
    pub fn split(&self, batch: &mut Batch, row: usize) -> Vec<FieldChange> {
        if !self.is_in_parts(batch) {
            return Vec::new();
        }

        let old = leaves(batch, self.old);
        let new = leaves(batch, self.new);
        let text_of = |leaf: &RecordField| {
            let (Cell::Text(value) | Cell::Json(value)) = leaf.value else { return None };
            Some((batch.text.stored(leaf.key), batch.text.stored(value)))
        };
        let old_texts = HashSet::<_>::from_iter(old.iter().map(text_of));
        let new_texts = HashSet::<_>::from_iter(new.iter().map(text_of));
        let mut seen = new_texts;
        let gone = Vec::from_iter(old.iter().filter(|leaf| seen.insert(text_of(leaf))));
        let added = new.iter().find(|leaf| !old_texts.contains(&text_of(leaf)));

        let is_built = self.evidence == Evidence::Position && gone.len() <= MAX_UNNAMED_PARTS;
        let mut changes = Vec::with_capacity(gone.len());
        for leaf in gone {
            let has_key = |new: &&RecordField| {
                !new.key.is_empty() && batch.text.stored(new.key) == batch.text.stored(leaf.key)
            };
            let successor = added.filter(has_key);
            let new = successor.map_or(Cell::Missing, |new| new.value);
            let mut change = FieldChange::new(batch, leaf.key, leaf.value, new, Evidence::Position);
            change.is_of_line = self.is_of_line;
            if is_built && is_in_parsed_field(batch, row, change.old) {
                (change.evidence, change.naming) = (Evidence::Position, Naming::Unknown);
            } else if self.is_of_object(batch) {
                change.evidence = Evidence::Name;
            }
            changes.push(change);
        }
        changes
    }
}

/// The object or list after a field's key, which is what the text has after a `rename` inside it.
fn written_object(text: &Text, pair: RecordField) -> Option<Cell> {
    let Cell::Json(value) = pair.value else { return None };
    let rest = text.view().onwards(pair.key)[pair.key.len()..].strip_prefix(b"\":")?.trim_ascii_start();
    if !matches!(rest, [b'{' | b'[', ..]) || rest.as_ptr() == text.stored(value).as_ptr() {
        return None;
    }
    let (end, _) = json::value(rest, 0, json::MAX_DEPTH)?;
    text.span_of(&rest[..end]).map(Cell::Json)
}

/// Whether a field that `parse` has read still has a value.
fn is_in_parsed_field(batch: &Batch, row: usize, value: Cell) -> bool {
    let (Cell::Text(value) | Cell::Json(value)) = value else { return false };
    batch.parsed_fields.iter().any(|field| {
        let mut text = Vec::new();
        write_value(batch.value(row, *field), &mut text);
        memmem::find(&text, batch.text.stored(value)).is_some()
    })
}

/// Whether a source has given an event fields beside its line.
pub(super) fn has_envelope(batch: &Batch, row: usize) -> bool {
    let record = &batch.rows[row];
    record.flags.has(RowFlags::OTLP) || !batch.origin(record).envelope.is_empty()
}

/// The scalars of a JSON value, each with the key before it, or the lines of a text.
fn leaves(batch: &Batch, value: Cell) -> Vec<RecordField> {
    fn add(text: &Text, key: Span, json: &[u8], all: &mut Vec<RecordField>) {
        let Some(span) = text.span_of(json) else { return };
        match json {
            [b'[', ..] => {
                elements(Value::Json(json)).into_iter().flatten().for_each(|one| add(text, key, one, all))
            }
            [b'{', ..] => {
                json::members(json, |member| {
                    let key = span.slice(member.key.0, member.key.1).escaped(true);
                    add(text, key, &json[member.value.0..member.value.1], all);
                });
            }
            [b'"', .., _] => {
                all.push(RecordField { key, value: Cell::Text(span.slice(1, span.len() - 1).escaped(true)) })
            }
            b"null" => {}
            _ => all.push(RecordField { key, value: Cell::Json(span) }),
        }
    }

    let mut all = Vec::new();
    match value {
        Cell::Json(span) => add(&batch.text, Span::EMPTY, batch.text.stored(span), &mut all),
        Cell::Text(span) => {
            let lines = batch.text.stored(span).split(|byte| *byte == b'\n');
            let spans = lines.filter_map(|line| batch.text.span_of(line.trim_ascii()));
            all.extend(spans.map(|line| RecordField { key: Span::EMPTY, value: Cell::Text(line) }));
        }
        _ => {}
    }
    all
}

/// The name that ends before a separator, as in `name=` or `"name":`, with its quotes.
#[inline]
pub(super) fn name_before(text: &[u8], separator: usize) -> Option<Range<usize>> {
    let from = separator.saturating_sub(MAX_NAME_LEN);
    let before = text[from..separator].trim_ascii_end();
    if let [name @ .., quote @ (b'"' | b'\'')] = before {
        // Both quotes are escaped, or neither.
        let is_opening = |at: &usize| name[..*at].ends_with(b"\\") == name.ends_with(b"\\");
        return Some(from + memrchr_iter(*quote, name).find(is_opening)?..from + before.len());
    }

    // Prose has words before colons.
    let is_in_name = |byte: &&u8| byte.is_ascii_alphanumeric() || b"_.-@/".contains(byte) || !byte.is_ascii();
    let len = before.iter().rev().take_while(is_in_name).count();
    (text[separator] == b'=' && len > 0).then(|| from + before.len() - len..from + before.len())
}

/// The key before a value in the text that it was parsed from.
pub(super) fn written_name(text: &Text, value: Span) -> Option<Span> {
    let before = text.before(value, MAX_NAME_LEN);
    let bytes = text.stored(before);
    let unquoted = bytes.strip_suffix(b"\"").map_or(bytes, |rest| rest.strip_suffix(b"\\").unwrap_or(rest));
    // The first word of a line is not the value of the shipper's key before it.
    let after = &text.view().onwards(value)[value.len()..];
    if unquoted.len() < bytes.len() && !matches!(after, [b'"', ..] | [b'\\', b'"', ..]) {
        return None;
    }

    let separator = unquoted.iter().rposition(|byte| *byte != b' ')?;
    if !matches!(bytes[separator], b'=' | b':') {
        return None;
    }

    let name = name_before(bytes, separator)?;
    Some(match &bytes[name.clone()] {
        [b'"' | b'\'', .., b'\\', _] => before.slice(name.start + 1, name.end - 2),
        [b'"' | b'\'', ..] => before.slice(name.start + 1, name.end - 1).escaped(true),
        _ => before.slice(name.start, name.end),
    })
}

/// Whether a key is part of a text that assigns a value to it.
fn has_separator(text: &Text, key: Span) -> bool {
    let rest = &text.view().onwards(key)[key.len()..];
    !key.is_empty() && [&b"="[..], b"\":", b"\\\":"].iter().any(|separator| rest.starts_with(separator))
}
