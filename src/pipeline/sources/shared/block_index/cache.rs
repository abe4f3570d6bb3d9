//! Keeps the indexes that readers have built, in `mcpp/index` of the user's cache directory.
//!
//! * Each folder of logs has a folder there, with its path in [`SOURCE`]. An entry's name has a hash of its file's name,
//!   and one of the file's inode, size and times, so a changed file has no entry.
//! * Only the user can read it, because a filter shows which words a log may have.
//! * A read that has used it removes the entries of removed and changed files, and the oldest beyond [`MAX_BYTES`].
//! * Every failure is ignored.

use std::collections::HashSet;
use std::ffi::OsString;
use std::fs::{self, DirBuilder, DirEntry, File, Metadata};
use std::io::{BufWriter, Write};
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::os::unix::fs::{DirBuilderExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::sync::LazyLock;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use tempfile::NamedTempFile;
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use crate::base::event::{Nanos, SECOND, unix_now};
use crate::base::sorting::SharedSort as _;

/// Limit on all entries. It holds the indexes of 18 GiB of compressed files.
const MAX_BYTES: u64 = 2 << 30;

/// The file with the path of a folder's logs. Its date is that of the folder's last sweep.
const SOURCE: &str = "source";

/// The start of an unfinished entry's name, and the age at which it is taken for abandoned.
const UNFINISHED: &str = "new-";
const ABANDONED_AFTER: Duration = Duration::from_secs(3600);

static USERS_DIR: LazyLock<Option<PathBuf>> = LazyLock::new(|| {
    let variable = |name| std::env::var_os(name).map(PathBuf::from).filter(|path| path.is_absolute());
    let base = variable("XDG_CACHE_HOME")
        .or_else(|| Some(variable("HOME").filter(|home| home.is_dir())?.join(".cache")))?;
    let dir = base.join("mcpp/index");
    // Under `sudo`, the home may be another user's. A folder such as `/tmp` is everybody's.
    let (nearest, metadata) = dir.ancestors().find_map(|path| Some((path, path.metadata().ok()?)))?;
    let is_shared = metadata.mode() & 0o002 != 0 && base.starts_with(nearest);
    (metadata.uid() == rustix::process::geteuid().as_raw() || is_shared).then(|| dir.clone())
});

/// The cache, for one read. The default keeps nothing.
#[derive(Debug, Default)]
pub struct IndexCache {
    dir: Option<PathBuf>,
    is_used: AtomicBool,
    written: AtomicU64,
}

/// Ties a block's entry to the state of its file and to its place.
pub(super) fn seal(file: &Metadata, block: usize) -> u64 {
    let state = [
        file.ino() as i64,
        file.size() as i64,
        file.mtime(),
        file.mtime_nsec(),
        file.ctime(),
        file.ctime_nsec(),
    ];
    xxh3_64_with_seed(state.map(i64::to_le_bytes).as_flattened(), block as u64)
}

fn entry_name(path: &Path, file: &Metadata) -> String {
    format!("{:016x}{:016x}", xxh3_64(path.file_name().unwrap_or_default().as_bytes()), seal(file, 0))
}

fn source_of(path: &Path) -> Option<PathBuf> {
    Some(std::path::absolute(path).ok()?.parent()?.to_owned())
}

fn entry_path(dir: &Path, path: &Path, file: &Metadata) -> Option<PathBuf> {
    Some(dir.join(format!(
        "{:016x}/{}",
        xxh3_64(source_of(path)?.as_os_str().as_bytes()),
        entry_name(path, file)
    )))
}

impl IndexCache {
    /// The cache of the user who runs mcpp.
    pub fn of_user() -> IndexCache {
        // Unit tests run in the user's environment.
        IndexCache::at(USERS_DIR.clone().filter(|_| !cfg!(test)))
    }

    /// A cache in this directory, if there is one.
    pub fn at(dir: Option<PathBuf>) -> IndexCache {
        IndexCache { dir, is_used: AtomicBool::new(false), written: AtomicU64::new(0) }
    }

    /// Whether the user's cache has an entry for a file as it is.
    pub(super) fn has_entry_for(path: &Path) -> bool {
        let entry = USERS_DIR.as_ref().and_then(|dir| entry_path(dir, path, &path.metadata().ok()?));
        entry.is_some_and(|entry| entry.exists())
    }

    pub(super) fn open(&self, path: &Path, file: &Metadata) -> Option<File> {
        self.is_used.store(true, Ordering::Relaxed);
        File::open(entry_path(self.dir.as_ref()?, path, file)?).ok()
    }

    /// Starts the entry of a file.
    pub(super) fn create(&self, path: &Path, file: &Metadata) -> NewEntry<'_> {
        let start = || {
            let target = entry_path(self.dir.as_ref().filter(|_| is_settled(file))?, path, file)?;
            let folder = target.parent()?;
            DirBuilder::new().recursive(true).mode(0o700).create(folder).ok()?;
            let unfinished = || tempfile::Builder::new().prefix(UNFINISHED).tempfile_in(folder).ok();
            if !folder.join(SOURCE).exists() {
                let mut source = unfinished()?;
                source.write_all(source_of(path)?.as_os_str().as_bytes()).ok()?;
                source.persist(folder.join(SOURCE)).ok()?;
            }
            Some((BufWriter::new(unfinished()?), target))
        };
        NewEntry { cache: self, file: start() }
    }
}

/// Whether a further change would give a file another time. Some file systems count in steps of two seconds.
fn is_settled(file: &Metadata) -> bool {
    let step: Nanos = if file.ctime_nsec() == 0 { 2 * SECOND } else { SECOND / 100 };
    unix_now().abs_diff(file.ctime().saturating_mul(SECOND).saturating_add(file.ctime_nsec())) > step as u64
}

/// An entry that is being written. It is discarded unless it is committed.
pub(super) struct NewEntry<'a> {
    cache: &'a IndexCache,
    /// With its final path; `None` after a failure.
    file: Option<(BufWriter<NamedTempFile>, PathBuf)>,
}

impl NewEntry<'_> {
    pub fn push(&mut self, summary: &[u8], filter: &[u8]) {
        self.file.take_if(|(file, _)| {
            let written =
                self.cache.written.fetch_add((summary.len() + filter.len()) as u64, Ordering::Relaxed);
            written > MAX_BYTES || file.write_all(summary).and_then(|()| file.write_all(filter)).is_err()
        });
    }

    pub fn commit(self) {
        drop(self.file.map(|(file, target)| file.into_inner().map(|file| file.persist(target))));
    }
}

impl Drop for IndexCache {
    fn drop(&mut self) {
        let Some(dir) = self.dir.as_ref().filter(|_| *self.is_used.get_mut()) else { return };
        let folders =
            Vec::from_iter(list(dir).filter(|folder| is_hash(folder, 16)).map(|folder| folder.path()));
        folders.iter().for_each(|folder| sweep(folder));
        if *self.written.get_mut() > 0 {
            trim(&folders, MAX_BYTES);
        }
    }
}

fn list(dir: &Path) -> impl Iterator<Item = DirEntry> + use<> {
    fs::read_dir(dir).into_iter().flatten().flatten()
}

/// Whether a name is one that the cache gives.
fn is_hash(entry: &DirEntry, digits: usize) -> bool {
    entry.file_name().len() == digits && entry.file_name().as_bytes().iter().all(u8::is_ascii_hexdigit)
}

/// Removes the entries that belong to no file, unless neither their folder nor that of the logs has changed.
fn sweep(folder: &Path) {
    let record = folder.join(SOURCE);
    let source = PathBuf::from(OsString::from_vec(fs::read(&record).unwrap_or_default()));
    let modified = |path: &Path| path.metadata().and_then(|metadata| metadata.modified()).ok();
    if [folder, &source]
        .into_iter()
        .all(|dir| modified(dir).is_some_and(|time| Some(time) < modified(&record)))
    {
        return;
    }
    drop(File::open(&record).and_then(|file| file.set_modified(std::time::SystemTime::now())));

    let logs = list(&source).map(|log| log.path());
    let current: HashSet<OsString> =
        logs.filter_map(|log| Some(entry_name(&log, &log.metadata().ok()?).into())).collect();
    for entry in list(folder) {
        let is_old = || modified(&entry.path()).and_then(|time| time.elapsed().ok()) > Some(ABANDONED_AFTER);
        let is_abandoned = entry.file_name().as_bytes().starts_with(UNFINISHED.as_bytes()) && is_old();
        if is_abandoned || is_hash(&entry, 32) && !current.contains(&entry.file_name()) {
            drop(fs::remove_file(entry.path()));
        }
    }
    if list(folder).all(|entry| entry.file_name() == SOURCE) {
        drop(fs::remove_file(record));
        drop(fs::remove_dir(folder));
    }
}

/// Removes the oldest entries beyond a size on disk.
fn trim(folders: &[PathBuf], max_bytes: u64) {
    let entries = folders.iter().flat_map(|folder| list(folder)).filter(|entry| is_hash(entry, 32));
    let describe = |entry: DirEntry| {
        entry.metadata().ok().map(|file| (file.mtime(), file.len().next_multiple_of(4096), entry.path()))
    };
    let mut entries = Vec::from_iter(entries.filter_map(describe));
    entries.shared_sort();

    let mut total = 0;
    for (_, bytes, path) in entries.into_iter().rev() {
        total += bytes;
        if total > max_bytes {
            drop(fs::remove_file(path));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_oldest_entries_make_room_and_other_files_stay() {
        let dir = tempfile::tempdir().unwrap();
        let paths = ["notes".to_owned(), "b".repeat(32), "a".repeat(32)].map(|name| dir.path().join(name));
        for (second, path) in paths.iter().enumerate() {
            fs::write(path, "x").unwrap();
            File::open(path)
                .unwrap()
                .set_modified(std::time::UNIX_EPOCH + Duration::from_secs(second as u64))
                .unwrap();
        }
        trim(&[dir.path().to_owned()], 4096);
        assert_eq!(paths.map(|path| path.exists()), [true, false, true]);
    }
}
