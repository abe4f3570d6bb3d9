//! A JSON object after the message: winston, zap, Monolog.
//!
//! * The object must be complete and end the line (apart from Monolog's trailing `[]`); otherwise it stays in the
//!   message.
//! * Its members become fields, with values as written.

use std::ops::Range;

use super::FieldValue;
use super::key_values::MAX_FIELDS;
use super::message::{KeyValuePolicy, trimmed};
use super::scanner::LineScanner;
use crate::base::lexer::json::{self, JsonType};
use crate::base::lexer::key_value::{closing_bracket, closing_quote, quoted_value};
use crate::base::lexer::timestamp;

/// Starts the message at `at` and extracts the members of a trailing JSON object. [`KeyValuePolicy::Keep`] also leaves
/// the object in the message, since the application may have written it.
pub(super) fn finish(f: &mut LineScanner, format: &'static str, at: usize, policy: KeyValuePolicy) -> bool {
    f.done(format, at);
    if !f.extract_fields {
        return true;
    }
    let message = f.out.message.clone();
    let mut end = message.end;
    if f.line[message.clone()].ends_with(b" []") {
        end = trimmed(f.line, message.start..end - 3).end;
    }
    if end == message.start || f.line[end - 1] != b'}' {
        return super::message::finish(f, format, at, KeyValuePolicy::Keep);
    }
    let Some(start) = object_start(f.line, message.start, end) else { return true };
    if start == message.start {
        return true;
    }
    let before = f.out.fields.len();
    if !parse_object(f.line, start..end, &mut f.out.fields) {
        f.out.fields.truncate(before);
        return true;
    }
    let mut kept = before;
    for at in before..f.out.fields.len() {
        let (key, value) = f.out.fields[at].clone();
        if f.out.time.is_none()
            && matches!(&f.line[key.clone()], b"timestamp" | b"time")
            && let FieldValue::Text(range) = &value
            && let Some(time) = timestamp::parse_time(&f.line[range.clone()])
        {
            f.out.time = Some(time);
        } else {
            f.out.fields.swap(kept, at);
            kept += 1;
        }
    }
    f.out.fields.truncate(kept);
    if policy == KeyValuePolicy::Strip {
        f.out.message = trimmed(f.line, message.start..start);
    }
    true
}

/// Finds the first ` {"` that starts an object ending at `end`.
fn object_start(b: &[u8], from: usize, end: usize) -> Option<usize> {
    let mut at = from;
    for _ in 0..8 {
        let open = at + memchr::memchr(b'{', &b[at..end])?;
        let opens = open == from || matches!(b[open - 1], b' ' | b'\t');
        if opens
            && matches!(b.get(open + 1), Some(b'"' | b'}'))
            && closing_bracket(b, open, end) == Some(end - 1)
        {
            return Some(open);
        }
        at = open + 1;
    }
    None
}

/// Appends the members of the object in `range` to `out`. Returns `false` if it is invalid.
fn parse_object(b: &[u8], range: Range<usize>, out: &mut Vec<(Range<usize>, FieldValue)>) -> bool {
    let object = &b[range.clone()];
    let last = object.len() - 1;
    // A string with other escapes, or brackets around something else, is stored as text. A number may be `.5` or `05`.
    let recover = |at: usize| match object.get(at)? {
        b'"' => closing_quote(object, at + 1, last, b'"').map(|close| close + 1),
        b'{' | b'[' => closing_bracket(object, at, last).map(|close| close + 1),
        _ => {
            let length = object[at..].iter().position(|byte| b", \t}".contains(byte))?;
            number_value(&object[at..at + length]).map(|_| at + length)
        }
    };

    let place = |(start, end): (usize, usize)| range.start + start..range.start + end;
    let end = json::lenient_members(object, recover, |member| {
        let text = place(member.value);
        let value = match member.kind {
            JsonType::Null => return,
            JsonType::String if b[text.start] == b'"' => quoted_value(b, text.start + 1..text.end - 1),
            JsonType::String | JsonType::Number => {
                number_value(&b[text.clone()]).unwrap_or(FieldValue::Text(text))
            }
            JsonType::Bool | JsonType::Object | JsonType::Array => FieldValue::Json(text),
        };
        if out.len() < MAX_FIELDS {
            out.push((place(member.key), value));
        }
    });
    end == Some(object.len())
}

fn number_value(text: &[u8]) -> Option<FieldValue> {
    let text = std::str::from_utf8(text).ok()?;
    if let Ok(number) = text.parse() {
        return Some(FieldValue::Int(number));
    }
    text.parse().ok().filter(|n: &f64| n.is_finite()).map(FieldValue::Float)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_value_that_is_no_json_does_not_hide_the_other_members() {
        for value in [".5", "05", "+1", "5.", r#""\x1b""#, "[object Object]", "{a: 1}"] {
            let object = format!(r#"{{"odd": {value}, "tool": "a"}}"#);
            let mut fields = Vec::new();
            assert!(parse_object(object.as_bytes(), 0..object.len(), &mut fields), "{value}");
            assert_eq!(fields.len(), 2, "{value}");
        }
    }
}
