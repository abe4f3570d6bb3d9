//! The calls on display: per minute for a chart, and per tool for a table.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use super::feed::ContainerFeed;
use mcpp::base::event::{MINUTE, Nanos};
use mcpp::base::sorting::SharedSort as _;
use mcpp::mcp::calls::counts::{Merge as _, ToolCounts};
use mcpp::mcp::calls::deployments::{DeploymentActivity, Deployments, RecentCalls, WindowRetention};

/// The window of the counts and percentiles on display.
pub(crate) const DISPLAY_WINDOW: Nanos = 15 * MINUTE;

/// The span of a chart.
pub(crate) const CHART_MINUTES: usize = 60;

/// The windows that the chart and the table need.
pub(crate) const SHOWN: WindowRetention =
    WindowRetention { sums: CHART_MINUTES as Nanos * MINUTE, tools: DISPLAY_WINDOW, removed: 0, access: 0 };

/// Tools with a row of their own, because callers can invent any number of names.
pub(crate) const MAX_TOOL_ROWS: usize = 200;

/// Calls and failures by their age in minutes.
pub(crate) struct CallChart(pub(crate) [(u64, u64); CHART_MINUTES]);

impl Default for CallChart {
    fn default() -> CallChart {
        CallChart([(0, 0); CHART_MINUTES])
    }
}

impl CallChart {
    /// Adds a deployment's calls to a chart that ends at `now`.
    pub(crate) fn add(&mut self, activity: &DeploymentActivity, now: Nanos) {
        for (end, counts) in &activity.recent {
            let age = (now / MINUTE - (end - 1) / MINUTE).max(0);
            if let Some((calls, failures)) = self.0.get_mut(age as usize) {
                *calls += counts.calls;
                *failures += counts.failures;
            }
        }
    }

    /// The age in minutes of the oldest call or failure.
    pub(crate) fn oldest(&self) -> Option<usize> {
        self.0.iter().rposition(|counts| *counts != (0, 0))
    }
}

/// One tool in the window on display.
pub(crate) struct ToolRow {
    pub(crate) name: String,
    pub(crate) calls: RecentCalls,
    /// The time and text of its latest failure, at any age.
    pub(crate) last_error: Option<(Nanos, String)>,
}

/// The tool calls of one container.
#[derive(Default)]
pub(crate) struct ToolReport {
    /// Most failures first, then most calls.
    pub(crate) rows: Vec<ToolRow>,
    /// Includes the predecessors.
    pub(crate) chart: CallChart,
    /// Creation times of the container and its predecessors.
    pub(crate) deployments: Vec<Nanos>,
}

impl ToolReport {
    /// Reports on the last container of `lineage`.
    pub(crate) fn new(lineage: &[&ContainerFeed], all: &Deployments, now: Nanos) -> ToolReport {
        // A recreated container continues the counts of its name.
        let names: BTreeSet<_> = lineage.iter().map(|one| &one.name).collect();
        let mut chart = CallChart::default();
        names.into_iter().filter_map(|name| all.by_name(name)).for_each(|own| chart.add(own, now));
        let own = lineage.last().and_then(|one| all.by_name(&one.name));
        ToolReport {
            rows: own.map(|own| to_rows(own, now)).unwrap_or_default(),
            chart,
            deployments: lineage.iter().filter_map(|one| one.created).collect(),
        }
    }
}

/// The tools of a deployment, most failures first.
pub(crate) fn to_rows(own: &DeploymentActivity, now: Nanos) -> Vec<ToolRow> {
    let mut tools: Vec<_> = own.tools_after(now - DISPLAY_WINDOW).collect();
    tools.shared_sort_by_key(|(_, counts)| Reverse((counts.failures, counts.calls)));
    let (other_name, mut others) = ("(other)".to_owned(), None::<ToolCounts>);
    for (_, counts) in tools.drain(tools.len().min(MAX_TOOL_ROWS)..) {
        others.get_or_insert_default().merge(counts);
    }
    let to_row = |(name, counts): (&String, ToolCounts)| ToolRow {
        name: name.clone(),
        calls: RecentCalls { counts, shows: own.log.coverage.unwrap_or_default(), ..RecentCalls::default() },
        last_error: own.totals.get(name).and_then(|totals| totals.last_error.clone()),
    };
    tools.into_iter().chain(others.map(|counts| (&other_name, counts))).map(to_row).collect()
}
