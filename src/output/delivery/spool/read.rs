//! Reads pending spool entries in order.

use std::fs::File;
use std::io::{self, Seek as _, SeekFrom};
use std::ops::ControlFlow;
use std::path::Path;

use crate::output::Chunk;

use super::segment::{DamagedEntry, EntryScan, MAGIC, read_entry, repair, scan, skip_entry};
use super::{Spool, SpoolError, entry, io_error};

impl Spool {
    /// Returns the next unread entry, or `None` at the end. Damaged entries are skipped and acknowledged.
    pub fn read(&mut self) -> Result<Option<(u64, Chunk)>, SpoolError> {
        loop {
            if self.next < self.cursor {
                // An earlier process acknowledged the next entries, so the file position is stale.
                self.next = self.cursor;
                self.reader = None;
            }
            let Some(segment) = self.segments.iter().find(|segment| segment.end() > self.next) else {
                return Ok(None);
            };
            let (first, end, path) = (segment.first, segment.end(), segment.path.clone());
            let io = |cause| io_error(&path, cause);
            let length = segment.readable_bytes().map_err(io)?;
            if self.next < first {
                self.next = first;
            }
            // Continue at the current file position, or seek to the entry after a skip.
            if self.reader.as_ref().is_none_or(|(at, _)| *at != first) {
                let mut file = File::open(&path).map_err(io)?;
                file.seek(SeekFrom::Start(MAGIC.len() as u64)).map_err(io)?;
                for _ in first..self.next {
                    skip_entry(&mut file, length).map_err(io)?;
                }
                self.reader = Some((first, file));
            }
            let Some((_, file)) = &mut self.reader else { return Ok(None) };
            let number = self.next;
            let at = file.stream_position().map_err(io)?;
            match read_entry(file, length).map_err(io)? {
                EntryScan::Entry(_) | EntryScan::Broken(_) if self.is_acked(number) => self.next += 1,
                EntryScan::Entry(payload) => {
                    self.next += 1;
                    if let Some(chunk) = entry::read(&payload) {
                        return Ok(Some((number, chunk)));
                    }
                    self.report_damage(
                        &path,
                        &[DamagedEntry { number, offset: at, events: entry::events(&payload) }],
                    );
                    self.ack(number)?;
                }
                EntryScan::Broken(events) => {
                    self.next += 1;
                    self.report_damage(&path, &[DamagedEntry { number, offset: at, events }]);
                    self.ack(number)?;
                }
                EntryScan::End => {
                    // The segment was damaged after it was opened: a length does not point to the next entry.
                    // One that was emptied lacks even its signature, like a last segment after a kill.
                    let is_emptied = length < MAGIC.len() as u64;
                    let scanned = scan(&path, first, self.cursor, &self.acked, is_emptied)?;
                    self.acked.invalidate(scanned.renumbered_from, end)?;
                    if scanned.length_fixes.is_empty() {
                        self.next = end;
                        self.ack_range(number, end)?;
                    } else {
                        repair(&path, &scanned.length_fixes, None)?;
                        self.reader = None;
                    }
                }
            }
        }
    }

    /// Visits the intact unread entries from number `from` on. They stay unread.
    pub fn peek(&self, from: u64, mut visit: impl FnMut(u64, Chunk) -> ControlFlow<()>) -> io::Result<()> {
        let from = from.max(self.next);
        for segment in self.segments.iter().filter(|segment| segment.end() > from) {
            let (mut file, length) = (File::open(&segment.path)?, segment.readable_bytes()?);
            file.seek(SeekFrom::Start(MAGIC.len() as u64))?;
            for number in segment.first..segment.end() {
                if number < from || self.is_acked(number) {
                    skip_entry(&mut file, length)?;
                } else if let EntryScan::Entry(payload) = read_entry(&mut file, length)?
                    && entry::read(&payload).is_some_and(|chunk| visit(number, chunk).is_break())
                {
                    return Ok(());
                }
            }
        }
        Ok(())
    }

    /// Acknowledges one event of an unread entry. Returns `false` if the entry has been dropped.
    pub fn ack_unread(&mut self, number: u64, index: u32) -> bool {
        if self.is_acked(number) {
            return false;
        }
        if let Some(segment) = self.segments.iter_mut().find(|segment| segment.end() > number) {
            segment.events = segment.events.saturating_sub(1);
        }
        self.count_acked(1);
        self.ack_partial(number, &[(index, index + 1)]);
        true
    }

    /// Whether [`Spool::read`] would return this entry next.
    pub fn is_next(&self, number: u64) -> bool {
        self.next == number
    }

    /// Skips a newly appended entry whose batch is still in memory.
    pub fn skip(&mut self, number: u64) {
        if self.next == number {
            self.next = number + 1;
            self.reader = None;
        }
    }

    /// Logs damaged entries and counts their events as lost.
    pub(super) fn report_damage(&mut self, path: &Path, damage: &[DamagedEntry]) {
        let Some(first) = damage.first() else { return };
        let events: u64 = damage.iter().map(|damage| damage.events).sum();
        tracing::error!(
            file = %path.display(), offset = first.offset, entries = damage.len(), events,
            "the spool is damaged; these events are lost (the count may be incomplete)"
        );
        self.lost += events;
    }

    /// Returns and resets the number of events lost to damage. Events of entries with an unreadable count are included
    /// once all other entries are acknowledged.
    pub fn take_lost(&mut self) -> u64 {
        let known = std::mem::take(&mut self.lost).min(self.events);
        let lost = if self.is_empty() { self.events } else { known };
        if lost > known {
            let (dir, events) = (self.dir.display(), lost - known);
            tracing::error!(%dir, events, "the spool was damaged; these events are lost too");
        }
        self.events -= lost;
        lost
    }
}
