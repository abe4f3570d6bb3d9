//! Finds out whether a refusal that names no cause, such as a plain 400, concerns an event or its destination.
//!
//! * An event is at fault if it is refused, another event of its group is then stored, and it is refused again on its own.
//! * Without that evidence, an *inquiry* sends other events of the group as *witnesses*, one at a time: first the next
//!   ones, which keeps their order, then the newest and a spread of the rest, because bad events come in runs.
//! * If no witness is stored, the group pauses. Each retry calls a few more witnesses, so bad events cannot block it.
//! * An event that is the only one of its group when the input ends can have no witness. Its refusal is believed.

use std::collections::HashMap;
use std::time::Duration;

use tokio::time::Instant;

use super::{Attempt, AttemptResult, Cause, Dispatcher, Failure, Phase, Role, SpooledEvent, Verdict};
use crate::pipeline::sinks::shared::network_sink::{FrameRange, NetworkSink, Request, SinkResponse};
use crate::pipeline::sinks::shared::{FrameResult, Rejection};

/// How many of the events after a refused one are witnesses in their order.
const NEXT_WITNESSES: usize = 32;

/// The number of witnesses from the rest: in a group's first inquiry and its last, and in the others.
const SPREAD_WITNESSES: usize = 16;
const SPREAD_WITNESSES_OF_A_RETRY: usize = 2;

/// New events end the backoff after a refusal, but not before this time.
const MIN_PAUSE: Duration = Duration::from_secs(1);

/// The number of groups at which the evidence starts over.
const MAX_GROUPS: usize = 10_000;

/// Where a witness is among the waiting events of its group.
#[derive(Clone, Copy, Debug)]
pub enum WitnessPlace {
    /// After so many events.
    After(usize),
    /// This far from the newest event (0) towards the oldest (below 1).
    FromEnd(f64),
}

/// The index that lies `share` of the way from the last of `count` items to the first.
pub fn index_from_end(share: f64, count: usize) -> Option<usize> {
    count.checked_sub(1 + (share * count as f64) as usize)
}

/// Whether a request's rejection with this status needs no witness. A conflict (409) is with something that an event has.
pub fn is_about_content(sink: &dyn NetworkSink, status: Option<u16>) -> bool {
    matches!(status, None | Some(409)) || sink.delivery().rejects_only_content
}

/// What is known about a group.
#[derive(Debug, Default)]
struct Evidence {
    /// The number of the latest attempt that the destination accepted.
    accepted: u64,
    /// Since then: the witnesses that were called in their order, and how the last inquiry has ended.
    witnesses: usize,
    pause: Option<Pause>,
}

/// The state of a group after an inquiry without a result.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Pause {
    /// Witnesses may still arrive.
    Open,
    /// The input had ended.
    Final,
}

/// The search for a witness against one event.
#[derive(Debug)]
struct Inquiry {
    accused: Attempt,
    rejection: Rejection,
    /// The number of its witnesses from the rest.
    spread: usize,
}

/// The refusals of one queue.
#[derive(Debug, Default)]
pub(super) struct Refusals {
    groups: HashMap<String, Evidence>,
    inquiry: Option<Inquiry>,
    /// The number of spread witnesses so far, which selects the next place.
    spread: u32,
    paused_at: Option<Instant>,
    has_input_ended: bool,
}

impl Refusals {
    pub(super) fn is_inquiring(&self) -> bool {
        self.inquiry.is_some()
    }

    /// Whether the group has stored an event that was sent after this request's first refusal.
    pub(super) fn has_witness(&self, request: &Request) -> bool {
        let Some(refused_after) = request.refused_after else { return false };
        self.groups.get(request.group()).is_some_and(|group| group.accepted > refused_after)
    }

    /// The time at which new events may end the backoff.
    pub(super) fn earliest_retry(&self) -> Option<Instant> {
        self.paused_at.map(|at| at + MIN_PAUSE)
    }

    /// Records that the destination has accepted the attempt with this number.
    fn record_accepted(&mut self, group: &str, number: u64) {
        if self.groups.len() >= MAX_GROUPS {
            self.groups.clear();
        }
        let evidence = self.groups.entry(group.to_owned()).or_default();
        *evidence = Evidence { accepted: evidence.accepted.max(number), ..Evidence::default() };
    }

    fn pause_of(&self, group: &str) -> Option<Pause> {
        self.groups.get(group)?.pause
    }
}

impl Dispatcher<'_> {
    /// Tells that no more events will be added. Paused events then get a last inquiry at once.
    pub fn end_input(&mut self, now: Instant) {
        if std::mem::replace(&mut self.refusals.has_input_ended, true) {
            return;
        }
        if let Some(inquiry) = &mut self.refusals.inquiry {
            inquiry.spread = 0;
        }
        if self.outage.phase == Phase::Refused {
            self.resume_at = now;
        }
    }

    /// Whether [`Dispatcher::end_input`] was called.
    pub fn has_input_ended(&self) -> bool {
        self.refusals.has_input_ended
    }

    /// Whether the destination refuses the events, and no attempt is about to change that.
    pub fn is_paused(&self) -> bool {
        self.outage.phase == Phase::Refused && self.in_flight == 0 && !self.refusals.is_inquiring()
    }

    /// The group and the place of the next witness, if an inquiry has one left.
    pub fn next_witness_place(&mut self, now: Instant) -> Option<(String, WitnessPlace)> {
        let group = self.refusals.inquiry.as_ref()?.accused.request.group().to_owned();
        let waiting = self.gather(&group, now);
        let Refusals { groups, inquiry, spread, has_input_ended, .. } = &mut self.refusals;
        let (evidence, inquiry) = (groups.entry(group.clone()).or_default(), inquiry.as_mut()?);
        if evidence.witnesses < waiting.min(NEXT_WITNESSES) {
            evidence.witnesses += 1;
            return Some((group, WitnessPlace::After(evidence.witnesses - 1)));
        }

        let is_retry = evidence.pause.is_some() && !*has_input_ended;
        inquiry.spread += 1;
        if inquiry.spread > if is_retry { SPREAD_WITNESSES_OF_A_RETRY } else { SPREAD_WITNESSES } {
            return None;
        }
        if inquiry.spread == 1 {
            return Some((group, WitnessPlace::FromEnd(0.0)));
        }
        // The van der Corput sequence halves the gaps between its values.
        *spread = spread.wrapping_add(1);
        Some((group, WitnessPlace::FromEnd(f64::from(spread.reverse_bits()) / (f64::from(u32::MAX) + 1.0))))
    }

    /// Starts an attempt with a witness from the spool.
    pub fn call_unread_witness(&mut self, request: Request, event: SpooledEvent, now: Instant) -> Attempt {
        self.start(request, Role::Witness(Some(event)), now)
    }

    /// Starts an attempt with the witness at this place in memory. It keeps its place unless the destination accepts it.
    pub fn call_witness(&mut self, group: &str, place: WitnessPlace, now: Instant) -> Option<Attempt> {
        let mut index = match place {
            WitnessPlace::After(index) => index,
            WitnessPlace::FromEnd(share) => {
                let waiting = self.gather(group, now);
                index_from_end(share, waiting).filter(|index| *index >= NEXT_WITNESSES)?
            }
        };

        for part in self.retries.iter().filter(|request| request.group() == group).flat_map(|one| &one.parts)
        {
            if index < part.len() {
                let from = part.from + index as u32;
                let part = FrameRange { batch: part.batch.clone(), from, to: from + 1 };
                return Some(self.start(
                    Request::new(group.to_owned(), vec![part]),
                    Role::Witness(None),
                    now,
                ));
            }
            index -= part.len();
        }
        None
    }

    /// Ends an inquiry whose witnesses were all refused. `is_all_known` tells that no witness will come later.
    pub fn close_inquiry(&mut self, is_all_known: bool, now: Instant) {
        let Some(Inquiry { accused, rejection, .. }) = self.refusals.inquiry.take() else { return };
        let group = accused.request.group();
        if is_all_known && self.gather(group, now) == 0 {
            self.end_outage(now);
            return self.verdicts.push_back(Verdict::EventFails(accused.request, rejection));
        }

        let pause = if self.refusals.has_input_ended { Pause::Final } else { Pause::Open };
        self.refusals.groups.entry(group.to_owned()).or_default().pause = Some(pause);
        self.refusals.paused_at = Some(now);
        self.record_failure(accused, (Cause::Refused, rejection), now);
        self.move_blamed_groups(now);

        // Each paused group gets its last inquiry before the run ends.
        let is_open = |request: &Request| self.refusals.pause_of(request.group()) == Some(Pause::Open);
        if pause == Pause::Final && self.retries.iter().any(is_open) {
            self.resume_at = now;
        }
    }

    /// Handles a refused request.
    pub(super) fn record_refusal(&mut self, mut attempt: Attempt, rejection: Rejection) {
        // A concurrent request may have been stored just before the destination vanished, so it is no witness. That risk
        // is small for a single event or a run's first requests, which may be all that there is.
        let is_first = attempt.number <= self.options.in_flight as u64;
        let accepts_concurrent = attempt.request.len() == 1 || is_first;
        attempt.request.refused_after.get_or_insert(if accepts_concurrent {
            attempt.number
        } else {
            self.attempts
        });

        if attempt.request.len() > 1 {
            self.halve(attempt.request, 0);
        } else if attempt.has_witness {
            self.verdicts.push_back(Verdict::EventFails(attempt.request, rejection));
        } else if self.refusals.has_witness(&attempt.request) || self.refusals.is_inquiring() {
            // A witness that was stored during this attempt may mean that the destination has just recovered.
            self.retries.push_front(attempt.request);
        } else {
            self.refusals.inquiry = Some(Inquiry { accused: attempt, rejection, spread: 0 });
        }
    }

    /// Handles a witness that the destination has not processed.
    pub(super) fn record_failed_witness(&mut self, witness: &Request, failure: Failure, now: Instant) {
        if !matches!(failure.0, Cause::Refused | Cause::Rejected) {
            let Some(inquiry) = self.refusals.inquiry.take() else { return };
            return self.record_failure(inquiry.accused, failure, now);
        }

        let is_witness =
            |request: &&mut Request| request.len() == 1 && request.position_of(witness).is_some();
        if let Some(request) = self.retries.iter_mut().find(is_witness) {
            request.refused_after.get_or_insert(self.attempts);
        }
    }

    /// Takes the evidence from a response to a request that the destination has processed.
    pub(super) fn record_evidence(&mut self, attempt: &mut Attempt, result: &AttemptResult) {
        let Ok(response) = result else { return };
        if let Role::Witness(None) = attempt.role {
            self.remove_waiting(&attempt.request);
            attempt.role = Role::Regular;
        }
        if let Some(inquiry) = self.refusals.inquiry.take() {
            self.retries.push_front(inquiry.accused.request);
        }

        let is_accepted = match response {
            SinkResponse::AllStored => true,
            SinkResponse::Each { results, .. } => {
                results.iter().any(|result| matches!(result, FrameResult::Stored | FrameResult::Rejected(_)))
            }
            // The stored events are witnesses against the one after them.
            SinkResponse::Stopped { .. } => {
                attempt.request.refused_after.get_or_insert(attempt.number - 1);
                true
            }
        };
        if is_accepted {
            self.refusals.record_accepted(attempt.request.group(), attempt.number);
        }
    }

    /// Moves the unsent events of a group behind its retries, and returns the number of both.
    fn gather(&mut self, group: &str, now: Instant) -> usize {
        while let Some(request) = self.batcher.next_matching(now, true, |other| other == group) {
            self.retries.push_back(request);
        }
        self.retries.iter().filter(|request| request.group() == group).map(Request::len).sum()
    }

    /// Removes a witness from the request in which it waits.
    fn remove_waiting(&mut self, witness: &Request) {
        let mut places = self.retries.iter().enumerate();
        let found = places.find_map(|(at, request)| Some((at, request.position_of(witness)?)));
        let Some((at, index)) = found else { return };
        let Some(request) = self.retries.remove(at) else { return };

        let [before, rest] = request.split_at(index);
        let [_, after] = rest.split_at(1);
        if !before.is_empty() || !after.is_empty() {
            self.retries.insert(at, before.with_parts([&before.parts[..], &after.parts].concat()));
        }
    }
}
