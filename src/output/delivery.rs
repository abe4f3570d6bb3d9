//! Delivery for all network sinks: batching, retries, concurrent requests, timeouts, dead letters, spooling and health.
//!
//! * An event is acknowledged only when it is stored by the destination, dead-lettered, or durable in the spool. A
//!   frame without a clear result is resent.
//! * Rejected events become dead letters; only events with a retryable result are resent.
//! * While a destination is unreachable, one request at a time is retried, with jittered exponential backoff or after
//!   the delay that the destination requested.
//! * A group of events (tenant, address, index) that fails while others succeed gets its own queue ([`group_queues`]),
//!   so that it blocks nothing else. Order is preserved only within a group.
//! * A single event that fails while other requests succeed is retried separately ([`suspects`]) and eventually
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
mod dead_letters;
mod group_queues;
pub mod in_flight;
mod outage_log;
pub mod settings;
pub mod spool;
mod suspects;

use batcher::Batcher;
use dead_letters::PendingLetters;
use group_queues::{DeliveryQueues, FailedGroup, GroupQueue};
use in_flight::{ChunkPool, Delegated, InFlightBatch, PendingAck};
use outage_log::OutageLog;
pub use settings::{DeliveryOptions, DeliverySettings, SpoolChoice, SpoolSettings, WhenFull};
use spool::{AppendResult, Spool};
use suspects::SuspectEvents;
pub use suspects::SuspectState;

/// Memory limit above which new batches go to the spool, if there is one.
const AT_HAND: usize = 8 << 20;

/// Time after which an unacknowledged event is spooled, so that a slow sink does not block its source.
const PATIENCE: Duration = Duration::from_secs(1);

/// Minimum backoff after a destination denied access.
const DENIED: Duration = Duration::from_secs(5);

/// At the end of the input, retries continue for this long after the last success. Remaining events then stay in the
/// spool.
const LAST_TRIES: Duration = Duration::from_secs(30);

/// Maximum backoff while searching for a poison event.
const SEARCH_WAIT: Duration = Duration::from_secs(1);

/// How often the spool's cursor is saved.
const SAVE_EVERY: Duration = Duration::from_secs(1);

/// Retry delay after a disk error.
const DISK_AGAIN: Duration = Duration::from_secs(1);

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
    pub keep_letters: &'a dyn Fn() -> std::io::Result<()>,
    /// Set once the shutdown deadline has passed; stops retries.
    pub giving_up: &'a AtomicBool,
    /// Set if shutdown was requested, as opposed to the input ending.
    pub stopping: &'a AtomicBool,
    /// Recycles used chunks.
    pub yard: Arc<ChunkPool>,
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
    pub refuge: Option<PathBuf>,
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
    owes: PendingAck,
}

impl From<EncodedBatch> for PendingBatch {
    fn from(handed: EncodedBatch) -> PendingBatch {
        PendingBatch { chunk: handed.chunk, owes: PendingAck::Receipt(handed.receipt, handed.lease) }
    }
}

/// Delivers batches until the channel closes and all events are acknowledged.
pub async fn run(
    remote: &dyn NetworkSink,
    delivery: &DeliveryOptions,
    place: DeliveryContext<'_>,
    disk: DeliveryStorage,
    mut inbox: UnboundedReceiver<EncodedBatch>,
) -> Delivered {
    let mut queues = DeliveryQueues::open(DeliveryQueue::new(remote, delivery, place, disk));
    let mut attempts: FuturesUnordered<Attempt<'_>> = FuturesUnordered::new();
    loop {
        let now = Instant::now();
        queues.look_after(now);
        queues.start(&mut attempts, now);
        if queues.main.closing && attempts.is_empty() && queues.is_done() {
            break;
        }
        if let Some(why) = queues.gives_up() {
            let mut rest = Vec::new();
            while let Ok(handed) = inbox.try_recv() {
                rest.push(handed.into());
            }
            queues.main.take(rest);
            return queues.end(Some(why)).await;
        }
        let due = queues.due(now);
        tokio::select! {
            biased;
            Some((queue, request, result)) = attempts.next(), if !attempts.is_empty() => {
                failpoint::point("deliver-answered");
                queues.answered(queue, request, result);
            }
            handed = inbox.recv(), if !queues.main.closing => match handed {
                Some(handed) => {
                    let mut all = vec![handed.into()];
                    while all.len() < 64
                        && let Ok(more) = inbox.try_recv()
                    {
                        all.push(more.into());
                    }
                    queues.main.take(all);
                }
                None => queues.main.closing = true,
            },
            () = tokio::time::sleep_until(due.into()) => {}
        }
    }
    queues.end(None).await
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
    remote: &'a dyn NetworkSink,
    delivery: &'a DeliveryOptions,
    place: DeliveryContext<'a>,
    /// Set only for the queue of a failing group.
    group: Option<GroupQueue>,
    batcher: Batcher,
    /// Requests to retry, in order.
    again: VecDeque<Request>,
    suspects: SuspectEvents,
    letters: PendingLetters,
    /// Number of requests in flight.
    under_way: usize,
    /// Number of requests that succeeded fully or partly.
    successes: u64,
    /// Time of the last success.
    succeeded_at: Option<Instant>,
    /// Consecutive failures.
    failures: u32,
    /// End of the current backoff.
    resume: Instant,
    /// Detects a poison event if there are no concurrent requests to compare with.
    isolation: PoisonSearch,
    /// Request groups that have failed since the last success.
    failed_groups: Vec<FailedGroup>,
    /// The last two groups whose requests succeeded, and when.
    worked_groups: Vec<(String, Instant)>,
    /// Maps the key of each separated group to its queue number.
    routes: HashMap<u64, u64>,
    /// Number for the next group queue.
    next_queue: u64,
    /// Groups that failed while others succeeded and whose queues are not created yet.
    separated: Vec<group_queues::GroupToSeparate>,
    /// Batches to pass to group queues, with the queue number.
    delegated: Vec<(u64, PendingBatch)>,
    /// Delegated events that this queue has acknowledged.
    released: Vec<Delegated>,
    /// Unacknowledged batches with their arrival times, oldest first.
    unsettled: VecDeque<(Instant, Arc<InFlightBatch>)>,
    spool: Option<Spool>,
    refuge: Option<PathBuf>,
    /// Memory limit above which new batches go only to the spool.
    at_hand: usize,
    /// Whether all new batches go through the spool.
    spooling: bool,
    /// Batches waiting for space in the spool.
    blocked: VecDeque<PendingBatch>,
    /// When to retry writing after a disk error.
    disk_again: Option<Instant>,
    /// When to retry reading. Tracked separately, because reading is how a full disk is drained.
    read_again: Option<Instant>,
    saved: Instant,
    /// The channel from the lanes is closed.
    closing: bool,
    reporter: OutageLog,
    random: u64,
}

impl<'a> DeliveryQueue<'a> {
    fn new(
        remote: &'a dyn NetworkSink,
        delivery: &'a DeliveryOptions,
        place: DeliveryContext<'a>,
        DeliveryStorage { spool, refuge }: DeliveryStorage,
    ) -> DeliveryQueue<'a> {
        let found = spool.as_ref().map_or(0, Spool::events);
        let moving = place.counters.moving();
        place.counters.recovered.add(found);
        place.counters.spooled.add(found);
        drop(moving);
        let spooling = spool.as_ref().is_some_and(|spool| !spool.is_empty());
        let now = Instant::now();
        // Events buffered in memory cannot be dropped, and most of the spool must remain droppable.
        let open = spool.as_ref().filter(|spool| !spool.is_closed());
        let most = open.map_or(u64::MAX, |spool| spool.max_size() / 4);
        let at_hand = usize::try_from(most).unwrap_or(usize::MAX).min(AT_HAND);
        DeliveryQueue {
            at_hand,
            remote,
            delivery,
            place,
            group: None,
            batcher: Batcher::new(delivery),
            again: VecDeque::new(),
            suspects: SuspectEvents::default(),
            letters: PendingLetters::default(),
            under_way: 0,
            successes: 0,
            succeeded_at: None,
            failures: 0,
            resume: now,
            isolation: PoisonSearch::Idle,
            failed_groups: Vec::new(),
            worked_groups: Vec::new(),
            routes: HashMap::new(),
            next_queue: 1,
            separated: Vec::new(),
            delegated: Vec::new(),
            released: Vec::new(),
            unsettled: VecDeque::new(),
            spool,
            refuge,
            spooling,
            blocked: VecDeque::new(),
            disk_again: None,
            read_again: None,
            saved: now,
            closing: false,
            reporter: OutageLog::default(),
            random: seed(),
        }
    }

    /// Whether a request succeeded recently and no shutdown was requested. An import may have no next run, so its
    /// remaining events are retried for a while.
    fn worked_lately(&self) -> bool {
        let is_stopping = self.place.stopping.load(Ordering::Relaxed);
        !is_stopping && self.succeeded_at.is_some_and(|at| at.elapsed() < LAST_TRIES)
    }

    /// Whether the queue may finish. Spooled events may be left for the next run if the destination is failing or they
    /// are suspects.
    fn is_done(&self) -> bool {
        if !self.blocked.is_empty() || !self.unsettled.is_empty() {
            return false;
        }
        if self.spooling
            && self.failures > 0
            && self.isolation != PoisonSearch::Searching
            && !self.worked_lately()
        {
            return true;
        }
        let is_sent = self.again.is_empty() && self.batcher.is_empty() && self.letters.is_empty();
        let is_read = self.spool.as_ref().is_none_or(Spool::is_read);
        match self.suspects.is_empty() {
            true => is_sent && !self.has_more(),
            false => is_sent && is_read && self.spooling && !self.worked_lately(),
        }
    }

    fn has_more(&self) -> bool {
        self.spooling && self.spool.as_ref().is_some_and(|spool| !spool.is_empty())
    }

    /// The reason to abort delivery with events pending, if any.
    fn gives_up(&self) -> Option<String> {
        let told = self.place.giving_up.load(Ordering::Relaxed);
        if !told || (self.place.fail_fast && self.works_fully()) {
            return None;
        }
        if !self.letters.is_empty() {
            return Some("cannot write dead letters for rejected events".to_owned());
        }
        Some(self.trouble().unwrap_or_else(|| "no response before the deadline".to_owned()))
    }

    fn works_fully(&self) -> bool {
        self.failures == 0 && self.letters.is_empty() && self.suspects.is_empty()
    }

    /// The current error, if the queue is failing.
    fn trouble(&self) -> Option<String> {
        match &self.group {
            Some(group) => group.trouble.clone(),
            None => self.place.health.failing().map(|failing| failing.reason),
        }
    }

    /// When the queue next needs to wake up without input. Send timers count only if there is capacity for another
    /// request.
    fn due(&self, now: Instant, has_room: bool) -> Instant {
        let mut due = now + SAVE_EVERY;
        if has_room && self.under_way < self.most() {
            let waits = !self.again.is_empty() || !self.batcher.is_empty() || self.has_more();
            if waits && self.resume > now {
                due = due.min(self.resume);
            }
            if let Some(linger) = self.batcher.due() {
                due = due.min(linger.max(self.resume));
            }
            if !self.leaves_suspects()
                && let Some(next) = self.suspects.due(self.delivery.in_flight)
            {
                due = due.min(next.max(self.resume));
            }
        }
        if let Some((came, _)) = self.unsettled.front()
            && self.may_spool()
            && !self.spooling
            && self.disk_again.is_none()
        {
            due = due.min(*came + PATIENCE);
        }
        due.max(now + Duration::from_millis(1))
    }

    /// Concurrency limit: one while the destination is failing.
    fn most(&self) -> usize {
        if self.failures > 0 { 1 } else { self.delivery.in_flight }
    }

    /// Starts up to `capacity` requests within the concurrency limit. `number` identifies this queue.
    fn start(
        &mut self,
        number: u64,
        attempts: &mut FuturesUnordered<Attempt<'a>>,
        now: Instant,
        room: usize,
    ) {
        let most = self.most().min(self.under_way.saturating_add(room));
        while self.under_way < most {
            let Some(mut request) = self.next(now) else { return };
            request.first_tried.get_or_insert_with(unix_now);
            request.successes_before.get_or_insert(self.successes);
            request.sent = Some(now);
            self.under_way += 1;
            let (remote, patience) = (self.remote, self.delivery.timeout);
            attempts.push(Box::pin(async move {
                if let Err(reason) = request.prepare(remote) {
                    return (number, request, Err(RequestError::Refused { status: None, reason }));
                }
                failpoint::point("deliver-before-send");
                let result = tokio::time::timeout(patience, remote.send(&request)).await;
                let result = result.unwrap_or_else(|_| {
                    Err(RequestError::Later { reason: format!("no response within {patience:?}"), after: None })
                });
                (number, request, result)
            }));
        }
    }

    /// Picks the next request to send.
    fn next(&mut self, now: Instant) -> Option<Request> {
        self.refill(now);
        if now < self.resume {
            // One group's backoff does not delay groups that have not failed.
            let failed: Vec<&str> = self.failed_groups.iter().map(|failed| failed.group.as_str()).collect();
            if failed.is_empty() || failed.len() >= group_queues::MOST {
                return None;
            }
            let other = self.again.iter().position(|request| !failed.contains(&request.group()));
            return match other {
                Some(at) => self.again.remove(at),
                None => self.batcher.next_of(now, true, |group| !failed.contains(&group)),
            };
        }
        if !self.leaves_suspects()
            && let Some(suspect) = self.suspects.next(now, self.delivery.in_flight)
        {
            return Some(suspect);
        }
        let all = self.closing || self.spooling || self.failures > 0;
        // If a request keeps failing, send another one to find out whether the request or the destination is at fault.
        if self.delivery.in_flight > 1
            && self.again.front().is_some_and(|first| first.attempts >= 2)
            && let Some(other) = self.batcher.next(now, all)
        {
            return Some(other);
        }
        self.again.pop_front().or_else(|| self.batcher.next(now, all))
    }

    /// Handles the result of an attempt.
    fn answered(&mut self, mut request: Request, result: Result<SinkResponse, RequestError>) {
        request.attempts += 1;
        self.under_way -= 1;
        self.suspects.is_back(&request);
        self.place.health.requests.add(1);
        let sent = request.body().len();
        match result {
            Ok(answer) => {
                self.place.health.bytes.add(sent as u64);
                self.judge(request, answer);
            }
            Err(RequestError::Later { reason, after }) => {
                let may_be_its_fault = after.is_none() && self.remote.may_fail_at_one_event();
                self.failed(
                    request,
                    Rejection { status: None, reason },
                    after,
                    Duration::ZERO,
                    may_be_its_fault,
                )
            }
            Err(RequestError::Failed { status, reason }) => {
                self.failed(request, Rejection { status: Some(status), reason }, None, Duration::ZERO, true)
            }
            Err(RequestError::Denied { reason }) => {
                self.failed(request, Rejection { status: None, reason }, None, DENIED, false)
            }
            Err(RequestError::TooLarge { reason }) => {
                self.split(request, Rejection { status: Some(413), reason })
            }
            Err(RequestError::Refused { status, reason }) => {
                self.split(request, Rejection { status, reason })
            }
        }
    }

    /// Schedules a retry for a failed request.
    fn failed(
        &mut self,
        request: Request,
        refusal: Rejection,
        after: Option<Duration>,
        least: Duration,
        may_be_its_fault: bool,
    ) {
        self.place.health.retries.add(1);
        let now = Instant::now();
        let reason = refusal.reason.clone();
        // The group may have been given its own queue while the request was in flight.
        let Some(request) = self.reroute(request) else { return };
        if request.suspicion.is_some() {
            return self.suspect_failed(request, refusal, now);
        }
        let others = request.successes_before.is_some_and(|before| self.successes > before);
        if self.is_groups_fault(&request) {
            let wait = self.wait(after, least, 1);
            return self.separate(request, now + wait, &reason);
        }
        if may_be_its_fault && others && request.attempts >= suspects::TRIES_TOGETHER {
            if request.len() == 1 && self.suspects.has_room() {
                let random = self.draw();
                let wait = self.delivery.backoff(1, random);
                return self.suspects.add(request, now + wait, self.successes);
            }
            if request.len() > 1 {
                return self.halve(request);
            }
        }
        self.failures = self.failures.saturating_add(1);
        let mut wait = self.wait(after, least, self.failures);
        // With concurrent requests no search is needed: their results show which one is at fault.
        let is_alone = self.again.is_empty() && self.batcher.is_empty() && self.under_way == 0;
        let may_search =
            self.delivery.in_flight == 1 || is_alone || self.isolation == PoisonSearch::Searching;
        if may_search
            && may_be_its_fault
            && refusal.status.is_some()
            && self.isolation != PoisonSearch::Refuted
        {
            self.isolation = PoisonSearch::Searching;
            wait = wait.min(SEARCH_WAIT);
        } else if self.isolation == PoisonSearch::Searching {
            // The server has stopped responding altogether.
            self.isolation = PoisonSearch::Idle;
        }
        self.resume = now + wait;
        self.note_failed_group(&request, &reason);
        let compares = self.again.front().is_some_and(|first| first.is_passed_over);
        let searches = self.isolation == PoisonSearch::Searching && !compares;
        if searches && request.attempts >= suspects::TRIES_TOGETHER {
            // No later request can show whether this one is at fault, so narrow it down to one event.
            if request.len() > 1 { self.halve(request) } else { self.pass_over(request, now) }
        } else {
            self.later(request);
        }
        if self.group.is_none() || self.closing {
            self.spill();
        }
        self.fails(&reason);
    }

    /// How long to wait before the next attempt.
    fn wait(&mut self, after: Option<Duration>, least: Duration, failures: u32) -> Duration {
        // Ignore a requested delay of zero, which would cause a busy loop.
        let named = after.filter(|after| !after.is_zero());
        let random = self.draw();
        let wait = named.unwrap_or_else(|| self.delivery.backoff(failures, random));
        wait.max(least.min(self.delivery.retry_most))
    }

    /// Marks the queue as failing and logs the error.
    fn fails(&mut self, reason: &str) {
        let (name, first) = match &mut self.group {
            Some(group) => (&*group.name, group.trouble.replace(reason.to_owned()).is_none()),
            None => (self.place.name, self.place.health.fails(reason)),
        };
        self.reporter.fails(name, reason, first, self.place.health);
    }

    /// Requeues a request: at the front if delivery is ordered, else after other retries, which may succeed.
    fn later(&mut self, request: Request) {
        let is_ordered = self.delivery.in_flight == 1;
        let first = self.again.pop_front_if(|first| first.is_passed_over);
        if is_ordered {
            self.again.push_front(request);
        } else {
            self.again.push_back(request);
        }
        if let Some(mut first) = first {
            // The following request also failed, so the deferred one is not at fault.
            first.is_passed_over = false;
            self.isolation = PoisonSearch::Refuted;
            self.again.push_front(first);
        }
    }

    /// Defers a failing single-event request until the next request has been attempted.
    fn pass_over(&mut self, mut request: Request, now: Instant) {
        let next = self.again.pop_front().or_else(|| self.batcher.next(now, true));
        request.is_passed_over = next.is_some();
        if next.is_none() {
            // There is no other request to compare with.
            self.isolation = PoisonSearch::Idle;
        }
        self.again.push_front(request);
        next.into_iter().for_each(|next| self.again.push_front(next));
    }

    fn halve(&mut self, request: Request) {
        let [left, right] = request.halves();
        self.again.push_front(right);
        self.again.push_front(left);
    }

    /// Resets the failure state because the destination responded.
    fn works(&mut self) {
        self.failures = 0;
        self.isolation = PoisonSearch::Idle;
        self.resume = Instant::now();
        let outage = match &mut self.group {
            Some(group) => group.trouble.take().map(|_| group.since.elapsed()),
            None => self.place.health.works(),
        };
        if let Some(outage) = outage {
            self.reporter.works(outage);
        }
    }

    /// The next pseudorandom number, for jitter: a step of a linear congruential generator.
    fn draw(&mut self) -> u64 {
        self.random =
            self.random.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        self.random >> 16
    }

    /// Bisects a rejected request to isolate the bad event. A single event is dead-lettered.
    fn split(&mut self, request: Request, refusal: Rejection) {
        self.works();
        if request.len() > 1 {
            return self.halve(request);
        }
        request.parts.iter().for_each(|part| self.refuse(&request, part, &refusal));
        self.write_letters(Instant::now());
    }

    fn judge(&mut self, request: Request, answer: SinkResponse) {
        let now = Instant::now();
        let (verdicts, after) = match answer {
            SinkResponse::AllStored => {
                self.succeeded(request.group());
                return self.settle_all(&request, true);
            }
            SinkResponse::Each { verdicts, after } => (verdicts, after),
        };
        let mut busy = Vec::new();
        let mut why: Option<Rejection> = None;
        let mut at = 0;
        for part in &request.parts {
            // Handle consecutive frames with the same result together.
            let mut from = part.from;
            while from < part.to {
                // A frame without a result may not have been stored.
                let verdict = verdicts.get(at).unwrap_or(&FrameResult::Busy);
                let run = verdicts.iter().skip(at).take((part.to - from) as usize);
                let same = run.take_while(|other| *other == verdict).count().max(1);
                let to = from + same as u32;
                let judged = FrameRange { load: part.load.clone(), from, to };
                match verdict {
                    FrameResult::Stored => self.settle(&part.load, from, to, true),
                    FrameResult::Rejected(refusal) => self.refuse(&request, &judged, refusal),
                    FrameResult::Busy => busy.push((judged, None)),
                    FrameResult::Retry(refusal) => {
                        why.get_or_insert_with(|| refusal.clone());
                        busy.push((judged, Some(refusal.clone())));
                    }
                }
                from = to;
                at += same;
            }
        }
        let left: usize = busy.iter().map(|(part, _)| part.len()).sum();
        if left == request.len() {
            let of_events = busy.iter().all(|(_, refusal)| refusal.is_some());
            let refusal = why.unwrap_or_else(|| Rejection::because("the destination is too busy to accept any event"));
            if of_events && request.suspicion.is_none() && self.may_separate() {
                // The destination responds, so only the target of these events is failing.
                self.place.health.retries.add(1);
                let wait = self.wait(after, Duration::ZERO, 1);
                return self.separate(request, now + wait, &refusal.reason);
            }
            return self.failed(request, refusal, after, Duration::ZERO, of_events);
        }
        self.write_letters(now);
        self.succeeded(request.group());
        if busy.is_empty() {
            return;
        }
        self.place.health.retries.add(1);
        // The destination is throttling, not failing.
        let random = self.draw();
        let named = after.filter(|after| !after.is_zero());
        let wait = named.unwrap_or_else(|| self.delivery.backoff(request.attempts, random));
        let busy = self.separate_failing(&request, &verdicts, busy, now + wait);
        let busy = self.set_aside(&request, busy, now + wait);
        if !busy.is_empty() {
            self.resume = now + wait;
            self.later(request.of_parts(busy));
        }
    }

    fn settle_all(&mut self, request: &Request, stored: bool) {
        for part in &request.parts {
            self.settle(&part.load, part.from, part.to, stored);
        }
        failpoint::point("deliver-settled");
    }

    /// Acknowledges frames as delivered (`stored`) or dead-lettered.
    fn settle(&mut self, load: &Arc<InFlightBatch>, from: u32, to: u32, stored: bool) {
        let settled = load.settle(from, to);
        let counters = self.place.counters;
        let events = settled.frames;
        let moving = counters.moving();
        if settled.spooled.is_some() {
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
        self.reporter.count(if stored { events } else { 0 });
        self.released.extend(settled.delegated);
        if let (Some(spooled), Some(spool)) = (settled.spooled, &mut self.spool) {
            spool.settle_events(events);
            if !spooled.is_done {
                spool.settle_parts(spooled.entry, &[(spooled.from, spooled.to)]);
            } else if let Err(error) = spool.settle(spooled.entry) {
                self.disk_failed(&error);
            }
        }
        while self.unsettled.front().is_some_and(|(_, load)| load.left() == 0) {
            self.unsettled.pop_front();
        }
    }
}

fn seed() -> u64 {
    // The process id separates senders that start at the same time.
    (unix_now() as u64) ^ (u64::from(std::process::id()) << 32)
}

mod spill;

#[cfg(test)]
mod tests;
