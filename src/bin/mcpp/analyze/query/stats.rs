//! `stats`: one row per group, from the accumulators of the stage `aggregate`.
//!
//! Unlike that stage, it has no windows and no late events, keeps keys whole and typed, never folds groups, and has a
//! row for no input if it has no keys.
//!
//! Groups beyond the memory limit are spilled. The sort brings the parts of each group together, so the result is exact.
//! Each hash of `distinct` is a row of its own there, so one group may have any number.
//!
//! A number and its usual spelling as text are one key. The result has the text only if every row has.

use std::io;

use rustc_hash::FxHashMap;
use xxhash_rust::xxh3::xxh3_64;

use super::empty_buckets::Series;
use super::rows::{TextKeys, ValueSource, decode, encode};
use super::sort::write_key;
use super::spill::{CAN_SPILL, SpilledRows, is_full};
use super::{InexactResults, MAX_GROUP_BYTES, QueryError, RowSink};
use mcpp::base::event::{Batch, NO_TIME, Nanos, Value};
use mcpp::base::sorting::SharedSort as _;
use mcpp::base::telemetry::TimeExtent;
use mcpp::base::text::template::write_value;
use mcpp::pipeline::stages::aggregate::{
    Accumulator, AccumulatorKind, AggregateFunction, DistinctCounter, as_number, owned_value,
};
use mcpp::pipeline::stages::aggregator::OwnedValue;
use mcpp::read::Period;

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
    /// Whether the next step gives the same result for any order of the rows.
    pub is_unordered: bool,
}

/// Further groups are spilled, because a larger table is slower than the sort.
const MAX_HELD_GROUPS: usize = 1 << 15;

/// Groups in the order of their arrival. No group has an allocation of its own.
#[derive(Debug, Default)]
struct GroupTable {
    /// The number of each group by the hash of its key. A key whose hash is taken has the next free one.
    numbers: FxHashMap<u64, usize>,
    /// The encoded keys, and the end of each.
    keys: Vec<u8>,
    key_ends: Vec<usize>,
    text_keys: Vec<TextKeys>,
    /// Those of each group in a row.
    accumulators: Vec<Accumulator>,
}

impl GroupTable {
    fn key(&self, number: usize) -> &[u8] {
        &self.keys[number.checked_sub(1).map_or(0, |before| self.key_ends[before])..self.key_ends[number]]
    }

    /// The number of a key's group, or else its free hash.
    #[inline]
    fn find(&self, key: &[u8]) -> Result<usize, u64> {
        let mut hash = xxh3_64(key);
        loop {
            match self.numbers.get(&hash) {
                Some(&number) if self.key(number) == key => return Ok(number),
                Some(_) => hash = hash.wrapping_add(1),
                None => return Err(hash),
            }
        }
    }

    fn add(&mut self, hash: u64, key: &[u8], stats: &Stats) -> usize {
        self.numbers.insert(hash, self.key_ends.len());
        self.keys.extend_from_slice(key);
        self.key_ends.push(self.keys.len());
        self.text_keys.push(TextKeys::MAX);
        self.accumulators.extend(stats.empty_group());
        self.key_ends.len() - 1
    }

    fn group(&mut self, number: usize, stats: &Stats) -> &mut [Accumulator] {
        &mut self.accumulators[number * stats.inputs.len()..][..stats.inputs.len()]
    }

    /// Passes each group with its key to `take`, and empties the table.
    fn drain(
        &mut self,
        stats: &Stats,
        mut take: impl FnMut(&[u8], TextKeys, &mut [Accumulator]) -> Result<(), QueryError>,
    ) -> Result<(), QueryError> {
        let width = stats.inputs.len();
        let mut start = 0;
        let result = self.key_ends.drain(..).enumerate().try_for_each(|(number, end)| {
            take(
                &self.keys[std::mem::replace(&mut start, end)..end],
                self.text_keys[number],
                &mut self.accumulators[number * width..][..width],
            )
        });
        self.numbers.clear();
        self.keys.clear();
        self.text_keys.clear();
        self.accumulators.clear();
        result
    }
}

/// The groups of a batch, or of all.
#[derive(Debug, Default)]
pub(super) struct Groups {
    table: GroupTable,
    /// Estimated bytes of memory. Only merging updates it.
    size: usize,
    /// Parts of groups: the sort key, the encoded keys and their length; and then the accumulators.
    spilled: Option<SpilledRows>,
    /// The times of the first row and of the last.
    times: TimeExtent,
    /// Only merging updates it.
    series: Series,
    /// Values that a function left out because it needs numbers.
    pub not_numbers: u64,
}

impl Stats {
    fn empty_group(&self) -> impl Iterator<Item = Accumulator> {
        self.inputs.iter().map(|(kind, _)| kind.empty())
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
            let mut text_keys = 0;
            for (place, reader) in keys.iter_mut().enumerate() {
                let written = reader.read_key(at);
                let value = canonical(written);
                let was_text = matches!(written, Value::Text(_)) && !matches!(value, Value::Text(_));
                text_keys |= TextKeys::from(was_text).unbounded_shl(place as u32);
                encode(value, &mut key);
            }
            let number = into.table.find(&key).unwrap_or_else(|hash| into.table.add(hash, &key, self));
            into.table.text_keys[number] &= text_keys;
            let group = into.table.group(number, self);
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
                        let is_placed =
                            row.timestamp == NO_TIME || matches!(accumulator, Accumulator::List(_));
                        let order = (row.timestamp, if is_placed { row.position } else { 0 });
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

    /// Whether the order of its input has no effect. Without times, `first`, `last` and `list` follow it.
    pub fn ignores_order(&self) -> bool {
        !self.inputs.iter().any(|(kind, _)| {
            matches!(kind, AccumulatorKind::First | AccumulatorKind::Last | AccumulatorKind::List)
        })
    }

    /// Emits the rows in ascending order of their time buckets, then of their other keys, unless [`Stats::is_unordered`].
    ///
    /// A rate is per second of its bucket. Without buckets it covers `period`, whose open ends are the first and the
    /// last row.
    ///
    /// Notes the functions whose result is not exact in any row.
    pub fn finish(
        &self,
        mut total: Groups,
        period: Period,
        emit: RowSink<'_>,
    ) -> Result<InexactResults, QueryError> {
        total.add_empty_buckets(self, period)?;
        let (first, last) = total.times.0.unzip();
        let range = period.since.or(first).zip(period.until.or(last));
        let whole: Nanos = range.map_or(0, |(since, until)| until.saturating_sub(since));
        let mut row = Vec::new();
        let mut inexact = InexactResults::default();
        self.for_each_group(total, |key, text_keys, group| {
            self.write_row(key, text_keys, group, whole, &mut row);
            for (function, _) in self.functions.iter().filter(|(_, at)| group[*at].is_estimate()) {
                let is_list = function.accumulator == AccumulatorKind::List;
                if is_list { &mut inexact.cut_lists } else { &mut inexact.estimates }
                    .insert(function.name.clone());
            }
            emit(&row)
        })?;
        Ok(inexact)
    }

    fn for_each_group(
        &self,
        mut total: Groups,
        mut emit_group: impl FnMut(&[u8], TextKeys, &[Accumulator]) -> Result<(), QueryError>,
    ) -> Result<(), QueryError> {
        if let Some(mut spilled) = total.spilled {
            let mut scratch = Vec::new();
            total.table.drain(self, |key, text_keys, group| {
                self.spill(key, text_keys, group, &mut scratch, &mut spilled)
            })?;
            return self.merge_spilled(spilled, emit_group);
        }

        let table = &mut total.table;
        if self.keys.is_empty() && table.key_ends.is_empty() {
            table.add(0, &[], self);
        }
        let mut numbers = Vec::from_iter(0..table.key_ends.len());
        numbers.shared_sort_by_key(|number| {
            let mut sort_key = Vec::new();
            self.write_sort_key(table.key(*number), &mut sort_key);
            sort_key
        });
        numbers.into_iter().try_for_each(|number| {
            emit_group(
                table.key(number),
                table.text_keys[number],
                &table.accumulators[number * self.inputs.len()..],
            )
        })
    }

    /// Replaces `row` by a group's values. `whole` is the time that a rate covers without buckets.
    fn write_row(
        &self,
        key: &[u8],
        text_keys: TextKeys,
        group: &[Accumulator],
        whole: Nanos,
        row: &mut Vec<u8>,
    ) {
        let length_of = |(source, key): (&ValueSource, Value<'_>)| match (source, key) {
            (ValueSource::Bucket(_, buckets), Value::Time(start)) => Some(buckets.length_at(start)),
            (ValueSource::Bucket(_, buckets), _) => Some(buckets.length),
            _ => None,
        };
        let length = self.keys.iter().zip(decode(key)).filter_map(length_of).min().unwrap_or(whole);

        row.clear();
        for (place, value) in decode(key).enumerate() {
            if text_keys.unbounded_shr(place as u32) & 1 == 0 {
                encode(value, row);
            } else {
                let mut text = Vec::new();
                write_value(value, &mut text);
                encode(Value::Text(&text), row);
            }
        }
        for (function, at) in &self.functions {
            let result = function.compute(&group[*at], length);
            encode(result.as_ref().map_or(Value::Missing, OwnedValue::as_value), row);
        }
    }

    /// Appends the bytes by which a group is ordered. They end with its key.
    fn write_sort_key(&self, key: &[u8], out: &mut Vec<u8>) {
        if self.is_unordered {
            out.extend(xxh3_64(key).to_be_bytes());
            return out.extend_from_slice(key);
        }

        for wants_buckets in [true, false] {
            let keys = self.keys.iter().zip(decode(key));
            let own = keys.filter(|(source, _)| matches!(source, ValueSource::Bucket(..)) == wants_buckets);
            own.for_each(|(_, value)| write_key(value, false, out));
        }
        out.extend_from_slice(key);
    }

    fn spill(
        &self,
        key: &[u8],
        text_keys: TextKeys,
        group: &[Accumulator],
        row: &mut Vec<u8>,
        spilled: &mut SpilledRows,
    ) -> Result<(), QueryError> {
        row.clear();
        self.write_sort_key(key, row);
        row.extend_from_slice(&(key.len() as u32).to_be_bytes());
        let key_len = row.len();
        for (at, accumulator) in group.iter().enumerate() {
            let Accumulator::Different(DistinctCounter::Exact(hashes)) = accumulator else { continue };
            for hash in hashes {
                encode(Value::Int(at as i64), row);
                encode(Value::Bytes(*hash), row);
                spilled.push(row, key_len)?;
                row.truncate(key_len);
            }
        }

        encode(Value::Bytes(text_keys), row);
        for accumulator in group {
            match accumulator {
                Accumulator::Count(count) => encode(Value::Bytes(*count), row),
                Accumulator::Different(_) => encode(Value::Bytes(0), row),
                other => encode(Value::Json(other.to_json().to_string().as_bytes()), row),
            }
        }
        spilled.push(row, key_len)
    }

    /// Joins the parts of each spilled group.
    fn merge_spilled(
        &self,
        spilled: SpilledRows,
        mut emit: impl FnMut(&[u8], TextKeys, &[Accumulator]) -> Result<(), QueryError>,
    ) -> Result<(), QueryError> {
        let mut emit = |sort_key: &[u8], text_keys: TextKeys, group: &[Accumulator]| {
            let Some((rest, length)) = sort_key.split_last_chunk() else { return Ok(()) };
            emit(&rest[rest.len() - u32::from_be_bytes(*length) as usize..], text_keys, group)
        };
        let damaged = || QueryError::Spill(io::ErrorKind::InvalidData.into());
        let mut open_key = Vec::new();
        let mut last_hash = None;
        let mut text_keys = TextKeys::MAX;
        let mut group = Vec::new();
        let mut size = 0;
        spilled.finish(|sort_key, parts| {
            if sort_key != open_key {
                emit(&open_key, text_keys, &group)?;
                sort_key.clone_into(&mut open_key);
                group.clear();
                group.extend(self.empty_group().map(|empty| match empty {
                    Accumulator::Different(_) => Accumulator::Count(0),
                    other => other,
                }));
                (text_keys, last_hash, size) = (TextKeys::MAX, None, 0);
            }

            let mut parts = decode(parts);
            match parts.next() {
                // Equal hashes are neighbours.
                Some(Value::Int(at)) => {
                    let Some(Value::Bytes(hash)) = parts.next() else { return Err(damaged()) };
                    let Some(Accumulator::Count(count)) = group.get_mut(at as usize) else {
                        return Err(damaged());
                    };
                    *count += u64::from(last_hash.replace((at, hash)) != Some((at, hash)));
                }
                Some(Value::Bytes(theirs)) => {
                    text_keys &= theirs;
                    for (((kind, _), mine), saved) in self.inputs.iter().zip(&mut group).zip(parts) {
                        size += mine.merge_exact(restore(*kind, saved).ok_or_else(damaged)?);
                    }
                }
                _ => return Err(damaged()),
            }
            if size > MAX_GROUP_BYTES.cast_signed() { Err(QueryError::TooManyValues) } else { Ok(()) }
        })?;
        emit(&open_key, text_keys, &group)
    }
}

fn restore(kind: AccumulatorKind, saved: Value<'_>) -> Option<Accumulator> {
    match saved {
        Value::Bytes(count) => Some(Accumulator::Count(count)),
        Value::Json(text) => Accumulator::from_json(kind, &serde_json::from_slice(text).ok()?),
        _ => None,
    }
}

/// Makes 1.0 and "1" the same value as 1.
#[inline(always)]
fn canonical(value: Value<'_>) -> Value<'_> {
    match value {
        Value::Float(n) if n.fract() == 0.0 && n.abs() < 9e15 => Value::Int(n as i64),
        Value::Text(b"true") => Value::Bool(true),
        Value::Text(b"false") => Value::Bool(false),
        Value::Text(text @ [b'0'..=b'9' | b'-', ..]) => spelt_number(text).unwrap_or(value),
        other => other,
    }
}

/// The number that is printed as this text. Other spellings may be ids or versions: `007`, `1.10`, `12e3`.
fn spelt_number(text: &[u8]) -> Option<Value<'_>> {
    let digits = text.strip_prefix(b"-").unwrap_or(text);
    if !digits.iter().all(|byte| byte.is_ascii_digit() || *byte == b'.') {
        return None;
    }

    let text = str::from_utf8(text).ok()?;
    if !digits.contains(&b'.') {
        let is_usual = text == "0" || matches!(digits, [b'1'..=b'9', ..]);
        return is_usual.then(|| text.parse().map_or(Value::Json(text.as_bytes()), Value::Int));
    }
    text.parse::<f64>().ok().filter(|number| number.to_string() == text).map(Value::Float)
}

/// Converts a value for an accumulator: whole text for those that return it, and numbers for the others.
fn to_input(value: Value<'_>, accumulator: &Accumulator) -> Option<OwnedValue> {
    let keeps_text = matches!(
        accumulator,
        Accumulator::First(_) | Accumulator::Last(_) | Accumulator::Often(_) | Accumulator::List(_)
    );
    match value {
        Value::Text(text) if keeps_text => Some(OwnedValue::Text(String::from_utf8_lossy(text).into_owned())),
        Value::Json(text) if keeps_text => Some(OwnedValue::Json(String::from_utf8_lossy(text).into_owned())),
        other => owned_value(other).map(|value| if keeps_text { value } else { as_number(value) }),
    }
}

impl Groups {
    /// Merges a group without rows into each bucket of each series.
    fn add_empty_buckets(&mut self, stats: &Stats, period: Period) -> Result<(), QueryError> {
        let mut empty = Groups::default();
        std::mem::take(&mut self.series).for_each_key(&stats.keys, period, |key, text_keys| {
            if let (Err(_), Err(hash)) = (self.table.find(key), empty.table.find(key)) {
                let number = empty.table.add(hash, key, stats);
                empty.table.text_keys[number] = text_keys;
            }
            if empty.table.key_ends.len() < MAX_HELD_GROUPS { Ok(()) } else { self.merge(stats, &mut empty) }
        })?;
        self.merge(stats, &mut empty)
    }

    /// Moves the groups of `from` into these.
    pub fn merge(&mut self, stats: &Stats, from: &mut Groups) -> Result<(), QueryError> {
        /// The map's entry and spare capacity, and the group's sort key.
        const GROUP_OVERHEAD: usize = 128;
        self.not_numbers += std::mem::take(&mut from.not_numbers);
        self.times.merge(from.times);

        let mut row = Vec::new();
        from.table.drain(stats, |key, text_keys, theirs| {
            let found = self.table.find(key);
            self.series.add(&stats.keys, key, text_keys, found.is_err());
            let number = match found {
                Ok(number) => number,
                Err(_) if self.table.key_ends.len() >= MAX_HELD_GROUPS && *CAN_SPILL => {
                    return stats.spill(
                        key,
                        text_keys,
                        theirs,
                        &mut row,
                        self.spilled.get_or_insert_default(),
                    );
                }
                Err(hash) => {
                    self.size += GROUP_OVERHEAD + 3 * key.len() + size_of_val(theirs);
                    self.table.add(hash, key, stats)
                }
            };
            self.table.text_keys[number] &= text_keys;
            for (mine, theirs) in self.table.group(number, stats).iter_mut().zip(theirs) {
                self.size = self.size.saturating_add_signed(
                    mine.merge_exact(std::mem::replace(theirs, Accumulator::Count(0))),
                );
            }
            Ok(())
        })?;

        if is_full(self.size) {
            self.size = 0;
            self.table.drain(stats, |key, text_keys, group| {
                stats.spill(key, text_keys, group, &mut row, self.spilled.get_or_insert_default())
            })?;
        }
        Ok(())
    }
}
