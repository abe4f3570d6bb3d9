//! Node: `debug`, pino-pretty, bunyan's viewer, Nest. winston shares its layouts with others.

use super::message::{KeyValuePolicy, trimmed};
use super::scanner::{LineScanner, code_location, is_name, level_at};
use super::trailing_json;
use crate::base::lexer::timestamp::{self, ParsedTime};

/// `2026-11-22T19:59:30.273Z mcp:tool call read_file`: Node's `debug` without a terminal.
pub(super) fn debug(f: &mut LineScanner, at: usize, stamp: &ParsedTime) -> bool {
    let end = f.word_end(f.skip(at));
    let start = f.skip(at);
    let word = &f.line[start..end];
    let inner = word.iter().position(|c| *c == b':').is_some_and(|colon| colon > 0 && colon + 1 < word.len());
    if !stamp.t_separator
        || !inner
        || !is_name(word)
        || end == f.line.len()
        || word.windows(2).any(|pair| pair == b"//" || pair == b"::")
    {
        return false;
    }
    if code_location(f.line, start..end).is_some() {
        return false;
    }
    f.set_logger(start..end);
    f.done("debug", end)
}

/// `  mcp:tool call read_file +2ms`: Node's `debug` on a terminal, its colours stripped.
pub(super) fn debug_terminal(f: &mut LineScanner) -> bool {
    if !f.starts(0, b"  ") || f.at(2) == Some(b' ') {
        return false;
    }
    let start = 2;
    let end = f.word_end(start);
    let Some(plus) = f.line.iter().rposition(|c| *c == b'+') else { return false };
    let digits = timestamp::count_digits(f.line, plus + 1, 12);
    let unit = matches!(&f.line[plus + 1 + digits..], b"ms" | b"s" | b"m" | b"h" | b"d");
    if digits == 0 || !unit || plus <= end || f.line[plus - 1] != b' ' || !is_name(&f.line[start..end]) {
        return false;
    }
    f.set_logger(start..end);
    f.done("debug", end);
    f.out.message = trimmed(f.line, f.out.message.start..plus);
    true
}

/// `[Nest] 123  - 11/22/2026, 7:46:55 PM     LOG [Context] text`.
pub(super) fn nest(f: &mut LineScanner, at: usize) -> bool {
    let pid = f.skip(at);
    let digits = timestamp::count_digits(f.line, pid, 10);
    let dash = f.skip(pid + digits);
    if digits == 0 || !f.starts(dash, b"- ") {
        return false;
    }
    let Some(stamp) = timestamp::parse_at(f.line, f.skip(dash + 2)) else { return false };
    let level = f.skip(stamp.end);
    let end = f.word_end(level);
    if let Some(word) = level_at(f.line, level).filter(|word| word.end == end) {
        f.set_level(level, word);
    } else if f.line[level..end] == b"LOG"[..] {
        (f.out.level, f.out.level_text) = (Some(crate::base::event::Level::Info), level..end);
    } else {
        return false;
    }
    f.set_time(stamp);
    f.add_number("process.pid", pid..pid + digits);
    let mut message = f.skip(end);
    if f.at(message) == Some(b'[')
        && let Some(close) = f.find(message, b']', 120)
    {
        f.set_logger(message + 1..close);
        message = close + 1;
    }
    f.done("nest", message)
}

/// Parses the text after the level in `INFO (123): text` or `INFO (name/123 on host): text`.
pub(super) fn pino_pretty(f: &mut LineScanner, at: usize) -> bool {
    let Some(close) = f.find(at, b')', 80).filter(|close| f.at(close + 1) == Some(b':')) else {
        return false;
    };
    name_and_pid(f, at + 1, close);
    trailing_json::finish(f, "pino-pretty", close + 2, KeyValuePolicy::Keep)
}

/// Parses the text after the level's colon in `[time] INFO: name/123 on host: text`.
pub(super) fn bunyan(f: &mut LineScanner, at: usize) -> bool {
    let at = f.skip(at);
    let Some(colon) = f.find(at, b':', 120).filter(|colon| f.at(colon + 1) == Some(b' ')) else {
        return false;
    };
    let text = &f.line[at..colon];
    let Some(on) = text.windows(4).position(|four| four == b" on ") else { return false };
    let slash = text[..on].iter().rposition(|c| *c == b'/').map_or(0, |slash| slash + 1);
    let pid = &text[slash..on];
    if pid.is_empty() || slash < 2 || !pid.iter().all(u8::is_ascii_digit) {
        return false;
    }
    name_and_pid(f, at, colon);
    f.done("bunyan", colon + 1)
}

/// `name/123 on host`, or parts of it.
fn name_and_pid(f: &mut LineScanner, start: usize, end: usize) {
    let text = &f.line[start..end];
    let on = text.windows(4).position(|four| four == b" on ").unwrap_or(text.len());
    let slash = text[..on].iter().rposition(|c| *c == b'/').map_or(0, |slash| slash + 1);
    f.add_number("process.pid", start + slash..start + on);
    if slash > 1 {
        f.set_logger(start..start + slash - 1);
    }
}
