//! Finds a working group behind the backlog of failing ones, which otherwise looks like an outage.
//!
//! * Once every group in memory has failed, the oldest spooled event of another group is sent, so its order holds.
//! * If it is stored, it is acknowledged in the spool, and the failing groups get their own queues. Otherwise it stays
//!   unread.
//! * Each failure causes at most one such request.

use std::collections::HashSet;
use std::ops::ControlFlow;
use std::time::{Duration, Instant};

use super::group_queues::{MAX_QUEUES, group_key};
use super::{DeliveryQueue, FrameRange, FrameResult, InFlightBatch, Request, RequestError, SinkResponse};

/// Failures without a response before the search starts. They are more likely an outage.
pub(super) const UNANSWERED_FAILURES: u32 = 5;

/// Minimum time between searches, and the most that one reads.
const SEARCH_INTERVAL: Duration = Duration::from_secs(1);
const MAX_SEARCH_BYTES: usize = 256 << 20;

/// The number of a spool entry, and the index of an event in it.
type SpooledEvent = (u64, u32);

/// Progress of the search through the unread entries.
#[derive(Debug, Default)]
pub(super) struct Lookahead {
    pub(super) is_due: bool,
    pub(super) in_flight: Option<SpooledEvent>,
    /// Unread entries before this one contain only groups in `passed`.
    next_entry: u64,
    passed: HashSet<String>,
    searched_at: Option<Instant>,
}

impl DeliveryQueue<'_> {
    /// Returns a request for the first unread event of a group that has not been tried.
    pub(super) fn look_ahead(&mut self, now: Instant) -> Option<Request> {
        let search = &mut self.lookahead;
        let is_early = !self.closing && search.searched_at.is_some_and(|at| now < at + SEARCH_INTERVAL);
        // While the queue is failing it has one request in flight, so nothing reads the entry meanwhile.
        if !search.is_due || is_early || self.failures == 0 {
            return None;
        }
        let spool = self.spool.as_ref().filter(|spool| !spool.is_read())?;
        let has_failed = |group: &str| self.failed_groups.iter().any(|failed| failed.group == group);
        if !self.retry_queue.iter().map(Request::group).chain(self.batcher.groups()).all(has_failed) {
            return None;
        }
        search.searched_at = Some(now);
        search.passed.extend(self.failed_groups.iter().map(|failed| failed.group.clone()));
        let (mut request, mut bytes) = (None, 0);
        // Reading reports a damaged spool when it gets there.
        let _ = spool.peek(search.next_entry, |entry, chunk| {
            let frames = chunk.frames.len() as u32;
            bytes += chunk.bytes.len();
            let batch = InFlightBatch::untracked(chunk);
            for (from, to) in spool.acked_events(entry) {
                batch.ack(from.min(frames), to.min(frames));
            }
            for at in batch.unacked_ranges().into_iter().flat_map(|(from, to)| from..to) {
                let group = batch.group_of(at);
                if search.passed.contains(group) {
                    continue;
                }
                search.passed.insert(group.to_owned());
                if !self.routes.contains_key(&group_key(group, &batch.frame(at), self.sink)) {
                    let part = FrameRange { batch: batch.clone(), from: at, to: at + 1 };
                    request = Some(Request::new(group.to_owned(), vec![part]));
                    (search.in_flight, search.is_due) = (Some((entry, at)), false);
                    return ControlFlow::Break(());
                }
            }
            search.next_entry = entry + 1;
            if bytes < MAX_SEARCH_BYTES { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        });
        let is_at_end = request.is_none() && bytes < MAX_SEARCH_BYTES;
        if is_at_end && search.passed.len() > self.failed_groups.len() || search.passed.len() > 2 * MAX_QUEUES
        {
            // The passed groups may have recovered, so the next failure starts over.
            (search.next_entry, search.passed, search.is_due) = (0, HashSet::new(), false);
        }
        request
    }

    /// Acknowledges the event if it was stored. A rejection also shows that the destination works.
    pub(super) fn handle_lookahead_result(
        &mut self,
        (entry, at): SpooledEvent,
        request: &Request,
        result: &Result<SinkResponse, RequestError>,
    ) {
        let is_stored = match result {
            Ok(SinkResponse::AllStored) => true,
            Ok(SinkResponse::Each { results, .. }) => match results.first() {
                Some(FrameResult::Stored) => true,
                Some(FrameResult::Rejected(_)) => false,
                _ => return,
            },
            Err(RequestError::Rejected { .. } | RequestError::TooLarge { .. }) => false,
            Err(_) => return,
        };
        if is_stored && self.spool.as_mut().is_some_and(|spool| spool.ack_unread(entry, at)) {
            let _moving = self.context.counters.update_guard();
            self.context.counters.spooled.sub(1);
            self.context.counters.delivered.add(1);
        }
        self.lookahead = Lookahead::default();
        self.record_success(request.group());
    }
}
