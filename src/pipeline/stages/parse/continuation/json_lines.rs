//! Finds the end of a JSON document of several lines by counting brackets.
//!
//! A truncated document must not absorb the records after it, so each line must look like part of a document.

use super::{ContinuationState, RecordClass};
use crate::base::lexer::key_value::closing_quote;
use crate::pipeline::grammar::formats;

/// Returns the number of open brackets if the line starts an object and breaks off between two tokens.
pub(super) fn opening_depth(line: &[u8]) -> Option<u8> {
    line[1..].trim_ascii_start().starts_with(b"\"").then(|| depth_after(line, 0))?.filter(|depth| *depth > 0)
}

/// Returns the number of open brackets after the line, or `None` if it cannot be part of a document.
fn depth_after(line: &[u8], mut depth: u8) -> Option<u8> {
    let mut at = 0;
    while let Some(byte) = line.get(at) {
        match byte {
            b'"' => at = closing_quote(line, at + 1, line.len(), b'"')?,
            b'{' | b'[' => depth = depth.checked_add(1)?,
            b'}' | b']' => depth = depth.checked_sub(1)?,
            // Numbers, separators and the letters of `true`, `false`, `null`, `NaN` and `Infinity`.
            _ if b" \t\r,:0123456789+-.EtruefalsnNIiy".contains(byte) => {}
            _ => return None,
        }
        at += 1;
    }
    Some(depth)
}

/// Whether a value may follow the line.
pub(super) fn expects_value(line: &[u8]) -> bool {
    matches!(line.trim_ascii_end().last(), Some(b'[' | b',' | b':'))
}

impl ContinuationState {
    /// Whether a line continues the open document.
    pub(super) fn joins_json(&mut self, line: &[u8]) -> bool {
        let Some(depth) = depth_after(line, self.depth) else { return false };
        // An object is never directly inside the outermost one. Deeper down, it must be expected and have no level.
        let is_record = line.starts_with(b"{")
            && (self.depth == 1
                || depth == self.depth
                    && line.trim_ascii_end().ends_with(b"}")
                    && (!self.opener || formats::own_level(line).is_some()));
        if is_record || formats::has_header(line) {
            return false;
        }
        (self.depth, self.opener) = (depth, expects_value(line));
        if depth == 0 {
            self.kind = RecordClass::Complete;
        }
        true
    }
}
