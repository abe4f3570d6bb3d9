//! The record of the files that one path with placeholders has created: `.HASH.mcpp-created` in its folder.
//!
//! * Each line is a path below the folder, as a JSON string. A damaged line is skipped, so its file is kept.
//! * A line is written before its file is created.
//!
//! The record has only names, so a file that replaces one of the sink's counts as its own. A changed path gets a new record,
//! and the sink leaves the old files alone.

use std::collections::BTreeSet;
use std::fs;
use std::io::{self, Write as _};
use std::path::{Component, Path, PathBuf};

use serde_json::json;
use xxhash_rust::xxh3::xxh3_64;

use super::mode;

/// The sink's own files.
#[derive(Debug, Default)]
pub(super) struct CreatedFiles {
    path: PathBuf,
    names: BTreeSet<String>,
    /// The sink's `mode`.
    mode: Option<u32>,
}

impl CreatedFiles {
    /// Reads the record for `template`, the part of the path below `folder`.
    pub(super) fn read(folder: &Path, template: &str, mode: Option<u32>) -> io::Result<CreatedFiles> {
        let path = folder.join(format!(".{:016x}.mcpp-created", xxh3_64(template.as_bytes())));
        let bytes = match fs::read(&path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Vec::new(),
            other => other?,
        };

        let names =
            bytes.split(|byte| *byte == b'\n').filter_map(|line| serde_json::from_slice::<String>(line).ok());
        Ok(CreatedFiles { path, names: names.filter(|name| is_below_folder(name)).collect(), mode })
    }

    pub(super) fn names(&self) -> &BTreeSet<String> {
        &self.names
    }

    /// Records a file. Each entry starts with a line end, which also ends a torn one.
    pub(super) fn add(&mut self, name: &str) -> io::Result<()> {
        self.restore()?;
        let mut file = mode::creating(self.mode).append(true).open(&self.path)?;
        file.write_all(to_entry(name).as_bytes())?;
        file.sync_data()?;
        self.names.insert(name.to_owned());
        Ok(())
    }

    /// Forgets files.
    pub(super) fn remove(&mut self, names: &BTreeSet<String>) -> io::Result<()> {
        if names.is_empty() {
            return Ok(());
        }
        self.names.retain(|name| !names.contains(name));
        self.rewrite()
    }

    /// Writes the record again if it was removed, as with its folder.
    pub(super) fn restore(&self) -> io::Result<()> {
        if self.names.is_empty() || self.path.exists() { Ok(()) } else { self.rewrite() }
    }

    fn rewrite(&self) -> io::Result<()> {
        self.path.parent().map_or(Ok(()), |folder| mode::create_folder(folder, self.mode))?;
        let text = String::from_iter(self.names.iter().map(|name| to_entry(name)));
        mode::replace(&self.path, &text, self.mode)
    }
}

/// Whether a relative path stays in its folder.
pub(super) fn is_below_folder(name: &str) -> bool {
    Path::new(name).components().all(|part| matches!(part, Component::Normal(_)))
}

fn to_entry(name: &str) -> String {
    format!("\n{}", json!(name))
}
