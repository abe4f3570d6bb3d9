//! `container_files`: reads container log files directly, without the container engine's API.
//!
//! * Name, labels and image come from Docker's `config.v2.json` next to the log, or for Kubernetes from the path and
//!   the API server ([`pod_metadata`]).
//! * A pod's log that the kubelet has deleted unread is a gap ([`lost_runs`]).
//! * Rotated files are read before the current log.
//! * A container ends when its log is deleted. mcpp's own container is never read.

mod lost_runs;
mod metadata;
mod pod_metadata;

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use glob::Pattern;
use schemars::JsonSchema;
use serde::Deserialize;

use crate::base::config::canonical_path::Inode;
use crate::base::config::units::{Interval, Size};
use crate::base::config::{Diags, Settings};
use crate::base::event::pod::NAMESPACE_LABEL;
use crate::base::event::{BoxFuture, Origin, Schema, SharedOrigin};
use crate::base::net::tasks;
use crate::base::self_container;
use crate::base::telemetry::read_counters::GapCause;
use crate::base::wording::count;
use crate::containers::select::COLLECT_LABEL;
use crate::pipeline::sources::shared::file_reader::{
    self, ContainerLog, FilePosition, FileTarget, PathsProvider, ReadOptions, container_seed,
};
use crate::pipeline::sources::shared::lifecycle::report_gap;
use crate::pipeline::sources::shared::path_patterns::{PathPatterns, longest, validate_line_limit};
use crate::pipeline::sources::shared::{
    RunMode, Shutdown, Source, SourceError, SourceKind, SourceSender, add_compose_fields, add_pod_fields,
    text_schema,
};
use lost_runs::RunNumbers;
use metadata::ContainerInfo;
use pod_metadata::{FoundPod, PodLookup, PodMetadata, PodMetadataSettings};

pub(super) use metadata::{container_origin, docker_origin, pod_origin};

/// Maximum number of containers that a warning names.
const MAX_LISTED: usize = 10;

/// The number of removed containers from which their restart numbers are discarded.
const MAX_GONE_CONTAINERS: usize = 1000;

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
    /// value. The labels of a pod and its workload are known only with `kubernetes`.
    #[serde(default)]
    pub labels: BTreeMap<String, String>,
    /// Read only the pods in these Kubernetes namespaces. Accepts globs such as `team-*`.
    #[serde(default)]
    pub namespaces: Vec<String>,
    /// Ask the API server for each pod's labels, owner, image and node: `kubernetes: {}`. It needs the permission to list
    /// and watch pods, and for `labels` and `servers_only` their workloads.
    pub kubernetes: Option<PodMetadataSettings>,
    /// Keep each line as it is, including a container engine's framing or a tool's prefix.
    #[serde(default)]
    pub verbatim: bool,
    /// Skip the existing lines of a newly found file whose last change is older than this, such as `48h`. Lines added
    /// later are read.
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
    let paths = PathPatterns::from_settings(given, diags, &settings.paths, &settings.exclude);
    let names = parse_patterns("names", &settings.names, given, diags);
    let namespaces = parse_patterns("namespaces", &settings.namespaces, given, diags);
    let options = ReadOptions::new(settings.verbatim, settings.ignore_older);
    let resolve = |own: PodMetadataSettings| PodMetadataSettings {
        kubeconfig: own.kubeconfig.map(|path| given.dir.join(path)),
        ..own
    };
    Some(Box::new(ContainerFiles {
        may_read_pods: !settings.paths.iter().all(|path| is_docker_path(path)),
        paths: paths?,
        names: names?,
        namespaces: namespaces?,
        labels: settings.labels,
        kubernetes: settings.kubernetes.map(resolve),
        options,
        max_line_bytes: longest?,
    }))
}

/// Whether a path pattern matches only the logs of Docker, and so of no pod.
pub fn is_docker_path(pattern: &str) -> bool {
    pattern.contains("/docker/containers/") || pattern.ends_with("-json.log")
}

fn parse_patterns(
    key: &str,
    texts: &[String],
    given: &Settings<'_>,
    diags: &mut Diags,
) -> Option<Vec<Pattern>> {
    let mut patterns = Vec::new();
    for (at, text) in texts.iter().enumerate() {
        match Pattern::new(text) {
            Ok(pattern) => patterns.push(pattern),
            Err(error) => {
                diags.error(given.range_at(&[key, &at.to_string()]), "invalid name pattern", error.msg, None)
            }
        }
    }
    (patterns.len() == texts.len()).then_some(patterns)
}

/// The `container_files` source.
#[derive(Debug)]
pub struct ContainerFiles {
    paths: PathPatterns,
    may_read_pods: bool,
    names: Vec<Pattern>,
    namespaces: Vec<Pattern>,
    labels: BTreeMap<String, String>,
    kubernetes: Option<PodMetadataSettings>,
    options: ReadOptions,
    max_line_bytes: usize,
}

impl ContainerFiles {
    fn selects(&self, origin: &Origin) -> bool {
        let name = origin.deployment.as_deref().unwrap_or_default();
        self.selects_namespace(origin)
            && (self.names.is_empty() || self.names.iter().any(|pattern| pattern.matches(name)))
            && self
                .labels
                .iter()
                .all(|(key, value)| origin.label(key).is_some_and(|own| value.is_empty() || own == value))
    }

    /// `None` if that depends on labels that are missing.
    fn selects_pod(&self, pod: &FoundPod) -> Option<bool> {
        let origin = &pod.origin.origin;
        let is_named = self.names.iter().any(|name| Some(name.as_str()) == origin.deployment.as_deref());
        if origin.label(COLLECT_LABEL) == Some("false")
            && !is_named
            && !self.labels.contains_key(COLLECT_LABEL)
        {
            return Some(false);
        }

        let is_selected = self.selects(origin) && (pod.is_server || !self.wants_only_servers());
        (is_selected || !(pod.lacks_labels && self.selects_by_labels())).then_some(is_selected)
    }

    fn selects_by_labels(&self) -> bool {
        !self.labels.is_empty() || self.wants_only_servers()
    }

    fn selects_namespace(&self, origin: &Origin) -> bool {
        let matches = |namespace| self.namespaces.iter().any(|pattern| pattern.matches(namespace));
        self.namespaces.is_empty() || origin.label(NAMESPACE_LABEL).is_some_and(matches)
    }

    fn wants_only_servers(&self) -> bool {
        self.kubernetes.as_ref().is_some_and(|own| own.servers_only)
    }
}

impl Source for ContainerFiles {
    fn schema(&self) -> Schema {
        let mut schema = text_schema(KIND.name);
        add_compose_fields(&mut schema, KIND.name);
        if self.may_read_pods {
            add_pod_fields(&mut schema, KIND.name);
        }
        schema
    }

    fn resumes(&self) -> bool {
        true
    }

    fn skip_output(&mut self, file: Inode) {
        self.paths.skip_output(file);
    }

    fn paths(&self) -> Option<&PathPatterns> {
        Some(&self.paths)
    }

    fn selection_warning(&self) -> Option<String> {
        let mut rejected = BTreeSet::new();
        if !self.names.is_empty() || !self.labels.is_empty() || !self.namespaces.is_empty() {
            for path in self.paths.files() {
                let origin = metadata::from_path(&path).origin;
                // The API server has the rest.
                if self.selects(&origin) || self.kubernetes.is_some() && self.selects_namespace(&origin) {
                    return None;
                }
                let name = origin.workload_id().filter(|_| !self.namespaces.is_empty()).or(origin.deployment);
                rejected.insert(name.unwrap_or_default().to_string());
            }
        }
        if rejected.is_empty() {
            return self.paths.exclusion_warning();
        }
        let more = if rejected.len() > MAX_LISTED { ", …" } else { "" };
        let names: Vec<String> = rejected.into_iter().take(MAX_LISTED).collect();
        let settings = if self.namespaces.is_empty() { "" } else { "`namespaces`, " };
        Some(format!(
            "no container matches {settings}`names` and `labels`; found: {}{more}",
            names.join(", ")
        ))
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
            let sender = Arc::new(sender);
            let pods = match &self.kubernetes {
                Some(settings) => Some(
                    PodMetadata::start(
                        settings,
                        self.selects_by_labels(),
                        sender.health().clone(),
                        mode.once,
                    )
                    .await,
                ),
                None => None,
            };
            let task = move || {
                let logs = Box::new(ContainerLogs::new(*self, pods, sender.clone()));
                file_reader::run(logs, &patterns, longest, &sender, mode, shutdown)?;
                sender.confirm_last_read();
                Ok(())
            };
            tasks::run_blocking(task).await
        })
    }
}

/// The files of a running source.
struct ContainerLogs {
    source: ContainerFiles,
    pods: Option<PodMetadata>,
    sender: Arc<SourceSender>,
    runs: RunNumbers,
    /// The files whose selection is undecided.
    undecided: HashSet<PathBuf>,
}

impl ContainerLogs {
    /// Takes the runs that were read from the saved positions, and reports the unfinished ones that are gone.
    fn new(source: ContainerFiles, pods: Option<PodMetadata>, sender: Arc<SourceSender>) -> ContainerLogs {
        let mut logs =
            ContainerLogs { source, pods, sender, runs: RunNumbers::default(), undecided: HashSet::new() };
        let keys = logs.sender.unclaimed();
        let saved_path = |key: &String| FilePosition::path_of(&logs.sender.peek(key)?);
        let paths = keys.iter().filter_map(saved_path).filter(|path| logs.source.paths.matches_path(path));
        let saved =
            BTreeSet::from_iter(paths.filter(|path| metadata::from_path(path).origin.pod().is_some()));
        for (container, number, _) in saved.iter().filter_map(|path| metadata::pod_run(path)) {
            logs.runs.add(&container, number);
        }
        logs.runs.is_continuous = !saved.is_empty();
        for path in saved.into_iter().filter(|path| !path.exists()) {
            // An earlier run had ended, and the file reader knows whether it was read to its end.
            if metadata::pod_run(&path)
                .is_none_or(|(container, number, _)| logs.runs.is_latest(&container, number))
            {
                logs.report_loss(
                    &path,
                    "its log was deleted while mcpp was stopped, so its last lines may be missing",
                );
            }
        }
        logs
    }

    fn report_loss(&self, path: &Path, why: &str) {
        let origin = metadata::from_path(path).origin;
        let name = origin.pod().unwrap_or_default().join("/");
        let text = format!("gap in the log of {name}: {why}");
        report_gap(self.sender.progress(), GapCause::Removal, None, "", &name, None, text);
    }

    /// The origin of a file, if it is selected and need not wait for its pod.
    fn select(
        &mut self,
        path: &Path,
        ContainerInfo { key, origin }: ContainerInfo,
    ) -> Option<Arc<SharedOrigin>> {
        let source = &self.source;
        let Some(pods) =
            self.pods.as_mut().filter(|_| origin.pod().is_some() && source.selects_namespace(&origin))
        else {
            return (source.selects(&origin) && !source.wants_only_servers())
                .then(|| SharedOrigin::new(origin));
        };
        let is_required = source.kubernetes.as_ref().is_some_and(|own| own.required);
        // A saved position shows that the file was selected.
        let is_saved = !is_required && self.sender.has_saved(&key);
        match pods.look_up(path, &origin) {
            PodLookup::Found(found) => {
                let Some(is_selected) =
                    source.selects_pod(&found).or(self.sender.has_saved(&key).then_some(true))
                else {
                    self.undecided.insert(path.to_owned());
                    return None;
                };
                self.undecided.remove(path);
                if is_selected {
                    return Some(pods.open(path, key, origin, Some(found.origin)));
                }

                // If the pod is selected later, this run is no loss.
                let (container, number, _) = metadata::pod_run(path)?;
                self.runs.add(&container, number);
                None
            }
            PodLookup::Waiting if !is_saved => None,
            _ if is_saved || !is_required && source.selects(&origin) && !source.wants_only_servers() => {
                Some(pods.open(path, key, origin, None))
            }
            _ => {
                let needs_pod = is_required || source.selects_by_labels();
                if needs_pod && self.undecided.insert(path.to_owned()) {
                    tracing::warn!(path = %path.display(), "a log is not read until the API server shows its pod");
                }
                None
            }
        }
    }

    /// Reports the runs before this one that have no log and were never read.
    fn check_earlier_runs(&mut self, path: &Path) {
        let Some((container, number, file)) = metadata::pod_run(path) else { return };
        let exists = |earlier: &u32| file.with_file_name(format!("{earlier}.log")).exists();
        let missing = self.runs.add(&container, number);
        // The kubelet keeps the logs of the latest runs.
        let lost = missing.len() - missing.clone().rev().take_while(exists).count();
        if lost > 0 {
            let why = format!(
                "the logs of {} before run {} were deleted before they could be read",
                count(lost as u64, "run"),
                number + 1
            );
            self.report_loss(path, &why);
        }
    }
}

impl PathsProvider for ContainerLogs {
    fn paths(&mut self) -> Vec<PathBuf> {
        let paths = self.source.paths.list();
        self.runs.is_continuous |= self.sender.is_ready();
        let removed = Vec::from_iter(self.undecided.extract_if(|path| paths.binary_search(path).is_err()));
        if let Some(pods) = &mut self.pods {
            pods.update(&paths, &self.sender, |found| self.source.selects_pod(found));
            self.sender.progress().follow.set_pods(pods.health.name(), pods.selected_pods());
        }
        if let Some(pods) = &self.pods {
            // With a current cache, such a log is a leftover of a deleted pod.
            let failure = pods.failure();
            for path in removed.iter().filter(|_| failure.is_some()) {
                self.report_loss(path, "it was deleted before the API server showed whether it is selected");
            }
            let failure = failure.filter(|_| !self.undecided.is_empty());
            pods.health.set_failure(failure.map(|why| {
                format!(
                    "cannot select {} without the API server: {why}",
                    count(self.undecided.len() as u64, "log")
                )
            }));
        }
        if self.runs.len() > 2 * paths.len() + MAX_GONE_CONTAINERS {
            let existing: HashSet<String> =
                paths.iter().filter_map(|path| Some(metadata::pod_run(path)?.0)).collect();
            self.runs.retain(|container| existing.contains(container));
        }
        paths
    }

    fn is_unchanged(&self) -> bool {
        self.source.paths.is_unchanged() && self.pods.as_ref().is_none_or(|pods| !pods.has_changed())
    }

    fn is_deselected(&self, path: &Path) -> bool {
        self.pods.as_ref().is_some_and(|pods| pods.is_deselected(path))
    }

    fn failure(&self) -> Option<&str> {
        self.source.paths.failure()
    }

    fn matches_path(&self, path: &Path) -> bool {
        self.source.paths.matches_path(path)
    }

    fn names_folder(&self, dir: &Path) -> bool {
        self.source.paths.names_folder(dir)
    }

    fn describe(&mut self, path: &Path, _backlog: Vec<PathBuf>) -> Option<FileTarget> {
        let info = metadata::from_path(path);
        if self_container::is_own(&info.key) {
            return None;
        }
        let key = info.key.clone();
        let origin = self.select(path, info)?;
        self.check_earlier_runs(path);
        Some(FileTarget {
            path: path.into(),
            name: origin.origin.deployment.clone().unwrap_or_default().into(),
            container: Some(Box::new(ContainerLog { seed: container_seed(&key), ..ContainerLog::default() })),
            key: key.into(),
            origin,
            backlog: None,
            tracks_streams: false,
        })
    }

    fn options(&self) -> ReadOptions {
        self.source.options
    }
}

#[cfg(test)]
mod tests;
