//! The attempts of each kind of client, so that one that works hides no other that is locked out.

use std::collections::BTreeMap;
use std::fmt;

use serde::{Deserialize, Serialize};

use super::RelayLine;
use super::attempts::{AttemptHistory, Attempts};
use crate::base::event::Nanos;
use crate::mcp::calls::counts::{Merge, Pairs};
use crate::mcp::calls::periods::WEEK;

/// The kinds that are kept for one server.
const MAX_KINDS: usize = 32;

/// A client's name and its revision of MCP. Either may be empty.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct ClientKind {
    /// The name.
    pub name: String,
    /// The revision.
    pub revision: String,
}

impl fmt::Display for ClientKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if self.name.is_empty() { "unnamed clients" } else { &self.name })?;
        if self.revision.is_empty() { Ok(()) } else { write!(f, " ({})", self.revision) }
    }
}

/// The attempts of one window.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct KindAttempts(#[serde(with = "Pairs")] BTreeMap<ClientKind, Attempts>);

impl KindAttempts {
    pub(super) fn add(&mut self, line: &RelayLine<'_>) {
        // Only a relay's lines about requests have it.
        if !line.has("network.transport") {
            return;
        }
        let kind = ClientKind { name: line.text("mcpp.client"), revision: line.text("mcp.protocol.version") };
        self.0.entry(kind).or_default().add_of_kind(line);
        self.limit();
    }

    /// Strangers can invent names, so a kind without a success makes room first.
    fn limit(&mut self) {
        if self.0.len() > MAX_KINDS
            && let Some((kind, _)) = self.0.iter().rev().min_by_key(|(_, attempts)| attempts.has_success())
        {
            self.0.remove(&kind.clone());
        }
    }
}

impl Merge for KindAttempts {
    fn merge(&mut self, other: KindAttempts) {
        for (kind, attempts) in other.0 {
            self.0.entry(kind).or_default().merge(attempts);
            self.limit();
        }
    }
}

/// The kinds that a server has served in the last week.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct KindHistory(#[serde(with = "Pairs")] pub BTreeMap<ClientKind, AttemptHistory>);

impl KindHistory {
    /// Adds a window. At the limit, the kind that has been idle for longest makes room.
    pub fn add(&mut self, end: Nanos, window: KindAttempts) {
        for (kind, attempts) in window.0 {
            if attempts.has_success() || self.0.contains_key(&kind) {
                self.0.entry(kind).or_insert_with(AttemptHistory::of_one_kind).add(end, attempts);
            }
            let last_attempt = |own: &AttemptHistory| own.last_failure().max(Some(own.last_success()));
            if self.0.len() > MAX_KINDS
                && let Some((kind, _)) = self.0.iter().min_by_key(|(_, own)| last_attempt(own))
            {
                self.0.remove(&kind.clone());
            }
        }
    }

    /// See [`AttemptHistory::expire`].
    pub fn expire(&mut self, now: Nanos, window: Nanos) {
        self.0.retain(|_, attempts| now - attempts.last_success() < WEEK);
        self.0.values_mut().for_each(|attempts| attempts.expire(now, window));
    }

    /// Follows a clock that was set back.
    pub fn rewind(&mut self, by: Nanos) {
        self.0.values_mut().for_each(|attempts| attempts.rewind(by));
    }
}
