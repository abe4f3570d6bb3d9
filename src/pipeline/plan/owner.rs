//! What identifies a pipeline as the owner of its state: its file, and what its sources read.

use std::fs;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};
use serde_json::json;
use xxhash_rust::xxh3::xxh3_64;

use super::PlannedSource;
use crate::base::config::canonical_path::{Inode, resolve_path};
use crate::base::config::pipeline_file::Component;

/// A pipeline file, as the data directory records it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Owner {
    /// The absolute path as given. Links stay unresolved, because an update replaces their targets, and two projects may
    /// link to one file.
    pub file: String,
    /// A hash for each source. The settings themselves may have secrets.
    pub sources: Vec<String>,
}

/// A pipeline's request for state.
#[derive(Clone, Debug)]
pub struct StateClaim {
    /// The pipeline's file.
    pub owner: Owner,
    /// Whether the file chooses its state with `name:`.
    pub is_named: bool,
}

impl Owner {
    pub(super) fn new(file: &Path, entries: &[Component], sources: &[PlannedSource]) -> Owner {
        let sources = entries.iter().zip(sources).map(|(entry, planned)| source_hash(entry, planned));
        Owner { file: absolute_as_given(file).display().to_string(), sources: sources.collect() }
    }

    /// Whether its file is still there. A pipe was never there, and a folder without access may have the file.
    pub fn exists(&self) -> bool {
        match fs::metadata(&self.file) {
            Ok(found) => found.is_file(),
            Err(error) => error.kind() == std::io::ErrorKind::PermissionDenied,
        }
    }

    /// Whether its file is this existing one, by whichever path to its folder.
    pub fn is_file(&self, file: &Path) -> bool {
        let place = |path: &Path| Some((Inode::from_path(path.parent()?)?, path.file_name()?.to_owned()));
        self.exists() && place(Path::new(&self.file)) == place(&absolute_as_given(file))
    }

    /// Whether it has every source of `other`.
    pub fn has_sources_of(&self, other: &Owner) -> bool {
        other.sources.iter().all(|source| self.sources.contains(source))
    }

    /// Whether it has any source of `other`.
    pub fn shares_a_source_with(&self, other: &Owner) -> bool {
        other.sources.iter().any(|source| self.sources.contains(source))
    }
}

impl PlannedSource {
    /// Whether a position under this key in a checkpoint may be the source's.
    pub fn may_own_position(&self, key: &str) -> bool {
        let Some((name, log)) = key.split_once('/') else { return false };
        if name != self.name {
            return false;
        }

        // Only the source `file` has paths as its keys.
        if self.kind == crate::pipeline::sources::file::KIND.name {
            self.source.paths().and_then(|paths| paths.matching_pattern(Path::new(log))).is_some()
        } else {
            self.source.resumes() && !Path::new(log).is_absolute()
        }
    }
}

/// A source of files is identified by their resolved paths, since equal settings name other files in another folder.
fn source_hash(entry: &Component, planned: &PlannedSource) -> String {
    let patterns = planned.source.paths().map(|paths| paths.included()).unwrap_or_default();
    let input = if patterns.is_empty() {
        entry.settings.to_json()
    } else {
        patterns.iter().map(|pattern| resolve_path(Path::new(pattern)).display().to_string()).collect()
    };
    format!("{:016x}", xxh3_64(json!([planned.name, planned.kind, input]).to_string().as_bytes()))
}

/// The working directory has its links resolved, but the shell's `PWD` has them as the user has entered it.
fn absolute_as_given(file: &Path) -> PathBuf {
    let here = Inode::from_path(Path::new("."));
    let entered = std::env::var_os("PWD").map(PathBuf::from);
    let entered = entered.filter(|dir| dir.is_absolute() && Inode::from_path(dir) == here);
    let path = entered.unwrap_or_default().join(file);
    std::path::absolute(&path).unwrap_or(path)
}
