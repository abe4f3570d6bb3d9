//! `mcpp analyze-performance`: shows a deployment's slow tools and tight limits, with the evidence and a remedy.

use std::path::{Path, PathBuf};

use clap::Args;
use serde_json::json;

use super::deployments::{self, DeploymentFormat, humanize};
use super::engine_flags::BackendFlags;
use super::terminal::terminal_width;
use super::{CommandResult, existing_data_dir, fail, print, usage};
use crate::analyze::performance::{Observations, PerformanceReport};
use crate::analyze::report::Timestamp;
use crate::watch::fleet::health_tracker::{HealthTracker, SharedCounts};
use crate::watch::health::phrases::past_time;
use crate::watch::health::phrases::tool_name;
use crate::watch::health::{DeploymentHealth, HealthSettings, HealthState};
use crate::watch::trends::sample::TrendSample;
use crate::watch::trends::store;
use mcpp::base::config::units;
use mcpp::base::event::{Nanos, SECOND, unix_now};
use mcpp::base::sorting::IntoMap as _;
use mcpp::base::telemetry::coverage::HoleCause;
use mcpp::base::telemetry::error_chain;
use mcpp::base::text::human::table::{TableCell, framed, pairs, wrap};
use mcpp::base::text::human::{self, blank_controls};
use mcpp::base::text::json_yaml::{decimal, non_empty, object, to_json};
use mcpp::base::wording::grouped;
use mcpp::containers::Deployment;
use mcpp::containers::deployment::log_target;
use mcpp::containers::status_collector::StatusCollector;
use mcpp::pipeline::checkpoint::locations::pipeline_dirs;
use mcpp::pipeline::engine::exit_code::Ending;
use mcpp::read::{Effect, LogRequest, Period, backend_source};

const EXAMPLES: &str = "\
Examples:
  mcpp analyze-performance github
  mcpp analyze-performance filesystem-prod --since 7d --format json

No tool is called; `mcpp benchmark` does that. A warning is a finding that `mcpp status` reports too.";

/// The number of windows in the period, which sets the precision of a slowdown's start.
const WINDOWS: Nanos = 500;

/// Arguments of `mcpp analyze-performance`.
#[derive(Clone, Debug, Args)]
#[command(after_help = EXAMPLES)]
pub struct PerformanceArgs {
    /// Deployment name, id or id prefix, or a template (all its deployments).
    #[arg(value_name = "NAME")]
    pub name: String,
    /// Examine calls and recorded trends since this time: 5m, 24h, 2026-01-27, 2026-01-27T16:47Z.
    #[arg(long, value_name = "TIME", default_value = "24h")]
    pub since: String,
    /// Output format.
    #[arg(long, value_enum, default_value = "text")]
    pub format: DeploymentFormat,
    /// Data directory of `mcpp monitor` or `mcpp run`, which has the recorded trends.
    #[arg(long, value_name = "DIR")]
    pub data_dir: Option<PathBuf>,
    #[command(flatten)]
    engine: BackendFlags,
}

/// Collects the facts, and prints the analysis.
pub async fn run(args: &PerformanceArgs) -> CommandResult {
    let (now, settings) = (unix_now(), HealthSettings::default());
    let since =
        units::parse_time_bound(&args.since, now, false).map_err(|why| usage(format!("--since: {why}")))?;
    if since >= now {
        return Err(usage(format!("--since {} is in the future", args.since)));
    }
    // Without a default data directory there are no trends.
    let data_dir = match existing_data_dir(args.data_dir.as_deref()) {
        Err(error) if args.data_dir.is_some() => return Err(error),
        dir => dir.ok(),
    };
    let (engine, backend) = (args.engine.to_choice()?, args.engine.connect().await?);
    let chosen = deployments::select(&backend, std::slice::from_ref(&args.name)).await?;
    if chosen.is_empty() {
        return Err(fail(format!("'{}' is mcpp itself", args.name)));
    }
    let (mut tracker, collector) = (
        HealthTracker::read(&engine, &chosen, settings.limits, None),
        StatusCollector::start(&backend).await,
    );
    let deployments = tracker.assess_once(&collector, chosen.clone(), None, false).await;

    // The long read follows the CPU sample, which it would disturb.
    let start = chosen.iter().filter_map(|one| one.created).min().unwrap_or(0).max(since).max(0);
    let step = ((now - start) / WINDOWS / SECOND).max(1) * SECOND;
    let targets = Vec::from_iter(chosen.iter().map(|one| log_target(&one.id)));
    let source = backend_source(&engine, Some(since), json!({ "targets": targets }));
    let (counts, mut calls) = (SharedCounts::recording(&settings, step, None), HealthState::default());
    let read = async {
        LogRequest::new("analyze-performance", source)
            .covering(Period { since: Some(since), until: None })
            .reduce(counts.clone())
            .read()?
            .outcome()
            .await
    };
    let outcome = read.await.map_err(|error| fail(error_chain(&error)))?;
    calls.add_counts(counts.take(), now);

    let trends = data_dir.map(|dir| read_trends(&dir, &chosen, start, now)).unwrap_or_default();
    let (limits, product) = (settings.limits, backend.product());
    let seen = Observations {
        since,
        now: unix_now(),
        step,
        limits,
        product,
        cluster_flags: engine.cluster.to_flags(),
        deployments,
        calls,
        trends,
    };
    let mut report = seen.analyze();
    // The report names what is unknown in its period, which is usually the default one.
    let account = outcome.run.to_final_account(Ending::Finished).without_next_run();
    let is_partial = outcome.run.unreadable > 0 || !account.is_whole();
    let holes = outcome.completeness.holes_from(Effect::Doubt).filter(|hole| hole.cause != HoleCause::NoLog);
    report.unknown.extend(holes.map(ToString::to_string));
    report
        .unknown
        .extend(is_partial.then(|| "a log could not be read; `mcpp logs` shows the reason".to_owned()));
    let code = print(&match args.format {
        DeploymentFormat::Json => to_json(&to_output(&seen, &report)),
        DeploymentFormat::Text => to_text(&seen, &report, terminal_width()),
    });
    Ok(code.max(account.exit_code()))
}

/// Reads the samples of `chosen`, oldest first. Two pipelines may have recorded the same minute.
fn read_trends(dir: &Path, chosen: &[Deployment], from: Nanos, to: Nanos) -> Vec<TrendSample> {
    let all = pipeline_dirs(dir)
        .into_iter()
        .flat_map(|(_, home)| Vec::from_iter(store::read(&home, from / SECOND, to / SECOND)));
    let own = all
        .filter_map(|(_, row)| row)
        .filter(|row| chosen.iter().any(|one| one.scoped_name() == row.deployment));
    own.map(|row| ((row.time, row.deployment.clone()), row)).into_map().into_values().collect()
}

fn to_output(seen: &Observations, report: &PerformanceReport) -> impl serde::Serialize {
    let deployments = seen.deployments.iter().map(|one| {
        let usage = one.usage.clone().unwrap_or_default();
        object! {
            deployment: &one.deployment.name,
            namespace: one.deployment.namespace(),
            state: one.deployment.state_name(),
            health: one.health.level().as_str(),
            reasons: non_empty(one.health.reasons()),
            memory_usage: usage.memory,
            memory_limit: one.deployment.own_memory_limit(),
            cpu_percent: usage.cpu_percent.map(decimal),
            cpu_limit: one.deployment.own_cpu_limit(),
            throttled_percent: usage.throttling.percent().map(decimal),
        }
    });
    let tools = report.tools.iter().map(|row| {
        let [p50, p95, max] = row.times.map(|time| decimal(time as f64 / 1e6));
        let tool = Some(&row.tool).filter(|name| !name.is_empty());
        object! { server: &row.server, tool: tool, measured_calls: row.measured, p50_ms: p50, p95_ms: p95, max_ms: max }
    });
    object! {
        since: Timestamp(seen.since),
        deployments: Vec::from_iter(deployments),
        tools: Vec::from_iter(tools),
        findings: &report.bottlenecks,
        unknown: &report.unknown,
    }
}

/// Renders a deployment's health and usage.
fn to_summary(one: &DeploymentHealth) -> String {
    let reasons =
        non_empty(one.health.reasons()).map(|all| format!(": {}", all.join("; "))).unwrap_or_default();
    let head = format!("{}  {}{reasons}", humanize::health(one), one.deployment.scoped_name());
    let usage = one.usage.clone().unwrap_or_default();
    let rows = humanize::usage_rows(
        &one.deployment,
        usage.memory.map(human::bytes),
        usage.cpu_percent.map(human::percent),
        usage.throttling,
    );
    blank_controls(&head) + "\n" + &pairs(rows, "  ")
}

fn to_text(seen: &Observations, report: &PerformanceReport, width: Option<usize>) -> String {
    let line = |text: String| wrap(&text, width);
    let mut text = String::from_iter(seen.deployments.iter().map(to_summary));
    text += if report.bottlenecks.is_empty() { "\nNo bottleneck found.\n" } else { "" };
    for found in &report.bottlenecks {
        let label = if found.is_warning { "WARNING" } else { "NOTE" };
        text += &format!("\n{}", line(format!("{label} {} {}", found.subject, found.summary)));
        text.extend(found.evidence.iter().map(|fact| line(format!("  {fact}"))));
        // A wrapped command could not be copied.
        text += &format!("  → {}\n", blank_controls(&found.advice));
    }
    let has_servers = report.tools.iter().any(|row| row.server != report.tools[0].server);
    let rows = Vec::from_iter(report.tools.iter().map(|row| {
        let name = if has_servers {
            format!("{}/{}", row.server, tool_name(&row.tool))
        } else {
            tool_name(&row.tool).to_owned()
        };
        let cells = [name, grouped(row.measured)].into_iter().chain(row.times.map(human::duration));
        cells.map(|text| TableCell::new(&text)).collect()
    }));
    if !rows.is_empty() {
        text += &format!("\nCalls since {}, slowest first\n", past_time(seen.since, seen.now));
        text += &framed(&["Tool", "Measured", "p50", "p95", "Max"], &rows, &[0], width, false);
    }
    text += if report.unknown.is_empty() { "" } else { "\nNot known\n" };
    text + &String::from_iter(report.unknown.iter().map(|gap| line(format!("– {gap}"))))
}
