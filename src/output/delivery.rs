//! Delivery for all network sinks: batching, retries, concurrent requests, timeouts, dead letters, spooling and health.
//!
//! * An event is acknowledged only when it is stored by the destination, dead-lettered, or durable in the spool. A
//!   frame without a clear result is resent.
//! * Rejected events become dead letters; only events with a retryable result are resent.
//! * While a destination is unreachable, one request at a time is retried, with jittered exponential backoff or after
//!   the delay that the destination requested.
//! * A group of events (tenant, address, index) that fails while others succeed gets its own queue ([`group_queues`]),
//!   so that it blocks nothing else. Order is preserved only within a group.
//! * A single event that fails while other requests succeed is retried separately ([`poison_events`]) and eventually
//!   dead-lettered. During a full outage, retries never stop.
//! * With a spool, an error, a full memory buffer or a slow response spills all pending events to disk in arrival
//!   order, and new events go to the spool first. Sources block only if the spool is full.
//! * Without a spool, the sink applies backpressure to the sources.
//!
//! Delivery runs on the sink's thread, so disk I/O never blocks a lane.

use std::collections::{HashMap, VecDeque};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use futures_util::StreamExt as _;
use futures_util::future::LocalBoxFuture;
use futures_util::stream::FuturesUnordered;
use tokio::sync::mpsc::UnboundedReceiver;

use crate::checkpoint::AckReceipt;
use crate::event::Lease;
use crate::event::unix_now;
use crate::telemetry::BranchCounters;
use crate::telemetry::failpoint;
use crate::telemetry::health::SinkHealth;

use super::dead_letter::DeadLetter;
use super::network_sink::{FrameRange, NetworkSink, Request, RequestError, SinkResponse};
use super::{Chunk, FrameResult, Rejection};

mod batcher;
mod canary;
mod dead_letter_buffer;
mod group_queues;
mod lookahead;
mod outage_log;
mod poison_events;
mod spill;
pub mod spool;

pub use super::delivery_settings::{DeliveryOptions, DeliverySettings, SpoolChoice, SpoolSettings, WhenFull};
use super::network_sink::in_flight::{ChunkPool, Delegated, InFlightBatch, PendingAck};
use batcher::Batcher;
use canary::CanaryState;
use dead_letter_buffer::PendingLetters;
use group_queues::{DeliveryQueues, FailedGroup, GroupQueue};
use lookahead::Lookahead;
use outage_log::OutageLog;
use poison_events::SuspectEvents;
use spool::{AppendResult, Spool};

/// Memory limit above which new batches go to the spool, if there is one.
const MAX_BUFFERED_BYTES: usize = 8 << 20;

/// Time after which an unacknowledged event is spooled, so that a slow sink does not block its source.
const SPILL_TIMEOUT: Duration = Duration::from_secs(1);

/// Minimum backoff after a destination denied access.
const DENIED_BACKOFF: Duration = Duration::from_secs(5);

/// At the end of the input, retries continue for this long after the last success. Remaining events then stay in the
/// spool.
const FINAL_RETRY_WINDOW: Duration = Duration::from_secs(30);

/// Maximum backoff while searching for a poison event.
const MAX_SEARCH_BACKOFF: Duration = Duration::from_secs(1);

/// How often the spool's cursor is saved.
const CURSOR_SAVE_INTERVAL: Duration = Duration::from_secs(1);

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
    /// Set once the shutdown deadline has passed; stops retries.
    pub giving_up: &'a AtomicBool,
    /// Set if shutdown was requested, as opposed to the input ending.
    pub stopping: &'a AtomicBool,
    /// Recycles used chunks.
    pub pool: Arc<ChunkPool>,
    /// Stop at the first error, for interactive commands.
    pub fail_fast: bool,
}

/// Disk storage available to delivery.
#[derive(Debug, Default)]
pub struct DeliveryStorage {
    /// The spool, if enabled.
    pub spool: Option<Spool>,
    /// Without a spool: the directory for events that are unacknowledged at shutdown although later ones were
    /// delivered.
    pub fallback_dir: Option<PathBuf>,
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

/// A running attempt. Resolves to the queue number, the request and its result.
type Attempt<'a> = LocalBoxFuture<'a, (u64, Request, Result<SinkResponse, RequestError>)>;

/// An encoded batch, or the part of one that another queue has delegated.
#[derive(Debug)]
struct PendingBatch {
    chunk: Chunk,
    pending_ack: PendingAck,
}

impl From<EncodedBatch> for PendingBatch {
    fn from(batch: EncodedBatch) -> PendingBatch {
        PendingBatch { chunk: batch.chunk, pending_ack: PendingAck::Receipt(batch.receipt, batch.lease) }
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
    let mut queues = DeliveryQueues::open(DeliveryQueue::new(sink, options, context, disk));
    let mut attempts: FuturesUnordered<Attempt<'_>> = FuturesUnordered::new();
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
            queues.main.accept(rest);
            return queues.shut_down(Some(reason)).await;
        }
        let due = queues.next_wakeup(now);
        tokio::select! {
            biased;
            Some((queue, request, result)) = attempts.next(), if !attempts.is_empty() => {
                failpoint::point("deliver-answered");
                queues.handle_result(queue, request, result);
            }
            handed = inbox.recv(), if !queues.main.closing => match handed {
                Some(handed) => {
                    let mut batches = vec![handed.into()];
                    while batches.len() < 64
                        && let Ok(more) = inbox.try_recv()
                    {
                        batches.push(more.into());
                    }
                    queues.main.accept(batches);
                }
                None => queues.main.closing = true,
            },
            () = tokio::time::sleep_until(due.into()) => {}
        }
    }
    queues.shut_down(None).await
}

/// State of the search for a poison event, one that makes the server fail. Used if delivery is ordered or there is only
/// one request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum PoisonSearch {
    /// No search is running.
    Idle,
    /// The failing request is being bisected.
    Searching,
    /// The request after the isolated event also failed, so the server is at fault.
    Refuted,
}

/// One queue of a sink: the main one, or that of a failing group.
struct DeliveryQueue<'a> {
    sink: &'a dyn NetworkSink,
    options: &'a DeliveryOptions,
    context: DeliveryContext<'a>,
    /// Set only for the queue of a failing group.
    group: Option<GroupQueue>,
    batcher: Batcher,
    /// Requests to retry, in order.
    retry_queue: VecDeque<Request>,
    suspects: SuspectEvents,
    dead_letters: PendingLetters,
    /// Number of requests in flight.
    in_flight: usize,
    /// Number of requests that succeeded fully or partly.
    successes: u64,
    /// Time of the last success.
    succeeded_at: Option<Instant>,
    /// Consecutive failures.
    failures: u32,
    /// End of the current backoff.
    resume_at: Instant,
    /// Detects a poison event if there are no concurrent requests to compare with.
    poison_search: PoisonSearch,
    canary: CanaryState,
    lookahead: Lookahead,
    /// Request groups that have failed since the last success.
    failed_groups: Vec<FailedGroup>,
    /// The last two groups whose requests succeeded, and when.
    succeeded_groups: Vec<(String, Instant)>,
    /// Maps the key of each separated group to its queue number.
    routes: HashMap<u64, u64>,
    /// Number for the next group queue.
    next_queue: u64,
    /// Groups that failed while others succeeded and whose queues are not created yet.
    separated: Vec<group_queues::GroupToSeparate>,
    /// Batches to pass to group queues, with the queue number.
    delegated: Vec<(u64, PendingBatch)>,
    /// Delegated events that this queue has acknowledged.
    acked_delegations: Vec<Delegated>,
    /// Unacknowledged batches with their arrival times, oldest first.
    unacked: VecDeque<(Instant, Arc<InFlightBatch>)>,
    spool: Option<Spool>,
    fallback_dir: Option<PathBuf>,
    /// Memory limit above which new batches go only to the spool.
    max_buffered_bytes: usize,
    /// Whether all new batches go through the spool.
    spooling: bool,
    /// Batches waiting for space in the spool.
    blocked: VecDeque<PendingBatch>,
    /// When to retry writing after a disk error.
    disk_retry_at: Option<Instant>,
    /// When to retry reading. Tracked separately, because reading is how a full disk is drained.
    read_retry_at: Option<Instant>,
    cursor_saved_at: Instant,
    /// The channel from the lanes is closed.
    closing: bool,
    outage_log: OutageLog,
}

impl<'a> DeliveryQueue<'a> {
    fn new(
        sink: &'a dyn NetworkSink,
        options: &'a DeliveryOptions,
        context: DeliveryContext<'a>,
        DeliveryStorage { spool, fallback_dir: refuge }: DeliveryStorage,
    ) -> DeliveryQueue<'a> {
        let recovered = spool.as_ref().map_or(0, Spool::events);
        let moving = context.counters.update_guard();
        context.counters.recovered.add(recovered);
        context.counters.spooled.add(recovered);
        drop(moving);
        let spooling = spool.as_ref().is_some_and(|spool| !spool.is_empty());
        let now = Instant::now();
        // Events buffered in memory cannot be dropped, and most of the spool must remain droppable.
        let open = spool.as_ref().filter(|spool| !spool.is_drain_only());
        let limit = open.map_or(u64::MAX, |spool| spool.max_size() / 4);
        let max_buffered_bytes = usize::try_from(limit).unwrap_or(usize::MAX).min(MAX_BUFFERED_BYTES);
        DeliveryQueue {
            max_buffered_bytes,
            sink,
            options,
            context,
            group: None,
            batcher: Batcher::new(options),
            retry_queue: VecDeque::new(),
            suspects: SuspectEvents::default(),
            dead_letters: PendingLetters::default(),
            in_flight: 0,
            successes: 0,
            succeeded_at: None,
            failures: 0,
            resume_at: now,
            poison_search: PoisonSearch::Idle,
            canary: CanaryState::default(),
            lookahead: Lookahead::default(),
            failed_groups: Vec::new(),
            succeeded_groups: Vec::new(),
            routes: HashMap::new(),
            next_queue: 1,
            separated: Vec::new(),
            delegated: Vec::new(),
            acked_delegations: Vec::new(),
            unacked: VecDeque::new(),
            spool,
            fallback_dir: refuge,
            spooling,
            blocked: VecDeque::new(),
            disk_retry_at: None,
            read_retry_at: None,
            cursor_saved_at: now,
            closing: false,
            outage_log: OutageLog::default(),
        }
    }

    /// Whether a request succeeded recently and no shutdown was requested. An import may have no next run, so its
    /// remaining events are retried for a while.
    fn in_final_retry_window(&self) -> bool {
        let is_stopping = self.context.stopping.load(Ordering::Relaxed);
        !is_stopping && self.succeeded_at.is_some_and(|at| at.elapsed() < FINAL_RETRY_WINDOW)
    }

    /// Whether the queue may finish. Spooled events may be left for the next run if the destination is failing or they
    /// are suspects.
    fn is_done(&self) -> bool {
        if !self.blocked.is_empty() || !self.unacked.is_empty() {
            return false;
        }
        if self.spooling
            && self.failures > 0
            && self.poison_search != PoisonSearch::Searching
            && !self.in_final_retry_window()
        {
            return true;
        }
        let is_sent = self.retry_queue.is_empty() && self.batcher.is_empty() && self.dead_letters.is_empty();
        let is_read = self.spool.as_ref().is_none_or(Spool::is_read);
        match self.suspects.is_empty() {
            true => is_sent && !self.has_spool_backlog(),
            false => is_sent && is_read && self.spooling && !self.in_final_retry_window(),
        }
    }

    fn has_spool_backlog(&self) -> bool {
        self.spooling && self.spool.as_ref().is_some_and(|spool| !spool.is_empty())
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
        self.failures == 0 && self.dead_letters.is_empty() && self.suspects.is_empty()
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
        let mut due = now + CURSOR_SAVE_INTERVAL;
        if has_capacity && self.in_flight < self.max_in_flight() {
            let has_pending =
                !self.retry_queue.is_empty() || !self.batcher.is_empty() || self.has_spool_backlog();
            if has_pending && self.resume_at > now {
                due = due.min(self.resume_at);
            }
            // A group queue has released the memory that stopped the last read.
            if self.can_refill() {
                due = due.min(self.resume_at);
            }
            if let Some(linger) = self.batcher.linger_deadline() {
                due = due.min(linger.max(self.resume_at));
            }
            if !self.leaves_suspects()
                && let Some(next) = self.suspects.next_retry_at(self.options.in_flight)
            {
                due = due.min(next.max(self.resume_at));
            }
        }
        if let Some((arrived_at, _)) = self.unacked.front()
            && self.may_spool()
            && !self.spooling
            && self.disk_retry_at.is_none()
        {
            due = due.min(*arrived_at + SPILL_TIMEOUT);
        }
        due.max(now + Duration::from_millis(1))
    }

    /// Concurrency limit: one while the destination is failing.
    fn max_in_flight(&self) -> usize {
        if self.failures > 0 { 1 } else { self.options.in_flight }
    }

    /// Starts up to `capacity` requests within the concurrency limit. `number` identifies this queue.
    fn start_requests(
        &mut self,
        number: u64,
        attempts: &mut FuturesUnordered<Attempt<'a>>,
        now: Instant,
        capacity: usize,
    ) {
        let limit = self.max_in_flight().min(self.in_flight.saturating_add(capacity));
        while self.in_flight < limit {
            let Some(mut request) = self.next_request(now) else { return };
            request.first_attempt_at.get_or_insert_with(unix_now);
            request.successes_before.get_or_insert(self.successes);
            request.sent_at = Some(now);
            self.in_flight += 1;
            let (sink, timeout) = (self.sink, self.options.timeout);
            attempts.push(Box::pin(async move {
                if let Err(reason) = request.prepare(sink) {
                    return (number, request, Err(RequestError::Rejected { status: None, reason }));
                }
                failpoint::point("deliver-before-send");
                let result = tokio::time::timeout(timeout, sink.send(&request)).await;
                let result = result.unwrap_or_else(|_| {
                    Err(RequestError::Retryable {
                        reason: format!("no response within {timeout:?}"),
                        after: None,
                    })
                });
                (number, request, result)
            }));
        }
    }

    /// Picks the next request to send.
    fn next_request(&mut self, now: Instant) -> Option<Request> {
        self.refill(now);
        if let Some(canary) = self.take_canary(now) {
            return Some(canary);
        }
        if let Some(request) = self.look_ahead(now) {
            return Some(request);
        }
        if now < self.resume_at {
            // One group's backoff does not delay groups that have not failed.
            let failed: Vec<&str> = self.failed_groups.iter().map(|failed| failed.group.as_str()).collect();
            if failed.is_empty() || failed.len() >= group_queues::MAX_QUEUES {
                return None;
            }
            let other = self.retry_queue.iter().position(|request| !failed.contains(&request.group()));
            return match other {
                Some(at) => self.retry_queue.remove(at),
                None => self.batcher.next_matching(now, true, |group| !failed.contains(&group)),
            };
        }
        if !self.leaves_suspects()
            && let Some(suspect) = self.suspects.next(now, self.options.in_flight)
        {
            return Some(suspect);
        }
        let flush = self.closing || self.spooling || self.failures > 0;
        // If a request keeps failing, send another one to find out whether the request or the destination is at fault.
        if self.options.in_flight > 1
            && self.retry_queue.front().is_some_and(|first| first.attempts >= 2)
            && let Some(other) = self.batcher.next(now, flush)
        {
            return Some(other);
        }
        self.retry_queue.pop_front().or_else(|| self.batcher.next(now, flush))
    }

    /// Handles the result of an attempt.
    fn handle_result(&mut self, mut request: Request, result: Result<SinkResponse, RequestError>) {
        request.attempts += 1;
        self.in_flight -= 1;
        self.suspects.finish_attempt(&request);
        self.context.health.requests.add(1);
        if let Some(event) = self.lookahead.in_flight.take() {
            return self.handle_lookahead_result(event, &request, &result);
        }
        let sent = request.body().len();
        match result {
            Ok(response) => {
                self.context.health.bytes.add(sent as u64);
                self.handle_response(request, response);
            }
            Err(RequestError::Retryable { reason, after }) => {
                let may_be_poison = after.is_none() && self.sink.may_have_poison_events();
                self.handle_failure(
                    request,
                    Rejection { status: None, reason },
                    after,
                    Duration::ZERO,
                    may_be_poison,
                )
            }
            Err(RequestError::ServerError { status, reason }) => self.handle_failure(
                request,
                Rejection { status: Some(status), reason },
                None,
                Duration::ZERO,
                true,
            ),
            Err(RequestError::Denied { reason }) => {
                self.handle_failure(request, Rejection { status: None, reason }, None, DENIED_BACKOFF, false)
            }
            Err(RequestError::TooLarge { reason }) => {
                self.split_or_reject(request, Rejection { status: Some(413), reason })
            }
            Err(RequestError::Rejected { status, reason }) => {
                self.split_or_reject(request, Rejection { status, reason })
            }
        }
        self.canary.taken_from = None;
    }

    /// Schedules a retry for a failed request.
    fn handle_failure(
        &mut self,
        request: Request,
        rejection: Rejection,
        retry_after: Option<Duration>,
        min_delay: Duration,
        may_be_poison: bool,
    ) {
        self.context.health.retries.add(1);
        let now = Instant::now();
        let reason = rejection.reason.clone();
        // The group may have been given its own queue while the request was in flight.
        let Some(request) = self.reroute(request) else { return };
        if request.suspicion.is_some() {
            return self.handle_suspect_failure(request, may_be_poison.then_some(rejection), now);
        }
        if let Some(at) = self.canary.taken_from {
            // The backoff of the first request continues.
            self.resume_at = self.resume_at.max(now + retry_after.unwrap_or_default());
            return self.retry_queue.insert(at.min(self.retry_queue.len()), request);
        }
        let others_succeeded = request.successes_before.is_some_and(|before| self.successes > before);
        if self.is_groups_fault(&request) {
            let wait = self.retry_delay(retry_after, min_delay, 1);
            return self.separate(request, now + wait, &reason);
        }
        if may_be_poison && others_succeeded && request.attempts >= poison_events::ATTEMPTS_BEFORE_SPLIT {
            if request.len() == 1 && self.suspects.has_capacity() {
                let wait = self.options.retry_delay(None, 1);
                return self.suspects.add(request, now + wait, self.successes);
            }
            if request.len() > 1 {
                return self.halve(request);
            }
        }
        self.failures = self.failures.saturating_add(1);
        let mut wait = self.retry_delay(retry_after, min_delay, self.failures);
        // With concurrent requests no search is needed: their results show which one is at fault.
        let is_alone = self.retry_queue.is_empty() && self.batcher.is_empty() && self.in_flight == 0;
        let may_search =
            self.options.in_flight == 1 || is_alone || self.poison_search == PoisonSearch::Searching;
        if may_search
            && may_be_poison
            && rejection.status.is_some()
            && self.poison_search != PoisonSearch::Refuted
        {
            self.poison_search = PoisonSearch::Searching;
            wait = wait.min(MAX_SEARCH_BACKOFF);
        } else if self.poison_search == PoisonSearch::Searching {
            // The server has stopped responding altogether.
            self.poison_search = PoisonSearch::Idle;
        }
        self.resume_at = now + wait;
        let has_response = rejection.status.is_some() || retry_after.is_some() || !min_delay.is_zero();
        self.record_failed_group(&request, &reason);
        self.lookahead.is_due = self.may_separate()
            && !request.group().is_empty()
            && (has_response || self.failures >= lookahead::UNANSWERED_FAILURES);
        self.canary.is_due = may_be_poison && self.needs_canary(&request, now);
        let is_comparing = self.retry_queue.front().is_some_and(|first| first.is_deferred);
        let is_searching = self.poison_search == PoisonSearch::Searching && !is_comparing;
        if is_searching && request.attempts >= poison_events::ATTEMPTS_BEFORE_SPLIT {
            // No later request can show whether this one is at fault, so narrow it down to one event.
            if request.len() > 1 { self.halve(request) } else { self.defer(request, now) }
        } else {
            let group = request.group().to_owned();
            self.requeue(request);
            if !may_be_poison {
                // Groups take turns, because an outage may end for only some of them.
                self.retry_queue.make_contiguous().sort_by_key(|request| request.group() == group);
            }
        }
        if self.group.is_none() || self.closing {
            self.spill();
        }
        self.report_failure(&reason);
    }

    /// How long to wait before the next attempt.
    fn retry_delay(&self, retry_after: Option<Duration>, min_delay: Duration, failures: u32) -> Duration {
        let wait = self.options.retry_delay(retry_after, failures);
        wait.max(min_delay.min(self.options.max_backoff))
    }

    /// Marks the queue as failing and logs the error.
    fn report_failure(&mut self, reason: &str) {
        let (name, first) = match &mut self.group {
            Some(group) => (&*group.name, group.error.replace(reason.to_owned()).is_none()),
            None => (self.context.name, self.context.health.record_failure(reason)),
        };
        self.outage_log.record_failure(name, reason, first, self.context.health);
    }

    /// Requeues a request: at the front if delivery is ordered, else after other retries, which may succeed.
    fn requeue(&mut self, request: Request) {
        let is_ordered = self.options.in_flight == 1;
        let first = self.retry_queue.pop_front_if(|first| first.is_deferred);
        if is_ordered {
            self.retry_queue.push_front(request);
        } else {
            self.retry_queue.push_back(request);
        }
        if let Some(mut first) = first {
            // The following request also failed, so the deferred one is not at fault.
            first.is_deferred = false;
            self.poison_search = PoisonSearch::Refuted;
            self.retry_queue.push_front(first);
        }
    }

    /// Defers a failing single-event request until the next request has been attempted.
    fn defer(&mut self, mut request: Request, now: Instant) {
        let next = self.retry_queue.pop_front().or_else(|| self.batcher.next(now, true));
        request.is_deferred = next.is_some();
        if next.is_none() {
            // There is no other request to compare with.
            self.poison_search = PoisonSearch::Idle;
        }
        self.retry_queue.push_front(request);
        next.into_iter().for_each(|next| self.retry_queue.push_front(next));
    }

    fn halve(&mut self, request: Request) {
        let [left, right] = request.halves();
        self.retry_queue.push_front(right);
        self.retry_queue.push_front(left);
    }

    /// Resets the failure state because the destination responded.
    fn mark_healthy(&mut self) {
        self.failures = 0;
        self.canary = CanaryState::default();
        self.poison_search = PoisonSearch::Idle;
        self.resume_at = Instant::now();
        let outage = match &mut self.group {
            Some(group) => group.error.take().map(|_| group.since.elapsed()),
            None => self.context.health.record_success(),
        };
        if let Some(outage) = outage {
            self.outage_log.record_recovery(outage);
        }
    }

    /// Bisects a rejected request to isolate the bad event. A single event is dead-lettered.
    fn split_or_reject(&mut self, request: Request, rejection: Rejection) {
        self.mark_healthy();
        if request.len() > 1 {
            return self.halve(request);
        }
        request.parts.iter().for_each(|part| self.reject(&request, part, &rejection));
        self.write_dead_letters(Instant::now());
    }

    fn handle_response(&mut self, request: Request, response: SinkResponse) {
        let now = Instant::now();
        let (results, after) = match response {
            SinkResponse::AllStored => {
                self.record_success(request.group());
                return self.ack_request(&request, true);
            }
            SinkResponse::Each { results: verdicts, after } => (verdicts, after),
        };
        let mut busy = Vec::new();
        let mut first_rejection: Option<Rejection> = None;
        let mut at = 0;
        for part in &request.parts {
            // Handle consecutive frames with the same result together.
            let mut from = part.from;
            while from < part.to {
                // A frame without a result may not have been stored.
                let result = results.get(at).unwrap_or(&FrameResult::Busy);
                let run = results.iter().skip(at).take((part.to - from) as usize);
                let same = run.take_while(|other| *other == result).count().max(1);
                let to = from + same as u32;
                let range = FrameRange { batch: part.batch.clone(), from, to };
                match result {
                    FrameResult::Stored => self.ack(&part.batch, from, to, true),
                    FrameResult::Rejected(rejection) => self.reject(&request, &range, rejection),
                    FrameResult::Busy => busy.push((range, None)),
                    FrameResult::Retry(rejection) => {
                        first_rejection.get_or_insert_with(|| rejection.clone());
                        busy.push((range, Some(rejection.clone())));
                    }
                }
                from = to;
                at += same;
            }
        }
        let left: usize = busy.iter().map(|(part, _)| part.len()).sum();
        if left == request.len() {
            let has_event_errors = busy.iter().all(|(_, rejection)| rejection.is_some());
            let rejection = first_rejection
                .unwrap_or_else(|| Rejection::from_reason("the destination is too busy to accept any event"));
            if has_event_errors && request.suspicion.is_none() && self.may_separate() {
                // The destination responds, so only the target of these events is failing.
                self.context.health.retries.add(1);
                let wait = self.retry_delay(after, Duration::ZERO, 1);
                return self.separate(request, now + wait, &rejection.reason);
            }
            let may_be_poison = has_event_errors && self.sink.may_have_poison_events();
            return self.handle_failure(request, rejection, after, Duration::ZERO, may_be_poison);
        }
        self.write_dead_letters(now);
        self.record_success(request.group());
        if busy.is_empty() {
            return;
        }
        self.context.health.retries.add(1);
        // The destination is throttling, not failing.
        let wait = self.options.retry_delay(after, request.attempts);
        let busy = self.separate_failing(&request, &results, busy, now + wait);
        let busy = self.extract_suspects(&request, busy, now + wait);
        if !busy.is_empty() {
            self.resume_at = now + wait;
            self.requeue(request.with_parts(busy));
        }
    }

    fn ack_request(&mut self, request: &Request, stored: bool) {
        for part in &request.parts {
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
        if let (Some(spooled), Some(spool)) = (acked.spooled, &mut self.spool) {
            spool.count_acked(events);
            if !spooled.is_done {
                spool.ack_partial(spooled.entry, &[(spooled.from, spooled.to)]);
            } else if let Err(error) = spool.ack(spooled.entry) {
                self.handle_disk_error(&error);
            }
        }
        while self.unacked.front().is_some_and(|(_, batch)| batch.remaining() == 0) {
            self.unacked.pop_front();
        }
    }
}

#[cfg(test)]
mod tests;
