//! What a whole log shows about its levels, which decides whether a doubtful record fails a check.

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
}

impl LevelEvidence {
    pub(super) fn add(&mut self, batch: &Batch) {
        self.has_read_levels |= batch.counts.with_level > 0;

        for row in batch.rows.iter().filter(|row| row.level.is_none() && !row.flags.has(RowFlags::EMITTED)) {
            self.add_unread(batch.text.stored(row.raw));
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

    /// Whether the names in the unread records are their levels, and not the words of a banner.
    pub(super) fn has_unread_levels(&self) -> bool {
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
