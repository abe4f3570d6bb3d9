//! The periods in which a proxy or spans report a container's tool calls, so that its own log must not count them.

use std::ops::Range;

use super::time::Nanos;

/// When a container's tool calls are observed outside its log. A source attaches it to the log's batches.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ObservedElsewhere {
    /// Ranges of engine time. A period that has not ended reaches to [`Nanos::MAX`].
    pub periods: Vec<Range<Nanos>>,
    /// Whether the pipeline still reads an observer, running or not. That partition then reports the coverage.
    pub has_observer: bool,
}

impl ObservedElsewhere {
    /// Whether a record with this engine time is in one of the periods.
    pub fn contains(&self, time: Nanos) -> bool {
        self.periods.iter().any(|period| period.contains(&time))
    }
}
