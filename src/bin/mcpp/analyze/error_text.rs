//! Reads the text of an error record, and derives the key of its group.

use std::ops::Range;

use mcpp::base::event::{Cell, Event, Field, Value};
use mcpp::base::lexer::short_text::lossy_str;
use mcpp::base::lexer::{error_words, literals, traceback};
use mcpp::base::text::human::failure_reason::{Exception, FailedRequest};
use mcpp::base::text::human::{clean, describe_class, failure_reason};
use mcpp::base::text::template::write_value;
use mcpp::mcp::calls::causes::{cached_mask, is_class};

/// An example keeps this many bytes from its start, and as many from its end, where a traceback has its exception.
const EXAMPLE_PART: usize = 8 << 10;

const NO_RELAYED_REASON: &str = "no reason in the call's record; the relay logs it with --errors";

/// One error.
#[derive(Debug)]
pub struct ErrorText {
    /// The place of its whole text: the message, followed by the fields with the reason and the exception.
    pub whole: Range<usize>,
    /// The one line that gives the cause.
    pub reason: String,
    /// The reason without its values.
    pub mask: String,
    /// Whether it says nothing but that a call has failed.
    pub is_bare: bool,
    /// Whether it has a traceback.
    pub has_traceback: bool,
    /// Whether the reason is all that [the record says](failure_reason::of_record): the exception of its message.
    pub is_only_exception: bool,
    /// The traceback's last frame outside libraries.
    pub frame: Option<String>,
}

impl ErrorText {
    /// Reads an error record, and appends its whole text to `texts`.
    pub fn from_event(event: &Event<'_>, is_relayed: bool, texts: &mut Vec<u8>) -> ErrorText {
        let (batch, row, start) = (event.batch, event.row(), texts.len());
        write_value(batch.cell_value(Cell::Text(row.message)), texts);
        let message_end = texts.len();
        let field = failure_reason::field(event);
        let mut of_field = Vec::new();
        write_value(field.unwrap_or(Value::Missing), &mut of_field);
        let exception = Exception::from_event(event).unwrap_or_default();
        for text in [&of_field, exception.text.as_bytes()] {
            if !text.is_empty() && literals::find(&texts[start..], text).is_none() {
                texts.push(b'\n');
                texts.extend_from_slice(text);
            }
        }

        let parts =
            [lossy_str(&texts[start..message_end]), lossy_str(&of_field), exception.text.as_str().into()];
        let traceback = parts.iter().find_map(|part| Some((traceback::find(part)?, part.trim())));
        let mut reason = match &traceback {
            Some((found, part)) => one_line(&error_words::of_traceback(found, part)),
            None => with_class(failure_reason::of_error(event, &texts[start..message_end]), &exception),
        };
        if reason.is_empty() {
            reason = fallback_reason(event, is_relayed, &lossy_str(&texts[start..]));
        }

        let request = FailedRequest::from_event(event).filter(|request| request.to_string() == reason);
        let mask = request.map_or_else(|| cached_mask(&reason), |request| request.to_mask());
        let has_traceback = traceback.is_some();
        let frame = traceback.and_then(|(found, _)| found.frame).map(|frame| one_line(&frame));
        let is_bare = reason == NO_RELAYED_REASON
            || is_class(&reason)
            || !is_relayed && !has_traceback && failure_reason::is_only_heading(event);
        let is_only_exception = has_traceback && field.is_none() && texts.len() == message_end;
        let whole = start..texts.len();
        ErrorText { whole, reason, mask, is_bare, has_traceback, is_only_exception, frame }
    }
}

/// Starts an error's words with the class that its record has in a field of its own.
fn with_class(words: String, exception: &Exception) -> String {
    match exception.class.as_deref() {
        Some(class) if words.is_empty() || words.starts_with('{') => one_line(class),
        Some(class) if !words.contains(class) => one_line(&format!("{class}: {words}")),
        _ => words,
    }
}

fn one_line(text: &str) -> String {
    failure_reason::truncated(&clean(text.as_bytes(), true))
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
        Value::Missing if !whole.trim().is_empty() => one_line(&error_words::of_any(whole)),
        Value::Text(_) | Value::Escaped(_)
            if let text = describe_class(event, "tool")
                && !text.is_empty() =>
        {
            text
        }
        _ if is_relayed => NO_RELAYED_REASON.to_owned(),
        Value::Missing => "no message".to_owned(),
        _ => "no reason in the call's record".to_owned(),
    }
}
