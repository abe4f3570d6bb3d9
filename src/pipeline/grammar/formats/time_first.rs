//! Header parts after a leading timestamp or level: the layouts shared by Python, Java, Node and others.
//!
//! * A level is recognised by its position: after the timestamp, in brackets or between separators, never in prose.
//! * Only the first name followed by a separator is a logger. The next word starts the message.

use std::ops::Range;

use super::delimited::{dashes, pipes, thread_end};
use super::message::{KeyValuePolicy, MAX_HEADER_BYTES, finish, trimmed};
use super::scanner::{LetterCase, LevelWord, LineScanner, code_location, is_logger, is_name, level_at};
use super::{
    LineTime, access, bracket_groups, go, java, level_first, node, rust, single_programs, syslog,
    trailing_json,
};
use crate::base::event::Level;
use crate::base::lexer::timestamp::{self, ParsedTime, TimeFormat};

/// Parses the text after a leading timestamp.
pub(super) fn parse(f: &mut LineScanner, stamp: ParsedTime) -> bool {
    f.set_time(stamp);
    let at = match f.at(stamp.end) {
        Some(b'\t') => {
            return single_programs::lambda(f, stamp.end + 1)
                || go::zap(f, stamp.end + 1)
                || after_time(f, stamp.end + 1, stamp);
        }
        Some(b' ' | b'[') => stamp.end,
        Some(b'|' | b';') => return pipes(f, stamp.end + 1),
        Some(b':' | b',') => stamp.end + 1,
        _ => return false,
    };
    // `time:name:LEVEL:text`
    if f.at(stamp.end) == Some(b':')
        && let Some(colon) = f.find(at, b':', 120)
        && is_name(&f.line[at..colon])
        && let Some(word) = level_at(f.line, colon + 1).filter(|word| f.at(word.end) == Some(b':'))
    {
        f.set_logger(at..colon);
        f.set_level(colon + 1, word);
        return finish(f, "python", word.end + 1, KeyValuePolicy::Keep);
    }
    single_programs::tensorflow(f, at) || after_time(f, at, stamp)
}

/// Fast path for lines like `2026-11-22 19:46:55,898 INFO server: text`. Returns the same time and level as
/// [`parse_line`](super::parse_line) without scanning the rest. `None` is inconclusive.
pub fn leading_time_and_level(line: &[u8]) -> Option<(LineTime, Level)> {
    let stamp = super::timestamp::fixed_width(line, 0).filter(|stamp| stamp.format == TimeFormat::Dashes)?;
    if line.get(stamp.end) != Some(&b' ') {
        return None;
    }
    let word = level_at(line, super::scanner::skip(line, stamp.end))?;
    let next = line.get(word.end..word.end + 2)?;
    let unambiguous = word.case == LetterCase::Upper && !word.ambiguous;
    (unambiguous && next[0] == b' ' && next[1].is_ascii_alphabetic()).then_some((stamp.time, word.level))
}

/// Whether [`parse`] is certain to accept the text after the timestamp.
pub(super) fn is_certain_header(f: &LineScanner, stamp: &ParsedTime) -> bool {
    matches!(f.at(stamp.end), Some(b' ' | b'\t' | b'|' | b';' | b'['))
        && f.at(f.skip(stamp.end + 1)).is_some_and(|c| c != b':')
}

/// Parses the text after a timestamp and its separator.
pub(super) fn after_time(f: &mut LineScanner, at: usize, stamp: ParsedTime) -> bool {
    let at = f.skip(at);
    let Some(first) = f.at(at) else { return false };
    match first {
        b'|' if stamp.format == TimeFormat::Slashes && access::gin(f, at + 1) => return true,
        b'|' => return pipes(f, at + 1),
        b'-' if f.at(at + 1) == Some(b' ') => return dashes(f, at + 2),
        b'-' if f.starts(at, b"-- ") => return dashes(f, at + 3),
        _ => {}
    }
    let at = if first == b':' && f.at(at + 1) == Some(b' ') { f.skip(at + 2) } else { at };
    if f.at(at).is_none() {
        return false;
    }
    if stamp.format == TimeFormat::Slashes {
        return go::log(f, at);
    }
    header_parts(f, at, stamp)
}

/// Parses bracketed groups, names and a level in any common order, then the message.
fn header_parts(f: &mut LineScanner, start: usize, stamp: ParsedTime) -> bool {
    let mut at = start;
    let mut seen: [Range<usize>; 4] = Default::default();
    let mut count = 0;
    let (mut host, mut name) = (0..0, 0..0);
    for _ in 0..8 {
        at = f.skip(at);
        let Some(first) = f.at(at) else { break };
        if first == b'[' {
            let Some(close) = f.group_end(at, MAX_HEADER_BYTES) else { break };
            let inner = trimmed(f.line, at + 1..close);
            at = close + 1;
            if bracket_groups::parse_level(f, inner.clone(), true) || single_programs::mysql(f, inner.clone())
            {
                bracket_groups::commit(f, &seen[..count], host, name);
                return bracket_groups::after_level(f, at);
            }
            if count == seen.len() {
                break;
            }
            (seen[count], count) = (inner, count + 1);
            continue;
        }
        if matches!(first, b'<' | b'(') {
            let Some(word) =
                level_at(f.line, at + 1).filter(|word| matches!(f.at(word.end), Some(b'>' | b')')))
            else {
                break;
            };
            f.set_level(at + 1, word);
            bracket_groups::commit(f, &seen[..count], host, name);
            return bracket_groups::after_level(f, word.end + 1);
        }
        if first == b'-' && f.at(at + 1) == Some(b' ') && count > 0 {
            at += 2;
            continue;
        }
        if first == b'{'
            && let Some(close) = f.find(at, b'}', MAX_HEADER_BYTES)
        {
            // Airflow puts a code location in braces before the level, ClickHouse a query id.
            let is_location = f.at(at + 1) != Some(b'"') && code_location(f.line, at + 1..close).is_some();
            if is_location {
                f.add_location(at + 1..close);
            } else if f.at(f.skip(close + 1)) != Some(b'<') {
                break;
            }
            at = close + 1;
            continue;
        }
        if let Some(word) = bare_level(f, at, &stamp, count > 0 || !name.is_empty()) {
            f.set_level(at, word);
            bracket_groups::commit(f, &seen[..count], host, name);
            return after_level(f, word.end, &stamp);
        }
        let end = f.word_end(at);
        if let Some((dot, word)) = monolog(f, at, end) {
            f.set_level(dot, word);
            f.set_logger(at..dot - 1);
            return trailing_json::finish(f, "monolog", word.end + 1, KeyValuePolicy::Strip);
        }
        // Elixir and Sidekiq put pairs before the level. Sidekiq's first pair is the process id.
        let has_pairs = stamp.format == TimeFormat::OfDay || f.starts(start, b"pid=");
        if has_pairs && name.is_empty() && bracket_groups::metadata(f, at..end) {
            at = end;
            continue;
        }
        let thread = thread_end(f, at).or_else(|| thread_before(f, at).filter(|_| name.is_empty()));
        if let Some(end) = thread
            && count < seen.len()
        {
            (seen[count], count) = (at..end, count + 1);
            at = end;
            continue;
        }
        let candidate = bare_name(f.line, at..end);
        // With two names, the first is a host and the second a process.
        let second = !name.is_empty() && host.is_empty() && f.line[at..end].ends_with(b"]");
        if candidate.is_empty() || !name.is_empty() && !second || count == seen.len() {
            break;
        }
        if second {
            host = name;
        }
        (name, at) = (candidate, end);
    }
    f.out.fields.clear();
    if level_first::dotnet_at(f, f.skip(start)) {
        return true;
    }
    f.out.level = None;
    f.out.level_text = 0..0;
    if let Some(message) = java::spring(f, f.skip(start)) {
        return finish(f, "spring-boot", message, KeyValuePolicy::Keep);
    }
    if node::debug(f, start, &stamp) || stamp.t_separator && syslog::rsyslog(f, start) {
        return true;
    }
    single_programs::postgres(f, start)
        || single_programs::mongodb(f, start)
        || finish(f, "timestamp", start, KeyValuePolicy::Keep)
}

/// Returns the end of an arbitrary thread name followed by a level and a logger: `worker INFO my.app: text`.
fn thread_before(f: &LineScanner, at: usize) -> Option<usize> {
    let end = f.word_end(at);
    let word = &f.line[at..end];
    let level = level_at(f.line, f.skip(end)).filter(|level| level.case == LetterCase::Upper)?;
    (is_name(word) && !is_logger(word) && name_at(f, f.skip(level.end)).is_some()).then_some(end)
}

/// A name that may precede a level without separators: `mcp.server`, `app[12]`, `worker:`, `1234`.
fn bare_name(b: &[u8], range: Range<usize>) -> Range<usize> {
    let mut end = range.end;
    if b[range.clone()].ends_with(b":") {
        end -= 1;
    }
    if b[range.start..end].ends_with(b"]")
        && let Some(open) = b[range.start..end].iter().position(|c| *c == b'[')
    {
        end = range.start + open;
    }
    let word = &b[range.start..end];
    let module = word.iter().any(|c| matches!(c, b'.' | b'_' | b':' | b'-'));
    let digits = !word.is_empty() && word.iter().all(u8::is_ascii_digit);
    if digits || is_name(word) && (module || word[0].is_ascii_lowercase()) { range.start..end } else { 0..0 }
}

/// Parses Monolog's `channel.LEVEL:`. Returns the level and its offset.
fn monolog(f: &LineScanner, at: usize, end: usize) -> Option<(usize, LevelWord)> {
    let word = &f.line[at..end];
    let dot = word.strip_suffix(b":")?.iter().rposition(|c| *c == b'.')?;
    let level = level_at(f.line, at + dot + 1)?;
    (dot > 0 && level.case == LetterCase::Upper && level.end == end - 1).then_some((at + dot + 1, level))
}

/// Parses an unbracketed level after a timestamp, name or group.
fn bare_level(f: &LineScanner, at: usize, stamp: &ParsedTime, after_name: bool) -> Option<LevelWord> {
    if f.starts(at, b"LOG:  ") {
        // PostgreSQL
        return Some(LevelWord {
            level: crate::base::event::Level::Info,
            end: at + 3,
            case: LetterCase::Upper,
            ambiguous: false,
        });
    }
    let word = level_at(f.line, at)?;
    let next = f.at(word.end);
    let marked = match next {
        None | Some(b'|' | b'\t' | b']' | b')') => true,
        // `Error: text` is an exception's name or prose.
        Some(b':') => word.case != LetterCase::Title,
        Some(b' ') => matches!(f.at(word.end + 1), Some(b' ' | b'[' | b'(' | b'|' | b'-' | b':')),
        Some(b'[' | b'/' | b',') => word.case == LetterCase::Upper,
        _ => return None,
    };
    let accepted = match word.case {
        LetterCase::Upper => marked || !word.ambiguous,
        // Levels specific to winston.
        LetterCase::Lower if next == Some(b':') && matches!(&f.line[at..word.end], b"verbose" | b"silly") => {
            true
        }
        LetterCase::Lower => {
            !word.ambiguous && (marked || !after_name && (stamp.t_separator || has_fraction(f.line, stamp)))
        }
        LetterCase::Title => !word.ambiguous && marked,
    };
    accepted.then_some(word)
}

/// Whether the timestamp has fractional seconds, which suggests that a logger wrote it.
fn has_fraction(b: &[u8], stamp: &ParsedTime) -> bool {
    let end = &b[stamp.end.saturating_sub(14)..stamp.end];
    stamp.format == TimeFormat::Dashes && end.iter().any(|c| matches!(c, b'.' | b','))
}

/// Whether the timestamp has at least microsecond precision, like tracing's. Most loggers stop at milliseconds.
fn has_micros(b: &[u8], stamp: &ParsedTime) -> bool {
    let Some(dot) = b[..stamp.end].iter().rposition(|c| *c == b'.') else { return false };
    timestamp::count_digits(b, dot + 1, 6) == 6
}

/// Parses the text after a level.
pub(super) fn after_level(f: &mut LineScanner, end: usize, stamp: &ParsedTime) -> bool {
    let format = match stamp.format {
        TimeFormat::OfDay => "logback",
        TimeFormat::Dashes => "python",
        _ => "timestamp",
    };
    match f.at(end) {
        None => return f.done(format, end),
        Some(b':') => return after_level_colon(f, format, end + 1),
        Some(b'|') => return pipes(f, end + 1),
        Some(b'\t') if go::zap_fields(f, end + 1) => return true,
        Some(b'/') => {
            let stop = f.word_end(end);
            let name = end + 1..stop - usize::from(f.line[stop - 1] == b':');
            if name.start < name.end {
                f.add_text("thread.name", name);
            }
            return finish(f, format, stop, KeyValuePolicy::Keep);
        }
        Some(b' ' | b'[' | b'\t') => {}
        _ => return finish(f, format, end, KeyValuePolicy::Keep),
    }
    if go::zerolog(f, end) {
        return true;
    }
    let at = f.skip(end);
    if let Some(message) = java::spring(f, at) {
        return finish(f, "spring-boot", message, KeyValuePolicy::Keep);
    }
    // A comma before the milliseconds indicates Python or Java.
    let comma = stamp.end >= 4 && f.line[stamp.end - 4] == b',';
    if stamp.format == TimeFormat::Dashes
        && !comma
        && rust::tracing(f, at, stamp.t_separator && has_micros(f.line, stamp))
    {
        return true;
    }
    if stamp.format == TimeFormat::Month
        && f.at(at) == Some(b'[')
        && let Some(close) = f.group_end(at, MAX_HEADER_BYTES)
        && let class = (f.skip(close + 1)..f.word_end(f.skip(close + 1)))
        && f.line[class.clone()].iter().filter(|c| **c == b'.').count() > 1
        && is_name(&f.line[class.clone()])
    {
        // Tomcat: `22-Nov-2026 19:46:55.123 INFO [main] org.apache.catalina.startup.Catalina.start text`
        f.add_text("thread.name", at + 1..close);
        f.set_logger(class.clone());
        return finish(f, "tomcat", class.end, KeyValuePolicy::Keep);
    }
    after_level_generic(f, format, at)
}

/// Parses the text after a level and spaces in layouts common to many formats.
pub(super) fn after_level_generic(f: &mut LineScanner, format: &'static str, at: usize) -> bool {
    match f.at(at) {
        Some(b'[') => {
            let mut at = bracket_groups::parse_groups(f, at);
            let close = f.skip(at);
            if f.at(close) == Some(b'(')
                && f.has_logger()
                && let Some(end) = f.find(close, b')', 80)
            {
                f.add_text("thread.name", close + 1..end); // Quarkus: `INFO  [io.quarkus] (main) text`
                at = end + 1;
            }
            if f.at(at) == Some(b'[') {
                return finish(f, format, at, KeyValuePolicy::Keep);
            }
            logger_and_message(f, format, at)
        }
        Some(b'(') => {
            if node::pino_pretty(f, at) {
                return true;
            }
            finish(f, format, at, KeyValuePolicy::Keep)
        }
        Some(b'|') => pipes(f, at + 1),
        Some(b'-') if f.at(at + 1) == Some(b' ') => dashes(f, at + 2),
        Some(b'-') if f.starts(at, b"-- ") => finish(f, format, at + 3, KeyValuePolicy::Keep),
        Some(b':') if f.at(at + 1) == Some(b' ') => finish(f, format, at + 2, KeyValuePolicy::Keep),
        _ => logger_and_message(f, format, at),
    }
}

/// Parses a logger name and its separator: `a.name: `, `a.name - `, `name : `. Returns the name and the message offset.
///
/// A message may also start with a word and a colon (`redis: connection refused`) or dash, so the word must look like a
/// logger. For a dash, a preceding bracketed group is also sufficient (logback, log4js).
pub(super) fn name_at(f: &LineScanner, at: usize) -> Option<(Range<usize>, usize)> {
    let end = f.word_end(at);
    let word = &f.line[at..end];
    if let Some(name) = word.strip_suffix(b":") {
        return is_logger(name).then_some((at..end - 1, end));
    }
    let mut separator_at = f.skip(end);
    if f.at(separator_at) == Some(b'[')
        && let Some(close) = f.find(separator_at, b']', MAX_HEADER_BYTES)
        && f.starts(close + 1, b" - ")
    {
        separator_at = close + 2; // log4j2's context: `org.acme.Main [] - text`
    }
    let separator = [&b"- "[..], b"-- ", b": ", b"| "].into_iter().find(|s| f.starts(separator_at, s));
    let length = match separator {
        Some(separator) => separator.len(),
        None if matches!(&f.line[separator_at..], b"-" | b":") => 1,
        None => return None,
    };
    let proven = f.at(separator_at) != Some(b'-') || f.line[..at].contains(&b']') || is_logger(word);
    (proven && is_name(word)).then_some((at..end, separator_at + length))
}

/// Parses an optional logger name, then the message.
pub(super) fn logger_and_message(f: &mut LineScanner, format: &'static str, at: usize) -> bool {
    let mut at = f.skip(at);
    if f.starts(at, b"in ")
        && let end = f.word_end(at + 3)
        && f.line[at + 3..end].ends_with(b":")
        && is_name(&f.line[at + 3..end - 1])
    {
        f.set_logger(at + 3..end - 1); // Flask: `ERROR in app: text`
        return finish(f, "flask", end, KeyValuePolicy::Keep);
    }
    if let Some(end) = thread_end(f, at)
        && end < f.line.len()
    {
        f.add_text("thread.name", at..end);
        at = f.skip(end);
    }
    let end = f.word_end(at);
    let mut message = at;
    if let Some(after) = location_prefix(f, at, end) {
        message = after;
    } else if let Some((name, after)) = name_at(f, at).filter(|_| !f.has_logger()) {
        message = after;
        let name = f.split_line_number(name);
        f.set_logger(name);
    } else if matches!(f.at(at), Some(b'-' | b':')) && matches!(f.at(at + 1), Some(b' ')) {
        message = at + 2;
    }
    finish(f, format, message, KeyValuePolicy::Keep)
}

/// Parses a code location before the message and returns its end: `server.py:42: `, `main.go:42 - `, pytest's
/// `logger:server.py:42 `.
fn location_prefix(f: &mut LineScanner, at: usize, end: usize) -> Option<usize> {
    let stop = end - usize::from(f.line[at..end].ends_with(b":"));
    code_location(f.line, at..stop)?;
    let text = &f.line[at..stop];
    let colon = text.iter().position(|c| *c == b':').map(|colon| at + colon);
    let file = match colon.filter(|colon| code_location(f.line, colon + 1..stop).is_some()) {
        Some(colon) if is_name(&f.line[at..colon]) => {
            f.set_logger(at..colon);
            colon + 1
        }
        _ => at,
    };
    f.add_location(file..stop);
    let next = f.skip(end);
    Some(if f.starts(next, b"- ") || f.starts(next, b"| ") { next + 2 } else { next })
}

/// Parses the text after `LEVEL:`.
pub(super) fn after_level_colon(f: &mut LineScanner, format: &'static str, at: usize) -> bool {
    if matches!(f.at(at), None | Some(b' ' | b'\t')) {
        if f.line[f.out.level_text.start].is_ascii_lowercase() {
            return level_first::category(f, at)
                || trailing_json::finish(f, "winston", at, KeyValuePolicy::Keep);
        }
        return node::bunyan(f, at) || finish(f, format, at, KeyValuePolicy::Keep);
    }
    if let Some(stamp) = timestamp::parse_at(f.line, at).filter(|stamp| f.at(stamp.end) == Some(b':')) {
        f.set_time(stamp); // `LEVEL:time:text`
        return finish(f, format, stamp.end + 1, KeyValuePolicy::Keep);
    }
    if let Some(colon) = f.find(at, b':', 200)
        && let name = &f.line[at..colon]
        && (is_logger(name) || is_name(name) && !f.starts(colon, b": "))
        && !f.starts(colon, b"://")
        && !f.starts(colon, b"::")
    {
        f.set_logger(at..colon);
        return finish(f, format, colon + 1, KeyValuePolicy::Keep);
    }
    finish(f, format, at, KeyValuePolicy::Keep)
}
