//! Index of the files that a source's patterns match, for finding a log that was moved to another directory or
//! compressed there.

use std::cell::RefCell;
use std::collections::HashMap;
use std::io;
use std::path::{Path, PathBuf};

use super::FINGERPRINT_LEN;
use super::file_position::{FileId, FilePosition};
use super::rotated_files;
use super::text_file::TextFile;
use super::unwritten_zeros;
use crate::base::event::Nanos;
use crate::base::lexer::encoding::TextEncoding;

/// A source's paths by device and inode, as of the last refresh.
#[derive(Default)]
pub(super) struct KnownPaths {
    /// The encoding that is named for them.
    encoding: TextEncoding,
    paths: RefCell<HashMap<(u64, u64), PathBuf>>,
    /// The paths of compressed files.
    compressed: RefCell<Vec<PathBuf>>,
    /// When the saved state came to be where it is; 0 if unknown.
    state_created_at: Nanos,
}

impl KnownPaths {
    pub(super) fn new(encoding: TextEncoding, state_created_at: Option<Nanos>) -> KnownPaths {
        KnownPaths { encoding, state_created_at: state_created_at.unwrap_or(0), ..KnownPaths::default() }
    }

    /// Whether a position is older than the state that has it. That state was then restored or moved, and the logs with it, so a
    /// new inode says nothing about a file.
    pub(super) fn is_restored(&self, position: &FilePosition) -> bool {
        position.at < self.state_created_at
    }

    /// Opens a file of the source.
    pub(super) fn open(&self, path: &Path) -> io::Result<TextFile> {
        TextFile::open_as(path, self.encoding)
    }

    /// Replaces the index with `paths`.
    pub(super) fn refresh(&self, paths: &[PathBuf]) {
        let listed = paths.iter().filter_map(|path| {
            let id = FileId::from_path(path)?;
            Some(((id.dev, id.inode), path.clone()))
        });
        *self.paths.borrow_mut() = listed.collect();
        let compressed = paths.iter().filter(|path| rotated_files::uncompressed_path(path).is_some());
        *self.compressed.borrow_mut() = compressed.cloned().collect();
    }

    /// Whether any compressed file contains the content read up to this position.
    pub(super) fn has_compressed_copy(&self, position: &FilePosition) -> bool {
        let holds = |path: &PathBuf| {
            let mut file = self.open(path)?;
            let head = unwritten_zeros::head(&mut file, FINGERPRINT_LEN)?;
            position.matches_compressed(&head, &mut file)
        };
        self.compressed.borrow().iter().any(|path| holds(path).unwrap_or(false))
    }

    /// The indexed path of a file, if it is still valid.
    pub(super) fn path_of(&self, id: FileId) -> Option<PathBuf> {
        let path = self.paths.borrow().get(&(id.dev, id.inode)).cloned();
        path.filter(|path| FileId::from_path(path) == Some(id))
    }

    /// The current path of a position's file, matched by device, inode and creation time.
    pub(super) fn path_of_position(&self, position: &FilePosition) -> Option<PathBuf> {
        let path = self.paths.borrow().get(&(position.dev, position.inode)).cloned();
        path.filter(|path| std::fs::metadata(path).is_ok_and(|metadata| position.is_same_file(&metadata)))
    }
}
