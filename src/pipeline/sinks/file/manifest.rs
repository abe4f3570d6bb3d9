//! The record of a file sink's rotated files: `.NAME.mcpp-rotated` beside `NAME`.
//!
//! * After a header, each line has a file's number and fingerprint. The last line of a number counts.
//! * A line is durable before its file is renamed, so a kill leaves no file unrecorded.
//! * A failed write does not stop rotation, which may be what frees the disk. The next change writes everything again.
//!
//! It is not part of the checkpoint, because an archive often outlives the data directory.

use std::collections::{BTreeMap, HashSet};
use std::ffi::OsString;
use std::fs::{self, File};
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};

use super::mode;
use crate::base::lexer::encoding::without_mark;
use crate::base::sorting::IntoMap as _;

const HEADER: &str = "mcpp rotated files 1\n";

/// The fingerprints of one path's rotated files.
#[derive(Debug)]
pub(super) struct Manifest {
    path: PathBuf,
    fingerprints: BTreeMap<u64, u64>,
    /// Whether the file has all entries, and ends with a whole line.
    is_saved: bool,
    /// The sink's `mode`, for a new file.
    pub(super) mode: Option<u32>,
}

/// The path `.NAME.mcpp-SUFFIX` beside `NAME`, which neither a source's patterns nor a shell's `*` match.
pub(super) fn hidden_sibling(path: &Path, suffix: &str) -> PathBuf {
    let mut name = OsString::from(".");
    name.push(path.file_name().unwrap_or_default());
    path.with_file_name(name).with_added_extension(format!("mcpp-{suffix}"))
}

fn to_line(number: u64, fingerprint: u64) -> String {
    format!("{number} {fingerprint:016x}\n")
}

fn parse_line(line: &str) -> Option<(u64, u64)> {
    let (number, fingerprint) = line.strip_suffix('\n')?.split_once(' ')?;
    Some((number.parse().ok()?, u64::from_str_radix(fingerprint, 16).ok()?))
}

impl Manifest {
    /// An unsaved manifest for the sink that writes `output`.
    pub(super) fn new(output: &Path, fingerprints: BTreeMap<u64, u64>) -> Manifest {
        Manifest { path: hidden_sibling(output, "rotated"), fingerprints, is_saved: false, mode: None }
    }

    /// Reads the manifest of `output`, if it has one. Damaged lines are skipped, so their files are kept.
    pub(super) fn read(output: &Path) -> io::Result<Option<Manifest>> {
        let mut manifest = Manifest::new(output, BTreeMap::new());
        let shown = manifest.path.display();
        let bytes = match fs::read(&manifest.path) {
            Ok(bytes) => bytes,
            Err(error)
                if matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::InvalidFilename) =>
            {
                return Ok(None);
            }
            Err(error) => return Err(io::Error::new(error.kind(), format!("cannot read {shown}: {error}"))),
        };

        if bytes.first().is_none_or(|byte| *byte == 0) {
            tracing::warn!("{shown} is empty or zeroed, as after a power cut; ignoring it");
            return Ok(None);
        }

        let text = String::from_utf8_lossy(without_mark(&bytes)).replace("\r\n", "\n");
        let Some(lines) = text.strip_prefix(HEADER) else {
            let message = format!("{shown} is not this version's list of rotated files; move it away");
            return Err(io::Error::new(io::ErrorKind::InvalidData, message));
        };
        manifest.fingerprints = lines.split_inclusive('\n').filter_map(parse_line).into_map();
        manifest.is_saved = text.ends_with('\n');
        Ok(Some(manifest))
    }

    /// The recorded numbers, in ascending order.
    pub(super) fn numbers(&self) -> impl DoubleEndedIterator<Item = u64> {
        self.fingerprints.keys().copied()
    }

    pub(super) fn fingerprint(&self, number: u64) -> Option<u64> {
        self.fingerprints.get(&number).copied()
    }

    /// Records a file.
    pub(super) fn add(&mut self, number: u64, fingerprint: u64) {
        self.fingerprints.insert(number, fingerprint);
        self.is_saved = self.is_saved && self.append(&to_line(number, fingerprint)).is_ok();
        self.save();
    }

    /// Forgets files.
    pub(super) fn remove(&mut self, numbers: &HashSet<u64>) {
        self.fingerprints.retain(|number, _| !numbers.contains(number));
        self.is_saved &= numbers.is_empty();
        self.save();
    }

    /// Replaces the file unless it is up to date.
    pub(super) fn save(&mut self) {
        if self.is_saved {
            return;
        }
        match self.replace() {
            Ok(()) => self.is_saved = true,
            Err(cause) => tracing::warn!(
                path = %self.path.display(),
                %cause,
                "cannot record the rotated files; after a restart, the newest ones would never expire"
            ),
        }
    }

    fn append(&self, line: &str) -> io::Result<()> {
        let mut file = File::options().append(true).open(&self.path)?;
        file.write_all(line.as_bytes())?;
        file.sync_data()
    }

    /// Unlike the files of the data directory, this one is as readable as the archive, which another user may continue.
    fn replace(&self) -> io::Result<()> {
        let mut text = HEADER.to_owned();
        text.extend(self.fingerprints.iter().map(|(number, fingerprint)| to_line(*number, *fingerprint)));
        mode::replace(&self.path, &text, self.mode)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_zeroed_manifest_is_none() {
        let dir = tempfile::tempdir().unwrap();
        fs::write(dir.path().join(".log.mcpp-rotated"), [0; 40]).unwrap();
        assert!(Manifest::read(&dir.path().join("log")).unwrap().is_none());
    }

    #[test]
    fn a_stored_manifest_is_read_whatever_an_editor_has_done_to_it() {
        let stored = "mcpp rotated files 1\n3 00000000000000ff\n4 0000000000000001\n3 a000000000000002\n5 00";
        for text in [stored.to_owned(), stored.replace('\n', "\r\n"), format!("\u{feff}{stored}")] {
            let dir = tempfile::tempdir().unwrap();
            fs::write(dir.path().join(".log.mcpp-rotated"), &text).unwrap();

            let manifest = Manifest::read(&dir.path().join("log")).unwrap().unwrap();

            assert_eq!(manifest.fingerprints, [(3, 0xa000_0000_0000_0002), (4, 1)].into(), "{text:?}");
        }
    }
}
