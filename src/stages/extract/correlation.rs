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

use super::json_rpc::is_answer;
use super::observation::{CallFormat, CallPhase, ErrorClass, Observation};
use super::tool_call::{NAMELESS, RecordRef, ToolCall, between};

mod lookup;
mod precedence;
mod timeout;
pub mod unnamed_call;

/// How long a started call waits for its end before it is counted anyway.
pub const LIMIT: Nanos = 30 * SECOND;

/// The timeout in records, used if neither the container engine nor the line provides a time.
pub const LIMIT_RECORDS: u64 = 10_000;

/// Maximum time between two lines about the same phase of a call. One process prints them in succession.
const MOMENT: Nanos = 2 * SECOND;

/// How long a counted call waits for its end. The end of a longer call counts as a separate call.
const RETENTION: Nanos = 3600 * SECOND;

/// Number of finished calls retained to match later, more complete lines. Lines about one call are adjacent, so a few
/// dozen entries cover the concurrent calls.
const DONE: usize = 64;

/// Maximum number of counted open calls if no end was ever seen, as when a server logs requests but not responses.
const ENDLESS: usize = 256;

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
    pub over: Option<CallOutcome>,
}

impl RecordOutcome {
    /// An outcome for the given tool that counts nothing.
    pub fn of(name: u32) -> RecordOutcome {
        RecordOutcome { call: false, error: None, duration: None, name, over: None }
    }
}

/// The outcome of a call.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum CallOutcome {
    /// No failure was reported.
    Well,
    /// The call failed.
    Badly(ErrorClass),
}

/// The correlation state of one container.
#[derive(Clone, Debug)]
pub struct ContainerCalls {
    /// The container id, else the deployment name, else empty.
    pub key: Arc<str>,
    /// The origin of the container's lines.
    pub origin: Arc<SharedOrigin>,
    /// Sequence number of the last tool record, for LRU eviction.
    pub used: u64,
    /// Rank of the most complete format seen, per [`CallSignal`]; 255 if none.
    pub authority: [u8; 3],
    /// The best ranks among lines without a tool name.
    pub nameless: [u8; 3],
    /// The best ranks per tool.
    pub tools: Arc<FxHashMap<u32, [u8; 3]>>,
    /// How often a more complete format took precedence.
    pub changes: u64,
    /// Bit set of the formats seen.
    pub told: u16,
    /// Formats that have reported call ends.
    pub ended: u16,
    /// Formats that have reported durations on separate lines.
    pub timed: u16,
    /// Whether structured records have reported call starts explicitly in their messages.
    pub worded: bool,
    /// Whether a call has already waited for its name.
    pub unnamed: bool,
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
            used: 0,
            authority: [u8::MAX; 3],
            nameless: [u8::MAX; 3],
            tools: Arc::default(),
            changes: 0,
            told: 0,
            ended: 0,
            timed: 0,
            worded: false,
            unnamed: false,
            open: VecDeque::new(),
            done: VecDeque::new(),
        }
    }

    /// Applies a record's observation and returns its contribution to the counts.
    pub fn note(&mut self, seen: &Observation, name: u32, place: &RecordRef) -> RecordOutcome {
        self.used = place.key.seq;
        let outcome = match seen.phase {
            CallPhase::Call => self.call(seen, name, place),
            CallPhase::Start => self.start(seen, name, place),
            CallPhase::Middle => self.middle(seen, name, place),
            CallPhase::End => self.end(seen, name, place),
            CallPhase::Error => self.error(seen, name, place),
            CallPhase::Duration => self.duration(seen, name, place),
        };
        self.told |= seen.notation.bit();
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
        if self.done.len() == DONE {
            self.done.pop_front();
        }
        self.done.push_back(call);
    }

    fn call(&mut self, seen: &Observation, name: u32, place: &RecordRef) -> RecordOutcome {
        let may = self.may(seen.notation, CallSignal::Calls, name);
        let goes_on = self.goes_on(seen.notation);
        let mut outcome = RecordOutcome::of(name);
        let found =
            if self.told & !seen.notation.bit() == 0 { None } else { self.beginning(seen, name, place) };
        if let Some(slot) = found {
            let call = self.slot(slot);
            outcome.call = may && !call.counted;
            call.counted |= may;
            meet(call, seen, name, place);
            call.starts |= seen.notation.bit();
            outcome.name = call.name;
            if outcome.call && !goes_on {
                outcome.over = call.close();
            }
            return outcome;
        }
        if may {
            outcome.call = true;
            let mut call = ToolCall::new(*place, name);
            call.counted = true;
            if !goes_on {
                outcome.over = call.close();
            }
            call.starts = seen.notation.bit();
            call.id = seen.id;
            call.views.0 = seen.view;
            self.finish(call);
        }
        outcome
    }

    /// Whether this format reports a call's end or duration on a later line.
    fn goes_on(&self, notation: CallFormat) -> bool {
        (self.ended | self.timed) & notation.bit() != 0
    }

    fn start(&mut self, seen: &Observation, name: u32, place: &RecordRef) -> RecordOutcome {
        let bit = seen.notation.bit();
        let rank = seen.notation.rank();
        let may = self.may(seen.notation, CallSignal::Calls, name);
        let mut outcome = RecordOutcome::of(name);
        if seen.notation == CallFormat::Record {
            self.worded = true;
        }
        if seen.notation.always_ends() {
            self.ended |= bit;
        }
        let others = self.told & !bit != 0 || seen.id != 0;
        if let Some(slot) = if others { self.beginning(seen, name, place) } else { None } {
            let call = self.slot(slot);
            // A more complete format claims a call that a less complete one started.
            let claims = rank < call.best();
            outcome.call = may && claims && !call.counted;
            call.counted |= outcome.call;
            meet(call, seen, name, place);
            call.starts |= bit;
            if call.id == 0 {
                call.id = seen.id;
            }
            if claims {
                call.views.0 = seen.view;
            }
            outcome.name = call.name;
            return outcome;
        }
        if !may && CallFormat::ALL[usize::from(self.best(CallSignal::Calls, name))].is_whole() {
            return outcome;
        }
        // A JSON-RPC request has the highest precedence, so it is counted immediately.
        outcome.call = may && seen.notation == CallFormat::Rpc;
        let mut call = ToolCall::new(*place, name);
        call.counted = outcome.call;
        if outcome.call && !self.goes_on(seen.notation) {
            outcome.over = call.close();
        }
        call.starts = bit;
        call.id = seen.id;
        call.views.0 = seen.view;
        self.open.push_back(call);
        self.drop_endless(place);
        outcome
    }

    /// Drops counted calls that are too old or whose ends are never logged, so that they do not accumulate.
    fn drop_endless(&mut self, place: &RecordRef) {
        while let Some(call) = self.open.front() {
            let endless = self.ended & call.starts == 0 && self.open.len() > ENDLESS;
            let old = between(call.place.clock(), place.clock()).is_some_and(|age| age > RETENTION);
            if !call.counted || !(endless || old) {
                break;
            }
            self.open.pop_front();
        }
    }

    fn middle(&mut self, seen: &Observation, name: u32, place: &RecordRef) -> RecordOutcome {
        let running = self.open.iter().any(|call| {
            call.name == name && call.starts & seen.notation.bit() != 0 && call.views.0 != seen.view
        });
        if running || self.worded || self.ended & seen.notation.bit() != 0 {
            return RecordOutcome::of(name);
        }
        let outcome = self.start(seen, name, place);
        self.worded = false;
        outcome
    }

    fn end(&mut self, seen: &Observation, name: u32, place: &RecordRef) -> RecordOutcome {
        let bit = seen.notation.bit();
        let rank = seen.notation.rank();
        let mut outcome = RecordOutcome::of(name);
        let running = self.running(seen, name, place);
        if (seen.weak || seen.vague && self.worded)
            && let Some(CallSlot::Open(at)) = running
            && self.open[at].starts & bit != 0
        {
            return outcome;
        }
        let found = running.or_else(|| self.over(seen, name, place));
        let paired = by_id(seen);
        if found.is_none() && paired {
            // A response to another request. It still shows that the server logs responses, including those to calls.
            if seen.notation == CallFormat::Rpc && is_answer(seen.view) {
                self.ended |= bit;
            }
            return outcome;
        }
        self.ended |= bit;
        let duration = seen.duration.or_else(|| match found {
            Some(CallSlot::Open(at)) if paired => own_duration(&self.open[at].place, place),
            _ => None,
        });
        let mut call = match found {
            Some(CallSlot::Open(at)) => self.open[at],
            Some(CallSlot::Done(at)) => self.done[at],
            None => ToolCall::new(*place, name),
        };
        let known = if name == NAMELESS { call.name } else { name };
        let may_call = self.may(seen.notation, CallSignal::Calls, known);
        let best = if call.starts | call.ends == 0 { rank } else { call.best() };
        if seen.error.is_some()
            && let Some(CallSlot::Open(_)) = found
            && let Some(told) = self.take_error(&call, seen, name, place)
        {
            call.name = told.name;
            call.failed |= told.failed;
            call.errors |= told.errors;
        }
        let class = seen.error.or(if call.stub { call.class } else { None });
        meet(&mut call, seen, name, place);
        call.ends |= bit;
        call.views.1 = seen.view;
        if call.id == 0 {
            call.id = seen.id;
        }
        if call.parent == 0 {
            call.parent = seen.parent;
        }
        if !call.counted && rank.min(best) <= self.best(CallSignal::Calls, known) {
            outcome.call = true;
            call.counted = true;
        }
        call.stub &= !call.counted;
        if seen.outcome || class.is_some() {
            let may = self.may(seen.notation, CallSignal::Errors, known);
            if let Some(class) = class {
                outcome.error = (may && !call.failed).then_some(class);
                call.failed |= outcome.error.is_some();
                call.class = Some(class);
                call.errors |= bit;
            }
        }
        if let Some(ns) = duration {
            let may = self.may(seen.notation, CallSignal::Durations, known);
            outcome.duration = (may && !call.measured).then_some(ns);
            call.measured |= outcome.duration.is_some();
            call.duration = call.duration.or(Some(ns));
            call.durations |= bit;
        }
        outcome.name = if name == NAMELESS && !seen.adopts { NAMELESS } else { call.name };
        // The line with the duration finishes the call. If no handler ran, no duration will follow.
        let durations = self.best(CallSignal::Durations, known);
        let ran = !matches!(call.class, Some(ErrorClass::UnknownTool | ErrorClass::InvalidParams));
        if call.counted && (durations == u8::MAX || durations == rank || !ran) {
            outcome.over = call.close();
        }
        if self.waits_for_name(seen, found, &call, place, &mut outcome) {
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

    fn error(&mut self, seen: &Observation, name: u32, place: &RecordRef) -> RecordOutcome {
        let bit = seen.notation.bit();
        let class = seen.error.unwrap_or(ErrorClass::Tool);
        let may = !seen.deferred && self.may(seen.notation, CallSignal::Errors, name);
        let mut outcome = RecordOutcome::of(name);
        let same = |call: &ToolCall| call.name == name && name != NAMELESS && call.errors & bit == 0;
        let found = if seen.deferred {
            None
        } else {
            let running = |call: &ToolCall| same(call) || call.is_unnamed_failure(name, place);
            self.open.iter().position(running).map(CallSlot::Open).or_else(|| {
                let over = |call: &ToolCall| {
                    let told = call.may_be(name) && call.errors & bit == 0;
                    if call.stub && call.views.0 != seen.view && call.name == name && call.errors == bit {
                        return call.is_near(place, MOMENT);
                    }
                    let own = same(call) && call.starts & bit != 0 && call.ends == 0;
                    own || told && call.class.is_some() && call.is_near(place, MOMENT + SECOND)
                };
                self.done.iter().rposition(over).map(CallSlot::Done)
            })
        };
        let Some(slot) = found else {
            let mut stub = ToolCall::new(*place, name);
            stub.stub = true;
            stub.class = Some(class);
            stub.errors = bit;
            stub.views.0 = seen.view;
            stub.failed = may;
            outcome.error = may.then_some(class);
            self.finish(stub);
            return outcome;
        };
        let call = self.slot(slot);
        outcome.error = (may && !call.failed).then_some(class);
        call.failed |= may;
        call.class = call.class.or(Some(class));
        meet(call, seen, name, place);
        call.errors |= bit;
        outcome.name = call.name;
        outcome
    }

    fn duration(&mut self, seen: &Observation, name: u32, place: &RecordRef) -> RecordOutcome {
        let bit = seen.notation.bit();
        let may = self.may(seen.notation, CallSignal::Durations, name);
        self.timed |= bit;
        let mut outcome =
            RecordOutcome { duration: seen.duration.filter(|_| may), ..RecordOutcome::of(name) };
        // `&` gives a single branch per call, because the match is unpredictable.
        let same = |call: &ToolCall| (call.name == name) & !call.stub & (call.durations & bit == 0);
        let found = self.open.iter().position(same).map(CallSlot::Open);
        let Some(slot) = found.or_else(|| self.done.iter().position(same).map(CallSlot::Done)) else {
            outcome.over = outcome.duration.map(|_| CallOutcome::Well);
            return outcome;
        };
        let call = self.slot(slot);
        if call.measured && call.is_near(place, MOMENT) {
            outcome.duration = None;
        }
        if outcome.duration.is_some() {
            outcome.over = call.close();
        }
        call.measured |= outcome.duration.is_some();
        call.durations |= bit;
        outcome
    }
}

/// Whether an end can be matched only by request id, because responses to other requests look the same.
fn by_id(seen: &Observation) -> bool {
    seen.notation == CallFormat::Rpc
        || (seen.notation == CallFormat::Library && seen.id != 0 && seen.parent == 0)
}

/// Updates a call with the name and time from another line about it.
fn meet(call: &mut ToolCall, seen: &Observation, name: u32, place: &RecordRef) {
    if call.name == NAMELESS && name != NAMELESS {
        call.name = name;
    }
    if seen.phase == CallPhase::End || call.ends == 0 {
        call.last = place.when();
        call.last_seq = place.key.seq;
    }
}

/// Whether a second end in the same format describes the same call: it repeats the duration in different wording, adds
/// a missing duration, or is the call's enclosing span.
fn again(call: &ToolCall, seen: &Observation, name: u32, place: &RecordRef) -> bool {
    if seen.parent != 0 || call.parent != 0 {
        return seen.id != 0 && (call.parent == seen.id || call.id == seen.parent);
    }
    if call.name != name || call.views.1 == seen.view || !call.is_near(place, MOMENT) {
        return false;
    }
    if seen.id != 0 && call.id != 0 {
        return seen.id == call.id;
    }
    match (call.duration, seen.duration) {
        // Many short calls take the same number of milliseconds, so only a precise or long duration identifies a call.
        (Some(a), Some(b)) => {
            let telling = a % 1_000_000 != 0 || a >= SECOND / 10;
            a == b && telling && call.failed == seen.error.is_some()
        }
        (None, Some(_)) | (Some(_), None) => call.failed == seen.error.is_some(),
        (None, None) => false,
    }
}

/// The difference between two lines' timestamps. `None` if both are whole seconds, which is too coarse.
fn own_duration(from: &RecordRef, to: &RecordRef) -> Option<i64> {
    let (start, end) = (from.own(), to.own());
    let gap = between(start, end).filter(|gap| (0..RETENTION).contains(gap))?;
    let coarse = start % SECOND == 0 && end % SECOND == 0;
    (!coarse && start != NO_TIME).then_some(gap)
}
