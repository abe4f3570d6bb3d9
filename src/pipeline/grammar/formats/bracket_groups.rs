//! Bracketed header parts: levels, process ids, threads, loggers, code locations.

use std::ops::Range;

use super::delimited::is_thread_name;
use super::message::{KeyValuePolicy, MAX_HEADER_BYTES, finish, trimmed};
use super::scanner::{LetterCase, LevelWord, LineScanner, code_location, is_logger, is_name, level_at};
use super::time_first::logger_and_message;
use super::{key_values, trailing_json};
use crate::base::lexer::key_value::unquoted_value;
use crate::base::lexer::timestamp;

/// Stores the groups and names that precede the level.
pub(super) fn commit(f: &mut LineScanner, groups: &[Range<usize>], host: Range<usize>, name: Range<usize>) {
    f.add_text("syslog.host", host);
    if !name.is_empty() {
        if f.line[name.start].is_ascii_digit() {
            f.add_number("process.pid", name.clone());
        } else if code_location(f.line, name.clone()).is_some() {
            f.add_location(name);
        } else {
            if f.at(name.end) == Some(b'[') {
                let pid = name.end + 1..name.end + 1 + timestamp::count_digits(f.line, name.end + 1, 10);
                f.add_number("process.pid", pid);
            }
            f.set_logger(name);
        }
    }
    // A lower-case level indicates spdlog or winston, whose groups name loggers rather than threads.
    let lower = f.line[f.out.level_text.start].is_ascii_lowercase();
    for group in groups {
        store_group(f, group.clone(), lower || is_logger(&f.line[group.clone()]));
    }
}

/// Stores a group as a process id, a code location, a logger with a line number, or a thread.
///
/// `logger`: treat a name as the logger rather than the thread.
pub(super) fn store_group(f: &mut LineScanner, group: Range<usize>, logger: bool) {
    let word = &f.line[group.clone()];
    if word.is_empty() {
        return;
    }
    if word.iter().all(u8::is_ascii_digit) {
        f.add_number("process.pid", group);
    } else if word.starts_with(b"pid ") || word.starts_with(b"client ") {
        apache(f, group);
    } else if is_mysql(word) {
        f.add_number("event.code", group.start + 3..group.end);
    } else if code_location(f.line, group.clone()).is_some() {
        f.add_location(group);
    } else if logger && !f.has_logger() && is_name(word) && !is_thread_name(word) {
        let name = f.split_line_number(group);
        f.set_logger(name);
    } else {
        f.add_text("thread.name", group);
    }
}

/// A MySQL message code: `MY-010931`.
fn is_mysql(word: &[u8]) -> bool {
    word.strip_prefix(b"MY-").is_some_and(|number| number.iter().all(u8::is_ascii_digit))
}

/// `[pid 12:tid 34]`, `[client 10.0.0.1:555]` of Apache's error log.
fn apache(f: &mut LineScanner, group: Range<usize>) {
    let word = &f.line[group.clone()];
    if word.starts_with(b"client ") {
        let address = group.start + 7..group.end;
        let port = f.line[address.clone()]
            .iter()
            .rposition(|c| *c == b':')
            .map_or(address.end, |n| address.start + n);
        f.add_text("client.ip", address.start..port);
        f.add_number("client.port", (port + 1).min(address.end)..address.end);
        return;
    }
    let pid = group.start + 4;
    let digits = timestamp::count_digits(f.line, pid, 10);
    f.add_number("process.pid", pid..pid + digits);
    if f.starts(pid + digits, b":tid ") {
        f.add_number("thread.id", pid + digits + 5..group.end);
    }
}

/// A bracketed level with an optional name.
struct LevelGroup {
    at: usize,
    word: LevelWord,
    name: Range<usize>,
    /// The byte between level and name; 0 if there is no name.
    separator: u8,
}

/// Parses a group that contains a level: `[INFO]`, `[info ]`, `[INFO target]`, `[FastMCP info]`, `[core:error]`,
/// `[INFO/MainProcess]`.
///
/// `strict`: reject a space between level and name, so that bracketed prose does not match.
pub(super) fn parse_level(f: &mut LineScanner, group: Range<usize>, strict: bool) -> bool {
    let Some(found) = find_level(f.line, group) else { return false };
    if strict && found.separator == b' ' {
        return false;
    }
    f.set_level(found.at, found.word);
    if found.separator == b'/' {
        f.add_text("thread.name", found.name);
    } else {
        f.set_logger(found.name);
    }
    true
}

fn find_level(b: &[u8], group: Range<usize>) -> Option<LevelGroup> {
    let known = |word: &LevelWord| word.case != LetterCase::Title && !word.ambiguous;
    if let Some(word) = level_at(b, group.start).filter(|word| word.end <= group.end) {
        let at = group.start;
        if word.end == group.end {
            let spelled = &b[group];
            // `[config]` and `[all]` are component names; `[SUCCESS]` and `[notice]` are levels.
            let is_component =
                [&b"config"[..], b"all", b"fine"].iter().any(|p| spelled.eq_ignore_ascii_case(p))
                    || matches!(spelled, b"alert" | b"panic");
            return (!is_component).then_some(LevelGroup { at, word, name: 0..0, separator: 0 });
        }
        let separator = b[word.end];
        let name = trimmed(b, word.end + 1..group.end);
        let fits =
            matches!(separator, b' ' | b'/' | b':' | b'|') && known(&word) && is_name(&b[name.clone()]);
        return fits.then_some(LevelGroup { at, word, name, separator });
    }
    let before = b[group.clone()].iter().rposition(|c| matches!(c, b' ' | b'/' | b':'))?;
    let at = group.start + before + 1;
    let word = level_at(b, at).filter(|word| word.end == group.end && known(word))?;
    let name = trimmed(b, group.start..at - 1);
    is_name(&b[name.clone()]).then_some(LevelGroup { at, word, name, separator: b[at - 1] })
}

/// Parses the text after a bracketed level: more groups, a name, the message.
pub(super) fn after_level(f: &mut LineScanner, mut at: usize) -> bool {
    if f.at(at) == Some(b':') {
        return trailing_json::finish(f, "winston", at + 1, KeyValuePolicy::Keep);
    }
    if structlog(f, at) {
        return true;
    }
    at = parse_groups(f, at);
    if f.has_logger() && f.at(at) == Some(b'[') {
        return finish(f, "brackets", at, KeyValuePolicy::Keep);
    }
    logger_and_message(f, "brackets", at)
}

/// Parses the header groups at `at` and returns their end offset.
///
/// A tag such as `[tool]` sets the logger but stays in the message, which may not make sense without it.
pub(super) fn parse_groups(f: &mut LineScanner, mut at: usize) -> usize {
    for _ in 0..4 {
        let open = f.skip(at);
        if f.at(open) != Some(b'[') {
            break;
        }
        let Some(close) = f.group_end(open, MAX_HEADER_BYTES) else { break };
        let inner = trimmed(f.line, open + 1..close);
        let word = &f.line[inner.clone()];
        if word.starts_with(b"trace_id=") {
            // OpenTelemetry's format for Python: `[trace_id=… span_id=… …] - text`.
            if f.extract_fields {
                key_values::parse_strict(f.line, inner.start, inner.end, &mut f.out.fields);
            }
            return if f.starts(close + 1, b" - ") { close + 4 } else { close + 1 };
        }
        let digits = word.iter().all(u8::is_ascii_digit);
        let server = word.starts_with(b"pid ") || word.starts_with(b"client ") || is_mysql(word);
        let code = code_location(f.line, inner.clone()).is_some();
        if !digits && !server && !code {
            let next = f.skip(close + 1);
            let followed = f.at(next) == Some(b'[') || super::time_first::name_at(f, next).is_some();
            if !is_name(word) && !followed {
                break;
            }
            let group = f.at(next) == Some(b'[');
            let dotted = group
                && f.find(next, b']', MAX_HEADER_BYTES).is_some_and(|end| is_dotted(&f.line[next + 1..end]));
            if followed && !word.contains(&b'.') && (!group || dotted) {
                f.add_text("thread.name", inner);
                at = close + 1;
                continue;
            }
            let colon = f.at(close + 1) == Some(b':');
            let package = word.iter().any(|c| matches!(c, b'.' | b':'));
            if !(colon
                || package
                || f.at(next) == Some(b'[')
                || f.at(next) == Some(b'(')
                || is_thread_name(word))
            {
                if !f.has_logger() {
                    f.set_logger(inner);
                }
                return open;
            }
        }
        store_group(f, inner, true);
        at = close + 1;
        if f.at(at) == Some(b':') {
            at += 1;
        }
    }
    at
}

/// Whether `name` is a package or module path.
fn is_dotted(name: &[u8]) -> bool {
    is_name(name) && name.contains(&b'.') && !name.contains(&b':')
}

/// `[info ] event [logger] key=value`.
///
/// structlog pads its lower-case levels. If the level is unpadded, the event is still padded.
fn structlog(f: &mut LineScanner, at: usize) -> bool {
    let level = f.out.level_text.clone();
    let lower = f.line[level.start].is_ascii_lowercase();
    let padded = f.at(level.end) == Some(b' ');
    if !lower || !padded && (f.line[0] == b'[' || f.out.time.is_none()) {
        return false;
    }
    if !f.extract_fields {
        return padded && f.done("structlog", at);
    }
    let message = f.skip(at)..f.line.len();
    let mut fields = std::mem::take(&mut f.out.fields);
    let before = fields.len();
    let start = key_values::parse_strict(f.line, message.start.min(message.end), message.end, &mut fields);
    f.out.fields = fields;
    let gap = start.is_none_or(|start| start < 2 || f.line[start - 2] != b' ');
    if !padded && gap {
        f.out.fields.truncate(before);
        return false;
    }
    f.done("structlog", at);
    if let Some(start) = start.filter(|start| *start > f.out.message.start) {
        f.out.message = trimmed(f.line, f.out.message.start..start);
    }
    let message = f.out.message.clone();
    if f.line[message.clone()].ends_with(b"]")
        && let Some(open) = f.line[message.clone()].iter().rposition(|c| *c == b'[')
    {
        let name = message.start + open + 1..message.end - 1;
        if open > 1 && f.line[message.start + open - 1] == b' ' && is_name(&f.line[name.clone()]) {
            f.set_logger(name);
            f.out.message = trimmed(f.line, message.start..message.start + open);
        }
    }
    true
}

/// Parses an Elixir metadata pair before the level: `request_id=abc`.
pub(super) fn metadata(f: &mut LineScanner, word: Range<usize>) -> bool {
    let Some(equals) = f.line[word.clone()].iter().position(|c| *c == b'=') else { return false };
    let key = word.start..word.start + equals;
    if !is_name(&f.line[key.clone()]) {
        return false;
    }
    if f.extract_fields && f.out.fields.len() < key_values::MAX_FIELDS {
        let value = unquoted_value(f.line, key.end + 1..word.end);
        f.out.fields.push((key, value));
    }
    true
}
