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
const LATE: Duration = Duration::from_secs(300);

/// Separates the parent key from the inode. Cannot collide with a real path, because the parent is not a directory.
const MARK: &str = "/~";

/// The parent's key, if `key` is that of a renamed-file partition.
pub(in super::super) fn origin_of(key: &str) -> Option<&str> {
    key.rsplit_once(MARK).map(|(own, _)| own)
}

/// The key of a renamed file.
fn key_of(own: &str, inode: u64) -> String {
    format!("{own}{MARK}{inode}")
}

/// The start offset of the renamed-file partition that an earlier run opened for the file the parent's position is
/// still in.
pub(in super::super) fn begin_of(own: &str, place: &FilePosition, cx: &TailContext<'_>) -> Option<u64> {
    let late: FilePosition = serde_json::from_value(cx.emit.peek(&key_of(own, place.inode))?).ok()?;
    // Another file may have had this inode.
    let is_same =
        late.seed == place.seed && (late.fingerprint == place.fingerprint || place.fingerprint.may_grow());
    late.begun.filter(|_| is_same)
}

impl Tail {
    /// Finishes a drained file, handing it to a new tail if it may still receive writes.
    pub(super) fn leave(&mut self, cx: &TailContext<'_>, mut open: OpenFile) {
        // The renamed-file partition continues from here.
        if open.place.until.is_some() {
            return;
        }
        let is_there = open.body.metadata().is_ok_and(|there| there.nlink() > 0);
        if cx.once || self.is_late || self.is_closed_first() || open.body.is_packed() || !is_there {
            cx.owners.leave(open.id, &self.found.key, &open.place, is_there);
            return;
        }
        let found = FileTarget { key: key_of(&self.found.key, open.place.inode), ..self.found.clone() };
        open.place.begun = Some(open.place.offset);
        cx.owners.give(open.id, &found.key);
        let mut late = Tail::empty(found, cx);
        (late.format, late.last, late.is_late) = (self.format, self.last, true);
        late.place = Some(open.place.clone());
        late.file = Some(open.id);
        late.open = Some(OpenFile { last: false, half: 0, want: 0, ..open });
        self.left = Some(Box::new(late));
    }

    /// The current path of a renamed file.
    pub(in super::super) fn new_path(&self) -> Option<PathBuf> {
        let id = self.open.as_ref().map(|open| open.id).or(self.file)?;
        resume::path_of(id, &self.found.path, &self.names)
    }

    /// Pins the renamed file: saves its position and follows it for as long as it exists.
    pub(in super::super) fn stay(&mut self, cx: &TailContext<'_>) {
        if !std::mem::replace(&mut self.stays, true) {
            self.ensure_outlet(cx);
            if let (Some(outlet), Some(place)) = (&mut self.outlet, &self.place) {
                outlet.send_marker(unix_now(), place.to_json(), FlushReason::Clock);
            }
        }
    }

    /// Whether the renamed file is pinned.
    pub(in super::super) fn stays(&self) -> bool {
        self.stays
    }

    /// Whether the file was removed.
    pub(in super::super) fn is_gone(&self) -> bool {
        match &self.file {
            Some(id) if self.is_late => resume::path_of(*id, &self.found.path, &self.names).is_none(),
            // Remaining rotated files would be re-read if the position were dropped.
            _ => !self.found.path.exists() && rotated_files::beside(&self.found.path).is_empty(),
        }
    }

    /// Stops following the renamed file.
    pub(in super::super) fn drop_late(&mut self, cx: &TailContext<'_>) {
        self.end(cx);
    }

    /// Resumes a renamed-file partition of an earlier run. Returns `None` if the file was removed.
    pub(in super::super) fn late_again(found: FileTarget, cx: &TailContext<'_>) -> Option<Tail> {
        let place: FilePosition = serde_json::from_value(cx.emit.peek(&found.key)?).ok()?;
        if let Some(at_least) = resume::locate(&place, &found.path, &cx.names).gone {
            if !cx.is_packed_elsewhere(&place) && at_least > 0 {
                Gap::new(at_least, None, &VecDeque::new()).report(&found, place.offset);
            }
            cx.emit.forget(&found.key);
            return None;
        }
        let mut late = Tail::new(found, cx, false);
        late.files.truncate(1);
        (late.previous, late.is_late) = (None, true);
        Some(late)
    }

    /// Whether the file is back at its original path.
    pub(super) fn is_back(&self) -> bool {
        self.open.as_ref().is_some_and(|open| FileId::at(&self.found.path) == Some(open.id))
    }

    /// Handles EOF of a renamed file: ends the partition once no more writes are expected.
    pub(super) fn late_at_end(&mut self, cx: &TailContext<'_>) -> io::Result<ReadStep> {
        let Some(open) = &mut self.open else { return Ok(self.end(cx)) };
        if open.last {
            return Ok(self.end(cx));
        }
        let quiet = unix_now().saturating_sub(open.body.modified());
        let is_gone = open.body.metadata()?.nlink() == 0;
        let is_over = !self.stays && quiet >= LATE.as_nanos() as i64;
        open.last = cx.once || open.body.is_packed() || is_gone || is_over;
        Ok(if open.last { ReadStep::Progress } else { ReadStep::Idle })
    }
}
