//! The recognisers' view of a record: its message and its fields in any encoding.

use crate::base::event::json::{self, JsonType};
use crate::base::event::{Batch, Cell, Row, RowFlags, Value, escape};
use crate::base::lexer::key_value::{FieldValue, closing_quote, key_start, unquoted_value};
use crate::base::lexer::literals;

use super::js_object;
use super::nested_fields::{is_bundle, may_describe_call};
use super::observation::hash;
use super::quotation::Quotations;

/// Maximum object nesting depth searched for fields.
const MAX_DEPTH: usize = 4;

/// A record.
#[derive(Clone, Copy)]
pub struct RecordView<'a> {
    /// The batch that contains the record.
    pub batch: &'a Batch,
    /// The record's row.
    pub row: &'a Row,
    /// The message without escapes and colours.
    pub text: &'a [u8],
    /// The logger name; empty if there is none.
    pub logger: &'a [u8],
}

impl<'a> RecordView<'a> {
    /// The bytes as they were read.
    pub fn raw(&self) -> &'a [u8] {
        self.batch.text.stored(self.row.raw)
    }

    /// Calls `f` with every field: the parsed ones, those of a JSON document in the message, `key=value` in its first
    /// line. Fields inside [quoted data](super::quotation) are left out.
    pub fn for_each_field(&self, f: &mut dyn FnMut(&[u8], Value<'a>)) {
        let text = self.text;
        let is_document = text.first() == Some(&b'{');
        let quoted =
            if is_document { Quotations::default() } else { Quotations::find_until(text, usize::MAX) };
        // `parse` takes a trailing object for the logger's fields, even after `Searching with filters`.
        let is_object_data = quoted.contains(text.len())
            && !self.row.flags.has(RowFlags::JSON)
            && self.raw().ends_with(b"}")
            && !mentions_tool(text);
        let mut key = Vec::new();
        for pair in self.batch.record_fields(self.row) {
            // Fields from the message are read again below, where their position is known.
            if is_object_data || !quoted.is_empty() && self.row.message.contains(pair.key) {
                continue;
            }
            let name = self.batch.text.plain(pair.key, &mut key);
            // An export has a copy of the data's `tool` under this key.
            if !quoted.is_empty() && name == b"record.tool" {
                continue;
            }
            match pair.value {
                Cell::Json(span) => nested(name, self.batch.text.stored(span), MAX_DEPTH, f),
                cell => f(name, self.batch.cell_value(cell)),
            }
        }
        let (mut head, mut has_indented) = (text, !quoted.contains(first_line(text).len() + 1));
        if let Some((at, end)) = trailing_object(text).filter(|(at, _)| !quoted.contains(*at)) {
            object(b"", &text[at..end], MAX_DEPTH, f);
            head = &text[..at];
        } else if let Some(at) = python_dict(text).filter(|at| !quoted.contains(*at)) {
            dict(&text[at..], f);
            head = &text[..at];
        } else if let Some(at) = js_object::start(text).filter(|at| !quoted.contains(*at)) {
            js_object::members(&text[at..], |key, value| f(key, js_object::value(value)));
            (head, has_indented) = (&text[..at], false);
        }
        pairs_outside(head, &quoted, f);
        if has_indented {
            indented_fields(text, f);
        }
    }

    /// Returns a hash of the session that a parsed field or the text before any object names; 0 if there is none.
    pub fn session(&self) -> u32 {
        let field = self.batch.record_fields(self.row).iter().find_map(|pair| match pair.value {
            Cell::Text(id) | Cell::Json(id) if is_session_key(self.batch.text.stored(pair.key)) => {
                Some(self.batch.text.stored(id))
            }
            _ => None,
        });
        let in_text = || {
            let head = first_line(self.text).split(|b| *b == b'{').next()?;
            // Each key has these two letters.
            head.windows(2).find(|pair| pair.eq_ignore_ascii_case(b"si"))?;
            let mut words = head.split(|b| b" []():=,'\"".contains(b)).filter(|word| !word.is_empty());
            words.find(|word| is_session_key(word))?;
            words
                .find(|word| !word.eq_ignore_ascii_case(b"id"))
                .filter(|id| id.iter().any(u8::is_ascii_digit))
        };
        field.or_else(in_text).filter(|id| !id.is_empty()).map_or(0, |id| hash(id) as u32)
    }

    /// Returns a parsed text field as stored; empty if it is missing.
    pub fn word(&self, name: &[u8]) -> &'a [u8] {
        match self.batch.own_value(self.row, name) {
            Value::Text(text) | Value::Escaped(text) => text,
            _ => b"",
        }
    }

    /// Returns the value of the first of `names` that exists. `a.b` matches nested fields.
    pub fn field(&self, names: &[&[u8]]) -> Value<'a> {
        for name in names {
            let value = self.batch.own_value(self.row, name);
            if value != Value::Missing {
                return as_number(value);
            }
        }
        let mut found = Value::Missing;
        pairs(self.text, &mut |key, value| {
            if found == Value::Missing && names.contains(&key) {
                found = value;
            }
        });
        found
    }
}

fn is_session_key(key: &[u8]) -> bool {
    let ends_with = |end: &str| {
        key.len() >= end.len() && key[key.len() - end.len()..].eq_ignore_ascii_case(end.as_bytes())
    };
    match key.last() {
        Some(b'n' | b'N') => ends_with("session"),
        Some(b'd' | b'D') => {
            key == b"sid"
                || ["session_id", "sessionid", "session.id", "session-id"].into_iter().any(ends_with)
        }
        _ => false,
    }
}

/// Returns the text before the first newline.
pub fn first_line(text: &[u8]) -> &[u8] {
    &text[..memchr::memchr(b'\n', text).unwrap_or(text.len())]
}

/// The integer at the start of `text`, if other text follows it.
pub fn leading_integer(text: &[u8]) -> Option<i64> {
    let end = text.iter().position(|b| !(b.is_ascii_digit() || *b == b'-'))?;
    std::str::from_utf8(&text[..end]).ok()?.parse().ok()
}

/// Whether the start of a message speaks of a tool or a call.
pub fn mentions_tool(text: &[u8]) -> bool {
    let head = text[..text.len().min(80)].to_ascii_lowercase();
    [b"tool", b"call"].iter().any(|word| literals::find(&head, *word).is_some())
}

/// Returns the range of a JSON object that ends the message.
fn trailing_object(text: &[u8]) -> Option<(usize, usize)> {
    let end = text.trim_ascii_end().len();
    if end == 0 || text[end - 1] != b'}' {
        return None;
    }
    let mut from = 0;
    for _ in 0..4 {
        let at = from + memchr::memchr(b'{', &text[from..end])?;
        if json::members(&text[at..end], |_| {}) == Some(end - at) {
            return Some((at, end));
        }
        from = at + 1;
    }
    None
}

fn nested<'a>(name: &[u8], text: &'a [u8], depth: usize, f: &mut dyn FnMut(&[u8], Value<'a>)) {
    if depth > 0 && text.first() == Some(&b'{') {
        if is_bundle(name) {
            return object(b"", text, depth - 1, f);
        }
        let last = name.rsplit(|b| *b == b'.').next().unwrap_or(name);
        if may_describe_call(last) {
            object(name, text, depth - 1, f);
        }
    }
    f(name, as_number(Value::Json(text)));
}

/// Parses a JSON number. Other values are returned unchanged.
fn as_number(value: Value<'_>) -> Value<'_> {
    match value {
        Value::Json(text) if text.first().is_some_and(|b| b.is_ascii_digit() || *b == b'-') => {
            json::parse_number(text)
        }
        other => other,
    }
}

fn object<'a>(prefix: &[u8], text: &'a [u8], depth: usize, f: &mut dyn FnMut(&[u8], Value<'a>)) {
    json::members(text, |member| {
        let key = &text[member.key.0..member.key.1];
        let joined: Vec<u8>;
        let name = if prefix.is_empty() {
            key
        } else {
            joined = [prefix, b".", key].concat();
            &joined
        };
        match member.kind {
            JsonType::Object => nested(name, &text[member.value.0..member.value.1], depth, f),
            _ => f(name, json::as_value(text, member)),
        }
    });
}

/// Returns the start of a Python dict that ends the first line: `{'tool': 'read_file', 'n': 3}`.
fn python_dict(text: &[u8]) -> Option<usize> {
    let line = &text[..memchr::memchr(b'\n', text).unwrap_or(text.len())];
    let at = literals::find(line, b"{'")?;
    line.trim_ascii_end().ends_with(b"}").then_some(at)
}

/// Calls `f` for every scalar entry of a Python dict, skipping nested values.
fn dict<'a>(text: &'a [u8], f: &mut dyn FnMut(&[u8], Value<'a>)) {
    let (mut at, mut depth) = (0, 0usize);
    let mut key: Option<&[u8]> = None;
    while at < text.len() && text[at] != b'\n' {
        match text[at] {
            b'{' | b'[' | b'(' => depth += 1,
            b'}' | b']' | b')' => depth = depth.saturating_sub(1),
            b',' if depth == 1 => key = None,
            quote @ (b'\'' | b'"') => {
                let Some(end) = closing_quote(text, at + 1, text.len(), quote) else { return };
                let inside = &text[at + 1..end];
                at = end;
                if depth == 1 {
                    match key {
                        None => key = Some(inside),
                        Some(name) => f(name, Value::Text(inside)),
                    }
                }
            }
            b if depth == 1 && key.is_some() && (b.is_ascii_alphanumeric() || b == b'-') => {
                let len = text[at..]
                    .iter()
                    .position(|b| matches!(b, b',' | b'}' | b' '))
                    .unwrap_or(text.len() - at);
                let value = match &text[at..at + len] {
                    b"True" => Value::Bool(true),
                    b"False" => Value::Bool(false),
                    b"None" => Value::Missing,
                    word => json::parse_number(word),
                };
                if let Some(name) = key {
                    f(name, value);
                }
                at += len - 1;
            }
            _ => {}
        }
        at += 1;
    }
}

/// Calls `f` for every indented `key: value` below the first line, as pino-pretty writes fields.
fn indented_fields<'a>(text: &'a [u8], f: &mut dyn FnMut(&[u8], Value<'a>)) {
    for end in memchr::memchr_iter(b'\n', text).take(40) {
        let rest = &text[end + 1..];
        let line = first_line(rest);
        let inner = line.trim_ascii();
        let indent = line.len() - line.trim_ascii_start().len();
        let Some(colon) = memchr::memchr(b':', inner) else { continue };
        let key = &inner[..colon];
        let named = !key.is_empty()
            && key.iter().all(|b| b.is_ascii_alphanumeric() || matches!(b, b'_' | b'.' | b'-'));
        if !(2..=4).contains(&indent) || !named || inner.get(colon + 1) != Some(&b' ') {
            continue;
        }
        let value = &inner[colon + 2..];
        match value {
            [b'"', inside @ .., b'"'] => f(key, Value::Escaped(inside)),
            b"{" if is_bundle(key) => object(b"", &rest[indent + colon + 2..], 0, f),
            b"true" => f(key, Value::Bool(true)),
            b"false" => f(key, Value::Bool(false)),
            [b'0'..=b'9' | b'-', ..] => f(key, json::parse_number(value)),
            _ => {}
        }
    }
}

/// Calls `f` for every `key=value` of the first line; values may be quoted, or JSON objects.
pub fn pairs<'a>(text: &'a [u8], f: &mut dyn FnMut(&[u8], Value<'a>)) {
    pairs_outside(text, &Quotations::default(), f);
}

fn pairs_outside<'a>(text: &'a [u8], quoted: &Quotations, f: &mut dyn FnMut(&[u8], Value<'a>)) {
    let line = first_line(text);
    let mut from = 0;
    while let Some(equals) = memchr::memchr(b'=', &line[from..]).map(|at| from + at) {
        let start = key_start(line, from, equals);
        from = equals + 1;
        let clean = start == 0 || matches!(line[start - 1], b' ' | b'\t' | b'{' | b'[' | b'(' | b',' | b'|');
        if start == equals || !clean || quoted.contains(start) {
            continue;
        }
        let rest = &line[from..];
        let (value, used) = read_value(rest);
        f(&line[start..equals], value);
        from += used;
    }
}

fn read_value(rest: &[u8]) -> (Value<'_>, usize) {
    match rest.first() {
        Some(quote @ (b'"' | b'\'')) => {
            if let Some(end) = closing_quote(rest, 1, rest.len(), *quote) {
                let inside = &rest[1..end];
                let value = if *quote == b'"' { Value::Escaped(inside) } else { Value::Text(inside) };
                return (value, end + 1);
            }
        }
        Some(b'{') => {
            if let Some(end) = json::members(rest, |_| {}) {
                return (Value::Json(&rest[..end]), end);
            }
        }
        _ => {}
    }
    let end = rest.iter().position(|b| matches!(b, b' ' | b'\t')).unwrap_or(rest.len());
    let word = &rest[..end];
    let trimmed =
        word.len() - word.iter().rev().take_while(|b| matches!(b, b',' | b';' | b')' | b'}' | b']')).count();
    let word = if word.first() == Some(&b'{') { word } else { &word[..trimmed] };
    let value = match unquoted_value(word, 0..word.len()) {
        FieldValue::Int(n) => Value::Int(n),
        FieldValue::Float(n) => Value::Float(n),
        FieldValue::Json(_) => Value::Bool(word == b"true"),
        _ if word.is_empty() => Value::Missing,
        _ => Value::Text(word),
    };
    (value, end)
}

/// Returns the unescaped text of a value; empty for non-text values.
pub fn plain<'a>(value: Value<'a>, scratch: &'a mut Vec<u8>) -> &'a [u8] {
    match value {
        Value::Text(text) | Value::Json(text) => text,
        Value::Escaped(text) => {
            if memchr::memchr(b'\\', text).is_none() {
                return text;
            }
            scratch.clear();
            escape::unescape_into(text, scratch);
            scratch
        }
        _ => b"",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pairs_are_found_in_text() {
        let text = br#"tool call finished tool=read_file duration="75.8 ms" n=3 ok=true p={"a": 1} x='y z' a==b c=, msg="a\"b=c""#;
        let mut found = Vec::new();
        pairs(text, &mut |key, value| found.push((String::from_utf8(key.to_vec()).unwrap(), value)));
        assert_eq!(
            found,
            [
                ("tool".to_owned(), Value::Text(b"read_file")),
                ("duration".to_owned(), Value::Escaped(b"75.8 ms")),
                ("n".to_owned(), Value::Int(3)),
                ("ok".to_owned(), Value::Bool(true)),
                ("p".to_owned(), Value::Json(br#"{"a": 1}"#)),
                ("x".to_owned(), Value::Text(b"y z")),
                ("a".to_owned(), Value::Text(b"=b")),
                ("c".to_owned(), Value::Missing),
                ("msg".to_owned(), Value::Escaped(br#"a\"b=c"#)),
            ]
        );
    }

    #[test]
    fn identifiers_are_text_and_quoted_pairs_are_no_fields() {
        let mut found = Vec::new();
        pairs(br#"a=0042 b=12e5 c=-inf r#type="x tool=y""#, &mut |_, value| found.push(value));
        assert_eq!(found[..3], [b"0042", b"12e5", b"-inf"].map(|text| Value::Text(text)));
        assert_eq!(found[3..], [Value::Escaped(b"x tool=y")]);
    }
}
