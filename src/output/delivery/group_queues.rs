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

use super::in_flight::{InFlightBatch, PendingAck};
use super::spool::Spool;
use super::{
    Attempt, Delivered, DeliveryQueue, DeliveryStorage, PendingBatch, Request, RequestError, SinkResponse,
    SpoolSettings, WhenFull,
};
use crate::config::Size;
use crate::output::network_sink::{FrameRange, RequestFrame};
use crate::output::{FrameResult, Rejection};

/// Maximum number of group queues. Each may have a few files open.
pub(super) const MOST: usize = 128;

/// Maximum number of groups routed to these queues. Further groups are retried in the main queue.
const MOST_SHARING: usize = 100_000;

/// Lower bound for the concurrency limit that group queues share, because some requests may hang until they time out.
const UNDER_WAY: usize = 4;

/// Memory limit of each group queue.
const AT_HAND: usize = 1 << 20;

/// A request group that failed, before it is known whether the group or the destination is at fault.
#[derive(Debug)]
pub(super) struct FailedGroup {
    pub(super) group: String,
    reason: String,
    resume: Instant,
}

/// A group whose queue is about to be created.
#[derive(Debug)]
pub(super) struct GroupToSeparate {
    number: u64,
    key: u64,
    name: String,
    reason: String,
    resume: Instant,
}

/// State specific to a group queue.
#[derive(Debug)]
pub(super) struct GroupQueue {
    /// Name used in messages.
    pub(super) name: String,
    /// The current error, if any.
    pub(super) trouble: Option<String>,
    /// When the group started failing.
    pub(super) since: Instant,
    /// Spool directory, created on demand.
    folder: Option<PathBuf>,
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
        let Some(folder) = queues.main.spool.as_ref().map(|spool| spool.folder().join("groups")) else {
            return queues;
        };
        for entry in fs::read_dir(folder).into_iter().flatten().flatten() {
            let name = entry.file_name();
            let Some(key) = name.to_str().and_then(|name| u64::from_str_radix(name, 16).ok()) else {
                continue;
            };
            let number = queues.main.next_queue;
            queues.main.next_queue += 1;
            let name = format!("{} (a group that failed before the restart)", queues.main.place.name);
            let mut queue = queues.main.queue_for(key, name);
            queue.open_spool();
            // If the spool cannot be opened yet, new events must still queue after the spooled ones.
            queue.spooling |= queue.spool.is_none();
            queues.main.routes.insert(key, number);
            queues.groups.insert(number, queue);
        }
        queues
    }

    /// Does all work except sending: spooling, dead letters and transfers between queues.
    pub(super) fn look_after(&mut self, now: Instant) {
        self.main.look_after_spool(now);
        self.main.write_letters(now);
        let closing = self.main.closing;
        for queue in self.groups.values_mut() {
            queue.closing = closing;
            queue.look_after_spool(now);
            queue.write_letters(now);
        }
        self.exchange();
    }

    /// Transfers batches and acks between queues, and removes the queues of recovered groups.
    fn exchange(&mut self) {
        for separated in std::mem::take(&mut self.main.separated) {
            let mut queue = self.main.queue_for(separated.key, separated.name);
            (queue.failures, queue.resume) = (1, separated.resume);
            queue.fails(&separated.reason);
            self.groups.insert(separated.number, queue);
        }
        // Pass each queue all of its batches at once, so that its spool syncs only once.
        let mut delegated: BTreeMap<u64, Vec<PendingBatch>> = BTreeMap::new();
        for (number, arrived) in std::mem::take(&mut self.main.delegated) {
            delegated.entry(number).or_default().push(arrived);
        }
        for (number, all) in delegated {
            if let Some(queue) = self.groups.get_mut(&number) {
                queue.take(all);
            }
        }
        if self.groups.is_empty() {
            return;
        }
        self.share_room();
        for queue in self.groups.values_mut() {
            for delegated in std::mem::take(&mut queue.released) {
                self.main.release(delegated);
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
    fn share_room(&mut self) -> bool {
        let bytes = |queue: &DeliveryQueue<'_>| queue.spool.as_ref().map_or(0, Spool::bytes);
        let all: u64 = self.groups.values().map(bytes).sum();
        for queue in self.groups.values_mut() {
            let others = all - bytes(queue);
            if let Some(spool) = &mut queue.spool {
                spool.reserve(others);
            }
        }
        if let Some(spool) = &mut self.main.spool {
            spool.reserve(all);
        }
        let full = |queue: &mut DeliveryQueue<'_>| {
            queue.group.as_mut().is_some_and(|group| std::mem::take(&mut group.is_full))
        };
        if self.groups.values_mut().map(full).fold(false, |any, full| any | full)
            && let Some(largest) = self.groups.values_mut().max_by_key(|queue| bytes(queue))
        {
            let before = bytes(largest);
            largest.give_up_oldest();
            return bytes(largest) < before;
        }
        false
    }

    /// How many more requests the group queues may start.
    fn room(&self) -> usize {
        let most = self.main.delivery.in_flight.max(UNDER_WAY);
        most.saturating_sub(self.groups.values().map(|queue| queue.under_way).sum())
    }

    /// Starts requests of all queues.
    pub(super) fn start(&mut self, attempts: &mut FuturesUnordered<Attempt<'a>>, now: Instant) {
        self.main.start(0, attempts, now, usize::MAX);
        self.exchange();
        let mut room = self.room();
        let turn = self.turn;
        let (before, behind): (Vec<_>, Vec<_>) =
            self.groups.iter_mut().partition(|(number, _)| **number < turn);
        for (number, queue) in behind.into_iter().chain(before) {
            let before = queue.under_way;
            queue.start(*number, attempts, now, room);
            if queue.under_way > before {
                room -= queue.under_way - before;
                self.turn = number + 1;
            }
        }
    }

    /// Passes the result of an attempt to its queue.
    pub(super) fn answered(
        &mut self,
        number: u64,
        request: Request,
        result: Result<SinkResponse, RequestError>,
    ) {
        let queue = if number == 0 { Some(&mut self.main) } else { self.groups.get_mut(&number) };
        if let Some(queue) = queue {
            queue.answered(request, result);
        }
    }

    /// The earliest wakeup time of all queues.
    pub(super) fn due(&self, now: Instant) -> Instant {
        let has_room = self.room() > 0;
        let groups = self.groups.values().map(|queue| queue.due(now, has_room));
        groups.fold(self.main.due(now, true), Instant::min)
    }

    /// Whether no events are pending, except in the spools of failing queues.
    pub(super) fn is_done(&self) -> bool {
        self.main.delegated.is_empty()
            && self.main.is_done()
            && self.groups.values().all(DeliveryQueue::is_done)
    }

    /// The reason to abort delivery with events pending, if any.
    pub(super) fn gives_up(&self) -> Option<String> {
        self.main.gives_up().or_else(|| self.groups.values().find_map(DeliveryQueue::gives_up))
    }

    /// Persists as many pending events as possible and closes the sink.
    pub(super) async fn end(mut self, given_up: Option<String>) -> Delivered {
        self.exchange();
        let (mut spooled, mut left) = (0, false);
        loop {
            self.groups.values_mut().for_each(|queue| queue.keep(given_up.is_some()));
            if !self.share_room() {
                break;
            }
        }
        for queue in self.groups.values_mut() {
            for delegated in std::mem::take(&mut queue.released) {
                self.main.release(delegated);
            }
            spooled += queue.spool.as_ref().map_or(0, Spool::events);
            left |= queue.has_left();
        }
        self.main.keep(given_up.is_some());
        spooled += self.main.spool.as_ref().map_or(0, Spool::events);
        left |= self.main.has_left();
        self.main.close().await;
        match given_up {
            Some(why) if left => Delivered::Left(why),
            _ if spooled > 0 => Delivered::Spooled(spooled),
            _ => Delivered::All,
        }
    }
}

/// Hashes a frame's request group and retry group into a group key.
fn key(group: &str, piece: &RequestFrame<'_>, remote: &dyn crate::output::network_sink::NetworkSink) -> u64 {
    let within = remote.retry_group(piece);
    xxhash_rust::xxh3::xxh3_64_with_seed(group.as_bytes(), xxhash_rust::xxh3::xxh3_64(within))
}

impl<'a> DeliveryQueue<'a> {
    /// Creates the queue for one group.
    fn queue_for(&self, key: u64, name: String) -> DeliveryQueue<'a> {
        let spool = self.spool.as_ref();
        let place = super::DeliveryContext { yard: Arc::default(), ..self.place.clone() };
        let mut queue = DeliveryQueue::new(self.remote, self.delivery, place, DeliveryStorage::default());
        let most = spool.filter(|spool| !spool.is_closed()).map_or(u64::MAX, |spool| spool.max_size() / 8);
        queue.at_hand = usize::try_from(most).unwrap_or(usize::MAX).min(AT_HAND);
        queue.group = Some(GroupQueue {
            name,
            trouble: None,
            since: Instant::now(),
            folder: spool.map(|spool| spool.folder().join("groups").join(format!("{key:016x}"))),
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
        let may_open = |group: &GroupQueue| group.folder.is_some() && group.settings.max_size.0 > 0;
        self.spool.is_some() || self.group.as_ref().is_some_and(may_open)
    }

    /// Opens a group queue's spool. Does nothing for the main queue, whose spool is opened at startup.
    pub(super) fn open_spool(&mut self) {
        let Some(GroupQueue { folder: Some(folder), settings, .. }) = &self.group else { return };
        if self.spool.is_some() {
            return;
        }
        match Spool::open(folder, settings.clone()) {
            Ok(spool) => {
                let found = spool.events();
                let moving = self.place.counters.moving();
                self.place.counters.recovered.add(found);
                self.place.counters.spooled.add(found);
                drop(moving);
                self.spooling |= !spool.is_empty();
                self.spool = Some(spool);
            }
            Err(error) => self.disk_failed(&error),
        }
    }

    /// Whether the group has recovered and its queue is empty.
    fn is_idle(&self) -> bool {
        let is_empty = self.spool.as_ref().map_or(!self.spooling, Spool::is_empty);
        is_empty && self.failures == 0 && self.under_way == 0 && self.released.is_empty() && self.is_done()
    }

    /// Removes the spool directory of an empty queue.
    fn remove(mut self) {
        if self.spool.take().is_some()
            && let Some(folder) = self.group.and_then(|group| group.folder)
        {
            // Errors are harmless: the spool is empty.
            let _ = fs::remove_dir_all(&folder);
            let _ = folder.parent().map(fs::remove_dir);
        }
    }

    /// Dead-letters the oldest spooled events until the spool shrinks.
    fn give_up_oldest(&mut self) {
        let trouble = self.trouble().unwrap_or_default();
        let reason = format!("the event's group kept failing until the spool was full: {trouble}");
        let refusal = Rejection::because(reason);
        let before = self.spool.as_ref().map_or(0, Spool::bytes);
        while let Some(spool) = &mut self.spool
            && spool.bytes() >= before
            && self.letters.is_empty()
        {
            let now = Instant::now();
            if let Some(request) = self.again.pop_front().or_else(|| self.batcher.next(now, true)) {
                request.parts.iter().for_each(|part| self.refuse(&request, part, &refusal));
                self.write_letters(now);
                continue;
            }
            match spool.read() {
                Ok(Some((entry, chunk))) => self.read_entry(entry, chunk, now),
                Ok(None) => return,
                Err(error) => return self.disk_failed(&error),
            }
        }
        self.disk_again = None;
    }

    /// Whether this queue may move groups to their own queues.
    pub(super) fn may_separate(&self) -> bool {
        self.group.is_none() && self.remote.has_groups()
    }

    /// Whether requests of other groups succeeded while this one failed.
    pub(super) fn is_groups_fault(&self, request: &Request) -> bool {
        let mut others = self.worked_groups.iter().filter(|(group, _)| group != request.group());
        self.may_separate() && others.any(|(_, at)| request.sent.is_some_and(|sent| *at >= sent))
    }

    /// Records that the request's group failed.
    pub(super) fn note_failed_group(&mut self, request: &Request, reason: &str) {
        let is_known = self.failed_groups.iter().any(|failed| failed.group == request.group());
        if self.may_separate() && !is_known && self.failed_groups.len() < MOST {
            let (group, reason) = (request.group().to_owned(), reason.to_owned());
            self.failed_groups.push(FailedGroup { group, reason, resume: self.resume });
        }
    }

    /// Records a full or partial success. It shows that the destination works, so other groups that failed earlier get
    /// their own queues.
    pub(super) fn succeeded(&mut self, group: &str) {
        self.successes += 1;
        self.succeeded_at = Some(Instant::now());
        self.works();
        if !self.may_separate() {
            return;
        }
        self.worked_groups.retain(|(other, _)| other != group);
        self.worked_groups.push((group.to_owned(), Instant::now()));
        if self.worked_groups.len() > 2 {
            self.worked_groups.remove(0);
        }
        for failed in std::mem::take(&mut self.failed_groups) {
            if failed.group == group {
                continue;
            }
            while let Some(at) = self.again.iter().position(|request| request.group() == failed.group)
                && let Some(request) = self.again.remove(at)
            {
                self.separate(request, failed.resume, &failed.reason);
            }
        }
    }

    /// Moves the request's groups to their own queues, which start sending at `resume_at`.
    pub(super) fn separate(&mut self, request: Request, resume: Instant, reason: &str) {
        for piece in request.pieces() {
            self.route(request.group(), &piece, resume, reason);
        }
        let now = Instant::now();
        if let Some(rest) = self.reroute(request) {
            self.resume = resume;
            self.later(rest);
        }
        self.sort_again(now);
    }

    /// Assigns a new or shared queue to the frame's group, unless it has one.
    fn route(&mut self, group: &str, piece: &RequestFrame<'_>, resume: Instant, reason: &str) {
        let key = key(group, piece, self.remote);
        if self.routes.contains_key(&key) || self.routes.len() >= MOST_SHARING {
            return;
        }
        let queues: HashSet<u64> = self.routes.values().copied().collect();
        if queues.len() >= MOST {
            let shared = queues.iter().nth(key as usize % queues.len()).copied();
            self.routes.extend(shared.map(|shared| (key, shared)));
            return;
        }
        let number = self.next_queue;
        self.next_queue += 1;
        self.routes.insert(key, number);
        let name = match self.remote.group_name(group, piece) {
            Some(name) => format!("{} ({name})", self.place.name),
            None => format!("{} (one group of its events)", self.place.name),
        };
        self.separated.push(GroupToSeparate { number, key, name, reason: reason.to_owned(), resume });
    }

    /// Moves the events of separated groups to their queues. Returns the rest of the request.
    pub(super) fn reroute(&mut self, request: Request) -> Option<Request> {
        if self.routes.is_empty() {
            return Some(request);
        }
        let mut kept = Vec::new();
        for part in &request.parts {
            let ranges = self.delegate(&part.load, part.from, part.to);
            kept.extend(ranges.into_iter().map(|(from, to)| FrameRange {
                load: part.load.clone(),
                from,
                to,
            }));
        }
        match kept.iter().map(FrameRange::len).sum::<usize>() {
            0 => None,
            all if all == request.len() => Some(request),
            _ => Some(request.of_parts(kept)),
        }
    }

    /// Delegates the frames of separated groups to their queues. Returns the remaining ranges.
    fn delegate(&mut self, load: &Arc<InFlightBatch>, from: u32, to: u32) -> Vec<(u32, u32)> {
        let mut kept: Vec<(u32, u32)> = Vec::new();
        let mut routed: HashMap<u64, Vec<(u32, u32)>> = HashMap::new();
        for at in from..to {
            let key = key(load.group_of(at), &load.piece(at), self.remote);
            let ranges = match self.routes.get(&key) {
                Some(number) => routed.entry(*number).or_default(),
                None => &mut kept,
            };
            match ranges.last_mut() {
                Some((_, end)) if *end == at => *end = at + 1,
                _ => ranges.push((at, at + 1)),
            }
        }
        for (number, ranges) in routed {
            let Some((chunk, delegated)) = load.delegate(&ranges) else { continue };
            if delegated.entry.is_some() {
                let _moving = self.place.counters.moving();
                self.place.counters.spooled.sub(delegated.frames as u64);
                self.place.counters.in_flight.add(delegated.frames as u64);
            }
            self.delegated.push((number, PendingBatch { chunk, owes: PendingAck::Delegated(delegated) }));
        }
        while self.unsettled.front().is_some_and(|(_, load)| load.left() == 0) {
            self.unsettled.pop_front();
        }
        kept
    }

    /// Queues frames for sending, delegating those of separated groups.
    pub(super) fn enqueue(&mut self, load: &Arc<InFlightBatch>, from: u32, to: u32, now: Instant) {
        if self.routes.is_empty() {
            return self.batcher.add(load, from, to, now);
        }
        for (from, to) in self.delegate(load, from, to) {
            self.batcher.add(load, from, to, now);
        }
    }

    /// Reroutes all pending events after a group was separated.
    fn sort_again(&mut self, now: Instant) {
        for request in std::mem::take(&mut self.again) {
            let rest = self.reroute(request);
            self.again.extend(rest);
        }
        for part in self.batcher.take_all() {
            self.enqueue(&part.load, part.from, part.to, now);
        }
    }

    /// After a partial success, separates the groups whose events all need a retry. Returns the remaining events to
    /// retry.
    pub(super) fn separate_failing(
        &mut self,
        request: &Request,
        verdicts: &[FrameResult],
        busy: Vec<(FrameRange, Option<Rejection>)>,
        resume: Instant,
    ) -> Vec<(FrameRange, Option<Rejection>)> {
        if !self.may_separate() {
            return busy;
        }
        let group = request.group();
        let works = |verdict: &FrameResult| matches!(verdict, FrameResult::Stored | FrameResult::Rejected(_));
        let judged = request.pieces().zip(verdicts);
        let working: HashSet<u64> = judged
            .filter(|(_, verdict)| works(verdict))
            .map(|(piece, _)| key(group, &piece, self.remote))
            .collect();
        let mut found = false;
        for (part, refusal) in &busy {
            for at in part.from..part.to {
                let piece = part.load.piece(at);
                if !working.contains(&key(group, &piece, self.remote)) {
                    let reason = refusal.as_ref().map_or("the destination is too busy to accept any event", |why| &why.reason);
                    self.route(group, &piece, resume, reason);
                    found = true;
                }
            }
        }
        if !found {
            return busy;
        }
        let mut kept = Vec::new();
        for (part, refusal) in busy {
            for (from, to) in self.delegate(&part.load, part.from, part.to) {
                kept.push((FrameRange { load: part.load.clone(), from, to }, refusal.clone()));
            }
        }
        self.sort_again(Instant::now());
        kept
    }

    /// Acknowledges delegated events that their group queue has delivered, dead-lettered or spooled.
    fn release(&mut self, delegated: super::Delegated) {
        let super::Delegated { load, frames, entry } = delegated;
        let is_done = load.undelegate(frames, entry.is_some());
        if let (Some((entry, places)), Some(spool)) = (entry, &mut self.spool) {
            spool.settle_events(frames as u64);
            if !is_done {
                spool.settle_parts(entry, &places);
            } else if let Err(error) = spool.settle(entry) {
                self.disk_failed(&error);
            }
        }
    }
}
