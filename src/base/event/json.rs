//! JSON members as field [`Value`]s.

use std::borrow::Cow;

use super::key_path::{KeyPath, PathMatch};
use super::value::Value;
use crate::base::lexer::escape::unescape_into;
pub use crate::base::lexer::json::*;
use crate::base::lexer::short_text::{is_short_and_plain, is_utf8};

/// A member's key without its escapes. Python escapes every letter outside ASCII, and PHP every slash.
pub fn key_of(object: &[u8], m: JsonMember) -> Cow<'_, [u8]> {
    let key = &object[m.key.0..m.key.1];
    if is_short_and_plain(key) || !key.contains(&b'\\') {
        return key.into();
    }
    let mut plain = Vec::new();
    unescape_into(key, &mut plain);
    plain.into()
}

/// Looks up a dotted path (`user.id`) in an object's text.
///
/// Keys may contain dots; an exact key match takes precedence.
pub fn get_path<'a>(object: &'a [u8], path: &[u8]) -> Value<'a> {
    let mut exact = None;
    let mut deeper = Value::Missing;
    members(object, |m| {
        let value = &object[m.value.0..m.value.1];
        match KeyPath::to_value(path).match_member(&key_of(object, m), value) {
            PathMatch::Unrelated => {}
            PathMatch::Covers { .. } => exact = Some(m),
            PathMatch::Enters(rest) => {
                let found = get_path(value, rest.text);
                if found != Value::Missing {
                    deeper = found;
                }
            }
        }
    });
    exact.map_or(deeper, |m| as_value(object, m))
}

/// Whether `text` is exactly one JSON value, in valid UTF-8.
pub fn is_value(text: &[u8]) -> bool {
    value(text, 0, MAX_DEPTH).is_some_and(|(end, _)| end == text.len()) && is_utf8(text)
}

/// A member's value. Numbers become `Int` or `Float` unless that would round an integer, and null becomes `Missing`.
pub fn as_value(s: &[u8], m: JsonMember) -> Value<'_> {
    let text = &s[m.value.0..m.value.1];
    match m.kind {
        JsonType::String => Value::Escaped(&text[1..text.len() - 1]),
        JsonType::Bool => Value::Bool(text == b"true"),
        JsonType::Null => Value::Missing,
        JsonType::Object | JsonType::Array => Value::Json(text),
        JsonType::Number => match parse_number(text) {
            Value::Float(_) if text[1..].iter().all(u8::is_ascii_digit) => Value::Json(text),
            number => number,
        },
    }
}

/// Parses a JSON number as `Int` if it is a 64-bit integer, else as `Float`.
pub fn parse_number(text: &[u8]) -> Value<'_> {
    let Ok(text) = std::str::from_utf8(text) else {
        return Value::Missing;
    };
    if let Ok(n) = text.parse() {
        return Value::Int(n);
    }
    text.parse().map_or(Value::Missing, Value::Float)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dotted_paths_resolve_nested_members() {
        let s = br#"{"user":{"id":7,"name":"x\"y","a.b":true},"user.id":8}"#;
        assert_eq!(get_path(s, b"user.id"), Value::Int(8));
        assert_eq!(get_path(s, b"user.name"), Value::Escaped(br#"x\"y"#));
        assert_eq!(get_path(s, b"user.a.b"), Value::Bool(true));
        assert_eq!(get_path(s, b"user.none"), Value::Missing);
    }
}
