//! Tracks the encoded events of one batch until all are acknowledged.
//!
//! * The receipt is acknowledged only when every frame is stored, dead-lettered or spooled.
//! * The batch's share of the budget is freed at the same time, although its bytes may stay in memory until they are
//!   sent.
//! * Frames of a separated group are delegated (copied) to the group's queue. They count as acknowledged once that
//!   queue has delivered, dead-lettered or spooled them.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};

use crate::checkpoint::AckReceipt;
use crate::event::Lease;
use crate::output::Chunk;
use crate::output::network_sink::RequestFrame;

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

    /// Total size of the live batches.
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
    pub load: Arc<InFlightBatch>,
    /// Number of frames.
    pub frames: usize,
    /// The spool entry that contains the frames, and their ranges in it.
    pub entry: Option<(u64, Vec<(u32, u32)>)>,
}

/// An encoded batch with the ack state of each frame.
#[derive(Debug)]
pub struct InFlightBatch {
    chunk: Chunk,
    state: Mutex<BatchState>,
    yard: Arc<ChunkPool>,
}

#[derive(Debug)]
struct BatchState {
    owes: PendingAck,
    /// Number of frames that are neither acknowledged nor delegated.
    left: usize,
    /// Per frame, whether it is acknowledged or delegated. Allocated on the first partial ack.
    settled: Vec<bool>,
    /// Number of delegated frames that the receipt waits for.
    delegated: usize,
    /// Number of delegated frames that the spool entry waits for.
    delegated_spooled: usize,
    /// The receipt of a spilled batch, while it waits for delegated frames.
    receipt: Option<(AckReceipt, Option<Arc<dyn Lease>>)>,
    /// Spilled frames as (from, to, start index in the spool entry). Empty if the entry contains the whole batch.
    shelved: Vec<(u32, u32, u32)>,
}

impl InFlightBatch {
    /// Starts tracking a chunk.
    pub fn new(chunk: Chunk, owes: PendingAck, yard: &Arc<ChunkPool>) -> Arc<InFlightBatch> {
        yard.bytes.fetch_add(chunk.bytes.len(), Ordering::Relaxed);
        let state = BatchState {
            owes,
            left: chunk.frames.len(),
            settled: Vec::new(),
            delegated: 0,
            delegated_spooled: 0,
            receipt: None,
            shelved: Vec::new(),
        };
        Arc::new(InFlightBatch { chunk, state: Mutex::new(state), yard: yard.clone() })
    }

    /// Creates a batch that needs no ack.
    pub fn loose(chunk: Chunk) -> Arc<InFlightBatch> {
        InFlightBatch::new(chunk, PendingAck::Nothing, &Arc::default())
    }

    fn lock(&self) -> MutexGuard<'_, BatchState> {
        self.state.lock().unwrap_or_else(|e| e.into_inner())
    }

    /// The encoded events.
    pub fn chunk(&self) -> &Chunk {
        &self.chunk
    }

    /// The frame at index `at`.
    pub fn piece(&self, at: u32) -> RequestFrame<'_> {
        let at = at as usize;
        RequestFrame { frame: &self.chunk.frames[at], head: self.chunk.head(at), body: self.chunk.body(at) }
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
    pub fn left(&self) -> usize {
        self.lock().left
    }

    /// Acknowledges frames. Returns their count and, if they are spooled, their range in the spool entry.
    pub fn settle(&self, from: u32, to: u32) -> AckedFrames {
        let mut state = self.lock();
        let now = state.take(from, to, self.chunk.frames.len());
        let spooled = match state.owes {
            PendingAck::Spooled(entry) => {
                let is_done = state.left == 0 && state.delegated_spooled == 0;
                Some(SpooledFrames { entry, from: state.place(from), to: state.place(to), is_done })
            }
            _ => None,
        };
        AckedFrames { frames: now as u64, spooled, delegated: state.acknowledge() }
    }

    /// Copies frames into a new chunk for another queue and marks them as delegated. Returns `None` if all are already
    /// acknowledged.
    pub fn delegate(self: &Arc<Self>, ranges: &[(u32, u32)]) -> Option<(Chunk, Delegated)> {
        let mut chunk = Chunk { groups: self.chunk.groups.clone(), ..Chunk::default() };
        let mut state = self.lock();
        let mut places: Vec<(u32, u32)> = Vec::new();
        for at in ranges.iter().flat_map(|(from, to)| *from..*to) {
            if state.take(at, at + 1, self.chunk.frames.len()) == 0 {
                continue;
            }
            chunk.bytes.extend_from_slice(self.bytes(at, at + 1));
            let frame = self.chunk.frames[at as usize];
            chunk.frames.push(crate::output::Frame { end: chunk.bytes.len() as u32, ..frame });
            let place = state.place(at);
            match places.last_mut() {
                Some((_, end)) if *end == place => *end = place + 1,
                _ => places.push((place, place + 1)),
            }
        }
        let frames = chunk.frames.len();
        let entry = match state.owes {
            PendingAck::Spooled(entry) => {
                state.delegated_spooled += frames;
                Some((entry, places))
            }
            _ => {
                state.delegated += frames;
                None
            }
        };
        (frames > 0).then(|| (chunk, Delegated { load: self.clone(), frames, entry }))
    }

    /// Records that another queue has acknowledged delegated frames. Returns whether their spool entry, if any, is
    /// complete.
    pub fn undelegate(&self, frames: usize, is_spooled: bool) -> bool {
        let mut state = self.lock();
        if is_spooled {
            state.delegated_spooled -= frames;
        } else {
            state.delegated -= frames;
        }
        // Only batches of the main queue delegate, and they are never delegated themselves.
        let _ = state.acknowledge();
        state.left == 0 && state.delegated_spooled == 0
    }

    /// Ranges of unacknowledged frames.
    pub fn unsettled(&self) -> Vec<(u32, u32)> {
        let state = self.lock();
        let all = self.chunk.frames.len() as u32;
        if state.settled.is_empty() {
            return if state.left == 0 { Vec::new() } else { vec![(0, all)] };
        }
        let mut ranges: Vec<(u32, u32)> = Vec::new();
        for (at, settled) in state.settled.iter().enumerate() {
            let at = at as u32;
            match ranges.last_mut() {
                _ if *settled => {}
                Some((_, to)) if *to == at => *to = at + 1,
                _ => ranges.push((at, at + 1)),
            }
        }
        ranges
    }

    /// Records that the spool entry `entry` contains exactly the remaining frames. Acknowledges the receipt unless it
    /// waits for delegated frames. If this batch was delegated, returns the delegation to acknowledge.
    pub fn spill(&self, entry: u64) -> Option<Delegated> {
        let unsettled = self.unsettled();
        let mut state = self.lock();
        let mut place = 0;
        state.shelved = Vec::with_capacity(unsettled.len());
        for (from, to) in unsettled {
            state.shelved.push((from, to, place));
            place += to - from;
        }
        match std::mem::replace(&mut state.owes, PendingAck::Spooled(entry)) {
            PendingAck::Receipt(receipt, lease) => state.receipt = Some((receipt, lease)),
            PendingAck::Delegated(delegated) => return Some(delegated),
            PendingAck::Spooled(_) | PendingAck::Nothing => {}
        }
        state.acknowledge()
    }
}

impl BatchState {
    /// Marks frames as acknowledged or delegated. Returns how many were newly marked.
    fn take(&mut self, from: u32, to: u32, all: usize) -> usize {
        let mut now = 0;
        if from == 0 && to as usize == all && self.settled.is_empty() {
            now = self.left;
        } else {
            if self.settled.is_empty() {
                self.settled = vec![self.left == 0; all];
            }
            for settled in &mut self.settled[from as usize..to as usize] {
                now += usize::from(!std::mem::replace(settled, true));
            }
        }
        self.left -= now;
        now
    }

    /// Acknowledges the receipt if no frame is pending. Returns the delegation if it is complete.
    fn acknowledge(&mut self) -> Option<Delegated> {
        if self.delegated > 0 {
            return None;
        }
        if let Some((receipt, lease)) = self.receipt.take() {
            receipt.delivered();
            drop(lease);
        }
        if self.left > 0 {
            return None;
        }
        match std::mem::replace(&mut self.owes, PendingAck::Nothing) {
            PendingAck::Receipt(receipt, lease) => {
                receipt.delivered();
                drop(lease);
                None
            }
            PendingAck::Delegated(delegated) => Some(delegated),
            spooled => {
                self.owes = spooled;
                None
            }
        }
    }

    /// Index of a frame within the spool entry.
    fn place(&self, frame: u32) -> u32 {
        // The last range that begins at or before the frame.
        let behind = self.shelved.partition_point(|(from, ..)| *from <= frame);
        match behind.checked_sub(1).map(|at| self.shelved[at]) {
            Some((from, to, place)) => place + frame.min(to) - from,
            None if self.shelved.is_empty() => frame,
            None => 0,
        }
    }
}

impl Drop for InFlightBatch {
    fn drop(&mut self) {
        let chunk = std::mem::take(&mut self.chunk);
        self.yard.bytes.fetch_sub(chunk.bytes.len(), Ordering::Relaxed);
        if let Some(recycle) = &self.yard.recycle {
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
