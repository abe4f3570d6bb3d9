//! Judges how much a text looks like a log line.

use super::text_fields::text_of;
use crate::base::event::{Level, json};
use crate::base::lexer::ansi;
use crate::pipeline::grammar::formats::{self, ParsedLine, logfmt, own_level, python_rich};
use crate::pipeline::grammar::key_aliases::{KeyRole, role};
use crate::pipeline::grammar::level_scale::{LevelScale, level_word};
use crate::pipeline::grammar::line_shape;

/// The shortest message that makes a text with a time, but no level, a log line. A zone's name is shorter.
const MIN_MESSAGE_LEN: usize = 8;

/// The signs of a log line in a text.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Signs {
    pub level: Option<Level>,
    pub has_time: bool,
    /// It is a JSON-RPC message or a tool's line.
    pub has_call: bool,
    /// It is blank or indented, like most lines of a traceback.
    pub is_continuation: bool,
}

impl Signs {
    pub fn of(text: &[u8]) -> Signs {
        let plain = ansi::stripped(text);
        if plain.starts_with(b"{") {
            return Signs::of_document(&plain);
        }

        let line = plain.split(|byte| *byte == b'\n').next().unwrap_or_default();
        if let Some(header) = python_rich::parse_header(line).filter(|header| header.level.is_some()) {
            return Signs { level: header.level, has_time: header.time.is_some(), ..Signs::default() };
        }
        let mut parsed = ParsedLine::default();
        let has_header =
            logfmt::parse_line(line, false, &mut parsed) || formats::parse_line(line, &mut parsed);
        let needed = if parsed.level.is_some() { 1 } else { MIN_MESSAGE_LEN };
        let is_line = has_header && parsed.message.len() >= needed;
        Signs {
            level: parsed.level.filter(|_| is_line),
            has_time: is_line && parsed.time.is_some(),
            has_call: line_shape::is_documented_tool_line(line),
            is_continuation: line
                .first()
                .is_none_or(|first| first.is_ascii_whitespace() || !first.is_ascii()),
        }
    }

    fn of_document(text: &[u8]) -> Signs {
        let mut signs = Signs::default();
        let mut has_message = false;
        json::members(text, |member| {
            match (&text[member.key.0..member.key.1], role(&text[member.key.0..member.key.1])) {
                (b"jsonrpc", _) | (_, Some(KeyRole::Tool)) => signs.has_call = true,
                (_, Some(KeyRole::Time(_))) => signs.has_time = true,
                (_, Some(KeyRole::Message(_) | KeyRole::Log)) => has_message = true,
                _ => {}
            }
        });
        signs.level = level_of_document(text).filter(|_| has_message || signs.has_time);
        signs.has_time &= has_message || signs.level.is_some();
        signs
    }

    pub fn score(self) -> usize {
        2 * usize::from(self.level.is_some() || self.has_call) + usize::from(self.has_time)
    }
}

/// The level that a JSON record states.
pub(super) fn level_of_document(text: &[u8]) -> Option<Level> {
    let of_field = |name: &str| {
        level_word(text_of(text, name)?.as_bytes(), name.as_bytes(), text, LevelScale::default())
    };
    own_level(text).map(|(level, _)| level).or_else(|| ["level", "log.level"].into_iter().find_map(of_field))
}
