//! Accumulators: the running state of aggregate functions.
//!
//! * The result does not depend on the order of the values or on how they are split and merged. The exception is the
//!   most frequent values, which may differ above [`MAX_TOP_VALUES`] distinct values.
//! * Memory is bounded for any input.
//! * The methods named `_exact` have no such exception, and leave the bound to their caller.

use std::collections::HashMap;

use serde_json::{Value as Json, json};
use xxhash_rust::xxh3::xxh3_64;

use super::distinct_count::DistinctCounter;
pub use super::event_order::EventOrder;
use super::event_order::{is_before, text};
use super::quantiles::Quantiles;
use super::spread::Spread;
use super::value_list::ValueList;
use crate::base::metrics::ExactSum;
use crate::pipeline::stages::aggregator::OwnedValue;

/// Maximum number of distinct values whose frequencies are exact.
const MAX_TOP_VALUES: usize = 1_000;

/// The key, with the count 0, that marks pruned counts. It keeps the saved form.
const PRUNED_MARK: &str = "\u{0}pruned\u{0}";

/// Bytes that a counted value takes besides its text: its entry, spare entries and the allocator's share.
const COUNT_OVERHEAD: usize = 96;

/// The kind of accumulator that a function needs.
#[expect(missing_docs, reason = "each is named after its accumulator")]
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, strum::VariantArray)]
pub enum AccumulatorKind {
    Count,
    Sum,
    Least,
    Greatest,
    First,
    Last,
    Different,
    Often,
    Percentiles,
    Spread,
    List,
}

/// The running state of an aggregate function.
#[expect(missing_docs, reason = "each is named after its function")]
#[derive(Clone, Debug)]
pub enum Accumulator {
    Count(u64),
    Sum { sum: ExactSum, count: u64, unit: ValueUnit },
    Least(Option<OwnedValue>),
    Greatest(Option<OwnedValue>),
    First(Option<(EventOrder, OwnedValue)>),
    Last(Option<(EventOrder, OwnedValue)>),
    Different(DistinctCounter),
    Often(HashMap<String, u64>),
    Percentiles { values: Quantiles, unit: ValueUnit },
    Spread { spread: Spread, unit: ValueUnit },
    List(ValueList),
}

/// The unit of a number. Mixed units resolve to the greatest variant, which loses no precision.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, serde::Serialize, serde::Deserialize,
)]
pub enum ValueUnit {
    #[default]
    Int,
    Bytes,
    Duration,
    Float,
}

impl AccumulatorKind {
    /// Creates an empty accumulator.
    pub fn empty(self) -> Accumulator {
        match self {
            AccumulatorKind::Count => Accumulator::Count(0),
            AccumulatorKind::Sum => {
                Accumulator::Sum { sum: ExactSum::default(), count: 0, unit: ValueUnit::default() }
            }
            AccumulatorKind::Spread => {
                Accumulator::Spread { spread: Spread::default(), unit: ValueUnit::default() }
            }
            AccumulatorKind::List => Accumulator::List(ValueList::default()),
            AccumulatorKind::Least => Accumulator::Least(None),
            AccumulatorKind::Greatest => Accumulator::Greatest(None),
            AccumulatorKind::First => Accumulator::First(None),
            AccumulatorKind::Last => Accumulator::Last(None),
            AccumulatorKind::Different => Accumulator::Different(DistinctCounter::default()),
            AccumulatorKind::Often => Accumulator::Often(HashMap::new()),
            AccumulatorKind::Percentiles => {
                Accumulator::Percentiles { values: Quantiles::default(), unit: ValueUnit::default() }
            }
        }
    }

    /// Whether the accumulator becomes a sketch, or is cut, for many values.
    pub fn may_estimate(self) -> bool {
        matches!(
            self,
            AccumulatorKind::Different
                | AccumulatorKind::Often
                | AccumulatorKind::Percentiles
                | AccumulatorKind::List
        )
    }

    /// Whether the accumulator needs numeric input.
    pub fn wants_numbers(self) -> bool {
        matches!(
            self,
            AccumulatorKind::Sum
                | AccumulatorKind::Spread
                | AccumulatorKind::Least
                | AccumulatorKind::Greatest
                | AccumulatorKind::Percentiles
        )
    }
}

/// Returns the value as a finite number with its unit.
pub fn number(value: &OwnedValue) -> Option<(f64, ValueUnit)> {
    let (number, unit) = match value {
        OwnedValue::Int(n) => (*n as f64, ValueUnit::Int),
        OwnedValue::Float(n) => (*n, ValueUnit::Float),
        OwnedValue::Duration(ns) => (*ns as f64, ValueUnit::Duration),
        OwnedValue::Bytes(n) => (*n as f64, ValueUnit::Bytes),
        OwnedValue::Time(_) | OwnedValue::Bool(_) | OwnedValue::Text(_) | OwnedValue::Json(_) => return None,
    };
    number.is_finite().then_some((number, unit))
}

/// Compares numbers and times.
fn is_less(a: &OwnedValue, b: &OwnedValue) -> bool {
    match (a, b) {
        (OwnedValue::Int(a), OwnedValue::Int(b))
        | (OwnedValue::Duration(a), OwnedValue::Duration(b))
        | (OwnedValue::Time(a), OwnedValue::Time(b)) => a < b,
        (OwnedValue::Bytes(a), OwnedValue::Bytes(b)) => a < b,
        _ => match (number(a), number(b)) {
            (Some(a), Some(b)) => a < b,
            // A time and a number in one field: the order is arbitrary but deterministic.
            (a, b) => a.is_some() && b.is_none(),
        },
    }
}

impl Accumulator {
    /// Adds a value. Returns `false` if this accumulator cannot use it.
    pub fn add(&mut self, order: EventOrder, value: &OwnedValue) -> bool {
        let is_used = self.add_exact(order, value);
        self.prune();
        is_used
    }

    /// [`Accumulator::add`], keeping the count of every value.
    pub fn add_exact(&mut self, order: EventOrder, value: &OwnedValue) -> bool {
        match self {
            Accumulator::Count(count) => *count += 1,
            Accumulator::Sum { sum, count, unit } => {
                let Some((n, value_unit)) = number(value) else { return false };
                match value {
                    OwnedValue::Duration(ns) => sum.add_nanos(*ns),
                    _ => sum.add_number(n),
                }
                *count += 1;
                *unit = value_unit.max(*unit);
            }
            Accumulator::Least(least) => {
                if number(value).is_none() && !matches!(value, OwnedValue::Time(_)) {
                    return false;
                }
                if least.as_ref().is_none_or(|least| is_less(value, least)) {
                    *least = Some(value.clone());
                }
            }
            Accumulator::Greatest(greatest) => {
                if number(value).is_none() && !matches!(value, OwnedValue::Time(_)) {
                    return false;
                }
                if greatest.as_ref().is_none_or(|greatest| is_less(greatest, value)) {
                    *greatest = Some(value.clone());
                }
            }
            Accumulator::First(first) => {
                if first.as_ref().is_none_or(|first| is_before((order, value), (first.0, &first.1))) {
                    *first = Some((order, value.clone()));
                }
            }
            Accumulator::Last(last) => {
                if last.as_ref().is_none_or(|last| is_before((last.0, &last.1), (order, value))) {
                    *last = Some((order, value.clone()));
                }
            }
            Accumulator::Spread { spread, unit } => {
                let Some((n, value_unit)) = number(value) else { return false };
                spread.add(n);
                *unit = value_unit.max(*unit);
            }
            Accumulator::List(list) => list.add(order, value),
            Accumulator::Different(different) => different.add(xxh3_64(text(value).as_bytes())),
            Accumulator::Often(counts) => *counts.entry(text(value)).or_default() += 1,
            Accumulator::Percentiles { values, unit } => {
                let Some((n, value_unit)) = number(value) else { return false };
                values.add(n);
                *unit = value_unit.max(*unit);
            }
        }
        true
    }

    /// Merges another accumulator into this one.
    pub fn merge(&mut self, from: Accumulator) {
        self.merge_exact(from);
        self.prune();
    }

    /// [`Accumulator::merge`], keeping the count of every value. Returns the growth in bytes of memory.
    pub fn merge_exact(&mut self, from: Accumulator) -> isize {
        let (before, mut new_counts) = (self.heap_size(), 0);
        match (&mut *self, from) {
            (Accumulator::Count(mine), Accumulator::Count(theirs)) => *mine += theirs,
            (
                Accumulator::Sum { sum, count, unit },
                Accumulator::Sum { sum: more, count: others, unit: of },
            ) => {
                sum.add(more);
                *count += others;
                *unit = of.max(*unit);
            }
            (
                mine @ (Accumulator::Least(_) | Accumulator::Greatest(_)),
                Accumulator::Least(Some(value)) | Accumulator::Greatest(Some(value)),
            ) => {
                mine.add((0, 0), &value);
            }
            (
                mine @ (Accumulator::First(_) | Accumulator::Last(_)),
                Accumulator::First(Some((at, value))) | Accumulator::Last(Some((at, value))),
            ) => {
                mine.add(at, &value);
            }
            (Accumulator::Spread { spread, unit }, Accumulator::Spread { spread: more, unit: of }) => {
                spread.merge(more);
                *unit = of.max(*unit);
            }
            (Accumulator::List(mine), Accumulator::List(theirs)) => mine.merge(&theirs),
            (Accumulator::Different(mine), Accumulator::Different(theirs)) => mine.merge(theirs),
            (Accumulator::Often(mine), Accumulator::Often(theirs)) => {
                for (text, count) in theirs {
                    let size = text.len() + COUNT_OVERHEAD;
                    *mine.entry(text).or_insert_with(|| {
                        new_counts += size;
                        0
                    }) += count;
                }
            }
            (
                Accumulator::Percentiles { values, unit },
                Accumulator::Percentiles { values: more, unit: of },
            ) => {
                values.merge(more);
                *unit = of.max(*unit);
            }
            _ => {}
        }
        (self.heap_size() + new_counts).cast_signed() - before.cast_signed()
    }

    /// Bytes on the heap, without the counts of values, which would take long to add up.
    fn heap_size(&self) -> usize {
        match self {
            Accumulator::First(Some((_, value))) | Accumulator::Last(Some((_, value))) => match value {
                OwnedValue::Text(text) | OwnedValue::Json(text) => text.len(),
                _ => 0,
            },
            Accumulator::Different(different) => different.heap_size(),
            Accumulator::List(list) => list.heap_size(),
            Accumulator::Percentiles { values, .. } => values.heap_size(),
            _ => 0,
        }
    }

    fn prune(&mut self) {
        match self {
            Accumulator::Often(counts) => prune(counts),
            Accumulator::Different(different) => different.prune(),
            _ => {}
        }
    }

    /// Whether it has given up its exact values for a sketch, or has left some out.
    pub fn is_estimate(&self) -> bool {
        match self {
            Accumulator::Different(different) => matches!(different, DistinctCounter::Sketch(_)),
            Accumulator::Percentiles { values, .. } => values.is_estimate(),
            Accumulator::List(list) => list.is_cut(),
            Accumulator::Often(counts) => counts.contains_key(PRUNED_MARK),
            _ => false,
        }
    }

    /// Serializes the accumulator for the checkpoint.
    pub fn to_json(&self) -> Json {
        match self {
            Accumulator::Count(count) => json!(count),
            Accumulator::Sum { sum, count, unit } => json!([sum.to_json(), count, unit]),
            Accumulator::Least(value) | Accumulator::Greatest(value) => json!(value),
            Accumulator::First(value) | Accumulator::Last(value) => json!(value),
            Accumulator::Spread { spread, unit } => json!([spread, unit]),
            Accumulator::List(list) => json!(list),
            Accumulator::Different(different) => different.to_json(),
            Accumulator::Often(counts) => {
                let mut counts: Vec<_> = counts.iter().collect();
                counts.sort_unstable();
                json!(counts)
            }
            Accumulator::Percentiles { values, unit } => json!([values.to_json(), unit]),
        }
    }

    /// Restores a saved accumulator of the given kind.
    pub fn from_json(kind: AccumulatorKind, saved: &Json) -> Option<Accumulator> {
        fn read<T: serde::de::DeserializeOwned>(saved: &Json) -> Option<T> {
            T::deserialize(saved).ok()
        }
        Some(match kind {
            AccumulatorKind::Count => Accumulator::Count(saved.as_u64()?),
            AccumulatorKind::Sum => Accumulator::Sum {
                sum: ExactSum::from_json(&saved[0])?,
                count: saved[1].as_u64()?,
                unit: read(&saved[2])?,
            },
            AccumulatorKind::Spread => {
                Accumulator::Spread { spread: read(&saved[0])?, unit: read(&saved[1])? }
            }
            AccumulatorKind::List => Accumulator::List(read(saved)?),
            AccumulatorKind::Least => Accumulator::Least(read(saved)?),
            AccumulatorKind::Greatest => Accumulator::Greatest(read(saved)?),
            AccumulatorKind::First => Accumulator::First(read(saved)?),
            AccumulatorKind::Last => Accumulator::Last(read(saved)?),
            AccumulatorKind::Different => Accumulator::Different(DistinctCounter::from_json(saved)?),
            AccumulatorKind::Often => {
                Accumulator::Often(read::<Vec<(String, u64)>>(saved)?.into_iter().collect())
            }
            AccumulatorKind::Percentiles => {
                Accumulator::Percentiles { values: Quantiles::from_json(&saved[0])?, unit: read(&saved[1])? }
            }
        })
    }
}

/// Converts a number to a value of the given unit.
pub fn in_unit(number: f64, unit: ValueUnit) -> OwnedValue {
    match unit {
        ValueUnit::Duration => OwnedValue::Duration(number.round() as i64),
        ValueUnit::Bytes => OwnedValue::Bytes(number.round() as u64),
        ValueUnit::Int if number.fract() == 0.0 && number.abs() < 9e15 => OwnedValue::Int(number as i64),
        ValueUnit::Int | ValueUnit::Float => OwnedValue::Float(number),
    }
}

/// Returns the most frequent values and their counts as an array of objects.
pub fn top_values(counts: &HashMap<String, u64>, limit: usize) -> OwnedValue {
    let mut counts: Vec<_> = counts.iter().filter(|(_, count)| **count > 0).collect();
    counts.sort_unstable_by(|a, b| b.1.cmp(a.1).then(a.0.cmp(b.0)));
    let one = |(value, count): &(&String, &u64)| format!("{{\"value\":{},\"count\":{count}}}", json!(value));
    OwnedValue::Json(format!("[{}]", counts.iter().take(limit).map(one).collect::<Vec<_>>().join(",")))
}

/// Misra-Gries pruning: at twice the limit, subtracts the count of the first value beyond the limit from all counts.
/// The remaining counts are too low by at most that amount.
fn prune(counts: &mut HashMap<String, u64>) {
    if counts.len() < 2 * MAX_TOP_VALUES {
        return;
    }
    let mut all: Vec<u64> = counts.values().copied().collect();
    all.sort_unstable_by(|a, b| b.cmp(a));
    let less = all[MAX_TOP_VALUES];
    counts.retain(|_, count| {
        *count = count.saturating_sub(less);
        *count > 0
    });
    counts.entry(PRUNED_MARK.to_owned()).or_default();
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use strum::VariantArray;

    fn accumulate(kind: AccumulatorKind, values: &[(i64, OwnedValue)], from: usize) -> Accumulator {
        let mut cell = kind.empty();
        for (at, (time, value)) in values.iter().enumerate() {
            cell.add((*time, (from + at) as u64), value);
        }
        cell
    }

    fn value() -> impl Strategy<Value = (i64, OwnedValue)> {
        let value = prop_oneof![
            any::<i32>().prop_map(|n| OwnedValue::Int(n.into())),
            (-1e6..1e6).prop_map(OwnedValue::Float),
            (0..1i64 << 40).prop_map(OwnedValue::Duration),
            "[a-e]{0,2}".prop_map(OwnedValue::Text),
        ];
        (0..5i64, value)
    }

    proptest! {
        #[test]
        fn result_does_not_depend_on_how_values_are_split(
            values in proptest::collection::vec(value(), 0..60), cut in 0usize..60
        ) {
            let cut = cut.min(values.len());
            for &keep in AccumulatorKind::VARIANTS {
                let all = accumulate(keep, &values, 0);
                let (first, mut second) = (accumulate(keep, &values[..cut], 0), accumulate(keep, &values[cut..], cut));
                second.merge(first);
                // The moments have rounding errors, and a test of their own.
                if keep != AccumulatorKind::Spread {
                    prop_assert_eq!(second.to_json(), all.to_json());
                }
                let saved = Accumulator::from_json(keep, &all.to_json()).unwrap();
                prop_assert_eq!(saved.to_json(), all.to_json());
            }
        }
    }

    #[test]
    fn most_frequent_values_are_found_at_any_cardinality() {
        let mut cell = AccumulatorKind::Often.empty();
        for n in 0..50_000 {
            let text = if n % 10 == 0 { "often".to_owned() } else { format!("rare {n}") };
            cell.add((0, 0), &OwnedValue::Text(text));
        }
        let Accumulator::Often(counts) = &cell else { panic!() };
        assert!(counts.len() <= 2 * MAX_TOP_VALUES && cell.is_estimate());
        let OwnedValue::Json(top) = top_values(counts, 1) else { panic!() };
        let top: Json = serde_json::from_str(&top).unwrap();
        assert_eq!(top[0]["value"], "often");
        let count = top[0]["count"].as_u64().unwrap();
        assert!((4_900..=5_000).contains(&count), "{count}");
    }

    #[test]
    fn numbers_keep_their_unit() {
        let durations = [(0, OwnedValue::Duration(1_500_000)), (1, OwnedValue::Duration(500_000))];
        let Accumulator::Sum { sum, unit, .. } = accumulate(AccumulatorKind::Sum, &durations, 0) else {
            panic!()
        };
        assert_eq!((sum.get(), unit), (0.002, ValueUnit::Duration));
        let Accumulator::Percentiles { values, unit } =
            accumulate(AccumulatorKind::Percentiles, &durations, 0)
        else {
            panic!()
        };
        assert_eq!((values.percentile(95.0), unit), (Some(1_500_000.0), ValueUnit::Duration));
        let Accumulator::Percentiles { values, unit } =
            accumulate(AccumulatorKind::Percentiles, &[(0, OwnedValue::Float(0.25))], 0)
        else {
            panic!()
        };
        assert_eq!((values.median(), unit), (Some(0.25), ValueUnit::Float));
        // Only numbers are accepted.
        assert!(!AccumulatorKind::Sum.empty().add((0, 0), &OwnedValue::Text("x".into())));
        assert!(!AccumulatorKind::Sum.empty().add((0, 0), &OwnedValue::Float(f64::NAN)));
    }
}
