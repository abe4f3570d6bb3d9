//! Prints the findings about files and flags, and describes a file that cannot be loaded.

use std::fs;
use std::io::{self, IsTerminal};
use std::path::Path;

use super::{BAD_FILE, CommandError, FAILED, USAGE, fail};
use mcpp::base::config::report::{Report, ReportStyle};
use mcpp::base::config::suggest;
use mcpp::base::telemetry::error_chain;
use mcpp::base::telemetry::follow_status::clear_status_line;
use mcpp::pipeline::plan::LoadError;
use mcpp::read::LogReadError;

/// Prints the findings to stderr.
pub(super) fn print_report(report: &Report) {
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
            other => fail(error_chain(&other)),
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
        io::ErrorKind::NotFound => match similar_name(Path::new(path)) {
            Some(near) => format!("{error}: no such file; did you mean `{near}`?"),
            None => format!("{error}: no such file"),
        },
        _ => error_chain(error),
    }
}

/// Maximum number of directory entries compared with a misspelt name.
const MAX_CANDIDATES: usize = 1000;

/// Finds a similarly named sibling of a missing file.
pub(super) fn similar_name(path: &Path) -> Option<String> {
    let name = path.file_name()?.to_str().filter(|name| !is_pattern(Path::new(name)))?;
    let directory =
        path.parent().filter(|directory| !directory.as_os_str().is_empty()).unwrap_or(Path::new("."));
    let entries = fs::read_dir(directory).ok()?.flatten().take(MAX_CANDIDATES);
    let names: Vec<String> = entries.filter_map(|entry| entry.file_name().into_string().ok()).collect();
    suggest::near_miss(name, names.iter().map(String::as_str)).map(str::to_owned)
}

pub(super) fn is_pattern(part: &Path) -> bool {
    part.to_string_lossy().contains(['*', '?', '['])
}
