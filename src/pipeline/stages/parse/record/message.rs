//! Message clean-up: removes ANSI codes and surrounding blank lines.

use memchr::memchr;

use super::super::continuation::ContinuationState;
use super::super::json::push_members;
use super::disconnect;
use crate::base::event::{Batch, Cell, Field, Level, Row, RowFlags, Span};
use crate::base::lexer::ansi::{self, ESC};
use crate::base::lexer::literals;
use crate::pipeline::grammar::formats::ParsedLine;
use crate::pipeline::grammar::key_aliases::field_for_key;

/// If the header line has no message, starts the message on the next non-empty line.
pub(super) fn skip_empty_first_line(batch: &Batch, row: &mut Row) {
    let text = batch.text.stored(row.message);
    let newline: &[u8] = if row.message.is_escaped() { b"\\n" } else { b"\n" };
    let mut rest = text;
    while let Some(below) = rest.strip_prefix(newline) {
        rest = below.trim_ascii_start();
    }
    if !rest.is_empty() {
        row.message = row.message.slice(text.len() - rest.len(), text.len());
    }
}

/// Removes trailing whitespace and blank lines from the message.
pub(super) fn trim_message(batch: &Batch, row: &mut Row) {
    row.message = row.message.slice(0, batch.text.stored(row.message).trim_ascii_end().len());
}

/// Whether the text contains ANSI codes.
pub(super) fn contains_ansi(text: &[u8], escaped: bool) -> bool {
    memchr(ESC, text).is_some()
        || escaped
            && (literals::find(text, b"\\u001b").is_some() || literals::find(text, b"\\u001B").is_some())
}

/// Returns an unescaped copy of the text without ANSI codes.
pub(super) fn strip_ansi(batch: &mut Batch, span: Span, scratch: &mut Vec<u8>) -> Span {
    let mut unescaped = Vec::new();
    scratch.clear();
    ansi::strip_into(batch.text.plain(span, &mut unescaped), scratch);
    batch.text.push(scratch)
}

/// Whether a header parsed from `stored[..clean]` is also valid for the whole line, with all the rest as the message.
pub(super) fn is_open_ended(parsed: &ParsedLine, stored: &[u8], clean: usize) -> bool {
    let message = parsed.message.clone();
    // These formats parse trailing JSON or quoted parts.
    const NEEDS_WHOLE_LINE: [&str; 6] = ["glassfish", "zap", "winston", "monolog", "access", "nginx-error"];
    // Spaces before the backslash are not trailing whitespace.
    stored[message.end..clean].iter().all(|&b| b == b' ')
        && message.start < message.end
        && parsed.fields.is_empty()
        && parsed.implied_fields.is_empty()
        && !NEEDS_WHOLE_LINE.contains(&parsed.format)
        // A request (`127.0.0.1:5 - \"GET …`) or a document may begin here.
        && !matches!(stored[message.start], b'0'..=b'9' | b'[' | b'{')
        // Pairs at the end are fields.
        && memchr(b'=', &stored[message.start..]).is_none()
        && !stored.ends_with(b" ")
}

/// If the message after a header is a JSON object, adds its members as record fields.
pub(super) fn read_json_message(batch: &mut Batch, row: &mut Row) {
    let text = batch.text.stored(row.message);
    if text.first() != Some(&b'{') || text.last() != Some(&b'}') || row.message.is_escaped() {
        return;
    }
    if let Some((at, len)) = push_members(batch, row.message) {
        let before = row.fields_len;
        row.fields_start = if before == 0 { at } else { row.fields_start };
        row.fields_len = before.saturating_add(len);
        row.flags.set(RowFlags::JSON);
        if row.level.is_none() {
            // The header has no level, for example if a program logs through syslog.
            row.level = level_of_fields(batch, row);
        }
    }
}

/// The level in one of a row's record fields.
pub fn level_of_fields(batch: &Batch, row: &Row) -> Option<Level> {
    let own = batch
        .record_fields(row)
        .iter()
        .filter(|pair| field_for_key(batch.text.stored(pair.key)) == Some(Field::LEVEL));
    own.filter_map(|pair| match pair.value {
        Cell::Text(level) => Level::parse(batch.text.stored(level).trim_ascii()),
        _ => None,
    })
    .next()
}

/// Sets the level and flags of crash output and client disconnects, and counts unparsed records.
pub fn finish_record(batch: &mut Batch, row: &mut Row, state: &ContinuationState) {
    if matches!(row.level, None | Some(Level::Error))
        && matches!(batch.text.stored(row.message).first(), Some(b'E' | b'S'))
    {
        disconnect::downgrade(batch, row);
    }
    if state.is_crash() && row.level.is_none() {
        row.level = Some(Level::Error);
        row.flags.set(RowFlags::CRASH);
        row.flags.set(RowFlags::PARSED);
    }
    if !row.flags.has(RowFlags::PARSED) {
        row.level = row.level.or_else(|| level_from_prefix(batch.text.stored(row.message)));
        batch.counts.unparsed += 1;
    }
}

/// Infers the level of a headerless line from its prefix, as in `Error: no such file`. The prefix stays in the message.
pub fn level_from_prefix(text: &[u8]) -> Option<Level> {
    const WORDS: [(&[u8], Level); 6] = [
        (b"PHP Fatal error: ", Level::Fatal),
        (b"PHP Warning: ", Level::Warn),
        (b"Error: ", Level::Error),
        (b"Warning: ", Level::Warn),
        (b"Fatal: ", Level::Fatal),
        (b"Fatal error: ", Level::Fatal),
    ];
    WORDS.iter().find(|(word, _)| text.starts_with(word)).map(|(_, level)| *level)
}
