//! Decides how long a failing queue retries at the end of a run, before it leaves its events in the spool.

use std::sync::atomic::Ordering;
use std::time::Duration;

use tokio::time::Instant;

use super::DeliveryQueue;

/// At the end of the input, retries continue for this long after the last success or the queue's start, because an import may
/// have no next run.
const RETRY_WINDOW: Duration = Duration::from_secs(30);

/// How long retries continue after the last success at a stop.
const STOP_RETRY_WINDOW: Duration = Duration::from_secs(2);

/// The longest backoff during the last retries.
const MAX_LAST_BACKOFF: Duration = Duration::from_millis(500);

/// How long a stop waits for the response to an earlier request, whose connection an outage may have broken.
const STALE_REQUEST_PATIENCE: Duration = Duration::from_secs(4);

/// The retries of a run that may be the last.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LastRetries {
    /// One, after the sources have ended, and more while the destination stores events.
    One,
    /// As many as the time allows.
    UntilDeadline,
    /// As many as fit before this time, and more while the destination stores events.
    AtLeastUntil(std::time::Instant),
}

impl<'a> DeliveryQueue<'a> {
    /// Completes when a request that starts now should make way for the last retries. A healthy destination may just be
    /// slow, so only a final stop risks sending it the events twice.
    pub(super) fn until_stale(&self) -> impl Future<Output = ()> + use<'a> {
        let last_retries = self.context.last_retries;
        let is_before_stop = last_retries().is_none();
        let is_failing = self.dispatcher.is_failing();
        async move {
            while last_retries().is_none() {
                tokio::time::sleep(MAX_LAST_BACKOFF).await;
            }
            if is_before_stop && (is_failing || last_retries() == Some(LastRetries::UntilDeadline)) {
                return tokio::time::sleep(STALE_REQUEST_PATIENCE).await;
            }
            std::future::pending().await
        }
    }

    /// Shortens the backoff once the last retries have begun, because the destination may be back.
    pub(super) fn hasten_last_retries(&mut self, now: Instant) {
        if (self.context.last_retries)().is_none() || self.closing && self.is_done() {
            return;
        }
        let is_due = self.closing && !self.has_tried_closing;
        self.dispatcher.retry_by(if is_due { now } else { now + MAX_LAST_BACKOFF });
    }

    /// Whether a queue without further input may leave its failing events in the spool.
    pub(super) fn may_leave_events(&self) -> bool {
        let since_success = self.dispatcher.succeeded_at().map_or(Duration::MAX, |at| at.elapsed());
        match (self.context.last_retries)() {
            Some(LastRetries::UntilDeadline) => false,
            Some(LastRetries::AtLeastUntil(time)) => {
                Instant::now() >= time.into() && since_success >= RETRY_WINDOW
            }
            Some(LastRetries::One) => self.has_tried_closing && since_success >= STOP_RETRY_WINDOW,
            None if self.context.stopping.load(Ordering::Relaxed) => true,
            None => since_success.min(self.opened_at.elapsed()) >= RETRY_WINDOW,
        }
    }
}
