//! Finds the truncations that a file's content does not show, because it was empty or has the same text again.
//!
//! * An empty file may have been filled, copied and truncated. The copies are rotated files that follow the last position.
//! * A file whose modification time has changed, but not its size, was written again. Lines with a time are then the same
//!   records. Lines without one are new, as in the log that a job overwrites in each run.
//!
//! A file that has the same text again and more looks like one that has grown.

use std::collections::VecDeque;
use std::fs::Metadata;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::PathBuf;
use std::time::Duration;

use super::super::file_position::{FileId, FilePosition, Fingerprint, has_time};
use super::super::gaps::Suspicion;
use super::super::open_file::{OpenFile, change_times};
use super::super::resume::{self, PendingFile, StartAt};
use super::super::{FINGERPRINT_LEN, rotated_files, unwritten_zeros};
use super::{FileState, Tail, TailContext};
use crate::base::event::{FileLead, FlushReason};

/// An append changes the modification time first. The size follows within this many pauses.
const APPEND_PAUSES: usize = 20;
const APPEND_PAUSE: Duration = Duration::from_millis(5);

/// The longest text that is read again. A failed write or a network file system may also change only the time.
const MAX_REPEATED_BYTES: u64 = FileLead::MAX_LEN as u64;

impl Tail {
    /// Gives a tail that has read nothing a position at the start of its file, which dates the copies to come.
    pub(super) fn note_empty_log(&mut self, cx: &TailContext<'_>) {
        if self.position.is_none()
            && let Some(open) = self.state.open().filter(|open| !open.identified && open.position.offset == 0)
        {
            let (fingerprint, at) = (Fingerprint::default(), open.opened_at);
            let start = FilePosition { fingerprint, size: 0, at, ..open.position.clone() };
            self.position = (!cx.once).then(|| Box::new(start));
        }
    }

    /// If copies have text that precedes the open file's first line, closes that file and queues them before it.
    pub(super) fn queue_missed_copies(&mut self, cx: &TailContext<'_>) -> bool {
        let (Some(open), Some(last)) = (self.state.open(), self.position.as_deref()) else { return false };
        // A job's files were listed once, and a queue is listed again after each file.
        let may_have_missed = last.is_before_text() || !cx.once && self.files.is_empty();
        let is_unwritten = last.is_before_text() && last.modified == open.file.modified();
        if self.is_renamed() || !may_have_missed || is_unwritten {
            return false;
        }

        let (mut files, follows) = resume::written_after(last, &self.target.path, &cx.known_paths);
        // A deleted file cannot be opened again, which does no harm if it is empty.
        let without_own =
            || open.file.available(0).is_ok_and(|size| size == 0).then(|| files.len().saturating_sub(1));
        let Some(own) = files.iter().position(|file| file.id == Some(open.id)).or_else(without_own) else {
            return false;
        };
        let is_unread = |file: &PendingFile| {
            let head =
                cx.known_paths.open(&file.path).and_then(|mut file| unwritten_zeros::head(&mut file, 1));
            head.is_ok_and(|head| !head.is_empty())
                && file.id.is_some_and(|id| !cx.owners.is_taken(id, &self.target.key))
        };
        let Some(first) = files.iter().take(own).position(is_unread) else { return false };

        if !follows {
            self.target.report_suspected_gap(Suspicion::RotatedAway, cx.sender.progress());
        }
        files.drain(..first);
        self.read_instead(files);
        true
    }

    /// If the drained file was written again with the same text, queues its copy or its new lines.
    pub(super) fn queue_rewritten_text(&mut self, cx: &TailContext<'_>) -> io::Result<bool> {
        let is_last_file = self.files.is_empty() && self.target.container.is_none();
        let Some(open) = self.state.open_mut().filter(|open| is_last_file && open.path == *self.target.path)
        else {
            return Ok(false);
        };
        let Some(change) = open.change_in_place()? else { return Ok(false) };

        // Other text is a truncation like any other.
        if !open.is_intact(cx.clock.unix_now())? {
            return Ok(false);
        }
        if let Some(files) = resume::in_later_copy(&open.position, &self.target.path, &cx.known_paths) {
            self.read_instead(files);
            return Ok(true);
        }
        if change == Change::Written && !has_time(&unwritten_zeros::head(&mut open.file, FINGERPRINT_LEN)?) {
            if open.position.offset <= MAX_REPEATED_BYTES {
                self.target.report_suspected_gap(Suspicion::Emptied, cx.sender.progress());
                self.read_instead(VecDeque::from([PendingFile::new(&self.target.path, StartAt::Zero)]));
                return Ok(true);
            }
            self.target.report_suspected_gap(Suspicion::Rewritten, cx.sender.progress());
        }

        let modified = open.checked_modified;
        self.update_positions(|position| position.modified = modified);
        self.send_marker(FlushReason::Idle, cx);
        Ok(false)
    }

    /// Closes a file that was truncated, and queues `files`, which end with it.
    fn read_instead(&mut self, files: VecDeque<PendingFile>) {
        (self.state, self.files) = (FileState::Queued, files);
        (self.needed, self.was_emptied) = (None, true);
    }

    /// Whether a finished file is a copy of the log, and so gets no late writes. The next copy may overwrite it.
    pub(super) fn is_copy_of_log(&self, finished: &OpenFile, cx: &TailContext<'_>) -> bool {
        let is_older = |log: FileId| log.created < finished.id.created && log.created > 0;
        // A name that the patterns match needs a position of its own.
        let is_separate =
            |name: PathBuf| rotated_files::original_path(&name).as_deref() != Some(&*self.target.path);
        finished.path != *self.target.path
            && (self.was_emptied
                || finished.position.is_before_text()
                || FileId::from_path(&self.target.path).is_some_and(is_older))
            && !resume::path_of(finished.id, &self.target.path, &cx.known_paths).is_some_and(is_separate)
    }
}

/// How a file has changed without growing.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Change {
    Touched,
    Written,
}

/// Gives a saved position the modification time of its file, if that was only touched. Call it before any read.
pub(super) fn accept_touch(position: &mut FilePosition, file: &Metadata, cx: &TailContext<'_>) {
    let [written, _] = change_times(file);
    if written != position.modified
        && file.size() == position.offset
        && position.offset > 0
        && is_touched(file)
        && resume::in_later_copy(position, &position.path, &cx.known_paths).is_none()
    {
        position.modified = written;
    }
}

/// Whether the file has one time for its last access and its last change, as after `touch`. The next read may hide that.
fn is_touched(metadata: &Metadata) -> bool {
    (metadata.atime(), metadata.atime_nsec()) == (metadata.mtime(), metadata.mtime_nsec())
}

impl OpenFile {
    /// The change since the last read, if the file ends where that read did.
    fn change_in_place(&self) -> io::Result<Option<Change>> {
        let FilePosition { offset, modified, before, .. } = self.position;
        if modified == 0 || before.is_empty() || !self.file.is_plain() {
            return Ok(None);
        }

        for _ in 0..APPEND_PAUSES {
            let metadata = self.file.metadata()?;
            let [written, _] = change_times(&metadata);
            if metadata.size() != offset || written == modified {
                return Ok(None);
            }
            if is_touched(&metadata) {
                return Ok(Some(Change::Touched));
            }
            std::thread::sleep(APPEND_PAUSE);
        }
        Ok(Some(Change::Written))
    }
}
