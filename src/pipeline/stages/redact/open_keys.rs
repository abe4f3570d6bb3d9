//! Remembers the logs that are in the middle of a private key, for keys whose lines are records of their own.
//!
//! This is the stage's only state. It is not saved, because the stage also masks dead letters and pages, outside any lane.

use std::collections::HashMap;
use std::sync::{Mutex, PoisonError};

/// A key without a last line ends after this many records. One of 16,384 bits has fewer.
pub(super) const MAX_KEY_RECORDS: u32 = 250;

/// Only logs that end inside a key stay, so this many are reached only by a fault.
const MAX_LOGS: usize = 4096;

/// The number of further records that may belong to a key, by partition.
#[derive(Default)]
pub(super) struct OpenKeys(Mutex<HashMap<String, u32>>);

impl OpenKeys {
    /// Removes a partition's number; 0 if it has no open key.
    pub(super) fn take(&self, partition: &str) -> u32 {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).remove(partition).unwrap_or(0)
    }

    /// Keeps the number for the partition's next batch.
    pub(super) fn keep(&self, partition: &str, records: u32) {
        if records == 0 {
            return;
        }

        let mut logs = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if logs.len() >= MAX_LOGS {
            logs.clear();
        }
        logs.insert(partition.to_owned(), records);
    }
}
