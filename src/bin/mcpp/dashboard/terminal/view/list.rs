//! The list of servers, and the live feed below it.

use std::collections::{HashMap, HashSet};

use ratatui::crossterm::event::KeyCode;
use ratatui::layout::Rect;
use ratatui::style::Stylize as _;
use ratatui::text::{Line, Span};

use super::log;
use super::pane::{
    Pane, alert_mark, alert_state, call_columns, clock, column, justify, running_state, short_time, state,
    widest,
};
use crate::dashboard::terminal::controls::{ClickTarget, Controls, ListRow, SortOrder};
use crate::watch::fleet::snapshot::{EntryState, FeedLine, Fleet, FleetEntry, ServerSummary};
use crate::watch::health::status_text::group;
use mcpp::base::text::human::{self, UNKNOWN};
use mcpp::base::wording::count;

/// The figures' columns, each with its title and width.
const FIGURES: [(SortOrder, &str, usize); 4] = [
    (SortOrder::Cpu, "CPU", 4),
    (SortOrder::Memory, "MEMORY", 9),
    (SortOrder::Calls, "CALLS", 6),
    (SortOrder::Failures, "FAIL", 6),
];

/// The width of STATE and SINCE, with their gaps.
const FIXED_COLUMNS: usize = 14;

/// The width that names leave to WHY, if the terminal allows it.
const MIN_WHY_COLUMNS: usize = 34;

/// Lines for the alerts of one row.
const MAX_ALERT_LINES: usize = 2;

/// Widths of the variable columns; 0 hides one.
struct ListColumns {
    name: usize,
    team: usize,
    host: usize,
    /// Whether rows show figures, and have their reason in a second line.
    has_figures: bool,
}

impl ListColumns {
    fn new(fleet: &Fleet, rows: &[ListRow<'_>], has_figures: bool, width: usize) -> ListColumns {
        let optional = |widest: usize| if widest == 0 { 0 } else { widest.clamp(4, 10) };
        let team = optional(widest(rows.iter().flatten().map(|entry| &entry.service.team)));
        let last = if has_figures { FIGURES.iter().map(|(.., width)| width).sum() } else { MIN_WHY_COLUMNS };
        let room = width.saturating_sub(FIXED_COLUMNS + last + team + 4);
        let name = widest(rows.iter().flatten().map(|entry| &entry.name)).clamp(8, room.max(8));
        let host = optional(widest(&fleet.hosts));
        let spare = if has_figures { 2 } else { 14 };
        let host = if fleet.hosts.len() > 1 && name + host + spare <= room { host } else { 0 };
        ListColumns { name, team, host, has_figures }
    }

    /// Writes the titles, which sort on a click. `▼` marks the figure that orders the list.
    fn draw_headings(&self, controls: &mut Controls, pane: &mut Pane<'_>) {
        let names =
            [column("SERVER", self.name), column("TEAM", self.team), column("HOST", self.host)].concat();
        let why = if self.has_figures { "" } else { "WHY" };
        let mut titles = vec![(SortOrder::Worst, format!("STATE  {names}SINCE  {why}").dim())];
        titles.extend(FIGURES.iter().filter(|_| self.has_figures).map(|&(order, title, width)| {
            let is_sorted = order == controls.order;
            let text = format!("{:>width$}", if is_sorted { format!("▼{title}") } else { title.to_owned() });
            (order, if is_sorted { text.bold() } else { text.dim() })
        }));
        let mut area =
            Rect { width: 1, ..pane.line(Line::from_iter(titles.iter().map(|(_, title)| title.clone()))) };
        for (order, title) in titles {
            area = Rect { x: area.right(), width: title.width() as u16, ..area };
            controls.layout.targets.push((area, ClickTarget::Sort(order)));
        }
    }

    fn lines(&self, entry: &FleetEntry, fleet: &Fleet) -> Vec<Line<'static>> {
        let is_alert = entry.leading_alert().is_some();
        let host = if is_alert && entry.server.is_none() { "" } else { &fleet.hosts[entry.engine] };
        let mut line = Line::from(vec![
            match entry {
                _ if is_alert => alert_state(entry.urgency()),
                _ if entry.only_runs() => running_state(),
                _ => state(entry.state()),
            },
            column(&entry.name, self.name).bold(),
            column(&entry.service.team, self.team).into(),
            column(host, self.host).into(),
            column(&entry.since.map(|since| short_time(since, fleet.now)).unwrap_or_default(), 5).into(),
        ]);
        let mut reasons = reasons(entry).into_iter();
        if self.has_figures {
            line.extend(entry.server.iter().flat_map(figures));
        } else {
            line.extend(reasons.next().unwrap_or_else(|| entry.server.iter().map(usage_text).collect()));
        }
        let further = reasons.map(|why| ["       └ ".dim()].into_iter().chain(why).collect());
        [line].into_iter().chain(further).collect()
    }
}

/// The worst finding, and the first alerts of other rules.
fn reasons(entry: &FleetEntry) -> Vec<Vec<Span<'static>>> {
    let reason = |is_silenced: bool, is_firing: bool, text: String, more: usize| {
        let more = (more > 0).then(|| format!(" (+{more})").dim());
        [alert_mark(is_silenced, is_firing), Some(text.into()), more].into_iter().flatten().collect()
    };
    let worst = entry.findings.first();
    let (same, others): (Vec<_>, Vec<_>) =
        entry.alerts.iter().partition(|one| worst.is_some_and(|finding| one.repeats(finding)));
    let worst = worst.map(|finding| {
        let text = [finding.why.as_str()].into_iter().chain(finding.cause.lines().next()).collect::<Vec<_>>();
        reason(entry.silence.is_some(), !same.is_empty(), text.join(": "), entry.findings.len() - 1)
    });
    let alerts = others.iter().zip(1..=MAX_ALERT_LINES).map(|(one, number)| {
        reason(
            one.is_silenced,
            true,
            one.text.clone(),
            if number == MAX_ALERT_LINES { others.len() - number } else { 0 },
        )
    });
    worst.into_iter().chain(alerts).collect()
}

fn cpu_and_memory(server: &ServerSummary) -> [String; 2] {
    [server.cpu().map(human::percent), server.memory().map(human::bytes)]
        .map(|text| text.unwrap_or_else(|| UNKNOWN.to_owned()))
}

fn figures(server: &ServerSummary) -> [Span<'static>; 3] {
    let ([cpu, memory], [calls, failures]) = (cpu_and_memory(server), call_columns(&server.status.calls));
    [format!("{cpu:>4} {memory:>8}").into(), calls, failures]
}

fn usage_text(server: &ServerSummary) -> Span<'static> {
    let [cpu, memory] = cpu_and_memory(server);
    let calls = server
        .status
        .calls
        .calls()
        .map_or_else(|| "no calls logged".to_owned(), |calls| count(calls, "call"));
    let group = group(&server.status).map(|text| human::blank_controls(&text) + "; ").unwrap_or_default();
    format!("{group}{cpu} CPU, {memory}, {calls}").dim()
}

fn fold_line(fleet: &Fleet, is_unfolded: bool, width: usize) -> Line<'static> {
    let healthy = || fleet.servers().filter(|(entry, _)| entry.urgency() == EntryState::Ok);
    let remark = match healthy().filter(|(entry, _)| entry.hides_calls()).count() {
        0 => String::new(),
        1 => "; 1 does not show tool calls".to_owned(),
        several => format!("; {several} of them do not show tool calls"),
    };
    let word =
        if healthy().all(|(entry, _)| entry.only_runs()) { running_state() } else { state(EntryState::Ok) };
    let line = vec![word, count(healthy().count() as u64, "server").into(), remark.dim()];
    justify(line.into(), " ", &[if is_unfolded { "[o] fold" } else { "[o] open" }], width)
}

pub(super) fn draw(fleet: &Fleet, has_figures: bool, controls: &mut Controls, pane: &mut Pane<'_>) {
    // The headings take one line.
    let (room, any) = (
        list_height(pane.height().saturating_sub(1)),
        ListColumns::new(fleet, &[], has_figures, pane.width()),
    );
    controls.has_room = fleet.entries.iter().flat_map(|entry| any.lines(entry, fleet)).nth(room).is_none();
    controls.keep_selection(fleet);
    let rows = controls.rows(fleet);
    let has_figures = has_figures || controls.order != SortOrder::Worst;
    let columns = ListColumns::new(fleet, &rows, has_figures, pane.width());
    if !controls.filter.is_empty() {
        let note = format!("{} of {}; Esc clears", rows.len(), fleet.entries.len());
        pane.title(format!("Filter: {}", controls.filter).yellow(), &note);
    }
    columns.draw_headings(controls, pane);
    if fleet.updated.is_none() && rows.is_empty() {
        pane.line("connecting…".dim());
    } else if fleet.entries.is_empty() {
        pane.line("No deployments yet. Name a container, or label it mcpp.collect=true.");
    }
    let mut lines = Vec::new();
    for (index, row) in rows.iter().enumerate() {
        match row {
            Some(entry) => lines.extend(columns.lines(entry, fleet).into_iter().map(|line| (index, line))),
            None => lines.push((index, fold_line(fleet, controls.is_unfolded == Some(true), pane.width()))),
        }
    }
    draw_rows(lines, &rows, controls, pane);
    draw_feed(fleet, &rows, controls, pane);
}

/// The rows leave a third of the pane to the feed.
fn list_height(pane: usize) -> usize {
    (pane * 2 / 3).max(1)
}

/// Draws the lines around the selection. Each line has the index of its row.
fn draw_rows(
    lines: Vec<(usize, Line<'_>)>,
    rows: &[ListRow<'_>],
    controls: &mut Controls,
    pane: &mut Pane<'_>,
) {
    let height = list_height(pane.height());
    let first = lines.partition_point(|(row, _)| *row < controls.cursor);
    let end = lines.partition_point(|(row, _)| *row <= controls.cursor);
    let offset = controls
        .list_offset
        .max(end.saturating_sub(height))
        .min(first)
        .min(lines.len().saturating_sub(height));
    let above = lines.get(offset).map_or(0, |(row, _)| *row);
    let below = lines.get(offset + height).map_or(0, |(row, _)| rows.len() - row);
    (controls.list_offset, controls.layout.page_rows) = (offset, rows.len() - above - below);
    for (at, (row, line)) in lines.into_iter().enumerate().skip(offset).take(height) {
        let area = pane.line(line);
        if at == first {
            pane.highlight(area);
        }
        let target =
            rows[row].map_or(ClickTarget::Key(KeyCode::Char('o')), |entry| ClickTarget::Entry(entry.key()));
        controls.layout.targets.push((area, target));
    }
    let hidden = [("↑", above), ("↓", below)].into_iter().filter(|(_, count)| *count > 0);
    pane.line(Line::from_iter(hidden.map(|(arrow, count)| format!("       {arrow} {count} more").dim())));
}

/// Keeps the first `height` lines, but limits each server's share, so that a noisy one does not hide the others.
fn fair_share(mut lines: Vec<&FeedLine>, height: usize) -> Vec<&FeedLine> {
    let mut counts: HashMap<&str, usize> = lines.iter().copied().map(|one| (one.name.as_str(), 0)).collect();
    let share = (height / counts.len().max(1)).max(2);
    lines.retain(|&one| {
        let count = counts.entry(one.name.as_str()).or_default();
        *count += 1;
        *count <= share
    });
    lines.truncate(height);
    lines
}

fn draw_feed(fleet: &Fleet, rows: &[ListRow<'_>], controls: &mut Controls, pane: &mut Pane<'_>) {
    pane.title("Live".bold(), "errors, failed calls, exits");
    let listed: HashSet<_> = rows.iter().flatten().map(|entry| Some(entry.key())).collect();
    let matching =
        fleet.feed.iter().rev().filter(|one| controls.filter.is_empty() || listed.contains(&one.key));
    let latest = fair_share(matching.collect(), pane.height());
    let name_width = widest(latest.iter().map(|one| &one.name)).min(16);
    if latest.is_empty() {
        pane.line("none".dim());
    }
    for one in latest.into_iter().rev() {
        let mut line = Line::from(vec![
            format!("{} ", clock(one.line.time)).dim(),
            column(&one.name, name_width).cyan(),
        ]);
        line.extend(log::label(&one.line).into_iter().chain([log::text(&one.line)]));
        line.extend((one.repeats > 1).then(|| format!(" ×{}", one.repeats).dim()));
        let area = pane.line(line);
        controls.layout.targets.extend(one.key.clone().map(|key| (area, ClickTarget::Entry(key))));
    }
}
