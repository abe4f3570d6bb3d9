//! `mcpp doctor`: reports which tool call signals deployments log, and how to enable the missing ones.

use clap::Args;
use futures_util::future::join_all;
use serde_json::json;

use super::deployments::selection::SelectionFlags;
use super::deployments::{self, DeploymentFormat};
use super::engine_flags::{self, BackendFlags};
use super::input_paths::{is_path, take_log_paths};
use super::inputs::{InputFlags, InputReader};
use super::terminal::{ColorFlag, has_colour};
use super::{CommandError, CommandResult, DONE, fail, print, print_notice, usage};
use crate::config::units;
use crate::coverage::{Diagnosis, Evidence, Installation, SIGNALS, SignalCoverage, diagnose, rules};
use crate::event::time_resolution::DefaultZone;
use crate::event::{Nanos, SECOND, time, unix_now};
use crate::fleet::client_access::{self, ClientAccess};
use crate::fleet::evidence::{EvidenceSink, installation, installation_for, relay_of};
use crate::fleet::watch::ProbeSettings;
use crate::platform::{Deployment, SharedBackend, mcp_detection};
use crate::reading::request::{Period, backend_source};
use crate::text::human;
use crate::text::human::table::Colour;
use crate::text::json_yaml::{Members, object, to_json};

mod desktop;
mod evidence;

/// Default lookback periods. The second applies to deployments that logged nothing in the first.
const LOOKBACKS: [Nanos; 2] = [6 * 3600 * SECOND, 7 * 24 * 3600 * SECOND];

const EXAMPLES: &str = "\
Examples:
  mcpp doctor
  mcpp doctor filesystem-prod --since 24h
  mcpp doctor server.log
  mcpp doctor --format json | jq -r '.deployments[] | select(.durations.shown | not) | .deployment'

A signal missing from a log is unknown and never counted as zero. A deployment that received no calls in the period
also shows no signals. Logs are never modified. A server behind `mcpp proxy` is asked for its tool list, to check
that a client gets through. That session can break a server that has only one.";

/// Arguments of `mcpp doctor`.
#[derive(Clone, Debug, Args)]
#[command(after_help = EXAMPLES)]
pub struct DoctorArgs {
    /// Deployment names, patterns, ids, templates or groups, or else files or directories; `-` reads standard input.
    /// Default: all MCP deployments, or without any the containers that look like one.
    #[arg(value_name = "DEPLOYMENT")]
    pub names: Vec<String>,
    #[command(flatten)]
    selection: SelectionFlags,
    /// Read these files, directories or s3://BUCKET/PREFIX instead of deployments, in the formats of `mcpp logs`. Quote globs.
    #[arg(long, value_name = "PATH", num_args = 1..)]
    pub file: Vec<String>,
    /// Print the changed entries that record every call of the servers of Claude Desktop, Claude Code, Cursor and VS Code.
    #[arg(long, conflicts_with_all = ["names", "file", "all"])]
    pub desktop: bool,
    /// Read logs since this time: 5m, 24h, 2026-01-27, 2026-01-27T16:47Z. Default: 6h, or 7d for deployments that
    /// logged nothing in 6h; all of a file.
    #[arg(long, value_name = "TIME", value_parser = parse_since)]
    pub since: Option<Nanos>,
    /// Output format.
    #[arg(long, value_enum, default_value = "table")]
    pub format: DeploymentFormat,
    /// When to use colours; auto checks the terminal, NO_COLOR and CLICOLOR_FORCE.
    #[arg(long, value_enum, default_value = "auto")]
    pub color: ColorFlag,
    #[command(flatten)]
    engine: BackendFlags,
}

fn parse_since(text: &str) -> Result<Nanos, String> {
    units::parse_time_bound(text, unix_now(), false)
}

/// Runs the command and returns the exit code.
pub fn run(args: &DoctorArgs) -> CommandResult {
    if args.desktop {
        return desktop::show(args.format, &installation(false));
    }

    let mut names = args.names.clone();
    let mut paths =
        take_log_paths(&mut names, args.engine.to_choice().is_ok_and(|engine| engine.is_cluster()));
    paths.extend(
        args.file.iter().map(|path| if is_path(path, false) { path.clone() } else { format!("./{path}") }),
    );
    paths.extend(names.extract_if(.., |name| name == "-"));
    if paths.is_empty() {
        return engine_flags::block_on(async { show(args, &diagnose_deployments(args).await?, DONE) });
    }
    if !names.is_empty()
        || !args.selection.is_empty()
        || paths.len() > 1 && paths.iter().any(|path| path == "-")
    {
        return Err(usage("deployments, `-` and --file cannot be read together; name only one kind"));
    }
    let (reports, code) = diagnose_text(paths, args)?;
    show(args, &reports, code)
}

fn show(args: &DoctorArgs, reports: &[DoctorReport], code: u8) -> CommandResult {
    Ok(print(&match args.format {
        DeploymentFormat::Json => to_output(reports),
        DeploymentFormat::Table => {
            let colours = has_colour(args.color);
            let texts: Vec<String> = reports.iter().map(|report| report.to_text(colours)).collect();
            texts.join("\n")
        }
    })
    .max(code))
}

/// Reads files or standard input. Each file, or each deployment that its lines name, gets a report. Input without
/// records gets one too. Also returns the exit code.
fn diagnose_text(paths: Vec<String>, args: &DoctorArgs) -> Result<(Vec<DoctorReport>, u8), CommandError> {
    let name = if paths == ["-"] { "stdin".to_owned() } else { paths.join(", ") };
    let flags = InputFlags { inputs: paths, quiet: true, ..InputFlags::default() };
    let sink = EvidenceSink::default();
    let mut inputs = flags.request("doctor", Period { since: args.since, until: None })?;
    inputs.request = inputs.request.since(args.since).reduce(sink.clone());
    let outcome = InputReader::new(&flags)?.read(inputs)?;

    let mut found = Vec::from_iter(sink.take());
    if found.is_empty() {
        found.push((name.into(), Evidence::default()));
    }
    found.sort_by(|a, b| a.0.cmp(&b.0));
    let installation = installation(false);
    let report = |(name, evidence): (Box<str>, Evidence)| {
        let deployment = Deployment { name: name.into(), ..Deployment::default() };
        DoctorReport::new(deployment, args.since, &evidence, &installation)
    };
    Ok((found.into_iter().map(report).collect(), outcome.code))
}

/// The running containers that look like MCP servers, for a backend on which none is labelled.
async fn guess_servers(backend: &SharedBackend) -> Result<Vec<Deployment>, CommandError> {
    let all = backend.list().await.map_err(|error| fail(&error.to_string()))?;
    let classified = mcp_detection::classify(&all, |_| backend.engine()).await;
    let likely = Vec::from_iter(
        classified.into_iter().filter(|(_, is_likely)| *is_likely).map(|(one, _)| one.clone()),
    );
    if !likely.is_empty() {
        print_notice(
            "no container has the label mcpp.collect=true, so these are the ones that look like MCP servers",
        );
    }
    Ok(likely)
}

/// Inspects the selected deployments and reads their logs.
async fn diagnose_deployments(args: &DoctorArgs) -> Result<Vec<DoctorReport>, CommandError> {
    let (engine, backend) = (args.engine.to_choice()?, args.engine.connect().await?);
    let mut chosen = deployments::select_by(&backend, &args.selection.to_selection(&args.names)).await?.1;
    if chosen.is_empty() && args.names.is_empty() && args.selection.is_empty() {
        chosen = guess_servers(&backend).await?;
    }
    if chosen.is_empty() {
        deployments::hints::explain_empty(&backend, "doctor", args.format == DeploymentFormat::Table).await;
    }
    // A balancer's calls count for its replicas.
    let groups: Vec<String> = chosen
        .iter()
        .filter(|one| one.slot().is_some())
        .filter_map(|one| one.group().map(str::to_owned))
        .collect();
    chosen.retain(|one| !one.is_balancer() || groups.iter().all(|group| one.group() != Some(group)));
    // One pod represents its workload: a ready one, and of those the newest.
    chosen.sort_by_cached_key(|one| {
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
    let now = unix_now();
    let starts = args.since.map_or_else(|| LOOKBACKS.map(|time| now - time).to_vec(), |since| vec![since]);
    let mut all: Vec<_> = chosen.into_iter().map(|one| (one, now, Evidence::default())).collect();
    for since in starts {
        let silent: Vec<_> = all.iter_mut().filter(|(_, _, evidence)| evidence.is_empty()).collect();
        if silent.is_empty() {
            break;
        }
        let targets: Vec<_> = silent.iter().map(|(one, ..)| one.row_id()).collect();
        let source = backend_source(&engine, Some(since), json!({ "targets": targets }));
        let found = evidence::read(source).await?;
        for (one, start, evidence) in silent {
            (*start, *evidence) = (since, found.get(one.row_id().as_str()).copied().unwrap_or_default());
        }
    }
    let containers = backend.list().await.map_err(|error| fail(&error.to_string()))?;
    let installation = installation_for(&engine, &backend);
    let prober = deployments::prober(&backend, Some(ProbeSettings::default().timeout))?;
    let report = async |(one, since, mut evidence): (Deployment, Nanos, Evidence)| {
        let proxy = relay_of(&one, &containers);
        evidence.relay |= proxy.is_some_and(|proxy| proxy.state.is_active());
        let clients = match prober.as_ref().filter(|_| one.state.is_active()) {
            Some(prober) => {
                let proxy = proxy.filter(|proxy| !proxy.is_balancer()).unwrap_or(&one);
                client_access::check(prober, &one, proxy, evidence.port.filter(|_| evidence.loopback)).await
            }
            None => None,
        };
        DoctorReport { clients, ..DoctorReport::new(one, Some(since), &evidence, &installation) }
    };
    Ok(join_all(all.into_iter().map(&report)).await)
}

/// The result for one deployment or file.
struct DoctorReport {
    deployment: Deployment,
    since: Option<Nanos>,
    records: u64,
    diagnosis: Diagnosis,
    /// Whether a client gets its tools, if that is known.
    clients: Option<ClientAccess>,
}

impl DoctorReport {
    fn new(
        deployment: Deployment,
        since: Option<Nanos>,
        evidence: &Evidence,
        installation: &Installation,
    ) -> DoctorReport {
        let diagnosis = diagnose(&deployment, evidence, installation);
        DoctorReport { deployment, since, records: evidence.records, diagnosis, clients: None }
    }

    fn to_text(&self, colours: bool) -> String {
        let Diagnosis { library, program, signals, fixes } = &self.diagnosis;
        let zone = DefaultZone::local();
        let format = |since| format!(" since {} {zone}", zone.show(since).format("%Y-%m-%d %H:%M"));
        let since = self.since.map(format).unwrap_or_default();
        let server: String =
            program.iter().chain(library).map(|one| human::blank_controls(&one.name) + ", ").collect();
        let name = human::blank_controls(&self.deployment.scoped_name());
        let mut text = format!("{name}: {server}{} records{since}\n", self.records);
        for (name, signal) in SIGNALS.iter().zip(signals) {
            let (icon, colour, description) = match signal {
                SignalCoverage::Missing(why) => ("❌", Colour::Red, why.clone()),
                SignalCoverage::Shown { count, example, caveat: partly, .. } => {
                    let example = example.map(|example| format!(", as in `{example}`")).unwrap_or_default();
                    let caveat = partly.as_ref().map(|partly| format!("; {partly}")).unwrap_or_default();
                    let (sign, colour) =
                        if partly.is_some() { ("⚠️", Colour::Yellow) } else { ("✅", Colour::Green) };
                    (sign, colour, format!("{count}{example}{caveat}"))
                }
            };
            text += &format!(
                "  {icon} {name:9}  {}\n",
                colour.paint(&human::blank_controls(&description), colours)
            );
        }
        if let Some(access) = &self.clients {
            let (icon, colour, description) = match access {
                ClientAccess::Open(text) => ("✅", Colour::Green, text),
                ClientAccess::Doubtful(text) => ("⚠️", Colour::Yellow, text),
                ClientAccess::Closed(text) => ("❌", Colour::Red, text),
            };
            text += &format!(
                "  {icon} clients    {}\n",
                colour.paint(&human::blank_controls(description), colours)
            );
        }
        for (at, fix) in fixes.iter().enumerate() {
            let word = match at {
                // Some fixes add no signal but are still useful.
                _ if fix.enables.is_empty() => "Also",
                0 => "To do",
                _ => "Or",
            };
            text += &format!(
                "  {word}, {}: {}\n",
                rules::target_names(fix.target).1,
                human::blank_controls(&fix.description)
            );
            text.extend(fix.snippet.lines().map(|line| format!("      {line}\n")));
        }
        text
    }

    fn to_object(&self) -> impl serde::Serialize {
        let Diagnosis { library, program, signals, fixes } = &self.diagnosis;
        let signals = signals.iter().map(|signal| {
            let (shown, why) = match signal {
                SignalCoverage::Missing(why) => (None, Some(why)),
                SignalCoverage::Shown { count, format, caveat, .. } => {
                    (Some(object! { count: count, notation: format, partly: caveat }), None)
                }
            };
            Some(object! { shown: why.is_none(), why: why, #[serde(flatten)] details: shown })
        });
        let fixes = fixes.iter().map(|fix| {
            let (target, _) = rules::target_names(fix.target);
            object! { id: &fix.id, r#where: target, what: &fix.description, paste: &fix.snippet }
        });
        object! {
            deployment: &self.deployment.name,
            namespace: self.deployment.namespace(),
            template: &self.deployment.template,
            server: library.map(|library| library.name.to_lowercase()),
            program: program.map(|program| &program.name),
            since: self.since.map(time::to_rfc3339),
            records: self.records,
            #[serde(flatten)] signals: Members(SIGNALS.into_iter().zip(signals).collect()),
            clients: self.clients.as_ref().map(|access| match access {
                ClientAccess::Open(why) => (Some(true), why),
                ClientAccess::Doubtful(why) => (None, why),
                ClientAccess::Closed(why) => (Some(false), why),
            }).map(|(get_through, why)| object! { get_through: get_through, why: why }),
            fixes: Vec::from_iter(fixes),
        }
    }
}

fn to_output(reports: &[DoctorReport]) -> String {
    to_json(&object! { deployments: Vec::from_iter(reports.iter().map(DoctorReport::to_object)) })
}

#[cfg(test)]
mod tests;
