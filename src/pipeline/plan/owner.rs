//! What identifies a pipeline as the owner of its state: its file, what its sources read, and where its sinks write.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use xxhash_rust::xxh3::xxh3_64;

use super::{PlannedSource, filebeat};
use crate::base::config::canonical_path::{Inode, resolve_path};
use crate::base::config::pipeline_file::{Component, PipelineFile};
use crate::base::config::{Diags, document};
use crate::base::sorting::IntoMap as _;

/// A pipeline file, as the data directory records it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Owner {
    /// The absolute path as given. Links stay unresolved, because an update replaces their targets, and two projects may
    /// link to one file.
    pub file: String,
    /// A hash for each source, which includes its name. The settings themselves may have secrets.
    pub sources: Vec<String>,
    /// The kind of each source, by name.
    #[serde(default)]
    pub source_kinds: BTreeMap<String, String>,
    /// A hash for each sink.
    #[serde(default)]
    pub sinks: Vec<String>,
}

/// A pipeline's request for state.
#[derive(Clone, Debug)]
pub struct StateClaim {
    /// The pipeline's file.
    pub owner: Owner,
    /// Whether the file chooses its state with `name:`.
    pub is_named: bool,
    inputs: Vec<SourceInput>,
}

/// What a source reads.
#[derive(Clone, Debug)]
struct SourceInput {
    name: String,
    kind: &'static str,
    settings: Value,
}

impl SourceInput {
    /// A source of files is identified by their resolved paths, since equal settings name other files in another folder.
    fn new(entry: &Component, planned: &PlannedSource) -> SourceInput {
        let patterns = planned.source.paths().map(|paths| paths.included()).unwrap_or_default();
        let settings = if patterns.is_empty() {
            entry.settings.to_json()
        } else {
            patterns.iter().map(|pattern| resolve_path(Path::new(pattern)).display().to_string()).collect()
        };
        SourceInput { name: planned.name.clone(), kind: planned.kind, settings }
    }

    /// Its entry in [`Owner::sources`], if it had this name.
    fn hash_as(&self, name: &str) -> String {
        hash(&json!([name, self.kind, self.settings]))
    }
}

fn hash(value: &Value) -> String {
    format!("{:016x}", xxh3_64(value.to_string().as_bytes()))
}

impl StateClaim {
    pub(super) fn new(file: &Path, shape: &PipelineFile, sources: &[PlannedSource]) -> StateClaim {
        let inputs = Vec::from_iter(
            shape.sources.iter().zip(sources).map(|(entry, planned)| SourceInput::new(entry, planned)),
        );
        let owner = Owner {
            file: absolute_as_given(file).display().to_string(),
            sources: inputs.iter().map(|input| input.hash_as(&input.name)).collect(),
            source_kinds: inputs.iter().map(|input| (input.name.clone(), input.kind.to_owned())).into_map(),
            sinks: shape
                .sinks
                .iter()
                .map(|sink| hash(&json!([sink.name, sink.settings.to_json()])))
                .collect(),
        };
        StateClaim { owner, is_named: shape.run.name.is_some(), inputs }
    }

    /// Whether the pipeline has every source of `other`, under any names.
    pub fn has_sources_of(&self, other: &Owner) -> bool {
        other.sources.iter().all(|hash| self.has_source(hash, other))
    }

    /// Whether the pipeline has any source of `other`, under any name.
    pub fn shares_a_source_with(&self, other: &Owner) -> bool {
        other.sources.iter().any(|hash| self.has_source(hash, other))
    }

    fn has_source(&self, hash: &str, other: &Owner) -> bool {
        let fits = |input: &SourceInput| {
            other.source_kinds.keys().chain([&input.name]).any(|name| input.hash_as(name) == hash)
        };
        self.inputs.iter().any(fits)
    }

    /// Whether the pipeline is known to have every sink of `other`.
    pub fn has_sinks_of(&self, other: &Owner) -> bool {
        !other.sinks.is_empty() && other.sinks.iter().all(|sink| self.owner.sinks.contains(sink))
    }

    /// Whether the source `name` reads what the source `earlier_name` of `earlier` did.
    pub fn reads_the_same(&self, name: &str, earlier_name: &str, earlier: &Owner) -> bool {
        let input = self.inputs.iter().find(|input| input.name == name);
        input.is_some_and(|input| earlier.sources.contains(&input.hash_as(earlier_name)))
    }
}

impl Owner {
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

    /// Whether its file is a Filebeat configuration.
    pub fn is_filebeat_file(&self) -> bool {
        let root = fs::read_to_string(&self.file)
            .ok()
            .and_then(|text| document::parse(&text, 0, &mut Diags::default()));
        root.is_some_and(|root| filebeat::is_filebeat(&root))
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

/// The working directory has its links resolved, but the shell's `PWD` has them as the user has entered it.
fn absolute_as_given(file: &Path) -> PathBuf {
    let here = Inode::from_path(Path::new("."));
    let entered = std::env::var_os("PWD").map(PathBuf::from);
    let entered = entered.filter(|dir| dir.is_absolute() && Inode::from_path(dir) == here);
    let path = entered.unwrap_or_default().join(file);
    std::path::absolute(&path).unwrap_or(path)
}
