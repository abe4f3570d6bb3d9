//! Searches the spool for the oldest event of a group that has not been tried. Sending it keeps that group's order.

use std::collections::HashSet;
use std::ops::ControlFlow;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use super::dispatcher::{Attempt, Dispatcher, MAX_QUEUES};
use super::{Chunk, FrameRange, InFlightBatch, Request, Spool};

/// Minimum time between searches, and the most that one reads.
const SEARCH_INTERVAL: Duration = Duration::from_secs(1);
const MAX_SEARCH_BYTES: usize = 256 << 20;

/// An unread entry as a batch, and the indices of its events that are not acknowledged.
pub(super) fn unacked_events(spool: &Spool, entry: u64, chunk: Chunk) -> (Arc<InFlightBatch>, Vec<u32>) {
    let frames = chunk.frames.len() as u32;
    let batch = InFlightBatch::untracked(chunk);
    for (from, to) in spool.acked_events(entry) {
        batch.ack(from.min(frames), to.min(frames));
    }
    let events = batch.unacked_ranges().into_iter().flat_map(|(from, to)| from..to).collect();
    (batch, events)
}

/// Progress of the search through the unread entries.
#[derive(Debug, Default)]
pub(super) struct Lookahead {
    /// Unread entries before this one contain only groups that have failed or are in `passed`.
    next_entry: u64,
    passed: HashSet<String>,
    searched_at: Option<Instant>,
}

impl Lookahead {
    /// Whether the last search was too recent for another.
    pub(super) fn is_early(&self, now: Instant) -> bool {
        self.searched_at.is_some_and(|at| now < at + SEARCH_INTERVAL)
    }

    /// Continues the search. Returns an attempt with the event that it finds.
    pub(super) fn search(
        &mut self,
        spool: &Spool,
        dispatcher: &mut Dispatcher<'_>,
        now: Instant,
    ) -> Option<Attempt> {
        self.searched_at = Some(now);
        let (mut found, mut bytes) = (None, 0);
        // Reading reports a damaged spool when it gets there.
        let _ = spool.peek(self.next_entry, |entry, chunk| {
            bytes += chunk.bytes.len();
            let (batch, events) = unacked_events(spool, entry, chunk);
            for at in events {
                let group = batch.group_of(at);
                if dispatcher.has_failed(group) || self.passed.contains(group) {
                    continue;
                }
                self.passed.insert(group.to_owned());
                if !dispatcher.is_routed(group, &batch.frame(at)) {
                    let part = FrameRange { batch: batch.clone(), from: at, to: at + 1 };
                    found = Some((Request::new(group.to_owned(), vec![part]), (entry, at)));
                    return ControlFlow::Break(());
                }
            }
            self.next_entry = entry + 1;
            if bytes < MAX_SEARCH_BYTES { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        });
        let is_at_end = found.is_none() && bytes < MAX_SEARCH_BYTES;
        if is_at_end && !self.passed.is_empty() || self.passed.len() > MAX_QUEUES {
            // The passed groups may have recovered, so the next search starts over.
            (self.next_entry, self.passed) = (0, HashSet::new());
        } else if found.is_none() {
            return None;
        }
        dispatcher.look_ahead(found, now)
    }
}
