//! Finds the Compose project of a folder, by the labels of its containers.

mod project_files;

use std::collections::BTreeSet;
use std::path::PathBuf;

use super::deployment::Deployment;

pub use project_files::{ProjectFiles, ProjectFilesError};

/// The folder of a container's project on the machine that has run Compose, without symbolic links.
pub fn folder_of(one: &Deployment) -> Option<PathBuf> {
    let folder = PathBuf::from(one.label("com.docker.compose.project.working_dir")?);
    folder.is_absolute().then(|| folder.canonicalize().unwrap_or(folder))
}

/// Whether `docker compose run` has created a container.
pub fn is_one_off(one: &Deployment) -> bool {
    one.label("com.docker.compose.oneoff") == Some("True")
}

/// The files from which Compose has created a container, in their order.
pub fn files_of(one: &Deployment) -> impl Iterator<Item = &str> {
    listed_in(one, "com.docker.compose.project.config_files")
}

/// The files of Compose's `--env-file`.
fn env_files_of(one: &Deployment) -> impl Iterator<Item = &str> {
    listed_in(one, "com.docker.compose.project.environment_file")
}

fn listed_in<'a>(one: &'a Deployment, label: &str) -> impl Iterator<Item = &'a str> + use<'a> {
    one.label(label).unwrap_or_default().split(',').filter(|file| !file.is_empty())
}

/// The projects of the working directory, or else of the nearest folder above it that has any. One folder has several if
/// it was started under several names; stopped ones then count only if none runs.
pub fn local_projects(all: &[Deployment]) -> BTreeSet<String> {
    let Ok(here) = std::env::current_dir() else { return BTreeSet::new() };
    let closeness = |one: &Deployment| {
        let folder = folder_of(one).filter(|folder| here.starts_with(folder))?;
        Some((folder.components().count(), one.state.is_active()))
    };

    let Some(closest) = all.iter().filter_map(closeness).max() else { return BTreeSet::new() };
    all.iter().filter(|one| closeness(one) == Some(closest)).filter_map(|one| one.project.clone()).collect()
}
