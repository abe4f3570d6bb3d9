//! Recognises records whose offset belonged to another record before the topic was recreated or truncated. They need
//! different ids, or a destination that deduplicates would discard them.
//!
//! * An id hashes the record's time and value, unless the partition's stored history has ids by offset.
//! * With ids by offset, only a reused offset adds the time. An offset is reused if it was read before and its record is
//!   newer than everything read then. A record that is merely read again fails this test, and keeps its id.
//! * The history is stored with the position and as metadata of the group's offset, so all members share it.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use serde_json::Value;
use xxhash_rust::xxh3::{xxh3_64_with_seed, xxh3_128, xxh3_128_with_seed};

/// Keeps the history well below the brokers' limit for offset metadata, 4 KiB.
const MAX_PASSES: usize = 16;

/// One reading of a partition with increasing offsets.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
struct ReadPass {
    /// The offset after the last record.
    end: u64,
    /// The latest record timestamp.
    newest_ms: i64,
}

/// The passes over one partition.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct OffsetHistory {
    #[serde(default = "crate::base::config::yes")]
    ids_by_offset: bool,
    current: Option<ReadPass>,
    earlier: BTreeSet<ReadPass>,
}

impl OffsetHistory {
    /// The history in a saved position, which is `null` for a new partition.
    pub fn from_position(position: &Value) -> OffsetHistory {
        let without_history =
            OffsetHistory { ids_by_offset: !position.is_null(), ..OffsetHistory::default() };
        OffsetHistory::deserialize(&position["history"]).unwrap_or(without_history)
    }

    /// The id of a record. `location` names its cluster, topic, partition and offset.
    pub fn id_of(&self, location: &str, offset: u64, time_ms: Option<i64>, value: &[u8]) -> u128 {
        if !self.ids_by_offset {
            let content = xxh3_64_with_seed(value, time_ms.unwrap_or(0).cast_unsigned());
            return xxh3_128_with_seed(location.as_bytes(), content);
        }

        match time_ms {
            Some(time) if self.is_reused(offset, time) => xxh3_128(format!("{location}\0{time}").as_bytes()),
            _ => xxh3_128(location.as_bytes()),
        }
    }

    /// Adds a record to the current pass.
    pub fn record(&mut self, offset: u64, time_ms: i64) {
        let newest_ms = self.current.map_or(time_ms, |pass| pass.newest_ms.max(time_ms));
        self.current = Some(ReadPass { end: offset + 1, newest_ms });
    }

    /// Whether an earlier pass read a different record at this offset.
    fn is_reused(&self, offset: u64, time_ms: i64) -> bool {
        self.earlier.iter().any(|pass| offset < pass.end && time_ms > pass.newest_ms)
    }

    /// Whether the current pass has read beyond a partition that ends at `high`.
    pub fn exceeds(&self, high: u64) -> bool {
        self.current.is_some_and(|pass| pass.end > high)
    }

    /// Whether this history lacks a rewind that `other` has.
    pub fn is_behind(&self, other: &OffsetHistory) -> bool {
        !self.earlier.is_superset(&other.earlier)
    }

    /// Returns the history after the current pass has ended.
    pub fn rewound(&self) -> OffsetHistory {
        let mut history =
            OffsetHistory { current: None, earlier: self.current.into_iter().collect(), ..*self };
        history.add_earlier(&self.earlier);
        history
    }

    /// Adds another copy of the partition's history.
    pub fn merge(&mut self, other: &OffsetHistory) {
        self.current =
            self.current.into_iter().chain(other.current).max_by_key(|pass| (pass.newest_ms, pass.end));
        self.add_earlier(&other.earlier);
        self.ids_by_offset |= other.ids_by_offset;
    }

    fn add_earlier(&mut self, passes: &BTreeSet<ReadPass>) {
        self.earlier.extend(passes);
        while self.earlier.len() > MAX_PASSES {
            self.earlier.pop_first();
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn ids_depend_on_the_record_unless_the_saved_position_has_ids_by_offset() {
        let id = |position: &Value, time, value: &str| {
            let mut history = OffsetHistory::default();
            history.merge(&OffsetHistory::from_position(position).rewound());
            let saved_again = OffsetHistory::from_position(&json!({ "history": history }));
            saved_again.id_of("logs 0 5", 5, Some(time), value.as_bytes())
        };
        assert_ne!(id(&Value::Null, 1, "paid"), id(&Value::Null, 1, "void"));
        assert_ne!(id(&Value::Null, 1, "paid"), id(&Value::Null, 2, "paid"));

        for position in
            [json!({ "offset": 3 }), json!({ "offset": 3, "history": { "current": null, "earlier": [] } })]
        {
            assert_eq!(id(&position, 1, "paid"), xxh3_128(b"logs 0 5"));
        }
    }

    #[test]
    fn only_a_newer_record_at_a_read_offset_is_reused() {
        let mut history = OffsetHistory::default();
        history.record(0, 20);
        history.record(1, 10);
        assert!(!history.is_reused(0, 30));
        let history = history.rewound();
        for (offset, time, reused) in [(0, 20, false), (1, 10, false), (1, 21, true), (2, 21, false)] {
            assert_eq!(history.is_reused(offset, time), reused, "{offset} at {time}");
        }
    }

    #[test]
    fn rereading_a_growing_partition_changes_no_id_and_fits_the_metadata() {
        let mut history = OffsetHistory::default();
        for end in 1..200 {
            for offset in 0..end {
                let time = 1_800_000_000_000 + offset as i64;
                assert!(!history.is_reused(offset, time));
                history.record(offset, time);
            }
            history = history.rewound();
        }
        assert!(serde_json::to_string(&history).unwrap().len() < 4096);
    }
}
