//! A `file` sink whose path has fields or dates. A [`FileSink`] writes each of its files.
//!
//! * All files are in the *folder*, the part of the path before its first placeholder.
//! * The sink writes and removes only [its own files](super::created_files).
//! * The checkpoint has the lengths of the files that were used last, and its time. After a kill, any other file that has
//!   changed since then is searched whole for the ids to skip.
//! * A closed file is synced with the open ones, before the next checkpoint. It may be closed many times until then.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, Metadata};
use std::io::{self, ErrorKind};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::{Duration, Instant, SystemTime};

use serde_json::{Value, json};
use xxhash_rust::xxh3::xxh3_64;

use super::closed_file::{ClosedFile, sync_closed};
use super::created_files::{CreatedFiles, is_below_folder};
use super::manifest::hidden_sibling;
use super::mode::create_folder;
use super::rotated_files::{RotatedFiles, is_older};
use super::{FileSink, RETENTION_INTERVAL};
use crate::base::config::canonical_path::ANY_VALUE;
use crate::base::config::{Diags, Settings};
use crate::base::event::{Event, FieldDemand, NO_TIME, SECOND, Schema, unix_now};
use crate::base::lexer::percent::encode_unless;
use crate::base::sorting::{IntoMap as _, SharedSort as _};
use crate::base::text::dated_name::DatedName;
use crate::base::text::template::check_fields;
use crate::pipeline::sinks::shared::{
    Chunk, ChunkOrigin, ChunkResult, FrameResult, Rejection, SendError, Sink,
};

/// The sink keeps this many files open, and at most this fraction of the process's limit.
const MAX_OPEN_FILES: u64 = 256;
const SHARE_OF_LIMIT: u64 = 16;

/// An event for a further file becomes a dead letter, so that log text cannot use up the disk's inodes.
const MAX_FILES: usize = 100_000;

/// A file without events for this long is closed.
const IDLE_TIME: Duration = Duration::from_secs(300);

/// A longer value is cut, and gets a hash.
const MAX_VALUE_BYTES: usize = 80;

/// Stands for a missing or empty field.
const UNKNOWN: &str = "unknown";

/// How far a file's modification time may be behind the clock, in seconds.
const CLOCK_TOLERANCE: i64 = 2;

/// The sink.
#[derive(Debug)]
pub(super) struct FileSet {
    /// Has the settings, and encodes the events. It is never opened.
    model: FileSink,
    name: DatedName,
    folder: PathBuf,
    /// The length of the folder in the setting.
    folder_len: usize,
    state: Mutex<SetState>,
    /// Held during a sync, so that another does not end before a file that the first has taken is durable.
    syncing: Mutex<()>,
    /// Set once a missing field was logged.
    warned: OnceLock<()>,
}

#[derive(Debug, Default)]
struct SetState {
    created: CreatedFiles,
    /// The files that were used last, and those that await replayed events.
    recent: BTreeMap<String, RecentFile>,
    /// The files that were closed after a write, and not synced since.
    unsynced: BTreeSet<ClosedFile>,
    retention_due: Option<Instant>,
    /// When the last write ended, or the sink was opened, in seconds since 1970.
    written_until: i64,
}

#[derive(Debug)]
struct RecentFile {
    output: RecentOutput,
    used_at: Instant,
}

#[derive(Debug)]
enum RecentOutput {
    Open(Box<FileSink>),
    Closed { saved: Option<Value>, awaits_replay: bool },
}

/// A file on the disk.
struct StoredFile {
    name: String,
    /// Its number, if it is rotated.
    number: Option<u64>,
    metadata: Metadata,
}

impl RecentFile {
    fn sink(&self) -> Option<&FileSink> {
        if let RecentOutput::Open(sink) = &self.output { Some(sink) } else { None }
    }

    fn save(&self) -> Option<Value> {
        match &self.output {
            RecentOutput::Open(sink) => sink.save(),
            RecentOutput::Closed { saved, .. } => saved.clone(),
        }
    }

    fn awaits_replay(&self) -> bool {
        matches!(self.output, RecentOutput::Closed { awaits_replay: true, .. })
    }
}

impl SetState {
    fn open_sink(&self, name: &str) -> Option<&FileSink> {
        self.recent.get(name)?.sink()
    }

    fn close(&mut self, name: &str) {
        let Some(file) = self.recent.get_mut(name) else { return };
        let Some(sink) = file.sink() else { return };
        sink.wait_for_compressor();

        if let Some(current) = sink.lock().as_ref().filter(|current| current.regular && current.dirty) {
            self.unsynced.insert(ClosedFile::new(&sink.path, &current.file));
        }
        let awaits_replay = sink.lock().as_ref().is_some_and(|current| !current.skip.is_empty());
        file.output = RecentOutput::Closed { saved: sink.save(), awaits_replay };
    }

    /// Closes and forgets the file that was used longest ago, if the limit is reached.
    fn make_room(&mut self) {
        let counted = Vec::from_iter(self.recent.iter().filter(|(_, file)| !file.awaits_replay()));
        let limit = rlimit::getrlimit(rlimit::Resource::NOFILE).map_or(1024, |(soft, _)| soft);
        if (counted.len() as u64) < MAX_OPEN_FILES.min(limit / SHARE_OF_LIMIT) {
            return;
        }

        let Some((oldest, _)) = counted.into_iter().min_by_key(|(_, file)| file.used_at) else { return };
        let oldest = oldest.clone();
        self.close(&oldest);
        if !self.recent[&oldest].awaits_replay() {
            self.recent.remove(&oldest);
        }
    }
}

impl FileSet {
    /// Checks the settings of `model`, whose path has its first placeholder at the offset `first`.
    pub(super) fn build(
        model: FileSink,
        first: usize,
        given: &Settings<'_>,
        diags: &mut Diags,
    ) -> Option<FileSet> {
        let settings = &model.settings;
        let name =
            DatedName::parse(given.text_at(&["path"], &settings.path), "a path", |letter| letter != '\0');
        let name = name
            .map_err(|(part, message)| diags.error(given.range_in(&["path"], part), message, "here", None))
            .ok()?;
        let folder_len = settings.path[..first].rfind('/').map_or(0, |slash| slash + 1);

        let mut refuse = |path: &[&str], message: &str, help: &str| {
            diags.error(given.range_at(path), message, "here", Some(help.to_owned()))
        };
        if !is_below_folder(&settings.path[folder_len..]) {
            refuse(&["path"], "`..` cannot follow a placeholder", "remove it");
        }
        if !settings.append {
            refuse(&["append"], "a path with placeholders is always appended to", "remove `append`");
        }
        if name.has_dates() && settings.rotate.keep.is_some() {
            refuse(
                &["rotate", "keep"],
                "`keep` would never remove the files of earlier dates",
                "use `max_age`",
            );
        }
        if settings.rotate.gzip && !settings.rotate.is_enabled() {
            refuse(&["rotate", "gzip"], "`gzip` applies only to rotated files", "add `interval: 1d`");
        }
        if settings.path.ends_with(".gz") {
            refuse(
                &["path"],
                "this file would not be compressed",
                "remove `.gz`, and add `rotate: { interval: 1d, gzip: true }`",
            );
        }
        super::check_retention(&settings.rotate, name.has_dates(), given, diags);

        let folder = given.dir.join(&settings.path[..folder_len]);
        Some(FileSet {
            model,
            name,
            folder,
            folder_len,
            state: Mutex::default(),
            syncing: Mutex::default(),
            warned: OnceLock::new(),
        })
    }

    fn lock(&self) -> MutexGuard<'_, SetState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn error_at(&self, name: &str, cause: io::Error) -> SendError {
        SendError::Unreachable { destination: self.folder.join(name).display().to_string(), cause }
    }

    /// Records a new file as the sink's own. While something else has its name, it gets a prefix.
    fn claim(&self, created: &mut CreatedFiles, wanted: &str) -> io::Result<String> {
        let mut name = wanted.to_owned();
        while !created.names().contains(&name) {
            match self.folder.join(&name).symlink_metadata() {
                Ok(_) => name.insert_str(name.rfind('/').map_or(0, |slash| slash + 1), "mcpp-"),
                Err(error) if error.kind() != ErrorKind::NotFound => return Err(error),
                Err(_) if created.names().len() >= MAX_FILES => {
                    let message = format!(
                        "the sink has {MAX_FILES} files; set `rotate.max_age`, or use fields with fewer values"
                    );
                    return Err(io::Error::new(ErrorKind::InvalidFilename, message));
                }
                Err(_) => {
                    create_folder(&self.folder, self.model.mode)?;
                    created.add(&name)?;
                    if name != wanted {
                        tracing::warn!(folder = %self.folder.display(), "this sink has not created {wanted}, so it writes to {name}");
                    }
                }
            }
        }
        Ok(name)
    }

    /// Opens one of the sink's files unless it is open. `saved` applies if the file is not a recent one.
    fn use_file<'s>(
        &self,
        state: &'s mut SetState,
        name: &str,
        saved: Option<Value>,
    ) -> Result<&'s mut RecentFile, SendError> {
        if state.open_sink(name).is_none() {
            let saved = state.recent.get(name).map_or(saved, RecentFile::save);
            state.make_room();

            let mut sink = FileSink::new(self.model.settings.clone(), self.model.line.clone(), &self.folder);
            sink.path = self.folder.join(name);
            sink.is_in_set = true;
            sink.open(saved.as_ref())?;
            state.recent.insert(
                name.to_owned(),
                RecentFile { output: RecentOutput::Open(Box::new(sink)), used_at: Instant::now() },
            );
        }
        Ok(state.recent.get_mut(name).expect("an open file is a recent one"))
    }

    /// Returns the number of frames written. If that is not all, the next attempt reports the error.
    fn write(&self, state: &mut SetState, wanted: &str, chunk: &Chunk) -> Result<usize, SendError> {
        let name = self.claim(&mut state.created, wanted).map_err(|cause| self.error_at(wanted, cause))?;
        let file = self.use_file(state, &name, None)?;
        file.used_at = Instant::now();
        file.sink().map_or(Ok(0), |sink| sink.store(chunk))
    }

    /// The rotated files of a name, oldest first, and then its current one.
    fn stored_files(&self, name: &str) -> io::Result<Vec<StoredFile>> {
        let path = self.folder.join(name);
        let current = match path.symlink_metadata() {
            Err(error) if error.kind() == ErrorKind::NotADirectory => return Ok(Vec::new()),
            Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::InvalidFilename) => None,
            other => Some((None, other?)),
        };
        let rotated = RotatedFiles::recorded(&path)?
            .stored()
            .into_iter()
            .map(|(number, metadata)| (Some(number), metadata));
        Ok(rotated
            .chain(current)
            .map(|(number, metadata)| StoredFile { name: name.to_owned(), number, metadata })
            .collect())
    }

    /// A file's state in the checkpoint. For another file that has changed since, it is a state from before that change.
    fn resume_point(&self, name: &str, saved: &Value) -> io::Result<Option<Value>> {
        let files = self.stored_files(name)?;
        if let Some(own) = saved["files"].get(name).filter(|_| !files.is_empty()) {
            return Ok(Some(own.clone()));
        }

        let since = saved["time"].as_i64().unwrap_or(i64::MAX).saturating_sub(CLOCK_TOLERANCE);
        let Some(first) = files.iter().find(|file| file.metadata.mtime() >= since) else { return Ok(None) };
        let current = files.iter().filter_map(|file| file.number).max().unwrap_or(0) + 1;
        Ok(Some(
            json!({ "generation": first.number.unwrap_or(current), "length": 0, "inode": first.metadata.ino() }),
        ))
    }

    /// Rotates a file whose interval has ended, and closes an idle one.
    fn maintain(&self, state: &mut SetState, name: &str) -> Result<(), SendError> {
        let rotate = &self.model.settings.rotate;
        let written = fs::metadata(self.folder.join(name))
            .ok()
            .filter(|file| file.len() > 0)
            .and_then(|file| file.modified().ok());
        let is_due = written.is_some_and(|time| rotate.period(time) != rotate.period(SystemTime::now()));
        let was_open = state.open_sink(name).is_some();
        if !is_due && !was_open {
            return Ok(());
        }

        let file = self.use_file(state, name, None)?;
        file.sink().map_or(Ok(()), FileSink::apply_retention)?;
        if !was_open || file.used_at.elapsed() > IDLE_TIME {
            state.close(name);
        }
        Ok(())
    }

    /// Applies the limits to all files together, except the open ones, and forgets the names that have no file.
    fn expire(&self, state: &mut SetState) -> io::Result<()> {
        let limits = &self.model.settings.rotate;
        let has_limit = limits.max_age.is_some() || limits.max_total_size.is_some();
        let mut files = Vec::new();
        for name in state.created.names() {
            files.extend(self.stored_files(name)?);
        }
        files.retain(|file| file.number.is_some() || state.open_sink(&file.name).is_none());
        files.shared_sort_by_key(|file| file.metadata.modified().ok());

        let mut ended = state.created.names().clone();
        ended.retain(|name| state.open_sink(name).is_none());
        let mut emptied = BTreeSet::new();
        let mut total = 0;
        for StoredFile { name, number, metadata } in files.into_iter().rev() {
            // A file may be closed only because of a restart, or of the limit on open files.
            let idle_time = metadata.modified().ok().and_then(|time| time.elapsed().ok());
            let is_in_use = number.is_none() && idle_time < Some(IDLE_TIME);
            let is_newest = total == 0;
            total += metadata.len();
            let limit = if metadata.len() == 0 && has_limit || is_older(&metadata, limits.max_age) {
                "max_age"
            } else if !is_newest && !is_in_use && limits.max_total_size.is_some_and(|limit| total > limit.0) {
                "max_total_size"
            } else {
                ended.remove(&name);
                continue;
            };

            let path = self.folder.join(&name);
            let removed = match number {
                Some(number) => {
                    RotatedFiles::recorded(&path).and_then(|rotated| rotated.remove(number, limit))
                }
                None => {
                    tracing::info!(path = %path.display(), "removing a file beyond `{limit}`");
                    fs::remove_file(&path)
                }
            };
            if let Err(cause) = removed {
                tracing::warn!(path = %path.display(), %cause, "cannot remove a file beyond `{limit}`");
                ended.remove(&name);
            }
            emptied.insert(name);
        }

        for name in &ended {
            state.recent.remove(name);
            drop(fs::remove_file(hidden_sibling(&self.folder.join(name), "rotated")));
        }
        for name in ended.intersection(&emptied) {
            for dir in Path::new(name).ancestors().skip(1).filter(|dir| !dir.as_os_str().is_empty()) {
                // This fails unless it is empty.
                drop(fs::remove_dir(self.folder.join(dir)));
            }
        }
        state.created.remove(&ended)
    }
}

/// Appends a field's value as one visible part of a path.
fn write_path_part(value: &[u8], out: &mut Vec<u8>) {
    let is_plain = |at: usize, byte: u8| {
        byte.is_ascii_alphanumeric() || byte == b'_' || at > 0 && matches!(byte, b'.' | b'-')
    };
    let mut text = encode_unless(&String::from_utf8_lossy(value), is_plain);
    if text.len() > MAX_VALUE_BYTES {
        text = format!("{}-{:016x}", &text[..MAX_VALUE_BYTES], xxh3_64(value));
    }
    out.extend_from_slice(if text.is_empty() { UNKNOWN } else { &text }.as_bytes());
}

impl Sink for FileSet {
    fn check(&self, input: &Schema, given: &Settings<'_>, diags: &mut Diags) {
        self.model.check(input, given, diags);
        check_fields(self.name.fields(), input, given, &["path"], diags);
    }

    fn demand(&self) -> FieldDemand {
        let mut demand = self.model.demand();
        demand.read("timestamp");
        self.name.fields().for_each(|(field, _)| demand.read(field.name()));
        demand
    }

    fn encode(&self, event: Event<'_>, chunk: &mut Chunk) {
        let time = Some(event.row().written_time()).filter(|time| *time != NO_TIME).unwrap_or_else(unix_now);
        let mut path = std::mem::take(&mut chunk.scratch);
        path.clear();
        let write_part = |value: &[u8], out: &mut Vec<u8>| {
            if value.is_empty() && self.warned.set(()).is_ok() {
                tracing::warn!(path = %self.model.settings.path, "an event lacks a field of the path, so its file has `{UNKNOWN}` there");
            }
            write_path_part(value, out);
        };
        self.name.write(&event, time, write_part, &mut path);
        let group = chunk.group(&path[self.folder_len..]);
        chunk.scratch = path;

        self.model.encode(event, chunk);
        chunk.frames.last_mut().expect("the event has a frame").group = group;
    }

    fn open(&self, saved: Option<&Value>) -> Result<(), SendError> {
        let template = &self.model.settings.path[self.folder_len..];
        let created = create_folder(&self.folder, self.model.mode)
            .and_then(|()| CreatedFiles::read(&self.folder, template, self.model.mode));
        let mut state = self.lock();
        state.created = created.map_err(|cause| self.model.error(cause))?;

        for name in state.created.names().clone() {
            let point = self
                .resume_point(&name, saved.unwrap_or(&Value::Null))
                .map_err(|cause| self.error_at(&name, cause))?;
            if point.is_some() {
                self.use_file(&mut state, &name, point)?;
                state.close(&name);
            }
        }
        state.written_until = unix_now() / SECOND;
        state.retention_due = Some(Instant::now());
        Ok(())
    }

    /// The path for any date and any values of its fields.
    fn stores_events(&self) -> bool {
        true
    }

    fn output_paths(&self) -> Vec<PathBuf> {
        vec![self.folder.join(&self.name.example(ANY_VALUE)[self.folder_len..])]
    }

    fn has_groups(&self) -> bool {
        true
    }

    fn send(&self, _: &ChunkOrigin, chunk: &Chunk) -> Result<ChunkResult, SendError> {
        let mut by_name: BTreeMap<&str, Vec<usize>> = BTreeMap::new();
        for (at, frame) in chunk.frames.iter().enumerate() {
            // An event that was spooled for a path without placeholders has no name.
            let name = &chunk.groups[frame.group as usize];
            by_name.entry(if name.is_empty() { UNKNOWN } else { name }).or_default().push(at);
        }

        let mut state = self.lock();
        state.created.restore().map_err(|cause| self.model.error(cause))?;
        let mut results = vec![FrameResult::Busy; chunk.frames.len()];
        let mut failure = None;
        for (name, frames) in by_name {
            match self.write(&mut state, name, &chunk.select(&frames)) {
                Ok(done) => frames[..done].iter().for_each(|at| results[*at] = FrameResult::Stored),
                Err(SendError::Unreachable { cause, .. })
                    if matches!(cause.kind(), ErrorKind::InvalidFilename | ErrorKind::NotADirectory) =>
                {
                    let rejection = Rejection::from_reason(format!("cannot create {name}: {cause}"));
                    frames.iter().for_each(|at| results[*at] = FrameResult::Rejected(rejection.clone()));
                }
                Err(error) => failure = Some(error),
            }
        }
        state.written_until = unix_now() / SECOND;

        let is_stuck = results.iter().all(|result| matches!(result, FrameResult::Busy));
        failure.filter(|_| is_stuck).map_or(Ok(ChunkResult::Each(results)), Err)
    }

    fn next_tick(&self) -> Option<Instant> {
        self.lock().retention_due
    }

    fn tick(&self) -> Result<(), SendError> {
        let mut state = self.lock();
        let names = state.created.names().clone();
        let failures = Vec::from_iter(names.iter().filter_map(|name| self.maintain(&mut state, name).err()));
        let expired = self.expire(&mut state).map_err(|cause| self.model.error(cause));

        state.retention_due = Some(Instant::now() + RETENTION_INTERVAL);
        failures.into_iter().next().map_or(expired, Err)
    }

    fn close(&self) -> Result<(), SendError> {
        let names = Vec::from_iter(self.lock().recent.keys().cloned());
        names.iter().for_each(|name| self.lock().close(name));
        self.sync()
    }

    fn save(&self) -> Option<Value> {
        let state = self.lock();
        let files = state.recent.iter().filter_map(|(name, file)| Some((name, file.save()?))).into_map();
        state.retention_due.map(|_| json!({ "time": state.written_until, "files": files }))
    }

    fn sync(&self) -> Result<(), SendError> {
        let _syncing = self.syncing.lock().unwrap_or_else(PoisonError::into_inner);

        // The lock is released after each file, so that writes continue.
        let names = Vec::from_iter(self.lock().recent.keys().cloned());
        names.iter().try_for_each(|name| self.lock().open_sink(name).map_or(Ok(()), FileSink::sync))?;

        // These include any file that was closed meanwhile.
        let closed = std::mem::take(&mut self.lock().unsynced);
        sync_closed(&closed).inspect_err(|_| self.lock().unsynced.extend(closed))
    }
}
