//! All counts of some events, as they travel from a pipeline to the rules.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::conversation::Conversation;
use super::counts::{
    Emitter, Labels, LogState, MAX_TRACKED, Merge, Occurrences, ToolCounts, Traffic, Windowed,
};
use crate::base::event::{Nanos, ServerId};

/// The counts of some events.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct LogCounts {
    /// By deployment and tool.
    pub tools: Windowed<(Emitter, String), ToolCounts>,
    /// By deployment. Every window with an event has an entry.
    pub traffic: Windowed<Emitter, Traffic>,
    /// By deployment, if a relay's lines show more than its tool calls.
    #[serde(default)]
    pub conversations: Windowed<Emitter, Conversation>,
    /// Matches of `logs:` rules, by the rule's fingerprint and the group's labels.
    pub matches: Windowed<(u64, Labels), Occurrences>,
    /// By deployment.
    pub states: BTreeMap<ServerId, LogState>,
    /// Window entries that the size limit has dropped, or moved to [`OTHER`](super::counts::OTHER).
    pub dropped: usize,
    /// Events without a usable time of their own.
    pub untimed: u64,
}

impl LogCounts {
    /// Adds later counts, keeping the [weight](Merge::weight) of the tools and of the matches within `limit`.
    pub fn merge(&mut self, other: LogCounts, limit: usize) {
        self.merge_shifted(other, 0, limit);
    }

    /// Moves all windows into the past, after the clock was set back.
    pub fn rewind(&mut self, by: Nanos) {
        let old = std::mem::take(self);
        self.merge_shifted(old, -by, usize::MAX);
    }

    fn merge_shifted(&mut self, other: LogCounts, shift: Nanos, limit: usize) {
        self.untimed += other.untimed;
        self.tools.merge(other.tools, shift);
        self.traffic.merge(other.traffic, shift);
        self.conversations.merge(other.conversations, shift);
        self.matches.merge(other.matches, shift);
        // Entries of traffic are small, and a log cannot invent their keys.
        self.dropped += other.dropped
            + self.tools.fold(limit)
            + self.matches.fold(limit)
            + self.traffic.drop_oldest(limit.saturating_mul(5));
        // A week of history may exceed the limit, and the rules use only the latest.
        self.conversations.drop_oldest(limit / 4);
        for (deployment, state) in other.states {
            if self.states.len() < MAX_TRACKED || self.states.contains_key(&deployment) {
                self.states.entry(deployment).or_default().merge(state);
            }
        }
    }

    /// The ends of the first and the last window; `None` without events.
    pub fn span(&self) -> Option<(Nanos, Nanos)> {
        Some((self.traffic.first()?.0, self.traffic.last_end()?))
    }
}
