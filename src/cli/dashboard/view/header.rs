//! The totals at the top of every page.

use clap::ValueEnum as _;
use ratatui::style::Stylize as _;
use ratatui::text::{Line, Span};

use super::Scene;
use super::pane::{Pane, clock, counted, justify, style_of};
use crate::cli::dashboard::controls::SortOrder;
use crate::cli::dashboard::findings::Severity;
use crate::cli::dashboard::fleet::{Fleet, ServerSummary};
use crate::output::human::{self, UNKNOWN};

pub(super) fn draw(scene: &Scene<'_>, order: SortOrder, pane: &mut Pane<'_>) {
    let fleet = scene.fleet;
    let (hosts, time) = (fleet.hosts.join(" "), fleet.updated.map(clock).unwrap_or_default());
    let count = counted(fleet.hosts.len(), "host");
    let notes: [&str; 4] = [
        &format!("{hosts}  updated {time}"),
        &format!("{hosts}  {time}"),
        &format!("{count}  {time}"),
        &time,
    ];
    pane.line(justify(summary(fleet), " ", &notes, pane.width()));
    let seconds = scene.refresh.as_secs_f64();
    pane.line(justify(
        figures(fleet),
        " ",
        &[&format!("auto-refresh {seconds}s"), &format!("↻ {seconds}s")],
        pane.width(),
    ));
    let sorted = order.to_possible_value().filter(|_| order != SortOrder::Worst);
    let mut line = Line::from_iter(sorted.map(|order| format!("sorted by {}  ", order.get_name()).bold()));
    line.extend(
        (fleet.alerts > 0).then(|| format!("{} firing  ", counted(fleet.alerts, "alert")).red().bold()),
    );
    line.push_span(fleet.notes.join("; ").yellow());
    pane.line(line);
}

/// Counts the servers in a state. Hung servers count as down.
fn count(fleet: &Fleet, severity: Severity) -> usize {
    let states = fleet.servers().map(|(entry, _)| entry.severity());
    states.filter(|own| *own == severity || (*own, severity) == (Severity::Hung, Severity::Down)).count()
}

fn summary(fleet: &Fleet) -> Line<'static> {
    let mut line =
        Line::from(vec!["mcpp  ".cyan().bold(), counted(fleet.servers().count(), "server").bold()]);
    let states = [
        (Severity::Down, "down"),
        (Severity::Warning, "warning"),
        (Severity::Ok, "ok"),
        (Severity::Stopped, "stopped"),
    ];
    for (at, (severity, word)) in states.into_iter().filter(|(state, _)| count(fleet, *state) > 0).enumerate()
    {
        line.push_span(if at == 0 { ": " } else { ", " });
        line.push_span(Span::styled(format!("{} {word}", count(fleet, severity)), style_of(severity)));
    }
    let lost = fleet.entries.iter().filter(|entry| entry.severity() == Severity::Lost).count();
    if lost > 0 {
        line.extend([
            "; ".into(),
            Span::styled(format!("{} lost", counted(lost, "host")), style_of(Severity::Lost)),
        ]);
    }
    line
}

fn figures(fleet: &Fleet) -> Line<'static> {
    let total = |bytes: fn(&ServerSummary) -> Option<u64>| {
        let sum = fleet.servers().filter_map(|(_, server)| bytes(server)).reduce(u64::saturating_add);
        sum.map_or_else(|| UNKNOWN.to_owned(), human::bytes)
    };
    let active = fleet.servers().filter(|(_, server)| server.container.deployment.state.is_active());
    let figures = [
        ("Active ", active.count().to_string()),
        ("  Healthy ", count(fleet, Severity::Ok).to_string()),
        ("  Warning ", count(fleet, Severity::Warning).to_string()),
        ("  Failed ", count(fleet, Severity::Down).to_string()),
        ("  Memory ", total(ServerSummary::memory)),
        ("  Disk ", total(|server| server.disk)),
    ];
    figures.into_iter().flat_map(|(name, value)| [name.dim(), value.into()]).collect()
}
