//! Correlates the lines that describe the same tool call and decides which of them counts.
//!
//! * A call, its failure and its duration are each counted once, however many lines report them.
//! * Each signal of a tool is counted from the most complete log format that has reported it in this container run.
//!   Other formats only fill in missing details, and counts are never retracted. A line without a tool name sets the
//!   precedence for all tools. Precedence ends if a weaker format goes on alone; see [`lapse`].
//! * A start line alone is *provisional* until a more complete format claims it, the call ends, or it times out; see
//!   [`ContainerCalls::flush_due`].
//! * A response on standard output is provisional too; see [`responses`].
//! * A log may have sentences only about its failures; see [`sentences`].
//! * Once call lines report a container's calls, the server's own lines count nothing; see
//!   [`ContainerCalls::ignores_own_lines`].
//! * This module reads neither text nor clocks.

mod end_verdict;
pub mod lapse;
pub mod responses;
pub mod sentences;

use std::collections::VecDeque;
use std::sync::Arc;

use rustc_hash::FxHashMap;

use crate::base::event::{CallSignal, ErrorClass, NO_FORMAT, NO_TIME, Nanos, SECOND, SharedOrigin, Signals};

use super::json_rpc::NO_ID;
use super::observation::{CallFormat, CallPhase, Direction, Observation, Wording};
use super::tool_call::{
    CallOutcome, MAX_LINE_GAP, NAME_TIMEOUT, NAMELESS, RecordRef, SignalState, ToolCall, elapsed,
};
use end_verdict::{EndFacts, EndKind, SignalFacts, SignalVerdict};
use lapse::Unclaimed;
use sentences::SavedSentences;

/// The timeout in records, used if neither the container engine nor the line provides a time.
pub const START_TIMEOUT_RECORDS: u64 = 10_000;

/// How long a counted call waits for its end. The end of a longer call counts as a separate call.
const RETENTION: Nanos = 3600 * SECOND;

/// Number of finished calls retained to match later, more complete lines. Lines about one call are adjacent, so a few
/// dozen entries cover the concurrent calls.
const MAX_DONE: usize = 64;

/// Maximum number of counted open calls if no end was ever seen, as when a server logs requests but not responses.
const MAX_ENDLESS: usize = 256;

/// A record's contribution to the counts.
#[derive(Clone, Copy, PartialEq, Eq, Debug, serde::Serialize, serde::Deserialize)]
pub struct RecordOutcome {
    /// Whether the record counts as a call.
    pub call: bool,
    /// The error to count, if any.
    pub error: Option<ErrorClass>,
    /// The duration to count, if any.
    pub duration: Option<i64>,
    /// The tool's interned name.
    pub name: u32,
    /// The call's outcome, if this record finishes it.
    pub finished: Option<CallOutcome>,
}

impl RecordOutcome {
    /// An outcome for the given tool that counts nothing.
    pub fn uncounted(name: u32) -> RecordOutcome {
        RecordOutcome { call: false, error: None, duration: None, name, finished: None }
    }

    /// Whether it counts a call, an error or a duration.
    pub fn counts(&self) -> bool {
        self.call || self.error.is_some() || self.duration.is_some()
    }
}

/// The correlation state of one container.
#[derive(Clone, Debug)]
pub struct ContainerCalls {
    /// The container id, else the deployment name, else empty.
    pub key: Arc<str>,
    /// The origin of the container's lines.
    pub origin: Arc<SharedOrigin>,
    /// Sequence number of the last tool record, for LRU eviction.
    pub last_used: u64,
    /// Rank of the most complete format seen, per [`CallSignal`]; [`NO_FORMAT`] if none.
    pub best_rank: Signals<u8>,
    /// The best ranks among lines without a tool name.
    pub nameless: Signals<u8>,
    /// The best ranks per tool.
    pub tools: Arc<FxHashMap<u32, Signals<u8>>>,
    /// Bit set of the formats seen.
    pub formats_seen: u16,
    /// Formats that have reported call ends.
    pub end_formats: u16,
    /// Formats that have reported durations on separate lines.
    pub duration_formats: u16,
    /// Whether structured records have reported call starts explicitly in their messages.
    pub explicit_starts: bool,
    /// Whether a call has already waited for its name.
    pub waited_for_name: bool,
    /// Whether the output has call lines, for this origin or for one that they name.
    pub has_call_lines: bool,
    /// The sentences that a checkpoint has left to count.
    pub saved_sentences: SavedSentences,
    /// The reports that only precedence has kept from counting.
    pub unclaimed: Unclaimed,
    /// The last failure that a framework logged, under the name in its line.
    pub last_failure: Option<ToolCall>,
    /// Responses that wait for the server's own lines, oldest first.
    pub responses: VecDeque<ToolCall>,
    /// Unfinished calls, oldest first.
    pub open: VecDeque<ToolCall>,
    /// Finished calls and errors without a call, oldest first.
    pub done: VecDeque<ToolCall>,
}

/// Index of a call in `open` or `done`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum CallSlot {
    Open(usize),
    Done(usize),
}

impl ContainerCalls {
    /// Creates an empty state.
    pub fn new(key: Arc<str>, origin: Arc<SharedOrigin>) -> ContainerCalls {
        ContainerCalls {
            key,
            origin,
            last_used: 0,
            best_rank: Signals::all(NO_FORMAT),
            nameless: Signals::all(NO_FORMAT),
            tools: Arc::default(),
            formats_seen: 0,
            end_formats: 0,
            duration_formats: 0,
            explicit_starts: false,
            waited_for_name: false,
            has_call_lines: false,
            saved_sentences: SavedSentences::default(),
            unclaimed: Unclaimed::default(),
            last_failure: None,
            responses: VecDeque::new(),
            open: VecDeque::new(),
            done: VecDeque::new(),
        }
    }

    /// Applies a record's observation and returns its contribution to the counts.
    pub fn observe(&mut self, seen: &Observation, name: u32, record: &RecordRef) -> RecordOutcome {
        self.last_used = record.key.seq;
        if seen.format == CallFormat::CallLine {
            self.prefer_call_lines();
        }
        let outcome = match seen.phase {
            CallPhase::Call => self.on_call(seen, name, record),
            CallPhase::Start => self.on_start(seen, name, record),
            CallPhase::Middle => self.on_middle(seen, name, record),
            CallPhase::End => self.on_end(seen, name, record),
            CallPhase::Error => self.on_error(seen, name, record),
            CallPhase::Duration => self.on_duration(seen, name, record),
            CallPhase::Cancel => self.on_cancel(seen, record),
            CallPhase::Watching | CallPhase::Exit => RecordOutcome::uncounted(NAMELESS),
            CallPhase::Running => self.on_running(seen, name, record),
            CallPhase::Withdrawn => self.on_withdrawn(seen),
        };
        self.formats_seen |= seen.format.bit();
        self.unclaimed.tally(seen);
        outcome
    }

    fn slot(&mut self, slot: CallSlot) -> &mut ToolCall {
        match slot {
            CallSlot::Open(at) => &mut self.open[at],
            CallSlot::Done(at) => &mut self.done[at],
        }
    }

    // Inlined so that the call is constructed in place instead of copied.
    #[inline(always)]
    fn finish(&mut self, call: ToolCall) {
        if self.done.len() == MAX_DONE {
            self.done.pop_front();
        }
        self.done.push_back(call);
    }

    fn on_call(&mut self, seen: &Observation, name: u32, record: &RecordRef) -> RecordOutcome {
        let may_count = self.claim_signal(seen.format, CallSignal::Calls, name);
        let expects_more = self.expects_more_lines(seen.format);
        let mut outcome = RecordOutcome::uncounted(name);
        let found = if self.formats_seen & !seen.format.bit() == 0 {
            None
        } else {
            self.find_started(seen, name, record)
        };
        if let Some(slot) = found {
            let call = self.slot(slot);
            outcome.call = may_count && !call.start.counted;
            call.start.counted |= may_count;
            update_call(call, seen, name, record);
            call.start.formats |= seen.format.bit();
            outcome.name = call.name;
            if outcome.call && !expects_more {
                outcome.finished = call.close();
            }
            return outcome;
        }
        if may_count {
            outcome.call = true;
            let mut call = ToolCall::new(*record, name);
            call.start.counted = true;
            if !expects_more {
                outcome.finished = call.close();
            }
            call.start.formats = seen.format.bit();
            call.id = seen.id;
            call.wordings.first = seen.wording.key();
            self.finish(call);
        } else {
            let missed = RecordOutcome { call: true, finished: Some(CallOutcome::Success), ..outcome };
            self.pass_over(seen.format, record, missed, true);
        }
        outcome
    }

    /// Whether this format reports a call's end or duration on a later line.
    fn expects_more_lines(&self, format: CallFormat) -> bool {
        (self.end_formats | self.duration_formats) & format.bit() != 0
    }

    fn on_start(&mut self, seen: &Observation, name: u32, record: &RecordRef) -> RecordOutcome {
        let bit = seen.format.bit();
        let rank = seen.format.rank();
        let may_count = self.claim_signal(seen.format, CallSignal::Calls, name);
        let mut outcome = RecordOutcome::uncounted(name);
        if seen.format == CallFormat::Record {
            self.explicit_starts = true;
        }
        if seen.format.always_ends() {
            self.end_formats |= bit;
        }
        let others = self.formats_seen & !bit != 0 || seen.id != 0 || self.may_repeat_start(seen);
        if let Some(slot) = if others { self.find_started(seen, name, record) } else { None } {
            let call = self.slot(slot);
            // A more complete format claims a call that a less complete one started.
            let claims = rank < call.best_rank();
            outcome.call = may_count && claims && !call.start.counted;
            call.start.counted |= outcome.call;
            update_call(call, seen, name, record);
            // The same handler line again is another call.
            if seen.format == CallFormat::Handler && call.start.formats & bit == 0 && call.ends == 0 {
                call.wordings.end = seen.wording.key();
            }
            call.start.formats |= bit;
            if call.id == 0 || call.id == NO_ID && seen.format == CallFormat::Rpc {
                call.id = seen.id;
            }
            if claims {
                call.wordings.first = seen.wording.key();
            }
            outcome.name = call.name;
            return outcome;
        }
        // A JSON-RPC request has the highest precedence, so it is counted immediately.
        outcome.call = may_count && seen.format == CallFormat::Rpc;
        let mut call = ToolCall::new(*record, name);
        call.start.counted = outcome.call;
        if outcome.call && !self.expects_more_lines(seen.format) {
            outcome.finished = call.close();
        }
        call.start.formats = bit;
        (call.id, call.session) = (seen.id, seen.session);
        call.wordings.first = seen.wording.key();
        self.open.push_back(call);
        self.evict_unfinished(record);
        outcome
    }

    /// Whether a handler's start is worded differently from that of the newest call.
    fn may_repeat_start(&self, seen: &Observation) -> bool {
        seen.format == CallFormat::Handler
            && self.open.back().is_some_and(|call| call.wordings.first != seen.wording.key())
    }

    /// Drops counted calls that are too old or whose ends are never logged, so that they do not accumulate.
    fn evict_unfinished(&mut self, record: &RecordRef) {
        while let Some(call) = self.open.front() {
            let endless = self.end_formats & call.start.formats == 0 && self.open.len() > MAX_ENDLESS;
            let old = elapsed(call.place.clock(), record.clock()).is_some_and(|age| age > RETENTION);
            if !call.start.counted || !(endless || old) {
                break;
            }
            self.open.pop_front();
        }
    }

    fn on_middle(&mut self, seen: &Observation, name: u32, record: &RecordRef) -> RecordOutcome {
        let running = self.open.iter().any(|call| {
            call.name == name
                && call.start.formats & seen.format.bit() != 0
                && call.wordings.first != seen.wording.key()
        });
        if running || self.explicit_starts || self.end_formats & seen.format.bit() != 0 {
            return RecordOutcome::uncounted(name);
        }
        let outcome = self.on_start(seen, name, record);
        self.explicit_starts = false;
        outcome
    }

    fn on_end(&mut self, seen: &Observation, name: u32, record: &RecordRef) -> RecordOutcome {
        let bit = seen.format.bit();
        let found = self.find_open(seen, name, record).or_else(|| self.find_finished(seen, name, record));
        let facts = EndFacts {
            has_call: found.is_some(),
            has_own_start: matches!(found, Some(CallSlot::Open(at)) if self.open[at].start.formats & bit != 0),
            is_doubtful: seen.weak || seen.vague && self.explicit_starts,
            is_result: seen.is_result,
            needs_request: needs_id_match(seen),
        };

        match facts.judge() {
            EndKind::End => return self.end_call(seen, name, record, found),
            EndKind::Remark => {}
            EndKind::EarlyResult => self.defer_response(seen, record),
            // It still shows that the server logs responses, including those to calls.
            EndKind::OtherResponse => {
                if seen.format == CallFormat::Rpc && seen.wording.direction() == Direction::Outbound {
                    self.end_formats |= bit;
                }
            }
        }
        RecordOutcome::uncounted(name)
    }

    /// Applies an end to its call, or to a new one, and counts what no other line has.
    fn end_call(
        &mut self,
        seen: &Observation,
        name: u32,
        record: &RecordRef,
        found: Option<CallSlot>,
    ) -> RecordOutcome {
        let rank = seen.format.rank();
        if !seen.only_failures_end {
            self.end_formats |= seen.format.bit();
        }

        let mut call = found.map_or_else(|| ToolCall::new(*record, name), |slot| *self.slot(slot));
        let is_open = matches!(found, Some(CallSlot::Open(_)));
        let tool = if name == NAMELESS { call.name } else { name };
        let may_call = self.claim_signal(seen.format, CallSignal::Calls, tool);
        let best = if call.start.formats | call.ends == 0 { rank } else { call.best_rank() };

        let mut duration = seen.duration;
        if duration.is_none() && is_open && needs_id_match(seen) {
            duration = timestamp_duration(&call.place, record);
        }
        if seen.error.is_some()
            && is_open
            && let Some(stub) = self.take_error(&call, seen, name, record)
        {
            call.name = stub.name;
            call.error = call.error.union(stub.error);
        }
        let class = seen.error.or(if call.stub { call.class } else { None });

        let was_finished = matches!(found, Some(CallSlot::Done(_))) && !call.stub;
        let of_call = SignalFacts {
            is_counted: call.start.counted,
            has_precedence: rank.min(best) <= self.best_rank_for(CallSignal::Calls, tool),
            is_first_report: call.ends == 0 && !was_finished && rank <= best,
        }
        .judge();

        update_call(&mut call, seen, name, record);
        call.note_end(seen);
        call.start.counted |= of_call == SignalVerdict::Count;
        call.stub &= !call.start.counted;
        let of_error = self.report_outcome(seen, tool, class, &mut call);
        let of_duration = self.report_duration(seen, tool, duration, &mut call);

        let name_of_call = call.name;
        let signals_with = |verdict| RecordOutcome {
            call: of_call == verdict,
            error: if of_error == verdict { class } else { None },
            duration: if of_duration == verdict { duration } else { None },
            ..RecordOutcome::uncounted(name_of_call)
        };
        let mut outcome = signals_with(SignalVerdict::Count);
        if name == NAMELESS && !seen.inherits_name {
            outcome.name = NAMELESS;
        }
        if call.start.counted && !self.awaits_duration(&call, tool, rank) {
            outcome.finished = call.close();
        }
        if self.defer_until_named(seen, found, &call, record, &mut outcome) {
            return outcome;
        }

        let mut missed = signals_with(SignalVerdict::PassOver);
        if missed.counts() {
            missed.finished =
                missed.call.then_some(call.class.map_or(CallOutcome::Success, CallOutcome::Failure));
            self.pass_over(seen.format, record, missed, false);
        }

        match found {
            Some(CallSlot::Open(at)) if call.start.counted || rank <= best => {
                self.open.remove(at);
                self.finish(call);
            }
            Some(slot) => *self.slot(slot) = call,
            None => {
                call.stub = !call.start.counted && (may_call || outcome.error.is_some());
                self.finish(call);
            }
        }
        outcome
    }

    /// Notes an end's failure. A stated success also gives its format the precedence for failures.
    #[inline]
    fn report_outcome(
        &mut self,
        seen: &Observation,
        tool: u32,
        class: Option<ErrorClass>,
        call: &mut ToolCall,
    ) -> SignalVerdict {
        let states_outcome = seen.has_outcome || class.is_some();
        // A log without successes may lack other failures too.
        let format = if seen.only_failures_end { CallFormat::Error } else { seen.format };
        let has_precedence = states_outcome && self.claim_signal(format, CallSignal::Errors, tool);
        if class.is_none() {
            return SignalVerdict::Ignore;
        }

        call.class = class;
        call.error.report(seen.format, has_precedence)
    }

    #[inline]
    fn report_duration(
        &mut self,
        seen: &Observation,
        tool: u32,
        duration: Option<i64>,
        call: &mut ToolCall,
    ) -> SignalVerdict {
        if duration.is_none() {
            return SignalVerdict::Ignore;
        }

        let has_precedence = self.claim_signal(seen.format, CallSignal::Durations, tool);
        call.duration = call.duration.or(duration);
        call.timing.report(seen.format, has_precedence)
    }

    /// Whether a line of another rank will bring the duration, and so finish the call. If no handler ran, none will.
    fn awaits_duration(&self, call: &ToolCall, tool: u32, rank: u8) -> bool {
        let durations = self.best_rank_for(CallSignal::Durations, tool);
        let has_run = !matches!(call.class, Some(ErrorClass::UnknownTool | ErrorClass::InvalidParams));
        has_run && durations != NO_FORMAT && durations != rank
    }

    /// Ends a call like a response, but does not show that responses are logged.
    fn on_cancel(&mut self, seen: &Observation, record: &RecordRef) -> RecordOutcome {
        if self.end_formats & seen.format.bit() != 0 {
            return self.on_end(&Observation { phase: CallPhase::End, ..seen.clone() }, NAMELESS, record);
        }
        let Some(CallSlot::Open(at)) = self.find_open(seen, NAMELESS, record) else {
            return RecordOutcome::uncounted(NAMELESS);
        };
        let call = &mut self.open[at];
        let error = seen.error.filter(|_| call.start.counted && !call.error.counted);
        (call.class, call.error.counted) = (call.class.or(error), call.error.counted || error.is_some());
        RecordOutcome { error, ..RecordOutcome::uncounted(call.name) }
    }

    fn on_error(&mut self, seen: &Observation, name: u32, record: &RecordRef) -> RecordOutcome {
        let bit = seen.format.bit();
        let class = seen.error.unwrap_or(ErrorClass::Tool);
        let may_count = !seen.deferred && self.claim_signal(seen.format, CallSignal::Errors, name);
        let mut outcome = RecordOutcome::uncounted(name);
        let reporter = seen.wording.reporter_bit();
        if reporter != 0 && self.merge_repeated_error(reporter, class, name, record) {
            return outcome;
        }
        let same = |call: &ToolCall| call.name == name && name != NAMELESS && call.error.formats & bit == 0;
        let found = if seen.deferred {
            None
        } else {
            let running = |call: &ToolCall| same(call) || call.is_unnamed_failure(name, record);
            // Calls whose ends are not logged stay open after they return, so the newest one is the running one.
            let endless = (CallFormat::Gateway.bit() | CallFormat::Handler.bit()) & !self.end_formats;
            let newest = self.open.iter().rposition(|call| call.start.formats & endless != 0 && same(call));
            newest.or_else(|| self.open.iter().position(running)).map(CallSlot::Open).or_else(|| {
                let matches_finished = |call: &ToolCall| {
                    let is_over = call.wordings.end == Wording::AfterResult.key();
                    let is_candidate = call.matches_name(name) && call.error.formats & bit == 0 && !is_over;
                    let reworded = reporter == 0 && call.wordings.first != seen.wording.key();
                    if call.stub && reworded && call.name == name && call.error.formats == bit {
                        return call.is_near(record, MAX_LINE_GAP);
                    }
                    let own = same(call) && call.start.formats & bit != 0 && call.ends == 0;
                    own || is_candidate && call.class.is_some() && call.is_near(record, MAX_LINE_GAP + SECOND)
                };
                self.done.iter().rposition(matches_finished).map(CallSlot::Done)
            })
        };
        let Some(slot) = found else {
            let mut stub = ToolCall::new(*record, name);
            stub.stub = true;
            stub.class = Some(class);
            stub.error.formats = bit;
            stub.reporters = reporter;
            stub.wordings.first = seen.wording.key();
            stub.error.counted = may_count;
            outcome.error = may_count.then_some(class);
            self.finish(stub);
            if !may_count && !seen.deferred {
                self.pass_over(seen.format, record, RecordOutcome { error: Some(class), ..outcome }, false);
            }
            return outcome;
        };
        let call = self.slot(slot);
        outcome.error = (may_count && !call.error.counted).then_some(class);
        call.error.counted |= may_count;
        let is_missed = !call.error.counted && call.error.formats & bit == 0;
        call.reporters |= reporter;
        call.class = call.class.or(Some(class));
        update_call(call, seen, name, record);
        call.error.formats |= bit;
        outcome.name = call.name;
        if is_missed {
            self.pass_over(seen.format, record, RecordOutcome { error: Some(class), ..outcome }, false);
        }
        outcome
    }

    /// Adds a reporter to a failure that another one has just logged. Returns whether there is such a failure.
    fn merge_repeated_error(
        &mut self,
        reporter: u8,
        class: ErrorClass,
        name: u32,
        record: &RecordRef,
    ) -> bool {
        let newest_start = self.open.iter().rfind(|call| call.name == name).map(|call| call.place.key.seq);
        let known = self.done.iter_mut().chain(&mut self.open).rfind(|call| {
            call.name == name
                && call.reporters != 0
                && call.reporters & reporter == 0
                && !sentences::is_other_failure(call, reporter, class, newest_start)
                && call.is_near(record, MAX_LINE_GAP)
        });
        let Some(known) = known else { return false };
        known.reporters |= reporter;
        let known = *known;
        // The first report may precede the call's start line.
        let started_since = |call: &&mut ToolCall| call.name == name && call.last_seq > known.last_seq;
        if known.stub
            && let Some(call) = self.open.iter_mut().find(started_since)
        {
            call.error.counted |= known.error.counted;
            call.class = call.class.or(known.class);
        }
        true
    }

    fn on_duration(&mut self, seen: &Observation, name: u32, record: &RecordRef) -> RecordOutcome {
        let bit = seen.format.bit();
        let may_count = self.claim_signal(seen.format, CallSignal::Durations, name);
        self.duration_formats |= bit;
        let mut outcome =
            RecordOutcome { duration: seen.duration.filter(|_| may_count), ..RecordOutcome::uncounted(name) };
        // `&` gives a single branch per call, because the match is unpredictable.
        let same = |call: &ToolCall| (call.name == name) & !call.stub & (call.timing.formats & bit == 0);
        let found = self.open.iter().position(same).map(CallSlot::Open);
        let found = found.or_else(|| self.done.iter().position(same).map(CallSlot::Done));
        if !may_count && !found.is_some_and(|slot| self.slot(slot).timing.counted) {
            self.pass_over(seen.format, record, RecordOutcome { duration: seen.duration, ..outcome }, false);
        }
        let Some(slot) = found else {
            outcome.finished = outcome.duration.map(|_| CallOutcome::Success);
            return outcome;
        };
        let call = self.slot(slot);
        if call.timing.counted && call.is_near(record, MAX_LINE_GAP) {
            outcome.duration = None;
        }
        if outcome.duration.is_some() {
            outcome.finished = call.close();
        }
        call.timing.counted |= outcome.duration.is_some();
        call.timing.formats |= bit;
        outcome
    }
}

/// Whether an end can be matched only by request id, because responses to other requests look the same.
fn needs_id_match(seen: &Observation) -> bool {
    let is_rmcp =
        matches!(seen.format, CallFormat::Library | CallFormat::Request) && seen.id != 0 && seen.parent == 0;
    seen.format == CallFormat::Rpc || is_rmcp
}

/// Updates a call with the name and time from another line about it.
fn update_call(call: &mut ToolCall, seen: &Observation, name: u32, record: &RecordRef) {
    if call.name == NAMELESS && name != NAMELESS {
        call.name = name;
    }
    if call.session == 0 {
        call.session = seen.session;
    }
    if seen.phase == CallPhase::End || call.ends == 0 {
        call.last = record.event_time();
        call.last_seq = record.key.seq;
    }
}

/// Whether a second end in the same format describes the same call: it repeats the duration in different wording, adds
/// a missing duration, or is the call's enclosing span.
fn is_repeated_end(call: &ToolCall, seen: &Observation, name: u32, record: &RecordRef) -> bool {
    if seen.parent != 0 || call.parent != 0 {
        return seen.id != 0 && (call.parent == seen.id || call.id == seen.parent);
    }
    if call.wordings.end == Wording::AfterResult.key() {
        return false;
    }
    if seen.wording == Wording::AfterResult {
        return call.is_near(record, MAX_LINE_GAP);
    }
    if call.name != name || call.wordings.end == seen.wording.key() || !call.is_near(record, MAX_LINE_GAP) {
        return false;
    }
    if seen.id != 0 && call.id != 0 {
        // A call that began after the first one ended has reused its id.
        let gap = elapsed(call.last, record.event_time());
        let is_later = call.duration.is_some_and(|first| {
            seen.duration.is_some_and(|took| took != first && gap > Some(took.saturating_add(SECOND / 10)))
        });
        return seen.id == call.id && !is_later;
    }
    // Starts are logged, so another call would still be open.
    if seen.format == CallFormat::Handler && call.start.formats != 0 {
        return true;
    }
    match (call.duration, seen.duration) {
        // Many short calls take the same number of milliseconds, so only a precise or long duration identifies a call.
        (Some(a), Some(b)) => {
            let is_distinctive = a % 1_000_000 != 0 || a >= SECOND / 10;
            a == b && is_distinctive && call.error.counted == seen.error.is_some()
        }
        (None, Some(_)) | (Some(_), None) => call.error.counted == seen.error.is_some(),
        (None, None) => false,
    }
}

/// The difference between two lines' timestamps. `None` if both are whole seconds, which is too coarse.
fn timestamp_duration(from: &RecordRef, to: &RecordRef) -> Option<i64> {
    let (start, end) = (from.logged_time(), to.logged_time());
    let gap = elapsed(start, end).filter(|gap| (0..RETENTION).contains(gap))?;
    let coarse = start % SECOND == 0 && end % SECOND == 0;
    (!coarse && start != NO_TIME).then_some(gap)
}

/// Finds the open or finished call that a line belongs to.
impl ContainerCalls {
    /// Finds the call whose start was already reported in another format, or was logged twice.
    fn find_started(&self, seen: &Observation, name: u32, record: &RecordRef) -> Option<CallSlot> {
        let bit = seen.format.bit();
        let mut best: Option<(u8, CallSlot)> = None;
        let mut offer = |score: u8, slot: CallSlot| {
            if best.is_none_or(|(s, _)| score > s) {
                best = Some((score, slot));
            }
        };
        for (at, call) in self.open.iter().enumerate() {
            if !call.matches_name(name)
                || call.start.formats & bit != 0 && !call.matches_session(seen.session)
            {
                continue;
            }
            if call.start.formats & bit != 0 {
                // The same request, logged twice with different wording.
                let lacks_id = seen.format == CallFormat::Rpc && (call.id == NO_ID) != (seen.id == NO_ID);
                let is_same =
                    seen.id != 0 && call.id == seen.id || lacks_id && call.is_near(record, MAX_LINE_GAP);
                if is_same && call.wordings.first != seen.wording.key() {
                    return Some(CallSlot::Open(at));
                }
                // A handler may announce a call in several sentences.
                if seen.format == CallFormat::Handler
                    && call.wordings.first != seen.wording.key()
                    && call.wordings.end != seen.wording.key()
                    && call.ends == 0
                    && call.is_near(record, MAX_LINE_GAP)
                {
                    offer(1, CallSlot::Open(at));
                }
                continue;
            }
            if call.ends & bit == 0 && call.is_near(record, MAX_LINE_GAP) {
                let same_id = seen.id != 0 && call.id == seen.id;
                offer(2 + u8::from(call.name == name) + 2 * u8::from(same_id), CallSlot::Open(at));
            }
        }
        // `parse` holds a line until the next one of its stream, so it may arrive after the end of its call.
        let surrounding =
            self.done.iter().enumerate().rev().take_while(|(_, call)| call.last_seq > record.key.seq);
        for (at, call) in surrounding {
            if call.place.key.seq < record.key.seq
                && call.matches_name(name)
                && !call.reported_by(seen.format)
            {
                offer(6, CallSlot::Done(at));
            }
        }
        if seen.phase == CallPhase::Call {
            for (at, call) in self.done.iter().enumerate() {
                if !call.stub
                    && call.name == name
                    && !call.reported_by(seen.format)
                    && call.is_near(record, MAX_LINE_GAP)
                {
                    offer(1, CallSlot::Done(at));
                }
            }
        }
        best.map(|(_, slot)| slot)
    }

    /// Finds the open call that this line ends.
    fn find_open(&self, seen: &Observation, name: u32, record: &RecordRef) -> Option<CallSlot> {
        let bit = seen.format.bit();
        let mut best: Option<((u8, i64), usize)> = None;
        for (at, call) in self.open.iter().enumerate() {
            if call.ends & bit != 0 || !call.matches_name(name) {
                continue;
            }
            // An earlier sentence cannot end a later call.
            if record.key.is_late() && call.place.key.seq > record.key.seq {
                continue;
            }
            let own = call.start.formats & bit != 0;
            if own
                && (seen.id != 0 && call.id != 0 && seen.id != call.id || !call.matches_session(seen.session))
            {
                continue;
            }
            if name == NAMELESS && !seen.inherits_name && call.name != NAMELESS {
                continue;
            }
            let same_id = own && seen.id != 0 && seen.id == call.id;
            if same_id && call.is_watched() {
                return Some(CallSlot::Open(at));
            }
            if needs_id_match(seen) && !same_id {
                continue;
            }
            // rmcp logs the payload, which has the outcome, after the summary of a response.
            if same_id
                && seen.format == CallFormat::Request
                && call.start.formats & CallFormat::Library.bit() != 0
            {
                continue;
            }
            if seen.format == CallFormat::Rpc && !seen.wording.may_answer(call.wordings.first) {
                continue;
            }
            let off = seen.duration.and_then(|d| {
                elapsed(call.place.event_time(), record.event_time())
                    .map(|gap| gap.saturating_sub(d).saturating_abs())
            });
            let class = match (same_id, own, call.name == name && name != NAMELESS) {
                (true, ..) => 5,
                (_, true, true) => 4,
                (_, true, false) => 3,
                (_, false, true) => 2,
                (_, false, false) => 1,
            };
            // A call from another format matches only if the times agree.
            if class <= 2 && off.is_some_and(|off| off > MAX_LINE_GAP + SECOND) {
                continue;
            }
            // Prefer the oldest call. For an end without name or id prefer the newest, because short calls overtake
            // long ones. So does a failure among calls that stay open after they return.
            let prefers_newest = own && name == NAMELESS && seen.id <= NO_ID || seen.only_failures_end;
            let order = if prefers_newest { at as i64 } else { -(at as i64) };
            let score = (class, off.map_or(order, |off| -off));
            if best.is_none_or(|(s, _)| score > s || (score == s && order > 0)) {
                best = Some((score, at));
            }
        }
        best.map(|(_, at)| CallSlot::Open(at))
    }

    /// Removes the recent error stub that belongs to this failing call: an error line whose tool name matched no call.
    /// If the call is still unnamed, the error must have been logged after it started.
    fn take_error(
        &mut self,
        call: &ToolCall,
        seen: &Observation,
        name: u32,
        record: &RecordRef,
    ) -> Option<ToolCall> {
        let known = if name == NAMELESS { call.name } else { name };
        let at = self.done.iter().rposition(|error| {
            error.stub
                && error.name != NAMELESS
                && error.error.formats & seen.format.bit() == 0
                && (error.name == known || known == NAMELESS && error.place.key.seq > call.place.key.seq)
                && error.is_near(record, MAX_LINE_GAP)
        })?;
        self.done.remove(at)
    }

    /// Finds the finished call or error stub that this end reports again.
    fn find_finished(&self, seen: &Observation, name: u32, record: &RecordRef) -> Option<CallSlot> {
        if needs_id_match(seen) {
            return None;
        }
        let bit = seen.format.bit();
        for (at, call) in self.done.iter().enumerate().rev() {
            if !call.matches_name(name) {
                continue;
            }
            if call.stub {
                let threw = seen.wording == Wording::AfterResult && call.reporters != 0;
                let fits = call.error.formats & bit == 0 && (seen.error.is_some() || threw);
                let deferred = call.error.formats == bit && !call.error.counted && call.name == name;
                if (fits || deferred) && call.is_near(record, MAX_LINE_GAP + SECOND) {
                    return Some(CallSlot::Done(at));
                }
                continue;
            }
            if call.ends & bit != 0 {
                if call.matches_session(seen.session) && is_repeated_end(call, seen, name, record) {
                    return Some(CallSlot::Done(at));
                }
                continue;
            }
            if name == NAMELESS && !seen.inherits_name {
                continue;
            }
            // A server may log a success and still return an error result.
            let may_differ = seen.format == CallFormat::CallLine;
            if call.ends != 0
                && seen.has_outcome
                && call.class.is_some() != seen.error.is_some()
                && !may_differ
            {
                continue;
            }
            let near = if call.ends != 0 { call.is_near(record, MAX_LINE_GAP) } else { call.name == name };
            if near {
                return Some(CallSlot::Done(at));
            }
        }
        None
    }
}

/// Calls that `mcpp wrap` or `mcpp proxy` reports.
impl ContainerCalls {
    /// Whether the server's own lines count nothing, because its calls are observed directly.
    #[inline(always)]
    pub fn ignores_own_lines(&self) -> bool {
        self.has_call_lines
    }

    /// Gives call lines the precedence for all signals of all tools.
    fn prefer_call_lines(&mut self) {
        if self.formats_seen & CallFormat::CallLine.bit() != 0 {
            return;
        }
        self.ignore_own_lines();
        self.end_formats |= CallFormat::CallLine.bit();
        for signal in CallSignal::ALL {
            // A rule for one tool must not keep the call lines from the others.
            self.nameless[signal] = self.nameless[signal].min(CallFormat::CallLine.rank());
            self.best_rank[signal] = self.best_rank[signal].min(CallFormat::CallLine.rank());
        }
    }

    /// Stops counting the server's own lines. Their open calls are not lost, although no end will be read.
    pub fn ignore_own_lines(&mut self) {
        self.has_call_lines = true;
        self.end_formats &= CallFormat::Rule.bit() | CallFormat::CallLine.bit();
        self.saved_sentences = SavedSentences::default();
        self.unclaimed.reports.clear();
        self.responses.clear();
    }

    fn on_running(&mut self, seen: &Observation, name: u32, record: &RecordRef) -> RecordOutcome {
        // A relay repeats the line about a call that stays open. One without its age reports progress.
        if let Some(call) = self.open.iter_mut().find(|call| call.id == seen.id && call.is_watched()) {
            if seen.duration.is_none() {
                call.last = call.last.max(record.event_time());
            }
            return RecordOutcome::uncounted(name);
        }
        // The key is late, because the call may stay open for any time.
        let mut start = RecordRef { key: record.key.to_late(), ..*record };
        if record.event_time() != NO_TIME {
            start.timestamp = record.event_time().saturating_sub(seen.duration.unwrap_or(0));
        }
        let mut call = ToolCall { id: seen.id, ..ToolCall::new(start, name) };
        call.start.formats = seen.format.bit();
        let is_same = |logged: &ToolCall| {
            let is_open = !logged.stub && logged.ends == 0 && !logged.is_watched();
            is_open && logged.matches_name(name) && logged.is_near(&start, MAX_LINE_GAP)
        };
        let take = |calls: &mut VecDeque<ToolCall>| calls.remove(calls.iter().rposition(is_same)?);
        if let Some(logged) = take(&mut self.open).or_else(|| take(&mut self.done)) {
            (call.start.counted, call.error.counted, call.over) =
                (logged.start.counted, logged.error.counted, logged.over);
        }
        self.open.push_back(call);
        RecordOutcome::uncounted(name)
    }

    fn on_withdrawn(&mut self, seen: &Observation) -> RecordOutcome {
        if let Some(at) = self.open.iter().position(|call| call.is_watched() && call.id == seen.id) {
            self.open.remove(at);
        }
        RecordOutcome::uncounted(NAMELESS)
    }
}

/// Maximum number of tools per container with their own precedence. Further tools share one.
const MAX_TOOLS: usize = 256;

/// Format precedence: for each tool, a signal is counted from the most complete format that has reported it.
impl ContainerCalls {
    /// Records that a format reported a signal of a tool, and returns whether that format may count it.
    #[inline(always)]
    fn claim_signal(&mut self, format: CallFormat, signal: CallSignal, name: u32) -> bool {
        let rank = format.rank();
        let best = self.best_rank_for(signal, name);
        if rank <= best && !self.unclaimed.reports.is_empty() {
            self.unclaimed.claim(format, signal, name);
        }
        if rank >= best {
            return rank == best;
        }
        self.best_rank[signal] = self.best_rank[signal].min(rank);
        if name == NAMELESS {
            self.nameless[signal] = rank;
        } else if self.tools.len() < MAX_TOOLS || self.tools.contains_key(&name) {
            Arc::make_mut(&mut self.tools).entry(name).or_insert(Signals::all(NO_FORMAT))[signal] = rank;
        }
        true
    }

    /// Whether the formats that have reported a call may count it.
    pub fn has_precedence(&self, call: &ToolCall) -> bool {
        call.best_rank() <= self.best_rank_for(CallSignal::Calls, call.name)
    }

    /// Rank of the most complete format that has reported a signal of a tool; [`NO_FORMAT`] if none.
    #[inline(always)]
    pub fn best_rank_for(&self, signal: CallSignal, name: u32) -> u8 {
        match self.tools.get(&name) {
            _ if name == NAMELESS => self.best_rank[signal],
            Some(own) => own[signal].min(self.nameless[signal]),
            None if self.tools.len() >= MAX_TOOLS => self.best_rank[signal],
            None => self.nameless[signal],
        }
    }
}

/// Calls that finish without an end line: by timeout, container exit or eviction.
impl ContainerCalls {
    /// Flushes the pending calls for which `due` is true. `f` receives each one that changes the counts, with its
    /// outcome. `lost` means that the container has exited.
    pub fn flush_due(
        &mut self,
        lost: bool,
        due: impl Fn(&ToolCall) -> bool,
        mut f: impl FnMut(&ToolCall, RecordOutcome),
    ) {
        self.flush_responses(&due, &mut f);
        let mut at = 0;
        while at < self.open.len() {
            let mut call = self.open[at];
            if call.start.counted && !lost {
                at += 1;
                continue;
            }
            if !due(&call) {
                if !call.is_watched() {
                    break;
                }
                at += 1;
                continue;
            }
            let class = (lost && self.lacks_end(&call)).then_some(ErrorClass::Lost);
            let counts = !call.start.counted && self.has_precedence(&call);
            let stays =
                counts && !lost && call.unnamed.is_none() && self.end_formats & call.start.formats != 0;
            if counts || (call.start.counted && class.is_some()) {
                call.class = call.class.or(class);
                let over = if stays { None } else { call.close() };
                // The error and duration that the end line reported but that are not counted yet.
                let error = class.or(call.class.filter(|_| call.unnamed.is_some() && !call.error.counted));
                let duration = call.duration.filter(|_| call.unnamed.is_some() && !call.timing.counted);
                (call.error.counted, call.timing.counted) =
                    (call.error.counted || error.is_some(), call.timing.counted || duration.is_some());
                f(
                    &call,
                    RecordOutcome {
                        call: counts,
                        error,
                        duration,
                        finished: over,
                        ..RecordOutcome::uncounted(call.name)
                    },
                );
            }
            if stays {
                call.start.counted = true;
                self.open[at] = call;
                at += 1;
                continue;
            }
            self.open.remove(at);
            if counts {
                call.start.counted = true;
                self.finish(call);
            } else if let Some(format) =
                CallFormat::from_rank(call.best_rank()).filter(|_| !call.start.counted)
            {
                let missed = RecordOutcome {
                    call: true,
                    finished: call.close(),
                    ..RecordOutcome::uncounted(call.name)
                };
                self.pass_over(format, &call.place, missed, true);
                self.lapse(format, false, &mut f);
            }
        }
    }

    /// Whether the call has no end although its format logs ends.
    pub fn lacks_end(&self, call: &ToolCall) -> bool {
        !call.error.counted && call.ends == 0 && self.expects_end(call)
    }

    /// Whether an end line must follow the call's start. An author's sentence may end it in unrecognised words.
    pub fn expects_end(&self, call: &ToolCall) -> bool {
        self.end_formats & call.start.formats & !CallFormat::Handler.bit() != 0
    }

    /// Evicts the oldest open call, and passes it to `f` if it must still be counted.
    pub fn evict(&mut self, mut f: impl FnMut(&ToolCall, RecordOutcome)) {
        if let Some(mut call) = self.open.pop_front()
            && !call.start.counted
            && self.has_precedence(&call)
        {
            let over = call.close();
            f(&call, RecordOutcome { call: true, finished: over, ..RecordOutcome::uncounted(call.name) });
        }
    }

    /// The oldest open call that is counted on timeout.
    pub fn first_pending(&self) -> Option<&ToolCall> {
        self.open.iter().find(|call| !call.start.counted && !call.is_watched())
    }

    /// Resets the state after a container run, because the next run may log differently.
    pub fn reset(&mut self) {
        *self = ContainerCalls::new(self.key.clone(), self.origin.clone());
    }
}

/// Defers the first call that ends without a tool name, because a line with the name may follow immediately. If it
/// does, its format takes precedence. Either way, no later call waits.
impl ContainerCalls {
    /// Defers counting this end if a name may follow, clearing `outcome`. Returns whether it was deferred.
    fn defer_until_named(
        &mut self,
        seen: &Observation,
        found: Option<CallSlot>,
        call: &ToolCall,
        record: &RecordRef,
        outcome: &mut RecordOutcome,
    ) -> bool {
        let may_follow =
            matches!(seen.format, CallFormat::Structured | CallFormat::KeyValue | CallFormat::Request);
        let is_first = !self.waited_for_name && outcome.call && call.name == NAMELESS;
        if !may_follow || needs_id_match(seen) || !is_first || matches!(found, Some(CallSlot::Done(_))) {
            return false;
        }
        self.waited_for_name = true;
        let call = ToolCall {
            unnamed: Some(record.clock()),
            start: SignalState { counted: false, ..call.start },
            error: SignalState { counted: call.error.counted && outcome.error.is_none(), ..call.error },
            timing: SignalState { counted: call.timing.counted && outcome.duration.is_none(), ..call.timing },
            over: false,
            ..*call
        };
        if let Some(CallSlot::Open(at)) = found {
            self.open.remove(at);
        }
        // Queue it first, because its timeout is the shortest.
        self.open.push_front(call);
        *outcome = RecordOutcome::uncounted(NAMELESS);
        true
    }
}

impl ToolCall {
    fn note_end(&mut self, seen: &Observation) {
        self.ends |= seen.format.bit();
        self.wordings.end = seen.wording.key();
        if seen.only_failures_end {
            self.reporters |= sentences::reporter_bit();
        }
        if self.id == 0 {
            self.id = seen.id;
        }
        if self.parent == 0 {
            self.parent = seen.parent;
        }
    }

    /// Whether a named error line belongs to this call, which has just failed and is waiting for its name.
    fn is_unnamed_failure(&self, name: u32, record: &RecordRef) -> bool {
        self.unnamed.is_some()
            && self.name == NAMELESS
            && name != NAMELESS
            && self.class.is_some()
            && self.is_near(record, NAME_TIMEOUT)
    }
}
