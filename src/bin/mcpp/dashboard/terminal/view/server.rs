//! The pages about the selected server: reasons, tools and details.

use ratatui::style::Stylize as _;
use ratatui::text::{Line, Span};

use super::pane::{
    Pane, alert_mark, alert_state, call_columns, column, hanging, running_state, short_time, state, widest,
};
use super::{Scene, chart, log};
use crate::dashboard::terminal::controls::Controls;
use crate::watch::fleet::snapshot::calls::ToolRow;
use crate::watch::fleet::snapshot::{EntryState, Fleet, FleetEntry, ServerSummary};
use crate::watch::health::status_text::to_facts;
use mcpp::base::event::{Nanos, SECOND};
use mcpp::base::masking::mask_text;
use mcpp::base::sorting::SharedSort as _;
use mcpp::base::text::human::{self, UNKNOWN, duration};
use mcpp::base::wording::count;

const WINDOW_NOTE: &str = "last 15 minutes";

/// Panes with this many lines separate their sections.
const SPACIOUS_LINES: usize = 26;

/// With less room beside the figures, a tool's last error gets its own line.
const MIN_ERROR_COLUMNS: usize = 34;

fn reasons(entry: &FleetEntry, fleet: &Fleet, width: usize) -> Vec<Line<'static>> {
    let mut lines = Vec::new();
    for finding in &entry.findings {
        let alert = entry.alerts.iter().find(|one| one.repeats(finding));
        let mut prefix = vec![state(EntryState::Found(finding.severity))];
        prefix.extend(alert.and_then(|one| alert_mark(one.is_silenced, true)));
        let text = match finding.cause.replace('\n', "; ") {
            cause if cause.is_empty() => finding.why.clone(),
            cause => format!("{}: {cause}", finding.why),
        };
        lines.extend(hanging(prefix, text.into(), width));
    }
    for one in entry.alerts.iter().filter(|one| !entry.findings.iter().any(|finding| one.repeats(finding))) {
        let cause = one.alert.annotation("description").map(|text| format!(" – {text}")).unwrap_or_default();
        let silenced = if one.is_silenced { "[silenced] " } else { "" };
        lines.extend(hanging(
            vec![alert_state(EntryState::Found(one.urgency()))],
            format!("{silenced}{}{cause}", one.text).into(),
            width,
        ));
    }
    if lines.is_empty() {
        lines.push(if entry.only_runs() {
            vec![running_state(), "it runs; no probe or recent call shows that it works".into()].into()
        } else {
            vec![state(EntryState::Ok), "no problem found".into()].into()
        });
    }
    if let Some(silence) = &entry.silence {
        let text =
            format!("{} is silenced for {}", silence.target, human::time_span(silence.ends_at - fleet.now));
        lines.push(vec![column("", 5).into(), text.magenta()].into());
    }
    lines
}

/// The start of the state, and the deployment that preceded it.
fn history(entry: &FleetEntry, fleet: &Fleet) -> Span<'static> {
    let dated = |word: &str, time: Option<_>| Some(format!("{word} {}", short_time(time?, fleet.now)));
    let one = entry.deployment();
    let parts = [
        dated("since", entry.since),
        dated("deployed", one.and_then(|one| one.created)),
        one.and_then(|one| one.image.clone()),
    ];
    format!("       {}", parts.into_iter().flatten().collect::<Vec<_>>().join(" · ")).dim()
}

pub(super) fn draw_why(scene: &Scene<'_>, entry: &FleetEntry, controls: &mut Controls, pane: &mut Pane<'_>) {
    let (fleet, height) = (scene.fleet, pane.height());
    let gap = || (height >= SPACIOUS_LINES).then(Line::default);
    pane.title(fleet.full_name(entry).cyan().bold(), &entry.service.team);
    let reasons = reasons(entry, fleet, pane.width());
    pane.lines(if entry.server.is_some() { abridged(reasons, height / 3, 'd') } else { reasons });
    pane.line(history(entry, fleet));
    pane.lines(gap());
    let Some(server) = &entry.server else { return };
    if scene.tools.chart.oldest().is_some() {
        chart::draw(
            &scene.tools.chart,
            &scene.tools.deployments,
            &server.status.events.restarts,
            fleet.now,
            pane,
        );
        pane.lines(gap());
    }
    pane.title("Tools".bold(), WINDOW_NOTE);
    pane.lines(server.status.calls.running.map(|(open, since)| {
        let age = human::time_span(server.status.at.saturating_sub(since).max(0));
        let oldest = if open > 1 { ", the oldest" } else { "" };
        Line::from(format!("{} running{oldest} for {age}", count(open, "call")).yellow())
    }));
    pane.lines(abridged(tool_table(scene, entry, pane.width(), false), pane.height() / 3 + 1, 't'));
    pane.lines(gap());
    log::draw_section(scene, entry, controls, pane);
}

/// Limits a section to `height` lines, and names the key that shows all of it.
fn abridged(mut lines: Vec<Line<'static>>, height: usize, key: char) -> Vec<Line<'static>> {
    if lines.len() > height.max(2) {
        lines.truncate(height.max(2) - 1);
        lines.push(format!("… [{key}] shows more").dim().into());
    }
    lines
}

fn tool_figures(tool: &ToolRow, name_width: usize) -> Line<'static> {
    let mut line =
        Line::from(column(if tool.name.is_empty() { "(unnamed)" } else { &tool.name }, name_width));
    line.extend(call_columns(&tool.calls));
    for share in [0.5, 0.95] {
        let time = tool
            .calls
            .counts
            .durations
            .quantile(share)
            .map(|seconds| (seconds * SECOND as f64).round() as Nanos);
        line.push_span(format!("{:>8}", time.map_or_else(|| UNKNOWN.to_owned(), duration)));
    }
    line
}

/// The table of tools. With `wraps`, errors are shown in full.
fn tool_table(scene: &Scene<'_>, entry: &FleetEntry, width: usize, wraps: bool) -> Vec<Line<'static>> {
    let tools = &scene.tools.rows;
    if tools.is_empty() {
        return hanging(
            Vec::new(),
            format!("no calls logged; see mcpp doctor {}", entry.name.split('@').next().unwrap_or_default())
                .dim(),
            width,
        );
    }
    let name_width = widest(tools.iter().map(|tool| &tool.name)).clamp(9, (width * 2 / 5).max(9));
    let headings = format!("{} CALLS  FAIL     P50     P95", column("TOOL", name_width));
    let is_beside = headings.len() + MIN_ERROR_COLUMNS <= width;
    let mut lines = vec![Line::from((headings + if is_beside { "  LAST ERROR" } else { "" }).dim())];
    for tool in tools {
        let mut line = tool_figures(tool, name_width);
        let Some((time, reason)) = &tool.last_error else {
            lines.push(line);
            continue;
        };
        if !is_beside {
            lines.push(std::mem::replace(&mut line, "└".dim().into()));
        }
        line.push_span(format!("  {} ", short_time(*time, scene.fleet.now)).dim());
        lines.extend(hanging(line.spans, reason.as_str().into(), if wraps { width } else { usize::MAX }));
    }
    lines
}

pub(super) fn draw_tools(
    scene: &Scene<'_>,
    entry: &FleetEntry,
    controls: &mut Controls,
    pane: &mut Pane<'_>,
) {
    pane.title(format!("Tools of {}", scene.fleet.full_name(entry)).bold(), WINDOW_NOTE);
    pane.scrolled(tool_table(scene, entry, pane.width(), true), controls);
}

pub(super) fn draw_details(
    scene: &Scene<'_>,
    entry: &FleetEntry,
    controls: &mut Controls,
    pane: &mut Pane<'_>,
) {
    let (fleet, Some(server)) = (scene.fleet, &entry.server) else { return };
    pane.title(format!("Details of {}", fleet.full_name(entry)).bold(), &entry.service.team);
    let facts = to_facts(&server.status, true);
    let name_width = facts.iter().map(|(name, _)| name.len()).max().unwrap_or(0);
    let mut lines = reasons(entry, fleet, pane.width());
    lines.push(Line::default());
    for (name, value) in facts {
        lines.extend(hanging(vec![column(name, name_width).dim()], mask_text(&value).into(), pane.width()));
    }
    pane.scrolled(lines, controls);
}

/// Draws the calls of all servers, for when none is selected.
pub(super) fn draw_all(fleet: &Fleet, pane: &mut Pane<'_>) {
    chart::draw(&fleet.chart, &[], &[], fleet.now, pane);
    pane.line("");
    pane.title("Busiest servers".bold(), WINDOW_NOTE);
    let load =
        |server: &ServerSummary| (server.status.calls.counts.calls, server.status.calls.counts.failures);
    let mut busy: Vec<_> = fleet.servers().filter(|(_, server)| load(server) > (0, 0)).collect();
    busy.shared_sort_by_key(|(_, server)| std::cmp::Reverse(load(server)));
    let width = widest(busy.iter().map(|(entry, _)| &entry.name)).clamp(8, 40);
    pane.line(format!("{} CALLS  FAIL", column("SERVER", width)).dim());
    pane.lines(busy.into_iter().map(|(entry, server)| {
        [Span::from(column(&entry.name, width))]
            .into_iter()
            .chain(call_columns(&server.status.calls))
            .collect()
    }));
}
