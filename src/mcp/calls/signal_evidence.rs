//! Decides which signals of tool calls a recorded log shows. A signal that it does not show is unknown, not 0.
//!
//! `extract` reports the signals of the logs that it reads. In an export, calls, errors and durations are known once
//! one occurs; errors also once a single line ends a call with its outcome.

use super::tool_events::ToolEvent;
use crate::base::event::Signals;

/// The evidence of one deployment. It merges in any order.
#[derive(Clone, Copy, Debug, Default)]
pub struct SignalEvidence {
    is_reported: bool,
    shown: Signals<bool>,
    has_errors: bool,
}

impl SignalEvidence {
    /// Adds the report of `extract`, before the events of the same batch.
    pub fn report(&mut self, shows: Signals<bool>) {
        self.is_reported = true;
        self.shown |= shows;
    }

    /// Whether `extract` has read the log.
    pub fn is_reported(&self) -> bool {
        self.is_reported
    }

    /// Adds an event.
    #[inline]
    pub fn observe(&mut self, event: &ToolEvent) {
        let (calls, durations) = (event.is_call, event.duration.is_some());
        self.shown |= Signals { calls, errors: calls && durations && !self.is_reported, durations };
        self.has_errors |= event.error.is_some();
    }

    /// Adds other evidence.
    pub fn merge(&mut self, other: SignalEvidence) {
        self.is_reported |= other.is_reported;
        self.shown |= other.shown;
        self.has_errors |= other.has_errors;
    }

    /// The signals that the log shows. For errors this means that a tool without any has not failed.
    pub fn shows(&self) -> Signals<bool> {
        Signals { errors: self.shown.errors || self.has_errors && !self.is_reported, ..self.shown }
    }
}
