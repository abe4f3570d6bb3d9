//! Cursor logs all that a server writes to stderr as `TIME [error] NAME: text`, or without the name.
//!
//! * A level in the header of that text outranks the mark.
//! * The client's own errors and a traceback have no such header, and stay errors.

use std::ops::Range;

use super::scanner::{LetterCase, level_at, word_end};
use super::{ParsedLine, own_level, parse_time_prefix, python_rich};
use crate::base::event::Level;
use crate::base::lexer::client_entry::editor_line;

/// Replaces the mark of a parsed record by the level of the line that it relays, if any.
pub(super) fn replace_mark(record: &[u8], parsed: &mut ParsedLine) {
    let line = &record[..memchr::memchr(b'\n', record).unwrap_or(record.len())];
    let Some((_, text)) = editor_line(line) else { return };
    if !line[..line.len() - text.len()].ends_with(b" [error] ") {
        return;
    }

    for text in [Some(text), after_name(text)].into_iter().flatten() {
        if let Some((level, word)) = header_level(text) {
            let start = line.len() - text.len();
            if parsed.level != Some(level) {
                parsed.level = Some(level);
                parsed.level_text = start + word.start..start + word.end;
            }
            return;
        }
    }
}

/// The text after `NAME: `, unless that names an exception.
fn after_name(text: &[u8]) -> Option<&[u8]> {
    let end = word_end(text, 0);
    let name = text[..end].strip_suffix(b":")?;
    if name.ends_with(b"Error") || name.ends_with(b"Exception") {
        return None;
    }
    text.get(end + 1..)
}

/// The level in a logger's header, and its place. A sentence such as `DEBUG is not allowed` has none.
fn header_level(text: &[u8]) -> Option<(Level, Range<usize>)> {
    let first = *text.first()?;
    if let Some(level) = python_rich::parse_header(text).and_then(|header| header.level) {
        let start = text.iter().position(u8::is_ascii_uppercase)?;
        return Some((level, start..word_end(text, start)));
    }

    let (level, place) = own_level(text)?;
    let is_header = if let Some(word) = level_at(text, 0) {
        let is_set_apart =
            matches!(text[word.end..], [b':', ..] | [b' ', b' ' | b'[' | b'-' | b'|' | b'0'..=b'9', ..]);
        is_set_apart && word.case != LetterCase::Title
    } else {
        !first.is_ascii_alphabetic()
            || parse_time_prefix(text).is_some()
            || text[..word_end(text, 0)].contains(&b'=')
    };
    is_header.then_some((level, place))
}

#[cfg(test)]
mod tests {
    use super::super::parse_line;
    use super::*;

    #[test]
    fn servers_own_level_outranks_the_mark_of_its_stream() {
        for (text, level) in [
            ("2027-01-05 08:10:10,684 - shop - INFO - listing", Level::Info),
            ("2027-01-05 08:10:10,684 - shop - ERROR - refused", Level::Error),
            ("INFO:     Started server process [7]", Level::Info),
            ("WARNING:shop:slow", Level::Warn),
            ("[DEBUG] listing", Level::Debug),
            (r#"{"level":"info","msg":"listing"}"#, Level::Info),
            ("Traceback (most recent call last):", Level::Error),
            ("DEBUG is not allowed", Level::Error),
            ("Client error for command: [INFO] closed", Level::Error),
            ("", Level::Error),
        ] {
            for name in ["", "user-shop: "] {
                let line = format!("2027-01-05 08:10:10.685 [error] {name}{text}");
                let mut parsed = ParsedLine::default();
                assert!(parse_line(line.as_bytes(), &mut parsed), "{line}");
                assert_eq!(parsed.level, Some(level), "{line}");
            }
        }
    }
}
