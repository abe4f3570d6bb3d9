//! Maps files to the partitions that read them, so that a file with several names is read once.
//!
//! * A file belongs to the partition that opened it first, even after it reaches EOF.
//! * Renaming a file does not cause it to be read again.
//! * A log renamed within the patterns keeps a position under `PATH/~INODE`, which also records where that partition
//!   starts.

use std::cell::RefCell;
use std::collections::{HashMap, HashSet, VecDeque};
use std::io;
use std::sync::Arc;

use super::FINGERPRINT_LEN;
use super::file_position::{FileId, FilePosition};
use super::text_file::TextFile;
use super::unwritten_zeros;

/// Number of finished files remembered in order to recognise their compressed copies.
const MAX_FINISHED: usize = 256;

/// Separates the parent key from the inode. Cannot collide with a real path, because the parent is not a directory.
const KEY_SEPARATOR: &str = "/~";

/// The owning partition of each file of a source.
#[derive(Default)]
pub(super) struct FileOwners {
    files: RefCell<HashMap<FileId, FileOwner>>,
    /// Final positions of finished files, oldest first.
    finished: RefCell<VecDeque<FilePosition>>,
}

struct FileOwner {
    key: Arc<str>,
    /// The final position, once the file is closed.
    closed_at: Option<Box<FilePosition>>,
}

/// Whether a partition may read a file.
pub(super) enum Claim {
    /// Yes, from any position.
    Free,
    /// Yes, but it was already read up to this position under another name.
    ResumeAt(Box<FilePosition>),
    /// Another partition reads it.
    Taken,
}

impl FileOwners {
    /// The partition that a file belongs to.
    pub(super) fn owner(&self, id: FileId) -> Option<Arc<str>> {
        self.files.borrow().get(&id).map(|owner| owner.key.clone())
    }

    /// Whether another partition owns the file. A file closed by one of `key`'s renamed-file partitions does not count.
    pub(super) fn is_taken(&self, id: FileId, key: &str) -> bool {
        let files = self.files.borrow();
        files.get(&id).is_some_and(|owner| {
            *owner.key != *key && !(owner.closed_at.is_some() && is_renamed_from(&owner.key, key))
        })
    }

    /// Claims a file before a partition reads it from the start or from its saved position.
    pub(super) fn claim(&self, id: FileId, key: &Arc<str>) -> Claim {
        let mut files = self.files.borrow_mut();
        let claim = match files.get_mut(&id) {
            None => Claim::Free,
            Some(owner) if owner.key == *key => Claim::Free,
            Some(owner) => match owner.closed_at.take() {
                Some(position) if is_renamed_from(&owner.key, key) => Claim::ResumeAt(position),
                closed_at => {
                    owner.closed_at = closed_at;
                    return Claim::Taken;
                }
            },
        };
        files.insert(id, FileOwner { key: key.clone(), closed_at: None });
        claim
    }

    /// Records that a partition has closed a file for good. `exists` is false if the file was unlinked.
    pub(super) fn finish(&self, id: FileId, key: &Arc<str>, position: &FilePosition, exists: bool) {
        // A renamed-file partition has taken the file over.
        if self.files.borrow().get(&id).is_some_and(|owner| is_renamed_from(&owner.key, key)) {
            return;
        }
        self.remember(position);
        let mut files = self.files.borrow_mut();
        // Without a creation time, a new file that reuses the inode would be mistaken for this one.
        if exists && id.created > 0 {
            files.insert(id, FileOwner { key: key.clone(), closed_at: Some(Box::new(position.clone())) });
        } else if files.get(&id).is_some_and(|owner| owner.key == *key) {
            files.remove(&id);
        }
    }

    /// Remembers the final position of a file, in case a compressed copy appears.
    pub(super) fn remember(&self, position: &FilePosition) {
        let mut finished = self.finished.borrow_mut();
        if finished.len() == MAX_FINISHED {
            finished.pop_front();
        }
        finished.push_back(position.clone());
    }

    /// Whether any file was finished.
    pub(super) fn has_finished(&self) -> bool {
        !self.finished.borrow().is_empty()
    }

    /// If the file is a compressed copy of a finished file, returns the position to resume from.
    pub(super) fn position_in_copy(&self, file: &mut TextFile) -> io::Result<Option<FilePosition>> {
        let finished = self.finished.borrow();
        if finished.is_empty() || !file.needs_decoding() {
            return Ok(None);
        }
        let head = unwritten_zeros::head(file, FINGERPRINT_LEN)?;
        for position in finished.iter().rev() {
            if position.matches_compressed(&head, file)? {
                return Ok(Some(position.clone()));
            }
        }
        Ok(None)
    }

    /// Transfers an open file to another partition.
    pub(super) fn transfer(&self, id: FileId, key: &Arc<str>) {
        self.files.borrow_mut().insert(id, FileOwner { key: key.clone(), closed_at: None });
    }

    /// Drops the claim of a partition that did not open the file.
    pub(super) fn release(&self, id: FileId, key: &str) {
        let mut files = self.files.borrow_mut();
        if files.get(&id).is_some_and(|owner| *owner.key == *key) {
            files.remove(&id);
        }
    }

    /// Forgets closed files that are not in `existing`.
    pub(super) fn sweep(&self, existing: &HashSet<FileId>) {
        self.files.borrow_mut().retain(|id, owner| owner.closed_at.is_none() || existing.contains(id));
    }

    /// Number of tracked files.
    pub(super) fn len(&self) -> usize {
        self.files.borrow().len()
    }
}

/// Whether `key` names a renamed-file partition of partition `parent`.
fn is_renamed_from(key: &str, parent: &str) -> bool {
    parent_key(key) == Some(parent)
}

/// The key of a renamed file.
pub(super) fn renamed_key(parent: &str, inode: u64) -> String {
    format!("{parent}{KEY_SEPARATOR}{inode}")
}

/// The parent's key, if `key` is that of a renamed-file partition.
pub(super) fn parent_key(key: &str) -> Option<&str> {
    let (parent, inode) = key.rsplit_once(KEY_SEPARATOR)?;
    // The name of a file or directory may start with a tilde too.
    inode.parse::<u64>().is_ok().then_some(parent)
}
