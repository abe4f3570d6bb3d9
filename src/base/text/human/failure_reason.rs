//! Finds where a record has the text of its error, and reduces that to the [error's words](error_words).

mod exception;
mod leaves;
mod request;

use std::borrow::Cow;
use std::cell::RefCell;

use crate::base::event::span_fields::STATUS_MESSAGE;
use crate::base::event::{Event, Field, Level, Value};
use crate::base::lexer::error_words::{self, is_empty_value, says_something};
use crate::base::lexer::{literals, traceback};
use crate::base::recent_results::RecentResults;
use crate::base::text::template::write_value;

use super::{ERROR_KEYS, ToolSummary, clean, is_relayed_call};
pub use exception::Exception;
pub use request::FailedRequest;

/// Maximum length of a reason, in characters.
const MAX_LEN: usize = 300;

/// Keys that are tried after [`ERROR_KEYS`].
const MORE_KEYS: [&[u8]; 7] = [
    b"err.message",
    b"mcp.error.message",
    b"exception.message",
    STATUS_MESSAGE.as_bytes(),
    b"panic",
    b"reason",
    b"result",
];

/// The error text that a rule has matched, else the first field of the record that has one.
pub fn field<'a>(event: &Event<'a>) -> Option<Value<'a>> {
    if let text @ Value::Text(_) = event.batch.assigned_value(event.index, Field::TOOL_ERROR_TEXT) {
        return Some(text);
    }
    let row = Some(&event.batch.rows[event.index]).filter(|row| row.fields_len > 0)?;
    let mut fields = event.batch.own_values(row, ERROR_KEYS.iter().chain(&MORE_KEYS).copied());
    fields.find(|value| matches!(value, Value::Text(text) | Value::Escaped(text) if !is_empty_value(text)))
}

/// The start of a line, as long as a reason may be.
pub fn truncated(line: &str) -> String {
    let end = if line.len() > MAX_LEN { line.char_indices().nth(MAX_LEN) } else { None };
    line[..end.map_or(line.len(), |(at, _)| at)].to_owned()
}

/// The reason of any error, whether of a tool call or not. Empty if the record gives none. `message` is its
/// unescaped message.
pub fn of_error(event: &Event<'_>, message: &[u8]) -> String {
    find_in(event, &ToolSummary::from_event(event).unwrap_or_default(), message)
}

/// Like [`of_error`], for a record that names a tool but counts nothing.
pub fn of_tool_error(event: &Event<'_>, name: &[u8]) -> String {
    find(event, &ToolSummary { name: clean(name, true).into_owned(), ..ToolSummary::default() })
}

/// Whether a record only says that the tool which it names has failed.
pub fn is_only_heading(event: &Event<'_>) -> bool {
    let (Value::Text(name) | Value::Escaped(name)) =
        event.batch.assigned_value(event.index, Field::TOOL_NAME)
    else {
        return false;
    };
    of_tool_error(event, name).is_empty()
}

/// The words of any record: those of its message, then those of its fields. Empty if it says nothing.
pub fn of_record(event: &Event<'_>) -> String {
    let mut scratch = Vec::new();
    let message = clean(event.batch.text.plain(event.row().message, &mut scratch), true);
    let words = error_words::of_error(&message).unwrap_or_default();
    let details = words_of_fields(event, &ToolSummary::default());
    if words.starts_with('{') && !details.is_empty() {
        // The message is the whole record.
        return truncated(&details);
    }
    truncated(&joined(&words, &details))
}

/// Returns the sanitised reason from an error field, else from the message. Empty if the record gives none.
pub(super) fn find(event: &Event<'_>, tool: &ToolSummary<'_>) -> String {
    find_in(event, tool, event.batch.text.plain(event.row().message, &mut Vec::new()))
}

fn find_in(event: &Event<'_>, tool: &ToolSummary<'_>, message: &[u8]) -> String {
    let of_field = words_of_fields(event, tool);
    if says_something(&of_field) {
        return truncated(&of_field);
    }

    // A relay's message, or a single word such as `close`, names the event and not its cause. In an error record, a plain
    // word such as `Unauthorized` is the cause.
    let message = clean(message, true);
    let is_cause = event.row().level >= Some(Level::Error) && message.chars().all(char::is_alphabetic);
    if !message.contains(' ') && !is_cause || is_relayed_call(event.batch, event.row()) {
        return truncated(&of_field);
    }
    truncated(&joined(&words_in(&message, tool), &of_field))
}

/// The words of the error field, else those of an exception in any field, else the description of a failed request.
fn words_of_fields(event: &Event<'_>, tool: &ToolSummary<'_>) -> String {
    let words_of = |text: &[u8]| words_in(&clean(text, true), tool);
    let mut of_field = String::new();
    if let Some(value) = field(event) {
        let mut text = Vec::new();
        write_value(value, &mut text);
        of_field = words_of(&text);
    }
    if says_something(&of_field) {
        return of_field;
    }

    if let Some(exception) = Exception::from_event(event).filter(|exception| !exception.text.is_empty()) {
        return words_of(exception.text.as_bytes());
    }
    FailedRequest::from_event(event).map_or(of_field, |request| request.to_string())
}

/// Appends details that the words lack.
fn joined<'t>(words: &'t str, details: &'t str) -> Cow<'t, str> {
    if words.contains(details) {
        words.into()
    } else if details.contains(words) {
        details.into()
    } else {
        format!("{}: {details}", words.trim_end_matches([':', '.'])).into()
    }
}

/// The error's words in a text that may wrap them in a pair, a printed response or the headings of a server's layers.
fn words_in(text: &str, tool: &ToolSummary<'_>) -> String {
    thread_local!(static WORDS: RefCell<RecentResults> = RefCell::default());

    // All that the search reads. A cleaned name has no zero byte.
    let inputs = [&*tool.name, if tool.duration.is_some() { "\0+" } else { "\0-" }, text].concat();
    WORDS.with_borrow_mut(|words| words.get(&inputs, || find_words(text, tool)))
}

fn find_words(text: &str, tool: &ToolSummary<'_>) -> String {
    let text = text.trim_start();
    let inner = if traceback::find(text).is_some() {
        text.into()
    } else {
        // A heading inside a printed response goes once the text is out of its quotes.
        let is_quoted =
            literals::split_once(text, "ing tool ").is_some_and(|(head, _)| head.contains("\"text\":"));
        let text = if is_quoted { text } else { without_heading(text, tool) };
        error_pair(text).map(Cow::Borrowed).or_else(|| quoted_error(text)).unwrap_or(text.into())
    };
    without_heading(&error_words::of_any(&inner), tool).to_owned()
}

/// Removes the start of a text that only says which tool has failed, as `Error executing tool scan: ` does.
fn without_heading<'t>(text: &'t str, tool: &ToolSummary<'_>) -> &'t str {
    let first_line = |text: &'t str| text.lines().next().unwrap_or_default();
    let mut rest = match literals::split_once(first_line(text), ": ") {
        Some((head, _)) if head.contains(" failed after ") && head.contains("tool") => {
            &text[head.len() + 2..]
        }
        _ => text,
    };

    // Each layer of a server may add one, and may quote the rest.
    if first_line(rest).contains("ing tool ") {
        for quote in ["'", ""] {
            let marker = ["ing tool ", quote, &tool.name, quote, ": "].concat();
            let Some((head, _)) = literals::split_once(first_line(rest), &marker) else { continue };
            let opening = head.rsplit(": ").next().and_then(|inner| inner.chars().next());
            let inner = &rest[head.len() + marker.len()..];
            rest = inner
                .strip_suffix(|sign| matches!(sign, '"' | '\'') && Some(sign) == opening)
                .unwrap_or(inner);
        }
    }

    // In `scan failed, try again`, such words are part of the sentence.
    let after = tool.strip_redundant_prefix(rest);
    let head = rest[..rest.len() - after.len()].trim_end_matches(' ');
    let is_set_apart = after.is_empty() || head.ends_with([':', '-', '\n']) || head.starts_with("tool_");
    if is_set_apart && head.to_ascii_lowercase().contains("tool") { after } else { rest }
}

/// The text after `error=`, unless that is empty or one detail among others in brackets.
fn error_pair(text: &str) -> Option<&str> {
    let (head, value) = literals::split_once(text, " error=")?;
    let first_word = value.split([' ', ',', '\n']).next().unwrap_or_default();
    let is_detail =
        head.contains('\n') || head.matches(['(', '[']).count() > head.matches([')', ']']).count();
    (!is_detail && !is_empty_value(first_word.as_bytes()) && says_something(value)).then_some(value)
}

/// The error's text in an object that opens on the first line: JSON, or the debug format of Rust or Node. The words before the
/// object stay, unless it is a printed response.
fn quoted_error(text: &str) -> Option<Cow<'_, str>> {
    let (head, object) = text.split_once('{').filter(|(head, _)| !head.contains('\n'))?;
    // The details of a failed validation have objects too.
    if head.contains(" validation error") && text.contains('\n') {
        return None;
    }

    let value_of = |key: &str| {
        let string = literals::split_once(object, key)?.1.trim_start();
        let quote =
            string.chars().next().filter(|quote| *quote == '"' || *quote == '\'' && key == " text:")?;
        let value = unquoted(&string[1..], quote);
        says_something(&value).then_some(value)
    };
    let value =
        ["\"error\":", "\"text\":", "\"message\":", " text:", " message:"].into_iter().find_map(value_of)?;
    let is_response = !object.trim_start().starts_with('"')
        || ["\"jsonrpc\"", "\"result\"", "\"content\"", "\"code\":-"]
            .iter()
            .any(|mark| object.contains(mark));
    Some(if is_response { value.into() } else { [head, &value].concat().into() })
}

/// The text of a string up to its closing quote, with its line breaks and quotes restored. Node prints a long one as a
/// sum of its lines.
fn unquoted(string: &str, quote: char) -> String {
    let mut text = String::new();
    let mut signs = string.chars();
    while let Some(sign) = signs.next() {
        if sign == quote {
            let next_line =
                signs.as_str().strip_prefix(" +").and_then(|rest| rest.trim_start().strip_prefix(quote));
            let Some(next_line) = next_line else { break };
            signs = next_line.chars();
            continue;
        }
        if sign != '\\' {
            text.push(sign);
            continue;
        }
        match signs.next() {
            Some('n') => text.push('\n'),
            Some(escaped) if escaped == quote => text.push(quote),
            other => text.extend([Some(sign), other].into_iter().flatten()),
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    fn scan() -> ToolSummary<'static> {
        ToolSummary { name: "scan".to_owned(), error: None, duration: None, call: true }
    }

    #[test]
    fn wrappers_around_the_cause_are_removed() {
        for text in [
            "Request tools/call failed after 2ms: Error calling tool 'scan': OSError: jam\nmore",
            "Tool 'scan' failed: 'Error executing tool scan: OSError: jam'",
            "event=done error=OSError: jam",
            "tool_error: scan OSError: jam",
            r#"{"content":[{"text":"Error executing tool scan: OSError: jam","type":"text"}],"isError":true}"#,
            "result {\n  content: [{ type: 'text', text: '### Error\\n' +\n  'OSError: jam\\n' +\n  'more' }],\n  isError: true\n}",
            "Error executing tool scan: ### Error\nOSError: jam",
            r##"{"error":"","content":[{"text":"# Result\nOSError: jam"}]}"##,
            "oops\nTraceback (most recent call last):\n  File \"a.py\"\nOSError: jam",
            r#"sent {"result":{"content":[{"type":"text","text":"OSError: jam\nmore"}]}}"#,
        ] {
            assert_eq!(words_in(text, &scan()), "OSError: jam", "{text}");
        }
    }

    #[test]
    fn an_errors_own_words_keep_their_start() {
        for text in [
            "scan failed, try again",
            "Tool scan failed with a jam",
            "scan failed",
            "Cannot reach the feed (status=502, error=null, attempt=2)",
            "Cannot reach the feed (status=502, error=timeout, attempt=2)",
            "Cannot reach the feed error=None",
            "Cannot reach the feed error=500",
        ] {
            assert_eq!(words_in(text, &scan()), text);
        }
        assert_eq!(
            words_in(r#"API 403: {"message":"no \"repo\" scope"}"#, &scan()),
            r#"API 403: no "repo" scope"#
        );
    }

    proptest::proptest! {
        #![proptest_config(crate::base::lexer::seeded())]

        #[test]
        fn a_reason_is_one_line(text in r#"(\{ text: "|calling tool scan: | error=|[é\\n"'\n ]){0,10}"#) {
            assert!(!words_in(&text, &scan()).contains('\n'));
        }
    }
}
