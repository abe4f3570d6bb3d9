//! Events that a delta keeps as a list instead of counting them.
//!
//! With many groups, most of a delta's panes would have one event, and be allocated only to be merged and freed.

use super::accumulator::EventOrder;
use crate::pipeline::stages::aggregator::OwnedValue;

/// The group, the order and the accumulators' inputs of each event.
#[derive(Debug, Default)]
pub struct DeferredEvents {
    keys: String,
    /// With the length of the key.
    orders: Vec<(EventOrder, usize)>,
    inputs: Vec<Option<OwnedValue>>,
}

impl DeferredEvents {
    /// The number of events.
    pub fn len(&self) -> usize {
        self.orders.len()
    }

    /// Adds an event. All have the same number of inputs.
    pub fn push(&mut self, key: &str, order: EventOrder, inputs: &mut Vec<Option<OwnedValue>>) {
        self.keys.push_str(key);
        self.orders.push((order, key.len()));
        self.inputs.append(inputs);
    }

    /// Moves the events of `from` to the end.
    pub fn append(&mut self, from: &mut DeferredEvents) {
        if self.orders.is_empty() {
            return std::mem::swap(self, from);
        }
        self.keys.push_str(from.keys.drain(..).as_str());
        self.orders.append(&mut from.orders);
        self.inputs.append(&mut from.inputs);
    }

    /// The events in the order of their arrival.
    pub fn iter(&self) -> impl Iterator<Item = (&str, EventOrder, &[Option<OwnedValue>])> {
        let width = self.inputs.len() / self.len().max(1);
        let mut end = 0;
        self.orders.iter().enumerate().map(move |(at, (order, length))| {
            end += length;
            (&self.keys[end - length..end], *order, &self.inputs[at * width..][..width])
        })
    }
}
