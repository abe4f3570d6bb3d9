//! Functions on text and lists.

use memchr::memmem;

use super::Invocation;
use crate::base::event::{Value, json};
use crate::base::lexer::encoding::searchable;
use crate::base::lexer::pattern::of_message;
use crate::base::text::template::write_value;
use crate::pipeline::expr::json_builder::JsonBuilder;
use crate::pipeline::expr::value::{elements, plain, within_limit};

pub(super) fn text<'a>(call: &Invocation<'a>, out: &'a mut Vec<u8>) -> Option<Value<'a>> {
    write_value(call.values[0], out);
    within_limit(out).map(Value::Text)
}

pub(super) fn lower<'a>(call: &Invocation<'a>, out: &'a mut Vec<u8>) -> Option<Value<'a>> {
    match call.text(0) {
        text if text.is_ascii() => out.extend(text.iter().map(u8::to_ascii_lowercase)),
        text => out.extend(String::from_utf8_lossy(text).to_lowercase().bytes()),
    }
    within_limit(out).map(Value::Text)
}

pub(super) fn upper<'a>(call: &Invocation<'a>, out: &'a mut Vec<u8>) -> Option<Value<'a>> {
    match call.text(0) {
        text if text.is_ascii() => out.extend(text.iter().map(u8::to_ascii_uppercase)),
        text => out.extend(String::from_utf8_lossy(text).to_uppercase().bytes()),
    }
    within_limit(out).map(Value::Text)
}

pub(super) fn trim<'a>(call: &Invocation<'a>, _: &'a mut Vec<u8>) -> Option<Value<'a>> {
    let text = call.text(0).trim_ascii();
    Some(Value::Text(std::str::from_utf8(text).map_or(text, |text| text.trim().as_bytes())))
}

pub(super) fn pattern<'a>(call: &Invocation<'a>, out: &'a mut Vec<u8>) -> Option<Value<'a>> {
    *out = of_message(&String::from_utf8_lossy(call.text(0))).into_bytes();
    within_limit(out).map(Value::Text)
}

/// The parts between separators. An empty separator occurs nowhere.
fn parts<'a>(text: &'a [u8], separator: &'a [u8]) -> impl Iterator<Item = &'a [u8]> {
    let ends = memmem::find_iter(text, separator).take_while(|_| !separator.is_empty()).chain([text.len()]);
    let mut start = 0;
    ends.map(move |end| &text[std::mem::replace(&mut start, end + separator.len())..end])
}

pub(super) fn replace<'a>(call: &Invocation<'a>, out: &'a mut Vec<u8>) -> Option<Value<'a>> {
    for (at, part) in parts(call.text(0), call.text(1)).enumerate() {
        if at > 0 {
            out.extend_from_slice(call.text(2));
        }
        out.extend_from_slice(part);
        within_limit(out)?;
    }
    Some(Value::Text(out))
}

pub(super) fn replace_regex<'a>(call: &Invocation<'a>, out: &'a mut Vec<u8>) -> Option<Value<'a>> {
    let (text, mut done) = (call.text(0), 0);
    for groups in call.compiled.regex.as_ref()?.captures_iter(&searchable(text)) {
        let whole = groups.get(0)?;
        // An empty match may be inside a character.
        if whole.is_empty() && text.get(whole.start()).is_some_and(|byte| !starts_character(*byte)) {
            continue;
        }
        out.extend_from_slice(&text[done..whole.start()]);
        done = whole.end();
        for (literal, group) in &call.compiled.replacement {
            out.extend_from_slice(literal.as_bytes());
            if let Some(found) = group.and_then(|group| groups.get(group)) {
                out.extend_from_slice(&text[found.range()]);
            }
            within_limit(out)?;
        }
    }
    out.extend_from_slice(&text[done..]);
    within_limit(out).map(Value::Text)
}

pub(super) fn capture<'a>(call: &Invocation<'a>, _: &'a mut Vec<u8>) -> Option<Value<'a>> {
    let text = call.text(0);
    let found = call.compiled.regex.as_ref()?.captures(&searchable(text))?.get(call.compiled.group)?.range();
    Some(Value::Text(&text[found]))
}

pub(super) fn split<'a>(call: &Invocation<'a>, out: &'a mut Vec<u8>) -> Option<Value<'a>> {
    let mut list = JsonBuilder::list(out);
    list.extend(parts(call.text(0), call.text(1)).map(Value::Text))?;
    Some(list.finish())
}

pub(super) fn join<'a>(call: &Invocation<'a>, out: &'a mut Vec<u8>) -> Option<Value<'a>> {
    let mut buffer = Vec::new();
    for (at, element) in elements(call.values[0])?.enumerate() {
        if at > 0 {
            out.extend_from_slice(call.text(1));
        }
        write_value(plain(Value::Json(element), &mut buffer).unwrap_or(Value::Missing), out);
        within_limit(out)?;
    }
    Some(Value::Text(out))
}

fn starts_character(byte: u8) -> bool {
    byte & 0xc0 != 0x80
}

fn character_offsets(text: &[u8]) -> impl Iterator<Item = usize> {
    (0..text.len()).filter(|at| starts_character(text[*at]))
}

/// The text of a value. A record's number counts as its digits, because logfmt cannot mark it as text.
fn as_text<'a>(value: Value<'a>, out: &'a mut Vec<u8>) -> &'a [u8] {
    if let Value::Text(text) = value {
        return text;
    }
    write_value(value, out);
    out
}

pub(super) fn slice<'a>(call: &Invocation<'a>, out: &'a mut Vec<u8>) -> Option<Value<'a>> {
    let positions = [call.integer_or(1, 0)?, call.integer_or(2, i64::MAX)?];
    let resolve = |len: usize| {
        let len = len as i64;
        positions.map(|at| (if at < 0 { len + at } else { at }).clamp(0, len) as usize)
    };
    if let Some(elements) = elements(call.values[0]) {
        let [start, end] = resolve(elements.clone().count());
        let mut list = JsonBuilder::list(out);
        list.extend(elements.take(end).skip(start).map(Value::Json))?;
        return Some(list.finish());
    }
    let text = as_text(call.values[0], out);
    let [start, end] = resolve(character_offsets(text).count())
        .map(|at| character_offsets(text).nth(at).unwrap_or(text.len()));
    Some(Value::Text(&text[start..end.max(start)]))
}

pub(super) fn length<'a>(call: &Invocation<'a>, out: &'a mut Vec<u8>) -> Option<Value<'a>> {
    let mut count = 0;
    match call.values[0] {
        Value::Json(object @ [b'{', ..]) => {
            json::members(object, |_| count += 1)?;
        }
        list @ Value::Json([b'[', ..]) => count = elements(list)?.count(),
        Value::Text(text) if text.is_ascii() => count = text.len(),
        other => count = character_offsets(as_text(other, out)).count(),
    }
    Some(Value::Int(count as i64))
}

pub(super) fn sha256<'a>(call: &Invocation<'a>, out: &'a mut Vec<u8>) -> Option<Value<'a>> {
    let digest = ring::digest::digest(&ring::digest::SHA256, call.text(0));
    let nibbles = digest.as_ref().iter().flat_map(|byte| [byte >> 4, byte & 15]);
    out.extend(nibbles.map(|nibble| b"0123456789abcdef"[usize::from(nibble)]));
    Some(Value::Text(out))
}
