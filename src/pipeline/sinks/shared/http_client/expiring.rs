//! Caches credentials that expire.
//!
//! * They are renewed after half of their lifetime. If that fails, they stay in use until they expire.
//! * Concurrent requests share one renewal.
//! * Times are on the wall clock, which unlike the monotonic one advances while the machine sleeps.

use std::sync::atomic::{AtomicBool, Ordering};

use crate::base::event::{MINUTE, Nanos, SECOND, unix_now};

/// How often credentials without a known lifetime are read again.
pub(super) const UNDATED_RENEWAL: Nanos = 5 * MINUTE;

/// The delay after a failed renewal.
const RETRY_DELAY: Nanos = 30 * SECOND;

/// Credentials with their time of expiry, if it is known.
pub(super) struct Issued<T> {
    pub value: T,
    pub expires_at: Option<Nanos>,
}

/// The current credentials of one client.
pub(super) struct Expiring<T> {
    /// The credentials and when to renew them.
    cached: tokio::sync::Mutex<Option<(Issued<T>, Nanos)>>,
    was_refused: AtomicBool,
}

impl<T> Default for Expiring<T> {
    fn default() -> Self {
        Expiring { cached: tokio::sync::Mutex::new(None), was_refused: AtomicBool::new(false) }
    }
}

impl<T: Clone> Expiring<T> {
    /// Valid credentials. `fetch` runs only if new ones are due.
    pub async fn get(&self, fetch: impl Future<Output = Result<Issued<T>, String>>) -> Result<T, String> {
        self.get_at(unix_now, fetch).await
    }

    async fn get_at(
        &self,
        clock: impl Fn() -> Nanos,
        fetch: impl Future<Output = Result<Issued<T>, String>>,
    ) -> Result<T, String> {
        let mut cached = self.cached.lock().await;
        let (now, was_refused) = (clock(), self.was_refused.swap(false, Ordering::Relaxed));
        cached.take_if(|(issued, _)| was_refused || issued.expires_at.is_some_and(|end| end <= now));
        match &mut *cached {
            Some((issued, renew_at)) if now < *renew_at => return Ok(issued.value.clone()),
            // Set before the renewal, which the request's timeout may cancel.
            Some((_, renew_at)) => *renew_at = now + RETRY_DELAY,
            None => {}
        }
        match (fetch.await, &*cached) {
            (Ok(issued), _) => {
                let delay = issued.expires_at.map_or(UNDATED_RENEWAL, |end| end.saturating_sub(now) / 2);
                Ok(cached.insert((issued, now + delay)).0.value.clone())
            }
            (Err(reason), Some((issued, _))) => {
                tracing::warn!("{reason}; the earlier credentials stay in use until they expire");
                Ok(issued.value.clone())
            }
            (Err(reason), None) => Err(reason),
        }
    }

    /// Discards credentials that the destination has refused.
    pub fn discard(&self) {
        self.was_refused.store(true, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn credentials_are_renewed_early_and_outlast_a_failed_renewal() {
        let cache = Expiring::default();
        // Each value is the minute in which it was issued for an hour.
        let get = async |minute: i64, is_up: bool| {
            let issued = Issued { value: minute, expires_at: Some((minute + 60) * MINUTE) };
            let fetched = is_up.then_some(issued).ok_or_else(String::new);
            cache.get_at(|| minute * MINUTE, std::future::ready(fetched)).await.ok()
        };
        for (minute, is_up, expected) in [
            (0, true, Some(0)),
            (29, true, Some(0)),
            (30, true, Some(30)),
            (89, false, Some(30)),
            (90, false, None),
            (91, true, Some(91)),
        ] {
            assert_eq!(get(minute, is_up).await, expected, "minute {minute}");
        }
        cache.discard();
        assert_eq!(get(92, true).await, Some(92));
    }
}
