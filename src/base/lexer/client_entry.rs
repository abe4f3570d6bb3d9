//! The lines that desktop clients write into the logs of their servers.

use std::ops::Range;

use memchr::memmem;

use super::json::{self, JsonType};
use super::timestamp::{self, LineTime};

/// Sentences that only Claude Desktop logs.
const DESKTOP_SENTENCES: [&str; 6] = [
    "Message from client: ",
    "Message from server: ",
    "Server started and connected",
    "Server transport closed",
    "Server disconnected. For",
    "Using MCP server command",
];

const MAX_HEADER_LEN: usize = 300;

/// An entry of Claude Code: `{"debug":"TEXT","timestamp":"TIME","sessionId":"…","cwd":"…"}`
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
    /// Parses a line that has these members, in any order and among any others. One with a message of its own is a server's.
    pub fn parse(line: &[u8]) -> Option<ClientEntry> {
        if !line.starts_with(b"{") {
            return None;
        }

        let mut text = None;
        let mut time = None;
        let mut context = 0;
        let mut has_message = false;
        let end = json::members(line, |member| {
            let value = (member.kind == JsonType::String).then(|| member.value.0 + 1..member.value.1 - 1);
            match &line[member.key.0..member.key.1] {
                key @ (b"debug" | b"error") if text.is_none() => {
                    text = value.map(|text| (key == b"error", text))
                }
                b"timestamp" => time = value,
                b"sessionId" | b"cwd" => context += 1,
                b"message" | b"msg" => has_message = true,
                _ => {}
            }
        })?;

        let (is_error, text) = text?;
        let is_entry = context == 2 && !has_message && end == line.trim_ascii_end().len();
        is_entry.then_some(ClientEntry { is_error, text, time: time? })
    }
}

/// Splits `[word] text`.
fn group(text: &[u8]) -> Option<(&[u8], &[u8])> {
    let text = text.strip_prefix(b"[")?;
    let end = memmem::find(&text[..text.len().min(MAX_HEADER_LEN / 2)], b"] ")?;
    Some((&text[..end], &text[end + 2..]))
}

/// The local time and the text of `TIME [level] text`.
pub fn editor_line(line: &[u8]) -> Option<(i64, &[u8])> {
    let (time, rest) = line.split_at_checked("2026-01-27 16:47:30.124 ".len())?;
    let (_, text) = group(rest)?;
    let LineTime::Local(time) = timestamp::parse_time(time.trim_ascii_end())? else { return None };
    Some((time, text))
}

/// The start of a line of Claude Desktop.
pub struct DesktopHeader<'a> {
    /// Empty if the line is about no server.
    pub server: &'a [u8],
    /// The level is first, as in the file of all servers.
    pub is_shared: bool,
    /// The rest of the line.
    pub text: &'a [u8],
}

impl DesktopHeader<'_> {
    /// Parses a line.
    pub fn parse(line: &[u8]) -> Option<DesktopHeader<'_>> {
        let is_level = |word: &[u8]| matches!(word, b"debug" | b"info" | b"warn" | b"error");
        let (time, rest) = line.split_at_checked("2026-01-27T16:47:30.124Z ".len())?;
        let (first, rest) = group(rest).filter(|_| time.ends_with(b"Z "))?;
        let (second, text) = group(rest).unwrap_or((b"", rest));
        let is_shared = is_level(first);
        (is_shared || is_level(second)).then_some(DesktopHeader {
            server: if is_shared { second } else { first },
            is_shared,
            text,
        })
    }

    /// Whether only Claude Desktop logs such a line.
    pub fn is_evident(&self) -> bool {
        !self.server.is_empty()
            && DESKTOP_SENTENCES.iter().any(|start| self.text.starts_with(start.as_bytes()))
    }
}

/// A line of any desktop client.
#[derive(Debug)]
pub struct OwnLine<'a> {
    /// Whether its level is `error`.
    pub is_error: bool,
    /// Its words, without the name of the server.
    pub text: &'a [u8],
}

/// Parses a record that the client has written itself.
pub fn own_line(record: &[u8]) -> Option<OwnLine<'_>> {
    if let Some(entry) = ClientEntry::parse(record) {
        return Some(OwnLine { is_error: entry.is_error, text: &record[entry.text] });
    }

    let text =
        DesktopHeader::parse(record).map(|header| header.text).or_else(|| Some(editor_line(record)?.1))?;
    let is_error = memmem::find(&record[..record.len() - text.len()], b"[error] ").is_some();
    // Older versions of Cursor put the server's name first.
    let name_end = memmem::find(text, b": ").filter(|end| !text[..*end].contains(&b' ') && !is_error);
    Some(OwnLine { is_error, text: name_end.map_or(text, |end| &text[end + 2..]) })
}
