//! Syncs the files that were closed before their last writes were durable.

use std::collections::BTreeSet;
use std::fs::File;
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use crate::output::SendError;
use crate::telemetry::failpoint;

/// A file that was closed after a write. Another program may have moved it since.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct ClosedFile {
    path: PathBuf,
    place: Option<DiskPlace>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct DiskPlace {
    device: u64,
    inode: u64,
}

impl DiskPlace {
    fn of(file: &File) -> Option<DiskPlace> {
        let metadata = file.metadata().ok()?;
        Some(DiskPlace { device: metadata.dev(), inode: metadata.ino() })
    }
}

impl ClosedFile {
    pub fn new(path: &Path, file: &File) -> ClosedFile {
        ClosedFile { path: path.to_owned(), place: DiskPlace::of(file) }
    }

    /// Returns `None` if the path no longer leads to this file.
    fn reopen(&self) -> Option<File> {
        let file = File::open(&self.path).ok()?;
        (DiskPlace::of(&file)? == self.place?).then_some(file)
    }
}

/// Makes the files' writes durable. For a file that cannot be found, it syncs the whole file system.
pub(super) fn sync_closed(files: &BTreeSet<ClosedFile>) -> Result<(), SendError> {
    let mut synced_devices = Vec::new();

    for closed in files {
        let device = closed.place.map(|place| place.device);
        if device.is_some_and(|device| synced_devices.contains(&device)) {
            continue;
        }

        let synced = match closed.reopen() {
            Some(file) => file.sync_data(),
            None => {
                synced_devices.extend(device);
                sync_file_system(&closed.path)
            }
        };
        failpoint::point("file-synced");
        synced.map_err(|cause| SendError::Unreachable {
            destination: closed.path.display().to_string(),
            cause,
        })?;
    }
    Ok(())
}

/// Syncs the file system that had a file at this path.
#[cfg(target_os = "linux")]
fn sync_file_system(path: &Path) -> io::Result<()> {
    let folder = match path.ancestors().skip(1).find_map(|folder| File::open(folder).ok()) {
        Some(folder) => folder,
        None => File::open(".")?,
    };
    Ok(rustix::fs::syncfs(folder)?)
}

/// Other systems can sync only all file systems together.
#[cfg(not(target_os = "linux"))]
fn sync_file_system(_: &Path) -> io::Result<()> {
    rustix::fs::sync();
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn a_moved_file_is_not_mistaken_for_its_successor() {
        let dir = tempfile::tempdir().unwrap();
        let folder = dir.path().join("out");
        let path = folder.join("app.json");
        fs::create_dir(&folder).unwrap();
        let files = BTreeSet::from([ClosedFile::new(&path, &File::create(&path).unwrap())]);
        let is_found = || files.first().unwrap().reopen().is_some();
        assert!(is_found());

        fs::rename(&path, folder.join("app.json.1")).unwrap();
        File::create(&path).unwrap();
        assert!(!is_found());
        sync_closed(&files).unwrap();

        fs::rename(&folder, dir.path().join("old")).unwrap();
        assert!(!is_found());
        sync_closed(&files).unwrap();
    }
}
