//! `mcpp metrics`: prints deployment and tool metrics once, or serves them for scraping.
//!
//! * Containers are sampled as in `mcpp status`; tool calls are counted by the `metrics` stage, as in any pipeline.
//! * Unknown values are omitted: no series, no key, `–` in a table.

use std::io::IsTerminal;
use std::net::{SocketAddr, ToSocketAddrs};
use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, ValueEnum};

use super::deployments::selection::{SelectionFlags, TARGETS_HELP};
use super::engine_flags::{self, BackendFlags};
use super::run_report::report;
use super::status::parse_interval;
use super::{CommandError, CommandResult, FAILED, deployments, fail, print, print_notice, usage};
use crate::config::units;
use crate::event::{Nanos, unix_now};
use crate::exporter::Exporter;
use crate::fleet::health_tracker::HealthTracker;
use crate::fleet::tool_counts::counted_stand_ins;
use crate::fleet::tool_metrics::ToolsByDeployment;
use crate::fleet::watch::ProbeSettings;
use crate::health::{Thresholds, container_metrics};
use crate::metrics::ExpositionFormat;
use crate::platform::select::Selection;
use crate::platform::status_collector::StatusCollector;
use crate::reading::request::backend_source;
use render::MetricsView;

mod counting;
mod render;
mod trends;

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

--duration shows recorded history: `mcpp monitor`, and `mcpp run` with a `docker` source, sample their containers every minute
and keep the samples for a week, unless `trends:` in a pipeline file overrides that.";

/// Arguments of `mcpp metrics`.
#[derive(Clone, Debug, Args)]
#[command(after_help = EXAMPLES)]
pub struct MetricsArgs {
    #[arg(value_name = "TARGET", help = TARGETS_HELP)]
    targets: Vec<String>,
    #[command(flatten)]
    selection: SelectionFlags,
    /// Output format. Default: table on a terminal, else prometheus.
    #[arg(long, visible_alias = "output", value_enum)]
    pub format: Option<MetricsOutput>,
    /// Data directory of `mcpp run`, used to find running pipelines and their counts.
    #[arg(long, value_name = "DIR")]
    pub data_dir: Option<PathBuf>,
    /// Count tool calls since this time: 5m, 24h, 2026-01-27, 2026-01-27T16:47Z.
    #[arg(long, value_name = "TIME")]
    pub since: Option<String>,
    /// Show the per-minute history recorded by `mcpp monitor` or `mcpp run` instead of current values: 1h, 24h, 7d.
    #[arg(long, value_name = "TIME", value_parser = parse_interval, conflicts_with_all = ["since", "probe", "serve", "label", "project"])]
    pub duration: Option<Duration>,
    /// Also request the tool list of each running deployment, like an MCP client; with --serve, every 30 seconds. Its session can break a server that has only one.
    #[arg(long)]
    pub probe: bool,
    /// Serve metrics for Prometheus at http://ADDRESS/metrics; 0.0.0.0:8000 or :8000 listens on all interfaces.
    #[arg(long, value_name = "ADDRESS", value_parser = parse_address)]
    pub serve: Option<SocketAddr>,
    #[command(flatten)]
    engine: BackendFlags,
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
        self.selection.to_selection(&self.targets)
    }

    /// Parses `--since`.
    fn start_time(&self) -> Result<Option<Nanos>, CommandError> {
        let now = unix_now();
        let begin = self.since.as_ref().map(|since| units::parse_time_bound(since, now, false)).transpose();
        begin.map_err(|message| usage(&format!("--since: {message}")))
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
            Some(listen) => serve(args, listen).await,
            None => show(args).await,
        }
    })
}

async fn serve(args: &MetricsArgs, listen: SocketAddr) -> CommandResult {
    let since = args.start_time()?.unwrap_or(unix_now());
    let (engine, wanted) = (args.engine.to_choice()?, args.to_selection());
    let backend = args.engine.connect().await?;
    let (selection, existing) = deployments::select_by(&backend, &wanted).await?;
    if existing.is_empty() {
        deployments::hints::explain_empty(&backend, "metrics", args.format == Some(MetricsOutput::Table))
            .await;
    }
    let settings = args.selection.to_source(&selection.to_targets());
    let (source, probes) =
        (backend_source(&engine, Some(since), settings), args.probe.then(ProbeSettings::default));
    let exporter = Exporter {
        data_dir: args.data_dir.clone(),
        listen,
        is_local: backend.has_unix_socket(),
        engine,
        selection,
        source,
        since,
        probes,
        notify: print_notice,
    };
    Ok(report(&exporter.serve(&existing).await?).min(FAILED))
}

async fn show(args: &MetricsArgs) -> CommandResult {
    let since = args.start_time()?;
    let backend = args.engine.connect().await?;
    let pipelines = counting::pipelines(args)?;
    let mut all = backend.list().await.map_err(|error| fail(&error.to_string()))?;
    all.extend(counted_stand_ins(&pipelines));
    let choice = deployments::resolve(&args.to_selection(), &all)?;
    let chosen = deployments::filter_selected(all, &choice);
    if chosen.is_empty() {
        deployments::hints::explain_empty(&backend, "metrics", args.format == Some(MetricsOutput::Table))
            .await;
    }
    let mut tracker = HealthTracker::read(&args.engine.to_choice()?, &chosen, Thresholds::default(), None)
        .with_data_dir(args.data_dir.as_deref());
    let collector = StatusCollector::start(&backend).await;
    let prober = deployments::prober(&backend, args.probe.then_some(ProbeSettings::default().timeout))?;
    let calls = counting::count(args, since, &chosen, &pipelines).await?;
    let statuses = tracker.assess_once(&collector, chosen, prober.as_ref(), true).await;
    let tools = calls.counted;
    let terminal = std::io::stdout().is_terminal();
    let format =
        args.format.unwrap_or(if terminal { MetricsOutput::Table } else { MetricsOutput::Prometheus });
    let view = MetricsView { statuses: &statuses, tools: ToolsByDeployment::from_snapshot(&tools) };
    let text = match format {
        MetricsOutput::Prometheus => {
            let mut all = container_metrics::snapshot(&statuses);
            all.merge(tools);
            if backend.has_unix_socket() {
                all.families.extend(crate::exporter::host_metrics::measure(&statuses));
            }
            String::from_utf8_lossy(&ExpositionFormat::Text.encode(&all)).into_owned()
        }
        MetricsOutput::Json => view.to_json(),
        MetricsOutput::Csv => view.to_csv(),
        MetricsOutput::Table => view.to_table(),
    };
    Ok(print(&text).max(calls.code))
}

/// Parses a listen address: an IP address or host name with a port, or a port alone.
fn parse_address(text: &str) -> Result<SocketAddr, String> {
    const HINT: &str = "use an address like 0.0.0.0:8000";
    if let Some(address) = units::parse_listen(text) {
        return Ok(address);
    }
    let has_host_and_port =
        text.rsplit_once(':').is_some_and(|(host, port)| !host.is_empty() && port.parse::<u16>().is_ok());
    if !has_host_and_port {
        return Err(format!("expected a host and port; {HINT}"));
    }
    let all = text.to_socket_addrs().map_err(|cause| format!("{cause}; {HINT}"))?;
    let all: Vec<SocketAddr> = all.collect();
    // Prefer IPv4: clients that use the name try both families, and literal addresses are mostly IPv4.
    let first = all.iter().find(|address| address.is_ipv4()).or(all.first());
    first.copied().ok_or_else(|| format!("this host has no address; {HINT}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn listen_address_accepts_ip_host_name_or_port() {
        for (text, expected) in [
            ("0.0.0.0:8000", "0.0.0.0:8000"),
            (":8000", "0.0.0.0:8000"),
            ("8000", "0.0.0.0:8000"),
            ("localhost:18099", "127.0.0.1:18099"),
            ("[::1]:8000", "[::1]:8000"),
        ] {
            assert_eq!(parse_address(text).unwrap().to_string(), expected, "{text}");
        }
        for text in ["", ":", "localhost", "127.0.0.1", "70000", ":x", "a:70000"] {
            assert!(parse_address(text).unwrap_err().contains("like 0.0.0.0:8000"), "{text}");
        }
    }
}
