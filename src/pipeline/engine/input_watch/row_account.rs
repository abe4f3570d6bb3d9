//! Accounts for the rows of one log: each has started a record, has joined one, or was blank.

use std::fmt;

use crate::base::event::{Batch, BatchCounts};
use crate::base::wording::count;

/// The totals of a log's batches. A record may be emitted in a later batch than its rows, so only the sums balance.
#[derive(Debug, Default)]
pub(super) struct RowTotals {
    counts: BatchCounts,
    alive: u64,
}

impl RowTotals {
    pub(super) fn add(&mut self, batch: &Batch) {
        self.counts.add(&batch.counts);
        self.alive += batch.alive().count() as u64;
    }

    pub(super) fn to_account(&self) -> RowAccount {
        let counts = &self.counts;
        let events = self.alive + counts.dropped;
        RowAccount {
            rows: counts.read,
            split: counts.further_records,
            records: (events + counts.further_records).saturating_sub(counts.emitted + counts.blank),
            joined: counts.joined,
            blank: counts.blank,
        }
    }
}

/// `rows + split = records + joined + blank`
#[derive(Clone, Copy, Debug, serde::Serialize)]
pub struct RowAccount {
    rows: u64,
    /// The further lines of a row that have started a record.
    split: u64,
    /// Also those that the command has not selected.
    records: u64,
    joined: u64,
    /// The rows between records that have neither a text nor fields.
    blank: u64,
}

impl fmt::Display for RowAccount {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&count(self.rows, "row"))?;
        if self.split > 0 {
            write!(f, " + {} within them", count(self.split, "further record"))?;
        }
        write!(f, " = {} + {}", count(self.records, "record"), count(self.joined, "joined line"))?;
        if self.blank > 0 {
            write!(f, " + {}", count(self.blank, "blank line"))?;
        }
        Ok(())
    }
}
