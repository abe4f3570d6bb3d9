//! `mcpp metrics`: prints deployment and tool metrics once, or serves them for scraping.
//!
//! * Containers are sampled as in `mcpp status`; tool calls are counted by the `metrics` stage, as in any pipeline.
//! * Unknown values are omitted: no series, no key, `–` in a table.

use std::io::IsTerminal;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, ValueEnum};

use super::engine_flags;
use super::inputs::targets::{describe_misses, explain_paths};
use super::inputs::{InputFlags, InputReader, one_host};
use super::run_report::report_watcher;
use super::status::parse_interval;
use super::{CommandResult, deployments, fail, print_data, print_notice, usage};
use crate::watch::exporter::Exporter;
use crate::watch::fleet::health_tracker::HealthTracker;
use crate::watch::fleet::tool_counts::counted_stand_ins;
use crate::watch::fleet::tool_metrics::{ToolsByDeployment, deployment_of};
use crate::watch::health::{Thresholds, container_metrics};
use crate::watch::polls::ProbeSettings;
use mcpp::base::config::ListenAddress;
use mcpp::base::event::unix_now;
use mcpp::containers::select::Selection;
use mcpp::containers::status_collector::StatusCollector;
use mcpp::read::arguments::{Arguments, Subject};
use mcpp::read::{LastMetrics, Period, backend_source};
use render::{MetricsRow, MetricsView};

mod counting;
mod render;
mod trends;

const EXAMPLES: &str = "\
Examples:
  mcpp metrics
  mcpp metrics --output prometheus
  mcpp metrics filesystem github --since 24h --format json
  mcpp metrics export.ndjson
  mcpp metrics --format csv --duration 24h > usage-trends.csv
  mcpp metrics --serve 0.0.0.0:8000

Tool call counts come from a running `mcpp run` if it reads the deployment with the stage `metrics: tools` and no
filter before it; these counts survive log rotation. Otherwise calls are counted in the retained logs, from --since if given.
--serve always counts in the logs from its own start; known tools start at 0. The source is printed to stderr. Percentiles are accurate to 5%.

--duration shows recorded history: `mcpp monitor`, and `mcpp run` with a `docker` source, sample their containers every minute
and keep the samples for a week, unless `trends:` in a pipeline file overrides that.";

const INPUTS_HELP: &str = "Deployments, files, directories or s3://BUCKET/PREFIX; `-` reads standard input. Default: all MCP deployments";

/// Arguments of `mcpp metrics`.
#[derive(Clone, Debug, Args)]
#[command(after_help = EXAMPLES, mut_arg("host", one_host), mut_arg("zone", |arg| arg.hide(true)))]
#[command(mut_arg("inputs", |arg| arg.help(INPUTS_HELP)))]
pub struct MetricsArgs {
    #[command(flatten)]
    input: InputFlags,
    /// Output format. Default: text on a terminal, else prometheus.
    #[arg(long, visible_alias = "output", value_enum)]
    pub format: Option<MetricsOutput>,
    /// Data directory of `mcpp run`, used to find running pipelines and their counts.
    #[arg(long, value_name = "DIR")]
    pub data_dir: Option<PathBuf>,
    /// Show the per-minute history recorded by `mcpp monitor` or `mcpp run` instead of current values: 1h, 24h, 7d.
    #[arg(long, value_name = "TIME", value_parser = parse_interval, conflicts_with_all = ["since", "until", "where_", "probe", "serve", "label", "project"])]
    pub duration: Option<Duration>,
    /// Probe in a session, like an MCP client; with --serve, every 30 seconds. That lists the tools of every server, but can break one that has only one session.
    #[arg(long)]
    pub probe: bool,
    /// Serve metrics for Prometheus at http://ADDRESS/metrics; 8000 is loopback, and :8000 every interface.
    #[arg(long, value_name = "ADDRESS", value_parser = ListenAddress::parse_flag, conflicts_with_all = ["until", "where_"])]
    pub serve: Option<SocketAddr>,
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
    #[value(alias = "table")]
    Text,
}

impl MetricsArgs {
    /// The selection of a command line that names no files.
    fn to_selection(&self) -> Selection {
        let kind = &self.input.engine.kind;
        let exclude = if kind.is_cluster() { Vec::new() } else { kind.exclude_container.clone() };
        Selection { exclude, ..self.input.selection.to_selection(&self.input.inputs) }
    }

    fn format(&self) -> MetricsOutput {
        let is_terminal = std::io::stdout().is_terminal();
        self.format.unwrap_or(if is_terminal { MetricsOutput::Text } else { MetricsOutput::Prometheus })
    }
}

/// Writes the metrics, or serves them.
pub fn run(args: &MetricsArgs) -> CommandResult {
    args.input.set_clock(None);
    if args.serve.is_some() && args.format.is_some_and(|format| format != MetricsOutput::Prometheus) {
        return Err(usage("--serve supports only the Prometheus formats; remove --format"));
    }

    let period = args.input.period(unix_now())?;
    let arguments = args.input.arguments(Subject::Deployments);
    if args.input.names_recordings(&arguments) {
        return show_recordings(args, &arguments, period);
    }
    if let Some(duration) = args.duration {
        return trends::run(args, duration);
    }
    engine_flags::block_on(async {
        match args.serve {
            Some(listen) => serve(args, period, listen).await,
            None => show(args, period).await,
        }
    })
}

/// Prints the tool metrics of files, archives or standard input.
fn show_recordings(args: &MetricsArgs, arguments: &Arguments, period: Period) -> CommandResult {
    let flags = &args.input;
    if flags.names_deployments(arguments) {
        let names = if arguments.targets.is_empty() {
            "the selection".to_owned()
        } else {
            arguments.targets.join(", ")
        };
        return Err(usage(format!(
            "{names} would be read as deployments, whose calls the files may repeat; name only one kind"
        )));
    }
    if args.serve.is_some() || args.duration.is_some() || args.probe {
        return Err(usage(
            "--serve, --duration and --probe need deployments; remove the flag to count files",
        ));
    }

    let last = LastMetrics::default();
    let request = flags.request("metrics", arguments, period)?.within(period).count_tools(&last);
    let (outcome, account) = InputReader::new()?.read(flags, flags.check(request)?)?;

    let mut counted = last.snapshot();
    let carriers = outcome.carriers();
    for family in &mut counted.families {
        family.series.retain(|series| !deployment_of(series).is_some_and(|name| carriers.contains(&name)));
    }
    let tools = ToolsByDeployment::from_snapshot(&counted);
    let servers = tools.to_deployments();
    let rows = servers.iter().map(|deployment| MetricsRow { deployment, health: None });
    let text = MetricsView { rows: rows.collect(), tools }.render(args.format(), || counted.clone());
    if !account.is_whole() {
        print_notice("the counts are partial: not all of the input was read");
    }
    Ok(print_data(&text).max(account.exit_code()))
}

async fn serve(args: &MetricsArgs, period: Period, listen: SocketAddr) -> CommandResult {
    let since = period.since.unwrap_or(unix_now());
    let flags = args.input.one_backend()?;
    let engine = flags.to_choice()?;
    let wanted = args.to_selection();
    let backend = flags.connect().await?;
    let (selection, existing) = deployments::select_by(&backend, &wanted).await?;
    if existing.is_empty() {
        deployments::hints::explain_empty(&backend, "metrics", args.format == Some(MetricsOutput::Text))
            .await;
    }
    let settings = args.input.selection.to_source(&selection.to_targets());
    let source = backend_source(&engine, Some(since), settings);
    let probes = if args.probe { ProbeSettings::with_sessions() } else { ProbeSettings::harmless() };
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
    Ok(report_watcher(&exporter.serve(&existing).await?))
}

async fn show(args: &MetricsArgs, period: Period) -> CommandResult {
    let flags = args.input.one_backend()?;
    let engine = flags.to_choice()?;
    let backend = flags.connect().await.map_err(|error| explain_paths(error, &args.input.inputs))?;
    let pipelines = counting::pipelines(args)?;
    let mut all = backend.list().await.map_err(fail)?;
    all.extend(counted_stand_ins(&pipelines));
    let choice = args.to_selection().resolve(&all).map_err(describe_misses)?;
    let chosen = deployments::filter_selected(all, &choice);
    if chosen.is_empty() {
        deployments::hints::explain_empty(&backend, "metrics", args.format == Some(MetricsOutput::Text))
            .await;
    }
    let mut tracker = HealthTracker::read(&engine, &chosen, Thresholds::default(), None)
        .with_data_dir(args.data_dir.as_deref());
    let collector = StatusCollector::start(&backend).await;
    let probes = if args.probe { ProbeSettings::with_sessions() } else { ProbeSettings::harmless_once() };
    let prober = probes.to_prober(&backend).map_err(fail)?;
    let calls = counting::count(args, &engine, period, &chosen, &pipelines).await?;
    let statuses = tracker.assess_once(&collector, chosen, Some(&prober), true).await;

    let rows =
        statuses.iter().map(|health| MetricsRow { deployment: &health.deployment, health: Some(health) });
    let view = MetricsView { rows: rows.collect(), tools: ToolsByDeployment::from_snapshot(&calls.counted) };
    let text = view.render(args.format(), || {
        let mut all = container_metrics::snapshot(&statuses);
        all.merge(calls.counted.clone());
        if backend.has_unix_socket() {
            all.families.extend(crate::watch::exporter::host_metrics::measure(&statuses));
        }
        all
    });
    Ok(print_data(&text).max(calls.account.exit_code()))
}
