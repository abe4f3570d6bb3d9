//! Collects the events of the selected containers, including those that were removed recently.

use std::collections::{HashMap, HashSet};

use mcpp::base::event::Nanos;
use mcpp::base::sorting::SharedSort as _;
use mcpp::containers::events::{ContainerAction, ContainerEvent};
use mcpp::containers::recent_events::RecentEvents;
use mcpp::mcp::calls::periods::REMOVED_RETENTION;

/// Removed containers retained.
const MAX_REMOVED: usize = 1024;

/// The events of one subscription by container id.
#[derive(Default)]
pub(super) struct EventLog {
    containers: HashMap<String, LoggedContainer>,
    /// See [`RecentEvents::forgotten_before`].
    pub(super) forgotten_before: Option<Nanos>,
}

#[derive(Default)]
struct LoggedContainer {
    events: RecentEvents,
    /// Time of its latest event, or of the latest list that had it.
    seen_at: Nanos,
}

impl EventLog {
    /// Adds an event. `now` is the time on the engine's clock.
    pub(super) fn add(&mut self, event: &ContainerEvent, now: Nanos) {
        let time = event.time.unwrap_or(now);
        if event.action == ContainerAction::Destroy && time < now - REMOVED_RETENTION {
            self.containers.remove(&event.id);
            return;
        }
        let own = self.containers.entry(event.id.clone()).or_default();
        own.seen_at = time;
        own.events.add(event);
    }

    pub(super) fn forget(&mut self, id: &str) {
        self.containers.remove(id);
    }

    pub(super) fn get(&self, id: &str) -> RecentEvents {
        let own = self.containers.get(id).map(|own| own.events.clone()).unwrap_or_default();
        RecentEvents { forgotten_before: self.forgotten_before, ..own }
    }

    /// Applies a container list, and returns the events of the containers that have exited and are not in it.
    pub(super) fn removed(&mut self, listed: &HashSet<String>, now: Nanos) -> HashMap<String, RecentEvents> {
        let mut unlisted = Vec::new();
        for (id, own) in &mut self.containers {
            if listed.contains(id) { own.seen_at = now } else { unlisted.push(own.seen_at) }
        }
        unlisted.shared_sort();
        let surplus = unlisted.len().checked_sub(MAX_REMOVED).map(|at| unlisted[at]);
        let oldest = surplus.unwrap_or(Nanos::MIN).max(now - REMOVED_RETENTION);
        self.containers.retain(|id, own| own.seen_at >= oldest || listed.contains(id));
        let removed = self.containers.iter().filter(|(id, own)| own.events.ended && !listed.contains(*id));
        removed.map(|(id, own)| (id.clone(), own.events.clone())).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use mcpp::base::event::MINUTE;

    #[test]
    fn removed_containers_are_limited_by_age_and_number() {
        let (mut log, listed) = (EventLog::default(), HashSet::from(["0".to_owned()]));
        for time in 0..2 * MAX_REMOVED as Nanos {
            let (id, action) = (time.to_string(), ContainerAction::Die);
            log.add(
                &ContainerEvent { id, name: None, action, time: Some(time), attributes: Vec::new() },
                time,
            );
        }
        let removed = log.removed(&listed, MINUTE);
        assert_eq!((removed.len(), removed.contains_key("2047")), (MAX_REMOVED, true));
        assert!(log.removed(&listed, 11 * MINUTE).is_empty());
        assert_eq!(Vec::from_iter(log.removed(&HashSet::new(), 12 * MINUTE).into_keys()), ["0"]);
    }
}
