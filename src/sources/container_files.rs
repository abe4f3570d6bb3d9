//! `container_files`: reads container log files directly, without the container engine's API.
//!
//! * Name, labels and image come from Docker's `config.v2.json` next to the log, or from the path for Kubernetes.
//! * Rotated files are read before the current log.
//! * A container ends when its log is deleted. mcpp's own container is never read.

mod metadata;

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use glob::Pattern;
use schemars::JsonSchema;
use serde::Deserialize;
use serde_json::Value;
use tokio::runtime::Handle;

use crate::config::units::{Interval, Size};
use crate::config::{Diags, Settings};
use crate::event::{BoxFuture, Origin, Schema, SharedOrigin};
use crate::input::file_reader::{
    self, ContainerLog, FilePosition, FileTarget, PathsProvider, ReadOptions, container_seed,
};
use crate::input::path_patterns::{PathPatterns, longest, validate_line_limit};
use crate::input::{RunMode, Shutdown, Source, SourceError, SourceKind, SourceSender, text_schema};

pub(super) use metadata::{container_origin, docker_origin, pod_origin};

/// Maximum number of containers that a warning names.
const MAX_LISTED: usize = 10;

/// Entry in the list of source kinds.
pub const KIND: SourceKind = SourceKind {
    name: "container_files",
    summary: "reads container log files directly, without the container engine's API",
    schema: || schemars::schema_for!(ContainerFilesSettings),
    build,
};

/// Reads Docker, Kubernetes and Podman log files directly, without the container engine's API. A container's name,
/// labels and image come from the files next to its log or from the path.
#[derive(Clone, Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ContainerFilesSettings {
    /// Paths and globs of the log files. Their rotated files (`*.log.1`, `*.log.2.gz`) are read first.
    #[serde(default = "paths")]
    pub paths: Vec<String>,
    /// Paths and globs of files to exclude. An entry without a slash matches a file name in any directory.
    #[serde(default)]
    pub exclude: Vec<String>,
    /// Read only containers with one of these names. Accepts globs such as `mcp-*`.
    #[serde(default)]
    pub names: Vec<String>,
    /// Read only containers with all of these labels, such as `managed-by: mcp-template`. An empty value matches any
    /// value. Containers whose labels are unknown, as in Kubernetes, do not match.
    #[serde(default)]
    pub labels: BTreeMap<String, String>,
    /// Keep each line as it is, including a container engine's framing or a tool's prefix.
    #[serde(default)]
    pub verbatim: bool,
    /// Skip the existing lines of a file that was last modified longer ago than this when it is first found, such as
    /// `48h`. Lines added later are read.
    pub ignore_older: Option<Interval>,
    /// Maximum line length, from `128KiB` to `64MiB`. Longer lines are truncated, marked and counted.
    #[serde(default = "longest")]
    pub longest_line: Size,
}

fn paths() -> Vec<String> {
    ["/var/lib/docker/containers/*/*-json.log", "/var/log/pods/*/*/*.log"].map(str::to_owned).to_vec()
}

fn build(given: &Settings<'_>, diags: &mut Diags) -> Option<Box<dyn Source>> {
    let settings: ContainerFilesSettings = given.read(diags)?;
    let longest = validate_line_limit(given, diags, "longest_line", settings.longest_line);
    let paths =
        PathPatterns::from_settings(given, diags, ("paths", &settings.paths), ("exclude", &settings.exclude));
    let mut names = Vec::new();
    for (at, text) in settings.names.iter().enumerate() {
        match Pattern::new(text) {
            Ok(pattern) => names.push(pattern),
            Err(error) => {
                let range = given.range_at(&["names", &at.to_string()]);
                diags.error(range, "invalid name pattern", error.msg, None);
            }
        }
    }
    if names.len() < settings.names.len() {
        return None;
    }
    let options = ReadOptions::new(settings.verbatim, settings.ignore_older);
    Some(Box::new(ContainerFiles {
        paths: paths?,
        names,
        labels: settings.labels,
        options,
        max_line_bytes: longest?,
    }))
}

/// The `container_files` source.
#[derive(Debug)]
pub struct ContainerFiles {
    paths: PathPatterns,
    names: Vec<Pattern>,
    labels: BTreeMap<String, String>,
    options: ReadOptions,
    max_line_bytes: usize,
}

impl ContainerFiles {
    fn selects(&self, origin: &Origin) -> bool {
        let name = origin.deployment.as_deref().unwrap_or_default();
        (self.names.is_empty() || self.names.iter().any(|pattern| pattern.matches(name)))
            && self.labels.iter().all(|(key, value)| {
                origin.labels.iter().any(|(k, v)| k == key && (value.is_empty() || v == value))
            })
    }
}

impl Source for ContainerFiles {
    fn schema(&self) -> Schema {
        text_schema("container_files")
    }

    fn resumes(&self) -> bool {
        true
    }

    fn matching_pattern(&self, path: &Path) -> Option<&str> {
        self.paths.matching_pattern(path)
    }

    fn selection_warning(&self) -> Option<String> {
        let mut rejected = BTreeSet::new();
        if !self.names.is_empty() || !self.labels.is_empty() {
            for path in self.paths.files() {
                let origin = metadata::from_path(&path).origin;
                if self.selects(&origin) {
                    return None;
                }
                rejected.insert(origin.deployment.unwrap_or_default().escape_debug().to_string());
            }
        }
        if rejected.is_empty() {
            return self.paths.exclusion_warning();
        }
        let more = if rejected.len() > MAX_LISTED { ", …" } else { "" };
        let names: Vec<String> = rejected.into_iter().take(MAX_LISTED).collect();
        Some(format!("no container matches `names` and `labels`; found: {}{more}", names.join(", ")))
    }

    fn run(
        self: Box<Self>,
        sender: SourceSender,
        mode: RunMode,
        shutdown: Shutdown,
    ) -> BoxFuture<'static, Result<(), SourceError>> {
        if let Some(warning) = self.selection_warning() {
            tracing::warn!("{warning}");
        }
        let patterns = self.paths.describe();
        // The patterns cover several container engines, so one match is enough.
        if !mode.once && self.paths.missing().len() == self.paths.count() {
            tracing::warn!("no file matches {patterns}; waiting for it to appear");
        }
        let longest = self.max_line_bytes;
        Box::pin(async move {
            let handle = Handle::current();
            let task = move || file_reader::run(self, &patterns, longest, &sender, mode, shutdown, &handle);
            match tokio::task::spawn_blocking(task).await {
                Ok(result) => result,
                Err(error) => std::panic::resume_unwind(error.into_panic()),
            }
        })
    }
}

impl PathsProvider for ContainerFiles {
    fn paths(&mut self) -> Vec<PathBuf> {
        self.paths.list()
    }

    fn is_unchanged(&self) -> bool {
        self.paths.is_unchanged()
    }

    fn matches_path(&self, path: &Path) -> bool {
        self.paths.matches_path(path)
    }

    fn describe(&mut self, path: &Path, _backlog: Vec<PathBuf>) -> Option<FileTarget> {
        let info = metadata::from_path(path);
        if metadata::is_own(&info.key) {
            return None;
        }
        let name = info.origin.deployment.clone().unwrap_or_default();
        self.selects(&info.origin).then(|| FileTarget {
            path: path.into(),
            name: name.into(),
            container: Some(Box::new(ContainerLog {
                seed: container_seed(&info.key),
                ..ContainerLog::default()
            })),
            key: info.key.into(),
            origin: SharedOrigin::new(info.origin),
            backlog: None,
            tracks_streams: false,
        })
    }

    fn options(&self) -> ReadOptions {
        self.options
    }

    fn path_of(&self, _key: &str, position: &Value) -> Option<PathBuf> {
        FilePosition::path_of(position)
    }
}

#[cfg(test)]
mod tests;
