//! A part of the screen that is filled line by line, and the text formats that the views share.

use chrono::{Local, TimeZone as _};
use ratatui::buffer::Buffer;
use ratatui::layout::Rect;
use ratatui::style::{Style, Stylize as _};
use ratatui::text::{Line, Span};
use unicode_width::{UnicodeWidthChar as _, UnicodeWidthStr as _};

use crate::dashboard::terminal::controls::Controls;
use crate::watch::fleet::snapshot::EntryState;
use crate::watch::health::Severity;
use mcpp::base::event::{Nanos, SECOND};
use mcpp::base::text::human::table::truncate_middle;
use mcpp::base::text::human::{UNKNOWN, clean};
use mcpp::mcp::calls::deployments::RecentCalls;

/// An area with a margin of one column on each side. Lines beyond its end are dropped.
pub(super) struct Pane<'a> {
    buffer: &'a mut Buffer,
    rest: Rect,
}

impl<'a> Pane<'a> {
    pub(super) fn new(buffer: &'a mut Buffer, area: Rect) -> Pane<'a> {
        Pane { rest: area.intersection(buffer.area), buffer }
    }

    /// The area that is still empty.
    pub(super) fn rest(&self) -> Rect {
        self.rest
    }

    /// Columns between the margins.
    pub(super) fn width(&self) -> usize {
        usize::from(self.rest.width.saturating_sub(2))
    }

    /// Lines that are still empty.
    pub(super) fn height(&self) -> usize {
        usize::from(self.rest.height)
    }

    /// Writes the next line, ending it with `…` if it is too long. Returns its area.
    pub(super) fn line<'t>(&mut self, line: impl Into<Line<'t>>) -> Rect {
        if self.height() == 0 || self.width() == 0 {
            return Rect::ZERO;
        }
        let area = Rect { height: 1, ..self.rest };
        self.write_cells(&line.into());
        (self.rest.y, self.rest.height) = (area.y + 1, self.rest.height - 1);
        area
    }

    /// Gives each visible character its own cell, as terminals do. ratatui would put a whole grapheme, such as a flag,
    /// into one cell, and later erase only its first half.
    fn write_cells(&mut self, line: &Line<'_>) {
        let (mut x, y, end) = (self.rest.x + 1, self.rest.y, self.rest.right() - 1);
        let mut previous = x;
        for span in &line.spans {
            for (symbol, width) in symbols(&sanitize(&span.content)) {
                if width > end - x {
                    self.buffer[(if x < end { x } else { previous }, y)].set_symbol("…");
                    return;
                }
                self.buffer[(x, y)].set_symbol(symbol).set_style(line.style.patch(span.style));
                (previous, x) = (x, x + width);
            }
        }
    }

    pub(super) fn lines<'t>(&mut self, lines: impl IntoIterator<Item = Line<'t>>) {
        for line in lines.into_iter().take(self.height()) {
            self.line(line);
        }
    }

    /// Writes the part of a page that the user has scrolled to.
    pub(super) fn scrolled(&mut self, lines: Vec<Line<'_>>, controls: &mut Controls) {
        let wanted = controls.page_offset.saturating_add_signed(std::mem::take(&mut controls.pending_scroll));
        controls.page_offset = wanted.min(lines.len().saturating_sub(self.height()));
        self.lines(lines.into_iter().skip(controls.page_offset));
    }

    /// Writes a heading: the title, a rule, and a note if it fits.
    pub(super) fn title<'t>(&mut self, title: impl Into<Line<'t>>, note: &str) {
        self.line(justify(title.into(), "─", &[note, ""], self.width()));
    }

    /// Marks a written line as selected.
    pub(super) fn highlight(&mut self, area: Rect) {
        if !area.is_empty() {
            self.buffer[(area.x, area.y)].set_symbol(">");
            self.buffer.set_style(area, Style::reset().reversed().bold());
        }
    }
}

fn sanitize(text: &str) -> String {
    clean(text.as_bytes(), true).chars().filter_map(to_predictable_width).collect()
}

/// Replaces or removes a character on whose width terminals and ratatui disagree.
fn to_predictable_width(c: char) -> Option<char> {
    match c {
        '\n' => Some(' '),
        // The joiner, presentation selectors and skin tones of emoji.
        '\u{200d}' | '\u{fe0e}' | '\u{fe0f}' | '\u{1f3fb}'..='\u{1f3ff}' => None,
        // The sound marks of halfwidth katakana become combining ones.
        '\u{ff9e}' => Some('\u{3099}'),
        '\u{ff9f}' => Some('\u{309a}'),
        _ => Some(c),
    }
}

fn char_width(c: char) -> u16 {
    c.width().unwrap_or(1) as u16
}

/// Splits text into visible characters with their combining marks, and gives the width of each.
fn symbols(text: &str) -> impl Iterator<Item = (&str, u16)> {
    let mut starts = text.char_indices().filter(|(_, c)| char_width(*c) > 0).peekable();
    std::iter::from_fn(move || {
        let (start, first) = starts.next()?;
        let end = starts.peek().map_or(text.len(), |(next, _)| *next);
        Some((&text[start..end], char_width(first)))
    })
}

/// Fills a line to `width`, and ends it with the first of `notes` that fits.
pub(super) fn justify<'t>(mut line: Line<'t>, fill: &str, notes: &[&str], width: usize) -> Line<'t> {
    let room = width.saturating_sub(line.width() + 2);
    if let Some(note) = notes.iter().find(|note| room > 0 && note.width() <= room) {
        let gap = if note.is_empty() { fill } else { " " };
        line.push_span(format!(" {}{gap}{note}", fill.repeat(room - note.width())).dim());
    }
    line
}

/// Fits text into a column, followed by a gap. A column without width is hidden.
pub(super) fn column(text: &str, width: usize) -> String {
    if width == 0 {
        return String::new();
    }
    let text = truncate_middle(&sanitize(text), width);
    format!("{text}{}  ", " ".repeat(width.saturating_sub(text.width())))
}

/// The width of the widest text.
pub(super) fn widest<'t>(texts: impl IntoIterator<Item = &'t String>) -> usize {
    texts.into_iter().map(|text| text.width()).max().unwrap_or(0)
}

/// Breaks text into lines of `width`, at spaces if possible.
pub(super) fn wrap(mut text: &str, width: usize) -> Vec<&str> {
    let mut lines = Vec::new();
    loop {
        let mut used = 0;
        let overflow = text.char_indices().find(|(at, c)| {
            used += usize::from(char_width(*c));
            used > width && *at > 0
        });
        let Some((end, _)) = overflow else { break };
        let end = text[..end].rfind(' ').filter(|space| *space > end / 2).map_or(end, |space| space + 1);
        lines.push(&text[..end]);
        text = &text[end..];
    }
    lines.push(text);
    lines
}

/// Wraps text after a prefix, and indents the further lines.
pub(super) fn hanging(prefix: Vec<Span<'static>>, text: Span<'_>, width: usize) -> Vec<Line<'static>> {
    let mut next = Line::from(prefix);
    let indent = next.width();
    let parts = wrap(&text.content, width.saturating_sub(indent)).into_iter().map(|part| {
        next.push_span(Span::styled(part.to_owned(), text.style));
        std::mem::replace(&mut next, Line::from(" ".repeat(indent)))
    });
    parts.collect()
}

pub(super) fn style_of(state: EntryState) -> Style {
    match state {
        EntryState::Found(Severity::Lost | Severity::Down | Severity::Hung) => Style::new().red().bold(),
        EntryState::Found(Severity::Failing | Severity::Warning) => Style::new().yellow().bold(),
        EntryState::Found(Severity::Halted | Severity::Idle) => Style::new().dim(),
        EntryState::Ok => Style::new().green(),
    }
}

/// The state's word, as a column.
pub(super) fn state(state: EntryState) -> Span<'static> {
    Span::styled(format!("{:7}", state.label()), style_of(state))
}

/// The word for an alert, in the column of states.
pub(super) fn alert_state(urgency: EntryState) -> Span<'static> {
    Span::styled("ALERT  ", style_of(urgency))
}

/// The mark of a reason that is silenced or has a firing alert.
pub(super) fn alert_mark(is_silenced: bool, is_firing: bool) -> Option<Span<'static>> {
    if is_silenced { Some("[silenced] ".magenta()) } else { is_firing.then(|| "[firing] ".red()) }
}

/// Formats the local time of day with seconds.
pub(super) fn clock(time: Nanos) -> String {
    Local.timestamp_nanos(time).format("%H:%M:%S").to_string()
}

/// Formats a time in five columns, more coarsely the further it is from `now`: `03:12`, `Mon`, `Jan05`.
pub(super) fn short_time(time: Nanos, now: Nanos) -> String {
    let format = match time.abs_diff(now) / (86_400 * SECOND).unsigned_abs() {
        0 => "%H:%M",
        1..6 => "%a",
        6..330 => "%b%d",
        _ => "%Y",
    };
    Local.timestamp_nanos(time).format(format).to_string()
}

/// Formats a count in at most five columns.
pub(super) fn short_count(count: u64) -> String {
    match count {
        0..100_000 => count.to_string(),
        100_000..10_000_000 => format!("{}k", count / 1_000),
        _ => format!("{}M", count / 1_000_000),
    }
}

/// The columns of calls and failures. Each is unknown if the log does not show it.
pub(super) fn call_columns(calls: &RecentCalls) -> [Span<'static>; 2] {
    let cell = |count: Option<u64>| format!("{:>6}", count.map_or_else(|| UNKNOWN.to_owned(), short_count));
    let failures = cell(calls.failures());
    [cell(calls.calls()).into(), if calls.counts.failures > 0 { failures.red() } else { failures.dim() }]
}

/// The state of a server without findings, of which mcpp knows only that its container runs.
pub(super) fn running_state() -> Span<'static> {
    Span::styled(format!("{:7}", "up"), Style::new())
}
