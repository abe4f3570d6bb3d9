//! Reads objects as Node's `console.log` prints them: `{ id: 3, result: { content: [ [Object] ] } }`.
//!
//! * The notation has no grammar, so values are only delimited, by brackets, quotes and commas.
//! * An unclosed object ends with the text.

use crate::base::event::{Value, json};

/// Yields the brackets and commas outside strings, with their offsets. A string ends with its line at the latest.
fn delimiters(text: &[u8]) -> impl Iterator<Item = (usize, u8)> {
    let (mut quote, mut escaped) = (None, false);
    text.iter().copied().enumerate().filter(move |&(_, b)| {
        match quote {
            Some(_) if escaped => escaped = false,
            Some(open) if b == open || b == b'\n' => quote = None,
            Some(_) => escaped = b == b'\\',
            None if matches!(b, b'\'' | b'"' | b'`') => quote = Some(b),
            None => return matches!(b, b'{' | b'}' | b'[' | b']' | b'(' | b')' | b','),
        }
        false
    })
}

/// Calls `f` with the key and value text of each member of the group that starts `text`. Returns the group's length.
pub fn members<'a>(text: &'a [u8], mut f: impl FnMut(&'a [u8], &'a [u8])) -> usize {
    if !matches!(text.first(), Some(b'{' | b'(')) {
        return 0;
    }
    let mut emit = |member: &'a [u8]| {
        if let Some(colon) = memchr::memchr(b':', member) {
            let key = member[..colon].trim_ascii();
            f(string(key).unwrap_or(key), member[colon + 1..].trim_ascii());
        }
    };
    let (mut depth, mut from) = (0usize, 1);
    for (at, b) in delimiters(text) {
        match b {
            b'{' | b'[' | b'(' => depth += 1,
            _ if depth == 1 => {
                emit(&text[from..at]);
                from = at + 1;
                if b != b',' {
                    return from;
                }
            }
            b',' => {}
            _ => depth -= 1,
        }
    }
    emit(&text[from..]);
    text.len()
}

/// Returns the length of the group that starts `text`, if it is closed.
pub fn group_length(text: &[u8]) -> Option<usize> {
    let mut depth = 0usize;
    delimiters(text).find_map(|(at, b)| {
        match b {
            b'{' | b'[' | b'(' => depth += 1,
            b',' => {}
            _ => depth = depth.saturating_sub(1),
        }
        (depth == 0).then_some(at + 1)
    })
}

/// Returns the value text of a member; empty if it is missing.
pub fn member<'a>(object: &'a [u8], name: &[u8]) -> &'a [u8] {
    let mut found: &[u8] = b"";
    members(object, |key, value| {
        if key == name {
            found = value;
        }
    });
    found
}

/// Returns the content of a quoted value.
pub fn string(text: &[u8]) -> Option<&[u8]> {
    match text {
        [open @ (b'\'' | b'"' | b'`'), inside @ .., close] if open == close => Some(inside),
        _ => None,
    }
}

/// Converts a value text.
pub fn value(text: &[u8]) -> Value<'_> {
    match text {
        b"true" | b"false" => Value::Bool(text == b"true"),
        b"" | b"null" | b"undefined" => Value::Missing,
        [b'0'..=b'9' | b'-', ..] => json::parse_number(text),
        _ => Value::Text(string(text).unwrap_or(text)),
    }
}

/// Returns the start of the first line's first object, if its first key is unquoted.
pub fn start(text: &[u8]) -> Option<usize> {
    let at = memchr::memchr2(b'{', b'\n', text)?;
    let [b'{', b' ' | b'\n' | b'\r', rest @ ..] = &text[at..] else { return None };
    let after_key = rest.trim_ascii_start().iter().find(|b| !b.is_ascii_alphanumeric() && **b != b'_');
    (after_key == Some(&b':')).then_some(at)
}

#[cfg(test)]
mod tests {
    use super::*;

    proptest::proptest! {
        #[test]
        fn strings_and_nested_values_hide_no_member(inside in "[a{}\\[\\](),: \"`]{0,20}") {
            let text = format!("{{ a: '{inside}\\'',\n  b: {{ id: 1, c: [ [Object], '{inside}' ] }}, 'id': 7 }}, id: 8");
            proptest::prop_assert_eq!(member(text.as_bytes(), b"id"), b"7");
        }

        #[test]
        fn any_group_ends_within_the_text(text in "\\{[a1{}\\[\\](),: '\"\\\\\n-]{0,30}") {
            let length = members(text.as_bytes(), |_, text| _ = value(text));
            proptest::prop_assert!((1..=text.len()).contains(&length));
        }
    }
}
