//! Locates the file that contains a saved position, and the files that follow it.

use std::collections::VecDeque;
use std::fs;
use std::io;
use std::os::unix::fs::{DirEntryExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::time::Duration;

use super::file_position::{FileId, FilePosition, PRINT};
use super::file_server::FileTarget;
use super::known_paths::KnownPaths;
use super::rotated_files;
use super::text_file::TextFile;
use super::unwritten_zeros;
use crate::event::{Nanos, SECOND};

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
}

/// A path and the file found there.
type FoundFile = (PathBuf, FileId);

/// Maximum number of rescans while a rotation is moving files.
const LOOKS: usize = 20;

/// How far a modification time may lag behind the clock.
const TICK: Nanos = SECOND / 100;

/// Start offset in a file.
#[derive(Debug)]
pub(super) enum StartAt {
    Zero,
    /// After the last complete line.
    End,
    Place(Box<FilePosition>),
}

/// Result of locating a saved position.
pub(super) struct ResumedFiles {
    pub(super) files: VecDeque<PendingFile>,
    /// Reading resumes exactly at the position.
    pub(super) exact: bool,
    /// If the file was not found: a lower bound on the bytes lost.
    pub(super) gone: Option<u64>,
}

/// Lists the rotated files of a path, oldest first, then the path itself. Rescans until the list is stable, because a
/// rotation in progress could duplicate or hide a file.
pub(super) fn standing(path: &Path) -> Vec<FoundFile> {
    let look = || -> Vec<FoundFile> {
        let mut paths = rotated_files::beside(path);
        paths.push(path.to_owned());
        paths.into_iter().filter_map(|path| FileId::at(&path).map(|id| (path, id))).collect()
    };
    let mut last = look();
    for _ in 0..LOOKS {
        let again = look();
        // An empty list also means that no rotation is in progress.
        if again == last && again.last().is_none_or(|(last, _)| last == path) {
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
pub(super) fn open(pending: &PendingFile, path: &Path, names: &KnownPaths) -> io::Result<TextFile> {
    let Some(id) = pending.id else { return TextFile::open(&pending.path) };
    let is_it = |body: &TextFile| body.metadata().is_ok_and(|there| FileId::of(&there) == id);
    let mut first = TextFile::open(&pending.path);
    for _ in 0..LOOKS {
        match first {
            Ok(body) if is_it(&body) => return Ok(body),
            Err(cause) if cause.kind() != io::ErrorKind::NotFound => return Err(cause),
            _ => {}
        }
        let known = standing(path).into_iter().find(|(_, there)| *there == id).map(|(path, _)| path);
        let Some(now) = known.or_else(|| path_of(id, path, names)) else { break };
        first = TextFile::open(&now);
    }
    Err(io::ErrorKind::NotFound.into())
}

/// The current path of a file, under any name in the directory of `path` or among `known_paths`.
pub(super) fn path_of(id: FileId, path: &Path, names: &KnownPaths) -> Option<PathBuf> {
    let mut found = entries(path).filter(|entry| entry.ino() == id.inode).map(|entry| entry.path());
    found.find(|path| FileId::at(path) == Some(id)).or_else(|| names.path_of(id))
}

/// The entries of the directories of `path` and of its symlink targets.
fn entries(path: &Path) -> impl Iterator<Item = fs::DirEntry> {
    let mut folders: Vec<_> =
        rotated_files::names_of(path).iter().map(|name| rotated_files::folder_of(name).to_owned()).collect();
    folders.dedup();
    folders.into_iter().filter_map(|folder| fs::read_dir(folder).ok()).flatten().flatten()
}

/// The files of a partition that was never read.
pub(super) fn afresh(found: &FileTarget, from_now: bool) -> VecDeque<PendingFile> {
    // Avoid listing a large directory once per file.
    let is_alone = from_now || found.backlog.as_ref().is_some_and(Vec::is_empty);
    let (mut files, at_path) = if is_alone {
        (Vec::new(), FileId::at(&found.path).map(|id| (found.path.clone(), id)))
    } else {
        let mut files = standing(&found.path);
        let at_path = files.pop_if(|(path, _)| *path == found.path);
        (files, at_path)
    };
    if let Some(backlog) = &found.backlog {
        files.retain(|(path, _)| backlog.contains(path));
    }
    files.retain(|(file, _)| !is_packed_copy(file, &found.path));
    let mut pending = from_zero(&files);
    let start = if from_now { StartAt::End } else { StartAt::Zero };
    // The active file may be missing, leaving only rotated ones.
    if pending.is_empty() || at_path.is_some() {
        pending.push_back(PendingFile { path: found.path.clone(), start, id: at_path.map(|(_, id)| id) });
    }
    pending
}

/// Maximum number of bytes compared between a compressed file and its presumed original.
const COMPARED: u64 = 16 << 20;

/// Whether a file is a compressed copy of the still existing `path`.
fn is_packed_copy(packed: &Path, path: &Path) -> bool {
    if rotated_files::unpacked(packed).as_deref() != Some(path) {
        return false;
    }
    let (Ok(mut packed), Ok(mut plain)) = (TextFile::open(packed), TextFile::open(path)) else {
        return false;
    };
    let (mut at, mut copy, mut text) = (0, Vec::new(), Vec::new());
    while at < COMPARED {
        match packed.read_at(at, 64 * 1024, &mut copy) {
            Ok(0) => return at > 0,
            Ok(got) if plain.read_at(at, got, &mut text).is_ok() && text == copy => at += got as u64,
            _ => return false,
        }
    }
    true
}

/// How well a file matches a saved position.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Likeness {
    /// A different file with the same content.
    Text,
    /// The same file.
    Same,
}

/// Finds the file of a position, at `path` or after a rename, move or copy.
pub(super) fn locate(place: &FilePosition, path: &Path, names: &KnownPaths) -> ResumedFiles {
    // Fast path: the file has not moved, so skip the directory listing.
    if let Some(id) = FileId::at(path)
        && matches!(likeness(place, &(path.to_owned(), id)), Ok(Some(Likeness::Same)))
    {
        let start = StartAt::Place(Box::new(place.clone()));
        let files = VecDeque::from([PendingFile { path: path.to_owned(), start, id: Some(id) }]);
        return ResumedFiles { files, exact: true, gone: None };
    }
    let (mut files, best) = find(place, path, names);
    if let Some((_, at)) = best {
        let (path, id) = files[at].clone();
        let mut pending = from_zero(&files[at + 1..]);
        pending.push_front(PendingFile {
            path,
            start: StartAt::Place(Box::new(place.clone())),
            id: Some(id),
        });
        return ResumedFiles { files: pending, exact: true, gone: None };
    }
    let empty = place.fingerprint.is_empty() && place.offset == 0;
    let at_least = place.size.saturating_sub(place.offset);
    // Files modified since the read hold newer data; older files were already read.
    files.retain(|(candidate, _)| candidate == path || is_written_after(place, candidate));
    ResumedFiles { files: from_zero(&files), exact: false, gone: (!empty).then_some(at_least) }
}

/// Returns the files of a path, oldest first, and the index of the one that matches the position.
fn find(
    place: &FilePosition,
    path: &Path,
    names: &KnownPaths,
) -> (Vec<FoundFile>, Option<(Likeness, usize)>) {
    let mut files = standing(path);
    let mut best = best_of(place, &files);
    for _ in 0..LOOKS {
        if best.is_ok() {
            break;
        }
        files = standing(path);
        best = best_of(place, &files);
    }
    let mut best = best.unwrap_or(None);
    // A file without a recognised rotation suffix is included only if it is the best match.
    if best.is_none_or(|(likeness, _)| likeness == Likeness::Text)
        && let Some((likeness, file)) =
            renamed(place, path).into_iter().chain(moved(place, names)).max_by_key(|(likeness, _)| *likeness)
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
fn renamed(place: &FilePosition, path: &Path) -> Option<(Likeness, FoundFile)> {
    let names: Vec<_> = rotated_files::names_of(path)
        .iter()
        .filter_map(|name| Some(name.file_name()?.to_str()?.to_owned()))
        .collect();
    let mut copy = None;
    for entry in entries(path) {
        let name = entry.file_name();
        let before = || rotated_files::name_before(name.to_str()?);
        if names.iter().any(|own| name == own.as_str())
            || entry.ino() != place.inode && !before().is_some_and(|before| names.contains(&before))
        {
            continue;
        }
        let found = entry.path();
        let Some(id) = FileId::at(&found) else { continue };
        let file = (found, id);
        match likeness(place, &file) {
            Ok(Some(Likeness::Same)) => return Some((Likeness::Same, file)),
            Ok(Some(Likeness::Text)) if is_written_since(place, &file.0) && !is_common(place, &file.0) => {
                copy = Some((Likeness::Text, file));
            }
            _ => {}
        }
    }
    copy
}

/// Finds a position's file in any directory of the source, if its content still matches.
fn moved(place: &FilePosition, names: &KnownPaths) -> Option<(Likeness, FoundFile)> {
    let path = names.path_of_place(place)?;
    let file = (path.clone(), FileId::at(&path)?);
    let likeness = likeness(place, &file).ok().flatten();
    likeness.filter(|likeness| *likeness == Likeness::Same).map(|likeness| (likeness, file))
}

/// The file of a saved position, if it was moved from its path.
pub(super) fn moved_file(place: &FilePosition, names: &KnownPaths) -> Option<FileId> {
    let (_, (_, id)) = moved(place, names)?;
    (FileId::at(&place.path) != Some(id)).then_some(id)
}

/// Whether the file's content up to the position could be the start of any log.
pub(super) fn is_common(place: &FilePosition, path: &Path) -> bool {
    let head = TextFile::open(path).and_then(|mut body| unwritten_zeros::head(&mut body, PRINT));
    head.map_or(true, |head| place.is_common(&head))
}

/// A file was moved during the scan.
struct FileMoved;

/// Picks the best match for a position. Ties go to the first file modified at or after the read, because earlier files
/// were already read and later ones may merely start the same. Failing that, the newest file wins.
fn best_of(place: &FilePosition, files: &[FoundFile]) -> Result<Option<(Likeness, usize)>, FileMoved> {
    let mut best: Option<(Likeness, usize)> = None;
    for (at, file) in files.iter().enumerate() {
        let Some(likeness) = likeness(place, file)? else { continue };
        let is_better = best.is_none_or(|(other, first)| {
            likeness > other || likeness == other && !is_written_since(place, &files[first].0)
        });
        if is_better {
            best = Some((likeness, at));
        }
    }
    Ok(best)
}

/// Whether a file was modified around or after the time the position was read.
fn is_written_since(place: &FilePosition, path: &Path) -> bool {
    modified(path) >= place.at.saturating_sub(2 * SECOND)
}

/// Whether a file was modified after the position was read. Allows for a clock tick, and for file systems that store
/// whole seconds.
fn is_written_after(place: &FilePosition, path: &Path) -> bool {
    let written = modified(path);
    let slack = if written % SECOND == 0 { 2 * SECOND } else { TICK };
    written >= place.at.saturating_sub(slack)
}

fn likeness(place: &FilePosition, (path, id): &FoundFile) -> Result<Option<Likeness>, FileMoved> {
    let mut body = match TextFile::open(path) {
        Ok(body) => body,
        Err(cause) if cause.kind() == io::ErrorKind::NotFound => return Err(FileMoved),
        Err(_) => return Ok(None),
    };
    let Ok(metadata) = body.metadata() else { return Ok(None) };
    if FileId::of(&metadata) != *id {
        return Err(FileMoved);
    }
    let same = place.is_file(&metadata);
    if place.fingerprint.is_empty() {
        return Ok((same && place.offset == 0).then_some(Likeness::Same));
    }
    let long_enough = body.is_packed() || metadata.size() >= place.offset;
    let starts = |body: &mut TextFile| {
        unwritten_zeros::head(body, PRINT).is_ok_and(|head| place.fingerprint.starts(&head))
    };
    if !long_enough || !starts(&mut body) || !place.is_behind_the_same(&mut body).unwrap_or(false) {
        return Ok(None);
    }
    Ok(Some(if same { Likeness::Same } else { Likeness::Text }))
}

/// Returns the files written after a rotated file that was modified at `last_modified`, and whether that file still
/// exists directly before them.
pub(super) fn after(
    place: &FilePosition,
    last: Nanos,
    path: &Path,
    names: &KnownPaths,
) -> (VecDeque<PendingFile>, bool) {
    let (mut files, own) = find(place, path, names);
    if let Some((likeness, at)) = own {
        // Another file with the same initial content has replaced it.
        let taken = likeness == Likeness::Text && files[at].0 == path;
        files.drain(..at + usize::from(!taken));
        let mut pending = from_zero(&files);
        if taken && !is_common(place, path) {
            pending[0].start = StartAt::Place(Box::new(place.clone()));
        }
        return (pending, true);
    }
    files.retain(|(candidate, _)| candidate == path || modified(candidate) > last);
    (from_zero(&files), false)
}

fn modified(path: &Path) -> Nanos {
    fs::metadata(path).map_or(0, |m| m.mtime().saturating_mul(SECOND).saturating_add(m.mtime_nsec()))
}
