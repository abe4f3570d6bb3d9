//! Translates the rules to a Prometheus rule file.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::Serialize;

use super::config::AlertsConfig;
use super::defaults::DefaultRule;
use super::template::AnnotationTemplate;
use crate::watch::health::thresholds::{
    Blind, CoverageLost, CrashLoop, NotAnswering, Silent, Slower, ToolFailing,
};
use mcpp::base::config::Interval;
use mcpp::base::sorting::IntoMap as _;

/// A Prometheus rule file.
pub struct RuleExport {
    /// The file's text.
    pub yaml: String,
    /// The rules that are omitted or behave differently.
    pub notes: Vec<String>,
}

#[derive(Serialize)]
struct RuleGroup {
    name: &'static str,
    interval: String,
    rules: Vec<ExportedRule>,
}

#[derive(Default, Serialize)]
struct ExportedRule {
    #[serde(skip_serializing_if = "String::is_empty")]
    alert: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    record: String,
    expr: String,
    #[serde(rename = "for", skip_serializing_if = "Option::is_none")]
    pending_for: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    keep_firing_for: Option<String>,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    labels: BTreeMap<String, String>,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    annotations: BTreeMap<String, String>,
}

/// Formats a duration in whole milliseconds, which is Prometheus' resolution; `None` if it is zero.
fn duration(time: Duration) -> Option<String> {
    let time = Duration::from_millis(time.as_millis() as u64);
    (!time.is_zero()).then(|| Interval(time).to_string())
}

/// Exports the rules. `watchdog` adds an alert that always fires, for a heartbeat.
pub fn to_prometheus(config: &AlertsConfig, watchdog: bool) -> RuleExport {
    let (mut rules, mut notes) = (Vec::new(), Vec::new());
    let texts = |templates: &[(String, AnnotationTemplate)]| {
        templates.iter().map(|(name, template)| (name.clone(), template.text().to_owned())).into_map()
    };
    for rule in &config.rules {
        let Some(query) = rule.query() else {
            notes.push(format!("{}: omitted; count its events with a `metrics` stage", rule.name));
            continue;
        };
        for label in &rule.unpublished_labels {
            notes.push(format!("{}: behaves differently; the scraped series lack `{label}`", rule.name));
        }
        let name = |is_used: bool| if is_used { rule.name.clone() } else { String::new() };
        rules.push(ExportedRule {
            alert: name(!rule.is_recording),
            record: name(rule.is_recording),
            expr: query.to_prometheus_text(),
            pending_for: duration(rule.pending_for),
            keep_firing_for: duration(rule.keep_firing_for),
            labels: texts(&rule.labels),
            annotations: texts(&rule.annotations),
        });
    }
    for rule in config.default_rules() {
        rules.extend(
            translate(rule).into_iter().map(|one| ExportedRule { alert: rule.name().to_owned(), ..one }),
        );
        notes.extend(difference(rule).map(|text| format!("{}: {text}", rule.name())));
    }
    if watchdog && !config.rule_names().contains("Watchdog") {
        rules.push(ExportedRule { alert: "Watchdog".into(), expr: "vector(1)".into(), ..Default::default() });
    }
    let group = RuleGroup { name: "mcpp", interval: duration(config.step).unwrap_or_default(), rules };
    let yaml = serde_saphyr::to_string(&[("groups", [group])].into_map());
    RuleExport { yaml: yaml.expect("texts, lists and maps serialise"), notes }
}

fn difference(rule: DefaultRule) -> Option<&'static str> {
    Some(match rule {
        DefaultRule::Down(_) => "also fires after a stop by request",
        DefaultRule::ToolFailing(_) => {
            "also counts wrong arguments and unknown tools, misses open calls, ignores a tool's past and `tool_thresholds`, and uses one threshold for its start and end"
        }
        DefaultRule::OutOfMemory => {
            "misses a crash at the heap limit, the kill of a child process, and a kill if the container restarts before the next scrape"
        }
        DefaultRule::Slower(_) => {
            "needs buckets; with native histograms, set `always_scrape_classic_histograms`"
        }
        DefaultRule::HealthCheck => "also fires for a crash loop or a hang",
        DefaultRule::CoverageLost(_) => "also fires without traffic",
        DefaultRule::LogDisk => "omitted; use node_exporter's file system metrics",
        DefaultRule::ReplicasMissing | DefaultRule::CanaryFailing => "omitted; only mcpp reads groups",
        DefaultRule::RequestsRefused => "omitted; no metric counts refused requests",
        DefaultRule::StartFailing | DefaultRule::ToolsChanged => {
            "omitted; only mcpp reads these lines of a relay"
        }
        DefaultRule::RestartsExhausted => "omitted; only mcpp restarts containers",
        _ => return None,
    })
}

fn exported(severity: &str, expr: &str, wait: Duration, summary: &str) -> ExportedRule {
    ExportedRule {
        expr: expr.to_owned(),
        pending_for: duration(wait),
        labels: [("severity".to_owned(), severity.to_owned())].into_map(),
        annotations: [("summary".to_owned(), summary.to_owned())].into_map(),
        ..ExportedRule::default()
    }
}

fn translate(rule: DefaultRule) -> Vec<ExportedRule> {
    let at_once = Duration::ZERO;
    let (severity, expr, wait, problem) = match rule {
        DefaultRule::CrashLoop(CrashLoop { restarts, within }) => {
            let expr = format!("increase(mcp_deployment_restarts_total[{within}]) >= {restarts}");
            ("critical", expr, at_once, "crash loop")
        }
        DefaultRule::Down(limits) => {
            let expr = "mcp_deployment_status == 0 unless ignoring (template) mcp_deployment_uptime_seconds";
            ("critical", expr.to_owned(), limits.pending_for.0, "down")
        }
        DefaultRule::NotAnswering(NotAnswering { within, .. }) => {
            ("critical", "mcp_deployment_probe_success == 0".to_owned(), within.0, "runs but does not answer")
        }
        DefaultRule::ToolFailing(limits) => {
            ("critical", tool_failing(limits), at_once, "{{ $labels.tool }} fails")
        }
        DefaultRule::Slower(limits) => ("warning", slower(limits), at_once, "{{ $labels.tool }} is slower"),
        DefaultRule::Silent(Silent { calls, within }) => {
            let sum = |offset| {
                format!("sum by (template, team) (increase(mcp_tool_calls_total[{within}]{offset}))")
            };
            (
                "warning",
                format!("{} >= {calls} unless {} > 0", sum(" offset 1d"), sum("")),
                at_once,
                "no calls",
            )
        }
        DefaultRule::CoverageLost(CoverageLost { after, .. }) => {
            ("warning", coverage_lost(), after.0, "its log has stopped showing {{ $labels.signal }}")
        }
        DefaultRule::OutOfMemory => {
            ("warning", "mcp_deployment_out_of_memory == 1".to_owned(), at_once, "ran out of memory")
        }
        DefaultRule::HealthCheck => {
            let expr = "mcp_deployment_status == 0 and ignoring (template) mcp_deployment_uptime_seconds";
            ("critical", expr.to_owned(), at_once, "unhealthy")
        }
        DefaultRule::HealthCritical => {
            ("critical", "mcp_deployment_status == 0".to_owned(), at_once, "unhealthy")
        }
        DefaultRule::HealthWarning => {
            ("warning", "mcp_deployment_status == 0.5".to_owned(), Duration::from_secs(60), "health warning")
        }
        DefaultRule::Blind(limits) => return blind(limits),
        DefaultRule::LogDisk
        | DefaultRule::RestartsExhausted
        | DefaultRule::ReceiverFailing
        | DefaultRule::RequestsRefused
        | DefaultRule::StartFailing
        | DefaultRule::ToolsChanged
        | DefaultRule::ReplicasMissing
        | DefaultRule::CanaryFailing => {
            return Vec::new();
        }
    };
    let subject = if expr.contains(" by (template") { "template" } else { "deployment" };
    vec![exported(severity, &expr, wait, &format!("{{{{ $labels.{subject} }}}}: {problem}"))]
}

fn per_tool(metric: &str, within: Interval) -> String {
    format!("sum by (template, team, tool) (increase({metric}[{within}]))")
}

fn tool_failing(ToolFailing { failures, percent, within, .. }: ToolFailing) -> String {
    let (errors, calls) =
        (per_tool("mcp_tool_errors_total", within), per_tool("mcp_tool_calls_total", within));
    format!("{errors} >= {failures} unless 100 * {errors} / {calls} <= {percent}")
}

fn slower(Slower { p95, factor, calls, within }: Slower) -> String {
    let [current, usual] = [format!("[{within}]"), format!("[7d] offset {within}")].map(|range| {
        let rates = format!("rate(mcp_tool_duration_seconds_bucket{range})");
        format!("histogram_quantile(0.95, sum by (template, team, tool, le) ({rates}))")
    });
    let measured = per_tool("mcp_tool_duration_seconds_count", within);
    format!("{current} > {} > {factor} * {usual} and {measured} >= {calls}", p95.0.as_secs_f64())
}

fn coverage_lost() -> String {
    let [current, earlier] = ["", " offset 1d"].map(|offset| {
        let coverage = format!("mcpp_extract_coverage{{signal!=\"errors\"}}{offset}");
        let templates = format!("group by (deployment, template) (mcp_deployment_status{offset})");
        format!("max by (template, signal) ({coverage} * on (deployment) group_left (template) {templates})")
    });
    format!("{current} < {earlier}")
}

fn blind(Blind { engine_for, sink_for, gaps }: Blind) -> Vec<ExportedRule> {
    let gap = (
        "gap",
        "increase(mcpp_source_confirmed_gaps_total[15m]) > 0",
        Duration::ZERO,
        "found a gap in a log",
    );
    let causes = [
        ("engine", "mcpp_engine_up == 0", engine_for.0, "cannot reach the container engine"),
        ("source", "mcpp_source_failing == 1", engine_for.0, "source {{ $labels.source }} cannot read"),
        ("sink", "mcpp_sink_failing == 1", sink_for.0, "sink {{ $labels.sink }} cannot deliver"),
    ];
    let rules = causes.into_iter().chain(gaps.then_some(gap)).map(|(cause, expr, wait, problem)| {
        let mut rule = exported("critical", expr, wait, &format!("mcpp: {problem}"));
        rule.labels.insert("cause".to_owned(), cause.to_owned());
        rule
    });
    rules.collect()
}
