//! The exits, restarts and stop requests that a container's events show.

use super::events::{ContainerAction, ContainerEvent};
use crate::base::event::{MINUTE, Nanos};

/// Times of each kind retained per container.
const MAX_TIMES: usize = 256;

/// A server that runs this long after a signal has survived it, as a JVM does SIGQUIT.
const MAX_SHUTDOWN: Nanos = 10 * MINUTE;

/// An exit without a request, after which the container was started again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Crash {
    /// When the run ended.
    pub exited: Nanos,
    /// When the next run began.
    pub restarted: Nanos,
    /// How long the run lasted, if its start is known.
    pub ran: Option<Nanos>,
    /// Its exit code.
    pub exit_code: Option<i64>,
}

/// Summary of a deployment's recent container events.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RecentEvents {
    /// The container's latest name.
    pub name: Option<String>,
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
    /// The code of the latest exit.
    pub exit_code: Option<i64>,
    /// The restarts that followed a crash.
    pub crashes: Vec<Crash>,
    /// Time of the latest start.
    pub started: Option<Nanos>,
    /// The current run has got a signal that the engine does not name, as in Podman.
    pub has_unknown_signal: bool,
    /// The current run has got a signal, which may be its image's stop signal.
    pub was_signalled: bool,
    /// The time of the current run's last signal, until a stop event confirms it.
    pub last_signal: Option<Nanos>,
    /// The engine has dropped the events before this time, of all containers, to make room for newer ones.
    pub forgotten_before: Option<Nanos>,
}

impl RecentEvents {
    /// Adds an event. Events must be added in time order.
    pub fn add(&mut self, event: &ContainerEvent) {
        let Some(time) = event.time else { return };
        self.name.clone_from(&event.name);
        self.was_signalled |= event.action == ContainerAction::Kill;
        match event.action {
            ContainerAction::Die => {
                (self.ended, self.exit_code) = (true, event.exit_code());
                if let Some(sent) = self.last_signal.take() {
                    self.stop_requested &= time - sent < MAX_SHUTDOWN || fits_a_stop(self.exit_code);
                }
                self.stop_requested |=
                    std::mem::take(&mut self.has_unknown_signal) && fits_a_stop(self.exit_code);
                push_bounded(&mut self.exits, time);
            }
            ContainerAction::Start => {
                let ran = self.started.replace(time).zip(self.exits.last()).map(|(start, end)| end - start);
                if self.ended {
                    push_bounded(&mut self.restarts, time);
                }
                if self.ended && !self.stop_requested {
                    push_bounded(
                        &mut self.crashes,
                        Crash {
                            exited: self.exits.last().copied().unwrap_or(time),
                            restarted: time,
                            ran,
                            exit_code: self.exit_code,
                        },
                    );
                }
                (self.ended, self.stop_requested, self.was_signalled) = (false, false, false);
                self.last_signal = None;
            }
            ContainerAction::Stop => (self.stop_requested, self.last_signal) = (true, None),
            // Other signals, such as SIGHUP, ask for a reload.
            ContainerAction::Kill => match event.get("signal") {
                Some(signal) => {
                    self.stop_requested |= matches!(signal, "2" | "3" | "9" | "15");
                    self.last_signal = Some(time);
                }
                None if self.ended => self.stop_requested = true,
                None => self.has_unknown_signal = true,
            },
            ContainerAction::OutOfMemory => self.out_of_memory = Some(time),
            _ => {}
        }
    }

    /// Whether a stop was requested for the latest run; `None` if none was seen and the engine `omits_stops`.
    pub fn known_stop_request(&self, omits_stops: bool) -> Option<bool> {
        (self.stop_requested || !omits_stops).then_some(self.stop_requested)
    }
}

/// Whether a stop request would cause this exit code.
pub fn fits_a_stop(code: Option<i64>) -> bool {
    matches!(code, Some(0 | 130 | 137 | 143))
}

/// Whether an exit is a crash. Where the events cannot show a stop request, the exit code decides.
pub fn is_crash(stop_requested: Option<bool>, code: Option<i64>) -> bool {
    !stop_requested.unwrap_or_else(|| fits_a_stop(code))
}

fn push_bounded<T>(list: &mut Vec<T>, item: T) {
    list.drain(..list.len().saturating_sub(MAX_TIMES - 1));
    list.push(item);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_start_after_an_exit_is_a_restart() {
        let mut events = RecentEvents::default();
        for (action, time) in "create start oom die start die die start start".split(' ').zip(1..) {
            let (id, action) = ("ab".to_owned(), ContainerAction::parse(action));
            events.add(&ContainerEvent { id, name: None, action, time: Some(time), attributes: Vec::new() });
        }
        assert_eq!((events.restarts, events.out_of_memory), (vec![5, 8], Some(3)));
    }

    #[test]
    fn only_a_signal_that_ends_the_run_is_a_stop_request() {
        for (signal, minutes, code, is_requested) in
            [("15", 0, "1", true), ("15", 60, "0", true), ("3", 60, "1", false), ("1", 0, "1", false)]
        {
            let mut events = RecentEvents::default();
            for (action, time, key, value) in
                [("kill", 1, "signal", signal), ("die", 2 + minutes * MINUTE, "exitCode", code)]
            {
                let (action, attributes) = (ContainerAction::parse(action), vec![(key.into(), value.into())]);
                events.add(&ContainerEvent {
                    id: "ab".into(),
                    name: None,
                    action,
                    time: Some(time),
                    attributes,
                });
            }
            assert_eq!(events.stop_requested, is_requested, "signal {signal}, code {code}");
        }
    }
}
