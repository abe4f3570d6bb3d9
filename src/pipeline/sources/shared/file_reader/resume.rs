//! Locates the file that contains a saved position, and the files that follow it.

use std::collections::{HashSet, VecDeque};
use std::fs;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use super::dir_index::{DirIndex, Freshness};
use super::file_position::{FileId, FilePosition, has_time};
use super::known_paths::KnownPaths;
use super::text_file::TextFile;
use super::{FINGERPRINT_LEN, PRECEDING_LEN, rotated_files, unwritten_zeros};
use crate::base::event::time::MAX_MTIME_LAG;
use crate::base::event::{Nanos, SECOND};
use crate::base::sorting::SharedSort as _;
use crate::pipeline::sources::shared::dir_stamp::DirStamp;

/// A file to be read.
#[derive(Debug)]
pub(super) struct PendingFile {
    pub(super) path: PathBuf,
    pub(super) start: StartAt,
    /// The file found at `path`; a rotation may have moved it since.
    pub(super) id: Option<FileId>,
}

impl PendingFile {
    /// Refers to whichever file is at `path` when it is opened.
    pub(super) fn new(path: &Path, start: StartAt) -> PendingFile {
        PendingFile { path: path.to_owned(), start, id: None }
    }

    /// Continues at a position in the file `id`, which was last seen at `path`. It may be a copy of the position's file.
    pub(super) fn at(path: PathBuf, id: FileId, position: FilePosition) -> PendingFile {
        let position = FilePosition { inode: id.inode, ..position };
        PendingFile { path, start: StartAt::Position(Box::new(position)), id: Some(id) }
    }
}

/// A path and the file found there.
type FoundFile = (PathBuf, FileId);

/// Maximum number of rescans while a rotation is moving files.
const MAX_RESCANS: usize = 20;

/// The longest tick of the kernel's clock for modification times.
pub(super) const MTIME_SLACK: Nanos = SECOND / 100;

/// Start offset in a file.
#[derive(Debug)]
pub(super) enum StartAt {
    Zero,
    /// After the last complete line.
    End,
    Position(Box<FilePosition>),
}

/// Result of locating a saved position.
pub(super) struct ResumedFiles {
    pub(super) files: VecDeque<PendingFile>,
    /// Reading resumes exactly at the position.
    pub(super) exact: bool,
    /// If the file was not found: a lower bound on the bytes lost.
    pub(super) lost_bytes: Option<u64>,
}

/// Lists the rotated files of a path, oldest first, then the path itself. Rescans until the list is stable, because a
/// rotation in progress could duplicate or hide a file.
pub(super) fn stable_listing(path: &Path) -> Vec<FoundFile> {
    stable_listing_as_of(path, Freshness::Current)
}

fn stable_listing_as_of(path: &Path, freshness: Freshness) -> Vec<FoundFile> {
    let is_quiet = |name: &PathBuf| DirStamp::read(rotated_files::parent_dir(name)).was_quiet_for(SECOND);
    let look = || -> Vec<FoundFile> {
        let mut paths = rotated_files::list_as_of(path, freshness);
        paths.push(path.to_owned());
        paths.into_iter().filter_map(|path| FileId::from_path(&path).map(|id| (path, id))).collect()
    };
    let mut last = look();
    for _ in 0..MAX_RESCANS {
        let again = look();
        // An empty list or a quiet directory also means that no rotation is in progress.
        let is_complete = again.last().is_none_or(|(last, _)| last == path);
        if again == last && (is_complete || rotated_files::link_chain(path).iter().all(is_quiet)) {
            break;
        }
        std::thread::sleep(Duration::from_millis(1));
        last = again;
    }
    last
}

fn from_zero(files: &[FoundFile]) -> VecDeque<PendingFile> {
    files
        .iter()
        .map(|(path, id)| PendingFile { path: path.clone(), start: StartAt::Zero, id: Some(*id) })
        .collect()
}

/// Opens a pending file, even if it has since moved within the directory of `path` or to another known path.
pub(super) fn open(pending: &PendingFile, path: &Path, known_paths: &KnownPaths) -> io::Result<TextFile> {
    let Some(id) = pending.id else { return known_paths.open(&pending.path) };
    let is_expected =
        |file: &TextFile| file.metadata().is_ok_and(|metadata| FileId::from_metadata(&metadata) == id);
    let mut first = known_paths.open(&pending.path);
    for _ in 0..MAX_RESCANS {
        match first {
            Ok(file) if is_expected(&file) => return Ok(file),
            Err(cause) if cause.kind() != io::ErrorKind::NotFound => return Err(cause),
            _ => {}
        }
        let known =
            stable_listing(path).into_iter().find(|(_, candidate)| *candidate == id).map(|(path, _)| path);
        let Some(now) = known.or_else(|| path_of(id, path, known_paths)) else { break };
        first = known_paths.open(&now);
    }
    Err(io::ErrorKind::NotFound.into())
}

/// The current path of a file, under any name in the directory of `path` or among `known_paths`.
pub(super) fn path_of(id: FileId, path: &Path, known_paths: &KnownPaths) -> Option<PathBuf> {
    let mut found = candidates(path, id.inode).into_iter();
    found.find(|path| FileId::from_path(path) == Some(id)).or_else(|| known_paths.path_of(id))
}

/// The files next to `path` and its symlink targets that have this inode, or a name that derives from the log's.
fn candidates(path: &Path, inode: u64) -> Vec<PathBuf> {
    let mut found = Vec::new();
    for link in rotated_files::link_chain(path) {
        let (Some(name), Some(stem)) = (link.file_name(), link.file_stem()) else { continue };
        let dir = rotated_files::parent_dir(&link);
        let index = DirIndex::read(dir, name, Freshness::Current);
        let derived = index.with_prefix(stem).filter(|other| {
            other.to_str().and_then(rotated_files::guess_original_name).is_some_and(|before| *name == *before)
        });
        found.extend(index.with_inode(inode).chain(derived).map(|other| dir.join(other)));
    }
    found
}

/// The files of a partition that was never read.
pub(super) fn initial_files(
    active: &Path,
    backlog: Option<&[PathBuf]>,
    from_now: bool,
) -> VecDeque<PendingFile> {
    // Avoid listing a large directory once per file.
    let is_alone = from_now || backlog.is_some_and(<[_]>::is_empty);
    let (mut files, at_path) = if is_alone {
        (Vec::new(), FileId::from_path(active).map(|id| (active.to_owned(), id)))
    } else {
        let mut files = stable_listing_as_of(active, Freshness::ThisScan);
        let at_path = files.pop_if(|(path, _)| *path == active);
        (files, at_path)
    };
    if let Some(backlog) = backlog {
        let backlog: HashSet<&PathBuf> = backlog.iter().collect();
        files.retain(|(path, _)| backlog.contains(path));
    }
    files.retain(|(file, _)| !is_compressed_copy(file, active));
    files.pop_if(|last| at_path.as_ref().is_some_and(|own| is_early_copy(last, own).unwrap_or(false)));
    let mut pending = from_zero(&files);
    let start = if from_now { StartAt::End } else { StartAt::Zero };
    // The active file may be missing, leaving only rotated ones.
    if pending.is_empty() || at_path.is_some() {
        pending.reserve_exact(1);
        pending.push_back(PendingFile { path: active.to_owned(), start, id: at_path.map(|(_, id)| id) });
    }
    pending
}

/// Maximum number of bytes compared between a compressed file and its presumed original.
const MAX_COMPARED_BYTES: u64 = 16 << 20;

/// Whether a file is a compressed copy of the still existing `path`.
fn is_compressed_copy(compressed: &Path, path: &Path) -> bool {
    if rotated_files::uncompressed_path(compressed).as_deref() != Some(path) {
        return false;
    }
    let (Ok(mut compressed), Ok(mut plain)) = (TextFile::open(compressed), TextFile::open(path)) else {
        return false;
    };
    let (mut at, mut copy, mut text) = (0, Vec::new(), Vec::new());
    while at < MAX_COMPARED_BYTES {
        match compressed.read_at(at, 64 * 1024, &mut copy) {
            Ok(0) => return at > 0,
            Ok(got) if plain.read_at(at, got, &mut text).is_ok() && text == copy => at += got as u64,
            _ => return false,
        }
    }
    true
}

/// How well a file matches a saved position.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum FileMatch {
    /// A different file with the same content.
    SameContent,
    /// The same file.
    SameFile,
}

/// Finds the file of a position, at `path` or after a rename, move or copy.
pub(super) fn locate(position: &FilePosition, path: &Path, known_paths: &KnownPaths) -> ResumedFiles {
    // Fast path: the file has not moved, so skip the directory listing.
    if let Some(id) = FileId::from_path(path)
        && matches!(match_file(position, &(path.to_owned(), id), known_paths), Ok(Some(FileMatch::SameFile)))
    {
        let files = VecDeque::from([PendingFile::at(path.to_owned(), id, position.clone())]);
        return ResumedFiles { files, exact: true, lost_bytes: None };
    }
    let (mut files, best) = find(position, path, known_paths);
    // A job may write the same few lines to a new file in each run.
    let is_new_log = |(found, id): &FoundFile| {
        let is_new_file = id.inode != position.inode || id.created as Nanos > position.at;
        found == path
            && is_new_file
            && !known_paths.is_restored(position)
            && is_ambiguous(position, path, known_paths)
    };
    if let Some((_, at)) = best.filter(|(_, at)| !is_new_log(&files[*at])) {
        return ResumedFiles { files: from_position(position, &files[at..]), exact: true, lost_bytes: None };
    }

    // Nothing identifies an empty file once it is compressed, so it is taken to be the first that is not older.
    let may_be_own = |file: &Path| is_later(position, file) || modified(file) == position.modified;
    let is_rotated =
        position.is_before_text() && files.iter().any(|(file, _)| file != path && may_be_own(file));
    // Files modified since the read hold newer data; older files were already read.
    files.retain(|(candidate, _)| candidate == path || is_later(position, candidate));
    let lost_bytes = (!is_rotated).then_some(position.size.saturating_sub(position.offset));
    ResumedFiles { files: following(&files), exact: false, lost_bytes }
}

/// Continues at a position in the first of `files`, and then reads the others.
fn from_position(position: &FilePosition, files: &[FoundFile]) -> VecDeque<PendingFile> {
    let (path, id) = files[0].clone();
    let mut pending = following(&files[1..]);
    pending.push_front(PendingFile::at(path, id, position.clone()));
    pending
}

/// Reads each of a log's latest files from its start. The last of them still has the text of a copy that was made for a
/// truncation which has not happened yet, so that copy is left out.
fn following(files: &[FoundFile]) -> VecDeque<PendingFile> {
    let mut pending = from_zero(files);
    if let [.., copy, original] = files
        && is_early_copy(copy, original).unwrap_or(false)
    {
        pending.remove(files.len() - 2);
    }
    pending
}

/// Whether a file is the start of another. Text without a time may just have been written twice.
fn is_early_copy((copy, copy_id): &FoundFile, (original, original_id): &FoundFile) -> io::Result<bool> {
    let (mut copy, mut original) = (TextFile::open(copy)?, TextFile::open(original)?);
    let head = copy.head(FINGERPRINT_LEN)?;
    if head.is_empty() {
        return Ok(copy_id.created > original_id.created);
    }
    if !has_time(&head) || !original.head(FINGERPRINT_LEN)?.starts_with(&head) {
        return Ok(false);
    }

    // The length of compressed text is unknown.
    let start =
        if copy.is_plain() { copy.metadata()?.size().saturating_sub(PRECEDING_LEN as u64) } else { 0 };
    let (mut copied, mut text) = (Vec::new(), Vec::new());
    let length = copy.read_at(start, PRECEDING_LEN, &mut copied)?;
    original.read_at(start, length, &mut text)?;
    Ok(copy.is_plain() && copied == text)
}

/// The files to read if a rotated file that was written after the read has the position's text.
pub(super) fn in_later_copy(
    position: &FilePosition,
    path: &Path,
    known_paths: &KnownPaths,
) -> Option<VecDeque<PendingFile>> {
    let files = stable_listing(path);
    let has_text = |file: &FoundFile| matches!(match_file(position, file, known_paths), Ok(Some(_)));
    let at = files.iter().position(|file| file.0 != path && is_later(position, &file.0) && has_text(file))?;
    let mut pending = from_zero(&files[at + 1..]);
    pending.push_front(PendingFile::at(files[at].0.clone(), files[at].1, position.clone()));
    Some(pending)
}

/// The files whose text was written after a position's file, and whether none can be missing between them and that.
pub(super) fn written_after(
    position: &FilePosition,
    path: &Path,
    known_paths: &KnownPaths,
) -> (VecDeque<PendingFile>, bool) {
    if !position.is_before_text() {
        let last_modified = if position.modified > 0 { position.modified } else { position.at };
        return successors(position, last_modified, path, known_paths);
    }
    let mut files = stable_listing(path);
    let listed = files.len();
    files.retain(|(file, id)| file == path || id.inode == position.inode || is_later(position, file));

    // The oldest file goes first, and a compressed one may be the position's own.
    let may_be_own = |(file, id): &FoundFile| {
        id.inode == position.inode && id.created as Nanos <= position.at || rotated_files::is_compressed(file)
    };
    let follows = files.len() < listed || files.len() < 2 || files.iter().any(may_be_own);
    (following(&files), follows)
}

/// If reading resumes in a file named like `app.2.log.gz`, adds the later files of that scheme. Those in `known_paths`
/// are read as logs of their own.
pub(super) fn insert_unmatched_rotations(
    files: &mut VecDeque<PendingFile>,
    path: &Path,
    known_paths: &KnownPaths,
) {
    let scheme = |file: &Path| {
        let plain = rotated_files::uncompressed_path(file).unwrap_or_else(|| file.to_owned());
        let name = plain.file_name().unwrap_or_default().to_string_lossy();
        let rest = name.replace(|c: char| c.is_ascii_digit(), "");
        let is_dated = name.len() - rest.len() >= "20260127".len();
        (rest, is_dated)
    };
    let Some(PendingFile { path: first, start: StartAt::Position(position), .. }) = files.front() else {
        return;
    };
    if first == path {
        return;
    }
    let is_later_rotation = |file: &PathBuf| {
        scheme(file) == scheme(first)
            && modified(file) > modified(first)
            && !rotated_files::uncompressed_path(file).is_some_and(|plain| plain.exists())
    };
    let mut later: Vec<FoundFile> = candidates(path, position.inode)
        .into_iter()
        .filter(is_later_rotation)
        .filter_map(|file| FileId::from_path(&file).map(|id| (file, id)))
        .filter(|(_, id)| {
            known_paths.path_of(*id).is_none() && files.iter().all(|queued| queued.id != Some(*id))
        })
        .collect();
    later.shared_sort_by_key(|(file, _)| (modified(file), file.clone()));
    later.dedup();
    from_zero(&later).into_iter().rev().for_each(|file| files.insert(1, file));
}

/// Returns the files of a path, oldest first, and the index of the one that matches the position.
fn find(
    position: &FilePosition,
    path: &Path,
    known_paths: &KnownPaths,
) -> (Vec<FoundFile>, Option<(FileMatch, usize)>) {
    let mut files = stable_listing(path);
    let mut best = best_match(position, &files, known_paths);
    for _ in 0..MAX_RESCANS {
        if best.is_ok() {
            break;
        }
        files = stable_listing(path);
        best = best_match(position, &files, known_paths);
    }
    let mut best = best.unwrap_or(None);
    // A file without a recognised rotation suffix is included only if it is the best match.
    if best.is_none_or(|(likeness, _)| likeness == FileMatch::SameContent)
        && let Some((likeness, file)) = find_renamed(position, path, known_paths)
            .into_iter()
            .chain(find_moved(position, known_paths))
            .max_by_key(|(likeness, _)| *likeness)
        && best.is_none_or(|(other, _)| likeness > other)
    {
        let written = modified(&file.0);
        let at = files.iter().position(|(other, _)| other == path || modified(other) > written);
        let at = at.unwrap_or(files.len());
        files.insert(at, file);
        best = Some((likeness, at));
    }
    (files, best)
}

/// Finds a position's file under another name in its directory: the same file, or a copy whose name derives from
/// `path`.
fn find_renamed(
    position: &FilePosition,
    path: &Path,
    known_paths: &KnownPaths,
) -> Option<(FileMatch, FoundFile)> {
    let links = rotated_files::link_chain(path);
    let mut copy = None;
    for found in candidates(path, position.inode) {
        if links.iter().any(|own| own.file_name() == found.file_name()) {
            continue;
        }
        let Some(id) = FileId::from_path(&found) else { continue };
        let file = (found, id);
        match match_file(position, &file, known_paths) {
            Ok(Some(FileMatch::SameFile)) => return Some((FileMatch::SameFile, file)),
            Ok(Some(FileMatch::SameContent))
                if is_written_since(position, &file.0) && !is_ambiguous(position, &file.0, known_paths) =>
            {
                copy = Some((FileMatch::SameContent, file));
            }
            _ => {}
        }
    }
    copy
}

/// Finds a position's file in any directory of the source, if its content still matches.
fn find_moved(position: &FilePosition, known_paths: &KnownPaths) -> Option<(FileMatch, FoundFile)> {
    let path = known_paths.path_of_position(position)?;
    let file = (path.clone(), FileId::from_path(&path)?);
    let likeness = match_file(position, &file, known_paths).ok().flatten();
    likeness.filter(|likeness| *likeness == FileMatch::SameFile).map(|likeness| (likeness, file))
}

/// The file of a saved position, if it was moved from its path.
pub(super) fn moved_file(position: &FilePosition, known_paths: &KnownPaths) -> Option<FileId> {
    let id = FileId::from_path(&known_paths.path_of_position(position)?)?;
    (FileId::from_path(&position.path) != Some(id) && find_moved(position, known_paths).is_some())
        .then_some(id)
}

/// Whether the file's content up to the position could be the start of any log.
fn is_ambiguous(position: &FilePosition, path: &Path, known_paths: &KnownPaths) -> bool {
    let head = known_paths.open(path).and_then(|mut file| unwritten_zeros::head(&mut file, FINGERPRINT_LEN));
    head.map_or(true, |head| position.is_ambiguous(&head))
}

/// A file was moved during the scan.
struct FileMoved;

/// Picks the best match for a position. Ties go to the first file modified at or after the read, because earlier files
/// were already read and later ones may merely start the same. Failing that, the newest file wins.
fn best_match(
    position: &FilePosition,
    files: &[FoundFile],
    known_paths: &KnownPaths,
) -> Result<Option<(FileMatch, usize)>, FileMoved> {
    let mut best: Option<(FileMatch, usize)> = None;
    for (at, file) in files.iter().enumerate() {
        let Some(likeness) = match_file(position, file, known_paths)? else { continue };
        let is_better = best.is_none_or(|(other, first)| {
            likeness > other || likeness == other && !is_written_since(position, &files[first].0)
        });
        if is_better {
            best = Some((likeness, at));
        }
    }
    Ok(best)
}

/// Whether a file was modified around or after the time the position was read.
fn is_written_since(position: &FilePosition, path: &Path) -> bool {
    modified(path) >= position.at.saturating_sub(MAX_MTIME_LAG)
}

/// Whether a file's text is newer than that of a position's file.
fn is_later(position: &FilePosition, path: &Path) -> bool {
    let written = modified(path);
    // Times in whole seconds do not show the order of two files.
    if position.modified == 0 || written % SECOND == 0 {
        return is_changed_after(position, written);
    }
    // A log's earlier files may have been written long after it was created empty.
    written > position.modified && (!position.is_before_text() || is_changed_after(position, written))
}

/// Whether a modification time is after the position's read. Allows for a clock tick, and for file systems that store
/// whole seconds.
pub(super) fn is_changed_after(position: &FilePosition, written: Nanos) -> bool {
    let slack = if written % SECOND == 0 { MAX_MTIME_LAG } else { MTIME_SLACK };
    written >= position.at.saturating_sub(slack)
}

fn match_file(
    position: &FilePosition,
    (path, id): &FoundFile,
    known_paths: &KnownPaths,
) -> Result<Option<FileMatch>, FileMoved> {
    let mut file = match known_paths.open(path) {
        Ok(file) => file,
        Err(cause) if cause.kind() == io::ErrorKind::NotFound => return Err(FileMoved),
        Err(_) => return Ok(None),
    };
    let Ok(metadata) = file.metadata() else { return Ok(None) };
    if FileId::from_metadata(&metadata) != *id {
        return Err(FileMoved);
    }
    let same = position.is_same_file(&metadata);
    if position.fingerprint.is_empty() {
        return Ok((same && position.offset == 0).then_some(FileMatch::SameFile));
    }
    let long_enough = file.needs_decoding() || metadata.size() >= position.offset;
    let starts = |file: &mut TextFile| {
        unwritten_zeros::head(file, FINGERPRINT_LEN)
            .is_ok_and(|head| position.fingerprint.is_prefix_of(&head))
    };
    if !long_enough || !starts(&mut file) || !position.preceding_bytes_match(&mut file).unwrap_or(false) {
        return Ok(None);
    }
    Ok(Some(if same { FileMatch::SameFile } else { FileMatch::SameContent }))
}

/// Returns the files written after a rotated file that was modified at `last_modified`, and whether that file still
/// exists directly before them.
pub(super) fn successors(
    position: &FilePosition,
    last_modified: Nanos,
    path: &Path,
    known_paths: &KnownPaths,
) -> (VecDeque<PendingFile>, bool) {
    let (mut files, own) = find(position, path, known_paths);
    if let Some((likeness, at)) = own {
        // Another file with the same initial content has replaced it.
        let replaced = likeness == FileMatch::SameContent && files[at].0 == path;
        files.drain(..at + usize::from(!replaced));
        let mut pending = following(&files);
        if replaced && !is_ambiguous(position, path, known_paths) {
            pending[0].start = StartAt::Position(Box::new(position.clone()));
        }
        return (pending, true);
    }
    files.retain(|(candidate, _)| candidate == path || modified(candidate) > last_modified);
    (following(&files), false)
}

pub(super) fn modified(path: &Path) -> Nanos {
    fs::metadata(path).map_or(0, |m| m.mtime().saturating_mul(SECOND).saturating_add(m.mtime_nsec()))
}
