//! Repeats the order in which an earlier run read files that were renamed within the patterns.
//!
//! A name such as `app.2.log` does not show that the file once was `app.log`. A replay must still read it in the same
//! partition, or its records would get new ids, and other records their sequence numbers. Each pinned file's position
//! therefore names its successor, and is saved before any event of that successor is sent.

use super::super::file_position::{FileId, FilePosition, Fingerprint};
use super::super::resume::{self, PendingFile, StartAt};
use super::{Tail, TailContext, handover_offset, renamed_position};

impl Tail {
    /// Opens the file that follows `renamed`, and names it in that tail's position. Call it before pinning.
    pub(in super::super) fn link_successor(&mut self, renamed: &mut Tail, cx: &TailContext<'_>) {
        if self.state.open().is_none() {
            self.open_next(cx);
        }
        renamed.update_positions(|position| {
            position.successor = self.state.open().map(|open| Box::new(open.id))
        });
    }

    /// Queues the files that an earlier run read after the saved position, and that were renamed since.
    pub(super) fn queue_saved_successors(&mut self, cx: &TailContext<'_>) {
        let mut at = 0;
        while let Some(next) = self.saved_successor(at, cx) {
            at += 1;
            self.files.insert(at, next);
        }
    }

    /// The successor of a pending file, unless it is queued already or is a log with its own position.
    fn saved_successor(&self, at: usize, cx: &TailContext<'_>) -> Option<PendingFile> {
        let StartAt::Position(position) = &self.files.get(at)?.start else { return None };
        let key = &self.target.key;
        handover_offset(key, position, cx)?;
        let id: FileId = *renamed_position(key, position.inode, cx)?.successor?;
        if self.files.iter().any(|pending| pending.id == Some(id)) {
            return None;
        }
        let path = resume::path_of(id, &self.target.path, &cx.known_paths)?;
        let metadata = path.metadata().ok().filter(|_| !cx.sender.has_saved(&path.to_string_lossy()))?;
        let start = match renamed_position(key, id.inode, cx).filter(|saved| saved.is_same_file(&metadata)) {
            // It was handed over too, so this partition reads it up to that point.
            Some(saved) => StartAt::Position(Box::new(FilePosition {
                offset: 0,
                before: Fingerprint::default(),
                skipping: false,
                begun: None,
                successor: None,
                ..saved
            })),
            None => StartAt::Zero,
        };
        Some(PendingFile { path, start, id: Some(id) })
    }
}
