//! Logs sink outages: one line at the start, one per minute during the outage, and one on recovery. A flapping sink is
//! also logged once per minute, with the number of outages.

use std::time::{Duration, Instant};

use crate::telemetry::health::SinkHealth;

/// Minimum time between log lines of the same kind.
const EVERY: Duration = Duration::from_secs(60);

/// Rate-limited outage logging for one sink.
#[derive(Debug, Default)]
pub(super) struct OutageLog {
    /// When a failure was last logged.
    told: Option<Instant>,
    /// A failure was logged, and no recovery since.
    is_told_gone: bool,
    /// Outages since the last logged failure.
    outages: u64,
    /// Spool size in bytes at the last logged failure.
    spooled: u64,
    disk: Option<Instant>,
    drops: Option<Instant>,
    /// Dropped events that have not been logged yet.
    dropped: u64,
    /// Events dropped or damaged since the outage began.
    lost: u64,
    /// Events delivered since the outage began.
    delivered: u64,
    /// Duration of the outage that just ended; logged once the backlog is delivered.
    back: Option<Duration>,
}

impl OutageLog {
    pub(super) fn count(&mut self, events: u64) {
        self.delivered += events;
    }

    /// Records a failed request. `first` marks the start of an outage.
    pub(super) fn fails(&mut self, name: &str, reason: &str, first: bool, health: &SinkHealth) {
        let now = Instant::now();
        self.outages += u64::from(first);
        if first && self.back.take().is_none() {
            (self.delivered, self.lost) = (0, 0);
        }
        if self.told.is_some_and(|told| now < told + EVERY) {
            return;
        }
        let (bytes, most) = (health.spool_bytes.get(), health.spool_max.get());
        let spool = if most == 0 {
            "no spool: sources wait".to_owned()
        } else {
            let full = match self.told {
                Some(told) if !first && bytes > self.spooled => {
                    let rate = (bytes - self.spooled) as f64 / (now - told).as_secs_f64();
                    format!(", full in about {}", about(most.saturating_sub(bytes) as f64 / rate))
                }
                _ => String::new(),
            };
            format!("{} of {} spooled{full}", amount(bytes), amount(most))
        };
        let often = match std::mem::take(&mut self.outages) {
            0 | 1 => String::new(),
            outages => format!(" ({outages} times since the last report)"),
        };
        tracing::warn!("{name} fails{often}: {reason}; {spool}");
        (self.told, self.spooled, self.is_told_gone) = (Some(now), bytes, true);
    }

    /// Records the end of an outage.
    pub(super) fn works(&mut self, outage: Duration) {
        self.back = Some(outage);
    }

    /// Logs the recovery. Called once the backlog is delivered.
    pub(super) fn caught_up(&mut self, name: &str) {
        if let Some(outage) = self.back.take()
            && std::mem::take(&mut self.is_told_gone)
        {
            let (delivered, lost) = (self.delivered, self.lost);
            tracing::warn!(
                "{name} is back after {}; {delivered} events delivered, {lost} lost",
                about(outage.as_secs_f64())
            );
        }
    }

    /// Counts events lost to spool damage.
    pub(super) fn lost(&mut self, events: u64) {
        self.lost += events;
    }

    /// Counts events dropped from a full spool.
    pub(super) fn dropped(&mut self, name: &str, events: u64) {
        self.dropped += events;
        self.lost += events;
        let now = Instant::now();
        if self.drops.is_none_or(|told| now >= told + EVERY) {
            self.tell_dropped(name);
            self.drops = Some(now);
        }
    }

    /// Logs the number of events dropped since the last report.
    pub(super) fn tell_dropped(&mut self, name: &str) {
        let events = std::mem::take(&mut self.dropped);
        if events > 0 {
            tracing::error!(
                "{name}: the spool is full; {events} events were dropped, the oldest ones not in flight \
                 (when_full: drop_oldest)"
            );
        }
    }

    /// Logs a disk error, rate-limited.
    pub(super) fn disk(&mut self, name: &str, reason: &str) {
        let now = Instant::now();
        if self.disk.is_none_or(|told| now >= told + EVERY) {
            tracing::error!("{name}: {reason}; sources wait until it can be written");
            self.disk = Some(now);
        }
    }
}

/// Formats a byte count with a binary unit.
fn amount(bytes: u64) -> String {
    let units = [("GiB", 1u64 << 30), ("MiB", 1 << 20), ("KiB", 1 << 10)];
    match units.iter().find(|(_, unit)| bytes >= *unit) {
        Some((name, unit)) if bytes.is_multiple_of(*unit) => format!("{} {name}", bytes / unit),
        Some((name, unit)) => format!("{:.1} {name}", bytes as f64 / *unit as f64),
        None => format!("{bytes} B"),
    }
}

/// Formats a duration, rounded to one unit.
fn about(seconds: f64) -> String {
    match seconds {
        s if s < 90.0 => format!("{s:.0} s"),
        s if s < 90.0 * 60.0 => format!("{:.0} min", s / 60.0),
        s if s < 36.0 * 3600.0 => format!("{:.0} h", s / 3600.0),
        s => format!("{:.0} days", s / 86_400.0),
    }
}
