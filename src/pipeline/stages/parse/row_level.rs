//! The level that the text inside a service's row has by itself.

use super::continuation::{Arrival, ContinuationState};
use super::record::{analyse_first_line, level_from_prefix};
use crate::base::event::{Batch, Cell, Field, Level, RecordField, Row, RowFlags, Span, json};
use crate::base::lexer::ansi;
use crate::base::lexer::short_text::{lossy_str, split_lines};
use crate::pipeline::grammar::formats::{self, ParsedLine, logfmt, own_level, python_rich};
use crate::pipeline::sources::shared::envelope::fields::Fields;
use crate::pipeline::sources::shared::envelope::text_fields::is_applications_record;
use crate::pipeline::stages::fields::record_fields;

/// A record whose key starts so reports an error of its own, whatever its message quotes.
const ERROR_KEYS: [&str; 5] = ["err", "exc", "exit", "stack", "traceback"];

/// The worst level of the records that a text of several lines would give as a plain log, apart from the first.
pub(super) fn of_later_records(text: &[u8]) -> Option<Level> {
    later_levels(text).into_iter().flatten().max()
}

fn later_levels(text: &[u8]) -> Vec<Option<Level>> {
    if memchr::memchr(b'\n', text).is_none() {
        return Vec::new();
    }
    let plain = ansi::stripped(text);

    let arrival = Arrival { is_immediate: true, is_in_timed_log: false };
    let mut parsed = ParsedLine::default();
    let mut lines = split_lines(&plain).map(|line| line.strip_suffix(b"\r").unwrap_or(line)).peekable();
    let levels = std::iter::from_fn(|| {
        let first = lines.next()?;
        let mut state = ContinuationState::begin(first);
        while lines
            .next_if(|line| state.joins(line, arrival, || analyse_first_line(first, &mut parsed)))
            .is_some()
        {}

        let stated = python_rich::parse_header(first)
            .and_then(|header| header.level)
            .or_else(|| Some(own_level(first)?.0));
        Some(stated.or(state.is_crash().then_some(Level::Error)).or_else(|| level_from_prefix(first)))
    });
    levels.skip(1).collect()
}

/// Gives a row a later record's level, if that is worse than its own.
pub(super) fn raise(batch: &mut Batch, at: usize, later: Option<Level>) {
    if later > batch.rows[at].level {
        replace(batch, at, later);
    }
}

/// Gives the JSON records from `first` on that are marked as errors the level of their message, if that is a whole log line.
/// Many services mark all of stderr so, but no logging library does. The record's own level stays as a field.
pub(super) fn prefer_lines(batch: &mut Batch, first: usize) {
    for at in first..batch.rows.len() {
        let row = &batch.rows[at];
        if row.level != Some(Level::Error)
            || !row.flags.has(RowFlags::JSON)
            || row.flags.has(RowFlags::EXTRACTED)
            || !row.alive()
        {
            continue;
        }

        let mut scratch = Vec::new();
        let text = batch.text.plain(row.message, &mut scratch);
        let Some(stated) = of_whole_line(text) else { continue };
        // The mark may be meant for a later record that has no level.
        let level =
            later_levels(text).into_iter().map(|later| later.unwrap_or(Level::Error)).chain([stated]).max();
        // A field such as `stack` shows a real error, so the row keeps its level.
        if level == row.level || has_error_field(batch, row) {
            continue;
        }
        let record = lossy_str(batch.text.plain(row.raw, &mut Vec::new())).into_owned();
        if Fields::parse(&record).is_some_and(|fields| is_applications_record(&fields)) {
            continue;
        }

        let raw = batch.text.make_plain(row.raw);
        if let Some(field) = level_member(batch.text.stored(raw), raw) {
            record_fields::push(batch, at, field);
        }
        replace(batch, at, level);
    }
}

/// The member of a JSON record that states its level, as a field. `raw` is the span of the record.
fn level_member(record: &[u8], raw: Span) -> Option<RecordField> {
    let (_, word) = own_level(record)?;
    let mut field = None;
    json::members(record, |member| {
        if (member.value.0..member.value.1).contains(&word.start) {
            let key = raw.slice(member.key.0, member.key.1).escaped(true);
            field =
                Some(RecordField { key, value: Cell::Text(raw.slice(word.start, word.end).escaped(true)) });
        }
    });
    field
}

/// Whether the mark of a warning or an error may only stand for a record's stream.
pub(super) fn is_only_on_stderr(batch: &Batch, row: &Row) -> bool {
    has_whole_header(batch, row) && !has_error_field(batch, row)
}

/// Whether a line is JSON, or has more of a header than a level.
pub(super) fn has_whole_header(batch: &Batch, row: &Row) -> bool {
    row.flags.has(RowFlags::JSON) || of_whole_line(batch.text.stored(row.raw)).is_some()
}

fn has_error_field(batch: &Batch, row: &Row) -> bool {
    batch.record_fields(row).iter().any(|field| {
        let key = batch.text.stored(field.key).to_ascii_lowercase();
        ERROR_KEYS.iter().any(|start| key.starts_with(start.as_bytes()))
    })
}

/// The level in a logger's header. A level alone is none, because a message may start with `Info: ` or `Warning: `.
fn of_whole_line(text: &[u8]) -> Option<Level> {
    // Each such header has a colon, or else is indented below the last time.
    if !text.starts_with(b" ") && !text.contains(&b':') {
        return None;
    }

    let line = ansi::stripped(split_lines(text).next()?);
    if let Some(header) = python_rich::parse_header(&line) {
        return header.level;
    }

    let mut parsed = ParsedLine::default();
    let has_header = logfmt::parse_line(&line, false, &mut parsed) || formats::parse_line(&line, &mut parsed);
    // uvicorn's `INFO:     text` and Python's `INFO:name:text` have no time.
    let is_pythons = match line.get(parsed.level_text.end..)? {
        [b':', b' ', b' ', ..] => true,
        [b':', next, ..] => *next != b' ' && !parsed.logger.is_empty(),
        _ => false,
    };
    if has_header && (parsed.time.is_some() || is_pythons) { parsed.level } else { None }
}

pub(super) fn replace(batch: &mut Batch, at: usize, level: Option<Level>) {
    batch.rows[at].level = level;
    batch.rows[at].flags.clear(RowFlags::LEVEL_OF_ENVELOPE);
    batch.set(at, Field::LEVEL_TEXT, Cell::Missing);
}
