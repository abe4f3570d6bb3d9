//! Gives each parsed record what its envelope has beside the line.

use std::sync::Arc;

use super::super::record::level_of_fields;
use super::super::row_level;
use super::super::state::ParseState;
use super::super::unwrap_decision::is_record;
use crate::base::event::envelope_marks::{EnvelopeMarks, LevelClaim};
use crate::base::event::time_resolution::{DefaultZone, set_time};
use crate::base::event::{Batch, Cell, Field, Level, NO_TIME, OutputStream, Row, RowFlags, Value, Wrapping};
use crate::base::lexer::short_text::split_lines;
use crate::base::lexer::timestamp::{LineTime, parse_time};
use crate::pipeline::sources::shared::envelope::text_fields::text_of;
use crate::pipeline::stages::fields::record_fields;

/// Completes the rows from `first` on, whether `parse` or their source has unwrapped them.
pub(in super::super) fn complete(
    state: &mut ParseState,
    batch: &mut Batch,
    first: usize,
    zone: Option<DefaultZone>,
) {
    if let Some(form) = state.unwrap.only_form(batch)
        && form.needs_no_opening()
        && let Some(name) = &form.time
    {
        for at in first..batch.rows.len() {
            let mut row = batch.rows[at];
            if row.timestamp != row.engine_time && form.named.time.is_none() {
                continue;
            }
            let time = time_in_field(batch, &row, name);
            set_time(batch, &mut row, time, &mut state.envelope_clock, zone);
            batch.rows[at] = row;
        }
    }
    if state.unwrap.fills_messages() {
        fill_messages(state, batch, first);
    }
    if batch.origins.iter().all(|origin| origin.wrapping.is_none() && origin.envelope.is_empty()) {
        return;
    }

    batch.add_envelopes(&batch.rows_in_envelopes(first));
    for at in first..batch.rows.len() {
        let row = batch.rows[at];
        if !row.alive() || row.flags.has(RowFlags::EMITTED) {
            continue;
        }
        if let Some(Wrapping::Envelope(marks)) = batch.origin(&row).wrapping {
            apply_marks(batch, at, marks);
            take_logger(batch, at);
        }
        if batch.rows[at].level.is_none() && !batch.origin(&row).envelope.is_empty() {
            batch.rows[at].level = level_of_fields(batch, &batch.rows[at]);
        }
        if !batch.origin(&row).prefix.is_empty() {
            let whole = [batch.origin(&row).prefix.as_bytes(), batch.text.stored(row.raw)].concat();
            batch.rows[at].raw = batch.text.push(&whole);
        }
    }
    // A later `parse` finds the prefixes in the text.
    for origin in batch.origins.iter_mut().filter(|origin| !origin.prefix.is_empty()) {
        Arc::make_mut(origin).prefix.clear();
    }
}

/// Gives each JSON record that has no message the text in the field that its log's form names. The field stays.
fn fill_messages(state: &ParseState, batch: &mut Batch, first: usize) {
    let names =
        Vec::from_iter(batch.origins.iter().map(|origin| state.unwrap.form_of(origin)?.message.as_ref()));
    for at in first..batch.rows.len() {
        let row = batch.rows[at];
        if let Some(name) = names[usize::from(row.origin)]
            && is_record(&row)
            && batch.text.stored(row.message).starts_with(b"{")
            && let Some(Cell::Text(text)) = batch.cell_of(batch.own_value(&row, name.as_bytes()))
        {
            batch.rows[at].message = text;
        }
    }
}

/// The time in a field of a parsed record.
fn time_in_field(batch: &Batch, row: &Row, name: &str) -> Option<LineTime> {
    if !is_record(row) {
        return None;
    }
    if let Value::Text(text) | Value::Escaped(text) | Value::Json(text) =
        batch.own_value(row, name.as_bytes())
        && let time @ Some(_) = parse_time(text)
    {
        return time;
    }

    let text = text_of(split_lines(batch.text.plain(row.raw, &mut Vec::new())).next()?, name)?;
    parse_time(text.as_bytes())
}

fn apply_marks(batch: &mut Batch, at: usize, marks: EnvelopeMarks) {
    let row = &mut batch.rows[at];
    row.timestamp = marks.named_time.unwrap_or(row.timestamp);
    if marks.has_borrowed_time {
        row.engine_time = NO_TIME;
    }
    if row.stream == OutputStream::None && marks.stream != OutputStream::None {
        row.stream = marks.stream;
        row.flags.set(RowFlags::STREAM_OF_ENVELOPE);
    }

    let own = row.level;
    if own.is_none() && marks.level.is_some() {
        row.level = marks.level;
        row.flags.set(RowFlags::LEVEL_OF_ENVELOPE);
        batch.counts.with_level += 1;
    } else if own != marks.level && outranks_line(batch, at, marks) {
        row_level::replace(batch, at, marks.level);
        // What looked like a level was the first word of the message.
        if !row_level::has_whole_header(batch, &batch.rows[at]) {
            batch.rows[at].message = batch.rows[at].raw;
        }
    }
    if batch.rows[at].level.is_some() {
        let later = row_level::of_later_records(batch.text.stored(batch.rows[at].raw));
        row_level::raise(batch, at, later);
    }

    // An envelope's level stays a field only if the record has another.
    if marks.level.is_some()
        && batch.rows[at].level == marks.level
        && !batch.origin(&batch.rows[at]).envelope.is_empty()
    {
        record_fields::remove(batch, at, "level");
    }
}

fn outranks_line(batch: &Batch, at: usize, marks: EnvelopeMarks) -> bool {
    let row = &batch.rows[at];
    match marks.claim {
        LevelClaim::Fallback => false,
        LevelClaim::Serious if marks.level == Some(Level::Fatal) => marks.level > row.level,
        LevelClaim::Serious => marks.level > row.level && !row_level::is_only_on_stderr(batch, row),
        LevelClaim::Named => true,
    }
}

/// Makes an envelope's logger that of a line without one.
fn take_logger(batch: &mut Batch, at: usize) {
    let is_logger = |pair: &usize| {
        record_fields::has_key(batch, *pair, "logger") && matches!(batch.pairs[*pair].value, Cell::Text(_))
    };
    let found = record_fields::range(batch, at).find(is_logger);
    if let Some(pair) = found
        && batch.assigned_value(at, Field::LOGGER) == Value::Missing
    {
        batch.set(at, Field::LOGGER, batch.pairs[pair].value);
        record_fields::remove_pair(batch, at, pair);
    }
}
