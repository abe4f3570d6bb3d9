//! Syncs the files that were closed before their last writes were durable.

use std::collections::BTreeSet;
use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};

use crate::base::config::canonical_path::Inode;
use crate::base::telemetry::failpoint;
use crate::pipeline::sinks::shared::SendError;

/// A file that was closed after a write. Another program may have moved it since.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct ClosedFile {
    path: PathBuf,
    inode: Option<Inode>,
}

/// What a sync has made durable.
#[derive(Debug, PartialEq)]
enum Synced {
    File,
    FileSystem,
}

impl ClosedFile {
    pub fn new(path: &Path, file: &File) -> ClosedFile {
        ClosedFile { path: path.to_owned(), inode: inode_of(file) }
    }

    /// Syncs the whole file system if the path no longer leads to this file.
    fn sync(&self) -> io::Result<Synced> {
        if let Ok(file) = File::open(&self.path)
            && self.inode.is_some()
            && inode_of(&file) == self.inode
        {
            return file.sync_data().map(|()| Synced::File);
        }
        sync_file_system(&self.path).map(|()| Synced::FileSystem)
    }
}

fn inode_of(file: &File) -> Option<Inode> {
    file.metadata().ok().as_ref().map(Inode::from_metadata)
}

/// Makes the files' writes durable.
pub(super) fn sync_closed(files: &BTreeSet<ClosedFile>) -> Result<(), SendError> {
    let mut synced_devices = Vec::new();

    for closed in files {
        let device = closed.inode.map(Inode::device);
        if device.is_some_and(|device| synced_devices.contains(&device)) {
            continue;
        }

        let synced = closed.sync().map_err(|cause| SendError::Unreachable {
            destination: closed.path.display().to_string(),
            cause,
        })?;
        failpoint::point("file-synced");
        if synced == Synced::FileSystem {
            synced_devices.extend(device);
        }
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
        let closed = ClosedFile::new(&path, &File::create(&path).unwrap());
        assert_eq!(closed.sync().unwrap(), Synced::File);

        fs::rename(&path, folder.join("app.json.1")).unwrap();
        File::create(&path).unwrap();
        assert_eq!(closed.sync().unwrap(), Synced::FileSystem);

        fs::rename(&folder, dir.path().join("old")).unwrap();
        assert_eq!(closed.sync().unwrap(), Synced::FileSystem);
    }
}
