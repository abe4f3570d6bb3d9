//! Conversions and comparisons of values.
//!
//! Computations work on *plain* values: text has no escapes, and JSON is a list, an object or an oversized number.

use std::cmp::Ordering;

use super::LiteralValue;
use crate::base::config::units;
use crate::base::event::json;
use crate::base::event::{FieldType, Level, Value, escape, time};
use crate::pipeline::expr::json_builder::MAX_COMPUTED_LEN;

impl LiteralValue {
    pub(super) fn as_value(&self) -> Value<'_> {
        match *self {
            LiteralValue::Text { ref text, .. } => Value::Text(text),
            LiteralValue::Level(level) => Value::Level(level),
            LiteralValue::Int(n) => Value::Int(n),
            LiteralValue::Float(n) => Value::Float(n),
            LiteralValue::Bool(b) => Value::Bool(b),
            LiteralValue::Duration(nanos) => Value::Duration(nanos),
            LiteralValue::Size(bytes) => Value::Bytes(bytes),
            LiteralValue::Time(nanos) => Value::Time(nanos),
        }
    }

    /// The literal equal to a value that is neither text nor JSON.
    fn from_scalar(value: Value<'_>) -> Option<LiteralValue> {
        Some(match value {
            Value::Level(level) => LiteralValue::Level(level),
            Value::Int(n) => LiteralValue::Int(n),
            Value::Float(n) => LiteralValue::Float(n),
            Value::Bool(b) => LiteralValue::Bool(b),
            Value::Duration(nanos) => LiteralValue::Duration(nanos),
            Value::Bytes(bytes) => LiteralValue::Size(bytes),
            Value::Time(nanos) => LiteralValue::Time(nanos),
            Value::Missing | Value::Text(_) | Value::Escaped(_) | Value::Json(_) => return None,
        })
    }
}

pub(crate) fn type_of(value: Value<'_>) -> FieldType {
    match value {
        Value::Text(_) | Value::Escaped(_) => FieldType::Text,
        Value::Missing | Value::Json(_) => FieldType::Json,
        Value::Int(_) => FieldType::Int,
        Value::Float(_) => FieldType::Float,
        Value::Bool(_) => FieldType::Bool,
        Value::Level(_) => FieldType::Level,
        Value::Time(_) => FieldType::Time,
        Value::Duration(_) => FieldType::Duration,
        Value::Bytes(_) => FieldType::Bytes,
    }
}

/// Makes a value plain; `None` if it is missing or null.
#[inline]
pub fn plain<'a>(value: Value<'a>, buffer: &'a mut Vec<u8>) -> Option<Value<'a>> {
    Some(match value {
        Value::Missing | Value::Json(b"null" | b"") => return None,
        Value::Escaped(text) | Value::Json([b'"', text @ .., b'"']) => {
            if memchr::memchr(b'\\', text).is_none() {
                return Some(Value::Text(text));
            }
            buffer.clear();
            escape::unescape_into(text, buffer);
            Value::Text(buffer)
        }
        Value::Json(word @ (b"true" | b"false")) => Value::Bool(word == b"true"),
        Value::Json(digits @ [b'-' | b'0'..=b'9', ..]) => match parse_number(digits) {
            // Probably a 64-bit id, which a float would round.
            Some(Value::Float(_)) if digits[1..].iter().all(u8::is_ascii_digit) => value,
            number => number.unwrap_or(value),
        },
        other => other,
    })
}

/// `Some` while computed text is within its limit.
pub(super) fn within_limit(text: &[u8]) -> Option<&[u8]> {
    (text.len() <= MAX_COMPUTED_LEN).then_some(text)
}

pub(super) fn finite(n: f64) -> Option<Value<'static>> {
    n.is_finite().then_some(Value::Float(n))
}

/// Drops the fraction; `None` if the number is out of range.
pub(super) fn truncate(n: f64) -> Option<i64> {
    (n.abs() < i64::MAX as f64).then_some(n as i64)
}

fn parse_number(text: &[u8]) -> Option<Value<'static>> {
    let text = std::str::from_utf8(text.trim_ascii()).ok()?;
    text.parse().ok().map(Value::Int).or_else(|| finite(text.parse().ok()?))
}

/// The value as a number, duration, size or time. Text is parsed.
pub fn quantity(value: Value<'_>) -> Option<Value<'static>> {
    match value {
        Value::Int(n) => Some(Value::Int(n)),
        Value::Float(n) => finite(n),
        Value::Duration(nanos) => Some(Value::Duration(nanos)),
        Value::Bytes(bytes) => Some(Value::Bytes(bytes)),
        Value::Time(nanos) => Some(Value::Time(nanos)),
        Value::Text(text) | Value::Json(text) => parse_number(text).or_else(|| parse_with_unit(text)),
        Value::Missing | Value::Escaped(_) | Value::Bool(_) | Value::Level(_) => None,
    }
}

fn parse_with_unit(text: &[u8]) -> Option<Value<'static>> {
    if let Some(time) = time::parse_rfc3339(text) {
        return Some(Value::Time(time));
    }
    let text = std::str::from_utf8(text.trim_ascii()).ok()?;
    match units::parse_duration_nanos(text) {
        Some(nanos) => i64::try_from(nanos).ok().map(Value::Duration),
        None => units::parse_size_bytes(text).map(Value::Bytes),
    }
}

/// The id in the value of `user`, if that is an object with one.
pub fn id_of_user(user: Value<'_>) -> Value<'_> {
    let Value::Json(object @ [b'{', ..]) = user else { return user };
    Some(json::get_path(object, b"id")).filter(|id| *id != Value::Missing).unwrap_or(user)
}

/// The JSON text of each element, if the value is a list.
pub fn elements(value: Value<'_>) -> Option<impl Iterator<Item = &[u8]> + Clone> {
    let Value::Json(list) = value else { return None };
    json::elements(list)
}

/// Compares two plain values; `None` if they are not comparable.
pub(super) fn order_values(left: Value<'_>, right: Value<'_>) -> Option<Ordering> {
    if let (Value::Text(a) | Value::Json(a), Value::Text(b) | Value::Json(b)) = (left, right) {
        return Some(a.cmp(b));
    }
    let forward = LiteralValue::from_scalar(right).and_then(|right| order(left, &right));
    forward.or_else(|| order(right, &LiteralValue::from_scalar(left)?).map(Ordering::reverse))
}

/// The order of two texts that are both numbers, durations, sizes or times, as `sort` has it.
pub(super) fn order_quantities(left: Value<'_>, right: Value<'_>) -> Option<Ordering> {
    let (Value::Text(a) | Value::Json(a), Value::Text(b) | Value::Json(b)) = (left, right) else {
        return None;
    };
    let order = order_values(quantity(left)?, quantity(right)?)?;
    // A float rounds a long id.
    let is_rounded = order.is_eq() && a.len() == b.len() && a.iter().chain(b).all(u8::is_ascii_digit);
    Some(if is_rounded { a.cmp(b) } else { order })
}

/// Compares a value with a literal; `None` if they are not comparable.
#[inline]
pub(super) fn order(value: Value<'_>, literal: &LiteralValue) -> Option<Ordering> {
    match (value, literal) {
        (Value::Text(a) | Value::Json(a), LiteralValue::Text { text: b, .. }) => Some(a.cmp(b)),
        (Value::Text(a), other) => order_text(a, other),
        // A JSON number is stored as text. It has no unit, so it cannot be compared with a duration.
        (
            Value::Json(a),
            other @ (LiteralValue::Int(_)
            | LiteralValue::Float(_)
            | LiteralValue::Bool(_)
            | LiteralValue::Size(_)),
        ) => order_text(a, other),
        (Value::Level(a), LiteralValue::Level(b) | LiteralValue::Text { level: Some(b), .. }) => {
            Some(a.cmp(b))
        }
        (Value::Bool(a), LiteralValue::Bool(b)) => Some(a.cmp(b)),
        (Value::Duration(a), LiteralValue::Duration(b) | LiteralValue::Int(b)) => Some(a.cmp(b)),
        (Value::Bytes(a), LiteralValue::Size(b)) => Some(a.cmp(b)),
        (Value::Bytes(a), LiteralValue::Int(b)) => Some(i128::from(a).cmp(&i128::from(*b))),
        (Value::Int(a), LiteralValue::Size(b)) => Some(i128::from(a).cmp(&i128::from(*b))),
        (Value::Time(a), LiteralValue::Time(b) | LiteralValue::Text { time: Some(b), .. }) => Some(a.cmp(b)),
        (Value::Int(a), LiteralValue::Int(b)) => Some(a.cmp(b)),
        (Value::Int(a), LiteralValue::Float(b) | LiteralValue::Text { number: Some(b), .. }) => {
            (a as f64).partial_cmp(b)
        }
        (Value::Float(a), LiteralValue::Float(b) | LiteralValue::Text { number: Some(b), .. }) => {
            a.partial_cmp(b)
        }
        (Value::Float(a), LiteralValue::Int(b)) => a.partial_cmp(&(*b as f64)),
        _ => None,
    }
}

/// Parses the text as the literal's type and compares, so that logfmt's `status=500` works as a number.
fn order_text(text: &[u8], literal: &LiteralValue) -> Option<Ordering> {
    if let LiteralValue::Level(b) = literal {
        return Some(Level::parse(text)?.cmp(b));
    }
    if let LiteralValue::Time(b) = literal {
        let time = time::parse_rfc3339(text);
        return Some(time.or_else(|| super::parse_time(std::str::from_utf8(text).ok()?))?.cmp(b));
    }
    let text = std::str::from_utf8(text).ok()?;
    match literal {
        LiteralValue::Int(b) => match text.parse::<i128>() {
            Ok(a) => Some(a.cmp(&i128::from(*b))),
            Err(_) => text.parse::<f64>().ok()?.partial_cmp(&(*b as f64)),
        },
        LiteralValue::Float(b) => text.parse::<f64>().ok()?.partial_cmp(b),
        LiteralValue::Bool(b) => Some(text.parse::<bool>().ok()?.cmp(b)),
        LiteralValue::Duration(b) => Some(i64::try_from(units::parse_duration_nanos(text)?).ok()?.cmp(b)),
        LiteralValue::Size(b) => Some(text.parse().ok().or_else(|| units::parse_size_bytes(text))?.cmp(b)),
        _ => None,
    }
}
