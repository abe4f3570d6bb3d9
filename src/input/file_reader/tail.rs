//! Reads the files of one partition in order.
//!
//! * A file is finished only when it is drained and cannot grow: encoded, rotated, removed, or read in `once` mode.
//! * An idle file is checked for truncation and replacement.

use std::collections::VecDeque;
use std::fs;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::rc::Rc;
use std::time::{Duration, Instant};

use memchr::{memchr, memrchr};
use tokio::runtime::Handle;

use super::file_position::{FileId, FilePosition, Fingerprint};
use super::file_server::{FileTarget, TailContext};
use super::known_paths::KnownPaths;
use super::missing_text::Gap;
use super::predecessor::Predecessor;
use super::resume::{self, PendingFile, StartAt};
use super::step::ReadStep;
use super::unwritten_zeros;
use crate::event::unix_now;
use crate::input::PartitionSender;
use crate::input::decode::Framing;
use crate::input::idle_timer::{self, IdleTimer};
use crate::input::sender::{BufferPermit, Position};
use crate::telemetry::failpoint;
use crate::telemetry::follow_status::FOLLOW;
use crate::telemetry::read_counters::READ;
use closed_file::ClosedFile;
use next_file::TruncatedFile;
use open_file::OpenFile;
pub(super) use renamed_file::{handover_offset, parent_key};
use rotation::Successor;

mod closed_file;
mod next_file;
mod open_file;
mod renamed_file;
mod restarts;
mod rotation;

/// How long a file must be missing to count as removed. It is briefly missing between the two renames of a rotation.
const MISSING_GRACE: Duration = Duration::from_millis(1500);

/// How long a partition outlives its file. Some programs create the new file only when they next log.
const MISSING_TIMEOUT: Duration = Duration::from_secs(60);

/// Delay before retrying an unreadable file.
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// Number of leading bytes used to detect the framing.
const SNIFF_BYTES: usize = 64 * 1024;

/// The reader of one partition.
pub(super) struct Tail {
    pub(super) target: FileTarget,
    /// Index of the source's paths.
    known_paths: Rc<KnownPaths>,
    /// Files to be read, oldest first.
    files: VecDeque<PendingFile>,
    open: Option<OpenFile>,
    sender: Option<PartitionSender>,
    /// Present only until the sender is opened.
    saved: Option<PartitionOpening>,
    format: Option<Framing>,
    /// The seed and generation of the last file.
    last_seed: (u128, u32),
    permit: Option<BufferPermit>,
    wanted_bytes: usize,
    position: Option<FilePosition>,
    idle_timer: IdleTimer,
    /// Data was read since the last EOF.
    read_since_eof: bool,
    /// EOF was reached once, so further data is live.
    caught_up: bool,
    /// Reference point for finding the next file, if there is one.
    previous: Option<Predecessor>,
    missing_since: Option<Instant>,
    replaced_since: Option<Instant>,
    /// The end-of-run marker was sent for a missing file, and no file has appeared since.
    removal_reported: bool,
    /// A read error has been logged.
    warned: bool,
    /// Earliest time to retry an unreadable file.
    retry_at: Option<Instant>,
    /// At least one file was opened.
    opened: bool,
    /// The file after the open one, as first observed.
    successor: Option<Successor>,
    /// The position before a truncation, in case the content is copied back.
    overwritten: Option<TruncatedFile>,
    /// Set while the file is at EOF and closed until it changes.
    closed: Option<ClosedFile>,
    /// Number of run boundaries queued before the current read.
    pending_boundaries: usize,
    /// This tail reads a renamed file alongside its successor.
    is_renamed: bool,
    /// The file that was open last.
    file: Option<FileId>,
    /// The source's patterns match the renamed file, so it is followed for as long as it exists.
    pinned: bool,
    /// A new tail for the previous file, which may still receive writes. The file server takes it over.
    pub(super) renamed_tail: Option<Box<Tail>>,
    ended: bool,
}

#[derive(Default)]
struct PartitionOpening {
    saved: Option<crate::checkpoint::snapshot::SavedPartition>,
    seq: u64,
    /// Data after the saved position was lost.
    gap: bool,
}

impl Tail {
    fn empty(target: FileTarget, cx: &TailContext<'_>) -> Tail {
        Tail {
            known_paths: cx.known_paths.clone(),
            files: VecDeque::new(),
            open: None,
            sender: None,
            saved: Some(PartitionOpening::default()),
            format: None,
            last_seed: (0, 0),
            permit: None,
            wanted_bytes: 0,
            position: None,
            idle_timer: IdleTimer::new(cx.live),
            read_since_eof: false,
            // A container may have started long before its log is discovered.
            caught_up: cx.sender.is_ready() && target.container_seed.is_none(),
            previous: None,
            missing_since: None,
            replaced_since: None,
            removal_reported: false,
            warned: false,
            retry_at: None,
            opened: false,
            successor: None,
            overwritten: None,
            closed: None,
            pending_boundaries: 0,
            is_renamed: false,
            file: None,
            pinned: false,
            renamed_tail: None,
            ended: false,
            target,
        }
    }

    /// Creates a tail, resuming from the saved position if there is one.
    pub(super) fn new(target: FileTarget, cx: &TailContext<'_>, from_now: bool) -> Tail {
        let saved = cx.sender.resume(&target.key);
        let mut tail = Tail::empty(target, cx);
        let Some(mut saved) = saved else {
            tail.files = resume::initial_files(&tail.target, from_now);
            return tail;
        };
        tail.convert_api_position(&mut saved);
        let max_seq = saved.branches.values().map(|branch| branch.seq).max().unwrap_or(0).max(saved.seq);
        let Ok(position) = serde_json::from_value::<FilePosition>(saved.position.clone()) else {
            // No usable position was saved, so read from the start and number the records above all saved ones. The
            // exception is a checkpoint that holds only flush records after the start.
            tail.files = resume::initial_files(&tail.target, false);
            let beginning = saved.is_beginning();
            let seq = if beginning { 0 } else { max_seq };
            tail.saved = Some(PartitionOpening { saved: beginning.then_some(saved), seq, gap: false });
            return tail;
        };
        // The framing of an empty file is unknown.
        tail.format =
            Some(position.format).filter(|_| !position.fingerprint.is_empty() || position.offset > 0);
        tail.last_seed = (position.seed, position.generation);
        let located = resume::locate(&position, &tail.target.path, &cx.known_paths);
        tail.files = located.files;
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
                Gap::new(min_bytes, position.streams.as_ref(), &tail.files)
                    .report(&tail.target, position.offset);
            }
            None => tail.previous = Some(Predecessor::At(position.clone())),
        }
        // Keep the saved state after a gap too: its buffered records must still be flushed.
        let resumes = located.exact || located.lost_bytes.is_some();
        let seq = if resumes { saved.seq } else { max_seq };
        tail.saved = Some(PartitionOpening { saved: resumes.then_some(saved), seq, gap });
        tail.position = Some(position);
        tail
    }

    /// Opens the partition if it has data, so that the engine knows it before reading starts.
    pub(super) fn prepare(&mut self, cx: &TailContext<'_>) {
        while self.open.is_none() && self.open_next(cx) {
            // Skip leading empty files, which do not reveal the framing.
            let empty =
                |open: &OpenFile| open.position.offset == 0 && open.file.available(0).is_ok_and(|n| n == 0);
            if !self.files.is_empty() && self.open.as_ref().is_some_and(empty) {
                self.open = None;
            }
        }
        if self.position.is_some()
            || self.open.as_mut().is_some_and(|open| open.has_line(cx).unwrap_or(false))
        {
            self.detect_framing();
            if self.identify(cx).is_ok() {
                self.ensure_sender(cx);
            }
        }
    }

    /// Closes the file to free its descriptor. A later step reopens it.
    pub(super) fn park(&mut self) {
        let Some(OpenFile { position: place, path, id, .. }) = self.open.take() else { return };
        READ.files.sub(1);
        self.files.push_front(PendingFile { path, start: StartAt::Position(Box::new(place)), id: Some(id) });
    }

    /// Whether the partition is open and has not ended.
    pub(super) fn is_open(&self) -> bool {
        self.sender.is_some() && !self.ended
    }

    /// Reads one batch.
    pub(super) fn step(&mut self, cx: &TailContext<'_>) -> ReadStep {
        if self.ended {
            return ReadStep::Ended;
        }
        if self.is_renamed && !self.pinned && self.is_at_original_path() {
            self.pin(cx);
        }
        if self.stays_closed() {
            self.send_run_boundaries(cx);
            return ReadStep::Idle;
        }
        if self.open.is_none() {
            return match self.open_next(cx) {
                true => ReadStep::Progress,
                false if self.is_renamed => self.end(cx),
                false => self.handle_no_file(cx),
            };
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

    /// Whether an idle marker is due.
    pub(super) fn is_due(&self, now: Instant) -> bool {
        self.idle_timer.due().is_some_and(|due| now >= due)
    }

    /// Sends an idle marker if one is due, and returns the next deadline.
    pub(super) fn tick(&mut self, _cx: &TailContext<'_>, now: Instant) -> Option<Instant> {
        let due = self.idle_timer.due()?;
        if now < due {
            return Some(due);
        }
        let (Some(sender), Some(position)) = (&mut self.sender, &self.position) else {
            self.idle_timer.stop();
            return None;
        };
        if let Some(end) = self.idle_timer.poll(now) {
            sender.send_marker(unix_now(), position.to_json(), end);
        }
        self.idle_timer.due()
    }

    fn read(&mut self, cx: &TailContext<'_>) -> io::Result<ReadStep> {
        // Boundaries queued later may refer to data that this read does not see.
        self.pending_boundaries = self.target.runs.as_ref().map_or(0, |lives| lives.count());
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
        if self.sender.is_none() && !open.has_line(cx)? {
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
                    let half = if text < got { available } else { got as u64 };
                    open.partial_len = usize::try_from(half).unwrap_or(usize::MAX);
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
        let (used, ends) = self.split_at_run_end(cx, format, &permit.buffer[..used]);
        let Some(open) = &mut self.open else { return Ok(ReadStep::Progress) };
        open.file.unread(offset + used as u64, &permit.buffer[used..]);
        permit.buffer.truncate(used);
        open.position.offset += used as u64;
        if used > 0 {
            open.position.before = Fingerprint::from_tail(&permit.buffer);
        }
        (open.partial_len, open.min_read) = (0, 0);
        let step = self.send(cx, permit, offset);
        self.note_successor(cx);
        if ends {
            self.send_run_end(cx, false);
        }
        Ok(step)
    }

    fn send(&mut self, _cx: &TailContext<'_>, permit: BufferPermit, offset: u64) -> ReadStep {
        let (Some(sender), Some(open)) = (&mut self.sender, &mut self.open) else { return ReadStep::Idle };
        (open.position.at, open.position.ended) = (unix_now(), false);
        if let Some(streams) = &mut open.position.streams {
            streams.advance_lines(open.position.format, &permit.buffer);
            FOLLOW.record_read(&sender.partition().name);
        }
        failpoint::point("source-before-deliver");
        // Arrival time: no later than the modification time, if known.
        let written = open.verified_times.map_or_else(|| open.file.modified(), |[written, _]| written);
        let arrived_at = Some(written).filter(|at| *at > 0).unwrap_or(open.position.at).min(open.position.at);
        let position = open.position.clone();
        self.position = Some(position.clone());
        if !sender.send(
            permit,
            open.position.seed,
            offset,
            arrived_at,
            Position::new(move || position.to_json()),
            None,
        ) {
            return ReadStep::Closed;
        }
        self.idle_timer.reset();
        self.read_since_eof = true;
        self.replaced_since = None;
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
            READ.skipped.add(used as u64);
            if got == 0 {
                return Ok(false);
            }
            open.position.skipping = scratch[used - 1] != b'\n';
        }
        Ok(true)
    }

    /// Handles EOF: checks for rotation, truncation and removal.
    fn handle_eof(&mut self, cx: &TailContext<'_>) -> io::Result<ReadStep> {
        self.send_run_boundaries(cx);
        if self.is_renamed {
            return self.handle_renamed_eof(cx);
        }
        let Some(open) = &mut self.open else { return Ok(ReadStep::Progress) };
        if open.is_final {
            // The following files may have been renamed while this one was read.
            self.previous = (!cx.once && !self.files.is_empty())
                .then(|| Predecessor::After(open.position.clone(), open.file.modified()));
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
            && unix_now() - open.file.modified() >= idle_timer::INITIAL_DELAY.as_nanos() as i64
        {
            // The last write is old, so the idle timeout has already elapsed.
            self.idle_timer.reschedule(Duration::ZERO);
        }
        match fs::metadata(&self.target.path) {
            Ok(metadata) if FileId::from_metadata(&metadata) == open.id => {
                (self.missing_since, self.replaced_since) = (None, None);
            }
            // Another partition owns the file at the path, so keep reading the open one.
            Ok(metadata) if cx.owners.is_taken(FileId::from_metadata(&metadata), &self.target.key) => {
                (self.missing_since, self.replaced_since) = (None, None);
                if open.file.metadata()?.nlink() == 0 {
                    open.is_final = true;
                    return Ok(ReadStep::Progress);
                }
            }
            Ok(metadata) => {
                self.missing_since = None;
                if self.check_replaced(&metadata, now) {
                    return Ok(ReadStep::Progress);
                }
            }
            Err(e) if e.kind() == io::ErrorKind::NotFound => {
                if now - *self.missing_since.get_or_insert(now) >= MISSING_GRACE {
                    open.is_final = true;
                    return Ok(ReadStep::Progress);
                }
            }
            Err(_) => {}
        }
        if !std::mem::replace(&mut self.caught_up, true)
            && let (Some(sender), Some(position)) = (&mut self.sender, &self.position)
        {
            sender.catch_up(unix_now(), position.to_json());
        }
        Ok(ReadStep::Idle)
    }

    /// Whether this tail reads a renamed file alongside its successor.
    pub(super) fn is_renamed(&self) -> bool {
        self.is_renamed
    }
}
