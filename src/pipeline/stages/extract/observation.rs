//! Observations of tool calls: the interface between the format recognisers and correlation.

use std::ops::Range;

pub use super::wording::{Direction, ErrorReporter, Wording};
use crate::base::event::tool_calls::NAME_MAX;
use crate::base::event::{ErrorClass, NO_FORMAT};

/// The log formats that report tool calls. A signal is counted from the most complete format that reports it in a
/// container's output; the others only fill in missing details.
///
/// Checkpoints store a format's number, so a new format is added last. [`CallFormat::ALL`] defines the precedence.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Hash, serde::Serialize, serde::Deserialize)]
#[serde(rename_all = "snake_case")]
#[repr(u8)]
pub enum CallFormat {
    /// A custom rule.
    Rule,
    /// JSON-RPC messages, anywhere in a line.
    Rpc,
    /// `Tool 'NAME' completed in 1.2ms`.
    Timing,
    /// `{"event": "request_start", "method": "tools/call", …}`.
    Structured,
    /// `event=request_start method=tools/call …`.
    KeyValue,
    /// `tool_call: NAME`, `tool_error: NAME text`, `tool_duration: NAME 0.1s`.
    Document,
    /// Built-in logging of libraries: mcp-go, rmcp, OpenTelemetry and tracing spans.
    Library,
    /// A structured record that names a tool.
    Record,
    /// Gateways: `Calling tool NAME with arguments: {…}`, `Calling tool NAME took: 1.2s`.
    Gateway,
    /// `Handler called: call_tool NAME with {…}`, and the sentences that authors log in their handlers.
    Handler,
    /// `Request tools/call completed in 1.2ms`: everything but the name.
    Request,
    /// `Error in tools/call: TYPE: text`.
    Middleware,
    /// `Error calling tool 'NAME'` and similar lines: errors only.
    Error,
    /// `Processing request of type CallToolRequest`: a call, and nothing else.
    Bare,
    /// The lines of `mcpp wrap` and `mcpp proxy`.
    CallLine,
    /// A stdio server's response with `content`, whose request is not logged.
    Response,
}

/// The rank of each format, by its number.
const RANKS: [u8; CallFormat::ALL.len()] = {
    let mut ranks = [0; CallFormat::ALL.len()];
    let mut rank = 0;
    while rank < ranks.len() {
        ranks[CallFormat::ALL[rank] as usize] = rank as u8;
        rank += 1;
    }
    ranks
};

impl CallFormat {
    /// All formats, most complete first.
    pub const ALL: [CallFormat; 16] = [
        CallFormat::Rule,
        CallFormat::CallLine,
        CallFormat::Rpc,
        CallFormat::Timing,
        CallFormat::Structured,
        CallFormat::KeyValue,
        CallFormat::Document,
        CallFormat::Library,
        CallFormat::Record,
        CallFormat::Gateway,
        CallFormat::Handler,
        CallFormat::Request,
        CallFormat::Response,
        CallFormat::Middleware,
        CallFormat::Error,
        CallFormat::Bare,
    ];

    /// The precedence; lower is more complete.
    pub fn rank(self) -> u8 {
        RANKS[self as usize]
    }

    /// The format with this rank, if any.
    pub fn from_rank(rank: u8) -> Option<CallFormat> {
        CallFormat::ALL.get(usize::from(rank)).copied()
    }

    /// The rank of the format with this number; [`NO_FORMAT`] if there is none.
    pub fn rank_of_number(number: u8) -> u8 {
        RANKS.get(usize::from(number)).copied().unwrap_or(NO_FORMAT)
    }

    /// The best rank in a bit set of formats; [`NO_FORMAT`] if it is empty.
    pub fn best_rank_in(mut formats: u16) -> u8 {
        let mut best = NO_FORMAT;
        while formats != 0 {
            best = best.min(CallFormat::rank_of_number(formats.trailing_zeros() as u8));
            formats &= formats - 1;
        }
        best
    }

    /// Whether this is a built-in format of the server's own lines, as opposed to a rule or a call line.
    pub fn is_servers_own(self) -> bool {
        !matches!(self, CallFormat::Rule | CallFormat::CallLine)
    }

    /// The format's bit in a bit set.
    pub fn bit(self) -> u16 {
        1 << self as u8
    }

    /// Whether the format logs an end for every start, because one component writes both.
    pub fn always_ends(self) -> bool {
        matches!(self, CallFormat::Structured | CallFormat::KeyValue | CallFormat::Library)
    }
}

/// The phase of a call that a record reports.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum CallPhase {
    /// A call, counted immediately.
    Call,
    /// The start of a call, counted once more is known.
    Start,
    /// Activity during a call. Opens a call only if starts are not reported otherwise.
    Middle,
    /// The end of a call.
    End,
    /// A failure.
    Error,
    /// A duration.
    Duration,
    /// Call lines report every call from here on.
    Watching,
    /// A call that is still open after the observation's duration. It counts at its end.
    Running,
    /// A running call that is no call after all.
    Withdrawn,
    /// The client gives up a request.
    Cancel,
    /// The server has ended, so its open calls are lost.
    Exit,
}

/// Why a word is taken for a tool name.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum NameEvidence {
    /// The line has a known format.
    Format,
    /// A sentence calls it a tool.
    Stated,
    /// It is the subject or object of a sentence, which is relevant only if other lines name such a tool.
    Guessed,
}

/// One fact that a record reports about a call.
#[derive(Clone, Debug)]
pub struct Observation {
    /// The log format.
    pub format: CallFormat,
    /// The reported phase.
    pub phase: CallPhase,
    /// How the record is worded.
    pub wording: Wording,
    /// Range of the tool name in the scratch buffer `names`.
    pub name: Option<Range<usize>>,
    /// Why the name is taken for a tool's.
    pub evidence: NameEvidence,
    /// Hash of the request's id; 0 if there is none.
    pub id: u64,
    /// Hash of the session's id; 0 if there is none. Request ids are unique only within a session.
    pub session: u32,
    /// The error class, if the call failed.
    pub error: Option<ErrorClass>,
    /// Whether the record reports an outcome, so that no error means success.
    pub has_outcome: bool,
    /// The duration in nanoseconds.
    pub duration: Option<i64>,
    /// Whether an end without a name inherits the name of its matching start.
    pub inherits_name: bool,
    /// Whether the error is counted only at the line that ends its call.
    pub deferred: bool,
    /// Only the level indicates failure. During an open call, this is treated as the tool's own logging.
    pub weak: bool,
    /// The message names no phase. During a call with an explicit start, this is treated as the tool's own logging.
    pub vague: bool,
    /// Whether a JSON-RPC response can only be the result of a call, even if no request matches it.
    pub is_result: bool,
    /// The record ends a failed call, in a log that is not known to end the others.
    pub only_failures_end: bool,
    /// For an OpenTelemetry span, a non-zero value that identifies its parent; 0 for other records.
    pub parent: u64,
}

impl Observation {
    /// Creates an observation without details.
    pub fn new(format: CallFormat, phase: CallPhase) -> Observation {
        Observation {
            format,
            phase,
            wording: Wording::Text(format as u32),
            name: None,
            evidence: NameEvidence::Format,
            id: 0,
            session: 0,
            error: None,
            has_outcome: false,
            duration: None,
            inherits_name: true,
            deferred: false,
            weak: false,
            vague: false,
            is_result: false,
            only_failures_end: false,
            parent: 0,
        }
    }

    /// Creates a failure in a log that shows only some failures.
    pub fn failure(reporter: ErrorReporter, class: ErrorClass) -> Observation {
        let seen = Observation::new(CallFormat::Error, CallPhase::Error);
        Observation { wording: Wording::Reporter(reporter), error: Some(class), ..seen }
    }

    /// Sets the outcome: an error, or `None` for success.
    pub fn with_outcome(mut self, error: Option<ErrorClass>) -> Observation {
        self.error = error;
        self.has_outcome = true;
        self
    }

    /// Sets the duration, if known.
    pub fn with_duration(mut self, duration: Option<i64>) -> Observation {
        self.duration = duration;
        self
    }
}

/// Buffers for the recognisers, reused within a batch.
#[derive(Debug, Default)]
pub struct RecognizerScratch {
    /// The record's message without escapes and colours.
    pub text: Vec<u8>,
    /// A second buffer for unescaped text.
    pub unescaped: Vec<u8>,
    /// The error text that a rule has matched.
    pub error_text: Vec<u8>,
    /// Names of tools found.
    pub names: Vec<u8>,
    /// The observations of the current record.
    pub seen: Vec<Observation>,
}

impl RecognizerScratch {
    /// Clears the results of the previous record.
    pub fn clear(&mut self) {
        self.error_text.clear();
        self.names.clear();
        self.seen.clear();
    }
}

/// The output of a recogniser: tool names and observations.
#[derive(Debug)]
pub struct Observations<'a> {
    /// See [`RecognizerScratch::names`].
    pub names: &'a mut Vec<u8>,
    /// See [`RecognizerScratch::seen`].
    pub seen: &'a mut Vec<Observation>,
}

impl Observations<'_> {
    /// Adds an observation. An empty or invalid tool name is omitted.
    pub fn add(&mut self, seen: Observation, name: &[u8]) {
        match is_name(name) {
            true => self.add_named(seen, name),
            false => self.seen.push(seen),
        }
    }

    /// Like [`Observations::add`], for a name that is copied from the request. It may have spaces between its words.
    pub fn add_verbatim(&mut self, seen: Observation, name: &[u8]) {
        if name.len() <= NAME_MAX && name.split(|byte| *byte == b' ').all(is_name) {
            self.add_named(seen, name);
        } else {
            self.seen.push(seen);
        }
    }

    /// Adds an observation with a name that [`take_name`] has already validated.
    #[inline]
    pub fn add_named(&mut self, mut seen: Observation, name: &[u8]) {
        let at = self.names.len();
        self.names.extend_from_slice(name);
        seen.name = Some(at..self.names.len());
        self.seen.push(seen);
    }
}

/// Whether this can be the name of a tool.
pub fn is_name(name: &[u8]) -> bool {
    let (fits, bytes) =
        name.iter().fold((NAMED, 0), |(fits, bytes), &b| (fits & BYTES[usize::from(b)], bytes | b));
    fits != 0 && (1..=NAME_MAX).contains(&name.len()) && (bytes < 0x80 || std::str::from_utf8(name).is_ok())
}

/// Flag for bytes allowed in names: no spaces, quotes or control characters.
const NAMED: u8 = 1;

/// Flag for bytes allowed in unquoted names.
const BARE: u8 = 2;

const BYTES: [u8; 256] = {
    let mut bytes = [0; 256];
    let mut at = 0;
    while at < bytes.len() {
        let b = at as u8;
        if b > b' ' && !matches!(b, 0x7f | b'"' | b'\\') {
            bytes[at] |= NAMED;
        }
        if b.is_ascii_alphanumeric() || matches!(b, b'_' | b'-' | b'.' | b'/' | b':' | b'@') || b >= 0x80 {
            bytes[at] |= BARE;
        }
        at += 1;
    }
    bytes
};

/// Parses a leading tool name, either quoted or up to the first byte not allowed in names. Returns it with its end
/// offset.
#[inline(always)]
pub fn take_name(text: &[u8]) -> Option<(&[u8], usize)> {
    if let Some(&quote @ (b'\'' | b'"' | b'`')) = text.first() {
        let end = 1 + memchr::memchr(quote, &text[1..])?;
        let name = &text[1..end];
        return is_name(name).then_some((name, end + 1));
    }
    let (mut end, mut bytes) = (0, 0);
    while let Some(&b) = text.get(end)
        && BYTES[usize::from(b)] & BARE != 0
    {
        (end, bytes) = (end + 1, bytes | b);
    }
    while end > 0 && matches!(text[end - 1], b'.' | b':' | b'/') {
        end -= 1;
    }
    let name = &text[..end];
    let is_text = bytes < 0x80 || std::str::from_utf8(name).is_ok();
    (is_text && (1..=NAME_MAX).contains(&end)).then_some((name, end))
}

/// A non-zero hash for ids and wordings.
pub fn hash(bytes: &[u8]) -> u64 {
    xxhash_rust::xxh3::xxh3_64(bytes).max(1)
}

/// Hashes a record's wording, ignoring digits.
pub fn wording(format: CallFormat, text: &[u8]) -> u32 {
    let mut h = format as u32 ^ 0x9e37_79b9;
    for &b in text.iter().take(80) {
        if !b.is_ascii_digit() {
            h = (h ^ u32::from(b)).wrapping_mul(0x0100_0193);
        }
    }
    h
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_end_at_the_first_invalid_byte() {
        for (text, name) in [
            ("read_file id=3", "read_file"),
            ("read_file=0.1s", "read_file"),
            ("'my tool' x", ""),
            ("'read_file': x", "read_file"),
            ("\"a.b/c-d\" with", "a.b/c-d"),
            ("fs:read_file: done", "fs:read_file"),
            ("read_file.", "read_file"),
            ("{}", ""),
            ("", ""),
            ("'open", ""),
            ("Größe(1)", "Größe"),
        ] {
            let found = take_name(text.as_bytes()).map_or("", |(n, _)| std::str::from_utf8(n).unwrap());
            assert_eq!(found, name, "{text}");
        }
    }
}
