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
pub(super) use renamed_file::{begin_of, origin_of};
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
const FORGET: Duration = Duration::from_secs(60);

/// Delay before retrying an unreadable file.
const RETRY: Duration = Duration::from_secs(1);

/// Number of leading bytes used to detect the framing.
const SNIFF: usize = 64 * 1024;

/// The reader of one partition.
pub(super) struct Tail {
    pub(super) found: FileTarget,
    /// Index of the source's paths.
    names: Rc<KnownPaths>,
    /// Files to be read, oldest first.
    files: VecDeque<PendingFile>,
    open: Option<OpenFile>,
    outlet: Option<PartitionSender>,
    /// Present only until the sender is opened.
    saved: Option<PartitionOpening>,
    format: Option<Framing>,
    /// The seed and generation of the last file.
    last: (u128, u32),
    room: Option<BufferPermit>,
    wanted: usize,
    place: Option<FilePosition>,
    quiet: IdleTimer,
    /// Data was read since the last EOF.
    fresh: bool,
    /// EOF was reached once, so further data is live.
    caught_up: bool,
    /// Reference point for finding the next file, if there is one.
    previous: Option<Predecessor>,
    missing_since: Option<Instant>,
    replaced_since: Option<Instant>,
    /// The end-of-run marker was sent for a missing file, and no file has appeared since.
    said_gone: bool,
    /// A read error has been logged.
    warned: bool,
    /// Earliest time to retry an unreadable file.
    retry: Option<Instant>,
    /// At least one file was opened.
    opened: bool,
    /// The file after the open one, as first observed.
    successor: Option<Successor>,
    /// The position before a truncation, in case the content is copied back.
    overwritten: Option<TruncatedFile>,
    /// Set while the file is at EOF and closed until it changes.
    resting: Option<ClosedFile>,
    /// Number of run boundaries queued before the current read.
    turns: usize,
    /// This tail reads a renamed file alongside its successor.
    is_late: bool,
    /// The file that was open last.
    file: Option<FileId>,
    /// The source's patterns match the renamed file, so it is followed for as long as it exists.
    stays: bool,
    /// A new tail for the previous file, which may still receive writes. The file server takes it over.
    pub(super) left: Option<Box<Tail>>,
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
    fn empty(found: FileTarget, cx: &TailContext<'_>) -> Tail {
        Tail {
            names: cx.names.clone(),
            files: VecDeque::new(),
            open: None,
            outlet: None,
            saved: Some(PartitionOpening::default()),
            format: None,
            last: (0, 0),
            room: None,
            wanted: 0,
            place: None,
            quiet: IdleTimer::new(cx.live),
            fresh: false,
            // A container may have started long before its log is discovered.
            caught_up: cx.emit.is_ready() && found.container_seed.is_none(),
            previous: None,
            missing_since: None,
            replaced_since: None,
            said_gone: false,
            warned: false,
            retry: None,
            opened: false,
            successor: None,
            overwritten: None,
            resting: None,
            turns: 0,
            is_late: false,
            file: None,
            stays: false,
            left: None,
            ended: false,
            found,
        }
    }

    /// Creates a tail, resuming from the saved position if there is one.
    pub(super) fn new(found: FileTarget, cx: &TailContext<'_>, from_now: bool) -> Tail {
        let saved = cx.emit.resume(&found.key);
        let mut tail = Tail::empty(found, cx);
        let Some(mut saved) = saved else {
            tail.files = resume::afresh(&tail.found, from_now);
            return tail;
        };
        tail.take_over(&mut saved);
        let above = saved.branches.values().map(|branch| branch.seq).max().unwrap_or(0).max(saved.seq);
        let Ok(place) = serde_json::from_value::<FilePosition>(saved.position.clone()) else {
            // No usable position was saved, so read from the start and number the records above all saved ones. The
            // exception is a checkpoint that holds only flush records after the start.
            tail.files = resume::afresh(&tail.found, false);
            let beginning = saved.is_beginning();
            let seq = if beginning { 0 } else { above };
            tail.saved = Some(PartitionOpening { saved: beginning.then_some(saved), seq, gap: false });
            return tail;
        };
        // The framing of an empty file is unknown.
        tail.format = Some(place.format).filter(|_| !place.fingerprint.is_empty() || place.offset > 0);
        tail.last = (place.seed, place.generation);
        let found = resume::locate(&place, &tail.found.path, &cx.names);
        tail.files = found.files;
        // A fully read and removed file is not a gap, even if another partition's file was moved to its path.
        let is_free =
            || FileId::at(&tail.found.path).is_none_or(|id| cx.owners.is_taken(id, &tail.found.key));
        let is_removed = !tail.found.tracked
            && found.gone.is_some_and(|unread| cx.is_packed_elsewhere(&place) || unread == 0 && is_free());
        let gap = found.gone.is_some() && !is_removed;
        match found.gone {
            Some(_) if is_removed => {}
            Some(seen) => {
                // Newer rotated files imply that this one was rotated too, and so was full.
                let full = tail.found.rotates_at.filter(|_| tail.files.len() > 1).unwrap_or(0);
                let at_least = seen.max(full.saturating_sub(place.offset));
                Gap::new(at_least, place.streams.as_ref(), &tail.files).report(&tail.found, place.offset);
            }
            None => tail.previous = Some(Predecessor::At(place.clone())),
        }
        // Keep the saved state after a gap too: its buffered records must still be flushed.
        let goes_on = found.exact || found.gone.is_some();
        let seq = if goes_on { saved.seq } else { above };
        tail.saved = Some(PartitionOpening { saved: goes_on.then_some(saved), seq, gap });
        tail.place = Some(place);
        tail
    }

    /// Opens the partition if it has data, so that the engine knows it before reading starts.
    pub(super) fn prepare(&mut self, cx: &TailContext<'_>) {
        while self.open.is_none() && self.open_next(cx) {
            // Skip leading empty files, which do not reveal the framing.
            let empty =
                |open: &OpenFile| open.place.offset == 0 && open.body.available(0).is_ok_and(|n| n == 0);
            if !self.files.is_empty() && self.open.as_ref().is_some_and(empty) {
                self.open = None;
            }
        }
        if self.place.is_some() || self.open.as_mut().is_some_and(|open| open.has_line(cx).unwrap_or(false)) {
            self.tell_format();
            if self.identify(cx).is_ok() {
                self.ensure_outlet(cx);
            }
        }
    }

    /// Closes the file to free its descriptor. A later step reopens it.
    pub(super) fn park(&mut self) {
        let Some(OpenFile { place, path, id, .. }) = self.open.take() else { return };
        READ.files.sub(1);
        self.files.push_front(PendingFile { path, start: StartAt::Place(Box::new(place)), id: Some(id) });
    }

    /// Whether the partition is open and has not ended.
    pub(super) fn is_open(&self) -> bool {
        self.outlet.is_some() && !self.ended
    }

    /// Reads one batch.
    pub(super) fn step(&mut self, cx: &TailContext<'_>) -> ReadStep {
        if self.ended {
            return ReadStep::Ended;
        }
        if self.is_late && !self.stays && self.is_back() {
            self.stay(cx);
        }
        if self.rests() {
            self.say_turns(cx);
            return ReadStep::Idle;
        }
        if self.open.is_none() {
            return match self.open_next(cx) {
                true => ReadStep::Progress,
                false if self.is_late => self.end(cx),
                false => self.without_file(cx),
            };
        }
        match self.read(cx) {
            Ok(step) => step,
            Err(cause) => {
                let open = self.open.take();
                let path = open.map_or_else(|| self.found.path.clone(), |open| open.path);
                self.failed(&path, &cause);
                ReadStep::Progress
            }
        }
    }

    /// Waits up to `timeout` for the buffer permit that the last step could not get.
    pub(super) fn reserve(&mut self, handle: &Handle, patience: Duration) {
        let Some(outlet) = &self.outlet else { return };
        self.room = handle.block_on(async {
            outlet.wait_to_coalesce(self.wanted).await;
            tokio::time::timeout(patience, outlet.room(self.wanted)).await.ok()
        });
    }

    /// Whether an idle marker is due.
    pub(super) fn is_due(&self, now: Instant) -> bool {
        self.quiet.due().is_some_and(|due| now >= due)
    }

    /// Sends an idle marker if one is due, and returns the next deadline.
    pub(super) fn tick(&mut self, _cx: &TailContext<'_>, now: Instant) -> Option<Instant> {
        let due = self.quiet.due()?;
        if now < due {
            return Some(due);
        }
        let (Some(outlet), Some(place)) = (&mut self.outlet, &self.place) else {
            self.quiet.stop();
            return None;
        };
        if let Some(end) = self.quiet.say(now) {
            outlet.send_marker(unix_now(), place.to_json(), end);
        }
        self.quiet.due()
    }

    fn read(&mut self, cx: &TailContext<'_>) -> io::Result<ReadStep> {
        // Boundaries queued later may refer to data that this read does not see.
        self.turns = self.found.lives.as_ref().map_or(0, |lives| lives.count());
        if !self.skip_rest()? {
            return self.at_end(cx);
        }
        if self.waits_for_copy(cx)? {
            return Ok(ReadStep::Idle);
        }
        let Some(open) = &mut self.open else { return Ok(ReadStep::Progress) };
        let mut available = open.body.available(open.place.offset)?;
        if let Some(until) = open.place.until {
            available = available.min(until.saturating_sub(open.place.offset));
        }
        let is_new = available > open.half as u64 || open.may_be_written()?;
        if !(is_new || open.last && available > 0) {
            return self.at_end(cx);
        }
        if self.outlet.is_none() && !open.has_line(cx)? {
            open.half = usize::try_from(available).unwrap_or(usize::MAX);
            open.unwritten =
                Some(open.place.offset).filter(|_| open.body.head(SNIFF).is_ok_and(|h| h.ends_with(&[0])));
            return self.at_end(cx);
        }
        let known_size = open.place.size;
        if !open.body.is_packed() {
            open.place.size = open.place.offset + available;
        }
        self.tell_format();
        self.identify(cx)?;
        self.ensure_outlet(cx);
        let (Some(outlet), Some(open)) = (&mut self.outlet, &mut self.open) else {
            return Ok(ReadStep::Idle);
        };
        let want = outlet.batch_size().max(open.want).min(usize::try_from(available).unwrap_or(usize::MAX));
        let room = self.room.take().or_else(|| outlet.try_room(want));
        let Some(mut room) = room else {
            self.wanted = want;
            return Ok(ReadStep::Blocked);
        };
        let (offset, bytes) = (open.place.offset, &mut room.memory);
        let got = open.body.read_at(offset, want, bytes)?;
        // Check after reading: the data is valid only if the file has not been rewritten by then.
        if !open.is_same(unix_now())? {
            // The new size belongs to the new content and must not count towards a gap.
            open.place.size = known_size;
            return Ok(self.truncated(cx));
        }
        let zeros = unwritten_zeros::leading(bytes);
        if zeros > 0 && (zeros == got || unwritten_zeros::is_unwritten(offset, zeros)) {
            return if open.skip_zeros(zeros, bytes)? { Ok(ReadStep::Progress) } else { self.at_end(cx) };
        }
        let text = unwritten_zeros::first_long(bytes).unwrap_or(got);
        if text < got && !open.body.is_packed() {
            open.place.size = offset + text as u64;
        }
        let line_end = memrchr(b'\n', &bytes[..text]).map(|at| at + 1);
        let used = match line_end {
            Some(used) => used,
            // The line exceeds the limit: emit its start and skip the rest.
            None if text > cx.longest => {
                open.place.skipping = true;
                cx.longest + 1
            }
            None if text < got || got < want || available == got as u64 => {
                // If text follows the zeros, this line will never be completed.
                let is_whole = open.last || text < got && open.is_text_behind(offset + text as u64)?;
                if !is_whole || got == 0 {
                    open.unwritten = Some(offset + text as u64).filter(|_| bytes.ends_with(&[0]));
                    open.body.give_back(offset, bytes);
                    let half = if text < got { available } else { got as u64 };
                    open.half = usize::try_from(half).unwrap_or(usize::MAX);
                    return self.at_end(cx);
                }
                unwritten_zeros::without_trailing(&bytes[..text])
            }
            None => {
                open.body.give_back(offset, bytes);
                open.want = want.saturating_mul(4).min(cx.longest + 1).max(want + 1);
                return Ok(ReadStep::Progress);
            }
        };
        let format = open.place.format;
        let (used, ends) = self.up_to_an_end(cx, format, &room.memory[..used]);
        let Some(open) = &mut self.open else { return Ok(ReadStep::Progress) };
        open.body.give_back(offset + used as u64, &room.memory[used..]);
        room.memory.truncate(used);
        open.place.offset += used as u64;
        if used > 0 {
            open.place.before = Fingerprint::of_end(&room.memory);
        }
        (open.half, open.want) = (0, 0);
        let step = self.send(cx, room, offset);
        self.note_successor(cx);
        if ends {
            self.say_end(cx, false);
        }
        Ok(step)
    }

    fn send(&mut self, _cx: &TailContext<'_>, room: BufferPermit, offset: u64) -> ReadStep {
        let (Some(outlet), Some(open)) = (&mut self.outlet, &mut self.open) else { return ReadStep::Idle };
        (open.place.at, open.place.ended) = (unix_now(), false);
        if let Some(streams) = &mut open.place.streams {
            streams.take_lines(open.place.format, &room.memory);
            FOLLOW.read(&outlet.partition().name);
        }
        failpoint::point("source-before-deliver");
        // Arrival time: no later than the modification time, if known.
        let written = open.untouched.map_or_else(|| open.body.modified(), |[written, _]| written);
        let came = Some(written).filter(|at| *at > 0).unwrap_or(open.place.at).min(open.place.at);
        let place = open.place.clone();
        self.place = Some(place.clone());
        if !outlet.send(room, open.place.seed, offset, came, Position::new(move || place.to_json()), None) {
            return ReadStep::Closed;
        }
        self.quiet.heard();
        self.fresh = true;
        self.replaced_since = None;
        self.warned = false;
        ReadStep::Progress
    }

    /// Skips the rest of a truncated line. Returns `false` if its end is not written yet.
    fn skip_rest(&mut self) -> io::Result<bool> {
        let Some(open) = &mut self.open else { return Ok(true) };
        let mut scratch = Vec::new();
        while open.place.skipping {
            scratch.clear();
            let offset = open.place.offset;
            let got = open.body.read_at(offset, 64 * 1024, &mut scratch)?;
            let used = memchr(b'\n', &scratch).map_or(got, |at| at + 1);
            open.body.give_back(offset + used as u64, &scratch[used..]);
            open.place.offset += used as u64;
            open.place.before = Fingerprint::default();
            READ.skipped.add(used as u64);
            if got == 0 {
                return Ok(false);
            }
            open.place.skipping = scratch[used - 1] != b'\n';
        }
        Ok(true)
    }

    /// Handles EOF: checks for rotation, truncation and removal.
    fn at_end(&mut self, cx: &TailContext<'_>) -> io::Result<ReadStep> {
        self.say_turns(cx);
        if self.is_late {
            return self.late_at_end(cx);
        }
        let Some(open) = &mut self.open else { return Ok(ReadStep::Progress) };
        if open.last {
            // The following files may have been renamed while this one was read.
            self.previous = (!cx.once && !self.files.is_empty())
                .then(|| Predecessor::After(open.place.clone(), open.body.modified()));
            if let Some(open) = self.open.take() {
                self.leave(cx, open);
            }
            failpoint::point("source-drained");
            return Ok(ReadStep::Progress);
        }
        if cx.once || open.body.is_packed() || !self.files.is_empty() || open.place.until.is_some() {
            open.last = true;
            return Ok(ReadStep::Progress);
        }
        if !open.is_same(unix_now())? {
            return Ok(self.truncated(cx));
        }
        let now = Instant::now();
        if std::mem::take(&mut self.fresh)
            && unix_now() - open.body.modified() >= idle_timer::FIRST.as_nanos() as i64
        {
            // The last write is old, so the idle timeout has already elapsed.
            self.quiet.hurry(Duration::ZERO);
        }
        match fs::metadata(&self.found.path) {
            Ok(there) if FileId::of(&there) == open.id => {
                (self.missing_since, self.replaced_since) = (None, None);
            }
            // Another partition owns the file at the path, so keep reading the open one.
            Ok(there) if cx.owners.is_taken(FileId::of(&there), &self.found.key) => {
                (self.missing_since, self.replaced_since) = (None, None);
                if open.body.metadata()?.nlink() == 0 {
                    open.last = true;
                    return Ok(ReadStep::Progress);
                }
            }
            Ok(there) => {
                self.missing_since = None;
                if self.is_replaced(&there, now) {
                    return Ok(ReadStep::Progress);
                }
            }
            Err(e) if e.kind() == io::ErrorKind::NotFound => {
                if now - *self.missing_since.get_or_insert(now) >= MISSING_GRACE {
                    open.last = true;
                    return Ok(ReadStep::Progress);
                }
            }
            Err(_) => {}
        }
        if !std::mem::replace(&mut self.caught_up, true)
            && let (Some(outlet), Some(place)) = (&mut self.outlet, &self.place)
        {
            outlet.catch_up(unix_now(), place.to_json());
        }
        Ok(ReadStep::Idle)
    }

    /// Whether this tail reads a renamed file alongside its successor.
    pub(super) fn is_late(&self) -> bool {
        self.is_late
    }
}
