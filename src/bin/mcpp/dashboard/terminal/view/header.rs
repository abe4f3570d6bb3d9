//! The totals at the top of every page.

use clap::ValueEnum as _;
use ratatui::style::Stylize as _;
use ratatui::text::{Line, Span};

use super::Scene;
use super::pane::{Pane, clock, justify, style_of};
use crate::dashboard::terminal::controls::SortOrder;
use crate::watch::fleet::snapshot::{EntryState, Fleet, ServerSummary};
use crate::watch::health::Severity;
use mcpp::base::text::human::{self, UNKNOWN};
use mcpp::base::wording::count;

pub(super) fn draw(scene: &Scene<'_>, order: SortOrder, pane: &mut Pane<'_>) {
    let fleet = scene.fleet;
    let (hosts, time) = (fleet.hosts.join(" "), fleet.updated.map(clock).unwrap_or_default());
    let number = count(fleet.hosts.len() as u64, "host");
    let notes: [&str; 4] = [
        &format!("{hosts}  updated {time}"),
        &format!("{hosts}  {time}"),
        &format!("{number}  {time}"),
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
        (fleet.alerts > 0).then(|| format!("{} firing  ", count(fleet.alerts as u64, "alert")).red().bold()),
    );
    line.push_span(fleet.notes.join("; ").yellow());
    if fleet.notes.is_empty() {
        line.extend(fleet.selection_notice.clone().map(|notice| notice.dim()));
    }
    pane.line(line);
}

fn summary(fleet: &Fleet) -> Line<'static> {
    let counts = fleet.count_servers();
    let states = [
        (EntryState::Found(Severity::Down), "down", counts.down),
        (EntryState::Found(Severity::Warning), "warning", counts.warning),
        (EntryState::Ok, "ok", counts.healthy),
        (EntryState::Found(Severity::Idle), "up", counts.running),
        (EntryState::Found(Severity::Idle), "stopped", counts.stopped),
    ];
    let total = states.iter().map(|(.., number)| number).sum();
    let mut line = Line::from(vec!["mcpp  ".cyan().bold(), count(total, "server").bold()]);
    for (at, (state, word, number)) in states.into_iter().filter(|(.., number)| *number > 0).enumerate() {
        line.push_span(if at == 0 { ": " } else { ", " });
        line.push_span(Span::styled(format!("{number} {word}"), style_of(state)));
    }
    let lost = EntryState::Found(Severity::Lost);
    let hosts = fleet.entries.iter().filter(|entry| entry.state() == lost).count() as u64;
    if hosts > 0 {
        line.extend(["; ".into(), Span::styled(format!("{} lost", count(hosts, "host")), style_of(lost))]);
    }
    line
}

fn figures(fleet: &Fleet) -> Line<'static> {
    let total = |bytes: fn(&ServerSummary) -> Option<u64>| {
        let sum = fleet.servers().filter_map(|(_, server)| bytes(server)).reduce(u64::saturating_add);
        sum.map_or_else(|| UNKNOWN.to_owned(), human::bytes)
    };
    let active = fleet.servers().filter(|(_, server)| server.status.deployment.state.is_active());
    let counts = fleet.count_servers();
    let figures = [
        ("Active ", active.count().to_string()),
        ("  Healthy ", counts.healthy.to_string()),
        ("  Warning ", counts.warning.to_string()),
        ("  Failed ", counts.down.to_string()),
        ("  Memory ", total(ServerSummary::memory)),
        ("  Disk ", total(|server| server.disk)),
    ];
    figures.into_iter().flat_map(|(name, value)| [name.dim(), value.into()]).collect()
}
