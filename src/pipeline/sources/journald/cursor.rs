//! Compares the journal's cursors, to find the entries that are missing between two.
//!
//! systemd calls a cursor opaque, but has always written `s=SEQUENCE;i=NUMBER;b=BOOT;m=…;t=…;x=HASH`. With any other, a lost position
//! is still noticed.

use serde::{Deserialize, Serialize};

use crate::base::event::Nanos;
use crate::base::lexer::literals;

/// The saved position.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct JournalPosition {
    /// That of the last entry that was read.
    pub cursor: Option<String>,
    /// Where reading starts without one.
    pub since: Option<Nanos>,
}

/// The part that identifies an entry. journald numbers it again when it moves it from memory to the disk.
pub(super) fn entry_of(cursor: &str) -> &str {
    literals::find(cursor.as_bytes(), b";b=").map_or(cursor, |at| &cursor[at..])
}

/// The number of entries between two, if they are in one sequence and in this order.
pub(super) fn count_between(earlier: &str, later: &str) -> Option<u64> {
    let ((sequence, from), (other, to)) = (number_of(earlier)?, number_of(later)?);
    if sequence == other { to.checked_sub(from)?.checked_sub(1) } else { None }
}

fn number_of(cursor: &str) -> Option<(&str, u64)> {
    let mut parts = cursor.split(';');
    Some((parts.next()?, u64::from_str_radix(parts.next()?.strip_prefix("i=")?, 16).ok()?))
}
