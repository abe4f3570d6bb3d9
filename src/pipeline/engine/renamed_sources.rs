//! Keeps a pipeline's positions with their logs when its sources get other names.
//!
//! A position is saved under `SOURCE/LOG`. After an edit of the pipeline:
//!
//! * A file's position goes to a source whose `paths` match the file, unless those of its own source still do.
//! * All else of a source that is gone goes to a new source that reads the same, or else to the only new one of its kind.

use std::collections::{BTreeSet, HashMap};
use std::path::Path;

use crate::pipeline::checkpoint::RawJson;
use crate::pipeline::checkpoint::data_dir::{self, DataDir, DataDirError};
use crate::pipeline::checkpoint::snapshot::{Checkpoint, SavedPartition};
use crate::pipeline::plan::owner::Owner;
use crate::pipeline::plan::{Plan, PlannedSource, source_stage_path};
use crate::pipeline::sources::file;
use crate::pipeline::sources::shared::file_reader::FilePosition;

/// New names by old names.
type Renames = HashMap<String, String>;

/// Rewrites the checkpoint of the state `name` for the plan's sources. `earlier` is the pipeline that wrote it.
pub(super) fn carry_over_positions(
    home: &Path,
    name: &str,
    plan: &Plan,
    earlier: Option<&Owner>,
) -> Result<(), DataDirError> {
    // The run reports a checkpoint that cannot be read.
    let Ok(Some(saved)) = data_dir::peek(home, name) else { return Ok(()) };
    let sources = earlier.map(|earlier| renamed_sources(&saved, plan, earlier)).unwrap_or_default();
    let keys = new_keys(&saved, plan, &sources);
    if keys.is_empty() && sources.is_empty() {
        return Ok(());
    }

    let (mut store, mut saved) = DataDir::open(home, name)?;
    rename(&mut saved.partitions, |key| keys.get(key).cloned());
    rename(&mut saved.started, |key| with_new_source(key, &sources));
    rename(&mut saved.retired_until, |key| with_new_source(key, &sources));
    for (old, new) in &sources {
        saved.partitions.values_mut().for_each(|partition| rename_stages(partition, old, new));
        tracing::info!("source {new} continues at the positions of the source {old}");
    }
    store.write_renamed(&saved, &keys)
}

fn source_of(key: &str) -> &str {
    key.split_once('/').map_or(key, |(source, _)| source)
}

fn with_new_source(key: &str, sources: &Renames) -> Option<String> {
    let old = source_of(key);
    sources.get(old).map(|new| format!("{new}{}", &key[old.len()..]))
}

/// The sources that have saved something and are gone, each with the new source that takes its place.
fn renamed_sources(saved: &Checkpoint, plan: &Plan, earlier: &Owner) -> Renames {
    let keys = saved.partitions.keys().chain(saved.started.keys()).chain(saved.retired_until.keys());
    let mut known = BTreeSet::new();
    known.extend(keys.map(|key| source_of(key)));
    let is_new = |source: &&PlannedSource| {
        !known.contains(&*source.name) && !earlier.source_kinds.contains_key(&source.name)
    };
    let mut new = Vec::from_iter(plan.sources.iter().filter(is_new));
    let mut gone = Vec::from_iter(
        known.iter().copied().filter(|old| plan.sources.iter().all(|source| source.name != *old)),
    );

    let mut renames = Renames::new();
    gone.retain(|old| {
        let reads_the_same = |source: &&PlannedSource| {
            plan.claim.as_ref().is_some_and(|claim| claim.reads_the_same(&source.name, old, earlier))
        };
        let Some(at) = new.iter().position(reads_the_same) else { return true };
        renames.insert((*old).to_owned(), new.remove(at).name.clone());
        false
    });

    let kind_of = |old: &str| earlier.source_kinds.get(old).map(String::as_str);
    for source in &new {
        let of_kind = Vec::from_iter(gone.iter().filter(|old| kind_of(old) == Some(source.kind)));
        if let [old] = of_kind[..]
            && new.iter().filter(|other| other.kind == source.kind).count() == 1
        {
            renames.insert((*old).to_owned(), source.name.clone());
        }
    }
    renames
}

/// The partitions that belong to another source now.
fn new_keys(saved: &Checkpoint, plan: &Plan, sources: &Renames) -> Renames {
    let mut keys = Renames::new();
    for (key, partition) in &saved.partitions {
        let Some((old, log)) = key.split_once('/') else { continue };
        let own = sources.get(old).map_or(old, String::as_str);

        // Only the source `file` has paths as its keys.
        let path = FilePosition::path_of(&partition.position.get()).filter(|_| Path::new(log).is_absolute());
        let reads_it = |source: &&PlannedSource| {
            let paths = source.source.paths().filter(|_| source.kind == file::KIND.name);
            paths.zip(path.as_ref()).is_some_and(|(paths, path)| paths.matches_path(path))
        };
        let readers = Vec::from_iter(plan.sources.iter().filter(reads_it).map(|source| source.name.as_str()));
        let lacks_position = |name: &&str| !saved.partitions.contains_key(&format!("{name}/{log}"));
        let heir = if readers.contains(&own) {
            own
        } else {
            readers.into_iter().find(lacks_position).unwrap_or(own)
        };

        if heir != old {
            keys.insert(key.clone(), format!("{heir}/{log}"));
        }
    }
    keys
}

fn rename<T>(entries: &mut HashMap<String, T>, new_key: impl Fn(&str) -> Option<String>) {
    let old = std::mem::take(entries).into_iter();
    entries.extend(old.map(|(key, value)| (new_key(&key).unwrap_or(key), value)));
}

/// The keys of a source's own stages have its name.
fn rename_stages(partition: &mut SavedPartition, old: &str, new: &str) {
    let (old, new) = (source_stage_path(old) + "/", source_stage_path(new) + "/");
    let mut states = partition.memory.get();
    for (key, _) in &mut states {
        if let Some(rest) = key.strip_prefix(&old) {
            *key = format!("{new}{rest}");
        }
    }
    partition.memory = RawJson::new(&states);
}
