//! Encodes an event as one line of JSON. This is the export format of `mcpp logs` and of every sink that writes JSON.
//!
//! * Key order:
//!   `timestamp level message deployment template container stream tool tool_call tool_error tool_duration_ms event.kind cut`,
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

use std::cell::RefCell;
use std::io::Write as _;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use rustc_hash::FxHashMap;

use crate::event::escape::{escape_into, is_escaped};
use crate::event::time::TimeWriter;
use crate::event::{
    Batch, Cell, Column, Constant, Event, EventId, Field, NO_TIME, Nanos, Row, RowFlags, Span, Value,
};

mod key_collisions;

use key_collisions::{KeyCollisions, UnescapedKeys};

/// Keys reserved for mcpp, even if an event lacks them. A consumer of `tool_call` or `level` must never get a record's
/// unrelated field of that name.
const RESERVED: [&str; 15] = [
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
    "tool_duration_ms",
    "event.kind",
    "cut",
    "raw_base64",
    "id",
];

/// Columns with a fixed position, in order.
const LEADING_COLUMNS: [Field; 5] =
    [Field::TOOL_NAME, Field::TOOL_CALL, Field::TOOL_ERROR, Field::TOOL_DURATION, Field::EVENT_KIND];

/// Records with more fields are deduplicated with a hash set.
const MAX_LINEAR_FIELDS: usize = 32;

thread_local! {
    static ENCODER: RefCell<Encoder> = RefCell::default();
}

/// Appends an event as a line of JSON, newline included; with `id` as its last key where one is given.
pub fn encode(event: &Event<'_>, id: Option<EventId>, out: &mut Vec<u8>) {
    ENCODER.with_borrow_mut(|encoder| encoder.encode(event, id, out));
}

/// Per-thread caches.
#[derive(Default)]
struct Encoder {
    time: TimeWriter,
    /// The rendered `,"NAME":` of each column.
    names: FxHashMap<Field, Box<[u8]>>,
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
    fn encode(&mut self, event: &Event<'_>, id: Option<EventId>, out: &mut Vec<u8>) {
        let (batch, row) = (event.batch, event.row());
        let start = out.len();
        let mut written = WrittenKeys { reserved: bit("message"), columns: 0, lossy: false };
        // Every member starts with a comma; the first comma is replaced by the opening brace.
        let time = if row.timestamp == NO_TIME { row.engine_time } else { row.timestamp };
        if time != NO_TIME {
            out.extend_from_slice(b",\"timestamp\":\"");
            self.time.write(time, out);
            out.push(b'"');
            written.reserved |= bit("timestamp");
        }
        if let Some(level) = row.level {
            out.extend_from_slice(b",\"level\":\"");
            out.extend_from_slice(level.as_str().as_bytes());
            out.push(b'"');
            written.reserved |= bit("level");
        }
        out.extend_from_slice(b",\"message\":\"");
        written.lossy |= text(batch, row.message, out);
        out.push(b'"');
        let origin = batch.origin(row);
        out.extend_from_slice(&origin.json);
        if let Some(stream) = row.stream.as_str() {
            out.extend_from_slice(b",\"stream\":\"");
            out.extend_from_slice(stream.as_bytes());
            out.push(b'"');
            written.reserved |= bit("stream");
        }
        self.write_columns(event, &mut written, out);
        if row.fields_len > 0 {
            self.write_record_fields(event, &mut written, id.is_some(), out);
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
        if !columns.is_empty() {
            for field in LEADING_COLUMNS {
                if let Some(at) = columns.iter().position(|(f, _)| *f == field) {
                    self.write_column(batch, row, at, written, out);
                }
            }
        }
        if event.row().flags.has(RowFlags::TRUNCATED) {
            out.extend_from_slice(b",\"cut\":true");
            written.reserved |= bit("cut");
        }
        if columns.is_empty() {
            return;
        }
        if let Some(at) = columns.iter().position(|(f, _)| *f == Field::LOGGER) {
            self.write_column(batch, row, at, written, out);
        }
        for (at, (field, _)) in columns.iter().enumerate() {
            let already_written = LEADING_COLUMNS.contains(field)
                || matches!(*field, Field::LOGGER | Field::DEPLOYMENT | Field::TEMPLATE | Field::CONTAINER);
            if !already_written {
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
        let name = self.names.entry(*field).or_insert_with(|| render_key(*field));
        if name.is_empty() {
            return;
        }
        let wrote = match column {
            Column::All(constant) => self::constant(constant, name, out),
            Column::Sparse(cells) => match cells.binary_search_by_key(&row, |(r, _)| *r) {
                Ok(at) => {
                    write_member(batch, cells[at].1, &mut self.time, &mut written.lossy, out, |out, _| {
                        out.extend_from_slice(name);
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

    fn write_record_fields(
        &mut self,
        event: &Event<'_>,
        written: &mut WrittenKeys,
        with_id: bool,
        out: &mut Vec<u8>,
    ) {
        let (batch, row) = (event.batch, event.row());
        let pairs = batch.record_fields(row);
        let extracted = row.flags.has(RowFlags::EXTRACTED);
        let collisions = KeyCollisions { event, written, extracted, with_id, names: &self.names };
        let needs_slow_path = pairs.len() > MAX_LINEAR_FIELDS
            || pairs.iter().any(|pair| {
                let key = batch.text.stored(pair.key);
                key.starts_with(b"record.")
                    || pair.key.is_escaped() && memchr::memchr(b'\\', key).is_some()
                    || !key.is_ascii() && std::str::from_utf8(key).is_err()
            });
        let mut lossy = false;
        if needs_slow_path {
            let keys = UnescapedKeys::new(batch, pairs);
            for (at, pair) in pairs.iter().enumerate() {
                if keys.is_last(at) && !collisions.repeats_tool_name(pair) {
                    let prefix = keys.collides(at, &collisions);
                    write_member(batch, pair.value, &mut self.time, &mut lossy, out, |out, lossy| {
                        *lossy |= write_record_key(batch, pair.key, prefix, out);
                    });
                }
            }
        } else {
            let mut fingerprints = [0u32; MAX_LINEAR_FIELDS];
            for (slot, pair) in fingerprints.iter_mut().zip(pairs) {
                *slot = fingerprint(batch.text.stored(pair.key));
            }
            for (at, pair) in pairs.iter().enumerate() {
                let key = batch.text.stored(pair.key);
                let is_overridden = (at + 1..pairs.len()).any(|later| {
                    fingerprints[later] == fingerprints[at] && batch.text.stored(pairs[later].key) == key
                });
                if is_overridden || collisions.repeats_tool_name(pair) {
                    continue;
                }
                let prefix = collisions.collides(key);
                write_member(batch, pair.value, &mut self.time, &mut lossy, out, |out, lossy| {
                    *lossy |= write_record_key(batch, pair.key, prefix, out);
                });
            }
        }
        written.lossy |= lossy;
    }
}

fn fingerprint(key: &[u8]) -> u32 {
    let byte = |at: usize| key.get(at).copied().map_or(0, u32::from);
    (key.len() as u32) << 24 | byte(0) << 16 | byte(key.len() / 2) << 8 | byte(key.len().wrapping_sub(1))
}

fn bit(name: &str) -> u32 {
    RESERVED.iter().position(|reserved| *reserved == name).map_or(0, |at| 1 << at)
}

fn render_key(field: Field) -> Box<[u8]> {
    let name = field.known().map_or_else(|| field.name(), |known| known.json);
    if name.is_empty() {
        return Box::default();
    }
    let mut out = b",\"".to_vec();
    // Prefix a user column with a reserved name, to keep keys unique.
    if field.known().is_none() && RESERVED.contains(&name) {
        out.extend_from_slice(b"record.");
    }
    escape_into(name.as_bytes(), &mut out);
    out.extend_from_slice(b"\":");
    out.into_boxed_slice()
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
pub fn text(batch: &Batch, span: Span, out: &mut Vec<u8>) -> bool {
    let stored = batch.text.stored(span);
    if span.is_escaped() {
        debug_assert!(is_escaped(stored), "a span marked as escaped is valid JSON string content");
        out.extend_from_slice(stored);
        return false;
    }
    escape_into(stored, out);
    !stored.is_ascii() && std::str::from_utf8(stored).is_err()
}

/// Appends an object member; `key` writes `,"KEY":`. Writes nothing and returns `false` if the value is missing or
/// null.
fn write_member(
    batch: &Batch,
    cell: Cell,
    time: &mut TimeWriter,
    lossy: &mut bool,
    out: &mut Vec<u8>,
    key: impl FnOnce(&mut Vec<u8>, &mut bool),
) -> bool {
    match cell {
        Cell::Missing => return false,
        Cell::Float(number) if !number.is_finite() => return false,
        Cell::Time(NO_TIME) => return false,
        Cell::Json(span) if matches!(batch.text.stored(span), b"null" | b"") => return false,
        _ => key(out, lossy),
    }
    match cell {
        Cell::Text(span) => {
            out.push(b'"');
            *lossy |= text(batch, span, out);
            out.push(b'"');
        }
        Cell::Json(span) => *lossy |= json(batch.text.stored(span), out),
        other => scalar(batch.cell_value(other), time, out),
    }
    true
}

fn constant(constant: &Constant, name: &[u8], out: &mut Vec<u8>) -> bool {
    match constant {
        Constant::Json(text) if matches!(&**text, "null" | "") => return false,
        Constant::Float(number) if !number.is_finite() => return false,
        _ => out.extend_from_slice(name),
    }
    match constant {
        Constant::Text(text) => {
            out.push(b'"');
            escape_into(text.as_bytes(), out);
            out.push(b'"');
        }
        Constant::Json(text) => {
            json(text.as_bytes(), out);
        }
        other => scalar(other.as_value(), &mut TimeWriter::default(), out),
    }
    true
}

/// Appends a JSON value on one line. Raw newlines only occur as whitespace between tokens, so replacing them is safe.
pub(super) fn json(value: &[u8], out: &mut Vec<u8>) -> bool {
    if std::str::from_utf8(value).is_err() {
        out.push(b'"');
        escape_into(value, out);
        out.push(b'"');
        return true;
    }
    let start = out.len();
    out.extend_from_slice(value);
    for byte in &mut out[start..] {
        if matches!(*byte, b'\n' | b'\r') {
            *byte = b' ';
        }
    }
    false
}

/// Appends any value as JSON.
pub fn value(value: Value<'_>, out: &mut Vec<u8>) {
    match value {
        Value::Missing => out.extend_from_slice(b"null"),
        Value::Json(text) => _ = json(text, out),
        Value::Escaped(text) => out.extend([b"\"", text, b"\""].into_iter().flatten()),
        Value::Text(text) => {
            out.push(b'"');
            escape_into(text, out);
            out.push(b'"');
        }
        other => scalar(other, &mut TimeWriter::default(), out),
    }
}

pub(super) fn scalar(value: Value<'_>, time: &mut TimeWriter, out: &mut Vec<u8>) {
    match value {
        Value::Int(n) => write!(out, "{n}").expect("writing to a Vec cannot fail"),
        Value::Bytes(n) => write!(out, "{n}").expect("writing to a Vec cannot fail"),
        Value::Float(n) => write!(out, "{n:?}").expect("writing to a Vec cannot fail"),
        Value::Bool(yes) => out.extend_from_slice(if yes { b"true" } else { b"false" }),
        Value::Level(level) => write!(out, "\"{level}\"").expect("writing to a Vec cannot fail"),
        Value::Time(t) => {
            out.push(b'"');
            time.write(t, out);
            out.push(b'"');
        }
        Value::Duration(ns) => milliseconds(ns, out),
        Value::Missing | Value::Text(_) | Value::Escaped(_) | Value::Json(_) => {
            unreachable!("callers pass only numbers, booleans, levels and times")
        }
    }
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

fn raw_base64(batch: &Batch, row: &Row, out: &mut Vec<u8>) {
    let mut scratch = Vec::new();
    let raw = batch.text.plain(row.raw, &mut scratch);
    out.extend_from_slice(b",\"raw_base64\":\"");
    let at = out.len();
    out.resize(at + base64::encoded_len(raw.len(), true).unwrap_or(0), 0);
    let length = STANDARD.encode_slice(raw, &mut out[at..]).expect("the buffer has the encoded length");
    out.truncate(at + length);
    out.push(b'"');
}

/// Lookup table from a byte to its two hex digits.
const HEX: [[u8; 2]; 256] = {
    let digits = b"0123456789abcdef";
    let mut all = [[0; 2]; 256];
    let mut byte = 0;
    while byte < all.len() {
        all[byte] = [digits[byte >> 4], digits[byte & 15]];
        byte += 1;
    }
    all
};

/// Appends an id as 32 hex digits.
pub fn hex(id: EventId, out: &mut Vec<u8>) {
    let digits = id.0.to_be_bytes().map(|byte| HEX[usize::from(byte)]);
    out.extend_from_slice(digits.as_flattened());
}

#[cfg(test)]
mod tests;
