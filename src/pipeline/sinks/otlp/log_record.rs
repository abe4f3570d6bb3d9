//! Writes an event as the protobuf of a `LogRecord`, without building the message.
//!
//! * Fields follow in the order of their numbers and defaults are omitted, so the bytes equal those of `prost`.
//! * Attribute names are unique. A record field whose name is taken becomes `record.NAME`.
//! * If invalid UTF-8 was replaced, the raw record's bytes go into `log.record.original`.

use std::borrow::Cow;
use std::cell::RefCell;

use prost::Message as _;

use crate::base::event::{Event, EventId, Field, NO_TIME, Nanos, RowFlags, Value};
use crate::base::lexer::short_text::{PaddedText, append_prefix, leading_digits};
use crate::base::net::otlp::{otlp_name, scope_fields, severity};
use crate::base::text::event_fields::{CustomFieldWriter, ShortValue};
use crate::base::text::field_names::{NameId, NameInfo, NameTable};
use crate::base::text::template::to_utf8;
use crate::base::text::{event_fields, ndjson};
use crate::pipeline::sinks::shared::protobuf::{
    begin_field, begin_pair, field_len, varint_len, write_field, write_varint,
};

use super::record::{SPAN_ID, TRACE_ID, parse_hex, to_any_value};

/// Fields that become attributes.
const ATTRIBUTES: [Field; 7] = [
    Field::STREAM,
    Field::TOOL_NAME,
    Field::TOOL_CALL,
    Field::TOOL_ERROR,
    Field::TOOL_FAULT,
    Field::TOOL_DURATION,
    Field::EVENT_KIND,
];

/// Record fields in which tracing libraries write the trace flags.
const TRACE_FLAGS: [&str; 2] = ["trace_flags", "traceFlags"];

/// The tags of `LogRecord` and `AnyValue`.
pub(super) mod tag {
    pub const TIME: u8 = 0x09;
    pub const SEVERITY_NUMBER: u8 = 0x10;
    pub const SEVERITY_TEXT: u8 = 0x1a;
    pub const BODY: u8 = 0x2a;
    pub const ATTRIBUTE: u8 = 0x32;
    pub const FLAGS: u8 = 0x45;
    pub const TRACE_ID: u8 = 0x4a;
    pub const SPAN_ID: u8 = 0x52;
    pub const OBSERVED_TIME: u8 = 0x59;

    pub const STRING: u8 = 0x0a;
    pub const INT: u8 = 0x18;
    pub const BYTES: u8 = 0x3a;
}

thread_local! {
    static NAMES: RefCell<NameTable<AttributeName>> = RefCell::default();
}

/// Where a field goes if its value is valid there.
#[derive(Clone, Copy)]
enum KeyUse {
    Attribute,
    TraceId,
    SpanId,
    TraceFlags,
    /// A part of the scope, if the event was received with one.
    Scope,
}

struct AttributeName {
    padded: PaddedText,
    key_use: KeyUse,
}

impl NameInfo for AttributeName {
    fn new(name: &str) -> AttributeName {
        let key_use = match name {
            _ if TRACE_ID.contains(&name) => KeyUse::TraceId,
            _ if SPAN_ID.contains(&name) => KeyUse::SpanId,
            _ if TRACE_FLAGS.contains(&name) => KeyUse::TraceFlags,
            scope_fields::VERSION | scope_fields::ATTRIBUTES | scope_fields::SCHEMA_URL => KeyUse::Scope,
            _ => KeyUse::Attribute,
        };
        AttributeName { padded: PaddedText::new(name.as_bytes()), key_use }
    }
}

/// The trace that a record's fields name.
#[derive(Default)]
struct TraceContext {
    trace_id: Option<Vec<u8>>,
    span_id: Option<Vec<u8>>,
    flags: u8,
}

impl TraceContext {
    /// Takes a part that is still unset from a field; returns whether the field was used.
    #[inline(always)]
    fn set(&mut self, key: KeyUse, value: Value<'_>, scratch: &mut Vec<u8>) -> bool {
        let mut parse = |count| parse_hex(&to_utf8(value, scratch), count);
        match key {
            KeyUse::TraceId if self.trace_id.is_none() => parse(16).map(|id| self.trace_id = Some(id)),
            KeyUse::SpanId if self.span_id.is_none() => parse(8).map(|id| self.span_id = Some(id)),
            // Two hex digits, as in W3C Trace Context.
            KeyUse::TraceFlags if self.flags == 0 => parse(1).map(|flags| self.flags = flags[0]),
            _ => None,
        }
        .is_some()
    }

    fn write(&self, out: &mut Vec<u8>) {
        if self.flags != 0 {
            out.extend_from_slice(&[tag::FLAGS, self.flags, 0, 0, 0]);
        }
        self.trace_id.iter().for_each(|id| write_field(tag::TRACE_ID, id, out));
        self.span_id.iter().for_each(|id| write_field(tag::SPAN_ID, id, out));
    }
}

/// Appends the log record. Its time stays unset if the event has none; `original` adds the raw record.
pub fn write(event: &Event<'_>, id: EventId, original: bool, scratch: &mut Vec<u8>, out: &mut Vec<u8>) {
    let row = event.row();
    write_time(tag::TIME, if row.timestamp == NO_TIME { row.engine_time } else { row.timestamp }, out);
    if let Some(level) = row.level {
        out.extend_from_slice(&[tag::SEVERITY_NUMBER, severity(level) as u8]);
    }
    match (&*to_utf8(event_fields::known(event, Field::LEVEL_TEXT), scratch), row.level) {
        (b"", None) => {}
        (b"", Some(level)) => write_field(tag::SEVERITY_TEXT, level.as_str().as_bytes(), out),
        (text, _) => write_field(tag::SEVERITY_TEXT, text, out),
    }
    let has_scope = row.flags.has(RowFlags::OTLP);
    let mut writer = ValueWriter { scratch, out, has_scope, lossy: false, trace: TraceContext::default() };
    let body = to_utf8(event_fields::known(event, Field::MESSAGE), writer.scratch);
    writer.lossy = matches!(body, Cow::Owned(_));
    begin_field(tag::BODY, field_len(body.len()), writer.out);
    write_field(tag::STRING, &body, writer.out);
    NAMES.with_borrow_mut(|names| writer.write_attributes(event, id, original, names));
    writer.trace.write(writer.out);
    write_time(
        tag::OBSERVED_TIME,
        if row.engine_time == NO_TIME { event.batch.read_at } else { row.engine_time },
        out,
    );
}

/// Writes a time, unless it is missing or not after the epoch.
fn write_time(tag: u8, time: Nanos, out: &mut Vec<u8>) {
    if time > 0 {
        out.push(tag);
        out.extend_from_slice(&time.to_le_bytes());
    }
}

struct ValueWriter<'a> {
    scratch: &'a mut Vec<u8>,
    out: &'a mut Vec<u8>,
    /// The event was received with a scope, which its frame's header has.
    has_scope: bool,
    /// Some text was not UTF-8.
    lossy: bool,
    /// The fields that are no attributes.
    trace: TraceContext,
}

impl CustomFieldWriter<AttributeName> for ValueWriter<'_> {
    fn write(&mut self, names: &mut NameTable<AttributeName>, name: NameId, value: Value<'_>) {
        let key_use = names[name].info.key_use;
        let is_in_scope = self.has_scope && matches!(key_use, KeyUse::Scope);
        if !is_in_scope && !self.trace.set(key_use, value, self.scratch) {
            self.write_attribute(names, name, value);
        }
    }

    #[inline(always)]
    fn write_short(
        &mut self,
        names: &mut NameTable<AttributeName>,
        name: NameId,
        value: ShortValue<'_>,
    ) -> bool {
        if !matches!(names[name].info.key_use, KeyUse::Attribute) {
            return false;
        }
        if value.is_text {
            begin_pair(tag::ATTRIBUTE, take_free(names, name), value.length + 2, self.out);
            self.out.extend([tag::STRING, value.length as u8]);
            append_prefix(value.block, value.length, self.out);
            return true;
        }

        let Some(number) = as_natural(value) else { return false };
        begin_pair(tag::ATTRIBUTE, take_free(names, name), 1 + varint_len(number), self.out);
        self.out.push(tag::INT);
        write_varint(number, self.out);
        true
    }
}

impl ValueWriter<'_> {
    fn write_attributes(
        &mut self,
        event: &Event<'_>,
        id: EventId,
        original: bool,
        names: &mut NameTable<AttributeName>,
    ) {
        names.begin();
        names.read_keys(event);
        let name = names.field(Field::ID, || otlp_name(Field::ID).into());
        self.write_attribute(names, name, Value::Text(&ndjson::hex_digits(id)));
        for field in ATTRIBUTES {
            let value = event_fields::known(event, field);
            if !matches!(value, Value::Missing) {
                let name = names.field(field, || otlp_name(field).into());
                self.write_attribute(names, name, value);
            }
        }
        if event.row().flags.has(RowFlags::TRUNCATED) {
            let name = names.intern("log.record.cut");
            self.write_attribute(names, name, Value::Bool(true));
        }
        event_fields::for_each_custom(event, names, self);
        let raw_name =
            (self.lossy || original).then(|| names.field(Field::RAW, || otlp_name(Field::RAW).into()));
        if let Some(name) = raw_name.filter(|name| names.take(*name)) {
            let raw = event.batch.text.plain(event.row().raw, self.scratch);
            begin_pair(tag::ATTRIBUTE, &names[name].info.padded, field_len(raw.len()), self.out);
            write_field(
                if std::str::from_utf8(raw).is_ok() { tag::STRING } else { tag::BYTES },
                raw,
                self.out,
            );
        }
    }

    /// Writes an attribute under a free name, unless it has no value.
    #[inline(always)]
    fn write_attribute(&mut self, names: &mut NameTable<AttributeName>, name: NameId, value: Value<'_>) {
        if let Value::Text(_) | Value::Escaped(_) = value {
            let text = to_utf8(value, self.scratch);
            self.lossy |= matches!(text, Cow::Owned(_));
            begin_pair(tag::ATTRIBUTE, take_free(names, name), field_len(text.len()), self.out);
            write_field(tag::STRING, &text, self.out);
        } else if let Some(value) = to_any_value(value, &mut self.lossy) {
            begin_pair(tag::ATTRIBUTE, take_free(names, name), value.encoded_len(), self.out);
            value.encode_raw(self.out);
        }
    }
}

/// Takes the name, with as many prefixes as it needs to be free and not empty.
#[inline(always)]
fn take_free(names: &mut NameTable<AttributeName>, mut name: NameId) -> &PaddedText {
    if names[name].name.is_empty() || !names.take(name) {
        name = names.take_free(format!("record.{}", names[name].name), |name| name.insert_str(0, "record."));
    }
    &names[name].info.padded
}

/// A JSON number that consists of digits and fits an `i64`.
#[inline(always)]
fn as_natural(ShortValue { block, length, .. }: ShortValue<'_>) -> Option<u64> {
    // Nineteen digits cannot overflow.
    if length > leading_digits(block).min(19) || (block[0] == b'0') & (length > 1) {
        return None;
    }

    // The shift gives the first group leading zeros.
    let first = (length - 1) % 8 + 1;
    let start = parse_eight_digits(u64::from_le_bytes(*block.first_chunk()?) << (64 - 8 * first));
    let groups = block[first..length].as_chunks().0.iter();
    let number = groups
        .fold(start, |number, group| number * 100_000_000 + parse_eight_digits(u64::from_le_bytes(*group)));
    i64::try_from(number).is_ok().then_some(number)
}

/// Joins neighbouring digits, then pairs, then fours. The first digit is in the lowest byte.
#[inline(always)]
fn parse_eight_digits(word: u64) -> u64 {
    let pairs = (word & 0x0f0f_0f0f_0f0f_0f0f).wrapping_mul(10 << 8 | 1) >> 8;
    let fours = (pairs & 0x00ff_00ff_00ff_00ff).wrapping_mul(100 << 16 | 1) >> 16;
    (fours & 0xffff_0000_ffff).wrapping_mul(10_000 << 32 | 1) >> 32
}

#[cfg(test)]
mod tests;
