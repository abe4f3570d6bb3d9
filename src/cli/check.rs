//! `mcpp check`: validates pipeline files and rules files, and reports all errors and warnings.
//!
//! * It neither reads nor sends events. It checks that input files exist and output files can be written, and lists
//!   the local container engine's containers.
//! * Remote servers are contacted only with `--connect`.

use std::io::{self, IsTerminal};
use std::path::{Path, PathBuf};

use clap::{Args, ValueEnum};
use serde_json::{Value, json};

use super::{BAD_FILE, CommandError, CommandResult, FAILED, USAGE, fail};
use crate::config::report::{Report, ReportStyle};
use crate::plan::{CheckOptions, LoadError, Plan};
use crate::reading::request::LogReadError;
use crate::telemetry::error_chain;
use crate::telemetry::follow_status::clear_status_line;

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
  mcpp check --rules mcpp-rules.yaml";

/// Arguments of `mcpp check`.
#[derive(Clone, Debug, Default, Args)]
#[command(after_help = EXAMPLES)]
pub struct CheckArgs {
    /// Pipeline files, one pipeline each; `-` reads standard input. Default: ./mcpp.yaml, else /etc/mcpp/*.yaml.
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
    Text,
    /// One JSON document on stdout.
    Json,
}

/// Checks the files and returns the exit code: 0 if all are valid, 78 if one is invalid, 1 if one is unreadable or a
/// probe fails. `rules` has the findings of each rules file.
pub fn run(args: &CheckArgs, rules: &[Report]) -> CommandResult {
    let mut all = match Plan::load(&args.files, &CheckOptions::default()) {
        Ok(all) => all,
        Err(LoadError::NotFound) if !rules.is_empty() => Vec::new(),
        Err(error) => return Err(error.into()),
    };
    let (mut out, mut files) = (String::new(), Vec::new());
    let (mut failed, mut unreachable) = (false, false);
    for report in rules {
        failed |= report.has_errors();
        let name = report.files.all().first().map_or("", |file| file.name.as_str());
        if args.format == CheckFormat::Json {
            let mut entry = report.to_json();
            entry["file"] = json!(name);
            files.push(entry);
            continue;
        }
        print_report(report);
        if !report.has_errors() {
            out.push_str(&format!("{name}: good\n"));
        }
    }
    for checked in &mut all {
        let unwritable = outputs::warnings(checked);
        checked.report.findings.extend(unwritable);
        inputs::add_warnings(checked, args.connect);
        failed |= checked.report.has_errors();
        let name = checked.report.files.all().first().map_or("", |file| file.name.as_str());
        let probed = match &checked.plan {
            Some(plan) if args.connect => match probe::probe(plan) {
                Ok(probed) => probed,
                Err(error) => return Err(fail(&error_chain(&error))),
            },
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
        out = serde_json::to_string_pretty(&json!({ "ok": ok, "files": Value::Array(files) }))
            .unwrap_or_default();
        out.push('\n');
    }
    let printed = super::print(&out);
    Ok(match (failed, unreachable) {
        (true, _) => BAD_FILE,
        (_, true) => FAILED,
        _ => printed,
    })
}

/// Prints the findings to stderr.
pub fn print_report(report: &Report) {
    let terminal = io::stderr().is_terminal();
    let style = ReportStyle {
        color: terminal && std::env::var_os("NO_COLOR").is_none(),
        width: terminal
            .then(|| terminal_size::terminal_size().map(|(width, _)| usize::from(width.0)))
            .flatten(),
    };
    let _guard = clear_status_line();
    eprint!("{}", report.to_text(style));
}

impl From<LoadError> for CommandError {
    fn from(error: LoadError) -> CommandError {
        CommandError::new(
            if matches!(error, LoadError::NotFound) { BAD_FILE } else { FAILED },
            [describe(&error)],
        )
    }
}

impl From<LogReadError> for CommandError {
    fn from(error: LogReadError) -> CommandError {
        match error {
            LogReadError::Invalid(report) => {
                print_report(&report);
                CommandError::reported(USAGE)
            }
            LogReadError::Panicked => CommandError::reported(FAILED),
            other => fail(&error_chain(&other)),
        }
    }
}

/// Formats a load error with a hint on how to fix it.
pub(super) fn describe(error: &LoadError) -> String {
    let LoadError::Unreadable { path, cause } = error else {
        return format!("{error}; name one, or see `mcpp run --help`");
    };
    match cause.kind() {
        io::ErrorKind::IsADirectory => format!("{error}: is a directory; specify a pipeline file in it"),
        io::ErrorKind::NotFound => match inputs::similar_name(Path::new(path)) {
            Some(near) => format!("{error}: no such file; did you mean `{near}`?"),
            None => format!("{error}: no such file"),
        },
        _ => error_chain(error),
    }
}
