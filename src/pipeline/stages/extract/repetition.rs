//! Decides whether a container's sentences are a log format for calls.
//!
//! * Sentences count once one shape has occurred [`REPETITIONS`] times. The other shapes then count too, because a rare
//!   failure has its own wording.
//! * They also count once a response on standard output has answered one of them.
//! * Until then, the last [`MAX_CANDIDATES`] are remembered, without their text.

use std::collections::VecDeque;

use super::observation::{CallFormat, CallPhase, ErrorReporter, Observation, Wording};
use super::tool_call::{MAX_LINE_GAP, RecordRef, ToolCall};
use crate::base::event::ErrorClass;

/// How often a shape must occur.
pub const REPETITIONS: usize = 3;

/// Maximum number of remembered sentences per container.
pub const MAX_CANDIDATES: usize = 64;

/// A sentence that may describe a call.
#[derive(Clone, Copy, Debug, serde::Serialize, serde::Deserialize)]
pub struct Candidate {
    /// Its record. The key is late, because the event may never be emitted.
    pub record: RecordRef,
    /// The tool's interned name.
    pub name: u32,
    shape: u32,
    is_start: bool,
    error: Option<ErrorClass>,
    has_outcome: bool,
    duration: Option<i64>,
}

impl Candidate {
    /// Captures a sentence's observation.
    pub fn new(seen: &Observation, name: u32, record: &RecordRef) -> Candidate {
        Candidate {
            record: RecordRef { key: record.key.to_late(), ..*record },
            name,
            shape: seen.wording.key().0,
            is_start: seen.phase == CallPhase::Start,
            error: seen.error,
            has_outcome: seen.has_outcome,
            duration: seen.duration,
        }
    }
}

/// The sentences of one container.
#[derive(Clone, Debug, Default, serde::Serialize, serde::Deserialize)]
pub struct SentenceHistory {
    /// The sentences that do not count yet, oldest first.
    pub candidates: VecDeque<Candidate>,
    confirmed: bool,
    has_starts: bool,
    has_successes: bool,
}

impl SentenceHistory {
    /// Returns whether a sentence counts, and remembers it otherwise.
    pub fn admit(&mut self, new: Candidate) -> bool {
        self.has_starts |= new.is_start;
        self.has_successes |= !new.is_start && new.error.is_none();
        self.confirmed |=
            self.candidates.iter().filter(|old| old.shape == new.shape).count() + 1 >= REPETITIONS;
        if !self.confirmed {
            if self.candidates.len() == MAX_CANDIDATES {
                self.candidates.pop_front();
            }
            self.candidates.push_back(new);
        }
        self.confirmed
    }

    /// Confirms the sentences if one of them may describe the call that a response ends. Returns whether it did.
    pub fn confirm_by(&mut self, response: &ToolCall) -> bool {
        let is_answered = self.candidates.iter().any(|sentence| {
            let agrees = sentence.error.is_none() || response.class.is_some();
            sentence.is_start && sentence.record.key.seq < response.last_seq
                || agrees && response.is_near(&sentence.record, MAX_LINE_GAP)
        });
        self.confirmed |= is_answered;
        is_answered
    }

    /// Returns the observation to correlate. A failure ends a call only if successes do too; otherwise all calls would
    /// seem to fail, or the successful ones never to end.
    pub fn observation(&self, sentence: &Candidate) -> Observation {
        let Candidate { shape, is_start, error, has_outcome, duration, .. } = *sentence;
        let ends_call = self.has_successes || duration.is_some() && !self.has_starts;
        if let Some(class) = error.filter(|_| !ends_call) {
            return Observation::failure(ErrorReporter::Server, class);
        }
        let phase = if is_start { CallPhase::Start } else { CallPhase::End };
        Observation {
            wording: Wording::Text(shape),
            error,
            has_outcome,
            duration,
            ..Observation::new(CallFormat::Handler, phase)
        }
    }
}
