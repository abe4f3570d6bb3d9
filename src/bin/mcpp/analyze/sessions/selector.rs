//! The ids of sessions, and which one a user means.
//!
//! The id of a session that is inferred while reading has its caller, and then the minute of its first call. Another period may
//! show an earlier call, so such an id means the caller's session that has this minute.

use xxhash_rust::xxh3::xxh3_64;

use mcpp::base::event::tool_calls::{SESSION_PAUSE, session_hash};
use mcpp::base::event::{MINUTE, Nanos, nanos};

const CALLER_DIGITS: usize = 5;
const MINUTE_DIGITS: usize = 7;

fn caller_digits(group: u64) -> String {
    format!("{:0CALLER_DIGITS$x}", group >> (64 - 4 * CALLER_DIGITS))
}

/// The id of a session whose records have none.
pub(super) fn inferred_id(group: u64, start: Nanos) -> String {
    format!("{}{:0MINUTE_DIGITS$x}", caller_digits(group), start.max(0) / MINUTE)
}

/// Whether a user is the wanted one, in any case, or none is wanted.
pub(super) fn is_user(wanted: Option<&str>, user: Option<&str>) -> bool {
    wanted.is_none_or(|wanted| user.is_some_and(|user| user.to_lowercase() == wanted.to_lowercase()))
}

/// The start of an id, or the protocol's own id.
#[derive(Clone, Debug)]
pub struct SessionSelector {
    prefix: String,
    /// The id that it has if it is the protocol's.
    hashed: String,
    /// Only the calls of this user.
    user: Option<String>,
    /// The start of the period that is read.
    since: Option<Nanos>,
}

impl SessionSelector {
    /// Reads the text that a user has given.
    pub fn new(text: &str, user: Option<String>, since: Option<Nanos>) -> SessionSelector {
        let text = text.trim();
        SessionSelector {
            prefix: text.to_lowercase(),
            hashed: session_hash(xxh3_64(text.as_bytes())),
            user,
            since,
        }
    }

    pub(super) fn means_user(&self, user: Option<&str>) -> bool {
        is_user(self.user.as_deref(), user)
    }

    /// Whether it may mean the session of a call with this id, or without one of this caller.
    pub(super) fn may_mean(&self, id: Option<&str>, group: u64) -> bool {
        match id {
            Some(id) => id.starts_with(&self.prefix) || id == self.hashed,
            None => caller_digits(group).bytes().zip(self.prefix.bytes()).all(|(own, wanted)| own == wanted),
        }
    }

    /// Whether it means the inferred session of a caller for whom [`SessionSelector::may_mean`] holds.
    pub(super) fn means_inferred(&self, group: u64, start: Nanos, end: Nanos) -> bool {
        let digits = self.prefix.get(CALLER_DIGITS..).filter(|digits| digits.len() == MINUTE_DIGITS);
        let minute = digits.and_then(|digits| Nanos::from_str_radix(digits, 16).ok());
        // A period may have cut off the session's start, and a pause within it is shorter than this.
        let earliest = (start - nanos(SESSION_PAUSE)) / MINUTE + 1;
        inferred_id(group, start).starts_with(&self.prefix)
            || minute.is_some_and(|minute| (start / MINUTE..=end / MINUTE).contains(&minute))
            || minute
                .zip(self.since)
                .is_some_and(|(minute, since)| minute <= since / MINUTE && earliest <= since / MINUTE)
    }
}
