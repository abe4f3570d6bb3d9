//! Reports the files of a log that have gone while the reader did not have them open, and those that it reads again.

use std::fs;
use std::os::unix::fs::MetadataExt;

use super::super::file_position::{FileId, FilePosition};
use super::super::file_target::FileTarget;
use super::super::gaps::{Gap, Suspicion};
use super::super::open_file::OpenFile;
use super::super::{resume, rotated_files};
use super::{Tail, TailContext};
use crate::base::event::FlushReason;

impl Tail {
    /// Reports that the file of a position is gone, and had at least `unread` more bytes. Call it with the remaining files
    /// queued. Returns whether lines may be missing.
    pub(super) fn report_lost_file(
        &self,
        position: &FilePosition,
        unread: u64,
        cx: &TailContext<'_>,
    ) -> bool {
        let FileTarget { path, key, container, tracks_streams, .. } = &self.target;
        let is_free = || FileId::from_path(path).is_none_or(|id| cx.owners.is_taken(id, key));
        // Newer rotated files imply that this one was rotated too, and so was full.
        let was_rotated = self.files.len() > 1;
        // The source of a container's log reports the container's removal.
        let has_ended = if container.is_some() { is_free() } else { position.ended && !was_rotated };
        let was_finished = unread == 0 && has_ended;
        if !tracks_streams && (cx.resume_in_compressed_copy(position) || was_finished)
            || container.is_some() && position.is_before_text()
        {
            return false;
        }

        if unread > 0 || was_rotated || container.is_some() {
            let full = container.as_ref().and_then(|log| log.rotates_at).filter(|_| was_rotated).unwrap_or(0);
            let min_bytes = unread.max(full.saturating_sub(position.offset));
            let gap = Gap::new(min_bytes, position.streams.as_deref(), &self.files);
            self.target.report_gap(gap, position.offset, cx.sender.progress());
            return true;
        }

        let suspicion = match fs::metadata(path) {
            Ok(file) if position.is_same_file(&file) => Suspicion::Emptied,
            _ if is_free() => Suspicion::Removed,
            _ => Suspicion::Replaced,
        };
        self.target.report_suspected_gap(suspicion, cx.sender.progress());
        true
    }

    /// Notes in the position that the log has left its path and was read to its end. The next run then misses nothing.
    pub(super) fn note_removal(&mut self, cx: &TailContext<'_>) {
        if self.target.container.is_none() && self.position.as_ref().is_some_and(|position| !position.ended) {
            self.update_positions(|position| position.ended = true);
            self.send_marker(FlushReason::Idle, cx);
        }
    }

    /// Says that a finished file was replaced in the way of an editor, and not rotated.
    pub(super) fn report_replacement(&self, finished: &OpenFile, cx: &TailContext<'_>) {
        if self.target.container.is_some() || self.files.len() != 1 || finished.position.offset == 0 {
            return;
        }

        let (path, file) = (&self.target.path, &finished.file);
        let is_deleted = file.metadata().is_ok_and(|metadata| metadata.nlink() == 0);
        let is_replaced = match is_deleted {
            true => {
                let has_copy =
                    || resume::successors(&finished.position, file.modified(), path, &cx.known_paths).1;
                !file.was_rotated_and_removed() && !has_copy()
            }
            false => resume::path_of(finished.id, path, &cx.known_paths)
                .is_some_and(|name| rotated_files::is_backup(&name)),
        };
        if is_replaced {
            tracing::warn!(
                partition = %self.target.name,
                "the file was replaced, so it is read again from its start; if it was edited, its lines arrive twice"
            );
        }
    }
}
