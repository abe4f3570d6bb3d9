//! Detects mcpp's NDJSON export by its key order, nanosecond timestamps and canonical level names.
//!
//! The test is stricter for container logs: servers may write a similar format, and mcpp rarely reads its own output
//! there.

use crate::base::event::Level;
use crate::base::event::field::FILE;
use crate::base::event::json::{self, JsonMember, JsonType};
use crate::base::lexer::export_line::SEQUENCE_KEY;
use crate::pipeline::grammar::key_aliases::{KeyRole, role};

/// The leading keys of an exported line, in order; see `base/text/ndjson.rs`.
const KEY_ORDER: [&[u8]; 15] = [
    b"timestamp",
    b"level",
    b"message",
    b"deployment",
    b"template",
    b"container",
    b"stream",
    b"tool",
    b"tool_call",
    b"tool_error",
    b"tool_fault",
    b"tool_duration_ms",
    b"event.kind",
    b"cut",
    b"logger",
];
const MESSAGE: usize = 2;
const LOGGER: usize = KEY_ORDER.len() - 1;

/// Length of an exported timestamp.
pub const TIME_LEN: usize = 30;

/// Properties of a document whose leading keys match the export format.
struct ExportHeader {
    has_time: bool,
    has_origin: bool,
    /// The document has a key that `parse` would have consumed before exporting.
    has_stray_alias: bool,
}

/// Inspects the keys. Returns `None` if the document cannot be an export.
fn parse_header<'a>(
    text: &'a [u8],
    members: &mut dyn Iterator<Item = &'a JsonMember>,
) -> Option<ExportHeader> {
    let key = |m: &JsonMember| &text[m.key.0..m.key.1];
    let (mut seen, mut past_header, mut has_stray_alias) = (0u32, false, false);
    for m in members {
        let Some(at) = KEY_ORDER.iter().position(|name| *name == key(m)) else {
            past_header = true;
            has_stray_alias |= match role(key(m)) {
                Some(KeyRole::Time(_)) => seen & 1 == 0,
                Some(KeyRole::Level(_)) => seen & 2 == 0,
                Some(KeyRole::Logger(_)) => seen >> LOGGER == 0,
                _ => false,
            };
            continue;
        };
        // Strip the quotes. Non-string values are invalid for the first three keys.
        let value = if m.kind == JsonType::String { &text[m.value.0 + 1..m.value.1 - 1] } else { b"" };
        let fits = match at {
            0 => is_time(value),
            1 => Level::ALL.iter().any(|level| level.as_str().as_bytes() == value),
            MESSAGE => m.kind == JsonType::String,
            _ => true,
        };
        if past_header || !fits || seen >> at != 0 {
            return None;
        }
        seen |= 1 << at;
    }
    let has = |at: usize| seen & 1 << at != 0;
    has(MESSAGE).then(|| ExportHeader {
        has_time: has(0),
        has_origin: (MESSAGE + 1..MESSAGE + 4).any(has),
        has_stray_alias,
    })
}

/// Whether a document is an exported record. `is_file`: the source is not a container.
pub fn is_export(text: &[u8], members: &[(JsonMember, Option<KeyRole>)], is_file: bool) -> bool {
    let head = parse_header(text, &mut members.iter().map(|(m, _)| m));
    // Only mcpp writes these keys, so they identify a record without a time.
    let is_own_key = |key: &[u8]| key == SEQUENCE_KEY.as_bytes() || key == FILE.as_bytes();
    let has_own_key = || is_file && members.iter().any(|(m, _)| is_own_key(&text[m.key.0..m.key.1]));
    head.is_some_and(|head| {
        (head.has_time || has_own_key()) && (head.has_origin || is_file && !head.has_stray_alias)
    })
}

/// Whether a line matches the export format, even without a timestamp or origin.
pub fn may_be_export(line: &[u8]) -> bool {
    let mut members = Vec::new();
    json::members(line, |m| members.push(m)).is_some()
        && parse_header(line, &mut members.iter()).is_some_and(|head| !head.has_stray_alias)
}

/// Whether a line may be an exported record after another tool has changed its key order, time format or nulls.
pub fn may_be_rewritten_export(line: &[u8]) -> bool {
    let (mut has_message, mut fits) = (false, true);
    let end = json::members(line, |m| match (&line[m.key.0..m.key.1], m.kind) {
        (b"message", JsonType::String | JsonType::Null) => has_message = true,
        (b"level", JsonType::String) => {
            let value = &line[m.value.0 + 1..m.value.1 - 1];
            fits &= value.is_empty() || Level::ALL.iter().any(|level| level.as_str().as_bytes() == value);
        }
        (b"level", kind) => fits &= kind == JsonType::Null,
        _ => {}
    });
    end.is_some() && has_message && fits
}

/// Whether a key after the leading ones has no effect on how the line is parsed, and so is only a record field.
#[inline(always)]
pub fn is_plain_field(key: &[u8]) -> bool {
    // `pid` and `hostname` matter only together with `name`.
    matches!(role(key), None | Some(KeyRole::Family)) && !matches!(key, b"event.kind" | b"cut")
}

/// Whether the text has the export's timestamp format: `2026-11-22T12:00:00.000000001Z`.
#[inline(always)]
pub fn is_time(text: &[u8]) -> bool {
    text.len() == TIME_LEN && text[19] == b'.' && text[29] == b'Z'
}
