//! `mcpp doctor`: reports which tool call signals deployments log, and how to enable the missing ones.

use std::collections::BTreeSet;

use clap::Args;
use futures_util::future::join_all;

use super::deployments::engines::ListedEngine;
use super::deployments::selection::SelectionFlags;
use super::deployments::view_selection::ViewSelection;
use super::deployments::{self, DeploymentFormat};
use super::engine_flags;
use super::inputs::targets::{describe_misses, explain_paths};
use super::inputs::{InputFlags, InputReader, one_host};
use super::terminal::{ColorFlag, has_colour};
use super::{CommandError, CommandResult, fail, print_notice, print_painted, usage};
use crate::watch::doctor::Evidence;
use crate::watch::fleet::client_access;
use crate::watch::fleet::evidence::{EvidenceSink, installation, installation_for, relay_of};
use crate::watch::fleet::health_tracker::HealthTracker;
use crate::watch::fleet::project_fix::is_service;
use crate::watch::health::Thresholds;
use crate::watch::polls::ProbeSettings;
use mcpp::base::event::time_resolution::DefaultZone;
use mcpp::base::event::{Nanos, SECOND, unix_now};
use mcpp::base::sorting::SharedSort as _;
use mcpp::base::text::human;
use mcpp::containers::deployment::log_target;
use mcpp::containers::probe::Prober;
use mcpp::containers::select::Selection;
use mcpp::containers::status_collector::StatusCollector;
use mcpp::containers::{Deployment, SharedBackend, compose, mcp_detection};
use mcpp::pipeline::engine::exit_code::{Ending, FinalAccount};
use mcpp::read::Layouts;
use mcpp::read::Period;
use mcpp::read::arguments::{Arguments, Subject};
use report::{DoctorReport, to_output};
use summary::Summary;

mod desktop;
mod evidence;
mod report;
mod summary;

/// Default lookback periods. The second applies to deployments that logged nothing in the first.
const LOOKBACKS: [Nanos; 2] = [6 * 3600 * SECOND, 7 * 24 * 3600 * SECOND];

const EXAMPLES: &str = "\
Examples:
  mcpp doctor
  mcpp doctor --fix
  mcpp doctor filesystem-prod --detailed --since 24h
  mcpp doctor server.log
  mcpp doctor --format json | jq -r '.deployments[] | select(.durations.shown | not) | .deployment'

A signal missing from a log is unknown and never counted as zero. A deployment that received no calls in the period
also shows no signals. Logs are never modified, and without --probe no session is opened.";

const INPUTS_HELP: &str = "Deployments, files, directories or s3://BUCKET/PREFIX; `-` reads standard input. Default: \
                           this folder's Compose project if it has no labels, else all MCP deployments or the likely servers";

const SINCE_HELP: &str = "Read records since this time: 5m, 24h, 2026-01-27, 2026-01-27T16:47Z. Default: 6h, or 7d \
                          for deployments that logged nothing in 6h; all of a file";

const DESKTOP_HELP: &str = "Print the changed entries that record every call of the servers of Claude Desktop, Claude \
                            Code, Cursor and VS Code";

/// Arguments of `mcpp doctor`.
#[derive(Clone, Debug, Args)]
#[command(after_help = EXAMPLES, mut_arg("host", one_host))]
#[command(mut_arg("inputs", |arg| arg.help(INPUTS_HELP)), mut_arg("since", |arg| arg.help(SINCE_HELP)))]
#[command(mut_arg("desktop", |arg| arg.help(DESKTOP_HELP).conflicts_with_all(["inputs", "file", "all"])))]
pub struct DoctorArgs {
    /// The logs to read.
    #[command(flatten)]
    pub input: InputFlags,
    /// Write or update a Compose override file that labels the project's MCP servers, and puts mcpp in front of those
    /// that need it.
    #[arg(long, conflicts_with_all = ["desktop", "detailed", "where_"])]
    pub fix: bool,
    /// With --fix, also log the start of each call's arguments, with secrets masked.
    #[arg(long, requires = "fix")]
    pub arguments: bool,
    /// Open a session to each server, and list its tools. That can break a server that supports only one session.
    #[arg(long)]
    pub probe: bool,
    /// Show each server's signals and every alternative fix, instead of one row.
    #[arg(long)]
    pub detailed: bool,
    /// Output format.
    #[arg(long, value_enum, default_value = "text")]
    pub format: DeploymentFormat,
    /// When to use colours; auto checks the terminal, NO_COLOR and CLICOLOR_FORCE.
    #[arg(long, value_enum, default_value = "auto")]
    pub color: ColorFlag,
}

impl DoctorArgs {
    /// Whether the output is one row per server. Outside Compose, a named or single server needs its advice to paste.
    fn shows_summary(&self, arguments: &Arguments, reports: &[DoctorReport]) -> bool {
        let is_overview = arguments.targets.is_empty() && reports.len() > 1;
        let has_service = reports.iter().any(|report| is_service(&report.deployment));
        self.format == DeploymentFormat::Text
            && !self.detailed
            && !arguments.has_recordings()
            && (is_overview || has_service)
    }
}

/// Runs the command and returns the exit code.
pub fn run(args: &DoctorArgs) -> CommandResult {
    let flags = &args.input;
    flags.set_clock(None);
    if flags.desktop {
        return desktop::show(args.format, &installation(false));
    }

    let period = flags.period(unix_now())?;
    let arguments = flags.arguments(Subject::Deployments);
    if args.fix && (arguments.has_recordings() || args.format != DeploymentFormat::Text) {
        return Err(usage("--fix changes a Compose project and prints text; remove the files and --format"));
    }
    if flags.where_.is_some() {
        print_notice(
            "only the records that match --where are examined, so a signal may be missing for that reason",
        );
    }

    let mut reports = Vec::new();
    let mut layouts = Layouts::default();
    let mut account = FinalAccount::new(Ending::Finished);
    if arguments.has_recordings() {
        (reports, layouts, account) = diagnose_recordings(flags, &arguments, period)?;
        if account.ending == Ending::Interrupted || !flags.names_deployments(&arguments) {
            return show(args, &reports, &layouts, account.exit_code());
        }
    }
    engine_flags::block_on(async {
        flags.one_backend()?;
        let engine =
            flags.engine.list().await.map_err(|error| explain_paths(error, &arguments.targets))?.remove(0);
        let backend = engine.backend().expect("the only engine has answered");
        let mut diagnosed =
            diagnose_deployments(args, &arguments.targets, period, &engine, backend, &mut account).await?;
        let prober = server_prober(&diagnosed, backend)?;
        add_health(&mut diagnosed, &engine, backend, &prober).await;
        reports.extend(diagnosed);
        if !args.fix && !args.shows_summary(&arguments, &reports) {
            return show(args, &reports, &layouts, account.exit_code());
        }

        let summary = Summary::collect(&reports, &engine, backend, &prober, args.arguments).await;
        let code = if args.fix {
            summary.write_fixes()?
        } else {
            print_painted(&summary.to_text(has_colour(args.color)))
        };
        Ok(code.max(account.exit_code()))
    })
}

fn show(args: &DoctorArgs, reports: &[DoctorReport], layouts: &Layouts, code: u8) -> CommandResult {
    Ok(print_painted(&match args.format {
        DeploymentFormat::Json => to_output(reports, layouts),
        DeploymentFormat::Text => {
            let colours = has_colour(args.color);
            let zone = args.input.shown_zone().unwrap_or(DefaultZone::Fixed(0));
            let texts: Vec<String> = reports.iter().map(|report| report.to_text(zone, colours)).collect();
            let describe = |(log, layout): (&String, &String)| {
                let account = layouts.rows.get(log).map(|rows| format!("  {rows}\n")).unwrap_or_default();
                human::blank_controls(&format!("{log}: {layout}")) + "\n" + &account
            };
            let decided = String::from_iter(layouts.descriptions.iter().map(describe));
            Vec::from_iter([decided].into_iter().filter(|text| !text.is_empty()).chain(texts)).join("\n")
        }
    })
    .max(code))
}

/// Reads files or standard input. Each file, or each deployment that its lines name, gets a report. Input without
/// records gets one too. Also returns the account of the read.
fn diagnose_recordings(
    flags: &InputFlags,
    arguments: &Arguments,
    period: Period,
) -> Result<(Vec<DoctorReport>, Layouts, FinalAccount), CommandError> {
    let flags = InputFlags { selection: SelectionFlags::default(), ..flags.clone() };
    let arguments = Arguments { targets: Vec::new(), ..arguments.clone() };
    let name = if arguments.has_stdin { "stdin".to_owned() } else { flags.describe(&arguments) };

    let sink = EvidenceSink::default();
    let request =
        flags.request("doctor", &arguments, period)?.within(period).reads_all_parts().reduce(sink.clone());
    let (outcome, account) = InputReader::new()?.read(&flags, flags.check(request)?)?;

    let mut found = Vec::from_iter(sink.take());
    if found.is_empty() {
        found.push((name.into(), Evidence::default()));
    }
    found.shared_sort_by(|a, b| a.0.cmp(&b.0));
    let installation = installation(false);
    let report = |(name, evidence): (Box<str>, Evidence)| {
        let deployment = Deployment { name: name.into(), ..Deployment::default() };
        DoctorReport::new(deployment, period.since, &evidence, &installation)
    };
    Ok((found.into_iter().map(report).collect(), outcome.layouts(), account))
}

/// The ids of those among `containers` that are labelled as MCP servers or look like one.
async fn likely_servers(backend: &SharedBackend, containers: &[Deployment]) -> BTreeSet<String> {
    let classified = mcp_detection::classify_each(containers.iter(), |_| backend.engine()).await;
    classified.into_iter().filter(|(_, is_likely)| *is_likely).map(|(one, _)| one.id.clone()).collect()
}

/// Selects the deployments. Without names, `--fix` takes the project of the working directory, whatever is labelled.
async fn select(
    args: &DoctorArgs,
    targets: &[String],
    engine: &ListedEngine,
    backend: &SharedBackend,
) -> Result<Vec<Deployment>, CommandError> {
    let is_text = args.format == DeploymentFormat::Text;
    let all = engine.containers();
    let selection = args.input.selection.to_selection(targets);
    let mut selection =
        super::deployments::view_selection::with_exclusions(selection, std::slice::from_ref(engine));
    if args.fix && selection.is_only_all() {
        selection =
            Selection { projects: Vec::from_iter(compose::local_projects(all)), ..Selection::default() };
        if selection.is_empty() {
            return Err(fail(
                "this folder has no started Compose project; run `docker compose up -d`, or add --project NAME",
            ));
        }
    } else {
        let view = ViewSelection::new(std::slice::from_ref(engine), selection).await;
        view.print_notice();
        selection = view.selection;
    }

    let chosen = engine.selected(&selection.resolve(all).map_err(describe_misses)?);
    if chosen.is_empty() {
        deployments::hints::explain_selection(&selection, all);
        deployments::hints::explain_empty(backend, "doctor", is_text).await;
    }
    Ok(chosen)
}

/// Inspects the selected deployments and reads their logs.
async fn diagnose_deployments(
    args: &DoctorArgs,
    targets: &[String],
    period: Period,
    engine: &ListedEngine,
    backend: &SharedBackend,
    account: &mut FinalAccount,
) -> Result<Vec<DoctorReport>, CommandError> {
    let mut chosen = select(args, targets, engine, backend).await?;
    let likely = likely_servers(backend, &chosen).await;

    // A balancer's calls count for its replicas.
    let groups: Vec<String> = chosen
        .iter()
        .filter(|one| one.slot().is_some())
        .filter_map(|one| one.group().map(str::to_owned))
        .collect();
    chosen.retain(|one| !one.is_balancer() || groups.iter().all(|group| one.group() != Some(group)));
    // One pod represents its workload: a ready one, and of those the newest.
    chosen.shared_sort_by_key(|one| {
        let rank = one.replica.as_ref().map(|own| (!own.is_ready, std::cmp::Reverse(one.created)));
        (one.name.clone(), one.scoped_name(), rank)
    });
    chosen.dedup_by_key(|one| one.row_id());
    for one in &mut chosen {
        // Not fatal: a container that was just removed may still have logged something.
        if let Err(error) = backend.inspect(one, false).await {
            tracing::info!(container = %one.name, %error, "cannot inspect container");
        }
    }
    let now = period.until.unwrap_or_else(unix_now);
    let starts = period.since.map_or_else(|| LOOKBACKS.map(|time| now - time).to_vec(), |since| vec![since]);
    let mut all: Vec<_> = chosen.into_iter().map(|one| (one, now, Evidence::default())).collect();
    for since in starts {
        let silent: Vec<_> = all.iter_mut().filter(|(_, _, evidence)| evidence.is_empty()).collect();
        if silent.is_empty() {
            break;
        }
        let ids: Vec<_> = silent.iter().map(|(one, ..)| one.row_id()).collect();
        let found = evidence::read(
            &args.input,
            &engine.choice,
            &ids,
            Period { since: Some(since), ..period },
            account,
        )
        .await?;
        for (one, start, evidence) in silent {
            (*start, *evidence) = (since, found.get(one.row_id().as_str()).copied().unwrap_or_default());
        }
    }
    let containers = backend.list().await.map_err(fail)?;
    let installation = installation_for(&engine.choice, backend);
    let probes = if args.probe { ProbeSettings::with_sessions() } else { ProbeSettings::default() };
    let prober = probes.to_prober(backend).map_err(fail)?;
    let report = async |(one, since, mut evidence): (Deployment, Nanos, Evidence)| {
        let proxy = relay_of(&one, &containers);
        evidence.relay |= proxy.is_some_and(|proxy| proxy.state.is_active());
        let is_named = targets.iter().any(|target| is_named_by(&one, target));
        let is_server = likely.contains(&one.id)
            || mcp_detection::is_evident(&one)
            || evidence.shows_mcp()
            || mcp_detection::awaits_stdin(&one);
        let clients = if one.state.is_active() && (is_server || is_named) {
            let proxy = proxy.filter(|proxy| !proxy.is_balancer()).unwrap_or(&one);
            client_access::check(&prober, &one, proxy, evidence.port.filter(|_| evidence.loopback)).await
        } else {
            None
        };
        let mut report = DoctorReport {
            clients,
            is_server,
            ..DoctorReport::new(one, Some(since), &evidence, &installation)
        };
        if !is_server && !is_named {
            report.diagnosis.fixes.clear();
        }
        report
    };
    Ok(join_all(all.into_iter().map(&report)).await)
}

/// Sends the harmless probe, and only to the containers that are MCP servers. It repeats a missed one, so that the verdict is final.
fn server_prober(reports: &[DoctorReport], backend: &SharedBackend) -> Result<Prober, CommandError> {
    let servers = reports.iter().filter(|report| report.is_server);
    let targets = servers.map(|report| log_target(&report.deployment.row_id())).collect();
    let servers = Selection { targets, ..Selection::default() }.to_matcher();
    Ok(ProbeSettings::default().to_prober(backend).map_err(fail)?.limited_to(Some(servers)))
}

async fn add_health(
    reports: &mut [DoctorReport],
    engine: &ListedEngine,
    backend: &SharedBackend,
    prober: &Prober,
) {
    let ids = BTreeSet::from_iter(reports.iter().map(|report| report.deployment.row_id()));
    let chosen =
        Vec::from_iter(engine.containers().iter().filter(|one| ids.contains(&one.row_id())).cloned());
    let mut tracker = HealthTracker::read(&engine.choice, &chosen, Thresholds::default(), None);
    let statuses =
        tracker.assess_once(&StatusCollector::start(backend).await, chosen, Some(prober), false).await;

    for report in reports {
        let id = report.deployment.row_id();
        report.health = statuses.iter().find(|seen| seen.deployment.row_id() == id).cloned();
    }
}

/// Whether a target names this container or its server. A pattern may match any container of a project.
fn is_named_by(one: &Deployment, target: &str) -> bool {
    let selection = Selection { targets: vec![target.to_owned()], ..Selection::default() };
    !target.contains(['*', '?', '['])
        && !target.starts_with("project:")
        && selection.resolve(std::slice::from_ref(one)).is_ok()
}

#[cfg(test)]
mod tests;
