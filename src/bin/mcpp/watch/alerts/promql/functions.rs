//! The functions of one value or of one series' samples, and the names of all functions.

use chrono::{DateTime, Datelike, Timelike, Utc};

use super::statistics::Statistic;
use crate::watch::alerts::series_store::{Millis, SampleRun};

/// Maps a value, given the scalar arguments. `None` drops the sample.
pub type ValueFunction = fn(f64, &[f64]) -> Option<f64>;

pub const VALUE_FUNCTIONS: &[(&str, ValueFunction)] = &[
    ("abs", |x, _| Some(x.abs())),
    ("ceil", |x, _| Some(x.ceil())),
    ("floor", |x, _| Some(x.floor())),
    ("round", |x, step| Some(round(x, step.first().copied().unwrap_or(1.0)))),
    ("sgn", |x, _| Some(if x == 0.0 { x } else { x.signum() })),
    ("sqrt", |x, _| Some(x.sqrt())),
    ("exp", |x, _| Some(x.exp())),
    ("ln", |x, _| Some(x.ln())),
    ("log2", |x, _| Some(x.log2())),
    ("log10", |x, _| Some(x.log10())),
    ("clamp", |x, limits| clamp(x, *limits.first()?, *limits.last()?)),
    ("clamp_min", |x, limit| clamp(x, *limit.first()?, f64::INFINITY)),
    ("clamp_max", |x, limit| clamp(x, f64::NEG_INFINITY, *limit.first()?)),
    ("minute", |x, _| Some(date(x)?.minute().into())),
    ("hour", |x, _| Some(date(x)?.hour().into())),
    ("day_of_week", |x, _| Some(date(x)?.weekday().num_days_from_sunday().into())),
    ("day_of_month", |x, _| Some(date(x)?.day().into())),
    ("month", |x, _| Some(date(x)?.month().into())),
    ("year", |x, _| Some(date(x)?.year().into())),
];

pub const RANGE_FUNCTIONS: &[(&str, RangeFunction)] = &[
    ("rate", RangeFunction::Rate),
    ("increase", RangeFunction::Increase),
    ("delta", RangeFunction::Delta),
    ("irate", RangeFunction::InstantRate),
    ("idelta", RangeFunction::InstantDelta),
    ("deriv", RangeFunction::Derivative),
    ("predict_linear", RangeFunction::Prediction),
    ("changes", RangeFunction::Changes),
    ("resets", RangeFunction::Resets),
    ("last_over_time", RangeFunction::Last),
    ("sum_over_time", RangeFunction::Reduce(Statistic::Sum)),
    ("avg_over_time", RangeFunction::Reduce(Statistic::Mean)),
    ("min_over_time", RangeFunction::Reduce(Statistic::Min)),
    ("max_over_time", RangeFunction::Reduce(Statistic::Max)),
    ("count_over_time", RangeFunction::Reduce(Statistic::Count)),
    ("present_over_time", RangeFunction::Reduce(Statistic::Present)),
    ("stdvar_over_time", RangeFunction::Reduce(Statistic::Variance)),
    ("stddev_over_time", RangeFunction::Reduce(Statistic::Deviation)),
    ("quantile_over_time", RangeFunction::Reduce(Statistic::Quantile)),
];

pub const AGGREGATIONS: &[(&str, Statistic)] = &[
    ("sum", Statistic::Sum),
    ("avg", Statistic::Mean),
    ("min", Statistic::Min),
    ("max", Statistic::Max),
    ("count", Statistic::Count),
    ("group", Statistic::Present),
    ("stdvar", Statistic::Variance),
    ("stddev", Statistic::Deviation),
    ("quantile", Statistic::Quantile),
];

/// The functions that the compiler translates one by one.
const SPECIAL_FORMS: &[&str] = &[
    "absent",
    "absent_over_time",
    "bottomk",
    "histogram_quantile",
    "label_join",
    "label_replace",
    "scalar",
    "sort",
    "sort_desc",
    "time",
    "topk",
    "vector",
];

/// The names of all supported functions and aggregations.
pub fn names<'a>() -> impl Iterator<Item = &'a str> {
    (RANGE_FUNCTIONS.iter().map(|entry| entry.0))
        .chain(AGGREGATIONS.iter().map(|entry| entry.0))
        .chain(VALUE_FUNCTIONS.iter().map(|entry| entry.0))
        .chain(SPECIAL_FORMS.iter().copied())
}

/// Looks up a name in one of the tables.
pub fn find<T: Copy>(table: &[(&str, T)], name: &str) -> Option<T> {
    table.iter().find(|entry| entry.0 == name).map(|entry| entry.1)
}

/// Rounds to a multiple of `step`, ties upwards. Dividing by the inverse keeps decimal steps exact.
fn round(value: f64, step: f64) -> f64 {
    (value * step.recip() + 0.5).floor() / step.recip()
}

fn clamp(value: f64, min: f64, max: f64) -> Option<f64> {
    if min.is_nan() || max.is_nan() {
        return Some(f64::NAN);
    }
    (min <= max).then(|| value.clamp(min, max))
}

fn date(seconds: f64) -> Option<DateTime<Utc>> {
    DateTime::from_timestamp(seconds as i64, 0)
}

/// A function of the samples in a range.
#[derive(Clone, Copy, Debug)]
pub enum RangeFunction {
    Rate,
    Increase,
    Delta,
    InstantRate,
    InstantDelta,
    Derivative,
    Prediction,
    Changes,
    Resets,
    Last,
    Reduce(Statistic),
}

impl RangeFunction {
    pub fn min_samples(self) -> usize {
        if matches!(self, Self::Changes | Self::Resets | Self::Last | Self::Reduce(_)) { 1 } else { 2 }
    }

    /// The number of samples that the function reads. Most read one per run.
    pub fn cost(self, range: &SampleRange<'_>) -> usize {
        if matches!(self, Self::Derivative | Self::Prediction) { range.count() } else { range.runs.len() }
    }

    /// The result at the evaluation time `now`; `None` if there are too few samples.
    pub fn apply(self, range: &SampleRange<'_>, parameter: f64, now: Millis) -> Option<f64> {
        if range.count() < self.min_samples() {
            return None;
        }
        Some(match self {
            Self::Rate => range.extrapolate(true, seconds(range.start, range.end))?,
            Self::Increase => range.extrapolate(true, 1.0)?,
            Self::Delta => range.extrapolate(false, 1.0)?,
            Self::InstantRate => {
                let (old, new, elapsed) = range.last_step()?;
                (if new < old { new } else { new - old }) / elapsed
            }
            Self::InstantDelta => range.last_step().map(|(old, new, _)| new - old)?,
            Self::Derivative => range.regression(now).0,
            Self::Prediction => {
                let (slope, current) = range.regression(now);
                current + slope * parameter
            }
            Self::Changes => range.steps().filter(|(old, new)| new != old).count() as f64,
            Self::Resets => range.steps().filter(|(old, new)| new < old).count() as f64,
            Self::Last => range.runs.last()?.value,
            Self::Reduce(statistic) => range.reduce(statistic, parameter),
        })
    }
}

fn seconds(from: Millis, to: Millis) -> f64 {
    to.saturating_sub(from) as f64 / 1000.0
}

/// The samples of one series in `(start, end]`.
pub struct SampleRange<'a> {
    pub runs: Vec<SampleRun<'a>>,
    pub start: Millis,
    pub end: Millis,
}

impl SampleRange<'_> {
    fn count(&self) -> usize {
        self.runs.iter().map(|run| run.times.len()).sum()
    }

    fn samples(&self) -> impl DoubleEndedIterator<Item = (Millis, f64)> {
        self.runs.iter().flat_map(|run| run.times.iter().map(|&time| (time, run.value)))
    }

    /// The values of adjacent runs.
    fn steps(&self) -> impl Iterator<Item = (f64, f64)> {
        self.runs.windows(2).map(|pair| (pair[0].value, pair[1].value))
    }

    /// The last two values and the seconds between them.
    fn last_step(&self) -> Option<(f64, f64, f64)> {
        let mut samples = self.samples();
        let ((to, new), (from, old)) = (samples.next_back()?, samples.next_back()?);
        Some((old, new, seconds(from, to)))
    }

    fn reduce(&self, statistic: Statistic, parameter: f64) -> f64 {
        let values: Vec<_> = self.runs.iter().map(|run| (run.value, run.times.len())).collect();
        statistic.of(&values, parameter)
    }

    /// The change from the first to the last sample, extended to the ends of the range and divided by `divisor`.
    fn extrapolate(&self, is_counter: bool, divisor: f64) -> Option<f64> {
        let ((from, first), (to, last)) = (self.samples().next()?, self.samples().next_back()?);
        let resets = self.steps().filter(|(old, new)| is_counter && new < old);
        let change = resets.fold(last - first, |change, (old, _)| change + old);
        let covered = seconds(from, to);
        let interval = covered / (self.count() - 1) as f64;
        // A longer gap means that the series begins or ends within the range.
        let extension = |gap: f64| if gap < interval * 1.1 { gap } else { interval / 2.0 };
        let mut lead = extension(seconds(self.start, from));
        if is_counter && change > 0.0 && first >= 0.0 {
            // A counter was never below zero.
            lead = lead.min(covered * (first / change));
        }
        Some(change * ((covered + lead + extension(seconds(to, self.end))) / covered / divisor))
    }

    /// The least-squares line: its slope per second and its value at `now`.
    fn regression(&self, now: Millis) -> (f64, f64) {
        let mean_time = self.samples().map(|(time, _)| seconds(now, time)).sum::<f64>() / self.count() as f64;
        let mean_value = self.reduce(Statistic::Mean, 0.0);
        let (mut covariance, mut variance) = (0.0, 0.0);
        for (time, value) in self.samples() {
            let distance = seconds(now, time) - mean_time;
            covariance += distance * (value - mean_value);
            variance += distance * distance;
        }
        let slope = covariance / variance;
        (slope, mean_value - slope * mean_time)
    }
}
