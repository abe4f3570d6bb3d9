//! Recognises the events that Podman sends again.
//!
//! When Podman's event log is full, Podman removes its older half. Versions 4.1 to 4.4 then send the other half to every open
//! stream, including events from before the stream's start. Times alone cannot identify a repetition, because Podman's
//! processes do not write their events in order.

use std::collections::HashSet;
use std::hash::BuildHasher;

use rustc_hash::FxBuildHasher;

use super::ContainerEvent;
use crate::base::event::{Nanos, SECOND};

/// The least number of events that are remembered. Half of a log of the default size has about 2,000.
const REMEMBERED: usize = 16_384;

/// Whether this version of Podman sends events again.
pub(super) fn replays_events(podman_version: &str) -> bool {
    ["4.1.", "4.2.", "4.3.", "4.4."].iter().any(|series| podman_version.starts_with(series))
}

/// The latest events of one stream.
pub(super) struct SeenEvents {
    /// The start of the stream, by the engine's clock. At first it may be up to a second early.
    start: Option<Nanos>,
    /// The time of the first event that was new.
    first_new: Option<Nanos>,
    newer: HashSet<u64>,
    older: HashSet<u64>,
}

impl SeenEvents {
    pub(super) fn new(start: Option<Nanos>) -> SeenEvents {
        SeenEvents { start, first_new: None, newer: HashSet::new(), older: HashSet::new() }
    }

    /// Records an event, and returns whether the stream has had it, or has started after it.
    pub(super) fn is_replayed(&mut self, event: &ContainerEvent, now: Nanos) -> bool {
        // A container can do the same thing twice within a second.
        let Some(time) = event.time.filter(|time| time % SECOND != 0) else { return false };
        // If the clock was set back, new events seem to precede the start too.
        let precedes_start = self.start.is_some_and(|start| time < start && start <= now);

        if precedes_start || self.is_repeat(event, time) {
            // The replay goes on with the events just before the real start, which the stream has never had.
            self.start = self.start.max(self.first_new);
            return true;
        }

        self.first_new.get_or_insert(time);
        false
    }

    /// Remembers an event, and returns whether it was known.
    fn is_repeat(&mut self, event: &ContainerEvent, time: Nanos) -> bool {
        if self.newer.len() >= REMEMBERED {
            self.older = std::mem::take(&mut self.newer);
        }
        let identity = FxBuildHasher.hash_one((&event.id, &event.action, time));
        self.older.contains(&identity) || !self.newer.insert(identity)
    }
}

#[cfg(test)]
mod tests {
    use super::super::ContainerAction;
    use super::*;

    fn event(id: &str, action: ContainerAction, time: Nanos) -> ContainerEvent {
        ContainerEvent { id: id.to_owned(), name: None, action, time: Some(time), attributes: Vec::new() }
    }

    #[test]
    fn only_repeated_and_earlier_events_are_replays() {
        let mut seen = SeenEvents::new(Some(100));
        for (id, action, time, is_replayed) in [
            ("a", ContainerAction::Start, 99, true),
            ("a", ContainerAction::Die, 300, false),
            ("b", ContainerAction::Start, 200, false),
            ("b", ContainerAction::Die, 300, false),
            ("b", ContainerAction::Stop, 300, false),
            ("a", ContainerAction::Die, 300, true),
            ("a", ContainerAction::Start, SECOND, false),
            ("a", ContainerAction::Start, SECOND, false),
        ] {
            let event = event(id, action, time);
            assert_eq!(seen.is_replayed(&event, 2 * SECOND), is_replayed, "{event:?}");
        }
    }

    #[test]
    fn a_replay_includes_the_events_between_the_stated_and_the_real_start() {
        let mut seen = SeenEvents::new(Some(100));
        for (id, action, time, is_replayed) in [
            ("goes", ContainerAction::Destroy, 300, false),
            ("written late", ContainerAction::Start, 200, false),
            ("old", ContainerAction::Start, 90, true),
            ("goes", ContainerAction::Start, 150, true),
            ("goes", ContainerAction::Destroy, 300, true),
            ("written late", ContainerAction::Start, 200, true),
            ("new", ContainerAction::Start, 400, false),
        ] {
            let event = event(id, action, time);
            assert_eq!(seen.is_replayed(&event, SECOND), is_replayed, "{event:?}");
        }
    }

    #[test]
    fn an_old_event_that_is_written_late_hides_no_first_event() {
        let mut seen = SeenEvents::new(Some(100));
        assert!(seen.is_replayed(&event("old", ContainerAction::Die, 90), SECOND));
        assert!(!seen.is_replayed(&event("new", ContainerAction::Start, 110), SECOND));
    }

    #[test]
    fn a_clock_that_was_set_back_hides_no_event() {
        let mut seen = SeenEvents::new(Some(100));
        assert!(!seen.is_replayed(&event("a", ContainerAction::Die, 40), 50));
    }

    #[test]
    fn the_latest_events_are_remembered_in_bounded_memory() {
        let mut seen = SeenEvents::new(None);
        let start = |number: usize| event("a", ContainerAction::Start, number as Nanos);
        let last = 3 * REMEMBERED + 10;

        assert!((1..=last).all(|number| !seen.is_replayed(&start(number), SECOND)));
        assert!((last - REMEMBERED..=last).all(|number| seen.is_replayed(&start(number), SECOND)));
        assert!(seen.older.len() + seen.newer.len() <= 2 * REMEMBERED);
    }
}
