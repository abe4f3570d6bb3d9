//! The series that alert conditions can use, with their labels and value ranges.

use std::collections::{BTreeMap, BTreeSet};

use super::promql::{DEPLOYMENT_LABELS, LabelNames, MetricInfo};
use mcpp::base::event::Nanos;
use mcpp::base::metrics::{CustomMetric, MetricType, catalog};

/// Catalogue entries that only `mcpp metrics` or the `metrics` stage produces.
const UNAVAILABLE: [&str; 3] =
    ["mcp_deployment_disk_bytes", "mcpp_metrics_overflow_total", "mcpp_metrics_refused_total"];
const AT_MOST_ONE: [&str; 6] = [
    "mcp_deployment_status",
    "mcp_deployment_out_of_memory",
    "mcp_deployment_probe_success",
    "mcpp_engine_up",
    "mcpp_extract_coverage",
    "mcpp_sink_failing",
];

/// The known series by name: built-in, derived by a `metrics` stage, or recorded by a rule.
pub(super) struct KnownMetrics(BTreeMap<String, KnownMetric>);

/// The description and the origin of a series name.
#[derive(Clone)]
pub(super) struct KnownMetric {
    /// With only the stored labels.
    pub info: MetricInfo,
    /// The sampled series that it is computed from, or its own name.
    pub inputs: BTreeSet<String>,
    /// The time window of that computation.
    pub window: Nanos,
}

impl KnownMetrics {
    /// The built-in metrics, and the derived ones with other names. The first definition of a name applies. A
    /// series with `deployment` may also have the labels `scope`.
    pub fn new(derived: &[CustomMetric], scope: &[&str]) -> KnownMetrics {
        let mut known = KnownMetrics(BTreeMap::new());
        for metric in [catalog::CONTAINERS, catalog::TOOLS, catalog::INTERNAL].into_iter().flatten() {
            let min = match metric.name {
                "mcp_deployment_status" => -1.0,
                "mcpp_pipeline_unaccounted_events" => f64::NEG_INFINITY,
                name if UNAVAILABLE.contains(&name) => continue,
                _ => 0.0,
            };
            let max = if AT_MOST_ONE.contains(&metric.name) { 1.0 } else { f64::INFINITY };
            let labels = metric.labels.iter().copied().map(str::to_owned).collect();
            known.add_family(metric.name, metric.kind, &MetricInfo { labels, min, max });
        }
        for metric in derived {
            let min = if metric.kind == MetricType::Counter { 0.0 } else { f64::NEG_INFINITY };
            let labels = metric.labels.iter().cloned().collect();
            known.add_family(&metric.name, metric.kind, &MetricInfo { labels, min, max: f64::INFINITY });
        }
        for KnownMetric { info, .. } in
            known.0.values_mut().filter(|one| one.info.labels.contains("deployment"))
        {
            info.labels.extend(scope.iter().copied().map(str::to_owned));
        }
        known
    }

    fn add_family(&mut self, family: &str, kind: MetricType, info: &MetricInfo) {
        for suffix in kind.suffixes() {
            let (name, mut info) = (format!("{family}{suffix}"), info.clone());
            info.labels.extend((*suffix == "_bucket").then(|| "le".to_owned()));
            self.0.entry(name.clone()).or_insert(KnownMetric { info, inputs: [name].into(), window: 0 });
        }
    }

    /// Adds the result of a recording rule. Several rules may record one name.
    pub fn add_recorded(&mut self, name: &str, labels: LabelNames, inputs: &BTreeSet<String>, window: Nanos) {
        let info = MetricInfo { labels: LabelNames::new(), min: f64::NEG_INFINITY, max: f64::INFINITY };
        let known =
            self.0.entry(name.to_owned()).or_insert(KnownMetric { info, inputs: BTreeSet::new(), window });
        known.info.labels.extend(labels);
        known.inputs.extend(inputs.iter().cloned());
        known.window = known.window.max(window);
    }

    pub fn get(&self, name: &str) -> Option<&KnownMetric> {
        self.0.get(name)
    }

    /// The names of the series that are sampled, as opposed to recorded.
    pub fn sampled_names(&self) -> impl Iterator<Item = &str> + Clone {
        self.0.iter().filter(|(name, known)| known.inputs.contains(*name)).map(|(name, _)| name.as_str())
    }

    /// Describes a series name as it is stored and published.
    pub fn stored(&self, name: &str) -> Option<MetricInfo> {
        Some(self.get(name)?.info.clone())
    }

    /// Describes a series name as a query sees it.
    pub fn describe(&self, name: &str) -> Option<MetricInfo> {
        let mut info = self.stored(name)?;
        if info.labels.contains("deployment") {
            info.labels.extend(DEPLOYMENT_LABELS.map(str::to_owned));
        }
        Some(info)
    }
}

/// Whether a series is counted in the log's own time.
pub(super) fn uses_log_clock(name: &str) -> bool {
    matches!(name, "mcp_tool_calls_total" | "mcp_tool_errors_total" | "mcp_tool_caller_errors_total")
        || name.starts_with("mcp_tool_duration_seconds_")
}

/// Whether a series comes from polling a container.
pub(super) fn is_polled(name: &str) -> bool {
    name.starts_with("mcp_deployment_") && catalog::CONTAINERS.iter().any(|metric| metric.name == name)
}
