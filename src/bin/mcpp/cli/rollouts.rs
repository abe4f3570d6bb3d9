//! `mcpp promote` and `mcpp rollback`, and the flags and output that they share with `deploy`.

use std::time::Duration;

use clap::Args;

use super::changes::{self, launched_text, plan_text};
use super::engine_flags::EngineFlags;
use super::status::parse_seconds;
use super::terminal::terminal_width;
use super::{CommandError, CommandResult, DONE, fail, print};
use crate::deploy::group::{Group, OnLoss, Rollout, RolloutOptions, compose_command};
use crate::deploy::group_lock::GroupLock;
use crate::deploy::spec::check_name;
use crate::deploy::{Deployer, Intent};
use crate::watch::health::canary::{CanaryTrial, Verdict, p95};
use crate::watch::health::phrases::tool_name;
use crate::watch::monitor::group_calls::{self, CanaryWatch};
use mcpp::base::config::suggest;
use mcpp::base::text::human::table::{TableCell, framed};
use mcpp::base::text::human::{blank_controls, duration};
use mcpp::base::wording::count;
use mcpp::containers::Deployment;
use mcpp::containers::discovery::EngineChoice;
use mcpp::containers::group::{Role, managed_groups};
use mcpp::mcp::calls::counts::ToolCounts;

const PROMOTE_EXAMPLES: &str = "\
Examples:
  mcpp promote demo --dry-run
  mcpp promote demo-green

A canary is first compared with the live version, tool by tool. After a colour is promoted, the other one keeps running.";

const ROLLBACK_EXAMPLES: &str = "\
Examples:
  mcpp rollback demo
  mcpp rollback demo --to 3

Each rollback takes one more step, unless it has --to. Repeating an interrupted one only finishes it.";

/// The flags of every command that moves a group's traffic.
#[derive(Clone, Debug, Args)]
pub(super) struct RolloutFlags {
    /// Wait this long for each server to answer.
    #[arg(long, value_name = "TIME", default_value = "60s", value_parser = parse_seconds)]
    pub timeout: Duration,
    /// Wait this long for the sessions of old replicas to end, then cut them.
    #[arg(long, value_name = "TIME", default_value = "60s", value_parser = parse_seconds)]
    pub drain: Duration,
    /// Print the plan, and change nothing.
    #[arg(long, short = 'x')]
    pub dry_run: bool,
}

/// Arguments of `mcpp promote`.
#[derive(Clone, Debug, Args)]
#[command(after_help = PROMOTE_EXAMPLES)]
pub struct PromoteArgs {
    /// A canary, an idle colour, or their group.
    #[arg(value_name = "NAME", value_parser = check_name)]
    name: String,
    /// Promote a canary that is worse, or a version that fails its health check or removes a tool in use.
    #[arg(long)]
    force: bool,
    /// Promote although the files in the live version's own volumes stay behind.
    #[arg(long)]
    allow_loss: bool,
    #[command(flatten)]
    rollout: RolloutFlags,
    #[command(flatten)]
    engine: EngineFlags,
}

/// Arguments of `mcpp rollback`.
#[derive(Clone, Debug, Args)]
#[command(after_help = ROLLBACK_EXAMPLES)]
pub struct RollbackArgs {
    /// The group, or one of its containers.
    #[arg(value_name = "GROUP", value_parser = check_name)]
    name: String,
    /// Return to this revision, the live or the previous one. Repeating that changes nothing.
    #[arg(long, value_name = "REVISION")]
    to: Option<u32>,
    #[command(flatten)]
    rollout: RolloutFlags,
    #[command(flatten)]
    engine: EngineFlags,
}

impl RolloutFlags {
    /// Reads a group. Unless this is a dry run, it also takes the lock and finishes earlier work.
    pub(super) async fn open(
        &self,
        deployer: &Deployer,
        name: &str,
    ) -> Result<(Option<Group>, Option<GroupLock>), CommandError> {
        Ok(match self.dry_run {
            true => (deployer.find_group(name).await?, None),
            false => {
                deployer.open_group(name).await?.map_or((None, None), |(group, lock)| (Some(group), lock))
            }
        })
    }

    /// Prints or carries out a rollout, and returns the output.
    pub(super) async fn finish(
        &self,
        deployer: &Deployer,
        engine: &EngineChoice,
        (rollout, lock): (Rollout, Option<GroupLock>),
        force: bool,
    ) -> Result<(String, u8), CommandError> {
        rollout.changes.notes.iter().for_each(|note| deployer.reporter.notice(note));
        if self.dry_run {
            let mut plan = rollout.changes.clone();
            plan.containers.splice(..0, rollout.balancer.clone());
            return Ok((plan_text(&plan, &rollout.steps()), DONE));
        }
        let options = RolloutOptions { timeout: self.timeout, drain: Some(self.drain), force };
        let calls = async |container: &str, since| group_calls::by_tool(engine, container, since).await;
        let mut launched = deployer.roll_out(&rollout, lock, options, calls).await?;
        if matches!(deployer.intent, Intent::Deploy(_)) {
            deployer.confirm(&rollout, options).await?;
        }
        let is_idle = |name: &str| rollout.after.with_role(Role::Idle).any(|one| one.name == name);
        let is_member = |name: &str| rollout.after.members.iter().any(|one| one.name == name);
        // The balancer's address replaces those of the replicas, except for an idle one that is there to be tried.
        launched.retain(|one| is_idle(&one.name) || is_member(&one.name) && one.listing.is_none());
        Ok((launched_text(&launched) + &group_text(&deployer.finish_drains(&rollout.name).await?), DONE))
    }
}

/// Describes where a group's traffic goes, and the next steps.
fn group_text(group: &Group) -> String {
    let (name, state) = (&group.status.name, &group.status.state);
    let published = group.balancer.ports.iter().find_map(|port| port.published.as_ref());
    let place = published.map(|(address, port)| match address.as_str() {
        "" | "0.0.0.0" | "::" => format!(" on port {port} of all addresses"),
        address => format!(" on port {port} of {address}"),
    });
    let replicas = match Vec::from_iter(state.with_role(Role::Live))[..] {
        [one] => one.name.clone(),
        ref all => count(all.len() as u64, "replica"),
    };
    let revision = state.live.unwrap_or_default();
    let mut lines =
        vec![format!("{name} serves revision {revision} with {replicas}{}", place.unwrap_or_default())];
    if let Some((member, canary)) = state.with_role(Role::Canary).next().zip(state.canary.as_ref()) {
        lines.push(format!("{} gets {}% of the new sessions", member.name, canary.percent));
        lines.push(format!("`mcpp monitor` takes it out if it is worse; `mcpp promote {name}` or `mcpp rollback {name}` ends it"));
    } else if let Some(idle) = state.with_role(Role::Idle).next() {
        lines.push(format!("{0} is idle; `mcpp promote {0}` switches to it", idle.name));
    } else if state.policy.is_some() {
        lines.push("replicas are scaled and replaced only while `mcpp monitor` runs".to_owned());
    }
    lines.iter().map(|line| blank_controls(line) + "\n").collect()
}

/// Names the plain containers whose clients keep their version, and the commands that change that. `update` deploys the group.
pub(super) fn left_behind_text(rollout: &Rollout, update: &str) -> String {
    let lines = rollout.left_behind.iter().map(|one| {
        let name = &one.name;
        let published = one.ports.iter().find_map(|port| port.published.as_ref());
        let place = published.map(|(_, port)| format!(" on port {port}")).unwrap_or_default();
        let remedy = match (compose_command(one), published) {
            (Some(command), _) => format!("Compose updates it: change its file, and run `{command}`"),
            (None, Some((address, port))) => {
                let address = if matches!(address.as_str(), "" | "::") { "0.0.0.0" } else { address };
                format!("to move the group to that port, run `mcpp stop --remove {name} && {update} --host {address} --port {port}`")
            }
            (None, None) => format!("`mcpp stop --remove {name}` ends it"),
        };
        blank_controls(&format!("{name} is not updated, and its clients{place} keep the old version; {remedy}")) + "\n"
    });
    lines.collect()
}

/// Opens the group that has this name, or else the container of this name.
async fn open_named(
    deployer: &Deployer,
    name: &str,
    flags: &RolloutFlags,
) -> Result<(Group, Option<GroupLock>), CommandError> {
    let all = deployer.client.containers(false).await.map_err(fail)?;
    let is_group = all.iter().any(|one| one.group() == Some(name));
    let of_container = all.iter().find(|one| one.name == name).and_then(Deployment::group);
    let Some(group) = is_group.then_some(name).or(of_container) else {
        let help = suggest::help(name, managed_groups(&all).iter().map(String::as_str));
        let help = help.unwrap_or_else(|| "`mcpp deploy TEMPLATE --strategy rolling` makes one".to_owned());
        return Err(fail(format!("there is no group '{name}'; {help}")));
    };
    match flags.open(deployer, group).await? {
        (Some(group), lock) => Ok((group, lock)),
        _ => Err(fail(format!("the balancer of {group} was removed; deploy the group again"))),
    }
}

/// Gives all traffic to a canary's or an idle colour's version.
pub fn promote(args: &PromoteArgs) -> CommandResult {
    let engine = args.engine.to_choice()?;
    changes::run(&args.engine, Intent::Change, args.rollout.dry_run, async |deployer| {
        let (group, lock) = open_named(deployer, &args.name, &args.rollout).await?;
        let member = group.promotable(&args.name)?;
        if let Some(canary) = group.status.state.canary.as_ref().filter(|_| member.role == Role::Canary) {
            let mut watch = CanaryWatch::default();
            let unread = watch
                .update(&engine, &group, None)
                .await
                .err()
                .map(|why| format!("its calls are unknown: {why}"));
            print(&trial_table(&watch.trial));
            if let Some(why) =
                watch.trial.failure().or(canary.failure.clone()).or(unread).filter(|_| !args.force)
            {
                let name = &group.status.name;
                let remedy = format!("end it with `mcpp rollback {name}`, or add --force");
                return Err(fail(format!("the canary is not promoted: {why}; {remedy}")));
            }
        }
        let on_loss = if args.allow_loss { OnLoss::Accept } else { OnLoss::Refuse };
        let rollout = deployer.plan_promotion(&group, member.revision, args.force, on_loss).await?;
        args.rollout.finish(deployer, &engine, (rollout, lock), args.force).await
    })
}

/// Ends a canary, or else returns to the previous version.
pub fn rollback(args: &RollbackArgs) -> CommandResult {
    let engine = args.engine.to_choice()?;
    changes::run(&args.engine, Intent::Change, args.rollout.dry_run, async |deployer| {
        let (group, lock) = open_named(deployer, &args.name, &args.rollout).await?;
        let rollout = deployer.plan_rollback(&group, args.to).await?;
        let output = args.rollout.finish(deployer, &engine, (rollout, lock), false).await?;
        if !args.rollout.dry_run {
            deployer.end_rollback(&group.status.name).await?;
        }
        Ok(output)
    })
}

fn trial_table(trial: &CanaryTrial) -> String {
    if trial.tools.is_empty() {
        return "no verdict: there was no call since the canary began\n".to_owned();
    }
    let failures = |counts: &ToolCounts| format!("{} of {}", counts.errors(), counts.ended());
    let time = |counts: &ToolCounts| p95(counts).map(duration).unwrap_or_default();
    let rows = trial.tools.iter().map(|(tool, one)| {
        let verdict = match one.verdict() {
            Verdict::Good => "not worse",
            Verdict::Unknown => "no verdict",
            Verdict::Fails => "fails more",
            Verdict::Slower => "slower",
        };
        let figures = [failures(&one.canary), failures(&one.live), time(&one.canary), time(&one.live)];
        [tool_name(tool).to_string()]
            .into_iter()
            .chain(figures)
            .chain([verdict.to_owned()])
            .map(|text| TableCell::new(&text))
            .collect()
    });
    let header = ["Tool", "Canary Failures", "Live Failures", "Canary p95", "Live p95", "Verdict"];
    framed(&header, &rows.collect::<Vec<_>>(), &[0], terminal_width(), false)
}
