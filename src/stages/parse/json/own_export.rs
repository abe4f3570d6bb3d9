//! Detects mcpp's NDJSON export by its key order, nanosecond timestamps and canonical level names.
//!
//! The test is stricter for container logs: servers may write a similar format, and mcpp rarely reads its own output
//! there.

use super::{JsonMember, JsonType, KeyRole, role};
use crate::event::{Level, json};

/// The leading keys of an exported line, in order; see `sinks/ndjson.rs`.
const ORDER: [&[u8]; 14] = [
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
    b"tool_duration_ms",
    b"event.kind",
    b"cut",
    b"logger",
];
const MESSAGE: usize = 2;
const LOGGER: usize = ORDER.len() - 1;

/// Properties of a document whose leading keys match the export format.
struct ExportHeader {
    timed: bool,
    named: bool,
    /// The document has a key that `parse` would have consumed before exporting.
    odd: bool,
}

/// Inspects the keys. Returns `None` if the document cannot be an export.
fn head<'a>(text: &'a [u8], members: &mut dyn Iterator<Item = &'a JsonMember>) -> Option<ExportHeader> {
    let key = |m: &JsonMember| &text[m.key.0..m.key.1];
    let (mut seen, mut behind, mut odd) = (0u32, false, false);
    for m in members {
        let Some(at) = ORDER.iter().position(|name| *name == key(m)) else {
            behind = true;
            odd |= match role(key(m)) {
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
        if behind || !fits || seen >> at != 0 {
            return None;
        }
        seen |= 1 << at;
    }
    let has = |at: usize| seen & 1 << at != 0;
    has(MESSAGE).then(|| ExportHeader { timed: has(0), named: (MESSAGE + 1..MESSAGE + 4).any(has), odd })
}

/// Whether a document is an exported record. `is_file`: the source is not a container.
pub(super) fn is_export(text: &[u8], members: &[(JsonMember, Option<KeyRole>)], file: bool) -> bool {
    let head = head(text, &mut members.iter().map(|(m, _)| m));
    head.is_some_and(|head| head.timed && (head.named || file && !head.odd))
}

/// Whether a line matches the export format, even without a timestamp or origin.
pub(in crate::stages) fn may_be_export(line: &[u8]) -> bool {
    let mut members = Vec::new();
    json::members(line, |m| members.push(m)).is_some()
        && head(line, &mut members.iter()).is_some_and(|head| !head.odd)
}

/// Whether the text has the export's timestamp format: `2026-11-22T12:00:00.000000001Z`.
fn is_time(text: &[u8]) -> bool {
    text.len() == 30 && text[19] == b'.' && text[29] == b'Z'
}
