//! `mcpp check`: validates pipeline, alerts and rules files, and reports all errors and warnings.
//!
//! * It neither reads nor sends events. It checks that input files exist and output files can be written, and lists
//!   the local container engine's containers.
//! * Remote servers are contacted only with `--connect`.

use std::path::PathBuf;

use clap::{Args, ValueEnum};
use serde_json::json;

use super::alert_files::AlertFiles;
use super::diagnostics::print_report;
use super::{BAD_FILE, CommandResult, FAILED, fail, rules_files};
use crate::watch::alerts::file_kind::FileKind;
use crate::watch::alerts::pipeline::check_options;
use mcpp::base::telemetry::error_chain;
use mcpp::pipeline::plan::files::read_files;
use mcpp::pipeline::plan::{LoadError, Plan};

pub(super) mod inputs;
mod outputs;
mod probe;

const EXAMPLES: &str = "\
Examples:
  mcpp check mcpp.yaml
  mcpp check pipelines/*.yaml
  mcpp check mcpp.yaml --explain
  mcpp check mcpp.yaml --connect
  mcpp check mcpp.yaml --format json
  mcpp check alerts.yaml health-check.json mcpp-rules.yaml";

/// Arguments of `mcpp check`.
#[derive(Clone, Debug, Default, Args)]
#[command(after_help = EXAMPLES)]
pub struct CheckArgs {
    /// Pipeline, Filebeat, alerts or rules files; `-` reads standard input. Default: ./mcpp.yaml, else /etc/mcpp/*.yaml.
    #[arg(value_name = "FILE")]
    pub files: Vec<PathBuf>,
    /// Also show the plan: the fields after each stage, and which filters are pushed down before parsing and why others
    /// are not.
    #[arg(long)]
    pub explain: bool,
    /// Also test the address and credentials of every network sink, Kafka source and remote container engine; sends no events.
    #[arg(long)]
    pub connect: bool,
    /// Output format.
    #[arg(long, value_enum, default_value = "text")]
    pub format: CheckFormat,
}

/// Output format of `mcpp check`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
pub enum CheckFormat {
    /// Findings on stderr, the plan on stdout.
    #[default]
    #[value(alias = "table")]
    Text,
    /// One JSON document on stdout.
    Json,
}

/// Checks the files and returns the exit code: 0 if all are valid, 78 if one is invalid, 1 if one is unreadable or a
/// probe fails. `rules` has the paths of `--rules`.
pub fn run(args: &CheckArgs, rules: &[PathBuf]) -> CommandResult {
    let mut rules = rules_files::read(rules)?;
    let named = match read_files(&args.files) {
        Ok(named) => named,
        Err(LoadError::NotFound) if !rules.is_empty() => Vec::new(),
        Err(error) => return Err(error.into()),
    };

    let mut pipelines = Vec::new();
    let mut alerts = Vec::new();
    for file in named {
        match FileKind::detect(&file) {
            Some(FileKind::Pipeline) | None => pipelines.push(file),
            Some(FileKind::Alerts) => alerts.push(file),
            // It may also be a default file.
            Some(FileKind::Rules) if rules.iter().any(|other| other.text == file.text) => {}
            Some(FileKind::Rules) => rules.push(file),
        }
    }
    let mut reports = rules_files::check(&rules);
    if !alerts.is_empty() {
        reports.push(AlertFiles::check_texts(&alerts)?);
    }
    let mut all = Plan::build_all(&pipelines, &check_options());

    let (mut out, mut files) = (String::new(), Vec::new());
    let (mut failed, mut unreachable) = (false, false);
    for report in &reports {
        failed |= report.has_errors();
        let name = report.files.all().first().map_or("", |file| file.name.as_str());
        if args.format == CheckFormat::Json {
            let mut entry = report.to_json();
            entry["file"] = json!(name);
            files.push(entry);
            // Alerts files are checked together, and the first entry has the findings of all.
            let others = report.files.all().iter().skip(1);
            files.extend(
                others.map(|file| json!({ "file": file.name, "ok": !report.has_errors(), "findings": [] })),
            );
            continue;
        }
        print_report(report);
        if !report.has_errors() {
            out.extend(report.files.all().iter().map(|file| format!("{}: good\n", file.name)));
        }
    }
    for checked in &mut all {
        let unwritable = outputs::warnings(checked);
        checked.report.findings.extend(unwritable);
        inputs::add_warnings(checked, args.connect);
        failed |= checked.report.has_errors();
        let name = checked.report.files.all().first().map_or("", |file| file.name.as_str());
        let probed = match &checked.plan {
            Some(plan) if args.connect => probe::probe(plan).map_err(|error| fail(error_chain(&error)))?,
            _ => Vec::new(),
        };
        unreachable |= probed.iter().any(probe::ProbeResult::failed);
        if args.format == CheckFormat::Json {
            let mut entry = checked.report.to_json();
            entry["file"] = json!(name);
            if args.explain && checked.plan.is_some() {
                entry["plan"] = checked.explain.to_json();
            }
            if args.connect && checked.plan.is_some() {
                for (key, role) in [("sources", "source"), ("sinks", "sink")] {
                    let results = probed.iter().filter(|probed| probed.role == role);
                    entry[key] = results.map(probe::ProbeResult::to_json).collect();
                }
            }
            files.push(entry);
            continue;
        }
        print_report(&checked.report);
        if checked.plan.is_none() {
            continue;
        }
        if args.explain {
            out.push_str(&checked.explain.to_text());
        } else {
            out.push_str(&format!("{name}: good\n"));
        }
        probed.iter().for_each(|probed| out.push_str(&probed.to_text()));
    }
    if args.format == CheckFormat::Json {
        let ok = !failed && !unreachable;
        out = format!("{:#}\n", json!({ "ok": ok, "files": files }));
    }
    let printed = super::print(&out);
    Ok(match (failed, unreachable) {
        (true, _) => BAD_FILE,
        (_, true) => FAILED,
        _ => printed,
    })
}
