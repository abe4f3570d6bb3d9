//! Syslog: RFC 3164 with or without priority, RFC 5424, and the RFC 3339 header of rsyslog and journalctl.
//!
//! * A level in the message's own header overrides the priority, which often only reflects the output stream.
//! * Structured data parameters become fields.

use std::ops::Range;

use super::logfmt;
use super::message::{KeyValuePolicy, finish};
use super::scanner::{LineScanner, is_name, level_at, word_end};
use super::{FieldValue, LineTime, ParsedLine, key_values, own_level, parse_nested};
use crate::event::Level;
use crate::lexer::key_value::{closing_quote, quoted_value};
use crate::lexer::timestamp;

/// `<165>…`: both RFCs.
pub(super) fn priority(f: &mut LineScanner) -> bool {
    if !prioritised_header(f) {
        return false;
    }
    let at = f.out.message.start;
    if f.extract_fields
        && !f.nested
        && let Some((level, word)) = own_level(&f.line[at..])
    {
        (f.out.level, f.out.level_text) = (Some(level), at + word.start..at + word.end);
    }
    true
}

fn prioritised_header(f: &mut LineScanner) -> bool {
    let digits = timestamp::count_digits(f.line, 1, 4);
    if digits == 0 || digits > 3 || f.at(1 + digits) != Some(b'>') {
        return false;
    }
    let Some(priority) = timestamp::number(f.line, 1, digits).filter(|priority| *priority < 192) else {
        return false;
    };
    f.out.level = Level::from_syslog((priority % 8) as u8);
    f.out.level_text = 1..1 + digits;
    let at = digits + 2;
    if f.starts(at, b"1 ") && rfc5424(f, at + 2) {
        f.add_field("syslog.facility", FieldValue::Int(priority / 8));
        return true;
    }
    let Some(stamp) = timestamp::parse_at(f.line, at) else { return tagged(f, at, false) };
    f.add_field("syslog.facility", FieldValue::Int(priority / 8));
    f.out.time = Some(stamp.time);
    f.at(stamp.end) == Some(b' ') && tagged(f, stamp.end + 1, true)
}

/// Parses the rest of `Nov 22 19:46:55 host app[12]: text` after the timestamp.
pub(super) fn unprioritised(f: &mut LineScanner, at: usize) -> bool {
    tagged(f, at, true) && f.has_logger()
}

/// `host app[12]: text` or `app[12]: text`.
fn tagged(f: &mut LineScanner, at: usize, host: bool) -> bool {
    let start = f.skip(at);
    let first = f.word_end(start);
    if level_at(f.line, start).is_none() && tag(f, start, first) {
        return parse_message(f, first);
    }
    let second = f.skip(first);
    let end = f.word_end(second);
    if host && level_at(f.line, start).is_none() && tag(f, second, end) {
        f.add_text("syslog.host", start..first);
        return parse_message(f, end);
    }
    parse_message(f, start)
}

/// Parses the tag `app[12]:`. The pid is optional, the colon is required.
fn tag(f: &mut LineScanner, at: usize, end: usize) -> bool {
    let Some(word) = f.line[at..end].strip_suffix(b":") else { return false };
    let name = word.iter().position(|c| *c == b'[').unwrap_or(word.len());
    if name == 0 || !word[..name].iter().all(|c| c.is_ascii_graphic() && *c != b':' && *c != b'=') {
        return false;
    }
    if name < word.len() {
        if !word.ends_with(b"]") {
            return false;
        }
        f.add_number("process.pid", at + name + 1..end - 2);
    }
    f.set_logger(at..at + name);
    true
}

/// Parses the message. Without a priority, it may start with a level.
fn parse_message(f: &mut LineScanner, at: usize) -> bool {
    let start = f.skip(at);
    if !f.has_level() {
        if let Some(word) = level_at(f.line, start).filter(|word| f.at(word.end) == Some(b':')) {
            f.set_level(start, word);
            return finish(f, "syslog", word.end + 1, KeyValuePolicy::Keep);
        }
        if let Some(word) = level_at(f.line, start + 1)
            && matches!((f.at(start), f.at(word.end)), (Some(b'['), Some(b']')) | (Some(b'<'), Some(b'>')))
        {
            f.set_level(start + 1, word);
            return finish(f, "syslog", word.end + 1, KeyValuePolicy::Keep);
        }
        if f.extract_fields && !f.nested && f.has_logger() && nested_header(f, start) {
            return true;
        }
    }
    finish(f, "syslog", start, KeyValuePolicy::Keep)
}

/// Parses a message that has its own header with a level: `app[12]: time=… level=error msg="x"`.
fn nested_header(f: &mut LineScanner, at: usize) -> bool {
    let (line, mut inner) = (&f.line[at..], ParsedLine::default());
    if !(logfmt::parse_line(line, false, &mut inner) || parse_nested(line, &mut inner))
        || inner.level.is_none()
    {
        return false;
    }
    let shift = |range: Range<usize>| range.start + at..range.end + at;
    let value = |found: FieldValue| match found {
        FieldValue::Text(range) => FieldValue::Text(shift(range)),
        FieldValue::Escaped(range) => FieldValue::Escaped(shift(range)),
        FieldValue::Json(range) => FieldValue::Json(shift(range)),
        number => number,
    };
    // The syslog timestamp may lack the year.
    if !matches!(f.out.time, Some(LineTime::Known(_) | LineTime::Local(_))) && inner.time.is_some() {
        f.out.time = inner.time;
    }
    (f.out.level, f.out.level_text) = (inner.level, shift(inner.level_text));
    if !inner.logger.is_empty() {
        let name = std::mem::replace(&mut f.out.logger, shift(inner.logger));
        f.add_text("syslog.appname", name);
    }
    f.out.fields.extend(inner.fields.into_iter().map(|(key, found)| (shift(key), value(found))));
    inner.implied_fields.into_iter().for_each(|(name, found)| f.add_field(name, value(found)));
    (f.out.format, f.out.message) = ("syslog", shift(inner.message));
    true
}

/// Parses the text after the version: `TIME HOST APP PROCID MSGID [id key="value"] text`.
fn rfc5424(f: &mut LineScanner, at: usize) -> bool {
    let time_end = f.word_end(at);
    if f.line[at..time_end] != b"-"[..] {
        let Some(time) = timestamp::parse_time(&f.line[at..time_end]) else { return false };
        if !matches!(time, LineTime::Known(_) | LineTime::Local(_)) {
            return false;
        }
        f.out.time = Some(time);
    }
    let mut parts = [0..0, 0..0, 0..0, 0..0];
    let mut end = time_end;
    for part in &mut parts {
        if f.at(end) != Some(b' ') {
            return false;
        }
        let start = end + 1;
        end = word_end(f.line, start);
        let nil = f.line[start..end] == b"-"[..];
        *part = if nil { start..start } else { start..end };
    }
    let [host, app, process, message_id] = parts;
    f.add_text("syslog.host", host);
    f.set_logger(app);
    if !process.is_empty() && f.line[process.clone()].iter().all(u8::is_ascii_digit) {
        f.add_number("process.pid", process);
    } else {
        f.add_text("syslog.procid", process);
    }
    f.add_text("syslog.msgid", message_id);
    let mut at = (end + 1).min(f.line.len());
    if f.at(at) == Some(b'-') {
        at += 1;
    } else {
        while f.at(at) == Some(b'[') {
            let Some(next) = element(f, at) else { break };
            at = next;
        }
    }
    at = f.skip(at);
    if f.starts(at, b"\xef\xbb\xbf") {
        at += 3;
    }
    f.done("syslog", at)
}

/// Parses one structured data element and returns its end.
fn element(f: &mut LineScanner, at: usize) -> Option<usize> {
    let mut next = at + 1;
    while !matches!(f.at(next)?, b' ' | b']') {
        next += 1;
    }
    while f.at(next)? == b' ' {
        let key = next + 1;
        let equals = f.find(key, b'=', 64)?;
        if f.at(equals + 1) != Some(b'"') {
            return None;
        }
        let value = equals + 2;
        let close = closing_quote(f.line, value, f.line.len(), b'"')?;
        if f.extract_fields && f.out.fields.len() < key_values::MAX_FIELDS {
            let found = quoted_value(f.line, value..close);
            f.out.fields.push((key..equals, found));
        }
        next = close + 1;
    }
    (f.at(next) == Some(b']')).then_some(next + 1)
}

/// `host app[12]: text` after an RFC 3339 timestamp, as written by rsyslog and journalctl.
pub(super) fn rsyslog(f: &mut LineScanner, at: usize) -> bool {
    let start = f.skip(at);
    let first = f.word_end(start);
    let second = f.skip(first);
    let end = f.word_end(second);
    if !f.line[second..end].ends_with(b"]:") || !is_name(&f.line[start..first]) || !tag(f, second, end) {
        return false;
    }
    f.add_text("syslog.host", start..first);
    parse_message(f, end)
}
