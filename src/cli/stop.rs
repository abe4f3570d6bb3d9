//! `mcpp stop`: stops deployments gracefully.

use std::collections::BTreeSet;
use std::io::IsTerminal;
use std::sync::Arc;
use std::time::Duration;

use clap::Args;
use futures_util::StreamExt as _;
use futures_util::future::join_all;

use super::changes::Terminal;
use super::deployments::selection::SelectionFlags;
use super::engine_flags::{self, EngineFlags};
use super::status::parse_seconds;
use super::{CommandResult, DONE, FAILED, deployments, fail, print, print_notice};
use crate::config::units::Interval;
use crate::deploy::Deployer;
use crate::deploy::group::find_balancer;
use crate::output::human::blank_controls;
use crate::platform::group::managed_groups;

use crate::platform::{Client, ClientError, Deployment};

const EXAMPLES: &str = "\
Examples:
  mcpp stop demo-prod
  mcpp stop --template demo --remove
  mcpp stop --all --force

A server receives SIGTERM, and is killed after the timeout. Its container and its log stay unless --remove is given.
A group's name, its template or its balancer stops the whole group.";

/// The exit code of a process that received SIGKILL.
const KILLED: i64 = 137;

/// The number of containers that are stopped at once.
const CONCURRENCY: usize = 64;

/// Arguments of `mcpp stop`.
#[derive(Clone, Debug, Args)]
#[command(after_help = EXAMPLES)]
pub struct StopArgs {
    /// Deployment names, patterns, ids, templates or groups, or `all`.
    #[arg(value_name = "TARGET", required_unless_present_any = ["all", "template", "label", "project"], conflicts_with = "all")]
    names: Vec<String>,
    #[command(flatten)]
    selection: SelectionFlags,
    /// Stop the deployments of this template.
    #[arg(long, conflicts_with = "all")]
    template: Option<String>,
    /// Kill a server that has not exited after this time.
    #[arg(long, value_name = "TIME", default_value = "30s", value_parser = parse_seconds)]
    timeout: Duration,
    /// Also remove the containers and their logs. Their data stays.
    #[arg(long)]
    remove: bool,
    /// Do not ask before stopping several deployments.
    #[arg(long)]
    force: bool,
    /// List the deployments, and change nothing.
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    engine: EngineFlags,
}

impl StopArgs {
    fn verb(&self) -> &'static str {
        if self.remove { "stop and remove" } else { "stop" }
    }
}

/// Stops the deployments, and prints a line for each.
pub fn run(args: &StopArgs) -> CommandResult {
    // Signals keep their default action: the engine completes a stop that has begun.
    engine_flags::runtime()?.block_on(async {
        let client = args.engine.connect().await?;
        let mut targets = args.names.clone();
        targets.extend(args.template.iter().map(|template| format!("template:{template}")));
        let mut selection = args.selection.to_named(&targets);
        if targets == ["all"] {
            (selection.all, selection.targets) = (true, Vec::new());
        }
        let mut chosen = deployments::select_by(&client, &selection).await?.1;
        let list = async || client.containers(false).await.map_err(|error| fail(&error.to_string()));
        let all = list().await?;
        let mut groups = managed_groups(&all);
        groups.retain(|group| match find_balancer(group, &all) {
            Some(balancer) => chosen.iter().any(|one| one.id == balancer.id),
            // No target selects a standby.
            None => {
                selection.labels.is_empty()
                    && selection.projects.is_empty()
                    && (selection.all || targets.contains(group))
                    || chosen.iter().any(|one| one.group() == Some(group))
            }
        });
        let is_in_group = |one: &Deployment| one.group().is_some_and(|group| groups.contains(group));
        let is_due = |one: &Deployment| one.state.is_active() || args.remove;
        chosen.retain(|one| !is_in_group(one));
        chosen.extend(all.into_iter().filter(is_in_group));
        chosen.retain(is_due);
        chosen.sort_by(|a, b| a.name.cmp(&b.name));
        let units: BTreeSet<&str> =
            chosen.iter().map(|one| one.group().filter(|_| is_in_group(one)).unwrap_or(&one.id)).collect();
        let names: Vec<String> = chosen.iter().map(|one| blank_controls(&one.name)).collect();
        let verb = args.verb();
        if chosen.is_empty() {
            print_notice("no selected deployment is running");
            return Ok(DONE);
        }
        if args.dry_run {
            return Ok(print(&names.iter().map(|name| format!("would {verb} {name}\n")).collect::<String>()));
        }
        if units.len() > 1 && !args.force && !confirm(&format!("{verb} {}?", names.join(", "))) {
            return Err(fail(&format!("nothing was stopped; add --force to {verb} {}", names.join(", "))));
        }
        // The locks keep a monitor from replacing the replicas. A stop is urgent, so it also works without them.
        let deployer = Deployer::for_groups(client.clone(), Arc::new(Terminal::default()), false);
        let _locks = join_all(groups.iter().map(|group| deployer.lock_group(group))).await;
        if !groups.is_empty() {
            chosen.retain(|one| !is_in_group(one));
            chosen.extend(list().await?.into_iter().filter(|one| is_in_group(one) && is_due(one)));
        }
        let mut code = stop_all(&client, chosen, args).await;
        // A monitor that has just lost its lock may still have started a container.
        let late = list().await?.into_iter().filter(|one| is_in_group(one) && is_due(one));
        if code == DONE {
            code = stop_all(&client, late.collect(), args).await;
        }
        Ok(code)
    })
}

/// Stops containers, prints a line for each, and returns the exit code.
async fn stop_all(client: &Client, mut chosen: Vec<Deployment>, args: &StopArgs) -> u8 {
    // Balancers come last: they pass on the last responses, and a monitor starts one whose replicas run.
    chosen.sort_by_key(|one| (one.is_balancer(), one.name.clone()));
    let (servers, balancers) = chosen.split_at(chosen.partition_point(|one| !one.is_balancer()));
    let mut code = DONE;
    for part in [servers, balancers] {
        let stops = futures_util::stream::iter(part).map(async |one| (one, stop(client, one, args).await));
        let mut stops = stops.buffered(CONCURRENCY);
        while let Some((one, result)) = stops.next().await {
            let name = blank_controls(&one.name);
            match result {
                Ok(outcome) => code = code.max(print(&format!("{name} {outcome}\n"))),
                Err(error) => {
                    print_notice(&blank_controls(&format!("cannot {} {name}: {error}", args.verb())));
                    code = FAILED;
                }
            }
        }
    }
    code
}

/// Asks on a terminal; elsewhere the answer is no.
fn confirm(question: &str) -> bool {
    let (stdin, mut answer) = (std::io::stdin(), String::new());
    if !stdin.is_terminal() {
        return false;
    }
    eprint!("{question} [y/N] ");
    stdin.read_line(&mut answer).is_ok() && matches!(answer.trim().to_lowercase().as_str(), "y" | "yes")
}

async fn stop(client: &Client, one: &Deployment, args: &StopArgs) -> Result<String, ClientError> {
    let stopped = async {
        client.stop(&one.id, Some(args.timeout)).await?;
        let was_killed = one.state.is_active() && client.inspect(&one.id).await?.exit_code == Some(KILLED);
        if args.remove {
            client.remove(&one.id, false).await?;
        }
        let how = format!("; it ignored SIGTERM for {}, and was killed", Interval(args.timeout));
        Ok(format!(
            "is {}{}",
            if args.remove { "removed" } else { "stopped" },
            if was_killed { &how } else { "" }
        ))
    };
    match stopped.await {
        // It was started with `--rm`.
        Err(ClientError::NotFound { .. }) => Ok("is removed".to_owned()),
        other => other,
    }
}
