//! Request rate limit: a token bucket with a burst of one second's worth.

use std::sync::Mutex;
use std::time::Instant;

/// A token bucket.
#[derive(Debug)]
pub(super) struct RateLimit {
    per_second: f64,
    tokens: Mutex<(f64, Instant)>,
}

impl RateLimit {
    /// A full bucket.
    pub(super) fn new(per_second: u32, now: Instant) -> RateLimit {
        let per_second = f64::from(per_second.max(1));
        RateLimit { per_second, tokens: Mutex::new((per_second, now)) }
    }

    /// Takes a token if one is available.
    pub(super) fn try_acquire(&self, now: Instant) -> bool {
        let mut left = self.tokens.lock().unwrap_or_else(|e| e.into_inner());
        let since = now.saturating_duration_since(left.1).as_secs_f64();
        *left = ((left.0 + since * self.per_second).min(self.per_second), now);
        if left.0 < 1.0 {
            return false;
        }
        left.0 -= 1.0;
        true
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn refills_at_the_configured_rate() {
        let start = Instant::now();
        let rate = RateLimit::new(2, start);
        let requested = |ms| rate.try_acquire(start + Duration::from_millis(ms));
        assert_eq!([0, 0, 0, 400, 600, 601].map(requested), [true, true, false, false, true, false]);
        assert_eq!([9000, 9000, 9000].map(requested), [true, true, false]);
    }
}
