//! The files that a file sink has rotated: `PATH.1`, `PATH.2.gz`, …
//!
//! * A file is the sink's own only if the [`Manifest`] has its number and the fingerprint of its text. No other file is
//!   compressed, replaced, removed or counted against a limit.
//! * A rotation skips the numbers that other files have.
//! * An archive without a manifest is adopted once, as far as its files can be told from others.

use std::collections::{BTreeMap, HashSet};
use std::fs::{self, File};
use std::io::{self, BufRead, BufReader, Read, Seek, SeekFrom};
use std::os::unix::fs::{FileExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};
use std::time::Duration;

use flate2::read::MultiGzDecoder;
use xxhash_rust::xxh3::xxh3_64;

use super::Rotate;
use super::manifest::{Manifest, hidden_sibling};
use crate::base::config::units::Interval;
use crate::base::lexer::export_line::parse_id;
use crate::base::sorting::IntoMap as _;
use crate::base::telemetry::failpoint;
use crate::pipeline::sources::shared::block_index::{BLOCK_BYTES, members};

/// The bytes at the start of a file's text that identify it. Unlike an inode, they survive compression and a restore.
const FINGERPRINT_BYTES: u64 = 4096;

/// A number from here on is a date or a time.
const MIN_DATE_NUMBER: u64 = 10_000_000;

/// The most numbers that are missing within one archive. Beyond that, the numbering has jumped to another file's number.
const MAX_MISSING_NUMBERS: u64 = 100;

/// The files of a restored archive may have been written within this time, in any order.
const COPY_TIME: Duration = Duration::from_secs(60);

/// How much of a file's first line is searched for an event id.
const MAX_LINE_BYTES: u64 = 64 << 20;

/// The rotated files of one path.
#[derive(Debug)]
pub(super) struct RotatedFiles {
    path: PathBuf,
    manifest: Manifest,
}

/// The evidence for files that were rotated without a manifest.
#[derive(Clone, Copy, Debug)]
pub(super) struct EarlierRuns<'a> {
    /// The number for the current file in the checkpoint of a release that wrote no manifest.
    pub(super) generation: Option<u64>,
    /// Whether the checkpoint is of a release that writes a manifest before it rotates.
    pub(super) is_recorded: bool,
    /// Whether the sink's lines end with an event id.
    pub(super) has_ids: bool,
    /// The settings, which show where the sink ends a file.
    pub(super) rotate: &'a Rotate,
}

/// The path of a rotated file before compression.
pub(super) fn path_of(path: &Path, number: u64) -> PathBuf {
    path.with_added_extension(number.to_string())
}

/// The compressed and the plain path of a rotated file.
fn forms_of(path: &Path, number: u64) -> [PathBuf; 2] {
    let plain = path_of(path, number);
    [plain.with_added_extension("gz"), plain]
}

fn is_compressed(path: &Path) -> bool {
    path.extension().is_some_and(|extension| extension == "gz")
}

/// Lists the rotated files for a reader, by number: those of the manifest, or without one all that have such a name.
pub fn list(path: &Path) -> io::Result<BTreeMap<u64, PathBuf>> {
    let mut files = list_by_name(path)?;
    if let Some(manifest) = Manifest::read(path)? {
        files.retain(|number, _| manifest.fingerprint(*number).is_some());
    }
    Ok(files)
}

/// Lists the files that are named like rotated ones. A compressed copy takes precedence, because it is complete.
fn list_by_name(path: &Path) -> io::Result<BTreeMap<u64, PathBuf>> {
    let dir = path.parent().filter(|dir| !dir.as_os_str().is_empty()).unwrap_or(Path::new("."));
    let stem = path.file_name().unwrap_or_default().to_string_lossy();

    let mut files = BTreeMap::new();
    for entry in fs::read_dir(dir)? {
        let entry = entry?;
        let name = entry.file_name();
        let Some(suffix) = name.to_str().and_then(|name| name.strip_prefix(&*stem)?.strip_prefix('.')) else {
            continue;
        };
        let digits = suffix.strip_suffix(".gz").unwrap_or(suffix);
        let Some(number) = digits.parse().ok().filter(|number: &u64| number.to_string() == digits) else {
            continue;
        };
        if digits != suffix || !files.contains_key(&number) {
            files.insert(number, entry.path());
        }
    }
    Ok(files)
}

impl RotatedFiles {
    /// Reads the manifest of `path`, or adopts the files of earlier runs. It writes nothing.
    pub(super) fn open(path: &Path, mode: Option<u32>, earlier: EarlierRuns<'_>) -> io::Result<RotatedFiles> {
        let mut manifest = match Manifest::read(path)? {
            Some(manifest) => manifest,
            None => Manifest::new(path, adopt(path, earlier)?),
        };
        manifest.mode = mode;
        Ok(RotatedFiles { path: path.to_owned(), manifest })
    }

    /// Reads the manifest of `path`, and adopts nothing.
    pub(super) fn recorded(path: &Path) -> io::Result<RotatedFiles> {
        let manifest = Manifest::read(path)?.unwrap_or_else(|| Manifest::new(path, BTreeMap::new()));
        Ok(RotatedFiles { path: path.to_owned(), manifest })
    }

    /// The files that exist, by number.
    pub(super) fn stored(&self) -> BTreeMap<u64, fs::Metadata> {
        let find = |number| forms_of(&self.path, number).iter().find_map(|path| fs::metadata(path).ok());
        self.manifest.numbers().filter_map(|number| Some((number, find(number)?))).into_map()
    }

    /// Saves the manifest, so that later files are not adopted, and names the files that no limit applies to.
    pub(super) fn claim(&mut self) -> io::Result<()> {
        self.manifest.save();

        let mut others = list_by_name(&self.path)?;
        others.retain(|number, _| self.manifest.fingerprint(*number).is_none());
        if let Some(example) = others.values().next() {
            tracing::warn!(
                files = others.len(),
                "{} is named like a rotated file, but mcpp has no record of it, so `rotate` does not apply; \
                 remove it yourself when it is not needed",
                example.display()
            );
        }
        Ok(())
    }

    /// The highest number, or 0 if there are no files.
    pub(super) fn newest(&self) -> u64 {
        self.manifest.numbers().next_back().unwrap_or(0)
    }

    /// The forms in which the rotated file exists, the compressed one first.
    fn own_forms(&self, number: u64) -> impl Iterator<Item = PathBuf> {
        let recorded = self.manifest.fingerprint(number);
        let is_own = move |path: &PathBuf| fingerprint(path).is_ok_and(|found| Some(found) == recorded);
        forms_of(&self.path, number).into_iter().filter(is_own)
    }

    /// Renames the current file to the first free number from `first` on, and returns that number.
    pub(super) fn rotate(&mut self, first: u64) -> io::Result<u64> {
        let mut number = first;
        while forms_of(&self.path, number).iter().any(|path| path.symlink_metadata().is_ok()) {
            number += 1;
        }

        let renamed = text_fingerprint(File::open(&self.path)).and_then(|fingerprint| {
            self.manifest.add(number, fingerprint);
            failpoint::point("file-before-rotation");
            fs::rename(&self.path, path_of(&self.path, number))
        });
        match renamed {
            // A missing file was removed externally, or renamed by an earlier attempt that could not open the new one.
            Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
            _ => Ok(number),
        }
    }

    /// Reads the ids in file number `first` after offset `from`, and in all later files.
    pub(super) fn read_ids(&self, first: u64, from: u64, ids: &mut HashSet<u128>) -> io::Result<()> {
        for number in self.manifest.numbers().filter(|number| *number >= first) {
            if let Some(path) = self.own_forms(number).next() {
                read_ids(&path, if number == first { from } else { 0 }, ids)?;
            }
        }
        Ok(())
    }

    /// Finishes any compression that a kill interrupted.
    pub(super) fn compress_all(&self) {
        for number in self.manifest.numbers().filter(|number| path_of(&self.path, *number).exists()) {
            self.compress(number);
        }
    }

    /// Compresses a rotated file. The original is removed only once the compressed copy is complete and synced.
    pub(super) fn compress(&self, number: u64) {
        let [compressed, plain] = forms_of(&self.path, number);
        let own: Vec<PathBuf> = self.own_forms(number).collect();
        let result = if !own.contains(&plain) {
            Ok(())
        } else if own.contains(&compressed) {
            fs::remove_file(&plain)
        } else if compressed.symlink_metadata().is_ok() {
            Err(io::Error::other(format!("{} is another file", compressed.display())))
        } else {
            compress(&plain, &hidden_sibling(&self.path, "gz"), &compressed)
        };

        if let Err(cause) = result {
            tracing::warn!(path = %plain.display(), %cause, "cannot compress a rotated file; keeping it uncompressed");
        }
    }

    /// Removes the oldest files beyond the limits, and forgets those that do not exist.
    pub(super) fn expire(&mut self, limits: &Rotate) {
        if limits.keep.is_none() && limits.max_age.is_none() && limits.max_total_size.is_none() {
            return;
        }

        let mut kept = 0;
        let mut total = 0;
        let mut ended = HashSet::new();
        for number in self.manifest.numbers().rev() {
            let forms = forms_of(&self.path, number).map(fs::metadata);
            let Some(file) = forms.iter().flatten().next() else {
                let is_missing = |form: &io::Result<_>| {
                    form.as_ref().is_err_and(|error| error.kind() == io::ErrorKind::NotFound)
                };
                ended.extend(forms.iter().all(is_missing).then_some(number));
                continue;
            };
            total += file.len();

            let limit = if limits.keep.is_some_and(|keep| kept >= keep) {
                "keep"
            } else if is_older(file, limits.max_age) {
                "max_age"
            } else if kept > 0 && limits.max_total_size.is_some_and(|limit| total > limit.0) {
                "max_total_size"
            } else {
                kept += 1;
                continue;
            };
            match self.remove(number, limit) {
                Ok(()) => _ = ended.insert(number),
                Err(cause) => {
                    let path = path_of(&self.path, number);
                    tracing::warn!(path = %path.display(), %cause, "cannot remove a rotated file");
                }
            }
        }

        self.manifest.remove(&ended);
    }

    /// Removes the forms of a rotated file that still have its text.
    pub(super) fn remove(&self, number: u64, limit: &str) -> io::Result<()> {
        for path in forms_of(&self.path, number).into_iter().filter(|path| path.is_file()) {
            match fingerprint(&path) {
                Ok(found) if Some(found) == self.manifest.fingerprint(number) => {
                    tracing::info!(path = %path.display(), "removing a rotated file beyond `{limit}`");
                    fs::remove_file(&path)?;
                }
                // The next check tries again.
                Err(error) if error.raw_os_error().is_some() => return Err(error),
                _ => tracing::warn!(path = %path.display(), "keeping a file that mcpp has not written"),
            }
        }
        Ok(())
    }
}

/// The fingerprints of the files that a sink has rotated without a manifest, by number.
///
/// Such a sink leaves a current file or a checkpoint, and its files have consecutive numbers. Event ids show which program
/// has written a file, but a copy has them too. Without them, the files' times must ascend, and a checkpoint must count
/// the files or each must be as full as `rotate.size` allows.
fn adopt(path: &Path, earlier: EarlierRuns<'_>) -> io::Result<BTreeMap<u64, u64>> {
    if earlier.is_recorded || earlier.generation.is_none() && !path.exists() {
        return Ok(BTreeMap::new());
    }

    let mut files = Vec::from_iter(list_by_name(path)?);
    files.retain(|(number, file)| {
        (1..MIN_DATE_NUMBER).contains(number) && (!earlier.has_ids || starts_with_event(file))
    });
    let runs = files.chunk_by(|(before, _), (number, _)| *number == before + 1);
    let own: Vec<&(u64, PathBuf)> = match earlier.generation {
        // The checkpoint of a killed run lacks its last rotations.
        Some(generation) => {
            let counted: Vec<_> = runs.filter(|run| run[0].0 <= generation).flatten().collect();
            let parts = counted.chunk_by(|(before, _), (number, _)| number - before <= MAX_MISSING_NUMBERS);
            parts.enumerate().flat_map(|(jumps, part)| &part[jumps.min(1)..]).copied().collect()
        }
        None => {
            let longest = runs.rev().max_by_key(|run| run.len()).unwrap_or_default();
            if earlier.has_ids { longest } else { full_files(earlier.rotate, longest, path) }.iter().collect()
        }
    };

    // Other programs give their newest file the number 1.
    let modified = |(_, file): &&(u64, PathBuf)| fs::metadata(file).and_then(|file| file.modified()).ok();
    let is_much_newer =
        |pair: &[&(u64, PathBuf)]| modified(&pair[0]) > modified(&pair[1]).map(|time| time + COPY_TIME);
    let descends = own.len() > 1 && own.windows(2).all(is_much_newer);
    if descends || !earlier.has_ids && !own.iter().is_sorted_by_key(modified) {
        return Ok(BTreeMap::new());
    }
    Ok(own.into_iter().filter_map(|(number, file)| Some((*number, fingerprint(file).ok()?))).into_map())
}

/// The last of the `files` before `current` that had no room for the next line. A single one shows no order, and any
/// program may have written it.
fn full_files<'a>(rotate: &Rotate, files: &'a [(u64, PathBuf)], current: &Path) -> &'a [(u64, PathBuf)] {
    let Some(size) = rotate.size else { return &[] };
    let is_full = |at: usize| {
        let next = files.get(at + 1).map_or(current, |(_, next)| next);
        let room = text_length(&files[at].1).ok().and_then(|length| size.0.checked_sub(length));
        room.is_some_and(|room| room < first_line(next).len() as u64)
    };

    let count = (0..files.len()).rev().take_while(|at| is_full(*at)).count();
    if count < 2 { &[] } else { &files[files.len() - count..] }
}

/// The size of a rotated file's text. A compressed file ends with it, modulo 4 GiB.
fn text_length(path: &Path) -> io::Result<u64> {
    let metadata = fs::metadata(path)?;
    if !is_compressed(path) || !metadata.is_file() {
        return Ok(metadata.len());
    }

    let mut trailer = [0; 4];
    File::open(path)?.read_exact_at(&mut trailer, metadata.len().saturating_sub(4))?;
    Ok(u32::from_le_bytes(trailer).into())
}

/// Opens the text of a rotated file. Opening anything but a regular file could block.
fn open_text(path: &Path) -> io::Result<Box<dyn Read>> {
    if !fs::metadata(path)?.is_file() {
        return Err(io::ErrorKind::InvalidInput.into());
    }

    let file = File::open(path)?;
    Ok(if is_compressed(path) { Box::new(MultiGzDecoder::new(file)) } else { Box::new(file) })
}

fn fingerprint(path: &Path) -> io::Result<u64> {
    text_fingerprint(open_text(path))
}

fn text_fingerprint(text: io::Result<impl Read>) -> io::Result<u64> {
    let mut start = Vec::new();
    text?.take(FINGERPRINT_BYTES).read_to_end(&mut start)?;
    Ok(xxh3_64(&start))
}

/// The file's first line with its end, as far as it can be read.
fn first_line(path: &Path) -> Vec<u8> {
    let mut line = Vec::new();
    if let Ok(text) = open_text(path) {
        drop(BufReader::new(text.take(MAX_LINE_BYTES)).read_until(b'\n', &mut line));
    }
    line
}

/// Whether the file's first line ends with an event id.
fn starts_with_event(path: &Path) -> bool {
    first_line(path).strip_suffix(b"\n").and_then(parse_id).is_some()
}

/// Whether a file was last written more than `age` ago.
pub(super) fn is_older(file: &fs::Metadata, age: Option<Interval>) -> bool {
    let elapsed = file.modified().ok().and_then(|time| time.elapsed().ok());
    elapsed.zip(age).is_some_and(|(elapsed, age)| elapsed > age.0)
}

fn compress(path: &Path, part: &Path, target: &Path) -> io::Result<()> {
    let plain = File::open(path)?;
    let permissions = plain.metadata()?.permissions();
    let compressed = File::options().write(true).create(true).truncate(true).mode(0o600).open(part)?;
    // Copy the original's permissions. This fails on file systems that have none.
    drop(compressed.set_permissions(permissions));
    members::compress(BufReader::new(&plain), BLOCK_BYTES, &compressed)?;
    // `max_age` counts from the last line.
    drop(compressed.set_modified(plain.metadata()?.modified()?));
    compressed.sync_all()?;
    failpoint::point("file-before-packed");
    fs::rename(part, target)?;
    failpoint::point("file-packed");
    fs::remove_file(path)
}

/// Reads the ids of the lines after the uncompressed offset `from`.
pub(super) fn read_ids(path: &Path, from: u64, ids: &mut HashSet<u128>) -> io::Result<()> {
    let mut file = File::open(path)?;
    if is_compressed(path) {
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
