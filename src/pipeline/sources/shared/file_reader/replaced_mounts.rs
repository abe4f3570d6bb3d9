//! Finds files that are mounted singly and have been replaced outside, as by a rotation. The mount shows the old file for ever.
//!
//! Linux's table of mounts has the present path of each mounted file in its own file system. That path changes when the file is
//! renamed or deleted, but not when it is appended to or truncated.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fs;
use std::os::unix::ffi::OsStringExt as _;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError};

use super::file_position::FileId;
use super::rotated_files::original_path;

/// The end of a path whose file has been deleted, or overwritten by a rename.
const DELETED: &[u8] = b"//deleted";

/// A mount point that shows an old file.
pub(super) struct ReplacedMount {
    point: PathBuf,
    file: FileId,
}

impl ReplacedMount {
    /// Lists those of this process. There are none on other systems than Linux.
    pub(super) fn list() -> Vec<ReplacedMount> {
        // A reload must not forget a rename.
        static HISTORY: Mutex<MountHistory> = Mutex::new(MountHistory(BTreeMap::new()));

        let mut history = HISTORY.lock().unwrap_or_else(PoisonError::into_inner);
        let Ok(table) = fs::read("/proc/self/mountinfo") else { return Vec::new() };
        let points = history.update(&table);
        drop(history);

        let to_mount = |point: PathBuf| {
            let metadata = fs::metadata(&point).ok().filter(fs::Metadata::is_file)?;
            Some(ReplacedMount { point, file: FileId::from_metadata(&metadata) })
        };
        points.into_iter().filter_map(to_mount).collect()
    }

    /// Whether `path` leads to this mount. `file` is the one that was last open there, which rules out most paths without I/O.
    pub(super) fn is_at(&self, path: &Path, file: Option<FileId>) -> bool {
        file.is_none_or(|file| file == self.file) && path.canonicalize().is_ok_and(|path| path == self.point)
    }
}

/// The path that each mount's file had when it was first seen, by the mount's id and mount point.
#[derive(Default)]
struct MountHistory(BTreeMap<(Vec<u8>, PathBuf), PathBuf>);

impl MountHistory {
    /// Takes the present table, and returns the mount points whose file has lost its path.
    fn update(&mut self, table: &[u8]) -> Vec<PathBuf> {
        let mut earlier = std::mem::take(&mut self.0);
        let mut replaced = Vec::new();

        for row in table.split(|byte| *byte == b'\n') {
            let columns = Vec::from_iter(row.split(|byte| *byte == b' ').take(5));
            let [id, _parent, _device, root, point] = columns[..] else { continue };
            let is_deleted = root.ends_with(DELETED);
            let (root, point) = (unescape(root), unescape(point));

            let key = (id.to_vec(), point.clone());
            let first = earlier.remove(&key).unwrap_or_else(|| root.clone());
            let has_rotated_name =
                original_path(&root).is_some_and(|path| path.file_name() == point.file_name());
            if is_deleted || root != first || has_rotated_name {
                replaced.push(point);
            }
            self.0.insert(key, first);
        }
        replaced
    }
}

/// Decodes a path in which white space and backslashes are written as three octal digits.
fn unescape(mut text: &[u8]) -> PathBuf {
    let mut path = Vec::with_capacity(text.len());
    loop {
        match text {
            [b'\\', high @ b'0'..=b'3', middle @ b'0'..=b'7', low @ b'0'..=b'7', rest @ ..] => {
                path.push((high - b'0') << 6 | (middle - b'0') << 3 | (low - b'0'));
                text = rest;
            }
            [byte, rest @ ..] => {
                path.push(*byte);
                text = rest;
            }
            [] => return OsString::from_vec(path).into(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_mount_is_replaced_while_its_file_lacks_the_first_path() {
        for (roots, expected) in [
            (&["/log/shop.log", "/log/shop.log"][..], false),
            (&["/log/shop.log", "/log/shop.log//deleted"], true),
            (&["/log/shop.log//deleted"], true),
            (&["/log/shop.log", "/old/shop.log", "/old/shop.log"], true),
            (&["/log/shop.log", "/log/moved", "/log/shop.log"], false),
            (&["/log/app.log.1"], true),
        ] {
            let mut history = MountHistory::default();
            let mut replaced = Vec::new();
            for root in roots {
                let table = format!(
                    "1 0 8:1 / / rw - ext4 a rw\n7 1 8:1 {root} /my\\040logs/app.log ro - ext4 a rw\n"
                );
                replaced = history.update(table.as_bytes());
            }
            assert_eq!(replaced == [Path::new("/my logs/app.log")], expected, "{roots:?}");
        }
    }
}
