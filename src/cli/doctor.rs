//! `mcpp doctor`: reports which tool call signals deployments log, and how to enable the missing ones.

use chrono::DateTime;
use clap::Args;
use serde_json::json;

use super::deployments::output_value::{OutputObject, OutputValue};
use super::deployments::table::Colour;
use super::deployments::{self, DeploymentFormat, humanize};
use super::engine_flags::{self, EngineFlags};
use super::terminal::{ColorFlag, has_colour};
use super::{fail, print};
use crate::config::units;
use crate::event::{Nanos, SECOND, time, unix_now};
use crate::platform::Deployment;
use diagnosis::{Diagnosis, SIGNALS, SignalCoverage};
use evidence::Evidence;

mod diagnosis;
mod evidence;
mod rules;

/// Default lookback periods. The second applies to deployments that logged nothing in the first.
const LOOKBACKS: [Nanos; 2] = [6 * 3600 * SECOND, 7 * 24 * 3600 * SECOND];

const EXAMPLES: &str = "\
Examples:
  mcpp doctor
  mcpp doctor filesystem-prod --since 24h
  mcpp doctor --format json | jq -r '.deployments[] | select(.durations.shown | not) | .deployment'

A signal missing from a log is unknown and never counted as zero. A deployment that received no calls in the period
also shows no signals. Logs are never modified.";

/// Arguments of `mcpp doctor`.
#[derive(Clone, Debug, Args)]
#[command(after_help = EXAMPLES)]
pub struct DoctorArgs {
    /// Deployment names, ids, their prefixes, or templates. Default: all MCP deployments.
    #[arg(value_name = "DEPLOYMENT")]
    pub names: Vec<String>,
    /// Read logs since this time: 5m, 24h, 2026-01-27, 2026-01-27T16:47Z. Default: 6h, or 7d for deployments that
    /// logged nothing in 6h.
    #[arg(long, value_name = "TIME", value_parser = parse_since)]
    pub since: Option<Nanos>,
    /// Output format.
    #[arg(long, value_enum, default_value = "table")]
    pub format: DeploymentFormat,
    /// When to use colours; auto checks the terminal, NO_COLOR and CLICOLOR_FORCE.
    #[arg(long, value_enum, default_value = "auto")]
    pub color: ColorFlag,
    #[command(flatten)]
    engine: EngineFlags,
}

fn parse_since(text: &str) -> Result<Nanos, String> {
    units::parse_time_bound(text, unix_now(), false)
}

/// Runs the command and returns the exit code.
pub fn run(args: &DoctorArgs) -> u8 {
    engine_flags::block_on(show(args))
}

async fn show(args: &DoctorArgs) -> Result<u8, u8> {
    let client = args.engine.connect().await?;
    let mut chosen = deployments::select(&client, &args.names).await?;
    for one in &mut chosen {
        // Not fatal: a container that was just removed may still have logged something.
        if let Err(error) = client.inspect_into(one, false).await {
            tracing::info!(container = %one.name, %error, "cannot inspect container");
        }
    }
    let reports = collect_reports(args, chosen).await?;
    Ok(print(&match args.format {
        DeploymentFormat::Json => to_output(&reports).to_json(),
        DeploymentFormat::Table => {
            let colours = has_colour(args.color);
            let texts: Vec<String> = reports.iter().map(|report| report.to_text(colours)).collect();
            texts.join("\n")
        }
    }))
}

/// Reads the logs of the deployments.
async fn collect_reports(args: &DoctorArgs, chosen: Vec<Deployment>) -> Result<Vec<DoctorReport>, u8> {
    let now = unix_now();
    let starts = args.since.map_or_else(|| LOOKBACKS.map(|time| now - time).to_vec(), |since| vec![since]);
    let mut all: Vec<DoctorReport> = chosen.into_iter().map(|one| DoctorReport::new(one, now)).collect();
    for since in starts {
        let silent = || all.iter().filter(|report| report.evidence.is_empty());
        let ids: Vec<&str> = silent().map(|report| report.deployment.id.as_str()).collect();
        if ids.is_empty() {
            break;
        }
        let mut source = args.engine.to_settings();
        source.insert("targets".to_owned(), json!(ids));
        source.insert("since".to_owned(), json!(time::to_rfc3339(since)));
        let Some(found) = evidence::read_in_background(json!({ "docker": source })).await else {
            return Err(fail("the logs cannot be read"));
        };
        for report in all.iter_mut().filter(|report| report.evidence.is_empty()) {
            report.evidence = found.get(report.deployment.id.as_str()).copied().unwrap_or_default();
            report.since = since;
        }
    }
    Ok(all)
}

/// The evidence collected for one deployment.
struct DoctorReport {
    deployment: Deployment,
    since: Nanos,
    evidence: Evidence,
}

impl DoctorReport {
    fn new(deployment: Deployment, since: Nanos) -> DoctorReport {
        DoctorReport { deployment, since, evidence: Evidence::default() }
    }

    fn diagnose(&self) -> Diagnosis {
        diagnosis::diagnose(&self.deployment, &self.evidence)
    }

    fn to_text(&self, colours: bool) -> String {
        let Diagnosis { server, signals, fixes } = self.diagnose();
        let since = DateTime::from_timestamp_nanos(self.since).format("%Y-%m-%d %H:%M UTC");
        let server = server.map(|server| format!("{}, ", server.name)).unwrap_or_default();
        let name = humanize::clean(&self.deployment.name);
        let mut text = format!("{name}: {server}{} records since {since}\n", self.evidence.records);
        for (name, signal) in SIGNALS.iter().zip(&signals) {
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
            text +=
                &format!("  {icon} {name:9}  {}\n", colour.paint(&humanize::clean(&description), colours));
        }
        for fix in fixes {
            // Some fixes add no signal but are still useful.
            let word = if fix.enables == [false; 3] { "Also" } else { "To do" };
            text += &format!("  {word}, {}: {}\n", fix.target.as_phrase(), fix.description);
            text.extend(fix.snippet.lines().map(|line| format!("      {line}\n")));
        }
        text
    }

    fn to_object(&self) -> OutputObject {
        let Diagnosis { server, signals, fixes } = self.diagnose();
        let mut object = OutputObject::default()
            .add("deployment", self.deployment.name.as_str())
            .maybe("template", self.deployment.template.as_deref())
            .maybe("server", server.map(|server| server.name.to_lowercase()))
            .add("since", time::to_rfc3339(self.since))
            .add("records", self.evidence.records);
        for (name, signal) in SIGNALS.iter().zip(signals) {
            let entry = OutputObject::default();
            let entry = match signal {
                SignalCoverage::Missing(why) => entry.add("shown", false).add("why", why),
                SignalCoverage::Shown { count, format: notation, caveat: partly, .. } => entry
                    .add("shown", true)
                    .add("count", count)
                    .maybe("notation", notation)
                    .maybe("partly", partly),
            };
            object = object.add(name, entry);
        }
        let fixes = fixes.into_iter().map(|fix| {
            let object = OutputObject::default().add("id", fix.id).add("where", fix.target.as_str());
            object.add("what", fix.description).add("paste", fix.snippet).into()
        });
        object.add("fixes", OutputValue::List(fixes.collect()))
    }
}

fn to_output(reports: &[DoctorReport]) -> OutputValue {
    let all = reports.iter().map(|report| report.to_object().into()).collect();
    OutputObject::default().add("deployments", OutputValue::List(all)).into()
}

#[cfg(test)]
mod tests;
