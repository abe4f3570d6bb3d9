//! Separate queues for groups of events that fail while others succeed, such as a rate-limited tenant or a read-only
//! index.
//!
//! * Each group queue retries independently. After failing for one second it spills to its own spool, and then blocks
//!   neither the sources, the checkpoint nor the main spool.
//! * The group's events use its queue until the queue is empty, which preserves their order.
//! * Group queues may use half of the sink's spool size. Beyond that, the oldest events of the largest queue become
//!   dead letters, until those reach their limit.
//! * A group's spool directory is named after the group key, so it is found after a restart.

use std::collections::BTreeMap;
use std::fs;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use futures_util::stream::FuturesUnordered;
use tokio::time::Instant;

use super::dispatcher::{Attempt, AttemptResult, FailingGroup, GroupKey};
use super::drain_mark::DrainMark;
use super::recovered_ids::RecoveredIds;
use super::spool::Spool;
use super::{
    Delivered, DeliveryQueue, DeliveryStorage, PendingBatch, RunningAttempt, SpoolSettings, WhenFull,
};
use crate::base::config::Size;
use crate::pipeline::sinks::shared::Rejection;

/// Lower bound for the concurrency limit that group queues share, because some requests may hang until they time out.
const MIN_CONCURRENCY: usize = 4;

/// Memory limit of each group queue, if there are few.
const MAX_BUFFERED_BYTES: usize = 1 << 20;

/// How messages name a sink's group. A restored group has no name before its first attempt.
pub(super) fn group_label(sink: &str, group: Option<&str>) -> String {
    format!("{sink} ({})", group.unwrap_or("one of its targets"))
}

/// State specific to a group queue.
#[derive(Debug)]
pub(super) struct GroupQueue {
    pub(super) key: GroupKey,
    /// Name used in messages.
    pub(super) name: String,
    /// The current error, if any.
    pub(super) error: Option<String>,
    /// When the group started failing.
    pub(super) since: Instant,
    /// Spool directory, created on demand.
    dir: Option<PathBuf>,
    settings: SpoolSettings,
    /// An append failed because the spool was full.
    pub(super) is_full: bool,
}

/// All queues of a sink.
pub(super) struct DeliveryQueues<'a> {
    pub(super) main: DeliveryQueue<'a>,
    groups: BTreeMap<GroupKey, DeliveryQueue<'a>>,
    /// Round-robin position: the queue that sent last.
    turn: GroupKey,
    drain_mark: Option<DrainMark>,
    recovered_ids: RecoveredIds,
}

impl<'a> DeliveryQueues<'a> {
    /// Wraps the main queue and restores a queue for each group spool left by an earlier process.
    pub(super) fn open(main: DeliveryQueue<'a>) -> DeliveryQueues<'a> {
        let mut queues = DeliveryQueues {
            main,
            groups: BTreeMap::new(),
            turn: 0,
            drain_mark: None,
            recovered_ids: RecoveredIds::default(),
        };
        let Some(directory) = queues.main.spool.as_ref().map(|spool| spool.dir().join("groups")) else {
            return queues;
        };
        for entry in fs::read_dir(directory).into_iter().flatten().flatten() {
            let name = entry.file_name();
            let Some(key) = name.to_str().and_then(|name| u64::from_str_radix(name, 16).ok()) else {
                continue;
            };
            let name = group_label(queues.main.context.name, None);
            let mut queue = queues.main.new_group_queue(key, name, None);
            queue.open_spool();
            // If the spool cannot be opened yet, new events must still queue after the spooled ones.
            queue.spooling |= queue.spool.is_none();
            queues.groups.insert(key, queue);
        }

        if queues.main.options.drops_recovered {
            // The main spool has the newest events.
            let all = queues.groups.values().chain([&queues.main]);
            all.filter_map(|queue| queue.spool.as_ref()).for_each(|spool| queues.recovered_ids.read(spool));
        }
        queues
    }

    /// Accepts batches from the lanes. An event that is in a spool already counts as delivered.
    pub(super) fn accept(&mut self, mut batches: Vec<PendingBatch>) {
        let removed = batches.iter_mut().map(|batch| self.recovered_ids.remove_from(&mut batch.chunk));
        let repeated = removed.sum::<usize>() as u64;
        if repeated > 0 {
            let counters = self.main.context.counters;
            let _moving = counters.update_guard();
            counters.in_flight.sub(repeated);
            counters.delivered.add(repeated);
        }
        self.main.accept(batches);
    }

    /// Does all work except sending: spooling, dead letters and transfers between queues.
    pub(super) fn maintain(&mut self, now: Instant) {
        self.main.maintain_spool(now);
        self.main.write_dead_letters(now);
        let closing = self.main.closing;
        for queue in self.groups.values_mut() {
            queue.closing = closing;
            queue.maintain_spool(now);
            queue.write_dead_letters(now);
        }
        self.exchange();
        if closing && !self.main.context.stopping.load(Ordering::Relaxed) {
            self.end_input(now);
        }

        let mark = self.drain_mark.get_or_insert_with(|| DrainMark::new(&self.main, now));
        if let Some(time) = mark.poll(&self.main, &self.groups) {
            self.main.context.health.set_drained_at(time.into_std());
            self.drain_mark = None;
        }
    }

    /// Tells each dispatcher once its queue has got all of its events.
    fn end_input(&mut self, now: Instant) {
        if !self.main.blocked.is_empty() {
            return;
        }
        self.main.dispatcher.end_input(now);
        if self.main.has_read_spool() {
            for queue in self.groups.values_mut().filter(|queue| queue.blocked.is_empty()) {
                queue.dispatcher.end_input(now);
            }
        }
    }

    /// The error of a destination that still does not store the last events of an input, if they have no spool to wait in.
    fn final_refusal(&self) -> Option<String> {
        let mut error = None;
        for queue in std::iter::once(&self.main).chain(self.groups.values()) {
            let dispatcher = &queue.dispatcher;
            if !dispatcher.has_input_ended() || queue.may_spool() {
                return None;
            }
            // A stop has its own deadline.
            let has_limit = queue.context.has_retry_limit || queue.context.stopping.load(Ordering::Relaxed);
            let is_down = dispatcher.is_failing() && !has_limit;
            if (is_down || dispatcher.is_paused()) && queue.may_leave_events() {
                error = error.or_else(|| queue.current_error());
            } else if !dispatcher.is_empty() || dispatcher.in_flight() > 0 {
                return None;
            }
        }
        error
    }

    /// Transfers batches and acks between queues, and removes the queues of recovered groups.
    fn exchange(&mut self) {
        for FailingGroup { key, name, reason, retry_at } in std::mem::take(&mut self.main.separated) {
            let name = group_label(self.main.context.name, name.as_deref());
            let mut queue = self.main.new_group_queue(key, name, Some(retry_at));
            queue.report_failure(&reason);
            self.groups.insert(key, queue);
        }
        let memory = self.main.max_buffered_bytes / 2 / self.groups.len().max(1);
        self.groups
            .values_mut()
            .for_each(|queue| queue.max_buffered_bytes = memory.clamp(1, MAX_BUFFERED_BYTES));
        // Pass each queue all of its batches at once, so that its spool syncs only once.
        let mut delegated: BTreeMap<GroupKey, Vec<PendingBatch>> = BTreeMap::new();
        for (key, batch) in std::mem::take(&mut self.main.delegated) {
            delegated.entry(key).or_default().push(batch);
        }
        for (key, batches) in delegated {
            if let Some(queue) = self.groups.get_mut(&key) {
                queue.accept(batches);
            }
        }
        if self.groups.is_empty() {
            return;
        }
        self.rebalance_spools();
        for queue in self.groups.values_mut() {
            for delegated in std::mem::take(&mut queue.acked_delegations) {
                self.main.ack_delegated(delegated);
            }
        }
        for (key, queue) in self.groups.extract_if(.., |_, queue| queue.is_idle()) {
            self.main.dispatcher.close_group(key);
            self.main.context.health.record_group_success(key);
            queue.remove();
        }
    }

    /// Reserves in each spool the space that the others use, and evicts events if one is full. Returns whether space
    /// was freed.
    fn rebalance_spools(&mut self) -> bool {
        let bytes = |queue: &DeliveryQueue<'_>| queue.spool.as_ref().map_or(0, Spool::bytes);
        let total: u64 = self.groups.values().map(bytes).sum();
        for queue in self.groups.values_mut() {
            let others = total - bytes(queue);
            if let Some(spool) = &mut queue.spool {
                spool.reserve(others);
            }
        }
        if let Some(spool) = &mut self.main.spool {
            spool.reserve(total);
        }
        let full = |queue: &mut DeliveryQueue<'_>| {
            queue.group.as_mut().is_some_and(|group| std::mem::take(&mut group.is_full))
        };
        // While the main queue fails too, no group is at fault.
        if self.groups.values_mut().map(full).fold(false, |any, full| any | full)
            && self.main.options.evicts_groups
            && !self.main.dispatcher.is_failing()
            && !self.main.is_at_dead_letter_limit(Instant::now())
            && let Some(largest) = self.groups.values_mut().max_by_key(|queue| bytes(queue))
        {
            let before = bytes(largest);
            largest.evict_oldest();
            return bytes(largest) < before;
        }
        false
    }

    /// How many more requests the group queues may start.
    fn request_capacity(&self) -> usize {
        let limit = self.main.options.in_flight.max(MIN_CONCURRENCY);
        limit.saturating_sub(self.groups.values().map(|queue| queue.dispatcher.in_flight()).sum())
    }

    /// Starts requests of all queues.
    pub(super) fn start_requests(
        &mut self,
        attempts: &mut FuturesUnordered<RunningAttempt<'a>>,
        now: Instant,
    ) {
        attempts.extend(std::iter::from_fn(|| self.main.start_attempt(None, now)));
        self.exchange();
        let mut capacity = self.request_capacity();
        let (before, after): (Vec<_>, Vec<_>) =
            self.groups.iter_mut().partition(|(key, _)| **key <= self.turn);
        for (key, queue) in after.into_iter().chain(before) {
            while capacity > 0
                && let Some(attempt) = queue.start_attempt(Some(*key), now)
            {
                attempts.push(attempt);
                (capacity, self.turn) = (capacity - 1, *key);
            }
        }
    }

    /// Passes the result of an attempt to its queue.
    pub(super) fn handle_result(&mut self, key: Option<GroupKey>, attempt: Attempt, result: AttemptResult) {
        if let Some(queue) = key.map_or(Some(&mut self.main), |key| self.groups.get_mut(&key)) {
            queue.handle_result(attempt, result);
        }
    }

    /// The earliest wakeup time of all queues.
    pub(super) fn next_wakeup(&self, now: Instant) -> Instant {
        let has_capacity = self.request_capacity() > 0;
        let groups = self.groups.values().map(|queue| queue.next_wakeup(now, has_capacity));
        groups.fold(self.main.next_wakeup(now, true), Instant::min)
    }

    /// Whether no events are pending, except in the spools of failing queues.
    pub(super) fn is_done(&self) -> bool {
        self.main.delegated.is_empty()
            && self.main.is_done()
            && self.groups.values().all(DeliveryQueue::is_done)
    }

    /// The reason to abort delivery with events pending, if any.
    pub(super) fn abort_reason(&self) -> Option<String> {
        let reason =
            std::iter::once(&self.main).chain(self.groups.values()).find_map(DeliveryQueue::abort_reason);
        reason.or_else(|| self.final_refusal())
    }

    /// Persists as many pending events as possible and closes the sink.
    pub(super) async fn shut_down(mut self, abort_reason: Option<String>) -> Delivered {
        self.exchange();
        let (mut spooled, mut has_unacked) = (0, false);
        loop {
            self.groups.values_mut().for_each(|queue| queue.persist(abort_reason.is_some()));
            if !self.rebalance_spools() {
                break;
            }
        }
        for (key, queue) in &mut self.groups {
            // The queue accepts no more events.
            self.main.dispatcher.close_group(*key);
            for delegated in std::mem::take(&mut queue.acked_delegations) {
                self.main.ack_delegated(delegated);
            }
            spooled += queue.spool.as_ref().map_or(0, Spool::events);
            has_unacked |= queue.has_unacked();
        }
        self.main.persist(abort_reason.is_some());
        spooled += self.main.spool.as_ref().map_or(0, Spool::events);
        has_unacked |= self.main.has_unacked();
        self.main.close().await;
        match abort_reason {
            Some(reason) if has_unacked => Delivered::Left(reason),
            _ if spooled > 0 => Delivered::Spooled(spooled),
            _ => Delivered::All,
        }
    }
}

impl<'a> DeliveryQueue<'a> {
    /// Creates the queue for one group. With `failed_until`, it starts in a backoff.
    fn new_group_queue(
        &mut self,
        key: GroupKey,
        name: String,
        failed_until: Option<Instant>,
    ) -> DeliveryQueue<'a> {
        let spool = self.spool.as_ref();
        let context = super::DeliveryContext { pool: Arc::default(), ..self.context.clone() };
        let mut queue = DeliveryQueue::new(self.sink, self.options, context, DeliveryStorage::default());
        queue.dispatcher = self.dispatcher.for_group(key, failed_until, Instant::now());
        queue.group = Some(GroupQueue {
            key,
            name,
            error: None,
            since: Instant::now(),
            dir: spool.map(|spool| spool.dir().join("groups").join(format!("{key:016x}"))),
            settings: SpoolSettings {
                max_size: Size(spool.map_or(0, |spool| spool.max_size() / 2)),
                when_full: WhenFull::Block,
            },
            is_full: false,
        });
        queue
    }

    /// Whether the queue has a spool or may open one.
    pub(super) fn may_spool(&self) -> bool {
        let may_open = |group: &GroupQueue| group.dir.is_some() && group.settings.max_size.0 > 0;
        self.spool.is_some() || self.group.as_ref().is_some_and(may_open)
    }

    /// Opens a group queue's spool. Does nothing for the main queue, whose spool is opened at startup.
    pub(super) fn open_spool(&mut self) {
        let Some(GroupQueue { dir: Some(directory), settings, .. }) = &self.group else { return };
        if self.spool.is_some() {
            return;
        }
        match Spool::open(directory, settings.clone()) {
            Ok(spool) => {
                self.context.count_recovered(spool.events());
                self.spooling |= !spool.is_empty();
                self.spool = Some(spool);
            }
            Err(error) => self.handle_disk_error(&error),
        }
    }

    /// Whether the group has recovered and its queue is empty.
    fn is_idle(&self) -> bool {
        let is_empty = self.spool.as_ref().map_or(!self.spooling, Spool::is_empty);
        is_empty
            && !self.dispatcher.is_failing()
            && self.dispatcher.in_flight() == 0
            && self.acked_delegations.is_empty()
            && self.is_done()
    }

    /// Removes the spool directory of an empty queue.
    fn remove(mut self) {
        if let Some(spool) = self.spool.take() {
            let parent = spool.dir().parent().map(PathBuf::from);
            spool.delete();
            // This fails while other groups have spools.
            let _ = parent.map(fs::remove_dir);
        }
    }

    /// Dead-letters the oldest spooled events until the spool shrinks.
    fn evict_oldest(&mut self) {
        let last_error = self.current_error().unwrap_or_default();
        let reason = format!("the event's group kept failing until the spool was full: {last_error}");
        let rejection = Rejection::from_reason(reason);
        let before = self.spool.as_ref().map_or(0, Spool::bytes);
        while let Some(spool) = &mut self.spool
            && spool.bytes() >= before
            && self.dead_letters.is_empty()
        {
            let now = Instant::now();
            if let Some(request) = self.dispatcher.take_oldest(now) {
                self.dead_letters.add(&request, &rejection);
                self.write_dead_letters(now);
                continue;
            }
            match spool.read() {
                Ok(Some((entry, chunk))) => self.enqueue_entry(entry, chunk, now),
                Ok(None) => return,
                Err(error) => return self.handle_disk_error(&error),
            }
        }
        self.disk_retry_at = None;
    }
}
