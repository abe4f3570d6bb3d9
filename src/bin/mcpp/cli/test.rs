//! `mcpp test`: runs the `tests:` of pipeline files.

use std::path::PathBuf;

use clap::{Args, ValueEnum};

use super::diagnostics::print_report;
use super::{BAD_FILE, CommandResult, FAILED, print, print_notice};
use crate::watch::alerts::pipeline::check_options;
use mcpp::pipeline::plan::PipelineText;
use mcpp::pipeline::plan::files::read_files;
use mcpp::pipeline::test_runner;
use mcpp::pipeline::test_runner::results::{self, FileResult};

const EXAMPLES: &str = "\
Examples:
  mcpp test mcpp.yaml
  mcpp test pipelines/*.yaml --format junit > junit.xml

Exits with 1 if a test fails or there is none, and with 78 if a file is invalid.";

/// Arguments of `mcpp test`.
#[derive(Clone, Debug, Args)]
#[command(after_help = EXAMPLES)]
pub struct TestArgs {
    /// Pipeline files; `-` reads standard input. Default: ./mcpp.yaml, else /etc/mcpp/*.yaml.
    #[arg(value_name = "FILE")]
    pub files: Vec<PathBuf>,
    /// Output format.
    #[arg(long, value_enum, default_value = "text")]
    pub format: TestFormat,
}

/// Output format of `mcpp test`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum TestFormat {
    /// One line per test, and the differences.
    #[value(alias = "table")]
    Text,
    /// JUnit XML, for CI servers.
    Junit,
}

/// Runs the tests and returns the exit code.
pub fn run(args: &TestArgs) -> CommandResult {
    let documents = read_files(&args.files)?;
    let files: Vec<FileResult> = documents.iter().map(run_file).collect();
    let printed = print(&match args.format {
        TestFormat::Text => results::to_text(&files),
        TestFormat::Junit => results::to_junit(&files),
    });
    if files.iter().any(|file| file.invalid.is_some()) {
        return Ok(BAD_FILE);
    }
    let is_empty = files.iter().all(|file| file.tests.is_empty());
    Ok(if is_empty || files.iter().any(|file| file.failed() > 0) { FAILED } else { printed })
}

fn run_file(document: &PipelineText) -> FileResult {
    let file = test_runner::run_file(document, &check_options());
    match &file.invalid {
        Some(report) => print_report(report),
        None if file.tests.is_empty() => {
            print_notice(&format!("{} has no `tests:`; `mcpp init opensearch` prints an example", file.name));
        }
        None => {}
    }
    file
}
