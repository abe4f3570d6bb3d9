//! Warns once of each guess that the times of a log have needed.

use super::state::ParseState;
use crate::base::event::log_zone::LogZone;
use crate::base::event::time_resolution::{DefaultZone, ZoneUse};

/// The guesses so far.
#[derive(Clone, Copy, Default)]
pub(super) struct TimeGuesses {
    of_order: bool,
    of_zone: bool,
    has_contradiction: bool,
}

impl TimeGuesses {
    pub(super) fn of(state: &ParseState) -> TimeGuesses {
        let mut all = TimeGuesses::default();
        for clock in state.slots.iter().map(|slot| &slot.zone_state).chain([&state.envelope_clock]) {
            all.of_order |= clock.guessed_order;
            all.of_zone |= clock.guessed_zone;
            all.has_contradiction |= clock.zone_use == ZoneUse::Contradicted;
        }
        all
    }

    pub(super) fn warn_of_new(self, known: TimeGuesses, log: &str) {
        if self.of_order && !known.of_order {
            tracing::warn!(
                log = %log,
                "dates are ambiguous, so day and month may be swapped; set `--date-order` or `date_order:` to dmy, mdy or ymd"
            );
        }
        if self.of_zone && !known.of_zone {
            let zone = LogZone::Neither.to_zone().unwrap_or(DefaultZone::Fixed(0));
            tracing::warn!(
                log = %log,
                "times without a zone are read as {zone}, because nothing shows their zone; set `--timezone` or `timezone:`"
            );
        }
        if self.has_contradiction && !known.has_contradiction {
            tracing::warn!(
                log = %log,
                "times without a zone are read as UTC, but are out of order with those that have one; set `--timezone` or `timezone:`"
            );
        }
    }
}
