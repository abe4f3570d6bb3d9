//! The statistics behind aggregations, `*_over_time` and `histogram_quantile`.

use mcpp::base::sorting::SharedSort as _;

/// A value and the number of samples that have it.
pub type Weighted = (f64, usize);

/// A reduction of many values to one.
#[derive(Clone, Copy, Debug)]
pub enum Statistic {
    Sum,
    Mean,
    Min,
    Max,
    Count,
    Present,
    Variance,
    Deviation,
    Quantile,
}

impl Statistic {
    /// Reduces at least one value. Only [`Statistic::Quantile`] uses `parameter`.
    pub fn of(self, values: &[Weighted], parameter: f64) -> f64 {
        let distinct = values.iter().map(|&(value, _)| value);
        match self {
            Statistic::Sum => sum(values, |value| value),
            Statistic::Mean => mean(values),
            Statistic::Min => distinct.fold(f64::NAN, f64::min),
            Statistic::Max => distinct.fold(f64::NAN, f64::max),
            Statistic::Count => count(values),
            Statistic::Present => 1.0,
            Statistic::Variance => variance(values),
            Statistic::Deviation => variance(values).sqrt(),
            Statistic::Quantile => invalid_quantile(parameter).unwrap_or_else(|| quantile(parameter, values)),
        }
    }
}

fn sum(values: &[Weighted], term: impl Fn(f64) -> f64) -> f64 {
    values.iter().map(|&(value, weight)| term(value) * weight as f64).sum()
}

fn count(values: &[Weighted]) -> f64 {
    sum(values, |_| 1.0)
}

fn mean(values: &[Weighted]) -> f64 {
    match values {
        // Rounding must not lift the mean of a constant over a threshold.
        [(first, _), rest @ ..] if rest.iter().all(|(value, _)| value == first) => *first,
        _ => sum(values, |value| value) / count(values),
    }
}

fn variance(values: &[Weighted]) -> f64 {
    let mean = mean(values);
    sum(values, |value| (value - mean).powi(2)) / count(values)
}

/// The result that PromQL defines for a quantile outside 0 to 1.
fn invalid_quantile(q: f64) -> Option<f64> {
    (!(0.0..=1.0).contains(&q)).then_some(q * f64::INFINITY)
}

/// Interpolates between the two nearest ranks. NaN sorts first.
fn quantile(q: f64, values: &[Weighted]) -> f64 {
    let mut sorted = values.to_vec();
    sorted.shared_sort_by(|(a, _), (b, _)| b.is_nan().cmp(&a.is_nan()).then(a.total_cmp(b)));
    let value_at = |rank: usize| {
        let mut seen = 0;
        let found = sorted.iter().find(|(_, weight)| {
            seen += weight;
            seen > rank
        });
        found.or(sorted.last()).map_or(f64::NAN, |&(value, _)| value)
    };
    let rank = q * (count(values) - 1.0);
    value_at(rank as usize) * (1.0 - rank.fract()) + value_at(rank as usize + 1) * rank.fract()
}

/// Estimates a quantile from upper bounds with cumulative counts, assuming an even spread within each bucket.
pub fn bucket_quantile(q: f64, mut buckets: Vec<(f64, f64)>) -> f64 {
    if let Some(result) = invalid_quantile(q) {
        return result;
    }
    buckets.shared_sort_by(|a, b| a.0.total_cmp(&b.0));
    // Extrapolation can give a bucket a lower rate than the one below it.
    let mut total = 0.0;
    for (_, count) in &mut buckets {
        total = count.max(total);
        *count = total;
    }
    let [.., (highest_bound, _), (f64::INFINITY, _)] = buckets[..] else { return f64::NAN };
    if total == 0.0 {
        return f64::NAN;
    }
    let rank = q * total;
    let at = buckets.partition_point(|&(_, count)| count < rank);
    if at + 1 >= buckets.len() {
        return highest_bound;
    }
    let (upper, count) = buckets[at];
    let (lower, below) = match at {
        0 if upper <= 0.0 => return upper,
        0 => (0.0, 0.0),
        _ => buckets[at - 1],
    };
    lower + (upper - lower) * ((rank - below) / (count - below))
}
