//! `kubernetes`: follows pods through the API server.
//!
//! * Each run of a container is a partition, with one [`reader`]. The [`supervisor`] starts them from the watch cache.
//! * The API serves only the current file of a container's last two runs. What it has lost is reported as a gap.
//! * The API merges stdout and stderr, so events have no stream, and other ids than those of `container_files`.
//!
//! Those two only wait and send. [`run_plan`], [`run_log`] and [`cursor`] decide.

mod cursor;
mod reader;
mod reader_context;
mod run_log;
mod run_plan;
mod supervisor;
mod tail_search;

use std::path::PathBuf;

use schemars::JsonSchema;
use serde::Deserialize;

use super::docker::{LabelFilters, parse_since};
use crate::base::config::units::Size;
use crate::base::config::{Diags, Settings};
use crate::base::event::{BoxFuture, Field, Nanos, Presence, Schema};
use crate::containers::discovery::{ClusterChoice, EngineChoice, PodExclusions};
use crate::containers::select::{SELECTOR_HELP, Selection};
use crate::pipeline::sources::shared::path_patterns::{longest, validate_line_limit};
use crate::pipeline::sources::shared::{
    RunMode, Shutdown, Source, SourceError, SourceKind, SourceSender, add_pod_fields, text_schema,
};

/// Entry in the list of source kinds.
pub const KIND: SourceKind = SourceKind {
    name: "kubernetes",
    summary: "follows Kubernetes pods through the API server",
    schema: || schemars::schema_for!(KubernetesSettings),
    build,
};

/// Follows the pods of a cluster through its API server, with their init containers and sidecars. The API
/// [can lose lines](../reference/kubernetes.md#limits-of-the-api), and mcpp does not notice all of them.
/// To forward complete logs, run `container_files` [on each node](../reference/kubernetes.md#on-the-nodes).
#[derive(Clone, Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct KubernetesSettings {
    /// Read every [MCP workload](../reference/kubernetes.md#workloads). Implied if nothing else is selected.
    #[serde(default)]
    pub all: bool,
    /// Workloads as `NAME` or `NAMESPACE/NAME`, globs such as `mcp-*`, templates, or `pod:NAME`.
    #[serde(default)]
    pub targets: Vec<String>,
    /// Read only pods with all of these labels: a map (an empty value matches any value), or a list of
    /// [selectors](../reference/kubernetes.md#selecting).
    #[serde(default)]
    pub labels: LabelFilters,
    /// Workloads, globs and templates to exclude.
    #[serde(default)]
    pub exclude: Vec<String>,
    /// Read only these namespaces. Default: all. If mcpp may not list the pods of all, it reads the context's namespace and
    /// `mcp-servers`.
    #[serde(default)]
    pub namespaces: Vec<String>,
    /// Read only the container of this name in each pod.
    pub container: Option<String>,
    /// Namespaces to omit. Accepts globs.
    #[serde(default)]
    pub exclude_namespaces: Vec<String>,
    /// Containers whose logs are not read, such as `istio-*`.
    #[serde(default)]
    pub exclude_containers: Vec<String>,
    /// The kubeconfig file. Defaults to `KUBECONFIG`, then `~/.kube/config`, then the pod's service account.
    pub kubeconfig: Option<PathBuf>,
    /// The kubeconfig's context. Default: its current one.
    pub context: Option<String>,
    /// Maximum number of followed logs, each of which takes one of its node's inotify instances. Further logs are read
    /// every few seconds.
    #[serde(default = "max_streams")]
    pub max_streams: u32,
    /// Also emit the lifecycle events of each pod's server (start, exit, out of memory, removal, gaps), identified by
    /// `event.kind`.
    #[serde(default)]
    pub events: bool,
    /// Read the logs. With `false`, `alerts` still watch the pods, whose logs another source such as `kafka` provides.
    #[serde(default = "crate::base::config::yes")]
    pub logs: bool,
    /// Skip records older than this: a duration such as `5m`, or a time such as `2026-01-27T16:47Z`.
    pub since: Option<String>,
    /// Maximum line length, from `128KiB` to `64MiB`. Longer lines are truncated, marked and counted.
    #[serde(default = "longest")]
    pub longest_line: Size,
}

fn max_streams() -> u32 {
    50
}

fn build(given: &Settings<'_>, diags: &mut Diags) -> Option<Box<dyn Source>> {
    let settings: KubernetesSettings = given.read(diags)?;
    let longest = validate_line_limit(given, diags, "longest_line", settings.longest_line);
    let since = parse_since(settings.since.as_deref(), given, diags)?;
    let mut selection = Selection {
        all: settings.all,
        targets: settings.targets,
        labels: settings.labels.to_labels(),
        exclude: settings.exclude,
        allow_unmatched_globs: true,
        ..Selection::default()
    };
    selection.all |= selection.is_empty();
    if let Some(invalid) = selection.labels.iter().find(|label| !label.is_selector()) {
        let message = format!("invalid selector '{}'", invalid.to_text());
        diags.error(given.range_at(&["labels"]), message, "here", Some(SELECTOR_HELP.to_owned()));
        return None;
    }

    let cluster = ClusterChoice {
        kubeconfig: settings.kubeconfig.map(|path| given.dir.join(path)),
        context: settings.context,
        namespaces: settings.namespaces,
        container: settings.container,
        exclusions: PodExclusions {
            namespaces: settings.exclude_namespaces,
            containers: settings.exclude_containers,
        },
        ..ClusterChoice::default()
    };
    Some(Box::new(Kubernetes {
        selection,
        engine: EngineChoice::for_cluster(cluster),
        max_streams: settings.max_streams as usize,
        events: settings.events,
        logs: settings.logs,
        since,
        max_line_bytes: longest?,
    }))
}

/// The `kubernetes` source.
#[derive(Debug)]
pub struct Kubernetes {
    selection: Selection,
    engine: EngineChoice,
    max_streams: usize,
    events: bool,
    logs: bool,
    since: Option<Nanos>,
    max_line_bytes: usize,
}

/// The cluster and the selection of pods that a source follows, if it is of this kind.
pub fn pods_of(source: &dyn Source) -> Option<(&EngineChoice, &Selection)> {
    let own = (source as &dyn std::any::Any).downcast_ref::<Kubernetes>()?;
    Some((&own.engine, &own.selection))
}

impl Source for Kubernetes {
    fn schema(&self) -> Schema {
        let mut schema = text_schema(KIND.name);
        schema.set_known(Field::ENGINE_TIME, Presence::Always, KIND.name);
        add_pod_fields(&mut schema, KIND.name);
        if self.events {
            schema.set_known(Field::EVENT_KIND, Presence::Maybe, KIND.name);
            schema.set_known(Field::IMAGE, Presence::Maybe, KIND.name);
        }
        schema
    }

    fn resumes(&self) -> bool {
        true
    }

    fn run(
        self: Box<Self>,
        sender: SourceSender,
        mode: RunMode,
        shutdown: Shutdown,
    ) -> BoxFuture<'static, Result<(), SourceError>> {
        Box::pin(supervisor::run(*self, sender, mode, shutdown))
    }
}
