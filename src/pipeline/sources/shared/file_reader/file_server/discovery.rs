//! Partition discovery: new paths, saved positions and removed files.
//!
//! * A path whose file is already read under another name gets no partition.
//! * Symlinks are considered last, so that a partition is named after the real file.
//! * The position of a removed file is dropped. Unless the reader saw the removal, that is a gap, or may be one.

use std::collections::{HashMap, HashSet, VecDeque};
use std::fs;
use std::os::unix::fs::DirEntryExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use super::super::FINGERPRINT_LEN;
use super::super::file_owners::parent_key;
use super::super::file_position::{FileId, FilePosition, Fingerprint};
use super::super::gaps::{Gap, Suspicion};
use super::super::tail::{self, Tail};
use super::super::{dir_index, resume, rotated_files, unwritten_zeros};
use super::{FileServer, FileTarget, MAX_RENAMED_FILES, SlotState, TailContext, TailSlot};
use crate::base::event::{Nanos, SECOND};
use crate::base::sorting::SharedSort as _;
use crate::base::telemetry::read_counters::GapCause;
use crate::base::wording::count;

/// How long the position of a removed file is kept after its partition ends, because sinks may still be delivering its
/// events.
const POSITION_RETENTION: Duration = Duration::from_secs(30);

/// Scan interval as a multiple of the scan duration, which bounds the share of time spent scanning.
const SCAN_INTERVAL_FACTOR: u32 = 50;

/// With more files, a scan is skipped while their directories are unchanged.
const MANY_FILES: usize = 1024;

/// Like [`SCAN_INTERVAL_FACTOR`], for the check whether the directories have changed.
const STAMP_INTERVAL_FACTOR: u32 = 200;

/// Like [`SCAN_INTERVAL_FACTOR`], for unchanged directories: a symlink's target appears without changing them.
const FORCED_SCAN_FACTOR: u32 = 1000;

/// Maximum number of changed paths remembered between polls.
const MAX_CHANGED_PATHS: usize = 1000;

/// Of the directories that have no log yet, this many are watched. Old kernels allow a user 8,192 watches.
const MAX_WATCHED_DIRS: usize = 4096;

/// How often a scan lists again after it has found new directories.
const MAX_RELISTINGS: usize = 8;

/// Number of scans that index all paths after a rename. A single scan may miss a file that is being moved.
const LISTINGS: u8 = 3;

/// How long a compressed file without content counts as being written.
const FIRST_BLOCK_TIMEOUT: Nanos = 5 * SECOND;

/// Discovery state of a source.
#[derive(Default)]
pub(super) struct Discovery {
    /// Skip the existing content of files that have no saved position at startup.
    from_now: bool,
    /// Time of the previous run's last read or, failing that, its start.
    last_run: Option<Nanos>,
    /// Paths with saved positions.
    saved: HashSet<PathBuf>,
    /// Startup is complete: all saved partitions are open.
    started: bool,
    /// Paths whose file is read under another name.
    aliases: HashMap<PathBuf, FileId>,
    /// Paths that were written to and have no partition.
    changed: Vec<PathBuf>,
    /// Earliest time of the next full scan, unless a matching path changes.
    next_scan: Option<Instant>,
    /// Time from which a scan runs even if no directory has changed.
    forced_scan: Option<Instant>,
    /// Remaining scans that index all paths, to find files moved to other directories.
    listings: u8,
    /// Earliest time at which a missing file causes all paths to be indexed again.
    next_index: Option<Instant>,
    /// End time, by key, of partitions whose files were removed.
    removed: HashMap<String, Instant>,
}

impl Discovery {
    /// Records a path that was written to.
    pub(super) fn record_change(&mut self, path: &Path) {
        if self.changed.len() < MAX_CHANGED_PATHS && !self.aliases.contains_key(path) {
            self.changed.push(path.to_owned());
        }
    }

    /// When the changed paths are looked at, if there are any.
    pub(super) fn next_look(&self) -> Option<Instant> {
        if self.changed.is_empty() { None } else { self.next_scan }
    }

    /// Records ended partitions whose files were removed.
    pub(super) fn record_ended<'a>(&mut self, tails: impl Iterator<Item = &'a Tail>, cx: &TailContext<'_>) {
        let removed = tails.filter(|tail| !tail.target.tracks_streams && tail.is_removed(cx));
        self.removed.extend(removed.map(|tail| (tail.target.key.to_string(), cx.clock.now())));
    }
}

/// Reports the logs that were removed while mcpp was stopped. There may be thousands, so they share a message.
fn report_removed(logs: &[FileTarget], cx: &TailContext<'_>) {
    let Some((first, others)) = logs.split_first() else { return };
    first.report_suspected_gap(Suspicion::Removed, cx.sender.progress());
    for log in others {
        cx.sender.progress().read.record_gap(GapCause::SuspectedRotation, &log.name);
    }
    if !others.is_empty() {
        tracing::warn!("the same applies to {}", count(others.len() as u64, "other file"));
    }
}

/// The contents of a directory.
struct DirListing {
    inodes: HashMap<u64, PathBuf>,
    /// Possible names of the files before rotation.
    original_names: HashSet<String>,
}

impl DirListing {
    fn read(dir: &Path) -> DirListing {
        let mut listing = DirListing { inodes: HashMap::new(), original_names: HashSet::new() };
        for entry in fs::read_dir(dir).into_iter().flatten().flatten() {
            let name = |path: PathBuf| path.file_name()?.to_str().map(str::to_owned);
            let path = entry.path();
            listing.inodes.insert(entry.ino(), path.clone());
            let before = [
                rotated_files::original_path(&path).and_then(name),
                rotated_files::uncompressed_path(&path).and_then(name),
            ];
            listing.original_names.extend(before.into_iter().flatten());
            listing
                .original_names
                .extend(entry.file_name().to_str().and_then(rotated_files::guess_original_name));
        }
        listing
    }

    /// Whether no entry can be the file of a position saved for `path`.
    fn lacks(&self, position: &FilePosition, path: &Path) -> bool {
        let name = path.file_name().and_then(|name| name.to_str()).unwrap_or_default();
        // A new file may have the inode of a removed one.
        let same = self.inodes.get(&position.inode).and_then(|path| fs::metadata(path).ok());
        !same.is_some_and(|metadata| position.is_same_file(&metadata)) && !self.original_names.contains(name)
    }
}

/// The tails by the fingerprint of their file. Built on demand, and valid for one scan.
#[derive(Default)]
struct FingerprintIndex {
    tails: HashMap<Fingerprint, Vec<usize>>,
    /// The lengths that the fingerprints cover.
    lengths: HashSet<usize>,
    /// Number of indexed tails.
    indexed: usize,
    /// A tail that is left out.
    except: Option<usize>,
}

impl FingerprintIndex {
    /// Whether compressed content that starts with `head` is a copy of one of the logs.
    fn has_original(&mut self, slots: &[TailSlot], head: &[u8]) -> bool {
        for (at, slot) in slots.iter().enumerate().skip(self.indexed) {
            if let Some(fingerprint) = slot.tail.fingerprint().filter(|_| self.except != Some(at)) {
                self.lengths.insert(fingerprint.len());
                self.tails.entry(fingerprint).or_default().push(at);
            }
        }
        self.indexed = slots.len();
        let similar = |length: &usize| self.tails.get(&Fingerprint::from_head(head.get(..*length)?));
        self.lengths.iter().filter_map(similar).flatten().any(|at| slots[*at].tail.is_compressed_as(head))
    }
}

impl FileServer {
    /// Opens the saved partitions and the currently existing files.
    pub(super) fn start(&mut self, cx: &TailContext<'_>, from_now: bool) {
        self.discovery.from_now = from_now;
        self.discovery.last_run = from_now.then(|| cx.sender.record_start()).flatten();
        self.open_saved_first(cx);
        self.discovery.from_now = false;
    }

    /// Opens the partitions that have a saved position, and then the other files.
    fn open_saved_first(&mut self, cx: &TailContext<'_>) {
        let keys = cx.sender.unclaimed();
        let saved_position = |key: &String| serde_json::from_value::<FilePosition>(cx.sender.peek(key)?).ok();
        self.discovery.started = false;
        for position in keys.iter().filter_map(saved_position) {
            self.discovery.last_run = self.discovery.last_run.max(Some(position.at));
            self.discovery.saved.insert(position.path.to_path_buf());
        }
        // Open saved partitions first: their files may have been renamed or compressed since.
        if !keys.is_empty() {
            cx.known_paths.refresh(&self.provider.paths());
            self.discovery.listings = LISTINGS;
            let moved = self.reserve_moved(cx, &keys);
            self.scan(cx, true);
            self.reclaim(cx);
            let open: HashSet<&str> = self.tails.iter().map(|slot| &*slot.tail.target.key).collect();
            let unused = moved.iter().filter(|(_, key)| !open.contains(key.as_str()));
            unused.for_each(|(id, key)| cx.owners.release(*id, key));
        }
        self.scan(cx, false);
        self.discovery.started = true;
        self.discovery.saved = HashSet::new();
    }

    /// Assigns each renamed or moved file to the partition that read it, before another one opens it under its new
    /// path.
    fn reserve_moved(&self, cx: &TailContext<'_>, keys: &[String]) -> Vec<(FileId, String)> {
        let saved_position = |key: &String| serde_json::from_value::<FilePosition>(cx.sender.peek(key)?).ok();
        let mut positions: Vec<_> = keys.iter().filter_map(|key| Some((key, saved_position(key)?))).collect();
        positions.shared_sort_by_key(|(key, _)| parent_key(key).is_some());
        let is_at_path = |place: &FilePosition| {
            fs::metadata(&place.path).is_ok_and(|metadata| place.is_same_file(&metadata))
        };
        let at_path = positions.iter().filter(|(_, position)| is_at_path(position));
        let mut taken: HashSet<FileId> =
            at_path.filter_map(|(_, position)| FileId::from_path(&position.path)).collect();
        let mut moved = Vec::new();
        for (key, position) in positions.into_iter().take_while(|_| !self.is_stopping()) {
            // A renamed-file partition continues where its parent partition stops.
            if let Some(id) = resume::moved_file(&position, &cx.known_paths)
                && tail::handover_offset(key, &position, cx).is_none()
                && taken.insert(id)
            {
                cx.owners.transfer(id, &key.as_str().into());
                moved.push((id, key.clone()));
            }
        }
        moved
    }

    /// Opens new files before the next poll, by which they may be gone.
    pub(super) fn discover_notified(&mut self, cx: &TailContext<'_>) {
        if self.discovery.next_scan.is_some_and(|due| cx.clock.now() < due) {
            return;
        }
        let mut changed = std::mem::take(&mut self.discovery.changed);
        changed.retain(|path| self.may_lead_to_log(path) && path.exists());
        self.discovery.changed = changed;
        if !self.discovery.changed.is_empty() {
            self.discover(cx);
        }
    }

    /// Scans for new paths, rate-limited by the cost of a scan.
    pub(super) fn discover(&mut self, cx: &TailContext<'_>) {
        let noted = std::mem::take(&mut self.discovery.changed);
        let begun = cx.clock.now();
        let is_due = self.discovery.next_scan.is_none_or(|due| begun >= due);
        let is_notified = noted.iter().any(|path| self.may_lead_to_log(path));
        if !is_due && !is_notified {
            return;
        }
        let may_skip = !is_notified
            && self.discovery.listings == 0
            && self.tails.len() > MANY_FILES
            && self.discovery.forced_scan.is_some_and(|due| begun < due);
        if may_skip && self.provider.is_unchanged() {
            self.discovery.next_scan = Some(begun + (cx.clock.now() - begun) * STAMP_INTERVAL_FACTOR);
            return;
        }
        let known = self.tails.len();
        self.scan(cx, false);
        self.discovery.next_scan = Some(begun + (cx.clock.now() - begun) * SCAN_INTERVAL_FACTOR);
        self.discovery.forced_scan = Some(begun + (cx.clock.now() - begun) * FORCED_SCAN_FACTOR);
        self.prepare_new(known, cx);
    }

    /// Opens the partitions of the tails from `first` on, so that one checkpoint saves all their start positions.
    pub(super) fn prepare_new(&mut self, first: usize, cx: &TailContext<'_>) {
        let new = self.tails[first..].iter_mut().filter(|slot| slot.tail.is_new());
        for slot in new.take_while(|_| !self.last_read.is_over(&self.shutdown)) {
            slot.tail.prepare_late(cx);
            if slot.should_park(&self.limits) {
                slot.tail.park();
            }
        }
    }

    /// Lists the paths, and watches every directory in which another can appear. A file may be gone by the next poll.
    fn list_and_watch(&mut self) -> Vec<PathBuf> {
        let mut paths = self.provider.paths();
        if !self.watcher.has_notifications() {
            return paths;
        }

        for _ in 0..MAX_RELISTINGS {
            let mut has_new_watch = false;
            for dir in self.provider.dirs().into_iter().take(MAX_WATCHED_DIRS) {
                if !self.watcher.is_watching(dir) && fs::read_dir(dir).is_ok() {
                    self.watcher.watch_dir(dir);
                    has_new_watch = true;
                }
            }
            if !has_new_watch {
                break;
            }
            // What appeared between the listing and the watch has caused no notification.
            paths = self.provider.paths();
        }
        paths
    }

    /// Reports the logs that came and went before they were opened.
    pub(super) fn report_unseen(&self, cx: &TailContext<'_>) {
        for path in self.watcher.take_removed() {
            // A tail that has had a file reports its own gaps.
            let tail = self.paths.get(path.as_path()).or_else(|| self.targets.get(&path));
            let was_opened = tail.is_some_and(|at| self.tails[*at].tail.last_file().is_some());
            let is_log = self.provider.matches_path(&path) && self.original_path(&path, &[], cx).is_none();
            if is_log && !was_opened {
                let name = path.to_string_lossy();
                cx.sender.progress().read.record_gap(GapCause::Rotation, &name);
                tracing::warn!(path = %name, "a file was removed before it could be read");
            }
        }
    }

    /// Whether a changed path may be a new log, or a directory that will have one.
    fn may_lead_to_log(&self, path: &Path) -> bool {
        self.provider.matches_path(path) || path.is_dir()
    }

    /// Creates partitions for new paths. With `saved_only`, only for paths that have a saved position.
    pub(super) fn scan(&mut self, cx: &TailContext<'_>, saved_only: bool) {
        dir_index::clear_cache();
        let all = self.list_and_watch();
        if self.discovery.started && self.has_returned_folder() {
            return self.open_saved_first(cx);
        }
        self.discovery.aliases.retain(|path, _| all.binary_search(path).is_ok());
        if self.discovery.started && self.discovery.listings > 0 {
            self.discovery.listings -= 1;
            self.locate_renamed(&all, cx);
        }
        let (mut new, mut rotated) = self.group(&all, cx);
        new.retain(|path| !saved_only || self.discovery.saved.contains(path));
        new.shared_sort_by_key(|path| path.is_symlink());
        let (mut at_paths, mut fingerprints) = (None, FingerprintIndex::default());
        for path in new {
            if self.is_stopping() {
                return;
            }
            let metadata = fs::metadata(&path).ok();
            let id = metadata.as_ref().map(FileId::from_metadata);
            if id.is_some() && self.discovery.aliases.get(&path) == id.as_ref() {
                continue;
            }
            let (mut backlog, mut numbered) =
                rotated_files::select(&path, rotated.remove(&path).unwrap_or_default());
            backlog.append(&mut numbered);
            let owner = id.and_then(|id| cx.owners.owner(id));
            if let Some((id, owner)) = id.zip(owner.as_ref()).filter(|_| self.discovery.started) {
                self.add_alias(&path, id, owner, cx);
                continue;
            }
            let Some(target) = self.provider.describe(&path, backlog) else { continue };
            if let Some(id) = id.filter(|_| !target.tracks_streams && !cx.sender.has_saved(&target.key)) {
                if let Some(owner) = &owner {
                    self.add_alias(&path, id, owner, cx);
                    continue;
                }
                // Another path points to this file, and its partition will open it.
                let at_paths = at_paths.get_or_insert_with(|| self.files_at_paths());
                if at_paths.contains(&id) || self.is_copy(&path, &mut fingerprints, cx) {
                    continue;
                }
            }
            // A renamed file that is being compressed.
            let mut rotated = target.backlog.iter().flatten();
            if metadata.is_none()
                && !target.tracks_streams
                && rotated.any(|path| self.is_compressed_copy(path, &mut fingerprints, cx))
            {
                continue;
            }
            self.open(target, metadata.as_ref(), cx);
        }
        self.watcher
            .note_skipped(|path| all.binary_search(path).is_ok() && !self.paths.contains_key(path.as_path()));
        if cx.owners.len() > 2 * self.tails.len() + MAX_CHANGED_PATHS {
            let existing = self.provider.paths();
            cx.owners.sweep(&existing.iter().filter_map(|path| FileId::from_path(path)).collect());
        }
    }

    /// Returns the active log paths among `all` that have no tail, and the rotated files by original path.
    fn group(&self, all: &[PathBuf], cx: &TailContext<'_>) -> (Vec<PathBuf>, HashMap<PathBuf, Vec<PathBuf>>) {
        let mut rotated: HashMap<PathBuf, Vec<PathBuf>> = HashMap::new();
        let mut bases = Vec::new();
        for path in all {
            match self.original_path(path, all, cx) {
                Some(origin) => rotated.entry(origin).or_default().push(path.clone()),
                None => bases.push(path),
            }
        }
        // The path itself is missing for a moment while it is rotated.
        let missing = rotated.keys().filter(|origin| bases.binary_search(origin).is_err());
        let new =
            bases.iter().copied().chain(missing).filter(|path| !self.paths.contains_key(path.as_path()));
        (new.cloned().collect(), rotated)
    }

    /// The original path of a rotated file.
    fn original_path(&self, path: &Path, all: &[PathBuf], cx: &TailContext<'_>) -> Option<PathBuf> {
        if let Some(origin) =
            rotated_files::original_path(path).filter(|origin| self.provider.matches_path(origin))
        {
            return Some(origin);
        }
        // A compressed file is a separate log if it has no plain counterpart, or if it was read as one before.
        let origin = rotated_files::uncompressed_path(path)?;
        let is_read = |path: &Path| self.paths.contains_key(path) || self.discovery.saved.contains(path);
        let is_own = is_read(path) || cx.sender.has_saved(&path.to_string_lossy());
        (!is_own && (is_read(&origin) || all.binary_search(&origin).is_ok())).then_some(origin)
    }

    /// Records `path` as an alias of a file that is already read. A renamed file is then followed under this name.
    fn add_alias(&mut self, path: &Path, id: FileId, owner: &str, cx: &TailContext<'_>) {
        if let Some(&at) = self.unpinned.iter().find(|at| *self.tails[**at].tail.target.key == *owner) {
            self.pin(at, cx);
        }
        self.discovery.aliases.insert(path.to_owned(), id);
    }

    /// The files at the paths of all partitions.
    fn files_at_paths(&self) -> HashSet<FileId> {
        if !self.discovery.started {
            return HashSet::new();
        }
        self.paths.keys().filter_map(|path| FileId::from_path(path)).collect()
    }

    /// Whether a file is a copy of a log being read, as copytruncate rotation creates.
    fn is_copy(&self, path: &Path, fingerprints: &mut FingerprintIndex, cx: &TailContext<'_>) -> bool {
        if rotated_files::uncompressed_path(path).is_some() {
            return self.is_compressed_copy(path, fingerprints, cx);
        }
        let before = path.file_name().and_then(|name| rotated_files::guess_original_name(name.to_str()?));
        let at = before.and_then(|before| self.paths.get(path.with_file_name(before).as_path()));
        at.is_some_and(|at| self.tails[*at].tail.is_copied_to(path, cx))
    }

    /// Whether a compressed file is a copy of a log that is still being read. Once that partition finishes its file,
    /// the copy is read from the final position.
    fn is_compressed_copy(
        &self,
        path: &Path,
        fingerprints: &mut FingerprintIndex,
        cx: &TailContext<'_>,
    ) -> bool {
        if rotated_files::uncompressed_path(path).is_none() {
            return false;
        }
        let Ok(mut file) = cx.known_paths.open(path) else { return false };
        if cx.owners.position_in_copy(&mut file).is_ok_and(|left| left.is_some()) {
            return false;
        }
        let head = unwritten_zeros::head(&mut file, FINGERPRINT_LEN).unwrap_or_default();
        if head.is_empty() {
            // The compressor has created the file, but not written its first block.
            return self.discovery.started
                && cx.clock.unix_now().saturating_sub(file.modified()) < FIRST_BLOCK_TIMEOUT;
        }
        fingerprints.has_original(&self.tails, &head)
    }

    /// Whether a rotation has replaced the compressed file of tail `at` with a copy of a log that is still being read.
    pub(super) fn waits_for_original(&self, at: usize, cx: &TailContext<'_>) -> bool {
        let tail = &self.tails[at].tail;
        let path = &tail.target.path;
        !cx.once
            && tail.may_switch_files()
            && rotated_files::uncompressed_path(path).is_some()
            && FileId::from_path(path)
                .is_some_and(|id| Some(id) != tail.last_file() && cx.owners.owner(id).is_none())
            && self.is_compressed_copy(
                path,
                &mut FingerprintIndex { except: Some(at), ..FingerprintIndex::default() },
                cx,
            )
    }

    fn open(&mut self, target: FileTarget, metadata: Option<&fs::Metadata>, cx: &TailContext<'_>) {
        if self.discovery.removed.remove(&*target.key).is_some() {
            cx.sender.forget(&target.key);
        }
        // Do not skip files created since the last run.
        let is_new = || {
            let created =
                metadata.and_then(|metadata| i64::try_from(FileId::from_metadata(metadata).created).ok());
            self.discovery.last_run.zip(created).is_some_and(|(last, created)| created > last)
        };
        let container = target.container.as_ref().filter(|_| target.tracks_streams);
        let from_now = self.discovery.from_now && !container.map_or_else(is_new, |log| log.starts_by_time);
        let mut tail = Tail::new(target, cx, from_now);
        let had_files = tail.has_files();
        tail.claim_files(cx);
        // Other partitions own all of its files. A later scan picks up any new rotated files.
        if had_files && !tail.has_files() && metadata.is_none() && tail.is_new() {
            return;
        }
        self.add(tail);
    }

    /// Opens saved partitions whose path is missing: the unread rest may be in a rotated file.
    fn reclaim(&mut self, cx: &TailContext<'_>) {
        let mut listings: HashMap<PathBuf, DirListing> = HashMap::new();
        let mut removed = Vec::new();
        // Renamed-file partitions come last, because their parents need their saved start offsets.
        let mut keys = cx.sender.unclaimed();
        keys.shared_sort_by_key(|key| parent_key(key).is_some());
        for key in keys {
            if self.is_stopping() {
                break;
            }
            let Some(position) = cx.sender.peek(&key) else { continue };
            let Some(path) = FilePosition::path_of(&position) else { continue };
            let parent = parent_key(&key);
            if parent.is_none() && self.paths.contains_key(path.as_path()) {
                continue;
            }
            // A log that the patterns no longer select keeps its position, and is not read.
            if !self.provider.matches_path(&path) && path.exists() {
                continue;
            }
            let target = self.provider.describe(&path, Vec::new());
            let Some(target) = target.filter(|target| &*target.key == parent.unwrap_or(&key)) else {
                continue;
            };
            let target = FileTarget { key: key.as_str().into(), ..target };
            let place = serde_json::from_value::<FilePosition>(position).ok();
            let place = place.filter(|_| !target.tracks_streams);
            let may_return =
                |place: &&FilePosition| !place.ended && cx.known_paths.path_of_position(place).is_none();
            if place.as_ref().filter(may_return).is_some_and(|place| self.waits_for_folder(place)) {
                continue;
            }
            if let Some(place) = place.filter(|_| !cx.sender.has_pending(&key)) {
                let dir = rotated_files::parent_dir(&path).to_owned();
                let listing = listings.entry(dir).or_insert_with_key(|directory| DirListing::read(directory));
                let is_alone = parent.is_some() || fs::symlink_metadata(&path).is_err();
                if is_alone
                    && listing.lacks(&place, &path)
                    && cx.known_paths.path_of_position(&place).is_none()
                {
                    let unread = place.size.saturating_sub(place.offset);
                    let is_lost = !cx.resume_in_compressed_copy(&place);
                    // The source of a container's log reports the container's removal.
                    let may_have_grown = !place.ended && parent.is_none() && target.container.is_none();
                    if is_lost && unread > 0 {
                        let gap = Gap::new(unread, place.streams.as_deref(), &VecDeque::new());
                        target.report_gap(gap, place.offset, cx.sender.progress());
                    } else if is_lost && may_have_grown && self.provider.matches_path(&path) {
                        removed.push(target);
                    }
                    cx.sender.forget(&key);
                    continue;
                }
            }
            if parent.is_some() {
                let renamed = Tail::resume_renamed(target, cx);
                let Some(mut renamed) = renamed else { continue };
                renamed.claim_files(cx);
                // Without files, the parent partition had not handed the file over yet and reads the rest itself.
                if renamed.has_files() { self.add(renamed) } else { cx.sender.forget(&key) }
            } else {
                self.open(target, None, cx);
            }
        }
        report_removed(&removed, cx);
    }

    /// Keeps a renamed file open alongside its successor, if the patterns match it or the limit allows.
    pub(super) fn add_renamed(&mut self, mut renamed: Tail, cx: &TailContext<'_>) {
        let path = renamed.new_path(cx);
        if path.as_ref().is_some_and(|path| self.is_followed(path, &renamed, cx)) {
            renamed.pin(cx);
        } else if path.is_some() && self.count_unpinned() >= MAX_RENAMED_FILES {
            renamed.end(cx);
            return;
        }
        self.renamed.extend(path.map(|path| (path, self.tails.len())));
        self.add(renamed);
        // The file may also appear under other names or in other directories.
        self.discovery.aliases.clear();
        self.discovery.next_scan = None;
        self.discovery.listings = LISTINGS;
    }

    /// Whether the patterns match a renamed file's new path, other than as a rotated file of its parent.
    fn is_followed(&self, path: &Path, renamed: &Tail, cx: &TailContext<'_>) -> bool {
        let own = Some(&*renamed.target.path);
        self.provider.matches_path(path) && self.original_path(path, &[], cx).as_deref() != own
    }

    /// Number of open renamed files that the patterns do not match.
    fn count_unpinned(&mut self) -> usize {
        self.unpinned.retain(|at| !self.tails[*at].has_ended() && !self.tails[*at].tail.is_pinned());
        self.unpinned.len()
    }

    /// At shutdown, saves the positions of renamed files, so that the next run reads their late writes.
    pub(super) fn save_renamed(&mut self, cx: &TailContext<'_>) {
        for &at in &self.unpinned {
            let slot = &mut self.tails[at];
            if !slot.has_ended() && !slot.tail.is_open() && !slot.tail.target.tracks_streams {
                slot.tail.pin(cx);
            }
        }
    }

    /// At shutdown, saves the positions of the compressed copies that no scan has found yet. The positions of finished files
    /// are only in memory, so the next run would take the copies for new logs.
    pub(super) fn save_copies(&mut self, cx: &TailContext<'_>) {
        if cx.once || !cx.owners.has_finished() {
            return;
        }
        let all = self.provider.paths();
        for path in
            self.group(&all, cx).0.into_iter().filter(|path| rotated_files::uncompressed_path(path).is_some())
        {
            let read = cx.known_paths.open(&path).and_then(|mut file| cx.owners.position_in_copy(&mut file));
            if read.is_ok_and(|position| position.is_some())
                && FileId::from_path(&path).is_some_and(|id| cx.owners.owner(id).is_none())
                && let Some(target) = self.provider.describe(&path, Vec::new())
            {
                let known = self.tails.len();
                self.open(target, fs::metadata(&path).ok().as_ref(), cx);
                for slot in &mut self.tails[known..] {
                    slot.tail.prepare_late(cx);
                    slot.tail.park();
                }
            }
        }
    }

    fn pin(&mut self, at: usize, cx: &TailContext<'_>) {
        self.tails[at].tail.pin(cx);
        self.wake(at);
    }

    /// Indexes all paths if the closed file of tail `at` may have moved to another directory.
    pub(super) fn locate_closed(&mut self, at: usize, cx: &TailContext<'_>) {
        let begun = cx.clock.now();
        if self.discovery.next_index.is_none_or(|due| begun >= due) && self.tails[at].tail.has_lost_file(cx) {
            cx.known_paths.refresh(&self.provider.paths());
            self.discovery.next_index = Some(begun + (cx.clock.now() - begun) * SCAN_INTERVAL_FACTOR);
        }
    }

    /// Pins renamed files found in other directories, and closes the others if there are too many.
    fn locate_renamed(&mut self, all: &[PathBuf], cx: &TailContext<'_>) {
        if self.count_unpinned() == 0 {
            return;
        }
        cx.known_paths.refresh(all);
        for at in self.unpinned.clone() {
            let tail = &self.tails[at].tail;
            let path = tail.new_path(cx);
            if path.is_some_and(|path| self.is_followed(&path, tail, cx)) {
                self.pin(at, cx);
            } else if self.discovery.listings == 0 && self.count_unpinned() > MAX_RENAMED_FILES {
                self.tails[at].tail.end(cx);
                self.tails[at].state = SlotState::Ended;
                self.has_ended = true;
            }
        }
    }

    /// Drops the positions of removed files after the retention period.
    pub(super) fn expire_positions(&mut self, cx: &TailContext<'_>) {
        self.discovery.removed.retain(|key, since| {
            let is_expired = cx.clock.now() - *since >= POSITION_RETENTION;
            if is_expired {
                cx.sender.forget(key);
            }
            !is_expired
        });
    }
}
