//! Remembers a partition's latest records, to drop those that a producer has sent again.
//!
//! * A record is a repeat only if the same one has been seen. The order of sequence numbers proves nothing, because a retry, a
//!   spool or a replay may bring a record late.
//! * A repeat of a record that has been forgotten passes, with the same id.

use std::collections::VecDeque;
use std::num::NonZeroU64;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use rustc_hash::FxHashSet;
use serde_json::{Value, json};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::base::event::{EventKey, StageState};

/// A killed producer resends about a second. This many records take less than 2 MiB.
const MAX_REMEMBERED: usize = 50_000;

/// The checkpoint is written every second, so it has only the latest records.
const MAX_SAVED: usize = 2048;

/// Identifies a record by the hash of its origin, epoch, sequence number and id.
pub fn fingerprint(parts: [&[u8]; 4]) -> Option<NonZeroU64> {
    NonZeroU64::new(parts.iter().fold(0, |seed, part| xxh3_64_with_seed(part, seed)))
}

/// The records up to one position. The lane clones it for every batch, so the clones share one history.
#[derive(Clone, Debug, Default)]
pub struct SeenRecords {
    history: Arc<Mutex<History>>,
    /// The number of records up to this position. The history may have later ones.
    end: u64,
}

/// The fingerprints of the latest records.
#[derive(Debug, Default)]
struct History {
    in_order: VecDeque<u64>,
    all: FxHashSet<u64>,
    /// The number of records that were ever added.
    end: u64,
}

impl SeenRecords {
    fn history(&self) -> MutexGuard<'_, History> {
        self.history.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Adds a record, and returns whether it is new.
    pub fn insert(&mut self, fingerprint: u64) -> bool {
        let mut history = self.history();
        // The lane has gone back to this clone, and decodes the later records again.
        while history.end > self.end {
            if let Some(later) = history.in_order.pop_back() {
                history.all.remove(&later);
            }
            history.end -= 1;
        }

        if !history.all.insert(fingerprint) {
            return false;
        }
        history.in_order.push_back(fingerprint);
        history.end += 1;
        if history.in_order.len() > MAX_REMEMBERED
            && let Some(oldest) = history.in_order.pop_front()
        {
            history.all.remove(&oldest);
        }

        let end = history.end;
        drop(history);
        self.end = end;
        true
    }
}

impl StageState for SeenRecords {
    fn pending_keys(&self) -> Vec<EventKey> {
        Vec::new()
    }

    fn save(&self) -> Value {
        let history = self.history();
        let later = history.end.saturating_sub(self.end) as usize;
        let end = history.in_order.len().saturating_sub(later);
        let latest = history.in_order.range(end.saturating_sub(MAX_SAVED)..end);
        let bytes = Vec::from_iter(latest.flat_map(|fingerprint| fingerprint.to_le_bytes()));
        json!({ "version": 2, "seen": STANDARD.encode(bytes) })
    }

    fn restore(saved: &Value) -> Result<SeenRecords, String> {
        let mut seen = SeenRecords::default();
        match saved["version"].as_u64() {
            // It has only each origin's highest sequence number.
            Some(1) => {}
            Some(2) => {
                let bytes = saved["seen"].as_str().and_then(|text| STANDARD.decode(text).ok());
                for fingerprint in bytes.ok_or("invalid decoder state")?.as_chunks().0 {
                    seen.insert(u64::from_le_bytes(*fingerprint));
                }
            }
            _ => return Err(format!("unknown version {} of the decoder state", saved["version"])),
        }
        Ok(seen)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use proptest::prelude::*;

    use super::*;

    proptest! {
        #![proptest_config(crate::base::lexer::seeded())]

        #[test]
        fn exactly_the_repeats_are_found_across_rollbacks_and_restarts(
            batches in prop::collection::vec((prop::collection::vec(0..60u64, 0..9), 0..3u8), 0..20),
        ) {
            let mut seen = SeenRecords::default();
            let mut truth = BTreeSet::new();
            for (batch, accident) in batches {
                if accident > 0 {
                    let mut lost = seen.clone();
                    for record in &batch {
                        lost.insert(*record);
                    }
                }
                if accident == 2 {
                    seen = SeenRecords::restore(&seen.save()).unwrap();
                }
                for record in batch {
                    prop_assert_eq!(seen.insert(record), truth.insert(record));
                }
            }
        }
    }

    #[test]
    fn the_oldest_record_is_forgotten() {
        let mut seen = SeenRecords::default();
        assert!((0..=MAX_REMEMBERED as u64).all(|record| seen.insert(record)));
        assert_eq!(seen.history().all.len(), MAX_REMEMBERED);
        assert!(!seen.insert(1) && seen.insert(0));
    }

    #[test]
    fn a_state_of_version_1_opens() {
        let mut seen = SeenRecords::restore(&json!({ "version": 1, "last": [["5", 1, 7, 0]] })).unwrap();
        assert!(seen.insert(7));
    }
}
