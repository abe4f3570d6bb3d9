//! Values per time bucket, for a period whose length is not known in advance.
//!
//! * Only buckets with a value take memory, so a record of 1970 costs one bucket.
//! * Each step divides the next. A timeline that was coarsened therefore equals one that had the longer step from the
//!   start, and the final step depends only on the set of times.

use mcpp::base::event::{DAY, HOUR, MINUTE, Nanos, SECOND};
use mcpp::mcp::calls::counts::Merge;

/// The bucket lengths up to a day. Longer ones double.
const STEPS: [Nanos; 14] = [
    SECOND / 100,
    SECOND / 10,
    SECOND,
    5 * SECOND,
    15 * SECOND,
    30 * SECOND,
    MINUTE,
    5 * MINUTE,
    15 * MINUTE,
    30 * MINUTE,
    HOUR,
    3 * HOUR,
    6 * HOUR,
    DAY,
];

/// The next longer bucket length; `None` if there is none.
pub fn longer_step(step: Nanos) -> Option<Nanos> {
    STEPS.into_iter().find(|longer| *longer > step).or(step.checked_mul(2))
}

/// Values by the start of their bucket, in ascending order.
#[derive(Debug)]
pub struct Timeline<T> {
    step: Nanos,
    buckets: Vec<(Nanos, T)>,
}

impl<T: Merge> Default for Timeline<T> {
    fn default() -> Self {
        Timeline::new(STEPS[0])
    }
}

impl<T: Merge> Timeline<T> {
    /// Creates an empty timeline with buckets of length `step`.
    pub fn new(step: Nanos) -> Self {
        Timeline { step, buckets: Vec::new() }
    }

    /// The length of a bucket.
    pub fn step(&self) -> Nanos {
        self.step
    }

    /// The buckets that have a value.
    pub fn buckets(&self) -> &[(Nanos, T)] {
        &self.buckets
    }

    /// The number of buckets after the first.
    pub fn extra_buckets(&self) -> usize {
        self.buckets.len().saturating_sub(1)
    }

    /// The value of the bucket that contains `time`, which is added if necessary.
    #[inline]
    pub fn at(&mut self, time: Nanos) -> &mut T {
        // Logs are mostly in order.
        let is_last =
            |(start, _): &(Nanos, T)| *start <= time && time.abs_diff(*start) < self.step.unsigned_abs();
        let at = if self.buckets.last().is_some_and(is_last) {
            self.buckets.len() - 1
        } else {
            let start = bucket_start(time, self.step);
            self.buckets.binary_search_by_key(&start, |(start, _)| *start).unwrap_or_else(|at| {
                self.buckets.insert(at, (start, T::default()));
                at
            })
        };
        &mut self.buckets[at].1
    }

    /// Merges the buckets into those of a longer `step`.
    pub fn coarsen(&mut self, step: Nanos) {
        self.step = step;
        for (start, value) in std::mem::take(&mut self.buckets) {
            self.at(start).merge(value);
        }
    }

    /// Coarsens the timeline until it has at most `limit` buckets.
    pub fn limit(&mut self, limit: usize) {
        while self.buckets.len() > limit
            && let Some(step) = longer_step(self.step)
        {
            self.coarsen(step);
        }
    }
}

/// The number and the extent of some times.
#[derive(Clone, Copy, Debug)]
pub(super) struct TimeSpan {
    pub(super) count: u64,
    pub(super) first: Nanos,
    pub(super) last: Nanos,
}

impl Default for TimeSpan {
    fn default() -> TimeSpan {
        TimeSpan { count: 0, first: Nanos::MAX, last: Nanos::MIN }
    }
}

impl TimeSpan {
    #[inline]
    pub(super) fn add(&mut self, time: Nanos) {
        self.merge(TimeSpan { count: 1, first: time, last: time });
    }

    /// The first and last time, if there are any.
    pub(super) fn ends(&self) -> Option<(Nanos, Nanos)> {
        (self.count > 0).then_some((self.first, self.last))
    }
}

impl Merge for TimeSpan {
    #[inline]
    fn merge(&mut self, other: TimeSpan) {
        self.count += other.count;
        (self.first, self.last) = (self.first.min(other.first), self.last.max(other.last));
    }
}

fn bucket_start(time: Nanos, step: Nanos) -> Nanos {
    // The earliest times share the first bucket whose start is a valid time.
    time.div_euclid(step).max(Nanos::MIN / step) * step
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn limited(times: &[Nanos], after_each: bool) -> (Nanos, Vec<(Nanos, u64)>) {
        let mut timeline = Timeline::<u64>::default();
        for time in times {
            *timeline.at(*time) += 1;
            timeline.limit(if after_each { 8 } else { usize::MAX });
        }
        timeline.limit(8);
        (timeline.step, timeline.buckets)
    }

    #[test]
    fn each_step_divides_the_next() {
        let steps: Vec<_> = std::iter::successors(Some(STEPS[0]), |step| longer_step(*step)).collect();
        assert!(steps.len() > STEPS.len() && steps.windows(2).all(|pair| pair[1] % pair[0] == 0));
    }

    #[test]
    fn distant_times_do_not_coarsen_the_others() {
        let (step, buckets) =
            limited(&[0, 20_000 * DAY, 20_000 * DAY + SECOND, Nanos::MAX, Nanos::MIN + 1], true);
        assert_eq!((step, buckets.len()), (STEPS[0], 5));
    }

    proptest! {
        #[test]
        fn result_depends_only_on_the_set_of_times(mut times in prop::collection::vec(-DAY..9 * DAY, 0..60)) {
            let in_any_order = limited(&times, true);
            times.sort_unstable();
            prop_assert_eq!(in_any_order.1.iter().map(|(_, count)| count).sum::<u64>(), times.len() as u64);
            prop_assert_eq!(in_any_order, limited(&times, false));
        }
    }
}
