//! Retains copies of late events for the sink that receives them.
//!
//! * Lateness is known only when an event's delta is added to the total, after its batch was freed. A delta therefore
//!   copies the events whose windows may have closed by then.
//! * Each delta starts with a *bound*. While the delta is in flight, no window that ends after the bound may close, so
//!   every late event has been copied.
//! * The bound is ahead of the watermark, so it delays no window when logs are read in real time.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use crate::base::event::{NO_TIME, Nanos, SECOND};

/// How far a bound is ahead of the watermark. A delta is added after a second or two.
const BOUND_LEAD: Nanos = 3 * SECOND;

/// Windows that end up to this time may close before the current delta is added.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct LatenessBound(Nanos);

impl LatenessBound {
    /// Whether a window that closes at the given time may close before the event is added.
    pub fn may_miss(&self, closes_at: Nanos) -> bool {
        closes_at <= self.0
    }
}

/// The bounds held by in-flight deltas, newest last.
#[derive(Debug)]
pub struct LatenessBounds(Mutex<VecDeque<Arc<LatenessBound>>>);

impl Default for LatenessBounds {
    fn default() -> LatenessBounds {
        LatenessBounds(Mutex::new([Arc::new(LatenessBound(NO_TIME))].into()))
    }
}

impl LatenessBounds {
    fn lock(&self) -> MutexGuard<'_, VecDeque<Arc<LatenessBound>>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Resets the bounds to `closed`, the time up to which windows have closed.
    pub fn start(&self, closed: Nanos) {
        *self.lock() = [Arc::new(LatenessBound(closed))].into();
    }

    /// Returns the current bound. The caller holds it until its delta is added.
    pub fn newest(&self) -> Arc<LatenessBound> {
        self.lock().back().expect("there is always at least one bound").clone()
    }

    /// Returns the time up to which windows may close, at most `wanted`, and creates the next bound.
    pub fn advance(&self, wanted: Nanos) -> Nanos {
        let mut bounds = self.lock();
        // Only the newest bound can gain new holders.
        while bounds.len() > 1 && Arc::strong_count(&bounds[0]) == 1 {
            bounds.pop_front();
        }
        let limit = bounds[0].0;
        let next = LatenessBound(wanted.saturating_add(BOUND_LEAD));
        if bounds.back().is_none_or(|last| **last < next) {
            bounds.push_back(Arc::new(next));
        }
        wanted.min(limit)
    }
}

/// Returns the earlier of two bounds.
pub fn min_bound(a: Option<Arc<LatenessBound>>, b: Option<Arc<LatenessBound>>) -> Option<Arc<LatenessBound>> {
    match (a, b) {
        (Some(a), Some(b)) => Some(a.min(b)),
        (a, b) => a.or(b),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_window_closes_past_the_bound_of_an_in_flight_delta() {
        let lines = LatenessBounds::default();
        let old = lines.newest();
        assert_eq!(lines.advance(10), NO_TIME);
        let new = lines.newest();
        assert!(new.may_miss(10 + BOUND_LEAD) && !new.may_miss(11 + BOUND_LEAD) && !old.may_miss(10));
        assert_eq!(lines.advance(20), NO_TIME);
        drop(min_bound(Some(new), Some(old)));
        assert_eq!(lines.advance(30), 30);
        let held = lines.newest();
        assert_eq!(lines.advance(100 * SECOND), 30 + BOUND_LEAD);
        drop(held);
        assert_eq!(lines.advance(100 * SECOND), 100 * SECOND);
    }
}
