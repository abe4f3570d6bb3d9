//! Finds the witnesses that the dispatcher asks for after a refusal, in the spool or in memory.

use std::ops::ControlFlow;

use tokio::time::Instant;

use super::dispatcher::{Attempt, SpooledEvent, WitnessPlace, index_from_end};
use super::lookahead::unacked_events;
use super::{DeliveryQueue, FrameRange, Request, Spool};

/// How many spool entries are searched for an event of the group.
const MAX_SEARCHED_ENTRIES: usize = 64;

impl DeliveryQueue<'_> {
    /// Starts an attempt with the next witness of an inquiry, or ends the inquiry if it has none left.
    pub(super) fn call_witness(&mut self, now: Instant) -> Option<Attempt> {
        while let Some((group, place)) = self.dispatcher.next_witness_place(now) {
            if let (WitnessPlace::FromEnd(share), Some(spool)) = (place, &self.spool)
                && let Some((request, event)) = find_unread(spool, &group, share)
            {
                return Some(self.dispatcher.call_unread_witness(request, event, now));
            }
            if let Some(attempt) = self.dispatcher.call_witness(&group, place, now) {
                return Some(attempt);
            }
        }

        // An interactive command does not wait for later events.
        let is_all_known =
            self.context.fail_fast || self.dispatcher.has_input_ended() && self.has_read_spool();
        self.dispatcher.close_inquiry(is_all_known, now);
        self.carry_out_verdicts();
        self.write_dead_letters(now);
        None
    }

    /// Whether the spool, if there is one, has no unread events.
    pub(super) fn has_read_spool(&self) -> bool {
        self.spool.as_ref().is_none_or(Spool::is_read)
    }
}

/// An unread event of the group, `share` of the way from the newest to the oldest.
fn find_unread(spool: &Spool, group: &str, share: f64) -> Option<(Request, SpooledEvent)> {
    let unread = spool.unread();
    let last = unread.start + index_from_end(share, unread.end.saturating_sub(unread.start) as usize)? as u64;

    let mut found = None;
    for number in (unread.start..=last).rev().take(MAX_SEARCHED_ENTRIES) {
        // Reading reports a damaged spool when it gets there.
        let _ = spool.peek(number, |entry, chunk| {
            let (batch, mut events) = unacked_events(spool, entry, chunk);
            events.retain(|at| batch.group_of(*at) == group);
            found = index_from_end(share, events.len()).map(|index| {
                let at = events[index];
                (
                    Request::new(group.to_owned(), vec![FrameRange { batch, from: at, to: at + 1 }]),
                    (entry, at),
                )
            });
            ControlFlow::Break(())
        });
        if found.is_some() {
            break;
        }
    }
    found
}
