//! Decides which ends of a log file a binary search by time may cut off.

use super::{Dependence, Purpose, RecordNeed};
use crate::event::{HOUR, MINUTE, Nanos};

/// How far a program's own timestamps may go back: local time repeats an hour when daylight saving ends.
pub const TEXT_DISORDER: Nanos = HOUR;

/// How far a container engine's timestamps may go back. They are UTC, so only a clock step moves them.
const ENGINE_DISORDER: Nanos = MINUTE;

/// The evidence for the order of a log's times.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LogOrder {
    /// A container engine writes the file, in the order of its own times.
    Engine,
    /// A named file has an engine's times. It may be several logs in a row.
    CopyOfEngine,
    /// A named file has a program's times. It may be several logs in a row.
    Text,
    /// The times are known not to rise, as with one server's backlog after another's.
    Mixed,
}

/// The times beyond which a log's text is not needed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TimeSearch {
    /// The read may start at a record before this time.
    pub starts_before: Option<Nanos>,
    /// The read may end at a record after this time.
    pub ends_after: Option<Nanos>,
}

impl TimeSearch {
    /// Decides for one log.
    pub fn decide(need: &RecordNeed, order: LogOrder) -> TimeSearch {
        let is_view = need.purpose == Purpose::View;
        let may_cut_start = match order {
            LogOrder::Engine => true,
            LogOrder::CopyOfEngine | LogOrder::Text => is_view,
            LogOrder::Mixed => false,
        };
        // After a clock was set back, the period's records follow later ones. A count must not lose them.
        let may_cut_end = order == LogOrder::Engine && is_view;

        // The calls of a whole log need the earlier lines that began them.
        let needs_long_lead = order == LogOrder::Text || need.dependence == Dependence::Log;
        let lead = if needs_long_lead { TEXT_DISORDER } else { ENGINE_DISORDER };

        let mut search = TimeSearch::default();
        if may_cut_start {
            search.starts_before = need.since.map(|since| since.saturating_sub(lead));
        }
        if may_cut_end {
            search.ends_after = need.until.map(|until| until.saturating_add(TEXT_DISORDER));
        }
        search
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_start_of_a_view_trusts_the_order_of_a_named_file() {
        use Dependence::{Log, Text};
        use Purpose::{Count, View};

        for (order, purpose, dependence, starts_before, ends_after) in [
            (LogOrder::Engine, View, Text, Some(-MINUTE), Some(HOUR)),
            (LogOrder::Engine, Count, Text, Some(-MINUTE), None),
            (LogOrder::Engine, Count, Log, Some(-HOUR), None),
            (LogOrder::CopyOfEngine, View, Text, Some(-MINUTE), None),
            (LogOrder::CopyOfEngine, Count, Text, None, None),
            (LogOrder::Text, View, Text, Some(-HOUR), None),
            (LogOrder::Text, Count, Log, None, None),
            (LogOrder::Mixed, View, Text, None, None),
        ] {
            let need =
                RecordNeed { since: Some(0), until: Some(0), purpose, dependence, ..RecordNeed::default() };
            let expected = TimeSearch { starts_before, ends_after };
            assert_eq!(TimeSearch::decide(&need, order), expected, "{order:?} {purpose:?} {dependence:?}");
        }
    }
}
