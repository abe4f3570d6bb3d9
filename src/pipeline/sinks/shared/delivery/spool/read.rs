//! Reads pending spool entries in order.

use std::fs::File;
use std::io;
use std::ops::{ControlFlow, Range};
use std::path::Path;

use crate::pipeline::sinks::shared::Chunk;

use super::segment::{DamagedEntry, EntryScan, read_entry};
use super::{Spool, SpoolError, SpoolSegment, entry, io_error};

impl SpoolSegment {
    /// The bytes of one of its entries.
    fn place(&self, number: u64) -> Range<u64> {
        let at = (number - self.first) as usize;
        self.offsets[at].into()..self.offsets.get(at + 1).map_or(self.bytes, |next| (*next).into())
    }
}

impl Spool {
    /// Returns the next unread entry, or `None` at the end. Damaged entries are skipped and acknowledged.
    pub fn read(&mut self) -> Result<Option<(u64, Chunk)>, SpoolError> {
        loop {
            let unread = |segment: &&SpoolSegment| segment.end() > self.next.max(segment.first);
            let Some(segment) = self.segments.iter().find(unread) else { return Ok(None) };
            let number = self.next.max(segment.first);
            self.next = number + 1;
            if self.is_acked(number) {
                continue;
            }
            let (first, place, path) = (segment.first, segment.place(number), segment.path.clone());
            let end = segment.end();
            let file = self.reader.take().filter(|(at, _)| *at == first).map(|(_, file)| file);
            let read = file
                .map_or_else(|| File::open(&path), Ok)
                .and_then(|file| read_entry(&self.reader.insert((first, file)).1, place.clone()));
            let events = match read {
                Ok(EntryScan::Entry(payload)) => match entry::read(&payload) {
                    Some(chunk) => return Ok(Some((number, chunk))),
                    None => entry::events(&payload),
                },
                Ok(EntryScan::Broken(events)) => events,
                // `take_lost` counts its events once the others are delivered.
                Err(cause) if cause.kind() == io::ErrorKind::NotFound => {
                    tracing::error!(file = %path.display(), "a file of the spool was removed; its events are lost");
                    self.next = end;
                    self.ack_range(number, end)?;
                    continue;
                }
                Err(cause) => {
                    self.next = number;
                    return Err(io_error(&path, cause));
                }
            };
            self.report_damage(&path, &[DamagedEntry { number, offset: place.start, events }]);
            self.ack(number)?;
        }
    }

    /// Visits the intact unread entries from number `from` on. They stay unread.
    pub fn peek(&self, from: u64, mut visit: impl FnMut(u64, Chunk) -> ControlFlow<()>) -> io::Result<()> {
        let from = from.max(self.next);
        for segment in self.segments.iter().filter(|segment| segment.end() > from) {
            let file = match File::open(&segment.path) {
                Err(cause) if cause.kind() == io::ErrorKind::NotFound => continue,
                opened => opened?,
            };
            for number in (from.max(segment.first)..segment.end()).filter(|number| !self.is_acked(*number)) {
                if let EntryScan::Entry(payload) = read_entry(&file, segment.place(number))?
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
