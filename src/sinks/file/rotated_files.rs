//! The files that a file sink has rotated: `PATH.1`, `PATH.2.gz`, …

use std::collections::{BTreeMap, HashSet};
use std::fs::{self, File};
use std::io::{self, BufRead, BufReader, BufWriter, Read, Seek, SeekFrom};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};

use flate2::read::MultiGzDecoder;
use flate2::write::GzEncoder;

use crate::config::units::{Interval, Size};
use crate::telemetry::failpoint;

/// The rotated files of one path, by number.
pub(crate) struct RotatedFiles {
    pub(crate) files: BTreeMap<u64, PathBuf>,
}

/// The path of a rotated file before compression.
pub(super) fn path_of(path: &Path, number: u64) -> PathBuf {
    with_suffix(path, &format!(".{number}"))
}

fn with_suffix(path: &Path, suffix: &str) -> PathBuf {
    let mut name = path.as_os_str().to_owned();
    name.push(suffix);
    PathBuf::from(name)
}

impl RotatedFiles {
    /// Lists the rotated files. If both a plain and a compressed copy exist, the compressed one is complete and is
    /// used.
    pub(crate) fn list(path: &Path) -> io::Result<RotatedFiles> {
        let mut files = BTreeMap::new();
        let dir = path.parent().filter(|dir| !dir.as_os_str().is_empty()).unwrap_or(Path::new("."));
        let stem = path.file_name().unwrap_or_default().to_string_lossy().into_owned();
        for entry in fs::read_dir(dir)? {
            let entry = entry?;
            let name = entry.file_name();
            let Some(number) = name.to_str().and_then(|name| name.strip_prefix(&stem)?.strip_prefix('.'))
            else {
                continue;
            };
            let compressed = number.ends_with(".gz");
            let Ok(number) = number.trim_end_matches(".gz").parse() else { continue };
            if compressed || !files.contains_key(&number) {
                files.insert(number, entry.path());
            }
        }
        Ok(RotatedFiles { files })
    }

    /// The highest number, or 0 if there are no files.
    pub(super) fn newest(&self) -> u64 {
        self.files.last_key_value().map_or(0, |(number, _)| *number)
    }

    /// Reads the ids in file number `first` after offset `from`, and in all later files.
    pub(super) fn read_ids(&self, first: u64, from: u64, ids: &mut HashSet<u128>) -> io::Result<()> {
        for (number, path) in self.files.range(first..) {
            read_ids(path, if *number == first { from } else { 0 }, ids)?;
        }
        Ok(())
    }

    /// Finishes any compression that a kill interrupted.
    pub(super) fn compress_all(&self) {
        for path in self.files.values() {
            if path.extension().is_none_or(|extension| extension != "gz") {
                compress(path);
            } else if let Some(plain) = path.to_str().and_then(|path| path.strip_suffix(".gz"))
                && Path::new(plain).exists()
            {
                remove(Path::new(plain));
            }
        }
    }

    /// Removes the files numbered below `number`.
    pub(super) fn remove_below(&self, number: u64) {
        for path in self.files.range(..number).map(|(_, path)| path) {
            remove(path);
        }
    }
}

/// Whether a file was last written more than `age` ago.
pub(super) fn is_older(file: &fs::Metadata, age: Option<Interval>) -> bool {
    let elapsed = file.modified().ok().and_then(|time| time.elapsed().ok());
    elapsed.zip(age).is_some_and(|(elapsed, age)| elapsed > age.0)
}

/// Removes the rotated files of `path` that are too old, and the oldest ones beyond the total size.
pub(super) fn expire(path: &Path, max_age: Option<Interval>, max_total: Option<Size>) {
    if max_age.is_none() && max_total.is_none() {
        return;
    }
    let rotated = match RotatedFiles::list(path) {
        Ok(rotated) => rotated,
        Err(cause) => return tracing::warn!(path = %path.display(), %cause, "cannot list the rotated files"),
    };
    let mut total = 0;
    for (newer, path) in rotated.files.values().rev().enumerate() {
        let Ok(file) = fs::metadata(path) else { continue };
        total += file.len();
        if is_older(&file, max_age) {
            tracing::info!(path = %path.display(), "removing a rotated file beyond `max_age`");
            remove(path);
        } else if newer > 0 && max_total.is_some_and(|limit| total > limit.0) {
            tracing::info!(path = %path.display(), "removing a rotated file beyond `max_total_size`");
            remove(path);
        }
    }
}

fn remove(path: &Path) {
    if let Err(cause) = fs::remove_file(path) {
        tracing::warn!(path = %path.display(), %cause, "cannot remove a rotated file");
    }
}

/// Compresses a rotated file. The original is removed only once the compressed copy is complete and synced.
pub(super) fn compress(path: &Path) {
    if let Err(cause) = try_compress(path) {
        tracing::warn!(path = %path.display(), %cause, "cannot compress a rotated file; keeping it uncompressed");
    }
}

fn try_compress(path: &Path) -> io::Result<()> {
    let part = with_suffix(path, ".part");
    let mut plain = File::open(path)?;
    let permissions = plain.metadata()?.permissions();
    let compressed = File::options().write(true).create(true).truncate(true).mode(0o600).open(&part)?;
    // Copy the original's permissions. This fails on file systems that have none.
    drop(compressed.set_permissions(permissions));
    let mut encoder = GzEncoder::new(BufWriter::new(compressed), flate2::Compression::default());
    io::copy(&mut plain, &mut encoder)?;
    let file = encoder.finish()?.into_inner().map_err(io::IntoInnerError::into_error)?;
    // `max_age` counts from the last line.
    drop(file.set_modified(plain.metadata()?.modified()?));
    file.sync_all()?;
    failpoint::point("file-before-packed");
    fs::rename(&part, with_suffix(path, ".gz"))?;
    failpoint::point("file-packed");
    fs::remove_file(path)
}

/// Reads the ids of the lines after the uncompressed offset `from`.
pub(super) fn read_ids(path: &Path, from: u64, ids: &mut HashSet<u128>) -> io::Result<()> {
    let mut file = File::open(path)?;
    if path.extension().is_some_and(|extension| extension == "gz") {
        let mut text = BufReader::new(MultiGzDecoder::new(file));
        io::copy(&mut (&mut text).take(from), &mut io::sink())?;
        return collect_ids(text, ids);
    }
    file.seek(SeekFrom::Start(from))?;
    collect_ids(BufReader::new(file), ids)
}

fn collect_ids(mut lines: impl BufRead, ids: &mut HashSet<u128>) -> io::Result<()> {
    let mut line = Vec::new();
    loop {
        line.clear();
        if lines.read_until(b'\n', &mut line)? == 0 {
            return Ok(());
        }
        ids.extend(line.strip_suffix(b"\n").and_then(parse_id));
    }
}

/// Parses the id at the end of a line: `,"id":"32 digits"}`.
pub(crate) fn parse_id(line: &[u8]) -> Option<u128> {
    let head = line.strip_suffix(b"\"}")?;
    let (head, digits) = head.split_at_checked(head.len().checked_sub(32)?)?;
    head.strip_suffix(b"\"id\":\"")?;
    u128::from_str_radix(std::str::from_utf8(digits).ok()?, 16).ok()
}

/// The offset just after the last complete line.
pub(super) fn end_of_lines(mut file: &File, length: u64) -> io::Result<u64> {
    const STEP: u64 = 64 * 1024;
    let mut end = length;
    let mut block = Vec::new();
    while end > 0 {
        let start = end.saturating_sub(STEP);
        file.seek(SeekFrom::Start(start))?;
        block.clear();
        file.take(end - start).read_to_end(&mut block)?;
        if let Some(at) = memchr::memrchr(b'\n', &block) {
            return Ok(start + at as u64 + 1);
        }
        end = start;
    }
    Ok(0)
}
