//! Decides what an author's sentence about a failure counts.
//!
//! * The failure always counts at once, on its own line.
//! * Its call counts with it if the log shows the successful calls too, by their starts or by their ends. Otherwise every
//!   call would seem to fail, so the call counts only when the first success follows, as a late event.

use std::collections::VecDeque;

use crate::base::event::ErrorClass;

use super::super::observation::{CallFormat, CallPhase, ErrorReporter, Observation, Wording};
use super::super::tool_call::{RecordRef, ToolCall};
use super::{ContainerCalls, RecordOutcome};

const FORMAT: CallFormat = CallFormat::Handler;

/// The sentences that a checkpoint has and no event has counted, oldest first.
#[derive(Clone, Debug, Default, serde::Serialize, serde::Deserialize)]
pub struct SavedSentences {
    /// They count before the container's next line about a call.
    #[serde(rename = "candidates")]
    pub uncounted: VecDeque<SavedSentence>,
}

/// See [`SavedSentences`].
#[derive(Clone, Copy, Debug, serde::Serialize, serde::Deserialize)]
pub struct SavedSentence {
    /// Its record, with a late key.
    pub record: RecordRef,
    /// The tool's interned name.
    pub name: u32,
    shape: u32,
    is_start: bool,
    error: Option<ErrorClass>,
    has_outcome: bool,
    duration: Option<i64>,
}

impl SavedSentence {
    fn to_observation(self) -> Observation {
        let SavedSentence { shape, is_start, error, has_outcome, duration, .. } = self;
        let seen = Observation::new(FORMAT, if is_start { CallPhase::Start } else { CallPhase::End });
        Observation { wording: Wording::Text(shape), error, has_outcome, duration, ..seen }
    }
}

impl ContainerCalls {
    /// Whether handlers log the end of every call, and not only failures.
    fn logs_handler_ends(&self) -> bool {
        self.end_formats & FORMAT.bit() != 0
    }

    /// Returns the observation to correlate for a sentence. If it is the first to show that ends are logged, `f` receives
    /// the calls of the earlier failures.
    #[inline(never)]
    pub fn judge_sentence(
        &mut self,
        seen: Observation,
        name: u32,
        f: &mut dyn FnMut(&ToolCall, RecordOutcome),
    ) -> Observation {
        if seen.phase != CallPhase::End || self.logs_handler_ends() {
            return seen;
        }

        if let Some(class) = seen.error {
            let has_start = |call: &ToolCall| call.name == name && call.start.formats & FORMAT.bit() != 0;
            if self.open.iter().chain(&self.done).any(has_start) {
                return Observation { only_failures_end: true, ..seen };
            }
            // The code that measures a call logs its successes too.
            if seen.duration.is_none() {
                return Observation::failure(ErrorReporter::Sentence, class);
            }
        }
        self.count_calls_of_failures(f);
        seen
    }

    /// The records of the failures whose calls count if a success follows, with their late keys.
    pub fn failures_without_calls(&self) -> impl Iterator<Item = RecordRef> {
        let may_count = !self.logs_handler_ends();
        self.done.iter().filter(move |call| may_count && awaits_success(call)).map(late_record)
    }

    fn count_calls_of_failures(&mut self, f: &mut dyn FnMut(&ToolCall, RecordOutcome)) {
        let (failures, others): (VecDeque<_>, _) = self.done.drain(..).partition(awaits_success);
        self.done = others;
        // With one at a time among the finished calls, each end finds its own failure.
        for failure in failures {
            self.finish(failure);
            let end = Observation::new(FORMAT, CallPhase::End).with_outcome(failure.class);
            self.observe_earlier(&end, failure.name, &late_record(&failure), f);
        }
    }

    /// Applies the [`SavedSentences`]. `f` receives those that count.
    #[cold]
    pub fn observe_saved_sentences(&mut self, f: &mut dyn FnMut(&ToolCall, RecordOutcome)) {
        for sentence in std::mem::take(&mut self.saved_sentences.uncounted) {
            let seen = self.judge_sentence(sentence.to_observation(), sentence.name, f);
            self.observe_earlier(&seen, sentence.name, &sentence.record, f);
        }
    }

    /// Applies the observation of an earlier record. If another format's start line has timed out meanwhile and counted the
    /// call, that call is reopened first.
    fn observe_earlier(
        &mut self,
        seen: &Observation,
        name: u32,
        record: &RecordRef,
        f: &mut dyn FnMut(&ToolCall, RecordOutcome),
    ) {
        let precedes =
            |call: &ToolCall| !call.stub && call.matches_name(name) && call.place.key.seq < record.key.seq;
        let newest_open = self.open.iter().filter(|call| precedes(call)).map(|call| call.place.key.seq).max();
        let timed_out =
            |call: &ToolCall| precedes(call) && call.ends == 0 && Some(call.place.key.seq) > newest_open;
        if let Some(call) = self.done.iter().rposition(timed_out).and_then(|at| self.done.remove(at)) {
            self.open.push_front(call);
        }

        let outcome = self.observe(seen, name, record);
        if outcome.counts() {
            f(&ToolCall::new(*record, name), outcome);
        }
    }
}

/// The bit of a sentence among the reporters of a failure.
pub(super) fn reporter_bit() -> u8 {
    Wording::Reporter(ErrorReporter::Sentence).reporter_bit()
}

/// Whether a new report cannot repeat a known failure. `newest_start` is the record of the tool's newest open call.
pub(super) fn is_other_failure(
    known: &ToolCall,
    reporter: u8,
    class: ErrorClass,
    newest_start: Option<u64>,
) -> bool {
    // No handler runs for a call that the SDK has rejected.
    let was_rejected = known.class.is_some_and(ErrorClass::is_callers_fault);
    let is_from_handler = reporter == reporter_bit() && !class.is_callers_fault();
    let is_superseded = known.ends & FORMAT.bit() != 0 && newest_start > Some(known.last_seq);
    was_rejected && is_from_handler || is_superseded
}

/// Whether this is a failure that a sentence has reported, and that belongs to no known call.
fn awaits_success(call: &ToolCall) -> bool {
    call.stub && call.reporters & reporter_bit() != 0
}

fn late_record(failure: &ToolCall) -> RecordRef {
    RecordRef { key: failure.place.lost_key(), ..failure.place }
}
