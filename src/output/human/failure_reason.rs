//! Finds the one line of a record that explains why a tool call failed.

use crate::event::Value;
use crate::output::Event;
use crate::output::template::write_value;

use super::{ERROR_KEYS, ToolSummary, clean};

/// Maximum length of a reason, in characters.
const MAX_LEN: usize = 300;

/// Keys that are tried after [`ERROR_KEYS`].
const MORE_KEYS: [&[u8]; 5] =
    [b"err.message", b"mcp.error.message", b"exception.message", b"reason", b"result"];

/// Returns the sanitised reason from an error field, else from the message. Empty if the record gives none.
pub(super) fn find(event: &Event<'_>, tool: &ToolSummary<'_>) -> String {
    let (batch, row) = (event.batch, event.row());
    let mut fields = ERROR_KEYS.iter().chain(&MORE_KEYS).map(|key| batch.own_value(row, key));
    let field = fields.find(|value| matches!(value, Value::Text([_, ..]) | Value::Escaped([_, ..])));
    let mut scratch = Vec::new();
    let text = match field {
        Some(value) => {
            write_value(value, &mut scratch);
            &scratch[..]
        }
        None => batch.text.plain(row.message, &mut scratch),
    };
    let text = clean(text, true);
    let reason = exception(&text).or_else(|| quoted_reason(&text)).unwrap_or(&text);
    // Each layer of a server may add its own prefix.
    let reason = (0..2).fold(reason, |text, _| tool.strip_redundant_prefix(after_duration(text)));
    let line = reason.trim_start().lines().next().unwrap_or_default();
    line.trim_end().chars().take(MAX_LEN).collect()
}

/// The exception line of the first Python traceback, plain or boxed.
fn exception(text: &str) -> Option<&str> {
    let (_, frames) = text.split_once("Traceback (most recent call last)")?;
    frames.lines().skip(1).find(|line| line.starts_with(char::is_alphabetic))
}

/// The first line of the error's text in a printed response: JSON, or Rust's debug format.
fn quoted_reason(text: &str) -> Option<&str> {
    let (_, object) = text.split_once('{')?;
    let value = ["\"error\":", "\"text\":", "\"message\":", " text:", " message:"]
        .into_iter()
        .find_map(|key| object.split_once(key)?.1.trim_start().strip_prefix('"'))?;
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
    match text.split_once(": ") {
        Some((head, rest)) if head.contains(" failed after ") => rest,
        _ => text,
    }
}
