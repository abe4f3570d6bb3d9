//! Compares a member's positions with the ends of its partitions: the lag, and records that retention has deleted unread.
//!
//! One request covers all partitions, and none is sent while the brokers are known to be unreachable.

use std::time::{Duration, Instant};

use rdkafka::consumer::Consumer as _;
use rdkafka::error::KafkaResult;
use rdkafka::{Offset, TopicPartitionList};

use super::{GroupMember, offset_of};
use crate::pipeline::sources::kafka::skipped_offsets::report_expired;
use crate::pipeline::sources::shared::last_read::UnreadText;

/// How often the lag is measured.
const LAG_INTERVAL: Duration = Duration::from_secs(5);

/// The shortest time between two checks of skipped offsets.
const SKIP_INTERVAL: Duration = Duration::from_secs(1);

/// How long a request may block polling. It waits behind a fetch, which an idle broker holds for half a second.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);

impl GroupMember {
    fn has_skipped(&self) -> bool {
        self.assigned.values().any(|state| !state.skipped.is_empty())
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

    /// Names a backlog in the last message of a stop. A member that has not joined its group, or that fails, cannot know it.
    pub(super) fn report_unread(&mut self) {
        if !self.sender.last_read().has_begun() || !self.joined || self.sender.health().failure().is_some() {
            return;
        }

        let has_pending = self.assigned.values().any(|state| !state.pending.is_empty());
        if has_pending || self.measure_lag().ok() != Some(0) {
            self.sender.last_read().report_unread("Kafka", UnreadText::Unknown);
        }
        self.sender.confirm_last_read();
    }

    /// The number of offsets in the assigned partitions that the member has not read.
    fn measure_lag(&mut self) -> KafkaResult<u64> {
        if self.assigned.is_empty() {
            return Ok(0);
        }

        let ends = self.request_offsets(Offset::End)?;
        // Unlike the last record's offset, the position is after the marker that ends a transaction.
        let positions = self.consumer.position()?;
        let mut lag = 0;
        for (part, state) in &mut self.assigned {
            state.skipped.position = state.skipped.position.max(offset_of(&positions, part).unwrap_or(0));
            let unread = state.next.max(state.skipped.position)..offset_of(&ends, part).unwrap_or(0);
            lag += unread.end.saturating_sub(unread.start);

            // If all unread records have expired, no later one shows the skip.
            if !state.paused && state.pending.is_empty() && state.last_record_at.elapsed() >= LAG_INTERVAL {
                state.skipped.add(unread);
            }
        }
        Ok(lag)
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
