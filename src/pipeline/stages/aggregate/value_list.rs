//! The first values of a group, in the order of their events.

use serde::{Deserialize, Serialize};

use super::event_order::{EventOrder, is_before};
use crate::base::text::ndjson;
use crate::pipeline::stages::aggregator::OwnedValue;

/// Later values are left out.
pub const MAX_LISTED_VALUES: usize = 100;

/// The running state of `list`.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct ValueList {
    values: Vec<(EventOrder, OwnedValue)>,
    is_cut: bool,
}

impl ValueList {
    pub fn add(&mut self, order: EventOrder, value: &OwnedValue) {
        let at = self.values.partition_point(|(own, other)| !is_before((order, value), (*own, other)));
        self.is_cut |= self.values.len() == MAX_LISTED_VALUES;
        if at < MAX_LISTED_VALUES {
            self.values.insert(at, (order, value.clone()));
            self.values.truncate(MAX_LISTED_VALUES);
        }
    }

    pub fn merge(&mut self, other: &ValueList) {
        self.is_cut |= other.is_cut;
        other.values.iter().for_each(|(order, value)| self.add(*order, value));
    }

    /// Whether values were left out.
    pub fn is_cut(&self) -> bool {
        self.is_cut
    }

    pub fn heap_size(&self) -> usize {
        let text_len = |(_, value): &(_, OwnedValue)| match value {
            OwnedValue::Text(text) | OwnedValue::Json(text) => text.len(),
            _ => 0,
        };
        size_of_val(&self.values[..]) + self.values.iter().map(text_len).sum::<usize>()
    }

    /// The values as a JSON list; `None` if there is none.
    pub fn to_value(&self) -> Option<OwnedValue> {
        let mut json = Vec::new();
        for (_, value) in &self.values {
            json.push(if json.is_empty() { b'[' } else { b',' });
            ndjson::value(value.as_value(), &mut json);
        }
        (!json.is_empty()).then(|| OwnedValue::Json(format!("{}]", String::from_utf8_lossy(&json))))
    }
}
