//! An origin's tool call state after a batch. `extract` produces it and `metrics` exports it.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::time::Nanos;

/// The rank that stands for no log format. It is worse than every format's.
pub const NO_FORMAT: u8 = u8::MAX;

/// Maximum length of a tool name. MCP allows 128, but some names are prefixed with the server's name.
pub const NAME_MAX: usize = 256;

/// The key of the number of lines that a relay has dropped.
pub const DROPPED_LINES: &str = "mcpp.dropped";

/// The member of a proxy's line about a refusal that keeps a client out.
pub const LOCKED_OUT: &str = "mcpp.locked_out";

/// A signal that a log may show about tool calls.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum CallSignal {
    /// Calls.
    Calls,
    /// Failed calls.
    Errors,
    /// Call durations.
    Durations,
}

impl CallSignal {
    /// All signals, in their saved order.
    pub const ALL: [CallSignal; 3] = [CallSignal::Calls, CallSignal::Errors, CallSignal::Durations];
}

/// One value for each [`CallSignal`]. It is saved as a list.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "[T; 3]", into = "[T; 3]")]
pub struct Signals<T: Clone> {
    /// For calls.
    pub calls: T,
    /// For failed calls.
    pub errors: T,
    /// For durations.
    pub durations: T,
}

impl<T: Clone> Signals<T> {
    /// The same value for every signal.
    pub fn all(value: T) -> Signals<T> {
        Signals { calls: value.clone(), errors: value.clone(), durations: value }
    }

    /// Converts each value.
    pub fn map<U: Clone>(self, f: impl Fn(T) -> U) -> Signals<U> {
        Signals { calls: f(self.calls), errors: f(self.errors), durations: f(self.durations) }
    }
}

impl<T: Clone> std::ops::Index<CallSignal> for Signals<T> {
    type Output = T;

    fn index(&self, signal: CallSignal) -> &T {
        [&self.calls, &self.errors, &self.durations][signal as usize]
    }
}

impl<T: Clone> std::ops::IndexMut<CallSignal> for Signals<T> {
    fn index_mut(&mut self, signal: CallSignal) -> &mut T {
        match signal {
            CallSignal::Calls => &mut self.calls,
            CallSignal::Errors => &mut self.errors,
            CallSignal::Durations => &mut self.durations,
        }
    }
}

impl<T: Clone> From<[T; 3]> for Signals<T> {
    fn from([calls, errors, durations]: [T; 3]) -> Signals<T> {
        Signals { calls, errors, durations }
    }
}

impl<T: Clone> From<Signals<T>> for [T; 3] {
    fn from(signals: Signals<T>) -> [T; 3] {
        [signals.calls, signals.errors, signals.durations]
    }
}

impl std::ops::BitOrAssign for Signals<bool> {
    fn bitor_assign(&mut self, other: Signals<bool>) {
        self.calls |= other.calls;
        self.errors |= other.errors;
        self.durations |= other.durations;
    }
}

/// The tool call information available in an origin's logs. Reported whenever a batch changes it.
#[derive(Clone, Debug)]
pub struct ToolCallCoverage {
    /// Index in [`Batch::origins`](super::Batch::origins).
    pub origin: u16,
    /// Whether the logs show calls, errors and durations. A measure that they do not show is unknown, not zero.
    pub shows: Signals<bool>,
    /// For each measure, the log format it is counted from, as an index into `extract`'s list, or [`NO_FORMAT`].
    pub formats: Signals<u8>,
    /// Calls in flight; `None` if the logs do not show both starts and ends.
    pub running: Option<Vec<CallInFlight>>,
}

/// A call that has started and not finished.
#[derive(Clone, Debug)]
pub struct CallInFlight {
    /// The tool, if it has a name.
    pub tool: Option<Arc<str>>,
    /// Start time; [`NO_TIME`](super::NO_TIME) if unknown.
    pub since: Nanos,
    /// Its start or latest progress, if a relay will log its end. A server may log none for a cancelled call.
    pub quiet_since: Option<Nanos>,
}

/// Marks a relay's line about a failure whose text quotes an argument, or says that something does not exist.
pub const ABOUT_INPUT: &str = "mcpp.about_input";
/// Marks one about a result without `isError` that reports an error in its own words.
pub const ERROR_MARK: &str = "mcpp.result.error_mark";
/// Marks one about a failure that has no text, although the relay would have logged it.
pub const NO_ERROR_TEXT: &str = "mcpp.no_error_text";
/// Marks one about an answer that violates the protocol or its tool's output schema.
pub const VIOLATION: &str = "mcpp.violation";
/// Marks such a line if one of the official clients may accept the answer.
pub const TOLERATED: &str = "mcpp.tolerated";
/// Marks one about a call that its client has cancelled for a timeout.
pub const TIMED_OUT: &str = "mcpp.timed_out";

/// The milliseconds from the end of a refused call to its line, during which a relay has waited for its repetition.
pub const DELAY: &str = "mcpp.delay_ms";
/// The number of tools in the answer to `tools/list`. It is 0 only if the whole list is empty.
pub const LISTED_TOOLS: &str = "mcpp.response.tools";
/// The revision that a server has chosen, if it is newer than the one that its client has asked for.
pub const NEWER_REVISION: &str = "mcpp.response.revision";
/// The first revision of MCP without a handshake and sessions.
pub const STATELESS_REVISION: &str = "2026-07-28";

/// The fields in which records have a call's session. A relay writes the first, with a [`session_hash`].
pub const SESSION_FIELDS: [&str; 7] = [
    "mcp.session.id",
    "mcp_session_id",
    "mcp-session-id",
    "mcpSessionId",
    "session.id",
    "session_id",
    "sessionId",
];
/// Marks a relay's line whose session the protocol does not state.
pub const INFERRED_SESSION: &str = "mcpp.session.inferred";
/// A pause of this length ends an inferred session.
pub const SESSION_PAUSE: std::time::Duration = std::time::Duration::from_mins(30);
/// The keyed hash of a call's arguments in a relay's line.
pub const ARGUMENTS_HASH: &str = "mcpp.arguments.hash";
/// The keyed hash of its result.
pub const RESULT_HASH: &str = "mcpp.result.hash";

/// What mcpp shows of the hash of a session's id: 12 hexadecimal digits. The id itself lets others use the session.
pub fn session_hash(hash: u64) -> String {
    format!("{:012x}", hash >> 16)
}
