//! Functions that convert to or work on numbers.

use std::cmp::Ordering;

use super::Invocation;
use crate::base::event::{SECOND, Value};
use crate::pipeline::expr::arithmetic::{self, Operator};
use crate::pipeline::expr::value::{finite, order_values, quantity, truncate};

fn to_float(value: Value<'_>) -> Option<f64> {
    if let Value::Bool(yes) = value {
        return Some(yes.into());
    }
    match quantity(value)? {
        Value::Int(n) => Some(n as f64),
        Value::Float(n) => Some(n),
        Value::Bytes(bytes) => Some(bytes as f64),
        Value::Duration(nanos) => Some(nanos as f64 / 1e6),
        Value::Time(nanos) => Some((nanos / SECOND) as f64 + (nanos % SECOND) as f64 / 1e9),
        _ => None,
    }
}

/// Rounds to an integer. Integers stay exact.
pub(super) fn to_whole(value: Value<'_>, round: fn(f64) -> f64) -> Option<Value<'static>> {
    match quantity(value).unwrap_or(value) {
        Value::Int(n) => Some(Value::Int(n)),
        Value::Time(nanos) => Some(Value::Int(nanos.div_euclid(SECOND))),
        other => truncate(round(to_float(other)?)).map(Value::Int),
    }
}

pub(super) fn int<'a>(call: &Invocation<'a>, _: &'a mut Vec<u8>) -> Option<Value<'a>> {
    to_whole(call.values[0], f64::trunc)
}

pub(super) fn float<'a>(call: &Invocation<'a>, _: &'a mut Vec<u8>) -> Option<Value<'a>> {
    finite(to_float(call.values[0])?)
}

pub(super) fn bool<'a>(call: &Invocation<'a>, _: &'a mut Vec<u8>) -> Option<Value<'a>> {
    let is_any = |words: [&str; 3]| {
        words.iter().any(|word| word.as_bytes().eq_ignore_ascii_case(call.text(0).trim_ascii()))
    };
    let is_true =
        is_any(["true", "yes", "on"]) || !is_any(["false", "no", "off"]) && to_float(call.values[0])? != 0.0;
    Some(Value::Bool(is_true))
}

pub(super) fn duration<'a>(call: &Invocation<'a>, _: &'a mut Vec<u8>) -> Option<Value<'a>> {
    match quantity(call.values[0])? {
        duration @ Value::Duration(_) => Some(duration),
        number => arithmetic::apply(number, Operator::Multiply, Value::Duration(call.compiled.unit?)),
    }
}

pub(super) fn round<'a>(call: &Invocation<'a>, _: &'a mut Vec<u8>) -> Option<Value<'a>> {
    let digits = i32::try_from(call.integer_or(1, 0)?).ok()?;
    if digits == 0 {
        return to_whole(call.values[0], f64::round);
    }
    let (number, scale) = (to_float(call.values[0])?, 10_f64.powi(digits.saturating_abs()));
    finite(if digits > 0 { (number * scale).round() / scale } else { (number / scale).round() * scale })
}

pub(super) fn abs<'a>(call: &Invocation<'a>, _: &'a mut Vec<u8>) -> Option<Value<'a>> {
    match quantity(call.values[0])? {
        Value::Int(n) => n.checked_abs().map(Value::Int),
        Value::Float(n) => Some(Value::Float(n.abs())),
        Value::Duration(nanos) => nanos.checked_abs().map(Value::Duration),
        other => Some(other),
    }
}

/// The argument that is `wanted` compared with the other.
pub(super) fn extreme(call: &Invocation<'_>, wanted: Ordering) -> Option<Value<'static>> {
    let (a, b) = (quantity(call.values[0])?, quantity(call.values[1])?);
    Some(if order_values(b, a)? == wanted { b } else { a })
}
