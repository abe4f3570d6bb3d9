//! Notices text files that come and go at a log's path while the reader is still busy with an earlier one.
//!
//! The path is checked once a second, so a file that exists for a shorter time goes unnoticed.

use std::collections::HashSet;
use std::fs;

use super::super::file_position::FileId;
use super::super::gaps::Gap;
use super::super::resume;
use super::{Tail, TailContext};

/// The most files that are remembered.
const MAX_PASSED_FILES: usize = 1024;

/// A file that begins with these first bytes of the open one is its copy.
const COMPARED_BYTES: usize = 4096;

/// The files with text that have been at the path since the open one, oldest first.
#[derive(Debug, Default)]
pub(super) struct PassedFiles(Vec<FileId>);

impl Tail {
    /// Records the file at the path, if that is a later one than the open file.
    pub(in super::super) fn watch_path(&mut self, cx: &TailContext<'_>) {
        if self.target.container.is_some() || self.target.tracks_streams || self.is_renamed() {
            return;
        }
        let Some(open) = self.state.open_mut() else { return };

        let Ok(metadata) = fs::metadata(&self.target.path) else { return };
        let id = FileId::from_metadata(&metadata);
        if id == open.id || metadata.len() == 0 || cx.owners.is_taken(id, &self.target.key) {
            return;
        }

        let PassedFiles(ids) = &mut **self.passed.get_or_insert_default();
        if ids.last() == Some(&id) || ids.len() >= MAX_PASSED_FILES {
            return;
        }

        // A longer copy, as rsync writes it, has the text of those before it.
        let head = cx.known_paths.open(&self.target.path).and_then(|mut file| file.head(COMPARED_BYTES));
        let is_copy = head.is_ok_and(|head| {
            open.file.head(COMPARED_BYTES).is_ok_and(|own| !own.is_empty() && head.starts_with(&own))
        });
        if !is_copy {
            ids.push(id);
        }
    }

    /// Reports a gap if recorded files are neither queued nor under another name. A compressed one has a new id.
    pub(super) fn report_passed_files(&mut self, cx: &TailContext<'_>) {
        let Some(passed) = self.passed.take() else { return };
        let exists = |id: &&FileId| resume::path_of(**id, &self.target.path, &cx.known_paths).is_some();
        let existing: HashSet<FileId> = passed.0.iter().filter(exists).copied().collect();
        let has_text = |path| fs::metadata(path).is_ok_and(|metadata| metadata.len() > 0);
        let unknown = self.files.iter().filter(|file| file.id.is_none_or(|id| !existing.contains(&id)));

        if passed.0.len() > existing.len() + unknown.filter(|file| has_text(&file.path)).count() {
            self.target.report_gap(Gap::new(0, None, &self.files), 0, cx.sender.progress());
        }

        // The first is opened next, and the others may yet be removed.
        let later = self.files.iter().skip(1).filter(|file| has_text(&file.path)).filter_map(|file| file.id);
        self.passed = Some(Box::new(PassedFiles(later.collect()))).filter(|later| !later.0.is_empty());
    }
}
