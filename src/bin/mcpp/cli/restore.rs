//! `mcpp restore`: creates deployments and their data from a backup.

use std::path::PathBuf;
use std::time::Duration;

use clap::Args;

use super::changes::{self, plan_text, report_launched};
use super::engine_flags::EngineFlags;
use super::status::parse_seconds;
use super::terminal::terminal_width;
use super::{CommandError, CommandResult, DONE, FAILED};
use crate::deploy::restore::{Recovered, RestoreOptions};
use crate::deploy::secrets::mask;
use crate::deploy::template::custom_dir;
use crate::deploy::{DeployError, Intent};
use mcpp::base::text::human::table::{TableCell, framed};

const EXAMPLES: &str = "\
Examples:
  mcpp restore backup-20250127.tar.gz --dry-run
  mcpp restore backup-20250127.tar.gz demo-prod --force
  mcpp restore --disaster-recovery --cluster-config

The whole archive is verified first. A deployment that then fails to start stays and is reported. If it would replace
one that works, every change is undone instead.";

/// Arguments of `mcpp restore`.
#[derive(Clone, Debug, Args)]
#[command(after_help = EXAMPLES)]
pub struct RestoreArgs {
    /// The backup. Default with --disaster-recovery: the newest intact backup of everything, among ~/.mcp/backups and
    /// ./backup-*.tar.gz, with the newest data among them.
    #[arg(value_name = "FILE", required_unless_present = "is_disaster_recovery")]
    file: Option<PathBuf>,
    #[command(flatten)]
    options: RestoreOptions,
    /// Wait this long for each server to answer.
    #[arg(long, value_name = "TIME", default_value = "60s", value_parser = parse_seconds)]
    timeout: Duration,
    /// Verify the backup and print the plan, and change nothing.
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    engine: EngineFlags,
}

/// Verifies the backup, and prints or applies the plan.
pub fn run(args: &RestoreArgs) -> CommandResult {
    let mut options = RestoreOptions { templates_dir: custom_dir(), ..args.options.clone() };
    changes::run(&args.engine, Intent::Restore, args.dry_run, async |deployer| {
        let (archive, others) = match &args.file {
            Some(path) => (deployer.verify(path).await?, Vec::new()),
            None => deployer.find_newest().await?,
        };
        deployer.reporter.notice(&format!(
            "using {}, made at {:.19}Z",
            archive.path.display(),
            archive.manifest.created
        ));
        let filled = deployer.fill_from(&archive, &others, &mut options, args.dry_run).await?;
        if args.dry_run {
            let (mut plan, problems) = deployer.plan_restore(&archive, &options, &[]).await?.into_single();
            plan.extend(filled);
            if !problems.is_empty() && !options.is_disaster_recovery {
                return Err(DeployError::Refused(problems).into());
            }
            plan.notes.iter().chain(&problems).for_each(|note| deployer.reporter.notice(note));
            return Ok((plan_text(&plan, &[]), if problems.is_empty() { DONE } else { FAILED }));
        }
        if options.is_disaster_recovery {
            let (recovered, data_error) = deployer.recover_disaster(&archive, &options, args.timeout).await?;
            return Ok(report(recovered, data_error));
        }
        Ok(report_launched(&deployer.restore(&archive, &options, args.timeout).await?))
    })
}

/// Prints the errors of a disaster recovery, and returns its table and exit code.
fn report(recovered: Vec<Recovered>, data_error: Option<DeployError>) -> (String, u8) {
    let mut code = data_error.map_or(DONE, |error| CommandError::from(error).print());
    let mut rows = Vec::new();
    for Recovered { name, outcome } in recovered {
        let state = outcome.unwrap_or_else(|error| {
            let state =
                if matches!(error, DeployError::NotReady { .. }) { "does not serve" } else { "is missing" };
            code = CommandError::from(error).print();
            format!("{state}; see the error above")
        });
        rows.push(vec![TableCell::new(&name), TableCell::new(&mask(&state))]);
    }
    (framed(&["Deployment", "State"], &rows, &[1], terminal_width(), false), code)
}
