//! Parsers for the line headers of common logging libraries.
//!
//! * Parsers are stateless and return byte ranges of the line, not spans.
//! * The format is detected from the line alone, starting with its first byte, so context never changes the result.
//! * A level is recognised only at its position in a header, never in prose or a status.
//! * Trailing fields written by the logger (slog, zap, zerolog, tracing, structlog, winston) are removed from the
//!   message. If the application may have written them (Python, Java), they are extracted but stay in the message.
//!
//! JSON, Rich's columns and multiline joining are handled elsewhere.

mod access;
mod bracket_groups;
mod bracketed;
mod delimited;
mod erlang;
mod go;
mod java;
mod key_values;
mod level_first;
pub(crate) mod logfmt;
mod message;
mod node;
pub(crate) mod pairs;
pub(crate) mod python_rich;
mod registry;
mod relayed_level;
mod rust;
mod scanner;
mod single_programs;
mod syslog;
mod time_first;
mod trailing_json;

use std::ops::Range;

pub use crate::base::lexer::key_value::FieldValue;
pub use crate::base::lexer::timestamp::{
    LineTime, parse_epoch, parse_epoch_float, parse_time, parse_time_prefix,
};
pub use java::is_jul_first;
pub use level_first::is_headerless_tool_line;
pub use registry::{NAMES, parse_as};
pub use syslog::{CUT_TAG_LEN, parse_syslog_header};
pub use time_first::leading_time_and_level;

use scanner::LineScanner;

/// The one implied field that is not in the line as such: it is a part of syslog's priority.
pub const FACILITY: &str = "syslog.facility";

use crate::base::event::Level;
use crate::base::lexer::json::{self, JsonType};
use crate::base::lexer::timestamp::{self, TimeFormat};
use crate::pipeline::grammar::key_aliases::{KeyRole, role};

/// The result of parsing one line. Reused between lines: `clear` it first.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ParsedLine {
    /// Name of the log format, for statistics and `--explain` (`python`, `logfmt`, `klog`).
    pub format: &'static str,
    /// The line's time.
    pub time: Option<LineTime>,
    /// Normalised level.
    pub level: Option<Level>,
    /// The level as written.
    pub level_text: Range<usize>,
    /// Logger, target, module.
    pub logger: Range<usize>,
    /// The message.
    pub message: Range<usize>,
    /// The record's own fields: name and value. Names are ranges of the line.
    pub fields: Vec<(Range<usize>, FieldValue)>,
    /// Fields whose names come from the format rather than the line, such as `http.method` in an access log.
    pub implied_fields: Vec<(&'static str, FieldValue)>,
}

impl ParsedLine {
    /// Whether a format has matched, and not only a rule for any text that has a leading time, a tag or trailing pairs.
    pub fn is_known(&self) -> bool {
        match self.format {
            "" | "tagged" | "pairs" => false,
            "timestamp" => self.level.is_some(),
            _ => true,
        }
    }

    /// Resets all fields but keeps the allocations.
    pub fn clear(&mut self) {
        let (mut fields, mut named) =
            (std::mem::take(&mut self.fields), std::mem::take(&mut self.implied_fields));
        fields.clear();
        named.clear();
        *self = ParsedLine { fields, implied_fields: named, ..ParsedLine::default() };
    }
}

/// Parses a line's header into `parsed`. Returns `false` and leaves `parsed` empty if no format matches.
///
/// `line` must not contain ANSI codes. For a multiline record, the header is read from the first line (the first two
/// for `java.util.logging`).
pub fn parse_line(line: &[u8], parsed: &mut ParsedLine) -> bool {
    let matched = dispatch(&mut LineScanner::new(line, parsed, true));
    if !matched {
        parsed.clear();
    } else if parsed.level == Some(Level::Error) && line.get(parsed.level_text.end) == Some(&b']') {
        relayed_level::replace_mark(line, parsed);
    }
    matched
}

/// Like [`parse_line`], for the text after another header.
fn parse_nested(line: &[u8], parsed: &mut ParsedLine) -> bool {
    dispatch(&mut LineScanner { nested: true, ..LineScanner::new(line, parsed, true) })
}

/// Returns the level that a relayed line states in its own header or JSON members, and the range of the word.
pub fn own_level(line: &[u8]) -> Option<(Level, Range<usize>)> {
    if line.starts_with(b"{") {
        let mut found = None;
        json::members(line, |m| {
            if found.is_some() || !matches!(role(&line[m.key.0..m.key.1]), Some(KeyRole::Level(0..3))) {
                return;
            }
            let quote = usize::from(m.kind == JsonType::String);
            let range = m.value.0 + quote..m.value.1 - quote;
            let number = timestamp::number(line, range.start, range.len()).filter(|number| *number >= 10);
            let level =
                number.map_or_else(|| Level::parse(line[range.clone()].trim_ascii()), Level::from_pino);
            found = level.map(|level| (level, range));
        })?;
        return found;
    }
    let mut parsed = ParsedLine::default();
    let has_header = logfmt::parse_line(line, false, &mut parsed) || parse_nested(line, &mut parsed);
    Some((parsed.level.filter(|_| has_header)?, parsed.level_text))
}

/// Whether a line has a header and so starts a record: [`parse_line`] without field extraction.
pub fn has_header(line: &[u8]) -> bool {
    dispatch(&mut LineScanner::new(line, &mut ParsedLine::default(), false))
}

/// Whether a line has a [known](ParsedLine::is_known) header.
pub fn has_known_format(line: &[u8]) -> bool {
    let mut parsed = ParsedLine::default();
    parse_line(line, &mut parsed) && parsed.is_known()
}

/// Whether the text starts with a header-style level: `ERROR: text`, `[ERROR] text`.
pub fn starts_with_level(text: &[u8]) -> bool {
    let at = usize::from(text.first() == Some(&b'['));
    scanner::level_at(text, at).is_some_and(|word| word.case == scanner::LetterCase::Upper && !word.ambiguous)
}

fn dispatch(f: &mut LineScanner) -> bool {
    let Some(first) = f.at(0) else { return false };
    let matched = match first {
        b'0'..=b'9' => numeric(f),
        b'[' if f.starts(1, b"#|") => java::glassfish(f),
        b'=' => erlang::report(f),
        b'[' => bracketed::line(f),
        b'<' => syslog::priority(f) || fall_back(f, go::zerolog_untimed),
        b' ' => padded(f),
        b'A'..=b'Z' => capital(f),
        b'a'..=b'z' => level_first::line(f) || fall_back(f, access::line),
        b':' | b'-' => access::line(f),
        b'{' | b'\t' | b'}' => return false,
        _ => false,
    };
    matched || first != b' ' && fall_back(f, level_first::plain)
}

/// Discards the partial result and tries another format.
fn fall_back(f: &mut LineScanner, parser: fn(&mut LineScanner) -> bool) -> bool {
    f.out.clear();
    parser(f)
}

fn numeric(f: &mut LineScanner) -> bool {
    let Some(stamp) = timestamp::parse_at(f.line, 0) else {
        return access::line(f) || fall_back(f, bracketed::uptime_first) || fall_back(f, level_first::redis);
    };
    // Many lines start with a number or `7:46PM`. These count as timestamps only if a level follows.
    let needs_level = match stamp.format {
        TimeFormat::Number => true,
        TimeFormat::OfDay => f.line[..stamp.end].iter().filter(|c| **c == b':').count() < 2,
        _ => false,
    };
    if !f.extract_fields && !needs_level && time_first::is_certain_header(f, &stamp) {
        return true;
    }
    time_first::parse(f, stamp) && (!needs_level || f.has_level())
}

fn padded(f: &mut LineScanner) -> bool {
    if f.starts(0, b"     ") {
        return false;
    }
    if rust::untimed(f) || fall_back(f, level_first::indented) {
        return true;
    }
    f.out.clear();
    rust::pretty(f) || fall_back(f, rust::uptime) || fall_back(f, node::debug_terminal)
}

fn capital(f: &mut LineScanner) -> bool {
    if scanner::level_at(f.line, 0).is_some() {
        return level_first::line(f) || fall_back(f, access::morgan) || fall_back(f, access::line);
    }
    if java::jul(f) || go::klog(f) {
        return true;
    }
    f.out.clear();
    if let Some(stamp) = timestamp::parse_at(f.line, 0) {
        f.set_time(stamp);
        let plain_syslog = matches!(stamp.time, LineTime::NoYear { .. });
        if plain_syslog && f.at(stamp.end) == Some(b' ') && syslog::unprioritised(f, stamp.end) {
            return true;
        }
        f.out.clear();
        return time_first::parse(f, stamp);
    }
    level_first::ruby(f) || fall_back(f, access::morgan) || fall_back(f, access::line)
}

#[cfg(test)]
mod tests;
