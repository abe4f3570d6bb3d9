//! Human-readable event format: time, deployment, level, message.
//!
//! * Log text cannot control the terminal: escape sequences, carriage returns and directional overrides are made
//!   visible, and the server's own colours are stripped.
//! * Red is used only for errors.
//! * No information is lost: only words that repeat a tool's symbol, name or duration are omitted. Lines are wrapped
//!   only on a terminal and never truncated. The exception is a [`CallLine`], which summarises records.
//!
//! Formatting has two steps. [`Human::encode`] runs in the lane and writes a *draft*: the sanitised text with style
//! markers. The [`Printer`] runs after the merge, knows all deployments and the terminal width, and renders drafts as
//! lines.

use std::borrow::Cow;
use std::io::Write as _;

use regex::Regex;

use crate::base::event::compose;
use crate::base::event::escape::unescape_into;
use crate::base::event::field::RECORD_PREFIX;
use crate::base::event::{Batch, Cell, Event, Field, Level, RecordField, Row, RowFlags, Span, Value};
use crate::base::lexer::literals;

use super::template::write_value;
use crate::base::lexer::short_text::{BLOCK, append_with, find_outside, leading_bare_bytes};
use failure_reason::FailedRequest;
use sanitize::harmless_len;

mod call_line;
pub mod failure_reason;
mod printer;
mod quantities;
mod sanitize;
mod short_names;
pub mod table;

pub use call_line::{CallLine, NO_TEXT, describe_class, http_status, result_text};
pub use printer::{DisplayZone, Printer};
pub use quantities::{BARS, UNKNOWN, bytes, duration, percent, time_span};
pub use sanitize::{blank_controls, clean};
pub use short_names::ShortNames;

/// Style markers in a draft. They are control characters, which sanitised text cannot contain.
mod mark {
    pub const MATCH: u8 = 1;
    pub const DIM: u8 = 2;
    pub const RED: u8 = 3;
    pub const GREEN: u8 = 4;
    pub const BOLD: u8 = 5;
    pub const PLAIN: u8 = 6;
}

/// Label kinds of a draft.
mod label {
    pub const NONE: u8 = 0;
    pub const DEPLOYMENT: u8 = 1;
    pub const FILE: u8 = 2;
    /// The name is `NAMESPACE/POD/CONTAINER`, and the workload replaces the template.
    pub const POD: u8 = 3;
    /// A container of a Compose project, whose short name replaces the template.
    pub const SERVICE: u8 = 4;
}

/// Size of a draft header: level, label kind, and the lengths of label and template.
const HEADER_SIZE: usize = 6;

/// Replaces the level in the draft of a [`CallLine`], which has no level column and is cut instead of wrapped.
const ONE_LINE: u8 = u8::MAX;

/// Encodes events as drafts.
#[derive(Debug, Default)]
pub struct Human {
    /// Patterns whose matches are highlighted.
    pub highlight: Vec<Regex>,
    /// Whether the output is a terminal. If so, tabs become spaces so that widths can be computed.
    pub terminal: bool,
    /// Whether the printer needs no style markers around keys, because it neither colours nor wraps.
    pub is_unstyled: bool,
    /// Whether an exported line is shown like its original, without the fields and prefixes that the export has added.
    pub hides_export: bool,
}

impl Human {
    /// Appends the draft of an event.
    pub fn encode(&self, event: &Event<'_>, out: &mut Vec<u8>) {
        let (batch, row) = (event.batch, event.row());
        write_header(batch, row, row.level.map_or(0, |level| level as u8), out);
        let start = out.len();
        if self.restores(row) || self.write_ordinary(event, out).is_none() {
            out.truncate(start);
            self.write_any(event, out);
        }
    }

    #[inline(always)]
    fn restores(&self, row: &Row) -> bool {
        self.hides_export && row.flags.has(RowFlags::EXTRACTED)
    }

    /// Writes the text of an event that is about no tool, and whose message needs no sanitising. Returns `None` for others.
    ///
    /// A test compares it with [`Human::write_any`].
    #[inline(always)]
    fn write_ordinary(&self, event: &Event<'_>, out: &mut Vec<u8>) -> Option<()> {
        let (batch, row, text, start) = (event.batch, event.row(), event.batch.text.view(), out.len());
        let is_set = |field| !matches!(batch.assigned_value(event.index, field), Value::Missing);
        if !self.highlight.is_empty()
            || is_set(Field::TOOL_CALL)
            || is_set(Field::TOOL_ERROR)
            || is_set(Field::TOOL_DURATION)
        {
            return None;
        }
        match row.message.is_escaped() {
            true => unescape_into(batch.text.stored(row.message), out),
            false => out.extend_from_slice(batch.text.stored(row.message)),
        }
        let message = &out[start..];
        if harmless_len(message, self.terminal) < message.len()
            || matches!(message.last(), Some(b'\n' | b' '))
        {
            return None;
        }
        if row.fields_len == 0 {
            return Some(());
        }
        if message.len() <= 1
            || memchr::memchr(b'=', message).is_some()
            || message_is_whole_record(batch, row)
            || batch.origin(row).is_unwrapped()
        {
            return None;
        }
        let bare = |span: Span| {
            text.onwards(span)
                .first_chunk()
                .filter(|block| (1..=leading_bare_bytes(block)).contains(&span.len()))
        };
        let marks = usize::from(!self.is_unstyled);
        for pair in batch.record_fields(row) {
            let key = bare(pair.key).filter(|key| !key.starts_with(b"tool") && !key.starts_with(b"mcpp"))?;
            let (value, length) = match pair.value {
                Cell::Text(span) | Cell::Json(span) => {
                    (bare(span).filter(|value| !value.starts_with(b"null")), span.len())
                }
                _ => (None, 0),
            };
            let Some(value) = value.filter(|_| row.raw.contains(pair.key) && !key.starts_with(b"compose_"))
            else {
                self.write_field(batch, row, pair, "", out);
                continue;
            };
            append_with::<{ 2 * BLOCK + 4 }>(out, |room| {
                let key_end = 1 + marks + pair.key.len().min(BLOCK);
                room[..2].copy_from_slice(&[b' ', mark::DIM]);
                room[1 + marks..][..BLOCK].copy_from_slice(key);
                room[key_end..][..2].copy_from_slice(&[b'=', mark::PLAIN]);
                room[key_end + 1 + marks..][..BLOCK].copy_from_slice(value);
                key_end + 1 + marks + length
            });
        }
        Some(())
    }

    fn write_any(&self, event: &Event<'_>, out: &mut Vec<u8>) {
        let (batch, row) = (event.batch, event.row());
        let tool = ToolSummary::from_event(event);
        let mut scratch = Vec::new();
        let error = tool.as_ref().and_then(|tool| tool.error_message(batch, row, &mut scratch));
        let may_be_request = row.level >= Some(Level::Warn) && error.is_none();
        let request = if may_be_request { FailedRequest::from_event(event) } else { None };
        let description = request.map(|request| request.to_string());
        let message = match error {
            Some(error) => error,
            None => batch.text.plain(row.message, &mut scratch),
        };
        let message = clean(message, self.terminal);
        let message = message.trim_end_matches(['\n', ' ']);
        let message = description.as_deref().unwrap_or(message);
        let is_relayed = is_relayed_call(batch, row);
        let text = match &tool {
            Some(tool) if is_relayed => {
                tool.write(out);
                // Each field brings its own space.
                out.pop();
                ""
            }
            Some(tool) => {
                tool.write(out);
                tool.strip_redundant_prefix(message)
            }
            None => message,
        };
        self.write_highlighted(text, out);
        if self.restores(row) && tool.is_none() && !is_relayed {
            write_exported_tool(event, message, out);
        }
        let is_unwrapped = batch.origin(row).is_unwrapped();
        let shows_whole_record = description.is_none() && message_is_whole_record(batch, row);
        if !shows_whole_record || is_unwrapped && !row.flags.has(RowFlags::JSON) {
            let is_shown = |key: &[u8]| {
                !is_relayed || RELAYED_KEYS.contains(&key) || tool.is_none() && REQUEST_KEYS.contains(&key)
            };
            for pair in batch.record_fields(row).iter().filter(|pair| is_shown(batch.text.stored(pair.key))) {
                if is_relayed
                    && let Some(name) = batch.text.stored(pair.key).strip_prefix(b"gen_ai.tool.call.")
                {
                    self.write_excerpt(name, batch.cell_value(pair.value), out);
                } else if !is_unwrapped || !is_service_metadata(batch, row, pair) {
                    self.write_field(batch, row, pair, message, out);
                }
            }
        }
    }

    /// Returns the text of an event, without time, name, level and styles.
    pub fn to_text(&self, event: &Event<'_>) -> String {
        let mut draft = Vec::with_capacity(256);
        self.encode(event, &mut draft);
        let length = Draft::decode(&draft).map_or(0, |draft| draft.text.len());
        draft.drain(..draft.len() - length);
        draft.retain(|byte| *byte > mark::PLAIN);
        String::from_utf8(draft)
            .unwrap_or_else(|error| String::from_utf8_lossy(error.as_bytes()).into_owned())
    }

    /// Appends text with its matches highlighted.
    fn write_highlighted(&self, text: &str, out: &mut Vec<u8>) {
        if self.highlight.is_empty() {
            out.extend_from_slice(text.as_bytes());
            return;
        }
        let mut matches: Vec<_> = self.highlight.iter().flat_map(|regex| regex.find_iter(text)).collect();
        matches.sort_by_key(|m| (m.start(), m.end()));
        let mut done = 0;
        for found in matches {
            let start = found.start().max(done);
            if start >= found.end() {
                continue;
            }
            out.extend_from_slice(&text.as_bytes()[done..start]);
            out.push(mark::MATCH);
            out.extend_from_slice(&text.as_bytes()[start..found.end()]);
            out.push(mark::PLAIN);
            done = found.end();
        }
        out.extend_from_slice(&text.as_bytes()[done..]);
    }

    /// Appends the start of a call's arguments or result, so that the call takes one line.
    fn write_excerpt(&self, name: &[u8], value: Value<'_>, out: &mut Vec<u8>) {
        const COLUMNS: usize = 40;
        let mut json = Vec::new();
        write_value(value, &mut json);
        let text = if name == b"result" { result_text(&json) } else { blank_controls(&clean(&json, true)) };

        let signs = if self.is_unstyled { 1 } else { 2 };
        out.extend_from_slice(&[b' ', mark::DIM][..signs]);
        out.extend_from_slice(name);
        out.extend_from_slice(&[b'=', mark::PLAIN][..signs]);
        // A search must show what it has found.
        let is_found = self.highlight.iter().any(|regex| regex.is_match(&text));
        self.write_highlighted(&if is_found { text } else { table::truncate_end(&text, COLUMNS) }, out);
    }

    /// Appends a field as ` key=value`, unless it already appears in the message.
    fn write_field(&self, batch: &Batch, row: &Row, pair: &RecordField, message: &str, out: &mut Vec<u8>) {
        let (mut written, mut scratch) = (Vec::new(), Vec::new());
        let text = match (pair.value, batch.cell_value(pair.value)) {
            (_, Value::Missing | Value::Json(b"null")) => return,
            _ if is_from_message(batch, row, pair) || repeats_origin(batch, row, pair) => return,
            (Cell::Text(span), _) => batch.text.plain(span, &mut written),
            (_, value) => {
                write_value(value, &mut written);
                &written
            }
        };
        let quoted = matches!(pair.value, Cell::Text(_))
            && (text.is_empty() || text.iter().any(|b| b.is_ascii_whitespace() || *b == b'"' || *b == b'='));
        let key = clean(batch.text.plain(pair.key, &mut scratch), self.terminal);
        let value = clean(text, self.terminal);
        let key = key.strip_prefix(RECORD_PREFIX).filter(|_| self.restores(row)).unwrap_or(&key);
        if contains_pair(message, key, &value)
            || self.restores(row) && repeats_exported_message(message, key, &value)
        {
            return;
        }
        let signs = if self.is_unstyled { 1 } else { 2 };
        out.extend_from_slice(&[b' ', mark::DIM][..signs]);
        out.extend_from_slice(key.as_bytes());
        out.extend_from_slice(&[b'=', mark::PLAIN][..signs]);
        if quoted {
            // Quote and escape the value, so that a newline in it does not break the line.
            write!(out, "{value:?}").expect("writing to a Vec cannot fail");
        } else {
            self.write_highlighted(&value, out);
        }
    }
}

/// Appends the header and the labels of a draft.
fn write_header(batch: &Batch, row: &Row, level: u8, out: &mut Vec<u8>) {
    let origin = &batch.origin(row).origin;
    let (pod, template) =
        (origin.pod().map(|names| names.join("/")), origin.template.as_deref().unwrap_or(""));
    let (kind, name, template) = match (&origin.deployment, &pod, &*batch.partition.name) {
        (Some(workload), Some(pod), _) => (label::POD, &**pod, &**workload),
        (Some(name), ..) if let Some(short) = compose::short_name(name, &origin.labels) => {
            (label::SERVICE, &**name, short)
        }
        (Some(name), ..) => (label::DEPLOYMENT, &**name, template),
        (None, _, "") => (label::NONE, "", template),
        (None, _, name) => (label::FILE, name, template),
    };
    let (name, template) = (sanitize_label(name), sanitize_label(template));
    out.push(level);
    out.push(kind);
    out.extend_from_slice(&(name.len() as u16).to_le_bytes());
    out.extend_from_slice(&(template.len() as u16).to_le_bytes());
    out.extend_from_slice(name.as_bytes());
    out.extend_from_slice(template.as_bytes());
}

/// Limits the key occurrences that are checked, because text and value may both be long and repetitive.
const MAX_KEY_MATCHES: usize = 100;

/// Whether `text` contains `key=value` or `key="value"`.
fn contains_pair(text: &str, key: &str, value: &str) -> bool {
    let is_word_char = |c: char| c.is_alphanumeric() || matches!(c, '_' | '-' | '.' | '/');
    let ends = |rest: &str| !rest.starts_with(is_word_char);
    // A pair that is longer than the text cannot occur in it.
    if key.is_empty() || key.len() + value.len() >= text.len() {
        return false;
    }
    let keys = memchr::memchr_iter(b'=', text.as_bytes()).filter(|sign| text[..*sign].ends_with(key));
    keys.take(MAX_KEY_MATCHES).any(|sign| {
        let (at, rest) = (sign - key.len(), &text[sign + 1..]);
        let bare = !value.is_empty() && rest.strip_prefix(value).is_some_and(ends);
        !text[..at].ends_with(is_word_char)
            && (bare || rest.starts_with('"') && rest.starts_with(&format!("{value:?}")))
    })
}

/// Sanitises a name to one line whose length fits the draft header.
#[inline(always)]
fn sanitize_label(name: &str) -> Cow<'_, str> {
    const MAX_LEN: usize = 1_024;
    if name.len() <= MAX_LEN && find_outside(name.as_bytes(), b' ', b'~', b' ').is_none() {
        return Cow::Borrowed(name);
    }
    let start: String = name.chars().take(MAX_LEN / 8).collect();
    Cow::Owned(clean(start.as_bytes(), true).replace('\n', "␤"))
}

/// Whether a field was extracted from the message: the log format supplied its name, and the message contains its
/// value.
fn is_from_message(batch: &Batch, row: &Row, pair: &RecordField) -> bool {
    if row.raw.contains(pair.key) {
        return false;
    }
    match pair.value {
        Cell::Text(value) => row.message.contains(value),
        Cell::Int(number) => {
            let words = batch.text.stored(row.message).split(|byte| !byte.is_ascii_digit());
            let number = number.to_string();
            words.into_iter().any(|word| word == number.as_bytes())
        }
        _ => false,
    }
}

/// Whether a field of an export is the project or the service of its container, for which the line's name stands.
fn repeats_origin(batch: &Batch, row: &Row, pair: &RecordField) -> bool {
    let (key, labels) = (batch.text.stored(pair.key), &batch.origin(row).origin.labels);
    let known = if key == compose::PROJECT_FIELD.as_bytes() {
        compose::project_of(labels)
    } else if key == compose::SERVICE_FIELD.as_bytes() {
        compose::service_of(labels)
    } else {
        None
    };
    matches!((known, pair.value), (Some(known), Cell::Text(span)) if batch.text.stored(span) == known.as_bytes())
}

/// [`is_from_message`] for an export, which has all names in its line. Log formats supply those of ECS.
fn repeats_exported_message(message: &str, key: &str, value: &str) -> bool {
    if key != "user_agent"
        && !matches!(key.split_once('.'), Some(("http" | "client" | "code" | "process", _)))
    {
        return false;
    }
    match value.bytes().all(|byte| byte.is_ascii_digit()) {
        true => message.split(|letter: char| !letter.is_ascii_digit()).any(|number| number == value),
        false => message.contains(value),
    }
}

/// An export has a record's own field `tool` as the name of its tool.
fn write_exported_tool(event: &Event<'_>, message: &str, out: &mut Vec<u8>) {
    let mut name = Vec::new();
    write_value(event.batch.assigned_value(event.index, Field::TOOL_NAME), &mut name);
    let name = clean(&name, true);
    if !message.contains(&*name) && event.batch.own_value(event.row(), b"tool") == Value::Missing {
        write!(out, " tool={name}").expect("writing to a Vec cannot fail");
    }
}

/// Whether a field is one of the objects with which a log service describes the machine and the shipper on every line,
/// or its level, which the line's own has outranked.
fn is_service_metadata(batch: &Batch, row: &Row, pair: &RecordField) -> bool {
    const NAMES: [&[u8]; 10] = [
        b"@metadata",
        b"agent",
        b"cloud",
        b"container",
        b"ecs",
        b"host",
        b"input",
        b"kubernetes",
        b"log",
        b"resource",
    ];
    let key = batch.text.stored(pair.key);
    let root = key.split(|byte| *byte == b'.').next().unwrap_or(key);
    let is_object = NAMES.contains(&root) && (root != key || matches!(pair.value, Cell::Json(_)));
    (is_object || key == b"level") && !row.raw.contains(pair.key)
}

/// The fields of a relay's call line that are shown. Most others repeat the summary, or are the same on every line.
const RELAYED_KEYS: [&[u8]; 6] = [
    b"error.message",
    b"mcpp.elapsed_ms",
    b"mcpp.client",
    b"trace_id",
    b"gen_ai.tool.call.arguments",
    b"gen_ai.tool.call.result",
];

/// The further fields of a relay's line that has no summary of a call.
const REQUEST_KEYS: [&[u8]; 9] = [
    b"gen_ai.tool.name",
    b"mcp.method.name",
    b"gen_ai.prompt.name",
    b"mcp.resource.uri",
    b"duration_ms",
    b"error.type",
    b"http.response.status_code",
    b"mcpp.tools.count",
    b"mcpp.tools.size",
];

/// Whether `mcpp wrap` or `mcpp proxy` wrote the record about a request or a tool list.
fn is_relayed_call(batch: &Batch, row: &Row) -> bool {
    [&b"mcpp.call"[..], b"mcpp.tools.digests"].iter().any(|key| batch.own_value(row, key) != Value::Missing)
}

/// Whether the message is a JSON document.
fn is_document(batch: &Batch, row: &Row) -> bool {
    row.flags.has(RowFlags::JSON) && batch.text.stored(row.message).starts_with(b"{")
}

/// Whether the message is the whole record and so already contains the record's fields.
pub(crate) fn message_is_whole_record(batch: &Batch, row: &Row) -> bool {
    row.fields_len == 0
        || row.message.len() >= row.raw.len()
        || is_document(batch, row)
        || batch.text.stored(row.raw).trim_ascii() == batch.text.stored(row.message).trim_ascii()
}

/// The tool call information of an event.
#[derive(Default)]
struct ToolSummary<'a> {
    name: String,
    error: Option<Value<'a>>,
    duration: Option<i64>,
    /// Whether the event counts the call. If so, `error` is the call's outcome.
    call: bool,
}

/// Record keys that may contain an error message.
const ERROR_KEYS: [&[u8]; 6] =
    [b"error", b"error.message", b"err", b"error_message", b"errorMessage", b"exception"];

impl<'a> ToolSummary<'a> {
    /// Returns `None` if the event has no tool call, error or duration.
    fn from_event(event: &Event<'a>) -> Option<ToolSummary<'a>> {
        if event.batch.columns().is_empty() {
            return None;
        }
        let value = |field| event.batch.value(event.index, field);
        let duration = match value(Field::TOOL_DURATION) {
            Value::Duration(ns) => Some(ns),
            _ => None,
        };
        let call = value(Field::TOOL_CALL) == Value::Bool(true);
        let outcome = match value(Field::TOOL_ERROR) {
            // Another line may have counted the error; still show the call's outcome here.
            Value::Missing if call || duration.is_some() => value(Field::TOOL_END),
            error => error,
        };
        let error = Some(outcome).filter(|outcome| !matches!(outcome, Value::Missing | Value::Text(b"ok")));
        if error.is_none() && duration.is_none() && !call {
            return None;
        }
        // An export lacks `tool.end`, so a call that ends with an error's level is no certain success.
        let row = event.row();
        let call = call && !(row.flags.has(RowFlags::EXTRACTED) && row.level >= Some(Level::Error));
        let mut name = Vec::new();
        write_value(value(Field::TOOL_NAME), &mut name);
        Some(ToolSummary { name: clean(&name, true).replace('\n', " "), error, duration, call })
    }

    /// Extracts the error message if the message is a JSON document.
    fn error_message<'b>(&self, batch: &'b Batch, row: &Row, scratch: &'b mut Vec<u8>) -> Option<&'b [u8]> {
        if self.error.is_none() || !is_document(batch, row) {
            return None;
        }
        let texts = ERROR_KEYS.iter().map(|key| batch.own_value(row, key));
        match texts.into_iter().find(|value| matches!(value, Value::Text(_) | Value::Escaped(_)))? {
            Value::Escaped(text) => {
                unescape_into(text, scratch);
                Some(scratch)
            }
            Value::Text(text) => Some(text),
            _ => None,
        }
    }

    /// `✗ read_file 66 ms `
    fn write(&self, out: &mut Vec<u8>) {
        let (style, sign) = match (&self.error, self.duration) {
            (Some(_), _) => (mark::RED, "✗"),
            (None, Some(_)) if self.call => (mark::GREEN, "✓"),
            // A duration alone does not imply success.
            (None, Some(_)) => (mark::BOLD, "·"),
            (None, None) => (mark::BOLD, "→"),
        };
        out.push(style);
        out.extend_from_slice(sign.as_bytes());
        out.push(mark::PLAIN);
        out.push(b' ');
        if !self.name.is_empty() {
            out.push(mark::BOLD);
            out.extend_from_slice(self.name.as_bytes());
            out.push(mark::PLAIN);
            out.push(b' ');
        }
        if let Some(ns) = self.duration {
            out.extend_from_slice(duration(ns).as_bytes());
            out.push(b' ');
        }
        let mut kind = Vec::new();
        write_value(self.error.unwrap_or(Value::Missing), &mut kind);
        if !kind.is_empty() && kind != b"tool" {
            out.extend_from_slice(clean(&kind, true).as_bytes());
            out.push(b' ');
        }
    }

    /// Strips the leading words that only repeat the symbol, tool name and duration.
    fn strip_redundant_prefix<'m>(&self, message: &'m str) -> &'m str {
        if self.name.is_empty() || literals::find(message.as_bytes(), self.name.as_bytes()).is_none() {
            return message;
        }
        let (mut rest, mut named, mut words) = (message, false, 0);
        while let Some(word) = rest.split_ascii_whitespace().next() {
            let bare = word.trim_matches(['\'', '"', '`', '[', ']', '(', ')', ':', ',', '.']);
            let is_name = |text: &str| text == self.name;
            let is_filler = |text: &str| {
                let is_among = |words: &[&str]| words.iter().any(|word| word.eq_ignore_ascii_case(text));
                is_among(&FILLER_WORDS) || self.duration.is_some() && is_among(&DURATION_WORDS)
            };
            let is_time = |text: &str| self.duration.is_some() && is_duration(text);
            let known = match bare.split_once('=') {
                Some((name, time)) => is_name(name) && is_time(time),
                None => is_name(bare) || is_time(bare) || is_filler(bare),
            };
            // A second occurrence of the name starts the actual message.
            if !known || named && is_name(bare) {
                break;
            }
            words += 1;
            named |= is_name(bare) || bare.contains('=');
            rest = &rest.trim_ascii_start()[word.len()..];
        }
        let rest = rest.trim_start();
        // The name alone may be an ordinary word: `list is empty`.
        if named && (words > 1 || rest.is_empty()) { rest } else { message }
    }
}

/// Words around a tool name that add nothing to the symbol, name and duration.
const FILLER_WORDS: [&str; 18] = [
    "",
    "-",
    ">",
    "call",
    "call_tool",
    "called",
    "calling",
    "completed",
    "error",
    "executing",
    "failed",
    "finished",
    "handler",
    "tool",
    "tool_call",
    "tool_duration",
    "tool_error",
    "validating",
];

/// Words that precede a duration.
const DURATION_WORDS: [&str; 3] = ["after", "in", "took"];

fn is_duration(text: &str) -> bool {
    let unit = text.trim_start_matches(|c: char| c.is_ascii_digit() || c == '.');
    unit.len() < text.len() && matches!(unit, "ns" | "us" | "µs" | "μs" | "ms" | "s" | "m" | "h")
}

/// A decoded draft.
struct Draft<'a> {
    level: Option<Level>,
    one_line: bool,
    kind: u8,
    name: &'a [u8],
    template: &'a [u8],
    text: &'a [u8],
}

impl<'a> Draft<'a> {
    #[inline(always)]
    fn decode(draft: &'a [u8]) -> Option<Draft<'a>> {
        let (header, rest) = draft.split_at_checked(HEADER_SIZE)?;
        let name_length = usize::from(u16::from_le_bytes([header[2], header[3]]));
        let template_length = usize::from(u16::from_le_bytes([header[4], header[5]]));
        let (name, rest) = rest.split_at_checked(name_length)?;
        let (template, text) = rest.split_at_checked(template_length)?;
        Some(Draft {
            level: Level::ALL.into_iter().find(|level| *level as u8 == header[0]),
            one_line: header[0] == ONE_LINE,
            kind: header[1],
            name,
            template,
            text,
        })
    }
}

#[cfg(test)]
mod tests;
