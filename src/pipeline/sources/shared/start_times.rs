//! Decides from which time `start: now` reads each container that a source finds at its start.
//!
//! The times are checkpointed, because a container's position has no time until its first record is delivered.

mod selection_key;

use std::collections::HashMap;

pub(crate) use selection_key::SelectionKey;

use super::SourceSender;
use crate::base::event::{Nanos, SECOND};

/// The start of a source with one selection. While that is unchanged, no container is newly selected, so a restart skips
/// nothing, even in a container that the previous run never saw.
pub(crate) struct SelectionStart {
    key: String,
    now: Nanos,
    /// The start of the last run that listed this selection, or else of the first that tried.
    since: Nanos,
}

impl SelectionStart {
    /// Saves the start unless the selection has one. Call it before waiting for the engine.
    pub(crate) fn record(sender: &SourceSender, key: SelectionKey, now: Nanos) -> SelectionStart {
        let saved = sender.start_time(&key.current).or_else(|| sender.start_time(&key.legacy));
        let since = saved.map_or(now, |earlier| earlier.min(now));
        sender.save_start_time(&key.current, since);
        SelectionStart { key: key.current, now, since }
    }
}

/// The state of a source's previous run, from which the start times follow.
pub(crate) struct StartTimes {
    selected_since: Nanos,
    previous_start: Option<Nanos>,
    read_until: Option<Nanos>,
    /// By partition key.
    saved: HashMap<String, Nanos>,
}

impl StartTimes {
    /// Takes the times out of the checkpoint; only those that are assigned again return to it. `read_until` is the time
    /// of the latest record in any saved position.
    pub(crate) fn take(
        sender: &SourceSender,
        start: SelectionStart,
        read_until: Option<Nanos>,
    ) -> StartTimes {
        let saved = sender.take_start_times();
        sender.save_start_time(&start.key, start.now);
        StartTimes { selected_since: start.since, previous_start: sender.record_start(), read_until, saved }
    }

    /// Chooses and saves the start time of an unopened partition. `reached` is the time of its position, if the reader can
    /// resume from one; such a partition only keeps an earlier run's start time until it has passed it.
    pub(crate) fn assign(
        &self,
        sender: &SourceSender,
        key: &str,
        reached: Option<Nanos>,
        created: Option<Nanos>,
    ) -> Option<Nanos> {
        let time = match reached {
            Some(reached) => *self.saved.get(key).filter(|time| **time > reached)?,
            None => self.choose(key, sender.has_saved(key), created),
        };
        sender.save_start_time(key, time);
        Some(time)
    }

    fn choose(&self, key: &str, was_followed: bool, created: Option<Nanos>) -> Nanos {
        let last_active = self.previous_start.max(self.read_until);
        // Creation times are rounded down to seconds. An older container is new only to the selection.
        let is_new = |time: &Nanos| created.is_some_and(|created| created.saturating_add(SECOND) > *time);
        let unsaved =
            if was_followed { self.previous_start.or(self.read_until) } else { last_active.filter(is_new) };
        self.saved.get(key).copied().or(unsaved).unwrap_or(Nanos::MAX).min(self.selected_since)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_newly_selected_container_starts_at_the_restart() {
        let at = |seconds| Some(seconds * SECOND);
        let saved = HashMap::from([("quiet".to_owned(), 10 * SECOND)]);
        let times =
            StartTimes { selected_since: 90 * SECOND, previous_start: at(20), read_until: at(50), saved };
        for (key, was_followed, created, expected) in [
            ("quiet", true, at(1), 10),
            ("quiet", false, at(1), 10),
            ("joined", true, at(30), 20),
            ("redeployed", false, at(50), 50),
            ("selected", false, at(30), 90),
            ("undated", false, None, 90),
        ] {
            assert_eq!(times.choose(key, was_followed, created), expected * SECOND, "{key}");
        }
    }
}
