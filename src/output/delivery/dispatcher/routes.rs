//! Maps failing groups to their queues.
//!
//! * A group is identified by its request group (address, tenant) and [`NetworkSink::retry_group`] (index).
//! * A queue has the key of the group that opened it. If more than [`MAX_QUEUES`] groups fail at once, they share queues.

use std::collections::{BTreeMap, HashMap};

use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use crate::output::network_sink::{FrameRange, NetworkSink, RequestFrame};

/// Maximum number of group queues. Each may have a few files open.
pub const MAX_QUEUES: usize = 128;

/// Maximum number of groups routed to these queues. Further groups are retried in the main queue.
const MAX_ROUTES: usize = 100_000;

/// The hash of a group. It names the group's spool directory, so it is stable across releases.
pub type GroupKey = u64;

/// The queue that a failing group gets.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Assignment {
    /// A queue that must be opened.
    New(GroupKey),
    Existing,
    /// The group stays in the main queue.
    None,
}

/// The groups that have their own queues.
pub(super) struct Routes<'a> {
    sink: &'a dyn NetworkSink,
    queues: Vec<GroupKey>,
    queue_by_group: HashMap<GroupKey, GroupKey>,
}

impl<'a> Routes<'a> {
    pub(super) fn new(sink: &'a dyn NetworkSink) -> Routes<'a> {
        Routes { sink, queues: Vec::new(), queue_by_group: HashMap::new() }
    }

    fn key(&self, group: &str, frame: &RequestFrame<'_>) -> GroupKey {
        xxh3_64_with_seed(group.as_bytes(), xxh3_64(self.sink.retry_group(frame)))
    }

    pub(super) fn queue_of(&self, group: &str, frame: &RequestFrame<'_>) -> Option<GroupKey> {
        self.queue_by_group.get(&self.key(group, frame)).copied()
    }

    /// Routes a group to a queue of its own.
    pub(super) fn open(&mut self, key: GroupKey) {
        if self.queue_by_group.insert(key, key).is_none() {
            self.queues.push(key);
        }
    }

    /// Removes a queue and the routes to it.
    pub(super) fn close(&mut self, key: GroupKey) {
        self.queues.retain(|queue| *queue != key);
        self.queue_by_group.retain(|_, queue| *queue != key);
    }

    /// Assigns a new or shared queue to the frame's group, unless it has one.
    pub(super) fn assign(&mut self, group: &str, frame: &RequestFrame<'_>) -> Assignment {
        let key = self.key(group, frame);
        if self.queue_by_group.contains_key(&key) {
            return Assignment::Existing;
        }
        if self.queues.len() < MAX_QUEUES {
            self.open(key);
            return Assignment::New(key);
        }
        // A restart restores one route per queue, so new events of its other groups could overtake spooled ones.
        if self.sink.needs_strict_order() || self.queue_by_group.len() >= MAX_ROUTES {
            return Assignment::None;
        }
        self.queue_by_group.insert(key, self.queues[key as usize % self.queues.len()]);
        Assignment::Existing
    }

    /// Splits events into those of the main queue and those of each group queue, keeping their order.
    pub(super) fn split(
        &self,
        parts: Vec<FrameRange>,
    ) -> (Vec<FrameRange>, BTreeMap<GroupKey, Vec<FrameRange>>) {
        let (mut rest, mut moved) = (Vec::new(), BTreeMap::new());
        if self.queues.is_empty() {
            return (parts, moved);
        }
        for FrameRange { batch, from, to } in parts {
            for at in from..to {
                let queue = self.queue_of(batch.group_of(at), &batch.frame(at));
                FrameRange::push(queue.map_or(&mut rest, |key| moved.entry(key).or_default()), &batch, at);
            }
        }
        (rest, moved)
    }
}
