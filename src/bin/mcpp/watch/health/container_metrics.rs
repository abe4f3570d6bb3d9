//! Container metrics from the container engine. All output formats take their columns from here.

use super::DeploymentHealth;
use mcpp::base::metrics::catalog::{MetricInfo, lookup};
use mcpp::base::metrics::{MetricLabel, MetricValue, MetricsSnapshot, Series};
use mcpp::containers::probe::Probe;
use mcpp::containers::resource_usage::memory_limit;
use mcpp::mcp::client::ProbeMode;

/// A per-deployment metric.
pub struct ContainerMetric {
    metric: &'static MetricInfo,
    /// Extracts the value; `None` if unknown.
    pub value: fn(&DeploymentHealth) -> Option<f64>,
}

impl ContainerMetric {
    /// Returns the name without the common prefix and the `_total` suffix.
    pub fn key(&self) -> &'static str {
        let name = self.metric.name;
        let short = name.strip_prefix("mcp_deployment_").unwrap_or(name);
        short.strip_suffix("_total").unwrap_or(short)
    }
}

const fn column(name: &str, value: fn(&DeploymentHealth) -> Option<f64>) -> ContainerMetric {
    ContainerMetric { metric: lookup(name), value }
}

/// The container metrics that are CSV columns, in output order.
pub const COLUMNS: &[ContainerMetric] = &[
    column("mcp_deployment_status", |seen| Some(seen.health.level().as_number())),
    column("mcp_deployment_uptime_seconds", |seen| seen.uptime().map(|ns| (ns / 1_000_000_000) as f64)),
    column("mcp_deployment_memory_bytes", |seen| Some(seen.usage.as_ref()?.memory? as f64)),
    column("mcp_deployment_memory_limit_bytes", |seen| {
        memory_limit(&seen.deployment, seen.usage.as_ref(), seen.machine).map(|bytes| bytes as f64)
    }),
    column("mcp_deployment_cpu_percent", |seen| seen.usage.as_ref()?.cpu_percent),
    column("mcp_deployment_restarts_total", |seen| Some(seen.deployment.details.as_ref()?.restarts? as f64)),
    column("mcp_deployment_out_of_memory", |seen| {
        seen.deployment.details.as_ref().map(|_| f64::from(u8::from(seen.has_died_of_memory())))
    }),
    column("mcp_deployment_network_receive_bytes_total", |seen| Some(seen.usage.as_ref()?.received? as f64)),
    column("mcp_deployment_network_transmit_bytes_total", |seen| Some(seen.usage.as_ref()?.sent? as f64)),
    column("mcp_deployment_disk_read_bytes_total", |seen| Some(seen.usage.as_ref()?.disk_read? as f64)),
    column("mcp_deployment_disk_written_bytes_total", |seen| Some(seen.usage.as_ref()?.disk_write? as f64)),
    column("mcp_deployment_disk_bytes", |seen| seen.deployment.written.map(|bytes| bytes as f64)),
    column("mcp_deployment_tools", |seen| Some(probe(seen)?.tools? as f64)),
    column("mcp_deployment_probe_seconds", |seen| Some(seen.probe_time?.as_secs_f64())),
];

/// Not a CSV column, because scripts rely on the positions of the columns.
const PROBE_SUCCESS: ContainerMetric = column("mcp_deployment_probe_success", |seen| {
    let has_passed = seen.probe.as_ref()?.is_ok();
    // The default probe says nothing about a server that wants credentials or is out of reach.
    let is_known = has_passed || seen.probe_fault.is_some() || seen.probe_mode == ProbeMode::Handshake;
    is_known.then_some(f64::from(u8::from(has_passed)))
});

/// All container metrics, in output order.
pub fn container_metrics() -> impl Iterator<Item = &'static ContainerMetric> {
    COLUMNS.iter().chain([&PROBE_SUCCESS])
}

fn probe(status: &DeploymentHealth) -> Option<&Probe> {
    status.probe.as_ref()?.as_ref().ok()
}

/// Builds a metrics snapshot from deployment statuses.
pub fn snapshot(all: &[DeploymentHealth]) -> MetricsSnapshot {
    let families = container_metrics().map(|column| {
        let series = all.iter().filter_map(|seen| {
            let value = MetricValue::Number((column.value)(seen)?);
            let mut labels = vec![MetricLabel::new("deployment", &seen.deployment.name)];
            if column.key() == "status" {
                labels
                    .extend(seen.deployment.template.as_ref().map(|name| MetricLabel::new("template", name)));
            }
            labels.extend(seen.id.scope_labels().map(|(name, value)| MetricLabel::new(name, value)));
            Some(Series { labels, value, exemplar: None })
        });
        column.metric.with_series(series.collect())
    });
    MetricsSnapshot { families: families.collect() }
}
