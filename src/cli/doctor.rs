//! `mcpp doctor`: reports which tool call signals deployments log, and how to enable the missing ones.

use std::collections::{BTreeMap, BTreeSet};

use clap::Args;
use futures_util::future::join_all;

use super::deployments::selection::SelectionFlags;
use super::deployments::{self, DeploymentFormat};
use super::engine_flags;
use super::inputs::targets::{describe_misses, explain_paths};
use super::inputs::{InputFlags, InputReader, one_host};
use super::terminal::{ColorFlag, has_colour};
use super::{CommandError, CommandResult, DONE, INTERRUPTED, fail, print, print_notice};
use crate::coverage::{Diagnosis, Evidence, Installation, SIGNALS, SignalCoverage, diagnose, rules};
use crate::engine_watch::ProbeSettings;
use crate::event::time_resolution::DefaultZone;
use crate::event::{Nanos, SECOND, time, unix_now};
use crate::fleet::client_access::{self, ClientAccess};
use crate::fleet::evidence::{EvidenceSink, installation, installation_for, relay_of};
use crate::platform::deployment::ContainerState;
use crate::platform::select::Selection;
use crate::platform::{Deployment, SharedBackend, mcp_detection, self_container};
use crate::reading::Period;
use crate::reading::arguments::{Arguments, Subject};
use crate::sorting::SharedSort as _;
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

const INPUTS_HELP: &str = "Deployments, files, directories or s3://BUCKET/PREFIX; `-` reads standard input. Default: \
                           all MCP deployments, or without any the containers that look like one";

const SINCE_HELP: &str = "Read records since this time: 5m, 24h, 2026-01-27, 2026-01-27T16:47Z. Default: 6h, or 7d \
                          for deployments that logged nothing in 6h; all of a file";

const DESKTOP_HELP: &str = "Print the changed entries that record every call of the servers of Claude Desktop, Claude \
                            Code, Cursor and VS Code";

/// Arguments of `mcpp doctor`.
#[derive(Clone, Debug, Args)]
#[command(after_help = EXAMPLES, mut_arg("host", one_host))]
#[command(mut_arg("inputs", |arg| arg.value_name("DEPLOYMENT").help(INPUTS_HELP)), mut_arg("since", |arg| arg.help(SINCE_HELP)))]
#[command(mut_arg("desktop", |arg| arg.help(DESKTOP_HELP).conflicts_with_all(["inputs", "file", "all"])))]
pub struct DoctorArgs {
    /// The logs to read.
    #[command(flatten)]
    pub input: InputFlags,
    /// Output format.
    #[arg(long, value_enum, default_value = "text")]
    pub format: DeploymentFormat,
    /// When to use colours; auto checks the terminal, NO_COLOR and CLICOLOR_FORCE.
    #[arg(long, value_enum, default_value = "auto")]
    pub color: ColorFlag,
}

/// Runs the command and returns the exit code.
pub fn run(args: &DoctorArgs) -> CommandResult {
    let flags = &args.input;
    if flags.desktop {
        return desktop::show(args.format, &installation(false));
    }

    let period = flags.period(unix_now())?;
    let arguments = flags.arguments(Subject::Deployments);
    if flags.where_.is_some() {
        print_notice(
            "only the records that match --where are examined, so a signal may be missing for that reason",
        );
    }

    let mut reports = Vec::new();
    let mut layouts = Layouts::new();
    let mut code = DONE;
    if arguments.has_recordings() {
        (reports, layouts, code) = diagnose_recordings(flags, &arguments, period)?;
        if code == INTERRUPTED || !flags.names_deployments(&arguments) {
            return show(args, &reports, &layouts, code);
        }
    }
    engine_flags::block_on(async {
        reports.extend(diagnose_deployments(args, &arguments.targets, period).await?);
        show(args, &reports, &layouts, code)
    })
}

/// How each log that is no plain one was read, by its name.
type Layouts = BTreeMap<String, String>;

fn show(args: &DoctorArgs, reports: &[DoctorReport], layouts: &Layouts, code: u8) -> CommandResult {
    Ok(print(&match args.format {
        DeploymentFormat::Json => to_output(reports, layouts),
        DeploymentFormat::Text => {
            let colours = has_colour(args.color);
            let zone = args.input.shown_zone().unwrap_or(DefaultZone::Fixed(0));
            let texts: Vec<String> = reports.iter().map(|report| report.to_text(zone, colours)).collect();
            let describe = |(log, layout)| human::blank_controls(&format!("{log}: {layout}")) + "\n";
            let decided = String::from_iter(layouts.iter().map(describe));
            Vec::from_iter([decided].into_iter().filter(|text| !text.is_empty()).chain(texts)).join("\n")
        }
    })
    .max(code))
}

/// Reads files or standard input. Each file, or each deployment that its lines name, gets a report. Input without
/// records gets one too. Also returns the exit code.
fn diagnose_recordings(
    flags: &InputFlags,
    arguments: &Arguments,
    period: Period,
) -> Result<(Vec<DoctorReport>, Layouts, u8), CommandError> {
    let flags = InputFlags { selection: SelectionFlags::default(), ..flags.clone() };
    let arguments = Arguments { targets: Vec::new(), ..arguments.clone() };
    let name = if arguments.has_stdin { "stdin".to_owned() } else { flags.describe(&arguments) };

    let sink = EvidenceSink::default();
    let request =
        flags.request("doctor", &arguments, period)?.within(period).reads_all_parts().reduce(sink.clone());
    let (outcome, code) = InputReader::new()?.read(&flags, flags.check(request)?)?;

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
    Ok((found.into_iter().map(report).collect(), outcome.layouts(), code))
}

/// The ids of those among `containers` that are labelled as MCP servers or look like one.
async fn likely_servers(backend: &SharedBackend, containers: &[Deployment]) -> BTreeSet<String> {
    let classified = mcp_detection::classify_each(containers.iter(), |_| backend.engine()).await;
    classified.into_iter().filter(|(_, is_likely)| *is_likely).map(|(one, _)| one.id.clone()).collect()
}

/// Selects the deployments. If none is named or labelled, these are the running containers that look like MCP servers.
async fn select(
    args: &DoctorArgs,
    targets: &[String],
    backend: &SharedBackend,
) -> Result<Vec<Deployment>, CommandError> {
    let selection = &args.input.selection;
    let mut all = backend.list().await.map_err(|error| fail(&error.to_string()))?;
    let choice = selection.to_selection(targets).resolve(&all).map_err(describe_misses)?;

    if targets.is_empty() && selection.is_empty() && !all.iter().any(|one| choice.matches(one)) {
        all.retain(|one| one.state == ContainerState::Running && !self_container::is_own(&one.id));
        let likely = likely_servers(backend, &all).await;
        all.retain(|one| likely.contains(&one.id));
        if !all.is_empty() {
            print_notice(
                "no container has the label mcpp.collect=true, so these are the ones that look like MCP servers",
            );
        }
    } else {
        all = deployments::filter_selected(all, &choice);
    }
    if all.is_empty() {
        deployments::hints::explain_empty(backend, "doctor", args.format == DeploymentFormat::Text).await;
    }
    Ok(all)
}

/// Inspects the selected deployments and reads their logs.
async fn diagnose_deployments(
    args: &DoctorArgs,
    targets: &[String],
    period: Period,
) -> Result<Vec<DoctorReport>, CommandError> {
    let flags = args.input.one_backend()?;
    let engine = flags.to_choice()?;
    let backend = flags.connect().await.map_err(|error| explain_paths(error, targets))?;
    let mut chosen = select(args, targets, &backend).await?;
    let likely = likely_servers(&backend, &chosen).await;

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
        let found =
            evidence::read(&args.input, &engine, &ids, Period { since: Some(since), ..period }).await?;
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
        let is_named = targets.iter().any(|target| is_named_by(&one, target));
        let is_server = likely.contains(&one.id) || mcp_detection::is_evident(&one) || evidence.shows_mcp();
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

/// Whether a target names this container or its server. A pattern may match any container of a project.
fn is_named_by(one: &Deployment, target: &str) -> bool {
    let selection = Selection { targets: vec![target.to_owned()], ..Selection::default() };
    !target.contains(['*', '?', '[']) && selection.resolve(std::slice::from_ref(one)).is_ok()
}

/// The result for one deployment or file.
struct DoctorReport {
    deployment: Deployment,
    since: Option<Nanos>,
    records: u64,
    diagnosis: Diagnosis,
    /// Whether a client gets its tools, if that is known.
    clients: Option<ClientAccess>,
    /// Whether anything shows that it is an MCP server.
    is_server: bool,
}

impl DoctorReport {
    fn new(
        deployment: Deployment,
        since: Option<Nanos>,
        evidence: &Evidence,
        installation: &Installation,
    ) -> DoctorReport {
        let diagnosis = diagnose(&deployment, evidence, installation);
        DoctorReport {
            deployment,
            since,
            records: evidence.records,
            diagnosis,
            clients: None,
            is_server: true,
        }
    }

    fn to_text(&self, zone: DefaultZone, colours: bool) -> String {
        let Diagnosis { library, program, signals, fixes } = &self.diagnosis;
        let format = |since| format!(" since {} {zone}", zone.show(since).format("%Y-%m-%d %H:%M"));
        let since = self.since.map(format).unwrap_or_default();
        let server: String =
            program.iter().chain(library).map(|one| human::blank_controls(&one.name) + ", ").collect();
        let name = human::blank_controls(&self.deployment.scoped_name());
        let mut text = format!("{name}: {server}{} records{since}\n", self.records);
        if !self.is_server {
            text += "  it does not look like an MCP server";
            if fixes.is_empty() {
                return format!("{text}; if it is one, `mcpp doctor {name}` has advice\n");
            }
            text += "; the advice applies only if it is one\n";
        }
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

fn to_output(reports: &[DoctorReport], layouts: &Layouts) -> String {
    let deployments = Vec::from_iter(reports.iter().map(DoctorReport::to_object));
    match layouts.is_empty() {
        true => to_json(&object! { deployments: deployments }),
        false => to_json(&object! { deployments: deployments, layouts: layouts }),
    }
}

#[cfg(test)]
mod tests;
