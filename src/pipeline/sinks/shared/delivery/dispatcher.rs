//! Decides what a queue sends next, and whether the destination, a group or an event is at fault when that fails.
//!
//! * A failure alone blames the destination. Only the success of another request can blame a group or an event, so an
//!   outage produces no dead letters.
//! * While the destination is blamed, one request at a time is sent, and probes look for such a success: a group that
//!   has not failed, or a later event.
//! * Every event that enters leaves in exactly one [`Verdict`].
//! * With one request in flight, events of a group keep their order, except for canaries, witnesses and suspects.
//!
//! The dispatcher has no clock and performs no I/O.
//!
//! # Blame
//!
//! * **The destination**, after a failure without other evidence. The queue spills and backs off, and groups take
//!   turns. `RequestError::Denied` (credentials, missing target) backs off longer.
//! * **A group**, if another group succeeds, or the response has an error for each of the group's events. The group
//!   gets its own queue, dispatcher and spool.
//! * **An event that the server rejects.** It becomes a dead letter. A request that is rejected as a whole is bisected,
//!   and unless the answer is about the content, the event needs a witness: see [`refusals`].
//! * **An event whose request fails three times** while another succeeds. The request is bisected, and the event is
//!   retried as a *suspect*. By default it becomes a dead letter after 10 attempts over 5 minutes.
//!
//! # Probes
//!
//! * A group that has not failed is sent during the backoff.
//! * The oldest spooled event of another group is sent once every group in memory has failed. No backlog moves before
//!   it succeeds, so an outage stays in the main queue.
//! * New requests take the place of one that has failed twice until one succeeds, unless delivery is ordered.
//! * A later event, the *canary*, is sent right after a failure, if no concurrent request can show the difference: once
//!   after server errors have narrowed a request to one event, and in ordered delivery after each failure, by default
//!   from 15 seconds on.

use std::collections::{HashSet, VecDeque};
use std::time::Duration;

use super::DeliveryOptions;
use super::batcher::Batcher;
use crate::base::sorting::SharedSort as _;
use crate::pipeline::sinks::shared::network_sink::in_flight::InFlightBatch;
use crate::pipeline::sinks::shared::network_sink::{
    FrameRange, NetworkSink, Request, RequestError, RequestFrame, SinkResponse,
};
use crate::pipeline::sinks::shared::{FrameResult, Rejection};

mod refusals;
mod routes;
mod suspects;

use refusals::Refusals;
pub(super) use refusals::{WitnessPlace, index_from_end, is_about_content};
use routes::Routes;
pub(super) use routes::{FailingGroup, GroupKey, MAX_QUEUES, group_key};
use suspects::{Suspects, Suspicion};
use tokio::time::Instant;

/// Failed attempts before a request is split.
const ATTEMPTS_BEFORE_SPLIT: u32 = 3;

/// Failed attempts after which a request lets new ones go first, unless delivery is ordered.
const ATTEMPTS_BEFORE_YIELD: u32 = 2;

/// Number of failing requests at which no further events are needed for comparison.
const MAX_FAILING_REQUESTS: usize = 16;

/// Minimum backoff after a destination denied access.
const DENIED_BACKOFF: Duration = Duration::from_secs(5);

/// Maximum backoff while bisecting.
const MAX_BISECT_BACKOFF: Duration = Duration::from_secs(1);

/// Failures without a response before the spool is searched for another group. They are more likely an outage.
const UNANSWERED_FAILURES: u32 = 5;

/// How many events each canary skips, because poison events come in runs.
const CANARY_DISTANCES: [usize; 8] = [0, 1, 2, 4, 8, 32, 128, 1024];

/// Repeated canaries start after the time for giving up on a suspect, divided by this.
const CANARY_DELAY_DIVISOR: u32 = 20;

/// A slower failure gets no such canary, which could still be in flight when the outage ends.
const MAX_FAILURE_LATENCY: Duration = Duration::from_secs(2);

const TOO_BUSY: &str = "the destination is too busy to accept any event";

/// The number of a spool entry, and the index of an event in it.
pub(super) type SpooledEvent = (u64, u32);

/// The result of sending a request once.
pub(super) type AttemptResult = Result<SinkResponse, RequestError>;

/// A request to send once. It returns to [`Dispatcher::record`] with its result.
#[derive(Debug)]
pub(super) struct Attempt {
    pub(super) request: Request,
    role: Role,
    sent_at: Instant,
    /// Its place among the dispatcher's attempts, from 1.
    number: u64,
    /// Whether its group had stored another event since the request's first refusal.
    has_witness: bool,
}

/// Why a request is sent.
#[derive(Clone, Copy, Debug)]
enum Role {
    /// It is the request's turn.
    Regular,
    /// A probe with a later event, taken from this index of the retries. It follows a failure at once, so an outage is
    /// unlikely to end in between and let it overtake.
    Canary(usize),
    /// A probe with an unread spooled event of another group. The event stays in the spool unless it is stored.
    Lookahead(SpooledEvent),
    /// The retry of a single event that fails while other requests succeed.
    Suspect(Suspicion),
    /// A probe with another event of a refused event's group, from memory or unread from the spool.
    Witness(Option<SpooledEvent>),
}

/// A decision for the queue to carry out.
#[derive(Debug)]
pub(super) enum Verdict {
    /// Acknowledge these events.
    Stored(Vec<FrameRange>),
    /// Acknowledge this event in the spool.
    StoredUnread(SpooledEvent),
    /// The events are at fault: write their dead letters.
    EventFails(Request, Rejection),
    /// The group is at fault: open a queue for it.
    GroupFails(FailingGroup),
    /// Pass these events to the queue of their failing group.
    Moved(GroupKey, Vec<FrameRange>),
    /// The destination is at fault, as far as is known: spill, and report this reason.
    DestinationFails(String),
    /// The destination has processed a request: end the outage, if there is one.
    DestinationWorks,
    /// Some events need another attempt: count it.
    Retried,
}

/// The events that the queue wants to have sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Demand {
    /// All events. Partial requests wait for more.
    Linger,
    /// All events, without waiting.
    Flush,
    /// Like `Flush`, but the suspects are left for the next run.
    Finish,
}

/// What the results since the destination last processed a request show.
#[derive(Debug, Default)]
struct Outage {
    /// Consecutive failures; zero if the destination works.
    failures: u32,
    phase: Phase,
    is_canary_due: bool,
    /// Number of canaries sent, which selects the distance of the next.
    canaries: usize,
    is_lookahead_due: bool,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Phase {
    /// Requests are retried unchanged.
    #[default]
    Retrying,
    /// The server answers with errors, and no concurrent request shows why. The first request is halved down to one
    /// event, which a canary follows.
    Bisecting,
    /// That canary failed too, so requests are retried unchanged for the rest of the outage.
    Confirmed,
    /// The destination refuses the first event and all witnesses. That event is retried, and followed by new witnesses.
    Refused,
}

/// What a response tells about the cause of its failure.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Cause {
    /// Nothing; it may be a poison event.
    Unknown,
    /// There was no response, or the server was busy, and no event can be the cause.
    Unavailable,
    /// The server asked for this delay.
    Throttled(Duration),
    Denied,
    /// The server will never accept one of the events.
    Rejected,
    /// The server refuses one of the events, or any event.
    Refused,
}

/// An attempt that stored nothing.
type Failure = (Cause, Rejection);

/// The unsent and failed events of one queue.
pub(super) struct Dispatcher<'a> {
    sink: &'a dyn NetworkSink,
    options: &'a DeliveryOptions,
    /// The source of retry delays, which are random.
    pub(super) retry_delay: fn(&DeliveryOptions, Option<Duration>, u32) -> Duration,
    batcher: Batcher,
    /// Requests to retry, in order.
    retries: VecDeque<Request>,
    suspects: Suspects,
    refusals: Refusals,
    /// The number of started attempts.
    attempts: u64,
    routes: Routes<'a>,
    in_flight: usize,
    outage: Outage,
    /// End of the current backoff.
    resume_at: Instant,
    /// Request groups that have failed since the last success, with the reason and the end of the backoff.
    failed_groups: Vec<(String, String, Instant)>,
    /// The last two request groups that succeeded, and when; the latest first.
    successes: Vec<(String, Instant)>,
    verdicts: VecDeque<Verdict>,
}

impl<'a> Dispatcher<'a> {
    /// Creates the dispatcher of a sink's main queue.
    pub(super) fn new(sink: &'a dyn NetworkSink, options: &'a DeliveryOptions, now: Instant) -> Self {
        Dispatcher {
            sink,
            options,
            retry_delay: DeliveryOptions::retry_delay,
            batcher: Batcher::new(options),
            retries: VecDeque::new(),
            suspects: Suspects::new(options.in_flight),
            refusals: Refusals::default(),
            attempts: 0,
            routes: Routes::new(sink, sink.delivery().has_groups),
            in_flight: 0,
            outage: Outage::default(),
            resume_at: now,
            failed_groups: Vec::new(),
            successes: Vec::new(),
            verdicts: VecDeque::new(),
        }
    }

    /// Creates the dispatcher of a group's queue, and routes the group's events there. With `failed_until`, it starts
    /// in a backoff.
    pub(super) fn for_group(&mut self, key: GroupKey, failed_until: Option<Instant>, now: Instant) -> Self {
        self.routes.open(key);
        let may_be_refused = failed_until.is_some() && self.refusals.earliest_retry().is_some();
        let phase = if may_be_refused { Phase::Refused } else { Phase::Retrying };
        Dispatcher {
            routes: Routes::new(self.sink, false),
            retry_delay: self.retry_delay,
            outage: Outage { failures: u32::from(failed_until.is_some()), phase, ..Outage::default() },
            ..Dispatcher::new(self.sink, self.options, failed_until.unwrap_or(now))
        }
    }

    /// Stops routing events to a group's queue.
    pub(super) fn close_group(&mut self, key: GroupKey) {
        self.routes.close(key);
    }

    /// Adds events to send.
    pub(super) fn add(&mut self, parts: Vec<FrameRange>, now: Instant) {
        for part in self.reroute(parts) {
            self.batcher.add(&part.batch, part.from, part.to, now);
            if self.outage.phase == Phase::Refused
                && let Some(time) = self.refusals.earliest_retry()
            {
                self.resume_at = self.resume_at.min(time);
            }
        }
    }

    /// See [`Batcher::paced_time`].
    pub(super) fn paced_time(&self, batch: &InFlightBatch, now: Instant) -> Instant {
        self.batcher.paced_time(batch, now)
    }

    /// Removes the oldest verdict.
    pub(super) fn next_verdict(&mut self) -> Option<Verdict> {
        self.verdicts.pop_front()
    }

    /// Removes the oldest request that is neither in flight nor a suspect.
    pub(super) fn take_oldest(&mut self, now: Instant) -> Option<Request> {
        self.retries.pop_front().or_else(|| self.batcher.next(now, true))
    }

    /// Ends every backoff by this time.
    pub(super) fn retry_by(&mut self, time: Instant) {
        self.resume_at = self.resume_at.min(time);
        self.suspects.retry_by(time);
    }

    /// Number of attempts without a result.
    pub(super) fn in_flight(&self) -> usize {
        self.in_flight
    }

    /// Whether the concurrency limit allows another attempt.
    pub(super) fn has_free_slot(&self) -> bool {
        let is_probing = self.is_failing() || self.refusals.is_inquiring();
        self.in_flight < if is_probing { 1 } else { self.options.in_flight }
    }

    /// Whether the destination is blamed.
    pub(super) fn is_failing(&self) -> bool {
        self.outage.failures > 0
    }

    /// Whether the destination is blamed, and no search for a poison event is about to change that.
    pub(super) fn is_waiting_for_recovery(&self) -> bool {
        self.is_failing() && self.outage.phase != Phase::Bisecting
    }

    /// Whether no request waits, except for suspects.
    pub(super) fn is_empty(&self) -> bool {
        self.retries.is_empty() && self.batcher.is_empty() && !self.refusals.is_inquiring()
    }

    /// Whether suspects wait or are in flight.
    pub(super) fn has_suspects(&self) -> bool {
        !self.suspects.is_empty()
    }

    /// Whether further events are needed, because only a few requests wait and all of them keep failing.
    pub(super) fn needs_events(&self) -> bool {
        (self.batcher.is_empty() || self.options.fills_requests && !self.batcher.has_full())
            && self.retries.len() < MAX_FAILING_REQUESTS
            && self.retries.iter().all(|request| request.attempts >= ATTEMPTS_BEFORE_YIELD)
    }

    /// The size of the requests that wait for more events.
    pub(super) fn partial_bytes(&self) -> usize {
        self.batcher.partial_bytes()
    }

    /// Time of the last full or partial success.
    pub(super) fn succeeded_at(&self) -> Option<Instant> {
        self.successes.first().map(|(_, at)| *at)
    }

    /// When [`Dispatcher::next`] may have an attempt without a new result. `can_add` tells that events are at hand.
    pub(super) fn next_due(&self, demand: Demand, can_add: bool, now: Instant) -> Option<Instant> {
        let pending = (can_add || !self.is_empty() && now < self.resume_at).then_some(now);
        let suspect = self.suspects.next_retry_at().filter(|_| demand != Demand::Finish);
        let due = [pending, self.batcher.linger_deadline(), suspect].into_iter().flatten().min()?;
        self.has_free_slot().then(|| due.max(self.resume_at))
    }

    /// Whether a request group has failed since the last success.
    pub(super) fn has_failed(&self, group: &str) -> bool {
        self.failed_groups.iter().any(|(failed, ..)| failed == group)
    }

    /// Whether the frame's group has its own queue.
    pub(super) fn is_routed(&self, group: &str, frame: &RequestFrame<'_>) -> bool {
        self.routes.queue_of(group, frame).is_some()
    }

    /// Whether every group in memory has failed, so that the queue should offer a spooled event of another one.
    pub(super) fn needs_lookahead(&self) -> bool {
        let mut groups = self.retries.iter().map(Request::group).chain(self.batcher.groups());
        let is_due = self.outage.is_lookahead_due && !self.outage.is_canary_due;
        is_due && self.has_free_slot() && groups.all(|group| self.has_failed(group))
    }

    /// Ends the search that [`Dispatcher::needs_lookahead`] asked for, until the next failure. Starts an attempt with
    /// the event, if one was found.
    pub(super) fn look_ahead(
        &mut self,
        found: Option<(Request, SpooledEvent)>,
        now: Instant,
    ) -> Option<Attempt> {
        self.outage.is_lookahead_due = false;
        found.map(|(request, event)| self.start(request, Role::Lookahead(event), now))
    }

    /// Starts the next attempt, if one is due.
    pub(super) fn next(&mut self, demand: Demand, now: Instant) -> Option<Attempt> {
        if !self.has_free_slot() {
            return None;
        }
        let (mut request, role) = self.take_canary(now).or_else(|| self.take_due(demand, now))?;
        if let Some(indices) = self.sink.first_part(&request) {
            let rest;
            [request, rest] = request.partition(&indices);
            self.retries.insert(if let Role::Canary(at) = role { at } else { 0 }, rest);
        }
        Some(self.start(request, role, now))
    }

    fn start(&mut self, mut request: Request, role: Role, now: Instant) -> Attempt {
        self.in_flight += 1;
        self.attempts += 1;
        request.first_sent_at.get_or_insert(now);
        let has_witness = self.refusals.has_witness(&request);
        Attempt { request, role, sent_at: now, number: self.attempts, has_witness }
    }

    fn take_due(&mut self, demand: Demand, now: Instant) -> Option<(Request, Role)> {
        if now < self.resume_at {
            return Some((self.take_untried_group(now)?, Role::Regular));
        }
        if demand != Demand::Finish
            && let Some((request, suspicion)) = self.suspects.next(now)
        {
            return Some((request, Role::Suspect(suspicion)));
        }
        let flush = demand != Demand::Linger || self.is_failing();
        // The result of a new request shows whether the failing one or the destination is at fault.
        let yields = self.is_failing()
            && !self.is_ordered()
            && self.outage.phase != Phase::Refused
            && self.retries.front().is_some_and(|first| first.attempts >= ATTEMPTS_BEFORE_YIELD);
        let retry = self.retries.pop_front_if(|_| !yields);
        let request = retry.or_else(|| self.batcher.next(now, flush)).or_else(|| self.retries.pop_front())?;
        Some((request, Role::Regular))
    }

    /// One group's backoff does not delay groups that have not failed.
    fn take_untried_group(&mut self, now: Instant) -> Option<Request> {
        if !(1..MAX_QUEUES).contains(&self.failed_groups.len()) {
            return None;
        }
        let is_untried = |group: &str| self.failed_groups.iter().all(|(failed, ..)| failed != group);
        match self.retries.iter().position(|request| is_untried(request.group())) {
            Some(at) => self.retries.remove(at),
            None => self.batcher.next_matching(now, true, is_untried),
        }
    }

    /// Takes one event behind the first request, if a canary is due. A request that was already sent is taken whole,
    /// because splitting would change its idempotency key.
    fn take_canary(&mut self, now: Instant) -> Option<(Request, Role)> {
        if !std::mem::take(&mut self.outage.is_canary_due) || self.retries.is_empty() {
            return None;
        }
        let (mut at, mut skip) = (1, CANARY_DISTANCES[self.outage.canaries % CANARY_DISTANCES.len()]);
        loop {
            if at == self.retries.len() {
                let Some(next) = self.batcher.next(now, true) else { break };
                self.retries.push_back(next);
            }
            if let Some(rest) = skip.checked_sub(self.retries[at].len()) {
                (at, skip) = (at + 1, rest);
                continue;
            }
            let request = self.retries.remove(at)?;
            if request.len() == 1 || request.attempts > 0 {
                self.outage.canaries += 1;
                return Some((request, Role::Canary(at)));
            }
            self.halve(request, at);
        }
        // Too few events wait, so the search starts over.
        self.outage.canaries = 0;
        self.end_bisecting(Phase::Retrying);
        None
    }

    /// Takes the result of an attempt. Its consequences follow from [`Dispatcher::next_verdict`].
    pub(super) fn record(&mut self, mut attempt: Attempt, result: AttemptResult, now: Instant) {
        self.in_flight -= 1;
        attempt.request.attempts += 1;
        if let Role::Suspect(_) = attempt.role {
            self.suspects.finish_attempt();
        }
        self.record_evidence(&mut attempt, &result);
        match (attempt.role, result.map_err(|error| self.classify(error))) {
            (Role::Witness(_), Err(failure)) => self.record_failed_witness(&attempt.request, failure, now),
            (Role::Lookahead(event) | Role::Witness(Some(event)), result) => {
                self.record_lookahead(&attempt.request, event, result, now);
            }
            (_, Ok(SinkResponse::AllStored)) => {
                self.record_success(attempt.request.group(), now);
                self.verdicts.push_back(Verdict::Stored(attempt.request.parts));
            }
            (_, Ok(SinkResponse::Each { results, after })) => self.record_each(attempt, &results, after, now),
            (_, Ok(SinkResponse::Stopped { stored })) => self.record_stop(attempt.request, stored, now),
            (_, Err((Cause::Rejected, rejection))) => {
                self.end_outage(now);
                match attempt.request.len() {
                    1 => self.verdicts.push_back(Verdict::EventFails(attempt.request, rejection)),
                    _ => self.halve(attempt.request, 0),
                }
            }
            (_, Err((Cause::Refused, rejection))) => self.record_refusal(attempt, rejection),
            (_, Err(failure)) => self.record_failure(attempt, failure, now),
        }
        self.move_blamed_groups(now);
    }

    /// Moves the waiting events of newly blamed groups to their queues, in order.
    fn move_blamed_groups(&mut self, now: Instant) {
        if let Some(opened) = self.routes.take_changes() {
            self.verdicts.extend(opened.into_iter().map(Verdict::GroupFails));
            let retries = std::mem::take(&mut self.retries);
            self.retries = retries.into_iter().filter_map(|request| self.reroute_request(request)).collect();
            let parts = self.batcher.take_all();
            self.add(parts, now);
        }
    }

    fn classify(&self, error: RequestError) -> Failure {
        let (cause, status, reason) = match error {
            RequestError::Retryable { reason, after } => (self.cause(after, true), None, reason),
            RequestError::ServerError { status, reason } => (Cause::Unknown, Some(status), reason),
            RequestError::Denied { reason } => (Cause::Denied, None, reason),
            RequestError::TooLarge { reason } => (Cause::Rejected, Some(413), reason),
            RequestError::Rejected { status, reason } if !is_about_content(self.sink, status) => {
                (Cause::Refused, status, reason)
            }
            RequestError::Rejected { status, reason } => (Cause::Rejected, status, reason),
        };
        (cause, Rejection { status, reason })
    }

    /// The cause of a retryable failure, from its requested delay and whether it is an error.
    fn cause(&self, after: Option<Duration>, is_error: bool) -> Cause {
        let may_be_poison = is_error && self.sink.delivery().may_have_poison_events;
        after.map_or(if may_be_poison { Cause::Unknown } else { Cause::Unavailable }, Cause::Throttled)
    }

    /// A rejection also shows that the destination works.
    fn record_lookahead(
        &mut self,
        request: &Request,
        event: SpooledEvent,
        result: Result<SinkResponse, Failure>,
        now: Instant,
    ) {
        match result {
            Ok(SinkResponse::AllStored) => self.verdicts.push_back(Verdict::StoredUnread(event)),
            Ok(SinkResponse::Each { results, .. }) => match results.first() {
                Some(FrameResult::Stored) => self.verdicts.push_back(Verdict::StoredUnread(event)),
                Some(FrameResult::Rejected(_)) => {}
                _ => return,
            },
            Ok(SinkResponse::Stopped { .. }) | Err((Cause::Rejected | Cause::Refused, _)) => {}
            Err(_) => return,
        }
        self.record_success(request.group(), now);
    }

    /// Handles a request that was stored up to an invalid event.
    fn record_stop(&mut self, request: Request, stored: usize, now: Instant) {
        self.record_success(request.group(), now);
        let [done, rest] = request.split_at(stored);
        self.verdicts.push_back(Verdict::Stored(done.parts));

        // Without halving, many invalid events would make the resent bytes grow with the square of the request.
        let [invalid, unread] = rest.split_at(1);
        let [first, second] = unread.halves();
        for request in [second, first, invalid] {
            if !request.is_empty() {
                self.retries.push_front(request);
            }
        }
    }

    /// Handles a response with a result per event.
    fn record_each(
        &mut self,
        attempt: Attempt,
        results: &[FrameResult],
        after: Option<Duration>,
        now: Instant,
    ) {
        let request = &attempt.request;
        // The retry groups with a final result, and the events without one.
        let (mut working, mut stored, mut left) = (HashSet::new(), Vec::new(), Vec::new());
        let runs = request.parts_by_result(results);
        for (part, result) in &runs {
            match result {
                FrameResult::Stored => stored.push(part.clone()),
                FrameResult::Rejected(rejection) => {
                    let rejected = request.with_parts(vec![part.clone()]);
                    self.verdicts.push_back(Verdict::EventFails(rejected, rejection.clone()));
                }
                FrameResult::Busy => left.push((part, None)),
                FrameResult::Retry(error) => left.push((part, Some(error))),
            }
        }
        let is_success = left.len() < runs.len();
        let are_errors = left.iter().all(|(_, error)| error.is_some());
        if is_success {
            self.verdicts.push_back(Verdict::Stored(stored));
            self.record_success(request.group(), now);
            if left.is_empty() {
                return;
            }
            let finished =
                runs.iter().filter(|(_, run)| matches!(run, FrameResult::Stored | FrameResult::Rejected(_)));
            let frames = finished.flat_map(|(part, _)| part.frames());
            working.extend(frames.map(|frame| self.sink.retry_group(&frame)));
        } else if !are_errors || !self.routes.is_enabled() || matches!(attempt.role, Role::Suspect(_)) {
            let error = left.iter().find_map(|(_, error)| error.cloned());
            let rejection = error.unwrap_or_else(|| Rejection::from_reason(TOO_BUSY));
            return self.record_failure(attempt, (self.cause(after, are_errors), rejection), now);
        }
        // The destination responds. Groups without a final result are at fault, and so are events with repeated errors.
        self.verdicts.push_back(Verdict::Retried);
        let until = now + (self.retry_delay)(self.options, after, request.attempts);
        let may_suspect = is_success
            && self.sink.delivery().may_have_poison_events
            && request.attempts >= ATTEMPTS_BEFORE_SPLIT;
        let mut rest = Vec::new();
        for (part, error) in left {
            let reason = error.map_or(TOO_BUSY, |error| &error.reason);
            for at in part.from..part.to {
                let frame = part.batch.frame(at);
                let is_routed = !working.contains(self.sink.retry_group(&frame))
                    && self.routes.assign(request.group(), &frame, reason, until);
                if !is_routed && may_suspect && error.is_some() && self.suspects.has_capacity() {
                    self.suspects.add(request.excerpt(&part.batch, at), until, now);
                    continue;
                }
                FrameRange::push(&mut rest, &part.batch, at);
                if !is_routed {
                    self.resume_at = until;
                }
            }
        }
        if !rest.is_empty() {
            self.requeue(request.with_parts(rest), attempt.role);
        }
    }

    /// A success shows that the destination works, so other groups that failed before it are at fault.
    fn record_success(&mut self, group: &str, now: Instant) {
        self.end_outage(now);
        self.successes.retain(|(other, _)| other != group);
        self.successes.truncate(1);
        self.successes.insert(0, (group.to_owned(), now));
        for (failed, reason, until) in self.failed_groups.drain(..).filter(|(failed, ..)| failed != group) {
            for request in self.retries.iter().filter(|request| request.group() == failed) {
                self.routes.assign_all(request, &reason, until);
            }
        }
    }

    fn end_outage(&mut self, now: Instant) {
        (self.outage, self.resume_at) = (Outage::default(), now);
        self.verdicts.push_back(Verdict::DestinationWorks);
    }

    /// Decides who is at fault for an attempt that stored nothing.
    fn record_failure(&mut self, attempt: Attempt, (cause, rejection): Failure, now: Instant) {
        self.verdicts.push_back(Verdict::Retried);
        // The group may have been given its own queue while the request was in flight.
        let Some(request) = self.reroute_request(attempt.request) else { return };
        let other_group_works =
            self.successes.iter().any(|(group, at)| group != request.group() && *at > attempt.sent_at);
        let fails_alone = cause == Cause::Unknown
            && request.attempts >= ATTEMPTS_BEFORE_SPLIT
            && self.succeeded_at() > request.first_sent_at;
        match attempt.role {
            Role::Suspect(mut suspicion) => {
                let patience = self.options.give_up_after;
                if cause == Cause::Unknown && suspicion.count_failure(self.succeeded_at(), patience, now) {
                    return self.verdicts.push_back(Verdict::EventFails(request, rejection));
                }
                // Uncounted attempts also increase the backoff.
                let retry_at = now + self.delay(Cause::Unknown, request.attempts);
                self.suspects.retry(request, suspicion, retry_at);
            }
            Role::Canary(_) => {
                // The backoff of the first request continues.
                if let Cause::Throttled(delay) = cause {
                    self.resume_at = self.resume_at.max(now + delay);
                }
                self.end_bisecting(Phase::Confirmed);
                self.requeue(request, attempt.role);
                let first = self.retries[0].group().to_owned();
                self.end_turn(&first);
            }
            _ if other_group_works && self.routes.is_enabled() => {
                let until = now + self.delay(cause, 1);
                if !self.routes.assign_all(&request, &rejection.reason, until) {
                    self.resume_at = until;
                }
                self.requeue(request, attempt.role);
            }
            _ if fails_alone && request.len() > 1 => self.halve(request, 0),
            _ if fails_alone && self.suspects.has_capacity() => {
                let suspect = request.excerpt(&request.parts[0].batch, request.parts[0].from);
                self.suspects.add(suspect, now + self.delay(cause, 1), now);
            }
            _ => self.blame_destination(Attempt { request, ..attempt }, (cause, rejection), now),
        }
    }

    /// Backs off, and plans the probes that could shift the blame.
    fn blame_destination(&mut self, attempt: Attempt, (cause, rejection): Failure, now: Instant) {
        let Attempt { request, sent_at, .. } = attempt;
        let group = request.group().to_owned();
        self.outage.failures = self.outage.failures.saturating_add(1);
        let mut delay = self.delay(cause, self.outage.failures);
        let is_alone = self.is_ordered() || self.is_empty() && self.in_flight == 0;
        let is_server_error = cause == Cause::Unknown && rejection.status.is_some();
        if cause == Cause::Refused {
            self.outage.phase = Phase::Refused;
        } else if self.outage.phase == Phase::Refused {
            self.outage.phase = Phase::Retrying;
        } else if !is_server_error {
            self.end_bisecting(Phase::Retrying);
        } else if is_alone && self.outage.phase == Phase::Retrying {
            self.outage.phase = Phase::Bisecting;
        }
        let is_bisecting = self.outage.phase == Phase::Bisecting;
        if is_bisecting {
            delay = delay.min(MAX_BISECT_BACKOFF);
        }
        self.resume_at = now + delay;
        if self.routes.is_enabled() {
            if !self.has_failed(&group) && self.failed_groups.len() < MAX_QUEUES {
                self.failed_groups.push((group.clone(), rejection.reason.clone(), self.resume_at));
            }
            let has_response =
                rejection.status.is_some() || matches!(cause, Cause::Throttled(_) | Cause::Denied);
            self.outage.is_lookahead_due =
                !group.is_empty() && (has_response || self.outage.failures >= UNANSWERED_FAILURES);
        }
        self.verdicts.push_back(Verdict::DestinationFails(rejection.reason));
        if is_bisecting && request.attempts >= ATTEMPTS_BEFORE_SPLIT {
            self.outage.is_canary_due = request.len() == 1;
            return match request.len() {
                1 => self.retries.push_front(request),
                _ => self.halve(request, 0),
            };
        }
        let canary_delay = self.options.give_up_after / CANARY_DELAY_DIVISOR;
        self.outage.is_canary_due = cause == Cause::Unknown
            && self.is_ordered()
            && !is_bisecting
            && request.first_sent_at.is_some_and(|first| now - first >= canary_delay)
            && now - sent_at < MAX_FAILURE_LATENCY;
        self.requeue(request, Role::Regular);
        if !is_bisecting && !self.outage.is_canary_due {
            self.end_turn(&group);
        }
    }

    fn end_bisecting(&mut self, next: Phase) {
        if self.outage.phase == Phase::Bisecting {
            self.outage.phase = next;
        }
    }

    /// Groups take turns, because an outage may end for only some of them.
    fn end_turn(&mut self, group: &str) {
        self.retries.make_contiguous().shared_sort_by_key(|request| request.group() == group);
    }

    /// How long to wait before the next attempt.
    fn delay(&self, cause: Cause, failures: u32) -> Duration {
        let backoff = |requested| (self.retry_delay)(self.options, requested, failures);
        match cause {
            Cause::Unknown | Cause::Unavailable | Cause::Rejected | Cause::Refused => backoff(None),
            Cause::Throttled(requested) => backoff(Some(requested)),
            Cause::Denied => backoff(None).max(DENIED_BACKOFF.min(self.options.max_backoff)),
        }
    }

    fn is_ordered(&self) -> bool {
        self.options.in_flight == 1
    }

    /// Puts a request back: in its place if delivery is ordered, else after other retries, which may succeed.
    fn requeue(&mut self, mut request: Request, role: Role) {
        // In an outage every request may get its turn, and their bodies would double the memory.
        if !self.is_ordered() && self.retries.len() >= self.options.in_flight {
            request.release_body();
        }
        match role {
            Role::Canary(at) => self.retries.insert(at.min(self.retries.len()), request),
            _ if self.is_ordered() || self.outage.phase == Phase::Refused => self.retries.push_front(request),
            _ => self.retries.push_back(request),
        }
    }

    /// Inserts the halves of a request at an index of the retries.
    fn halve(&mut self, request: Request, at: usize) {
        request.halves().into_iter().rev().for_each(|half| self.retries.insert(at, half));
    }

    /// Moves the events of groups that have their own queues. Returns the others.
    fn reroute(&mut self, parts: Vec<FrameRange>) -> Vec<FrameRange> {
        let (rest, moved) = self.routes.split(parts);
        self.verdicts.extend(moved.into_iter().map(|(key, parts)| Verdict::Moved(key, parts)));
        rest
    }

    fn reroute_request(&mut self, request: Request) -> Option<Request> {
        let rest = self.reroute(request.parts.clone());
        match rest.iter().map(FrameRange::len).sum::<usize>() {
            0 => None,
            all if all == request.len() => Some(request),
            _ => Some(request.with_parts(rest)),
        }
    }
}
