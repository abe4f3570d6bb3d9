//! `mcpp import`: writes the pipeline file for a Filebeat configuration.

use std::fs::OpenOptions;
use std::io::{self, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};

use clap::Args;

use super::diagnostics::{describe, print_report};
use super::{BAD_FILE, CommandResult, DONE, fail};
use mcpp::base::config::report::Report;
use mcpp::pipeline::plan::CheckOptions;
use mcpp::pipeline::plan::files::read_file;

const EXAMPLES: &str = "\
Examples:
  mcpp import filebeat.yml
  mcpp import filebeat.yml --output mcpp.yaml";

/// Arguments of `mcpp import`.
#[derive(Clone, Debug, Args)]
#[command(after_help = EXAMPLES)]
pub struct ImportArgs {
    /// Filebeat configuration; `-` reads standard input.
    #[arg(value_name = "FILE")]
    pub file: PathBuf,
    /// Write to this new file instead of standard output.
    #[arg(long, short, value_name = "FILE")]
    pub output: Option<PathBuf>,
}

/// Translates the file and returns the exit code: 78 if it cannot be translated.
pub fn run(args: &ImportArgs) -> CommandResult {
    let document = read_file(&args.file).map_err(|error| fail(describe(&error)))?;
    let (pipeline, report) = document.import(CheckOptions::default().variables);
    print_report(&report);
    let Some(pipeline) = pipeline else { return Ok(BAD_FILE) };
    let text = comments(&report) + &pipeline;
    let Some(path) = &args.output else { return Ok(super::print_data(&text)) };
    match write_new(path, &text) {
        Ok(()) => Ok(DONE),
        Err(cause) => Err(fail(format!("cannot create {}: {cause}; choose another path", path.display()))),
    }
}

/// Lists the warnings, so that the file records what was not carried over.
fn comments(report: &Report) -> String {
    let mut text = String::from("# Imported from Filebeat. Validate it with `mcpp check`.\n");
    for finding in &report.findings {
        let Some(file) = report.files.file_at(finding.range.start) else { continue };
        let line = file.line_column(finding.range.start).line;
        text += &format!("# {}:{line}: {}\n", file.name.escape_debug(), finding.message);
    }
    text
}

/// Creates a file that only its owner can read, because it repeats the literal passwords of the original.
fn write_new(path: &Path, text: &str) -> io::Result<()> {
    OpenOptions::new().write(true).create_new(true).mode(0o600).open(path)?.write_all(text.as_bytes())
}
