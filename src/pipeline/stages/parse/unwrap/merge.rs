//! Turns each parsed line back into its envelope's record, which gains the line's level, time and fields.

use std::sync::Arc;

use rustc_hash::{FxHashMap, FxHashSet};

use super::super::json::ExtraFields;
use super::super::origin_hash::origin_hash;
use super::super::record::{RecordContext, RecordParser};
use super::super::row_level;
use super::super::settings::ParseFormat;
use super::UnwrapState;
use crate::base::event::time_resolution::{DefaultZone, ZoneState, set_time};
use crate::base::event::{
    Batch, Cell, Field, Levels, NO_TIME, OutputStream, RecordField, Row, RowFlags, SharedOrigin, Value,
    Wrapping,
};
use crate::base::lexer::date_order::DateOrders;
use crate::base::lexer::short_text::split_lines;
use crate::base::lexer::timestamp;
use crate::pipeline::grammar::formats::LineTime;
use crate::pipeline::grammar::level_scale::{LevelScale, level_word};
use crate::pipeline::sources::shared::envelope::place::{select, text_of};
use crate::pipeline::sources::shared::envelope::sample::names_tool;
use crate::pipeline::sources::shared::envelope::sampled_form::SampledForm;

/// Merges the rows from `first` on that [`split`](super::split()) has narrowed.
pub(in super::super) fn merge(
    state: &UnwrapState,
    scale: &mut LevelScale,
    batch: &mut Batch,
    first: usize,
    zone: Option<DefaultZone>,
    date_orders: DateOrders,
) {
    // The rows without a line have stayed whole.
    if let Some(name) = state.only_form(batch).and_then(|form| form.time.as_deref()) {
        let mut zone_state = ZoneState { date_orders, ..ZoneState::default() };
        for at in first..batch.rows.len() {
            let mut row = batch.rows[at];
            if batch.origin(&row).wrapping.is_none()
                && let time @ Some(_) = time_in_field(batch, &row, name)
            {
                set_time(batch, &mut row, time, &mut zone_state, zone);
                batch.rows[at] = row;
            }
        }
    }
    if !batch.origins.iter().any(|origin| matches!(origin.wrapping, Some(Wrapping::Inferred { .. }))) {
        return;
    }

    let envelopes = batch.origins.clone();
    let plain_origins = remove_envelopes(batch);
    let mut merger =
        Merger { parser: RecordParser::default(), zone, zone_state: ZoneState::default(), scale };
    merger.zone_state.date_orders = date_orders;
    for at in first..batch.rows.len() {
        let own = usize::from(batch.rows[at].origin);
        let Some(SharedOrigin {
            envelope,
            wrapping: Some(Wrapping::Inferred { layout, stream, level, .. }),
            ..
        }) = envelopes.get(own).map(Arc::as_ref)
        else {
            continue;
        };
        batch.rows[at].origin = plain_origins[own];
        if let Some(form) = state.form(*layout).filter(|_| batch.rows[at].alive()) {
            merger.merge_row(batch, at, envelope, form);
            let row = &mut batch.rows[at];
            if row.level.is_none() {
                row.level = form.level_of(*level, None);
            }
            if row.stream == OutputStream::None && *stream != OutputStream::None {
                row.stream = *stream;
                row.flags.set(RowFlags::STREAM_OF_ENVELOPE);
            }
        }
    }
}

/// The time in a field of a parsed record.
fn time_in_field(batch: &Batch, row: &Row, name: &str) -> Option<LineTime> {
    if !super::is_record(row) {
        return None;
    }
    if let Value::Text(text) | Value::Escaped(text) | Value::Json(text) =
        batch.own_value(row, name.as_bytes())
        && let time @ Some(_) = timestamp::parse_time(text)
    {
        return time;
    }

    let text = text_of(split_lines(batch.text.plain(row.raw, &mut Vec::new())).next()?, name)?;
    timestamp::parse_time(text.trim_ascii().as_bytes())
}

/// Replaces the origins that hold an envelope by their server's. Returns for each origin the first equal one.
fn remove_envelopes(batch: &mut Batch) -> Vec<u16> {
    let mut first_by_hash = FxHashMap::from_iter([(origin_hash(&batch.origins[0].origin), 0)]);
    let mut indices = Vec::with_capacity(batch.origins.len());
    for at in 0..batch.origins.len() {
        let own = &batch.origins[at];
        if !matches!(own.wrapping, Some(Wrapping::Inferred { .. })) {
            indices.push(at as u16);
            continue;
        }
        let first = *first_by_hash.entry(origin_hash(&own.origin)).or_insert(at);
        batch.origins[at] =
            if first == at { SharedOrigin::new(own.origin.clone()) } else { batch.origins[first].clone() };
        indices.push(first as u16);
    }
    indices
}

struct Merger<'a> {
    parser: RecordParser,
    zone: Option<DefaultZone>,
    zone_state: ZoneState,
    scale: &'a mut LevelScale,
}

impl Merger<'_> {
    fn merge_row(&mut self, batch: &mut Batch, at: usize, envelope: &str, form: &SampledForm) {
        if let Some(inner) = &form.inner
            && let Some(middle) = form.line_of(envelope)
            && inner.line_of(&middle).is_some()
        {
            self.merge_row(batch, at, &middle, inner);
        }

        let record = envelope.as_bytes();
        let mut line = batch.rows[at];
        let (mut outer, extra) = self.parse_envelope(batch, &line, record, form);
        let envelope_level = outer
            .level
            .filter(|level| line.level.is_none_or(|own| own == *level) || !form.has_level_in_line(envelope));

        let is_blank = batch.text.stored(line.raw).trim_ascii().is_empty();
        outer.level = if is_blank { envelope_level } else { form.level_of(envelope_level, line.level) };
        let later = row_level::of_later_records(batch.text.plain(line.raw, &mut Vec::new()));
        // An envelope's level that the line outranks stays as a field.
        let is_outranked = envelope_level.is_some() && outer.level.max(later) != envelope_level;
        let kept_level = if is_outranked { row_level::level_member(record, outer.raw) } else { None };
        if line.level.is_none() {
            outer.flags.set(RowFlags::LEVEL_OF_ENVELOPE);
        }
        if outer.timestamp == NO_TIME {
            outer.timestamp = line.timestamp;
        }
        if outer.timestamp == NO_TIME
            && let Some(time) = form.header_part(envelope, "time")
        {
            set_time(
                batch,
                &mut outer,
                timestamp::parse_time(time.as_str().as_bytes()),
                &mut self.zone_state,
                self.zone,
            );
        }
        let has_own_level_text =
            outer.level.is_some() && outer.level != line.level && !extra.level_text.is_empty();
        if has_own_level_text {
            batch.set(at, Field::LEVEL_TEXT, Cell::Text(extra.level_text));
        }
        let replaced_logger =
            if extra.logger.is_empty() { None } else { batch.set_outer_logger(at, extra.logger) };

        merge_text(batch, &mut outer, &line, envelope, form);
        merge_fields(batch, &mut outer, &mut line, kept_level);
        if let Some(value) = replaced_logger {
            add_field(batch, &mut outer, "log_logger", value);
        }
        if let Some(lifted) = form.lifted_fields(envelope) {
            // `extract` must find a call whose members a service has moved into an object of its own.
            let mut fields = batch.store_members(&lifted);
            fields.retain(|field| batch.own_value(&line, batch.text.stored(field.key)) == Value::Missing);
            fields.extend_from_slice(batch.record_fields(&line));
            set_fields(batch, &mut line, &fields);
            batch.inner_lines.lifted_from.insert(line.key, outer.raw);
        }
        for flag in [RowFlags::PARSED, RowFlags::CRASH, RowFlags::EXTRACTED] {
            if line.flags.has(flag) {
                outer.flags.set(flag);
            }
        }
        if !names_tool(record) {
            batch.inner_lines.insert(&line);
        }
        batch.rows[at] = outer;
        row_level::raise(batch, at, later);
    }

    /// Parses a record as without unwrapping, and applies the form's fields for the time and the level.
    fn parse_envelope(
        &mut self,
        batch: &mut Batch,
        line: &Row,
        record: &[u8],
        form: &SampledForm,
    ) -> (Row, ExtraFields) {
        let raw = batch.text.push(record);
        let mut outer =
            Row { raw, message: raw, timestamp: line.engine_time, level: None, fields_len: 0, ..*line };
        outer.flags.clear(RowFlags::JSON);
        let context = RecordContext {
            format: &ParseFormat::Auto,
            zone: self.zone,
            has_ansi: true,
            dropped_levels: Levels::default(),
            scale: *self.scale,
        };
        let extra = self.parser.read_line(batch, &mut outer, &mut self.zone_state, context);
        // Only the line can be a line of mcpp's export.
        outer.flags.clear(RowFlags::EXTRACTED);

        let time = form.time.as_deref().and_then(|name| time_in_field(batch, &outer, name));
        set_time(batch, &mut outer, time, &mut self.zone_state, self.zone);

        let named = form.level.as_deref().and_then(|name| text_of(record, name));
        let named = named.as_deref().map(str::trim_ascii).filter(|text| !text.is_empty());
        if let Some(level) = named.and_then(|text| level_word(text.as_bytes(), b"level", record, *self.scale))
        {
            outer.level = Some(level);
        }
        let written = named.map_or(batch.text.stored(extra.level_text), |text| text.as_bytes());
        *self.scale = self.scale.after(written, record);
        (outer, extra)
    }
}

/// Appends the lines that have joined the first one to the envelope's text and message. An envelope without a message
/// gets that of its line.
fn merge_text(batch: &mut Batch, outer: &mut Row, line: &Row, envelope: &str, form: &SampledForm) {
    let record = envelope.as_bytes();
    let lacks_message =
        outer.message == outer.raw && (outer.flags.has(RowFlags::JSON) || outer.fields_len > 0);
    let mut later = Vec::new();
    if line.records > 1 {
        let first = form.line_of(envelope).map_or(0, |first| first.len());
        later = batch.text.plain(line.raw, &mut Vec::new()).get(first..).unwrap_or_default().to_vec();
    }

    if !later.is_empty() {
        let mut scratch = Vec::new();
        let first = batch.text.plain(outer.message, &mut scratch);
        let message = [first.strip_suffix(b"\n").unwrap_or(first), &later].concat();
        outer.message = batch.text.push(&message);
        outer.raw = batch.text.push(&[record, &later].concat());
    }
    // Only the line's own parser can join the wrapped parts of a message.
    let is_wrapped_text = !later.is_empty() && !outer.flags.has(RowFlags::JSON) && outer.level.is_some();
    if lacks_message || is_wrapped_text || form.has_message_of_line() {
        keep_message_as_field(batch, outer, envelope);
        outer.message = line.message;
        outer.flags.set(RowFlags::SEARCHED_WHOLE);
    }
}

/// Keeps the message that `parse` has taken from the envelope's members, before another one replaces it.
fn keep_message_as_field(batch: &mut Batch, outer: &mut Row, envelope: &str) {
    let names = crate::base::event::field::aliases_of(Field::MESSAGE);
    let messages = select(envelope, names);
    for name in names {
        if batch.own_value(outer, name.as_bytes()) == Value::Missing
            && let Some(text) = messages.member(name).and_then(|value| value.as_str())
        {
            let value = Cell::Text(batch.text.push(text.as_bytes()));
            return add_field(batch, outer, name, value);
        }
    }
}

/// Gives both rows the fields of both. A name that both have keeps its value in each, and in the envelope the line's
/// other value gets the prefix `log_`.
fn merge_fields(batch: &mut Batch, outer: &mut Row, line: &mut Row, kept_level: Option<RecordField>) {
    let room = usize::from(outer.fields_len) + usize::from(line.fields_len) + 1;
    let mut of_outer = Vec::with_capacity(room);
    of_outer.extend_from_slice(batch.record_fields(outer));
    of_outer.extend(kept_level);
    let mut of_line = Vec::with_capacity(room);
    of_line.extend_from_slice(batch.record_fields(line));
    let own_count = of_outer.len();

    let key_of = |field: &RecordField| batch.text.stored(field.key);
    let outer_values = FxHashMap::from_iter(of_outer.iter().rev().map(|field| (key_of(field), field.value)));
    let line_keys = FxHashSet::from_iter(of_line.iter().map(key_of));
    let mut to_rename = Vec::new();
    for field in &of_line {
        match outer_values.get(key_of(field)) {
            None => of_outer.push(*field),
            Some(value) if batch.cell_value(*value) == batch.cell_value(field.value) => {}
            Some(_) => {
                to_rename.push(of_outer.len());
                of_outer.push(*field);
            }
        }
    }
    of_line.extend(of_outer[..own_count].iter().filter(|field| !line_keys.contains(key_of(field))));

    for at in to_rename {
        let key = of_outer[at].key;
        let renamed = [b"log_", batch.text.stored(key)].concat();
        of_outer[at].key = batch.text.push(&renamed).escaped(key.is_escaped());
    }
    set_fields(batch, outer, &of_outer);
    set_fields(batch, line, &of_line);
}

fn add_field(batch: &mut Batch, row: &mut Row, name: &str, value: Cell) {
    let field = RecordField { key: batch.text.push(name.as_bytes()), value };
    let fields = Vec::from_iter(batch.record_fields(row).iter().copied().chain([field]));
    set_fields(batch, row, &fields);
}

pub(in super::super) fn set_fields(batch: &mut Batch, row: &mut Row, fields: &[RecordField]) {
    row.fields_start = batch.pairs.len() as u32;
    row.fields_len = u16::try_from(fields.len()).unwrap_or(u16::MAX);
    batch.pairs.extend_from_slice(fields);
}
