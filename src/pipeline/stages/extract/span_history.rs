//! The recent OpenTelemetry spans of a partition, and the calls that wait for their ancestors.
//!
//! * Bounded by `MAX_WAITING`, `MAX_GENERATIONS` and `RETENTION`.

use std::collections::VecDeque;
use std::sync::Arc;

use rustc_hash::FxHashMap;
use serde::{Deserialize, Serialize};
use serde_with::{As, Same};

use super::tool_call::{ToolCall, elapsed};
use crate::base::event::{Batch, EventId, Nanos, SECOND};

/// The parent of a span whose parent is absent or in another process.
pub const NO_PARENT: u64 = 1;

/// Maximum number of waiting calls per partition: two full batches of an SDK. The oldest then counts.
const MAX_WAITING: usize = 1024;

/// Spans per generation. Only the newest generation changes, so cloning the state for a batch copies no more.
const GENERATION_LEN: usize = 4096;

/// Maximum number of generations per partition.
const MAX_GENERATIONS: usize = 8;

/// How long a generation is kept after its first span.
const RETENTION: Nanos = 3600 * SECOND;

/// Maximum number of ancestors visited, which also ends a cycle.
const MAX_ANCESTORS: usize = 64;

/// The recent spans of a partition, and its calls that wait for an ancestor.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct SpanHistory {
    /// Oldest first.
    generations: VecDeque<Generation>,
    /// Oldest first.
    waiting: Vec<WaitingCall>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
struct Generation {
    since: Nanos,
    #[serde(with = "As::<Arc<Same>>")]
    spans: Arc<FxHashMap<u64, KnownSpan>>,
}

/// A span's parent, its service and whether it is a call. A tuple keeps the saved state small.
pub type KnownSpan = (u64, u32, bool);

/// A call whose span waits for an ancestor.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct WaitingCall {
    /// The key of its container.
    pub container: String,
    /// Its name, which is not interned, because interned names are renumbered.
    pub tool: Option<String>,
    /// Hash of its service.
    pub service: u32,
    /// The first ancestor that has not arrived.
    pub awaits: u64,
    /// Its record, id, duration and error.
    pub call: ToolCall,
}

/// Where a span's chain of known ancestors ends.
pub enum Ancestry {
    /// At the start of its service's part of the trace.
    Outermost,
    /// At a call.
    Nested,
    /// At this span, which has not arrived.
    Missing(u64),
}

impl SpanHistory {
    /// The calls that wait for an ancestor.
    pub fn waiting(&self) -> impl Iterator<Item = &ToolCall> {
        self.waiting.iter().map(|waiting| &waiting.call)
    }

    /// Adds a waiting call. Returns the oldest one if there are too many.
    pub fn wait(&mut self, call: WaitingCall) -> Option<WaitingCall> {
        self.waiting.push(call);
        (self.waiting.len() > MAX_WAITING).then(|| self.waiting.remove(0))
    }

    /// Removes and returns a container's waiting calls for which `due` is true.
    pub fn take_due(&mut self, container: &str, due: impl Fn(&ToolCall) -> bool) -> Vec<WaitingCall> {
        self.waiting.extract_if(.., |waiting| due(&waiting.call) && waiting.container == container).collect()
    }

    /// Discards the waiting calls of the containers whose key is not `known`.
    pub fn retain_containers(&mut self, known: impl Fn(&str) -> bool) {
        self.waiting.retain(|waiting| known(&waiting.container));
    }

    /// Remembers a received log record, and returns whether an earlier request had it too.
    pub fn is_repeated_record(&mut self, batch: &Batch, at: usize) -> bool {
        let row = &batch.rows[at];
        !self.insert(EventId::from_row(batch, row).0 as u64, (NO_PARENT, 0, false), row.engine_time)
    }

    fn get(&self, id: u64) -> Option<KnownSpan> {
        self.generations.iter().rev().find_map(|generation| generation.spans.get(&id)).copied()
    }

    /// Remembers a span. Returns `false` if it is already known.
    pub fn insert(&mut self, id: u64, span: KnownSpan, now: Nanos) -> bool {
        let is_older =
            |generation: &Generation, limit| elapsed(generation.since, now).is_some_and(|age| age > limit);
        self.generations.retain(|generation| !is_older(generation, RETENTION));
        if self.get(id).is_some() {
            return false;
        }
        let is_closed =
            |newest: &Generation| newest.spans.len() == GENERATION_LEN || is_older(newest, RETENTION / 2);
        if self.generations.back().is_none_or(is_closed) {
            if self.generations.len() == MAX_GENERATIONS {
                self.generations.pop_front();
            }
            self.generations.push_back(Generation { since: now, spans: Arc::default() });
        }
        if let Some(newest) = self.generations.back_mut() {
            Arc::make_mut(&mut newest.spans).insert(id, span);
        }
        true
    }

    /// Follows the ancestors of a span of `service`, starting at its parent.
    pub fn ancestry(&self, mut ancestor: u64, service: u32) -> Ancestry {
        for _ in 0..MAX_ANCESTORS {
            if ancestor == NO_PARENT {
                break;
            }
            match self.get(ancestor) {
                None => return Ancestry::Missing(ancestor),
                Some((_, other, _)) if other != service => break,
                Some((_, _, true)) => return Ancestry::Nested,
                Some((parent, _, false)) => ancestor = parent,
            }
        }
        Ancestry::Outermost
    }

    /// Removes the waiting calls that the arrival of the span `id` decides, and returns those that count.
    pub fn resolve(&mut self, id: u64) -> Vec<WaitingCall> {
        let (mut outermost, mut at) = (Vec::new(), 0);
        while let Some(skipped) = self.waiting[at..].iter().position(|waiting| waiting.awaits == id) {
            at += skipped;
            match self.ancestry(id, self.waiting[at].service) {
                Ancestry::Outermost => outermost.push(self.waiting.remove(at)),
                Ancestry::Nested => drop(self.waiting.remove(at)),
                Ancestry::Missing(ancestor) => {
                    self.waiting[at].awaits = ancestor;
                    at += 1;
                }
            }
        }
        outermost
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn history_is_bounded_by_size_and_age() {
        let (mut history, span) = (SpanHistory::default(), (NO_PARENT, 0, true));
        let total = (MAX_GENERATIONS * GENERATION_LEN) as u64;
        assert!((0..=total).all(|id| history.insert(id, span, 0)));
        assert_eq!(history.generations.len(), MAX_GENERATIONS);
        assert!(history.get(0).is_none());
        assert!(!history.insert(GENERATION_LEN as u64, span, RETENTION));
        assert!(history.insert(total, span, RETENTION + 1));
        assert_eq!(history.generations.len(), 1);
    }
}
