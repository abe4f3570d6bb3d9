//! Histograms with both classic (fixed-bound) and native buckets.
//!
//! * The result is independent of the order of values and of how they are split and merged.
//! * Values are non-negative, so the sum never decreases.
//! * Native buckets follow Prometheus: each is 2^(2^-schema) times as wide as the previous one. They start at schema 3
//!   (9 %), and the resolution is reduced to stay within [`MAX_NATIVE_BUCKETS`].

use std::sync::{Arc, LazyLock};

use serde_json::{Value, json};

use super::ExactSum;

/// Maximum number of native buckets per histogram.
pub const MAX_NATIVE_BUCKETS: usize = 160;

/// The finest resolution of native buckets.
const MAX_SCHEMA: i32 = 3;

/// Upper bound of the zero bucket.
pub const ZERO_THRESHOLD: f64 = 2.938735877055719e-39; // 2^-128, as in Prometheus' own clients

/// The eight bucket boundaries from 0.5 up to 1.
static MANTISSA_BOUNDS: LazyLock<[f64; 8]> =
    LazyLock::new(|| std::array::from_fn(|n| 0.5 * (n as f64 / 8.0).exp2()));

/// Default bounds for call durations in seconds. Real calls take from 0.2 ms to minutes.
pub const DURATION_BOUNDS: &[f64] =
    &[0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0, 30.0, 60.0, 120.0, 300.0];

/// Default bounds for sizes in bytes: from 64 bytes to 1 GiB, each four times the last.
pub const SIZE_BOUNDS: [f64; 13] = {
    let (mut bounds, mut at) = ([0.0; 13], 0);
    while at < bounds.len() {
        bounds[at] = (64u64 << (2 * at)) as f64;
        at += 1;
    }
    bounds
};

/// A histogram with classic and native buckets.
#[derive(Clone, Debug, PartialEq)]
pub struct Histogram {
    bounds: Arc<[f64]>,
    /// One count per bound, plus one for `+Inf`.
    counts: Vec<u64>,
    sum: ExactSum,
    schema: i32,
    zero: u64,
    /// Native buckets as (index, count), sorted by index.
    native: Vec<(i32, u64)>,
    /// Minimum and maximum value, if known.
    range: Option<(f64, f64)>,
}

impl Histogram {
    /// Creates an empty histogram with the given ascending upper bounds.
    pub fn new(bounds: Arc<[f64]>) -> Histogram {
        let counts = vec![0; bounds.len() + 1];
        let (sum, native) = (ExactSum::default(), Vec::new());
        Histogram { bounds, counts, sum, schema: MAX_SCHEMA, zero: 0, native, range: None }
    }

    /// Returns an empty histogram with the same bounds.
    pub fn to_empty(&self) -> Histogram {
        Histogram::new(self.bounds.clone())
    }

    /// The upper bounds.
    pub fn bounds(&self) -> Arc<[f64]> {
        self.bounds.clone()
    }

    /// Records a finite, non-negative value.
    pub fn add_number(&mut self, value: f64) {
        self.sum.add_number(value);
        self.add_to_buckets(value);
    }

    /// Records a non-negative nanosecond duration as seconds.
    pub fn add_nanos(&mut self, ns: i64) {
        self.sum.add_nanos(ns);
        self.add_to_buckets(ns as f64 / 1e9);
    }

    fn add_to_buckets(&mut self, value: f64) {
        self.extend_range((value, value));
        self.counts[self.bounds.partition_point(|bound| *bound < value)] += 1;
        if value <= ZERO_THRESHOLD {
            self.zero += 1;
        } else {
            self.add_native(bucket_index(value, self.schema), 1);
        }
    }

    fn extend_range(&mut self, with: (f64, f64)) {
        self.range = Some(self.range.map_or(with, |(min, max)| (min.min(with.0), max.max(with.1))));
    }

    fn add_native(&mut self, index: i32, count: u64) {
        match self.native.binary_search_by_key(&index, |(number, _)| *number) {
            Ok(at) => self.native[at].1 += count,
            Err(at) => {
                self.native.insert(at, (index, count));
                while self.native.len() > MAX_NATIVE_BUCKETS {
                    self.coarsen();
                }
            }
        }
    }

    /// Halves the resolution by merging adjacent native buckets.
    fn coarsen(&mut self) {
        self.schema -= 1;
        let old = std::mem::take(&mut self.native);
        for (number, count) in old {
            let number = coarser(number);
            match self.native.last_mut() {
                Some((last, sum)) if *last == number => *sum += count,
                _ => self.native.push((number, count)),
            }
        }
    }

    /// Merges and empties `from`, which must have the same bounds.
    pub fn merge(&mut self, from: &mut Histogram) {
        for (mine, theirs) in self.counts.iter_mut().zip(&mut from.counts) {
            *mine += std::mem::take(theirs);
        }
        self.sum.add(std::mem::take(&mut from.sum));
        self.zero += std::mem::take(&mut from.zero);
        if let Some(range) = from.range.take() {
            self.extend_range(range);
        }
        while self.schema > from.schema {
            self.coarsen();
        }
        while from.schema > self.schema {
            from.coarsen();
        }
        for (number, count) in from.native.drain(..) {
            // `add_native` may have reduced the resolution during this loop.
            let number = (self.schema..from.schema).fold(number, |number, _| coarser(number));
            self.add_native(number, count);
        }
        from.schema = MAX_SCHEMA;
    }

    /// The number of values.
    pub fn count(&self) -> u64 {
        self.counts.iter().sum()
    }

    /// The sum of all values.
    pub fn sum(&self) -> f64 {
        self.sum.get()
    }

    /// Estimates quantile `q` (0 to 1) to within half a native bucket: 5 %, or more at reduced resolution. The result
    /// is clamped to the observed range. Returns `None` if the histogram is empty.
    pub fn quantile(&self, q: f64) -> Option<f64> {
        let rank = super::percentiles::nearest_rank(q * 100.0, self.count());
        let mut below = 0;
        let reaches_rank = |(_, count): &(f64, u64)| {
            below += count;
            below >= rank
        };
        self.values().find(reaches_rank).map(|(value, _)| value)
    }

    /// The middle and the count of each native bucket that has values, in ascending order.
    pub fn values(&self) -> impl Iterator<Item = (f64, u64)> + '_ {
        let native = self.native.iter().map(|(number, count)| {
            let value = ((f64::from(*number) - 0.5) * f64::from(-self.schema).exp2()).exp2();
            (self.range.map_or(value, |(min, max)| value.clamp(min, max)), *count)
        });
        (self.zero > 0).then_some((0.0, self.zero)).into_iter().chain(native)
    }

    /// The largest value, if it is known.
    pub fn max(&self) -> Option<f64> {
        self.range.map(|(_, max)| max)
    }

    /// Upper bounds with cumulative counts. The last bound is infinite.
    pub fn buckets(&self) -> impl Iterator<Item = (f64, u64)> + '_ {
        let bounds = self.bounds.iter().copied().chain([f64::INFINITY]);
        bounds.zip(&self.counts).scan(0, |below, (bound, count)| {
            *below += count;
            Some((bound, *below))
        })
    }

    /// The Prometheus schema (resolution) of the native buckets.
    pub fn schema(&self) -> i32 {
        self.schema
    }

    /// The number of values in the zero bucket.
    pub fn zero_count(&self) -> u64 {
        self.zero
    }

    /// Non-empty native buckets, sorted by index.
    pub fn native(&self) -> &[(i32, u64)] {
        &self.native
    }

    /// Serialises the histogram without its bounds.
    pub fn to_json(&self) -> Value {
        let native: Vec<i64> =
            self.native.iter().flat_map(|(number, count)| [i64::from(*number), *count as i64]).collect();
        json!([self.counts, self.sum.to_json(), self.schema, self.zero, native, self.range])
    }

    /// Restores a histogram that was saved with these bounds.
    pub fn from_json(bounds: Arc<[f64]>, saved: &Value) -> Option<Histogram> {
        let list = |value: &Value| value.as_array().map(|all| all.iter().filter_map(Value::as_i64).collect());
        let counts: Vec<i64> = list(&saved[0])?;
        let native: Vec<i64> = list(&saved[4])?;
        // The range is optional in saved state.
        let any = counts.iter().any(|count| *count > 0).then_some((0.0, f64::MAX));
        let histogram = Histogram {
            counts: counts.into_iter().map(|count| count as u64).collect(),
            sum: ExactSum::from_json(&saved[1])?,
            schema: i32::try_from(saved[2].as_i64()?).ok()?,
            zero: saved[3].as_u64()?,
            native: native.as_chunks().0.iter().map(|&[index, count]| (index as i32, count as u64)).collect(),
            range: saved[5][0].as_f64().zip(saved[5][1].as_f64()).or(any),
            bounds,
        };
        (histogram.counts.len() == histogram.bounds.len() + 1).then_some(histogram)
    }
}

/// Returns the native bucket index of a positive value.
fn bucket_index(value: f64, schema: i32) -> i32 {
    // The value is `mantissa` * 2^exponent, with 0.5 <= `mantissa` < 1.
    let bits = value.to_bits();
    let exponent = ((bits >> 52) & 0x7ff) as i32 - 1022;
    let mantissa = f64::from_bits(bits & !(0x7ff << 52) | (1022 << 52));
    let number = MANTISSA_BOUNDS.partition_point(|end| *end < mantissa) as i32 + (exponent - 1) * 8;
    (schema..MAX_SCHEMA).fold(number, |number, _| coarser(number))
}

/// Maps a bucket index to the next lower resolution.
fn coarser(index: i32) -> i32 {
    (index + 1) >> 1
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn histogram_of(values: &[f64]) -> Histogram {
        let mut histogram = Histogram::new(DURATION_BOUNDS.into());
        values.iter().for_each(|value| histogram.add_number(*value));
        histogram
    }

    #[test]
    fn upper_bounds_are_inclusive() {
        let histogram = Histogram::new([1.0, 2.0].into());
        let mut all = histogram.clone();
        for value in [0.0, 1.0, 1.5, 2.0, 2.1] {
            all.add_number(value);
        }
        assert_eq!(all.buckets().collect::<Vec<_>>(), [(1.0, 2), (2.0, 4), (f64::INFINITY, 5)]);
        assert_eq!((all.count(), all.sum(), all.zero_count()), (5, 6.6, 1));
    }

    #[test]
    fn quantiles_are_close() {
        let values: Vec<f64> = (1..=1000).map(|n| f64::from(n) / 1000.0).collect();
        for (share, value) in [(0.5, 0.5), (0.95, 0.95), (0.0, 0.001), (1.0, 1.0)] {
            let found = histogram_of(&values).quantile(share).unwrap();
            assert!((found / value - 1.0).abs() < 0.05, "{share}: {found}");
        }
        assert_eq!(
            (histogram_of(&[]).quantile(0.5), histogram_of(&[0.0, 7.0]).quantile(0.5)),
            (None, Some(0.0))
        );
        // Never outside the observed range.
        assert_eq!(histogram_of(&[2.0; 10]).quantile(0.99), Some(2.0));
    }

    #[test]
    fn native_buckets_match_prometheus() {
        // Bucket n ends at 2^(n/8).
        for (value, number) in
            [(1.0, 0), (1.000001, 1), (1.0905, 1), (1.0906, 2), (2.0, 8), (0.5, -8), (0.9, -1), (1000.0, 80)]
        {
            assert_eq!(bucket_index(value, 3), number, "{value}");
            let end = |number: i32| (f64::from(number) / 8.0).exp2();
            assert!(end(number - 1) < value && value <= end(number) * (1.0 + 1e-12), "{value}");
        }
    }

    #[test]
    fn too_many_buckets_reduce_the_resolution() {
        let values: Vec<f64> = (0..400).map(|n| (f64::from(n) / 8.0).exp2() * 0.99).collect();
        let histogram = histogram_of(&values);
        assert_eq!((histogram.schema(), histogram.count()), (1, 400));
        assert!(histogram.native().len() <= MAX_NATIVE_BUCKETS);
        assert_eq!(histogram.native().iter().map(|(_, count)| count).sum::<u64>(), 400);
    }

    proptest! {
        #[test]
        fn merge_is_independent_of_the_split(
            values in proptest::collection::vec(prop_oneof![0.0..1e-3, 0.0..400.0, 1e-30..1e30, Just(0.0)], 0..400),
            cut in 0usize..400
        ) {
            let cut = cut.min(values.len());
            let (mut first, mut second) = (histogram_of(&values[..cut]), histogram_of(&values[cut..]));
            second.merge(&mut first);
            let all = histogram_of(&values);
            prop_assert_eq!(&second, &all);
            prop_assert_eq!(first, histogram_of(&[]));
            let saved = Histogram::from_json(DURATION_BOUNDS.into(), &all.to_json());
            prop_assert_eq!(saved, Some(all));
        }
    }
}
