//! The state of one tool call.

use crate::base::event::{Batch, ErrorClass, EventKey, NO_TIME, Nanos, OutputStream, Row, SECOND};

use super::observation::CallFormat;
use super::wording::WordingKey;

/// The name number of a call whose tool is unknown.
pub const NAMELESS: u32 = u32::MAX;

/// How long a started call waits for its end before it is counted anyway.
pub const START_TIMEOUT: Nanos = 30 * SECOND;

/// Maximum time between two lines about the same phase of a call. One process prints them in succession.
pub const MAX_LINE_GAP: Nanos = 2 * SECOND;

/// How long an unnamed call waits for its name.
pub const NAME_TIMEOUT: Nanos = MAX_LINE_GAP + SECOND;

/// The outcome of a call.
#[derive(Clone, Copy, PartialEq, Eq, Debug, serde::Serialize, serde::Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum CallOutcome {
    /// No failure was reported.
    Success,
    /// The call failed.
    Failure(ErrorClass),
}

/// The record metadata needed to create a synthetic event for it later.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct RecordRef {
    /// The record's key, with its next unused index.
    pub key: EventKey,
    /// See [`Row::engine_time`].
    pub engine_time: Nanos,
    /// See [`Row::timestamp`].
    pub timestamp: Nanos,
    /// See [`Row::position`].
    pub place: u64,
    /// See [`Row::records`].
    pub records: u32,
    /// First input of its event id.
    #[serde(with = "hex")]
    pub seed: u128,
    /// See [`Row::source_stream`].
    pub stream: OutputStream,
    /// The stream that only its envelope names.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub envelope_stream: Option<OutputStream>,
}

impl RecordRef {
    /// Captures the metadata of a row.
    pub fn from_row(batch: &Batch, row: &Row) -> RecordRef {
        RecordRef {
            key: EventKey { seq: row.key.seq, index: row.key.index + 1 },
            engine_time: row.engine_time,
            timestamp: row.timestamp,
            place: row.position,
            records: row.records,
            seed: batch.seeds.get(usize::from(row.seed)).copied().unwrap_or(0),
            stream: row.source_stream(),
            envelope_stream: (row.stream != row.source_stream()).then_some(row.stream),
        }
    }

    /// The key of the event that reports a counted call as lost. It differs from the record's key, even if that is late.
    pub fn lost_key(&self) -> EventKey {
        let offset = if self.key.is_late() { EventKey::LATE >> 1 } else { 0 };
        EventKey { index: self.key.index | offset, ..self.key }.to_late()
    }

    /// The time used for timeouts: the container engine's, else the line's timestamp.
    pub fn clock(&self) -> Nanos {
        clock(self.engine_time, self.timestamp)
    }

    /// The time compared with durations: the line's timestamp, else the container engine's.
    pub fn event_time(&self) -> Nanos {
        if self.timestamp != NO_TIME { self.timestamp } else { self.engine_time }
    }

    /// The timestamp written in the line itself, if any.
    pub fn logged_time(&self) -> Nanos {
        if self.timestamp == self.engine_time { NO_TIME } else { self.timestamp }
    }
}

/// Selects the time used for timeouts from a row's two times.
pub fn clock(engine_time: Nanos, timestamp: Nanos) -> Nanos {
    if engine_time != NO_TIME { engine_time } else { timestamp }
}

/// Time from `from` to `to`, if both are known.
pub fn elapsed(from: Nanos, to: Nanos) -> Option<i64> {
    (from != NO_TIME && to != NO_TIME).then(|| to.saturating_sub(from))
}

mod hex {
    use serde::{Deserialize, Deserializer, Serializer, de::Error};

    pub fn serialize<S: Serializer>(value: &u128, to: S) -> Result<S::Ok, S::Error> {
        to.serialize_str(&format!("{value:x}"))
    }

    pub fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<u128, D::Error> {
        u128::from_str_radix(&String::deserialize(from)?, 16).map_err(D::Error::custom)
    }
}

/// The wording hashes of a call's records. It is saved as a pair.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
#[serde(into = "(WordingKey, WordingKey)")]
pub struct Wordings {
    /// The hash of its first record.
    pub first: WordingKey,
    /// The hash of its end record.
    pub end: WordingKey,
}

impl From<Wordings> for (WordingKey, WordingKey) {
    fn from(wordings: Wordings) -> (WordingKey, WordingKey) {
        (wordings.first, wordings.end)
    }
}

/// How far one signal of a call has got: the call itself, its failure or its duration.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SignalState {
    /// Bit set of the formats that have reported it.
    pub formats: u16,
    /// Whether an event has counted it.
    pub counted: bool,
}

impl SignalState {
    /// Combines two records of one signal.
    pub fn union(self, other: SignalState) -> SignalState {
        SignalState { formats: self.formats | other.formats, counted: self.counted || other.counted }
    }
}

/// Defines the keys of one [`SignalState`] in checkpoints.
macro_rules! saved_signal {
    ($name:ident, $formats:literal, $counted:literal) => {
        #[derive(serde::Serialize, serde::Deserialize)]
        #[serde(remote = "SignalState")]
        struct $name {
            #[serde(rename = $formats)]
            formats: u16,
            #[serde(rename = $counted)]
            counted: bool,
        }
    };
}

saved_signal!(SavedStart, "starts", "counted");
saved_signal!(SavedError, "errors", "failed");
saved_signal!(SavedTiming, "durations", "measured");

/// An open or finished call, or an error whose call is unknown.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct ToolCall {
    /// The first record about the call.
    pub place: RecordRef,
    /// Time of the last record about the call.
    pub last: Nanos,
    /// Sequence number of that record.
    pub last_seq: u64,
    /// The tool's interned name, or [`NAMELESS`].
    pub name: u32,
    /// Hash of the request's id, or 0.
    pub id: u64,
    /// Hash of the session's id, or 0.
    #[serde(default)]
    pub session: u32,
    /// Hash of the enclosing span's id, or 0.
    pub parent: u64,
    /// Its start, and whether the call is counted.
    #[serde(flatten, with = "SavedStart")]
    pub start: SignalState,
    /// Its failure.
    #[serde(flatten, with = "SavedError")]
    pub error: SignalState,
    /// Its duration.
    #[serde(flatten, with = "SavedTiming")]
    pub timing: SignalState,
    /// Formats that have reported its end.
    pub ends: u16,
    /// Bit set of the [reporters](super::observation::ErrorReporter) that have logged its failure.
    #[serde(default)]
    pub reporters: u8,
    /// How its records are worded.
    #[serde(rename = "views")]
    pub wordings: Wordings,
    /// The duration, if reported.
    pub duration: Option<i64>,
    /// The error class, if reported.
    pub class: Option<ErrorClass>,
    /// Whether this is an error without a known call.
    pub stub: bool,
    /// Whether an event has reported its end.
    #[serde(default)]
    pub over: bool,
    /// The call's end time on the timeout clock, set while it waits for a line with its name.
    #[serde(default)]
    pub unnamed: Option<Nanos>,
}

impl ToolCall {
    /// A call first seen at `place`.
    #[inline]
    pub fn new(place: RecordRef, name: u32) -> ToolCall {
        ToolCall { place, last: place.event_time(), last_seq: place.key.seq, name, ..ToolCall::default() }
    }

    /// When the call stops waiting for more lines and is counted; [`NO_TIME`] if the lines have no times.
    pub fn due(&self) -> Nanos {
        match (self.unnamed, self.place.clock()) {
            _ if self.is_watched() => Nanos::MAX,
            (Some(NO_TIME), _) | (None, NO_TIME) => NO_TIME,
            (Some(at), _) => at.saturating_add(NAME_TIMEOUT),
            (None, at) => at.saturating_add(START_TIMEOUT),
        }
    }

    /// Whether a call line has reported the call as running. It never times out, because another line will end it.
    pub fn is_watched(&self) -> bool {
        self.start.formats & CallFormat::CallLine.bit() != 0
    }

    /// Marks the call as finished and returns its outcome; `None` if it was already finished.
    pub fn close(&mut self) -> Option<CallOutcome> {
        let outcome = self.class.map_or(CallOutcome::Success, CallOutcome::Failure);
        (!std::mem::replace(&mut self.over, true)).then_some(outcome)
    }

    /// Rank of the most complete format that reported its start or end.
    pub fn best_rank(&self) -> u8 {
        CallFormat::best_rank_in(self.start.formats | self.ends)
    }

    /// Whether this format has reported anything about the call.
    pub fn reported_by(&self, format: CallFormat) -> bool {
        (self.start.formats | self.ends | self.error.formats | self.timing.formats) & format.bit() != 0
    }

    /// Whether this call's first record comes before the other's.
    pub fn precedes(&self, other: &ToolCall) -> bool {
        self.place.key.seq < other.place.key.seq
    }

    /// Whether the names are equal or either is unknown.
    pub fn matches_name(&self, name: u32) -> bool {
        self.name == name || self.name == NAMELESS || name == NAMELESS
    }

    /// Whether the sessions are equal or either is unknown.
    pub fn matches_session(&self, session: u32) -> bool {
        self.session == session || self.session == 0 || session == 0
    }

    /// Whether `record` is close to the call's last record: in time or, without times, in sequence.
    pub fn is_near(&self, record: &RecordRef, within: Nanos) -> bool {
        match elapsed(self.last, record.event_time()) {
            Some(gap) => gap.saturating_abs() <= within,
            None => record.key.seq.abs_diff(self.last_seq) <= 500,
        }
    }
}
