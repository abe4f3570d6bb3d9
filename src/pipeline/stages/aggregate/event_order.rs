//! The order of a group's values, which does not depend on that of their arrival.

use crate::base::event::Nanos;
use crate::pipeline::stages::aggregator::OwnedValue;

/// Sort key of an event: its time, then its sequence number in the log.
pub type EventOrder = (Nanos, u64);

/// Compares by event order. Ties between containers are broken by value, so the result is deterministic.
pub(super) fn is_before(a: (EventOrder, &OwnedValue), b: (EventOrder, &OwnedValue)) -> bool {
    a.0 < b.0 || a.0 == b.0 && text(a.1) < text(b.1)
}

/// Returns a string that identifies the value.
pub(super) fn text(value: &OwnedValue) -> String {
    match value {
        OwnedValue::Text(text) | OwnedValue::Json(text) => text.clone(),
        OwnedValue::Int(n) | OwnedValue::Time(n) | OwnedValue::Duration(n) => n.to_string(),
        OwnedValue::Bytes(n) => n.to_string(),
        OwnedValue::Float(n) => n.to_string(),
        OwnedValue::Bool(yes) => yes.to_string(),
    }
}
