//! The recent samples that alert conditions read.
//!
//! * A metric stores its scrape times once, and each series only the changes of its value. Idle series therefore cost
//!   neither memory nor evaluation time as their history grows.
//! * A series is stale from the first scrape that lacks it.
//! * Series and samples are limited. Past a limit the store refuses new series or shortens the largest history.
//!
//! The store reads no clock and performs no I/O.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use serde_with::{As, Same};

use super::alert::Labels;
use super::label_set::LabelSet;
use mcpp::base::event::Nanos;
use mcpp::base::metrics::text_format::format_bound;
use mcpp::base::metrics::{MetricFamily, MetricType, MetricValue, MetricsSnapshot};
use mcpp::base::sorting::IntoMap as _;

const MAX_SERIES: usize = 200_000;

/// Limit on the scrape times and value changes of all metrics, which take up to 24 bytes each.
const MAX_ENTRIES: usize = 2_000_000;

/// How long to keep the samples of each series name, such as `x_bucket`.
pub type Retention = BTreeMap<String, Duration>;

/// Milliseconds since the Unix epoch, the resolution of Prometheus.
pub(super) type Millis = i64;

pub(super) fn to_millis(time: Nanos) -> Millis {
    time.div_euclid(1_000_000)
}

/// The time `duration` before `time`.
pub(super) fn before(time: Millis, duration: Duration) -> Millis {
    time.saturating_sub(duration.as_millis().try_into().unwrap_or(Millis::MAX))
}

/// Samples by series name and labels.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct SeriesStore {
    metrics: BTreeMap<String, MetricHistory>,
    #[serde(skip)]
    truncated: bool,
}

impl SeriesStore {
    /// Selects the names to store, and drops all others. The retention is not saved, so call this after loading too.
    pub fn set_retention(&mut self, retention: Retention) {
        self.metrics.retain(|name, _| retention.contains_key(name));
        for (name, duration) in retention {
            self.metrics.entry(name).or_default().retention = duration;
        }
    }

    /// Records a scrape of the families in `snapshot`, replacing their samples from `time` on.
    ///
    /// A histogram becomes `_bucket`, `_sum` and `_count`. A value that is not finite counts as missing.
    pub fn append(&mut self, time: Nanos, snapshot: &MetricsSnapshot) {
        for family in &snapshot.families {
            self.append_family(to_millis(time), family, false);
        }
    }

    /// Like [`append`](Self::append), for counters that the caller has counted from zero: a new series gets the
    /// value 0 at the previous scrape, so that `increase` includes its first increment.
    pub fn append_from_zero(&mut self, time: Nanos, snapshot: &MetricsSnapshot) {
        for family in &snapshot.families {
            self.append_family(to_millis(time), family, family.kind != MetricType::Gauge);
        }
    }

    /// Adds the result of a recording rule to the scrape of `name` at `time`, which other rules may have begun.
    pub fn record(&mut self, time: Nanos, name: &str, samples: Vec<(Labels, f64)>) {
        let time = to_millis(time);
        let earlier =
            self.series(name).filter_map(|one| Some((one.labels.clone(), one.latest(time - 1, time)?)));
        let values = earlier.chain(samples.into_iter().map(|(labels, value)| (labels.into(), value)));
        self.append_series(time, name, values.filter(|(_, value)| value.is_finite()).into_map(), false);
    }

    /// The number of series, including stale ones that still have samples.
    pub fn series_count(&self) -> usize {
        self.metrics.values().map(|metric| metric.series.len()).sum()
    }

    /// Whether a limit has cost data since the store was created or loaded.
    pub fn is_truncated(&self) -> bool {
        self.truncated
    }

    /// The series of a name, sorted by labels.
    pub(super) fn series(&self, name: &str) -> impl Iterator<Item = StoredSeries<'_>> {
        self.metrics.get(name).into_iter().flat_map(|metric| {
            metric.series.iter().map(|(labels, changes)| StoredSeries {
                labels,
                scrapes: &metric.scrapes,
                changes,
            })
        })
    }

    fn append_family(&mut self, time: Millis, family: &MetricFamily, from_zero: bool) {
        for suffix in family.kind.suffixes() {
            let name = format!("{}{suffix}", family.name);
            if self.metrics.contains_key(&name) {
                self.append_series(time, &name, flatten(family, suffix), from_zero);
            }
        }
    }

    fn append_series(&mut self, time: Millis, name: &str, values: BTreeMap<LabelSet, f64>, from_zero: bool) {
        let room = MAX_SERIES.saturating_sub(self.series_count());
        let Some(metric) = self.metrics.get_mut(name) else { return };
        metric.append(time, values, from_zero, room);
        self.truncated |= metric.refused_series;
        self.shrink_to(MAX_ENTRIES);
    }

    /// Drops the oldest quarter of the largest history until at most `limit` entries remain.
    fn shrink_to(&mut self, limit: usize) {
        while self.metrics.values().map(|metric| metric.entries).sum::<usize>() > limit {
            let histories = self.metrics.values_mut().filter(|metric| metric.scrapes.len() > 1);
            let Some(largest) = histories.max_by_key(|metric| metric.entries) else { return };
            largest.expire(largest.scrapes.len().div_ceil(4));
            self.truncated = true;
        }
    }
}

/// The values of the series whose name is the family's name plus `suffix`.
fn flatten(family: &MetricFamily, suffix: &str) -> BTreeMap<LabelSet, f64> {
    let mut values = Vec::new();
    for series in &family.series {
        let labels = LabelSet::new(&series.labels);
        match (&series.value, suffix) {
            (MetricValue::Number(number), _) => values.push((labels, *number)),
            (MetricValue::Histogram(histogram), "_sum") => values.push((labels, histogram.sum())),
            (MetricValue::Histogram(histogram), "_count") => values.push((labels, histogram.count() as f64)),
            (MetricValue::Histogram(histogram), _) => {
                values.extend(histogram.buckets().map(|(bound, count)| {
                    let mut labels = labels.clone();
                    labels.set("le", format_bound(bound));
                    (labels, count as f64)
                }))
            }
        }
    }
    values.into_iter().filter(|(_, value)| value.is_finite()).into_map()
}

/// The value of a series from a scrape on; `None` marks it stale.
type ValueChange = (Millis, Option<f64>);

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
struct MetricHistory {
    /// Ascending.
    scrapes: Vec<Millis>,
    #[serde(with = "As::<Vec<(Same, Same)>>")]
    series: BTreeMap<LabelSet, Vec<ValueChange>>,
    /// Whether the last scrape had more new series than there was room for.
    refused_series: bool,
    /// The number of scrapes and changes, as of the last scrape.
    #[serde(skip)]
    entries: usize,
    #[serde(skip)]
    retention: Duration,
}

impl MetricHistory {
    /// Records a scrape, with at most `room` new series.
    fn append(&mut self, time: Millis, mut values: BTreeMap<LabelSet, f64>, from_zero: bool, room: usize) {
        self.scrapes.truncate(self.scrapes.partition_point(|&scrape| scrape < time));
        for (labels, changes) in &mut self.series {
            changes.truncate(changes.partition_point(|&(since, _)| since < time));
            let value = values.remove(labels);
            if changes.last().and_then(|&(_, last)| last) != value {
                changes.push((time, value));
            }
        }
        // A series that the previous scrape refused did not start at zero then.
        let previous = self.scrapes.last().filter(|_| from_zero && !self.refused_series);
        let zero = previous.map(|&previous| (previous, Some(0.0)));
        self.refused_series = values.len() > room;
        for (labels, value) in values.into_iter().take(room) {
            self.series.insert(labels, zero.into_iter().chain([(time, Some(value))]).collect());
        }
        self.scrapes.push(time);
        let oldest = before(time, self.retention);
        self.expire(self.scrapes.partition_point(|&scrape| scrape < oldest));
    }

    /// Drops the oldest `count` scrapes, and the series that have no later sample.
    fn expire(&mut self, count: usize) {
        self.scrapes.drain(..count);
        let oldest = self.scrapes.first().copied().unwrap_or(Millis::MAX);
        self.series.retain(|_, changes| {
            changes.drain(..index_at(changes, oldest));
            changes.shrink_to(changes.len() * 2);
            changes.iter().any(|(_, value)| value.is_some())
        });
        self.entries = self.scrapes.len() + self.series.values().map(Vec::len).sum::<usize>();
    }
}

/// The index of the change in effect at `time`, or 0 if all are later.
fn index_at(changes: &[ValueChange], time: Millis) -> usize {
    changes.partition_point(|&(since, _)| since <= time).saturating_sub(1)
}

/// Consecutive samples with the same value.
#[derive(Clone, Copy, Debug)]
pub(super) struct SampleRun<'a> {
    /// Never empty.
    pub times: &'a [Millis],
    pub value: f64,
}

/// A view of one series.
pub(super) struct StoredSeries<'a> {
    pub labels: &'a LabelSet,
    scrapes: &'a [Millis],
    changes: &'a [ValueChange],
}

impl<'a> StoredSeries<'a> {
    /// The value at the last scrape in `(start, end]`, unless the series was stale then.
    pub fn latest(&self, start: Millis, end: Millis) -> Option<f64> {
        let time = *self.scrapes_in(start, end).last()?;
        self.changes.get(index_at(self.changes, time)).filter(|&&(since, _)| since <= time)?.1
    }

    /// The samples in `(start, end]`, oldest first.
    pub fn runs(&self, start: Millis, end: Millis) -> Vec<SampleRun<'a>> {
        let mut scrapes = self.scrapes_in(start, end);
        let mut runs = Vec::new();
        for &(since, value) in self.changes.iter().take(index_at(self.changes, end) + 1).rev() {
            let (earlier, times) = scrapes.split_at(scrapes.partition_point(|&scrape| scrape < since));
            runs.extend(value.filter(|_| !times.is_empty()).map(|value| SampleRun { times, value }));
            if earlier.is_empty() {
                break;
            }
            scrapes = earlier;
        }
        runs.reverse();
        runs
    }

    fn scrapes_in(&self, start: Millis, end: Millis) -> &'a [Millis] {
        let until_end = &self.scrapes[..self.scrapes.partition_point(|&scrape| scrape <= end)];
        &until_end[until_end.partition_point(|&scrape| scrape <= start)..]
    }
}

#[cfg(test)]
pub(super) mod tests;
