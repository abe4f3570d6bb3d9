//! The records that a command needs, and how much of the log its answer depends on.

use super::SearchTerms;
use crate::base::event::Nanos;
use crate::base::telemetry::TimeExtent;

/// The records that a read can select.
#[derive(Clone, Debug, Default)]
pub struct RecordNeed {
    /// The time of the oldest.
    pub since: Option<Nanos>,
    /// The time of the newest.
    pub until: Option<Nanos>,
    /// The terms of each.
    pub terms: SearchTerms,
    /// How much of the log the answer depends on.
    pub dependence: Dependence,
    /// Whether the user has named the fields of times or servers, which an index does not know.
    pub renames_fields: bool,
}

/// The input that decides an answer, least first.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Dependence {
    /// The text of the selected records.
    Text,
    /// Also their calls and levels, which may stem from any earlier line.
    Calls,
    /// Also other records: their calls, and whether mcpp understands them.
    #[default]
    Log,
}

impl RecordNeed {
    /// Whether it has a start or an end.
    pub fn has_period(&self) -> bool {
        self.since.or(self.until).is_some()
    }

    /// Whether a time is in the period.
    pub fn contains(&self, time: Nanos) -> bool {
        self.overlaps(TimeExtent(Some((time, time))))
    }

    /// Whether any of some times may be in the period.
    pub fn overlaps(&self, times: TimeExtent) -> bool {
        times.0.is_none_or(|(first, last)| {
            self.since <= Some(last) && self.until.is_none_or(|until| first <= until)
        })
    }
}
