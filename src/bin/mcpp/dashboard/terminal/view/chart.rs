//! Sparklines of calls and failures per minute.

use ratatui::style::{Color, Stylize as _};
use ratatui::text::{Line, Span};

use super::pane::{Pane, short_count, short_time};
use crate::watch::fleet::snapshot::calls::{CHART_MINUTES, CallChart};
use mcpp::base::event::{MINUTE, Nanos};
use mcpp::base::text::human::BARS;

const LABEL_COLUMNS: usize = 7;
const PEAK_COLUMNS: usize = 10;

/// A young server's chart has at least this span, in wider bars.
const MIN_MINUTES: usize = 15;

/// Panes with this many free lines get taller bars.
const TALL_PANE_LINES: usize = 24;

/// Draws up to an hour, with marks at the times of `deployments` and `restarts`.
pub(super) fn draw(
    chart: &CallChart,
    deployments: &[Nanos],
    restarts: &[Nanos],
    now: Nanos,
    pane: &mut Pane<'_>,
) {
    let age_of = |time: &Nanos| (now / MINUTE - time / MINUTE).max(0) as usize;
    let oldest = deployments.iter().map(age_of).chain(chart.oldest()).max().unwrap_or(0);
    let room = pane.width().saturating_sub(LABEL_COLUMNS + PEAK_COLUMNS);
    let bar_width = (room / (oldest + 1).clamp(MIN_MINUTES, CHART_MINUTES)).max(1);
    let minutes = (room / bar_width).min(CHART_MINUTES);
    // The age in minutes of each column.
    let ages = || (0..minutes * bar_width).rev().map(|column| column / bar_width);

    let legend = if deployments.is_empty() { "" } else { "▲ deployed  ↻ restarted" };
    pane.title("Calls per minute".bold(), legend);
    let heights = if pane.height() >= TALL_PANE_LINES { [3, 2] } else { [1, 1] };
    let (calls, failures): (Vec<_>, Vec<_>) = ages().map(|age| chart.0[age]).unzip();
    pane.lines(sparkline("calls", &calls, heights[0], Color::Blue));
    pane.lines(sparkline("failed", &failures, heights[1], Color::Red));

    let start = short_time(now - (minutes as i64 - 1) * MINUTE, now);
    let mut axis = Line::from(format!("{start:LABEL_COLUMNS$}").dim());
    axis.extend(ages().enumerate().map(|(column, age)| {
        let has = |times: &[Nanos]| column % bar_width == 0 && times.iter().any(|time| age_of(time) == age);
        match (has(deployments), has(restarts)) {
            (true, _) => "▲".yellow(),
            (_, true) => "↻".yellow(),
            _ => "·".dim(),
        }
    }));
    axis.push_span(" now".dim());
    pane.line(axis);
}

/// Draws bars of `height` lines. Any value above zero is visible, and the peak leaves a gap to the line above.
fn sparkline(label: &str, values: &[u64], height: u64, colour: Color) -> Vec<Line<'static>> {
    let peak = values.iter().copied().max().unwrap_or(0);
    if peak == 0 {
        return vec![Line::from(vec![Span::from(format!("{label:LABEL_COLUMNS$}")), "none logged".dim()])];
    }
    let line = |level: u64| {
        let eighths = |value: u64| (value * (height * 8 - 1)).div_ceil(peak).saturating_sub(level * 8).min(8);
        let bars: String = values.iter().map(|value| BARS[eighths(*value) as usize]).collect();
        let (label, peak) =
            if level == 0 { (label, format!(" max {}", short_count(peak))) } else { ("", String::new()) };
        Line::from(vec![Span::from(format!("{label:LABEL_COLUMNS$}")), bars.fg(colour), peak.dim()])
    };
    (0..height).rev().map(line).collect()
}
