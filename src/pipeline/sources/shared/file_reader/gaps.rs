//! Gap reporting for log data that was removed before it could be read.
//!
//! * A gap's size is a lower bound. While a tail reads a renamed file it notes the successor, whose size counts if it
//!   is removed before it is opened. A partly read file was at least as large as the rotation size.
//! * A gap's time range runs from the last record read to the first one available.

use std::collections::VecDeque;
use std::path::Path;

use memchr::memchr;

use super::resume::PendingFile;
use super::text_file::TextFile;
use crate::base::event::time::{TimeReader, to_rfc3339};
use crate::base::event::{NO_TIME, Nanos, Origin};
use crate::base::telemetry::read_counters::GapCause;
use crate::base::telemetry::read_counters::ReadCounters;
use crate::pipeline::sources::shared::decode::{StreamPositions, read_line, sniff};

/// A report of log data that was removed before it could be read.
#[derive(Clone, Debug)]
pub(crate) struct GapReport {
    /// Key of the partition, without the source's name.
    pub(crate) key: String,
    /// Display name.
    pub(crate) name: String,
    /// Container metadata.
    pub(crate) origin: Origin,
    /// Extent of the loss.
    pub(crate) gap: Gap,
}

/// A change that may have removed unread lines from a log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Suspicion {
    Emptied,
    Replaced,
    Removed,
    /// Later files exist, but the rotated file that was read last does not.
    RotatedAway,
    /// It has the same text again, which is too long to be read again on suspicion.
    Rewritten,
}

impl Suspicion {
    /// What has happened, and what follows from it.
    pub(super) fn describe(self) -> &'static str {
        match self {
            Suspicion::Emptied => {
                "the file was emptied or edited, so lines written just before may be missing; changed text is read again from its start"
            }
            Suspicion::Replaced => {
                "the file was replaced or edited, so its last lines may be missing; the new file is read from its start"
            }
            Suspicion::Removed => {
                "the file was deleted or moved while it was not open, so its last lines may be missing"
            }
            Suspicion::RotatedAway => {
                "a rotated file is gone, so its lines may be missing; keep more rotated files"
            }
            Suspicion::Rewritten => {
                "the file was written again with the same text, so lines may be missing; write a time into each line"
            }
        }
    }
}

/// Size and time range of missing data.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Gap {
    /// Lower bound on the bytes lost.
    min_bytes: u64,
    /// Engine time of the last record before the gap, if known.
    after: Nanos,
    /// Engine time of the first record after the gap, if known.
    before: Nanos,
}

impl Gap {
    /// The gap between the last record read and the first of `files`.
    pub(super) fn new(min_bytes: u64, read: Option<&StreamPositions>, files: &VecDeque<PendingFile>) -> Gap {
        let before = files.front().map_or(NO_TIME, |next| first_time(&next.path));
        Gap { min_bytes, after: read.map_or(NO_TIME, |streams| streams.latest), before }
    }

    /// Whether the available data overlaps the data already read, so that nothing is missing.
    pub(super) fn is_empty(self) -> bool {
        self.before != NO_TIME && self.before <= self.after
    }

    /// Counts and logs the gap.
    pub(super) fn log(self, partition: &str, position: u64, read: &ReadCounters) {
        read.record_gap(GapCause::Rotation, partition);
        read.gap_bytes.add(self.min_bytes);
        let time = |time: Nanos| (time != NO_TIME).then(|| to_rfc3339(time));
        tracing::warn!(
            %partition,
            position,
            size_at_least = self.min_bytes,
            after = time(self.after),
            before = time(self.before),
            gaps = read.gaps.get(),
            "gap: text was rotated away before it could be read"
        );
    }

    /// Formats the size and time range as a message suffix.
    pub(crate) fn to_message_suffix(self) -> String {
        let size = (self.min_bytes > 0).then(|| format!("{} bytes at least", self.min_bytes));
        let range = match (self.after, self.before) {
            (NO_TIME, NO_TIME) => None,
            (after, NO_TIME) => Some(format!("after {}", to_rfc3339(after))),
            (NO_TIME, before) => Some(format!("before {}", to_rfc3339(before))),
            (after, before) => Some(format!("between {} and {}", to_rfc3339(after), to_rfc3339(before))),
        };
        let words = Vec::from_iter(size.into_iter().chain(range)).join(", ");
        if words.is_empty() { words } else { format!(": {words}") }
    }
}

/// Engine time of the first record in a file, or [`NO_TIME`].
pub(super) fn first_time(path: &Path) -> Nanos {
    let Ok(mut file) = TextFile::open(path) else { return NO_TIME };
    let head = file.head(64 * 1024).unwrap_or_default();
    let length = memchr(b'\n', &head).unwrap_or(0);
    let first = read_line(sniff(&head), &head[..length], &mut TimeReader::default());
    first.map_or(NO_TIME, |(time, _)| time)
}
