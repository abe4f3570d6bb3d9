//! JSON records with the time, level or logger in a nested object.

use super::{JsonRecord, PickedMembers, read_level, read_time, scalar, shift};
use crate::base::event::json::{self, JsonMember, JsonType};
use crate::base::event::{Level, Span, Value};
use crate::base::lexer::timestamp::TimeReader;
use crate::pipeline::grammar::formats;
use crate::pipeline::grammar::key_aliases::{KeyRole, role};
use crate::pipeline::grammar::level_scale::LevelScale;

/// ECS: `"log":{"level":"INFO","logger":"x"}`. Other formats nest the whole record under `log`.
pub(super) fn read_log(
    text: &[u8],
    span: Span,
    m: JsonMember,
    inner: &mut Vec<JsonMember>,
    iso: &mut TimeReader,
    scale: LevelScale,
    doc: &mut JsonRecord,
) {
    inner.clear();
    let base = m.value.0;
    json::members(&text[base..m.value.1], |f| inner.push(shift(f, base)));
    for f in inner {
        match role(&text[f.key.0..f.key.1]) {
            Some(KeyRole::Level(0)) if doc.level.is_none() => set_level(text, span, *f, scale, doc),
            Some(KeyRole::Logger(0)) if doc.extra.logger.is_empty() && f.kind == JsonType::String => {
                doc.extra.logger = scalar(span, *f);
            }
            Some(KeyRole::Message(0)) if doc.message.is_none() && f.kind == JsonType::String => {
                doc.message = Some(scalar(span, *f));
            }
            Some(KeyRole::Time(0)) if doc.time.is_none() => doc.time = read_time(text, f, iso),
            _ => {}
        }
    }
}

fn set_level(text: &[u8], span: Span, m: JsonMember, scale: LevelScale, doc: &mut JsonRecord) {
    if let Some((level, level_member)) = read_level(text, &m, scale) {
        doc.level = Some(level);
        doc.extra.level_text = scalar(span, level_member);
    }
}

/// loguru's `serialize=True`: `"record":{"level":{"name":"INFO"},"message":"…","name":"…","time":{"timestamp":1.5}}`.
pub(super) fn read_record(
    text: &[u8],
    span: Span,
    m: JsonMember,
    inner: &mut Vec<JsonMember>,
    scale: LevelScale,
    doc: &mut JsonRecord,
) {
    inner.clear();
    let base = m.value.0;
    json::members(&text[base..m.value.1], |f| inner.push(shift(f, base)));
    for f in inner {
        let value = &text[f.value.0..f.value.1];
        match (&text[f.key.0..f.key.1], f.kind) {
            (b"message", JsonType::String) if doc.message.is_none() => doc.message = Some(scalar(span, *f)),
            (b"name", JsonType::String) if doc.extra.logger.is_empty() => doc.extra.logger = scalar(span, *f),
            (b"level", JsonType::Object) if doc.level.is_none() => set_level(text, span, *f, scale, doc),
            (b"time", JsonType::Object) if doc.time.is_none() => {
                doc.time = match json::get_path(value, b"timestamp") {
                    Value::Float(seconds) => formats::parse_epoch_float(seconds),
                    Value::Int(seconds) => formats::parse_epoch(seconds),
                    _ => None,
                };
            }
            _ => {}
        }
    }
}

/// Serilog: `"Properties":{"SourceContext":"Acme.Tools"}`.
pub(super) fn read_properties(text: &[u8], span: Span, m: JsonMember, doc: &mut JsonRecord) {
    let base = m.value.0;
    json::members(&text[base..m.value.1], |f| {
        let f = shift(f, base);
        let is_name = &text[f.key.0..f.key.1] == b"SourceContext" && f.kind == JsonType::String;
        if is_name && doc.extra.logger.is_empty() {
            doc.extra.logger = scalar(span, f);
        }
    });
}

/// MongoDB: `{"t":{"$date":"…"},"s":"E","c":"STORAGE","id":20557,"ctx":"x","msg":"text"}`.
pub(super) fn read_mongodb(
    text: &[u8],
    span: Span,
    members: &[(JsonMember, Option<KeyRole>)],
    doc: &mut JsonRecord,
    picked: &mut PickedMembers,
) {
    let value = |at: usize, name: &[u8], kind: JsonType| {
        let (m, _) = members.get(at)?;
        (&text[m.key.0..m.key.1] == name && m.kind == kind).then_some(*m)
    };
    let (Some(t), Some(s), Some(c)) = (
        value(0, b"t", JsonType::Object),
        value(1, b"s", JsonType::String),
        value(2, b"c", JsonType::String),
    ) else {
        return;
    };
    let (Value::Text(date) | Value::Escaped(date)) = json::get_path(&text[t.value.0..t.value.1], b"$date")
    else {
        return;
    };
    doc.time = formats::parse_time(date);
    doc.level = match &text[s.value.0 + 1..s.value.1 - 1] {
        b"F" => Some(Level::Fatal),
        b"E" => Some(Level::Error),
        b"W" => Some(Level::Warn),
        b"I" => Some(Level::Info),
        [b'D', ..] => Some(Level::Debug),
        _ => None,
    };
    (doc.extra.level_text, doc.extra.logger) = (scalar(span, s), scalar(span, c));
    (picked.time, picked.level, picked.logger) = (0, 1, 2);
}
