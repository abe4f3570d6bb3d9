//! Read-only inspection of a spool directory.

use std::io;
use std::path::{Path, PathBuf};

use crate::base::event::Nanos;
use crate::base::sorting::SharedSort as _;

use super::{AckedRanges, Spool, SpoolError, read_cursor, scan, segments};

/// Summary of a spool directory.
#[derive(Clone, Debug)]
pub struct SpoolInfo {
    /// All entries below this number are acknowledged.
    pub cursor: u64,
    /// Number of pending events.
    pub events: u64,
    /// Size on disk.
    pub bytes: u64,
    /// Number of damaged entries.
    pub broken: u64,
    /// Earliest time of a pending event; [`i64::MAX`] if there is none.
    pub oldest: Nanos,
    /// Latest time of a pending event; [`i64::MIN`] if there is none.
    pub newest: Nanos,
    /// The segment files.
    pub segments: Vec<SegmentInfo>,
}

impl Default for SpoolInfo {
    fn default() -> Self {
        let (oldest, newest) = (Nanos::MAX, Nanos::MIN);
        SpoolInfo { cursor: 0, events: 0, bytes: 0, broken: 0, oldest, newest, segments: Vec::new() }
    }
}

/// Summary of one segment file.
#[derive(Clone, Debug)]
pub struct SegmentInfo {
    /// File path.
    pub file: PathBuf,
    /// Number of entries.
    pub entries: u64,
    /// Number of events.
    pub events: u64,
    /// Number of pending events.
    pub unacked: u64,
    /// File size.
    pub bytes: u64,
    /// Number of damaged entries.
    pub broken: u64,
}

impl Spool {
    /// Summarises a spool directory, including its group spools. Read-only, and safe while a running mcpp writes to it.
    pub fn inspect(dir: &Path) -> Result<SpoolInfo, SpoolError> {
        let mut total = Spool::inspect_one(dir)?;
        let groups = std::fs::read_dir(dir.join("groups")).into_iter().flatten().flatten();
        let mut groups: Vec<PathBuf> = groups.map(|group| group.path()).collect();
        groups.shared_sort();
        for group in groups {
            let found = match Spool::inspect_one(&group) {
                // The group's spool was drained and deleted in the meantime.
                Err(SpoolError::Io { cause, .. }) if cause.kind() == io::ErrorKind::NotFound => continue,
                found => found?,
            };
            total.events += found.events;
            total.bytes += found.bytes;
            total.broken += found.broken;
            total.oldest = total.oldest.min(found.oldest);
            total.newest = total.newest.max(found.newest);
            total.segments.extend(found.segments);
        }
        Ok(total)
    }

    fn inspect_one(dir: &Path) -> Result<SpoolInfo, SpoolError> {
        let cursor = read_cursor(&dir.join("cursor"))?;
        let acked = AckedRanges::read(dir)?;
        let mut inspected = SpoolInfo { cursor, ..SpoolInfo::default() };
        let found = segments(dir)?;
        let last = found.len();
        for (at, (first, path)) in found.into_iter().enumerate() {
            let scanned = match scan(&path, first, cursor, &acked, at + 1 == last) {
                // The segment was delivered and deleted in the meantime.
                Err(SpoolError::Io { cause, .. }) if cause.kind() == io::ErrorKind::NotFound => continue,
                scanned => scanned?,
            };
            inspected.events += scanned.unacked;
            inspected.bytes += scanned.bytes;
            inspected.broken += scanned.damage.len() as u64;
            inspected.oldest = inspected.oldest.min(scanned.oldest);
            inspected.newest = inspected.newest.max(scanned.newest);
            inspected.segments.push(SegmentInfo {
                file: path,
                entries: scanned.offsets.len() as u64,
                events: scanned.events,
                unacked: scanned.unacked,
                bytes: scanned.bytes,
                broken: scanned.damage.len() as u64,
            });
        }
        Ok(inspected)
    }
}
