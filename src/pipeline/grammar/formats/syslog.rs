//! Syslog: RFC 3164 with or without priority, RFC 5424, and the RFC 3339 header of rsyslog and journalctl.
//!
//! * A level in the message's own header overrides the priority, which often only reflects the output stream.
//! * Structured data parameters become fields.

use std::ops::Range;

use super::logfmt;
use super::message::{KeyValuePolicy, finish};
use super::scanner::{LetterCase, LineScanner, is_name, level_at, word_end};
use super::{FieldValue, LineTime, ParsedLine, access, key_values, own_level, parse_nested};
use crate::base::event::Level;
use crate::base::lexer::key_value::{closing_quote, quoted_value};
use crate::base::lexer::timestamp;

/// In a line that may have any format, these bytes show that a word is no tag.
const NOT_IN_TAG: &[u8] = b":=";

/// rsyslog's default format for forwarding cuts a tag to this length, with its pid and its colon.
pub const CUT_TAG_LEN: usize = 32;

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

/// Parses only the header of a message from the network. Returns the priority and the start of the text, which keeps its indentation.
pub fn parse_syslog_header(message: &[u8], parsed: &mut ParsedLine) -> Option<(u8, usize)> {
    let f = &mut LineScanner::new(message, parsed, true);
    let (priority, at) = read_priority(f)?;
    let end = match rfc5424(f, at) {
        // rsyslog's template keeps the blank that followed the tag of the original message. .NET indents an inner exception so.
        Some(end) if matches!(message[end..], [b' ', b' ', next, ..] if !b" -".contains(&next)) => end + 1,
        Some(end) => end,
        None => rfc3164(f, at),
    };
    Some((priority, end + usize::from(message.get(end) == Some(&b' '))))
}

/// Parses the time, host and tag, each of which senders omit. Returns their end.
fn rfc3164(f: &mut LineScanner, mut at: usize) -> usize {
    let stamp = timestamp::parse_at(f.line, f.skip(at)).filter(|stamp| f.at(stamp.end) == Some(b' '));
    f.out.time = stamp.as_ref().map(|stamp| stamp.time);
    at = stamp.map_or(at, |stamp| stamp.end);

    // A host may be called `config-1`, but `ERROR:` is no tag.
    let start = f.skip(at);
    let is_level = level_at(f.line, start).is_some_and(|word| match f.at(word.end) {
        Some(b':') => true,
        Some(b'-' | b'.' | b'_') => false,
        _ => word.case == LetterCase::Upper,
    });
    if is_level {
        return at;
    }

    // Docker's tag may have an image's name, with its colon. A quote shows the first key of JSON.
    let has_time = f.out.time.is_some();
    let not_in_tag = b"=\"'{";
    let mut end = host_and_tag(f, start, has_time, not_in_tag);
    if end.is_none() && has_time {
        end = host_and_cut_tag(f, start, not_in_tag);
    }
    // Routers write a sequence number in place of a tag.
    if let Some(end) = end
        && !f.line[f.out.logger.clone()].iter().all(u8::is_ascii_digit)
    {
        return end;
    }

    f.out.logger = 0..0;
    f.out.implied_fields.clear();
    let host = start..f.word_end(start);
    let is_host = f.line[host.clone()].iter().all(|c| c.is_ascii_alphanumeric() || b".-_".contains(c));
    if has_time && is_host && host.end < f.line.len() {
        at = host.end;
        f.add_text("syslog.host", host);
    }
    at
}

/// Parses `<165>`, and returns the number with its end.
fn read_priority(f: &mut LineScanner) -> Option<(u8, usize)> {
    let digits = timestamp::count_digits(f.line, 1, 4);
    if f.at(0) != Some(b'<') || digits == 0 || digits > 3 || f.at(1 + digits) != Some(b'>') {
        return None;
    }
    let priority = timestamp::number(f.line, 1, digits).filter(|priority| *priority < 192)? as u8;
    f.out.level = Level::from_syslog(priority % 8);
    f.out.level_text = 1..1 + digits;
    Some((priority, digits + 2))
}

fn prioritised_header(f: &mut LineScanner) -> bool {
    let Some((priority, at)) = read_priority(f) else { return false };
    let facility = FieldValue::Int((priority / 8).into());
    if let Some(end) = rfc5424(f, at) {
        f.add_field(super::FACILITY, facility);
        let start = f.skip(end);
        access::after_syslog(f, start);
        return f.done("syslog", if f.starts(start, b"\xef\xbb\xbf") { start + 3 } else { start });
    }

    let Some(stamp) = timestamp::parse_at(f.line, at) else { return tagged(f, at, false) };
    f.add_field(super::FACILITY, facility);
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
    if level_at(f.line, start).is_some() {
        return parse_message(f, start);
    }
    let end = host_and_tag(f, start, host, NOT_IN_TAG).unwrap_or(start);
    parse_message(f, end)
}

/// Returns the end of the tag, if there is one.
fn host_and_tag(f: &mut LineScanner, start: usize, may_have_host: bool, not_in_tag: &[u8]) -> Option<usize> {
    let first = f.word_end(start);
    if tag(f, start, first, not_in_tag) {
        return Some(first);
    }

    let second = f.skip(first);
    let end = f.word_end(second);
    if may_have_host && tag(f, second, end, not_in_tag) {
        f.add_text("syslog.host", start..first);
        return Some(end);
    }
    None
}

/// Like [`host_and_tag`], for a tag that rsyslog has forwarded without a colon: it has cut the tag, or made `NAME[PID]` of RFC 5424's.
fn host_and_cut_tag(f: &mut LineScanner, start: usize, not_in_tag: &[u8]) -> Option<usize> {
    let host = start..f.word_end(start);
    let at = f.skip(host.end);
    let end = f.word_end(at);
    let word = &f.line[at..end];
    let name = word.iter().position(|c| *c == b'[').unwrap_or(word.len());
    let has_pid = matches!(&word[name..], [b'[', digits @ .., b']'] if !digits.is_empty() && digits.iter().all(u8::is_ascii_digit));
    // An MD5 or a UUID without hyphens has that length too.
    let is_cut = word.len() == CUT_TAG_LEN && !word.iter().all(u8::is_ascii_hexdigit);
    let is_name = name > 0 && word.iter().all(|c| c.is_ascii_graphic() && !not_in_tag.contains(c));
    if !is_name || !is_cut && !has_pid {
        return None;
    }

    if has_pid {
        f.add_number("process.pid", at + name + 1..end - 1);
    }
    f.set_logger(at..at + name);
    f.add_text("syslog.host", host);
    Some(end)
}

/// Parses the tag `app[12]:`. The pid is optional, the colon is required.
fn tag(f: &mut LineScanner, at: usize, end: usize, not_in_tag: &[u8]) -> bool {
    let Some(word) = f.line[at..end].strip_suffix(b":") else { return false };
    let name = word.iter().position(|c| *c == b'[').unwrap_or(word.len());
    if name == 0 || !word[..name].iter().all(|c| c.is_ascii_graphic() && !not_in_tag.contains(c)) {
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
    access::after_syslog(f, start);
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

/// Parses `1 TIME HOST APP PROCID MSGID [id key="value"]`, and returns its end.
fn rfc5424(f: &mut LineScanner, at: usize) -> Option<usize> {
    let at = f.starts(at, b"1 ").then_some(at + 2)?;
    let time_end = f.word_end(at);
    if f.line[at..time_end] != b"-"[..] {
        let time = timestamp::parse_time(&f.line[at..time_end])?;
        if !matches!(time, LineTime::Known(_) | LineTime::Local(_)) {
            return None;
        }
        f.out.time = Some(time);
    }
    let mut parts = [0..0, 0..0, 0..0, 0..0];
    let mut end = time_end;
    for part in &mut parts {
        if f.at(end) != Some(b' ') {
            return None;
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
        let start = at;
        let mut has_bare_element = false;
        while f.at(at) == Some(b'[') {
            let Some(next) = element(f, at) else { break };
            has_bare_element |= !f.line[at..next].contains(&b'=');
            at = next;
        }
        if has_bare_element || f.out.fields.len() >= key_values::MAX_FIELDS {
            f.add_text("syslog.structured_data", start..at);
        }
    }
    Some(at)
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
    // Without a process id, two words and a colon may start any sentence.
    let word = &f.line[second..end];
    let is_tag =
        word.ends_with(b"]:") || matches!(word, b"kernel:" | b"rsyslogd:" | b"sudo:" | b"su:" | b"systemd:");
    if !is_tag || !is_name(&f.line[start..first]) || !tag(f, second, end, NOT_IN_TAG) {
        return false;
    }
    f.add_text("syslog.host", start..first);
    parse_message(f, end)
}
