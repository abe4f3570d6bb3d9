//! Lets the flushes of many partitions share one sync of the journal.
//!
//! * After a flush is journalled, all chunks wait here in order until the journal is synced.
//! * The lane commits before it waits for input, so a group delays nothing on a lane that keeps up.

use crate::pipeline::engine::EngineState;
use crate::pipeline::engine::sink_worker::PendingChunk;
use crate::pipeline::sources::shared::sender::MAX_BATCH_BYTES;

/// Maximum number of batches in a group.
const MAX_BATCHES: usize = 256;

/// A lane's output since its first unsynced flush record.
#[derive(Default)]
pub(super) struct CommitGroup {
    /// Chunks with the index of their branch.
    chunks: Vec<(usize, PendingChunk)>,
    batches: usize,
    /// Size of the input and the chunks.
    bytes: u64,
}

impl CommitGroup {
    /// Holds a branch's chunk until the commit.
    pub(super) fn hold(&mut self, branch: usize, pending: PendingChunk) {
        self.bytes += pending.chunk.bytes.len() as u64;
        self.chunks.push((branch, pending));
    }

    /// Counts a batch of `bytes` bytes. Returns whether the group is full.
    pub(super) fn count_batch(&mut self, bytes: u64) -> bool {
        self.batches += 1;
        self.bytes += bytes;
        self.batches >= MAX_BATCHES || self.bytes >= MAX_BATCH_BYTES as u64
    }

    /// Syncs the journal, then sends the chunks.
    pub(super) fn commit(self, shared: &EngineState) {
        shared.sync_journal();
        for (branch, chunk) in self.chunks {
            shared.sinks[branch].send(chunk);
        }
    }
}
