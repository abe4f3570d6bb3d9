//! Series tables: one row of metric values per combination of label values.
//!
//! * The result does not depend on the order of merging.
//! * Cardinality is bounded: at the limit, new label values are counted in one overflow row labelled [`OTHER`].

use std::sync::Arc;

use rustc_hash::FxHashMap;
use serde::Serialize;
use serde_json::value::to_raw_value;
use serde_json::{Value, json};

use crate::base::event::Nanos;
use crate::base::metrics::{ExactSum, Exemplar, Histogram};
use crate::base::text::json_yaml::object;
use crate::mcp::calls::counts::OTHER;

/// Terminates each label value in a key. It never occurs in UTF-8.
pub const TERMINATOR: u8 = 0xff;

/// The value of one metric in a row.
#[derive(Clone, Debug, PartialEq)]
pub enum SeriesValue {
    /// A counter's sum.
    Sum(ExactSum),
    /// A gauge's latest value and its time.
    Last(Option<(Nanos, f64)>),
    /// A histogram.
    Values(Option<Box<Histogram>>),
}

impl SeriesValue {
    /// Whether nothing was counted here.
    pub(super) fn is_empty(&self) -> bool {
        match self {
            SeriesValue::Sum(sum) => sum.is_zero(),
            SeriesValue::Last(last) => last.is_none(),
            SeriesValue::Values(values) => values.as_ref().is_none_or(|values| values.count() == 0),
        }
    }

    fn merge(&mut self, from: &mut SeriesValue) {
        match (self, from) {
            (SeriesValue::Sum(mine), SeriesValue::Sum(theirs)) => mine.add(std::mem::take(theirs)),
            (SeriesValue::Last(mine), SeriesValue::Last(theirs)) => {
                if let Some(theirs) = theirs.take() {
                    set_last(mine, theirs);
                }
            }
            (SeriesValue::Values(mine), SeriesValue::Values(Some(theirs))) if theirs.count() > 0 => {
                mine.get_or_insert_with(|| Box::new(theirs.to_empty())).merge(theirs);
            }
            _ => {}
        }
    }
}

/// Keeps the later value. On equal times the greater one wins, so order does not matter.
pub fn set_last(last: &mut Option<(Nanos, f64)>, new: (Nanos, f64)) {
    let later = |old: &mut (Nanos, f64)| (new.0, new.1) >= (old.0, old.1);
    if last.as_mut().is_none_or(later) {
        *last = Some(new);
    }
}

/// The metric values for one combination of label values.
#[derive(Debug)]
pub struct SeriesRow {
    /// The label values, each followed by [`TERMINATOR`].
    pub key: Arc<[u8]>,
    /// One for each metric of the table.
    pub cells: Vec<SeriesValue>,
    /// A sample event that identifies a request.
    pub exemplar: Option<Arc<Exemplar>>,
    /// Number of values added since the row was last drained.
    pub added: u64,
    /// Cached index of this row in the table that it was last merged into.
    target_index: usize,
}

/// The series rows of one label set.
#[derive(Debug, Default)]
pub struct SeriesTable {
    /// The rows, in insertion order.
    pub rows: Vec<SeriesRow>,
    index: FxHashMap<Arc<[u8]>, usize>,
    /// Rows changed since the table was last drained.
    touched: Vec<usize>,
    /// Number of values counted in the overflow row.
    pub overflowed: u64,
}

impl SeriesTable {
    /// Caps the timestamp of every gauge at `now`.
    pub fn clamp_gauge_times(&mut self, now: Nanos) {
        for cell in self.rows.iter_mut().flat_map(|row| &mut row.cells) {
            if let SeriesValue::Last(Some((time, _))) = cell {
                *time = (*time).min(now);
            }
        }
    }

    /// Returns the index of the row for `key`, creating it if missing.
    pub fn find_or_insert(&mut self, key: &[u8], empty: &[SeriesValue]) -> usize {
        match self.index.get(key) {
            Some(at) => *at,
            None => self.push(key.into(), empty.to_vec()),
        }
    }

    /// Returns the row at this index and records that one value is being added.
    pub fn touch(&mut self, at: usize) -> &mut SeriesRow {
        let row = &mut self.rows[at];
        if row.added == 0 {
            self.touched.push(at);
        }
        row.added += 1;
        row
    }

    /// Appends a new row.
    fn push(&mut self, key: Arc<[u8]>, cells: Vec<SeriesValue>) -> usize {
        let at = self.rows.len();
        self.rows.push(SeriesRow { key: key.clone(), cells, exemplar: None, added: 0, target_index: 0 });
        self.index.insert(key, at);
        at
    }

    /// Merges `from` into this table and drains it. Its rows stay allocated for the next batch, unless there are more
    /// than `max_reused`.
    pub fn merge(
        &mut self,
        from: &mut SeriesTable,
        empty: &[SeriesValue],
        max_series: usize,
        max_reused: usize,
    ) {
        self.overflowed += std::mem::take(&mut from.overflowed);
        for at in from.touched.drain(..) {
            let theirs = &mut from.rows[at];
            let target = match self.rows.get(theirs.target_index) {
                Some(mine) if mine.key == theirs.key => theirs.target_index,
                _ => match self.index.get(&theirs.key) {
                    Some(at) => *at,
                    None if self.rows.len() >= max_series => {
                        let overflow = overflow_key(&theirs.key);
                        if theirs.key != overflow {
                            self.overflowed += theirs.added;
                        }
                        self.find_or_insert(&overflow, empty)
                    }
                    None => self.push(theirs.key.clone(), empty.to_vec()),
                },
            };
            theirs.target_index = target;
            let mine = &mut self.rows[target];
            if mine.added == 0 {
                self.touched.push(target);
            }
            mine.added += std::mem::take(&mut theirs.added);
            for (mine, theirs) in mine.cells.iter_mut().zip(&mut theirs.cells) {
                mine.merge(theirs);
            }
            if let Some(theirs) = &theirs.exemplar
                && mine.exemplar.as_ref().is_none_or(|mine| mine.time <= theirs.time)
            {
                mine.exemplar = Some(theirs.clone());
            }
        }
        if from.rows.len() > max_reused {
            *from = SeriesTable::default();
        }
    }

    /// Removes the rows that fail `keep` and returns whether there were any.
    pub fn retain(&mut self, keep: impl Fn(&[u8]) -> bool) -> bool {
        let before = self.rows.len();
        self.rows.retain(|row| keep(&row.key));
        if self.rows.len() == before {
            return false;
        }
        self.index = self.rows.iter().enumerate().map(|(at, row)| (row.key.clone(), at)).collect();
        self.touched.clear();
        self.rows.iter_mut().for_each(|row| row.added = 0);
        true
    }

    /// Serializes the table for the checkpoint, with the number of `refused` values. Each row becomes text at once, which
    /// takes a tenth of the memory.
    pub fn to_json(&self, refused: u64) -> impl Serialize + use<> {
        let line = |line: &SeriesRow| {
            let values: Vec<&str> = values(&line.key).collect();
            let cells: Vec<Value> = line.cells.iter().map(cell_to_json).collect();
            to_raw_value(&(values, cells)).expect("rows are JSON")
        };
        object! { over: self.overflowed, refused: refused, lines: Vec::from_iter(self.rows.iter().map(line)) }
    }

    /// Restores a table that was saved with the same metrics.
    pub fn from_json(saved: &Value, empty: &[SeriesValue]) -> Option<SeriesTable> {
        let mut table = SeriesTable { overflowed: saved["over"].as_u64()?, ..SeriesTable::default() };
        for line in saved["lines"].as_array()? {
            let mut key = Vec::new();
            for value in line[0].as_array()? {
                key.extend_from_slice(value.as_str()?.as_bytes());
                key.push(TERMINATOR);
            }
            // A metric that was added to a group starts at 0.
            let saved = line[1].as_array().filter(|cells| !cells.is_empty())?;
            let restore = |(at, empty): (usize, &SeriesValue)| {
                saved.get(at).map_or(Some(empty.clone()), |cell| cell_from_json(cell, empty))
            };
            table.push(key.into(), empty.iter().enumerate().map(restore).collect::<Option<_>>()?);
        }
        Some(table)
    }
}

/// Splits a key into its label values. An empty key has none.
pub fn values(key: &[u8]) -> impl Iterator<Item = &str> {
    let values = key.split_inclusive(|b| *b == TERMINATOR);
    values.map(|value| {
        std::str::from_utf8(value.strip_suffix(&[TERMINATOR]).unwrap_or(value)).unwrap_or_default()
    })
}

/// Returns the overflow key with as many labels as `like`.
fn overflow_key(like: &[u8]) -> Arc<[u8]> {
    let labels = like.iter().filter(|b| **b == TERMINATOR).count();
    let mut key = Vec::new();
    for _ in 0..labels {
        key.extend_from_slice(OTHER.as_bytes());
        key.push(TERMINATOR);
    }
    key.into()
}

fn cell_to_json(cell: &SeriesValue) -> Value {
    match cell {
        SeriesValue::Sum(sum) => sum.to_json(),
        SeriesValue::Last(last) => json!(last),
        SeriesValue::Values(values) => values.as_ref().map_or(Value::Null, |values| values.to_json()),
    }
}

fn cell_from_json(saved: &Value, empty: &SeriesValue) -> Option<SeriesValue> {
    Some(match empty {
        SeriesValue::Sum(_) => SeriesValue::Sum(ExactSum::from_json(saved)?),
        SeriesValue::Last(_) => SeriesValue::Last(serde_json::from_value(saved.clone()).ok()?),
        SeriesValue::Values(_) if saved.is_null() => SeriesValue::Values(None),
        SeriesValue::Values(empty) => {
            SeriesValue::Values(Some(Box::new(Histogram::from_json(empty.as_ref()?.bounds(), saved)?)))
        }
    })
}
