//! Finds the exits that a container's inspection shows, but that the container engine has dropped from its events.
//!
//! Docker keeps only its latest events, of all containers together, and none across its own restart.

use std::collections::HashMap;

use tokio_stream::StreamExt as _;

use crate::base::event::{Nanos, unix_now};
use crate::base::telemetry::coverage::{Hole, HoleCause};
use crate::containers::deployment::ContainerState;
use crate::containers::events::{ContainerAction, ContainerEvent};
use crate::containers::status_collector::FULL_HISTORY;
use crate::containers::{Client, ClientError, Deployment};

/// A summary of the events that the engine remembers.
#[derive(Debug, Default)]
pub(super) struct RememberedEvents {
    count: usize,
    oldest: Option<Nanos>,
    /// By container id.
    exits: HashMap<String, u64>,
}

impl RememberedEvents {
    /// Requests all of them.
    pub(super) async fn request(client: &Client) -> Result<RememberedEvents, ClientError> {
        let mut remembered = RememberedEvents::default();
        let mut events = client.events(Some(0), Some(unix_now())).await?;
        while let Some(event) = events.try_next().await? {
            remembered.add(&event);
        }
        Ok(remembered)
    }

    pub(super) fn add(&mut self, event: &ContainerEvent) {
        self.count += 1;
        self.oldest = self.oldest.or(event.time);
        if event.action == ContainerAction::Die {
            *self.exits.entry(event.id.clone()).or_default() += 1;
        }
    }

    /// Whether the exits of a container from `since` on may be more than these, which are the events from then on.
    pub(super) fn may_lack_exits(&self, container: &Deployment, since: Option<Nanos>) -> bool {
        let finished = container.details.as_ref().and_then(|details| details.finished);
        let counted = restarts(container) + u64::from(has_further_exit(container));
        finished >= since && (self.exits_of(container) < counted || self.has_reset_count(container))
    }

    /// The forgotten exits of a container, if these are all events.
    pub(super) fn find_hole(&self, container: &Deployment) -> Option<Hole> {
        let is_remembered = |created: Nanos| self.oldest.is_some_and(|oldest| oldest <= created);
        if container.created.is_some_and(is_remembered) {
            return None;
        }

        // A short history begins at the engine's start, which finds the stopped containers as they are.
        let has_last_exit =
            has_further_exit(container) && (self.count >= FULL_HISTORY || self.exits_of(container) > 0);
        let exits = restarts(container) + u64::from(has_last_exit);
        let cause = match exits.saturating_sub(self.exits_of(container)) {
            0 if self.count >= FULL_HISTORY && self.has_reset_count(container) => HoleCause::PossibleExits,
            0 => return None,
            forgotten => HoleCause::ForgottenExits(forgotten),
        };

        let finished = container.details.as_ref()?.finished.filter(|time| *time > 0);
        let after_last = finished.map(|time| time + 1);
        let first_kept = self.oldest.into_iter().chain(after_last).min().unwrap_or_else(unix_now);
        Some(Hole::before(&container.name, cause, container.created, first_kept))
    }

    /// Whether it was started by hand after an exit, which sets its restart count to 0.
    fn has_reset_count(&self, container: &Deployment) -> bool {
        self.exits_of(container) > restarts(container) + u64::from(container.state == ContainerState::Exited)
    }

    fn exits_of(&self, container: &Deployment) -> u64 {
        self.exits.get(&container.id).copied().unwrap_or(0)
    }
}

/// The exits after which the restart policy has started it again, or is about to.
fn restarts(container: &Deployment) -> u64 {
    container.details.as_ref().and_then(|details| details.restarts).unwrap_or(0)
}

/// Whether it has had an exit that its restarts do not count: its last one, or one before a start by hand.
fn has_further_exit(container: &Deployment) -> bool {
    let has_finished = container.details.as_ref().is_some_and(|details| details.finished > Some(0));
    has_finished && (container.state == ContainerState::Exited || restarts(container) == 0)
}
