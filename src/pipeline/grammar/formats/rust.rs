//! Rust: `tracing` (full, compact, the first line of pretty) and env_logger.
//!
//! * The context lists spans, then the target: `outer:inner{tool=read_file}: my_crate::module: text key=value`.
//! * Event fields come first, then span fields, innermost first. Span fields with duplicate names are skipped.

use std::ops::Range;

use super::bracket_groups;
use super::key_values;
use super::message::{KeyValuePolicy, finish, trimmed};
use super::scanner::{LineScanner, code_location, is_tool_word, level_at};
use crate::base::lexer::key_value::closing_bracket;
use crate::base::lexer::timestamp::{self, ParsedTime, TimeFormat};

/// Parses a `tracing` line after the level. `default_timer`: the timestamp is RFC 3339, as `tracing` writes by default.
pub(super) fn tracing(f: &mut LineScanner, at: usize, default_timer: bool) -> bool {
    let mut start = at;
    let word = f.word_end(at);
    let id = if f.starts(at, b"ThreadId(") { at } else { (word + 1).min(f.line.len()) };
    if f.starts(id, b"ThreadId(")
        && let Some(close) = f.find(id, b')', 30)
    {
        f.add_text("thread.name", trimmed(f.line, at..id));
        f.add_number("thread.id", id + 9..close);
        start = f.skip(close + 1);
    }
    let threaded = start != at;
    let Some(first) = context(f.line, start) else {
        return threaded && finish(f, "tracing", start, KeyValuePolicy::Strip);
    };
    if code_location(f.line, start..first.end).is_some() {
        return false;
    }
    let after_first = first.end + 2;
    let second = context(f.line, after_first).filter(|second| is_path(&f.line[after_first..second.end]));
    let spans_first = first.spans
        || second.as_ref().is_some_and(|second| {
            let name = &f.line[after_first..second.end];
            !f.line[start..first.end].windows(2).any(|pair| pair == b"::")
                && (name.windows(2).any(|pair| pair == b"::")
                    || name.contains(&b'_') && is_plain_name(&f.line[start..first.end]))
        });
    let rust_like = spans_first || f.line[start..first.end].windows(2).any(|pair| pair == b"::");
    if !rust_like && !default_timer && !threaded {
        return false;
    }
    let mut spans = 0..0;
    let mut message = after_first;
    if spans_first {
        spans = start..first.end;
        if let Some(second) = second {
            f.set_logger(after_first..second.end);
            message = second.end + 2;
        }
    } else if is_target(&f.line[start..first.end]) {
        f.set_logger(start..first.end);
    } else {
        return false;
    }
    let end = f.word_end(message);
    if end > message + 4 && f.line[end - 1] == b':' && code_location(f.line, message..end - 1).is_some() {
        f.add_location(message..end - 1);
        message = end + 1;
    }
    f.done("tracing", message);
    if !f.extract_fields {
        return true;
    }
    f.add_text("span", spans.clone());
    event_fields(f);
    span_fields(f, spans);
    true
}

/// Extracts the event's fields and removes them from the message, unless that would leave it empty.
fn event_fields(f: &mut LineScanner) {
    let message = f.out.message.clone();
    if let Some(start) = key_values::parse_loose(f.line, message.start, message.end, &mut f.out.fields)
        && start > message.start
    {
        f.out.message = trimmed(f.line, message.start..start);
    }
}

/// Maximum number of spans whose fields are extracted.
const MAX_SPANS: usize = 16;

fn span_fields(f: &mut LineScanner, spans: Range<usize>) {
    let mut found = [(0, 0); MAX_SPANS];
    let (mut count, mut at) = (0, spans.start);
    while at < spans.end && count < MAX_SPANS {
        let Some(open) = f.find(at, b'{', spans.end - at) else { break };
        let Some(close) = closing_bracket(f.line, open, spans.end) else { break };
        found[count] = (open + 1, close);
        (count, at) = (count + 1, close + 1);
    }
    for (open, close) in found[..count].iter().rev() {
        let before = f.out.fields.len();
        key_values::parse_span(f.line, *open..*close, &mut f.out.fields);
        let mut kept = before;
        for at in before..f.out.fields.len() {
            let key = &f.line[f.out.fields[at].0.clone()];
            if !f.out.fields[..kept].iter().any(|(known, _)| &f.line[known.clone()] == key) {
                f.out.fields.swap(kept, at);
                kept += 1;
            }
        }
        f.out.fields.truncate(kept);
    }
}

struct SpanContext {
    /// Offset of the final `: `.
    end: usize,
    /// Whether the context has fields or several names, which only spans do.
    spans: bool,
}

/// Parses colon-separated names, each with optional fields in braces, up to `: ` or a colon at the end of the line.
fn context(b: &[u8], at: usize) -> Option<SpanContext> {
    let (start, mut at, mut spans) = (at, at, false);
    loop {
        match b.get(at)? {
            b':' if b.get(at + 1) == Some(&b':') => at += 2,
            b':' => {
                if at == start {
                    return None;
                }
                match b.get(at + 1) {
                    None | Some(b' ') => return Some(SpanContext { end: at, spans }),
                    Some(_) => (at, spans) = (at + 1, true),
                }
            }
            b'{' => {
                at = closing_bracket(b, at, b.len())? + 1;
                if b.get(at) != Some(&b':') {
                    return None;
                }
                spans = true;
            }
            b' ' | b'\t' | b'\n' | b'"' | b'=' | b',' | b'(' | b'[' | b'\'' => return None,
            _ => at += 1,
        }
    }
}

/// Whether `name` is a Rust path.
fn is_path(name: &[u8]) -> bool {
    name.first().is_some_and(|c| c.is_ascii_alphabetic() || *c == b'_')
        && name.iter().all(|c| c.is_ascii_alphanumeric() || matches!(c, b'_' | b':' | b'-' | b'.' | b'/'))
}

/// Whether `name` can be a target. Crate names start in lower case; `Error: text` is a message.
fn is_target(name: &[u8]) -> bool {
    is_path(name)
        && !is_tool_word(name)
        && (!name[0].is_ascii_uppercase() || name.windows(2).any(|pair| pair == b"::"))
}

fn is_plain_name(name: &[u8]) -> bool {
    name.iter().all(|c| c.is_ascii_alphanumeric() || matches!(c, b'_' | b'-' | b'/'))
}

/// ` INFO target: text`: tracing without a timestamp, with levels padded to five characters.
pub(super) fn untimed(f: &mut LineScanner) -> bool {
    let at = usize::from(f.at(0) == Some(b' '));
    let Some(word) = level_at(f.line, at).filter(|word| word.end == 5 && f.at(5) == Some(b' ')) else {
        return false;
    };
    f.set_level(at, word);
    let start = f.skip(6);
    let end = f.word_end(start);
    if at == 1 && f.starts(end, b" > ") && is_path(&f.line[start..end]) {
        f.set_logger(start..end); // pretty_env_logger
        return finish(f, "env_logger", end + 3, KeyValuePolicy::Keep);
    }
    tracing(f, 6, at == 1)
}

/// Parses the rest of `[2026-11-22T19:46:55Z INFO target] text` after the timestamp: env_logger and similar formats.
pub(super) fn env_logger(f: &mut LineScanner, stamp: &ParsedTime) -> bool {
    let Some(close) = f.find(stamp.end, b']', 240) else { return false };
    let mut start = stamp.end;
    while matches!(f.at(start), Some(b' ' | b':' | b'|' | b',')) {
        start += 1;
    }
    if start >= close || !bracket_groups::parse_level(f, start..trimmed(f.line, start..close).end, false) {
        return false;
    }
    f.out.time = Some(stamp.time);
    let at = close + 1;
    let at = if f.at(at) == Some(b':') { at + 1 } else { at };
    let format = match stamp.format {
        TimeFormat::OfDay => "serilog",
        _ if stamp.t_separator => "env_logger",
        _ => "brackets",
    };
    finish(f, format, at, KeyValuePolicy::Keep)
}

/// `   0.001234567s  INFO target: text`: tracing with the time since the start.
pub(super) fn uptime(f: &mut LineScanner) -> bool {
    let start = f.skip(0);
    let digits = timestamp::count_digits(f.line, start, 9);
    let fraction = start + digits + 1;
    let end = fraction + timestamp::count_digits(f.line, fraction, 10);
    if digits == 0 || f.at(fraction - 1) != Some(b'.') || end == fraction || !f.starts(end, b"s ") {
        return false;
    }
    let level = f.skip(end + 1);
    let Some(word) = level_at(f.line, level).filter(|word| f.at(word.end) == Some(b' ')) else {
        return false;
    };
    f.set_level(level, word);
    tracing(f, f.skip(word.end), true)
}

/// `  2026-11-22T19:46:45.060702Z  INFO target: text, key: value`: the first line of tracing's pretty form.
pub(super) fn pretty(f: &mut LineScanner) -> bool {
    let at = f.skip(0);
    let Some(stamp) = timestamp::parse_at(f.line, at).filter(|stamp| stamp.t_separator && at <= 4) else {
        return false;
    };
    let level = f.skip(stamp.end);
    let Some(word) = level_at(f.line, level).filter(|word| matches!(f.at(word.end), None | Some(b' ')))
    else {
        return false;
    };
    f.set_time(stamp);
    f.set_level(level, word);
    let at = f.skip(word.end);
    let Some(target) = context(f.line, at).filter(|target| is_path(&f.line[at..target.end])) else {
        return f.done("tracing-pretty", at);
    };
    f.set_logger(at..target.end);
    f.done("tracing-pretty", target.end + 1)
}
