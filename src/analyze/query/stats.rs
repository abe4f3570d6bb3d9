//! `stats`: one row per group, from the accumulators of the stage `aggregate`.
//!
//! Unlike that stage, it has no windows and no late events, keeps keys whole and typed, never folds groups, and has a
//! row for no input if it has no keys.

use std::collections::hash_map::Entry;

use rustc_hash::FxHashMap;
use xxhash_rust::xxh3::xxh3_64;

use super::rows::{ResultRow, ValueSource, decode, encode};
use super::sort::write_key;
use super::{MAX_MEMORY, QueryError};
use crate::event::{Batch, NO_TIME, Nanos, Value};
use crate::reading::Period;
use crate::stages::aggregate::{Accumulator, AccumulatorKind, AggregateFunction, as_number, owned_value};
use crate::stages::aggregator::OwnedValue;
use crate::telemetry::TimeExtent;

/// A `stats` step. Its rows have the keys, then the functions.
#[derive(Debug, Default)]
pub(super) struct Stats {
    pub keys: Vec<ValueSource>,
    /// The accumulators of each group, with their inputs; `None` counts rows.
    pub inputs: Vec<(AccumulatorKind, Option<ValueSource>)>,
    /// Each function with the index of its accumulator.
    pub functions: Vec<(AggregateFunction, usize)>,
    /// The times of the rows, if a rate needs their range.
    pub time: Option<ValueSource>,
}

/// Groups by their encoded keys.
#[derive(Debug, Default)]
pub(super) struct Groups {
    groups: FxHashMap<Box<[u8]>, Box<[Accumulator]>>,
    /// Estimated bytes of memory. Only merging updates it.
    size: usize,
    /// The times of the first row and of the last.
    times: TimeExtent,
    /// Values that a function left out because it needs numbers.
    pub not_numbers: u64,
}

impl Stats {
    fn empty_group(&self) -> Box<[Accumulator]> {
        self.inputs.iter().map(|(kind, _)| kind.empty()).collect()
    }

    /// Adds rows of a batch to their groups.
    pub fn absorb(&self, batch: &Batch, rows: impl Iterator<Item = usize>, into: &mut Groups) {
        let mut keys: Vec<_> = self.keys.iter().map(|key| key.reader(batch)).collect();
        let inputs = self.inputs.iter().map(|(_, input)| input.as_ref().map(|input| input.reader(batch)));
        let (mut inputs, mut time) =
            (Vec::from_iter(inputs), self.time.as_ref().map(|time| time.reader(batch)));
        let (mut key, mut scratch) = (Vec::new(), Vec::new());
        for at in rows {
            key.clear();
            keys.iter_mut().for_each(|reader| encode(canonical(reader.read(at)), &mut key));
            let group = match into.groups.get_mut(key.as_slice()) {
                Some(group) => group,
                None => into.groups.entry(key.as_slice().into()).or_insert(self.empty_group()),
            };
            for (accumulator, input) in group.iter_mut().zip(&mut inputs) {
                match (accumulator, input.as_mut().map_or(Value::Bool(true), |input| input.read(at))) {
                    (_, Value::Missing)
                    | (Accumulator::Count(_), Value::Bool(false) | Value::Text(b"false")) => {}
                    (Accumulator::Count(count), _) => *count += 1,
                    (Accumulator::Different(different), value) => {
                        scratch.clear();
                        encode(canonical(value), &mut scratch);
                        different.add(xxh3_64(&scratch));
                    }
                    (accumulator, value) => {
                        // Equal times are decided by value, so that the order of the records has no effect.
                        let row = &batch.rows[at];
                        let order = (row.timestamp, if row.timestamp == NO_TIME { row.position } else { 0 });
                        let value = to_input(value, accumulator);
                        into.not_numbers +=
                            u64::from(!value.is_some_and(|value| accumulator.add_exact(order, &value)));
                    }
                }
            }
            if let Some(Value::Time(time)) = time.as_mut().map(|time| time.read(at)) {
                into.times.add(time);
            }
        }
    }

    /// The rows in ascending order of their time buckets, then of their other keys.
    ///
    /// A rate is per second of its bucket. Without buckets it covers `period`, whose open ends are the first and the
    /// last row.
    pub fn finish(&self, mut total: Groups, period: Period) -> Vec<ResultRow> {
        let bucket = |at: usize| match self.keys[at] {
            ValueSource::Bucket(_, buckets) => Some(buckets),
            _ => None,
        };
        let (first, last) = total.times.0.unzip();
        let range = period.since.or(first).zip(period.until.or(last));
        let whole: Nanos = range.map_or(0, |(since, until)| until.saturating_sub(since));
        let mut key_order: Vec<usize> = (0..self.keys.len()).collect();
        key_order.sort_by_key(|at| bucket(*at).is_none());
        if self.keys.is_empty() && total.groups.is_empty() {
            total.groups.insert(Box::default(), self.empty_group());
        }
        let to_row = |(key, group): (Box<[u8]>, Box<[Accumulator]>)| {
            let (keys, mut sort_key, mut values) = (Vec::from_iter(decode(&key)), Vec::new(), key.to_vec());
            key_order.iter().for_each(|at| write_key(keys[*at], false, &mut sort_key));
            let length_of = |(at, key): (usize, &Value<'_>)| {
                bucket(at).map(|buckets| {
                    if let Value::Time(start) = key { buckets.length_at(*start) } else { buckets.length }
                })
            };
            let length = keys.iter().enumerate().filter_map(length_of).min().unwrap_or(whole);
            for (function, at) in &self.functions {
                let result = function.compute(&group[*at], length);
                encode(result.as_ref().map_or(Value::Missing, OwnedValue::as_value), &mut values);
            }
            ResultRow::new(&sort_key, &values)
        };
        let mut rows: Vec<ResultRow> = total.groups.into_iter().map(to_row).collect();
        rows.sort_unstable();
        rows
    }
}

/// Makes 1.0 the same value as 1.
#[inline(always)]
fn canonical(value: Value<'_>) -> Value<'_> {
    match value {
        Value::Float(n) if n.fract() == 0.0 && n.abs() < 9e15 => Value::Int(n as i64),
        other => other,
    }
}

/// Converts a value for an accumulator: whole text for those that return it, and numbers for the others.
fn to_input(value: Value<'_>, accumulator: &Accumulator) -> Option<OwnedValue> {
    let keeps_text =
        matches!(accumulator, Accumulator::First(_) | Accumulator::Last(_) | Accumulator::Often(_));
    match value {
        Value::Text(text) if keeps_text => Some(OwnedValue::Text(String::from_utf8_lossy(text).into_owned())),
        Value::Json(text) if keeps_text => Some(OwnedValue::Json(String::from_utf8_lossy(text).into_owned())),
        other => owned_value(other).map(|value| if keeps_text { value } else { as_number(value) }),
    }
}

impl Groups {
    /// Moves the groups of `from` into these.
    pub fn merge(&mut self, stats: &Stats, from: &mut Groups) -> Result<(), QueryError> {
        /// The map's entry and spare capacity, the allocator's share, and the row that the group becomes.
        const GROUP_OVERHEAD: usize = 128;
        self.not_numbers += std::mem::take(&mut from.not_numbers);
        self.times.merge(from.times);
        for (key, theirs) in from.groups.drain() {
            let group = match self.groups.entry(key) {
                Entry::Occupied(group) => group.into_mut(),
                Entry::Vacant(vacant) => {
                    self.size += GROUP_OVERHEAD + 2 * vacant.key().len() + size_of_val(&*theirs);
                    vacant.insert(stats.empty_group())
                }
            };
            for (mine, theirs) in group.iter_mut().zip(theirs) {
                self.size = self.size.saturating_add_signed(mine.merge_exact(theirs));
            }
        }
        if self.size > MAX_MEMORY { Err(QueryError::TooManyGroups(self.groups.len())) } else { Ok(()) }
    }
}
