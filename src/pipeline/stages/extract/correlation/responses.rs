//! Counts the results on a stdio server's standard output whose requests are not logged.
//!
//! * Standard output and standard error are separate pipes, so a response may precede the server's own lines about its
//!   call. It is therefore provisional for [`NAME_TIMEOUT`](super::NAME_TIMEOUT), like a call that waits for its name.
//! * It then adds what those lines lack, in an event of its own. Without such lines, it is a call without a name.

use std::cmp::Reverse;

use crate::base::event::{CallSignal, NO_FORMAT, NO_TIME, Nanos};

use super::super::observation::{CallFormat, CallPhase, Observation};
use super::super::tool_call::{MAX_LINE_GAP, NAMELESS, RecordRef, ToolCall};
use super::{CallSlot, ContainerCalls, MAX_DONE, RecordOutcome};

/// Maximum number of waiting responses per container. Their calls must still be among the finished ones.
pub const MAX_RESPONSES: usize = MAX_DONE / 2;

const FORMAT: CallFormat = CallFormat::Response;

impl ContainerCalls {
    /// Lets a response wait for the server's own lines.
    pub(super) fn defer_response(&mut self, seen: &Observation, record: &RecordRef) {
        // The coverage is known at once.
        self.claim_signal(FORMAT, CallSignal::Errors, NAMELESS);
        if self.best_rank_for(CallSignal::Calls, NAMELESS) == NO_FORMAT {
            self.claim_signal(FORMAT, CallSignal::Calls, NAMELESS);
        }
        self.formats_seen |= FORMAT.bit();
        self.responses.push_back(ToolCall {
            class: seen.error,
            unnamed: Some(record.clock()),
            ..ToolCall::new(*record, NAMELESS)
        });
    }

    /// Settles the responses that are due, and those that may end a call that is due.
    pub(super) fn flush_responses(
        &mut self,
        due: &dyn Fn(&ToolCall) -> bool,
        f: &mut dyn FnMut(&ToolCall, RecordOutcome),
    ) {
        while let Some(response) = self.responses.front()
            && (due(response)
                || self.first_pending().is_some_and(|call| due(call) && call.precedes(response)))
        {
            self.settle_response(f);
        }
    }

    /// Times out the responses without an engine time by the clock `now`. Their wait starts at the first such call.
    pub fn age_responses(&mut self, now: Nanos, f: &mut dyn FnMut(&ToolCall, RecordOutcome)) {
        let is_untimed = |response: &ToolCall| response.place.engine_time == NO_TIME;
        for response in self.responses.iter_mut().filter(|response| is_untimed(response)) {
            response.unnamed =
                response.unnamed.filter(|since| *since != NO_TIME && *since < now).or(Some(now));
        }
        while self.responses.front().is_some_and(|response| is_untimed(response) && response.due() <= now) {
            self.settle_response(f);
        }
    }

    /// Ends the wait of the oldest response. `f` receives what counts as a result.
    pub fn settle_response(&mut self, f: &mut dyn FnMut(&ToolCall, RecordOutcome)) {
        let Some(response) = self.responses.pop_front() else { return };
        self.unclaimed.tally(&Observation::new(FORMAT, CallPhase::End).with_outcome(response.class));
        let mut found = self.find_answered(&response, |_| true);
        let mut call = ToolCall { class: None, unnamed: None, ..response };
        // An error line that matched no call has the name, and another line may have the start.
        if let Some(CallSlot::Done(at)) = found
            && let Some(error) = self.done.get(at).copied().filter(|error| error.stub && error.ends == 0)
        {
            self.done.remove(at);
            call = ToolCall { stub: false, ..error };
            found =
                self.find_answered(&response, |call| call.class.is_none() && call.matches_name(error.name));
        }
        match found.map(|slot| *self.slot(slot)) {
            Some(logged) => {
                let name = if logged.name == NAMELESS { call.name } else { logged.name };
                call = ToolCall { name, error: logged.error.union(call.error), ..logged };
            }
            None => _ = self.claim_signal(FORMAT, CallSignal::Calls, NAMELESS),
        }
        let ends_itself = matches!(found, Some(CallSlot::Open(_))) && self.expects_end(&call);
        call.ends |= FORMAT.bit();
        call.class = call.class.or(response.class);
        let mut outcome = RecordOutcome::uncounted(call.name);
        if !call.start.counted && !ends_itself && self.has_precedence(&call) {
            (outcome.call, outcome.finished) = (true, call.close());
            (call.start.counted, call.stub) = (true, false);
        }
        // The call is only a guess, so any tool's better format has the precedence.
        let may_fail = self.claim_signal(FORMAT, CallSignal::Errors, NAMELESS);
        outcome.error = response.class.filter(|_| may_fail && !call.error.counted);
        call.error.counted |= outcome.error.is_some();
        match found {
            Some(CallSlot::Open(at)) if call.start.counted && !ends_itself => {
                self.open.remove(at);
                self.finish(call);
            }
            Some(slot) => *self.slot(slot) = call,
            None if call.start.counted => self.finish(call),
            None => {}
        }
        if outcome.counts() {
            f(&response, outcome);
        }
        let is_missed = found.is_none() && !call.start.counted;
        let missed = RecordOutcome {
            call: is_missed,
            error: response.class.filter(|_| !call.error.counted),
            finished: call.close().filter(|_| is_missed),
            ..RecordOutcome::uncounted(call.name)
        };
        if missed.counts() {
            self.pass_over(FORMAT, &response.place, missed, false);
            self.lapse(FORMAT, false, f);
        }
    }

    /// Finds the call or error stub that a response most likely answers, among those that `fits` accepts.
    fn find_answered(&self, response: &ToolCall, fits: impl Fn(&ToolCall) -> bool) -> Option<CallSlot> {
        let open = self.open.iter().enumerate().map(|(at, call)| (CallSlot::Open(at), call));
        let done = self.done.iter().enumerate().map(|(at, call)| (CallSlot::Done(at), call));
        let agrees = |call: &ToolCall| call.class.is_some() == response.class.is_some();
        let may_answer = |call: &ToolCall| {
            // A call without an end of its own may have taken any time.
            let is_running = !call.stub && call.ends == 0 && call.precedes(response);
            call.ends & FORMAT.bit() == 0
                && call.unnamed.is_none()
                && (!call.stub || agrees(call))
                && (is_running || call.is_near(&response.place, MAX_LINE_GAP))
        };
        let likelihood = |call: &ToolCall| {
            let distance = call.last_seq.abs_diff(response.last_seq);
            (agrees(call), call.precedes(response), call.ends != 0, Reverse(distance))
        };
        let candidates = open.chain(done).filter(|(_, call)| may_answer(call) && fits(call));
        candidates.max_by_key(|(_, call)| likelihood(call)).map(|(slot, _)| slot)
    }
}
