//! Properties of a record's first line that the multiline rules use.

use serde::{Deserialize, Serialize};

use super::markers::mentions_validation_error;
use crate::base::event::Level;
use crate::pipeline::grammar::line_shape::{
    is_blank, is_exception, mentions_error_cause, mentions_failure, names_error,
};

/// Properties of a record's first line, computed lazily.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct FirstLine {
    /// The line matches a log format.
    pub headed: bool,
    /// The level in the header.
    pub level: Option<Level>,
    /// The line has a header but no message.
    pub empty: bool,
    /// The message mentions a failure.
    pub failure: bool,
    /// The message has words that indicate a failure only at an error level.
    pub trouble: bool,
    /// The message names an error.
    pub error: bool,
    /// The line is a bare `Error: text`, as printed for a caught exception.
    #[serde(default)]
    pub caught: bool,
    /// The message introduces a list of validation errors.
    pub validation: bool,
    /// The message ends with a colon, so more text follows.
    #[serde(default)]
    pub announces: bool,
    /// The message reports the end of a process, in the words of Elixir's logger.
    #[serde(default)]
    pub terminated: bool,
    /// The header is that of a program whose log has no lines without one.
    #[serde(default)]
    pub owns_log: bool,
}

impl FirstLine {
    /// Analyses a first line. `headed`, `level` and `message` come from its log format.
    pub fn new(headed: bool, level: Option<Level>, message: &[u8]) -> FirstLine {
        FirstLine {
            headed,
            level,
            empty: headed && is_blank(message),
            failure: mentions_failure(message),
            trouble: mentions_error_cause(message),
            error: names_error(message),
            caught: !headed
                && (is_exception(message) || message.starts_with(b"Error: ") || message.starts_with(b"PHP ")),
            validation: mentions_validation_error(message),
            terminated: message.ends_with(b" terminating") || message.ends_with(b" terminated"),
            owns_log: false,
            announces: message.trim_ascii_end().ends_with(b":"),
        }
    }

    pub(super) fn reports_failure(&self) -> bool {
        match (self.headed, self.level) {
            (true, Some(Level::Error | Level::Fatal)) => self.failure || self.trouble,
            (true, Some(Level::Warn) | None) => self.failure,
            (true, Some(_)) => false,
            (false, _) => self.error,
        }
    }

    pub(super) fn may_have_trace(&self) -> bool {
        matches!(self.level, Some(Level::Warn | Level::Error | Level::Fatal)) || self.failure || self.error
    }
}
