//! Group keys: the values of the grouping fields, encoded as a JSON array. Very long values are truncated.

use serde_json::Value as Json;

use crate::base::config::units;
use crate::base::event::escape::{escape_into, unescape_into};
use crate::base::event::{Batch, Field, Value, json};
use crate::pipeline::stages::aggregator::OwnedValue;
use crate::pipeline::stages::metrics::{MAX_VALUE_BYTES, truncate};

/// The value of every field in the overflow group.
pub const OVERFLOW_VALUE: &str = "__other__";

/// The fields that events are grouped by.
#[derive(Clone, Debug)]
pub struct GroupKey {
    fields: Vec<(Field, &'static str)>,
}

impl GroupKey {
    /// Groups by the given fields.
    pub fn new(names: &[String]) -> GroupKey {
        let field = |name: &String| {
            let field = Field::named(name);
            (field, field.name())
        };
        GroupKey { fields: names.iter().map(field).collect() }
    }

    /// Returns the key in which every field has `value`.
    pub fn filled_with(&self, value: &str) -> String {
        Json::from(vec![value; self.fields.len()]).to_string()
    }

    /// Writes the group key of an event to `out`.
    pub fn write(&self, batch: &Batch, row: usize, out: &mut String) {
        let mut bytes = std::mem::take(out).into_bytes();
        bytes.clear();
        bytes.push(b'[');
        for (at, (field, name)) in self.fields.iter().enumerate() {
            if at > 0 {
                bytes.push(b',');
            }
            write_value(batch.value_named(row, *field, name), &mut bytes);
        }
        bytes.push(b']');
        *out = match String::from_utf8(bytes) {
            Ok(text) => text,
            Err(error) => String::from_utf8_lossy(error.as_bytes()).into_owned(),
        };
    }

    /// Decodes a key into field names and values, omitting missing fields.
    pub fn values(&self, key: &str) -> Vec<(String, OwnedValue)> {
        let values: Vec<Json> = serde_json::from_str(key).unwrap_or_default();
        let decode = |((_, name), value): (&(Field, &'static str), Json)| {
            let decoded = match value {
                Json::Null => return None,
                Json::String(text) => OwnedValue::Text(text),
                Json::Bool(yes) => OwnedValue::Bool(yes),
                Json::Number(number) => match number.as_i64() {
                    Some(whole) => OwnedValue::Int(whole),
                    // Ids may exceed `i64`.
                    None if number.is_u64() => OwnedValue::Json(number.to_string()),
                    None => OwnedValue::Float(number.as_f64()?),
                },
                other => OwnedValue::Json(other.to_string()),
            };
            Some(((*name).to_owned(), decoded))
        };
        self.fields.iter().zip(values).filter_map(decode).collect()
    }
}

fn write_value(value: Value<'_>, out: &mut Vec<u8>) {
    let mut plain = Vec::new();
    let text: &[u8] = match value {
        Value::Missing => return out.extend_from_slice(b"null"),
        Value::Int(n) | Value::Duration(n) | Value::Time(n) => {
            return out.extend_from_slice(n.to_string().as_bytes());
        }
        Value::Bytes(n) => return out.extend_from_slice(n.to_string().as_bytes()),
        Value::Bool(yes) => return out.extend_from_slice(yes.to_string().as_bytes()),
        Value::Float(n) => return out.extend_from_slice(Json::from(n).to_string().as_bytes()),
        Value::Level(level) => level.as_str().as_bytes(),
        // Numbers and booleans keep their type.
        Value::Json(text)
            if text.len() <= MAX_VALUE_BYTES && !text.starts_with(b"{") && !text.starts_with(b"[") =>
        {
            return out.extend_from_slice(text);
        }
        Value::Text(text) | Value::Json(text) => text,
        Value::Escaped(text) if !text.contains(&b'\\') => text,
        Value::Escaped(text) => {
            unescape_into(text, &mut plain);
            &plain
        }
    };
    out.push(b'"');
    escape_into(truncate(text), out);
    out.push(b'"');
}

/// Copies a value out of its batch, truncating very long strings.
pub fn owned_value(value: Value<'_>) -> Option<OwnedValue> {
    let text = |text: &[u8]| String::from_utf8_lossy(truncate(text)).into_owned();
    Some(match value {
        Value::Missing => return None,
        // JSON cannot represent NaN or infinity.
        Value::Float(n) if !n.is_finite() => return None,
        Value::Int(n) => OwnedValue::Int(n),
        Value::Float(n) => OwnedValue::Float(n),
        Value::Bool(yes) => OwnedValue::Bool(yes),
        Value::Bytes(n) => OwnedValue::Bytes(n),
        Value::Time(t) => OwnedValue::Time(t),
        Value::Duration(ns) => OwnedValue::Duration(ns),
        Value::Level(level) => OwnedValue::Text(level.as_str().to_owned()),
        Value::Json(json) if json.first().is_some_and(|first| b"-0123456789".contains(first)) => {
            match json::parse_number(json) {
                Value::Int(n) => OwnedValue::Int(n),
                Value::Float(n) if !n.is_finite() => return None,
                // An integer of more than 63 bits is an id and is kept verbatim.
                Value::Float(n) if !json.iter().all(u8::is_ascii_digit) => OwnedValue::Float(n),
                _ => OwnedValue::Json(text(json)),
            }
        }
        Value::Json(json) if json.len() <= MAX_VALUE_BYTES => OwnedValue::Json(text(json)),
        Value::Json(json) | Value::Text(json) => OwnedValue::Text(text(json)),
        Value::Escaped(escaped) => {
            let mut plain = Vec::new();
            unescape_into(escaped, &mut plain);
            OwnedValue::Text(text(&plain))
        }
    })
}

/// Parses a string as a number, duration or size. Other values are returned unchanged.
pub fn as_number(value: OwnedValue) -> OwnedValue {
    let (OwnedValue::Text(text) | OwnedValue::Json(text)) = &value else { return value };
    let text = text.trim();
    if let Ok(whole) = text.parse() {
        return OwnedValue::Int(whole);
    }
    if let Some(number) = text.parse().ok().filter(|number: &f64| number.is_finite()) {
        return OwnedValue::Float(number);
    }
    match (
        units::parse_duration_nanos(text).and_then(|ns| i64::try_from(ns).ok()),
        units::parse_size_bytes(text),
    ) {
        (Some(ns), _) => OwnedValue::Duration(ns),
        (_, Some(bytes)) => OwnedValue::Bytes(bytes),
        _ => value,
    }
}
