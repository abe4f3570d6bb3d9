//! Checks that each output file has only one sink and is not read by a source of the same pipeline.

use std::collections::HashMap;
use std::path::{Path, PathBuf};

use glob::{MatchOptions, Pattern};

use super::{Branch, Plan, PlannedSource};
use crate::base::config::Diags;
use crate::base::config::canonical_path::{ANY_VALUE, resolve_path};
use crate::base::config::pipeline_file::Component;
use crate::pipeline::sinks::shared::{AnySink, Sink};

/// Reports sinks whose files another sink writes or a source reads.
pub(super) fn check(
    entries: &[Component],
    sources: &[PlannedSource],
    branches: &[Branch],
    diags: &mut Diags,
) {
    let mut written: Vec<(PathBuf, &str)> = Vec::new();
    for branch in branches {
        let AnySink::Sink(sink) = &branch.sink else { continue };
        let Some(entry) = entries.iter().find(|entry| entry.name == branch.name) else { continue };
        let files = output_files(sink.as_ref());
        let range = entry.settings().range_at(&["path"]);
        let reads = |path: &PathBuf| {
            sources.iter().find_map(|planned| planned.source.paths()?.matching_pattern(path))
        };
        if let Some(pattern) = files.iter().find_map(reads) {
            let message = format!("this output file is also read as input by `{pattern}`");
            let help = "write to another file, or exclude this one from the source";
            diags.error(range.clone(), message, "also an input", Some(help.into()));
        }
        let files: Vec<PathBuf> = files.iter().map(|path| resolve_path(path)).collect();
        if let Some((_, other)) = written.iter().find(|(path, _)| files.contains(path)) {
            let help = Some("give each its own file".into());
            diags.error(range, format!("sink `{other}` writes to this file too"), "already in use", help);
        } else if let Some((_, other)) = written
            .iter()
            .find(|(path, _)| files.iter().any(|own| may_become(own, path) || may_become(path, own)))
        {
            let help = Some("give each its own folder".into());
            diags.warning(
                range,
                format!("a field's value may give this sink and `{other}` the same file"),
                "overlaps",
                help,
            );
        }
        written.extend(files.into_iter().map(|path| (path, branch.name.as_str())));
    }
}

/// Whether a path with placeholders equals another for some values.
fn may_become(template: &Path, path: &Path) -> bool {
    let pattern = Pattern::escape(&template.to_string_lossy()).replace(ANY_VALUE, "?*");
    let options = MatchOptions { require_literal_separator: true, ..MatchOptions::new() };
    Pattern::new(&pattern).is_ok_and(|pattern| pattern.matches_path_with(path, options))
}

/// Keeps the sources from reading the files that the sinks' standard streams are redirected to.
pub(super) fn skip_redirected_files(sources: &mut [PlannedSource], branches: &[Branch]) {
    for branch in branches {
        if let AnySink::Sink(sink) = &branch.sink
            && let Some(file) = sink.redirected_file()
        {
            sources.iter_mut().for_each(|planned| planned.source.skip_output(file));
        }
    }
}

/// Returns the regular files that a sink writes.
fn output_files(sink: &dyn Sink) -> Vec<PathBuf> {
    let mut files = sink.output_paths();
    files.retain(|path| may_be_file(path));
    files
}

/// Returns an error message if two sinks of these pipelines write to the same file.
pub fn find_output_conflict(plans: &[Plan]) -> Option<String> {
    let mut taken: HashMap<PathBuf, (&str, &str)> = HashMap::new();
    for plan in plans {
        for branch in &plan.branches {
            let AnySink::Sink(sink) = &branch.sink else { continue };
            for path in output_files(sink.as_ref()) {
                let Some((pipeline, other)) = taken.insert(resolve_path(&path), (&plan.name, &branch.name))
                else {
                    continue;
                };
                return Some(format!(
                    "sink `{}` of pipeline `{}` and sink `{other}` of pipeline `{pipeline}` write to {}: give each its own file",
                    branch.name,
                    plan.name,
                    path.display()
                ));
            }
        }
    }
    None
}

/// Whether a path is, or may become, a regular file. Devices and pipes can have several writers.
fn may_be_file(path: &Path) -> bool {
    path.metadata().map_or(true, |metadata| metadata.is_file())
}
