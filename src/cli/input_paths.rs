//! Distinguishes the files among the arguments of a command from the names of deployments.

use std::path::Path;

use crate::config::canonical_path::Inode;
use crate::sinks::console::ConsoleStream;

/// Whether an input names files and not a deployment. An existing path takes precedence. In a cluster, one slash follows a
/// namespace.
pub(super) fn is_path(input: &str, is_cluster: bool) -> bool {
    looks_like_path(input, is_cluster) || has_files(input)
}

/// Whether a path exists, or a glob has a match.
fn has_files(input: &str) -> bool {
    Path::new(input).exists() || glob::glob(input).is_ok_and(|mut paths| paths.next().is_some())
}

/// Whether an input has a directory, or the extension of a log.
fn looks_like_path(input: &str, is_cluster: bool) -> bool {
    const EXTENSIONS: [&str; 11] =
        [".log", ".json", ".ndjson", ".jsonl", ".txt", ".csv", ".gz", ".zst", ".zip", ".tar", ".tgz"];
    input.matches('/').count() > usize::from(is_cluster) || EXTENSIONS.iter().any(|end| input.ends_with(end))
}

/// The pattern of the `file` source for a file, a glob, or all files below a directory.
pub(super) fn to_pattern(input: &str) -> String {
    match Path::new(input).is_dir() {
        true => format!("{}/**/*", glob::Pattern::escape(input.trim_end_matches('/'))),
        false => input.to_owned(),
    }
}

/// Takes the files out of the targets of `logs`, and returns their patterns. A plain word stays a deployment, and so does
/// the file that receives the output, unless it begins with `./` or other files are named.
pub(super) fn take_log_paths(targets: &mut Vec<String>, is_cluster: bool) -> Vec<String> {
    let is_file = |target: &str| {
        let unrotated = target.trim_end_matches(|c: char| c.is_ascii_digit() || ".-*".contains(c));
        target.starts_with("./") || looks_like_path(unrotated, is_cluster) && has_files(target)
    };
    let output = ConsoleStream::Stdout.redirected_file();
    let is_output = |target: &str| output.is_some() && Inode::from_path(Path::new(target)) == output;
    let has_input =
        targets.iter().any(|target| target.starts_with("./") || is_file(target) && !is_output(target));
    targets.extract_if(.., |target| has_input && is_file(target)).map(|path| to_pattern(&path)).collect()
}
