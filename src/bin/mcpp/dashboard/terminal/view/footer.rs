//! Key hints, prompts and notices at the bottom of every page, and the help text.

use ratatui::buffer::Buffer;
use ratatui::crossterm::event::KeyCode::{self, Char, End, Enter, Esc};
use ratatui::layout::Rect;
use ratatui::style::Stylize as _;
use ratatui::text::Line;
use ratatui::widgets::{Clear, Widget as _};

use super::pane::{Pane, column, hanging};
use crate::dashboard::terminal::controls::{ClickTarget, Controls, DEFAULT_SILENCE, Page, Prompt};
use mcpp::base::text::human::table::truncate_middle;

/// The width that a question leaves to its answer.
const ANSWER_COLUMNS: usize = 8;

type KeyHint = (KeyCode, &'static str);

/// Shown after a page's own hints, as far as they fit.
const MORE_HINTS: [KeyHint; 6] = [
    (Char('?'), "more"),
    (Char('q'), "quit"),
    (Char('d'), "details"),
    (Char('r'), "refresh"),
    (Char('R'), "restart"),
    (Char('S'), "stop"),
];

const HELP: [(&str, &str); 18] = [
    ("↑ ↓  k j", "Move or scroll; also PgUp, PgDn, Home (g) and End (G)"),
    ("Enter", "Show why: reasons, calls, tools and log"),
    ("l", "Show the log from before the trouble; End follows it"),
    ("t", "Show the tools with p50, p95 and last error"),
    ("d", "Show the container's details"),
    ("o", "Open or fold the healthy servers"),
    ("s", "Sort by CPU, memory, calls, failures, or worst first"),
    ("/", "Filter the list or the log by words"),
    ("z", "Silence notifications, or end the silence"),
    ("R  S", "Restart or stop the server, after a question"),
    ("r  Ctrl-L", "Refresh now; repaint the screen"),
    ("Esc  q", "Go back or clear the filter; quit"),
    ("Mouse", "Click to select or sort, again to open; Shift selects text"),
    ("", ""),
    ("DOWN  HANG", "Crashed or unhealthy; running without answering"),
    ("WARN  stop", "Running with problems; stopped on purpose"),
    ("LOST  ALERT", "The engine is unreachable; a monitor's rule fires"),
    ("CALLS  FAIL", "Last 15 minutes; – if the log does not show them"),
];

pub(super) fn help() -> Vec<Line<'static>> {
    HELP.iter().map(|(keys, text)| Line::from(vec![column(keys, 12).cyan().bold(), (*text).into()])).collect()
}

/// Draws the footer. A long notice covers the end of the page.
pub(super) fn draw(controls: &mut Controls, buffer: &mut Buffer) {
    let screen = buffer.area;
    let notice = controls.notice.as_ref().filter(|notice| notice.is_visible()).map(|notice| {
        let sign = if notice.is_error { "✗ ".red() } else { "• ".green() };
        hanging(vec![sign], notice.text.as_str().bold(), usize::from(screen.width.saturating_sub(2)))
    });
    let notice = notice.unwrap_or_default();
    let height = (notice.len() + 1).min(usize::from(screen.height)) as u16;
    let area = Rect { y: screen.height - height, height, ..screen };
    Clear.render(area, buffer);
    let mut pane = Pane::new(buffer, area);
    pane.lines(notice);
    let (question, typed, keys) = match &controls.prompt {
        None => return draw_hints(controls, &mut pane),
        Some(Prompt::Filter) => {
            let typed = if controls.page == Page::Log { &controls.log_filter } else { &controls.filter };
            ("Filter: ".to_owned(), typed.as_str(), "  Enter keeps, Esc clears")
        }
        Some(Prompt::Confirm(question, _)) => (format!("{question} [y/N] "), "", ""),
        Some(Prompt::Silence(target, typed)) => {
            (format!("Silence {target} for [{DEFAULT_SILENCE}]: "), typed.as_str(), "  Enter or Esc")
        }
    };
    // The answer and the cursor stay visible after a long name.
    let question =
        truncate_middle(&question, pane.width().saturating_sub(ANSWER_COLUMNS).max(ANSWER_COLUMNS));
    pane.line(vec![question.yellow().bold(), typed.into(), " ".reversed(), keys.dim()]);
}

fn draw_hints(controls: &mut Controls, pane: &mut Pane<'_>) {
    let (back, why, logs, filter) =
        ((Esc, "back"), (Enter, "why"), (Char('l'), "logs"), (Char('/'), "filter"));
    let (tools, silence) = ((Char('t'), "tools"), (Char('z'), "silence"));
    let own: &[KeyHint] = match controls.page {
        Page::List => &[why, logs, filter, (Char('s'), "sort"), tools, silence],
        Page::Why => &[back, logs, tools, silence],
        Page::Log => &[back, (End, "follow"), filter, why],
        Page::Tools | Page::Details => &[back, why, logs],
        Page::Help => &[back],
    };
    let mut line = Line::default();
    for (key, meaning) in own.iter().chain(&MORE_HINTS) {
        let (name, gap) = (key.to_string(), if line.spans.is_empty() { "" } else { "   " });
        let (start, width) = (line.width() + gap.len(), name.len() + 1 + meaning.len());
        if start + width > pane.width() {
            break;
        }
        let area = Rect { x: start as u16 + 1, width: width as u16, ..pane.rest() };
        controls.layout.targets.push((area, ClickTarget::Key(*key)));
        line.extend([gap.into(), name.cyan().bold(), format!(" {meaning}").into()]);
    }
    pane.line(line);
}
