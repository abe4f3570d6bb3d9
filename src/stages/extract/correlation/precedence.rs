//! Format precedence: for each tool, a signal is counted from the most complete format that has reported it.

use std::sync::Arc;

use super::super::observation::CallFormat;
use super::super::tool_call::NAMELESS;
use super::{CallSignal, ContainerCalls};

/// Maximum number of tools per container with their own precedence. Further tools share one.
const MAX_TOOLS: usize = 256;

impl ContainerCalls {
    /// Records that a format reported a signal of a tool, and returns whether that format may count it.
    #[inline(always)]
    pub(super) fn claim_signal(&mut self, format: CallFormat, signal: CallSignal, name: u32) -> bool {
        let (rank, at) = (format.rank(), signal as usize);
        let best = self.best_rank_for(signal, name);
        if rank >= best {
            return rank == best;
        }
        self.changes += u64::from(best != u8::MAX);
        self.best_rank[at] = self.best_rank[at].min(rank);
        if name == NAMELESS {
            self.nameless[at] = rank;
        } else if self.tools.len() < MAX_TOOLS || self.tools.contains_key(&name) {
            Arc::make_mut(&mut self.tools).entry(name).or_insert([u8::MAX; 3])[at] = rank;
        }
        true
    }

    /// Rank of the most complete format that has reported a signal of a tool; 255 if none.
    #[inline(always)]
    pub fn best_rank_for(&self, signal: CallSignal, name: u32) -> u8 {
        let at = signal as usize;
        match self.tools.get(&name) {
            _ if name == NAMELESS => self.best_rank[at],
            Some(own) => own[at].min(self.nameless[at]),
            None if self.tools.len() >= MAX_TOOLS => self.best_rank[at],
            None => self.nameless[at],
        }
    }
}
