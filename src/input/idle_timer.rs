//! Schedules the idle and pause markers that a source sends while a partition is idle.

use std::time::{Duration, Instant};

use crate::event::FlushReason;

/// Idle markers after the last data: initial delay, interval, and total duration (longer than any stage timeout).
pub(crate) const FIRST: Duration = Duration::from_millis(1200);
const EVERY: Duration = Duration::from_secs(1);
const LAST: Duration = Duration::from_secs(35);

/// Delay of the pause marker in live mode, which is sent even if more data arrives. Slightly longer than the gap
/// between lines of one record.
const SOON: Duration = Duration::from_millis(110);

/// The marker schedule of one partition.
#[derive(Debug)]
pub(crate) struct IdleTimer {
    live: bool,
    last: Instant,
    soon: Option<Instant>,
    next: Option<Instant>,
}

impl IdleTimer {
    /// Creates a stopped timer. `live` enables pause markers, for interactive use.
    pub(crate) fn new(live: bool) -> IdleTimer {
        IdleTimer { live, last: Instant::now(), soon: None, next: None }
    }

    /// Restarts the timer because data arrived.
    pub(crate) fn heard(&mut self) {
        self.last = Instant::now();
        self.next = Some(self.last + FIRST);
        if self.live {
            self.soon.get_or_insert(self.last + SOON);
        }
    }

    /// Moves the next idle marker, if any, to `after` past the last data.
    pub(crate) fn hurry(&mut self, after: Duration) {
        self.next = self.next.map(|_| self.last + after);
    }

    /// Cancels all markers.
    pub(crate) fn stop(&mut self) {
        (self.soon, self.next) = (None, None);
    }

    /// Deadline of the next marker.
    pub(crate) fn due(&self) -> Option<Instant> {
        self.soon.into_iter().chain(self.next).min()
    }

    /// Returns the marker due at `now`, if any, and schedules the next.
    pub(crate) fn say(&mut self, now: Instant) -> Option<FlushReason> {
        if let Some(due) = self.next.filter(|next| *next <= now) {
            let next = (due + EVERY).max(now);
            self.next = Some(next).filter(|next| next.duration_since(self.last) <= LAST);
            self.soon = None;
            return Some(FlushReason::Clock);
        }
        self.soon.filter(|soon| *soon <= now)?;
        self.soon = Some(self.last + SOON).filter(|soon| *soon > now);
        Some(FlushReason::Pause)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn idle_markers_repeat_every_second_for_a_limited_time() {
        let mut quiet = IdleTimer::new(false);
        assert_eq!(quiet.due(), None);
        quiet.heard();
        let mut said = Vec::new();
        while let Some(due) = quiet.due() {
            assert_eq!(quiet.say(due - Duration::from_millis(1)), None);
            assert_eq!(quiet.say(due), Some(FlushReason::Clock));
            said.push(due - quiet.last);
        }
        assert_eq!((said[0], said[1], said.len()), (FIRST, FIRST + EVERY, 34));
    }

    #[test]
    fn live_mode_sends_pause_markers_under_continuous_input() {
        let mut quiet = IdleTimer::new(true);
        quiet.heard();
        let first = quiet.last;
        while quiet.last == first {
            quiet.heard();
        }
        assert_eq!(quiet.due(), Some(first + SOON), "what comes later does not put it off");
        assert_eq!(quiet.say(first + SOON), Some(FlushReason::Pause));
        assert_eq!(quiet.due(), Some(quiet.last + SOON), "for what came later");
        assert_eq!(quiet.say(quiet.last + SOON), Some(FlushReason::Pause));
        assert_eq!(quiet.due(), Some(quiet.last + FIRST));
    }
}
