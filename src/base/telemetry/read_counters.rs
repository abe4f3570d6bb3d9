//! Counters for the file and container input of a run.

use std::collections::BTreeMap;
use std::sync::{Mutex, PoisonError};

use serde::{Deserialize, Serialize};

use super::Counter;

/// Why a log has a gap.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum GapCause {
    /// Unread data was rotated away.
    Rotation,
    /// A container was removed, possibly with unread output.
    Removal,
    /// A log was emptied or starts late, so lines may have been rotated away unread.
    SuspectedRotation,
    /// The last line that was read has been rotated away, with any that followed it.
    LostPosition,
    /// A broker deleted unread records.
    Retention,
    /// A socket's messages were dropped, because its buffer was full or mcpp stopped.
    Overflow,
}

impl GapCause {
    /// Whether records are known to be missing.
    pub fn is_confirmed(self) -> bool {
        matches!(self, GapCause::Rotation | GapCause::Retention | GapCause::Overflow)
    }
}

/// File reader counters, summed over the sources of a run.
#[derive(Debug, Default)]
pub struct ReadCounters {
    /// Unread bytes when the sources started.
    pub backlog: Counter,
    /// Logs that ended in a line without a line feed then. That line is no part of the backlog.
    pub unfinished_lines: Counter,
    /// Logs that had a backlog.
    pub backlog_logs: Counter,
    /// Compressed files in the backlog, whose text size is unknown.
    pub backlog_unknown: Counter,
    /// Bytes of the backlog that were searched or skipped outside the lanes.
    pub passed: Counter,
    /// Blocks and files with skipped text that may be within the period.
    pub ruled_out: Counter,
    /// Files that could not be read, or not to their end.
    pub failed: Counter,
    /// Those of them that could be read later.
    pub recovered: Counter,
    /// Those of them that are containers whose log driver keeps no readable log.
    pub without_log: Counter,
    /// Sources that read to an end, and have a target or a selection without any container.
    pub unmatched: Counter,
    /// Renamed files that were drained before their successor.
    pub rotations: Counter,
    /// Times that data was deleted before it could be read.
    pub gaps: Counter,
    /// Those of them in which records are known to be missing.
    pub confirmed_gaps: Counter,
    /// Bytes that are known to be lost in gaps.
    pub gap_bytes: Counter,
    /// The datagrams in the gaps of [`GapCause::Overflow`].
    pub dropped_datagrams: Counter,
    /// The number and the log of the latest gap of each cause.
    latest_gaps: Mutex<BTreeMap<GapCause, (u64, String)>>,
    /// The id of each of the latest containers whose log has failed, and the message.
    failed_containers: Mutex<Vec<(String, String)>>,
}

impl ReadCounters {
    /// Counts a container whose log cannot be read.
    pub fn record_failed_container(&self, id: &str, name: &str, why: &str) {
        const KEPT: usize = 100;
        let mut all = self.failed_containers.lock().unwrap_or_else(PoisonError::into_inner);
        self.failed.add(1);
        all.insert(0, (id.to_owned(), format!("cannot read the log of {name}: {why}")));
        all.truncate(KEPT);
    }

    /// The ids and messages of [`ReadCounters::record_failed_container`].
    pub fn failed_containers(&self) -> Vec<(String, String)> {
        self.failed_containers.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Counts a gap in the named log.
    pub fn record_gap(&self, cause: GapCause, log: &str) {
        let mut latest = self.latest_gaps.lock().unwrap_or_else(PoisonError::into_inner);
        self.gaps.add(1);
        self.confirmed_gaps.add(cause.is_confirmed().into());
        latest.insert(cause, (self.gaps.get(), log.to_owned()));
    }

    /// Whether any gap has had this cause.
    pub fn has_gap(&self, cause: GapCause) -> bool {
        self.latest_gaps.lock().unwrap_or_else(PoisonError::into_inner).contains_key(&cause)
    }

    /// The numbers of confirmed and of suspected gaps.
    pub fn count_gaps(&self) -> (u64, u64) {
        let _recording = self.latest_gaps.lock().unwrap_or_else(PoisonError::into_inner);
        let confirmed = self.confirmed_gaps.get();
        (confirmed, self.gaps.get().saturating_sub(confirmed))
    }

    /// Returns the latest log of each cause among the gaps after the first `seen`, and advances `seen`.
    pub fn new_gaps(&self, seen: &mut u64) -> Vec<(GapCause, String)> {
        let latest = self.latest_gaps.lock().unwrap_or_else(PoisonError::into_inner);
        let before = std::mem::replace(seen, self.gaps.get());
        let new = latest.iter().filter(|(_, (number, _))| *number > before);
        new.map(|(cause, (_, log))| (*cause, log.clone())).collect()
    }
}
