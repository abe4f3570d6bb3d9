//! Decides whether and when a request is repeated. It performs no I/O and has no clock.
//!
//! As in client-go, these are a dropped connection, and 429 or 5xx with `Retry-After`. A gateway's 429 may lack that header,
//! and is repeated too.

use std::time::Duration;

use hyper::header::RETRY_AFTER;
use hyper::{HeaderMap, StatusCode};

/// Limits for one request.
const MAX_RETRIES: u32 = 10;
const MAX_TOTAL_DELAY: Duration = Duration::from_secs(120);

/// The delay if the server names none.
const DEFAULT_DELAY: Duration = Duration::from_secs(1);

/// The repetitions of one request so far.
#[derive(Default)]
pub(super) struct Retries {
    count: u32,
    waited: Duration,
}

impl Retries {
    /// The delay before the next attempt; `None` if this response is final.
    pub(super) fn after_response(&mut self, status: StatusCode, headers: &HeaderMap) -> Option<Duration> {
        let named = headers.get(RETRY_AFTER).and_then(|value| value.to_str().ok()?.parse().ok());
        let named = named.map(Duration::from_secs);
        match status {
            StatusCode::TOO_MANY_REQUESTS => self.spend(named.unwrap_or(DEFAULT_DELAY)),
            _ if status.is_server_error() => self.spend(named?),
            _ => None,
        }
    }

    /// The delay before the next attempt; `None` if this error is final.
    pub(super) fn after_error(&mut self, error: &(dyn std::error::Error + 'static)) -> Option<Duration> {
        use std::io::ErrorKind::{ConnectionReset, UnexpectedEof};

        let is_dropped = std::iter::successors(Some(error), |error| error.source()).any(|cause| {
            let kind = cause.downcast_ref().map(std::io::Error::kind);
            matches!(kind, Some(ConnectionReset | UnexpectedEof))
                || cause.downcast_ref().is_some_and(hyper::Error::is_incomplete_message)
        });
        if is_dropped { self.spend(DEFAULT_DELAY) } else { None }
    }

    fn spend(&mut self, delay: Duration) -> Option<Duration> {
        self.count += 1;
        self.waited = self.waited.saturating_add(delay);
        (self.count <= MAX_RETRIES && self.waited <= MAX_TOTAL_DELAY).then_some(delay)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_busy_server_is_asked_again_and_not_for_ever() {
        for (status, header, seconds) in [
            (429, "2", &[2; 10][..]),
            (429, "", &[1; 10]),
            (503, "50", &[50, 50]),
            (429, "18446744073709551615", &[]),
            (503, "", &[]),
            (403, "1", &[]),
            (200, "1", &[]),
        ] {
            let status = StatusCode::from_u16(status).unwrap();
            let headers = HeaderMap::from_iter([(RETRY_AFTER, header.parse().unwrap())]);
            let mut retries = Retries::default();

            let delays = std::iter::from_fn(|| retries.after_response(status, &headers));
            assert_eq!(Vec::from_iter(delays.map(|delay| delay.as_secs())), seconds, "{status} {header}");
        }
    }
}
