//! The rotated file of `--log`, which several relays may share.
//!
//! * A relay appends whole lines while it holds a lock on the file, so lines never mix and only one relay rotates.
//! * A relay follows the path: it reopens a file that was rotated or deleted.

use std::fs::{self, DirBuilder, File, OpenOptions};
use std::io::{self, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};

use rustix::fs::{OFlags, fcntl_setfl};

use crate::base::config::canonical_path::Inode;

/// The size at which the file is rotated: about 25,000 calls.
pub const ROTATION_SIZE: u64 = 10 << 20;

/// Number of rotated files: `PATH.1` is the newest.
const KEPT_FILES: u32 = 3;

/// An open log file.
#[derive(Debug)]
pub struct LogFile {
    path: PathBuf,
    file: File,
    rotation_size: u64,
}

impl LogFile {
    /// Opens the file, and creates it and its directory if needed.
    pub fn open(path: &Path, rotation_size: u64) -> io::Result<LogFile> {
        Ok(LogFile { path: path.to_owned(), file: open_for_append(path)?, rotation_size })
    }

    /// Appends whole lines.
    pub fn append(&mut self, lines: &[u8]) -> io::Result<()> {
        let written = self.lock_current().and_then(|length| {
            // A full disk must not leave half a line for the next one to continue.
            self.file.write_all(lines).inspect_err(|_| drop(self.file.set_len(length)))
        });
        drop(self.file.unlock());
        written
    }

    /// Locks the file that the path names, rotates it if it is full, and returns its length.
    fn lock_current(&mut self) -> io::Result<u64> {
        loop {
            // On a file system without locks, appending is still atomic.
            drop(self.file.lock());
            let open = self.file.metadata()?;
            let is_current = Inode::from_path(&self.path) == Some(Inode::from_metadata(&open));
            // Renaming a link such as /dev/stderr would not rotate its target.
            let is_full = || open.len() >= self.rotation_size && !self.path.is_symlink();
            if is_current && (!is_full() || self.rotate().is_err()) {
                return Ok(open.len());
            }
            self.file = open_for_append(&self.path)?;
        }
    }

    fn rotate(&self) -> io::Result<()> {
        let numbered = |number: u32| self.path.with_added_extension(number.to_string());
        for number in (1..KEPT_FILES).rev() {
            // The older files may not exist yet.
            drop(fs::rename(numbered(number), numbered(number + 1)));
        }
        fs::rename(&self.path, numbered(1))
    }
}

fn open_for_append(path: &Path) -> io::Result<File> {
    if let Some(directory) = path.parent() {
        DirBuilder::new().recursive(true).create(directory)?;
    }
    // Arguments and results may be private.
    let mut options = OpenOptions::new();
    options.append(true).create(true).mode(0o600);
    // Opening a named pipe without a reader would otherwise wait for one.
    let file = options.custom_flags(OFlags::NONBLOCK.bits().cast_signed()).open(path)?;
    fcntl_setfl(&file, OFlags::APPEND)?;
    Ok(file)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lines_in(directory: &Path) -> Vec<String> {
        let files =
            fs::read_dir(directory).unwrap().map(|entry| fs::read_to_string(entry.unwrap().path()).unwrap());
        let mut lines: Vec<String> = files.collect::<String>().lines().map(str::to_owned).collect();
        lines.sort();
        lines
    }

    #[test]
    fn concurrent_writers_rotate_without_losing_a_line() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("calls.log");
        std::thread::scope(|scope| {
            for writer in 0..4 {
                let mut file = LogFile::open(&path, 7000).unwrap();
                scope.spawn(move || {
                    (0..1000).for_each(|n| file.append(format!("{writer} {n:04}\n").as_bytes()).unwrap())
                });
            }
        });
        let expected: Vec<String> = (0..4000).map(|n| format!("{} {:04}", n / 1000, n % 1000)).collect();
        assert_eq!(lines_in(directory.path()), expected);
        assert_eq!(fs::metadata(directory.path().join("calls.log.3")).unwrap().len(), 7000);
    }

    #[test]
    fn only_the_newest_files_are_kept_and_a_deleted_one_is_recreated() {
        let directory = tempfile::tempdir().unwrap();
        let logs = directory.path().join("logs");
        let mut file = LogFile::open(&logs.join("calls.log"), 2).unwrap();
        (0..9).for_each(|n| file.append(format!("{n}\n").as_bytes()).unwrap());
        assert_eq!(lines_in(&logs), ["5", "6", "7", "8"]);
        fs::remove_dir_all(&logs).unwrap();
        file.append(b"9\n").unwrap();
        assert_eq!(lines_in(&logs), ["9"]);
    }
}
