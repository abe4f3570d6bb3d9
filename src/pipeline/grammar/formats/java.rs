//! Java: Spring Boot, GlassFish and two-line `java.util.logging`. Logback, log4j2 and slf4j-simple use the shared
//! layouts in [`time_first`](super::time_first).

use super::message::{KeyValuePolicy, finish, trimmed};
use super::scanner::{LineScanner, level_at};
use crate::base::lexer::timestamp::{self, TimeFormat};

/// Parses Spring Boot's layout after the level: `PID --- [app] [thread] logger : text`. Returns the message offset.
pub(super) fn spring(f: &mut LineScanner, at: usize) -> Option<usize> {
    let digits = timestamp::count_digits(f.line, at, 10);
    let dashes = if digits > 0 { f.skip(at + digits) } else { at };
    if !f.starts(dashes, b"--- ") {
        return None;
    }
    let mut next = f.skip(dashes + 4);
    let mut groups = 0;
    let mut thread = 0..0;
    while f.at(next) == Some(b'[') && groups < 4 {
        // The order is application, thread, optional trace ids.
        let mut close = f.group_end(next, 300)?;
        // Spring cuts off the start of a long name, and with it opening brackets.
        while f.at(close + 1) == Some(b']') {
            close += 1;
        }
        let group = trimmed(f.line, next + 1..close);
        if groups == 0 || !is_trace_ids(&f.line[group.clone()]) {
            thread = group;
        }
        next = f.skip(close + 1);
        groups += 1;
    }
    let end = f.word_end(next);
    let colon = f.skip(end);
    if f.at(colon) != Some(b':') {
        return None;
    }
    f.add_number("process.pid", at..at + digits);
    f.add_text("thread.name", thread);
    f.set_logger(next..end);
    Some(colon + 1)
}

/// Whether a group contains trace and span ids, or their blank placeholder.
fn is_trace_ids(group: &[u8]) -> bool {
    group.len() != 1 && group.iter().all(|c| c.is_ascii_hexdigit() || matches!(c, b'-' | b',' | b' '))
}

/// Whether this is the first of the two lines of `java.util.logging`:
/// `Nov 22, 2026 7:46:55 PM org.acme.Server start`.
pub fn is_jul_first(line: &[u8]) -> bool {
    parse_jul_first(line.trim_ascii_end()).is_some()
}

/// Returns the timestamp and the start and end offsets of the class name.
fn parse_jul_first(line: &[u8]) -> Option<(timestamp::ParsedTime, usize, usize)> {
    if !line.first()?.is_ascii_alphabetic() {
        return None;
    }
    let stamp = timestamp::parse_at(line, 0).filter(|stamp| stamp.format == TimeFormat::Month)?;
    // Unlike syslog's `Nov 22 19:46:55 host …`, Java's timestamp has a year and AM/PM.
    let time_text = &line[..stamp.end];
    if !(time_text.ends_with(b"M") || time_text.ends_with(b"m")) || line.get(stamp.end) != Some(&b' ') {
        return None;
    }
    let class = stamp.end + 1;
    let end = super::scanner::word_end(line, class);
    let method = &line[end..];
    let named = super::scanner::is_name(&line[class..end]);
    (named && method.iter().filter(|c| **c == b' ').count() <= 1).then_some((stamp, class, end))
}

/// Both lines of `java.util.logging`, joined by a newline: the second is `LEVEL: text`.
pub(super) fn jul(f: &mut LineScanner) -> bool {
    let break_at = memchr::memchr(b'\n', f.line).unwrap_or(f.line.len());
    let Some((stamp, class, end)) = parse_jul_first(f.line[..break_at].trim_ascii_end()) else {
        return false;
    };
    f.set_time(stamp);
    f.set_logger(class..end);
    f.add_text("code.function", trimmed(f.line, end..f.line[..break_at].trim_ascii_end().len().max(end)));
    if break_at == f.line.len() {
        return f.done("jul", break_at);
    }
    let level = break_at + 1;
    let Some(word) = level_at(f.line, level).filter(|word| f.at(word.end) == Some(b':')) else {
        return f.done("jul", level);
    };
    f.set_level(level, word);
    finish(f, "jul", word.end + 1, KeyValuePolicy::Keep)
}

/// GlassFish and Payara: `[#|time|LEVEL|product|logger|key=value;|text|#]`. The text may have several lines.
pub(super) fn glassfish(f: &mut LineScanner) -> bool {
    let mut columns = [0..0, 0..0, 0..0, 0..0, 0..0];
    let mut at = b"[#|".len();
    for column in &mut columns {
        let Some(bar) = f.find(at, b'|', 1000) else { return false };
        (*column, at) = (at..bar, bar + 1);
    }
    let [time, level, _, logger, _] = columns;
    let Some(stamp) = timestamp::parse_at(f.line, time.start) else { return false };
    f.set_time(stamp);
    if let Some(word) = level_at(f.line, level.start) {
        f.set_level(level.start, word);
    }
    f.set_logger(logger);
    let text = f.line[at..].trim_ascii_start();
    let start = f.line.len() - text.len();
    let length = text.strip_suffix(b"|#]").unwrap_or(text).trim_ascii_end().len();
    (f.out.format, f.out.message) = ("glassfish", start..start + length);
    true
}
