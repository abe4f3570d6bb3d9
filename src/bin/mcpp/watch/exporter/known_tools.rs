//! Starts the exporter's series of known tools at 0, because `increase()` ignores the first value of a series.
//!
//! * Tools and coverage are known from the logs before the exporter's start, and tools also from probes.
//! * The earlier log of a container stops applying when the container is removed, and its coverage when it restarts.

use std::collections::{BTreeMap, HashMap, HashSet};

use crate::watch::fleet::health_tracker::{LOOKBACK, READ_TIMEOUT};
use crate::watch::fleet::tool_counts::request_logs;
use crate::watch::fleet::tool_metrics::deployment_of;
use mcpp::base::event::{Nanos, unix_now};
use mcpp::base::metrics::{MetricLabel, MetricValue, MetricsSnapshot, Series};
use mcpp::base::sorting::SharedSort as _;
use mcpp::containers::Deployment;
use mcpp::containers::discovery::EngineChoice;
use mcpp::containers::status_collector::DeploymentStatus;
use mcpp::read::{LastMetrics, LogReadError, LogReader};

const COVERAGE: &str = "mcpp_extract_coverage";

/// The metrics that start at 0, each with its signal.
const COUNTERS: [(&str, &str); 4] = [
    ("mcp_tool_calls_total", "calls"),
    ("mcp_tool_errors_total", "errors"),
    ("mcp_tool_caller_errors_total", "errors"),
    ("mcp_tool_duration_seconds", "duration"),
];

/// Reads the tool metrics of the logs before the exporter's start.
pub(super) struct EarlierLogs {
    /// `None` once the pipeline has ended.
    reader: Option<LogReader>,
    metrics: LastMetrics,
    ids: HashSet<String>,
    read_at: Nanos,
}

impl EarlierLogs {
    /// Starts reading in the background.
    pub(super) fn read(engine: &EngineChoice, chosen: &[Deployment]) -> Result<EarlierLogs, LogReadError> {
        let (metrics, read_at) = (LastMetrics::default(), unix_now());
        let ids: HashSet<String> = chosen.iter().map(|one| one.id.clone()).collect();
        let request = request_logs(engine, chosen, Some(read_at - LOOKBACK), &metrics);
        let reader = (!ids.is_empty()).then(|| request.read()).transpose()?;
        Ok(EarlierLogs { reader, metrics, ids, read_at })
    }

    /// Waits a few seconds for the read to finish. A longer read continues in the background.
    pub(super) async fn wait(&mut self) {
        if let Some(reader) = &mut self.reader
            && tokio::time::timeout(READ_TIMEOUT, reader.wait()).await.is_ok()
        {
            self.reader = None;
        }
    }

    /// Returns the known tools of the current deployments.
    pub(super) fn known_tools(&self, statuses: &[DeploymentStatus]) -> KnownTools {
        let same = statuses.iter().map(|one| &one.deployment).filter(|one| self.ids.contains(&one.id));
        let is_same_run: HashMap<String, bool> =
            same.map(|one| (one.scoped_name(), one.running_since() <= Some(self.read_at))).collect();
        let mut earlier = self.metrics.snapshot();
        earlier.families.retain(|family| &*family.name == COVERAGE || signal_of(&family.name).is_some());
        for family in &mut earlier.families {
            let is_coverage = &*family.name == COVERAGE;
            family
                .series
                .retain(|series| is_same_run.get(&key(series).0).is_some_and(|same| *same || !is_coverage));
            if !is_coverage {
                family.series = family.series.iter().map(to_zero).collect();
            }
        }
        let offered = statuses.iter().filter_map(|one| {
            Some((one.deployment.scoped_name(), one.probe.as_ref()?.as_ref().ok()?.names.clone()))
        });
        KnownTools { earlier, offered: offered.collect() }
    }
}

/// The tools and coverage that are known without a call since the exporter's start.
#[derive(Default)]
pub(super) struct KnownTools {
    /// Coverage, and series with the value 0.
    earlier: MetricsSnapshot,
    /// Probed tool names by deployment.
    offered: BTreeMap<String, Vec<String>>,
}

impl KnownTools {
    /// Returns the counted metrics with the missing series added.
    pub(super) fn complete(&self, counted: &MetricsSnapshot) -> MetricsSnapshot {
        let mut all = counted.clone();
        all.merge(self.earlier.clone());
        let coverage =
            all.families.iter().filter(|family| &*family.name == COVERAGE).flat_map(|family| &family.series);
        let coverage: Vec<Series> =
            coverage.filter(|series| series.value == MetricValue::Number(1.0)).cloned().collect();
        let covered: HashSet<_> = coverage.iter().map(key).collect();
        for family in &mut all.families {
            if let Some(signal) = signal_of(&family.name) {
                let covered =
                    family.series.iter().filter(|series| covered.contains(&(key(series).0, signal)));
                let offered = self.offered_like(covered);
                family.series.extend(offered);
            } else if &*family.name == COVERAGE {
                family.series.splice(..0, coverage.iter().cloned());
            } else {
                continue;
            }
            // The sort is stable, so the first series of each key remains.
            family.series.shared_sort_by_key(|series| {
                let (deployment, detail) = key(series);
                (deployment, detail.to_owned())
            });
            family.series.dedup_by(|a, b| key(a) == key(b));
        }
        all
    }

    /// Builds a series for each offered tool of the deployments that have a series with a tool name. The calls of other
    /// deployments cannot be attributed to tools.
    fn offered_like<'a>(&self, existing: impl Iterator<Item = &'a Series>) -> Vec<Series> {
        let named: HashMap<String, &Series> = existing
            .filter(|series| series.label("tool").is_some())
            .map(|series| (key(series).0, series))
            .collect();
        let mut all = Vec::new();
        for (deployment, example) in named {
            for tool in self.offered.get(&deployment).into_iter().flatten() {
                let mut series = to_zero(example);
                series.labels.retain(|label| &*label.name != "tool");
                series.labels.push(MetricLabel::new("tool", tool));
                all.push(series);
            }
        }
        all
    }
}

fn signal_of(metric: &str) -> Option<&'static str> {
    COUNTERS.iter().find(|(name, _)| *name == metric).map(|(_, signal)| *signal)
}

/// Identifies a series within its metric: the deployment, and the tool or signal.
fn key(series: &Series) -> (String, &str) {
    let detail = series.label("tool").or_else(|| series.label("signal"));
    (deployment_of(series).unwrap_or_default(), detail.unwrap_or_default())
}

fn to_zero(series: &Series) -> Series {
    let value = match &series.value {
        MetricValue::Number(_) => MetricValue::Number(0.0),
        MetricValue::Histogram(histogram) => MetricValue::Histogram(histogram.to_empty()),
    };
    Series { labels: series.labels.clone(), value, exemplar: None }
}
