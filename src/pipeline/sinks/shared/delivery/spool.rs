//! The spool: a disk buffer for encoded events that await delivery.
//!
//! * Segments are append-only files named after the number of their first entry. An entry contains one batch: length,
//!   CRC32C and frames. A partial last entry left by a kill is truncated.
//! * A damaged entry is logged and skipped, and its events are counted as lost. Later entries stay readable: the
//!   payload implies the length too, and if that fails, opening the spool searches for the next intact entry.
//! * The events of a segment that something else has removed are counted as lost too.
//! * Entries may be acknowledged in any order; all entries below the cursor are. A segment is deleted once all its
//!   entries are acknowledged. The cursor is written on every advance and synced periodically. After a kill only
//!   in-flight events are resent; after a power failure a few more entries are, with the same ids. Acks beyond the
//!   cursor are persisted too.
//! * Data from [`Spool::append`] is durable after [`Spool::sync`].
//!
//! All I/O in this module is blocking.

use std::collections::VecDeque;
use std::fs::{self, File};
use std::io::{self, Seek as _, SeekFrom, Write as _};
use std::os::unix::fs::{FileExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};

use crate::base::telemetry::failpoint;
use crate::pipeline::sinks::shared::Chunk;

use crate::pipeline::sinks::shared::delivery_settings::{SpoolSettings, WhenFull};

mod acks;
mod balance;
mod entry;
mod error;
mod inspect;
mod ranges;
mod read;
mod segment;

use acks::AckedRanges;
pub use error::SpoolError;
use error::{invalid_file, io_error, signature_error};
pub use inspect::{SegmentInfo, SpoolInfo};
use segment::{HEADER_SIZE, MAGIC, repair, scan, segments};

/// One segment file.
#[derive(Debug)]
struct SpoolSegment {
    /// Number of its first entry.
    first: u64,
    /// File offset of each entry, including damaged ones. Reading by these makes damage to one entry harmless to others.
    offsets: Vec<u32>,
    /// Number of events that were unacknowledged when the segment was opened or written.
    events: u64,
    bytes: u64,
    path: PathBuf,
}

impl SpoolSegment {
    fn end(&self) -> u64 {
        self.first + self.offsets.len() as u64
    }
}

/// Result of an append.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AppendResult {
    /// The number of the new entry.
    Entry(u64),
    /// The spool is full.
    Full,
}

/// The spool of one sink.
#[derive(Debug)]
pub struct Spool {
    dir: PathBuf,
    settings: SpoolSettings,
    /// Bytes of the size limit that other spools use.
    reserved: u64,
    segments: VecDeque<SpoolSegment>,
    /// The last segment, if it is open for writing.
    writer: Option<File>,
    dirty: bool,
    /// The segment that is being read, by its first entry.
    reader: Option<(u64, File)>,
    /// Number of the entry that [`Spool::read`] returns next.
    next: u64,
    /// All entries below this number are acknowledged.
    cursor: u64,
    saved_cursor: u64,
    /// Opened on the first write.
    cursor_file: Option<File>,
    acked: AckedRanges,
    /// Number of unacknowledged events.
    events: u64,
    /// The part of `events` that is in damaged entries and not yet counted as lost.
    lost: u64,
    buffer: Vec<u8>,
    /// Whether all segments were read at the start, so that the counts are complete.
    is_open: bool,
}

impl Spool {
    /// Opens or creates the spool directory, truncates a partial write, and counts the pending events.
    pub fn open(dir: &Path, settings: SpoolSettings) -> Result<Spool, SpoolError> {
        fs::create_dir_all(dir).map_err(|cause| io_error(dir, cause))?;
        let saved = read_cursor(&dir.join("cursor"))?;
        let mut spool = Spool {
            dir: dir.to_owned(),
            settings,
            reserved: 0,
            segments: VecDeque::new(),
            writer: None,
            dirty: false,
            reader: None,
            next: saved,
            cursor: saved,
            saved_cursor: saved,
            cursor_file: None,
            acked: AckedRanges::read(dir)?,
            events: 0,
            lost: 0,
            buffer: Vec::new(),
            is_open: false,
        };
        let found = segments(dir)?;
        let last = found.len();
        for (at, (first, path)) in found.into_iter().enumerate() {
            let scanned = scan(&path, first, spool.cursor, &spool.acked, at + 1 == last)?;
            let (offsets, events, bytes) = (scanned.offsets, scanned.unacked, scanned.bytes);
            spool.acked.invalidate(scanned.renumbered_from, first + offsets.len() as u64)?;
            if offsets.is_empty() {
                spool.remove(&path)?;
                continue;
            }
            if scanned.cursor < spool.cursor {
                // Save the cursor before the repair renumbers entries on disk.
                spool.cursor = scanned.cursor;
                spool.save()?;
            }
            repair(&path, &scanned.length_fixes, bytes)?;
            spool.events += events;
            for damage in &scanned.damage {
                spool.events += damage.events;
                spool.acked.insert(damage.number, damage.number + 1);
            }
            spool.report_damage(&path, &scanned.damage);
            spool.segments.push_back(SpoolSegment { first, offsets, events, bytes, path });
        }
        spool.check_balance();
        if let Some(first) = spool.segments.front() {
            spool.cursor = spool.cursor.max(first.first);
            spool.next = spool.cursor;
        }
        if let Some(last) = spool.segments.back() {
            spool.cursor = spool.cursor.min(last.end());
            spool.next = spool.cursor;
        }
        // Discard acks of entries lost in a power failure: their numbers will be reused.
        spool.acked.invalidate(spool.end(), u64::MAX)?;
        // Treat the gaps left by deleted segments as acknowledged.
        let mut previous_end = spool.cursor;
        for segment in &spool.segments {
            if segment.first > previous_end {
                spool.acked.insert(previous_end, segment.first);
            }
            previous_end = previous_end.max(segment.end());
        }
        spool.advance();
        spool.remove_acked_segments()?;
        spool.is_open = true;
        Ok(spool)
    }

    /// Number of pending events.
    pub fn events(&self) -> u64 {
        self.events
    }

    /// Size on disk.
    pub fn bytes(&self) -> u64 {
        self.segments.iter().map(|segment| segment.bytes).sum()
    }

    /// The spool directory.
    pub fn dir(&self) -> &Path {
        &self.dir
    }

    /// Bytes of the size limit that other spools use.
    pub fn reserved(&self) -> u64 {
        self.reserved
    }

    /// Sets how many bytes of the size limit other spools use.
    pub fn reserve(&mut self, bytes: u64) {
        self.reserved = bytes;
    }

    /// Maximum size on disk.
    pub fn max_size(&self) -> u64 {
        self.settings.max_size.0
    }

    /// Whether all entries are acknowledged.
    pub fn is_empty(&self) -> bool {
        self.cursor >= self.end()
    }

    /// Whether every entry was read.
    pub fn is_read(&self) -> bool {
        self.next >= self.end()
    }

    /// The numbers of the entries that have not been read.
    pub fn unread(&self) -> std::ops::Range<u64> {
        self.next..self.end()
    }

    /// The number of the next entry.
    pub fn end(&self) -> u64 {
        self.segments.back().map_or(self.cursor, SpoolSegment::end)
    }

    fn segment_size(&self) -> u64 {
        (self.settings.max_size.0 / 16).clamp(64 << 10, 64 << 20)
    }

    /// Whether the size limit is zero. Such a spool accepts no entries and is only kept until it is drained.
    pub fn is_drain_only(&self) -> bool {
        self.settings.max_size.0 == 0
    }

    /// Whether an entry of `bytes` bytes fits.
    fn has_capacity(&self, bytes: u64) -> bool {
        // An empty spool accepts any entry, so that a limit smaller than one batch cannot stall delivery.
        self.bytes() + self.reserved + bytes <= self.settings.max_size.0 || self.segments.is_empty()
    }

    /// Appends the given frame ranges of a chunk. They are durable only after [`Spool::sync`]. With `drop_oldest`, a
    /// full spool drops the oldest events that are not in flight and adds their number to `dropped`.
    pub fn append(
        &mut self,
        chunk: &Chunk,
        ranges: &[(u32, u32)],
        dropped: &mut u64,
    ) -> Result<AppendResult, SpoolError> {
        if self.is_drain_only() {
            return Ok(AppendResult::Full);
        }
        let mut buffer = std::mem::take(&mut self.buffer);
        buffer.clear();
        buffer.resize(HEADER_SIZE, 0);
        entry::write(chunk, ranges, &mut buffer);
        let length = buffer.len() - HEADER_SIZE;
        let checksum = crc32c::crc32c(&buffer[HEADER_SIZE..]);
        buffer[..4].copy_from_slice(&(length as u32).to_le_bytes());
        buffer[4..HEADER_SIZE].copy_from_slice(&checksum.to_le_bytes());
        let events: u64 = ranges.iter().map(|(from, to)| u64::from(to - from)).sum();
        let appended = self.append_bytes(&buffer, events, dropped);
        self.buffer = buffer;
        appended
    }

    fn append_bytes(
        &mut self,
        bytes: &[u8],
        events: u64,
        dropped: &mut u64,
    ) -> Result<AppendResult, SpoolError> {
        let size = bytes.len() as u64;
        while !self.has_capacity(size) {
            let may_drop = self.settings.when_full == WhenFull::DropOldest;
            match if may_drop { self.drop_oldest()? } else { None } {
                Some(count) => *dropped += count,
                None => return Ok(AppendResult::Full),
            }
        }
        let is_full =
            |last: &SpoolSegment| !last.offsets.is_empty() && last.bytes + size > self.segment_size();
        let is_full = self.segments.back().is_none_or(is_full);
        let is_removed = |file: &File| file.metadata().is_ok_and(|metadata| metadata.nlink() == 0);
        if self.writer.as_ref().is_none_or(is_removed) || is_full {
            self.begin_segment()?;
        }
        let (Some(segment), Some(file)) = (self.segments.back_mut(), self.writer.as_mut()) else {
            return Ok(AppendResult::Full);
        };
        let (first, rest) = bytes.split_at(if failpoint::ENABLED { bytes.len() / 2 } else { bytes.len() });
        let written = file.write_all(first).and_then(|()| {
            failpoint::point("spool-half-written");
            file.write_all(rest)
        });
        if let Err(cause) = written {
            // A partial entry would hide the next one.
            let _ = file.set_len(segment.bytes);
            let _ = file.seek(SeekFrom::Start(segment.bytes));
            return Err(io_error(&segment.path, cause));
        }
        failpoint::point("spool-written");
        self.dirty = true;
        // An entry starts within the segment size.
        segment.offsets.push(segment.bytes as u32);
        segment.bytes += size;
        segment.events += events;
        self.events += events;
        Ok(AppendResult::Entry(segment.end() - 1))
    }

    fn begin_segment(&mut self) -> Result<(), SpoolError> {
        self.sync()?;
        fs::create_dir_all(&self.dir).map_err(|cause| io_error(&self.dir, cause))?;
        let first = self.end();
        let path = self.dir.join(format!("{first:020}.spool"));
        let io = |cause| io_error(&path, cause);
        let mut file = File::options().write(true).create(true).truncate(true).open(&path).map_err(io)?;
        if let Err(cause) = file.write_all(MAGIC) {
            let _ = fs::remove_file(&path);
            return Err(io(cause));
        }
        sync_dir(&self.dir)?;
        self.segments.push_back(SpoolSegment {
            first,
            offsets: Vec::new(),
            events: 0,
            bytes: MAGIC.len() as u64,
            path,
        });
        self.writer = Some(file);
        failpoint::point("spool-segment");
        Ok(())
    }

    /// Syncs appended entries to disk.
    pub fn sync(&mut self) -> Result<(), SpoolError> {
        if let (true, Some(file), Some(segment)) = (self.dirty, &self.writer, self.segments.back()) {
            failpoint::point("spool-before-sync");
            file.sync_data().map_err(|cause| io_error(&segment.path, cause))?;
            failpoint::point("spool-synced");
            self.dirty = false;
        }
        Ok(())
    }

    /// Subtracts acknowledged events from the pending count.
    pub fn count_acked(&mut self, events: u64) {
        self.events = self.events.saturating_sub(events);
    }

    /// Acknowledges a whole entry.
    pub fn ack(&mut self, number: u64) -> Result<(), SpoolError> {
        self.ack_range(number, number + 1)
    }

    /// Acknowledges index ranges of events within an entry.
    pub fn ack_partial(&mut self, number: u64, ranges: &[(u32, u32)]) {
        // If the write fails, the events may be resent after a restart.
        let _ = self.acked.ack_events(number, ranges);
    }

    /// The acknowledged event ranges of a partly acknowledged entry.
    pub fn acked_events(&self, number: u64) -> impl Iterator<Item = (u32, u32)> {
        self.acked.events_of(number)
    }

    fn is_acked(&self, number: u64) -> bool {
        number < self.cursor || self.acked.contains(number)
    }

    fn ack_range(&mut self, from: u64, to: u64) -> Result<(), SpoolError> {
        self.acked.insert(from, to);
        let before = self.cursor;
        self.advance();
        self.remove_acked_segments()?;
        // A stale cursor is harmless, and `save` reports disk errors.
        let _ =
            if self.cursor > before { self.write_cursor().map(drop) } else { self.acked.persist(from, to) };
        Ok(())
    }

    fn advance(&mut self) {
        self.cursor = self.acked.end_of(self.cursor).unwrap_or(self.cursor);
        self.acked.prune_below(self.cursor);
        // An earlier process may have acknowledged the next entries.
        self.next = self.next.max(self.cursor);
    }

    /// Deletes fully acknowledged segments.
    fn remove_acked_segments(&mut self) -> Result<(), SpoolError> {
        if self.segments.front().is_some_and(|first| first.end() <= self.cursor && !first.offsets.is_empty())
        {
            // A stale cursor is harmless, but it must be saved before the segments it has passed are deleted.
            self.save()?;
        }
        // Keep the last segment until the cursor passes it: it determines the next entry number.
        let last = self.end();
        let is_done = |segment: &SpoolSegment| {
            let acked_end = self.acked.end_of(segment.first).unwrap_or(self.cursor);
            !segment.offsets.is_empty()
                && segment.end() <= acked_end
                && (acked_end <= self.cursor || segment.end() < last)
        };
        let done: Vec<u64> =
            self.segments.iter().filter(|segment| is_done(segment)).map(|done| done.first).collect();
        for first in done {
            let Some(at) = self.segments.iter().position(|segment| segment.first == first) else { continue };
            let Some(removed) = self.segments.remove(at) else { continue };
            self.remove(&removed.path)?;
            if self.reader.as_ref().is_some_and(|(at, _)| *at == first) {
                self.reader = None;
            }
            if self.segments.is_empty() {
                self.writer = None;
                self.dirty = false;
            }
            failpoint::point("spool-segment-gone");
        }
        Ok(())
    }

    fn remove(&self, path: &Path) -> Result<(), SpoolError> {
        match fs::remove_file(path) {
            Err(cause) if cause.kind() != io::ErrorKind::NotFound => Err(io_error(path, cause)),
            _ => Ok(()),
        }
    }

    /// Drops the oldest events that are not in flight and returns their number, or `None` if there are none.
    fn drop_oldest(&mut self) -> Result<Option<u64>, SpoolError> {
        let Some(at) = self.segments.iter().position(|segment| segment.end() > self.next) else {
            return Ok(None);
        };
        if at + 1 == self.segments.len() {
            self.begin_segment()?;
        }
        let (first, end) = (self.segments[at].first, self.segments[at].end());
        let mut dropped = 0;
        while self.next < end {
            if self.next <= first {
                // The whole segment is unread.
                dropped += self.segments[at].events;
                self.next = end;
                self.ack_range(first, end)?;
                if let Some(at) = self.segments.iter().position(|segment| segment.first == first) {
                    let path = self.segments[at].path.clone();
                    self.remove(&path)?;
                    self.segments.remove(at);
                }
                break;
            }
            let Some((number, chunk)) = self.read()? else { break };
            let acked: u32 = self.acked_events(number).map(|(from, to)| to - from).sum();
            dropped += (chunk.frames.len() as u64).saturating_sub(u64::from(acked));
            self.ack_range(number, number + 1)?;
        }
        self.reader = None;
        self.events = self.events.saturating_sub(dropped);
        failpoint::point("spool-dropped");
        Ok(Some(dropped))
    }

    /// Writes the cursor without syncing and returns its file. The write overwrites a few bytes in place, so it cannot
    /// be torn.
    fn write_cursor(&mut self) -> io::Result<&File> {
        let file = match self.cursor_file.take() {
            Some(file) => file,
            None => {
                let path = self.dir.join("cursor");
                File::options().write(true).create(true).truncate(false).open(path)?
            }
        };
        let file = self.cursor_file.insert(file);
        file.write_all_at(format!("mcpp spool cursor 1 {:020}\n", self.cursor).as_bytes(), 0)?;
        Ok(file)
    }

    /// The number of the first entry that is not acknowledged.
    pub fn cursor(&self) -> u64 {
        self.cursor
    }

    /// Deletes the files of an empty spool, and its directory unless it has others. Errors are harmless.
    pub fn delete(self) {
        // Without the cursor, the entries of a remaining segment would be sent again.
        if self.segments.iter().all(|segment| self.remove(&segment.path).is_ok()) {
            let _ =
                self.remove(&self.dir.join("settled")).and_then(|()| self.remove(&self.dir.join("cursor")));
            let _ = fs::remove_dir(&self.dir);
        }
    }

    /// Whether [`Spool::save`] has nothing to write.
    pub fn is_saved(&self) -> bool {
        self.cursor == self.saved_cursor
    }

    /// Makes the cursor durable, if it has moved.
    pub fn save(&mut self) -> Result<(), SpoolError> {
        if self.is_saved() {
            return Ok(());
        }
        if !self.dir.exists() {
            self.cursor_file = None;
            fs::create_dir_all(&self.dir).map_err(|cause| io_error(&self.dir, cause))?;
        }

        let written = self.write_cursor().and_then(|file| {
            failpoint::point("spool-cursor-written");
            file.sync_all()
        });
        written.map_err(|cause| io_error(&self.dir.join("cursor"), cause))?;
        sync_dir(&self.dir)?;
        failpoint::point("spool-cursor-saved");
        self.saved_cursor = self.cursor;
        Ok(())
    }
}

fn sync_dir(dir: &Path) -> Result<(), SpoolError> {
    File::open(dir).and_then(|directory| directory.sync_all()).map_err(|cause| io_error(dir, cause))
}

fn read_cursor(path: &Path) -> Result<u64, SpoolError> {
    let text = match fs::read_to_string(path) {
        // The file was created, but its content never reached the disk.
        Ok(text) if text.is_empty() => return Ok(0),
        Ok(text) if text.starts_with('\0') => {
            tracing::warn!(
                "{} is zeroed, as after a power cut; spooled events may arrive twice",
                path.display()
            );
            return Ok(0);
        }
        Ok(text) => text,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(0),
        Err(cause) => return Err(io_error(path, cause)),
    };
    let number = text.strip_prefix("mcpp spool cursor 1 ").and_then(|rest| rest.trim_end().parse().ok());
    number.ok_or_else(|| {
        signature_error(path, text.as_bytes(), "mcpp spool cursor ", "not an mcpp cursor file")
    })
}

#[cfg(test)]
mod tests;
