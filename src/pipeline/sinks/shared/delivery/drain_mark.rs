//! Finds the time before which every event that a sink has acknowledged has also left its spools.
//!
//! A mark notes the end of the main spool. Once the cursor has passed it, its events are delivered or in the spools of
//! groups, so the mark notes their ends too. Once those are passed, its time is published and the next mark is set.

use std::collections::BTreeMap;

use tokio::time::Instant;

use super::DeliveryQueue;
use super::dispatcher::GroupKey;

/// The events that a sink had accepted at one time.
#[derive(Debug)]
pub(super) struct DrainMark {
    time: Instant,
    main_end: u64,
    /// Set once the main spool has passed the mark.
    group_ends: Option<Vec<(GroupKey, u64)>>,
}

impl DeliveryQueue<'_> {
    /// The number of the next spool entry. A spool that cannot be opened may have any entries.
    fn spool_end(&self) -> u64 {
        self.spool.as_ref().map_or(if self.spooling { u64::MAX } else { 0 }, |spool| spool.end())
    }

    /// Whether every spool entry before `end` is acknowledged.
    fn has_passed(&self, end: u64) -> bool {
        self.spool.as_ref().map_or(!self.spooling, |spool| spool.is_empty() || spool.cursor() >= end)
    }
}

impl DrainMark {
    pub(super) fn new(main: &DeliveryQueue<'_>, now: Instant) -> DrainMark {
        DrainMark { time: now, main_end: main.spool_end(), group_ends: None }
    }

    /// Returns the mark's time if all spools have passed it.
    pub(super) fn poll(
        &mut self,
        main: &DeliveryQueue<'_>,
        groups: &BTreeMap<GroupKey, DeliveryQueue<'_>>,
    ) -> Option<Instant> {
        if !main.has_passed(self.main_end) {
            return None;
        }

        let note_ends = || groups.iter().map(|(key, queue)| (*key, queue.spool_end())).collect();
        let ends = self.group_ends.get_or_insert_with(note_ends);
        ends.retain(|(key, end)| groups.get(key).is_some_and(|queue| !queue.has_passed(*end)));
        ends.is_empty().then_some(self.time)
    }
}
