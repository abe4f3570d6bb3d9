//! Detects that a file was rotated or removed, and finds the file to continue with.
//!
//! Rotation by copy and truncate keeps the inode; [`OpenFile::is_intact`] detects it from the content.

use std::collections::VecDeque;
use std::fs;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::time::{Duration, Instant};

use super::file_owners::FileOwners;
use super::file_position::{FileId, FilePosition};
use super::file_target::FileTarget;
use super::known_paths::KnownPaths;
use super::open_file::OpenFile;
use super::resume::{self, PendingFile};
use crate::base::event::Nanos;

/// How long a file must be missing to count as removed. It is briefly missing between the two renames of a rotation.
pub(super) const MISSING_GRACE: Duration = Duration::from_millis(1500);

/// Whether a log's path exists.
#[derive(Clone, Copy)]
pub(super) enum PathState {
    Present,
    /// Missing since this time.
    Missing(Instant),
    /// Missing since this time, and the end-of-run marker was sent.
    RemovalReported(Instant),
}

impl PathState {
    /// Records that the path is missing, and returns for how long.
    pub(super) fn record_missing(&mut self, now: Instant) -> Duration {
        match *self {
            PathState::Missing(since) | PathState::RemovalReported(since) => now - since,
            PathState::Present => {
                *self = PathState::Missing(now);
                Duration::ZERO
            }
        }
    }
}

/// The change at a log's path since its file was opened.
pub(super) enum PathChange {
    None,
    /// A new file of this size is at the path.
    Replaced(u64),
    /// The open file will not grow, and has no successor yet.
    Removed,
}

/// Tracks a log's path across polls.
pub(super) struct RotationDetector {
    pub(super) path: PathState,
    /// Since when the open file has been idle although a successor has text.
    pub(super) replaced_since: Option<Instant>,
    /// When Podman renamed another file over the finished one. Set until the next file is open.
    pub(super) overwritten_at: Option<Nanos>,
}

impl RotationDetector {
    pub(super) const UNCHANGED: Self =
        Self { path: PathState::Present, replaced_since: None, overwritten_at: None };

    /// Compares the drained open file with the one at the target's path.
    pub(super) fn check(
        &mut self,
        open: &OpenFile,
        target: &FileTarget,
        owners: &FileOwners,
        now: Instant,
    ) -> io::Result<PathChange> {
        let is_removed = match fs::metadata(&target.path) {
            Ok(metadata) if FileId::from_metadata(&metadata) == open.id => {
                *self = Self::UNCHANGED;
                false
            }
            // Another partition owns the file at the path, so keep reading the open one.
            Ok(metadata) if owners.is_taken(FileId::from_metadata(&metadata), &target.key) => {
                *self = Self::UNCHANGED;
                open.file.metadata()?.nlink() == 0
            }
            Ok(metadata) => {
                self.path = PathState::Present;
                return Ok(PathChange::Replaced(metadata.size()));
            }
            Err(e) => e.kind() == io::ErrorKind::NotFound && self.path.record_missing(now) >= MISSING_GRACE,
        };
        Ok(if is_removed { PathChange::Removed } else { PathChange::None })
    }

    /// Whether a grace period is running.
    pub(super) fn is_waiting(&self) -> bool {
        matches!(self.path, PathState::Missing(_)) || self.replaced_since.is_some()
    }
}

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
            Predecessor::After(position, last) => resume::successors(position, *last, path, known_paths),
            Predecessor::At(position) => {
                let located = resume::locate(position, path, known_paths);
                let may_be_gone = !located.exact && position.is_before_text();
                (located.files, !may_be_gone || resume::written_after(position, path, known_paths).1)
            }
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
