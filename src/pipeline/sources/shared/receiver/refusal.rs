//! The reasons for which a server refuses a request.

use hyper::header::{ALLOW, HeaderValue, RETRY_AFTER, WWW_AUTHENTICATE};
use hyper::{HeaderMap, StatusCode};

use crate::base::config::units::Size;
use crate::base::telemetry::receive_counters::RECEIVE;

/// A refused request, in HTTP's terms. Each protocol writes it in its own format.
#[derive(Debug)]
pub struct Refusal {
    /// The HTTP status.
    pub status: StatusCode,
    /// The failure and the next step, for the client.
    pub message: String,
}

impl Refusal {
    /// Creates a refusal.
    pub fn new(status: StatusCode, message: impl Into<String>) -> Refusal {
        Refusal { status, message: message.into() }
    }

    /// The body is broken, so repeating the request cannot help.
    pub fn unreadable(message: impl Into<String>) -> Refusal {
        Refusal::new(StatusCode::BAD_REQUEST, message)
    }

    /// The body has more than `limit` bytes.
    pub fn too_large(limit: usize) -> Refusal {
        let message = format!("the body exceeds the limit of {}", Size(limit as u64));
        Refusal::new(StatusCode::PAYLOAD_TOO_LARGE, message)
    }

    /// The connection has ended before its message.
    pub fn unfinished() -> Refusal {
        Refusal::unreadable("it ended in the middle of a message")
    }

    /// A message has begun, but does not end.
    pub fn timed_out() -> Refusal {
        Refusal::new(StatusCode::REQUEST_TIMEOUT, "a message took longer than `timeout` to arrive")
    }

    pub(super) fn busy(message: &str) -> Refusal {
        Refusal::new(StatusCode::TOO_MANY_REQUESTS, message)
    }

    /// The events were not delivered, and the client should repeat them.
    pub fn unavailable(message: &str) -> Refusal {
        Refusal::new(StatusCode::SERVICE_UNAVAILABLE, message)
    }

    /// Seconds after which the client should repeat the request; `None` if it would fail again.
    pub fn retry_after(&self) -> Option<u16> {
        match self.status {
            StatusCode::TOO_MANY_REQUESTS => Some(1),
            StatusCode::SERVICE_UNAVAILABLE => Some(5),
            _ => None,
        }
    }

    /// Adds the headers that belong to the status. `methods` lists the allowed methods.
    pub fn add_headers(&self, headers: &mut HeaderMap, methods: &'static str) {
        if let Some(seconds) = self.retry_after() {
            headers.insert(RETRY_AFTER, seconds.into());
        } else if self.status == StatusCode::UNAUTHORIZED {
            headers.insert(WWW_AUTHENTICATE, HeaderValue::from_static("Bearer"));
        } else if self.status == StatusCode::METHOD_NOT_ALLOWED {
            headers.insert(ALLOW, HeaderValue::from_static(methods));
        }
    }

    /// Adds the request to the counter of its reason.
    pub fn count(&self) {
        match self.status.as_u16() {
            400 | 408 | 415 => RECEIVE.unreadable.add(1),
            401 => RECEIVE.unauthorized.add(1),
            413 => RECEIVE.too_large.add(1),
            429 => RECEIVE.busy.add(1),
            503 => RECEIVE.unacknowledged.add(1),
            _ => {}
        }
    }
}
