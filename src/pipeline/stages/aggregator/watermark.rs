//! Event-time watermarks, which decide when windows close.
//!
//! * A partition's watermark is its latest event time, capped at the read time so that a fast clock closes no window
//!   early. The overall watermark is the minimum over all partitions.
//! * One event advances it by at most an hour. Three later records must confirm a longer jump, so a line dated years
//!   ahead closes no window, but a log that paused for a day continues. A partition's first timestamp also counts as a
//!   jump.
//! * An idle partition does not block the watermark. Its time advances with the wall clock, minus the lag of its own
//!   clock.
//! * A partition whose events have had no timestamps for a while does not block it either.
//! * If all partitions are idle, the watermark follows the most advanced one.
//! * An open but unread partition blocks all windows.
//! * A partition's watermark is saved with its position. An event without a time counts at the partition's latest
//!   preceding time, across batches and restarts.

use std::collections::HashMap;

use serde_json::{Value, json};

use crate::base::event::{NO_TIME, Nanos, Row, SECOND};

/// How far one event can advance its partition's watermark. Events from different threads and hosts are rarely further
/// apart.
const MAX_JUMP: Nanos = 3_600 * SECOND;

/// Number of later records needed to confirm a longer jump.
pub const CONFIRMATIONS: usize = 3;

/// Marks an unused slot in [`PartitionWatermark::ahead`].
const NONE: Nanos = Nanos::MAX;

/// The watermark of one partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PartitionWatermark {
    /// Latest confirmed event time; [`NO_TIME`] if there is none yet.
    pub latest: Nanos,
    /// Unconfirmed record times more than [`MAX_JUMP`] after `latest`, in ascending order.
    pub ahead: [Nanos; CONFIRMATIONS],
    /// When the record that set `latest` was read.
    pub read_at: Nanos,
    /// Delay between that record's timestamp and the container engine's time, if known.
    pub clock_lag: Option<Nanos>,
    /// When the source found no more input; `None` while it is reading.
    pub idle_since: Option<Nanos>,
    /// Since when events have been arriving with no timestamp in any of them.
    pub untimed_since: Option<Nanos>,
}

impl Default for PartitionWatermark {
    /// An open partition that has not been read yet.
    fn default() -> PartitionWatermark {
        PartitionWatermark {
            latest: NO_TIME,
            ahead: [NONE; CONFIRMATIONS],
            read_at: NO_TIME,
            clock_lag: None,
            idle_since: None,
            untimed_since: None,
        }
    }
}

/// How one partition constrains the overall watermark.
enum WatermarkBound {
    /// The partition may still produce events from this time on; [`NO_TIME`] means any time.
    Active(Nanos),
    /// The partition does not block the watermark. Holds its own time, if any.
    Idle(Nanos),
}

/// For ascending times, returns the last one before the first gap of more than [`MAX_JUMP`], and the count up to it.
fn first_run(times: &[Nanos]) -> (Nanos, usize) {
    let steps = times.windows(2).take_while(|pair| pair[1] <= pair[0].saturating_add(MAX_JUMP)).count();
    (times[steps], steps + 1)
}

impl PartitionWatermark {
    /// Updates the watermark with an event.
    pub fn observe(&mut self, row: &Row, read_at: Nanos) {
        let time = row.timestamp;
        if time == NO_TIME || time >= NONE - MAX_JUMP {
            return;
        }
        let confirmed = if self.latest != NO_TIME && time <= self.latest.saturating_add(MAX_JUMP) {
            if time > self.latest.saturating_sub(MAX_JUMP) {
                // The log has not jumped, so discard the candidate that is furthest ahead.
                if let Some(last) = self.ahead.iter_mut().rfind(|time| **time != NONE) {
                    *last = NONE;
                }
            }
            time
        } else if row.key.index == 0 {
            match self.confirm(time) {
                Some(time) => time,
                None if self.latest != NO_TIME => return,
                None => return self.read_at = read_at,
            }
        } else {
            // Derived from a record that was already counted.
            return;
        };
        if confirmed > self.latest {
            self.latest = self.latest.max(confirmed.min(max_event_time(read_at)));
            self.read_at = read_at;
            self.clock_lag = (row.engine_time != NO_TIME).then(|| row.engine_time.saturating_sub(time));
            self.untimed_since = None;
        }
    }

    /// Adds a candidate time that is far ahead. Returns the confirmed time once there are enough candidates.
    fn confirm(&mut self, time: Nanos) -> Option<Nanos> {
        let mut times = [time; CONFIRMATIONS + 1];
        times[1..].copy_from_slice(&self.ahead);
        times.sort_unstable();
        if times[CONFIRMATIONS] == NONE {
            self.ahead.copy_from_slice(&times[..CONFIRMATIONS]);
            return None;
        }
        let (confirmed, count) = first_run(&times);
        self.ahead = [NONE; CONFIRMATIONS];
        self.ahead[..times.len() - count].copy_from_slice(&times[count..]);
        Some(confirmed)
    }

    /// The time that decides which events of this partition are late. Uses the first records until a time is confirmed.
    pub fn late_cutoff(&self, read_at: Nanos) -> Nanos {
        match (self.latest, first_run(&self.ahead).0) {
            (NO_TIME, NONE) => NO_TIME,
            (NO_TIME, first) => first.min(max_event_time(read_at)),
            (latest, _) => latest,
        }
    }

    /// The time for an event without a timestamp: that of the preceding events, ignoring any dated after the read time.
    pub fn inferred_time(&self, read_at: Nanos) -> Nanos {
        let is_valid = |time: &&Nanos| **time != NONE && **time <= max_event_time(read_at);
        self.ahead.iter().rfind(is_valid).copied().unwrap_or(self.latest)
    }

    /// Whether any event had a timestamp.
    fn has_event_time(&self) -> bool {
        self.latest != NO_TIME || self.ahead[0] != NONE
    }

    /// The time up to which windows may close. An unconfirmed jump is accepted if the partition is idle and has no
    /// confirmed time, or if its time has not advanced for an hour of wall-clock time.
    fn time(&self, now: Nanos) -> Nanos {
        let next = first_run(&self.ahead).0;
        let is_likely = match self.latest {
            NO_TIME => self.idle_since.is_some(),
            _ => now.saturating_sub(self.read_at) > MAX_JUMP,
        };
        if is_likely && next <= now { next } else { self.latest }
    }

    fn bound(&self, now: Nanos, idle_timeout: Nanos) -> WatermarkBound {
        let is_idle = self.idle_since.is_some_and(|since| now.saturating_sub(since) > idle_timeout);
        let is_timeless = self.untimed_since.is_some_and(|since| now.saturating_sub(since) > idle_timeout);
        let (time, now) = (self.time(now), now.saturating_sub(idle_timeout));
        match self.clock_lag {
            _ if is_timeless && !self.has_event_time() => WatermarkBound::Idle(NO_TIME),
            _ if !is_idle => WatermarkBound::Active(time),
            Some(lag) => WatermarkBound::Active(time.max(now.saturating_sub(lag.max(0)))),
            None if time == NO_TIME => WatermarkBound::Idle(NO_TIME),
            None => {
                WatermarkBound::Idle(time.saturating_add(now.saturating_sub(self.read_at)).min(now.max(time)))
            }
        }
    }

    /// Serializes the watermark for the checkpoint, so that a restart does not change which events are late.
    pub fn save(&self) -> Value {
        json!({ "latest": self.latest, "read": self.read_at, "behind": self.clock_lag, "ahead": self.ahead })
    }

    /// Restores the output of [`PartitionWatermark::save`]. Invalid input gives the default.
    pub fn restore(saved: &Value) -> PartitionWatermark {
        let read = || {
            let mut ahead = [NONE; CONFIRMATIONS];
            for (time, saved) in ahead.iter_mut().zip(saved["ahead"].as_array()?) {
                *time = saved.as_i64()?;
            }
            ahead.sort_unstable();
            let (latest, read) = (saved["latest"].as_i64()?, saved["read"].as_i64()?);
            Some(PartitionWatermark {
                latest,
                read_at: read,
                clock_lag: saved["behind"].as_i64(),
                ahead,
                ..PartitionWatermark::default()
            })
        };
        read().unwrap_or_default()
    }
}

/// Upper limit for event times: the read time, if known.
fn max_event_time(read_at: Nanos) -> Nanos {
    if read_at == NO_TIME { Nanos::MAX } else { read_at }
}

/// The read progress that an aggregator receives when it is polled for due events.
#[derive(Clone, Copy, Debug)]
pub struct Watermark<'a> {
    /// The wall-clock time.
    pub now: Nanos,
    /// The watermark of each open partition, by partition number.
    pub partitions: &'a HashMap<usize, PartitionWatermark>,
    /// Every source has opened its known partitions.
    pub ready: bool,
    /// The input of this run has ended.
    pub ended: bool,
    /// The next run resumes from the saved state.
    pub resumable: bool,
}

impl Watermark<'_> {
    /// Whether any event had a timestamp.
    pub fn has_event_time(&self) -> bool {
        self.partitions.values().any(PartitionWatermark::has_event_time)
    }

    /// Returns the time before which all events except late ones have been read: [`NO_TIME`] if unknown, `Nanos::MAX`
    /// if no input will follow. A partition that is idle for `idle_timeout` advances with the wall clock.
    pub fn current(&self, idle_timeout: Nanos) -> Nanos {
        if self.ended {
            // The next run may still read events from the present on.
            return if self.resumable { self.now } else { Nanos::MAX };
        }
        if !self.ready {
            return NO_TIME;
        }
        let (mut least, mut furthest) = (Nanos::MAX, NO_TIME);
        for partition in self.partitions.values() {
            match partition.bound(self.now, idle_timeout) {
                WatermarkBound::Active(time) => least = least.min(time),
                WatermarkBound::Idle(time) => furthest = furthest.max(time),
            }
        }
        match (least, furthest) {
            (Nanos::MAX, NO_TIME) => self.now.saturating_sub(idle_timeout),
            (Nanos::MAX, furthest) => furthest,
            (least, _) => least,
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn reached(partitions: &[PartitionWatermark], now: Nanos) -> Nanos {
        let readings = partitions.iter().copied().enumerate().collect();
        Watermark { now, partitions: &readings, ready: true, ended: false, resumable: true }.current(10)
    }

    #[test]
    fn slowest_partition_decides_and_idle_ones_do_not_block() {
        let reads = |latest| PartitionWatermark { latest, ..PartitionWatermark::default() };
        let quiet =
            |latest, since| PartitionWatermark { idle_since: Some(since), read_at: since, ..reads(latest) };
        let boxed =
            |reading: PartitionWatermark, behind| PartitionWatermark { clock_lag: Some(behind), ..reading };
        assert_eq!(reached(&[reads(50), reads(70)], 1000), 50);
        // One partition has not been read yet.
        assert_eq!(reached(&[reads(50), PartitionWatermark::default()], 1000), NO_TIME);
        // A lagging partition is idle, but has not timed out yet.
        assert_eq!(reached(&[reads(950), quiet(100, 1000)], 1005), 100);
        assert_eq!(reached(&[reads(950), quiet(100, 1000)], 1011), 950);
        assert_eq!(reached(&[reads(950), quiet(NO_TIME, 1000)], 1011), 950);
        // One partition keeps producing events without timestamps.
        let timeless =
            |since| PartitionWatermark { untimed_since: Some(since), ..PartitionWatermark::default() };
        assert_eq!(reached(&[reads(950), timeless(1000)], 1010), NO_TIME);
        assert_eq!(reached(&[reads(950), timeless(1000)], 1011), 950);
        // All partitions are idle: the watermark follows the wall clock.
        assert_eq!(reached(&[quiet(700, 1000), quiet(100, 1000)], 1040), 730);
        assert_eq!(reached(&[], 1000), 990);
        // A clock that lags by 900 keeps that lag.
        assert_eq!(reached(&[boxed(quiet(100, 1000), 900), reads(1035)], 1040), 130);
        assert_eq!(reached(&[boxed(quiet(100, 1000), 0), reads(1035)], 1040), 1030);
    }

    const MINUTE: Nanos = 60 * SECOND;
    const DAY: Nanos = 1_440 * MINUTE;

    /// Observes records with these times, read one second apart starting at `read`.
    fn observe(watermark: &mut PartitionWatermark, read: Nanos, times: &[Nanos]) {
        for (at, time) in (0..).zip(times) {
            let row = Row { timestamp: *time, ..Row::default() };
            watermark.observe(&row, read + at * SECOND);
        }
    }

    #[test]
    fn a_long_jump_counts_once_three_later_records_confirm_it() {
        let (start, now) = (100 * DAY, 1_000 * DAY);
        let year = |minute| 365 * DAY + start + minute * MINUTE;
        let log = |minute| start + minute * MINUTE;
        for (times, latest) in [
            (&[log(0), log(1), log(2), log(3), log(62)][..], log(62)),
            // One line from another year, two in a row, and many with others between them.
            (&[log(0), log(1), log(2), log(3), year(0), log(4), log(5)], log(5)),
            (&[log(0), log(1), log(2), log(3), year(0), year(1), log(4)], log(4)),
            (
                &[log(0), log(1), log(2), log(3), year(0), log(4), year(0), log(5), year(0), log(6), year(0)],
                log(6),
            ),
            // The outlier is the first line.
            (&[year(0), log(0), log(1), log(2), log(3)], log(3)),
            // A log that pauses for a day.
            (&[log(0), log(1), log(2), log(3), log(1_500), log(1_501), log(1_502)], log(3)),
            (&[log(0), log(1), log(2), log(3), log(1_500), log(1_501), log(1_502), log(1_503)], log(1_503)),
            // The log resumes with an outlier.
            (&[log(0), log(1), log(2), log(3), year(0), log(1_500), log(1_501), log(1_502)], log(1_502)),
            // A log with one line every two hours.
            (&[log(0), log(120), log(240), log(360), log(480), log(600)], log(240)),
            // Recurring old lines do not block the watermark.
            (&[log(-900), log(0), log(-900), log(1), log(2), log(-900), log(3), log(4)], log(4)),
        ] {
            let mut reading = PartitionWatermark::default();
            observe(&mut reading, now, times);
            assert_eq!((reading.latest - start) / MINUTE, (latest - start) / MINUTE, "{times:?}");
        }
    }

    #[test]
    fn derived_events_do_not_confirm_a_jump() {
        let mut reading = PartitionWatermark::default();
        observe(&mut reading, 1_000 * DAY, &[DAY, DAY, DAY, DAY]);
        for index in 0..9 {
            let key = crate::base::event::EventKey { seq: 5, index };
            reading.observe(&Row { timestamp: 9 * DAY, key, ..Row::default() }, 1_000 * DAY);
        }
        assert_eq!(reading.latest, DAY);
    }

    #[test]
    fn watermark_is_capped_at_the_read_time() {
        let mut reading = PartitionWatermark::default();
        let now = 10 * DAY;
        for second in 0..20 {
            observe(&mut reading, now + second * SECOND, &[now + 120 * MINUTE + second * SECOND]);
        }
        let behind = now + 19 * SECOND - reading.latest;
        assert!((0..=3 * SECOND).contains(&behind), "{behind}");
    }

    #[test]
    fn first_records_after_a_pause_close_windows_without_confirmation() {
        let of = |reading: PartitionWatermark, now| {
            let readings = HashMap::from([(1, reading)]);
            Watermark { now, partitions: &readings, ready: true, ended: false, resumable: true }
                .current(10 * SECOND)
        };
        let quiet = |reading, since| PartitionWatermark { idle_since: Some(since), ..reading };
        let mut reading = PartitionWatermark::default();
        // A file whose only record is current.
        observe(&mut reading, 10 * DAY, &[10 * DAY]);
        assert_eq!(of(reading, 10 * DAY), NO_TIME);
        assert_eq!(of(quiet(reading, 10 * DAY), 10 * DAY + SECOND), 10 * DAY);
        assert_eq!(of(quiet(reading, 10 * DAY), 10 * DAY + 70 * SECOND), 10 * DAY + 60 * SECOND);
        // A file that resumes after a day of wall-clock time.
        observe(&mut reading, 10 * DAY, &[10 * DAY; 3]);
        observe(&mut reading, 11 * DAY, &[11 * DAY]);
        assert_eq!(of(reading, 11 * DAY), 11 * DAY);
        assert_eq!(of(quiet(reading, 11 * DAY), 11 * DAY + 70 * SECOND), 11 * DAY + 60 * SECOND);
        // While an old log is read, a line that is a day ahead closes nothing.
        let mut reading = PartitionWatermark::default();
        observe(&mut reading, 100 * DAY, &[10 * DAY, 10 * DAY, 10 * DAY, 10 * DAY, 11 * DAY]);
        assert_eq!(of(reading, 100 * DAY + SECOND), 10 * DAY);
    }

    proptest! {
        #[test]
        fn a_restart_changes_nothing(times in proptest::collection::vec((0..4i64, 0..90i64), 1..40), cut in 0..40usize) {
            let times: Vec<Nanos> = times.iter().map(|(day, minute)| day * DAY + minute * MINUTE).collect();
            let cut = cut.min(times.len());
            let mut whole = PartitionWatermark::default();
            observe(&mut whole, 9 * DAY, &times);
            let mut first = PartitionWatermark::default();
            observe(&mut first, 9 * DAY, &times[..cut]);
            let mut next = PartitionWatermark::restore(&first.save());
            observe(&mut next, 9 * DAY + cut as i64 * SECOND, &times[cut..]);
            prop_assert_eq!(next, whole);
        }
    }

    #[test]
    fn invalid_saved_state_restores_the_default() {
        for saved in
            [Value::Null, json!(5), json!({ "latest": 5 }), json!({ "latest": 5, "read": 5, "ahead": ["x"] })]
        {
            assert_eq!(PartitionWatermark::restore(&saved), PartitionWatermark::default());
        }
    }

    #[test]
    fn end_of_input_closes_all_windows_unless_resumable() {
        let readings = HashMap::new();
        let clock = Watermark { now: 7, partitions: &readings, ready: true, ended: true, resumable: false };
        assert_eq!(clock.current(10), Nanos::MAX);
        assert_eq!(Watermark { resumable: true, ..clock }.current(10), 7);
        assert_eq!(Watermark { ready: false, ended: false, ..clock }.current(10), NO_TIME);
    }
}
