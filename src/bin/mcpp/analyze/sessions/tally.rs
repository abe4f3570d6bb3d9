//! Counts one session's calls and repeats. A *repeat* has the tool and the arguments of an earlier call.

use std::hash::BuildHasher as _;

use rustc_hash::{FxBuildHasher, FxHashSet};

use super::call::{Outcome, SessionCall};
use super::selector::inferred_id;
use super::{SessionRow, known_sum};
use crate::analyze::report::Timestamp;
use mcpp::base::event::Nanos;

/// With more different calls in a session, the number of its repeats is unknown.
const MAX_DIFFERENT_CALLS: usize = 400_000;

/// The digits of an id that tell the sessions in a list apart.
const SHOWN_DIGITS: usize = 8;

/// The figures of a session, from its calls in the order of their starts.
pub(super) struct Tally {
    /// Its first call, completed with the names that only later ones have.
    pub first: SessionCall,
    pub end: Nanos,
    calls: u64,
    failed: Option<u64>,
    repeats: Option<u64>,
    response_bytes: Option<u64>,
    /// The hashes of its different calls.
    seen: FxHashSet<u64>,
    is_full: bool,
    has_several_users: bool,
}

impl Tally {
    /// Begins a session. Its first call must still be added.
    pub fn new(first: SessionCall) -> Tally {
        let end = first.end;
        Tally {
            first,
            end,
            calls: 0,
            failed: None,
            repeats: None,
            response_bytes: None,
            is_full: false,
            seen: FxHashSet::default(),
            has_several_users: false,
        }
    }

    /// Adds a call, and returns whether it is a repeat, if that is known.
    pub fn add(&mut self, call: &SessionCall) -> Option<bool> {
        let first = &mut self.first;
        for (own, other) in [(&mut first.client, &call.client), (&mut first.user, &call.user)] {
            if own.is_none() {
                own.clone_from(other);
            }
        }
        self.has_several_users |= call.user.is_some() && call.user != first.user;
        self.end = self.end.max(call.end);
        self.calls += u64::from(call.is_call);
        if call.outcome != Outcome::Unknown {
            *self.failed.get_or_insert(0) += u64::from(call.outcome == Outcome::Failed);
        }
        self.response_bytes = known_sum(self.response_bytes, call.response_bytes);

        let arguments = call.arguments_hash.filter(|_| call.is_call)?;
        let key = FxBuildHasher.hash_one((&call.tool, &call.user)) ^ arguments;
        let is_repeat = self.seen.contains(&key);
        if !is_repeat && self.seen.len() == MAX_DIFFERENT_CALLS {
            self.is_full = true;
            return None;
        }
        self.seen.insert(key);
        *self.repeats.get_or_insert(0) += u64::from(is_repeat);
        Some(is_repeat)
    }

    fn id(&self) -> String {
        self.first.session.clone().unwrap_or_else(|| inferred_id(self.first.group, self.first.start))
    }

    pub fn to_row(&self) -> SessionRow {
        let (first, id) = (&self.first, self.id());
        SessionRow {
            shown_digits: if first.session.is_some() { SHOWN_DIGITS } else { id.len() },
            id,
            deployment: first.deployment.clone(),
            short_name: first.short_name.clone(),
            server: first.server.clone(),
            client: first.client.clone(),
            user: first.user.clone().filter(|_| !self.has_several_users),
            address: first.address.clone(),
            inferred: first.is_inferred,
            start: Timestamp(first.start),
            end: Timestamp(self.end),
            calls: Some(self.calls).filter(|calls| *calls > 0),
            failed: self.failed,
            repeats: self.repeats.filter(|_| !self.is_full),
            response_bytes: self.response_bytes,
        }
    }
}
