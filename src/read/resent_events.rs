//! Drops the events that a pipeline has delivered to its archive more than once.
//!
//! * A line is a repeat if it is an exported event, and one with the same id and text was read recently, from any file. The id
//!   alone would not do: in an export without ids, a record's own `id` may stand in its place.
//! * The times may differ if the line has an origin or a call, because a receiver dates a line without a time by its arrival. Any
//!   other line may be an application's own, whose `id` is that of a request.
//! * A repeat of a line that has been forgotten passes.

use std::sync::{Mutex, PoisonError};

use rustc_hash::FxHashSet;
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use crate::base::config::{Diags, Settings};
use crate::base::event::{Batch, Identity, Row, RowFlags, Schema};
use crate::pipeline::stages::Map;
use crate::pipeline::stages::fields::export_keys::{TIME_LEN, is_time, may_be_export};

/// The least number of lines that are remembered. Twice as many take less than 5 MiB.
const REMEMBERED: usize = 200_000;

const ID_KEY: &[u8] = b",\"id\":\"";

/// The length of an id's member and the closing brace.
const ID_SUFFIX_LEN: usize = ID_KEY.len() + 32 + "\"}".len();

/// The stage. All lanes share its memory.
#[derive(Default)]
pub(super) struct ResentEvents(Mutex<RecentLines>);

/// The hashes of the latest lines, in two generations.
#[derive(Default)]
struct RecentLines {
    newer: FxHashSet<u64>,
    older: FxHashSet<u64>,
}

impl RecentLines {
    /// Remembers a line, and returns whether it was known.
    fn is_repeat(&mut self, hash: u64) -> bool {
        if self.newer.len() >= REMEMBERED {
            std::mem::swap(&mut self.newer, &mut self.older);
            self.newer.clear();
        }
        !self.newer.insert(hash) || self.older.contains(&hash)
    }
}

impl Map for ResentEvents {
    fn check(&self, input: &Schema, _settings: &Settings<'_>, _diags: &mut Diags) -> Schema {
        input.clone()
    }

    fn apply(&self, batch: &mut Batch) {
        if batch.partition.identity == Identity::Container {
            return;
        }

        let mut lines = Vec::new();
        for (at, row) in batch.rows.iter().enumerate() {
            let line = batch.text.stored(row.raw);
            if ends_with_id(line)
                && let Some(text) = exported_text(row, line)
            {
                lines.push((at, xxh3_64(text)));
            } else if let envelope = batch.origin(row).envelope.as_bytes()
                && is_only_id(envelope)
                && row.alive()
            {
                lines.push((at, xxh3_64_with_seed(line, xxh3_64(envelope))));
            }
        }
        if lines.is_empty() {
            return;
        }

        let mut recent = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        for (at, hash) in lines {
            if recent.is_repeat(hash) {
                batch.drop_row(at);
            }
        }
    }
}

fn ends_with_id(line: &[u8]) -> bool {
    line.last_chunk::<ID_SUFFIX_LEN>().is_some_and(|end| end.starts_with(ID_KEY) && end.ends_with(b"\"}"))
}

/// Whether an envelope is that of a pipeline without `parse`, which writes only a line and its id.
fn is_only_id(envelope: &[u8]) -> bool {
    envelope.len() == ID_SUFFIX_LEN && envelope[1..].starts_with(&ID_KEY[1..])
}

/// The part of an exported line that its repeats share; `None` for any other line.
fn exported_text<'a>(row: &Row, line: &'a [u8]) -> Option<&'a [u8]> {
    if !row.alive() {
        return None;
    }
    // `parse` does not flag an exported line that has neither an origin nor a call.
    let is_certain = row.flags.has(RowFlags::EXTRACTED);
    match line.strip_prefix(b"{\"timestamp\":\"").and_then(|rest| rest.split_at_checked(TIME_LEN)) {
        Some((time, rest)) if is_time(time) => Some(if is_certain { rest } else { line }),
        _ => (is_certain || may_be_export(line)).then_some(line),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_latest_lines_are_remembered_in_bounded_memory() {
        let mut recent = RecentLines::default();
        let last = 2 * REMEMBERED as u64 + 10;

        assert!((1..=last).all(|line| !recent.is_repeat(line)));
        assert!(recent.newer.len() + recent.older.len() <= 2 * REMEMBERED);
        assert!(recent.is_repeat(last) && recent.is_repeat(last - REMEMBERED as u64));
        assert!(!recent.is_repeat(1));
    }
}
