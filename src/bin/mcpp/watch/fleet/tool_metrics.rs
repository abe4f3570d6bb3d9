//! The output of the `metrics` stage, grouped by deployment and tool.

use std::collections::BTreeMap;

use mcpp::base::event::Signals;
use mcpp::base::event::pod::scoped_name;
use mcpp::base::metrics::{Histogram, MetricValue, MetricsSnapshot, Series};
use mcpp::containers::Deployment;

/// The deployment of a series, as `NAMESPACE/NAME` in Kubernetes.
pub fn deployment_of(series: &Series) -> Option<String> {
    Some(scoped_name(series.label("namespace"), series.label("deployment")?))
}

/// Tools by the [scoped name](deployment_of) of their deployment.
#[derive(Debug, Default)]
pub struct ToolsByDeployment<'a>(BTreeMap<String, DeploymentToolMetrics<'a>>);

/// The tool metrics of one deployment.
#[derive(Debug, Default)]
pub struct DeploymentToolMetrics<'a> {
    /// By tool name; the empty name holds calls without one.
    pub tools: BTreeMap<&'a str, ToolMetrics<'a>>,
    /// The signals that the log covers.
    coverage: Signals<bool>,
}

/// The metrics of one tool.
#[derive(Clone, Copy, Debug, Default)]
pub struct ToolMetrics<'a> {
    /// `None` if the log does not show them.
    pub calls: Option<f64>,
    /// `None` without a series.
    pub errors: Option<f64>,
    /// `None` without a duration.
    pub durations: Option<&'a Histogram>,
}

impl<'a> ToolsByDeployment<'a> {
    /// Groups the series of a snapshot.
    pub fn from_snapshot(snapshot: &'a MetricsSnapshot) -> ToolsByDeployment<'a> {
        let mut all = ToolsByDeployment::default();
        for family in &snapshot.families {
            for series in &family.series {
                let Some(own) = deployment_of(series) else { continue };
                let own = all.0.entry(own).or_default();
                let name = series.label("tool").unwrap_or_default();
                match (&*family.name, &series.value) {
                    ("mcp_tool_calls_total", MetricValue::Number(calls)) => {
                        own.tools.entry(name).or_default().calls = Some(*calls);
                        // The series beyond the limit have no coverage of their own.
                        own.coverage.calls |= name == mcpp::mcp::calls::counts::OTHER;
                    }
                    ("mcp_tool_errors_total", MetricValue::Number(errors)) => {
                        own.tools.entry(name).or_default().errors = Some(*errors);
                    }
                    ("mcp_tool_duration_seconds", MetricValue::Histogram(durations))
                        if durations.count() > 0 =>
                    {
                        own.tools.entry(name).or_default().durations = Some(durations);
                    }
                    ("mcpp_extract_coverage", MetricValue::Number(shows)) => match series.label("signal") {
                        Some("calls") => own.coverage.calls = *shows > 0.0,
                        Some("errors") => own.coverage.errors = *shows > 0.0,
                        _ => {}
                    },
                    _ => {}
                }
            }
        }
        all
    }

    /// The deployments that have series, known only by their scoped names.
    pub fn to_deployments(&self) -> Vec<Deployment> {
        self.0.keys().map(|name| Deployment { name: name.clone(), ..Deployment::default() }).collect()
    }

    /// Returns a deployment's metrics, or `None` if nothing was read from it.
    pub fn get(&self, deployment: &str) -> Option<&DeploymentToolMetrics<'a>> {
        self.0.get(deployment)
    }
}

impl DeploymentToolMetrics<'_> {
    /// Total calls of all tools, or `None` if the log does not cover calls.
    pub fn calls(&self) -> Option<f64> {
        self.coverage.calls.then(|| self.total(|tool| tool.calls))
    }

    /// Total errors of all tools, or `None` if there are none and the log is not known to cover errors.
    pub fn errors(&self) -> Option<f64> {
        let sum = self.total(|tool| tool.errors);
        (self.coverage.errors || sum > 0.0).then_some(sum)
    }

    /// `Iterator::sum` would give `-0` for no tools.
    fn total(&self, count: impl Fn(&ToolMetrics<'_>) -> Option<f64>) -> f64 {
        self.tools.values().filter_map(count).fold(0.0, |sum, count| sum + count)
    }

    /// Whether the log covers the calls of every tool that it mentions.
    pub fn covers_calls(&self) -> bool {
        self.coverage.calls && self.tools.values().all(|tool| tool.calls.is_some())
    }

    /// Whether the log covers all errors.
    pub fn covers_errors(&self) -> bool {
        self.coverage.errors
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_total_without_tools_has_no_sign() {
        let idle = DeploymentToolMetrics { coverage: Signals::all(true), ..DeploymentToolMetrics::default() };
        assert_eq!([idle.calls(), idle.errors()].map(|total| total.unwrap().to_string()), ["0", "0"]);
    }
}
