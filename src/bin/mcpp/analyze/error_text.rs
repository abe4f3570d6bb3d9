//! Reads the text of an error record, and derives the key of its group.

use std::cell::RefCell;
use std::ops::Range;

use rustc_hash::FxHashMap;

use mcpp::base::event::{Cell, Event, Field, Value};
use mcpp::base::lexer::short_text::lossy_str;
use mcpp::base::lexer::{pattern, traceback};
use mcpp::base::text::human::{clean, failure_reason};
use mcpp::base::text::template::write_value;
use mcpp::mcp::calls::causes::is_class;

/// An example keeps this many bytes from its start, and as many from its end, where a traceback has its exception.
const EXAMPLE_PART: usize = 8 << 10;

/// Record keys that may contain a traceback.
const TRACEBACK_KEYS: [&str; 7] =
    ["exception", "exc_info", "traceback", "stack", "err.stack", "error.stack", "exception.stacktrace"];

const NO_RELAYED_REASON: &str = "no reason in the call's record; the relay logs it with --errors";

/// One error.
#[derive(Debug)]
pub struct ErrorText {
    /// The place of its whole text: the message, followed by the fields with the reason and the traceback.
    pub whole: Range<usize>,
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
    /// Whether it has none of the server's words.
    pub fn is_bare(&self) -> bool {
        self.reason == NO_RELAYED_REASON || is_class(&self.reason)
    }

    /// Reads an error record, and appends its whole text to `texts`.
    pub fn from_event(event: &Event<'_>, is_relayed: bool, texts: &mut Vec<u8>) -> ErrorText {
        let (batch, row, start) = (event.batch, event.row(), texts.len());
        write_value(batch.cell_value(Cell::Text(row.message)), texts);
        let message_end = texts.len();
        if row.fields_len > 0 {
            let tracebacks = batch.own_values(row, TRACEBACK_KEYS.map(str::as_bytes));
            for value in failure_reason::field(event).into_iter().chain(tracebacks) {
                if let Value::Text(_) | Value::Escaped(_) = value {
                    let end = texts.len();
                    texts.push(b'\n');
                    write_value(value, texts);
                    if texts[start..end].ends_with(&texts[end + 1..])
                        || mcpp::base::lexer::literals::find(&texts[start..end], &texts[end + 1..]).is_some()
                    {
                        texts.truncate(end);
                    }
                }
            }
        }
        let whole = lossy_str(&texts[start..]);
        let (reason, mask, has_traceback, frame) = match traceback::find(&whole) {
            Some(found) => {
                let reason = failure_reason::truncated(&clean(
                    traceback::with_details(found.exception, &whole).as_bytes(),
                    true,
                ));
                let mask = cached_mask(&reason);
                (
                    reason,
                    mask,
                    true,
                    found.frame.map(|frame| failure_reason::truncated(&clean(frame.as_bytes(), true))),
                )
            }
            None => {
                let mut reason = failure_reason::of_error(event, &texts[start..message_end]);
                if reason.is_empty() {
                    reason = fallback_reason(event, is_relayed, &whole);
                }
                let mask = cached_mask(&reason);
                (reason, mask, false, None)
            }
        };
        ErrorText { whole: start..texts.len(), reason, mask, has_traceback, frame }
    }
}

/// [`pattern::mask`], which a lane remembers for the first reasons that it sees. Most errors repeat theirs.
fn cached_mask(reason: &str) -> String {
    const MAX_REASONS: usize = 1024;
    thread_local! {
        static MASKS: RefCell<FxHashMap<String, String>> = RefCell::default();
    }

    MASKS.with_borrow_mut(|masks| {
        masks.get(reason).cloned().unwrap_or_else(|| {
            let mask = pattern::mask(reason);
            if masks.len() < MAX_REASONS {
                masks.insert(reason.to_owned(), mask.clone());
            }
            mask
        })
    })
}

/// Shortens an error's whole text to an example. It may have control characters.
pub fn to_example(whole: &[u8]) -> String {
    let whole = lossy_str(whole);
    if whole.len() <= 2 * EXAMPLE_PART {
        return whole.into_owned();
    }
    let (head, tail) =
        (whole.floor_char_boundary(EXAMPLE_PART), whole.ceil_char_boundary(whole.len() - EXAMPLE_PART));
    [&whole[..head], "\n[…]\n", &whole[tail..]].concat()
}

/// The class of a failed call whose record gives no reason, or the first line of any other error.
fn fallback_reason(event: &Event<'_>, is_relayed: bool, whole: &str) -> String {
    match event.batch.value(event.index, Field::TOOL_ERROR) {
        Value::Text(class) | Value::Escaped(class) if class != b"tool" => {
            failure_reason::truncated(&clean(class, true))
        }
        Value::Missing if !whole.trim().is_empty() => failure_reason::truncated(&clean(
            whole.trim().lines().next().unwrap_or_default().as_bytes(),
            true,
        )),
        _ if is_relayed => NO_RELAYED_REASON.to_owned(),
        _ => "no reason in the call's record".to_owned(),
    }
}
