//! Partition discovery: new paths, saved positions and removed files.
//!
//! * A path whose file is already read under another name gets no partition.
//! * Symlinks are considered last, so that a partition is named after the real file.
//! * The position of a fully read and removed file is dropped.

use std::collections::{HashMap, HashSet, VecDeque};
use std::fs;
use std::os::unix::fs::DirEntryExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use super::super::file_position::{FileId, FilePosition, PRINT};
use super::super::missing_text::Gap;
use super::super::resume;
use super::super::rotated_files;
use super::super::tail::{self, Tail};
use super::super::text_file::TextFile;
use super::super::unwritten_zeros;
use super::{FileServer, FileTarget, LATE_MOST, TailContext};
use crate::event::Nanos;

/// How long the position of a removed file is kept after its partition ends, because sinks may still be delivering its
/// events.
const SETTLED: Duration = Duration::from_secs(30);

/// Scan interval as a multiple of the scan duration, which bounds the share of time spent scanning.
const SHARE: u32 = 50;

/// Maximum number of changed paths remembered between polls.
const NOTED: usize = 1000;

/// Number of scans that index all paths after a rename. A single scan may miss a file that is being moved.
const LISTINGS: u8 = 3;

/// Discovery state of a source.
#[derive(Default)]
pub(super) struct Discovery {
    /// Skip the existing content of files that have no saved position at startup.
    from_now: bool,
    /// Time of the previous run's last read, if any.
    last_run: Option<Nanos>,
    /// Paths with saved positions.
    saved: HashSet<PathBuf>,
    /// Startup is complete: all saved partitions are open.
    began: bool,
    /// Paths whose file is read under another name.
    known: HashMap<PathBuf, FileId>,
    /// Paths that were written to and have no partition.
    noted: Vec<PathBuf>,
    /// Earliest time of the next full scan, unless a matching path changes.
    due: Option<Instant>,
    /// Remaining scans that index all paths, to find files moved to other directories.
    listings: u8,
    /// End time and key of partitions whose files were removed.
    gone: Vec<(Instant, String)>,
}

impl Discovery {
    /// Records a path that was written to.
    pub(super) fn note(&mut self, path: &Path) {
        if self.noted.len() < NOTED && !self.known.contains_key(path) {
            self.noted.push(path.to_owned());
        }
    }

    /// Records ended partitions whose files were removed.
    pub(super) fn ended<'a>(&mut self, tails: impl Iterator<Item = &'a Tail>) {
        let gone = tails.filter(|tail| !tail.found.tracked && tail.is_gone());
        self.gone.extend(gone.map(|tail| (Instant::now(), tail.found.key.clone())));
    }
}

/// The contents of a directory.
struct FolderListing {
    inodes: HashMap<u64, PathBuf>,
    /// Possible names of the files before rotation.
    before: HashSet<String>,
}

impl FolderListing {
    fn of(folder: &Path) -> FolderListing {
        let mut listing = FolderListing { inodes: HashMap::new(), before: HashSet::new() };
        for entry in fs::read_dir(folder).into_iter().flatten().flatten() {
            let name = |path: PathBuf| path.file_name()?.to_str().map(str::to_owned);
            let path = entry.path();
            listing.inodes.insert(entry.ino(), path.clone());
            let before = [
                rotated_files::origin_of(&path).and_then(name),
                rotated_files::unpacked(&path).and_then(name),
            ];
            listing.before.extend(before.into_iter().flatten());
            listing.before.extend(entry.file_name().to_str().and_then(rotated_files::name_before));
        }
        listing
    }

    /// Whether no entry can be the file of a position saved for `path`.
    fn lacks(&self, place: &FilePosition, path: &Path) -> bool {
        let name = path.file_name().and_then(|name| name.to_str()).unwrap_or_default();
        // A new file may have the inode of a removed one.
        let same = self.inodes.get(&place.inode).and_then(|path| fs::metadata(path).ok());
        !same.is_some_and(|there| place.is_file(&there)) && !self.before.contains(name)
    }
}

impl FileServer {
    /// Opens the saved partitions and the currently existing files.
    pub(super) fn begin(&mut self, cx: &TailContext<'_>, from_now: bool) {
        let keys = cx.emit.unclaimed();
        let place = |key: &String| serde_json::from_value::<FilePosition>(cx.emit.peek(key)?).ok();
        let saved: Vec<FilePosition> = keys.iter().filter_map(place).collect();
        self.discovery.from_now = from_now;
        self.discovery.last_run = saved.iter().map(|place| place.at).max();
        self.discovery.saved = saved.into_iter().map(|place| place.path).collect();
        // Open saved partitions first: their files may have been renamed or compressed since.
        if !keys.is_empty() {
            cx.names.list(&self.finder.paths());
            self.discovery.listings = LISTINGS;
            let moved = self.reserve_moved(cx, &keys);
            self.search(cx, true);
            self.reclaim(cx);
            let open: HashSet<&str> = self.tails.iter().map(|slot| slot.tail.found.key.as_str()).collect();
            let unused = moved.iter().filter(|(_, key)| !open.contains(key.as_str()));
            unused.for_each(|(id, key)| cx.owners.release(*id, key));
        }
        self.search(cx, false);
        self.discovery.began = true;
        self.discovery.saved.clear();
    }

    /// Assigns each renamed or moved file to the partition that read it, before another one opens it under its new
    /// path.
    fn reserve_moved(&self, cx: &TailContext<'_>, keys: &[String]) -> Vec<(FileId, String)> {
        let place = |key: &String| serde_json::from_value::<FilePosition>(cx.emit.peek(key)?).ok();
        let mut places: Vec<_> = keys.iter().filter_map(|key| Some((key, place(key)?))).collect();
        places.sort_by_key(|(key, _)| tail::origin_of(key).is_some());
        let is_at_path =
            |place: &FilePosition| fs::metadata(&place.path).is_ok_and(|there| place.is_file(&there));
        let at_path = places.iter().filter(|(_, place)| is_at_path(place));
        let mut taken: HashSet<FileId> = at_path.filter_map(|(_, place)| FileId::at(&place.path)).collect();
        let mut moved = Vec::new();
        for (key, place) in places {
            // A renamed-file partition continues where its parent partition stops.
            if let Some(id) = resume::moved_file(&place, &cx.names)
                && tail::begin_of(key, &place, cx).is_none()
                && taken.insert(id)
            {
                cx.owners.give(id, key);
                moved.push((id, key.clone()));
            }
        }
        moved
    }

    /// Scans for new paths, rate-limited by the cost of a scan.
    pub(super) fn discover(&mut self, cx: &TailContext<'_>) {
        let noted = std::mem::take(&mut self.discovery.noted);
        let begun = Instant::now();
        let is_due = self.discovery.due.is_none_or(|due| begun >= due);
        if is_due || noted.iter().any(|path| self.finder.wants(path)) {
            self.search(cx, false);
            self.discovery.due = Some(begun + begun.elapsed() * SHARE);
        }
    }

    /// Creates partitions for new paths. With `saved_only`, only for paths that have a saved position.
    pub(super) fn search(&mut self, cx: &TailContext<'_>, saved: bool) {
        let all = self.finder.paths();
        if self.discovery.began && self.discovery.listings > 0 {
            self.discovery.listings -= 1;
            self.find_late(&all, cx);
        }
        let (mut new, mut rotated) = self.group(&all, cx);
        new.retain(|path| !self.paths.contains_key(path) && (!saved || self.discovery.saved.contains(path)));
        new.sort_by_cached_key(|path| path.is_symlink());
        let mut at_paths = None;
        for path in new {
            let there = fs::metadata(&path).ok();
            let id = there.as_ref().map(FileId::of);
            if id.is_some() && self.discovery.known.get(&path) == id.as_ref() {
                continue;
            }
            let (mut backlog, mut numbered) =
                rotated_files::of(&path, rotated.remove(&path).unwrap_or_default());
            backlog.append(&mut numbered);
            let owner = id.and_then(|id| cx.owners.of(id));
            if let Some((id, owner)) = id.zip(owner.as_ref()).filter(|_| self.discovery.began) {
                self.is_known(&path, id, owner, cx);
                continue;
            }
            let Some(found) = self.finder.describe(&path, backlog) else { continue };
            if let Some(id) = id.filter(|_| !found.tracked && !cx.emit.has(&found.key)) {
                if let Some(owner) = &owner {
                    self.is_known(&path, id, owner, cx);
                    continue;
                }
                // Another path points to this file, and its partition will open it.
                let at_paths = at_paths.get_or_insert_with(|| self.files_at_paths());
                if at_paths.contains(&id) || self.is_copy(&path, cx) {
                    continue;
                }
            }
            // A renamed file that is being compressed.
            let mut rotated = found.backlog.iter().flatten();
            if there.is_none() && !found.tracked && rotated.any(|path| self.is_packed_copy(path, cx)) {
                continue;
            }
            self.open(found, there.as_ref(), cx);
        }
        if cx.owners.len() > 2 * self.tails.len() + NOTED {
            let there = self.finder.paths();
            cx.owners.sweep(&there.iter().filter_map(|path| FileId::at(path)).collect());
        }
    }

    /// Splits `all` into active log paths and rotated files, the latter grouped by original path.
    fn group(&self, all: &[PathBuf], cx: &TailContext<'_>) -> (Vec<PathBuf>, HashMap<PathBuf, Vec<PathBuf>>) {
        let mut rotated: HashMap<PathBuf, Vec<PathBuf>> = HashMap::new();
        let mut bases = Vec::new();
        for path in all {
            match self.origin_of(path, all, cx) {
                Some(origin) => rotated.entry(origin).or_default().push(path.clone()),
                None => bases.push(path.clone()),
            }
        }
        // The path itself is missing for a moment while it is rotated.
        let missing = rotated.keys().filter(|origin| bases.binary_search(origin).is_err()).cloned();
        let missing: Vec<PathBuf> = missing.collect();
        bases.extend(missing);
        (bases, rotated)
    }

    /// The original path of a rotated file.
    fn origin_of(&self, path: &Path, all: &[PathBuf], cx: &TailContext<'_>) -> Option<PathBuf> {
        if let Some(origin) = rotated_files::origin_of(path).filter(|origin| self.finder.wants(origin)) {
            return Some(origin);
        }
        // A compressed file is a separate log if it has no plain counterpart, or if it was read as one before.
        let origin = rotated_files::unpacked(path)?;
        let is_read = |path: &Path| self.paths.contains_key(path) || self.discovery.saved.contains(path);
        let is_own = is_read(path) || cx.emit.has(&path.to_string_lossy());
        (!is_own && (is_read(&origin) || all.binary_search(&origin).is_ok())).then_some(origin)
    }

    /// Records `path` as an alias of a file that is already read. A renamed file is then followed under this name.
    fn is_known(&mut self, path: &Path, id: FileId, owner: &str, cx: &TailContext<'_>) {
        if tail::origin_of(owner).is_some() {
            let late = self.tails.iter_mut().find(|slot| slot.tail.found.key == owner);
            late.into_iter().for_each(|slot| slot.tail.stay(cx));
        }
        self.discovery.known.insert(path.to_owned(), id);
    }

    /// The files at the paths of all partitions.
    fn files_at_paths(&self) -> HashSet<FileId> {
        if !self.discovery.began {
            return HashSet::new();
        }
        self.paths.keys().filter_map(|path| FileId::at(path)).collect()
    }

    /// Whether a file is a copy of a log being read, as copytruncate rotation creates.
    fn is_copy(&self, path: &Path, cx: &TailContext<'_>) -> bool {
        if rotated_files::unpacked(path).is_some() {
            return self.is_packed_copy(path, cx);
        }
        let before = path.file_name().and_then(|name| rotated_files::name_before(name.to_str()?));
        let at = before.and_then(|before| self.paths.get(&path.with_file_name(before)));
        at.is_some_and(|at| self.tails[*at].tail.is_copied_to(path))
    }

    /// Whether a compressed file is a copy of a log that is still being read. Once that partition finishes its file,
    /// the copy is read from the final position.
    fn is_packed_copy(&self, path: &Path, cx: &TailContext<'_>) -> bool {
        if rotated_files::unpacked(path).is_none() {
            return false;
        }
        let Ok(mut body) = TextFile::open(path) else { return false };
        if cx.owners.behind_copy(&mut body).is_ok_and(|left| left.is_some()) {
            return false;
        }
        let head = unwritten_zeros::head(&mut body, PRINT).unwrap_or_default();
        !head.is_empty() && self.tails.iter().any(|slot| slot.tail.is_packed_as(&head))
    }

    fn open(&mut self, found: FileTarget, there: Option<&fs::Metadata>, cx: &TailContext<'_>) {
        if let Some(at) = self.discovery.gone.iter().position(|(_, key)| *key == found.key) {
            self.discovery.gone.swap_remove(at);
            cx.emit.forget(&found.key);
        }
        // Do not skip files created since the last run.
        let is_new = || {
            let created = there.and_then(|there| i64::try_from(FileId::of(there).created).ok());
            self.discovery.last_run.zip(created).is_some_and(|(last, created)| created > last)
        };
        let from_now = self.discovery.from_now && !self.discovery.began && (found.tracked || !is_new());
        let mut tail = Tail::new(found, cx, from_now);
        let had_files = tail.has_files();
        tail.claim_files(cx);
        // Other partitions own all of its files. A later scan picks up any new rotated files.
        if had_files && !tail.has_files() && there.is_none() && tail.is_new() {
            return;
        }
        self.add(tail);
    }

    /// Opens saved partitions whose path is missing: the unread rest may be in a rotated file.
    fn reclaim(&mut self, cx: &TailContext<'_>) {
        let mut listings: HashMap<PathBuf, FolderListing> = HashMap::new();
        // Renamed-file partitions come last, because their parents need their saved start offsets.
        let mut keys = cx.emit.unclaimed();
        keys.sort_by_key(|key| tail::origin_of(key).is_some());
        for key in keys {
            let Some(position) = cx.emit.peek(&key) else { continue };
            let Some(path) = self.finder.path_of(&key, &position) else { continue };
            let own = tail::origin_of(&key);
            if own.is_none() && self.paths.contains_key(&path) {
                continue;
            }
            let found = self.finder.describe(&path, Vec::new());
            let Some(found) = found.filter(|found| found.key == own.unwrap_or(&key)) else { continue };
            let found = FileTarget { key: key.clone(), ..found };
            let place = serde_json::from_value::<FilePosition>(position).ok();
            if let Some(place) = place.filter(|_| !found.tracked && !cx.emit.owes(&key)) {
                let folder = rotated_files::folder_of(&path).to_owned();
                let listing = listings.entry(folder).or_insert_with_key(|folder| FolderListing::of(folder));
                let is_alone = own.is_some() || fs::symlink_metadata(&path).is_err();
                if is_alone && listing.lacks(&place, &path) && cx.names.path_of_place(&place).is_none() {
                    let unread = place.size.saturating_sub(place.offset);
                    if !cx.is_packed_elsewhere(&place) && unread > 0 {
                        let gap = Gap::new(unread, place.streams.as_ref(), &VecDeque::new());
                        gap.report(&found, place.offset);
                    }
                    cx.emit.forget(&key);
                    continue;
                }
            }
            if own.is_some() {
                let late = Tail::late_again(found, cx);
                let Some(mut late) = late else { continue };
                late.claim_files(cx);
                // Without files, the parent partition had not handed the file over yet and reads the rest itself.
                if late.has_files() { self.add(late) } else { cx.emit.forget(&key) }
            } else {
                self.open(found, None, cx);
            }
        }
    }

    /// Keeps a renamed file open alongside its successor, if the patterns match it or the limit allows.
    pub(super) fn add_late(&mut self, mut late: Tail, cx: &TailContext<'_>) {
        let path = late.new_path();
        if path.as_ref().is_some_and(|path| self.is_followed(path, &late, cx)) {
            late.stay(cx);
        } else if path.is_some() && self.count_late() >= LATE_MOST {
            return late.drop_late(cx);
        }
        self.add(late);
        // The file may also appear under other names or in other directories.
        self.discovery.known.clear();
        self.discovery.due = None;
        self.discovery.listings = LISTINGS;
    }

    /// Whether the patterns match a renamed file's new path, other than as a rotated file of its parent.
    fn is_followed(&self, path: &Path, late: &Tail, cx: &TailContext<'_>) -> bool {
        let own = Some(&late.found.path);
        self.finder.wants(path) && self.origin_of(path, &[], cx).as_ref() != own
    }

    /// Number of open renamed files that the patterns do not match.
    fn count_late(&self) -> usize {
        self.tails.iter().filter(|slot| !slot.ended && slot.tail.is_late() && !slot.tail.stays()).count()
    }

    /// Pins renamed files found in other directories, and closes the others if there are too many.
    fn find_late(&mut self, all: &[PathBuf], cx: &TailContext<'_>) {
        if self.count_late() == 0 {
            return;
        }
        cx.names.list(all);
        for at in 0..self.tails.len() {
            let tail = &self.tails[at].tail;
            if self.tails[at].ended || !tail.is_late() || tail.stays() {
                continue;
            }
            let path = tail.new_path();
            if path.is_some_and(|path| self.is_followed(&path, tail, cx)) {
                self.tails[at].tail.stay(cx);
            } else if self.discovery.listings == 0 && self.count_late() > LATE_MOST {
                self.tails[at].tail.drop_late(cx);
                (self.tails[at].active, self.tails[at].ended) = (false, true);
            }
        }
    }

    /// Drops the positions of removed files after the retention period.
    pub(super) fn forget(&mut self, cx: &TailContext<'_>) {
        let mut gone = std::mem::take(&mut self.discovery.gone);
        gone.retain(|(since, key)| {
            let is_over = since.elapsed() >= SETTLED;
            if is_over {
                cx.emit.forget(key);
            }
            !is_over
        });
        self.discovery.gone = gone;
    }
}
