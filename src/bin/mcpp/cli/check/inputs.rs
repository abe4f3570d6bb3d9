//! Detects sources that currently match no file or container.
//!
//! * These are only warnings: both may appear later, and `mcpp run` waits for them.
//! * A local container engine is always queried, a remote one only with `--connect`.

use std::fs;
use std::io::ErrorKind;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use crate::cli::diagnostics::{is_pattern, similar_name};
use mcpp::base::config::diagnostic::Diags;
use mcpp::base::config::pipeline_file::Component;
use mcpp::base::config::report::Report;
use mcpp::base::net::tasks;
use mcpp::base::sorting::SharedSort as _;
use mcpp::containers::address::Address;
use mcpp::containers::discovery::{self, Environment};
use mcpp::pipeline::plan::{CheckedPipeline, PlannedSource};
use mcpp::pipeline::sources::KINDS;
use mcpp::pipeline::sources::container_files::ContainerFilesSettings;
use mcpp::pipeline::sources::file::FileSettings;
use mcpp::pipeline::sources::shared::path_patterns::expand;

/// Time limit for matching patterns (`/**/*.log` may walk a whole disk) and for querying a local container engine.
const TIMEOUT: Duration = Duration::from_secs(2);

/// Paths and patterns of a source, one of which must match a file.
struct InputPatterns {
    source: String,
    range: Range<usize>,
    paths: Vec<PathBuf>,
    /// The paths as written, if they contain a `${VAR}`. No part of the variable's value may be printed.
    unexpanded: Option<String>,
}

/// Warns about sources that match no file or container. With `connect`, also queries remote container engines.
pub(super) fn add_warnings(checked: &mut CheckedPipeline, connect: bool) {
    let Some(plan) = &checked.plan else { return };
    let entries = &checked.sources;
    let files = entries.iter().flat_map(|entry| input_patterns(entry, &checked.report));
    let mut found = Diags::default();
    files.for_each(|files| files.warn_if_unmatched(&mut found));
    for planned in &plan.sources {
        let Some(entry) = entries.iter().find(|entry| entry.name == planned.name) else { continue };
        check_containers(planned, entry.location.clone(), connect, &mut found);
        if let Some(message) = planned.source.selection_warning() {
            found.warning(entry.location.clone(), message, "reads nothing", None);
        }
    }
    let report = &mut checked.report;
    for finding in &mut found.findings {
        finding.message = report.secrets.mask(&finding.message);
    }
    report.findings.extend(found.findings);
    report.findings.shared_sort_by_key(|finding| finding.range.start);
}

/// For each source whose paths are all inaccessible, returns its name and the first missing or unreadable directory.
pub(in crate::cli) fn path_problems(checked: &CheckedPipeline) -> Vec<(String, String)> {
    let entries = &checked.sources;
    let files = entries.iter().flat_map(|entry| input_patterns(entry, &checked.report));
    files.filter_map(|files| Some((files.source.clone(), files.problem()?))).collect()
}

fn input_patterns(entry: &Component, report: &Report) -> Vec<InputPatterns> {
    let settings = entry.settings();
    let files = |range: Range<usize>, written: Range<usize>, paths: &[String]| {
        let full = |path: &String| {
            let path = settings.dir.join(path);
            std::path::absolute(&path).unwrap_or(path)
        };
        let written = report.files.source(&written);
        let hidden = written.contains("${").then(|| written.trim_matches(['"', '\'']).to_owned());
        InputPatterns {
            source: entry.name.clone(),
            range,
            paths: paths.iter().map(full).collect(),
            unexpanded: hidden,
        }
    };
    match KINDS[entry.kind].name {
        "file" => {
            let Ok(FileSettings { paths, .. }) = settings.decode() else { return Vec::new() };
            let each = paths.chunks(1).enumerate();
            let range = |at: usize| settings.range_at(&["paths", &at.to_string()]);
            each.map(|(at, path)| files(range(at), range(at), path)).collect()
        }
        // The patterns cover several container engines, so one match is enough.
        "container_files" => {
            let Ok(ContainerFilesSettings { paths, .. }) = settings.decode() else { return Vec::new() };
            vec![files(entry.location.clone(), settings.range_at(&["paths"]), &paths)]
        }
        _ => Vec::new(),
    }
}

impl InputPatterns {
    fn warn_if_unmatched(&self, found: &mut Diags) {
        let until = Instant::now() + TIMEOUT;
        let mut unreadable = None;
        if self.paths.iter().any(|path| matches(path, until, &mut unreadable)) {
            return;
        }
        let unreadable = || unreadable.map(|directory| self.describe(&PathProblem::Unreadable(directory)));
        let message = format!("no file matches {}", self.display_paths());
        let label = self.problem().or_else(unreadable).unwrap_or_else(|| "no such file".to_owned());
        found.warning(self.range.clone(), message, label, Some(self.help()));
    }

    /// Formats the paths for messages.
    fn display_paths(&self) -> String {
        let all = || self.paths.iter().map(|path| path.display().to_string()).collect::<Vec<_>>().join(", ");
        self.unexpanded.clone().unwrap_or_else(all)
    }

    /// Describes the directory problems, if every path has one.
    fn problem(&self) -> Option<String> {
        let all: Option<Vec<PathProblem>> = self.paths.iter().map(|path| path_problem(path)).collect();
        let all: Vec<String> = all?.iter().map(|obstacle| self.describe(obstacle)).collect();
        (!all.is_empty()).then(|| all.join("; "))
    }

    fn describe(&self, problem: &PathProblem) -> String {
        let directory = |path: &Path| match &self.unexpanded {
            Some(written) => format!("a directory in {written}"),
            None => format!("the directory {}", path.display()),
        };
        match problem {
            PathProblem::Missing(path) => format!("{} does not exist", directory(path)),
            PathProblem::Unreadable(path) => format!("{} cannot be read: permission denied", directory(path)),
            PathProblem::NotADirectory(path) => format!("{} is a file", directory(path)),
        }
    }

    fn help(&self) -> String {
        if let ([path], None) = (&self.paths[..], &self.unexpanded) {
            if path.is_dir() {
                return format!(
                    "use `{}/*` for the files in that directory",
                    path.to_string_lossy().trim_end_matches('/')
                );
            }
            if let Some(near) = similar_name(path) {
                return format!("did you mean `{near}`?");
            }
        }
        "`mcpp run` waits for matching files to appear".to_owned()
    }
}

/// A problem with an ancestor directory of an input file.
#[derive(Debug, PartialEq, Eq)]
enum PathProblem {
    Missing(PathBuf),
    Unreadable(PathBuf),
    NotADirectory(PathBuf),
}

/// Whether a path or pattern matches a file. A timeout counts as a match.
fn matches(path: &Path, deadline: Instant, unreadable: &mut Option<PathBuf>) -> bool {
    // A name with glob characters is taken literally if that file exists.
    if path.is_file() {
        return true;
    }
    for found in expand(&path.to_string_lossy()) {
        match found {
            Ok(found) if found.is_file() => return true,
            Ok(_) => {}
            Err(error) => drop(unreadable.get_or_insert(error.path)),
        }
        if Instant::now() >= deadline {
            return true;
        }
    }
    false
}

/// Finds the first missing or unreadable ancestor directory of a path or pattern. Stops at the first wildcard.
fn path_problem(path: &Path) -> Option<PathProblem> {
    let mut directory = PathBuf::new();
    for part in path.components() {
        let part = Path::new(part.as_os_str());
        let next = directory.join(part);
        let denied = |error: std::io::Error| error.kind() == ErrorKind::PermissionDenied;
        if is_pattern(part) && !next.exists() {
            return fs::read_dir(&directory).is_err_and(denied).then_some(PathProblem::Unreadable(directory));
        }
        match fs::metadata(&next) {
            Ok(metadata) if next != path && !metadata.is_dir() => {
                return Some(PathProblem::NotADirectory(next));
            }
            Ok(_) => {}
            Err(error) if error.kind() == ErrorKind::NotFound => {
                return (next != path).then_some(PathProblem::Missing(next));
            }
            Err(error) => return denied(error).then_some(PathProblem::Unreadable(directory)),
        }
        directory = next;
    }
    None
}

/// Warns if a container source matches nothing or its container engine is unreachable.
fn check_containers(planned: &PlannedSource, range: Range<usize>, connect: bool, found: &mut Diags) {
    let Some((wanted, selection)) = planned.containers() else { return };
    let environment = Environment::current();
    let (_, addresses) = discovery::candidates(wanted, &environment);
    let is_local = addresses.iter().all(|place| matches!(place, Ok(Address::Unix(_)) | Err(_)));
    if (!is_local || wanted.is_cluster()) && !connect {
        return;
    }
    let Ok(runtime) = mcpp::base::net::local_runtime() else { return };
    let response = tasks::block_on(&runtime, async {
        let request = async {
            let backend =
                mcpp::containers::backend::connect(wanted).await.map_err(|error| error.to_string())?;
            backend.list().await.map_err(|error| error.to_string())
        };
        match connect {
            true => request.await,
            false => tokio::time::timeout(TIMEOUT, request).await.unwrap_or_else(|_| Err(String::new())),
        }
    });
    match response {
        Ok(all) => {
            let Some(unmatched) = selection.unmatched(&all) else { return };
            let help = "`mcpp run` waits for matching containers to appear";
            found.warning(range, unmatched.to_string(), "matches nothing", Some(help.to_owned()));
        }
        // The file may be checked on a machine other than the one it will run on.
        Err(_) if !connect => {}
        Err(error) => {
            let (message, details) = error.split_once('\n').unwrap_or((&error, ""));
            let details = (!details.is_empty()).then(|| details.trim().to_owned());
            let backend = if wanted.is_cluster() { "cluster" } else { "container engine" };
            found.warning(range, message, format!("{backend} of this source"), details);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reports_the_first_missing_directory() {
        let dir = tempfile::tempdir().unwrap();
        let root = dir.path().canonicalize().unwrap();
        fs::create_dir(root.join("logs")).unwrap();
        fs::write(root.join("logs/server.log"), "").unwrap();
        let at = |path: &str| root.join(path);
        for (path, expected) in [
            ("logs/*.log", None),
            ("logs/other.log", None),
            ("logs/*/a/b.log", None),
            ("log/a/*.log", Some(PathProblem::Missing(at("log")))),
            ("logs/a/b/x.log", Some(PathProblem::Missing(at("logs/a")))),
            ("logs/server.log/x*", Some(PathProblem::NotADirectory(at("logs/server.log")))),
        ] {
            assert_eq!(path_problem(&root.join(path)), expected, "{path}");
        }
        assert_eq!(similar_name(&root.join("logs/sever.log")).as_deref(), Some("server.log"));
        assert_eq!(similar_name(&root.join("logs/other.txt")), None);
    }

    #[test]
    fn matching_times_out_without_a_warning() {
        let dir = tempfile::tempdir().unwrap();
        fs::create_dir(dir.path().join("a")).unwrap();
        let pattern = dir.path().join("*");
        let mut unreadable = None;
        assert!(!matches(&pattern, Instant::now() + TIMEOUT, &mut unreadable));
        assert!(matches(&pattern, Instant::now(), &mut unreadable));
    }
}
