//! Closes idle files at EOF until they change, if many files are open.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::PathBuf;

use super::super::file_position::FileId;
use super::super::resume;
use super::open_file::change_times;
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
        self.open.as_ref().is_some_and(|open| !open.file.needs_decoding())
    }

    /// Closes a file at EOF until it changes.
    pub(in super::super) fn close_idle(&mut self) {
        // A container's log is removed with the container, so its last lines are readable only through the open handle.
        if self.target.tracks_streams || !self.files.is_empty() || !self.can_park() {
            return;
        }
        let Some(open) = self.open.as_ref().filter(|open| !open.is_final && open.unwritten.is_none()) else {
            return;
        };
        let OpenFile { id, path, file: body, position: place, partial_len: half, .. } = open;
        let Ok(metadata) = body.metadata() else { return };
        let is_at = |path: &PathBuf| FileId::from_path(path) == Some(*id);
        let mut current_path = Some(path.clone()).filter(is_at);
        if self.is_renamed {
            current_path =
                current_path.or_else(|| resume::path_of(*id, &self.target.path, &self.known_paths));
        } else if current_path.as_ref() != Some(&self.target.path) {
            // The file was renamed; keep it open while waiting for its successor.
            return;
        }
        // The file may have grown since EOF was seen.
        let is_read = place.offset + *half as u64 >= metadata.size();
        let Some(path) = current_path.filter(|_| is_read) else { return };
        self.closed =
            Some(ClosedFile { path, id: *id, size: metadata.size(), changed: change_times(&metadata) });
        self.park();
    }

    /// Whether the file is closed and unchanged. Clears the closed state otherwise.
    pub(super) fn stays_closed(&mut self) -> bool {
        let is_same = |closed: &ClosedFile| {
            fs::metadata(&closed.path).is_ok_and(|metadata| {
                FileId::from_metadata(&metadata) == closed.id
                    && metadata.size() == closed.size
                    && change_times(&metadata) == closed.changed
            })
        };
        if self.closed.as_ref().is_some_and(is_same) {
            return true;
        }
        self.closed = None;
        false
    }

    /// Whether the next step opens a file.
    pub(in super::super) fn needs_file(&mut self) -> bool {
        self.open.is_none() && !self.stays_closed()
    }

    /// Whether the tail can be skipped until its file changes or a poll is due.
    pub(in super::super) fn can_sleep(&self) -> bool {
        self.target.runs.is_none() && self.is_idle()
    }

    /// Whether the tail has a file and no idle marker is scheduled.
    pub(in super::super) fn is_idle(&self) -> bool {
        (self.open.is_some() || self.closed.is_some()) && self.idle_timer.due().is_none()
    }

    /// Whether the tail must be polled soon even without a write.
    pub(in super::super) fn needs_fast_poll(&self) -> bool {
        (self.missing_since.is_some() && !self.removal_reported)
            || self.replaced_since.is_some()
            || self.overwritten.as_ref().is_some_and(|overwritten| overwritten.is_waiting())
            || self.target.runs.as_ref().is_some_and(|lives| lives.has_pending())
    }
}
