//! `mcpp alerts export`: writes configuration files for Prometheus and Alertmanager.

use std::fs;
use std::path::PathBuf;

use clap::Args;

use crate::cli::alert_files::AlertFiles;
use crate::cli::{CommandResult, DONE, fail, print, print_notice};
use crate::watch::alerts::export::to_prometheus;

#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  mcpp alerts export alerts.yaml --dir prometheus")]
pub(super) struct ExportArgs {
    /// Alerts files. Without any, export the default rules.
    #[arg(value_name = "FILE")]
    paths: Vec<PathBuf>,
    #[command(flatten)]
    files: AlertFiles,
    /// Write mcpp.rules.yml and alertmanager.yml to this directory.
    #[arg(long, value_name = "DIR", default_value = ".")]
    dir: PathBuf,
    /// Overwrite existing files.
    #[arg(long)]
    force: bool,
}

pub(super) fn run(args: &ExportArgs) -> CommandResult {
    let config = args.files.with(&args.paths).load()?;
    let receivers = config.notify.to_alertmanager();
    let rules = to_prometheus(&config, receivers.needs_watchdog);
    let files =
        [(args.dir.join("mcpp.rules.yml"), rules.yaml), (args.dir.join("alertmanager.yml"), receivers.yaml)];
    if let Some((path, _)) = files.iter().find(|(path, _)| path.exists() && !args.force) {
        return Err(fail(format!(
            "{} exists; use --force to overwrite it, or another --dir",
            path.display()
        )));
    }
    for (path, text) in files {
        let written = fs::create_dir_all(&args.dir).and_then(|()| fs::write(&path, text));
        written.map_err(|cause| fail(format!("cannot write {}: {cause}", path.display())))?;
        print(&format!("{}\n", path.display()));
    }
    rules.notes.iter().chain(&receivers.notes).for_each(|note| print_notice(note));
    Ok(DONE)
}
