//! Gives a row of text named values: those of a JSON or logfmt record, or of a service's header.

use std::ops::Range;

use super::catalog::{FORM_MEMBER, Form};
use super::fields::{Fields, Value};
use super::text_header::{fields_of, without_colours};
use crate::base::lexer::escape;
use crate::base::lexer::short_text::lossy_str;
use crate::pipeline::grammar::formats::{FieldValue, LineTime, ParsedLine, logfmt};
use crate::pipeline::grammar::key_aliases::{KeyRole, role};

/// The depth up to which members are searched.
const MAX_DEPTH: usize = 6;

/// The keys that logging libraries write, and that shippers and services do not, besides those of a logger's name.
const LIBRARY_KEYS: [&str; 9] =
    ["msg", "event", "M", "@m", "@mt", "MessageTemplate", "levelname", "level_name", "LogLevel"];

/// A text, a number or an object in a record.
pub(crate) struct FlatValue {
    /// A text is unescaped, and the others are JSON.
    pub text: Vec<u8>,
    pub is_string: bool,
}

/// The values of a row, and the time that the parser of its text has read.
pub(super) struct TextFields<'a> {
    pub fields: Fields<'a>,
    pub time: Option<LineTime>,
}

/// The values of a row that has a form of the catalog; `None` if it is of another.
pub(super) fn of_form<'a>(row: &'a str, form: &Form) -> Option<Fields<'a>> {
    if !row.starts_with('{') {
        return Some(fields_of(&without_colours(row), form.text.as_ref()?.get())?.into_owned());
    }

    let mut fields = of_record(row)?.fields;
    let is_framed = fields.take_member(FORM_MEMBER).is_some();
    let is_foreign = || is_applications_record(&fields) && !form.fits(&fields);
    (is_framed || form.json.as_deref() == Some("") && !is_foreign()).then_some(fields)
}

/// The values of a JSON or logfmt record. The message of the latter is called `msg`.
pub(super) fn of_record(row: &str) -> Option<TextFields<'_>> {
    if row.starts_with('{') {
        let Value::Object(mut fields) = Value::parse_leniently(row)? else { return None };
        let labelled = fields
            .iter()
            .find_map(|(key, list)| level_label(list).map(|level| (format!("{key}.level"), level)));
        if let Some((name, level)) = labelled {
            fields.insert(name, Value::text(level));
        }
        return Some(TextFields { fields, time: None });
    }

    let mut parsed = ParsedLine::default();
    if !logfmt::parse_line(row.as_bytes(), true, &mut parsed) {
        return None;
    }
    let mut fields = parsed_values(row, &parsed, row.len());
    if parsed.message.len() < row.len() {
        let text = row.get(parsed.message.clone()).unwrap_or_default();
        let is_escaped = logfmt::is_quoted(row.as_bytes(), &parsed.message);
        fields.insert("msg", if is_escaped { unescaped(text) } else { Value::text(text) });
    }
    Some(TextFields { fields, time: parsed.time })
}

/// Whether a logging library has written a JSON or logfmt record, and no shipper has added to it. Its message is then no line
/// of another log, whatever it looks like.
pub(crate) fn is_applications_record(fields: &Fields<'_>) -> bool {
    let mut has_level = false;
    let mut has_library_key = false;
    for (key, value) in fields.iter() {
        let role = role(key.as_bytes());
        let is_stream = matches!(value.as_str(), Some("stdout" | "stderr")) && !key.contains("logger");
        if is_stream
            || matches!((key, value), ("log", Value::String(_)) | ("kubernetes" | "container_name", _))
        {
            return false;
        }
        // Serilog omits the level Information, and MongoDB calls its level `s`.
        has_level |= matches!(role, Some(KeyRole::Level(_))) || matches!(key, "@t" | "s");
        has_library_key |= LIBRARY_KEYS.contains(&key) && value.as_str().is_some()
            || matches!(role, Some(KeyRole::Logger(_))) && key != "SYSLOG_IDENTIFIER";
    }
    has_level && has_library_key
}

/// The level in a list of labels: `{"name":"level","value":"error"}`, `"level:error"` or `"level=error"`.
fn level_label(list: &Value<'_>) -> Option<String> {
    let Value::Array(labels) = list else { return None };
    labels.iter().find_map(|label| {
        let (name, value) = match label {
            Value::Object(pair) => {
                (pair.get("name").or(pair.get("key"))?.as_str()?, pair.get("value")?.as_str()?)
            }
            text => text.as_str()?.split_once([':', '='])?,
        };
        matches!(role(name.as_bytes()), Some(KeyRole::Level(0..3))).then(|| value.to_owned())
    })
}

fn unescaped(text: &str) -> Value<'static> {
    Value::text(lossy_str(&escape::unescaped(text.as_bytes())).into_owned())
}

/// All values of such a record, also the nested ones, with their dotted names.
pub(crate) fn flat_values(record: &[u8]) -> Vec<(String, FlatValue)> {
    let mut all = Vec::new();
    if let Some(TextFields { fields, .. }) = of_record(&lossy_str(record)) {
        add_members(&fields, "", &mut all);
    }
    all
}

fn add_members(fields: &Fields<'_>, parent: &str, all: &mut Vec<(String, FlatValue)>) {
    for (key, value) in fields.iter() {
        let name = format!("{parent}{key}");
        let mut text = Vec::new();
        match value {
            Value::String(own) | Value::Number(own) => text.extend_from_slice(own.as_bytes()),
            Value::Object(members) => {
                members.write(&mut text);
                if name.matches('.').count() < MAX_DEPTH {
                    add_members(members, &format!("{name}."), all);
                }
            }
            Value::Null | Value::Bool(_) | Value::Array(_) => continue,
        }
        all.push((name, FlatValue { text, is_string: value.as_str().is_some() }));
    }
}

/// The text of one field of such a record.
pub(crate) fn text_of(record: &[u8], name: &str) -> Option<String> {
    match of_record(&lossy_str(record))?.fields.get(name)? {
        Value::String(text) | Value::Number(text) => Some(text.trim().to_owned()),
        other => Some(other.to_string()),
    }
}

/// The level, the logger and the fields that a parser has found in the first `end` bytes of a row.
pub(super) fn parsed_values<'a>(row: &'a str, parsed: &ParsedLine, end: usize) -> Fields<'a> {
    let text = |range: &Range<usize>| row.get(range.clone()).filter(|_| range.end <= end);
    let to_value = |value: &FieldValue| match value {
        FieldValue::Text(range) => text(range).map(Value::text),
        FieldValue::Escaped(range) => text(range).map(unescaped),
        FieldValue::Json(range) => text(range).and_then(Value::parse),
        FieldValue::Int(number) => Some(Value::Number(number.to_string().into())),
        FieldValue::Float(number) => Value::parse(&number.to_string()).map(Value::into_owned),
    };

    let mut all = Vec::new();
    all.extend(parsed.fields.iter().filter_map(|(key, value)| text(key).zip(to_value(value))));
    if parsed.message.start <= end {
        all.extend(parsed.implied_fields.iter().filter_map(|(key, value)| Some((*key, to_value(value)?))));
    }
    if let Some(level) = parsed.level.filter(|_| parsed.level_text.end <= end) {
        all.push(("level", Value::text(level.as_str())));
    }
    all.extend(
        text(&parsed.logger)
            .filter(|name| !["", "stdin", "stdout", "stderr"].contains(name))
            .map(|name| ("logger", Value::text(name))),
    );
    all.into_iter().collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    proptest::proptest! {
        #![proptest_config(crate::base::lexer::seeded())]

        #[test]
        fn every_listed_value_has_a_text(record in r#"([{}":, =|a.\\n]|"a":){0,16}"#) {
            for (name, _) in flat_values(record.as_bytes()) {
                assert!(text_of(record.as_bytes(), &name).is_some(), "{name}");
            }
        }
    }
}
