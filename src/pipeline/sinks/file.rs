//! `file`: writes events as lines to a file, with rotation by size and time.
//!
//! * An acknowledged event has been written. The file length is sampled about once a second, and the file is synced
//!   before the positions that depend on it are saved.
//! * With JSON and ids, a kill causes no duplicates. On restart the sink truncates a torn last line, reads the ids
//!   after the saved length (across rotations) and skips each of them once during the replay. Ids not yet replayed are
//!   saved with the length, in case of another kill.
//! * A full disk leaves no partial line.
//! * Rotated files are `PATH.N`, or `PATH.N.gz` once compressed; `N` only grows. The current file is always `PATH`.
//!   A compressed file carries its [index](crate::pipeline::sources::shared::block_index).
//! * The sink shortens or removes only what it has written; [`rotated_files`] has the proof for the rotated files.
//!
//! Without ids (`id: false`, `format: raw`, a template), a kill duplicates the events written after the last save.

use std::collections::HashSet;
use std::fs::File;
use std::io::{self, Write as _};
use std::ops::Range;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread::JoinHandle;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use serde_json::{Value, json};

use crate::base::config::canonical_path::Inode;
use crate::base::config::units::{Interval, Size};
use crate::base::config::{Diags, Settings};
use crate::base::event::{Event, FieldDemand, Schema};
use crate::base::lexer::export_line::SEQUENCE_KEY;
use crate::base::telemetry::failpoint;

use crate::pipeline::sinks::shared::line_format::LineFormat;
use crate::pipeline::sinks::shared::{
    AnySink, Chunk, ChunkOrigin, ChunkResult, FrameResult, SendError, Sink, SinkKind,
};

mod closed_file;
mod created_files;
mod file_set;
mod manifest;
mod mode;
pub mod rotated_files;
pub mod scope;
use file_set::FileSet;
pub use mode::create_output;
use mode::{FileMode, open};
use rotated_files::{EarlierRuns, RotatedFiles};
use scope::{ArchivedScope, SCOPE_KEY};

/// Maximum ids to skip that are saved individually. With more, the startup state is saved again, so the next run
/// rescans the file from there.
const MAX_SAVED_SKIP_IDS: usize = 10_000;

/// A skip set larger than [`MAX_SAVED_SKIP_IDS`] is dropped after this many bytes without a match: its input cannot be
/// replayed.
const SKIP_EXPIRY_BYTES: u64 = 256 << 20;

const ID_MEMBER_LEN: usize = r#""id":"""#.len() + 32;

/// Parses the number that the setting `sequence` has added to a line.
pub fn parse_sequence(line: &[u8]) -> Option<u64> {
    let head = &line[..line.len().checked_sub(ID_MEMBER_LEN + ",}".len())?];
    let (key, number) = head.split_at(memchr::memrchr(b':', head)?);
    key.strip_suffix(b"\"")?.strip_suffix(SEQUENCE_KEY.as_bytes())?;
    str::from_utf8(&number[1..]).ok()?.parse().ok()
}

/// Time between two checks of `max_age` and `max_total_size`.
const RETENTION_INTERVAL: Duration = Duration::from_secs(60);

/// Registry entry for this sink.
pub const KIND: SinkKind = SinkKind {
    name: "file",
    summary: "writes events to a file, with rotation",
    schema: || schemars::schema_for!(FileSettings),
    build,
};

/// Writes events to a file, one per line. Relative paths are resolved against the pipeline file's directory; missing
/// directories are created.
#[derive(Clone, Debug, serde::Deserialize, schemars::JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct FileSettings {
    /// The file to write; it may have [fields and dates](../reference/destinations.md#a-file-per-server-or-day). No other sink or source may
    /// use it. Rotated files are `PATH.1`, `PATH.2`, …; `rotate` limits only those that mcpp has rotated.
    pub path: String,
    /// Line format: `json` (one object per line),
    /// `beats` (JSON in Filebeat's layout), `raw` (the record as it was read), or a template such as
    /// `"{timestamp} {level} {message}"`.
    #[serde(default = "json_format")]
    pub format: String,
    /// Append the event id to JSON output as the last key, `id`. The ids deduplicate events replayed after a kill;
    /// without them, duplicates are possible.
    #[serde(default = "crate::base::config::yes")]
    pub id: bool,
    /// Write each record's number in its log before the id, as `mcpp_seq`. It orders lines that have the same time.
    #[serde(default)]
    pub sequence: bool,
    /// Append to an existing file. `false` truncates it at startup, unless an earlier run is resumed.
    #[serde(default = "crate::base::config::yes")]
    pub append: bool,
    /// Permissions of the file and its rotated files, in octal as for `chmod`: `"0644"` lets every user read. Default:
    /// new files get 0640 and new folders 0750, and existing ones keep their mode.
    #[serde(default)]
    pub mode: Option<FileMode>,
    /// When to rotate the file. If unset, it grows without limit.
    #[serde(default)]
    pub rotate: Rotate,
}

/// Rotation settings.
#[derive(Clone, Debug, Default, serde::Deserialize, schemars::JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct Rotate {
    /// Rotate before the file exceeds this size, such as `100MiB`.
    pub size: Option<Size>,
    /// Rotate at every multiple of this interval in UTC: `1h` on the hour, `1d` at midnight.
    pub interval: Option<Interval>,
    /// Compress rotated files with gzip.
    pub gzip: bool,
    /// Number of rotated files to keep. If unset, all are kept.
    pub keep: Option<u32>,
    /// Remove a rotated file this long after its last line was written, such as `7d`. Needs `interval`, or a date in the path.
    pub max_age: Option<Interval>,
    /// Remove the oldest rotated files while all of them together, as stored, exceed this size, such as `10GiB`. The newest
    /// stays.
    pub max_total_size: Option<Size>,
}

impl Rotate {
    fn is_enabled(&self) -> bool {
        self.size.is_some() || self.interval.is_some()
    }

    /// The index of the rotation interval that a time belongs to.
    fn period(&self, time: SystemTime) -> u64 {
        let Some(every) = self.interval else { return 0 };
        time.duration_since(UNIX_EPOCH).map_or(0, |since| since.as_secs() / every.0.as_secs().max(1))
    }
}

fn json_format() -> String {
    "json".to_owned()
}

fn build(given: &Settings<'_>, diags: &mut Diags) -> Option<AnySink> {
    let settings: FileSettings = given.read(diags)?;
    let line = LineFormat::parse(&settings.format, given, "", diags);
    if settings.path.is_empty() || settings.path.ends_with('/') {
        diags.error(given.range_at(&["path"]), "the path must name a file", "this is a directory", None);
        return None;
    }
    if let Some(Err(message)) = settings.mode.as_ref().map(FileMode::to_bits) {
        let help = Some("write an octal mode, such as \"0640\"".to_owned());
        diags.error(given.range_at(&["mode"]), message, "this mode", help);
        return None;
    }
    if settings.rotate.size == Some(Size(0)) {
        diags.error(
            given.range_at(&["rotate", "size"]),
            "the rotation size must be greater than 0",
            "zero size",
            None,
        );
        return None;
    }
    if settings.rotate.interval.is_some_and(|every| every.0.as_secs() == 0) {
        let help = Some("use 1s or more".to_owned());
        diags.error(
            given.range_at(&["rotate", "interval"]),
            "the rotation interval is too short",
            "under a second",
            help,
        );
        return None;
    }
    if settings.sequence && (settings.format != "json" || !settings.id) {
        let help = Some("remove the sink's `format` and `id`".into());
        diags.error(
            given.range_at(&["sequence"]),
            "`sequence` needs JSON with event ids",
            "this setting",
            help,
        );
    }
    if let Some(part) = placeholder(given, &settings.path) {
        let model = FileSink::new(settings, line?, given.dir);
        return Some(AnySink::Sink(Box::new(FileSet::build(model, part.start, given, diags)?)));
    }
    check_retention(&settings.rotate, false, given, diags);
    Some(AnySink::Sink(Box::new(FileSink::new(settings, line?, given.dir))))
}

/// A path that `has_dates` starts new files without rotation.
fn check_retention(rotate: &Rotate, has_dates: bool, given: &Settings<'_>, diags: &mut Diags) {
    let limits = [
        ("max_age", rotate.max_age.map(|age| age.0.is_zero())),
        ("max_total_size", rotate.max_total_size.map(|size| size.0 == 0)),
    ];
    for (key, is_zero) in limits {
        let (problem, help) = match is_zero {
            Some(true) => ("would remove every rotated file at once", "omit it for no limit"),
            Some(false) if has_dates => continue,
            Some(false) if key == "max_age" && rotate.interval.is_none() => {
                ("applies only to rotated files", "add `interval: 1h`, so that a quiet log is rotated too")
            }
            Some(false) if !rotate.is_enabled() => {
                ("applies only to rotated files", "add `interval: 1h` or `size: 100MiB`")
            }
            _ => continue,
        };
        diags.error(
            given.range_at(&["rotate", key]),
            format!("this `{key}` {problem}"),
            "this limit",
            Some(help.into()),
        );
    }
}

/// Finds the first placeholder in a sink's path: `{deployment}`, `%Y`. Text substituted from variables is literal.
pub(crate) fn placeholder(settings: &Settings<'_>, path: &str) -> Option<Range<usize>> {
    let given = settings.text_at(&["path"], path).with_dates();
    let field = || given.find(0, &['{']).and_then(|at| Some(at..given.find(at, &['}'])? + 1));
    let is_date = |at: usize| path[at + 1..].starts_with(|c: char| c.is_ascii_alphabetic());
    let is_own = |at: usize| given.find(at, &['%']) == Some(at);
    let date =
        || path.match_indices('%').find(|(at, _)| is_date(*at) && is_own(*at)).map(|(at, _)| at..at + 2);
    field().into_iter().chain(date()).min_by_key(|part| part.start)
}

/// The `file` sink.
#[derive(Debug)]
pub struct FileSink {
    settings: FileSettings,
    line: LineFormat,
    path: PathBuf,
    mode: Option<u32>,
    /// Whether replayed events are deduplicated by id.
    by_id: bool,
    /// Whether a [`FileSet`] has created it. Files with its name and a number may then be those of other values.
    is_in_set: bool,
    /// The field with the team, if the sink is a dashboard's history.
    team_field: Option<String>,
    state: Mutex<Option<OpenOutput>>,
}

/// The file being written.
#[derive(Debug)]
struct OpenOutput {
    file: Arc<File>,
    /// A regular file, not a device or pipe.
    regular: bool,
    length: u64,
    generation: u64,
    /// Index of the rotation interval that the file belongs to.
    period: u64,
    /// Ids already written after the saved length; each is skipped once.
    skip: HashSet<u128>,
    /// Bytes written since the last skipped event.
    since_skip: u64,
    /// The saved state that this run started from.
    initial_state: Option<Value>,
    /// The compressor holds the lock while it runs.
    rotated: Arc<Mutex<RotatedFiles>>,
    compressor: Option<JoinHandle<()>>,
    /// The time of the next check of the retention limits.
    retention_due: Instant,
    /// Written since the last sync.
    dirty: bool,
}

impl FileSink {
    /// Creates the sink without opening the file. A relative path is resolved against `base_dir`.
    pub fn new(settings: FileSettings, line: LineFormat, base_dir: &Path) -> FileSink {
        let path = base_dir.join(&settings.path);
        let by_id = settings.id && line == LineFormat::Json;
        let mode = settings.mode.as_ref().and_then(|mode| mode.to_bits().ok());
        FileSink {
            settings,
            line,
            path,
            mode,
            by_id,
            is_in_set: false,
            team_field: None,
            state: Mutex::new(None),
        }
    }

    fn lock(&self) -> MutexGuard<'_, Option<OpenOutput>> {
        self.state.lock().unwrap_or_else(|e| e.into_inner())
    }

    fn error(&self, cause: io::Error) -> SendError {
        SendError::from_write(self.path.display().to_string(), cause)
    }

    fn create_folder(&self) -> io::Result<()> {
        self.path.parent().map_or(Ok(()), |folder| mode::create_folder(folder, self.mode))
    }

    fn open_file(&self, saved: Option<&Value>) -> io::Result<OpenOutput> {
        self.create_folder()?;
        let initial_state = saved;
        let saved_inode = initial_state.and_then(|saved| saved.get("inode")?.as_u64());
        let saved = initial_state
            .and_then(|saved| Some((saved.get("generation")?.as_u64()?, saved.get("length")?.as_u64()?)));
        let earlier_generation = saved.filter(|_| saved_inode.is_none()).map(|(generation, _)| generation);
        let earlier = EarlierRuns {
            generation: earlier_generation,
            is_recorded: saved_inode.is_some() || self.is_in_set,
            has_ids: self.by_id,
            rotate: &self.settings.rotate,
        };
        let mut rotated = RotatedFiles::open(&self.path, self.mode, earlier)?;
        let (file, regular) = open(&self.path, self.mode)?;
        let is_state_lost = initial_state.is_some_and(Value::is_null);
        if regular && saved.is_none() && !is_state_lost && !self.settings.append {
            file.set_len(0)?;
        }
        let newest = rotated.newest();
        let generation = (newest + 1).max(saved.map_or(0, |(generation, _)| generation));
        let mut length = if regular { file.metadata()?.len() } else { 0 };
        let mut skip = HashSet::new();
        if regular {
            let lines_end = rotated_files::end_of_lines(&file, length)?;
            let inode = file.metadata()?.ino();
            let is_resumed = saved.is_some_and(|(old, _)| {
                old < generation || saved_inode.is_none_or(|saved_inode| saved_inode == inode)
            });
            if lines_end < length && is_resumed {
                // Bytes after the last newline are a write torn by a kill; the event will be replayed.
                file.set_len(lines_end)?;
                length = lines_end;
            } else if lines_end < length {
                (&*file).write_all(b"\n")?;
                length += 1;
            }
            if let Some((old, from)) = saved.filter(|_| self.by_id) {
                rotated.read_ids(old, from, &mut skip)?;
                let from = if generation == old && from <= length { from } else { 0 };
                rotated_files::read_ids(&self.path, from, &mut skip)?;
                let saved_ids = initial_state.and_then(|begun| begun.get("again")?.as_array());
                let ids = saved_ids.into_iter().flatten().filter_map(Value::as_str);
                skip.extend(ids.filter_map(|id| u128::from_str_radix(id, 16).ok()));
            }
            if self.settings.rotate.is_enabled() {
                rotated.claim()?;
            }
            if self.settings.rotate.gzip {
                rotated.compress_all();
            }
        }
        Ok(OpenOutput {
            period: self
                .settings
                .rotate
                .period(file.metadata().and_then(|m| m.modified()).unwrap_or(UNIX_EPOCH)),
            file,
            regular,
            length,
            generation,
            skip,
            since_skip: 0,
            initial_state: initial_state.cloned(),
            rotated: Arc::new(Mutex::new(rotated)),
            compressor: None,
            retention_due: Instant::now(),
            dirty: true,
        })
    }

    /// Returns the number of frames written. If that is not all, the next attempt reports the error.
    fn store(&self, chunk: &Chunk) -> Result<usize, SendError> {
        let mut state = self.lock();
        let current = state.as_mut().ok_or_else(|| self.error(io::ErrorKind::NotConnected.into()))?;
        let (done, result) = self.write(current, chunk);
        failpoint::point("file-written");
        result.err().filter(|_| done == 0).map_or(Ok(done), |error| Err(self.error(error)))
    }

    fn apply_retention(&self) -> Result<(), SendError> {
        self.lock().as_mut().map_or(Ok(()), |current| self.retain(current)).map_err(|cause| self.error(cause))
    }

    fn wait_for_compressor(&self) {
        let compressor = self.lock().as_mut().and_then(|current| current.compressor.take());
        if let Some(compressor) = compressor {
            drop(compressor.join());
        }
    }

    /// Writes a chunk, rotating and skipping duplicates as needed. Returns the number of frames completed and any
    /// error.
    fn write(&self, current: &mut OpenOutput, chunk: &Chunk) -> (usize, io::Result<()>) {
        if !self.is_still_at_path(current)
            && let Err(error) = self.reopen(current)
        {
            return (0, Err(error));
        }
        let period = self.settings.rotate.period(SystemTime::now());
        if period != current.period
            && current.length > 0
            && let Err(error) = self.rotate(current)
        {
            return (0, Err(error));
        }
        current.period = period;
        let limit = self.settings.rotate.size.map_or(u64::MAX, |size| size.0);
        // Frames `first..at` go into one write; those before `first` are done.
        let (mut first, mut run) = (0, 0..0usize);
        for (at, frame) in chunk.frames.iter().enumerate() {
            let (start, end) = (run.end, frame.end as usize);
            let skipped = !current.skip.is_empty() && frame.id.is_some_and(|id| current.skip.contains(&id.0));
            let full =
                current.length + (end - run.start) as u64 > limit && current.length + run.len() as u64 > 0;
            if skipped || full {
                if let Err(error) = append_or_roll_back(current, &chunk.bytes[run.clone()]) {
                    return (first, Err(error));
                }
                first = at;
                run = start..start;
            }
            if full
                && !skipped
                && let Err(error) = self.rotate(current)
            {
                return (first, Err(error));
            }
            if skipped {
                if let Some(id) = frame.id {
                    current.skip.remove(&id.0);
                    current.since_skip = 0;
                }
                first = at + 1;
                run = end..end;
            } else {
                run.end = end;
            }
        }
        match append_or_roll_back(current, &chunk.bytes[run]) {
            Ok(()) => (chunk.frames.len(), Ok(())),
            Err(error) => (first, Err(error)),
        }
    }

    /// Whether the path still refers to the open file.
    fn is_still_at_path(&self, current: &OpenOutput) -> bool {
        !current.regular
            || current
                .file
                .metadata()
                .is_ok_and(|open| Inode::from_path(&self.path) == Some(Inode::from_metadata(&open)))
    }

    /// Opens a new file after the current one was moved or deleted externally.
    fn reopen(&self, current: &mut OpenOutput) -> io::Result<()> {
        current.file.sync_data()?;
        self.create_folder()?;
        let (file, regular) = open(&self.path, self.mode)?;
        tracing::warn!(path = %self.path.display(), "the file was moved or deleted; starting a new one");
        current.length = if regular { file.metadata()?.len() } else { 0 };
        (current.file, current.regular) = (file, regular);
        current.generation += 1;
        Ok(())
    }

    /// Applies the retention limits. It rotates an idle file too, whose lines would otherwise never expire.
    fn retain(&self, current: &mut OpenOutput) -> io::Result<()> {
        current.retention_due = Instant::now() + RETENTION_INTERVAL;
        let rotate = &self.settings.rotate;
        let is_due = rotate.period(SystemTime::now()) != current.period
            || rotated_files::is_older(&current.file.metadata()?, rotate.max_age);
        if is_due && current.length > 0 && self.is_still_at_path(current) {
            return self.rotate(current);
        }
        if current.compressor.as_ref().is_none_or(JoinHandle::is_finished) {
            lock_rotated(&current.rotated).expire(rotate);
        }
        Ok(())
    }

    fn rotate(&self, current: &mut OpenOutput) -> io::Result<()> {
        if !current.regular {
            return Ok(());
        }
        if let Some(compressor) = current.compressor.take() {
            // Compress one file at a time, so that slow compression applies backpressure.
            drop(compressor.join());
        }
        current.file.sync_data()?;
        let number = lock_rotated(&current.rotated).rotate(current.generation)?;
        failpoint::point("file-renamed");
        let (file, regular) = open(&self.path, self.mode)?;
        (current.file, current.regular) = (file, regular);
        current.generation = number + 1;
        current.length = 0;
        if let Some(dir) = self.path.parent().filter(|dir| !dir.as_os_str().is_empty()) {
            File::open(dir)?.sync_all()?;
        }

        let rotated = current.rotated.clone();
        let settings = self.settings.rotate.clone();
        // The total size counts the new file once it is compressed.
        let finish = move || {
            let mut rotated = lock_rotated(&rotated);
            if settings.gzip {
                rotated.compress(number);
            }
            rotated.expire(&settings);
        };
        // If no thread can be spawned, compress inline.
        let spawn = || std::thread::Builder::new().spawn(finish.clone()).ok();
        current.compressor = self.settings.rotate.gzip.then(spawn).flatten();
        if current.compressor.is_none() {
            finish();
        }
        Ok(())
    }
}

fn lock_rotated(rotated: &Mutex<RotatedFiles>) -> MutexGuard<'_, RotatedFiles> {
    rotated.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Appends all of the bytes, or none of them.
fn append_or_roll_back(current: &mut OpenOutput, bytes: &[u8]) -> io::Result<()> {
    if bytes.is_empty() {
        return Ok(());
    }
    failpoint::point("file-before-write");
    let mut file = &*current.file;
    let (first, rest) = bytes.split_at(if failpoint::ENABLED { bytes.len() / 2 } else { bytes.len() });
    let written = file.write_all(first).and_then(|()| {
        failpoint::point("file-half-written");
        file.write_all(rest)
    });
    match written {
        Ok(()) => {
            current.length += bytes.len() as u64;
            current.dirty = true;
            if !current.skip.is_empty() {
                current.since_skip += bytes.len() as u64;
                if current.since_skip > SKIP_EXPIRY_BYTES && current.skip.len() > MAX_SAVED_SKIP_IDS {
                    current.skip = HashSet::new();
                }
            }
            Ok(())
        }
        Err(error) => {
            if current.regular
                && let Err(cause) = current.file.set_len(current.length)
            {
                tracing::error!(%cause, "cannot truncate a partially written line");
            }
            Err(error)
        }
    }
}

impl Sink for FileSink {
    fn check(&self, input: &Schema, given: &Settings<'_>, diags: &mut Diags) {
        self.line.check(input, given, diags);
    }

    fn demand(&self) -> FieldDemand {
        self.line.demand()
    }

    fn encode(&self, event: Event<'_>, chunk: &mut Chunk) {
        let id = self.by_id.then(|| event.id());
        let start = chunk.bytes.len();
        self.line.write(&event, id, &mut chunk.bytes);
        let mut append = |key: &str, value: &dyn std::fmt::Display| {
            // A line from another archive has the key already.
            let mut own = event.batch.record_fields(event.row()).iter();
            if own.any(|field| event.batch.text.stored(field.key) == key.as_bytes())
                && let Some(at) =
                    memchr::memmem::rfind(&chunk.bytes[start..], format!(",\"{key}\":").as_bytes())
            {
                chunk.bytes.splice(start + at + 2..start + at + 2, *b"record.");
            }
            let at = chunk.bytes.len() - ID_MEMBER_LEN - "}\n".len();
            chunk.bytes.splice(at..at, format!("\"{key}\":{value},").bytes());
        };

        if self.settings.sequence {
            if let Some(team_field) = &self.team_field {
                append(SCOPE_KEY, &json!(ArchivedScope::of(&event, team_field)));
            }
            append(SEQUENCE_KEY, &event.row().key.seq);
        }
        chunk.end_frame(&event, id);
    }

    fn serve_as_history(&mut self, team_label: &str) {
        self.team_field = Some(format!("labels.{team_label}"));
    }

    fn open(&self, saved: Option<&Value>) -> Result<(), SendError> {
        let current = self.open_file(saved).map_err(|cause| self.error(cause))?;
        *self.lock() = Some(current);
        Ok(())
    }

    fn stores_events(&self) -> bool {
        true
    }

    fn output_paths(&self) -> Vec<PathBuf> {
        let mut all = vec![self.path.clone()];
        if self.settings.rotate.is_enabled() {
            all.push(rotated_files::path_of(&self.path, 1));
        }
        all
    }

    fn send(&self, _: &ChunkOrigin, chunk: &Chunk) -> Result<ChunkResult, SendError> {
        let done = self.store(chunk)?;
        if done == chunk.frames.len() {
            return Ok(ChunkResult::AllStored);
        }
        let mut results = vec![FrameResult::Stored; done];
        results.resize(chunk.frames.len(), FrameResult::Busy);
        Ok(ChunkResult::Each(results))
    }

    fn next_tick(&self) -> Option<Instant> {
        let rotate = &self.settings.rotate;
        let has_limit = rotate.max_age.is_some() || rotate.max_total_size.is_some();
        has_limit.then(|| Some(self.lock().as_ref()?.retention_due))?
    }

    fn tick(&self) -> Result<(), SendError> {
        self.apply_retention()
    }

    fn close(&self) -> Result<(), SendError> {
        self.wait_for_compressor();
        self.sync()
    }

    fn save(&self) -> Option<Value> {
        let state = self.lock();
        let current = state.as_ref().filter(|current| current.regular)?;
        let inode = current.file.metadata().ok().map(|file| file.ino());
        let mut state = json!({ "generation": current.generation, "length": current.length, "inode": inode });
        match current.skip.len() {
            0 => {}
            1..=MAX_SAVED_SKIP_IDS => {
                state["again"] = current.skip.iter().map(|id| Value::from(format!("{id:032x}"))).collect()
            }
            _ => return current.initial_state.clone(),
        }
        Some(state)
    }

    fn sync(&self) -> Result<(), SendError> {
        let file = match self.lock().as_mut() {
            Some(current) if current.regular && current.dirty => {
                current.dirty = false;
                current.file.clone()
            }
            _ => return Ok(()),
        };
        // Sync outside the lock, so that writes can continue.
        let synced = file.sync_data();
        failpoint::point("file-synced");
        synced.map_err(|cause| {
            if let Some(current) = self.lock().as_mut() {
                current.dirty = true;
            }
            self.error(cause)
        })
    }
}

#[cfg(test)]
mod tests;
