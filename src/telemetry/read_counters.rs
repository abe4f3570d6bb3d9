//! Process-wide counters for file input.

use super::Counter;

/// File reader counters, summed over all sources.
#[derive(Debug)]
pub struct ReadCounters {
    /// Unread bytes when the sources started.
    pub backlog: Counter,
    /// Logs that had a backlog.
    pub backlog_logs: Counter,
    /// Compressed files in the backlog, whose text size is unknown.
    pub backlog_unknown: Counter,
    /// Files opened.
    pub files: Counter,
    /// Files that could not be read, or not to their end.
    pub failed: Counter,
    /// Renamed files that were drained before their successor.
    pub rotations: Counter,
    /// Files truncated or rewritten while being read.
    pub truncations: Counter,
    /// Times that data was deleted before it could be read.
    pub gaps: Counter,
    /// Bytes that are known to be lost in gaps.
    pub gap_bytes: Counter,
    /// Lines truncated by the reader at the maximum record size.
    pub truncated_lines: Counter,
    /// Bytes of such lines that were skipped.
    pub skipped: Counter,
}

/// The counters of this process.
pub static READ: ReadCounters = ReadCounters {
    backlog: Counter::new(),
    backlog_logs: Counter::new(),
    backlog_unknown: Counter::new(),
    files: Counter::new(),
    failed: Counter::new(),
    rotations: Counter::new(),
    truncations: Counter::new(),
    gaps: Counter::new(),
    gap_bytes: Counter::new(),
    truncated_lines: Counter::new(),
    skipped: Counter::new(),
};
