//! Searches the text that `mcpp logs` prints for a record: its call, its message, and its fields as `key=value`.
//!
//! * The printed text is made of parts that the log spells apart, so [`requirement`] names no text across two of them.
//! * A pattern that selects records first asks [`has_terms`]. Only a record with its words is printed for the search,
//!   and a read that skips text gives the answer of a full one.

use regex::bytes::Regex;

use crate::base::event::{Batch, Cell, Event, Field, Level, Value, escape};
use crate::base::lexer::literals;
use crate::base::requirement::{Letter, Requirement, Spelling};
use crate::base::text::human::Human;
use crate::pipeline::skipping::{SearchTerm, SearchTerms};

/// Whether more than the message may be printed for a row.
pub(super) fn exceeds_message(batch: &Batch, row: usize) -> bool {
    batch.rows[row].fields_len > 0 || batch.assigned_value(row, Field::TOOL_NAME) != Value::Missing
}

/// Whether the printed text has a match. If the pattern asks for a level, a key such as `ERROR_COUNT` is none.
pub(super) fn is_match(regex: &Regex, asks_for_level: bool, batch: &Batch, row: usize) -> bool {
    let human = Human { is_unstyled: true, ..Human::default() };
    let text = human.to_text(&Event { batch, index: row }).into_bytes();
    if !asks_for_level {
        return regex.is_match(&text);
    }

    for found in regex.find_iter(&text) {
        if Level::parse(found.as_bytes()).is_none() || !ends_key(&text[found.end()..]) {
            return true;
        }
    }
    false
}

/// Whether a text starts with the rest of a key: a field's, or one within a JSON value.
fn ends_key(text: &[u8]) -> bool {
    let length =
        text.iter().take_while(|byte| byte.is_ascii_alphanumeric() || b"_-.".contains(*byte)).count();
    text[length..].starts_with(b"=") || text[length..].starts_with(b"\":")
}

/// Whether the log has the terms in a row's own text or in its fields.
pub(super) fn has_terms(terms: &SearchTerms, batch: &Batch, row: usize, scratch: &mut Vec<u8>) -> bool {
    let row = &batch.rows[row];
    let mut unescaped = Vec::new();
    let raw = batch.text.plain(row.raw, &mut unescaped);

    // A JSON record has escapes of its own, and an envelope has fields outside the record's text.
    scratch.clear();
    if memchr::memchr(b'\\', raw).is_some() {
        escape::unescape_into(raw, scratch);
    }
    for field in batch.record_fields(row) {
        if let Cell::Text(value) | Cell::Json(value) = field.value
            && !row.raw.contains(value)
        {
            for span in [field.key, value] {
                scratch.push(b'\n');
                scratch.extend_from_slice(batch.text.plain(span, &mut Vec::new()));
            }
        }
    }

    let decoded = scratch.as_slice();
    terms.allow(|term| has_term(raw, term) || has_term(decoded, term))
}

fn has_term(text: &[u8], term: &SearchTerm) -> bool {
    let SearchTerm::Word(word) = term else { return true };
    let wanted = word.text.as_bytes();
    if word.ignores_case {
        text.windows(wanted.len()).any(|part| part.eq_ignore_ascii_case(wanted))
    } else {
        literals::find(text, wanted).is_some()
    }
}

/// Converts a requirement of the printed text to one of the record.
pub(super) fn requirement(printed: Requirement) -> Requirement {
    match printed {
        Requirement::All(parts) => Requirement::All(parts.into_iter().map(requirement).collect()),
        Requirement::Any(parts) => Requirement::Any(parts.into_iter().map(requirement).collect()),
        Requirement::Pattern { source, parts } => {
            Requirement::Pattern { source, parts: Box::new(requirement(*parts)) }
        }
        Requirement::Text(Spelling(letters)) => split_at_fields(&letters),
        other => other,
    }
}

/// Cuts a text wherever a field may start. It omits the keys, because a log format may have supplied them.
fn split_at_fields(letters: &[Letter]) -> Requirement {
    let to_text = |letters: &[Letter]| Requirement::Text(Spelling(letters.to_vec()));
    let mut all = Vec::new();
    let mut pieces = letters.split(|letter| letter.sign == '=').peekable();
    while let Some(piece) = pieces.next() {
        let last_word = piece.iter().rposition(|letter| letter.sign == ' ').map_or(0, |space| space + 1);
        all.push(to_text(&piece[..last_word.saturating_sub(1)]));
        if pieces.peek().is_none() {
            all.push(to_text(&piece[last_word..]));
        }
    }
    Requirement::All(all)
}
