//! Correlates the lines that describe the same tool call and decides which of them counts.
//!
//! * A call, its failure and its duration are each counted once, however many lines report them.
//! * Each signal of a tool is counted from the most complete log format that has reported it in this container run.
//!   Other formats only fill in missing details, and counts are never retracted. A line without a tool name sets the
//!   precedence for all tools.
//! * A start line alone is *provisional* until a more complete format claims it, the call ends, or it times out; see
//!   [`ContainerCalls::flush_due`].
//! * This module reads neither text nor clocks.

use std::collections::VecDeque;
use std::sync::Arc;

use rustc_hash::FxHashMap;

use crate::event::{NO_TIME, Nanos, SECOND, SharedOrigin};

use super::json_rpc::is_outbound;
use super::observation::{CallFormat, CallPhase, ErrorClass, Observation};
use super::tool_call::{CallOutcome, MAX_LINE_GAP, NAMELESS, RecordRef, ToolCall, elapsed};

mod lookup;
mod precedence;
mod timeout;
pub mod unnamed_call;

/// The timeout in records, used if neither the container engine nor the line provides a time.
pub const START_TIMEOUT_RECORDS: u64 = 10_000;

/// How long a counted call waits for its end. The end of a longer call counts as a separate call.
const RETENTION: Nanos = 3600 * SECOND;

/// Number of finished calls retained to match later, more complete lines. Lines about one call are adjacent, so a few
/// dozen entries cover the concurrent calls.
const MAX_DONE: usize = 64;

/// Maximum number of counted open calls if no end was ever seen, as when a server logs requests but not responses.
const MAX_ENDLESS: usize = 256;

/// The counted signals. Each has its own format precedence.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum CallSignal {
    /// Calls.
    Calls,
    /// Failed calls.
    Errors,
    /// Call durations.
    Durations,
}

/// A record's contribution to the counts.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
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
    /// Rank of the most complete format seen, per [`CallSignal`]; 255 if none.
    pub best_rank: [u8; 3],
    /// The best ranks among lines without a tool name.
    pub nameless: [u8; 3],
    /// The best ranks per tool.
    pub tools: Arc<FxHashMap<u32, [u8; 3]>>,
    /// How often a more complete format took precedence.
    pub changes: u64,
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
            best_rank: [u8::MAX; 3],
            nameless: [u8::MAX; 3],
            tools: Arc::default(),
            changes: 0,
            formats_seen: 0,
            end_formats: 0,
            duration_formats: 0,
            explicit_starts: false,
            waited_for_name: false,
            open: VecDeque::new(),
            done: VecDeque::new(),
        }
    }

    /// Applies a record's observation and returns its contribution to the counts.
    pub fn observe(&mut self, seen: &Observation, name: u32, record: &RecordRef) -> RecordOutcome {
        self.last_used = record.key.seq;
        let outcome = match seen.phase {
            CallPhase::Call => self.on_call(seen, name, record),
            CallPhase::Start => self.on_start(seen, name, record),
            CallPhase::Middle => self.on_middle(seen, name, record),
            CallPhase::End => self.on_end(seen, name, record),
            CallPhase::Error => self.on_error(seen, name, record),
            CallPhase::Duration => self.on_duration(seen, name, record),
        };
        self.formats_seen |= seen.format.bit();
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
            outcome.call = may_count && !call.counted;
            call.counted |= may_count;
            update_call(call, seen, name, record);
            call.starts |= seen.format.bit();
            outcome.name = call.name;
            if outcome.call && !expects_more {
                outcome.finished = call.close();
            }
            return outcome;
        }
        if may_count {
            outcome.call = true;
            let mut call = ToolCall::new(*record, name);
            call.counted = true;
            if !expects_more {
                outcome.finished = call.close();
            }
            call.starts = seen.format.bit();
            call.id = seen.id;
            call.views.0 = seen.wording;
            self.finish(call);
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
        let others = self.formats_seen & !bit != 0 || seen.id != 0;
        if let Some(slot) = if others { self.find_started(seen, name, record) } else { None } {
            let call = self.slot(slot);
            // A more complete format claims a call that a less complete one started.
            let claims = rank < call.best_rank();
            outcome.call = may_count && claims && !call.counted;
            call.counted |= outcome.call;
            update_call(call, seen, name, record);
            call.starts |= bit;
            if call.id == 0 {
                call.id = seen.id;
            }
            if claims {
                call.views.0 = seen.wording;
            }
            outcome.name = call.name;
            return outcome;
        }
        if !may_count
            && CallFormat::ALL[usize::from(self.best_rank_for(CallSignal::Calls, name))].is_self_contained()
        {
            return outcome;
        }
        // A JSON-RPC request has the highest precedence, so it is counted immediately.
        outcome.call = may_count && seen.format == CallFormat::Rpc;
        let mut call = ToolCall::new(*record, name);
        call.counted = outcome.call;
        if outcome.call && !self.expects_more_lines(seen.format) {
            outcome.finished = call.close();
        }
        call.starts = bit;
        call.id = seen.id;
        call.views.0 = seen.wording;
        self.open.push_back(call);
        self.drop_endless(record);
        outcome
    }

    /// Drops counted calls that are too old or whose ends are never logged, so that they do not accumulate.
    fn drop_endless(&mut self, record: &RecordRef) {
        while let Some(call) = self.open.front() {
            let endless = self.end_formats & call.starts == 0 && self.open.len() > MAX_ENDLESS;
            let old = elapsed(call.place.clock(), record.clock()).is_some_and(|age| age > RETENTION);
            if !call.counted || !(endless || old) {
                break;
            }
            self.open.pop_front();
        }
    }

    fn on_middle(&mut self, seen: &Observation, name: u32, record: &RecordRef) -> RecordOutcome {
        let running = self.open.iter().any(|call| {
            call.name == name && call.starts & seen.format.bit() != 0 && call.views.0 != seen.wording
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
        let rank = seen.format.rank();
        let mut outcome = RecordOutcome::uncounted(name);
        let running = self.find_open(seen, name, record);
        if (seen.weak || seen.vague && self.explicit_starts)
            && let Some(CallSlot::Open(at)) = running
            && self.open[at].starts & bit != 0
        {
            return outcome;
        }
        let found = running.or_else(|| self.find_finished(seen, name, record));
        let paired = needs_id_match(seen);
        if found.is_none() && paired {
            // A response to another request. It still shows that the server logs responses, including those to calls.
            if seen.format == CallFormat::Rpc && is_outbound(seen.wording) {
                self.end_formats |= bit;
            }
            return outcome;
        }
        self.end_formats |= bit;
        let duration = seen.duration.or_else(|| match found {
            Some(CallSlot::Open(at)) if paired => timestamp_duration(&self.open[at].place, record),
            _ => None,
        });
        let mut call = match found {
            Some(CallSlot::Open(at)) => self.open[at],
            Some(CallSlot::Done(at)) => self.done[at],
            None => ToolCall::new(*record, name),
        };
        let known = if name == NAMELESS { call.name } else { name };
        let may_call = self.claim_signal(seen.format, CallSignal::Calls, known);
        let best = if call.starts | call.ends == 0 { rank } else { call.best_rank() };
        if seen.error.is_some()
            && let Some(CallSlot::Open(_)) = found
            && let Some(stub) = self.take_error(&call, seen, name, record)
        {
            call.name = stub.name;
            call.failed |= stub.failed;
            call.errors |= stub.errors;
        }
        let class = seen.error.or(if call.stub { call.class } else { None });
        update_call(&mut call, seen, name, record);
        call.ends |= bit;
        call.views.1 = seen.wording;
        if call.id == 0 {
            call.id = seen.id;
        }
        if call.parent == 0 {
            call.parent = seen.parent;
        }
        if !call.counted && rank.min(best) <= self.best_rank_for(CallSignal::Calls, known) {
            outcome.call = true;
            call.counted = true;
        }
        call.stub &= !call.counted;
        if seen.has_outcome || class.is_some() {
            let may_count = self.claim_signal(seen.format, CallSignal::Errors, known);
            if let Some(class) = class {
                outcome.error = (may_count && !call.failed).then_some(class);
                call.failed |= outcome.error.is_some();
                call.class = Some(class);
                call.errors |= bit;
            }
        }
        if let Some(ns) = duration {
            let may_count = self.claim_signal(seen.format, CallSignal::Durations, known);
            outcome.duration = (may_count && !call.measured).then_some(ns);
            call.measured |= outcome.duration.is_some();
            call.duration = call.duration.or(Some(ns));
            call.durations |= bit;
        }
        outcome.name = if name == NAMELESS && !seen.inherits_name { NAMELESS } else { call.name };
        // The line with the duration finishes the call. If no handler ran, no duration will follow.
        let durations = self.best_rank_for(CallSignal::Durations, known);
        let ran = !matches!(call.class, Some(ErrorClass::UnknownTool | ErrorClass::InvalidParams));
        if call.counted && (durations == u8::MAX || durations == rank || !ran) {
            outcome.finished = call.close();
        }
        if self.defer_until_named(seen, found, &call, record, &mut outcome) {
            return outcome;
        }
        match found {
            Some(CallSlot::Open(at)) if call.counted || rank <= best => {
                self.open.remove(at);
                self.finish(call);
            }
            Some(slot) => *self.slot(slot) = call,
            None if may_call || outcome.error.is_some() => {
                call.stub = !call.counted;
                self.finish(call);
            }
            None => {}
        }
        outcome
    }

    fn on_error(&mut self, seen: &Observation, name: u32, record: &RecordRef) -> RecordOutcome {
        let bit = seen.format.bit();
        let class = seen.error.unwrap_or(ErrorClass::Tool);
        let may_count = !seen.deferred && self.claim_signal(seen.format, CallSignal::Errors, name);
        let mut outcome = RecordOutcome::uncounted(name);
        let same = |call: &ToolCall| call.name == name && name != NAMELESS && call.errors & bit == 0;
        let found = if seen.deferred {
            None
        } else {
            let running = |call: &ToolCall| same(call) || call.is_unnamed_failure(name, record);
            self.open.iter().position(running).map(CallSlot::Open).or_else(|| {
                let matches_finished = |call: &ToolCall| {
                    let is_candidate = call.matches_name(name) && call.errors & bit == 0;
                    if call.stub && call.views.0 != seen.wording && call.name == name && call.errors == bit {
                        return call.is_near(record, MAX_LINE_GAP);
                    }
                    let own = same(call) && call.starts & bit != 0 && call.ends == 0;
                    own || is_candidate && call.class.is_some() && call.is_near(record, MAX_LINE_GAP + SECOND)
                };
                self.done.iter().rposition(matches_finished).map(CallSlot::Done)
            })
        };
        let Some(slot) = found else {
            let mut stub = ToolCall::new(*record, name);
            stub.stub = true;
            stub.class = Some(class);
            stub.errors = bit;
            stub.views.0 = seen.wording;
            stub.failed = may_count;
            outcome.error = may_count.then_some(class);
            self.finish(stub);
            return outcome;
        };
        let call = self.slot(slot);
        outcome.error = (may_count && !call.failed).then_some(class);
        call.failed |= may_count;
        call.class = call.class.or(Some(class));
        update_call(call, seen, name, record);
        call.errors |= bit;
        outcome.name = call.name;
        outcome
    }

    fn on_duration(&mut self, seen: &Observation, name: u32, record: &RecordRef) -> RecordOutcome {
        let bit = seen.format.bit();
        let may_count = self.claim_signal(seen.format, CallSignal::Durations, name);
        self.duration_formats |= bit;
        let mut outcome =
            RecordOutcome { duration: seen.duration.filter(|_| may_count), ..RecordOutcome::uncounted(name) };
        // `&` gives a single branch per call, because the match is unpredictable.
        let same = |call: &ToolCall| (call.name == name) & !call.stub & (call.durations & bit == 0);
        let found = self.open.iter().position(same).map(CallSlot::Open);
        let Some(slot) = found.or_else(|| self.done.iter().position(same).map(CallSlot::Done)) else {
            outcome.finished = outcome.duration.map(|_| CallOutcome::Success);
            return outcome;
        };
        let call = self.slot(slot);
        if call.measured && call.is_near(record, MAX_LINE_GAP) {
            outcome.duration = None;
        }
        if outcome.duration.is_some() {
            outcome.finished = call.close();
        }
        call.measured |= outcome.duration.is_some();
        call.durations |= bit;
        outcome
    }
}

/// Whether an end can be matched only by request id, because responses to other requests look the same.
fn needs_id_match(seen: &Observation) -> bool {
    seen.format == CallFormat::Rpc || (seen.format == CallFormat::Library && seen.id != 0 && seen.parent == 0)
}

/// Updates a call with the name and time from another line about it.
fn update_call(call: &mut ToolCall, seen: &Observation, name: u32, record: &RecordRef) {
    if call.name == NAMELESS && name != NAMELESS {
        call.name = name;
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
    if call.name != name || call.views.1 == seen.wording || !call.is_near(record, MAX_LINE_GAP) {
        return false;
    }
    if seen.id != 0 && call.id != 0 {
        return seen.id == call.id;
    }
    match (call.duration, seen.duration) {
        // Many short calls take the same number of milliseconds, so only a precise or long duration identifies a call.
        (Some(a), Some(b)) => {
            let is_distinctive = a % 1_000_000 != 0 || a >= SECOND / 10;
            a == b && is_distinctive && call.failed == seen.error.is_some()
        }
        (None, Some(_)) | (Some(_), None) => call.failed == seen.error.is_some(),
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
