//! Renders drafts as indented, wrapped lines with time, name and level.

use chrono::{Local, Offset, SecondsFormat, TimeZone};
use unicode_width::{UnicodeWidthChar, UnicodeWidthStr};

use crate::base::event::time_resolution::DefaultZone;
use crate::base::event::{Level, NO_TIME, Nanos, SECOND};
use crate::base::lexer::short_text::{append_prefix, find_outside};

use super::short_names::KnownNames;
use super::{Draft, label, mark};

/// With fewer columns left for text, continuation lines use a short indent instead of aligning after the header.
const MIN_TEXT_WIDTH: usize = 24;

const MINUTE: i64 = 60;
const DAY: i64 = 24 * 60 * MINUTE;

/// The time zone for displayed times.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum DisplayZone {
    /// The system time zone.
    Local,
    /// UTC.
    Utc,
    /// A zone that the user has named.
    Other(DefaultZone),
}

/// Renders drafts as lines, in display order.
#[derive(Debug)]
pub struct Printer {
    zone: DisplayZone,
    colour: bool,
    /// Show full timestamps instead of the time of day.
    full_times: bool,
    names: KnownNames,
    /// Day of the last event in the display zone, counted from the Unix epoch.
    day: Option<i64>,
    /// Cached UTC offset, as (quarter hour, offset).
    offset: Option<(i64, i32)>,
}

/// The columns available for an event's text.
struct TextArea {
    /// Start column of the first line; `indent` is that of the following lines.
    first: usize,
    indent: usize,
    /// Terminal width.
    width: usize,
}

impl Printer {
    /// Creates a printer.
    pub fn new(zone: DisplayZone, colour: bool) -> Printer {
        Printer { zone, colour, full_times: false, names: KnownNames::default(), day: None, offset: None }
    }

    /// If `full` is set, every line shows the date, nanoseconds and offset.
    pub fn with_full_times(self, full: bool) -> Printer {
        Printer { full_times: full, ..self }
    }

    /// Registers a draft's deployment before printing, so that short names are unique from the first line.
    pub fn register_name(&mut self, draft: &[u8]) {
        if let Some(draft) = Draft::decode(draft)
            && draft.kind != label::NONE
        {
            self.names.add_bytes(draft.kind, draft.name, draft.template);
        }
    }

    /// Appends the lines of a draft. `width` is the terminal width, or `None` if the output is not a terminal.
    pub fn print(&mut self, draft: &[u8], time: Nanos, width: Option<usize>, out: &mut Vec<u8>) {
        let Some(draft) = Draft::decode(draft) else { return };
        let mut columns = self.write_time(time, out);
        let at =
            (draft.kind != label::NONE).then(|| self.names.add_bytes(draft.kind, draft.name, draft.template));
        self.names.update();
        if let Some(name) = at.and_then(|at| self.names.get(at)) {
            let padding = self.names.width.saturating_sub(name.short.width());
            styled(out, self.colour, &[name.colour], name.short.as_bytes());
            pad(out, padding + 1);
        }
        if self.names.width > 0 {
            if draft.kind == label::NONE {
                pad(out, self.names.width + 1);
            }
            columns += self.names.width + 1;
        }
        if draft.one_line {
            let space = width.map_or(usize::MAX, |width| width.saturating_sub(columns).max(MIN_TEXT_WIDTH));
            return self.write_cut(&String::from_utf8_lossy(draft.text), space, out);
        }
        let level = draft.level.map_or("", Level::as_str);
        let style: &[u8] = match draft.level {
            Some(Level::Error | Level::Fatal) => &[1, 31],
            Some(Level::Warn) => &[33],
            Some(Level::Debug | Level::Trace) => &[2],
            _ => &[],
        };
        styled(out, self.colour, style, level.as_bytes());
        pad(out, 6 - level.len());
        columns += 6;
        let indent = match width {
            Some(width) if width < columns + MIN_TEXT_WIDTH => 4.min(width / 2),
            _ => columns,
        };
        match width {
            Some(width) => self.write_text(
                &String::from_utf8_lossy(draft.text),
                &TextArea { first: columns, indent, width },
                out,
            ),
            None => {
                let mut style = mark::PLAIN;
                self.write_lines(draft.text, indent, &mut style, out);
                self.set_style(mark::PLAIN, &mut style, out);
            }
        }
        // Trim the trailing spaces of a header without text.
        while out.last() == Some(&b' ') {
            out.pop();
        }
        out.push(b'\n');
    }

    /// Appends the time of day, preceded by a date line if the day changed. Returns the width in columns.
    fn write_time(&mut self, time: Nanos, out: &mut Vec<u8>) -> usize {
        let columns = if self.full_times { 36 } else { 13 };
        if time == NO_TIME {
            pad(out, columns);
            return columns;
        }
        let seconds = time.div_euclid(SECOND);
        let offset = self.offset(seconds);
        if self.full_times {
            // It has at most 35 columns.
            let text =
                DefaultZone::Fixed(offset).show(time).to_rfc3339_opts(SecondsFormat::Nanos, offset == 0);
            styled(out, self.colour, &[2], text.as_bytes());
            pad(out, columns - text.len().min(columns - 1));
            return columns;
        }
        let local = seconds + i64::from(offset);
        let (day, second) = (local.div_euclid(DAY), local.rem_euclid(DAY));
        if self.day != Some(day) {
            self.day = Some(day);
            let format = if self.zone == DisplayZone::Utc {
                "── %F %a UTC ──"
            } else {
                "── %F %a %:z ──"
            };
            let line = DefaultZone::Fixed(offset).show(time).format(format).to_string();
            styled(out, self.colour, &[2], line.as_bytes());
            out.push(b'\n');
        }
        let mut digits = ((second / 3600 * 100 + second / MINUTE % 60) * 100 + second % 60) * 1000
            + time.rem_euclid(SECOND) / 1_000_000;
        let mut text = *b"00:00:00.000";
        for digit in text.iter_mut().rev().filter(|byte| **byte == b'0') {
            *digit += (digits % 10) as u8;
            digits /= 10;
        }
        styled(out, self.colour, &[2], &text);
        out.push(b' ');
        columns
    }

    /// The UTC offset in seconds at the given time. Cached, because offsets only change on quarter hours.
    fn offset(&mut self, seconds: i64) -> i32 {
        match self.zone {
            DisplayZone::Utc => 0,
            DisplayZone::Other(zone) => {
                zone.show(seconds.saturating_mul(crate::base::event::SECOND)).offset().local_minus_utc()
            }
            DisplayZone::Local => {
                let quarter = seconds.div_euclid(15 * MINUTE);
                if let Some((known, offset)) = self.offset
                    && known == quarter
                {
                    return offset;
                }
                let offset = Local
                    .timestamp_opt(seconds, 0)
                    .single()
                    .map_or(0, |time| time.offset().fix().local_minus_utc());
                self.offset = Some((quarter, offset));
                offset
            }
        }
    }

    /// Appends styled text, wrapping it and indenting continuation lines.
    fn write_text(&self, text: &str, area: &TextArea, out: &mut Vec<u8>) {
        let mut style = mark::PLAIN;
        for (number, line) in text.split('\n').enumerate() {
            if number > 0 {
                self.next_line(style, if line.is_empty() { 0 } else { area.indent }, out);
            }
            let start = if number == 0 { area.first } else { area.indent };
            if start + line.width() >= area.width {
                self.write_wrapped(line, start, area, &mut style, out);
            } else {
                self.write_segment(line, &mut style, out);
            }
        }
        self.set_style(mark::PLAIN, &mut style, out);
    }

    /// Appends styled text and a newline, ending in an ellipsis if the text needs `space` columns or more.
    fn write_cut(&self, text: &str, space: usize, out: &mut Vec<u8>) {
        let (mut width, mut style) = (0, mark::PLAIN);
        let cut = text.find(|c: char| {
            width += c.width().unwrap_or(0);
            width >= space
        });
        self.write_segment(&text[..cut.unwrap_or(text.len())], &mut style, out);
        self.set_style(mark::PLAIN, &mut style, out);
        out.extend_from_slice(if cut.is_some() { "…\n" } else { "\n" }.as_bytes());
    }

    fn write_wrapped(&self, line: &str, start: usize, area: &TextArea, style: &mut u8, out: &mut Vec<u8>) {
        let (mut rest, mut start) = (line, start);
        loop {
            let space = area.width.saturating_sub(start).max(1);
            let cut = wrap_offset(rest, space);
            let (fitting, overflow) = rest.split_at(cut);
            self.write_segment(fitting, style, out);
            if overflow.is_empty() {
                return;
            }
            while out.last() == Some(&b' ') {
                out.pop();
            }
            self.next_line(*style, area.indent, out);
            rest = overflow;
            start = area.indent;
        }
    }

    /// Starts a new line, leaving the indentation unstyled.
    fn next_line(&self, style: u8, indent: usize, out: &mut Vec<u8>) {
        let mut current = style;
        self.set_style(mark::PLAIN, &mut current, out);
        out.push(b'\n');
        pad(out, indent);
        self.set_style(style, &mut current, out);
    }

    /// Appends part of a line. Style markers become ANSI codes, or are dropped if colour is off.
    fn write_segment(&self, text: &str, style: &mut u8, out: &mut Vec<u8>) {
        self.write_lines(text.as_bytes(), 0, style, out);
    }

    /// The same for any number of lines that are not wrapped.
    fn write_lines(&self, mut text: &[u8], indent: usize, style: &mut u8, out: &mut Vec<u8>) {
        while let Some(at) = find_outside(text, b'\n' + 1, u8::MAX, b'\t') {
            append_prefix(text, at, out);
            let sign = text[at];
            text = &text[at + 1..];
            match sign {
                mark::MATCH..=mark::PLAIN => self.set_style(sign, style, out),
                b'\n' => {
                    self.next_line(*style, if matches!(text, [] | [b'\n', ..]) { 0 } else { indent }, out)
                }
                _ => out.push(sign),
            }
        }
        out.extend_from_slice(text);
    }

    fn set_style(&self, to: u8, style: &mut u8, out: &mut Vec<u8>) {
        if self.colour && *style != to {
            out.extend_from_slice(match to {
                mark::MATCH => b"\x1b[0;30;43m",
                mark::DIM => b"\x1b[0;2m",
                mark::RED => b"\x1b[0;1;31m",
                mark::GREEN => b"\x1b[0;32m",
                mark::BOLD => b"\x1b[0;1m",
                _ => b"\x1b[0m",
            });
        }
        *style = to;
    }
}

/// The offset at which to wrap a line: after the last space that fits, else after the last character that fits.
fn wrap_offset(line: &str, space: usize) -> usize {
    let (mut width, mut blank) = (0, None);
    for (at, c) in line.char_indices() {
        if c == ' ' {
            // A space may exceed the width, because it is trimmed.
            blank = Some(at + 1);
        }
        width += c.width().unwrap_or(0);
        if width > space && c != ' ' {
            // Take at least one character to guarantee progress.
            let here = if at == 0 { c.len_utf8() } else { at };
            return blank.filter(|&blank| blank > 0 && blank <= at).unwrap_or(here);
        }
    }
    line.len()
}

fn pad(out: &mut Vec<u8>, count: usize) {
    out.resize(out.len() + count, b' ');
}

fn styled(out: &mut Vec<u8>, colour: bool, style: &[u8], text: &[u8]) {
    if !colour || style.is_empty() || text.is_empty() {
        out.extend_from_slice(text);
        return;
    }
    out.extend_from_slice(b"\x1b[");
    for (at, number) in style.iter().enumerate() {
        if at > 0 {
            out.push(b';');
        }
        out.extend_from_slice(number.to_string().as_bytes());
    }
    out.push(b'm');
    out.extend_from_slice(text);
    out.extend_from_slice(b"\x1b[0m");
}
