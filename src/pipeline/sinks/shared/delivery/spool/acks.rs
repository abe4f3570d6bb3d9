//! Acks beyond the spool cursor, for whole entries and for events within an entry.
//!
//! Every ack is also written to the file `settled`, so that these events are not resent after a kill. Entry numbers are
//! never reused, so a record stays valid. It is therefore safe to lose any records in a power failure, and to rewrite
//! the file in place. A record is 28 bytes, little endian: entry range, event range (`0..0` for all events) and CRC32C.
//! Range ends are exclusive.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};

use super::ranges::SequenceRanges;
use super::{SpoolError, io_error};

/// File signature, including the format version.
const MAGIC: &[u8; 28] = b"mcpp spool settled 1\n\0\0\0\0\0\0\0";

const RECORD_SIZE: usize = 28;

/// The file is not compacted below this size.
const MIN_COMPACTION_SIZE: u64 = 64 << 10;

/// The acknowledged entries and events beyond the cursor.
#[derive(Debug, Default)]
pub struct AckedRanges {
    /// Fully acknowledged entries.
    entries: SequenceRanges,
    /// Acknowledged events of partly acknowledged entries, by entry number.
    events: BTreeMap<u64, SequenceRanges>,
    path: PathBuf,
    file: Option<File>,
    size: u64,
    /// File size that triggers compaction.
    compaction_size: u64,
}

impl AckedRanges {
    /// Loads the ack file from a spool directory, if it exists.
    pub fn read(dir: &Path) -> Result<AckedRanges, SpoolError> {
        let path = dir.join("settled");
        let mut acked = AckedRanges { path, compaction_size: MIN_COMPACTION_SIZE, ..AckedRanges::default() };
        let bytes = match fs::read(&acked.path) {
            Ok(bytes) => bytes,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(acked),
            Err(cause) => return Err(io_error(&acked.path, cause)),
        };
        if !bytes.starts_with(MAGIC) {
            // Ignore an invalid file: duplicates are better than no delivery.
            return Ok(acked);
        }
        for record in bytes.as_chunks::<RECORD_SIZE>().0.iter().skip(1) {
            if let Some((first, end, from, to)) = parse(record) {
                if to == 0 { acked.entries.insert(first, end) } else { acked.add_events(first, from, to) }
            }
        }
        acked.size = bytes.len() as u64;
        Ok(acked)
    }

    fn add_events(&mut self, entry: u64, from: u32, to: u32) {
        if !self.contains(entry) {
            self.events.entry(entry).or_default().insert(u64::from(from), u64::from(to));
        }
    }

    /// Whether an entry is fully acknowledged.
    pub fn contains(&self, entry: u64) -> bool {
        self.entries.end_of(entry).is_some()
    }

    /// The end of the acknowledged range that contains `entry`.
    pub fn end_of(&self, entry: u64) -> Option<u64> {
        self.entries.end_of(entry)
    }

    /// The acknowledged event ranges of a partly acknowledged entry.
    pub fn events_of(&self, entry: u64) -> impl Iterator<Item = (u32, u32)> {
        let events = self.events.get(&entry).into_iter().flat_map(SequenceRanges::iter);
        events.map(|(from, to)| (from as u32, to as u32))
    }

    /// Marks the entries `first..end` as acknowledged, in memory only. Also used for gaps in the numbering.
    pub fn insert(&mut self, first: u64, end: u64) {
        self.entries.insert(first, end);
        while let Some(entry) = self.events.range(first..end).next().map(|(entry, _)| *entry) {
            self.events.remove(&entry);
        }
    }

    /// Discards acks below the cursor.
    pub fn prune_below(&mut self, cursor: u64) {
        self.entries.remove(0, cursor);
        self.events = self.events.split_off(&cursor);
    }

    /// Discards the acks of lost or renumbered entries, because other entries may get their numbers.
    pub fn invalidate(&mut self, first: u64, end: u64) -> Result<(), SpoolError> {
        let before = self.entries.count() + self.events.len() as u64;
        self.entries.remove(first, end);
        self.events.retain(|entry, _| !(first..end).contains(entry));
        if self.entries.count() + self.events.len() as u64 == before {
            return Ok(());
        }
        self.compact().and_then(|()| self.open()?.sync_all()).map_err(|cause| io_error(&self.path, cause))
    }

    /// Writes an ack for the entries `first..end` to the file.
    pub fn persist(&mut self, first: u64, end: u64) -> io::Result<()> {
        self.write(&record(first, end, 0, 0))
    }

    /// Acknowledges some events of an entry, in memory and in the file.
    pub fn ack_events(&mut self, entry: u64, ranges: &[(u32, u32)]) -> io::Result<()> {
        let mut records = Vec::with_capacity(ranges.len() * RECORD_SIZE);
        for (from, to) in ranges {
            self.add_events(entry, *from, *to);
            records.extend_from_slice(&record(entry, entry + 1, *from, *to));
        }
        self.write(&records)
    }

    fn open(&mut self) -> io::Result<&File> {
        let file = match self.file.take() {
            Some(file) => file,
            None => File::options().write(true).create(true).truncate(false).open(&self.path)?,
        };
        Ok(self.file.insert(file))
    }

    /// Appends records.
    fn write(&mut self, records: &[u8]) -> io::Result<()> {
        if self.size < RECORD_SIZE as u64 || self.size >= self.compaction_size {
            // The new acks are already in memory, so compaction includes them.
            return self.compact();
        }
        let at = self.size - self.size % RECORD_SIZE as u64;
        self.open()?.write_all_at(records, at)?;
        self.size = at + records.len() as u64;
        Ok(())
    }

    /// Overwrites the file with the acks in memory.
    fn compact(&mut self) -> io::Result<()> {
        let mut bytes = MAGIC.to_vec();
        for (first, end) in self.entries.iter() {
            bytes.extend_from_slice(&record(first, end, 0, 0));
        }
        for (entry, events) in &self.events {
            for (from, to) in events.iter() {
                bytes.extend_from_slice(&record(*entry, entry + 1, from as u32, to as u32));
            }
        }
        let file = self.open()?;
        file.write_all_at(&bytes, 0)?;
        file.set_len(bytes.len() as u64)?;
        self.size = bytes.len() as u64;
        self.compaction_size = MIN_COMPACTION_SIZE.max(2 * self.size);
        Ok(())
    }
}

fn record(first: u64, end: u64, from: u32, to: u32) -> [u8; RECORD_SIZE] {
    let mut record = [0; RECORD_SIZE];
    record[..8].copy_from_slice(&first.to_le_bytes());
    record[8..16].copy_from_slice(&end.to_le_bytes());
    record[16..20].copy_from_slice(&from.to_le_bytes());
    record[20..24].copy_from_slice(&to.to_le_bytes());
    let checksum = crc32c::crc32c(&record[..24]);
    record[24..].copy_from_slice(&checksum.to_le_bytes());
    record
}

fn parse(record: &[u8]) -> Option<(u64, u64, u32, u32)> {
    let (numbers, checksum) = record.split_last_chunk()?;
    if crc32c::crc32c(numbers) != u32::from_le_bytes(*checksum) {
        return None;
    }
    let (first, rest) = numbers.split_first_chunk()?;
    let (end, rest) = rest.split_first_chunk()?;
    let (from, rest) = rest.split_first_chunk()?;
    let first = u64::from_le_bytes(*first);
    let to = u32::from_le_bytes(*rest.first_chunk()?);
    Some((first, u64::from_le_bytes(*end), u32::from_le_bytes(*from), to))
}
