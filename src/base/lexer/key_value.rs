//! The tokens of `key=value` text: keys, quoted and bracketed values, numbers.
//!
//! Callers decide where a pair may start and where a bare value ends, because logfmt and prose differ in both.

use std::ops::Range;

use super::json;
use super::short_text::{find_any, find_outside};

/// The value of a field found in a line.
#[derive(Clone, Debug, PartialEq)]
pub enum FieldValue {
    /// Literal text.
    Text(Range<usize>),
    /// The inside of a quoted string with JSON escapes (logfmt, slog).
    Escaped(Range<usize>),
    /// A raw JSON value.
    Json(Range<usize>),
    /// An integer.
    Int(i64),
    /// A floating-point number.
    Float(f64),
}

/// Whether a key may contain the byte.
#[inline]
pub const fn is_key(c: u8) -> bool {
    c.is_ascii_alphanumeric() || matches!(c, b'_' | b'.' | b'-' | b'/' | b'@' | b'$' | b'#')
}

/// The start of the key that ends at `equals`, not before `from`. Returns `equals` if there is no key.
#[inline]
pub fn key_start(b: &[u8], from: usize, equals: usize) -> usize {
    equals - b[from..equals].iter().rev().take_while(|c| is_key(**c)).count()
}

/// Finds the quote that closes the one before `from`.
pub fn closing_quote(b: &[u8], from: usize, end: usize, quote: u8) -> Option<usize> {
    let mut at = from;
    while at < end {
        at += find_any(&b[at..end], [quote, b'\\'])?;
        if b[at] == quote {
            return Some(at);
        }
        at += 2;
    }
    None
}

/// Finds the bracket that closes the one at `at`, skipping quoted text.
pub fn closing_bracket(b: &[u8], at: usize, end: usize) -> Option<usize> {
    let (mut at, mut depth) = (at, 0usize);
    while at < end {
        match b[at] {
            b'(' | b'[' | b'{' => depth += 1,
            b')' | b']' | b'}' => {
                depth = depth.checked_sub(1)?;
                if depth == 0 {
                    return Some(at);
                }
            }
            quote @ b'"' => at = closing_quote(b, at + 1, end, quote)?,
            _ => {}
        }
        at += 1;
    }
    None
}

/// Classifies quoted content: `Escaped` if it has escapes and all are valid JSON, otherwise literal text.
pub fn quoted_value(b: &[u8], range: Range<usize>) -> FieldValue {
    let inside = &b[range.clone()];
    let escaped = memchr::memchr(b'\\', inside).is_some() && is_json_string(inside);
    if escaped { FieldValue::Escaped(range) } else { FieldValue::Text(range) }
}

/// Whether quoted content is valid JSON string content. Values with Go's `\x1b` or `\a`, or with bare double quotes
/// inside Python's single quotes, are kept verbatim. Lone surrogates pass: they decode to U+FFFD.
#[inline]
pub fn is_json_string(inside: &[u8]) -> bool {
    let mut at = 0;
    while let Some(hit) = find_any(&inside[at..], *b"\\\"") {
        if inside[at + hit] == b'"' {
            return false;
        }
        at += hit;
        let next = json::utf16_unit(inside, at).map(|_| at + 6).or_else(|| json::escape(inside, at));
        let Some(next) = next else { return false };
        at = next;
    }
    find_outside(inside, b' ', u8::MAX, b' ').is_none()
}

/// Parses an unquoted value as a number, a boolean or text.
pub fn unquoted_value(b: &[u8], range: Range<usize>) -> FieldValue {
    let value = &b[range.clone()];
    if matches!(value, b"true" | b"false") {
        return FieldValue::Json(range);
    }
    number(value).unwrap_or(FieldValue::Text(range))
}

/// Whether a bare value is a number. Identifiers such as `0042` and the hexadecimal `12e5` are not.
#[inline]
pub fn is_number(value: &[u8]) -> bool {
    let digits = value.strip_prefix(b"-").unwrap_or(value);
    json::number(value, 0) == Some(value.len())
        && (digits.iter().all(u8::is_ascii_digit) || !digits.iter().all(u8::is_ascii_hexdigit))
}

fn number(value: &[u8]) -> Option<FieldValue> {
    // An integer may end a sentence: `retries=3.`
    if value.len() > 32 || !is_number(value.strip_suffix(b".").unwrap_or(value)) {
        return None;
    }
    let text = std::str::from_utf8(value).ok()?;
    if value[1..].iter().all(u8::is_ascii_digit) {
        return text.parse().ok().map(FieldValue::Int);
    }
    text.parse().ok().filter(|n: &f64| n.is_finite()).map(FieldValue::Float)
}
