//! Segment files: signature, entry framing, and recovery from partial writes and damage.

use std::fs::{self, File};
use std::io::{self, Read as _, Seek as _, SeekFrom};
use std::ops::Range;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};

use crate::base::event::Nanos;
use crate::base::sorting::SharedSort as _;

use super::acks::AckedRanges;
use super::{SpoolError, entry, invalid_file, io_error, signature_error};

/// Segment signature, including the format version.
pub(super) const MAGIC: &[u8; 16] = b"mcpp spool 1\n\0\0\0";

/// Size of an entry header: length and checksum.
pub(super) const HEADER_SIZE: usize = 8;

/// An entry contains at least its frame count and group count.
const MIN_ENTRY_SIZE: usize = 8;

/// Lists the segments of a directory in order.
pub(super) fn segments(dir: &Path) -> Result<Vec<(u64, PathBuf)>, SpoolError> {
    let mut found = Vec::new();
    let io = |cause| io_error(dir, cause);
    for entry in fs::read_dir(dir).map_err(io)? {
        let path = entry.map_err(io)?.path();
        if path.extension().is_none_or(|extension| extension != "spool") {
            continue;
        }
        let number = path.file_stem().and_then(|stem| stem.to_str()).and_then(|stem| stem.parse().ok());
        found.push((number.ok_or_else(|| invalid_file(&path, "the file name is not a number"))?, path));
    }
    found.shared_sort();
    Ok(found)
}

/// Result of scanning a segment.
pub(super) struct SegmentScan {
    /// File offset of each entry.
    pub(super) offsets: Vec<u32>,
    pub(super) events: u64,
    /// Number of unacknowledged events.
    pub(super) unacked: u64,
    /// File size, excluding a partial last entry.
    pub(super) bytes: u64,
    /// Number of the first entry that is not known to be acknowledged.
    pub(super) cursor: u64,
    /// First entry that damage may have renumbered; [`u64::MAX`] if none.
    pub(super) renumbered_from: u64,
    pub(super) damage: Vec<DamagedEntry>,
    /// Length fields to repair, as (file offset, correct value).
    pub(super) length_fixes: Vec<(u64, u32)>,
    /// Earliest and latest event time of pending entries.
    pub(super) oldest: Nanos,
    pub(super) newest: Nanos,
}

/// An entry that cannot be read.
pub(super) struct DamagedEntry {
    /// Entry number.
    pub(super) number: u64,
    /// File offset.
    pub(super) offset: u64,
    /// Number of events, or 0 if unknown.
    pub(super) events: u64,
}

/// Scans a segment without changing it. Only the last segment may end with a partial entry.
pub(super) fn scan(
    path: &Path,
    first: u64,
    cursor: u64,
    acked: &AckedRanges,
    is_last: bool,
) -> Result<SegmentScan, SpoolError> {
    let io = |cause| io_error(path, cause);
    let mut file = File::open(path).map_err(io)?;
    let length = file.metadata().map_err(io)?.len();
    let mut magic = [0; 16];
    let mut scanned = SegmentScan {
        offsets: Vec::new(),
        events: 0,
        unacked: 0,
        bytes: MAGIC.len() as u64,
        cursor,
        renumbered_from: u64::MAX,
        damage: Vec::new(),
        length_fixes: Vec::new(),
        oldest: Nanos::MAX,
        newest: Nanos::MIN,
    };
    if length < MAGIC.len() as u64 && is_last {
        // The process was killed before it wrote the signature.
        return Ok(scanned);
    }
    file.read_exact(&mut magic).map_err(io)?;
    if magic == [0; MAGIC.len()] {
        tracing::error!(
            "{} is zeroed, as after a power cut; any events in the zeroed part are lost",
            path.display()
        );
    } else if magic != *MAGIC {
        return Err(signature_error(path, &magic, "mcpp spool ", "not an mcpp spool file"));
    }
    while scanned.bytes < length {
        let (at, number) = (scanned.bytes, first + scanned.offsets.len() as u64);
        let mut end = stated_end(&file, at, length).map_err(io)?.unwrap_or(at);
        let mut found = if end > at { read_entry(&file, at..end).map_err(io)? } else { EntryScan::Broken(0) };
        if !matches!(found, EntryScan::Entry(_)) {
            let mut rest = Vec::new();
            file.seek(SeekFrom::Start(at)).and_then(|_| file.read_to_end(&mut rest)).map_err(io)?;
            let Some(NextEntry { size, is_exact: is_sure }) = find_next_entry(&rest, is_last) else { break };
            if !is_sure {
                // The damaged region had an unknown number of entries, so later entries may be renumbered.
                scanned.cursor = scanned.cursor.min(number);
                scanned.renumbered_from = scanned.renumbered_from.min(number);
            }
            if rest[..4] != (size as u32).to_le_bytes() {
                scanned.length_fixes.push((at, size as u32));
            }
            end = at + (HEADER_SIZE + size) as u64;
            found = read_entry(&file, at..end).map_err(io)?;
        }
        let is_pending =
            number >= scanned.renumbered_from || (number >= scanned.cursor && !acked.contains(number));
        match found {
            EntryScan::Entry(payload) => {
                let events = entry::events(&payload);
                if is_pending {
                    let part = acked.events_of(number).filter(|_| number < scanned.renumbered_from);
                    let part: u32 = part.map(|(from, to)| to - from).sum();
                    scanned.unacked += events.saturating_sub(u64::from(part));
                    for time in entry::times(&payload) {
                        scanned.oldest = scanned.oldest.min(time);
                        scanned.newest = scanned.newest.max(time);
                    }
                }
                scanned.events += events;
            }
            EntryScan::Broken(events) if is_pending => {
                scanned.damage.push(DamagedEntry { number, offset: at, events });
            }
            EntryScan::Broken(_) => {}
        }
        scanned.offsets.push(u32::try_from(at).map_err(|_| invalid_file(path, "the segment is too large"))?);
        scanned.bytes = end;
    }
    Ok(scanned)
}

/// Fixes length fields and truncates a partial entry after `end`.
pub(super) fn repair(path: &Path, length_fixes: &[(u64, u32)], end: u64) -> Result<(), SpoolError> {
    let write = || {
        let file = File::options().write(true).open(path)?;
        if length_fixes.is_empty() && file.metadata()?.len() == end {
            return Ok(());
        }
        for (at, length) in length_fixes {
            file.write_all_at(&length.to_le_bytes(), *at)?;
        }
        file.set_len(end)?;
        file.sync_all()
    };
    write().map_err(|cause| io_error(path, cause))
}

/// Position of the entry after a damaged one.
struct NextEntry {
    /// Corrected length of the damaged entry.
    size: usize,
    /// Whether the damaged region is known to be exactly one entry.
    is_exact: bool,
}

/// Finds the entry after the unreadable one at the start of `rest`. Returns `None` if that one is a partial write.
fn find_next_entry(rest: &[u8], is_last: bool) -> Option<NextEntry> {
    let payload = rest.get(HEADER_SIZE..)?;
    // The payload also implies the length, so an entry with only a damaged length field is recoverable.
    if let Some(size) = entry::length(payload)
        && crc32c::crc32c(&payload[..size]) == checksum(rest)
    {
        return Some(NextEntry { size, is_exact: true });
    }
    let intact_before = |end: usize| (MIN_ENTRY_SIZE..end).find(|at| is_intact(&payload[*at..]));
    // A damaged length may point to a later entry or to the end by chance, and would then skip intact entries.
    if let Some(size) = size(rest).filter(|_| has_valid_length_chain(rest))
        && (entry::length(payload) == Some(size) || intact_before(size).is_none())
    {
        return Some(NextEntry { size, is_exact: true });
    }
    let found = intact_before(payload.len());
    found.or((!is_last).then_some(payload.len())).map(|size| NextEntry { size, is_exact: false })
}

/// Whether following the length fields reaches an intact entry or the end of the file.
fn has_valid_length_chain(mut rest: &[u8]) -> bool {
    loop {
        let Some(tail) = size(rest).and_then(|size| rest.get(HEADER_SIZE + size..)) else { return false };
        if tail.is_empty() || is_intact(tail) {
            return true;
        }
        rest = tail;
    }
}

/// Whether `bytes` starts with an intact entry.
fn is_intact(bytes: &[u8]) -> bool {
    let Some(payload) = size(bytes).and_then(|size| bytes.get(HEADER_SIZE..HEADER_SIZE + size)) else {
        return false;
    };
    entry::length(payload) == Some(payload.len()) && crc32c::crc32c(payload) == checksum(bytes)
}

/// The length in an entry header, if plausible. Only the size of the file limits it.
fn size(entry: &[u8]) -> Option<usize> {
    let size = u32::from_le_bytes(*entry.first_chunk()?) as usize;
    (size >= MIN_ENTRY_SIZE).then_some(size)
}

/// The checksum in an entry header.
fn checksum(entry: &[u8]) -> u32 {
    entry.get(4..).and_then(|rest| rest.first_chunk()).map_or(0, |sum| u32::from_le_bytes(*sum))
}

/// Result of reading one entry.
pub(super) enum EntryScan {
    Entry(Vec<u8>),
    /// The entry is incomplete or its checksum is wrong. Has the number of events, or 0 if unknown.
    Broken(u64),
}

/// Reads the entry that occupies `place`, whatever its length field says.
pub(super) fn read_entry(file: &File, place: Range<u64>) -> io::Result<EntryScan> {
    let mut payload = vec![0; (place.end - place.start) as usize];
    match file.read_exact_at(&mut payload, place.start) {
        Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => return Ok(EntryScan::Broken(0)),
        read => read?,
    }
    let checksum = checksum(&payload);
    payload.drain(..HEADER_SIZE);
    if crc32c::crc32c(&payload) == checksum {
        return Ok(EntryScan::Entry(payload));
    }
    Ok(EntryScan::Broken(entry::events(&payload)))
}

/// The end of the entry at `at` according to its length field, if that is within a file of `length` bytes.
fn stated_end(file: &File, at: u64, length: u64) -> io::Result<Option<u64>> {
    let mut header = [0; HEADER_SIZE];
    if at + HEADER_SIZE as u64 > length {
        return Ok(None);
    }
    file.read_exact_at(&mut header, at)?;
    Ok(size(&header).map(|size| at + (HEADER_SIZE + size) as u64).filter(|end| *end <= length))
}
