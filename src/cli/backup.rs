//! `mcpp backup`: writes deployments to an archive.

use std::path::PathBuf;

use clap::Args;

use super::deployments::selection::SelectionFlags;
use super::engine_flags::EngineFlags;
use super::{CommandResult, DONE, changes, deployments};
use crate::deploy::backup::BackupRequest;
use crate::deploy::template::custom_dir;
use crate::output::human::{blank_controls, bytes};

const EXAMPLES: &str = "\
Examples:
  mcpp backup --output backup-$(date +%Y%m%d).tar.gz
  mcpp backup demo-prod --include-data --pause

The archive has the deployments' secrets, so only its owner may read it. It has no images.";

/// Arguments of `mcpp backup`.
#[derive(Clone, Debug, Args)]
#[command(after_help = EXAMPLES)]
pub struct BackupArgs {
    /// Deployment names, patterns, ids, templates or groups. Default: every deployment, and the custom templates.
    #[arg(value_name = "TARGET")]
    names: Vec<String>,
    #[command(flatten)]
    selection: SelectionFlags,
    /// Also store the files of the deployments' mounts and volumes.
    #[arg(long)]
    include_data: bool,
    /// Freeze the containers that use the data while it is read.
    #[arg(long, requires = "include_data")]
    pause: bool,
    /// Write or replace this file. Default: ~/.mcp/backups/backup-DATE-TIME-ID.tar.gz.
    #[arg(long, short, value_name = "FILE")]
    output: Option<PathBuf>,
    #[command(flatten)]
    engine: EngineFlags,
}

/// Writes the backup and prints its name.
pub fn run(args: &BackupArgs) -> CommandResult {
    changes::run(&args.engine, false, async |deployer| {
        let selection = args.selection.to_selection(&args.names);
        let is_of_everything = selection.all && selection.labels.is_empty() && selection.projects.is_empty();
        let request = BackupRequest {
            deployments: deployments::select_by(&deployer.client, &selection).await?.1,
            is_of_everything,
            templates: custom_dir().filter(|_| is_of_everything),
            includes_data: args.include_data,
            pauses: args.pause,
            output: args.output.clone().unwrap_or_else(|| deployer.host.new_backup_path()),
        };
        let summary = deployer.backup(&request).await?;
        let (name, count) = (blank_controls(&request.output.to_string_lossy()), summary.deployments);
        let data = match args.include_data {
            true => format!("with {} of data", bytes(summary.data_bytes)),
            false => "without data".to_owned(),
        };
        let plural = if count == 1 { "" } else { "s" };
        Ok((format!("{name} ({}) holds {count} deployment{plural} {data}\n", bytes(summary.size)), DONE))
    })
}
