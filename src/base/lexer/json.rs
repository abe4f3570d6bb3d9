//! Zero-copy JSON scanning: yields an object's members as offsets.
//!
//! * [`members`] accepts exactly the objects that `serde_json` accepts (a test checks this), so a member's text can be
//!   copied verbatim into another document.
//! * Nesting deeper than [`MAX_DEPTH`] is rejected, as in `serde_json`.
//! * The caller must ensure that the text is UTF-8.

use super::short_text::{BLOCK, find_string_stop, leading_digits, leading_string_bytes, string_stops};

/// Maximum nesting depth, the same as in `serde_json`.
pub const MAX_DEPTH: usize = 127;

/// One member of an object: offsets into the text.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct JsonMember {
    /// The key, without quotes.
    pub key: (usize, usize),
    /// The value, quotes of a string included.
    pub value: (usize, usize),
    /// The value's type.
    pub kind: JsonType,
}

/// The type of a JSON value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum JsonType {
    /// A string.
    String,
    /// A number.
    Number,
    /// true or false.
    Bool,
    /// null.
    Null,
    /// An object.
    Object,
    /// An array.
    Array,
}

/// Calls `f` for each member of the object at the start of `s`, skipping leading whitespace.
///
/// Returns the object's end offset, or `None` if it is invalid; `f` may already have been called by then.
pub fn members(s: &[u8], mut f: impl FnMut(JsonMember)) -> Option<usize> {
    let at = skip_whitespace(s, 0);
    object(s, at, MAX_DEPTH, &mut f)
}

/// The JSON text of each element, if `s` starts with a list.
pub fn elements(s: &[u8]) -> Option<impl Iterator<Item = &[u8]> + Clone> {
    let mut rest = s.strip_prefix(b"[")?;
    Some(std::iter::from_fn(move || {
        let start = rest.trim_ascii_start();
        let (end, _) = value(start, 0, MAX_DEPTH)?;
        rest = start[end..].trim_ascii_start().get(1..)?;
        Some(&start[..end])
    }))
}

/// Whether `s` is exactly one JSON object, ignoring surrounding whitespace.
pub fn is_object(s: &[u8]) -> bool {
    members(s, |_| {}).is_some_and(|end| skip_whitespace(s, end) == s.len())
}

/// The offset of the first byte from `at` on that is not white space.
#[inline(always)]
pub fn skip_whitespace(s: &[u8], mut at: usize) -> usize {
    while let Some(b' ' | b'\n' | b'\r' | b'\t') = s.get(at) {
        at += 1;
    }
    at
}

#[inline(always)]
fn object(s: &[u8], at: usize, depth: usize, f: &mut impl FnMut(JsonMember)) -> Option<usize> {
    object_with(s, at, depth, |_| None, f)
}

/// Like [`members`], for an object whose values may be invalid. `recover` gets the start of each value, and may return
/// the end of an invalid one. Its member has the kind [`JsonType::String`], with or without quotes.
pub fn lenient_members(
    s: &[u8],
    recover: impl Fn(usize) -> Option<usize>,
    mut f: impl FnMut(JsonMember),
) -> Option<usize> {
    object_with(s, skip_whitespace(s, 0), MAX_DEPTH, recover, &mut f)
}

#[inline(always)]
fn object_with(
    s: &[u8],
    at: usize,
    depth: usize,
    recover: impl Fn(usize) -> Option<usize>,
    f: &mut impl FnMut(JsonMember),
) -> Option<usize> {
    if s.get(at) != Some(&b'{') || depth == 0 {
        return None;
    }
    let mut at = skip_whitespace(s, at + 1);
    if s.get(at) == Some(&b'}') {
        return Some(at + 1);
    }
    loop {
        let key_end = string(s, at)?;
        let key = (at + 1, key_end - 1);
        at = skip_whitespace(s, after_sign(s, key_end, b':')?);
        let valid = inlined_value(s, at, depth - 1);
        let (end, kind) = match recover(at) {
            // The start of `05` is valid too.
            Some(end) if valid.is_none_or(|(valid_end, _)| valid_end < end) => (end, JsonType::String),
            _ => valid?,
        };
        f(JsonMember { key, value: (at, end), kind });
        match after_sign(s, end, b',') {
            Some(next) => at = skip_whitespace(s, next),
            None => return after_sign(s, end, b'}'),
        }
    }
}

/// The offset after `sign`, if it is next apart from white space. Logs rarely have any before it.
#[inline(always)]
fn after_sign(s: &[u8], at: usize, sign: u8) -> Option<usize> {
    if s.get(at) == Some(&sign) {
        return Some(at + 1);
    }
    let at = skip_whitespace(s, at);
    (s.get(at) == Some(&sign)).then_some(at + 1)
}

fn array(s: &[u8], at: usize, depth: usize) -> Option<usize> {
    if depth == 0 {
        return None;
    }
    let mut at = skip_whitespace(s, at + 1);
    if s.get(at) == Some(&b']') {
        return Some(at + 1);
    }
    loop {
        let (end, _) = value(s, at, depth - 1)?;
        at = skip_whitespace(s, end);
        match s.get(at)? {
            b',' => at = skip_whitespace(s, at + 1),
            b']' => return Some(at + 1),
            _ => return None,
        }
    }
}

/// The end and kind of the value that starts at `at`.
pub fn value(s: &[u8], at: usize, depth: usize) -> Option<(usize, JsonType)> {
    Some(match s.get(at)? {
        b'"' => (string(s, at)?, JsonType::String),
        b'{' => (object(s, at, depth, &mut |_| {})?, JsonType::Object),
        b'[' => (array(s, at, depth)?, JsonType::Array),
        b't' => (literal(s, at, b"true")?, JsonType::Bool),
        b'f' => (literal(s, at, b"false")?, JsonType::Bool),
        b'n' => (literal(s, at, b"null")?, JsonType::Null),
        _ => (number(s, at)?, JsonType::Number),
    })
}

/// [`value`] without a call for the most common types.
#[inline(always)]
pub fn inlined_value(s: &[u8], at: usize, depth: usize) -> Option<(usize, JsonType)> {
    match s.get(at)? {
        b'"' => Some((string(s, at)?, JsonType::String)),
        b'0'..=b'9' => Some((number(s, at)?, JsonType::Number)),
        _ => value(s, at, depth),
    }
}

fn literal(s: &[u8], at: usize, word: &[u8]) -> Option<usize> {
    s[at..].starts_with(word).then_some(at + word.len())
}

/// The end offset of the digits at `at`, if there are any.
#[inline(always)]
fn digits(s: &[u8], at: usize) -> Option<usize> {
    let length = leading_digits(s.get(at..)?);
    (length > 0).then_some(at + length)
}

#[inline(always)]
pub(super) fn number(s: &[u8], mut at: usize) -> Option<usize> {
    if s.get(at) == Some(&b'-') {
        at += 1;
    }
    at = if s.get(at) == Some(&b'0') { at + 1 } else { digits(s, at)? };
    if s.get(at) == Some(&b'.') {
        at = digits(s, at + 1)?;
    }
    if let Some(b'e' | b'E') = s.get(at) {
        at += 1;
        if let Some(b'+' | b'-') = s.get(at) {
            at += 1;
        }
        at = digits(s, at)?;
    }
    Some(at)
}

/// The end offset of the string whose opening quote is at `at`.
#[inline(always)]
pub fn string(s: &[u8], at: usize) -> Option<usize> {
    let content = s.get(at..)?.strip_prefix(b"\"")?;
    let Some(block) = content.first_chunk::<BLOCK>() else { return rest_of_string(s, at + 1) };
    let plain = leading_string_bytes(block);
    if block.get(plain) == Some(&b'"') { Some(at + plain + 2) } else { rest_of_string(s, at + 1 + plain) }
}

/// The end offset of a string whose content continues at `from`.
pub(super) fn rest_of_string(s: &[u8], mut from: usize) -> Option<usize> {
    // JSON inside a string has an escape every few bytes, so a block is searched once for all of them.
    while let Some(block) = s.get(from..)?.first_chunk() {
        let start = from;
        let mut stops = string_stops(block);
        from += BLOCK;
        while stops != 0 {
            let stop = start + stops.trailing_zeros() as usize;
            let end = match s[stop] {
                b'"' => return Some(stop + 1),
                b'\\' => escape(s, stop)?,
                _ => return None,
            };
            from = from.max(end);
            stops &= u64::MAX << (end - start);
        }
    }

    loop {
        from = match s.get(from)? {
            b'"' => return Some(from + 1),
            b'\\' => escape(s, from)?,
            ..b' ' => return None,
            _ => find_string_stop(s, from)?,
        };
    }
}

/// The end offset of the escape whose backslash is at `at`, if it is valid. Surrogates must be paired, as `serde_json`
/// requires.
pub fn escape(s: &[u8], at: usize) -> Option<usize> {
    match s.get(at + 1)? {
        b'"' | b'\\' | b'/' | b'b' | b'f' | b'n' | b'r' | b't' => Some(at + 2),
        b'u' => match utf16_unit(s, at)? {
            0xDC00..=0xDFFF => None,
            0xD800..=0xDBFF => match utf16_unit(s, at + 6)? {
                0xDC00..=0xDFFF => Some(at + 12),
                _ => None,
            },
            _ => Some(at + 6),
        },
        _ => None,
    }
}

/// The number in the Unicode escape that starts at `at`.
pub fn utf16_unit(s: &[u8], at: usize) -> Option<u32> {
    hex4(s.get(at..)?.strip_prefix(b"\\u")?)
}

pub(super) fn hex4(s: &[u8]) -> Option<u32> {
    let mut value = 0;
    for &c in s.get(..4)? {
        value = value << 4 | (c as char).to_digit(16)?;
    }
    Some(value)
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn agree(s: &str) {
        let theirs = serde_json::from_str::<serde_json::Map<String, serde_json::Value>>(s);
        // `1e999` is valid JSON but out of range for serde_json's f64.
        let out_of_range = matches!(&theirs, Err(e) if e.to_string().contains("out of range"));
        assert!(is_object(s.as_bytes()) == theirs.is_ok() || out_of_range, "{s}");
    }

    #[test]
    fn accepts_the_same_objects_as_serde_json() {
        for s in [
            "{}",
            " { } ",
            "{",
            "}",
            "[]",
            "{\"a\":1}",
            "{\"a\":01}",
            "{\"a\":-}",
            "{\"a\":1.}",
            "{\"a\":1e5}",
            "{\"a\":\"\\u12\"}",
            "{\"a\":\"\\ud800\"}",
            "{\"a\":\"\\ud83d\\ude80\"}",
            "{\"a\":\"\t\"}",
            "{\"a\":tru}",
            "{\"a\":[1,{\"b\":[]}],}",
            "{\"a\" : null , \"a\":{}}",
            "{\"a\":1}x",
        ] {
            agree(s);
        }
        agree(&format!("{{\"a\":{}1{}}}", "[".repeat(126), "]".repeat(126)));
        agree(&format!("{{\"a\":{}1{}}}", "[".repeat(127), "]".repeat(127)));
        agree(&format!("{{\"a\":{}1{}}}", "[".repeat(128), "]".repeat(128)));
    }

    proptest! {
        #[test]
        fn mutated_objects_agree(mut s in proptest::collection::vec(
            proptest::sample::select(r#"{}[]":,\ue1-.0 tfn"#.as_bytes().to_vec()), 0..24)) {
            agree(std::str::from_utf8(&s).unwrap());
            s.insert(0, b'{');
            s.push(b'}');
            agree(std::str::from_utf8(&s).unwrap());
        }
    }
}
