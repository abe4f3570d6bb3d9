//! Metrics as JSON, CSV and tables.

use crate::watch::health::DeploymentHealth;
use mcpp::base::event::pod::scoped_name;
use mcpp::base::metrics::{ExpositionFormat, MetricsSnapshot};
use mcpp::base::text::human::table::{TableCell, framed, wrap};
use mcpp::base::text::human::{self, UNKNOWN, duration};
use mcpp::base::text::json_yaml::{Members, decimal, exact, non_empty, object, to_json};
use mcpp::containers::Deployment;
use mcpp::containers::row_names::RowNames;

use super::super::deployments::humanize;
use super::super::terminal::terminal_width;
use super::MetricsOutput;
use crate::watch::fleet::tool_metrics::{DeploymentToolMetrics, ToolMetrics, ToolsByDeployment};
use crate::watch::health::container_metrics::container_metrics;
use crate::watch::trends::sample::{TrendSample, csv_header, format_time, now, to_csv};

/// One server.
pub(super) struct MetricsRow<'a> {
    pub(super) deployment: &'a Deployment,
    /// `None` if it is known only by its log.
    pub(super) health: Option<&'a DeploymentHealth>,
}

/// The container and tool metrics to render.
pub(super) struct MetricsView<'a> {
    pub(super) rows: Vec<MetricsRow<'a>>,
    pub(super) tools: ToolsByDeployment<'a>,
}

impl MetricsView<'_> {
    /// Renders a format. `series` supplies the input of the Prometheus format.
    pub(super) fn render(&self, format: MetricsOutput, series: impl FnOnce() -> MetricsSnapshot) -> String {
        match format {
            MetricsOutput::Prometheus => {
                String::from_utf8_lossy(&ExpositionFormat::Text.encode(&series())).into_owned()
            }
            MetricsOutput::Json => self.to_json(),
            MetricsOutput::Csv => self.to_csv(),
            MetricsOutput::Text => self.to_table(),
        }
    }

    /// A proxy's row has the calls of its target, unless that has a row of its own.
    fn tools_for(&self, row: &MetricsRow<'_>) -> Option<&DeploymentToolMetrics<'_>> {
        let one = row.deployment;
        let has_no_row =
            |name: &String| self.rows.iter().all(|other| other.deployment.scoped_name() != *name);
        let target =
            || one.proxy_for.as_ref().map(|name| scoped_name(one.namespace(), name)).filter(has_no_row);
        self.tools.get(&one.scoped_name()).or_else(|| self.tools.get(&target()?))
    }

    /// Renders one JSON object, omitting unknown values.
    fn to_json(&self) -> String {
        let each = self.rows.iter().map(|seen| {
            let own = self.tools_for(seen);
            let values = container_metrics()
                .map(|column| (column.key(), seen.health.and_then(column.value).and_then(exact)));
            let tools = own.into_iter().flat_map(|own| &own.tools);
            object! {
                deployment: &seen.deployment.name,
                namespace: seen.deployment.namespace(),
                template: &seen.deployment.template,
                #[serde(flatten)] values: Members(values.collect()),
                tool_calls: own.and_then(DeploymentToolMetrics::calls).and_then(exact),
                tool_errors: own.and_then(DeploymentToolMetrics::errors).and_then(exact),
                by_tool: non_empty(tools.map(|(name, tool)| to_object(name, tool))),
            }
        });
        to_json(&object! { time: format_time(now()), deployments: Vec::from_iter(each) })
    }

    /// Renders one CSV line per deployment; unknown values are empty.
    fn to_csv(&self) -> String {
        let now = now();
        let rows = self
            .rows
            .iter()
            .map(|seen| TrendSample::new(now, seen.deployment, seen.health, self.tools_for(seen)));
        csv_header() + &rows.map(|row| to_csv(now, Some(&row))).collect::<String>()
    }

    /// Renders tables of deployments and tools, followed by totals.
    fn to_table(&self) -> String {
        let width = terminal_width();
        let names = RowNames::new(self.rows.iter().map(|row| row.deployment));
        let (mut rows, mut tools) = (Vec::new(), Vec::new());
        let (mut calls, mut errors) = (MetricsSummary::default(), MetricsSummary::default());
        for row in &self.rows {
            let one = row.deployment;
            let usage = row.health.and_then(|health| health.usage.as_ref());
            let own = self.tools_for(row);
            let restarts = one.details.as_ref().and_then(|details| details.restarts);
            // A balancer's calls are in the rows of its replicas.
            let has_replicas = one.is_balancer()
                && self
                    .rows
                    .iter()
                    .map(|other| other.deployment)
                    .any(|other| other.group() == one.group() && !other.is_balancer());
            let add = |total: &mut MetricsSummary, value: Option<f64>, complete| match value {
                None if has_replicas => Some(String::new()),
                _ => total.add(value, complete),
            };
            let cells = [
                Some(names.of(one)),
                one.template.clone(),
                row.health.map(|health| humanize::health(health).to_owned()),
                row.health.and_then(|health| health.uptime()).map(human::time_span),
                usage.and_then(|usage| usage.cpu_percent).map(human::percent),
                usage.and_then(|usage| usage.memory).map(human::bytes),
                restarts.map(|count| count.to_string()),
                add(
                    &mut calls,
                    own.and_then(DeploymentToolMetrics::calls),
                    own.is_some_and(DeploymentToolMetrics::covers_calls),
                ),
                add(
                    &mut errors,
                    own.and_then(DeploymentToolMetrics::errors),
                    own.is_some_and(DeploymentToolMetrics::covers_errors),
                ),
            ];
            rows.push(cells.map(TableCell::or_unknown).to_vec());
            for (name, tool) in own.iter().flat_map(|own| &own.tools) {
                let name = if name.is_empty() { "(not named)" } else { name };
                let latency =
                    |quantile| tool.durations?.quantile(quantile).map(|s| duration((s * 1e9) as i64));
                let cells = [
                    Some(names.of(one)),
                    Some(name.to_owned()),
                    tool.calls.map(|count| count.to_string()),
                    tool.errors.map(|count| count.to_string()),
                    latency(0.5),
                    latency(0.95),
                ];
                tools.push(cells.map(TableCell::or_unknown).to_vec());
            }
        }
        let header = [
            "Deployment",
            "Template",
            "Status",
            "Uptime",
            "CPU",
            "Memory",
            "Restarts",
            "Tool calls",
            "Errors",
        ];
        let mut text = framed(&header, &rows, &[0, 1], width, false);
        if !tools.is_empty() {
            text += &framed(
                &["Deployment", "Tool", "Calls", "Errors", "p50", "p95"],
                &tools,
                &[0, 1],
                width,
                false,
            );
        }
        text += &format!("Tool calls: {}    Errors: {}\n", calls.to_text(), errors.to_text());
        if calls.partial || errors.partial {
            text += &wrap(
                "– means unknown and ≥ a lower bound: some logs do not record all tool calls; run `mcpp doctor` for details",
                width,
            );
        }
        text
    }
}

/// A sum of the known values.
#[derive(Default)]
struct MetricsSummary {
    sum: f64,
    /// Whether some values are unknown, making the sum a lower bound.
    partial: bool,
}

impl MetricsSummary {
    /// Adds a value and returns it formatted. Unless `complete`, the value is a lower bound.
    fn add(&mut self, value: Option<f64>, complete: bool) -> Option<String> {
        self.sum += value.unwrap_or(0.0);
        self.partial |= value.is_none() || !complete;
        value.map(|sum| MetricsSummary { sum, partial: !complete }.to_text())
    }

    fn to_text(&self) -> String {
        match (self.partial, self.sum) {
            (true, 0.0) => UNKNOWN.to_owned(),
            (true, sum) => format!("≥ {sum}"),
            (false, sum) => sum.to_string(),
        }
    }
}

fn to_object(name: &str, tool: &ToolMetrics<'_>) -> impl serde::Serialize {
    let milliseconds = |share| Some(decimal(tool.durations?.quantile(share)? * 1e3));
    object! {
        name: Some(name).filter(|name| !name.is_empty()),
        calls: tool.calls.and_then(exact),
        errors: tool.errors.and_then(exact),
        durations: tool.durations.map(|durations| durations.count()),
        p50_ms: milliseconds(0.5),
        p95_ms: milliseconds(0.95),
        p99_ms: milliseconds(0.99),
    }
}
