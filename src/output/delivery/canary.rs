//! Tells an outage from poison events in ordered delivery, where no concurrent request shows the difference.
//!
//! * After each failure of a long-failing request, one later event is sent: the canary. If it is stored, the request is
//!   at fault and is bisected.
//! * The canary follows the failure at once, so an outage is unlikely to end in between and let it overtake.
//! * A request that was already sent is not split for this, because that would change its idempotency key.

use std::time::{Duration, Instant};

use super::{DeliveryQueue, PoisonSearch, Request};
use crate::event::unix_now;

/// How many events each canary skips, because poison events come in runs.
const DISTANCES: [usize; 8] = [0, 1, 2, 4, 8, 32, 128, 1024];

/// Canaries start after the time for giving up on a poison event, divided by this.
const DELAY_DIVISOR: u32 = 20;

/// A slower failure gets no canary, which could still be in flight when the outage ends.
const MAX_FAILURE_LATENCY: Duration = Duration::from_secs(2);

/// The canaries of one queue since its last success.
#[derive(Debug, Default)]
pub(super) struct CanaryState {
    pub(super) is_due: bool,
    /// The index in the retry queue of the canary in flight.
    pub(super) taken_from: Option<usize>,
    sent: usize,
}

impl DeliveryQueue<'_> {
    /// Whether a canary should follow this failed request.
    pub(super) fn needs_canary(&self, request: &Request, now: Instant) -> bool {
        let failing_for = request.first_attempt_at.and_then(|at| u64::try_from(unix_now() - at).ok());
        self.options.in_flight == 1
            && self.poison_search != PoisonSearch::Searching
            && failing_for.is_some_and(|nanos| {
                Duration::from_nanos(nanos) >= self.options.give_up_after / DELAY_DIVISOR
            })
            && request.sent_at.is_some_and(|sent| now - sent < MAX_FAILURE_LATENCY)
    }

    /// Removes the next canary from the pending events, if one is due.
    pub(super) fn take_canary(&mut self, now: Instant) -> Option<Request> {
        if !std::mem::take(&mut self.canary.is_due) || self.retry_queue.is_empty() {
            return None;
        }
        // The distances start over if too few events are pending.
        let sent = std::mem::take(&mut self.canary.sent);
        let (mut at, mut skip) = (1, DISTANCES[sent % DISTANCES.len()]);
        loop {
            if at == self.retry_queue.len() {
                self.retry_queue.push_back(self.batcher.next(now, true)?);
            }
            if let Some(rest) = skip.checked_sub(self.retry_queue[at].len()) {
                (at, skip) = (at + 1, rest);
                continue;
            }
            let request = self.retry_queue.remove(at)?;
            if request.len() == 1 || request.attempts > 0 {
                (self.canary.taken_from, self.canary.sent) = (Some(at), sent + 1);
                return Some(request);
            }
            request.halves().into_iter().rev().for_each(|half| self.retry_queue.insert(at, half));
        }
    }
}
