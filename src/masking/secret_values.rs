//! Locates secrets by their context: a name, a URL or a PEM header.
//!
//! * Nothing is copied. Each function scans a bounded part of the text, or scans it once for all names
//!   ([`ValueExtents`]).

use std::ops::Range;

/// How a range is masked.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mask {
    /// With `*`.
    Stars,
    /// With a zero of the same length, for JSON numbers.
    Zero,
}

/// Words that indicate prose instead of a value when they follow a secret name.
const PROSE: &[&str] = &[
    "a",
    "an",
    "and",
    "are",
    "bad",
    "but",
    "cannot",
    "could",
    "does",
    "expired",
    "failed",
    "for",
    "found",
    "has",
    "have",
    "in",
    "incorrect",
    "invalid",
    "is",
    "missing",
    "must",
    "no",
    "none",
    "not",
    "null",
    "nil",
    "of",
    "ok",
    "on",
    "or",
    "provided",
    "required",
    "should",
    "still",
    "the",
    "to",
    "too",
    "true",
    "false",
    "undefined",
    "unexpected",
    "unknown",
    "unset",
    "was",
    "were",
    "will",
    "with",
    "wrong",
    "yes",
];

/// Schemes that precede the secret in an `Authorization` header.
const SCHEMES: &[&str] = &["basic", "bearer", "token", "apikey", "negotiate", "ntlm", "bot", "key"];

/// Schemes whose whole parameter list is secret.
const LONG_SCHEMES: &[&str] = &["digest", "oauth", "hawk", "hmac", "signature", "aws4-hmac-sha256"];

/// Maximum number of name characters scanned on each side of a literal.
const MAX_NAME_SCAN: usize = 64;

fn is_name_byte(b: u8) -> bool {
    b.is_ascii_alphanumeric() || matches!(b, b'_' | b'-' | b'.')
}

/// The name that a literal is part of.
pub fn name_around(text: &[u8], literal: Range<usize>) -> Range<usize> {
    let before = text[..literal.start].iter().rev().take(MAX_NAME_SCAN);
    let start = literal.start - before.take_while(|b| is_name_byte(**b)).count();
    let after = text[literal.end..].iter().take(MAX_NAME_SCAN);
    let end = literal.end + after.take_while(|b| is_name_byte(**b)).count();
    // A full stop or a dash at the end belongs to the sentence.
    let trimmed = text[literal.end..end].iter().rev().take_while(|b| matches!(**b, b'.' | b'-')).count();
    start..end - trimmed
}

/// Whether a literal starts a word that another word follows, as in `token refreshed`. Such a name has no value.
pub fn is_in_sentence(text: &[u8], literal: &Range<usize>) -> bool {
    let rest = text[literal.end..].iter().take(MAX_NAME_SCAN).take_while(|b| b.is_ascii_alphabetic()).count();
    matches!(text[..literal.start].last(), None | Some(b' ' | b'"'))
        && text[literal.start].is_ascii_alphabetic()
        && matches!(text[literal.end + rest..], [b' ', next, ..] if next.is_ascii_alphabetic())
}

/// An opening quote character and the number of backslashes before it.
#[derive(Clone, Copy)]
struct OpeningQuote {
    slashes: usize,
    mark: u8,
}

/// Returns the quote at `at` and the offset after it.
fn quote_at(text: &[u8], at: usize) -> Option<(OpeningQuote, usize)> {
    let slashes = text[at..].iter().take_while(|b| **b == b'\\').count();
    let mark = *text.get(at + slashes)?;
    matches!(mark, b'"' | b'\'' | b'`').then_some((OpeningQuote { slashes, mark }, at + slashes + 1))
}

fn skip_spaces(text: &[u8], at: usize) -> usize {
    at + text[at..].iter().take_while(|b| matches!(**b, b' ' | b'\t')).count()
}

/// Maximum number of values inside another value that are also reported separately, because they may occur alone
/// elsewhere.
const MAX_INNER_VALUES: usize = 8;

/// The cached end of the last value.
#[derive(Default)]
struct ValueExtent {
    end: usize,
    /// Number of values that have started inside it.
    inner: usize,
}

impl ValueExtent {
    /// Returns the end of the value at `start`. Values that start inside another share its end, so `find` runs once.
    /// `None` beyond the limit of inner values, which are masked with the outer one anyway.
    fn end_from(&mut self, start: usize, find: impl FnOnce() -> usize) -> Option<usize> {
        if start >= self.end {
            *self = ValueExtent { end: find(), inner: 0 };
            return Some(self.end);
        }
        self.inner += 1;
        (self.inner <= MAX_INNER_VALUES).then_some(self.end)
    }
}

/// The cached value ends of one text, by terminator. Names must be looked up in order.
#[derive(Default)]
pub struct ValueExtents {
    word: ValueExtent,
    header: ValueExtent,
    /// For scheme parameters, by the quote that encloses the header: none, `"` or `'`.
    lines: [ValueExtent; 3],
    nested: ValueExtent,
    key: ValueExtent,
}

/// Finds the value that belongs to the name of a secret.
pub fn find_value(
    text: &[u8],
    name: Range<usize>,
    ends: &mut ValueExtents,
    f: &mut dyn FnMut(Range<usize>, Mask),
) {
    let mut at = name.end;
    let mut json_key = false;
    if let Some((quote, after)) = quote_at(text, at) {
        json_key = quote.mark == b'"';
        at = after;
    }
    let flag = text[..name.start].ends_with(b"--") || text[name.clone()].starts_with(b"--");
    // `["token"] = "x"`
    if text.get(at) == Some(&b']') {
        at += 1;
    }
    let gap = skip_spaces(text, at);
    at = match text.get(gap..) {
        Some([b'=', b'>', ..] | [b':', b'=', ..]) => gap + 2,
        // `==` compares and `://` is a scheme.
        Some([b'=', b'=', ..]) | Some([b':', b'/', b'/', ..]) => return,
        Some([b'=' | b':', ..]) => gap + 1,
        _ if flag && gap > at => gap,
        _ => return,
    };
    at = skip_spaces(text, at);
    if text[at..].starts_with(b"Some(") {
        at += 5;
    }
    let lower = text[name.clone()].to_ascii_lowercase();
    let header = lower.ends_with(b"authorization");
    let cookie = lower.ends_with(b"cookie");
    if let Some((quote, start)) = quote_at(text, at) {
        let end = closing_quote(text, start, quote);
        let start = if header { skip_scheme(text, start, SCHEMES).min(end) } else { start };
        if end > start {
            f(start..end, Mask::Stars);
        }
        return;
    }
    match text.get(at) {
        Some(b'{' | b'[') => {
            ends.nested.end_from(at, || find_nested(text, at, f));
            return;
        }
        None => return,
        _ => {}
    }
    let short = if header { skip_scheme(text, at, SCHEMES) } else { at };
    let long = if header { skip_scheme(text, at, LONG_SCHEMES) } else { at };
    let start = short.max(long);
    let end = if long > at {
        // Quotes are part of the value, unless the whole header is quoted.
        let around =
            name.start.checked_sub(1).map(|before| text[before]).filter(|b| matches!(b, b'"' | b'\''));
        let stop = |b: &u8| matches!(b, b'\n' | b'\r') || around == Some(*b);
        let line = match around {
            None => 0,
            Some(b'"') => 1,
            Some(_) => 2,
        };
        let find = || start + text[start..].iter().position(stop).unwrap_or(text.len() - start);
        ends.lines[line].end_from(start, find)
    } else if cookie {
        ends.header.end_from(start, || end_of_header(text, start))
    } else {
        ends.word.end_from(start, || end_of_word(text, start))
    };
    let Some(end) = end else { return };
    if end == start || is_prose(&text[start..end]) {
        return;
    }
    let number = json_key && in_json_value(text, start..end);
    f(start..end, if number { Mask::Zero } else { Mask::Stars });
}

/// Whether an unquoted value after a quoted key is a JSON number.
fn in_json_value(text: &[u8], range: Range<usize>) -> bool {
    let number = std::str::from_utf8(&text[range]).ok().and_then(|t| t.parse::<f64>().ok());
    number.is_some_and(f64::is_finite)
}

fn is_prose(word: &[u8]) -> bool {
    let Ok(word) = std::str::from_utf8(word) else { return false };
    let word = word.trim_end_matches(['.', '!', '?', ':']);
    word.is_empty() || PROSE.iter().any(|prose| word.eq_ignore_ascii_case(prose))
}

/// Skips a scheme and the following spaces at `at`, if there is one.
fn skip_scheme(text: &[u8], at: usize, schemes: &[&str]) -> usize {
    let len = text[at..].iter().take(20).take_while(|b| b.is_ascii_alphanumeric() || **b == b'-').count();
    let word = &text[at..at + len];
    if schemes.iter().any(|scheme| word.eq_ignore_ascii_case(scheme.as_bytes())) {
        let after = skip_spaces(text, at + len);
        if after > at + len {
            return after;
        }
    }
    at
}

/// The offset of the quote that closes a value, else of the end of its line.
fn closing_quote(text: &[u8], start: usize, quote: OpeningQuote) -> usize {
    let mut slashes = 0;
    for (at, byte) in text.iter().enumerate().skip(start) {
        match *byte {
            b'\\' => slashes += 1,
            mark if mark == quote.mark => {
                // With n backslashes before the opening quote an inner quote has more, an outer one fewer.
                let inner = if quote.slashes == 0 { slashes % 2 == 1 } else { slashes > quote.slashes };
                if !inner {
                    return at - slashes.min(quote.slashes);
                }
                slashes = 0;
            }
            _ => slashes = 0,
        }
    }
    start + memchr::memchr(b'\n', &text[start..]).unwrap_or(text.len() - start)
}

/// Finds the strings and numbers, except keys, in an object or list with a secret name. Returns its end offset.
fn find_nested(text: &[u8], open: usize, f: &mut dyn FnMut(Range<usize>, Mask)) -> usize {
    let (mut at, mut depth) = (open, 0usize);
    while at < text.len() {
        if let Some((quote, start)) = quote_at(text, at) {
            let end = closing_quote(text, start, quote);
            let after = (end + quote.slashes + 1).min(text.len());
            if text.get(skip_spaces(text, after)) != Some(&b':') && end > start {
                f(start..end, Mask::Stars);
            }
            at = after;
            continue;
        }
        match text[at] {
            b'{' | b'[' => depth += 1,
            b'}' | b']' => depth = depth.saturating_sub(1),
            b'0'..=b'9' => {
                let digits = text[at..].iter().take_while(|b| b.is_ascii_digit() || **b == b'.').count();
                f(at..at + digits, Mask::Zero);
                at += digits - 1;
            }
            _ => {}
        }
        at += 1;
        if depth == 0 {
            break;
        }
    }
    at
}

/// The end of a header's value: the end of the line or the quote that encloses the header.
fn end_of_header(text: &[u8], start: usize) -> usize {
    let stop = |at: &usize| {
        matches!(text[*at], b'\n' | b'\r' | b'"' | b'\'')
            || text[*at] == b'\\' && matches!(text.get(at + 1), Some(b'n' | b'r' | b'"' | b'\''))
    };
    (start..text.len()).find(stop).unwrap_or(text.len())
}

/// The end of a value without quotes. A comma or bracket that is followed by more of the value belongs to it.
fn end_of_word(text: &[u8], start: usize) -> usize {
    let mut at = start;
    while let Some(byte) = text.get(at) {
        match byte {
            b'"' | b'\'' | b'`' | b'<' | b'>' => break,
            b if b.is_ascii_whitespace() => break,
            b'\\' if matches!(text.get(at + 1), Some(b'n' | b'r' | b't' | b'"' | b'\'')) => break,
            b'&' | b',' | b';' if begins_next(text, at + 1) => break,
            b')' | b']' | b'}' if closes(text, at + 1) => break,
            _ => at += 1,
        }
    }
    at
}

/// Whether another key, a blank or the end follows a separator.
fn begins_next(text: &[u8], at: usize) -> bool {
    match text.get(at) {
        None => true,
        Some(b) if b.is_ascii_whitespace() || matches!(b, b'"' | b'\'' | b'\\' | b'{' | b'[') => true,
        Some(_) => {
            let name = text[at..].iter().take(MAX_NAME_SCAN).take_while(|b| is_name_byte(**b)).count();
            name > 0 && matches!(text.get(at + name), Some(b'=' | b':'))
        }
    }
}

/// Whether a bracket closes something around the value.
fn closes(text: &[u8], at: usize) -> bool {
    match text.get(at) {
        None => true,
        Some(b) => {
            b.is_ascii_whitespace() || matches!(b, b',' | b';' | b'.' | b')' | b']' | b'}' | b'"' | b'\'')
        }
    }
}

/// Finds a URL's password, or its user if there is no password and the user looks generated. `at` is the offset after
/// `://`.
pub fn in_url(text: &[u8], at: usize) -> Option<Range<usize>> {
    let word_end = |b: &u8| b.is_ascii_whitespace() || matches!(b, b'"' | b'\'' | b'<' | b'>' | b'`' | b'\\');
    let rest = &text[at..];
    let rest = &rest[..rest.iter().take(2048).position(word_end).unwrap_or(rest.len().min(2048))];
    let authority = rest.iter().position(|b| matches!(b, b'/' | b'?' | b'#')).unwrap_or(rest.len());
    let end = match memchr::memrchr(b'@', &rest[..authority]) {
        Some(end) => end,
        None => {
            // A password with an unescaped `/`, unless a port follows the colon.
            let colon = memchr::memchr(b':', &rest[..authority])?;
            if rest[0] == b'[' || rest[colon + 1..authority].iter().all(u8::is_ascii_digit) {
                return None;
            }
            memchr::memchr(b'@', rest)?
        }
    };
    match memchr::memchr(b':', &rest[..end]) {
        Some(colon) if colon + 1 < end => Some(at + colon + 1..at + end),
        Some(_) => None,
        None => (end >= 16 && looks_generated(&rest[..end])).then(|| at..at + end),
    }
}

/// Finds the body of a private key, line by line. `at` is the offset after its header.
pub fn in_pem(text: &[u8], at: usize, ends: &mut ValueExtents, f: &mut dyn FnMut(Range<usize>, Mask)) {
    let head = text[..at].len().saturating_sub(64);
    if memchr::memmem::find(&text[head..at], b"BEGIN").is_none() {
        return;
    }
    let mut is_new = false;
    let end = ends.key.end_from(at, || {
        is_new = true;
        memchr::memmem::find(&text[at..], b"-----END").map_or(text.len(), |end| at + end)
    });
    let Some(end) = end.filter(|_| is_new) else { return };
    // A short word after the last `=` or newline is not part of the key.
    let last = memchr::memrchr2(b'=', b'\n', &text[at..end]).map_or(0, |last| at + last + 1);
    let mut start = at;
    while start < end {
        // The `n` of an escaped `\n` is not part of the key.
        let slashes = text[start..end].iter().take_while(|b| **b == b'\\').count();
        if slashes > 0 {
            start += slashes + 1;
            continue;
        }
        let base64 = |b: &u8| b.is_ascii_alphanumeric() || matches!(b, b'+' | b'/' | b'=');
        let len = text[start..end].iter().take_while(|b| base64(b)).count();
        if len >= 16 || (len > 1 && start > at && start < last) {
            f(start..start + len, Mask::Stars);
        }
        start += len.max(1);
    }
}

/// Whether a word looks machine-generated. Prose has no digits and only leading capitals.
pub fn looks_generated(word: &[u8]) -> bool {
    let digit = word.iter().any(u8::is_ascii_digit);
    let inner_capital = word.windows(2).any(|two| two[0].is_ascii_lowercase() && two[1].is_ascii_uppercase());
    digit || inner_capital || word.ends_with(b"=") || word.len() >= 48
}
