//! Evaluates an expression for one row.

use std::cmp::Ordering;

use super::{CompareOp, Comparison, Expr, ExprNode, FieldRef, Literal, LiteralValue};
use crate::config::units;
use crate::event::{Batch, Level, Value, escape, time};

/// A buffer that is reused across rows.
#[derive(Debug, Default)]
pub struct EvalScratch {
    text: Vec<u8>,
}

impl Expr {
    /// Whether a row satisfies the condition.
    pub fn eval(&self, batch: &Batch, row: usize, scratch: &mut EvalScratch) -> bool {
        eval_node(&self.root, batch, row, scratch)
    }
}

fn eval_node(node: &ExprNode, batch: &Batch, row: usize, scratch: &mut EvalScratch) -> bool {
    match node {
        ExprNode::Or(nodes) => nodes.iter().any(|node| eval_node(node, batch, row, scratch)),
        ExprNode::And(nodes) => nodes.iter().all(|node| eval_node(node, batch, row, scratch)),
        ExprNode::Not(node) => !eval_node(node, batch, row, scratch),
        ExprNode::Exists(name) => value_of(name, batch, row) != Value::Missing,
        ExprNode::Is(name) => match value_of(name, batch, row) {
            Value::Bool(is) => is,
            Value::Text(text) | Value::Escaped(text) => text == b"true",
            _ => false,
        },
        ExprNode::Compare(compare) => eval_comparison(value_of(&compare.name, batch, row), compare, scratch),
        ExprNode::Bad => false,
    }
}

fn value_of<'a>(name: &FieldRef, batch: &'a Batch, row: usize) -> Value<'a> {
    batch.value_named(row, name.field, &name.text)
}

fn eval_comparison(value: Value<'_>, compare: &Comparison, scratch: &mut EvalScratch) -> bool {
    let value = match value {
        Value::Missing => return false,
        Value::Escaped(text) if memchr::memchr(b'\\', text).is_some() => {
            scratch.text.clear();
            escape::unescape_into(text, &mut scratch.text);
            Value::Text(&scratch.text)
        }
        Value::Escaped(text) => Value::Text(text),
        other => other,
    };
    if compare.op.is_textual() {
        let (Value::Text(text) | Value::Json(text)) = value else {
            return false;
        };
        return matches_text(text, compare);
    }
    let mut orders = compare.literals.iter().map(|literal| order(value, literal));
    match compare.op {
        CompareOp::In => orders.any(|order| order == Some(Ordering::Equal)),
        CompareOp::NotIn => orders.all(|order| order != Some(Ordering::Equal)),
        op => match orders.next().flatten() {
            // Values that cannot be compared are unequal, and neither less nor greater.
            None => op == CompareOp::Ne,
            Some(order) => match op {
                CompareOp::Eq => order.is_eq(),
                CompareOp::Ne => order.is_ne(),
                CompareOp::Lt => order.is_lt(),
                CompareOp::Le => order.is_le(),
                CompareOp::Gt => order.is_gt(),
                _ => order.is_ge(),
            },
        },
    }
}

fn matches_text(text: &[u8], compare: &Comparison) -> bool {
    if let Some(finder) = &compare.finder {
        return finder.find(text).is_some();
    }
    if let Some(regex) = &compare.regex {
        return regex.is_match(text);
    }
    let Some(Literal { value: LiteralValue::Text { text: part, .. }, .. }) = compare.literals.first() else {
        return false;
    };
    match compare.op {
        CompareOp::StartsWith => text.starts_with(part),
        _ => text.ends_with(part),
    }
}

/// Compares a value with a literal; `None` if they are not comparable.
fn order(value: Value<'_>, literal: &Literal) -> Option<Ordering> {
    match (value, &literal.value) {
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
        return Some(time.or_else(|| units::parse_time(std::str::from_utf8(text).ok()?, true))?.cmp(b));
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
