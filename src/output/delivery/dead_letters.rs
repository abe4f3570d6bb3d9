//! Buffers rejected events until their dead letters are written.
//!
//! * A rejected event is acknowledged only after its dead letter is written. It stays here while writes fail.
//! * Dead letters are synced before their events leave the spool, so a power failure cannot lose both copies.

use std::collections::VecDeque;
use std::time::Instant;

use crate::output::Rejection;
use crate::output::dead_letter::{DeadLetter, LetterFrame};
use crate::output::network_sink::{FrameRange, Request};

use super::{DISK_AGAIN, DeliveryQueue};

/// Rejected events waiting to be written as dead letters, oldest first.
#[derive(Debug, Default)]
pub(super) struct PendingLetters {
    /// Single-event requests.
    waiting: VecDeque<(Request, Rejection)>,
    /// When to retry after a write error.
    again: Option<Instant>,
}

impl PendingLetters {
    pub(super) fn is_empty(&self) -> bool {
        self.waiting.is_empty()
    }
}

impl DeliveryQueue<'_> {
    /// Queues permanently rejected frames of a request as dead letters.
    pub(super) fn refuse(&mut self, request: &Request, part: &FrameRange, refusal: &Rejection) {
        for at in part.from..part.to {
            let one = FrameRange { load: part.load.clone(), from: at, to: at + 1 };
            let mut one = Request::new(request.group().to_owned(), vec![one]);
            (one.attempts, one.first_tried) = (request.attempts, request.first_tried);
            self.letters.waiting.push_back((one, refusal.clone()));
        }
    }

    /// Writes the pending dead letters and acknowledges their events.
    pub(super) fn write_letters(&mut self, now: Instant) {
        if self.letters.again.is_some_and(|again| now < again) {
            return;
        }
        self.letters.again = None;
        let (mut written, mut failed) = (0, None);
        for (request, refusal) in &self.letters.waiting {
            if let Err(error) = self.write_letter(request, refusal) {
                failed = Some(error);
                break;
            }
            written += 1;
        }
        // Events of a group may still be in the main spool.
        if (self.spooling || self.group.is_some())
            && written > 0
            && let Err(error) = (self.place.keep_letters)()
        {
            // Write them again later: a duplicate is better than a loss.
            (written, failed) = (0, Some(error));
        }
        for (request, _) in self.letters.waiting.drain(..written).collect::<Vec<_>>() {
            self.settle_all(&request, false);
        }
        if let Some(error) = failed {
            self.letters.again = Some(now + DISK_AGAIN);
            self.reporter.disk(self.place.name, &format!("dead letters: {error}"));
        }
    }

    fn write_letter(&self, request: &Request, refusal: &Rejection) -> std::io::Result<()> {
        let Some(piece) = request.pieces().next() else { return Ok(()) };
        let event = self.remote.letter(&piece);
        let body = (event != piece.body).then_some(piece.body);
        let frame = LetterFrame {
            group: request.group(),
            head: piece.head,
            body,
            time: piece.frame.time,
            id: piece.frame.id,
            key: piece.frame.key,
        };
        (self.place.dead_letter)(&DeadLetter {
            sink: self.place.name,
            body: &event,
            reason: &refusal.reason,
            status: refusal.status,
            attempts: Some(request.attempts),
            first_seen: request.first_tried,
            frame: Some(frame),
        })
    }
}
