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
    pub(super) fn files(&self, path: &Path, known_paths: &KnownPaths) -> (VecDeque<PendingFile>, bool) {
        match self {
            Predecessor::After(place, last) => resume::successors(place, *last, path, known_paths),
            Predecessor::At(position) => (resume::locate(position, path, known_paths).files, true),
        }
    }

    /// Whether the file opened at `wanted` is still the next one. Always true for `At`, which matches by inode.
    pub(super) fn is_still_next(&self, wanted: Option<&Path>, path: &Path, known_paths: &KnownPaths) -> bool {
        match self {
            Predecessor::After(..) => {
                self.files(path, known_paths).0.front().map(|pending| &*pending.path) == wanted
            }
            Predecessor::At(_) => true,
        }
    }
}
