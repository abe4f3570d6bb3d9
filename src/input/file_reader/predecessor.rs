//! Finds the file to continue with after the current one is finished or rotated.

use std::collections::VecDeque;
use std::path::Path;

use super::file_position::FilePosition;
use super::known_paths::KnownPaths;
use super::resume::{self, PendingFile};
use crate::event::Nanos;

/// Reference point for finding the next file.
pub(super) enum Predecessor {
    /// Continue after the file with this position and modification time.
    After(FilePosition, Nanos),
    /// Continue in the file that contains this position.
    At(FilePosition),
}

impl Predecessor {
    /// The files to read next, in order. The flag is `false` if an earlier one may have been removed.
    pub(super) fn files(&self, path: &Path, names: &KnownPaths) -> (VecDeque<PendingFile>, bool) {
        match self {
            Predecessor::After(place, last) => resume::after(place, *last, path, names),
            Predecessor::At(place) => (resume::locate(place, path, names).files, true),
        }
    }

    /// Whether the file opened at `wanted` is still the next one. Always true for `At`, which matches by inode.
    pub(super) fn is_still(&self, wanted: Option<&Path>, path: &Path, names: &KnownPaths) -> bool {
        match self {
            Predecessor::After(..) => {
                self.files(path, names).0.front().map(|pending| &*pending.path) == wanted
            }
            Predecessor::At(_) => true,
        }
    }
}
