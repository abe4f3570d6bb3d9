//! Tracks the encoded events of one batch until all are acknowledged.
//!
//! * The receipt is acknowledged only when every frame is stored, dead-lettered or spooled.
//! * The batch's share of the budget is freed at the same time, although its bytes may stay in memory until they are
//!   sent.
//! * Frames of a separated group are delegated (copied) to the group's queue. They count as acknowledged once that
//!   queue has delivered, dead-lettered or spooled them.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};

use crate::base::event::Lease;
use crate::pipeline::checkpoint::AckReceipt;
use crate::pipeline::sinks::shared::network_sink::RequestFrame;
use crate::pipeline::sinks::shared::{Chunk, Frame};

/// Recycles used chunks and counts the bytes of live batches.
#[derive(Default)]
pub struct ChunkPool {
    bytes: AtomicUsize,
    recycle: Option<Box<dyn Fn(Chunk) + Send + Sync>>,
}

impl ChunkPool {
    /// Creates a pool that passes used chunks to `recycle`.
    pub fn new(recycle: impl Fn(Chunk) + Send + Sync + 'static) -> Arc<ChunkPool> {
        Arc::new(ChunkPool { bytes: AtomicUsize::new(0), recycle: Some(Box::new(recycle)) })
    }

    /// Memory of the live batches.
    pub fn bytes(&self) -> usize {
        self.bytes.load(Ordering::Relaxed)
    }
}

impl std::fmt::Debug for ChunkPool {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("ChunkPool").field("bytes", &self.bytes()).finish_non_exhaustive()
    }
}

/// The upstream ack that is due once every frame of a batch is acknowledged.
#[derive(Debug)]
pub enum PendingAck {
    /// The batch's receipt and its share of the budget.
    Receipt(AckReceipt, Option<Arc<dyn Lease>>),
    /// A spool entry number.
    Spooled(u64),
    /// The frames in the main queue that this batch was copied from.
    Delegated(Delegated),
    /// No ack is due.
    Nothing,
}

/// Frames delegated to a group queue. They are acknowledged in the original batch once that queue has delivered or
/// spooled them.
#[derive(Debug)]
pub struct Delegated {
    /// The original batch.
    pub batch: Arc<InFlightBatch>,
    /// Number of frames.
    pub frames: usize,
    /// The spool entry that contains the frames, and their ranges in it.
    pub entry: Option<(u64, Vec<(u32, u32)>)>,
}

/// An encoded batch with the ack state of each frame.
#[derive(Debug)]
pub struct InFlightBatch {
    chunk: Chunk,
    /// Shared with the batch's excerpts.
    state: Arc<Mutex<BatchState>>,
    /// The index in `state` of the chunk's first frame; zero unless this is an excerpt.
    first: u32,
    pool: Arc<ChunkPool>,
}

#[derive(Debug)]
struct BatchState {
    pending_ack: PendingAck,
    frames: usize,
    /// Number of frames that are neither acknowledged nor delegated.
    remaining: usize,
    /// Per frame, whether it is acknowledged or delegated. Allocated on the first partial ack.
    acked: Vec<bool>,
    /// Number of delegated frames that the receipt waits for.
    delegated: usize,
    /// Number of delegated frames that the spool entry waits for.
    delegated_spooled: usize,
    /// The receipt of a spilled batch, while it waits for delegated frames.
    receipt: Option<(AckReceipt, Option<Arc<dyn Lease>>)>,
    /// Spilled frames as (from, to, start index in the spool entry). Empty if the entry contains the whole batch.
    spilled: Vec<(u32, u32, u32)>,
}

impl InFlightBatch {
    /// Starts tracking a chunk.
    pub fn new(chunk: Chunk, pending_ack: PendingAck, pool: &Arc<ChunkPool>) -> Arc<InFlightBatch> {
        pool.bytes.fetch_add(chunk.memory(), Ordering::Relaxed);
        let state = BatchState {
            pending_ack,
            frames: chunk.frames.len(),
            remaining: chunk.frames.len(),
            acked: Vec::new(),
            delegated: 0,
            delegated_spooled: 0,
            receipt: None,
            spilled: Vec::new(),
        };
        Arc::new(InFlightBatch { chunk, state: Arc::new(Mutex::new(state)), first: 0, pool: pool.clone() })
    }

    /// Creates a batch that needs no ack.
    pub fn untracked(chunk: Chunk) -> Arc<InFlightBatch> {
        InFlightBatch::new(chunk, PendingAck::Nothing, &Arc::default())
    }

    /// Copies one frame into a batch of its own. Acknowledging it there acknowledges it here.
    pub fn excerpt(&self, at: u32) -> Arc<InFlightBatch> {
        let mut chunk = Chunk::default();
        self.copy_frame(at, &mut chunk);
        let pool = Arc::new(ChunkPool { bytes: chunk.memory().into(), recycle: None });
        Arc::new(InFlightBatch { chunk, state: self.state.clone(), first: self.first + at, pool })
    }

    fn copy_frame(&self, at: u32, into: &mut Chunk) {
        into.bytes.extend_from_slice(self.bytes(at, at + 1));
        let (end, group) = (into.bytes.len() as u32, into.group(self.group_of(at)));
        into.frames.push(Frame { end, group, ..self.chunk.frames[at as usize] });
    }

    fn lock(&self) -> MutexGuard<'_, BatchState> {
        self.state.lock().unwrap_or_else(|e| e.into_inner())
    }

    /// The encoded events.
    pub fn chunk(&self) -> &Chunk {
        &self.chunk
    }

    /// The frame at index `at`.
    pub fn frame(&self, at: u32) -> RequestFrame<'_> {
        let at = at as usize;
        RequestFrame {
            frame: &self.chunk.frames[at],
            header: self.chunk.header(at),
            body: self.chunk.body(at),
        }
    }

    /// The name of a frame's group.
    pub fn group_of(&self, at: u32) -> &str {
        let group = self.chunk.frames[at as usize].group as usize;
        self.chunk.groups.get(group).map_or("", String::as_str)
    }

    /// Concatenated headers and bodies of the frames `from..to`.
    pub fn bytes(&self, from: u32, to: u32) -> &[u8] {
        &self.chunk.bytes[self.chunk.start(from as usize)..self.chunk.start(to as usize)]
    }

    /// Size in bytes of the frames `from..to`.
    pub fn size(&self, from: u32, to: u32) -> usize {
        self.chunk.start(to as usize) - self.chunk.start(from as usize)
    }

    /// Number of frames that are neither acknowledged nor delegated.
    pub fn remaining(&self) -> usize {
        self.lock().remaining
    }

    /// Acknowledges frames. Returns their count and, if they are spooled, their range in the spool entry.
    pub fn ack(&self, from: u32, to: u32) -> AckedFrames {
        let (mut state, from, to) = (self.lock(), self.first + from, self.first + to);
        let newly_acked = state.mark_done(from, to);
        let spooled = match state.pending_ack {
            PendingAck::Spooled(entry) => {
                let is_done = state.remaining == 0 && state.delegated_spooled == 0;
                Some(SpooledFrames {
                    entry,
                    from: state.entry_index(from),
                    to: state.entry_index(to),
                    is_done,
                })
            }
            _ => None,
        };
        AckedFrames { frames: newly_acked as u64, spooled, delegated: state.acknowledge() }
    }

    /// Copies frames into a new chunk for another queue and marks them as delegated. Returns `None` if all are already
    /// acknowledged.
    pub fn delegate(self: &Arc<Self>, frames: impl Iterator<Item = u32>) -> Option<(Chunk, Delegated)> {
        let mut chunk = Chunk::default();
        let mut state = self.lock();
        let mut entry_ranges: Vec<(u32, u32)> = Vec::new();
        for at in frames {
            if state.mark_done(self.first + at, self.first + at + 1) == 0 {
                continue;
            }
            self.copy_frame(at, &mut chunk);
            let index = state.entry_index(self.first + at);
            match entry_ranges.last_mut() {
                Some((_, end)) if *end == index => *end = index + 1,
                _ => entry_ranges.push((index, index + 1)),
            }
        }
        let frames = chunk.frames.len();
        let entry = match state.pending_ack {
            PendingAck::Spooled(entry) => {
                state.delegated_spooled += frames;
                Some((entry, entry_ranges))
            }
            _ => {
                state.delegated += frames;
                None
            }
        };
        (frames > 0).then(|| (chunk, Delegated { batch: self.clone(), frames, entry }))
    }

    /// Records that another queue has acknowledged delegated frames. Returns whether their spool entry, if any, is
    /// complete.
    pub fn ack_delegated(&self, frames: usize, is_spooled: bool) -> bool {
        let mut state = self.lock();
        if is_spooled {
            state.delegated_spooled -= frames;
        } else {
            state.delegated -= frames;
        }
        // Only batches of the main queue delegate, and they are never delegated themselves.
        let _ = state.acknowledge();
        state.remaining == 0 && state.delegated_spooled == 0
    }

    /// Ranges of unacknowledged frames. Not for excerpts.
    pub fn unacked_ranges(&self) -> Vec<(u32, u32)> {
        let state = self.lock();
        let total = self.chunk.frames.len() as u32;
        if state.acked.is_empty() {
            return if state.remaining == 0 { Vec::new() } else { vec![(0, total)] };
        }
        let mut ranges: Vec<(u32, u32)> = Vec::new();
        for (at, acked) in state.acked.iter().enumerate() {
            let at = at as u32;
            match ranges.last_mut() {
                _ if *acked => {}
                Some((_, to)) if *to == at => *to = at + 1,
                _ => ranges.push((at, at + 1)),
            }
        }
        ranges
    }

    /// Records that the spool entry `entry` contains exactly the remaining frames. Acknowledges the receipt unless it
    /// waits for delegated frames. If this batch was delegated, returns the delegation to acknowledge.
    pub fn spill(&self, entry: u64) -> Option<Delegated> {
        let unacked = self.unacked_ranges();
        let mut state = self.lock();
        let mut index = 0;
        state.spilled = Vec::with_capacity(unacked.len());
        for (from, to) in unacked {
            state.spilled.push((from, to, index));
            index += to - from;
        }
        match std::mem::replace(&mut state.pending_ack, PendingAck::Spooled(entry)) {
            PendingAck::Receipt(receipt, lease) => state.receipt = Some((receipt, lease)),
            PendingAck::Delegated(delegated) => return Some(delegated),
            PendingAck::Spooled(_) | PendingAck::Nothing => {}
        }
        state.acknowledge()
    }
}

impl BatchState {
    /// Marks frames as acknowledged or delegated. Returns how many were newly marked.
    fn mark_done(&mut self, from: u32, to: u32) -> usize {
        let mut newly_marked = 0;
        if from == 0 && to as usize == self.frames && self.acked.is_empty() {
            newly_marked = self.remaining;
        } else {
            if self.acked.is_empty() {
                self.acked = vec![self.remaining == 0; self.frames];
            }
            for acked in &mut self.acked[from as usize..to as usize] {
                newly_marked += usize::from(!std::mem::replace(acked, true));
            }
        }
        self.remaining -= newly_marked;
        newly_marked
    }

    /// Acknowledges the receipt if no frame is pending. Returns the delegation if it is complete.
    fn acknowledge(&mut self) -> Option<Delegated> {
        if self.delegated > 0 {
            return None;
        }
        if let Some((receipt, lease)) = self.receipt.take() {
            receipt.ack();
            drop(lease);
        }
        if self.remaining > 0 {
            return None;
        }
        match std::mem::replace(&mut self.pending_ack, PendingAck::Nothing) {
            PendingAck::Receipt(receipt, lease) => {
                receipt.ack();
                drop(lease);
                None
            }
            PendingAck::Delegated(delegated) => Some(delegated),
            spooled => {
                self.pending_ack = spooled;
                None
            }
        }
    }

    /// Index of a frame within the spool entry.
    fn entry_index(&self, frame: u32) -> u32 {
        // The last range that begins at or before the frame.
        let after = self.spilled.partition_point(|(from, ..)| *from <= frame);
        match after.checked_sub(1).map(|at| self.spilled[at]) {
            Some((from, to, index)) => index + frame.min(to) - from,
            None if self.spilled.is_empty() => frame,
            None => 0,
        }
    }
}

impl Drop for InFlightBatch {
    fn drop(&mut self) {
        let chunk = std::mem::take(&mut self.chunk);
        self.pool.bytes.fetch_sub(chunk.memory(), Ordering::Relaxed);
        if let Some(recycle) = &self.pool.recycle {
            recycle(chunk);
        }
    }
}

/// Result of acknowledging frames.
#[derive(Debug)]
pub struct AckedFrames {
    /// Number of newly acknowledged frames.
    pub frames: u64,
    /// Set if the frames were spooled.
    pub spooled: Option<SpooledFrames>,
    /// Set if the frames completed a delegation.
    pub delegated: Option<Delegated>,
}

/// A range of acknowledged frames in a spool entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SpooledFrames {
    /// Number of the entry.
    pub entry: u64,
    /// Index of the first frame in the entry.
    pub from: u32,
    /// End index, exclusive.
    pub to: u32,
    /// Whether the entry is fully acknowledged.
    pub is_done: bool,
}
