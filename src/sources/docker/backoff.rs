//! Capped exponential backoff for requests to the container engine.

use std::hash::{BuildHasher, RandomState};
use std::time::Duration;

/// Upper bounds for the first delay and for all delays.
const INITIAL_DELAY: Duration = Duration::from_millis(200);
const MAX_DELAY: Duration = Duration::from_secs(15);

/// Backoff with full jitter.
#[derive(Debug, Default)]
pub(super) struct Backoff {
    attempts: u32,
}

impl Backoff {
    /// Resets the backoff after a success.
    pub(super) fn reset(&mut self) {
        self.attempts = 0;
    }

    /// The next delay: random, up to a ceiling that doubles with each attempt.
    pub(super) fn next(&mut self) -> Duration {
        let ceiling = INITIAL_DELAY.saturating_mul(1 << self.attempts.min(10)).min(MAX_DELAY);
        self.attempts += 1;
        // Each `RandomState` has different keys.
        let random = RandomState::new().hash_one(self.attempts);
        Duration::from_millis(20) + ceiling.mul_f64(random as f64 / u64::MAX as f64)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn delays_are_capped_and_jittered() {
        let mut backoff = Backoff::default();
        let waits: Vec<Duration> = (0..40).map(|_| backoff.next()).collect();
        assert!(waits[0] <= INITIAL_DELAY + Duration::from_millis(20));
        assert!(waits.iter().all(|wait| *wait <= MAX_DELAY + Duration::from_millis(20)));
        assert!(waits[20..].iter().max() > waits[..2].iter().max());
        assert!(waits[20..].iter().collect::<std::collections::HashSet<_>>().len() > 1);
    }
}
