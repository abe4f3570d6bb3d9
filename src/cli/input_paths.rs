//! Distinguishes the files among the arguments of a command from the names of deployments.

use std::path::Path;

/// Whether an input names files and not a deployment. An existing path takes precedence. In a cluster, one slash follows a
/// namespace.
pub(super) fn is_path(input: &str, is_cluster: bool) -> bool {
    looks_like_path(input, is_cluster) || has_files(input)
}

/// Whether a path exists, or a glob has a match.
pub(super) fn has_files(input: &str) -> bool {
    Path::new(input).exists() || glob::glob(input).is_ok_and(|mut paths| paths.next().is_some())
}

/// Whether an input has a directory, or the extension of a log.
pub(super) fn looks_like_path(input: &str, is_cluster: bool) -> bool {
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
