//! Compares a member's positions with the ends of its partitions: the lag, and records that retention has deleted unread.
//!
//! * librdkafka silently continues at the start of a partition if its offset has expired. Compaction and transactions
//!   skip offsets too, so skipped ones count as lost only if they are before that start.
//! * One request covers all partitions, and none is sent while the brokers are known to be unreachable.

use std::ops::Range;
use std::time::{Duration, Instant};

use rdkafka::consumer::Consumer as _;
use rdkafka::error::KafkaResult;
use rdkafka::{Offset, TopicPartitionList};

use super::consumer::{GroupMember, offset_of};
use crate::telemetry::Progress;
use crate::telemetry::read_counters::GapCause;

/// How often the lag is measured.
const LAG_INTERVAL: Duration = Duration::from_secs(5);

/// The shortest time between two checks of skipped offsets.
const SKIP_INTERVAL: Duration = Duration::from_secs(1);

/// How long a request may block polling. It waits behind a fetch, which an idle broker holds for half a second.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);

/// The most ranges kept for a partition. Retention skips the oldest offsets, so the later ranges matter least.
const MAX_SKIPPED_RANGES: usize = 1000;

/// The offsets that a partition's records have skipped since the last check.
#[derive(Debug, Default)]
pub(super) struct SkippedOffsets(Vec<Range<u64>>);

impl SkippedOffsets {
    pub(super) fn add(&mut self, offsets: Range<u64>) {
        if !offsets.is_empty() && self.0.len() < MAX_SKIPPED_RANGES {
            self.0.push(offsets);
        }
    }

    /// Forgets the offsets, and returns the number of those before `low`.
    fn take_expired(&mut self, low: u64) -> u64 {
        self.0.drain(..).map(|range| range.end.min(low).saturating_sub(range.start)).sum()
    }
}

/// Counts and logs records that a partition has lost unread.
pub(super) fn report_expired(progress: &Progress, partition: &str, records: u64) {
    progress.read.record_gap(GapCause::Retention, partition);
    tracing::warn!(
        source = "kafka",
        %partition,
        records,
        "records expired before they were read; increase the topic's retention"
    );
}

impl GroupMember {
    fn has_skipped(&self) -> bool {
        self.assigned.values().any(|state| !state.skipped.0.is_empty())
    }

    /// Checks the skipped offsets and the lag when they are due.
    pub(super) fn watch_backlog(&mut self) {
        if self.sender.health().failure().is_some() {
            return self.sender.health().set_lag(None);
        }

        if self.skips_checked_at.elapsed() >= SKIP_INTERVAL {
            self.check_skipped();
            self.skips_checked_at = Instant::now();
        }
        if !self.mode.once && self.lag_measured_at.elapsed() >= LAG_INTERVAL {
            let lag = self.measure_lag();
            if lag.is_err() {
                self.connection.doubt();
            }
            self.sender.health().set_lag(lag.ok());
            self.lag_measured_at = Instant::now();
        }
    }

    /// Reports the skipped offsets that have expired. If the brokers do not answer, the next call does.
    pub(super) fn check_skipped(&mut self) {
        if !self.has_skipped() {
            return;
        }
        let Ok(starts) = self.request_offsets(Offset::Beginning) else { return };

        for (part, state) in &mut self.assigned {
            let expired = offset_of(&starts, part).map_or(0, |low| state.skipped.take_expired(low));
            if expired > 0 {
                report_expired(self.sender.progress(), &format!("{}[{}]", part.0, part.1), expired);
            }
        }
    }

    /// The number of offsets in the assigned partitions that the member has not read.
    fn measure_lag(&self) -> KafkaResult<u64> {
        if self.assigned.is_empty() {
            return Ok(0);
        }

        let ends = self.request_offsets(Offset::End)?;
        // Unlike the last record's offset, the position is after the marker that ends a transaction.
        let positions = self.consumer.position()?;
        let lags = self.assigned.iter().map(|(part, state)| {
            let next = state.next.max(offset_of(&positions, part).unwrap_or(0));
            offset_of(&ends, part).unwrap_or(0).saturating_sub(next)
        });
        Ok(lags.sum())
    }

    /// Requests the first offset or the end of every assigned partition.
    fn request_offsets(&self, which: Offset) -> KafkaResult<TopicPartitionList> {
        let mut list = TopicPartitionList::with_capacity(self.assigned.len());
        for (topic, partition) in self.assigned.keys() {
            list.add_partition_offset(topic, *partition, which)?;
        }
        self.consumer.offsets_for_times(list, REQUEST_TIMEOUT)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_skipped_offsets_before_the_start_of_the_partition_are_lost() {
        for (low, expired) in [(0, 0), (10, 0), (15, 5), (100, 11)] {
            let mut skipped = SkippedOffsets::default();
            for offsets in [5..5, 10..20, 30..31] {
                skipped.add(offsets);
            }

            assert_eq!(skipped.take_expired(low), expired, "{low}");
            assert_eq!(skipped.take_expired(100), 0);
        }
    }
}
