//! Reads the files of one partition in order.
//!
//! * A file is finished only when it is drained and cannot grow: rotated, removed, or read in `once` mode.
//! * An idle file is checked for truncation and replacement.
//!
//! A second tail follows a renamed file alongside its successor, because not every writer reopens the log at once:
//!
//! * Late writes form a separate partition from the path's (the parent), so that neither depends on when the other is
//!   read.
//! * Records have the ids they would have had without the rename.
//! * If the source's patterns match the new name, or the file gets its old name back, it is pinned: it is followed for
//!   as long as it exists, and its position is saved so that it is not re-read as a new file.
//! * Any other renamed file is followed until it has been idle for five minutes.

use std::collections::{HashSet, VecDeque};
use std::fs;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use serde_json::Value;
use tokio::runtime::Handle;

use super::FINGERPRINT_LEN;
use super::clock::Clock;
use super::date_probes::{date_orders, log_zone};
use super::file_owners::{Claim, FileOwners, renamed_key};
use super::file_position::{FileId, FilePosition, Fingerprint, has_time};
use super::file_target::{FileTarget, ReadOptions};
use super::gaps::{Gap, Suspicion};
use super::known_paths::KnownPaths;
use super::open_file::{OpenFile, SNIFF_BYTES, change_times};
use super::resume::{self, PendingFile, StartAt};
use super::rotation::{MISSING_GRACE, PathChange, PathState, Predecessor, RotationDetector};
use super::run_boundaries::RunBoundary;
use super::seek_record::position_after;
use super::text_file::TextFile;
use super::{rotated_files, unwritten_zeros};
use crate::base::event::log_zone::LogZone;
use crate::base::event::{FileLead, FlushReason, Identity, NO_TIME, Nanos, PartitionId, SECOND, nanos};
use crate::base::telemetry::failpoint;
use crate::pipeline::checkpoint::machine_id::machine_id;
use crate::pipeline::checkpoint::snapshot::SavedPartition;
use crate::pipeline::sources::shared::decode::{
    Framing, StreamPositions, drop_before, first_after, sniff, with_encoding,
};
use crate::pipeline::sources::shared::idle_timer::{self, IdleTimer};
use crate::pipeline::sources::shared::sender::{BufferPermit, FilePlace, Position, batch_lines_len};
use crate::pipeline::sources::shared::{InlineLane, PartitionSender, PartitionStart, RunMode, SourceSender};

mod begun_files;
mod export_parts;
mod hidden_truncation;
mod lost_files;
mod needed_parts;
mod overwritten_log;
mod passed_files;
mod read_end;
mod skip_backlog;
mod unread_rest;

use begun_files::BegunFiles;
pub(super) use export_parts::read_parts;
use needed_parts::NeededParts;
use passed_files::PassedFiles;
use read_end::{ReadEnd, ReadFacts};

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

/// More bytes than a container writes during a rest of the reader, unless its lines are very long.
const ROTATION_MARGIN: u64 = 1 << 20;

/// Outcome of one read step.
pub(super) enum ReadStep {
    /// Progress was made; there may be more to do.
    Progress,
    /// A renamed file was drained. The file server takes over this tail, which reads any late writes to it.
    Renamed(Box<Tail>),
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
    pub(super) clock: &'a dyn Clock,
    pub(super) once: bool,
    live: bool,
    max_len: usize,
    options: ReadOptions,
    machine: String,
    pub(super) owners: FileOwners,
    pub(super) known_paths: KnownPaths,
    /// The number of logs that the source has found at its start.
    pub(super) first_logs: std::cell::Cell<usize>,
    /// The thread's own lane, if its tails read the parts of an export.
    part_lane: Option<Arc<dyn InlineLane>>,
}

impl<'a> TailContext<'a> {
    /// Sets the source's options.
    pub(super) fn with_options(self, options: ReadOptions) -> Self {
        let known_paths = KnownPaths::new(options.encoding, self.sender.state_created_at());
        TailContext { options, known_paths, ..self }
    }

    /// Creates the context of a source whose lines are cut at `max_len` bytes.
    pub(super) fn new(sender: &'a SourceSender, clock: &'a dyn Clock, mode: RunMode, max_len: usize) -> Self {
        let (RunMode { once, live, .. }, (owners, known_paths)) = (mode, Default::default());
        TailContext {
            sender,
            clock,
            once,
            live,
            max_len,
            options: ReadOptions::default(),
            machine: machine_id(),
            owners,
            known_paths,
            first_logs: Default::default(),
            part_lane: None,
        }
    }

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

/// The latest error of a tail that has read nothing since.
#[derive(Debug)]
struct ReadFailure {
    reason: String,
    /// The file, unless its content is at fault. Reading it later makes up for the failure.
    file: Option<FileId>,
}

/// The reader of one partition. Data that an idle tail lacks is boxed, because there may be very many.
pub(super) struct Tail {
    pub(super) target: FileTarget,
    role: TailRole,
    state: FileState,
    partition: PartitionState,
    phase: ReadPhase,
    /// Files to be read, oldest first.
    files: VecDeque<PendingFile>,
    /// The position of the last batch or marker. An open file's own position may be ahead of it.
    position: Option<Box<FilePosition>>,
    format: Option<Framing>,
    /// The file that was open last.
    last_file: Option<FileId>,
    /// The seed and generation of the last file.
    last_seed: (u128, u32),
    begun_files: BegunFiles,
    rotation: RotationDetector,
    /// The file after the open one, as first observed.
    successor: Option<Box<Successor>>,
    passed: Option<Box<PassedFiles>>,
    /// Set if the run needs only parts of the pending files.
    needed: Option<Box<NeededParts>>,
    /// Whether the open file was read to its end and its successor was still empty, at the latest check.
    awaits_successor: bool,
    /// The position before a truncation, in case the content is copied back.
    overwritten: Option<Box<TruncatedFile>>,
    was_emptied: bool,
    /// A read error has been logged.
    failure: Option<Box<ReadFailure>>,
    /// Number of run boundaries queued before the current read.
    pending_boundaries: usize,
}

/// Which file a tail has, and how it gets the next one.
enum FileState {
    /// The next step opens the first pending file or, without one, checks the log's path.
    Queued,
    /// The next step lists the pending files again, starting from this point.
    Relisting(Box<Predecessor>),
    /// Like `Queued`, but a file was unreadable, so the log's path is not checked before this time.
    Failed(Instant),
    Open(Box<OpenFile>),
    /// The file is at EOF and closed until it changes.
    Closed(ClosedFile),
}

impl FileState {
    fn open(&self) -> Option<&OpenFile> {
        if let FileState::Open(open) = self { Some(open) } else { None }
    }

    fn open_mut(&mut self) -> Option<&mut OpenFile> {
        if let FileState::Open(open) = self { Some(open) } else { None }
    }

    /// Removes the file if one is open, which leaves `Queued`.
    fn take_open(&mut self) -> Option<Box<OpenFile>> {
        match std::mem::replace(self, FileState::Queued) {
            FileState::Open(open) => return Some(open),
            other => *self = other,
        }
        None
    }
}

/// The life of a tail's partition.
enum PartitionState {
    /// The partition opens once its framing is known, with this state if it does not start from scratch.
    Unopened(Option<Box<PartitionOpening>>),
    Open(OpenPartition),
    Ended,
}

impl PartitionState {
    fn open(&self) -> Option<&OpenPartition> {
        if let PartitionState::Open(partition) = self { Some(partition) } else { None }
    }

    fn open_mut(&mut self) -> Option<&mut OpenPartition> {
        if let PartitionState::Open(partition) = self { Some(partition) } else { None }
    }

    fn resuming(saved: Option<SavedPartition>, seq: u64, gap: bool) -> PartitionState {
        PartitionState::Unopened(Some(Box::new(PartitionOpening { saved, seq, gap })))
    }
}

struct OpenPartition {
    sender: PartitionSender,
    idle_timer: IdleTimer,
    permit: NextPermit,
    /// Data was read since the last EOF.
    read_since_eof: bool,
}

impl OpenPartition {
    /// The permit for a read of `bytes`. If there is none, records the wish for [`Tail::reserve`].
    fn take_permit(&mut self, bytes: usize) -> Option<BufferPermit> {
        let free_window = self.sender.free_window();
        let permit = match std::mem::replace(&mut self.permit, NextPermit::None) {
            NextPermit::Reserved(permit) => Some(*permit),
            NextPermit::None | NextPermit::Wanted { .. } => self.sender.try_acquire(bytes),
        };
        if permit.is_none() {
            self.permit = NextPermit::Wanted { bytes, free_window };
        }
        permit
    }
}

/// The buffer permit for a partition's next read.
enum NextPermit {
    None,
    /// A permit for `bytes` was refused, while `free_window` of the partition's window was unused.
    Wanted {
        bytes: usize,
        free_window: usize,
    },
    Reserved(Box<BufferPermit>),
}

/// Whether a tail reads old or new data.
#[derive(Clone, Copy, PartialEq, Eq)]
enum ReadPhase {
    /// Before the first EOF of a log that may have old data.
    Backlog,
    /// Live, but the lane of the open partition does not know that yet.
    Unannounced,
    Live,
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
    position: FilePosition,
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
    path: Arc<Path>,
    id: FileId,
    size: u64,
    changed: [Nanos; 2],
}

impl Tail {
    fn empty(target: FileTarget, cx: &TailContext<'_>) -> Tail {
        // A container may have started long before its log is discovered.
        let is_live = cx.sender.is_ready() && target.container.is_none();
        Tail {
            target,
            role: TailRole::Active,
            state: FileState::Queued,
            partition: PartitionState::Unopened(None),
            phase: if is_live { ReadPhase::Live } else { ReadPhase::Backlog },
            files: VecDeque::new(),
            position: None,
            format: None,
            last_file: None,
            last_seed: (0, 0),
            begun_files: BegunFiles::default(),
            rotation: RotationDetector::UNCHANGED,
            successor: None,
            passed: None,
            needed: None,
            awaits_successor: false,
            overwritten: None,
            was_emptied: false,
            failure: None,
            pending_boundaries: 0,
        }
    }

    /// Creates a tail, resuming from the saved position if there is one.
    pub(super) fn new(target: FileTarget, cx: &TailContext<'_>, from_now: bool) -> Tail {
        let saved = cx.sender.resume(&target.key);
        let mut tail = Tail::empty(target, cx);
        let Some(mut saved) = saved else {
            tail.files = tail.target.initial_files(from_now, cx.options.ignore_older);
            return tail;
        };
        tail.convert_api_position(&mut saved, cx);
        let max_seq = saved.branches.values().map(|branch| branch.seq).max().unwrap_or(0).max(saved.seq);
        let Ok(mut position) = serde_json::from_value::<FilePosition>(saved.position.get()) else {
            // No usable position was saved, so read from the start and number the records above all saved ones. The
            // exception is a checkpoint that holds only flush records after the start.
            tail.files = tail.target.initial_files(false, None);
            let beginning = saved.is_beginning();
            let seq = if beginning { 0 } else { max_seq };
            tail.partition = PartitionState::resuming(beginning.then_some(saved), seq, false);
            return tail;
        };
        if position.path == tail.target.path {
            // Keep the text once.
            position.path = tail.target.path.clone();
        }
        // The framing of an empty file is unknown.
        tail.format = (!position.is_before_text()).then_some(position.format);
        tail.last_seed = (position.seed, position.generation);
        tail.begun_files = BegunFiles::after(&position, &saved);

        let at_path = fs::metadata(&tail.target.path).ok().filter(|file| position.is_same_file(file));
        if let Some(file) = &at_path {
            hidden_truncation::accept_touch(&mut position, file, cx);
        }
        let located = resume::locate(&position, &tail.target.path, &cx.known_paths);
        tail.files = located.files;
        resume::insert_unmatched_rotations(&mut tail.files, &tail.target.path, &cx.known_paths);
        let is_copy = |file: &PendingFile| {
            file.id.is_some_and(|id| id.inode != position.inode) && !rotated_files::is_compressed(&file.path)
        };
        tail.was_emptied =
            tail.files.len() > 1 && (at_path.is_some() || located.exact && is_copy(&tail.files[0]));

        // A sink may have had records of a file that was empty at the slowest sink's position.
        let is_gap = |unread| tail.report_lost_file(&position, unread, cx) || position.is_before_text();
        let gap = located.lost_bytes.is_some_and(is_gap);
        if located.lost_bytes.is_none() {
            tail.state = FileState::Relisting(Box::new(Predecessor::At(position.clone())));
        }
        // Keep the saved state after a gap too: its buffered records must still be flushed.
        let seq = saved.seq;
        tail.partition = PartitionState::resuming(Some(saved), seq, gap);
        tail.position = Some(Box::new(position));
        tail
    }

    /// Opens the partition if it has data, so that the engine knows it before reading starts.
    pub(super) fn prepare(&mut self, cx: &TailContext<'_>) {
        self.skip_backlog(cx);
        self.open_first_text(cx);
        if self.prepare_open_file(cx) {
            self.open_first_text(cx);
            self.prepare_open_file(cx);
        }
    }

    /// Opens the next file. It skips leading empty files, which do not reveal the framing.
    fn open_first_text(&mut self, cx: &TailContext<'_>) {
        while self.state.open().is_none() && self.open_next(cx) {
            let empty =
                |open: &OpenFile| open.position.offset == 0 && open.file.available(0).is_ok_and(|n| n == 0);
            if !self.files.is_empty() && self.state.open().is_some_and(empty) {
                self.state = FileState::Queued;
            }
        }
    }

    /// Opens the partition if its framing is known. Returns whether copies must be read before the open file.
    fn prepare_open_file(&mut self, cx: &TailContext<'_>) -> bool {
        let Some(open) = self.state.open_mut() else {
            self.open_partition(cx);
            return false;
        };

        open.file.cache_head();
        if open.identified || open.has_line(cx.once).unwrap_or(false) {
            // The first read reports the error.
            drop(self.identify(cx));
        } else if !self.queue_missed_copies(cx) {
            self.note_empty_log(cx);
            self.open_partition(cx);
        }
        self.state.open_mut().into_iter().for_each(|open| open.file.uncache_head());
        self.state.open().is_none()
    }

    /// Like [`Tail::prepare`], for a file that appeared later. Nothing reaches the lane before the first read.
    pub(super) fn prepare_late(&mut self, cx: &TailContext<'_>) {
        let phase = std::mem::replace(&mut self.phase, ReadPhase::Backlog);
        self.prepare(cx);
        self.phase = if phase == ReadPhase::Live && self.is_open() { ReadPhase::Unannounced } else { phase };
    }

    /// Closes the file to free its descriptor. A later step reopens it.
    pub(super) fn park(&mut self) {
        if let Some(open) = self.state.take_open() {
            self.files.push_front(PendingFile::at(open.path, open.id, open.position));
        }
    }

    /// Whether the log has been emptied before, or its container engine may soon rotate it. An engine that keeps only one file
    /// empties that.
    pub(super) fn may_be_emptied(&self) -> bool {
        let limit = self.target.container.as_ref().and_then(|log| log.rotates_at);
        let is_near = |(limit, open): (u64, &OpenFile)| open.position.size + ROTATION_MARGIN >= limit;
        self.was_emptied || limit.zip(self.state.open()).is_some_and(is_near)
    }

    /// Whether the partition is open and has not ended.
    pub(super) fn is_open(&self) -> bool {
        self.partition.open().is_some()
    }

    /// Reads one batch. Must not be called once the partition has ended.
    pub(super) fn step(&mut self, cx: &TailContext<'_>) -> ReadStep {
        if self.role == TailRole::Renamed && self.is_at_original_path() {
            self.pin(cx);
        }
        if self.stays_closed(cx.sender.last_read().is_final()) {
            self.send_run_boundaries(cx);
            return ReadStep::Idle;
        }
        if self.state.open().is_none() {
            return match self.open_next(cx) {
                true => ReadStep::Progress,
                false if self.is_renamed() => self.end(cx),
                false => self.handle_no_file(cx),
            };
        }
        if self.phase == ReadPhase::Unannounced {
            self.announce_live(cx);
        }
        self.read(cx).unwrap_or_else(|cause| {
            let path =
                self.state.take_open().map_or_else(|| self.target.path.to_path_buf(), |open| open.path);
            self.report_error(&path, &cause, cx);
            ReadStep::Progress
        })
    }

    /// Waits up to `timeout` for the buffer permit that the last step could not get.
    pub(super) fn reserve(&mut self, handle: &Handle, timeout: Duration) {
        let Some(OpenPartition { sender, permit, .. }) = self.partition.open_mut() else { return };
        let NextPermit::Wanted { bytes, .. } = *permit else { return };
        handle.block_on(async {
            sender.wait_to_coalesce(bytes).await;
            if let Ok(reserved) = tokio::time::timeout(timeout, sender.acquire(bytes)).await {
                *permit = NextPermit::Reserved(Box::new(reserved));
            }
        });
    }

    /// Whether one of the partition's batches was released since the last step was blocked.
    pub(super) fn has_released(&self) -> bool {
        self.partition.open().is_none_or(|partition| match partition.permit {
            NextPermit::Wanted { free_window, .. } => partition.sender.free_window() > free_window,
            NextPermit::None | NextPermit::Reserved(_) => true,
        })
    }

    /// Deadline of the next idle marker. Markers end once the stages have nothing left to flush.
    pub(super) fn next_marker(&self) -> Option<Instant> {
        self.partition.open().filter(|partition| !partition.sender.is_drained())?.idle_timer.due()
    }

    /// Sends an idle marker if one is due. It is valid only right after a step that found nothing to read.
    pub(super) fn tick(&mut self, cx: &TailContext<'_>) {
        let Some(OpenPartition { sender, idle_timer, .. }) = self.partition.open_mut() else { return };
        let Some(position) = self.position.as_ref().filter(|_| !sender.is_drained()) else {
            return idle_timer.stop();
        };
        match idle_timer.poll(cx.clock.now()) {
            // With engine times, stages also expire state that holds no pending event.
            Some(FlushReason::Idle) if !position.format.has_engine_time() => {
                sender.send_idle(cx.clock.unix_now(), position.to_lazy());
            }
            Some(reason) => self.send_marker(reason, cx),
            None => {}
        }
    }

    /// Sends a marker with the last position, if the partition is open and has one.
    fn send_marker(&mut self, reason: FlushReason, cx: &TailContext<'_>) {
        if let (Some(partition), Some(position)) = (self.partition.open_mut(), &self.position) {
            partition.sender.send_marker(cx.clock.unix_now(), position.to_lazy(), reason);
        }
    }

    /// Reads one batch of the open file, if it has anything new.
    fn read(&mut self, cx: &TailContext<'_>) -> io::Result<ReadStep> {
        // Boundaries queued later may refer to data that this read does not see.
        self.pending_boundaries = self.target.runs().map_or(0, |runs| runs.count());
        if let Some(open) = self.state.open_mut()
            && !open.skip_rest()?
        {
            return self.handle_eof(cx);
        }
        if self.waits_for_copy(cx)? {
            return Ok(ReadStep::Idle);
        }

        let Some(open) = self.state.open_mut() else { return Ok(ReadStep::Progress) };
        let mut available = open.file.available(open.position.offset)?;
        if let Some(until) = open.position.until {
            available = available.min(until.saturating_sub(open.position.offset));
        }
        let has_grown = available > open.partial_len as u64;
        if has_grown && !open.file.needs_decoding() {
            cx.sender.last_read().growth.add(1);
        }

        let has_new_text = has_grown || open.may_be_written()?;
        let is_last_chance = open.is_final || cx.sender.last_read().is_final();
        let owes_last_line = is_last_chance && available > 0;
        if !has_new_text && !owes_last_line {
            return self.handle_eof(cx);
        }

        // The first line reveals the framing, without which the partition cannot open, and identifies the file.
        let needs_line = self.partition.open().is_none() || !open.identified && open.file.head(1)? != [0];
        if needs_line && !open.has_line(cx.once || is_last_chance)? {
            let ends_in_zeros = open.file.head(SNIFF_BYTES).is_ok_and(|head| head.ends_with(&[0]));
            open.hold_line(available, ends_in_zeros.then_some(open.position.offset));
            return self.handle_eof(cx);
        }
        self.read_batch(available, is_last_chance, cx)
    }

    /// Reads up to `available` bytes, and acts on the [`ReadEnd`].
    fn read_batch(
        &mut self,
        available: u64,
        is_last_chance: bool,
        cx: &TailContext<'_>,
    ) -> io::Result<ReadStep> {
        let Some(open) = self.state.open_mut() else { return Ok(ReadStep::Progress) };
        let known_size = open.position.size;
        if !open.file.needs_decoding() {
            open.position.size = open.position.offset + available;
        }
        self.identify(cx)?;
        if self.state.open().is_none() {
            return Ok(ReadStep::Progress);
        }
        let Some(needed) = self.enter_part(cx) else { return Ok(ReadStep::Progress) };
        let (Some(partition), Some(open)) = (self.partition.open_mut(), self.state.open_mut()) else {
            return Ok(ReadStep::Idle);
        };

        let batch_size = partition.sender.batch_size().min(usize::try_from(needed).unwrap_or(usize::MAX));
        let wanted = batch_size.max(open.min_read).min(usize::try_from(available).unwrap_or(usize::MAX));
        let Some(mut permit) = partition.take_permit(wanted) else { return Ok(ReadStep::Blocked) };
        open.complete_lead()?;
        let offset = open.position.offset;
        let got = open.file.read_at(offset, wanted, &mut permit.buffer)?;
        let bytes = permit.buffer.as_slice();

        // Check after reading: the data is valid only if the file has not been rewritten by then.
        if !open.is_intact(cx.clock.unix_now())? {
            // The new size belongs to the new content and must not count towards a gap.
            open.position.size = known_size;
            return Ok(self.handle_truncation(cx));
        }

        let zeros = unwritten_zeros::leading(bytes);
        let starts_in_hole = zeros > 0 && (zeros == got || unwritten_zeros::is_unwritten(offset, zeros));
        if starts_in_hole {
            return if open.skip_zeros(zeros, bytes)? { Ok(ReadStep::Progress) } else { self.handle_eof(cx) };
        }

        let text_len = unwritten_zeros::first_long_run(bytes).unwrap_or(got);
        let text = &bytes[..text_len];
        let text_end = offset + text_len as u64;
        if text_len < got && !open.file.needs_decoding() {
            open.position.size = text_end;
        }

        let mut lines_len = batch_lines_len(text);
        let may_read_more = text_len == wanted && (wanted as u64) < available && wanted <= cx.max_len;
        if may_read_more && let Some(length) = lines_len {
            // The parts of a line stay in one batch. In a decoder, those of many files would wait outside the budget.
            lines_len =
                Some(open.position.format.without_open_parts(&text[..length])).filter(|length| *length > 0);
        }
        let read = ReadFacts {
            available,
            wanted,
            got,
            text_len,
            lines_len,
            max_line_len: cx.max_len,
            is_last_chance,
        };
        let unwritten = bytes.ends_with(&[0]).then_some(text_end);
        let delivered_len = match ReadEnd::classify(read) {
            ReadEnd::WholeLines(len) => len,
            ReadEnd::LongLine => {
                open.position.skipping = true;
                // The extra byte makes the decoder mark the line as truncated.
                cx.max_len + 1
            }
            ReadEnd::LastLine => unwritten_zeros::without_trailing(text),
            ReadEnd::Zeros => {
                if !open.has_text_after(text_end)? {
                    open.hold_line(available, unwritten);
                    return self.handle_eof(cx);
                }
                unwritten_zeros::without_trailing(text)
            }
            ReadEnd::EndOfFile => {
                open.hold_line(got as u64, unwritten);
                return self.handle_eof(cx);
            }
            ReadEnd::FullBuffer => {
                open.min_read = wanted.saturating_mul(4).min(cx.max_len + 1).max(wanted + 1);
                return Ok(ReadStep::Progress);
            }
        };
        Ok(self.deliver(permit, delivered_len, cx))
    }

    /// Sends the first `len` bytes of a read, or those of them that belong to the container's current run, and moves the
    /// position behind them.
    fn deliver(&mut self, mut permit: BufferPermit, len: usize, cx: &TailContext<'_>) -> ReadStep {
        let Some(open) = self.state.open() else { return ReadStep::Progress };
        let FilePosition { offset, format, .. } = open.position;
        let (len, ends_run) = self.split_at_run_end(format, &permit.buffer[..len], cx);
        permit.buffer.truncate(len);

        let Some(open) = self.state.open_mut() else { return ReadStep::Progress };
        open.position.offset += len as u64;
        open.file.release(open.position.offset);
        if len > 0 {
            open.position.before = Fingerprint::from_tail(&permit.buffer);
        }
        open.partial_len = 0;
        open.min_read = 0;

        let step = self.send(permit, offset, cx);
        self.note_successor(cx);
        if ends_run {
            self.send_run_end(false, cx);
        }
        step
    }

    fn send(&mut self, permit: BufferPermit, offset: u64, cx: &TailContext<'_>) -> ReadStep {
        let (Some(partition), Some(open)) = (self.partition.open_mut(), self.state.open_mut()) else {
            return ReadStep::Idle;
        };
        let OpenPartition { sender, idle_timer, read_since_eof, .. } = partition;
        (open.position.at, open.position.ended) = (cx.clock.unix_now(), false);
        if let Some(streams) = &mut open.position.streams {
            streams.advance_lines(open.position.format, &permit.buffer);
            cx.sender.progress().follow.record_read(&sender.partition().name);
        }
        failpoint::point("source-before-deliver");
        // Arrival time: no later than the modification time, if known.
        let written = open.checked_modified;
        let arrived_at = Some(written).filter(|at| *at > 0).unwrap_or(open.position.at).min(open.position.at);
        let FilePosition { seed, lead, .. } = open.position;
        open.position.lead = lead.map(|lead| lead.after(offset, &permit.buffer));
        open.position.modified = written;
        let last = self.position.replace(Box::new(open.position.clone()));
        let starts_next_file = last.is_some_and(|last| last.seed != seed);
        let place = FilePlace { seed, offset, lead, starts_next_file };
        if !sender.send_from_file(permit, place, arrived_at, open.position.to_lazy()) {
            return ReadStep::Closed;
        }
        idle_timer.reset(cx.clock.now());
        *read_since_eof = true;
        self.rotation.replaced_since = None;
        if self.failure.take().is_some_and(|failure| failure.file == Some(open.id)) {
            cx.sender.progress().read.recovered.add(1);
        }
        ReadStep::Progress
    }

    /// Handles EOF: checks for rotation, truncation and removal.
    fn handle_eof(&mut self, cx: &TailContext<'_>) -> io::Result<ReadStep> {
        self.send_run_boundaries(cx);
        if !cx.once && self.state.open().is_some_and(|open| open.file.is_unsettled()) {
            // The file has more lines, which must be read before any successor.
            return Ok(self.wait_at_eof(cx));
        }
        if self.is_renamed() {
            return self.handle_renamed_eof(cx);
        }
        let Some(open) = self.state.open_mut() else { return Ok(ReadStep::Progress) };
        if open.is_final {
            let step = self.finish_file(cx);
            failpoint::point("source-drained");
            return Ok(step);
        }
        if !open.identified && open.position.offset == 0 && open.may_have_changed()? {
            // The incomplete line may have been replaced by a shorter one.
            open.partial_len = 0;
            if self.queue_missed_copies(cx) {
                return Ok(ReadStep::Progress);
            }
            self.note_empty_log(cx);
        }
        if self.queue_rewritten_text(cx)? {
            return Ok(ReadStep::Progress);
        }

        let Some(open) = self.state.open_mut() else { return Ok(ReadStep::Progress) };
        if !open.is_intact(cx.clock.unix_now())? {
            return Ok(self.handle_truncation(cx));
        }
        // An encoded file that needs decoding here has grown since the read.
        if cx.once || !self.files.is_empty() || open.position.until.is_some() {
            open.is_final = true;
            return Ok(ReadStep::Progress);
        }
        let now = cx.clock.now();
        if let Some(partition) = self.partition.open_mut()
            && std::mem::take(&mut partition.read_since_eof)
            && cx.clock.unix_now() - open.file.modified() >= nanos(idle_timer::INITIAL_DELAY)
        {
            // The last write is old, so the idle timeout has already elapsed.
            partition.idle_timer.reschedule(Duration::ZERO);
        }
        match self.rotation.check(open, &self.target, &cx.owners, now)? {
            PathChange::None => {
                if !matches!(self.rotation.path, PathState::Present) && open.file.metadata()?.nlink() == 0 {
                    self.note_removal(cx);
                }
                if !self.rotation.is_waiting() {
                    self.report_begun_files(cx);
                }
            }
            PathChange::Replaced(size) => {
                if self.check_replaced(size, now, cx) {
                    return Ok(ReadStep::Progress);
                }
                if self.awaits_successor {
                    self.report_begun_files(cx);
                }
            }
            PathChange::Removed => {
                open.is_final = true;
                // The container's directory was removed, with the files after this one.
                if self.target.container.is_some()
                    && !self.target.tracks_streams
                    && !self.awaits_successor
                    && open.file.was_rotated_and_removed()
                {
                    self.target.report_gap(Gap::new(0, None, &self.files), 0, cx.sender.progress());
                }
                return Ok(ReadStep::Progress);
            }
        }
        Ok(self.wait_at_eof(cx))
    }

    /// Reports the end of the backlog, if this is the first EOF.
    fn wait_at_eof(&mut self, cx: &TailContext<'_>) -> ReadStep {
        if std::mem::replace(&mut self.phase, ReadPhase::Live) == ReadPhase::Backlog
            && let (Some(partition), Some(position)) = (self.partition.open_mut(), &self.position)
        {
            partition.sender.catch_up(cx.clock.unix_now(), position.to_lazy());
        }
        ReadStep::Idle
    }

    // Container run boundaries: markers keep records of different runs from being joined.

    /// Returns how many of `bytes` belong to the current run, and whether the run ends after them.
    fn split_at_run_end(&mut self, format: Framing, bytes: &[u8], cx: &TailContext<'_>) -> (usize, bool) {
        let Some(runs) = self.target.runs().cloned() else { return (bytes.len(), false) };
        loop {
            match runs.first() {
                None => return (bytes.len(), false),
                Some(RunBoundary::Start) => drop(runs.pop()),
                Some(RunBoundary::End(time)) => match first_after(format, bytes, time) {
                    None => return (bytes.len(), false),
                    Some(0) => {
                        runs.pop();
                        self.send_run_end(false, cx);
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
    fn send_run_boundaries(&mut self, cx: &TailContext<'_>) {
        let Some(runs) = self.target.runs().cloned() else { return };
        for _ in 0..std::mem::take(&mut self.pending_boundaries) {
            match runs.pop() {
                Some(RunBoundary::End(_)) => self.send_run_end(true, cx),
                Some(RunBoundary::Start) => {
                    if self.position.as_mut().is_some_and(|position| std::mem::take(&mut position.ended)) {
                        self.send_marker(FlushReason::Idle, cx);
                    }
                }
                None => return,
            }
        }
    }

    /// Sends an end-of-run marker. `at_eof` means that no data of a later run follows.
    fn send_run_end(&mut self, at_eof: bool, cx: &TailContext<'_>) {
        self.update_positions(|position| position.ended = at_eof);
        self.send_marker(FlushReason::ContainerExit, cx);
    }

    /// Changes the last position and that of the open file.
    fn update_positions(&mut self, update: impl FnMut(&mut FilePosition)) {
        self.position
            .as_deref_mut()
            .into_iter()
            .chain(self.state.open_mut().map(|open| &mut open.position))
            .for_each(update);
    }

    // Opening the next file, and the partition once it has data.

    /// Converts a position saved by the API reader to a file position.
    fn convert_api_position(&self, saved: &mut SavedPartition, cx: &TailContext<'_>) {
        let old = saved.position.get();
        let Ok(streams) = serde_json::from_value::<StreamPositions>(old["streams"].clone()) else {
            return;
        };
        if old.get("inode").is_some() || streams.latest == NO_TIME {
            return;
        }
        let name = &*self.target.name;
        cx.sender.progress().follow.reader_changes.add(1);
        match position_after(&streams, &self.target) {
            Some(position) => {
                tracing::info!(container = name, "log file is readable again; resuming from the file");
                saved.position = position.to_json().into();
            }
            None => {
                let gap = Gap::new(0, Some(&streams), &self.target.initial_files(false, None));
                if gap.is_empty() {
                    tracing::info!(container = name, "log file is readable again; reading it from the start");
                } else {
                    self.target.report_gap(gap, 0, cx.sender.progress());
                }
            }
        }
    }

    /// Adds the unread bytes to the backlog counters.
    pub(super) fn count_backlog(&self, cx: &TailContext<'_>) {
        let (mut known, mut unknown) = (0, 0);
        if let Some(open) = self.state.open() {
            match open.file.metadata() {
                Ok(metadata) if !open.file.needs_decoding() => {
                    known += metadata.size().saturating_sub(open.position.offset);
                }
                _ => unknown += 1,
            }
        }
        for pending in &self.files {
            let compressed = super::rotated_files::is_compressed(&pending.path);
            match fs::metadata(&pending.path) {
                Ok(metadata) if !compressed => known += metadata.size(),
                _ => unknown += 1,
            }
        }
        let read = &cx.sender.progress().read;
        let newest =
            self.files.back().map(|pending| &pending.path).or(self.state.open().map(|open| &open.path));
        if let Some(path) = newest.filter(|_| known > 0 && unknown == 0 && !cx.once)
            && let Ok(length @ 1..) = super::open_file::unfinished_len(path)
        {
            known = known.saturating_sub(length);
            read.unfinished_lines.add(1);
        }
        read.backlog.add(known);
        read.backlog_unknown.add(unknown);
        read.backlog_logs.add(u64::from(known + unknown > 0));
    }

    /// Opens the next file. Returns `false` if there is none.
    fn open_next(&mut self, cx: &TailContext<'_>) -> bool {
        let before = match std::mem::replace(&mut self.state, FileState::Queued) {
            FileState::Relisting(before) => before,
            other => {
                self.state = other;
                return self.open_first(cx).is_some();
            }
        };
        // A rotation between listing and opening changes the paths, so list again after opening.
        for attempt in 0..8 {
            let (files, follows) = before.files(&self.target.path, &cx.known_paths);
            if attempt == 0 && self.has_unlisted_file(&files, cx) {
                self.report_passed_files(cx);
                return self.open_first(cx).is_some();
            }
            self.files = files;
            self.report_missing_successor(follows || attempt > 0, cx);
            if attempt == 0 {
                self.report_passed_files(cx);
            }
            let wanted = self.files.front().map(|pending| pending.path.clone());
            match self.open_first(cx) {
                None => return false,
                Some(true) if before.is_still_next(wanted.as_deref(), &self.target.path, &cx.known_paths) => {
                    return true;
                }
                Some(true) => self.state = FileState::Queued,
                // The active path is missing while the new file is being created.
                Some(false) if wanted.as_deref() == Some(&*self.target.path) => return true,
                // The file was compressed or removed.
                Some(false) => {}
            }
        }
        true
    }

    /// Whether the queue is still usable and has a file that `listed` lacks, because its new name has no rotation suffix.
    fn has_unlisted_file(&self, listed: &VecDeque<PendingFile>, cx: &TailContext<'_>) -> bool {
        let exists = |id| resume::path_of(id, &self.target.path, &cx.known_paths).is_some();
        let listed: HashSet<FileId> = listed.iter().filter_map(|file| file.id).collect();
        self.files.iter().filter_map(|file| file.id).any(|id| !listed.contains(&id) && exists(id))
            && self.files[0].id.is_some_and(exists)
    }

    /// Opens the first pending file. Returns `None` if there is none, `Some(false)` if it cannot be opened.
    fn open_first(&mut self, cx: &TailContext<'_>) -> Option<bool> {
        let pending = self.files.pop_front()?;
        let mut open = match self.open_file(&pending, cx) {
            Ok(open) => open,
            Err(cause) => {
                let vanished = cause.kind() == io::ErrorKind::NotFound && !cx.once;
                if !vanished {
                    self.report_error(&pending.path, &cause, cx);
                } else if let StartAt::Position(position) = &pending.start {
                    self.queue_copy(position, cx);
                }
                return Some(false);
            }
        };
        open.position.until = open.position.until.or(self.begun_files.handover_offset(open.id));
        let is_shared = open.position.until.is_some();
        let claim = if is_shared { Claim::Free } else { cx.owners.claim(open.id, &self.target.key) };
        let read = match (claim, pending.start) {
            // Another partition reads it, under another name.
            (Claim::Taken, _) => return Some(false),
            (Claim::ResumeAt(position), StartAt::Zero) => Some(*position),
            (Claim::Free, StartAt::Zero) => cx.owners.position_in_copy(&mut open.file).ok().flatten(),
            _ => None,
        };
        self.report_overwritten_files(&open, cx);
        self.last_file = Some(open.id);
        self.target.container.iter_mut().for_each(|log| log.preopened = None);
        self.state = FileState::Open(Box::new(open));
        if let Some(position) = read {
            self.resume_at(position);
            // Save the position even if no more data arrives.
            self.send_marker(FlushReason::Idle, cx);
            self.open_partition(cx);
        }
        Some(true)
    }

    /// Continues in the copy of a file that was compressed while it was closed. Without one, its last lines may be lost.
    fn queue_copy(&mut self, position: &FilePosition, cx: &TailContext<'_>) {
        if position.until.is_some() {
            return;
        }
        cx.owners.remember(position);
        let located = resume::locate(position, &self.target.path, &cx.known_paths);
        if located.exact && located.files[0].path != *self.target.path {
            self.files = located.files;
            if self.is_renamed() {
                self.files.truncate(1);
            }
        }
        if let Some(unread) = located.lost_bytes.filter(|_| !self.is_renamed()) {
            match self.target.container {
                None => drop(self.report_lost_file(position, unread, cx)),
                Some(_) => self.report_overwritten_while_closed(cx),
            }
        }
    }

    /// Continues at a position up to which the same content was already read, in this file or another.
    fn resume_at(&mut self, position: FilePosition) {
        let Some(open) = self.state.open_mut() else { return };
        let FilePosition { path, dev, inode, size, .. } = open.position.clone();
        self.format = self.format.or(Some(position.format));
        self.last_seed = (position.seed, position.generation);
        open.position = FilePosition { path, dev, inode, size, begun: None, until: None, ..position };
        open.identified = true;
        self.position = Some(Box::new(open.position.clone()));
    }

    /// Whether to wait because the truncated content may still be being copied back. Once the copy reaches the old
    /// position, reading resumes there.
    fn waits_for_copy(&mut self, cx: &TailContext<'_>) -> io::Result<bool> {
        let Some(mut old) = self.overwritten.take() else { return Ok(false) };
        let Some(open) = self.state.open_mut() else { return Ok(false) };
        let head = unwritten_zeros::head(&mut open.file, FINGERPRINT_LEN)?;
        if open.path != *self.target.path || head.is_empty() {
            // This file is inconclusive. A copy that was made before the truncation is read first.
            self.overwritten = Some(old);
            return Ok(false);
        }
        let position = &old.position;
        let starts_alike = match position.fingerprint.len() <= head.len() {
            true => position.fingerprint.is_prefix_of(&head),
            false => (0..=position.generation)
                .any(|g| self.target.seed(&cx.machine, &open.position, g, &head) == position.seed),
        };
        if open.position.offset > 0 || !starts_alike || open.is_final || cx.once {
            return Ok(false);
        }
        if position.matches_content(&mut open.file)? && !position.is_ambiguous(&head) {
            self.resume_at(old.position);
            return Ok(false);
        }
        let (now, age) = (cx.clock.now(), cx.clock.unix_now().saturating_sub(open.file.modified()));
        let waits = age < SECOND && now - *old.since.get_or_insert(now) < COPY_BACK_TIMEOUT;
        self.overwritten = waits.then_some(old);
        Ok(waits)
    }

    /// Why the file cannot be read, while it is retried.
    pub(super) fn failure(&self) -> Option<&str> {
        let is_failed =
            matches!(self.state, FileState::Failed(_)) && matches!(self.rotation.path, PathState::Present);
        self.failure.as_ref().filter(|_| is_failed).map(|failure| failure.reason.as_str())
    }

    /// Whether the last attempt to read a file has failed.
    pub(super) fn has_failed(&self) -> bool {
        self.failure.is_some()
    }

    fn report_error(&mut self, path: &Path, cause: &io::Error, cx: &TailContext<'_>) {
        self.state = FileState::Failed(cx.clock.now() + RETRY_DELAY);
        let file = cause
            .raw_os_error()
            .and_then(|_| fs::metadata(path).ok())
            .map(|file| FileId::from_metadata(&file));
        let reason = format!("cannot read {}: {cause}", path.display());
        if self.failure.replace(Box::new(ReadFailure { reason, file })).is_none() {
            cx.sender.progress().read.failed.add(1);
            tracing::warn!(partition = %self.target.name, path = %path.display(), %cause, "cannot read a file; continuing with the other files");
        }
    }

    fn open_file(&mut self, pending: &PendingFile, cx: &TailContext<'_>) -> io::Result<OpenFile> {
        let opened_at = cx.clock.unix_now();
        let preopened = self.target.container.as_ref().and_then(|log| log.preopened.as_ref());
        let mut file = match (resume::open(pending, &self.target.path, &cx.known_paths), preopened) {
            (Err(cause), Some(preopened))
                if cause.kind() == io::ErrorKind::NotFound && pending.path == *self.target.path =>
            {
                TextFile::from_file(preopened.try_clone()?)?
            }
            (file, _) => file?,
        };
        file.count_failures_in(cx.sender.progress());
        let metadata = file.metadata()?;
        let format = self.format.unwrap_or(Framing::Lines(Default::default()));
        let mut position = match &pending.start {
            StartAt::Position(position) => (**position).clone(),
            StartAt::Zero | StartAt::End => FilePosition {
                streams: self.target.tracks_streams.then(Box::default),
                ..FilePosition::new(self.target.path.clone(), format)
            },
        };
        if self.target.tracks_streams {
            position.streams =
                self.position.as_ref().and_then(|position| position.streams.clone()).or(position.streams);
        }
        (position.dev, position.inode, position.size) = (metadata.dev(), metadata.ino(), metadata.size());
        if !matches!(pending.start, StartAt::Position(_)) {
            [position.modified, _] = change_times(&metadata);
        }
        let id = FileId::from_metadata(&metadata);
        let mut open = OpenFile::new(file, id, pending.path.clone(), position, opened_at);
        if matches!(pending.start, StartAt::End) {
            open.seek_to_end()?;
            let head = unwritten_zeros::head(&mut open.file, SNIFF_BYTES)?;
            let position = &mut open.position;
            (position.fingerprint, position.at) = (Fingerprint::from_head(&head), cx.clock.unix_now());
            if position.offset > 0 {
                self.start_within(position, &mut open.file, sniff(&head), &head, cx)?;
                self.position = Some(Box::new(position.clone()));
            }
        }
        Ok(open)
    }

    /// Sets the framing and id seed of a file, starting with `head`, whose first lines are skipped.
    fn start_within(
        &mut self,
        position: &mut FilePosition,
        file: &mut TextFile,
        format: Framing,
        head: &[u8],
        cx: &TailContext<'_>,
    ) -> io::Result<()> {
        position.lead = self.target.read_lead(file, format, cx.sender.date_test())?;
        position.format = format;
        position.seed = self.target.seed(&cx.machine, position, 0, head);
        (self.format, self.last_seed) = (Some(format), (position.seed, 0));
        Ok(())
    }

    /// The files to read when the path reappears: the same file from its last position, or its successors.
    fn restart(&self, metadata: &fs::Metadata, cx: &TailContext<'_>) -> VecDeque<PendingFile> {
        let path = self.target.path.clone();
        match self.position.as_deref() {
            Some(p) if p.is_same_file(metadata) && p.offset <= metadata.size() => {
                let position = FilePosition { until: None, ..p.clone() };
                VecDeque::from([PendingFile::new(&path, StartAt::Position(Box::new(position)))])
            }
            Some(position) => resume::successors(position, position.at, &path, &cx.known_paths).0,
            None => VecDeque::from([PendingFile::new(&path, StartAt::Zero)]),
        }
    }

    /// The zone that the log's last lines show, whichever of its files is read first.
    fn sample_zone(&self, cx: &TailContext<'_>) -> LogZone {
        let newest = &*self.target.path;
        let pending = self.files.iter().rev().map(|file| file.path.as_path());
        let open = self.state.open().map(|open| open.path.as_path());
        let mut paths = vec![newest];
        paths.extend(pending.chain(open).filter(|path| *path != newest));
        log_zone(&paths, &cx.known_paths)
    }

    /// Opens the partition if it is unopened and its framing is known.
    fn open_partition(&mut self, cx: &TailContext<'_>) {
        let (PartitionState::Unopened(opening), Some(format)) = (&mut self.partition, self.format) else {
            return;
        };
        let PartitionOpening { saved, seq, gap } = *opening.take().unwrap_or_default();
        let engine = self.target.engine_seed(format).is_some();
        let partition = PartitionId {
            key: self.target.key.to_string(),
            name: self.target.name.to_string(),
            path: Some(self.target.path.clone()),
            identity: if engine { Identity::Container } else { Identity::File },
            origin: self.target.origin.clone(),
        };
        // Copies of a log that was empty may precede the open file.
        let start = self.position.as_deref().filter(|position| position.is_before_text());
        let start = start.or(self.state.open().map(|open| &open.position));
        let start = start.map_or(Value::Null, FilePosition::to_json);
        let zone =
            if cx.options.verbatim || format.has_engine_time() { None } else { Some(self.sample_zone(cx)) };
        let decoder = match cx.options.verbatim {
            true => format.verbatim_decoder(cx.max_len),
            false => format.sampling_decoder(cx.max_len, zone, || {
                date_orders(self.state.open_mut().map(|open| &mut open.file))
            }),
        };
        let named = cx.options.encoding;
        let encoding = self.state.open().map(|open| open.file.line_encoding(named));
        let encoding = encoding.or(named.is_ascii_compatible().then_some(named)).unwrap_or_default();
        let decoder = with_encoding(decoder, format, encoding);
        let decoder = match self.target.container.as_ref().and_then(|log| log.since) {
            Some(since) => drop_before(decoder, since),
            None => decoder,
        };
        let opened = PartitionStart { decoder, saved: saved.map(Box::new), seq, start };
        let sender = cx.sender.open(partition, opened);
        let mut sender = match &cx.part_lane {
            Some(lane) => sender.run_on(lane.clone()),
            None => sender.run_inline(),
        };
        if gap {
            sender.skip_gap(cx.clock.unix_now());
        }
        let mut idle_timer = IdleTimer::new(cx.live, cx.clock.now());
        idle_timer.reset(cx.clock.now());
        let partition = OpenPartition { sender, idle_timer, permit: NextPermit::None, read_since_eof: false };
        self.partition = PartitionState::Open(partition);
        if self.phase == ReadPhase::Live {
            self.announce_live(cx);
        }
    }

    /// Reports that a newly opened partition has no backlog.
    fn announce_live(&mut self, cx: &TailContext<'_>) {
        self.phase = ReadPhase::Live;
        if let Some(partition) = self.partition.open_mut() {
            let start = self.state.open().map_or_else(Position::none, |open| open.position.to_lazy());
            partition.sender.catch_up(cx.clock.unix_now(), start);
        }
    }

    /// Opens the partition of an empty file to save its start position, so that the next run does not skip data written
    /// in between. Drop the returned sender after the save: the framing is unknown until there is data.
    pub(super) fn save_start_position(
        &mut self,
        cx: &TailContext<'_>,
    ) -> Option<(PartitionSender, Position)> {
        if !matches!(self.partition, PartitionState::Unopened(None)) || self.target.tracks_streams {
            return None;
        }
        let position = self.position.as_deref().filter(|position| position.is_before_text())?;
        let start = position.to_lazy();

        // Nothing reaches the lane yet, so that one checkpoint saves the start positions of all such files.
        let phase = std::mem::replace(&mut self.phase, ReadPhase::Backlog);
        self.format = Some(Framing::Lines(Default::default()));
        self.open_partition(cx);
        (self.format, self.phase) = (None, phase);
        let saved = SavedPartition { position: start.to_json().into(), ..SavedPartition::default() };
        let opened = std::mem::replace(&mut self.partition, PartitionState::resuming(Some(saved), 0, false));
        if let PartitionState::Open(partition) = opened { Some((partition.sender, start)) } else { None }
    }

    /// Once the first line exists: detects the framing, sets the fingerprint and id seed, and opens the partition. It closes
    /// the file instead if copies must be read before it.
    fn identify(&mut self, cx: &TailContext<'_>) -> io::Result<()> {
        let mut first_bytes = None;
        if let Some(OpenFile { file, position, identified: false, .. }) = self.state.open_mut()
            && position.offset == 0
            && !position.skipping
        {
            // Read before the listing, which then shows every copy that precedes these bytes.
            first_bytes = Some(unwritten_zeros::head(file, FINGERPRINT_LEN)?);
            if self.queue_missed_copies(cx) {
                return Ok(());
            }
        }

        if let Some(OpenFile { file, position, .. }) = self.state.open_mut() {
            if self.partition.open().is_none() {
                let detect = || sniff(&unwritten_zeros::head(file, SNIFF_BYTES).unwrap_or_default());
                position.format = *self.format.get_or_insert_with(detect);
            }
            if let Some(head) = first_bytes {
                self.choose_seed(&head, cx)?;
            } else if position.fingerprint.may_grow() && !file.needs_decoding() {
                let head = unwritten_zeros::head(file, FINGERPRINT_LEN)?;
                // Different content means a different file, which the check after the read detects.
                if position.fingerprint.is_prefix_of(&head) {
                    position.fingerprint = Fingerprint::from_head(&head);
                }
            }
        }
        self.open_partition(cx);
        Ok(())
    }

    /// Sets the fingerprint and the id seed of the open file, which starts with `head`.
    fn choose_seed(&mut self, head: &[u8], cx: &TailContext<'_>) -> io::Result<()> {
        let begun = self.take_begun_file(head, cx);
        let Some(OpenFile { file, position, identified, .. }) = self.state.open_mut() else { return Ok(()) };
        (position.fingerprint, *identified) = (Fingerprint::from_head(head), true);

        if let Some(begun) = begun {
            self.last_seed = (begun.seed, begun.generation);
            position.lead = begun.lead.map(FileLead::at_start);
        } else {
            let seed = |generation| self.target.seed(&cx.machine, position, generation, head);
            // Same inode and first line as the previous file: bump the generation to get distinct ids.
            let (last_seed, last_generation) = self.last_seed;
            let repeats = self.target.engine_seed(position.format).is_none()
                && (0..=last_generation).any(|generation| seed(generation) == last_seed);
            let generation = if repeats { last_generation + 1 } else { 0 };
            self.last_seed = (seed(generation), generation);
            position.lead = self.target.read_lead(file, position.format, cx.sender.date_test())?;
        }
        (position.seed, position.generation) = self.last_seed;
        Ok(())
    }

    // Replaced, truncated and removed files.

    /// Records the successor of a renamed file, to detect its removal before it is opened.
    fn note_successor(&mut self, cx: &TailContext<'_>) {
        let Some(open) = self.state.open().filter(|open| !cx.once && !open.file.needs_decoding()) else {
            return;
        };
        let id = open.id;
        let moved = FileId::from_path(&self.target.path)
            .is_some_and(|current| current != id && !cx.owners.is_taken(current, &self.target.key));
        if !moved || self.is_renamed() || self.successor.as_ref().is_some_and(|successor| successor.id != id)
        {
            return;
        }
        self.successor = self.successors(cx).1;
    }

    /// The files after the open one, and the first of them if it is known to follow directly.
    fn successors(&self, cx: &TailContext<'_>) -> (VecDeque<PendingFile>, Option<Box<Successor>>) {
        let Some(open) = self.state.open() else { return Default::default() };
        let (files, follows) =
            resume::successors(&open.position, open.file.modified(), &self.target.path, &cx.known_paths);
        let first = files.front().filter(|_| follows);
        let size = |pending: &PendingFile| fs::metadata(&pending.path).map_or(0, |metadata| metadata.size());
        let successor = first.and_then(|first| Some(Successor { id: first.id?, size: size(first) }));
        (files, successor.map(Box::new))
    }

    /// Whether the drained file has been replaced for good. If so, queues its successors.
    fn check_replaced(&mut self, size: u64, now: Instant, cx: &TailContext<'_>) -> bool {
        let (next, successor) = self.successors(cx);
        // Until a successor has text the writer may still write here.
        let has_text = size > 0 || next.len() > 1;
        self.awaits_successor = !has_text;
        let is_overwritten = self.state.open().is_some_and(|open| self.overwritten_at(open).is_some());
        // After a further rotation, the next ones would remove unread files.
        let is_urgent = self.closes_before_rename() || is_overwritten || next.len() > 1;
        let grace = if is_urgent { Duration::ZERO } else { REPLACED_GRACE };
        if !has_text || now - *self.rotation.replaced_since.get_or_insert(now) < grace {
            return false;
        }
        self.rotation.replaced_since = None;
        self.files = next;
        self.successor = successor.or(self.successor.take());
        if let Some(open) = self.state.open_mut() {
            open.is_final = true;
        }
        cx.sender.progress().read.rotations.add(1);
        failpoint::point("source-rotation-seen");
        true
    }

    /// Whether the writer closes a file before renaming it, as Docker does.
    fn closes_before_rename(&self) -> bool {
        self.format == Some(Framing::Docker) && self.target.tracks_streams
    }

    /// Reports a gap if the previous file was removed and its successor may have been too. `follows` means that the
    /// previous file still exists.
    fn report_missing_successor(&mut self, follows: bool, cx: &TailContext<'_>) {
        // A writer that keeps no rotated file removes the previous one at each rotation.
        let is_container = self.target.container.is_some();
        let keeps_files = if is_container { self.files.len() != 1 } else { self.files.len() > 1 };
        if follows || self.rotation.overwritten_at.is_some() || !self.target.tracks_streams && !keeps_files {
            return;
        }

        let known = self.successor.take();
        let exists = |known: &Successor| self.files.iter().any(|pending| pending.id == Some(known.id));
        if known.as_deref().is_some_and(exists) {
            return;
        }
        if is_container {
            let min_bytes = known.map_or(0, |known| known.size);
            let read = self.position.as_ref().and_then(|position| position.streams.as_deref());
            self.target.report_gap(Gap::new(min_bytes, read, &self.files), 0, cx.sender.progress());
            return;
        }

        // The previous file may have been empty, and then cannot be found once it is compressed. The oldest file goes first.
        let is_kept = |read: &FilePosition| resume::written_after(read, &self.target.path, &cx.known_paths).1;
        if !self.position.as_deref().is_none_or(is_kept) {
            self.target.report_suspected_gap(Suspicion::RotatedAway, cx.sender.progress());
        }
    }

    /// Handles a truncated or rewritten file. A copy made beforehand is read first.
    fn handle_truncation(&mut self, cx: &TailContext<'_>) -> ReadStep {
        let Some(mut open) = self.state.take_open() else { return ReadStep::Progress };
        (self.needed, self.was_emptied) = (None, true);
        if cx.part_lane.is_some() {
            // Every other part would read the new content too.
            self.report_error(&open.path, &io::Error::other("it was rewritten while it was read"), cx);
            return ReadStep::Progress;
        }
        if self.is_renamed() {
            return self.end(cx);
        }
        let located = resume::locate(&open.position, &self.target.path, &cx.known_paths);
        match located.lost_bytes {
            Some(min_bytes) if min_bytes > 0 => {
                let gap = Gap::new(min_bytes, open.position.streams.as_deref(), &located.files);
                self.target.report_gap(gap, open.position.offset, cx.sender.progress());
            }
            Some(_) => self.target.report_suspected_gap(Suspicion::Emptied, cx.sender.progress()),
            None => {
                tracing::info!(partition = %self.target.name, "the file was truncated; reading the rest from its copy")
            }
        }
        self.files = located.files;
        if located.lost_bytes.is_none() {
            // The position is now in the copy, even if the log gets the same text again.
            if let Some(copy) = self.files.front().and_then(|copy| copy.id) {
                open.position.inode = copy.inode;
                self.update_positions(|last| {
                    if last.seed == open.position.seed {
                        last.inode = copy.inode;
                    }
                });
            }
            self.state = FileState::Relisting(Box::new(Predecessor::At(open.position)));
        } else if !cx.once {
            self.overwritten = Some(Box::new(TruncatedFile { position: open.position, since: None }));
        }
        ReadStep::Progress
    }

    /// With no file left, ends the partition or waits for a new file.
    fn handle_no_file(&mut self, cx: &TailContext<'_>) -> ReadStep {
        if cx.once {
            self.report_begun_files(cx);
            if !self.target.path.exists() {
                self.note_removal(cx);
            }
            return self.end(cx);
        }
        let now = cx.clock.now();
        if matches!(self.state, FileState::Failed(retry) if now < retry) {
            return ReadStep::Idle;
        }
        if let Ok(metadata) = fs::metadata(&self.target.path)
            && metadata.is_file()
        {
            self.rotation.path = PathState::Present;
            if cx.owners.is_taken(FileId::from_metadata(&metadata), &self.target.key) {
                return ReadStep::Idle;
            }
            self.files = self.restart(&metadata, cx);
            return if self.open_first(cx) == Some(true) { ReadStep::Progress } else { ReadStep::Idle };
        }
        let missing = self.rotation.path.record_missing(now);
        if missing < MISSING_GRACE {
            return ReadStep::Idle;
        }
        if self.target.container.is_some() || missing >= MISSING_TIMEOUT {
            // No engine reports the exit of a container that is known only by its files.
            if self.target.container.is_some() && !self.target.tracks_streams {
                self.send_marker(FlushReason::ContainerExit, cx);
            }
            return self.end(cx);
        }
        let PathState::Missing(since) = self.rotation.path else { return ReadStep::Idle };
        self.rotation.path = PathState::RemovalReported(since);
        self.report_begun_files(cx);
        self.note_removal(cx);
        self.send_marker(FlushReason::ContainerExit, cx);
        if let Some(partition) = self.partition.open_mut() {
            partition.idle_timer.stop();
        }
        ReadStep::Idle
    }

    /// Ends the partition.
    pub(super) fn end(&mut self, cx: &TailContext<'_>) -> ReadStep {
        let open = self.state.take_open().map(|open| (open.id, open.position));
        if let Some((id, position)) = open.or_else(|| Some((self.last_file?, *self.position.clone()?))) {
            let exists = !self.is_removed(cx);
            cx.owners.finish(id, &self.target.key, &position, exists);
        }
        if self.last_file.is_none()
            && self.position.is_none()
            && (self.target.gaps().is_some() || self.target.container.is_some() && !self.target.path.exists())
        {
            self.target.report_gap(Gap::new(0, None, &self.files), 0, cx.sender.progress());
        }
        self.send_marker(FlushReason::EndOfInput, cx);
        // Dropping the sender closes the partition.
        self.partition = PartitionState::Ended;
        ReadStep::Ended
    }

    /// Claims the pending files and drops those that another partition owns.
    pub(super) fn claim_files(&mut self, cx: &TailContext<'_>) {
        self.queue_begun_files(cx);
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
            if pending.id.is_some_and(|id| self.begun_files.handover_offset(id).is_some()) {
                return true;
            }
            let claim = pending.id.map_or(Claim::Free, |id| cx.owners.claim(id, key));
            if let (Claim::ResumeAt(position), StartAt::Zero) = (&claim, &pending.start) {
                pending.start = StartAt::Position(position.clone());
            }
            !matches!(claim, Claim::Taken)
        });
        if shares || self.files.len() < count {
            // The list is final, so skip the directory rescan.
            self.state = FileState::Queued;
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
        self.last_file
    }

    /// Whether the next step may move on to another file.
    pub(super) fn may_switch_files(&self) -> bool {
        let is_reading = self.state.open().is_some()
            && self.partition.open().is_some_and(|partition| partition.read_since_eof);
        self.last_file.is_some() && !self.is_renamed() && !is_reading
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
    pub(super) fn is_copied_to(&self, path: &Path, cx: &TailContext<'_>) -> bool {
        let Ok(mut copy) = cx.known_paths.open(path) else { return false };
        let Ok(head) = unwritten_zeros::head(&mut copy, FINGERPRINT_LEN) else { return false };
        if copy.needs_decoding() {
            return false;
        }
        let own =
            || unwritten_zeros::head(&mut cx.known_paths.open(&self.target.path).ok()?, FINGERPRINT_LEN).ok();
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
    fn finish_file(&mut self, cx: &TailContext<'_>) -> ReadStep {
        let Some(mut open) = self.state.take_open() else { return ReadStep::Progress };
        if !cx.once && self.has_files() {
            // The following files may have been renamed while this one was read.
            let after = Predecessor::After(open.position.clone(), open.file.modified());
            self.state = FileState::Relisting(Box::new(after));
            self.rotation.overwritten_at = self.overwritten_at(&open);
        }
        // The renamed-file partition continues from here.
        if open.position.until.is_some() {
            return ReadStep::Progress;
        }
        self.report_replacement(&open, cx);
        let exists = open.file.metadata().is_ok_and(|metadata| metadata.nlink() > 0);
        if self.is_copy_of_log(&open, cx) {
            cx.owners.finish(open.id, &self.target.key, &open.position, false);
            return ReadStep::Progress;
        }
        if cx.once && !self.is_listed_separately(open.id, cx)
            || self.closes_before_rename()
            || open.file.needs_decoding()
            || !exists
        {
            cx.owners.finish(open.id, &self.target.key, &open.position, exists);
            return ReadStep::Progress;
        }
        let target = FileTarget {
            key: renamed_key(&self.target.key, open.position.inode).into(),
            ..self.target.clone()
        };
        open.position.begun = Some(open.position.offset);
        cx.owners.transfer(open.id, &target.key);
        ReadStep::Renamed(Box::new(Tail {
            role: TailRole::Renamed,
            format: self.format,
            last_seed: self.last_seed,
            last_file: Some(open.id),
            position: Some(Box::new(open.position.clone())),
            state: FileState::Open(Box::new(OpenFile {
                is_final: false,
                partial_len: 0,
                min_read: 0,
                ..*open
            })),
            ..Tail::empty(target, cx)
        }))
    }

    /// Whether a replaced file has a name that the next run would take for a new log, unless its position is saved.
    fn is_listed_separately(&self, id: FileId, cx: &TailContext<'_>) -> bool {
        let is_separate =
            |path: PathBuf| rotated_files::original_path(&path).as_deref() != Some(&*self.target.path);
        self.has_files() && cx.known_paths.path_of(id).is_some_and(is_separate)
    }

    /// The current path of a renamed file.
    pub(super) fn new_path(&self, cx: &TailContext<'_>) -> Option<PathBuf> {
        resume::path_of(self.last_file?, &self.target.path, &cx.known_paths)
    }

    /// Pins the renamed file: saves its position and follows it for as long as it exists.
    pub(super) fn pin(&mut self, cx: &TailContext<'_>) {
        if self.role == TailRole::Renamed {
            self.role = TailRole::Pinned;
            self.open_partition(cx);
            self.send_marker(FlushReason::Idle, cx);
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
    pub(super) fn is_removed(&self, cx: &TailContext<'_>) -> bool {
        if self.is_renamed() && self.last_file.is_some() {
            return self.new_path(cx).is_none();
        }
        // Remaining rotated files would be re-read if the position were dropped.
        rotated_files::is_removed(&self.target.path)
    }

    /// Resumes a renamed-file partition of an earlier run. Returns `None` if the file was removed.
    pub(super) fn resume_renamed(target: FileTarget, cx: &TailContext<'_>) -> Option<Tail> {
        let position: FilePosition = serde_json::from_value(cx.sender.peek(&target.key)?).ok()?;
        let located = resume::locate(&position, &target.path, &cx.known_paths);
        if !located.exact {
            let min_bytes = located.lost_bytes.unwrap_or(0);
            if !cx.resume_in_compressed_copy(&position) && min_bytes > 0 {
                let gap = Gap::new(min_bytes, None, &VecDeque::new());
                target.report_gap(gap, position.offset, cx.sender.progress());
            }
            cx.sender.forget(&target.key);
            return None;
        }
        let mut renamed = Tail::new(target, cx, false);
        renamed.files.truncate(1);
        (renamed.state, renamed.role) = (FileState::Queued, TailRole::Renamed);
        Some(renamed)
    }

    /// Whether the file is back at its original path.
    fn is_at_original_path(&self) -> bool {
        self.state.open().is_some_and(|open| FileId::from_path(&self.target.path) == Some(open.id))
    }

    /// Handles EOF of a renamed file: ends the partition once no more writes are expected.
    fn handle_renamed_eof(&mut self, cx: &TailContext<'_>) -> io::Result<ReadStep> {
        let Some(open) = self.state.open_mut().filter(|open| !open.is_final) else { return Ok(self.end(cx)) };
        let [_, changed] = change_times(&*open.file.metadata()?);
        let idle = cx.clock.unix_now().saturating_sub(changed);
        let is_removed = open.file.metadata()?.nlink() == 0;
        let timed_out = self.role == TailRole::Renamed && idle >= nanos(RENAMED_IDLE_TIMEOUT);
        open.is_final = cx.once || is_removed || timed_out;
        Ok(if open.is_final { ReadStep::Progress } else { ReadStep::Idle })
    }

    // Idle files, which are closed until they change if many are open.

    /// Whether the file is open and can be closed and reopened.
    pub(super) fn can_park(&self) -> bool {
        self.state.open().is_some_and(|open| !open.file.needs_decoding())
    }

    /// Closes a file at EOF until it changes.
    pub(super) fn close_idle(&mut self, cx: &TailContext<'_>) {
        // A container's log is removed with the container, so its last lines are readable only through the open handle.
        if self.target.tracks_streams || !self.files.is_empty() || !self.can_park() {
            return;
        }
        let Some(open) = self.state.open().filter(|open| !open.is_final && open.unwritten.is_none()) else {
            return;
        };
        let OpenFile { id, path, file, position, partial_len, .. } = open;
        let Ok(metadata) = file.metadata() else { return };
        let is_at = |path: &PathBuf| FileId::from_path(path) == Some(*id);
        let mut current_path = Some(path.clone()).filter(is_at);
        if self.is_renamed() {
            current_path = current_path.or_else(|| self.new_path(cx));
        } else if current_path.as_deref() != Some(&*self.target.path) {
            // The file was renamed; keep it open while waiting for its successor.
            return;
        }
        // The file may have grown since EOF was seen.
        let is_read = position.offset + *partial_len as u64 >= metadata.size();
        let Some(path) = current_path.filter(|_| is_read) else { return };
        let path = if path == *self.target.path { self.target.path.clone() } else { path.into() };
        let closed = ClosedFile { path, id: *id, size: metadata.size(), changed: change_times(&metadata) };
        if self.position.as_deref() == Some(position) {
            // Frees the queue's memory. `stays_closed` queues the file again.
            self.files = VecDeque::new();
        } else {
            self.park();
        }
        self.state = FileState::Closed(closed);
    }

    /// Whether the file is closed and unchanged. A changed file is queued, and so is one with an incomplete last line
    /// if the caller `needs_last_line`.
    fn stays_closed(&mut self, needs_last_line: bool) -> bool {
        let FileState::Closed(ClosedFile { path, id, size, changed }) = &self.state else { return false };
        let is_same = |now: fs::Metadata| {
            (FileId::from_metadata(&now), now.size(), change_times(&now)) == (*id, *size, *changed)
        };
        let has_needed_line = needs_last_line && self.position.as_ref().map_or(0, |read| read.offset) < *size;
        if !has_needed_line && fs::metadata(path).is_ok_and(is_same) {
            return true;
        }
        if let Some(position) = self.position.as_deref().filter(|_| self.files.is_empty()) {
            self.files.push_back(PendingFile::at(path.to_path_buf(), *id, position.clone()));
        }
        self.state = FileState::Queued;
        false
    }

    /// Whether the file to reopen is neither in its directory nor at a known path.
    pub(super) fn has_lost_file(&self, cx: &TailContext<'_>) -> bool {
        let Some(PendingFile { path, start: StartAt::Position(_), id: Some(id) }) = self.files.front() else {
            return false;
        };
        !self.target.tracks_streams
            && FileId::from_path(path) != Some(*id)
            && resume::path_of(*id, &self.target.path, &cx.known_paths).is_none()
    }

    /// Whether the next step opens a file.
    pub(super) fn needs_file(&mut self, cx: &TailContext<'_>) -> bool {
        self.state.open().is_none() && !self.stays_closed(cx.sender.last_read().is_final())
    }

    /// Whether the tail can be skipped until its file changes or a poll is due.
    pub(super) fn can_sleep(&self) -> bool {
        self.target.runs().is_none() && self.is_idle()
    }

    /// Whether the tail has a file and no idle marker is scheduled.
    pub(super) fn is_idle(&self) -> bool {
        matches!(self.state, FileState::Open(_) | FileState::Closed(_)) && self.next_marker().is_none()
    }

    /// Whether the tail must be polled soon even without a write.
    pub(super) fn needs_fast_poll(&self) -> bool {
        self.rotation.is_waiting()
            || self.waits_to_switch()
            || self.target.runs().is_some_and(|runs| runs.has_pending())
    }
}

/// The start offset of the renamed-file partition that an earlier run opened for the file the parent's position is
/// still in.
pub(super) fn handover_offset(parent: &str, position: &FilePosition, cx: &TailContext<'_>) -> Option<u64> {
    let saved = cx.sender.peek(&renamed_key(parent, position.inode))?;
    let renamed: FilePosition = serde_json::from_value(saved).ok()?;
    // Another file may have had this inode.
    let is_same = position.is_before_text()
        || renamed.seed == position.seed
            && (renamed.fingerprint == position.fingerprint || position.fingerprint.may_grow());
    renamed.begun.filter(|_| is_same)
}
