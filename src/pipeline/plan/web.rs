//! The part of a plan that the dashboard in the browser needs: its settings, and how to read the logs again.

use std::ops::Range;
use std::path::{Path, PathBuf};

use serde_json::{Value, json};

use super::Plan;
use crate::base::config::pipeline_file::{Component, PipelineFile};
use crate::base::config::{Diags, suggest};
use crate::base::net::web_config::WebConfig;
use crate::pipeline::sinks::file::{self, FileSettings};
use crate::pipeline::sinks::shared::AnySink;
use crate::pipeline::{sinks, sources, stages};

/// The `web:` of a plan.
#[derive(Clone)]
pub struct PlannedWeb {
    /// The settings.
    pub config: WebConfig,
    /// The name and the path of the sink that `history` names.
    pub archive: Option<(String, PathBuf)>,
    /// The plan's sources with their own stages, in the syntax of a pipeline file.
    pub sources: Vec<Value>,
    /// The shared stages.
    pub stages: SharedStages,
}

/// Stages in the syntax of a pipeline file. The default finds tool calls, as the commands do.
#[derive(Clone)]
pub struct SharedStages {
    /// The list of stages.
    pub list: Value,
    /// Base directory for relative paths.
    pub dir: PathBuf,
}

impl Default for SharedStages {
    fn default() -> SharedStages {
        SharedStages { list: json!([{ "parse": "auto" }, { "extract": "tools" }]), dir: PathBuf::new() }
    }
}

pub(super) fn build(config: WebConfig, file: &PipelineFile, dir: &Path, diags: &mut Diags) -> PlannedWeb {
    let archive = config.history.clone().and_then(|(name, range)| {
        let path = archive_path(&name, range, file, diags)?;
        Some((name, path))
    });
    let sources = file.sources.iter().map(|one| to_entry(sources::KINDS[one.kind].name, one)).collect();
    PlannedWeb {
        config,
        archive,
        sources,
        stages: SharedStages { list: to_list(&file.stages), dir: dir.to_owned() },
    }
}

/// Tells the sink of `history` what its lines must keep.
pub(super) fn mark_history(plan: &mut Plan, team_label: &str) {
    let Some((name, _)) = plan.web.as_ref().and_then(|web| web.archive.as_ref()) else { return };

    for branch in plan.branches.iter_mut().filter(|branch| branch.name == *name) {
        if let AnySink::Sink(sink) = &mut branch.sink {
            sink.serve_as_history(team_label);
        }
    }
}

fn to_list(all: &[Component]) -> Value {
    all.iter().map(|one| to_entry(stages::KINDS[one.kind].name, one)).collect()
}

fn to_entry(kind: &str, component: &Component) -> Value {
    let mut entry = json!({ kind: component.settings.to_json() });
    for (key, nested) in [("stages", &component.stages), ("else", &component.else_stages)] {
        if !nested.is_empty() {
            entry[key] = to_list(nested);
        }
    }
    entry
}

/// Checks that the sink `name` stores the events as the live log shows them.
fn archive_path(name: &str, range: Range<usize>, file: &PipelineFile, diags: &mut Diags) -> Option<PathBuf> {
    let files = || file.sinks.iter().filter(|sink| sinks::KINDS[sink.kind].name == file::KIND.name);
    let Some(sink) = files().find(|sink| sink.name == name) else {
        let help = suggest::help(name, files().map(|sink| sink.name.as_str()))
            .unwrap_or_else(|| "`mcpp init web` prints a pipeline with an archive".into());
        diags.error(range, format!("no `file` sink is called `{name}`"), "this name", Some(help));
        return None;
    };
    let settings: FileSettings = sink.settings().decode().ok()?;
    if file::placeholder(&sink.settings(), &settings.path).is_some() {
        let help = Some("remove the fields and dates from the sink's path".into());
        diags.error(range.clone(), "the history must be one file with its rotated ones", "has several", help);
    }
    if !settings.sequence {
        let help = Some("add `sequence: true` to the sink".into());
        diags.error(range.clone(), "the history needs the order of its lines", "does not store it", help);
    }
    if !sink.stages.is_empty() || !sink.sink_options.is_empty() {
        let help = Some("move its stages or its condition to the shared `stages:`".into());
        diags.error(
            range,
            "the history must have the same events as the live log",
            "changes or omits events",
            help,
        );
    }
    for source in &file.sources {
        let has_containers = matches!(sources::KINDS[source.kind].name, "docker" | "kubernetes");
        if has_containers && source.settings.to_json()["events"] != true {
            let (message, help) = ("the history lacks exits, redeploys and gaps", "add `events: true`");
            diags.warning(source.location.clone(), message, "this source", Some(help.into()));
        }
    }
    Some(sink.dir.join(settings.path))
}
