//! Keeps the positions of logs whose folder is absent at the start, as before a volume is mounted.
//!
//! Nothing accumulates in such a folder, so the kept positions do not grow in number.

use std::fs;
use std::path::Path;

use super::super::file_position::{FilePosition, created};
use super::super::{resume, rotated_files};
use super::FileServer;
use crate::base::event::Nanos;

impl FileServer {
    /// Whether a position's log is missing because of its folder. If so, the position waits for that folder.
    pub(super) fn waits_for_folder(&mut self, position: &FilePosition) -> bool {
        let Some(folder) = self.absent_folder(position) else { return false };
        if self.absent_folders.insert(folder.to_owned(), position.clone()).is_none() {
            tracing::warn!(
                "{} is missing or empty; its logs keep their positions until it is back; if it was deleted, their last lines are a gap",
                folder.display()
            );
        }
        true
    }

    /// Whether a folder for which positions wait is back.
    pub(super) fn has_returned_folder(&mut self) -> bool {
        let mut absent = std::mem::take(&mut self.absent_folders);
        let before = absent.len();
        absent.retain(|_, position| self.absent_folder(position).is_some());
        self.absent_folders = absent;
        self.absent_folders.len() < before
    }

    /// The missing folder that a pattern names, or the empty one that stands in the place of the log's own.
    fn absent_folder<'a>(&self, position: &'a FilePosition) -> Option<&'a Path> {
        let mut folder = rotated_files::parent_dir(&position.path);
        while !folder.is_dir() {
            if self.provider.names_folder(folder) {
                return Some(folder);
            }
            folder = folder.parent()?;
        }

        // A deletion changes the folder. A mount point has not changed since the read, or did not exist then.
        let created_at = created(&fs::metadata(folder).ok()?).unwrap_or(0) as Nanos;
        let has_lost_log =
            created_at <= position.at && resume::is_changed_after(position, resume::modified(folder));
        // A mount point may have a placeholder, such as `.gitkeep`.
        let is_hidden = |entry: fs::DirEntry| entry.file_name().as_encoded_bytes().starts_with(b".");
        let is_empty = || fs::read_dir(folder).is_ok_and(|entries| entries.flatten().all(is_hidden));
        (!has_lost_log && is_empty()).then_some(folder)
    }
}
