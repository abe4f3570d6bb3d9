//! Suspects: single events that fail while other requests succeed.
//!
//! * A request that keeps failing while others succeed is bisected down to one event, the suspect.
//! * Suspects are retried separately and block no other events.
//! * A suspect becomes a dead letter after [`MAX_SUSPECT_ATTEMPTS`] attempts over [`DeliveryOptions::give_up_after`].
//!   An attempt counts only if another request has succeeded since the previous one, so a full outage produces no dead
//!   letters.
//!
//! Suspects stay in their original batch or spool entry, so they survive a kill. The next process restarts the count.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Instant;

use super::DeliveryQueue;
use crate::output::Rejection;
use crate::output::network_sink::{FrameRange, Request};

#[cfg(doc)]
use super::DeliveryOptions;

/// Failed attempts before a request is split.
pub(super) const TRIES_TOGETHER: u32 = 3;

/// Counted attempts before a suspect may be dead-lettered.
const TRIES_ALONE: u32 = 10;

/// Maximum number of suspects. Each may retain a whole batch in memory.
const MOST: usize = 1000;

/// Memory that suspects may retain on top of the queue's limit.
const AT_HAND: usize = 128 << 20;

/// Retry state of a suspect.
#[derive(Clone, Copy, Debug)]
pub struct SuspectState {
    since: Instant,
    /// Attempts that count towards the limit.
    tries: u32,
    /// The queue's success count at the last counted attempt.
    successes: u64,
}

/// Suspects that are waiting for a retry or in flight.
#[derive(Debug, Default)]
pub(super) struct SuspectEvents {
    waiting: Vec<(Instant, Request)>,
    under_way: usize,
    /// Whether the last request sent was a suspect.
    was_last: bool,
}

impl SuspectEvents {
    pub(super) fn is_empty(&self) -> bool {
        self.waiting.is_empty() && self.under_way == 0
    }

    pub(super) fn has_room(&self) -> bool {
        self.waiting.len() + self.under_way < MOST
    }

    /// Size of the batches that waiting suspects retain in memory.
    pub(super) fn bytes(&self) -> usize {
        let parts = self.waiting.iter().flat_map(|(_, request)| &request.parts);
        let loads: HashMap<_, _> =
            parts.map(|part| (Arc::as_ptr(&part.load), part.load.chunk().bytes.len())).collect();
        loads.values().sum::<usize>().min(AT_HAND)
    }

    /// Whether another suspect may be sent. Suspects get half of the request slots, so that they do not block other
    /// events.
    fn may_send(&self, in_flight: usize) -> bool {
        self.under_way < in_flight.div_ceil(2)
    }

    /// Time of the next retry.
    pub(super) fn due(&self, in_flight: usize) -> Option<Instant> {
        self.waiting.iter().map(|(next, _)| *next).min().filter(|_| self.may_send(in_flight))
    }

    /// Removes and returns a suspect whose retry is due.
    pub(super) fn next(&mut self, now: Instant, in_flight: usize) -> Option<Request> {
        if std::mem::take(&mut self.was_last) || !self.may_send(in_flight) {
            return None;
        }
        let at = self.waiting.iter().position(|(next, _)| *next <= now)?;
        self.was_last = true;
        self.under_way += 1;
        Some(self.waiting.swap_remove(at).1)
    }

    /// Records the end of an attempt, regardless of its result.
    pub(super) fn is_back(&mut self, request: &Request) {
        self.under_way -= usize::from(request.suspicion.is_some());
    }

    /// Schedules a single-event request for a retry at `retry_at`.
    pub(super) fn add(&mut self, mut request: Request, next: Instant, successes: u64) {
        let suspicion = SuspectState { since: Instant::now(), tries: request.attempts, successes };
        request.suspicion.get_or_insert(suspicion);
        self.waiting.push((next, request));
    }
}

impl DeliveryQueue<'_> {
    /// Whether suspects are left for the next run: the input has ended, nothing else is pending, and they are spooled.
    pub(super) fn leaves_suspects(&self) -> bool {
        self.closing && self.is_done()
    }

    /// Reschedules or dead-letters a suspect after a failed attempt.
    pub(super) fn suspect_failed(&mut self, mut request: Request, refusal: Rejection, now: Instant) {
        let Some(suspicion) = &mut request.suspicion else { return };
        if self.successes > suspicion.successes {
            suspicion.tries += 1;
            suspicion.successes = self.successes;
        }
        let SuspectState { since, tries, .. } = *suspicion;
        if tries >= TRIES_ALONE && now.duration_since(since) >= self.delivery.give_up_after {
            request.parts.iter().for_each(|part| self.refuse(&request, part, &refusal));
            return self.write_letters(now);
        }
        let random = self.draw();
        // Uncounted attempts also increase the backoff.
        let wait = self.delivery.backoff(request.attempts, random);
        self.suspects.add(request, now + wait, self.successes);
    }

    /// Turns events for which the destination repeatedly reports errors into suspects. Returns the other events.
    pub(super) fn set_aside(
        &mut self,
        request: &Request,
        busy: Vec<(FrameRange, Option<Rejection>)>,
        next: Instant,
    ) -> Vec<FrameRange> {
        let mut others = Vec::new();
        for (part, refusal) in busy {
            if refusal.is_none() || request.attempts < TRIES_TOGETHER {
                others.push(part);
                continue;
            }
            for at in part.from..part.to {
                let one = FrameRange { load: part.load.clone(), from: at, to: at + 1 };
                if self.suspects.has_room() {
                    self.suspects.add(request.of_parts(vec![one]), next, self.successes);
                } else {
                    others.push(one);
                }
            }
        }
        others
    }
}
