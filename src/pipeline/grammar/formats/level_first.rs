//! Lines that start with a level, and plain lines with a level in an unambiguous position.
//!
//! * `ERROR: text` and `error: text` have levels; `Error: text` names an exception and `Status: ERROR` is a status.
//! * In a plain line, only a name may precede the level, and the level must be delimited.

use fearless_simd::{dispatch, prelude::*, u8x16};

use super::message::{KeyValuePolicy, finish, trimmed};
use super::scanner::{LetterCase, LevelWord, LineScanner, code_location, is_name, level_at};
use super::time_first::{self, after_level, after_level_colon};
use super::{FieldValue, LineTime, bracket_groups, delimited, go, rust, trailing_json};
use crate::base::event::Level;
use crate::base::lexer::timestamp::{self, ParsedTime, TimeFormat};

/// Placeholder for lines without a timestamp.
const NO_TIMESTAMP: ParsedTime =
    ParsedTime { time: LineTime::OfDay(0), end: 0, format: TimeFormat::MonthFirst, t_separator: false };

/// Parses a line whose first word is a level.
pub(super) fn line(f: &mut LineScanner) -> bool {
    let Some(word) = level_at(f.line, 0) else { return dotnet_at(f, 0) };
    let spelled = &f.line[..word.end];
    match f.at(word.end) {
        Some(b':') => {
            let accepted = match word.case {
                LetterCase::Upper => true,
                LetterCase::Lower => {
                    !word.ambiguous && spelled.len() > 3 || spelled == b"verbose" || spelled == b"silly"
                }
                LetterCase::Title => false,
            };
            if !accepted {
                return false;
            }
            if !f.extract_fields && word.case == LetterCase::Upper {
                return true;
            }
            f.set_level(0, word);
            if word.case == LetterCase::Lower {
                return winston(f, word.end + 1);
            }
            let start = f.skip(word.end + 1);
            if let Some(stamp) = date(f, start) {
                f.set_time(stamp);
                return after_date(f, stamp);
            }
            let uvicorn = f.starts(word.end + 1, b"  ");
            after_level_colon(f, if uvicorn { "uvicorn" } else { "python" }, word.end + 1)
        }
        Some(b'[') if go::logrus(f) => true,
        Some(b' ' | b'\t' | b'|' | b'[' | b'/') if word.case == LetterCase::Upper && !word.ambiguous => {
            if f.at(word.end) == Some(b' ') && rust::untimed(f) {
                return true;
            }
            f.set_level(0, word);
            if f.at(word.end) == Some(b'\t') && go::zap_fields(f, word.end + 1) {
                return true;
            }
            let start = f.skip(word.end);
            if let Some((group, stamp)) = thread_and_date(f, start) {
                f.set_time(stamp);
                f.add_text("thread.name", group);
                return time_first::after_level_generic(f, "logback", f.skip(stamp.end));
            }
            let bracket = usize::from(f.at(start) == Some(b'['));
            if let Some(stamp) = date(f, start + bracket)
                && (bracket == 0 || f.at(stamp.end) == Some(b']'))
            {
                f.set_time(stamp);
                return after_date(f, ParsedTime { end: stamp.end + bracket, ..stamp });
            }
            after_level(f, word.end, &NO_TIMESTAMP) && {
                f.out.format = if f.out.format == "timestamp" { "leveled" } else { f.out.format };
                true
            }
        }
        Some(b' ')
            if matches!(
                (f.at(f.skip(word.end)), f.at(f.skip(word.end) + 1)),
                (Some(b'-' | b'|'), Some(b' '))
            ) =>
        {
            let accepted = !word.ambiguous && word.case != LetterCase::Title;
            if accepted {
                f.set_level(0, word);
            }
            accepted && after_level(f, word.end, &NO_TIMESTAMP)
        }
        _ => false,
    }
}

/// ` WARN  text` of consola, `  WARN[0000] text` of apex/log.
pub(super) fn indented(f: &mut LineScanner) -> bool {
    let at = f.skip(0);
    let Some(word) =
        level_at(f.line, at).filter(|word| at <= 2 && word.case == LetterCase::Upper && !word.ambiguous)
    else {
        return false;
    };
    let digits = timestamp::count_digits(f.line, word.end + 1, 9);
    let end = match f.at(word.end) {
        Some(b' ') if f.at(word.end + 1) == Some(b' ') => word.end,
        Some(b'[') if digits >= 4 && f.at(word.end + 1 + digits) == Some(b']') => word.end + digits + 2,
        _ => return false,
    };
    f.set_level(at, word);
    finish(
        f,
        "leveled",
        end,
        if f.at(word.end) == Some(b'[') { KeyValuePolicy::Strip } else { KeyValuePolicy::Keep },
    )
}

/// A full date and time, or one that lacks the year (vLLM).
fn date(f: &LineScanner, at: usize) -> Option<ParsedTime> {
    let stamp = timestamp::parse_at(f.line, at).or_else(|| timestamp::without_year(f.line, at));
    stamp.filter(|stamp| !matches!(stamp.format, TimeFormat::OfDay | TimeFormat::Number))
}

/// Cassandra: `[main] 2026-11-22 19:46:55,123`.
fn thread_and_date(f: &LineScanner, at: usize) -> Option<(std::ops::Range<usize>, ParsedTime)> {
    if f.at(at) != Some(b'[') {
        return None;
    }
    let close = f.group_end(at, 120)?;
    let stamp = timestamp::fixed_width(f.line, f.skip(close + 1))?;
    Some((at + 1..close, stamp))
}

/// Parses the text after `LEVEL time`: separators, a name, the message. Django adds module, process and thread.
fn after_date(f: &mut LineScanner, stamp: ParsedTime) -> bool {
    let mut at = f.skip(stamp.end);
    if stamp.format == TimeFormat::Slashes && f.starts(stamp.end, b" ") {
        return go::log(f, at); // `log` with the level as its prefix
    }
    if matches!(f.at(at), Some(b'-' | b':' | b'|' | b']')) {
        at = f.skip(at + 1);
    }
    let name = at..f.word_end(at);
    let pid = f.skip(name.end);
    let pid_digits = timestamp::count_digits(f.line, pid, 10);
    let thread = f.skip(pid + pid_digits);
    let thread_digits = timestamp::count_digits(f.line, thread, 18);
    if pid_digits > 0
        && thread_digits > 5
        && f.at(thread + thread_digits) == Some(b' ')
        && is_name(&f.line[name.clone()])
    {
        f.set_logger(name);
        f.add_number("process.pid", pid..pid + pid_digits);
        f.add_number("thread.id", thread..thread + thread_digits);
        return finish(f, "python", thread + thread_digits, KeyValuePolicy::Keep);
    }
    time_first::after_level_generic(f, "python", at)
}

/// winston's `info: text {"key": …}` and .NET's `info: Category[14]`.
fn winston(f: &mut LineScanner, at: usize) -> bool {
    if !matches!(f.at(at), None | Some(b' ' | b'\t')) {
        return false;
    }
    if category(f, at) {
        return true;
    }
    trailing_json::finish(f, "winston", at, KeyValuePolicy::Strip)
}

/// Redis: `1:M 22 Nov 2026 19:46:55.123 * Ready to accept connections`. The process may be in brackets.
pub(super) fn redis(f: &mut LineScanner) -> bool {
    let start = usize::from(f.at(0) == Some(b'['));
    let pid = start..start + timestamp::count_digits(f.line, start, 10);
    let end = pid.end + 2 + start;
    if f.at(pid.end) != Some(b':')
        || !matches!(f.at(pid.end + 1), Some(b'M' | b'S' | b'C' | b'X'))
        || f.at(end) != Some(b' ')
    {
        return false;
    }
    let Some(stamp) = timestamp::parse_at(f.line, end + 1).filter(|stamp| stamp.format == TimeFormat::Month)
    else {
        return false;
    };
    let level = match f.at(stamp.end + 1) {
        Some(b'.') => Level::Debug,
        Some(b'-' | b'*') => Level::Info,
        Some(b'#') => Level::Warn,
        _ => return false,
    };
    if f.at(stamp.end + 2) != Some(b' ') {
        return false;
    }
    f.set_time(stamp);
    f.out.level = Some(level);
    f.out.level_text = stamp.end + 1..stamp.end + 2;
    f.add_number("process.pid", pid);
    f.done("redis", stamp.end + 3)
}

/// Parses .NET's console format at `at`: `fail: Acme.Category[14]`, with the message on the following lines.
pub(super) fn dotnet_at(f: &mut LineScanner, at: usize) -> bool {
    let level = match f.line.get(at..at + 5) {
        Some(b"trce:") => Level::Trace,
        Some(b"dbug:") => Level::Debug,
        Some(b"fail:") => Level::Error,
        Some(b"crit:") => Level::Fatal,
        _ => return false,
    };
    f.set_level(at, LevelWord { level, end: at + 4, case: LetterCase::Lower, ambiguous: false });
    category(f, at + 5)
}

pub(super) fn category(f: &mut LineScanner, at: usize) -> bool {
    let start = f.skip(at);
    let end = f.word_end(start);
    let word = &f.line[start..end];
    let Some(open) = word.iter().position(|c| *c == b'[').filter(|_| word.ends_with(b"]")) else {
        return false;
    };
    let digits = start + open + 1..end - 1;
    if digits.is_empty() || !f.line[digits.clone()].iter().all(u8::is_ascii_digit) || !is_name(&word[..open])
    {
        return false;
    }
    f.set_logger(start..start + open);
    f.add_number("event.code", digits);
    let text = if f.at(end) == Some(b'\n') { end + 1 } else { end };
    f.done("dotnet", text)
}

/// Ruby: `I, [2026-11-22T19:46:55.123456 #1234]  INFO -- prog: text`.
pub(super) fn ruby(f: &mut LineScanner) -> bool {
    if !f.starts(1, b", [") {
        return false;
    }
    let Some(stamp) = timestamp::parse_at(f.line, 4) else { return false };
    let pid = stamp.end + 2;
    let digits = timestamp::count_digits(f.line, pid, 10);
    if !f.starts(stamp.end, b" #") || digits == 0 || f.at(pid + digits) != Some(b']') {
        return false;
    }
    let level = f.skip(pid + digits + 1);
    let Some(word) = level_at(f.line, level).filter(|word| f.starts(word.end, b" -- ")) else { return false };
    f.set_time(stamp);
    f.set_level(level, word);
    f.add_number("process.pid", pid..pid + digits);
    let name = word.end + 4;
    let end = f.word_end(name);
    if f.line[name.min(end)..end].ends_with(b":") {
        f.set_logger(name..end - 1);
        return finish(f, "ruby", end, KeyValuePolicy::Keep);
    }
    finish(f, "ruby", name, KeyValuePolicy::Keep)
}

/// Fast check for a tool line (`tool_call: NAME …`) that has none of the markers that [`plain`] and the other formats
/// need to find a header. `false` is inconclusive.
pub fn is_headerless_tool_line(line: &[u8]) -> bool {
    let Some(rest) = line.strip_prefix(b"tool_") else { return false };
    let has_tool_prefix =
        [&b"call: "[..], b"error: ", b"duration: "].iter().any(|word| rest.starts_with(word));
    has_tool_prefix && !has_header_marker(rest)
}

/// Whether the text contains `=`, `[`, `W` or, near its start, a possible slash-separated date.
fn has_header_marker(text: &[u8]) -> bool {
    memchr::memchr3(b'=', b'[', b'W', text).is_some() || has_month(&text[..text.len().min(64)])
}

/// Number of offsets tested for a date at once.
const BLOCK_LEN: usize = 16;

/// Whether the text may contain a month and day: `/11/2`.
fn has_month(text: &[u8]) -> bool {
    let Some(last) = text.last_chunk() else {
        let mut short = [0; BLOCK_LEN + 4];
        short[..text.len()].copy_from_slice(text);
        return block_has_date(&short);
    };
    let mut rest = text;
    while let Some(first) = rest.first_chunk() {
        if block_has_date(first) {
            return true;
        }
        rest = &rest[BLOCK_LEN..];
    }
    block_has_date(last)
}

/// Whether a month and day start within the first `BLOCK_LEN` bytes.
// Whether the compiler vectorises a plain loop here depends on the codegen units.
fn block_has_date(text: &[u8; BLOCK_LEN + 4]) -> bool {
    dispatch!(fearless_simd::Level::baseline(), simd => {
        let from = |at: usize| u8x16::from_slice(simd, &text[at..at + BLOCK_LEN]);
        let slashes = from(0).simd_eq(b'/') & from(3).simd_eq(b'/');
        (slashes & (from(1) - b'0').simd_lt(10) & (from(4) - b'0').simd_lt(10)).to_bitmask() != 0
    })
}

/// Fallback for lines without a regular header: finds an unambiguous level, or a header without a level.
pub(super) fn plain(f: &mut LineScanner) -> bool {
    warning(f) || name_first(f) || npm(f) || go_prefix(f) || pairs_level(f)
}

/// `path.py:10: DeprecationWarning: text` and `(node:12) Warning: text`. The category is not treated as a level.
fn warning(f: &mut LineScanner) -> bool {
    let window = &f.line[..f.line.len().min(400)];
    let Some(found) = f.find_text(0, b"Warning: ", 400) else { return false };
    let Some(blank) = window[..found].iter().rposition(|c| *c == b' ') else { return false };
    if !window[blank + 1..found].iter().all(u8::is_ascii_alphanumeric) {
        return false;
    }
    if f.starts(0, b"(node:") {
        let digits = timestamp::count_digits(f.line, 6, 10);
        if digits == 0 || f.at(6 + digits) != Some(b')') {
            return false;
        }
        f.add_number("process.pid", 6..6 + digits);
        return f.done("node-warning", 8 + digits);
    }
    let python = window[blank - 1] == b':' && code_location(f.line, 0..blank - 1).is_some();
    if !python {
        return false;
    }
    f.add_location(0..blank - 1);
    f.done("python-warning", blank + 1)
}

/// `name - LEVEL - text`, `name | LEVEL | text`, `name: LEVEL: text`, `name [LEVEL] text`, `name:LEVEL:text`.
fn name_first(f: &mut LineScanner) -> bool {
    let end = f.word_end(0);
    let word = &f.line[..end];
    let next = f.skip(end);
    let unambiguous_level = |f: &LineScanner, at: usize| {
        level_at(f.line, at).filter(|word| word.case != LetterCase::Title && !word.ambiguous)
    };
    if is_name(word) {
        let dash = f.starts(end, b" - ") || f.starts(end, b" | ");
        if dash
            && let Some(level) = unambiguous_level(f, end + 3)
            && f.at(f.skip(level.end)) == f.at(end + 1)
        {
            return if f.at(end + 1) == Some(b'-') {
                delimited::dashes(f, 0)
            } else {
                delimited::pipes(f, 0)
            };
        }
        if f.at(next) == Some(b'[')
            && let Some(level) = unambiguous_level(f, next + 1)
            && f.at(level.end) == Some(b']')
        {
            f.set_logger(0..end);
            f.set_level(next + 1, level);
            return bracket_groups::after_level(f, level.end + 1);
        }
    }
    if let Some(name) = word.strip_suffix(b":")
        && is_name(name)
    {
        let bracket = usize::from(f.at(next) == Some(b'['));
        if let Some(level) = unambiguous_level(f, next + bracket)
            && matches!((bracket, f.at(level.end)), (0, Some(b':')) | (1, Some(b']')))
            && level.case == LetterCase::Upper
        {
            f.set_logger(0..end - 1);
            f.set_level(next + bracket, level);
            return finish(f, "python", level.end + 1, KeyValuePolicy::Keep);
        }
    }
    let Some(colon) = word.iter().position(|c| *c == b':').filter(|colon| *colon > 0) else { return false };
    let Some(level) = unambiguous_level(f, colon + 1)
        .filter(|level| level.case == LetterCase::Upper && f.at(level.end) == Some(b':'))
    else {
        return false;
    };
    if !is_name(&f.line[..colon]) {
        return false;
    }
    f.set_logger(0..colon);
    f.set_level(colon + 1, level);
    finish(f, "python", level.end + 1, KeyValuePolicy::Keep)
}

/// `npm WARN deprecated …`, `npm ERR! …`.
fn npm(f: &mut LineScanner) -> bool {
    if !f.starts(0, b"npm ") {
        return false;
    }
    let Some(word) = level_at(f.line, 4).filter(|word| matches!(f.at(word.end), Some(b' ' | b'!'))) else {
        return false;
    };
    f.set_level(4, word);
    f.set_logger(0..3);
    f.done("npm", word.end + usize::from(f.at(word.end) == Some(b'!')))
}

/// `prefix: 2026/11/22 19:46:55 text`: Go's `log` with a prefix.
pub(super) fn go_prefix(f: &mut LineScanner) -> bool {
    let mut at = 0;
    for _ in 0..4 {
        let Some(slash) = f.find(at, b'/', 64 - at.min(64)) else { return false };
        at = slash + 1;
        let Some(start) = slash.checked_sub(4) else { continue };
        let Some(stamp) = timestamp::parse_at(f.line, start) else { continue };
        if stamp.format != TimeFormat::Slashes || f.at(stamp.end) != Some(b' ') {
            continue;
        }
        let prefix = trimmed(f.line, 0..start);
        let name =
            trimmed(f.line, prefix.start..prefix.end - usize::from(f.line[..prefix.end].ends_with(b":")));
        f.set_time(stamp);
        if let Some(word) = level_at(f.line, name.start).filter(|word| word.end == name.end) {
            f.set_level(name.start, word);
            return finish(f, "go-log", stamp.end, KeyValuePolicy::Keep);
        }
        return f.word_end(name.start) >= name.end && go::log(f, f.skip(stamp.end)) && {
            f.set_logger(name);
            true
        };
    }
    false
}

/// Parses text with trailing `key=value` pairs that include the level.
fn pairs_level(f: &mut LineScanner) -> bool {
    let mut at = f.word_end(0);
    if f.line[..at].contains(&b'=') {
        return false; // the whole line is logfmt
    }
    loop {
        let Some(equals) = f.find(at, b'=', usize::MAX) else { return false };
        if f.line[..equals].ends_with(b" level") || f.line[..equals].ends_with(b" lvl") {
            break;
        }
        at = equals + 1;
    }
    let fields = f.extract_fields;
    f.extract_fields = true;
    finish(f, "pairs", 0, KeyValuePolicy::Keep);
    f.extract_fields = fields;
    let level = f.out.fields.iter().find_map(|(key, value)| {
        let FieldValue::Text(range) = value else { return None };
        let named = matches!(&f.line[key.clone()], b"level" | b"lvl");
        named.then_some((range.clone(), Level::parse(&f.line[range.clone()])?))
    });
    if !fields {
        f.out.fields.clear();
    }
    let Some((range, level)) = level else { return false };
    f.out.level = Some(level);
    f.out.level_text = range;
    true
}
