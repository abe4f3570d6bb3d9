//! Decides when a failing container is restarted.
//!
//! * A restart needs two polls that show the failure, with the pause between them.
//! * The count is saved before the restart, so a kill of mcpp cannot exceed the limit.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use mcpp::base::event::{MINUTE, Nanos, nanos};

/// Doubling does not raise a pause above this.
const MAX_DELAY: Nanos = 5 * MINUTE;
/// Time without a failure after which the count starts again.
const RECOVERY: Nanos = 10 * MINUTE;

/// The restarts of one container.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub struct RestartBudget {
    /// The restarts since the last recovery.
    pub used: u32,
    /// Whether the container failed again after its last permitted restart.
    pub is_exhausted: bool,
    /// When that was decided.
    #[serde(default)]
    pub exhausted_at: Option<Nanos>,
    due: Option<Nanos>,
    last_failure: Nanos,
}

impl RestartBudget {
    /// Applies the result of a poll that began at `polled_at`, and returns whether to restart. `delay` is the
    /// pause before the first of `max` restarts.
    pub fn update(
        &mut self,
        is_failing: bool,
        polled_at: Nanos,
        now: Nanos,
        delay: Duration,
        max: u32,
    ) -> bool {
        if !is_failing {
            self.due = None;
            if now - self.last_failure >= RECOVERY {
                *self = RestartBudget::default();
            }
            return false;
        }
        self.last_failure = now;
        let (first, has_more) = (nanos(delay), self.used < max);
        let doubled = first.saturating_mul(1 << self.used.min(30)).min(MAX_DELAY.max(first));
        if polled_at <= *self.due.get_or_insert(if has_more { now + doubled } else { now }) {
            return false;
        }
        self.due = None;
        self.exhausted_at = self.exhausted_at.or(Some(now)).filter(|_| !has_more);
        self.is_exhausted = !has_more;
        self.used += u32::from(has_more);
        has_more
    }

    /// Follows a clock that was set back.
    pub fn rewind(&mut self, by: Nanos) {
        self.due = self.due.map(|time| time - by);
        self.last_failure -= by;
    }
}
