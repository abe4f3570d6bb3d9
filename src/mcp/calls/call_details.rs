//! The facts about a tool's calls that decide how serious its failures are.

use serde::{Deserialize, Serialize};

use super::tool_events::ToolEvent;
use crate::base::event::error_class::is_about_input;
use crate::base::event::tool_calls::{ABOUT_INPUT, ERROR_MARK, TIMED_OUT, TOLERATED};
use crate::base::event::{ErrorClass, Nanos};

/// The cancellations of one window whose durations are kept. They stand for any further ones.
const MAX_CANCELLATIONS: usize = 16;
/// A tool's usual duration follows about this many of its latest successes.
const REMEMBERED_SUCCESSES: f64 = 1000.0;

/// The details of one window.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct CallDetails {
    /// The failures that are about the caller's input.
    pub about_input: u64,
    /// The rejected answers that one of the official clients may accept.
    pub tolerated: u64,
    /// The successes that report an error in their own words.
    pub marked: u64,
    /// The cancellations before the tool's usual duration. Only [`CallDetails::settle`] knows them.
    pub early: u64,
    cancelled: u64,
    cancelled_after: Vec<Nanos>,
    successes: UsualDuration,
}

/// The geometric mean of a tool's successes, which a few long ones hardly move.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct UsualDuration {
    count: f64,
    sum_of_logs: f64,
}

impl UsualDuration {
    fn add(&mut self, other: UsualDuration) {
        self.count += other.count;
        self.sum_of_logs += other.sum_of_logs;
    }

    fn exceeds(self, duration: Nanos) -> bool {
        self.count > 0.0 && (duration as f64).ln_1p() < self.sum_of_logs / self.count
    }
}

impl CallDetails {
    /// Counts an event. `reason` is the text of its failure, and `has` tests its line for a key.
    pub(super) fn add(&mut self, event: &ToolEvent, reason: &str, has: impl Fn(&str) -> bool) {
        match (event.error, event.duration) {
            (Some(ErrorClass::Cancelled), Some(duration)) if !has(TIMED_OUT) => {
                self.cancelled += 1;
                if self.cancelled_after.len() < MAX_CANCELLATIONS {
                    self.cancelled_after.push(duration);
                }
            }
            (Some(ErrorClass::Tool | ErrorClass::Protocol), _) => {
                self.about_input += u64::from(has(ABOUT_INPUT) || is_about_input(reason.as_bytes(), false));
                self.tolerated += u64::from(has(TOLERATED));
            }
            (None, Some(duration)) => {
                self.successes.add(UsualDuration { count: 1.0, sum_of_logs: (duration as f64).ln_1p() });
                self.marked += u64::from(has(ERROR_MARK));
            }
            _ => {}
        }
    }

    /// Moves the successes into the tool's usual duration, and counts the cancellations before it.
    pub(super) fn settle(&mut self, usual: &mut UsualDuration) {
        if usual.count > REMEMBERED_SUCCESSES {
            usual.sum_of_logs *= REMEMBERED_SUCCESSES / usual.count;
            usual.count = REMEMBERED_SUCCESSES;
        }
        usual.add(std::mem::take(&mut self.successes));

        let durations = std::mem::take(&mut self.cancelled_after);
        let early = durations.iter().filter(|duration| usual.exceeds(**duration)).count();
        self.early += std::mem::take(&mut self.cancelled) * early as u64 / durations.len().max(1) as u64;
    }

    pub(super) fn merge(&mut self, other: CallDetails) {
        self.about_input += other.about_input;
        self.tolerated += other.tolerated;
        self.marked += other.marked;
        self.early += other.early;
        self.cancelled += other.cancelled;
        self.cancelled_after.extend(other.cancelled_after);
        self.cancelled_after.truncate(MAX_CANCELLATIONS);
        self.successes.add(other.successes);
    }

    pub(super) fn is_empty(&self) -> bool {
        *self == CallDetails::default()
    }
}
