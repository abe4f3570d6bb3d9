//! Recognises the events that Podman sends again.
//!
//! When Podman's event log is full, Podman removes its older half. Versions 4.1 to 4.4 then send the other half to every open
//! stream, including events from before the stream's start. Times alone cannot identify a repetition, because Podman's
//! processes do not write their events in order.

use std::collections::HashSet;
use std::hash::BuildHasher;

use rustc_hash::FxBuildHasher;

use super::ContainerEvent;
use crate::event::{Nanos, SECOND};

/// The least number of events that are remembered. Half of a log of the default size has about 2,000.
const REMEMBERED: usize = 16_384;

/// Whether this version of Podman sends events again.
pub(super) fn replays_events(podman_version: &str) -> bool {
    ["4.1.", "4.2.", "4.3.", "4.4."].iter().any(|series| podman_version.starts_with(series))
}

/// The latest events of one stream.
pub(super) struct SeenEvents {
    /// The start of the stream, by the engine's clock.
    start: Option<Nanos>,
    newer: HashSet<u64>,
    older: HashSet<u64>,
}

impl SeenEvents {
    pub(super) fn new(start: Option<Nanos>) -> SeenEvents {
        SeenEvents { start, newer: HashSet::new(), older: HashSet::new() }
    }

    /// Records an event, and returns whether the stream has had it, or has started after it.
    pub(super) fn is_replayed(&mut self, event: &ContainerEvent, now: Nanos) -> bool {
        // A container can do the same thing twice within a second.
        let Some(time) = event.time.filter(|time| time % SECOND != 0) else { return false };
        // If the clock was set back, new events seem to precede the start too.
        if self.start.is_some_and(|start| time < start && start <= now) {
            return true;
        }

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
