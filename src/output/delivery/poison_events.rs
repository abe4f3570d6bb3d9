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
use crate::output::network_sink::SuspectState;
use crate::output::network_sink::{FrameRange, Request};

#[cfg(doc)]
use super::DeliveryOptions;

/// Failed attempts before a request is split.
pub(super) const ATTEMPTS_BEFORE_SPLIT: u32 = 3;

/// Counted attempts before a suspect may be dead-lettered.
const MAX_SUSPECT_ATTEMPTS: u32 = 10;

/// Maximum number of suspects. Each may retain a whole batch in memory.
const MAX_SUSPECTS: usize = 1000;

/// Memory that suspects may retain on top of the queue's limit.
const MAX_RETAINED_BYTES: usize = 128 << 20;

/// Suspects that are waiting for a retry or in flight.
#[derive(Debug, Default)]
pub(super) struct SuspectEvents {
    waiting: Vec<(Instant, Request)>,
    in_flight: usize,
    /// Whether the last request sent was a suspect.
    was_last: bool,
}

impl SuspectEvents {
    pub(super) fn is_empty(&self) -> bool {
        self.waiting.is_empty() && self.in_flight == 0
    }

    pub(super) fn has_capacity(&self) -> bool {
        self.waiting.len() + self.in_flight < MAX_SUSPECTS
    }

    /// Size of the batches that waiting suspects retain in memory.
    pub(super) fn bytes(&self) -> usize {
        let parts = self.waiting.iter().flat_map(|(_, request)| &request.parts);
        let batches: HashMap<_, _> =
            parts.map(|part| (Arc::as_ptr(&part.batch), part.batch.chunk().bytes.len())).collect();
        batches.values().sum::<usize>().min(MAX_RETAINED_BYTES)
    }

    /// Whether another suspect may be sent. Suspects get half of the request slots, so that they do not block other
    /// events.
    fn may_send(&self, max_in_flight: usize) -> bool {
        self.in_flight < max_in_flight.div_ceil(2)
    }

    /// Time of the next retry.
    pub(super) fn next_retry_at(&self, max_in_flight: usize) -> Option<Instant> {
        self.waiting.iter().map(|(next, _)| *next).min().filter(|_| self.may_send(max_in_flight))
    }

    /// Removes and returns a suspect whose retry is due.
    pub(super) fn next(&mut self, now: Instant, max_in_flight: usize) -> Option<Request> {
        if std::mem::take(&mut self.was_last) || !self.may_send(max_in_flight) {
            return None;
        }
        let at = self.waiting.iter().position(|(next, _)| *next <= now)?;
        self.was_last = true;
        self.in_flight += 1;
        Some(self.waiting.swap_remove(at).1)
    }

    /// Records the end of an attempt, regardless of its result.
    pub(super) fn finish_attempt(&mut self, request: &Request) {
        self.in_flight -= usize::from(request.suspicion.is_some());
    }

    /// Schedules a single-event request for a retry at `retry_at`.
    pub(super) fn add(&mut self, mut request: Request, retry_at: Instant, successes: u64) {
        let suspicion = SuspectState { since: Instant::now(), attempts: request.attempts, successes };
        request.suspicion.get_or_insert(suspicion);
        self.waiting.push((retry_at, request));
    }
}

impl DeliveryQueue<'_> {
    /// Whether suspects are left for the next run: the input has ended, nothing else is pending, and they are spooled.
    pub(super) fn leaves_suspects(&self) -> bool {
        self.closing && self.is_done()
    }

    /// Reschedules or dead-letters a suspect after a failed attempt. `rejection` is `None` if the event was not at fault.
    pub(super) fn handle_suspect_failure(
        &mut self,
        mut request: Request,
        rejection: Option<Rejection>,
        now: Instant,
    ) {
        let Some(suspicion) = &mut request.suspicion else { return };
        if rejection.is_some() && self.successes > suspicion.successes {
            suspicion.attempts += 1;
            suspicion.successes = self.successes;
        }
        let SuspectState { since, attempts: tries, .. } = *suspicion;
        if let Some(rejection) = rejection
            && tries >= MAX_SUSPECT_ATTEMPTS
            && now.duration_since(since) >= self.options.give_up_after
        {
            request.parts.iter().for_each(|part| self.reject(&request, part, &rejection));
            return self.write_dead_letters(now);
        }
        // Uncounted attempts also increase the backoff.
        let wait = self.options.retry_delay(None, request.attempts);
        self.suspects.add(request, now + wait, self.successes);
    }

    /// Turns events for which the destination repeatedly reports errors into suspects. Returns the other events.
    pub(super) fn extract_suspects(
        &mut self,
        request: &Request,
        busy: Vec<(FrameRange, Option<Rejection>)>,
        retry_at: Instant,
    ) -> Vec<FrameRange> {
        let mut others = Vec::new();
        for (part, rejection) in busy {
            if rejection.is_none()
                || !self.sink.may_have_poison_events()
                || request.attempts < ATTEMPTS_BEFORE_SPLIT
            {
                others.push(part);
                continue;
            }
            for at in part.from..part.to {
                let one = FrameRange { batch: part.batch.clone(), from: at, to: at + 1 };
                if self.suspects.has_capacity() {
                    self.suspects.add(request.with_parts(vec![one]), retry_at, self.successes);
                } else {
                    others.push(one);
                }
            }
        }
        others
    }
}
