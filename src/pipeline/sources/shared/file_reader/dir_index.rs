//! Directory listings, shared by the logs of a large directory so that it is not listed once for each.
//!
//! * A small directory is listed on every request.
//! * A listing is reused only while the entries of the log in question are as listed, and, except for a log that was
//!   never read, while the directory is unchanged.
//! * The cache belongs to the reader's thread, which clears it on every poll.

use std::cell::{OnceCell, RefCell};
use std::collections::HashMap;
use std::ffi::{OsStr, OsString};
use std::fs;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{DirEntryExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::rc::Rc;

use crate::pipeline::sources::shared::dir_stamp::DirStamp;

/// Number of entries from which a listing is cached.
const MIN_CACHED_ENTRIES: usize = 256;

thread_local! {
    static CACHE: RefCell<HashMap<PathBuf, Rc<DirIndex>>> = RefCell::default();
}

/// How recent a listing must be.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Freshness {
    /// It shows the directory as it is.
    Current,
    /// It is no older than the running scan for new logs.
    ThisScan,
}

/// The entries of a directory.
pub(super) struct DirIndex {
    stamp: DirStamp,
    /// Names and inodes, sorted by name.
    entries: Vec<(OsString, u64)>,
    /// Inodes with their index in `entries`, sorted.
    inodes: OnceCell<Vec<(u64, usize)>>,
}

/// Drops the cached listings.
pub(super) fn clear_cache() {
    CACHE.take();
}

impl DirIndex {
    /// Lists `dir` for the log called `name`. An unreadable directory is empty.
    pub(super) fn read(dir: &Path, name: &OsStr, freshness: Freshness) -> Rc<DirIndex> {
        if let Some(index) = CACHE.with_borrow(|cache| cache.get(dir).cloned())
            && (freshness == Freshness::ThisScan || index.stamp.is_current(dir))
            && index.agrees_on(dir, name)
        {
            return index;
        }
        let stamp = DirStamp::read(dir);
        let found = fs::read_dir(dir).into_iter().flatten().flatten();
        let mut entries: Vec<_> = found.map(|entry| (entry.file_name(), entry.ino())).collect();
        entries.sort_unstable();
        let index = Rc::new(DirIndex { stamp, entries, inodes: OnceCell::new() });
        if index.entries.len() >= MIN_CACHED_ENTRIES {
            CACHE.with_borrow_mut(|cache| cache.insert(dir.to_owned(), index.clone()));
        }
        index
    }

    /// Whether the log and its listed rotated files still have their inodes.
    fn agrees_on(&self, dir: &Path, log: &OsStr) -> bool {
        std::iter::once(log).chain(self.with_prefix(log)).all(|name| {
            let listed = self.entries.binary_search_by(|(other, _)| other.as_os_str().cmp(name));
            let actual = fs::symlink_metadata(dir.join(name)).map(|metadata| metadata.ino());
            listed.ok().map(|at| self.entries[at].1) == actual.ok()
        })
    }

    /// The names that start with `prefix`.
    pub(super) fn with_prefix<'a>(&'a self, prefix: &'a OsStr) -> impl Iterator<Item = &'a OsStr> {
        let first = self.entries.partition_point(|(name, _)| name.as_os_str() < prefix);
        let names = self.entries[first..].iter().map(|(name, _)| name.as_os_str());
        names.take_while(|name| name.as_bytes().starts_with(prefix.as_bytes()))
    }

    /// The names of an inode.
    pub(super) fn with_inode(&self, inode: u64) -> impl Iterator<Item = &OsStr> {
        let inodes = self.inodes.get_or_init(|| {
            let mut inodes: Vec<_> = self.entries.iter().map(|(_, inode)| *inode).zip(0..).collect();
            inodes.sort_unstable();
            inodes
        });
        let rest = &inodes[inodes.partition_point(|(other, _)| *other < inode)..];
        rest.iter()
            .take_while(move |(other, _)| *other == inode)
            .map(|(_, at)| self.entries[*at].0.as_os_str())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn large_directory_is_listed_again_only_after_a_change() {
        let dir = tempfile::tempdir().unwrap();
        let dir = dir.path();
        for number in 0..MIN_CACHED_ENTRIES {
            fs::write(dir.join(format!("{number}.log")), "").unwrap();
        }
        DirStamp::wait_until_reliable(dir);
        let read = |name: &str, freshness| DirIndex::read(dir, name.as_ref(), freshness);
        let first = read("1.log", Freshness::Current);
        assert!(Rc::ptr_eq(&first, &read("2.log", Freshness::Current)));

        fs::write(dir.join("2.log.1"), "").unwrap();
        assert!(Rc::ptr_eq(&first, &read("3.log", Freshness::ThisScan)));
        assert!(read("2.log", Freshness::Current).with_prefix("2.log".as_ref()).eq(["2.log", "2.log.1"]));

        let inode = fs::metadata(dir.join("2.log.1")).unwrap().ino();
        fs::rename(dir.join("2.log.1"), dir.join("2.log.2")).unwrap();
        assert!(read("2.log", Freshness::ThisScan).with_inode(inode).eq(["2.log.2"]));
    }
}
