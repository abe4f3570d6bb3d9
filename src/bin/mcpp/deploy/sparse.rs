//! Restores sparse files with their holes.
//!
//! Container engines write every zero. So the engine creates such a file empty, with its owner, mode and links, and this
//! process adds the content. That needs root on the engine's machine.

use std::collections::BTreeSet;
use std::fs::File;
use std::io::{self, Read};
use std::os::unix::fs::FileExt as _;
use std::path::PathBuf;
use std::time::{Duration, UNIX_EPOCH};

use super::archive::{FileEntry, HOLE_SIZE, SectionSink};

/// Fills the empty files of a section that has been unpacked.
pub(super) struct SparseFiller {
    /// Where the section's root is.
    pub root: PathBuf,
    /// The files, relative to it.
    pub files: BTreeSet<PathBuf>,
}

impl SectionSink for SparseFiller {
    fn add(&mut self, entry: &FileEntry, content: &mut dyn Read) -> io::Result<()> {
        if !self.files.contains(&entry.path) {
            return Ok(());
        }
        let path: PathBuf = self.root.canonicalize()?.iter().chain(&entry.path).collect();
        // A later entry of the archive may have put a link there.
        if path.canonicalize()? != path || !path.is_file() {
            return Err(io::Error::other(format!("{} occurs twice", entry.path.display())));
        }
        let (file, mut block) = (File::options().write(true).open(path)?, Vec::with_capacity(HOLE_SIZE));
        for offset in (0..entry.size).step_by(HOLE_SIZE) {
            block.clear();
            content.take(HOLE_SIZE as u64).read_to_end(&mut block)?;
            if block != [0; HOLE_SIZE][..block.len()] {
                file.write_all_at(&block, offset)?;
            }
        }
        file.set_len(entry.size)?;
        file.set_modified(UNIX_EPOCH + Duration::from_secs(entry.modified))?;
        file.sync_all()
    }

    fn finish(&mut self) -> io::Result<()> {
        Ok(())
    }
}
