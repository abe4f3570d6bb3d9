//! The tokens of `key=value` text: keys, quoted and bracketed values, numbers.
//!
//! Callers decide where a pair may start and where a bare value ends, because logfmt and prose differ in both.

use std::ops::Range;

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
pub fn is_key(c: u8) -> bool {
    c.is_ascii_alphanumeric() || matches!(c, b'_' | b'.' | b'-' | b'/' | b'@' | b'$' | b'#')
}

/// Finds the quote that closes the one before `from`.
pub fn closing_quote(b: &[u8], from: usize, end: usize, quote: u8) -> Option<usize> {
    let mut at = from;
    while at < end {
        at += memchr::memchr2(quote, b'\\', &b[at..end])?;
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
    let mut at = 0;
    let mut escapes = false;
    while let Some(next) = memchr::memchr(b'\\', &inside[at..]) {
        escapes = true;
        at += next + 1;
        match inside.get(at) {
            Some(b'"' | b'\\' | b'/' | b'b' | b'f' | b'n' | b'r' | b't') => at += 1,
            Some(b'u')
                if inside.get(at + 1..at + 5).is_some_and(|hex| hex.iter().all(u8::is_ascii_hexdigit)) =>
            {
                at += 5
            }
            _ => return FieldValue::Text(range),
        }
    }
    if escapes && quotes_escaped(inside) { FieldValue::Escaped(range) } else { FieldValue::Text(range) }
}

fn quotes_escaped(inside: &[u8]) -> bool {
    let mut at = 0;
    while at < inside.len() {
        match inside[at] {
            b'\\' => at += 2,
            b'"' | 0..b' ' => return false,
            _ => at += 1,
        }
    }
    true
}

/// Parses an unquoted value as a number, a boolean or text.
pub fn unquoted_value(b: &[u8], range: Range<usize>) -> FieldValue {
    let value = &b[range.clone()];
    if matches!(value, b"true" | b"false") {
        return FieldValue::Json(range);
    }
    number(value).unwrap_or(FieldValue::Text(range))
}

fn number(value: &[u8]) -> Option<FieldValue> {
    let digits = value.strip_prefix(b"-").unwrap_or(value);
    if !digits.first()?.is_ascii_digit() || value.len() > 32 {
        return None;
    }
    if digits.len() > 1 && digits[0] == b'0' && digits[1].is_ascii_digit() {
        return None; // an identifier such as 0042
    }
    let text = std::str::from_utf8(value).ok()?;
    if digits.iter().all(u8::is_ascii_digit) {
        return text.parse().ok().map(FieldValue::Int);
    }
    let signed = |pair: &[u8]| matches!(pair[0], b'e' | b'E') && matches!(pair[1], b'-' | b'+');
    if !digits.iter().all(|c| c.is_ascii_digit() || matches!(c, b'.' | b'e' | b'E' | b'-' | b'+')) {
        return None;
    }
    if !digits.contains(&b'.') && !digits.windows(2).any(signed) {
        return None; // hexadecimal identifiers: 12e5
    }
    text.parse().ok().filter(|n: &f64| n.is_finite()).map(FieldValue::Float)
}
