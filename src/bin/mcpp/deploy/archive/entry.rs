//! The entries of tar archives: reading them in bounded memory, checking their paths, and writing them again.

use std::collections::{BTreeSet, HashSet};
use std::io::{self, Read, Write};
use std::os::unix::ffi::OsStrExt as _;
use std::path::{Component, Path, PathBuf};

use ring::digest::{Context, SHA256};
use tar::{Builder, EntryType, Header};
use xxhash_rust::xxh3::{Xxh3, xxh3_128};

use mcpp::base::lexer::tar_members::for_each_member;

/// Length limit for a path, from Linux.
const MAX_PATH_BYTES: usize = 4096;

/// The size of a name in a plain header.
const PLAIN_NAME_BYTES: usize = 100;

const BLOCK_SIZE: u64 = 512;

/// The unit in which file systems leave out zeros.
pub(in crate::deploy) const HOLE_SIZE: usize = 4096;

/// A file with this many zeros in runs counts as sparse.
const MIN_ZERO_BYTES: u64 = 1 << 20;

/// Limit for the sparse files of a section. Further ones are restored in full.
const MAX_SPARSE_FILES: usize = 1024;

pub(super) fn invalid(why: impl Into<String>) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, why.into())
}

/// What a backup keeps of a file, apart from its content.
#[derive(Clone)]
pub(in crate::deploy) struct FileEntry {
    /// Relative, and without `.` and `..`.
    pub path: PathBuf,
    kind: EntryType,
    /// The target of a link. That of a hard link is a path like `path`.
    link: PathBuf,
    mode: u32,
    owner: (u64, u64),
    /// Seconds since the epoch.
    pub modified: u64,
    device: (u32, u32),
    pub size: u64,
}

/// Visits the entries of an archive until `visit` returns `false`. Fails if the archive has no end marker.
pub(super) fn for_each_entry(
    input: impl Read,
    mut visit: impl FnMut(FileEntry, &mut dyn Read) -> io::Result<bool>,
) -> io::Result<()> {
    let mut input = io::BufReader::with_capacity(super::BUFFER_SIZE, input);
    let has_ended = for_each_member(&mut input, |entry| {
        check_names(entry)?;
        visit(FileEntry::read(entry)?, entry)
    })?;
    if !has_ended {
        return Ok(());
    }

    // The marker is two empty blocks, of which the library reads one. The rest of a gzip stream has its checksum.
    match io::copy(&mut input, &mut io::sink())? {
        BLOCK_SIZE.. => Ok(()),
        _ => Err(io::ErrorKind::UnexpectedEof.into()),
    }
}

/// Refuses an entry whose name the tar library has lost. It cannot read a line break in an extended header, and then uses the
/// plain header's name, which is cut and has only ASCII. Two files could get the same one.
fn check_names(entry: &mut tar::Entry<'_, impl Read>) -> io::Result<()> {
    let Some(records) = entry.pax_extensions()? else { return Ok(()) };
    let keys: Vec<_> = records.map(|record| record.ok().map(|record| record.key_bytes().to_vec())).collect();
    // An extended attribute may have a line break too.
    let is_lost = |key: &[u8], plain: &[u8]| {
        keys.contains(&None)
            && !keys.contains(&Some(key.to_vec()))
            && (plain.contains(&b'\n') || plain.len() >= PLAIN_NAME_BYTES - 1)
    };
    let (path, link) = (entry.header().path_bytes(), entry.header().link_name_bytes().unwrap_or_default());
    if is_lost(b"path", &path) || is_lost(b"linkpath", &link) {
        let name = String::from_utf8_lossy(&path);
        return Err(invalid(format!("the name of a file like {name:?} has a line break; rename it")));
    }
    Ok(())
}

fn to_relative(path: &Path) -> io::Result<PathBuf> {
    if path.as_os_str().len() > MAX_PATH_BYTES {
        return Err(invalid(format!("a path exceeds {MAX_PATH_BYTES} bytes")));
    }
    let parts = path.components().filter(|part| *part != Component::CurDir).map(|part| match part {
        Component::Normal(name) => Ok(name),
        Component::ParentDir => Err(invalid(format!("the path {} has `..`", path.display()))),
        _ => Err(invalid(format!("the path {} is absolute", path.display()))),
    });
    parts.collect()
}

impl FileEntry {
    /// A file that only its owner may read.
    pub fn private_file(size: usize) -> FileEntry {
        FileEntry {
            path: PathBuf::new(),
            kind: EntryType::Regular,
            link: PathBuf::new(),
            mode: 0o600,
            owner: (0, 0),
            modified: chrono::Utc::now().timestamp().unsigned_abs(),
            device: (0, 0),
            size: size as u64,
        }
    }

    fn read(entry: &tar::Entry<'_, impl Read>) -> io::Result<FileEntry> {
        use EntryType::{Block, Char, Directory, Fifo, Link, Regular, Symlink};
        let (header, path) = (entry.header(), to_relative(&entry.path()?)?);
        let (kind, link) = (header.entry_type(), entry.link_name()?.unwrap_or_default());
        // The engine would end the name there, after the checks have seen another one.
        if [path.as_path(), &link].iter().any(|name| name.as_os_str().as_bytes().contains(&0)) {
            return Err(invalid("a path has a zero byte"));
        }
        let (link, device) = match kind {
            Regular | Directory | Fifo => Default::default(),
            Symlink => (link.into_owned(), (0, 0)),
            Link => (to_relative(&link)?, (0, 0)),
            Char | Block => {
                (PathBuf::new(), header.device_major()?.zip(header.device_minor()?).unwrap_or_default())
            }
            _ => return Err(invalid(format!("{} has an unknown type", path.display()))),
        };
        if kind != Regular && entry.size() > 0 {
            return Err(invalid(format!("{} is no file, but has content", path.display())));
        }
        let (mode, owner) = (header.mode()? & 0o7777, (header.uid()?, header.gid()?));
        // A time before 1970 is not a valid number.
        let modified = header.mtime().ok().filter(|time| i64::try_from(*time).is_ok()).unwrap_or(0);
        Ok(FileEntry { path, kind, link, mode, owner, modified, device, size: entry.size() })
    }

    /// Makes the paths relative to `root`.
    pub fn below(self, root: &Path) -> io::Result<FileEntry> {
        let strip = |path: &Path| {
            let outside = |_| invalid(format!("{} is outside {}", path.display(), root.display()));
            path.strip_prefix(root).map(Path::to_owned).map_err(outside)
        };
        let link = if self.kind == EntryType::Link { strip(&self.link)? } else { self.link };
        Ok(FileEntry { path: strip(&self.path)?, link, ..self })
    }

    /// The same entry without content.
    pub fn emptied(&self) -> FileEntry {
        FileEntry { size: 0, ..self.clone() }
    }

    pub fn is_root(&self) -> bool {
        self.path.as_os_str().is_empty()
    }

    /// Writes the entry with its paths below `root`.
    pub fn write(&self, tar: &mut Builder<impl Write>, root: &Path, content: impl Read) -> io::Result<()> {
        let mut header = Header::new_gnu();
        header.set_entry_type(self.kind);
        header.set_mode(self.mode);
        header.set_uid(self.owner.0);
        header.set_gid(self.owner.1);
        header.set_mtime(self.modified);
        header.set_size(self.size);
        header.set_device_major(self.device.0).and_then(|()| header.set_device_minor(self.device.1))?;
        let path = if self.is_root() { root.to_owned() } else { root.join(&self.path) };
        match self.kind {
            EntryType::Link => tar.append_link(&mut header, path, root.join(&self.link)),
            // Only a short target can be written without normalising it.
            EntryType::Symlink if header.set_link_name_literal(self.link.as_os_str().as_bytes()).is_err() => {
                tar.append_link(&mut header, path, &self.link)
            }
            _ => tar.append_data(&mut header, path, content),
        }
    }
}

/// The extent of a section.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SectionSummary {
    /// The number of files, directories and links, with its root. A socket has none.
    pub entries: u64,
    /// The total size of its files.
    pub bytes: u64,
    /// Whether its root is a directory.
    pub is_directory: bool,
}

impl SectionSummary {
    /// Whether it is more than an empty directory.
    pub fn has_data(&self) -> bool {
        self.entries > u64::from(self.is_directory)
    }
}

/// Checks the entries of a section, and computes its checksum.
///
/// The checksum covers each entry in order: its path and its link's target, each normalised and followed by a zero byte;
/// type flag, mode, user, group, time, device numbers and size as little-endian `u64`; and its content.
pub(super) struct SectionCheck {
    hash: Context,
    /// The hashed paths below which no entry may be.
    links: HashSet<u128>,
    sparse_files: BTreeSet<PathBuf>,
    summary: SectionSummary,
}

impl Default for SectionCheck {
    fn default() -> SectionCheck {
        SectionCheck {
            hash: Context::new(&SHA256),
            links: HashSet::new(),
            sparse_files: BTreeSet::new(),
            summary: SectionSummary::default(),
        }
    }
}

impl SectionCheck {
    /// Checks an entry, and lets `copy` read all of its content.
    pub fn add(
        &mut self,
        entry: &FileEntry,
        content: &mut dyn Read,
        copy: impl FnOnce(&mut dyn Read) -> io::Result<()>,
    ) -> io::Result<()> {
        self.check_paths(entry)?;
        for path in [&entry.path, &entry.link] {
            self.hash.update(path.components().collect::<PathBuf>().as_os_str().as_bytes());
            self.hash.update(&[0]);
        }
        let FileEntry { kind, mode, owner, modified, device, size, .. } = *entry;
        for number in [
            kind.as_byte().into(),
            mode.into(),
            owner.0,
            owner.1,
            modified,
            device.0.into(),
            device.1.into(),
            size,
        ] {
            self.hash.update(&number.to_le_bytes());
        }
        let mut hashed = Hashed { content, hash: &mut self.hash, size: 0, zeros: 0 };
        copy(&mut hashed)?;
        if hashed.size != size {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        if hashed.zeros >= MIN_ZERO_BYTES && self.sparse_files.len() < MAX_SPARSE_FILES {
            self.sparse_files.insert(entry.path.clone());
        }
        self.summary.is_directory |= entry.is_root() && kind == EntryType::Directory;
        self.summary.entries += 1;
        self.summary.bytes += size;
        Ok(())
    }

    fn check_paths(&mut self, entry: &FileEntry) -> io::Result<()> {
        let is_in_place = match self.summary.entries {
            0 => entry.is_root() && matches!(entry.kind, EntryType::Directory | EntryType::Regular),
            _ => !entry.is_root() && self.summary.is_directory,
        };
        if !is_in_place {
            return Err(invalid("a mount is neither one file nor one directory"));
        }
        let key = |path: &Path| xxh3_128(path.as_os_str().as_bytes());
        let is_link = |path: &Path| !self.links.is_empty() && self.links.contains(&key(path));
        let is_hard_link = entry.kind == EntryType::Link;
        if entry.path.ancestors().any(is_link) || is_hard_link && entry.link.ancestors().skip(1).any(is_link)
        {
            return Err(invalid(format!("the entry {} is below a link", entry.path.display())));
        }
        if entry.kind == EntryType::Symlink || is_hard_link && is_link(&entry.link) {
            self.links.insert(key(&entry.path));
        }
        Ok(())
    }

    /// Returns the extent, the checksum and the sparse files.
    pub fn finish(self) -> (SectionSummary, String, BTreeSet<PathBuf>) {
        (self.summary, hex::encode(self.hash.finish()), self.sparse_files)
    }
}

/// Tells whether two directories have the same names, types, modes, owners, link targets and contents.
///
/// It is a sum, because `tar` lists files in the order of their directory. That order also decides which of a file's hard
/// links has the content, so a name and its file are separate terms.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(in crate::deploy) struct TreeFingerprint(u128);

impl TreeFingerprint {
    /// Adds an entry, and reads all of its content.
    pub(super) fn add(&mut self, entry: &FileEntry, content: &mut dyn Read) -> io::Result<()> {
        self.0 = self.0.wrapping_add(xxh3_128(entry.path.as_os_str().as_bytes()));
        if entry.kind == EntryType::Link {
            return Ok(());
        }

        let FileEntry { kind, mode, owner, device, size, .. } = *entry;
        let mut file = Xxh3::new();
        for number in
            [kind.as_byte().into(), mode.into(), owner.0, owner.1, device.0.into(), device.1.into(), size]
        {
            file.update(&u64::to_le_bytes(number));
        }
        file.update(entry.link.components().collect::<PathBuf>().as_os_str().as_bytes());

        let mut buffer = [0; 2 * HOLE_SIZE];
        loop {
            let length = content.read(&mut buffer)?;
            if length == 0 {
                break;
            }
            file.update(&buffer[..length]);
        }
        self.0 = self.0.wrapping_add(file.digest128());
        Ok(())
    }
}

struct Hashed<'a> {
    content: &'a mut dyn Read,
    hash: &'a mut Context,
    size: u64,
    /// The number of bytes in pieces that have only zeros.
    zeros: u64,
}

impl Read for Hashed<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let length = self.content.read(buffer)?;
        self.hash.update(&buffer[..length]);
        self.size += length as u64;
        let empty =
            buffer[..length].chunks(HOLE_SIZE).filter(|piece| **piece == [0; HOLE_SIZE][..piece.len()]);
        self.zeros += empty.map(|piece| piece.len() as u64).sum::<u64>();
        Ok(length)
    }
}
