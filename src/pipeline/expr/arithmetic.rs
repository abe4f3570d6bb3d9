//! Arithmetic on numbers, durations, sizes and times. Overflow and division by zero give no value.

use super::value::{finite, quantity, truncate};
use crate::base::event::{NO_TIME, Value};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Operator {
    Add,
    Subtract,
    Multiply,
    Divide,
    Remainder,
}

impl Operator {
    pub fn sign(self) -> char {
        match self {
            Operator::Add => '+',
            Operator::Subtract => '-',
            Operator::Multiply => '*',
            Operator::Divide => '/',
            Operator::Remainder => '%',
        }
    }
}

/// Applies an operator; `None` if it is not defined for these values.
pub(super) fn apply(left: Value<'_>, op: Operator, right: Value<'_>) -> Option<Value<'static>> {
    use Operator::{Add, Divide, Multiply, Remainder, Subtract};
    use Value::{Bytes, Duration, Float, Int, Time};
    let (left, right) = (quantity(left)?, quantity(right)?);
    let number = match (integer(left), integer(right)) {
        (Some(a), Some(b)) if op != Divide => Int(apply_to_integers(a, op, b)?),
        _ => finite(apply_to_floats(float(left)?, op, float(right)?))?,
    };
    let whole = || integer(number).or_else(|| truncate(float(number)?.round()));
    match (left, op, right) {
        (Int(_) | Float(_), _, Int(_) | Float(_))
        | (Duration(_), Divide, Duration(_))
        | (Bytes(_) | Int(_), Divide, Bytes(_)) => Some(number),
        (Duration(_), Add | Subtract | Remainder, Duration(_))
        | (Duration(_), Multiply | Divide, Int(_) | Float(_))
        | (Int(_) | Float(_), Multiply, Duration(_))
        | (Time(_), Subtract, Time(_)) => whole().map(Duration),
        (Time(_), Add | Subtract, Duration(_)) | (Duration(_), Add, Time(_)) => {
            whole().filter(|time| *time != NO_TIME).map(Time)
        }
        (Bytes(_), Add | Subtract | Remainder, Bytes(_))
        | (Bytes(_), _, Int(_) | Float(_))
        | (Int(_) | Float(_), Add | Subtract | Multiply, Bytes(_)) => u64::try_from(whole()?).ok().map(Bytes),
        _ => None,
    }
}

/// A quantity without its unit, unless it is a float.
fn integer(value: Value<'_>) -> Option<i64> {
    match value {
        Value::Int(n) | Value::Duration(n) | Value::Time(n) => Some(n),
        Value::Bytes(n) => i64::try_from(n).ok(),
        _ => None,
    }
}

fn float(value: Value<'_>) -> Option<f64> {
    match value {
        Value::Float(n) => Some(n),
        other => integer(other).map(|n| n as f64),
    }
}

fn apply_to_integers(a: i64, op: Operator, b: i64) -> Option<i64> {
    match op {
        Operator::Add => a.checked_add(b),
        Operator::Subtract => a.checked_sub(b),
        Operator::Multiply => a.checked_mul(b),
        Operator::Divide => a.checked_div(b),
        Operator::Remainder => a.checked_rem(b),
    }
}

fn apply_to_floats(a: f64, op: Operator, b: f64) -> f64 {
    match op {
        Operator::Add => a + b,
        Operator::Subtract => a - b,
        Operator::Multiply => a * b,
        Operator::Divide => a / b,
        Operator::Remainder => a % b,
    }
}
