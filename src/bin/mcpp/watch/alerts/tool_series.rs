//! The tool metrics of each deployment, as PromQL conditions see them.

use mcpp::base::event::{NO_TIME, ServerId};
use mcpp::base::metrics::catalog::lookup;
use mcpp::base::metrics::{MetricLabel, MetricValue, MetricsSnapshot, Series};
use mcpp::mcp::calls::deployments::{DeploymentActivity, Deployments};

/// The metrics that are sampled on the log clock. A signal that a log does not show has no series.
pub(super) fn counters(all: &Deployments) -> MetricsSnapshot {
    let [mut calls, mut errors, mut caller_errors, mut durations] = [const { Vec::new() }; 4];
    for (name, own) in &all.deployments {
        for (tool, totals) in &own.totals {
            let number = |count: u64| tool_series(own, name, tool, MetricValue::Number(count as f64));
            calls.extend((totals.calls > 0).then(|| number(totals.calls)));
            errors.push(number(totals.errors));
            caller_errors.push(number(totals.caller_errors));
            let histogram =
                totals.durations.to_histogram().map(|all| MetricValue::Histogram(all.into_owned()));
            durations.extend(histogram.map(|value| tool_series(own, name, tool, value)));
        }
    }
    let families = vec![
        const { lookup("mcp_tool_calls_total") }.with_series(calls),
        const { lookup("mcp_tool_errors_total") }.with_series(errors),
        const { lookup("mcp_tool_caller_errors_total") }.with_series(caller_errors),
        const { lookup("mcp_tool_duration_seconds") }.with_series(durations),
    ];
    MetricsSnapshot { families }
}

/// The metrics that describe the present, and are sampled on the wall clock.
pub(super) fn gauges(all: &Deployments) -> MetricsSnapshot {
    let (mut coverage, mut in_flight, mut oldest) = (Vec::new(), Vec::new(), Vec::new());
    for (name, own) in &all.deployments {
        let signals = ["calls", "errors", "duration"]
            .into_iter()
            .zip(<[bool; 3]>::from(own.log.coverage.unwrap_or_default()));
        coverage.extend(signals.map(|(signal, shown)| {
            series(name, &[("signal", signal)], MetricValue::Number(f64::from(shown)))
        }));
        let Some(running) = &own.log.in_flight else { continue };
        let idle = own.totals.keys().filter(|tool| !running.contains_key(*tool));
        let running = running.iter().map(|(tool, calls)| (tool, calls.count, calls.oldest));
        for (tool, count, since) in running.chain(idle.map(|tool| (tool, 0, NO_TIME))) {
            let number = |value| tool_series(own, name, tool, MetricValue::Number(value));
            in_flight.push(number(count as f64));
            oldest.extend((since != NO_TIME).then(|| number(since as f64 / 1e9)));
        }
    }
    let families = vec![
        const { lookup("mcpp_extract_coverage") }.with_series(coverage),
        const { lookup("mcp_tool_calls_in_flight") }.with_series(in_flight),
        const { lookup("mcp_tool_oldest_call_start_time_seconds") }.with_series(oldest),
    ];
    MetricsSnapshot { families }
}

fn tool_series(own: &DeploymentActivity, deployment: &ServerId, tool: &str, value: MetricValue) -> Series {
    let template = own.totals.get(tool).map_or(own.service.template(), |totals| totals.template.as_str());
    series(deployment, &[("template", template), ("tool", tool)], value)
}

fn series(deployment: &ServerId, labels: &[(&'static str, &str)], value: MetricValue) -> Series {
    let all = [("deployment", &*deployment.name)].into_iter().chain(labels.iter().copied());
    let known = all.chain(deployment.scope_labels()).filter(|(_, value)| !value.is_empty());
    Series {
        labels: known.map(|(name, value)| MetricLabel::new(name, value)).collect(),
        value,
        exemplar: None,
    }
}
