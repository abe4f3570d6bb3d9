//! `mcpp metrics`: prints deployment and tool metrics once, or serves them for scraping.
//!
//! * Containers are sampled as in `mcpp status`; tool calls are counted by the `metrics` stage, as in any pipeline.
//! * Unknown values are omitted: no series, no key, `–` in a table.

use std::io::IsTerminal;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, ValueEnum};
use serde_json::{Map, Value, json};

use super::engine_flags::{self, EngineFlags};
use super::status::parse_interval;
use super::{CommandError, CommandResult, deployments, fail, print, usage};
use crate::config::units;
use crate::event::{Nanos, time, unix_now};
use crate::metrics::ExpositionFormat;
use crate::platform::Client;
use crate::platform::health::Thresholds;
use crate::platform::probe::Prober;
use crate::platform::select::{LabelFilter, Selection};
use crate::platform::status_collector::StatusCollector;
use render::MetricsView;
use tools::ToolsByDeployment;

#[path = "../health/container_metrics.rs"]
pub(in crate::cli) mod containers;
#[path = "../fleet/exporter.rs"]
mod exporter;
#[path = "../fleet/exporter/known_tools.rs"]
mod known_tools;
mod render;
#[path = "../fleet/tool_counts.rs"]
mod tool_counts;
#[path = "../fleet/tool_metrics.rs"]
mod tools;
#[path = "../fleet/trends/recorder.rs"]
pub(in crate::cli) mod trend_recorder;
#[path = "../fleet/trends/sample.rs"]
mod trend_sample;
#[path = "../fleet/trends/store.rs"]
mod trend_store;
mod trends;

/// Timeout for listing a deployment's tools.
pub(super) const PROBE_TIMEOUT: Duration = Duration::from_secs(5);

/// Interval between probes of a server that answers. Each probe adds lines to its log.
pub(super) const PROBE_INTERVAL: Duration = Duration::from_secs(30);

const EXAMPLES: &str = "\
Examples:
  mcpp metrics
  mcpp metrics --output prometheus
  mcpp metrics filesystem github --since 24h --format json
  mcpp metrics --format csv --duration 24h > usage-trends.csv
  mcpp metrics --serve 0.0.0.0:8000

Tool call counts come from a running `mcpp run` if it reads the deployment with the stage `metrics: tools` and no
filter before it; these counts survive log rotation. Otherwise calls are counted in the retained logs, from --since if given.
--serve always counts in the logs from its own start; known tools start at 0. The source is printed to stderr. Percentiles are accurate to 5%.

--duration shows recorded history: a running `mcpp run` with a `docker` source samples its containers every minute and keeps
the samples for a week, unless `trends:` in its file overrides that.";

/// Arguments of `mcpp metrics`.
#[derive(Clone, Debug, Args)]
#[command(after_help = EXAMPLES)]
pub struct MetricsArgs {
    /// Deployment names, name patterns, ids, or templates. Default: all MCP deployments.
    #[arg(value_name = "TARGET")]
    pub targets: Vec<String>,
    /// Include all MCP deployments in addition to the named ones.
    #[arg(long)]
    pub all: bool,
    /// Select containers with this label: KEY=VALUE, or KEY for any value. If repeated, all must match.
    #[arg(long, value_name = "KEY=VALUE")]
    pub label: Vec<String>,
    /// Select containers of this Compose project.
    #[arg(long, value_name = "NAME")]
    pub project: Vec<String>,
    /// Output format. Default: table on a terminal, else prometheus.
    #[arg(long, visible_alias = "output", value_enum)]
    pub format: Option<MetricsOutput>,
    /// Data directory of `mcpp run`, used to find running pipelines and their counts.
    #[arg(long, value_name = "DIR")]
    pub data_dir: Option<PathBuf>,
    /// Count tool calls since this time: 5m, 24h, 2026-01-27, 2026-01-27T16:47Z.
    #[arg(long, value_name = "TIME")]
    pub since: Option<String>,
    /// Show the per-minute history recorded by `mcpp run` instead of current values: 1h, 24h, 7d.
    #[arg(long, value_name = "TIME", value_parser = parse_interval, conflicts_with_all = ["since", "probe", "serve", "label", "project"])]
    pub duration: Option<Duration>,
    /// Also request the tool list of each running deployment, like an MCP client; with --serve, every 30 seconds.
    #[arg(long)]
    pub probe: bool,
    /// Serve metrics for Prometheus at http://ADDRESS/metrics; 0.0.0.0:8000 or :8000 listens on all interfaces.
    #[arg(long, value_name = "ADDRESS", value_parser = exporter::parse_address)]
    pub serve: Option<SocketAddr>,
    #[command(flatten)]
    engine: EngineFlags,
}

/// Output format for metrics.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum MetricsOutput {
    /// Prometheus text format.
    Prometheus,
    /// One JSON object.
    Json,
    /// One line per deployment.
    Csv,
    /// Human-readable table.
    Table,
}

impl MetricsArgs {
    fn to_selection(&self) -> Selection {
        let named = Selection {
            all: self.all,
            targets: self.targets.clone(),
            labels: LabelFilter::parse_all(&self.label),
            projects: self.project.clone(),
            ..Selection::default()
        };
        Selection { all: named.all || named.is_empty(), ..named }
    }

    /// Starts a status collector, with probes if requested.
    async fn start_collector(&self, client: &Client) -> Result<StatusCollector, CommandError> {
        let collector = StatusCollector::start(client, Thresholds::default()).await;
        if !self.probe {
            return Ok(collector);
        }
        let prober = Prober::new(client, PROBE_TIMEOUT).map_err(|error| fail(&error.to_string()))?;
        Ok(collector.with_prober(prober, PROBE_INTERVAL))
    }

    /// Parses `--since`.
    fn start_time(&self) -> Result<Option<Nanos>, CommandError> {
        let now = unix_now();
        let begin = self.since.as_ref().map(|since| units::parse_time_bound(since, now, false)).transpose();
        begin.map_err(|message| usage(&format!("--since: {message}")))
    }

    /// Builds the settings of a source that reads `targets` starting at `since`.
    fn to_source(&self, targets: Vec<String>, since: Option<Nanos>) -> Map<String, Value> {
        let mut source = self.engine.to_settings();
        source.insert("targets".to_owned(), targets.into());
        if let Some(since) = since {
            source.insert("since".to_owned(), json!(time::to_rfc3339(since)));
        }
        source
    }
}

/// Writes the metrics, or serves them.
pub fn run(args: &MetricsArgs) -> CommandResult {
    if args.serve.is_some() && args.format.is_some_and(|format| format != MetricsOutput::Prometheus) {
        return Err(usage("--serve supports only the Prometheus formats; remove --format"));
    }
    if let Some(duration) = args.duration {
        return trends::run(args, duration);
    }
    engine_flags::block_on(async {
        match args.serve {
            Some(listen) => exporter::run(args, listen).await,
            None => show(args).await,
        }
    })
}

/// Builds the counting sinks: one for recent calls (a health signal) and one for totals.
fn sinks(listen: Option<SocketAddr>) -> Value {
    let listen = listen.map_or(json!({}), |listen| json!({ "listen": listen.to_string() }));
    // A deployment may be idle for a long time; its series must not expire and reset.
    let metrics = json!({ "metrics": { "idle": "30d" } });
    json!({ "calls": { "blackhole": {} }, "metrics": { "stages": [metrics], "prometheus": listen } })
}

async fn show(args: &MetricsArgs) -> CommandResult {
    let since = args.start_time()?;
    let client = args.engine.connect().await?;
    let (_, chosen) = deployments::select_by(&client, &args.to_selection()).await?;
    let limits = Thresholds::default();
    let mut collector = args.start_collector(&client).await?;
    let calls = tool_counts::count(args, since, &chosen, limits.tool_window).await?;
    let statuses = collector.collect(chosen, true, async { calls.recent }).await;
    let tools = calls.counted;
    let terminal = std::io::stdout().is_terminal();
    let format =
        args.format.unwrap_or(if terminal { MetricsOutput::Table } else { MetricsOutput::Prometheus });
    let view = MetricsView {
        statuses: &statuses,
        machine: collector.machine(),
        tools: ToolsByDeployment::from_snapshot(&tools),
    };
    let text = match format {
        MetricsOutput::Prometheus => {
            let mut all = containers::snapshot(&statuses, collector.machine());
            all.merge(tools);
            String::from_utf8_lossy(&ExpositionFormat::Text.encode(&all)).into_owned()
        }
        MetricsOutput::Json => view.to_json(),
        MetricsOutput::Csv => view.to_csv(),
        MetricsOutput::Table => view.to_table(),
    };
    Ok(print(&text).max(calls.code))
}
