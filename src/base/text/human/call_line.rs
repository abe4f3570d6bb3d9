//! The one-line summary of a tool call: outcome, tool, duration and reason.

use std::sync::LazyLock;

use regex::bytes::Regex;
use serde::{Deserialize, Serialize};
use unicode_width::UnicodeWidthStr;

use crate::base::event::tool_calls::{ERROR_MARK, NO_ERROR_TEXT};
use crate::base::event::{Event, Field, Value};
use crate::base::lexer::escape::unescape_into;
use crate::base::text::template::write_value;

use super::{ONE_LINE, ToolSummary, blank_controls, clean, duration, failure_reason, mark, write_header};

/// The words for a failure that has no text for a relay to log.
pub const NO_TEXT: &str = "no text";

/// Columns that tool names are padded to.
const NAME_WIDTH: usize = 16;

/// The facts about one call, from one or more records.
#[derive(Debug, Serialize, Deserialize)]
pub struct CallLine {
    /// The sanitised tool name; empty if unknown.
    pub name: String,
    /// Whether a record has counted the call.
    pub counts_call: bool,
    /// Whether a record has counted its failure.
    pub counts_error: bool,
    /// The duration in nanoseconds.
    pub duration: Option<i64>,
    /// Whether `extract` expects no further record.
    pub ended: bool,
    /// Whether the call failed.
    pub failed: bool,
    /// Whether the log shows a response, and not only the request.
    pub answered: bool,
    /// Whether a relay reports the call as still open.
    pub running: bool,
    /// Why the call failed, in one sanitised line; empty if unknown.
    pub reason: String,
}

/// The first text in the logged start of a result, or else its JSON, as one sanitised line.
pub fn result_text(json: &[u8]) -> String {
    static TEXT: LazyLock<Regex> = LazyLock::new(|| {
        Regex::new(r#"(?-u)\A\{.*?"content": ?\[.*?"text": ?"((?:[^"\\]|\\.)*)"#)
            .expect("the pattern is valid")
    });

    let mut text = Vec::new();
    match TEXT.captures(json) {
        Some(found) => unescape_into(&found[1], &mut text),
        None => text.extend_from_slice(json),
    }
    Vec::from_iter(blank_controls(&clean(&text, true)).split_whitespace()).join(" ")
}

/// The HTTP status in a proxy's line.
pub fn http_status(event: &Event<'_>) -> Option<u16> {
    let mut text = Vec::new();
    write_value(event.batch.own_value(event.row(), b"http.response.status_code"), &mut text);
    str::from_utf8(&text).ok()?.parse().ok()
}

/// The reason of a failure whose record has no text. It is empty for a tool's error, unless the record says more about it.
pub fn describe_class(event: &Event<'_>, class: &str) -> String {
    let has = |key: &str| event.batch.own_value(event.row(), key.as_bytes()) != Value::Missing;
    let details = [
        http_status(event)
            .filter(|status| *status >= 300 && class != "tool")
            .map(|status| format!("HTTP {status}")),
        has(ERROR_MARK).then(|| "no isError, but its result reads like an error".to_owned()),
        has(NO_ERROR_TEXT).then(|| NO_TEXT.to_owned()),
    ];
    match Vec::from_iter(details.into_iter().flatten()).join(", ") {
        details if !details.is_empty() => format!("{class} ({details})"),
        _ if class == "tool" => String::new(),
        _ => class.to_owned(),
    }
}

impl CallLine {
    /// Collects the facts of one record.
    pub fn from_event(event: &Event<'_>) -> CallLine {
        let text = |field| {
            let mut text = Vec::new();
            write_value(event.batch.value(event.index, field), &mut text);
            clean(&text, true).replace('\n', " ")
        };
        let (name, error, end) = (text(Field::TOOL_NAME), text(Field::TOOL_ERROR), text(Field::TOOL_END));
        let (counts_error, ended) = (!error.is_empty(), !end.is_empty());
        let class = if counts_error { error } else { end };
        let failed = !matches!(&*class, "" | "ok" | "unknown");
        let counts_call = event.batch.value(event.index, Field::TOOL_CALL) == Value::Bool(true);
        let tool = ToolSummary::from_event(event);
        let duration = tool.as_ref().and_then(|tool| tool.duration);
        let mut reason =
            tool.filter(|_| failed).map(|tool| failure_reason::find(event, &tool)).unwrap_or_default();
        if failed && reason.is_empty() {
            reason = describe_class(event, &class);
        }
        // An unnamed duration alone is the transport's, and does not imply success.
        let answered = ended && !counts_call || duration.is_some() && (counts_call || !name.is_empty());
        let running = event.batch.own_value(event.row(), b"mcpp.elapsed_ms") != Value::Missing;
        if running {
            reason = "running".to_owned();
        }
        CallLine { name, counts_call, counts_error, duration, ended, failed, answered, running, reason }
    }

    /// Adds the facts of another record about the same call.
    pub fn merge(&mut self, other: CallLine) {
        if self.name.is_empty() {
            self.name = other.name;
        }
        if self.reason.is_empty() {
            self.reason = other.reason;
        }
        self.duration = self.duration.or(other.duration);
        self.counts_call |= other.counts_call;
        self.counts_error |= other.counts_error;
        self.ended |= other.ended;
        self.failed |= other.failed;
        self.answered |= other.answered;
    }

    /// Appends a draft without text, which [`CallLine::write`] completes.
    pub fn write_header(event: &Event<'_>, out: &mut Vec<u8>) {
        write_header(event.batch, event.row(), ONE_LINE, out);
    }

    /// Appends the text of the draft.
    pub fn write(&self, out: &mut Vec<u8>) {
        let (style, sign) = match (self.failed, self.answered) {
            (true, _) => (mark::RED, '✗'),
            (false, true) => (mark::GREEN, '✓'),
            (false, false) => (mark::BOLD, '→'),
        };
        let [style, bold, plain] = [style, mark::BOLD, mark::PLAIN].map(char::from);
        let name = if self.name.is_empty() { "(unnamed)" } else { &self.name };
        let padding = " ".repeat(NAME_WIDTH.saturating_sub(name.width()));
        let duration = self.duration.map(duration).unwrap_or_default();
        let text =
            format!("{style}{sign}{plain} {bold}{name}{plain}{padding} {duration:>7}  {}", self.reason);
        out.extend_from_slice(text.trim_end().as_bytes());
    }
}
