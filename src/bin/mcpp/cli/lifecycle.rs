//! `mcpp stop`, `mcpp start` and `mcpp restart`.

use std::io::IsTerminal;
use std::sync::Arc;
use std::time::Duration;

use clap::Args;

use super::changes::{self, Terminal, report_launched};
use super::deployments::selection::SelectionFlags;
use super::engine_flags::{self, EngineFlags};
use super::status::parse_seconds;
use super::{CommandError, CommandResult, DONE, deployments, fail, print, print_notice, print_to_stderr};
use crate::deploy::host::Host;
use crate::deploy::lifecycle::{Chosen, StopOptions};
use crate::deploy::{Deployer, Intent};
use mcpp::base::net::tasks;
use mcpp::base::text::human::blank_controls;
use mcpp::containers::Client;
use mcpp::containers::select::Selection;

const STOP_EXAMPLES: &str = "\
Examples:
  mcpp stop demo-prod
  mcpp stop --template demo --remove
  mcpp stop --all --force

A server receives SIGTERM, and is killed after the timeout. Its container and its log stay unless --remove is given.
A group's name, its template or its balancer stops the whole group.";

const START_EXAMPLES: &str = "\
Examples:
  mcpp start demo-prod
  mcpp restart --template demo --force

The command ends when each server answers tools/list. A group's replicas restart one at a time.";

/// The flags that name the deployments.
#[derive(Clone, Debug, Args)]
struct TargetFlags {
    /// Whole deployment names, patterns, ids, templates or groups, or `all`.
    #[arg(value_name = "TARGET", required_unless_present_any = ["all", "template", "label", "project"], conflicts_with = "all")]
    names: Vec<String>,
    #[command(flatten)]
    selection: SelectionFlags,
    /// Select the deployments of this template.
    #[arg(long, conflicts_with = "all")]
    template: Option<String>,
    /// Do not ask before stopping several deployments.
    #[arg(long)]
    force: bool,
    /// List the deployments, and change nothing.
    #[arg(long)]
    dry_run: bool,
}

/// Arguments of `mcpp stop`.
#[derive(Clone, Debug, Args)]
#[command(after_help = STOP_EXAMPLES)]
pub struct StopArgs {
    #[command(flatten)]
    targets: TargetFlags,
    /// Kill a server that has not exited after this time.
    #[arg(long, value_name = "TIME", default_value = "30s", value_parser = parse_seconds)]
    timeout: Duration,
    /// Also remove the containers and their logs. Their data stays.
    #[arg(long)]
    remove: bool,
    #[command(flatten)]
    engine: EngineFlags,
}

/// Arguments of `mcpp start` and `mcpp restart`.
#[derive(Clone, Debug, Args)]
#[command(after_help = START_EXAMPLES)]
pub struct StartArgs {
    #[command(flatten)]
    targets: TargetFlags,
    /// Wait this long for each server to answer.
    #[arg(long, value_name = "TIME", default_value = "60s", value_parser = parse_seconds)]
    timeout: Duration,
    #[command(flatten)]
    engine: EngineFlags,
}

impl TargetFlags {
    async fn choose(&self, client: &Client) -> Result<Chosen, CommandError> {
        let mut targets = self.names.clone();
        targets.extend(self.template.iter().map(|template| format!("template:{template}")));
        let mut selection = Selection { is_exact: true, ..self.selection.to_named(&targets) };
        if targets == ["all"] {
            (selection.all, selection.targets) = (true, Vec::new());
        }
        let all = client.containers(false).await.map_err(fail)?;
        if self.selection.all {
            deployments::hints::explain_selection(&selection, &all);
        }
        let selected = deployments::filter_selected(all.clone(), &deployments::resolve(&selection, &all)?);
        Ok(Chosen::new(&selection, selected, all))
    }

    /// Returns the output of a dry run. Otherwise asks before several deployments are interrupted.
    fn preview(&self, chosen: &Chosen, verb: &str, interrupts: bool) -> Result<Option<String>, CommandError> {
        let names = Vec::from_iter(chosen.containers.iter().map(|one| blank_controls(&one.name)));
        if self.dry_run {
            return Ok(Some(names.iter().map(|name| format!("would {verb} {name}\n")).collect()));
        }
        let names = names.join(", ");
        if interrupts && chosen.are_several() && !self.force && !confirm(&format!("{verb} {names}?")) {
            return Err(fail(format!("nothing was stopped; add --force to {verb} {names}")));
        }
        Ok(None)
    }
}

/// Stops the deployments, and prints a line for each.
pub fn stop(args: &StopArgs) -> CommandResult {
    // Signals keep their default action: the engine completes a stop that has begun.
    tasks::block_on(&engine_flags::runtime()?, async {
        let options = StopOptions { timeout: args.timeout, removes: args.remove };
        let mut deployer =
            Deployer::for_groups(args.engine.connect().await?, Arc::new(Terminal::default()), false);
        // Settling a killed command later could start these servers again. Without a home there is no journal.
        if let Ok(host) = Host::current(deployer.client.address().is_local())
            && !args.targets.dry_run
        {
            deployer.host = host;
            deployer.recover().await;
        }
        let mut chosen = args.targets.choose(&deployer.client).await?;
        chosen.containers.retain(|one| options.affects(one));
        if chosen.containers.is_empty() {
            print_notice("no selected deployment is running");
            return Ok(DONE);
        }
        if let Some(plan) = args.targets.preview(&chosen, options.verb(), true)? {
            return Ok(print(&plan));
        }
        let mut code = DONE;
        let stopped = deployer.stop_all(&chosen, options, |name, outcome| {
            code = code.max(match outcome {
                Ok(outcome) => print(&format!("{} {outcome}\n", blank_controls(name))),
                Err(error) => CommandError::from(error).print(),
            });
        });
        stopped.await?;
        Ok(code)
    })
}

/// Starts or restarts the deployments, and prints a line for each.
pub fn start(args: &StartArgs, restarts: bool) -> CommandResult {
    changes::run(&args.engine, Intent::Change, args.targets.dry_run, async |deployer| {
        let mut chosen = args.targets.choose(&deployer.client).await?;
        chosen.containers.retain(|one| !one.is_standby() && !one.is_one_call());
        if chosen.containers.is_empty() {
            return Err(fail("no deployment is selected; see `mcpp list`"));
        }
        if let Some(plan) =
            args.targets.preview(&chosen, if restarts { "restart" } else { "start" }, restarts)?
        {
            return Ok((plan, DONE));
        }
        Ok(report_launched(&deployer.start_chosen(&chosen, restarts, args.timeout).await?))
    })
}

/// Asks on a terminal; elsewhere the answer is no.
fn confirm(question: &str) -> bool {
    let (stdin, mut answer) = (std::io::stdin(), String::new());
    if !stdin.is_terminal() {
        return false;
    }
    print_to_stderr(&format!("{question} [y/N] "));
    stdin.read_line(&mut answer).is_ok() && matches!(answer.trim().to_lowercase().as_str(), "y" | "yes")
}
