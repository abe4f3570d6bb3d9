//! The selected server's log, as a section and as a page.

use ratatui::style::Stylize as _;
use ratatui::text::{Line, Span};

use super::Scene;
use super::pane::{Pane, clock, hanging};
use crate::dashboard::terminal::controls::{Controls, LogPosition, matches_filter};
use crate::watch::fleet::snapshot::FleetEntry;
use crate::watch::fleet::snapshot::log_excerpt::{LineKey, LogExcerpt};
use crate::watch::fleet::snapshot::log_line::{LineKind, LogLine};
use crate::watch::health::Rule;
use mcpp::base::event::Level;

/// The level of a record, or the symbol of a container event.
pub(super) fn label(line: &LogLine) -> Option<Span<'static>> {
    let level = match line.kind {
        LineKind::Lifecycle => return Some("● ".magenta()),
        LineKind::FailedCall | LineKind::Continuation => return None,
        LineKind::Record => line.level?,
    };
    let text = format!("{level} ");
    Some(match level {
        Level::Warn => text.yellow(),
        _ if level > Level::Warn => text.red().bold(),
        _ => text.dim(),
    })
}

pub(super) fn text(line: &LogLine) -> Span<'_> {
    match line.kind {
        LineKind::Lifecycle => line.text.as_str().magenta(),
        LineKind::FailedCall => line.text.as_str().red(),
        LineKind::Record | LineKind::Continuation => line.text.as_str().into(),
    }
}

/// The lines that match the filter.
struct VisibleLog<'a> {
    lines: Vec<&'a (LineKey, LogLine)>,
    /// Index of the trouble's first line, which may be the end.
    trouble: Option<usize>,
}

impl<'a> VisibleLog<'a> {
    fn new(log: Option<&'a LogExcerpt>, entry: &FleetEntry, filter: &str) -> VisibleLog<'a> {
        let mut lines = log.map(LogExcerpt::lines).unwrap_or_default();
        if !filter.is_empty() {
            lines.retain(|(_, line)| {
                matches_filter(&format!("{}{}", label(line).unwrap_or_default(), line.text), filter)
            });
        }
        // An outage dates from the start of its first call, which is logged at its end.
        let is_outage = entry.findings.first().is_some_and(|finding| finding.rule == Rule::ToolFailing);
        let trouble = log.and_then(|log| log.trouble).map(|time| {
            let at = lines.partition_point(|(_, line)| line.time < time);
            at + lines[at..]
                .iter()
                .position(|(_, line)| !is_outage || line.kind == LineKind::FailedCall)
                .unwrap_or(0)
        });
        VisibleLog { lines, trouble }
    }

    fn prefix(&self, at: usize) -> Vec<Span<'static>> {
        let (_, line) = self.lines[at];
        let time = match line.kind {
            LineKind::Continuation => "       │ ".dim(),
            _ if self.trouble == Some(at) => format!("{}▸", clock(line.time)).yellow().bold(),
            _ => format!("{} ", clock(line.time)).dim(),
        };
        [time].into_iter().chain(label(line)).collect()
    }

    fn clipped(&self, at: usize) -> Line<'a> {
        self.prefix(at).into_iter().chain([text(&self.lines[at].1)]).collect()
    }

    fn wrapped(&self, at: usize, width: usize) -> Vec<Line<'static>> {
        hanging(self.prefix(at), text(&self.lines[at].1), width)
    }

    /// Counts how many of the lines fit into `height` when wrapped; at least one.
    fn fitting(&self, indices: impl Iterator<Item = usize>, width: usize, height: usize) -> usize {
        let mut used = 0;
        let fits = |at: &usize| {
            used += self.wrapped(*at, width).len();
            used <= height
        };
        indices.take_while(fits).count().max(1)
    }
}

fn empty_note(scene: &Scene<'_>, entry: &FleetEntry) -> Span<'static> {
    match entry.deployment().and_then(|one| one.details.as_ref()?.log_driver.as_deref()) {
        Some("none") => "its log driver is `none`".dim(),
        _ if scene.log.is_none() => "reading…".dim(),
        _ => "no lines so far".dim(),
    }
}

/// Fills the pane with the start of the trouble and the latest lines.
pub(super) fn draw_section(
    scene: &Scene<'_>,
    entry: &FleetEntry,
    controls: &mut Controls,
    pane: &mut Pane<'_>,
) {
    controls.layout.shows_log = true;
    let log = VisibleLog::new(scene.log, entry, "");
    pane.title("Log".bold(), if log.trouble.is_some() { "live; ▸ start of the trouble" } else { "live" });
    let (total, upper) = (log.lines.len(), pane.height() / 2);
    if total == 0 {
        pane.line(empty_note(scene, entry));
    }
    let first = log.trouble.map(|at| at.saturating_sub(upper * 2 / 3));
    if let Some(first) = first.filter(|first| upper > 0 && first + pane.height() < total) {
        pane.lines((first..first + upper).map(|at| log.clipped(at)));
        pane.line("       … [l] shows the lines between".dim());
    }
    pane.lines((total.saturating_sub(pane.height())..total).map(|at| log.clipped(at)));
}

/// Draws the scrollable log. It follows new lines while it is scrolled to the end.
pub(super) fn draw_page(scene: &Scene<'_>, entry: &FleetEntry, controls: &mut Controls, pane: &mut Pane<'_>) {
    let log = VisibleLog::new(scene.log, entry, &controls.log_filter);
    let (total, width, height) = (log.lines.len(), pane.width(), pane.height().saturating_sub(1));
    let top_for = |end: usize, height| end.saturating_sub(log.fitting((0..end).rev(), width, height));
    let last_top = top_for(total, height);
    let top = match (controls.log_position, log.trouble) {
        (LogPosition::At(key), _) => log.lines.partition_point(|(other, _)| *other < key),
        (LogPosition::Trouble, Some(at)) => top_for(at, height * 2 / 3),
        _ => last_top,
    };
    let scroll = std::mem::take(&mut controls.pending_scroll);
    let top = top.min(last_top).saturating_add_signed(scroll).min(last_top);
    if scroll != 0 {
        controls.log_position =
            if top == last_top { LogPosition::Following } else { LogPosition::At(log.lines[top].0) };
    }
    (controls.layout.shows_log, controls.layout.page_rows) = (true, log.fitting(top..total, width, height));

    let mut title = Line::from(format!("Log of {}", scene.fleet.full_name(entry)).bold());
    title.extend((!controls.log_filter.is_empty()).then(|| format!("  /{}", controls.log_filter).yellow()));
    let position = if top == last_top { "live".to_owned() } else { format!("line {} of {total}", top + 1) };
    pane.title(title, &position);
    if total == 0 {
        pane.line(empty_note(scene, entry));
    }
    pane.lines((top..total).flat_map(|at| log.wrapped(at, width)));
}
