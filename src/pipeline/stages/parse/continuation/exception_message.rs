//! Recognises the parts of an exception that precedes its stack frames, as in Java, Node and .NET.

use std::sync::LazyLock;

use regex::bytes::Regex;

use super::markers::is_java_exception;
use super::{ContinuationState, RecordClass, is_bare_text};
use crate::base::lexer::literals;
use crate::pipeline::grammar::formats::own_level;
use crate::pipeline::grammar::line_shape::{is_call_frame, is_exception};

/// The first line of a stack of Node, which may follow other words: `failed: TypeError [CODE]: …`, `NotFound: …`.
static NODE_ERROR: LazyLock<Regex> = LazyLock::new(|| {
    Regex::new(r"(?-u)Error(?::| \[|$)|^(?:Trace|(?:[A-Z][a-z]+){2,})(?::|$)").expect("the pattern is valid")
});

impl ContinuationState {
    /// Whether a line has no time, no level and no exception of its own. An exception without a header may also quote a
    /// command's `fatal: …`, because it is an error itself.
    pub fn may_have_in_message(&self, line: &[u8]) -> bool {
        let is_quoted_failure = !self.about.is_some_and(|first| first.headed)
            && (line.starts_with(b"fatal: ") || line.starts_with(b"error: "));
        (is_quoted_failure || is_bare_text(line) && own_level(line).is_none()) && !NODE_ERROR.is_match(line)
    }

    /// Rules out most records for [`awaits_frames`], without a look at their text.
    #[inline(always)]
    pub fn may_await_frames(&self) -> bool {
        match self.kind {
            RecordClass::Text => {
                !self.trace_ended && (self.frames || self.about.is_some_and(|first| first.may_have_trace()))
            }
            RecordClass::Crash | RecordClass::Node => !self.trace_ended,
            _ => false,
        }
    }
}

/// Whether a record names an exception that no frame has followed yet.
pub fn awaits_frames(record: &[u8]) -> bool {
    let names_exception = |line: &[u8]| {
        is_exception(line)
            || is_java_exception(line)
            || line.starts_with(b"Caused by: ")
            || line.starts_with(b"Exception in thread ")
            || literals::find(line, b"Exception:").is_some()
            || literals::find(line, b"Exception (0x").is_some()
            || NODE_ERROR.is_match(line)
    };
    record.rsplit(|byte| *byte == b'\n').take_while(|line| !is_call_frame(line)).any(names_exception)
}
