//! Decides what a queue sends next, and whether the destination, a group or an event is at fault when that fails.
//!
//! * A failure alone blames the destination. Only the success of another request can blame a group or an event, so an
//!   outage produces no dead letters.
//! * While the destination is blamed, one request at a time is sent, and probes look for such a success: a group that
//!   has not failed, or a later event.
//! * Every event that enters leaves in exactly one [`Verdict`].
//! * With one request in flight, events of a group keep their order, except for canaries and suspects.
//!
//! The dispatcher has no clock and performs no I/O.

use std::collections::{HashSet, VecDeque};
use std::time::{Duration, Instant};

use super::DeliveryOptions;
use super::batcher::Batcher;
use crate::output::network_sink::{
    FrameRange, NetworkSink, Request, RequestError, RequestFrame, SinkResponse,
};
use crate::output::{FrameResult, Rejection};

mod routes;
mod suspects;

use routes::{Assignment, Routes};
pub(super) use routes::{GroupKey, MAX_QUEUES};
use suspects::{Suspects, Suspicion};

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

/// A request to send once. It returns to [`Dispatcher::record`] with its result.
#[derive(Debug)]
pub(super) struct Attempt {
    pub(super) request: Request,
    role: Role,
    sent_at: Instant,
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

/// A group that fails while others succeed.
#[derive(Debug)]
pub(super) struct FailingGroup {
    pub(super) key: GroupKey,
    /// See [`NetworkSink::group_name`].
    pub(super) name: Option<String>,
    pub(super) backoff: Backoff,
}

/// The reason for a failure, and the earliest time to retry.
#[derive(Clone, Debug)]
pub(super) struct Backoff {
    pub(super) reason: String,
    pub(super) until: Instant,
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
}

/// An attempt that stored nothing.
struct Failure {
    rejection: Rejection,
    cause: Cause,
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
}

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
    /// `None` if groups cannot get queues of their own.
    routes: Option<Routes<'a>>,
    in_flight: usize,
    outage: Outage,
    /// End of the current backoff.
    resume_at: Instant,
    /// Request groups that have failed since the last success.
    failed_groups: Vec<(String, Backoff)>,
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
            routes: sink.has_groups().then(|| Routes::new(sink)),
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
        self.routes.get_or_insert_with(|| Routes::new(self.sink)).open(key);
        Dispatcher {
            routes: None,
            retry_delay: self.retry_delay,
            outage: Outage { failures: u32::from(failed_until.is_some()), ..Outage::default() },
            ..Dispatcher::new(self.sink, self.options, failed_until.unwrap_or(now))
        }
    }

    /// Stops routing events to a group's queue.
    pub(super) fn close_group(&mut self, key: GroupKey) {
        self.routes.iter_mut().for_each(|routes| routes.close(key));
    }

    /// Adds events to send.
    pub(super) fn add(&mut self, parts: Vec<FrameRange>, now: Instant) {
        for part in self.reroute(parts) {
            self.batcher.add(&part.batch, part.from, part.to, now);
        }
    }

    /// Removes the oldest verdict.
    pub(super) fn next_verdict(&mut self) -> Option<Verdict> {
        self.verdicts.pop_front()
    }

    /// Removes the oldest request that is neither in flight nor a suspect.
    pub(super) fn take_oldest(&mut self, now: Instant) -> Option<Request> {
        self.retries.pop_front().or_else(|| self.batcher.next(now, true))
    }

    /// Number of attempts without a result.
    pub(super) fn in_flight(&self) -> usize {
        self.in_flight
    }

    /// Whether the concurrency limit allows another attempt.
    pub(super) fn has_free_slot(&self) -> bool {
        self.in_flight < if self.is_failing() { 1 } else { self.options.in_flight }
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
        self.retries.is_empty() && self.batcher.is_empty()
    }

    /// Whether suspects wait or are in flight.
    pub(super) fn has_suspects(&self) -> bool {
        !self.suspects.is_empty()
    }

    /// Whether further events are needed, because only a few requests wait and all of them keep failing.
    pub(super) fn needs_events(&self) -> bool {
        self.batcher.is_empty()
            && self.retries.len() < MAX_FAILING_REQUESTS
            && self.retries.iter().all(|request| request.attempts >= ATTEMPTS_BEFORE_YIELD)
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
        self.failed_groups.iter().any(|(failed, _)| failed == group)
    }

    /// Whether the frame's group has its own queue.
    pub(super) fn is_routed(&self, group: &str, frame: &RequestFrame<'_>) -> bool {
        self.routes.as_ref().is_some_and(|routes| routes.queue_of(group, frame).is_some())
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
        let (request, role) = self.take_canary(now).or_else(|| self.take_due(demand, now))?;
        Some(self.start(request, role, now))
    }

    fn start(&mut self, mut request: Request, role: Role, now: Instant) -> Attempt {
        self.in_flight += 1;
        request.first_sent_at.get_or_insert(now);
        Attempt { request, role, sent_at: now }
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
        let yields = !self.is_ordered()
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
        let is_untried = |group: &str| self.failed_groups.iter().all(|(failed, _)| failed != group);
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
    pub(super) fn record(
        &mut self,
        mut attempt: Attempt,
        result: Result<SinkResponse, RequestError>,
        now: Instant,
    ) {
        self.in_flight -= 1;
        attempt.request.attempts += 1;
        match attempt.role {
            Role::Lookahead(event) => return self.record_lookahead(&attempt.request, event, result, now),
            Role::Suspect(_) => self.suspects.finish_attempt(),
            Role::Regular | Role::Canary(_) => {}
        }
        let (status, reason, cause) = match result {
            Ok(SinkResponse::AllStored) => {
                self.record_success(attempt.request.group(), now);
                return self.verdicts.push_back(Verdict::Stored(attempt.request.parts));
            }
            Ok(SinkResponse::Each { results, after }) => {
                return self.record_each(attempt, &results, after, now);
            }
            Err(RequestError::TooLarge { reason }) => {
                return self.record_rejection(attempt.request, Rejection { status: Some(413), reason }, now);
            }
            Err(RequestError::Rejected { status, reason }) => {
                return self.record_rejection(attempt.request, Rejection { status, reason }, now);
            }
            Err(RequestError::Retryable { reason, after }) => {
                (None, reason, after.map_or(self.unexplained(), Cause::Throttled))
            }
            Err(RequestError::ServerError { status, reason }) => (Some(status), reason, Cause::Unknown),
            Err(RequestError::Denied { reason }) => (None, reason, Cause::Denied),
        };
        self.record_failure(attempt, Failure { rejection: Rejection { status, reason }, cause }, now);
    }

    /// The cause of a failure that the response does not explain.
    fn unexplained(&self) -> Cause {
        if self.sink.may_have_poison_events() { Cause::Unknown } else { Cause::Unavailable }
    }

    /// A rejection also shows that the destination works.
    fn record_lookahead(
        &mut self,
        request: &Request,
        event: SpooledEvent,
        result: Result<SinkResponse, RequestError>,
        now: Instant,
    ) {
        match result {
            Ok(SinkResponse::AllStored) => self.verdicts.push_back(Verdict::StoredUnread(event)),
            Ok(SinkResponse::Each { results, .. }) => match results.first() {
                Some(FrameResult::Stored) => self.verdicts.push_back(Verdict::StoredUnread(event)),
                Some(FrameResult::Rejected(_)) => {}
                _ => return,
            },
            Err(RequestError::Rejected { .. } | RequestError::TooLarge { .. }) => {}
            Err(_) => return,
        }
        self.record_success(request.group(), now);
    }

    /// Bisects a rejected request down to the event at fault.
    fn record_rejection(&mut self, request: Request, rejection: Rejection, now: Instant) {
        self.end_outage(now);
        match request.len() {
            1 => self.verdicts.push_back(Verdict::EventFails(request, rejection)),
            _ => self.halve(request, 0),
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
        let (mut stored, mut left) = (Vec::new(), Vec::new());
        for (part, result) in request.parts_by_result(results) {
            match result {
                FrameResult::Stored => stored.push(part),
                FrameResult::Rejected(rejection) => self
                    .verdicts
                    .push_back(Verdict::EventFails(request.with_parts(vec![part]), rejection.clone())),
                FrameResult::Busy => left.push((part, None)),
                FrameResult::Retry(error) => left.push((part, Some(error))),
            }
        }
        if left.iter().map(|(part, _)| part.len()).sum::<usize>() == request.len() {
            let error = left.iter().find_map(|(_, error)| error.cloned());
            let rejection = error.unwrap_or_else(|| Rejection::from_reason(TOO_BUSY));
            let are_errors = left.iter().all(|(_, error)| error.is_some());
            let unexplained = if are_errors { self.unexplained() } else { Cause::Unavailable };
            let failure = Failure { rejection, cause: after.map_or(unexplained, Cause::Throttled) };
            if !are_errors || self.routes.is_none() || matches!(attempt.role, Role::Suspect(_)) {
                return self.record_failure(attempt, failure, now);
            }
            // The destination responds, so only the target of these events is failing.
            self.verdicts.push_back(Verdict::Retried);
            return self.blame_group(attempt, failure, now);
        }
        self.verdicts.push_back(Verdict::Stored(stored));
        self.record_success(request.group(), now);
        if !left.is_empty() {
            let until = now + (self.retry_delay)(self.options, after, request.attempts);
            self.retry_rest(request, results, left, until, now);
        }
    }

    /// After a partial success, blames the groups without a final result and the events with repeated errors. The
    /// other events were throttled.
    fn retry_rest(
        &mut self,
        request: &Request,
        results: &[FrameResult],
        left: Vec<(FrameRange, Option<&Rejection>)>,
        until: Instant,
        now: Instant,
    ) {
        self.verdicts.push_back(Verdict::Retried);
        let is_final =
            |result: &FrameResult| matches!(result, FrameResult::Stored | FrameResult::Rejected(_));
        let finished = request.iter_frames().zip(results).filter(|(_, result)| is_final(result));
        let working: HashSet<&[u8]> = finished.map(|(frame, _)| self.sink.retry_group(&frame)).collect();
        let may_suspect = self.sink.may_have_poison_events() && request.attempts >= ATTEMPTS_BEFORE_SPLIT;
        let (mut rest, mut has_routed) = (Vec::new(), false);
        for (part, error) in left {
            let backoff = Backoff { reason: error.map_or(TOO_BUSY, |error| &error.reason).to_owned(), until };
            for at in part.from..part.to {
                let frame = part.batch.frame(at);
                let is_routed = !working.contains(self.sink.retry_group(&frame))
                    && self.route(request.group(), &frame, &backoff);
                has_routed |= is_routed;
                if !is_routed && may_suspect && error.is_some() && self.suspects.has_capacity() {
                    self.suspects.add(request.excerpt(&part.batch, at), until, now);
                } else {
                    FrameRange::push(&mut rest, &part.batch, at);
                }
            }
        }
        let rest = self.reroute(rest);
        if !rest.is_empty() {
            self.resume_at = until;
            self.requeue(request.with_parts(rest), Role::Regular);
        }
        if has_routed {
            self.reroute_waiting(now);
        }
    }

    /// A success shows that the destination works, so other groups that failed before it are at fault.
    fn record_success(&mut self, group: &str, now: Instant) {
        self.end_outage(now);
        self.successes.retain(|(other, _)| other != group);
        self.successes.truncate(1);
        self.successes.insert(0, (group.to_owned(), now));
        let mut has_routed = false;
        let retries = std::mem::take(&mut self.retries);
        for (failed, backoff) in std::mem::take(&mut self.failed_groups) {
            for request in retries.iter().filter(|request| request.group() == failed && failed != group) {
                has_routed |= self.route_all(request, &backoff);
            }
        }
        self.retries = retries;
        if has_routed {
            self.reroute_waiting(now);
        }
    }

    fn end_outage(&mut self, now: Instant) {
        (self.outage, self.resume_at) = (Outage::default(), now);
        self.verdicts.push_back(Verdict::DestinationWorks);
    }

    /// Decides who is at fault for an attempt that stored nothing.
    fn record_failure(&mut self, attempt: Attempt, failure: Failure, now: Instant) {
        self.verdicts.push_back(Verdict::Retried);
        // The group may have been given its own queue while the request was in flight.
        let Some(request) = self.reroute_request(attempt.request) else { return };
        let attempt = Attempt { request, ..attempt };
        let request = &attempt.request;
        let other_group_works =
            self.successes.iter().any(|(group, at)| group != request.group() && *at > attempt.sent_at);
        let fails_alone = failure.cause == Cause::Unknown
            && request.attempts >= ATTEMPTS_BEFORE_SPLIT
            && self.succeeded_at() > request.first_sent_at;
        match attempt.role {
            Role::Suspect(suspicion) => self.blame_suspect(attempt.request, suspicion, failure, now),
            Role::Canary(_) => {
                // The backoff of the first request continues.
                if let Cause::Throttled(delay) = failure.cause {
                    self.resume_at = self.resume_at.max(now + delay);
                }
                self.end_bisecting(Phase::Confirmed);
                self.requeue(attempt.request, attempt.role);
                let first = self.retries[0].group().to_owned();
                self.end_turn(&first);
            }
            _ if other_group_works && self.routes.is_some() => self.blame_group(attempt, failure, now),
            _ if fails_alone && request.len() > 1 => self.halve(attempt.request, 0),
            _ if fails_alone && self.suspects.has_capacity() => {
                let (part, delay) = (&request.parts[0], self.delay(failure.cause, 1));
                self.suspects.add(request.excerpt(&part.batch, part.from), now + delay, now);
            }
            _ => self.blame_destination(attempt, failure, now),
        }
    }

    /// Retries a suspect later, or gives it up.
    fn blame_suspect(&mut self, request: Request, mut suspicion: Suspicion, failure: Failure, now: Instant) {
        if failure.cause == Cause::Unknown
            && suspicion.count_failure(self.succeeded_at(), self.options.give_up_after, now)
        {
            return self.verdicts.push_back(Verdict::EventFails(request, failure.rejection));
        }
        // Uncounted attempts also increase the backoff.
        let retry_at = now + self.delay(Cause::Unknown, request.attempts);
        self.suspects.retry(request, suspicion, retry_at);
    }

    /// Moves the request's groups to their own queues.
    fn blame_group(&mut self, attempt: Attempt, failure: Failure, now: Instant) {
        let backoff = Backoff { reason: failure.rejection.reason, until: now + self.delay(failure.cause, 1) };
        self.route_all(&attempt.request, &backoff);
        if attempt.request.iter_frames().any(|frame| !self.is_routed(attempt.request.group(), &frame)) {
            self.resume_at = backoff.until;
        }
        self.requeue(attempt.request, attempt.role);
        self.reroute_waiting(now);
    }

    /// Backs off, and plans the probes that could shift the blame.
    fn blame_destination(&mut self, attempt: Attempt, Failure { rejection, cause }: Failure, now: Instant) {
        let Attempt { request, sent_at, .. } = attempt;
        let group = request.group().to_owned();
        self.outage.failures = self.outage.failures.saturating_add(1);
        let mut delay = self.delay(cause, self.outage.failures);
        let is_alone = self.is_ordered() || self.is_empty() && self.in_flight == 0;
        let is_server_error = cause == Cause::Unknown && rejection.status.is_some();
        if !is_server_error {
            self.end_bisecting(Phase::Retrying);
        } else if is_alone && self.outage.phase == Phase::Retrying {
            self.outage.phase = Phase::Bisecting;
        }
        let is_bisecting = self.outage.phase == Phase::Bisecting;
        if is_bisecting {
            delay = delay.min(MAX_BISECT_BACKOFF);
        }
        self.resume_at = now + delay;
        if self.routes.is_some() {
            if !self.has_failed(&group) && self.failed_groups.len() < MAX_QUEUES {
                let backoff = Backoff { reason: rejection.reason.clone(), until: self.resume_at };
                self.failed_groups.push((group.clone(), backoff));
            }
            let has_response =
                rejection.status.is_some() || matches!(cause, Cause::Throttled(_) | Cause::Denied);
            self.outage.is_lookahead_due =
                !group.is_empty() && (has_response || self.outage.failures >= UNANSWERED_FAILURES);
        }
        self.verdicts.push_back(Verdict::DestinationFails(rejection.reason));
        if is_bisecting && request.attempts >= ATTEMPTS_BEFORE_SPLIT {
            self.outage.is_canary_due = request.len() == 1;
            return if request.len() == 1 {
                self.retries.push_front(request)
            } else {
                self.halve(request, 0)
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
        self.retries.make_contiguous().sort_by_key(|request| request.group() == group);
    }

    /// How long to wait before the next attempt.
    fn delay(&self, cause: Cause, failures: u32) -> Duration {
        let backoff = |requested| (self.retry_delay)(self.options, requested, failures);
        match cause {
            Cause::Unknown | Cause::Unavailable => backoff(None),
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
            _ if self.is_ordered() => self.retries.push_front(request),
            _ => self.retries.push_back(request),
        }
    }

    /// Inserts the halves of a request at an index of the retries.
    fn halve(&mut self, request: Request, at: usize) {
        request.halves().into_iter().rev().for_each(|half| self.retries.insert(at, half));
    }

    /// Gives the frame's group a queue if possible. Returns whether it has one.
    fn route(&mut self, group: &str, frame: &RequestFrame<'_>, backoff: &Backoff) -> bool {
        let assignment = self.routes.as_mut().map_or(Assignment::None, |routes| routes.assign(group, frame));
        if let Assignment::New(key) = assignment {
            let name = self.sink.group_name(group, frame);
            self.verdicts.push_back(Verdict::GroupFails(FailingGroup {
                key,
                name,
                backoff: backoff.clone(),
            }));
        }
        assignment != Assignment::None
    }

    /// Gives the request's groups queues. Returns whether any has one.
    fn route_all(&mut self, request: &Request, backoff: &Backoff) -> bool {
        request.iter_frames().fold(false, |any, frame| self.route(request.group(), &frame, backoff) | any)
    }

    /// Moves the events of groups that have their own queues. Returns the others.
    fn reroute(&mut self, parts: Vec<FrameRange>) -> Vec<FrameRange> {
        let Some(routes) = &self.routes else { return parts };
        let (rest, moved) = routes.split(parts);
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

    /// Reroutes all waiting events, in order, after a group got its own queue.
    fn reroute_waiting(&mut self, now: Instant) {
        let retries = std::mem::take(&mut self.retries);
        self.retries = retries.into_iter().filter_map(|request| self.reroute_request(request)).collect();
        let parts = self.batcher.take_all();
        self.add(parts, now);
    }
}
