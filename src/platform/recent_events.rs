//! The exits, restarts and stop requests that a container's events show.

use super::events::{ContainerAction, ContainerEvent};
use crate::event::Nanos;

/// Summary of a deployment's recent container events.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RecentEvents {
    /// Times of restarts, automatic or manual: each start that follows an exit.
    pub restarts: Vec<Nanos>,
    /// Time of the last OOM kill.
    pub out_of_memory: Option<Nanos>,
    /// The container exited and has not started since.
    pub ended: bool,
    /// The container engine was asked to end the latest run.
    pub stop_requested: bool,
    /// Times of exits.
    pub exits: Vec<Nanos>,
}

impl RecentEvents {
    /// Adds an event. Events must be added in time order.
    pub fn add(&mut self, event: &ContainerEvent) {
        let Some(time) = event.time else { return };
        match event.action {
            ContainerAction::Die => {
                self.ended = true;
                self.exits.push(time);
            }
            ContainerAction::Start => {
                self.stop_requested = false;
                if std::mem::take(&mut self.ended) {
                    self.restarts.push(time);
                }
            }
            ContainerAction::Stop => self.stop_requested = true,
            // Other signals, such as SIGHUP, ask for a reload. Podman does not report the signal.
            ContainerAction::Kill => {
                self.stop_requested |= matches!(event.get("signal"), None | Some("2" | "3" | "9" | "15"));
            }
            ContainerAction::OutOfMemory => self.out_of_memory = Some(time),
            _ => {}
        }
    }
}
