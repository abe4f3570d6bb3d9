//! The tool metrics of each deployment, as PromQL conditions and the health evaluation see them.

use std::collections::{BTreeMap, HashMap};

use serde::{Deserialize, Serialize};

use crate::activity::counts::{Durations, Emitter, LogState, MAX_TRACKED, Merge as _, Service, ToolCounts};
use crate::activity::periods::{expire, rewind};
use crate::event::{DAY, MINUTE, NO_TIME, Nanos};
use crate::metrics::catalog::lookup;
use crate::metrics::{MetricLabel, MetricValue, MetricsSnapshot, Series};
use crate::platform::health::{Thresholds, ToolCalls};

/// How long an error line can become the cause of an exit.
const ERROR_LINE_RETENTION: Nanos = 10 * MINUTE;

#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct ToolSeries {
    pub deployments: BTreeMap<String, DeploymentSeries>,
    series_count: usize,
}

#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct DeploymentSeries {
    pub service: Service,
    pub log: LogState,
    totals: BTreeMap<String, ToolTotals>,
    /// Calls and errors per window.
    recent: BTreeMap<Nanos, (u64, u64)>,
    last_seen: Nanos,
}

#[derive(Debug, Default, Serialize, Deserialize)]
struct ToolTotals {
    /// Fixed at the first call, because under other labels the total would look like a burst.
    template: String,
    calls: u64,
    errors: u64,
    durations: Durations,
    last_seen: Nanos,
}

impl ToolSeries {
    /// Returns a deployment's entry and marks it as active at `time`; `None` at the limit.
    pub fn touch(&mut self, deployment: &str, time: Nanos) -> Option<&mut DeploymentSeries> {
        if self.deployments.len() >= MAX_TRACKED && !self.deployments.contains_key(deployment) {
            return None;
        }
        let series = self.deployments.entry(deployment.to_owned()).or_default();
        series.last_seen = series.last_seen.max(time);
        Some(series)
    }

    /// Adds a window of one tool. Returns `false` if a limit prevents it.
    pub fn add(&mut self, end: Nanos, emitter: &Emitter, tool: &str, counts: &ToolCounts) -> bool {
        let is_full = self.series_count >= MAX_TRACKED;
        let Some(series) = self.touch(&emitter.deployment, end) else { return false };
        let errors = counts.failures + counts.rejected;
        let recent = series.recent.entry(end).or_default();
        *recent = (recent.0 + counts.calls, recent.1 + errors);
        let is_new = !series.totals.contains_key(tool);
        if is_new && is_full {
            return false;
        }
        let totals = series.totals.entry(tool.to_owned()).or_default();
        if is_new {
            emitter.service.template().clone_into(&mut totals.template);
        }
        totals.calls += counts.calls;
        totals.errors += errors;
        totals.durations.merge(counts.durations.clone());
        totals.last_seen = end;
        self.series_count += usize::from(is_new);
        true
    }

    /// Drops idle series: after a day, or sooner near the limit, which one container per call reaches quickly.
    pub fn expire(&mut self, now: Nanos) {
        let is_crowded = self.series_count.max(self.deployments.len()) > MAX_TRACKED * 3 / 4;
        let oldest = now - if is_crowded { 15 * MINUTE } else { DAY };
        self.deployments.retain(|_, series| {
            expire(&mut series.recent, now - Thresholds::default().tool_window);
            series.log.error_lines.retain(|line| line.time > now - ERROR_LINE_RETENTION);
            if is_crowded {
                series.totals.retain(|_, totals| totals.last_seen > oldest);
            }
            series.last_seen > oldest
        });
        self.series_count = self.deployments.values().map(|series| series.totals.len()).sum();
    }

    pub fn rewind(&mut self, by: Nanos) {
        for series in self.deployments.values_mut() {
            rewind(&mut series.recent, by);
            series.log.error_lines.clear();
        }
    }

    /// The calls in the health window, by deployment.
    pub fn recent_calls(&self) -> HashMap<String, ToolCalls> {
        let active = self.deployments.iter().filter(|(_, series)| !series.recent.is_empty());
        let sums = active.map(|(name, series)| {
            let (calls, errors) = series.recent.values().fold((0, 0), |a, b| (a.0 + b.0, a.1 + b.1));
            (name.clone(), ToolCalls::new(calls, errors))
        });
        sums.collect()
    }

    /// The metrics that are sampled on the log clock. A signal that a log does not show has no series.
    pub fn counters(&self) -> MetricsSnapshot {
        let (mut calls, mut errors, mut durations) = (Vec::new(), Vec::new(), Vec::new());
        for (name, own) in &self.deployments {
            for (tool, totals) in &own.totals {
                let number = |count: u64| own.tool_series(name, tool, MetricValue::Number(count as f64));
                calls.extend((totals.calls > 0).then(|| number(totals.calls)));
                errors.push(number(totals.errors));
                let histogram = totals.durations.0.as_deref().cloned().map(MetricValue::Histogram);
                durations.extend(histogram.map(|value| own.tool_series(name, tool, value)));
            }
        }
        let families = vec![
            const { lookup("mcp_tool_calls_total") }.with_series(calls),
            const { lookup("mcp_tool_errors_total") }.with_series(errors),
            const { lookup("mcp_tool_duration_seconds") }.with_series(durations),
        ];
        MetricsSnapshot { families }
    }

    /// The metrics that describe the present, and are sampled on the wall clock.
    pub fn gauges(&self) -> MetricsSnapshot {
        let (mut coverage, mut in_flight, mut oldest) = (Vec::new(), Vec::new(), Vec::new());
        for (name, own) in &self.deployments {
            let signals = ["calls", "errors", "duration"]
                .into_iter()
                .zip(<[bool; 3]>::from(own.log.coverage.unwrap_or_default()));
            coverage.extend(signals.map(|(signal, shown)| {
                series(
                    &[("deployment", name.as_str()), ("signal", signal)],
                    MetricValue::Number(f64::from(shown)),
                )
            }));
            let Some(running) = &own.log.in_flight else { continue };
            let idle = own.totals.keys().filter(|tool| !running.contains_key(*tool));
            for (tool, (count, since)) in running.iter().chain(idle.map(|tool| (tool, &(0, NO_TIME)))) {
                let number = |value| own.tool_series(name, tool, MetricValue::Number(value));
                in_flight.push(number(*count as f64));
                oldest.extend((*since != NO_TIME).then(|| number(*since as f64 / 1e9)));
            }
        }
        let families = vec![
            const { lookup("mcpp_extract_coverage") }.with_series(coverage),
            const { lookup("mcp_tool_calls_in_flight") }.with_series(in_flight),
            const { lookup("mcp_tool_oldest_call_start_time_seconds") }.with_series(oldest),
        ];
        MetricsSnapshot { families }
    }
}

impl DeploymentSeries {
    fn tool_series(&self, deployment: &str, tool: &str, value: MetricValue) -> Series {
        let template =
            self.totals.get(tool).map_or(self.service.template(), |totals| totals.template.as_str());
        series(&[("deployment", deployment), ("template", template), ("tool", tool)], value)
    }
}

fn series(labels: &[(&str, &str)], value: MetricValue) -> Series {
    let known = labels.iter().filter(|(_, value)| !value.is_empty());
    Series {
        labels: known.map(|(name, value)| MetricLabel::new(name, value)).collect(),
        value,
        exemplar: None,
    }
}
