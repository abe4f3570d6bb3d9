//! `mcpp alerts check`: validates alerts files.

use std::path::PathBuf;

use clap::Args;

use crate::cli::alert_files::AlertFiles;
use crate::cli::check::CheckFormat;
use crate::cli::diagnostics::print_report;
use crate::cli::{BAD_FILE, CommandResult, print};

#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  mcpp alerts check alerts.yaml health-check.json")]
pub(super) struct AlertCheckArgs {
    /// Files that one monitor reads together: alerts.yaml, health-check.json, alert-config.json.
    #[arg(value_name = "FILE", required_unless_present_any = ["config", "alerts", "alert_config"])]
    paths: Vec<PathBuf>,
    #[command(flatten)]
    files: AlertFiles,
    /// Output format.
    #[arg(long, value_enum, default_value = "text")]
    format: CheckFormat,
}

pub(super) fn run(args: &AlertCheckArgs) -> CommandResult {
    let (config, report) = args.files.with(&args.paths).check()?;
    let mut out = String::new();
    match args.format {
        CheckFormat::Json => out = format!("{:#}\n", report.to_json()),
        CheckFormat::Text => print_report(&report),
    }
    if args.format == CheckFormat::Text && !report.has_errors() {
        out.extend(report.files.all().iter().map(|file| format!("{}: good\n", file.name)));
        out += &format!("{}\n", config.describe());
    }
    let printed = print(&out);
    Ok(if report.has_errors() { BAD_FILE } else { printed })
}
