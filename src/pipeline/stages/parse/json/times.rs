//! Timestamps in JSON records: strings, numbers and objects.

use super::{JsonReader, push_pair};
use crate::base::event::json::{self, JsonMember, JsonType};
use crate::base::event::{Batch, Row, Span, Value};
use crate::base::lexer::timestamp::{LineTime, TimeReader, parse_epoch_text, parse_time};
use crate::pipeline::grammar::key_aliases::{KeyRole, role};

impl JsonReader {
    /// Keeps a timestamp that was rejected as the event time as a record field. The document's fields must be the last
    /// in the batch.
    #[cold]
    pub fn keep_time_as_field(&mut self, batch: &mut Batch, row: &mut Row, span: Span, time: LineTime) {
        let span = batch.text.make_plain(span);
        let text = batch.text.stored(span);
        let mut found = None;
        json::members(text, |m| {
            let is_time = matches!(role(&text[m.key.0..m.key.1]), Some(KeyRole::Time(_)));
            if is_time && found.is_none() && read_time(text, &m, &mut self.iso) == Some(time) {
                found = Some(m);
            }
        });
        let Some(member) = found else { return };
        if row.fields_len == 0 {
            row.fields_start = batch.pairs.len() as u32;
        }
        push_pair(&mut batch.pairs, span, member, text);
        row.fields_len = row.fields_len.saturating_add(1);
    }
}

/// Whether a time has no fraction: `"2026-01-27T16:47:30Z"`, `1769532450`.
pub(super) fn is_in_seconds(value: &[u8]) -> bool {
    if value.iter().rev().any(|b| matches!(b, b'.' | b',')) {
        return false;
    }
    let digits = value.iter().filter(|b| b.is_ascii_digit()).count();
    digits + 2 < value.len() || digits <= 10
}

/// Reads a member as a time.
#[inline(always)]
pub(super) fn read_time(text: &[u8], m: &JsonMember, iso: &mut TimeReader) -> Option<LineTime> {
    let value = &text[m.value.0..m.value.1];
    match m.kind {
        JsonType::String => {
            let value = &value[1..value.len() - 1];
            iso.read(value).or_else(|| parse_time(value)).or_else(|| parse_epoch_text(value))
        }
        JsonType::Number => parse_epoch_text(value),
        JsonType::Object => {
            // log4j2 and Google use separate seconds and nanoseconds.
            let number = |name: &[u8]| match json::get_path(value, name) {
                Value::Int(n) => Some(n),
                _ => None,
            };
            let seconds = number(b"epochSecond").or_else(|| number(b"seconds"))?;
            let nanos = number(b"nanoOfSecond").or_else(|| number(b"nanos")).unwrap_or(0);
            seconds.checked_mul(crate::base::event::SECOND)?.checked_add(nanos).map(LineTime::Known)
        }
        _ => None,
    }
}

/// Reads `start_time` in an access log record such as Envoy's. In other documents it is data, like a meeting's start.
pub(super) fn read_request_start(
    text: &[u8],
    members: &[(JsonMember, Option<KeyRole>)],
    iso: &mut TimeReader,
) -> Option<LineTime> {
    let find = |key: &[u8]| members.iter().map(|(m, _)| m).find(|m| &text[m.key.0..m.key.1] == key);
    find(b"response_code")?;
    read_time(text, find(b"start_time")?, iso)
}
