//! `mcpp backup`: writes deployments to an archive, or verifies one.

use std::path::{Path, PathBuf};

use std::sync::Arc;

use clap::Args;
use mcpp::containers::SharedBackend;

use super::deployments::selection::SelectionFlags;
use super::engine_flags::EngineFlags;
use super::{CommandResult, DONE, FAILED, changes, deployments, fail, print};
use crate::deploy::Intent;
use crate::deploy::archive::Archive;
use crate::deploy::backup::BackupRequest;
use crate::deploy::manifest::Consistency;
use crate::deploy::template::custom_dir;
use mcpp::base::text::human::{blank_controls, bytes};
use mcpp::base::wording::count;
use mcpp::containers::select::Selection;

const EXAMPLES: &str = "\
Examples:
  mcpp backup --output backup-$(date +%Y%m%d).tar.gz
  mcpp backup demo-prod --include-data --pause
  mcpp backup --verify backup-20250127.tar.gz

The archive has the deployments' secrets, so only its owner may read it. It has no images.";

/// Arguments of `mcpp backup`.
#[derive(Clone, Debug, Args)]
#[command(after_help = EXAMPLES)]
pub struct BackupArgs {
    /// Whole deployment names, patterns, ids, templates or groups. Default: every deployment, and the custom templates.
    #[arg(value_name = "TARGET")]
    names: Vec<String>,
    #[command(flatten)]
    selection: SelectionFlags,
    /// Also store the files of the deployments' mounts and volumes.
    #[arg(long)]
    include_data: bool,
    /// Freeze the containers that use the data while it is read. Default: only if it changes during a first copy.
    #[arg(long, requires = "include_data")]
    pause: bool,
    /// Store data that changes during the copy, and mark the backup as inconsistent, instead of freezing or failing.
    #[arg(long, requires = "include_data")]
    allow_changes: bool,
    /// Check this backup instead of writing one. It needs no container engine.
    #[arg(long, value_name = "FILE", conflicts_with_all = ["names", "include_data", "output"])]
    verify: Option<PathBuf>,
    /// Write or replace this file. Default: ~/.mcp/backups/backup-DATE-TIME-ID.tar.gz.
    #[arg(long, short, value_name = "FILE")]
    output: Option<PathBuf>,
    #[command(flatten)]
    engine: EngineFlags,
}

/// Writes the backup and prints its name.
pub fn run(args: &BackupArgs) -> CommandResult {
    if let Some(path) = &args.verify {
        return verify(path);
    }
    changes::run(&args.engine, Intent::Read, false, async |deployer| {
        let selection = Selection { is_exact: true, ..args.selection.to_selection(&args.names) };
        let is_of_everything = selection.all && selection.labels.is_empty() && selection.projects.is_empty();
        let request = BackupRequest {
            deployments: deployments::select_by(
                &(Arc::new(deployer.client.clone()) as SharedBackend),
                &selection,
            )
            .await?
            .1,
            is_of_everything,
            templates: custom_dir().filter(|_| is_of_everything),
            includes_data: args.include_data,
            pauses: args.pause,
            allows_changes: args.allow_changes,
            output: args.output.clone().unwrap_or_else(|| deployer.host.new_backup_path()),
        };
        let summary = deployer.backup(&request).await?;
        let name = blank_controls(&request.output.to_string_lossy());
        let data = match args.include_data {
            true => format!("with {} of data", bytes(summary.data_bytes)),
            false => "without data".to_owned(),
        };
        let deployments = count(summary.deployments as u64, "deployment");
        Ok((format!("{name} ({}) holds {deployments} {data}\n", bytes(summary.size)), DONE))
    })
}

/// Reads a backup to its end, and prints what it holds.
fn verify(path: &Path) -> CommandResult {
    let archive = Archive::open(path, &|_| Ok(())).map_err(fail)?;
    let manifest = &archive.manifest;
    let mut lines = vec![format!("{} is intact, and was made at {:.19}Z", path.display(), manifest.created)];
    lines
        .extend(manifest.containers.iter().map(|spec| format!("  {} ({})", spec.name, spec.image.reference)));
    let sizes = manifest.mounts().zip(&archive.sections);
    lines.extend(sizes.map(|(source, summary)| format!("  {source} ({})", bytes(summary.bytes))));
    lines.push(manifest.describe_data().to_owned());
    let code = if manifest.consistency == Some(Consistency::Changed) { FAILED } else { DONE };
    Ok(code.max(print(&lines.iter().map(|line| blank_controls(line) + "\n").collect::<String>())))
}
