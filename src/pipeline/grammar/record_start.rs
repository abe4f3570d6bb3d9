//! Judges from a text alone whether it is the start of a record, or may be the rest of another line.

use super::formats::{self, LineTime, ParsedLine, logfmt};
use super::key_aliases::{KeyRole, role};
use super::line_shape::is_documented_tool_line;
use crate::base::lexer::cut_text::Closing;
use crate::base::lexer::{ansi, json};

/// The evidence that a text starts a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RecordStart {
    /// It has a header with a date, or is a JSON object with a time or a level.
    Certain,
    /// It has another header, or is another whole JSON object.
    Likely,
    /// Nothing shows that.
    Unknown,
}

impl RecordStart {
    /// Judges an unescaped line, which may lack its end.
    pub fn of(line: &[u8]) -> RecordStart {
        let mut plain = Vec::new();
        ansi::strip_into(line, &mut plain);
        let closed = Closing::find(&plain).map(|closing| closing.apply(&plain));
        let text = closed.as_deref().unwrap_or(&plain);

        if json::is_object(text) {
            let mut has_header = false;
            json::members(text, |member| {
                has_header |= matches!(
                    role(&text[member.key.0..member.key.1]),
                    Some(KeyRole::Time(_) | KeyRole::Level(_))
                );
            });
            return match (has_header, closed) {
                (true, _) => RecordStart::Certain,
                (false, None) => RecordStart::Likely,
                (false, Some(_)) => RecordStart::Unknown,
            };
        }

        let mut parsed = ParsedLine::default();
        let has_header =
            logfmt::parse_line(text, false, &mut parsed) || formats::parse_line(text, &mut parsed);
        if has_header && parsed.time.is_some_and(|time| !matches!(time, LineTime::OfDay(_))) {
            RecordStart::Certain
        } else if has_header && parsed.level.is_some() || is_documented_tool_line(text) {
            RecordStart::Likely
        } else {
            RecordStart::Unknown
        }
    }
}
