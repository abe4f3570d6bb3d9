//! Trailing `key=value` pairs (the tail) of a message.
//!
//! * A strict tail (slog, structlog, zerolog) has only pairs up to the end of the line; otherwise it is message text.
//! * A loose tail (Rust's `tracing`) allows spaces in values: a value ends at the next ` key=` outside brackets and
//!   quotes.
//! * All searches take linear time. Pathological lines yield fewer fields rather than take longer.

use std::ops::Range;

use super::FieldValue;
use crate::base::lexer::key_value::{
    closing_bracket, closing_quote, is_key, key_start, quoted_value, unquoted_value,
};
use crate::base::lexer::short_text::find_any;

/// Maximum fields per line. Further pairs remain in the record's text.
pub(super) const MAX_FIELDS: usize = 64;
/// Maximum start positions tried for a strict tail, which bounds the cost of prose with many `=`.
const MAX_ATTEMPTS: usize = 8;

type KeyValues = Vec<(Range<usize>, FieldValue)>;

/// Parses the strict tail of `b[from..end]` into `out` and returns its start.
pub(super) fn parse_strict(b: &[u8], from: usize, end: usize, out: &mut KeyValues) -> Option<usize> {
    let mut search = from;
    let before = out.len();
    for _ in 0..MAX_ATTEMPTS {
        let (start, _) = next_key(b, search, end)?;
        if pairs(b, start, end, out) {
            return Some(start);
        }
        out.truncate(before);
        search = start + 1;
    }
    None
}

/// Parses `b[start..end]` into `out`. Returns `false` unless it consists only of pairs.
fn pairs(b: &[u8], start: usize, end: usize, out: &mut KeyValues) -> bool {
    let mut at = start;
    while at < end {
        let Some(equals) = key_end(b, at, end) else { return false };
        let Some((value, next)) = strict_value(b, equals + 1, end) else { return false };
        if next < end && b[next] != b' ' {
            return false;
        }
        if out.len() < MAX_FIELDS {
            out.push((at..equals, value));
        }
        at = next;
        while at < end && b[at] == b' ' {
            at += 1;
        }
    }
    true
}

fn strict_value(b: &[u8], at: usize, end: usize) -> Option<(FieldValue, usize)> {
    match b[..end].get(at) {
        None => Some((FieldValue::Text(at..at), at)),
        Some(quote @ (b'"' | b'\'')) => {
            let close = closing_quote(b, at + 1, end, *quote)?;
            Some((quoted_value(b, at + 1..close), close + 1))
        }
        Some(b'{' | b'[' | b'(') => {
            let close = closing_bracket(b, at, end)?;
            let mut next = close + 1;
            while next < end && b[next] != b' ' {
                next += 1;
            }
            Some((FieldValue::Text(at..next), next))
        }
        Some(_) => {
            let next = memchr::memchr(b' ', &b[at..end]).map_or(end, |n| at + n);
            Some((unquoted_value(b, at..next), next))
        }
    }
}

/// Parses a loose tail from the first ` key=` in `b[from..end]` and returns its start.
pub(super) fn parse_loose(b: &[u8], from: usize, end: usize, out: &mut KeyValues) -> Option<usize> {
    let (start, mut equals) = next_key(b, from, end)?;
    let mut key = start;
    loop {
        let value = equals + 1;
        let (stop, next) = match loose_end(b, value, end) {
            Some((stop, key, equals)) => (stop, Some((key, equals))),
            None => (end, None),
        };
        if out.len() < MAX_FIELDS {
            out.push((key..equals, loose_value(b, value..stop)));
        }
        let Some(after) = next else { return Some(start) };
        (key, equals) = after;
    }
}

/// Returns the end of a loose value and the start and end of the next key.
fn loose_end(b: &[u8], from: usize, end: usize) -> Option<(usize, usize, usize)> {
    let mut at = from;
    let mut depth = 0usize;
    while at < end {
        at += match depth {
            0 => find_any(&b[at..end], *b"\"([{ ")?,
            _ => find_any(&b[at..end], *b"\"([{)]}")?,
        };
        match b[at] {
            b'"' => at = closing_quote(b, at + 1, end, b'"')?,
            b'(' | b'[' | b'{' => depth += 1,
            b')' | b']' | b'}' => depth = depth.saturating_sub(1),
            b' ' if depth == 0 => {
                if let Some(equals) = key_end(b, at + 1, end) {
                    return Some((at, at + 1, equals));
                }
            }
            _ => {}
        }
        at += 1;
    }
    None
}

fn loose_value(b: &[u8], range: Range<usize>) -> FieldValue {
    let value = &b[range.clone()];
    if value.len() >= 2
        && value[0] == b'"'
        && closing_quote(b, range.start + 1, range.end, b'"') == Some(range.end - 1)
    {
        return quoted_value(b, range.start + 1..range.end - 1);
    }
    unquoted_value(b, range)
}

/// Parses the pairs in the braces of a `tracing` span: `tool=read_file id=4`.
pub(super) fn parse_span(b: &[u8], range: Range<usize>, out: &mut KeyValues) {
    if key_end(b, range.start, range.end).is_some() {
        parse_loose(b, range.start, range.end, out);
    }
}

/// Finds the next `key=` at the start of a word. Returns the offsets of the key and the `=`.
fn next_key(b: &[u8], from: usize, end: usize) -> Option<(usize, usize)> {
    let mut at = from;
    loop {
        let equals = at + memchr::memchr(b'=', b.get(at..end)?)?;
        let start = key_start(b, from, equals);
        if start < equals
            && begins_key(b[start])
            && (start == from || matches!(b[start - 1], b' ' | b'\t'))
            && b.get(equals + 1) != Some(&b'=')
        {
            return Some((start, equals));
        }
        at = equals + 1;
    }
}

/// Returns the offset of the `=` after a key that starts at `at`.
fn key_end(b: &[u8], at: usize, end: usize) -> Option<usize> {
    if !b[..end].get(at).copied().is_some_and(begins_key) {
        return None;
    }
    let mut equals = at + 1;
    while equals < end && is_key(b[equals]) {
        equals += 1;
    }
    (equals < end && b[equals] == b'=' && b[..end].get(equals + 1) != Some(&b'=')).then_some(equals)
}

fn begins_key(c: u8) -> bool {
    c.is_ascii_alphabetic() || matches!(c, b'_' | b'@' | b'$')
}
