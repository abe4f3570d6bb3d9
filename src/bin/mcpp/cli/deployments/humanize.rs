//! Human-readable formatting of health levels and ports.

use crate::watch::health::{DeploymentHealth, HealthLevel, Thresholds};
use mcpp::base::text::human::{bytes, percent};
use mcpp::containers::Deployment;
use mcpp::containers::resource_usage::{Throttling, UsageSample};

/// Returns the icon and name of a health level.
pub(in crate::cli) fn level(level: HealthLevel) -> &'static str {
    match level {
        HealthLevel::Healthy => "✅ Healthy",
        HealthLevel::Warning => "⚠️ Warning",
        HealthLevel::Critical => "❌ Critical",
        HealthLevel::Unknown => "❔ Unknown",
    }
}

/// The icon and name of a deployment without findings, of which mcpp knows only that its container runs.
pub(in crate::cli) const RUNNING: &str = "⚪ Running";

/// Returns the icon and name of a deployment's health.
pub(in crate::cli) fn health(one: &DeploymentHealth) -> &'static str {
    if one.only_runs() { RUNNING } else { level(one.health.level()) }
}

/// Returns a traffic-light icon for a deployment's resource usage.
pub(in crate::cli) fn usage_icon(sample: UsageSample, limits: &Thresholds) -> &'static str {
    let over = |cpu: f64, memory: f64| {
        sample.cpu.is_some_and(|share| share > cpu) || sample.memory.is_some_and(|share| share > memory)
    };
    // Nearly exhausted.
    if over(90.0, 90.0) {
        "🔴"
    } else if over(limits.cpu, limits.memory) {
        "🟡"
    } else {
        "🟢"
    }
}

/// Lists formatted memory and CPU usage beside the deployment's own limits. Unknown values have no row.
pub(in crate::cli) fn usage_rows(
    one: &Deployment,
    memory: Option<String>,
    cpu: Option<String>,
    throttling: Throttling,
) -> impl Iterator<Item = (&'static str, String)> {
    let limit = |text: Option<String>| text.map_or("no limit".to_owned(), |text| format!("limit {text}"));
    let cpu_limit = limit(one.own_cpu_limit().map(|cpus| percent(cpus * 100.0)));
    let rows = [
        memory.map(|used| ("Memory", format!("{used}, {}", limit(one.own_memory_limit().map(bytes))))),
        cpu.map(|used| ("CPU", format!("{used} of one CPU, {cpu_limit}"))),
        throttling.percent().map(|share| ("Throttled", format!("{} of its CPU periods", percent(share)))),
    ];
    rows.into_iter().flatten()
}
