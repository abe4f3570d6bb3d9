//! Tells records that retention has deleted unread from other missing offsets.
//!
//! librdkafka silently continues at the start of a partition if its offset has expired. Compaction and transactions
//! skip offsets too, so skipped ones count as lost only if they are before that start.

use std::ops::Range;

use crate::base::telemetry::Progress;
use crate::base::telemetry::read_counters::GapCause;

/// The most ranges kept for a partition. Retention skips the oldest offsets, so the later ranges matter least.
const MAX_SKIPPED_RANGES: usize = 1000;

/// The offsets that a partition's records have skipped since the last check.
#[derive(Debug, Default)]
pub(super) struct SkippedOffsets {
    ranges: Vec<Range<u64>>,
    /// The offsets before this one are accounted for: librdkafka has read them, or they have expired.
    pub(super) position: u64,
}

impl SkippedOffsets {
    pub(super) fn add(&mut self, offsets: Range<u64>) {
        let offsets = offsets.start.max(self.position)..offsets.end;
        if !offsets.is_empty() && self.ranges.len() < MAX_SKIPPED_RANGES {
            self.ranges.push(offsets);
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.ranges.is_empty()
    }

    /// Forgets the offsets, and returns the number of those before `low`.
    pub(super) fn take_expired(&mut self, low: u64) -> u64 {
        let mut expired = 0;
        let mut counted = 0;
        // Ranges overlap if a record has arrived after its offsets were added as unread.
        for range in self.ranges.drain(..) {
            let lost = range.start.max(counted)..range.end.min(low);
            if !lost.is_empty() {
                expired += lost.end - lost.start;
                counted = lost.end;
            }
        }

        self.position = self.position.max(counted);
        expired
    }
}

/// Counts and logs records that a partition has lost unread.
pub(super) fn report_expired(progress: &Progress, partition: &str, records: u64) {
    if records == 1 {
        progress.read.record_gap(GapCause::SuspectedRotation, partition);
        return tracing::warn!(source = "kafka", %partition, "one offset expired unread; it may have been a transaction's marker");
    }

    progress.read.record_gap(GapCause::Retention, partition);
    tracing::warn!(
        source = "kafka",
        %partition,
        records,
        "records expired before they were read; increase the topic's retention"
    );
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

    #[test]
    fn the_markers_of_transactions_are_no_loss() {
        let mut skipped = SkippedOffsets { position: 12, ..SkippedOffsets::default() };
        skipped.add(10..12);
        assert_eq!(skipped.take_expired(100), 0);

        let progress = Progress::default();
        report_expired(&progress, "logs[0]", 1);
        assert!(!progress.to_account().has_losses());

        report_expired(&progress, "logs[0]", 2);
        assert!(progress.to_account().has_losses());
    }
}
