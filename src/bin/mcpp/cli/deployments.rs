//! Renders deployments as tables, JSON and YAML.
//!
//! * Unknown values are omitted: the key is absent or the cell is empty, never null.
//! * Control characters are removed from text supplied by the container engine.

pub(super) mod engines;
pub(super) mod hints;
pub(super) mod humanize;
pub(super) mod json_output;
pub mod selection;
pub(super) mod view_selection;

use clap::ValueEnum;

use super::{CommandError, FAILED, fail};
use mcpp::base::sorting::SharedSort as _;
use mcpp::containers::select::{ResolvedSelection, Selection};
use mcpp::containers::{Deployment, SharedBackend};
use selection::SelectionFlags;

/// Output format for deployments.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
pub enum DeploymentFormat {
    /// Human-readable table.
    #[default]
    #[value(alias = "table")]
    Text,
    /// JSON.
    Json,
}

/// Returns the deployments matching `targets` (all MCP deployments if empty), sorted by name.
pub(super) async fn select(
    backend: &SharedBackend,
    targets: &[String],
) -> Result<Vec<Deployment>, CommandError> {
    let all = backend.list().await.map_err(fail)?;
    let choice = resolve(&SelectionFlags::default().to_selection(targets), &all)?;
    Ok(filter_selected(all, &choice))
}

/// Selects deployments by a full selection. Also returns the resolved selection, for matching containers that appear
/// later.
pub(super) async fn select_by(
    backend: &SharedBackend,
    selection: &Selection,
) -> Result<(ResolvedSelection, Vec<Deployment>), CommandError> {
    let all = backend.list().await.map_err(fail)?;
    let choice = resolve(selection, &all)?;
    hints::explain_selection(selection, &all);
    let chosen = filter_selected(all, &choice);
    Ok((choice, chosen))
}

/// Resolves a selection against existing containers, and reports targets without a match.
pub(super) fn resolve(selection: &Selection, all: &[Deployment]) -> Result<ResolvedSelection, CommandError> {
    selection.resolve(all).map_err(|misses| CommandError::new(FAILED, misses))
}

/// Returns the deployments that match the selection, sorted by name.
pub(super) fn filter_selected(all: Vec<Deployment>, selection: &ResolvedSelection) -> Vec<Deployment> {
    let mut chosen: Vec<Deployment> = all.into_iter().filter(|one| selection.matches(one)).collect();
    chosen.shared_sort_by(|a, b| (&a.name, a.namespace()).cmp(&(&b.name, b.namespace())));
    chosen
}
