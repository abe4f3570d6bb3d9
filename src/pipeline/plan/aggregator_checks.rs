//! Validates the placement of aggregators and that sinks accept their output.

use std::net::SocketAddr;

use super::{Branch, PlannedStage};
use crate::base::config::document::NodeValue;
use crate::base::config::pipeline_file::Component;
use crate::base::config::{Diags, suggest};
use crate::pipeline::sinks::shared::AnySink;
use crate::pipeline::stages::Stage;

/// Checks that an aggregator is in a sink's own stages and is the only one there.
pub(super) fn check_placement(
    kind: &str,
    entry: &Component,
    in_shared_stages: bool,
    other: Option<&str>,
    diags: &mut Diags,
) {
    let (message, help) = match other {
        _ if in_shared_stages => {
            let help = "move it to the `stages:` of the sink that receives its output";
            (format!("`{kind}` leaves no events for the other sinks"), help)
        }
        Some(other) => {
            let help = "remove one, or give each its own sink";
            (format!("`{kind}` cannot follow `{other}`"), help)
        }
        None => return,
    };
    diags.error(entry.location.clone(), message, "not allowed here", Some(help.into()));
}

/// Resolves `late: { to: NAME }`: for each sink, returns the sink whose late events it receives. Reports invalid names.
pub(super) fn resolve_late_routes(entries: &[Component], diags: &mut Diags) -> Vec<Option<usize>> {
    let mut all = vec![None; entries.len()];
    let stages = entries.iter().enumerate().flat_map(|(at, entry)| entry.stages.iter().map(move |s| (at, s)));
    for (at, stage) in stages {
        let to = stage.settings.get("late").and_then(|late| late.get("to"));
        let Some(NodeValue::Text { text, .. }) = to.map(|to| &to.value) else { continue };
        let others =
            || entries.iter().map(|entry| entry.name.as_str()).filter(|name| *name != entries[at].name);
        let (message, help) = match entries.iter().position(|entry| entry.name == *text) {
            None => (
                format!("`{text}` is not a sink of this pipeline"),
                suggest::help(text, others().collect::<Vec<_>>()),
            ),
            Some(to) if to == at => {
                (format!("`{text}` already receives the windows"), Some("name another sink".to_owned()))
            }
            Some(to) => match all[to] {
                None => {
                    all[to] = Some(at);
                    continue;
                }
                Some(other) => (
                    format!("`{text}` already receives the late events of `{}`", entries[other].name),
                    Some("give each its own sink".to_owned()),
                ),
            },
        };
        diags.error(stage.settings().range_at(&["late", "to"]), message, "this sink", help);
    }
    all
}

/// Reports an error and returns `true` if the sink cannot receive late events.
pub(super) fn check_late(
    entry: &Component,
    aggregator: Option<&PlannedStage>,
    sink: &AnySink,
    diags: &mut Diags,
) -> bool {
    let kind = match (aggregator, sink) {
        (Some(aggregator), _) => aggregator.kind,
        (None, AnySink::Metrics(_) | AnySink::Summary(_)) => crate::pipeline::sinks::KINDS[entry.kind].name,
        (None, AnySink::Sink(_) | AnySink::Network(_)) => return false,
    };
    let message = format!("`{}` receives late events, which `{kind}` cannot count", entry.name);
    let help = Some("send them to a sink that stores events, such as `file`".into());
    diags.error(entry.location.clone(), message, "cannot receive late events", help);
    true
}

/// Checks that a metrics or summary sink is compatible with its stages. Returns `true` if the sink needs no further
/// check. Mismatches are not reported if the pipeline is `incomplete` due to earlier errors.
pub(super) fn check(
    entry: &Component,
    aggregator: Option<&PlannedStage>,
    downstream: &[PlannedStage],
    sink: &AnySink,
    incomplete: bool,
    diags: &mut Diags,
) -> bool {
    let kind = crate::pipeline::sinks::KINDS[entry.kind].name;
    let makes_metrics = |planned: &PlannedStage| match &planned.stage {
        Stage::Aggregator(aggregator) => aggregator.emits_metrics(),
        Stage::Map(_) | Stage::Scan(_) => false,
    };
    let (message, help) = match (aggregator, sink) {
        (None, AnySink::Metrics(_)) => (
            format!("`{kind}` expects metrics but receives events"),
            "add `stages: [ { metrics: tools } ]` to this sink",
        ),
        (Some(aggregator), AnySink::Metrics(_)) if !makes_metrics(aggregator) => (
            format!("`{kind}` expects metrics, but `{}` emits events", aggregator.kind),
            "use the stage `metrics` instead, or another kind of sink",
        ),
        (Some(aggregator), AnySink::Metrics(_)) => match downstream.first() {
            None => return true,
            Some(next) => (
                format!(
                    "`{}` processes events, but `{kind}` receives metrics from `{}`",
                    next.kind, aggregator.kind
                ),
                "put it before that stage",
            ),
        },
        (Some(aggregator), AnySink::Summary(_)) => (
            format!("`{kind}` counts input events, but `{}` consumes them all", aggregator.kind),
            "remove the stage",
        ),
        (_, _) => return false,
    };
    if !incomplete {
        diags.error(entry.location.clone(), message, "incompatible input", Some(help.into()));
    }
    true
}

/// Reports sinks whose listen address conflicts with another sink or with mcpp's API.
pub(super) fn check_addresses(
    entries: &[Component],
    branches: &[Branch],
    api: Option<SocketAddr>,
    diags: &mut Diags,
) {
    let mut taken: Vec<(SocketAddr, String)> = api.map(|api| (api, "`api`".to_owned())).into_iter().collect();
    for branch in branches {
        let AnySink::Metrics(sink) = &branch.sink else { continue };
        let Some(address) = sink.listen_address() else { continue };
        if let Some((_, other)) = taken.iter().find(|(other, _)| conflicts(*other, address))
            && let Some(entry) = entries.iter().find(|entry| entry.name == branch.name)
        {
            let location = entry.settings().range_at(&["listen"]);
            let help = Some("give each its own address".into());
            diags.error(location, format!("{other} listens on {address} too"), "already in use", help);
        }
        taken.push((address, format!("sink `{}`", branch.name)));
    }
}

/// Whether two listen addresses conflict.
fn conflicts(a: SocketAddr, b: SocketAddr) -> bool {
    let any = a.ip().is_unspecified() || b.ip().is_unspecified();
    a.port() == b.port() && a.port() != 0 && (a.ip() == b.ip() || any)
}
