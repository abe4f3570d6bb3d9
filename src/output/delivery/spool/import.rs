//! Two folders of one sink become one.

use std::fs;
use std::path::Path;

use super::{AckedRanges, Spool, SpoolError, io_error, read_cursor, scan, segments, sync_dir};

impl Spool {
    /// Moves what waits in another folder into this one, behind what waits there. Neither may be in use.
    ///
    /// Where both hold events, some of the others may be sent again: only one cursor can stay.
    ///
    /// # Errors
    ///
    /// A file of them cannot be read or moved; what is not moved is still in the other folder.
    pub fn take_over(folder: &Path, other: &Path) -> Result<(), SpoolError> {
        let parent = folder.parent().unwrap_or(folder);
        if !folder.exists() {
            fs::create_dir_all(parent).map_err(|cause| io_error(parent, cause))?;
            fs::rename(other, folder).map_err(|cause| io_error(other, cause))?;
            return sync_dir(parent);
        }
        let mut end = read_cursor(&folder.join("cursor"))?;
        for (first, entries, _) in counted(folder)? {
            end = end.max(first + entries);
        }
        // What it says of entries that a power cut took must not be said of those that come now.
        AckedRanges::read(folder)?.invalidate(end, u64::MAX)?;
        for (_, entries, path) in counted(other)? {
            let moved = folder.join(format!("{end:020}.spool"));
            fs::rename(&path, &moved).map_err(|cause| io_error(&path, cause))?;
            end += entries;
        }
        sync_dir(folder)?;
        let groups = other.join("groups");
        if groups.exists() {
            let io = |cause| io_error(&groups, cause);
            for group in fs::read_dir(&groups).map_err(io)? {
                let group = group.map_err(io)?;
                Spool::take_over(&folder.join("groups").join(group.file_name()), &group.path())?;
            }
        }
        fs::remove_dir_all(other).map_err(|cause| io_error(other, cause))
    }
}

/// First number, number of entries and path of every segment that has some.
fn counted(folder: &Path) -> Result<Vec<(u64, u64, std::path::PathBuf)>, SpoolError> {
    let found = segments(folder)?;
    let last = found.len();
    let mut counted = Vec::new();
    for (at, (first, path)) in found.into_iter().enumerate() {
        let entries = scan(&path, first, 0, &AckedRanges::default(), at + 1 == last)?.entries;
        if entries > 0 {
            counted.push((first, entries, path));
        }
    }
    Ok(counted)
}
