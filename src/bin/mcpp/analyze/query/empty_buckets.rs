//! The time buckets without records. Without their rows, an outage would look like a steady service.

use rustc_hash::FxHashMap;

use super::QueryError;
use super::rows::{Buckets, ResultRow, TextKeys, ValueSource, decode, encode};
use mcpp::base::event::{Nanos, Value};
use mcpp::base::telemetry::TimeExtent;
use mcpp::base::wording::grouped;
use mcpp::read::Period;

/// Limit on the rows that a `stats` makes for empty buckets.
pub(super) const MAX_EMPTY_ROWS: u64 = 1_000_000;

/// Limit on the bytes of the series, which are in memory together.
const MAX_SERIES_BYTES: usize = 16 << 20;

/// A table shows a longer run of empty rows as one.
const MAX_RUN: usize = 10;

/// The combinations of a `stats`' other keys that occur in any bucket. Each gets a row in every bucket.
#[derive(Debug, Default)]
pub(super) struct Series {
    /// By their encoded keys, with missing buckets.
    all: FxHashMap<Vec<u8>, TextKeys>,
    bytes: usize,
    /// The starts of the first and of the last bucket.
    starts: TimeExtent,
    /// A group that was spilled may count several times.
    groups: u64,
}

/// The shortest buckets among the keys, and their place.
fn shortest(sources: &[ValueSource]) -> Option<(usize, Buckets)> {
    let buckets = sources.iter().enumerate().filter_map(|(at, source)| Some((at, source.buckets()?)));
    buckets.min_by_key(|(_, buckets)| buckets.length)
}

/// Encodes a key with other buckets.
fn moved(sources: &[ValueSource], key: &[u8], time: Option<Nanos>, out: &mut Vec<u8>) {
    out.clear();
    for (source, value) in sources.iter().zip(decode(key)) {
        let start = |buckets: Buckets| time.map_or(Value::Missing, |time| Value::Time(buckets.start(time)));
        encode(source.buckets().map_or(value, start), out);
    }
}

impl Series {
    /// Notes a group.
    pub fn add(&mut self, sources: &[ValueSource], key: &[u8], text_keys: TextKeys, is_new: bool) {
        let Some((place, _)) = shortest(sources).filter(|_| is_new) else { return };
        let Some(Value::Time(start)) = decode(key).nth(place) else { return };
        self.starts.add(start);
        self.groups += 1;
        if self.bytes <= MAX_SERIES_BYTES {
            let mut series = Vec::new();
            moved(sources, key, None, &mut series);
            let size = series.len() + 64;
            *self.all.entry(series).or_insert_with(|| {
                self.bytes += size;
                text_keys
            }) &= text_keys;
        }
    }

    /// Passes the key of each series in each bucket, from the first with a record to the last. A period with both
    /// ends has all of its buckets.
    pub fn for_each_key(
        self,
        sources: &[ValueSource],
        period: Period,
        mut take: impl FnMut(&[u8], TextKeys) -> Result<(), QueryError>,
    ) -> Result<(), QueryError> {
        let Some(((_, buckets), (first, last))) = shortest(sources).zip(self.starts.0) else { return Ok(()) };
        let (first, last) = match period.since.zip(period.until) {
            Some((since, until)) => {
                (first.min(buckets.start(since)), last.max(buckets.start(until.saturating_sub(1))))
            }
            None => (first, last),
        };
        let count = last.abs_diff(first) / buckets.length.unsigned_abs() + 1;
        let empty = count.saturating_mul(self.all.len() as u64).saturating_sub(self.groups);
        if first != last && (empty > MAX_EMPTY_ROWS || self.bytes > MAX_SERIES_BYTES) {
            return Err(QueryError::TooManyEmptyBuckets);
        }

        let next = |start: &Nanos| start.checked_add(buckets.length_at(*start).max(1));
        let mut key = Vec::new();
        for start in
            std::iter::successors(Some(first), next).take_while(|start| first != last && *start <= last)
        {
            for (series, text_keys) in &self.all {
                moved(sources, series, Some(start), &mut key);
                take(&key, *text_keys)?;
            }
        }
        Ok(())
    }
}

/// What a column has in the row of an empty bucket.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum IfEmpty {
    Key,
    Zero,
    Missing,
}

/// Folds the long runs of empty rows in a table.
#[derive(Clone, Debug)]
pub(super) struct EmptyRuns {
    /// The index of the buckets' column.
    column: usize,
    columns: Vec<IfEmpty>,
    /// The encoded first rows of the current run, and its length.
    run: Vec<Vec<u8>>,
    length: u64,
}

impl EmptyRuns {
    pub fn new(column: usize, columns: Vec<IfEmpty>) -> EmptyRuns {
        EmptyRuns { column, columns, run: Vec::new(), length: 0 }
    }

    /// Takes the next row, and returns those to show.
    pub fn push(&mut self, row: ResultRow) -> Vec<ResultRow> {
        let is_empty = |(value, column): (Value<'_>, &IfEmpty)| match column {
            IfEmpty::Key => true,
            IfEmpty::Zero => matches!(value, Value::Int(0) | Value::Float(0.0)),
            IfEmpty::Missing => value == Value::Missing,
        };
        if !row.values().zip(&self.columns).all(is_empty) {
            let mut rows = self.end_run();
            rows.push(row);
            return rows;
        }
        self.length += 1;
        if self.run.len() < MAX_RUN {
            let (bytes, key_len) = row.as_parts();
            self.run.push(bytes[key_len..].to_vec());
        }
        Vec::new()
    }

    /// Returns the rows to show for the current run.
    pub fn end_run(&mut self) -> Vec<ResultRow> {
        let (run, length) = (std::mem::take(&mut self.run), std::mem::take(&mut self.length));
        if length <= MAX_RUN as u64 {
            return Vec::from_iter(run.iter().map(|values| ResultRow::new(&[], values)));
        }

        let (label, mut values) = (format!("… {} empty", grouped(length)), Vec::new());
        for (at, (value, column)) in decode(&run[0]).zip(&self.columns).enumerate() {
            let other = if *column == IfEmpty::Key { Value::Missing } else { value };
            encode(if at == self.column { Value::Text(label.as_bytes()) } else { other }, &mut values);
        }
        vec![ResultRow::new(&[], &values)]
    }
}
