//! An origin's tool call state after a batch. `extract` produces it and `metrics` exports it.

use std::sync::Arc;

use super::time::Nanos;

/// The tool call information available in an origin's logs. Reported whenever a batch changes it.
#[derive(Clone, Debug)]
pub struct ToolCallCoverage {
    /// Index in [`Batch::origins`](super::Batch::origins).
    pub origin: u16,
    /// Whether the logs show calls, errors and durations. A measure that they do not show is unknown, not zero.
    pub shows: [bool; 3],
    /// For each measure, the log format it is counted from, as an index into `extract`'s list; 255 if none.
    pub formats: [u8; 3],
    /// Calls in flight; `None` if the logs do not show both starts and ends.
    pub running: Option<Vec<CallInFlight>>,
}

/// A call that has started and not finished.
#[derive(Clone, Debug)]
pub struct CallInFlight {
    /// The tool, if it has a name.
    pub tool: Option<Arc<str>>,
    /// Start time; [`NO_TIME`](super::NO_TIME) if unknown.
    pub since: Nanos,
}
