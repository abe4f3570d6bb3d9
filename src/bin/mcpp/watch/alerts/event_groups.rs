//! The sliding counts of `logs:` rules.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::alert::Labels;
use mcpp::base::event::Nanos;
use mcpp::mcp::calls::counts::{MAX_TRACKED, Merge as _, OTHER, Occurrences, Pairs};
use mcpp::mcp::calls::periods::rewind;

/// The matching events of one rule, by the values of its `by` fields.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct EventGroups(#[serde(with = "Pairs")] BTreeMap<Labels, EventGroup>);

#[derive(Debug, Default, Serialize, Deserialize)]
struct EventGroup {
    windows: BTreeMap<Nanos, u64>,
    /// The sum of the windows.
    total: Occurrences,
}

impl EventGroups {
    pub fn add(&mut self, end: Nanos, mut labels: Labels, events: Occurrences) {
        if self.0.len() >= MAX_TRACKED && !self.0.contains_key(&labels) {
            labels.values_mut().for_each(|value| OTHER.clone_into(value));
        }
        let group = self.0.entry(labels).or_default();
        *group.windows.entry(end).or_default() += events.count;
        group.total.merge(events);
    }

    /// Drops the windows that end at or before `time`.
    pub fn expire(&mut self, time: Nanos) {
        self.0.retain(|_, group| {
            while let Some(window) = group.windows.first_entry().filter(|window| *window.key() <= time) {
                group.total.count = group.total.count.saturating_sub(window.remove());
            }
            !group.windows.is_empty()
        });
    }

    pub fn rewind(&mut self, by: Nanos) {
        for group in self.0.values_mut() {
            rewind(&mut group.windows, by);
            group.total.latest.0 -= by;
        }
    }

    pub fn totals(&self) -> impl Iterator<Item = (&Labels, &Occurrences)> {
        self.0.iter().map(|(labels, group)| (labels, &group.total))
    }
}
