//! Renders deployments as tables, JSON and YAML.
//!
//! * Unknown values are omitted: the key is absent or the cell is empty, never null.
//! * Control characters are removed from text supplied by the container engine.

pub(super) mod engines;
pub(super) mod humanize;
pub(super) mod json_output;
pub mod selection;

use std::io::IsTerminal;
use std::time::Duration;

use clap::ValueEnum;

use super::{CommandError, FAILED, fail};
use crate::platform::probe::Prober;
use crate::platform::select::{ResolvedSelection, Selection, is_mcp};
use crate::platform::{Deployment, SharedBackend};
use selection::SelectionFlags;

/// Output format for deployments.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
pub enum DeploymentFormat {
    /// Human-readable table.
    #[default]
    Table,
    /// JSON.
    Json,
}

/// Returns the deployments matching `targets` (all MCP deployments if empty), sorted by name.
pub(super) async fn select(
    backend: &SharedBackend,
    targets: &[String],
) -> Result<Vec<Deployment>, CommandError> {
    Ok(select_by(backend, &SelectionFlags::default().to_selection(targets)).await?.1)
}

/// Selects deployments by a full selection. Also returns the resolved selection, for matching containers that appear
/// later.
pub(super) async fn select_by(
    backend: &SharedBackend,
    selection: &Selection,
) -> Result<(ResolvedSelection, Vec<Deployment>), CommandError> {
    let all = backend.list().await.map_err(|error| fail(&error.to_string()))?;
    let choice = resolve(selection, &all)?;
    let chosen = filter_selected(all, &choice);
    Ok((choice, chosen))
}

/// Resolves a selection against existing containers, and reports targets without a match.
pub(super) fn resolve(selection: &Selection, all: &[Deployment]) -> Result<ResolvedSelection, CommandError> {
    let choice = selection.resolve(all).map_err(|misses| CommandError::new(FAILED, misses))?;
    if !all.iter().any(|one| choice.matches(one)) && std::io::stderr().is_terminal() {
        eprintln!("{}", no_deployments_hint(all));
    }
    Ok(choice)
}

/// Returns the deployments that match the selection, sorted by name.
pub(super) fn filter_selected(all: Vec<Deployment>, selection: &ResolvedSelection) -> Vec<Deployment> {
    let mut chosen: Vec<Deployment> = all.into_iter().filter(|one| selection.matches(one)).collect();
    chosen.sort_by(|a, b| (&a.name, a.namespace()).cmp(&(&b.name, b.namespace())));
    chosen
}

/// Builds a prober if there is a `timeout` for its probes.
pub(super) fn prober(
    backend: &SharedBackend,
    timeout: Option<Duration>,
) -> Result<Option<Prober>, CommandError> {
    timeout.map(|timeout| Prober::new(backend, timeout)).transpose().map_err(|error| fail(&error.to_string()))
}

/// Returns the hint printed if there are no MCP deployments.
fn no_deployments_hint(all: &[Deployment]) -> String {
    let unit = if all.iter().any(|one| one.replica.is_some()) { "pods" } else { "containers" };
    let Some(first) = all.iter().find(|one| !is_mcp(one)).map(Deployment::to_arguments) else {
        return "mcpp: no containers found".to_owned();
    };
    let mut others: Vec<&str> = all.iter().filter(|one| !is_mcp(one)).map(|one| one.name.as_str()).collect();
    others.dedup();
    others.truncate(3);
    format!(
        "mcpp: no MCP deployments among {} {unit} ({}{}); select one by name: mcpp status {first}; \
         to always include it, add the label mcpp.collect=true",
        all.len(),
        others.join(", "),
        if all.len() > others.len() { ", …" } else { "" },
    )
}
