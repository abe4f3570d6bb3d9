//! Decides which open calls are overdue.
//!
//! Only a relay's calls count, because a server may log no end for a cancelled call.

use std::collections::BTreeMap;

use super::Facts;
use mcpp::base::event::{DAY, Nanos, SECOND, nanos};
use mcpp::base::sorting::IntoMap as _;
use mcpp::mcp::calls::counts::{Durations, Merge as _, OpenCalls, Service};
use mcpp::mcp::calls::history::ToolHistory;

/// A success this soon after the start of a call says nothing about that one. Its time is the end of a window.
const OVERLAP: Nanos = 30 * SECOND;

/// The overdue calls of one tool.
#[derive(Debug, Default)]
pub(super) struct OverdueCalls {
    /// The starts of the oldest.
    pub(super) starts: Vec<Nanos>,
    /// The number of all its open calls.
    pub(super) open: u64,
    /// The time without progress after which a call is overdue.
    pub(super) patience: Nanos,
}

impl OverdueCalls {
    /// The starts of those that have begun after a success.
    pub(super) fn started_after(&self, success: Nanos) -> impl Iterator<Item = Nanos> {
        self.starts.iter().copied().filter(move |start| success - start < OVERLAP)
    }
}

/// The calls without progress for `unanswered_for`, and for twice their tool's median duration, by service and tool.
pub(super) fn overdue<'a>(facts: &Facts<'a>) -> BTreeMap<&'a Service, BTreeMap<&'a str, OverdueCalls>> {
    let mut all = BTreeMap::<_, BTreeMap<_, _>>::new();
    for ((service, name), open) in open_calls(facts) {
        let history = facts.state.history.services.get(service);
        let usual = history.and_then(|own| own.tools.get(name)).map_or(0, median_duration);
        let patience = nanos(facts.settings.tool_limits(service, Some(name)).unanswered_for.0)
            .max(usual.saturating_mul(2));

        // A relay gives up a call after a day, so an older one has outlived its relay.
        let is_overdue = |start: &Nanos| (patience..DAY).contains(&(facts.now - start));
        let starts = Vec::from_iter(open.iter().flat_map(|calls| &calls.starts).copied().filter(is_overdue));
        if !starts.is_empty() {
            let open = open.iter().map(|calls| calls.count).sum();
            all.entry(service).or_default().insert(name, OverdueCalls { starts, open, patience });
        }
    }
    all
}

/// The open calls of each tool. The log of a container that does not run has no end for them.
fn open_calls<'a>(facts: &Facts<'a>) -> BTreeMap<(&'a Service, &'a str), Vec<&'a OpenCalls>> {
    // The pods of a workload share their activity.
    let running = facts
        .containers()
        .filter(|one| one.is_running())
        .filter_map(|one| Some((one.record.id(), one.activity?)));
    let running = running.into_map().into_values();
    let unpolled = facts.state.activity.deployments.values().filter(|_| facts.engines.is_empty());
    let mut all = BTreeMap::<_, Vec<_>>::new();
    for own in running.chain(unpolled) {
        for (tool, calls) in own.log.in_flight.iter().flatten() {
            all.entry((&own.service, tool.as_str())).or_default().push(calls);
        }
    }
    all
}

/// The median includes timeouts, so a known longest success limits it.
fn median_duration(tool: &ToolHistory) -> Nanos {
    let mut all = Durations::default();
    tool.days.values().for_each(|day| all.merge(day.clone()));
    let median = all.quantile(0.5).map_or(0, |seconds| (seconds * 1e9) as Nanos);
    if tool.longest_success.0 > 0 { median.min(tool.longest_success.0) } else { median }
}
