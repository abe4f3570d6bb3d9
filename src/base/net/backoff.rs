//! Retry delays: capped exponential backoff with full jitter, so that clients do not all retry at once.

use std::hash::{BuildHasher as _, RandomState};
use std::time::Duration;

/// The delay after `failures` consecutive failures: random, up to a ceiling that doubles from `initial` to `max`.
pub fn full_jitter(initial: Duration, max: Duration, failures: u32) -> Duration {
    let ceiling = initial.saturating_mul(1 << failures.saturating_sub(1).min(20)).min(max);
    let nanos = u64::try_from(ceiling.as_nanos()).unwrap_or(u64::MAX);
    // Each `RandomState` has different keys.
    Duration::from_nanos(RandomState::new().hash_one(failures) % nanos.saturating_add(1))
}

/// Delays between attempts to reach the container engine.
#[derive(Debug, Default)]
pub struct Backoff {
    failures: u32,
}

impl Backoff {
    /// Resets the backoff after a success.
    pub fn reset(&mut self) {
        self.failures = 0;
    }

    /// Counts a failure and returns the delay before the next attempt, from 20 ms to 15 s.
    pub fn next_delay(&mut self) -> Duration {
        self.failures = self.failures.saturating_add(1);
        Duration::from_millis(20)
            + full_jitter(Duration::from_millis(200), Duration::from_secs(15), self.failures)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn delays_cover_the_range_up_to_a_doubling_ceiling() {
        let ms = Duration::from_millis;
        for (failures, ceiling) in [(1, 100), (2, 200), (5, 1_600), (30, 30_000), (u32::MAX, 30_000)] {
            let mut delays: Vec<_> = (0..1000).map(|_| full_jitter(ms(100), ms(30_000), failures)).collect();
            delays.sort();
            assert!(delays[0] < ms(ceiling / 10), "{failures}");
            assert!((ms(ceiling * 9 / 10)..=ms(ceiling)).contains(&delays[999]), "{failures}");
        }
    }

    #[test]
    fn success_resets_the_backoff() {
        let mut backoff = Backoff::default();
        assert!((0..40).any(|_| backoff.next_delay() > Duration::from_secs(1)));
        backoff.reset();
        assert!(backoff.next_delay() <= Duration::from_millis(220));
    }
}
