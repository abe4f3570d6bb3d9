//! `mcpp alerts test`: runs the rules over recorded logs.

use std::path::PathBuf;

use clap::Args;
use serde_json::json;
use tokio::sync::watch;

use crate::activity::log_counts::LogCounts;
use crate::alerts::backtest::{self, BacktestEntry};
use crate::alerts::config::AlertsConfig;
use crate::cli::alert_files::{AlertFiles, counting_plan};
use crate::cli::run_report::report;
use crate::cli::timeline::{TimelineFormat, local_time};
use crate::cli::{CommandError, CommandResult, DONE, FAILED, fail, print_notice};
use crate::engine::{self, EngineOptions};
use crate::telemetry::error_chain;

const EXAMPLES: &str = "\
Examples:
  mcpp logs --all --since 24h --format json > export.ndjson
  mcpp alerts test alerts.yaml --on export.ndjson";

#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(super) struct BacktestArgs {
    /// Alerts files. Without any, test the default rules.
    #[arg(value_name = "FILE")]
    paths: Vec<PathBuf>,
    /// Read these exports or log files; `-` reads standard input.
    #[arg(long, value_name = "PATH", required = true, num_args = 1..)]
    on: Vec<String>,
    #[command(flatten)]
    files: AlertFiles,
    /// Output format.
    #[arg(long, value_enum, default_value = "text")]
    format: TimelineFormat,
}

pub(super) fn run(args: &BacktestArgs) -> CommandResult {
    let config = args.files.with(&args.paths).load()?;
    let recording = read_recording(&args.on, &config)?;
    let (mut fired, mut messages) = (0, 0);
    let summary = backtest::run(config, recording, |entry| match entry {
        BacktestEntry::Transition(transition) => {
            fired += usize::from(transition.alert.ends_at.is_none());
            args.format.print_transition(&transition);
        }
        BacktestEntry::Message(message) => {
            messages += 1;
            args.format.print_message(&message);
        }
    });
    let summary = summary
        .ok_or_else(|| fail("no record has a time; export the logs with `mcpp logs --format json`"))?;
    summary.problems.iter().for_each(|problem| print_notice(problem));
    if !summary.skipped.is_empty() {
        print_notice(&format!("not tested, because logs lack their input: {}", summary.skipped.join(", ")));
    }
    let (start, end, left) = (local_time(summary.span.0), local_time(summary.span.1), summary.still_firing);
    print_notice(&format!("{start} to {end}: {fired} fired, {left} still firing, {messages} would be sent"));
    Ok(DONE)
}

fn read_recording(paths: &[String], config: &AlertsConfig) -> Result<LogCounts, CommandError> {
    let source = if paths == ["-"] { json!({ "stdin": {} }) } else { json!({ "file": { "paths": paths } }) };
    let mut plan = counting_plan(&source)?;
    let handoff = plan.add_alerts(config.clone(), true).handoff;
    let options = EngineOptions { once: true, fail_fast: true, ..EngineOptions::default() };
    let outcome =
        engine::run(plan, options, &watch::channel(false).0).map_err(|error| fail(&error_chain(&error)))?;
    if report(&outcome) != DONE {
        return Err(CommandError::reported(FAILED));
    }
    let recording = handoff.take_recording();
    if recording.dropped > 0 {
        return Err(fail("the recording has too many windows and groups; export a shorter period"));
    }
    if recording.untimed > 0 {
        print_notice(&format!(
            "records without a time, such as damaged lines of an export: {}; \
             each counts at the time of the record before it, if there is one",
            recording.untimed
        ));
    }
    Ok(recording)
}
