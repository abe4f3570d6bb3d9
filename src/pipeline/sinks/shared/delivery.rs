//! Delivery for all network sinks: batching, retries, concurrent requests, timeouts, dead letters, spooling and health.
//!
//! * An event is acknowledged only when it is stored by the destination, dead-lettered, or durable in the spool. A
//!   frame without a clear result is resent.
//! * Rejected events become dead letters, up to a [limit](dead_letter_limit); only events with a retryable result are
//!   resent.
//! * The [`dispatcher`] decides what to send, and whether the destination, a group of events (tenant, address, index) or
//!   one event is at fault for a failure. A queue carries out its verdicts.
//! * A failing group gets its own queue ([`group_queues`]), so that it blocks nothing else. Order is preserved only
//!   within a group.
//! * With a spool, an error or an event that waits too long spills all pending events to disk in arrival order, and new
//!   events go to the spool first. Sources then block only if the spool is full. A backlog that a healthy destination
//!   takes in time never touches the disk.
//! * Without a spool, the sink applies backpressure to the sources.
//! * A sink that fills its requests holds their events in the queue's memory instead of the sources' budget, which is too
//!   small for one partition to fill a request. It sends partial requests early only to make room.
//!
//! Delivery runs on the sink's thread, so disk I/O never blocks a lane.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::future::LocalBoxFuture;
use futures_util::stream::FuturesUnordered;
use tokio::sync::mpsc::UnboundedReceiver;
use tokio::time::Instant;

use crate::base::event::Lease;
use crate::base::event::unix_now;
use crate::base::telemetry::BranchCounters;
use crate::base::telemetry::failpoint;
use crate::base::telemetry::health::SinkHealth;
use crate::pipeline::checkpoint::AckReceipt;

use super::Chunk;
use super::dead_letter::DeadLetter;
use super::network_sink::{FrameRange, NetworkSink, Request, RequestError};

mod batcher;
mod dead_letter_buffer;
mod dead_letter_limit;
mod dispatcher;
mod drain_mark;
mod group_queues;
mod last_retries;
mod lookahead;
mod outage_log;
mod recovered_ids;
mod spill;
pub mod spool;
mod witnesses;

pub use super::delivery_settings::{
    DeliveryOptions, DeliverySettings, MIN_SPOOL_SIZE, SpoolChoice, SpoolSettings, WhenFull,
};
use super::network_sink::in_flight::{ChunkPool, Delegated, InFlightBatch, PendingAck};
use dead_letter_buffer::PendingLetters;
use dead_letter_limit::DeadLetterLimit;
use dispatcher::{Attempt, AttemptResult, Demand, Dispatcher, FailingGroup, GroupKey, Verdict};
use group_queues::{DeliveryQueues, GroupQueue, group_label};
pub use last_retries::LastRetries;
use lookahead::Lookahead;
use outage_log::OutageLog;
use spool::{AppendResult, Spool};

/// How often the spool's cursor is saved.
const CURSOR_SAVE_INTERVAL: Duration = Duration::from_secs(1);

/// How long a queue that has nothing to send or to save sleeps. A batch or the end of the input wakes it.
const IDLE_INTERVAL: Duration = Duration::from_secs(3600);

/// Retry delay after a disk error.
const DISK_RETRY_DELAY: Duration = Duration::from_secs(1);

/// The encoded events of one batch, sent by a lane.
#[derive(Debug)]
pub struct EncodedBatch {
    /// The events.
    pub chunk: Chunk,
    /// Acknowledged once all events are.
    pub receipt: AckReceipt,
    /// The batch's share of the budget.
    pub lease: Option<Arc<dyn Lease>>,
}

/// Shared pipeline state and callbacks that delivery uses.
#[derive(Clone)]
pub struct DeliveryContext<'a> {
    /// Sink name, for messages.
    pub name: &'a str,
    /// Event counters of the sink's branch.
    pub counters: &'a BranchCounters,
    /// Published health of the sink.
    pub health: &'a SinkHealth,
    /// Writes a dead letter. The event is acknowledged only after this succeeds.
    pub dead_letter: &'a dyn Fn(&DeadLetter<'_>) -> std::io::Result<()>,
    /// Syncs dead letters to disk.
    pub sync_dead_letters: &'a dyn Fn() -> std::io::Result<()>,
    /// Measures the sink's dead letters on disk.
    pub dead_letter_bytes: &'a dyn Fn() -> u64,
    /// Set once the shutdown deadline has passed; stops retries.
    pub giving_up: &'a AtomicBool,
    /// Set if shutdown was requested, as opposed to the input ending.
    pub stopping: &'a AtomicBool,
    /// The retries that are due because the run may be the last.
    pub last_retries: &'a dyn Fn() -> Option<LastRetries>,
    /// Recycles used chunks.
    pub pool: Arc<ChunkPool>,
    /// Stop at the first error, for interactive commands.
    pub fail_fast: bool,
    /// Whether the caller stops the run after an outage of a length that it has chosen.
    pub has_retry_limit: bool,
}

/// Disk storage available to delivery.
#[derive(Debug, Default)]
pub struct DeliveryStorage {
    /// The spool, if enabled.
    pub spool: Option<Spool>,
    /// The memory in bytes for events that are spooled, about to be, or fill a request. The main queue gets two thirds,
    /// and the group queues share the rest.
    pub memory: usize,
}

/// How delivery ended.
#[derive(Debug, PartialEq, Eq)]
pub enum Delivered {
    /// All events are acknowledged.
    All,
    /// All events are acknowledged; this many remain in the spool for the next run.
    Spooled(u64),
    /// Some events are unacknowledged, for the given reason.
    Left(String),
}

/// A running attempt. Resolves to the key of its group queue, if any, the attempt and its result.
type RunningAttempt<'a> = LocalBoxFuture<'a, (Option<GroupKey>, Attempt, AttemptResult)>;

/// An encoded batch, or the part of one that another queue has delegated.
#[derive(Debug)]
struct PendingBatch {
    chunk: Chunk,
    pending_ack: PendingAck,
    arrived_at: Instant,
}

impl PendingBatch {
    fn new(chunk: Chunk, pending_ack: PendingAck) -> PendingBatch {
        PendingBatch { chunk, pending_ack, arrived_at: Instant::now() }
    }
}

impl From<EncodedBatch> for PendingBatch {
    fn from(batch: EncodedBatch) -> PendingBatch {
        PendingBatch::new(batch.chunk, PendingAck::Receipt(batch.receipt, batch.lease))
    }
}

/// Delivers batches until the channel closes and all events are acknowledged.
pub async fn run(
    sink: &dyn NetworkSink,
    options: &DeliveryOptions,
    context: DeliveryContext<'_>,
    disk: DeliveryStorage,
    mut inbox: UnboundedReceiver<EncodedBatch>,
) -> Delivered {
    context.health.set_linger(options.linger);
    let mut queues = DeliveryQueues::open(DeliveryQueue::new(sink, options, context, disk));
    let mut attempts: FuturesUnordered<RunningAttempt<'_>> = FuturesUnordered::new();
    loop {
        let now = Instant::now();
        queues.maintain(now);
        queues.start_requests(&mut attempts, now);
        if queues.main.closing && attempts.is_empty() && queues.is_done() {
            break;
        }
        if let Some(reason) = queues.abort_reason() {
            let mut rest = Vec::new();
            while let Ok(batch) = inbox.try_recv() {
                rest.push(batch.into());
            }
            queues.accept(rest);
            return queues.shut_down(Some(reason)).await;
        }
        let due = queues.next_wakeup(now);
        tokio::select! {
            biased;
            Some((queue, attempt, result)) = attempts.next(), if !attempts.is_empty() => {
                failpoint::point("deliver-answered");
                queues.handle_result(queue, attempt, result);
            }
            handed = inbox.recv(), if !queues.main.closing => match handed {
                Some(handed) => {
                    let mut batches = vec![handed.into()];
                    while batches.len() < 64
                        && let Ok(more) = inbox.try_recv()
                    {
                        batches.push(more.into());
                    }
                    queues.accept(batches);
                }
                None => queues.main.closing = true,
            },
            () = tokio::time::sleep_until(due) => {}
        }
    }
    queues.shut_down(None).await
}

/// One queue of a sink: the main one, or that of a failing group.
struct DeliveryQueue<'a> {
    sink: &'a dyn NetworkSink,
    options: &'a DeliveryOptions,
    context: DeliveryContext<'a>,
    /// Set only for the queue of a failing group.
    group: Option<GroupQueue>,
    dispatcher: Dispatcher<'a>,
    dead_letters: PendingLetters,
    dead_letter_limit: DeadLetterLimit,
    lookahead: Lookahead,
    /// Groups that failed while others succeeded and whose queues are not created yet.
    separated: Vec<FailingGroup>,
    /// Batches to pass to group queues.
    delegated: Vec<(GroupKey, PendingBatch)>,
    /// Delegated events that this queue has acknowledged.
    acked_delegations: Vec<Delegated>,
    /// Unacknowledged batches with the times from which they could be sent, oldest first.
    unacked: VecDeque<(Instant, Arc<InFlightBatch>)>,
    spool: Option<Spool>,
    /// Memory limit above which new batches go only to the spool.
    max_buffered_bytes: usize,
    /// Whether all new batches go through the spool.
    spooling: bool,
    /// Batches waiting for space: in the spool while spooling, and otherwise in memory.
    blocked: VecDeque<PendingBatch>,
    /// When to retry writing after a disk error.
    disk_retry_at: Option<Instant>,
    /// When to retry reading. Tracked separately, because reading is how a full disk is drained.
    read_retry_at: Option<Instant>,
    opened_at: Instant,
    cursor_saved_at: Instant,
    /// The channel from the lanes is closed.
    closing: bool,
    /// An attempt has started since then.
    has_tried_closing: bool,
    outage_log: OutageLog,
}

impl<'a> DeliveryQueue<'a> {
    fn new(
        sink: &'a dyn NetworkSink,
        options: &'a DeliveryOptions,
        context: DeliveryContext<'a>,
        DeliveryStorage { spool, memory }: DeliveryStorage,
    ) -> DeliveryQueue<'a> {
        context.count_recovered(spool.as_ref().map_or(0, Spool::events));
        let spooling = spool.as_ref().is_some_and(|spool| !spool.is_empty());
        let now = Instant::now();
        // Events buffered in memory cannot be dropped, and most of the spool must remain droppable.
        let open = spool.as_ref().filter(|spool| !spool.is_drain_only());
        let limit = open.map_or(u64::MAX, |spool| spool.max_size() / 4);
        let max_buffered_bytes = usize::try_from(limit).unwrap_or(usize::MAX).min(memory / 3 * 2);
        DeliveryQueue {
            max_buffered_bytes,
            sink,
            options,
            context,
            group: None,
            dispatcher: Dispatcher::new(sink, options, now),
            dead_letters: PendingLetters::default(),
            dead_letter_limit: DeadLetterLimit::default(),
            lookahead: Lookahead::default(),
            separated: Vec::new(),
            delegated: Vec::new(),
            acked_delegations: Vec::new(),
            unacked: VecDeque::new(),
            spool,
            spooling,
            blocked: VecDeque::new(),
            disk_retry_at: None,
            read_retry_at: None,
            opened_at: now,
            cursor_saved_at: now,
            closing: false,
            has_tried_closing: false,
            outage_log: OutageLog::default(),
        }
    }

    /// Whether the queue may finish. Spooled events may be left for the next run if the destination is failing or they
    /// are suspects.
    fn is_done(&self) -> bool {
        if !self.blocked.is_empty() || !self.unacked.is_empty() {
            return false;
        }
        if self.spooling && self.dispatcher.is_waiting_for_recovery() && self.may_leave_events() {
            return true;
        }
        let is_sent = self.dispatcher.is_empty() && self.dead_letters.is_empty();
        match self.dispatcher.has_suspects() {
            false => is_sent && (!self.spooling || self.spool.as_ref().is_none_or(Spool::is_empty)),
            true => is_sent && self.has_read_spool() && self.spooling && self.may_leave_events(),
        }
    }

    /// The reason to abort delivery with events pending, if any.
    fn abort_reason(&self) -> Option<String> {
        let giving_up = self.context.giving_up.load(Ordering::Relaxed);
        if !giving_up || (self.context.fail_fast && self.is_healthy()) {
            return None;
        }
        if !self.dead_letters.is_empty() {
            return Some("cannot write dead letters for rejected events".to_owned());
        }
        Some(self.current_error().unwrap_or_else(|| "no response before the deadline".to_owned()))
    }

    fn is_healthy(&self) -> bool {
        !self.dispatcher.is_failing() && !self.dispatcher.has_suspects() && self.dead_letters.is_empty()
    }

    /// The current error, if the queue is failing.
    fn current_error(&self) -> Option<String> {
        match &self.group {
            Some(group) => group.error.clone(),
            None => self.context.health.failing().map(|failing| failing.reason),
        }
    }

    /// When the queue next needs to wake up without input. Send timers count only if there is capacity for another
    /// request.
    fn next_wakeup(&self, now: Instant, has_capacity: bool) -> Instant {
        let is_spool_idle = !self.spooling && self.spool.as_ref().is_none_or(Spool::is_saved);
        let is_idle = self.is_done() && self.is_healthy() && is_spool_idle && self.disk_retry_at.is_none();
        let mut due = now + if is_idle && !self.closing { IDLE_INTERVAL } else { CURSOR_SAVE_INTERVAL };
        if has_capacity && let Some(next) = self.dispatcher.next_due(self.demand(), self.can_refill(), now) {
            due = due.min(next);
        }
        if let Some((arrived_at, _)) = self.unacked.front()
            && self.may_spool()
            && !self.spooling
            && self.disk_retry_at.is_none()
        {
            due = due.min(*arrived_at + self.options.spill_after);
        }
        due.max(now + Duration::from_millis(1))
    }

    fn demand(&self) -> Demand {
        if self.closing && self.is_done() {
            Demand::Finish
        } else if self.closing || !self.may_linger() {
            Demand::Flush
        } else {
            Demand::Linger
        }
    }

    /// Whether this queue fills its requests. That of a failing group has too little memory.
    fn fills_requests(&self) -> bool {
        self.options.fills_requests && self.group.is_none() && self.max_buffered_bytes > 0
    }

    /// Whether partial requests may wait for more events.
    fn may_linger(&self) -> bool {
        if !self.options.fills_requests {
            return !self.spooling && self.blocked.is_empty();
        }
        let has_room = self.blocked.is_empty()
            && self.has_buffer_capacity()
            && self.spool.as_ref().is_none_or(|spool| spool.bytes() < spool.max_size() / 2);
        let will_have_room = || {
            self.dispatcher.in_flight() > 0 && self.dispatcher.partial_bytes() < self.max_buffered_bytes / 2
        };
        self.fills_requests()
            && !self.context.stopping.load(Ordering::Relaxed)
            && !self.context.health.is_awaited.load(Ordering::Relaxed)
            && (has_room || will_have_room())
    }

    /// Starts the next attempt, if one is due. `key` identifies this queue.
    fn start_attempt(&mut self, key: Option<GroupKey>, now: Instant) -> Option<RunningAttempt<'a>> {
        self.hasten_last_retries(now);
        if !self.dispatcher.has_free_slot() {
            return None;
        }
        self.refill(now);
        let probe = self.call_witness(now).or_else(|| self.look_ahead(now));
        let mut attempt = probe.or_else(|| self.dispatcher.next(self.demand(), now))?;
        self.has_tried_closing |= self.closing;
        attempt.request.first_attempt_at.get_or_insert_with(unix_now);
        let (sink, timeout) = (self.sink, self.options.timeout);
        let stale = self.until_stale();
        Some(Box::pin(async move {
            if let Err(reason) = attempt.request.prepare(sink) {
                return (key, attempt, Err(RequestError::Rejected { status: None, reason }));
            }
            failpoint::point("deliver-before-send");
            let unanswered = |reason| Err(RequestError::Retryable { reason, after: None });
            let result = tokio::select! {
                biased;
                result = sink.send(&attempt.request) => result,
                () = tokio::time::sleep(timeout) => unanswered(format!("no response within {timeout:?}")),
                () = stale => unanswered("no response to a request from before the stop".to_owned()),
            };
            (key, attempt, result)
        }))
    }

    /// Finds a spooled event of another group if the dispatcher asks for one. A failing queue has one attempt in flight,
    /// so nothing reads the event's entry meanwhile.
    fn look_ahead(&mut self, now: Instant) -> Option<Attempt> {
        let spool = self.spool.as_ref().filter(|spool| !spool.is_read())?;
        if !self.closing && self.lookahead.is_early(now) || !self.dispatcher.needs_lookahead() {
            return None;
        }
        self.lookahead.search(spool, &mut self.dispatcher, now)
    }

    /// Handles the result of an attempt.
    fn handle_result(&mut self, attempt: Attempt, result: AttemptResult) {
        self.context.health.requests.add(1);
        if result.is_ok() {
            self.context.health.bytes.add(attempt.request.body().len() as u64);
        }
        if let Some(group) = self.group.as_mut().filter(|group| group.error.is_none())
            && let Some(frame) = attempt.request.iter_frames().next()
        {
            let name = self.sink.group_name(attempt.request.group(), &frame);
            group.name = group_label(self.context.name, name.as_deref());
        }
        let now = Instant::now();
        let result = self.pause_rejected(&attempt.request, result, now);
        self.dispatcher.record(attempt, result, now);
        self.carry_out_verdicts();
        self.write_dead_letters(now);
    }

    /// Queues the unacknowledged frames of a batch for sending.
    fn enqueue(&mut self, batch: &Arc<InFlightBatch>, now: Instant) {
        let ranges = batch.unacked_ranges().into_iter();
        self.dispatcher
            .add(ranges.map(|(from, to)| FrameRange { batch: batch.clone(), from, to }).collect(), now);
        self.carry_out_verdicts();
    }

    fn carry_out_verdicts(&mut self) {
        while let Some(verdict) = self.dispatcher.next_verdict() {
            match verdict {
                Verdict::Stored(parts) => self.ack_parts(&parts, true),
                Verdict::StoredUnread((entry, at)) => {
                    if self.spool.as_mut().is_some_and(|spool| spool.ack_unread(entry, at)) {
                        let _moving = self.context.counters.update_guard();
                        self.context.counters.spooled.sub(1);
                        self.context.counters.delivered.add(1);
                    }
                }
                Verdict::EventFails(request, rejection) => self.dead_letters.add(&request, &rejection),
                Verdict::GroupFails(group) => {
                    self.outage_log.hand_over();
                    self.separated.push(group);
                }
                Verdict::Moved(key, parts) => self.delegate(key, &parts),
                Verdict::DestinationFails(reason) => {
                    if self.group.is_none() || self.closing {
                        self.spill();
                    }
                    self.report_failure(&reason);
                }
                Verdict::DestinationWorks => self.report_success(),
                Verdict::Retried => self.context.health.retries.add(1),
            }
        }
        self.forget_acked();
    }

    /// Marks the queue as failing and logs the error.
    fn report_failure(&mut self, reason: &str) {
        let (name, first) = match &mut self.group {
            Some(group) => {
                self.context.health.record_group_failure(group.key, format!("{}: {reason}", group.name));
                (&*group.name, group.error.replace(reason.to_owned()).is_none())
            }
            None => (self.context.name, self.context.health.record_failure(reason)),
        };
        self.outage_log.record_failure(name, reason, first, self.context.health);
    }

    /// Marks the queue as working.
    fn report_success(&mut self) {
        let outage = match &mut self.group {
            Some(group) => {
                self.context.health.record_group_success(group.key);
                group.error.take().map(|_| group.since.elapsed())
            }
            None => self.context.health.record_success(),
        };
        if let Some(outage) = outage {
            self.outage_log.record_recovery(outage);
            self.lookahead = Lookahead::default();
        }
    }

    /// Copies events for a group's queue. Those of one batch stay together, so that interleaved groups do not get one
    /// spool entry per event.
    fn delegate(&mut self, key: GroupKey, parts: &[FrameRange]) {
        for parts in parts.chunk_by(|a, b| Arc::ptr_eq(&a.batch, &b.batch)) {
            let frames = parts.iter().flat_map(|part| part.from..part.to);
            let Some((chunk, delegated)) = parts[0].batch.delegate(frames) else { continue };
            if delegated.entry.is_some() {
                let _moving = self.context.counters.update_guard();
                self.context.counters.spooled.sub(delegated.frames as u64);
                self.context.counters.in_flight.add(delegated.frames as u64);
            }
            self.delegated.push((key, PendingBatch::new(chunk, PendingAck::Delegated(delegated))));
        }
    }

    /// Acknowledges delegated events that their group queue has delivered, dead-lettered or spooled.
    fn ack_delegated(&mut self, Delegated { batch, frames, entry }: Delegated) {
        let is_done = batch.ack_delegated(frames, entry.is_some());
        if let Some((entry, ranges)) = entry {
            self.ack_spooled(entry, &ranges, frames as u64, is_done);
        }
    }

    fn ack_parts(&mut self, parts: &[FrameRange], stored: bool) {
        for part in parts {
            self.ack(&part.batch, part.from, part.to, stored);
        }
        failpoint::point("deliver-settled");
    }

    /// Acknowledges frames as delivered (`stored`) or dead-lettered.
    fn ack(&mut self, batch: &Arc<InFlightBatch>, from: u32, to: u32, stored: bool) {
        let acked = batch.ack(from, to);
        let counters = self.context.counters;
        let events = acked.frames;
        let moving = counters.update_guard();
        if acked.spooled.is_some() {
            counters.spooled.sub(events)
        } else {
            counters.in_flight.sub(events)
        }
        if stored {
            counters.delivered.add(events)
        } else {
            counters.dead_lettered.add(events)
        }
        drop(moving);
        self.outage_log.record_delivered(if stored { events } else { 0 });
        self.acked_delegations.extend(acked.delegated);
        if let Some(spooled) = acked.spooled {
            self.ack_spooled(spooled.entry, &[(spooled.from, spooled.to)], events, spooled.is_done);
        }
        self.forget_acked();
    }

    fn forget_acked(&mut self) {
        while self.unacked.front().is_some_and(|(_, batch)| batch.remaining() == 0) {
            self.unacked.pop_front();
        }
    }
}

#[cfg(test)]
mod tests;
