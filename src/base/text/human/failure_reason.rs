//! Finds the one line of a record that explains why a tool call, or anything else, failed.

use crate::base::event::{Event, Field, Level, Value};
use crate::base::lexer::literals;
use crate::base::lexer::traceback;
use crate::base::text::template::write_value;

use super::{ERROR_KEYS, ToolSummary, clean, is_relayed_call};

/// Maximum length of a reason, in characters.
const MAX_LEN: usize = 300;

/// Keys that are tried after [`ERROR_KEYS`].
const MORE_KEYS: [&[u8]; 5] =
    [b"err.message", b"mcp.error.message", b"exception.message", b"reason", b"result"];

/// The error text that a rule has matched, else the first field of the record that has one.
pub fn field<'a>(event: &Event<'a>) -> Option<Value<'a>> {
    if let text @ Value::Text(_) = event.batch.assigned_value(event.index, Field::TOOL_ERROR_TEXT) {
        return Some(text);
    }
    let row = Some(&event.batch.rows[event.index]).filter(|row| row.fields_len > 0)?;
    let mut fields = event.batch.own_values(row, ERROR_KEYS.iter().chain(&MORE_KEYS).copied());
    fields.find(|value| matches!(value, Value::Text([_, ..]) | Value::Escaped([_, ..])))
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

/// Returns the sanitised reason from an error field, else from the message. Empty if the record gives none.
pub(super) fn find(event: &Event<'_>, tool: &ToolSummary<'_>) -> String {
    find_in(event, tool, event.batch.text.plain(event.row().message, &mut Vec::new()))
}

fn find_in(event: &Event<'_>, tool: &ToolSummary<'_>, message: &[u8]) -> String {
    let (batch, row) = (event.batch, event.row());
    let field = field(event);
    let mut scratch = Vec::new();
    let text = match field {
        Some(value) => {
            write_value(value, &mut scratch);
            &scratch[..]
        }
        None => message,
    };
    let text = clean(text, true);
    // A relay's message, or a single word such as `close`, names the event and not its cause. In an error record, a plain
    // word such as `Unauthorized` is the cause.
    let is_cause = row.level >= Some(Level::Error) && text.chars().all(char::is_alphabetic);
    if field.is_none() && (!text.contains(' ') && !is_cause || is_relayed_call(batch, row)) {
        return String::new();
    }
    truncated(&traceback::with_details(shorten(&text, tool), &text))
}

/// Reduces an error text to the line with its cause.
fn shorten<'t>(text: &'t str, tool: &ToolSummary<'_>) -> &'t str {
    let pair = || after(text, " error=");
    let exception = traceback::find(text).map(|found| found.exception);
    // The details of a failed validation have objects too.
    let is_validation =
        text.lines().next().is_some_and(|line| line.contains(" validation error") || line.ends_with('['));
    let quoted = || quoted_reason(text).filter(|_| !is_validation || text.lines().nth(1).is_none());
    let text = exception.or_else(pair).or_else(quoted).unwrap_or(text);
    let line = text.trim_start().lines().next().unwrap_or_default().trim_end();
    let mut reason = after_duration(line);
    // Each layer of a server may add a prefix that ends in the tool's name, and may quote the rest.
    for quote in if reason.contains("ing tool ") { &["'", ""][..] } else { &[] } {
        if let Some((head, rest)) =
            literals::split_once(reason, &["ing tool ", quote, &tool.name, quote, ": "].concat())
        {
            let opening = head.rsplit(": ").next().and_then(|inner| inner.chars().next());
            reason = rest.strip_suffix(|c| matches!(c, '"' | '\'') && Some(c) == opening).unwrap_or(rest);
        }
    }
    tool.strip_redundant_prefix(reason)
}

/// The text after the first `marker`.
fn after<'t>(text: &'t str, marker: &str) -> Option<&'t str> {
    literals::split_once(text, marker).map(|(_, rest)| rest)
}

/// The first line of the error's text in a printed response: JSON, or Rust's debug format.
fn quoted_reason(text: &str) -> Option<&str> {
    let (_, object) = text.split_once('{')?;
    let value = ["\"error\":", "\"text\":", "\"message\":", " text:", " message:"]
        .into_iter()
        .find_map(|key| after(object, key)?.trim_start().strip_prefix('"'))?;
    let mut chars = value.char_indices();
    while let Some((at, c)) = chars.next() {
        if c == '"' || c == '\\' && matches!(chars.next(), Some((_, 'n'))) {
            return Some(&value[..at]);
        }
    }
    Some(value)
}

/// Strips `… failed after 3ms: `.
fn after_duration(text: &str) -> &str {
    match literals::split_once(text, ": ") {
        Some((head, rest)) if head.contains(" failed after ") => rest,
        _ => text,
    }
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
            "oops\nTraceback (most recent call last):\n  File \"a.py\"\nOSError: jam",
            r#"sent {"result":{"content":[{"type":"text","text":"OSError: jam\nmore"}]}}"#,
        ] {
            assert_eq!(shorten(text, &scan()), "OSError: jam", "{text}");
        }
    }

    proptest::proptest! {
        #![proptest_config(crate::base::lexer::seeded())]

        #[test]
        fn a_reason_is_one_line(text in r#"(\{ text: "|calling tool scan: | error=|[é\\n"'\n ]){0,10}"#) {
            assert!(!shorten(&text, &scan()).contains('\n'));
        }
    }
}
