//! `mcpp alerts`: shows the current alerts, and checks, tests and exports rules.

use super::CommandResult;
use clap::{Args, Subcommand};

mod backtest;
mod check;
mod export;
mod incidents;
mod list;
mod send_test;
mod silence;

const EXAMPLES: &str = "\
Examples:
  mcpp alerts
  mcpp alerts --since 7d
  mcpp alerts silence github/create_issue 1h
  mcpp alerts check alerts.yaml health-check.json
  mcpp alerts test alerts.yaml export.ndjson
  mcpp alerts export alerts.yaml --dir prometheus";

/// Arguments of `mcpp alerts`.
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES, args_conflicts_with_subcommands = true)]
pub struct AlertsArgs {
    #[command(subcommand)]
    command: Option<AlertsCommand>,
    #[command(flatten)]
    list: list::AlertListArgs,
}

#[derive(Debug, Subcommand)]
enum AlertsCommand {
    /// Validate alerts files without running them.
    Check(check::AlertCheckArgs),
    /// Show which alerts and messages recorded logs would have caused.
    Test(Box<backtest::BacktestArgs>),
    /// Write the rules for Prometheus and the receivers for Alertmanager.
    Export(export::ExportArgs),
    /// Add, remove or list silences.
    Silence(silence::SilenceArgs),
    /// Send a test alert to receivers.
    SendTest(send_test::SendTestArgs),
}

/// Runs the command and returns its exit code.
pub fn run(args: &AlertsArgs) -> CommandResult {
    match &args.command {
        None => list::run(&args.list),
        Some(AlertsCommand::Check(args)) => check::run(args),
        Some(AlertsCommand::Test(args)) => backtest::run(args),
        Some(AlertsCommand::Export(args)) => export::run(args),
        Some(AlertsCommand::Silence(args)) => silence::run(args),
        Some(AlertsCommand::SendTest(args)) => send_test::run(args),
    }
}
