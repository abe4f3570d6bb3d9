//! The periods in which a proxy or spans report a container's tool calls, so that its own log must not count them.

use std::ops::Range;

use super::time::Nanos;

/// When a container's tool calls are observed outside its log. A source attaches it to the log's batches.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ObservedElsewhere {
    /// The periods of proxies, in engine time. One that has not ended reaches to [`Nanos::MAX`].
    pub periods: Vec<Range<Nanos>>,
    /// Whether the pipeline still reads a proxy, running or not.
    pub has_proxy: bool,
    /// The start of the first call that a span has reported.
    pub spans_since: Option<Nanos>,
    /// Whether another container of its pod counts the calls. Unlike a proxy, that one may show none.
    pub is_sidecar: bool,
}

impl ObservedElsewhere {
    /// For a container whose pod counts the calls of another.
    pub fn sidecar() -> ObservedElsewhere {
        let always = Nanos::MIN..Nanos::MAX;
        ObservedElsewhere { periods: vec![always], is_sidecar: true, ..ObservedElsewhere::default() }
    }

    /// Whether a proxy reports the calls at this engine time.
    pub fn is_proxied(&self, time: Nanos) -> bool {
        self.periods.iter().any(|period| period.contains(&time))
    }

    /// Whether a proxy or spans report them.
    pub fn contains(&self, time: Nanos) -> bool {
        self.is_proxied(time) || self.spans_since.is_some_and(|since| since <= time)
    }
}
