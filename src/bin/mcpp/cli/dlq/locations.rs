//! Locates the dead-letter directories of pipelines.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use clap::Args;

use super::super::locations::pipeline_dirs;
use super::super::{BAD_FILE, CommandError, diagnostics, existing_data_dir, fail, print_notice};
use crate::watch::alerts::pipeline::check_options;
use mcpp::base::telemetry::error_chain;
use mcpp::pipeline::engine;
use mcpp::pipeline::plan::{CheckedPipeline, Plan};
use mcpp::pipeline::sinks::shared::dead_letter::files;

/// Selects the pipelines whose dead letters are used.
#[derive(Clone, Debug, Args)]
pub(super) struct DlqScope {
    /// The data directory of `mcpp run`.
    #[arg(long, value_name = "DIR")]
    data_dir: Option<PathBuf>,
    /// Limit to this pipeline, given by name or file.
    #[arg(long, value_name = "NAME|FILE")]
    pub(super) pipeline: Option<String>,
}

/// A dead-letter directory.
#[derive(Clone)]
pub(super) struct DlqDirectory {
    /// The owning pipeline.
    pub(super) pipeline: String,
    pub(super) path: PathBuf,
}

impl DlqDirectory {
    /// Returns a sink's display name, prefixed with the pipeline.
    pub(super) fn name(&self, sink: &str) -> String {
        format!("{}/{sink}", self.pipeline)
    }
}

/// Returns the dead-letter directory of a pipeline file.
pub(super) fn directory_of(data_dir: &Path, plan: &Plan) -> Result<DlqDirectory, CommandError> {
    let name = engine::state_name(data_dir, plan).map_err(|error| fail(error_chain(&error)))?;
    directory_named(data_dir, name)
}

fn directory_named(data_dir: &Path, pipeline: String) -> Result<DlqDirectory, CommandError> {
    let home = data_dir.join(&pipeline);
    if !home.is_dir() {
        return Err(fail(format!(
            "no saved data for pipeline `{pipeline}`; `mcpp dlq list` shows the pipelines with dead letters, and `name:` in a \
             file selects one"
        )));
    }
    Ok(DlqDirectory { pipeline, path: home.join("dead-letters") })
}

/// Returns the dead-letter directory of the selected pipeline, or those of all pipelines.
pub(super) fn directories(scope: &DlqScope) -> Result<Vec<DlqDirectory>, CommandError> {
    let data_dir = existing_data_dir(scope.data_dir.as_deref())?;
    let Some(named) = &scope.pipeline else {
        let all = pipeline_dirs(&data_dir).into_iter();
        let all = all.map(|(pipeline, home)| DlqDirectory { pipeline, path: home.join("dead-letters") });
        return Ok(all.filter(|dir| dir.path.is_dir()).collect());
    };
    if Path::new(named).is_file() {
        return load(&[named.into()])?.iter().map(|plan| directory_of(&data_dir, plan)).collect();
    }
    Ok(vec![directory_named(&data_dir, named.clone())?])
}

/// Loads the pipelines in these files.
pub(super) fn load(files: &[PathBuf]) -> Result<Vec<Plan>, CommandError> {
    let checked = Plan::load(files, &check_options())
        .map_err(|error| CommandError::new(BAD_FILE, [error_chain(&error)]))?;
    let each = |one: CheckedPipeline| {
        diagnostics::print_report(&one.report);
        one.plan.ok_or(CommandError::reported(BAD_FILE))
    };
    checked.into_iter().map(each).collect()
}

pub(super) fn report_io_error(path: &Path) -> impl Fn(std::io::Error) -> CommandError {
    move |error| fail(format!("{}: {error}", path.display()))
}

/// Warns if a sink has no dead letters, since its name may be misspelt.
pub(super) fn warn_if_none(directories: &[DlqDirectory], sink: &str) -> Result<(), CommandError> {
    let mut others = BTreeSet::new();
    for DlqDirectory { path, .. } in directories {
        others.extend(files::sinks(path).map_err(report_io_error(path))?);
    }
    if !others.contains(sink) {
        let others: Vec<String> = others.iter().map(|other| format!("`{other}`")).collect();
        let hint = if others.is_empty() {
            "no other sink has any".to_owned()
        } else {
            format!("sinks with dead letters: {}", others.join(", "))
        };
        print_notice(&format!("no dead letters for sink `{sink}`; {hint}"));
    }
    Ok(())
}
