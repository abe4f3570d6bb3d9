//! The file format of backups: a gzipped tar archive, written and read as a stream.
//!
//! | Entries, in this order | Contents |
//! |---|---|
//! | `manifest.json` | The [`Manifest`] |
//! | `data/N` and the paths below it | A *section*: the files of one mount, with numeric owners, modes and times |
//! | `checksums.json` | The SHA-256 of the manifest and of each section; see [`SectionCheck`] |
//!
//! * Writing and reading apply the same checks, so a backup that succeeds can be read.
//! * No entry has an absolute path or `..`, and none is below a link.
//! * Memory does not depend on the size or number of files, except for 16 bytes per symbolic link, and the names of
//!   up to 1,024 sparse files per section.

mod entry;

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io::{self, BufWriter, Read, Seek, Write};
use std::path::{Path, PathBuf};

use flate2::Compression;
use flate2::read::MultiGzDecoder;
use flate2::write::GzEncoder;
use ring::digest::{SHA256, digest};
use tar::Builder;

use super::manifest::Manifest;
pub use entry::SectionSummary;
pub(super) use entry::{FileEntry, HOLE_SIZE};
use entry::{SectionCheck, TreeFingerprint, for_each_entry, invalid};

const MANIFEST: &str = "manifest.json";
const CHECKSUMS: &str = "checksums.json";

/// Size limit for the manifest. A container takes about 3 KB.
const MAX_MANIFEST_BYTES: u64 = 64 << 20;

/// The size of the buffers between threads and files.
pub(super) const BUFFER_SIZE: usize = 256 << 10;

/// Receives the number of bytes processed so far. An error ends the work.
pub type Progress<'a> = &'a dyn Fn(u64) -> io::Result<()>;

/// Reports the bytes read from a stream.
struct Counted<'a, R> {
    inner: R,
    count: &'a Cell<u64>,
    progress: Progress<'a>,
}

impl<R: Read> Read for Counted<'_, R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let length = self.inner.read(buffer)?;
        self.count.set(self.count.get() + length as u64);
        (self.progress)(self.count.get()).map(|()| length)
    }
}

fn section_root(index: usize) -> PathBuf {
    format!("data/{index}").into()
}

/// Writes a backup. Errors in a section's input have the kind [`io::ErrorKind::InvalidData`].
pub(super) struct ArchiveWriter {
    tar: Builder<BufWriter<GzEncoder<File>>>,
    checksums: BTreeMap<PathBuf, String>,
}

impl ArchiveWriter {
    pub fn new(file: File, manifest: &Manifest) -> io::Result<ArchiveWriter> {
        let json = serde_json::to_vec_pretty(manifest)?;
        Manifest::parse(&json).map_err(|why| invalid(format!("the backup {why}")))?;
        if json.len() as u64 > MAX_MANIFEST_BYTES {
            return Err(invalid("the manifest exceeds 64 MiB; back up fewer deployments at a time"));
        }
        let mut tar =
            Builder::new(BufWriter::with_capacity(BUFFER_SIZE, GzEncoder::new(file, Compression::new(2))));
        FileEntry::private_file(json.len()).write(&mut tar, MANIFEST.as_ref(), json.as_slice())?;
        Ok(ArchiveWriter { tar, checksums: [(MANIFEST.into(), hex::encode(digest(&SHA256, &json)))].into() })
    }

    /// Appends the next section from a tar archive whose entries are `root` and the paths below it.
    pub fn append(
        &mut self,
        input: impl Read,
        root: &Path,
        progress: Progress<'_>,
    ) -> io::Result<SectionSummary> {
        let (to, mut check) = (section_root(self.checksums.len() - 1), SectionCheck::default());
        for_each_entry(Counted { inner: input, count: &Cell::new(0), progress }, |entry, content| {
            let entry = entry.below(root)?;
            check.add(&entry, content, |content| entry.write(&mut self.tar, &to, content))?;
            Ok(true)
        })?;
        let (summary, checksum, _) = check.finish();
        self.checksums.insert(to, checksum);
        Ok(summary)
    }

    /// The checksum of an appended section.
    pub fn checksum_of(&self, section: usize) -> Option<&String> {
        self.checksums.get(&section_root(section))
    }

    /// Completes the archive and makes it durable. Returns its size.
    pub fn finish(mut self) -> io::Result<u64> {
        let json = serde_json::to_vec_pretty(&self.checksums)?;
        FileEntry::private_file(json.len()).write(&mut self.tar, CHECKSUMS.as_ref(), json.as_slice())?;
        let file = self.tar.into_inner()?.into_inner()?.finish()?;
        file.sync_all()?;
        Ok(file.metadata()?.len())
    }
}

/// The checksum that [`ArchiveWriter::append`] would give a section.
pub(super) fn checksum(input: impl Read, root: &Path, progress: Progress<'_>) -> io::Result<String> {
    let mut check = SectionCheck::default();
    for_each_entry(Counted { inner: input, count: &Cell::new(0), progress }, |entry, content| {
        check.add(&entry.below(root)?, content, discard).map(|()| true)
    })?;
    Ok(check.finish().1)
}

/// The result of reading a mount without storing it.
pub(super) struct Inventory {
    pub summary: SectionSummary,
    /// The files that have many zeros.
    pub sparse_files: BTreeSet<PathBuf>,
    pub fingerprint: TreeFingerprint,
}

impl Inventory {
    /// Reads a tar archive whose entries are `root` and the paths below it.
    pub fn read(input: impl Read, root: &Path, progress: Progress<'_>) -> io::Result<Inventory> {
        let mut check = SectionCheck::default();
        let mut fingerprint = TreeFingerprint::default();
        for_each_entry(Counted { inner: input, count: &Cell::new(0), progress }, |entry, content| {
            let entry = entry.below(root)?;
            check.add(&entry, content, |content| fingerprint.add(&entry, content))?;
            Ok(true)
        })?;

        let (summary, _, sparse_files) = check.finish();
        Ok(Inventory { summary, sparse_files, fingerprint })
    }
}

/// Passes a tar archive, whose entries are `root` and the paths below it, to `sink`.
pub(super) fn unpack(
    input: impl Read,
    root: &Path,
    progress: Progress<'_>,
    sink: &mut dyn SectionSink,
) -> io::Result<()> {
    for_each_entry(Counted { inner: input, count: &Cell::new(0), progress }, |entry, content| {
        sink.add(&entry.below(root)?, content)?;
        discard(content)?;
        Ok(true)
    })?;
    sink.finish()
}

fn discard(content: &mut dyn Read) -> io::Result<()> {
    io::copy(content, &mut io::sink()).map(drop)
}

/// Receives the entries of a section, with paths relative to its root.
pub(super) trait SectionSink {
    /// Takes an entry, and as much of its content as it needs.
    fn add(&mut self, entry: &FileEntry, content: &mut dyn Read) -> io::Result<()>;

    /// Follows the last entry.
    fn finish(&mut self) -> io::Result<()>;
}

/// Where a section is extracted to.
pub(super) type SectionOutput = Box<dyn SectionSink>;

/// Writes a section as a tar archive.
pub(super) struct TarSink<W: Write> {
    pub tar: Builder<W>,
    /// The name that the section's root gets.
    pub root: PathBuf,
    /// The files that are written without their content.
    pub emptied: BTreeSet<PathBuf>,
}

impl<W: Write> SectionSink for TarSink<W> {
    fn add(&mut self, entry: &FileEntry, content: &mut dyn Read) -> io::Result<()> {
        match self.emptied.contains(&entry.path) {
            true => entry.emptied().write(&mut self.tar, &self.root, io::empty()),
            false => entry.write(&mut self.tar, &self.root, content),
        }
    }

    fn finish(&mut self) -> io::Result<()> {
        self.tar.finish().and_then(|()| self.tar.get_mut().flush())
    }
}

/// A backup that has been read to its end and is intact. The file stays open, so it cannot be exchanged.
pub struct Archive {
    file: File,
    /// Where it was opened.
    pub path: PathBuf,
    /// What it holds.
    pub manifest: Manifest,
    /// The extent of each section.
    pub sections: Vec<SectionSummary>,
    /// The files of each section that have many zeros.
    pub(super) sparse_files: Vec<BTreeSet<PathBuf>>,
    checksums: BTreeMap<PathBuf, String>,
}

impl Archive {
    /// Reads only the manifest. The error is a message for the user.
    pub(super) fn peek(path: &Path) -> Result<Manifest, String> {
        let mut scan = Scan::default();
        let read = File::open(path).and_then(|file| {
            for_each_entry(MultiGzDecoder::new(file), |entry, content| {
                scan.add(entry, content, &mut |_| None).map(|()| false)
            })
        });
        read.and(scan.manifest.ok_or_else(foreign)).map_err(|cause| describe(path, &cause))
    }

    /// Reads and verifies the whole file. The error is a message for the user.
    pub fn open(path: &Path, progress: Progress<'_>) -> Result<Archive, String> {
        let open = || {
            let file = File::open(path)?;
            let Scan { manifest, summaries, sparse_files, checksums, .. } =
                Scan::run(&file, progress, &mut |_| None)?;
            let manifest = manifest.ok_or_else(foreign)?;
            Ok(Archive {
                file,
                path: path.to_owned(),
                manifest,
                sections: summaries,
                sparse_files,
                checksums,
            })
        };
        open().map_err(|cause| describe(path, &cause))
    }

    /// The size of the file.
    pub(super) fn size(&self) -> u64 {
        self.file.metadata().map_or(0, |metadata| metadata.len())
    }

    /// Reads the file again, and writes each section for which `output` has a place. Only a success makes that data valid.
    pub(super) fn extract(
        &self,
        progress: Progress<'_>,
        output: &mut dyn FnMut(usize) -> Option<SectionOutput>,
    ) -> Result<(), String> {
        match Scan::run(&self.file, progress, output) {
            Ok(scan) if scan.checksums == self.checksums => Ok(()),
            Ok(_) => Err(format!("{} has changed since it was verified", self.path.display())),
            Err(cause) => Err(describe(&self.path, &cause)),
        }
    }
}

/// A fault of the archive, as the end of the sentence "FILE …".
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
struct Verdict(String);

fn foreign() -> io::Error {
    io::Error::other(Verdict("is not a backup of mcpp; name a file that `mcpp backup` wrote".into()))
}

fn describe(path: &Path, cause: &io::Error) -> String {
    let (name, remedy) = (path.display(), "copy it again, or use another backup");
    match cause.kind() {
        _ if cause.get_ref().is_some_and(|inner| inner.is::<Verdict>()) => format!("{name} {cause}"),
        _ if cause.raw_os_error().is_some() => format!("cannot read {name}: {cause}"),
        io::ErrorKind::UnexpectedEof => format!("{name} is cut off; {remedy}"),
        _ => format!("{name} is damaged: {cause}; {remedy}"),
    }
}

/// The state of one pass over an archive.
#[derive(Default)]
struct Scan {
    manifest: Option<Manifest>,
    /// The section that is being read, which follows those in `summaries`.
    section: SectionCheck,
    output: Option<SectionOutput>,
    summaries: Vec<SectionSummary>,
    sparse_files: Vec<BTreeSet<PathBuf>>,
    checksums: BTreeMap<PathBuf, String>,
    is_complete: bool,
}

impl Scan {
    fn run(
        mut file: &File,
        progress: Progress<'_>,
        output: &mut dyn FnMut(usize) -> Option<SectionOutput>,
    ) -> io::Result<Scan> {
        let mut magic = Vec::new();
        file.rewind().and_then(|()| file.take(2).read_to_end(&mut magic)).and_then(|_| file.rewind())?;
        if magic != [0x1f, 0x8b] {
            return Err(foreign());
        }
        let (mut scan, count) = (Scan::default(), Cell::new(0));
        let input = MultiGzDecoder::new(Counted { inner: file, count: &count, progress });
        for_each_entry(input, |entry, content| scan.add(entry, content, output).map(|()| true))?;
        match (&scan.manifest, scan.is_complete) {
            (None, _) => Err(foreign()),
            (_, false) => Err(io::ErrorKind::UnexpectedEof.into()),
            (_, true) => Ok(scan),
        }
    }

    fn add(
        &mut self,
        entry: FileEntry,
        content: &mut dyn Read,
        output: &mut dyn FnMut(usize) -> Option<SectionOutput>,
    ) -> io::Result<()> {
        let Some(manifest) = &self.manifest else {
            let json = read_json(&entry, MANIFEST, content)?.ok_or_else(foreign)?;
            self.manifest = Some(Manifest::parse(&json).map_err(|why| io::Error::other(Verdict(why)))?);
            self.checksums.insert(MANIFEST.into(), hex::encode(digest(&SHA256, &json)));
            return Ok(());
        };
        let count = manifest.sections.len();
        while self.summaries.len() < count {
            let (index, root) = (self.summaries.len(), section_root(self.summaries.len()));
            if entry.path.starts_with(&root) {
                let entry = entry.below(&root)?;
                if entry.is_root() {
                    self.output = output(index);
                }
                return self.section.add(&entry, content, |content| {
                    self.output.as_mut().map_or(Ok(()), |sink| sink.add(&entry, content))?;
                    discard(content)
                });
            }
            self.output.take().map_or(Ok(()), |mut sink| sink.finish())?;
            let (summary, checksum, sparse_files) = std::mem::take(&mut self.section).finish();
            self.sparse_files.push(sparse_files);
            self.summaries.push(summary);
            self.checksums.insert(root, checksum);
        }
        let Some(json) = read_json(&entry, CHECKSUMS, content)?.filter(|_| !self.is_complete) else {
            return Err(invalid(format!("the entry {} does not belong there", entry.path.display())));
        };
        let stated: BTreeMap<PathBuf, String> = serde_json::from_slice(&json).unwrap_or_default();
        if let Some((name, _)) = self.checksums.iter().find(|(name, sum)| stated.get(*name) != Some(sum)) {
            return Err(invalid(format!("the checksum of {} is wrong", name.display())));
        }
        self.is_complete = true;
        Ok(())
    }
}

/// Reads an entry if it has this name.
fn read_json(entry: &FileEntry, name: &str, content: &mut dyn Read) -> io::Result<Option<Vec<u8>>> {
    if entry.path != Path::new(name) {
        return Ok(None);
    }
    if entry.size > MAX_MANIFEST_BYTES {
        return Err(invalid(format!("{name} exceeds 64 MiB")));
    }
    let mut json = Vec::new();
    content.read_to_end(&mut json)?;
    if json.len() as u64 == entry.size { Ok(Some(json)) } else { Err(io::ErrorKind::UnexpectedEof.into()) }
}

#[cfg(test)]
mod tests;
