//! The exits that a container engine no longer shows, because it retains only its last 256 events.
//!
//! The restart count shows that they exist. The engine's pause before a restart, and the log, show whether they are recent.

use super::containers::{Container, ExitCause};
use mcpp::base::event::{Nanos, SECOND};
use mcpp::mcp::calls::causes::cause_key;
use mcpp::mcp::calls::counts::{ErrorLine, LineWeight};

/// An error that a server has survived for longer was not fatal.
const MAX_TIME_TO_EXIT: Nanos = 3 * SECOND;

/// Docker doubles a pause of 100 ms after each short run, so this one takes seven of them in a row.
const LONG_PAUSE: Nanos = 10 * SECOND;

impl Container<'_> {
    pub(super) fn is_on_docker(&self) -> bool {
        self.replica().is_none() && !self.poll.omits_stops
    }

    /// Whether only the forgotten events could tell its end from a stop by request.
    pub(super) fn has_forgotten_stop(&self) -> bool {
        // The other codes stand for a signal, which no error explains.
        let has_given_up = self.status.deployment.exit_code == Some(0)
            && self.fatal_error().is_some_and(|line| line.weight() > LineWeight::Plain);
        self.record.exit_cause == ExitCause::Forgotten && !has_given_up && !self.lacks_stdin()
    }

    /// When the log first had the error that keeps ending its runs, if the engine has forgotten the first of those.
    pub(super) fn first_logged_crash(&self) -> Option<Nanos> {
        let fatal = self.fatal_error().filter(|_| self.has_forgotten_restarts())?;
        Some(fatal.first_time()).max(self.status.deployment.created)
    }

    /// Whether the engine has counted restarts that its events omit, and that may be in the restart window.
    pub(super) fn has_undated_restarts(&self) -> bool {
        let start = self.restart_window_start();
        self.has_forgotten_restarts() && self.status.events.exits.first().is_none_or(|first| *first >= start)
    }

    fn has_forgotten_restarts(&self) -> bool {
        let events = &self.status.events;
        // Docker counts a restart before its pause.
        let dated = events.crashes.len() as u64 + u64::from(events.ended);
        self.replica().is_none() && self.details.restarts > Some(dated)
    }

    /// Whether Docker has delayed the current run, because the earlier ones were short.
    pub(super) fn has_started_after_long_pause(&self) -> bool {
        let pause = self.details.started.zip(self.details.finished).map(|(start, end)| start - end);
        self.is_on_docker() && pause >= Some(LONG_PAUSE)
    }

    pub(super) fn error_lines(&self) -> &[ErrorLine] {
        self.activity.map_or(&[], |own| &own.log.error_lines)
    }

    /// The error with which its latest run has ended, by the inspection's time instead of an event's.
    pub(super) fn fatal_error(&self) -> Option<&ErrorLine> {
        let exit = self.details.finished?;
        self.error_lines().iter().filter(|line| (line.time - exit).abs() <= MAX_TIME_TO_EXIT).max()
    }

    /// The number of runs in the restart window that have ended with the latest run's error. It is 0 if the log shows
    /// that the server survives that error.
    pub(super) fn logged_crashes(&self) -> usize {
        if !self.has_undated_restarts() || self.has_run_throughout_window() {
            return 0;
        }
        let Some(fatal) = self.fatal_error() else { return 0 };

        let key = cause_key(&fatal.text);
        let mut crashes = 0;
        for line in self.error_lines().iter().filter(|line| cause_key(&line.text) == key) {
            if line.time > fatal.time && self.status.at - line.time > MAX_TIME_TO_EXIT {
                return 0;
            }
            crashes += usize::from((self.restart_window_start()..=fatal.time).contains(&line.time));
        }

        // The current run may have logged it too, but no run has done so twice.
        let restarts = self.details.restarts.unwrap_or(0) as usize;
        if crashes <= restarts + 1 { crashes.min(restarts) } else { 0 }
    }

    fn has_run_throughout_window(&self) -> bool {
        self.is_running() && self.details.started < Some(self.restart_window_start())
    }
}
