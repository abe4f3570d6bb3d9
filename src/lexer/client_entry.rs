//! The entries of Claude Code's log, whose text is under the name of their level.

use std::ops::Range;

use super::json::{self, JsonType};

/// `{"debug":"TEXT","timestamp":"TIME","sessionId":"…","cwd":"…"}`
#[derive(Debug)]
pub struct ClientEntry {
    /// Whether the key is `error`.
    pub is_error: bool,
    /// The escaped text.
    pub text: Range<usize>,
    /// The timestamp.
    pub time: Range<usize>,
}

impl ClientEntry {
    /// Parses a line that has exactly these members.
    pub fn parse(line: &[u8]) -> Option<ClientEntry> {
        let first = line.strip_prefix(b"{")?.trim_ascii_start();
        let is_error = first.starts_with(b"\"error\"");
        if !is_error && !first.starts_with(b"\"debug\"") {
            return None;
        }
        let (mut text, mut time, mut context, mut count) = (None, None, 0, 0);
        let end = json::members(line, |member| {
            let value = (member.kind == JsonType::String).then(|| member.value.0 + 1..member.value.1 - 1);
            match &line[member.key.0..member.key.1] {
                b"debug" | b"error" => text = value,
                b"timestamp" => time = value,
                b"sessionId" | b"cwd" => context += 1,
                _ => {}
            }
            count += 1;
        })?;
        let is_exact = (context, count) == (2, 4) && end == line.trim_ascii_end().len();
        is_exact.then_some(ClientEntry { is_error, text: text?, time: time? })
    }
}
