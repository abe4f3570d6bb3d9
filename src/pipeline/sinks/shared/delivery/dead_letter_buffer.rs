//! Buffers rejected events until their dead letters are written.
//!
//! * A rejected event is acknowledged only after its dead letter is written. It stays here while writes fail.
//! * Dead letters are synced before their events leave the spool, so a power failure cannot lose both copies.

use std::collections::VecDeque;

use tokio::time::Instant;

use crate::pipeline::sinks::shared::Rejection;
use crate::pipeline::sinks::shared::dead_letter::{DeadLetter, LetterFrame};
use crate::pipeline::sinks::shared::network_sink::{FrameRange, Request};

use super::{DISK_RETRY_DELAY, DeliveryQueue};

/// Rejected events waiting to be written as dead letters, oldest first.
#[derive(Debug, Default)]
pub(super) struct PendingLetters {
    /// Single-event requests.
    waiting: VecDeque<(Request, Rejection)>,
    /// When to retry after a write error.
    retry_at: Option<Instant>,
}

impl PendingLetters {
    pub(super) fn is_empty(&self) -> bool {
        self.waiting.is_empty()
    }

    /// Queues the events of a request.
    pub(super) fn add(&mut self, request: &Request, rejection: &Rejection) {
        for part in &request.parts {
            for at in part.from..part.to {
                let one = FrameRange { batch: part.batch.clone(), from: at, to: at + 1 };
                self.waiting.push_back((request.with_parts(vec![one]), rejection.clone()));
            }
        }
    }
}

impl DeliveryQueue<'_> {
    /// Writes the pending dead letters and acknowledges their events.
    pub(super) fn write_dead_letters(&mut self, now: Instant) {
        if self.dead_letters.retry_at.is_some_and(|again| now < again) {
            return;
        }
        self.dead_letters.retry_at = None;
        let (mut written, mut failed) = (0, None);
        for (request, rejection) in &self.dead_letters.waiting {
            if let Err(error) = self.write_dead_letter(request, rejection) {
                failed = Some(error);
                break;
            }
            written += 1;
        }
        // Events of a group may still be in the main spool.
        if (self.spooling || self.group.is_some())
            && written > 0
            && let Err(error) = (self.context.sync_dead_letters)()
        {
            // Write them again later: a duplicate is better than a loss.
            (written, failed) = (0, Some(error));
        }
        for (request, _) in self.dead_letters.waiting.drain(..written).collect::<Vec<_>>() {
            self.ack_parts(&request.parts, false);
        }
        if let Some(error) = failed {
            self.dead_letters.retry_at = Some(now + DISK_RETRY_DELAY);
            self.outage_log.log_disk_error(self.context.name, &format!("dead letters: {error}"));
        }
    }

    fn write_dead_letter(&self, request: &Request, rejection: &Rejection) -> std::io::Result<()> {
        let Some(item) = request.iter_frames().next() else { return Ok(()) };
        self.context.health.record_rejection(&rejection.reason);
        let event = self.sink.dead_letter_body(&item);
        let body = (event != item.body).then_some(item.body);
        let frame = LetterFrame {
            group: request.group(),
            header: item.header,
            body,
            time: item.frame.time,
            id: item.frame.id,
            key: item.frame.key,
        };
        (self.context.dead_letter)(&DeadLetter {
            sink: self.context.name,
            body: &event,
            reason: &rejection.reason,
            status: rejection.status,
            attempts: Some(request.attempts),
            first_seen: request.first_attempt_at,
            frame: Some(frame),
        })
    }
}
