//! Process-wide counters for sources that receive events over HTTP.

use std::sync::LazyLock;

use super::Counter;

/// Request counters, summed over all sources.
#[derive(Debug, Default)]
pub struct ReceiveCounters {
    /// Requests received.
    pub requests: Counter,
    /// Events in requests answered with 200.
    pub events: Counter,
    /// Lines declared as JSON that failed to parse; kept as text.
    pub not_json: Counter,
    /// Requests answered 429.
    pub busy: Counter,
    /// Requests answered 413.
    pub too_large: Counter,
    /// Requests answered 401.
    pub unauthorized: Counter,
    /// Requests answered 400, 408 or 415.
    pub unreadable: Counter,
    /// Requests answered with 503 because not all their events were acknowledged.
    pub unacknowledged: Counter,
}

/// The counters of this process.
pub static RECEIVE: LazyLock<ReceiveCounters> = LazyLock::new(ReceiveCounters::default);
