//! mcpp's own counters and log.
//!
//! * Counters are updated per batch, never per event.
//! * Invariant per branch, at every batch boundary:
//!   `read + made + recovered = delivered + spooled + absorbed + joined + dropped + unrouted + replayed + dead_lettered + held + left_behind + in_flight`.
//! * The difference, `unaccounted`, must be 0. Counters are updated under a shared lock and read under an exclusive
//!   one, so a scrape always sees a boundary.

pub mod account;
pub mod coverage;
pub mod failpoint;
pub mod follow_status;
pub mod health;
#[cfg(feature = "kafka")]
pub mod librdkafka;
pub mod read_counters;
pub mod receive_counters;

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, OnceLock, PoisonError, RwLock, RwLockReadGuard};

/// Counters of a run, read by progress lines and the final report.
#[derive(Debug, Default)]
pub struct Progress {
    /// Bytes that lanes have taken from sources.
    pub bytes: Counter,
    /// Physical records read.
    pub records: Counter,
    /// Lines kept as text because no log format matches.
    pub unparsed: Counter,
    /// Lines kept as text because they violate the source's framing.
    pub misframed: Counter,
    /// Records truncated at the size limit. Their ends are lost.
    pub truncated: Counter,
    /// Joined records that have reached their limit. Their further lines start another record.
    pub split: Counter,
    /// Cells left empty because the value has the wrong type.
    pub type_misses: Counter,
    /// Timestamps replaced by the container engine's time because they differ from it by over a day.
    pub implausible_times: Counter,
    /// Matches masked by redaction.
    pub redacted: Counter,
    /// Entries evicted from a full stage state.
    pub evicted: Counter,
    /// Events whose time is within a `period` stage's range.
    pub in_period: Counter,
    /// Events that it has kept although they have no time.
    pub untimed: Counter,
    /// The time that the inputs can vouch for.
    pub coverage: coverage::InputCoverage,
    /// How each log that is no plain one is read, by its name.
    pub layouts: Mutex<std::collections::BTreeMap<String, String>>,
    /// The times outside that range.
    pub outside_period: Mutex<TimeExtent>,
    /// Batches run again after a panic.
    pub panics: Counter,
    /// What the file and container readers count.
    pub read: read_counters::ReadCounters,
    /// Failures to save the state.
    pub checkpoints: Arc<CheckpointCounters>,
    /// The followed containers.
    pub follow: follow_status::FollowStatus,
    /// Whether the sources read.
    pub sources: health::SourceHealthList,
    /// Sink health by branch name; set once the run has started.
    pub sinks: OnceLock<Vec<(String, Arc<health::SinkHealth>)>>,
    /// Event counters by branch name; set once the run has started.
    pub branches: OnceLock<Vec<(String, Arc<BranchCounters>)>>,
}

/// Failures to save a pipeline's state.
#[derive(Debug, Default)]
pub struct CheckpointCounters {
    /// The pipeline's checkpoint files whose last write failed.
    pub failing: Counter,
    /// Failed writes.
    pub failures: Counter,
    /// The latest series of them.
    pub latest: Mutex<Option<health::Failing>>,
}

/// The earliest and the latest of some times, in ns since the epoch; `None` without any.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TimeExtent(pub Option<(i64, i64)>);

impl TimeExtent {
    /// Extends it to `time`.
    pub fn add(&mut self, time: i64) {
        self.0 = Some(self.0.map_or((time, time), |(first, last)| (first.min(time), last.max(time))));
    }

    /// Extends it to the times of `other`.
    pub fn merge(&mut self, other: TimeExtent) {
        other.0.into_iter().flat_map(<[i64; 2]>::from).for_each(|time| self.add(time));
    }
}

impl Progress {
    /// Records how a log is read, unless that is known.
    pub fn note_layout(&self, log: &str, description: &str) {
        let mut layouts = self.layouts.lock().unwrap_or_else(std::sync::PoisonError::into_inner);
        if !layouts.contains_key(log) {
            layouts.insert(log.to_owned(), description.to_owned());
        }
    }

    /// Records the events within a `period` stage's range, and the times outside it.
    pub fn record_period(&self, inside: u64, outside: TimeExtent) {
        self.in_period.add(inside);
        if outside.0.is_some() {
            self.outside_period.lock().unwrap_or_else(PoisonError::into_inner).merge(outside);
        }
    }

    /// The earliest and the latest time of the input, if a `period` stage has excluded all of it.
    pub fn excluded_input(&self) -> Option<(i64, i64)> {
        let outside = self.outside_period.lock().unwrap_or_else(PoisonError::into_inner);
        outside.0.filter(|_| self.in_period.get() == 0)
    }

    /// Continues the source counters of the run before a reload. Their metrics are sums for the whole process.
    pub fn carry_over(&self, before: &Progress) {
        for (own, old) in self.source_totals().into_iter().zip(before.source_totals()) {
            own.add(old.get());
        }
    }

    fn source_totals(&self) -> [&Counter; 9] {
        let Progress { read, follow, .. } = self;
        [
            &read.gaps,
            &read.confirmed_gaps,
            &read.gap_bytes,
            &read.rotations,
            &read.failed,
            &read.recovered,
            &read.without_log,
            &follow.reconnects,
            &follow.reader_changes,
        ]
    }
}

/// Event accounting for one branch.
#[derive(Debug, Default)]
pub struct BranchCounters {
    /// Records read for the branch.
    pub read: Counter,
    /// Events emitted by stages.
    pub made: Counter,
    /// Found in the spool at the start.
    pub recovered: Counter,
    /// Durable in the spool, and not stored by the destination yet.
    pub spooled: Counter,
    /// Stored by the destination.
    pub delivered: Counter,
    /// Consumed by an aggregator.
    pub absorbed: Counter,
    /// Records joined into another record's event.
    pub joined: Counter,
    /// Dropped intentionally, by a stage or a full spool.
    pub dropped: Counter,
    /// Not taken by the sink's `when` or `otherwise`.
    pub unrouted: Counter,
    /// Skipped because they were processed before the last restart.
    pub replayed: Counter,
    /// Dead letters: permanently rejected by the destination, or caused a panic.
    pub dead_lettered: Counter,
    /// Passed to the sink and not yet acknowledged.
    pub in_flight: Counter,
    /// Buffered in stage state.
    pub held: Counter,
    /// Unfinished and left to the partition's next reader.
    pub left_behind: Counter,
    /// Events that arrived after their window closed; also counted as absorbed.
    pub late: Counter,
    /// Events counted in the overflow group.
    pub overflow: Counter,
    /// Values that an aggregator could not use.
    pub refused: Counter,
    /// Read-locked while events move between counters, write-locked for a snapshot.
    update_lock: RwLock<()>,
}

/// The counters of a branch, read together.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[allow(missing_docs, reason = "each is the counter of the same name in BranchCounters")]
pub struct BranchSnapshot {
    pub read: u64,
    pub made: u64,
    pub recovered: u64,
    pub spooled: u64,
    pub delivered: u64,
    pub absorbed: u64,
    pub joined: u64,
    pub dropped: u64,
    pub unrouted: u64,
    pub replayed: u64,
    pub dead_lettered: u64,
    pub in_flight: u64,
    pub held: u64,
    pub left_behind: u64,
    pub late: u64,
    pub over: u64,
    pub refused: u64,
}

impl BranchSnapshot {
    /// Returns inflow minus outflow. Anything but 0 is a bug.
    pub fn unaccounted(&self) -> i64 {
        let inward = self.read + self.made + self.recovered;
        let outward = self.spooled
            + self.delivered
            + self.absorbed
            + self.joined
            + self.dropped
            + self.unrouted
            + self.replayed
            + self.dead_lettered
            + self.in_flight
            + self.held
            + self.left_behind;
        inward as i64 - outward as i64
    }
}

impl BranchCounters {
    /// Returns a guard that blocks snapshots while events move between counters.
    pub fn update_guard(&self) -> RwLockReadGuard<'_, ()> {
        self.update_lock.read().unwrap_or_else(PoisonError::into_inner)
    }

    /// All counters at one batch boundary.
    pub fn snapshot(&self) -> BranchSnapshot {
        let _guard = self.update_lock.write().unwrap_or_else(PoisonError::into_inner);
        BranchSnapshot {
            read: self.read.get(),
            made: self.made.get(),
            recovered: self.recovered.get(),
            spooled: self.spooled.get(),
            delivered: self.delivered.get(),
            absorbed: self.absorbed.get(),
            joined: self.joined.get(),
            dropped: self.dropped.get(),
            unrouted: self.unrouted.get(),
            replayed: self.replayed.get(),
            dead_lettered: self.dead_lettered.get(),
            in_flight: self.in_flight.get(),
            held: self.held.get(),
            left_behind: self.left_behind.get(),
            late: self.late.get(),
            over: self.overflow.get(),
            refused: self.refused.get(),
        }
    }

    /// Returns inflow minus outflow. Anything but 0 is a bug.
    pub fn unaccounted(&self) -> i64 {
        self.snapshot().unaccounted()
    }
}

/// An atomic counter shared between threads.
#[derive(Debug, Default)]
pub struct Counter(AtomicU64);

impl Counter {
    /// Adds `n`.
    pub fn add(&self, n: u64) {
        if n > 0 {
            self.0.fetch_add(n, Ordering::Relaxed);
        }
    }

    /// Subtracts `n`, for counters used as gauges.
    pub fn sub(&self, n: u64) {
        self.0.fetch_sub(n, Ordering::Relaxed);
    }

    /// Replaces the value.
    pub fn set(&self, n: u64) {
        self.0.store(n, Ordering::Relaxed);
    }

    /// The value.
    pub fn get(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }
}

/// An error and its causes on one line, without causes whose text is already there.
pub fn error_chain(error: &dyn std::error::Error) -> String {
    let mut text = error.to_string();
    let mut next = error.source();
    while let Some(cause) = next {
        let cause_text = cause.to_string();
        if !text.contains(&cause_text) {
            text.push_str(": ");
            text.push_str(&cause_text);
        }
        next = cause.source();
    }
    text
}
