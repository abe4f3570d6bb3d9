//! Makes two paths to one file compare equal: by its inode, or by a canonical path if it may not exist yet.

use std::fs::Metadata;
use std::os::unix::fs::MetadataExt;
use std::path::{Component, Path, PathBuf};

/// Stands for the value of a field in the path of an output file.
pub const ANY_VALUE: &str = "\u{fffd}";

/// Identifies an existing file, whichever path or link leads to it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Inode {
    device: u64,
    number: u64,
}

impl Inode {
    /// The file that has this metadata.
    pub fn from_metadata(metadata: &Metadata) -> Inode {
        Inode { device: metadata.dev(), number: metadata.ino() }
    }

    /// The file at `path`, following symlinks.
    pub fn from_path(path: &Path) -> Option<Inode> {
        path.metadata().ok().as_ref().map(Inode::from_metadata)
    }

    /// The number of the file system that has the file.
    pub fn device(self) -> u64 {
        self.device
    }
}

/// The absolute path without `..`, with symlinks resolved in its existing prefix.
pub fn resolve_path(path: &Path) -> PathBuf {
    let full = std::path::absolute(path).unwrap_or_else(|_| path.to_owned());
    for ancestor in full.ancestors() {
        let (Ok(mut real), Ok(rest)) = (ancestor.canonicalize(), full.strip_prefix(ancestor)) else {
            continue;
        };
        for part in rest.components() {
            match part {
                Component::ParentDir => drop(real.pop()),
                part => real.push(part),
            }
        }
        return real;
    }
    full
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn equivalent_paths_resolve_to_the_same_path() {
        let dir = tempfile::tempdir().unwrap();
        let real = dir.path().canonicalize().unwrap();
        std::fs::create_dir(real.join("a")).unwrap();
        std::os::unix::fs::symlink(real.join("a"), real.join("link")).unwrap();
        for written in
            ["a/new/x.log", "./a/new/x.log", "link/new/x.log", "a/../link/new/x.log", "b/../a/new/x.log"]
        {
            assert_eq!(resolve_path(&real.join(written)), real.join("a/new/x.log"), "{written}");
        }
        assert_eq!(resolve_path(&real.join("link")), real.join("a"));
    }
}
