//! Separate queues for groups of events that fail while others succeed, such as a rate-limited tenant or a read-only
//! index.
//!
//! * A group is identified by [`Request::group`] (address, tenant) and [`NetworkSink::retry_group`] (index).
//! * Each group queue retries independently. After failing for one second it spills to its own spool, and then blocks
//!   neither the sources, the checkpoint nor the main spool.
//! * The group's events use its queue until the queue is empty, which preserves their order.
//! * Group queues may use half of the sink's spool size. Beyond that, the oldest events of the largest queue become
//!   dead letters.
//! * A group's spool directory is named after the group key, so it is found after a restart. If more than
//!   [`MAX_QUEUES`] groups fail at once, they share queues.
//!
//! [`NetworkSink::retry_group`]: crate::output::network_sink::NetworkSink::retry_group

use std::collections::{BTreeMap, HashMap, HashSet};
use std::fs;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Instant;

use futures_util::stream::FuturesUnordered;

use super::spool::Spool;
use super::{
    Attempt, Delivered, DeliveryQueue, DeliveryStorage, PendingBatch, Request, RequestError, SinkResponse,
    SpoolSettings, WhenFull,
};
use crate::config::Size;
use crate::output::network_sink::in_flight::{InFlightBatch, PendingAck};
use crate::output::network_sink::{FrameRange, RequestFrame};
use crate::output::{FrameResult, Rejection};

/// Maximum number of group queues. Each may have a few files open.
pub(super) const MAX_QUEUES: usize = 128;

/// Maximum number of groups routed to these queues. Further groups are retried in the main queue.
const MAX_ROUTES: usize = 100_000;

/// Lower bound for the concurrency limit that group queues share, because some requests may hang until they time out.
const MIN_CONCURRENCY: usize = 4;

/// Memory limit of each group queue.
const MAX_BUFFERED_BYTES: usize = 1 << 20;

/// A request group that failed, before it is known whether the group or the destination is at fault.
#[derive(Debug)]
pub(super) struct FailedGroup {
    pub(super) group: String,
    reason: String,
    resume_at: Instant,
}

/// A group whose queue is about to be created.
#[derive(Debug)]
pub(super) struct GroupToSeparate {
    number: u64,
    key: u64,
    name: String,
    reason: String,
    resume_at: Instant,
}

/// State specific to a group queue.
#[derive(Debug)]
pub(super) struct GroupQueue {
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
    groups: BTreeMap<u64, DeliveryQueue<'a>>,
    /// Round-robin position: the number of the queue that sends first.
    turn: u64,
}

impl<'a> DeliveryQueues<'a> {
    /// Wraps the main queue and restores a queue for each group spool left by an earlier process.
    pub(super) fn open(main: DeliveryQueue<'a>) -> DeliveryQueues<'a> {
        let mut queues = DeliveryQueues { main, groups: BTreeMap::new(), turn: 0 };
        let Some(directory) = queues.main.spool.as_ref().map(|spool| spool.dir().join("groups")) else {
            return queues;
        };
        for entry in fs::read_dir(directory).into_iter().flatten().flatten() {
            let name = entry.file_name();
            let Some(key) = name.to_str().and_then(|name| u64::from_str_radix(name, 16).ok()) else {
                continue;
            };
            let number = queues.main.next_queue;
            queues.main.next_queue += 1;
            let name = format!("{} (a group that failed before the restart)", queues.main.context.name);
            let mut queue = queues.main.new_group_queue(key, name);
            queue.open_spool();
            // If the spool cannot be opened yet, new events must still queue after the spooled ones.
            queue.spooling |= queue.spool.is_none();
            queues.main.routes.insert(key, number);
            queues.groups.insert(number, queue);
        }
        queues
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
    }

    /// Transfers batches and acks between queues, and removes the queues of recovered groups.
    fn exchange(&mut self) {
        for separated in std::mem::take(&mut self.main.separated) {
            let mut queue = self.main.new_group_queue(separated.key, separated.name);
            (queue.failures, queue.resume_at) = (1, separated.resume_at);
            queue.report_failure(&separated.reason);
            self.groups.insert(separated.number, queue);
        }
        // Pass each queue all of its batches at once, so that its spool syncs only once.
        let mut delegated: BTreeMap<u64, Vec<PendingBatch>> = BTreeMap::new();
        for (number, batch) in std::mem::take(&mut self.main.delegated) {
            delegated.entry(number).or_default().push(batch);
        }
        for (number, batches) in delegated {
            if let Some(queue) = self.groups.get_mut(&number) {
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
        let idle: Vec<u64> =
            self.groups.iter().filter(|(_, queue)| queue.is_idle()).map(|(number, _)| *number).collect();
        for number in idle {
            self.main.routes.retain(|_, queue| *queue != number);
            if let Some(queue) = self.groups.remove(&number) {
                queue.remove();
            }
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
            && self.main.failures == 0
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
        limit.saturating_sub(self.groups.values().map(|queue| queue.in_flight).sum())
    }

    /// Starts requests of all queues.
    pub(super) fn start_requests(&mut self, attempts: &mut FuturesUnordered<Attempt<'a>>, now: Instant) {
        self.main.start_requests(0, attempts, now, usize::MAX);
        self.exchange();
        let mut capacity = self.request_capacity();
        let turn = self.turn;
        let (before, after): (Vec<_>, Vec<_>) =
            self.groups.iter_mut().partition(|(number, _)| **number < turn);
        for (number, queue) in after.into_iter().chain(before) {
            let before = queue.in_flight;
            queue.start_requests(*number, attempts, now, capacity);
            if queue.in_flight > before {
                capacity -= queue.in_flight - before;
                self.turn = number + 1;
            }
        }
    }

    /// Passes the result of an attempt to its queue.
    pub(super) fn handle_result(
        &mut self,
        number: u64,
        request: Request,
        result: Result<SinkResponse, RequestError>,
    ) {
        let queue = if number == 0 { Some(&mut self.main) } else { self.groups.get_mut(&number) };
        if let Some(queue) = queue {
            queue.handle_result(request, result);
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
        self.main.abort_reason().or_else(|| self.groups.values().find_map(DeliveryQueue::abort_reason))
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
        for queue in self.groups.values_mut() {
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

/// Hashes a frame's request group and retry group into a group key.
pub(super) fn group_key(
    group: &str,
    frame: &RequestFrame<'_>,
    sink: &dyn crate::output::network_sink::NetworkSink,
) -> u64 {
    let retry_group = sink.retry_group(frame);
    xxhash_rust::xxh3::xxh3_64_with_seed(group.as_bytes(), xxhash_rust::xxh3::xxh3_64(retry_group))
}

impl<'a> DeliveryQueue<'a> {
    /// Creates the queue for one group.
    fn new_group_queue(&self, key: u64, name: String) -> DeliveryQueue<'a> {
        let spool = self.spool.as_ref();
        let context = super::DeliveryContext { pool: Arc::default(), ..self.context.clone() };
        let mut queue = DeliveryQueue::new(self.sink, self.options, context, DeliveryStorage::default());
        let limit =
            spool.filter(|spool| !spool.is_drain_only()).map_or(u64::MAX, |spool| spool.max_size() / 8);
        queue.max_buffered_bytes = usize::try_from(limit).unwrap_or(usize::MAX).min(MAX_BUFFERED_BYTES);
        queue.group = Some(GroupQueue {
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
                let recovered = spool.events();
                let moving = self.context.counters.update_guard();
                self.context.counters.recovered.add(recovered);
                self.context.counters.spooled.add(recovered);
                drop(moving);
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
            && self.failures == 0
            && self.in_flight == 0
            && self.acked_delegations.is_empty()
            && self.is_done()
    }

    /// Removes the spool directory of an empty queue.
    fn remove(mut self) {
        if self.spool.take().is_some()
            && let Some(directory) = self.group.and_then(|group| group.dir)
        {
            // Errors are harmless: the spool is empty.
            let _ = fs::remove_dir_all(&directory);
            let _ = directory.parent().map(fs::remove_dir);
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
            if let Some(request) = self.retry_queue.pop_front().or_else(|| self.batcher.next(now, true)) {
                request.parts.iter().for_each(|part| self.reject(&request, part, &rejection));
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

    /// Whether this queue may move groups to their own queues.
    pub(super) fn may_separate(&self) -> bool {
        self.group.is_none() && self.sink.has_groups()
    }

    /// Whether requests of other groups succeeded while this one failed.
    pub(super) fn is_groups_fault(&self, request: &Request) -> bool {
        let mut others = self.succeeded_groups.iter().filter(|(group, _)| group != request.group());
        self.may_separate() && others.any(|(_, at)| request.sent_at.is_some_and(|sent| *at >= sent))
    }

    /// Records that the request's group failed.
    pub(super) fn record_failed_group(&mut self, request: &Request, reason: &str) {
        let is_known = self.failed_groups.iter().any(|failed| failed.group == request.group());
        if self.may_separate() && !is_known && self.failed_groups.len() < MAX_QUEUES {
            let (group, reason) = (request.group().to_owned(), reason.to_owned());
            self.failed_groups.push(FailedGroup { group, reason, resume_at: self.resume_at });
        }
    }

    /// Records a full or partial success. It shows that the destination works, so other groups that failed earlier get
    /// their own queues.
    pub(super) fn record_success(&mut self, group: &str) {
        self.successes += 1;
        self.succeeded_at = Some(Instant::now());
        self.mark_healthy();
        if !self.may_separate() {
            return;
        }
        self.succeeded_groups.retain(|(other, _)| other != group);
        self.succeeded_groups.push((group.to_owned(), Instant::now()));
        if self.succeeded_groups.len() > 2 {
            self.succeeded_groups.remove(0);
        }
        for failed in std::mem::take(&mut self.failed_groups) {
            if failed.group == group {
                continue;
            }
            while let Some(at) = self.retry_queue.iter().position(|request| request.group() == failed.group)
                && let Some(request) = self.retry_queue.remove(at)
            {
                self.separate(request, failed.resume_at, &failed.reason);
            }
        }
    }

    /// Moves the request's groups to their own queues, which start sending at `resume_at`.
    pub(super) fn separate(&mut self, request: Request, resume_at: Instant, reason: &str) {
        for frame in request.iter_frames() {
            self.route(request.group(), &frame, resume_at, reason);
        }
        let now = Instant::now();
        if let Some(rest) = self.reroute(request) {
            self.resume_at = resume_at;
            self.requeue(rest);
        }
        self.reroute_pending(now);
    }

    /// Assigns a new or shared queue to the frame's group, unless it has one.
    fn route(&mut self, group: &str, frame: &RequestFrame<'_>, resume_at: Instant, reason: &str) {
        let key = group_key(group, frame, self.sink);
        if self.routes.contains_key(&key) || self.routes.len() >= MAX_ROUTES {
            return;
        }
        let queues: HashSet<u64> = self.routes.values().copied().collect();
        if queues.len() >= MAX_QUEUES {
            // A restart restores one route per queue, so new events of its other groups could overtake spooled ones.
            if self.sink.needs_strict_order() {
                return;
            }
            let shared = queues.iter().nth(key as usize % queues.len()).copied();
            self.routes.extend(shared.map(|shared| (key, shared)));
            return;
        }
        let number = self.next_queue;
        self.next_queue += 1;
        self.routes.insert(key, number);
        let name = match self.sink.group_name(group, frame) {
            Some(name) => format!("{} ({name})", self.context.name),
            None => format!("{} (one group of its events)", self.context.name),
        };
        self.separated.push(GroupToSeparate { number, key, name, reason: reason.to_owned(), resume_at });
    }

    /// Moves the events of separated groups to their queues. Returns the rest of the request.
    pub(super) fn reroute(&mut self, request: Request) -> Option<Request> {
        if self.routes.is_empty() {
            return Some(request);
        }
        let remaining = self.delegate_parts(&request.parts);
        match remaining.iter().map(FrameRange::len).sum::<usize>() {
            0 => None,
            all if all == request.len() => Some(request),
            _ => Some(request.with_parts(remaining)),
        }
    }

    /// Delegates the parts of each batch together, so that interleaved groups do not get one spool entry per event.
    fn delegate_parts(&mut self, parts: &[FrameRange]) -> Vec<FrameRange> {
        let mut remaining = Vec::new();
        for parts in parts.chunk_by(|a, b| Arc::ptr_eq(&a.batch, &b.batch)) {
            let batch = &parts[0].batch;
            let ranges = self.delegate(batch, parts.iter().flat_map(|part| part.from..part.to));
            remaining.extend(ranges.into_iter().map(|(from, to)| FrameRange {
                batch: batch.clone(),
                from,
                to,
            }));
        }
        remaining
    }

    /// Delegates the frames of separated groups to their queues. Returns the remaining ranges.
    fn delegate(&mut self, batch: &Arc<InFlightBatch>, frames: impl Iterator<Item = u32>) -> Vec<(u32, u32)> {
        let mut remaining: Vec<(u32, u32)> = Vec::new();
        let mut routed: HashMap<u64, Vec<(u32, u32)>> = HashMap::new();
        for at in frames {
            let key = group_key(batch.group_of(at), &batch.frame(at), self.sink);
            let ranges = match self.routes.get(&key) {
                Some(number) => routed.entry(*number).or_default(),
                None => &mut remaining,
            };
            match ranges.last_mut() {
                Some((_, end)) if *end == at => *end = at + 1,
                _ => ranges.push((at, at + 1)),
            }
        }
        for (number, ranges) in routed {
            let Some((chunk, delegated)) = batch.delegate(&ranges) else { continue };
            if delegated.entry.is_some() {
                let _moving = self.context.counters.update_guard();
                self.context.counters.spooled.sub(delegated.frames as u64);
                self.context.counters.in_flight.add(delegated.frames as u64);
            }
            self.delegated
                .push((number, PendingBatch { chunk, pending_ack: PendingAck::Delegated(delegated) }));
        }
        while self.unacked.front().is_some_and(|(_, batch)| batch.remaining() == 0) {
            self.unacked.pop_front();
        }
        remaining
    }

    /// Queues frames for sending, delegating those of separated groups.
    pub(super) fn enqueue(&mut self, batch: &Arc<InFlightBatch>, from: u32, to: u32, now: Instant) {
        if self.routes.is_empty() {
            return self.batcher.add(batch, from, to, now);
        }
        for (from, to) in self.delegate(batch, from..to) {
            self.batcher.add(batch, from, to, now);
        }
    }

    /// Reroutes all pending events after a group was separated.
    fn reroute_pending(&mut self, now: Instant) {
        for request in std::mem::take(&mut self.retry_queue) {
            let rest = self.reroute(request);
            self.retry_queue.extend(rest);
        }
        let parts = self.batcher.take_all();
        for part in self.delegate_parts(&parts) {
            self.batcher.add(&part.batch, part.from, part.to, now);
        }
    }

    /// After a partial success, separates the groups whose events all need a retry. Returns the remaining events to
    /// retry.
    pub(super) fn separate_failing(
        &mut self,
        request: &Request,
        results: &[FrameResult],
        busy: Vec<(FrameRange, Option<Rejection>)>,
        resume_at: Instant,
    ) -> Vec<(FrameRange, Option<Rejection>)> {
        if !self.may_separate() {
            return busy;
        }
        let group = request.group();
        let is_final =
            |result: &FrameResult| matches!(result, FrameResult::Stored | FrameResult::Rejected(_));
        let frame_results = request.iter_frames().zip(results);
        let working: HashSet<u64> = frame_results
            .filter(|(_, result)| is_final(result))
            .map(|(frame, _)| group_key(group, &frame, self.sink))
            .collect();
        let mut found = false;
        for (part, rejection) in &busy {
            for at in part.from..part.to {
                let frame = part.batch.frame(at);
                if !working.contains(&group_key(group, &frame, self.sink)) {
                    let reason = rejection
                        .as_ref()
                        .map_or("the destination is too busy to accept any event", |why| &why.reason);
                    self.route(group, &frame, resume_at, reason);
                    found = true;
                }
            }
        }
        if !found {
            return busy;
        }
        let mut remaining = Vec::new();
        for (part, rejection) in busy {
            for (from, to) in self.delegate(&part.batch, part.from..part.to) {
                remaining.push((FrameRange { batch: part.batch.clone(), from, to }, rejection.clone()));
            }
        }
        self.reroute_pending(Instant::now());
        remaining
    }

    /// Acknowledges delegated events that their group queue has delivered, dead-lettered or spooled.
    fn ack_delegated(&mut self, delegated: super::Delegated) {
        let super::Delegated { batch: load, frames, entry } = delegated;
        let is_done = load.ack_delegated(frames, entry.is_some());
        if let (Some((entry, entry_ranges)), Some(spool)) = (entry, &mut self.spool) {
            spool.count_acked(frames as u64);
            if !is_done {
                spool.ack_partial(entry, &entry_ranges);
            } else if let Err(error) = spool.ack(entry) {
                self.handle_disk_error(&error);
            }
        }
    }
}
