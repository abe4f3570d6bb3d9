//! Logs sink outages: one line at the start, one per minute during the outage, and one on recovery. A flapping sink is
//! also logged once per minute, with the number of outages.

use std::time::Duration;

use tokio::time::Instant;

use crate::base::event::{Nanos, nanos};
use crate::base::telemetry::health::SinkHealth;
use crate::base::text::human;

/// Minimum time between log lines of the same kind.
const LOG_INTERVAL: Duration = Duration::from_secs(60);

/// Rate-limited outage logging for one sink.
#[derive(Debug, Default)]
pub(super) struct OutageLog {
    /// When a request last failed.
    failed_at: Option<Instant>,
    /// When a failure was last logged.
    failure_logged_at: Option<Instant>,
    /// A failure was logged, and no recovery since.
    is_reported_down: bool,
    /// Outages since the last logged failure.
    outages: u64,
    /// Spool size in bytes at the last logged failure.
    spooled: u64,
    disk_error_logged_at: Option<Instant>,
    full_logged_at: Option<Instant>,
    drops_logged_at: Option<Instant>,
    /// Dropped events that have not been logged yet.
    dropped: u64,
    /// Events dropped or damaged since the outage began.
    lost: u64,
    /// Events delivered since the outage began.
    delivered: u64,
    /// Duration of the outage that just ended; logged once the backlog is delivered.
    recovered_after: Option<Duration>,
}

impl OutageLog {
    pub(super) fn record_delivered(&mut self, events: u64) {
        self.delivered += events;
    }

    /// Records a failed request. `first` marks the start of an outage.
    pub(super) fn record_failure(&mut self, name: &str, reason: &str, first: bool, health: &SinkHealth) {
        let now = Instant::now();
        self.failed_at = Some(now);
        self.outages += u64::from(first);
        if first && self.recovered_after.take().is_none() {
            (self.delivered, self.lost) = (0, 0);
        }
        if self.failure_logged_at.is_some_and(|reported| now < reported + LOG_INTERVAL) {
            return;
        }
        let (bytes, max_bytes) = (health.spool_bytes.get(), health.spool_max.get());
        let spool = if max_bytes == 0 {
            "no spool, so sources are paused".to_owned()
        } else {
            let full = match self.failure_logged_at {
                Some(logged_at) if !first && bytes > self.spooled => {
                    let rate = (bytes - self.spooled) as f64 / (now - logged_at).as_secs_f64();
                    format!(
                        ", full in about {}",
                        human::time_span((max_bytes.saturating_sub(bytes) as f64 / rate * 1e9) as Nanos)
                    )
                }
                _ => String::new(),
            };
            format!("{} of {} spooled{full}", human::bytes(bytes), human::bytes(max_bytes))
        };
        let repeats = match std::mem::take(&mut self.outages) {
            0 | 1 => String::new(),
            outages => format!(" ({outages} times since the last report)"),
        };
        tracing::warn!("{name} fails{repeats}: {reason}; {spool}");
        (self.failure_logged_at, self.spooled, self.is_reported_down) = (Some(now), bytes, true);
    }

    /// Records the end of an outage.
    pub(super) fn record_recovery(&mut self, outage: Duration) {
        self.recovered_after = Some(outage);
    }

    /// Leaves the outage to the log of the one group that fails. The success of others was no recovery.
    pub(super) fn hand_over(&mut self) {
        (self.recovered_after, self.is_reported_down) = (None, false);
    }

    /// Logs the recovery. Called once the spool is delivered. It waits while the `oldest` batch in memory is from the outage.
    pub(super) fn log_recovery(&mut self, name: &str, oldest: Option<Instant>) {
        if (oldest.is_none() || oldest > self.failed_at)
            && let Some(outage) = self.recovered_after.take()
            && std::mem::take(&mut self.is_reported_down)
        {
            let (delivered, lost) = (self.delivered, self.lost);
            tracing::warn!(
                "{name} is back after {}; {delivered} events delivered, {lost} lost",
                human::time_span(nanos(outage))
            );
        }
    }

    /// Counts events lost to spool damage.
    pub(super) fn record_lost(&mut self, events: u64) {
        self.lost += events;
    }

    /// Counts events dropped from a full spool.
    pub(super) fn record_dropped(&mut self, name: &str, events: u64) {
        self.dropped += events;
        self.lost += events;
        let now = Instant::now();
        if self.drops_logged_at.is_none_or(|logged_at| now >= logged_at + LOG_INTERVAL) {
            self.log_dropped(name);
            self.drops_logged_at = Some(now);
        }
    }

    /// Logs the number of events dropped since the last report.
    pub(super) fn log_dropped(&mut self, name: &str) {
        let events = std::mem::take(&mut self.dropped);
        if events > 0 {
            tracing::error!(
                "{name}: the spool is full; {events} events were dropped, the oldest ones not in flight \
                 (when_full: drop_oldest)"
            );
        }
    }

    /// Logs that a full spool holds up the sources, rate-limited.
    pub(super) fn log_full(&mut self, name: &str) {
        let now = Instant::now();
        if self.full_logged_at.is_none_or(|logged_at| now >= logged_at + LOG_INTERVAL) {
            tracing::error!(
                "{name}: the spool is full, so reading is paused for every sink; repair the destination, or raise `spool.max_size`"
            );
            self.full_logged_at = Some(now);
        }
    }

    /// Logs a disk error, rate-limited.
    pub(super) fn log_disk_error(&mut self, name: &str, reason: &str) {
        let now = Instant::now();
        if self.disk_error_logged_at.is_none_or(|logged_at| now >= logged_at + LOG_INTERVAL) {
            tracing::error!("{name}: {reason}; sources are paused until writing succeeds");
            self.disk_error_logged_at = Some(now);
        }
    }
}
