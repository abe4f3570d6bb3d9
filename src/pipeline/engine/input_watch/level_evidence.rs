//! What a whole log shows about its levels, which decides whether a doubtful record fails a check.

use super::doubt::{Suspicion, level_digit};
use super::error_mark::{Place, place_of_error, place_of_harmless_level};
use crate::base::event::{Batch, RowFlags};

/// The evidence of one log.
#[derive(Debug, Default)]
pub(super) struct LevelEvidence {
    /// The number of records in which `parse` has found no level.
    unread: u64,
    /// Those of them with the name of an error where a level may stand.
    errors: u64,
    /// Those of the others with the name of a lower level in such a place.
    harmless: u64,
    /// Whether `parse` has found a level in any record.
    has_read_levels: bool,
    /// Whether a level was 0 or 1.
    has_lowest_digit: bool,
    /// Whether a level was a digit from 4 on. An upward scale has errors there, or has ended.
    has_high_digit: bool,
}

impl LevelEvidence {
    pub(super) fn add(&mut self, batch: &Batch) {
        self.has_read_levels |= batch.counts.with_level > 0;
        let has_digits = batch.level_scales.has_guessed || batch.level_scales.has_syslog;

        for (at, row) in batch.rows.iter().enumerate().filter(|(_, row)| !row.flags.has(RowFlags::EMITTED)) {
            if row.level.is_none() {
                self.add_unread(batch.text.stored(row.raw));
            } else if has_digits && let Some(digit) = level_digit(batch, at) {
                self.has_lowest_digit |= digit <= 1;
                self.has_high_digit |= digit >= 4;
            }
        }
    }

    fn add_unread(&mut self, text: &[u8]) {
        if text.trim_ascii().is_empty() {
            return;
        }

        self.unread += 1;
        if place_of_error(text) > Place::Elsewhere {
            self.errors += 1;
        } else if place_of_harmless_level(text) > Place::Elsewhere {
            self.harmless += 1;
        }
    }

    /// Whether a suspicion holds, as far as the log has been read.
    pub(super) fn confirms(&self, suspicion: Suspicion) -> bool {
        match suspicion {
            Suspicion::Always => true,
            Suspicion::IfLevelsAreUnread => self.has_unread_levels(),
            Suspicion::UnlessUpwards => !self.has_lowest_digit || self.has_high_digit,
        }
    }

    /// Whether the names in the unread records are their levels, and not the words of a banner.
    fn has_unread_levels(&self) -> bool {
        let named = self.errors + self.harmless;
        if 2 * named <= self.unread {
            return false;
        }

        if self.has_read_levels {
            // The names must be spread as a second program's levels would be.
            self.harmless >= 3 && self.harmless > self.errors
        } else {
            // A record is no evidence for itself.
            named >= 2
        }
    }
}
