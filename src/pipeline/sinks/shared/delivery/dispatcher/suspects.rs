//! Suspects: single events that fail while other requests succeed.
//!
//! * Suspects are retried separately and block no other events.
//! * A suspect becomes a dead letter after [`MAX_ATTEMPTS`] attempts and some time. An attempt counts only if another
//!   request has succeeded since the previous one, so a full outage produces no dead letters.
//!
//! Suspects stay unacknowledged in their batch or spool entry, so they survive a kill. The next process restarts the
//! count.

use std::time::Duration;

use tokio::time::Instant;

use crate::pipeline::sinks::shared::network_sink::Request;

/// Counted attempts before a suspect may be dead-lettered.
const MAX_ATTEMPTS: u32 = 10;

/// Maximum number of suspects.
const MAX_SUSPECTS: usize = 1000;

/// The evidence against one event.
#[derive(Clone, Copy, Debug)]
pub(super) struct Suspicion {
    since: Instant,
    /// Attempts that count towards the limit, and the end of the last one.
    attempts: u32,
    counted_at: Instant,
}

impl Suspicion {
    /// Records a failure that the event may have caused. Returns whether to give up.
    pub(super) fn count_failure(
        &mut self,
        succeeded_at: Option<Instant>,
        patience: Duration,
        now: Instant,
    ) -> bool {
        if succeeded_at > Some(self.counted_at) {
            (self.attempts, self.counted_at) = (self.attempts + 1, now);
        }
        self.attempts >= MAX_ATTEMPTS && now - self.since >= patience
    }
}

/// Suspects that are waiting for a retry or in flight.
#[derive(Debug)]
pub(super) struct Suspects {
    waiting: Vec<(Instant, Request, Suspicion)>,
    in_flight: usize,
    max_in_flight: usize,
    /// Whether the last request sent was a suspect.
    was_last: bool,
}

impl Suspects {
    /// Suspects get half of the request slots and every other turn, so that they do not block other events.
    pub(super) fn new(slots: usize) -> Suspects {
        Suspects { waiting: Vec::new(), in_flight: 0, max_in_flight: slots.div_ceil(2), was_last: false }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.waiting.is_empty() && self.in_flight == 0
    }

    pub(super) fn has_capacity(&self) -> bool {
        self.waiting.len() + self.in_flight < MAX_SUSPECTS
    }

    /// Time of the next retry.
    pub(super) fn next_retry_at(&self) -> Option<Instant> {
        self.waiting.iter().map(|(at, ..)| *at).min().filter(|_| self.in_flight < self.max_in_flight)
    }

    /// Makes every retry due by this time.
    pub(super) fn retry_by(&mut self, time: Instant) {
        for (retry_at, ..) in &mut self.waiting {
            *retry_at = time.min(*retry_at);
        }
    }

    /// Removes and returns a suspect whose retry is due.
    pub(super) fn next(&mut self, now: Instant) -> Option<(Request, Suspicion)> {
        if std::mem::take(&mut self.was_last) || self.in_flight >= self.max_in_flight {
            return None;
        }
        let at = self.waiting.iter().position(|(retry_at, ..)| *retry_at <= now)?;
        self.was_last = true;
        self.in_flight += 1;
        let (_, request, suspicion) = self.waiting.swap_remove(at);
        Some((request, suspicion))
    }

    /// Records the end of an attempt, regardless of its result.
    pub(super) fn finish_attempt(&mut self) {
        self.in_flight -= 1;
    }

    /// Adds a single-event request.
    pub(super) fn add(&mut self, request: Request, retry_at: Instant, now: Instant) {
        let suspicion = Suspicion { since: now, attempts: request.attempts, counted_at: now };
        self.retry(request, suspicion, retry_at);
    }

    /// Puts a suspect back after a failed attempt.
    pub(super) fn retry(&mut self, request: Request, suspicion: Suspicion, retry_at: Instant) {
        self.waiting.push((retry_at, request, suspicion));
    }
}
