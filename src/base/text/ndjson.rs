//! Encodes an event as one line of JSON. This is the export format of `mcpp logs` and of every sink that writes JSON.
//!
//! * Key order:
//!   `timestamp level message deployment template container stream tool tool_call tool_error tool_fault tool_duration_ms event.kind cut`,
//!   `logger`, fields set by stages, the record's own fields, `raw_base64`, `id`.
//! * Missing values are omitted, never `null`. `message` is always present and a string.
//! * Keys are unique. If a record has duplicate keys, the last one wins. A record key that collides with one of mcpp's
//!   is written as `record.KEY`; only a re-read export keeps such a name, if it is still unused. A record's `tool` key
//!   is omitted if it repeats the tool name.
//! * Every line is valid JSON and UTF-8. Invalid bytes become replacement characters, and `raw_base64` then contains
//!   the whole record, so no byte is lost.
//! * Text that is already escaped is copied as is. A typical event needs no allocation.
//!
//! Parsing, filtering and renaming are left to stages.

use std::borrow::Cow;
use std::cell::RefCell;
use std::io::Write as _;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use fearless_simd::{dispatch, prelude::*, u8x16};

use crate::base::event::escape::{escape_into, is_escaped};
use crate::base::event::field::RECORD_PREFIX;
use crate::base::event::time::TimeWriter;
use crate::base::event::{
    Batch, Cell, Column, Constant, Event, EventId, Field, NO_TIME, Nanos, Row, RowFlags, Span, TextView,
    Value,
};
use crate::base::lexer::short_text::{
    BLOCK, PaddedText, append_prefix, append_with, is_short_and_plain, is_utf8,
};

use super::event_fields::{is_absent, sent_time};
use super::field_names::{NameEntry, NameInfo, NameTable};

mod key_collisions;

use key_collisions::{KeyCollisions, UnescapedKeys};

/// Keys reserved for mcpp, even if an event lacks them. A consumer of `tool_call` or `level` must never get a record's
/// unrelated field of that name.
pub const RESERVED: [&str; 16] = [
    "timestamp",
    "level",
    "message",
    "deployment",
    "template",
    "container",
    "stream",
    "tool",
    "tool_call",
    "tool_error",
    "tool_fault",
    "tool_duration_ms",
    "event.kind",
    "cut",
    "raw_base64",
    "id",
];

/// Columns with a fixed position, in order.
const LEADING_COLUMNS: [Field; 6] = [
    Field::TOOL_NAME,
    Field::TOOL_CALL,
    Field::TOOL_ERROR,
    Field::TOOL_FAULT,
    Field::TOOL_DURATION,
    Field::EVENT_KIND,
];

thread_local! {
    static ENCODER: RefCell<Encoder> = RefCell::default();
}

/// Appends an event as a line of JSON, newline included; with `id` as its last key where one is given.
pub fn encode(event: &Event<'_>, id: Option<EventId>, out: &mut Vec<u8>) {
    encode_with_time(event, event.row().written_time(), id, out);
}

/// Like [`encode`], for a destination that has no other way to tell when an event without a time was read.
pub fn encode_sent(event: &Event<'_>, id: EventId, out: &mut Vec<u8>) {
    encode_with_time(event, sent_time(event), Some(id), out);
}

fn encode_with_time(event: &Event<'_>, time: Nanos, id: Option<EventId>, out: &mut Vec<u8>) {
    ENCODER.with_borrow_mut(|encoder| encoder.encode(event, time, id, out, Encoder::write_record_fields));
}

/// Per-thread caches.
#[derive(Default)]
struct Encoder {
    time: TimeWriter,
    names: NameTable<JsonKey>,
}

/// How a name is written.
struct JsonKey {
    /// `,"NAME":`
    text: PaddedText,
    is_reserved: bool,
    /// It starts with [`RECORD_PREFIX`], so a renamed key may collide with it.
    has_prefix: bool,
}

impl NameInfo for JsonKey {
    fn new(name: &str) -> JsonKey {
        let (is_reserved, has_prefix) = (RESERVED.contains(&name), name.starts_with(RECORD_PREFIX));
        JsonKey { text: padded_key(name), is_reserved, has_prefix }
    }
}

/// The keys written so far, which record keys may collide with.
struct WrittenKeys {
    /// Bit set over [`RESERVED`].
    reserved: u32,
    /// Bit set over the batch's columns. Columns from the 64th on share the last bit.
    columns: u64,
    /// Some text was not UTF-8.
    lossy: bool,
}

impl Encoder {
    /// `write_record` writes the record's own fields, and returns whether some text was not UTF-8.
    fn encode(
        &mut self,
        event: &Event<'_>,
        time: Nanos,
        id: Option<EventId>,
        out: &mut Vec<u8>,
        write_record: impl Fn(&mut Encoder, &KeyCollisions<'_>, &mut Vec<u8>) -> bool,
    ) {
        self.names.begin();
        let (batch, row) = (event.batch, event.row());
        let start = out.len();
        let mut written = WrittenKeys { reserved: const { bit("message") }, columns: 0, lossy: false };
        // Every member starts with a comma; the first comma is replaced by the opening brace.
        if time != NO_TIME {
            out.extend_from_slice(b",\"timestamp\":\"");
            self.time.write(time, out);
            out.push(b'"');
            written.reserved |= const { bit("timestamp") };
        }
        written.lossy = write_head(batch, row, out);
        written.reserved |= row.level.map_or(0, |_| const { bit("level") })
            | row.written_stream().map_or(0, |_| const { bit("stream") });
        self.write_columns(event, &mut written, out);
        if row.fields_len > 0 {
            let extracted = row.flags.has(RowFlags::EXTRACTED);
            let collisions = KeyCollisions { event, written: &written, extracted, with_id: id.is_some() };
            written.lossy |= write_record(self, &collisions, out);
        }
        if written.lossy {
            raw_base64(batch, row, out);
        }
        if let Some(id) = id {
            out.extend_from_slice(b",\"id\":\"");
            hex(id, out);
            out.push(b'"');
        }
        out[start] = b'{';
        out.extend_from_slice(b"}\n");
    }

    /// Writes the columns: those with a fixed position, then the logger, then the rest in creation order.
    fn write_columns(&mut self, event: &Event<'_>, written: &mut WrittenKeys, out: &mut Vec<u8>) {
        let (batch, row) = (event.batch, event.index as u32);
        let columns = batch.columns();
        let position =
            |field| batch.column(field).and_then(|_| columns.iter().position(|(own, _)| *own == field));
        for field in LEADING_COLUMNS {
            if let Some(at) = position(field) {
                self.write_column(batch, row, at, written, out);
            }
        }
        if event.row().flags.has(RowFlags::TRUNCATED) {
            out.extend_from_slice(b",\"cut\":true");
            written.reserved |= const { bit("cut") };
        }
        if let Some(at) = position(Field::LOGGER) {
            self.write_column(batch, row, at, written, out);
        }
        for (at, (field, _)) in columns.iter().enumerate() {
            let is_left_out = field.known().is_some_and(|known| {
                known.json.is_empty()
                    || LEADING_COLUMNS.contains(field)
                    || matches!(
                        *field,
                        Field::LOGGER | Field::DEPLOYMENT | Field::TEMPLATE | Field::CONTAINER
                    )
            });
            if !is_left_out {
                self.write_column(batch, row, at, written, out);
            }
        }
    }

    fn write_column(
        &mut self,
        batch: &Batch,
        row: u32,
        at: usize,
        written: &mut WrittenKeys,
        out: &mut Vec<u8>,
    ) {
        let (field, column) = &batch.columns()[at];

        let name = self.names.field(*field, || column_key(*field));
        let NameEntry { name: text, info: JsonKey { text: name, .. }, .. } = &self.names[name];
        if text.is_empty() {
            return;
        }
        let wrote = match column {
            Column::All(constant) => self::constant(constant, name, &mut self.time, out),
            Column::Sparse(cells) => match cells.binary_search_by_key(&row, |(r, _)| *r) {
                Ok(at) => {
                    write_member(batch, cells[at].1, &mut self.time, &mut written.lossy, out, |out, _| {
                        name.append_to(out);
                    })
                }
                Err(_) => false,
            },
        };
        if wrote {
            written.columns |= 1 << at.min(63);
            if LEADING_COLUMNS.contains(field) {
                written.reserved |= bit(field.known().map_or("", |known| known.json));
            }
        }
    }

    /// Like [`Encoder::write_any_record_fields`], but with one decision per name.
    fn write_record_fields(&mut self, collisions: &KeyCollisions<'_>, out: &mut Vec<u8>) -> bool {
        let (event, start, mut lossy) = (collisions.event, out.len(), false);
        if !self.names.read_keys(event) {
            return self.write_any_record_fields(collisions, out);
        }
        let view = event.batch.text.view();
        for (at, pair) in event.batch.record_fields(event.row()).iter().enumerate() {
            let Some(key) = self.names.last_key(at).map(|id| &self.names[id]) else { continue };
            let may_collide = key.info.is_reserved | key.info.has_prefix | key.field.is_some();
            if !may_collide && write_short_member(view, &key.info.text, pair.value, out) {
                continue;
            }
            if key.info.has_prefix {
                out.truncate(start);
                return self.write_any_record_fields(collisions, out);
            }
            if may_collide && collisions.repeats_tool_name(pair) {
                continue;
            }
            let prefix = may_collide && collisions.collides(key.name.as_bytes());
            write_member(event.batch, pair.value, &mut self.time, &mut lossy, out, |out, _| match prefix {
                true => _ = write_record_key(event.batch, pair.key, true, out),
                false => key.info.text.append_to(out),
            });
        }
        lossy
    }

    fn write_any_record_fields(&mut self, collisions: &KeyCollisions<'_>, out: &mut Vec<u8>) -> bool {
        let (batch, mut lossy) = (collisions.event.batch, false);
        let pairs = batch.record_fields(collisions.event.row());
        let keys = UnescapedKeys::new(batch, pairs);
        for (at, pair) in pairs.iter().enumerate() {
            if keys.is_last(at) && !collisions.repeats_tool_name(pair) {
                let prefix = keys.collides(at, collisions);
                write_member(batch, pair.value, &mut self.time, &mut lossy, out, |out, lossy| {
                    *lossy |= write_record_key(batch, pair.key, prefix, out);
                });
            }
        }
        lossy
    }
}

/// Appends the members from `level` to `stream`. Returns whether invalid bytes were replaced.
#[inline(always)]
pub fn write_head(batch: &Batch, row: &Row, out: &mut Vec<u8>) -> bool {
    if let Some(level) = row.level {
        out.extend_from_slice(b",\"level\":");
        write_quoted(level.as_str().as_bytes(), out);
    }
    out.extend_from_slice(b",\"message\":\"");
    let lossy = text(batch, row.message, out);
    out.push(b'"');

    out.extend_from_slice(&batch.origin(row).json);
    if let Some(stream) = row.written_stream() {
        out.extend_from_slice(b",\"stream\":");
        write_quoted(stream.as_bytes(), out);
    }
    lossy
}

/// The bit of a key in [`WrittenKeys::reserved`], or 0.
const fn bit(name: &str) -> u32 {
    let mut at = 0;
    while at < RESERVED.len() {
        if RESERVED[at].eq_ignore_ascii_case(name) {
            return 1 << at;
        }
        at += 1;
    }
    0
}

/// The key of a column. A user's column with a reserved name gets a prefix, to keep keys unique.
fn column_key(field: Field) -> Cow<'static, str> {
    match field.known() {
        Some(known) => known.json.into(),
        None if RESERVED.contains(&field.name()) => format!("{RECORD_PREFIX}{}", field.name()).into(),
        None => field.name().into(),
    }
}

/// Appends `,"NAME":`.
#[inline]
pub fn write_key(name: &str, out: &mut Vec<u8>) {
    out.extend_from_slice(b",\"");
    escape_into(name.as_bytes(), out);
    out.extend_from_slice(b"\":");
}

/// `,"NAME":` for a key that is written often.
pub fn padded_key(name: &str) -> PaddedText {
    let mut text = Vec::new();
    write_key(name, &mut text);
    PaddedText::new(text)
}

/// Writes `,"KEY":`. Returns whether the key was invalid UTF-8.
fn write_record_key(batch: &Batch, key: Span, prefix: bool, out: &mut Vec<u8>) -> bool {
    out.extend_from_slice(b",\"");
    if prefix {
        out.extend_from_slice(b"record.");
    }
    let lossy = text(batch, key, out);
    out.extend_from_slice(b"\":");
    lossy
}

/// Appends text as the content of a JSON string. Returns whether invalid bytes were replaced.
#[inline(always)]
pub fn text(batch: &Batch, span: Span, out: &mut Vec<u8>) -> bool {
    let stored = batch.text.stored(span);
    if span.is_escaped() {
        debug_assert!(is_escaped(stored), "a span marked as escaped is valid JSON string content");
        append_prefix(batch.text.view().onwards(span), span.len(), out);
        return false;
    }
    escape_into(stored, out);
    !is_utf8(stored)
}

/// Like [`write_member`], for the most common kind: a short key, and escaped text or a number of at most a block. Returns
/// `false` and writes nothing for others.
#[inline(always)]
pub fn write_short_member(text: TextView<'_>, key: &PaddedText, cell: Cell, out: &mut Vec<u8>) -> bool {
    let (Cell::Text(span) | Cell::Json(span)) = cell else { return false };
    let (Some(key_block), Some(block)) = (key.as_block(), text.onwards(span).first_chunk::<BLOCK>()) else {
        return false;
    };
    let (is_text, length) = (matches!(cell, Cell::Text(_)), span.len());
    // Whether a value is text is unpredictable, so no branch depends on it.
    let is_number =
        block[0].is_ascii_digit() & block[length.wrapping_sub(1) % BLOCK].is_ascii_digit() & (length > 0);
    if length > BLOCK || !(is_text & span.is_escaped() | !is_text & is_number) {
        return false;
    }
    append_with::<{ 2 * BLOCK + 2 }>(out, |room| {
        let (key_end, quote) = (key.as_bytes().len(), usize::from(is_text));
        room[..BLOCK].copy_from_slice(key_block);
        room[key_end] = b'"';
        room[key_end + quote..][..BLOCK].copy_from_slice(block);
        room[key_end + quote + length] = b'"';
        key_end + length + 2 * quote
    });
    true
}

/// Appends an object member; `key` writes `,"KEY":`. Writes nothing and returns `false` if the value is missing or
/// null.
pub fn write_member(
    batch: &Batch,
    cell: Cell,
    time: &mut TimeWriter,
    lossy: &mut bool,
    out: &mut Vec<u8>,
    key: impl FnOnce(&mut Vec<u8>, &mut bool),
) -> bool {
    match cell {
        Cell::Text(span) => {
            key(out, lossy);
            out.push(b'"');
            *lossy |= text(batch, span, out);
            out.push(b'"');
        }
        _ if is_absent(batch.cell_value(cell)) => return false,
        _ => {
            key(out, lossy);
            *lossy |= write_value(batch.cell_value(cell), time, out);
        }
    }
    true
}

/// Whether valid JSON is a number without white space around it.
#[inline(always)]
fn is_number(json: &[u8]) -> bool {
    json.first().is_some_and(u8::is_ascii_digit) & json.last().is_some_and(u8::is_ascii_digit)
}

fn constant(constant: &Constant, name: &PaddedText, time: &mut TimeWriter, out: &mut Vec<u8>) -> bool {
    if is_absent(constant.as_value()) {
        return false;
    }
    name.append_to(out);
    write_value(constant.as_value(), time, out);
    true
}

/// Appends a JSON value on one line. Raw newlines only occur as whitespace between tokens, so replacing them is safe.
fn json(value: &[u8], out: &mut Vec<u8>) -> bool {
    if is_number(value) {
        out.extend_from_slice(value);
        return false;
    }
    if !is_utf8(value) {
        out.push(b'"');
        escape_into(value, out);
        out.push(b'"');
        return true;
    }
    let start = out.len();
    out.extend_from_slice(value);
    for byte in &mut out[start..] {
        // The compiler vectorises only a store without a condition.
        *byte = if matches!(*byte, b'\n' | b'\r') { b' ' } else { *byte };
    }
    false
}

/// Appends any value as JSON.
pub fn value(value: Value<'_>, out: &mut Vec<u8>) {
    write_value(value, &mut TimeWriter::default(), out);
}

/// Like [`value`], with a cache for times. Returns whether invalid bytes were replaced.
pub fn write_value(value: Value<'_>, time: &mut TimeWriter, out: &mut Vec<u8>) -> bool {
    match value {
        Value::Missing => out.extend_from_slice(b"null"),
        Value::Json(text) => return json(text, out),
        Value::Escaped(text) => write_quoted(text, out),
        Value::Text(text) if is_short_and_plain(text) => write_quoted(text, out),
        Value::Text(text) => {
            out.push(b'"');
            escape_into(text, out);
            out.push(b'"');
            return std::str::from_utf8(text).is_err();
        }
        Value::Int(n) => write!(out, "{n}").expect("writing to a Vec cannot fail"),
        Value::Bytes(n) => write!(out, "{n}").expect("writing to a Vec cannot fail"),
        Value::Float(n) => write!(out, "{n:?}").expect("writing to a Vec cannot fail"),
        Value::Bool(yes) => out.extend_from_slice(if yes { b"true" } else { b"false" }),
        Value::Level(level) => write_quoted(level.as_str().as_bytes(), out),
        Value::Time(t) => {
            out.push(b'"');
            time.write(t, out);
            out.push(b'"');
        }
        Value::Duration(ns) => milliseconds(ns, out),
    }
    false
}

#[inline(always)]
fn write_quoted(escaped: &[u8], out: &mut Vec<u8>) {
    out.push(b'"');
    out.extend_from_slice(escaped);
    out.push(b'"');
}

/// Appends nanoseconds as a number of milliseconds: `1201.57`, `0.000941`, `3`.
pub fn milliseconds(ns: Nanos, out: &mut Vec<u8>) {
    if ns < 0 {
        out.push(b'-');
    }
    let ns = ns.unsigned_abs();
    write!(out, "{}", ns / 1_000_000).expect("writing to a Vec cannot fail");
    let mut fraction = ns % 1_000_000;
    if fraction == 0 {
        return;
    }
    let mut digits = *b".000000";
    for digit in digits[1..].iter_mut().rev() {
        *digit = b'0' + (fraction % 10) as u8;
        fraction /= 10;
    }
    let end = digits.iter().rposition(|&d| d != b'0').map_or(0, |at| at + 1);
    out.extend_from_slice(&digits[..end]);
}

/// Appends the member with the whole record as Base64, for records in which invalid UTF-8 was replaced.
pub fn raw_base64(batch: &Batch, row: &Row, out: &mut Vec<u8>) {
    let mut scratch = Vec::new();
    let raw = batch.text.plain(row.raw, &mut scratch);
    out.extend_from_slice(b",\"raw_base64\":\"");
    let at = out.len();
    out.resize(at + base64::encoded_len(raw.len(), true).unwrap_or(0), 0);
    let length = STANDARD.encode_slice(raw, &mut out[at..]).expect("the buffer has the encoded length");
    out.truncate(at + length);
    out.push(b'"');
}

/// Appends an id as 32 hex digits.
pub fn hex(id: EventId, out: &mut Vec<u8>) {
    out.extend_from_slice(&hex_digits(id));
}

/// An id as hex digits.
#[inline]
pub fn hex_digits(id: EventId) -> [u8; 32] {
    let mut digits = [0; 32];
    dispatch!(fearless_simd::Level::baseline(), simd => {
        let bytes = u8x16::from_slice(simd, &id.0.to_be_bytes());
        let high = bytes >> 4;
        let low = bytes & 15;
        for (half, values) in digits.as_chunks_mut::<16>().0.iter_mut().zip([high.zip_low(low), high.zip_high(low)]) {
            *half = values.simd_gt(9).select(values + (b'a' - 10), values + b'0').into();
        }
    });
    digits
}

#[cfg(test)]
mod tests;
