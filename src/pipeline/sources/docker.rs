//! `docker`: follows Docker or Podman containers through the container engine.
//!
//! * The engine provides the container list and lifecycle events. Logs come from the log files if readable, otherwise
//!   from the API; both yield the same events and ids.
//! * The source keeps following as containers appear, restart and are removed, and reconnects to the engine
//!   indefinitely.
//! * A position holds the file offset and the last record of each stream, so either reader can resume from it.
//! * An unreadable container never stops the others.
//!
//! [`supervisor`] tracks containers, [`early_open`] opens the log files of new ones, and [`log_files`] supplies the
//! file reader. [`api_reader`] reads one container through the API, and [`frames`] splits its responses into records.
//! [`log_start`] and [`forgotten_exits`] find what the engine has deleted before a read.

mod api_reader;
mod backlog_end;
mod early_open;
mod forgotten_exits;
mod frames;
mod heartbeat;
mod log_files;
mod log_start;
mod position;
mod reader_context;
mod standby;
mod supervisor;
mod tail_search;

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::Deserialize;

use crate::base::config::units::{Size, parse_time_bound};
use crate::base::config::{Diags, Settings};
use crate::base::event::unix_now;
use crate::base::event::{BoxFuture, Field, Nanos, Presence, Schema};
use crate::containers::EngineProduct;
use crate::containers::discovery::EngineChoice;
use crate::containers::select::{LabelFilter, Selection};
use crate::pipeline::sources::shared::path_patterns::{longest, validate_line_limit};
use crate::pipeline::sources::shared::{
    RunMode, Shutdown, Source, SourceError, SourceKind, SourceSender, add_compose_fields, text_schema,
};

/// Entry in the list of source kinds.
pub const KIND: SourceKind = SourceKind {
    name: "docker",
    summary: "follows Docker or Podman containers through the container engine",
    schema: || schemars::schema_for!(DockerSettings),
    build,
};

/// Follows Docker or Podman containers as they appear, restart and are removed. Reads their log files if possible,
/// otherwise the container engine's API, which is slower and [less safe](../reference/containers.md#gaps).
/// mcpp's own container is never read.
#[derive(Clone, Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct DockerSettings {
    /// Read every MCP deployment: containers labelled `managed-by=mcp-template`, `template` or `mcpp.collect=true`.
    /// Implied if nothing else is selected.
    #[serde(default)]
    pub all: bool,
    /// Container names, globs such as `mcp-*`, ids of at least twelve digits, templates or groups. Use a prefix to match only
    /// one kind: `name:github`, `id:3f4e5d`, `template:github`, `group:github`. Compose's `service:github` and `project:lab`
    /// always need theirs.
    #[serde(default)]
    pub targets: Vec<String>,
    /// Read only containers with all of these labels: a map (an empty value matches any value), or a list of
    /// `KEY=VALUE` and `KEY`.
    #[serde(default)]
    pub labels: LabelFilters,
    /// Read only containers in one of these Compose projects.
    #[serde(default)]
    pub projects: Vec<String>,
    /// Names, globs, ids and templates to exclude.
    #[serde(default)]
    pub exclude: Vec<String>,
    /// Address of the container engine, such as `unix:///var/run/docker.sock` or `tcp://machine:2376`. Defaults to
    /// `DOCKER_HOST`, then the Docker context, then the standard Docker and Podman sockets.
    pub host: Option<String>,
    /// Use only a container engine of this kind. Default: either.
    pub backend: Option<DockerBackend>,
    /// Also emit container lifecycle events (start, exit, out of memory, restart, health, gaps), identified by
    /// `event.kind`.
    #[serde(default)]
    pub events: bool,
    /// How to read the logs.
    #[serde(default)]
    pub read: ReadMethod,
    /// Skip records older than this: a duration such as `5m`, or a time such as `2026-01-27T16:47Z`.
    pub since: Option<String>,
    /// Maximum line length, from `128KiB` to `64MiB`. Longer lines are truncated, marked and counted.
    #[serde(default = "longest")]
    pub longest_line: Size,
}

/// Required labels.
#[derive(Clone, Debug, Deserialize, JsonSchema)]
#[serde(untagged)]
pub enum LabelFilters {
    /// Values by label name; an empty value matches any value.
    Values(BTreeMap<String, String>),
    /// `KEY=VALUE`, or `KEY` for any value. Empty entries are ignored.
    List(Vec<String>),
}

impl Default for LabelFilters {
    fn default() -> LabelFilters {
        LabelFilters::List(Vec::new())
    }
}

impl LabelFilters {
    pub(super) fn to_labels(&self) -> Vec<LabelFilter> {
        let from_pair =
            |(key, value): (&String, &String)| LabelFilter::exact(key, (!value.is_empty()).then_some(value));
        match self {
            LabelFilters::Values(values) => values.iter().map(from_pair).collect(),
            LabelFilters::List(list) => LabelFilter::parse_all(list),
        }
    }
}

/// The kind of container engine.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum DockerBackend {
    /// Docker.
    Docker,
    /// Podman.
    Podman,
}

/// How container logs are read.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, serde::Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum ReadMethod {
    /// From the log file if it is readable, otherwise through the API.
    #[default]
    Auto,
    /// From log files only.
    File,
    /// Through the API only.
    Api,
}

/// Parses the setting `since`; `None` if it is invalid.
pub(super) fn parse_since(
    text: Option<&str>,
    given: &Settings<'_>,
    diags: &mut Diags,
) -> Option<Option<Nanos>> {
    let parsed = text.map(|text| parse_time_bound(text, unix_now(), false)).transpose();
    parsed.map_err(|why| diags.error(given.range_at(&["since"]), why, "invalid time", None)).ok()
}

fn build(given: &Settings<'_>, diags: &mut Diags) -> Option<Box<dyn Source>> {
    let settings: DockerSettings = given.read(diags)?;
    let longest = validate_line_limit(given, diags, "longest_line", settings.longest_line);
    let since = parse_since(settings.since.as_deref(), given, diags)?;
    let mut selection = Selection {
        is_exact: false,
        all: settings.all,
        targets: settings.targets,
        labels: settings.labels.to_labels(),
        projects: settings.projects,
        exclude: settings.exclude,
        allow_unmatched_globs: true,
    };
    selection.all |= selection.is_empty();
    let product = settings.backend.map(|backend| match backend {
        DockerBackend::Docker => EngineProduct::Docker,
        DockerBackend::Podman => EngineProduct::Podman,
    });
    Some(Box::new(Docker {
        selection,
        engine: EngineChoice { host: settings.host, product, ..EngineChoice::default() },
        events: settings.events,
        read: settings.read,
        since,
        max_line_bytes: longest?,
    }))
}

/// The `docker` source.
#[derive(Debug)]
pub struct Docker {
    selection: Selection,
    engine: EngineChoice,
    events: bool,
    read: ReadMethod,
    since: Option<Nanos>,
    max_line_bytes: usize,
}

/// The container engine and the selection of containers that a source follows, if it is of this kind.
pub fn containers_of(source: &dyn Source) -> Option<(&EngineChoice, &Selection)> {
    let docker = (source as &dyn std::any::Any).downcast_ref::<Docker>()?;
    Some((&docker.engine, &docker.selection))
}

impl Source for Docker {
    fn schema(&self) -> Schema {
        let mut schema = text_schema("docker");
        schema.set_known(Field::ENGINE_TIME, Presence::Always, "docker");
        add_compose_fields(&mut schema, "docker");
        if self.events {
            schema.set_known(Field::EVENT_KIND, Presence::Maybe, "docker");
            schema.set_known(Field::IMAGE, Presence::Maybe, "docker");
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
