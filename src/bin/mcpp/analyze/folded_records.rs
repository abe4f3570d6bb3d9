//! Folds the records that differ only in values such as numbers, and keeps the groups that have logged last.

use std::cmp::Reverse;
use std::sync::{Arc, Mutex, PoisonError};

use rustc_hash::FxHashMap;
use serde::Serialize;
use xxhash_rust::xxh3::xxh3_64;

use super::log_name::log_name;
use super::report::Timestamp;
use crate::watch::fleet::snapshot::log_line::text_of;
use mcpp::base::event::reducer::Reducer;
use mcpp::base::event::{Batch, Event, Level, RowFlags};
use mcpp::base::sorting::SharedSort as _;
use mcpp::mcp::calls::causes::cached_mask;
use mcpp::mcp::calls::event_values::event_time;
use mcpp::pipeline::sinks::shared::SummarySink;

/// With more groups, the half that has logged earliest is dropped.
const MAX_GROUPS: usize = 20_000;

/// A long text keeps its start and its end, where a traceback has its exception.
const TEXT_END_BYTES: usize = 400;

/// Equal records.
#[derive(Debug, Serialize)]
pub struct FoldedRecord {
    /// Their number.
    pub count: u64,
    /// The time of the earliest, if there are several.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub first: Option<Timestamp>,
    /// The time of the latest.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last: Option<Timestamp>,
    /// Their template, deployment or file.
    pub server: String,
    /// Their level.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub level: Option<&'static str>,
    /// The latest, as `mcpp logs` shows it.
    pub text: String,
}

/// The groups by server, level and the hash of their pattern.
#[derive(Default)]
pub struct Groups {
    all: FxHashMap<(String, Option<Level>, u64), FoldedRecord>,
    /// The number of records.
    pub records: u64,
    /// Whether groups were dropped. One that has logged again since then lacks its earlier records.
    pub has_dropped: bool,
}

impl Groups {
    fn add(&mut self, key: (String, Option<Level>, u64), new: FoldedRecord) {
        let Some(known) = self.all.get_mut(&key) else {
            self.all.insert(key, new);
            return;
        };
        known.count += new.count;
        known.first = known.first.into_iter().chain(new.first).min();
        if new.last >= known.last {
            (known.last, known.text) = (new.last, new.text);
        }
    }

    /// The groups, latest first.
    pub fn into_rows(self) -> Vec<FoldedRecord> {
        let mut rows = Vec::from_iter(self.all.into_values());
        rows.shared_sort_by_key(|row| Reverse((row.last, row.count, row.text.clone())));
        rows.iter_mut().filter(|row| row.count == 1).for_each(|row| row.first = None);
        rows
    }
}

fn shortened(text: String) -> String {
    if text.len() <= 2 * TEXT_END_BYTES + 40 {
        return text;
    }
    let (start, end) =
        (text.floor_char_boundary(TEXT_END_BYTES), text.ceil_char_boundary(text.len() - TEXT_END_BYTES));
    format!("{} … ({} bytes cut) … {}", &text[..start], end - start, &text[end..])
}

/// The reducer. Clones share their groups.
#[derive(Clone, Default)]
pub struct RecordFolder(Arc<Mutex<Groups>>);

impl RecordFolder {
    /// Takes the groups, after the read.
    pub fn take(&self) -> Groups {
        std::mem::take(&mut self.0.lock().unwrap_or_else(PoisonError::into_inner))
    }
}

impl Reducer for RecordFolder {
    type Delta = Groups;

    fn absorb(&self, groups: &mut Groups, batch: &Batch) {
        for index in batch.alive().filter(|index| !batch.is_derived_call(*index)) {
            let row = &batch.rows[index];
            if row.flags.has(RowFlags::DAMAGED) {
                continue;
            }

            let origin = &batch.origin(row).origin;
            let server = origin
                .template
                .as_deref()
                .or(origin.counted_as())
                .unwrap_or_else(|| log_name(batch))
                .to_owned();
            let (text, time) = (text_of(&Event { batch, index }), event_time(row).map(Timestamp));
            let (key, level) = (
                (server.clone(), row.level, xxh3_64(cached_mask(&text).as_bytes())),
                row.level.map(Level::as_str),
            );
            let text = shortened(text);
            groups.records += 1;
            groups.add(key, FoldedRecord { count: 1, first: time, last: time, server, level, text });
        }
    }

    fn merge(&self, _lane_total: &mut Groups, groups: &mut Groups) {
        let mut total = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        total.records += std::mem::take(&mut groups.records);
        groups.all.drain().for_each(|(key, row)| total.add(key, row));

        if total.all.len() > MAX_GROUPS {
            let mut all = Vec::from_iter(total.all.drain());
            all.select_nth_unstable_by_key(MAX_GROUPS / 2, |(_, row)| Reverse((row.last, row.count)));
            all.truncate(MAX_GROUPS / 2);
            (total.all, total.has_dropped) = (all.into_iter().collect(), true);
        }
    }
}

impl SummarySink for RecordFolder {}
