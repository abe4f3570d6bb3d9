//! Finds the exception in a record's fields. Loggers name those fields freely, so the form of a value decides, in this order:
//!
//! 1. A traceback, as one text or as a list of lines.
//! 2. A class, with the message beside it: `{"type": "TimeoutError", "value": "no answer"}`.
//! 3. A text that starts with a class: `TimeoutError: no answer`.

use crate::base::event::escape::unescape_into;
use crate::base::event::{Cell, Event, RecordField, Value, json};
use crate::base::lexer::error_words::is_empty_value;
use crate::base::lexer::short_text::lossy_str;
use crate::base::lexer::{literals, traceback};

use super::super::is_relayed_call;
use super::leaves;

/// The ends of the keys that may have a class.
const CLASS_KEYS: [&str; 5] = ["classname", "class", "type", "kind", "name"];

/// The ends of the keys that may have its message.
const MESSAGE_KEYS: [&str; 3] = ["message", "msg", "value"];

/// A longer word is no class.
const MAX_CLASS_BYTES: usize = 200;

/// An exception in a record's fields.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Exception {
    /// Its class, if a field has that alone.
    pub class: Option<String>,
    /// Its traceback or its message. Empty if the record has only the class.
    pub text: String,
}

/// A field that has a class.
struct ClassField {
    class: String,
    /// Its path without the end that is among the [`CLASS_KEYS`]: `err.`, `exc`.
    stem: String,
}

impl Exception {
    /// Finds the exception of a record. A relay's line has none, because its fields are a client's or a tool's data.
    pub fn from_event(event: &Event<'_>) -> Option<Exception> {
        let batch = event.batch;
        let is_candidate = |pair: &RecordField| match pair.value {
            Cell::Text(text) => {
                may_have_exception(batch.text.stored(text)) || may_name_class(batch.text.stored(pair.key))
            }
            other => matches!(other, Cell::Json(_)),
        };
        if !batch.record_fields(event.row()).iter().any(is_candidate) || is_relayed_call(batch, event.row()) {
            return None;
        }

        let mut with_traceback = None;
        let mut class_field = None;
        let mut with_class = None;
        leaves::for_each(event, &mut |path, value| {
            let (Value::Text(stored) | Value::Escaped(stored) | Value::Json(stored)) = value else { return };
            if with_traceback.is_some() {
                return;
            }
            if class_field.is_none() {
                class_field = ClassField::new(path, stored);
            }
            if !may_have_exception(stored) {
                return;
            }

            let text = to_text(value);
            if traceback::find(&text).is_some() {
                with_traceback = Some(text);
            } else if with_class.is_none() {
                with_class = starting_with_class(&text);
            }
        });

        if let Some(text) = with_traceback {
            return Some(Exception { class: None, text });
        }
        let Some(field) = class_field else {
            return with_class.map(|text| Exception { class: None, text });
        };
        let text = field.message(event).or(with_class).unwrap_or_default();
        Some(Exception { class: Some(field.class), text })
    }
}

impl ClassField {
    fn new(path: &str, value: &[u8]) -> Option<ClassField> {
        let key = CLASS_KEYS.into_iter().find(|key| path.ends_with(key))?;
        let class = str::from_utf8(value).ok().filter(|class| class.len() <= MAX_CLASS_BYTES)?;
        let stem = &path[..path.len() - key.len()];
        // A function or an event may have a name such as `HandleError`.
        let is_class = if is_about_error(stem) {
            traceback::is_class(class)
        } else {
            key != "name" && traceback::is_exception_class(class)
        };
        is_class.then(|| ClassField { class: class.to_owned(), stem: stem.to_owned() })
    }

    /// The message under the same stem or in the same object: `exc_value` beside `exc_type`, or `error` beside `error_type`.
    fn message(&self, event: &Event<'_>) -> Option<String> {
        let object = &self.stem[..self.stem.rfind('.').map_or(0, |dot| dot + 1)];
        let mut message = None;
        leaves::for_each(event, &mut |path, value| {
            let has_key_after =
                |stem: &str| path.strip_prefix(stem).is_some_and(|key| MESSAGE_KEYS.contains(&key));
            let is_sibling = path == self.stem
                || !object.is_empty() && has_key_after(object)
                || !self.stem.is_empty() && has_key_after(&self.stem);
            if message.is_none()
                && is_sibling
                && matches!(value, Value::Text(text) | Value::Escaped(text) if !is_empty_value(text))
            {
                message = Some(to_text(value));
            }
        });
        message
    }
}

fn is_about_error(path: &str) -> bool {
    path.split('.').any(|key| {
        matches!(key, "err" | "exc" | "ex" | "thrown" | "throwable" | "cause")
            || key.contains("error")
            || key.contains("exception")
    })
}

fn may_name_class(key: &[u8]) -> bool {
    let key = &key[..key.iter().rposition(u8::is_ascii_alphanumeric).map_or(0, |last| last + 1)];
    CLASS_KEYS
        .iter()
        .any(|end| key[key.len().saturating_sub(end.len())..].eq_ignore_ascii_case(end.as_bytes()))
}

/// Rules out most values before they are copied: a traceback has several lines, and a class has its ending.
fn may_have_exception(stored: &[u8]) -> bool {
    [&b"\n"[..], br"\n", b"\",", b"Error", b"Exception"]
        .iter()
        .any(|mark| literals::find(stored, mark).is_some())
}

/// The text of a value. A list has one line in each of its strings.
fn to_text(value: Value<'_>) -> String {
    let mut text = Vec::new();
    match value {
        Value::Text(plain) => text.extend_from_slice(plain),
        Value::Escaped(escaped) => unescape_into(escaped, &mut text),
        Value::Json(list) => {
            for element in json::elements(list).into_iter().flatten() {
                let [b'"', line @ .., b'"'] = element else { continue };
                if !text.is_empty() && !text.ends_with(b"\n") {
                    text.push(b'\n');
                }
                unescape_into(line, &mut text);
            }
        }
        _ => {}
    }
    lossy_str(&text).into_owned()
}

/// Reads `CLASS: message`, Python's `CLASS('message')`, or a list of the two.
fn starting_with_class(text: &str) -> Option<String> {
    let (class, rest) = traceback::split_class(text);
    if !traceback::is_exception_class(class) {
        return None;
    }
    if let Some(message) = rest.strip_prefix('\n') {
        return Some(format!("{class}: {message}"));
    }
    // .NET's formatters may put the frames on the same line.
    let without_frames = literals::split_once(text, "   at ").map_or(text, |(head, _)| head);
    (rest.starts_with(": ") || rest.starts_with('(')).then(|| without_frames.trim_end().to_owned())
}
