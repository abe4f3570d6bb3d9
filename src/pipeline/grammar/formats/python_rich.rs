//! Python's Rich handler, which wraps a record into time, level, message and path columns.
//!
//! * Widths are measured in terminal cells, as in Rich.
//! * The console width is taken from the header line, so any width works.
//! * Runs of spaces lost at line ends cannot be restored, but valid JSON is valid again after unwrapping.

use unicode_width::UnicodeWidthStr;

use super::{LineTime, starts_with_level};
use crate::base::event::{Level, json};
use crate::base::lexer::short_text::find_outside;
use crate::base::lexer::timestamp;
use crate::pipeline::grammar::line_shape::{indent, starts_box, trim_end};

/// The starts of FastMCP's reports of a tool's exception, which it logs through a handler without a level column.
const BARE_ERRORS: [&[u8]; 2] = [b"Error calling tool '", b"Error validating tool '"];

/// Minimum line width, in cells, at which a single trailing space counts as padding.
const MIN_CONSOLE_WIDTH: usize = 60;

/// Maximum width of the time column.
const MAX_TIME_WIDTH: usize = 40;

/// The header of a Rich record.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct RichHeader {
    /// The timestamp; `None` if it equals that of the previous record.
    pub time: Option<LineTime>,
    /// The level; `None` for the exception handler's records.
    pub level: Option<Level>,
    /// Column of the level (or text), in cells. Everything before it is ASCII.
    pub column: u16,
    /// Column of the message.
    pub text: u16,
}

/// Parses the header of a Rich record.
pub fn parse_header(line: &[u8]) -> Option<RichHeader> {
    let (time, column) = match line.first()? {
        b'[' => {
            let close = line.iter().take(MAX_TIME_WIDTH).position(|b| *b == b']')?;
            let time = read_time(&line[1..close])?;
            if line.get(close + 1) != Some(&b' ') {
                return None;
            }
            (Some(time), close + 2)
        }
        b' ' => {
            let n = indent(line);
            if !(8..=MAX_TIME_WIDTH).contains(&n) {
                return None;
            }
            (None, n)
        }
        _ => return None,
    };
    let rest = line.get(column..)?;
    let level = read_level(rest);
    match (time, level) {
        (_, Some(level)) => {
            Some(RichHeader { time, level: Some(level), column: column as u16, text: column as u16 + 9 })
        }
        // Without a level column, only the padding to console width distinguishes Rich from other bracketed formats.
        (Some(_), None) if is_padded(line) && !is_monolog(rest) && !starts_with_level(rest) => {
            Some(RichHeader { time, level: None, column: column as u16, text: column as u16 })
        }
        // If the time is blank too, only FastMCP's own message can be recognised, by its wording.
        (None, None) if starts_bare_error(rest) && rest.ends_with(b" ") => bare_header(line),
        _ => None,
    }
}

pub fn starts_bare_error(text: &[u8]) -> bool {
    BARE_ERRORS.iter().any(|start| text.starts_with(start))
}

/// Returns the header of a record that has only text in the exception handler's column.
pub fn bare_header(line: &[u8]) -> Option<RichHeader> {
    let n = indent(line);
    (n >= 8).then_some(RichHeader { time: None, level: None, column: n as u16, text: n as u16 })
}

/// Whether a line is padded to console width. A single trailing space is common in ordinary messages.
fn is_padded(line: &[u8]) -> bool {
    let blanks = line.len() - trim_end(line).len();
    line.ends_with(b" ") && (blanks > 1 || cells(line) >= MIN_CONSOLE_WIDTH)
}

/// `production.ERROR: text `: Laravel also ends its lines with spaces.
fn is_monolog(rest: &[u8]) -> bool {
    let word = rest.split(|b| *b == b' ').next().and_then(|word| word.strip_suffix(b":"));
    let level =
        word.and_then(|word| word.rsplit(|b| *b == b'.').next().filter(|level| level.len() < word.len()));
    level.is_some_and(|level| level.iter().all(u8::is_ascii_uppercase) && Level::parse(level).is_some())
}

/// Parses the level column, which is eight cells wide.
fn read_level(rest: &[u8]) -> Option<Level> {
    let field = rest.get(..9)?;
    if field[8] != b' ' {
        return None;
    }
    Some(match trim_end(field) {
        b"DEBUG" => Level::Debug,
        b"INFO" => Level::Info,
        b"WARNING" => Level::Warn,
        b"ERROR" => Level::Error,
        b"CRITICAL" => Level::Fatal,
        b"NOTSET" | b"TRACE" => Level::Trace,
        b"SUCCESS" | b"NOTICE" => Level::Info,
        _ => return None,
    })
}

/// `11/22/26 14:39:43`, `2026-11-22 14:39:43`, `14:39:43`, with or without a fraction.
fn read_time(text: &[u8]) -> Option<LineTime> {
    let number = |s: &[u8]| timestamp::number(s, 0, s.len()).filter(|_| s.len() <= 4);
    let (date, clock) = match text.iter().position(|b| *b == b' ') {
        Some(at) => (Some(&text[..at]), &text[at + 1..]),
        None => (None, text),
    };
    let (clock, part) = match clock.iter().position(|b| matches!(b, b'.' | b',')) {
        Some(at) => (&clock[..at], timestamp::fraction(&clock[at..])?),
        None => (clock, 0),
    };
    let mut parts = clock.split(|b| *b == b':');
    let (hour, minute, second) = (number(parts.next()?)?, number(parts.next()?)?, number(parts.next()?)?);
    if parts.next().is_some() {
        return None;
    }
    let of_day = timestamp::clock_nanos(hour, minute, second)? + part;
    let Some(date) = date else { return Some(LineTime::OfDay(of_day)) };
    let separator = if date.contains(&b'/') { b'/' } else { b'-' };
    let mut parts = date.split(|b| *b == separator);
    let (a, b, c) = (number(parts.next()?)?, number(parts.next()?)?, number(parts.next()?)?);
    if parts.next().is_some() {
        return None;
    }
    let (year, month, day) =
        if separator == b'/' { (if c < 100 { 2000 + c } else { c }, a, b) } else { (a, b, c) };
    Some(LineTime::Local(timestamp::midnight(year, month, day)? + of_day))
}

/// Returns the width in terminal cells. Invalid UTF-8 bytes count as one cell each.
pub fn cells(text: &[u8]) -> usize {
    if text.is_ascii() {
        return text.len();
    }

    // The lines of a box have three bytes and one cell each.
    let mut rest = text;
    let mut drawn = 0;
    loop {
        let Some(at) = find_outside(rest, b' ', b'~', b' ') else { return text.len() - 2 * drawn };
        rest = &rest[at..];
        let is_box_line = |bytes: &&[u8; 3]| matches!(bytes, [0xe2, 0x94 | 0x95, 0x80..=0xbf]);
        let run = rest.as_chunks().0.iter().take_while(is_box_line).count();
        if run == 0 {
            break;
        }
        drawn += run;
        rest = &rest[3 * run..];
    }

    match std::str::from_utf8(text) {
        Ok(text) => text.width(),
        Err(_) => String::from_utf8_lossy(text).width(),
    }
}

/// Appends the message of a wrapped record to `out`; `lines` are its physical lines.
pub fn unwrap(header: &RichHeader, lines: &[&[u8]], out: &mut Vec<u8>) {
    let Some((first, rest)) = lines.split_first() else { return };
    let text = usize::from(header.text).min(first.len());
    let total = cells(first);
    let (body, width) = match header.level {
        Some(_) => strip_path(&first[text..], total.saturating_sub(text)),
        None => (trim_end(&first[text..]), total.saturating_sub(text)),
    };
    let start = out.len();
    let pieces: Vec<&[u8]> = std::iter::once(body)
        .chain(rest.iter().map(|line| {
            let line = trim_end(line);
            &line[indent(line).min(text)..]
        }))
        .collect();
    join(&pieces, width, out);
    while out.len() > start && out.last().is_some_and(u8::is_ascii_whitespace) {
        out.pop();
    }
    if out.get(start) == Some(&b'{') {
        repair_json(&pieces, width, start, out);
    }
}

/// Returns the message part of a header line and the width of its column.
fn strip_path(text: &[u8], width: usize) -> (&[u8], usize) {
    let trimmed = trim_end(text);
    let Some(blank) = trimmed.iter().rposition(|b| *b == b' ') else { return (trimmed, width) };
    let path = &trimmed[blank + 1..];
    let is_path = path.len() == text.len() - blank - 1
        && path.iter().rposition(|b| *b == b':').is_some_and(|colon| {
            colon > 0 && colon + 1 < path.len() && path[colon + 1..].iter().all(u8::is_ascii_digit)
        });
    if !is_path {
        return (trimmed, width);
    }
    let body = &trimmed[..blank];
    (trim_end(body), width.saturating_sub(cells(path) + 1))
}

/// Undoes the wrapping. A full-width piece without spaces is a split word. If the next word would have fitted, the
/// break was a newline in the message. Any other break was one space.
fn join(pieces: &[&[u8]], width: usize, out: &mut Vec<u8>) {
    for (at, piece) in pieces.iter().enumerate() {
        if at > 0 {
            match classify_break(pieces[at - 1], piece, width) {
                ColumnBreak::None => {}
                ColumnBreak::Blank => out.push(b' '),
                ColumnBreak::Newline => out.push(b'\n'),
            }
        }
        out.extend_from_slice(piece);
    }
}

#[derive(PartialEq)]
enum ColumnBreak {
    None,
    Blank,
    Newline,
}

fn classify_break(before: &[u8], after: &[u8], width: usize) -> ColumnBreak {
    let drawn = |line: &[u8]| starts_box(line.trim_ascii_start());
    if drawn(after) || drawn(before) {
        return ColumnBreak::Newline;
    }
    let used = cells(before);
    if used == width && !before.contains(&b' ') {
        return ColumnBreak::None;
    }
    let word = after.split(|b| *b == b' ').next().unwrap_or(after);
    if after.is_empty() || before.is_empty() || after.starts_with(b" ") {
        return ColumnBreak::Newline;
    }
    if used + 1 + cells(word) <= width { ColumnBreak::Newline } else { ColumnBreak::Blank }
}

/// A JSON message has no newlines, so tries other interpretations of the line breaks until it parses.
fn repair_json(pieces: &[&[u8]], width: usize, start: usize, out: &mut Vec<u8>) {
    if json::is_object(&out[start..]) && !out[start..].contains(&b'\n') {
        return;
    }
    let pieces: Vec<&[u8]> = pieces.iter().copied().filter(|p| !p.is_empty()).collect();
    // In order: drop newlines, replace them with spaces, treat every full-width piece as split, insert nothing.
    type IsBlank<'a> = &'a dyn Fn(&[u8], &[u8]) -> bool;
    let strategies: [IsBlank<'_>; 4] = [
        &|before, after| classify_break(before, after, width) == ColumnBreak::Blank,
        &|before, after| classify_break(before, after, width) != ColumnBreak::None,
        &|before, _| cells(before) < width,
        &|_, _| false,
    ];
    let mut candidate = Vec::new();
    for blank in strategies {
        candidate.clear();
        for (at, piece) in pieces.iter().enumerate() {
            if at > 0 && blank(pieces[at - 1], piece) {
                candidate.push(b' ');
            }
            candidate.extend_from_slice(piece);
        }
        if json::is_object(&candidate) {
            out.truncate(start);
            out.extend_from_slice(&candidate);
            return;
        }
    }
}

#[cfg(test)]
mod tests;
