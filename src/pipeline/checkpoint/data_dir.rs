//! The data directory: the checkpoint file and the journal of later flush records.
//!
//! * The checkpoint is replaced atomically: write a temporary file, fsync, rename, fsync the directory.
//! * A flush record is durable once [`DataDir::sync_journal`] returns, and stays in the journal until its
//!   partition's saved position has passed it. A torn last entry has had no effect yet and is truncated.
//! * A foreign file, or one of another version, is rejected and left unchanged.
//! * Damage, as from a power cut, never prevents a start. A checkpoint that is no JSON becomes `NAME.checkpoint.corrupt`,
//!   and the logs are read again. The journal is truncated at its first damaged line.
//! * A file lock admits one process at a time. The OS releases it however the process ends.
//! * Directories have mode 0700 and files 0600, because checkpoints contain unfinished records.
//!
//! Files are named after the pipeline: `NAME.checkpoint`, `NAME.cuts`, `NAME.lock`.

use std::collections::HashMap;
use std::fs::{self, DirBuilder, File, TryLockError};
use std::io::{self, BufWriter, Read as _, Seek as _, SeekFrom, Write as _};
use std::os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};
use std::time::Duration;

use serde::de::IgnoredAny;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

use super::FlushRecord;
use super::snapshot::Checkpoint;
use crate::base::telemetry::failpoint;

/// The checkpoint version. No release wrote version 1.
const VERSION: u64 = 2;

/// Format identifier of the checkpoint file.
const CHECKPOINT_FORMAT: &str = "mcpp checkpoint";

/// The extension of a checkpoint that was set aside.
const CORRUPT_EXTENSION: &str = "checkpoint.corrupt";

/// First line of the journal: format identifier and version.
const JOURNAL_HEADER: &str = "mcpp cuts 1\n";

/// The newest supported journal version.
const JOURNAL_VERSION: u64 = 1;

/// Number of stale entries that triggers journal compaction.
const MAX_STALE_ENTRIES: usize = 1000;

const WRITE_BUFFER_SIZE: usize = 64 << 10;

/// Locking is retried because [`is_running`] holds the lock briefly.
const LOCK_RETRY_DELAY: Duration = Duration::from_millis(10);
const LOCK_RETRIES: usize = 5;

/// Why the data directory cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum DataDirError {
    /// Reading or writing failed.
    #[error("cannot use {path}")]
    Io {
        /// Path.
        path: String,
        /// The I/O error.
        #[source]
        cause: io::Error,
    },
    /// Another process uses it.
    #[error(
        "{path}: {holder} is already running this pipeline in this data directory; use another --data-dir, or change `name` in the pipeline file"
    )]
    Locked {
        /// Path of the lock file.
        path: String,
        /// Description of the lock holder.
        holder: String,
    },
    /// A newer mcpp wrote it.
    #[error(
        "{path} has version {found}, but this mcpp supports up to version {known}; the file is unchanged, upgrade mcpp"
    )]
    Newer {
        /// Path.
        path: String,
        /// Its version.
        found: u64,
        /// The newest supported version.
        known: u64,
    },
    /// The checkpoint is empty, cut off or overwritten.
    #[error("{path} is corrupt: {why}")]
    Corrupt {
        /// Path.
        path: String,
        /// The reason.
        why: String,
    },
    /// The file was not written by a release of mcpp.
    #[error("{path} cannot be used: {why}; move it away to start from scratch")]
    Invalid {
        /// Path.
        path: String,
        /// The reason.
        why: String,
    },
}

/// The open data directory of one pipeline.
#[derive(Debug)]
pub struct DataDir {
    checkpoint: PathBuf,
    journal_path: PathBuf,
    journal: File,
    /// Journal entries that are still needed.
    entries: Vec<JournalEntry>,
    /// Number of journal entries that are no longer needed.
    stale: usize,
    /// The journal may have entries of removed partitions. They would bring those back at the next start.
    obsolete: bool,
    /// The journal has entries that are not durable yet.
    unsynced: bool,
    lock: File,
}

/// A line of the journal.
#[derive(Clone, Debug, Serialize, Deserialize)]
struct JournalEntry {
    partition: String,
    #[serde(flatten)]
    cut: FlushRecord,
}

/// The checkpoint file.
#[derive(Serialize, Deserialize)]
struct CheckpointFile<S> {
    format: String,
    version: u64,
    saved: S,
}

impl DataDir {
    /// Opens the directory and loads the checkpoint, with the flush records after the saved positions in
    /// [`SavedPartition::cuts`](super::snapshot::SavedPartition). A partition with flush records but no saved position
    /// gets position `null` and starts from the beginning.
    pub fn open(dir: &Path, pipeline: &str) -> Result<(DataDir, Checkpoint), DataDirError> {
        create_private_dir(dir).map_err(|cause| io_error(dir, cause))?;
        let path = |extension: &str| dir.join(format!("{}.{extension}", file_name(pipeline)));
        let lock = lock(&path("lock"))?;
        let checkpoint = path("checkpoint");
        let journal_path = path("cuts");
        let mut saved = match peek(dir, pipeline) {
            Err(error @ DataDirError::Corrupt { .. }) => {
                let aside = path(CORRUPT_EXTENSION);
                set_aside(&checkpoint, &aside, &journal_path)?;
                tracing::error!(
                    "{error}; renamed it to {} and reading the logs from their start, so events may arrive twice and totals restart; \
                     unread lines are missing if they are in rotated files outside `paths`, or beyond `ignore_older`",
                    aside.display()
                );
                Checkpoint::default()
            }
            other => other?.unwrap_or_default(),
        };

        let (journal, all) = open_journal(&journal_path)?;
        let needed = |entry: &JournalEntry| is_needed(&saved, entry);
        let (entries, stale): (Vec<JournalEntry>, Vec<JournalEntry>) = all.into_iter().partition(needed);
        for JournalEntry { partition, cut } in &entries {
            saved.partitions.entry(partition.clone()).or_default().cuts.push(cut.clone());
        }
        // A killed run may have left entries that it did not sync.
        if !entries.is_empty() {
            journal.sync_data().map_err(|cause| io_error(&journal_path, cause))?;
        }
        let store = DataDir {
            checkpoint,
            journal_path,
            journal,
            entries,
            stale: stale.len(),
            obsolete: false,
            unsynced: false,
            lock,
        };
        Ok((store, saved))
    }

    /// When the state was first written or copied to this place, if the file system says. The lock file is never replaced.
    pub fn created_at(&self) -> Option<crate::base::event::Nanos> {
        let created = self.lock.metadata().and_then(|metadata| metadata.created()).ok()?;
        created.duration_since(std::time::UNIX_EPOCH).ok()?.as_nanos().try_into().ok()
    }

    /// Unlocks the directory for the next run, even if threads of this run still hold a reference.
    pub fn release(&self) {
        if let Err(error) = self.lock.unlock() {
            tracing::debug!(%error, "cannot unlock the data directory; the lock is released at exit");
        }
    }

    /// Replaces the checkpoint durably and prunes the flush records before its positions.
    pub fn write(&mut self, saved: &Checkpoint) -> Result<(), DataDirError> {
        // An aggregating branch may already be past an unsynced flush.
        self.sync_journal()?;
        self.remove_obsolete()?;
        let document = CheckpointFile { format: CHECKPOINT_FORMAT.to_owned(), version: VERSION, saved };
        replace_with(&self.checkpoint, |file| Ok(serde_json::to_writer(file, &document)?))
            .map_err(|cause| io_error(&self.checkpoint, cause))?;
        let before = self.entries.len();
        self.entries.retain(|entry| is_needed(saved, entry));
        self.entries.shrink_to_fit();
        self.stale += before - self.entries.len();
        if self.stale >= MAX_STALE_ENTRIES || (self.stale > 0 && self.entries.is_empty()) {
            self.compact_journal().map_err(|cause| io_error(&self.journal_path, cause))?;
        }
        Ok(())
    }

    /// Like [`DataDir::write`], for a checkpoint in which partitions have new keys. `new_keys` maps the old ones to them.
    pub fn write_renamed(
        &mut self,
        saved: &Checkpoint,
        new_keys: &HashMap<String, String>,
    ) -> Result<(), DataDirError> {
        for entry in &mut self.entries {
            if let Some(key) = new_keys.get(&entry.partition) {
                entry.partition.clone_from(key);
            }
        }
        self.write(saved)?;
        self.compact_journal().map_err(|cause| io_error(&self.journal_path, cause))
    }

    /// Appends a partition's flush records. They are durable after [`DataDir::sync_journal`] or the next checkpoint.
    pub fn append_flushes(&mut self, partition: &str, flushes: &[FlushRecord]) -> Result<(), DataDirError> {
        let mut lines = Vec::new();
        let first = self.entries.len();
        self.entries.extend(
            flushes.iter().map(|cut| JournalEntry { partition: partition.to_owned(), cut: cut.clone() }),
        );
        for entry in &self.entries[first..] {
            serde_json::to_writer(&mut lines, entry)
                .map_err(|cause| io_error(&self.journal_path, cause.into()))?;
            lines.push(b'\n');
        }
        self.unsynced = true;
        let appended = append(&mut self.journal, &lines);
        appended.map_err(|cause| io_error(&self.journal_path, cause))
    }

    /// Makes the appended flush records durable.
    pub fn sync_journal(&mut self) -> Result<(), DataDirError> {
        if self.unsynced {
            self.journal.sync_data().map_err(|cause| io_error(&self.journal_path, cause))?;
            self.unsynced = false;
        }
        Ok(())
    }

    /// Removes the flush records of the selected partitions immediately, because their numbers may be reused.
    pub fn remove_flushes(&mut self, is_selected: impl Fn(&str) -> bool) -> Result<(), DataDirError> {
        let before = self.entries.len();
        self.entries.retain(|entry| !is_selected(&entry.partition));
        self.stale += before - self.entries.len();
        self.obsolete |= self.stale > 0;
        self.remove_obsolete()
    }

    /// Rewrites the journal if it may have entries of removed partitions.
    fn remove_obsolete(&mut self) -> Result<(), DataDirError> {
        if self.obsolete {
            self.compact_journal().map_err(|cause| io_error(&self.journal_path, cause))?;
        }
        Ok(())
    }

    /// Rewrites the journal without its stale entries.
    fn compact_journal(&mut self) -> io::Result<()> {
        let mut bytes = JOURNAL_HEADER.as_bytes().to_vec();
        for entry in &self.entries {
            serde_json::to_writer(&mut bytes, entry)?;
            bytes.push(b'\n');
        }
        replace(&self.journal_path, &bytes)?;
        self.journal = File::options().append(true).open(&self.journal_path)?;
        (self.stale, self.obsolete) = (0, false);
        Ok(())
    }
}

/// Creates a directory with mode 0700 if it does not exist. Missing parents get the default mode.
///
/// # Errors
///
/// The directory cannot be created.
pub fn create_private_dir(dir: &Path) -> io::Result<()> {
    if let Some(parent) = dir.parent().filter(|parent| !parent.as_os_str().is_empty()) {
        fs::create_dir_all(parent)?;
    }
    match DirBuilder::new().mode(0o700).create(dir) {
        Err(_) if dir.is_dir() => Ok(()),
        created => created,
    }
}

/// Reads a pipeline's checkpoint, if any, without side effects. Safe while the pipeline runs.
///
/// # Errors
///
/// The checkpoint cannot be read.
pub fn peek(dir: &Path, pipeline: &str) -> Result<Option<Checkpoint>, DataDirError> {
    let path = dir.join(format!("{}.checkpoint", file_name(pipeline)));
    read_document(&path)?.map(|document| parse(&path, &document)).transpose()
}

/// Renames a corrupt checkpoint. The journal is emptied first, because its records count from the lost positions.
fn set_aside(checkpoint: &Path, aside: &Path, journal_path: &Path) -> Result<(), DataDirError> {
    let (journal, _) = open_journal(journal_path)?;
    let emptied = journal.set_len(JOURNAL_HEADER.len() as u64).and_then(|()| journal.sync_all());
    emptied.map_err(|cause| io_error(journal_path, cause))?;

    let renamed = fs::rename(checkpoint, aside).and_then(|()| sync_parent_dir(aside));
    renamed.map_err(|cause| io_error(checkpoint, cause))
}

/// The corrupt checkpoint that was set aside, until the user removes it.
pub fn lost_checkpoint(dir: &Path, pipeline: &str) -> Option<PathBuf> {
    Some(dir.join(format!("{}.{CORRUPT_EXTENSION}", file_name(pipeline)))).filter(|aside| aside.exists())
}

/// Whether a process is running the pipeline.
pub fn is_running(dir: &Path, pipeline: &str) -> bool {
    // A process that tries to lock during this probe retries.
    let lock = File::open(dir.join(format!("{}.lock", file_name(pipeline))));
    lock.is_ok_and(|lock| matches!(lock.try_lock_shared(), Err(TryLockError::WouldBlock)))
}

/// Whether the flush record is after the saved position.
fn is_needed(saved: &Checkpoint, entry: &JournalEntry) -> bool {
    saved.partitions.get(&entry.partition).is_none_or(|partition| entry.cut.number > partition.cut)
}

fn append(file: &mut File, lines: &[u8]) -> io::Result<()> {
    let length = file.metadata()?.len();
    let (first, rest) = lines.split_at(if failpoint::ENABLED { lines.len() / 2 } else { lines.len() });
    let written = file.write_all(first).and_then(|()| {
        failpoint::point("cut-half-written");
        file.write_all(rest)?;
        failpoint::point("cut-written");
        Ok(())
    });
    if written.is_err() {
        // A partial line would corrupt the next entry.
        file.set_len(length)?;
    }
    written
}

/// Locks a file until the result is dropped.
pub fn lock(path: &Path) -> Result<File, DataDirError> {
    let open = File::options().create(true).write(true).truncate(false).mode(0o600).open(path);
    let mut file = open.map_err(|cause| io_error(path, cause))?;
    let mut locked = file.try_lock();
    for _ in 0..LOCK_RETRIES {
        if matches!(locked, Err(TryLockError::WouldBlock)) {
            std::thread::sleep(LOCK_RETRY_DELAY);
            locked = file.try_lock();
        }
    }
    match locked {
        Ok(()) => {
            // The pid is only for other processes' error messages. The OS releases the lock at exit.
            let text = format!("{}\n", std::process::id());
            let written = file.set_len(0).and_then(|()| file.write_all(text.as_bytes()));
            written.map_err(|cause| io_error(path, cause))?;
            Ok(file)
        }
        Err(TryLockError::WouldBlock) => {
            let holder = fs::read_to_string(path).unwrap_or_default();
            let holder = match holder.trim().parse::<u32>() {
                Ok(process) => format!("process {process}"),
                Err(_) => "another process".to_owned(),
            };
            Err(DataDirError::Locked { path: path.display().to_string(), holder })
        }
        Err(TryLockError::Error(cause)) => Err(io_error(path, cause)),
    }
}

fn parse(path: &Path, document: &CheckpointFile<Box<RawValue>>) -> Result<Checkpoint, DataDirError> {
    serde_json::from_str(document.saved.get()).map_err(|error| invalid_file(path, error.to_string()))
}

/// Reads the checkpoint file, if any, and validates its format and version.
fn read_document(path: &Path) -> Result<Option<CheckpointFile<Box<RawValue>>>, DataDirError> {
    let bytes = match fs::read(path) {
        Ok(bytes) => bytes,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(cause) => return Err(io_error(path, cause)),
    };
    let document: CheckpointFile<Box<RawValue>> =
        serde_json::from_slice(&bytes).map_err(|error| unparsable_checkpoint(path, &bytes, &error))?;
    if document.format != CHECKPOINT_FORMAT {
        return Err(invalid_file(path, "not an mcpp checkpoint".to_owned()));
    }
    if document.version > VERSION {
        return Err(newer_version(path, document.version, VERSION));
    }
    if document.version < VERSION {
        return Err(invalid_file(path, format!("version {} predates the first release", document.version)));
    }
    Ok(Some(document))
}

/// Distinguishes a damaged checkpoint from a newer one and from another program's JSON.
fn unparsable_checkpoint(path: &Path, bytes: &[u8], error: &serde_json::Error) -> DataDirError {
    let start = format!(r#"{{"format":"{CHECKPOINT_FORMAT}","version":"#);
    if let Some(version) = version_after(bytes, &start).filter(|version| *version > VERSION) {
        return newer_version(path, version, VERSION);
    }
    if error.is_data() && serde_json::from_slice::<IgnoredAny>(bytes).is_ok() {
        return invalid_file(path, error.to_string());
    }

    DataDirError::Corrupt { path: path.display().to_string(), why: error.to_string() }
}

/// Parses the version number that follows `prefix` at the start of a file.
pub fn version_after(file: &[u8], prefix: &str) -> Option<u64> {
    let rest = file.strip_prefix(prefix.as_bytes())?;
    let digits = rest.iter().take_while(|b| b.is_ascii_digit()).count();
    std::str::from_utf8(&rest[..digits]).ok()?.parse().ok()
}

/// Opens the journal and truncates it at a torn or damaged line.
fn open_journal(path: &Path) -> Result<(File, Vec<JournalEntry>), DataDirError> {
    let io = |cause| io_error(path, cause);
    let mut file = File::options().read(true).append(true).create(true).mode(0o600).open(path).map_err(io)?;
    let mut bytes = Vec::new();
    file.read_to_end(&mut bytes).map_err(io)?;
    if let Some(version) = version_after(&bytes, "mcpp cuts ").filter(|version| *version > JOURNAL_VERSION) {
        return Err(newer_version(path, version, JOURNAL_VERSION));
    }
    let is_text = str::from_utf8(&bytes).is_ok_and(|text| text.contains('\n') && !text.contains('\0'));
    if is_text && !bytes.starts_with(JOURNAL_HEADER.as_bytes()) {
        return Err(invalid_file(path, "not an mcpp journal".to_owned()));
    }

    let (entries, intact_len) = parse_journal(&bytes);
    // A kill leaves at most the start of one line.
    if bytes[intact_len..].iter().any(|byte| matches!(byte, b'\n' | 0)) {
        tracing::warn!(
            "{} is corrupt from byte {intact_len}; discarding the rest, so resent records may be joined differently",
            path.display()
        );
    }
    if intact_len < bytes.len() {
        file.set_len(intact_len as u64).map_err(io)?;
        file.seek(SeekFrom::End(0)).map_err(io)?;
    }
    if intact_len == 0 {
        file.write_all(JOURNAL_HEADER.as_bytes()).and_then(|()| file.sync_all()).map_err(io)?;
        sync_parent_dir(path).map_err(io)?;
    }
    Ok((file, entries))
}

/// The entries before the first torn or damaged line, and the offset of that line.
fn parse_journal(bytes: &[u8]) -> (Vec<JournalEntry>, usize) {
    let Some(lines) = bytes.strip_prefix(JOURNAL_HEADER.as_bytes()) else { return (Vec::new(), 0) };
    let mut entries = Vec::new();
    let mut intact_len = JOURNAL_HEADER.len();

    for line in lines.split_inclusive(|byte| *byte == b'\n') {
        let Some(Ok(entry)) = line.strip_suffix(b"\n").map(serde_json::from_slice) else { break };
        entries.push(entry);
        intact_len += line.len();
    }
    (entries, intact_len)
}

/// Replaces a file atomically and durably.
pub fn replace(path: &Path, bytes: &[u8]) -> io::Result<()> {
    replace_with(path, |file| file.write_all(bytes))
}

/// Like [`replace`], for content that is too large to buffer.
fn replace_with(path: &Path, write: impl FnOnce(&mut BufWriter<File>) -> io::Result<()>) -> io::Result<()> {
    let mut temp_path = path.as_os_str().to_owned();
    temp_path.push(".part");
    let file = File::options().write(true).create(true).truncate(true).mode(0o600).open(&temp_path)?;
    let mut writer = BufWriter::with_capacity(WRITE_BUFFER_SIZE, file);
    write(&mut writer)?;
    let file = writer.into_inner()?;
    failpoint::point("replacement-written");
    file.sync_all()?;
    failpoint::point("replacement-durable");
    fs::rename(&temp_path, path)?;
    failpoint::point("replacement-renamed");
    sync_parent_dir(path)?;
    failpoint::point("replaced");
    Ok(())
}

/// Makes the creation or renaming of a file durable.
pub fn sync_parent_dir(path: &Path) -> io::Result<()> {
    let dir = path.parent().filter(|dir| !dir.as_os_str().is_empty());
    File::open(dir.unwrap_or(Path::new(".")))?.sync_all()
}

/// Encodes a pipeline name as a file name: all but letters, digits, `-`, `_` and non-leading dots become `%XX`.
fn file_name(pipeline: &str) -> String {
    crate::base::lexer::percent::encode_unless(pipeline, |at, byte| {
        byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_') || byte == b'.' && at > 0
    })
}

fn io_error(path: &Path, cause: io::Error) -> DataDirError {
    DataDirError::Io { path: path.display().to_string(), cause }
}

fn newer_version(path: &Path, found: u64, known: u64) -> DataDirError {
    DataDirError::Newer { path: path.display().to_string(), found, known }
}

fn invalid_file(path: &Path, why: String) -> DataDirError {
    DataDirError::Invalid { path: path.display().to_string(), why }
}

#[cfg(test)]
mod tests;
