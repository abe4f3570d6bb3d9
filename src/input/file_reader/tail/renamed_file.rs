//! Follows a renamed file alongside its successor, because not every writer reopens the log immediately.
//!
//! * Late writes form a separate partition from the path's (the parent), so that neither depends on when the other is
//!   read.
//! * Records have the ids they would have had without the rename.
//! * If the source's patterns match the new name, or the file gets its old name back, it is pinned: it is followed for
//!   as long as it exists, and its position is saved so that it is not re-read as a new file.

use std::collections::VecDeque;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::PathBuf;
use std::time::Duration;

use super::super::file_position::{FileId, FilePosition};
use super::super::file_server::{FileTarget, TailContext};
use super::super::missing_text::Gap;
use super::super::resume;
use super::super::rotated_files;
use super::super::step::ReadStep;
use super::{OpenFile, Tail};
use crate::event::FlushReason;
use crate::event::unix_now;

/// How long an unpinned file is followed after its last write.
const IDLE_TIMEOUT: Duration = Duration::from_secs(300);

/// Separates the parent key from the inode. Cannot collide with a real path, because the parent is not a directory.
const KEY_SEPARATOR: &str = "/~";

/// The parent's key, if `key` is that of a renamed-file partition.
pub(in super::super) fn parent_key(key: &str) -> Option<&str> {
    key.rsplit_once(KEY_SEPARATOR).map(|(own, _)| own)
}

/// The key of a renamed file.
fn renamed_key(own: &str, inode: u64) -> String {
    format!("{own}{KEY_SEPARATOR}{inode}")
}

/// The start offset of the renamed-file partition that an earlier run opened for the file the parent's position is
/// still in.
pub(in super::super) fn handover_offset(
    parent: &str,
    position: &FilePosition,
    cx: &TailContext<'_>,
) -> Option<u64> {
    let renamed: FilePosition =
        serde_json::from_value(cx.sender.peek(&renamed_key(parent, position.inode))?).ok()?;
    // Another file may have had this inode.
    let is_same = renamed.seed == position.seed
        && (renamed.fingerprint == position.fingerprint || position.fingerprint.may_grow());
    renamed.begun.filter(|_| is_same)
}

impl Tail {
    /// Finishes a drained file, handing it to a new tail if it may still receive writes.
    pub(super) fn finish_file(&mut self, cx: &TailContext<'_>, mut open: OpenFile) {
        // The renamed-file partition continues from here.
        if open.position.until.is_some() {
            return;
        }
        let exists = open.file.metadata().is_ok_and(|metadata| metadata.nlink() > 0);
        if cx.once || self.is_renamed || self.closes_before_rename() || open.file.needs_decoding() || !exists
        {
            cx.owners.finish(open.id, &self.target.key, &open.position, exists);
            return;
        }
        let target =
            FileTarget { key: renamed_key(&self.target.key, open.position.inode), ..self.target.clone() };
        open.position.begun = Some(open.position.offset);
        cx.owners.transfer(open.id, &target.key);
        let mut renamed = Tail::empty(target, cx);
        (renamed.format, renamed.last_seed, renamed.is_renamed) = (self.format, self.last_seed, true);
        renamed.position = Some(open.position.clone());
        renamed.file = Some(open.id);
        renamed.open = Some(OpenFile { is_final: false, partial_len: 0, min_read: 0, ..open });
        self.renamed_tail = Some(Box::new(renamed));
    }

    /// The current path of a renamed file.
    pub(in super::super) fn new_path(&self) -> Option<PathBuf> {
        let id = self.open.as_ref().map(|open| open.id).or(self.file)?;
        resume::path_of(id, &self.target.path, &self.known_paths)
    }

    /// Pins the renamed file: saves its position and follows it for as long as it exists.
    pub(in super::super) fn pin(&mut self, cx: &TailContext<'_>) {
        if !std::mem::replace(&mut self.pinned, true) {
            self.ensure_sender(cx);
            if let (Some(sender), Some(position)) = (&mut self.sender, &self.position) {
                sender.send_marker(unix_now(), position.to_json(), FlushReason::Idle);
            }
        }
    }

    /// Whether the renamed file is pinned.
    pub(in super::super) fn is_pinned(&self) -> bool {
        self.pinned
    }

    /// Whether the file was removed.
    pub(in super::super) fn is_removed(&self) -> bool {
        match &self.file {
            Some(id) if self.is_renamed => {
                resume::path_of(*id, &self.target.path, &self.known_paths).is_none()
            }
            // Remaining rotated files would be re-read if the position were dropped.
            _ => !self.target.path.exists() && rotated_files::list(&self.target.path).is_empty(),
        }
    }

    /// Stops following the renamed file.
    pub(in super::super) fn close_renamed(&mut self, cx: &TailContext<'_>) {
        self.end(cx);
    }

    /// Resumes a renamed-file partition of an earlier run. Returns `None` if the file was removed.
    pub(in super::super) fn resume_renamed(target: FileTarget, cx: &TailContext<'_>) -> Option<Tail> {
        let position: FilePosition = serde_json::from_value(cx.sender.peek(&target.key)?).ok()?;
        if let Some(min_bytes) = resume::locate(&position, &target.path, &cx.known_paths).lost_bytes {
            if !cx.resume_in_compressed_copy(&position) && min_bytes > 0 {
                Gap::new(min_bytes, None, &VecDeque::new()).report(&target, position.offset);
            }
            cx.sender.forget(&target.key);
            return None;
        }
        let mut renamed = Tail::new(target, cx, false);
        renamed.files.truncate(1);
        (renamed.previous, renamed.is_renamed) = (None, true);
        Some(renamed)
    }

    /// Whether the file is back at its original path.
    pub(super) fn is_at_original_path(&self) -> bool {
        self.open.as_ref().is_some_and(|open| FileId::from_path(&self.target.path) == Some(open.id))
    }

    /// Handles EOF of a renamed file: ends the partition once no more writes are expected.
    pub(super) fn handle_renamed_eof(&mut self, cx: &TailContext<'_>) -> io::Result<ReadStep> {
        let Some(open) = &mut self.open else { return Ok(self.end(cx)) };
        if open.is_final {
            return Ok(self.end(cx));
        }
        let idle = unix_now().saturating_sub(open.file.modified());
        let is_removed = open.file.metadata()?.nlink() == 0;
        let timed_out = !self.pinned && idle >= IDLE_TIMEOUT.as_nanos() as i64;
        open.is_final = cx.once || open.file.needs_decoding() || is_removed || timed_out;
        Ok(if open.is_final { ReadStep::Progress } else { ReadStep::Idle })
    }
}
