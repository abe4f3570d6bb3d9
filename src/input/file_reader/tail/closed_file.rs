//! Closes idle files at EOF until they change, if many files are open.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::PathBuf;

use super::super::file_position::FileId;
use super::super::resume;
use super::open_file::changed;
use super::{OpenFile, Tail};
use crate::event::Nanos;

/// Metadata of a file at the time it was closed.
pub(super) struct ClosedFile {
    path: PathBuf,
    id: FileId,
    size: u64,
    changed: [Nanos; 2],
}

impl Tail {
    /// Whether the file is open and can be closed and reopened.
    pub(in super::super) fn can_park(&self) -> bool {
        self.open.as_ref().is_some_and(|open| !open.body.is_packed())
    }

    /// Closes a file at EOF until it changes.
    pub(in super::super) fn rest(&mut self) {
        // A container's log is removed with the container, so its last lines are readable only through the open handle.
        if self.found.tracked || !self.files.is_empty() || !self.can_park() {
            return;
        }
        let Some(open) = self.open.as_ref().filter(|open| !open.last && open.unwritten.is_none()) else {
            return;
        };
        let OpenFile { id, path, body, place, half, .. } = open;
        let Ok(there) = body.metadata() else { return };
        let is_at = |path: &PathBuf| FileId::at(path) == Some(*id);
        let mut now = Some(path.clone()).filter(is_at);
        if self.is_late {
            now = now.or_else(|| resume::path_of(*id, &self.found.path, &self.names));
        } else if now.as_ref() != Some(&self.found.path) {
            // The file was renamed; keep it open while waiting for its successor.
            return;
        }
        // The file may have grown since EOF was seen.
        let is_read = place.offset + *half as u64 >= there.size();
        let Some(path) = now.filter(|_| is_read) else { return };
        self.resting = Some(ClosedFile { path, id: *id, size: there.size(), changed: changed(&there) });
        self.park();
    }

    /// Whether the file is closed and unchanged. Clears the closed state otherwise.
    pub(super) fn rests(&mut self) -> bool {
        let is_same = |resting: &ClosedFile| {
            fs::metadata(&resting.path).is_ok_and(|there| {
                FileId::of(&there) == resting.id
                    && there.size() == resting.size
                    && changed(&there) == resting.changed
            })
        };
        if self.resting.as_ref().is_some_and(is_same) {
            return true;
        }
        self.resting = None;
        false
    }

    /// Whether the next step opens a file.
    pub(in super::super) fn needs_file(&mut self) -> bool {
        self.open.is_none() && !self.rests()
    }

    /// Whether the tail can be skipped until its file changes or a poll is due.
    pub(in super::super) fn can_sleep(&self) -> bool {
        self.found.lives.is_none() && self.is_quiet()
    }

    /// Whether the tail has a file and no idle marker is scheduled.
    pub(in super::super) fn is_quiet(&self) -> bool {
        (self.open.is_some() || self.resting.is_some()) && self.quiet.due().is_none()
    }

    /// Whether the tail must be polled soon even without a write.
    pub(in super::super) fn is_restless(&self) -> bool {
        (self.missing_since.is_some() && !self.said_gone)
            || self.replaced_since.is_some()
            || self.overwritten.as_ref().is_some_and(|overwritten| overwritten.waits())
            || self.found.lives.as_ref().is_some_and(|lives| lives.is_waiting())
    }
}
