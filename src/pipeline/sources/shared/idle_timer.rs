//! Schedules the idle and pause markers that a source sends while a partition is idle.

use std::time::{Duration, Instant};

use crate::base::event::FlushReason;

/// Idle markers after the last data: initial delay, interval, and total duration (longer than any stage timeout).
pub(crate) const INITIAL_DELAY: Duration = Duration::from_millis(1200);
const INTERVAL: Duration = Duration::from_secs(1);
const STOP_AFTER: Duration = Duration::from_secs(35);

/// Delay of the pause marker in live mode, which is sent even if more data arrives. Slightly longer than the gap
/// between lines of one record.
const PAUSE_DELAY: Duration = Duration::from_millis(110);

/// The marker schedule of one partition.
#[derive(Debug)]
pub(crate) struct IdleTimer {
    live: bool,
    last_data: Instant,
    next_pause: Option<Instant>,
    next_idle: Option<Instant>,
}

impl IdleTimer {
    /// Creates a stopped timer. `live` enables pause markers, for interactive use.
    pub(crate) fn new(live: bool, now: Instant) -> IdleTimer {
        IdleTimer { live, last_data: now, next_pause: None, next_idle: None }
    }

    /// Restarts the timer because data arrived.
    pub(crate) fn reset(&mut self, now: Instant) {
        self.last_data = now;
        self.next_idle = Some(self.last_data + INITIAL_DELAY);
        if self.live {
            self.next_pause.get_or_insert(self.last_data + PAUSE_DELAY);
        }
    }

    /// Moves the next idle marker, if any, to `after` past the last data.
    pub(crate) fn reschedule(&mut self, after: Duration) {
        self.next_idle = self.next_idle.map(|_| self.last_data + after);
    }

    /// Cancels all markers.
    pub(crate) fn stop(&mut self) {
        (self.next_pause, self.next_idle) = (None, None);
    }

    /// Deadline of the next marker.
    pub(crate) fn due(&self) -> Option<Instant> {
        self.next_pause.into_iter().chain(self.next_idle).min()
    }

    /// Returns the marker due at `now`, if any, and schedules the next.
    pub(crate) fn poll(&mut self, now: Instant) -> Option<FlushReason> {
        if let Some(due) = self.next_idle.filter(|next| *next <= now) {
            let next = (due + INTERVAL).max(now);
            self.next_idle = Some(next).filter(|next| next.duration_since(self.last_data) <= STOP_AFTER);
            self.next_pause = None;
            return Some(FlushReason::Idle);
        }
        self.next_pause.filter(|soon| *soon <= now)?;
        self.next_pause = Some(self.last_data + PAUSE_DELAY).filter(|soon| *soon > now);
        Some(FlushReason::LivePause)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn idle_markers_repeat_every_second_for_a_limited_time() {
        let mut quiet = IdleTimer::new(false, Instant::now());
        assert_eq!(quiet.due(), None);
        quiet.reset(Instant::now());
        let mut output = Vec::new();
        while let Some(due) = quiet.due() {
            assert_eq!(quiet.poll(due - Duration::from_millis(1)), None);
            assert_eq!(quiet.poll(due), Some(FlushReason::Idle));
            output.push(due - quiet.last_data);
        }
        assert_eq!((output[0], output[1], output.len()), (INITIAL_DELAY, INITIAL_DELAY + INTERVAL, 34));
    }

    #[test]
    fn live_mode_sends_pause_markers_under_continuous_input() {
        let first = Instant::now();
        let mut quiet = IdleTimer::new(true, first);
        quiet.reset(first);
        quiet.reset(first + Duration::from_millis(1));
        assert_eq!(quiet.due(), Some(first + PAUSE_DELAY), "what comes later does not put it off");
        assert_eq!(quiet.poll(first + PAUSE_DELAY), Some(FlushReason::LivePause));
        assert_eq!(quiet.due(), Some(quiet.last_data + PAUSE_DELAY), "for what came later");
        assert_eq!(quiet.poll(quiet.last_data + PAUSE_DELAY), Some(FlushReason::LivePause));
        assert_eq!(quiet.due(), Some(quiet.last_data + INITIAL_DELAY));
    }
}
