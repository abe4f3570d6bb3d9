//! Reads the files of one partition in order.
//!
//! * A file is finished only when it is drained and cannot grow: encoded, rotated, removed, or read in `once` mode.
//! * An idle file is checked for truncation and replacement.
//!
//! A second tail follows a renamed file alongside its successor, because not every writer reopens the log at once:
//!
//! * Late writes form a separate partition from the path's (the parent), so that neither depends on when the other is
//!   read.
//! * Records have the ids they would have had without the rename.
//! * If the source's patterns match the new name, or the file gets its old name back, it is pinned: it is followed for
//!   as long as it exists, and its position is saved so that it is not re-read as a new file.

use std::collections::{HashSet, VecDeque};
use std::fs;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, Instant};

use memchr::{memchr, memrchr};
use serde_json::Value;
use tokio::runtime::Handle;

use super::date_probes::date_orders;
use super::descriptors::Descriptor;
use super::file_owners::{Claim, FileOwners, renamed_key};
use super::file_position::{FINGERPRINT_LEN, FileId, FilePosition, Fingerprint, file_seed, has_time};
use super::file_target::FileTarget;
use super::gaps::Gap;
use super::known_paths::KnownPaths;
use super::open_file::{OpenFile, SNIFF_BYTES, change_times};
use super::resume::{self, PendingFile, StartAt};
use super::rotation::{MISSING_GRACE, PathChange, PathState, Predecessor, RotationDetector};
use super::run_boundaries::RunBoundary;
use super::seek_record::position_after;
use super::text_file::TextFile;
use super::{rotated_files, unwritten_zeros};
use crate::checkpoint::snapshot::SavedPartition;
use crate::event::{FlushReason, Identity, NO_TIME, Nanos, PartitionId, SECOND, nanos, unix_now};
use crate::input::decode::{Framing, SinceFilter, StreamPositions, first_after, sniff};
use crate::input::idle_timer::{self, IdleTimer};
use crate::input::sender::{BufferPermit, Position};
use crate::input::{PartitionSender, PartitionStart, SourceSender};
use crate::telemetry::Progress;
use crate::telemetry::failpoint;

mod skip_backlog;
mod successor_chain;

/// How long a partition outlives its file. Some programs create the new file only when they next log.
const MISSING_TIMEOUT: Duration = Duration::from_secs(60);

/// Delay before retrying an unreadable file.
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// How long to wait for a truncated file's content to be copied back.
const COPY_BACK_TIMEOUT: Duration = Duration::from_secs(5);

/// How long a renamed file must be idle before its successor is read, because writers reopen one by one.
const REPLACED_GRACE: Duration = Duration::from_millis(500);

/// How long an unpinned file is followed after its rename and its last write.
const RENAMED_IDLE_TIMEOUT: Duration = Duration::from_secs(300);

/// Outcome of one read step.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum ReadStep {
    /// Progress was made; there may be more to do.
    Progress,
    /// Nothing to read now.
    Idle,
    /// No buffer permit is available: see [`Tail::reserve`].
    Blocked,
    /// The partition has ended.
    Ended,
    /// The pipeline has shut down.
    Closed,
}

/// State shared by all tails of a source.
pub(super) struct TailContext<'a> {
    pub(super) sender: &'a SourceSender,
    pub(super) once: bool,
    pub(super) live: bool,
    pub(super) max_len: usize,
    pub(super) machine: String,
    pub(super) owners: FileOwners,
    pub(super) known_paths: Rc<KnownPaths>,
}

impl TailContext<'_> {
    /// Whether the patterns match a compressed copy of a removed file. If so, records the position so that the copy is
    /// read from there.
    pub(super) fn resume_in_compressed_copy(&self, position: &FilePosition) -> bool {
        let has_copy = self.known_paths.has_compressed_copy(position);
        if has_copy {
            self.owners.remember(position);
        }
        has_copy
    }
}

/// Which file of a log a tail reads.
#[derive(Clone, Copy, PartialEq, Eq)]
enum TailRole {
    /// The file at the log's path, after any rotated ones.
    Active,
    /// A renamed file, alongside its successor, until it is idle.
    Renamed,
    /// A renamed file that the source's patterns match, for as long as it exists.
    Pinned,
}

/// The reader of one partition. Fields that an idle tail lacks are boxed, because there may be very many.
pub(super) struct Tail {
    pub(super) target: FileTarget,
    role: TailRole,
    progress: Arc<Progress>,
    /// Index of the source's paths.
    known_paths: Rc<KnownPaths>,
    /// Files to be read, oldest first.
    files: VecDeque<PendingFile>,
    open: Option<Box<OpenFile>>,
    sender: Option<PartitionSender>,
    /// State of an earlier run, until the sender is opened.
    saved: Option<Box<PartitionOpening>>,
    format: Option<Framing>,
    /// The seed and generation of the last file.
    last_seed: (u128, u32),
    permit: Option<BufferPermit>,
    wanted_bytes: usize,
    /// The partition's free window before the last request for a permit.
    free_window: usize,
    position: Option<FilePosition>,
    idle_timer: IdleTimer,
    /// Data was read since the last EOF.
    read_since_eof: bool,
    /// EOF was reached once, so further data is live.
    caught_up: bool,
    /// The partition is open, but its lane does not know about `caught_up` yet.
    is_unannounced: bool,
    /// Reference point for finding the next file, if there is one.
    previous: Option<Box<Predecessor>>,
    rotation: RotationDetector,
    /// A read error has been logged.
    warned: bool,
    /// Earliest time to retry an unreadable file.
    retry_at: Option<Instant>,
    /// The file after the open one, as first observed.
    successor: Option<Box<Successor>>,
    /// The position before a truncation, in case the content is copied back.
    overwritten: Option<TruncatedFile>,
    /// Set while the file is at EOF and closed until it changes.
    closed: Option<ClosedFile>,
    /// Number of run boundaries queued before the current read.
    pending_boundaries: usize,
    /// The file that was open last.
    file: Option<FileId>,
    /// A new tail for the previous file, which may still receive writes. The file server takes it over.
    pub(super) renamed_tail: Option<Box<Tail>>,
}

#[derive(Default)]
struct PartitionOpening {
    saved: Option<SavedPartition>,
    seq: u64,
    /// Data after the saved position was lost.
    gap: bool,
}

/// The position in a file before it was truncated.
struct TruncatedFile {
    position: Box<FilePosition>,
    /// When content that may be the same first appeared.
    since: Option<Instant>,
}

/// The file after the one being read.
struct Successor {
    id: FileId,
    size: u64,
}

/// Metadata of a file at the time it was closed.
struct ClosedFile {
    path: PathBuf,
    id: FileId,
    size: u64,
    changed: [Nanos; 2],
}

impl Tail {
    fn empty(target: FileTarget, cx: &TailContext<'_>) -> Tail {
        Tail {
            known_paths: cx.known_paths.clone(),
            files: VecDeque::new(),
            open: None,
            sender: None,
            saved: None,
            format: None,
            last_seed: (0, 0),
            permit: None,
            wanted_bytes: 0,
            free_window: 0,
            is_unannounced: false,
            position: None,
            idle_timer: IdleTimer::new(cx.live),
            read_since_eof: false,
            // A container may have started long before its log is discovered.
            caught_up: cx.sender.is_ready() && target.container_seed.is_none(),
            previous: None,
            rotation: RotationDetector::UNCHANGED,
            warned: false,
            retry_at: None,
            successor: None,
            overwritten: None,
            closed: None,
            pending_boundaries: 0,
            role: TailRole::Active,
            progress: cx.sender.progress().clone(),
            file: None,
            renamed_tail: None,
            target,
        }
    }

    /// Creates a tail, resuming from the saved position if there is one.
    pub(super) fn new(target: FileTarget, cx: &TailContext<'_>, from_now: bool) -> Tail {
        let saved = cx.sender.resume(&target.key);
        let mut tail = Tail::empty(target, cx);
        let Some(mut saved) = saved else {
            tail.files = tail.target.initial_files(from_now);
            return tail;
        };
        tail.convert_api_position(&mut saved);
        let max_seq = saved.branches.values().map(|branch| branch.seq).max().unwrap_or(0).max(saved.seq);
        let Ok(position) = serde_json::from_value::<FilePosition>(saved.position.get()) else {
            // No usable position was saved, so read from the start and number the records above all saved ones. The
            // exception is a checkpoint that holds only flush records after the start.
            tail.files = tail.target.initial_files(false);
            let beginning = saved.is_beginning();
            let seq = if beginning { 0 } else { max_seq };
            tail.saved =
                Some(Box::new(PartitionOpening { saved: beginning.then_some(saved), seq, gap: false }));
            return tail;
        };
        // The framing of an empty file is unknown.
        tail.format =
            Some(position.format).filter(|_| !position.fingerprint.is_empty() || position.offset > 0);
        tail.last_seed = (position.seed, position.generation);
        let located = resume::locate(&position, &tail.target.path, &cx.known_paths);
        tail.files = located.files;
        resume::insert_unmatched_rotations(&mut tail.files, &tail.target.path, &cx.known_paths);
        // A fully read and removed file is not a gap, even if another partition's file was moved to its path.
        let is_free =
            || FileId::from_path(&tail.target.path).is_none_or(|id| cx.owners.is_taken(id, &tail.target.key));
        let is_removed = !tail.target.tracks_streams
            && located
                .lost_bytes
                .is_some_and(|unread| cx.resume_in_compressed_copy(&position) || unread == 0 && is_free());
        let gap = located.lost_bytes.is_some() && !is_removed;
        match located.lost_bytes {
            Some(_) if is_removed => {}
            Some(seen) => {
                // Newer rotated files imply that this one was rotated too, and so was full.
                let full = tail.target.rotates_at.filter(|_| tail.files.len() > 1).unwrap_or(0);
                let min_bytes = seen.max(full.saturating_sub(position.offset));
                tail.target.report_gap(
                    Gap::new(min_bytes, position.streams.as_ref(), &tail.files),
                    position.offset,
                    &tail.progress,
                );
            }
            None => tail.previous = Some(Box::new(Predecessor::At(position.clone()))),
        }
        // Keep the saved state after a gap too: its buffered records must still be flushed.
        let resumes = located.exact || located.lost_bytes.is_some();
        let seq = if resumes { saved.seq } else { max_seq };
        tail.saved = Some(Box::new(PartitionOpening { saved: resumes.then_some(saved), seq, gap }));
        tail.position = Some(position);
        tail
    }

    /// Opens the partition if it has data, so that the engine knows it before reading starts.
    pub(super) fn prepare(&mut self, cx: &TailContext<'_>) {
        self.skip_backlog(cx);
        while self.open.is_none() && self.open_next(cx) {
            // Skip leading empty files, which do not reveal the framing.
            let empty =
                |open: &OpenFile| open.position.offset == 0 && open.file.available(0).is_ok_and(|n| n == 0);
            if !self.files.is_empty() && self.open.as_deref().is_some_and(empty) {
                self.open = None;
            }
        }
        self.open.iter_mut().for_each(|open| open.file.cache_head());
        if self.position.is_some() && self.format.is_some()
            || self.open.as_mut().is_some_and(|open| open.has_line(cx.once).unwrap_or(false))
        {
            self.detect_framing();
            if self.identify(cx).is_ok() {
                self.ensure_sender(cx);
            }
        }
        self.open.iter_mut().for_each(|open| open.file.uncache_head());
    }

    /// Like [`Tail::prepare`], for a file that appeared later. Nothing reaches the lane before the first read.
    pub(super) fn prepare_late(&mut self, cx: &TailContext<'_>) {
        let caught_up = std::mem::take(&mut self.caught_up);
        self.prepare(cx);
        (self.caught_up, self.is_unannounced) = (caught_up, self.is_open());
    }

    /// Closes the file to free its descriptor. A later step reopens it.
    pub(super) fn park(&mut self) {
        let Some(OpenFile { position, path, id, .. }) = self.open.take().map(|open| *open) else { return };
        self.files.push_front(PendingFile {
            path,
            start: StartAt::Position(Box::new(position)),
            id: Some(id),
        });
    }

    /// Whether the partition is open and has not ended.
    pub(super) fn is_open(&self) -> bool {
        self.sender.is_some()
    }

    /// Reads one batch. Must not be called once the partition has ended.
    pub(super) fn step(&mut self, cx: &TailContext<'_>) -> ReadStep {
        if self.role == TailRole::Renamed && self.is_at_original_path() {
            self.pin(cx);
        }
        if self.stays_closed() {
            self.send_run_boundaries();
            return ReadStep::Idle;
        }
        if self.open.is_none() {
            return match self.open_next(cx) {
                true => ReadStep::Progress,
                false if self.is_renamed() => self.end(cx),
                false => self.handle_no_file(cx),
            };
        }
        if std::mem::take(&mut self.is_unannounced) {
            self.announce_live();
        }
        match self.read(cx) {
            Ok(step) => step,
            Err(cause) => {
                let open = self.open.take();
                let path = open.map_or_else(|| self.target.path.clone(), |open| open.path);
                self.report_error(&path, &cause);
                ReadStep::Progress
            }
        }
    }

    /// Waits up to `timeout` for the buffer permit that the last step could not get.
    pub(super) fn reserve(&mut self, handle: &Handle, timeout: Duration) {
        let Some(sender) = &self.sender else { return };
        self.permit = handle.block_on(async {
            sender.wait_to_coalesce(self.wanted_bytes).await;
            tokio::time::timeout(timeout, sender.acquire(self.wanted_bytes)).await.ok()
        });
    }

    /// Whether one of the partition's batches was released since the last step was blocked.
    pub(super) fn has_released(&self) -> bool {
        self.sender.as_ref().is_none_or(|sender| sender.free_window() > self.free_window)
    }

    /// Deadline of the next idle marker. Markers end once the stages have nothing left to flush.
    pub(super) fn next_marker(&self) -> Option<Instant> {
        self.idle_timer.due().filter(|_| !self.sender.as_ref().is_some_and(PartitionSender::is_drained))
    }

    /// Sends an idle marker if one is due. It is valid only right after a step that found nothing to read.
    pub(super) fn tick(&mut self, now: Instant) {
        let is_needed = self.next_marker().is_some();
        let (Some(sender), Some(position), true) = (&mut self.sender, &self.position, is_needed) else {
            return self.idle_timer.stop();
        };
        let Some(reason) = self.idle_timer.poll(now) else { return };
        // With engine times, stages also expire state that holds no pending event.
        if reason == FlushReason::Idle && !position.format.has_engine_time() {
            sender.send_idle(unix_now(), position.to_lazy());
        } else {
            sender.send_marker(unix_now(), position.to_lazy(), reason);
        }
    }

    fn read(&mut self, cx: &TailContext<'_>) -> io::Result<ReadStep> {
        // Boundaries queued later may refer to data that this read does not see.
        self.pending_boundaries = self.target.runs.as_ref().map_or(0, |runs| runs.count());
        if !self.skip_rest()? {
            return self.handle_eof(cx);
        }
        if self.waits_for_copy(cx)? {
            return Ok(ReadStep::Idle);
        }
        let Some(open) = &mut self.open else { return Ok(ReadStep::Progress) };
        let mut available = open.file.available(open.position.offset)?;
        if let Some(until) = open.position.until {
            available = available.min(until.saturating_sub(open.position.offset));
        }
        let is_new = available > open.partial_len as u64 || open.may_be_written()?;
        if !(is_new || open.is_final && available > 0) {
            return self.handle_eof(cx);
        }
        if self.sender.is_none() && !open.has_line(cx.once)? {
            open.partial_len = usize::try_from(available).unwrap_or(usize::MAX);
            open.unwritten = Some(open.position.offset)
                .filter(|_| open.file.head(SNIFF_BYTES).is_ok_and(|h| h.ends_with(&[0])));
            return self.handle_eof(cx);
        }
        let known_size = open.position.size;
        if !open.file.needs_decoding() {
            open.position.size = open.position.offset + available;
        }
        self.detect_framing();
        self.identify(cx)?;
        self.ensure_sender(cx);
        let (Some(sender), Some(open)) = (&mut self.sender, &mut self.open) else {
            return Ok(ReadStep::Idle);
        };
        let want =
            sender.batch_size().max(open.min_read).min(usize::try_from(available).unwrap_or(usize::MAX));
        self.free_window = sender.free_window();
        let permit = self.permit.take().or_else(|| sender.try_acquire(want));
        let Some(mut permit) = permit else {
            self.wanted_bytes = want;
            return Ok(ReadStep::Blocked);
        };
        let (offset, bytes) = (open.position.offset, &mut permit.buffer);
        let got = open.file.read_at(offset, want, bytes)?;
        // Check after reading: the data is valid only if the file has not been rewritten by then.
        if !open.is_intact(unix_now())? {
            // The new size belongs to the new content and must not count towards a gap.
            open.position.size = known_size;
            return Ok(self.handle_truncation(cx));
        }
        let zeros = unwritten_zeros::leading(bytes);
        if zeros > 0 && (zeros == got || unwritten_zeros::is_unwritten(offset, zeros)) {
            return if open.skip_zeros(zeros, bytes)? { Ok(ReadStep::Progress) } else { self.handle_eof(cx) };
        }
        let text = unwritten_zeros::first_long_run(bytes).unwrap_or(got);
        if text < got && !open.file.needs_decoding() {
            open.position.size = offset + text as u64;
        }
        let line_end = memrchr(b'\n', &bytes[..text]).map(|at| at + 1);
        let used = match line_end {
            Some(used) => used,
            // The line exceeds the limit: emit its start and skip the rest.
            None if text > cx.max_len => {
                open.position.skipping = true;
                cx.max_len + 1
            }
            None if text < got || got < want || available == got as u64 => {
                // If text follows the zeros, this line will never be completed.
                let is_whole = open.is_final || text < got && open.has_text_after(offset + text as u64)?;
                if !is_whole || got == 0 {
                    open.unwritten = Some(offset + text as u64).filter(|_| bytes.ends_with(&[0]));
                    open.file.unread(offset, bytes);
                    let partial_len = if text < got { available } else { got as u64 };
                    open.partial_len = usize::try_from(partial_len).unwrap_or(usize::MAX);
                    return self.handle_eof(cx);
                }
                unwritten_zeros::without_trailing(&bytes[..text])
            }
            None => {
                open.file.unread(offset, bytes);
                open.min_read = want.saturating_mul(4).min(cx.max_len + 1).max(want + 1);
                return Ok(ReadStep::Progress);
            }
        };
        let format = open.position.format;
        let (used, ends) = self.split_at_run_end(format, &permit.buffer[..used]);
        let Some(open) = &mut self.open else { return Ok(ReadStep::Progress) };
        open.file.unread(offset + used as u64, &permit.buffer[used..]);
        permit.buffer.truncate(used);
        open.position.offset += used as u64;
        if used > 0 {
            open.position.before = Fingerprint::from_tail(&permit.buffer);
        }
        (open.partial_len, open.min_read) = (0, 0);
        let step = self.send(permit, offset);
        self.note_successor(cx);
        if ends {
            self.send_run_end(false);
        }
        Ok(step)
    }

    fn send(&mut self, permit: BufferPermit, offset: u64) -> ReadStep {
        let (Some(sender), Some(open)) = (&mut self.sender, &mut self.open) else { return ReadStep::Idle };
        (open.position.at, open.position.ended) = (unix_now(), false);
        if let Some(streams) = &mut open.position.streams {
            streams.advance_lines(open.position.format, &permit.buffer);
            self.progress.follow.record_read(&sender.partition().name);
        }
        failpoint::point("source-before-deliver");
        // Arrival time: no later than the modification time, if known.
        let written = open.verified_times.map_or_else(|| open.file.modified(), |[written, _]| written);
        let arrived_at = Some(written).filter(|at| *at > 0).unwrap_or(open.position.at).min(open.position.at);
        self.position = Some(open.position.clone());
        if !sender.send(permit, open.position.seed, offset, arrived_at, open.position.to_lazy(), None) {
            return ReadStep::Closed;
        }
        self.idle_timer.reset();
        self.read_since_eof = true;
        self.rotation.replaced_since = None;
        self.warned = false;
        ReadStep::Progress
    }

    /// Skips the rest of a truncated line. Returns `false` if its end is not written yet.
    fn skip_rest(&mut self) -> io::Result<bool> {
        let Some(open) = &mut self.open else { return Ok(true) };
        let mut scratch = Vec::new();
        while open.position.skipping {
            scratch.clear();
            let offset = open.position.offset;
            let got = open.file.read_at(offset, 64 * 1024, &mut scratch)?;
            let used = memchr(b'\n', &scratch).map_or(got, |at| at + 1);
            open.file.unread(offset + used as u64, &scratch[used..]);
            open.position.offset += used as u64;
            open.position.before = Fingerprint::default();
            if got == 0 {
                return Ok(false);
            }
            open.position.skipping = scratch[used - 1] != b'\n';
        }
        Ok(true)
    }

    /// Handles EOF: checks for rotation, truncation and removal.
    fn handle_eof(&mut self, cx: &TailContext<'_>) -> io::Result<ReadStep> {
        self.send_run_boundaries();
        if self.is_renamed() {
            return self.handle_renamed_eof(cx);
        }
        let Some(open) = &mut self.open else { return Ok(ReadStep::Progress) };
        if open.is_final {
            // The following files may have been renamed while this one was read.
            self.previous = (!cx.once && !self.files.is_empty())
                .then(|| Box::new(Predecessor::After(open.position.clone(), open.file.modified())));
            if let Some(open) = self.open.take() {
                self.finish_file(cx, open);
            }
            failpoint::point("source-drained");
            return Ok(ReadStep::Progress);
        }
        if cx.once || open.file.needs_decoding() || !self.files.is_empty() || open.position.until.is_some() {
            open.is_final = true;
            return Ok(ReadStep::Progress);
        }
        if !open.is_intact(unix_now())? {
            return Ok(self.handle_truncation(cx));
        }
        let now = Instant::now();
        if std::mem::take(&mut self.read_since_eof)
            && unix_now() - open.file.modified() >= nanos(idle_timer::INITIAL_DELAY)
        {
            // The last write is old, so the idle timeout has already elapsed.
            self.idle_timer.reschedule(Duration::ZERO);
        }
        match self.rotation.check(open, &self.target, &cx.owners, now)? {
            PathChange::None => {}
            PathChange::Replaced(size) => {
                if self.check_replaced(size, now) {
                    return Ok(ReadStep::Progress);
                }
            }
            PathChange::Removed => {
                open.is_final = true;
                return Ok(ReadStep::Progress);
            }
        }
        if !std::mem::replace(&mut self.caught_up, true)
            && let (Some(sender), Some(position)) = (&mut self.sender, &self.position)
        {
            sender.catch_up(unix_now(), position.to_lazy());
        }
        Ok(ReadStep::Idle)
    }

    // Container run boundaries: markers keep records of different runs from being joined.

    /// Returns how many of `bytes` belong to the current run, and whether the run ends after them.
    fn split_at_run_end(&mut self, format: Framing, bytes: &[u8]) -> (usize, bool) {
        let Some(runs) = self.target.runs.clone() else { return (bytes.len(), false) };
        loop {
            match runs.first() {
                None => return (bytes.len(), false),
                Some(RunBoundary::Start) => drop(runs.pop()),
                Some(RunBoundary::End(time)) => match first_after(format, bytes, time) {
                    None => return (bytes.len(), false),
                    Some(0) => {
                        runs.pop();
                        self.send_run_end(false);
                    }
                    Some(at) => {
                        runs.pop();
                        return (at, true);
                    }
                },
            }
        }
    }

    /// At EOF, sends markers for the boundaries queued before the last read.
    fn send_run_boundaries(&mut self) {
        let Some(runs) = self.target.runs.clone() else { return };
        for _ in 0..std::mem::take(&mut self.pending_boundaries) {
            match runs.pop() {
                Some(RunBoundary::End(_)) => self.send_run_end(true),
                Some(RunBoundary::Start) => self.send_run_start(),
                None => return,
            }
        }
    }

    /// Sends an end-of-run marker. `at_eof` means that no data of a later run follows.
    fn send_run_end(&mut self, at_eof: bool) {
        if let Some(open) = &mut self.open {
            open.position.ended = at_eof;
        }
        if let (Some(sender), Some(position)) = (&mut self.sender, &mut self.position) {
            position.ended = at_eof;
            sender.send_marker(unix_now(), position.to_lazy(), FlushReason::ContainerExit);
        }
    }

    fn send_run_start(&mut self) {
        if let (Some(sender), Some(position)) = (&mut self.sender, &mut self.position)
            && std::mem::take(&mut position.ended)
        {
            sender.send_marker(unix_now(), position.to_lazy(), FlushReason::Idle);
        }
    }

    // Opening the next file, and the partition once it has data.

    /// Converts a position saved by the API reader to a file position.
    fn convert_api_position(&self, saved: &mut SavedPartition) {
        let old = saved.position.get();
        let Ok(streams) = serde_json::from_value::<StreamPositions>(old["streams"].clone()) else {
            return;
        };
        if old.get("inode").is_some() || streams.latest == NO_TIME {
            return;
        }
        let name = &self.target.name;
        self.progress.follow.reader_changes.add(1);
        match position_after(&streams, &self.target) {
            Some(position) => {
                tracing::info!(container = name, "log file is readable again; resuming from the file");
                saved.position = position.to_json().into();
            }
            None => {
                let gap = Gap::new(0, Some(&streams), &self.target.initial_files(false));
                if gap.is_empty() {
                    tracing::info!(container = name, "log file is readable again; reading it from the start");
                } else {
                    self.target.report_gap(gap, 0, &self.progress);
                }
            }
        }
    }

    /// Adds the unread bytes to the backlog counters.
    pub(super) fn count_backlog(&self) {
        let (mut known, mut unknown) = (0, 0);
        if let Some(open) = &self.open {
            match open.file.metadata() {
                Ok(metadata) if !open.file.needs_decoding() => {
                    known += metadata.size().saturating_sub(open.position.offset);
                }
                _ => unknown += 1,
            }
        }
        for pending in &self.files {
            let compressed = pending.path.extension().is_some_and(|ending| ending == "gz" || ending == "zst");
            match fs::metadata(&pending.path) {
                Ok(metadata) if !compressed => known += metadata.size(),
                _ => unknown += 1,
            }
        }
        self.progress.read.backlog.add(known);
        self.progress.read.backlog_unknown.add(unknown);
        self.progress.read.backlog_logs.add(u64::from(known + unknown > 0));
    }

    /// Opens the next file. Returns `false` if there is none.
    fn open_next(&mut self, cx: &TailContext<'_>) -> bool {
        let Some(before) = self.previous.take() else { return self.open_first(cx).is_some() };
        // A rotation between listing and opening changes the paths, so list again after opening.
        for attempt in 0..8 {
            let (files, follows) = before.files(&self.target.path, &cx.known_paths);
            if attempt == 0 && self.has_unlisted_file(&files) {
                return self.open_first(cx).is_some();
            }
            self.files = files;
            self.report_missing_successor(follows || attempt > 0);
            let wanted = self.files.front().map(|pending| pending.path.clone());
            match self.open_first(cx) {
                None => return false,
                Some(true) if before.is_still_next(wanted.as_deref(), &self.target.path, &cx.known_paths) => {
                    return true;
                }
                Some(true) => {}
                // The active path is missing while the new file is being created.
                Some(false) if wanted.as_deref() == Some(&*self.target.path) => return true,
                // The file was compressed or removed.
                Some(false) => {}
            }
            self.open = None;
        }
        true
    }

    /// Whether the queue is still usable and has a file that `listed` lacks, because its new name has no rotation suffix.
    fn has_unlisted_file(&self, listed: &VecDeque<PendingFile>) -> bool {
        let exists = |id| resume::path_of(id, &self.target.path, &self.known_paths).is_some();
        let listed: HashSet<FileId> = listed.iter().filter_map(|file| file.id).collect();
        self.files.iter().filter_map(|file| file.id).any(|id| !listed.contains(&id) && exists(id))
            && self.files[0].id.is_some_and(exists)
    }

    /// Opens the first pending file. Returns `None` if there is none, `Some(false)` if it cannot be opened.
    fn open_first(&mut self, cx: &TailContext<'_>) -> Option<bool> {
        let pending = self.files.pop_front()?;
        match self.open_file(&pending, cx) {
            Ok(mut open) => {
                let is_new = matches!(pending.start, StartAt::Zero);
                let is_shared = open.position.until.is_some();
                let claim = if is_shared { Claim::Free } else { cx.owners.claim(open.id, &self.target.key) };
                let read = match claim {
                    // Another partition reads it, under another name.
                    Claim::Taken => return Some(false),
                    Claim::ResumeAt(position) => Some(*position),
                    Claim::Free if is_new => cx.owners.position_in_copy(&mut open.file).ok().flatten(),
                    Claim::Free => None,
                };
                let read = read.filter(|_| is_new);
                let is_read = read.is_some();
                if let Some(position) = read {
                    self.resume_at(&mut open, position);
                }
                self.file = Some(open.id);
                (self.open, self.target.preopened) = (Some(Box::new(open)), None);
                if is_read {
                    // Save the position even if no more data arrives.
                    if let (Some(sender), Some(position)) = (&mut self.sender, &self.position) {
                        sender.send_marker(unix_now(), position.to_lazy(), FlushReason::Idle);
                    }
                    self.ensure_sender(cx);
                }
            }
            Err(cause) => {
                let vanished = cause.kind() == io::ErrorKind::NotFound && !cx.once;
                if !vanished {
                    self.report_error(&pending.path, &cause);
                } else if let StartAt::Position(position) = &pending.start {
                    self.queue_copy(position, cx);
                }
            }
        }
        Some(self.open.is_some())
    }

    /// Continues in the copy of a file that was compressed while it was closed.
    fn queue_copy(&mut self, position: &FilePosition, cx: &TailContext<'_>) {
        if position.until.is_some() {
            return;
        }
        cx.owners.remember(position);
        let located = resume::locate(position, &self.target.path, &cx.known_paths);
        if located.exact && located.files[0].path != self.target.path {
            self.files = located.files;
            if self.is_renamed() {
                self.files.truncate(1);
            }
        }
    }

    /// Continues at a position up to which the same content was already read, in this file or another.
    fn resume_at(&mut self, open: &mut OpenFile, position: FilePosition) {
        let FilePosition { path, dev, inode, size, .. } = open.position.clone();
        self.format = self.format.or(Some(position.format));
        self.last_seed = (position.seed, position.generation);
        open.position =
            FilePosition { path, dev, inode, size, begun: None, successor: None, until: None, ..position };
        open.identified = true;
        self.position = Some(open.position.clone());
    }

    /// Whether to wait because the truncated content may still be being copied back. Once the copy reaches the old
    /// position, reading resumes there.
    fn waits_for_copy(&mut self, cx: &TailContext<'_>) -> io::Result<bool> {
        let Some(old) = self.overwritten.take() else { return Ok(false) };
        let Some(mut open) = self.open.take() else { return Ok(false) };
        let waits = self.check_copy_in_progress(&old, &mut open, cx);
        self.open = Some(open);
        match waits? {
            // A copy that was made before the truncation is read first.
            None => self.overwritten = Some(old),
            Some(true) => {
                let since = old.since.or(Some(Instant::now()));
                let waits = since.is_some_and(|since| since.elapsed() < COPY_BACK_TIMEOUT);
                self.overwritten = waits.then_some(TruncatedFile { since, ..old });
                return Ok(waits);
            }
            Some(false) => {}
        }
        Ok(false)
    }

    /// `Some(true)` if the file starts like the old content but is still shorter, `None` if this file is inconclusive.
    /// Resumes at the old position if the copy is complete.
    fn check_copy_in_progress(
        &mut self,
        old: &TruncatedFile,
        open: &mut OpenFile,
        cx: &TailContext<'_>,
    ) -> io::Result<Option<bool>> {
        let head = unwritten_zeros::head(&mut open.file, FINGERPRINT_LEN)?;
        if open.path != self.target.path || head.is_empty() {
            return Ok(None);
        }
        let position = &old.position;
        let may_be = match position.fingerprint.len() <= head.len() {
            true => position.fingerprint.is_prefix_of(&head),
            false => {
                (0..=position.generation).any(|g| self.seed_of(cx, &open.position, g, &head) == position.seed)
            }
        };
        if open.position.offset > 0 || !may_be || open.is_final || cx.once {
            return Ok(Some(false));
        }
        if position.matches_content(&mut open.file)? && !position.is_ambiguous(&head) {
            self.resume_at(open, (**position).clone());
            return Ok(Some(false));
        }
        Ok(Some(unix_now().saturating_sub(open.file.modified()) < SECOND))
    }

    /// The id seed of a file for the given generation.
    fn seed_of(&self, cx: &TailContext<'_>, position: &FilePosition, generation: u32, head: &[u8]) -> u128 {
        match self.target.container_seed {
            Some(seed) if position.format.has_engine_time() => seed,
            _ => file_seed(&cx.machine, &self.target.path, position.inode, generation, head),
        }
    }

    fn report_error(&mut self, path: &Path, cause: &io::Error) {
        self.retry_at = Some(Instant::now() + RETRY_DELAY);
        if !std::mem::replace(&mut self.warned, true) {
            self.progress.read.failed.add(1);
            tracing::warn!(partition = %self.target.name, path = %path.display(), %cause, "cannot read a file; continuing with the other files");
        }
    }

    fn open_file(&mut self, pending: &PendingFile, cx: &TailContext<'_>) -> io::Result<OpenFile> {
        let mut file =
            match (resume::open(pending, &self.target.path, &cx.known_paths), &self.target.preopened) {
                (Err(cause), Some(preopened))
                    if cause.kind() == io::ErrorKind::NotFound && pending.path == self.target.path =>
                {
                    TextFile::from_file(preopened.try_clone()?)?
                }
                (file, _) => file?,
            };
        file.count_failures_in(&self.progress);
        let metadata = file.metadata()?;
        let format = self.format.unwrap_or(Framing::Lines(Default::default()));
        let mut position = match &pending.start {
            StartAt::Position(position) => (**position).clone(),
            StartAt::Zero | StartAt::End => FilePosition {
                path: self.target.path.clone(),
                dev: 0,
                inode: 0,
                fingerprint: Fingerprint::default(),
                offset: 0,
                before: Fingerprint::default(),
                size: 0,
                seed: 0,
                generation: 0,
                format,
                skipping: false,
                ended: false,
                at: 0,
                begun: None,
                successor: None,
                until: None,
                streams: self.target.tracks_streams.then(StreamPositions::default),
            },
        };
        if self.target.tracks_streams {
            position.streams =
                self.position.as_ref().and_then(|position| position.streams).or(position.streams);
        }
        (position.dev, position.inode, position.size) = (metadata.dev(), metadata.ino(), metadata.size());
        if matches!(pending.start, StartAt::End) {
            self.seek_to_end(&mut file, &mut position, cx)?;
        }
        let identified =
            matches!(&pending.start, StartAt::Position(position) if !position.fingerprint.is_empty());
        let path = pending.path.clone();
        Ok(OpenFile {
            file,
            id: FileId::from_metadata(&metadata),
            _descriptor: Descriptor::new(),
            position,
            path,
            partial_len: 0,
            min_read: 0,
            is_final: false,
            identified,
            verified_times: None,
            unwritten: None,
        })
    }

    /// Sets the position to just after the last complete line.
    fn seek_to_end(
        &mut self,
        file: &mut TextFile,
        position: &mut FilePosition,
        cx: &TailContext<'_>,
    ) -> io::Result<()> {
        let (mut end, mut chunk) = (position.size, Vec::new());
        let mut seek_in = |from: u64, chunk: &[u8]| {
            let Some(at) = memrchr(b'\n', chunk) else { return false };
            position.offset = from + at as u64 + 1;
            position.before = Fingerprint::from_tail(&chunk[..=at]);
            true
        };
        if file.needs_decoding() {
            // An encoded file can only be read forwards.
            let mut from = 0;
            while file.read_at(from, SNIFF_BYTES, &mut chunk)? > 0 {
                seek_in(from, &chunk);
                from += chunk.len() as u64;
            }
        } else {
            while end > 0 {
                let from = end.saturating_sub(SNIFF_BYTES as u64);
                file.read_at(from, (end - from) as usize, &mut chunk)?;
                if seek_in(from, &chunk) {
                    break;
                }
                end = from;
            }
        }
        let head = unwritten_zeros::head(file, SNIFF_BYTES)?;
        position.fingerprint = Fingerprint::from_head(&head);
        position.at = unix_now();
        if position.offset > 0 {
            position.format = sniff(&head);
            self.format = Some(position.format);
            position.seed = self
                .target
                .container_seed
                .filter(|_| position.format.has_engine_time())
                .unwrap_or_else(|| file_seed(&cx.machine, &self.target.path, position.inode, 0, &head));
            self.last_seed = (position.seed, 0);
            self.position = Some(position.clone());
        }
        Ok(())
    }

    /// The files to read when the path reappears: the same file from its last position, or its successors.
    fn restart(&self, metadata: &fs::Metadata) -> VecDeque<PendingFile> {
        let path = self.target.path.clone();
        match &self.position {
            Some(p) if p.is_same_file(metadata) && p.offset <= metadata.size() => {
                let position = FilePosition { until: None, ..p.clone() };
                VecDeque::from([PendingFile::new(&path, StartAt::Position(Box::new(position)))])
            }
            Some(position) => resume::successors(position, position.at, &path, &self.known_paths).0,
            None => VecDeque::from([PendingFile::new(&path, StartAt::Zero)]),
        }
    }

    /// Detects the framing from the content, once.
    fn detect_framing(&mut self) {
        if self.sender.is_some() {
            return;
        }
        let format = match (self.format, &mut self.open) {
            (Some(format), _) => format,
            (None, Some(open)) => {
                sniff(&unwritten_zeros::head(&mut open.file, SNIFF_BYTES).unwrap_or_default())
            }
            (None, None) => return,
        };
        self.format = Some(format);
        if let Some(open) = &mut self.open {
            open.position.format = format;
        }
    }

    fn ensure_sender(&mut self, cx: &TailContext<'_>) {
        if self.sender.is_some() {
            return;
        }
        let Some(format) = self.format else { return };
        let engine = self.target.container_seed.is_some() && format.has_engine_time();
        let partition = PartitionId {
            key: self.target.key.clone(),
            name: self.target.name.clone(),
            identity: if engine { Identity::Container } else { Identity::File },
            origin: self.target.origin.clone(),
        };
        let PartitionOpening { saved, seq, gap } = *self.saved.take().unwrap_or_default();
        let start = self.open.as_ref().map_or(Value::Null, |open| open.position.to_json());
        let decoder = format
            .sampling_decoder(cx.max_len, || date_orders(self.open.as_mut().map(|open| &mut open.file)));
        let decoder = match self.target.since {
            Some(since) => SinceFilter::wrap(decoder, since),
            None => decoder,
        };
        let opened = PartitionStart { decoder, saved, seq, start };
        let sender = self.sender.insert(cx.sender.open(partition, opened).run_inline());
        if gap {
            sender.skip_gap(unix_now());
        }
        self.announce_live();
        self.idle_timer.reset();
    }

    /// Reports that a newly opened partition has no backlog, if so.
    fn announce_live(&mut self) {
        if let Some(sender) = self.sender.as_mut().filter(|_| self.caught_up) {
            let start = self.open.as_ref().map_or_else(|| Value::Null.into(), |open| open.position.to_lazy());
            sender.catch_up(unix_now(), start);
        }
    }

    /// Opens the partition of an empty file to save its start position, so that the next run does not skip data written
    /// in between. Drop the returned sender after the save: the framing is unknown until there is data.
    pub(super) fn save_start_position(
        &mut self,
        cx: &TailContext<'_>,
    ) -> Option<(PartitionSender, Position)> {
        if self.sender.is_some() || self.saved.is_some() || self.target.tracks_streams {
            return None;
        }
        let position = &mut self.open.as_mut()?.position;
        (position.at, position.size) = (unix_now(), 0);
        let start = position.to_lazy();
        self.format = Some(Framing::Lines(Default::default()));
        self.ensure_sender(cx);
        self.format = None;
        let saved = SavedPartition { position: start.to_json().into(), ..SavedPartition::default() };
        self.saved = Some(Box::new(PartitionOpening { saved: Some(saved), ..PartitionOpening::default() }));
        self.sender.take().map(|sender| (sender, start))
    }

    /// Sets the fingerprint and id seed once the first line exists.
    fn identify(&mut self, cx: &TailContext<'_>) -> io::Result<()> {
        let Some(mut open) = self.open.take() else { return Ok(()) };
        let identified = self.identify_file(cx, &mut open);
        self.open = Some(open);
        identified
    }

    fn identify_file(&mut self, cx: &TailContext<'_>, open: &mut OpenFile) -> io::Result<()> {
        let position = &mut open.position;
        if position.offset == 0 && !position.skipping && !std::mem::replace(&mut open.identified, true) {
            let head = unwritten_zeros::head(&mut open.file, FINGERPRINT_LEN)?;
            position.fingerprint = Fingerprint::from_head(&head);
            position.generation = 0;
            position.seed = self.seed_of(cx, position, 0, &head);
            // Same inode and first line as the previous file: bump the generation to get distinct ids.
            if self.target.container_seed.is_none() || !position.format.has_engine_time() {
                let (last_seed, last_generation) = self.last_seed;
                if (0..=last_generation).any(|g| self.seed_of(cx, position, g, &head) == last_seed) {
                    position.generation = last_generation + 1;
                    position.seed = self.seed_of(cx, position, position.generation, &head);
                }
            }
            self.last_seed = (position.seed, position.generation);
        } else if position.fingerprint.may_grow() && !open.file.needs_decoding() {
            let head = unwritten_zeros::head(&mut open.file, FINGERPRINT_LEN)?;
            // Different content means a different file, which the check after the read detects.
            if position.fingerprint.is_prefix_of(&head) {
                position.fingerprint = Fingerprint::from_head(&head);
            }
        }
        Ok(())
    }

    // Replaced, truncated and removed files.

    /// Records the successor of a renamed file, to detect its removal before it is opened.
    fn note_successor(&mut self, cx: &TailContext<'_>) {
        let Some(open) = self.open.as_ref().filter(|open| !cx.once && !open.file.needs_decoding()) else {
            return;
        };
        let id = open.id;
        let moved = FileId::from_path(&self.target.path)
            .is_some_and(|current| current != id && !cx.owners.is_taken(current, &self.target.key));
        if !moved || self.is_renamed() || self.successor.as_ref().is_some_and(|successor| successor.id != id)
        {
            return;
        }
        self.successor = self.successors().1;
    }

    /// The files after the open one, and the first of them if it is known to follow directly.
    fn successors(&self) -> (VecDeque<PendingFile>, Option<Box<Successor>>) {
        let Some(open) = &self.open else { return Default::default() };
        let (files, follows) =
            resume::successors(&open.position, open.file.modified(), &self.target.path, &self.known_paths);
        let first = files.front().filter(|_| follows);
        let size = |pending: &PendingFile| fs::metadata(&pending.path).map_or(0, |metadata| metadata.size());
        let successor = first.and_then(|first| Some(Successor { id: first.id?, size: size(first) }));
        (files, successor.map(Box::new))
    }

    /// Whether the drained file has been replaced for good. If so, queues its successors.
    fn check_replaced(&mut self, size: u64, now: Instant) -> bool {
        let (next, successor) = self.successors();
        // Until a successor has text the writer may still write here.
        let has_text = size > 0 || next.len() > 1;
        let grace = if self.closes_before_rename() { Duration::ZERO } else { REPLACED_GRACE };
        if !has_text || now - *self.rotation.replaced_since.get_or_insert(now) < grace {
            return false;
        }
        self.rotation.replaced_since = None;
        self.files = next;
        self.successor = successor.or(self.successor.take());
        if let Some(open) = &mut self.open {
            open.is_final = true;
        }
        self.progress.read.rotations.add(1);
        failpoint::point("source-rotation-seen");
        true
    }

    /// Whether the writer closes a file before renaming it, as Docker does.
    fn closes_before_rename(&self) -> bool {
        self.format == Some(Framing::Docker) && self.target.tracks_streams
    }

    /// Reports a gap if the previous file was removed and its successor may have been too. `follows` means that the
    /// previous file still exists.
    fn report_missing_successor(&mut self, follows: bool) {
        if follows || !self.target.tracks_streams {
            return;
        }
        let known = self.successor.take();
        let exists = |known: &Successor| self.files.iter().any(|pending| pending.id == Some(known.id));
        if !known.as_deref().is_some_and(exists) {
            let min_bytes = known.map_or(0, |known| known.size);
            let read = self.position.as_ref().and_then(|position| position.streams.as_ref());
            self.target.report_gap(Gap::new(min_bytes, read, &self.files), 0, &self.progress);
        }
    }

    /// Handles a truncated or rewritten file. A copy made beforehand is read first.
    fn handle_truncation(&mut self, cx: &TailContext<'_>) -> ReadStep {
        let Some(open) = self.open.take() else { return ReadStep::Progress };
        if self.is_renamed() {
            return self.end(cx);
        }
        let located = resume::locate(&open.position, &self.target.path, &cx.known_paths);
        match located.lost_bytes {
            Some(min_bytes) if min_bytes > 0 => {
                let gap = Gap::new(min_bytes, open.position.streams.as_ref(), &located.files);
                self.target.report_gap(gap, open.position.offset, &self.progress);
            }
            Some(_) => {
                let name = &self.target.name;
                tracing::warn!(partition = %name, "the file was emptied; lines written just before may be missing");
            }
            None => {
                tracing::info!(partition = %self.target.name, "the file was truncated; reading the rest from its copy")
            }
        }
        self.files = located.files;
        if located.lost_bytes.is_none() {
            self.previous = Some(Box::new(Predecessor::At(open.position)));
        } else if !cx.once {
            self.overwritten = Some(TruncatedFile { position: Box::new(open.position), since: None });
        }
        ReadStep::Progress
    }

    /// With no file left, ends the partition or waits for a new file.
    fn handle_no_file(&mut self, cx: &TailContext<'_>) -> ReadStep {
        if cx.once {
            return self.end(cx);
        }
        let now = Instant::now();
        if self.retry_at.is_some_and(|retry| now < retry) {
            return ReadStep::Idle;
        }
        self.retry_at = None;
        if let Ok(metadata) = fs::metadata(&self.target.path)
            && metadata.is_file()
        {
            self.rotation.path = PathState::Present;
            if cx.owners.is_taken(FileId::from_metadata(&metadata), &self.target.key) {
                return ReadStep::Idle;
            }
            self.files = self.restart(&metadata);
            return if self.open_next(cx) && self.open.is_some() {
                ReadStep::Progress
            } else {
                ReadStep::Idle
            };
        }
        let missing = self.rotation.path.record_missing(now);
        if missing < MISSING_GRACE {
            return ReadStep::Idle;
        }
        if self.target.ends_on_removal || missing >= MISSING_TIMEOUT {
            return self.end(cx);
        }
        let PathState::Missing(since) = self.rotation.path else { return ReadStep::Idle };
        self.rotation.path = PathState::RemovalReported(since);
        if let (Some(sender), Some(position)) = (&mut self.sender, &self.position) {
            sender.send_marker(unix_now(), position.to_lazy(), FlushReason::ContainerExit);
            self.idle_timer.stop();
        }
        ReadStep::Idle
    }

    /// Ends the partition.
    pub(super) fn end(&mut self, cx: &TailContext<'_>) -> ReadStep {
        self.idle_timer.stop();
        let open = self.open.take().map(|open| (open.id, open.position));
        if let Some((id, position)) = open.or_else(|| Some((self.file?, self.position.clone()?))) {
            let exists = !self.is_removed();
            cx.owners.finish(id, &self.target.key, &position, exists);
        }
        if self.file.is_none() && self.position.is_none() && self.target.gaps.is_some() {
            self.target.report_gap(Gap::new(0, None, &self.files), 0, &self.progress);
        }
        if let (Some(sender), Some(position)) = (&mut self.sender, &self.position) {
            sender.send_marker(unix_now(), position.to_lazy(), FlushReason::EndOfInput);
        }
        // Closes the partition.
        self.sender = None;
        ReadStep::Ended
    }

    /// Claims the pending files and drops those that another partition owns.
    pub(super) fn claim_files(&mut self, cx: &TailContext<'_>) {
        self.queue_saved_successors(cx);
        let key = &self.target.key;
        let count = self.files.len();
        let mut shares = false;
        self.files.retain_mut(|pending| {
            if let StartAt::Position(position) = &mut pending.start
                && let Some(begin) = handover_offset(key, position, cx)
            {
                shares = true;
                position.until = Some(begin);
                return position.offset < begin;
            }
            let claim = pending.id.map_or(Claim::Free, |id| cx.owners.claim(id, key));
            if let (Claim::ResumeAt(position), StartAt::Zero) = (&claim, &pending.start) {
                pending.start = StartAt::Position(position.clone());
            }
            !matches!(claim, Claim::Taken)
        });
        if shares || self.files.len() < count {
            // The list is final, so skip the directory rescan.
            self.previous = None;
        }
    }

    /// Whether nothing was read yet, in this run or an earlier one.
    pub(super) fn is_new(&self) -> bool {
        self.position.is_none() && !self.target.tracks_streams
    }

    /// Whether any file is left to read.
    pub(super) fn has_files(&self) -> bool {
        !self.files.is_empty()
    }

    /// The file that was open last.
    pub(super) fn last_file(&self) -> Option<FileId> {
        self.file
    }

    /// Whether the next step may move on to another file.
    pub(super) fn may_switch_files(&self) -> bool {
        self.file.is_some() && !self.is_renamed() && (self.open.is_none() || !self.read_since_eof)
    }

    /// The fingerprint of the file that was read last.
    pub(super) fn fingerprint(&self) -> Option<Fingerprint> {
        self.position.as_ref().map(|position| position.fingerprint)
    }

    /// Whether compressed content that starts with `head` is a copy of this log.
    pub(super) fn is_compressed_as(&self, head: &[u8]) -> bool {
        let position =
            self.position.as_ref().filter(|position| position.offset > 0 && !position.is_ambiguous(head));
        position.is_some_and(|position| position.fingerprint.is_prefix_of(head))
    }

    /// Whether a file is a complete or in-progress copy of this log.
    pub(super) fn is_copied_to(&self, path: &Path) -> bool {
        let Ok(mut copy) = TextFile::open(path) else { return false };
        let Ok(head) = unwritten_zeros::head(&mut copy, FINGERPRINT_LEN) else { return false };
        if copy.needs_decoding() {
            return false;
        }
        let own =
            || unwritten_zeros::head(&mut TextFile::open(&self.target.path).ok()?, FINGERPRINT_LEN).ok();
        let is_same = self.position.as_ref().is_some_and(|position| {
            position.offset > 0
                && !position.is_ambiguous(&head)
                && position.matches_content(&mut copy).unwrap_or(false)
        });
        // An in-progress copy is shorter.
        is_same || head.is_empty() || has_time(&head) && own().is_some_and(|own| own.starts_with(&head))
    }

    // Renamed files.

    /// Finishes a drained file, handing it to a new tail if it may still receive writes.
    fn finish_file(&mut self, cx: &TailContext<'_>, mut open: Box<OpenFile>) {
        // The renamed-file partition continues from here.
        if open.position.until.is_some() {
            return;
        }
        let exists = open.file.metadata().is_ok_and(|metadata| metadata.nlink() > 0);
        if cx.once && !self.is_listed_separately(open.id)
            || self.is_renamed()
            || self.closes_before_rename()
            || open.file.needs_decoding()
            || !exists
        {
            cx.owners.finish(open.id, &self.target.key, &open.position, exists);
            return;
        }
        let target =
            FileTarget { key: renamed_key(&self.target.key, open.position.inode), ..self.target.clone() };
        open.position.begun = Some(open.position.offset);
        cx.owners.transfer(open.id, &target.key);
        let mut renamed = Tail::empty(target, cx);
        (renamed.format, renamed.last_seed, renamed.role) = (self.format, self.last_seed, TailRole::Renamed);
        renamed.position = Some(open.position.clone());
        renamed.file = Some(open.id);
        renamed.open = Some(Box::new(OpenFile { is_final: false, partial_len: 0, min_read: 0, ..*open }));
        self.renamed_tail = Some(Box::new(renamed));
    }

    /// Whether a replaced file has a name that the next run would take for a new log, unless its position is saved.
    fn is_listed_separately(&self, id: FileId) -> bool {
        let is_separate =
            |path: PathBuf| rotated_files::original_path(&path).as_ref() != Some(&self.target.path);
        self.has_files() && self.known_paths.path_of(id).is_some_and(is_separate)
    }

    /// The current path of a renamed file.
    pub(super) fn new_path(&self) -> Option<PathBuf> {
        let id = self.open.as_ref().map(|open| open.id).or(self.file)?;
        resume::path_of(id, &self.target.path, &self.known_paths)
    }

    /// Pins the renamed file: saves its position and follows it for as long as it exists.
    pub(super) fn pin(&mut self, cx: &TailContext<'_>) {
        if self.role == TailRole::Renamed {
            self.role = TailRole::Pinned;
            self.ensure_sender(cx);
            if let (Some(sender), Some(position)) = (&mut self.sender, &self.position) {
                sender.send_marker(unix_now(), position.to_lazy(), FlushReason::Idle);
            }
        }
    }

    /// Whether this tail reads a renamed file alongside its successor.
    pub(super) fn is_renamed(&self) -> bool {
        self.role != TailRole::Active
    }

    /// Whether the renamed file is pinned.
    pub(super) fn is_pinned(&self) -> bool {
        self.role == TailRole::Pinned
    }

    /// Whether the file was removed.
    pub(super) fn is_removed(&self) -> bool {
        match &self.file {
            Some(id) if self.is_renamed() => {
                resume::path_of(*id, &self.target.path, &self.known_paths).is_none()
            }
            // Remaining rotated files would be re-read if the position were dropped.
            _ => !self.target.path.exists() && rotated_files::list(&self.target.path).is_empty(),
        }
    }

    /// Resumes a renamed-file partition of an earlier run. Returns `None` if the file was removed.
    pub(super) fn resume_renamed(target: FileTarget, cx: &TailContext<'_>) -> Option<Tail> {
        let position: FilePosition = serde_json::from_value(cx.sender.peek(&target.key)?).ok()?;
        if let Some(min_bytes) = resume::locate(&position, &target.path, &cx.known_paths).lost_bytes {
            if !cx.resume_in_compressed_copy(&position) && min_bytes > 0 {
                target.report_gap(
                    Gap::new(min_bytes, None, &VecDeque::new()),
                    position.offset,
                    cx.sender.progress(),
                );
            }
            cx.sender.forget(&target.key);
            return None;
        }
        let mut renamed = Tail::new(target, cx, false);
        renamed.files.truncate(1);
        (renamed.previous, renamed.role) = (None, TailRole::Renamed);
        Some(renamed)
    }

    /// Whether the file is back at its original path.
    fn is_at_original_path(&self) -> bool {
        self.open.as_ref().is_some_and(|open| FileId::from_path(&self.target.path) == Some(open.id))
    }

    /// Handles EOF of a renamed file: ends the partition once no more writes are expected.
    fn handle_renamed_eof(&mut self, cx: &TailContext<'_>) -> io::Result<ReadStep> {
        let Some(open) = &mut self.open else { return Ok(self.end(cx)) };
        if open.is_final {
            return Ok(self.end(cx));
        }
        let [_, changed] = change_times(&*open.file.metadata()?);
        let idle = unix_now().saturating_sub(changed);
        let is_removed = open.file.metadata()?.nlink() == 0;
        let timed_out = self.role == TailRole::Renamed && idle >= nanos(RENAMED_IDLE_TIMEOUT);
        open.is_final = cx.once || open.file.needs_decoding() || is_removed || timed_out;
        Ok(if open.is_final { ReadStep::Progress } else { ReadStep::Idle })
    }

    // Idle files, which are closed until they change if many are open.

    /// Whether the file is open and can be closed and reopened.
    pub(super) fn can_park(&self) -> bool {
        self.open.as_ref().is_some_and(|open| !open.file.needs_decoding())
    }

    /// Closes a file at EOF until it changes.
    pub(super) fn close_idle(&mut self) {
        // A container's log is removed with the container, so its last lines are readable only through the open handle.
        if self.target.tracks_streams || !self.files.is_empty() || !self.can_park() {
            return;
        }
        let Some(open) = self.open.as_deref().filter(|open| !open.is_final && open.unwritten.is_none())
        else {
            return;
        };
        let OpenFile { id, path, file, position, partial_len, .. } = open;
        let Ok(metadata) = file.metadata() else { return };
        let is_at = |path: &PathBuf| FileId::from_path(path) == Some(*id);
        let mut current_path = Some(path.clone()).filter(is_at);
        if self.is_renamed() {
            current_path =
                current_path.or_else(|| resume::path_of(*id, &self.target.path, &self.known_paths));
        } else if current_path.as_ref() != Some(&self.target.path) {
            // The file was renamed; keep it open while waiting for its successor.
            return;
        }
        // The file may have grown since EOF was seen.
        let is_read = position.offset + *partial_len as u64 >= metadata.size();
        let Some(path) = current_path.filter(|_| is_read) else { return };
        self.closed =
            Some(ClosedFile { path, id: *id, size: metadata.size(), changed: change_times(&metadata) });
        let is_known = self.position.as_ref() == Some(position);
        self.park();
        if is_known {
            // `stays_closed` queues the file again.
            self.files = VecDeque::new();
        }
    }

    /// Whether the file is closed and unchanged. Clears the closed state otherwise.
    fn stays_closed(&mut self) -> bool {
        let is_same = |closed: &ClosedFile| {
            fs::metadata(&closed.path).is_ok_and(|metadata| {
                FileId::from_metadata(&metadata) == closed.id
                    && metadata.size() == closed.size
                    && change_times(&metadata) == closed.changed
            })
        };
        if self.closed.as_ref().is_some_and(is_same) {
            return true;
        }
        if let Some(ClosedFile { path, id, .. }) = self.closed.take()
            && let Some(position) = self.position.as_ref().filter(|_| self.files.is_empty())
        {
            self.files.push_back(PendingFile {
                path,
                start: StartAt::Position(Box::new(position.clone())),
                id: Some(id),
            });
        }
        false
    }

    /// Whether the file to reopen is neither in its directory nor at a known path.
    pub(super) fn has_lost_file(&self) -> bool {
        let Some(PendingFile { path, start: StartAt::Position(_), id: Some(id) }) = self.files.front() else {
            return false;
        };
        !self.target.tracks_streams
            && FileId::from_path(path) != Some(*id)
            && resume::path_of(*id, &self.target.path, &self.known_paths).is_none()
    }

    /// Whether the next step opens a file.
    pub(super) fn needs_file(&mut self) -> bool {
        self.open.is_none() && !self.stays_closed()
    }

    /// Whether the tail can be skipped until its file changes or a poll is due.
    pub(super) fn can_sleep(&self) -> bool {
        self.target.runs.is_none() && self.is_idle()
    }

    /// Whether the tail has a file and no idle marker is scheduled.
    pub(super) fn is_idle(&self) -> bool {
        (self.open.is_some() || self.closed.is_some()) && self.next_marker().is_none()
    }

    /// Whether the tail must be polled soon even without a write.
    pub(super) fn needs_fast_poll(&self) -> bool {
        self.rotation.is_waiting()
            || self.overwritten.as_ref().is_some_and(|overwritten| overwritten.since.is_some())
            || self.target.runs.as_ref().is_some_and(|runs| runs.has_pending())
    }
}

/// The start offset of the renamed-file partition that an earlier run opened for the file the parent's position is
/// still in.
pub(super) fn handover_offset(parent: &str, position: &FilePosition, cx: &TailContext<'_>) -> Option<u64> {
    let renamed = renamed_position(parent, position.inode, cx)?;
    // Another file may have had this inode.
    let is_same = renamed.seed == position.seed
        && (renamed.fingerprint == position.fingerprint || position.fingerprint.may_grow());
    renamed.begun.filter(|_| is_same)
}

/// The saved position of a renamed-file partition that is not open yet.
fn renamed_position(parent: &str, inode: u64, cx: &TailContext<'_>) -> Option<FilePosition> {
    serde_json::from_value(cx.sender.peek(&renamed_key(parent, inode))?).ok()
}
