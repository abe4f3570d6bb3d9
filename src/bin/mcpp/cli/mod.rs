//! The command line: one module per command, each of which loads, calls and prints. It uses every wing, and none uses it.

mod alert_files;
pub mod alerts;
pub mod analyze;
pub mod analyze_performance;
pub mod backup;
pub mod benchmark;
pub mod bundle;
mod changes;
pub mod check;
pub mod completions;
pub mod dashboard;
pub mod deploy;
mod deployments;
mod diagnostics;
pub mod dlq;
pub mod doctor;
pub mod engine_flags;
mod env_vars;
mod error;
pub mod healthcheck;
mod help;
pub mod import;
pub mod init;
pub mod inputs;
mod kubectl_flags;
pub mod lifecycle;
pub mod list;
pub mod logs;
pub mod mcp;
pub mod metrics;
pub mod monitor;
pub mod overview;
mod printing;
mod progress;
pub mod query;
pub mod relay;
pub mod restore;
pub mod rollouts;
mod rules_files;
pub mod run;
mod run_report;
mod server_flags;
pub mod sessions;
mod signals;
pub mod spool;
pub mod status;
mod status_thread;
pub mod tap;
mod terminal;
pub mod test;
mod timeline;
pub mod tools;
mod web;

use std::ffi::OsString;
use std::path::{Path, PathBuf};

use clap::{ArgMatches, Args, Command, CommandFactory, FromArgMatches, Parser, Subcommand};

use error::{CommandError, CommandResult, fail, usage};
use mcpp::base::lexer::controls;
use mcpp::mcp::relay::child;
use mcpp::pipeline::checkpoint::locations;
use printing::{init_logging, print, print_data, print_notice, print_painted, print_to_stderr};

pub use mcpp::pipeline::engine::exit_code::{DONE, FAILED, INTERRUPTED, UNDELIVERED};

/// Invalid command line.
pub const USAGE: u8 = 2;
/// Invalid pipeline file.
pub const BAD_FILE: u8 = 78;

const EXAMPLES: &str = "\
Examples:
  mcpp logs --all --follow
  mcpp status --watch
  mcpp init opensearch > mcpp.yaml && mcpp run

Flags fall back to environment variables: MCPP_SINCE for --since, MCPP_LOGS_FORMAT for --format of `mcpp logs`.
Enable a switch with 1, true, yes or on; separate multiple values with newlines.";

/// Find the tool calls and errors in the logs of MCP servers, and forward those logs.
#[derive(Debug, Parser)]
#[command(name = "mcpp", version,  max_term_width = 100, after_help = EXAMPLES)]
struct Cli {
    #[command(flatten)]
    global: GlobalArgs,
    #[command(subcommand)]
    command: Option<CliCommand>,
}

/// Flags shared by all commands.
#[derive(Clone, Debug, Args)]
struct GlobalArgs {
    /// Set the level of mcpp's own log on stderr: error, warn, info, debug, trace, or a filter such as
    /// `mcpp::sources=debug`.
    #[arg(long, global = true, value_name = "LEVEL")]
    log: Option<String>,
    /// Also recognise the tool calls and secrets that this rules file describes; repeatable. Default: ./mcpp-rules.yaml,
    /// else ~/.config/mcpp/rules.yaml, else /etc/mcpp/rules/*.yaml.
    #[arg(long, global = true, value_name = "FILE")]
    rules: Vec<PathBuf>,
}

#[derive(Debug, Subcommand)]
enum CliCommand {
    /// Show, filter and follow the logs of containers or files.
    Logs(Box<logs::LogsArgs>),
    /// Report on the tools, errors and exits in exported or live logs.
    Analyze(Box<analyze::AnalyzeArgs>),
    /// Filter, group and sort log records with a query.
    Query(Box<query::QueryArgs>),
    /// List the sessions of clients, or show the calls of one.
    Sessions(Box<sessions::SessionsArgs>),
    /// Let an assistant ask about the servers, as an MCP server over stdio.
    Mcp(Box<mcp::McpArgs>),
    /// Print a ready-made pipeline file.
    Init(init::InitArgs),
    /// Run a pipeline file.
    Run(run::RunArgs),
    /// Validate a pipeline, alerts or rules file without running it.
    Check(check::CheckArgs),
    /// Run the tests in a pipeline file.
    Test(test::TestArgs),
    /// Show the events after a stage of a running pipeline.
    Tap(tap::TapArgs),
    /// Convert a Filebeat configuration to a pipeline file.
    Import(import::ImportArgs),
    /// List the MCP deployments of a container engine.
    List(list::ListArgs),
    /// List the MCP deployments in the platform's format.
    ListDeployments(list::ListDeploymentsArgs),
    /// Show the health, CPU and memory usage of deployments.
    Status(Box<status::StatusArgs>),
    /// Watch all deployments in a full-screen view, worst first.
    Dashboard(dashboard::DashboardArgs),
    /// List the tools that a deployment offers.
    Tools(tools::ToolsArgs),
    /// Print deployment and tool metrics, or serve them to Prometheus.
    Metrics(Box<metrics::MetricsArgs>),
    /// Check whether logs show tool calls, and suggest fixes.
    Doctor(doctor::DoctorArgs),
    /// Find a deployment's slow tools and tight limits.
    AnalyzePerformance(analyze_performance::PerformanceArgs),
    /// Measure repeated calls of a deployment's tools.
    Benchmark(benchmark::BenchmarkArgs),
    /// Run a stdio server and log each of its tool calls.
    Wrap(relay::WrapArgs),
    /// Forward HTTP to a server and log each of its tool calls.
    Proxy(Box<relay::ProxyArgs>),
    /// Write a folder from which `wrap` and `proxy` run in any Linux image.
    Bundle(bundle::BundleArgs),
    /// Evaluate alert rules, notify, and repair deployments.
    Monitor(Box<monitor::MonitorArgs>),
    /// Show the current alerts, or check, test and export rules.
    Alerts(Box<alerts::AlertsArgs>),
    /// Start a server or a group of replicas, and wait until it answers.
    Deploy(Box<deploy::DeployArgs>),
    /// Give all of a group's traffic to its canary or its idle colour.
    Promote(rollouts::PromoteArgs),
    /// End a group's canary, or else return to its previous version.
    Rollback(rollouts::RollbackArgs),
    /// Stop deployments gracefully.
    Stop(lifecycle::StopArgs),
    /// Start stopped deployments, and wait until they answer.
    Start(lifecycle::StartArgs),
    /// Restart deployments, and wait until they answer.
    Restart(lifecycle::StartArgs),
    /// Write deployments and their data to an archive, or verify one.
    Backup(backup::BackupArgs),
    /// Create deployments and their data from a backup.
    Restore(restore::RestoreArgs),
    /// List, show, replay or purge dead letters.
    Dlq(dlq::DlqArgs),
    /// Inspect events spooled to disk.
    Spool(spool::SpoolArgs),
    /// Check the health of a running mcpp.
    Healthcheck(healthcheck::HealthcheckArgs),
    /// Write a shell's completion script to stdout.
    Completions(completions::CompletionsArgs),
    /// Write the manual pages to a directory.
    Man(completions::ManArgs),
}

/// Default filter for mcpp's own log.
const DEFAULT_LOG_FILTER: &str = "warn";

impl CliCommand {
    /// Returns the command's default log filter. Commands with an internal pipeline suppress its warnings.
    fn default_log_filter(&self) -> &'static str {
        match self {
            CliCommand::Status(_)
            | CliCommand::List(_)
            | CliCommand::Metrics(_)
            | CliCommand::Doctor(_)
            | CliCommand::Deploy(_)
            | CliCommand::Promote(_)
            | CliCommand::AnalyzePerformance(_) => {
                "warn,mcpp::sources=error,mcpp::sources::file=warn,mcpp::sources::shared=warn,\
                 mcpp::sources::shared::lifecycle=error,mcpp::engine=error,mcpp::stages=error,mcpp::watch::polls=error"
            }
            // Each read of history would repeat the warnings of its stages.
            CliCommand::Dashboard(args) if args.web.is_set() => {
                "warn,mcpp::sources::docker::unmatched=off,mcpp::stages=error"
            }
            // Log entries would overwrite the screen.
            CliCommand::Dashboard(_) => "off",
            // Log entries would block on a stalled stderr, and split the server's lines.
            CliCommand::Wrap(_) | CliCommand::Proxy(_) => "off",
            // `logs` reports unmatched targets itself.
            CliCommand::Logs(_) | CliCommand::Analyze(_) | CliCommand::Query(_) | CliCommand::Sessions(_) => {
                "warn,mcpp::sources::docker::unmatched=off"
            }
            // The SDK would log each error that it sends.
            CliCommand::Mcp(_) => {
                "warn,rmcp=off,mcpp::sources::docker::unmatched=off,mcpp::watch::polls=error"
            }
            CliCommand::Run(_) => "warn,mcpp::status=info",
            // An alert reports each gap, and omits those of the containers that are no longer selected.
            CliCommand::Monitor(_) => "warn,mcpp::sources::shared::lifecycle=error",
            _ => DEFAULT_LOG_FILTER,
        }
    }

    /// Whether the command finds tool calls. `check` loads the rules files itself, to report on them.
    fn needs_rules(&self) -> bool {
        use CliCommand::{Alerts, Dashboard, Doctor, List, Logs, Metrics, Monitor, Run, Status, Test};
        matches!(
            self,
            Alerts(_)
                | CliCommand::Analyze(_)
                | Dashboard(_)
                | Doctor(_)
                | List(_)
                | Logs(_)
                | Metrics(_)
                | Monitor(_)
                | CliCommand::Query(_)
                | CliCommand::Sessions(_)
                | CliCommand::Mcp(_)
                | Run(_)
                | Status(_)
                | Test(_)
                | CliCommand::AnalyzePerformance(_)
        )
    }
}

/// Runs a command line; returns the exit code. `--version` shows `commit` unless it is empty.
pub fn main(args: impl IntoIterator<Item = OsString>, commit: &str) -> u8 {
    let args: Vec<OsString> = args.into_iter().collect();
    if args.get(1).is_some_and(|first| first == child::EXEC_ARGUMENT) {
        return CommandError::from(child::exec_server(&args[2..])).print();
    }
    let cli = match parse(&args, commit).and_then(|matches| Cli::from_arg_matches(&matches)) {
        Ok(cli) => cli,
        Err(error) => {
            let code = if error.use_stderr() { USAGE } else { DONE };
            // clap quotes an argument as it is, and a pattern of the shell can make one of any file's name.
            if error.use_stderr()
                && args.iter().any(|arg| arg.to_string_lossy().contains(controls::is_control))
            {
                print_to_stderr(&error.render().to_string());
            } else {
                // A closed pipe during --help is not an error.
                drop(error.print());
            }
            if let Some(variable) = env_vars::offending_variable(&error, &args) {
                print_notice(&format!("the value comes from the environment variable {variable}"));
            }
            if let Some(hint) = kubectl_flags::hint(&args) {
                print_notice(&hint);
            }
            return code;
        }
    };
    init_logging(
        cli.global
            .log
            .as_deref()
            .unwrap_or(cli.command.as_ref().map_or(DEFAULT_LOG_FILTER, CliCommand::default_log_filter)),
    );
    // The reader keeps one file open per container, and soft limits are sized for programs that use select(). A
    // relay's server must inherit the original limit.
    if !matches!(cli.command, Some(CliCommand::Wrap(_) | CliCommand::Proxy(_)))
        && let Err(cause) = rlimit::increase_nofile_limit(u64::MAX)
    {
        tracing::debug!(%cause, "cannot raise the open file limit");
    }
    dispatch(cli).unwrap_or_else(CommandError::print)
}

/// Parses a command line. clap returns the help and the version as errors.
fn parse(args: &[OsString], commit: &str) -> Result<ArgMatches, clap::Error> {
    // Laying out the help takes longer than parsing, and only an error shows it.
    if let Ok(matches) = command_without_layout().try_get_matches_from(args) {
        return Ok(matches);
    }

    let mut root = command();
    if !commit.is_empty() {
        root = root.version(format!("{} ({commit})", env!("CARGO_PKG_VERSION")));
    }
    env_vars::parse(root, args)
}

fn dispatch(cli: Cli) -> CommandResult {
    if cli.command.as_ref().is_some_and(CliCommand::needs_rules) {
        rules_files::load(&cli.global.rules)?;
    }
    match cli.command {
        None => overview::run(),
        Some(CliCommand::Logs(args)) => logs::run(&args),
        Some(CliCommand::Analyze(args)) => analyze::run(&args),
        Some(CliCommand::Query(args)) => query::run(&args),
        Some(CliCommand::Sessions(args)) => sessions::run(&args),
        Some(CliCommand::Mcp(args)) => mcp::run(&args),
        Some(CliCommand::Run(args)) => run::run(&args),
        Some(CliCommand::Check(args)) => check::run(&args, &cli.global.rules),
        Some(CliCommand::Test(args)) => test::run(&args),
        Some(CliCommand::Tap(args)) => tap::run(&args),
        Some(CliCommand::Init(args)) => init::run(&args),
        Some(CliCommand::Import(args)) => import::run(&args),
        Some(CliCommand::List(args)) => engine_flags::block_on(list::run(&args)),
        Some(CliCommand::ListDeployments(args)) => engine_flags::block_on(list::run_flat(&args)),
        Some(CliCommand::Status(args)) => status::run(&args),
        Some(CliCommand::Dashboard(args)) => dashboard::run(&args),
        Some(CliCommand::Tools(args)) => engine_flags::block_on(tools::run(&args)),
        Some(CliCommand::Metrics(args)) => metrics::run(&args),
        Some(CliCommand::Doctor(args)) => doctor::run(&args),
        Some(CliCommand::AnalyzePerformance(args)) => engine_flags::block_on(analyze_performance::run(&args)),
        Some(CliCommand::Benchmark(args)) => benchmark::run(&args),
        Some(CliCommand::Wrap(args)) => relay::wrap(&args),
        Some(CliCommand::Proxy(args)) => relay::proxy(&args),
        Some(CliCommand::Bundle(args)) => bundle::run(&args),
        Some(CliCommand::Monitor(args)) => monitor::run(&args),
        Some(CliCommand::Alerts(args)) => alerts::run(&args),
        Some(CliCommand::Deploy(args)) => deploy::run(&args),
        Some(CliCommand::Promote(args)) => rollouts::promote(&args),
        Some(CliCommand::Rollback(args)) => rollouts::rollback(&args),
        Some(CliCommand::Stop(args)) => lifecycle::stop(&args),
        Some(CliCommand::Start(args)) => lifecycle::start(&args, false),
        Some(CliCommand::Restart(args)) => lifecycle::start(&args, true),
        Some(CliCommand::Backup(args)) => backup::run(&args),
        Some(CliCommand::Restore(args)) => restore::run(&args),
        Some(CliCommand::Dlq(args)) => dlq::run(&args),
        Some(CliCommand::Spool(args)) => spool::run(&args),
        Some(CliCommand::Healthcheck(args)) => healthcheck::run(&args),
        Some(CliCommand::Completions(args)) => completions::run(&args),
        Some(CliCommand::Man(args)) => completions::man(&args),
    }
}

/// Builds the clap command, with an `MCPP_` variable for every flag.
pub fn command() -> Command {
    help::lay_out(command_without_layout())
}

fn command_without_layout() -> Command {
    env_vars::bind(Cli::command(), "MCPP_")
}

/// Resolves the data directory of `mcpp run` for other commands. An explicit directory must exist.
fn existing_data_dir(named: Option<&Path>) -> Result<PathBuf, CommandError> {
    if let Some(dir) = named.filter(|dir| !dir.is_dir()) {
        return Err(fail(format!("--data-dir: no such directory {}", dir.display())));
    }
    required_data_dir(named)
}

/// Returns the named data directory, or the default one.
fn required_data_dir(named: Option<&Path>) -> Result<PathBuf, CommandError> {
    locations::data_dir(named)
        .ok_or_else(|| fail("no data directory: HOME is not set; name one with --data-dir"))
}

/// Runs `work` on a detached thread. Exits with an error if the thread cannot be spawned.
fn in_background(work: impl FnOnce() + Send + 'static) {
    if let Err(cause) = std::thread::Builder::new().spawn(work) {
        std::process::exit(fail(format!("cannot spawn a thread: {cause}")).print().into());
    }
}
