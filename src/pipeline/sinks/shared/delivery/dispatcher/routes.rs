//! Maps failing groups to their queues.
//!
//! * A group is identified by its request group (address, tenant) and [`NetworkSink::retry_group`] (index).
//! * A queue has the key of the group that opened it. If more than [`MAX_QUEUES`] groups fail at once, they share queues.

use std::collections::{BTreeMap, HashMap};

use tokio::time::Instant;
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use crate::pipeline::sinks::shared::network_sink::{FrameRange, NetworkSink, Request, RequestFrame};

/// Maximum number of group queues. Each may have a few files open.
pub const MAX_QUEUES: usize = 128;

/// Maximum number of groups routed to these queues. Further groups are retried in the main queue.
const MAX_ROUTES: usize = 100_000;

/// The hash of a group. It names the group's spool directory, so it is stable across releases.
pub type GroupKey = u64;

/// The key of a frame in the request group `group`.
pub fn group_key(sink: &dyn NetworkSink, group: &str, frame: &RequestFrame<'_>) -> GroupKey {
    xxh3_64_with_seed(group.as_bytes(), xxh3_64(sink.retry_group(frame)))
}

/// A group that fails while others succeed, and needs a queue.
#[derive(Debug)]
pub struct FailingGroup {
    pub key: GroupKey,
    /// See [`NetworkSink::group_name`].
    pub name: Option<String>,
    pub reason: String,
    pub retry_at: Instant,
}

/// The groups that have their own queues.
pub(super) struct Routes<'a> {
    sink: &'a dyn NetworkSink,
    is_enabled: bool,
    queues: Vec<GroupKey>,
    queue_by_group: HashMap<GroupKey, GroupKey>,
    changes: Option<Vec<FailingGroup>>,
}

impl<'a> Routes<'a> {
    pub(super) fn new(sink: &'a dyn NetworkSink, is_enabled: bool) -> Routes<'a> {
        Routes { sink, is_enabled, queues: Vec::new(), queue_by_group: HashMap::new(), changes: None }
    }

    /// Whether groups may get queues.
    pub(super) fn is_enabled(&self) -> bool {
        self.is_enabled
    }

    /// If groups were assigned since the last call: those whose queues must be opened.
    pub(super) fn take_changes(&mut self) -> Option<Vec<FailingGroup>> {
        self.changes.take()
    }

    pub(super) fn queue_of(&self, group: &str, frame: &RequestFrame<'_>) -> Option<GroupKey> {
        self.queue_by_group.get(&group_key(self.sink, group, frame)).copied()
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

    /// Assigns a new or shared queue to the frame's group if possible. Returns whether it has one.
    pub(super) fn assign(
        &mut self,
        group: &str,
        frame: &RequestFrame<'_>,
        reason: &str,
        retry_at: Instant,
    ) -> bool {
        let key = group_key(self.sink, group, frame);
        let changes = if self.queue_by_group.contains_key(&key) {
            None
        } else if self.is_enabled && self.queues.len() < MAX_QUEUES {
            self.open(key);
            Some(FailingGroup {
                key,
                name: self.sink.group_name(group, frame),
                reason: reason.to_owned(),
                retry_at,
            })
        } else if self.is_enabled
            && !self.sink.delivery().needs_strict_order
            && self.queue_by_group.len() < MAX_ROUTES
        {
            // Not with strict order: a restart restores one route per queue, so new events could overtake spooled ones.
            self.queue_by_group.insert(key, self.queues[key as usize % self.queues.len()]);
            None
        } else {
            return false;
        };
        self.changes.get_or_insert_default().extend(changes);
        true
    }

    /// Assigns queues to the groups of a request. Returns whether all have one.
    pub(super) fn assign_all(&mut self, request: &Request, reason: &str, retry_at: Instant) -> bool {
        request.iter_frames().filter(|frame| !self.assign(request.group(), frame, reason, retry_at)).count()
            == 0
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
