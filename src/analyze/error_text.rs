//! Reads the text of an error record, and derives the key of its group.

use std::borrow::Cow;

use super::traceback;
use crate::event::{Event, Field, Value};
use crate::lexer::pattern;
use crate::output::human::{clean, failure_reason};
use crate::output::template::write_value;

/// An example keeps this many bytes from its start, and as many from its end, where a traceback has its exception.
const EXAMPLE_PART: usize = 8 << 10;

/// Record keys that may contain a traceback.
const TRACEBACK_KEYS: [&str; 7] =
    ["exception", "exc_info", "traceback", "stack", "err.stack", "error.stack", "exception.stacktrace"];

/// One error.
#[derive(Debug)]
pub struct ErrorText {
    /// The message, followed by the fields with the reason and the traceback. It may have control characters.
    pub whole: String,
    /// The one line that gives the cause.
    pub reason: String,
    /// The reason without its values.
    pub mask: String,
    /// Whether it has a traceback.
    pub has_traceback: bool,
    /// The traceback's last frame outside libraries.
    pub frame: Option<String>,
}

impl ErrorText {
    /// Reads an error record. `scratch` is a reusable buffer.
    pub fn from_event(event: &Event<'_>, scratch: &mut Vec<u8>) -> ErrorText {
        let (batch, row) = (event.batch, event.row());
        let mut whole = to_text(batch.text.plain(row.message, scratch)).into_owned();
        let message_len = whole.len();
        if row.fields_len > 0 {
            let tracebacks = TRACEBACK_KEYS.iter().map(|key| batch.own_value(row, key.as_bytes()));
            for value in failure_reason::field(event).into_iter().chain(tracebacks) {
                if let Value::Text(_) | Value::Escaped(_) = value {
                    scratch.clear();
                    write_value(value, scratch);
                    let text = to_text(scratch);
                    if !whole.contains(&*text) {
                        whole.extend(["\n", &text]);
                    }
                }
            }
        }
        let (reason, mask, has_traceback, frame) = match traceback::find(&whole) {
            Some(found) => {
                let reason = failure_reason::truncated(&clean(found.exception.as_bytes(), true));
                let mask = pattern::mask(&without_quoted(&reason));
                (
                    reason,
                    mask,
                    true,
                    found.frame.map(|frame| failure_reason::truncated(&clean(frame.as_bytes(), true))),
                )
            }
            None => {
                let mut reason = failure_reason::of_error(event, &whole[..message_len]);
                if reason.is_empty() {
                    reason = fallback_reason(event, &whole);
                }
                let mask = pattern::mask(&reason);
                (reason, mask, false, None)
            }
        };
        if whole.len() > 2 * EXAMPLE_PART {
            let (head, tail) = (EXAMPLE_PART, whole.len() - EXAMPLE_PART);
            whole.replace_range(whole.floor_char_boundary(head)..whole.ceil_char_boundary(tail), "\n[…]\n");
        }
        ErrorText { whole, reason, mask, has_traceback, frame }
    }
}

/// Like `String::from_utf8_lossy`, which is several times slower for valid text.
fn to_text(bytes: &[u8]) -> Cow<'_, str> {
    std::str::from_utf8(bytes).map_or_else(|_| String::from_utf8_lossy(bytes), Cow::Borrowed)
}

/// The class of a failed call whose record gives no reason, or the first line of any other error.
fn fallback_reason(event: &Event<'_>, whole: &str) -> String {
    match event.batch.value(event.index, Field::TOOL_ERROR) {
        Value::Text(class) | Value::Escaped(class) if class != b"tool" => {
            failure_reason::truncated(&clean(class, true))
        }
        Value::Missing if !whole.trim().is_empty() => failure_reason::truncated(&clean(
            whole.trim().lines().next().unwrap_or_default().as_bytes(),
            true,
        )),
        _ => "no reason in the log".to_owned(),
    }
}

/// Replaces what an exception quotes, such as the key of a `KeyError`, by a number. The frame tells such errors apart.
fn without_quoted(exception: &str) -> String {
    let (mut out, mut rest) = (String::new(), exception);
    while let Some((before, quoted)) = rest.split_once(" '")
        && let Some((_, after)) = quoted.split_once('\'')
    {
        out.extend([before, " '0'"]);
        rest = after;
    }
    out + rest
}
